//! Refuses a bare number that looks as if its sender meant another unit: an age of 3600
//! milliseconds, a record from January 1970, or a limit of 500 bytes. A sender that means it says
//! so with `exact_units`.

use tercet_client::{ApiError, v1};
use tercet_streams::{Action, Operation, TrimTo};
use tercet_text::{suspect_age_millis, suspect_millis};

use super::steps::millis;
use super::{invalid, of_stream};
/// A limit of size below this many bytes was probably meant in a larger unit.
const PLAUSIBLE_BYTES_MIN: u64 = 1_000_000;

/// Checks the limits, the ages and the times of the records in a request.
pub(crate) fn check(operations: &[Operation], exact_units: bool) -> Result<(), ApiError> {
    if exact_units {
        return Ok(());
    }
    for operation in operations {
        let suspect = suspects(&operation.action).next().or_else(|| suspect_time(operation));
        if let Some(why) = suspect {
            return Err(of_stream(&operation.stream, doubtful(&why)));
        }
    }
    Ok(())
}

/// Checks how long a compaction keeps tombstones and new records.
pub(crate) fn check_compaction(request: &v1::ChangeStreamRequest) -> Result<(), ApiError> {
    if request.exact_units {
        return Ok(());
    }
    let Some(compaction) = request.compaction else { return Ok(()) };
    let fields = [
        ("tombstone_retention_ms", compaction.tombstone_retention_ms),
        ("min_lag_ms", compaction.min_lag_ms),
    ];
    for (field, age_ms) in fields {
        if let Some(why) = age_ms.and_then(suspect_age_millis) {
            return Err(doubtful(&format!("{field}: {why}")));
        }
    }
    Ok(())
}

fn suspect_time(operation: &Operation) -> Option<String> {
    let why = operation.records().iter().find_map(|record| suspect_millis(record.time_ms?))?;
    Some(format!("time_ms: {why}"))
}

/// Returns the refusal of such a number.
pub(crate) fn doubtful(why: &str) -> ApiError {
    invalid(format!("{why}. If the number is meant as it is, set exact_units in the request"))
}

/// Says why, for each limit and age of an action that probably has another unit.
pub(crate) fn suspects(action: &Action) -> impl Iterator<Item = String> {
    let (age, bytes) = match action {
        Action::Create(limits)
        | Action::CreateWith(limits, _)
        | Action::Configure(limits)
        | Action::Partition { create: Some(limits), .. } => (limits.age, limits.bytes),
        Action::Trim(TrimTo::OlderThan(age)) => (Some(*age), None),
        Action::Append { .. }
        | Action::Produce { .. }
        | Action::Commit { .. }
        | Action::Settings(_)
        | Action::Compact
        | Action::RequireIdle { .. }
        | Action::GroupSettings(..)
        | Action::Queue(..)
        | Action::Import(_)
        | Action::Position { .. }
        | Action::Trim(_)
        | Action::Partition { .. }
        | Action::Delete => (None, None),
    };
    let age =
        age.and_then(|age| suspect_age_millis(millis(age))).map(|why| format!("the age {why}"));
    let bytes = bytes.filter(|bytes| (1..PLAUSIBLE_BYTES_MIN).contains(bytes));
    age.into_iter().chain(bytes.map(|bytes| format!("the limit of size is only {bytes} bytes")))
}
