//! The file `values.log`, which people read, search and compare. It has one line per record, in
//! order, such as `write 44`. The lines are made from committed entries only, so the file has the
//! same lines on every node. If the log was trimmed, the first line says with which record the file
//! begins, such as `from 901`. The file may begin with trimmed records: it is written anew when
//! they take more than half of it.
//!
//! The write-ahead log is the authority, and this file is only a copy. Its lines are written
//! without a sync, and the node writes the file again if it is lost or changed. A long file is
//! written in slices, so that it causes no pause: the file has its own position (`written`), which
//! follows the applied index. After a start the position is 0 again. The lines that are already in
//! the file are then compared with the log instead of being written.
//!
//! `escape.rs` keeps each value on one line.

use std::io;

use tercet_streams::RecordsError;
use tercet_streams::format::values_of;
use tercet_wal::{Disk, DiskFile, Entry};

use crate::escape::{escape_value, unescape_value};
use crate::log_head::LogHead;

pub(crate) const FILE: &str = "values.log";
const PREFIX: &[u8] = b"write ";

/// The beginning of a log, by its head.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LogStart {
    /// The first entry.
    pub(crate) index: u64,
    /// The first record of the file.
    pub(crate) first_seq: u64,
    /// The first record whose own entry is in the log. Cleaning has copied those before it to later
    /// entries.
    pub(crate) original_seq: u64,
}

impl LogStart {
    /// Returns the beginning of a log in which every record is in its own entry.
    pub(crate) const fn plain(index: u64, first_seq: u64) -> Self {
        Self { index, first_seq, original_seq: first_seq }
    }

    pub(crate) fn of(head: Option<&LogHead>) -> Self {
        let Some(head) = head else { return Self::plain(1, 1) };
        Self {
            index: head.to().index.0 + 1,
            first_seq: head.first_seq(),
            original_seq: head.next_seq,
        }
    }
}

/// Returns the first line of the file for a log whose first record has this sequence number. A log
/// that was never trimmed needs none.
fn first_line(first_seq: u64) -> String {
    if first_seq > 1 { format!("from {first_seq}\n") } else { String::new() }
}

/// Returns the sequence number of the first record in a `values.log` that begins with these bytes,
/// and the offset of its line.
fn beginning(start: &[u8]) -> (u64, usize) {
    let named = || {
        let rest = start.strip_prefix(b"from ")?;
        let end = rest.iter().position(|byte| *byte == b'\n')?;
        Some((
            std::str::from_utf8(&rest[..end]).ok()?.parse().ok()?,
            start.len() - rest.len() + end + 1,
        ))
    };
    named().unwrap_or((1, 0))
}

/// Returns the lines of a `values.log` from a record on. Returns `None` if the file begins after
/// the record.
pub fn lines_from(file: &[u8], seq: u64) -> Option<&[u8]> {
    let (first, start) = beginning(file);
    let skipped = usize::try_from(seq.checked_sub(first)?).ok()?;
    let lines = file[start..].split_inclusive(|byte| *byte == b'\n');
    let trimmed: usize = lines.take(skipped).map(<[u8]>::len).sum();
    Some(&file[start + trimmed..])
}

/// Returns whether this is a line as the node writes it, with its newline.
fn is_line(line: &[u8]) -> bool {
    let text = line.strip_suffix(b"\n").and_then(|line| line.strip_prefix(PREFIX));
    let value = text.and_then(unescape_value);
    let mut escaped = Vec::new();
    value.iter().for_each(|value| escape_value(value, &mut escaped));
    value.is_some() && text == Some(&escaped[..])
}

/// Appends the lines of an entry's records to `out`.
pub(crate) fn render(entry: &Entry, out: &mut Vec<u8>) -> Result<(), RecordsError> {
    if entry.header.record_count == 0 {
        return Ok(());
    }
    values_of(entry)?.for_each(|value| render_value(value, out));
    Ok(())
}

fn render_value(value: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(PREFIX);
    escape_value(value, out);
    out.push(b'\n');
}

