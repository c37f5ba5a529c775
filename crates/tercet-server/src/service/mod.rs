//! Carries out clients' requests, for all protocols. A protocol decodes a request, and calls this
//! module with the [`Context`] of its client:
//!
//! ```text
//!  write ─► rights ─► operations ─► intake ─► submit (retries, forwards) ─┐
//!  read  ─► rights ─► cursor ─► fanout (if many follow the stream) ───────┴─► Command ─► driver
//! ```
//! It knows no socket, header or frame: only the `v1` schema and `ApiError`.

mod catalog;
pub(crate) mod cluster;
pub(crate) mod groups;
mod handle;
pub(crate) mod imports;
pub(crate) mod queues;
pub(crate) mod read;
pub(crate) mod rights;
#[cfg(any(test, feature = "fuzzing"))]
mod stand_in;
pub(crate) mod topics;
pub(crate) mod turns;
pub(crate) mod warnings;
pub(crate) mod write;

use std::sync::Arc;

use self::cluster::readiness::Freshness;
use self::queues::Dispatchers;
use self::read::fanout::Fanout;
use self::write::intake::{Intake, WaitSlot};
use crate::config::Limits;
use crate::security::Principal;

pub use self::handle::{NodeHandle, Shared};
pub(crate) use self::read::cursor::{
    Cursor, Encoded, Mode, PAGE_RECORDS, PageFormat, read_many, shared_page,
};
pub(crate) use self::read::fanout::{SHARED_BYTES, Subscription};

/// The state that all request handlers share.
#[derive(Clone, Debug)]
pub(crate) struct Context {
    pub(crate) node: NodeHandle,
    pub(crate) intake: Arc<Intake>,
    pub(crate) fanout: Arc<Fanout>,
    dispatchers: Arc<Dispatchers>,
    freshness: Freshness,
    /// The client of the request; `None` in the context that all requests share.
    principal: Option<Arc<Principal>>,
    /// Set if the request has come over HTTP/2.
    pub(crate) wait_slot: Option<WaitSlot>,
}

impl Context {
    pub(crate) fn new(node: NodeHandle, limits: Limits) -> Self {
        let intake = Arc::new(Intake::new(limits));
        let fanout = Fanout::new(node.clone());
        let freshness = Freshness::start(node.clone());
        let dispatchers = Dispatchers::new(node.clone());
        Self { dispatchers, freshness, node, intake, fanout, principal: None, wait_slot: None }
    }

    pub(crate) fn for_principal(&self, principal: Arc<Principal>) -> Self {
        let mut context = self.clone();
        context.node = context.node.for_client(&principal.name);
        context.principal = Some(principal);
        context
    }
}
