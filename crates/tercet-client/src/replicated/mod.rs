//! State that a program computes from a stream, such as a key-value store.

mod snapshot;

use std::sync::{OnceLock, RwLock};

use tokio::sync::Mutex;
use tokio_stream::StreamExt as _;

use crate::client::Client;
use crate::error::{ApiError, Reason};
use crate::streams::{DEFAULT_STREAM, Start, StreamHandle};
use crate::v1;

/// A function that changes a state as a record says.
pub type Apply<S> = fn(&mut S, &v1::Record);
/// A function that changes a state as a record of a stream says, with its time, key and headers.
pub type ApplyRecord<S> = fn(&mut S, &v1::StreamRecord);
/// A function that turns a state into the bytes of a snapshot.
pub type Save<S> = fn(&S) -> Vec<u8>;
/// A function that turns the bytes of [`Save`] into the same state, or says why it cannot.
pub type Load<S> = fn(&[u8]) -> Result<S, Box<dyn std::error::Error + Send + Sync>>;

/// State that is computed from the records of the log, in their order. Every process that uses the
/// same function gets the same state.
///
/// To change the state, submit a record. Reads are linearizable: they see every record that was
/// acknowledged before they began, by any node and to any client.
///
/// ```no_run
/// # async fn example(client: tercet_client::Client) -> Result<(), tercet_client::ApiError> {
/// let bytes = tercet_client::Replicated::new(client.clone(), 0, |bytes, record| {
///     *bytes += record.value.len();
/// });
/// client.submit(["four"]).await?;
/// assert!(bytes.read(|bytes| *bytes).await? >= 4);
/// # Ok(())
/// # }
/// ```
///
/// [With snapshots](Self::with_snapshots), a new process need not apply every record, and the stream
/// can be trimmed.
#[derive(Debug)]
pub struct Replicated<S> {
    source: StreamHandle,
    /// The id of the source, from the first read that finds it.
    source_id: OnceLock<u64>,
    apply: Applier<S>,
    applied: RwLock<Applied<S>>,
    snapshot_stream: StreamHandle,
    codec: Option<(Save<S>, Load<S>)>,
    /// Whether a read has looked for a snapshot. It is locked during a load, so that reads share one.
    has_loaded: Mutex<bool>,
}

/// A snapshot that [`Replicated`] has written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Snapshot {
    /// The sequence number of the first record that the snapshot does not contain.
    pub next_seq: u64,
    /// The length of the saved state in bytes.
    pub bytes: usize,
}

#[derive(Debug)]
enum Applier<S> {
    /// It reads `default` through the service `Log`, which nodes of every release have.
    Values(Apply<S>),
    Records(ApplyRecord<S>),
}

#[derive(Debug)]
struct Applied<S> {
    state: S,
    /// The sequence number of the next record to apply. It never falls.
    next_seq: u64,
}

impl<S> Replicated<S> {
    /// Returns a state that is `initial` before the first record. `apply` is a plain function,
    /// because the result must depend on the state and the record alone: not on the time, a random
    /// number or the process.
    pub fn new(client: Client, initial: S, apply: Apply<S>) -> Self {
        Self::of(client.stream(DEFAULT_STREAM).with_id(0), initial, Applier::Values(apply))
    }

    /// Returns a state as [`Self::new`] does, for a named stream. It is `initial` until the stream
    /// exists. If the stream is deleted after a read has found it, all later reads fail.
    pub fn of_stream(stream: StreamHandle, initial: S, apply: ApplyRecord<S>) -> Self {
        Self::of(stream, initial, Applier::Records(apply))
    }

    fn of(source: StreamHandle, initial: S, apply: Applier<S>) -> Self {
        Self {
            source_id: source.id().map(OnceLock::from).unwrap_or_default(),
            apply,
            applied: RwLock::new(Applied { state: initial, next_seq: 1 }),
            snapshot_stream: source.client().stream(format!("{}.snapshot", source.name())),
            codec: None,
            has_loaded: Mutex::new(false),
            source,
        }
    }

    /// Returns a state that begins with the latest snapshot, and loads it again when a trim has
    /// overtaken it. [`Self::snapshot`] writes one. The snapshots of the stream `NAME` are in the stream
    /// `NAME.snapshot`.
    #[must_use]
    pub fn with_snapshots(self, save: Save<S>, load: Load<S>) -> Self {
        Self { codec: Some((save, load)), ..self }
    }

    /// Returns a state whose snapshots are in the stream with this name. Different kinds of state that
    /// are computed from one source each need their own.
    #[must_use]
    pub fn with_snapshot_stream(self, name: &str) -> Self {
        Self { snapshot_stream: self.source.client().stream(name), ..self }
    }

    /// Applies the records that are new since the last read, and then calls `look` with the state.
    /// The first read applies all records after the latest snapshot, or else the whole stream.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure. The next read continues where this one
    /// ended.
    ///
    /// # Panics
    /// If `apply` panicked on a record. The state is then unknown.
    pub async fn read<T>(&self, look: impl FnOnce(&S) -> T) -> Result<T, ApiError> {
        match self.find_source().await {
            Ok(source) => self.catch_up(&source).await?,
            Err(error) if error.reason == Reason::NotFound => {}
            Err(error) => return Err(error),
        }
        Ok(look(&self.applied.read().expect(WHOLE).state))
    }

