//! Puts the old cluster through a large trim, a restore, 600 clients at once, and a rolling restart.

use std::sync::Barrier;
use std::time::{Duration, Instant};

use anyhow::ensure;
use bytes::Bytes;
use tercet_client::explain::{HEALTHY, explain};
use tercet_client::{Client, v1};
use tercet_testkit::kafka::{Connection, make};

use super::{Subject, TIMEOUT, await_that, report};
use crate::load::drive;
use crate::write_back;

const BALLAST: &str = "ballast";
const SEGMENT_MIB: u64 = 64;
const TRIMMED_SEGMENTS: u64 = 50;
const CROWD: usize = 600;
/// How long a node is down in a restart, and the time between two batches of 1 MB meanwhile.
const DOWN: (Duration, Duration) = (Duration::from_secs(16), Duration::from_millis(20));

async fn append_megabyte(client: Client) -> anyhow::Result<()> {
    static VALUE: [u8; 1 << 16] = [b'x'; 1 << 16];
    Ok(client.stream(BALLAST).append(vec![Bytes::from_static(&VALUE); 16]).await.map(drop)?)
}

fn is_healthy(Subject { cluster, .. }: &Subject<'_>) -> bool {
    explain(&cluster.run(cluster.client().statuses())).level == HEALTHY
}

/// Fills the log with a stream, and deletes that.
pub(super) fn trim(subject: &mut Subject<'_>) -> anyhow::Result<()> {
    subject.watch("full load", "always healthy", |it| {
        std::thread::scope(|scope| {
            // The last few segments are not worth cleaning.
            let count = (TRIMMED_SEGMENTS + 7) * SEGMENT_MIB;
            let cluster = &it.cluster;
            let load = scope.spawn(move || {
                drive(cluster, (8, count, Duration::MAX), |client, _| append_megabyte(client))
            });
            let mut answers = Vec::new();
            await_that("the load ends", || {
                answers.push(is_healthy(it));
                Ok(load.is_finished())
            })?;
            load.join().expect("the load does not panic")?;
            Ok(format!(
                "{} MiB, healthy {} of {} times,",
                it.log_bytes() >> 20,
                answers.iter().filter(|it| **it).count(),
                answers.len()
            ))
        })
    })?;
    write_back(&subject.cluster)?;
    let left = subject.log_bytes() - ((TRIMMED_SEGMENTS * SEGMENT_MIB) << 20);
    let is_freed = |subject: &Subject<'_>| {
        subject
            .cluster
            .statuses()
            .iter()
            .flatten()
            .all(|it| it.log_bytes <= left && it.space.is_none_or(|it| it.discarded_bytes == 0))
    };
    let quiet = subject.watch("quiet", "", |it| {
        let end = Instant::now() + Duration::from_secs(15);
        await_that("the time is over", || Ok(is_freed(it) || Instant::now() > end))
            .map(|()| "no load".to_owned())
    })?;
    let during = subject.watch("a trim", "", |it| {
        it.cluster.run(it.cluster.client().stream(BALLAST).delete())?;
        await_that("the files are freed", || Ok(is_freed(it)))
            .map(|()| format!("{TRIMMED_SEGMENTS} segments"))
    })?;
    report(
        "the writer's p99 to its quiet one",
        &format!("{:.2}", during.div_duration_f64(quiet)),
        "3",
    );
    Ok(())
}

pub(super) fn restore(subject: &Subject<'_>) -> anyhow::Result<()> {
    let mut restored = crate::cluster(subject.program, 3)?;
    let backup = restored.dir().join("backup").display().to_string();
    subject.tercet(&["backup", &backup])?;
    let begun = Instant::now();
    (1..=3).try_for_each(|id| {
        subject.tercet(&["restore", &backup, "--data", &restored.data(id).display().to_string()])
    })?;
    let (each, begun) = (begun.elapsed() / 3, Instant::now());
    restored.start_all()?;
    await_that("a write succeeds", || {
        Ok(restored.run(restored.client().stream("first").append(["1"])).is_ok())
    })?;
    let measured = format!(
        "{:.1?}, after {each:.1?} to restore {} MiB",
        begun.elapsed(),
        subject.log_bytes() >> 20
    );
    report("the first write to a restored cluster", &measured, "5 s");
    Ok(())
}

/// Lets each client ask the leader three times.
pub(super) fn ask_for_all(subject: &mut Subject<'_>) -> anyhow::Result<String> {
    let broker = &subject.brokers[subject.cluster.await_leader()? - 1];
    let connect = |_| {
        let mut connection = Connection::open(broker)?;
        connection.set_read_timeout(Some(TIMEOUT))?;
        connection.ask(0, &make!(ApiVersionsRequest {})).map(|_| connection)
    };
    let (sockets, start) =
        ((0..CROWD).map(connect).collect::<anyhow::Result<Vec<_>>>()?, Barrier::new(CROWD));
    let client = |mut connection: Connection| {
        start.wait();
        for _ in 0..3 {
            connection.send(1, &make!(MetadataRequest { topics: None }))?;
            // To decode the answers would take the cores from the nodes.
            let bytes = connection.receive_bytes()?.map_or(0, |answer| answer.len());
            ensure!(bytes > 10_000 * 40, "an answer of {bytes} bytes lacks partitions");
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let clients =
            Vec::from_iter(sockets.into_iter().map(|socket| scope.spawn(|| client(socket))));
        clients.into_iter().try_for_each(|it| it.join().expect("a client does not panic"))
    })?;
    Ok(format!("{} answers", 3 * CROWD))
}

/// Restarts the followers and then the leader, each as soon as `explain` says "healthy".
pub(super) fn restart(subject: &mut Subject<'_>) -> anyhow::Result<String> {
    let client = subject.cluster.client().clone();
    let limits = v1::Retention { bytes: Some(1 << 30), ..Default::default() };
    subject.cluster.run(client.stream(BALLAST).create(limits))?;
    let load = subject.cluster.spawn(async move {
        let mut ticks = tokio::time::interval(DOWN.1);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            if let Err(error) = append_megabyte(client.clone()).await {
                return error;
            }
        }
    });
    let mut waits = Vec::new();
    for id in
        crate::pulse::from(&subject.cluster, subject.cluster.await_leader()?).into_iter().rev()
    {
        subject.cluster.stop(id)?;
        std::thread::sleep(DOWN.0);
        let begun = Instant::now();
        subject.cluster.start(id)?;
        await_that("the cluster is healthy", || Ok(is_healthy(subject)))?;
        waits.push(begun.elapsed());
    }
    load.abort();
    subject.cluster.run(load).map_or(Ok(format!("healthy after {waits:.1?}")), Err)
}
