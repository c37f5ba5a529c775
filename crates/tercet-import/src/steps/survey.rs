//! Finds the topics of an import, and how far each partition is on both clusters.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use tercet_client::v1;
use tercet_streams::{DEFAULT_STREAM, IMPORTED_OFFSET_MAX};
use tercet_text::{show_hex, show_size, visible};

use super::cursor::is_overdue;
use super::{CONCURRENCY, Failure, Import};
use crate::source::{self, Cause, Code, Hearing, Led, Position, Setting, Want};

/// The settings that Tercet obeys. Their defaults differ from Kafka's, so their effective values are copied.
const OBEYED: [&str; 9] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// Stands for a topic that never removes a tombstone.
const FOREVER_MS: u64 = 1 << 60;

/// The state of both clusters at about one moment.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) topics: Vec<Rc<Topic>>,
    /// The partitions of those topics, without those that have a failure.
    pub(super) partitions: Vec<Partition>,
    pub(super) failures: Vec<Failure>,
}

pub(super) struct Topic {
    pub(super) name: String,
    id: [u8; 16],
    /// The number of its partitions on the source.
    pub(super) count: usize,
    /// Its effective settings there.
    settings: Vec<Setting>,
    /// Tercet's answer.
    pub(super) own: v1::PrepareImportResponse,
}

pub(super) struct Partition {
    pub(super) topic: Rc<Topic>,
    pub(super) number: i32,
    pub(super) leader: i32,
    pub(super) epoch: i32,
    /// Its offsets on the source: `first` ≤ `stable` ≤ `end`.
    pub(super) first: u64,
    pub(super) stable: u64,
    pub(super) end: u64,
    /// Its state on Tercet. The id is 0 if it does not exist there.
    pub(super) own: v1::ImportedPartition,
}

impl Survey {
    pub(super) fn partition(&self, topic: &str, number: i32) -> Option<&Partition> {
        let found = self
            .partitions
            .binary_search_by(|it| (&*it.topic.name, it.number).cmp(&(topic, number)));
        found.ok().map(|at| &self.partitions[at])
    }
}

impl Topic {
    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        self.settings.iter().find(|it| it.name == name)?.value.as_deref()
    }

    pub(super) fn is_compacted(&self) -> bool {
        self.setting("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
    }

    /// Returns how long the source keeps a tombstone at least.
    pub(super) fn tombstone_ms(&self) -> u64 {
        let setting = self.setting("delete.retention.ms").filter(|_| self.is_compacted());
        setting.and_then(|it| it.parse().ok()).unwrap_or(FOREVER_MS).min(FOREVER_MS)
    }

    /// Applies the present retention of tombstones, if it is shorter. A longer one brings none back.
    pub(super) fn with_tombstones(&self, caught_up: v1::CaughtUp) -> v1::CaughtUp {
        v1::CaughtUp { tombstone_ms: caught_up.tombstone_ms.min(self.tombstone_ms()), ..caught_up }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.own.partitions.first().is_some_and(|it| it.final_offset.is_some())
    }
}

/// Returns the name of a partition's stream.
pub(super) fn stream_of(topic: &str, number: i32) -> String {
    if number == 0 { topic.to_owned() } else { format!("{topic}:{number}") }
}

impl Partition {
    pub(super) fn stream(&self) -> String {
        stream_of(&self.topic.name, self.number)
    }

    pub(super) fn want(&self, offset: u64) -> Want {
        Want {
            topic: self.topic.name.clone(),
            topic_id: self.topic.id,
            partition: self.number,
            offset: offset.cast_signed(),
            epoch: self.epoch,
        }
    }

    fn led(&self) -> Led {
        Led { topic: self.topic.name.clone(), partition: self.number, epoch: self.epoch }
    }

    /// Returns the number of offsets that are still to be copied.
    pub(super) fn lag(&self) -> u64 {
        self.stable.saturating_sub(self.own.next_offset.max(self.first))
    }

    /// Returns a warning if an open transaction holds records back.
    pub(super) fn held_back(&self) -> Option<String> {
        let Self { stable, end, .. } = self;
        (stable < end && !self.topic.is_finished()).then(|| {
            format!("{self} has an open transaction from offset {stable} on, which holds back all before {end}")
        })
    }

    /// Returns a warning if the copy has lagged for too long to see every tombstone.
    pub(super) fn overdue(&self) -> Option<String> {
        let has_begun = self.own.next_offset > self.first && !self.topic.is_finished();
        let caught_up = self.own.caught_up.filter(|_| has_begun && self.lag() > 0)?;
        is_overdue(self.topic.with_tombstones(caught_up)).then(|| {
            format!(
                "{self} has lagged for longer than the source kept tombstones: its copy stops if the source has \
                 compacted meanwhile"
            )
        })
    }

