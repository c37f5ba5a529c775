//! Writing `values.log` up to the applied index. That file is a copy of the stream `default` for
//! people, with one line for each record.
//!
//! `ValuesWriter` lives on the driver, and lends the file to one background job at a time. A job
//! does one *slice* of the work. What happens to the log meanwhile is noted, and told to the file
//! when it is back.
//!
//! After a start, the lines in the file are *unconfirmed*: they are compared with the log instead
//! of being written. Lines beyond the end of the log are *unknown*, and their file is kept in
//! `lost/` for an operator. Records whose entries are trimmed are *missing*, and are read from
//! their copies.

use std::collections::VecDeque;
use std::io;

use tercet_streams::{RecordsError, StreamRecord};
use tercet_wal::{Disk, DiskFile, StoredEntries, Wal, WalError};

use super::{LOST_DIR, Replica};
use crate::content::check_known;
use crate::error::{OpenError, Unsupported, io};
use crate::io::{Effect, Level, NoticeKind};
use crate::values::{AppendError, FILE, LogStart, ValuesFile};

/// The maximum number of kept files with records that the log lacks.
const UNKNOWN_VALUES_MAX: usize = 3;
/// The advice to an operator who finds such a file.
pub const UNKNOWN_VALUES_ADVICE: &str = "look whether the cluster has these records (tercet read), \
                                         submit again those that it lacks, then delete that file";
/// The size of the entries that are added to `values.log` in one slice, in bytes.
const VALUES_SLICE_BYTES: u64 = 4 << 20;
/// The size of the entries that are added by one write, in bytes.
const VALUES_WRITE_BYTES: u64 = 2 << 20;
/// The size of a slice while the file is compared with the log, in bytes. After a start there may
/// be much to compare, and new lines have to wait during a slice.
const CONFIRM_SLICE_BYTES: u64 = 1 << 20;
/// From this size on, a write first checks that it leaves the log enough free space.
const LARGE_WRITE_BYTES: u64 = 64 << 10;

impl<D: Disk> Replica<D> {
    /// Returns whether `values.log` has work for [`Self::begin_job`].
    pub fn needs_values(&self) -> bool {
        self.log().is_some_and(|log| log.values.is_behind(&log.wal, log.applied))
    }

    /// Returns whether the disk had no space for the last trim, or for its entry. The node keeps
    /// trying.
    pub fn cannot_trim(&self) -> bool {
        self.log().is_some_and(|log| log.values.awaits_trim)
    }

    /// Returns whether `values.log` still has lines from before the start that must be compared
    /// with the log.
    pub fn compares_values(&self) -> bool {
        self.log().is_some_and(|log| log.values.seen.is_unconfirmed)
    }

    /// Returns the index of the last entry whose lines were in `values.log` before the start. It is
    /// final when [`Self::compares_values`] returns `false`.
    pub fn values_before_start(&self) -> u64 {
        self.log().map_or(0, |log| log.values.seen.confirmed)
    }
}

/// The position of the file after its last job.
#[derive(Clone, Copy, Debug)]
struct FilePosition {
    /// No line is of an earlier record than this.
    oldest_seq: u64,
    /// The index of the last entry whose lines are in the file.
    written: u64,
    /// The index of the last entry whose lines were there before the start.
    confirmed: u64,
    /// Whether some lines have still to be compared with the log.
    is_unconfirmed: bool,
}

impl FilePosition {
    const fn of<F: DiskFile>(file: &ValuesFile<F>) -> Self {
        Self {
            oldest_seq: file.oldest_seq,
            written: file.written(),
            confirmed: file.confirmed(),
            is_unconfirmed: file.is_unconfirmed(),
        }
    }
}

