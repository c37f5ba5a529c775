//! Restores a backup, or its beginning, into the empty directory of a node.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use tercet_replica::{LogEnd, RESTORED_FILE, RestoreError, Restored, Restoring, revoked_in};
use tercet_streams::format::time_of_day_ms;
use tercet_streams::{ClientName, StreamInfo};
use tercet_text::show_time;
use tercet_wal::{Entry, FileDisk, WalOptions};

use crate::bulk_disk::BulkDisk;
use crate::clock::{Doubts, Stamp};
use crate::error::{Error, at};
use crate::file::{BackupFile, History};
use crate::held::{Held, Item};
use crate::jump::Jump;
use crate::reader::{Contents, Reader};
use crate::{describe, describe_gaps};

/// The end of a restored log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Until {
    /// The record with this sequence number.
    Record(u64),
    /// The last entry up to this time, in milliseconds since 1970.
    Time(u64),
    /// The entry with this index, whether it has records or not.
    Entry(u64),
}

/// The options of a restore.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreOptions {
    /// Where the log ends. Later trims are undone, and later revocations stay.
    pub until: Option<Until>,
    /// Whether all trims are undone, as far as the backup has their records.
    pub keep_trimmed: bool,
    /// The number of the new generation, if not the one after that of the backup.
    pub generation: Option<u64>,
}

/// The result of a restore.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestoreReport {
    /// The log that the backup is of.
    pub history: History,
    /// The generation that begins with the restored log.
    pub restored: Restored,
    /// The sequence numbers of the records in the log.
    pub records: Range<u64>,
    /// The streams, if the log has named ones or positions.
    pub streams: Vec<StreamInfo>,
    /// The time of the last record, in milliseconds since 1970.
    pub last_time_ms: Option<u64>,
    /// The index of the last entry that is from the backup.
    pub last_entry: u64,
    /// The warnings for the operator, as sentences.
    pub warnings: Vec<String>,
}

/// Restores a backup into a directory that is empty or does not exist. `progress` gets the number of
/// files that are read, and that of all.
///
/// # Errors
/// After an error the directory is as it was. If the process dies, a node refuses the directory until
/// the restore is repeated.
pub fn restore(
    location: &Path,
    data: &Path,
    options: RestoreOptions,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<RestoreReport, Error> {
    let mut reader = Reader::open(location)?;
    let is_new = !data.exists();
    check_empty(data)?;
    let disk = FileDisk::open(data.to_owned()).map_err(at(data.display()))?;
    // A node may have started in between.
    check_empty(data)?;
    // `disk` keeps the directory locked until a failed restore is removed.
    let restored = Restoring::begin(BulkDisk::new(disk.clone()), WalOptions::default())
        .map_err(at(data.display()))
        .and_then(|log| Plan::new(log, data, options).run(&mut reader, progress));
    if restored.is_err() {
        remove(data, is_new);
    }
    restored
}

fn check_empty(data: &Path) -> Result<(), Error> {
    let files = match fs::read_dir(data) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        files => files.map_err(at(data.display()))?,
    };
    let is_interrupted =
        fs::read(data.join(RESTORED_FILE)).is_ok_and(|bytes| Restored::decode(&bytes).is_none());
    let is_harmless = |name: &String| match name.as_str() {
        "lock" | "lost+found" => true,
        "wal" | "identity" | "streams" | "requests" | "requests.new" | RESTORED_FILE => {
            is_interrupted
        }
        _ => false,
    };
    let names = files.flatten().map(|file| file.file_name().to_string_lossy().into_owned());
    let Some(name) = names.filter(|name| !is_harmless(name)).min() else { return Ok(()) };
    Err(Error::Storage(format!(
        "{} is not empty: it has {name:?}. A restore overwrites nothing: stop the node, and move the \
         directory away",
        data.display()
    )))
}

/// Removes what a restore has written. The mark is removed only after the log.
fn remove(data: &Path, with_directory: bool) {
    // The mark may be complete already.
    let _ = fs::write(data.join(RESTORED_FILE), b"");
    if fs::remove_dir_all(data.join("wal")).is_ok() || !data.join("wal").exists() {
        for name in ["identity", RESTORED_FILE, "lock"] {
            let _ = fs::remove_file(data.join(name));
        }
    }
    if with_directory {
        let _ = fs::remove_dir(data);
    }
}

