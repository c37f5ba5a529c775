//! Whether a node may serve a request, by the condition that its driver has published.

use std::time::{Duration, Instant};

use tercet_client::{ApiError, Outcome, Reason};
use tokio::sync::watch;

use crate::node::{NodeHandle, stopping};

/// The driver counts as stuck if it has published nothing for this long.
const STUCK_AFTER: Duration = Duration::from_secs(3);
/// The pause between two checks whether this node keeps up with the leader.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long such a check may take. An election fits into it, also on slow disks.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

/// The part of a node's diagnosis that requests depend on. It changes rarely.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Condition {
    /// Why clients should use another node; `None` if this one is ready.
    pub(crate) unready: Option<String>,
    /// The id of the cluster's first generation; `None` while the node has no log.
    pub(crate) origin: Option<u128>,
    /// The generation of the node's log; 0 while it has none.
    pub(crate) generation: u64,
    /// Why the node serves nothing.
    pub(crate) fenced: Option<String>,
    /// Whether its disk is full or takes no writes.
    pub(crate) has_disk_trouble: bool,
    pub(crate) knows_revocations: bool,
    pub(crate) is_stopping: bool,
    /// When the driver published this. A new time alone wakes nobody.
    pub(crate) at: Instant,
}

impl Condition {
    /// Returns the condition before the driver's first turn.
    pub(crate) fn starting() -> Self {
        Self {
            unready: Some("this node is starting".to_owned()),
            origin: None,
            generation: 0,
            fenced: None,
            has_disk_trouble: false,
            knows_revocations: false,
            is_stopping: false,
            at: Instant::now(),
        }
    }

    /// Returns a sentence if the driver is stuck.
    pub(crate) fn stuck(&self) -> Option<String> {
        let silence = self.at.elapsed();
        (silence > STUCK_AFTER)
            .then(|| format!("this node has done no work for {} s: restart it", silence.as_secs()))
    }

    /// Checks that this node belongs to the cluster that a client has named.
    pub(crate) fn check_cluster(&self, expected: u128) -> Result<(), ApiError> {
        match self.origin {
            Some(own) if own == expected => Ok(()),
            Some(own) => Err(ApiError::new(
                Reason::WrongCluster,
                format!(
                    "the request is for the cluster {expected:032x}, and this node belongs to \
                     {own:032x}: check the client's addresses (tercet explain)"
                ),
            )),
            None => Err(self.without_log()),
        }
    }

    /// Checks that this node's log is of the generation that a client has named.
    pub(crate) fn check_generation(&self, expected: u64) -> Result<(), ApiError> {
        match self.generation {
            0 => Err(self.without_log()),
            own if own == expected => Ok(()),
            own => Err(ApiError::new(
                Reason::WrongCluster,
                format!(
                    "the request is for generation {expected} of the cluster, and this node has \
                     generation {own}. A recovery gives sequence numbers to other records: compare what \
                     you have read with the log, and begin anew"
                ),
            )),
        }
    }

    fn without_log(&self) -> ApiError {
        match &self.fenced {
            Some(why) => ApiError::new(Reason::Quarantined, why),
            None => ApiError::new(Reason::NoLeader, "this node has not found its cluster yet"),
        }
    }
}

impl NodeHandle {
    /// Returns why clients should use another node, or `None` if this one is ready.
    pub(crate) fn unready(&self) -> Option<String> {
        let condition = self.condition.borrow();
        condition.stuck().or_else(|| condition.unready.clone())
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

    /// Returns a handle whose later reads fail unless they are of the present generation.
    pub(crate) fn in_this_generation(mut self) -> Self {
        let present = Some(self.condition.borrow().generation).filter(|number| *number > 0);
        self.generation = self.generation.or(present);
        self
    }

    /// Completes when the node begins to stop, or when `check` fails.
    pub(crate) fn until(
        &self,
        check: fn(&Self) -> Result<(), ApiError>,
    ) -> impl Future<Output = ApiError> + Send + use<> {
        let (node, mut changes) = (self.clone(), self.condition.clone());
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

/// Notices that a node falls behind while clients follow its log. A node that is cut off, or whose disk
/// is full or stalled, would otherwise look like a quiet log. One read barrier serves all clients.
#[derive(Clone, Debug)]
pub(crate) struct Freshness(watch::Sender<Option<ApiError>>);

impl Freshness {
    /// Starts the checks. They end when the node stops.
    pub(crate) fn start(node: NodeHandle) -> Self {
        let failures = watch::Sender::new(None);
        let (sender, stopped) = (failures.clone(), node.until(|_| Ok(())));
        let checks = async move {
            loop {
                tokio::time::sleep(CHECK_EVERY).await;
                if sender.receiver_count() == 0 {
                    continue;
                }
                // A leader of the paper's Raft answers INVALID until it has committed a record.
                if let Err(error) = node.read_barrier(Instant::now() + CHECK_TIMEOUT).await
                    && error.reason != Reason::Invalid
                {
                    let why = format!(
                        "this node does not keep up with a leader ({}): go on at another",
                        error.message
                    );
                    let error = ApiError::new(Reason::NoLeader, why);
                    sender.send_replace(Some(error.with_outcome(Outcome::NotAppended)));
                }
            }
        };
        tokio::spawn(async move {
            tokio::select! {
                () = checks => {}
                _ = stopped => {}
            }
        });
        Self(failures)
    }

    /// Completes with the error that must end a stream of this node's records. A local stream goes on
    /// while the node is behind.
    pub(crate) fn end_of_stream(
        &self,
        node: &NodeHandle,
        is_local: bool,
    ) -> impl Future<Output = ApiError> + Send + use<> {
        let (refused, failures) =
            (node.until(NodeHandle::check_reader), (!is_local).then(|| self.0.subscribe()));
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
