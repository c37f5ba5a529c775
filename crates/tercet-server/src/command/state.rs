//! The state of the node, as the driver publishes it. [`NodeProgress`] changes with every commit,
//! and [`Condition`] rarely.
//!
//! A recovery or a restore begins a new *generation* of the cluster, in which the same sequence
//! numbers may have other records. So a client can name the cluster and the generation that it has
//! read, and the checks here refuse it at any other.

use std::time::{Duration, Instant};

use tercet_client::{ApiError, Reason};

/// A summary of a node's state, published whenever it changes. Readers that wait for records watch
/// it, and so do submits that wait for a leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NodeProgress {
    /// The sequence number of the first record in the log.
    pub first_seq: u64,
    /// The sequence number after the last applied record.
    pub next_seq: u64,
    /// The current term.
    pub term: u64,
    /// The slot of the leader, if this node knows one.
    pub leader: Option<u8>,
    /// Whether this node takes part in the cluster: the cluster is formed and the node is not
    /// quarantined.
    pub serving: bool,
    /// Whether the node is shutting down.
    pub stopping: bool,
}

/// The driver counts as stuck if it has published nothing for this long.
const STUCK_AFTER: Duration = Duration::from_secs(3);

/// The part of a node's diagnosis that requests depend on. It changes rarely.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Condition {
    /// Why clients should use another node; `None` if this one is ready.
    pub(crate) unready: Option<String>,
    /// The id of the cluster's first generation; `None` while the node has no log.
    pub(crate) origin: Option<u128>,
    /// The generation of the node's log; 0 while it has none.
    pub(crate) generation: u64,
    /// The id of that generation.
    pub(crate) cluster_id: Option<u128>,
    /// The version of the cluster.
    pub(crate) version: u32,
    /// The node's term, if it leads.
    pub(crate) led_term: Option<u64>,
    /// Why the node serves nothing.
    pub(crate) fenced: Option<String>,
    /// Whether its disk is full or takes no writes.
    pub(crate) has_disk_trouble: bool,
    /// Whether the leader refuses records because of full disks, as far as this node knows.
    pub(crate) refuses_records: bool,
    /// Whether it has enough of the log to know which names of clients are revoked.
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
            cluster_id: None,
            version: tercet_replica::VERSION_MIN,
            led_term: None,
            fenced: None,
            has_disk_trouble: false,
            refuses_records: false,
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

    /// Checks that this node's generation has the id that a client has named, whole or in part.
    pub(crate) fn check_generation_id(
        &self,
        is_expected: impl FnOnce(u128) -> bool,
    ) -> Result<(), ApiError> {
        let own = self.cluster_id.ok_or_else(|| self.without_log())?;
        if is_expected(own) {
            return Ok(());
        }
        let why = format!(
            "the request is for another history of the cluster than this node's generation {}, which has \
             the id {own:032x}. Each restore or recovery gives sequence numbers to other records: compare \
             what you have read with the log, and begin anew",
            self.generation
        );
        Err(ApiError::new(Reason::WrongCluster, why))
    }

    fn without_log(&self) -> ApiError {
        match &self.fenced {
            Some(why) => ApiError::new(Reason::Quarantined, why),
            None => ApiError::new(Reason::NoLeader, "this node has not found its cluster yet"),
        }
    }
}
