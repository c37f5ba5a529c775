//! The metrics of a node. Each node has its own registry, so that several nodes in one process do
//! not mix.
//!
//! The driver and the service set them through the `note_…` and `observe_…` methods. The help
//! texts in the `register…` functions say what each one means.

mod certificates;

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};
use tercet_client::ApiError;
use tercet_client::v1::CertificateStatus;
use tercet_raft::Event;
use tercet_replica::{Alarms, MemoryUse, Submitted};
use tercet_streams::CleaningStatus;

use self::certificates::Certificates;
use crate::budget::Budget;

/// How many of the latest syncs are kept to compute the 99th percentile.
const SYNCS_KEPT: usize = 1024;
/// The usual memory for a remembered key, in bytes.
const KEY_BYTES: usize = 200;

/// The stages of a submit. Each begins where the previous one ends. The leader writes its own disk
/// while it waits for the followers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SubmitStage {
    /// From the arrival of the submit until the driver takes it.
    Queue,
    /// Until it is in the log's memory and sent to the followers.
    Append,
    /// Until the driver learns that a majority has it on disk.
    Quorum,
    /// Until it is applied and the driver answers.
    Apply,
    /// Until the task that serves the client has the answer.
    Answer,
}

impl SubmitStage {
    /// The names of the stages, in the order of the variants.
    const NAMES: [&'static str; 5] = ["queue", "append", "quorum", "apply", "answer"];
}

/// The label of the histogram of stages.
#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct StageLabel {
    stage: &'static str,
}

/// The label of the counter of submits.
#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
pub struct ResultLabel {
    /// `ok`, or the reason of the error.
    result: String,
}

impl ResultLabel {
    fn of(result: &str) -> Self {
        Self { result: result.to_owned() }
    }
}

/// The metrics of a node.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    submits: Family<ResultLabel, Counter>,
    /// The counter of successful submits, which is part of `submits`. It is looked up only once.
    submits_ok: Counter,
    records: Counter,
    /// Seconds from the beginning of a write to the end of its sync.
    sync: Histogram,
    turn: Histogram,
    /// Seconds from the arrival of a submit at this node to its answer.
    submit_seconds: Histogram,
    /// Seconds that one submit of each batch spent in each [`SubmitStage`].
    stage_seconds: [Histogram; SubmitStage::NAMES.len()],
    term: Gauge<i64, AtomicI64>,
    is_leader: Gauge<i64, AtomicI64>,
    role_changes: Counter,
    last_index: Gauge<u64, AtomicU64>,
    durable_index: Gauge<u64, AtomicU64>,
    commit_index: Gauge<u64, AtomicU64>,
    next_seq: Gauge<u64, AtomicU64>,
    connections: Gauge<i64, AtomicI64>,
    inflight_bytes: Gauge<u64, AtomicU64>,
    slow_disk: Gauge<i64, AtomicI64>,
    full_disk: Gauge<i64, AtomicI64>,
    disk_stalls: Counter,
    /// Seconds since the running write was begun; 0 while no write is running. Updated by
    /// [`Self::encode`].
    sync_running: Gauge<f64, AtomicU64>,
    damaged_entries: Gauge<u64, AtomicU64>,
    repaired_entries: Counter,
    quarantined: Gauge<i64, AtomicI64>,
    unknown_values: Gauge<u64, AtomicU64>,
    health: Gauge<i64, AtomicI64>,
    ready: Gauge<i64, AtomicI64>,
    cluster_version: Gauge<i64, AtomicI64>,
    cluster_version_max: Gauge<i64, AtomicI64>,
    memory: MemoryGauges,
    space: SpaceGauges,
    certificates: Certificates,
    /// When a backup last reported that it is durable, in seconds since 1970.
    backup_stored: Gauge<u64, AtomicU64>,
    /// Whether a program other than the web UI has asked for the metrics.
    was_scraped: AtomicBool,
    latest_syncs: Mutex<Ring>,
    /// When the running write was begun. The driver may be blocked by its disk, so the time is
    /// computed by whoever reads the metrics.
    flush_began: Mutex<Option<Instant>>,
}

