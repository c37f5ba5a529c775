//! Tests of the memory and the processor time of a node. The memory must stay within its budgets if
//! followers are dead or stalled, and if clients do not read. A node without work must sleep.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use axum::body::{Body, Bytes};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use tercet_client::{Client, Start, SubmitOptions, v1};
use tercet_testkit::{Cluster, StartOptions};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_stream::StreamExt as _;
use tonic::client::GrpcService as _;
use tonic::transport::{Channel, Endpoint};

use crate::{metric, metrics, not_run, on_disk, on_three};

/// The number of records in a request, each of 64 KiB.
const RECORDS: usize = 16;
const RECORD_BYTES: usize = 64 << 10;
const REQUEST_BYTES: usize = RECORDS * RECORD_BYTES;
/// The number of clients, each with one request in flight.
const CLIENTS: usize = 8;
/// The number of requests in a phase. Together they are many times larger than the budgets.
const REQUESTS: usize = 160;
const SLOW_READERS: usize = 20;
/// The most memory that a node may use, in MiB. This covers the program, the node's budgets (8 MiB
/// for the tail, 8 MiB in flight to each of two peers, and as much again in the links), the
/// requests in flight (8 MiB, in each form that they take between a socket and the disk), and the
/// data that is sent to each reader at a time.
const CEILING_MIB: u64 = 200;

pub(crate) fn resident_mib(cluster: &Cluster, id: usize) -> anyhow::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.pid(id)?))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("VmRSS")?;
    let kib: u64 = line.trim().trim_end_matches(" kB").trim().parse()?;
    Ok(kib >> 10)
}

/// Returns the options for a submit of a load that saturates the disk. Its nodes can then fail to
/// elect a leader for longer than the default timeout.
pub(crate) fn long_timeout() -> SubmitOptions {
    SubmitOptions { timeout: Duration::from_secs(120), ..SubmitOptions::default() }
}

fn gauge(metrics: &str, name: &str) -> anyhow::Result<u64> {
    let value = |line: &str| line.strip_prefix(name)?.trim().parse().ok();
    metrics.lines().find_map(value).with_context(|| name.to_owned())
}

/// Runs the clients. Returns the most memory that the leader used meanwhile, in MiB.
fn load(cluster: &Cluster, leader: usize) -> anyhow::Result<u64> {
    let work = async {
        let client = Client::new([cluster.address(leader)])?;
        let mut tasks = JoinSet::new();
        for _ in 0..CLIENTS {
            let client = client.clone();
            tasks.spawn(async move {
                for _ in 0..REQUESTS / CLIENTS {
                    let records = vec![vec![b'x'; RECORD_BYTES]; RECORDS];
                    client.submit_with(records, long_timeout()).await?;
                }
                anyhow::Ok(())
            });
        }
        let mut most = 0;
        while !tasks.is_empty() {
            most = most.max(resident_mib(cluster, leader)?);
            let next = tokio::time::timeout(Duration::from_millis(20), tasks.join_next());
            if let Ok(Some(ended)) = next.await {
                ended??;
            }
        }
        anyhow::Ok(most)
    };
    cluster.run(work)
}

/// Waits until a node has as many records as any other, for as long as it makes progress.
fn await_level(cluster: &Cluster, id: usize) -> anyhow::Result<()> {
    let (mut reached, mut is_level) = (None, false);
    while !is_level {
        let before = reached;
        cluster.await_statuses(&format!("node {id} catches up"), |statuses| {
            let next = |status: &v1::StatusResponse| status.next_seq;
            reached = statuses[id - 1].as_ref().map(next);
            is_level = reached == statuses.iter().flatten().map(next).max();
            is_level || reached > before
        })?;
    }
    Ok(())
}

