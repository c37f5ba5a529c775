//! What a node says when its files are gone: which of them is the log, and what follows from the
//! loss.
//!
//! People take `values.log` for the log, and expect a node without a log to stand for election. The
//! program looks for the first words of these sentences, and adds what a class can try instead
//! (`tercet/src/serve/advice.rs`).

use tercet_replica::NoticeKind;

use super::Driver;

impl Driver<'_> {
    /// Explains the loss that a notice of this kind is about, if it is about one. The lab also gets
    /// the name of the scenario that shows such a loss.
    pub(super) fn explain_loss(&mut self, kind: NoticeKind) {
        let wal = || self.config.data.join("wal");
        let (text, scenario) = match kind {
            NoticeKind::ValuesRepaired => (
                format!(
                    "values.log was missing or differed from the log, so this node makes it again. It \
                     is only a copy of the committed values: the log is in {}",
                    wal().display()
                ),
                "log-deleted-trust",
            ),
            // A node without an identity learns of its loss only from its peers.
            NoticeKind::StateLost | NoticeKind::ClusterFormed if self.is_quarantined() => (
                format!(
                    "this node has an empty log in a cluster that exists already. It cannot know how \
                     it has voted, so it neither votes nor asks for votes until a leader has filled {}. \
                     If no leader comes, see tercet explain",
                    wal().display()
                ),
                "best-log-wins",
            ),
            NoticeKind::StateLost
            | NoticeKind::ClusterFormed
            | NoticeKind::TornTail
            | NoticeKind::UnknownValues
            | NoticeKind::Other => return,
        };
        tracing::info!("{text}");
        self.desk.lab.on_loss(text, scenario);
    }
}
