//! Whether a node may serve a request, by the condition that its driver has published. There are
//! three reasons why it may not give records to a client:
//!
//! - It is *fenced*: it serves nothing.
//! - Its log is of another *generation* than the client has read. A recovery or a restore begins a
//!   new one, in which the same sequence numbers may have other records.
//! - It lacks a part of the log, and so cannot know whether the client's name is revoked.
//!
//! `Freshness` also ends the reads that follow a stream when the node falls behind its leader.

use std::time::{Duration, Instant};

use tercet_client::{ApiError, Outcome, Reason};
use tokio::sync::watch;

use crate::command::stopping;
use crate::service::NodeHandle;

/// The pause between two checks whether this node keeps up with the leader.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long such a check may take. An election fits into it, also on slow disks.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a leader may take to be confirmed for a probe.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

impl NodeHandle {
    /// Returns why clients should use another node, or `None` if this one is ready.
    pub(crate) fn unready(&self) -> Option<String> {
        let condition = self.condition.borrow();
        condition.stuck().or_else(|| condition.unready.clone())
    }

    /// Checks that a proxy should send all clients here. A leader with a full disk passes: it
    /// serves reads, and commits the deletions that free the disk.
    pub(crate) async fn check_leader(&self) -> Result<(), String> {
        let leads = || {
            let leader = self.progress.borrow().leader;
            if leader == Some(self.id()) {
                Ok(())
            } else {
                Err("this node does not lead".to_owned())
            }
        };
        leads()?;
        // After a pause, it may not know yet that it is deposed.
        self.read_barrier(Instant::now() + LEADER_TIMEOUT).await.map_err(|error| error.message)?;
        leads()
    }

    /// Checks the generation that this handle's client has named, if it has.
    pub(crate) fn check_generation(&self) -> Result<(), ApiError> {
        self.generation
            .map_or(Ok(()), |expected| self.condition.borrow().check_generation(expected))
    }

    /// Checks that this node may tell this handle's client what happens on it.
    pub(crate) fn check_revocations(&self) -> Result<(), ApiError> {
        if self.client.is_anonymous() || self.condition.borrow().knows_revocations {
            return Ok(());
        }
        let why = "this node lacks a part of the log, and cannot know who is revoked: ask another";
        Err(ApiError::new(Reason::Quarantined, why))
    }

    /// Checks that this node may give records to this handle's client.
    pub(crate) fn check_reader(&self) -> Result<(), ApiError> {
        if let Some(why) = &self.condition.borrow().fenced {
            return Err(ApiError::new(Reason::Quarantined, why));
        }
        self.check_generation()?;
        self.check_revocations()
    }

    /// Returns the generation of the node's log, if it has one.
    pub(crate) fn present_generation(&self) -> Option<u64> {
        Some(self.condition.borrow().generation).filter(|number| *number > 0)
    }

    /// Returns a handle whose later reads fail unless they are of the present generation.
    pub(crate) fn in_this_generation(mut self) -> Self {
        self.generation = self.generation.or_else(|| self.present_generation());
        self
    }

    /// Completes when the node begins to stop, or when `check` fails.
    pub(crate) fn until(
        &self,
        check: fn(&Self) -> Result<(), ApiError>,
    ) -> impl Future<Output = ApiError> + Send + use<> {
        let node = self.clone();
        let mut changes = self.condition.clone();
        async move {
            while !changes.borrow_and_update().is_stopping {
                if let Err(error) = check(&node) {
                    return error;
                }
                if changes.changed().await.is_err() {
                    break;
                }
            }
            stopping()
        }
    }
}

/// Notices that a node falls behind while clients follow its log. A node that is cut off, or whose
/// disk is full or stalled, would otherwise look like a quiet log. One read barrier serves all
/// clients.
#[derive(Clone, Debug)]
pub(crate) struct Freshness(watch::Sender<Option<ApiError>>);

impl Freshness {
    /// Starts the checks. They end when the node stops.
    pub(crate) fn start(node: NodeHandle) -> Self {
        let failures = watch::Sender::new(None);
        let stopped = node.until(|_| Ok(()));
        let checks = Self::check_for_ever(node, failures.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = checks => {}
                _ = stopped => {}
            }
        });
        Self(failures)
    }

    /// Tries a read barrier now and then, while anyone listens, and sends each failure.
    async fn check_for_ever(node: NodeHandle, failures: watch::Sender<Option<ApiError>>) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if failures.receiver_count() == 0 {
                continue;
            }
            // A leader that runs Raft as in the paper, without an entry at the start of its term,
            // answers INVALID until it has committed a record. That is no failure of this node.
            if let Err(error) = node.read_barrier(Instant::now() + CHECK_TIMEOUT).await
                && error.reason != Reason::Invalid
            {
                let why = format!(
                    "this node does not keep up with a leader ({}): go on at another",
                    error.message
                );
                let error = ApiError::new(Reason::NoLeader, why);
                failures.send_replace(Some(error.with_outcome(Outcome::NotAppended)));
            }
        }
    }

    /// Completes with the error that must end a stream of this node's records. A local stream goes
    /// on while the node is behind.
    pub(crate) fn end_of_stream(
        &self,
        node: &NodeHandle,
        is_local: bool,
    ) -> impl Future<Output = ApiError> + Send + use<> {
        let refused = node.until(NodeHandle::check_reader);
        let failures = (!is_local).then(|| self.0.subscribe());
        let behind = async move {
            let mut failures = failures?;
            failures.changed().await.ok()?;
            failures.borrow().clone()
        };
        async move {
            tokio::select! {
                error = refused => error,
                Some(error) = behind => error,
            }
        }
    }
}
