//! Checks the requests of clients against the limits on values, requests and keys, and reserves their
//! memory: before they arrive, before they are decoded, and until they are committed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use ring::digest::{SHA256, digest};
use tercet_client::{ApiError, Reason};
use tercet_replica::{KEY_BYTES_MAX, NewRecord, Operation, RequestId, Submitted};
use tokio::sync::Semaphore;

use super::Context;
use super::connection::WaitSlot;
use crate::budget::{self, Budget, Reservation, SMALL_BYTES};
use crate::config::Limits;
use crate::metrics::Metrics;
use crate::node::{NodeHandle, Proposal};
use crate::operations::of_stream;

/// The memory that a request uses in addition to its values, in bytes.
const REQUEST_BYTES: usize = 256;
/// The most bytes that an operation, a record and a header add to their content in a frame or an entry.
const FRAMING_BYTES: (usize, usize, usize) = (1024, 32, 8);
/// The most bytes of operations with their framing. They then fit into a frame, whatever the limits are.
const FRAMED_BYTES_MAX: usize = 15 << 20;
/// The memory of a value of a submit, without its bytes. A request is kept for retries while the driver has
/// a copy.
const VALUE_BYTES: usize = 2 * size_of::<Bytes>();
/// The same for a record of an operation, with its framing. A header takes less, while it is decoded.
const PART_BYTES: usize = 256;
/// The most requests over HTTP/2 that wait to arrive. Each has up to a window of bytes in memory.
const WAITING_STREAMS_MAX: usize = 64;

/// The limits on requests.
#[derive(Debug)]
pub(crate) struct Intake {
    pub(crate) limits: Limits,
    /// See [`crate::ServerOptions::unpack_json`].
    pub(crate) unpacks_json: bool,
    metrics: Arc<Metrics>,
    waiting_streams: Semaphore,
}

/// Returns the memory of a submit with so many bytes and values.
pub(super) const fn memory_of_values(bytes: usize, values: usize) -> usize {
    REQUEST_BYTES + bytes + values * VALUE_BYTES
}

/// Returns the memory of a request with so many bytes, operations, and records and headers in these.
pub(super) const fn memory_of_operations(bytes: usize, operations: usize, parts: usize) -> usize {
    REQUEST_BYTES + bytes + operations * FRAMING_BYTES.0 + parts * PART_BYTES
}

/// Refuses a body or a message for its length.
pub(super) fn too_large(what: &str, bytes_max: usize) -> ApiError {
    let why =
        format!("{what} is larger than {bytes_max} bytes: send less, or raise limits.request");
    ApiError::new(Reason::TooLarge, why)
}

impl Context {
    /// Reserves memory for a body or a message that is about to arrive. A large one waits for its turn.
    ///
    /// # Errors
    /// `OVERLOADED` after the timeout, or if there is no room and the request cannot wait.
    pub(super) async fn admit(
        &self,
        bytes: usize,
        timeout: Option<Duration>,
    ) -> Result<Reservation, ApiError> {
        let budget = &self.node.budget;
        if bytes <= SMALL_BYTES {
            return budget.take(bytes);
        }
        let slots = self.wait_slot.as_ref().map(|WaitSlot(slot)| {
            slot.try_acquire().and_then(|own| Ok((own, self.intake.waiting_streams.try_acquire()?)))
        });
        let Ok(_slots) = slots.transpose() else { return budget.take(bytes) };
        // Boxed, because this case would make the future of every request larger.
        Box::pin(budget::within(timeout, budget.reserve(bytes))).await
    }
}

impl Intake {
    pub(crate) const fn new(limits: Limits, metrics: Arc<Metrics>) -> Self {
        let waiting_streams = Semaphore::const_new(WAITING_STREAMS_MAX);
        Self { limits, unpacks_json: false, metrics, waiting_streams }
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
        let mut total = (0, 0);
        self.add(&mut total, "value", records.iter().map(Bytes::len))?;
        Ok(total.1)
    }

    /// Checks operations against the limits. Returns their size with their framing, in bytes.
    pub(super) fn check_operations(&self, operations: &[Operation]) -> Result<usize, ApiError> {
        let (of_operation, of_record, of_header) = FRAMING_BYTES;
        let (mut total, mut framing) = ((0, 0), 0);
        for operation in operations {
            let (records, name) =
                (operation.records(), |error| of_stream(&operation.stream, error));
            self.add(&mut total, "record", records.iter().map(NewRecord::bytes)).map_err(name)?;
            let framed = |record: &NewRecord| of_record + of_header * record.headers.count();
            framing += of_operation + records.iter().map(framed).sum::<usize>();
            if total.1 + framing > FRAMED_BYTES_MAX {
                let why = format!(
                    "with its framing, the request exceeds {FRAMED_BYTES_MAX} bytes: send less"
                );
                return Err(name(ApiError::new(Reason::TooLarge, why)));
            }
        }
        Ok(total.1 + framing)
    }

    /// Checks the number of records in a request.
    pub(super) fn check_count(&self, count: usize) -> Result<(), ApiError> {
        let allowed = self.limits.request_records_max;
        if count > allowed {
            let why = format!("{count} records in one request; {allowed} are allowed");
            return Err(ApiError::new(Reason::TooLarge, why));
        }
        Ok(())
    }

    /// Adds records of these sizes to the count and the bytes of a request, within the limits.
    fn add(
        &self,
        (count, bytes): &mut (usize, usize),
        kind: &str,
        sizes: impl ExactSizeIterator<Item = usize>,
    ) -> Result<(), ApiError> {
        let Limits { value_bytes_max, request_bytes_max, .. } = self.limits;
        let too_large = |why: String| Err(ApiError::new(Reason::TooLarge, why));
        *count += sizes.len();
        self.check_count(*count)?;
        for size in sizes {
            if size > value_bytes_max {
                return too_large(format!(
                    "a {kind} of {size} bytes; {value_bytes_max} are allowed"
                ));
            }
            *bytes += size;
        }
        if *bytes > request_bytes_max {
            return too_large(format!(
                "a request of {bytes} bytes; {request_bytes_max} are allowed"
            ));
        }
        Ok(())
    }

