//! The calls behind `tercet import`. Only the leader takes them, so it must be among the client's addresses.

use std::time::Duration;

use tonic::Request;

use crate::client::{Client, Node};
use crate::error::ApiError;
use crate::retry::{Repeatable, TIMEOUT};
use crate::v1;
use crate::v1::imports_client::ImportsClient;

/// The time that megabytes get for their way to a node, which may be in another region.
const TRANSFER: Duration = Duration::from_secs(20);

impl Repeatable for v1::PrepareImportRequest {
    const CHANGES: bool = true;
}

impl Repeatable for v1::ImportOffsetsRequest {
    const CHANGES: bool = true;
}

impl Repeatable for v1::FinishImportRequest {
    const CHANGES: bool = true;
}

/// These need the right to operate on the topics, and each can be repeated after an error.
impl Client {
    /// Creates a topic for an import, or changes its partitions and settings. Returns how far it is copied.
    ///
    /// # Errors
    /// [`Reason::Exists`](crate::Reason::Exists) if the topic is not an import from this source.
    pub async fn prepare_import(
        &self,
        request: v1::PrepareImportRequest,
    ) -> Result<v1::PrepareImportResponse, ApiError> {
        self.call(request, |node, call| async move {
            ImportsClient::new(node.channel).prepare_import(call).await
        })
        .await
    }

    /// Appends batches of the source. Returns where each of their streams ends then.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn import_batches(
        &self,
        request: &v1::ImportBatchesRequest,
    ) -> Result<Vec<v1::ImportResult>, ApiError> {
        let attempt = |node: Node, left| {
            let mut call = Request::new(request.clone());
            call.set_timeout(left);
            self.pin.add_to(call.metadata_mut(), true);
            async move { ImportsClient::new(node.channel).import_batches(call).await }
        };
        Ok(self.retry((TIMEOUT, TRANSFER), attempt, &mut false).await?.results)
    }

    /// Stores offsets of a group in topics that are being imported.
    ///
    /// # Errors
    /// [`Reason::Exists`](crate::Reason::Exists) if it has other ones, and
    /// [`Reason::Conflict`](crate::Reason::Conflict) if it has members.
    pub async fn import_offsets(&self, request: v1::ImportOffsetsRequest) -> Result<(), ApiError> {
        let store = self.call(request, |node, call| async move {
            ImportsClient::new(node.channel).import_offsets(call).await
        });
        store.await.map(drop)
    }

    /// Opens an imported topic for producers.
    ///
    /// # Errors
    /// [`Reason::Invalid`](crate::Reason::Invalid) if its partitions have other ends.
    pub async fn finish_import(&self, request: v1::FinishImportRequest) -> Result<(), ApiError> {
        let finish = self.call(request, |node, call| async move {
            ImportsClient::new(node.channel).finish_import(call).await
        });
        finish.await.map(drop)
    }
}
