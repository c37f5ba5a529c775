//! The cluster that a backup reads from.

use std::fmt;
use std::time::{Duration, Instant};

use tercet_client::{Access, Client, v1};

/// The shortest time between two reports of success.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// How long a report may delay the backup.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// A client that outlives its certificate or token.
pub struct Source {
    pub(crate) client: Client,
    credentials: Box<dyn Fn() -> Option<Access> + Send + Sync>,
    reported: Option<Instant>,
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Source").field("client", &self.client).finish_non_exhaustive()
    }
}

impl Source {
    /// `credentials` reads their files again. It is called only when the present ones fail, because the
    /// nodes may learn of a new secret or authority later than this machine.
    pub fn new(client: Client, credentials: Box<dyn Fn() -> Option<Access> + Send + Sync>) -> Self {
        Self { client, credentials, reported: None }
    }

    /// Changes to other credentials. Returns whether there are any.
    pub(crate) fn renew(&mut self) -> bool {
        let access = (self.credentials)().filter(|access| Some(access) != self.client.access());
        let client =
            access.and_then(|it| Client::with_access(self.client.addresses(), Some(&it)).ok());
        client.map(|client| self.client = client).is_some()
    }

    /// Tells a node that the backup is durable up to the end of the log, for its metric. That a node has
    /// sent the entries says nothing of the destination.
    pub(crate) async fn report_stored(&mut self, last_index: u64) {
        if self.reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            self.reported = Some(Instant::now());
            let report = v1::ReadEntriesRequest {
                from_index: last_index + 1,
                follow_ms: None,
                report_stored: true,
            };
            // The backup is sound without it.
            let _ = tokio::time::timeout(REPORT_TIMEOUT, self.client.read_entries(report)).await;
        }
    }
}
