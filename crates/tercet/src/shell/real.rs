//! The shell's world for nodes that were started with `--lab`.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use anyhow::{Context as _, anyhow};
use serde_json::Value;
use tercet_client::explain::Report;
use tercet_client::random_u64;
use tercet_cluster::RealBackend;
use tercet_lab::ast::{Step, StepKind};
use tercet_lab::backend::members_of;
use tercet_lab::{Lab, Runner, interrupt, parse};
use tercet_raft::{NodeId, Profile};
use tercet_replica::faults::ActiveFaults;
use tercet_server::watch;

use super::input::{Completions, NoInput};
use super::words::Kind;
use super::{
    BlockingClient, SUBMIT_CANCELLED, Shell, Voice, World, ended, offered_of, profile_name,
    step_error,
};
use crate::lab::node::node_command;
use crate::operate::status::{explain_of, status_of};
use crate::output::note;
use crate::page::{PageLine, PageLink};

pub(crate) struct Real {
    runner: Runner<'static, RealBackend>,
    voice: Voice,
    client: BlockingClient,
    /// The number of nodes when the shell began.
    nodes: u8,
    /// Whether this program started the nodes.
    owns: bool,
    /// The page that belongs to this prompt.
    page: Option<PageLink>,
    /// The data directory that each node has last reported. A node that is down reports none.
    data: BTreeMap<u32, String>,
}

impl Real {
    pub(crate) fn new(
        backend: RealBackend,
        client: BlockingClient,
        voice: &Voice,
        owns: bool,
    ) -> anyhow::Result<Self> {
        let nodes = u8::try_from(client.api.addresses().count()).context("at most 7 nodes")?;
        let script = parse(&cluster_line(nodes, backend.profile(), "timers=auto"))
            .map_err(|errors| anyhow::anyhow!("{}", errors[0]))?;
        let mut runner = Runner::new(&script, backend, voice.teller());
        runner.number_requests_after(random_u64());
        // A node that ends from now on is reported.
        Lab::observe(&mut runner).map_err(anyhow::Error::msg)?;
        let voice = voice.clone();
        let mut world =
            Self { runner, voice, client, nodes, owns, page: None, data: BTreeMap::new() };
        world.follow_members()?;
        Ok(world)
    }

    /// Lets the client and the page know the members that this shell has added and removed.
    fn follow_members(&mut self) -> anyhow::Result<()> {
        if let Some(page) = &self.page {
            page.nodes.store(self.nodes(), Ordering::SeqCst);
        }
        let views = self.runner.views();
        let members = members_of(views);
        let asked: Vec<bool> = views.iter().map(|view| !members.lacks(view.node)).collect();
        let addresses = self.runner.backend().processes().addresses().iter().zip(asked);
        let addresses: Vec<String> =
            addresses.filter_map(|(at, is_asked)| is_asked.then_some(at)).cloned().collect();
        if self.owns && !addresses.is_empty() && !self.client.api.addresses().eq(&addresses) {
            self.client = BlockingClient::local(&addresses)?;
        }
        Ok(())
    }

    /// Runs the lines that are entered on this page, too.
    pub(crate) fn with_page(self, page: PageLink) -> Self {
        self.voice.tell_page(page.story.clone());
        Self { page: Some(page), ..self }
    }
}

/// Returns the `cluster` line of a script for such a cluster.
pub(super) fn cluster_line(nodes: u8, profile: Profile, rest: &str) -> String {
    let names: Vec<String> = (1..=nodes).map(|slot| format!("n{slot}")).collect();
    format!("cluster {} profile={} {rest}", names.join(" "), profile_name(profile))
}

impl World for Real {
    fn kind(&self) -> Kind {
        Kind::Real
    }

    fn nodes(&self) -> u8 {
        u8::try_from(self.runner.views().len()).expect("at most 7")
    }

    fn client(&self) -> Option<&BlockingClient> {
        Some(&self.client)
    }

    fn lab(&mut self) -> Option<&mut dyn Lab> {
        Some(&mut self.runner)
    }

    fn step(&mut self, step: &Step) -> anyhow::Result<()> {
        if !self.owns && matches!(step.kind, StepKind::Crash(_)) {
            let running = self.client.statuses().into_iter().filter_map(|(_, status)| status.ok());
            self.data.extend(running.map(|status| (status.node, status.data)));
        }
        let began = watch::now();
        let refusals = self.voice.refusals();
        let done = self.runner.run_line(step);
        if let Some(PageLink { story, .. }) = &self.page {
            let is_refused = self.voice.refusals() > refusals;
            match &done {
                Err(why) => story.tell(&format!("This has failed: {why}")),
                // `watch` lets time pass in many short steps, which no page needs.
                Ok(()) if is_refused || matches!(step.kind, StepKind::Run(_)) => {}
                Ok(()) => story.done(began, &step.text),
            }
        }
        self.follow_members()?;
        done.map_err(|why| {
            let is_submit = matches!(step.kind, StepKind::Submit { .. } | StepKind::Retry { .. });
            if is_submit && interrupt::is_requested() {
                anyhow!(SUBMIT_CANCELLED)
            } else {
                step_error(step, why)
            }
        })
    }

