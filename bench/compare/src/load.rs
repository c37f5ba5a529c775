//! The loads, and a closed loop of clients that works with every system.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tercet_load::{SampleSink, Samples, Thread, Threads, per_second};

use crate::disk::WriteCounter;

/// The size of a small value in bytes.
pub(crate) const VALUE: usize = 256;
/// The size of a large value in bytes.
const LARGE_VALUE: usize = 64 << 10;
/// The number of small values in a batch.
pub(crate) const BATCH: usize = 100;
/// The number of records in the log that is read whole.
pub(crate) const LONG_LOG: usize = 5_600_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, serde::Serialize)]
pub(crate) enum Kind {
    /// Each client waits for its answer before it submits again.
    Append,
    /// Each connection has several submits in flight.
    Stream,
    /// As `Append`, with HTTP/1.1.
    Http,
    /// As `Append`, with TLS between clients and nodes, and between the nodes.
    Tls,
    /// Each client reads one value with a linearizable read.
    Read,
    /// Each connection has several linearizable reads in flight.
    ReadStream,
    /// As `Append`, with [`BATCH`] values at a time.
    Batch,
    /// As `Append`, with large values.
    Large,
    /// As `Large`, to a named stream, which has no `values.log`.
    LargeNamed,
    /// One client reads a long log.
    Scan,
    /// One client follows a stream, to which values come at half the rate of `Append`.
    Follow,
    /// A producer of Kafka writes batches.
    Produce,
    /// As `Produce`, with idempotence.
    ProduceOnce,
    /// A consumer of Kafka reads what a producer has written.
    Consume,
    /// Each worker takes a job from a queue, and waits until its acceptance is confirmed.
    Job,
    /// As `Job`, with [`BATCH`] jobs at a time.
    JobBatch,
}

/// A load: a number of requests in flight, on a number of connections.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, serde::Serialize)]
pub(crate) struct Load {
    pub(crate) kind: Kind,
    pub(crate) in_flight: usize,
    pub(crate) connections: usize,
}

impl Load {
    /// The load that writes a backlog of jobs.
    pub(crate) const FILL: Self = Self { kind: Kind::Batch, in_flight: 64, connections: 4 };

    /// Returns the loads. The loads of a group run on one cluster, one after the other, so the reads find a log
    /// with some history.
    pub(crate) fn groups() -> Vec<Vec<Self>> {
        let load = |kind, in_flight, connections| Self { kind, in_flight, connections };
        vec![
            vec![
                load(Kind::Append, 1, 1),
                load(Kind::Append, 16, 4),
                load(Kind::Append, 64, 8),
                load(Kind::Append, 256, 8),
                load(Kind::Stream, 64, 8),
                load(Kind::Stream, 256, 8),
                load(Kind::Http, 64, 64),
                load(Kind::Read, 1, 1),
                load(Kind::Read, 64, 8),
                load(Kind::ReadStream, 64, 8),
            ],
            vec![load(Kind::Tls, 64, 8)],
            vec![load(Kind::Batch, 16, 4)],
            vec![load(Kind::Large, 16, 4)],
            vec![load(Kind::LargeNamed, 16, 4)],
            vec![load(Kind::Follow, 256, 8)],
            vec![load(Kind::Produce, 1, 1), load(Kind::Consume, 1, 1)],
            vec![load(Kind::ProduceOnce, 1, 1)],
            vec![load(Kind::Job, 16, 16)],
            vec![load(Kind::JobBatch, 16, 16)],
            // Last, because the disk is slow for a while after its 10 GB are deleted.
            vec![load(Kind::Scan, 1, 1)],
        ]
    }

    pub(crate) const fn is_large(self) -> bool {
        matches!(self.kind, Kind::Large | Kind::LargeNamed)
    }

    pub(crate) const fn is_kafka(self) -> bool {
        matches!(self.kind, Kind::Produce | Kind::ProduceOnce | Kind::Consume)
    }

    pub(crate) const fn is_queue(self) -> bool {
        matches!(self.kind, Kind::Job | Kind::JobBatch)
    }

    pub(crate) fn value(self) -> Bytes {
        vec![b'v'; if self.is_large() { LARGE_VALUE } else { VALUE }].into()
    }

    /// Returns the number of values in a request.
    pub(crate) fn values(self) -> usize {
        if matches!(self.kind, Kind::Batch | Kind::JobBatch) { BATCH } else { 1 }
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.in_flight;
        let clients = if count == 1 { "1 client".to_owned() } else { format!("{count} clients") };
        match self.kind {
            Kind::Append => write!(f, "submit, {clients}"),
            Kind::Stream => write!(f, "submit, {count} in flight on gRPC streams"),
            Kind::Http => write!(f, "submit, {clients} of HTTP/1.1"),
            Kind::Tls => write!(f, "submit, {clients} with TLS"),
            Kind::Read => write!(f, "linearizable read, {clients}"),
            Kind::ReadStream => write!(f, "linearizable read, {count} in flight on gRPC streams"),
            Kind::Batch => write!(f, "batches of {BATCH}, {clients}"),
            Kind::Large => write!(f, "values of 64 KiB, {clients}"),
            Kind::LargeNamed => write!(f, "values of 64 KiB to a named stream, {clients}"),
            Kind::Scan => write!(f, "`tercet read` of {} million records", LONG_LOG as f64 / 1e6),
            Kind::Follow => write!(f, "from a submit to a reader, at half the greatest rate"),
            Kind::Produce => write!(f, "Kafka's producer"),
            Kind::ProduceOnce => write!(f, "Kafka's idempotent producer"),
            Kind::Consume => write!(f, "Kafka's consumer"),
            Kind::Job => write!(f, "jobs, one at a time, {count} workers"),
            Kind::JobBatch => write!(f, "jobs, {BATCH} at a time, {count} workers"),
        }
    }
}

