//! Who writes and reads through this node. Each pair of a [`Caller`] and a topic has a row of
//! counters.
//!
//! The table is in memory, and bounded. When it is full, its smaller half is summed up by name and
//! host, so that a client that spreads its records over many topics or ids still shows.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tercet_client::{ApiError, v1};
use tercet_streams::{ClientName, Name, NewRecord, Operation};
use tercet_text::visible;

use crate::command::steps::{millis, name_of};
use crate::command::{MemoryClaim, Reserved, text_memory};
use crate::security::Right;
use crate::service::groups::fetch_starts::FetchStarts;
use crate::service::groups::first_reads::FirstReads;
use crate::service::groups::rights_of;
use crate::service::write::operations::LIST_MAX;
use crate::service::{Context, NodeHandle};

const ROWS_MAX: usize = 4096;
/// Bytes are counted in periods of this length. A rate is that of the current window and the one
/// before.
const WINDOW: Duration = Duration::from_secs(30);
/// The most bytes of a client's own name that are kept.
const ID_BYTES_MAX: usize = 128;
/// The memory of a row in an answer, apart from the client's id.
const ROW_MEMORY: usize = 2048;

/// The other end of a request.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Caller {
    /// Kafka's `client.id`, or the header `User-Agent`. It is not authenticated.
    id: String,
    host: IpAddr,
    protocol: &'static str,
}

impl Caller {
    pub(crate) fn new(id: &str, host: IpAddr, protocol: &'static str) -> Arc<Self> {
        let id = id[..id.floor_char_boundary(ID_BYTES_MAX)].to_owned();
        Arc::new(Self { id, host, protocol })
    }

    /// Returns whether this is the command line, or a tool on Java's admin client. An offset that
    /// they store is a person's decision, whereas programs store theirs all the time.
    pub(crate) fn is_tool(&self) -> bool {
        match self.protocol {
            "grpc" => self.id.starts_with("tercet"),
            _ => self.id.starts_with("adminclient-"),
        }
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, host, protocol } = self;
        write!(f, "{host} over {protocol}")?;
        if id.is_empty() { Ok(()) } else { write!(f, " as \"{}\"", visible(id)) }
    }
}

/// The direction in which records travel.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Flow {
    Written,
    Read,
}

/// The bytes of one [`Flow`].
#[derive(Clone, Copy, Default, Debug)]
struct Bytes {
    total: u64,
    /// The bytes in the window in which the row was last used.
    current: u64,
    /// The bytes in the window before that.
    previous: u64,
}

impl Bytes {
    /// Returns the counters as they are so many windows later.
    const fn after(self, windows: u64) -> Self {
        match windows {
            0 => self,
            1 => Self { total: self.total, current: 0, previous: self.current },
            _ => Self { total: self.total, current: 0, previous: 0 },
        }
    }
}

/// Whose bytes a row counts.
#[derive(Clone, Copy)]
struct ClientRowKey<'a> {
    /// The name in the client's token or certificate.
    name: &'a ClientName,
    caller: &'a Arc<Caller>,
    topic: &'a str,
}

#[derive(Debug)]
struct ClientRow {
    name: ClientName,
    caller: Arc<Caller>,
    /// It is empty in a row that sums up others.
    topic: String,
    /// Indexed by [`Flow`].
    flows: [Bytes; 2],
    /// The times of its first and its last use, since the node has started.
    first: Duration,
    last: Duration,
}

const fn window_of(time: Duration) -> u64 {
    time.as_secs() / WINDOW.as_secs()
}

impl ClientRow {
    /// Returns the counters with the windows of a later time.
    fn flows_at(&self, now: Duration) -> [Bytes; 2] {
        let windows = window_of(now).saturating_sub(window_of(self.last));
        self.flows.map(|bytes| bytes.after(windows))
    }

    /// Returns the bytes that it writes and reads in a second.
    fn rates(&self, now: Duration) -> [u64; 2] {
        // The two windows have begun at `begun`, but a new row counts from its first use. A rate is
        // measured over a second at least.
        let begun = Duration::from_secs(window_of(now).saturating_sub(1) * WINDOW.as_secs());
        let ms = millis(now.saturating_sub(begun.max(self.first))).max(1000);
        self.flows_at(now).map(|bytes| (1000 * (bytes.previous + bytes.current)).div_ceil(ms))
    }

