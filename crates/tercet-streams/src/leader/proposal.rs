//! The input and the result of a leader's decision. A [`StreamWrite`] becomes a [`Proposal`] or a
//! [`NoEntry`]. A proposal is only a suggestion: the replica hands it to Raft, which may refuse it.

use std::sync::Arc;

use bytes::BytesMut;
use tercet_wal::{ENTRY_HEADER_BYTES, Entry, EntryHeader};

use crate::cuts::Unknown;
use crate::format::plain;
use crate::{
    Action, ClientName, ConsumerName, GroupChange, Name, Operation, QueueAction, Sequence,
    StreamError, StreamRefusal, TransactionRequest, TransactionStep, TrimTo,
};

/// The least size of an allocation for entries, in bytes. Smaller ones share it.
const ARENA_BYTES: usize = 64 << 10;

/// The sender of a [`StreamWrite`], for its [receipt](crate::format::Receipt).
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    /// The client that asks.
    pub client: &'a ClientName,
    /// The encoded name of the request.
    pub label: &'a [u8],
}

/// A request that the streams decide on.
#[derive(Clone, Copy, Debug)]
pub enum StreamWrite<'a> {
    /// Carries out all of some steps, or none.
    Operations {
        /// The steps.
        operations: &'a Arc<[Operation]>,
        /// Whether the replica remembers the request's name, so that the receipt needs a digest.
        is_remembered: bool,
    },
    /// Appends a batch of an idempotent producer, unless it is a repetition.
    Batch {
        /// The producer's name for the batch.
        sequence: Sequence,
        /// An operation with records.
        append: &'a Operation,
    },
    /// Makes an idempotent producer known.
    Register {
        /// Its id.
        producer: u64,
    },
    /// Stores or deletes a group.
    Group(&'a GroupChange),
    /// Opens, extends or ends a transaction.
    Transaction(&'a TransactionRequest),
}

impl<'a> StreamWrite<'a> {
    /// Returns its steps on streams, if it has any.
    pub fn operations(&self) -> &'a [Operation] {
        match *self {
            Self::Operations { operations, .. } => operations,
            Self::Batch { append, .. } => std::slice::from_ref(append),
            Self::Register { .. } | Self::Group(_) | Self::Transaction(_) => &[],
        }
    }

    pub(super) const fn is_remembered(&self) -> bool {
        matches!(self, Self::Operations { is_remembered: true, .. })
    }

    /// Returns whether a plain log, which has only values of `default`, can take the request and
    /// stay plain.
    pub fn is_plain(&self) -> bool {
        self.is_remembered() && plain::as_append(self.operations()).is_some()
            || self.plain_trim().is_some()
    }

    /// Returns whether the request may free space. The end of a transaction lets compaction go on.
    pub fn may_free_space(&self) -> bool {
        let frees = |step: &Operation| {
            matches!(
                step.action,
                Action::Trim(_)
                    | Action::Delete
                    | Action::Configure(_)
                    | Action::Settings(_)
                    | Action::Compact
            )
        };
        let ends = |step: &TransactionStep| {
            matches!(
                step,
                TransactionStep::End(..)
                    | TransactionStep::EndEpoch { .. }
                    | TransactionStep::Cancel(..)
            )
        };
        self.operations().iter().any(frees)
            || matches!(self, Self::Transaction(request) if ends(&request.step))
    }

    /// Returns the queue whose dead jobs it gives up. Its records are then their dead letters.
    pub fn gives_up_for(&self) -> Option<&'a ConsumerName> {
        let Action::Queue(queue, step) = &self.operations().first()?.action else { return None };
        matches!(**step, QueueAction::GiveUp(_)).then_some(queue)
    }

    /// Returns whether a step creates its stream, if that does not exist.
    pub(super) fn may_create_stream(&self) -> bool {
        let mut named = self.operations().iter().filter(|step| !step.stream.is_default());
        matches!(self, Self::Group(GroupChange::Store { members: Some(_), .. }))
            || named.any(|step| {
                matches!(
                    step.action,
                    Action::Append { .. }
                        | Action::Create(_)
                        | Action::CreateWith(..)
                        | Action::Partition { create: Some(_), .. }
                )
            })
    }

    /// Returns the first record to keep, if a trim of the log can stand for the request. Such a
    /// trim does not store the request's name, so it cannot stand for one that must be remembered.
    pub fn plain_trim(&self) -> Option<u64> {
        let TrimTo::Before(seq) = plain::as_trim(self.operations())? else { return None };
        (!self.is_remembered()).then_some(seq)
    }
}

