//! Warns about lines of a script that may behave differently on real processes than in the
//! simulator.
//!
//! A portable script checks what the protocol decides. It does not check what depends on timing or
//! on the network. A warning never stops a run.

use std::fmt;

use crate::ast::{
    Cmp, Condition, EventPattern, Number, Pred, Script, Step, StepKind, Timers, World,
};

/// The kinds of events that happen again when a message is sent again or batched differently.
const REPEATED_KINDS: &[&str] = &["append", "append_accepted", "persisted", "matchindex", "drop"];

/// A warning about a line that may fail on real processes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Warning {
    /// The line, from 1.
    pub line: usize,
    /// The problem, and what to write instead.
    pub message: String,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.line, self.message)
    }
}

/// Returns the warnings for a script, in the order of its lines. A script that `requires sim` gets
/// none, because it never runs on real processes.
pub fn lint(script: &Script) -> Vec<Warning> {
    if script.header.requires.as_ref().is_some_and(|requires| requires.world == World::Sim) {
        return Vec::new();
    }
    let auto = script.header.timers == Timers::Auto;
    let mut warnings = Vec::new();
    lint_steps(&script.steps, auto, false, &mut warnings);
    warnings
}

/// Checks steps in order. `just_ran` says that no step since the last `run` has let the cluster
/// come to rest.
fn lint_steps(steps: &[Step], auto: bool, mut just_ran: bool, warnings: &mut Vec<Warning>) {
    for step in steps {
        let mut warn = |message: String| warnings.push(Warning { line: step.line, message });
        if auto && just_ran && is_expectation(&step.kind) {
            warn(
                "what holds right after \"run\" depends on timing: put \"settle\" or \"wait\" \
                 between"
                    .to_owned(),
            );
        }
        if auto && let Some(term) = predicate(&step.kind).and_then(exact_term) {
            warn(format!(
                "with timers=auto there may be more elections than one: write \">={term}\" \
                 instead of term {term}"
            ));
        }
        if let StepKind::ExpectCount { events, cmp, count, .. } = &step.kind
            && is_brittle(events, *cmp, *count)
        {
            warn(format!(
                "\"{}\" happens again when a message is sent again: compare with >= or count \
                 something that is decided once",
                events.kind
            ));
        }
        just_ran = matches!(step.kind, StepKind::Run(_)) || (just_ran && takes_no_time(&step.kind));
        if let StepKind::Fork(branches) = &step.kind {
            for branch in branches {
                lint_steps(&branch.steps, auto, just_ran, warnings);
            }
        }
    }
}

fn is_expectation(step: &StepKind) -> bool {
    matches!(
        step,
        StepKind::Expect { .. } | StepKind::ExpectCount { .. } | StepKind::ExpectTrace { .. }
    )
}

/// Returns whether the step leaves the cluster as it is. An expectation after such a step still
/// comes right after the `run` before it.
fn takes_no_time(step: &StepKind) -> bool {
    matches!(
        step,
        StepKind::Say(_)
            | StepKind::Ask { .. }
            | StepKind::Mark(_)
            | StepKind::Let { .. }
            | StepKind::ListHeld
            | StepKind::Fork(_)
    )
}

fn predicate(step: &StepKind) -> Option<&Pred> {
    match step {
        StepKind::Expect { pred, .. }
        | StepKind::Wait { pred, .. }
        | StepKind::Always { pred, .. }
        | StepKind::Never { pred, .. } => Some(pred),
        StepKind::Submit { .. }
        | StepKind::Retry { .. }
        | StepKind::Read { .. }
        | StepKind::Trim { .. }
        | StepKind::Member { .. }
        | StepKind::Crash(_)
        | StepKind::Restart(_)
        | StepKind::Pause(_)
        | StepKind::Resume(_)
        | StepKind::Wipe { .. }
        | StepKind::Tear { .. }
        | StepKind::SetHeartbeat { .. }
        | StepKind::SetDisk { .. }
        | StepKind::JumpClock { .. }
        | StepKind::Cut { .. }
        | StepKind::Isolate(_)
        | StepKind::Reset { .. }
        | StepKind::Heal
        | StepKind::Delay { .. }
        | StepKind::Drop { .. }
        | StepKind::Duplicate { .. }
        | StepKind::Hold { .. }
        | StepKind::ListHeld
        | StepKind::Deliver(_)
        | StepKind::Discard(_)
        | StepKind::Release(_)
        | StepKind::Elect { .. }
        | StepKind::Transfer(_)
        | StepKind::Run(_)
        | StepKind::First { .. }
        | StepKind::Background { .. }
        | StepKind::Settle
        | StepKind::Freeze(_)
        | StepKind::Thaw(_)
        | StepKind::ExpectCount { .. }
        | StepKind::ExpectTrace { .. }
        | StepKind::Let { .. }
        | StepKind::Mark(_)
        | StepKind::Fork(_)
        | StepKind::Say(_)
        | StepKind::Ask { .. }
        | StepKind::Mutant { .. } => None,
    }
}

/// Returns the term that a predicate demands as an exact number. `$L.term` does not count, because
/// it follows the run.
fn exact_term(pred: &Pred) -> Option<u64> {
    if let Pred::Leader { term: Some((Cmp::Equal, Number::Literal(term))), .. } = pred {
        return Some(*term);
    }
    let Pred::Nodes { conditions, .. } = pred else { return None };
    conditions.iter().find_map(|condition| {
        if let Condition::Term(Cmp::Equal, Number::Literal(term)) = condition {
            Some(*term)
        } else {
            None
        }
    })
}

/// Returns whether retransmissions can change the result of the comparison. They cannot change
/// whether there was an event at all.
fn is_brittle(events: &EventPattern, cmp: Cmp, count: u64) -> bool {
    REPEATED_KINDS.contains(&events.kind.as_str())
        && matches!(cmp, Cmp::Equal | Cmp::NotEqual)
        && count > 0
}
