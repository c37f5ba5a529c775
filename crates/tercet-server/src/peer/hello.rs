//! The handshake on a new link. Each side states its node, its cluster, its incarnation and its
//! protocol versions.
//!
//! A link that does not fit is refused, with a reason that both sides can show to a person.
//!
//! ```text
//!   the dialler                       the node that is called
//!   Local::hello  ───── Hello ──────► Local::answer
//!   Local::accept ◄─── HelloReply ───
//! ```
//! A node's *slot* is its number, its *incarnation* names its data directory, and its *home* is its
//! peer address. The *origin* is the id that a cluster keeps through all its recoveries.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use bytes::Bytes;
use tercet_raft::{Incarnation, NodeId, NodeSet, Profile};
use tercet_replica::{Introduction, VERSION_MAX};

use super::wire::{id_bytes, id_of};
use crate::config::KafkaAddresses;
use crate::security::Guard;

/// The version of the peer protocol. A HELLO names a range, so that a later program can speak two.
const PROTOCOL: u32 = 5;
/// The longest HELLO, in bytes. It holds a few names and addresses. Frames on a control link have
/// the same limit.
pub(crate) const HELLO_BYTES_MAX: usize = 16 << 10;

/// One of the two links from a node to a peer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Channel {
    /// Carries votes, heartbeats and replies.
    Control,
    /// Carries entries, forwarded submits and the answers to these.
    Bulk,
}

impl Channel {
    pub(crate) const ALL: [Self; 2] = [Self::Control, Self::Bulk];

    const fn to_wire(self) -> u32 {
        match self {
            Self::Control => 1,
            Self::Bulk => 2,
        }
    }
}

/// The first frame on a link. The side that dialled sends it.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Hello {
    #[prost(uint32, tag = "1")]
    protocol_min: u32,
    #[prost(uint32, tag = "2")]
    protocol_max: u32,
    #[prost(string, tag = "3")]
    cluster_name: String,
    /// The members in the dialler's configuration as `1=host:port`, in ascending order. They are
    /// compared only before there is a cluster: a running one can change its members.
    #[prost(string, repeated, tag = "4")]
    members: Vec<String>,
    #[prost(uint32, tag = "5")]
    node: u32,
    /// The slot of the node that the dialler wants to reach.
    #[prost(uint32, tag = "6")]
    to_node: u32,
    #[prost(bytes = "bytes", tag = "7")]
    incarnation: Bytes,
    /// The id of the cluster's first generation; empty while the dialler belongs to no cluster.
    #[prost(bytes = "bytes", tag = "8")]
    origin: Bytes,
    #[prost(uint32, tag = "9")]
    channel: u32,
    #[prost(string, tag = "10")]
    client_address: String,
    /// The peer address at which the dialler lives. A node that has never heard of it can answer it
    /// there.
    #[prost(string, tag = "11")]
    home: String,
    /// The members by the dialler's log, in the form of `members`.
    #[prost(string, repeated, tag = "12")]
    logged_members: Vec<String>,
    /// The slots that have had a disk in the dialler's cluster, if it leads that and hears a
    /// majority. Bit `n` stands for slot `n`.
    #[prost(uint64, tag = "13")]
    claimed: u64,
    /// Whether the dialler's configuration has the cluster's id, so that it never forms a cluster.
    #[prost(bool, tag = "14")]
    has_cluster_id: bool,
    /// The newest version of a cluster that the dialler speaks.
    #[prost(uint32, tag = "15")]
    version_max: u32,
    /// The address at which the dialler serves Kafka's clients; empty if it does not.
    #[prost(string, tag = "16")]
    kafka_address: String,
    /// The addresses of its further listeners for these clients, by name.
    #[prost(btree_map = "string, string", tag = "17")]
    kafka_listeners: BTreeMap<String, String>,
}

