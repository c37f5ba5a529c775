//! Asks for the transactional ids that pass a filter, each with its producer and its state.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use std::time::Duration;

use super::Request;
use crate::code::{Code, code_of};
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `ListTransactionsHandler`.
pub(super) const CODES: &[Code] = &[
    Code::CoordinatorNotAvailable,
    Code::CoordinatorLoadInProgress,
    Code::InvalidRegularExpression,
];

/// The transactional ids that a client wants listed. An empty list allows all.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct TransactionFilter {
    /// Some of [`STATES`](crate::transactions::STATES).
    pub states: Vec<String>,
    /// Producer ids.
    pub producers: Vec<i64>,
    /// If set, the latest transaction must have begun longer ago than this.
    pub older_than: Option<Duration>,
    /// Unless it is empty, the whole id must match this.
    pub pattern: String,
}

impl TransactionFilter {
    fn decode(r: &mut Reader) -> Option<Self> {
        let states = r.array(Reader::string)?;
        let producers = r.array(Reader::i64)?;
        let older_than =
            r.since(1, |r| Some(r.i64()?.try_into().ok().map(Duration::from_millis)))?;
        Some(Self { states, producers, older_than, pattern: r.since(2, Reader::string)? })
    }
}

/// The answer to a [`TransactionFilter`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ListedTransactions {
    /// The states of the filter that Kafka does not have.
    pub unknown_states: Vec<String>,
    /// The transactional ids, each with its producer id and its state.
    pub ids: Vec<(String, u64, &'static str)>,
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::ListTransactions(TransactionFilter::decode(r)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    result: &Result<ListedTransactions, Code>,
) -> &'w mut Writer {
    let none = ListedTransactions::default();
    let ListedTransactions { unknown_states, ids } = result.as_ref().unwrap_or(&none);
    w.throttle(0)
        .code(code_of(result))
        .array(unknown_states, |w, state| w.string(state))
        .structs(ids, |w, (id, producer, state)| w.string(id).number(Some(*producer)).string(state))
}
