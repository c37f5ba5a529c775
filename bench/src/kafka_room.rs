//! Measures the memory of many groups and producers on one topic. Bare requests stand for the clients, because
//! a thousand real ones would not fit on the machine.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::Instant;

use anyhow::ensure;
use bytes::{Buf as _, BufMut as _, Bytes};
use tercet_kafka::Api;
use tercet_replica::StreamRecord;
use tercet_testkit::Cluster;

use crate::output::{Table, note, quantiles};
use crate::{cluster, resident, status_mib};

pub(crate) const TOPIC: &str = "t";
const PARTITIONS: usize = 100;
const GROUPS: usize = 3000;
const PRODUCERS: u64 = 1000;
/// The batches of each producer in each partition. The catalog remembers five.
const ROUNDS: u32 = 6;

fn put_text(out: &mut Vec<u8>, text: &str) {
    out.put_u16(text.len().try_into().expect("it is short"));
    out.put_slice(text.as_bytes());
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.put_u32(count.try_into().expect("it is small"));
}

/// Sends a request, and returns the body of its response.
fn ask(socket: &mut TcpStream, api: Api, version: i16, body: &[u8]) -> anyhow::Result<Bytes> {
    let mut frame = Vec::new();
    put_count(&mut frame, 10 + body.len());
    [api as i16, version, 0, 0, -1].into_iter().for_each(|field| frame.put_i16(field));
    socket.write_all(&[&frame, body].concat())?;
    let mut head = [0; 8];
    socket.read_exact(&mut head)?;
    let mut response = vec![0; (&head[..]).get_u32() as usize - 4];
    socket.read_exact(&mut response)?;
    Ok(response.into())
}

/// Sends a request with something for each partition. Each answer has `rest` bytes after its code.
fn ask_all(
    socket: &mut TcpStream,
    (api, version, rest): (Api, i16, usize),
    mut body: Vec<u8>,
    each: &[u8],
) -> anyhow::Result<()> {
    put_count(&mut body, 1);
    put_text(&mut body, TOPIC);
    put_count(&mut body, PARTITIONS);
    for partition in 0..PARTITIONS {
        put_count(&mut body, partition);
        body.put_slice(each);
    }
    let response = ask(socket, api, version, &body)?;
    let answers = response[4 + 2 + TOPIC.len() + 4..].chunks_exact(4 + 2 + rest);
    let codes: Vec<_> = answers.map(|answer| (&answer[4..]).get_i16()).collect();
    ensure!(codes == [0; PARTITIONS], "{api:?} gets the codes {codes:?}");
    Ok(())
}

pub(crate) fn create_topic(broker: &str, partitions: usize) -> anyhow::Result<()> {
    let mut body = vec![0, 0, 0, 1];
    put_text(&mut body, TOPIC);
    put_count(&mut body, partitions);
    // One replica, no assignments, no settings, a timeout, and not only to validate.
    body.put_slice(b"\0\x01\0\0\0\0\0\0\0\0\0\0\x75\x30\0");
    let response = ask(&mut TcpStream::connect(broker)?, Api::CreateTopics, 2, &body)?;
    let code = (&response[4 + 4 + 2 + TOPIC.len()..]).get_i16();
    ensure!(code == 0, "CreateTopics gets the code {code}");
    Ok(())
}

fn commit(socket: &mut TcpStream, group: usize) -> anyhow::Result<()> {
    let mut body = Vec::new();
    put_text(&mut body, &format!("console-consumer-{group:036}"));
    // No generation, no member, and no retention.
    body.put_slice(b"\xff\xff\xff\xff\0\0\xff\xff\xff\xff\xff\xff\xff\xff");
    ask_all(socket, (Api::OffsetCommit, 2, 0), body, &[0, 0, 0, 0, 0, 0, 0, 1, 0, 0])
}

fn produce(socket: &mut TcpStream, producer: u64, sequence: u32) -> anyhow::Result<()> {
    let value = Some(vec![b'x'; 256].into());
    let record = StreamRecord { seq: 1, time_ms: 1, value, key: None, headers: Vec::new() };
    let mut batch = Vec::new();
    tercet_kafka::encode_batch(&mut batch, &[record]);
    batch[43..57]
        .copy_from_slice(&[&producer.to_be_bytes()[..], &[0; 2], &sequence.to_be_bytes()].concat());
    let checksum = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&checksum.to_be_bytes());
    let mut each = Vec::new();
    put_count(&mut each, batch.len());
    each.put_slice(&batch);
    // No transaction, acks=all, and a timeout.
    ask_all(socket, (Api::Produce, 3, 16), b"\xff\xff\xff\xff\0\0\x75\x30".to_vec(), &each)
}

/// Returns the most memory that any node has now, and the most that one has had, in MiB.
fn memory(cluster: &Cluster) -> anyhow::Result<[usize; 2]> {
    let mut most = [0; 2];
    for pid in (1..=3).map(|id| cluster.pid(id)) {
        let pid = pid?;
        most = [most[0].max(resident(pid)?), most[1].max(status_mib(pid, "VmHWM:")?)];
    }
    Ok(most.map(|mib| mib as usize))
}

pub(crate) fn room(program: &Path) -> anyhow::Result<()> {
    let mut cluster = cluster(program, 3)?;
    let brokers = cluster.enable_kafka()?;
    cluster.start_all()?;
    cluster.await_healed()?;
    let leader = cluster.await_leader()?;
    create_topic(&brokers[leader - 1], PARTITIONS)?;
    // Cleaning then trims the log, and each trim carries the whole catalog.
    let limits = tercet_client::v1::Retention { records: Some(100), ..Default::default() };
    cluster.run(cluster.client().stream(TOPIC).configure(limits))?;
    let term = |cluster: &Cluster| cluster.status(leader).map_or(0, |status| status.term);
    let (first_term, [idle, _]) = (term(&cluster), memory(&cluster)?);
    let mut table =
        Table::new("MiB over idle, on the node with the most", &["after", "now", "peak"]);
    let mut measure = |after: &str| {
        let [now, peak] = memory(&cluster)?.map(|mib| mib.saturating_sub(idle));
        table.row([after.into(), now.into(), peak.into()]);
        anyhow::Ok(())
    };
    let (socket, mut times) = (&mut TcpStream::connect(&brokers[leader - 1])?, Vec::new());
    socket.set_nodelay(true)?;
    (0..GROUPS).try_for_each(|group| commit(socket, group))?;
    measure("3,000 groups with 100 offsets each")?;
    for sequence in 0..ROUNDS {
        note(&format!("round {} of {ROUNDS}", sequence + 1));
        for producer in 1..=PRODUCERS {
            let begun = Instant::now();
            produce(socket, producer, sequence)?;
            times.push(begun.elapsed());
        }
    }
    measure("and 1,000 producers on each partition")?;
    cluster.metric(leader, "tercet_consumers")?;
    cluster.run(cluster.client().streams())?;
    measure("and a scrape, and a list of all offsets")?;
    table.print();
    quantiles("a batch for each of 100 partitions", times);
    ensure!(cluster.data(leader).join("wal/head").exists(), "the log was not trimmed");
    ensure!(term(&cluster) == first_term, "there was an election");
    Ok(())
}
