//! Copies topics from a running Kafka, or another Tercet, so that every record keeps its offset. It is a client
//! of both clusters, and never writes to the source.
//!
//! ```text
//!  properties ─► source ─ Fetch ─► tercet_kafka::import drops what is aborted ─ ImportBatches ─► Tercet's leader
//! ```
//! The importer stores nothing. Each append names the end that it expects, so a stream's end is the only checkpoint,
//! and neither a crash nor a second importer doubles a record.
//!
//! [`properties`] reads the file that says how to reach the source, and [`source`] is its client. An [`Import`] has
//! the four steps.

#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod for_fuzzing;
pub mod properties;
pub mod source;
mod steps;

pub use steps::{
    Accepted, Copied, Event, Failure, Finished, Import, Options, Plan, PlannedGroup, PlannedTopic,
    Verified,
};

/// The configuration of the property tests: quick, and the same in every run.
#[cfg(test)]
fn seeded() -> proptest::test_runner::Config {
    proptest::test_runner::Config {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..Default::default()
    }
}