/// The durations of the latest syncs in microseconds, as a ring buffer.
#[derive(Debug, Default)]
struct Ring {
    values: Vec<u32>,
    /// The place of the oldest value once the buffer is full.
    next: usize,
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::with_prefix("tercet");
        let seconds: fn() -> Histogram = || Histogram::new(exponential_buckets(0.000_005, 2.0, 20));
        let submits = Family::<ResultLabel, Counter>::default();
        let stages = Family::new_with_constructor(seconds);
        let metrics = Self {
            submits_ok: submits.get_or_create_owned(&ResultLabel::of("ok")),
            submits,
            records: Counter::default(),
            sync: seconds(),
            turn: seconds(),
            submit_seconds: seconds(),
            stage_seconds: SubmitStage::NAMES
                .map(|stage| stages.get_or_create_owned(&StageLabel { stage })),
            term: Gauge::default(),
            is_leader: Gauge::default(),
            role_changes: Counter::default(),
            last_index: Gauge::default(),
            durable_index: Gauge::default(),
            commit_index: Gauge::default(),
            next_seq: Gauge::default(),
            connections: Gauge::default(),
            inflight_bytes: Gauge::default(),
            slow_disk: Gauge::default(),
            full_disk: Gauge::default(),
            disk_stalls: Counter::default(),
            sync_running: Gauge::default(),
            damaged_entries: Gauge::default(),
            repaired_entries: Counter::default(),
            quarantined: Gauge::default(),
            unknown_values: Gauge::default(),
            health: Gauge::default(),
            ready: Gauge::default(),
            cluster_version: Gauge::default(),
            cluster_version_max: Gauge::default(),
            memory: MemoryGauges::default(),
            space: SpaceGauges::default(),
            certificates: Certificates::default(),
            backup_stored: Gauge::default(),
            was_scraped: AtomicBool::new(false),
            latest_syncs: Mutex::new(Ring::default()),
            flush_began: Mutex::new(None),
            registry: Registry::default(),
        };
        metrics.register_submits(&mut registry, stages);
        metrics.register_state(&mut registry);
        metrics.register_alarms(&mut registry);
        metrics.memory.register(&mut registry);
        metrics.space.register(&mut registry);
        registry.register_collector(Box::new(metrics.certificates.clone()));
        registry.register_with_unit(
            "backup_last_success_timestamp",
            "When a backup last told this node that it had stored the whole log; 0 if none has",
            Unit::Seconds,
            metrics.backup_stored.clone(),
        );
        Self { registry, ..metrics }
    }
}

/// Gauges of the memory that grows with a node's work, and of its limits: in bytes, or in requests.
#[derive(Debug, Default)]
struct MemoryGauges {
    tail: Gauge<u64, AtomicU64>,
    tail_max: Gauge<u64, AtomicU64>,
    inflight: Gauge<u64, AtomicU64>,
    inflight_max: Gauge<u64, AtomicU64>,
    links: Gauge<u64, AtomicU64>,
    keys: Gauge<u64, AtomicU64>,
    keys_max: Gauge<u64, AtomicU64>,
    unfinished: Gauge<u64, AtomicU64>,
    requests: Gauge<u64, AtomicU64>,
    requests_max: Gauge<u64, AtomicU64>,
}

impl MemoryGauges {
    fn register(&self, registry: &mut Registry) {
        for (name, help, gauge) in [
            ("tail", "Latest entries kept in memory", &self.tail),
            (
                "tail_max",
                "The budget of the tail, besides entries that are not on disk yet",
                &self.tail_max,
            ),
            ("peers_inflight", "Bytes of entries in flight to peers", &self.inflight),
            ("peers_inflight_max", "The budget of entries in flight to peers", &self.inflight_max),
            ("links_queued", "What waits for the sockets of the links", &self.links),
            ("keys", "Keys and sessions that are remembered to recognise repetitions", &self.keys),
            ("keys_max", "The budget of the keys and sessions", &self.keys_max),
            (
                "links_unfinished",
                "What has come of frames of peers that are not whole yet",
                &self.unfinished,
            ),
        ] {
            registry.register_with_unit(name, help, Unit::Bytes, gauge.clone());
        }
        registry.register(
            "requests_known",
            "Requests that are remembered to recognise repetitions",
            self.requests.clone(),
        );
        registry.register(
            "requests_known_max",
            "The remembered requests, and about as many keys as there is still room for",
            self.requests_max.clone(),
        );
    }
}

