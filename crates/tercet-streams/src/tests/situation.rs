//! A leader's log as plain data, from which the tests make views.

use tercet_wal::SegmentEnd;

use super::*;
use crate::cuts::LogHeaders;
use crate::leader::account::Sizes;
use crate::leader::view::LeaderView;

/// The length of a segment. Each holds one entry.
pub(super) const SEGMENT: u64 = 10_000;

/// What makes a row of a table special.
pub(super) type Tweak<'a> = &'a dyn Fn(&mut Situation);

/// A log that is applied, and whose last segment is empty. Entry `n` has the log time `n`.
pub(super) struct Situation {
    pub(super) catalog: Catalog,
    pub(super) entries: Vec<Entry>,
    pub(super) corrupt: Vec<u64>,
    pub(super) node: NodeView,
    pub(super) first_index: u64,
    pub(super) spare: u64,
    pub(super) has_room: bool,
}

impl Situation {
    /// Returns a healthy cluster with much space.
    pub(super) fn new(catalog: Catalog, entries: Vec<Entry>) -> Self {
        let log_ms = entries.len() as u64;
        let node = NodeView { slowest: u64::MAX, knows_head: true, log_ms, ..NodeView::default() };
        Self {
            catalog,
            entries,
            corrupt: Vec::new(),
            node,
            first_index: 1,
            spare: u64::MAX,
            has_room: true,
        }
    }

    pub(super) fn view(&self) -> LeaderView<'_> {
        let last = self.last_index();
        let files = (last + 1) * SEGMENT;
        let end = |index| SegmentEnd { index, bytes_after: files - index * SEGMENT };
        let (used, spare) = (last * SEGMENT, self.spare);
        LeaderView {
            node: self.node,
            catalog: &self.catalog,
            log: self,
            sizes: Sizes {
                files,
                used,
                occupied: files,
                room: spare,
                segment: SEGMENT,
                spare,
                head: 100,
                ..Sizes::default()
            },
            segments: (1..=last).map(end).collect(),
            corrupt: self.corrupt.clone(),
            has_room: self.has_room,
        }
    }
}

impl LogHeaders for Situation {
    fn first_index(&self) -> u64 {
        self.first_index
    }

    fn last_index(&self) -> u64 {
        self.entries.len() as u64
    }

    fn is_corrupt(&self, index: u64) -> bool {
        self.corrupt.contains(&index)
    }

    fn header(&self, index: u64) -> Option<EntryHeader> {
        self.entries.iter().map(|entry| entry.header).find(|header| header.index == index)
    }

    fn index_of_record(&self, seq: u64) -> Option<u64> {
        self.entries.iter().rfind(|entry| entry.header.first_seq <= seq).map(|it| it.header.index)
    }
}
