//! Says what an import would copy, and what would not fit. It changes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use serde::Serialize;
use tercet_text::show_size;

use super::compare::SourceRecords;
use super::gaps::END_GAP;
use super::groups::{PlannedGroup, UNLISTED_GROUPS, lacks_describe};
use super::survey::{Partition, Survey, Topic};
use super::{Backoff, CONCURRENCY, Failure, Import};
use crate::source::{Error, FetchLimits, Hearing, Sizes};

/// About the most that a partition takes in the table of streams without its name, and what a topic adds.
const PARTITION_BYTES: usize = 168;
const TOPIC_BYTES: usize = 512;
/// The topic in which a schema registry keeps its schemas by default.
const SCHEMAS: &str = "_schemas";

/// The obstacle of each partition that is checked, if it has one, by its topic and number.
type Checked = BTreeMap<(String, i32), Option<String>>;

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

/// Returns the warnings for an answer that lacks some sizes.
fn unknown_sizes(sizes: &Result<Sizes, Error>) -> Vec<String> {
    let unknown = "sizes are unknown, so the disks are not checked";
    if lacks_describe(sizes) {
        let advice = format!("{unknown}: allow this user Describe on the source's cluster");
        return vec![advice, UNLISTED_GROUPS.to_owned()];
    }
    match sizes {
        Ok(_) => vec![format!("{unknown}: no broker reports those of some partitions")],
        Err(error) => vec![format!("{unknown}: {error}")],
    }
}

impl Import<'_> {
    /// Looks at both clusters.
    ///
    /// # Errors
    /// Returns the reason why one of them cannot be asked.
    pub async fn plan(&self) -> Result<Plan, Failure> {
        let survey = self.first_survey(Hearing::All).await?;
        let names = Vec::from_iter(survey.topics.iter().map(|topic| topic.name.clone()));
        let sizes = self.source.sizes(&names).await;
        let (groups, problems) = self.groups(&survey).await?;
        let mut plan = Plan { groups, problems, ..Plan::default() };
        plan.problems.extend(survey.failures.iter().map(|failure| failure.message.clone()));
        let mut needed = 0;
        for partitions in survey.partitions.chunk_by(|a, b| a.topic.name == b.topic.name) {
            let topic = &partitions[0].topic;
            let size = |it: &Partition| {
                sizes.as_ref().ok()?.get(&(topic.name.clone(), it.number)).copied()
            };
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
            plan.warnings.splice(..0, unknown_sizes(&sizes));
        }
        plan.problems.extend(check_catalog(&survey));
        plan.warnings.extend(survey.partitions.iter().filter_map(Partition::held_back));
        plan.warnings.extend(survey.partitions.iter().filter_map(Partition::overdue));
        plan.warnings.extend(self.left_out_schemas(&survey).await?);
        plan.problems.extend(self.obstacles(&survey).await?);
        plan.problems.extend(self.check_sizes(&survey).err().map(|failure| failure.message));
        self.check_disks(needed, &mut plan).await;
        Ok(plan)
    }

    /// Returns a warning if the source has a schema registry whose topic neither moves nor has moved.
    async fn left_out_schemas(&self, survey: &Survey) -> Result<Option<String>, Failure> {
        if survey.topics.iter().any(|topic| topic.name == SCHEMAS) {
            return Ok(None);
        }
        let name = [SCHEMAS.to_owned()];
        let ask = async || Ok(self.source.metadata(Some(&name), Hearing::Prompt).await?);
        let is_there = self.retry(ask).await?.topics[0].error.is_none();
        let is_left_out =
            is_there && self.client.stream(SCHEMAS).partition(0).info().await.is_err();
        Ok(is_left_out.then(|| {
            format!(
                "the topic {SCHEMAS} is left out, and records that name a schema cannot be decoded without it: \
                 import it, too, unless the schema registry stays on the source"
            )
        }))
    }

    /// Returns why partitions cannot go on, or lack records of the source.
    ///
    /// # Errors
    /// Some partition cannot be checked within the timeout, so a copy would not get on either.
    pub(super) async fn obstacles(&self, first: &Survey) -> Result<Vec<String>, Failure> {
        let mut checked = Checked::new();
        let mut backoff = Backoff::new(Some(self.options.timeout));
        let mut outcome = self.check_the_rest(first, &mut checked).await;
        while let Err(failure) = outcome {
            backoff.wait(self, failure).await?;
            let count = checked.len();
            let survey = self.first_survey(Hearing::All).await?;
            outcome = self.check_the_rest(&survey, &mut checked).await;
            if checked.len() > count {
                backoff = Backoff::new(Some(self.options.timeout));
            }
        }
        Ok(checked.into_values().flatten().collect())
    }

    /// Checks the partitions that are not checked yet. Returns a temporary failure if some are left.
    async fn check_the_rest(&self, survey: &Survey, checked: &mut Checked) -> Result<(), Failure> {
        let key_of = |partition: &Partition| (partition.topic.name.clone(), partition.number);
        let mut rest = Vec::from_iter(&survey.partitions);
        rest.retain(|partition| !checked.contains_key(&key_of(partition)));
        let is_behind =
            |partition: &&Partition| !partition.topic.is_finished() && partition.lag() > 0;
        let with_gaps = self.with_end_gaps(rest.iter().copied().filter(is_behind)).await?;
        let checks = stream::iter(&rest)
            .map(|partition| self.check(partition, with_gaps.contains(&partition.stream())));
        let results: Vec<_> = checks.buffered(CONCURRENCY).collect().await;
        let mut outcome = Ok(());
        for (partition, result) in rest.into_iter().zip(results) {
            match result.err() {
                Some(failure) if failure.is_temporary => outcome = Err(failure),
                lasting => {
                    checked.insert(key_of(partition), lasting.map(|failure| failure.message));
                }
            }
        }
        outcome
    }

    async fn check(&self, partition: &Partition, has_end_gap: bool) -> Result<(), Failure> {
        let Partition { topic, first, stable, own, .. } = partition;
        if topic.is_finished() {
            return partition.check_final();
        }
        self.check_beginning(partition)?;
        self.compare_end(partition).await?;
        if has_end_gap && !self.options.accepted.end_gaps {
            return Err(Failure::lasting(format!(
                "{partition} stops before offset {stable}: {END_GAP}"
            )));
        }
        let offset = own.next_offset.max(*first);
        // A copy that has begun may stand in the gap, and a fetch there would wait in vain.
        if offset >= *stable || has_end_gap && own.caught_up.is_some() {
            // Only a fetch shows whether the user may read the topic.
            let limits = FetchLimits { bytes: 1, partition_bytes: 1, wait: Duration::ZERO };
            return self.fetch_one(partition, *stable, limits).await.map(drop);
        }
        // Old formats and missing times show in the next batch.
        let mut records = SourceRecords::new(self, partition, offset, 1).with_limits_of_a_copy();
        records.next(offset + 1).await.map(drop)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::{Cause, Code};

    #[test]
    fn only_a_refusal_makes_unknown_sizes_a_matter_of_permissions() {
        let warnings =
            |cause| unknown_sizes(&Err(Error { broker: "b:1".to_owned(), cause })).join(" ");
        let refused =
            warnings(Cause::Refused("DescribeLogDirs", Code::CLUSTER_AUTHORIZATION_FAILED));
        assert!(refused.contains("allow this user Describe"), "{refused}");
        let down = warnings(Cause::Closed);
        assert!(down.contains("b:1") && !down.contains("Describe"), "{down}");
    }
}
