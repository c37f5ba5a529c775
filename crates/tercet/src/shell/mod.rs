//! The shell. It runs on plain nodes, on nodes with the lab, and on the simulator. The parser of
//! the `.lab` language reads every line, except for the shell's own words, which are in `words`.
//!
//! A [`World`] is what the shell runs on. If a world does not support a word, the shell answers
//! with an alternative.

mod client;
mod export;
mod input;
mod members;
mod menu;
mod plain;
mod real;
mod run;
mod sim;
mod voice;
mod why;
mod words;

use std::fmt::Display;
use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use serde_json::{Value, json};
use tercet_client::explain::lab_faults;
use tercet_lab::ast::{Step, StepKind};
use tercet_lab::backend::{NodeView, members_of};
use tercet_lab::{Lab, SimBackend, interrupt, parse, parse_step};
use tercet_raft::{NodeId, Profile};
use tercet_replica::WAS_REMOVED;
use tercet_replica::faults::ActiveFaults;

use crate::lab::play::{Audience, play, wait_for_key};
use crate::output::{self, Failure};
use crate::serve::advice::NodeLogs;

pub(crate) use client::BlockingClient;
pub(crate) use input::{Input, PipedInput, Terminal, restore_terminal};
pub(crate) use menu::{cancel_item, is_item};
pub(crate) use plain::Plain;
pub(crate) use real::Real;
pub(crate) use run::{answer_lines, do_lines};
pub(crate) use sim::{Sim, SimOptions};
pub(crate) use voice::{Mode, Voice};

use self::input::{Completions, Entered};
use self::sim::Branches;
use self::words::Kind;

/// How often the nodes are observed while nobody has entered a line.
const NEWS: Duration = Duration::from_millis(200);
/// The error of a submit that Ctrl-C has cancelled.
const SUBMIT_CANCELLED: &str = "cancelled: the values may still be appended";

/// The target of a shell's commands: plain nodes, nodes with the lab, or the simulator.
pub(crate) trait World {
    /// Returns the kind of the world. It decides which words are available.
    fn kind(&self) -> Kind;
    /// Returns the number of nodes.
    fn nodes(&self) -> u8;
    /// Returns the lab, if the world has one.
    fn lab(&mut self) -> Option<&mut dyn Lab> {
        None
    }
    /// Returns a client of the nodes, if the nodes are real.
    fn client(&self) -> Option<&BlockingClient> {
        None
    }
    /// Runs a step of the language.
    fn step(&mut self, step: &Step) -> anyhow::Result<()>;
    /// Announces a typed line. Its steps follow: one for a line of the language, none or several
    /// for a word of the shell.
    fn begin(&mut self, _text: &str) {}
    /// Returns the status of each node, as JSON and as text.
    fn status(&mut self) -> anyhow::Result<(Value, String)>;
    /// Returns a summary of the cluster's state, as JSON and as text.
    fn explain(&mut self) -> anyhow::Result<(Value, String)>;
    /// Returns the leader and its term.
    fn leader(&mut self) -> anyhow::Result<(u32, u64)> {
        let views = self.lab().context("this world has no lab")?.look()?;
        let leader = views.iter().filter(|view| view.is_leader()).max_by_key(|view| view.term);
        let leader = leader.context("nobody leads now: explain says why")?;
        Ok((leader.node.slot().into(), leader.term))
    }
    /// Returns whether the shell can start a node that is down.
    fn starts_nodes(&self) -> bool {
        true
    }
    /// Says how a node that is down is started again.
    fn how_to_restart(&self, node: NodeId) -> String {
        format!("restart {node}")
    }
    /// Returns the nodes that were started elsewhere and accept connections, but do not answer.
    fn suspended(&self) -> Vec<NodeId> {
        Vec::new()
    }
    /// Returns the slot of each running node that has faults of the lab, with these faults.
    fn faults(&mut self) -> Vec<(u32, ActiveFaults)> {
        Vec::new()
    }
    /// Returns the names that completion can offer at the moment.
    fn offered(&mut self) -> Completions;
    /// Returns the head of a script that starts with the same cluster.
    fn header(&self) -> String;
    /// Restarts the nodes with another variant of Raft. It may request a confirmation by `ask`.
    /// Returns a sentence about the result.
    fn profile(
        &mut self,
        profile: Profile,
        ask: &mut dyn FnMut(&str) -> anyhow::Result<String>,
    ) -> anyhow::Result<String>;
    /// Returns the branches, if the world can return to earlier states.
    fn branches(&mut self) -> Option<&mut dyn Branches> {
        None
    }
    /// Runs the lines that were entered on the page. Returns what there is to print.
    fn run_for_page(&mut self) -> Vec<String> {
        Vec::new()
    }
    /// Returns a sentence for each thing that has happened without a command since the last call.
    fn news(&mut self) -> Vec<String> {
        Vec::new()
    }
    /// Stops the nodes that this program started.
    fn stop(&mut self);
}

