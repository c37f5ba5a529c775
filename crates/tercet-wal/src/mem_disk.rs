//! A directory in memory, for tests and the simulator. It models a disk with a page cache: a crash
//! loses or tears writes that were not synced.
//!
//! Each file has two contents: the `cache`, which programs see, and the `durable` one. A sync
//! copies the first to the second. A test can also let a sync fail, let a write go *astray* (it is
//! lost, or lands in another page), and corrupt bytes or make them unreadable.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use crate::disk::{BLOCK, Disk, DiskFile, unreadable_error};

/// The unsynced data that survives a crash of a [`MemDisk`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CrashSurvival {
    /// All writes, as when the process dies and the machine keeps running.
    All,
    /// Only synced data.
    None,
    /// A random choice for each page. The number is the seed.
    Random(u64),
}

/// The unit in which a crash keeps or loses data that was not synced.
const PAGE: usize = 512;

#[derive(Clone, Debug, Default)]
struct MemContent {
    /// The durable content. Copies of the disk share it until one of them changes it.
    durable: Arc<Vec<u8>>,
    /// The content that programs read and write.
    cache: Arc<Vec<u8>>,
    /// The ranges in which `cache` and `durable` may differ, except for the pages in `failed`.
    dirty: Vec<Range<usize>>,
    /// Pages that look clean although `durable` has other content, for example after a failed sync.
    /// As on Linux, later syncs skip such a page until a program writes to it again.
    failed: BTreeSet<usize>,
    /// Ranges that cannot be read until they are written again.
    unreadable: Vec<Range<u64>>,
}

#[derive(Clone, Debug, Default)]
struct MemState {
    /// The contents, by the ids to which the names refer.
    files: BTreeMap<u64, MemContent>,
    /// The file names as programs see them.
    names: BTreeMap<String, u64>,
    /// The file names that survive a crash.
    durable_names: BTreeMap<String, u64>,
    next_file: u64,
    /// The free bytes, unless `capacity` is set.
    free: u64,
    /// The size of the disk, if it was limited.
    capacity: Option<u64>,
    /// The number of writes and syncs until the machine crashes. At 0 it has crashed.
    steps_left: Option<u64>,
    /// The sync that brings this to 0 fails.
    syncs_until_error: Option<u64>,
    /// The write that a later sync is to lose.
    astray: Option<MisdirectedWrite>,
    /// The number of writes that were lost in this way.
    gone_astray: u64,
    read_bytes: u64,
}

/// The settings of a write that gets lost; see [`MemDisk::lose_write`].
#[derive(Clone, Debug)]
struct MisdirectedWrite {
    folder: String,
    seed: u64,
    lands_elsewhere: bool,
}

/// A directory in memory, with a page cache in front of its durable content.
#[derive(Clone, Debug)]
pub struct MemDisk {
    state: Arc<Mutex<MemState>>,
}

/// A file of a [`MemDisk`].
#[derive(Clone, Debug)]
pub struct MemFile {
    id: u64,
    state: Arc<Mutex<MemState>>,
}

impl Default for MemDisk {
    fn default() -> Self {
        Self::new()
    }
}

/// Extends a vector with zeros. In unoptimised tests this is much faster than `resize`, which
/// writes byte by byte, because the allocator returns zeroed memory.
fn lengthen(bytes: &mut Vec<u8>, length: usize) {
    let mut longer = vec![0; length];
    longer[..bytes.len()].copy_from_slice(bytes);
    *bytes = longer;
}

fn dead() -> io::Error {
    io::Error::other("the machine crashed")
}

impl MemContent {
    /// Returns the bytes of a page, up to the end of the file.
    fn page(&self, page: usize) -> Range<usize> {
        let length = self.cache.len();
        (page * PAGE).min(length)..((page + 1) * PAGE).min(length)
    }

    /// Returns whether all content is certainly durable.
    fn is_clean(&self) -> bool {
        self.dirty.is_empty() && self.failed.is_empty() && self.durable.len() == self.cache.len()
    }

    /// Makes all content durable except the pages that look clean. This is what the operating
    /// system does eventually, without a sync.
    fn write_back(&mut self) {
        let mut durable = self.cache.to_vec();
        for page in &self.failed {
            for at in self.page(*page) {
                durable[at] = self.durable.get(at).copied().unwrap_or(0);
            }
        }
        self.durable = Arc::new(durable);
        self.dirty.clear();
    }

