//! The loads, and a closed loop of clients that works with every system.

use std::fmt;
use std::time::{Duration, Instant};

use tercet_load::{SampleSink, Samples, Thread, Threads, per_second};

/// The size of each value in bytes.
pub(crate) const VALUE: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, serde::Serialize)]
pub(crate) enum Kind {
    /// Each client waits for its answer before it submits again.
    Append,
    /// Each connection has several submits in flight. A system without such streams gets as many
    /// clients instead.
    Stream,
    /// Each client reads one value with a linearizable read.
    Read,
    /// Each connection has several linearizable reads in flight.
    ReadStream,
}

/// A load: a number of requests in flight, on a number of connections.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, serde::Serialize)]
pub(crate) struct Load {
    pub(crate) kind: Kind,
    pub(crate) in_flight: usize,
    pub(crate) connections: usize,
}

impl Load {
    pub(crate) fn all() -> Vec<Self> {
        let load = |kind, in_flight, connections| Self { kind, in_flight, connections };
        vec![
            load(Kind::Append, 1, 1),
            load(Kind::Append, 16, 4),
            load(Kind::Append, 64, 8),
            load(Kind::Append, 256, 8),
            load(Kind::Stream, 64, 8),
            load(Kind::Stream, 256, 8),
            load(Kind::Read, 1, 1),
            load(Kind::Read, 64, 8),
            load(Kind::ReadStream, 64, 8),
        ]
    }

    /// Returns the load that replaces this one for a system without streams.
    pub(crate) fn without_streams(self) -> Self {
        let kind = match self.kind {
            Kind::Append | Kind::Stream => Kind::Append,
            Kind::Read | Kind::ReadStream => Kind::Read,
        };
        Self { kind, ..self }
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, in_flight, connections } = self;
        match kind {
            Kind::Append => write!(f, "append, {in_flight} clients on {connections}"),
            Kind::Stream => write!(f, "append, {in_flight} in flight on {connections} (streams)"),
            Kind::Read => write!(f, "linearizable read, {in_flight} clients on {connections}"),
            Kind::ReadStream => {
                write!(f, "linearizable read, {in_flight} in flight on {connections} (streams)")
            }
        }
    }
}

/// The result of one run of a load.
#[derive(Clone, Debug, serde::Serialize)]
pub(crate) struct Sample {
    pub(crate) system: &'static str,
    pub(crate) load: Load,
    pub(crate) per_second: f64,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
    pub(crate) errors: u64,
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:<45} {:>8.0}/s   p50 {:>7.2} ms   p99 {:>7.2} ms",
            self.load.to_string(),
            self.per_second,
            self.p50_us / 1e3,
            self.p99_us / 1e3
        )?;
        if self.errors > 0 { write!(f, "   {} errors", self.errors) } else { Ok(()) }
    }
}

impl Sample {
    /// Sums up the requests of a period.
    pub(crate) fn new(system: &'static str, load: Load, seen: &Samples, took: Duration) -> Self {
        Self {
            system,
            load,
            per_second: per_second(seen.records, took.as_secs_f64()),
            p50_us: seen.latency.value_at_quantile(0.5) as f64,
            p99_us: seen.latency.value_at_quantile(0.99) as f64,
            errors: seen.errors.values().sum(),
        }
    }
}

/// Runs clients that each send the next request as soon as the last one is answered. They use the
/// threads and the measurements of `tercet bench`, so the load costs the same for every system.
pub(crate) fn closed_loop<K, C, F>(
    system: &'static str,
    load: Load,
    warm_up: Duration,
    length: Duration,
    connect: impl AsyncFn() -> anyhow::Result<K>,
    client: impl Fn(K, usize) -> C,
) -> anyhow::Result<Sample>
where
    K: Clone,
    C: FnMut(u64) -> F + Send + 'static,
    F: Future<Output = bool> + Send + 'static,
{
    let threads =
        Threads::start(std::thread::available_parallelism()?.get().min(load.connections))?;
    for connection in 0..load.connections {
        let Thread { runtime, sink, .. } = threads.of(connection);
        let connected = runtime.block_on(connect())?;
        for number in (connection..load.in_flight).step_by(load.connections) {
            runtime.spawn(ask_again(client(connected.clone(), number), sink.clone()));
        }
    }
    std::thread::sleep(warm_up);
    threads.take();
    let begun = Instant::now();
    std::thread::sleep(length);
    Ok(Sample::new(system, load, &threads.take(), begun.elapsed()))
}

/// Runs one client, until its thread ends.
async fn ask_again<F: Future<Output = bool>>(mut ask: impl FnMut(u64) -> F, sink: SampleSink) {
    for count in 0.. {
        let begun = Instant::now();
        if ask(count).await {
            sink.done(begun, 1);
        } else {
            sink.failed("failed");
            // A client that fails without waiting would keep its thread from ending.
            tokio::task::yield_now().await;
        }
    }
}
