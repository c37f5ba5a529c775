//! The items that only programs written for release 0.1.0 need.
#![allow(deprecated, reason = "they are defined here")]

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::connection;
use crate::retry::random_u64;

/// The number of bytes of one answer that may arrive before they are read.
#[deprecated(note = "`connect_lazy` sets this")]
pub const STREAM_WINDOW_BYTES: u32 = connection::STREAM_WINDOW_BYTES;
/// The number of bytes of all answers of a connection that may arrive before they are read.
#[deprecated(note = "`connect_lazy` sets this")]
pub const CONNECTION_WINDOW_BYTES: u32 = connection::CONNECTION_WINDOW_BYTES;
/// The maximum length of an HTTP/2 frame that the client accepts.
#[deprecated(note = "`connect_lazy` sets this")]
pub const FRAME_BYTES: u32 = connection::FRAME_BYTES;

/// Returns a new UUID of version 7. As a key, it is `format!("{id:032x}")`.
#[deprecated(
    note = "a `Client` names its requests itself, and `SubmitOptions::key` takes any text"
)]
pub fn new_request_id() -> u128 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    request_id_at(u64::try_from(now.as_millis()).unwrap_or(0))
}

/// Returns a new UUID of version 7 with this time, in milliseconds since 1970.
#[deprecated(
    note = "a `Client` names its requests itself, and `SubmitOptions::key` takes any text"
)]
pub fn request_id_at(time_ms: u64) -> u128 {
    let noise = u128::from(random_u64()) << 64 | u128::from(random_u64());
    let id = u128::from(time_ms) << 80 | (noise & ((1 << 80) - 1));
    id & !(0xf << 76) & !(0b11 << 62) | (7 << 76) | (0b10 << 62)
}

/// A stream of bytes that passes all reads and writes on at once.
#[deprecated(note = "use the stream itself, or `tokio::io::BufWriter` to gather short writes")]
#[derive(Debug)]
pub struct Gather<S>(S);

impl<S> Gather<S> {
    /// Wraps a stream.
    pub const fn new(stream: S) -> Self {
        Self(stream)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Gather<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(task, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(task)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Gather<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(task, buffer)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use crate::{
        CONNECTION_WINDOW_BYTES, FRAME_BYTES, Gather, STREAM_WINDOW_BYTES, new_request_id,
        request_id_at,
    };

    #[test]
    fn request_ids_are_of_version_7_and_differ() {
        let [a, b] = [0x0190_0000_0000; 2].map(request_id_at);
        assert_ne!(a, b);
        assert_eq!((a >> 80, a >> 76 & 0xf, a >> 62 & 0b11), (0x0190_0000_0000, 7, 0b10));
        assert!(new_request_id() > a);
    }

    #[tokio::test]
    async fn a_wrapped_stream_carries_its_bytes() {
        let (near, far) = tokio::io::duplex(64);
        let (mut near, mut far) = (Gather::new(near), Gather::new(far));
        near.write_all(b"paid").await.unwrap();
        near.shutdown().await.unwrap();
        let mut text = String::new();
        far.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "paid");
    }

    #[test]
    fn the_sizes_are_those_of_the_release() {
        let sizes = [STREAM_WINDOW_BYTES, CONNECTION_WINDOW_BYTES, FRAME_BYTES];
        assert_eq!(sizes, [1 << 20, 4 << 20, 256 << 10]);
    }
}
