//! The state of a topic that is copied from another cluster. Each of its partitions has a row:
//!
//! ```text
//!  new topic ── Begin ──► importing ── Finish ──► open
//!                         takes imported batches   takes the records of clients
//!                         no expiry, no passes     keeps its gaps and its final number
//! ```
//! An import keeps the offsets of the source. A *gap* is a range of numbers in which the source has
//! no records, and a *pass* is one compaction.
//!
//! # What must stay true
//! 1. All partitions of a topic are importing, or none.
//! 2. An importing stream takes only imported batches, and no other stream takes them.
//! 3. Each gap is before [`ImportInfo::gap_seq`]. Readers cross it as they cross the holes of an
//!    abort.

mod decisions;

use bytes::{Buf as _, BufMut as _};

use super::{Catalog, CatalogTable, Checked, Edit, Stream, Usage, Version, require};
use crate::format::{get_number, get_text, put_text};
use crate::{CaughtUp, DEFAULT_ID, ImportInfo, Name};

/// A change of a partition's import, as an entry states it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ImportChange {
    /// Makes it importing, with this [`ImportInfo::source`].
    Begin(Box<str>),
    /// Stores the importer's note on when the copy was last complete.
    CaughtUp(CaughtUp),
    Finish,
}

impl ImportChange {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Begin(source) => {
                out.put_u8(1);
                put_text(out, source);
            }
            Self::CaughtUp(caught_up) => {
                out.put_u8(2);
                out.put_u64_le(caught_up.time_ms);
                out.put_u64_le(caught_up.tombstone_ms);
            }
            Self::Finish => out.put_u8(3),
        }
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        Some(match rest.try_get_u8().ok()? {
            1 => Self::Begin(get_text(rest)?.into()),
            2 => Self::CaughtUp(get_caught_up(rest)?),
            3 => Self::Finish,
            _ => return None,
        })
    }
}

fn get_caught_up(rest: &mut &[u8]) -> Option<CaughtUp> {
    Some(CaughtUp { time_ms: get_number(rest)?, tombstone_ms: get_number(rest)? })
}

impl ImportInfo {
    /// Returns its size in an encoded catalog, with the id of the stream.
    pub(super) fn bytes(&self) -> usize {
        5 * 8 + 1 + self.source.len()
    }
}

impl Stream {
    pub(crate) fn is_importing(&self) -> bool {
        self.import.as_ref().is_some_and(|import| import.final_seq.is_none())
    }

    /// Returns [`ImportInfo::gap_seq`], or 0.
    pub(crate) fn gap_seq(&self) -> u64 {
        self.import.as_ref().map_or(0, |import| import.gap_seq)
    }

    /// Returns the number before which aborts or an import have left holes.
    pub(crate) fn holes_seq(&self) -> u64 {
        self.aborted_seq.max(self.gap_seq())
    }

    /// Returns whether it has never had records, or a transaction that could bring some.
    const fn is_unused(&self) -> bool {
        self.extent.next_seq == 1 && self.aborted_seq == 0 && self.import.is_none()
    }
}

impl Catalog {
    /// Returns the id of a stream that is being imported, and has reached a sequence number.
    pub fn importing_id(&self, name: &Name, seq: u64) -> Option<u64> {
        let (id, stream) = self.find(name.as_str())?;
        (stream.is_importing() && seq <= stream.extent.next_seq).then_some(id)
    }

    /// Returns the import of a stream, if it is imported or was.
    pub fn import_of(&self, name: &Name) -> Option<&ImportInfo> {
        self.find(name.as_str())?.1.import.as_deref()
    }

    /// Returns the next sequence number of the stream with an id.
    pub fn next_seq_of(&self, id: u64) -> Option<u64> {
        Some(self.get(id)?.extent.next_seq)
    }

