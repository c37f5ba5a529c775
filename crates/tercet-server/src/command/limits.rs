//! Checks a [`Request`] against the configured limits, and says how much memory it takes. The
//! service checks the requests of clients with it, and the driver those that peers forward.
//!
//! *Framing* is what an encoding adds to the content, such as lengths and names. A *plain* request
//! only appends bare values to the stream `default`, and takes less memory than others.

use tercet_client::{ApiError, Reason};
use tercet_replica::Request;
use tercet_streams::format::plain;
use tercet_streams::{NewRecord, OPERATIONS_MAX, Operation, RecordBatch};

use super::of_stream;
use crate::budget::{Budget, Reservation};
use crate::config::Limits;

/// The memory that a request uses in addition to its values, in bytes.
const REQUEST_BYTES: usize = 256;

/// The most bytes that an operation adds to its content in a frame or an entry.
const OPERATION_FRAMING: usize = 1024;
/// The same for a record.
const RECORD_FRAMING: usize = 32;
/// The same for a header.
const HEADER_FRAMING: usize = 8;

/// The most bytes of operations with their framing. They then fit into a frame, whatever the limits
/// are.
const FRAMED_BYTES_MAX: usize = 15 << 20;

/// The memory of a value of a submit, without its bytes.
const VALUE_BYTES: usize = size_of::<NewRecord>();
/// The same for a record of an operation, with its framing. A header takes less, while it is
/// decoded.
const PART_BYTES: usize = 256;

/// Returns the memory of a submit with so many bytes and values.
pub(crate) const fn memory_of_values(bytes: usize, values: usize) -> usize {
    REQUEST_BYTES + bytes + values * VALUE_BYTES
}

/// Returns the memory of a request with so many bytes, operations, and records and headers in
/// these.
pub(crate) const fn memory_of_operations(bytes: usize, operations: usize, parts: usize) -> usize {
    REQUEST_BYTES + bytes + operations * OPERATION_FRAMING + parts * PART_BYTES
}

fn check_framed(bytes: usize) -> Result<(), ApiError> {
    if bytes > FRAMED_BYTES_MAX {
        let why =
            format!("with its framing, the request exceeds {FRAMED_BYTES_MAX} bytes: send less");
        return Err(ApiError::new(Reason::TooLarge, why));
    }
    Ok(())
}

/// Checks the number of operations in a request. Clients know them as its parts.
pub(super) fn check_parts(count: usize) -> Result<(), ApiError> {
    if count > OPERATIONS_MAX {
        let why = format!(
            "{count} appends, positions, trims and acknowledgements in one request; {OPERATIONS_MAX} are \
             allowed together: split it"
        );
        return Err(ApiError::new(Reason::TooLarge, why));
    }
    Ok(())
}

impl Limits {
    /// Checks records against the limits. Returns the sum of their lengths in bytes.
    fn check_values(&self, records: &[NewRecord]) -> Result<usize, ApiError> {
        self.check_count(records.len())?;
        self.add(0, "value", records)
    }

    /// Checks operations against the limits. Returns their size with their framing, in bytes.
    pub(crate) fn check_operations(&self, operations: &[Operation]) -> Result<usize, ApiError> {
        check_parts(operations.len())?;
        self.check_count(operations.iter().map(|operation| operation.records().len()).sum())?;
        let mut bytes = 0;
        let mut framing = 0;
        for operation in operations {
            let records = operation.records();
            let name = |error| of_stream(&operation.stream, error);
            bytes = self.add(bytes, "record", records).map_err(name)?;
            let framed =
                |record: &NewRecord| RECORD_FRAMING + HEADER_FRAMING * record.headers.count();
            framing += OPERATION_FRAMING + records.iter().map(framed).sum::<usize>();
            check_framed(bytes + framing).map_err(name)?;
        }
        Ok(bytes + framing)
    }

    /// Returns the size of the largest record that a topic's own limit can allow. That is
    /// `limits.value` if the operator has set it, or else the limit of a whole request.
    pub(crate) fn record_bytes_ceiling(&self) -> usize {
        let is_set = self.value_bytes_max != Self::default().value_bytes_max;
        if is_set { self.value_bytes_max } else { self.request_bytes_max }
    }

    /// Checks the sizes in a batch of a Kafka client.
    pub(crate) fn check_batch(&self, batch: &RecordBatch) -> Result<(), ApiError> {
        self.check_size("record", batch.largest_bytes)?;
        self.check_total(batch.content_bytes)?;
        let framing = OPERATION_FRAMING
            + RECORD_FRAMING * batch.count()
            + HEADER_FRAMING * batch.header_count;
        check_framed(batch.bytes().max(batch.content_bytes + framing))
    }

    /// Checks the number of records in a request.
    pub(crate) fn check_count(&self, count: usize) -> Result<(), ApiError> {
        let allowed = self.request_records_max;
        if count > allowed {
            let why = format!("{count} records in one request; {allowed} are allowed");
            return Err(ApiError::new(Reason::TooLarge, why));
        }
        Ok(())
    }

    /// Adds the sizes of records to the `bytes` of a request so far, within the limits.
    fn add(&self, mut bytes: usize, kind: &str, records: &[NewRecord]) -> Result<usize, ApiError> {
        for size in records.iter().map(NewRecord::bytes) {
            self.check_size(kind, size)?;
            bytes += size;
        }
        self.check_total(bytes)?;
        Ok(bytes)
    }

