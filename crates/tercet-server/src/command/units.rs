//! Refuses a bare number that deletes records, and looks as if its sender meant another unit: an age of 3600
//! milliseconds, or a limit of 500 bytes. A sender that means it says so with `exact_units`.

use tercet_client::ApiError;
use tercet_replica::{Action, Operation, TrimTo};
use tercet_text::suspect_age_millis;

use super::steps::millis;
use super::{invalid, of_stream};

/// Checks the limits and ages of a request.
pub(crate) fn check(operations: &[Operation], exact_units: bool) -> Result<(), ApiError> {
    for Operation { stream, action, .. } in operations.iter().filter(|_| !exact_units) {
        if let Some(why) = suspects(action).next() {
            return Err(of_stream(stream, doubtful(&why)));
        }
    }
    Ok(())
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
    let bytes = bytes.filter(|bytes| (1..1_000_000).contains(bytes));
    age.into_iter().chain(bytes.map(|bytes| format!("the limit of size is only {bytes} bytes")))
}
