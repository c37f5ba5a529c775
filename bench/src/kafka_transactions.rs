//! Measures transactions: what a commit costs, and what very many aborts leave behind.

use std::net::TcpStream;
use std::path::Path;
use std::time::Instant;

use anyhow::{anyhow, ensure};
use bytes::BufMut as _;
use tercet_client::{Client, Start};
use tercet_kafka::Api;
use tercet_testkit::Cluster;

use crate::kafka::{cell, produce_with, started};
use crate::kafka_bare::{TOPIC, ask, ask_all, create_topic, produce, put_text};
use crate::kafka_room::memory;
use crate::load::Settings;
use crate::output::{Runs, Table, note, paired_ratio, ratio};
use crate::{cluster, write_back};

const COMMITS: u32 = 2000;
const ABORTS: u32 = 1_000_000;
const PRODUCERS: u32 = 50;
const RECENT_RECORDS: u32 = 1000;
const READS: u32 = 200;

struct Producer {
    socket: TcpStream,
    id: String,
    /// Its producer id and its epoch.
    instance: [u8; 10],
    sequence: u32,
}

impl Producer {
    fn new(broker: &str, id: String) -> anyhow::Result<Self> {
        let (mut socket, mut body) = (TcpStream::connect(broker)?, Vec::new());
        socket.set_nodelay(true)?;
        put_text(&mut body, &id);
        body.put_u32(60_000);
        let response = ask(&mut socket, Api::InitProducerId, 1, &body)?;
        ensure!(response[4..6] == [0; 2], "InitProducerId gets {response:?}");
        Ok(Self { socket, id, instance: response[6..].try_into()?, sequence: 0 })
    }

    fn head(&self) -> Vec<u8> {
        let mut body = Vec::new();
        put_text(&mut body, &self.id);
        [&body[..], &self.instance].concat()
    }

    /// Begins a transaction with one record in each of so many partitions.
    fn write(&mut self, partitions: usize) -> anyhow::Result<()> {
        let (body, sender) = (self.head(), (&*self.id, self.instance));
        ask_all(&mut self.socket, (Api::AddPartitionsToTxn, 1, 0), body, (&[], partitions))?;
        self.sequence += 1;
        produce(&mut self.socket, sender, self.sequence - 1, partitions)
    }

    fn end(&mut self, commits: bool) -> anyhow::Result<()> {
        let body = [self.head(), vec![commits.into()]].concat();
        let response = ask(&mut self.socket, Api::EndTxn, 1, &body)?;
        ensure!(response[4..] == [0; 2], "EndTxn gets {response:?}");
        Ok(())
    }

    fn repeat(&mut self, count: u32, commits: bool) -> anyhow::Result<()> {
        (0..count).try_for_each(|_| self.write(1).and_then(|()| self.end(commits)))
    }
}

/// A cluster with a topic, and its leader.
struct Subject {
    cluster: Cluster,
    leader: usize,
    broker: String,
    client: Client,
}

impl Subject {
    fn new(program: &Path, partitions: usize) -> anyhow::Result<Self> {
        let mut cluster = cluster(program, 3)?;
        let brokers = cluster.enable_kafka()?;
        cluster.start_all()?;
        cluster.await_healed()?;
        let leader = cluster.await_leader()?;
        let broker = brokers[leader - 1].clone();
        create_topic(&broker, partitions)?;
        let client = cluster.run(async { Client::new([cluster.address(leader)]) })?;
        Ok(Self { cluster, leader, broker, client })
    }

    /// Returns the pages per second of reads of the last records, which end before an abort.
    fn read_recent(&self) -> anyhow::Result<f64> {
        let stream = self.client.stream(TOPIC).partition(0);
        self.cluster.run(async {
            let first_seq = stream.info().await?.next_seq - 2 - u64::from(RECENT_RECORDS);
            let begun = Instant::now();
            for _ in 0..READS {
                let (mut reader, mut count) = (stream.read(Start::Seq(first_seq)).await?, 0);
                while let Some(page) = reader.next_page().await? {
                    count += page.len();
                }
                ensure!(count == RECENT_RECORDS as usize, "{count} records were read");
            }
            Ok(f64::from(READS) / begun.elapsed().as_secs_f64())
        })
    }
}

