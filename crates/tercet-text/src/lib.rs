//! Reads what people write, in the same way for every file, body, flag and script.
//!
//! Each function returns what its input means, or an error that names the cause. None takes an
//! unreadable input for an absent one. This crate knows nothing of logs or nodes.

mod encoding;
mod lines;
mod time;
mod units;
mod value;
mod visible;

pub use encoding::{NotText, decode, has_bom, read_bytes, read_file, variable};
pub use lines::{LineError, Lines};
pub use time::{
    Time, interpret_time, interpret_zoned_time, parse_time, show_time, suspect_age_millis,
    suspect_millis,
};
pub use units::{
    parse_age_limit, parse_duration, parse_size, parse_size_limit, show_binary_size, show_duration,
    show_size,
};
pub use value::{parse_hex, read_number, show_hex, show_protobuf, split_schema_id};
pub use visible::{shortened, visible, visible_json, visible_lines};

/// The configuration of the property tests: quick, and the same in every run.
#[cfg(test)]
fn seeded() -> proptest::test_runner::Config {
    proptest::test_runner::Config {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..Default::default()
    }
}
