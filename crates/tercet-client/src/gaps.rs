//! The two ways in which a read would be wrong without any damage, and the errors that it gets instead:
//! compaction has removed a tombstone ahead of it, or an open transaction hides records from it.

use crate::error::{ApiError, Reason};

impl ApiError {
    /// Checks that a reader which goes on at `position` has missed no tombstone. `known` is the highest `purged_seq`
    /// that it has seen, and `purged_seq` that of the next page. Tombstones that were gone before its earlier pages
    /// do not count: these pages lack the values of their keys, too.
    ///
    /// # Errors
    /// [`Reason::Trimmed`], for which [`Self::is_missed_tombstone`] is true.
    #[doc(hidden)]
    pub fn check_tombstones(
        stream: &str,
        position: u64,
        known: u64,
        purged_seq: u64,
    ) -> Result<(), Self> {
        if position <= 1 || purged_seq <= known.max(position) {
            return Ok(());
        }
        let why = format!(
            "stream {stream}: compaction has removed tombstones between record {position} and {}, which this reader \
             has not got, so it may hold keys that were deleted: drop what it has read, and begin again with the \
             first record",
            purged_seq - 1
        );
        Err(Self::new(Reason::Trimmed, why).with_stream(stream, None))
    }

    /// Returns whether a reader has missed a tombstone. Unlike a trim, that leaves no `first_seq` to go on at.
    pub fn is_missed_tombstone(&self) -> bool {
        self.reason == Reason::Trimmed && self.first_seq.is_none()
    }

    /// Returns whether an open transaction has held a read back until its deadline. `next_seq` is then the end
    /// that the read has waited for.
    pub fn is_behind_transaction(&self) -> bool {
        self.reason == Reason::Deadline && self.next_seq.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tombstone_that_goes_ahead_of_a_reader_is_missed() {
        for (position, known, purged_seq, is_missed) in [
            // The tombstone 5 has gone.
            (5, 0, 6, true),
            (6, 0, 6, false),
            (3, 6, 6, false),
            (3, 4, 6, true),
            (1, 0, 6, false),
            // A node that lags has an older number.
            (3, 6, 4, false),
        ] {
            let checked = ApiError::check_tombstones("t", position, known, purged_seq);
            let found = checked.is_err_and(|error| error.is_missed_tombstone());
            assert_eq!(found, is_missed, "{position}, {known}, {purged_seq}");
        }
    }
}
