//! The content of an entry, as the core needs it and as people read it.
//!
//! An entry's header has a byte for its *kind*. The core needs only to know whether the entry
//! changes the members (`kind_of`). Tools get all of it, as a `LoggedEntry`. A follower checks the
//! entries of each message here before they get into its log (`metas_match`).

use bytes::Bytes;
use tercet_raft::{
    EntryKind, EntryMeta, Envelope, FetchOutcome, Incarnation, Message, NodeId, SlotState,
};
use tercet_streams::format::{self, KIND_CATALOG};
use tercet_streams::{RecordsError, Unsupported};
use tercet_wal::{Entry, EntryHeader, KIND_RELOCATE};

use crate::log_clock::LogClock;
use crate::log_head::{LogHead, head_message};
use crate::record::{Records, records_of};
use crate::request::RequestId;
use crate::revocations::revoked_by;

/// The kind of a no-op, the first entry of a leader.
pub(crate) const KIND_NOOP: u8 = 1;
/// The kind of an entry that a client requested: it holds records or opens a session.
pub(crate) const KIND_RECORDS: u8 = tercet_wal::KIND_RECORDS;
/// The kind of an entry that readmits a node.
pub(crate) const KIND_READMIT: u8 = 3;
/// The kind of an entry that changes a member.
pub(crate) const KIND_MEMBER: u8 = 4;
/// The kind of an entry that trims the log.
pub(crate) const KIND_TRIM: u8 = 5;
/// The kind of an entry that revokes the name of a client.
pub(crate) const KIND_REVOKE: u8 = 6;

/// An entry of the log, decoded for people and tools.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoggedEntry {
    /// The index of the entry.
    pub index: u64,
    /// The term of the leader that made it.
    pub term: u64,
    /// The content of the entry.
    pub content: LoggedContent,
}

/// The content of an entry.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LoggedContent {
    /// A no-op, the first entry of a leader.
    Noop,
    /// The readmission of a node.
    Readmit(NodeId),
    /// A change of a member.
    Member(MemberChange),
    /// The removal of all entries before a record.
    Trim {
        /// The sequence number of the first record that is left.
        first_seq: u64,
    },
    /// The revocation of a client's name.
    Revoke,
    /// Changes of streams, or copies of their records, without new records of `default`. It has the
    /// names of the streams that get records, each with their number.
    Streams(Vec<(String, u64)>),
    /// Unknown, because the bytes are corrupt and have not been fetched from a peer yet.
    Damaged,
    /// The opening of a session by a client.
    Session,
    /// Records of a client.
    Records {
        /// The name of the request that submitted them.
        request: RequestId,
        /// The values, in order.
        values: Vec<Bytes>,
    },
}

/// The change of a member in an entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct MemberChange {
    /// The slot.
    pub node: NodeId,
    /// The new state of the slot.
    pub state: SlotState,
    /// Whether the disk in the slot is out.
    pub fresh: bool,
}

impl MemberChange {
    /// Returns the word that scripts and traces have for the change.
    pub const fn word(self) -> &'static str {
        match self.state {
            SlotState::Gone => "out",
            _ if self.fresh => "new",
            SlotState::Learner => "learns",
            SlotState::Joining => "joins",
            SlotState::Voter => "votes",
        }
    }
}

/// Checks that this program knows what an entry means.
///
/// # Errors
/// Returns [`Unsupported`] for another kind, a flag, or a change of the members that cannot be
/// read.
pub fn check_known(entry: &Entry) -> Result<(), Unsupported> {
    let EntryHeader { index, kind, flags, .. } = entry.header;
    let is_known = flags == 0 && (kind == KIND_NOOP || kind_of(entry) != EntryKind::Noop);
    if is_known { Ok(()) } else { Err(Unsupported::Entry { index, kind }) }
}

/// Returns the kind of an entry. A node handles no entry that fails [`check_known`], so the no-op
/// that stands for it here never reaches the core.
pub(crate) fn kind_of(entry: &Entry) -> EntryKind {
    match (entry.header.kind, entry.body()) {
        (KIND_READMIT, [slot, rest @ ..]) => {
            let incarnation = rest.try_into().map(u128::from_le_bytes).map(Incarnation);
            match (NodeId::new(*slot), incarnation) {
                (Some(node), Ok(incarnation)) => EntryKind::Readmit { node, incarnation },
                _ => EntryKind::Noop,
            }
        }
        (KIND_MEMBER, [slot, state, fresh, ..]) => match (NodeId::new(*slot), slot_state(*state)) {
            (Some(node), Some(state)) => EntryKind::Member { node, state, fresh: *fresh == 1 },
            _ => EntryKind::Noop,
        },
        (KIND_RECORDS | KIND_TRIM..=KIND_RELOCATE, _) => EntryKind::Payload,
        _ => EntryKind::Noop,
    }
}

