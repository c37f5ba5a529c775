//! Copies the entries of a running cluster that a backup lacks.
//!
//! Each read begins with the last entry that the backup has. If the cluster has another one there, its
//! log is another history, even under the same id: all its disks were set back to a snapshot, say.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use tercet_client::{ApiError, Reason, v1};
use tercet_replica::{LogEnd, Replay, VERSION_MAX, first_seq_after};
use tercet_streams::batches_of;
use tercet_streams::format::has_new_records;
use tercet_wal::Entry;
use tokio::task::JoinHandle;

use crate::StreamGaps;
use crate::error::Error;
use crate::fetch::{Loaded, load};
use crate::file::{BackupFile, History, split_entries};
use crate::reader::replay_end;
use crate::reread::reread_share;
use crate::source::Source;
use crate::store::{self, Fetched, Listing, Store, end_name, file_name, retry, write};

/// A file is written when it has this many bytes of entries, or when the log has no more.
const FILE_BYTES: usize = 8 << 20;
/// The pause after a stream that broke.
const BACKOFF: Duration = Duration::from_millis(100);
/// The most streams in a row that may break without a new entry, unless the log is followed.
const ATTEMPTS_MAX: u32 = 10;
/// How often older files are read again while the log is followed.
const REREAD_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// Something that the user of a [`Copier`] may want to show.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// The number of entries that were fetched, and that of all which the backup lacked.
    Progress(u64, u64),
    /// A trim deleted these records before they were copied.
    Gap(Range<u64>),
    /// The same of named streams.
    StreamGaps(StreamGaps),
    /// The backup has all that the log had a moment ago, durably.
    CaughtUp(Copied),
    /// The cluster cannot be read for this reason, and is asked again.
    Waiting(String),
    /// The same of the bucket.
    StoreUnavailable(String),
}

/// The work that a [`Copier`] has done.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Copied {
    /// The sequence numbers from the first record that it added to the last.
    pub records: Range<u64>,
    /// The records among them that a trim deleted first.
    pub gaps: Vec<Range<u64>>,
    /// The same of named streams.
    pub stream_gaps: StreamGaps,
    /// The number of records of named streams that it added.
    pub stream_records: u64,
    /// The number of files that it added.
    pub files: u64,
    /// Their length in bytes.
    pub bytes: u64,
}

/// A backup that is being added to. Its futures may be dropped at any point: the next call goes on.
#[derive(Debug)]
pub struct Copier {
    store: Arc<dyn Store>,
    /// The log that the backup is of; `None` while it is empty.
    history: Option<History>,
    /// The end of what was fetched, and the checksum of the entry there unless that was trimmed.
    end: LogEnd,
    last_crc: Option<u32>,
    /// The number and the checksum of the last file, which may still be `unwritten`.
    last_file: (u64, u32),
    /// The number of the file that has the mark of the end.
    marked: Option<u64>,
    /// The content of the next file.
    head: Option<Entry>,
    entries: Vec<Entry>,
    entry_bytes: usize,
    /// The bytes of the last file until it is durable, and the task that writes them.
    unwritten: Option<Bytes>,
    writing: Option<JoinHandle<Result<(), Error>>>,
    /// The index after which this copier began.
    begun_after: u64,
    /// The index up to which the catalog of the last head has counted the records of named streams.
    counted: u64,
    /// When older files were last read again.
    reread_at: Instant,
    copied: Copied,
}

