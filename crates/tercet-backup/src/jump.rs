//! The moments that a backup cannot restore, because the cluster had cleaned their entries away.

use std::fmt;

use tercet_text::show_time;
use tercet_wal::EntryHeader;

use crate::Stamp;

/// A part of the history of a log with streams, of which a backup has only the result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Jump {
    /// The time of the last request before it, in milliseconds since 1970.
    pub before_ms: Option<u64>,
    /// The first time after it with which a restore can end. Without one, only the whole backup is restored.
    pub after_ms: Option<u64>,
    /// The first record of `default` that belongs to it.
    pub(crate) first_seq: u64,
    /// The first entry after it with which a restore can end.
    pub(crate) whole_index: u64,
}

impl Jump {
    /// Records a request after a head. If the head's catalog has seen it, the log cannot end earlier.
    pub(crate) fn note(&mut self, stamp: Stamp, head: &EntryHeader) {
        if stamp.index <= self.whole_index {
            self.after_ms = Some(stamp.time_ms);
        }
        self.after_ms.get_or_insert_with(|| stamp.time_after(head));
    }
}

impl fmt::Display for Jump {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let after = self.before_ms.map(|time| format!("after {}", show_time(time)));
        let before = self.after_ms.map(|time| format!("before {}", show_time(time)));
        let bounds: Vec<String> = after.into_iter().chain(before).collect();
        let which =
            if bounds.is_empty() { "before its end".to_owned() } else { bounds.join(" and ") };
        write!(
            f,
            "cannot restore a moment {which}, because the cluster had cleaned that part of its log"
        )
    }
}