/// The decision whether the shell reads another line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Next {
    Go,
    Quit,
}

/// A parsed line.
enum Line {
    /// An empty line or a comment.
    Nothing,
    /// A word of the shell, with its arguments.
    Own(Vec<String>),
    /// A step of the `.lab` language.
    Step(Step),
}

/// A shell that runs lines in a world.
pub(crate) struct Shell<'a> {
    world: &'a mut dyn World,
    input: &'a mut dyn Input,
    voice: Voice,
    /// The lines that were typed since `record start`.
    recorded: Option<Vec<String>>,
    /// The logs that are watched for a person at the prompt.
    logs: Option<NodeLogs>,
}

impl<'a> Shell<'a> {
    pub(crate) fn new(world: &'a mut dyn World, input: &'a mut dyn Input, voice: Voice) -> Self {
        Self { world, input, voice, recorded: None, logs: None }
    }

    pub(crate) fn watching(self, logs: Option<NodeLogs>) -> Self {
        Self { logs, ..self }
    }

    /// Reads and runs lines until the input ends. Returns whether a line failed.
    pub(crate) fn prompt(&mut self) -> anyhow::Result<bool> {
        let mut failed = false;
        let mut was_cancelled = false;
        let prompt = self.world.kind().prompt();
        loop {
            let offered = if self.input.is_person() {
                self.world.offered()
            } else {
                self.world.news().into_iter().try_for_each(|news| self.voice.say(news))?;
                Completions::default()
            };
            // Ctrl-C cancels the next line, not one that has ended already.
            interrupt::take();
            let (world, logs) = (&mut *self.world, &mut self.logs);
            let mut observed = Instant::now();
            let mut meanwhile = || {
                let mut said = world.run_for_page();
                if observed.elapsed() >= NEWS {
                    said.extend(world.news());
                    said.extend(logs.iter_mut().flat_map(NodeLogs::news));
                    observed = Instant::now();
                }
                said
            };
            let text = match self.input.line(prompt, &offered, &mut meanwhile)? {
                Entered::Line(text) => text,
                Entered::End => return Ok(failed),
                Entered::Cancelled => {
                    if was_cancelled {
                        output::note("Ctrl-D or quit ends");
                    }
                    was_cancelled = true;
                    continue;
                }
            };
            was_cancelled = false;
            match self.line(&text) {
                Ok(Next::Go) => {}
                Ok(Next::Quit) => return Ok(failed),
                Err(error) if output::is_broken_pipe(&error) => return Err(error),
                // The terminal has printed `^C`.
                Err(error) if interrupt::is_requested() => output::note(&format!("\n{error:#}")),
                Err(error) => {
                    failed = true;
                    output::error(&format!("{error:#}"));
                }
            }
            if interrupt::take() {
                self.input.drop_typed_ahead()?;
            }
        }
    }

    fn line(&mut self, text: &str) -> anyhow::Result<Next> {
        let text = words::after_prompt(text).unwrap_or(text);
        match self.understand(text)? {
            Line::Nothing => Ok(Next::Go),
            Line::Own(words) => {
                self.world.begin(text);
                let words: Vec<&str> = words.iter().map(String::as_str).collect();
                self.own(&words)
            }
            Line::Step(step) => {
                self.world.begin(text);
                if matches!(step.kind, StepKind::Crash(_)) && !self.world.starts_nodes() {
                    self.crash_elsewhere(&step, text)?;
                } else {
                    self.run(&step, text)?;
                }
                Ok(Next::Go)
            }
        }
    }

    /// Crashes nodes that only a person can start again, and says which and how.
    fn crash_elsewhere(&mut self, step: &Step, text: &str) -> anyhow::Result<()> {
        let before = self.lab()?.look()?;
        self.run(step, text)?;
        for view in self.lab()?.look()? {
            let node = view.node;
            if !view.up && before.iter().any(|it| it.node == node && it.up) {
                self.voice
                    .say(format!("{node} has crashed: {}", self.world.how_to_restart(node)))?;
            }
        }
        Ok(())
    }

