//! NATS JetStream: a stream with three replicas in files. Each message is synced before it is
//! acknowledged.

use std::fs;

use anyhow::Context as _;
use async_nats::jetstream;
use async_nats::jetstream::consumer::{DeliverPolicy, pull, push};
use async_nats::jetstream::stream::{ClusterInfo, Config, StorageType};
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;

use crate::System;
use crate::follow::{self, Followed};
use crate::jobs::{self, Worker};
use crate::life::Restartable;
use crate::load::{Kind, Load, Run, Sample, closed_loop};
use crate::peers::{Cluster, Node, Peer, until};

pub(crate) struct Nats {
    pub(crate) peer: Peer,
}

impl System for Nats {
    fn name(&self) -> &'static str {
        "nats"
    }

    fn title(&self) -> anyhow::Result<String> {
        Ok(format!("NATS {}", self.peer.version()?))
    }

    fn knows(&self, load: &Load) -> bool {
        matches!(
            load.kind,
            Kind::Append | Kind::Batch | Kind::Large | Kind::LargeNamed | Kind::Follow
        ) || load.is_queue()
    }

    fn measure(&self, loads: &[Load], run: Run<'_>) -> anyhow::Result<Vec<Sample>> {
        let (cluster, leader) = self.start_with_leader()?;
        if let [load] = loads
            && load.is_queue()
        {
            return Ok(vec![self.jobs(&cluster.ports, leader, *load, run)?]);
        }
        loads.iter().map(|load| self.one(leader, *load, run)).collect()
    }
}

impl Restartable for Nats {
    type Client = jetstream::Context;
    /// The election timeouts of NATS are fixed, and take seconds.
    const FAILOVER: Option<&'static [&'static str]> = None;

    fn start(&self, more: &[&str]) -> anyhow::Result<Cluster> {
        self.peer.start(self.name(), |command, node| {
            let Node { id, data, client_port: client, peer_port: peer, peer_ports } = node;
            let routes: Vec<String> =
                peer_ports.iter().map(|port| format!("nats://127.0.0.1:{port}")).collect();
            let config = format!(
                "server_name: n{id}\nlisten: 127.0.0.1:{client}\njetstream {{\n  store_dir: \"{}\"\n  \
max_file_store: 20GB\n  sync_interval: always\n}}\ncluster {{\n  name: compare\n  listen: 127.0.0.1:{peer}\n  \
routes: [{}]\n}}\n",
                data.display(),
                routes.join(", ")
            );
            let file = data.with_extension("conf");
            fs::write(&file, config)?;
            command.arg("-c").arg(&file).args(more);
            Ok(())
        })
    }

    async fn leader(ports: &[u16]) -> anyhow::Result<usize> {
        until("a stream", || make_stream(ports)).await
    }

    async fn connect(port: u16) -> anyhow::Result<jetstream::Context> {
        Ok(jetstream::new(connect(port).await?))
    }

    async fn append(context: jetstream::Context, _count: u64, value: Bytes) -> anyhow::Result<()> {
        context.publish("compare.life", value).await?.await?;
        Ok(())
    }
}

impl Followed for jetstream::Context {
    async fn submit(self, value: Bytes) -> bool {
        publish(&self, 0, value, 1).await.is_ok()
    }

    /// An ordered push consumer is the cheapest reader: it has no replicas, and sends no acknowledgements.
    async fn read(self, mut arrived: impl FnMut(&[u8]) + Send) -> anyhow::Result<()> {
        let config = push::OrderedConfig {
            deliver_subject: "follower".into(),
            deliver_policy: DeliverPolicy::New,
            ..Default::default()
        };
        let consumer = self.get_stream("compare").await?.create_consumer(config).await?;
        let mut messages = consumer.messages().await?;
        loop {
            arrived(&messages.next().await.context("the consumer has ended")??.payload);
        }
    }
}

/// A worker that keeps its inbox. The client's `fetch` and `double_ack` would subscribe anew in each call.
struct Puller {
    client: async_nats::Client,
    inbox: String,
    messages: async_nats::Subscriber,
}