    /// Checks that the source has not grown since the topic was opened here.
    pub(super) fn check_final(&self) -> Result<(), Failure> {
        let Some(copied) = self.own.final_offset.filter(|copied| *copied < self.end) else {
            return Ok(());
        };
        Err(Failure::lasting(format!(
            "{self} was finished at offset {copied}, and has grown to {} on the source: stop the producer there. If no \
             program has used the topic here, delete it, and copy it again; otherwise send those records to Tercet, \
             and leave the topic out",
            self.end
        )))
    }

    /// Returns the failure of a fetch that has asked for this partition alone, from an offset.
    pub(super) fn of_fetch(&self, offset: u64, error: source::Error) -> Failure {
        let Cause::TooLarge { bytes, .. } = error.cause else { return error.into() };
        let why = format!(
            "the batch has about {}, which is too much for an import: let it expire on the source; or else \
             kafka-delete-records removes it with all earlier records, on both clusters",
            show_size(bytes as u64)
        );
        self.stops(offset, why)
    }

    /// Returns the failure for an empty answer where the source should have records.
    pub(super) fn silent(&self, offset: u64) -> Failure {
        Failure::temporary(format!(
            "the source sends nothing for {self} at offset {offset}: read its broker's log, and check its tiered \
             storage if it has one"
        ))
    }

    /// Returns a failure that needs a user.
    pub(super) fn stops(&self, offset: u64, why: impl fmt::Display) -> Failure {
        Failure::lasting(format!("{self} stops at offset {offset}: {why}"))
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {} of {}", self.number, self.topic.name)
    }
}

