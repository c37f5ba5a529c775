//! Maps each kind of step to the method that executes it.

use super::{DynRunner, Progress, StepError, Stepped};
use crate::ast::{Step, StepKind};
use crate::backend::GateChange;

/// Returns whether a step can fail because of how the nodes behave.
const fn expects(step: &StepKind) -> bool {
    matches!(
        step,
        StepKind::Expect { .. }
            | StepKind::ExpectCount { .. }
            | StepKind::ExpectTrace { .. }
            | StepKind::Wait { .. }
            | StepKind::Elect { win: true, .. }
            | StepKind::Submit { .. }
            | StepKind::Deliver(_)
            | StepKind::Discard(_)
    )
}

impl DynRunner<'_, '_> {
    pub(super) fn run_step(&mut self, step: &Step) -> Stepped {
        (self.tell)(Progress::Step { line: step.line, text: step.text.clone() });
        match self.act(step) {
            Err(StepError::Found(found)) if self.backend.is_advisory() && expects(&step.kind) => {
                self.remark(&format!("{}: {found}", step.text));
                Ok(())
            }
            result => result,
        }
    }

    /// Reports an expectation that did not come true, and that lets no script fail.
    pub(super) fn remark(&mut self, found: &str) {
        (self.tell)(Progress::Remark(format!("differs from the script: {found}")));
    }

    pub(super) fn act(&mut self, step: &Step) -> Stepped {
        match &step.kind {
            StepKind::Submit { values, via, name, nowait, expect } => {
                self.submit(values, via.as_ref(), name.as_deref(), *nowait, expect)
            }
            StepKind::Background { values, via, name, nowait } => {
                self.submit_in_background(values, via.as_ref(), name.as_deref(), *nowait)
            }
            StepKind::Retry { name, via, nowait, expect } => {
                self.retry(name, via.as_ref(), *nowait, expect)
            }
            StepKind::Read { via, name, stale, nowait, expect } => {
                self.read(via.as_ref(), name.as_deref(), *stale, *nowait, expect)
            }
            StepKind::Trim { keep, nowait, expect } => self.trim(*keep, *nowait, expect),
            StepKind::Member { change, node, nowait, expect } => {
                self.change_member(*change, node, *nowait, expect)
            }
            StepKind::Crash(nodes) => self.crash(nodes),
            StepKind::Restart(nodes) => self.restart(nodes),
            StepKind::Pause(nodes) => self.pause(nodes),
            StepKind::Resume(nodes) => self.resume(nodes),
            StepKind::Wipe { nodes, what } => self.wipe(nodes, *what),
            StepKind::Tear { node, count } => Ok(self.backend.tear(self.node(node)?, *count)?),
            StepKind::SetHeartbeat { node, interval, until_stepdown } => {
                self.set_heartbeat(node, *interval, *until_stepdown)
            }
            StepKind::SetDisk { node, disk } => {
                Ok(self.backend.set_disk(self.node(node)?, *disk)?)
            }
            StepKind::JumpClock { node, by, backward } => self.jump_clock(node, *by, *backward),
            StepKind::Elect { node, win } => self.elect(node, *win),
            StepKind::Freeze(nodes) => self.freeze(nodes, true),
            StepKind::Thaw(nodes) => self.freeze(nodes, false),
            StepKind::Transfer(to) => self.transfer(to.as_ref()),
            StepKind::Mutant { mutant, on } => self.set_mutant(*mutant, *on),
            StepKind::Cut { from, to, one_way } => self.cut(from, to, *one_way),
            StepKind::Isolate(node) => self.isolate(node),
            StepKind::Reset { one, other } => self.reset(one, other),
            StepKind::Heal => self.change_all_gates(&GateChange::Heal),
            StepKind::Delay { link, by } => {
                let by = self.backend.scale(*by);
                self.change_gate(link, |to| GateChange::Delay(to, by))
            }
            StepKind::Drop { link, kind, count } => {
                self.change_gate(link, |to| GateChange::Lose(to, *kind, *count))
            }
            StepKind::Duplicate { link, kind, count } => {
                self.change_gate(link, |to| GateChange::Double(to, *kind, *count))
            }
            StepKind::Hold { link, kind } => {
                self.change_gate(link, |to| GateChange::Hold(to, *kind))
            }
            StepKind::ListHeld => self.list_held(),
            StepKind::Deliver(selector) => self.change_held(selector, GateChange::Deliver),
            StepKind::Discard(selector) => self.change_held(selector, GateChange::Discard),
            StepKind::Release(None) => self.change_all_gates(&GateChange::Release(None)),
            StepKind::Release(Some(link)) => {
                self.change_gate(link, |to| GateChange::Release(Some(to)))
            }
            StepKind::Run(duration) => self.pass(self.backend.scale(*duration)),
            StepKind::First { time, step } => self.interrupt_after(*time, step),
            StepKind::Settle => self.settle(),
            StepKind::Wait { pred, within } => self.wait_until(pred, *within),
            StepKind::Expect { pred, at_once } => {
                self.expect(*at_once, |runner| runner.scene(|scene| scene.judge(pred)))
            }
            StepKind::ExpectCount { events, since, cmp, count } => {
                self.expect_count(events, since.as_deref(), *cmp, *count)
            }
            StepKind::ExpectTrace { since, events } => self.expect_trace(events, since.as_deref()),
            StepKind::Always { pred, until } => self.watch(step, pred, true, until),
            StepKind::Never { pred, until } => self.watch(step, pred, false, until),
            StepKind::Mark(name) => self.mark(name),
            StepKind::Let { name, node } => {
                let node = self.node(node)?;
                self.variables.insert(name.clone(), node);
                Ok(())
            }
            // `paths` has replaced a fork by the steps of its branches. A shell has no forks.
            StepKind::Fork(_) => Ok(()),
            StepKind::Say(text) => {
                (self.tell)(Progress::Say(text.clone()));
                Ok(())
            }
            StepKind::Ask { question, options, answer, because } => {
                (self.tell)(Progress::Ask {
                    question: question.clone(),
                    options: options.clone(),
                    answer: answer.clone(),
                    because: because.clone(),
                });
                Ok(())
            }
        }
    }
}
