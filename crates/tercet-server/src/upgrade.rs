//! Carries out the request to raise the version of the cluster.

use std::time::{Duration, Instant};

use tercet_client::{ApiError, Outcome, Reason, v1};

use crate::node::{Command, LEAST_TIME, NodeHandle};

/// The pause between two looks at what the members have announced.
const PAUSE: Duration = Duration::from_millis(20);
/// How long a request waits for members that the leader does not hear. A new leader has not heard all.
const HEAR_MEMBERS: Duration = Duration::from_secs(1);

impl NodeHandle {
    /// Raises the version of the cluster to the newest one that this program speaks, if this node leads.
    /// Returns when every member has stored it. The call can be repeated.
    ///
    /// # Errors
    /// - `NOT_LEADER`, with the leader's address, or `NO_LEADER`.
    /// - `UPGRADE_BLOCKED` if a member is down or runs an older program. Nothing has changed.
    /// - `DEADLINE` if the version is raised, and a member has not confirmed it in time.
    pub async fn upgrade(&self, deadline: Instant) -> Result<v1::UpgradeResponse, ApiError> {
        self.operate("raise the version of the cluster".to_owned(), run(self, deadline)).await
    }
}

async fn run(node: &NodeHandle, deadline: Instant) -> Result<v1::UpgradeResponse, ApiError> {
    let (begun, mut raised) = (Instant::now(), false);
    loop {
        let answer = node.ask(deadline, |reply| Command::Upgrade { reply }).await?;
        let has_time = Instant::now() + PAUSE + LEAST_TIME < deadline;
        match answer {
            Ok(upgrade) => {
                raised |= upgrade.is_raised;
                // A repetition does not wait for a member that has gone down since.
                if upgrade.awaited.is_empty() || !raised {
                    return Ok(v1::UpgradeResponse { cluster_version: upgrade.version, raised });
                }
                if !has_time {
                    let names: Vec<_> =
                        upgrade.awaited.iter().map(|node| node.to_string()).collect();
                    let why = format!(
                        "the cluster has version {}, but {} did not confirm it: only the new program \
                         can run there",
                        upgrade.version,
                        names.join(", ")
                    );
                    return Err(ApiError::new(Reason::Deadline, why));
                }
            }
            Err(error) if raised => return Err(error.with_outcome(Outcome::Unknown)),
            Err(error)
                if error.reason == Reason::UpgradeBlocked
                    && has_time
                    && begun.elapsed() < HEAR_MEMBERS => {}
            Err(error) => return Err(error),
        }
        tokio::time::sleep(PAUSE).await;
    }
}