/// The reason why an entry's lines were not added to the file.
#[derive(Debug)]
pub(crate) enum AppendError {
    /// The body of the entry does not match its header.
    Records(RecordsError),
    /// The file cannot be read or truncated.
    File(io::Error),
}

/// The open file, and its position in the log.
#[derive(Debug)]
pub(crate) struct ValuesFile<F> {
    file: F,
    /// The length of the lines that were written or confirmed, in bytes. Unconfirmed bytes may
    /// follow them.
    bytes: u64,
    /// The index of the last entry whose lines were written or confirmed.
    written: u64,
    /// The sequence number of the next line. It is that of the first record after that entry, once
    /// the lines before `original_seq` are there.
    next_seq: u64,
    /// No line is of an earlier record than this.
    pub(crate) oldest_seq: u64,
    /// See [`LogStart::original_seq`].
    original_seq: u64,
    /// The index of the last entry whose lines were in the file already when it was opened.
    confirmed: u64,
    /// The first line of a new file, until it is written, or until a line of the log is confirmed.
    first_line: Vec<u8>,
    /// The lines of trimmed records at the beginning of the unconfirmed bytes, which are not
    /// compared.
    trimmed: TrimmedLines,
    /// Some records as (sequence number, offset of the line), ascending. They show about how much
    /// of the file a trim makes useless. The longer the file, the further apart they are.
    points: Vec<(u64, u64)>,
    /// The lines that the next flush writes at `bytes`.
    buffer: Vec<u8>,
    /// The length of the file when it was opened. The bytes between `bytes` and this length are
    /// unconfirmed: they have not been compared with the log yet. There are none if `bytes` is at
    /// least this length.
    found: u64,
    /// The last index up to which the log has not changed since the node started. Unconfirmed lines
    /// can only belong to entries up to this index, because a line is written when its entry is
    /// committed and durable on this node.
    log_end: u64,
    /// The part of the file that is being compared. It begins at `read_at`.
    read: Vec<u8>,
    read_at: u64,
    /// The number of unconfirmed bytes that differed from the log and were truncated.
    cut: u64,
    /// Whether the file was once shorter than `bytes`. The next write restores its length, but
    /// leaves a hole.
    was_cut: bool,
}

/// Lines that are skipped when the file is compared with the log.
#[derive(Clone, Copy, Default, Debug)]
struct TrimmedLines {
    /// The number of lines that are left to skip.
    count: u64,
    /// The offset of the first of them.
    offset: u64,
}

/// Two points are at least the length of the file, divided by this, apart.
const POINTS: u64 = 256;
/// The number of bytes that are read from the file at a time.
const CHECK_BYTES: usize = 512 << 10;
/// The number of unconfirmed bytes in which lines are counted. A line has at most about 4 MiB, if a
/// value has at most 1 MiB.
const COUNTED_BYTES: u64 = 8 << 20;
/// New lines go to the disk in parts of this size. Left alone, Linux collects hundreds of megabytes
/// and writes them at once, and the syncs of the log wait a second or more.
const WRITE_BACK_BYTES: u64 = 256 << 10;

impl<F: DiskFile> ValuesFile<F> {
    /// Opens the file, or creates it. All bytes in it are unconfirmed. `log_end` is the last index
    /// of the log.
    pub(crate) fn open<D: Disk<File = F>>(
        disk: &mut D,
        log_end: u64,
        LogStart { index: first, first_seq, original_seq }: LogStart,
    ) -> io::Result<Self> {
        let file = match disk.open(FILE)? {
            Some(file) => file,
            None => disk.create(FILE)?,
        };
        let found = file.len()?;
        // A `u64` has at most 20 digits.
        let mut start = [0; "from \n".len() + 20];
        let filled = fill(&file, &mut start, 0, usize::MAX)?;
        let (begins, offset) = beginning(&start[..filled]);
        let count = if found > 0 { first_seq.saturating_sub(begins) } else { 0 };
        Ok(Self {
            file,
            trimmed: TrimmedLines { count, offset: offset as u64 },
            oldest_seq: first_seq - count,
            points: Vec::new(),
            bytes: 0,
            written: first - 1,
            next_seq: first_seq,
            original_seq,
            confirmed: 0,
            first_line: first_line(first_seq).into_bytes(),
            buffer: Vec::new(),
            found,
            log_end,
            read: Vec::new(),
            read_at: 0,
            cut: 0,
            was_cut: false,
        })
    }

