//! A node without a driver, for tests and fuzzing. The caller answers its commands.

use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tercet_streams::{Ends, Start, StreamRecord};
use tokio::sync::{mpsc, watch};

use super::{NodeHandle, Shared};
use crate::command::{Condition, DriverCommand, NodeProgress, Page, Range};
use crate::config::Limits;
use crate::history::History;
use crate::metrics::Metrics;
use crate::security::Guard;

impl Page {
    /// Returns the answer of a stand-in whose stream has these values, from 1 to before `next_seq`.
    pub(crate) fn of_stand_in(range: &Range, next_seq: u64, value: impl Fn(u64) -> Bytes) -> Self {
        let from = match range.start {
            Start::First | Start::Since(_) => 1,
            Start::Seq(seq) => seq,
            Start::Last(count) => next_seq.saturating_sub(count).max(1),
        };
        let mut records = Vec::new();
        let mut bytes = 0;
        for seq in from..next_seq.min(from.saturating_add(range.limit)) {
            if bytes >= range.bytes_max {
                break;
            }
            let value = value(seq);
            bytes += value.len() as u64;
            records.push(StreamRecord {
                seq,
                time_ms: 7,
                value: Some(value),
                key: None,
                headers: Vec::new(),
            });
        }
        let stream_id = u64::from(!range.source.name.is_default());
        let resume_seq = from + records.len() as u64;
        Self {
            records,
            stream_id,
            generation_id: None,
            batches: Vec::new(),
            encoded: Default::default(),
            ends: Ends::new(1..next_seq, None),
            isolation: range.isolation,
            resume_seq,
            records_left: None,
            compacted_seq: 0,
            purged_seq: 0,
            aborted_seq: 0,
            first_appended: None,
            has_append_time: false,
            taken: None,
        }
    }
}

impl NodeHandle {
    /// Returns the parts of a stand-in that has not been cloned yet.
    pub(crate) fn shared_mut(&mut self) -> &mut Shared {
        Arc::get_mut(&mut self.shared).expect("it has no clones")
    }

    /// Returns the handle of a node with slot 1 that has no driver. The caller answers the
    /// commands. It is used for tests and fuzzing.
    pub(crate) fn of_stand_in(
        commands: mpsc::UnboundedSender<DriverCommand>,
        progress: watch::Receiver<NodeProgress>,
    ) -> Self {
        // A handle takes a closed channel for the end of its node.
        static STAND_IN: LazyLock<watch::Sender<Condition>> = LazyLock::new(|| {
            let at = Instant::now() + Duration::from_hours(24);
            watch::Sender::new(Condition {
                unready: None,
                origin: Some(1),
                generation: 1,
                knows_revocations: true,
                at,
                ..Condition::starting()
            })
        });
        let metrics = Arc::<Metrics>::default();
        let budget = metrics.budget(Limits::default().inflight_bytes_max);
        let shared = Shared {
            commands,
            progress,
            condition: STAND_IN.subscribe(),
            catalog_index: Arc::default(),
            dead_jobs: Arc::default(),
            scans: Default::default(),
            scrapes: Arc::default(),
            searches: Default::default(),
            decompressions: super::write::intake::decompressions(),
            totals: Default::default(),
            ages: Default::default(),
            placements: Default::default(),
            clients: Default::default(),
            history: Arc::new(History::new(Instant::now())),
            metrics,
            sessions: Mutex::default(),
            id: 1,
            #[cfg(feature = "lab")]
            lab: None,
            guard: Guard::default(),
        };
        Self::new(shared, budget)
    }
}
