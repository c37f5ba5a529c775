//! `tercet status` and `tercet explain`.

use std::io::IsTerminal as _;
use std::time::Duration;

use comfy_table::{Cell, Color, Table, presets};
use serde_json::{Value, json};
use tercet_client::explain::Report;
use tercet_client::{Client, explain as explained, v1};
use tercet_text::show_binary_size;

use super::args::StatusArgs;
use crate::cli::connect::open;
use crate::cli::nodes::Nodes;
use crate::offline::stored_streams::count;
use crate::output;

pub(crate) async fn status(args: StatusArgs, json: bool) -> anyhow::Result<u8> {
    let client = open(&args.nodes)?;
    if !args.watch {
        return Ok(if print_status(&client, json).await? { 0 } else { 3 });
    }
    let clears = std::io::stdout().is_terminal() && !json;
    loop {
        if clears {
            output::line("\x1b[2J\x1b[H")?;
        }
        print_status(&client, json).await?;
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(1)) => {}
            _ = tokio::signal::ctrl_c() => return Ok(0),
        }
    }
}

/// Asks every node for its status, and prints the answers. Returns whether there is any. A cluster
/// without a leader is not an error: the command is there to show that.
async fn print_status(client: &Client, json: bool) -> anyhow::Result<bool> {
    let reports = reports_of(client).await?;
    let (value, text) = status_with_unseen(&reports, &unseen(client, &reports));
    output::line(if json { value.to_string() } else { text })?;
    Ok(reports.iter().any(|(_, report)| report.is_ok()))
}

async fn reports_of(client: &Client) -> anyhow::Result<Vec<Report>> {
    client.try_statuses_of_members().await.map_err(|error| output::read_failure(&error))
}

/// Returns the addresses of the nodes that run, and that only their peers have named. From outside of their network,
/// no answer says nothing about them.
fn unseen<'a>(client: &Client, reports: &'a [Report]) -> Vec<&'a str> {
    let statuses = reports.iter().filter_map(|(_, report)| report.as_ref().ok());
    let peers: Vec<&v1::PeerStatus> = statuses.flat_map(|status| &status.peers).collect();
    let is_heard = |address: &str| {
        let mut views = peers.iter().filter(|peer| peer.client_address == address);
        views.all(|peer| peer.reachable && !peer.silent)
    };
    let addresses = reports.iter().map(|(address, _)| address.as_str());
    addresses
        .filter(|address| client.addresses().all(|given| given != *address) && is_heard(address))
        .collect()
}

/// Returns the answers of the nodes, as JSON and as a table.
pub(crate) fn status_of(reports: &[Report]) -> (Value, String) {
    status_with_unseen(reports, &[])
}

fn status_with_unseen(reports: &[Report], unseen: &[&str]) -> (Value, String) {
    let nodes: Vec<_> = reports
        .iter()
        .map(|(address, report)| match report {
            Ok(status) => json!({ "address": address, "status": status }),
            Err(why) => json!({ "address": address, "error": why }),
        })
        .collect();
    let mut text = table(reports, unseen).trim_fmt();
    for (address, report) in reports {
        if let Err(why) = report {
            text.push_str(&format!("\n{address} does not answer: {why}"));
        }
    }
    let known = reports.iter().filter_map(|(_, report)| report.as_ref().ok());
    for status in known.clone() {
        for certificate in status.certificates.iter().filter(|it| it.is_in_chain()) {
            text.push_str(&format!("\nn{}: {certificate}", status.node));
        }
        for caution in &status.cautions {
            text.push_str(&format!("\nn{}: {caution}", status.node));
        }
        let faults = explained::lab_faults(status.node, &status.lab_faults, &status.lab_remedies);
        if let Some(faults) = faults {
            // A line that is to be entered stays in one piece.
            text.push_str(&format!("\n{}", faults.replace(". At ", ".\n  At ")));
        }
        let plain = status.peers.iter().filter(|peer| peer.plain && status.insecure);
        let plain: Vec<String> = plain.map(|peer| format!("n{}", peer.id)).collect();
        if !plain.is_empty() {
            text.push_str(&format!(
                "\nn{}: its links to {} have no TLS",
                status.node,
                plain.join(", ")
            ));
        }
    }
    let totals = leader_of(reports).into_iter().chain(known.clone()).find_map(|it| it.totals);
    if let Some(v1::StreamTotals { topics, records, bytes, .. }) = totals.filter(|it| it.topics > 1)
    {
        let (records, size) = (count(records, "record"), show_binary_size(bytes));
        text.push_str(&format!("\n{topics} topics hold {records}, {size}"));
    }
    if let Some(space) = super::clean::describe(reports) {
        text.push_str(&format!("\n{space}"));
    }
    if let Some(versions) =
        super::upgrade::describe(known.clone(), known.clone().count() == reports.len())
    {
        text.push_str(&format!("\n{versions}"));
    }
    if let Some(generation) = known.map(|status| status.generation).max().filter(|g| *g > 1) {
        text.push_str(&format!(
            "\ngeneration {generation}: an operator restored or recovered this cluster"
        ));
    }
    let said = explained::explain(reports);
    if said.level != explained::HEALTHY || !said.findings.is_empty() {
        let summary = textwrap::fill(&said.summary, 80);
        text.push_str(&format!("\n{summary}\n`tercet explain` says more"));
    }
    (json!(nodes), text)
}