/// Keeps `values.log` equal to the applied records of the log.
#[derive(Debug)]
pub(super) struct ValuesWriter<D: Disk> {
    /// The file; `None` while a job has it. Changes to it meanwhile wait in the fields below.
    file: Option<ValuesFile<D::File>>,
    /// The position of the file, which can be read while a job has it.
    seen: FilePosition,
    start: LogStart,
    /// Whether the next records cannot be read now. The next check tries again.
    is_stalled: bool,
    /// The lowest index from which the log was truncated.
    truncated_from: Option<u64>,
    /// The first record after a trim.
    trimmed_before: Option<u64>,
    /// Whether a check of the file was skipped because a job had it.
    is_check_due: bool,
    /// Whether the next job deletes the file, and begins it again from the first record of the log.
    rebuilds: bool,
    /// Whether the file stays empty, because a trim needs its space.
    awaits_trim: bool,
    /// The reason why the last write failed.
    error: Option<String>,
    /// The last written index at the last warning about such an error.
    warned_at: Option<u64>,
    /// The files in `lost/` with unknown lines.
    kept: Vec<String>,
}

impl<D: Disk> ValuesWriter<D> {
    /// Opens the file for a log that ends at the index `last`.
    pub(super) fn open(disk: &mut D, start: LogStart, last: u64) -> Result<Self, OpenError> {
        let file = ValuesFile::open(disk, last, start).map_err(io("open values.log"))?;
        Ok(Self {
            seen: FilePosition::of(&file),
            start,
            is_stalled: false,
            file: Some(file),
            truncated_from: None,
            trimmed_before: None,
            is_check_due: false,
            rebuilds: false,
            awaits_trim: false,
            error: None,
            warned_at: None,
            kept: unknown_values(disk).map_err(io("list lost"))?,
        })
    }

    /// Returns the index of the last entry whose lines are in the file.
    pub(super) const fn written(&self) -> u64 {
        self.seen.written
    }

    /// Returns why the last write failed. Nothing is written until [`Self::retry`].
    pub(super) fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    pub(super) fn retry(&mut self) {
        self.error = None;
    }

    /// Returns the earlier files that are kept because they hold records which the log lacked.
    pub(super) fn kept(&self) -> &[String] {
        &self.kept
    }

    /// Records that the log was truncated from this index on.
    pub(super) fn note_truncated(&mut self, from: u64) {
        self.truncated_from = Some(self.truncated_from.map_or(from, |before| before.min(from)));
        self.catch_up();
    }

    /// Records that a head has replaced the whole log.
    pub(super) const fn note_replaced(&mut self, start: LogStart) {
        self.start = start;
        self.awaits_trim = false;
    }

    /// Records that the log was trimmed. On a full disk the lines of all trimmed records go at
    /// once.
    pub(super) fn note_trimmed(&mut self, start: LogStart, is_full: bool) {
        let before = std::mem::replace(&mut self.start, start);
        // Cleaning mostly keeps all records of `default`.
        if start.first_seq > before.first_seq || start.first_seq == start.original_seq {
            self.trimmed_before = Some(start.first_seq);
            self.rebuilds |= is_full;
        }
        self.awaits_trim = false;
        self.retry();
        self.catch_up();
    }

    /// Deletes the lines until the next trim is stored or dropped. They can be written again.
    pub(super) fn make_room_for_trim(&mut self) {
        if !std::mem::replace(&mut self.awaits_trim, true) {
            self.rebuild();
        }
    }

    /// Lets the lines of trimmed records go now. Returns whether the file still has some.
    pub(super) fn erase_trimmed(&mut self) -> bool {
        let has_some = self.seen.oldest_seq < self.start.first_seq;
        if has_some {
            self.rebuild();
        }
        has_some
    }

    /// Records that no trim needs the file's space.
    pub(super) const fn resume(&mut self) {
        self.awaits_trim = false;
    }

    /// Lets the next job delete the file, and begin it again.
    fn rebuild(&mut self) {
        self.rebuilds = true;
        self.retry();
    }

    /// Tells the file what has happened to the log, unless a job has it.
    fn catch_up(&mut self) {
        let Some(file) = &mut self.file else { return };
        if let Some(from) = self.truncated_from.take() {
            file.note_truncated(from);
        }
        if let Some(first_seq) = self.trimmed_before.take() {
            self.rebuilds |= !file.can_keep_lines_before(first_seq);
        }
    }

