//! A client's request, as it goes from the port to its entry. It has three parts that do not depend
//! on each other:
//!
//! | | says | a submit over HTTP | a batch of Kafka |
//! | --- | --- | --- | --- |
//! | [`Command`] | what to do | append "1" to `default` | append to `orders:3` |
//! | [`RequestName`] | how a repetition is recognised | the key "order-7" | producer 9, from its record 40 |
//! | [`Order`] | what it must not overtake | nothing | request 4 of its connection |

mod label;
mod member;

use std::sync::Arc;

use bytes::Bytes;
use tercet_streams::format::plain;
use tercet_streams::{
    Action, ClientName, GroupChange, Operation, Sequence, StreamWrite, TransactionRequest, TrimTo,
};

pub use self::label::{KEY_BYTES_MAX, RequestId, Unlisted};
pub use self::member::{ADDRESS_BYTES_MAX, MemberRequest};

/// A request of a client. It is cheap to clone, so that it can be sent again.
#[derive(Clone, Debug)]
pub struct Request {
    /// The client that asks. Each one has its own names.
    pub client: ClientName,
    /// The name by which the log recognises a repetition.
    pub name: RequestName,
    /// The requests that must come before this one.
    pub order: Order,
    /// What the request does.
    pub command: Command,
    /// Whether the answer waits until every member has the entry durably.
    pub wait_all: bool,
}

/// What a [`Request`] does. Only operations need a name: the other commands can be repeated without
/// harm.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command {
    /// Carries out all of these steps, in order, or none. The answer has a result for each.
    Operations(Arc<[Operation]>),
    /// Only asks for the answer to the earlier request with this name.
    Recall,
    /// Changes a member. It succeeds if the member is as requested already.
    Member(MemberRequest),
    /// Revokes the name of a client for good.
    Revoke(ClientName),
    /// Opens a session, whose id [`session_id`] returns.
    OpenSession {
        /// A random number, so that sessions of different clusters have different ids.
        nonce: u64,
    },
    /// Makes an idempotent producer known.
    Register {
        /// Its id.
        producer: u64,
    },
    /// Stores or deletes a group of Kafka's clients.
    Group(GroupChange),
    /// Opens, extends or ends a transaction of Kafka's clients.
    Transaction(TransactionRequest),
}

/// The name of a request. As long as the log remembers it, no other request with that name is
/// appended.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RequestName {
    /// Each repetition is carried out again.
    None,
    /// An idempotency key that a user chose. It has 1 to [`KEY_BYTES_MAX`] bytes.
    Key(Arc<str>),
    /// A number in a session. Programs use these, because the log needs to remember only the few
    /// requests without an answer.
    Session(Numbered),
    /// A batch of an idempotent producer. The catalog remembers its last five for each stream.
    Producer(Sequence),
}

/// The conditions under which a request keeps its place among others.
///
/// A Kafka producer sends batches 1, 2 and 3 without waiting. If 2 is refused, it sends that again
/// later. So 3 must be refused, too, or it would overtake 2.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Order {
    /// If set, only the leader of this term appends the request.
    pub term: Option<u64>,
    /// If set, a connection and the request's number in it. Number 0 begins anew, and must wait
    /// until all earlier ones have succeeded. Any other needs the one before it to be appended in
    /// the same term.
    pub place: Option<(u64, u64)>,
}

/// A request of a session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Numbered {
    /// The id of the session.
    pub session: u128,
    /// The number of the request in its session, from 1.
    pub number: u64,
    /// The number below which the client has the answers to all requests. It repeats none of them.
    pub answered_below: u64,
}

/// Returns the id of the session that the entry at `index` opened. The lower half of the id is the
/// index.
pub const fn session_id(nonce: u64, index: u64) -> u128 {
    (nonce as u128) << 64 | index as u128
}

impl Request {
    /// Returns the request of an anonymous client, without a name and without an order.
    pub fn new(command: Command) -> Self {
        let client = ClientName::ANONYMOUS;
        let name = RequestName::None;
        Self { client, name, order: Order::default(), command, wait_all: false }
    }

    /// Returns such a request for these operations.
    pub fn of(operations: impl Into<Arc<[Operation]>>) -> Self {
        Self::new(Command::Operations(operations.into()))
    }

