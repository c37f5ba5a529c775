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
/// can be trimmed. A state with one value for each key needs none: [its stream is compacted](Self::of_compacted).
#[derive(Debug)]
pub struct Replicated<S> {
    source: StreamHandle,
    /// The id of the source, from the first read that finds it.
    source_id: OnceLock<u64>,
    apply: Applier<S>,
    applied: RwLock<Applied<S>>,
    snapshot_stream: StreamHandle,
    codec: Option<(Save<S>, Load<S>)>,
    /// Makes the initial state again.
    initial: Option<fn() -> S>,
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
    /// It reads `default` through the service `Log`, which has only values.
    Values(Apply<S>),
    Records(ApplyRecord<S>),
}

#[derive(Debug)]
struct Applied<S> {
    state: S,
    /// The sequence number of the next record to apply. It falls only when the state begins again.
    next_seq: u64,
    /// How often it has done so.
    restarts: u64,
    /// Before this number, the state lacks keys: compaction has replaced their records by later ones.
    whole_seq: u64,
    /// The `purged_seq` of the stream when the last records were read.
    purged_seq: u64,
}

impl<S> Applied<S> {
    const fn new(state: S, next_seq: u64) -> Self {
        Self { state, next_seq, restarts: 0, whole_seq: 0, purged_seq: 0 }
    }

    fn step(&mut self, seq: u64, apply: impl FnOnce(&mut S)) {
        // Another read that runs at the same time may have applied it already.
        if seq >= self.next_seq {
            apply(&mut self.state);
            self.next_seq = seq + 1;
        }
    }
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

    /// Returns a state as [`Self::of_stream`] does, for a [compacted](StreamHandle::create_compacted)
    /// stream. `apply` must give the same result without the earlier records of a key, and treat a record
    /// without a value as the deletion of its key.
    ///
    /// A state that is not read for longer than tombstones are kept may miss some. This one notices that,
    /// and is computed again from its default. One from [`Self::of_stream`] fails with [`Reason::Trimmed`].
    pub fn of_compacted(stream: StreamHandle, apply: ApplyRecord<S>) -> Self
    where
        S: Default,
    {
        Self { initial: Some(S::default), ..Self::of_stream(stream, S::default(), apply) }
    }

    fn of(source: StreamHandle, initial: S, apply: Applier<S>) -> Self {
        Self {
            source_id: source.id().map(OnceLock::from).unwrap_or_default(),
            apply,
            applied: RwLock::new(Applied::new(initial, 1)),
            snapshot_stream: source.client().stream(format!("{}.snapshot", source.name())),
            codec: None,
            initial: None,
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
    /// ended. It is [`Reason::Deadline`] if a transaction in the stream stays open for ten seconds.
    ///
    /// # Panics
    /// If `apply` panicked on a record. The state is then unknown.
    pub async fn read<T>(&self, look: impl FnOnce(&S) -> T) -> Result<T, ApiError> {
        match self.find_source().await {
            Ok(source) => self.look_at(&source, |applied| look(&applied.state)).await,
            Err(error) if error.reason == Reason::NotFound => {
                Ok(look(&self.applied.read().expect(WHOLE).state))
            }
            Err(error) => Err(error),
        }
    }

    /// Brings the state up to date, and writes it as a snapshot that replaces the older one. It needs
    /// the rights to read, append and operate. Reads go on while the bytes are sent.
    ///
    /// # Errors
    /// [`Reason::Conflict`] if another snapshot was begun meanwhile. [`Reason::Invalid`] without
    /// [`Self::with_snapshots`], or if the stream for the snapshots has limits, compaction or other records. After any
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
        let (state, next_seq) = self.look_at(&source, |it| (save(&it.state), it.next_seq)).await?;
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
        Ok(self.source.pinned_to(*self.source_id.get_or_init(|| id)))
    }

    /// Brings the state up to date, and calls `look` with it.
    async fn look_at<T>(
        &self,
        source: &StreamHandle,
        look: impl FnOnce(&Applied<S>) -> T,
    ) -> Result<T, ApiError> {
        loop {
            self.catch_up(source).await?;
            // Another read may have taken the state into the middle of a newer compaction.
            let applied = self.applied.read().expect(WHOLE);
            if applied.next_seq >= applied.whole_seq {
                return Ok(look(&applied));
            }
        }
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
                *applied = Applied { restarts: applied.restarts, ..Applied::new(state, next_seq) };
            }
        }
        *has_loaded = true;
        Ok(())
    }

    /// Applies the records up to the end of the source. The node confirms that end with a majority.
    async fn apply_new(&self, source: &StreamHandle) -> Result<(), ApiError> {
        match self.apply {
            Applier::Values(apply) => {
                let request =
                    v1::ReadRequest { from_seq: self.next_seq(), ..v1::ReadRequest::default() };
                let mut records = source.client().read_stream(request).await?;
                while let Some(record) = records.next().await {
                    let record = record?;
                    let mut applied = self.applied.write().expect(WHOLE);
                    assert!(record.seq <= applied.next_seq, "default has no holes");
                    applied.step(record.seq, |state| apply(state, &record));
                }
            }
            Applier::Records(apply) => while !self.apply_records(source, apply).await? {},
        }
        Ok(())
    }

    /// Does the same for a named stream. Returns `false` if a new read must go on.
    async fn apply_records(
        &self,
        source: &StreamHandle,
        apply: ApplyRecord<S>,
    ) -> Result<bool, ApiError> {
        let (from_seq, restarts) = {
            let applied = self.applied.read().expect(WHOLE);
            (applied.next_seq, applied.restarts)
        };
        let mut reader = source.read(Start::Seq(from_seq)).await?;
        loop {
            let page = match reader.next_page().await {
                // Another read may have got the tombstone. The next one's first page shows that, below.
                Err(error) if error.is_missed_tombstone() => return Ok(false),
                page => page?,
            };
            let compacted_seq = reader.compacted_seq();
            let purged_seq = reader.purged_seq();
            let mut applied = self.applied.write().expect(WHOLE);
            if applied.restarts != restarts {
                return Ok(false);
            }
            if applied.next_seq > 1 && purged_seq > applied.purged_seq.max(applied.next_seq) {
                let state = self.initial.ok_or_else(|| missed_tombstones(source))?();
                let (restarts, whole_seq) = (restarts + 1, applied.next_seq.max(applied.whole_seq));
                *applied = Applied { restarts, whole_seq, ..Applied::new(state, 1) };
                return Ok(false);
            }
            if reader.position() > applied.next_seq {
                page.iter().flatten().for_each(|it| applied.step(it.seq, |state| apply(state, it)));
                (applied.next_seq, applied.purged_seq) = (reader.position(), purged_seq);
                applied.whole_seq = applied.whole_seq.max(compacted_seq);
            }
            if page.is_none() {
                return Ok(true);
            }
        }
    }

    fn next_seq(&self) -> u64 {
        self.applied.read().expect(WHOLE).next_seq
    }
}

fn missed_tombstones(source: &StreamHandle) -> ApiError {
    let why = format!(
        "{} has removed tombstones that this state has not seen, so it may have keys that were deleted: \
         make a new one with `Replicated::of_compacted`, which then begins again by itself",
        source.name()
    );
    ApiError::new(Reason::Trimmed, why).with_stream(source.name(), None)
}

const WHOLE: &str = "no record made `apply` panic";