/// The length and the place of a run.
#[derive(Clone, Copy)]
pub(crate) struct Run<'a> {
    pub(crate) warm_up: Duration,
    pub(crate) length: Duration,
    /// A directory on the disk of the nodes.
    pub(crate) dir: &'a Path,
}

/// The result of one run of a load.
#[derive(Clone, Debug, serde::Serialize)]
pub(crate) struct Sample {
    pub(crate) system: &'static str,
    pub(crate) load: Load,
    /// The values per second.
    pub(crate) per_second: f64,
    /// The median and the 99th percentile of the latency, if the load has many requests.
    pub(crate) latency_us: Option<(f64, f64)>,
    pub(crate) errors: u64,
    /// The bytes that a node wrote to the disk for each byte of large values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) amplification: Option<f64>,
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<55} {:>8.0}/s", self.load.to_string(), self.per_second)?;
        if let Some((p50, p99)) = self.latency_us {
            write!(f, "   p50 {:>7.2} ms   p99 {:>7.2} ms", p50 / 1e3, p99 / 1e3)?;
        }
        if let Some(bytes) = self.amplification {
            write!(f, "   {bytes:.2} bytes written for each")?;
        }
        if self.errors > 0 { write!(f, "   {} errors", self.errors) } else { Ok(()) }
    }
}

impl Sample {
    /// Sums up the requests of a period.
    pub(crate) fn new(system: &'static str, load: Load, seen: &Samples, took: Duration) -> Self {
        let latency = |quantile| seen.latency.value_at_quantile(quantile) as f64;
        Self {
            system,
            load,
            per_second: per_second(seen.records, took.as_secs_f64()),
            latency_us: Some((latency(0.5), latency(0.99))),
            errors: seen.errors.values().sum(),
            amplification: None,
        }
    }

    /// Lets the clients on these threads warm up, and measures them.
    pub(crate) fn of_run(system: &'static str, load: Load, run: Run<'_>, on: &Threads) -> Self {
        std::thread::sleep(run.warm_up);
        on.take();
        let begun = Instant::now();
        std::thread::sleep(run.length);
        Self::new(system, load, &on.take(), begun.elapsed())
    }

    /// Returns the result of a load that has no latencies.
    pub(crate) const fn of_rate(system: &'static str, load: Load, per_second: f64) -> Self {
        Self { system, load, per_second, latency_us: None, errors: 0, amplification: None }
    }
}

/// Runs clients that each send the next request as soon as the last one is answered. They use the
/// threads and the measurements of `tercet bench`, so the load costs the same for every system.
pub(crate) fn closed_loop<K, C, F>(
    system: &'static str,
    load: Load,
    run: Run<'_>,
    connect: impl AsyncFn() -> anyhow::Result<K>,
    client: impl Fn(K, usize) -> C,
) -> anyhow::Result<Sample>
where
    K: Clone,
    C: FnMut(u64) -> F + Send + 'static,
    F: Future<Output = bool> + Send + 'static,
{
    let counter = load.is_large().then(|| WriteCounter::start(run.dir)).flatten();
    let threads =
        Threads::start(std::thread::available_parallelism()?.get().min(load.connections))?;
    let answered = Arc::new(AtomicU64::new(0));
    for connection in 0..load.connections {
        let Thread { runtime, sink, .. } = threads.of(connection);
        let connected = runtime.block_on(connect())?;
        for number in (connection..load.in_flight).step_by(load.connections) {
            let ask = client(connected.clone(), number);
            runtime.spawn(ask_again(ask, load, sink.clone(), Arc::clone(&answered)));
        }
    }
    let mut sample = Sample::of_run(system, load, run, &threads);
    drop(threads);
    let bytes = 3 * answered.load(Ordering::Relaxed) * LARGE_VALUE as u64;
    sample.amplification =
        counter.and_then(WriteCounter::stop).map(|all| all as f64 / bytes as f64);
    Ok(sample)
}

/// Runs one client, until its thread ends.
async fn ask_again<F: Future<Output = bool>>(
    mut ask: impl FnMut(u64) -> F,
    load: Load,
    sink: SampleSink,
    answered: Arc<AtomicU64>,
) {
    for count in 0..=u64::MAX {
        let begun = Instant::now();
        if ask(count).await {
            sink.done(begun, load.values());
            answered.fetch_add(1, Ordering::Relaxed);
        } else {
            sink.failed("failed");
            // A client that fails without waiting would keep its thread from ending.
            tokio::task::yield_now().await;
        }
    }
}
