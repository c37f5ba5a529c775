//! An agent of the lab: it runs nodes on this machine for a scenario that runs on another one.
//!
//! An agent has one run at a time. It ends the run when its caller has been silent for too long.
//! Every call needs the lab's token.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tercet_client::v1;
use tercet_client::v1::lab_agent_server::{LabAgent, LabAgentServer};
use tercet_lab::backend::{Done, WorldError};
use tercet_raft::NodeId;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use crate::lab_nodes::{LabNodes, NodeProcesses as _, Order};
use crate::processes::Plan;
use crate::real::TOKEN;

/// The name of the clusters that agents run.
const CLUSTER: &str = "lab";

/// The longest pause between two checks whether the caller is still there.
const LOOK: Duration = Duration::from_secs(1);
/// The largest length of a run's name.
const RUN_NAME_MAX: usize = 64;
/// The smallest length of the token if other machines can reach the agent.
const TOKEN_MIN: usize = 8;
/// The arguments that a caller may pass to a node. None of them names a file or an address.
const ARGUMENTS: [&str; 6] = [
    "--lab-profile",
    "--lab-broken-rules",
    "--lab-gate",
    "--lab-frozen-timers",
    "--heartbeat",
    "--election",
];

/// The reason why an agent cannot run.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// The token is too short for an address that other machines can reach.
    #[error(
        "an agent lets anyone who can reach {0} start and kill nodes here: listen on 127.0.0.1, or set \
         TERCET_LAB_TOKEN to a secret of {TOKEN_MIN} characters at least"
    )]
    NoToken(SocketAddr),
    /// The agent cannot listen on this address.
    #[error("{0} cannot be listened on: {1}")]
    Listen(SocketAddr, String),
    /// The directory cannot be created or opened.
    #[error("{0}: {1}")]
    Dir(PathBuf, std::io::Error),
    /// The service failed.
    #[error("the agent ended: {0}")]
    Service(#[from] tonic::transport::Error),
}

/// The options of an agent.
#[derive(Clone, Debug)]
pub struct AgentOptions {
    /// The `tercet` program, which runs as a node.
    pub program: PathBuf,
    /// The address on which the agent listens for callers.
    pub listen: SocketAddr,
    /// The directory that holds those of all runs.
    pub dir: PathBuf,
    /// The secret that callers must send.
    pub token: String,
    /// The longest time without a call. After it, the agent stops the nodes of the run.
    pub silence: Duration,
}

/// Runs an agent. It serves until it fails.
///
/// `on_ready` is called with the address as soon as callers can connect.
///
/// # Errors
/// The agent cannot start, or its service failed.
pub async fn serve_agent(
    options: AgentOptions,
    on_ready: impl FnOnce(SocketAddr) + Send,
) -> Result<(), AgentError> {
    let AgentOptions { program, listen, dir, token, silence } = options;
    if !listen.ip().is_loopback() && token.len() < TOKEN_MIN {
        return Err(AgentError::NoToken(listen));
    }
    fs::create_dir_all(&dir).map_err(|error| AgentError::Dir(dir.clone(), error))?;
    let dir = dir.canonicalize().map_err(|error| AgentError::Dir(dir, error))?;
    let incoming =
        TcpIncoming::bind(listen).map_err(|error| AgentError::Listen(listen, error.to_string()))?;
    let address =
        incoming.local_addr().map_err(|error| AgentError::Listen(listen, error.to_string()))?;
    let shared = Arc::new(Mutex::new(State { run: None, made: BTreeSet::new() }));
    tokio::spawn(end_silent(Arc::clone(&shared), silence));
    let agent = Agent { program, dir, shared };
    let check = move |request: Request<()>| -> Result<Request<()>, Status> {
        let given = request.metadata().get(TOKEN).map_or(&[][..], |value| value.as_bytes());
        if is_same(token.as_bytes(), given) {
            return Ok(request);
        }
        Err(Status::unauthenticated("the lab's token is missing or wrong"))
    };
    on_ready(address);
    tonic::transport::Server::builder()
        .add_service(LabAgentServer::with_interceptor(agent, check))
        .serve_with_incoming(incoming.with_nodelay(Some(true)))
        .await?;
    Ok(())
}

/// Compares two tokens. The time for it does not depend on where they differ.
fn is_same(token: &[u8], given: &[u8]) -> bool {
    let differ = token.iter().zip(given).fold(0, |differ, (a, b)| differ | (a ^ b));
    token.len() == given.len() && differ == 0
}

