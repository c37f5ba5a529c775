//! Measures what the commit of a transaction costs. It sends bare requests, because a library's own
//! work and timers would be measured, too.

use std::path::Path;
use std::time::Instant;

use anyhow::ensure;
use tercet_streams::StreamRecord;
use tercet_testkit::kafka::messages::ProducerId;
use tercet_testkit::kafka::{self, Connection, make, sealed, text};

use crate::output::{Runs, Table, ratio};
use crate::pulse::client_of;
use crate::{TOPIC, cluster};

const COMMITS: u32 = 2000;
const TRANSACTIONAL_ID: &str = "p";

struct Producer {
    connection: Connection,
    id: ProducerId,
    epoch: i16,
    sequence: u32,
}

impl Producer {
    fn new(mut connection: Connection) -> anyhow::Result<Self> {
        let request = make!(InitProducerIdRequest {
            transactional_id: Some(text(TRANSACTIONAL_ID)),
            transaction_timeout_ms: 60_000,
        });
        let response = connection.ask(1, &request)?;
        ensure!(response.error_code == 0, "{response:?}");
        Ok(Self {
            connection,
            id: response.producer_id,
            epoch: response.producer_epoch,
            sequence: 0,
        })
    }

    /// Begins a transaction with one record in each of so many partitions.
    fn write(&mut self, partitions: i32) -> anyhow::Result<()> {
        let topic = make!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
            name: text(TOPIC),
            partitions: (0..partitions).collect(),
        });
        let add = make!(AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: text(TRANSACTIONAL_ID),
            v3_and_below_producer_id: self.id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![topic],
        });
        let response = self.connection.ask(1, &add)?;
        let added = &response.results_by_topic_v3_and_below[0].results_by_partition;
        ensure!(added.iter().all(|partition| partition.partition_error_code == 0), "{added:?}");

        let produce = kafka::produce(TOPIC, 0..partitions, &self.next_batch())
            .with_transactional_id(Some(text(TRANSACTIONAL_ID)));
        let response = self.connection.ask(3, &produce)?;
        let written = &response.responses[0].partition_responses;
        ensure!(written.iter().all(|partition| partition.error_code == 0), "{written:?}");
        Ok(())
    }

    fn next_batch(&mut self) -> Vec<u8> {
        let value = Some(vec![b'x'; 256].into());
        let record = StreamRecord { seq: 1, time_ms: 1, value, key: None, headers: Vec::new() };
        let mut batch = Vec::new();
        tercet_kafka::encode_batch(&mut batch, &[record]);
        // This attribute marks the batch as part of a transaction.
        batch[22] |= 0x10;
        batch[43..51].copy_from_slice(&self.id.to_be_bytes());
        batch[51..53].copy_from_slice(&self.epoch.to_be_bytes());
        batch[53..57].copy_from_slice(&self.sequence.to_be_bytes());
        self.sequence += 1;
        sealed(batch)
    }

    fn commit(&mut self) -> anyhow::Result<()> {
        let request = make!(EndTxnRequest {
            transactional_id: text(TRANSACTIONAL_ID),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed: true,
        });
        let response = self.connection.ask(1, &request)?;
        ensure!(response.error_code == 0, "{response:?}");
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
        let mut connection = Connection::open(&brokers[leader - 1])?;
        connection.create_topic(TOPIC, partitions, &[])?;
        let client = client_of(&cluster, &[leader])?;
        let mut producer = Producer::new(connection)?;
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
        table.row([usize::try_from(partitions)?.into(), syncs, commit, submit, ratio]);
    }
    table.print();
    Ok(())
}
