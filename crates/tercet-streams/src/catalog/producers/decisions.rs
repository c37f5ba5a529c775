//! A leader's decisions on idempotent producers.
//!
//! Such a producer numbers its records for each stream, and a batch's *sequence* is the number of
//! its first one. The catalog remembers the last batches. So a new batch is appended, a repetition
//! gets its first result again, and any other is refused.
//!
//! `Draft` is the entry that a leader is making. Its catalog is as of the end of the log, and shows
//! each change at once.

use crate::catalog::{Feature, ProducerChange, ProducerKey, TransactionKey, Written};
use crate::format::Change;
use crate::leader::NoEntry;
use crate::leader::draft::{Draft, FindCut, RepeatedBatch};
use crate::{Action, Appended, DEFAULT_ID, Operation, Sequence, StreamRefusal};

/// The most producers that one request forgets.
const FORGOTTEN_MAX: usize = 64;
/// The most that one sweep forgets.
const SWEPT_MAX: usize = 256;

/// Returns the checksum of the records, if they are the batch of a Kafka client.
const fn checksum_of(append: &Operation) -> Option<u32> {
    if let Action::Produce { batch, .. } = &append.action { Some(batch.checksum) } else { None }
}

/// The transaction of a batch.
struct BatchTransaction {
    key: TransactionKey,
    /// Whether the batch adds its stream to the transaction.
    adds_stream: bool,
}

impl<'a> Draft<'a> {
    /// Makes a producer known, unless it is.
    pub(crate) fn register(&mut self, producer: u64) -> Result<(), StreamRefusal> {
        let key = (self.receipt.client.clone(), producer);
        self.admit(&key, None)
    }

    /// Adds the append of a producer. A repetition adds only the earlier result: when this entry is
    /// committed, the earlier one is, too. `find_cut` is only passed on.
    pub(crate) fn add_batch(
        &mut self,
        sequence: Sequence,
        append: &'a Operation,
        find_cut: &FindCut<'_>,
    ) -> Result<(), NoEntry> {
        let stream = &append.stream;
        let refuse = &NoEntry::of(stream);
        let key = (self.receipt.client.clone(), sequence.producer);
        let count = u32::try_from(append.record_count()).expect("far below 4 billion");
        let id = self.catalog().id_of(stream.as_str());
        let transaction = self.check_batch(append, id).map_err(refuse)?;
        // If the catalog knows no batch of the producer in a stream that this batch adds to a
        // transaction, the sequence must be 0. A producer with a higher one has written to a
        // deleted topic of this name, and would commit only the rest.
        let begins = transaction.as_ref().is_some_and(|transaction| transaction.adds_stream);
        let known = self.catalog().producers.check(&key, id, sequence, count, begins);
        let checksum = checksum_of(append);
        if let Some((id, original)) = id.zip(known.map_err(refuse)?) {
            return self.repeat_batch(id, original, checksum, transaction).map_err(refuse);
        }

        self.add_all(std::slice::from_ref(append), find_cut)?;
        let Appended { first_seq, .. } =
            Appended::from_results(&self.results).expect("it was appended");
        let checksum = checksum.filter(|_| id.is_some_and(|id| self.keeps_checksums(id)));
        let batch = Written { first: sequence.first, count, first_seq, checksum };
        let write = ProducerChange::Write {
            log_ms: self.log_ms,
            stream: stream.clone(),
            epoch: sequence.epoch,
            batch,
        };
        self.admit(&key, Some(write)).map_err(refuse)
    }

