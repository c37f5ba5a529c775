//! Commits, shows and deletes the offsets of groups. An offset says where a group goes on in a
//! partition. The catalog has it as a position of the consumer with the group's name.
//!
//! This file checks the client's rights, and finds the stream of each partition. A change then goes
//! to `port.host`, which asks the coordinator of groups, and submits it. A question is answered
//! from the catalog.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream};
use tercet_kafka::coordinator::Rights;
use tercet_kafka::groups::{CommittedOffset, Membership, Offsets};
use tercet_kafka::host::{InTransaction, LOADS_MAX, OffsetChange, OffsetPurpose};
use tercet_kafka::requests::offset_fetch::WantedOffsets;
use tercet_kafka::transactions::Transactor;
use tercet_kafka::{ByPartition, Code, Refusal, TopicRef};
use tercet_streams::{
    Catalog, ConsumerName, GROUP_NOTE_BYTES_MAX, Name, OffsetInfo, offset_of_seq,
};

use crate::command::quoted;
use crate::kafka::metadata::topic_ids::{NamedTopics, TopicNames};
use crate::kafka::{Client, distinct, map_partitions, partitions};
use crate::security::Right;

/// The transaction in which offsets are committed.
#[derive(Clone, Copy)]
pub(in crate::kafka) struct CommittingTransaction<'a> {
    pub(in crate::kafka) sender: &'a Transactor,
    /// Whether the commit opens it.
    pub(in crate::kafka) opens: bool,
}

/// What the catalog has for one group of an `OffsetFetch`.
struct FoundGroupOffsets {
    topics: ByPartition<Result<Option<CommittedOffset>, Code>>,
    /// The stream ids of the topics that the response names by id, and the request does not name.
    stream_ids: Vec<(Name, u64)>,
}

fn committed(position: OffsetInfo<'_>) -> CommittedOffset {
    let OffsetInfo { next_seq, leader_epoch, note, .. } = position;
    CommittedOffset { offset: Some(offset_of_seq(next_seq)), leader_epoch, note: note.to_owned() }
}

/// Returns the offsets of a group in some partitions, or else all that the client may read. With
/// `must_be_stable`, the client has to ask again for one that an open transaction would move.
fn offsets_in(
    catalog: &Catalog,
    rights: &Rights,
    group: &str,
    must_be_stable: bool,
    wanted: Option<&ByPartition<Result<Name, Code>>>,
) -> ByPartition<Result<Option<CommittedOffset>, Code>> {
    let consumer = catalog.consumer(group);
    let unstable = if must_be_stable { catalog.pending_offsets(group) } else { BTreeSet::new() };
    let find = |stream: &Name| {
        if unstable.contains(stream) {
            return Err(Code::UnstableOffsetCommit);
        }
        Ok(consumer.and_then(|consumer| consumer.position(stream.as_str())).map(committed))
    };
    if let Some(wanted) = wanted {
        return map_partitions(wanted.clone(), |_, _, stream| find(&stream?));
    }
    let mut topics = BTreeMap::<&str, Vec<_>>::new();
    for position in consumer.iter().flat_map(|consumer| consumer.positions()) {
        let (topic, number) = position.stream.split();
        if rights.may_read(topic) {
            topics.entry(topic).or_default().push((number.cast_signed(), find(position.stream)));
        }
    }
    topics.into_iter().map(|(topic, partitions)| (topic.to_owned(), partitions)).collect()
}

impl Client {
    fn readable(&self, topic: &str, partition: i32) -> Result<Name, Code> {
        self.stream(Right::Read, topic, partition).map_err(|refusal| refusal.code)
    }

    /// Commits offsets, perhaps in a transaction.
    pub(in crate::kafka) async fn commit(
        &self,
        of: &Membership,
        transaction: Option<CommittingTransaction<'_>>,
        offsets: ByPartition<CommittedOffset, TopicRef>,
    ) -> ByPartition<Code, TopicRef> {
        let NamedTopics { topics, naming } = self.by_name(offsets, &mut TopicNames::new()).await;
        let codes = self.commit_by_name(of, transaction, topics).await;
        naming.restore(codes, |why| why.code)
    }

