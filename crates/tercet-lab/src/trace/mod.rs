//! A run as a trace: text with one JSON object per line, from which the page, the diagrams and
//! `tercet lab show` draw everything.
//!
//! [`simulate`] is a pure function of a script and a seed. To step back, to seek and to fork is to
//! call it again.

mod item;
mod record;

use std::cell::RefCell;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

pub use item::Item;
pub(crate) use item::unnamed_value;
pub use record::{InputPlace, Moment, Recorder, SharedRecorder};
pub use tercet_replica::report::{
    Micros, Peer, ReportedEntry, ReportedEvent, ReportedMessage, ReportedState, SlotNumber,
};

use crate::ast::{Script, StepKind};
use crate::backend::{Backend, Done};
use crate::library::{self, Scenario};
use crate::{ScriptError, SimBackend, parse, run};

/// Runs a script in the simulator, and returns the trace. Without a seed, the one of the script is
/// used. If the script has errors, the trace consists of them.
pub fn simulate(text: &str, seed: Option<u64>) -> Vec<Item> {
    simulate_on(text, seed, |script, seed, recorder| {
        let mut backend = SimBackend::new(script, seed)?;
        backend.record_to(recorder);
        Ok(backend)
    })
}

/// Does what [`simulate`] does, on clusters that `world` creates for the script and the seed. They
/// report to the recorder.
pub fn simulate_on<B: Backend>(
    text: &str,
    seed: Option<u64>,
    mut world: impl FnMut(&Script, u64, SharedRecorder) -> Done<B>,
) -> Vec<Item> {
    match parse(text) {
        Ok(script) => {
            let seed = seed.unwrap_or(script.header.seed);
            simulate_script(text, &script, seed, |recorder| world(&script, seed, recorder))
        }
        Err(errors) => errors.into_iter().map(|error| error_item(text, error)).collect(),
    }
}

fn simulate_script<B: Backend>(
    text: &str,
    script: &Script,
    seed: u64,
    mut world: impl FnMut(SharedRecorder) -> Done<B>,
) -> Vec<Item> {
    let fork = script.steps.iter().find(|step| matches!(step.kind, StepKind::Fork(_)));
    let recorder = Rc::new(RefCell::new(Recorder::new(fork.map(|step| step.line))));
    let world = || world(Rc::clone(&recorder));
    let report = run(script, None, world, &mut |progress| recorder.borrow_mut().note(&progress));
    let failures = match report {
        Ok(report) => report.failures,
        Err(error) => {
            let (line, column, found) = (1, 1, String::new());
            let error = ScriptError { line, column, found, message: error.0, suggestion: None };
            return vec![error_item(text, error)];
        }
    };
    let first = script.steps.first().map_or(usize::MAX, |step| step.line);
    let head: Vec<&str> = text.lines().take(first - 1).collect();
    let run = Item::Run {
        title: script.header.title.clone(),
        cite: script.header.cites.join("; "),
        seed: Some(seed),
        head: head.join("\n").trim_end().to_owned(),
        program: None,
    };
    let mut items = vec![run];
    items.extend(recorder.take().finish(&failures));
    for item in &mut items {
        if let Item::Step { line: Some(line), text: step, .. } = item
            && step.ends_with('{')
        {
            *step = block(text, *line);
        }
    }
    items
}

/// Returns the lines of a script from `line` to the end of the block that begins there.
fn block(text: &str, line: usize) -> String {
    let lines = text.lines().skip(line - 1);
    let end = lines.clone().position(|line| line.trim().starts_with('}')).unwrap_or(0);
    let lines: Vec<&str> = lines.take(end + 1).map(str::trim).collect();
    lines.join("\n")
}

/// Converts an error in a script that has this text.
pub fn error_item(text: &str, error: ScriptError) -> Item {
    let ScriptError { line, column, found, message, suggestion } = error;
    let text = text.lines().nth(line.saturating_sub(1)).unwrap_or_default().to_owned();
    Item::Error { line, column, found, message, suggestion, text }
}

/// Returns a trace as text, with one item per line.
pub fn to_text(items: &[Item]) -> String {
    let mut text = String::new();
    for item in items {
        text.push_str(&serde_json::to_string(item).expect("an item has only names as keys"));
        text.push('\n');
    }
    text
}

/// A request of the page: the body of `POST /v1/simulate`.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SimulateRequest {
    /// The text of the script.
    pub script: String,
    /// The seed. Without one, the script's own is used.
    #[serde(default)]
    pub seed: Option<u64>,
}

/// Answers a request of the page with a trace. `request` is a [`SimulateRequest`] as JSON.
///
/// # Errors
/// The request is not one. The text says why.
pub fn answer(request: &[u8]) -> Result<String, String> {
    let request: SimulateRequest =
        serde_json::from_slice(request).map_err(|error| error.to_string())?;
    Ok(to_text(&simulate(&request.script, request.seed)))
}

/// Returns the scenarios of the library as a JSON array, for the page: the answer to
/// `GET /v1/scenarios`.
pub fn scenarios() -> String {
    #[derive(Serialize)]
    struct Listed {
        title: String,
        #[serde(flatten)]
        scenario: Scenario,
    }
    let listed = |scenario: &Scenario| {
        let title = parse(scenario.text).map_or_else(|_| String::new(), |it| it.header.title);
        Listed { title, scenario: *scenario }
    };
    let all: Vec<Listed> = library::SCENARIOS.iter().map(listed).collect();
    serde_json::to_string(&all).expect("text can be written as JSON")
}
