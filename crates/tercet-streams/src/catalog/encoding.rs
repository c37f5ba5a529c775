//! The bytes of a catalog, in a head and in a checkpoint. docs/internals/data-format.md specifies them. They may come
//! from a peer or a backup, so a decoded catalog must pass [`Catalog::check`].

use bytes::{Buf as _, BufMut as _};

use super::{Catalog, Cut, Edit, Extent, Producers, Stream};
use crate::format::{
    get_name, get_number, get_position, get_retention, put_position, put_retention, put_text,
};
use crate::{Name, Position};

/// The bit in the encoded number of streams which says that producers follow them.
const HAS_PRODUCERS: u64 = 1 << 32;

/// Returns the size of a stream without its positions in an encoded catalog.
pub(crate) fn stream_bytes(name: &Name) -> usize {
    8 + 1 + name.as_str().len() + 6 * 8 + 3 * 8 + 4
}

/// Returns the size of a position in an encoded catalog.
pub(crate) fn position_bytes(consumer: &Name, position: &Position) -> usize {
    1 + consumer.as_str().len() + 8 + 1 + position.note.len()
}

impl Catalog {
    /// Appends the catalog to `out`.
    ///
    /// # Panics
    /// Panics if the log is plain, or an invariant is broken. Otherwise a mistake would outlive the node.
    pub fn encode(&self, out: &mut Vec<u8>) {
        assert_eq!(self.check(), Ok(()), "the catalog at entry {} is sound", self.index);
        let Self { term, index, plain_bytes, cleaned, changed, next_id, .. } = *self;
        let since = self.since.filter(|_| !self.is_plain()).expect("a plain log stores no catalog");
        let has_producers = self.producers.bytes() > 0;
        let count = self.streams.len() as u64 | if has_producers { HAS_PRODUCERS } else { 0 };
        out.reserve(72 + self.bytes());
        for number in [term, index, since, plain_bytes, cleaned, changed, next_id, count] {
            out.put_u64_le(number);
        }
        for (id, Stream { name, extent, consumers }) in &self.streams {
            out.put_u64_le(*id);
            put_text(out, name.as_str());
            extent.cut.encode(out);
            for number in [extent.next_seq, extent.total_bytes, extent.greatest_ms] {
                out.put_u64_le(number);
            }
            put_retention(out, &extent.retention);
            out.put_u32_le(u32::try_from(consumers.len()).expect("positions are limited"));
            for (consumer, position) in consumers {
                put_text(out, consumer.as_str());
                put_position(out, position);
            }
        }
        if has_producers {
            self.producers.encode(out);
        }
    }

    /// Takes a catalog from the beginning of `rest`. Returns `None` if no log can have led to it.
    pub fn decode(rest: &mut &[u8]) -> Option<Self> {
        let (term, index) = (get_number(rest).filter(|_| crate::IS_COMPLETE)?, get_number(rest)?);
        let mut catalog = Self {
            term,
            index,
            since: Some(get_number(rest).filter(|since| (1..=index).contains(since))?),
            plain_bytes: get_number(rest)?,
            cleaned: get_number(rest)?,
            changed: get_number(rest)?,
            next_id: get_number(rest)?,
            ..Self::EMPTY
        };
        let count = get_number(rest)?;
        for _ in 0..count & !HAS_PRODUCERS {
            let (id, name) = (get_number(rest)?, get_name(rest)?);
            let extent = Extent {
                cut: Cut::decode(rest)?,
                next_seq: get_number(rest)?,
                total_bytes: get_number(rest)?,
                greatest_ms: rest.try_get_u64_le().ok()?,
                retention: get_retention(rest)?,
            };
            let count = rest.try_get_u32_le().ok()?;
            let consumers = (0..count).map(|_| Some((get_name(rest)?, get_position(rest)?)));
            let consumers = consumers.collect::<Option<_>>()?;
            if catalog.get(id).is_some() || catalog.ids.contains_key(&name) {
                return None;
            }
            catalog.edit(Edit::Insert(id, Box::new(Stream { name, extent, consumers })));
        }
        if count & HAS_PRODUCERS != 0 {
            let next_seq = |name: &Name| Some(catalog.find(name.as_str())?.1.extent.next_seq);
            catalog.producers = Producers::decode(rest, next_seq)?;
        }
        catalog.check().is_ok().then_some(catalog)
    }
}
