//! Describes the open transactions of Kafka's producers for operators: who holds each, since when,
//! and which streams and groups it has touched.

use std::collections::BTreeSet;

use tercet_client::v1;
use tercet_streams::{Catalog, TableKind, TransactionInfo};

use super::steps::millis;

/// The memory of a description, for each byte in the catalog's table of transactions. That table
/// has the id of a stream where a description has its name.
const MEMORY_PER_BYTE: usize = 32;

/// Returns the most memory for describing all transactions.
pub(crate) fn transactions_memory(catalog: &Catalog) -> usize {
    MEMORY_PER_BYTE * catalog.room(TableKind::Transactions).used
}

/// Describes the open transactions at a log time, the oldest first.
pub(crate) fn open_transactions(catalog: &Catalog, log_ms: u64) -> Vec<v1::Transaction> {
    let message = |open: TransactionInfo| v1::Transaction {
        id: open.id.to_string(),
        client: open.client.to_string(),
        producer_id: open.holder.producer(),
        epoch: open.holder.epoch().into(),
        age_ms: log_ms.saturating_sub(open.since_ms.0),
        timeout_ms: millis(open.timeout),
        streams: (open.streams.into_iter())
            .map(|(name, first_seq)| v1::TransactionStream { name: name.to_string(), first_seq })
            .collect(),
        groups: {
            let groups = open.offsets.iter().map(|(group, _)| group);
            BTreeSet::from_iter(groups).iter().map(ToString::to_string).collect()
        },
    };
    let mut all = Vec::from_iter(catalog.open_transactions().map(message));
    all.sort_by_key(|transaction| std::cmp::Reverse(transaction.age_ms));
    all
}