    #[inline]
    fn check_size(&self, kind: &str, bytes: usize) -> Result<(), ApiError> {
        let allowed = self.value_bytes_max;
        if bytes > allowed {
            let why = format!("a {kind} of {bytes} bytes; {allowed} are allowed (limits.value)");
            return Err(ApiError::new(Reason::TooLarge, why));
        }
        Ok(())
    }

    fn check_total(&self, bytes: usize) -> Result<(), ApiError> {
        let allowed = self.request_bytes_max;
        if bytes > allowed {
            let why = format!("a request of {bytes} bytes; {allowed} are allowed");
            return Err(ApiError::new(Reason::TooLarge, why));
        }
        Ok(())
    }

    /// Checks a forwarded submit against the limits, and reserves room for its entry.
    ///
    /// # Errors
    /// `TOO_LARGE` if a limit is exceeded, `OVERLOADED` if the budget has no room.
    pub(crate) fn take(&self, budget: &Budget, request: &Request) -> Result<Reservation, ApiError> {
        let bytes = match plain::as_append(request.operations()) {
            Some((records, _)) => self.check_values(records),
            None => self.check_operations(request.operations()),
        };
        budget.take(bytes? + REQUEST_BYTES)
    }

    /// Checks a request against the limits, and returns its memory.
    pub(crate) fn memory_of(&self, request: &Request) -> Result<usize, ApiError> {
        let operations = request.operations();
        if let Some((records, _)) = plain::as_append(operations) {
            return Ok(memory_of_values(self.check_values(records)?, records.len()));
        }
        let bytes = self.check_operations(operations)?;
        // The framing is in `bytes` already.
        Ok(REQUEST_BYTES + bytes + request.record_count() * (PART_BYTES - RECORD_FRAMING))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use bytes::Bytes;
    use tercet_client::Outcome;
    use tercet_replica::RequestId;
    use tercet_streams::{Action, Header};

    use super::*;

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
        let record = |key_bytes| NewRecord {
            key: Some(vec![0; key_bytes].into()),
            headers: vec![Header { name: "h".to_owned(), value: None }].into(),
            ..NewRecord::from(Bytes::from_static(b"v"))
        };
        let check = |b| limits.check_operations(&[append("a", vec![record(0)]), append("b", b)]);
        assert!(check(vec![record(0), NewRecord::default()]).is_ok());
        for (records, says) in [
            (vec![record(3)], "stream b: a record of 13 bytes"),
            (vec![record(1)], "stream b: a request of 21 bytes"),
        ] {
            let error = check(records).unwrap_err();
            assert_eq!((error.reason, error.stream()), (Reason::TooLarge, Some("b")));
            assert!(error.message.starts_with(says), "{error}");
        }
        let error = check(vec![NewRecord::default(); 3]).unwrap_err();
        assert_eq!((error.reason, error.stream()), (Reason::TooLarge, None));
        assert!(error.message.starts_with("4 records"), "{error}");
    }

    /// A node must be able to forward every request that it accepts.
    #[test]
    fn the_framing_is_not_underestimated() {
        let limits = Limits::default();
        let long = || Some(Bytes::from(vec![0; 20_000]));
        let headers = vec![Header { name: "h".repeat(20_000), value: long() }; 20].into();
        let record = NewRecord { value: long(), key: long(), headers, time_ms: Some(u64::MAX) };
        let small =
            NewRecord { time_ms: Some(u64::MAX), key: Some(Bytes::new()), ..Bytes::new().into() };
        let name = "n".repeat(249);
        let (next_seq, expect_seq, note) = (Some(u64::MAX), Some(u64::MAX), "n".repeat(255));
        let position = Action::Position {
            consumer: name.parse().unwrap(),
            next_seq,
            expect_seq,
            note,
            purged_seq: None,
        };
        for operation in [
            append(&name, vec![record; 9]),
            append(&name, vec![small; 10_000]),
            Operation::new(name.parse().unwrap(), position),
        ] {
            let request = Request::with_label(RequestId::from(1), vec![operation]);
            let estimate = limits.check_operations(request.operations()).unwrap();
            for version in [tercet_replica::VERSION_MIN, tercet_replica::VERSION_MAX] {
                let wire =
                    crate::command::forward::encode_submit(1, &request, Instant::now(), version);
                assert!(prost::Message::encoded_len(&wire) <= estimate);
            }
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
        let values = |sizes: &[usize]| {
            sizes.iter().map(|n| Bytes::from(vec![b'x'; *n]).into()).collect::<Vec<_>>()
        };
        assert_eq!(limits.check_values(&values(&[10])).unwrap(), 10);
        assert_eq!(limits.check_values(&values(&[0, 5, 10])).unwrap(), 15);
        for (sizes, reason) in [
            (vec![11], Reason::TooLarge),
            (vec![8, 8], Reason::TooLarge),
            (vec![0, 0, 0, 0], Reason::TooLarge),
        ] {
            let error = limits.check_values(&values(&sizes)).unwrap_err();
            assert_eq!((error.reason, error.outcome), (reason, Outcome::NotAppended));
        }
    }
}
