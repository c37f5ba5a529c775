//! A TCP relay that makes a link on loopback long or thin, and counts its bytes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

/// The properties of the links to one node. They can change while the relay runs.
#[derive(Debug, Default)]
pub(crate) struct Link {
    /// The delay in each direction, in milliseconds.
    pub(crate) delay_ms: AtomicU64,
    /// The rate of each connection; 0 for no limit.
    pub(crate) bytes_per_second: AtomicU64,
    /// The bytes that have passed.
    pub(crate) bytes: AtomicU64,
}

/// Passes every connection to `from` on to `to`.
pub(crate) async fn relay(from: TcpListener, to: String, link: Arc<Link>) {
    while let Ok((near, _)) = from.accept().await {
        let Ok(far) = TcpStream::connect(&to).await else { continue };
        if near.set_nodelay(true).and(far.set_nodelay(true)).is_ok() {
            let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
            tokio::spawn(pass(near_in, far_out, Arc::clone(&link)));
            tokio::spawn(pass(far_in, near_out, Arc::clone(&link)));
        }
    }
}

async fn pass(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, link: Arc<Link>) {
    let (sender, mut in_flight) = mpsc::channel(4096);
    let read = async move {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            link.bytes.fetch_add(length as u64, Ordering::Relaxed);
            let rate = link.bytes_per_second.load(Ordering::Relaxed);
            if let Some(micros @ 1000..) = (length as u64 * 1_000_000).checked_div(rate) {
                sleep(Duration::from_micros(micros)).await;
            }
            let due = Instant::now() + Duration::from_millis(link.delay_ms.load(Ordering::Relaxed));
            if sender.send((due, buffer[..length].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let write = async move {
        while let Some((due, bytes)) = in_flight.recv().await {
            sleep_until(due).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(read, write);
}
