//! The metrics of queues. They are collected for each scrape, as those of streams are.

use std::ops::Bound;
use std::time::Instant;

use tercet_client::ApiError;
use tercet_client::v1::QueueInfo;

use super::stream_metrics::{SERIES_MAX, escaped};
use crate::command::{MemoryClaim, text_memory};
use crate::service::NodeHandle;
use crate::service::queues::describe::QueuePage;

/// The memory of a queue with its series, apart from its name.
const QUEUE_MEMORY: usize = 2048;

/// The first queues by name, and the number of all.
#[derive(Debug, Default)]
pub(super) struct QueueMetrics {
    queues: Vec<QueueInfo>,
    count: usize,
}

impl QueueMetrics {
    /// Reads pages until the deadline. The queues that are left then have no series in this scrape.
    pub(super) async fn read(
        node: &NodeHandle,
        claim: &MemoryClaim,
        deadline: Instant,
    ) -> Result<Self, ApiError> {
        let mut queues: Vec<QueueInfo> = Vec::new();
        loop {
            let (turn, before) = (node.scrapes.lock().await, claim.bytes());
            let view = node.view(false, deadline).await?;
            let from = queues.last().map_or(Bound::Unbounded, |last| Bound::Excluded(&*last.name));
            let page = QueuePage::of(
                view.catalog.queues_from(from),
                SERIES_MAX - queues.len(),
                (view.log_ms, node.condition.borrow().refuses_records),
                claim,
            )?;
            let count = view.catalog.queue_count();
            drop((turn, view));
            let page = page.measure(node, false).await;
            let memory =
                page.queues.iter().map(|queue| QUEUE_MEMORY + 8 * text_memory(&queue.name));
            claim.set(before + memory.sum::<usize>())?;
            queues.extend(page.queues);
            if !page.more || queues.len() == SERIES_MAX || deadline <= Instant::now() {
                return Ok(Self { queues, count });
            }
        }
    }

    /// Returns the metrics in the OpenMetrics text format.
    pub(super) fn encode(&self) -> String {
        let series = |more: &str, value: fn(&QueueInfo) -> u64| {
            let line = |queue: &QueueInfo| {
                format!("{{queue=\"{}\"{more}}} {}", escaped(&queue.name), value(queue))
            };
            Vec::from_iter(self.queues.iter().map(line))
        };
        let jobs = [
            series(r#",state="waiting""#, |it| it.waiting),
            series(r#",state="held""#, |it| it.held),
            series(r#",state="dead""#, |it| it.dead),
        ];
        let mut out = String::new();
        for (name, help, lines) in [
            ("queues", "Queues", vec![format!(" {}", self.count)]),
            ("queue_jobs", "The jobs of a queue, by their state", jobs.concat()),
            (
                "queue_oldest_job_age_seconds",
                "The age of the oldest job that is not done",
                series("", |it| it.oldest_age_ms() / 1000),
            ),
            (
                "queue_blocked",
                "1 if something keeps a queue from going on",
                series("", |it| it.obstacle.is_some().into()),
            ),
            ("queue_accepted_total", "Accepted jobs", series("", |it| it.accepted)),
            ("queue_redelivered_total", "Repeated deliveries", series("", |it| it.redelivered)),
            ("queue_died_total", "Jobs that were given up", series("", |queue| queue.died)),
            (
                "queue_lost_total",
                "Jobs that were deleted before they were done",
                series("", |it| it.lost),
            ),
        ] {
            let (family, kind) =
                name.strip_suffix("_total").map_or((name, "gauge"), |it| (it, "counter"));
            out += &format!("# HELP tercet_{family} {help}.\n# TYPE tercet_{family} {kind}\n");
            out.extend(lines.iter().map(|line| format!("tercet_{name}{line}\n")));
        }
        out
    }
}
