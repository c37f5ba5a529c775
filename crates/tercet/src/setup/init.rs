//! `tercet init`: writes the configuration file of a new cluster.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;

use tercet_client::v1;
use tercet_server::{Secret, ServerConfig};

use super::args::InitArgs;
use crate::operate::members::toml_entry;
use crate::output::{self, Failure};

/// The ports of the first node on a machine. Further nodes on the same machine have the next ones.
const CLIENT_PORT: usize = 7101;
const PEER_PORT: usize = 7201;
const KAFKA_PORT: usize = 9092;

/// The settings for Kafka's clients, as comments.
const KAFKA: &str = r#"
# For Kafka's clients. A node serves them if its entry below has an address for them.
[kafka]
# auto_create_topics = true          # a topic is created when a client first uses it,
# partitions = 1                     # with so many partitions,
# retention_age = "7d"               # and these limits for each. Without them, all records are kept.
# retention_size = "10GiB"
# initial_rebalance_delay = "300ms"  # how long a new group waits for further members
# serve_compressed = true            # with false, the nodes decompress for consumers that lack a codec
# Clients in another network need a further listener, with the address at which they reach this node:
# [[kafka.listener]]
# name = "outside"
# listen = "0.0.0.0:19092"
# advertise = "log1.example:19092"
"#;

pub(crate) fn run(args: &InitArgs, json: bool) -> anyhow::Result<u8> {
    let InitArgs { name, hosts, kafka } = args;
    let secret = Secret::random();
    let path = format!("{name}.toml");
    let mut text = format!(
        "# The members of the cluster, and the secret by which they trust each other. Anyone who has this\n\
         # file can act as any of them. Copy it to each machine, and run there:\n\
         #   tercet serve --config {path}\n\
         # When all nodes of a new cluster run, form it, once:\n\
         #   tercet form --config {path}\n\
         [cluster]\nname = \"{name}\"\nsecret = \"{}\"\n",
        secret.expose()
    );
    text.push_str(KAFKA);
    let mut members = Vec::new();
    for (id, host) in (1_u8..).zip(hosts) {
        let before = hosts.iter().take(members.len()).filter(|other| *other == host).count();
        let address = |port: usize| format!("{host}:{}", port + before);
        let member = v1::Member {
            id: id.into(),
            peer_address: address(PEER_PORT),
            client_address: address(CLIENT_PORT),
            kafka_address: if *kafka { address(KAFKA_PORT) } else { String::new() },
            ..v1::Member::default()
        };
        text.push('\n');
        text.push_str(&toml_entry(&member));
        members.push((id, member.peer_address));
    }
    let mut config = ServerConfig::new(1, members, "", ([127, 0, 0, 1], 7101));
    config.cluster_name.clone_from(name);
    config.security.secrets.push(secret.clone());
    if let Some(mistake) = config.check().into_iter().next() {
        return Err(Failure::new(2, mistake.why).into());
    }

    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
    file.and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    })
    .map_err(|error| {
        if error.kind() == ErrorKind::AlreadyExists {
            let why = "exists, and nodes may need its secret: choose another name, or move it away";
            Failure::new(2, format!("{path} {why}"))
        } else {
            Failure::new(1, format!("{path} cannot be written: {error}"))
        }
    })?;
    let fingerprint = secret.fingerprint();
    output::line(if json {
        serde_json::json!({ "file": path, "fingerprint": fingerprint }).to_string()
    } else {
        format!(
            "{path} has the members and a secret (fingerprint {fingerprint}). Copy it to each machine, \
             and run there, or `sudo tercet install` with the same option for systemd:\n  \
             tercet serve --config {path}\nWhen all nodes run, form the cluster, once:\n  \
             tercet form --config {path}\nClients need a token:\n  \
             tercet token --config {path} --name ME --may append,read --group ME"
        )
    })?;
    Ok(0)
}
