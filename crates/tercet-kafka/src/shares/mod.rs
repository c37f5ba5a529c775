//! Share groups (KIP-932). A share group is the queue with its name, so these rules only translate.
//! They have no sockets or clocks, and the simulator runs them.

mod fetch;
mod sessions;

pub use self::fetch::{ShareFetch, ShareMember, ShareNode};
pub use self::sessions::ShareSessions;
pub use crate::requests::share_fetch::{
    Demand, SharePartition, ShareRequest, ShareResponse, SharedPartition, Verdicts,
};
