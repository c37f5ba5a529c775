//! Tests of the codec and the coordinator. They are one program, which is linked only once.
#![allow(clippy::unwrap_used, reason = "a test fails loudly")]

mod batches;
mod coordinator;
mod messages;

use proptest::test_runner::{Config, RngSeed};

fn seeded() -> Config {
    Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() }
}
