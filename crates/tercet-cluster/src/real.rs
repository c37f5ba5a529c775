//! Real processes as a backend for scripts, with real sockets, disks and signals. Each node has a
//! gate and clocks that the lab controls over its own service.
//!
//! A view of a node is a little older than the moment in which it is used. So expectations get some
//! time to come true, and must then stay true. Events are held back until no node can report an
//! earlier one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tercet_client::v1::interfere_request::Action;
use tercet_client::v1::lab_client::LabClient;
use tercet_client::v1::log_client::LogClient;
use tercet_client::{Access, Channel, Outcome, Reason, from_status, v1};
use tercet_lab::ast::{Change, DiskState, Recovery, Script, Timers, Wipe};
use tercet_lab::backend::{
    Backend, CHANGE_WITHIN, ClientAnswer, Done, GateChange, HeldView, LabEvent, NodeView, PeerView,
    ReportedMembers, Ticket, ViewContent, ViewEntry, WorldError, members_of,
};
use tercet_lab::{given_of, interrupt, names_of, rules_of};
use tercet_raft::{NodeId, Profile, RoleKind, Rules};
use tercet_replica::gate::MessageKind;
use tokio::runtime::Runtime;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Endpoint;
use tonic::{Request, Status};

use crate::lab_nodes::{NodeProcesses, Order};
use crate::token::lab_token;

/// The timeout of a request of the lab to a node.
const LOOK: Duration = Duration::from_secs(3);
/// The longest time for a node to start and to connect to the others.
const START: Duration = Duration::from_secs(10);
/// The pause between two looks at the nodes.
const PAUSE: Duration = Duration::from_millis(4);
/// The timeout of a client's submit.
const REQUEST: Duration = Duration::from_secs(60);
/// The timeout of a client's read.
const READ: Duration = Duration::from_secs(2);
/// The duration of a sync on a slow disk.
const SLOW_SYNC_MS: u64 = 50;

/// The timing of a run on real processes.
#[derive(Clone, Debug)]
pub struct RealOptions {
    /// The factor by which the durations in a script are multiplied.
    pub scale: f64,
    /// The longest time for an expectation to come true.
    pub patience: Duration,
    /// The interval between heartbeats.
    pub heartbeat: Duration,
    /// The shortest and the longest election timeout.
    pub election: (Duration, Duration),
    /// The access to the nodes, if they have a secret.
    pub access: Option<Access>,
}

impl RealOptions {
    /// Nodes on a network need the lab's secret for trims and transfers, too.
    fn access_or_lab_secret(&self) -> Access {
        self.access.clone().unwrap_or_else(|| Access::Lab(lab_token().unwrap_or_default()))
    }
}

impl Default for RealOptions {
    fn default() -> Self {
        Self {
            scale: 1.0,
            patience: Duration::from_secs(5),
            heartbeat: Duration::from_millis(50),
            election: (Duration::from_millis(150), Duration::from_millis(300)),
            access: None,
        }
    }
}

/// The lab's secret, which every request of the lab carries as metadata.
#[derive(Clone, Debug)]
pub(crate) struct Token(AsciiMetadataValue);

/// The name of this metadata.
pub(crate) const TOKEN: &str = "lab-token";

impl Token {
    pub(crate) fn new() -> Done<Self> {
        // Nodes without the lab need no token. A node with the lab refuses an empty one, and the
        // caller reports that.
        let token = lab_token().unwrap_or_default();
        AsciiMetadataValue::try_from(token.as_bytes()).map(Self).map_err(|_| {
            WorldError(
                "the lab's token has characters that cannot be sent: use plain ASCII".to_owned(),
            )
        })
    }

    pub(crate) fn request<T>(&self, content: T) -> Request<T> {
        let mut request = Request::new(content);
        request.metadata_mut().insert(TOKEN, self.0.clone());
        request
    }
}

type Answers = Arc<Mutex<BTreeMap<Ticket, ClientAnswer>>>;

/// A cluster of real processes.
#[derive(Debug)]
pub struct RealBackend {
    processes: Box<dyn NodeProcesses>,
    options: RealOptions,
    token: Token,
    recovery: Recovery,
    profile: Profile,
    timers: Timers,
    rules: Rules,
    runtime: Runtime,
    nodes: BTreeMap<NodeId, Node>,
    started: Instant,
    started_us: u64,
    /// Events that were not returned yet, each with its time in microseconds since the Unix epoch.
    pending: Vec<(u64, LabEvent)>,
    /// The start of the last look at all nodes, in microseconds since the Unix epoch. All earlier
    /// events are known.
    seen_until_us: u64,
    answers: Answers,
    next_ticket: Ticket,
}

