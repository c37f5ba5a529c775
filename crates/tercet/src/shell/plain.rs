//! The shell's world for nodes without the lab. It offers the operations of a client. If this
//! program started the nodes, the shell can also kill, restart, pause and wipe them.
//!
//! The lab's runner cannot execute these steps: it reads the log and the events of each node after
//! every change, and only the lab's service offers those.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use bytes::Bytes;
use serde_json::{Value, json};
use tercet_client::{Client, DEFAULT_STREAM, ReadOptions, Start, SubmitOptions, v1};
use tercet_cluster::{ForeignNodes, Processes, StartOptions, member_request};
use tercet_lab::ast::{Change, NodeRef, NodeRefs, Outcome, Step, StepKind, Wipe};
use tercet_lab::interrupt;
use tercet_lines::value_to_json;
use tercet_raft::{NodeId, Profile};

use super::client::{BlockingClient, Statuses};
use super::input::Completions;
use super::voice::Voice;
use super::words::{Kind, needs_the_lab};
use super::{SUBMIT_CANCELLED, World, ended};
use crate::cli::connect::{START_A_CLUSTER, check_reachable};
use crate::dev::give_way_to_signal;
use crate::operate::status::{await_applied, explain_of, leader_of, status_of};
use crate::output::{self, Failure, api_failure};
use crate::records::submit::submit_sentence;

/// How long `restart` waits for an answer of the node, and `leader` for an election.
const START: Duration = Duration::from_secs(20);
/// How long the prompt waits for the nodes' statuses.
const STATUS_TIMEOUT: Duration = Duration::from_millis(50);
/// The most values that `read` prints on a terminal. If there are more, it prints the last ones.
const SHOWN: u64 = 1000;

pub(crate) struct Plain {
    client: BlockingClient,
    /// The processes of the nodes, if this program started them.
    processes: Option<Processes>,
    nodes: u8,
    /// The nodes of `processes` that are no members any more.
    removed: BTreeSet<usize>,
    voice: Voice,
    /// Whether a new leader is announced. Only to a person, and for nodes that this program started.
    announces_leader: bool,
    /// The leader and its term that the person has last been told of.
    leader: Option<(u32, u64)>,
}

impl Plain {
    pub(crate) fn new(
        client: BlockingClient,
        mut processes: Option<Processes>,
        voice: Voice,
    ) -> Self {
        let nodes = u8::try_from(client.api.addresses().count()).unwrap_or(7).min(7);
        let is_removed = |id: &usize| processes.as_mut().is_some_and(|all| all.is_removed(*id));
        let removed = (1..=usize::from(nodes)).filter(is_removed).collect();
        Self { client, processes, nodes, removed, voice, announces_leader: false, leader: None }
    }

    /// Returns the processes of the nodes. Fails if they were started elsewhere; `what` is the
    /// command that needs them.
    fn processes(&mut self, what: &str) -> anyhow::Result<&mut Processes> {
        self.processes.as_mut().ok_or_else(|| {
            let why = format!(
                "\"{what}\": the nodes were started elsewhere, and their processes can only be changed there"
            );
            Failure::new(2, why).into()
        })
    }

    /// Returns the numbers of the nodes that a command refers to.
    fn ids(&self, nodes: &NodeRefs) -> anyhow::Result<Vec<usize>> {
        match nodes {
            NodeRefs::All => {
                Ok((1..=usize::from(self.nodes)).filter(|id| !self.removed.contains(id)).collect())
            }
            NodeRefs::Some(nodes) => nodes.iter().map(|node| self.id(node)).collect(),
        }
    }

    fn id(&self, node: &NodeRef) -> anyhow::Result<usize> {
        match node {
            NodeRef::Node(node) => Ok(usize::from(node.slot())),
            NodeRef::Leader => {
                let statuses = self.client.wait(self.unpaused()?.statuses())?;
                match leader_of(&statuses) {
                    Some(status) => Ok(usize::try_from(status.node)?),
                    None => bail!("nobody leads now: explain says why"),
                }
            }
            NodeRef::Variable(name) => bail!("{}", needs_the_lab(&format!("${name}"))),
        }
    }

    /// Returns a client that leaves out the paused nodes, because each would cost a timeout.
    fn unpaused(&self) -> anyhow::Result<Client> {
        let is_paused = |id| self.processes.as_ref().is_some_and(|all| all.is_paused(id));
        let others = (1..).zip(self.client.api.addresses()).filter(|(id, _)| !is_paused(*id));
        let _inside = self.client.runtime.enter();
        Client::with_access(others.map(|(_, address)| address), self.client.api.access())
            .map_err(|_| anyhow!("all nodes are paused: resume them"))
    }

