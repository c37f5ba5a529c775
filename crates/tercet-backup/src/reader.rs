//! Reads the files of a backup in order, and checks that each continues the one before.

use std::ops::{ControlFlow, Range, RangeInclusive};
use std::path::Path;
use std::sync::Arc;

use tercet_replica::{LogEnd, Replay, first_seq_after};
use tercet_streams::StreamInfo;
use tercet_streams::format::has_new_records;
use tercet_wal::{Entry, EntryHeader};

use tokio::runtime::Runtime;

use crate::StreamGaps;
use crate::clock::{Stamp, StepsBack};
use crate::error::{Error, at};
use crate::fetch::{Fetcher, Loaded};
use crate::file::{BackupFile, History};
use crate::jump::Jump;
use crate::store::{self, Listing, Store, end_name, file_name};

/// A summary of the files of a backup.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Contents {
    /// The log that they are from, by the last file; `None` before the first.
    pub history: Option<History>,
    /// The number of files.
    pub files: u64,
    /// The sequence numbers from the first record to the last.
    pub records: Range<u64>,
    /// The records among them that a trim deleted before they were copied.
    pub gaps: Vec<Range<u64>>,
    /// The same of named streams.
    pub stream_gaps: StreamGaps,
    /// The moments with which a restore cannot end.
    pub jumps: Vec<Jump>,
    /// The streams at the end of the backup, if the log has named ones or positions.
    pub streams: Vec<StreamInfo>,
    /// The times of the first and the last record, in milliseconds since 1970.
    pub times: Option<(u64, u64)>,
    /// The same of all requests, including those without records.
    pub request_times: Option<(u64, u64)>,
    /// The places at which the time of the requests goes back.
    pub steps_back: StepsBack,
    /// The indexes from the first entry to the last.
    pub entries: Range<u64>,
}

/// A pass over a backup. The next files are read while the caller works on the last one.
#[derive(Debug)]
pub(crate) struct Reader {
    runtime: Runtime,
    store: Arc<dyn Store>,
    listing: Listing,
    files: Fetcher<RangeInclusive<u64>>,
    previous: u32,
    end: LogEnd,
    replay: Replay,
    /// The last head, if it has a catalog.
    head: Option<EntryHeader>,
    /// The time of the last request with which a restore can end.
    whole_until: Option<u64>,
    /// The last entry with which a restore can end.
    whole_index: u64,
    /// The summary of the files so far.
    pub(crate) contents: Contents,
}

impl Reader {
    pub(crate) fn open(location: &Path) -> Result<Self, Error> {
        Self::with_store(store::open(location)?)
    }

    pub(crate) fn with_store(store: Arc<dyn Store>) -> Result<Self, Error> {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().map_err(at("a thread"))?;
        let listing = runtime.block_on(Listing::of(&*store))?;
        if listing.count() == 0 {
            let path = store.path("");
            return Err(Error::Storage(format!(
                "{path}: there is no backup here: `tercet backup` makes one"
            )));
        }
        let contents = Contents { records: 1..1, ..Contents::default() };
        Ok(Self {
            runtime,
            files: Fetcher::new(Arc::clone(&store), 1..=listing.count()),
            store,
            listing,
            previous: 0,
            end: LogEnd::EMPTY,
            replay: Replay::default(),
            head: None,
            whole_until: None,
            whole_index: 0,
            contents,
        })
    }

    pub(crate) fn count(&self) -> u64 {
        self.listing.count()
    }

    /// Returns whether the files so far have the whole log up to a time.
    pub(crate) fn reaches(&self, time_ms: u64) -> bool {
        self.whole_until.is_some_and(|whole| time_ms <= whole)
    }

    /// Returns whether the files so far have named streams or positions.
    pub(crate) fn has_streams(&self) -> bool {
        self.replay.catalog_index().is_some()
    }

