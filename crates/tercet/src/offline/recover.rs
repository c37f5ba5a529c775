//! `tercet recover`: recovers a cluster from the directory of one node, after a majority of the
//! nodes or all copies of an entry are lost (docs/internals/rejoin.md). It shows what will be lost,
//! and asks for confirmation.

use std::io::{BufRead as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde_json::json;
use tercet_backup::describe as describe_records;
use tercet_raft::{Incarnation, NodeId, NodeSet, SlotState};
use tercet_replica::{Identity, IdentityState, RecoverError, Survey, recover_without, survey};
use tercet_streams::StreamLoss;
use tercet_wal::{FileDisk, WalOptions};

use super::inspect::describe_members;
use crate::output::{self, Failure};

pub(crate) fn run(
    from: &Path,
    without: &[u32],
    accept_loss: bool,
    yes: bool,
    json: bool,
) -> anyhow::Result<u8> {
    let mut disk = open(from)?;
    let refused = |error: RecoverError| Failure::new(1, format!("{}: {error}", from.display()));
    let without: NodeSet =
        without.iter().filter_map(|slot| NodeId::new(u8::try_from(*slot).ok()?)).collect();
    let found = match survey(&mut disk, WalOptions::default()) {
        // Only the list of those who are left out is to change.
        Err(RecoverError::Already { .. }) if !without.is_empty() => None,
        found => Some(found.map_err(refused)?),
    };
    let own = Identity::load_from(from)?;
    let is_other = |node| match &found {
        Some(found) => found.members.iter().any(|member| member.node == node),
        None => own.plan.members.contains(node),
    };
    if let Some(node) = without.iter().find(|node| *node == own.node || !is_other(*node)) {
        return Err(
            Failure::new(2, format!("--without: {node} is no other member of this log")).into()
        );
    }
    for line in found.iter().filter(|_| !json).flat_map(|found| describe(found, without)) {
        output::line(line)?;
    }
    if !accept_loss {
        return Err(Failure::new(
            2,
            "nothing was changed. A recovery can lose what was acknowledged: if a majority may still \
             come back, start it instead. To go on from this directory, say --accept-loss",
        )
        .into());
    }
    if !yes && !is_wanted(&own.cluster_name)? {
        return Err(Failure::new(1, "nothing was changed").into());
    }
    let incarnation = Incarnation(tercet_server::random_u128());
    let identity =
        recover_without(&mut disk, WalOptions::default(), incarnation, without).map_err(refused)?;
    let (number, id) = (identity.generation.number, identity.generation.origin.unwrap_or_default());
    if json {
        let mut value = json!({
            "node": identity.node.slot(), "cluster_name": identity.cluster_name,
            "generation": number, "origin_id": format!("{id:032x}"),
        });
        if let Some(Survey {
            hard_state,
            last,
            last_seq,
            committed_seq,
            members,
            losses,
            damage,
            ..
        }) = found
        {
            let loss = |StreamLoss { stream, had, kept }: &StreamLoss| {
                json!({
                    "stream": stream.as_str(), "had_first_seq": had.start, "had_next_seq": had.end,
                    "first_seq": kept.start, "next_seq": kept.end,
                })
            };
            value["stream_losses"] = losses.iter().map(loss).collect();
            value["damage"] = damage.into();
            value["term"] = hard_state.term.into();
            value["last_index"] = last.index.0.into();
            value["last_seq"] = last_seq.into();
            value["committed_seq"] = committed_seq.into();
            value["members"] = members.iter().map(|member| member.node.slot()).collect();
        }
        output::line(value.to_string())?;
    } else if identity.plan.members.is_empty() {
        output::line(format!(
            "\ndone: {} holds the log of generation {number}. Start it.",
            identity.node
        ))?;
    } else {
        let names: Vec<String> =
            identity.plan.without.iter().map(|node| node.to_string()).collect();
        if !names.is_empty() {
            output::line(format!("\nleft out: {}", names.join(", ")))?;
        }
        output::line(format!(
            "\ndone: {node} holds the log of generation {number}. Next:\n\
             1. List in all files each member that goes on, with its present address.\n\
             2. Start {node}, and then the others. The generation begins when all of them have met, and needs no \
             `tercet form`.\n\
             Nodes of `tercet node` have no files, and need only step 2.",
            node = identity.node
        ))?;
    }
    Ok(0)
}

fn open(from: &Path) -> anyhow::Result<FileDisk> {
    // `FileDisk::open` would create a directory that does not exist.
    std::fs::metadata(from.join("identity"))
        .with_context(|| format!("{}: this is not the directory of a node", from.display()))?;
    FileDisk::open(PathBuf::from(from)).with_context(|| {
        format!("{}: a directory is recovered while its node does not run", from.display())
    })
}

/// Describes the contents of the directory, and the consequences of a recovery from it.
fn describe(found: &Survey, without: NodeSet) -> Vec<String> {
    let Survey {
        identity,
        hard_state,
        last,
        last_seq,
        committed_seq,
        members,
        has_streams,
        losses,
        damage,
        is_from_lost,
    } = found;
    let (node, number) = (identity.node, identity.generation.number.max(1));
    let vote = hard_state.vote.map_or("nobody".to_owned(), |vote| format!("n{vote}"));
    let others =
        members.iter().filter(|member| member.node != node && !without.contains(member.node));
    let learners = others.clone().filter(|member| member.state == SlotState::Learner);
    let learners: Vec<String> = learners.map(|member| member.node.to_string()).collect();
    let others: Vec<String> = others.map(|member| member.node.to_string()).collect();
    let of = if *has_streams { " of the stream default" } else { "" };
    let mut lines = vec![
        format!("node         {node} of \"{}\", generation {number}", identity.cluster_name),
        format!("term         {}, voted for {vote}", hard_state.term),
        format!("members      {}", describe_members(members)),
        format!("log          up to entry {}, which is of term {}", last.index, last.term),
        format!("records      {last_seq}{of}, of which {committed_seq} are known to be committed"),
    ];
    lines.extend(damage.iter().map(|damage| format!("damage       {damage}")));
    if *is_from_lost {
        lines.push(
            "state        lost once, and nothing received since: this is the old log, from lost/"
                .to_owned(),
        );
    } else if identity.state == IdentityState::Quarantined {
        lines.push(
            "state        lost once: it holds what a leader has sent it since, and may lack much"
                .to_owned(),
        );
    }
    lines.push(String::new());
    lines.push(format!("If this log goes on as generation {}:", number + 1));
    if damage.is_some() {
        lines.push(format!(
            "- it is CUT after entry {}, at the damage. To keep the bytes after it, copy the directory first;",
            last.index
        ));
    }
    if committed_seq < last_seq {
        lines.push(format!(
            "- records {} to {last_seq} stay, whether they were acknowledged or not;",
            committed_seq + 1
        ));
    }
    lines.push(format!(
        "- whatever was acknowledged after record {last_seq}{of} is gone for good, and its numbers are \
         given to other records;"
    ));
    if *has_streams {
        lines.push(format!(
            "- so is what named streams and positions got after entry {}; tercet inspect lists what they have;",
            last.index
        ));
    }
    if !losses.is_empty() {
        let why = match damage {
            Some(_) => {
                "cleaning has moved them behind the damage. If the cluster still starts, it loses less \
                 by the deletions that tercet explain names"
            }
            None => "this node was still receiving their copies",
        };
        lines.push(format!(
            "- OLD records are gone, too, because {why}. Another directory or a backup may have them:"
        ));
    }
    lines.extend(losses.iter().map(|StreamLoss { stream, had, kept }| {
        format!(
            "    stream {stream} had {}, and keeps {}; its next record gets the number {}",
            describe_records(had),
            describe_records(kept),
            kept.end
        )
    }));
    if !others.is_empty() {
        lines.push(format!( "- the others ({}) take part as new nodes: what their directories hold is moved to lost/, unless it is more \
         than what is here. Such a node waits until you have moved its directory away. If a majority \
         of them still has a leader that commits, nothing begins, and it is this log that goes to lost/.",
        others.join(", ") ));
    }
    if members.iter().any(|member| member.node == node && member.state == SlotState::Learner) {
        lines.push(format!("- {node}, a learner so far, becomes a voter: only its log can lead."));
    }
    if !learners.is_empty() {
        lines.push(format!(
            "- the learners ({}) must agree, but get no vote: add them again afterwards (tercet member add --learner).",
            learners.join(", ")
        ));
    }
    if !without.is_empty() {
        let names: Vec<String> = without.iter().map(|node| node.to_string()).collect();
        lines.push(format!(
            "- those left out ({}) are not asked, and are no members any more.",
            names.join(", ")
        ));
    }
    if members.len() == 1 {
        return lines;
    }
    lines.push(
        "Compare first: of the directories that are left, the one with the highest term of its last \
         entry, and among those with the highest number of it, has lost least."
            .to_owned(),
    );
    lines
}

/// Asks for confirmation. Returns whether the answer was the name of the cluster.
fn is_wanted(name: &str) -> anyhow::Result<bool> {
    let mut err = std::io::stderr().lock();
    write!(err, "\nType the cluster's name to go on: ")?;
    err.flush()?;
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer)?;
    Ok(answer.trim() == name)
}
