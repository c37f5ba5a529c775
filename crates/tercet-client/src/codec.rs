//! The codec of all services. It is that of prost, but counts the parts of an `AppendRequest` first: an
//! empty record takes two bytes on the wire, and over a hundred in memory.

use std::any::TypeId;

use bytes::Buf as _;
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Status;
use tonic::codec::{BufferSettings, DecodeBuf, Decoder};
use tonic_prost::{ProstCodec, ProstDecoder, ProstEncoder};

use crate::v1;

/// The most appends, positions, trims, records and headers in one request.
const PARTS_MAX: usize = 250_000;
/// The fields that lead from a request to its appends, their records, and the headers of these.
const NESTED_FIELDS: [u32; 3] = [1, 2, 3];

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
        if may_have_many && count_parts(buffer.chunk(), &NESTED_FIELDS) > PARTS_MAX {
            let why =
                format!("the request has more than {PARTS_MAX} records and headers: split it");
            return Err(Status::out_of_range(why));
        }
        self.0.decode(buffer)
    }

    fn buffer_settings(&self) -> BufferSettings {
        self.0.buffer_settings()
    }
}

/// Counts the repeated messages along a path of fields, as far as the bytes can be decoded.
fn count_parts(mut message: &[u8], path: &[u32]) -> usize {
    let Some((nested, below)) = path.split_first() else { return 0 };
    let mut count = 0;
    while let Ok((field, wire_type)) = decode_key(&mut message) {
        let mut content = message;
        if skip_field(wire_type, field, &mut message, DecodeContext::default()).is_err() {
            break;
        }
        if wire_type == WireType::LengthDelimited && decode_varint(&mut content).is_ok() {
            let content = &content[..content.len() - message.len()];
            // A request also has lists of positions and trims.
            count += usize::from(field == *nested || path == NESTED_FIELDS);
            count += if field == *nested { count_parts(content, below) } else { 0 };
        }
    }
    count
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
        let all = 2 * (1 + 3 * (1 + 2)) + 5;
        assert_eq!(count_parts(&bytes, &NESTED_FIELDS), all);
        assert!((0..bytes.len()).all(|end| count_parts(&bytes[..end], &NESTED_FIELDS) <= all));
    }
}
