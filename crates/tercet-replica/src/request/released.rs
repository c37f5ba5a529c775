//! The request types of release 0.2.0. Programs that were written for it still use them, and they only convert.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tercet_streams::{ClientName, Operation};

use super::{Order, Request, RequestId};

/// A [`Request`] with its tag, as release 0.2.0 words it.
#[derive(Clone, Debug)]
pub struct Submit {
    /// The number that [`Effect::Submitted`](crate::Effect::Submitted) repeats, chosen by the driver.
    pub tag: u64,
    /// The values for `default`, in order. The list is empty if the request has operations, opens a
    /// session, or asks for the result of an earlier request with the same name.
    pub records: Vec<Bytes>,
    /// The steps of a request for streams, in the place of `records` and `expect_next`. All of them are
    /// carried out, in order, or none.
    pub operations: Vec<Operation>,
    /// The client that asks.
    pub client: ClientName,
    /// The name by which the log recognises a repeated request.
    pub request: RequestId,
    /// If set, the records are appended only if the first one gets this sequence number.
    pub expect_next: Option<u64>,
    /// Whether the answer waits until every member has the records durably.
    pub wait_all: bool,
    /// If set, the request is refused unless the fence admits it. Any refusal closes the fence.
    pub fence: Option<Fence>,
}

impl From<Submit> for Request {
    fn from(submit: Submit) -> Self {
        let Submit { records, mut operations, client, request, wait_all, .. } = submit;
        if operations.is_empty() && !records.is_empty() {
            operations.push(Operation::of_values(records, submit.expect_next));
        }
        let order = submit.fence.map(|fence| fence.next()).unwrap_or_default();
        Self { client, order, wait_all, ..Self::with_label(request, operations) }
    }
}

/// Gives the requests that share it their [`Order`]: they are appended in one term, and none after one that was
/// refused.
#[derive(Clone, Debug)]
pub struct Fence(Arc<Mutex<Order>>);

impl Default for Fence {
    fn default() -> Self {
        static CONNECTIONS: AtomicU64 = AtomicU64::new(0);
        let place = Some((CONNECTIONS.fetch_add(1, Ordering::Relaxed), 0));
        Self(Arc::new(Mutex::new(Order { term: None, place })))
    }
}

impl Fence {
    /// Returns a fence for this term. The default one takes the term of its first request.
    pub fn in_term(term: u64) -> Self {
        let fence = Self::default();
        fence.order().term = Some(term);
        fence
    }

    /// Refuses all further requests.
    pub fn close(&self) {
        self.order().term = Some(u64::MAX);
    }

    /// Lets the next request choose the term, unless the fence is closed. No request may be in flight.
    pub fn renew(&self) {
        let mut order = self.order();
        order.term.take_if(|term| *term != u64::MAX);
        order.place.iter_mut().for_each(|(_, number)| *number = 0);
    }

    fn next(&self) -> Order {
        let mut order = self.order();
        let place = order.place.map(|(connection, number)| (connection, number + 1));
        Order { place: std::mem::replace(&mut order.place, place), ..*order }
    }

    fn order(&self) -> MutexGuard<'_, Order> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