    /// Parses a line without running it. Fails with an explanation if this world does not support
    /// it.
    fn understand(&self, text: &str) -> anyhow::Result<Line> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let words = words.split(|word| word.starts_with('#')).next().unwrap_or_default();
        let Some(first) = words.first() else { return Ok(Line::Nothing) };
        let kind = self.world.kind();
        let usage = |why: String| anyhow::Error::from(Failure::new(2, why));
        let word = words::find(first);
        if let Some(word) = word.filter(|word| !word.is_for(kind)) {
            return Err(usage(word.instead()));
        }
        let is_item = is_item(first);
        if is_item && kind == Kind::Plain {
            return Err(usage(words::needs_the_lab(first)));
        }
        // Scripts know no addresses.
        let has_address =
            matches!(words, ["add" | "replace", .., last] if last.starts_with("peer="));
        if is_item || has_address || word.is_some_and(|word| word.own) || *first == "exit" {
            return Ok(Line::Own(words.iter().map(|word| (*word).to_owned()).collect()));
        }
        match parse_step(text, self.world.nodes()) {
            Ok(_) if word.is_none() && kind == Kind::Plain => {
                Err(usage(words::needs_the_lab(first)))
            }
            Ok(step) => Ok(Line::Step(step)),
            Err(error) => Err(usage(match word {
                Some(word) => format!("{}. Usage: {}", error.sentence(), word.usage(kind)),
                None if error.suggestion.is_none() && error.column > 1 => error.sentence(),
                None => words::unknown(first, kind),
            })),
        }
    }

    /// Runs a word of the shell.
    fn own(&mut self, words: &[&str]) -> anyhow::Result<Next> {
        match words {
            ["quit" | "exit"] => return Ok(Next::Quit),
            ["help"] => {
                for text in words::help(self.world.kind()) {
                    self.voice.say(text)?;
                }
            }
            ["help", word] => {
                let kind = self.world.kind();
                let found = words::find(word).with_context(|| words::unknown(word, kind))?;
                self.voice.say(format!("{}\n  {}", found.usage(kind), found.what))?;
                if !found.is_for(kind) {
                    self.voice.say(found.instead())?;
                }
            }
            ["status"] => {
                let (value, text) = self.world.status()?;
                self.voice.show(value, text)?;
            }
            ["explain"] => {
                let (value, text) = self.world.explain()?;
                self.voice.show(value, text)?;
            }
            ["leader"] => {
                let (leader, term) = self.world.leader()?;
                let text = format!("n{leader} leads (term {term})");
                self.voice.show(json!({ "leader": leader, "term": term }), text)?;
            }
            ["members"] => self.members()?,
            ["add" | "replace", ..] => self.member_elsewhere(words)?,
            ["json", "on"] => self.voice.set_json(true),
            ["json", "off"] => self.voice.set_json(false),
            ["logs"] => self.logs()?,
            ["why"] => self.why(None)?,
            ["why", node] => self.why(Some(node))?,
            ["watch"] => self.watch(Duration::from_secs(5))?,
            ["watch", time] => {
                let time = tercet_text::parse_duration(time).map_err(|why| Failure::new(2, why))?;
                self.watch(time)?;
            }
            ["profile", "paper"] => self.profile(Profile::Paper)?,
            ["profile", "modern"] => self.profile(Profile::Modern)?,
            ["play", name] => self.play(name)?,
            ["record", "start"] => self.record()?,
            ["save", file] => self.save(file)?,
            ["export", format] => self.export(format, None)?,
            ["export", format, file] => self.export(format, Some(file))?,
            ["menu"] => self.print_menu()?,
            [word, answers @ ..] if is_item(word) => self.menu(word, answers)?,
            ["undo" | "back" | "history" | "fork" | "switch" | "branches", ..] => {
                self.travel(words)?;
            }
            [word, ..] => return Err(misused(word, self.world.kind())),
            [] => {}
        }
        Ok(Next::Go)
    }

    /// Runs a word that undoes commands or works with branches.
    fn travel(&mut self, words: &[&str]) -> anyhow::Result<()> {
        let branches = self.world.branches().context("only the simulator has branches")?;
        let said = match words {
            ["undo"] => vec![branches.back(1)?],
            ["back", count] => {
                let count = count.parse().ok().filter(|count| *count > 0);
                let count = count.ok_or_else(|| misused("back", Kind::Sim))?;
                vec![branches.back(count)?]
            }
            ["history"] => branches.history(),
            ["fork"] => vec![branches.fork(None)?],
            ["fork", name] => vec![branches.fork(Some(name))?],
            ["switch", name] => vec![branches.switch(name)?],
            ["branches"] => branches.list(),
            [word, ..] => return Err(misused(word, Kind::Sim)),
            [] => Vec::new(),
        };
        said.into_iter().try_for_each(|text| self.voice.say(text))
    }

    fn lab(&mut self) -> anyhow::Result<&mut dyn Lab> {
        self.world.lab().context("this needs the lab: start the nodes with `tercet dev --lab`")
    }

    /// Runs a line of the language that the shell itself has composed.
    fn step(&mut self, text: &str) -> anyhow::Result<()> {
        self.run(&self.parse(text)?, text)
    }

    fn parse(&self, text: &str) -> anyhow::Result<Step> {
        parse_step(text, self.world.nodes())
            .map_err(|error| Failure::new(2, error.sentence()).into())
    }

    fn run(&mut self, step: &Step, text: &str) -> anyhow::Result<()> {
        self.world.step(step)?;
        if matches!(step.kind, StepKind::Read { stale: false, .. }) {
            self.explain_read()?;
        }
        if let Some(recorded) = &mut self.recorded {
            recorded.push(text.trim().to_owned());
        }
        Ok(())
    }

    fn logs(&mut self) -> anyhow::Result<()> {
        let mut views = self.lab()?.look()?;
        views.sort_by_key(|view| (std::cmp::Reverse((view.is_leader(), view.term)), view.node));
        let line = |view| output::wrapped(&log_line(view), &std::io::stdout());
        views.iter().try_for_each(|view| self.voice.say(line(view)))
    }

    fn watch(&mut self, duration: Duration) -> anyhow::Result<()> {
        if self.world.kind() == Kind::Sim {
            // Virtual time passes at once.
            return self.step(&format!("run {}ms", duration.as_millis()));
        }
        let end = Instant::now() + duration;
        while Instant::now() < end {
            let step = parse_step("run 50ms", self.world.nodes()).expect("it is a step");
            self.world.step(&step)?;
        }
        Ok(())
    }

    fn profile(&mut self, profile: Profile) -> anyhow::Result<()> {
        let input = &mut *self.input;
        let said = self.world.profile(profile, &mut |prompt| input.ask(prompt))?;
        self.voice.say(said)?;
        if self.recorded.take().is_some() {
            self.voice.say("the recording ended: a script has one profile; record start again")?;
        }
        Ok(())
    }

    /// Plays a scenario in a simulator of its own. The shell's cluster is not affected.
    fn play(&mut self, name: &str) -> anyhow::Result<()> {
        let passed = play(name, self)?;
        if interrupt::is_requested() {
            bail!("cancelled");
        }
        if !passed {
            bail!("{name} did not end as it should");
        }
        Ok(())
    }

    /// Starts to record the lines that are typed.
    fn record(&mut self) -> anyhow::Result<()> {
        if self.world.branches().is_some() {
            return self.voice.say("all is written down here: `save FILE` writes it as a script");
        }
        // The script has to begin with the leader that the person saw.
        self.recorded = Some(vec![format!("elect {} win", self.leader()?)]);
        self.voice.say("recording: `save FILE` writes what is typed from here on as a script")
    }

    /// Writes the recorded lines as a script, and reports whether it passes in the simulator.
    fn save(&mut self, file: &str) -> anyhow::Result<()> {
        let steps = match self.world.branches() {
            Some(branches) => branches.lines(),
            None => self.recorded.clone().context("nothing was recorded: record start first")?,
        };
        let mut text =
            format!("title \"Recorded\"   cite \"a shell\"\n{}\n\n", self.world.header());
        for step in &steps {
            text.push_str(step);
            text.push('\n');
        }
        let script = parse(&text).map_err(|errors| {
            let shown: Vec<String> = errors.iter().map(|error| error.render(file, &text)).collect();
            anyhow::anyhow!("what was typed makes no script:\n{}", shown.join("\n"))
        })?;
        fs::write(file, &text).with_context(|| format!("{file} cannot be written"))?;
        let world = || SimBackend::new(&script, script.header.seed);
        let report = tercet_lab::run(&script, None, world, &mut |_| {})?;
        let count = steps.len();
        self.voice.say(match report.failures.first() {
            None => format!(
                "{file}: {count} steps; it passes in the simulator (again: tercet lab run {file})"
            ),
            Some(failure) => format!(
                "{file}: {count} steps; in the simulator line {} fails: {}",
                failure.line, failure.found
            ),
        })
    }

    /// Returns the name of the leader.
    fn leader(&mut self) -> anyhow::Result<String> {
        let views = self.lab()?.look()?;
        let leader = views.iter().filter(|view| view.is_leader()).max_by_key(|view| view.term);
        let leader = leader.context("nobody leads now: `why` says what keeps the nodes from it")?;
        Ok(leader.node.to_string())
    }
}

