//! Commits and deletes the offsets of a group.
//!
//! A change needs the coordinator's permit. It is repeated while this node leads, also if its
//! outcome is unknown, because storing an offset twice does no harm. In a transaction it takes the
//! same way, and waits there for the commit.
//!
//! One *attempt* reads its facts from the catalog, asks for the permit, and submits one entry or
//! several. A stream that is refused moves from `left` to `failed`, and the rest is tried again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tercet_replica::{Command, Order, Request, SubmitError};
use tercet_streams::{
    Action, Catalog, ConsumerName, GroupChange, Name, Operation, PendingOffset, PendingOffsets,
    ProducerConnection, ProducerEpoch, SPLIT_OPERATIONS, TransactionRequest, TransactionStep,
    seq_of_offset,
};
use tercet_text::shortened;

use super::culprits::RefusedEntry;
use super::{
    CallOutcome, Host, HostNode, RequestSender, SubmittedRequest, client_name, in_log,
    log_transaction, refusal_code,
};
use crate::coordinator::{Ask, Committing, GroupCall, InLog, Permit, Rights};
use crate::groups::{CommittedOffset, Membership};
use crate::{Code, Failure};

/// The backoff before a change is repeated.
const BACKOFF: Duration = Duration::from_millis(10);
/// The log repeats the name of a group with each offset. This limits what one small request can
/// write that way.
const NAMES_BYTES_MAX: usize = 16 << 20;

/// The reason why offsets are changed.
#[derive(Clone, Debug)]
pub enum OffsetPurpose {
    /// A client commits them.
    Commit(Membership),
    /// It does so in a transaction.
    CommitPending(Membership, InTransaction),
    /// It deletes them.
    DeleteOffsets,
    /// It deletes their group. The change needs no offsets.
    DeleteGroup,
}

/// The producer that sends offsets in its transaction.
#[derive(Clone, Debug)]
pub struct InTransaction {
    /// Its transactional id.
    pub id: Arc<str>,
    /// Its instance.
    pub by: ProducerEpoch,
    /// Its connection.
    pub over: ProducerConnection,
    /// Whether the offsets open the transaction, unless it is open.
    pub opens: bool,
}

/// A change in progress.
#[derive(Debug)]
pub struct OffsetChange {
    group: ConsumerName,
    purpose: OffsetPurpose,
    /// The offsets that are neither stored nor refused yet.
    left: BTreeMap<Name, CommittedOffset>,
    /// The streams that are refused, each with its code.
    failed: BTreeMap<Name, Code>,
}

/// The facts from the catalog that a change depends on.
struct CatalogFacts {
    in_log: InLog,
    /// The ids of the streams that exist.
    stream_ids: BTreeMap<Name, u64>,
    /// The ids of their topics.
    topic_ids: BTreeMap<String, u64>,
    /// For the deletion of the group: the streams of its offsets, if they must be deleted one by
    /// one.
    own_streams: Option<Vec<Name>>,
}

/// One attempt of a change, while it waits for its permit.
#[derive(Debug)]
pub(super) struct OffsetWrite {
    group: ConsumerName,
    rights: Rights,
    offsets: BTreeMap<Name, CommittedOffset>,
    stream_ids: BTreeMap<Name, u64>,
    transaction: Option<InTransaction>,
    deletes_group: bool,
    deadline: Duration,
}

/// The end of an attempt.
enum AttemptEnd {
    Done,
    /// Some streams have failed, and with them the others in their entries.
    Partial,
    /// Another attempt may succeed, with new facts and perhaps in another term.
    Outdated,
}

impl OffsetChange {
    /// Returns the change of these offsets. For a deletion they have their default value.
    pub const fn new(
        group: ConsumerName,
        purpose: OffsetPurpose,
        offsets: BTreeMap<Name, CommittedOffset>,
    ) -> Self {
        Self { group, purpose, left: offsets, failed: BTreeMap::new() }
    }

    const fn membership(&self) -> Option<&Membership> {
        match &self.purpose {
            OffsetPurpose::Commit(of) | OffsetPurpose::CommitPending(of, _) => Some(of),
            OffsetPurpose::DeleteOffsets | OffsetPurpose::DeleteGroup => None,
        }
    }

