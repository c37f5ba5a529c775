//! Loads on a cluster, by the Rust client.

use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::json;
use tercet_client::{Client, SubmitOptions};
use tercet_testkit::Cluster;
use tokio::task::JoinSet;

use crate::output::{progress, say};
use crate::{mib, per_second};

/// Runs `request` with the numbers `0..count` on several tasks, or until `length` has passed. Returns how
/// many were done.
pub(crate) fn drive<F: Future<Output = anyhow::Result<()>> + Send>(
    cluster: &Cluster,
    (tasks, count, length): (u64, u64, Duration),
    request: impl Fn(Client, u64) -> F + Clone + Send + 'static,
) -> anyhow::Result<u64> {
    let (mut addresses, begun) = (cluster.addresses(), Instant::now());
    addresses.rotate_left(cluster.await_leader()? - 1);
    cluster.run(async {
        let clients =
            (0..8).map(|_| Client::new(addresses.clone())).collect::<Result<Vec<_>, _>>()?;
        let mut running = JoinSet::new();
        for (task, client) in (0..tasks).zip(clients.iter().cycle().cloned()) {
            let request = request.clone();
            running.spawn(async move {
                let mut done = 0;
                while task + done * tasks < count && begun.elapsed() < length {
                    request(client.clone(), task + done * tasks).await?;
                    done += 1;
                }
                anyhow::Ok(done)
            });
        }
        running.join_all().await.into_iter().sum()
    })
}

/// Fills the log with `count` records of `bytes` bytes, one in each request, from several tasks.
pub(crate) fn fill(cluster: &Cluster, count: u64, bytes: usize, tasks: u64) -> anyhow::Result<()> {
    let value = Bytes::from(vec![b'x'; bytes]);
    let bar = progress(count, "filling the log");
    let begun = Instant::now();
    let submit = {
        let bar = bar.clone();
        move |client: Client, _| {
            let value = value.clone();
            let bar = bar.clone();
            async move {
                let timeout = Duration::from_secs(60);
                let options = SubmitOptions { timeout, ..SubmitOptions::default() };
                client.submit_with([value], options).await?;
                bar.inc(1);
                Ok(())
            }
        }
    };
    drive(cluster, (tasks, count, Duration::MAX), submit)?;
    let took = begun.elapsed();
    bar.finish_and_clear();
    let rate = per_second(mib(count * bytes as u64), took);
    let text = format!("{count} records of {bytes} bytes written in {took:.1?} ({rate:.0} MiB/s)");
    say(
        &text,
        &json!({ "what": "fill", "records": count, "bytes": bytes, "mib_per_second": rate }),
    );
    Ok(())
}
