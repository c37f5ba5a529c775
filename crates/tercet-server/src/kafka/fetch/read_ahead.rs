//! Reads the next records of a consumer that works through a backlog, while it is busy with the
//! last ones.
//!
//! A client sends no `Fetch` before it has the last response, so the disk and the client would wait
//! for each other. These reads use only memory that is plentiful, and one that meets an error is
//! dropped: the next request then reads by itself, and reports it.
//!
//! A *chunk* is the encoded result of a read in one partition. It waits a second for its request.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use tercet_streams::Start;
use tokio::sync::{Mutex, MutexGuard, OwnedMutexGuard};

use super::chunk::Chunk;
use crate::budget::Reservation;
use crate::command::{RANGES_MAX, Range};
use crate::service::{Mode, NodeHandle};

/// How long records wait for their request. A slower consumer gains nothing from them.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A chunk that waits for its request.
#[derive(Debug)]
pub(super) struct WaitingChunk {
    /// Where its read has begun.
    pub(super) start: Start,
    pub(super) chunk: Chunk,
}

/// The chunks that wait, by the ids of their streams.
pub(super) type Chunks = BTreeMap<u64, WaitingChunk>;

/// The reads ahead of one connection.
#[derive(Default, Debug)]
pub(super) struct ReadAhead {
    /// A read holds the lock while it runs.
    chunks: Arc<Mutex<Chunks>>,
    /// When the last large response was made.
    answered_at: Option<Instant>,
}

impl ReadAhead {
    /// Waits for the read that runs, if one does.
    pub(in crate::kafka) async fn chunks(&self) -> MutexGuard<'_, Chunks> {
        self.chunks.lock().await
    }

    /// Returns whether the consumer has just got a large response.
    pub(super) fn is_active(&self) -> bool {
        self.answered_at.is_some_and(|at| at.elapsed() < TIMEOUT)
    }

    /// Begins to read after a large response, if that has followed another one. Call it for each
    /// such response.
    pub(in crate::kafka) fn begin(
        &mut self,
        node: &NodeHandle,
        ranges: impl Iterator<Item = Range>,
        bytes_max: usize,
        deadline: Instant,
    ) {
        let follows_large_response = self.is_active();
        self.answered_at = Some(Instant::now());
        let Ok(chunks) = Arc::clone(&self.chunks).try_lock_owned() else { return };
        // A client leaves out the partitions whose records it has not consumed yet, so some chunks
        // may be left.
        let lacking = ranges.filter(|range| !chunks.contains_key(&stream_id_of(range)));
        let ranges = Vec::from_iter(lacking.take(RANGES_MAX));
        let held: usize = chunks.values().map(|waiting| waiting.chunk.bytes).sum();
        if !follows_large_response || ranges.is_empty() || held > bytes_max {
            return;
        }
        let node = node.clone();
        let shared = Arc::downgrade(&self.chunks);
        tokio::spawn(async move {
            let memory = read_into(chunks, &node, ranges, bytes_max, deadline).await;
            tokio::time::sleep(TIMEOUT).await;
            // Drop the chunks of this read that no request has taken. They are those that hold its
            // reservation.
            if let Some(own) = memory.upgrade()
                && let Some(chunks) = shared.upgrade()
            {
                chunks.lock().await.retain(|_, waiting| !Arc::ptr_eq(&waiting.chunk.taken, &own));
            }
        });
    }
}

fn stream_id_of(range: &Range) -> u64 {
    range.source.id.expect("a partition has its id")
}

/// Reads a chunk of each range, and releases the lock. Returns the memory that those chunks share.
async fn read_into(
    mut chunks: OwnedMutexGuard<Chunks>,
    node: &NodeHandle,
    ranges: Vec<Range>,
    bytes_max: usize,
    deadline: Instant,
) -> Weak<Reservation> {
    // With `is_ahead`, the read fails unless much memory is free.
    let mode = Mode { is_linearizable: false, is_ahead: true, deadline };
    let read = Chunk::read(node, &ranges, bytes_max, mode).await;
    let read: Vec<Chunk> = read.and_then(Result::from_iter).unwrap_or_default();
    let mut memory = Weak::new();
    for (range, chunk) in ranges.into_iter().zip(read) {
        if Start::Seq(chunk.resume_seq) != range.start {
            memory = Arc::downgrade(&chunk.taken);
            chunks.insert(stream_id_of(&range), WaitingChunk { start: range.start, chunk });
        }
    }
    memory
}