/// The error of a `wait` or an `expect` whose predicate is false.
#[derive(Debug)]
struct Unmet(String);

impl Display for Unmet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Unmet {}

/// Returns the error of a step. For a false predicate, the runner says only what it has found.
fn step_error(step: &Step, why: String) -> anyhow::Error {
    let is_predicate = matches!(step.kind, StepKind::Wait { .. } | StepKind::Expect { .. });
    if is_predicate && !interrupt::is_requested() {
        Unmet(format!("`{}` did not come true; found: {why}", step.text)).into()
    } else {
        anyhow::Error::msg(why)
    }
}

/// Describes the active faults of the lab, in a sentence for each node.
fn fault_lines(world: &mut dyn World) -> Vec<String> {
    let faults = world.faults().into_iter();
    faults.filter_map(|(slot, active)| lab_faults(slot, &active.faults, &active.remedies)).collect()
}

/// Returns the error for a word of the shell with wrong arguments.
fn misused(word: &str, kind: Kind) -> anyhow::Error {
    let usage = words::find(word).map_or_else(|| word.to_owned(), |word| word.usage(kind));
    Failure::new(2, format!("Usage: {usage}")).into()
}

impl Audience for Shell<'_> {
    fn say(&mut self, text: &str) {
        // A run continues if its output has no reader.
        let _ = self.voice.say(text);
    }

    fn ask(&mut self, prompt: &str) -> Option<String> {
        self.input.ask(prompt).ok()
    }

    fn is_person(&self) -> bool {
        self.input.is_person()
    }

    fn wait(&mut self) -> bool {
        !self.input.is_person() || wait_for_key()
    }
}

