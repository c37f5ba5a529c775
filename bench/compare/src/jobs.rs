//! Workers take jobs from a backlog. Each waits until its acknowledgements are confirmed, and then takes more.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tercet_load::{Threads, per_second};

use crate::load::{Load, Run, Sample};

/// A worker that gets no job for so long fails the run.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A worker with its own connection.
pub(crate) trait Worker: Send + 'static {
    /// Takes up to `limit` jobs and accepts them. Returns their numbers, which count from 1.
    fn work(&mut self, limit: usize) -> impl Future<Output = anyhow::Result<Vec<u64>>> + Send;
}

pub(crate) fn measure<W: Worker>(
    system: &'static str,
    load: Load,
    run: Run<'_>,
    backlog: u64,
    connect: impl AsyncFn() -> anyhow::Result<W>,
) -> anyhow::Result<Sample> {
    rustix::fs::sync();
    let threads = Threads::start(std::thread::available_parallelism()?.get())?;
    let runtime = |number| &threads.of(number).runtime;
    // A subscription of NATS needs a runtime when it is dropped.
    let _entered = runtime(0).enter();
    let workers = (0..load.in_flight).map(|number| runtime(number).block_on(connect()));
    let mut workers = workers.collect::<anyhow::Result<Vec<W>>>()?;
    let (mut done, mut rate) = (Vec::new(), 0.0);
    // A phase ends early at its last job, so that a fast system does not run dry.
    for (length, last) in [(run.warm_up, backlog / 5), (run.length, backlog / 10 * 9)] {
        let (before, begun, mut tasks) = (done.len(), Instant::now(), Vec::new());
        for (number, mut worker) in workers.drain(..).enumerate() {
            tasks.push(runtime(number).spawn(async move {
                let mut own = Vec::new();
                while begun.elapsed() < length && own.last() < Some(&last) {
                    let jobs = tokio::time::timeout(TIMEOUT, worker.work(load.values())).await;
                    own.extend(jobs.context("a worker waits in vain")??);
                }
                anyhow::Ok((worker, own))
            }));
        }
        for task in tasks {
            let (worker, own) = runtime(0).block_on(task)??;
            workers.push(worker);
            done.extend(own);
        }
        rate = per_second((done.len() - before) as u64, begun.elapsed().as_secs_f64());
    }
    done.sort_unstable();
    let count = done.len() as u64;
    eprintln!("  {count} of {backlog} jobs are done");
    ensure!(count < backlog, "the backlog of {system} ran dry");
    ensure!(done.into_iter().eq(1..=count), "{system} has skipped or repeated a job");
    Ok(Sample::of_rate(system, load, rate))
}
