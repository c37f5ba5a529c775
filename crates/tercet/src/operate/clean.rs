//! `tercet clean`, and the space in `tercet status`. `tercet-replica/src/replica/clean.rs` has the nodes' side.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::json;
use tercet_client::explain::{HEALTHY, Report, explain};
use tercet_client::{Client, Reason, v1};
use tercet_text::show_binary_size;

use super::args::OperatorArgs;
use super::status::leader_of;
use super::upgrade::leader_first;
use crate::cli::connect::open;
use crate::output::{self, Failure, read_failure};

/// How often the nodes are asked.
const POLL: Duration = Duration::from_millis(100);
/// How long a node may take for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// After this time without progress, the command shows what is wrong with the cluster.
const EXPLAIN_AFTER: Duration = Duration::from_secs(5);
/// The command ends after this time without progress. A large log gets longer: one step copies a sixteenth of it.
const STALL_TIMEOUT: Duration = Duration::from_secs(90);
/// Each second beyond that is for so many bytes of the log.
const STALL_BYTES: u64 = 32 << 20;

/// A member, with its last answer.
struct Node {
    id: u32,
    client: Option<Client>,
    answer: Option<v1::CleanResponse>,
}

impl Node {
    fn is_done(&self) -> bool {
        self.answer.as_ref().is_some_and(|it| it.left_bytes == 0)
    }

    async fn ask(&mut self, request: v1::CleanRequest) -> anyhow::Result<()> {
        let Some(client) = &self.client else { return Ok(()) };
        let answer = match tokio::time::timeout(ANSWER_TIMEOUT, client.clean_step(request)).await {
            Ok(Err(error)) if !error.is_retryable() && error.reason != Reason::Deadline => {
                return Err(read_failure(&error));
            }
            answer => answer.ok().and_then(Result::ok).filter(|it| it.node == self.id),
        };
        // A node that is done stays so, though it discards later files. If it leads, the others still need it.
        if !self.is_done() {
            self.answer = answer;
        }
        Ok(())
    }
}

pub(crate) async fn run(args: OperatorArgs, json: bool) -> anyhow::Result<u8> {
    let client = open(&args.nodes)?;
    let client = leader_first(&client, &client.statuses_of_members().await)?;
    let index = client
        .clean_step(v1::CleanRequest::default())
        .await
        .map_err(|error| read_failure(&error))?
        .index;
    let reports = client.statuses_of_members().await;
    let leader =
        leader_of(&reports).ok_or_else(|| Failure::new(3, "no node leads: see tercet explain"))?;
    let node = |member: &v1::Member| Node { id: member.id, client: None, answer: None };
    let mut nodes = Vec::from_iter(leader.members.iter().filter(|_| index > 0).map(node));
    connect(&client, &mut nodes).await?;
    let mut partly_deleted = follow(&client, &mut nodes, index).await?;
    // A node that was down at first may be back.
    if connect(&client, &mut nodes).await? {
        partly_deleted.extend(follow(&client, &mut nodes, index).await?);
    }
    let left =
        Vec::from_iter(nodes.iter().filter(|it| !it.is_done()).map(|it| format!("n{}", it.id)));
    if !left.is_empty() {
        let why = format!(
            "deleted records may be left on {}: see tercet explain, and repeat this when all nodes are healthy",
            left.join(", ")
        );
        return Err(Failure::new(4, why).into());
    }
    let used = |of: &v1::StatusResponse| of.space.map_or(0, |it| it.live_bytes + it.dead_bytes);
    let (before, after) = (used(leader), leader_of(&client.statuses_of_members().await).map(used));
    let mut text = match after {
        _ if index == 0 => "no record was ever deleted".to_owned(),
        Some(after) => format!(
            "all nodes have cleaned their logs, from {} to {}",
            show_binary_size(before),
            show_binary_size(after)
        ),
        None => "all nodes have cleaned their logs".to_owned(),
    };
    for (stream, seq) in &partly_deleted {
        text += &format!(
            "\n{stream} begins inside a batch, whose deleted records stay in the files until it is trimmed before record {seq}"
        );
    }
    let object =
        json!({ "bytes_before": before, "bytes": after, "partly_deleted": partly_deleted });
    output::line(if json { object.to_string() } else { text })?;
    Ok(0)
}

