//! The calls of the service `Diagnostics`: searches, and the clients of a node.

use crate::client::{Client, Node};
use crate::error::ApiError;
use crate::retry::Repeatable;
use crate::v1;
use crate::v1::diagnostics_client::DiagnosticsClient;

impl Client {
    /// Makes one step of a search, and moves the request's cursor on. Call it again until the answer is
    /// `finished`.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure. The call can be repeated.
    pub async fn search_step(
        &self,
        request: &mut v1::SearchRequest,
    ) -> Result<v1::SearchResponse, ApiError> {
        let step = self
            .call(request.clone(), |node, call| async move { client(&node).search(call).await });
        step.await.inspect(|step| request.cursor.clone_from(&step.cursor))
    }

    /// Lists the clients of one of this client's nodes. Each node knows only its own.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn clients(
        &self,
        request: v1::ListClientsRequest,
    ) -> Result<v1::ListClientsResponse, ApiError> {
        self.call(request, |node, call| async move { client(&node).list_clients(call).await }).await
    }
}

fn client(node: &Node) -> DiagnosticsClient<crate::Channel> {
    DiagnosticsClient::new(node.channel.clone()).max_decoding_message_size(usize::MAX)
}

impl Repeatable for v1::SearchRequest {
    const CHANGES: bool = false;
}

impl Repeatable for v1::ListClientsRequest {
    const CHANGES: bool = false;
}
