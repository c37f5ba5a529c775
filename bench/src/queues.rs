//! Measures what a long backlog and idle workers cost a queue.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tercet_client::{Client, v1};
use tercet_testkit::Cluster;
use tokio::task::JoinSet;

use crate::costs::started_with;
use crate::kafka::cell;
use crate::kafka_room::memory;
use crate::load::Settings;
use crate::output::{Table, note, paired_ratio};
use crate::streams::drive;
use crate::{per_second, status_mib, write_back};

const TOPIC: &str = "jobs";
const QUEUE: &str = "workers";
const VALUE: Bytes = Bytes::from_static(&[b'x'; 16]);
const IDLE_WORKERS: usize = 1000;
/// Each idle worker repeats its request twice in this time.
const IDLE: Duration = Duration::from_secs(12);
const TIMEOUT: Duration = Duration::from_mins(1);

pub(crate) fn queues(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    backlogs(program, settings)?;
    idle(program)
}

fn with_backlog(program: &Path, jobs: u64) -> anyhow::Result<Cluster> {
    note(&format!("a backlog of {jobs} jobs"));
    let cluster = started_with(program, &[])?;
    cluster.run(cluster.client().stream(TOPIC).create(v1::Retention::default()))?;
    cluster.run(cluster.client().queue(QUEUE).create(TOPIC))?;
    drive(&cluster, (8, jobs / 1000, Duration::MAX), |client, _| async move {
        Ok(client.stream(TOPIC).append(vec![VALUE; 1000]).await.map(drop)?)
    })?;
    write_back(&cluster)?;
    Ok(cluster)
}

/// Returns the jobs per second of 16 workers, which begin at the first job and take at most `most`.
fn work(cluster: &Cluster, batch: u32, most: u64, length: Duration) -> anyhow::Result<f64> {
    let queue = cluster.client().queue(QUEUE);
    cluster.run(queue.reset(v1::QueueStart::default()))?;
    let step = move |client: Client, _| async move {
        let mut left = batch;
        while left > 0 {
            let jobs = client.queue(QUEUE).acquire(left, TIMEOUT).await?;
            ensure!(!jobs.is_empty(), "a worker got no job");
            jobs.iter().fold(client.atomic(), |request, job| request.accept(job)).send().await?;
            left -= u32::try_from(jobs.len())?;
        }
        Ok(())
    };
    let (before, begun) = (cluster.run(queue.info())?, Instant::now());
    let done = drive(cluster, (16, most / u64::from(batch), length), step)? * u64::from(batch);
    let (took, after) = (begun.elapsed(), cluster.run(queue.info())?);
    ensure!(after.waiting + done == before.waiting, "{done} jobs are done, but: {after:?}");
    Ok(per_second(done as f64, took))
}

fn backlogs(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    let short = settings.records / 10;
    let clusters = [with_backlog(program, settings.records)?, with_backlog(program, short)?];
    let mut figures = <[[Vec<f64>; 2]; 4]>::default();
    for run in 0..settings.runs as usize {
        note(&format!("run {} of {}", run + 1, settings.runs));
        let [singles, batches, resident, peaks] = &mut figures;
        for (batch, rates) in [(1, singles), (100, batches)] {
            for at in [run % 2, 1 - run % 2] {
                rates[at].push(work(&clusters[at], batch, short / 2, settings.length())?);
                let [now, peak] = memory(&clusters[at])?;
                resident[at].push(now as f64);
                peaks[at].push(peak as f64);
            }
        }
    }
    let mut table = Table::new("16 workers", &["figure", "the long backlog", "a tenth", "ratio"]);
    let names = ["jobs/s, one at a time", "jobs/s, batches of 100", "MiB after a turn", "peak MiB"];
    for (what, [long, short]) in names.into_iter().zip(figures) {
        table.row([what.into(), cell(&long), cell(&short), paired_ratio(&long, &short)]);
    }
    table.print();
    Ok(())
}

fn idle(program: &Path) -> anyhow::Result<()> {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    let cluster = with_backlog(program, 0)?;
    let leader = cluster.await_leader()?;
    let measure = |field| {
        let entries = cluster.status(leader).context("the leader's status")?.last_index;
        anyhow::Ok([entries, status_mib(cluster.pid(leader)?, field)?.into()])
    };
    let [entries, mib] = measure("VmRSS:")?;
    let mut workers = JoinSet::new();
    cluster.run(async {
        for _ in 0..IDLE_WORKERS {
            let queue = Client::new([cluster.address(leader)])?.queue(QUEUE);
            workers.spawn(async move { queue.next().await?.accept().await });
        }
        tokio::time::sleep(IDLE).await;
        anyhow::Ok(())
    })?;
    let ([later, peak], begun) = (measure("VmHWM:")?, Instant::now());
    // A job for each shows that all were waiting.
    cluster.run(async {
        cluster.client().stream(TOPIC).append(vec![VALUE; IDLE_WORKERS]).await?;
        let ended = tokio::time::timeout(TIMEOUT, workers.join_all()).await;
        anyhow::Ok(ended.context("a worker got no job")?.into_iter().collect::<Result<(), _>>()?)
    })?;
    let columns = &["entries added", "MiB added to the leader", "ms until each has done a job"];
    let mut table = Table::new("1,000 idle workers", columns);
    let ms = begun.elapsed().as_millis().try_into()?;
    table.row([later - entries, peak.saturating_sub(mib), ms].map(|it| it.to_string().into()));
    table.print();
    Ok(())
}