/// The use of the disk, in bytes.
#[derive(Debug, Default)]
struct SpaceGauges {
    free: Gauge<u64, AtomicU64>,
    disk_reserve: Gauge<u64, AtomicU64>,
    used: Gauge<u64, AtomicU64>,
    live: Gauge<u64, AtomicU64>,
    index: Gauge<u64, AtomicU64>,
    reserve: Gauge<u64, AtomicU64>,
    discarded: Gauge<u64, AtomicU64>,
    segments: Gauge<u64, AtomicU64>,
    throttled: Gauge<u64, AtomicU64>,
    relocated: Counter,
    compacted: Counter,
    passes: Counter,
}

impl SpaceGauges {
    fn register(&self, registry: &mut Registry) {
        for (name, help, gauge) in [
            ("disk_free", "Free space on the disk with the data directory", &self.free),
            ("disk_reserve", "Free space that new records may not use", &self.disk_reserve),
            ("log_used", "What the log takes on the disk", &self.used),
            ("log_live", "The part of the log with records that streams keep", &self.live),
            ("stream_index", "What the index of the streams takes", &self.index),
            (
                "cleaning_reserve",
                "Free space that is kept for cleaning and compaction",
                &self.reserve,
            ),
            ("disk_discarded", "Deleted files whose space is being freed", &self.discarded),
        ] {
            registry.register_with_unit(name, help, Unit::Bytes, gauge.clone());
        }
        let help = "What log cleaning has copied";
        registry.register_with_unit("relocated", help, Unit::Bytes, self.relocated.clone());
        let help = "What compaction has copied";
        registry.register_with_unit("compacted", help, Unit::Bytes, self.compacted.clone());
        registry.register("compactions", "Completed passes of compaction", self.passes.clone());
        registry.register("log_segments", "The segment files of the log", self.segments.clone());
        registry.register(
            "throttled_streams",
            "Streams whose writers are slowed",
            self.throttled.clone(),
        );
    }
}

/// Returns the value of a gauge for a condition.
fn flag(is_set: bool) -> i64 {
    i64::from(is_set)
}

impl Metrics {
    fn register_submits(&self, registry: &mut Registry, stages: Family<StageLabel, Histogram>) {
        registry.register(
            "submits",
            "Submits that this node answered as leader, by result",
            self.submits.clone(),
        );
        registry.register(
            "records",
            "Records that this node committed as leader",
            self.records.clone(),
        );
        registry.register_with_unit(
            "sync",
            "One write to the log with its sync",
            Unit::Seconds,
            self.sync.clone(),
        );
        registry.register_with_unit(
            "submit",
            "A submit from its arrival at this node to its answer",
            Unit::Seconds,
            self.submit_seconds.clone(),
        );
        registry.register_with_unit(
            "submit_stage",
            "Where the time of a submit goes, of one in each batch",
            Unit::Seconds,
            stages,
        );
        registry.register_with_unit(
            "driver_turn",
            "A turn of the thread that sends heartbeats and commits",
            Unit::Seconds,
            self.turn.clone(),
        );
    }

    fn register_state(&self, registry: &mut Registry) {
        registry.register("term", "The current term", self.term.clone());
        registry.register("leader", "1 while this node leads", self.is_leader.clone());
        registry.register("role_changes", "How often the role changed", self.role_changes.clone());
        registry.register("last_index", "The last index of the log", self.last_index.clone());
        registry.register(
            "durable_index",
            "Synced here up to this index",
            self.durable_index.clone(),
        );
        registry.register("commit_index", "Committed up to this index", self.commit_index.clone());
        registry.register(
            "next_seq",
            "The sequence number of the next record",
            self.next_seq.clone(),
        );
        registry.register(
            "client_connections",
            "Client connections that are open",
            self.connections.clone(),
        );
        registry.register_with_unit(
            "inflight",
            "Bytes that clients take: requests, records that are read, and answers in flight",
            Unit::Bytes,
            self.inflight_bytes.clone(),
        );
    }

