//! The version of the cluster: the request to raise it, and the end of links to older programs.
//!
//! The version decides which kinds of entries the log may have. A program that does not speak it
//! would not understand them, so the links to it end as soon as the version rises.

use tercet_client::{ApiError, Reason};
use tercet_raft::NodeSet;
use tercet_replica::{Fatal, SubmitError, Upgrade, UpgradeError};

use super::Driver;

impl Driver<'_> {
    /// Asks the replica to raise the version. The outer error stops the node, and the inner one is
    /// for the client.
    pub(super) fn upgrade(&mut self) -> Result<Result<Upgrade, ApiError>, Fatal> {
        let now = self.now();
        let upgrade = self.replica.upgrade(now)?;
        // No message of the new version may leave on an old link.
        self.follow_version();
        Ok(upgrade.map_err(|error| match error {
            UpgradeError::NotLeader => self.submit_error(SubmitError::NotLeader),
            UpgradeError::Blocked { older, silent } => blocked(older, silent),
        }))
    }

    /// Lets the links refuse the programs that do not speak the cluster's version.
    pub(super) fn follow_version(&mut self) {
        let version = self.replica.versions().cluster;
        if self.local.version.replace(version) != version {
            self.links.reset_older();
            self.diagnosis_due = None;
        }
    }
}

/// Returns the error that names the members with an `older` program, and the `silent` ones.
fn blocked(older: NodeSet, silent: NodeSet) -> ApiError {
    let says = |nodes: NodeSet, what: &str| {
        let names: Vec<String> = nodes.iter().map(|node| node.to_string()).collect();
        (!nodes.is_empty()).then(|| what.replace("{}", &names.join(", ")))
    };
    let reasons = [
        says(older, "an older program runs on {}: install the new one there"),
        says(
            silent,
            "the leader does not hear {}: start what is down, or remove it (tercet member remove)",
        ),
    ];
    let reasons: Vec<String> = reasons.into_iter().flatten().collect();
    ApiError::new(
        Reason::UpgradeBlocked,
        format!("an upgrade needs every member, but {}", reasons.join("; and ")),
    )
}