    /// Returns the leader and its term, if the nodes answer at once.
    fn current_leader(&self) -> Option<(u32, u64)> {
        let is_paused = |all: &Processes| (1..=all.count()).any(|id| all.is_paused(id));
        let client = if self.processes.as_ref().is_some_and(is_paused) {
            &self.unpaused().ok()?
        } else {
            &self.client.api
        };
        let statuses = async { tokio::time::timeout(STATUS_TIMEOUT, client.statuses()).await };
        let statuses = self.client.runtime.block_on(statuses).ok()?;
        leader_of(&statuses).map(|leader| (leader.node, leader.term))
    }

    /// Fails at once if no node can answer.
    fn check_reachable(&self) -> anyhow::Result<()> {
        let next_step = if self.processes.is_some() {
            "`restart all` starts the nodes"
        } else {
            START_A_CLUSTER
        };
        check_reachable(self.client.api.addresses(), next_step)
    }

    fn submit(&self, values: &[String]) -> anyhow::Result<()> {
        self.check_reachable()?;
        let values: Vec<Bytes> = values.iter().cloned().map(Bytes::from).collect();
        let request = self.client.api.submit_with(values, SubmitOptions::default());
        let done = self.client.wait(request).map_err(|_| anyhow!(SUBMIT_CANCELLED))?;
        let done = done.map_err(|error| api_failure(&error))?.response;
        self.voice.show(serde_json::to_value(&done)?, submit_sentence(&done))
    }

    fn read(&self, local: bool) -> anyhow::Result<()> {
        self.check_reachable()?;
        let (stream, mut options) =
            (self.client.api.stream(DEFAULT_STREAM), ReadOptions::default());
        (options.local, options.values_only) = (local, true);
        let mut reader = self.client.call(|_| stream.read_with(Start::First, options))?;
        let left_out = reader.end().saturating_sub(reader.position() + SHOWN);
        if left_out > 0 && std::io::stdout().is_terminal() {
            options.limit = Some(SHOWN);
            let start = Start::Seq(reader.end() - SHOWN);
            reader = self.client.call(|_| stream.read_with(start, options))?;
            let nodes: Vec<&str> = self.client.api.addresses().collect();
            output::note(&format!(
                "the first {left_out} values are left out; all: tercet read --node {}",
                nodes.join(",")
            ));
        }
        let mut values = Vec::new();
        while let Some(page) = self.client.call(|_| reader.next_page())? {
            for record in page {
                if self.voice.is_json() {
                    values.push(value_to_json(record.value()));
                } else {
                    let shown = output::shown(record.value());
                    self.voice.say(String::from_utf8_lossy(&shown).into_owned())?;
                }
            }
        }
        if self.voice.is_json() { self.voice.data(json!({ "values": values })) } else { Ok(()) }
    }

    fn crash(&mut self, id: usize) -> anyhow::Result<()> {
        let processes = self.processes("crash")?;
        if !processes.is_running(id) {
            bail!("n{id} is down already: restart n{id} first");
        }
        let pid = processes.kill(id)?;
        self.voice.say(format!("n{id} killed (pid {pid})"))
    }

    fn pause(&mut self, id: usize) -> anyhow::Result<()> {
        self.processes("pause")?.pause(id)?;
        self.voice.say(format!("n{id} paused; `resume n{id}` lets it go on"))
    }

    fn resume(&mut self, id: usize) -> anyhow::Result<()> {
        self.processes("resume")?.resume(id)?;
        self.voice.say(format!("n{id} runs"))
    }

    fn restart(&mut self, id: usize) -> anyhow::Result<()> {
        let processes = self.processes("restart")?;
        if processes.is_running(id) {
            bail!("n{id} runs: crash n{id} first");
        }
        processes.start(id, &StartOptions::default())?;
        if self.answers(id)? {
            return self.voice.say(format!("n{id} started"));
        }
        self.voice.say(format!("n{id} started; it does not answer yet: status shows when it does"))
    }

