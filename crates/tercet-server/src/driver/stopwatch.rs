//! Measures where the time of a submit goes, for one submit in each batch.
//!
//! One is enough, because all submits of a batch share every stage but the queue. The first submit
//! is measured: it waited longest.
//!
//! ```text
//!   queued ── Queue ──► taken ── Append ──► sent ── Quorum ──► begin_turn ── Apply ──► answered
//! ```
//! The small words are the methods that the driver calls, and the others are the stages. A *tag* is
//! the driver's number for a submit.

use std::collections::VecDeque;
use std::time::Instant;

use crate::metrics::{Metrics, SubmitStage};

/// A measured submit, and when its current stage began.
#[derive(Clone, Copy, Debug)]
struct TimedSubmit {
    tag: u64,
    since: Instant,
}

/// The submits whose stages are being measured.
#[derive(Debug)]
pub(crate) struct Stopwatch {
    /// This turn's first submit, since the API handed it to the driver.
    queued: Option<TimedSubmit>,
    /// When the driver last began to handle inputs, or the end of its own disk write.
    turn: Instant,
    /// A submit that was taken but not sent yet.
    taken: Option<TimedSubmit>,
    /// The submits that were sent and not answered yet, in order.
    sent: VecDeque<TimedSubmit>,
}

impl Stopwatch {
    pub(crate) fn new() -> Self {
        Self { queued: None, turn: Instant::now(), taken: None, sent: VecDeque::new() }
    }

    /// Notes that the driver begins to handle inputs or the end of a disk write.
    pub(crate) fn begin_turn(&mut self) -> Instant {
        self.turn = Instant::now();
        self.turn
    }

    /// Notes a submit that the API has handed to the driver. Only the first of a batch is kept.
    pub(crate) fn queued(&mut self, tag: u64, handed_over: Instant) {
        self.queued.get_or_insert(TimedSubmit { tag, since: handed_over });
    }

    /// Notes that the submits of this turn are being appended to the log.
    pub(crate) fn taken(&mut self, metrics: &Metrics) {
        if let Some(TimedSubmit { tag, since }) = self.queued.take() {
            let now = Instant::now();
            metrics.observe_stage(SubmitStage::Queue, now.saturating_duration_since(since));
            self.taken = Some(TimedSubmit { tag, since: now });
        }
    }

    /// Notes that the messages of this turn were handed to the links.
    pub(crate) fn sent(&mut self, metrics: &Metrics) {
        if let Some(TimedSubmit { tag, since }) = self.taken.take() {
            let now = Instant::now();
            metrics.observe_stage(SubmitStage::Append, now.saturating_duration_since(since));
            self.sent.push_back(TimedSubmit { tag, since: now });
        }
    }

    /// Notes that a submit is answered. Returns the current time if this submit is measured.
    pub(crate) fn answered(&mut self, tag: u64, metrics: &Metrics) -> Option<Instant> {
        if self.taken.is_some_and(|taken| taken.tag == tag) {
            // The submit was refused, or repeats one that is in the log. Nothing was sent for it.
            self.taken = None;
            return None;
        }
        let at = self.sent.iter().position(|sent| sent.tag == tag)?;
        let since = self.sent.remove(at)?.since;
        let now = Instant::now();
        metrics.observe_stage(SubmitStage::Quorum, self.turn.saturating_duration_since(since));
        metrics.observe_stage(SubmitStage::Apply, now.saturating_duration_since(self.turn));
        Some(now)
    }
}
