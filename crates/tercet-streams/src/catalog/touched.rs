//! The streams whose ends or jobs may have changed. So a commit wakes their readers, and costs
//! nothing for the others.

use super::transactions::TransactionEdit;
use super::{Edit, RowEdit, StreamEdit};

/// The most ids that are listed. Beyond that, the readers of all streams are checked.
const IDS_MAX: usize = 8192;

/// The result of [`Streams::take_touched`](crate::Streams::take_touched).
#[derive(Debug)]
pub enum Touched {
    /// The streams with these ids. An id may occur several times.
    Only(Vec<u64>),
    /// Any stream.
    All,
}

impl Touched {
    /// Notes a change, by the edit that would take it back.
    pub(super) fn note(&mut self, inverse: &Edit) {
        let Self::Only(ids) = self else { return };
        match inverse {
            _ if ids.len() > IDS_MAX => *self = Self::All,
            Edit::All(edits) => edits.iter().for_each(|edit| self.note(edit)),
            Edit::Stream(StreamEdit::Extent(id, _) | StreamEdit::Insert(id, _)) => ids.push(*id),
            Edit::Queue(edit) => ids.extend(edit.streams()),
            Edit::Transaction(TransactionEdit::Row(_, edit)) => {
                // The end of a transaction lets readers go on in each stream that it has written
                // to.
                if let RowEdit::Whole(Some(before)) = &**edit {
                    ids.extend(before.written().map(|(id, _)| id));
                }
            }
            Edit::Stream(_)
            | Edit::Transaction(_)
            | Edit::Compaction(_)
            | Edit::Consumer(_)
            | Edit::Producer(_)
            | Edit::Import(_)
            | Edit::Upgrade(_)
            | Edit::Extend(_) => {}
        }
    }
}