    /// Brings the state up to date, and writes it as a snapshot that replaces the older one. It needs
    /// the rights to read, append and operate. Reads go on while the bytes are sent.
    ///
    /// # Errors
    /// [`Reason::Conflict`] if another snapshot was begun meanwhile. [`Reason::Invalid`] without
    /// [`Self::with_snapshots`], or if the stream for the snapshots has limits or other records. After any
    /// error, the older snapshot or the new one is complete.
    ///
    /// # Panics
    /// As [`Self::read`].
    pub async fn snapshot(&self) -> Result<Snapshot, ApiError> {
        self.write_snapshot(false).await
    }

    /// Writes a snapshot, and in the same step trims the records that it contains from the source.
    /// Other readers of the source lose these records.
    ///
    /// # Errors
    /// As [`Self::snapshot`]. The source is trimmed only if the snapshot is complete.
    ///
    /// # Panics
    /// As [`Self::read`].
    pub async fn snapshot_and_trim(&self) -> Result<Snapshot, ApiError> {
        self.write_snapshot(true).await
    }

    async fn write_snapshot(&self, trims_source: bool) -> Result<Snapshot, ApiError> {
        let invalid = |why| Err(ApiError::new(Reason::Invalid, why));
        let Some((save, _)) = self.codec else {
            return invalid("this state has no snapshots: make it with `with_snapshots`");
        };
        if self.snapshot_stream.name() == self.source.name() {
            return invalid("snapshots need another stream than their source");
        }
        let source = self.find_source().await?;
        let writer = snapshot::Writer::prepare(&self.snapshot_stream, source.name()).await?;
        self.catch_up(&source).await?;
        let (state, next_seq) = {
            let applied = self.applied.read().expect(WHOLE);
            (save(&applied.state), applied.next_seq)
        };
        let snapshot = Snapshot { next_seq, bytes: state.len() };
        writer.write(state.into(), &source, next_seq, trims_source).await?;
        Ok(snapshot)
    }

    /// Returns the source with its id. Only a source that was never found gives `NOT_FOUND`.
    async fn find_source(&self) -> Result<StreamHandle, ApiError> {
        let id = match self.source_id.get() {
            Some(id) => *id,
            None => self.source.info().await?.id,
        };
        Ok(self.source.with_id(*self.source_id.get_or_init(|| id)))
    }

    /// Applies all that was acknowledged before the call.
    async fn catch_up(&self, source: &StreamHandle) -> Result<(), ApiError> {
        self.load_snapshot(source, 0).await?;
        loop {
            let Err(mut error) = self.apply_new(source).await else { return Ok(()) };
            let (Reason::Trimmed, Some(first_seq)) = (error.reason, error.first_seq) else {
                return Err(error);
            };
            self.load_snapshot(source, first_seq).await?;
            if self.codec.is_none() {
                return Err(error);
            }
            if self.next_seq() < first_seq {
                let name = self.snapshot_stream.name();
                error.message += &format!(", and {name} has no snapshot with the records before");
                return Err(error);
            }
        }
    }

    /// Loads the latest snapshot at the first call, and whenever the state ends before `first_seq`.
    async fn load_snapshot(&self, source: &StreamHandle, first_seq: u64) -> Result<(), ApiError> {
        let (Some((_, load)), Some(source_id)) = (self.codec, source.id()) else { return Ok(()) };
        let mut has_loaded = self.has_loaded.lock().await;
        if *has_loaded && self.next_seq() >= first_seq {
            return Ok(());
        }
        if let Some((next_seq, bytes)) = snapshot::load(&self.snapshot_stream, source_id).await? {
            let unusable = |why| snapshot::unusable(&self.snapshot_stream, &format!("{why}"));
            let state = load(&bytes).map_err(unusable)?;
            let mut applied = self.applied.write().expect(WHOLE);
            if next_seq > applied.next_seq {
                *applied = Applied { state, next_seq };
            }
        }
        *has_loaded = true;
        Ok(())
    }

    /// Applies the records up to the end of the source. The node confirms that end with a majority.
    async fn apply_new(&self, source: &StreamHandle) -> Result<(), ApiError> {
        let from_seq = self.next_seq();
        match self.apply {
            Applier::Values(apply) => {
                let request = v1::ReadRequest { from_seq, ..v1::ReadRequest::default() };
                let mut records = source.client().read_stream(request).await?;
                while let Some(record) = records.next().await {
                    let record = record?;
                    self.step(record.seq, |state| apply(state, &record));
                }
            }
            Applier::Records(apply) => {
                let mut records = source.read(Start::Seq(from_seq)).await?;
                while let Some(record) = records.next().await? {
                    self.step(record.seq, |state| apply(state, &record));
                }
            }
        }
        Ok(())
    }

    fn step(&self, seq: u64, apply: impl FnOnce(&mut S)) {
        let mut applied = self.applied.write().expect(WHOLE);
        assert!(seq <= applied.next_seq, "records come in order and without gaps");
        // Another read that runs at the same time may have applied it already.
        if seq == applied.next_seq {
            apply(&mut applied.state);
            applied.next_seq += 1;
        }
    }

    fn next_seq(&self) -> u64 {
        self.applied.read().expect(WHOLE).next_seq
    }
}

const WHOLE: &str = "no record made `apply` panic";
