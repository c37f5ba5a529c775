//! Tercet, loaded by its own `tercet bench` where that has the load, and otherwise by the Rust client.

use std::io::Read as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use tercet_client::{Start, StreamHandle};
use tokio::task::JoinSet;

use crate::follow::{self, Followed};
use crate::grpc::Client;
use crate::http::Posts;
use crate::jobs::{self, Worker};
use crate::life::Restartable;
use crate::load::{BATCH, Kind, LONG_LOG, Load, Run, Sample, VALUE, closed_loop};
use crate::peers::{Cluster, Node, Peer, free_ports, until};
use crate::{System, kafka};

/// The number of clients that fill a long log.
const WRITERS: usize = 16;

/// The part of Tercet's schema that is used here (`tercet.v1`).
mod schema {
    use bytes::Bytes;

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Submit {
        #[prost(bytes = "bytes", repeated, tag = "1")]
        pub(super) records: Vec<Bytes>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct SubmitDone {}

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Status {}

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct StatusDone {
        #[prost(string, tag = "2")]
        pub(super) role: String,
    }
}

use schema::{Status, StatusDone, Submit, SubmitDone};

pub(crate) struct Tercet {
    pub(crate) peer: Peer,
    /// The program whose `bench` is the load.
    pub(crate) load: PathBuf,
    /// The name of this build in the results, and the heading of its column.
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
}

impl System for Tercet {
    fn name(&self) -> &'static str {
        self.name
    }

    fn title(&self) -> anyhow::Result<String> {
        Ok(self.title.to_owned())
    }

    fn knows(&self, load: &Load) -> bool {
        let has = |command| self.peer.output(&["help", command], &self.peer.dir).is_ok();
        let needs_streams = matches!(load.kind, Kind::LargeNamed | Kind::Follow) || load.is_kafka();
        (!needs_streams || has("stream")) && (!load.is_queue() || has("queue"))
    }

    fn measure(&self, loads: &[Load], run: Run<'_>) -> anyhow::Result<Vec<Sample>> {
        if let [load @ Load { kind: Kind::Tls, .. }] = loads {
            return Ok(vec![self.with_tls(*load, run)?]);
        }
        if loads.iter().any(|load| load.is_kafka()) {
            return self.with_kafka(loads);
        }
        let (cluster, leader) = self.start_with_leader()?;
        let one = |load: &Load| match load.kind {
            Kind::Http => {
                let (value, content_type) = (load.value(), "application/octet-stream");
                let body = move |_, _| value.clone();
                Posts { port: leader, path: "/v1/records", content_type, body }.run(
                    self.name(),
                    *load,
                    run,
                )
            }
            Kind::Batch | Kind::Large | Kind::LargeNamed => {
                self.bulk(leader, *load, run, load.kind == Kind::LargeNamed)
            }
            Kind::Job | Kind::JobBatch => self.jobs(leader, *load, run),
            Kind::Scan => self.scan(leader, *load),
            Kind::Follow => {
                let connect = async || Ok(client_of(leader)?.stream("compare"));
                follow::measure(self.name(), *load, run, connect)
            }
            _ => self.bench(&cluster, None, *load, run),
        };
        loads.iter().map(one).collect()
    }
}

impl Restartable for Tercet {
    type Client = Client;
    /// The default timeouts are 150 to 300 ms.
    const FAILOVER: Option<&'static [&'static str]> = Some(&[]);

    fn start(&self, more: &[&str]) -> anyhow::Result<Cluster> {
        self.peer.start(self.name(), |command, node| {
            serve(command, node).args(more);
            Ok(())
        })
    }

    async fn leader(ports: &[u16]) -> anyhow::Result<usize> {
        until("Tercet's leader", || leader(ports)).await
    }

    async fn connect(port: u16) -> anyhow::Result<Client> {
        Client::new(port)
    }

    async fn append(mut client: Client, _count: u64, value: Bytes) -> anyhow::Result<()> {
        let submit = Submit { records: vec![value] };
        client.call::<_, SubmitDone>("/tercet.v1.Log/Submit", submit).await.map(drop)
    }
}

impl Followed for StreamHandle {
    async fn submit(self, value: Bytes) -> bool {
        self.append([value]).await.is_ok()
    }

    async fn read(self, mut arrived: impl FnMut(&[u8]) + Send) -> anyhow::Result<()> {
        let mut reader = self.follow(Start::End).await?;
        loop {
            let record = reader.next().await?.context("the read has ended")?;
            arrived(&record.value.unwrap_or_default());
        }
    }
}

