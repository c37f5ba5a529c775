//! The offsets of groups. They are the positions of a consumer with the group's name.
//!
//! A change needs the coordinator's permit. It is repeated while this node leads, also if its outcome is
//! unknown, because storing an offset twice does no harm. In a transaction it takes the same way, and waits there
//! for the commit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use tercet_client::{ApiError, Reason};
use tercet_kafka::coordinator::{Answer, Ask, Call, InLog, Permit, Rights};
use tercet_kafka::groups::{Committed, Membership, Offsets};
use tercet_kafka::transactions::Transactor;
use tercet_kafka::{Code, Topics};
use tercet_replica::{
    Action, Catalog, Command, Connection, ConsumerName, GROUP_NOTE_BYTES_MAX, GroupChange,
    NOTE_BYTES_MAX, Name, OPERATIONS_MAX, OffsetInfo, Operation, Order, PendingOffset,
    PendingOffsets, ProducerEpoch, Request, TransactionRequest, TransactionStep, offset_of_seq,
    seq_of_offset,
};
use tercet_text::shortened;

use super::coordination::{LOADS_MAX, Outcome, Write};
use super::errors::{group_code, refusal_of};
use super::{Client, distinct, map_partitions, partitions};
use crate::security::Right;
use crate::service::NodeHandle;
use crate::service::groups::in_log;
use crate::service::submit::{Failure, hand_over};

/// The backoff before a change is repeated.
const BACKOFF: Duration = Duration::from_millis(10);
/// The log repeats the name of a group with each offset. This limits what one small request can write that way.
const NAMES_BYTES_MAX: usize = 16 << 20;

/// The reason why offsets are changed.
#[derive(Clone, Copy)]
enum Purpose<'a> {
    Commit(&'a Membership),
    DeleteOffsets,
    DeleteGroup,
}

/// The facts from the catalog that a change depends on.
struct Facts {
    in_log: InLog,
    /// The ids of the streams that exist, and of their topics.
    stream_ids: BTreeMap<Name, u64>,
    topic_ids: BTreeMap<String, u64>,
    /// For the deletion of the group: the streams of its offsets, if they must be deleted one by one.
    own_streams: Option<Vec<Name>>,
}

/// A change in progress.
struct Change<'a> {
    group: ConsumerName,
    purpose: Purpose<'a>,
    /// For a commit in a transaction: the transactional id, the instance, and its connection.
    transaction: Option<(&'a str, ProducerEpoch, Connection)>,
    left: BTreeMap<Name, Committed>,
    failed: BTreeMap<Name, Code>,
}

impl Change<'_> {
    fn fail(&mut self, code_of: impl Fn(&Name) -> Option<Code>) {
        self.failed.extend(self.left.keys().filter_map(|it| Some((it.clone(), code_of(it)?))));
        self.left.retain(|stream, _| !self.failed.contains_key(stream));
    }

    /// Returns what hands the rest of the change to the driver, in as few entries as possible.
    fn write(&self, node: NodeHandle, facts: &Facts, rights: Rights) -> Write {
        let deletes_all =
            matches!(self.purpose, Purpose::DeleteGroup) && facts.own_streams.is_none();
        let with_id = |(stream, it): (&Name, &Committed)| {
            (stream.clone(), facts.stream_ids.get(stream).copied(), it.clone())
        };
        let (group, offsets): (_, Vec<_>) =
            (self.group.clone(), self.left.iter().map(with_id).collect());
        let transaction = self.transaction.map(|(id, by, over)| (id.into(), by, over));
        Box::new(move |permit: &Permit| {
            let order = Order { term: Some(permit.term), place: None };
            let submit = |request| hand_over(&node, Request { order, ..request }, None);
            if deletes_all {
                let deletion = GroupChange::Delete(group, rights.prefixes);
                return vec![submit(Request::new(Command::Group(deletion)))];
            }
            let allowed =
                offsets.into_iter().filter(|it| !permit.refused.contains_key(it.0.split().0));
            if let Some((id, by, over)) = transaction {
                let offsets = allowed.filter_map(pending).collect();
                let offsets = PendingOffsets { group, generation: permit.generation, offsets };
                let step = TransactionStep::Offsets(by, over, offsets);
                return vec![submit(Request::new(Command::Transaction(TransactionRequest {
                    id,
                    step,
                })))];
            }
            let operation = |(stream, stream_id, Committed { offset, leader_epoch, note })| {
                let (group, next_seq) = (group.clone(), offset.map(seq_of_offset));
                let action = Action::Commit {
                    group,
                    generation: permit.generation,
                    next_seq,
                    note,
                    leader_epoch,
                };
                Operation { stream_id, ..Operation::new(stream, action) }
            };
            let operations: Vec<_> = allowed.map(operation).collect();
            operations
                .chunks(OPERATIONS_MAX)
                .map(|chunk| submit(Request::of(chunk.to_vec())))
                .collect()
        })
    }
}

