//! The floor of this machine: three processes that append values durably on a majority, and do
//! nothing else. There are no terms, no elections and no recovery. No replicated log on this
//! machine can be much faster.
//!
//! The leader sends a batch to both followers before it writes its own file. It answers the batch
//! when the data is on its own disk and on that of one follower. The files are filled with zeros
//! first, and opened with `O_DSYNC`, so that each write includes its sync.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rustix::event::{PollFd, PollFlags, poll};
use tercet_load::SampleSink;

use crate::System;
use crate::load::{Kind, Load, Run, Sample};
use crate::peers::Peer;

/// The bytes before a value on the wire to followers and on disk: sequence number and checksum.
const RECORD_HEAD: usize = 16;
/// The size of a file in bytes. Writing starts again at the beginning when the file is full.
const FILE: u64 = 256 << 20;
/// The size of the answer to one value.
const ANSWER: usize = 8;

#[derive(clap::Args)]
pub(crate) struct Args {
    /// The port on which this process listens
    #[arg(long)]
    port: u16,
    /// The file that it writes
    #[arg(long)]
    file: PathBuf,
    /// The size of each value in bytes
    #[arg(long)]
    value_bytes: usize,
    /// The ports of the followers, if this process leads
    #[arg(long)]
    follower: Vec<u16>,
}

/// Runs one of the three processes.
pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    // The process listens only after its file is filled, so that no load begins before.
    let mut log = Log::new(&args.file)?;
    if args.follower.is_empty() {
        let (stream, _) = TcpListener::bind(("127.0.0.1", args.port))?.accept()?;
        follow(stream, &mut log, args.value_bytes)
    } else {
        Leader::new(args, log)?.lead()
    }
}

struct Log {
    file: File,
    at: u64,
}

impl Log {
    fn new(path: &Path) -> io::Result<Self> {
        let mut zeros = File::create(path)?;
        let block = vec![0; 1 << 20];
        for _ in 0..FILE >> 20 {
            zeros.write_all(&block)?;
        }
        zeros.sync_all()?;
        let flags = rustix::fs::OFlags::DSYNC.bits().cast_signed();
        Ok(Self { file: OpenOptions::new().write(true).custom_flags(flags).open(path)?, at: 0 })
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.at + bytes.len() as u64 > FILE {
            self.at = 0;
        }
        self.file.write_all_at(bytes, self.at)?;
        self.at += bytes.len() as u64;
        Ok(())
    }
}

/// Receives batches (length, last number, records), writes them, and answers each with its last
/// number.
fn follow(mut stream: TcpStream, log: &mut Log, value_bytes: usize) -> anyhow::Result<()> {
    stream.set_nodelay(true)?;
    let (mut head, mut batch) = ([0; 16], Vec::new());
    while stream.read_exact(&mut head).is_ok() {
        let (length, last) = head.split_at(8);
        batch.resize(usize::try_from(u64::from_le_bytes(length.try_into()?))?, 0);
        stream.read_exact(&mut batch)?;
        for record in batch.chunks(RECORD_HEAD + value_bytes) {
            let sum = u32::from_le_bytes(record[8..12].try_into()?);
            let value = &record[RECORD_HEAD..];
            ensure!(sum == crc32c::crc32c(value), "a record was damaged on its way");
        }
        log.append(&batch)?;
        stream.write_all(last)?;
    }
    Ok(())
}

/// A non-blocking connection.
struct Connection {
    stream: TcpStream,
    read: Vec<u8>,
    is_open: bool,
}

impl Connection {
    fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        Ok(Self { stream, read: Vec::new(), is_open: true })
    }

    /// Reads everything that has arrived.
    fn fill(&mut self) {
        let mut chunk = [0; 64 << 10];
        loop {
            match self.stream.read(&mut chunk) {
                Ok(0) => {
                    self.is_open = false;
                    return;
                }
                Ok(length) => {
                    self.read.extend_from_slice(&chunk[..length]);
                    if length < chunk.len() {
                        return;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(_) => {
                    self.is_open = false;
                    return;
                }
            }
        }
    }

    fn send(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            match self.stream.write(bytes) {
                Ok(length) => bytes = &bytes[length..],
                Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::yield_now(),
                Err(_) => {
                    self.is_open = false;
                    return;
                }
            }
        }
    }
}

