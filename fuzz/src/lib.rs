//! Fuzz targets for all code that reads bytes from outside: from clients, peers, disks and scripts.
//!
//! A target is a plain function that panics if a promise is broken. libFuzzer runs it
//! (`fuzz/engine`, `cargo xtask fuzz`), and every test run repeats it with the stored inputs
//! (`tests/replay.rs`). Three promises hold for all targets, in addition to what each one checks.
//! There is no panic. Memory depends on the bytes that have arrived, and not on a length field. No
//! input takes long.
//!
//! This crate does not know how libFuzzer works, and has no second copy of a decoder. It knows of
//! the formats only how to correct checksums, so that a fuzzer gets past them.

mod bytes_of;
pub mod corpus;
mod history;
mod targets;

use std::cell::Cell;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use peak_alloc::PeakAlloc;

pub use targets::TARGETS;

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// The most processor time that an input may take.
pub const SLOW: Duration = Duration::from_millis(100);

/// A function that reads bytes from outside, with its inputs and limits.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The name of the target, of its executable, and of the folders of its inputs.
    pub name: &'static str,
    /// A description of what is read and what is checked.
    pub about: &'static str,
    /// Reads an input. Panics if a promise is broken.
    pub run: fn(&[u8]),
    /// Returns the first inputs, which are made by the code that writes this format.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Returns words that inputs consist of, for the fuzzer's dictionary.
    pub words: fn() -> Vec<String>,
    /// The length of the longest input that is tried, in bytes.
    pub bytes_max: usize,
    /// The most memory that an input may take, in bytes.
    pub memory_max: usize,
}

/// The cost of an input.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Cost {
    /// The peak of allocated memory, in bytes, minus what was allocated before.
    pub memory: usize,
    /// The processor time of this thread.
    pub time: Duration,
}

/// Returns the target with this name.
pub fn target(name: &str) -> Option<&'static Target> {
    TARGETS.iter().find(|target| target.name == name)
}

/// A lock that lets one input run at a time, because memory is counted for the whole process.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

thread_local! {
    /// The name of the target that this thread ran last.
    static LAST_TARGET: Cell<&'static str> = const { Cell::new("") };
}

/// Runs a target with an input, and returns the cost.
///
/// # Panics
/// If a promise is broken, which includes the limit of memory.
pub fn measure(target: &Target, input: &[u8]) -> Cost {
    let _alone = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    // A target may set itself up at its first input, which is not the cost of that input.
    if LAST_TARGET.replace(target.name) != target.name {
        (target.run)(&[]);
    }
    MEMORY.reset_peak_usage();
    let before = MEMORY.current_usage();
    let begun = processor_time();
    (target.run)(input);
    let time = processor_time().saturating_sub(begun);
    let memory = MEMORY.peak_usage().saturating_sub(before);
    assert!(
        memory <= target.memory_max,
        "{memory} bytes of memory for an input of {} bytes: {} takes {} at most",
        input.len(),
        target.name,
        target.memory_max
    );
    Cost { memory, time }
}

/// Runs a target for the fuzzer.
///
/// # Panics
/// If a promise is broken, or if the input takes several times the time that is allowed. The limit
/// is higher here because the fuzzer's counters make the code slower.
pub fn fuzz(name: &str, input: &[u8]) {
    let target = target(name).expect("an executable is named after its target");
    let Cost { time, .. } = measure(target, input);
    assert!(time < 5 * SLOW, "{time:?} for an input of {} bytes", input.len());
}

fn processor_time() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    let part = |n: i64| u64::try_from(n).expect("the processor's time goes forward");
    Duration::from_secs(part(now.tv_sec)) + Duration::from_nanos(part(now.tv_nsec))
}
