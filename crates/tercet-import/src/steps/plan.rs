//! Says what an import would copy, and what would not fit. It changes nothing.

use futures_util::{StreamExt as _, stream};
use serde::Serialize;
use tercet_streams::ImportLimits;
use tercet_text::show_size;

use super::compare::SourceRecords;
use super::groups::{PlannedGroup, UNLISTED_GROUPS};
use super::survey::{Partition, Survey, Topic};
use super::{CONCURRENCY, Failure, Import};

/// About the most that a partition takes in the table of streams without its name, and what a topic adds.
const PARTITION_BYTES: usize = 168;
const TOPIC_BYTES: usize = 512;

/// The result of [`Import::plan`].
#[derive(Clone, Default, Debug, Serialize)]
pub struct Plan {
    /// The topics that can be imported.
    pub topics: Vec<PlannedTopic>,
    /// The groups with offsets in them.
    pub groups: Vec<PlannedGroup>,
    /// The differences and risks that do not stop the import.
    pub warnings: Vec<String>,
    /// The reasons why the import would stop.
    pub problems: Vec<String>,
}

/// A topic in a [`Plan`].
#[derive(Clone, Debug, Serialize)]
pub struct PlannedTopic {
    /// Its name.
    pub name: String,
    /// The number of its partitions.
    pub partitions: usize,
    /// Its size on the source, unless the user may not know.
    pub bytes: Option<u64>,
    /// The offsets that are still to be copied.
    pub lag: u64,
    /// `new`, `importing` or `finished`.
    pub state: &'static str,
}

impl Import<'_> {
    /// Looks at both clusters.
    ///
    /// # Errors
    /// Returns the reason why one of them cannot be asked.
    pub async fn plan(&self) -> Result<Plan, Failure> {
        let survey = self.first_survey().await?;
        let names = Vec::from_iter(survey.topics.iter().map(|topic| topic.name.clone()));
        let sizes = self.source.sizes(&names).await.unwrap_or_default();
        let (groups, problems) = self.groups(&survey).await?;
        let mut plan = Plan { groups, problems, ..Plan::default() };
        plan.problems.extend(survey.failures.iter().map(|failure| failure.message.clone()));
        let mut needed = 0;
        for partitions in survey.partitions.chunk_by(|a, b| a.topic.name == b.topic.name) {
            let topic = &partitions[0].topic;
            let size = |it: &Partition| sizes.get(&(topic.name.clone(), it.number)).copied();
            let bytes = partitions
                .iter()
                .map(size)
                .try_fold(0_u64, |sum, size| Some(sum.saturating_add(size?)));
            let (state, lag) = match topic.own.partitions.is_empty() {
                _ if topic.is_finished() => ("finished", 0),
                is_new => (
                    if is_new { "new" } else { "importing" },
                    partitions.iter().map(Partition::lag).sum(),
                ),
            };
            if !topic.is_finished() {
                let copied: u64 = partitions.iter().map(|it| it.own.bytes).sum();
                needed = bytes.unwrap_or(0).saturating_sub(copied).saturating_add(needed);
                plan.warnings.extend(warnings(topic, partitions.iter().filter_map(size).max()));
            }
            plan.topics.push(PlannedTopic {
                name: topic.name.clone(),
                partitions: topic.count,
                bytes,
                lag,
                state,
            });
        }
        if plan.topics.iter().any(|topic| topic.bytes.is_none()) {
            let why = "sizes are unknown, so the disks are not checked: allow this user Describe on the source's cluster";
            plan.warnings.splice(..0, [why, UNLISTED_GROUPS].map(str::to_owned));
        }
        plan.problems.extend(check_catalog(&survey));
        plan.warnings.extend(survey.partitions.iter().filter_map(Partition::held_back));
        plan.warnings.extend(survey.partitions.iter().filter_map(Partition::overdue));
        plan.problems.extend(self.obstacles(&survey).await);
        self.check_disks(needed, &mut plan).await;
        Ok(plan)
    }

    /// Returns why partitions cannot go on, or lack records of the source.
    pub(super) async fn obstacles(&self, survey: &Survey) -> Vec<String> {
        let all = stream::iter(&survey.partitions).map(|it| self.check(it)).buffered(CONCURRENCY);
        let lasting = |result: Result<(), Failure>| {
            result.err().filter(|it| !it.is_temporary).map(|it| it.message)
        };
        all.filter_map(|result| std::future::ready(lasting(result))).collect().await
    }

    async fn check(&self, partition: &Partition) -> Result<(), Failure> {
        let Partition { topic, first, stable, own, .. } = partition;
        if topic.is_finished() {
            return partition.check_final();
        }
        self.check_beginning(partition)?;
        self.compare_end(partition).await?;
        // Old formats and missing times show in the next batch.
        let offset = own.next_offset.max(*first);
        let mut records = SourceRecords::new(self, partition, offset, 1);
        records.limits = ImportLimits {
            record_bytes_max: topic.own.record_bytes_max.try_into().unwrap_or(usize::MAX),
            plain_bytes_max: topic.own.request_bytes_max.try_into().unwrap_or(usize::MAX),
            zeroes_missing_times: self.options.accepted.missing_times,
        };
        records.next((offset + 1).min(*stable)).await.map(drop)
    }

    /// Checks that nobody has trimmed the copy further than its source.
    pub(super) fn check_beginning(&self, partition: &Partition) -> Result<(), Failure> {
        let (first, own) = (partition.first, partition.own.first_offset);
        if own <= first || self.options.accepted.trims {
            return Ok(());
        }
        Err(Failure::lasting(format!(
            "{partition} was trimmed here before offset {own}, and the source begins at {first}: make a new copy, \
             or go on with --accept trims"
        )))
    }

    async fn check_disks(&self, needed: u64, plan: &mut Plan) {
        let statuses = self
            .client
            .statuses_of_members()
            .await
            .into_iter()
            .filter_map(|(_, status)| status.ok());
        let spare = statuses.filter_map(|it| {
            Some((
                it.free_bytes?.saturating_sub(it.space.map_or(0, |it| it.reserved_bytes)),
                it.node,
            ))
        });
        let Some((free, node)) = spare.min() else { return };
        let facts = format!(
            "n{node} has {} free beyond its reserves, and the topics need {} or more",
            show_size(free),
            show_size(needed)
        );
        if free < needed {
            plan.problems.push(format!("{facts}: make space, or import fewer topics"));
        } else if free / 2 < needed {
            plan.warnings.push(format!(
                "{facts}: retention counts from the import, so they may grow to twice that"
            ));
        }
    }
}

