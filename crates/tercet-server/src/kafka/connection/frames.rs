//! The frames of a connection: a length of four bytes, and so many bytes. Their memory is
//! reserved in the node's budget.
//!
//! While a read or a write waits within a frame, it holds a `PeerWait`. By that, the node notices a
//! client that stalls and keeps the memory.

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use tercet_kafka::{Api, RequestHeader, Response};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader, ReadHalf, WriteHalf};

use crate::budget::{self, Budget, Reservation, SMALL_BYTES};
use crate::net::Socket;
use crate::net::connection::{ClientConnection, PeerWait};
use crate::protocol::Protocol;

/// The longest frame before a login, in bytes. It holds a token.
pub(super) const LOGIN_BYTES_MAX: usize = 16 << 10;
/// How long a connection may be without a request. Clients expect this of a broker.
const IDLE_TIMEOUT: Duration = Duration::from_mins(10);
/// The bytes of a frame that must arrive before memory is reserved for its length.
const FIRST_BYTES: usize = 4 << 10;
/// The memory of a decoded request for each byte on the wire. That of `Produce` is counted exactly.
const DECODED_WEIGHT: usize = 16;
/// After so many bytes of a response, the other connections of its thread get a turn.
const WRITE_BYTES: usize = 256 << 10;
/// How long a connection that ends waits for the client to read the last responses.
const LINGER: Duration = Duration::from_secs(1);

/// The frame of a request, without its length.
#[derive(Debug)]
pub(super) struct RequestFrame {
    pub(super) bytes: Bytes,
    /// The memory for the request that it holds.
    pub(super) taken: Reservation,
}

/// The receiving half of a connection.
pub(super) struct RequestReader {
    socket: BufReader<ReadHalf<Box<dyn Socket>>>,
    connection: Arc<ClientConnection>,
}

/// The sending half.
pub(super) struct ResponseWriter {
    socket: WriteHalf<Box<dyn Socket>>,
    connection: Arc<ClientConnection>,
}

pub(in crate::kafka) fn split(
    socket: Box<dyn Socket>,
    connection: &Arc<ClientConnection>,
) -> (RequestReader, ResponseWriter) {
    let (input, output) = tokio::io::split(socket);
    let input = RequestReader { socket: BufReader::new(input), connection: Arc::clone(connection) };
    (input, ResponseWriter { socket: output, connection: Arc::clone(connection) })
}

impl RequestReader {
    /// Returns the next frame. A large request that reads records counts in the separate budget
    /// `of_reads`, because it keeps its memory while it waits for that of the records.
    ///
    /// # Errors
    /// `InvalidData` with a sentence if it is longer than `bytes_max`; another kind at the end.
    pub(super) async fn next(
        &mut self,
        bytes_max: usize,
        of_reads: Option<&Budget>,
    ) -> io::Result<RequestFrame> {
        let length = tokio::time::timeout(IDLE_TIMEOUT, self.socket.read_u32()).await?? as usize;
        if length > bytes_max {
            return Err(too_long(length, bytes_max));
        }
        let mut frame = Vec::new();
        self.fill(&mut frame, length.min(FIRST_BYTES)).await?;
        // A request begins with the number of its kind.
        let is = |api: Api| frame.starts_with(&(api as i16).to_be_bytes());
        let bytes = if is(Api::Produce) { length } else { length * DECODED_WEIGHT };
        let is_large_read = bytes > SMALL_BYTES && (is(Api::Fetch) || is(Api::ListOffsets));
        let budget = match of_reads {
            Some(of_reads) if is_large_read => of_reads,
            _ => self.connection.budget(),
        };
        let taken = budget.reserve(bytes).await;
        self.fill(&mut frame, length).await?;
        Ok(RequestFrame { bytes: frame.into(), taken })
    }

    /// Throws away all that arrives, until the client has closed the connection.
    pub(super) async fn discard(&mut self) -> io::Result<()> {
        tokio::io::copy_buf(&mut self.socket, &mut tokio::io::sink()).await.map(drop)
    }

