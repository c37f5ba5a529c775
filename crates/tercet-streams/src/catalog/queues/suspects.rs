//! Keeps a poison job from taking good jobs with it.
//!
//! A process that crashes fails all its jobs, also those of different acquisitions, and nobody
//! knows which leases belong to one process. So a job whose lease has run out is a *suspect*. In
//! its last two attempts it is *on trial*: no worker of the queue holds another suspect meanwhile.
//!
//! ```text
//!  attempt   1  2  3 │ 4        4  5       a and p crash one process together, three times
//!  a         ✗  ✗  ✗ │ accepted
//!  p         ✗  ✗  ✗ │          ✗  ✗       only p dies
//! ```
//! A job that its worker has released is no suspect, so an outage does not make the queue work one
//! job at a time.

use std::cell::OnceCell;

use super::QueueInfo;
use crate::{JobRun, QueueSettings};

/// The suspects that the workers of a queue hold.
pub(crate) struct HeldSuspects<'a> {
    queue: QueueInfo<'a>,
    /// The highest delivery count among them. Few queues have a suspect that waits, so the search
    /// is put off.
    deliveries: OnceCell<Option<u16>>,
}

impl<'a> HeldSuspects<'a> {
    pub(crate) const fn of(queue: QueueInfo<'a>) -> Self {
        Self { queue, deliveries: OnceCell::new() }
    }

    /// Returns whether some neighbouring jobs in the same state may be delivered while these
    /// suspects are held.
    pub(crate) fn admit(&self, run: &JobRun, settings: &QueueSettings) -> bool {
        if !run.is_suspect {
            return true;
        }
        let Some(deliveries) = *self.deliveries.get_or_init(|| self.search()) else { return true };
        // The count of a held job includes its present attempt, so it had one less before that.
        // `delivers_alone` says whether the attempt after so many is one of the last two.
        let has_trial = settings.delivers_alone(deliveries.saturating_sub(1));
        !has_trial && !settings.delivers_alone(run.deliveries)
    }

    fn search(&self) -> Option<u16> {
        let runs = self.queue.partitions().flat_map(|(_, partition)| partition.runs());
        let held = runs.filter(|run| run.is_suspect && run.state.holder().is_some());
        held.map(|run| run.deliveries).max()
    }
}
