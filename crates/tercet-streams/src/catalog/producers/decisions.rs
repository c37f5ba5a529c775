//! A leader's decisions on idempotent producers.

use crate::catalog::{Feature, ProducerChange, ProducerKey, Written};
use crate::format::Change;
use crate::leader::NoEntry;
use crate::leader::draft::{Draft, FindCut};
use crate::{Action, Appended, DEFAULT_ID, Operation, Sequence, StreamRefusal};

/// The most producers that one request forgets.
const FORGOTTEN_MAX: usize = 64;
/// The most that one sweep forgets.
const SWEPT_MAX: usize = 256;

/// Returns the checksum of the records, if they are the batch of a Kafka client.
const fn checksum_of(append: &Operation) -> Option<u32> {
    if let Action::Produce { batch, .. } = &append.action { Some(batch.checksum) } else { None }
}

impl<'a> Draft<'a> {
    /// Makes a producer known, unless it is.
    pub(crate) fn register(&mut self, producer: u64) -> Result<(), StreamRefusal> {
        let key = (self.receipt.client.clone(), producer);
        self.admit(&key, None)
    }

    /// Adds the append of a producer. A repetition adds only the earlier result: when this entry is
    /// committed, the earlier one is, too.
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
        if let Action::Produce { batch, .. } = &append.action
            && (id.is_none() || self.is_for_older_topic(batch, stream))
        {
            return Err(refuse(StreamRefusal::NotFound));
        }
        let (mut transaction, mut begins) = (None, false);
        // A fenced producer must not hear that its batch is out of order, or it would try to repair that.
        if let Action::Produce { batch, .. } = &append.action
            && let Some(producer) = &batch.transaction
        {
            let holder = self.check_holder(producer).map_err(|why| refuse(why.into()))?;
            // A producer that counts on has written to a deleted topic of this name, and would commit only the rest.
            begins = batch.opens_transaction && !id.is_some_and(|id| self.has_added(&holder, id));
            transaction = Some(holder);
        }
        let known = self.catalog().producers.check(&key, id, sequence, count, begins);
        let checksum = checksum_of(append);
        if let Some((id, original)) = id.zip(known.map_err(refuse)?) {
            let first_seq = original.first_seq;
            // The open transaction would commit without this batch. Nor can it be appended: it may be a delayed copy.
            if transaction.is_some_and(|key| self.is_before_transaction(&key, id, first_seq)) {
                return Err(refuse(StreamRefusal::SequenceReused));
            }
            match original.checksum {
                None => self.repeats = Some((id, first_seq)),
                stored if stored == checksum => {}
                Some(_) => return Err(refuse(StreamRefusal::SequenceReused)),
            }
            self.results.extend(Appended { first_seq, append_time_ms: None }.to_results());
            return Ok(());
        }
        self.add_all(std::slice::from_ref(append), find_cut)?;
        let Appended { first_seq, .. } =
            Appended::from_results(&self.results).expect("it was appended");
        let checksum = checksum.filter(|_| id.is_some_and(|id| self.keeps_checksums(id)));
        let batch = Written { first: sequence.first, count, first_seq, checksum };
        let (log_ms, stream, epoch) = (self.log_ms, stream.clone(), sequence.epoch);
        let write = ProducerChange::Write { log_ms, stream, epoch, batch };
        self.admit(&key, Some(write)).map_err(refuse)
    }

    /// Returns whether a new batch of a stream keeps its checksum. Checksums must not take the room of producers.
    /// So a table that is nearly full has them only for compacted topics, which soon lose a first attempt.
    fn keeps_checksums(&self, id: u64) -> bool {
        let catalog = self.catalog();
        let is_compacted = || catalog.compaction_of(self.stream(id)).is_some();
        self.version().has(Feature::BatchChecksums)
            && (!catalog.producers.is_short_of_room() || is_compacted())
    }

    /// Adds a producer if it is unknown, and then its batch. If it has grown, idle ones must make room.
    pub(crate) fn admit(
        &mut self,
        key: &ProducerKey,
        write: Option<ProducerChange>,
    ) -> Result<(), StreamRefusal> {
        let (before, log_ms) = (self.catalog().producers.usage.bytes(), self.log_ms);
        let add = ProducerChange::Add { log_ms, is_registered: write.is_none() };
        for change in (!self.catalog().producers.knows(key)).then_some(add).into_iter().chain(write)
        {
            self.change(DEFAULT_ID, Change::Producer(key.clone(), change));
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
