//! Workers in processes of their own do the jobs of a queue, while they and the nodes are killed, paused and wiped.
//! A job is a number, and so is its result.

use std::io::Read as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tercet_client::{ApiError, Client, Job, Reason, Start, v1};
use tercet_testkit::Cluster;

use crate::api::streams_rust::records;
use crate::support::operator::{at, says, soon};
use crate::{PATIENCE, Run, THREE_ELECTION_TIMEOUTS, eventually, on_disk};

const NAME: &str = "each_job_has_one_result";
/// With the addresses of a cluster in this variable, the test is a worker.
const WORKER: &str = "TERCET_TEST_WORKER_OF";
/// The jobs of one repetition, which go to two partitions.
const JOBS: u64 = 1000;

#[test]
#[ignore = "run by cargo xtask test"]
fn each_job_has_one_result() {
    if let Ok(addresses) = std::env::var(WORKER) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        return runtime.expect("a runtime").block_on(work(&addresses)).expect("the worker goes on");
    }
    on_disk(NAME, 2, &[], |cluster, run| {
        let (mut workers, mut paused) = (begin(cluster, "2s")?, Vec::new());
        run.variants(6);
        while run.again() {
            add_jobs(cluster, run, true)?;
            let (leader, any) = (cluster.await_leader()?, usize::try_from(run.random.below(3))?);
            let node = if run.random.below(2) == 0 { leader } else { any + 1 };
            match run.begun % 6 {
                1 => workers[any] = Worker::start(cluster)?,
                2 => {
                    workers[any].signal(Signal::STOP)?;
                    paused.push(std::mem::replace(&mut workers[any], Worker::start(cluster)?));
                }
                3 => {
                    cluster.signal(node, Signal::STOP)?;
                    std::thread::sleep(THREE_ELECTION_TIMEOUTS);
                    cluster.signal(node, Signal::CONT)?;
                }
                4 | 5 => {
                    cluster.kill(node)?;
                    if run.begun % 6 == 5 {
                        cluster.wipe(node)?;
                    }
                    cluster.start(node)?;
                }
                _ => {
                    (1..=3).try_for_each(|id| cluster.kill(id))?;
                    cluster.start_all()?;
                }
            }
            cluster.await_statuses("all nodes vote", |statuses| {
                let votes = |it: &v1::StatusResponse| matches!(&*it.role, "follower" | "leader");
                statuses.iter().all(|status| status.as_ref().is_some_and(votes))
            })?;
        }
        // Others have done the jobs of the paused workers when those go on.
        let info = finish(cluster, run, workers.into_iter().chain(paused), true)?;
        let log = std::fs::read_to_string(cluster.dir().join("workers.log"))?;
        let late = log.matches("is late").count();
        run.note(format!("{} dead letters, {late} late acknowledgements refused", info.dead));
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn leases_outlive_their_leader() {
    on_disk("leases_outlive_their_leader", 1, &[], |cluster, run| {
        let workers = begin(cluster, "30s")?;
        while run.again() {
            add_jobs(cluster, run, false)?;
            let leader = cluster.await_leader()?;
            cluster.kill(leader)?;
            cluster.await_leader()?;
            cluster.start(leader)?;
        }
        let info = finish(cluster, run, workers, false)?;
        ensure!(info.redelivered == 0, "jobs were delivered again: {info:?}");
        Ok(())
    });
}

/// Starts the nodes, the queue and its workers.
fn begin(cluster: &mut Cluster, lease: &str) -> anyhow::Result<Vec<Worker>> {
    cluster.start_all()?;
    cluster.await_healed()?;
    let all = at(cluster, &[1, 2, 3]);
    says(&format!("stream create jobs --partitions 2 {all}"), 0, "")?;
    says(&format!("queue create q --topic jobs --lease {lease} {all}"), 0, "exists")?;
    (0..4).map(|_| Worker::start(cluster)).collect()
}

/// Returns a job. Workers reject one in a hundred, and fail at another.
fn job_of(number: u64, has_poison: bool) -> String {
    match number % 100 {
        13 if has_poison => format!("reject {number}"),
        77 if has_poison => format!("fail {number}"),
        _ => number.to_string(),
    }
}

/// Appends the jobs of a repetition, and waits until the workers are busy with them.
fn add_jobs(cluster: &Cluster, run: &mut Run, has_poison: bool) -> anyhow::Result<()> {
    let (client, first) = (cluster.client(), (run.begun - 1) * JOBS);
    let half = |at: u64| (first + at..first + JOBS).step_by(2).map(|it| job_of(it, has_poison));
    let request = client.atomic().append(&client.stream("jobs"), half(0));
    cluster.run(request.append(&client.stream("jobs:1"), half(1)).timeout(PATIENCE).send())?;
    eventually(|| {
        let info = cluster.run(client.queue("q").info())?;
        ensure!(info.waiting < JOBS, "the workers do not go on: {info:?}");
        Ok(())
    })?;
    std::thread::sleep(run.random.millis(0, 100));
    Ok(())
}

/// Waits for all jobs and ends the workers. Each job must be once among the results, or among the dead letters.
fn finish(
    cluster: &Cluster,
    run: &mut Run,
    workers: impl IntoIterator<Item = Worker>,
    has_poison: bool,
) -> anyhow::Result<v1::QueueInfo> {
    let (client, count, begun) = (cluster.client(), run.begun * JOBS, Instant::now());
    let info = eventually(|| {
        let info = cluster.run(client.queue("q").info())?;
        ensure!(
            info.partitions.iter().all(|it| it.oldest_seq.is_none()),
            "jobs are left: {info:?}"
        );
        Ok(info)
    })?;
    let (again, rest) = (info.redelivered, begun.elapsed().as_secs());
    run.note(format!("{count} jobs, {again} delivered again, done {rest} s after the last fault"));
    workers.into_iter().try_for_each(Worker::end)?;
    let jobs = (0..count).map(|number| job_of(number, has_poison));
    let (poison, good): (Vec<_>, Vec<_>) = jobs.partition(|job| job.contains(' '));
    ensure!((info.accepted, info.dead) == (good.len() as u64, poison.len() as u64), "{info:?}");
    for (stream, mut wanted) in [("results", good), ("jobs.dead", poison)] {
        if !wanted.is_empty() {
            let found = cluster.run(records(&client.stream(stream), Start::First))?;
            let mut found = Vec::from_iter(found.iter().map(v1::StreamRecord::value));
            found.sort_unstable();
            wanted.sort_unstable();
            let is_same = found.iter().copied().eq(wanted.iter().map(String::as_bytes));
            ensure!(
                is_same,
                "{stream} has {} records for {} jobs, or others",
                found.len(),
                wanted.len()
            );
        }
    }
    Ok(info)
}

/// Does jobs until standard input ends, as it does with the test.
async fn work(addresses: &str) -> Result<(), ApiError> {
    let input = std::thread::spawn(|| std::io::stdin().read(&mut [0]));
    let client = Client::new(addresses.split(','))?;
    let (queue, results) = (client.queue("q"), client.stream("results"));
    while !input.is_finished() {
        let done = async {
            let jobs = queue.acquire(10, Duration::from_millis(200)).await?;
            // So a fault meets jobs that are held.
            tokio::time::sleep(Duration::from_millis(10)).await;
            let mut good = Vec::new();
            for job in jobs {
                match job.record().value() {
                    [b'r', ..] => job.reject().await?,
                    [b'f', ..] => job.release(None).await?,
                    _ => good.push(job),
                }
            }
            if !good.is_empty() {
                let values = good.iter().map(|job: &Job| job.record().value().to_vec());
                let request = client.atomic().append(&results, values).timeout(PATIENCE);
                good.iter().fold(request, |request, job| request.accept(job)).send().await?;
            }
            Ok::<_, ApiError>(())
        };
        match done.await {
            Err(error) if error.reason == Reason::Conflict => println!("it is late: {error}"),
            Err(error) if error.is_retryable() || error.reason == Reason::Deadline => {
                println!("{error}");
            }
            done => done?,
        }
    }
    Ok(())
}

/// A process that runs [`work`]. It is killed when it is dropped.
struct Worker(Child);

impl Worker {
    fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(cluster.dir().join("workers.log"))?;
        let child = Command::new(std::env::current_exe()?)
            .args([&format!("faults::queue_faults::{NAME}"), "--exact", "--ignored", "--nocapture"])
            .env(WORKER, cluster.addresses().join(","))
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        Ok(Self(child))
    }

    fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        Ok(kill_process(Pid::from_child(&self.0), signal)?)
    }

    /// Lets it acknowledge the jobs that it has, and waits for its end.
    fn end(mut self) -> anyhow::Result<()> {
        drop(self.0.stdin.take());
        self.signal(Signal::CONT)?;
        let status = soon(|| self.0.try_wait()?.context("a worker does not end"))?;
        ensure!(status.success(), "a worker has failed: see workers.log");
        Ok(())
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}