    fn register_alarms(&self, registry: &mut Registry) {
        registry.register(
            "health_level",
            "The diagnosis of this node: 0 healthy, 2 degraded, 3 no record can be appended",
            self.health.clone(),
        );
        registry.register("ready", "1 while /readyz answers with 200", self.ready.clone());
        registry.register(
            "cluster_version",
            "The version of the cluster",
            self.cluster_version.clone(),
        );
        registry.register(
            "cluster_version_max",
            "The newest version of a cluster that this program speaks",
            self.cluster_version_max.clone(),
        );
        registry.register(
            "disk_slow",
            "1 while a sync takes ten times what is usual",
            self.slow_disk.clone(),
        );
        registry.register(
            "disk_full",
            "1 while new records are refused because the disk is full",
            self.full_disk.clone(),
        );
        registry.register(
            "disk_stalls",
            "How often this node gave up leadership because its disk stalled",
            self.disk_stalls.clone(),
        );
        registry.register_with_unit(
            "sync_running",
            "How long the pending write to the log has taken so far; 0 without one",
            Unit::Seconds,
            self.sync_running.clone(),
        );
        registry.register(
            "damaged_entries",
            "Entries that are damaged on this disk and not repaired yet",
            self.damaged_entries.clone(),
        );
        registry.register(
            "repaired_entries",
            "Entries that were damaged and are whole again",
            self.repaired_entries.clone(),
        );
        registry.register(
            "quarantined",
            "1 while this node has lost its state and is not readmitted",
            self.quarantined.clone(),
        );
        registry.register(
            "unknown_values_files",
            "Files in lost/ with records that the log of this node lacked",
            self.unknown_values.clone(),
        );
    }

    /// Returns the metrics in the OpenMetrics text format.
    pub fn encode(&self) -> String {
        self.sync_running.set(self.flush_running().as_secs_f64());
        let mut out = String::new();
        prometheus_client::encoding::text::encode(&mut out, &self.registry)
            .expect("a string takes everything");
        out
    }

