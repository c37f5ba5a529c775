//! Draws what clients ask of streams. Most requests fit the latest state, and some just miss it.

use std::time::Duration;

use bytes::Bytes;
use tercet_raft::Random;
use tercet_replica::{Request, RequestId};
use tercet_streams::{
    Action, ConsumerName, Header, Isolation, NOTE_BYTES_MAX, Name, NewRecord, Operation,
    RecordBatch, Retention, Start, TrimTo,
};

use super::groups::GROUPS;
use super::model::compaction::{COMPACT, MIN_LAG, POLICY, TOMBSTONE_RETENTION};
use super::model::{APPEND_TIME, BATCH_BYTES, RETENTION_BYTES, Stream, TIMESTAMP_TYPE};
use super::oracle::{Oracle, Query};

/// The longest limit of age.
pub(super) const AGE_MAX: Duration = Duration::from_secs(4);
/// The streams that clients trim, limit and delete.
pub(super) const BUSY: [&str; 3] = ["a", "b", "c"];
/// The stream that keeps all its records, so that cleaning must copy them.
pub(super) const KEPT: &str = "kept";
/// The stream that is mostly compacted.
pub(super) const TABLE: &str = "table";

pub(super) fn name(text: &str) -> Name {
    text.parse().expect("it is a name")
}

/// Draws limits. An append is either far below a limit of size, or above it.
pub(super) fn limits(random: &mut Random) -> Retention {
    let mut limit = |least: u64, span: u64| match random.below(10) {
        0 => Some(0),
        1..=3 => Some(least + random.below(span)),
        _ => None,
    };
    let age_max_ms = AGE_MAX.as_secs() * 1_000;
    let age = limit(100, age_max_ms - 100).map(Duration::from_millis);
    Retention { age, bytes: limit(14_000, 24_000), records: limit(1, 60) }
}

/// The habits of the clients of one run.
#[derive(Debug)]
pub(super) struct Requests {
    pub(super) random: Random,
    /// The most bytes of a usual value.
    value_bytes: u64,
    /// The percentage of the operations that are for the stream that keeps everything.
    kept_percent: u64,
    /// The percentage of the requests that are plain.
    plain_percent: u64,
    /// The percentage of the operations that are for the table, and the number of its keys.
    table_percent: u64,
    keys: u64,
    trims_default: bool,
    values: u64,
}

impl Requests {
    pub(super) fn new(mut random: Random) -> Self {
        Self {
            value_bytes: 1_000 + random.below(2_200),
            kept_percent: 1 + random.below(12),
            plain_percent: random.below(20),
            trims_default: random.chance(60),
            table_percent: random.below(3) * random.below(35),
            keys: 1 << random.below(8),
            values: 0,
            random,
        }
    }

    /// Draws a record with one of the keys of the table. It may be a tombstone, or have no time.
    pub(super) fn small_record(&mut self) -> NewRecord {
        let bytes = self.random.below(200);
        NewRecord {
            value: (!bytes.is_multiple_of(8)).then_some(self.value(bytes)),
            key: Some(format!("k{}", self.random.below(self.keys)).into()),
            time_ms: (bytes > 10).then_some(bytes),
            ..NewRecord::default()
        }
    }

    fn any<T: Copy>(&mut self, all: &[T]) -> T {
        all[usize::try_from(self.random.below(all.len() as u64)).expect("few")]
    }

    /// Returns a value of about this length that no other record has.
    pub(super) fn value(&mut self, bytes: u64) -> Bytes {
        self.values += 1;
        let mut value = format!("v{}", self.values).into_bytes();
        value.resize(value.len() + usize::try_from(bytes).expect("small"), b'x');
        value.into()
    }

    fn values(&mut self) -> Vec<Bytes> {
        let count = if self.random.chance(40) { 1 } else { 1 + self.random.below(4) };
        let is_large = self.random.below(200) == 0;
        let value = |_| {
            let bytes = if is_large { 40_000 } else { self.random.below(self.value_bytes) };
            self.value(bytes)
        };
        (0..count).map(value).collect()
    }