/// The states of a slot, in the order of their numbers in the log.
const SLOT_STATES: [SlotState; 4] =
    [SlotState::Gone, SlotState::Learner, SlotState::Joining, SlotState::Voter];

pub(crate) fn slot_state(number: u8) -> Option<SlotState> {
    SLOT_STATES.get(usize::from(number)).copied()
}

pub(crate) fn slot_state_number(state: SlotState) -> u8 {
    let number = SLOT_STATES.iter().position(|other| *other == state).expect("all are listed");
    u8::try_from(number).expect("there are few")
}

/// Returns the body of an entry that changes a member. Without an address, the member keeps the one
/// that it has.
///
/// # Panics
/// If the entry is of another kind.
pub(crate) fn member_body(kind: EntryKind, address: &str) -> Vec<u8> {
    let EntryKind::Member { node, state, fresh } = kind else { unreachable!("{kind:?}") };
    let head = [node.slot(), slot_state_number(state), u8::from(fresh)];
    [&head, address.as_bytes()].concat()
}

/// Decodes an entry for people. `appends` returns the named streams to which the entry appends.
/// The caller supplies it, because that takes the catalog.
pub(crate) fn logged_entry(
    entry: &Entry,
    appends: impl FnOnce() -> Vec<(String, u64)>,
) -> Result<LoggedEntry, RecordsError> {
    let content = match kind_of(entry) {
        EntryKind::Noop => LoggedContent::Noop,
        EntryKind::Readmit { node, .. } => LoggedContent::Readmit(node),
        EntryKind::Member { node, state, fresh } => {
            LoggedContent::Member(MemberChange { node, state, fresh })
        }
        EntryKind::Payload if entry.header.kind == KIND_TRIM => {
            let first_seq = LogHead::outline(entry).map_or(1, |head| head.first_seq());
            LoggedContent::Trim { first_seq }
        }
        EntryKind::Payload if entry.header.kind == KIND_REVOKE => LoggedContent::Revoke,
        EntryKind::Payload
            if entry.header.kind >= KIND_CATALOG && entry.header.record_count == 0 =>
        {
            LoggedContent::Streams(appends())
        }
        EntryKind::Payload => match records_of(entry)? {
            Records { request: RequestId::OpenSession { .. }, .. } => LoggedContent::Session,
            Records { request, values, .. } => LoggedContent::Records { request, values },
        },
    };
    Ok(LoggedEntry { index: entry.header.index, term: entry.header.term, content })
}

/// Returns the term and the kind of an entry, for the core.
pub fn meta_of(entry: &Entry) -> EntryMeta {
    EntryMeta { term: tercet_raft::Term(entry.header.term), kind: kind_of(entry) }
}

/// Returns whether the entries are those that the message describes. Their indexes and sequence
/// numbers must continue from one entry to the next, and their bodies must match their headers. An
/// entry that cannot be applied must not get into a log, because a committed entry stays in every
/// log.
pub(crate) fn metas_match(envelope: &Envelope, entries: &[Entry]) -> bool {
    match &envelope.message {
        Message::Append { prev, entries: metas, .. } => {
            let mut next_seq = entries.first().map(|entry| entry.header.first_seq);
            metas.len() == entries.len()
                && entries.iter().zip(metas).zip(1..).all(|((entry, meta), nth)| {
                    let EntryHeader { index, first_seq, record_count, .. } = entry.header;
                    let continues = next_seq == Some(first_seq);
                    next_seq = first_seq.checked_add(u64::from(record_count));
                    continues
                        && next_seq.is_some()
                        && prev.index.0.checked_add(nth) == Some(index)
                        && meta_of(entry) == *meta
                        && can_be_applied(entry)
                })
        }
        Message::FetchReply { pos, outcome: FetchOutcome::Whole(meta) } => {
            matches!(entries, [entry]
                if entry.header.index == pos.index.0 && meta_of(entry) == *meta)
        }
        Message::Head { .. } => {
            // This head may replace the whole log, so all of it is checked.
            matches!(entries, [entry]
                if head_message(entry).as_ref() == Some(&envelope.message) && LogHead::of(entry).is_some())
        }
        Message::PreVote { .. }
        | Message::PreVoteReply { .. }
        | Message::Vote { .. }
        | Message::VoteReply { .. }
        | Message::AppendReply { .. }
        | Message::Heartbeat { .. }
        | Message::HeartbeatReply { .. }
        | Message::LearnerReply { .. }
        | Message::Rejoin
        | Message::TimeoutNow
        | Message::ReadIndex { .. }
        | Message::ReadIndexReply { .. }
        | Message::Fetch { .. }
        | Message::FetchReply { .. } => entries.is_empty(),
    }
}