#[test]
#[ignore = "run by cargo xtask test"]
fn memory_stays_within_its_budgets() {
    on_disk("memory_stays_within_its_budgets", 1, &[], |cluster, run| {
        cluster.start_all()?;
        let leader = cluster.await_leader()?;
        let (slow, dead) = (1 + leader % 3, 1 + (leader + 1) % 3);
        let mut told = Vec::new();
        let mut check = |cluster: &Cluster, what: &str| -> anyhow::Result<()> {
            let most = load(cluster, leader)?;
            told.push(format!("{what}: {most} MiB"));
            ensure!(most <= CEILING_MIB, "{what}: {most} MiB, {CEILING_MIB} are allowed");
            let metrics = metrics(cluster, leader)?;
            for (name, slack) in [("tail", REQUEST_BYTES * CLIENTS), ("peers_inflight", 0)] {
                let used = gauge(&metrics, &format!("tercet_{name}_bytes "))?;
                let budget = gauge(&metrics, &format!("tercet_{name}_max_bytes "))?;
                ensure!(used <= budget + slack as u64, "{what}: {name} {used} of {budget}");
            }
            Ok(())
        };
        check(cluster, "all are well")?;

        cluster.signal(slow, Signal::STOP)?;
        check(cluster, "a follower stands still")?;
        cluster.signal(slow, Signal::CONT)?;
        await_level(cluster, slow)?;

        cluster.kill(dead)?;
        check(cluster, "a follower is dead")?;

        let mut readers = Vec::new();
        for _ in 0..SLOW_READERS {
            // Each reader has a connection of its own. It reads the first record, and nothing after
            // it.
            let reader = cluster.run(async { Client::new([cluster.address(leader)]) })?;
            let mut stream = Box::pin(cluster.run(reader.follow(1))?);
            cluster.run(stream.next()).context("the first record")??;
            readers.push((reader, stream));
        }
        check(cluster, "twenty readers do not read")?;
        drop(readers);

        cluster.start(dead)?;
        await_level(cluster, dead)?;
        run.note(told.join(", "));
        Ok(())
    });
}

/// The default budget for the memory that clients use, in MiB.
const CLIENTS_MIB: f64 = 64.0;
/// The most memory that a node may use in addition because of its clients, in MiB.
const GROWTH_MIB: u64 = 256;
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// The number of silent clients. It is larger than the number of descriptors that a node may open.
const SILENT: usize = 1100;

/// Connects and sends the beginning of a request. The client does nothing after that.
async fn begin(address: String, request: Vec<u8>) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(address).await.ok()?;
    // The node may refuse the request before all of it is sent.
    let _ = stream.write_all(&request).await;
    Some(stream)
}

/// Submits a value over gRPC, but never sends its last byte.
async fn unfinished_submit(mut channel: Channel) -> anyhow::Result<()> {
    let begin = [&[0, 0, 128, 0, 0][..], &vec![b'x'; (8 << 20) - 1]].concat();
    let pieces = tokio_stream::iter([anyhow::Ok(Bytes::from(begin))]);
    let request = axum::http::Request::post("/tercet.v1.Log/Submit")
        .header("content-type", "application/grpc")
        .body(tonic::body::Body::new(Body::from_stream(pieces.chain(tokio_stream::pending()))))?;
    std::future::poll_fn(|task| channel.poll_ready(task)).await?;
    channel.call(request).await?;
    Ok(())
}