/// The answer to [`Hello`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct HelloReply {
    /// The protocol version to use; 0 if the link is refused.
    #[prost(uint32, tag = "1")]
    protocol: u32,
    /// The reason for a refusal, as a sentence; empty if the link is accepted.
    #[prost(string, tag = "2")]
    pub(crate) refused: String,
    #[prost(bytes = "bytes", tag = "3")]
    incarnation: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    origin: Bytes,
    #[prost(string, tag = "5")]
    pub(crate) client_address: String,
    /// As in [`Hello`].
    #[prost(uint32, tag = "6")]
    version_max: u32,
    /// Whether this side runs the Raft of the paper.
    #[prost(bool, optional, tag = "7")]
    is_paper: Option<bool>,
    /// As in [`Hello`].
    #[prost(string, tag = "8")]
    kafka_address: String,
    /// As in [`Hello`].
    #[prost(btree_map = "string, string", tag = "9")]
    kafka_listeners: BTreeMap<String, String>,
}

/// The other side of a link, as it described itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Remote {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) channel: Channel,
    pub(crate) client_address: String,
    pub(crate) kafka: KafkaAddresses,
    /// The peer address at which it lives.
    pub(crate) home: String,
    /// The newest version of a cluster that it speaks.
    pub(crate) version_max: u32,
    /// The variant of Raft that it runs. Only a node that was dialled says that.
    pub(crate) profile: Option<Profile>,
}

/// A node of a cluster with this name that has called, whether its link is accepted or not.
#[derive(Debug)]
pub(crate) struct CallingPeer {
    pub(crate) remote: Remote,
    pub(crate) introduction: Introduction,
}

fn lines_of(members: &BTreeMap<NodeId, String>) -> Vec<String> {
    members.iter().map(|(node, address)| format!("{}={address}", node.slot())).collect()
}

fn members_in(lines: &[String]) -> BTreeMap<NodeId, String> {
    let member = |line: &String| {
        let (slot, address) = line.split_once('=')?;
        Some((NodeId::new(slot.parse().ok()?)?, address.to_owned()))
    };
    lines.iter().filter_map(member).collect()
}

/// The properties of this node that it states in a handshake.
#[derive(Debug)]
pub(crate) struct Local {
    pub(crate) node: NodeId,
    pub(crate) cluster_name: String,
    /// The peer addresses in this node's configuration.
    pub(crate) members: BTreeMap<NodeId, String>,
    pub(crate) incarnation: Incarnation,
    /// What this node's log says of its cluster. The driver keeps it up to date.
    pub(crate) introduction: RefCell<Introduction>,
    /// Whether the configuration has the cluster's id.
    pub(crate) has_cluster_id: bool,
    /// The version of the cluster.
    pub(crate) version: Cell<u32>,
    pub(crate) client_address: String,
    pub(crate) kafka: KafkaAddresses,
    pub(crate) profile: Profile,
    pub(crate) guard: Guard,
}

impl Local {
    fn origin(&self) -> Option<u128> {
        self.introduction.borrow().origin
    }

    fn origin_bytes(&self) -> Bytes {
        self.origin().map_or(Bytes::new(), id_bytes)
    }

    /// Returns the peer address at which this node lives.
    fn home(&self) -> String {
        self.members.get(&self.node).cloned().unwrap_or_default()
    }

    fn member_lines(&self) -> Vec<String> {
        lines_of(&self.members)
    }

    /// Returns the HELLO for a link to this peer.
    pub(crate) fn hello(&self, to: NodeId, channel: Channel) -> Hello {
        Hello {
            protocol_min: PROTOCOL,
            protocol_max: PROTOCOL,
            cluster_name: self.cluster_name.clone(),
            members: self.member_lines(),
            node: u32::from(self.node.slot()),
            to_node: u32::from(to.slot()),
            incarnation: id_bytes(self.incarnation.0),
            origin: self.origin_bytes(),
            channel: channel.to_wire(),
            client_address: self.client_address.clone(),
            kafka_address: self.kafka.first.clone(),
            kafka_listeners: self.kafka.named.clone(),
            home: self.home(),
            logged_members: lines_of(&self.introduction.borrow().members),
            claimed: self.introduction.borrow().claimed.bits(),
            has_cluster_id: self.has_cluster_id,
            version_max: VERSION_MAX,
        }
    }

