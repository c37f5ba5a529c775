//! The configuration of a node: plain data that is checked once. The binary reads it from flags,
//! the environment and a file.

mod kafka;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use axum::http::uri::Authority;
use tercet_streams::Retention;
use tokio::sync::watch;

use crate::peer::frame::FRAME_BYTES_MAX;
use crate::security::{Security, Trust};

#[cfg(feature = "lab")]
use crate::lab::LabConfig;

pub(crate) use self::kafka::KafkaAddresses;
pub use self::kafka::{KafkaListener, KafkaOptions};

/// The configuration of a node. [`ServerOptions`] has further settings.
// Programs may name all fields in a literal, so a new setting belongs into `ServerOptions`.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// The name of the cluster. Nodes of clusters with different names refuse each other.
    pub cluster_name: String,
    /// The slot of this node, from 1 to 63.
    pub node: u8,
    /// The peer addresses (`host:port`) of the members, including this node, by slot. The nodes of
    /// a new cluster must have the same ones. A node that is added later needs its own address, and
    /// that of at least one member.
    pub members: BTreeMap<u8, String>,
    /// The data directory.
    pub data: PathBuf,
    /// The address on which this node listens for clients.
    pub listen: SocketAddr,
    /// The address of this node's client port as it is announced to others; by default `listen`.
    pub advertise: Option<String>,
    /// The address on which this node listens for peers; by default its own address in `members`.
    pub peer_listen: Option<SocketAddr>,
    /// Whether to allow addresses other than loopback without TLS.
    pub insecure: bool,
    /// The secrets and certificates. With them, nodes and clients use TLS and must prove who they
    /// are.
    pub security: Security,
    /// A channel on which the running node gets new secrets and certificates.
    pub security_changes: Option<watch::Receiver<Security>>,
    /// The timing of the protocol.
    pub timing: Timing,
    /// The limits on what clients may ask for.
    pub limits: Limits,
    /// How long the driver thread polls for more inputs after one has arrived, before it sleeps. At
    /// most [`BUSY_POLL_MAX`]; zero means no polling. Other threads that are ready to run take
    /// precedence.
    pub busy_poll: Duration,
    /// The size of a segment of the write-ahead log, in bytes.
    pub segment_bytes: u64,
    /// New records are refused when the disk has less free space than this, in bytes.
    pub disk_reserve_bytes: u64,
    /// How much of the log this node keeps when it leads. The other nodes follow it.
    pub retention: Retention,
    /// The origins of web pages that may use this node, such as `https://app.example`. Pages of the
    /// nodes themselves are always allowed. The hosts in this list are also accepted as names of
    /// this node.
    pub origins: Vec<String>,
    /// The configuration of the lab; `None` without `--lab`.
    #[cfg(feature = "lab")]
    pub lab: Option<LabConfig>,
    /// Output in the wording of a Raft lab class, if it is wanted.
    #[cfg(feature = "lab")]
    pub classic: Option<ClassicOutput>,
    /// The seed of the random election timeouts; by default derived from the node's incarnation.
    pub seed: Option<u64>,
}

/// Further settings of a node, for [`Node::start_with`](crate::Node::start_with) and
/// [`run_with`](crate::run_with). Begin with the default, and set its fields.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ServerOptions {
    /// The id of the cluster, as `tercet members --toml` prints it. With it, a node with an empty
    /// directory joins that cluster and never forms one, and a directory of another cluster is
    /// refused.
    pub cluster_id: Option<u128>,
    /// Whether empty nodes form a new cluster without
    /// [`Client::form`](tercet_client::Client::form). That begins a second log if all disks are
    /// missing. By default they do only if all members are on loopback.
    pub forms_unasked: Option<bool>,
    /// The command that a node advises while it waits to be formed; by default `tercet form`.
    pub form_command: Option<String>,
    /// The address on which this node listens for Kafka's clients; `None` if it serves none.
    pub kafka_listen: Option<SocketAddr>,
    /// The address that these clients are given for this node. By default it is `kafka_listen`,
    /// with the host of the client port's address if that stands for it.
    pub kafka_advertise: Option<String>,
    /// The further settings for these clients.
    pub kafka: KafkaOptions,
}

