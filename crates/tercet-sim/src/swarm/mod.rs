//! The swarm: simulation runs of random clusters with random faults.
//!
//! A seed decides the cluster, its clients and its faults ([`Options`]). Every event of the run is
//! checked. Then the faults end, and the cluster must elect a leader, commit and converge.
//!
//! ```text
//!  ├── safety: bursts of faults, with quiet between them ─┤ heal ├─ liveness ─┤ power cut ├─ check
//!      every event and message is checked                      a leader in 10 election timeouts,
//!      against the invariants, and some votes                  a commit in 12, equal logs in 60 s
//!      and acknowledgements against the disks (watch)          (run)
//! ```
//! The last check looks at what a power cut of all nodes left: the logs, `values.log`, and every
//! answer that a client got ([`crate::history`]).
//!
//! A run counts the faults and rare states that occurred. A fault or state that never occurred in a
//! whole swarm was not tested: [`sometimes::missing`] returns these.

mod check;
mod faults;
mod lasting;
mod load;
mod options;
mod presets;
mod reduce;
mod roster;
mod run;
pub mod sometimes;
mod streams;
mod trials;
mod watch;

pub use faults::Fault;
pub use lasting::Condition;
pub use options::{Limits, Options, Planned};
pub use presets::Preset;
pub use reduce::{Reduced, reduce};
pub use run::{Failure, Found, Outcome, Told, run, run_told};
pub use sometimes::Met;
pub use streams::StreamOptions;
pub use trials::Trial;
pub use watch::Watch;
pub(crate) use watch::identity;