    /// Returns its place in a list: the busy writers come first, then the busy readers, then the
    /// idle rows.
    fn rank(&self, now: Duration) -> impl Ord + use<> {
        Reverse((self.rates(now), self.totals()))
    }

    /// Returns the bytes that it has written and read.
    fn totals(&self) -> [u64; 2] {
        self.flows.map(|bytes| bytes.total)
    }

    /// Adds the counters of another row.
    fn absorb(&mut self, other: &Self) {
        let last = self.last.max(other.last);
        self.flows = self.flows_at(last);
        for (own, other) in self.flows.iter_mut().zip(other.flows_at(last)) {
            own.total += other.total;
            own.current += other.current;
            own.previous += other.previous;
        }
        self.first = self.first.min(other.first);
        self.last = last;
    }
}

#[derive(Default, Debug)]
struct ClientTable {
    /// The key is a hash of the name, the caller and the topic, so that a search needs no copy of
    /// them.
    rows: HashMap<u64, ClientRow>,
    hasher: RandomState,
}

impl ClientTable {
    fn row(&mut self, of: ClientRowKey<'_>, now: Duration) -> &mut ClientRow {
        let ClientRowKey { name, caller, topic } = of;
        let key = self.hasher.hash_one((name.as_str(), caller, topic));
        self.rows.entry(key).or_insert_with(|| ClientRow {
            name: name.clone(),
            caller: Arc::clone(caller),
            topic: topic.to_owned(),
            flows: Default::default(),
            first: now,
            last: now,
        })
    }

    fn add(&mut self, of: ClientRowKey<'_>, flow: Flow, bytes: u64, now: Duration) {
        let row = self.row(of, now);
        row.flows = row.flows_at(now);
        row.last = now;
        row.flows[flow as usize].total += bytes;
        row.flows[flow as usize].current += bytes;
        if self.rows.len() > ROWS_MAX {
            self.shrink(now);
        }
    }

    /// Keeps the busier half of the rows, and sums up the others by name, host and protocol.
    fn shrink(&mut self, now: Duration) {
        let mut rows = Vec::from_iter(self.rows.drain());
        rows.sort_by_cached_key(|(_, row)| {
            Reverse((row.rates(now).into_iter().max(), row.totals()))
        });
        let small = rows.split_off(ROWS_MAX / 2);
        self.rows.extend(rows);
        for (_, row) in small {
            // Very many hosts would fill the table again at once.
            if self.rows.len() < ROWS_MAX / 4 * 3 {
                let caller = Caller::new("", row.caller.host, row.caller.protocol);
                let sum = ClientRowKey { name: &row.name, caller: &caller, topic: "" };
                self.row(sum, row.last).absorb(&row);
            }
        }
    }
}

/// The table of a node.
#[derive(Debug)]
pub(crate) struct Clients {
    started: Instant,
    table: Mutex<ClientTable>,
    /// Where each of Kafka's consumers has begun to fetch.
    pub(crate) fetch_starts: FetchStarts,
    /// Where groups without an offset have begun to read.
    pub(crate) first_reads: FirstReads,
}

impl Default for Clients {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            table: Mutex::default(),
            fetch_starts: FetchStarts::default(),
            first_reads: FirstReads::default(),
        }
    }
}

impl Clients {
    fn lock(&self) -> MutexGuard<'_, ClientTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the time of the table. Callers hold the lock, so that no row sees it fall.
    fn now(&self) -> Duration {
        self.started.elapsed()
    }
}

/// Returns the stream and the bytes of each append.
pub(crate) fn appends_in(operations: &[Operation]) -> Vec<(Name, u64)> {
    let appends = operations.iter().filter(|operation| !operation.records().is_empty());
    let bytes = |records: &[NewRecord]| records.iter().map(|record| record.bytes() as u64).sum();
    appends.map(|append| (append.stream.clone(), bytes(append.records()))).collect()
}