/// Waits until something can be read, for at most a second. Returns which descriptors are ready, in
/// the order of the arguments but with the listener first.
fn ready<'a>(
    streams: impl Iterator<Item = &'a TcpStream>,
    listener: Option<&'a TcpListener>,
) -> anyhow::Result<Vec<bool>> {
    let mut fds: Vec<PollFd<'_>> =
        listener.iter().map(|listener| PollFd::new(*listener, PollFlags::IN)).collect();
    fds.extend(streams.map(|stream| PollFd::new(stream, PollFlags::IN)));
    let second = rustix::event::Timespec { tv_sec: 1, tv_nsec: 0 };
    poll(&mut fds, Some(&second))?;
    Ok(fds.iter().map(|fd| !fd.revents().is_empty()).collect())
}

struct Leader {
    listener: TcpListener,
    log: Log,
    value_bytes: usize,
    followers: Vec<Connection>,
    /// The last number that each follower has on disk.
    durable: Vec<u64>,
    clients: Vec<Connection>,
    /// The records of the next batch, and the client of each.
    next: (Vec<u8>, Vec<usize>),
    /// The batch in flight: its last number, and the client of each of its records.
    under_way: Option<(u64, Vec<usize>)>,
    count: u64,
}

impl Leader {
    fn new(args: &Args, log: Log) -> anyhow::Result<Self> {
        let connect = |port: &u16| -> anyhow::Result<Connection> {
            let begun = Instant::now();
            loop {
                match TcpStream::connect(("127.0.0.1", *port)) {
                    Ok(stream) => return Ok(Connection::new(stream)?),
                    Err(error) if begun.elapsed() > Duration::from_secs(60) => {
                        return Err(error.into());
                    }
                    Err(_) => std::thread::sleep(Duration::from_millis(20)),
                }
            }
        };
        let followers: Vec<_> = args.follower.iter().map(connect).collect::<anyhow::Result<_>>()?;
        let listener = TcpListener::bind(("127.0.0.1", args.port))?;
        listener.set_nonblocking(true)?;
        Ok(Self {
            listener,
            log,
            value_bytes: args.value_bytes,
            durable: vec![0; followers.len()],
            followers,
            clients: Vec::new(),
            next: (Vec::new(), Vec::new()),
            under_way: None,
            count: 0,
        })
    }

    fn lead(mut self) -> anyhow::Result<()> {
        loop {
            let streams = self.followers.iter().chain(self.clients.iter()).map(|peer| &peer.stream);
            let is_ready = ready(streams, Some(&self.listener))?;
            let (followers, clients) = is_ready[1..].split_at(self.followers.len());
            for (follower, _) in (0..).zip(followers).filter(|(_, is_ready)| **is_ready) {
                self.hear(follower);
                if !self.followers[follower].is_open {
                    return Ok(());
                }
            }
            for (client, _) in (0..).zip(clients).filter(|(_, is_ready)| **is_ready) {
                self.take(client);
            }
            if is_ready[0] {
                while let Ok((stream, _)) = self.listener.accept() {
                    self.clients.push(Connection::new(stream)?);
                }
            }
            self.answer();
            if self.under_way.is_none() {
                // No batch refers to a client by its position, so closed connections can be
                // removed.
                if self.next.1.is_empty() {
                    self.clients.retain(|client| client.is_open);
                }
                self.begin_batch()?;
            }
        }
    }

    fn hear(&mut self, follower: usize) {
        let connection = &mut self.followers[follower];
        connection.fill();
        let whole = connection.read.len() / 8 * 8;
        if let Some(last) = connection.read.as_chunks::<8>().0.last() {
            self.durable[follower] = u64::from_le_bytes(*last);
        }
        connection.read.drain(..whole);
    }

    fn take(&mut self, client: usize) {
        let connection = &mut self.clients[client];
        connection.fill();
        let whole = connection.read.len() / self.value_bytes * self.value_bytes;
        for value in connection.read.chunks_exact(self.value_bytes) {
            self.count += 1;
            self.next.0.extend_from_slice(&self.count.to_le_bytes());
            self.next.0.extend_from_slice(&crc32c::crc32c(value).to_le_bytes());
            self.next.0.extend_from_slice(&[0; 4]);
            self.next.0.extend_from_slice(value);
            self.next.1.push(client);
        }
        connection.read.drain(..whole);
    }