    /// Returns such a request that appends values to `default`.
    pub fn of_values(values: Vec<Bytes>, expect_next: Option<u64>) -> Self {
        Self::of([Operation::of_values(values, expect_next)])
    }

    /// Returns the operations; none for another command.
    pub fn operations(&self) -> &[Operation] {
        if let Command::Operations(operations) = &self.command { operations } else { &[] }
    }

    /// Returns what the streams decide on, or `None` if the replica carries the request out by
    /// itself.
    pub(crate) fn write(&self) -> Option<StreamWrite<'_>> {
        Some(match &self.command {
            Command::Operations(operations) => match (&self.name, &operations[..]) {
                (&RequestName::Producer(sequence), [append]) if append.record_count() > 0 => {
                    StreamWrite::Batch { sequence, append }
                }
                (name, _) => {
                    let is_remembered =
                        matches!(name, RequestName::Key(_) | RequestName::Session(_));
                    StreamWrite::Operations { operations, is_remembered }
                }
            },
            &Command::Register { producer } => StreamWrite::Register { producer },
            Command::Group(change) => StreamWrite::Group(change),
            Command::Transaction(request) => StreamWrite::Transaction(request),
            Command::Recall
            | Command::Member(_)
            | Command::Revoke(_)
            | Command::OpenSession { .. } => return None,
        })
    }

    /// Returns the number of records for all streams.
    pub fn record_count(&self) -> usize {
        self.operations().iter().map(Operation::record_count).sum()
    }

    /// Returns whether the request cannot be forwarded. Kafka's clients and importers send such
    /// ones to the leader.
    pub fn is_local(&self) -> bool {
        let is_local = |step: &Operation| {
            matches!(
                step.action,
                Action::Produce { .. } | Action::Commit { .. } | Action::Import(_)
            )
        };
        self.write().is_some_and(|write| match write {
            StreamWrite::Operations { .. } | StreamWrite::Batch { .. } => {
                write.operations().iter().any(is_local)
            }
            StreamWrite::Register { .. } => false,
            StreamWrite::Group(_) | StreamWrite::Transaction(_) => true,
        })
    }

    /// Returns the label under which the log and the peers know the request.
    pub fn label(&self) -> RequestId {
        match (&self.command, &self.name) {
            (Command::Member(change), _) => RequestId::Member(change.clone()),
            (Command::Revoke(name), _) => RequestId::Revoke(name.clone()),
            (&Command::OpenSession { nonce }, _) => RequestId::OpenSession { nonce },
            (Command::Register { producer }, _) => {
                RequestId::Unlisted(Unlisted::Register(*producer))
            }
            (_, RequestName::Key(key)) => RequestId::Key(Arc::clone(key)),
            (_, RequestName::Session(number)) => RequestId::Numbered(*number),
            (_, RequestName::Producer(batch)) => RequestId::Unlisted(Unlisted::Batch(*batch)),
            (_, RequestName::None) => match plain::as_trim(self.operations()) {
                Some(TrimTo::Before(before)) => RequestId::Trim { before },
                Some(_) | None => RequestId::Unlisted(Unlisted::Unnamed),
            },
        }
    }

    /// Returns the request with this label: the reverse of `label`. Its operations count only if
    /// the label is a name. A name without operations asks for the answer to the earlier request.
    pub fn with_label(label: RequestId, operations: Vec<Operation>) -> Self {
        let name = match label {
            RequestId::Member(change) => return Self::new(Command::Member(change)),
            RequestId::Revoke(name) => return Self::new(Command::Revoke(name)),
            RequestId::OpenSession { nonce } => return Self::new(Command::OpenSession { nonce }),
            RequestId::Unlisted(Unlisted::Register(producer)) => {
                return Self::new(Command::Register { producer });
            }
            RequestId::Trim { before } => return Self::of([Operation::trim_default(before)]),
            RequestId::Key(key) => RequestName::Key(key),
            RequestId::Numbered(number) => RequestName::Session(number),
            RequestId::Unlisted(Unlisted::Batch(batch)) => RequestName::Producer(batch),
            RequestId::Unlisted(Unlisted::Unnamed) => RequestName::None,
        };
        Self {
            name,
            ..if operations.is_empty() { Self::new(Command::Recall) } else { Self::of(operations) }
        }
    }
}