    fn sync(&mut self) {
        let Self { durable, cache, dirty, .. } = self;
        if dirty.is_empty() && durable.len() == cache.len() {
            return;
        }
        let durable = Arc::make_mut(durable);
        durable.truncate(cache.len());
        if durable.len() < cache.len() {
            lengthen(durable, cache.len());
        }
        for range in dirty.drain(..) {
            let start = range.start.min(cache.len());
            let end = range.end.min(cache.len());
            durable[start..end].copy_from_slice(&cache[start..end]);
        }
    }

    /// Syncs everything except one page, whose write is lost or lands in another page. Chooses a
    /// page that was written only once since the last sync: two writes could contain both copies of
    /// the same data. Returns `None` and syncs nothing if there is no such page.
    fn sync_astray(&mut self, astray: &MisdirectedWrite) -> Option<()> {
        let mut writes: BTreeMap<usize, usize> = BTreeMap::new();
        for range in &self.dirty {
            let end = range.end.min(self.cache.len());
            for page in range.start / PAGE..end.div_ceil(PAGE) {
                *writes.entry(page).or_default() += 1;
            }
        }
        // A page beyond the end of one of the two copies also depends on the length of the file.
        let is_there = |page: &usize| (page + 1) * PAGE <= self.durable.len().min(self.cache.len());
        let differs = |page: &usize| self.durable[self.page(*page)] != self.cache[self.page(*page)];
        let at = |seed: u64, of: usize| usize::try_from(seed % of as u64).expect("below a length");
        let once = writes.iter().filter(|(page, count)| **count == 1 && is_there(page));
        let once: Vec<usize> = once.map(|(page, _)| *page).filter(differs).collect();
        let page = *once.get(at(astray.seed, once.len().max(1)))?;
        let here = self.page(page);
        let before = self.durable[here.clone()].to_vec();
        let written = self.cache[here.clone()].to_vec();
        let pages = self.durable.len().min(self.cache.len()) / PAGE;
        // The upper half of the seed chooses the page in which the write lands.
        let elsewhere = at(astray.seed >> 32, pages);
        self.sync();
        let durable = Arc::make_mut(&mut self.durable);
        durable[here].copy_from_slice(&before);
        self.failed.insert(page);
        if astray.lands_elsewhere && !writes.contains_key(&elsewhere) {
            durable[elsewhere * PAGE..(elsewhere + 1) * PAGE].copy_from_slice(&written);
            self.failed.insert(elsewhere);
        }
        Some(())
    }

    /// Does what a failed sync does on Linux: the dirty pages look clean, and are not written.
    fn fail_to_sync(&mut self) {
        for range in std::mem::take(&mut self.dirty) {
            let end = range.end.min(self.cache.len());
            for page in range.start / PAGE..end.div_ceil(PAGE) {
                let range = self.page(page);
                if self.durable.get(range.clone()) != Some(&self.cache[range]) {
                    self.failed.insert(page);
                }
            }
        }
    }
}

impl MemState {
    fn used(&self) -> u64 {
        self.names.values().map(|id| self.files[id].cache.len() as u64).sum()
    }

    fn free(&self) -> u64 {
        self.capacity.map_or(self.free, |capacity| capacity.saturating_sub(self.used()))
    }

