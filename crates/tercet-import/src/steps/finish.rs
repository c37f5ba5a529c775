//! Ends an import: when the source is idle, it copies the rest and the offsets of groups, and opens the topics.
//! Nothing before the last step is seen by producers, so it can be repeated after any failure.

use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use tercet_client::{Reason, v1};
use tercet_text::{show_size, visible};

use super::groups::{PlannedGroup, UNLISTED_GROUPS, lacks_describe};
use super::survey::{Partition, Survey, stream_of};
use super::{CONCURRENCY, Failure, Import};
use crate::source::Hearing;

/// The most offsets in a request. With their metadata, they stay below a megabyte.
const OFFSETS_MAX: usize = 200;

/// The result of [`Import::finish`].
#[derive(Clone, Default, Debug, Serialize)]
pub struct Finished {
    /// The topics that this run has opened.
    pub opened: Vec<String>,
    /// The groups whose offsets it has copied.
    pub groups: Vec<String>,
}

fn running(survey: &Survey) -> impl Iterator<Item = &Partition> {
    survey.partitions.iter().filter(|partition| !partition.topic.is_finished())
}

/// Checks that no transaction is open, and that no partition has grown since an earlier survey.
fn check_still(before: &Survey, now: &Survey) -> Result<(), Failure> {
    // A run that was killed may have opened some topics, and the programs may have gone back to the source.
    Failure::check(now.partitions.iter().filter_map(|it| it.check_final().err()).collect())?;
    let mut earlier = running(before);
    for partition @ Partition { stable, end, .. } in running(now) {
        if stable < end {
            return Err(Failure::lasting(format!(
                "{partition} has an open transaction from offset {stable} on: stop its producer, and let the \
                 transaction end or time out"
            )));
        }
        let stream = partition.stream();
        if earlier.find(|it| it.stream() == stream).is_none_or(|it| it.end != *end) {
            return Err(Failure::lasting(format!(
                "{partition} still grows on the source: stop its producers"
            )));
        }
    }
    Ok(())
}

impl Import<'_> {
    /// Opens the topics, if the source does not change for the time `quiet`.
    ///
    /// # Errors
    /// Returns the reason why it may not. Unless the message says otherwise, no topic is opened.
    pub async fn finish(&self, quiet: Duration) -> Result<Finished, Failure> {
        let mut before = self.first_survey(Hearing::All).await?;
        let begun = Instant::now();
        Failure::check(std::mem::take(&mut before.failures))?;
        check_still(&before, &before)?;
        let earlier = self.idle_groups(&before).await?;
        if running(&before).next().is_none() {
            return Ok(Finished::default());
        }
        let first = [before.topics[0].name.clone()];
        if lacks_describe(&self.source.sizes(&first).await) {
            self.note(UNLISTED_GROUPS);
        }
        let copied = self.copy_in_rounds(false).await?;
        Failure::check(copied.failures.into_iter().map(Failure::lasting).collect())?;
        tokio::time::sleep_until((begun + quiet).into()).await;

        let survey = self.retry(async || self.whole_survey().await).await?;
        check_still(&before, &survey)?;
        running(&survey).try_for_each(|partition| self.check_beginning(partition))?;
        self.check_sizes(&survey)?;
        let groups = self.idle_groups(&survey).await?;
        // A consumer that assigns its partitions itself is no member.
        if let Some(PlannedGroup { name, .. }) = groups.iter().find(|it| !earlier.contains(it)) {
            return Err(Failure::lasting(format!(
                "the group {} still commits offsets on the source: stop its consumers, or leave it out (--skip-group)",
                visible(name)
            )));
        }
        let stores = stream::iter(&groups).map(|group| self.store_offsets(group, &survey));
        stores.buffer_unordered(CONCURRENCY).try_collect::<()>().await?;

        let last = self.retry(async || self.whole_survey().await).await?;
        check_still(&before, &last)?;
        let mut opened = Vec::new();
        for partitions in
            Vec::from_iter(running(&last)).chunk_by(|a, b| a.topic.name == b.topic.name)
        {
            let request = v1::FinishImportRequest {
                topic: partitions[0].topic.name.clone(),
                stream_id: partitions[0].own.stream_id,
                next_offsets: partitions.iter().map(|it| it.end).collect(),
            };
            let open = self.retry(async || Ok(self.client.finish_import(request.clone()).await?));
            open.await.map_err(|failure| Failure {
                message: format!("{failure}. Some topics may be open: run this again"),
                ..failure
            })?;
            opened.push(request.topic);
        }
        Ok(Finished { opened, groups: groups.into_iter().map(|group| group.name).collect() })
    }

    /// Returns the groups that move, if none has members.
    async fn idle_groups(&self, survey: &Survey) -> Result<Vec<PlannedGroup>, Failure> {
        let (groups, problems) = self.groups(survey).await?;
        let busy = groups.iter().filter(|group| group.members > 0).map(|group| {
            format!(
                "the group {} has members on the source: stop them, or leave the group out (--skip-group). One \
                 that is static or was killed stays until its session timeout",
                visible(&group.name)
            )
        });
        let reasons = busy.chain(problems);
        Failure::check(reasons.map(Failure::lasting).collect()).map(|()| groups)
    }

    /// Checks that no limit of size would delete records at once. Kafka keeps a segment more, and counts less.
    pub(super) fn check_sizes(&self, survey: &Survey) -> Result<(), Failure> {
        let excess = |it: &&Partition| {
            it.own.bytes.saturating_sub(it.topic.own.retention_bytes.unwrap_or(u64::MAX))
        };
        match running(survey).max_by_key(excess).filter(|it| excess(it) > 0) {
            Some(partition) if !self.options.accepted.size_limits => {
                Err(Failure::lasting(format!(
                    "{partition} takes {} here, so its retention.bytes would delete {} at once: finish this topic \
                 with a higher limit, such as --set retention.bytes={}, or with --accept size-limits",
                    show_size(partition.own.bytes),
                    show_size(excess(&partition)),
                    partition.own.bytes.saturating_mul(2)
                )))
            }
            Some(_) | None => Ok(()),
        }
    }

    async fn store_offsets(&self, group: &PlannedGroup, survey: &Survey) -> Result<(), Failure> {
        let (name, mut offsets) = (visible(&group.name), Vec::new());
        for stored in &group.offsets {
            let Some(partition) = survey.partition(&stored.topic, stored.partition) else {
                continue;
            };
            // A consumer with an offset beyond the end would jump to where its auto.offset.reset says.
            let offset = stored.offset.cast_unsigned().min(partition.end);
            if offset < stored.offset.cast_unsigned() {
                self.note(&format!("the group {name} is beyond the end of {partition}, and gets the offset {offset}"));
            }
            let (stream, metadata) =
                (stream_of(&stored.topic, stored.partition), stored.metadata.clone());
            offsets.push(v1::ImportOffset { stream, offset, metadata });
        }
        for offsets in offsets.chunks(OFFSETS_MAX) {
            let replace = self.options.accepted.replaced_offsets;
            let request = v1::ImportOffsetsRequest {
                group: group.name.clone(),
                offsets: offsets.into(),
                replace,
            };
            let store = async || {
                self.client.import_offsets(request.clone()).await.map_err(|mut error| {
                    error.message = match error.reason == Reason::Exists {
                        true => {
                            format!("{}: replace it with --accept replaced-offsets, or keep it with --skip-group", error.message)
                        }
                        false => format!("group {name} on Tercet: {}", error.message),
                    };
                    error.into()
                })
            };
            self.retry(store).await?;
        }
        Ok(())
    }
}
