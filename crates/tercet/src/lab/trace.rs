//! Traces as files: one JSON object per line (docs/internals/trace-format.md). `tercet lab show FILE.trace`
//! opens a trace at the failure.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};
use tercet_lab::backend::{LabEvent, NodeView};
use tercet_lab::diagram::{self, Diagram, Format};
use tercet_lab::trace::{Item, Recorder, ReportedEntry, ReportedState, SlotNumber, to_text};
use tercet_lab::{Failure, Progress};
use tercet_sim::swarm::Outcome;

use super::early_trace::{early_trace, is_early_trace};
use crate::output;

/// The number of lines that are shown without `--whole`, counted from the end.
const BEFORE: usize = 40;

/// The steps and events of a run, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trace(Recorder);

impl Trace {
    pub(crate) fn note(&mut self, progress: &Progress) {
        self.0.note(progress);
    }

    /// Writes the run and its failures to a file, and returns the path. The name of the file
    /// contains the script and the seed.
    pub(crate) fn write(
        &self,
        script: &str,
        seed: u64,
        failures: &[Failure],
    ) -> anyhow::Result<PathBuf> {
        let stem =
            Path::new(script).file_stem().map_or("run".into(), |stem| stem.to_string_lossy());
        save(&stem, seed, run(script, Some(seed)), self.0.clone().finish(failures))
    }

    /// Writes a run of `tercet sim`, with the invariant that was broken.
    pub(super) fn write_run(self, command: &str, outcome: &Outcome) -> anyhow::Result<PathBuf> {
        let mut items = vec![branch(outcome.nodes)];
        items.extend(self.0.finish(&[]));
        let at = if let Some(Item::End { at }) = items.last() { *at } else { 0 };
        items.extend(outcome.states.iter().map(|state| Item::Told { at, text: state.clone() }));
        items.extend(outcome.failure.iter().map(|failure| Item::Broken {
            at,
            invariant: failure.violation.invariant.to_string(),
            text: failure.violation.facts.clone(),
            cells: Vec::new(),
        }));
        save("sim", outcome.seed, run(command, Some(outcome.seed)), items)
    }

    /// Returns a run without a script as the text of a trace file.
    pub(crate) fn text(&self, what: &str, nodes: u8) -> String {
        let mut items = vec![run(what, None), branch(nodes)];
        items.extend(self.0.clone().finish(&[]));
        to_text(&items)
    }

    /// Returns a run without branches as a diagram.
    pub(crate) fn diagram(&self, title: &str, nodes: u8) -> Diagram {
        Diagram::new(title, nodes, self.0.clone().finish(&[]).iter().filter_map(item_of))
    }
}

fn run(title: &str, seed: Option<u64>) -> Item {
    Item::Run {
        title: title.to_owned(),
        cite: String::new(),
        seed,
        head: String::new(),
        program: None,
    }
}

const fn branch(nodes: u8) -> Item {
    Item::Branch { name: None, nodes, forks_at: None }
}

fn save(stem: &str, seed: u64, head: Item, items: Vec<Item>) -> anyhow::Result<PathBuf> {
    let path = std::env::temp_dir().join(format!("tercet-{stem}-seed{seed}.trace"));
    let items: Vec<Item> = std::iter::once(head).chain(items).collect();
    fs::write(&path, to_text(&items))
        .with_context(|| format!("{} cannot be written", path.display()))?;
    Ok(path)
}

/// Returns the state of a node as JSON.
pub(crate) fn view_json(view: &NodeView) -> Value {
    json!({"node": view.node.to_string(), "up": view.up, "role": view.role.to_string(),
        "term": view.term, "commit": view.commit, "log": view.log_text()})
}

/// Converts an item for a diagram. Returns `None` if the diagram does not show it.
fn item_of(item: &Item) -> Option<diagram::Item> {
    if let Item::Step { text, .. } = item {
        return Some(diagram::Item::Step(text.clone()));
    }
    if let Item::Event(event) = item { LabEvent::of(event).map(diagram::Item::Event) } else { None }
}

/// Returns the diagram of one branch of a run: the branch of this name, or else the one that
/// failed, or else the last one.
fn diagram_of(title: &str, items: &[Item], branch: Option<&str>) -> anyhow::Result<Diagram> {
    let (mut branches, mut failed) = (Vec::new(), None);
    for (place, item) in items.iter().enumerate() {
        if let Item::Branch { name, nodes, .. } = item {
            branches.push((place, name.as_deref(), *nodes));
        } else if matches!(item, Item::Step { ok: false, .. }) {
            failed = failed.or(branches.last().copied());
        }
    }
    let found = match branch {
        Some(_) => branches.iter().find(|(_, name, _)| *name == branch).copied(),
        None => failed.or(branches.last().copied()),
    };
    let (begin, name, nodes) = found.with_context(|| {
        let known: Vec<&str> = branches.iter().filter_map(|(_, name, _)| *name).collect();
        match branch {
            Some(wanted) if known.is_empty() => format!("there is no branch {wanted}: it has none"),
            Some(wanted) => format!("there is no branch {wanted}: there are {}", known.join(", ")),
            None => "this trace does not say how many nodes there were".to_owned(),
        }
    })?;
    if !(1..=7).contains(&nodes) {
        anyhow::bail!("a cluster has 1 to 7 nodes");
    }
    let rest = items[begin + 1..].iter();
    let shown = rest.take_while(|item| !matches!(item, Item::Branch { .. }));
    let title = name.map_or(title.to_owned(), |branch| format!("{title} – {branch}"));
    Ok(Diagram::new(&title, nodes, shown.filter_map(item_of)))
}