    fn record(&mut self, value: Bytes, now_ms: u64) -> NewRecord {
        if self.random.chance(60) {
            return value.into();
        }
        let part = |own: &mut Self| own.any(&[None, Some(""), Some("p\n")]).map(Bytes::from);
        let header = |own: &mut Self| Header { name: own.any(&["", "h"]).into(), value: part(own) };
        NewRecord {
            value: if self.random.chance(70) { Some(value) } else { part(self) },
            key: part(self),
            headers: (0..self.random.below(3)).map(|_| header(self)).collect(),
            time_ms: self.random.chance(40).then(|| self.random.below(now_ms + 500)),
        }
    }

    /// Draws the batch of a Kafka client. Most have times, so that they are stored as they are.
    fn batch(&mut self, mut records: Vec<NewRecord>, now_ms: u64) -> Action {
        if self.random.chance(80) {
            records.iter_mut().for_each(|record| _ = record.time_ms.get_or_insert(now_ms));
        }
        let batch = Box::new(RecordBatch::of(&records, self.random.chance(50)));
        Action::Produce { batch, sent_bytes: self.any(&[1_999, 2_000, 2_001]) }
    }

    /// Draws the settings of a compaction. Passes are frequent, and tombstones go soon.
    pub(super) fn compaction(&mut self) -> Vec<(String, Option<String>)> {
        let policy = self.random.chance(92).then_some(COMPACT);
        let settings = [
            (POLICY, policy),
            (TOMBSTONE_RETENTION, self.any(&[None, Some("0"), Some("400"), Some("1500")])),
            (MIN_LAG, self.any(&[None, None, Some("200"), Some("1200")])),
            ("segment.bytes", self.any(&[None, Some("1"), Some("10000"), Some("10000")])),
            ("max.compaction.lag.ms", self.any(&[None, None, Some("1500")])),
            ("min.cleanable.dirty.ratio", self.any(&[None, Some("0.1")])),
        ];
        settings.map(|(name, value)| (name.to_owned(), value.map(str::to_owned))).into()
    }

    /// Draws an action for the table.
    fn for_table(&mut self, table: Option<&Stream>, now_ms: u64) -> Action {
        let record = |own: &mut Self, value| {
            let NewRecord { value, headers, time_ms, .. } = own.record(value, now_ms);
            let key = format!("k{}", own.random.below(own.keys));
            let key = (own.random.below(150) > 0).then(|| key.into());
            NewRecord { value: value.filter(|_| own.random.chance(88)), key, headers, time_ms }
        };
        let records = |own: &mut Self| own.values().into_iter().map(|it| record(own, it)).collect();
        match self.random.below(200) {
            _ if table.is_none() => Action::CreateWith(Retention::default(), self.compaction()),
            0..100 => Action::Append { records: records(self), expect_next: None },
            100..170 => {
                let records = records(self);
                self.batch(records, now_ms)
            }
            170..184 => Action::Compact,
            184..188 => Action::Settings(self.compaction()),
            188 => Action::CreateWith(Retention::default(), self.compaction()),
            189..194 => Action::Trim(TrimTo::Before(self.seq_in(table).min(self.seq_in(table)))),
            194..196 => Action::Trim(TrimTo::Keep(self.random.below(2 * self.keys + 20))),
            196 => Action::Trim(TrimTo::OlderThan(Duration::from_millis(self.random.below(6_000)))),
            197 | 198 => Action::Configure(limits(&mut self.random)),
            _ if self.random.chance(30) => Action::Delete,
            _ => self.settings(),
        }
    }

    fn stream(&mut self) -> Name {
        if self.random.chance(self.table_percent) {
            return name(TABLE);
        }
        match self.random.below(100) {
            percent if percent < self.kept_percent => name(KEPT),
            92.. => Name::default_stream(),
            _ => name(self.any(&BUSY)),
        }
    }

