//! Finds the nodes that lag, which `Metadata` leaves out of its list of replicas that are in sync.
//!
//! A node that hangs keeps its connections, and only the leader sees that it is silent or behind.
//! So a follower asks the leader for its status, and reuses the answer for a while.

use std::time::{Duration, Instant};

use tercet_client::v1;
use tokio::sync::Mutex;

use crate::net::watch::cluster_client;
use crate::service::NodeHandle;

/// How long an answer is reused.
const KEPT: Duration = Duration::from_secs(1);
/// The longest wait for the leader's answer.
const TIMEOUT: Duration = Duration::from_millis(250);
/// How long the leader is not asked again after a failure. Meanwhile no node counts as lagging.
const BACKOFF: Duration = Duration::from_secs(10);

/// Remembers which nodes lag.
#[derive(Default, Debug)]
pub(in crate::kafka) struct Lagging(Mutex<LaggingNodes>);

#[derive(Default, Debug)]
struct LaggingNodes {
    ids: Vec<i32>,
    /// When the leader is asked again; `None` before the first time.
    until: Option<Instant>,
}

impl Lagging {
    /// Returns the ids of the nodes that are silent or behind.
    pub(in crate::kafka) async fn ids(&self, node: &NodeHandle) -> Vec<i32> {
        let LaggingNodes { ids, until } = &mut *self.0.lock().await;
        if until.is_none_or(|until| until <= Instant::now()) {
            let status = tokio::time::timeout(TIMEOUT, status_of_leader(node)).await.ok().flatten();
            *until = Some(Instant::now() + if status.is_some() { KEPT } else { BACKOFF });
            let peers = status.map(|status| status.peers).unwrap_or_default();
            let lagging = peers.iter().filter(|peer| peer.silent || peer.behind);
            *ids = lagging.map(|peer| peer.id.cast_signed()).collect();
        }
        ids.clone()
    }
}

/// Returns the status of the node that this one takes for the leader, or else its own.
pub(in crate::kafka) async fn status_of_leader(node: &NodeHandle) -> Option<v1::StatusResponse> {
    let own = node.status().await.ok()?;
    let Some(leader) = own.peers.iter().find(|peer| Some(peer.id) == own.leader) else {
        return Some(own);
    };
    // While secrets are being replaced, the leader may accept only one of them.
    for access in &node.guard.trust().accesses {
        let mut client = cluster_client(&leader.client_address, access.as_ref()).ok()?;
        if let Ok(answer) = client.status(v1::StatusRequest {}).await {
            return Some(answer.into_inner());
        }
    }
    None
}