    fn fail(&mut self, code_of: impl Fn(&Name) -> Option<Code>) {
        for stream in self.left.keys() {
            if let Some(code) = code_of(stream) {
                self.failed.insert(stream.clone(), code);
            }
        }
        self.left.retain(|stream, _| !self.failed.contains_key(stream));
    }

    /// Leaves out the streams that do not exist. For the deletion of a group, it takes those that
    /// the group still has instead.
    fn choose_streams(&mut self, facts: &CatalogFacts) {
        if let OffsetPurpose::DeleteGroup = self.purpose {
            let streams = facts.own_streams.iter().flatten();
            let untried = streams.filter(|stream| !self.failed.contains_key(*stream));
            self.left =
                untried.map(|stream| (stream.clone(), CommittedOffset::default())).collect();
        } else {
            let is_missing = |stream: &Name| !facts.stream_ids.contains_key(stream);
            self.fail(|stream| is_missing(stream).then_some(Code::UnknownTopicOrPartition));
        }
    }

    /// Returns the function that finds the facts for the rest of it.
    fn look(&self) -> impl Fn(&Catalog, &Rights) -> CatalogFacts + use<> {
        let group = self.group.clone();
        let streams = Vec::from_iter(self.left.keys().cloned());
        let deletes = matches!(self.purpose, OffsetPurpose::DeleteGroup);
        move |catalog, rights| {
            let consumer = catalog.consumer(group.as_str());
            let stream_ids = streams
                .iter()
                .filter_map(|name| Some((name.clone(), catalog.id_of(name.as_str())?)));
            let topics: BTreeSet<_> = streams.iter().map(|name| name.split().0).collect();
            let topic_ids =
                topics.into_iter().filter_map(|name| Some((name.to_owned(), catalog.id_of(name)?)));
            let positions =
                || consumer.iter().flat_map(|own| own.streams()).map(|(stream, _)| stream);
            let may_read = |stream: &Name| rights.may_read(stream.split().0);
            // A client deletes no offsets that it may not read. And before cluster version 4, the
            // catalog has no groups that could be deleted whole.
            let is_piecewise = deletes && !(catalog.is_extended() && positions().all(may_read));
            CatalogFacts {
                in_log: in_log(consumer, rights),
                stream_ids: stream_ids.collect(),
                topic_ids: topic_ids.collect(),
                own_streams: is_piecewise
                    .then(|| positions().filter(|stream| may_read(stream)).cloned().collect()),
            }
        }
    }

    /// Says how the failure of an entry ends the attempt, and logs it. An error is for all that is
    /// left.
    fn judge_failure(
        &self,
        client: &dyn RequestSender,
        failure: &Failure,
    ) -> Result<AttemptEnd, Code> {
        let code = failure.coordinator_code();
        if matches!(code, Code::NotCoordinator | Code::UnknownTopicOrPartition)
            || failure.why() == Some(&SubmitError::LeadershipLost)
        {
            return Ok(AttemptEnd::Outdated);
        }
        if let OffsetPurpose::CommitPending(_, transaction) = &self.purpose {
            log_transaction(client, &transaction.id, failure);
            return Err(code);
        }
        if failure.is_lasting() {
            let is_beyond = code == Code::OffsetOutOfRange;
            let hint =
                if is_beyond { ": an offset beyond the end needs tercet upgrade" } else { "" };
            client.log(&format_args!(
                "the group {:?}: {failure}{hint}",
                shortened(self.group.as_str())
            ));
        }
        let names_own_stream =
            failure.stream().is_some_and(|stream| self.left.contains_key(stream));
        if names_own_stream { Ok(AttemptEnd::Partial) } else { Err(code) }
    }
}

impl OffsetWrite {
    /// Submits what a permit allows, in as few entries as possible.
    pub(super) fn submit(self, node: &impl HostNode, permit: &Permit) -> Vec<SubmittedRequest> {
        let client = client_name(&self.rights.name);
        let order = Order { term: Some(permit.term), place: None };
        let deadline = self.deadline;
        let mut requests = Vec::new();
        for command in self.into_commands(permit) {
            let request = Request { client: client.clone(), order, ..Request::new(command) };
            requests.push(node.submit(request, deadline));
        }
        requests
    }

