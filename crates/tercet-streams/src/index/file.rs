//! A file of the index: the rows of a range of entries, sorted by stream and sequence number.
//!
//! ```text
//!  streams/500-812.index   │ label │ 78 rows, checksum │ 78 rows, checksum │ …
//! ```
//! A *row* says which entry of the log holds a batch of records. A *block* is a group of rows with
//! its checksum, and the *label* is the header of the file.
//!
//! A search bisects the blocks, and verifies each one that it reads. The file never changes, so any
//! thread
//! may read it. docs/internals/data-format.md specifies the bytes.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::{Buf as _, BufMut as _};
use tercet_wal::{Disk, DiskFile, EntryPlace};

use crate::format::Span;

/// The folder of the index and of the catalog's checkpoint.
pub(crate) const FOLDER: &str = "streams";

const HEADER_BYTES: u64 = 4 + 16 + 5 * 8;
const ROW_BYTES: usize = Span::BYTES + 16;
/// The number of rows under one checksum. They fill about a page.
const BLOCK_ROWS: u64 = 78;
const BLOCK_BYTES: u64 = BLOCK_ROWS * ROW_BYTES as u64 + 4;
/// The first steps of a bisection, whose blocks are remembered: at most 1,023 for each file.
const FENCED_STEPS: u32 = 10;
/// The number of rows that a merge writes in one job.
const SLICE_ROWS: u64 = 1024 * BLOCK_ROWS;

/// A batch, and the entry that holds it or a copy of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct IndexRow {
    pub(crate) span: Span,
    pub(crate) place: EntryPlace,
}

impl IndexRow {
    /// Returns the key by which rows are sorted. A later copy comes before an earlier one.
    pub(crate) const fn key(&self) -> (u64, u64, u64) {
        (self.span.stream, self.span.first_seq, u64::MAX - self.place.index)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.span.encode(out);
        out.put_u64_le(self.place.index);
        out.put_u32_le(self.place.offset);
        out.put_u32_le(self.place.bytes);
    }

    fn decode(mut bytes: &[u8]) -> Self {
        let span = Span::decode(&mut bytes).expect("a row has a fixed length");
        let place = EntryPlace {
            index: bytes.get_u64_le(),
            offset: bytes.get_u32_le(),
            bytes: bytes.get_u32_le(),
        };
        Self { span, place }
    }
}

/// The header of a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Label {
    /// The incarnation, which is the id of the node's directory. The places of entries differ from
    /// one disk to another.
    pub(crate) incarnation: u128,
    /// The indexes of the entries whose batches the file lists.
    pub(crate) entries: Range<u64>,
    /// The term of the last of them.
    pub(crate) term: u64,
    /// The number of merges that the rows have been through.
    pub(crate) level: u64,
    pub(crate) row_count: u64,
}

impl Label {
    pub(crate) fn name(&self) -> String {
        format!("{FOLDER}/{}-{}.index", self.entries.start, self.entries.end - 1)
    }

    fn new_name(&self) -> String {
        format!("{}.new", self.name())
    }

    /// Returns the length of the file.
    pub(crate) const fn bytes(&self) -> u64 {
        HEADER_BYTES + self.row_count * ROW_BYTES as u64 + self.row_count.div_ceil(BLOCK_ROWS) * 4
    }

    /// Returns the checksum of a block, which fits no other place and no other file.
    fn checksum(&self, block: u64, rows: &[u8]) -> [u8; 4] {
        let place = [self.entries.start, self.entries.end, block].map(u64::to_le_bytes);
        crc32c::crc32c_append(crc32c::crc32c(place.as_flattened()), rows).to_le_bytes()
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = self.incarnation.to_le_bytes().to_vec();
        for number in [self.entries.start, self.entries.end, self.term, self.level, self.row_count]
        {
            out.put_u64_le(number);
        }
        out.put_u32_le(crc32c::crc32c(&out));
        out
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut rest, crc) = bytes.split_last_chunk()?;
        if crc32c::crc32c(rest) != u32::from_le_bytes(*crc) {
            return None;
        }
        let label = Self {
            incarnation: rest.get_u128_le(),
            entries: rest.get_u64_le()..rest.get_u64_le(),
            term: rest.get_u64_le(),
            level: rest.get_u64_le(),
            row_count: rest.get_u64_le(),
        };
        (!label.entries.is_empty() && label.row_count.max(label.level) < 1 << 48).then_some(label)
    }
}

/// A file of the index cannot be read. It is marked, and will be made again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Corrupt;

#[derive(Debug)]
pub(crate) struct IndexFile<F> {
    pub(crate) label: Label,
    pub(super) file: F,
    is_corrupt: AtomicBool,
    /// The last rows of the blocks with which searches begin. They save reading these blocks again.
    fences: Mutex<BTreeMap<u64, IndexRow>>,
}

