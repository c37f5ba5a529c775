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

/// The tests of this crate's private parts. `tests/` runs them, so that the crate is not compiled a second time.
#[cfg(feature = "unit-tests")]
pub const UNIT_TESTS: &[fn()] = &[
    crate::clock::tests::a_clock_goes_on_from_where_it_is,
    check::tests::a_life_with_one_thing_changed_is_refused,
    watch::tests::who_was_down_when_it_became_a_suspect_is_one_until_it_is_looked_at,
];