/// Begins every request that a client can leave unfinished, each on a connection of its own.
fn leave_unfinished(address: &str, begun: &mut JoinSet<Option<TcpStream>>) {
    let read = |accept| {
        let head = "GET /v1/records HTTP/1.1\r\nhost: localhost\r\naccept: ";
        format!("{head}{accept}\r\n\r\n").into_bytes()
    };
    let head = "POST /v1/records?timeout=3s HTTP/1.1\r\nhost: localhost\r\ncontent-length: 8388608\r\n\r\n";
    let body = || [head.as_bytes(), &vec![b'x'; (8 << 20) - 1]].concat();
    for (count, request) in
        [(12, read("text/event-stream")), (100, read("*/*")), (50, body()), (SILENT, Vec::new())]
    {
        for _ in 0..count {
            begun.spawn(begin(address.to_owned(), request.clone()));
        }
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn clients_that_leave_all_unfinished_harm_nobody() {
    const NAME: &str = "clients_that_leave_all_unfinished_harm_nobody";
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let is_raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).is_ok();
    if !is_raised || maximum.is_some_and(|maximum| maximum < 2 * SILENT as u64) {
        return not_run(NAME, "this process may not open enough files (ulimit -Hn)");
    }
    on_disk(NAME, 1, &[], |cluster, run| {
        // Many systems have this limit for a process.
        let through = ["sh", "-c", "ulimit -n 1024; exec \"$0\" \"$@\""].map(str::to_owned).into();
        for id in 1..=3 {
            let options = StartOptions { through: Vec::clone(&through), ..StartOptions::default() };
            cluster.start_with(id, &options)?;
        }
        let leader = cluster.await_leader()?;
        let address = cluster.address(leader);

        let silent = cluster.run(async {
            let begun = (0..SILENT).map(|_| begin(address.clone(), Vec::new()));
            begun.collect::<JoinSet<_>>().join_all().await
        });
        // The log needs descriptors for new segments.
        for _ in 0..160 {
            cluster.run(cluster.client().submit_with([vec![b'x'; 1 << 20]], long_timeout()))?;
        }
        drop(silent);

        let idle = resident_mib(cluster, leader)?;
        let (mut begun, mut unfinished) = (JoinSet::new(), JoinSet::new());
        cluster.run(async {
            let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
            let channel = endpoint.connect().await?;
            for _ in 0..20 {
                unfinished.spawn(unfinished_submit(channel.clone()));
            }
            leave_unfinished(&address, &mut begun);
            anyhow::Ok(())
        })?;
        let (mut most, mut taken, mut streams) = (0, 0.0_f64, Vec::new());
        let mut next_look = Instant::now();
        while !begun.is_empty() {
            let next = begun.join_next();
            let next = cluster.run(async { tokio::time::timeout(LOOK_EVERY, next).await });
            if let Ok(Some(stream)) = next {
                streams.push(stream?);
            }
            if next_look <= Instant::now() {
                next_look = Instant::now() + LOOK_EVERY;
                most = most.max(resident_mib(cluster, leader)?);
                // Beyond the connection limit, newer connections can displace that of a scrape.
                let scrape = || metric(cluster, leader, "tercet_inflight_bytes");
                let bytes = (0..20).find_map(|_| scrape().ok()).map_or_else(scrape, Ok)?;
                taken = taken.max(bytes / 1_048_576.0);
                cluster.await_statuses("the node reports its status", |statuses| {
                    statuses[leader - 1].is_some()
                })?;
            }
        }
        run.note(format!("idle {idle} MiB, at most {most} MiB, of clients {taken:.0} MiB"));
        ensure!(taken > CLIENTS_MIB / 2.0, "clients took {taken} MiB: that is no load");
        // The encoding of the records in an answer takes additional memory.
        ensure!(taken <= CLIENTS_MIB + 4.0, "clients took {taken} MiB");
        ensure!(most <= idle + GROWTH_MIB, "{most} MiB, {idle} without clients");
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn many_headers_are_forwarded_whole_and_read_in_short_pages() {
    on_three("many_headers_are_forwarded_whole_and_read_in_short_pages", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let follower = cluster.address(1 + cluster.await_leader()? % 3);
        cluster.run(async {
            let headers = vec![v1::Header { name: String::new(), value: Some("v".into()) }; 40_000];
            let record = v1::NewRecord { headers, ..v1::NewRecord::new("x") };
            let stream = Client::new([follower.clone()])?.stream("s");
            stream.append(vec![record.clone(); 3]).await?;
            let last = stream.read(Start::Last(1)).await?.next().await?.context("a record")?;
            ensure!(last.headers == record.headers, "the headers differ");
            let request = b"GET /v1/streams/s/records HTTP/1.0\r\nhost: localhost\r\n\r\n";
            let mut socket = begin(follower, request.into()).await.context("a connection")?;
            let mut page = String::new();
            socket.read_to_string(&mut page).await?;
            ensure!(page.contains(r#"{"next_seq":3,"#), "{page:.400}");
            Ok(())
        })
    });
}

/// Returns the processor time of a node, in ticks of the system's clock.
fn processor_ticks(cluster: &Cluster, id: usize) -> anyhow::Result<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", cluster.pid(id)?))?;
    // The processor times follow eleven fields after the name of the process. The search starts
    // from the end of the name, which may contain any characters.
    let (_, rest) = stat.rsplit_once(')').context("a name")?;
    let ticks = rest.split_whitespace().skip(11).take(2).map(str::parse::<u64>);
    Ok(ticks.sum::<Result<u64, _>>()?)
}

/// The driver thread polls for work before it sleeps. This test checks that it does sleep.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_node_with_nothing_to_do_sleeps() {
    on_disk("a_node_with_nothing_to_do_sleeps", 1, &[], |cluster, run| {
        cluster.start_all()?;
        let leader = cluster.await_leader()?;
        load(cluster, leader)?;
        for id in 1..=3 {
            await_level(cluster, id)?;
        }
        let ticks = |cluster: &Cluster| {
            (1..=3).map(|id| processor_ticks(cluster, id)).collect::<anyhow::Result<Vec<_>>>()
        };
        let (begun, before) = (Instant::now(), ticks(cluster)?);
        // The measured period contains some dozens of heartbeats.
        std::thread::sleep(Duration::from_secs(2));
        let (after, took) = (ticks(cluster)?, begun.elapsed());
        for (id, (before, after)) in (1..).zip(before.into_iter().zip(after)) {
            let ran = (after - before) as f64 / rustix::param::clock_ticks_per_second() as f64;
            let share = ran / took.as_secs_f64();
            run.note(format!("n{id}: {:.1} %", share * 100.0));
            ensure!(share < 0.5, "n{id} ran for {ran} s of {took:?}");
        }
        Ok(())
    });
}