    fn purpose_of_commit(
        &self,
        of: &Membership,
        transaction: Option<CommittingTransaction<'_>>,
    ) -> Result<OffsetPurpose, Code> {
        let Some(CommittingTransaction { sender, opens }) = transaction else {
            return Ok(OffsetPurpose::Commit(of.clone()));
        };
        let id = sender.id.as_str().into();
        let by = self.instance_of(sender)?;
        let transaction = InTransaction { id, by, over: self.connection, opens };
        Ok(OffsetPurpose::CommitPending(of.clone(), transaction))
    }

    async fn commit_by_name(
        &self,
        of: &Membership,
        transaction: Option<CommittingTransaction<'_>>,
        offsets: ByPartition<CommittedOffset>,
    ) -> ByPartition<Code> {
        let purpose = self.purpose_of_commit(of, transaction);
        let (purpose, group) = match (purpose, self.own_group(&of.group)) {
            (Ok(purpose), Ok(group)) => (purpose, group),
            (Err(code), _) | (_, Err(Refusal { code, .. })) => {
                return map_partitions(offsets, |_, _, _| code);
            }
        };
        let mut accepted = BTreeMap::new();
        let streams = map_partitions(offsets, |topic, number, committed| {
            let stream = self.readable(topic, number)?;
            Self::check_note(&committed.note)?;
            if committed.offset == Some(i64::MIN) {
                let why = "the offset -2^63 cannot be stored: commit a higher one";
                return Err(self.logged(Code::InvalidCommitOffsetSize.because(why)).code);
            }
            accepted.insert(stream.clone(), committed);
            Ok(stream)
        });
        let change = OffsetChange::new(group, purpose, accepted);
        let is_tool = self.node().caller.as_ref().is_some_and(|caller| caller.is_tool());
        let failed = if is_tool {
            self.audited("change the offsets of", &of.group, change).await
        } else {
            self.port.host.change_offsets(self, change).await
        };
        codes(streams, &failed.expect("a commit fails stream by stream"))
    }

    /// Carries out a change that is no commit of a consumer, with its audit event.
    async fn audited(
        &self,
        verb: &str,
        group: &str,
        change: OffsetChange,
    ) -> Result<BTreeMap<Name, Code>, Code> {
        let what = format!("{verb} the group {}", quoted(group));
        self.node().audit_request(&what);
        let result = Box::pin(self.port.host.change_offsets(self, change)).await;
        let first_failure = match &result {
            Ok(failed) => failed.values().next(),
            Err(code) => Some(code),
        };
        if let Some(code) = first_failure {
            self.node().audit_failure(&what, &format_args!("{code:?}"));
        }
        result
    }

    const fn check_note(note: &str) -> Result<(), Code> {
        if note.len() > GROUP_NOTE_BYTES_MAX {
            return Err(Code::OffsetMetadataTooLarge);
        }
        Ok(())
    }

    pub(in crate::kafka) async fn delete_offsets(
        &self,
        group: &str,
        topics: ByPartition<()>,
    ) -> Result<ByPartition<Code>, Code> {
        let group = self.own_group(group).map_err(|why| why.code)?;
        let streams = map_partitions(topics, |topic, number, ()| self.readable(topic, number));
        let left = partitions(&streams)
            .flatten()
            .map(|stream| (stream.clone(), CommittedOffset::default()))
            .collect();
        let change = OffsetChange::new(group.clone(), OffsetPurpose::DeleteOffsets, left);
        Ok(codes(streams, &self.audited("delete offsets of", group.as_str(), change).await?))
    }

    pub(in crate::kafka) async fn delete_groups(&self, names: Vec<String>) -> Vec<(String, Code)> {
        let delete = |name: String| async move {
            let code = self.delete_group(&name).await.err().unwrap_or(Code::None);
            (name, code)
        };
        stream::iter(distinct(names)).map(delete).buffered(LOADS_MAX).collect().await
    }

    async fn delete_group(&self, name: &str) -> Result<(), Code> {
        let group = self.own_group(name).map_err(|why| why.code)?;
        let change = OffsetChange::new(group.clone(), OffsetPurpose::DeleteGroup, BTreeMap::new());
        let catalog = self.inspect(Catalog::clone).await.map_err(|_| Code::NotCoordinator)?;
        self.allow_queue_change(catalog.queue(name)).map_err(|why| why.code)?;
        drop(catalog);
        let failed = self.audited("delete", name, change).await?;
        self.node().forget_first_reads(&group);
        failed.into_values().next().map_or(Ok(()), Err)
    }

