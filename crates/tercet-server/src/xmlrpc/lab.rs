//! The XML-RPC methods that stage failures. They exist only with `--lab`, and need the lab's token.

use std::time::Duration;

use axum::http::HeaderMap;
use dxr::{Fault, Value};
use tercet_client::{ApiError, Reason};
use tercet_raft::NodeId;
use tercet_replica::LabInput;
use tercet_replica::gate::GateChange;

use super::{Method, bad_params, fault_of, positive, takes_nothing, text};
use crate::lab::LabAction;
use crate::security::Right;
use crate::service::Context;

/// The longest heartbeat interval, in seconds: a day.
const HEARTBEAT_MAX_S: f64 = 86_400.0;

pub(crate) static METHODS: [Method; 8] = [
    Method {
        name: "SetHeartbeatInterval",
        signatures: &["string int", "string double"],
        help: "SetHeartbeatInterval(seconds): how far apart the heartbeats of this node are for as \
               long as it leads now; 0: as configured. A fault NOT_LEADER if it does not lead.",
        right: Right::Operate,
        call: |context, params| Box::pin(set_heartbeat_interval(context, params)),
    },
    Method {
        name: "SimulateReplicationFailure",
        signatures: &["string boolean"],
        help: "SimulateReplicationFailure(fails): with true, all that this node sends to the others \
               is lost; with false, nothing is any more.",
        right: Right::Operate,
        call: |context, params| Box::pin(simulate_replication_failure(context, params)),
    },
    Method {
        name: "DeleteLogFile",
        signatures: &["string"],
        help: "DeleteLogFile(): deletes the files of this node's log while it runs.",
        right: Right::Operate,
        call: |context, params| Box::pin(delete_log_file(context, params)),
    },
    Method {
        name: "RestartElection",
        signatures: &["string"],
        help: "RestartElection(): this node's election timer fires now.",
        right: Right::Operate,
        call: |context, params| Box::pin(restart_election(context, params)),
    },
    Method {
        name: "FreezeElectionTimer",
        signatures: &["string boolean"],
        help: "FreezeElectionTimer(frozen): with true, this node's election timer stands still; with \
               false, it runs again.",
        right: Right::Operate,
        call: |context, params| Box::pin(freeze_election_timer(context, params)),
    },
    Method {
        name: "CutLink",
        signatures: &["string int"],
        help: "CutLink(node): all that this node sends to that one is lost, until \
               SimulateReplicationFailure(false).",
        right: Right::Operate,
        call: |context, params| Box::pin(cut_link(context, params)),
    },
    Method {
        name: "TransferLeadership",
        signatures: &["string"],
        help: "TransferLeadership(): the leader hands over to another node.",
        right: Right::Operate,
        call: |context, params| Box::pin(transfer_leadership(context, params)),
    },
    Method {
        name: "CrashNode",
        signatures: &["string"],
        help: "CrashNode(): this node's process ends at once, so the call gets no answer.",
        right: Right::Operate,
        call: |context, params| Box::pin(crash_node(context, params)),
    },
];

/// Returns the lab's methods that this node offers.
pub(crate) fn methods(context: &Context) -> &'static [Method] {
    if context.node.lab.is_some() { &METHODS } else { &[] }
}

/// Refuses a call of one of the lab's methods that lacks the token.
pub(crate) fn check_token(context: &Context, headers: &HeaderMap, name: &str) -> Result<(), Fault> {
    let given = headers.get(crate::lab::TOKEN).map_or(&[][..], |value| value.as_bytes());
    let is_allowed = context.node.lab.as_ref().is_some_and(|access| access.allows(given));
    if !is_allowed && METHODS.iter().any(|method| method.name == name) {
        let why = "this node's lab asks for its token, which XML-RPC has no place for: send it as \
                   the HTTP header lab-token, or use the gRPC service tercet.v1.Lab";
        return Err(fault_of(&ApiError::new(Reason::Invalid, why)));
    }
    Ok(())
}

/// Lets the driver carry out an action of the lab, and returns the sentence `done`.
async fn interfere(context: &Context, action: LabAction, done: &str) -> Result<Value, Fault> {
    context.node.interfere(action).await.map_err(|error| fault_of(&error))?;
    Ok(text(done))
}

