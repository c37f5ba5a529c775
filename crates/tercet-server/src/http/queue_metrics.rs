//! The metrics of queues. They are collected for each scrape, as those of streams are.
//!
//! A *scrape* is one request for `/metrics`, and a *series* is one line of its answer, such as
//! `tercet_queue_jobs{queue="mail",state="held"} 3`. The queues are read a page at a time.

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
/// How many times the memory of a queue's name is counted, because each series repeats the name.
const NAME_COPIES: usize = 8;

/// The first queues by name, and the number of all.
#[derive(Debug, Default)]
pub(super) struct QueueMetrics {
    queues: Vec<QueueInfo>,
    count: usize,
}

impl QueueMetrics {
    /// Reads pages until the deadline. The queues that are left then have no series in this scrape.
    /// `claim` is the scrape's part of the memory budget, and grows by what is kept.
    pub(super) async fn read(
        node: &NodeHandle,
        claim: &MemoryClaim,
        deadline: Instant,
    ) -> Result<Self, ApiError> {
        let mut queues: Vec<QueueInfo> = Vec::new();
        loop {
            // Scrapes take turns, so that a write waits for one page, however many there are.
            let turn = node.scrapes.lock().await;
            let before = claim.bytes();
            let is_linearizable = false;
            let view = node.view(is_linearizable, deadline).await?;
            let from = queues.last().map_or(Bound::Unbounded, |last| Bound::Excluded(&*last.name));
            let page = QueuePage::of(
                view.catalog.queues_from(from),
                SERIES_MAX - queues.len(),
                (view.log_ms, node.condition.borrow().refuses_records),
                claim,
            )?;
            let count = view.catalog.queue_count();
            drop((turn, view));
            // Adds what the catalog lacks: the number of new jobs, and the age of the oldest.
            let with_partitions = false;
            let page = page.measure(node, with_partitions).await;
            let memory_of =
                |queue: &QueueInfo| QUEUE_MEMORY + NAME_COPIES * text_memory(&queue.name);
            claim.set(before + page.queues.iter().map(memory_of).sum::<usize>())?;
            queues.extend(page.queues);
            if !page.more || queues.len() == SERIES_MAX || deadline <= Instant::now() {
                return Ok(Self { queues, count });
            }
        }
    }

    /// Returns the metrics in the OpenMetrics text format.
    pub(super) fn encode(&self) -> String {
        let mut out = String::new();
        describe_family(&mut out, "queues", "Queues");
        out += &format!("tercet_queues {}\n", self.count);

        describe_family(&mut out, "queue_jobs", "The jobs of a queue, by their state");
        self.write_series(&mut out, "queue_jobs", r#",state="waiting""#, |queue| queue.waiting);
        self.write_series(&mut out, "queue_jobs", r#",state="held""#, |queue| queue.held);
        self.write_series(&mut out, "queue_jobs", r#",state="dead""#, |queue| queue.dead);

        let mut by_queue = |name, help, value: fn(&QueueInfo) -> u64| {
            describe_family(&mut out, name, help);
            self.write_series(&mut out, name, "", value);
        };
        let help = "The age of the oldest job that is not done";
        by_queue("queue_oldest_job_age_seconds", help, |queue| queue.oldest_age_ms() / 1000);
        let help = "1 if something keeps a queue from going on";
        by_queue("queue_blocked", help, |queue| queue.obstacle.is_some().into());
        by_queue("queue_accepted_total", "Accepted jobs", |queue| queue.accepted);
        by_queue("queue_redelivered_total", "Repeated deliveries", |queue| queue.redelivered);
        by_queue("queue_died_total", "Jobs that were given up", |queue| queue.died);
        let help = "Jobs that were deleted before they were done";
        by_queue("queue_lost_total", help, |queue| queue.lost);
        out
    }

    /// Writes one line of a metric for each queue. `more_labels` follow the queue's name.
    fn write_series(
        &self,
        out: &mut String,
        name: &str,
        more_labels: &str,
        value: fn(&QueueInfo) -> u64,
    ) {
        for queue in &self.queues {
            let label = escaped(&queue.name);
            *out += &format!("tercet_{name}{{queue=\"{label}\"{more_labels}}} {}\n", value(queue));
        }
    }
}

/// Writes the head of a metric. A name that ends in `_total` is that of a counter.
fn describe_family(out: &mut String, name: &str, help: &str) {
    let family = name.strip_suffix("_total").unwrap_or(name);
    let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
    *out += &format!("# HELP tercet_{family} {help}.\n# TYPE tercet_{family} {kind}\n");
}
