//! [`NodeHandle`], through which every request reaches the driver. The driver owns the state of the
//! node, so a call sends it a [`DriverCommand`] with a channel for the answer, and waits:
//! `node.ask(deadline, |reply| DriverCommand::Status { reply })`. The files beside this one add
//! further methods.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tercet_client::{ApiError, Outcome, Reason, Sessions, v1};
use tercet_replica::{Record, Submitted};
use tercet_streams::{ClientName, Name, Start};
use tokio::sync::{mpsc, oneshot, watch};

use super::catalog::CachedTotals;
use super::cluster::clients::{Caller, Clients};
use super::groups::ages::AgeCache;
use super::turns::Turns;
use super::write::submit;
use super::write::tombstones::Placements;
use super::{Cursor, Mode};
use crate::budget::Budget;
use crate::command::{
    Condition, DriverCommand, MemoryClaim, NodeProgress, ReadSource, Reserved, StreamBounds,
    Submit, stopping,
};
use crate::history::History;
use crate::metrics::Metrics;
use crate::security::Guard;

/// No further attempt is started when less than this is left until the deadline. If the deadline
/// passed before the driver answered, the outcome of that attempt would be unknown. The error of
/// the previous attempt tells the caller more.
pub(crate) const LEAST_TIME: Duration = Duration::from_millis(20);

/// How long a list or a description waits for memory.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(30);

/// A handle to a running node. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct NodeHandle {
    /// Every request clones a handle, and threads contend for each reference count.
    pub(super) shared: Arc<Shared>,
    /// The generation of the log that the client of this handle has read, if it says so.
    pub(crate) generation: Option<u64>,
    /// The client for which this handle makes requests.
    pub(crate) client: ClientName,
    /// `None` if the request has not come over a socket.
    pub(crate) caller: Option<Arc<Caller>>,
    /// The client's share of the memory.
    pub(crate) budget: Budget,
}

/// The parts that all handles to a node have in common.
#[doc(hidden)]
#[derive(Debug)]
pub struct Shared {
    pub(crate) commands: mpsc::UnboundedSender<DriverCommand>,
    pub(crate) progress: watch::Receiver<NodeProgress>,
    pub(crate) condition: watch::Receiver<Condition>,
    /// The index up to which this node's catalog has seen the log. All entries up to it are
    /// committed.
    pub(crate) catalog_index: Arc<AtomicU64>,
    /// The driver notifies it while this node leads, and jobs wait for their dead letters.
    pub(crate) dead_jobs: Arc<tokio::sync::Notify>,
    /// Held during a scan of the catalog.
    pub(crate) scans: Turns,
    /// Held for each page of a scrape. So a write waits for one page, however many scrapers there
    /// are.
    pub(crate) scrapes: Arc<tokio::sync::Mutex<()>>,
    /// Held during a step of a search.
    pub(crate) searches: Turns,
    /// Held during the decompression of long input.
    pub(crate) decompressions: Turns,
    /// The last totals of a large catalog.
    pub(crate) totals: tokio::sync::Mutex<Option<CachedTotals>>,
    /// When the oldest unread records of consumers were appended.
    pub(crate) ages: AgeCache,
    /// By which rules keys came into their partitions, for the routing of tombstones.
    pub(crate) placements: Placements,
    /// Who writes and reads through this node.
    pub(crate) clients: Clients,
    /// What happened on this node lately.
    pub(crate) history: Arc<History>,
    pub(crate) metrics: Arc<Metrics>,
    /// See [`NodeHandle::sessions`].
    pub(crate) sessions: Mutex<BTreeMap<ClientName, Arc<[Sessions; 2]>>>,
    /// This node's slot.
    pub(crate) id: u8,
    /// The access control of the lab; `None` without `--lab`.
    #[cfg(feature = "lab")]
    pub(crate) lab: Option<crate::lab::LabAccess>,
    /// The check of clients.
    pub(crate) guard: Guard,
}