    /// Returns the number, and sometimes one of its neighbours.
    fn about(&mut self, number: u64) -> u64 {
        if self.random.chance(80) {
            number
        } else {
            number.saturating_add(self.random.below(3)).saturating_sub(1)
        }
    }

    /// Returns a number from about the first record to about the next one.
    fn seq_in(&mut self, stream: Option<&Stream>) -> u64 {
        let (first, next) = stream.map_or((1, 1), |stream| (stream.first.0, stream.next));
        let seq = first + self.random.below(next - first + 1);
        self.about(seq)
    }

    /// Returns no id, that of the stream, or that of an earlier one.
    fn id(&mut self, oracle: &Oracle, stream: Option<&Stream>) -> Option<u64> {
        let stream = stream.filter(|_| self.random.chance(20))?;
        let earlier = stream.list.saturating_sub(usize::from(self.random.chance(15)));
        oracle.id_of(&Stream { list: earlier, ..stream.clone() })
    }

    fn settings(&mut self) -> Action {
        let all = [(TIMESTAMP_TYPE, APPEND_TIME), (BATCH_BYTES, "2000"), (RETENTION_BYTES, "1")];
        let change = |_| {
            let (name, value) = self.any(&all);
            (name.to_owned(), self.random.chance(70).then(|| value.to_owned()))
        };
        Action::Settings((0..2).map(change).collect())
    }

    /// Draws a commit that no coordinator has allowed, so only the log can refuse it.
    fn commit(&mut self, oracle: &Oracle, stream: Option<&Stream>) -> Action {
        let group = self.any(&["x", GROUPS[0], GROUPS[1]]);
        let stored = oracle.latest().groups.get(group).map_or(0, |group| group.generation);
        let generation = stored + self.any(&[0, 0, -1, 1]);
        let seq = self.seq_in(stream);
        Action::Commit {
            group: group.parse().expect("it is a name"),
            generation: self.random.chance(50).then_some(generation),
            next_seq: self
                .random
                .chance(85)
                .then(|| self.any(&[seq, seq, seq + 9, super::model::NEGATIVE_OFFSET])),
            note: "n".repeat(self.any(&[0, 0, 5, NOTE_BYTES_MAX + 1])),
            leader_epoch: None,
        }
    }

    fn operation(&mut self, oracle: &Oracle, now_ms: u64) -> Operation {
        let stream = self.stream();
        let found = oracle.latest().streams.get(&stream);
        let is_kept = stream.as_str() == KEPT || stream.is_default() && !self.trims_default;
        let action = match self.random.below(if is_kept { 80 } else { 100 }) {
            _ if stream.as_str() == TABLE => self.for_table(found, now_ms),
            0..8 => {
                let values = self.values().into_iter();
                let records = values.map(|value| self.record(value, now_ms)).collect();
                self.batch(records, now_ms)
            }
            8..11 => self.settings(),
            11..16 => self.commit(oracle, found),
            16..72 => {
                let values = self.values().into_iter();
                let next = found.map_or(1, |found| found.next);
                Action::Append {
                    records: values.map(|value| self.record(value, now_ms)).collect(),
                    expect_next: self.random.chance(15).then(|| self.about(next)),
                }
            }
            72..80 => {
                let consumer = self.any(&["x", "y"]).parse().expect("it is a name");
                let old = found.and_then(|found| found.consumers.get(&consumer));
                let old = old.map_or(0, |old| old.next_seq);
                Action::Position {
                    consumer,
                    next_seq: self.random.chance(85).then(|| self.seq_in(found)),
                    expect_seq: self.random.chance(50).then(|| self.about(old)),
                    note: self.any(&["", "a note"]).to_owned(),
                    purged_seq: self.random.chance(50).then(|| self.seq_in(found)),
                }
            }
            80..84 => Action::Trim(TrimTo::Before(self.seq_in(found))),
            84..88 => Action::Trim(TrimTo::Keep(self.random.below(30))),
            88..92 => {
                Action::Trim(TrimTo::OlderThan(Duration::from_millis(self.random.below(1_500))))
            }
            92..95 => Action::Create(limits(&mut self.random)),
            95..98 => Action::Configure(limits(&mut self.random)),
            _ => Action::Delete,
        };
        let deletes = matches!(action, Action::Trim(_) | Action::Configure(_));
        let accepts_loss = deletes && self.random.chance(60);
        Operation {
            stream_id: self.id(oracle, found),
            accepts_loss,
            ..Operation::new(stream, action)
        }
    }