    /// Checks whether another program has changed the file, or deleted one that was kept.
    pub(super) fn check(&mut self, disk: &mut D, effects: &mut VecDeque<Effect>) {
        self.is_check_due = self.file.is_none();
        self.is_stalled = false;
        let Some(file) = self.file.as_ref().filter(|_| !self.rebuilds) else { return };
        if !file.is_intact(disk).unwrap_or(false) {
            let text = "values.log was deleted, replaced or edited: it is made again from the log";
            effects.push_back(Effect::notice(Level::Warning, NoticeKind::ValuesRepaired, text));
            self.rebuild();
        }
        if !self.kept.is_empty()
            && let Ok(left) = unknown_values(disk)
        {
            self.kept = left;
        }
    }

    /// Returns whether the file must be written or compared, and no job has it.
    pub(super) fn is_behind(&self, wal: &Wal<D>, applied: u64) -> bool {
        let Some(file) = self.file.as_ref().filter(|_| self.error.is_none()) else { return false };
        let next = file.written() + 1;
        if self.rebuilds || next < wal.first_index() {
            // If the log began anew, the file does so, too, when the head is durable.
            return applied + 1 >= wal.first_index();
        }
        if self.awaits_trim {
            return false;
        }
        // The lines after a corrupt entry have to wait until it is repaired.
        let has_next = match file.missing().is_empty() {
            true => next <= file.next_end(applied) && !wal.is_faulty(next),
            false => !self.is_stalled,
        };
        has_next || file.has_trimmed() || file.has_unknown() || file.pending_bytes() > 0
    }

    /// Returns the records that the next job needs, because only copies of them are left. The file
    /// must be [behind](Self::is_behind).
    pub(super) fn missing(&mut self) -> Option<std::ops::Range<u64>> {
        let file = self.file.as_mut().expect("no other job has it");
        self.rebuilds |= file.written() + 1 < self.start.index && !file.skip_to(self.start);
        let can_add = !self.rebuilds && !self.is_stalled && !file.has_trimmed();
        Some(file.missing()).filter(|missing| can_add && !missing.is_empty())
    }

    /// Records that the missing records cannot be read now.
    pub(super) const fn stall(&mut self) {
        self.is_stalled = true;
    }

    /// Plans the next slice, after a call of [`Self::missing`]. `copies` are the first of those
    /// records.
    pub(super) fn begin_job(
        &mut self,
        wal: &Wal<D>,
        copies: Vec<StreamRecord>,
        applied: u64,
    ) -> ValuesJob<D::File> {
        let file = self.file.take().expect("no other job has it");
        let rebuilds = std::mem::take(&mut self.rebuilds);
        // The bytes of entries that this slice may still take. It takes none if other work is
        // first.
        let mut left = if rebuilds || file.has_trimmed() || !file.missing().is_empty() {
            0
        } else if file.is_unconfirmed() {
            CONFIRM_SLICE_BYTES
        } else {
            VALUES_SLICE_BYTES
        };
        let mut next = file.written() + 1;
        let end = file.next_end(applied);
        let mut parts = Vec::new();
        while next <= end && left > 0 {
            let part = wal.find(next, end, left.min(VALUES_WRITE_BYTES));
            let (count, bytes) = part.as_ref().map_or((0, left), StoredEntries::size);
            next += count;
            left = left.saturating_sub(bytes);
            parts.push(part);
        }
        ValuesJob {
            file,
            start: self.start,
            copies,
            rebuilds,
            parts,
            free_bytes_min: wal.reserve_bytes() / 2 + wal.staged_bytes() as u64,
            kept: None,
            notices: VecDeque::new(),
            failure: None,
        }
    }