    pub(crate) const fn written(&self) -> u64 {
        self.written
    }

    pub(crate) const fn confirmed(&self) -> u64 {
        self.confirmed
    }

    pub(crate) const fn next_seq(&self) -> u64 {
        self.next_seq
    }

    /// Returns the records whose own entries are trimmed, and whose lines must be added from their
    /// copies before the next entry. The range is empty if there are none.
    pub(crate) const fn missing(&self) -> std::ops::Range<u64> {
        self.next_seq..self.original_seq
    }

    /// Goes on after entries that were trimmed before their lines were added. Returns `false` if
    /// the log has no copies of their records.
    pub(crate) const fn skip_to(&mut self, start: LogStart) -> bool {
        let has_copies = start.first_seq < start.original_seq && start.first_seq <= self.next_seq;
        if has_copies {
            self.written = start.index - 1;
            self.original_seq = start.original_seq;
        }
        has_copies
    }

    /// Returns whether the file has unconfirmed bytes.
    pub(crate) const fn is_unconfirmed(&self) -> bool {
        self.bytes < self.found
    }

    /// Records that the log was truncated from this index on.
    pub(crate) fn note_truncated(&mut self, from: u64) {
        self.log_end = self.log_end.min(from - 1);
    }

    /// Returns the last index whose lines can be added, if the entries up to `applied` are
    /// committed.
    pub(crate) fn next_end(&self, applied: u64) -> u64 {
        if self.is_unconfirmed() { applied.min(self.log_end) } else { applied }
    }

    /// Returns whether unconfirmed bytes are left after the lines of the last entry that they can
    /// belong to.
    pub(crate) const fn has_unknown(&self) -> bool {
        self.is_unconfirmed() && self.written >= self.log_end && self.next_seq >= self.original_seq
    }

    /// Returns whether the unconfirmed bytes begin with lines of trimmed records.
    pub(crate) const fn has_trimmed(&self) -> bool {
        self.trimmed.count > 0
    }

    /// Skips some of the lines of trimmed records.
    pub(crate) fn skip_trimmed(&mut self) -> io::Result<()> {
        let TrimmedLines { count, offset } = self.trimmed;
        let mut piece = vec![0; CHECK_BYTES];
        let filled = fill(&self.file, &mut piece, offset, usize::MAX)?;
        if filled == 0 || piece[..filled].contains(&0) {
            // The file is older than the last trim, or a power failure left a hole in it: no line
            // has a zero byte. The comparison with the log finds the first line wrong.
            self.trimmed.count = 0;
            return Ok(());
        }
        let mut ends = (1..).zip(&piece[..filled]).filter(|(_, byte)| **byte == b'\n');
        let last = usize::try_from(count - 1).ok().and_then(|last| ends.clone().nth(last));
        self.trimmed = match last {
            Some((end, _)) => {
                self.bytes = offset + end;
                self.note_point();
                TrimmedLines::default()
            }
            None => {
                let skipped = ends.by_ref().count() as u64;
                TrimmedLines { count: count - skipped, offset: offset + filled as u64 }
            }
        };
        Ok(())
    }

    /// Adds a point for the record whose line begins at `bytes`, if the last one is far away.
    fn note_point(&mut self) {
        let is_far = |(_, last): &(u64, u64)| self.bytes > last + self.bytes / POINTS;
        if self.points.last().is_none_or(is_far) {
            self.points.push((self.next_seq, self.bytes));
        }
    }

