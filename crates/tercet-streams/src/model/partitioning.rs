//! Where a key belongs in a topic with several partitions.
//!
//! The hash of a key chooses its partition. A *tombstone* (a record without a value, which deletes
//! its key) must also reach any other partition that holds a value for that key.

/// Says whether the name in an [`Operation`](super::Operation) means one stream or a whole topic.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub enum Reach {
    /// The one stream with that name.
    #[default]
    Stream,
    /// The whole topic. The leader chooses the partitions, or refuses if the step needs a single one.
    Topic,
    /// The whole topic, after a search for the keys that the tombstones of an append delete. A key that is not
    /// listed is nowhere but in its [own partition](partition_of).
    Searched(Vec<LiveKey>),
}

/// A partition that may hold a value for the key of a tombstone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LiveKey {
    /// The place of the tombstone among the records of its append, from 0.
    pub record: u32,
    /// The number of the partition.
    pub partition: u32,
}

/// Returns the partition of a key among so many, as Kafka's Java client chooses it.
pub fn partition_of(key: &[u8], partitions: u32) -> u32 {
    // Java's client clears the sign bit of the hash.
    (murmur2(key) & 0x7fff_ffff) % partitions
}

/// Returns MurmurHash2 with Kafka's seed.
fn murmur2(bytes: &[u8]) -> u32 {
    const FACTOR: u32 = 0x5bd1_e995;
    let (words, rest) = bytes.as_chunks();
    let mut hash = 0x9747_b28c ^ u32::try_from(bytes.len()).expect("a key is short");
    for word in words {
        let word = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash = hash.wrapping_mul(FACTOR) ^ (word ^ word >> 24).wrapping_mul(FACTOR);
    }
    if !rest.is_empty() {
        let word = rest.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte));
        hash = (hash ^ word).wrapping_mul(FACTOR);
    }
    hash = (hash ^ hash >> 13).wrapping_mul(FACTOR);
    hash ^ hash >> 15
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_goes_where_javas_client_sends_it() {
        assert_eq!(partition_of(b"foobar", 1000), 166);
    }
}
