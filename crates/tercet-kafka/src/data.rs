//! The types of the requests for records, and the fields that they share.

use std::time::Duration;

use tercet_streams::Isolation;

pub use crate::fetch_session::FetchSession;
pub use crate::requests::fetch::{Answers, Fetch, Fetched};
pub use crate::requests::list_offsets::{FoundOffset, Seek};
pub use crate::requests::produce::{Produce, Produced};
use crate::wire::Reader;

/// Returns a duration of so many milliseconds. A negative number counts as 0.
pub(crate) fn millis(count: i32) -> Duration {
    Duration::from_millis(count.try_into().unwrap_or(0))
}

/// Takes an isolation level, which exists from a version on.
pub(crate) fn decode_isolation(r: &mut Reader, since: i16) -> Option<Isolation> {
    let is_committed = r.since(since, Reader::bool)?;
    Some(if is_committed { Isolation::Committed } else { Isolation::Uncommitted })
}
