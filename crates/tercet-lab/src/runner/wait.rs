//! Lets time pass: for a duration, until a condition holds, or until the cluster is at rest.

use std::time::Duration;

use tercet_raft::{NodeId, RoleKind};

use super::{DynRunner, LIMIT, StepError, Stepped};
use crate::ast::{Pred, Step};
use crate::backend::NodeView;

/// The number of heartbeat intervals without a change after which a cluster is at rest.
const RESTING_HEARTBEATS: u32 = 3;

/// The node, whether it is up, its role, term, commit index, last index and last term.
type NodeState = (NodeId, bool, RoleKind, u64, u64, u64, u64);

impl DynRunner<'_, '_> {
    /// Lets time pass until something may have changed, and observes it.
    pub(super) fn wait_a_little(&mut self, at_most: Duration) -> Stepped {
        let mut left = at_most.min(self.until_background_is_due());
        if let Some(end) = self.interrupt_at {
            left = left.min(end.saturating_sub(self.backend.elapsed()));
            if left.is_zero() {
                return Err(StepError::Interrupted);
            }
        }
        self.backend.wait_a_little(left)?;
        self.observe()
    }

    /// Lets time pass, and observes everything that happens meanwhile.
    pub(super) fn pass(&mut self, duration: Duration) -> Stepped {
        let end = self.backend.elapsed() + duration;
        loop {
            let left = end.saturating_sub(self.backend.elapsed());
            if left.is_zero() {
                return self.observe();
            }
            self.wait_a_little(left)?;
        }
    }

    /// Waits until `test` succeeds. If that takes longer than `limit`, the last result of `test` is
    /// the error.
    pub(super) fn wait_for<T>(
        &mut self,
        limit: Duration,
        mut test: impl FnMut(&mut Self) -> Stepped<Result<T, String>>,
    ) -> Stepped<T> {
        let end = self.backend.elapsed() + limit;
        loop {
            match test(self)? {
                Ok(value) => return Ok(value),
                Err(found) if self.backend.elapsed() >= end => return Err(found.into()),
                Err(_) => {}
            }
            let left = end.saturating_sub(self.backend.elapsed());
            self.wait_a_little(left.min(self.backend.heartbeat()))?;
        }
    }

    pub(super) fn wait_until(&mut self, pred: &Pred, within: Duration) -> Stepped {
        let within = self.backend.scale(within).max(self.backend.patience());
        self.wait_for(within, |runner| Ok(runner.scene(|scene| scene.judge(pred))))
    }

    /// Waits until nothing changes for a few heartbeats.
    pub(super) fn settle(&mut self) -> Stepped {
        let end = self.backend.elapsed() + LIMIT;
        let mut resting = 0;
        let mut before = self.state();
        while resting < RESTING_HEARTBEATS {
            self.pass(self.backend.heartbeat())?;
            let now = self.state();
            resting = if now == before { resting + 1 } else { 0 };
            before = now;
            if self.backend.elapsed() > end {
                return Err(format!("it does not come to rest within {LIMIT:?}").into());
            }
        }
        Ok(())
    }

    /// Returns the values that do not change while a cluster is at rest.
    fn state(&self) -> (Vec<NodeState>, usize, usize) {
        let node = |view: &NodeView| {
            let last_term = view.log.last().map_or(0, |entry| entry.term);
            (view.node, view.up, view.role, view.term, view.commit, view.last(), last_term)
        };
        // A request without an answer does not keep the cluster from being at rest.
        let answered = self.requests.iter().filter(|request| request.ticket.is_none()).count();
        (self.views.iter().map(node).collect(), answered, self.backend.hidden_progress())
    }

    /// Runs a step, but interrupts it after some time. Its clients keep waiting.
    pub(super) fn interrupt_after(&mut self, time: Duration, step: &Step) -> Stepped {
        self.interrupt_at = Some(self.backend.elapsed() + self.backend.scale(time));
        let result = self.act(step);
        self.interrupt_at = None;
        for (position, request) in self.requests.iter_mut().enumerate() {
            request.awaited &= self.background.iter().any(|it| it.request() == Some(position));
        }
        self.reads.iter_mut().for_each(|read| read.awaited = false);
        match result {
            Err(StepError::Interrupted) => self.observe(),
            other => other,
        }
    }
}