impl ServerOptions {
    /// Does for these settings what [`ServerConfig::check`] does.
    pub fn check(&self, config: &ServerConfig) -> Vec<Mistake> {
        self.check_kafka(config)
    }

    pub(crate) fn forms_unasked(&self, config: &ServerConfig) -> bool {
        self.forms_unasked.unwrap_or_else(|| config.is_on_one_machine())
    }
}

/// The output of a node in the wording of a Raft lab class.
#[derive(Clone, Debug)]
pub struct ClassicOutput {
    /// The channel for the lines. The node drops it at its end.
    pub lines: SyncSender<String>,
    /// Whether there is a line for each heartbeat.
    pub heartbeats: bool,
}

/// The longest time of busy polling. With more, a node would be awake for most of the time between
/// two heartbeats.
pub const BUSY_POLL_MAX: Duration = Duration::from_millis(5);

/// The size of the smallest append in a stream, which is one record without a value.
pub(crate) const APPEND_BYTES_MIN: u64 = 313;

/// The timing of the protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timing {
    /// The interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// The shortest election timeout; at least two heartbeat intervals.
    pub election_min: Duration,
    /// The longest election timeout.
    pub election_max: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(150),
            election_max: Duration::from_millis(300),
        }
    }
}

/// The limits on what clients may ask for. Larger requests are refused before they use memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The largest value, in bytes.
    pub value_bytes_max: usize,
    /// The largest request, in bytes: the sum of all its values.
    pub request_bytes_max: usize,
    /// The most records in a request.
    pub request_records_max: usize,
    /// The most client connections at a time. It is lowered if the process may not open as many
    /// files.
    pub connections_max: usize,
    /// The most bytes that clients use at a time: arriving requests, uncommitted submits, records
    /// that were read, and answers that are not sent yet.
    pub inflight_bytes_max: usize,
    /// How long a request may take if the client gives no deadline.
    pub deadline_default: Duration,
    /// The most memory for the request keys and sessions that a node remembers, in bytes.
    pub key_memory_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            value_bytes_max: 1 << 20,
            request_bytes_max: 8 << 20,
            request_records_max: 10_000,
            connections_max: 4096,
            inflight_bytes_max: 64 << 20,
            deadline_default: Duration::from_secs(10),
            key_memory_bytes: 128 << 20,
        }
    }
}

impl Limits {
    /// Returns the size of the largest request in any protocol, including the framing of its
    /// values.
    pub(crate) fn message_bytes_max(&self) -> usize {
        // It allows 8 bytes for each record, and 64 KiB for the rest of the message.
        let framing = self.request_records_max.saturating_mul(8).saturating_add(64 << 10);
        self.request_bytes_max.saturating_add(framing)
    }
}

impl ServerConfig {
    /// Returns the configuration of this node, with default values for everything else. `members`
    /// has the peer addresses of all nodes by slot, and `listen` is for clients.
    pub fn new<A: Into<String>>(
        node: u8,
        members: impl IntoIterator<Item = (u8, A)>,
        data: impl Into<PathBuf>,
        listen: impl Into<SocketAddr>,
    ) -> Self {
        Self {
            cluster_name: "tercet".to_owned(),
            node,
            members: members.into_iter().map(|(slot, address)| (slot, address.into())).collect(),
            data: data.into(),
            listen: listen.into(),
            advertise: None,
            peer_listen: None,
            insecure: false,
            security: Security::default(),
            security_changes: None,
            timing: Timing::default(),
            limits: Limits::default(),
            busy_poll: Duration::from_micros(50),
            segment_bytes: 64 << 20,
            disk_reserve_bytes: 64 << 20,
            retention: Retention::default(),
            origins: Vec::new(),
            #[cfg(feature = "lab")]
            lab: None,
            #[cfg(feature = "lab")]
            classic: None,
            seed: None,
        }
    }

    /// Returns the address of the client port as it is announced to clients and other nodes.
    pub(crate) fn client_address(&self) -> String {
        self.advertise.clone().unwrap_or_else(|| self.listen.to_string())
    }

