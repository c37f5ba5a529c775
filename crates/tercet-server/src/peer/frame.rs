//! Frames on a link between nodes. Each has a limited length and a checksum.
//!
//! ```text
//! ┌─────────┬─────────┬──────────┬──────────┬─────────────┬──────────────┬─────────┬─────────┐
//! │ magic   │ version │ kind     │ crc      │ message     │ entries      │ message │ entries │
//! │ u16     │ u8      │ u8       │ u32      │ length u32  │ length u32   │         │         │
//! └─────────┴─────────┴──────────┴──────────┴─────────────┴──────────────┴─────────┴─────────┘
//!  0         2         3          4          8             12             16
//! ```
//! The checksum covers everything but itself and the entries. Each entry has its own checksum,
//! which the leader computes once and every node verifies. A length in a header makes a reader
//! allocate at most 2 MiB beyond the bytes that have arrived.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::protocol::Protocol;

pub(crate) const HEADER_BYTES: usize = 16;
const MAGIC: u16 = 0x5443;
/// The version of the framing. The version of the messages is negotiated by HELLO.
const FRAME_VERSION: u8 = 1;
/// The longest frame, in bytes. It holds one batch of entries, or one request of the largest size.
pub(crate) const FRAME_BYTES_MAX: usize = 16 << 20;
/// The longest entries part, in bytes. The rest of the frame has room for every message that
/// carries entries, so that a node can pass on all entries that it received.
const ENTRIES_BYTES_MAX: usize = FRAME_BYTES_MAX - (16 << 10);
/// The least size of a buffer. It takes one frame after the other, and the entries that are kept in
/// memory share it.
const READ_BYTES: usize = 256 << 10;
/// The most bytes of a frame for which room is made before they have arrived.
const AHEAD_BYTES_MAX: usize = 2 << 20;
/// Entries with fewer bytes than this are copied into the frame.
const COPIED_BYTES: usize = 4 << 10;
/// The room behind a long frame. The next frame begins there, and so little of it is copied when it
/// needs a new buffer.
const ROOM_BYTES: usize = 4 << 10;

/// The kind of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FrameKind {
    /// The first frame of the side that dialled.
    Hello = 1,
    /// The answer to HELLO.
    HelloReply = 2,
    /// A message of nodes that form a cluster.
    Form = 3,
    /// A Raft message.
    Raft = 4,
    /// A submit that is forwarded to the leader.
    Forward = 5,
    /// The answer to a forwarded submit.
    ForwardReply = 6,
    /// A transfer of leadership that is forwarded to the leader.
    Transfer = 7,
    /// The answer to a forwarded transfer.
    TransferReply = 8,
}

impl FrameKind {
    const fn from_u8(kind: u8) -> Option<Self> {
        match kind {
            1 => Some(Self::Hello),
            2 => Some(Self::HelloReply),
            3 => Some(Self::Form),
            4 => Some(Self::Raft),
            5 => Some(Self::Forward),
            6 => Some(Self::ForwardReply),
            7 => Some(Self::Transfer),
            8 => Some(Self::TransferReply),
            _ => None,
        }
    }
}

/// A received frame. Its message part is verified, its entries are not.
#[derive(Clone, Debug)]
pub(crate) struct Frame {
    pub(crate) kind: FrameKind,
    pub(crate) message: Bytes,
    pub(crate) entries: Bytes,
}

/// The beginning of a reader's buffer.
enum Parsed {
    Frame(Frame),
    /// At least so many bytes of the frame have not arrived.
    Lacks(usize),
}

/// A reason to close a connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the other side does not speak Tercet's peer protocol")]
    NotTercet,
    #[error("{}", .0.instead_of(Protocol::Peer))]
    Other(Protocol),
    #[error(
        "the other side uses TLS, but this node has no secret: start it with the configuration file \
         of the other nodes"
    )]
    Tls,
    #[error("the other side frames in version {0}, this program in version {FRAME_VERSION}")]
    Version(u8),
    #[error("a frame of unknown kind {0}")]
    Kind(u8),
    #[error("a frame of {0} bytes is longer than allowed")]
    TooLong(usize),
    #[error("a frame is corrupt")]
    Damaged,
}

/// Appends the pieces of a frame to `out`. Long entries become pieces without being copied. Short
/// ones are copied, which costs less than a separate piece in every write.
///
/// # Panics
/// If the frame is longer than [`FRAME_BYTES_MAX`].
pub(crate) fn encode(
    kind: FrameKind,
    message: &impl prost::Message,
    entries: &[Bytes],
    out: &mut Vec<Bytes>,
) {
    let message_bytes = message.encoded_len();
    let entries_bytes: usize = entries.iter().map(Bytes::len).sum();
    assert!(
        HEADER_BYTES + message_bytes + entries_bytes <= FRAME_BYTES_MAX,
        "the limits of requests keep a frame short enough"
    );
    let length = |n: usize| u32::try_from(n).expect("checked above");
    let is_copied = |entry: &&Bytes| entry.len() < COPIED_BYTES;
    let copied_bytes: usize = entries.iter().filter(is_copied).map(Bytes::len).sum();
    let mut head = BytesMut::with_capacity(HEADER_BYTES + message_bytes + copied_bytes);
    head.put_u16_le(MAGIC);
    head.put_u8(FRAME_VERSION);
    head.put_u8(kind as u8);
    head.put_u32_le(0);
    head.put_u32_le(length(message_bytes));
    head.put_u32_le(length(entries_bytes));
    message.encode(&mut head).expect("the buffer grows");
    let crc = checksum(&head);
    head[4..8].copy_from_slice(&crc.to_le_bytes());
    let mut piece = head;
    for entry in entries {
        if is_copied(&entry) {
            piece.put_slice(entry);
        } else {
            out.extend([piece.split().freeze(), entry.clone()]);
        }
    }
    out.push(piece.freeze());
}

