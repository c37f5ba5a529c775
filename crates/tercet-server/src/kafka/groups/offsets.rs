//! The offsets of groups. They are the positions of a consumer with the group's name.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream};
use tercet_kafka::coordinator::Rights;
use tercet_kafka::groups::{CommittedOffset, Membership, Offsets};
use tercet_kafka::host::{InTransaction, LOADS_MAX, OffsetChange, OffsetPurpose};
use tercet_kafka::requests::offset_fetch::WantedOffsets;
use tercet_kafka::transactions::Transactor;
use tercet_kafka::{ByPartition, Code, Refusal, TopicRef};
use tercet_streams::{Catalog, GROUP_NOTE_BYTES_MAX, Name, OffsetInfo, offset_of_seq};

use crate::command::quoted;
use crate::kafka::metadata::topic_ids::TopicNames;
use crate::kafka::{Client, distinct, map_partitions, partitions};
use crate::security::Right;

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
    let find = |stream: &Name| match unstable.contains(stream) {
        true => Err(Code::UnstableOffsetCommit),
        false => Ok(consumer.and_then(|it| it.position(stream.as_str())).map(committed)),
    };
    if let Some(wanted) = wanted {
        return map_partitions(wanted.clone(), |_, _, stream| find(&stream?));
    }
    let mut topics = BTreeMap::<&str, Vec<_>>::new();
    for position in consumer.iter().flat_map(|it| it.positions()) {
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

    /// Commits offsets, perhaps in a transaction. The flag says whether they open it.
    pub(in crate::kafka) async fn commit(
        &self,
        of: &Membership,
        by: Option<(&Transactor, bool)>,
        offsets: ByPartition<CommittedOffset, TopicRef>,
    ) -> ByPartition<Code, TopicRef> {
        let (offsets, naming) = self.by_name(offsets, &mut TopicNames::new()).await;
        naming.restore(self.commit_by_name(of, by, offsets).await, |why| why.code)
    }

    async fn commit_by_name(
        &self,
        of: &Membership,
        by: Option<(&Transactor, bool)>,
        offsets: ByPartition<CommittedOffset>,
    ) -> ByPartition<Code> {
        let purpose = by.map_or(Ok(OffsetPurpose::Commit(of.clone())), |(sender, opens)| {
            let (id, by) = (sender.id.as_str().into(), self.instance_of(sender)?);
            Ok(OffsetPurpose::CommitPending(
                of.clone(),
                InTransaction { id, by, over: self.connection, opens },
            ))
        });
        let (purpose, group) = match (purpose, self.own_group(&of.group)) {
            (Ok(purpose), Ok(group)) => (purpose, group),
            (Err(code), _) | (_, Err(Refusal { code, .. })) => {
                return map_partitions(offsets, |_, _, _| code);
            }
        };
        let mut left = BTreeMap::new();
        let streams = map_partitions(offsets, |topic, number, committed| {
            let stream = self.readable(topic, number)?;
            Self::check_note(&committed.note)?;
            if committed.offset == Some(i64::MIN) {
                let why = "the offset -2^63 cannot be stored: commit a higher one";
                return Err(self.logged(Code::InvalidCommitOffsetSize.because(why)).code);
            }
            left.insert(stream.clone(), committed);
            Ok(stream)
        });
        let change = OffsetChange::new(group, purpose, left);
        let failed = match self.node().caller.as_ref().is_some_and(|caller| caller.is_tool()) {
            true => self.audited("change the offsets of", &of.group, change).await,
            false => self.port.host.change_offsets(self, change).await,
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
        if let Some(code) = result.as_ref().map_or_else(Some, |failed| failed.values().next()) {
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
            .map(|it| (it.clone(), CommittedOffset::default()))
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

    /// Repeated groups and partitions are left out. Otherwise a short request could ask for a huge response.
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

    async fn committed_by(
        &self,
        group: String,
        topics: Option<ByPartition<(), TopicRef>>,
        must_be_stable: bool,
        has_ids: bool,
    ) -> Offsets {
        let wants_all = topics.is_none();
        let (topics, mut naming) =
            self.by_name(topics.unwrap_or_default(), &mut TopicNames::new()).await;
        let mut topics = (!wants_all).then_some(topics);
        let mut seen = BTreeMap::<String, BTreeSet<i32>>::new();
        for (topic, partitions) in topics.iter_mut().flatten() {
            let seen = seen.entry(topic.clone()).or_default();
            partitions.retain(|(number, ())| seen.insert(*number));
        }
        let wanted =
            topics.map(|it| map_partitions(it, |topic, number, ()| self.readable(topic, number)));
        let found = async {
            let (group, wanted) = (self.group(&group)?, wanted.clone());
            // Clients expect this code only for a whole group.
            if naming.refused.iter().any(|(.., why)| why.code == Code::NotLeaderOrFollower) {
                return Err(Code::NotCoordinator);
            }
            let node = self.node().clone();
            let look = move |catalog: &Catalog, rights: &Rights| {
                let partitions = wanted.iter().flatten().flat_map(|(_, partitions)| partitions);
                for stream in partitions.filter_map(|(_, stream)| stream.as_ref().ok()) {
                    node.note_offset_request(catalog, group.as_str(), stream);
                }
                let topics =
                    offsets_in(catalog, rights, group.as_str(), must_be_stable, wanted.as_ref());
                let unnamed = topics.iter().filter(|_| wants_all && has_ids);
                let ids = Vec::from_iter(
                    unnamed.filter_map(|(name, _)| name.parse().ok().zip(catalog.id_of(name))),
                );
                (topics, ids)
            };
            self.port.host.find(self, true, look).await
        };
        let (code, topics) = match found.await {
            Ok((topics, ids)) => {
                naming.ids.extend(
                    ids.into_iter().map(|(name, id)| (name, self.topic_ids().topic_id(id))),
                );
                (Code::None, topics)
            }
            Err(code) => (code, map_partitions(wanted.unwrap_or_default(), |_, _, _| Err(code))),
        };
        Offsets { group, code, topics: naming.restore(topics, |why| Err(why.code)) }
    }
}

fn codes(
    streams: ByPartition<Result<Name, Code>>,
    failed: &BTreeMap<Name, Code>,
) -> ByPartition<Code> {
    map_partitions(streams, |_, _, stream| {
        stream.map_or_else(|code| code, |stream| failed.get(&stream).copied().unwrap_or(Code::None))
    })
}