    /// Returns the address on which this node listens for peers, unless it is a host name.
    fn peer_socket(&self) -> Option<SocketAddr> {
        self.peer_listen.or_else(|| self.members.get(&self.node)?.parse().ok())
    }

    /// Returns whether only this machine can reach the peer port.
    pub(crate) fn has_local_peers(&self) -> bool {
        self.peer_socket().is_some_and(|address| address.ip().is_loopback())
    }

    fn is_on_one_machine(&self) -> bool {
        self.members.values().all(|address| is_local(address))
    }

    /// Returns the lab's secret if it is all that guards a node with members on other machines.
    /// Peers then need it, and so do clients for all but reading and appending.
    pub(crate) fn lab_secret(&self) -> Option<&str> {
        #[cfg(feature = "lab")]
        if let Some(lab) = &self.lab
            && !self.insecure
            && !self.security.covers_clients()
            && !self.security.covers_peers()
            && !self.is_on_one_machine()
        {
            return Some(&lab.token);
        }
        None
    }

    /// Returns why this node must not listen for peers on this address, if there is a reason.
    pub(crate) fn check_peer_address(&self, address: SocketAddr) -> Option<String> {
        let is_guarded = self.security.covers_peers() || self.lab_secret().is_some();
        let is_open = !address.ip().is_loopback() && !is_guarded && !self.insecure;
        is_open.then(|| {
            format!(
                "listening for peers on {address} lets anyone who can reach it pretend to be a node: \
                 give all nodes one secret (`tercet init` writes a file with it), or say --insecure \
                 (insecure = true) on a network that you trust"
            )
        })
    }

    /// Returns why this node must not listen for clients on this address, if there is a reason.
    fn check_client_address(&self, address: SocketAddr) -> Option<String> {
        let is_guarded = self.security.covers_clients() || self.lab_secret().is_some();
        let is_open = !address.ip().is_loopback() && !is_guarded && !self.insecure;
        is_open.then(|| {
            format!(
                "listening on {address} lets anyone who can reach it read and append: give all nodes one \
                 secret (`tercet init` writes a file with it), listen on 127.0.0.1, or say --insecure \
                 (insecure = true) on a network that you trust"
            )
        })
    }

    /// Checks everything that can be checked before a file or a port is opened. Returns all
    /// mistakes.
    pub fn check(&self) -> Vec<Mistake> {
        let mut mistakes = Vec::new();
        self.check_members(&mut mistakes);
        self.check_timing(&mut mistakes);
        #[cfg(feature = "lab")]
        self.check_lab(&mut mistakes);
        self.check_sizes(&mut mistakes);
        self.check_security(&mut mistakes);
        self.check_advertised(&mut mistakes);
        mistakes
    }

    fn check_members(&self, mistakes: &mut Vec<Mistake>) {
        let mut found = |settings, why: String| mistakes.push(Mistake { settings, why });
        let count = self.members.len();
        if !self.members.contains_key(&self.node) {
            let why = format!("node {} is not in the list of members", self.node);
            found(&["node.id", "cluster.node"], why);
        }
        if count > 15 {
            let why = format!("a cluster has at most 15 members; the list of members has {count}");
            found(&["cluster.node"], why);
        }
        if let Some(slot) = self.members.keys().find(|slot| **slot == 0 || **slot > 63) {
            let why = format!("node ids go from 1 to 63; the list of members has {slot}");
            found(&["cluster.node"], why);
        }
        let addresses: std::collections::BTreeSet<_> = self.members.values().collect();
        if addresses.len() != count {
            found(&["cluster.node"], "two members have the same peer address".to_owned());
        }
        if let Some(address) = self.members.values().find(|address| is_unspecified(address)) {
            let why = format!(
                "no node can connect to {address}: give each member the address of its machine, and \
                 let this node listen on all addresses with peer_listen = \"{address}\""
            );
            found(&["cluster.node"], why);
        }
        if self.cluster_name.is_empty() || self.cluster_name.len() > 64 {
            found(&["cluster.name"], "the cluster's name has 1 to 64 characters".to_owned());
        }
    }