/// Returns the checksum of a header and its message part.
fn checksum(head: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&head[..4]), &head[8..])
}

/// The number of bytes that a reader has received. Others can watch it while the reader runs.
#[derive(Debug, Default)]
pub(crate) struct Received {
    /// All bytes since the connection began.
    pub(crate) total: Cell<u64>,
    /// The bytes of a frame that is not complete yet.
    pub(crate) unfinished: Cell<usize>,
}

/// A reader of the frames on one connection.
#[derive(Debug)]
pub(crate) struct FrameReader<R> {
    stream: R,
    buffer: BytesMut,
    /// The longest frame that is accepted, in bytes. [`Self::trust`] raises it.
    bytes_max: usize,
    received: Rc<Received>,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(crate) fn new(stream: R, bytes_max: usize) -> Self {
        Self { stream, buffer: BytesMut::new(), bytes_max, received: Rc::default() }
    }

    /// Accepts frames of full length from here on. The other side must have said who it is.
    pub(crate) fn trust(&mut self) {
        self.bytes_max = FRAME_BYTES_MAX;
    }

    /// Counts the bytes here from now on.
    pub(crate) fn count_in(&mut self, received: Rc<Received>) {
        self.received = received;
    }

    pub(crate) fn stream(&mut self) -> &mut R {
        &mut self.stream
    }

    pub(crate) fn into_stream(self) -> R {
        self.stream
    }