    /// Answers the clients if the batch in flight is durable on a majority. The leader has already
    /// written it, so one follower is enough.
    fn answer(&mut self) {
        let is_done = |last: u64| self.durable.iter().any(|durable| *durable >= last);
        let Some((_, owners)) = self.under_way.take_if(|(last, _)| is_done(*last)) else {
            return;
        };
        let mut counts = vec![0; self.clients.len()];
        for owner in owners {
            counts[owner] += 1;
        }
        for (client, count) in self.clients.iter_mut().zip(counts) {
            client.send(&vec![1; count * ANSWER]);
        }
    }

    fn begin_batch(&mut self) -> anyhow::Result<()> {
        let (records, owners) = std::mem::take(&mut self.next);
        if records.is_empty() {
            return Ok(());
        }
        let mut message = (records.len() as u64).to_le_bytes().to_vec();
        message.extend_from_slice(&self.count.to_le_bytes());
        message.extend_from_slice(&records);
        for follower in &mut self.followers {
            follower.send(&message);
        }
        self.log.append(&records)?;
        self.under_way = Some((self.count, owners));
        Ok(())
    }
}

pub(crate) struct Floor {
    pub(crate) peer: Peer,
}

impl System for Floor {
    fn name(&self) -> &'static str {
        "floor"
    }

    fn title(&self) -> anyhow::Result<String> {
        Ok("the floor".to_owned())
    }

    fn knows(&self, load: &Load) -> bool {
        matches!(load.kind, Kind::Append | Kind::Stream | Kind::LargeNamed)
    }

    fn measure(&self, loads: &[Load], run: Run<'_>) -> anyhow::Result<Vec<Sample>> {
        let value_bytes = loads[0].value().len();
        let cluster = self.peer.start(self.name(), |command, node| {
            command.args(["floor", "--file"]).arg(&node.data);
            command.arg(format!("--value-bytes={value_bytes}"));
            if node.id == 1 {
                command.arg(format!("--port={}", node.client_port));
                command.args(node.peer_ports[1..].iter().map(|port| format!("--follower={port}")));
            } else {
                command.arg(format!("--port={}", node.peer_port));
            }
            Ok(())
        })?;
        loads.iter().map(|load| self.one(cluster.ports[0], *load, run)).collect()
    }
}

impl Floor {
    /// Runs a load. Each connection has one value in flight, or several if the load is a stream.
    fn one(&self, port: u16, load: Load, run: Run<'_>) -> anyhow::Result<Sample> {
        let Run { warm_up, length, .. } = run;
        let connections = if load.kind == Kind::Stream { load.connections } else { load.in_flight };
        let each = load.in_flight / connections;
        let mut clients = Vec::new();
        let begun = Instant::now();
        while clients.len() < connections {
            match TcpStream::connect(("127.0.0.1", port)) {
                Ok(stream) => clients.push((Connection::new(stream)?, VecDeque::new())),
                Err(error) if begun.elapsed() > Duration::from_secs(60) => {
                    return Err(error).context("the floor's leader");
                }
                Err(_) => std::thread::sleep(Duration::from_millis(50)),
            }
        }
        let value_bytes = load.value().len();
        let values = vec![7; value_bytes * each];
        let from = Instant::now() + warm_up;
        for (client, pending) in &mut clients {
            pending.extend((0..each).map(|_| Instant::now()));
            client.send(&values);
        }
        let sink = SampleSink::default();
        while Instant::now() < from + length {
            let is_ready = ready(clients.iter().map(|(client, _)| &client.stream), None)?;
            for (client, pending) in
                clients.iter_mut().zip(is_ready).filter(|(_, is_ready)| *is_ready).map(|(c, _)| c)
            {
                client.fill();
                ensure!(client.is_open, "the floor's leader is gone");
                let answers = client.read.len() / ANSWER;
                client.read.drain(..answers * ANSWER);
                let now = Instant::now();
                for _ in 0..answers {
                    let begun = pending.pop_front().context("an answer to nothing")?;
                    if begun >= from {
                        sink.took(now - begun, 1);
                    }
                    pending.push_back(now);
                }
                client.send(&values[..answers * value_bytes]);
            }
        }
        Ok(Sample::new(self.name(), load, &sink.take(), from.elapsed()))
    }
}