impl Import<'_> {
    /// Makes the first survey of a step, which changes nothing. A wrong address or name fails at once.
    pub(super) async fn first_survey(&self, hearing: Hearing) -> Result<Survey, Failure> {
        let topics = self.selected(Hearing::Prompt).await?.topics;
        for name in &self.options.topics {
            let is_known = |topic: &source::Topic| {
                matches(name, &topic.name) && topic.error != Some(Code::UNKNOWN_TOPIC_OR_PARTITION)
            };
            if !topics.iter().any(is_known) {
                let name = visible(name);
                let why =
                    format!("the source has no topic {name}, or this user may not describe it");
                return Err(Failure::lasting(why));
            }
        }
        self.retry(async || {
            let survey = self.survey(false, hearing).await?;
            let temporary = survey.failures.iter().find(|it| it.is_temporary).cloned();
            temporary.map_or(Ok(survey), Err)
        })
        .await
    }

    /// Returns a survey of all partitions.
    pub(super) async fn whole_survey(&self) -> Result<Survey, Failure> {
        let mut survey = self.survey(false, Hearing::All).await?;
        Failure::check(std::mem::take(&mut survey.failures)).map(|()| survey)
    }

    /// Makes a survey. If it `prepares`, Tercet first gets the source's topics, partitions and settings.
    pub(super) async fn survey(&self, prepares: bool, hearing: Hearing) -> Result<Survey, Failure> {
        let source::Metadata { cluster_id, topics } = self.selected(hearing).await?;
        let names = Vec::from_iter(topics.iter().map(|topic| topic.name.clone()));
        let described = topics.iter().zip(self.source.settings(&names).await?);
        let prepared =
            described.map(|(topic, settings)| self.prepare(&cluster_id, topic, settings, prepares));
        let prepared: Vec<_> = stream::iter(prepared).buffered(CONCURRENCY).collect().await;
        let (mut survey, mut by_leader) = (Survey::default(), BTreeMap::<_, Vec<_>>::new());
        for (of_source, prepared) in topics.iter().zip(prepared) {
            let Ok(topic) = prepared.map(Rc::new).map_err(|it| survey.failures.push(it)) else {
                continue;
            };
            for (number, &source::Partition { leader, epoch }) in (0..).zip(&of_source.partitions) {
                let own = topic.own.partitions.get(number as usize).copied().unwrap_or_default();
                let (topic, number) = (Rc::clone(&topic), u32::cast_signed(number));
                let leader = leader.unwrap_or(-1);
                let partition =
                    Partition { topic, number, leader, epoch, first: 0, stable: 0, end: 0, own };
                by_leader.entry(leader).or_default().push(partition);
            }
            survey.topics.push(topic);
        }
        for found in
            join_all(by_leader.into_values().map(|it| self.locate(it))).await.into_iter().flatten()
        {
            match found {
                Ok(partition) => survey.partitions.push(partition),
                Err(failure) => survey.failures.push(failure),
            }
        }
        survey.partitions.sort_by(|a, b| (&a.topic.name, a.number).cmp(&(&b.topic.name, b.number)));
        Ok(survey)
    }

    /// Returns the topics that the user has named, in the order of their names.
    async fn selected(&self, hearing: Hearing) -> Result<source::Metadata, Failure> {
        let (patterns, names): (Vec<_>, Vec<_>) =
            self.options.topics.iter().cloned().partition(|name| name.ends_with('*'));
        let mut metadata = self.source.metadata(Some(&names), hearing).await?;
        if !patterns.is_empty() {
            let is_wanted = |it: &source::Topic| {
                !it.is_internal && patterns.iter().any(|pattern| matches(pattern, &it.name))
            };
            metadata.topics.extend(
                self.source.metadata(None, hearing).await?.topics.into_iter().filter(is_wanted),
            );
        }
        if !names.iter().any(|name| name == DEFAULT_STREAM)
            && let Some(at) = metadata.topics.iter().position(|it| it.name == DEFAULT_STREAM)
        {
            metadata.topics.remove(at);
            self.note("the topic default is left out, because every cluster has it already");
        }
        metadata.topics.sort_by(|a, b| a.name.cmp(&b.name));
        metadata.topics.dedup_by(|a, b| a.name == b.name);
        Ok(metadata)
    }

    async fn prepare(
        &self,
        cluster_id: &str,
        topic: &source::Topic,
        settings: Result<Vec<Setting>, Code>,
        changes: bool,
    ) -> Result<Topic, Failure> {
        let source::Topic { name, id, is_internal, error, partitions } = topic;
        let subject = format!("topic {}", visible(name));
        if *is_internal {
            let why = format!(
                "{subject} is Kafka's own: leave it out, since finish copies the offsets of groups"
            );
            return Err(Failure::lasting(why));
        }
        let settings =
            error.map_or(settings, Err).map_err(|code| Failure::of_code(&subject, code))?;
        let copied = settings.iter().filter(|it| it.is_set_on_topic || OBEYED.contains(&&*it.name));
        let copied = copied.filter_map(|it| Some((it.name.clone(), it.value.clone()?)));
        let wanted = BTreeMap::from_iter(copied.chain(self.options.settings.iter().cloned()));
        let request = v1::PrepareImportRequest {
            topic: name.clone(),
            source: source_name(cluster_id, id),
            partitions: partitions.len().try_into().unwrap_or(u32::MAX),
            settings: wanted
                .into_iter()
                .map(|(name, value)| v1::ImportSetting { name, value })
                .collect(),
            dry_run: !changes,
        };
        let own = self.client.prepare_import(request).await?;
        for v1::RefusedSetting { name, why } in &own.refused_settings {
            if self.options.settings.iter().any(|(set, _)| set == name) {
                return Err(Failure::lasting(format!("--set {why}")));
            }
        }
        Ok(Topic { name: name.clone(), id: *id, count: partitions.len(), settings, own })
    }

    /// Asks the leader of these partitions for their offsets.
    async fn locate(&self, partitions: Vec<Partition>) -> Vec<Result<Partition, Failure>> {
        let leader = partitions[0].leader;
        let asked = Vec::from_iter(partitions.iter().map(Partition::led));
        if leader < 0 {
            return vec![Err(Failure::temporary(format!(
                "{} has no leader on the source",
                partitions[0]
            )))];
        }
        // No offset falls. So in this order, a stable offset below the end proves an open transaction.
        let mut offsets = Vec::new();
        for position in [Position::First, Position::End, Position::Stable] {
            match self.source.offsets(leader, &asked, position).await {
                Ok(found) => offsets.push(found),
                Err(error) => return vec![Err(error.into())],
            }
        }
        let locate = |(at, partition): (usize, Partition)| {
            let offset = |of: usize| match offsets[of][at] {
                Ok(offset) => Ok(offset.cast_unsigned()),
                Err(code) => Err(Failure::of_code(&partition.to_string(), code)),
            };
            let (first, end) = (offset(0)?, offset(1)?);
            if end >= IMPORTED_OFFSET_MAX {
                let why = format!(
                    "an import takes only offsets below {IMPORTED_OFFSET_MAX}: copy this topic with MirrorMaker, \
                     which changes the offsets"
                );
                return Err(partition.stops(end, why));
            }
            let stable = offset(2)?.max(first);
            Ok(Partition { first, stable, end: end.max(stable), ..partition })
        };
        partitions.into_iter().enumerate().map(locate).collect()
    }
}

/// Returns the name by which Tercet knows a topic of the source.
fn source_name(cluster_id: &str, topic_id: &[u8; 16]) -> String {
    format!("{cluster_id}/{}", show_hex(topic_id))
}

pub(super) fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}