    fn check_timing(&self, mistakes: &mut Vec<Mistake>) {
        let mut found = |settings, why: String| mistakes.push(Mistake { settings, why });
        let Timing { heartbeat, election_min, election_max } = self.timing;
        if heartbeat.is_zero() || heartbeat * 2 > election_min || election_min > election_max {
            let why = format!(
                "timing: at least two heartbeats ({heartbeat:?}) must fit into the shortest election \
                 timeout ({election_min:?}), and that must not exceed the longest ({election_max:?})"
            );
            found(&["timing.heartbeat", "timing.election"], why);
        }
        if self.busy_poll > BUSY_POLL_MAX {
            let why = format!(
                "busy polling for {:?}: at most {BUSY_POLL_MAX:?} (0 for none)",
                self.busy_poll
            );
            found(&["node.busy_poll"], why);
        }
    }

    #[cfg(feature = "lab")]
    fn check_lab(&self, mistakes: &mut Vec<Mistake>) {
        if self.lab.as_ref().is_some_and(|lab| lab.token.len() < 8) {
            let why = "anyone who knows the lab's secret can cut this node off and delete its log: \
                       set TERCET_LAB_TOKEN to 8 characters at least";
            mistakes.push(Mistake { settings: &[], why: why.to_owned() });
        }
    }

    fn check_sizes(&self, mistakes: &mut Vec<Mistake>) {
        let mut found = |settings, why: String| mistakes.push(Mistake { settings, why });
        if self.limits.message_bytes_max() > FRAME_BYTES_MAX {
            let why = format!(
                "a request of {} bytes in {} records does not fit into the {FRAME_BYTES_MAX} bytes that a \
                 node sends another at a time: lower limits.request (15MiB fits) or limits.records",
                self.limits.request_bytes_max, self.limits.request_records_max
            );
            found(&["limits.request", "limits.records"], why);
        }
        let least = 4 * self.segment_bytes;
        if self.retention.bytes.is_some_and(|bytes| bytes < least) {
            let smaller = if self.segment_bytes > 1 << 20 { ", or make them smaller" } else { "" };
            let why = format!(
                "only whole files of the log are deleted, of {} MiB each (storage.segment): allow the log \
                 four of them, {} MiB{smaller}",
                self.segment_bytes >> 20,
                least >> 20
            );
            found(&["retention.size", "storage.segment"], why);
        }
    }

    fn check_security(&self, mistakes: &mut Vec<Mistake>) {
        let mut found = |settings, why: String| mistakes.push(Mistake { settings, why });
        if let Some(origin) = self.origins.iter().find(|origin| !is_origin(origin)) {
            let why = format!(
                "\"{origin}\" is no origin: that is a scheme, a host and perhaps a port, such as \
                 https://app.example"
            );
            found(&["api.origins"], why);
        }
        if let Some(why) = self.check_client_address(self.listen) {
            found(&["node.insecure", "cluster.secret", "node.listen"], why);
        }
        let security = &self.security;
        if security.secrets.len() > 2 {
            let why = "there are at most two secrets: the new one, and the one that it replaces";
            found(&["cluster.secret"], why.to_owned());
        }
        if let Err(why) = Trust::new(self, &ServerOptions::default()) {
            found(&["tls.cert"], why);
        }
        let has_tls = security.covers_clients() && security.covers_peers();
        if self.insecure && has_tls && !security.accept_plain {
            let why = "with a secret or certificates, everybody needs TLS: take insecure = true or \
                       --insecure away, or say accept_plain = true under [tls] while the cluster changes";
            found(&["node.insecure", "cluster.secret"], why.to_owned());
        }
        if let Some(why) = self.peer_socket().and_then(|address| self.check_peer_address(address)) {
            found(&["node.insecure", "cluster.secret", "cluster.node", "node.id"], why);
        }
    }

