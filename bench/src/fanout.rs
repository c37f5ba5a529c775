//! Measures the processor time that the followers of a named stream cost the node that serves them.
//!
//! The writer is paced, so the node does the same work for it with one follower and with many.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::{Buf as _, BufMut as _, Bytes};
use tercet_client::{Client, Start, v1};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::cluster;
use crate::load::{Settings, processor_time};
use crate::output::{Runs, Table, note, paired_ratio};

const STREAM: &str = "t";
const BATCH_RECORDS: u64 = 100;
const VALUE_BYTES: usize = 100;
/// How long the followers may take for the rest when the writer is done.
const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Clone, Copy)]
enum Protocol {
    Grpc,
    Events,
    Kafka,
}

pub(crate) fn fanout(program: &Path, settings: &Settings, rate: u32) -> anyhow::Result<()> {
    let columns = &["protocol", "1 follower", "100 followers", "ratio"];
    let mut table = Table::new("ms of the leader's processor time for 100 batches", columns);
    for (name, protocol) in
        [("gRPC", Protocol::Grpc), ("SSE", Protocol::Events), ("Kafka", Protocol::Kafka)]
    {
        let (mut times, mut runs) = <([Vec<f64>; 2], [Runs; 2])>::default();
        for run in 1..=settings.runs {
            note(&format!("{name}: run {run} of {}", settings.runs));
            for (at, followers) in [1, 100].into_iter().enumerate() {
                let ms = measure(program, protocol, followers, rate, settings.length())?;
                times[at].push(ms);
                runs[at].add(ms);
            }
        }
        table.row([
            name.into(),
            runs[0].cell(),
            runs[1].cell(),
            paired_ratio(&times[1], &times[0]),
        ]);
    }
    table.print();
    Ok(())
}

/// Returns the leader's time for 100 batches in milliseconds, until each follower has the last record.
fn measure(
    program: &Path,
    protocol: Protocol,
    followers: usize,
    rate: u32,
    length: Duration,
) -> anyhow::Result<f64> {
    let mut cluster = cluster(program, 3)?;
    let brokers = cluster.enable_kafka()?;
    cluster.start_all()?;
    cluster.await_healed()?;
    let leader = cluster.await_leader()?;
    let (address, stat) = (cluster.address(leader), format!("/proc/{}/stat", cluster.pid(leader)?));
    let batches = u64::from(rate) * length.as_secs();
    let last = batches * BATCH_RECORDS;
    cluster.run(async {
        let stream = Client::new([address.clone()])?.stream(STREAM);
        stream.create(v1::Retention::default()).await?;
        let mut tasks = JoinSet::new();
        for _ in 0..followers {
            match protocol {
                Protocol::Grpc => tasks.spawn(over_grpc(address.clone(), last)),
                Protocol::Events => tasks.spawn(over_events(address.clone(), last)),
                Protocol::Kafka => tasks.spawn(over_kafka(brokers[leader - 1].clone(), last)),
            };
        }
        // The followers connect meanwhile.
        tokio::time::sleep(Duration::from_millis(500)).await;
        let batch = vec![Bytes::from(vec![b'x'; VALUE_BYTES]); usize::try_from(BATCH_RECORDS)?];
        let before = processor_time(&stat)?.0;
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / rate);
        for _ in 0..batches {
            ticks.tick().await;
            stream.append(batch.clone()).await?;
        }
        let ended = tokio::time::timeout(PATIENCE, tasks.join_all()).await;
        ended.context("a follower lacks records")?.into_iter().collect::<anyhow::Result<()>>()?;
        Ok((processor_time(&stat)?.0 - before).as_secs_f64() * 1e5 / batches as f64)
    })
}

async fn over_grpc(address: String, last: u64) -> anyhow::Result<()> {
    let mut reader = Client::new([address])?.stream(STREAM).follow(Start::First).await?;
    let mut count = 0;
    while count < last {
        count += reader.next_page().await?.context("the read has ended")?.len() as u64;
    }
    Ok(())
}

async fn over_events(address: String, last: u64) -> anyhow::Result<()> {
    let mut socket = TcpStream::connect(address).await?;
    let headers = "host: localhost\r\naccept: text/event-stream";
    let request = format!("GET /v1/streams/{STREAM}/records HTTP/1.1\r\n{headers}\r\n\r\n");
    socket.write_all(request.as_bytes()).await?;
    let id = format!("{{\"seq\":{last},");
    let mut bytes = Vec::with_capacity(256 << 10);
    // The last event ends the data, so only its end is searched.
    while !bytes.windows(id.len()).any(|window| window == id.as_bytes()) {
        ensure!(socket.read_buf(&mut bytes).await? > 0, "the events have ended");
        bytes.drain(..bytes.len().saturating_sub(VALUE_BYTES + 200));
    }
    Ok(())
}

async fn over_kafka(address: String, last: u64) -> anyhow::Result<()> {
    let (mut socket, mut offset) = (TcpStream::connect(address).await?, 0);
    let mut response = Vec::new();
    while offset < last {
        // `Fetch` 4 for partition 0, with the defaults of librdkafka: 500 ms, 1 byte and 1 MiB.
        let mut request = b"\0\x01\0\x04\0\0\0\0\xff\xff\xff\xff\xff\xff".to_vec();
        [500, 1, 1 << 20].into_iter().for_each(|number| request.put_u32(number));
        request.extend([b"\0\0\0\0\x01\0\x01", STREAM.as_bytes(), b"\0\0\0\x01\0\0\0\0"].concat());
        request.put_u64(offset);
        request.put_u32(1 << 20);
        let length = u32::try_from(request.len())?.to_be_bytes();
        socket.write_all(&[&length[..], &request].concat()).await?;
        response.resize(socket.read_u32().await? as usize, 0);
        socket.read_exact(&mut response).await?;
        // The error code is at byte 23, and the batches begin at 49. Each has its count at byte 57.
        ensure!(response[23..25] == [0, 0], "Fetch is refused: {:?}", &response[23..25]);
        let mut batches = &response[49..];
        while !batches.is_empty() {
            ensure!((&batches[..8]).get_u64() == offset, "a batch is out of order");
            offset += u64::from((&batches[57..]).get_u32());
            batches = &batches[12 + (&batches[8..]).get_u32() as usize..];
        }
    }
    Ok(())
}
