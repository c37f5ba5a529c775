//! Carries out clients' requests, for all protocols. A protocol decodes a request, and calls this module
//! with the [`Context`] of its client:
//!
//! ```text
//!  write ─► rights ─► operations ─► intake ─► submit (retries, forwards) ─┐
//!  read  ─► rights ─► cursor ─► fanout (if many follow the stream) ───────┴─► Command ─► driver
//! ```
//! It knows no socket, header or frame: only the `v1` schema and `ApiError`.

pub(crate) mod admin;
pub(crate) mod ages;
mod catalog;
pub(crate) mod clients;
pub(crate) mod counts;
mod cursor;
mod fanout;
pub(crate) mod fetch_starts;
mod first_reads;
mod form;
pub(crate) mod groups;
mod handle;
mod held_back;
pub(crate) mod imports;
pub(crate) mod intake;
pub(crate) mod operations;
pub(crate) mod queues;
mod ranking;
mod readiness;
mod resets;
pub(crate) mod rights;
pub(crate) mod search;
pub(crate) mod settings;
#[cfg(any(test, feature = "fuzzing"))]
mod stand_in;
pub(crate) mod submit;
mod tombstones;
pub(crate) mod topics;
pub(crate) mod transactions;
pub(crate) mod turns;
pub(crate) mod uncommitted;
pub(crate) mod warnings;

use std::sync::Arc;

use self::fanout::Fanout;
use self::intake::{Intake, WaitSlot};
use self::queues::Dispatchers;
use self::readiness::Freshness;
use crate::config::Limits;
use crate::security::Principal;

pub(crate) use self::cursor::{
    Cursor, Encoded, Mode, PAGE_RECORDS, PageFormat, read_many, shared_page,
};
pub(crate) use self::fanout::{SHARED_BYTES, Subscription};
pub use self::handle::{NodeHandle, Shared};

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
