//! Tests of the stream that reports what happens on all nodes (`/v1/watch`).

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::{PATIENCE, has, not_run, on_three};

/// A stream that curl reads.
struct Stream {
    curl: Child,
    items: Receiver<Value>,
}

impl Stream {
    fn open(url: &str) -> anyhow::Result<Self> {
        let mut curl = Command::new("curl").args(["-sSN", url]).stdout(Stdio::piped()).spawn()?;
        let lines = BufReader::new(curl.stdout.take().context("it is a pipe")?).lines();
        let (read, items) = channel();
        std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                let item = serde_json::from_str(&line).unwrap_or(Value::String(line));
                if read.send(item).is_err() {
                    return;
                }
            }
        });
        Ok(Self { curl, items })
    }

    /// Waits for an item.
    fn expect(&self, what: &str, is_it: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let item = self.items.recv_timeout(left).with_context(|| format!("no {what}"))?;
            ensure!(item.is_object(), "this is no item: {item}");
            if is_it(&item) {
                return Ok(item);
            }
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.curl.kill();
        let _ = self.curl.wait();
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn one_node_reports_what_happens_on_all() {
    const NAME: &str = "one_node_reports_what_happens_on_all";
    if !has("curl") {
        return not_run(NAME, "curl is not installed");
    }
    on_three(NAME, 3, |cluster, run| {
        cluster.start_all()?;
        while run.again() {
            let leader = cluster.await_leader()?;
            let (watched, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
            let stream = Stream::open(&format!("http://{}/v1/watch", cluster.address(watched)))?;
            let first = stream.expect("first line", |_| true)?;
            ensure!(first["kind"] == "live" && first["nodes"] == 3, "{first}");
            let of = |node: usize, kind: &'static str| {
                move |item: &Value| item["node"] == node && item["kind"] == kind
            };
            let clock = stream.expect("clock", of(other, "clock"))?;

            // A node that dies is missed, and comes back as another process.
            cluster.kill(other)?;
            stream.expect("sign that the node is away", of(other, "away"))?;
            let value = format!("v{}", run.random.next());
            let submitted = value.clone();
            cluster.run(async {
                tercet_client::Client::new(cluster.addresses())?.submit([submitted]).await
            })?;
            cluster.start(other)?;
            let again = stream.expect("clock again", of(other, "clock"))?;
            ensure!(again["boot"].as_u64() > clock["boot"].as_u64(), "{clock} {again}");
            let has_value = |item: &Value| {
                let log = item["log"].as_array().into_iter().flatten();
                item["node"] == other && log.into_iter().any(|entry| entry["value"] == value)
            };
            stream.expect("value in the log of the node", has_value)?;

            // At rest, the last state that was reported is the one in the status.
            cluster.await_healed()?;
            let states = format!("http://{}/v1/watch?kinds=state", cluster.address(watched));
            for node in 1..=3 {
                // The nodes report in any order, so the wait for one may pass the last state of another.
                let stream = Stream::open(&states)?;
                let status = cluster.status(node).context("the node answers")?;
                stream.expect("state as in the status", |item| {
                    item["node"] == node
                        && item["role"] == status.role
                        && item["term"] == status.term
                        && item["commit"] == status.commit_index
                        && item["durable"] == status.durable_index
                })?;
            }
        }
        Ok(())
    });
}