    fn check_advertised(&self, mistakes: &mut Vec<Mistake>) {
        let client_address = self.client_address();
        if is_unspecified(&client_address) {
            let own_peer_address = self.members.get(&self.node);
            let host = own_peer_address
                .filter(|address| !is_unspecified(address))
                .and_then(|address| Some(address.rsplit_once(':')?.0))
                .unwrap_or("HOST");
            let why = format!(
                "no client can connect to {client_address}, which stands for all addresses of this \
                 machine. Say which of them clients use: advertise = \"{host}:{}\" under [node], or \
                 --advertise",
                self.listen.port()
            );
            mistakes.push(Mistake { settings: &["node.advertise", "node.listen"], why });
        }
    }
}

/// A mistake in a configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mistake {
    /// The settings that it is about, as they are called in a configuration file, such as
    /// `node.listen`.
    pub settings: &'static [&'static str],
    /// A sentence that says what is wrong and what to do about it.
    pub why: String,
}

/// Returns whether this address, such as `0.0.0.0:7101`, stands for all addresses of a machine. A
/// node can listen on it, but nobody can connect to it.
fn is_unspecified(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified())
}

/// Returns whether only this machine has this address, which is a host and a port.
pub fn is_local(address: &str) -> bool {
    let is_loopback = |address: SocketAddr| address.ip().is_loopback();
    address.starts_with("localhost:") || address.parse().is_ok_and(is_loopback)
}

/// Returns whether other nodes can connect to this text: it is a host and a port.
pub(crate) fn is_peer_address(address: &str) -> bool {
    let parts = address.rsplit_once(':');
    let is_port = |port: &str| port.parse::<u16>().is_ok_and(|port| port > 0);
    parts.is_some_and(|(host, port)| !host.is_empty() && is_port(port))
        && address.parse::<Authority>().is_ok()
        && !is_unspecified(address)
}

/// Returns whether a browser would send this origin: it has a scheme and a host, but no path and no
/// slash at its end.
fn is_origin(text: &str) -> bool {
    let host = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://"));
    host.is_some_and(|host| !host.contains('/') && host.parse::<Authority>().is_ok())
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use bytes::Bytes;
    use tercet_replica::{KEY_BYTES_MAX, RequestId};

    use super::*;
    use crate::command::forward::encode_submit;
    use crate::command::{Submission, Submit};
    use crate::peer::frame::{self, FrameKind};

    /// A node must be able to forward every request that it accepts.
    #[test]
    fn the_largest_request_fits_into_a_frame() {
        for count in [1, 10_000, 1_000_000] {
            let mut config = ServerConfig::new(1, [(1, "127.0.0.1:1")], "", ([127, 0, 0, 1], 2));
            let bytes = FRAME_BYTES_MAX - (64 << 10) - 8 * count;
            config.limits.request_records_max = count;
            config.limits.request_bytes_max = bytes;
            assert_eq!(config.check(), []);
            let size = bytes / count;
            let submit = Submit {
                records: vec![Bytes::from(vec![b'x'; size]); count],
                request: Some(RequestId::from_key(&"k".repeat(KEY_BYTES_MAX)).unwrap()),
                expect_next: Some(u64::MAX),
                wait_all: true,
                never_forward: false,
                deadline: Instant::now(),
            };
            let mut request = Submission::from(submit).request;
            request.client = "c".repeat(64).parse().unwrap();
            let wire =
                encode_submit(u64::MAX, &request, Instant::now(), tercet_replica::VERSION_MAX);
            frame::encode(FrameKind::Forward, &wire, &[], &mut Vec::new());
            config.limits.request_bytes_max += 1;
            assert!(config.check()[0].why.contains("does not fit"));
        }
    }

    #[test]
    fn clients_and_nodes_get_addresses_that_they_can_use() {
        let mut config = ServerConfig::new(1, [(1, "10.0.0.1:7201")], "", ([0, 0, 0, 0], 7101));
        config.insecure = true;
        let mistakes = config.check();
        assert_eq!(mistakes.len(), 1, "{mistakes:?}");
        assert!(mistakes[0].why.contains("advertise = \"10.0.0.1:7101\""), "{mistakes:?}");
        config.advertise = Some("log.example:7101".to_owned());
        assert_eq!(config.check(), []);
        config.members.insert(1, "[::]:7201".to_owned());
        assert!(config.check()[0].why.contains("peer_listen = \"[::]:7201\""));
    }
}
