//! The cluster and the generation that a client keeps to.
//!
//! Every answer of a node names both. The client sends the first cluster that it has seen with each
//! later request, and the first generation with each request that has a sequence number. A node of
//! another one refuses the request before it does anything.

use std::sync::OnceLock;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

use crate::access::Channel;
use crate::error::{ApiError, Reason};

/// The header with the id that all generations of a cluster share, as 32 hex digits.
pub const CLUSTER_HEADER: &str = "tercet-cluster";
/// The header with the number of the generation.
pub const GENERATION_HEADER: &str = "tercet-generation";
/// The header with the random id of the generation, as 32 hex digits. Two restores of one backup have the
/// same number, and different ids.
pub const GENERATION_ID_HEADER: &str = "tercet-generation-id";

/// How long the other nodes get to name their cluster after the first one has. A node that is paused
/// or cut off must not hold up the client.
const GRACE: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct Pin {
    cluster: OnceLock<AsciiMetadataValue>,
    generation: OnceLock<AsciiMetadataValue>,
    /// Nodes before release 0.5.0 neither name nor check it.
    generation_id: OnceLock<AsciiMetadataValue>,
}

impl Pin {
    /// Returns whether an answer has named the cluster and the generation. A survey finds only the cluster.
    pub(crate) fn is_settled(&self) -> bool {
        self.generation.get().is_some()
    }

    /// Records the headers of a successful answer.
    pub(crate) fn note(&self, answer: &MetadataMap) {
        // The generation comes last, so that a pin that is settled has the others, too.
        let pins = [
            (&self.cluster, CLUSTER_HEADER),
            (&self.generation_id, GENERATION_ID_HEADER),
            (&self.generation, GENERATION_HEADER),
        ];
        for (known, name) in pins {
            if let (None, Some(value)) = (known.get(), answer.get(name)) {
                known.get_or_init(|| value.clone());
            }
        }
    }

    /// Adds the headers to a request. With `has_position`, it depends on the generation.
    pub(crate) fn add_to(&self, request: &mut MetadataMap, has_position: bool) {
        if let Some(cluster) = self.cluster.get() {
            request.insert(CLUSTER_HEADER, cluster.clone());
        }
        if !has_position {
            return;
        }
        if let Some(generation) = self.generation.get() {
            request.insert(GENERATION_HEADER, generation.clone());
        }
        if let Some(id) = self.generation_id.get() {
            request.insert(GENERATION_ID_HEADER, id.clone());
        }
    }

    /// Asks all nodes for their cluster, for at most `limit`, and keeps to it.
    ///
    /// # Errors
    /// Returns [`Reason::WrongCluster`] if they name different ones.
    pub(crate) async fn survey(
        &self,
        nodes: Vec<(&str, Channel)>,
        limit: Duration,
    ) -> Result<(), ApiError> {
        let ask = |(address, channel)| async move { (address, cluster_of(channel).await) };
        let mut answers: FuturesUnordered<_> = nodes.into_iter().map(ask).collect();
        let (mut end, mut first) = (Instant::now() + limit, None);
        while let Ok(Some((address, id))) = timeout_at(end, answers.next()).await {
            let Some(id) = id else { continue };
            end = end.min(Instant::now() + GRACE);
            let (other, its) = first.get_or_insert_with(|| (address, id.clone()));
            if *its != id {
                let [its, id] = [its, &id].map(|id| id.to_str().unwrap_or("?"));
                let why = format!(
                    "{other} belongs to the cluster {its}, and {address} to {id}: give a client the \
                     addresses of one cluster only. `tercet explain` says more"
                );
                return Err(ApiError::new(Reason::WrongCluster, why));
            }
        }
        if let Some((_, id)) = first {
            self.cluster.get_or_init(|| id);
        }
        Ok(())
    }
}

/// Returns the cluster that a node names. The health check needs no right, and no leader.
async fn cluster_of(channel: Channel) -> Option<AsciiMetadataValue> {
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await.ok()?;
    let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
    let codec = tonic_prost::ProstCodec::<(), ()>::default();
    let answer = grpc.unary(tonic::Request::new(()), path, codec).await.ok()?;
    answer.metadata().get(CLUSTER_HEADER).cloned()
}