    /// Checks the topic and the producer of a Kafka client's batch, and returns its transaction.
    /// This comes before the check of its sequence: a fenced producer must not hear that its batch
    /// is out of order, or it would try to repair that.
    fn check_batch(
        &self,
        append: &Operation,
        id: Option<u64>,
    ) -> Result<Option<BatchTransaction>, StreamRefusal> {
        let Action::Produce { batch, .. } = &append.action else { return Ok(None) };
        let id = id.ok_or(StreamRefusal::NotFound)?;
        if self.is_for_older_topic(batch, &append.stream) {
            return Err(StreamRefusal::NotFound);
        }
        let Some(producer) = &batch.transaction else { return Ok(None) };
        let key = self.check_holder(producer)?;
        let adds_stream = batch.opens_transaction && !self.has_added(&key, id);
        Ok(Some(BatchTransaction { key, adds_stream }))
    }

    /// Adds the result of an earlier batch in the stream with an id, for one with its sequence.
    fn repeat_batch(
        &mut self,
        id: u64,
        original: Written,
        checksum: Option<u32>,
        transaction: Option<BatchTransaction>,
    ) -> Result<(), StreamRefusal> {
        let first_seq = original.first_seq;
        // The open transaction would commit without this batch. Nor can it be appended: it may be a
        // delayed copy.
        if transaction.is_some_and(|open| self.is_before_transaction(&open.key, id, first_seq)) {
            return Err(StreamRefusal::SequenceReused);
        }
        match original.checksum {
            // Without a checksum, the leader compares the records with the original in the log.
            None => self.repeats = Some(RepeatedBatch { stream_id: id, first_seq }),
            stored if stored == checksum => {}
            Some(_) => return Err(StreamRefusal::SequenceReused),
        }
        self.results.extend(Appended { first_seq, append_time_ms: None }.to_results());
        Ok(())
    }

    /// Returns whether a new batch of a stream keeps its checksum. Checksums must not take the room
    /// of producers. So a table that is nearly full has them only for compacted topics: there the
    /// original records, with which a retry would be compared, may soon be gone.
    fn keeps_checksums(&self, id: u64) -> bool {
        let catalog = self.catalog();
        let is_compacted = || catalog.compaction_of(self.stream(id)).is_some();
        self.version().has(Feature::BatchChecksums)
            && (!catalog.producers.is_short_of_room() || is_compacted())
    }

    /// Adds a producer if it is unknown, and then its batch. If the table has grown, idle producers
    /// are forgotten to make room. A producer that is added without a batch is *registered*: it
    /// must begin each stream with the sequence 0.
    pub(crate) fn admit(
        &mut self,
        key: &ProducerKey,
        write: Option<ProducerChange>,
    ) -> Result<(), StreamRefusal> {
        let before = self.catalog().producers.usage.bytes();
        let log_ms = self.log_ms;
        if !self.catalog().producers.knows(key) {
            let add = ProducerChange::Add { log_ms, is_registered: write.is_none() };
            self.change(DEFAULT_ID, Change::Producer(key.clone(), add));
        }
        if let Some(write) = write {
            self.change(DEFAULT_ID, Change::Producer(key.clone(), write));
        }
        if self.catalog().producers.usage.bytes() <= before {
            return Ok(());
        }
        for _ in 0..FORGOTTEN_MAX {
            let Some(old) = self.catalog().producers.next_to_forget(key, log_ms) else { break };
            self.change(DEFAULT_ID, Change::Producer(old, ProducerChange::Forget));
        }
        let fits = self.catalog().producers.usage.has_room(&key.0, 0);
        fits.then_some(()).ok_or(StreamRefusal::TooManyProducers)
    }

    /// Frees the room of a producer that can write no more.
    pub(crate) fn forget_producer(&mut self, key: ProducerKey) {
        if self.catalog().producers.knows(&key) {
            self.change(DEFAULT_ID, Change::Producer(key, ProducerChange::Forget));
        }
    }

    pub(super) fn sweep_producers(&mut self) {
        for _ in 0..SWEPT_MAX {
            let Some(idle) = self.catalog().producers.next_to_sweep(self.log_ms) else { break };
            self.change(DEFAULT_ID, Change::Producer(idle, ProducerChange::Forget));
        }
    }
}