/// Decides which entries get into the log.
struct Plan<'a> {
    log: Restoring<BulkDisk>,
    data: &'a Path,
    options: RestoreOptions,
    /// The items since the last wanted one that do not show by themselves whether they are wanted.
    held: Option<Held>,
    /// Whether the log begins with a head that has a catalog.
    has_cleaning: bool,
    /// The last wanted request.
    last_stamp: Option<Stamp>,
    /// A warning about a deletion that may be on the wrong side of the end.
    end_warning: Option<String>,
    /// The index of the last entry in the log.
    last_entry: u64,
    /// Whether the last wanted entry is in the log.
    is_done: bool,
    /// Whether an item was left out since, so that no later one fits.
    is_blocked: bool,
    /// All names that the backup revokes. A revocation is for good, whatever else is undone.
    revoked: BTreeSet<ClientName>,
    last_time_ms: Option<u64>,
    /// The number of gaps in named streams up to the end of the log.
    gap_count: usize,
}

impl<'a> Plan<'a> {
    const fn new(log: Restoring<BulkDisk>, data: &'a Path, options: RestoreOptions) -> Self {
        Self {
            log,
            data,
            options,
            held: None,
            has_cleaning: false,
            last_stamp: None,
            end_warning: None,
            last_entry: 0,
            is_done: false,
            is_blocked: false,
            revoked: BTreeSet::new(),
            last_time_ms: None,
            gap_count: 0,
        }
    }

