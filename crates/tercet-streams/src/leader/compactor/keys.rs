//! The map from each key in a tail to its last sequence number. It takes 21 bytes for a key of any
//! length.
//!
//! A pass of compaction keeps the latest record of each key. It reads the *tail*, the records that
//! are new since the last pass, and then asks which records of the tail and of the older *base* are
//! replaced. The map has a *digest* for a key, and a *place* for a record: its distance from the
//! beginning of the tail, with wide gaps shortened, so that it fits into 32 bits.
//!
//! Each use of the map misses the processor's cache. So a bit for each record of the tail says
//! whether a later one has replaced it, and only the records of the base need a lookup.
//!
//! If the map is full, all keys go to a file (`spill.rs`), with those of the base. Then the base
//! gets bits, too.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, Hash, Hasher, RandomState};
use std::io;
use std::ops::Range;

use tercet_wal::{Disk, DiskFile};

use super::spill::{ITEM_BYTES, Spill, SpillItem};

/// The most keys that a pass keeps in memory. They fill a table of 2²¹ slots, which takes 42 MiB.
pub const KEYS_MAX: usize = 1_800_000;
/// The most records of a tail in one pass. Their bits take 16 MiB.
const RECORDS_MAX: u64 = 1 << 27;
/// A wider gap between two batches counts as so many records. Its row in `Keys::runs` takes as many
/// bits.
const GAP_RECORDS: u64 = 128;
/// The file takes so many times the keys of the map: from the tail, and again from the base.
const SPILL_TIMES: u64 = 75;
/// The file is written in sorted pieces, each with this part of the keys of the map.
const RUN_PART: usize = 8;
/// In the file, a number with this bit is the place of a record in the base.
const OF_BASE: u32 = 1 << 31;

/// Two hashes of a key with 64 bits each. They have secret keys, so no client can make two keys
/// collide.
#[derive(PartialEq, Eq, Debug)]
struct Digest([u8; 16]);

impl Hash for Digest {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // The first byte is the same throughout a bucket.
        state.write_u64(u64::from_le_bytes(*self.0.last_chunk().expect("it has 16 bytes")));
    }
}

/// Uses a part of a [`Digest`] as its hash.
#[derive(Default, Debug)]
struct Unchanged(u64);

