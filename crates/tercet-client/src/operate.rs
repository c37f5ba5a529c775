//! The calls behind `tercet form`, `upgrade`, `backup`, `clean` and `transactions`.

use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, StreamExt as _};
use tonic::Request;

use crate::client::{Client, Node};
use crate::error::{ApiError, Outcome};
use crate::retry::Repeatable;
use crate::status::from_status;
use crate::v1;
use crate::v1::admin_client::AdminClient;
use crate::v1::setup_client::SetupClient;
use crate::v1::storage_client::StorageClient;
use crate::v1::transactions_client::TransactionsClient;

/// The length of the longest message of entries. It must fit into one file of a backup.
const MESSAGE_BYTES_MAX: usize = 112 << 20;

/// The further time for each attempt to form a cluster. Another node could only say that it is formed already.
const FORMING: Duration = Duration::from_secs(10);

/// The messages of [`Client::read_entries`].
pub type Entries = BoxStream<'static, Result<v1::ReadEntriesResponse, ApiError>>;

impl Repeatable for v1::UpgradeRequest {
    const CHANGES: bool = true;
}

impl Repeatable for v1::ReadEntriesRequest {
    const CHANGES: bool = false;
}

impl Repeatable for v1::ListTransactionsRequest {
    const CHANGES: bool = false;
}

impl Repeatable for v1::AbortTransactionRequest {
    const CHANGES: bool = true;
}

impl Repeatable for v1::CleanRequest {
    const CHANGES: bool = false;
}

impl v1::Transaction {
    /// Returns whether it has records, before which readers wait.
    pub fn holds_readers_back(&self) -> bool {
        self.streams.iter().any(|stream| stream.first_seq.is_some())
    }
}

impl Client {
    /// Forms a new cluster of nodes that are all empty, and returns its id. It waits for members that do not
    /// run yet until `timeout` has passed. Call it once, and never at each start: if all disks were missing, it
    /// would begin a second log. `members` are the ids of the nodes that you mean; with none, the nodes' own
    /// list counts.
    ///
    /// # Errors
    /// [`Reason::Exists`](crate::Reason::Exists) if the nodes have a cluster, and
    /// [`Reason::Conflict`](crate::Reason::Conflict) if one waits for its cluster, a restore or a recovery,
    /// or lists other members.
    pub async fn form(&self, members: &[u32], timeout: Duration) -> Result<String, ApiError> {
        let attempt = |node: Node, left| async move {
            let mut request = Request::new(v1::FormRequest { members: members.to_vec() });
            request.set_timeout(left);
            SetupClient::new(node.channel).form(request).await
        };
        let mut maybe_done = false;
        let answer = self.retry((timeout, FORMING), attempt, &mut maybe_done).await;
        let outcome = if maybe_done { Outcome::Unknown } else { Outcome::NotAppended };
        answer.map(|formed| formed.cluster_id).map_err(|error| error.with_outcome(outcome))
    }

    /// Raises the version of the cluster to the newest one that the leader's program speaks. Older
    /// programs can run on no node afterwards. One of this client's addresses must lead to the leader.
    ///
    /// # Errors
    /// [`Reason::UpgradeBlocked`](crate::Reason::UpgradeBlocked) if a member is down or runs an older
    /// program. With [`Outcome::Unknown`], the version may be raised. The call can be repeated.
    pub async fn upgrade(&self) -> Result<v1::UpgradeResponse, ApiError> {
        self.call(v1::UpgradeRequest {}, |node, call| async move {
            AdminClient::new(node.channel).upgrade(call).await
        })
        .await
    }

    /// Makes one step of `tercet clean` on one of this client's nodes. It needs the right to operate.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure. The call can be repeated.
    pub async fn clean_step(
        &self,
        request: v1::CleanRequest,
    ) -> Result<v1::CleanResponse, ApiError> {
        self.call(request, |node, call| async move {
            StorageClient::new(node.channel).clean(call).await
        })
        .await
    }

    /// Returns the open transactions of Kafka's producers, the oldest first. It needs the right to operate.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn transactions(&self) -> Result<Vec<v1::Transaction>, ApiError> {
        let listed = self.call(v1::ListTransactionsRequest {}, |node, call| async move {
            TransactionsClient::new(node.channel).list_transactions(call).await
        });
        Ok(listed.await?.transactions)
    }

    /// Aborts one of [`Self::transactions`], and fences its producer. One of this client's addresses must lead
    /// to the leader.
    ///
    /// # Errors
    /// [`Reason::Conflict`](crate::Reason::Conflict) if the transaction has ended in another way.
    /// The call can be repeated.
    pub async fn abort_transaction(&self, open: &v1::Transaction) -> Result<(), ApiError> {
        let v1::Transaction { id, client, producer_id, epoch, .. } = open.clone();
        let request = v1::AbortTransactionRequest { id, client, producer_id, epoch };
        let abort = self.call(request, |node, call| async move {
            TransactionsClient::new(node.channel).abort_transaction(call).await
        });
        abort.await.map(drop)
    }

    /// Returns the committed entries of the log as they are on disk. It needs the right to operate. If
    /// the stream ends with an error, begin another read after the last entry.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub fn read_entries(
        &self,
        request: v1::ReadEntriesRequest,
    ) -> BoxFuture<'_, Result<Entries, ApiError>> {
        Box::pin(async move {
            let begun = self.call(request, |node, call| async move {
                let mut admin =
                    AdminClient::new(node.channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
                admin.read_entries(call).await
            });
            Ok(begun.await?.map(|message| message.map_err(|status| from_status(&status))).boxed())
        })
    }
}