#[doc(hidden)]
impl std::ops::Deref for NodeHandle {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl NodeHandle {
    /// Returns the first handle to a node. Its client is anonymous.
    pub(crate) fn new(shared: Shared, budget: Budget) -> Self {
        let shared = Arc::new(shared);
        let client = ClientName::ANONYMOUS;
        Self { shared, generation: None, client, caller: None, budget }
    }

    /// Returns a handle that makes requests in the name of a client, within that client's share of
    /// the memory.
    pub(crate) fn for_client(mut self, client: &ClientName) -> Self {
        self.client = client.clone();
        self.budget = self.budget.share_of(client);
        self
    }

    /// Returns the sessions in which this node numbers the client's requests that have no name. The
    /// first is for requests that wait for a majority, the second for those that wait for every
    /// member. The second kind may wait for long. In a shared session, the log would have to
    /// remember all later requests meanwhile.
    pub(crate) fn sessions(&self) -> Arc<[Sessions; 2]> {
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(sessions.entry(self.client.clone()).or_default())
    }

    /// Writes an audit event to the node's output, and reports it to those who watch the node.
    pub(crate) fn audit(&self, client: &ClientName, text: String) {
        let from = self.caller.as_ref().map(tracing::field::display);
        tracing::info!(target: "audit", client = client.as_str(), from, "{text}");
        // A node that stops has nobody who watches it.
        let _ = self.commands.send(DriverCommand::Audit { client: client.clone(), text });
    }

    /// Returns this node's slot.
    pub fn id(&self) -> u8 {
        self.id
    }

    /// Appends records, on this node if it leads, otherwise by forwarding them to the leader.
    /// Retries through elections until the deadline. The request's name keeps the retries from
    /// appending twice.
    ///
    /// # Errors
    /// Every [`ApiError`] says whether the records were certainly not appended or whether that is
    /// unknown.
    pub async fn submit(&self, submit: Submit) -> Result<Submitted, ApiError> {
        submit::run(self, submit.into(), Instant::now(), &mut None).await
    }

    /// Opens a session of the log and returns its id.
    ///
    /// # Errors
    /// As [`Self::submit`]. No record was appended.
    pub async fn open_session(&self, deadline: Instant) -> Result<u128, ApiError> {
        submit::open_session(self, deadline).await
    }

    /// Waits until a read of this node's applied records is linearizable, at most until `deadline`.
    ///
    /// # Errors
    /// - `NO_LEADER` if no leader confirmed the read in time, or if this node is shutting down.
    /// - `QUARANTINED` if this node has lost its state and is not readmitted: ask another node.
    /// - `DEADLINE` if the deadline passed.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<(), ApiError> {
        self.ask_again(deadline, |reply| DriverCommand::Barrier { reply }).await?;
        // The node may have got another log in the meantime.
        self.check_generation()
    }

    /// Repeats a command until a leader is known, at most until `deadline`. The command must be a
    /// read, which is safe to repeat.
    pub(super) async fn ask_again<T>(
        &self,
        deadline: Instant,
        mut command: impl FnMut(oneshot::Sender<Result<T, ApiError>>) -> DriverCommand,
    ) -> Result<T, ApiError> {
        loop {
            let answer = self.ask(deadline, &mut command).await;
            match answer.map_err(|error| error.with_outcome(Outcome::NotAppended))? {
                // There is no leader yet, or the leader changed before it confirmed the read.
                Err(error) if error.reason == Reason::NoLeader => {
                    let until = deadline.min(Instant::now() + Duration::from_millis(10));
                    tokio::time::sleep_until(until.into()).await;
                    if Instant::now() + LEAST_TIME >= deadline {
                        return Err(error);
                    }
                }
                other => return other,
            }
        }
    }