#[derive(Debug)]
struct Node {
    channel: Channel,
    view: NodeView,
    /// Whether its process was paused by [`Backend::pause`].
    paused: bool,
    held: Vec<HeldView>,
    /// Its peers, as it reports them.
    peers: Vec<v1::PeerStatus>,
    /// The sequence number after its last applied record.
    next_seq: u64,
    events_from: u64,
    /// The rules of the gate that a restarted process must get again.
    standing: Vec<GateChange>,
    /// The state of its disk, which a restarted process must get again.
    disk: DiskState,
    /// Changes that came while the node was paused. It gets them when it resumes.
    missed: Vec<Action>,
}

impl Node {
    fn new(id: NodeId, address: &str, runtime: &Runtime, options: &RealOptions) -> Done<Self> {
        let _inside = runtime.enter();
        let set = |endpoint: Endpoint| endpoint.connect_timeout(Duration::from_millis(500));
        Ok(Self {
            channel: Channel::new(address, Some(&options.access_or_lab_secret()), set)
                .map_err(words)?,
            view: NodeView::unknown(id),
            paused: false,
            held: Vec::new(),
            peers: Vec::new(),
            next_seq: 1,
            events_from: 0,
            standing: Vec::new(),
            disk: DiskState::Ok,
            missed: Vec::new(),
        })
    }
}

/// Returns the request for a change of the member in a slot, whose machine has this peer address.
pub fn member_request(
    change: Change,
    node: NodeId,
    peer_address: String,
) -> v1::ChangeMemberRequest {
    use v1::change_member_request::Change as Asked;
    let asked = match change {
        Change::Add | Change::AddLearner => Asked::Add,
        Change::Replace => Asked::Replace,
        Change::Remove => Asked::Remove,
    };
    v1::ChangeMemberRequest {
        change: asked.into(),
        id: u32::from(node.slot()),
        peer_address,
        learner: change == Change::AddLearner,
        // A leader takes a node for alive until some time after its crash.
        even_if_alive: change == Change::Replace,
    }
}

fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

fn words(error: impl std::fmt::Display) -> WorldError {
    WorldError(error.to_string())
}

/// The settings of a cluster that its processes cannot report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RealSetup {
    /// The variant of Raft that the nodes run.
    pub profile: Profile,
    /// Whether election timers run.
    pub timers: Timers,
    /// The rights of a node that lost its state.
    pub recovery: Recovery,
    /// The rules that are broken.
    pub rules: Rules,
}

impl RealBackend {
    /// Creates a cluster as the script's header and its `given` lines describe it. Its nodes run
    /// and are connected when this returns.
    ///
    /// # Errors
    /// A process cannot be started, or a node does not connect to the others in time.
    pub fn new(
        script: &Script,
        processes: impl NodeProcesses + 'static,
        options: RealOptions,
    ) -> Done<Self> {
        let header = &script.header;
        let setup = RealSetup {
            profile: header.profile,
            timers: header.timers,
            recovery: header.recovery,
            rules: rules_of(header),
        };
        let mut backend = Self::attach(processes, setup, options)?;
        // The other nodes come when the script adds them.
        backend.nodes.retain(|id, _| id.slot() <= header.nodes);
        let ids: Vec<NodeId> = backend.nodes.keys().copied().collect();
        for id in &ids {
            let given = given_of(script, *id);
            let entry = |(term, value)| v1::AgentEntry { term, value };
            let prepare = v1::AgentPrepare {
                seed: header.seed,
                term: given.term,
                voted: given.voted.map_or(0, |node| u32::from(node.slot())),
                log: given.log.into_iter().map(entry).collect(),
            };
            backend.processes.execute(*id, Order::Prepare(prepare))?;
        }
        backend.start_all()?;
        for id in &ids {
            backend.await_connected(*id)?;
        }
        // A script begins when the nodes are connected. Earlier events are dropped.
        backend.look()?;
        backend.pending.clear();
        backend.started = Instant::now();
        backend.started_us = now_us();
        Ok(backend)
    }

