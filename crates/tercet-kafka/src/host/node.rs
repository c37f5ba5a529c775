//! The traits by which a [`Host`](super::Host) reaches its node and its clients. A host runs the
//! coordinator of Kafka's groups, and has no clock, tasks or log of its own. The server and the
//! simulator each implement these traits, so both run the same host.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use tercet_replica::{Request, Submitted};
use tercet_streams::{Catalog, ClientName, Name};

use crate::Failure;
use crate::coordinator::{GroupAnswer, GroupCall, Leadership, Loaded, Rights, StoredGroup};

/// How long a request waits for a leader to confirm a read. An election fits into it.
pub const BARRIER_TIMEOUT: Duration = Duration::from_millis(1500);

/// A read has failed for now.
#[derive(Clone, Copy, Debug)]
pub struct Unavailable;

/// The clock, the tasks and the log of one node. Times count from any fixed start.
pub trait HostNode: Send + Sync + 'static {
    /// Returns the time.
    fn now(&self) -> Duration;

    /// Returns how long a request to the log may take.
    fn timeout(&self) -> Duration;

    /// Completes after a while.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send;

    /// Runs a task later. It must not be polled within this call.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static);

    /// Returns the facts under which this node leads, if it does.
    fn leadership(&self) -> Option<Leadership>;

    /// Returns whether the log refuses the requests of a client.
    fn is_revoked(&self, client: &ClientName) -> bool;

    /// Returns what `look` finds in the catalog. A linearizable read takes [`BARRIER_TIMEOUT`] at
    /// most.
    fn inspect<T: Send + 'static>(
        &self,
        is_linearizable: bool,
        look: impl Fn(&Catalog) -> T + Send + Sync + 'static,
    ) -> impl Future<Output = Result<T, Unavailable>> + Send;

    /// Does the same linearizably, for a look at a whole table. It may have to wait for other such
    /// looks.
    fn scan<T: Send + 'static>(
        &self,
        look: impl Fn(&Catalog) -> T + Send + Sync + 'static,
    ) -> impl Future<Output = Result<T, Unavailable>> + Send {
        self.inspect(true, look)
    }

    /// Returns the last value of an internal stream, or `None` if it is corrupt.
    fn read_members(
        &self,
        stream: Name,
    ) -> impl Future<Output = Result<Option<Bytes>, Unavailable>> + Send;

    /// Hands a request to this node's replica, in the order of the calls, and returns the wait for
    /// its outcome.
    fn submit(&self, request: Request, deadline: Duration) -> SubmittedRequest;

    /// Logs something that an operator should know.
    fn warn(&self, what: &dyn Display);

    /// Shows an event to the checks of the simulator.
    fn observe(&self, _event: impl FnOnce() -> HostEvent) {}
}

/// A request that the replica has got.
pub type SubmittedRequest =
    std::pin::Pin<Box<dyn Future<Output = Result<Submitted, Failure>> + Send>>;

/// The sender of a request.
pub trait RequestSender: Sync {
    /// Returns its name, and the topics that it may read.
    fn rights(&self) -> Rights;

    /// Returns whether this node may show it anything. One that lacks a part of the log cannot know
    /// who is revoked.
    fn is_served(&self) -> bool;

    /// Logs a refusal that a person must act on. Most responses have no room for its message.
    fn log(&self, why: &dyn Display);
}

/// An input or an output of the coordinator. Calls are numbered, and groups are named.
#[derive(Debug)]
pub enum HostEvent {
    /// It takes a call.
    Called(u64, Box<GroupCall>),
    /// It answers the call.
    Answered(u64, GroupAnswer),
    /// It permits the change that the call asks for. The requests for that follow.
    Permitted(u64),
    /// It stores a group. The request for that follows.
    Stores(String, StoredGroup),
    /// It takes a group that it has asked for in this term.
    Loaded(String, Loaded),
    /// A stored group begins without its members, for this reason.
    MembersLost(String, &'static str),
}