impl Worker for tercet_client::Client {
    async fn work(&mut self, limit: usize) -> anyhow::Result<Vec<u64>> {
        let jobs = self.queue("workers").acquire(limit.try_into()?, Duration::MAX).await?;
        jobs.iter().fold(self.atomic(), |request, job| request.accept(job)).send().await?;
        Ok(jobs.iter().map(|job| job.record().seq).collect())
    }
}

/// Adds the arguments that every node has.
fn serve<'a>(command: &'a mut Command, node: &Node<'_>) -> &'a mut Command {
    let cluster: Vec<String> =
        (1..).zip(node.peer_ports).map(|(id, port)| format!("{id}=127.0.0.1:{port}")).collect();
    command
        .args(["serve", "--id", &node.id.to_string(), "--cluster", &cluster.join(",")])
        .args(["--listen", &format!("127.0.0.1:{}", node.client_port)])
        .arg("--data")
        .arg(&node.data)
}

/// Returns the node that leads. Empty nodes are formed first.
async fn leader(ports: &[u16]) -> anyhow::Result<usize> {
    for (node, port) in ports.iter().enumerate() {
        let mut client = Client::new(*port)?;
        let status: StatusDone = client.call("/tercet.v1.Cluster/Status", Status {}).await?;
        if status.role == "leader" {
            return Ok(node);
        }
        if status.role == "forming" {
            form(&client_of(*port)?).await;
        }
    }
    anyhow::bail!("none of them leads")
}

/// Tries to form the cluster. A refusal does not matter: the caller asks again until a node leads, and
/// nodes of 0.4.0 form their cluster unasked.
async fn form(client: &tercet_client::Client) {
    let _ = client.form(&[], Duration::from_secs(1)).await;
}

fn client_of(port: u16) -> anyhow::Result<tercet_client::Client> {
    Ok(tercet_client::Client::new([format!("127.0.0.1:{port}")])?)
}

fn addresses(cluster: &Cluster) -> String {
    let nodes: Vec<String> = cluster.ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    nodes.join(",")
}

impl Tercet {
    /// Runs a load on a cluster with a secret.
    fn with_tls(&self, load: Load, run: Run<'_>) -> anyhow::Result<Sample> {
        let dir = tempfile::tempdir()?;
        let tercet = |arguments: &[&str]| self.peer.output(arguments, dir.path());
        tercet(&["init", "compare", "127.0.0.1"])?;
        let config = format!("--config={}", dir.path().join("compare.toml").display());
        let url = tercet(&["token", &config, "--name=compare", "--may=operate"])?;
        let cluster = self.start(&[&config])?;
        let access =
            url.trim().parse::<tercet_client::ClusterUrl>().map_err(anyhow::Error::msg)?.access();
        tokio::runtime::Runtime::new()?.block_on(async {
            let client =
                tercet_client::Client::with_access(addresses(&cluster).split(','), Some(&access))?;
            let first_record = || async {
                form(&client).await;
                Ok(client.submit(["first"]).await?)
            };
            until("Tercet's leader", first_record).await
        })?;
        self.bench(&cluster, Some(url.trim()), load, run)
    }

    fn bulk(&self, leader: u16, load: Load, run: Run<'_>, named: bool) -> anyhow::Result<Sample> {
        let client = |client: tercet_client::Client, _| {
            let values = vec![load.value(); load.values()];
            move |_| {
                let (client, values) = (client.clone(), values.clone());
                async move {
                    match named {
                        true => client.stream("compare").append(values).await.is_ok(),
                        false => client.submit(values).await.is_ok(),
                    }
                }
            }
        };
        closed_loop(self.name(), load, run, async || client_of(leader), client)
    }

    fn jobs(&self, leader: u16, load: Load, run: Run<'_>) -> anyhow::Result<Sample> {
        self.bulk(leader, Load::FILL, run, true)?;
        let backlog = tokio::runtime::Runtime::new()?.block_on(async {
            let queue = client_of(leader)?.queue("workers");
            queue.create("compare").await?;
            anyhow::Ok(queue.info().await?.waiting)
        })?;
        jobs::measure(self.name(), load, run, backlog, async || client_of(leader))
    }