    /// Returns the command of each entry.
    fn into_commands(mut self, permit: &Permit) -> Vec<Command> {
        if self.deletes_group {
            return vec![Command::Group(GroupChange::Delete(self.group, self.rights.prefixes))];
        }
        self.offsets.retain(|stream, _| !permit.refused.contains_key(stream.split().0));
        match self.transaction.take() {
            Some(transaction) => vec![self.into_pending(transaction, permit.generation)],
            None => self.into_commits(permit.generation),
        }
    }

    /// Returns the command that adds the offsets to a transaction.
    fn into_pending(self, transaction: InTransaction, generation: Option<i32>) -> Command {
        let InTransaction { id, by, over, opens } = transaction;
        let mut offsets = Vec::new();
        for (stream, CommittedOffset { offset, leader_epoch, note }) in self.offsets {
            let Some(next_seq) = offset.map(seq_of_offset) else { continue };
            let stream_id = self.stream_ids.get(&stream).copied();
            offsets.push(PendingOffset { stream, stream_id, next_seq, note, leader_epoch });
        }
        let pending = PendingOffsets { group: self.group, generation, offsets, opens };
        let step = TransactionStep::Offsets(by, over, pending);
        Command::Transaction(TransactionRequest { id, step })
    }

    /// Returns the commands that store or delete the offsets, in the order of their streams.
    fn into_commits(self, generation: Option<i32>) -> Vec<Command> {
        let mut operations = Vec::new();
        for (stream, CommittedOffset { offset, leader_epoch, note }) in self.offsets {
            let group = self.group.clone();
            let next_seq = offset.map(seq_of_offset);
            let action = Action::Commit { group, generation, next_seq, note, leader_epoch };
            let stream_id = self.stream_ids.get(&stream).copied();
            operations.push(Operation { stream_id, ..Operation::new(stream, action) });
        }
        operations.chunks(SPLIT_OPERATIONS).map(|chunk| Command::Operations(chunk.into())).collect()
    }
}

impl<N: HostNode> Host<N> {
    /// Makes a change, and returns the streams in which it has failed.
    ///
    /// # Errors
    /// Returns the code for a deletion that has failed as a whole. A commit fails stream by stream.
    pub async fn change_offsets(
        self: &Arc<Self>,
        client: &dyn RequestSender,
        mut change: OffsetChange,
    ) -> Result<BTreeMap<Name, Code>, Code> {
        match self.carry_out(client, &mut change).await {
            Err(code) if change.membership().is_some() => change.fail(|_| Some(code)),
            ended => ended?,
        }
        Ok(change.failed)
    }

    /// An error is for all that is left of the change.
    async fn carry_out(
        self: &Arc<Self>,
        client: &dyn RequestSender,
        change: &mut OffsetChange,
    ) -> Result<(), Code> {
        if change.left.len() * change.group.as_str().len() > NAMES_BYTES_MAX {
            client
                .log(&"the name of a group is too long for so many partitions: send fewer at once");
            return Err(Code::InvalidCommitOffsetSize);
        }
        let deadline = self.deadline();
        // Most commits need no read barrier: the log checks the ids, and the coordinator the rights
        // of a member.
        let is_checked = |of: &Membership| of.generation >= 0 || client.rights().may_read("");
        let mut is_linearizable = !change.membership().is_some_and(is_checked);
        loop {
            let facts = self.find(client, is_linearizable, change.look()).await?;
            // A catalog that lags may lack a new stream.
            if facts.stream_ids.len() < change.left.len() && !is_linearizable {
                is_linearizable = true;
                continue;
            }
            change.choose_streams(&facts);
            if change.membership().is_some() && change.left.is_empty() {
                return Ok(());
            }
            match self.attempt(client, change, facts, deadline).await? {
                AttemptEnd::Done => return Ok(()),
                AttemptEnd::Partial => {}
                AttemptEnd::Outdated if self.node.now() >= deadline => {
                    return Err(Code::NotCoordinator);
                }
                AttemptEnd::Outdated => {
                    self.node.sleep(BACKOFF).await;
                    is_linearizable = true;
                    if !self.settles_as_leader().await {
                        return Err(Code::NotCoordinator);
                    }
                }
            }
        }
    }

