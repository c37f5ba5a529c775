//! Reads the next records of a consumer that works through a backlog, while it is busy with the last ones.
//!
//! A client sends no `Fetch` before it has the last response, so the disk and the client would wait for each other.
//! These reads use only memory that is plentiful, and one that meets an error is dropped: the next request
//! then reads by itself, and reports it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tercet_streams::Start;
use tokio::sync::{Mutex, MutexGuard};

use super::chunk::Chunk;
use super::fill::PARTITIONS_MAX;
use crate::command::Range;
use crate::service::{Mode, NodeHandle};

/// How long records wait for their request. A slower consumer gains nothing from them.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The chunks that wait, each with its start, by the ids of their streams.
pub(super) type Chunks = BTreeMap<u64, (Start, Chunk)>;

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

    /// Begins to read after a large response, if that has followed another one. Call it for each such response.
    pub(in crate::kafka) fn begin(
        &mut self,
        node: &NodeHandle,
        ranges: impl Iterator<Item = Range>,
        bytes_max: usize,
        deadline: Instant,
    ) {
        let goes_on = self.is_active();
        self.answered_at = Some(Instant::now());
        let Ok(mut chunks) = Arc::clone(&self.chunks).try_lock_owned() else { return };
        // A client leaves out the partitions whose records it has not consumed yet, so some chunks may be left.
        let id_of = |range: &Range| range.source.id.expect("a partition has its id");
        let ranges = Vec::from_iter(
            ranges.filter(|it| !chunks.contains_key(&id_of(it))).take(PARTITIONS_MAX),
        );
        let held: usize = chunks.values().map(|(_, chunk)| chunk.bytes).sum();
        if !goes_on || ranges.is_empty() || held > bytes_max {
            return;
        }
        let (node, shared) = (node.clone(), Arc::downgrade(&self.chunks));
        tokio::spawn(async move {
            let (mode, mut own) = (Mode { is_linearizable: false, is_ahead: true, deadline }, None);
            let read = Chunk::read(&node, &ranges, bytes_max, mode).await;
            let read: Vec<Chunk> = read.and_then(Result::from_iter).unwrap_or_default();
            for (range, chunk) in ranges.into_iter().zip(read) {
                if Start::Seq(chunk.resume_seq) != range.start {
                    own = Some(Arc::downgrade(&chunk.taken));
                    chunks.insert(id_of(&range), (range.start, chunk));
                }
            }
            drop(chunks);
            tokio::time::sleep(TIMEOUT).await;
            if let Some((own, chunks)) = own.and_then(|own| own.upgrade()).zip(shared.upgrade()) {
                chunks.lock().await.retain(|_, (_, chunk)| !Arc::ptr_eq(&chunk.taken, &own));
            }
        });
    }
}
