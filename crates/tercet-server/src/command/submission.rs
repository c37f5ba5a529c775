//! A [`Request`] on its way to the driver, and the answer to it. Every protocol makes the same
//! request, and the replica takes it as it is. A [`Submission`] only adds what the service needs
//! for its retries.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use tercet_client::ApiError;
use tercet_replica::{Request, RequestId, RequestName, Submitted, Unlisted};
use tercet_streams::Operation;
use tokio::sync::OwnedSemaphorePermit;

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

/// A request, and how it is delivered.
#[derive(Clone, Debug)]
pub(crate) struct Submission {
    pub(crate) request: Request,
    /// See [`Submit::never_forward`].
    pub(crate) never_forward: bool,
    pub(crate) deadline: Instant,
}

impl Submission {
    pub(crate) const fn new(request: Request, deadline: Instant) -> Self {
        Self { request, never_forward: false, deadline }
    }

    /// Returns the submission of operations under a name. Without one, the node gives them its own.
    pub(crate) fn of(
        operations: impl Into<Arc<[Operation]>>,
        name: RequestName,
        deadline: Instant,
    ) -> Self {
        Self::new(Request { name, ..Request::of(operations) }, deadline)
    }

    pub(crate) const fn with(mut self, wait_all: bool, never_forward: bool) -> Self {
        self.request.wait_all = wait_all;
        self.never_forward = never_forward;
        self
    }
}

impl From<Submit> for Submission {
    fn from(submit: Submit) -> Self {
        let Submit { records, request, expect_next, wait_all, never_forward, deadline } = submit;
        let append = (!records.is_empty()).then(|| Operation::of_values(records, expect_next));
        let label = request.unwrap_or(RequestId::Unlisted(Unlisted::Unnamed));
        Self::new(Request::with_label(label, Vec::from_iter(append)), deadline)
            .with(wait_all, never_forward)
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

/// The memory of requests whose sender does not wait for them. It is released with the driver's
/// last answer, whether the client reads its response or not.
#[derive(Debug)]
pub(crate) struct SubmitMemory {
    pub(crate) _taken: Reservation,
    pub(crate) _permit: Option<OwnedSemaphorePermit>,
}