    /// Tries the rest of a change once.
    async fn attempt(
        self: &Arc<Self>,
        client: &dyn RequestSender,
        change: &mut OffsetChange,
        facts: CatalogFacts,
        deadline: Duration,
    ) -> Result<AttemptEnd, Code> {
        let CatalogFacts { in_log, stream_ids, topic_ids, own_streams } = facts;
        let partitions = Committing { topic_ids, streams: change.left.keys().cloned().collect() };
        let (ask, transaction) = match change.purpose.clone() {
            OffsetPurpose::Commit(of) => (Ask::Commit(of, partitions), None),
            OffsetPurpose::CommitPending(of, by) => (Ask::CommitPending(of, partitions), Some(by)),
            OffsetPurpose::DeleteOffsets => {
                (Ask::DeleteOffsets(partitions.topic_ids.into_keys().collect()), None)
            }
            OffsetPurpose::DeleteGroup => (Ask::Delete, None),
        };
        let write = OffsetWrite {
            group: change.group.clone(),
            rights: client.rights(),
            offsets: change.left.clone(),
            stream_ids,
            transaction,
            deletes_group: matches!(ask, Ask::Delete) && own_streams.is_none(),
            deadline,
        };
        let call =
            GroupCall { group: change.group.to_string(), rights: client.rights(), in_log, ask };
        let (permit, requests) = match self.call(call, Some(Box::new(write))).await {
            CallOutcome::Written(permit, requests) => (permit, requests),
            CallOutcome::Answered(answer) => {
                let code = refusal_code(client, change.group.as_str(), answer);
                return if code == Code::NotCoordinator {
                    Ok(AttemptEnd::Outdated)
                } else {
                    Err(code)
                };
            }
        };
        // A member's commit leaves a topic out only for this reason.
        if let Some(topic) = change.membership().and(permit.refused.keys().next()) {
            client.log(&format_args!(
                "the topic {topic} was created again, so the group {:?} must rebalance before it commits",
                shortened(change.group.as_str())
            ));
        }
        change.fail(|stream| permit.refused.get(stream.split().0).copied());
        self.collect_outcomes(client, change, requests).await
    }

    /// Waits for all entries of an attempt. One that follows a refused one may be stored, and must
    /// not count as failed.
    async fn collect_outcomes(
        &self,
        client: &dyn RequestSender,
        change: &mut OffsetChange,
        requests: Vec<SubmittedRequest>,
    ) -> Result<AttemptEnd, Code> {
        let streams = Vec::from_iter(change.left.keys().cloned());
        let mut entries = streams.chunks(SPLIT_OPERATIONS);
        let mut failures = Vec::new();
        for request in requests {
            let entry = entries.next().unwrap_or_default();
            match request.await {
                Ok(_) => {
                    for stream in entry {
                        change.left.remove(stream);
                    }
                }
                Err(failure) => failures.push((entry, failure)),
            }
        }
        let mut attempt = AttemptEnd::Done;
        for (entry, failure) in failures {
            attempt = change.judge_failure(client, &failure)?;
            let AttemptEnd::Partial = attempt else { break };
            self.fail_culprits(client, change, entry, &failure).await?;
        }
        Ok(attempt)
    }

    /// Fails the streams of an entry for which a stream's refusal holds.
    async fn fail_culprits(
        &self,
        client: &dyn RequestSender,
        change: &mut OffsetChange,
        entry: &[Name],
        failure: &Failure,
    ) -> Result<(), Code> {
        let (named, why) = failure.stream().zip(failure.of_stream()).expect("a stream has refused");
        let with_offset = |stream: &Name| (stream.clone(), change.left[stream].clone());
        let refused = RefusedEntry {
            group: change.group.clone(),
            offsets: entry.iter().map(with_offset).collect(),
            named: named.clone(),
            why: why.clone(),
        };
        // The log refuses only on a state that is committed, and a linearizable look sees that.
        let is_linearizable = true;
        for stream in
            self.find(client, is_linearizable, move |catalog, _| refused.culprits(catalog)).await?
        {
            change.left.remove(&stream);
            change.failed.insert(stream, failure.coordinator_code());
        }
        Ok(())
    }
}