    /// Checks a forwarded submit against the limits, and reserves room for its entry.
    ///
    /// # Errors
    /// `TOO_LARGE` if a limit is exceeded, `OVERLOADED` if the budget has no room.
    pub(crate) fn take(&self, budget: &Budget, submit: &Proposal) -> Result<Reservation, ApiError> {
        let bytes = self.check(&submit.records)? + self.check_operations(&submit.operations)?;
        budget.take(bytes + REQUEST_BYTES)
    }

    /// Checks a submit against the limits, and returns its memory.
    fn memory_of(
        &self,
        Proposal { records, operations, .. }: &Proposal,
    ) -> Result<usize, ApiError> {
        if operations.is_empty() {
            return Ok(memory_of_values(self.check(records)?, records.len()));
        }
        let bytes = self.check_operations(operations)?;
        let records: usize = operations.iter().map(|operation| operation.records().len()).sum();
        // The framing is in `bytes` already.
        Ok(REQUEST_BYTES + bytes + records * (PART_BYTES - FRAMING_BYTES.1))
    }

    /// Checks a submit that arrived at `begun`, and carries it out.
    pub(crate) async fn submit(
        &self,
        node: &NodeHandle,
        submit: Proposal,
        begun: Instant,
    ) -> Result<Submitted, ApiError> {
        self.submit_reserved(node, submit, node.budget.nothing(), begun).await
    }

    /// Does the same with the memory in which the submit was decoded.
    pub(crate) async fn submit_reserved(
        &self,
        node: &NodeHandle,
        submit: Proposal,
        mut taken: Reservation,
        begun: Instant,
    ) -> Result<Submitted, ApiError> {
        if submit.records.is_empty() && submit.operations.is_empty() {
            return Err(ApiError::new(Reason::Invalid, "a submit has one record at least"));
        }
        taken.resize(self.memory_of(&submit)?)?;
        let result = crate::submit::run(node, submit, begun, &mut Some(taken)).await;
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
    use tercet_replica::{Action, ClientName, Header};

    use super::*;

    #[test]
    fn a_key_is_counted_in_characters() {
        assert_eq!(key("müller-1").ok(), RequestId::from_key("müller-1").ok());
        let long = |last: char| key(&format!("{}{last}", "ü".repeat(63))).unwrap();
        assert!(long('a') == long('a') && long('a') != long('b'));
        assert_eq!(key(&format!("\"{:64}\"", 1)).unwrap(), key(&format!("{:64}", 1)).unwrap());
        assert!(key("").is_err() && key("\"\"").is_err() && key(&"k".repeat(65)).is_err());
    }

    fn append(stream: &str, records: Vec<NewRecord>) -> Operation {
        Operation::new(stream.parse().unwrap(), Action::Append { records, expect_next: None })
    }

    #[test]
    fn keys_and_headers_count_and_the_stream_is_named() {
        let limits = Limits {
            value_bytes_max: 12,
            request_bytes_max: 20,
            request_records_max: 3,
            ..Limits::default()
        };
        let intake = Intake::new(limits, Arc::default());
        let record = |key_bytes| NewRecord {
            key: Some(vec![0; key_bytes].into()),
            headers: vec![Header { name: "h".to_owned(), value: None }].into(),
            ..NewRecord::from(Bytes::from_static(b"v"))
        };
        let check = |b| intake.check_operations(&[append("a", vec![record(0)]), append("b", b)]);
        assert!(check(vec![record(0), NewRecord::default()]).is_ok());
        for (records, says) in [
            (vec![record(3)], "stream b: a record of 13 bytes"),
            (vec![record(1)], "stream b: a request of 21 bytes"),
            (vec![NewRecord::default(); 3], "stream b: 4 records"),
        ] {
            let error = check(records).unwrap_err();
            assert_eq!((error.reason, error.stream()), (Reason::TooLarge, Some("b")));
            assert!(error.message.starts_with(says), "{error}");
        }
    }

    /// A node must be able to forward every request that it accepts.
    #[test]
    fn the_framing_is_not_underestimated() {
        let intake = Intake::new(Limits::default(), Arc::default());
        let long = || Some(Bytes::from(vec![0; 20_000]));
        let headers = vec![Header { name: "h".repeat(20_000), value: long() }; 20].into();
        let record = NewRecord { value: long(), key: long(), headers, time_ms: Some(u64::MAX) };
        let small =
            NewRecord { time_ms: Some(u64::MAX), key: Some(Bytes::new()), ..Bytes::new().into() };
        let name = "n".repeat(249);
        let (next_seq, expect_seq, note) = (Some(u64::MAX), Some(u64::MAX), "n".repeat(255));
        let position =
            Action::Position { consumer: name.parse().unwrap(), next_seq, expect_seq, note };
        for operation in [
            append(&name, vec![record; 9]),
            append(&name, vec![small; 10_000]),
            Operation::new(name.parse().unwrap(), position),
        ] {
            let (operations, request) = (vec![operation], Some(RequestId::from(1)));
            let submit = Proposal { operations, request, ..Proposal::empty(Instant::now()) };
            let wire = crate::forward::encode_submit(1, &ClientName::ANONYMOUS, &submit);
            assert!(
                prost::Message::encoded_len(&wire)
                    <= intake.check_operations(&submit.operations).unwrap()
            );
        }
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
