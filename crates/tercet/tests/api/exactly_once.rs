//! The example that processes each record exactly once, while it and the leader are killed.

use std::io::Read as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tercet_client::v1::Retention;
use tercet_client::{Client, Start, SubmitOptions};
use tercet_testkit::Cluster;
use tokio::sync::oneshot;

use super::streams_rust::records;
use crate::support::operator::soon;
use crate::{PATIENCE, on_disk};

#[path = "../../../tercet-client/examples/exactly_once.rs"]
#[allow(dead_code, unreachable_pub, reason = "its main connects to the usual ports")]
mod example;

const NAME: &str = "each_record_is_processed_once";
/// With the addresses of a cluster in this variable, the test is an instance of the example.
const INSTANCE: &str = "TERCET_TEST_INSTANCE_OF";
/// The kills in one repetition.
const KILLS: usize = 20;

#[test]
#[ignore = "run by cargo xtask test"]
fn each_record_is_processed_once() {
    if let Ok(addresses) = std::env::var(INSTANCE) {
        run_example(&addresses);
    }
    on_disk(NAME, 5, &[], |cluster, run| {
        cluster.start_all()?;
        cluster.await_leader()?;
        cluster.run(cluster.client().stream("orders").create(Retention::default()))?;
        let (stop, stopped) = oneshot::channel();
        let producer = cluster.spawn(produce(cluster.client().clone(), stopped));
        let mut instances = [Instance::start(cluster)?, Instance::start(cluster)?];
        let (mut position, mut leaders) = (0, 0);
        while run.again() {
            for kill in 0..KILLS {
                position = await_position(cluster, position + 1)?;
                std::thread::sleep(run.random.millis(0, 30));
                // One of two, both, or the leader with or without an instance.
                let victims = if kill == 0 { 0b100 } else { 1 + run.random.below(6) };
                let leader = cluster.await_leader()?;
                if victims & 0b100 != 0 {
                    cluster.kill(leader)?;
                    leaders += 1;
                }
                for (bit, instance) in instances.iter_mut().enumerate() {
                    if victims & 1 << bit != 0 {
                        instance.kill()?;
                        *instance = Instance::start(cluster)?;
                    }
                }
                if victims & 0b100 != 0 {
                    cluster.start(leader)?;
                }
            }
        }
        stop.send(()).ok().context("the producer has ended")?;
        let count = cluster.run(producer)??;
        await_position(cluster, count + 1)?;
        instances.iter_mut().try_for_each(Instance::kill)?;

        for (stream, what) in [("invoices", "invoice"), ("shipments", "shipment")] {
            let stream = cluster.client().stream(stream);
            let results = cluster.run(records(&stream, Start::First))?;
            ensure!(results.len() as u64 == count, "{} {what}s for {count} orders", results.len());
            for (result, order) in results.iter().zip(1_u64..) {
                let is_for_order = result.value() == format!("{what} for order {order}").as_bytes()
                    && result.headers[0].value() == order.to_string().as_bytes();
                ensure!(is_for_order, "order {order} has {result:?}");
            }
        }
        run.note(format!("{count} orders, {leaders} leaders killed"));
        Ok(())
    });
}

/// Appends orders until it is stopped, and returns their number.
async fn produce(client: Client, mut stopped: oneshot::Receiver<()>) -> anyhow::Result<u64> {
    let (orders, mut count) = (client.stream("orders"), 0);
    while stopped.try_recv() == Err(oneshot::error::TryRecvError::Empty) {
        let values = (count + 1..=count + 3).map(|order| format!("order {order}"));
        let options = SubmitOptions { timeout: PATIENCE, ..SubmitOptions::default() };
        let done = orders.append_with(values, options).await?;
        count += 3;
        ensure!(done.last_seq == count, "order {count} is record {}", done.last_seq);
        // This bounds the load.
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Ok(count)
}

/// Waits until the example's position is at least this, and returns it.
fn await_position(cluster: &Cluster, least: u64) -> anyhow::Result<u64> {
    soon(|| {
        let info = cluster.run(cluster.client().stream("orders").info())?;
        let position = info.position("fulfilment").filter(|position| *position >= least);
        position.with_context(|| format!("the position does not reach {least}: {info:?}"))
    })
}

fn run_example(addresses: &str) -> ! {
    // The instance ends with the test, however that ends.
    std::thread::spawn(|| {
        let _ = std::io::stdin().read(&mut [0]);
        std::process::exit(0);
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let Err(error) = runtime.expect("a runtime").block_on(example::run(addresses));
    panic!("the example gave up: {error}");
}

/// A process that runs the example.
struct Instance(Child);

impl Instance {
    fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let log = cluster.dir().join("instances.log");
        let child = Command::new(std::env::current_exe()?)
            .args([&format!("api::exactly_once::{NAME}"), "--exact", "--ignored", "--nocapture"])
            .env(INSTANCE, cluster.addresses().join(","))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(std::fs::File::options().create(true).append(true).open(log)?)
            .spawn()?;
        Ok(Self(child))
    }

    fn kill(&mut self) -> anyhow::Result<()> {
        ensure!(self.0.try_wait()?.is_none(), "an instance has ended: see instances.log");
        self.0.kill()?;
        self.0.wait()?;
        Ok(())
    }
}
