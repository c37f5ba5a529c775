//! Lets the driver inject a fault, for the lab's calls in gRPC and XML-RPC.

use std::time::{Duration, Instant};

use tercet_client::{ApiError, Reason};

use super::handle::NodeHandle;
use crate::command::Command;
use crate::lab::Action;

/// How long the driver may take. It may be blocked by a sync delay that the lab has set.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// Lets the driver carry out an action of the lab.
///
/// # Errors
/// `INVALID` if this node runs without `--lab`.
pub(crate) async fn interfere(node: &NodeHandle, action: Action) -> Result<(), ApiError> {
    if node.lab.is_none() {
        return Err(ApiError::new(Reason::Invalid, "this node runs without --lab"));
    }
    let deadline = Instant::now() + TIMEOUT;
    let what = format!("use the lab: {action:?}");
    let done = node.ask(deadline, |reply| Command::Interfere { action, reply });
    node.operate(what, async { done.await? }).await
}
