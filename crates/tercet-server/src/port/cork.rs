//! Joins the writes of an HTTP connection, as `TCP_CORK` does, but without a system call for each.
//!
//! The library for HTTP/2 flushes after every answer of more than 256 bytes. Here a flush does
//! nothing. The bytes are written when the buffer is full, or when the connection has nothing more
//! to do.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};

/// Longer writes are not copied.
const BUFFER_BYTES: usize = 8 << 10;

/// A socket that only [`serve`] flushes.
pub(super) struct Corked<S>(Arc<Mutex<BufWriter<S>>>);

/// Runs the future that `connection` makes of the socket, and flushes whenever that waits or ends.
pub(super) async fn serve<S, F, E>(
    socket: S,
    connection: impl FnOnce(Corked<S>) -> F,
) -> Result<(), E>
where
    S: AsyncWrite + Unpin,
    F: Future<Output = Result<(), E>>,
    E: From<io::Error>,
{
    let socket = Corked(Arc::new(Mutex::new(BufWriter::with_capacity(BUFFER_BYTES, socket))));
    let mut connection = pin!(connection(Corked(Arc::clone(&socket.0))));
    let ended = poll_fn(|task| {
        let polled = connection.as_mut().poll(task);
        match socket.with(|socket| socket.poll_flush(task)) {
            Poll::Ready(Err(error)) if polled.is_pending() => Poll::Ready(Err(error.into())),
            // A connection that ends in order has shut its socket down, and so flushed it.
            Poll::Ready(_) | Poll::Pending => polled,
        }
    });
    ended.await
}

impl<S: Unpin> Corked<S> {
    fn with<T>(&self, operation: impl FnOnce(Pin<&mut BufWriter<S>>) -> T) -> T {
        operation(Pin::new(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner)))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Corked<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.with(|socket| socket.poll_read(task, buffer))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Corked<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.with(|socket| socket.poll_write(task, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.with(|socket| socket.poll_write_vectored(task, pieces))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|socket| socket.poll_shutdown(task))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn nothing_is_sent_until_the_connection_waits() {
        let (ours, mut theirs) = duplex(100);
        let connection = async |mut socket: Corked<_>| {
            for answer in [b"one", b"two"] {
                socket.write_all(answer).await?;
                socket.flush().await?;
            }
            assert!(theirs.read_u8().now_or_never().is_none());
            let mut sent = [0; 7];
            assert_eq!((theirs.read(&mut sent).await?, &sent), (6, b"onetwo\0"));
            io::Result::Ok(())
        };
        serve(ours, connection).await.unwrap();
    }

    #[tokio::test]
    async fn a_slow_reader_gets_everything_in_order() {
        let (ours, mut theirs) = duplex(7);
        let lengths = [100, 3 * BUFFER_BYTES, 1, BUFFER_BYTES - 1, 100];
        let pieces: Vec<Vec<u8>> = (1..).zip(lengths).map(|(byte, n)| vec![byte; n]).collect();
        let mut got = vec![0; lengths.iter().sum()];
        // The connection stays open, so only the flushes while it waits send the last piece.
        let connection = async |mut socket: Corked<_>| {
            for piece in &pieces {
                socket.write_all(piece).await?;
            }
            socket.read_u8().await.map(drop)
        };
        let reader = async {
            theirs.read_exact(&mut got).await?;
            theirs.write_u8(0).await
        };
        tokio::try_join!(serve(ours, connection), reader).unwrap();
        assert_eq!(got, pieces.concat());
    }

    #[tokio::test]
    async fn a_failed_flush_ends_the_connection() {
        let connection = async |mut socket: Corked<_>| {
            socket.write_all(b"one").await?;
            std::future::pending::<io::Result<()>>().await
        };
        let (ours, _) = duplex(100);
        assert_eq!(serve(ours, connection).await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