    /// Returns the edit that changes the import of a stream, if that fits.
    pub(super) fn edit_for_import(id: u64, stream: &Stream, change: ImportChange) -> Checked<Edit> {
        let old = || {
            let import = stream.import.as_deref().filter(|_| stream.is_importing());
            import.cloned().ok_or("it changes an import that is not running")
        };
        let new = match change {
            ImportChange::Begin(source) => {
                let is_named = id != DEFAULT_ID && !stream.name.is_internal();
                require(is_named && stream.is_unused(), "it imports into a stream that is in use")?;
                ImportInfo { source, ..ImportInfo::default() }
            }
            ImportChange::CaughtUp(caught_up) => ImportInfo { caught_up, ..old()? },
            ImportChange::Finish => {
                ImportInfo { final_seq: Some(stream.extent.next_seq), ..old()? }
            }
        };
        Ok(Edit::Import(SetImport(id, Some(Box::new(new)))))
    }

    /// Applies the gap in a batch that was just appended to an importing stream. Returns the edit
    /// that takes it back.
    pub(crate) fn note_gap(&mut self, id: u64, gap_seq: u64) -> Edit {
        let old =
            self.get(id).and_then(|stream| stream.import.as_deref()).expect("it is importing");
        assert!(old.gap_seq < gap_seq, "the gap before {gap_seq} follows the earlier ones");
        let new = ImportInfo { gap_seq, ..old.clone() };
        self.edit(Edit::Import(SetImport(id, Some(Box::new(new)))))
    }
}

/// Sets the row of the stream with an id.
#[derive(Debug)]
pub(crate) struct SetImport(u64, Option<Box<ImportInfo>>);

fn rows(catalog: &Catalog) -> impl Iterator<Item = (u64, &Stream, &ImportInfo)> {
    catalog.by_id(0).filter_map(|(id, stream)| Some((id, stream, stream.import.as_deref()?)))
}

pub(super) struct ImportTable;

impl CatalogTable for ImportTable {
    type Edit = SetImport;

    fn edit(catalog: &mut Catalog, SetImport(id, new): SetImport) -> SetImport {
        SetImport(id, catalog.replace_part(id, |stream| &mut stream.import, new))
    }

    fn tag(&self) -> u8 {
        7
    }

    fn is_empty(&self, catalog: &Catalog) -> bool {
        rows(catalog).next().is_none()
    }

    fn encode(&self, catalog: &Catalog, out: &mut Vec<u8>) {
        for (id, _, ImportInfo { source, gap_seq, caught_up, final_seq }) in rows(catalog) {
            let CaughtUp { time_ms, tombstone_ms } = *caught_up;
            for number in [id, *gap_seq, time_ms, tombstone_ms, final_seq.unwrap_or(0)] {
                out.put_u64_le(number);
            }
            put_text(out, source);
        }
    }

    /// This section has no count, so `rest` must end with it.
    fn decode(&self, catalog: &mut Catalog, rest: &mut &[u8]) -> Option<()> {
        while !rest.is_empty() {
            let id = get_number(rest).filter(|id| catalog.get(*id).is_some())?;
            let gap_seq = get_number(rest)?;
            let caught_up = get_caught_up(rest)?;
            let final_seq = Some(get_number(rest)?).filter(|seq| *seq > 0);
            let source = get_text(rest)?;
            let row = ImportInfo { source: source.into(), gap_seq, caught_up, final_seq };
            Self::edit(catalog, SetImport(id, Some(Box::new(row))));
        }
        Some(())
    }

    fn check(&self, catalog: &Catalog) -> Checked {
        for (id, stream, import) in rows(catalog) {
            catalog.version().check(Version::Five)?;
            require(id != DEFAULT_ID && !stream.name.is_internal(), "such a stream has no import")?;
            require(import.gap_seq <= stream.extent.next_seq, "a gap is beyond the end")?;
            if stream.name.split().1 == 0 {
                let agrees = |id: &u64| catalog.streams[id].is_importing() == stream.is_importing();
                let all_agree = catalog.partitions(&stream.name).iter().all(agrees);
                require(all_agree, "only some partitions of a topic are importing")?;
            }
        }
        Ok(())
    }

    fn usage<'a>(&self, _: &'a Catalog) -> Option<&'a Usage> {
        None
    }

    fn forget_stream(&self, _: &Catalog, _: u64, _: &Stream) -> Vec<Edit> {
        Vec::new()
    }
}