    /// Returns committed records of this node from `from_seq` on: at most `limit` records, and
    /// about `bytes_max` bytes of values, but at least one record. The result is empty if the log
    /// ends before `from_seq`.
    ///
    /// # Errors
    /// - `TRIMMED`, with the first sequence number that is left, if the record is gone.
    /// - `OVERLOADED` while a record is corrupt on this disk and being repaired, or while clients
    ///   use all of the memory that they may: try again later.
    /// - `INTERNAL` if the log cannot be read.
    /// - `DEADLINE` if the driver does not answer within 30 seconds.
    /// - `NO_LEADER` if this node is shutting down.
    pub async fn read(
        &self,
        from_seq: u64,
        limit: u64,
        bytes_max: u64,
    ) -> Result<Vec<Record>, ApiError> {
        let cursor = Cursor::new(self.clone(), ReadSource::default(), Start::Seq(from_seq.max(1)));
        let page = cursor.with_pages(limit, bytes_max).read(Mode::local()).await?;
        Ok(page.records.into_iter().map(Record::from).collect())
    }

    /// Builds a list or a description within the client's budget. See [`MemoryClaim`].
    pub(crate) async fn reserved<T, F: Future<Output = Result<T, ApiError>>>(
        &self,
        deadline: Instant,
        attempt: impl Fn(MemoryClaim, Instant) -> F,
    ) -> Result<Reserved<T>, ApiError> {
        MemoryClaim::run(&self.budget, MEMORY_TIMEOUT, deadline, attempt).await
    }

    /// Finds the bounds of streams as this node has applied them. `None` stands for an unknown one.
    pub(crate) async fn bounds(
        &self,
        streams: Vec<Name>,
        deadline: Instant,
    ) -> Result<Vec<Option<StreamBounds>>, ApiError> {
        let bounds = self.ask(deadline, |reply| DriverCommand::Bounds { streams, reply }).await??;
        self.check_reader()?;
        Ok(bounds)
    }

    /// Returns a receiver that holds the node's latest progress and reports changes.
    pub fn progress(&self) -> watch::Receiver<NodeProgress> {
        self.progress.clone()
    }

    /// Returns how this node sees itself and its peers.
    ///
    /// # Errors
    /// `NO_LEADER` if the node is shutting down, `DEADLINE` if the driver does not answer within 5
    /// seconds.
    pub async fn status(&self) -> Result<v1::StatusResponse, ApiError> {
        self.ask(Instant::now() + Duration::from_secs(5), |reply| DriverCommand::Status { reply })
            .await
    }

    /// Returns the members, as far as this node's log knows them. Only a leader knows how far each
    /// of them is behind.
    ///
    /// # Errors
    /// As [`Self::status`].
    pub async fn members(&self) -> Result<v1::MembersResponse, ApiError> {
        self.ask(Instant::now() + Duration::from_secs(5), |reply| DriverCommand::Members { reply })
            .await
    }

    /// Returns the node's metrics.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    /// Sends a command to the driver and waits for the answer, at most until `deadline`.
    pub(crate) async fn ask<T>(
        &self,
        deadline: Instant,
        command: impl FnOnce(oneshot::Sender<T>) -> DriverCommand,
    ) -> Result<T, ApiError> {
        wait_for(self.send(command)?, deadline).await
    }

    /// Sends a command to the driver, and returns the channel of its answer.
    pub(super) fn send<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> DriverCommand,
    ) -> Result<oneshot::Receiver<T>, ApiError> {
        let (reply, answer) = oneshot::channel();
        self.commands.send(command(reply)).map_err(|_| stopping())?;
        Ok(answer)
    }
}

/// Waits for the driver's answer to a command.
pub(super) async fn wait_for<T>(
    answer: oneshot::Receiver<T>,
    deadline: Instant,
) -> Result<T, ApiError> {
    match tokio::time::timeout_at(deadline.into(), answer).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(_)) => Err(stopping().with_outcome(Outcome::Unknown)),
        Err(_) => Err(ApiError::new(Reason::Deadline, "no answer before the deadline")
            .with_outcome(Outcome::Unknown)),
    }
}