impl Hasher for Unchanged {
    fn write(&mut self, _: &[u8]) {
        unreachable!("a digest writes one number");
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[derive(Default, Debug)]
struct Bits(Vec<u64>);

impl Bits {
    fn set(&mut self, at: u32) {
        let word = at as usize / 64;
        self.0.resize(self.0.len().max(word + 1), 0);
        self.0[word] |= 1 << (at % 64);
    }

    fn has(&self, at: u64) -> bool {
        let word = usize::try_from(at / 64).ok().and_then(|word| self.0.get(word));
        word.is_some_and(|word| word >> (at % 64) & 1 == 1)
    }
}

/// Consecutive numbers of the tail, which have consecutive places.
#[derive(Clone, Copy, Debug)]
struct PlaceRun {
    first_seq: u64,
    first_place: u64,
}

/// No result depends on the secret keys, so a run of the simulator can be repeated.
#[derive(Debug)]
pub(super) struct Keys<F> {
    secrets: [RandomState; 2],
    /// The place of the last record of each key.
    last: HashMap<Digest, u32, BuildHasherDefault<Unchanged>>,
    /// The places of the tail whose key has a later record.
    replaced: Bits,
    /// The beginning of the tail.
    first_seq: u64,
    /// The runs, in order. Between two of them, an import has left a wide gap.
    runs: Vec<PlaceRun>,
    /// The number after the last batch with records.
    next_seq: u64,
    keys_max: usize,
    /// The file, from when the map is full until the keys are matched.
    spill: Option<Spill<F>>,
    /// The most records of the tail that the file may take.
    spill_max: u64,
    /// The replaced records of the base, if a file was used. Their numbers have holes, so their
    /// places count.
    replaced_in_base: Option<Bits>,
}

impl<F: DiskFile> Keys<F> {
    /// Returns a map for a tail with these records.
    pub(super) fn new(seqs: &Range<u64>, keys_max: usize) -> Self {
        let records = usize::try_from(seqs.end - seqs.start).unwrap_or(usize::MAX);
        Self {
            secrets: [RandomState::new(), RandomState::new()],
            last: HashMap::default(),
            replaced: Bits::default(),
            first_seq: seqs.start,
            runs: vec![PlaceRun { first_seq: seqs.start, first_place: 0 }],
            next_seq: seqs.start,
            keys_max: keys_max.min(records),
            spill: None,
            spill_max: 0,
            replaced_in_base: None,
        }
    }

    /// Allows a file of so many bytes.
    pub(super) fn allow_spill(&mut self, base_records: u64, bytes: u64) {
        let most = RECORDS_MAX.min(self.keys_max as u64 * SPILL_TIMES);
        if base_records <= most {
            self.spill_max = most.min((bytes / ITEM_BYTES as u64).saturating_sub(base_records));
        }
    }

    pub(super) const fn has_spilled(&self) -> bool {
        self.spill.is_some()
    }

    fn digest(&self, key: &[u8]) -> Digest {
        let [a, b] = self.secrets.each_ref().map(|secret| u128::from(secret.hash_one(key)));
        Digest((a << 64 | b).to_le_bytes())
    }

    /// Returns whether a batch with these numbers and so many records fits, even if all its keys
    /// are new. The first one with records always does.
    pub(super) fn make_room_for<D: Disk<File = F>>(
        &mut self,
        disk: &mut D,
        seqs: &Range<u64>,
        count: u32,
    ) -> io::Result<bool> {
        if count == 0 {
            return Ok(true);
        }
        let is_first = self.next_seq == self.first_seq;
        let end = self.place_of(self.next_seq).expect("it is in the last run");
        if seqs.start > self.next_seq + GAP_RECORDS {
            self.runs.push(PlaceRun { first_seq: seqs.start, first_place: end + GAP_RECORDS });
        }
        self.next_seq = self.next_seq.max(seqs.end);
        let records = self.place_of(self.next_seq).expect("it is in the last run");
        let fits = self.last.len() as u64 + u64::from(count) <= self.keys_max as u64;
        // The keys stay in memory while they fit, and otherwise move to the file if that has room.
        if is_first || !self.has_spilled() && fits && records <= RECORDS_MAX {
            return Ok(true);
        }
        if !self.has_spilled() && records <= self.spill_max {
            let spill = self.spill.insert(Spill::create(disk, self.keys_max.div_ceil(RUN_PART))?);
            // Each key is there once, so their order does not matter.
            std::mem::take(&mut self.last)
                .into_iter()
                .try_for_each(|(digest, at)| spill.push(at, digest.0))?;
        }
        Ok(records <= self.spill_max)
    }

    /// Returns the place of a number, unless that is before the tail or deep in a gap.
    fn place_of(&self, seq: u64) -> Option<u64> {
        let after = self.runs.partition_point(|run| run.first_seq <= seq);
        let run = self.runs[after.checked_sub(1)?];
        let end = self.runs.get(after).map_or(u64::MAX, |next| next.first_place);
        let place = run.first_place + (seq - run.first_seq);
        (place < end).then_some(place)
    }

    /// Records the latest record of a key so far.
    pub(super) fn insert(&mut self, key: &[u8], seq: u64) -> io::Result<()> {
        let offset = self.place_of(seq).and_then(|place| u32::try_from(place).ok());
        let offset = offset.expect("its batch has room");
        let digest = self.digest(key);
        if let Some(spill) = &mut self.spill {
            return spill.push(offset, digest.0);
        }
        if self.last.is_empty() {
            // To grow later, it would need two tables at once.
            self.last.reserve(self.keys_max);
        }
        if let Some(earlier) = self.last.insert(digest, offset) {
            self.replaced.set(earlier);
        }
        Ok(())
    }

    /// Adds the record at a place of the base to the file, after the whole tail.
    pub(super) fn insert_of_base(&mut self, key: &[u8], place: u64) -> io::Result<()> {
        let place = u32::try_from(place)
            .ok()
            .filter(|place| *place < OF_BASE)
            .ok_or(io::ErrorKind::InvalidData)?;
        let digest = self.digest(key);
        self.spill.as_mut().expect("the keys have spilled").push(OF_BASE | place, digest.0)
    }

    /// Sets the bits for a part of the file. Returns whether that was the last one.
    pub(super) fn match_some(&mut self) -> io::Result<bool> {
        let Self { last, replaced, spill, replaced_in_base, .. } = self;
        let of_base = replaced_in_base.get_or_insert_default();
        let file = spill.as_mut().expect("the keys have spilled");
        let is_done = file.read_some(|item| match item {
            SpillItem::NewBucket => last.clear(),
            SpillItem::Key { number, digest } if number < OF_BASE => {
                if let Some(earlier) = last.insert(Digest(digest), number) {
                    replaced.set(earlier);
                }
            }
            SpillItem::Key { number, digest } => {
                if last.contains_key(&Digest(digest)) {
                    of_base.set(number - OF_BASE);
                }
            }
        })?;
        if is_done {
            *spill = None;
            *last = HashMap::default();
        }
        Ok(is_done)
    }

    /// Returns whether a key has a later record than the one with this number, and this place if it
    /// is in the base.
    pub(super) fn supersedes(&self, key: &[u8], seq: u64, place: u64) -> bool {
        match &self.replaced_in_base {
            _ if seq >= self.first_seq => self.is_replaced(seq),
            Some(bits) => bits.has(place),
            None => self.last.contains_key(&self.digest(key)),
        }
    }

    /// Returns whether this is a record of the tail, and its key has a later one.
    pub(super) fn is_replaced(&self, seq: u64) -> bool {
        self.place_of(seq).is_some_and(|place| self.replaced.has(place))
    }
}