fn pending((stream, stream_id, it): (Name, Option<u64>, Committed)) -> Option<PendingOffset> {
    let Committed { offset, leader_epoch, note } = it;
    Some(PendingOffset { stream, stream_id, next_seq: seq_of_offset(offset?), note, leader_epoch })
}

/// Returns whether another attempt, with new facts and perhaps in another term, may succeed.
fn may_pass(error: &ApiError) -> bool {
    let moves =
        matches!(error.reason, Reason::NoLeader | Reason::NotLeader | Reason::LeadershipLost);
    moves || matches!(error.reason, Reason::Conflict | Reason::Recreated | Reason::NotFound)
}

fn committed(position: OffsetInfo<'_>) -> Committed {
    let OffsetInfo { next_seq, leader_epoch, note, .. } = position;
    Committed { offset: Some(offset_of_seq(next_seq)), leader_epoch, note: note.to_owned() }
}

/// Returns the offsets of a group in some partitions, or else all that the client may read. With
/// `must_be_stable`, the client has to ask again for one that an open transaction would move.
fn offsets_in(
    (catalog, rights): (&Catalog, &Rights),
    (group, must_be_stable): (&str, bool),
    wanted: Option<&Topics<Result<Name, Code>>>,
) -> Topics<Result<Option<Committed>, Code>> {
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

    pub(super) async fn commit(
        &self,
        of: &Membership,
        by: Option<&Transactor>,
        offsets: Topics<Committed>,
    ) -> Topics<Code> {
        let transaction = by.map(|by| Ok((by.id.as_str(), self.instance_of(by)?, self.connection)));
        let (transaction, group) =
            match transaction.transpose().and_then(|it| Ok((it, self.group(&of.group)?))) {
                Ok(found) => found,
                Err(code) => return map_partitions(offsets, |_, _, _| code),
            };
        let mut left = BTreeMap::new();
        let streams = map_partitions(offsets, |topic, number, committed| {
            let stream = self.readable(topic, number)?;
            self.check_note(&committed.note)?;
            if committed.offset == Some(i64::MIN) {
                let why = "the offset -2^63 cannot be stored: commit a higher one";
                return Err(self.logged(Code::InvalidCommitOffsetSize.because(why)).code);
            }
            left.insert(stream.clone(), committed);
            Ok(stream)
        });
        let mut change = Change {
            group,
            purpose: Purpose::Commit(of),
            transaction,
            left,
            failed: BTreeMap::new(),
        };
        if let Err(code) = self.carry_out(&mut change).await {
            change.fail(|_| Some(code));
        }
        codes(streams, &change.failed)
    }

    fn check_note(&self, note: &str) -> Result<(), Code> {
        if note.len() > GROUP_NOTE_BYTES_MAX {
            return Err(Code::OffsetMetadataTooLarge);
        }
        if note.len() > NOTE_BYTES_MAX && !self.is_upgraded() {
            let why = format!(
                "the metadata of an offset has at most {NOTE_BYTES_MAX} bytes until you run tercet upgrade"
            );
            return Err(self.logged(Code::OffsetMetadataTooLarge.because(why)).code);
        }
        Ok(())
    }

    pub(super) async fn delete_offsets(
        &self,
        group: &str,
        topics: Topics<()>,
    ) -> Result<Topics<Code>, Code> {
        let group = self.group(group)?;
        let streams = map_partitions(topics, |topic, number, ()| self.readable(topic, number));
        let left =
            partitions(&streams).flatten().map(|it| (it.clone(), Committed::default())).collect();
        let mut change = Change {
            group,
            purpose: Purpose::DeleteOffsets,
            transaction: None,
            left,
            failed: BTreeMap::new(),
        };
        self.carry_out(&mut change).await?;
        Ok(codes(streams, &change.failed))
    }

    pub(super) async fn delete_groups(&self, names: Vec<String>) -> Vec<(String, Code)> {
        let delete = |name: String| async move {
            let code = self.delete_group(&name).await.err().unwrap_or(Code::None);
            (name, code)
        };
        stream::iter(distinct(names)).map(delete).buffered(LOADS_MAX).collect().await
    }

    async fn delete_group(&self, name: &str) -> Result<(), Code> {
        let (left, failed) = (BTreeMap::new(), BTreeMap::new());
        let mut change = Change {
            group: self.group(name)?,
            purpose: Purpose::DeleteGroup,
            transaction: None,
            left,
            failed,
        };
        self.carry_out(&mut change).await?;
        change.failed.into_values().next().map_or(Ok(()), Err)
    }

    /// Makes a change, except in the streams that fail. An error is for all that is left of it.
    async fn carry_out(&self, change: &mut Change<'_>) -> Result<(), Code> {
        if change.left.len() * change.group.as_str().len() > NAMES_BYTES_MAX {
            let why = "the name of a group is too long for so many partitions: send fewer at once";
            return Err(self.logged(Code::InvalidCommitOffsetSize.because(why)).code);
        }
        let (is_commit, deadline) = (matches!(change.purpose, Purpose::Commit(_)), self.deadline());
        // Most commits need no read barrier: the log checks the ids, and the coordinator the rights of a member.
        let mut is_linearizable = !matches!(change.purpose, Purpose::Commit(of) if of.generation >= 0 || self.rights().may_read(""));
        loop {
            let facts = self.facts_of_change(change, is_linearizable).await?;
            if facts.stream_ids.len() < change.left.len()
                && !std::mem::replace(&mut is_linearizable, true)
            {
                continue;
            }
            if let Purpose::DeleteGroup = change.purpose {
                let streams = facts
                    .own_streams
                    .iter()
                    .flatten()
                    .filter(|it| !change.failed.contains_key(*it));
                change.left = streams.map(|it| (it.clone(), Committed::default())).collect();
            } else {
                change.fail(|it| {
                    (!facts.stream_ids.contains_key(it)).then_some(Code::UnknownTopicOrPartition)
                });
            }
            if is_commit && change.left.is_empty() {
                return Ok(());
            }
            match self.attempt(change, facts, deadline).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(Code::NotCoordinator) if Instant::now() < deadline => {
                    tokio::time::sleep(BACKOFF).await;
                    is_linearizable = true;
                    if !self.port.settles_as_leader().await {
                        return Err(Code::NotCoordinator);
                    }
                }
                Err(code) => return Err(code),
            }
        }
    }

    async fn facts_of_change(
        &self,
        change: &Change<'_>,
        is_linearizable: bool,
    ) -> Result<Facts, Code> {
        let (group, streams): (_, Vec<_>) =
            (change.group.clone(), change.left.keys().cloned().collect());
        let (deletes, stores_groups) =
            (matches!(change.purpose, Purpose::DeleteGroup), self.is_upgraded());
        let look = move |catalog: &Catalog, rights: &Rights| {
            let consumer = catalog.consumer(group.as_str());
            let stream_ids =
                streams.iter().filter_map(|it| Some((it.clone(), catalog.id_of(it.as_str())?)));
            let topics: BTreeSet<_> = streams.iter().map(|it| it.split().0).collect();
            let topic_ids =
                topics.into_iter().filter_map(|it| Some((it.to_owned(), catalog.id_of(it)?)));
            let positions = || consumer.iter().flat_map(|it| it.streams()).map(|it| it.0);
            let may_read = |stream: &Name| rights.may_read(stream.split().0);
            // A client deletes no offsets that it may not read.
            let is_piecewise = deletes && !(stores_groups && positions().all(may_read));
            Facts {
                in_log: in_log(consumer, rights),
                stream_ids: stream_ids.collect(),
                topic_ids: topic_ids.collect(),
                own_streams: is_piecewise
                    .then(|| positions().filter(|it| may_read(it)).cloned().collect()),
            }
        };
        self.find_in_catalog(is_linearizable, look).await
    }

    /// Tries the rest of a change once. Returns false if a stream has failed, and with it the others in its entry.
    /// `NotCoordinator` stands for all that another attempt may get past.
    async fn attempt(
        &self,
        change: &mut Change<'_>,
        facts: Facts,
        deadline: Instant,
    ) -> Result<bool, Code> {
        let (group, write) =
            (change.group.to_string(), change.write(self.node().clone(), &facts, self.rights()));
        let ask = match change.purpose {
            Purpose::Commit(of) if change.transaction.is_some() => {
                Ask::CommitPending(of.clone(), facts.topic_ids)
            }
            Purpose::Commit(of) => Ask::Commit(of.clone(), facts.topic_ids),
            Purpose::DeleteOffsets => Ask::DeleteOffsets(facts.topic_ids.into_keys().collect()),
            Purpose::DeleteGroup => Ask::Delete,
        };
        let call = Call { group, rights: self.rights(), in_log: facts.in_log, ask };
        let (permit, requests) = match self.port.call(call, Some(write)).await {
            Outcome::Written(permit, requests) => (permit, requests),
            Outcome::Answered(answer) => return Err(self.refusal(change.group.as_str(), answer)),
        };
        if let Some((topic, _)) = permit.refused.iter().find(|it| *it.1 == Code::IllegalGeneration)
        {
            self.log(&format_args!(
                "the topic {topic} was created again, so the group {:?} must join again before it commits",
                shortened(change.group.as_str())
            ));
        }
        change.fail(|stream| permit.refused.get(stream.split().0).copied());
        for request in requests {
            match request.outcome(deadline).await {
                Ok(_) => (0..OPERATIONS_MAX).for_each(|_| drop(change.left.pop_first())),
                Err(Failure { error, .. }) if may_pass(&error) => return Err(Code::NotCoordinator),
                Err(failure) if let Some((id, ..)) = change.transaction => {
                    return Err(self.transaction_failure(id, failure));
                }
                Err(Failure { error, .. }) => {
                    let stream = error.stream().and_then(|name| change.left.get_key_value(name));
                    let stream = stream.map(|(name, _)| name.clone());
                    let code = self.failure(&change.group, error);
                    let stream = stream.ok_or(code)?;
                    change.fail(|it| (*it == stream).then_some(code));
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Returns the code for a change that the log has refused, and logs it if a person must act.
    fn failure(&self, group: &ConsumerName, mut error: ApiError) -> Code {
        if error.reason == Reason::Future {
            error.message.push_str(": an offset beyond the end needs tercet upgrade");
        }
        let is_lasting =
            matches!(error.reason, Reason::TooMany | Reason::Future | Reason::UpgradeNeeded);
        let refusal = refusal_of(error);
        let code = group_code(&refusal);
        if !is_lasting {
            return code;
        }
        self.refusal(group.as_str(), Answer::Denied(code.because(refusal.message)))
    }

    /// Repeated groups and partitions are left out. Otherwise a short request could ask for a huge response.
    pub(super) async fn committed(
        &self,
        mut groups: Vec<(String, Option<Topics<()>>)>,
        must_be_stable: bool,
    ) -> Vec<Offsets> {
        let mut seen = BTreeSet::new();
        groups.retain(|(name, _)| seen.insert(name.clone()));
        let fetch = |(group, topics)| self.committed_by(group, topics, must_be_stable);
        stream::iter(groups).map(fetch).buffered(LOADS_MAX).collect().await
    }

    async fn committed_by(
        &self,
        group: String,
        mut topics: Option<Topics<()>>,
        must_be_stable: bool,
    ) -> Offsets {
        let mut seen = BTreeMap::<String, BTreeSet<i32>>::new();
        for (topic, partitions) in topics.iter_mut().flatten() {
            let seen = seen.entry(topic.clone()).or_default();
            partitions.retain(|(number, ())| seen.insert(*number));
        }
        let wanted =
            topics.map(|it| map_partitions(it, |topic, number, ()| self.readable(topic, number)));
        let found = async {
            let (group, wanted) = (self.group(&group)?, wanted.clone());
            self.find_in_catalog(true, move |it, rights| {
                offsets_in((it, rights), (group.as_str(), must_be_stable), wanted.as_ref())
            })
            .await
        };
        match found.await {
            Ok(topics) => Offsets { group, code: Code::None, topics },
            Err(code) => Offsets {
                group,
                code,
                topics: map_partitions(wanted.unwrap_or_default(), |_, _, _| Err(code)),
            },
        }
    }
}

fn codes(streams: Topics<Result<Name, Code>>, failed: &BTreeMap<Name, Code>) -> Topics<Code> {
    map_partitions(streams, |_, _, stream| {
        stream.map_or_else(|code| code, |stream| failed.get(&stream).copied().unwrap_or(Code::None))
    })
}
