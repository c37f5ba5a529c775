//! Findings that leave a cluster healthy.

use super::Cluster;

/// Returns whether a node's caution is about what all nodes have in common. It may quote any name.
pub(super) fn is_of_catalog(caution: &str) -> bool {
    let subjects = ["the catalog", "the stream ", "the transaction ", "the queue "];
    subjects.iter().any(|it| caution.starts_with(it))
}

impl Cluster<'_> {
    pub(super) fn cautions(&self) -> Vec<String> {
        let mut cautions = Vec::new();
        for status in &self.known {
            let slot = status.node;
            let home = &status.peer_address;
            match self.view.members.iter().find(|member| member.id == slot) {
                None if self.is_outsider(slot) => cautions.push(format!(
                    "n{slot} runs, but is no member: add it (tercet member add {slot} --peer {home}), or \
                     stop it."
                )),
                // The leader names the remedy for a machine with another disk.
                Some(member)
                    if member.incarnation == status.incarnation
                        && ![&member.peer_address, home].iter().any(|address| address.is_empty())
                        && member.peer_address != *home =>
                {
                    cautions.push(format!(
                        "n{slot} lives at {home}, but the cluster knows it at {}. It could not rejoin \
                         after the loss of its disk: tercet member move {slot} --peer {home}",
                        member.peer_address
                    ));
                }
                Some(_) | None => {}
            }
        }
        for (address, report) in self.reports {
            if report.is_err() && self.is_surplus(address) {
                cautions.push(format!(
                    "{address} does not answer, and no member announces it: take it out of the \
                     clients' addresses."
                ));
            }
        }
        cautions.extend(self.certificate_cautions());
        cautions.extend(self.kafka_cautions());
        // All nodes have the same catalog, so one of them speaks for it and for the streams.
        let of_catalog = self.view.cautions.iter().filter(|it| is_of_catalog(it));
        cautions.extend(of_catalog.map(|caution| format!("T{}.", &caution[1..])));
        if self.leads() {
            // These links are needed only for the next election.
            let is_reached =
                |slot| self.view.peers.iter().any(|peer| peer.id == slot && peer.reachable);
            cautions.extend(self.broken_links(is_reached));
        }
        cautions
    }
}