/// Returns the warnings for a topic whose largest partition has `largest` bytes.
fn warnings(topic: &Topic, largest: Option<u64>) -> Vec<String> {
    let Topic { name, own, .. } = topic;
    let left_out =
        own.refused_settings.iter().map(|it| format!("{name} does not get the setting {}", it.why));
    let mut all = Vec::from_iter(left_out);
    let allowed = topic.setting("max.message.bytes").and_then(|it| it.parse::<u64>().ok());
    // That setting counts about a hundred bytes of framing.
    if let Some(allowed) = allowed.filter(|allowed| *allowed > own.record_bytes_max + 100) {
        all.push(format!(
            "{name} allows records of {}, and one above {} would stop its partition: see limits.request, which may be 15MiB",
            show_size(allowed),
            show_size(own.record_bytes_max)
        ));
    }
    if own.retention_bytes.zip(largest).is_some_and(|(limit, largest)| largest > limit / 2) {
        all.push(format!("{name} is near its retention.bytes, and Tercet counts more: finish may ask for a higher limit"));
    }
    all
}

fn check_catalog(survey: &Survey) -> Option<String> {
    let bytes = |topic: &Topic| {
        let new = topic.count.saturating_sub(topic.own.partitions.len());
        new * (PARTITION_BYTES + topic.name.len())
            + if new == topic.count { TOPIC_BYTES } else { 0 }
    };
    let needed = survey.topics.iter().map(|topic| bytes(topic) as u64).sum::<u64>();
    let free = survey.topics.first()?.own.catalog_free_bytes;
    (needed > free).then(|| {
        format!(
            "the partitions need {} in the table of streams, which has {} left: import fewer, or delete streams",
            show_size(needed),
            show_size(free)
        )
    })
}