/// Checks the name of a run. A directory gets the same name, so it must not lead to another place.
fn check_run_name(name: &str) -> Done {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if name.is_empty() || name.len() > RUN_NAME_MAX {
        return Err(WorldError(format!("a run's name has 1 to {RUN_NAME_MAX} characters")));
    }
    if name.starts_with('.') || !name.chars().all(is_plain) {
        return Err(WorldError(format!(
            "{name:?} is not the name of a run: letters, digits, - _ and . make one, and no . begins it"
        )));
    }
    Ok(())
}

/// Checks that a caller may pass this argument to a node.
fn check_argument(argument: &str) -> Done {
    let name = argument.split_once('=').map_or(argument, |(name, _)| name);
    if ARGUMENTS.contains(&name) {
        return Ok(());
    }
    Err(WorldError(format!("{argument:?} is not an argument that a run may set")))
}

#[derive(Debug)]
struct Run {
    name: String,
    nodes: LabNodes,
    /// The time of the caller's last call.
    heard: Instant,
}

#[derive(Debug)]
struct State {
    run: Option<Run>,
    /// The runs whose directories this agent created. It deletes no others.
    made: BTreeSet<String>,
}

type Shared = Arc<Mutex<State>>;

fn lock(shared: &Shared) -> MutexGuard<'_, State> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Ends a run when its caller has been silent for too long.
async fn end_silent(shared: Shared, silence: Duration) {
    loop {
        tokio::time::sleep(LOOK.min(silence / 4)).await;
        let shared = Arc::clone(&shared);
        let end = move || {
            let mut state = lock(&shared);
            if state.run.as_ref().is_some_and(|run| run.heard.elapsed() > silence)
                && let Some(mut run) = state.run.take()
            {
                run.nodes.stop_all();
            }
        };
        // If this panics, the run is dropped, and its nodes are killed.
        let _ = tokio::task::spawn_blocking(end).await;
    }
}

#[derive(Debug)]
struct Agent {
    program: PathBuf,
    dir: PathBuf,
    shared: Shared,
}

impl Agent {
    /// Runs a blocking action on the state of the agent, on a thread for such actions.
    async fn blocking<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut State) -> Done<T> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        let shared = Arc::clone(&self.shared);
        let task = tokio::task::spawn_blocking(move || act(&mut lock(&shared)));
        let answer = task.await.map_err(|error| Status::internal(error.to_string()))?;
        answer.map(Response::new).map_err(|error| Status::failed_precondition(error.0))
    }
}

/// Returns the nodes of a run, and the id of the node with this number. This counts as a sign of
/// life of the caller.
fn find<'a>(state: &'a mut State, run: &str, node: u32) -> Done<(&'a mut LabNodes, NodeId)> {
    let found = state.run.as_mut().filter(|found| found.name == run);
    let found = found.ok_or_else(|| WorldError(format!("the run {run} has ended here")))?;
    found.heard = Instant::now();
    let count = found.nodes.addresses().len();
    let slot = u8::try_from(node).ok().filter(|slot| usize::from(*slot) <= count);
    let node = slot
        .and_then(NodeId::new)
        .ok_or_else(|| WorldError(format!("the run {run} has no node {node}")))?;
    Ok((&mut found.nodes, node))
}

fn begin(state: &mut State, program: PathBuf, dir: PathBuf, asked: v1::AgentBeginRequest) -> Done {
    let v1::AgentBeginRequest { run: name, nodes, spares } = asked;
    check_run_name(&name)?;
    if let Some(run) = &state.run {
        return Err(WorldError(format!(
            "it runs {} already, one run at a time: try again when that has ended",
            run.name
        )));
    }
    if nodes.is_empty() || nodes.len() > 7 {
        return Err(WorldError(format!("a cluster has 1 to 7 nodes, not {}", nodes.len())));
    }
    let (clients, peers): (Vec<_>, Vec<_>) =
        nodes.into_iter().map(|node| (node.client, node.peer)).unzip();
    if let Some(wrong) =
        clients.iter().chain(&peers).find(|address| address.parse::<SocketAddr>().is_err())
    {
        return Err(WorldError(format!("{wrong:?} is not an address such as 10.0.0.4:7101")));
    }
    let dir = dir.join(&name);
    fs::create_dir(&dir).map_err(|error| WorldError(format!("{}: {error}", dir.display())))?;
    state.made.insert(name.clone());
    let founders = peers.len().saturating_sub(spares as usize);
    let plan =
        Plan { program, dir, clients, peers, kafka: Vec::new(), arguments: Vec::new(), founders };
    state.run = Some(Run { name, nodes: LabNodes::new(plan, CLUSTER)?, heard: Instant::now() });
    Ok(())
}