impl Copier {
    /// Opens a backup, or the place for a new one. It must be used inside a Tokio runtime.
    ///
    /// # Errors
    /// Returns an error if a file is missing, or one that it reads is corrupt: the last, and a share of the others.
    pub fn open(location: &Path) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move { Self::with_store(store::open(location)?).await })
    }

    pub(crate) async fn with_store(store: Arc<dyn Store>) -> Result<Self, Error> {
        store.prepare()?;
        let listing = Listing::of(&*store).await?;
        let mut copier = Self {
            store,
            history: None,
            end: LogEnd::EMPTY,
            last_crc: None,
            last_file: (0, 0),
            marked: listing.end,
            head: None,
            entries: Vec::new(),
            entry_bytes: 0,
            unwritten: None,
            writing: None,
            begun_after: 0,
            counted: 0,
            reread_at: Instant::now(),
            copied: Copied { records: 1..1, ..Copied::default() },
        };
        if listing.count() > 0 {
            let missing = listing.first_missing(&*copier.store).await?;
            copier.resume(missing.unwrap_or(listing.count())).await.map_err(with_remedy)?;
            copier.reread().await?;
        }
        Ok(copier)
    }

    async fn resume(&mut self, number: u64) -> Result<(), Error> {
        let Loaded { file, crc, .. } = load(&self.store, number).await?;
        let corrupt =
            |why| Error::Corrupt(format!("{}: {why}", self.store.path(&file_name(number))));
        file.head.iter().try_for_each(|head| self.end.skip_to(head)).map_err(corrupt)?;
        if let Some(last) = file.entries.last() {
            (self.end, self.last_crc) = (LogEnd::after(last), Some(last.header.crc));
        }
        (self.history, self.last_file) = (Some(file.history), (number, crc));
        self.begin_here();
        Ok(())
    }

    async fn reread(&mut self) -> Result<(), Error> {
        self.reread_at = Instant::now();
        reread_share(&self.store, self.last_file.0).await.map_err(with_remedy)
    }

    const fn begin_here(&mut self) {
        self.begun_after = self.end.last.index.0;
        self.copied.records = self.end.next_seq..self.end.next_seq;
    }

    /// Returns what was done so far. All of it is durable when [`Self::run`] or [`Self::flush`] has
    /// succeeded.
    pub const fn copied(&self) -> &Copied {
        &self.copied
    }

    /// Copies all that was acknowledged before the call. With `follow`, does that again after each such
    /// pause, and waits while the cluster or the bucket is unavailable.
    ///
    /// # Errors
    /// Returns an error if the backup cannot go on. The fetched entries are written first, if that is possible.
    pub fn run<'a>(
        &'a mut self,
        source: &'a mut Source,
        follow: Option<Duration>,
        report: &'a mut (dyn FnMut(Event) + Send),
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let mut attempts = 0;
            loop {
                let before = self.end;
                let error = match self.read(source, follow, report).await {
                    Ok(()) => return Ok(()),
                    Err(Break::Begin(_)) if source.renew() => continue,
                    Err(Break::Final(Error::Unavailable(why))) if follow.is_some() => {
                        report(Event::StoreUnavailable(why));
                        self.await_store().await?;
                        continue;
                    }
                    Err(Break::Begin(error)) if follow.is_some() && may_pass(&error) => {
                        report(Event::Waiting(error.message));
                        continue;
                    }
                    Err(Break::Stream(error)) => {
                        attempts = if self.end == before { attempts + 1 } else { 0 };
                        if follow.is_some() || attempts < ATTEMPTS_MAX {
                            tokio::time::sleep(BACKOFF).await;
                            continue;
                        }
                        error.into()
                    }
                    Err(Break::Begin(error)) => error.into(),
                    Err(Break::Final(error @ (Error::Storage(_) | Error::Unavailable(_)))) => {
                        return Err(error);
                    }
                    Err(Break::Final(error)) => error,
                };
                return self.flush().await.and(Err(error));
            }
        })
    }

    /// Waits until all that was fetched is durable. Meanwhile nothing is fetched, so memory does not grow.
    pub(crate) async fn await_store(&mut self) -> Result<(), Error> {
        loop {
            tokio::time::sleep(BACKOFF).await;
            match self.flush().await {
                Err(Error::Unavailable(_)) => {}
                flushed => return flushed,
            }
        }
    }

    /// Reads one stream, from whichever node answers.
    async fn read(
        &mut self,
        source: &mut Source,
        follow: Option<Duration>,
        report: &mut (dyn FnMut(Event) + Send),
    ) -> Result<(), Break> {
        let request = v1::ReadEntriesRequest {
            from_index: self.end.last.index.0 + u64::from(self.last_crc.is_none()),
            follow_ms: follow.map(|pause| u64::try_from(pause.as_millis()).unwrap_or(u64::MAX)),
            report_stored: false,
        };
        let mut messages = source.client.read_entries(request).await.map_err(Break::Begin)?;
        while let Some(message) = messages.next().await {
            let message = message.map_err(Break::Stream)?;
            let is_caught_up = message.caught_up;
            self.take(message, report).await?;
            if is_caught_up {
                source.report_stored(self.end.last.index.0).await;
                if follow.is_none() {
                    return Ok(());
                }
            }
        }
        Err(Break::Stream(ApiError::new(Reason::NoLeader, "the node ended the stream early")))
    }

    pub(crate) async fn take(
        &mut self,
        message: v1::ReadEntriesResponse,
        report: &mut (dyn FnMut(Event) + Send),
    ) -> Result<(), Error> {
        let v1::ReadEntriesResponse { history, head, entries, end_index, caught_up } = message;
        self.check_history(history.and_then(History::of).ok_or_else(garbled)?)?;
        if end_index < self.end.last.index.0 {
            return Err(self.forked());
        }
        if !head.is_empty() {
            self.take_head(Entry::parse(head).map_err(|_| garbled())?, report).await?;
        }
        for entry in split_entries(entries).ok_or_else(garbled)? {
            let (index, crc) = (entry.header.index, Some(entry.header.crc));
            if (index, crc) == (self.end.last.index.0, self.last_crc) {
                continue;
            }
            tercet_replica::check_known(&entry).map_err(|_| too_new())?;
            self.end.append(&entry).map_err(|_| self.forked())?;
            (self.last_crc, self.copied.records.end) = (crc, self.end.next_seq);
            let is_new = index > self.counted && has_new_records(&entry);
            let named = batches_of(&entry).into_iter().filter(|(id, _)| is_new && *id != 0);
            self.copied.stream_records += named.map(|(_, seqs)| seqs.end - seqs.start).sum::<u64>();
            self.entry_bytes += entry.frame.len();
            self.entries.push(entry);
        }
        let (done, all) = (self.end.last.index.0, end_index.max(self.end.last.index.0));
        report(Event::Progress(done - self.begun_after, all - self.begun_after));
        if caught_up {
            self.flush().await?;
            self.check_first_file().await?;
            self.mark_end().await?;
            if self.reread_at.elapsed() >= REREAD_INTERVAL {
                self.reread().await?;
            }
            report(Event::CaughtUp(self.copied.clone()));
        } else if self.entry_bytes >= FILE_BYTES {
            self.begin_file().await?;
        }
        Ok(())
    }

    fn check_history(&mut self, theirs: History) -> Result<(), Error> {
        if theirs.version > VERSION_MAX {
            return Err(too_new());
        }
        if let Some(own) = self.history.as_ref().filter(|own| own.cluster_id != theirs.cluster_id) {
            let path = self.store.path("");
            let is_alike = (own.origin, own.generation) == (theirs.origin, theirs.generation);
            let other = if is_alike { "another " } else { "" };
            return Err(Error::OtherHistory(format!(
                "{path} holds {own}, and the nodes have {other}{theirs}"
            )));
        }
        // A node may hear of an upgrade a moment after the others.
        let version = self.history.as_ref().map_or(0, |own| own.version).max(theirs.version);
        self.history = Some(History { version, ..theirs });
        Ok(())
    }

    /// Takes the entry that has trimmed the next wanted one. It begins a file.
    async fn take_head(
        &mut self,
        head: Entry,
        report: &mut (dyn FnMut(Event) + Send),
    ) -> Result<(), Error> {
        let mut base = LogEnd::EMPTY;
        base.skip_to(&head).map_err(|_| garbled())?;
        if (base.last, base.next_seq) == (self.end.last, self.end.next_seq) {
            return Ok(());
        }
        self.begin_file().await?;
        let (before, streams) = (self.end, Replay::after(&head));
        let mut stream_gaps = Vec::new();
        if before != LogEnd::EMPTY && streams.catalog_index().is_some() {
            self.end_file().await?;
            stream_gaps = streams.trimmed_since(&replay_end(&self.store, self.last_file.0).await?);
        }
        self.end.skip_to(&head).map_err(|_| self.forked())?;
        let gap = before.next_seq..first_seq_after(&head).unwrap_or(self.end.next_seq);
        (self.head, self.last_crc) = (Some(head), None);
        let named = streams.streams().into_iter().filter(|stream| !stream.name.is_default());
        self.copied.stream_records = named.map(|stream| stream.records()).sum();
        self.counted = streams.catalog_index().unwrap_or(0);
        if before == LogEnd::EMPTY {
            self.begin_here();
            self.copied.records.start = gap.end;
        } else if !gap.is_empty() {
            self.copied.gaps.push(gap.clone());
            report(Event::Gap(gap));
        }
        self.copied.records.end = self.end.next_seq;
        if !stream_gaps.is_empty() {
            self.copied.stream_gaps.extend(stream_gaps.iter().cloned());
            report(Event::StreamGaps(stream_gaps));
        }
        Ok(())
    }

    fn forked(&self) -> Error {
        Error::OtherHistory(format!(
            "{} ends with entry {}, and the cluster's log does not have that entry: were its \
             directories replaced by older copies?",
            self.store.path(""),
            self.end.last.index
        ))
    }

    /// Makes all that was fetched durable.
    ///
    /// # Errors
    /// Returns the error of the disk or the bucket.
    pub fn flush(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.begin_file().await?;
            self.end_file().await
        })
    }

    /// Begins to write what was fetched. One file is written at a time, so that none is ever missing.
    async fn begin_file(&mut self) -> Result<(), Error> {
        self.end_file().await?;
        let Some(history) =
            self.history.clone().filter(|_| self.head.is_some() || !self.entries.is_empty())
        else {
            return Ok(());
        };
        let (number, previous) = (self.last_file.0 + 1, self.last_file.1);
        let (head, entries) = (self.head.take(), std::mem::take(&mut self.entries));
        let (bytes, crc) = BackupFile { number, previous, history, head, entries }.encode();
        (self.last_file, self.entry_bytes) = ((number, crc), 0);
        self.copied.files += 1;
        self.copied.bytes += bytes.len() as u64;
        self.unwritten = Some(bytes);
        self.writer();
        Ok(())
    }

    /// Returns the task that writes the unwritten file. It starts one if none runs.
    fn writer(&mut self) -> Option<&mut JoinHandle<Result<(), Error>>> {
        let (name, bytes) = (file_name(self.last_file.0), self.unwritten.clone()?);
        Some(
            self.writing
                .get_or_insert_with(|| tokio::spawn(write(Arc::clone(&self.store), name, bytes))),
        )
    }

    async fn end_file(&mut self) -> Result<(), Error> {
        let Some(writer) = self.writer() else { return Ok(()) };
        let written = writer.await.expect("writing does not panic");
        self.writing = None;
        written.map(|()| self.unwritten = None)
    }

    /// Notices a deletion while the log is followed. A job that expires files takes the oldest one first.
    async fn check_first_file(&self) -> Result<(), Error> {
        let (store, name) = (&*self.store, file_name(1));
        if self.marked.is_some()
            && retry(store, || store.get(name.clone(), 0)).await? == Fetched::Missing
        {
            return Err(Error::Corrupt(format!(
                "{}: the file was deleted. Nothing after it could be restored: back up into a new directory",
                store.path(&name)
            )));
        }
        Ok(())
    }

    async fn mark_end(&mut self) -> Result<(), Error> {
        let number = self.last_file.0;
        if number == 0 || self.marked == Some(number) {
            return Ok(());
        }
        write(Arc::clone(&self.store), end_name(number), Bytes::new()).await?;
        if let Some(earlier) = self.marked.replace(number) {
            // A bucket may forbid deletions. Only the highest mark counts.
            let _ = self.store.remove(end_name(earlier)).await;
        }
        Ok(())
    }
}

/// The reason why a stream ended early.
enum Break {
    /// No node began one.
    Begin(ApiError),
    /// Its node failed, and another may go on.
    Stream(ApiError),
    Final(Error),
}

impl From<Error> for Break {
    fn from(error: Error) -> Self {
        Self::Final(error)
    }
}

/// Adds the next step to the error about a file that is missing or corrupt.
fn with_remedy(error: Error) -> Error {
    let Error::Corrupt(why) = error else { return error };
    Error::Corrupt(format!(
        "{why}. Nothing after it could be restored: back up into a new directory"
    ))
}

fn may_pass(error: &ApiError) -> bool {
    error.is_retryable() || error.reason == Reason::Deadline
}

fn garbled() -> Error {
    let error = ApiError::new(
        Reason::Internal,
        "a node sent entries that are corrupt: run the backup again",
    );
    error.with_outcome(tercet_client::Outcome::NotAppended).into()
}

fn too_new() -> Error {
    Error::Usage(
        "the cluster has a newer version than this program: back up with a newer one".to_owned(),
    )
}
