//! The frames that wait for one dialled connection.
//!
//! The driver writes short frames itself, because waking a thread would take longer. It *hands
//! over* to the sending thread when much is queued, or when the socket takes no more. So copying
//! and encrypting large entries does not delay the driver. That thread hands back an empty queue.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Buf as _, Bytes};
use tokio::sync::Notify;

use crate::peer::transport::Transport;

/// The most bytes that wait. Further frames are dropped, and the protocol repeats them.
const QUEUE_BYTES_MAX: usize = 96 << 20;
/// The driver hands over when so many bytes wait.
const HANDOVER_BYTES: usize = 64 << 10;
/// The most pieces of the queue that one write takes.
const WRITE_PIECES_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Outbox {
    /// Only the one whose turn it is writes to it.
    pub(super) transport: Transport,
    queue: Mutex<Queue>,
    handed_over: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    /// The bytes that the connection has not taken yet.
    pieces: VecDeque<Bytes>,
    /// The sum of their lengths.
    bytes: usize,
    /// Whether it is the turn of the sending thread.
    is_handed_over: bool,
}

impl Outbox {
    pub(super) fn new(transport: Transport) -> Self {
        Self { transport, queue: Mutex::default(), handed_over: Notify::new() }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.queue().bytes
    }

    /// Queues the pieces of a frame. Returns `false` if it is lost, because the queue is full.
    pub(super) fn push(&self, pieces: Vec<Bytes>) -> bool {
        let bytes: usize = pieces.iter().map(Bytes::len).sum();
        let mut queue = self.queue();
        if queue.bytes + bytes > QUEUE_BYTES_MAX {
            return false;
        }
        queue.bytes += bytes;
        queue.pieces.extend(pieces.into_iter().filter(|piece| !piece.is_empty()));
        true
    }

    /// Writes the queue, or hands it over. The driver calls this after a batch of frames.
    pub(super) fn pump(&self) -> io::Result<()> {
        let mut queue = self.queue();
        if queue.is_handed_over || queue.pieces.is_empty() {
            return Ok(());
        }
        while queue.bytes < HANDOVER_BYTES {
            if self.is_drained(&queue) {
                return Ok(());
            }
            let Some(written) = self.try_write(queue.pieces.iter())? else { break };
            queue.advance(written);
        }
        queue.is_handed_over = true;
        drop(queue);
        self.handed_over.notify_one();
        Ok(())
    }

    /// Writes all that the driver hands over, until the connection fails.
    pub(super) async fn write_handed_over(self: Arc<Self>) -> io::Error {
        loop {
            self.handed_over.notified().await;
            if let Err(error) = self.drain().await {
                return error;
            }
        }
    }

    /// Writes until it can hand back. It holds no lock meanwhile, so the driver can queue more.
    async fn drain(&self) -> io::Result<()> {
        while let Some(pieces) = self.next_or_hand_back() {
            self.transport.socket().writable().await?;
            if let Some(written) = self.try_write(pieces.iter())? {
                self.queue().advance(written);
            }
            // The links to all peers take turns.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn next_or_hand_back(&self) -> Option<Vec<Bytes>> {
        let mut queue = self.queue();
        assert!(queue.is_handed_over, "only one thread writes at a time");
        if self.is_drained(&queue) {
            queue.is_handed_over = false;
            return None;
        }
        Some(queue.pieces.iter().take(WRITE_PIECES_MAX).cloned().collect())
    }

    /// Returns whether the socket has taken everything.
    fn is_drained(&self, queue: &Queue) -> bool {
        queue.pieces.is_empty() && !self.transport.is_waiting()
    }

    /// Returns how many bytes of these pieces the connection has taken, or `None` if it is full.
    fn try_write<'a>(&self, pieces: impl Iterator<Item = &'a Bytes>) -> io::Result<Option<usize>> {
        let slices = Vec::from_iter(pieces.take(WRITE_PIECES_MAX).map(|piece| IoSlice::new(piece)));
        match self.transport.try_write(&slices) {
            Ok(written) => Ok(Some(written)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Queue {
    /// Removes the bytes that the connection has taken.
    fn advance(&mut self, mut written: usize) {
        self.bytes -= written;
        while written > 0 {
            let front = self.pieces.front_mut().expect("what was written was queued");
            if front.len() <= written {
                written -= front.len();
                self.pieces.pop_front();
            } else {
                front.advance(written);
                written = 0;
            }
        }
    }
}