#[tonic::async_trait]
impl LabAgent for Agent {
    async fn begin(
        &self,
        request: Request<v1::AgentBeginRequest>,
    ) -> Result<Response<v1::AgentBeginResponse>, Status> {
        let asked = request.into_inner();
        let (program, dir) = (self.program.clone(), self.dir.clone());
        self.blocking(move |state| {
            begin(state, program, dir, asked)?;
            Ok(v1::AgentBeginResponse {})
        })
        .await
    }

    async fn execute(
        &self,
        request: Request<v1::AgentExecuteRequest>,
    ) -> Result<Response<v1::AgentExecuteResponse>, Status> {
        let v1::AgentExecuteRequest { run, node, order } = request.into_inner();
        let order = order.ok_or_else(|| Status::invalid_argument("the order is missing"))?;
        self.blocking(move |state| {
            let (nodes, node) = find(state, &run, node)?;
            if let Order::Start(start) = &order {
                start.arguments.iter().try_for_each(|argument| check_argument(argument))?;
            }
            nodes.execute(node, order)?;
            Ok(v1::AgentExecuteResponse {})
        })
        .await
    }

    async fn report(
        &self,
        request: Request<v1::AgentReportRequest>,
    ) -> Result<Response<v1::AgentReportResponse>, Status> {
        let v1::AgentReportRequest { run, node } = request.into_inner();
        self.blocking(move |state| {
            let (nodes, node) = find(state, &run, node)?;
            let running = nodes.is_running(node);
            let peer_address = nodes.peer_address(node)?;
            Ok(v1::AgentReportResponse { running, peer_address, last_line: nodes.last_line(node) })
        })
        .await
    }

    async fn end(
        &self,
        request: Request<v1::AgentEndRequest>,
    ) -> Result<Response<v1::AgentEndResponse>, Status> {
        let v1::AgentEndRequest { run: name, discard } = request.into_inner();
        let dir = self.dir.clone();
        self.blocking(move |state| {
            if let Some(mut run) = state.run.take_if(|run| run.name == name) {
                run.nodes.stop_all();
            }
            // The agent created this directory itself, so the name does not lead out of `dir`.
            if discard && state.made.remove(&name) {
                let dir = dir.join(&name);
                fs::remove_dir_all(&dir)
                    .map_err(|error| WorldError(format!("{}: {error}", dir.display())))?;
            }
            Ok(v1::AgentEndResponse {})
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_named_plainly() {
        for good in ["run1-1", "a", "1764047628-99-run1.2", "A_b.c"] {
            assert_eq!(check_run_name(good), Ok(()), "{good}");
        }
        let long = "x".repeat(RUN_NAME_MAX + 1);
        for bad in ["", ".", "..", ".a", "a/b", "/a", "../a", "a\\b", "a b", "a\0", "ä", &long] {
            assert!(check_run_name(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn callers_may_not_name_files_and_addresses() {
        for good in ["--lab-gate=cut 2", "--heartbeat=50ms", "--lab-frozen-timers"] {
            assert_eq!(check_argument(good), Ok(()), "{good}");
        }
        for bad in ["--data=/etc", "--config=/etc/passwd", "--listen=0.0.0.0:1", "x", "--lab"] {
            assert!(check_argument(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_directory_is_used_once_and_only_what_was_made_is_deleted() {
        let dir = std::env::temp_dir().join(format!("tercet-agent-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let asked = || v1::AgentBeginRequest {
            spares: 0,
            run: "r".to_owned(),
            nodes: vec![v1::AgentNode {
                client: "127.0.0.1:1".to_owned(),
                peer: "127.0.0.1:2".to_owned(),
            }],
        };
        let mut state = State { run: None, made: BTreeSet::new() };
        let program = PathBuf::from("none");
        begin(&mut state, program.clone(), dir.clone(), asked()).unwrap();
        let busy = begin(&mut state, program.clone(), dir.clone(), asked()).unwrap_err();
        assert!(busy.0.contains("one run at a time"), "{busy}");
        state.run = None;
        assert!(begin(&mut state, program, dir.clone(), asked()).is_err(), "it was used before");
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn only_the_whole_token_is_the_token() {
        assert!(is_same(b"0123456789", b"0123456789"));
        for wrong in [&b""[..], b"0123", b"01234567890", b"0123456788"] {
            assert!(!is_same(b"0123456789", wrong));
        }
    }
}
