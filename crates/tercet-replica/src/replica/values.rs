//! Writing `values.log` up to the applied index.

use std::collections::VecDeque;
use std::io;

use tercet_wal::{Disk, Wal, WalError};

use super::repair::Repairs;
use super::{LOST_DIR, Phase, Replica};
use crate::error::{Fatal, OpenError, fatal, io};
use crate::io::{Effect, Level, NoticeKind};
use crate::values::{AppendError, FILE, ValuesFile};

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
/// be much to compare, and clients have to wait during a slice.
const CONFIRM_SLICE_BYTES: u64 = 1 << 20;

impl<D: Disk> Replica<D> {
    /// Returns whether a call of [`Self::write_values`] is needed.
    pub fn needs_values(&self) -> bool {
        self.log().is_some_and(|log| log.values.is_behind(&log.wal, log.applied))
    }

    /// Returns whether `values.log` still has lines from before the start that must be compared
    /// with the log.
    pub fn compares_values(&self) -> bool {
        self.log().is_some_and(|log| log.values.file.is_unconfirmed())
    }

    /// Returns the index of the last entry whose lines were in `values.log` before the start. It is
    /// final when [`Self::compares_values`] returns `false`.
    pub fn values_before_start(&self) -> u64 {
        self.log().map_or(0, |log| log.values.file.confirmed())
    }

    /// Writes the next slice of `values.log`. No client waits for it. So the driver calls it after
    /// it has sent the messages and answers of its turn, and waits a few milliseconds for more
    /// records.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn write_values(&mut self) -> Result<(), Fatal> {
        match &mut self.phase {
            Phase::Running(log) if log.values.is_behind(&log.wal, log.applied) => {
                log.values.advance(
                    &mut self.disk,
                    &mut log.wal,
                    log.first_seq,
                    log.applied,
                    &log.repairs,
                    &mut self.effects,
                )
            }
            Phase::Running(_) | Phase::Forming(_) => Ok(()),
        }
    }
}

/// The index of the first entry of the log, and the sequence number of its first record.
type LogStart = (u64, u64);

/// Keeps `values.log` equal to the applied records of the log.
#[derive(Debug)]
pub(super) struct ValuesWriter<D: Disk> {
    pub(super) file: ValuesFile<D::File>,
    error: Option<String>,
    kept: Vec<String>,
}

