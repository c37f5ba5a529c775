//! Lets a linearizable read wait for the open transactions that hide acknowledged records from it.
//!
//! ```text
//!   seq   1 2 │ 3 4 5 │       3 belongs to an open transaction; 4 and 5 are acknowledged
//!             ▲       ▲
//!          stable    next
//! ```
//! Readers see only what lies before the *stable end*, where the oldest open transaction begins.
//! But an answer that ended at 3 would be stale. So the read notes `next` at its barrier, and waits
//! until the stable end is there. Transactions that begin meanwhile lie after that, so a busy
//! producer cannot keep it waiting.

use std::time::{Duration, Instant};

use tercet_client::{ApiError, Outcome, Reason};

use crate::command::{ReadSource, of_stream};
use crate::service::handle::LEAST_TIME;
use crate::service::{Mode, NodeHandle};

/// The wait ends this long before the deadline, so that the client learns the cause before it gives
/// up.
const ANSWER_TIME: Duration = Duration::from_millis(100);

impl NodeHandle {
    /// Waits until no record before `end_seq` belongs to an open transaction, or the stream is
    /// gone.
    ///
    /// # Errors
    /// `DEADLINE` with `next_seq`, by which clients tell it from a node that does not answer.
    pub(super) async fn await_stable(
        &self,
        source: &ReadSource,
        end_seq: u64,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let give_up_at = deadline.checked_sub(ANSWER_TIME).unwrap_or(deadline);
        loop {
            let found = self.bounds(vec![source.name.clone()], Mode::local().deadline).await?;
            let found = found.into_iter().flatten().find(|part| Some(part.stream_id) == source.id);
            // The read that follows says what has become of the stream.
            let Some(mut bounds) = found else { return Ok(()) };
            let stable_seq = bounds.ends.stable_seq();
            if stable_seq >= end_seq {
                return Ok(());
            }
            if Instant::now() >= give_up_at {
                return Err(held_back(source, stable_seq, end_seq));
            }
            let stable = async {
                let is_closed =
                    bounds.changes.wait_for(|ends| ends.stable_seq() >= end_seq).await.is_err();
                // The stream should be gone. If it is not, this loop must not spin.
                if is_closed {
                    tokio::time::sleep(LEAST_TIME).await;
                }
            };
            // The first branch completes if this node may no longer serve the reader.
            tokio::select! {
                error = self.until(Self::check_reader) => return Err(error),
                _ = tokio::time::timeout_at(give_up_at.into(), stable) => {}
            }
        }
    }
}

fn held_back(source: &ReadSource, stable_seq: u64, end_seq: u64) -> ApiError {
    let why = format!(
        "an open transaction has hidden the records from {stable_seq} on until the deadline: try again, or see \
         tercet transactions. A local read (--local, consistency=local) gets those before it"
    );
    let mut error = ApiError::new(Reason::Deadline, why).with_outcome(Outcome::NotAppended);
    error.next_seq = Some(end_seq);
    of_stream(&source.name, error)
}