    /// Creates a backend for processes that already run, or that [`Self::start_all`] will start.
    ///
    /// # Errors
    /// The machine provides no thread, an address is invalid, or the token cannot be sent.
    pub fn attach(
        processes: impl NodeProcesses + 'static,
        setup: RealSetup,
        options: RealOptions,
    ) -> Done<Self> {
        let token = Token::new()?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .map_err(words)?;
        let mut nodes = BTreeMap::new();
        for (slot, address) in (1..).zip(processes.addresses()) {
            let id = NodeId::new(slot).expect("a cluster has at most 7 nodes");
            nodes.insert(id, Node::new(id, address, &runtime, &options)?);
        }
        Ok(Self {
            processes: Box::new(processes),
            options,
            token,
            recovery: setup.recovery,
            profile: setup.profile,
            timers: setup.timers,
            rules: setup.rules,
            runtime,
            nodes,
            started: Instant::now(),
            started_us: now_us(),
            pending: Vec::new(),
            seen_until_us: 0,
            answers: Answers::default(),
            next_ticket: 1,
        })
    }

    /// Starts all nodes that do not run.
    ///
    /// # Errors
    /// A process cannot be started.
    pub fn start_all(&mut self) -> Done {
        for node in self.nodes.keys().copied().collect::<Vec<_>>() {
            if !self.processes.is_running(node) {
                self.start(node)?;
            }
        }
        Ok(())
    }

    /// Returns the variant of Raft with which nodes are started.
    pub const fn profile(&self) -> Profile {
        self.profile
    }

    /// Kills the nodes that run, and starts them with another variant of Raft. Their data stays.
    ///
    /// # Errors
    /// A process cannot be killed or started, or a node does not connect to the others in time.
    pub fn restart_as(&mut self, profile: Profile) -> Done {
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        let mut running = Vec::new();
        for id in ids {
            if self.processes.is_running(id) {
                self.crash(id)?;
                running.push(id);
            }
        }
        self.profile = profile;
        for id in &running {
            self.start(*id)?;
        }
        running.into_iter().try_for_each(|id| self.await_connected(id))
    }

