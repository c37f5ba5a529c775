//! The requests of clients and operators, and their answers.

use std::time::Duration;

use bytes::Bytes;
use tercet_raft::NodeId;
use tercet_replica::{
    Command, LoggedContent, LoggedEntry, MemberError, MemberRequest, Replica, Request, RequestId,
    SubmitError, Submitted,
};
use tercet_streams::{ClientName, Operation, ReadError};

use super::{Due, World};

/// The pause before a change of the members is repeated.
const REPEAT_AFTER: Duration = Duration::from_millis(2);

/// The number of a client's request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OpId(pub u64);

/// The answer to a client's request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The records are committed.
    Submitted(Submitted),
    /// The values that were read.
    Read(Vec<Bytes>),
    /// This attempt appended nothing. The client can retry at `leader`.
    Refused {
        /// The reason.
        why: SubmitError,
        /// The leader that the node knows, unless it is the node itself.
        leader: Option<NodeId>,
    },
    /// The records may or may not have been appended, or a read was not confirmed.
    Unknown,
}

/// A client's request.
#[derive(Debug)]
pub(super) struct Op {
    /// The node that the request was sent to.
    pub(super) at: NodeId,
    /// For a read: the first sequence number, and the most records to return.
    read: Option<(u64, usize)>,
    /// For a change of the members: the request, to repeat it.
    repeated: Option<Request>,
    answer: Option<Answer>,
}

impl World {
    /// Submits records to a node as a client.
    ///
    /// The answer is [`Answer::Unknown`] if the node is down, or is killed before it answers.
    pub fn submit(
        &mut self,
        at: NodeId,
        request: impl Into<RequestId>,
        records: Vec<Bytes>,
    ) -> OpId {
        self.submit_as(ClientName::ANONYMOUS, at, request, records, None)
    }

    /// Does the same as [`Self::submit`] for this client, on condition that the first record gets
    /// the sequence number `expect_next`.
    pub fn submit_as(
        &mut self,
        client: ClientName,
        at: NodeId,
        request: impl Into<RequestId>,
        records: Vec<Bytes>,
        expect_next: Option<u64>,
    ) -> OpId {
        let (id, tag) = self.new_op(at, None);
        let request = request.into();
        if matches!(request, RequestId::Trim { .. } | RequestId::Revoke(_) | RequestId::Member(_)) {
            self.changes.insert(id, request.clone());
        }
        let append = (!records.is_empty()).then(|| Operation::of_values(records, expect_next));
        let request = Request { client, ..Request::with_label(request, Vec::from_iter(append)) };
        self.happen(at, Due::Submit(vec![(tag, request)]));
        id
    }

    /// Gives a node requests in one batch, as a busy server does.
    pub fn submit_all(&mut self, at: NodeId, requests: Vec<Request>) -> Vec<OpId> {
        let tagged: Vec<_> =
            requests.into_iter().map(|request| (self.new_op(at, None).1, request)).collect();
        let ops = tagged.iter().map(|(tag, _)| OpId(*tag)).collect();
        self.happen(at, Due::Submit(tagged));
        ops
    }

    /// Asks a node, as a client, to trim the log before the entry with this record, which the node
    /// has applied.
    pub fn trim(&mut self, at: NodeId, before: u64) -> OpId {
        let applied = self.replica(at).and_then(Replica::raft).map_or(0, |raft| raft.applied().0);
        let known = self.archive.len();
        let log = self.log(at).into_iter().take_while(|entry| entry.index <= applied);
        let is_whole = |entry: &LoggedEntry| entry.content != LoggedContent::Damaged;
        // The node may not have noticed yet that an entry is corrupt.
        let copy_of = |entry: &LoggedEntry| {
            let mut copies = self.node_ids().into_iter().flat_map(|id| self.log(id));
            copies
                .find(|copy| (copy.index, copy.term) == (entry.index, entry.term) && is_whole(copy))
        };
        let whole = |entry| if is_whole(&entry) { entry } else { copy_of(&entry).unwrap_or(entry) };
        let more: Vec<LoggedEntry> = log.skip(known).map(whole).collect();

        self.archive.extend(more);
        self.submit(at, RequestId::Trim { before }, Vec::new())
    }

