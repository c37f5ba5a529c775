//! The codec of all services. It is that of prost, but counts the parts of an `AppendRequest` first: an
//! empty record takes two bytes on the wire, and over a hundred in memory.

use std::any::TypeId;
use std::ops::RangeInclusive;

use bytes::Buf as _;
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Status;
use tonic::codec::{BufferSettings, DecodeBuf, Decoder};
use tonic_prost::{ProstCodec, ProstDecoder, ProstEncoder};

use crate::{ApiError, Reason, to_status, v1};

/// The most records and headers in one request.
const PARTS_MAX: usize = 250_000;

#[derive(Debug)]
pub(crate) struct Codec<T, U>(ProstCodec<T, U>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Self {
        Self(ProstCodec::new())
    }
}

impl<T: Message + Send + 'static, U: Message + Default + Send + 'static> tonic::codec::Codec
    for Codec<T, U>
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = CountingDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        self.0.encoder()
    }

    fn decoder(&mut self) -> Self::Decoder {
        CountingDecoder(self.0.decoder())
    }
}

#[derive(Debug)]
pub(crate) struct CountingDecoder<U>(ProstDecoder<U>);

impl<U: Message + Default + 'static> Decoder for CountingDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let may_have_many = TypeId::of::<U>() == TypeId::of::<v1::AppendRequest>()
            && buffer.remaining() > 2 * PARTS_MAX;
        if may_have_many {
            v1::AppendRequest::count_parts(buffer.chunk()).map_err(|error| to_status(&error))?;
        }
        self.0.decode(buffer)
    }

    fn buffer_settings(&self) -> BufferSettings {
        self.0.buffer_settings()
    }
}

#[doc(hidden)]
impl v1::AppendRequest {
    /// Counts the items in the lists of an encoded request, and its records and headers.
    ///
    /// # Errors
    /// `TOO_LARGE` if there are too many to decode.
    pub fn count_parts(request: &[u8]) -> Result<(usize, usize), ApiError> {
        let items = fields(request, 1..=3).chain(fields(request, 10..=10)).count();
        let records = fields(request, 1..=1).flat_map(|append| fields(append, 2..=2));
        // Each byte of an acknowledgement may become a number of eight. So many take the memory of one record.
        let numbers = fields(request, 10..=10).map(|ack| ack.len() / 16);
        let parts = records.map(|record| 1 + fields(record, 3..=3).count()).chain(numbers).sum();
        if items.max(parts) > PARTS_MAX {
            let what = if items > parts { "items" } else { "records and headers" };
            let why = format!("the request has more than {PARTS_MAX} {what}: split it");
            return Err(ApiError::new(Reason::TooLarge, why));
        }
        Ok((items, parts))
    }
}

#[doc(hidden)]
impl v1::SubmitRequest {
    /// Counts the values of an encoded request.
    pub fn count_values(request: &[u8]) -> usize {
        fields(request, 1..=1).count()
    }
}

/// Counts the items of a list in an encoded message.
pub fn count_fields(message: &[u8], number: u32) -> usize {
    fields(message, number..=number).count()
}

/// Returns the contents of the fields with these numbers, as far as the bytes can be decoded.
fn fields(mut message: &[u8], numbers: RangeInclusive<u32>) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        while !message.is_empty() {
            let (number, wire_type) = decode_key(&mut message).ok()?;
            let mut content = message;
            skip_field(wire_type, number, &mut message, DecodeContext::default()).ok()?;
            if wire_type == WireType::LengthDelimited && numbers.contains(&number) {
                decode_varint(&mut content).ok()?;
                return Some(&content[..content.len() - message.len()]);
            }
        }
        None
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_counted_and_values_are_not() {
        let record = v1::NewRecord::new("\x1a\x00")
            .with_key("k")
            .with_header("a", "1")
            .with_header("b", "2");
        let append = v1::StreamAppend {
            stream: "s".to_owned(),
            records: vec![record; 3],
            ..Default::default()
        };
        let positions = vec![v1::PositionChange::default(); 5];
        let request =
            v1::AppendRequest { appends: vec![append; 2], positions, id: 7, ..Default::default() };
        let bytes = request.encode_to_vec();
        let count = |end| v1::AppendRequest::count_parts(&bytes[..end]).unwrap();
        let all = (2 + 5, 2 * 3 * (1 + 2));
        assert_eq!(count(bytes.len()), all);
        assert!((0..bytes.len()).all(|end| count(end) <= all));
    }

    #[test]
    fn only_records_and_headers_count_towards_their_limit() {
        let count = |headers| {
            let headers = vec![v1::Header::default(); headers];
            let records = vec![v1::NewRecord { headers, ..Default::default() }];
            let appends = vec![v1::StreamAppend { records, ..Default::default() }];
            let request = v1::AppendRequest { appends, key: "k".to_owned(), ..Default::default() };
            v1::AppendRequest::count_parts(&request.encode_to_vec()).map_err(|error| error.reason)
        };
        assert_eq!(count(PARTS_MAX - 1), Ok((1, PARTS_MAX)));
        assert_eq!(count(PARTS_MAX), Err(Reason::TooLarge));
    }
}
