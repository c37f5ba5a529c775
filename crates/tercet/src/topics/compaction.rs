//! `tercet stream compact`, and the flags and sentences of the other commands about compaction.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tercet_client::{ApiError, Client, Reason, v1};
use tercet_text::{show_duration, show_size, visible};

use super::args::StreamLimits;
use crate::offline::stored_streams::count;
use crate::output::{self, Failure, change_failure, read_failure};

/// How often the command asks whether the pass is complete.
const POLL: Duration = Duration::from_millis(100);
/// After this time, the command looks for a queue that delays the pass.
const PATIENCE: Duration = Duration::from_secs(1);

/// Returns the compaction that the flags name, if they name any of it.
pub(super) fn named_in(flags: &StreamLimits) -> Option<v1::Compaction> {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let named = v1::Compaction {
        enabled: (flags.compact || flags.no_compact).then_some(flags.compact),
        tombstone_retention_ms: flags.tombstone_retention.map(millis),
        min_lag_ms: flags.compaction_lag.map(millis),
    };
    (named != v1::Compaction::default()).then_some(named)
}

/// Returns the compaction of a stream to create.
pub(super) fn of_new_stream(flags: &StreamLimits) -> anyhow::Result<Option<v1::Compaction>> {
    if !flags.compact && flags.tombstone_retention.or(flags.compaction_lag).is_some() {
        let why =
            "--tombstone-retention and --compaction-lag are for a compacted stream: add --compact";
        return Err(Failure::new(2, why).into());
    }
    Ok(named_in(flags).filter(|_| flags.compact))
}

/// Describes the compaction of a stream.
pub(crate) fn describe(info: v1::CompactionInfo) -> String {
    let time = |ms| show_duration(Duration::from_millis(ms));
    let holes = match info.compacted_seq {
        0 => "No pass has run yet".to_owned(),
        seq => format!("There may be holes before record {seq}"),
    };
    if !info.enabled {
        return format!("Compaction is off. {holes}.");
    }
    let lag = match info.min_lag_ms {
        0 => String::new(),
        ms => format!(", and every record for {}", time(ms)),
    };
    let pending = if info.pending { "; a pass is requested" } else { "" };
    let retention = time(info.tombstone_retention_ms);
    format!("Compaction keeps tombstones for {retention}{lag}. {holes}{pending}.")
}

/// Requests a pass, and waits for its end within `timeout`. Returns the result as JSON and as a sentence.
pub(crate) async fn run(
    client: &Client,
    name: &str,
    timeout: Option<Duration>,
) -> anyhow::Result<(Value, String)> {
    let before = Totals::of(client, name).await;
    let stream_id = before.as_ref().ok().map(|before| before.stream_id);
    client.stream(name).compact().await.map_err(|error| change_failure(&error))?;
    // The right to operate does not include reading.
    let may_read = !before.as_ref().is_err_and(|error| error.reason == Reason::Forbidden);
    let Some(timeout) = timeout.filter(|_| may_read) else {
        let object = json!({ "stream": name, "complete": false });
        return Ok((object, format!("the leader compacts {name} in the background")));
    };
    let began = Instant::now();
    let mut has_looked_for_queue = false;
    let after = loop {
        if began.elapsed() >= PATIENCE && !has_looked_for_queue {
            has_looked_for_queue = true;
            note_awaited_queue(client, name).await;
        }
        match Totals::of(client, name).await {
            Ok(totals) if stream_id.is_some_and(|id| id != totals.stream_id) => {
                let why = format!("{name} was deleted and created again meanwhile");
                return Err(Failure::new(1, why).into());
            }
            Ok(totals) if !totals.settings.enabled => {
                return Err(Failure::new(
                    1,
                    format!("the compaction of {name} was turned off meanwhile"),
                )
                .into());
            }
            Ok(totals) if !totals.is_pending => break totals,
            Err(error) if !error.is_retryable() && error.reason != Reason::Deadline => {
                return Err(read_failure(&error));
            }
            _ if began.elapsed() < timeout => tokio::time::sleep(POLL).await,
            Ok(Totals { is_held_back: true, .. }) => {
                let why = format!(
                    "{name} is not compacted after {}, and has an open transaction. The leader goes on when \
                     that ends: see tercet transactions",
                    show_duration(timeout)
                );
                return Err(Failure::new(4, why).into());
            }
            _ => {
                let why = format!(
                    "{name} is not compacted after {}. The leader goes on with it: `tercet streams \
                     {name}` shows when it is done, and `tercet explain` whether something prevents it",
                    show_duration(timeout)
                );
                return Err(Failure::new(4, why).into());
            }
        }
    };
    let earlier = before.map_or(String::new(), |before| format!(", from {}", before.text()));
    let young = match after.settings.min_lag_ms {
        0 => String::new(),
        ms => format!("; records stay for {} at least", show_duration(Duration::from_millis(ms))),
    };
    let Totals { records, bytes, .. } = after;
    Ok((
        json!({ "stream": name, "complete": true, "records": records, "bytes": bytes }),
        format!("{name} is compacted to {}{earlier}{young}", after.text()),
    ))
}

/// Names a queue of the topic that has unfinished jobs, if there is one.
async fn note_awaited_queue(client: &Client, name: &str) {
    let topic = name.split_once(':').map_or(name, |(topic, _)| topic);
    let request = v1::ListQueuesRequest { topic: Some(topic.to_owned()), ..Default::default() };
    let queues = client.queues(request).await.unwrap_or_default();
    if let Some(queue) = queues.iter().find(|queue| queue.waiting + queue.held > 0) {
        output::note(&format!(
            "the pass waits until the queue {} has finished the jobs that it has now: see tercet queue show",
            visible(&queue.name)
        ));
    }
}

/// The sums over the partitions of a stream.
#[derive(Clone, Copy)]
struct Totals {
    stream_id: u64,
    records: u64,
    bytes: u64,
    is_pending: bool,
    is_held_back: bool,
    settings: v1::CompactionInfo,
}

impl Totals {
    async fn of(client: &Client, name: &str) -> Result<Self, ApiError> {
        let all = client.stream(name).partitions().await?;
        Ok(Self {
            stream_id: all[0].id,
            settings: all[0].compaction.unwrap_or_default(),
            records: all.iter().map(v1::StreamInfo::record_count).sum(),
            bytes: all.iter().map(|info| info.bytes).sum(),
            is_held_back: all.iter().any(|info| info.stable_seq.is_some()),
            is_pending: all.iter().any(|info| info.compaction.is_some_and(|it| it.pending)),
        })
    }

    fn text(self) -> String {
        format!("{} in {}", count(self.records, "record"), show_size(self.bytes))
    }
}