    /// Takes the file back from a job that has run.
    pub(super) fn end_job(
        &mut self,
        job: ValuesJob<D::File>,
        disk: &mut D,
        effects: &mut VecDeque<Effect>,
    ) -> Result<(), ValuesFailure> {
        let ValuesJob { file, rebuilds, kept, notices, failure, .. } = job;
        self.seen = FilePosition::of(&file);
        self.file = Some(file);
        // While the job ran, it may have been decided that the file is made again.
        let was_given_up = self.rebuilds;
        self.rebuilds |= rebuilds;
        self.kept = kept.unwrap_or_else(|| std::mem::take(&mut self.kept));
        effects.extend(notices);
        self.catch_up();
        if self.is_check_due {
            self.check(disk, effects);
        }
        match failure {
            // An error would hold back the deletion of the file, which frees the disk.
            Some(ValuesFailure::File(_)) if was_given_up => Ok(()),
            // The node goes on. The file is only a copy of the log, and can be written later.
            Some(ValuesFailure::File(error)) => {
                // The write is tried again twenty times a second.
                let written = self.written();
                if self.warned_at.replace(written) != Some(written) {
                    effects.push_back(Effect::warning(format!(
                        "values.log cannot be written: {error}"
                    )));
                }
                self.error = Some(error.to_string());
                Ok(())
            }
            Some(failure) => Err(failure),
            None => Ok(()),
        }
    }
}

/// The reason why a slice of `values.log` ended early.
#[derive(Debug)]
pub(super) enum ValuesFailure {
    File(io::Error),
    Log(WalError),
    Records(RecordsError),
    Unsupported(Unsupported),
}

/// A slice of `values.log`. It owns the file, so that any thread can run it.
#[derive(Debug)]
pub(super) struct ValuesJob<F> {
    file: ValuesFile<F>,
    start: LogStart,
    /// Whether the file still has to be made again.
    rebuilds: bool,
    /// The next records, if their entries are trimmed.
    copies: Vec<StreamRecord>,
    /// The next entries, in order.
    parts: Vec<Result<StoredEntries<F>, WalError>>,
    /// The free space that the log needs for its next entries, and for a trim.
    free_bytes_min: u64,
    /// The files that are kept, if this job has added one.
    kept: Option<Vec<String>>,
    notices: VecDeque<Effect>,
    failure: Option<ValuesFailure>,
}

impl<F: DiskFile> ValuesJob<F> {
    pub(super) fn run<D: Disk<File = F>>(&mut self, disk: &mut D) {
        self.failure = self.advance(disk).err();
        let cut = self.file.take_cut();
        if cut > 0 {
            let text = format!(
                "values.log differed from the log in its last {cut} bytes: made again from there"
            );
            self.notices.push_back(Effect::notice(
                Level::Warning,
                NoticeKind::ValuesRepaired,
                text,
            ));
        }
    }

    /// Does the slice: makes the file again, or else adds the copies and then the entries.
    fn advance<D: Disk<File = F>>(&mut self, disk: &mut D) -> Result<(), ValuesFailure> {
        if self.rebuilds {
            return self.rebuild(disk).map_err(ValuesFailure::File);
        }
        self.file.flush().map_err(ValuesFailure::File)?;
        if self.file.has_trimmed() {
            self.file.skip_trimmed().map_err(ValuesFailure::File)?;
        }
        for record in std::mem::take(&mut self.copies) {
            self.file
                .append_missing(&record.value.unwrap_or_default())
                .map_err(ValuesFailure::File)?;
        }
        self.file.flush().map_err(ValuesFailure::File)?;
        for part in std::mem::take(&mut self.parts) {
            let part = part.map_err(ValuesFailure::Log)?;
            let (count, bytes) = part.size();
            let lacks_space =
                || disk.free_bytes().is_ok_and(|free| free < self.free_bytes_min + bytes);
            if bytes >= LARGE_WRITE_BYTES && !self.file.is_unconfirmed() && lacks_space() {
                let why = "the remaining space is reserved for the log";
                return Err(ValuesFailure::File(io::Error::new(io::ErrorKind::StorageFull, why)));
            }
            let entries = part.read().map_err(ValuesFailure::Log)?;
            for entry in &entries {
                check_known(entry).map_err(ValuesFailure::Unsupported)?;
                self.file.append(entry).map_err(|error| match error {
                    AppendError::Records(error) => ValuesFailure::Records(error),
                    AppendError::File(error) => ValuesFailure::File(error),
                })?;
            }
            self.file.flush().map_err(ValuesFailure::File)?;
            if (entries.len() as u64) < count {
                // The next entry is corrupt. The next job begins with it, and reports it.
                break;
            }
        }
        if !self.file.has_trimmed() && self.file.has_unknown() {
            self.give_up_unknown(disk).map_err(ValuesFailure::File)?;
        }
        Ok(())
    }