impl<F: DiskFile> IndexFile<F> {
    /// Opens a file. Returns `None` if it is no complete file of an index.
    pub(crate) fn open<D: Disk<File = F>>(disk: &mut D, name: &str) -> Option<Self> {
        let file = disk.open(name).ok()??;
        let label = Label::decode(&read(&file, 0..HEADER_BYTES)?)?;
        let is_whole = label.name() == name && file.len().ok()? == label.bytes();
        // While a lost index is made again, there is a file for each segment.
        file.allow_close();
        is_whole.then(|| Self {
            label,
            file,
            is_corrupt: AtomicBool::new(false),
            fences: Mutex::default(),
        })
    }

    pub(crate) fn is_corrupt(&self) -> bool {
        self.is_corrupt.load(Ordering::Relaxed)
    }

    pub(crate) const fn block_count(&self) -> u64 {
        self.label.row_count.div_ceil(BLOCK_ROWS)
    }

    /// Reads and verifies the rows of a block.
    pub(crate) fn block(&self, block: u64) -> Result<Vec<IndexRow>, Corrupt> {
        let start = HEADER_BYTES + block * BLOCK_BYTES;
        let bytes = read(&self.file, start..self.label.bytes().min(start + BLOCK_BYTES));
        match bytes.as_ref().and_then(|bytes| bytes.split_last_chunk()) {
            Some((rows, crc)) if *crc == self.label.checksum(block, rows) => {
                let (rows, _) = rows.as_chunks::<ROW_BYTES>();
                Ok(rows.iter().map(|row| IndexRow::decode(row)).collect())
            }
            Some(_) | None => {
                self.is_corrupt.store(true, Ordering::Relaxed);
                Err(Corrupt)
            }
        }
    }

    /// Returns the rows from the first one for which `is_before` is false. It must be false for all
    /// later rows, too.
    pub(crate) fn seek(
        self: &Arc<Self>,
        is_before: impl Fn(&IndexRow) -> bool,
    ) -> Result<RowCursor<F>, Corrupt> {
        // Invariant: `is_before` holds for all rows of the blocks before `low`, and for the last
        // row of no block from `high` on.
        let mut low = 0;
        let mut high = self.block_count();
        let mut steps = 0;
        while low < high {
            let middle = low + (high - low) / 2;
            if is_before(&self.last_row(middle, steps < FENCED_STEPS)?) {
                low = middle + 1;
            } else {
                high = middle;
            }
            steps += 1;
        }
        assert_eq!(low, high, "the search ends at one block");
        let mut cursor = RowCursor { next_block: low, ..RowCursor::new(Arc::clone(self)) };
        cursor.peek()?;
        cursor.at = cursor.rows.partition_point(is_before);
        Ok(cursor)
    }

    /// Returns the last row of a block. With `is_fence`, the row is remembered.
    fn last_row(&self, block: u64, is_fence: bool) -> Result<IndexRow, Corrupt> {
        let fences = || self.fences.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(row) = fences().get(&block) {
            return Ok(*row);
        }
        let row = self.block(block)?.pop().ok_or(Corrupt)?;
        if is_fence {
            fences().insert(block, row);
        }
        Ok(row)
    }
}

/// Returns these bytes of a file, or `None` if it cannot.
pub(crate) fn read<F: DiskFile>(file: &F, range: Range<u64>) -> Option<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(range.end - range.start).ok()?];
    let mut filled = 0;
    while filled < bytes.len() {
        let count = file.read_at(&mut bytes[filled..], range.start + filled as u64).ok();
        filled += count.filter(|count| *count > 0)?;
    }
    Some(bytes)
}

/// A position in a file.
#[derive(Debug)]
pub(crate) struct RowCursor<F> {
    file: Arc<IndexFile<F>>,
    /// The rows of the current block, and the position of the next one among them.
    rows: Vec<IndexRow>,
    at: usize,
    next_block: u64,
}

impl<F: DiskFile> RowCursor<F> {
    const fn new(file: Arc<IndexFile<F>>) -> Self {
        Self { file, rows: Vec::new(), at: 0, next_block: 0 }
    }

    pub(crate) fn peek(&mut self) -> Result<Option<IndexRow>, Corrupt> {
        if self.at == self.rows.len() && self.next_block < self.file.block_count() {
            self.rows = self.file.block(self.next_block)?;
            self.at = 0;
            self.next_block += 1;
        }
        Ok(self.rows.get(self.at).copied())
    }

    /// Moves past the row that [`Self::peek`] has returned.
    pub(crate) const fn advance(&mut self) {
        self.at += 1;
    }
}

/// A file that is being written. It gets its name when it is complete and durable.
#[derive(Debug)]
pub(crate) struct IndexWriter<F> {
    label: Label,
    file: F,
    /// The bytes that are not written yet. They end with the rows of the current block.
    buffer: Vec<u8>,
    /// The offset in the file at which `buffer` belongs.
    written: u64,
    /// The batch of the last row.
    last: Option<Span>,
}

