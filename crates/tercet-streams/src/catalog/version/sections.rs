//! The tables of a catalog as tagged sections, so that a new table needs no change of the layout:
//!
//! ```text
//!  tag (1 byte) │ length (4) │ the table's section │ the next higher tag …
//! ```
//! This is the layout from cluster version 5 on.

use bytes::{Buf as _, BufMut as _};

use super::layout::{get_sized, put_sized};
use crate::catalog::{Catalog, TABLES};

impl Catalog {
    /// Appends the sections of the tables that are not empty.
    pub(super) fn encode_sections(&self, out: &mut Vec<u8>) {
        let mut tables = TABLES;
        tables.sort_by_key(|table| table.tag());
        for table in tables.into_iter().filter(|table| !table.is_empty(self)) {
            out.put_u8(table.tag());
            put_sized(out, |out| table.encode(self, out));
        }
    }

    /// Fills the tables of an empty catalog. An unknown tag is an error, because a node that skipped a table would
    /// lose it with its next head.
    pub(super) fn decode_sections(&mut self, mut rest: &[u8]) -> Option<()> {
        let mut last_tag = 0;
        while let Ok(tag) = rest.try_get_u8() {
            let table = TABLES.into_iter().find(|table| table.tag() == tag && tag > last_tag)?;
            let mut section = get_sized(&mut rest)?;
            table.decode(self, &mut section).filter(|()| section.is_empty())?;
            last_tag = tag;
        }
        Some(())
    }
}
