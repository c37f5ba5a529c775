//! NATS JetStream: a stream with three replicas in files. Each message is synced before it is
//! acknowledged.

use std::fs;

use anyhow::Context as _;
use async_nats::jetstream;
use async_nats::jetstream::consumer::{DeliverPolicy, push};
use async_nats::jetstream::stream::{Config, StorageType};
use bytes::Bytes;
use futures_util::StreamExt as _;

use crate::System;
use crate::follow::{self, Followed};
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
        )
    }

    fn measure(&self, loads: &[Load], run: Run<'_>) -> anyhow::Result<Vec<Sample>> {
        let (_cluster, leader) = self.start_with_leader()?;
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
    let cluster = info.cluster.as_ref().context("no cluster yet")?;
    let leader = cluster.leader.as_deref().context("no leader yet")?;
    anyhow::ensure!(
        cluster.replicas.iter().all(|replica| replica.current),
        "copies are not level yet"
    );
    let slot: usize = leader.trim_start_matches('n').parse()?;
    slot.checked_sub(1).context("nodes are counted from 1")
}

impl Nats {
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
