//! The handshake on a new link. Each side states its node, its cluster, its incarnation and its
//! protocol versions.
//!
//! A link that does not fit is refused, with a reason that both sides can show to a person.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use tercet_raft::{Incarnation, NodeId};

use super::wire::{id_bytes, id_of};
use crate::security::Guard;

/// The oldest version of the peer protocol that this program speaks.
pub(crate) const PROTOCOL_MIN: u32 = 4;
/// The newest version of the peer protocol that this program speaks.
pub(crate) const PROTOCOL_MAX: u32 = 4;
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
}

/// The other side of a link, as it described itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Remote {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) channel: Channel,
    pub(crate) client_address: String,
    /// The peer address at which it lives.
    pub(crate) home: String,
}

/// The properties of this node that it states in a handshake.
#[derive(Debug)]
pub(crate) struct Local {
    pub(crate) node: NodeId,
    pub(crate) cluster_name: String,
    /// The peer addresses in this node's configuration.
    pub(crate) members: BTreeMap<NodeId, String>,
    pub(crate) incarnation: Incarnation,
    /// The id of the cluster's first generation; `None` until the cluster is formed or found.
    pub(crate) origin: RefCell<Option<u128>>,
    pub(crate) client_address: String,
    pub(crate) guard: Guard,
}

impl Local {
    fn origin_bytes(&self) -> Bytes {
        self.origin.borrow().map_or(Bytes::new(), id_bytes)
    }

    /// Returns the peer address at which this node lives.
    fn home(&self) -> String {
        self.members.get(&self.node).cloned().unwrap_or_default()
    }

    fn member_lines(&self) -> Vec<String> {
        let line = |(node, address): (&NodeId, &String)| format!("{}={address}", node.slot());
        self.members.iter().map(line).collect()
    }

    /// Returns the HELLO for a link to this peer.
    pub(crate) fn hello(&self, to: NodeId, channel: Channel) -> Hello {
        Hello {
            protocol_min: PROTOCOL_MIN,
            protocol_max: PROTOCOL_MAX,
            cluster_name: self.cluster_name.clone(),
            members: self.member_lines(),
            node: u32::from(self.node.slot()),
            to_node: u32::from(to.slot()),
            incarnation: id_bytes(self.incarnation.0),
            origin: self.origin_bytes(),
            channel: channel.to_wire(),
            client_address: self.client_address.clone(),
            home: self.home(),
        }
    }

    /// Checks a HELLO. Returns the answer to it, and who the other side is or why it is refused.
    /// `certified` is the node whose certificate the other side has.
    pub(crate) fn answer(
        &self,
        hello: &Hello,
        certified: Option<NodeId>,
    ) -> (HelloReply, Result<Remote, String>) {
        let remote = match certified {
            Some(certified) if u32::from(certified.slot()) != hello.node => Err(format!(
                "it says that it is node {}, but has the certificate of node {}. Whoever does that \
                 has the secret of the cluster, or the key of that node: replace it",
                hello.node,
                certified.slot()
            )),
            _ => self.check(hello),
        };
        let refused = remote.as_ref().err().cloned().unwrap_or_default();
        let reply = HelloReply {
            protocol: if refused.is_empty() { PROTOCOL_MAX.min(hello.protocol_max) } else { 0 },
            refused,
            incarnation: id_bytes(self.incarnation.0),
            origin: self.origin_bytes(),
            client_address: self.client_address.clone(),
        };
        (reply, remote)
    }

    fn check(&self, hello: &Hello) -> Result<Remote, String> {
        if hello.protocol_max < PROTOCOL_MIN || hello.protocol_min > PROTOCOL_MAX {
            return Err(format!(
                "node {} speaks peer protocol {} to {}, node {} speaks {PROTOCOL_MIN} to \
                 {PROTOCOL_MAX}: run versions of the program that overlap",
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
        let is_new = hello.origin.is_empty() && self.origin.borrow().is_none();
        if is_new && hello.members != self.member_lines() {
            return Err(format!(
                "the member lists differ: node {} has {}; node {} has {}: make them the same",
                hello.node,
                hello.members.join(","),
                self.node.slot(),
                self.member_lines().join(",")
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
        self.check_cluster(node, &hello.origin)?;
        let incarnation = id_of(&hello.incarnation).map_err(|error| error.to_string())?;
        Ok(Remote {
            node,
            incarnation: Incarnation(incarnation),
            channel,
            client_address: hello.client_address.clone(),
            home: hello.home.clone(),
        })
    }

    /// Checks that both sides belong to the same cluster, as far as they know theirs.
    fn check_cluster(&self, node: NodeId, theirs: &[u8]) -> Result<(), String> {
        let ours = *self.origin.borrow();
        match (ours, id_of(theirs)) {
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
        if reply.protocol < PROTOCOL_MIN || reply.protocol > PROTOCOL_MAX {
            return Err(format!("node {} answers in protocol {}", node.slot(), reply.protocol));
        }
        self.check_cluster(node, &reply.origin)?;
        let incarnation = id_of(&reply.incarnation).map_err(|error| error.to_string())?;
        Ok(Remote {
            node,
            incarnation: Incarnation(incarnation),
            channel,
            client_address: reply.client_address.clone(),
            home: address.to_owned(),
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::peer) fn local(slot: u8) -> Local {
        let members = (1..=3).map(|n| (NodeId::new(n).unwrap(), format!("h{n}:7"))).collect();
        Local {
            node: NodeId::new(slot).unwrap(),
            cluster_name: "demo".to_owned(),
            members,
            incarnation: Incarnation(u128::from(slot)),
            origin: RefCell::new(None),
            client_address: format!("h{slot}:8"),
            guard: Guard::default(),
        }
    }

    fn refusal(hello: &Hello) -> String {
        local(2).answer(hello, None).1.unwrap_err()
    }

    #[test]
    fn peers_of_one_cluster_accept_each_other() {
        let (one, two) = (local(1), local(2));
        *one.origin.borrow_mut() = Some(9);
        let (reply, remote) = two.answer(&one.hello(two.node, Channel::Bulk), Some(one.node));
        let remote = remote.unwrap();
        assert_eq!((remote.node, remote.channel), (one.node, Channel::Bulk));
        assert_eq!(remote.client_address, "h1:8");
        assert_eq!(
            one.accept(two.node, Channel::Bulk, "h2:7", &reply).unwrap().incarnation,
            two.incarnation
        );
    }

    #[test]
    fn what_does_not_fit_is_refused_in_words() {
        let hello = local(1).hello(NodeId::new(2).unwrap(), Channel::Control);
        let newer = Hello { protocol_min: 7, protocol_max: 9, ..hello.clone() };
        assert!(refusal(&newer).contains("protocol 7 to 9"));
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
        *two.origin.borrow_mut() = Some(1);
        let foreign = Hello { origin: id_bytes(5), ..hello };
        assert!(two.answer(&foreign, None).0.refused.contains("another cluster"));
    }
}