/// Prints the diagram of a scenario that ran in the simulator.
pub(super) fn draw(
    title: &str,
    trace: Trace,
    branch: Option<&str>,
    format: Format,
) -> anyhow::Result<()> {
    let items = trace.0.finish(&[]);
    Ok(output::text(diagram_of(title, &items, branch)?.write(format).trim_end())?)
}

/// Prints the diagram of a saved trace.
pub(super) fn draw_file(path: &Path, branch: Option<&str>, format: Format) -> anyhow::Result<()> {
    let items = read(path)?;
    Ok(output::text(diagram_of(title_of(&items), &items, branch)?.write(format).trim_end())?)
}

fn title_of(items: &[Item]) -> &str {
    if let Some(Item::Run { title, .. }) = items.first() { title } else { "a run" }
}

/// Prints a trace: the steps and events before the failure, and the state of the nodes at the
/// failure.
pub(crate) fn show(path: &Path, whole: bool) -> anyhow::Result<()> {
    let items = read(path)?;
    let seed = if let Some(Item::Run { seed: Some(seed), .. }) = items.first() {
        format!(", seed {seed}")
    } else {
        String::new()
    };
    output::text(format!("{}{seed}", title_of(&items)))?;
    let mut shown = Shown { whole, ..Shown::default() };
    items.iter().for_each(|item| shown.add(item));
    shown.add_failure();
    let lines = shown.lines;
    let skip = if whole { 0 } else { lines.len().saturating_sub(BEFORE) };
    if skip > 0 {
        output::text(format!("… {skip} lines before: --whole shows all"))?;
    }
    for text in &lines[skip..] {
        output::text(text)?;
    }
    Ok(())
}

/// The longest file with a trace, in bytes.
const TRACE_BYTES_MAX: u64 = 128 << 20;

/// Reads the lines of a trace. There is at least one.
fn read(path: &Path) -> anyhow::Result<Vec<Item>> {
    let text = tercet_text::read_file(path, TRACE_BYTES_MAX).map_err(anyhow::Error::msg)?;
    if is_early_trace(&text) {
        return early_trace(&text).map_err(|why| anyhow::anyhow!("{}:{why}", path.display()));
    }
    let items = text
        .lines()
        .zip(1..)
        .filter(|(line, _)| !line.trim().is_empty())
        .map(|(line, number)| {
            serde_json::from_str::<Item>(line)
                .with_context(|| format!("{}:{number}: this is no trace", path.display()))
        })
        .collect::<anyhow::Result<Vec<Item>>>()?;
    if items.is_empty() {
        anyhow::bail!("{}: this is no trace: it is empty", path.display());
    }
    Ok(items)
}

/// A trace as text, while its items are read.
#[derive(Default)]
struct Shown {
    whole: bool,
    lines: Vec<String>,
    /// The last state of each node, with its log.
    nodes: BTreeMap<SlotNumber, (ReportedState, Vec<ReportedEntry>)>,
    /// The step that failed in the present branch, in words.
    failed: Option<String>,
}

impl Shown {
    fn add(&mut self, item: &Item) {
        let text = match item {
            Item::Branch { name, .. } => {
                self.add_failure();
                self.nodes.clear();
                match name {
                    Some(name) => format!("branch {name}"),
                    None => return,
                }
            }
            Item::Step { line, text, ok, found, .. } => {
                if !ok {
                    let place =
                        line.map_or("at the end".to_owned(), |line| format!("at line {line}"));
                    let found = found.as_deref().unwrap_or_default();
                    self.failed =
                        Some(format!("FAILED {place}\n  expected: {text}\n  found:    {found}"));
                }
                let number = line.map_or(String::new(), |line| line.to_string());
                format!("{number:>4}  {text}")
            }
            Item::Event(event) if self.whole || event.told => {
                let at = Duration::from_micros(event.at).as_secs_f64() * 1000.0;
                format!("      {at:>9.1} ms n{} {}", event.node, event.text)
            }
            Item::State(state) => return self.note_state(state),
            Item::Say { text, .. } | Item::Told { text, .. } => format!("      {text}"),
            Item::Answer { value: Some(value), text, .. } => format!("      {value}: {text}"),
            Item::Answer { text, .. } => format!("      {text}"),
            Item::Broken { invariant, text, .. } => format!("BROKEN {invariant}\n  {text}"),
            Item::Error { line, column, message, .. } => format!("{line}:{column}: {message}"),
            Item::Event(_)
            | Item::Run { .. }
            | Item::Message(_)
            | Item::Link { .. }
            | Item::Ask { .. }
            | Item::Fault { .. }
            | Item::Done { .. }
            | Item::End { .. } => return,
        };
        self.lines.push(text);
    }

    fn note_state(&mut self, state: &ReportedState) {
        let (known, log) =
            self.nodes.entry(state.node).or_insert_with(|| (state.clone(), Vec::new()));
        known.clone_from(state);
        if let (Some(from), Some(entries)) = (state.from, &state.log) {
            log.truncate(usize::try_from(from.saturating_sub(1)).unwrap_or(usize::MAX));
            log.extend(entries.iter().cloned());
        }
    }

    /// Adds the failure of the present branch, if there is one, with the states of the nodes.
    fn add_failure(&mut self) {
        let Some(mut text) = self.failed.take() else { return };
        for (state, log) in self.nodes.values() {
            let ReportedState { node, term, commit, .. } = state;
            let role = if state.up { &state.role } else { "down" };
            let log: Vec<String> = log.iter().map(ToString::to_string).collect();
            let log = if log.is_empty() { "empty".to_owned() } else { log.join(" ") };
            text.push_str(&format!("\n  n{node} {role} @{term} commit={commit} log = {log}"));
        }
        self.lines.push(text);
    }
}
