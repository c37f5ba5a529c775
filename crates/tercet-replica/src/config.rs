//! The configuration of a replica.

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_raft::{NodeId, Profile, Rules};
use tercet_streams::Retention;
use tercet_wal::WalOptions;

/// The configuration of a replica. It is fixed while the replica runs, except for what the lab
/// changes.
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// This node's slot.
    pub node: NodeId,
    /// The nodes that this one asks for its cluster, and itself. They are the members of a new
    /// cluster. The members of a running one are in its log.
    pub members: Vec<NodeId>,
    /// The peer addresses of nodes to which no entry of the log gives one.
    pub addresses: BTreeMap<NodeId, String>,
    /// Whether this node may form a new cluster of any size. Otherwise it has 1, 3, 5 or 7 nodes.
    pub forms_any_size: bool,
    /// Whether empty nodes form a new cluster without [an order](crate::Replica::order_forming).
    pub forms_unasked: bool,
    /// The origin of the cluster that this node belongs to. With it, the node never forms a cluster.
    pub cluster_id: Option<u128>,
    /// How long an empty node listens for the calls of a running cluster before it helps to form one.
    /// It must be longer than the pause between two calls.
    pub listens: Duration,
    /// The cluster's name.
    pub cluster_name: String,
    /// The variant of Raft that the node runs.
    pub profile: Profile,
    /// The rules that are switched off. Only the lab switches rules off.
    pub rules: Rules,
    /// The time between two heartbeats of a leader.
    pub heartbeat_interval: Duration,
    /// The shortest election timeout.
    pub election_timeout_min: Duration,
    /// The longest election timeout.
    pub election_timeout_max: Duration,
    /// Whether the election timer is paused from the start, for the lab.
    pub election_timer_frozen: bool,
    /// The seed from which election timeouts are drawn. With `None`, the incarnation is the seed.
    pub seed: Option<u64>,
    /// The maximum size of the entries in one message, in bytes. One entry is sent whatever its
    /// size.
    pub message_bytes_max: u64,
    /// The maximum size of the entries in flight to one peer, in bytes.
    pub inflight_bytes_max: u64,
    /// The maximum number of messages with entries in flight to one peer.
    pub inflight_messages_max: usize,
    /// The maximum size of the table of remembered requests, in bytes. The node recognises repeated
    /// requests by this table. When it is full, a leader refuses new keys and sessions.
    pub request_bytes_max: usize,
    /// The maximum size of a leader's uncommitted entries, in bytes.
    pub uncommitted_bytes_max: u64,
    /// The rate at which the scrubber reads old entries to find corrupt ones before a client needs
    /// them, in bytes per second. A very long log is read faster. With 0, there is no scrubber.
    pub scrub_bytes_per_second: u64,
    /// Whether a leader hands leadership over when its disk has become slow. Only the modern
    /// profile does.
    pub slow_disk_hand_over: bool,
    /// How much of the log this node keeps when it leads.
    pub retention: Retention,
    /// How long this node keeps the offsets of a group without members when it leads; `None` for ever.
    pub group_retention: Option<Duration>,
    /// The most keys that one pass of a compaction maps. Tests lower it, so that a stream needs several passes.
    pub compaction_keys_max: Option<usize>,
    /// The options of the write-ahead log.
    pub wal: WalOptions,
    /// The newest version of a cluster that this node speaks. Tests lower it to play an older program.
    pub version_max: u32,
}

impl ReplicaConfig {
    /// Returns the default configuration for a node of a cluster with these members.
    pub fn new(node: NodeId, members: Vec<NodeId>, cluster_name: String) -> Self {
        Self {
            node,
            members,
            addresses: BTreeMap::new(),
            forms_any_size: true,
            forms_unasked: true,
            cluster_id: None,
            listens: Duration::ZERO,
            cluster_name,
            profile: Profile::Modern,
            rules: Rules::default(),
            heartbeat_interval: Duration::from_millis(50),
            election_timeout_min: Duration::from_millis(150),
            election_timeout_max: Duration::from_millis(300),
            election_timer_frozen: false,
            seed: None,
            message_bytes_max: 1 << 20,
            inflight_bytes_max: 8 << 20,
            inflight_messages_max: 256,
            request_bytes_max: 128 << 20,
            uncommitted_bytes_max: 64 << 20,
            scrub_bytes_per_second: 1 << 20,
            slow_disk_hand_over: true,
            retention: Retention::default(),
            group_retention: None,
            compaction_keys_max: None,
            wal: WalOptions::default(),
            version_max: crate::VERSION_MAX,
        }
    }
}
