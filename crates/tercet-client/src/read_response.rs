//! The message `ReadResponse` of the schema, written by hand. A server that sends the same records
//! to many clients encodes them only once. Records of the usual form are encoded and decoded directly, which
//! takes half the time of the generated code.

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};

use crate::v1::Record;

/// The tags of the fields in the schema.
const RECORDS: u32 = 1;
const NEXT_SEQ: u32 = 2;
/// The encoded keys of a record, of its sequence number and of its value.
const KEYS: [u8; 3] = [0x0a, 0x08, 0x12];

/// Records of a read, as the schema defines it.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ReadResponse {
    /// Records in order. The list can be empty at the end of a read.
    pub records: Vec<Record>,
    /// The sequence number after the last committed record of this node.
    pub next_seq: u64,
    /// The complete encoded message, if there is one. Decoded messages do not have it.
    encoded: Bytes,
}

impl ReadResponse {
    /// Creates a message with these fields.
    pub const fn new(records: Vec<Record>, next_seq: u64) -> Self {
        Self { records, next_seq, encoded: Bytes::new() }
    }

    /// Creates a message that is sent as these bytes. Its fields are not filled in.
    pub const fn from_encoded(encoded: Bytes) -> Self {
        Self { records: Vec::new(), next_seq: 0, encoded }
    }
}

/// Splits off a record that has just a sequence number and a value. Returns these, and the rest.
fn split_usual(message: &[u8]) -> Option<(u64, &[u8], &[u8])> {
    fn number(key: u8, bytes: &[u8]) -> Option<(u64, &[u8])> {
        // This crate is optimised for size, so `strip_prefix` would be three nested calls.
        let mut rest = match bytes {
            [first, rest @ ..] if *first == key => rest,
            _ => return None,
        };
        Some((encoding::decode_varint(&mut rest).ok()?, rest))
    }
    let (length, rest) = number(KEYS[0], message)?;
    let (record, rest) = rest.split_at_checked(usize::try_from(length).ok()?)?;
    let (seq, record) = number(KEYS[1], record)?;
    let (length, value) = number(KEYS[2], record)?;
    (length == value.len() as u64).then_some((seq, value, rest))
}

/// Encodes a record whose sequence number and value are not the defaults.
fn encode_usual(record: &Record, buf: &mut impl BufMut) {
    // Each key has a byte, and each number at most ten.
    let mut head = [0; 33];
    let mut free = &mut head[..];
    let numbers = [record.encoded_len() as u64, record.seq, record.value.len() as u64];
    for (key, number) in KEYS.into_iter().zip(numbers) {
        free.put_u8(key);
        encoding::encode_varint(number, &mut free);
    }
    let unused = free.len();
    buf.put_slice(&head[..head.len() - unused]);
    buf.put_slice(&record.value);
}

impl Message for ReadResponse {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        buf.put_slice(&self.encoded);
        for record in &self.records {
            if record.seq == 0 || record.value.is_empty() {
                encoding::message::encode(RECORDS, record, buf);
            } else {
                encode_usual(record, buf);
            }
        }
        if self.next_seq != 0 {
            encoding::uint64::encode(NEXT_SEQ, &self.next_seq, buf);
        }
    }

    fn merge(&mut self, mut buf: impl Buf) -> Result<(), DecodeError> {
        let message = buf.copy_to_bytes(buf.remaining());
        let mut rest = &message[..];
        while !rest.is_empty() {
            if let Some((seq, value, after)) = split_usual(rest) {
                self.records.push(Record { seq, value: message.slice_ref(value) });
                rest = after;
            } else {
                let (tag, wire_type) = encoding::decode_key(&mut rest)?;
                self.merge_field(tag, wire_type, &mut rest, DecodeContext::default())?;
            }
        }
        Ok(())
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        match tag {
            RECORDS => {
                encoding::message::merge_repeated(wire_type, &mut self.records, buf, context)
            }
            NEXT_SEQ => encoding::uint64::merge(wire_type, &mut self.next_seq, buf, context),
            _ => encoding::skip_field(wire_type, tag, buf, context),
        }
    }

    fn encoded_len(&self) -> usize {
        let next_seq = match self.next_seq {
            0 => 0,
            some => encoding::uint64::encoded_len(NEXT_SEQ, &some),
        };
        self.encoded.len()
            + encoding::message::encoded_len_repeated(RECORDS, &self.records)
            + next_seq
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The generated form of the same message.
    #[derive(Clone, PartialEq, Message)]
    struct Generated {
        #[prost(message, repeated, tag = "1")]
        records: Vec<Record>,
        #[prost(uint64, tag = "2")]
        next_seq: u64,
    }

    #[test]
    fn changed_bytes_are_decoded_as_the_generated_code_does() {
        let record = |seq, length| Record { seq, value: vec![0x0a; length].into() };
        let records = vec![record(1, 2), record(0, 1), record(300, 130), record(u64::MAX, 0)];
        let whole = Generated { records, next_seq: 9 }.encode_to_vec();
        let cut = (0..whole.len()).map(|end| whole[..end].to_vec());
        let changed = (0..whole.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte)));
        let changed = changed.map(|(at, byte)| [&whole[..at], &[byte], &whole[at + 1..]].concat());
        for bytes in cut.chain(changed) {
            let ours = ReadResponse::decode(&bytes[..]).ok().map(|it| (it.records, it.next_seq));
            let theirs = Generated::decode(&bytes[..]).ok().map(|it| (it.records, it.next_seq));
            assert_eq!(ours, theirs, "{bytes:?}");
        }
    }

    #[test]
    fn it_is_the_message_of_the_schema() {
        let record = |seq, value: &'static [u8]| Record { seq, value: Bytes::from_static(value) };
        for (records, next_seq) in [
            (vec![], 0),
            (vec![], 7),
            (vec![record(1, b"")], 2),
            (vec![record(299, b"one"), record(300, &[0xff; 300])], u64::MAX),
        ] {
            let generated = Generated { records: records.clone(), next_seq }.encode_to_vec();
            let ours = ReadResponse::new(records, next_seq);
            assert_eq!(ours.encode_to_vec(), generated);
            assert_eq!(ours.encoded_len(), generated.len());
            assert_eq!(ReadResponse::decode(&generated[..]).unwrap(), ours);
            let again = ReadResponse::from_encoded(generated.clone().into());
            assert_eq!(again.encode_to_vec(), generated);
            assert_eq!(again.encoded_len(), generated.len());
        }
        // Unknown fields are ignored, and a corrupt message is an error.
        let later = [0x18, 0x01, 0x10, 0x05];
        assert_eq!(ReadResponse::decode(&later[..]).unwrap(), ReadResponse::new(Vec::new(), 5));
        assert!(ReadResponse::decode(&[0x0a, 0x05, 0x08][..]).is_err());
    }
}
