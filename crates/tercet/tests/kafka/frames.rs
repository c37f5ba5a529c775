//! The port for Kafka's clients, with frames that no real client sends.

use std::io::Write as _;
use std::net::TcpStream;

use anyhow::{Context as _, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use tercet_client::v1;
use tercet_kafka::{Code, encode_batch};
use tercet_lab::backend::GateChange;
use tercet_streams::StreamRecord;
use tercet_testkit::Cluster;
use tercet_testkit::kafka::messages::{MetadataRequest, ProduceRequest};
use tercet_testkit::kafka::{self, Connection, frame, sealed};

use crate::faults::disks::SmallDisk;
use crate::faults::partitions::{Gates, node};
use crate::support::operator::{at, says};
use crate::{await_logged, await_metric, not_run, on_three, on_three_with};

/// The places of the attributes, the producer and the records in a batch.
const ATTRIBUTES_AT: usize = 21;
const PRODUCER_AT: usize = 43;
const RECORDS_AT: usize = 61;

fn batch(value_bytes: usize) -> Vec<u8> {
    let value = Some(vec![b'x'; value_bytes].into());
    let mut batch = Vec::new();
    encode_batch(
        &mut batch,
        &[StreamRecord { seq: 1, time_ms: 1, value, key: None, headers: Vec::new() }],
    );
    batch
}

/// Returns a batch of about 1 MiB that has 1 GiB of zeros in the place of its records.
fn bomb() -> anyhow::Result<Vec<u8>> {
    let mut member = GzEncoder::new(Vec::new(), Compression::default());
    member.write_all(&vec![0; 1 << 20])?;
    let mut bomb = [&batch(0)[..RECORDS_AT], &member.finish()?.repeat(1024)].concat();
    bomb[ATTRIBUTES_AT + 1] = 1;
    Ok(sealed(bomb))
}

/// Returns a batch of the producer 7.
fn numbered(sequence: u8) -> Vec<u8> {
    with_sequence(batch(1), sequence)
}

/// Makes a batch one of the producer 7.
pub(crate) fn with_sequence(mut batch: Vec<u8>, sequence: u8) -> Vec<u8> {
    batch[PRODUCER_AT..][..14].copy_from_slice(&[0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, sequence]);
    sealed(batch)
}

/// Returns the frame of a `Produce` 3 for a partition of the topic `t`.
pub(crate) fn produce(acks: i16, partition: i32, batch: &[u8]) -> Vec<u8> {
    frame(3, &kafka::produce("t", [partition], batch).with_acks(acks))
}

/// Opens a connection, and sends these bytes in one write.
pub(crate) fn send(address: &str, frames: &[Vec<u8>]) -> anyhow::Result<Connection> {
    let mut connection = Connection::open(address)?;
    connection.write_all(&frames.concat())?;
    Ok(connection)
}

/// Returns the code of the next response to [`produce`], or `None` if the node has closed the connection.
pub(crate) fn next_code(connection: &mut Connection) -> anyhow::Result<Option<i16>> {
    let Some(bytes) = connection.receive_bytes()? else { return Ok(None) };
    let response = kafka::decode::<ProduceRequest>(3, bytes)?;
    Ok(Some(response.responses[0].partition_responses[0].error_code))
}

/// Returns the codes of all responses on a connection that the node must close.
fn codes_until_closed(address: &str, frames: &[Vec<u8>]) -> anyhow::Result<Vec<i16>> {
    let mut socket = send(address, frames)?;
    std::iter::from_fn(|| next_code(&mut socket).transpose()).collect()
}

/// Sends the leader a batch of [`numbered`], which it must acknowledge.
pub(crate) fn produce_numbered(
    cluster: &mut Cluster,
    addresses: &[String],
    sequence: u8,
) -> anyhow::Result<()> {
    let address = &addresses[cluster.await_leader()? - 1];
    await_port(cluster, address, true)?;
    create_topic(cluster)?;
    let code = next_code(&mut send(address, &[produce(-1, 0, &numbered(sequence))])?)?;
    ensure!(code == Some(0), "{sequence} gets {code:?}");
    Ok(())
}

/// Does the same as [`start_empty`], and creates the topic `t`.
pub(crate) fn start(cluster: &mut Cluster) -> anyhow::Result<(usize, Vec<String>)> {
    let started = start_empty(cluster)?;
    create_topic(cluster).map(|()| started)
}

fn create_topic(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.run(cluster.client().stream("t").create(v1::Retention::default()))?;
    Ok(())
}

/// Starts the nodes, and returns the leader and the addresses.
pub(crate) fn start_empty(cluster: &mut Cluster) -> anyhow::Result<(usize, Vec<String>)> {
    let addresses = cluster.enable_kafka()?;
    crate::start_with_stable_leader(cluster)?;
    cluster.await_healed()?;
    addresses.iter().try_for_each(|address| await_port(cluster, address, true))?;
    Ok((cluster.await_leader()?, addresses))
}

#[test]
#[ignore = "run by cargo xtask test"]
fn no_batch_overtakes_a_refused_one() {
    on_three("no_batch_overtakes_a_refused_one", 1, |cluster, _| {
        let (leader, addresses) = start(cluster)?;
        let (at_leader, good) = (&addresses[leader - 1], produce(-1, 0, &batch(1)));
        let codes = codes_until_closed(&addresses[leader % 3], std::slice::from_ref(&good))?;
        ensure!(
            codes == [Code::NotLeaderOrFollower as i16],
            "a follower forwards nothing: {codes:?}"
        );

        // kafkajs asks on the same connection who leads.
        let mut socket = send(&addresses[leader % 3], std::slice::from_ref(&good))?;
        next_code(&mut socket)?;
        let no_topics = MetadataRequest::default().with_topics(Some(Vec::new()));
        socket.ask(1, &no_topics).context("Metadata is not answered after a refusal")?;

        let mut corrupt = batch(1);
        corrupt[RECORDS_AT] ^= 1;
        // The node refuses the first, and the log the second.
        for (refused, code) in
            [(corrupt, Code::CorruptMessage), (numbered(9), Code::NotLeaderOrFollower)]
        {
            let first = produce(-1, 0, &numbered(0));
            let frames = [first, produce(-1, 0, &refused), good.clone(), good.clone()];
            let codes = codes_until_closed(at_leader, &frames)?;
            ensure!(codes[..2] == [0, code as i16] && !codes[2..].contains(&0), "{codes:?}");
        }
        // A client does not send this one again, so the next may follow.
        let too_large = batch((1 << 20) + 1);
        let mut socket =
            send(at_leader, &[produce(1, 0, &too_large), produce(0, 0, &batch(1)), good])?;
        ensure!(
            [next_code(&mut socket)?, next_code(&mut socket)?]
                == [Some(Code::MessageTooLarge as i16), Some(0)]
        );
        ensure!(codes_until_closed(at_leader, &[produce(0, 0, &too_large)])?.is_empty());
        let next_seq = cluster.run(cluster.client().stream("t").info())?.next_seq;
        ensure!(next_seq == 4, "{next_seq}");
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn only_a_lasting_gap_is_out_of_order() {
    on_three_with("only_a_lasting_gap_is_out_of_order", 1, &["--lab"], |cluster, _| {
        let (leader, addresses) = start(cluster)?;
        let code_of = |sequence| {
            next_code(&mut send(&addresses[leader - 1], &[produce(-1, 0, &numbered(sequence))])?)
        };
        let (retry, gap) =
            (Code::NotLeaderOrFollower as i16, Code::OutOfOrderSequenceNumber as i16);
        for (sequence, code) in [(0, 0), (2, retry), (1, 0), (2, 0), (4, retry), (4, gap)] {
            ensure!(code_of(sequence)? == Some(code), "{sequence} does not get {code}");
        }
        // Another leader could have the batch between.
        let mut gates = Gates::of(cluster)?;
        for id in (1..=3).filter(|id| *id != leader) {
            gates.change(leader, GateChange::Cut(node(id)?))?;
        }
        let code = code_of(4)?;
        ensure!(code == Some(retry), "{code:?}");
        Ok(())
    });
}

pub(crate) fn await_port(cluster: &Cluster, address: &str, is_open: bool) -> anyhow::Result<()> {
    let what = format!("the port {}", if is_open { "opens" } else { "closes" });
    cluster.await_statuses(&what, |_| TcpStream::connect(address).is_ok() == is_open).map(drop)
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_node_without_a_leader_refuses_connections() {
    on_three_with("a_node_without_a_leader_refuses_connections", 1, &["--lab"], |cluster, _| {
        let (leader, addresses) = start(cluster)?;
        let (mut gates, address) = (Gates::of(cluster)?, &addresses[leader - 1]);
        let mut idle = send(address, &[produce(-1, 0, &batch(1))])?;
        ensure!(next_code(&mut idle)? == Some(0));
        let others = || (1..=3).filter(|id| *id != leader);
        others().try_for_each(|id| gates.change(id, GateChange::Cut(node(leader)?)))?;
        await_port(cluster, address, false)?;
        ensure!(next_code(&mut idle)?.is_none());
        others().try_for_each(|id| gates.change(id, GateChange::Heal))?;
        await_port(cluster, address, true)?;
        ensure!(next_code(&mut send(address, &[produce(-1, 0, &batch(1))])?)?.is_some());
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_full_node_that_falls_behind_refuses_connections() {
    let name = "a_full_node_that_falls_behind_refuses_connections";
    let probe = tempfile::tempdir().expect("a directory");
    if let Err(error) = SmallDisk::mount(probe.path(), 1 << 20) {
        return not_run(name, &format!("it needs root with the right to mount: {error:#}"));
    }
    on_three_with(name, 1, &["--segment=1MiB", "--disk-reserve=4MiB"], |cluster, _| {
        let _disk = SmallDisk::mount(&cluster.data(1), 24 << 20)?;
        let (_, addresses) = start(cluster)?;
        let (client, ballast) = (cluster.client(), cluster.data(1).join("ballast"));
        std::fs::write(&ballast, vec![0; 14 << 20])?;
        for _ in 0..100 {
            cluster.run(client.stream("t").append([vec![0; 100_000]]))?;
        }
        await_port(cluster, &addresses[0], false)?;
        says(&format!("transfer 1 {}", at(cluster, &[2, 3])), 4, "the disk is full on n1")?;
        std::fs::remove_file(ballast)?;
        await_port(cluster, &addresses[0], true)
    });
}

/// Returns the most memory that a node has had so far, in KiB.
pub(crate) fn peak_kib(cluster: &Cluster, id: usize) -> anyhow::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.pid(id)?))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap_or_default();
    Ok(line.trim().trim_end_matches(" kB").parse()?)
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_false_length_or_a_bomb_costs_one_connection() {
    on_three("a_false_length_or_a_bomb_costs_one_connection", 1, |cluster, _| {
        let (leader, addresses) = start(cluster)?;
        let (address, before) = (&addresses[leader - 1], peak_kib(cluster, leader)?);
        let many_topics = b"\0\0\0\x0e\0\x03\0\x01\0\0\0\x07\xff\xff\x7f\xff\xff\xff";
        for (frame, says) in [
            (&b"\x7f\xff\xff\xff"[..], "2147483647 bytes"),
            (many_topics, "Metadata is malformed"),
            (b"GET / HTTP/1.1\r\n\r\n", "use the client port"),
        ] {
            ensure!(codes_until_closed(address, &[frame.to_vec()])?.is_empty());
            await_logged(cluster, leader, says, 1)?;
        }
        // Each announces 16 MB, and sends two bytes of them.
        let stalled = (0..50).map(|_| send(address, &[vec![0, 0xf4, 0, 0, 0, 0]]));
        let _stalled = stalled.collect::<anyhow::Result<Vec<_>>>()?;
        let codes = codes_until_closed(address, &[produce(-1, 0, &bomb()?)])?;
        ensure!(codes == [Code::MessageTooLarge as i16], "{codes:?}");
        ensure!(next_code(&mut send(address, &[produce(-1, 0, &batch(1))])?)? == Some(0));
        await_metric(cluster, leader, "tercet_inflight_bytes", 0.0)?;
        let grown_kib = peak_kib(cluster, leader)? - before;
        ensure!(grown_kib < 100 << 10, "the node has decompressed {grown_kib} KiB");
        Ok(())
    });
}
