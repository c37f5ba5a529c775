//! The configuration of a world.

use std::time::Duration;

use tercet_raft::{NodeId, Profile, Rules};
use tercet_streams::Retention;
use tercet_wal::WalOptions;

/// The free space, in bytes, below which a disk counts as full.
const RESERVE_BYTES: u64 = 1 << 20;

/// The configuration of a world.
#[derive(Clone, Debug)]
pub struct WorldConfig {
    /// The number of nodes. They are n1 to nN.
    pub nodes: u8,
    /// How many of them, the last ones, are no members of the cluster at its beginning.
    pub spares: u8,
    /// Whether empty nodes form a cluster without [an order](super::World::order_forming).
    pub forms_unasked: bool,
    /// The variant of Raft that the nodes run.
    pub profile: Profile,
    /// The rules of Raft that are broken on purpose.
    pub rules: Rules,
    /// Whether election timers are frozen from the start.
    pub timers_frozen: bool,
    /// The seed of all randomness.
    pub seed: u64,
    /// The interval between two heartbeats of a leader.
    pub heartbeat_interval: Duration,
    /// The shortest election timeout.
    pub election_timeout_min: Duration,
    /// The longest election timeout.
    pub election_timeout_max: Duration,
    /// The shortest time that a message takes.
    pub latency: Duration,
    /// The most that is added to `latency`, at random for each message.
    pub jitter: Duration,
    /// The time that a disk takes for a sync or a read.
    pub sync: Duration,
    /// The time that a background job takes, such as a write of `values.log`.
    pub job: Duration,
    /// How much of its log a leader keeps.
    pub retention: Retention,
    /// How long the offsets of a group without members stay.
    pub group_retention: Option<Duration>,
    /// The most keys of one pass of a compaction, if that is fewer than in a server.
    pub compaction_keys_max: Option<usize>,
    /// The size of a segment. With 0 it is as small as possible, so that even a short run fills several.
    pub segment_bytes: u64,
    /// The size of the latest entries that stay in memory.
    pub tail_bytes: usize,
    /// The maximum size of the entries in one message.
    pub message_bytes_max: u64,
    /// The maximum size of a leader's uncommitted entries.
    pub uncommitted_bytes_max: u64,
}

impl WorldConfig {
    /// Returns the configuration of a usual cluster with this number of nodes.
    pub const fn new(nodes: u8, seed: u64) -> Self {
        Self {
            nodes,
            spares: 0,
            forms_unasked: true,
            profile: Profile::Modern,
            rules: Rules {
                commit_old_terms: false,
                truncate_always: false,
                ignore_log_in_votes: false,
                speak_before_durable: false,
                trust_wiped: false,
                no_pre_vote: false,
                no_check_quorum: false,
                changes_at_once: false,
                change_before_own_commit: false,
            },
            timers_frozen: false,
            seed,
            heartbeat_interval: Duration::from_millis(50),
            election_timeout_min: Duration::from_millis(150),
            election_timeout_max: Duration::from_millis(300),
            latency: Duration::from_micros(200),
            jitter: Duration::from_micros(100),
            sync: Duration::from_micros(150),
            job: Duration::ZERO,
            retention: Retention { age: None, bytes: None, records: None },
            group_retention: None,
            compaction_keys_max: None,
            segment_bytes: 0,
            tail_bytes: 64 << 10,
            message_bytes_max: 1 << 20,
            uncommitted_bytes_max: 64 << 20,
        }
    }

    /// Returns the ids of the nodes, n1 first.
    pub fn node_ids(&self) -> Vec<NodeId> {
        (1..=self.nodes).map(|slot| NodeId::new(slot).expect("1 to 7")).collect()
    }

    /// Returns the ids of the nodes with which the cluster begins.
    pub fn founders(&self) -> Vec<NodeId> {
        let mut founders = self.node_ids();
        founders.truncate(usize::from(self.nodes - self.spares));
        founders
    }

    /// Returns the log options of every node.
    pub const fn wal(&self) -> WalOptions {
        WalOptions {
            segment_bytes: self.segment_bytes,
            log_id: 0,
            reserve_bytes: RESERVE_BYTES,
            tail_bytes: self.tail_bytes,
        }
    }
}
