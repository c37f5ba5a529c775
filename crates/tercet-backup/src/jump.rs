//! The moments that a backup cannot restore, because the cluster had cleaned their entries away.

use std::fmt;

use tercet_text::show_time;

/// A part of the history of a log with streams, of which a backup has only the result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Jump {
    /// The time of the last request before it, in milliseconds since 1970.
    pub before_ms: Option<u64>,
    /// The first time after it with which a restore can end. Without one, only the whole backup is restored.
    pub after_ms: Option<u64>,
    /// The first record of `default` that belongs to it.
    pub(crate) first_seq: u64,
}

impl Jump {
    /// Records the time of an entry after the head. `is_before_catalog` is whether the head's catalog has
    /// seen that entry, so that the log cannot end earlier.
    pub(crate) const fn note(&mut self, time_ms: u64, is_before_catalog: bool) {
        if is_before_catalog || self.after_ms.is_none() {
            self.after_ms = Some(time_ms);
        }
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
