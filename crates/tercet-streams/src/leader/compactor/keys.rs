//! The map from each key in a tail to its last sequence number. It takes 21 bytes for a key of any length.
//!
//! Each use of the map misses the processor's cache. So a bit for each record of the tail says whether a later one
//! has replaced it, and only the records of the base need a lookup.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, Hash, Hasher, RandomState};

/// The most keys of one pass. They fill a table of 2²¹ slots, which takes 42 MiB.
pub const KEYS_MAX: usize = 1_800_000;
/// The most records of a tail in one pass. Their bits take 4 MiB.
const RECORDS_MAX: u64 = 1 << 25;

/// Two hashes of a key with 64 bits each. They have secret keys, so no client can make two keys collide.
#[derive(PartialEq, Eq, Debug)]
struct Digest([u32; 4]);

impl Hash for Digest {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(u64::from(self.0[0]) << 32 | u64::from(self.0[1]));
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

/// No result depends on the secret keys, so a run of the simulator can be repeated.
#[derive(Debug)]
pub(super) struct Keys {
    secrets: [RandomState; 2],
    /// The numbers are counted from `first_seq`.
    last: HashMap<Digest, u32, BuildHasherDefault<Unchanged>>,
    replaced: Vec<u64>,
    first_seq: u64,
    keys_max: usize,
}

impl Keys {
    /// Returns a map for a tail with these records.
    pub(super) fn new(seqs: &std::ops::Range<u64>, keys_max: usize) -> Self {
        let records = usize::try_from(seqs.end - seqs.start).unwrap_or(usize::MAX);
        let (secrets, last, replaced) = Default::default();
        Self { secrets, last, replaced, first_seq: seqs.start, keys_max: keys_max.min(records) }
    }

    fn digest(&self, key: &[u8]) -> Digest {
        let [a, b] = self.secrets.each_ref().map(|secret| secret.hash_one(key));
        #[expect(clippy::cast_possible_truncation, reason = "each hash is split in two")]
        Digest([a as u32, (a >> 32) as u32, b as u32, (b >> 32) as u32])
    }

    /// Returns whether a batch with these numbers fits, even if all its keys are new. The first one always does.
    pub(super) fn has_room_for(&self, seqs: &std::ops::Range<u64>) -> bool {
        let fits = self.last.len() as u64 + (seqs.end - seqs.start) <= self.keys_max as u64;
        seqs.start <= self.first_seq || fits && seqs.end - self.first_seq <= RECORDS_MAX
    }

    /// Records the latest record of a key so far.
    pub(super) fn insert(&mut self, key: &[u8], seq: u64) {
        let offset = u32::try_from(seq - self.first_seq).expect("its batch has room");
        if self.last.is_empty() {
            // To grow later, it would need two tables at once.
            self.last.reserve(self.keys_max);
        }
        if let Some(earlier) = self.last.insert(self.digest(key), offset) {
            let word = earlier as usize / 64;
            self.replaced.resize(self.replaced.len().max(word + 1), 0);
            self.replaced[word] |= 1 << (earlier % 64);
        }
    }

    /// Returns whether a key has a later record than the one with this number.
    pub(super) fn supersedes(&self, key: &[u8], seq: u64) -> bool {
        if seq < self.first_seq {
            self.last.contains_key(&self.digest(key))
        } else {
            self.is_replaced(seq)
        }
    }

    /// Returns whether this is a record of the tail, and its key has a later one.
    pub(super) fn is_replaced(&self, seq: u64) -> bool {
        let Some(offset) = seq.checked_sub(self.first_seq) else { return false };
        let word = usize::try_from(offset / 64).ok().and_then(|word| self.replaced.get(word));
        word.is_some_and(|word| word >> (offset % 64) & 1 == 1)
    }
}