async fn set_heartbeat_interval(context: Context, params: Vec<Value>) -> Result<Value, Fault> {
    let seconds = match params.as_slice() {
        [Value::Integer(seconds)] => f64::from(*seconds),
        [Value::Double(seconds)] => *seconds,
        _ => f64::NAN,
    };
    if !(0.0..=HEARTBEAT_MAX_S).contains(&seconds) {
        return Err(bad_params("SetHeartbeatInterval takes a number of seconds, from 0 to 86400"));
    }
    let status = context.node.status().await.map_err(|error| fault_of(&error))?;
    if status.role != "leader" {
        let why = match status.leader {
            Some(leader) => format!("only a leader sends heartbeats: that is node {leader}"),
            None => "only a leader sends heartbeats, and none is known".to_owned(),
        };
        return Err(fault_of(&ApiError::new(Reason::NotLeader, why)));
    }
    // More than one heartbeat per millisecond would only keep the node busy.
    let interval = Duration::from_secs_f64(seconds).max(Duration::from_millis(1));
    let interval = (seconds > 0.0).then_some(interval);
    let action = LabInput::SetHeartbeatInterval { interval, until_stepdown: true };
    let done = match interval {
        Some(_) => format!("The heartbeat interval is {seconds} s until this node steps down."),
        None => "The heartbeat interval is as configured.".to_owned(),
    };
    interfere(&context, LabAction::Replica(action), &done).await
}

async fn simulate_replication_failure(
    context: Context,
    params: Vec<Value>,
) -> Result<Value, Fault> {
    let [Value::Boolean(fails)] = params.as_slice() else {
        return Err(bad_params("SimulateReplicationFailure takes a boolean"));
    };
    if !fails {
        let done = "This node's messages arrive again.";
        return interfere(&context, LabAction::Gate(GateChange::Heal), done).await;
    }
    let status = context.node.status().await.map_err(|error| fault_of(&error))?;
    let slots = status.peers.iter().filter_map(|peer| u8::try_from(peer.id).ok());
    for peer in slots.filter_map(NodeId::new) {
        interfere(&context, LabAction::Gate(GateChange::Cut(peer)), "").await?;
    }
    Ok(text("All that this node sends to the others is lost now."))
}

async fn delete_log_file(context: Context, params: Vec<Value>) -> Result<Value, Fault> {
    takes_nothing(&params)?;
    let done = "The files of this node's log are deleted: it loses its state and rejoins.";
    interfere(&context, LabAction::DeleteLog, done).await
}

async fn restart_election(context: Context, params: Vec<Value>) -> Result<Value, Fault> {
    takes_nothing(&params)?;
    let status = context.node.status().await.map_err(|error| fault_of(&error))?;
    if !matches!(status.role.as_str(), "follower" | "pre-candidate" | "candidate") {
        let why = match status.role.as_str() {
            "leader" => "this node leads, so no election timer runs here: ask a follower",
            _ => "this node may not vote, so no election timer runs here: ask another one",
        };
        return Err(fault_of(&ApiError::new(Reason::Invalid, why)));
    }
    let done = "The election timer of this node has fired.";
    interfere(&context, LabAction::Replica(LabInput::Campaign), done).await
}

async fn freeze_election_timer(context: Context, params: Vec<Value>) -> Result<Value, Fault> {
    let [Value::Boolean(frozen)] = *params.as_slice() else {
        return Err(bad_params("FreezeElectionTimer takes a boolean"));
    };
    let state = if frozen { "stands still" } else { "runs again" };
    let action = LabAction::Replica(LabInput::FreezeElectionTimer { frozen });
    interfere(&context, action, &format!("The election timer of this node {state}.")).await
}

async fn cut_link(context: Context, params: Vec<Value>) -> Result<Value, Fault> {
    let status = context.node.status().await.map_err(|error| fault_of(&error))?;
    let number = if let [number] = params.as_slice() { positive(number) } else { None };
    let peer = status.peers.iter().find(|peer| Some(u64::from(peer.id)) == number);
    let Some(peer) = peer.and_then(|peer| NodeId::new(u8::try_from(peer.id).ok()?)) else {
        return Err(bad_params("CutLink takes the number of another node"));
    };
    let done = format!("All that this node sends to {peer} is lost now.");
    interfere(&context, LabAction::Gate(GateChange::Cut(peer)), &done).await
}

async fn transfer_leadership(context: Context, params: Vec<Value>) -> Result<Value, Fault> {
    takes_nothing(&params)?;
    let leader = context.node.transfer(None).await.map_err(|error| fault_of(&error))?;
    Ok(text(&format!("n{leader} leads now.")))
}

async fn crash_node(context: Context, params: Vec<Value>) -> Result<Value, Fault> {
    takes_nothing(&params)?;
    interfere(&context, LabAction::Crash, "").await
}