    /// Counts an operation towards the planned crash, and fails if that has happened.
    fn step(&mut self) -> io::Result<()> {
        match &mut self.steps_left {
            Some(0) => Err(dead()),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn content(&mut self, id: u64) -> &mut MemContent {
        self.files.get_mut(&id).expect("an open file has its content")
    }
}

impl MemDisk {
    /// Creates an empty directory.
    pub fn new() -> Self {
        let state = MemState { free: 1 << 40, ..MemState::default() };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    fn state(&self) -> std::sync::MutexGuard<'_, MemState> {
        self.state.lock().expect("no test panics while it holds the lock")
    }

    /// Makes the machine crash after this many more writes, syncs and directory changes. All later
    /// operations fail.
    pub fn crash_after(&self, steps: Option<u64>) {
        self.state().steps_left = steps;
    }

    /// Returns how many operations remain until the crash that [`Self::crash_after`] set.
    pub fn steps_left(&self) -> Option<u64> {
        self.state().steps_left
    }

    /// Makes the `n`th sync from now on fail once; 1 is the next sync.
    pub fn fail_sync(&self, n: u64) {
        self.state().syncs_until_error = Some(n);
    }

    /// Makes a later sync in this folder lose the write of one page and still succeed. The page has
    /// the new content in the page cache only. With `lands_elsewhere`, the lost write overwrites
    /// another page of the file.
    ///
    /// This happens at the first sync with a suitable page: one that does not contain both copies
    /// of the same data, because the log cannot survive the loss of both (docs/internals/wal-format.md, "What
    /// damage leaves").
    pub fn lose_write(&self, folder: &str, seed: u64, lands_elsewhere: bool) {
        let folder = format!("{folder}/");
        self.state().astray = Some(MisdirectedWrite { folder, seed, lands_elsewhere });
    }

    /// Returns how many writes [`Self::lose_write`] has lost so far.
    pub fn gone_astray(&self) -> u64 {
        self.state().gone_astray
    }

    /// Returns how many bytes were asked for by reads.
    pub fn read_bytes(&self) -> u64 {
        self.state().read_bytes
    }

    /// Sets the free space of the disk in bytes.
    pub fn set_free_bytes(&self, bytes: u64) {
        let mut state = self.state();
        state.free = bytes;
        state.capacity = None;
    }

    /// Makes the disk so small that this many bytes are free now. Files that grow take them, and files
    /// that are removed give them back, until the next [`Self::set_free_bytes`]. A write that needs more fails.
    pub fn limit_free_bytes(&self, bytes: u64) {
        let mut state = self.state();
        state.capacity = Some(state.used() + bytes);
    }

    /// Returns the directory that a restart finds after a crash at this moment.
    #[must_use]
    pub fn after_crash(&self, survive: CrashSurvival) -> Self {
        let mut state = self.state().clone();
        let mut coin = match survive {
            CrashSurvival::Random(seed) => seed | 1,
            CrashSurvival::All | CrashSurvival::None => 1,
        };
        let mut keep = || match survive {
            CrashSurvival::All => true,
            CrashSurvival::None => false,
            CrashSurvival::Random(_) => {
                // A step of the generator xorshift64, whose state must not be 0.
                coin ^= coin << 13;
                coin ^= coin >> 7;
                coin ^= coin << 17;
                coin & 1 == 1
            }
        };
        if !keep() {
            state.names = state.durable_names.clone();
        }
        state.durable_names = state.names.clone();
        for content in state.files.values_mut() {
            if content.is_clean() {
                // The content is the same in both cases. Draw the random bit for the length anyway,
                // so that a seed has the same effect on the other files.
                let _ = keep();
                content.cache = Arc::clone(&content.durable);
                continue;
            }
            if survive == CrashSurvival::All {
                content.write_back();
                continue;
            }
            let length = if keep() { content.cache.len() } else { content.durable.len() };
            let mut merged = vec![0; length];
            let kept = length.min(content.durable.len());
            merged[..kept].copy_from_slice(&content.durable[..kept]);
            for start in (0..length).step_by(PAGE) {
                let end = (start + PAGE).min(length).min(content.cache.len());
                if start < end && content.cache[start..end] != merged[start..end] && keep() {
                    merged[start..end].copy_from_slice(&content.cache[start..end]);
                }
            }
            content.durable = Arc::new(merged);
            content.cache = Arc::clone(&content.durable);
            content.dirty.clear();
            content.failed.clear();
        }
        state.steps_left = None;
        state.syncs_until_error = None;
        state.astray = None;
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Replaces the files of this folder by those of a copy of the disk, and makes them durable.
    ///
    /// # Panics
    /// Panics if an operation on this disk fails.
    pub fn put_back(&mut self, folder: &str, copy: &Self) {
        let path = |name| format!("{folder}/{name}");
        let works = "this disk works";
        for name in self.list(folder).expect(works) {
            self.remove(&path(name)).expect(works);
        }
        for name in copy.clone().list(folder).expect(works).into_iter().map(path) {
            let file = self.create(&name).expect(works);
            file.write_at(&copy.contents(&name).expect("it was just listed"), 0).expect(works);
            file.sync().expect(works);
        }
        self.sync_dir(folder).expect(works);
    }

    /// Corrupts a file, on the disk and in the page cache: combines the bytes at `offset` with
    /// `mask` by exclusive or.
    pub fn damage(&self, name: &str, offset: usize, mask: &[u8]) {
        let mut state = self.state();
        let Some(id) = state.names.get(name).copied() else {
            return;
        };
        let content = state.content(id);
        for bytes in [&mut content.durable, &mut content.cache] {
            for (byte, mask) in Arc::make_mut(bytes).iter_mut().skip(offset).zip(mask) {
                *byte ^= mask;
            }
        }
    }

    /// Corrupts a file as [`Self::damage`] does, but only on the disk. Reads return the correct
    /// content until it is dropped from the page cache.
    pub fn damage_platter(&self, name: &str, offset: usize, mask: &[u8]) {
        let mut state = self.state();
        let Some(id) = state.names.get(name).copied() else {
            return;
        };
        let content = state.content(id);
        for (byte, mask) in Arc::make_mut(&mut content.durable).iter_mut().skip(offset).zip(mask) {
            *byte ^= mask;
        }
        content.failed.extend(offset / PAGE..(offset + mask.len()).div_ceil(PAGE));
    }

    /// Makes all reads of these bytes fail until they are written again. As on a real system, this
    /// affects whole blocks of 4096 bytes, and a write to a part of such a block fails, too.
    pub fn fail_reads(&self, name: &str, bytes: Range<u64>) {
        let mut state = self.state();
        if let Some(id) = state.names.get(name).copied() {
            let start = bytes.start - bytes.start % BLOCK;
            let end = bytes.end.checked_next_multiple_of(BLOCK).unwrap_or(u64::MAX);
            state.content(id).unreadable.push(start..end);
        }
    }

    /// Returns the content of a file as programs see it.
    pub fn contents(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.state();
        state.names.get(name).map(|id| state.files[id].cache.to_vec())
    }
}

impl Disk for MemDisk {
    type File = MemFile;

    fn open(&mut self, name: &str) -> io::Result<Option<MemFile>> {
        let state = Arc::clone(&self.state);
        Ok(self.state().names.get(name).map(|id| MemFile { id: *id, state }))
    }

    fn create(&mut self, name: &str) -> io::Result<MemFile> {
        let shared = Arc::clone(&self.state);
        let mut state = self.state();
        state.step()?;
        if state.names.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        state.next_file += 1;
        let id = state.next_file;
        state.files.insert(id, MemContent::default());
        state.names.insert(name.to_owned(), id);
        Ok(MemFile { id, state: shared })
    }

    fn prepare(&mut self, _name: &str, _bytes: u64) {}

    fn create_zeroed(&mut self, name: &str, bytes: u64) -> io::Result<MemFile> {
        if self.state().free() < bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if self.state().names.contains_key(name) {
            self.remove(name)?;
        }
        let file = self.create(name)?;
        file.set_len(bytes)?;
        file.sync()?;
        let folder = name.rsplit_once('/').map_or("", |(folder, _)| folder);
        self.sync_dir(folder)?;
        self.state().free -= bytes;
        Ok(file)
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        state.names.remove(name).map(drop).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        let id =
            state.names.remove(from).ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
        state.names.insert(to.to_owned(), id);
        Ok(())
    }

    fn list(&mut self, folder: &str) -> io::Result<Vec<String>> {
        let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let state = self.state();
        let inside = |name: &String| {
            let rest = name.strip_prefix(&prefix)?;
            (!rest.contains('/')).then(|| rest.to_owned())
        };
        Ok(state.names.keys().filter_map(inside).collect())
    }

    fn sync_dir(&mut self, _folder: &str) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        state.durable_names = state.names.clone();
        Ok(())
    }

    fn same_file(&self, file: &MemFile, name: &str) -> io::Result<bool> {
        Ok(self.state().names.get(name) == Some(&file.id))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.state().free())
    }
}

impl MemFile {
    fn state(&self) -> std::sync::MutexGuard<'_, MemState> {
        self.state.lock().expect("no test panics while it holds the lock")
    }
}