    /// Answers `OffsetFetch`. Repeated groups and partitions are left out. Otherwise a short
    /// request could ask for a huge response.
    pub(in crate::kafka) async fn committed(
        &self,
        mut groups: WantedOffsets,
        must_be_stable: bool,
        has_ids: bool,
    ) -> Vec<Offsets> {
        let mut seen = BTreeSet::new();
        groups.retain(|(name, _)| seen.insert(name.clone()));
        let fetch = |(group, topics)| self.committed_by(group, topics, must_be_stable, has_ids);
        stream::iter(groups).map(fetch).buffered(LOADS_MAX).collect().await
    }

    /// Returns the offsets of one group in some topics, or else in all. `has_ids` says whether the
    /// response names topics by their ids.
    async fn committed_by(
        &self,
        group: String,
        topics: Option<ByPartition<(), TopicRef>>,
        must_be_stable: bool,
        has_ids: bool,
    ) -> Offsets {
        let wants_all = topics.is_none();
        let NamedTopics { topics, mut naming } =
            self.by_name(topics.unwrap_or_default(), &mut TopicNames::new()).await;
        let wanted = if wants_all { None } else { Some(self.distinct_readable(topics)) };
        let found = match self.group(&group) {
            Err(code) => Err(code),
            // Clients expect this code only for a whole group.
            Ok(_) if naming.lacks_leader() => Err(Code::NotCoordinator),
            Ok(name) => {
                self.find_offsets(name, wanted.clone(), must_be_stable, wants_all && has_ids).await
            }
        };
        let code = found.as_ref().err().copied().unwrap_or(Code::None);
        let topics = match found {
            Ok(FoundGroupOffsets { topics, stream_ids }) => {
                for (name, id) in stream_ids {
                    naming.ids.insert(name, self.topic_ids().topic_id(id));
                }
                topics
            }
            Err(_) => map_partitions(wanted.unwrap_or_default(), |_, _, _| Err(code)),
        };
        Offsets { group, code, topics: naming.restore(topics, |why| Err(why.code)) }
    }

    /// Returns the stream for the first mention of each partition.
    fn distinct_readable(&self, mut topics: ByPartition<()>) -> ByPartition<Result<Name, Code>> {
        let mut seen = BTreeMap::<String, BTreeSet<i32>>::new();
        for (topic, partitions) in &mut topics {
            let seen = seen.entry(topic.clone()).or_default();
            partitions.retain(|(number, ())| seen.insert(*number));
        }
        map_partitions(topics, |topic, number, ()| self.readable(topic, number))
    }

    /// Looks into the catalog, as [`offsets_in`] describes.
    async fn find_offsets(
        &self,
        group: ConsumerName,
        wanted: Option<ByPartition<Result<Name, Code>>>,
        must_be_stable: bool,
        needs_ids: bool,
    ) -> Result<FoundGroupOffsets, Code> {
        let node = self.node().clone();
        let look = move |catalog: &Catalog, rights: &Rights| {
            if let Some(wanted) = &wanted {
                for stream in partitions(wanted).flatten() {
                    node.note_offset_request(catalog, group.as_str(), stream);
                }
            }
            let topics =
                offsets_in(catalog, rights, group.as_str(), must_be_stable, wanted.as_ref());
            let mut stream_ids = Vec::new();
            if needs_ids {
                for (topic, _) in &topics {
                    if let (Ok(name), Some(id)) = (topic.parse(), catalog.id_of(topic)) {
                        stream_ids.push((name, id));
                    }
                }
            }
            FoundGroupOffsets { topics, stream_ids }
        };
        let is_linearizable = true;
        self.port.host.find(self, is_linearizable, look).await
    }
}

/// Returns the code of each partition: its own refusal, or else the failure of its stream.
fn codes(
    streams: ByPartition<Result<Name, Code>>,
    failed: &BTreeMap<Name, Code>,
) -> ByPartition<Code> {
    map_partitions(streams, |_, _, stream| {
        stream.map_or_else(|code| code, |stream| failed.get(&stream).copied().unwrap_or(Code::None))
    })
}
