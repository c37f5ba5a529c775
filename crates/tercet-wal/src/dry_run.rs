//! A view of a directory whose changes stay in memory. The code that changes a directory can thus also
//! show what it would do.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::rc::Rc;

use crate::disk::{Disk, DiskFile};
use crate::wal::to_usize;

/// A directory that reads like another one, and never writes to it.
#[derive(Debug)]
pub struct DryRun<'a, D: Disk> {
    real: &'a mut D,
    /// The files that were opened or created. `None` stands for one that was removed.
    files: BTreeMap<String, Option<DryRunFile<D::File>>>,
}

/// An open file of a [`DryRun`].
#[derive(Debug)]
pub struct DryRunFile<F>(Rc<RefCell<Contents<F>>>);

#[derive(Debug)]
struct Contents<F> {
    /// It is `None` for a file that the dry run has created.
    real: Option<F>,
    /// How much of the real file is left. Zeros follow it, up to `length`.
    real_length: u64,
    length: u64,
    /// The writes by their offsets. They do not overlap.
    writes: BTreeMap<u64, Vec<u8>>,
}

/// Returns the bytes of one write from this offset on, if one covers it.
fn written_at(writes: &BTreeMap<u64, Vec<u8>>, offset: u64) -> Option<&[u8]> {
    let (at, bytes) = writes.range(..=offset).next_back()?;
    bytes.get(to_usize(offset - at)..).filter(|rest| !rest.is_empty())
}

impl<'a, D: Disk> DryRun<'a, D> {
    /// Returns a view without changes.
    pub const fn of(real: &'a mut D) -> Self {
        Self { real, files: BTreeMap::new() }
    }

    fn add(&mut self, name: &str, real: Option<D::File>, length: u64) -> DryRunFile<D::File> {
        let contents = Contents { real, real_length: length, length, writes: BTreeMap::new() };
        let contents = Rc::new(RefCell::new(contents));
        self.files.insert(name.to_owned(), Some(DryRunFile(Rc::clone(&contents))));
        DryRunFile(contents)
    }
}

impl<D: Disk> Disk for DryRun<'_, D> {
    type File = DryRunFile<D::File>;

    fn open(&mut self, name: &str) -> io::Result<Option<Self::File>> {
        if let Some(known) = self.files.get(name) {
            return Ok(known.as_ref().map(|file| DryRunFile(Rc::clone(&file.0))));
        }
        let Some(real) = self.real.open(name)? else { return Ok(None) };
        let length = real.len()?;
        Ok(Some(self.add(name, Some(real), length)))
    }

    fn create(&mut self, name: &str) -> io::Result<Self::File> {
        match self.open(name)? {
            Some(_) => Err(io::ErrorKind::AlreadyExists.into()),
            None => Ok(self.add(name, None, 0)),
        }
    }

    fn prepare(&mut self, _: &str, _: u64) {}

    fn create_zeroed(&mut self, name: &str, bytes: u64) -> io::Result<Self::File> {
        Ok(self.add(name, None, bytes))
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.open(name)?.ok_or(io::ErrorKind::NotFound)?;
        self.files.insert(name.to_owned(), None);
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let file = self.open(from)?;
        self.remove(from)?;
        self.files.insert(to.to_owned(), file);
        Ok(())
    }

    fn list(&mut self, folder: &str) -> io::Result<Vec<String>> {
        let mut names = BTreeSet::from_iter(self.real.list(folder)?);
        for (path, file) in &self.files {
            match (path.split_once('/').unwrap_or(("", path)), file) {
                ((other, _), _) if other != folder => {}
                ((_, name), Some(_)) => _ = names.insert(name.to_owned()),
                ((_, name), None) => _ = names.remove(name),
            }
        }
        Ok(names.into_iter().collect())
    }

    fn sync_dir(&mut self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn same_file(&self, file: &Self::File, name: &str) -> io::Result<bool> {
        Ok(matches!(self.files.get(name), Some(Some(known)) if Rc::ptr_eq(&known.0, &file.0)))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.real.free_bytes()
    }
}

impl<F: DiskFile> DiskFile for DryRunFile<F> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let Contents { real, real_length, length, writes } = &*self.0.borrow();
        // A read may be short, so this one ends where its source changes.
        let next_write = writes.range(offset + 1..).next().map(|(at, _)| *at);
        let end = next_write.into_iter().chain([*real_length]).filter(|at| *at > offset);
        let count = to_usize(end.fold(*length, u64::min).saturating_sub(offset)).min(buffer.len());
        let buffer = &mut buffer[..count];
        match (written_at(writes, offset), real) {
            (Some(mut bytes), _) => return io::Read::read(&mut bytes, buffer),
            (None, Some(real)) if offset < *real_length => return real.read_at(buffer, offset),
            (None, _) => buffer.fill(0),
        }
        Ok(count)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let Contents { length, writes, .. } = &mut *self.0.borrow_mut();
        let end = offset + bytes.len() as u64;
        *length = end.max(*length);
        // The new write replaces what it overlaps. Of older writes, the parts before and after it
        // stay.
        let rest = written_at(writes, end).map(<[u8]>::to_vec);
        writes.extract_if(offset..end, |_, _| true).for_each(drop);
        if let Some((at, before)) = writes.range_mut(..offset).next_back() {
            before.truncate(to_usize(offset - at));
        }
        writes.insert(offset, bytes.to_vec());
        writes.extend(rest.map(|rest| (end, rest)));
        Ok(())
    }

    fn write_pieces_at(&self, pieces: &[&[u8]], offset: u64) -> io::Result<()> {
        self.write_at(&pieces.concat(), offset)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.borrow().length)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        let mut contents = self.0.borrow_mut();
        contents.length = length;
        contents.real_length = contents.real_length.min(length);
        for (at, bytes) in &mut contents.writes {
            bytes.truncate(to_usize(length.saturating_sub(*at)));
        }
        Ok(())
    }

    fn forget_cache(&self, bytes: Range<u64>) {
        if let Some(real) = &self.0.borrow().real {
            real.forget_cache(bytes);
        }
    }
}