impl DiskFile for MemFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut state = self.state();
        state.read_bytes += buffer.len() as u64;
        let MemContent { cache, unreadable, .. } = state.content(self.id);
        let end = offset.saturating_add(buffer.len() as u64);
        if unreadable.iter().any(|bad| bad.start < end && offset < bad.end) {
            return Err(unreadable_error());
        }
        let start = usize::try_from(offset).unwrap_or(usize::MAX).min(cache.len());
        let n = buffer.len().min(cache.len() - start);
        buffer[..n].copy_from_slice(&cache[start..start + n]);
        Ok(n)
    }

    /// Reads that begin in every other block succeed, so that tests get both answers.
    fn read_cached(&self, length: usize, offset: u64) -> Option<Vec<u8>> {
        (offset / BLOCK).is_multiple_of(2).then(|| self.read_vec(length, offset).ok()?)?
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        let written = offset..offset + bytes.len() as u64;
        let growth = written.end.saturating_sub(state.content(self.id).cache.len() as u64);
        if growth > 0 && state.capacity.is_some() && growth > state.free() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let MemContent { cache, dirty, failed, unreadable, .. } = state.content(self.id);
        // A write to a part of a block fails if the rest of that block cannot be read.
        let first = written.start - written.start % BLOCK..written.start;
        let end = written.end.next_multiple_of(BLOCK).min(cache.len() as u64);
        for beside in [first, written.end..end].into_iter().filter(|part| !part.is_empty()) {
            if unreadable.iter().any(|bad| bad.start < beside.end && beside.start < bad.end) {
                return Err(unreadable_error());
            }
        }
        *unreadable = std::mem::take(unreadable)
            .into_iter()
            .flat_map(|bad| {
                let before = bad.start..bad.end.min(written.start);
                let behind = bad.start.max(written.end)..bad.end;
                [before, behind]
            })
            .filter(|bad| !bad.is_empty())
            .collect();
        let start = usize::try_from(offset).expect("a test's file fits into memory");
        let end = start + bytes.len();
        // A new write to a page that failed before makes the whole page dirty again.
        for page in start / PAGE..end.div_ceil(PAGE) {
            if failed.remove(&page) {
                dirty.push(page * PAGE..(page + 1) * PAGE);
            }
        }
        let cache = Arc::make_mut(cache);
        if cache.len() < end {
            lengthen(cache, end);
        }
        cache[start..end].copy_from_slice(bytes);
        dirty.push(start..end);
        Ok(())
    }

    fn write_pieces_at(&self, pieces: &[&[u8]], offset: u64) -> io::Result<()> {
        self.write_at(&pieces.concat(), offset)
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        if let Some(left) = &mut state.syncs_until_error {
            *left -= 1;
            if *left == 0 {
                state.syncs_until_error = None;
                state.content(self.id).fail_to_sync();
                return Err(unreadable_error());
            }
        }
        if let Some(astray) = state.astray.take() {
            let mut names = state.names.iter().filter(|(_, id)| **id == self.id);
            let is_meant = names.any(|(name, _)| name.starts_with(&astray.folder));
            if is_meant && state.content(self.id).sync_astray(&astray).is_some() {
                state.gone_astray += 1;
                return Ok(());
            }
            state.astray = Some(astray);
        }
        state.content(self.id).sync();
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.state().content(self.id).cache.len() as u64)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        let bytes = usize::try_from(bytes).expect("a test's file fits into memory");
        let content = state.content(self.id);
        let kept = bytes.min(content.cache.len());
        let cache = Arc::make_mut(&mut content.cache);
        if bytes > kept {
            lengthen(cache, bytes);
        } else {
            cache.truncate(bytes);
        }
        // A range that was truncated and extended since the last sync contains zeros.
        content.dirty.push(kept..bytes.max(content.durable.len()));
        Ok(())
    }

    fn forget_cache(&self, bytes: Range<u64>) {
        let mut state = self.state();
        let content = state.content(self.id);
        // The operating system drops whole blocks.
        let start = bytes.start - bytes.start % BLOCK;
        let end = bytes.end.checked_next_multiple_of(BLOCK).unwrap_or(u64::MAX);
        let is_named = |page: &usize| (start..end).contains(&((page * PAGE) as u64));
        let (named, others) = std::mem::take(&mut content.failed).into_iter().partition(is_named);
        content.failed = others;
        let named: BTreeSet<usize> = named;
        for page in named {
            let range = content.page(page);
            for at in range {
                // Bytes that never reached the disk are a hole in the file, which reads as zeros.
                let byte = content.durable.get(at).copied().unwrap_or(0);
                Arc::make_mut(&mut content.cache)[at] = byte;
            }
        }
    }
}