    /// Reads until `frame` has `length` bytes.
    async fn fill(&mut self, frame: &mut Vec<u8>, length: usize) -> io::Result<()> {
        frame.reserve_exact(length - frame.len());
        while frame.len() < length {
            let _awaited = PeerWait::new(&self.connection);
            let left = length - frame.len();
            if self.socket.read_buf(&mut (&mut *frame).limit(left)).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }
}

/// Returns the error for a frame that is too long. Its length may be the start of another protocol.
fn too_long(length: usize, bytes_max: usize) -> io::Error {
    // These are the four bytes that were taken for a length.
    let why = match Protocol::of(&(length as u64).to_be_bytes()[4..]) {
        Some(other) => other.instead_of(Protocol::Kafka),
        None if bytes_max == LOGIN_BYTES_MAX => format!(
            "a request of {length} bytes, where {bytes_max} are allowed until the client has \
             logged in: check that it uses SASL, with only the token as its password"
        ),
        None => format!(
            "a request of {length} bytes, where {bytes_max} are allowed: send smaller batches"
        ),
    };
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Returns how many slices reach [`WRITE_BYTES`], or `None` if all together are shorter.
fn slices_of_full_write(slices: &[IoSlice<'_>]) -> Option<usize> {
    let mut bytes = 0;
    for (at, slice) in slices.iter().enumerate() {
        bytes += slice.len();
        if bytes >= WRITE_BYTES {
            return Some(at + 1);
        }
    }
    None
}

impl ResponseWriter {
    /// Sends the pieces of a frame.
    pub(super) async fn send(&mut self, pieces: Vec<Bytes>) -> io::Result<()> {
        self.send_in(pieces, self.connection.budget().nothing()).await
    }

    /// Sends a response within a reservation. A large frame that finds no room is dropped, and made
    /// again when there is: a response shares the subscriptions and assignments of a group, but a
    /// frame copies them.
    pub(in crate::kafka) async fn respond(
        &mut self,
        response: Response,
        header: &RequestHeader,
        mut taken: Reservation,
    ) -> io::Result<()> {
        let mut pieces = response.encode_in_pieces(header);
        let bytes: usize = pieces.iter().map(Bytes::len).sum();
        if bytes > SMALL_BYTES && !taken.resize_in_turn(bytes) {
            drop(pieces);
            budget::within(None, taken.grow(bytes))
                .await
                .map_err(|_| io::ErrorKind::OutOfMemory)?;
            pieces = response.encode_in_pieces(header);
        }
        drop(response);
        self.send_in(pieces, taken).await
    }

    async fn send_in(&mut self, pieces: Vec<Bytes>, mut taken: Reservation) -> io::Result<()> {
        taken.resize_anyway(pieces.iter().map(Bytes::len).sum());
        let chunks = pieces.iter().flat_map(|piece| piece.chunks(WRITE_BYTES));
        let mut slices = Vec::from_iter(chunks.map(IoSlice::new));
        let mut rest = &mut slices[..];
        while !rest.is_empty() {
            let full_write = slices_of_full_write(rest);
            let count = full_write.unwrap_or(rest.len());
            let _awaited = PeerWait::new(&self.connection);
            match self.socket.write_vectored(&rest[..count]).await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => IoSlice::advance_slices(&mut rest, written),
            }
            if full_write.is_some() {
                tokio::task::yield_now().await;
            }
        }
        let _awaited = PeerWait::new(&self.connection);
        self.socket.flush().await
    }
}

/// Ends a connection. If requests were left unread, the system would reset it, and the last
/// responses could be lost.
pub(super) async fn close(mut input: RequestReader, mut output: ResponseWriter) {
    let linger = async {
        output.socket.shutdown().await?;
        input.discard().await
    };
    let _ = tokio::time::timeout(LINGER, linger).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_long_frame_gets_the_advice_that_fits() {
        let budget = crate::metrics::Metrics::default().budget(1000);
        let connection = ClientConnection::new(budget.clone(), budget, None);
        for (bytes_max, advice) in [(LOGIN_BYTES_MAX, "password"), (1 << 20, "smaller batches")] {
            let (ours, mut theirs) = tokio::io::duplex(4);
            theirs.write_u32(2 << 20).await.unwrap();
            let error =
                split(Box::new(ours), &connection).0.next(bytes_max, None).await.unwrap_err();
            assert!(error.to_string().ends_with(advice), "{error}");
        }
    }
}