    fn run(
        mut self,
        reader: &mut Reader,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<RestoreReport, Error> {
        let (mut history, mut warnings) = (None, Vec::new());
        let mut doubts = if let Some(Until::Time(time)) = self.options.until {
            Some(Doubts::new(time))
        } else {
            None
        };
        loop {
            let next = reader.next().and_then(|file| match file {
                None if self.options.until.is_none() => reader.check_end().map(|()| None),
                file => Ok(file),
            });
            // Only a later request ends a restore by time, and that one may be in the corrupt file.
            let has_all = self.is_done
                || matches!(self.options.until, Some(Until::Time(time)) if reader.reaches(time));
            let BackupFile { number, history: of, head, entries, .. } = match next {
                Ok(Some(file)) => file,
                Ok(None) => break,
                Err(Error::Corrupt(why)) if has_all => {
                    warnings.push(format!(
                        "{why}. Names that were revoked from there on are valid again"
                    ));
                    break;
                }
                Err(error) => return Err(reader.with_advice(error)),
            };
            if !self.is_done {
                self.generation(&of)?;
                history = Some(of);
            }
            if let Some(doubts) = &mut doubts {
                entries.iter().filter_map(Stamp::of).for_each(|stamp| doubts.note(stamp));
            }
            let head = head.map(|head| Item::Head(head, reader.contents.stream_gaps.len()));
            let mut items = head.into_iter().chain(entries.into_iter().map(Item::Entry));
            items.try_for_each(|item| self.take(item))?;
            progress(number, reader.count());
        }
        if let Some(Until::Time(until)) = self.options.until
            && !self.is_done
        {
            self.end_at(until, None)?;
        }
        let (history, records) = (history.expect("a backup has a file"), self.log.records());
        let doubts = doubts.iter().flat_map(Doubts::warnings);
        if let Err(why) = self.check_until(reader) {
            return Err(Error::Usage(doubts.fold(why, |all, doubt| format!("{all}; {doubt}"))));
        }
        warnings.extend(doubts.chain(self.end_warning.take()));
        if self.gap_count > 0 {
            let gaps = describe_gaps(&reader.contents.stream_gaps[..self.gap_count]);
            warnings.push(format!("the backup lacks {gaps}, which a trim deleted first"));
        }
        if self.options.keep_trimmed {
            warnings.extend(self.keep_streams(&reader.contents)?);
        }
        let streams = self.log.streams().streams();
        if let Some(gap) = reader.contents.gaps.iter().rfind(|gap| gap.end <= records.start) {
            warnings.push(format!(
                "the backup lacks {}, which a trim deleted first. Earlier records can only be restored on \
                 their own, with --until",
                describe(gap)
            ));
        }
        if let Some(Until::Time(_)) = self.options.until
            && let Some(gap) = reader.contents.gaps.iter().find(|gap| gap.start == records.end)
        {
            warnings.push(format!(
                "the log ends at a gap: the backup lacks {}, of which some may be from before that time",
                describe(gap)
            ));
        }
        let generation = self.generation(&history)?;
        let Self { mut log, data, revoked, last_time_ms, last_entry, .. } = self;
        revoked.iter().try_for_each(|name| log.revoke(name)).map_err(failed(data))?;
        let restored =
            log.finish(history.origin, generation, history.version).map_err(failed(data))?;
        Ok(RestoreReport {
            history,
            restored,
            records,
            streams,
            last_time_ms,
            last_entry,
            warnings,
        })
    }

    /// Removes the limits of the streams. Returns the warnings about `keep_trimmed`.
    fn keep_streams(&mut self, contents: &Contents) -> Result<Vec<String>, Error> {
        let mut warnings = Vec::new();
        let streams = self.log.streams().streams();
        let has_holes = |it: &&StreamInfo| it.compaction.is_some_and(|it| it.compacted_seq > 0);
        let with_holes =
            Vec::from_iter(streams.iter().filter(has_holes).map(|it| it.name.as_str()));
        if !with_holes.is_empty() {
            warnings.push(format!(
                "--keep-trimmed cannot fill all holes in {}: the backup had to copy the whole log after a \
                 compaction. What it has from earlier runs can be restored on its own, with --until-entry",
                with_holes.join(", ")
            ));
        }
        let trimmed = streams.into_iter().filter(|it| it.first_seq > 1);
        let lost: Vec<_> = trimmed.map(|it| (it.name, 1..it.first_seq)).collect();
        if !lost.is_empty() {
            let earlier = if contents.jumps.iter().any(|jump| jump.before_ms.is_some()) {
                ". Those that it has from earlier runs can be restored on their own, with --until"
            } else {
                ""
            };
            warnings.push(format!(
                "--keep-trimmed cannot bring back {}: the backup had to copy the whole log after that \
                 trim{earlier}",
                describe_gaps(&lost)
            ));
        }
        if self.log.remove_limits().map_err(failed(self.data))? > 0 {
            let text = "no stream has a limit any more, or is compacted, so that it keeps its records: see \
                        tercet stream set";
            warnings.push(text.to_owned());
        }
        Ok(warnings)
    }

    fn generation(&self, history: &History) -> Result<u64, Error> {
        let generation = self.options.generation.unwrap_or(history.generation + 1);
        if generation <= history.generation {
            return Err(Error::Usage(format!(
                "--generation must be higher: the backup is of {history}"
            )));
        }
        Ok(generation)
    }

    fn take(&mut self, item: Item) -> Result<(), Error> {
        let (Item::Head(entry, _) | Item::Entry(entry)) = &item;
        self.revoked.extend(revoked_in(entry));
        let (first, next, time) =
            (entry.header.first_seq, entry.header.next_seq(), time_of_day_ms(entry));
        let is_by_time = matches!(self.options.until, Some(Until::Time(_)));
        let stamp = Stamp::of(entry).filter(|_| is_by_time || time.is_some());
        match (self.options.until, stamp) {
            (Some(Until::Entry(until)), _) => {
                let index = end_of(&item);
                self.is_done = index >= until;
                if index <= until {
                    self.write(item)?;
                    self.last_time_ms = time.or(self.last_time_ms);
                }
            }
            // The log cannot end before the copies that its head relies on.
            (until, None)
                if self.held.is_none() && !self.is_blocked && !self.log.streams().is_complete() =>
            {
                let is_wanted = match until {
                    Some(Until::Time(until)) => self.is_before(entry, until, None) == Some(true),
                    until => until.is_none(),
                };
                if !is_wanted && let Some(deletion) = self.deletion_in(entry) {
                    self.end_warning = Some(format!(
                        "{deletion} may be later, but cannot be undone: the cluster had cleaned that \
                         part of its log"
                    ));
                }
                self.write(item)?;
            }
            _ if self.is_done => self.is_blocked = true,
            (Some(_), None) => self.hold(&item)?,
            (Some(Until::Time(until)), Some(stamp)) if stamp.time_ms > until => {
                self.end_at(until, Some(stamp))?;
            }
            (Some(Until::Record(until)), _) if first > until => {
                (self.is_done, self.is_blocked) = (true, true);
            }
            (Some(Until::Record(until)), _) if next - 1 > until => {
                let earlier = if first > 1 { format!("{} or ", first - 1) } else { String::new() };
                return Err(Error::Usage(format!(
                    "--until {until}: {} were appended together, all or none: take {earlier}{}",
                    describe(&(first..next)),
                    next - 1
                )));
            }
            (until, _) => {
                self.write_held()?;
                self.write(item)?;
                self.last_time_ms = time.or(self.last_time_ms);
                (self.last_stamp, self.end_warning) = (stamp, None);
                self.is_done = until == Some(Until::Record(next - 1));
            }
        }
        Ok(())
    }

    /// Ends a restore by time with the last held item that is known to be from before `until`. `next` is the
    /// request after the held items.
    fn end_at(&mut self, until: u64, next: Option<Stamp>) -> Result<(), Error> {
        (self.is_done, self.is_blocked) = (true, true);
        let Some(held) = self.held.take() else { return Ok(()) };
        let mut is_past_end = false;
        for item in held.into_items().map_err(at(self.data.display()))? {
            let item = item.map_err(at(self.data.display()))?;
            let (Item::Head(entry, _) | Item::Entry(entry)) = &item;
            let is_before = self.is_before(entry, until, next);
            // A head is newer than the entries after it, so they cannot prove that it is wanted.
            is_past_end |= !is_before.unwrap_or(matches!(item, Item::Entry(_)));
            if is_past_end {
                self.hold(&item)?;
            } else if is_before.is_some() {
                self.end_warning = None;
                self.write_held()?;
                self.write(item)?;
            } else {
                if let Some(deletion) = self.deletion_in(entry) {
                    self.end_warning = Some(format!(
                        "{deletion} is undone, because its time is unknown. To keep it, restore with \
                         --until-entry {}",
                        entry.header.index
                    ));
                }
                self.hold(&item)?;
            }
        }
        Ok(())
    }

    /// Returns whether an entry is from before a time, if the requests around it can tell. Where they
    /// disagree, the later time counts, because undoing a deletion does less harm than keeping it.
    fn is_before(&self, entry: &Entry, until: u64, next: Option<Stamp>) -> Option<bool> {
        let times = self.last_stamp.into_iter().chain(next).filter_map(|it| it.estimate(entry));
        times.max().map(|time| time < until)
    }

    /// Describes an entry, if it can remove records or offsets.
    fn deletion_in(&self, entry: &Entry) -> Option<String> {
        let actions = self.log.streams().effects(entry, false).actions;
        actions.first().map(|action| format!("entry {} ({action})", entry.header.index))
    }

    fn hold(&mut self, item: &Item) -> Result<(), Error> {
        let held = self.held.get_or_insert_with(|| Held::new(self.data));
        held.push(item).map_err(at(self.data.display()))
    }

    fn write_held(&mut self) -> Result<(), Error> {
        let Some(held) = self.held.take() else { return Ok(()) };
        for item in held.into_items().map_err(at(self.data.display()))? {
            self.write(item.map_err(at(self.data.display()))?)?;
        }
        Ok(())
    }

    fn write(&mut self, item: Item) -> Result<(), Error> {
        self.last_entry = end_of(&item);
        let written = match item {
            Item::Head(head, gap_count) => {
                self.gap_count = gap_count;
                self.has_cleaning = tercet_replica::Replay::after(&head).catalog_index().is_some();
                self.log.begin_after(&head)
            }
            Item::Entry(entry) if self.options.keep_trimmed => {
                // The log counts only what it takes, but a slice would keep the rest of its file in memory.
                let frame = Bytes::copy_from_slice(&entry.frame);
                self.log.append_without_trim(Entry { frame, ..entry })
            }
            Item::Entry(entry) => self.log.append(entry),
        };
        written.map_err(failed(self.data))
    }

    /// Returns the jump in which the log would have to end.
    fn jump_at<'b>(&self, until: Until, contents: &'b Contents) -> Option<&'b Jump> {
        let is_exact = self.last_stamp.is_some_and(|last| until == Until::Time(last.time_ms));
        let is_inside = !self.log.streams().is_complete()
            || !is_exact && self.held.as_ref().is_some_and(|held| held.has_cleaning);
        let is_known = |seq| {
            contents.records.contains(&seq) && !contents.gaps.iter().any(|gap| gap.contains(&seq))
        };
        let has_begun = |jump: &&Jump| match until {
            Until::Record(seq) => is_known(seq) && jump.first_seq <= seq,
            Until::Time(time) => jump.before_ms.is_none_or(|before| before < time),
            Until::Entry(_) => false,
        };
        // Clocks may have gone back, and a log without all its records must be refused anyway.
        let last = contents.jumps.last().filter(|_| !self.log.streams().is_complete());
        contents.jumps.iter().rfind(has_begun).or(last).filter(|_| is_inside)
    }

    /// Checks that the backup had the last wanted record.
    fn check_until(&self, reader: &Reader) -> Result<(), String> {
        let contents = &reader.contents;
        let why = match (self.options.until, self.last_stamp) {
            (Some(Until::Entry(until)), _) => return self.check_entry(until, &contents.entries),
            (Some(until), _) if let Some(jump) = self.jump_at(until, contents) => {
                format!(
                    "the backup {jump}: give a time that it can restore, or --until-entry {} for the first \
                     state after that part, or leave the flag out",
                    jump.whole_index
                )
            }
            // The log has the copies of a cleaning, and no request came between them and that time.
            (Some(Until::Time(_)), None) if self.has_cleaning => return Ok(()),
            (None, _) | (Some(Until::Time(_)), Some(_)) => return Ok(()),
            (Some(Until::Record(until)), Some(_)) if self.log.records().end - 1 == until => {
                return Ok(());
            }
            (Some(Until::Record(until)), _) => {
                match contents.gaps.iter().find(|gap| gap.contains(&until)) {
                    Some(gap) => {
                        format!("the backup lacks {}, which a trim deleted first", describe(gap))
                    }
                    None if reader.has_streams() => format!(
                        "the backup has {} of default: for named streams, give a time or --until-entry",
                        describe(&contents.records)
                    ),
                    None => format!("the backup has {}", describe(&contents.records)),
                }
            }
            (Some(Until::Time(_)), None) => match contents.request_times {
                Some((first, _)) => {
                    format!("the first request of the backup is of {}", show_time(first))
                }
                None => "the backup has no records".to_owned(),
            },
        };
        Err(format!("--until: {why}"))
    }

    /// Checks that the log ends with this entry, and has all records that its streams keep.
    fn check_entry(&self, until: u64, entries: &Range<u64>) -> Result<(), String> {
        let streams = self.log.streams();
        let why = match streams.catalog_index().filter(|_| !streams.is_complete()) {
            None if self.last_entry == until && until > 0 => return Ok(()),
            _ if !entries.contains(&until) => {
                format!("the backup has the entries {} to {}", entries.start, entries.end - 1)
            }
            Some(index) => format!(
                "the cluster had cleaned that part of its log: the streams are not whole before entry {index}"
            ),
            None => format!(
                "a trim deleted it before it was copied: the last entry before the gap is {}",
                self.last_entry
            ),
        };
        Err(format!("--until-entry {until}: {why}"))
    }
}

/// Returns the index with which a log ends when it has taken an item.
fn end_of(item: &Item) -> u64 {
    match item {
        Item::Head(head, _) => {
            let mut end = LogEnd::EMPTY;
            end.skip_to(head).expect("the reader has checked the head");
            end.last.index.0
        }
        Item::Entry(entry) => entry.header.index,
    }
}

fn failed(data: &Path) -> impl FnOnce(RestoreError) -> Error {
    at(data.display())
}