    /// Checks a HELLO. Returns the answer to it, and who the other side is or why it is refused.
    /// `certified` is the node whose certificate the other side has.
    pub(crate) fn answer(
        &self,
        hello: &Hello,
        certified: Option<NodeId>,
    ) -> (HelloReply, Result<Remote, String>) {
        let remote = self.identify(hello, certified).and_then(|remote| self.check(hello, remote));
        let refused = remote.as_ref().err().cloned().unwrap_or_default();
        let reply = HelloReply {
            protocol: if refused.is_empty() { PROTOCOL } else { 0 },
            refused,
            incarnation: id_bytes(self.incarnation.0),
            origin: self.origin_bytes(),
            client_address: self.client_address.clone(),
            kafka_address: self.kafka.first.clone(),
            kafka_listeners: self.kafka.named.clone(),
            version_max: VERSION_MAX,
            is_paper: Some(self.profile == Profile::Paper),
        };
        (reply, remote)
    }

    /// Returns the sender of a HELLO, if it is meant for this node. `certified` is as in
    /// [`Self::answer`].
    pub(crate) fn caller(&self, hello: &Hello, certified: Option<NodeId>) -> Option<CallingPeer> {
        let introduction = Introduction {
            origin: id_of(&hello.origin).ok(),
            members: members_in(&hello.logged_members),
            claimed: NodeSet::from_bits(hello.claimed),
        };
        Some(CallingPeer { remote: self.identify(hello, certified).ok()?, introduction })
    }

    /// Checks that two nodes belong to one cluster, or could form one.
    fn check(&self, hello: &Hello, remote: Remote) -> Result<Remote, String> {
        let is_new = hello.origin.is_empty()
            && self.origin().is_none()
            && !hello.has_cluster_id
            && !self.has_cluster_id;
        if is_new && hello.members != self.member_lines() {
            return Err(format!(
                "the member lists differ: node {} has {}; node {} has {}: make them the same",
                hello.node,
                hello.members.join(","),
                self.node.slot(),
                self.member_lines().join(",")
            ));
        }
        self.check_cluster(remote.node, &hello.origin)?;
        self.check_version(remote)
    }

    /// Returns whether a peer's program speaks the version of the cluster. Any other one would skip
    /// entries that it does not know.
    pub(crate) fn is_understood_by(&self, remote: &Remote) -> bool {
        remote.version_max >= self.version.get()
    }

    fn check_version(&self, remote: Remote) -> Result<Remote, String> {
        if self.is_understood_by(&remote) {
            return Ok(remote);
        }
        Err(format!(
            "the cluster has version {}, and the program of node {} speaks only up to {}: start a newer \
             program there",
            self.version.get(),
            remote.node.slot(),
            remote.version_max
        ))
    }

    /// Checks that a HELLO comes from a peer, and is meant for this node.
    fn identify(&self, hello: &Hello, certified: Option<NodeId>) -> Result<Remote, String> {
        if let Some(certified) = certified.filter(|node| u32::from(node.slot()) != hello.node) {
            return Err(format!(
                "it says that it is node {}, but has the certificate of node {}. Whoever does that \
                 has the secret of the cluster, or the key of that node: replace it",
                hello.node,
                certified.slot()
            ));
        }
        if !(hello.protocol_min..=hello.protocol_max).contains(&PROTOCOL) {
            return Err(format!(
                "node {} speaks peer protocol {} to {}, node {} speaks {PROTOCOL}: \
                 run versions of the program that overlap",
                hello.node,
                hello.protocol_min,
                hello.protocol_max,
                self.node.slot()
            ));
        }
        if hello.cluster_name != self.cluster_name {
            return Err(format!(
                "node {} is of the cluster \"{}\", node {} of \"{}\": give both the same name, or \
                 other addresses",
                hello.node,
                hello.cluster_name,
                self.node.slot(),
                self.cluster_name
            ));
        }
        if hello.to_node != u32::from(self.node.slot()) {
            return Err(format!(
                "node {} called node {} here, but this is node {}: its address is another's",
                hello.node,
                hello.to_node,
                self.node.slot()
            ));
        }
        let node = u8::try_from(hello.node)
            .ok()
            .and_then(NodeId::new)
            .filter(|node| *node != self.node)
            .ok_or_else(|| {
                format!("node {} is not a peer of node {}", hello.node, self.node.slot())
            })?;
        let channel = Channel::ALL
            .into_iter()
            .find(|channel| channel.to_wire() == hello.channel)
            .ok_or_else(|| format!("link {} is unknown", hello.channel))?;

        let incarnation = id_of(&hello.incarnation).map_err(|error| error.to_string())?;
        Ok(Remote {
            node,
            incarnation: Incarnation(incarnation),
            channel,
            client_address: hello.client_address.clone(),
            kafka: KafkaAddresses {
                first: hello.kafka_address.clone(),
                named: hello.kafka_listeners.clone(),
                shared: Vec::new(),
            },
            home: hello.home.clone(),
            version_max: hello.version_max,
            profile: None,
        })
    }

