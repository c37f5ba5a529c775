//! `tercet token`, `tercet ca` and `tercet secret`: the commands for a cluster with a secret.

use std::path::Path;

use serde_json::json;
use tercet_client::{Client, ClusterUrl};
use tercet_server::{ClientName, Grant, Secret};

use super::args::{TokenArgs, TokenCommand, TokenFormat};
use crate::cli::nodes::Nodes;
use crate::cli::run::block_on;
use crate::config::ClusterFile;
use crate::output::{self, Failure};

pub(crate) fn token(args: &TokenArgs, json: bool) -> anyhow::Result<u8> {
    if let Some(TokenCommand::Revoke { name, nodes }) = &args.command {
        return block_on(revoke(name, nodes, json));
    }
    let (config, name) = args.config.as_ref().zip(args.name.as_ref()).expect("both are required");
    let grant = Grant::new(args.may.clone(), args.prefixes.clone(), args.groups.clone());
    let grant = grant.map_err(|why| Failure::new(2, why))?;
    let file = ClusterFile::read(config)?;
    let secrets = file.secrets()?;
    let addresses = file.client_addresses();
    if addresses.is_empty() {
        return Err(file.lack("where are the nodes? Each needs a client = \"HOST:PORT\"").into());
    }
    let token = secrets[0].token_with(name, &grant, args.valid_for);
    let authority = secrets[0].fingerprint();
    let url = ClusterUrl { addresses, token: token.clone(), authority }.to_string();
    let properties = match args.format {
        TokenFormat::Url => None,
        TokenFormat::Kafka => Some(java_properties(&file, secrets, &token)),
        TokenFormat::Librdkafka => Some(librdkafka_properties(&file, &token)),
    };
    if properties.is_some() && !file.serves_kafka() {
        output::note(
            "note: the file opens no port for Kafka's clients, so these properties assume 9092. Each \
             member needs kafka = \"HOST:9092\" in its entry, or --kafka-listen",
        );
    }
    output::line(match properties {
        Some(properties) if json => {
            json!({ "url": url, "token": token, "properties": properties }).to_string()
        }
        None if json => json!({ "url": url, "token": token }).to_string(),
        Some(properties) => properties,
        None if args.bearer => token,
        None => url,
    })?;
    Ok(0)
}

/// Returns the properties that all of Kafka's clients spell alike.
fn common_properties(file: &ClusterFile) -> String {
    let addresses = file.kafka_addresses().join(",");
    format!("bootstrap.servers={addresses}\nsecurity.protocol=SASL_SSL\nsasl.mechanism=PLAIN")
}

fn java_properties(file: &ClusterFile, secrets: &[Secret], token: &str) -> String {
    let certificates = String::from_iter(secrets.iter().map(Secret::authority_pem));
    let certificates = certificates.trim_end().replace('\n', "\\n");
    format!(
        "{}\nsasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
         username=\"token\" password=\"{token}\";\nssl.truststore.type=PEM\n\
         ssl.truststore.certificates={certificates}",
        common_properties(file)
    )
}

/// A line of kcat's file cannot hold a certificate.
fn librdkafka_properties(file: &ClusterFile, token: &str) -> String {
    format!(
        "{}\nsasl.username=token\nsasl.password={token}\n\
         # Make this file with: tercet ca --config FILE > ca.pem\nssl.ca.location=ca.pem",
        common_properties(file)
    )
}

async fn revoke(name: &ClientName, nodes: &Nodes, json: bool) -> anyhow::Result<u8> {
    let (addresses, access) = nodes.resolve_as("token")?;
    let client = Client::with_access(addresses, access.as_ref())?;
    client.revoke(name.as_str()).await.map_err(|error| output::change_failure(&error))?;
    output::line(if json {
        json!({ "revoked": name.as_str() }).to_string()
    } else {
        format!("\"{name}\" is revoked; a new token for that client needs another name")
    })?;
    Ok(0)
}

pub(crate) fn authority(config: &Path) -> anyhow::Result<u8> {
    for secret in ClusterFile::read(config)?.secrets()? {
        output::line(secret.authority_pem().trim_end())?;
    }
    Ok(0)
}

pub(crate) fn secret() -> anyhow::Result<u8> {
    output::line(Secret::random().expose())?;
    Ok(0)
}
