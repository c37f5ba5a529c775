//! `tercet clients`. Each node counts only the clients that talk to it, so this asks all and adds them up.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;
use tercet_client::explain::Report;
use tercet_client::{ApiError, Client, Reason, v1};
use tercet_text::show_size;
use tokio::task::JoinSet;

use super::search_args::{ClientOrder, ClientsArgs};
use crate::cli::connect::open;
use crate::groups::{age_text, cell};
use crate::offline::stored_streams::count;
use crate::output::{self, read_failure};
use crate::topics::streams::table;

/// How long a node may take. One that is down must not hold up the others' answers.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The traffic of one client.
struct Usage {
    /// The sum of all its topics. It has no topic itself.
    total: v1::ClientUsage,
    topic_count: usize,
    /// The rows of the topics that are shown.
    topics: Vec<v1::ClientUsage>,
}

pub(crate) async fn show(args: ClientsArgs, json: bool) -> anyhow::Result<u8> {
    let client = open(&args.nodes)?;
    let rows = summed(ask_all(&client, args.topic).await?);
    let mut clients = by_client(rows, args.sort);
    let mut more = 0;
    let mut room = args.limit;
    for Usage { topics, .. } in &mut clients {
        more += topics.len().saturating_sub(room) as u64;
        topics.truncate(room);
        room -= topics.len();
    }
    clients.retain(|client| !client.topics.is_empty());
    if json {
        let rows = Vec::from_iter(clients.iter().flat_map(|client| &client.topics));
        let totals = Vec::from_iter(clients.iter().map(|client| &client.total));
        output::line(json!({ "clients": rows, "totals": totals, "more": more > 0 }).to_string())?;
        return Ok(0);
    }
    let flow = |total, rate| match total {
        0 => "-".to_owned(),
        _ => format!("{}/s, {} in all", show_size(rate), show_size(total)),
    };
    let line = |topic: String, row: &v1::ClientUsage| {
        [
            topic,
            flow(row.written_bytes, row.written_bytes_per_s),
            flow(row.read_bytes, row.read_bytes_per_s),
            age_text(Some(row.idle_ms)),
            cell(&row.name),
            row.host.clone(),
            row.protocol.clone(),
            cell(&row.client_id),
        ]
    };
    let header = ["topic", "written", "read", "idle", "name", "host", "protocol", "client"];
    let mut lines = Vec::new();
    for Usage { total, topic_count, topics } in &clients {
        if *topic_count > 1 {
            lines.push(line(format!("(all {topic_count})"), total));
        }
        for row in topics {
            let topic = if row.topic.is_empty() { "(others)" } else { &row.topic };
            lines.push(line(topic.to_owned(), row));
        }
    }
    output::text(table(header, lines.into_iter()))?;
    if more > 0 {
        output::note(&format!("note: --limit leaves out {}", count(more, "row")));
    }
    Ok(0)
}

/// Returns the rows of each node that answers, and warns of the others.
async fn ask_all(client: &Client, topic: Option<String>) -> anyhow::Result<Vec<v1::ClientUsage>> {
    let members = client.clients_of_members().await;
    let mut missing = members.as_deref().map(ids_of).unwrap_or_default();
    let knows_members = members.is_ok();
    let clients: Vec<Client> = match members {
        Ok(members) => members.into_iter().map(|(_, client)| client).collect(),
        // A token for some prefixes gets no status, so it can ask only the addresses that it has.
        Err(_) => {
            let alone = |address| Client::with_access([address], client.access());
            client.addresses().map(alone).collect::<Result<_, _>>()?
        }
    };
    let mut asked = JoinSet::new();
    for node in clients {
        let address = node.addresses().collect::<String>();
        let request = v1::ListClientsRequest { topic: topic.clone() };
        asked.spawn(async move {
            let answer = tokio::time::timeout(TIMEOUT, node.clients(request)).await;
            let why = format!("{address} does not answer: see tercet status");
            (address, answer.unwrap_or_else(|_| Err(ApiError::new(Reason::NoLeader, why))))
        });
    }
    let answers = asked.join_all().await;
    let (mut nodes, has_any) = (BTreeMap::new(), answers.iter().any(|(_, answer)| answer.is_ok()));
    for (address, answer) in answers {
        match answer {
            // Two addresses may lead to one node.
            Ok(answer) => drop(nodes.insert(answer.node, answer.clients)),
            Err(error) if !has_any || error.reason == Reason::Forbidden => {
                return Err(read_failure(&error));
            }
            Err(error) => output::note(&format!(
                "warning: the clients of {address} are missing: {}",
                error.message
            )),
        }
    }
    missing.retain(|id| !nodes.contains_key(id));
    if !missing.is_empty() || !knows_members && nodes.len() == 1 {
        let names: Vec<String> = nodes.keys().map(|id| format!("n{id}")).collect();
        output::note(&format!("note: these are only the clients of {}", names.join(", ")));
    }
    Ok(nodes.into_values().flatten().collect())
}

/// Returns the nodes that have answered, and their peers.
fn ids_of(members: &[(Report, Client)]) -> BTreeSet<u32> {
    let mut ids = BTreeSet::new();
    for status in members.iter().filter_map(|((_, status), _)| status.as_ref().ok()) {
        ids.insert(status.node);
        ids.extend(status.peers.iter().map(|peer| peer.id));
    }
    ids
}

/// Groups the rows by their clients. Both the clients and the topics of each are in the given order.
fn by_client(mut rows: Vec<v1::ClientUsage>, order: ClientOrder) -> Vec<Usage> {
    let rank = |row: &v1::ClientUsage| match order {
        ClientOrder::Written => Reverse((row.written_bytes_per_s, row.written_bytes)),
        ClientOrder::Read => Reverse((row.read_bytes_per_s, row.read_bytes)),
    };
    let client_of = |row: &v1::ClientUsage| {
        [&row.name, &row.host, &row.protocol, &row.client_id].map(String::clone)
    };
    rows.sort_by_cached_key(|row| (client_of(row), rank(row)));
    let mut clients = Vec::new();
    for topics in rows.chunk_by(|one, next| client_of(one) == client_of(next)) {
        let mut total = v1::ClientUsage { topic: String::new(), ..topics[0].clone() };
        topics[1..].iter().for_each(|row| add(&mut total, row));
        clients.push(Usage { total, topic_count: topics.len(), topics: topics.to_vec() });
    }
    clients.sort_by_key(|client| rank(&client.total));
    clients
}

fn add(sum: &mut v1::ClientUsage, row: &v1::ClientUsage) {
    sum.written_bytes += row.written_bytes;
    sum.written_bytes_per_s += row.written_bytes_per_s;
    sum.read_bytes += row.read_bytes;
    sum.read_bytes_per_s += row.read_bytes_per_s;
    sum.idle_ms = sum.idle_ms.min(row.idle_ms);
}

/// Adds up the rows that several nodes have of one client and one topic.
fn summed(rows: Vec<v1::ClientUsage>) -> Vec<v1::ClientUsage> {
    let mut sums = BTreeMap::<_, v1::ClientUsage>::new();
    for row in rows {
        let key =
            [&row.topic, &row.name, &row.host, &row.protocol, &row.client_id].map(String::clone);
        sums.entry(key).and_modify(|sum| add(sum, &row)).or_insert_with(|| row.clone());
    }
    sums.into_values().collect()
}
