//! Measures what the commit of a transaction costs.

use std::net::TcpStream;
use std::path::Path;
use std::time::Instant;

use anyhow::ensure;
use bytes::BufMut as _;
use tercet_kafka::Api;

use crate::cluster;
use crate::kafka_bare::{TOPIC, ask, ask_all, create_topic, produce, put_text};
use crate::output::{Runs, Table, ratio};
use crate::pulse::client_of;

const COMMITS: u32 = 2000;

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

    fn commit(&mut self) -> anyhow::Result<()> {
        let body = [self.head(), vec![1]].concat();
        let response = ask(&mut self.socket, Api::EndTxn, 1, &body)?;
        ensure!(response[4..] == [0; 2], "EndTxn gets {response:?}");
        Ok(())
    }
}

fn micros(runs: &mut Runs, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let begun = Instant::now();
    work()?;
    runs.add(begun.elapsed().as_secs_f64() * 1e6);
    Ok(())
}

pub(crate) fn commits(program: &Path) -> anyhow::Result<()> {
    let header = &["partitions", "syncs of the leader", "commit", "submit", "ratio"];
    let mut table = Table::new("the median of a commit, in µs", header);
    for partitions in [1, 100] {
        let mut cluster = cluster(program, 3)?;
        let brokers = cluster.enable_kafka()?;
        cluster.start_all()?;
        cluster.await_healed()?;
        let leader = cluster.await_leader()?;
        let broker = &brokers[leader - 1];
        create_topic(broker, partitions)?;
        let client = client_of(&cluster, &[leader])?;
        let mut producer = Producer::new(broker, "p".to_owned())?;
        let [mut syncs, mut commit, mut submit] = <[Runs; 3]>::default();
        let count_syncs = || cluster.metric(leader, "tercet_sync_seconds_count");
        for round in 0..COMMITS {
            producer.write(partitions)?;
            if round % 20 == 0 {
                let before = count_syncs()?;
                producer.commit()?;
                syncs.add(count_syncs()? - before);
            } else {
                micros(&mut commit, || producer.commit())?;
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
