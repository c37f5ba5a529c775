//! Clients that load a cluster and record their requests and answers.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tercet_client::{Access, Client, SubmitOptions};

use crate::checker::{History, Outcome, ReadOp, SubmitOp};
use crate::random::Random;

/// The time after which a client gives a submit up.
const PATIENCE: Duration = Duration::from_secs(10);
/// The time after which a client that only reads gives a read up and begins another one. It is
/// short, so that a node that was paused for long soon gets a new read, whatever happened to its
/// connections.
const READ_PATIENCE: Duration = Duration::from_secs(3);

/// The clients of a load.
#[derive(Clone, Debug)]
pub struct LoadOptions {
    /// The number of clients that submit. Each one sends one to five values at a time to any node,
    /// with short pauses, and sometimes reads the end of the log.
    pub clients: u64,
    /// The number of the first client. The values contain these numbers, so that loads on the same
    /// cluster need different ones.
    pub first: u64,
    /// The number of clients per node that only read the end of the log, at this node.
    pub readers: u64,
    /// The seed of the clients' random choices.
    pub seed: u64,
    /// The access of the clients, if the cluster has TLS.
    pub access: Option<Access>,
}

/// The state that all clients of a load share.
#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    /// The number of submits that were acknowledged.
    acknowledged: AtomicU64,
    /// The number of submits and reads that failed, after all retries.
    failed: AtomicU64,
    /// The highest sequence number that was acknowledged.
    last_seq: AtomicU64,
}

/// A running load. The clients run in a thread of their own.
#[derive(Debug)]
pub struct Load {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<History>>,
}

impl Load {
    /// Starts `clients` clients that submit to the nodes at these addresses; see [`LoadOptions`].
    ///
    /// # Panics
    /// If there are no addresses, or if no thread can be started.
    pub fn start(addresses: Vec<String>, clients: u64, seed: u64) -> Self {
        Self::start_with(
            addresses,
            &LoadOptions { clients, first: 0, readers: 0, seed, access: None },
        )
    }