/// Describes a node and its log in one line. Nobody can ask a node that is down, so its line shows
/// what was last seen of it.
pub(crate) fn log_line(view: &NodeView) -> String {
    let mark = if view.is_leader() { "★" } else { " " };
    let state = match (view.up, view.paused) {
        (false, _) => "down".to_owned(),
        (true, true) => "paused".to_owned(),
        (true, false) if view.table.joining.contains(&view.node.slot()) => "joining".to_owned(),
        (true, false) if view.table.learners.contains(&view.node.slot()) => "learner".to_owned(),
        (true, false) => view.role.to_string(),
    };
    if !view.known {
        return format!("{} {mark} {state}; its term and its log are not known", view.node);
    }
    let seen = if view.up { "" } else { "not known; last seen " };
    format!(
        "{} {mark} @{} {state:<11} {seen}commit={} log = {}",
        view.node,
        view.term,
        view.commit,
        view.log_text()
    )
}

/// Reports a node that has ended without a command. `restart` says how it is started again.
fn ended(node: impl Display, why: &str, restart: &str) -> String {
    if why.contains(WAS_REMOVED) {
        return format!("{node} has ended: it is no member any more");
    }
    format!("{node} ended by itself ({why}): {restart}")
}

/// Returns the nodes and held messages of a lab that completion can offer.
fn offered_of(kind: Kind, lab: &mut dyn Lab) -> Completions {
    let held = lab.held().unwrap_or_default();
    let views = lab.look().unwrap_or_default();
    let members = members_of(&views);
    let named = |keep: &dyn Fn(&NodeView) -> bool| {
        views.iter().filter(|view| keep(view)).map(|view| view.node.to_string()).collect()
    };
    Completions {
        kind,
        up: named(&|view| view.up && !view.paused),
        down: named(&|view| !view.up && !members.lacks(view.node)),
        paused: named(&|view| view.paused),
        held: held.iter().map(|held| format!("#{}", held.number)).collect(),
        branches: Vec::new(),
    }
}

const fn profile_name(profile: Profile) -> &'static str {
    match profile {
        Profile::Paper => "paper",
        Profile::Modern => "modern",
    }
}
