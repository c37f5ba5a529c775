//! The nodes of a lab on several machines. An agent on each machine runs them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tercet_client::v1;
use tercet_client::v1::lab_agent_client::LabAgentClient;
use tercet_lab::backend::{Done, WorldError};
use tercet_raft::NodeId;
use tokio::runtime::Runtime;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status};

use crate::lab_nodes::{NodeProcesses, Order};
use crate::real::Token;

/// The timeout for connecting to a machine.
const CONNECT: Duration = Duration::from_secs(3);
/// The timeout of a call to an agent. The agent may wait ten seconds for a node to stop.
const ACT: Duration = Duration::from_secs(20);

/// The place of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Host {
    /// The agent's address, `host:port`.
    pub agent: String,
    /// The address on which the node listens for clients: an IP address and a port.
    pub client: String,
    /// The address on which it listens for its peers: an IP address and a port.
    pub peer: String,
}

/// The agents of the machines on which nodes can run.
#[derive(Clone, Debug)]
pub struct Agents {
    /// The place of each node, from n1 on.
    hosts: Vec<Host>,
    channels: BTreeMap<String, Channel>,
    token: Token,
    runtime: Arc<Runtime>,
}

impl Agents {
    /// Creates the connections to the agents of these nodes, from n1 on. It does not contact them
    /// yet.
    ///
    /// # Errors
    /// An address is invalid, or the token cannot be sent.
    pub fn new(hosts: Vec<Host>) -> Done<Self> {
        let words = |error: &dyn std::fmt::Display| WorldError(error.to_string());
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .map_err(|error| words(&error))?;
        let mut channels = BTreeMap::new();
        for Host { agent, .. } in &hosts {
            let endpoint = Endpoint::from_shared(format!("http://{agent}"))
                .map_err(|error| WorldError(format!("the agent {agent}: {error}")))?
                .connect_timeout(CONNECT)
                .tcp_nodelay(true);
            let _inside = runtime.enter();
            channels.insert(agent.clone(), endpoint.connect_lazy());
        }
        Ok(Self { hosts, channels, token: Token::new()?, runtime: Arc::new(runtime) })
    }

    /// Returns the largest number of nodes that the machines can run.
    pub const fn count(&self) -> usize {
        self.hosts.len()
    }

    /// Sends a request to an agent, and returns its answer.
    fn ask<A, B>(
        &self,
        agent: &str,
        content: A,
        call: impl AsyncFnOnce(
            &mut LabAgentClient<Channel>,
            tonic::Request<A>,
        ) -> Result<Response<B>, Status>,
    ) -> Done<B> {
        let mut client = LabAgentClient::new(self.channels[agent].clone());
        let mut request = self.token.request(content);
        request.set_timeout(ACT);
        let answer = self.runtime.block_on(call(&mut client, request));
        answer.map(Response::into_inner).map_err(|status| self.words(agent, &status))
    }

    /// Converts an agent's error. The result names the agent and its nodes, and says what to do.
    fn words(&self, agent: &str, status: &Status) -> WorldError {
        let mut of = Vec::new();
        for (host, id) in self.hosts.iter().zip(1..) {
            if host.agent == agent {
                of.push(format!("n{id}"));
            }
        }
        let agent = format!("the agent {agent} (of {})", of.join(", "));
        WorldError(match status.code() {
            Code::Unauthenticated => format!(
                "{agent} refuses the token: TERCET_LAB_TOKEN must be the same here as there"
            ),
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => format!(
                "{agent} cannot be reached: is `tercet lab agent` running there, and is the port open?"
            ),
            Code::Unimplemented => format!("{agent} is no agent: start `tercet lab agent` there"),
            Code::Ok
            | Code::Unknown
            | Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::ResourceExhausted
            | Code::FailedPrecondition
            | Code::Aborted
            | Code::OutOfRange
            | Code::Internal
            | Code::DataLoss => format!("{agent}: {}", status.message()),
        })
    }

    /// Ends a run on all machines. With `discard` it also deletes the run's data. An agent that
    /// cannot be reached ends the run by itself.
    pub fn stop(&self, run: &str, discard: bool) {
        for agent in self.channels.keys() {
            let content = v1::AgentEndRequest { run: run.to_owned(), discard };
            let _ = self.ask(agent, content, async |client, request| client.end(request).await);
        }
    }

    /// Begins a run with `nodes` nodes, of which the first `founders` are members. None runs yet.
    ///
    /// # Errors
    /// An agent cannot be reached, refuses the token, or has another run.
    ///
    /// # Panics
    /// There are more nodes than places.
    pub fn begin(&self, run: &str, nodes: u8, founders: u8) -> Done<HostProcesses> {
        assert!(usize::from(nodes) <= self.count(), "{nodes} nodes on {} places", self.count());
        let hosts = &self.hosts[..usize::from(nodes)];
        let processes = HostProcesses {
            agents: self.clone(),
            run: run.to_owned(),
            dir: PathBuf::from(run),
            addresses: hosts.iter().map(|host| host.client.clone()).collect(),
        };
        let asked: BTreeSet<&str> = hosts.iter().map(|host| host.agent.as_str()).collect();
        let place =
            |host: &Host| v1::AgentNode { client: host.client.clone(), peer: host.peer.clone() };
        for agent in asked {
            let content = v1::AgentBeginRequest {
                run: run.to_owned(),
                nodes: hosts.iter().map(place).collect(),
                spares: u32::from(nodes - founders),
            };
            self.ask(agent, content, async |client, request| client.begin(request).await)?;
        }
        Ok(processes)
    }
}

/// The nodes of one cluster on several machines. They stop when this is dropped.
#[derive(Debug)]
pub struct HostProcesses {
    agents: Agents,
    run: String,
    /// The run's directory, relative to that of each agent.
    dir: PathBuf,
    /// The addresses on which the nodes listen for clients.
    addresses: Vec<String>,
}

impl HostProcesses {
    fn agent(&self, node: NodeId) -> &str {
        &self.agents.hosts[usize::from(node.slot()) - 1].agent
    }

    fn report(&self, node: NodeId) -> Done<v1::AgentReportResponse> {
        let content =
            v1::AgentReportRequest { run: self.run.clone(), node: u32::from(node.slot()) };
        let call =
            async |client: &mut LabAgentClient<Channel>, request| client.report(request).await;
        self.agents.ask(self.agent(node), content, call)
    }
}

impl NodeProcesses for HostProcesses {
    fn addresses(&self) -> &[String] {
        &self.addresses
    }

    fn dir(&self) -> &Path {
        &self.dir
    }

    fn execute(&mut self, node: NodeId, order: Order) -> Done {
        let content = v1::AgentExecuteRequest {
            run: self.run.clone(),
            node: u32::from(node.slot()),
            order: Some(order),
        };
        let call =
            async |client: &mut LabAgentClient<Channel>, request| client.execute(request).await;
        self.agents.ask(self.agent(node), content, call).map(drop)
    }

    /// Returns `false` if the agent does not answer. [`Self::last_line`] then gives the reason.
    fn is_running(&mut self, node: NodeId) -> bool {
        self.report(node).is_ok_and(|report| report.running)
    }

    fn last_line(&mut self, node: NodeId) -> String {
        self.report(node).map_or_else(|error| error.0, |report| report.last_line)
    }

    fn peer_address(&self, node: NodeId) -> Done<String> {
        Ok(self.report(node)?.peer_address)
    }

    fn stop_all(&mut self) {
        self.agents.stop(&self.run, false);
    }
}

impl Drop for HostProcesses {
    fn drop(&mut self) {
        self.agents.stop(&self.run, false);
    }
}