    /// Starts the clients of the options.
    ///
    /// # Panics
    /// If there are no addresses, or if no thread can be started.
    pub fn start_with(addresses: Vec<String>, options: &LoadOptions) -> Self {
        let shared = Arc::new(Shared::default());
        let (all, options) = (Arc::clone(&shared), options.clone());
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("a runtime can be made");
            runtime.block_on(async {
                let LoadOptions { clients, first, readers, seed, access } = options;
                let worker = |number: u64, nodes: &[String]| Worker {
                    client: Client::with_access(nodes, access.as_ref())
                        .expect("the addresses are ones"),
                    number,
                    random: Random::new(seed ^ (number << 32)),
                    shared: Arc::clone(&all),
                };
                let mut tasks = Vec::new();
                for number in first..first + clients {
                    let mut nodes = addresses.clone();
                    let start = usize::try_from(number).expect("few") % nodes.len();
                    nodes.rotate_left(start);
                    tasks.push(tokio::spawn(worker(number, &nodes).run()));
                }
                for (address, node) in addresses.iter().zip(1..) {
                    for number in 0..readers {
                        let reader = worker(node << 16 | number, std::slice::from_ref(address));
                        tasks.push(tokio::spawn(reader.only_read()));
                    }
                }
                let mut history = History::default();
                for task in tasks {
                    let seen = task.await.expect("a client ends by itself");
                    history.submits.extend(seen.submits);
                    history.reads.extend(seen.reads);
                }
                history
            })
        });
        Self { shared, thread: Some(thread) }
    }

    /// Returns the number of submits that were acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Returns the number of submits and reads that failed so far, after all retries.
    pub fn failed(&self) -> u64 {
        self.shared.failed.load(Ordering::Relaxed)
    }

    /// Waits until `count` more submits are acknowledged.
    ///
    /// # Panics
    /// If none is acknowledged for `patience`. A limit for all of them would assert a speed.
    pub fn await_progress(&self, count: u64, patience: Duration) {
        let mut seen = self.acknowledged();
        let wanted = seen + count;
        let mut deadline = Instant::now() + patience;
        while seen < wanted {
            if self.acknowledged() > seen {
                seen = self.acknowledged();
                deadline = Instant::now() + patience;
            }
            assert!(
                Instant::now() < deadline,
                "no submit was acknowledged within {patience:?}: the cluster does not serve"
            );
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Stops the clients, and returns their requests and answers.
    ///
    /// # Panics
    /// If a client panicked.
    pub fn finish(mut self) -> History {
        self.shared.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().expect("finished once");
        thread.join().expect("the clients end by themselves")
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        // The clients of a failed test must not keep sending requests.
        self.shared.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Returns the present time of all histories of this process, in microseconds.
pub fn now() -> u64 {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    u64::try_from(ORIGIN.elapsed().as_micros()).expect("a short test")
}

/// A client.
struct Worker {
    client: Client,
    number: u64,
    random: Random,
    shared: Arc<Shared>,
}

impl Worker {
    /// Submits values and sometimes reads, until the load ends.
    async fn run(mut self) -> History {
        let mut history = History::default();
        let mut seen = 0;
        let mut made = 0;
        while !self.shared.stop.load(Ordering::Relaxed) {
            let count = if self.random.below(4) == 0 { 2 + self.random.below(4) } else { 1 };
            let values: Vec<Vec<u8>> = (0..count)
                .map(|_| {
                    made += 1;
                    self.value(made)
                })
                .collect();
            let begun = now();
            let options = SubmitOptions { timeout: PATIENCE, ..SubmitOptions::default() };
            let records = values.iter().cloned().map(Bytes::from);
            let outcome = match self.client.submit_with(records, options).await {
                Ok(done) => {
                    self.shared.acknowledged.fetch_add(1, Ordering::Relaxed);
                    self.shared.last_seq.fetch_max(done.last_seq, Ordering::Relaxed);
                    seen = done.last_seq;
                    Outcome::Acknowledged { first_seq: done.first_seq }
                }
                Err(error) => {
                    self.shared.failed.fetch_add(1, Ordering::Relaxed);
                    match error.outcome {
                        tercet_client::Outcome::NotAppended => Outcome::NotAppended,
                        tercet_client::Outcome::Unknown => Outcome::Unknown,
                    }
                }
            };
            let ended = now();
            history.submits.push(SubmitOp { values, begun, ended, outcome });
            if self.random.below(8) == 0 {
                history.reads.extend(self.read(seen.max(4) - 3).await);
            }
            tokio::time::sleep(self.random.millis(1, 4)).await;
        }
        history
    }

    /// Reads the end of the log until the load ends, including values of other clients.
    async fn only_read(mut self) -> History {
        let mut history = History::default();
        while !self.shared.stop.load(Ordering::Relaxed) {
            let from_seq = self.shared.last_seq.load(Ordering::Relaxed).max(1);
            let read = tokio::time::timeout(READ_PATIENCE, self.read(from_seq)).await;
            history.reads.extend(read.ok().flatten());
            tokio::time::sleep(self.random.millis(5, 15)).await;
        }
        history
    }

    /// Does a linearizable read. Returns `None` if it fails, because it then shows nothing about
    /// the log.
    async fn read(&self, from_seq: u64) -> Option<ReadOp> {
        const LIMIT: u64 = 20;
        let begun = now();
        let Ok(records) = self.client.read(from_seq, LIMIT).await else {
            self.shared.failed.fetch_add(1, Ordering::Relaxed);
            return None;
        };
        let ended = now();
        let records =
            records.into_iter().map(|record| (record.seq, record.value.to_vec())).collect();
        Some(ReadOp { linearizable: true, from_seq, limit: LIMIT, begun, ended, records })
    }

    /// Returns a value that no other submit has. Some values have bytes that need escapes, or are
    /// long.
    fn value(&mut self, made: u64) -> Vec<u8> {
        let mut value = format!("c{}-{made}", self.number).into_bytes();
        match self.random.below(16) {
            0 => value.extend_from_slice(b"\nwrite c0-1"),
            1 => value.extend_from_slice(b" \\ \x00\xff\xc3"),
            2 => value.extend(std::iter::repeat_n(b'.', 5000)),
            _ => {}
        }
        value
    }
}
