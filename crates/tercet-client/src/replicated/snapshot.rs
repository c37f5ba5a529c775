//! The snapshots of a [`Replicated`](super::Replicated), in a stream of their own.
//!
//! ```text
//! [begin][chunk][chunk][end] [begin][chunk] [begin][chunk][chunk]
//!  the latest snapshot        a dead writer   a writer at work
//! ```
//!
//! The record key says what a record is. `begin` and `chunk` hold the bytes of the state, and `end` holds
//! an [`End`] as JSON. A writer appends each record with `expect_next`, so it fails as soon as another
//! writer gets in between. The request with `end` also trims all before its `begin`. So the stream has
//! at most one `end`, and the first one that a reader meets is the latest.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::error::{ApiError, Outcome, Reason};
use crate::streams::{Start, StreamHandle};
use crate::v1::{NewRecord, Retention, Trim};

/// The bytes of the state in one record. A node with a lower limit gets shorter ones.
const CHUNK_BYTES: usize = 512 << 10;
/// How often a reader begins again because a newer snapshot has replaced the one that it loads.
const LOADS_MAX: u32 = 10;

const BEGIN: &[u8] = b"begin";
const CHUNK: &[u8] = b"chunk";
const END: &[u8] = b"end";

/// The closing record of a snapshot.
#[derive(Serialize, Deserialize, Debug)]
struct End {
    /// The name of the stream that the state was computed from.
    source: String,
    /// Its id.
    source_id: u64,
    /// The first record of that stream that the state does not contain.
    next_seq: u64,
    /// The length of the state.
    bytes: usize,
}

/// Returns the latest snapshot of the source with this id: the first record that it does not contain,
/// and its bytes.
pub(super) async fn load(
    stream: &StreamHandle,
    source_id: u64,
) -> Result<Option<(u64, Vec<u8>)>, ApiError> {
    let mut loads = 1;
    loop {
        match read(stream).await {
            Ok(found) => {
                let found = found.filter(|(end, _)| end.source_id == source_id);
                return Ok(found.map(|(end, state)| (end.next_seq, state)));
            }
            Err(error) if error.reason == Reason::NotFound => return Ok(None),
            Err(error)
                if matches!(error.reason, Reason::Trimmed | Reason::Recreated)
                    && loads < LOADS_MAX =>
            {
                loads += 1;
            }
            Err(error) => return Err(error),
        }
    }
}

async fn read(stream: &StreamHandle) -> Result<Option<(End, Vec<u8>)>, ApiError> {
    let mut reader = stream.read(Start::First).await?;
    let mut state: Option<Vec<u8>> = None;
    while let Some(record) = reader.next().await? {
        match (record.key(), &mut state) {
            (BEGIN, _) => state = Some(record.value().to_vec()),
            (CHUNK, Some(state)) => state.extend_from_slice(record.value()),
            // Somebody has trimmed the beginning of this snapshot.
            (CHUNK | END, None) => {}
            (END, Some(state)) => {
                let end: End = serde_json::from_slice(record.value())
                    .map_err(|why| unusable(stream, &format!("record {}: {why}", record.seq)))?;
                if end.bytes != state.len() {
                    let why = format!("it has {} of {} bytes", state.len(), end.bytes);
                    return Err(unusable(stream, &why));
                }
                return Ok(Some((end, std::mem::take(state))));
            }
            // A stray append breaks off the snapshot that is being written, as another writer does.
            _ => state = None,
        }
    }
    Ok(None)
}

/// Returns the error for a snapshot that cannot be turned into a state.
pub(super) fn unusable(stream: &StreamHandle, why: &str) -> ApiError {
    let name = stream.name();
    let why = format!(
        "the snapshot in {name} cannot be loaded: {why}. Run the program that wrote it, or delete \
         {name} if its source still has all records"
    );
    ApiError::new(Reason::Invalid, why).with_stream(name, None)
}

/// Checks that a new snapshot of `source` would replace nothing but snapshots of that source.
async fn check_owner(stream: &StreamHandle, source: &str) -> Result<(), ApiError> {
    let mut reader = stream.read(Start::First).await?;
    while let Some(record) = reader.next().await? {
        let end = (record.key() == END).then_some(record.value());
        let why = match end.and_then(|end| serde_json::from_slice::<End>(end).ok()) {
            Some(end) if end.source == source => break,
            Some(end) => format!("it has the snapshot of {}", end.source),
            None if matches!(record.key(), BEGIN | CHUNK) => continue,
            None => format!("its record {} is no part of a snapshot", record.seq),
        };
        return Err(unfit(
            stream,
            &format!("{why}. Name another stream with `with_snapshot_stream`"),
        ));
    }
    Ok(())
}

