//! Certificates that expire, and nodes that run but do not let this client in.

use std::fmt;

use tercet_text::{show_time, visible};

use super::{Cluster, Diagnosis, NO_QUORUM, names};
use crate::v1::CertificateStatus;

impl CertificateStatus {
    /// Returns whether it is the node's own certificate, or one of its issuers.
    pub fn is_in_chain(&self) -> bool {
        self.role != "other"
    }
}

impl fmt::Display for CertificateStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (subject, expiry) = (visible(&self.subject), show_time(self.expiry_ms));
        write!(f, "certificate \"{subject}\" ({}), valid until {expiry}", self.role)
    }
}

/// Returns the finding for a node whose answer is a refusal. A restart would not help, and a node with an
/// expired certificate does not start again.
pub(super) fn refusal(address: &str, why: &str) -> Option<String> {
    let has = |word: &&str| why.replace(address, "").to_lowercase().contains(*word);
    ["certificate", "fatal alert", "tls", "token", "secret"].iter().any(has).then(|| {
        format!(
            "{address} runs, but TLS or authentication fails ({why}). Leave it running: a node reads \
             renewed files by itself, and `tercet config check` lists its certificates."
        )
    })
}

impl Cluster<'_> {
    /// Returns the warnings of the nodes about their certificates.
    pub(super) fn certificate_cautions(&self) -> impl Iterator<Item = String> {
        self.known.iter().flat_map(|status| {
            let cautions = status
                .cautions
                .iter()
                .filter(|it| it.contains("certificate") && !super::cautions::is_of_catalog(it));
            cautions.map(|caution| format!("n{}: {caution}.", status.node))
        })
    }

    /// Raises the level if Raft works, but no client can connect to any node.
    pub(super) fn with_expiry(&self, (level, summary, findings): Diagnosis) -> Diagnosis {
        if level == NO_QUORUM || !self.known.iter().all(|status| status.unreachable_by_expiry) {
            return (level, summary, findings);
        }
        let nodes = names(self.known.iter().map(|status| status.node));
        (
            NO_QUORUM,
            format!("no client can connect to {nodes}: a certificate has expired"),
            findings,
        )
    }
}

#[cfg(test)]
mod tests {
    use crate::explain::explain;

    #[test]
    fn only_a_node_that_may_be_down_is_to_be_started() {
        for (why, may_be_down) in [
            ("tls-1:7101: connection refused", true),
            ("tls-1:7101 is not used, because its certificate has expired", false),
            ("received fatal alert: UnknownCA", false),
            ("the token has expired", false),
        ] {
            let said = explain(&[("tls-1:7101".to_owned(), Err(why.to_owned()))]);
            assert_eq!(said.findings[0].contains("Start it again"), may_be_down, "{why}");
        }
    }
}
