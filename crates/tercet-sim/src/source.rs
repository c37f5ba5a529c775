//! A partition of a Kafka that an import copies: a generated log, and the answers to fetches from it.
//!
//! The generator decides the fate of each record before it encodes any. So [`Source::records`] owes nothing to the
//! code that filters an answer.

use std::ops::Range;

use bytes::Bytes;
use tercet_kafka::import::{CommittedRecords, split_batch};
use tercet_raft::Random;
use tercet_streams::format::kafka::{
    APPEND_TIME, BatchHead, BatchWriter, CONTROL, HEAD_BYTES, TRANSACTIONAL,
};
use tercet_streams::{Header, ImportLimits, ImportedBatch, ImportedPart, StreamRecord};

/// The attribute by which a batch's first time is the deadline of its tombstones.
const DELETE_HORIZON: i16 = 0x40;
const DAY_MS: i64 = 86_400_000;
/// Limits that no generated record meets.
pub const LIMITS: ImportLimits = ImportLimits {
    record_bytes_max: 1 << 20,
    plain_bytes_max: 1 << 20,
    zeroes_missing_times: true,
};

#[derive(Clone, Copy, Debug)]
struct Transaction {
    producer: i64,
    first_offset: u64,
    marker_offset: u64,
    is_aborted: bool,
    /// Whether compaction has removed all its records, and so may drop or empty its marker.
    is_cleaned: bool,
}

/// The whole log. A fetch says how much of it is written so far.
#[derive(Default, Debug)]
pub struct Source {
    /// The batches, with the offsets that they cover.
    pub batches: Vec<(Range<u64>, Bytes)>,
    /// The committed records that compaction has left.
    pub records: Vec<StreamRecord>,
    /// The offset after the last batch.
    pub end: u64,
    ended: Vec<Transaction>,
}

/// The answer to a fetch of committed records.
#[derive(Clone, Debug)]
pub struct Fetched {
    /// The batches. The last may be cut short.
    pub bytes: Bytes,
    /// The first offset of the oldest open transaction, or else the end.
    pub stable_offset: u64,
    /// The producer and the first offset of each aborted transaction.
    pub aborted: Vec<(i64, i64)>,
}

impl Source {
    /// Draws a log for which three producers have written about so many batches.
    pub fn draw(random: &mut Random, count: u64, value_bytes: u64) -> Self {
        let mut own = Self { end: random.below(2) * random.below(40), ..Self::default() };
        let (removed_percent, transaction_percent) = (random.below(3) * 25, random.below(3) * 40);
        let mut open: [Option<Transaction>; 3] = [None; 3];
        for _ in 0..count {
            let producer = random.below(3);
            let slot = &mut open[usize::try_from(producer).expect("few")];
            if let Some(ended) = slot.take_if(|_| random.chance(40)) {
                own.push_marker(random, ended);
                continue;
            }
            if slot.is_none() && random.chance(transaction_percent) {
                *slot = Some(Transaction {
                    producer: producer.cast_signed(),
                    first_offset: own.end,
                    marker_offset: 0,
                    is_aborted: random.chance(50),
                    is_cleaned: random.chance(removed_percent),
                });
            }
            let removed = if slot.is_some_and(|it| it.is_cleaned) { 100 } else { removed_percent };
            own.push_records(random, (producer.cast_signed(), *slot), removed, value_bytes);
        }
        open.into_iter().flatten().for_each(|ended| own.push_marker(random, ended));
        // The newest segment is never compacted, so the log ends with a batch.
        own.end = own.batches.last().map_or(0, |(offsets, _)| offsets.end);
        own
    }