/// Returns the status of the leader. A node that was replaced may still report that it leads, but in an
/// older term.
pub(crate) fn leader_of(reports: &[Report]) -> Option<&v1::StatusResponse> {
    let statuses = reports.iter().filter_map(|(_, report)| report.as_ref().ok());
    statuses.filter(|status| status.role == "leader").max_by_key(|status| status.term)
}

/// Waits a moment for the nodes that answer to apply all that is committed. Nodes that are stopped
/// right after a submit would leave different files.
pub(crate) async fn await_applied(client: &Client) {
    let is_applied = |reports: &[Report]| {
        let statuses = reports.iter().filter_map(|(_, report)| report.as_ref().ok());
        let commit = statuses.clone().map(|status| status.commit_index).max();
        statuses.map(|status| status.applied_index).min() == commit
    };
    let wait = async {
        while !is_applied(&client.statuses().await) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    // Without a leader they may never get there.
    let _ = tokio::time::timeout(Duration::from_secs(5), wait).await;
}

/// Returns a table that fits 80 columns. `--json` has all fields.
fn table(reports: &[Report], unseen: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["node", "address", "role", "term", "commit", "lag", "records", "sync p99"]);
    let leader = leader_of(reports);
    for (address, report) in reports {
        match report {
            Ok(status) => {
                let progress = leader
                    .and_then(|leader| leader.peers.iter().find(|peer| peer.id == status.node));
                let lag = match progress.and_then(|peer| peer.lag) {
                    Some(lag) => lag.to_string(),
                    None if status.role == "leader" => "0".to_owned(),
                    None => "?".to_owned(),
                };
                let sync = Duration::from_micros(status.sync_p99_us);
                table.add_row([
                    Cell::new(format!("n{}", status.node)),
                    Cell::new(address),
                    role_cell(&status.role),
                    Cell::new(status.term),
                    Cell::new(status.commit_index),
                    Cell::new(lag),
                    Cell::new(
                        status
                            .totals
                            .map_or(status.next_seq.saturating_sub(status.first_seq), |totals| {
                                totals.records
                            }),
                    ),
                    Cell::new(format!("{:.2} ms", sync.as_secs_f64() * 1e3)),
                ]);
            }
            Err(_) => {
                let name = Cell::new(name_of(address, reports));
                let role = if unseen.contains(&address.as_str()) { "unseen" } else { "down" };
                table.add_row([name, Cell::new(address), role_cell(role)]);
            }
        }
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table
}

/// Returns a role. On a terminal, it has a color if a person should notice it.
fn role_cell(role: &str) -> Cell {
    let color = match role {
        "leader" => Color::Green,
        "down" | "fenced" => Color::Red,
        "quarantined" => Color::Yellow,
        _ => return Cell::new(role),
    };
    if output::has_colors(&std::io::stdout()) { Cell::new(role).fg(color) } else { Cell::new(role) }
}

/// Returns the name of a node that does not answer, as far as the other nodes know its address.
fn name_of(address: &str, reports: &[Report]) -> String {
    let known = reports.iter().filter_map(|(_, report)| report.as_ref().ok());
    let mut peers = known.flat_map(|status| &status.peers);
    let peer = peers.find(|peer| peer.client_address == address);
    peer.map_or_else(|| "?".to_owned(), |peer| format!("n{}", peer.id))
}

/// Prints a description of the cluster's state. The exit code is the level of its problems.
pub(crate) async fn explain(nodes: Nodes, json: bool) -> anyhow::Result<u8> {
    let client = open(&nodes)?;
    let said = explained::explain(&reports_of(&client).await?);
    let level = u8::try_from(said.level).unwrap_or(3);
    let (value, text) = in_words(&said)?;
    if json { output::line(value.to_string()) } else { output::line(text) }?;
    Ok(level)
}

/// Returns a description of the cluster's state, as JSON and as text.
pub(crate) fn explain_of(reports: &[Report]) -> anyhow::Result<(Value, String)> {
    in_words(&explained::explain(reports))
}

fn in_words(said: &v1::ExplainResponse) -> anyhow::Result<(Value, String)> {
    let findings = said.findings.iter().map(|finding| format!("\n- {finding}"));
    let mut text: String = std::iter::once(said.summary.clone()).chain(findings).collect();
    if !said.lacks.is_empty() {
        text.push_str("\nFor production, it still lacks:");
        text.extend(said.lacks.iter().map(|lack| format!("\n- {lack}")));
    }
    Ok((serde_json::to_value(said)?, output::wrapped(&text, &std::io::stdout())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_fits_80_columns() {
        let status = v1::StatusResponse {
            node: 1,
            role: "pre-candidate".to_owned(),
            term: 1234,
            commit_index: 12_345_678,
            first_seq: 1,
            next_seq: 12_345_678,
            sync_p99_us: 12_340,
            lab_faults: vec!["its election timer is frozen".to_owned()],
            lab_remedies: vec!["thaw all.timers".to_owned()],
            peers: vec![v1::PeerStatus {
                id: 2,
                client_address: "10.0.0.2:7101".to_owned(),
                ..v1::PeerStatus::default()
            }],
            ..v1::StatusResponse::default()
        };
        let reports = [
            ("10.0.0.1:7101".to_owned(), Ok(status)),
            ("10.0.0.2:7101".to_owned(), Err("connection refused".to_owned())),
        ];
        let (_, text) = status_of(&reports);
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        assert!(
            text.contains("is frozen.\n  At the lab's prompt, enter `thaw all.timers`."),
            "{text}"
        );
        assert!(text.contains("\nn2    10.0.0.2:7101  down"), "{text}");
        assert!(text.contains("10.0.0.2:7101 does not answer: connection refused"), "{text}");
    }
}
