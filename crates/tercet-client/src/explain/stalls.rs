//! The diagnosis of a cluster that waits in vain, although its nodes hear each other.

use super::{Cluster, Diagnosis, NO_QUORUM};

/// Returns the sentence for a corrupt entry that no node can repair, with the way out.
pub fn no_intact_copy(index: u64) -> String {
    format!(
        "entry {index} is corrupt, and no node has an intact copy. To go on with all before it, stop all \
         nodes, run `tercet recover --from DIR --accept-loss` on one directory, and start them again. A \
         backup may have more (`tercet restore`)"
    )
}

impl Cluster<'_> {
    /// Describes the followers that get no entries from a leader that commits.
    pub(super) fn stalled_followers(&self) -> impl Iterator<Item = String> {
        let commits = self.leads() && self.view.commit_stalled_ms == 0;
        self.known.iter().filter(move |status| commits && status.commit_stalled_ms > 0).map(|status| {
            let (node, seconds) = (status.node, status.commit_stalled_ms / 1000);
            format!("n{node} has seen no commit for {seconds} s: check its disk and its link to the leader.")
        })
    }

    /// Raises a diagnosis to the worst level if the cluster waits for a copy or a commit.
    pub(super) fn with_stalls(&self, (level, summary, mut findings): Diagnosis) -> Diagnosis {
        let members = || self.known.iter().filter(|status| !self.is_outsider(status.node));
        let unrepairable =
            members().map(|status| status.unrepairable_index).filter(|index| *index > 0);
        if let Some(index) = unrepairable.min() {
            let is_recovering = members().any(|status| status.role == "survivor");
            let summary = if is_recovering {
                format!("entry {index} is corrupt, and a recovery waits for all nodes to agree")
            } else if self.view.applied_index >= index {
                format!(
                    "entry {index} is corrupt, and no node has an intact copy: a read of its stream stops \
                     there. Save the other records, and then delete the corrupt ones (`tercet trim`, `tercet \
                     stream delete`), or restore a backup. If a deletion is refused, see `tercet recover --from DIR`"
                )
            } else {
                no_intact_copy(index)
            };
            return (NO_QUORUM, summary, findings);
        }
        let (node, seconds) = (self.view.node, self.view.commit_stalled_ms / 1000);
        if level == NO_QUORUM || seconds == 0 {
            return (level, summary, findings);
        }
        if !self.leads() {
            let summary = format!(
                "n{node} has a leader, but has seen no commit for {seconds} s: run `tercet explain` with all nodes"
            );
            return (NO_QUORUM, summary, findings);
        }
        if findings.is_empty() {
            findings.push(
                "Heartbeats pass, but entries do not. Check the followers' disks, and whether the network \
                 drops large packets (MTU)."
                    .to_owned(),
            );
        }
        (NO_QUORUM, format!("n{node} leads, but has committed nothing for {seconds} s"), findings)
    }
}
