//! The entries that a restore holds back until it knows whether they are wanted.
//!
//! Cleaning can put copies of all live records between two new ones, so they spill to the disk.

use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::Path;

use tempfile::SpooledTempFile;
use tercet_replica::Replay;
use tercet_wal::Entry;

/// The most bytes that stay in memory.
const MEMORY_MAX: usize = 1 << 20;

/// A part of a backup.
pub(crate) enum Item {
    /// A head, with the number of gaps in named streams up to it.
    Head(Entry, usize),
    Entry(Entry),
}

/// A queue of items. Its file has no name, so not even a crash leaves it behind.
pub(crate) struct Held {
    /// For each item: its length, 0 or the number of a head's gaps plus 1, and its bytes.
    spool: SpooledTempFile,
    count: usize,
    /// Whether one of them is a head with a catalog.
    pub(crate) has_cleaning: bool,
}

impl Held {
    pub(crate) fn new(dir: &Path) -> Self {
        Self { spool: SpooledTempFile::new_in(MEMORY_MAX, dir), count: 0, has_cleaning: false }
    }

    pub(crate) fn push(&mut self, item: &Item) -> io::Result<()> {
        let (entry, tag) = match item {
            Item::Head(head, gaps) => (head, gaps + 1),
            Item::Entry(entry) => (entry, 0),
        };
        self.has_cleaning |= tag > 0 && Replay::after(entry).catalog_index().is_some();
        self.count += 1;
        self.spool.write_all([entry.frame.len(), tag].map(usize::to_ne_bytes).as_flattened())?;
        self.spool.write_all(&entry.frame)
    }

    pub(crate) fn into_items(mut self) -> io::Result<impl Iterator<Item = io::Result<Item>>> {
        self.spool.rewind()?;
        Ok((0..self.count).map(move |_| {
            let mut numbers = [[0; size_of::<usize>()]; 2];
            self.spool.read_exact(numbers.as_flattened_mut())?;
            let [length, tag] = numbers.map(usize::from_ne_bytes);
            let mut frame = vec![0; length];
            self.spool.read_exact(&mut frame)?;
            let entry = Entry::parse(frame.into())
                .map_err(|_| io::Error::other("the disk corrupts data"))?;
            Ok(if tag == 0 { Item::Entry(entry) } else { Item::Head(entry, tag - 1) })
        }))
    }
}
