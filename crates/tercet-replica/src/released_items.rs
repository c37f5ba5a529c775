//! Uses of 0.2.0's items that must still compile. `cargo xtask semver` does not check this crate.

use tercet_wal::Entry;

use crate::{Name, Reading, Replay, StreamInfo};

const _: fn() -> Reading = || const { Reading::new(1, 1, 1) };
const _: fn(&mut Replay, &Entry) = Replay::take;
const _: fn(&Replay) -> Option<u64> = Replay::catalog_index;
const _: fn(&Replay) -> bool = Replay::is_complete;
const _: fn(&Replay) -> Vec<StreamInfo> = Replay::streams;
const _: fn(&Replay) -> Vec<(Name, u64)> = Replay::missing;