/// Gives a client to each node that has none, and answers now. Returns whether there was such a node.
async fn connect(client: &Client, nodes: &mut [Node]) -> anyhow::Result<bool> {
    if nodes.iter().all(|node| node.client.is_some()) {
        return Ok(false);
    }
    let mut has_found = false;
    let members = client.clients_of_members().await.map_err(|error| read_failure(&error))?;
    for ((_, status), client) in members {
        let Ok(status) = status else { continue };
        if let Some(node) = nodes.iter_mut().find(|node| node.id == status.node)
            && node.client.is_none()
        {
            node.client = Some(client);
            has_found = true;
        }
    }
    Ok(has_found)
}

/// Asks the nodes until those that answer are done, or make no progress. Returns the streams that begin inside a batch.
async fn follow(
    client: &Client,
    nodes: &mut [Node],
    index: u64,
) -> anyhow::Result<BTreeMap<String, u64>> {
    let (mut request, mut partly_deleted) =
        (v1::CleanRequest { index, ..Default::default() }, BTreeMap::new());
    let (bar, mut total, mut progress) = (output::progress(1, "cleaning"), 0, (0, Instant::now()));
    let mut has_explained = false;
    while progress.1.elapsed() < STALL_TIMEOUT + Duration::from_secs(total / STALL_BYTES) {
        for node in nodes.iter_mut() {
            node.ask(request).await?;
        }
        let answers = || nodes.iter().filter_map(|node| node.answer.as_ref());
        partly_deleted.extend(answers().flat_map(|it| it.partly_deleted.clone()));
        request.needs_entry = answers().any(|it| it.trim_index.is_none());
        request.trim_index =
            answers().filter_map(|it| it.trim_index).fold(request.trim_index, u64::max);
        let left = answers().map(|it| it.left_bytes).max().unwrap_or(0);
        if left == 0 {
            break;
        }
        if left != progress.0 {
            (total, progress) = (total.max(left), (left, Instant::now()));
        }
        if progress.1.elapsed() > EXPLAIN_AFTER && !has_explained {
            let said = explain(&client.statuses_of_members().await);
            has_explained = said.level != HEALTHY;
            if has_explained {
                let text =
                    format!("cleaning waits; {}\n- {}", said.summary, said.findings.join("\n- "));
                bar.suspend(|| output::note(&text));
            }
        }
        bar.set_length(total);
        bar.set_position(total - left);
        tokio::time::sleep(POLL).await;
    }
    bar.finish_and_clear();
    Ok(partly_deleted)
}

/// Describes the disk of the leader or of another node, and those that are full. A plain log needs no cleaning.
pub(crate) fn describe(reports: &[Report]) -> Option<String> {
    let known = reports.iter().filter_map(|(_, report)| report.as_ref().ok());
    let first = leader_of(reports).or(known.clone().next())?;
    let line = |status: &v1::StatusResponse| {
        let (v1::SpaceStatus { live_bytes, dead_bytes, reserved_bytes, .. }, free) =
            (status.space?, status.free_bytes?);
        let is_shown = status.node == first.node || free < reserved_bytes;
        let [live, dead, free, reserved] =
            [live_bytes, dead_bytes, free, reserved_bytes].map(show_binary_size);
        is_shown.then(|| {
            format!(
                "disk of n{}: {live} live, {dead} dead; {free} free, {reserved} reserved\n",
                status.node
            )
        })
    };
    let v1::SpaceStatus { dead_bytes, dead_bytes_max, .. } = first.space?;
    let when = match dead_bytes > dead_bytes_max {
        true => "cleaning is due, and frees dead bytes as far as it can".to_owned(),
        false => format!(
            "dead bytes go when they exceed {}, or now with `tercet clean`",
            show_binary_size(dead_bytes_max)
        ),
    };
    Some(known.filter_map(line).chain([when]).collect())
}