fn unfit(stream: &StreamHandle, why: &str) -> ApiError {
    let why = format!("no snapshot is written to {}: {why}", stream.name());
    ApiError::new(Reason::Invalid, why).with_stream(stream.name(), None)
}

fn overtaken(stream: &StreamHandle) -> ApiError {
    let why =
        format!("another process is writing a snapshot to {}: try again later", stream.name());
    ApiError::new(Reason::Conflict, why).with_stream(stream.name(), None)
}

/// A snapshot that is about to be written.
///
/// The state must be brought up to date *after* [`Self::prepare`]. Then it is at least as new as every
/// snapshot before `next_seq`, and any later one makes this writer fail. Otherwise an older state could
/// replace a newer one whose records are trimmed.
pub(super) struct Writer {
    stream: StreamHandle,
    next_seq: u64,
}

impl Writer {
    pub(super) async fn prepare(stream: &StreamHandle, source: &str) -> Result<Self, ApiError> {
        let info = match stream.info().await {
            Err(error) if error.reason == Reason::NotFound => {
                let id = stream.create(Retention::default()).await?;
                return Ok(Self { stream: stream.with_id(id), next_seq: 1 });
            }
            info => info?,
        };
        let stream = stream.with_id(info.id);
        if info.retention.unwrap_or_default() != Retention::default() {
            let why = "a limit would delete the snapshot. Remove it with `tercet stream set`";
            return Err(unfit(&stream, why));
        }
        if info.compaction.is_some_and(|compaction| compaction.enabled) {
            let why = "it is compacted. Turn that off with `tercet stream set --no-compact`";
            return Err(unfit(&stream, why));
        }
        match check_owner(&stream, source).await {
            Err(error) if error.reason == Reason::Trimmed => Err(overtaken(&stream)),
            checked => checked.map(|()| Self { stream, next_seq: info.next_seq }),
        }
    }

    /// Writes a state that contains the records of `source` before `source_next`. With `trims_source`,
    /// it removes these records.
    pub(super) async fn write(
        mut self,
        state: Bytes,
        source: &StreamHandle,
        source_next: u64,
        trims_source: bool,
    ) -> Result<(), ApiError> {
        let first_seq = self.next_seq;
        let source_id = source.id().expect("a state knows the id of its source");
        let end = End {
            source: source.name().to_owned(),
            source_id,
            next_seq: source_next,
            bytes: state.len(),
        };
        // Chunks without their closing record are no snapshot, whether they arrived or not.
        let written = self.write_chunks(state).await;
        written.map_err(|error| self.explain(error).with_outcome(Outcome::NotAppended))?;
        let end = NewRecord::new(serde_json::to_vec(&end).expect("numbers are JSON")).with_key(END);
        let mut close = (self.stream.client().atomic())
            .append_at(&self.stream, self.next_seq, [end])
            .trim(&self.stream, Trim::Before(first_seq));
        if trims_source {
            close = close.trim(source, Trim::Before(source_next));
        }
        close.send().await.map(drop).map_err(|error| self.explain(error))
    }

    fn explain(&self, error: ApiError) -> ApiError {
        if error.reason == Reason::Conflict { overtaken(&self.stream) } else { error }
    }

    async fn write_chunks(&mut self, mut rest: Bytes) -> Result<(), ApiError> {
        let (mut key, mut bytes_max) = (BEGIN, CHUNK_BYTES);
        while key == BEGIN || !rest.is_empty() {
            let length = rest.len().min(bytes_max);
            let chunk = NewRecord::new(rest.slice(..length)).with_key(key);
            let append = self.stream.client().atomic();
            match append.append_at(&self.stream, self.next_seq, [chunk]).send().await {
                Ok(_) => {
                    (key, rest) = (CHUNK, rest.slice(length..));
                    self.next_seq += 1;
                }
                Err(error) if error.reason == Reason::TooLarge && length > 1 => {
                    bytes_max = length / 2;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