impl NodeHandle {
    /// Counts bytes of records for the caller of this handle, if it has one.
    pub(crate) fn count(&self, flow: Flow, stream: &Name, bytes: u64) {
        if let Some(caller) = &self.caller {
            let mut table = self.clients.lock();
            let of = ClientRowKey { name: &self.client, caller, topic: stream.split().0 };
            table.add(of, flow, bytes, self.clients.now());
        }
    }
}

impl Context {
    /// Lists the rows of the topics that the client may read. The route has checked that it may
    /// read some.
    pub(crate) async fn clients(
        &self,
        v1::ListClientsRequest { topic }: v1::ListClientsRequest,
        deadline: Instant,
    ) -> Result<Reserved<v1::ListClientsResponse>, ApiError> {
        if let Some(topic) = &topic {
            self.allow(Right::Read, &name_of("topic", topic)?)?;
        }
        let rights = rights_of(self.principal()?);
        let is_wanted = |row: &&ClientRow| {
            rights.may_read(&row.topic) && topic.as_ref().is_none_or(|topic| *topic == row.topic)
        };
        let list = |claim: MemoryClaim, _| {
            let table = self.node.clients.lock();
            let now = self.node.clients.now();
            let mut rows = Vec::from_iter(table.rows.values().filter(is_wanted));
            rows.sort_by_cached_key(|row| row.rank(now));
            rows.truncate(LIST_MAX);
            let memory = rows.iter().map(|row| ROW_MEMORY + text_memory(&row.caller.id)).sum();
            std::future::ready(claim.add(memory).map(|()| v1::ListClientsResponse {
                node: self.node.id().into(),
                clients: rows.iter().map(|row| message_of(row, now)).collect(),
            }))
        };
        self.node.reserved(deadline, list).await
    }
}

fn message_of(row: &ClientRow, now: Duration) -> v1::ClientUsage {
    let [written, read] = row.flows;
    let [written_bytes_per_s, read_bytes_per_s] = row.rates(now);
    v1::ClientUsage {
        name: row.name.to_string(),
        client_id: row.caller.id.clone(),
        host: row.caller.host.to_string(),
        protocol: row.caller.protocol.to_owned(),
        topic: row.topic.clone(),
        written_bytes: written.total,
        written_bytes_per_s,
        read_bytes: read.total,
        read_bytes_per_s,
        idle_ms: millis(now.saturating_sub(row.last)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(
        table: &mut ClientTable,
        (id, host): (&str, u32),
        topic: &str,
        bytes: u64,
        second: u64,
    ) {
        let caller = Caller::new(id, IpAddr::V4(host.into()), "kafka");
        let now = Duration::from_secs(second);
        let name = ClientName::ANONYMOUS;
        table.add(ClientRowKey { name: &name, caller: &caller, topic }, Flow::Written, bytes, now);
    }

    #[test]
    fn a_rate_is_true_from_the_start_and_ends_within_a_minute() {
        let mut table = ClientTable::default();
        for second in 100..200 {
            write(&mut table, ("a", 1), "t", 1000, second);
            let row = table.rows.values().next().unwrap();
            assert_eq!(row.rates(Duration::from_secs(second + 1)), [1000, 0], "{second}");
        }
        let idle = message_of(table.rows.values().next().unwrap(), Duration::from_secs(259));
        assert_eq!((idle.written_bytes, idle.written_bytes_per_s), (100_000, 0));
    }

    #[test]
    fn a_full_table_keeps_the_large_rows_and_sums_up_the_small() {
        let mut table = ClientTable::default();
        write(&mut table, ("large", 1), "t", 1 << 30, 0);
        (0..30_000).for_each(|at| write(&mut table, (&at.to_string(), 2), "t", 10, 1));
        let total = |host: u32| -> u64 {
            let rows = table.rows.values().filter(|it| it.caller.host == IpAddr::V4(host.into()));
            rows.map(|it| it.flows[0].total).sum()
        };
        assert_eq!([total(1), total(2)], [1 << 30, 300_000]);
        (0..30_000).for_each(|host| write(&mut table, ("", host), "t", 10, 2));
        assert!(table.rows.len() <= ROWS_MAX);
        assert!(table.rows.values().any(|it| it.caller.id == "large"));
    }
}
