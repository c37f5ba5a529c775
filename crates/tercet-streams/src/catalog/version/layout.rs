//! The bytes of a catalog, in a head and in a checkpoint. docs/internals/data-format.md specifies
//! them. They may come from a peer or a backup, so a decoded catalog must pass [`Catalog::check`].
//!
//! Eight numbers come first. The last one, `count`, says which layout follows:
//!
//! | version | `count` | then |
//! | --- | --- | --- |
//! | 3 | the number of streams, and a bit for the producers | the streams, and the producers |
//! | 4 (*extended*) | the same, with a bit for each section | a log time, a length, the streams, and those sections |
//! | 5, 6 | a constant | a log time, a length, and sections with a tag and a length each |

use bytes::{Buf as _, BufMut as _};

use super::{Version, three};
use crate::catalog::compaction::CompactionTable;
use crate::catalog::consumers::ConsumerTable;
use crate::catalog::producers::ProducerTable;
use crate::catalog::streams::StreamTable;
use crate::catalog::transactions::TransactionTable;
use crate::catalog::{Catalog, CatalogTable, Cut};
use crate::format::{get_name, get_number};

/// The bits above the number of streams say which sections follow them.
const HAS_PRODUCERS: u64 = 1 << 32;
const IS_EXTENDED: u64 = 1 << 33;
/// From version 5 on the field only names the version, because each section has a tag and a length.
const VERSION_5: u64 = 1 << 36 | IS_EXTENDED;
const VERSION_6: u64 = 1 << 37 | VERSION_5;
/// The sections of version 4 in their order, each with its bit. That of the consumers is always
/// there.
const SECTIONS: [(u64, &dyn CatalogTable); 4] = [
    (IS_EXTENDED, &ConsumerTable),
    (1 << 34, &CompactionTable),
    (HAS_PRODUCERS, &ProducerTable),
    (1 << 35, &TransactionTable),
];

/// Appends the length of what `put` appends, and then that.
pub(super) fn put_sized(out: &mut Vec<u8>, put: impl FnOnce(&mut Vec<u8>)) {
    let at = out.len();
    out.put_u32_le(0);
    put(out);
    let length = u32::try_from(out.len() - at - 4).expect("the tables are limited");
    out[at..at + 4].copy_from_slice(&length.to_le_bytes());
}

pub(super) fn get_sized<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = rest.try_get_u32_le().ok()?;
    rest.split_off(..length as usize)
}

impl Catalog {
    /// Appends the catalog to `out`.
    ///
    /// # Panics
    /// Panics if the log is plain, or an invariant is broken. Otherwise a mistake would outlive the
    /// node.
    pub fn encode(&self, out: &mut Vec<u8>) {
        assert_eq!(self.check(), Ok(()), "the catalog at entry {} is sound", self.index);
        let Self { term, index, plain_bytes, cleaned, changed, next_id, .. } = *self;
        let since = self.since.filter(|_| !self.is_plain()).expect("a plain log stores no catalog");
        let sections = Vec::from_iter(SECTIONS.into_iter().filter(|(bit, table)| {
            if *bit == IS_EXTENDED { self.is_extended() } else { !table.is_empty(self) }
        }));
        let count = sections.iter().fold(self.streams.size() as u64, |count, (bit, _)| count | bit);
        let count = match self.version() {
            Version::Three | Version::Four => count,
            Version::Five => VERSION_5,
            Version::Six => VERSION_6,
        };
        out.reserve(128 + self.bytes());
        let numbers = [term, index, since, plain_bytes, cleaned, changed, next_id, count];
        numbers.into_iter().chain(self.extended_ms).for_each(|number| out.put_u64_le(number));
        if self.version() >= Version::Five {
            return put_sized(out, |out| self.encode_sections(out));
        }
        if self.is_extended() {
            return put_sized(out, |out| {
                StreamTable.encode(self, out);
                sections.iter().for_each(|(_, table)| table.encode(self, out));
            });
        }
        three::encode_streams(self, out);
        if count & HAS_PRODUCERS != 0 {
            ProducerTable::encode_with(self, out, three::encode_window);
        }
    }

    /// Moves past an extended catalog without decoding or checking it, which can take tens of
    /// milliseconds. Returns its index and the first record of `default`, or `None` for another
    /// catalog.
    pub fn skip(rest: &mut &[u8]) -> Option<(u64, u64)> {
        let mut header = *rest;
        // An extended catalog has a ninth number: the log time since which it is extended.
        let [_, index, .., count, _] = [(); 9].map(|()| get_number(&mut header));
        let mut body =
            count.filter(|count| count & IS_EXTENDED != 0).and(get_sized(&mut header))?;
        if matches!(count, Some(VERSION_5 | VERSION_6)) {
            // The streams are the first section. This skips its tag.
            body = get_sized(&mut body.get(1..)?)?;
        }
        // `default` has the lowest id.
        let _id = get_number(&mut body)?;
        let _name = get_name(&mut body)?;
        let cut = Cut::decode(&mut body)?;
        *rest = header;
        Some((index?, cut.first_seq))
    }

    /// Takes a catalog from the beginning of `rest`. Returns `None` if no log can have led to it.
    pub fn decode(rest: &mut &[u8]) -> Option<Self> {
        let term = get_number(rest)?;
        let index = get_number(rest)?;
        let mut catalog = Self {
            term,
            index,
            since: Some(get_number(rest).filter(|since| (1..=index).contains(since))?),
            plain_bytes: get_number(rest)?,
            cleaned: get_number(rest)?,
            changed: get_number(rest)?,
            next_id: get_number(rest)?,
            ..Self::empty()
        };
        let count = get_number(rest)?;
        if count & IS_EXTENDED == 0 {
            (0..count & !HAS_PRODUCERS)
                .try_for_each(|_| three::decode_stream(&mut catalog, rest))?;
            if count & HAS_PRODUCERS != 0 {
                ProducerTable::decode_with(&mut catalog, rest, three::decode_window)?;
            }
        } else if count == VERSION_5 || count == VERSION_6 {
            catalog.set_extended(Some(get_number(rest)?));
            catalog.extended_version =
                if count == VERSION_5 { Version::Five } else { Version::Six };
            catalog.decode_sections(get_sized(rest)?)?;
        } else {
            catalog.set_extended(Some(get_number(rest)?));
            let body = &mut get_sized(rest)?;
            let streams = SECTIONS.iter().fold(count, |count, (bit, _)| count & !bit);
            (0..streams).try_for_each(|_| StreamTable::decode_row(&mut catalog, body))?;
            for (_, table) in SECTIONS.iter().filter(|(bit, _)| count & bit != 0) {
                table.decode(&mut catalog, body)?;
            }
            body.is_empty().then_some(())?;
        }
        catalog.check().is_ok().then_some(catalog)
    }
}