    /// Draws a request. Without `uses_streams` it is a plain one.
    pub(super) fn request(
        &mut self,
        name: RequestId,
        oracle: &Oracle,
        (now_ms, uses_streams): (u64, bool),
    ) -> Request {
        if !uses_streams || self.random.chance(self.plain_percent) {
            let next = oracle.latest().default_stream().next;
            let expect_next = self.random.chance(15).then(|| self.about(next));
            return Request::with_label(
                name,
                vec![Operation::of_values(self.values(), expect_next)],
            );
        }
        if self.random.chance(2) {
            return Request::with_label(name, self.of_operator(oracle));
        }
        let count = if self.random.chance(65) { 1 } else { 2 + self.random.below(3) };
        let operations = (0..count).map(|_| self.operation(oracle, now_ms)).collect();
        Request::with_label(name, operations)
    }

    /// Draws an operator's setting, reset or deletion of a consumer or a group.
    fn of_operator(&mut self, oracle: &Oracle) -> Vec<Operation> {
        let group: ConsumerName = self.any(&["x", GROUPS[0], GROUPS[1]]).parse().expect("a name");
        if self.random.chance(15) {
            let changes = vec![("a setting".to_owned(), self.random.chance(50).then(String::new))];
            return vec![Operation::new(
                Name::default_stream(),
                Action::GroupSettings(group, changes),
            )];
        }
        let (idle, deletes) = (Duration::from_hours(self.any(&[0, 0, 24])), self.random.chance(30));
        let stream = self.stream();
        let prefixes = Vec::from_iter(self.random.chance(30).then(|| stream.split().0.to_owned()));
        let check = Action::RequireIdle { group: group.clone(), idle, deletes, prefixes };
        let next_seq = Some(self.seq_in(oracle.latest().streams.get(&stream)));
        let reset = Action::Position {
            consumer: group,
            next_seq,
            expect_seq: None,
            note: String::new(),
            purged_seq: None,
        };
        let reset = (!deletes).then(|| Operation::new(stream, reset));
        [Operation::new(Name::default_stream(), check)].into_iter().chain(reset).collect()
    }

    pub(super) fn query(&mut self, oracle: &Oracle, now_ms: u64) -> Query {
        let stream = match self.random.below(5) {
            0 => name(KEPT),
            1 => Name::default_stream(),
            _ => self.stream(),
        };
        let found = oracle.latest().streams.get(&stream);
        let seq = self.seq_in(found);
        let record = found.and_then(|found| oracle.list(found).between(seq, seq + 1).first());
        let start = match self.random.below(6) {
            0 => Start::First,
            1 => Start::Last(self.random.below(40)),
            2 | 3 => Start::Since(self.about(record.map_or(now_ms, |record| record.time_ms))),
            _ => Start::Seq(seq.max(1)),
        };
        // The last records of such a read are counted by their numbers.
        let takes_all = !matches!(start, Start::Last(_)) && self.random.chance(15);
        Query {
            isolation: if takes_all { Isolation::Uncommitted } else { Isolation::Committed },
            stream,
            stream_id: self.id(oracle, found),
            start,
            limit: self.any(&[0, 1, 5, 20, 1_000]),
            bytes_max: self.any(&[usize::MAX, usize::MAX, 3_000]),
        }
    }
}
