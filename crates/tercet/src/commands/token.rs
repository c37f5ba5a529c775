//! `tercet token`, `tercet ca` and `tercet secret`: the commands for a cluster with a secret.

use std::path::Path;

use serde_json::json;
use tercet_client::{Access, Client, ClusterUrl};
use tercet_server::{ClientName, Right};

use super::block_on;
use crate::args::{Nodes, TokenArgs, TokenCommand};
use crate::config::secrets_of;
use crate::output;

pub(crate) fn token(args: &TokenArgs, json: bool) -> anyhow::Result<u8> {
    if let Some(TokenCommand::Revoke { name, config, nodes }) = &args.command {
        return block_on(revoke(name, config.as_deref(), nodes, json));
    }
    let (config, name) = args.config.as_ref().zip(args.name.as_ref()).expect("both are required");
    let (secrets, addresses) = secrets_of(config)?;
    let token = secrets[0].token_for_prefixes(name, &args.may, &args.prefixes, args.valid_for);
    let authority = secrets[0].fingerprint();
    let url = ClusterUrl { addresses, token: token.clone(), authority }.to_string();
    output::line(match (json, args.bearer) {
        (true, _) => json!({ "url": url, "token": token }).to_string(),
        (false, true) => token,
        (false, false) => url,
    })?;
    Ok(0)
}

/// Returns a client with the right to operate: by the secret in a file, or else as TERCET_URL has it.
pub(super) fn operator_client(config: Option<&Path>, nodes: &Nodes) -> anyhow::Result<Client> {
    let (addresses, access) = operator_access(config, nodes)?;
    super::check_reachable(addresses.iter().map(String::as_str), super::START_A_CLUSTER)?;
    Ok(Client::with_access(addresses, access.as_ref())?)
}

/// Reads the addresses and the credentials of [`operator_client`].
pub(super) fn operator_access(
    config: Option<&Path>,
    nodes: &Nodes,
) -> anyhow::Result<(Vec<String>, Option<Access>)> {
    Ok(nodes.resolve_with(config, "operator", &[Right::Read, Right::Operate])?)
}

async fn revoke(
    name: &ClientName,
    config: Option<&Path>,
    nodes: &Nodes,
    json: bool,
) -> anyhow::Result<u8> {
    let (addresses, access) = nodes.resolve_with(config, "token", &[Right::Operate])?;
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
    for secret in secrets_of(config)?.0 {
        output::line(secret.authority_pem().trim_end())?;
    }
    Ok(0)
}

pub(crate) fn secret() -> anyhow::Result<u8> {
    output::line(tercet_server::Secret::random().expose())?;
    Ok(0)
}
