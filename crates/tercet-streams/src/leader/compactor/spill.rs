//! The keys of a pass of compaction that do not fit into memory. The pass needs equal keys
//! together, to find the latest record of each.
//!
//! An *item* is the *digest* (hash) of a key, and a number that stands for its record. The items go
//! to a temporary file, in *runs* that are sorted by the first byte of each digest. Equal keys are
//! then in the same *bucket*, and one bucket fits into memory:
//!
//! ```text
//!  run 1  [0 0 │ 1 1 1 │ … │ 255]
//!  run 2  [0 │ 1 1 │ … │ 255 255]      read: bucket 0 of each run, then bucket 1, …
//! ```

use std::io;

use tercet_wal::{Disk, DiskFile};

use crate::index::file;

const NAME: &str = "streams/keys";
const BUCKETS: usize = 256;
/// The length of an item: a number and a digest.
pub(super) const ITEM_BYTES: usize = 4 + 16;

/// What a read of the file finds next.
#[derive(Debug)]
pub(super) enum SpillItem {
    /// No later key equals an earlier one.
    NewBucket,
    Key {
        number: u32,
        digest: [u8; 16],
    },
}

/// One bucket of one run.
#[derive(Debug)]
struct Piece {
    bytes: std::ops::Range<u64>,
    crc: u32,
}

#[derive(Debug)]
pub(super) struct Spill<F> {
    file: F,
    /// The items of the next run, by bucket.
    buckets: Vec<Vec<u8>>,
    /// The number of these items, and that of a whole run.
    count: usize,
    count_max: usize,
    /// The pieces in the order of the file, and how many were read.
    pieces: Vec<Piece>,
    read: usize,
}

impl<F: DiskFile> Spill<F> {
    pub(super) fn create<D: Disk<File = F>>(disk: &mut D, count_max: usize) -> io::Result<Self> {
        let file = file::create(disk, NAME)?;
        // Without a name, it goes with its pass, however that ends.
        disk.discard(NAME, &file)?;
        Ok(Self {
            file,
            buckets: vec![Vec::new(); BUCKETS],
            count: 0,
            count_max,
            pieces: Vec::new(),
            read: 0,
        })
    }

    pub(super) fn push(&mut self, number: u32, digest: [u8; 16]) -> io::Result<()> {
        let bucket = &mut self.buckets[usize::from(digest[0])];
        bucket.extend(number.to_le_bytes());
        bucket.extend(digest);
        self.count += 1;
        if self.count == self.count_max { self.write_run() } else { Ok(()) }
    }

    fn write_run(&mut self) -> io::Result<()> {
        let mut at = self.pieces.last().map_or(0, |last| last.bytes.end);
        self.file.write_pieces_at(&Vec::from_iter(self.buckets.iter().map(Vec::as_slice)), at)?;
        for bucket in self.buckets.iter_mut().map(std::mem::take) {
            self.pieces
                .push(Piece { bytes: at..at + bucket.len() as u64, crc: crc32c::crc32c(&bucket) });
            at += bucket.len() as u64;
        }
        self.count = 0;
        Ok(())
    }

    /// Reads about one run's worth of items, in their order within each bucket. Returns whether all
    /// are read.
    pub(super) fn read_some(&mut self, mut take: impl FnMut(SpillItem)) -> io::Result<bool> {
        if self.count > 0 {
            self.write_run()?;
        }
        let runs = self.pieces.len() / BUCKETS;
        let end = self.pieces.len().min(self.read + BUCKETS);
        for next in std::mem::replace(&mut self.read, end)..end {
            let bucket = next / runs;
            let run = next % runs;
            let Piece { bytes, crc } = &self.pieces[run * BUCKETS + bucket];
            // A wrong number would delete the latest record of a key.
            let items =
                file::read(&self.file, bytes.clone()).filter(|items| crc32c::crc32c(items) == *crc);
            if run == 0 {
                take(SpillItem::NewBucket);
            }
            let items = items.ok_or(io::ErrorKind::InvalidData)?;
            for [a, b, c, d, digest @ ..] in items.as_chunks::<ITEM_BYTES>().0 {
                let number = u32::from_le_bytes([*a, *b, *c, *d]);
                take(SpillItem::Key { number, digest: *digest });
            }
        }
        Ok(end == self.pieces.len())
    }
}