impl Worker for Puller {
    async fn work(&mut self, limit: usize) -> anyhow::Result<Vec<u64>> {
        let next = "$JS.API.CONSUMER.MSG.NEXT.compare.workers";
        self.client.publish_with_reply(next, self.inbox.clone(), limit.to_string().into()).await?;
        let (mut numbers, mut acks) = (Vec::new(), Vec::new());
        for _ in 0..limit {
            let message = self.messages.next().await.context("the inbox has ended")?;
            let reply =
                message.reply.with_context(|| format!("no job: {:?}", message.description))?;
            // It ends with the numbers in the stream and in the consumer, a time, and the jobs left.
            numbers.push(reply.rsplit('.').nth(3).context("a number")?.parse()?);
            acks.push(self.client.request(reply, "+ACK".into()));
        }
        try_join_all(acks).await?;
        Ok(numbers)
    }
}

async fn connect(port: u16) -> anyhow::Result<async_nats::Client> {
    async_nats::connect(format!("nats://127.0.0.1:{port}")).await.map_err(anyhow::Error::from)
}

/// Publishes a value so many times without waiting, and then waits for all acknowledgements.
async fn publish(
    context: &jetstream::Context,
    client: usize,
    value: Bytes,
    count: usize,
) -> anyhow::Result<()> {
    let mut answers = Vec::with_capacity(count);
    for _ in 0..count {
        answers.push(context.publish(format!("compare.{client}"), value.clone()).await?);
    }
    for answer in answers {
        answer.await?;
    }
    Ok(())
}

/// Creates the stream, and returns the node that leads it.
async fn make_stream(ports: &[u16]) -> anyhow::Result<usize> {
    let context = jetstream::new(connect(ports[0]).await?);
    let config = Config {
        name: "compare".into(),
        subjects: vec!["compare.>".into()],
        num_replicas: 3,
        storage: StorageType::File,
        ..Config::default()
    };
    let mut stream = context.get_or_create_stream(config).await.map_err(anyhow::Error::from)?;
    let info = stream.info().await.map_err(anyhow::Error::from)?;
    leader_of(info.cluster.as_ref())
}

fn leader_of(cluster: Option<&ClusterInfo>) -> anyhow::Result<usize> {
    let cluster = cluster.context("no cluster yet")?;
    let leader = cluster.leader.as_deref().context("no leader yet")?;
    anyhow::ensure!(
        cluster.replicas.iter().all(|replica| replica.current),
        "copies are not level yet"
    );
    let slot: usize = leader.trim_start_matches('n').parse()?;
    slot.checked_sub(1).context("nodes are counted from 1")
}

impl Nats {
    fn jobs(&self, ports: &[u16], leader: u16, load: Load, run: Run<'_>) -> anyhow::Result<Sample> {
        self.one(leader, Load::FILL, run)?;
        let create = || async {
            let config = pull::Config {
                durable_name: Some("workers".into()),
                num_replicas: 3,
                // The default of 1,000 is less than the workers hold.
                max_ack_pending: -1,
                ..Default::default()
            };
            let context = Self::connect(leader).await?;
            let mut consumer = context.create_consumer_on_stream(config, "compare").await?;
            let info = consumer.info().await?;
            Ok((leader_of(info.cluster.as_ref())?, info.num_pending))
        };
        // A consumer has a leader of its own.
        let (node, backlog) =
            tokio::runtime::Runtime::new()?.block_on(until("a consumer", create))?;
        jobs::measure(self.name(), load, run, backlog, async || {
            let client = connect(ports[node]).await?;
            let inbox = client.new_inbox();
            Ok(Puller { messages: client.subscribe(inbox.clone()).await?, client, inbox })
        })
    }

    fn one(&self, leader: u16, load: Load, run: Run<'_>) -> anyhow::Result<Sample> {
        let connect = async || Self::connect(leader).await;
        if load.kind == Kind::Follow {
            return follow::measure(self.name(), load, run, connect);
        }
        let client = |context: jetstream::Context, number: usize| {
            let value = load.value();
            move |_count: u64| {
                let (context, value) = (context.clone(), value.clone());
                async move { publish(&context, number, value, load.values()).await.is_ok() }
            }
        };
        closed_loop(self.name(), load, run, connect, client)
    }
}