impl<F: DiskFile> IndexWriter<F> {
    pub(crate) fn create<D: Disk<File = F>>(disk: &mut D, label: Label) -> io::Result<Self> {
        let file = create(disk, &label.new_name())?;
        let label = Label { row_count: 0, ..label };
        Ok(Self { label, file, buffer: Vec::new(), written: HEADER_BYTES, last: None })
    }

    /// Adds the next row by [`IndexRow::key`], unless it is an earlier copy of the last one.
    pub(crate) fn push(&mut self, row: &IndexRow) -> io::Result<()> {
        if self.last.replace(row.span) == Some(row.span) {
            return Ok(());
        }
        row.encode(&mut self.buffer);
        self.label.row_count += 1;
        if self.label.row_count.is_multiple_of(BLOCK_ROWS) {
            self.end_block(BLOCK_ROWS);
            if self.buffer.len() >= 256 << 10 {
                self.flush()?;
            }
        }
        Ok(())
    }

    /// Appends the checksum of the last `row_count` rows.
    fn end_block(&mut self, row_count: u64) {
        let bytes = usize::try_from(row_count).expect("a block is small") * ROW_BYTES;
        let block = (self.label.row_count - 1) / BLOCK_ROWS;
        let crc = self.label.checksum(block, &self.buffer[self.buffer.len() - bytes..]);
        self.buffer.extend(crc);
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.write_at(&self.buffer, self.written)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    pub(crate) fn finish<D: Disk<File = F>>(mut self, disk: &mut D) -> io::Result<IndexFile<F>> {
        if let rest @ 1.. = self.label.row_count % BLOCK_ROWS {
            self.end_block(rest);
        }
        if !self.buffer.is_empty() {
            self.flush()?;
        }
        self.file.write_at(&self.label.encode(), 0)?;
        self.file.sync()?;
        disk.rename(&self.label.new_name(), &self.label.name())?;
        disk.sync_dir(FOLDER)?;
        IndexFile::open(disk, &self.label.name())
            .ok_or_else(|| io::Error::other("a new file cannot be read"))
    }
}

/// Creates a file in the place of the remains of an earlier attempt.
pub(crate) fn create<D: Disk>(disk: &mut D, name: &str) -> io::Result<D::File> {
    if disk.open(name)?.is_some() {
        disk.remove(name)?;
    }
    disk.create(name)
}

/// Removes what a writer has left after an error.
pub(crate) fn discard<D: Disk>(disk: &mut D, label: &Label) {
    // If this fails, the next start removes the file.
    let _ = disk.remove(&label.new_name());
}

/// A merge of neighbouring files into one. It takes many jobs, so that it delays no other for long.
#[derive(Debug)]
pub(crate) struct Merge<F> {
    pub(crate) label: Label,
    inputs: Vec<RowCursor<F>>,
    writer: Option<IndexWriter<F>>,
}

impl<F: DiskFile> Merge<F> {
    pub(crate) fn new(files: &[Arc<IndexFile<F>>]) -> Self {
        let first = &files[0].label;
        let last = &files[files.len() - 1].label;
        let entries = first.entries.start..last.entries.end;
        let inputs = files.iter().cloned().map(RowCursor::new).collect();
        Self {
            label: Label { entries, level: last.level + 1, ..last.clone() },
            inputs,
            writer: None,
        }
    }

    /// Writes the next rows but those of entries before `first_index`. Returns the file when it is complete.
    pub(crate) fn run<D: Disk<File = F>>(
        &mut self,
        disk: &mut D,
        first_index: u64,
    ) -> io::Result<Option<IndexFile<F>>> {
        let mut writer = match self.writer.take() {
            Some(writer) => writer,
            None => IndexWriter::create(disk, self.label.clone())?,
        };
        for _ in 0..SLICE_ROWS {
            let Some((row, input)) = self.least()? else { return writer.finish(disk).map(Some) };
            input.advance();
            if row.place.index >= first_index {
                writer.push(&row)?;
            }
        }
        // One sync of a large file at the end would stall the log.
        writer.file.sync()?;
        self.writer = Some(writer);
        Ok(None)
    }

    /// Returns the least of the next rows, and the input that has it.
    fn least(&mut self) -> io::Result<Option<(IndexRow, &mut RowCursor<F>)>> {
        let mut least: Option<(IndexRow, &mut RowCursor<F>)> = None;
        for input in &mut self.inputs {
            let row =
                input.peek().map_err(|Corrupt| io::Error::other("a file of it is corrupt"))?;
            if let Some(row) = row
                && least.as_ref().is_none_or(|(least, _)| row.key() < least.key())
            {
                least = Some((row, input));
            }
        }
        Ok(least)
    }
}
