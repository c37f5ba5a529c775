//! Where in the log each topic was created. A repeated request gets its first answer again, which
//! names an entry and no stream. This table tells whether the records of that entry went into the
//! topic that has the name today:
//!
//! ```text
//!  entry 12 appends to orders     entry 15 deletes it     entry 16 creates it, after 15
//!  a retry of entry 12 is for an older topic, and one of entry 16 or 17 is not
//! ```
//! Partitions are deleted only with their topic, so partition 0 has the row for all of them.

use bytes::BufMut as _;

use super::streams::StreamTable;
use super::{Catalog, CatalogTable, Checked, Edit, Feature, Stream, StreamEdit, Usage, require};
use crate::format::get_number;
use crate::{Name, StreamRefusal};

/// The size of a row in an encoded catalog.
pub(super) const CREATION_BYTES: usize = 16;

impl Catalog {
    /// Checks that the topic of a stream is the one that had its name at the entry `index`. A topic
    /// that is older than cluster version 6 passes.
    pub(crate) fn check_exists_since(
        &self,
        stream: &Name,
        index: u64,
    ) -> Result<(), StreamRefusal> {
        let (topic, _) = stream.split();
        match self.find(topic) {
            None => Err(StreamRefusal::NotFound),
            Some((_, topic)) if index <= topic.created_after => Err(StreamRefusal::Recreated),
            Some(_) => Ok(()),
        }
    }

    /// Returns the edit that says after which entry a topic was created, if that fits.
    pub(super) fn edit_for_created_after(
        &self,
        id: u64,
        stream: &Stream,
        index: u64,
    ) -> Checked<Edit> {
        require(stream.created_after == 0, "it creates a stream again")?;
        require(index <= self.index, "its stream is created after a later entry")?;
        Ok(Edit::Stream(StreamEdit::CreatedAfter(id, index)))
    }
}

pub(super) struct CreationTable;

/// Returns the id of each topic that has a row, with the last entry before it.
fn rows(catalog: &Catalog) -> impl Iterator<Item = (u64, u64)> {
    let all = catalog.by_id(0).map(|(id, stream)| (id, stream.created_after));
    all.filter(|(_, index)| *index > 0)
}

impl CatalogTable for CreationTable {
    type Edit = StreamEdit;

    fn edit(catalog: &mut Catalog, edit: StreamEdit) -> StreamEdit {
        StreamTable::edit(catalog, edit)
    }

    fn tag(&self) -> u8 {
        8
    }

    fn is_empty(&self, catalog: &Catalog) -> bool {
        rows(catalog).next().is_none()
    }

    fn encode(&self, catalog: &Catalog, out: &mut Vec<u8>) {
        for (id, index) in rows(catalog) {
            out.put_u64_le(id);
            out.put_u64_le(index);
        }
    }

    /// This section has no count, so `rest` must end with it.
    fn decode(&self, catalog: &mut Catalog, rest: &mut &[u8]) -> Option<()> {
        while !rest.is_empty() {
            let id = get_number(rest)?;
            let index = get_number(rest)?;
            let edit = catalog.edit_for_created_after(id, catalog.get(id)?, index).ok()?;
            catalog.edit(edit);
        }
        Some(())
    }

    fn check(&self, catalog: &Catalog) -> Checked {
        for (_, index) in rows(catalog) {
            catalog.version().check(Feature::Creations.since())?;
            require(index <= catalog.index, "a stream is created after a later entry")?;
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
