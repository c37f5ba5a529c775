//! Checks the requests of clients against the limits on values, requests and keys.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use ring::digest::{SHA256, digest};
use tercet_client::{ApiError, Reason};
use tercet_replica::{KEY_BYTES_MAX, RequestId, Submitted};

use crate::budget::{Budget, Reservation};
use crate::config::Limits;
use crate::metrics::Metrics;
use crate::node::{NodeHandle, Submit};

/// The memory that a request uses in addition to its values, in bytes.
const REQUEST_BYTES: usize = 256;

/// The limits on requests.
#[derive(Debug)]
pub(crate) struct Intake {
    pub(crate) limits: Limits,
    /// See [`crate::ServerOptions::unpack_json`].
    pub(crate) unpacks_json: bool,
    metrics: Arc<Metrics>,
}

impl Intake {
    pub(crate) const fn new(limits: Limits, metrics: Arc<Metrics>) -> Self {
        Self { limits, unpacks_json: false, metrics }
    }

    /// Returns the size of the largest message in any protocol, including the framing of its
    /// values.
    pub(crate) fn message_bytes_max(&self) -> usize {
        self.limits.message_bytes_max()
    }

    /// Returns the deadline of a request that arrived at `begun`. `asked` is the timeout that the
    /// client gave, if it gave one. A request may take an hour at most.
    pub(crate) fn deadline(&self, begun: Instant, asked: Option<Duration>) -> Instant {
        begun + asked.unwrap_or(self.limits.deadline_default).min(Duration::from_secs(3600))
    }

    /// Checks records against the limits. Returns the sum of their lengths in bytes.
    fn check(&self, records: &[Bytes]) -> Result<usize, ApiError> {
        let Limits { value_bytes_max, request_bytes_max, request_records_max, .. } = self.limits;
        if records.len() > request_records_max {
            let why = format!(
                "{} records in one request; {request_records_max} are allowed",
                records.len()
            );
            return Err(ApiError::new(Reason::TooLarge, why));
        }
        if let Some(value) = records.iter().find(|value| value.len() > value_bytes_max) {
            let why = format!("a value of {} bytes; {value_bytes_max} are allowed", value.len());
            return Err(ApiError::new(Reason::TooLarge, why));
        }
        let bytes: usize = records.iter().map(Bytes::len).sum();
        if bytes > request_bytes_max {
            let why = format!("a request of {bytes} bytes; {request_bytes_max} are allowed");
            return Err(ApiError::new(Reason::TooLarge, why));
        }
        Ok(bytes)
    }

    /// Checks records against the limits, and reserves room for them until the result is dropped.
    ///
    /// # Errors
    /// `TOO_LARGE` if a limit is exceeded, `OVERLOADED` if the budget has no room.
    pub(crate) fn take(&self, budget: &Budget, records: &[Bytes]) -> Result<Reservation, ApiError> {
        budget.take(self.check(records)? + REQUEST_BYTES)
    }

    /// Checks a submit that arrived at `begun`, and carries it out.
    pub(crate) async fn submit(
        &self,
        node: &NodeHandle,
        submit: Submit,
        begun: Instant,
    ) -> Result<Submitted, ApiError> {
        if submit.records.is_empty() {
            return Err(ApiError::new(Reason::Invalid, "a submit has one record at least"));
        }
        let mut taken = Some(self.take(&node.budget, &submit.records)?);
        let result = crate::submit::run(node, submit, begun, &mut taken).await;
        self.metrics.observe_submit(begun.elapsed());
        result
    }
}

/// Returns the name of a request with this key.
///
/// # Errors
/// `INVALID` if the key is empty or too long.
pub(crate) fn key(key: &str) -> Result<RequestId, ApiError> {
    // The quotes of HTTP's syntax do not count, though they are stored if there is room for them.
    let bare = key.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let key = bare.filter(|bare| bare.is_empty() || key.len() > KEY_BYTES_MAX).unwrap_or(key);
    let length = key.chars().count();
    if !(1..=KEY_BYTES_MAX).contains(&length) {
        let why = format!("a key has 1 to {KEY_BYTES_MAX} characters; this one has {length}");
        return Err(ApiError::new(Reason::Invalid, why));
    }
    // An entry has room for as many bytes, so a key of wider characters is stored as its hash.
    let hash = || BASE64_STANDARD.encode(digest(&SHA256, key.as_bytes()));
    let stored = if key.len() > KEY_BYTES_MAX { &format!("sha256:{}", hash()) } else { key };
    RequestId::from_key(stored).map_err(|why| ApiError::new(Reason::Invalid, why))
}

#[cfg(test)]
mod tests {
    use tercet_client::Outcome;

    use super::*;

    #[test]
    fn a_key_is_counted_in_characters() {
        assert_eq!(key("müller-1").ok(), RequestId::from_key("müller-1").ok());
        let long = |last: char| key(&format!("{}{last}", "ü".repeat(63))).unwrap();
        assert!(long('a') == long('a') && long('a') != long('b'));
        assert_eq!(key(&format!("\"{:64}\"", 1)).unwrap(), key(&format!("{:64}", 1)).unwrap());
        assert!(key("").is_err() && key("\"\"").is_err() && key(&"k".repeat(65)).is_err());
    }

    #[test]
    fn limits_hold_to_the_byte() {
        let limits = Limits {
            value_bytes_max: 10,
            request_bytes_max: 15,
            request_records_max: 3,
            ..Limits::default()
        };
        let intake = Intake::new(limits, Arc::default());
        let values =
            |sizes: &[usize]| sizes.iter().map(|n| Bytes::from(vec![b'x'; *n])).collect::<Vec<_>>();
        assert_eq!(intake.check(&values(&[10])).unwrap(), 10);
        assert_eq!(intake.check(&values(&[0, 5, 10])).unwrap(), 15);
        for (sizes, reason) in [
            (vec![11], Reason::TooLarge),
            (vec![8, 8], Reason::TooLarge),
            (vec![0, 0, 0, 0], Reason::TooLarge),
        ] {
            let error = intake.check(&values(&sizes)).unwrap_err();
            assert_eq!((error.reason, error.outcome), (reason, Outcome::NotAppended));
        }
    }
}