/// Returns whether an entry's time is possible, and its body can be decoded as its kind says.
pub(crate) fn can_be_applied(entry: &Entry) -> bool {
    if entry.header.time_ms > LogClock::MS_MAX {
        return false;
    }
    if entry.header.kind == KIND_TRIM {
        return LogHead::check_quickly(entry).is_some();
    }
    if entry.header.kind == KIND_REVOKE {
        return revoked_by(entry).is_some();
    }
    let has_records = entry.header.record_count > 0 || kind_of(entry) == EntryKind::Payload;
    !has_records || format::is_valid(entry)
}

#[cfg(test)]
mod tests {
    use tercet_raft::{Index, LogPos, Term};

    use super::*;

    /// The bytes that precede the lengths: the time of day, and a key of one letter.
    const HEAD: [u8; 11] = [0, 0, 0, 0, 0, 0, 0, 0, 2, 1, b'k'];

    /// Returns an entry with this number of empty records. An entry without records opens a
    /// session.
    fn entry(index: u64, first_seq: u64, record_count: u32) -> Entry {
        let body = match record_count {
            0 => vec![0; 8 + 1 + 8],
            _ => [&HEAD[..], &vec![0; 4 * record_count as usize]].concat(),
        };
        entry_with(KIND_RECORDS, index, first_seq, record_count, &body)
    }

    fn entry_with(kind: u8, index: u64, first_seq: u64, record_count: u32, body: &[u8]) -> Entry {
        let header = EntryHeader {
            term: 2,
            index,
            first_seq,
            record_count,
            kind,
            flags: 0,
            log_id: 0,
            time_ms: 0,
            body_bytes: 0,
            crc: 0,
        };
        Entry::new(&header, &[body])
    }

    fn matches(prev_index: u64, entries: &[Entry]) -> bool {
        let message = Message::Append {
            prev: LogPos::new(2, prev_index),
            entries: entries.iter().map(meta_of).collect(),
            commit: Index(0),
            round: 0,
        };
        let node = |slot| NodeId::new(slot).unwrap();
        let envelope = Envelope {
            from: node(1),
            from_incarnation: Incarnation(1),
            to: node(2),
            to_incarnation: None,
            term: Term(2),
            message,
        };
        metas_match(&envelope, entries)
    }

    #[test]
    fn entries_follow_each_other() {
        assert!(matches(0, &[]));
        assert!(matches(4, &[entry(5, 9, 2), entry(6, 11, 0), entry(7, 11, 1)]));
        assert!(!matches(4, &[entry(6, 9, 2)]), "not the next index");
        assert!(!matches(4, &[entry(5, 9, 2), entry(7, 11, 0)]), "an index is left out");
        assert!(!matches(4, &[entry(5, 9, 2), entry(6, 12, 0)]), "a number is left out");
        assert!(!matches(4, &[entry(5, 9, 2), entry(6, 10, 0)]), "a number is there twice");
    }

    #[test]
    fn numbers_that_cannot_be_counted_on_are_refused() {
        assert!(matches(u64::MAX, &[]), "a message without entries says nothing that can be wrong");
        assert!(!matches(u64::MAX, &[entry(0, 1, 0)]));
        assert!(matches(u64::MAX - 1, &[entry(u64::MAX, 1, 0)]));
        assert!(!matches(u64::MAX - 1, &[entry(u64::MAX, 1, 0), entry(0, 1, 0)]));
        assert!(!matches(4, &[entry(5, u64::MAX, 1)]));
        assert!(matches(4, &[entry(5, u64::MAX - 1, 1)]));
    }

    /// If such an entry were committed, each node would stop when it applies the entry, after every
    /// restart.
    #[test]
    fn records_that_do_not_add_up_are_refused() {
        let one_of_3 = [&HEAD[..], &3_u32.to_le_bytes(), b"abc"].concat();
        assert!(matches(4, &[entry_with(KIND_RECORDS, 5, 1, 1, &one_of_3)]));
        assert!(
            !matches(4, &[entry_with(KIND_RECORDS, 5, 1, 1, &one_of_3[..HEAD.len() + 6])]),
            "too short"
        );
        assert!(!matches(4, &[entry_with(KIND_RECORDS, 5, 1, 2, &one_of_3)]), "another count");
        assert!(!matches(4, &[entry_with(KIND_RECORDS, 5, 1, u32::MAX, &one_of_3)]));
        assert!(
            !matches(4, &[entry_with(KIND_RECORDS, 5, 1, 0, b"")]),
            "not even a request's name"
        );
        assert!(matches(4, &[entry_with(KIND_NOOP, 5, 1, 0, b"")]));
        assert!(!matches(4, &[entry_with(KIND_NOOP, 5, 1, 1, b"")]), "a no-op has no records");
    }
}