impl<D: Disk> ValuesWriter<D> {
    /// Opens the file for a log that ends at the index `last`.
    pub(super) fn open(disk: &mut D, start: LogStart, last: u64) -> Result<Self, OpenError> {
        let file = ValuesFile::open(disk, last, start).map_err(io("open values.log"))?;
        Ok(Self { file, error: None, kept: unknown_values(disk).map_err(io("list lost"))? })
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

    /// Checks whether another program has changed the file, or deleted one that was kept.
    pub(super) fn check(&mut self, disk: &mut D, start: LogStart, effects: &mut VecDeque<Effect>) {
        if !self.file.is_intact(disk).unwrap_or(false) && self.file.pending_bytes() == 0 {
            let text = "values.log was deleted, replaced or edited: it is made again from the log";
            effects.push_back(Effect::notice(Level::Warning, NoticeKind::ValuesRepaired, text));
            self.rebuild(disk, start);
        }
        if !self.kept.is_empty()
            && let Ok(left) = unknown_values(disk)
        {
            self.kept = left;
        }
    }

    /// Returns whether `values.log` must be written or compared.
    fn is_behind(&self, wal: &Wal<D>, applied: u64) -> bool {
        let next = self.file.written() + 1;
        if next < wal.first_index() {
            // The log began anew. The file does so, too, when the head is durable.
            return self.error.is_none() && applied + 1 >= wal.first_index();
        }
        // The lines after a corrupt entry have to wait until it is repaired.
        let has_next = next <= self.file.next_end(applied) && !wal.is_faulty(next);
        let has_more = has_next || self.file.has_trimmed() || self.file.has_unknown();
        self.error.is_none() && has_more
    }

    /// Writes or compares the next slice of `values.log`.
    fn advance(
        &mut self,
        disk: &mut D,
        wal: &mut Wal<D>,
        first_seq: u64,
        applied: u64,
        repairs: &Repairs,
        effects: &mut VecDeque<Effect>,
    ) -> Result<(), Fatal> {
        let start = (wal.first_index(), first_seq);
        if self.file.written() + 1 < wal.first_index() {
            self.rebuild(disk, start);
            return Ok(());
        }
        let mut left = match self.file.is_unconfirmed() {
            true => CONFIRM_SLICE_BYTES,
            false => VALUES_SLICE_BYTES,
        };
        let mut result = Ok(());
        if self.file.has_trimmed() {
            result = self.file.skip_trimmed();
            left = 0;
        }
        while self.file.written() < self.file.next_end(applied) && left > 0 && result.is_ok() {
            let next = self.file.written() + 1;
            let bytes_max = left.min(VALUES_WRITE_BYTES);
            let end = self.file.next_end(applied);
            let read = match wal.read(next, end, bytes_max) {
                Ok(read) => read,
                Err(WalError::Faulty { index, .. }) => {
                    wal.note_faulty(index).map_err(fatal)?;
                    repairs.suspect(index);
                    break;
                }
                Err(error) => return Err(fatal(error)),
            };
            for entry in read {
                left = left.saturating_sub(entry.frame.len() as u64);
                match self.file.append(&entry) {
                    Ok(()) => {}
                    Err(AppendError::Records(error)) => {
                        return Err(Fatal::StateLost(error.to_string()));
                    }
                    Err(AppendError::File(error)) => {
                        result = Err(error);
                        break;
                    }
                }
            }
            if result.is_ok() {
                result = self.file.flush();
            }
        }
        if result.is_ok() && !self.file.has_trimmed() && self.file.has_unknown() {
            result = self.give_up_unknown(disk, start, effects);
        }
        let cut = self.file.take_cut();
        if cut > 0 {
            let text = format!(
                "values.log differed from the log in its last {cut} bytes: made again from there"
            );
            effects.push_back(Effect::notice(Level::Warning, NoticeKind::ValuesRepaired, text));
        }
        // An error does not stop the node. The file is only a copy of the log, and can be written
        // later.
        let error = result.err().map(|error| error.to_string());
        if let (Some(error), None) = (&error, &self.error) {
            effects.push_back(Effect::warning(format!("values.log cannot be written: {error}")));
        }
        self.error = error;
        Ok(())
    }

    /// Handles a `values.log` that is longer than the log was at the start. If the rest has whole
    /// lines, they may be committed records that the log lacks (docs/rejoin.md, "What values.log
    /// knows"). The file is then kept for people. Otherwise the rest is truncated.
    fn give_up_unknown(
        &mut self,
        disk: &mut D,
        start: LogStart,
        effects: &mut VecDeque<Effect>,
    ) -> io::Result<()> {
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
        effects.push_back(Effect::notice(Level::Error, NoticeKind::UnknownValues, text));
        self.kept = unknown_values(disk)?;
        self.rebuild(disk, start);
        Ok(())
    }

    /// Deletes `values.log` and begins it again from the first record of the log.
    pub(super) fn rebuild(&mut self, disk: &mut D, start: LogStart) {
        let made = (|| {
            match disk.remove(FILE) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                Err(_) | Ok(()) => {}
            }
            // Without this sync, a power failure could restore the old file. Its lines could then
            // look like records that the log lacks.
            disk.sync_dir("")?;
            ValuesFile::open(disk, 0, start)
        })();
        match made {
            Ok(file) => {
                self.file = file;
                self.error = None;
            }
            Err(error) => self.error = Some(error.to_string()),
        }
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