    /// Checks that the lab can control the nodes. Nodes that do not answer are skipped.
    ///
    /// # Errors
    /// A node runs without the lab, or refuses the token. The error names the node, and says what
    /// to do.
    pub fn check_lab(&self) -> Done {
        for (id, node) in &self.nodes {
            let look =
                self.runtime.block_on(look_at(node.channel.clone(), self.token.clone(), u64::MAX));
            match look.map_err(|status| status.code()) {
                Err(tonic::Code::Unimplemented) => {
                    return Err(WorldError(format!(
                        "{id} runs without --lab: start it with --lab"
                    )));
                }
                Err(tonic::Code::Unauthenticated) => {
                    return Err(WorldError(format!(
                        "{id} refuses the lab's token: set TERCET_LAB_TOKEN to the node's"
                    )));
                }
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Returns whether the nodes have a lab. Nodes that do not answer count as nodes without one.
    ///
    /// # Errors
    /// A node refuses the token, or only some of the nodes have a lab.
    pub fn has_lab(&self) -> Done<bool> {
        let mut found = false;
        for node in self.nodes.values() {
            let look = look_at(node.channel.clone(), self.token.clone(), u64::MAX);
            match self.runtime.block_on(look) {
                Ok(_) => return self.check_lab().map(|()| true),
                // The cluster refuses the caller's own token in the same way, but then it has one.
                Err(status) => {
                    let lacks_token = status.code() == tonic::Code::Unauthenticated;
                    found |=
                        lacks_token && matches!(self.options.access, None | Some(Access::Lab(_)));
                }
            }
        }
        if found { self.check_lab().map(|()| true) } else { Ok(false) }
    }

    fn start(&mut self, node: NodeId) -> Done {
        let arguments = self.arguments(node);
        self.processes.execute(node, Order::Start(v1::AgentStart { arguments }))?;
        let started = self.node_mut(node);
        started.events_from = 0;
        // The process counts these messages itself from now on.
        started
            .standing
            .retain(|rule| !matches!(rule, GateChange::Lose(..) | GateChange::Double(..)));
        Ok(())
    }

    fn arguments(&self, node: NodeId) -> Vec<String> {
        let profile = if self.profile == Profile::Paper { "paper" } else { "modern" };
        let (min, max) = self.options.election;
        let mut arguments = vec![
            format!("--lab-profile={profile}"),
            format!("--lab-broken-rules={}", names_of(self.rules)),
            format!("--heartbeat={}ms", self.options.heartbeat.as_millis()),
            format!("--election={}ms..{}ms", min.as_millis(), max.as_millis()),
        ];
        if self.timers == Timers::Manual {
            arguments.push("--lab-frozen-timers".to_owned());
        }
        let standing = &self.nodes[&node].standing;
        arguments.extend(standing.iter().map(|rule| format!("--lab-gate={rule}")));
        arguments
    }

    /// Returns the directory of the nodes' data and of their own logs.
    pub fn dir(&self) -> &std::path::Path {
        self.processes.dir()
    }

    /// Returns the processes, for the code that ends the run.
    pub fn processes(&mut self) -> &mut dyn NodeProcesses {
        &mut *self.processes
    }

    fn node_mut(&mut self, node: NodeId) -> &mut Node {
        self.nodes.get_mut(&node).expect("scripts name nodes of the cluster")
    }

    /// Returns whether a node can answer: it runs and is not paused.
    fn is_talking(&mut self, node: NodeId) -> bool {
        self.processes.is_running(node) && !self.nodes[&node].paused
    }

    /// Returns whether a node is no member. Such a node can end at any moment.
    fn is_out(&self, node: NodeId) -> bool {
        members_of(self.nodes.values().map(|node| &node.view)).lacks(node)
    }

    /// Returns whether a node knows where a peer lives, and is not connected to it yet.
    fn is_dialling(&self, node: NodeId, peer: NodeId) -> bool {
        let Node { view, peers, .. } = &self.nodes[&node];
        let status = peers.iter().find(|status| status.id == u32::from(peer.slot()));
        !view.up
            || status.is_some_and(|status| {
                !status.reachable
                    && self.processes.peer_address(peer).is_ok_and(|at| at == status.peer_address)
            })
    }

    /// Waits until a node serves and is connected to all others that run and know it.
    fn await_connected(&mut self, node: NodeId) -> Done {
        self.await_started(node, &self.nodes.keys().copied().collect::<Vec<_>>())
    }

    /// Waits until a node serves and is connected to these peers.
    fn await_started(&mut self, node: NodeId, peers: &[NodeId]) -> Done {
        let end = Instant::now() + START;
        loop {
            if !self.processes.is_running(node) {
                if self.processes.is_removed(node) {
                    return Ok(());
                }
                let why = self.processes.last_line(node);
                return Err(WorldError(format!("{node} ended: {why}")));
            }
            self.look()?;
            let mut all = self.nodes[&node].view.up;
            for peer in peers.iter().copied().filter(|peer| *peer != node) {
                if self.is_talking(peer) {
                    all = all && !self.is_dialling(node, peer) && !self.is_dialling(peer, node);
                }
            }
            if all {
                return Ok(());
            }
            if Instant::now() > end {
                return Err(WorldError(format!(
                    "{node} has not found the others within {START:?}"
                )));
            }
            interrupt::check()?;
            std::thread::sleep(PAUSE);
        }
    }

    /// Updates the views of all nodes. It asks those that can answer at the same time.
    fn look(&mut self) -> Done {
        let begun_us = now_us();
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        let mut asked = Vec::new();
        for id in ids {
            let running = self.processes.is_running(id);
            let token = self.token.clone();
            let node = self.node_mut(id);
            node.view.paused = node.paused;
            if !running {
                node.view.up = false;
                node.view.paused = false;
                node.held.clear();
            } else if !node.paused {
                let (channel, events_from) = (node.channel.clone(), node.events_from);
                asked.push((id, look_at(channel, token, events_from)));
            }
        }
        let answers = self.runtime.block_on(async {
            let mut tasks = Vec::new();
            for (id, look) in asked {
                tasks.push((id, tokio::spawn(look)));
            }
            let mut answers = Vec::new();
            for (id, task) in tasks {
                answers.push((id, task.await));
            }
            answers
        });
        for (id, answer) in answers {
            // A node that does not answer keeps its last view. It may be starting or ending.
            if let Ok(Ok(look)) = answer {
                self.take_look(id, look);
            }
        }
        self.seen_until_us = begun_us;
        Ok(())
    }

    fn take_look(&mut self, id: NodeId, look: v1::LookResponse) {
        let node = |slot: u32| u8::try_from(slot).ok().and_then(NodeId::new);
        let status = look.status.unwrap_or_default();
        let started_us = self.started_us;
        let events = look.events.into_iter().map(|event| {
            let at = Duration::from_micros(event.at_us.saturating_sub(started_us));
            let fields = event.fields.into_iter().map(|field| (field.name, field.value)).collect();
            let v1::LabEvent { at_us, term, kind, text, classic, .. } = event;
            (at_us, LabEvent { at, node: id, term, kind, fields, text, classic })
        });
        self.pending.extend(events);
        let known = self.node_mut(id);
        known.events_from = look.events_next;
        known.next_seq = status.next_seq;
        known.peers.clone_from(&status.peers);
        known.held = look
            .held
            .into_iter()
            .filter_map(|held| {
                Some(HeldView {
                    number: held.number,
                    from: id,
                    to: node(held.to)?,
                    kind: MessageKind::from_name(&held.kind)?,
                    text: held.text,
                })
            })
            .collect();
        known.view = NodeView {
            node: id,
            up: true,
            paused: false,
            known: true,
            role: role_of(&status.role),
            term: status.term,
            voted: status.voted_for.and_then(node),
            leader: status.leader.and_then(node),
            commit: status.commit_index,
            durable: status.durable_index,
            peers: status
                .peers
                .iter()
                .filter_map(|peer| {
                    Some(PeerView {
                        node: node(peer.id)?,
                        next: peer.next_index?,
                        matched: peer.match_index?,
                    })
                })
                .collect(),
            table: table_of(&look.members),
            election_in: status.election_in_ms.map(Duration::from_millis),
            base: look.log.first().map_or(0, |first| first.index - 1),
            log: look.log.into_iter().map(entry_of).collect(),
            heartbeat: look.heartbeat_ms.map(Duration::from_millis),
        };
    }

    /// Changes a setting of a node. A paused node gets it when it resumes, and a node that is down when
    /// it starts.
    fn set(&mut self, node: NodeId, action: Action) -> Done {
        if !self.processes.is_running(node) {
            return Ok(());
        }
        if self.nodes[&node].paused {
            self.node_mut(node).missed.push(action);
            return Ok(());
        }
        self.interfere(node, action)
            .or_else(|error| if self.is_out(node) { Ok(()) } else { Err(error) })
    }

    fn interfere(&mut self, node: NodeId, action: Action) -> Done {
        if !self.is_talking(node) {
            return Err(WorldError(format!("{node} is down or paused")));
        }
        let mut client = LabClient::new(self.nodes[&node].channel.clone());
        let mut request = self.token.request(v1::InterfereRequest { action: Some(action) });
        request.set_timeout(LOOK);
        self.runtime
            .block_on(client.interfere(request))
            .map(drop)
            .map_err(|status| WorldError(format!("{node}: {}", status.message())))
    }

    /// Lets a node kill its own process, because this program did not start it.
    fn crash_by_itself(&mut self, node: NodeId) -> Done {
        // The process ends before it can answer, so the result of the call says nothing.
        let asked = self.interfere(node, Action::Crash(true));
        let end = Instant::now() + LOOK;
        while self.processes.is_running(node) {
            if Instant::now() > end {
                return asked.and(Err(WorldError(format!("{node} still runs"))));
            }
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Lets a node delete the files of its log, because this program does not know its directory.
    /// Returns when the node has noticed the loss, and has a new incarnation.
    fn delete_log(&mut self, node: NodeId) -> Done {
        let before = self.incarnation(node)?;
        self.interfere(node, Action::DeleteLog(true))?;
        let end = Instant::now() + START;
        while !self.incarnation(node).is_ok_and(|now| now != before) {
            if Instant::now() > end {
                return Err(WorldError(format!("{node} does not notice that its log is gone")));
            }
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Returns the incarnation of a node that runs.
    fn incarnation(&self, node: NodeId) -> Done<String> {
        let look = look_at(self.nodes[&node].channel.clone(), self.token.clone(), u64::MAX);
        let look = self.runtime.block_on(look).map_err(words)?;
        Ok(look.status.unwrap_or_default().incarnation)
    }

    /// Returns the number of a new request, and a function that stores its answer.
    fn new_ticket(&mut self) -> (Ticket, impl FnOnce(ClientAnswer) + Send + use<>) {
        self.next_ticket += 1;
        let (ticket, answers) = (self.next_ticket, Arc::clone(&self.answers));
        let note = move |answer| {
            answers.lock().unwrap_or_else(PoisonError::into_inner).insert(ticket, answer);
        };
        (ticket, note)
    }

    /// Runs a client's request to a node in the background, unless the node is down.
    fn request(
        &mut self,
        node: NodeId,
        call: impl Future<Output = Result<ClientAnswer, Status>> + Send + 'static,
    ) -> Ticket {
        let (ticket, note) = self.new_ticket();
        if !self.processes.is_running(node) {
            note(ClientAnswer::Unknown(format!("{node} is down")));
            return ticket;
        }
        let addresses: BTreeMap<String, NodeId> =
            self.processes.addresses().iter().cloned().zip(self.nodes.keys().copied()).collect();
        self.runtime.spawn(async move {
            note(call.await.unwrap_or_else(|status| answer_of(&status, &addresses)));
        });
        ticket
    }
}

async fn look_at(
    channel: Channel,
    token: Token,
    events_from: u64,
) -> Result<v1::LookResponse, Status> {
    let mut client = LabClient::new(channel).max_decoding_message_size(usize::MAX);
    let mut request = token.request(v1::LookRequest { events_from });
    request.set_timeout(LOOK);
    client.look(request).await.map(tonic::Response::into_inner)
}

fn role_of(name: &str) -> RoleKind {
    match name {
        "leader" => RoleKind::Leader,
        "candidate" => RoleKind::Candidate,
        "pre-candidate" => RoleKind::PreCandidate,
        // A node that still forms its cluster cannot vote, as if it were quarantined.
        "quarantined" | "forming" | "survivor" => RoleKind::Quarantined,
        _ => RoleKind::Follower,
    }
}

fn table_of(members: &[v1::Member]) -> ReportedMembers {
    let slots = |states: &[&str]| {
        let members = members.iter().filter(|member| states.contains(&member.state.as_str()));
        members.filter_map(|member| u8::try_from(member.id).ok()).collect()
    };
    ReportedMembers {
        voters: slots(&["voter", "vacant"]),
        joining: slots(&["joining"]),
        learners: slots(&["learner"]),
        vacant: slots(&["vacant"]),
    }
}

fn entry_of(entry: v1::LoggedEntry) -> ViewEntry {
    let node = u8::try_from(entry.node).ok().and_then(NodeId::new);
    let content = match entry.kind.as_str() {
        "readmit" => node.map_or(ViewContent::Noop, ViewContent::Readmit),
        "member" => node.map_or(ViewContent::Noop, |node| ViewContent::Member(node, entry.change)),
        "records" => {
            let text = |value: &bytes::Bytes| String::from_utf8_lossy(value).into_owned();
            let values: Vec<String> = entry.values.iter().map(text).collect();
            let request_id = entry.key.parse().unwrap_or(0);
            ViewContent::Value { request_id, value: values.join("+") }
        }
        "session" => ViewContent::Session,
        "streams" if !entry.appends.is_empty() => ViewContent::Appends(entry.appends),
        "damaged" => ViewContent::Damaged,
        _ => ViewContent::Noop,
    };
    ViewEntry { term: entry.term, content }
}

/// Converts an error to the answer that a client gets. `addresses` maps addresses to nodes.
fn answer_of(status: &Status, addresses: &BTreeMap<String, NodeId>) -> ClientAnswer {
    let error = from_status(status);
    if error.outcome == Outcome::Unknown {
        // These are the words of tonic for a connection that ends during a call.
        let is_broken = error.message.contains("transport error");
        let broken = "the connection broke before the node answered";
        return ClientAnswer::Unknown(if is_broken { broken.to_owned() } else { error.message });
    }
    if error.reason == Reason::NotLeader {
        let leader = error.leader.as_ref().and_then(|address| addresses.get(address));
        ClientAnswer::Redirect(leader.copied())
    } else if error.reason == Reason::NoLeader {
        ClientAnswer::Redirect(None)
    } else {
        ClientAnswer::Refused(error.message)
    }
}

impl Backend for RealBackend {
    fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    fn views(&mut self) -> Done<Vec<NodeView>> {
        self.look()?;
        Ok(self.nodes.values().map(|node| node.view.clone()).collect())
    }

    fn take_events(&mut self) -> Done<Vec<LabEvent>> {
        let until = self.seen_until_us;
        let (mut ready, rest): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.pending).into_iter().partition(|(at, _)| *at <= until);
        self.pending = rest;
        ready.sort_by_key(|(at, _)| *at);
        Ok(ready.into_iter().map(|(_, event)| event).collect())
    }

    fn wait_a_little(&mut self, at_most: Duration) -> Done {
        // The nodes keep their events, so a long wait need not ask them as often as a short one.
        std::thread::sleep((at_most / 8).clamp(PAUSE, 5 * PAUSE).min(at_most));
        Ok(())
    }

    fn patience(&self) -> Duration {
        self.options.patience
    }

    fn heartbeat(&self) -> Duration {
        self.options.heartbeat
    }

    fn scale(&self, duration: Duration) -> Duration {
        duration.mul_f64(self.options.scale)
    }

    fn crash(&mut self, node: NodeId) -> Done {
        // This reads the last events before the process is gone.
        self.look()?;
        if self.processes.is_in_control() {
            self.processes.execute(node, Order::Kill(true))?;
        } else {
            self.crash_by_itself(node)?;
        }
        let known = self.node_mut(node);
        known.view.up = false;
        known.paused = false;
        known.events_from = 0;
        known.missed.clear();
        Ok(())
    }

    fn restart(&mut self, node: NodeId) -> Done {
        if self.processes.is_removed(node) {
            return Err(WorldError(format!(
                "{node} was removed: add {node} gives it a new machine"
            )));
        }
        self.start(node)?;
        self.await_connected(node)?;
        match self.nodes[&node].disk {
            // A new process begins with a normal disk.
            DiskState::Ok => Ok(()),
            disk @ (DiskState::Slow | DiskState::Full) => self.set_disk(node, disk),
        }
    }

    fn new_machine(&mut self, node: NodeId) -> Done {
        self.processes.execute(node, Order::NewMachine(true))?;
        let address = &self.processes.addresses()[usize::from(node.slot()) - 1];
        let mut new = Node::new(node, address, &self.runtime, &self.options)?;
        // The rules of the gate belong to the network, and stay.
        new.standing = self.nodes.remove(&node).map(|old| old.standing).unwrap_or_default();
        self.nodes.insert(node, new);
        Ok(())
    }

    fn start_new(&mut self, node: NodeId) -> Done {
        self.start(node)?;
        self.await_started(node, &[])
    }

    fn pause(&mut self, node: NodeId) -> Done {
        self.look()?;
        self.processes.execute(node, Order::Pause(true))?;
        self.node_mut(node).paused = true;
        Ok(())
    }

    fn resume(&mut self, node: NodeId) -> Done {
        self.processes.execute(node, Order::Resume(true))?;
        self.node_mut(node).paused = false;
        let missed = std::mem::take(&mut self.node_mut(node).missed);
        missed.into_iter().try_for_each(|action| self.interfere(node, action))
    }

    fn wipe(&mut self, node: NodeId, what: Wipe) -> Done {
        if !self.processes.is_in_control() && what == Wipe::Log && self.is_talking(node) {
            return self.delete_log(node);
        }
        if self.recovery == Recovery::Quarantine {
            return self.processes.execute(node, Order::Delete(what.name().to_owned()));
        }
        if self.processes.is_running(node) {
            return Err(WorldError(format!(
                "{node} runs: crash {node} before its state can be removed"
            )));
        }
        self.processes.execute(node, Order::Forget(what.name().to_owned()))
    }

    fn tear(&mut self, node: NodeId, count: u64) -> Done {
        if self.processes.is_running(node) {
            return Err(WorldError(format!(
                "{node} runs: crash {node} before its log can be torn"
            )));
        }
        self.processes.execute(node, Order::Tear(count))
    }

    fn set_disk(&mut self, node: NodeId, disk: DiskState) -> Done {
        self.node_mut(node).disk = disk;
        let delay = if disk == DiskState::Slow { SLOW_SYNC_MS } else { 0 };
        self.set(node, Action::SyncDelayMs(delay))?;
        self.set(node, Action::DiskFull(disk == DiskState::Full))
    }

    fn jump_clock(&mut self, node: NodeId, by_ms: i64) -> Done {
        self.interfere(node, Action::JumpClockMs(by_ms))
    }

    fn gate(&mut self, node: NodeId, change: GateChange) -> Done {
        let is_running = self.processes.is_running(node);
        let known = self.node_mut(node);
        match &change {
            GateChange::Heal => {
                known.standing.retain(|rule| matches!(rule, GateChange::Hold(..)));
            }
            GateChange::Release(None) => {
                known.standing.retain(|rule| !matches!(rule, GateChange::Hold(..)));
            }
            GateChange::Release(Some(to)) => {
                known.standing.retain(|rule| !matches!(rule, GateChange::Hold(at, _) if at == to));
            }
            GateChange::Deliver(_) | GateChange::Discard(_) => {}
            GateChange::Lose(..) | GateChange::Double(..) if is_running => {}
            GateChange::Cut(_)
            | GateChange::Delay(..)
            | GateChange::Lose(..)
            | GateChange::Double(..)
            | GateChange::Hold(..) => known.standing.push(change.clone()),
        }
        self.set(node, Action::Gate(change.to_string()))
    }

    fn reset(&mut self, one: NodeId, other: NodeId) -> Done {
        // Each node closes the connection that it opened itself.
        for (node, peer) in [(one, other), (other, one)] {
            if self.is_talking(node) {
                let peer = u32::from(peer.slot());
                self.interfere(node, Action::ResetLinks(peer))?;
            }
        }
        Ok(())
    }

    fn held(&mut self) -> Done<Vec<HeldView>> {
        self.look()?;
        Ok(self.nodes.values().flat_map(|node| node.held.iter().cloned()).collect())
    }

    fn campaign(&mut self, node: NodeId) -> Done {
        self.interfere(node, Action::Campaign(true))
    }

    fn freeze(&mut self, node: NodeId, frozen: bool) -> Done {
        self.set(node, Action::FreezeElectionTimer(frozen))
    }

    fn set_heartbeat(
        &mut self,
        node: NodeId,
        interval: Option<Duration>,
        until_stepdown: bool,
    ) -> Done {
        let ms = interval.map_or(0, |by| u64::try_from(by.as_millis()).unwrap_or(u64::MAX));
        let interval = v1::HeartbeatInterval { ms, until_stepdown };
        self.interfere(node, Action::Heartbeat(interval))
    }

    fn transfer(&mut self, node: NodeId, to: Option<NodeId>) -> Done {
        let mut client = v1::cluster_client::ClusterClient::new(self.nodes[&node].channel.clone());
        let to = to.map_or(0, |to| u32::from(to.slot()));
        let request = Request::new(v1::TransferLeadershipRequest { to });
        self.runtime
            .block_on(client.transfer_leadership(request))
            .map(drop)
            .map_err(|status| WorldError(format!("{node}: {}", status.message())))
    }

    fn set_rules(&mut self, rules: Rules) -> Done {
        self.rules = rules;
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for node in ids {
            self.set(node, Action::BrokenRules(names_of(rules)))?;
        }
        Ok(())
    }

    fn submit(&mut self, node: NodeId, request_id: u128, value: &str) -> Done<Ticket> {
        let mut client = LogClient::new(self.nodes[&node].channel.clone());
        let mut request = Request::new(v1::SubmitRequest {
            records: vec![bytes::Bytes::copy_from_slice(value.as_bytes())],
            key: request_id.to_string(),
            never_forward: true,
            ..v1::SubmitRequest::default()
        });
        request.set_timeout(REQUEST);
        Ok(self.request(node, async move {
            let done = client.submit(request).await?.into_inner();
            Ok(ClientAnswer::Ok { index: done.index, term: done.term })
        }))
    }

    fn read(&mut self, node: NodeId, stale: bool) -> Done<Ticket> {
        let mut client = LogClient::new(self.nodes[&node].channel.clone());
        let consistency =
            if stale { v1::Consistency::Local } else { v1::Consistency::Linearizable };
        // Without a number, the read begins where the log does.
        let mut request = Request::new(v1::ReadRequest {
            consistency: consistency.into(),
            ..v1::ReadRequest::default()
        });
        request.set_timeout(READ);
        Ok(self.request(node, async move {
            let read = async {
                let mut stream = client.read(request).await?.into_inner();
                let mut values = Vec::new();
                while let Some(response) = stream.message().await? {
                    let text = |value: &bytes::Bytes| String::from_utf8_lossy(value).into_owned();
                    values.extend(response.records.iter().map(|record| text(&record.value)));
                }
                Ok::<_, Status>(values)
            };
            Ok(match read.await {
                Ok(values) => ClientAnswer::Values(values),
                Err(status) => ClientAnswer::Unknown(status.message().to_owned()),
            })
        }))
    }

    fn trim(&mut self, node: NodeId, keep: u64) -> Done<Ticket> {
        let mut client = LogClient::new(self.nodes[&node].channel.clone());
        let what = v1::Trim::Before(self.nodes[&node].next_seq.saturating_sub(keep));
        let mut request = Request::new(v1::TrimRequest { what: Some(what) });
        request.set_timeout(REQUEST);
        Ok(self.request(node, async move {
            client.trim(request).await?;
            Ok(ClientAnswer::Ok { index: 0, term: 0 })
        }))
    }

    fn change_member(&mut self, at: NodeId, change: Change, node: NodeId) -> Done<Ticket> {
        self.processes.keep_addresses()?;
        let address = if change == Change::Remove {
            String::new()
        } else {
            self.processes.peer_address(node)?
        };
        let (ticket, note) = self.new_ticket();
        let mut client = v1::cluster_client::ClusterClient::new(self.nodes[&at].channel.clone());
        let mut request = Request::new(member_request(change, node, address));
        request.set_timeout(CHANGE_WITHIN);
        self.runtime.spawn(async move {
            note(match client.change_member(request).await {
                Ok(_) => ClientAnswer::Ok { index: 0, term: 0 },
                Err(status) => answer_of(&status, &BTreeMap::new()),
            });
        });
        Ok(ticket)
    }

    fn answer(&mut self, ticket: Ticket) -> Done<Option<ClientAnswer>> {
        let answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(answers.get(&ticket).cloned())
    }
}