    /// Handles a `values.log` that is longer than the log was at the start. If the rest has whole
    /// lines, they may be committed records that the log lacks (docs/internals/rejoin.md, "What
    /// values.log knows"). The file is then kept for people. Otherwise the rest is truncated.
    fn give_up_unknown<D: Disk<File = F>>(&mut self, disk: &mut D) -> io::Result<()> {
        let (count, is_part) = self.file.count_unknown()?;
        if count == 0 {
            return self.file.cut_unconfirmed();
        }
        let first = self.file.next_seq();
        self.file.sync()?;
        let (name, replaced) = keep_values(disk, first)?;
        let more = if is_part { "more than " } else { "" };
        let records = if count == 1 { "record" } else { "records" };
        let place = replaced.map_or(String::new(), |old| format!(", in place of {old}"));
        let text = format!(
            "values.log holds {more}{count} {records} that the log of this node lacks, the first is \
             record {first}: was an older copy of the log restored, or the file written to? It is \
             kept as {name}{place}: {UNKNOWN_VALUES_ADVICE}"
        );
        self.notices.push_back(Effect::notice(Level::Error, NoticeKind::UnknownValues, text));
        self.kept = Some(unknown_values(disk)?);
        self.rebuild(disk)
    }

    /// Deletes `values.log` and begins it again from the first record of the log.
    fn rebuild<D: Disk<File = F>>(&mut self, disk: &mut D) -> io::Result<()> {
        self.rebuilds = true;
        match disk.remove(FILE) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Err(_) | Ok(()) => {}
        }

        // Without this sync, a power failure could restore the old file. Its lines could then
        // look like records that the log lacks.
        disk.sync_dir("")?;
        self.file = ValuesFile::open(disk, 0, self.start)?;
        self.rebuilds = false;
        Ok(())
    }
}

/// Returns the files that are kept because they hold records which the log lacked, by their paths
/// in the directory. An operator deletes them. The node deletes one only to make room for another.
fn unknown_values<D: Disk>(disk: &mut D) -> io::Result<Vec<String>> {
    let names = disk.list(LOST_DIR)?.into_iter().filter(|name| name.starts_with("values-"));
    Ok(names.map(|name| format!("{LOST_DIR}/{name}")).collect())
}

/// Moves `values.log` to `lost/`, to be kept. `first` is the first record in it that the log lacks.
/// Returns the new path, and the path of an older file if that one was deleted to make room.
fn keep_values<D: Disk>(disk: &mut D, first: u64) -> io::Result<(String, Option<String>)> {
    let kept = unknown_values(disk)?;
    let beginning = |number: usize| format!("{LOST_DIR}/values-{number}-");
    let holder = |number: usize| kept.iter().find(|name| name.starts_with(&beginning(number)));
    let is_free = |number: &usize| holder(*number).is_none();
    let number = (1..=UNKNOWN_VALUES_MAX).find(is_free).unwrap_or(UNKNOWN_VALUES_MAX);
    let replaced = holder(number).cloned();
    if let Some(old) = &replaced {
        disk.remove(old)?;
    }
    let name = format!("{}from-{first}.log", beginning(number));
    disk.rename(FILE, &name)?;
    disk.sync_dir(LOST_DIR)?;
    disk.sync_dir("")?;
    Ok((name, replaced))
}
