//! A write on its way to the driver, and the answer to it.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use tercet_client::ApiError;
use tercet_replica::{ClientName, Fence, Operation, RequestId, Submitted};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::budget::Reservation;

/// A client's request to append records.
#[derive(Clone, Debug)]
pub struct Submit {
    /// The values to append. Only a request that opens a session has none.
    pub records: Vec<Bytes>,
    /// The name by which a repetition of the request is recognised. If it is `None`, the node
    /// numbers the request in a session of its own, so that its own retries do not append the
    /// records twice.
    pub request: Option<RequestId>,
    /// The sequence number that the first record must get. If another one is next, nothing is
    /// appended and the request fails with `CONFLICT`.
    pub expect_next: Option<u64>,
    /// Whether to answer only when every member has the records on disk, not just a majority.
    pub wait_all: bool,
    /// Whether to fail with `NOT_LEADER` instead of forwarding the request to the leader.
    pub never_forward: bool,
    /// When the caller stops waiting.
    pub deadline: Instant,
}

/// A submit inside the node: a [`Submit`], or operations on streams in place of its records.
#[derive(Clone, Debug)]
pub(crate) struct Proposal {
    /// The values for `default`. Empty if the request has operations.
    pub(crate) records: Vec<Bytes>,
    /// The steps of an atomic request, in order.
    pub(crate) operations: Vec<Operation>,
    pub(crate) request: Option<RequestId>,
    pub(crate) expect_next: Option<u64>,
    pub(crate) wait_all: bool,
    pub(crate) never_forward: bool,
    pub(crate) deadline: Instant,
}

impl Proposal {
    /// Returns a proposal without a name, records and operations.
    pub(crate) const fn empty(deadline: Instant) -> Self {
        Self {
            records: Vec::new(),
            operations: Vec::new(),
            request: None,
            expect_next: None,
            wait_all: false,
            never_forward: false,
            deadline,
        }
    }

    /// Returns how many records it appends, to all streams.
    pub(crate) fn record_count(&self) -> usize {
        let of_operations = self.operations.iter().map(|operation| operation.records().len());
        self.records.len() + of_operations.sum::<usize>()
    }
}

impl From<Submit> for Proposal {
    fn from(submit: Submit) -> Self {
        let Submit { records, request, expect_next, wait_all, never_forward, deadline } = submit;
        Self { records, request, expect_next, wait_all, never_forward, ..Self::empty(deadline) }
    }
}

/// The driver's answer to a submit.
#[derive(Debug)]
pub(crate) struct Answered {
    pub(crate) result: Result<Submitted, ApiError>,
    /// When the driver answered; `None` unless the stages of this submit are measured.
    pub(crate) at: Option<Instant>,
}

impl From<Result<Submitted, ApiError>> for Answered {
    fn from(result: Result<Submitted, ApiError>) -> Self {
        Self { result, at: None }
    }
}

/// A request of a Kafka client to the driver. The answer comes on `reply`.
#[derive(Debug)]
pub(crate) enum KafkaCommand {
    /// Append, if this node leads and the fence admits it. Nothing is forwarded or repeated.
    Submit {
        client: ClientName,
        submit: Proposal,
        fence: Fence,
        memory: Arc<Memory>,
        reply: oneshot::Sender<Result<Submitted, ApiError>>,
    },
}

/// The memory of the batches of one request. It is released with the last answer of the driver, whether the
/// client reads its response or not.
#[derive(Default, Debug)]
pub(crate) struct Memory {
    pub(crate) _taken: Option<Reservation>,
    pub(crate) _permit: Option<OwnedSemaphorePermit>,
}
