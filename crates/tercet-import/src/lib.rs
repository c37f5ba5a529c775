//! Reads a running Kafka, to copy its topics. It never writes to that cluster.
//!
//! [`properties`] reads the file that says how to reach it, and [`source`] is the client.

#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod for_fuzzing;
pub mod properties;
pub mod source;

/// The configuration of the property tests: quick, and the same in every run.
#[cfg(test)]
fn seeded() -> proptest::test_runner::Config {
    proptest::test_runner::Config {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..Default::default()
    }
}