fn micros(runs: &mut Runs, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let begun = Instant::now();
    work()?;
    runs.add(begun.elapsed().as_secs_f64() * 1e6);
    Ok(())
}

fn commits(program: &Path) -> anyhow::Result<()> {
    let header = &["partitions", "syncs of the leader", "commit", "submit", "ratio"];
    let mut table = Table::new("the median of a commit, in µs", header);
    for partitions in [1, 100] {
        let Subject { cluster, leader, broker, client } = Subject::new(program, partitions)?;
        let mut producer = Producer::new(&broker, "p".to_owned())?;
        let [mut syncs, mut commit, mut submit] = <[Runs; 3]>::default();
        let count_syncs = || cluster.metric(leader, "tercet_sync_seconds_count");
        for round in 0..COMMITS {
            producer.write(partitions)?;
            if round % 20 == 0 {
                let before = count_syncs()?;
                producer.end(true)?;
                syncs.add(count_syncs()? - before);
            } else {
                micros(&mut commit, || producer.end(true))?;
            }
            micros(&mut submit, || Ok(cluster.run(client.submit(["1"])).map(drop)?))?;
        }
        let ratio = ratio(commit.median(), submit.median());
        let [syncs, commit, submit] =
            [syncs, commit, submit].map(|it| format!("{:.0}", it.median()).into());
        table.row([partitions.into(), syncs, commit, submit, ratio]);
    }
    table.print();
    Ok(())
}

pub(crate) fn costs(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    commits(program)?;
    let mut rates = <[Vec<f64>; 2]>::default();
    for run in 0..settings.runs as usize {
        note(&format!("run {} of {}", run + 1, settings.runs));
        for at in [run % 2, 1 - run % 2] {
            let (cluster, brokers) = started(program)?;
            let setting = ["transactional.id=p", "enable.idempotence=true"][at];
            rates[at].push(produce_with(&cluster, &brokers, "256", setting)?.0);
        }
    }
    let header = &["with 1,000 in each transaction", "idempotent", "ratio"];
    let mut table = Table::new("records/s of librdkafka", header);
    table.row([cell(&rates[0]), cell(&rates[1]), paired_ratio(&rates[0], &rates[1])]);
    table.print();
    Ok(())
}

/// Returns a cluster after very many transactions, and the most memory of a node after a tenth and after all.
fn filled(program: &Path, commits: bool) -> anyhow::Result<(Subject, [usize; 2])> {
    let subject = Subject::new(program, 1)?;
    let new = |number| Producer::new(&subject.broker, format!("p{number}"));
    let mut producers = (0..PRODUCERS).map(new).collect::<anyhow::Result<Vec<_>>>()?;
    let mut memories = Vec::new();
    for tenth in 1..=10 {
        std::thread::scope(|scope| {
            let threads = producers.iter_mut().map(|producer| {
                scope.spawn(move || producer.repeat(ABORTS / 10 / PRODUCERS, commits))
            });
            Vec::from_iter(threads)
                .into_iter()
                .try_for_each(|it| it.join().map_err(|_| anyhow!("a producer has panicked"))?)
        })?;
        memories.push(memory(&subject.cluster)?[0]);
        note(&format!("{tenth} of 10 tenths: {memories:?} MiB"));
    }
    producers[0].repeat(RECENT_RECORDS, true)?;
    // A read then has to search for markers.
    producers[0].repeat(1, false)?;
    write_back(&subject.cluster)?;
    Ok((subject, [memories[0], memories[9]]))
}

pub(crate) fn aborts(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    let (subjects, mut rates) =
        ([filled(program, false)?, filled(program, true)?], <[Vec<f64>; 2]>::default());
    for at in (0..4 * settings.runs as usize).flat_map(|run| [run % 2, 1 - run % 2]) {
        rates[at].push(subjects[at].0.read_recent()?);
    }
    let header = &["", "MiB after a tenth", "MiB", "reads/s of the last 1,000", "ratio"];
    let mut table = Table::new("after a million transactions", header);
    for (at, what) in ["aborted", "committed"].into_iter().enumerate() {
        let [early, late] = subjects[at].1.map(Into::into);
        table.row([
            what.into(),
            early,
            late,
            cell(&rates[at]),
            paired_ratio(&rates[at], &rates[1]),
        ]);
    }
    table.print();
    Ok(())
}