    /// Asks a node, as an operator, to change a member. The request is repeated while the leader asks the
    /// voters whether they are there, as the server does.
    pub fn change_member(&mut self, at: NodeId, request: MemberRequest) -> OpId {
        let (id, tag) = self.new_op(at, None);
        let request = Request::new(Command::Member(request));
        self.changes.insert(id, request.label());
        self.ops.get_mut(&id).expect("it is new").repeated = Some(request.clone());
        self.happen(at, Due::Submit(vec![(tag, request)]));
        id
    }

    /// Reads all records at a node as a client. A `stale` read returns what the node has applied,
    /// without asking the other nodes whether there is more. The client knows the trimmed records.
    pub fn read(&mut self, at: NodeId, stale: bool) -> OpId {
        self.read_from(at, 1, usize::MAX, stale)
    }

    /// Does the same as [`Self::read`], from the sequence number `from_seq` on and for at most
    /// `limit` records.
    pub fn read_from(&mut self, at: NodeId, from_seq: u64, limit: usize, stale: bool) -> OpId {
        let (op, _) = self.new_op(at, Some((from_seq, limit)));
        self.happen(at, Due::Read { op, stale });
        op
    }

    pub(super) fn new_op(&mut self, at: NodeId, read: Option<(u64, usize)>) -> (OpId, u64) {
        let id = OpId(self.next_op);
        self.next_op += 1;
        self.ops.insert(id, Op { at, read, repeated: None, answer: None });
        self.waiting.insert(id);
        if !self.is_up(at) {
            self.answer_op(id, Answer::Unknown);
        }
        (id, id.0)
    }

    pub(super) fn answer_op(&mut self, id: OpId, answer: Answer) {
        let Some(op) = self.ops.get_mut(&id) else { return };
        op.answer = Some(answer);
        if self.waiting.remove(&id) {
            self.answered.push(id);
        }
    }

    /// Returns the requests that were answered since the last call, in order.
    pub fn take_answered(&mut self) -> Vec<OpId> {
        std::mem::take(&mut self.answered)
    }

    /// Returns the trims, revocations and changes of members that were asked for, and not refused.
    pub fn unrefused_changes(&self) -> impl Iterator<Item = &RequestId> {
        self.changes.values()
    }

    /// Drops a request and its answer.
    pub fn forget(&mut self, id: OpId) {
        self.waiting.remove(&id);
        self.ops.remove(&id);
    }

    /// Returns the answer to a request, or `None` while it is pending.
    pub fn answer(&self, id: OpId) -> Option<&Answer> {
        self.ops.get(&id)?.answer.as_ref()
    }

    pub(super) fn finish_read(&mut self, id: OpId, confirmed: bool) {
        let Some(Op { at, read: Some((from_seq, limit)), .. }) = self.ops.get(&id) else { return };
        let values = self.replica(*at).filter(|_| confirmed).and_then(|replica| {
            let mut values = Vec::new();
            let records = match replica.read(*from_seq, *limit, usize::MAX) {
                Err(ReadError::Trimmed { first_seq }) => {
                    values = self.archived(*from_seq, first_seq);
                    values.truncate(*limit);
                    replica.read(first_seq, *limit - values.len(), usize::MAX)
                }
                read => read,
            };
            values.extend(records.ok()?.into_iter().map(|record| record.value));
            Some(values)
        });
        self.answer_op(id, values.map_or(Answer::Unknown, Answer::Read));
    }

    pub(super) fn answer_submit(
        &mut self,
        at: NodeId,
        tag: u64,
        result: Result<Submitted, SubmitError>,
    ) {
        let leader = self.replica(at).and_then(Replica::raft).and_then(|raft| raft.leader());
        if self.ops.get(&OpId(tag)).is_none_or(|op| op.read.is_some()) {
            return;
        }
        if result == Err(SubmitError::Member(MemberError::Unconfirmed))
            && let Some(request) = self.ops[&OpId(tag)].repeated.clone()
        {
            return self.after(REPEAT_AFTER, at, Due::Submit(vec![(tag, request)]));
        }
        let answer = match result {
            Ok(submitted) => Answer::Submitted(submitted),
            Err(SubmitError::LeadershipLost | SubmitError::KeyExpired) => Answer::Unknown,
            Err(why) => Answer::Refused { why, leader: leader.filter(|leader| *leader != at) },
        };
        if matches!(answer, Answer::Refused { .. }) {
            self.changes.remove(&OpId(tag));
        }
        self.answer_op(OpId(tag), answer);
    }
}
