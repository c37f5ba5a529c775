//! `tercet members` and `tercet member`.

use comfy_table::{Table, presets};
use serde_json::json;
use tercet_client::v1;
use tercet_client::v1::change_member_request::Change;

use super::args::{MemberAt, MemberCommand, MembersArgs};
use crate::cli::connect::open;
use crate::output::{self, Failure, api_failure, change_failure};

/// Prints the members, and what an operator may have to do about them.
pub(crate) async fn show(args: MembersArgs, json: bool) -> anyhow::Result<u8> {
    let client = open(&args.nodes)?;
    let mut members = client.members().await.map_err(|error| api_failure(&error))?;
    if members.members.is_empty() && !json {
        let why = "no node that answers knows the members: `tercet explain` says why";
        return Err(Failure::new(3, why).into());
    }
    if args.toml {
        // A file must name where a machine is, even if the log still has its old address.
        for status in
            client.statuses_of_members().await.into_iter().filter_map(|(_, status)| status.ok())
        {
            let own =
                members.members.iter_mut().find(|member| member.incarnation == status.incarnation);
            if let Some(own) = own.filter(|_| !status.peer_address.is_empty()) {
                own.peer_address = status.peer_address;
            }
        }
        let entry = |member: &v1::Member| {
            let entry = toml_entry(member);
            if member.state == "learner" {
                format!("# a learner: it has no vote\n{entry}")
            } else {
                entry
            }
        };
        let id = Some(&members.origin_id).filter(|id| !id.is_empty());
        let id = id.map(|id| format!("[cluster]\nid = \"{id}\"\n"));
        let entries: Vec<String> =
            id.into_iter().chain(members.members.iter().map(entry)).collect();
        output::line(entries.join("\n").trim_end())?;
    } else if json {
        output::line(json!(members).to_string())?;
    } else {
        output::line(text_of(&members))?;
    }
    Ok(0)
}

/// Returns a member's entry in a configuration file.
pub(crate) fn toml_entry(member: &v1::Member) -> String {
    let mut text =
        format!("[[cluster.node]]\nid = {}\npeer = \"{}\"\n", member.id, member.peer_address);
    for (key, address) in [("client", &member.client_address), ("kafka", &member.kafka_address)] {
        if !address.is_empty() {
            text.push_str(&format!("{key} = \"{address}\"\n"));
        }
    }
    text
}

pub(crate) fn text_of(members: &v1::MembersResponse) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["node", "state", "peer address", "clients", "lag", "directory"]);
    for member in &members.members {
        let leads = members.leader == Some(member.id);
        let or = |text: &str, other: &str| if text.is_empty() { other } else { text }.to_owned();
        table.add_row([
            format!("n{}", member.id),
            if leads { "leader".to_owned() } else { member.state.clone() },
            or(&member.peer_address, "?"),
            or(&member.client_address, "?"),
            member.lag.map_or("?".to_owned(), |lag| lag.to_string()),
            or(member.incarnation.get(..8).unwrap_or_default(), "-"),
        ]);
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    let mut text = table.trim_fmt();
    for member in &members.members {
        let (id, at) = (member.id, &member.peer_address);
        match member.state.as_str() {
            "vacant" => text.push_str(&format!(
                "\nn{id} waits for its new machine at {at}: start the node there with an empty directory"
            )),
            "joining" if !member.reachable => text.push_str(&format!(
                "\nn{id} joins, and is not connected: start the node at {at} with an empty directory"
            )),
            "joining" => text.push_str(&format!("\nn{id} joins, and votes when it has the whole log")),
_ if !member.reachable => text.push_str(&format!("\nn{id} is not connected: see tercet explain")),
            _ => {}
        }
    }
    text
}

/// Changes a member, and says what happens next.
pub(crate) async fn change(command: MemberCommand, json: bool) -> anyhow::Result<u8> {
    let of = |change: Change, at: &MemberAt| v1::ChangeMemberRequest {
        change: change.into(),
        id: at.node,
        peer_address: at.peer.clone(),
        ..v1::ChangeMemberRequest::default()
    };
    let (nodes, request, said) = match command {
        MemberCommand::Add { at, learner } => {
            let what = if learner { "gets the log" } else { "votes when it has the whole log" };
            let said = format!(
                "n{} is a member, and {what}: start it with an empty directory, if it does not run yet",
                at.node
            );
            let request = v1::ChangeMemberRequest { learner, ..of(Change::Add, &at) };
            (at.nodes, request, said)
        }
        MemberCommand::Replace { at, yes } => {
            let said = format!(
                "n{} lives at {} now: start it there with an empty directory, if it does not run yet",
                at.node, at.peer
            );
            let request =
                v1::ChangeMemberRequest { even_if_alive: yes, ..of(Change::Replace, &at) };
            (at.nodes, request, said)
        }
        MemberCommand::Move { at } => {
            let said = format!("n{} lives at {} now", at.node, at.peer);
            let request = of(Change::Move, &at);
            (at.nodes, request, said)
        }
        MemberCommand::Remove { node, nodes } => {
            let request = v1::ChangeMemberRequest {
                change: Change::Remove.into(),
                id: node,
                ..v1::ChangeMemberRequest::default()
            };
            (nodes, request, format!("n{node} is no member any more: its node ends by itself"))
        }
    };
    let client = open(&nodes)?;
    client.change_member(request.clone()).await.map_err(|error| change_failure(&error))?;
    output::line(if json { json!({ "node": request.id }).to_string() } else { said })?;
    Ok(0)
}