    /// Converts OpenMetrics to the text format of Prometheus, which the library does not write. It
    /// has the same samples. A counter is described under the name of its sample, and there are no
    /// units.
    pub(crate) fn for_prometheus(text: &str) -> String {
        let mut out = String::with_capacity(text.len());
        let mut help = "";
        for line in text.lines() {
            match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
                // The help must wait for the type in the next line, which decides the name.
                ["#", "HELP", _, text] => help = text,
                ["#", "TYPE", name, kind] => {
                    let total = if kind == "counter" { "_total" } else { "" };
                    out += &format!("# HELP {name}{total} {help}\n# TYPE {name}{total} {kind}\n");
                }
                ["#", ..] => {}
                _ => out.extend([line, "\n"]),
            }
        }
        out
    }

    /// Returns how long the running write to the log has taken so far.
    pub(crate) fn flush_running(&self) -> Duration {
        let began = *self.flush_began.lock().expect("nobody panics while holding it");
        began.map_or(Duration::ZERO, |began| began.elapsed())
    }

    pub(crate) fn note_versions(&self, versions: tercet_replica::Versions) {
        self.cluster_version.set(versions.cluster.into());
        self.cluster_version_max.set(versions.program.into());
    }

    pub(crate) fn note_certificates(&self, certificates: &[CertificateStatus]) {
        self.certificates.set(certificates);
    }

    pub(crate) fn note_disk_reserve(&self, bytes: u64) {
        self.space.disk_reserve.set(bytes);
    }

    pub(crate) fn note_files(&self, segments: usize, discarded_bytes: u64) {
        self.space.segments.set(segments as u64);
        self.space.discarded.set(discarded_bytes);
    }

    pub(crate) fn note_throttled(&self, streams: usize) {
        self.space.throttled.set(streams as u64);
    }

    pub(crate) fn note_backup_stored(&self) {
        self.backup_stored.set(crate::security::now_ms() / 1000);
    }

    pub(crate) fn has_seen_backup(&self) -> bool {
        self.backup_stored.get() > 0
    }

    pub(crate) fn note_scrape(&self) {
        self.was_scraped.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_seen_scrape(&self) -> bool {
        self.was_scraped.load(Ordering::Relaxed)
    }

    pub(crate) fn note_health(&self, level: u32, is_ready: bool) {
        self.health.set(level.into());
        self.ready.set(flag(is_ready));
    }

    /// Notes that a write to the log begins.
    pub(crate) fn begin_flush(&self, began: Instant) {
        *self.flush_began.lock().expect("nobody panics while holding it") = Some(began);
    }

    /// Notes that a write to the log has ended.
    pub(crate) fn end_flush(&self) {
        *self.flush_began.lock().expect("nobody panics while holding it") = None;
    }

    /// Notes that a write to the log has ended, and how long it took with its sync.
    pub(crate) fn observe_flush(&self, took: Duration) {
        self.end_flush();
        self.sync.observe(took.as_secs_f64());
        let micros = u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
        let mut ring = self.latest_syncs.lock().expect("nobody panics while holding it");
        if ring.values.len() < SYNCS_KEPT {
            ring.values.push(micros);
        } else {
            let at = ring.next;
            ring.values[at] = micros;
            ring.next = (at + 1) % SYNCS_KEPT;
        }
    }

    /// Returns the 99th percentile of the latest syncs in microseconds; 0 before the first sync.
    pub fn sync_p99_us(&self) -> u64 {
        let mut values =
            self.latest_syncs.lock().expect("nobody panics while holding it").values.clone();
        if values.is_empty() {
            return 0;
        }
        let at = (values.len() - 1) * 99 / 100;
        let (_, percentile, _) = values.select_nth_unstable(at);
        u64::from(*percentile)
    }

    pub(crate) fn count_submit(&self, result: &Result<Submitted, ApiError>, records: usize) {
        match result {
            Ok(done) => {
                if !done.duplicate {
                    self.records.inc_by(records as u64);
                }
                self.submits_ok.inc();
            }
            Err(error) => {
                self.submits.get_or_create(&ResultLabel::of(error.reason.as_str())).inc();
            }
        }
    }

    pub(crate) fn observe_turn(&self, took: Duration) {
        self.turn.observe(took.as_secs_f64());
    }

    pub(crate) fn observe_submit(&self, took: Duration) {
        self.submit_seconds.observe(took.as_secs_f64());
    }

    pub(crate) fn observe_stage(&self, stage: SubmitStage, took: Duration) {
        self.stage_seconds[stage as usize].observe(took.as_secs_f64());
    }

    pub(crate) fn note_role(&self, role: &str, term: u64) {
        self.role_changes.inc();
        self.is_leader.set(i64::from(role == "leader"));
        self.term.set(i64::try_from(term).unwrap_or(i64::MAX));
    }

    pub(crate) fn note_log(&self, term: u64, last: u64, durable: u64, commit: u64, next_seq: u64) {
        self.term.set(i64::try_from(term).unwrap_or(i64::MAX));
        self.last_index.set(last);
        self.durable_index.set(durable);
        self.commit_index.set(commit);
        self.next_seq.set(next_seq);
    }

    pub(crate) fn note_alarms(&self, alarms: Alarms) {
        let Alarms { slow_disk, disk_full, damaged_entries, quarantined, unknown_values } = alarms;
        self.slow_disk.set(flag(slow_disk));
        self.full_disk.set(flag(disk_full));
        self.damaged_entries.set(damaged_entries as u64);
        self.quarantined.set(flag(quarantined));
        self.unknown_values.set(unknown_values as u64);
    }

    pub(crate) fn note_memory(&self, used: MemoryUse, queued: usize, unfinished: usize) {
        self.memory.tail.set(used.tail_bytes as u64);
        self.memory.tail_max.set(used.tail_bytes_max as u64);
        self.memory.inflight.set(used.inflight_bytes);
        self.memory.inflight_max.set(used.inflight_bytes_max);
        self.memory.keys.set(used.request_bytes as u64);
        self.memory.keys_max.set(used.request_bytes_max as u64);
        self.memory.links.set(queued as u64);
        self.memory.unfinished.set(unfinished as u64);
    }

    /// Notes how many requests are remembered. Their limit is one of bytes, so the maximum is an
    /// estimate, which the count reaches when the table is full.
    pub(crate) fn note_requests(&self, count: usize, used: MemoryUse) {
        let room = used.request_bytes_max.saturating_sub(used.request_bytes) / KEY_BYTES;
        self.memory.requests.set(count as u64);
        self.memory.requests_max.set((count + room) as u64);
    }

    /// Notes the use of the disk. `before` is what the same replica reported last.
    pub(crate) fn note_space(
        &self,
        free: Option<u64>,
        cleaning: &CleaningStatus,
        before: &CleaningStatus,
    ) {
        if let Some(free) = free {
            self.space.free.set(free);
        }
        self.space.used.set(cleaning.used_bytes);
        self.space.live.set(cleaning.live_bytes);
        self.space.index.set(cleaning.index_bytes);
        self.space.reserve.set(cleaning.reserve_bytes);
        self.space
            .relocated
            .inc_by(cleaning.relocated_bytes.saturating_sub(before.relocated_bytes));
        self.space
            .compacted
            .inc_by(cleaning.compacted_bytes.saturating_sub(before.compacted_bytes));
        self.space.passes.inc_by(cleaning.passes.saturating_sub(before.passes));
    }

    /// Counts the events that no other metric covers.
    pub(crate) fn note_event(&self, event: &Event) {
        if matches!(event, Event::DiskStalled { .. }) {
            self.disk_stalls.inc();
        } else if matches!(event, Event::EntryRepaired { .. }) {
            self.repaired_entries.inc();
        }
    }

    /// Adds to the number of open client connections, or subtracts from it.
    pub(crate) fn note_connections(&self, change: i64) {
        self.connections.inc_by(change);
    }

    /// Creates a budget whose use is shown by a metric.
    pub(crate) fn budget(&self, bytes_max: usize) -> Budget {
        Budget::new(self.inflight_bytes.clone(), bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_hundredth_shows() {
        let metrics = Metrics::default();
        assert_eq!(metrics.sync_p99_us(), 0);
        for micros in 1..=2000 {
            metrics.observe_flush(Duration::from_micros(micros));
        }
        let p99 = metrics.sync_p99_us();
        assert!((1985..=1995).contains(&p99), "of 977 to 2000: {p99}");
        let text = metrics.encode();
        assert!(text.contains("tercet_sync_seconds_count 2000"), "{text}");
    }

    #[test]
    fn the_known_requests_reach_their_maximum_when_the_table_is_full() {
        let metrics = Metrics::default();
        for (request_bytes, most) in [(1000, 12), (2000, 7), (2500, 7)] {
            let used = MemoryUse { request_bytes, request_bytes_max: 2000, ..MemoryUse::default() };
            metrics.note_requests(7, used);
            let text = metrics.encode();
            assert!(text.contains("\ntercet_requests_known 7\n"), "{text}");
            assert!(text.contains(&format!("\ntercet_requests_known_max {most}\n")), "{text}");
        }
    }

    #[test]
    fn alarms_show_and_go_away() {
        use tercet_raft::{Index, LogPos, Term};
        let metrics = Metrics::default();
        let shows = |line: &str| metrics.encode().lines().any(|found| found == line);
        let quiet = [
            "tercet_disk_slow 0",
            "tercet_disk_full 0",
            "tercet_disk_stalls_total 0",
            "tercet_sync_running_seconds 0.0",
            "tercet_damaged_entries 0",
            "tercet_repaired_entries_total 0",
            "tercet_quarantined 0",
            "tercet_unknown_values_files 0",
        ];
        assert!(quiet.into_iter().all(shows), "{}", metrics.encode());
        metrics.note_alarms(Alarms {
            slow_disk: true,
            disk_full: true,
            damaged_entries: 3,
            quarantined: true,
            unknown_values: 2,
        });
        metrics.note_event(&Event::DiskStalled { term: Term(1) });
        let pos = LogPos { term: Term(1), index: Index(1) };
        metrics.note_event(&Event::EntryRepaired { pos });
        for line in [
            "tercet_disk_slow 1",
            "tercet_disk_full 1",
            "tercet_disk_stalls_total 1",
            "tercet_damaged_entries 3",
            "tercet_repaired_entries_total 1",
            "tercet_quarantined 1",
            "tercet_unknown_values_files 2",
        ] {
            assert!(shows(line), "{line}: {}", metrics.encode());
        }
        metrics.begin_flush(Instant::now());
        assert!(!shows("tercet_sync_running_seconds 0.0"), "a write is under way");
        metrics.observe_flush(Duration::from_millis(1));
        metrics.note_alarms(Alarms::default());
        assert!(shows("tercet_sync_running_seconds 0.0") && shows("tercet_quarantined 0"));
    }
}
