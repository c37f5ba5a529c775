//! What a cluster that works still lacks for production.

use std::collections::BTreeSet;

use super::Cluster;

impl Cluster<'_> {
    /// Names nothing for a cluster that is only for trying or teaching, or that has a worse problem.
    pub(super) fn lacks(&self) -> Vec<String> {
        if !self.leads() || self.view.production.is_none() {
            return Vec::new();
        }
        let nodes = Vec::from_iter(self.known.iter().filter_map(|status| status.production));
        let mut lacks = Vec::from_iter(self.lack_of_machines());
        if nodes.iter().any(|node| !node.requires_tls) {
            lacks.push(
                "TLS and tokens: give all nodes one secret (docs/operate/security.md).".to_owned(),
            );
        }
        let without_limit = self.view.totals.map_or(0, |totals| totals.topics_without_limit);
        if without_limit > 0 {
            let topics = if without_limit == 1 { "topic keeps" } else { "topics keep" };
            lacks.push(format!(
                "Limits: {without_limit} {topics} all records, until the disks are full. `tercet \
                 topics` shows which, and `tercet stream set NAME --retention-age 7d` sets one. \
                 The limit of `default` is [retention] in the file."
            ));
        }
        // A node that does not answer may be the one to which backups report.
        let hears_all = self.voters.iter().all(|slot| self.status_of(*slot).is_some());
        if hears_all && !nodes.iter().any(|node| node.has_seen_backup) {
            lacks.push(
                "A backup: none has finished since the nodes started. Run `tercet backup` regularly \
                 (docs/operate/backups.md)."
                    .to_owned(),
            );
        }
        if !nodes.iter().any(|node| node.has_seen_scrape) {
            lacks.push(
                "Monitoring: nobody has read /metrics since the nodes started. Set up Prometheus and \
                 the alerts (docs/operate/monitoring.md)."
                    .to_owned(),
            );
        }
        lacks
    }

    fn lack_of_machines(&self) -> Option<String> {
        let voters = self.view.members.iter().filter(|member| self.voters.contains(&member.id));
        let hosts = BTreeSet::from_iter(voters.map(|member| host_of(&member.peer_address)));
        let machines = if hosts.len() == 1 { "one machine" } else { "two machines" };
        (hosts.len() < 3).then(|| {
            format!(
                "Machines: all voters run on {machines}, so one failure can stop the cluster. Use \
                 three (docs/operate/members.md)."
            )
        })
    }
}

fn host_of(address: &str) -> &str {
    if address.starts_with("127.") {
        return "localhost";
    }
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}
