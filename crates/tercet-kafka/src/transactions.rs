//! The types of the requests of transactions, and the fields that they share.

use tercet_streams::ProducerEpoch;

pub use crate::requests::describe_transactions::TransactionDescription;
pub use crate::requests::init_producer_id::Init;
pub use crate::requests::list_transactions::{ListedTransactions, TransactionFilter};
use crate::wire::{Reader, Writer};

/// The states of a transactional id that Kafka has. Tercet ends a transaction in one step, so it
/// has only four.
pub const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "CompleteCommit",
    "CompleteAbort",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
    "Dead",
];

/// The sender of a request within a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transactor {
    /// Its transactional id.
    pub id: String,
    /// Its producer id and epoch; `None` if one is negative.
    pub instance: Option<ProducerEpoch>,
}

pub(crate) fn instance(r: &mut Reader) -> Option<Option<ProducerEpoch>> {
    let producer = r.i64()?.try_into().ok();
    let epoch = r.i16()?.try_into().ok();
    Some(producer.zip(epoch).map(|(producer, epoch)| ProducerEpoch::new(producer, epoch)))
}

pub(crate) fn put_instance(w: &mut Writer, instance: Option<ProducerEpoch>) -> &mut Writer {
    w.number(instance.map(|instance| instance.producer()))
        .i16(instance.map_or(-1, |instance| instance.epoch().cast_signed()))
}

impl Transactor {
    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        Some(Self { id: r.string()?, instance: instance(r)? })
    }
}
