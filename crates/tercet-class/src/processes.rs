//! The processes of a program: when one is used again, and when a new one takes over.

use std::cell::RefCell;
use std::collections::VecDeque;

use crate::finding::{Breach, breach};
use crate::process::Process;
use crate::program::Program;
use crate::rule::Rule;

/// The first answer of a process has this many times the usual time: an interpreter must load first.
const START_FACTOR: u32 = 3;
/// The most new processes for one input.
const RETRIES_MAX: usize = 4;

/// Where a cluster gets its processes. Starting one takes longer than most scripts.
#[derive(Debug)]
pub(crate) struct Processes<'a> {
    program: &'a Program,
    /// The processes that wait for another `start`. Without them, each is used once.
    idle: Option<&'a Idle>,
    /// Whether a crash kills the process, even if others are used again.
    kills: bool,
}

/// Processes between two runs. The oldest is taken first, so a node rarely gets the same one again.
pub(crate) type Idle = RefCell<VecDeque<Process>>;

impl<'a> Processes<'a> {
    pub(crate) const fn fresh(program: &'a Program) -> Self {
        Self { program, idle: None, kills: true }
    }

    pub(crate) const fn reused(program: &'a Program, idle: &'a Idle, kills: bool) -> Self {
        Self { program, idle: Some(idle), kills }
    }

    pub(crate) const fn is_fresh(&self) -> bool {
        self.idle.is_none()
    }

    pub(crate) fn take(&self) -> Result<Process, Breach> {
        let idle = self.idle.and_then(|idle| idle.borrow_mut().pop_front());
        idle.map_or_else(|| self.spawn(), Ok)
    }

    fn spawn(&self) -> Result<Process, Breach> {
        Process::spawn(&self.program.command, self.program.dir.as_deref())
    }

    /// Gives a process an input, and returns its answer.
    ///
    /// A timeout or a kill may be the fault of the machine. So a new process takes over, and gets the
    /// earlier inputs again. The failure counts if two in a row have it at the same input.
    pub(crate) fn ask(
        &self,
        process: &mut Process,
        line: &str,
        is_start: bool,
    ) -> Result<Vec<u8>, Breach> {
        let mut answer = self.ask_once(process, line, is_start);
        if !process.needs_retry() {
            return answer;
        }
        let inputs: Vec<_> = process.inputs().map(|(line, it)| (line.to_owned(), it)).collect();
        let mut failed_at = inputs.len() - 1;
        for _ in 0..RETRIES_MAX {
            *process = self.spawn()?;
            let failure = inputs.iter().position(|(line, is_start)| {
                process.take_stderr();
                answer = self.ask_once(process, line, *is_start);
                answer.is_err()
            });
            match failure {
                Some(place) if place != failed_at && process.needs_retry() => failed_at = place,
                Some(_) | None => break,
            }
        }
        answer
    }

    fn ask_once(
        &self,
        process: &mut Process,
        line: &str,
        is_start: bool,
    ) -> Result<Vec<u8>, Breach> {
        let factor = if process.has_answered() { 1 } else { START_FACTOR };
        let timeout = self.program.timeout.map(|timeout| timeout.saturating_mul(factor));
        let left = self.program.time_left();
        if left.is_some_and(|left| left.is_zero()) {
            return Err(breach(Rule::EndlessLoop, "has used up the time for the whole grade"));
        }
        process.ask(line, is_start, timeout.into_iter().chain(left).min())
    }

    pub(crate) fn put_back(&self, process: Process) {
        if let Some(idle) = self.idle {
            idle.borrow_mut().push_back(process);
        }
    }

    pub(crate) fn crash(&self, process: Process) {
        if !self.kills {
            self.put_back(process);
        }
    }
}