/// The next step of the log that a leader suggests.
#[derive(Debug)]
pub enum Proposal {
    /// Append this entry. If Raft refuses it, call
    /// [`Streams::take_back`](crate::Streams::take_back).
    Entry(NewEntry),
    /// Trim the log. The replica makes the entry, because a head holds more than the catalog.
    Trim {
        /// The last entry that goes. It is applied. If it is trimmed already, nothing is to be
        /// done.
        last: u64,
        /// The corrupt entry for whose sake the log is trimmed, if any.
        corrupt: Option<u64>,
    },
}

/// An entry that has no place in the log yet.
#[derive(Debug)]
pub struct NewEntry {
    /// The kind, for the header.
    pub kind: u8,
    /// The number of new records of `default`, for the header.
    pub record_count: u32,
    /// The body, from `body_at` on. Before that, there may be room for the header.
    pub(super) buffer: Vec<u8>,
    pub(super) body_at: usize,
    /// The request whose values follow `buffer`. So they are copied only once, into the entry.
    pub(super) values: Option<Arc<[Operation]>>,
    /// The entry has changed the leader's catalog already. If it is not appended, all edits after
    /// so many are taken back.
    pub(super) savepoint: Option<usize>,
}

impl NewEntry {
    /// Returns an entry that changes no stream.
    pub const fn new(kind: u8, body: Vec<u8>) -> Self {
        Self { kind, record_count: 0, buffer: body, body_at: 0, values: None, savepoint: None }
    }

    /// Returns the body, without the values of a plain entry.
    pub(super) fn body(&self) -> &[u8] {
        &self.buffer[self.body_at..]
    }

    /// Returns the body in pieces.
    pub fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        let records = self.values.as_ref().map_or(&[][..], |operations| operations[0].records());
        std::iter::once(self.body()).chain(plain::values_in(records))
    }

    /// Returns the length of the entry with its header.
    pub fn bytes(&self) -> usize {
        ENTRY_HEADER_BYTES + self.pieces().map(<[u8]>::len).sum::<usize>()
    }

    /// Encodes it with this header. A large one stays in its buffer, if that has room for the
    /// header. Others are copied into `arena`, so that one allocation serves many.
    pub fn into_entry(self, header: &EntryHeader, arena: &mut BytesMut) -> Entry {
        let bytes = self.bytes();
        if bytes >= ARENA_BYTES && self.body_at == ENTRY_HEADER_BYTES {
            assert!(self.values.is_none(), "the buffer has all of the body");
            return Entry::new_in_place(header, self.buffer);
        }
        if arena.capacity() < bytes {
            arena.reserve(bytes.max(ARENA_BYTES));
        }
        Entry::new_in(arena, header, self.pieces())
    }
}

/// The reason why a request gets no entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NoEntry {
    /// A stream says no.
    Stream(StreamError),
    /// This node has not read, applied or indexed all that the decision needs. Retry soon.
    NotReady,
}

impl From<Unknown> for NoEntry {
    fn from(_: Unknown) -> Self {
        Self::NotReady
    }
}

impl NoEntry {
    /// Returns a function that makes the refusal of a request for this stream.
    pub(crate) fn of(stream: &Name) -> impl Fn(StreamRefusal) -> Self {
        |why| Self::Stream(StreamError { stream: stream.clone(), why })
    }

    /// Returns the refusal of a request that names no stream.
    pub(crate) fn unnamed(why: impl Into<StreamRefusal>) -> Self {
        Self::Stream(StreamError::without_stream(why.into()))
    }
}
