//! Measures the memory of many groups and producers on one topic. Bare requests stand for the clients, because
//! a thousand real ones would not fit on the machine.

use std::net::TcpStream;
use std::path::Path;
use std::time::Instant;

use anyhow::ensure;
use bytes::BufMut as _;
use tercet_kafka::Api;
use tercet_testkit::Cluster;

use crate::kafka_bare::{TOPIC, ask_all, create_topic, produce, put_text};
use crate::output::{Table, note, quantiles};
use crate::{cluster, resident, status_mib};

const PARTITIONS: usize = 100;
const GROUPS: usize = 3000;
const PRODUCERS: u64 = 1000;
/// The batches of each producer in each partition. The catalog remembers five.
const ROUNDS: u32 = 6;

fn commit(socket: &mut TcpStream, group: usize) -> anyhow::Result<()> {
    let mut body = Vec::new();
    put_text(&mut body, &format!("console-consumer-{group:036}"));
    // No generation, no member, and no retention.
    body.put_slice(b"\xff\xff\xff\xff\0\0\xff\xff\xff\xff\xff\xff\xff\xff");
    ask_all(socket, (Api::OffsetCommit, 2, 0), body, (&[0, 0, 0, 0, 0, 0, 0, 1, 0, 0], PARTITIONS))
}

/// Returns the most memory that any node has now, and the most that one has had, in MiB.
pub(crate) fn memory(cluster: &Cluster) -> anyhow::Result<[usize; 2]> {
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
            let with_epoch = [&producer.to_be_bytes()[..], &[0; 2]].concat()[..].try_into()?;
            produce(socket, ("", with_epoch), sequence, PARTITIONS)?;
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
