//! The work for queues that needs records, and so cannot be part of a leader's decision. Both parts only say what to
//! read and to propose, so the server and the simulator run the same code.

mod dead_letters;
mod dispatcher;

use std::ops::Range;
use std::sync::Arc;

pub use self::dead_letters::{DeadJobs, DeadLetter};
pub use self::dispatcher::{Delivery, Dispatcher, Scope, Task, Ticket, Want};
use crate::{Catalog, Isolation, Name, Reading, Start, StreamRecord};

/// The size of the records at which a window ends, and with it an acquisition.
const WINDOW_BYTES: usize = 1 << 20;

/// A page that the caller must read from what its node has applied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WindowRead {
    /// The stream.
    pub stream: Name,
    /// Its id.
    pub stream_id: u64,
    /// The record at which the page begins.
    pub from_seq: u64,
    /// The most records.
    pub limit: usize,
    /// Their size, from which the page ends.
    pub bytes_max: usize,
    /// The records of transactions that count.
    pub isolation: Isolation,
    /// The wanted record. It is before `from_seq` if it is trimmed.
    wanted_seq: u64,
}

/// The result of a [`WindowRead`].
#[derive(Debug)]
pub struct Window<M> {
    read: WindowRead,
    /// The numbers that it covers, and those among them that have a record.
    seqs: Range<u64>,
    present: Arc<[Range<u64>]>,
    records: Vec<StreamRecord>,
    _memory: M,
}

impl WindowRead {
    fn new(
        catalog: &Catalog,
        (stream_id, seq): (u64, u64),
        limit: usize,
        isolation: Isolation,
    ) -> Option<Self> {
        let (stream, first_seq) =
            (catalog.name_of(stream_id)?, catalog.ends(stream_id)?.first_seq());
        let (stream, from_seq, bytes_max) = (stream.clone(), seq.max(first_seq), WINDOW_BYTES);
        Some(Self { stream, stream_id, from_seq, limit, bytes_max, isolation, wanted_seq: seq })
    }

    /// Returns the read for a replica.
    pub fn reading(&self) -> Reading {
        let (start, id) = (Start::Seq(self.from_seq), Some(self.stream_id));
        Reading::of(self.stream.clone(), id, start, self.limit, self.bytes_max)
            .with_isolation(self.isolation)
            .up_to_damage()
    }

    /// Makes the window of a page that ends before `resume_seq`. `memory` lives as long as the window does.
    pub fn into_window<M>(
        self,
        records: Vec<StreamRecord>,
        resume_seq: u64,
        memory: M,
    ) -> Window<M> {
        let chunks = records.chunk_by(|record, next| record.seq + 1 == next.seq);
        let present = chunks.map(|run| run[0].seq..run[0].seq + run.len() as u64).collect();
        Window { seqs: self.wanted_seq..resume_seq, read: self, present, records, _memory: memory }
    }
}

impl<M> Window<M> {
    /// Returns its records among these numbers.
    fn records_in(&self, seqs: &Range<u64>) -> &[StreamRecord] {
        let at = |seq| self.records.partition_point(|record| record.seq < seq);
        &self.records[at(seqs.start)..at(seqs.end.max(seqs.start))]
    }
}