    /// Returns whether the file can keep the lines of the records before this one when their
    /// entries are trimmed. The log cannot repair these lines afterwards. They are not synced,
    /// because that would stop the node for as long as the disk needs: if a power failure damages
    /// them, they go.
    pub(crate) fn can_keep_lines_before(&self, seq: u64) -> bool {
        self.next_seq >= seq && !self.has_trimmed() && !self.is_mostly_before(seq)
    }

    /// Returns whether the records before this one take more than half of the file.
    fn is_mostly_before(&self, seq: u64) -> bool {
        let at = self.points.partition_point(|(first, _)| *first <= seq);
        let before = at.checked_sub(1).map_or(0, |at| self.points[at].1);
        before > self.bytes.max(self.found) / 2
    }

    /// Returns the number of whole lines at the beginning of the unconfirmed bytes, and whether
    /// there may be more of them.
    pub(crate) fn count_unknown(&self) -> io::Result<(usize, bool)> {
        if self.bytes == 0 && !self.first_line.is_empty() {
            // The file is older than the last trim, and says nothing about the log.
            return Ok((0, false));
        }
        let left = self.found - self.bytes;
        let mut piece = vec![0; usize::try_from(left.min(COUNTED_BYTES)).expect("8 MiB")];
        let filled = fill(&self.file, &mut piece, self.bytes, usize::MAX)?;
        let lines = piece[..filled].split_inclusive(|byte| *byte == b'\n');
        Ok((lines.take_while(|line| is_line(line)).count(), left > COUNTED_BYTES))
    }

    /// Syncs the file.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    /// Adds the lines of the next entry. [`Self::flush`] writes them to the file. If the file has
    /// unconfirmed bytes, they are compared with the lines instead, and are truncated if they
    /// differ.
    pub(crate) fn append(&mut self, entry: &Entry) -> Result<(), AppendError> {
        assert_eq!(entry.header.index, self.written + 1, "values are written in the log's order");
        if self.is_unconfirmed() && self.confirm(entry).map_err(AppendError::File)? {
            return Ok(());
        }
        self.begin_lines().map_err(AppendError::File)?;
        render(entry, &mut self.buffer).map_err(AppendError::Records)?;
        self.note_written(entry);
        Ok(())
    }

    /// Adds or compares the line of the first [missing](Self::missing) record.
    pub(crate) fn append_missing(&mut self, value: &[u8]) -> io::Result<()> {
        assert!(!self.missing().is_empty(), "values are written in the order of their numbers");
        let render = |out: &mut Vec<u8>| render_value(value, out);
        let is_confirmed = self.is_unconfirmed()
            && self.confirm_lines(|out| {
                render(out);
                true
            })?;
        self.next_seq += 1;
        if is_confirmed {
            self.note_point();
        } else {
            self.begin_lines()?;
            render(&mut self.buffer);
        }
        Ok(())
    }

    /// Prepares the buffer for new lines.
    fn begin_lines(&mut self) -> io::Result<()> {
        if self.is_unconfirmed() {
            self.cut_unconfirmed()?;
        }
        if self.bytes > 0 {
            self.first_line.clear();
        }
        self.buffer.append(&mut self.first_line);
        Ok(())
    }

    /// Compares the lines of the next entry with the unconfirmed bytes. Returns whether they are
    /// the same, and confirms them if they are.
    pub(crate) fn confirm(&mut self, entry: &Entry) -> io::Result<bool> {
        if !self.confirm_lines(|out| render(entry, out).is_ok())? {
            return Ok(false);
        }
        self.note_written(entry);
        self.note_point();
        self.confirmed = self.written;
        Ok(true)
    }

    /// Confirms the lines that `render` makes, if it succeeds and the unconfirmed bytes begin with
    /// them.
    fn confirm_lines(&mut self, render: impl FnOnce(&mut Vec<u8>) -> bool) -> io::Result<bool> {
        let mut lines = if self.bytes == 0 { self.first_line.clone() } else { Vec::new() };
        if !render(&mut lines) || !self.has_at_end(&lines)? {
            return Ok(false);
        }
        if !lines.is_empty() {
            self.first_line.clear();
        }
        self.bytes += lines.len() as u64;
        Ok(true)
    }

