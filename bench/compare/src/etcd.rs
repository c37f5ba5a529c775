//! etcd, loaded with puts of new keys and linearizable gets.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;

use crate::System;
use crate::grpc::Client;
use crate::http::Posts;
use crate::life::Restartable;
use crate::load::{Kind, Load, Run, Sample, closed_loop};
use crate::peers::{Cluster, Peer, until};

/// The part of etcd's schema that is used here (`etcdserverpb`, `mvccpb`).
mod schema {
    use bytes::Bytes;

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Header {
        #[prost(uint64, tag = "2")]
        pub(super) member_id: u64,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Put {
        #[prost(bytes = "bytes", tag = "1")]
        pub(super) key: Bytes,
        #[prost(bytes = "bytes", tag = "2")]
        pub(super) value: Bytes,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct PutDone {
        #[prost(message, optional, tag = "1")]
        pub(super) header: Option<Header>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Range {
        #[prost(bytes = "bytes", tag = "1")]
        pub(super) key: Bytes,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct KeyValue {
        #[prost(bytes = "bytes", tag = "5")]
        pub(super) value: Bytes,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct RangeDone {
        #[prost(message, repeated, tag = "2")]
        pub(super) kvs: Vec<KeyValue>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Status {}

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct StatusDone {
        #[prost(message, optional, tag = "1")]
        pub(super) header: Option<Header>,
        #[prost(uint64, tag = "4")]
        pub(super) leader: u64,
    }
}

use schema::{Put, PutDone, Range, RangeDone, Status, StatusDone};

/// The calls of etcd.
impl Client {
    async fn put(&mut self, key: String, value: Bytes) -> anyhow::Result<()> {
        let put = Put { key: key.into(), value };
        self.call::<_, PutDone>("/etcdserverpb.KV/Put", put).await.map(drop)
    }

    /// Returns the value of a key, which must exist.
    async fn get(&mut self, key: String) -> anyhow::Result<Bytes> {
        let range = Range { key: key.into() };
        let mut done: RangeDone = self.call("/etcdserverpb.KV/Range", range).await?;
        Ok(done.kvs.pop().context("the key is not there")?.value)
    }
}

/// The number of keys that gets read.
const KEYS: u64 = 1000;

pub(crate) struct Etcd {
    pub(crate) peer: Peer,
}

impl System for Etcd {
    fn name(&self) -> &'static str {
        "etcd"
    }

    fn title(&self) -> anyhow::Result<String> {
        Ok(format!("etcd {}", self.peer.version()?))
    }

    fn knows(&self, load: &Load) -> bool {
        matches!(load.kind, Kind::Append | Kind::Http | Kind::Read | Kind::Large)
    }

    fn measure(&self, loads: &[Load], run: Run<'_>) -> anyhow::Result<Vec<Sample>> {
        let (_cluster, leader) = self.start_with_leader()?;
        loads.iter().map(|load| self.one(leader, *load, run)).collect()
    }
}

impl Restartable for Etcd {
    type Client = Client;
    /// These are timeouts of 150 to 300 ms. The heartbeat interval is a tenth of the shortest, as
    /// by default.
    const FAILOVER: Option<&'static [&'static str]> =
        Some(&["--heartbeat-interval", "15", "--election-timeout", "150"]);

    fn start(&self, more: &[&str]) -> anyhow::Result<Cluster> {
        let url = |port: &u16| format!("http://127.0.0.1:{port}");
        self.peer.start(self.name(), |command, node| {
            let cluster: Vec<String> = (1..)
                .zip(node.peer_ports)
                .map(|(id, port)| format!("n{id}={}", url(port)))
                .collect();
            let (client, peer) = (url(&node.client_port), url(&node.peer_port));
            command
                .args(["--name", &format!("n{}", node.id), "--initial-cluster", &cluster.join(",")])
                .arg("--data-dir")
                .arg(&node.data)
                .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
                .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
                .args(["--quota-backend-bytes", "8589934592"])
                .args(more);
            Ok(())
        })
    }

    async fn leader(ports: &[u16]) -> anyhow::Result<usize> {
        until("etcd's leader", || leader(ports)).await
    }

    async fn connect(port: u16) -> anyhow::Result<Client> {
        Client::new(port)
    }

    async fn append(mut client: Client, count: u64, value: Bytes) -> anyhow::Result<()> {
        client.put(format!("{count}"), value).await
    }
}

/// Returns the node that leads.
async fn leader(ports: &[u16]) -> anyhow::Result<usize> {
    for (node, port) in ports.iter().enumerate() {
        let mut client = Client::new(*port)?;
        let status: StatusDone = client.call("/etcdserverpb.Maintenance/Status", Status {}).await?;
        let member = status.header.context("a header")?.member_id;
        ensure!(status.leader != 0, "there is no leader yet");
        if status.leader == member {
            return Ok(node);
        }
    }
    anyhow::bail!("none of them leads")
}

impl Etcd {
    fn one(&self, leader: u16, load: Load, run: Run<'_>) -> anyhow::Result<Sample> {
        let value = load.value();
        if load.kind == Kind::Read {
            tokio::runtime::Runtime::new()?.block_on(async {
                let mut client = Client::new(leader)?;
                for key in 0..KEYS {
                    client.put(format!("read-{key}"), value.clone()).await?;
                }
                anyhow::Ok(())
            })?;
        }
        // Each run puts new keys.
        let begun = SystemTime::now().duration_since(UNIX_EPOCH)?.as_nanos();
        let key = move |number: usize, count: u64| format!("{begun}-{number}-{count}");
        if load.kind == Kind::Http {
            let value = BASE64_STANDARD.encode(&value);
            let body = move |number, count| {
                let key = BASE64_STANDARD.encode(key(number, count));
                Bytes::from(format!(r#"{{"key":"{key}","value":"{value}"}}"#))
            };
            let posts =
                Posts { port: leader, path: "/v3/kv/put", content_type: "application/json", body };
            return posts.run(self.name(), load, run);
        }
        let connect = async || Client::new(leader);
        let client = |client: Client, number: usize| {
            let value = value.clone();
            move |count: u64| {
                let (mut client, value) = (client.clone(), value.clone());
                async move {
                    if load.kind == Kind::Read {
                        client.get(format!("read-{}", count % KEYS)).await.is_ok()
                    } else {
                        client.put(key(number, count), value).await.is_ok()
                    }
                }
            }
        };
        closed_loop(self.name(), load, run, connect, client)
    }
}