    fn push_records(
        &mut self,
        random: &mut Random,
        (producer, transaction): (i64, Option<Transaction>),
        removed_percent: u64,
        value_bytes: u64,
    ) {
        let seqs = self.end + 1..self.end + 2 + random.below(5);
        let has_horizon = random.chance(removed_percent / 2);
        let append_ms = random.chance(15).then(|| random.below(20_000));
        let mut bytes = Vec::new();
        let (mut writer, mut count) = (BatchWriter::begin(&mut bytes, seqs.start), 0);
        if has_horizon {
            // The writer counts times from that of its first record.
            writer.push(&mut bytes, (seqs.start, DAY_MS), [None; 2], std::iter::empty());
            bytes.truncate(HEAD_BYTES);
        }
        for seq in seqs.clone() {
            if random.chance(removed_percent) {
                continue;
            }
            let value =
                format!("{seq:x<0$}", usize::try_from(random.below(value_bytes)).expect("small"));
            let value = random.chance(85).then(|| Bytes::from(value));
            let key = random.chance(95).then(|| Bytes::from(format!("k{}", random.below(16))));
            let header = Header { name: "h".to_owned(), value: key.clone() };
            let headers = vec![header; usize::try_from(random.below(3)).expect("few")];
            let time_ms = random.below(20_000);
            let (parts, named) = ([key.as_deref(), value.as_deref()], headers.iter());
            let named = named.map(|it| (it.name.as_str(), it.value.as_deref()));
            writer.push(&mut bytes, (seq, time_ms.cast_signed()), parts, named);
            count += 1;
            if transaction.is_none_or(|it| !it.is_aborted) {
                let time_ms = append_ms.unwrap_or(time_ms);
                self.records.push(StreamRecord { seq, time_ms, value, key, headers });
            }
        }
        let codec = if count > 0 && random.chance(50) { random.below(5) } else { 0 };
        let attributes = i16::try_from(codec).expect("small")
            | transaction.map_or(0, |_| TRANSACTIONAL)
            | append_ms.map_or(0, |_| APPEND_TIME)
            | if has_horizon { DELETE_HORIZON } else { 0 };
        writer.end(&mut bytes, seqs.end, attributes);
        let head = BatchHead::of(&bytes).expect("it was just encoded");
        let greatest_ms = append_ms.map_or(head.greatest_ms, u64::cast_signed);
        self.push(
            random,
            BatchHead { count, greatest_ms, producer: (producer, 3, 7), ..head },
            bytes,
        );
    }

    fn push_marker(&mut self, random: &mut Random, ended: Transaction) {
        self.ended.push(Transaction { marker_offset: self.end, ..ended });
        let (mut bytes, seq) = (Vec::new(), self.end + 1);
        let mut writer = BatchWriter::begin(&mut bytes, seq);
        if !ended.is_cleaned || random.chance(30) {
            let parts = [&[0, 0, 0, u8::from(!ended.is_aborted)][..], &[0; 6]];
            writer.push(&mut bytes, (seq, 0), parts.map(Some), std::iter::empty());
        }
        writer.end(&mut bytes, seq + 1, TRANSACTIONAL | CONTROL);
        let head = BatchHead::of(&bytes).expect("it was just encoded");
        self.push(random, BatchHead { producer: (ended.producer, 3, -1), ..head }, bytes);
    }

    /// Adds a batch. Compaction keeps only some of the empty ones.
    fn push(&mut self, random: &mut Random, head: BatchHead, mut bytes: Vec<u8>) {
        head.seal(&mut bytes);
        let offsets = self.end..head.next_seq() - 1;
        self.end = offsets.end;
        if head.count > 0 || random.chance(40) {
            self.batches.push((offsets, bytes.into()));
        }
    }

    /// Answers a fetch at a time at which the log ends at `written`.
    pub fn fetch(&self, offset: u64, written: u64, bytes_max: usize) -> Fetched {
        let open = self.ended.iter().filter(|it| it.marker_offset >= written && !it.is_cleaned);
        let stable_offset = open.map(|it| it.first_offset).fold(written, u64::min);
        let wanted = self.batches.iter().filter(|it| (offset + 1..=written).contains(&it.0.end));
        let bytes = wanted.flat_map(|(_, bytes)| bytes.iter().copied()).take(bytes_max).collect();
        let aborted = (self.ended.iter())
            .filter(|it| it.is_aborted && !it.is_cleaned)
            .filter(|it| (offset..written).contains(&it.marker_offset));
        let aborted = aborted.map(|it| (it.producer, it.first_offset.cast_signed())).collect();
        Fetched { bytes, stable_offset, aborted }
    }

    /// Returns the committed records with these offsets.
    pub fn records_in(&self, offsets: Range<u64>) -> &[StreamRecord] {
        let at = |offset| self.records.partition_point(|record| record.seq <= offset);
        &self.records[at(offsets.start)..at(offsets.end)]
    }
}

impl Fetched {
    /// Returns what an import makes of the answer to a fetch from `offset`, and the records in that.
    ///
    /// # Panics
    /// Panics if a batch is refused.
    pub fn import(&self, offset: u64) -> (ImportedPart, Vec<StreamRecord>) {
        let CommittedRecords { batches: mut rest, next_offset, obstacle, .. } =
            CommittedRecords::of(self.bytes.clone(), offset, self.stable_offset, &self.aborted);
        assert_eq!(obstacle, None, "the source is sound");
        let (mut batches, mut records) = (Vec::new(), Vec::new());
        while !rest.is_empty() {
            let checked = ImportedBatch::check(split_batch(&mut rest).2, offset, &LIMITS);
            batches.extend(checked.expect("the source is sound"));
        }
        batches.iter().for_each(|batch| batch.for_each(&mut |record| records.push(record)));
        let (first_seq, next_seq) = (offset + 1, next_offset + 1);
        (ImportedPart { first_seq, batches, next_seq, caught_up: None }, records)
    }
}
