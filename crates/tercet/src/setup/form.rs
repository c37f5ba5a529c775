//! `tercet form`: forms a new cluster of empty nodes.

use std::time::{Duration, Instant};

use serde_json::json;
use tercet_class::shell_word;
use tercet_client::explain::{NO_QUORUM, explain};
use tercet_client::{ApiError, Client, Outcome, Reason};
use tercet_server::ServerConfig;

use super::args::FormArgs;
use crate::config::ClusterFile;
use crate::output::{self, Failure};
use crate::serve::args::ServeArgs;

/// How long the command waits for the first leader, so that the next command finds one.
const ELECTION: Duration = Duration::from_secs(10);

pub(crate) async fn run(args: FormArgs, json: bool) -> anyhow::Result<u8> {
    // The nodes may still be starting, so it is no error if none accepts connections yet.
    let (addresses, access) = args.nodes.resolve()?;
    let client = Client::with_access(addresses, access.as_ref())?;
    let file = args.nodes.config.as_deref().map(ClusterFile::read).transpose()?;
    let members = file.map(|file| file.member_ids()).unwrap_or_default();
    let id = match client.form(&members, args.timeout).await {
        Ok(id) => id,
        Err(error) => return Err(failure(&client, &error).await.into()),
    };
    await_leader(&client).await;
    output::line(match json {
        true => json!({ "cluster_id": id }).to_string(),
        false => format!("the cluster is formed, and has the id {id}"),
    })?;
    Ok(0)
}

async fn await_leader(client: &Client) {
    let deadline = Instant::now() + ELECTION;
    while explain(&client.statuses().await).level == NO_QUORUM && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Adds to a refusal what the nodes say of those that are missing.
async fn failure(client: &Client, error: &ApiError) -> Failure {
    let why = &error.message;
    if error.outcome == Outcome::Unknown {
        let next =
            "`tercet explain` shows whether the cluster is formed. If it is not, repeat this";
        return Failure::new(4, format!("{why}. {next}"));
    }
    let mut text = format!("nothing was formed: {why}");
    if error.reason != Reason::NoLeader {
        return Failure::new(1, text);
    }
    let findings = explain(&client.statuses().await).findings;
    for finding in findings.iter().filter(|finding| !finding.contains("`tercet form`")) {
        text.push_str(&format!("\n- {finding}"));
    }
    Failure::new(3, text)
}

/// Returns the command that forms the cluster of a node, on that node's machine.
pub(crate) fn command_for(args: &ServeArgs, config: &ServerConfig) -> String {
    let is_named = config.security.client_pki.is_some() || !config.listen.ip().is_loopback();
    let advertised = config.advertise.clone().filter(|_| is_named);
    let address = advertised.unwrap_or_else(|| config.listen.to_string());
    let Some(path) = &args.config else {
        return format!("tercet form --node {}", shell_word(&address));
    };
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.clone());
    let mut command = format!("tercet form --config {}", shell_word(&absolute.to_string_lossy()));
    if !ClusterFile::read(path).is_ok_and(|file| file.client_addresses().contains(&address)) {
        command.push_str(&format!(" --node {}", shell_word(&address)));
    }
    command
}