    /// Fills a log, and reads it through a pipe.
    fn scan(&self, leader: u16, load: Load) -> anyhow::Result<Sample> {
        tokio::runtime::Runtime::new()?.block_on(async {
            let mut writers = JoinSet::new();
            for _ in 0..WRITERS {
                let (client, values) = (client_of(leader)?, vec![load.value(); BATCH]);
                writers.spawn(async move {
                    for _ in 0..LONG_LOG / BATCH / WRITERS {
                        client.submit(values.clone()).await?;
                    }
                    anyhow::Ok(())
                });
            }
            writers.join_all().await.into_iter().collect::<anyhow::Result<()>>()
        })?;
        rustix::fs::sync();
        let begun = Instant::now();
        let mut reader = Command::new(&self.peer.program)
            .args(["read", "--node", &format!("127.0.0.1:{leader}")])
            .stdout(Stdio::piped())
            .spawn()?;
        let (mut lines, mut buffer) = (reader.stdout.take().context("a pipe")?, vec![0; 1 << 20]);
        let mut bytes = 0;
        while let count @ 1.. = lines.read(&mut buffer)? {
            bytes += count;
        }
        ensure!(reader.wait()?.success(), "tercet read failed");
        ensure!(bytes == LONG_LOG * (VALUE + 1), "tercet read printed {bytes} bytes");
        Ok(Sample::of_rate(self.name(), load, LONG_LOG as f64 / begun.elapsed().as_secs_f64()))
    }

    /// Runs loads of librdkafka on one topic.
    fn with_kafka(&self, loads: &[Load]) -> anyhow::Result<Vec<Sample>> {
        let brokers: Vec<_> = free_ports(3)?.iter().map(|it| format!("127.0.0.1:{it}")).collect();
        let cluster = self.peer.start(self.name(), |command, node| {
            serve(command, node).args(["--kafka-listen", &brokers[node.id - 1]]);
            Ok(())
        })?;
        let runtime = tokio::runtime::Runtime::new()?;
        let topic = runtime.block_on(async {
            let leader = Self::leader(&cluster.ports).await?;
            let topic = client_of(cluster.ports[leader])?.stream(kafka::TOPIC);
            topic.create(Default::default()).await?;
            anyhow::Ok(topic)
        })?;
        let produce = |is_idempotent| {
            let rate = kafka::produce(&brokers[0], is_idempotent)?;
            let count = runtime.block_on(topic.info())?.record_count();
            ensure!(count == kafka::RECORDS, "librdkafka has written {count} records");
            Ok(rate)
        };
        let one = |load: &Load| {
            let rate = if load.kind == Kind::Consume {
                // `--rows` may have left the producer out.
                if loads.len() == 1 {
                    produce(false)?;
                }
                rustix::fs::sync();
                kafka::consume(&brokers[0])?
            } else {
                produce(load.kind == Kind::ProduceOnce)?
            };
            Ok(Sample::of_rate(self.name(), *load, rate))
        };
        loads.iter().map(one).collect()
    }

    /// Runs `tercet bench`. `url` is the access to a cluster with a secret.
    fn bench(
        &self,
        cluster: &Cluster,
        url: Option<&str>,
        load: Load,
        run: Run<'_>,
    ) -> anyhow::Result<Sample> {
        let (nodes, Run { warm_up, length, .. }) = (&addresses(cluster), run);
        let mut command = Command::new(&self.load);
        command.env_remove("TERCET_URL").envs(url.map(|url| ("TERCET_URL", url)));
        let is_read = matches!(load.kind, Kind::Read | Kind::ReadStream);
        let what = if is_read { "read" } else { "submit" };
        command.args(["bench", what, "--json", "--node", nodes, "--size", &VALUE.to_string()]);
        // All builds must measure `default`. Older ones always do, and lack the flag.
        let help = Command::new(&self.load).args(["bench", "--help"]).output()?.stdout;
        let flag = "--default-stream";
        command.args(String::from_utf8_lossy(&help).contains(flag).then_some(flag));
        command.args(["--connections", &load.connections.to_string()]);
        command.args(["--duration", &format!("{}ms", length.as_millis())]);
        command.args(["--warm-up", &format!("{}ms", warm_up.as_millis())]);
        if matches!(load.kind, Kind::Stream | Kind::ReadStream) {
            let each = load.in_flight / load.connections;
            command.args(["--stream", "--clients", &load.connections.to_string()]);
            command.args(["--in-flight", &each.to_string()]);
        } else {
            command.args(["--clients", &load.in_flight.to_string()]);
        }
        let output = command.current_dir(cluster.dir.path()).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let report: serde_json::Value = serde_json::from_slice(&output.stdout)?;
        let number = |pointer: &str| {
            report
                .pointer(pointer)
                .and_then(serde_json::Value::as_f64)
                .with_context(|| pointer.to_owned())
        };
        let errors = report["errors"]
            .as_object()
            .map_or(0, |errors| errors.values().filter_map(serde_json::Value::as_u64).sum());
        Ok(Sample {
            system: self.name(),
            load,
            per_second: number("/records_per_second")?,
            latency_us: Some((number("/latency_us/p50")?, number("/latency_us/p99")?)),
            amplification: None,
            errors,
        })
    }
}
