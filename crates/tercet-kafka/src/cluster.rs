//! The types of the requests about the nodes, and the fields that they share.

pub use crate::requests::describe_cluster::DescribeCluster;
pub use crate::requests::find_coordinator::FindCoordinator;
pub use crate::requests::metadata::{Metadata, MetadataRequest, TopicMetadata};
pub use crate::requests::sasl_authenticate::Login;
use crate::wire::Writer;

/// The operations that a client may do with a resource. Each has the bit of its number in Kafka's
/// ACLs.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Operations(i32);

#[allow(missing_docs, reason = "Kafka's protocol defines them by these names")]
impl Operations {
    pub const READ: Self = Self(1 << 3);
    pub const WRITE: Self = Self(1 << 4);
    pub const CREATE: Self = Self(1 << 5);
    pub const DELETE: Self = Self(1 << 6);
    pub const ALTER: Self = Self(1 << 7);
    pub const DESCRIBE: Self = Self(1 << 8);
    pub const CLUSTER_ACTION: Self = Self(1 << 9);
    pub const DESCRIBE_CONFIGS: Self = Self(1 << 10);
    pub const ALTER_CONFIGS: Self = Self(1 << 11);
    pub const IDEMPOTENT_WRITE: Self = Self(1 << 12);
    /// All that can be done with a group.
    pub const OF_GROUP: Self = Self(
        Self::READ.0
            | Self::DELETE.0
            | Self::DESCRIBE.0
            | Self::DESCRIBE_CONFIGS.0
            | Self::ALTER_CONFIGS.0,
    );
}

impl std::ops::BitOr for Operations {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl Writer {
    /// Appends operations, or the value which says that the client has not asked.
    pub(crate) fn operations(&mut self, operations: Option<Operations>) -> &mut Self {
        self.i32(operations.map_or(i32::MIN, |operations| operations.0))
    }
}

/// A node with its address for Kafka's clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Broker {
    /// The slot.
    pub id: i32,
    /// A name or an IP address, without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl Broker {
    /// Returns the node with an address of the form `host:port`, or `None` for another text.
    pub fn at(id: i32, address: &str) -> Option<Self> {
        let (host, port) = address.rsplit_once(':')?;
        Some(Self { id, host: host.trim_matches(['[', ']']).to_owned(), port: port.parse().ok()? })
    }

    pub(crate) fn encode<'w>(&self, w: &'w mut Writer) -> &'w mut Writer {
        w.i32(self.id).string(&self.host).i32(self.port.into())
    }
}