    /// Checks that the backup had the whole log at some moment.
    pub(crate) fn check_end(&self) -> Result<(), Error> {
        if !self.replay.is_complete() {
            return Err(Error::Corrupt(format!(
                "{}: the last `tercet backup` ended before it had all old records of the streams, \
                 or still runs: let one come to its end",
                self.store.path("")
            )));
        }
        if self.listing.end.is_some() {
            return Ok(());
        }
        Err(Error::Corrupt(format!(
            "{}: the file is missing, so later ones may be, too. If the first `tercet backup` was \
             interrupted, run it again; if it still runs, wait for it",
            self.store.path(&end_name(self.count()))
        )))
    }

    pub(crate) fn next(&mut self) -> Result<Option<BackupFile>, Error> {
        self.next_with(&mut |_, _| {})
    }

    /// Also shows each entry, with the streams before it.
    fn next_with(
        &mut self,
        each: &mut dyn FnMut(&Entry, &Replay),
    ) -> Result<Option<BackupFile>, Error> {
        let Some(loaded) = self.runtime.block_on(self.files.next()) else { return Ok(None) };
        let Loaded { file, crc, .. } = loaded?;
        let path = self.store.path(&file_name(file.number));
        self.take(&file, each).map_err(|why| Error::Corrupt(format!("{path}: {why}")))?;
        self.previous = crc;
        Ok(Some(file))
    }

    /// Checks a file, and adds it to the contents.
    fn take(
        &mut self,
        file: &BackupFile,
        each: &mut dyn FnMut(&Entry, &Replay),
    ) -> Result<(), String> {
        if file.previous != self.previous {
            return Err(format!(
                "this file and {} are of different backups",
                file_name(file.number - 1)
            ));
        }
        let mut end = self.end;
        file.head.iter().try_for_each(|head| end.skip_to(head))?;
        let skipped =
            self.end.next_seq..file.head.as_ref().and_then(first_seq_after).unwrap_or(end.next_seq);
        file.entries.iter().try_for_each(|entry| end.append(entry))?;
        let contents = &mut self.contents;
        if contents.files == 0 {
            contents.records.start = skipped.end;
            contents.entries.start = end.last.index.0 + 1 - file.entries.len() as u64;
        } else if !skipped.is_empty() {
            contents.gaps.push(skipped);
        }
        if let Some(head) = &file.head {
            let earlier = std::mem::replace(&mut self.replay, Replay::after(head));
            contents.stream_gaps.extend(
                self.replay.trimmed_since(&earlier).into_iter().filter(|_| contents.files > 0),
            );
            self.head = self.replay.catalog_index().map(|_| head.header);
            if let Some(whole_index) = self.replay.catalog_index() {
                let own = Jump {
                    before_ms: self.whole_until,
                    after_ms: None,
                    first_seq: self.end.next_seq,
                    whole_index,
                };
                // If the last run ended before it had all, its jump goes on.
                let begun = contents.jumps.pop_if(|_| !earlier.is_complete());
                contents.jumps.push(Jump { after_ms: None, whole_index, ..begun.unwrap_or(own) });
            }
        }
        for entry in &file.entries {
            each(entry, &self.replay);
            self.replay.take(entry);
            let Some(stamp @ Stamp { time_ms: time, .. }) = Stamp::of(entry) else { continue };
            contents.steps_back.note(stamp);
            contents.request_times.get_or_insert((time, time)).1 = time;
            if has_new_records(entry) {
                contents.times.get_or_insert((time, time)).1 = time;
            }
            if let Some((jump, head)) = contents.jumps.last_mut().zip(self.head) {
                jump.note(stamp, &head);
            }
        }
        if self.replay.is_complete() {
            self.whole_until = contents.request_times.map(|(_, last)| last);
            self.whole_index = end.last.index.0;
        }
        (contents.files, contents.records.end, self.end) = (file.number, end.next_seq, end);
        contents.entries.end = end.last.index.0 + 1;
        contents.history = Some(file.history.clone());
        Ok(())
    }

    /// Adds to the error about a file what can still be restored.
    pub(crate) fn with_advice(&self, error: Error) -> Error {
        let Error::Corrupt(why) = error else { return error };
        let last = self.contents.records.end - 1;
        Error::Corrupt(match self.whole_until {
            None => format!("{why}. No record comes before it: use another copy of the backup"),
            Some(time) if self.has_streams() => {
                let (time, index) = (tercet_text::show_time(time), self.whole_index);
                format!(
                    "{why}. The backup is whole up to {time}, which `tercet restore --until-entry {index}` restores"
                )
            }
            Some(_) => format!(
                "{why}. The backup is whole up to record {last}, which `tercet restore --until {last}` restores"
            ),
        })
    }
}