    /// Waits until a node that was started answers, so that the next line can use it. Returns
    /// whether it answers.
    fn answers(&mut self, id: usize) -> anyhow::Result<bool> {
        let (begun, client) = (Instant::now(), self.unpaused()?);
        while begun.elapsed() < START {
            let statuses = self.client.runtime.block_on(client.statuses());
            if statuses.iter().flat_map(|(_, status)| status).any(|it| it.node as usize == id) {
                return Ok(true);
            }
            if !self.processes("restart")?.is_running(id) {
                // The node has ended. `news` reports the reason before the next line.
                return Ok(false);
            }
            interrupt::check()?;
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(false)
    }

    fn wipe(&mut self, id: usize) -> anyhow::Result<()> {
        let processes = self.processes("wipe")?;
        let was_running = processes.is_running(id);
        if was_running {
            processes.kill(id)?;
        }
        processes.wipe(id)?;
        let killed = if was_running { "killed, and " } else { "" };
        self.voice
            .say(format!("n{id}: {killed}its directory is deleted; `restart n{id}` lets it rejoin"))
    }

    fn trim(&self, keep: u64) -> anyhow::Result<()> {
        let first = self.client.call(|api| api.trim(v1::Trim::Keep(keep)))?;
        self.voice.say(format!("the log begins with record {first}"))
    }

    /// Changes a member, and starts the machine that the change needs.
    fn change_member(&mut self, change: Change, id: usize) -> anyhow::Result<()> {
        let node = NodeId::new(u8::try_from(id)?).expect("it is the number of a node");
        self.check_reachable()?;
        let (address, is_new) = match change {
            Change::Remove => (String::new(), false),
            Change::Add | Change::AddLearner | Change::Replace => self.machine_for(change, node)?,
        };
        self.processes.iter().try_for_each(Processes::keep_addresses)?;
        self.client.call(|api| api.change_member(member_request(change, node, address)))?;
        if change == Change::Remove && self.processes.is_some() {
            self.removed.insert(id);
        }
        if is_new {
            self.restart(id)?;
        }
        self.voice.say(match change {
            Change::Add => format!("{node} is a member, and votes when it has the whole log"),
            Change::AddLearner => format!("{node} gets the log, and has no vote"),
            Change::Replace => format!("{node} has a new machine, which gets the log now"),
            Change::Remove => format!("{node} is no member any more"),
        })
    }

    /// Returns the peer address of the machine for a change, and whether that machine is new.
    fn machine_for(&mut self, change: Change, node: NodeId) -> anyhow::Result<(String, bool)> {
        if self.processes.is_none() {
            return Err(Failure::new(2, ForeignNodes::needs_address(node).0).into());
        }
        let id = usize::from(node.slot());
        if change == Change::Replace && self.processes("replace")?.is_running(id) {
            bail!("{node} runs: crash {node} first");
        }
        // A directory is deleted only after a majority has answered.
        self.client.call(|api| api.tail(false))?;
        let known = self.client.call(|api| api.members())?;
        let member = known.members.into_iter().find(|member| member.id == u32::from(node.slot()));
        match (member, change == Change::Replace) {
            (Some(member), false) => return Ok((member.peer_address, false)),
            (None, true) => bail!("{node} is no member: add {node} makes it one"),
            (Some(_), true) | (None, false) => {}
        }
        let processes = self.processes.as_mut().expect("checked above");
        processes.new_machine(id)?;
        self.nodes = self.nodes.max(node.slot());
        self.removed.remove(&id);
        self.client = BlockingClient::with_access(processes.addresses(), self.client.api.access())?;
        Ok((processes.peer_addresses()[id - 1].clone(), true))
    }

    /// Returns the statuses of the members.
    fn statuses(&self) -> Statuses {
        let all = (1..).zip(self.client.statuses_of_members());
        let is_asked = |id: &usize| *id > usize::from(self.nodes) || !self.removed.contains(id);
        all.filter(|(id, _)| is_asked(id)).map(|(_, status)| status).collect()
    }

    fn transfer(&mut self, to: Option<&NodeRef>) -> anyhow::Result<()> {
        let to = to.map(|node| self.id(node)).transpose()?.map(u32::try_from).transpose()?;
        let leader = self.client.call(|api| api.transfer(to))?;
        self.leader = self.current_leader().filter(|(node, _)| *node == leader);
        self.voice.say(format!("n{leader} leads"))
    }
}

impl World for Plain {
    fn kind(&self) -> Kind {
        Kind::Plain
    }

    fn nodes(&self) -> u8 {
        self.nodes
    }

    fn client(&self) -> Option<&BlockingClient> {
        Some(&self.client)
    }