    /// Reads the next frame. Returns `None` if the other side closed the connection between two
    /// frames. No bytes are lost if the future is dropped.
    pub(crate) async fn next(&mut self) -> Result<Option<Frame>, FrameError> {
        loop {
            let lacking = match self.parse()? {
                Parsed::Frame(frame) => {
                    self.received.unfinished.set(0);
                    return Ok(Some(frame));
                }
                Parsed::Lacks(bytes) => bytes,
            };
            self.received.unfinished.set(self.buffer.len());
            self.make_room(lacking);
            let count = self.stream.read_buf(&mut self.buffer).await?;
            self.received.total.update(|total| total + count as u64);
            if count == 0 {
                if self.buffer.is_empty() {
                    return Ok(None);
                }
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }

    /// Makes room for the bytes that a frame lacks. A buffer that grew step by step would be copied
    /// each time.
    fn make_room(&mut self, lacking: usize) {
        let room = self.buffer.capacity() - self.buffer.len();
        let needed = if lacking <= AHEAD_BYTES_MAX { lacking } else { 1 };
        if room < needed {
            self.buffer.reserve((lacking + ROOM_BYTES).clamp(READ_BYTES, AHEAD_BYTES_MAX));
        }
    }

    /// Removes the first frame from the buffer, if it is complete.
    fn parse(&mut self) -> Result<Parsed, FrameError> {
        // Another protocol may send less than a header, and then wait.
        match Protocol::of(&self.buffer) {
            None | Some(Protocol::Peer) => {}
            Some(Protocol::Tls) => return Err(FrameError::Tls),
            Some(other) => return Err(FrameError::Other(other)),
        }
        let Some(mut head) = self.buffer.get(..HEADER_BYTES) else {
            return Ok(Parsed::Lacks(HEADER_BYTES - self.buffer.len()));
        };
        let magic = head.get_u16_le();
        let version = head.get_u8();
        let kind = head.get_u8();
        let crc = head.get_u32_le();
        let message_bytes = head.get_u32_le() as usize;
        let entries_bytes = head.get_u32_le() as usize;
        if magic != MAGIC {
            return Err(FrameError::NotTercet);
        }
        if version != FRAME_VERSION {
            return Err(FrameError::Version(version));
        }
        let kind = FrameKind::from_u8(kind).ok_or(FrameError::Kind(kind))?;
        let total = HEADER_BYTES + message_bytes + entries_bytes;
        if total > self.bytes_max || entries_bytes > ENTRIES_BYTES_MAX {
            return Err(FrameError::TooLong(total));
        }
        if self.buffer.len() < total {
            return Ok(Parsed::Lacks(total - self.buffer.len()));
        }
        let mut frame = self.buffer.split_to(total).freeze();
        if checksum(&frame[..HEADER_BYTES + message_bytes]) != crc {
            return Err(FrameError::Damaged);
        }
        frame.advance(HEADER_BYTES);
        let message = frame.split_to(message_bytes);
        Ok(Parsed::Frame(Frame { kind, message, entries: frame }))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn block_on<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
    }

    fn bytes_of(kind: FrameKind, message: &Vec<u8>, entries: &[Bytes]) -> Vec<u8> {
        let mut out = Vec::new();
        encode(kind, message, entries, &mut out);
        out.concat()
    }

    async fn read_all(bytes: &[u8], bytes_max: usize) -> Result<Vec<Frame>, FrameError> {
        let mut reader = FrameReader::new(bytes, bytes_max);
        let mut frames = Vec::new();
        while let Some(frame) = reader.next().await? {
            frames.push(frame);
        }
        Ok(frames)
    }

    #[test]
    fn a_frame_comes_back() {
        let entries = [Bytes::from_static(b"one"), Bytes::from_static(b"two")];
        let mut bytes = bytes_of(FrameKind::Raft, &b"message".to_vec(), &entries);
        bytes.extend(bytes_of(FrameKind::Form, &Vec::new(), &[]));
        let frames = block_on(read_all(&bytes, 1000)).unwrap();
        assert_eq!(frames.len(), 2);
        assert_eq!((frames[0].kind, &frames[0].entries[..]), (FrameKind::Raft, &b"onetwo"[..]));
        assert_eq!(
            <Vec<u8> as prost::Message>::decode(frames[0].message.clone()).unwrap(),
            b"message"
        );
        assert_eq!(frames[1].kind, FrameKind::Form);
    }

    /// Encodes a frame byte by byte as docs/internals/protocol.md describes it, and computes the checksum bit
    /// by bit.
    fn encoded_dumbly(kind: u8, message: &[u8], entries: &[u8]) -> Vec<u8> {
        let length = |part: &[u8]| u32::try_from(part.len()).unwrap().to_le_bytes();
        let front = [0x43, 0x54, 1, kind];
        let rest = [&length(message)[..], &length(entries), message].concat();
        let mut crc = u32::MAX;
        for byte in front.iter().chain(&rest) {
            crc ^= u32::from(*byte);
            for _ in 0..8 {
                crc = if crc & 1 == 1 { (crc >> 1) ^ 0x82f6_3b78 } else { crc >> 1 };
            }
        }
        [&front[..], &(!crc).to_le_bytes(), &rest, entries].concat()
    }

    proptest! {
        #[test]
        fn the_same_as_the_dumb_encoder(
            kind in 1..=6_u8,
            message in proptest::collection::vec(any::<u8>(), 0..300),
            entries in proptest::collection::vec(any::<u8>(), 0..300),
        ) {
            let known = FrameKind::from_u8(kind).unwrap();
            let encoded = bytes_of(known, &message, &[Bytes::from(entries.clone())]);
            let message = prost::Message::encode_to_vec(&message);
            prop_assert_eq!(&encoded, &encoded_dumbly(kind, &message, &entries));
            let frames = block_on(read_all(&encoded, 1 << 20)).unwrap();
            prop_assert_eq!((&frames[0].message[..], &frames[0].entries[..]), (&message[..], &entries[..]));
        }

        #[test]
        fn any_bytes_are_read_without_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = block_on(read_all(&bytes, 1 << 20));
        }
    }

    #[test]
    fn every_flipped_bit_of_head_and_message_is_noticed() {
        let good = bytes_of(FrameKind::Raft, &b"message".to_vec(), &[]);
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(block_on(read_all(&bad, 1 << 30)).is_err(), "bit {bit} went unnoticed");
        }
    }

    #[test]
    fn a_long_length_is_refused_before_memory_is_taken() {
        for length in [u32::MAX, u32::try_from(ENTRIES_BYTES_MAX + 1).unwrap()] {
            let mut bytes = bytes_of(FrameKind::Raft, &Vec::new(), &[]);
            bytes[12..16].copy_from_slice(&length.to_le_bytes());
            let read = block_on(read_all(&bytes, FRAME_BYTES_MAX));
            assert!(matches!(read, Err(FrameError::TooLong(_))));
        }
        let long = bytes_of(FrameKind::Hello, &vec![7; 5000], &[]);
        assert!(matches!(block_on(read_all(&long, 4096)), Err(FrameError::TooLong(_))));
    }

    #[test]
    fn other_protocols_are_told_apart() {
        let http = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n";
        assert!(matches!(block_on(read_all(http, 4096)), Err(FrameError::Other(Protocol::Http))));
        let unknown = b"SSH-2.0-OpenSSH_9.2\r\n";
        assert!(matches!(block_on(read_all(unknown, 4096)), Err(FrameError::NotTercet)));
        // An alert has fewer bytes than the header of a frame.
        assert!(matches!(
            block_on(read_all(b"\x15\x03\x03\0\x02\x02\x0a", 4096)),
            Err(FrameError::Tls)
        ));
        assert!(matches!(
            block_on(read_all(b"\x43\x54\x09\x01aaaaaaaaaaaa", 4096)),
            Err(FrameError::Version(9))
        ));
    }
}
