//! The options of `tercet serve`. [`crate::config`] merges them with the configuration file.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args as ClapArgs;
use clap::builder::BoolishValueParser;
use tercet_server::KafkaListener;
use tercet_text::{parse_duration, parse_size};

use crate::config::{
    parse_address, parse_cluster, parse_cluster_id, parse_listen, parse_listener,
    parse_offsets_retention, parse_partitions, parse_range, parse_retention_age,
    parse_retention_records, parse_retention_size,
};

#[derive(ClapArgs, Clone, Debug, Default)]
pub(crate) struct ServeArgs {
    /// Configuration file
    #[arg(long, env = "TERCET_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Number of this node [default: the one whose address in the cluster belongs to this machine]
    #[arg(long, env = "TERCET_ID")]
    pub(crate) id: Option<u8>,
    /// Data directory [default: for demo.toml, demo.data/n1 next to it]
    #[arg(long, env = "TERCET_DATA", value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// All nodes with their peer addresses: 1=host1:7201,2=host2:7201,3=host3:7201
    #[arg(long, env = "TERCET_CLUSTER", value_name = "ID=ADDR,…", value_parser = parse_cluster)]
    pub(crate) cluster: Option<BTreeMap<u8, String>>,
    /// Name of the cluster
    #[arg(long, env = "TERCET_CLUSTER_NAME", value_name = "NAME")]
    pub(crate) cluster_name: Option<String>,
    /// Id of the cluster, from `tercet members --toml`; with it, a node joins only that cluster,
    /// and refuses `tercet form`
    #[arg(long, env = "TERCET_CLUSTER_ID", value_name = "ID", value_parser = parse_cluster_id)]
    pub(crate) cluster_id: Option<u128>,
    /// Address to listen on for clients [default: that of the file with a secret or --insecure, else
    /// its port on 127.0.0.1; without one 127.0.0.1:7100]
    #[arg(long, env = "TERCET_LISTEN", value_name = "ADDR", value_parser = parse_listen)]
    pub(crate) listen: Option<SocketAddr>,
    /// Address to listen on for peers [default: this node's address in the cluster]
    #[arg(long, env = "TERCET_PEER_LISTEN", value_name = "ADDR", value_parser = parse_listen)]
    pub(crate) peer_listen: Option<SocketAddr>,
    /// Client address that other nodes and clients are given [default: the one listened on]
    #[arg(long, env = "TERCET_ADVERTISE", value_name = "ADDR", value_parser = parse_address)]
    pub(crate) advertise: Option<String>,
    /// Address to listen on for Kafka clients, such as 127.0.0.1:9092 [default: none]
    #[arg(long, env = "TERCET_KAFKA_LISTEN", value_name = "ADDR", value_parser = parse_listen)]
    pub(crate) kafka_listen: Option<SocketAddr>,
    /// Address that Kafka clients are given for this node [default: the one listened on, with the host
    /// of --advertise if that stands for it]
    #[arg(long, env = "TERCET_KAFKA_ADVERTISE", value_name = "ADDR", value_parser = parse_address)]
    pub(crate) kafka_advertise: Option<String>,
    /// Whether all nodes advertise that address, where a proxy passes each connection to the leader [default: false]
    #[arg(long, env = "TERCET_KAFKA_SHARED", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", value_parser = BoolishValueParser::new())]
    pub(crate) kafka_shared: Option<bool>,
    /// Further listeners for Kafka clients, each with its name, the address to listen on and the one that
    /// its clients are given: host=0.0.0.0:19092/localhost:9092. Append /shared if all nodes have that one
    #[arg(long, env = "TERCET_KAFKA_LISTENERS", value_delimiter = ',', value_name = "NAME=ADDR/ADDR,…", value_parser = parse_listener)]
    pub(crate) kafka_listeners: Vec<KafkaListener>,
    /// Whether a topic is created when a Kafka client first uses it [default: true]
    #[arg(long, env = "TERCET_KAFKA_AUTO_CREATE_TOPICS", value_name = "BOOL", value_parser = BoolishValueParser::new())]
    pub(crate) kafka_auto_create_topics: Option<bool>,
    /// Partitions of a topic that is created by use, or without a number [default: 1]
    #[arg(long, env = "TERCET_KAFKA_PARTITIONS", value_name = "N", value_parser = parse_partitions)]
    pub(crate) kafka_partitions: Option<u32>,
    /// Age from which a topic that is created by use deletes records, such as 7d [default: all are kept]
    #[arg(long, env = "TERCET_KAFKA_RETENTION_AGE", value_name = "TIME", value_parser = parse_retention_age)]
    pub(crate) kafka_retention_age: Option<Duration>,
    /// Size above which each partition of such a topic deletes its oldest records, such as 1GiB
    #[arg(long, env = "TERCET_KAFKA_RETENTION_SIZE", value_name = "SIZE", value_parser = parse_retention_size)]
    pub(crate) kafka_retention_size: Option<u64>,
    /// How long the first rebalance of a consumer group waits for further members [default: 300ms]
    #[arg(long, env = "TERCET_KAFKA_INITIAL_REBALANCE_DELAY", value_name = "TIME", value_parser = parse_duration)]
    pub(crate) kafka_initial_rebalance_delay: Option<Duration>,
    /// Time after which the offsets of a consumer group without members expire, such as 7d [default:
    /// never]
    #[arg(long, env = "TERCET_KAFKA_OFFSETS_RETENTION", value_name = "TIME", value_parser = parse_offsets_retention)]
    pub(crate) kafka_offsets_retention: Option<Duration>,
    /// Whether Kafka's consumers get a batch with the compression of its producer [default: true]
    #[arg(long, env = "TERCET_KAFKA_SERVE_COMPRESSED", value_name = "BOOL", value_parser = BoolishValueParser::new())]
    pub(crate) kafka_serve_compressed: Option<bool>,
    /// Longest transaction.timeout.ms of a Kafka producer; Flink asks for 1h [default: 15m]
    #[arg(long, env = "TERCET_KAFKA_TRANSACTION_TIMEOUT_MAX", value_name = "TIME", value_parser = parse_duration)]
    pub(crate) kafka_transaction_timeout_max: Option<Duration>,
    /// Origins (scheme, host and port) whose web pages may use this node; requests may also address
    /// the node by the host names of these origins
    #[arg(long, env = "TERCET_ORIGINS", value_delimiter = ',', value_name = "ORIGIN,…")]
    pub(crate) origins: Vec<String>,
    /// Listen beyond this machine without a secret: anyone who can reach the node can read, append,
    /// and pretend to be a node
    #[arg(long, env = "TERCET_INSECURE", value_parser = BoolishValueParser::new())]
    pub(crate) insecure: bool,
    /// Interval between the heartbeats of a leader, such as 50ms
    #[arg(long, env = "TERCET_HEARTBEAT", value_name = "TIME", value_parser = parse_duration)]
    pub(crate) heartbeat: Option<Duration>,
    /// Range of the election timeout, such as 150ms..300ms
    #[arg(long, env = "TERCET_ELECTION", value_name = "MIN..MAX", value_parser = parse_range)]
    pub(crate) election: Option<(Duration, Duration)>,
    /// Size of a segment of the log, such as 64MiB
    #[arg(long, env = "TERCET_SEGMENT", value_name = "SIZE", value_parser = parse_size)]
    pub(crate) segment: Option<u64>,
    /// Disk space to keep free, such as 64MiB
    #[arg(long, env = "TERCET_DISK_RESERVE", value_name = "SIZE", value_parser = parse_size)]
    pub(crate) disk_reserve: Option<u64>,
    /// Age from which the leader deletes records, such as 7d [default: all are kept]
    #[arg(long, env = "TERCET_RETENTION_AGE", value_name = "TIME", value_parser = parse_retention_age)]
    pub(crate) retention_age: Option<Duration>,
    /// Size of the log above which the leader deletes the oldest records, such as 10GiB
    #[arg(long, env = "TERCET_RETENTION_SIZE", value_name = "SIZE", value_parser = parse_retention_size)]
    pub(crate) retention_size: Option<u64>,
    /// Number of the latest records that the leader keeps
    #[arg(long, env = "TERCET_RETENTION_RECORDS", value_name = "N", value_parser = parse_retention_records)]
    pub(crate) retention_records: Option<u64>,
    /// How long the driver thread polls for more work before it sleeps; 0us disables polling
    /// [default: 50us]
    #[arg(long, env = "TERCET_BUSY_POLL", value_name = "TIME", value_parser = parse_duration)]
    pub(crate) busy_poll: Option<Duration>,
    /// Print events in the plain sentences of a lab class ("node1 is now the leader.")
    #[arg(long, env = "TERCET_CLASSIC", value_parser = BoolishValueParser::new())]
    pub(crate) classic: bool,
    /// With --classic: print each heartbeat, too
    #[arg(long, requires = "classic")]
    pub(crate) show_heartbeats: bool,
    /// Allow anyone who has the lab's secret to stop this node, cut its links and delete its log;
    /// the secret is TERCET_LAB_TOKEN, or else that of this user
    #[arg(long, env = "TERCET_LAB", value_parser = BoolishValueParser::new())]
    pub(crate) lab: bool,
    /// Lab: variant of Raft, modern or paper (Figure 2 only)
    #[arg(long, requires = "lab", value_parser = ["modern", "paper"], default_value = "modern", hide_short_help = true)]
    pub(crate) lab_profile: String,
    /// Lab: rules of the protocol to break, such as commit-old-terms,no-pre-vote
    #[arg(
        long,
        requires = "lab",
        default_value = "",
        value_name = "RULES",
        hide_short_help = true
    )]
    pub(crate) lab_broken_rules: String,
    /// Lab: election timers fire only on command
    #[arg(long, requires = "lab", hide_short_help = true)]
    pub(crate) lab_frozen_timers: bool,
    /// Lab: initial rule of the gate that filters messages to peers, such as "cut 2"
    #[arg(long, requires = "lab", value_name = "RULE", hide = true)]
    pub(crate) lab_gate: Vec<String>,
    /// For a node that a parent process runs: stop when standard input ends, and form a new cluster unasked
    #[arg(long, hide = true)]
    pub(crate) stop_with_stdin: bool,
    /// Whether `tercet node` runs this node, which then forms a new cluster unasked.
    #[arg(skip)]
    pub(crate) is_of_class: bool,
}