    /// Checks that both sides belong to the same cluster, as far as they know theirs.
    fn check_cluster(&self, node: NodeId, theirs: &[u8]) -> Result<(), String> {
        match (self.origin(), id_of(theirs)) {
            (Some(ours), Ok(theirs)) if ours != theirs => Err(format!(
                "node {} belongs to the cluster {theirs:032x}, node {} to {ours:032x}: one of the \
                 directories is of another cluster",
                node.slot(),
                self.node.slot()
            )),
            _ => Ok(()),
        }
    }

    /// Checks the answer to this node's HELLO. Returns who the other side is, or why the link
    /// cannot be used.
    pub(crate) fn accept(
        &self,
        node: NodeId,
        channel: Channel,
        address: &str,
        reply: &HelloReply,
    ) -> Result<Remote, String> {
        if !reply.refused.is_empty() {
            return Err(reply.refused.clone());
        }
        if reply.protocol != PROTOCOL {
            return Err(format!("node {} answers in protocol {}", node.slot(), reply.protocol));
        }
        self.check_cluster(node, &reply.origin)?;
        let incarnation = id_of(&reply.incarnation).map_err(|error| error.to_string())?;
        self.check_version(Remote {
            node,
            incarnation: Incarnation(incarnation),
            channel,
            client_address: reply.client_address.clone(),
            kafka: KafkaAddresses {
                first: reply.kafka_address.clone(),
                named: reply.kafka_listeners.clone(),
                shared: Vec::new(),
            },
            home: address.to_owned(),
            version_max: reply.version_max,
            profile: reply
                .is_paper
                .map(|is_paper| if is_paper { Profile::Paper } else { Profile::Modern }),
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use tercet_replica::VERSION_MIN;

    use super::*;

    pub(in crate::peer) fn local(slot: u8) -> Local {
        let members = (1..=3).map(|n| (NodeId::new(n).unwrap(), format!("h{n}:7"))).collect();
        Local {
            node: NodeId::new(slot).unwrap(),
            cluster_name: "demo".to_owned(),
            members,
            incarnation: Incarnation(u128::from(slot)),
            introduction: RefCell::default(),
            has_cluster_id: false,
            version: Cell::new(VERSION_MIN),
            client_address: format!("h{slot}:8"),
            kafka: KafkaAddresses {
                first: format!("h{slot}:9"),
                named: [("host".to_owned(), format!("localhost:{slot}"))].into(),
                shared: Vec::new(),
            },
            profile: Profile::Modern,
            guard: Guard::default(),
        }
    }

    #[test]
    fn a_program_is_a_peer_while_it_speaks_the_version_of_the_cluster() {
        let node = local(2);
        let older = local(1);
        let refusals_of = |version_max| {
            let hello = Hello { version_max, ..older.hello(node.node, Channel::Bulk) };
            let (reply, _) = older.answer(&node.hello(older.node, Channel::Bulk), None);
            let reply = HelloReply { version_max, ..reply };
            let as_caller = node.answer(&hello, None).1;
            let as_called = node.accept(older.node, Channel::Bulk, "h1:7", &reply);
            [as_caller.err(), as_called.err()]
        };
        assert_eq!(refusals_of(VERSION_MIN), [None, None]);
        for refusal in refusals_of(VERSION_MIN - 1) {
            assert!(refusal.unwrap().contains("node 1 speaks only up to 4"));
        }
        node.version.set(VERSION_MAX);
        for refusal in refusals_of(VERSION_MIN) {
            assert!(refusal.unwrap().contains("node 1 speaks only up to 5"));
        }
    }

    #[test]
    fn a_node_that_is_dialled_names_its_profile() {
        let (one, two) = (local(1), Local { profile: Profile::Paper, ..local(2) });
        let (reply, _) = two.answer(&one.hello(two.node, Channel::Bulk), None);
        let profile = |reply| one.accept(two.node, Channel::Bulk, "h2:7", reply).unwrap().profile;
        assert_eq!(profile(&reply), Some(Profile::Paper));
    }

    fn refusal(hello: &Hello) -> String {
        local(2).answer(hello, None).1.unwrap_err()
    }

    #[test]
    fn peers_of_one_cluster_accept_each_other() {
        let (one, two) = (local(1), local(2));
        one.introduction.borrow_mut().origin = Some(9);
        let (reply, remote) = two.answer(&one.hello(two.node, Channel::Bulk), Some(one.node));
        let remote = remote.unwrap();
        assert_eq!((remote.node, remote.channel), (one.node, Channel::Bulk));
        assert_eq!((&*remote.client_address, &remote.kafka), ("h1:8", &one.kafka));
        let remote = one.accept(two.node, Channel::Bulk, "h2:7", &reply).unwrap();
        assert_eq!((remote.incarnation, remote.kafka), (two.incarnation, two.kafka));
    }

    #[test]
    fn a_refused_caller_is_heard_unless_it_is_of_another_name() {
        let (one, two) = (local(1), local(2));
        let claimed = NodeSet::from_bits(6);
        let claim = Introduction { origin: Some(5), members: one.members.clone(), claimed };
        one.introduction.replace(claim.clone());
        two.introduction.borrow_mut().origin = Some(6);
        let hello = one.hello(two.node, Channel::Control);
        assert!(two.answer(&hello, None).1.is_err());
        let caller = two.caller(&hello, None).unwrap();
        assert_eq!(caller.introduction, claim);
        assert!(two.caller(&hello, NodeId::new(3)).is_none());
        assert!(two.caller(&Hello { cluster_name: "prod".to_owned(), ..hello }, None).is_none());
    }

    #[test]
    fn what_does_not_fit_is_refused_in_words() {
        let hello = local(1).hello(NodeId::new(2).unwrap(), Channel::Control);
        let newer = Hello { protocol_min: 7, protocol_max: 9, ..hello.clone() };
        assert!(refusal(&newer).contains("protocol 7 to 9"));
        let older = Hello { protocol_min: 4, protocol_max: 4, ..hello.clone() };
        assert!(refusal(&older).contains("protocol 4 to 4"));
        let other = Hello { cluster_name: "prod".to_owned(), ..hello.clone() };
        assert!(refusal(&other).contains("\"prod\""));
        let list = Hello { members: vec!["1=h1:7".to_owned()], ..hello.clone() };
        assert!(refusal(&list).contains("node 1 has 1=h1:7; node 2 has 1=h1:7,2=h2:7,3=h3:7"));
        let of_a_cluster = Hello { origin: id_bytes(5), ..list };
        assert!(local(2).answer(&of_a_cluster, None).1.is_ok(), "its members may have changed");
        let wrong = Hello { to_node: 3, ..hello.clone() };
        assert!(refusal(&wrong).contains("this is node 2"));
        let stolen = local(2).answer(&hello, NodeId::new(3)).1.unwrap_err();
        assert!(stolen.contains("is node 1, but has the certificate of node 3"), "{stolen}");
        let me = Hello { node: 2, ..hello.clone() };
        assert!(refusal(&me).contains("not a peer"));
        let two = local(2);
        two.introduction.borrow_mut().origin = Some(1);
        let foreign = Hello { origin: id_bytes(5), ..hello };
        assert!(two.answer(&foreign, None).0.refused.contains("another cluster"));
    }
}