    fn status(&mut self) -> anyhow::Result<(Value, String)> {
        Ok(status_of(&self.client.statuses_of_members()))
    }

    fn explain(&mut self) -> anyhow::Result<(Value, String)> {
        explain_of(&self.client.statuses_of_members())
    }

    fn starts_nodes(&self) -> bool {
        self.owns
    }

    fn how_to_restart(&self, node: NodeId) -> String {
        if self.owns {
            return format!("restart {node}");
        }
        let data = self.data.get(&node.slot().into()).map(String::as_str);
        match node_command(node.slot(), data, &self.client.statuses()) {
            Some(command) => format!("start {node} again in its window, as before ({command})"),
            None => format!("start {node} again in its window, with the same command as before"),
        }
    }

    fn suspended(&self) -> Vec<NodeId> {
        // The shell resumes the nodes that it has paused itself.
        let found = if self.owns { Vec::new() } else { self.client.suspended() };
        found.into_iter().map(|(node, _)| node).collect()
    }

    fn faults(&mut self) -> Vec<(u32, ActiveFaults)> {
        let statuses = self.client.statuses().into_iter().filter_map(|(_, status)| status.ok());
        let faulty = statuses.filter(|status| !status.lab_faults.is_empty());
        faulty
            .map(|it| (it.node, ActiveFaults { faults: it.lab_faults, remedies: it.lab_remedies }))
            .collect()
    }

    fn begin(&mut self, text: &str) {
        if let Some(page) = &self.page {
            page.story.begin(text);
        }
    }

    fn run_for_page(&mut self) -> Vec<String> {
        let mut said = Vec::new();
        while let Some(line) = self.page.as_ref().and_then(|page| page.lines.try_recv().ok()) {
            let PageLine { text, reply } = line;
            let voice = self.voice.clone();
            let mut input = NoInput;
            let mut shell = Shell::new(self, &mut input, voice.clone());
            let mut done = Ok(());
            let sentences = voice.collect(|| done = shell.line(&text).map(drop));
            let why = done.err().map(|error| format!("{error:#}"));
            said.push(format!("on the page: {text}"));
            said.extend(sentences.iter().cloned().chain(why.clone()));
            // The page may be closed by now.
            let _ = reply.send(why.map_or(Ok(sentences), Err));
        }
        said
    }

    fn news(&mut self) -> Vec<String> {
        let Self { runner, voice, .. } = self;
        let known = runner.events().len();
        // If the nodes cannot be observed now, the next line reports it.
        let mut news = voice.collect(|| drop(Lab::observe(runner)));
        let ends = runner.events()[known..].iter().filter(|event| event.kind == "crashed");
        for node in ends.map(|event| event.node).collect::<Vec<_>>() {
            let restart = if self.owns {
                format!("restart {node} starts it again")
            } else {
                self.how_to_restart(node)
            };
            news.push(ended(node, &self.runner.backend().processes().last_line(node), &restart));
        }
        news
    }

    fn offered(&mut self) -> Completions {
        offered_of(Kind::Real, &mut self.runner)
    }

    fn header(&self) -> String {
        // The backend knows only the profile of nodes that it has started.
        let is_paper = |(_, status): &Report| status.as_ref().is_ok_and(|it| it.profile == "paper");
        let is_paper = !self.owns && self.client.statuses().iter().any(is_paper);
        let profile = if is_paper { Profile::Paper } else { self.runner.world().profile() };
        cluster_line(self.nodes, profile, "timers=auto")
    }

    fn profile(
        &mut self,
        profile: Profile,
        ask: &mut dyn FnMut(&str) -> anyhow::Result<String>,
    ) -> anyhow::Result<String> {
        let name = profile_name(profile);
        if !self.owns {
            anyhow::bail!(
                "the nodes were started elsewhere: start them there with `serve --lab --lab-profile {name}`"
            );
        }
        let answer = ask(&format!("restart all nodes that run, as {name}? [y/N]: "))?;
        if !answer.starts_with(['y', 'Y']) {
            return Ok("the nodes stay as they are".to_owned());
        }
        self.runner.backend().restart_as(profile)?;
        Ok(format!("the nodes run as {name} now, with the data that they had"))
    }

    fn stop(&mut self) {
        if self.owns {
            note(
                "stopping the nodes that were started here; their data stays in their directories",
            );
        }
        self.runner.backend().processes().stop_all();
    }
}