    const fn note_written(&mut self, entry: &Entry) {
        self.written = entry.header.index;
        self.next_seq = entry.header.next_seq();
    }

    /// Returns whether the unconfirmed bytes begin with these lines.
    fn has_at_end(&mut self, lines: &[u8]) -> io::Result<bool> {
        let start = self.bytes;
        let end = self.bytes + lines.len() as u64;
        if end > self.found {
            return Ok(false);
        }
        if start < self.read_at || end > self.read_at + self.read.len() as u64 {
            let left = usize::try_from(self.found - start).unwrap_or(usize::MAX);
            self.read.resize(lines.len().max(CHECK_BYTES.min(left)), 0);
            self.read_at = start;
            let filled = fill(&self.file, &mut self.read, start, lines.len())?;
            self.read.truncate(filled);
        }
        let from = usize::try_from(start - self.read_at).expect("inside the buffer");
        Ok(self.read[from..].starts_with(lines))
    }

    /// Truncates the unconfirmed bytes, because they differ from the log. If no line was confirmed,
    /// the lines of trimmed records before them may be wrong, too, and are removed.
    pub(crate) fn cut_unconfirmed(&mut self) -> io::Result<()> {
        if self.is_unconfirmed() {
            if !self.first_line.is_empty() {
                self.bytes = 0;
                self.points.clear();
            }
            self.file.set_len(self.bytes)?;
            // After a power failure, the old lines could follow new ones, and look like records
            // that the log lacks.
            self.file.sync()?;
            self.cut = self.found - self.bytes;
            self.found = self.bytes;
        }
        self.read = Vec::new();
        Ok(())
    }

    /// Returns the number of bytes that were truncated since the last call.
    pub(crate) const fn take_cut(&mut self) -> u64 {
        std::mem::replace(&mut self.cut, 0)
    }

    /// Writes the added lines to the file, without a sync.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            self.was_cut |= self.file.len()? < self.bytes;
            self.file.write_at(&self.buffer, self.bytes)?;
            let before = self.bytes;
            self.bytes += self.buffer.len() as u64;
            let [start, end] = [before, self.bytes].map(|at| at - at % WRITE_BACK_BYTES);
            self.file.write_back(start..end);
            self.buffer.clear();
            self.note_point();
        }
        Ok(())
    }

    /// Returns the number of bytes that the next flush writes.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Returns whether the path still leads to the open file, and the file still has the expected
    /// length. After a failed write, the length is unknown.
    pub(crate) fn is_intact<D: Disk<File = F>>(&self, disk: &D) -> io::Result<bool> {
        let is_whole = !self.buffer.is_empty()
            || !self.was_cut && self.file.len()? == self.bytes.max(self.found);
        Ok(is_whole && disk.same_file(&self.file, FILE)?)
    }
}

/// Reads until `enough` bytes are read, the buffer is full, or the file ends. Returns the number of
/// bytes.
pub(crate) fn fill<F: DiskFile>(
    file: &F,
    buffer: &mut [u8],
    at: u64,
    enough: usize,
) -> io::Result<usize> {
    let mut filled = 0;
    while filled < enough.min(buffer.len()) {
        match file.read_at(&mut buffer[filled..], at + filled as u64)? {
            0 => break,
            n => filled += n,
        }
    }
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use tercet_wal::{CrashSurvival, MemDisk};

    use super::*;

    #[test]
    fn lines_that_were_cut_do_not_come_back_after_a_power_failure() {
        let mut disk = MemDisk::new();
        let old = disk.create(FILE).unwrap();
        old.write_at(b"write old\n", 0).unwrap();
        old.sync().unwrap();
        disk.sync_dir("").unwrap();
        ValuesFile::open(&mut disk, 1, LogStart::plain(1, 1)).unwrap().cut_unconfirmed().unwrap();
        assert_eq!(disk.after_crash(CrashSurvival::None).contents(FILE), Some(Vec::new()));
    }
}
