//! The time from a submit to its arrival at a reader that follows the stream.
//!
//! Values are submitted at half of the system's own greatest rate, whether or not earlier ones are
//! answered. So a stall delays all values that are due meanwhile, and shows in the 99th percentile.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use tercet_load::{SampleSink, Thread, Threads};

use crate::load::{Load, Run, Sample, VALUE, closed_loop};

/// A connection to a system whose stream can be followed.
pub(crate) trait Followed: Clone + Send + 'static {
    /// Appends a value, and returns whether it was acknowledged.
    fn submit(self, value: Bytes) -> impl Future<Output = bool> + Send;

    /// Passes on each value that is appended from now on. Returns only if it fails.
    fn read(
        self,
        arrived: impl FnMut(&[u8]) + Send,
    ) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// Finds the greatest rate with the clients of `load`, and then measures at half of it.
pub(crate) fn measure<C: Followed>(
    system: &'static str,
    load: Load,
    run: Run<'_>,
    connect: impl AsyncFn() -> anyhow::Result<C>,
) -> anyhow::Result<Sample> {
    let client = |connection: C, _| {
        let value = load.value();
        move |_| connection.clone().submit(value.clone())
    };
    let greatest = closed_loop(system, load, run, &connect, client)?.per_second;
    let every = Duration::try_from_secs_f64(2.0 * load.connections as f64 / greatest)
        .context("no value was acknowledged")?;

    let threads = Threads::start(std::thread::available_parallelism()?.get())?;
    let Thread { runtime, sink, .. } = threads.of(0);
    let (start, sink) = (Instant::now(), sink.clone());
    let arrived = move |value: &[u8]| {
        if let Some(submitted) = stamp_of(value) {
            sink.done(start + submitted, 1);
        }
    };
    let reader = runtime.spawn(runtime.block_on(connect())?.read(arrived));
    for number in 0..load.connections {
        let Thread { runtime, sink, .. } = threads.of(number);
        runtime.spawn(feed(runtime.block_on(connect())?, start, every, sink.clone()));
    }
    let sample = Sample::of_run(system, load, run, &threads);
    if reader.is_finished() {
        runtime.block_on(reader)?.context("the reader")?;
    }
    Ok(sample)
}

/// Submits a value at each interval, until its thread ends.
async fn feed(connection: impl Followed, start: Instant, every: Duration, sink: SampleSink) {
    let mut due = Instant::now();
    loop {
        // A timer takes at least a millisecond, so it is set only when no value is due.
        if due > Instant::now() {
            tokio::time::sleep_until(due.into()).await;
        }
        due += every;
        let (appended, sink) = (connection.clone().submit(stamped(start.elapsed())), sink.clone());
        tokio::spawn(async move {
            if !appended.await {
                sink.failed("failed");
            }
        });
    }
}

/// Returns a value that has the time of its submit.
fn stamped(submitted: Duration) -> Bytes {
    let mut value = format!("{:020}", submitted.as_nanos()).into_bytes();
    value.resize(VALUE, b'v');
    value.into()
}

/// Returns `None` for a late value of the closed loop.
fn stamp_of(value: &[u8]) -> Option<Duration> {
    Some(Duration::from_nanos(str::from_utf8(value.get(..20)?).ok()?.parse().ok()?))
}