/// Returns the streams at the end of the files up to `last`. It reads from the last catalog on.
pub(crate) async fn replay_end(store: &Arc<dyn Store>, last: u64) -> Result<Replay, Error> {
    let (mut replay, mut first) = (Replay::default(), last);
    let mut files = Fetcher::new(Arc::clone(store), (1..=last).rev());
    while let Some(loaded) = files.next().await {
        let BackupFile { head, entries, .. } = loaded?.file;
        if replay.catalog_index().is_none() {
            let trims = head.iter().chain(&entries).rev().map(Replay::after);
            replay =
                trims.into_iter().find(|trim| trim.catalog_index().is_some()).unwrap_or_default();
        }
        let is_seen = |entry: &Entry| {
            replay.catalog_index().is_some_and(|seen| entry.header.index <= seen + 1)
        };
        if first == 1 || head.is_some() || entries.first().is_some_and(is_seen) {
            break;
        }
        first -= 1;
    }
    drop(files);
    let mut files = Fetcher::new(Arc::clone(store), first..=last);
    while let Some(loaded) = files.next().await {
        loaded?.file.entries.iter().for_each(|entry| replay.take(entry));
    }
    Ok(replay)
}

/// Calls `each` with the entries of a backup, and the streams before each, until it breaks.
///
/// # Errors
/// Returns an error at the first file that is missing, cut or corrupt.
pub fn list<B>(
    location: &Path,
    each: &mut dyn FnMut(&Entry, &Replay) -> ControlFlow<B>,
) -> Result<ControlFlow<B, Contents>, Error> {
    let (mut reader, mut stop) = (Reader::open(location)?, None);
    loop {
        let file = reader.next_with(&mut |entry, streams| {
            stop = stop.take().or_else(|| each(entry, streams).break_value());
        });
        if let Some(reason) = stop {
            return Ok(ControlFlow::Break(reason));
        }
        if file.map_err(|error| reader.with_advice(error))?.is_none() {
            return Ok(ControlFlow::Continue(reader.contents));
        }
    }
}

/// Reads a whole backup, and verifies every checksum and that no file or entry is missing. `progress`
/// gets the number of files that are read, and that of all.
///
/// # Errors
/// Returns an error that names each file that is missing, cut or corrupt.
pub fn verify(location: &Path, progress: &mut dyn FnMut(u64, u64)) -> Result<Contents, Error> {
    /// The most files that an error names after the first.
    const NAMED_MAX: usize = 20;
    let mut reader = Reader::open(location)?;
    let error = loop {
        match reader.next() {
            Ok(Some(file)) => progress(file.number, reader.count()),
            Ok(None) => {
                reader.check_end().map_err(|error| reader.with_advice(error))?;
                let path = reader.store.path("");
                if let Some(entry) = reader.replay.inconsistent() {
                    return Err(Error::Corrupt(format!(
                        "{path}: {entry}. `tercet restore --until-entry {}` restores all before it",
                        entry.index - 1
                    )));
                }
                if let Some((name, seq)) = reader.replay.missing().first() {
                    return Err(Error::Corrupt(format!(
                        "{path}: no file has record {seq} of stream {name}"
                    )));
                }
                return Ok(Contents { streams: reader.replay.streams(), ..reader.contents });
            }
            Err(error @ Error::Corrupt(_)) => break reader.with_advice(error),
            Err(error) => return Err(error),
        }
    };
    let later = (reader.contents.files + 2..=reader.count()).filter_map(|number| {
        progress(number, reader.count());
        reader.runtime.block_on(reader.files.next())?.err()
    });
    let all = std::iter::once(error).chain(later.take(NAMED_MAX)).map(|error| error.to_string());
    Err(Error::Corrupt(all.collect::<Vec<_>>().join("\n")))
}
