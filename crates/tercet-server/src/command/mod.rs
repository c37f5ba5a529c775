//! The vocabulary between the service and the driver, which do not know each other.
//!
//! ```text
//!  service ── DriverCommand::Read { range, reply } ──► driver
//!          ◄── Page, on `reply` ──────────────────────
//!          ◄── NodeProgress, Condition: published to all, without a question
//! ```

mod claim;
mod errors;
pub(crate) mod forward;
mod limits;
mod listing;
mod read;
mod state;
pub(crate) mod steps;
mod submission;
mod target;
pub(crate) mod transactions;
pub(crate) mod units;
mod view;

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use tercet_client::{ApiError, v1};
use tercet_kafka::Failure;
use tercet_raft::{NodeId, NodeSet};
use tercet_replica::{Formation, Request, Submitted, Upgrade};
use tercet_streams::{ClientName, Name};
use tokio::sync::{Notify, oneshot};

use crate::config::KafkaAddresses;

pub(crate) use self::claim::{MemoryClaim, Reserved, text_memory};
pub(crate) use self::errors::{
    describe_obstacle, invalid, lost_state, of_stream, quoted, read_error, require_one_partition,
    stopping, stream_error,
};
pub(crate) use self::limits::{memory_of_operations, memory_of_values};
pub(crate) use self::listing::{ListOrder, Listing};
pub(crate) use self::read::{
    EntriesPage, LIST_BYTES, Page, Pages, PartitionsQuery, PartitionsReply, Query, RANGES_MAX,
    Range, ReadAnswer, ReadReply, ReadSource, StreamBounds, TopicBounds, TopicKey, TopicQuery,
    described_memory, listed_bytes,
};
pub(crate) use self::state::Condition;
pub use self::state::NodeProgress;
pub use self::submission::Submit;
pub(crate) use self::submission::{Answered, Submission, SubmitMemory};
pub(crate) use self::target::Target;
pub(crate) use self::view::{CatalogView, ViewReply};

/// A request to the driver. The answer comes on `reply`.
#[derive(Debug)]
pub(crate) enum DriverCommand {
    /// Carry out a request, if this node leads. `handed_over` is when the command was sent.
    Submit { request: Request, handed_over: Instant, reply: oneshot::Sender<Answered> },
    /// Do the same, and answer with the replica's own reason. Kafka has more codes than the API has
    /// reasons.
    SubmitHere {
        request: Request,
        memory: Option<Arc<SubmitMemory>>,
        handed_over: Instant,
        reply: oneshot::Sender<Result<Submitted, Failure>>,
    },
    /// Forward a request to this peer, which is believed to lead.
    Forward { to: u8, request: Request, deadline: Instant, reply: oneshot::Sender<Answered> },
    /// Answer as soon as a read of the applied records is linearizable.
    Barrier { reply: oneshot::Sender<Result<(), ApiError>> },
    /// Read committed records, after a read barrier if the read is to be linearizable.
    Read { range: Range, linearizable: bool, reply: ReadReply },
    /// Read the applied records of many streams, which share `bytes_max`.
    ReadMany { ranges: Vec<Range>, bytes_max: usize, reply: ReadReply },
    /// Make a view of the catalog, after a read barrier if it is to be linearizable.
    View { linearizable: bool, reply: ViewReply },
    /// Find the bounds of streams as this node has applied them. `None` stands for an unknown one.
    Bounds {
        streams: Vec<Name>,
        reply: oneshot::Sender<Result<Vec<Option<StreamBounds>>, ApiError>>,
    },
    /// Find the bounds of partitions with all that this node has acknowledged, if it leads.
    Partitions { query: PartitionsQuery, reply: PartitionsReply },
    /// Notify `wake` whenever an entry changes the records or the jobs of the streams with these
    /// ids.
    Watch { streams: Vec<u64>, wake: Weak<Notify> },
    /// Say which nodes there are, and where they listen.
    Topology { reply: oneshot::Sender<Topology> },
    /// Find the first applied record that is not older than this, in the log's own time.
    FirstSince { age: Duration, reply: oneshot::Sender<Result<u64, ApiError>> },
    /// Find applied entries from this index on.
    Entries { from: u64, reply: oneshot::Sender<Result<EntriesPage, ApiError>> },
    /// Repair an entry that a read has found corrupt. There is no answer.
    Suspect { index: u64 },
    /// Make a step of `tercet form`.
    Form { members: NodeSet, reply: oneshot::Sender<Formation> },
    /// Raise the version of the cluster, if this node leads.
    Upgrade { reply: oneshot::Sender<Result<Upgrade, ApiError>> },
    /// Make a step of `tercet clean`.
    Clean { request: v1::CleanRequest, reply: oneshot::Sender<Result<v1::CleanResponse, ApiError>> },
    /// Describe the node and its peers.
    Status { reply: oneshot::Sender<v1::StatusResponse> },
    /// Describe the members.
    Members { reply: oneshot::Sender<v1::MembersResponse> },
    /// Describe the node for the lab, with the lab's events from this number on.
    #[cfg(feature = "lab")]
    Look { events_from: u64, reply: oneshot::Sender<Result<v1::LookResponse, ApiError>> },
    /// Carry out an action of the lab.
    #[cfg(feature = "lab")]
    Interfere { action: crate::lab::LabAction, reply: oneshot::Sender<Result<(), ApiError>> },
    /// Report what a client did, or that it was refused. There is no answer.
    Audit { client: ClientName, text: String },
    /// Transfer leadership to this peer, or to the most up-to-date one. Answers with the new
    /// leader's slot.
    Transfer { client: ClientName, to: Option<u8>, reply: oneshot::Sender<Result<u8, ApiError>> },
}

/// The nodes of the cluster, as this one sees them.
#[derive(Debug)]
pub(crate) struct Topology {
    /// The id of the cluster's first generation.
    pub(crate) origin: Option<u128>,
    pub(crate) leader: Option<NodeId>,
    pub(crate) voters: NodeSet,
    /// This node, and the peers that it is connected to.
    pub(crate) up: NodeSet,
    /// The addresses of each node for Kafka's clients.
    pub(crate) kafka_addresses: Vec<(NodeId, KafkaAddresses)>,
}