    #[allow(
        clippy::wildcard_enum_match_arm,
        reason = "whatever else the language has, or will have, needs the lab"
    )]
    fn step(&mut self, step: &Step) -> anyhow::Result<()> {
        let is_ok = |expect: &[Outcome]| matches!(expect, [] | [Outcome::Ok]);
        match &step.kind {
            StepKind::Submit { values, via: None, name: None, nowait: false, expect }
                if is_ok(expect) =>
            {
                self.submit(values)
            }
            StepKind::Read { via: None, name: None, stale, nowait: false, expect }
                if is_ok(expect) =>
            {
                self.read(*stale)
            }
            StepKind::Trim { keep, nowait: false, expect } if is_ok(expect) => self.trim(*keep),
            StepKind::Member { change, node, nowait: false, expect } if is_ok(expect) => {
                self.change_member(*change, self.id(node)?)
            }
            StepKind::Crash(nodes) => {
                self.ids(nodes)?.into_iter().try_for_each(|id| self.crash(id))
            }
            StepKind::Restart(nodes) => {
                let mut ids = self.ids(nodes)?;
                let processes = self.processes("restart")?;
                // `restart all` starts only the nodes that are down.
                ids.retain(|id| *nodes != NodeRefs::All || !processes.is_running(*id));
                ids.into_iter().try_for_each(|id| self.restart(id))
            }
            StepKind::Pause(nodes) => {
                self.ids(nodes)?.into_iter().try_for_each(|id| self.pause(id))
            }
            StepKind::Resume(nodes) => {
                let mut ids = self.ids(nodes)?;
                let processes = self.processes("resume")?;
                ids.retain(|id| *nodes != NodeRefs::All || processes.is_paused(*id));
                ids.into_iter().try_for_each(|id| self.resume(id))
            }
            StepKind::Wipe { nodes, what: Wipe::All } => {
                self.ids(nodes)?.into_iter().try_for_each(|id| self.wipe(id))
            }
            StepKind::Transfer(to) => self.transfer(to.as_ref()),
            StepKind::Run(duration) => {
                self.client.wait(async { tokio::time::sleep(*duration).await })
            }
            _ => Err(Failure::new(2, needs_the_lab(&step.text)).into()),
        }
    }

    fn leader(&mut self) -> anyhow::Result<(u32, u64)> {
        self.check_reachable()?;
        let client = self.unpaused()?;
        let confirmed = async {
            loop {
                // A linearizable read needs a majority, so a deposed leader does not count after it.
                if client.tail(false).await.is_ok()
                    && let Some(leader) = leader_of(&client.statuses().await)
                {
                    return (leader.node, leader.term);
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let leader = self.client.wait(async { tokio::time::timeout(START, confirmed).await })?;
        let why = format!("nobody leads after {} s: explain says why", START.as_secs());
        Ok(*self.leader.insert(leader.map_err(|_| Failure::new(3, why))?))
    }

    fn status(&mut self) -> anyhow::Result<(Value, String)> {
        Ok(status_of(&self.statuses()))
    }

    fn explain(&mut self) -> anyhow::Result<(Value, String)> {
        explain_of(&self.statuses())
    }

    fn offered(&mut self) -> Completions {
        let mut offered = Completions { kind: Kind::Plain, ..Completions::default() };
        if let Some(processes) = &mut self.processes {
            for id in (1..=processes.count()).filter(|id| !self.removed.contains(id)) {
                let place =
                    if processes.is_running(id) { &mut offered.up } else { &mut offered.down };
                place.push(format!("n{id}"));
            }
            if !self.announces_leader {
                // The lines of the start have named the first leader.
                (self.announces_leader, self.leader) = (true, self.current_leader());
            }
        }
        offered
    }

    fn header(&self) -> String {
        String::new()
    }

    fn profile(
        &mut self,
        _: Profile,
        _: &mut dyn FnMut(&str) -> anyhow::Result<String>,
    ) -> anyhow::Result<String> {
        bail!("{}", needs_the_lab("profile"))
    }

    fn news(&mut self) -> Vec<String> {
        // A signal also ends the nodes. They did not fail, and must not be reported.
        give_way_to_signal();
        let Some(processes) = &mut self.processes else { return Vec::new() };
        let mut news = Vec::new();
        for id in 1..=processes.count() {
            if let Some(status) = processes.take_ended(id) {
                self.removed.extend(processes.is_removed(id).then_some(id));
                let why = processes.last_line(id);
                let restart = format!("restart n{id} starts it again");
                news.push(ended(format!("n{id}"), &format!("{status}: {why}"), &restart));
            }
        }
        if self.announces_leader
            && let Some((node, term)) = self.current_leader()
            && self.leader.replace((node, term)) != Some((node, term))
        {
            news.push(format!("n{node} leads (term {term})"));
        }
        news
    }

    fn stop(&mut self) {
        if let Some(processes) = &mut self.processes {
            self.client.runtime.block_on(await_applied(&self.client.api));
            processes.stop_all();
        }
    }
}
