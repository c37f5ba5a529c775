//! Aborts a transaction of a Kafka producer for an operator.

use std::time::Instant;

use tercet_client::{ApiError, v1};
use tercet_replica::{Command, Request};
use tercet_streams::{ClientName, ProducerEpoch, TransactionRequest, TransactionStep};

use crate::command::{invalid, quoted};
use crate::service::NodeHandle;
use crate::service::write::submit;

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
        let step = TransactionStep::Cancel(client, ProducerEpoch::new(producer, epoch));
        let command = Command::Transaction(TransactionRequest { id: id.into(), step });
        let abort = async { submit::begin_here(self, Request::new(command), deadline).await };
        self.operate(what, abort).await.map(drop)
    }
}
