//! Shows the open transactions of Kafka's producers to operators, and aborts one.

use std::time::Instant;

use tercet_client::{ApiError, v1};
use tercet_replica::{
    Catalog, ClientName, Command, ProducerEpoch, Request, TransactionInfo, TransactionRequest,
    TransactionStep,
};

use super::{NodeHandle, submit};
use crate::command::steps::millis;
use crate::command::{invalid, quoted};

/// Describes the open transactions at a log time, the oldest first.
pub(crate) fn open_transactions(catalog: &Catalog, log_ms: u64) -> Vec<v1::Transaction> {
    let message = |it: TransactionInfo| v1::Transaction {
        id: it.id.to_string(),
        client: it.client.to_string(),
        producer_id: it.holder.producer,
        epoch: it.holder.epoch.into(),
        age_ms: log_ms.saturating_sub(it.since_ms.0),
        timeout_ms: millis(it.timeout),
        streams: (it.streams.into_iter())
            .map(|(name, first_seq)| v1::TransactionStream { name: name.to_string(), first_seq })
            .collect(),
        groups: {
            let groups = it.offsets.iter().map(|(group, _)| group);
            std::collections::BTreeSet::from_iter(groups).iter().map(ToString::to_string).collect()
        },
    };
    let mut all = Vec::from_iter(catalog.open_transactions().map(message));
    all.sort_by_key(|it| std::cmp::Reverse(it.age_ms));
    all
}

impl NodeHandle {
    /// Aborts a transaction and fences its producer, if this node leads. The call can be repeated.
    pub(crate) async fn abort_transaction(
        &self,
        request: v1::AbortTransactionRequest,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let v1::AbortTransactionRequest { id, client, producer_id: producer, epoch } = request;
        let client = match &*client {
            "" => ClientName::ANONYMOUS,
            name => ClientName::new(name).ok_or_else(|| invalid("no client has such a name"))?,
        };
        let epoch = epoch.try_into().map_err(|_| invalid("no producer has such an epoch"))?;
        let what = format!("abort the transaction of {}", quoted(&id));
        let step = TransactionStep::Cancel(client, ProducerEpoch { producer, epoch });
        let command = Command::Transaction(TransactionRequest { id: id.into(), step });
        let abort =
            async { submit::hand_over(self, Request::new(command), None).answer(deadline).await };
        self.operate(what, abort).await.map(drop)
    }
}
