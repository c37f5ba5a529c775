//! The table of requests that the log holds. It makes the repetition of a request harmless.
//!
//! The table is a function of the log, which includes uncommitted entries. If the log holds the
//! entry of a request, the leader does not append the request again, but waits for that entry. So
//! no log holds a remembered request twice, whichever node leads.
//!
//! A request is named by a *key* that a user chose, or by its number in a *session*. With each
//! request of a session, the client says which answers it has, and the table drops those requests.
//!
//! Each client has its own sessions and keys, so that no client can use or block those of another.
//!
//! All times in this file are log time, which passes only while a node runs. A session is forgotten
//! when it has not been used for [`KEPT_MS`]. A key is forgotten when its entry is older than that.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _};
use tercet_streams::ClientName;
use tercet_streams::format::{Receipt, digest_of};
use tercet_wal::{Disk, DiskFile, Entry, EntryHeader};

use crate::compat;
use crate::request::{Numbered, Request, RequestId, session_id};

/// The time for which requests are remembered, in milliseconds of log time.
pub(crate) const KEPT_MS: u64 = 10 * 60 * 1000;
/// The time between two searches for idle sessions, in milliseconds of log time.
const SWEEP_MS: u64 = 60 * 1000;
/// The number of requests that a session may have in the table even when the table is full.
const SESSION_REQUESTS_MIN: usize = 4096;

/// The approximate memory for a session, for a request of a session, and for a key, in bytes. The
/// text of a key is added to that.
const SESSION_BYTES: usize = 160;
const REQUEST_BYTES: usize = 48;
const KEY_BYTES: usize = 160;

/// The bit of an encoded count of records which says that more results follow.
const HAS_MORE: u32 = 1 << 31;

/// The entry that holds a request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct RequestRecord {
    pub(crate) index: u64,
    /// The first record; or the result of the first operation, if the request has operations.
    pub(crate) first_seq: u64,
    pub(crate) record_count: u32,
    /// The checksum of the request's records. It distinguishes two requests with the same name.
    pub(crate) digest: u32,
    /// The log time of the entry.
    pub(crate) time_ms: u64,
    /// The results of the operations after the first.
    pub(crate) more: Option<Arc<[u64]>>,
}

impl RequestRecord {
    /// Returns whether a request repeats this one, or only asks for its result.
    pub(crate) fn is_of(&self, request: &Request) -> bool {
        let operations = request.operations();
        // A tombstone for a whole topic may have become one for each of several partitions.
        let may_have_copies =
            operations.iter().any(|operation| operation.reach != tercet_streams::Reach::Stream);
        let has_its_records =
            self.record_count as usize == request.record_count() || may_have_copies;
        operations.is_empty() || has_its_records && self.digest == digest_of(operations)
    }

    /// Returns the approximate memory that `more` takes, in bytes.
    fn more_bytes(&self) -> usize {
        self.more.as_ref().map_or(0, |more| 32 + 8 * more.len())
    }
}

/// A request that is in the log.
#[derive(Debug)]
pub(crate) struct LoggedRequest {
    pub(crate) client: ClientName,
    pub(crate) id: RequestId,
    pub(crate) record: RequestRecord,
}

impl LoggedRequest {
    /// Returns the request that an entry holds, or `None` if it holds none.
    pub(crate) fn of(entry: &Entry) -> Option<Self> {
        let receipt = Receipt::of(entry)?;
        let EntryHeader { index, first_seq, time_ms, .. } = entry.header;
        let mut results = receipt.results();
        let first_seq = results.next().unwrap_or(first_seq);
        let more = (results.len() > 0).then(|| results.collect());
        let Receipt { client, label, digest, record_count, .. } = receipt;
        let record = RequestRecord { index, first_seq, record_count, digest, time_ms, more };
        Some(Self { client, id: RequestId::from_bytes(label)?, record })
    }
}

/// The result of looking up a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum LookupResult {
    /// The log does not hold the request.
    New,
    /// The log does not hold the request, and the table has no room for it.
    Full,
    /// The log holds the request.
    Known(RequestRecord),
    /// The session is unknown, or its client has already had the answer. The log may or may not
    /// hold the request.
    Forgotten,
}

/// The requests that the log holds, by client.
#[derive(Clone, Debug, Default)]
pub(crate) struct DedupTable {
    clients: BTreeMap<ClientName, ClientRequests>,
    /// The approximate memory that all clients use, in bytes.
    bytes: usize,
    /// The log time of the next search for idle sessions and clients.
    sweep_at_ms: u64,
}

impl DedupTable {
    /// Looks up a request at this log time. `bytes_max` is the maximum size of the whole table. A
    /// client with a name gets at most half of the room that the others leave.
    pub(crate) fn find(
        &self,
        client: &ClientName,
        id: &RequestId,
        now_ms: u64,
        bytes_max: usize,
    ) -> LookupResult {
        let none = ClientRequests::default();
        let own = self.clients.get(client).unwrap_or(&none);
        // The table forgets idle sessions and old keys (a *sweep*) only when an entry is added. So
        // when a sweep is due, even a full table admits a request.
        if now_ms >= self.sweep_at_ms {
            return own.find(id, usize::MAX);
        }
        let left = bytes_max.saturating_sub(self.bytes - own.bytes());
        if client.is_anonymous() {
            return own.find(id, left);
        }
        let found = own.find(id, left / 2);
        // Each session may exceed the limit with its first requests. A named client gets that
        // allowance only once, however many sessions it has.
        let is_full = own.request_count >= SESSION_REQUESTS_MIN && own.bytes() >= left / 2;
        if is_full && found == LookupResult::New { LookupResult::Full } else { found }
    }

    /// Looks up a key among the requests that were migrated from release 0.1.0.
    pub(crate) fn find_migrated(&self, key: &str) -> Option<RequestRecord> {
        let migrated = self.clients.get(&compat::CLIENT)?;
        // A binary id that happens to be UTF-8 arrives as a key.
        let binary = key.as_bytes().try_into().ok().map(u128::from_be_bytes);
        let mut ids = std::iter::once(compat::request_id_of_key(key)).chain(binary);
        ids.find_map(|id| migrated.keys.get(&compat::key_of(id)).cloned())
    }

    /// Adds a request whose entry is in the log.
    pub(crate) fn insert(&mut self, request: LoggedRequest) {
        let LoggedRequest { client, id, record } = request;
        let is_migrated = client == *compat::CLIENT;
        let own = self.clients.entry(client).or_default();
        self.bytes -= own.bytes();
        let time_ms = record.time_ms;
        own.insert(&id, record);
        if is_migrated && own.keys.len() > compat::KEYS_MAX {
            own.forget_oldest_key();
        }
        self.bytes += own.bytes();
        if time_ms >= self.sweep_at_ms {
            self.sweep_at_ms = time_ms + SWEEP_MS;
            self.clients.values_mut().for_each(|requests| requests.sweep(time_ms));
            self.recount();
        }
    }

    /// Removes the requests whose entries are truncated from the log: those from `from` on.
    pub(crate) fn truncate(&mut self, from: u64) {
        self.clients.values_mut().for_each(|requests| requests.truncate(from));
        // The entries that replace them may have earlier log times.
        self.sweep_at_ms = 0;
        self.recount();
    }

    /// Adds the requests of another table that this one lacks.
    pub(crate) fn merge(&mut self, other: Self) {
        for (client, theirs) in other.clients {
            self.clients.entry(client).or_default().merge(theirs);
        }
        self.recount();
    }

    /// Calculates the total again, and forgets the clients of which nothing is left.
    fn recount(&mut self) {
        self.clients.retain(|_, requests| requests.bytes() > 0);
        self.bytes = self.clients.values().map(ClientRequests::bytes).sum();
    }

    /// Returns the approximate memory that the table uses, in bytes.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of remembered requests.
    pub(crate) fn len(&self) -> usize {
        self.clients.values().map(ClientRequests::len).sum()
    }
}

/// The requests of one client: those of sessions by number, and the others by key.
#[derive(Clone, Debug, Default)]
struct ClientRequests {
    sessions: BTreeMap<u128, Session>,
    keys: BTreeMap<Arc<str>, RequestRecord>,
    /// The keys with the log time of their entries, in ascending order.
    keys_by_age: VecDeque<(u64, Arc<str>)>,
    /// The number of requests in all sessions.
    request_count: usize,
    /// The size of all keys, and of the results that do not fit into their records, in bytes.
    extra_bytes: usize,
}

/// The requests of a session that its client may repeat.
#[derive(Clone, Debug, Default)]
struct Session {
    /// The number below which the client has the answers to all requests.
    answered_below: u64,
    /// The first number that the table has seen, if it has not seen the entry that opened the
    /// session.
    seen_from: u64,
    /// The other requests with their numbers, in ascending order.
    requests: VecDeque<(u64, RequestRecord)>,
    /// The log time at which the session was last used.
    used_ms: u64,
}

impl Session {
    /// Returns the number below which the table may lack requests that the log holds.
    fn forgotten_below(&self) -> u64 {
        self.answered_below.max(self.seen_from)
    }

    /// Returns the position of a request in `requests`, or the position at which to insert it.
    fn find(&self, number: u64) -> Result<usize, usize> {
        // Most requests are new and have the highest number, so they need no search.
        if self.requests.back().is_none_or(|(last, _)| *last < number) {
            return Err(self.requests.len());
        }
        self.requests.binary_search_by_key(&number, |(number, _)| *number)
    }
}

impl ClientRequests {
    /// Looks up a request. `bytes_max` is the memory that this client may use.
    fn find(&self, id: &RequestId, bytes_max: usize) -> LookupResult {
        let is_full = || self.bytes() >= bytes_max;
        match id {
            RequestId::OpenSession { .. } if is_full() => LookupResult::Full,
            RequestId::OpenSession { .. }
            | RequestId::Trim { .. }
            | RequestId::Member(_)
            | RequestId::Unlisted(_)
            | RequestId::Revoke(_) => LookupResult::New,
            RequestId::Numbered(Numbered { session, number, .. }) => {
                let Some(session) = self.sessions.get(session) else {
                    return LookupResult::Forgotten;
                };
                if *number < session.forgotten_below() {
                    return LookupResult::Forgotten;
                }
                match session.find(*number) {
                    Ok(at) => LookupResult::Known(session.requests[at].1.clone()),
                    Err(_) if session.requests.len() >= SESSION_REQUESTS_MIN && is_full() => {
                        LookupResult::Full
                    }
                    Err(_) => LookupResult::New,
                }
            }
            RequestId::Key(key) => match self.keys.get(key) {
                Some(record) => LookupResult::Known(record.clone()),
                None if is_full() => LookupResult::Full,
                None => LookupResult::New,
            },
        }
    }

    /// Adds a request whose entry is in the log.
    fn insert(&mut self, id: &RequestId, record: RequestRecord) {
        // The request may use a key again that is too old now.
        self.forget_keys(record.time_ms);
        match id {
            RequestId::OpenSession { nonce } => {
                let used_ms = record.time_ms;
                // The numbers of a session begin at 1.
                let session = Session { answered_below: 1, used_ms, ..Session::default() };
                // The session exists already if this entry was corrupt, and is repaired only now.
                self.sessions
                    .entry(session_id(*nonce, record.index))
                    .or_insert(session)
                    .seen_from = 0;
            }
            RequestId::Numbered(request) => self.insert_numbered(*request, record),
            // These requests can be repeated without harm.
            RequestId::Trim { .. } | RequestId::Member(_) | RequestId::Revoke(_) => {}
            RequestId::Unlisted(_) => {}
            RequestId::Key(key) => {
                // The leader may have forgotten the key at an entry that was truncated later.
                let old = self.keys.get(key);
                if old.is_none_or(|old| old.index < record.index) {
                    if let Some(old) = old {
                        self.extra_bytes -= key.len() + old.more_bytes();
                        self.keys_by_age.retain(|(_, other)| other != key);
                    }
                    self.extra_bytes += key.len() + record.more_bytes();
                    let at = self.keys_by_age.partition_point(|(time, _)| *time <= record.time_ms);
                    self.keys_by_age.insert(at, (record.time_ms, Arc::clone(key)));
                    self.keys.insert(Arc::clone(key), record);
                }
            }
        }
    }

    fn insert_numbered(&mut self, request: Numbered, record: RequestRecord) {
        let Numbered { session, number, answered_below } = request;
        // After a start, the table is made from the newest entries only. An older session may have
        // had requests below this one, which the table does not know. Their repetition is refused.
        let session = self
            .sessions
            .entry(session)
            .or_insert_with(|| Session { seen_from: number, ..Session::default() });
        session.used_ms = session.used_ms.max(record.time_ms);
        if answered_below > session.answered_below {
            session.answered_below = answered_below;
            let answered = session.requests.partition_point(|(number, _)| *number < answered_below);
            let removed = session.requests.drain(..answered);
            self.extra_bytes -= removed.map(|(_, record)| record.more_bytes()).sum::<usize>();
            self.request_count -= answered;
        }
        if number >= session.answered_below
            && let Err(at) = session.find(number)
        {
            self.extra_bytes += record.more_bytes();
            session.requests.insert(at, (number, record));
            self.request_count += 1;
        }
    }

    /// Forgets the keys that are too old at this log time.
    fn forget_keys(&mut self, now_ms: u64) {
        while self.keys_by_age.front().is_some_and(|(time, _)| *time + KEPT_MS < now_ms) {
            self.forget_oldest_key();
        }
    }

    fn forget_oldest_key(&mut self) {
        if let Some((_, key)) = self.keys_by_age.pop_front() {
            self.extra_bytes -=
                self.keys.remove(&key).map_or(0, |record| key.len() + record.more_bytes());
        }
    }

    /// Forgets the keys and the sessions that are too old at this log time.
    fn sweep(&mut self, now_ms: u64) {
        self.forget_keys(now_ms);
        self.sessions.retain(|_, session| session.used_ms.saturating_add(KEPT_MS) >= now_ms);
        self.recount();
    }

    /// Removes the requests whose entries are truncated from the log: those from `from` on.
    fn truncate(&mut self, from: u64) {
        let is_kept = |record: &RequestRecord| record.index < from;
        self.sessions.retain(|id, _| opened_at(*id) < from);
        for session in self.sessions.values_mut() {
            session.requests.retain(|(_, record)| is_kept(record));
        }
        self.keys_by_age.retain(|(_, key)| is_kept(&self.keys[key]));
        self.keys.retain(|_, record| is_kept(record));
        self.recount();
    }

    /// Adds the requests of another table that this one lacks.
    fn merge(&mut self, other: Self) {
        for (id, theirs) in other.sessions {
            let own = self.sessions.entry(id).or_insert_with(|| Session {
                answered_below: theirs.answered_below,
                used_ms: theirs.used_ms,
                ..Session::default()
            });
            for (number, record) in theirs.requests {
                if number >= own.answered_below
                    && let Err(at) = own.find(number)
                {
                    own.requests.insert(at, (number, record));
                }
            }
        }
        for (key, record) in other.keys {
            self.insert(&RequestId::Key(key), record);
        }
        self.recount();
    }

    /// Calculates the two totals again.
    fn recount(&mut self) {
        self.request_count = self.sessions.values().map(|session| session.requests.len()).sum();
        let numbered = self.sessions.values().flat_map(|session| &session.requests);
        self.extra_bytes =
            self.keys.iter().map(|(key, record)| key.len() + record.more_bytes()).sum::<usize>()
                + numbered.map(|(_, record)| record.more_bytes()).sum::<usize>();
    }

    /// Returns the approximate memory that the table uses, in bytes.
    fn bytes(&self) -> usize {
        self.sessions.len() * SESSION_BYTES
            + self.request_count * REQUEST_BYTES
            + self.keys.len() * KEY_BYTES
            + self.extra_bytes
    }

    /// Returns the number of remembered requests.
    fn len(&self) -> usize {
        self.request_count + self.keys.len()
    }
}

/// Returns the index of the entry that opened a session.
#[expect(clippy::cast_possible_truncation, reason = "the lower half is the index")]
const fn opened_at(session: u128) -> u64 {
    session as u64
}

// --- The checkpoint ---

/// The file with a copy of the table. Without it, a start has to read ten minutes of the log.
///
/// ```text
/// ┌─────────┬──────────┬──────────┬──────────────────────────────────────────────┐
/// │ crc32c  │ index    │ term     │ sessions with their requests, and then keys: │
/// │ u32     │ u64      │ u64      │ the count of each before them                │
/// └─────────┴──────────┴──────────┴──────────────────────────────────────────────┘
/// ```
/// These are the requests of anonymous clients. Each other client follows with its name and its
/// requests.
///
/// Numbers are little-endian. The copy is made from the log up to `index`, a committed entry of
/// `term`. The file is never synced. If it is missing or corrupt, the node reads the log instead.
const FILE: &str = "requests";
const NEW_FILE: &str = "requests.new";

/// A copy of the table for the log up to one entry.
#[derive(Debug)]
pub(crate) struct Checkpoint {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) table: DedupTable,
}

impl Checkpoint {
    /// Reads the checkpoint of a directory. Returns `None` if it is missing or corrupt.
    pub(crate) fn load<D: Disk>(disk: &mut D) -> io::Result<Option<Self>> {
        let Some(file) = disk.open(FILE)? else { return Ok(None) };
        let mut bytes = vec![0; usize::try_from(file.len()?).unwrap_or(0)];
        let mut filled = 0;
        while filled < bytes.len() {
            match file.read_at(&mut bytes[filled..], filled as u64)? {
                0 => return Ok(None),
                count => filled += count,
            }
        }
        Ok(Self::decode(&bytes))
    }

    /// Stores a checkpoint that [`DedupTable::encode`] has made.
    pub(crate) fn store<D: Disk>(disk: &mut D, encoded: &[u8]) -> io::Result<()> {
        if disk.open(NEW_FILE)?.is_some() {
            disk.remove(NEW_FILE)?;
        }
        disk.create(NEW_FILE)?.write_at(encoded, 0)?;
        disk.rename(NEW_FILE, FILE)
    }

    /// Removes the checkpoint, if there is one. It must not outlive the log that it was made from.
    pub(crate) fn remove<D: Disk>(disk: &mut D) -> io::Result<()> {
        if disk.open(FILE)?.is_some() { disk.remove(FILE) } else { Ok(()) }
    }

    /// Verifies the checksum, and takes the index and the term from `rest`. The table of the result
    /// is empty.
    pub(crate) fn decode_position(rest: &mut &[u8]) -> Option<Self> {
        if rest.try_get_u32_le().ok()? != crc32c::crc32c(rest) {
            return None;
        }
        let index = rest.try_get_u64_le().ok()?;
        let term = rest.try_get_u64_le().ok()?;
        Some(Self { index, term, table: DedupTable::default() })
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let rest = &mut bytes;
        let Self { index, term, mut table } = Self::decode_position(rest)?;
        table.clients.insert(ClientName::ANONYMOUS, ClientRequests::decode(rest)?);
        while !rest.is_empty() {
            let client = ClientName::decode_named(rest)?;
            table.clients.insert(client, ClientRequests::decode(rest)?);
        }
        table.recount();
        Some(Self { index, term, table })
    }
}

impl RequestRecord {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.index);
        out.put_u64_le(self.first_seq);
        out.put_u32_le(self.digest);
        out.put_u32_le(self.record_count | if self.more.is_some() { HAS_MORE } else { 0 });
        out.put_u64_le(self.time_ms);
        if let Some(more) = &self.more {
            out.put_u16_le(u16::try_from(more.len()).expect("a request has few operations"));
            more.iter().for_each(|result| out.put_u64_le(*result));
        }
    }

    fn decode(rest: &mut &[u8]) -> Option<Self> {
        let mut record = Self {
            index: rest.try_get_u64_le().ok()?,
            first_seq: rest.try_get_u64_le().ok()?,
            digest: rest.try_get_u32_le().ok()?,
            record_count: rest.try_get_u32_le().ok()?,
            time_ms: rest.try_get_u64_le().ok()?,
            more: None,
        };
        if record.record_count & HAS_MORE != 0 {
            record.record_count -= HAS_MORE;
            let count = rest.try_get_u16_le().ok()?;
            record.more =
                Some((0..count).map(|_| rest.try_get_u64_le().ok()).collect::<Option<_>>()?);
        }
        Some(record)
    }
}

impl DedupTable {
    /// Returns a [`Checkpoint`] for the log up to `index`, an entry of `term`.
    pub(crate) fn encode(&self, index: u64, term: u64) -> Vec<u8> {
        // The checksum takes the place of these four bytes at the end.
        let mut out = vec![0; 4];
        out.put_u64_le(index);
        out.put_u64_le(term);
        let none = ClientRequests::default();
        self.clients.get(&ClientName::ANONYMOUS).unwrap_or(&none).encode(index, &mut out);
        for (client, requests) in self.clients.iter().filter(|(name, _)| !name.is_anonymous()) {
            client.encode(&mut out);
            requests.encode(index, &mut out);
        }
        let crc = crc32c::crc32c(&out[4..]);
        out[..4].copy_from_slice(&crc.to_le_bytes());
        out
    }
}

impl ClientRequests {
    fn encode(&self, index: u64, out: &mut Vec<u8>) {
        let is_kept = |record: &RequestRecord| record.index <= index;
        let sessions = || self.sessions.iter().filter(|(id, _)| opened_at(**id) <= index);
        out.put_u64_le(sessions().count() as u64);
        for (id, session) in sessions() {
            let requests = || session.requests.iter().filter(|(_, record)| is_kept(record));
            out.put_u128_le(*id);
            out.put_u64_le(session.forgotten_below());
            out.put_u64_le(session.used_ms);
            out.put_u64_le(requests().count() as u64);
            for (number, record) in requests() {
                out.put_u64_le(*number);
                record.encode(out);
            }
        }
        // One scan and a sort take much less of the driver's time than a lookup for each of
        // `keys_by_age`.
        let mut keys = Vec::from_iter(self.keys.iter().filter(|(_, record)| is_kept(record)));
        keys.sort_by_cached_key(|(_, record)| (record.time_ms, record.index));
        out.put_u64_le(keys.len() as u64);
        for (key, record) in keys {
            RequestId::Key(Arc::clone(key)).encode(out);
            record.encode(out);
        }
    }

    fn decode(rest: &mut &[u8]) -> Option<Self> {
        let mut table = Self::default();
        for _ in 0..rest.try_get_u64_le().ok()? {
            let id = rest.try_get_u128_le().ok()?;
            let mut session = Session {
                answered_below: rest.try_get_u64_le().ok()?,
                seen_from: 0,
                used_ms: rest.try_get_u64_le().ok()?,
                requests: VecDeque::new(),
            };
            for _ in 0..rest.try_get_u64_le().ok()? {
                session
                    .requests
                    .push_back((rest.try_get_u64_le().ok()?, RequestRecord::decode(rest)?));
            }
            table.sessions.insert(id, session);
        }
        for _ in 0..rest.try_get_u64_le().ok()? {
            let RequestId::Key(key) = RequestId::decode(rest)? else { return None };
            let record = RequestRecord::decode(rest)?;
            table.keys_by_age.push_back((record.time_ms, Arc::clone(&key)));
            table.keys.insert(key, record);
        }
        table.recount();
        Some(table)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tercet_wal::MemDisk;

    use super::*;

    const NO_LIMIT: usize = usize::MAX;

    fn record(index: u64, time_ms: u64) -> RequestRecord {
        RequestRecord {
            more: None,
            index,
            first_seq: index * 10,
            record_count: 1,
            digest: 7,
            time_ms,
        }
    }

    fn key(number: u64) -> RequestId {
        RequestId::from_key(&number.to_string()).unwrap()
    }

    fn numbered(session: u128, number: u64, answered_below: u64) -> RequestId {
        RequestId::Numbered(Numbered { session, number, answered_below })
    }

    /// Shorthands for an anonymous client.
    impl DedupTable {
        fn add(&mut self, id: &RequestId, record: RequestRecord) {
            self.insert(LoggedRequest { client: ClientName::ANONYMOUS, id: id.clone(), record });
        }

        fn look_up(&self, id: &RequestId, bytes_max: usize) -> LookupResult {
            self.find(&ClientName::ANONYMOUS, id, 0, bytes_max)
        }
    }

    fn with_session() -> (DedupTable, u128) {
        let mut table = DedupTable::default();
        table.add(&RequestId::OpenSession { nonce: 5 }, record(1, 0));
        (table, session_id(5, 1))
    }

    #[test]
    fn a_session_remembers_what_its_client_may_repeat() {
        let (mut table, id) = with_session();
        for number in 1..=100_000 {
            let request = numbered(id, number, number.saturating_sub(2).max(1));
            assert_eq!(table.look_up(&request, 1 << 20), LookupResult::New);
            table.add(&request, record(number + 1, 0));
            assert_eq!(
                table.look_up(&request, 1 << 20),
                LookupResult::Known(record(number + 1, 0))
            );
        }
        assert_eq!(table.len(), 3, "the last three are not answered");
        assert_eq!(table.look_up(&numbered(id, 7, 1), NO_LIMIT), LookupResult::Forgotten);
        assert_eq!(table.look_up(&numbered(id + 1, 1, 1), NO_LIMIT), LookupResult::Forgotten);
    }

    #[test]
    fn requests_of_a_session_may_overtake_each_other() {
        let (mut table, id) = with_session();
        for (number, index) in [(3, 2), (1, 3), (2, 4)] {
            assert_eq!(table.look_up(&numbered(id, number, 1), NO_LIMIT), LookupResult::New);
            table.add(&numbered(id, number, 1), record(index, 0));
        }
        let found = [1, 2, 3].map(|number| table.look_up(&numbered(id, number, 1), NO_LIMIT));
        assert_eq!(found, [3, 4, 2].map(|index| LookupResult::Known(record(index, 0))));
    }

    #[test]
    fn keys_are_kept_for_ten_minutes_of_log_time_and_no_longer() {
        let mut table = DedupTable::default();
        table.add(&key(1), record(1, 1000));
        table.add(&key(2), record(2, 1000 + KEPT_MS));
        assert_eq!(table.look_up(&key(1), NO_LIMIT), LookupResult::Known(record(1, 1000)));
        table.add(&key(3), record(3, 1001 + KEPT_MS));
        assert_eq!(table.look_up(&key(1), NO_LIMIT), LookupResult::New);
        assert_eq!(table.len(), 2);
    }

    #[test]
    fn a_full_table_refuses_new_keys_and_sessions_and_keeps_the_old() {
        let (mut table, id) = with_session();
        table.add(&key(1), record(2, 0));
        let full = table.bytes();
        assert_eq!(table.look_up(&key(2), full), LookupResult::Full);
        assert_eq!(table.look_up(&RequestId::OpenSession { nonce: 1 }, full), LookupResult::Full);
        assert_eq!(table.look_up(&key(1), full), LookupResult::Known(record(2, 0)));
        assert_eq!(table.look_up(&numbered(id, 1, 1), full), LookupResult::New);
    }

    /// Log time goes back when a node's last entries are replaced by those of a leader that was down.
    #[test]
    fn the_time_of_a_truncated_entry_does_not_keep_a_table_full() {
        let mut table = DedupTable::default();
        table.add(&key(1), record(1, 100 * KEPT_MS));
        table.truncate(1);
        table.add(&key(2), record(1, 0));
        let found = table.find(&ClientName::ANONYMOUS, &key(3), 2 * KEPT_MS, table.bytes());
        assert_eq!(found, LookupResult::New);
    }

    #[test]
    fn a_key_that_the_leader_had_forgotten_is_kept_from_its_second_use_on() {
        let mut table = DedupTable::default();
        table.add(&key(1), record(1, 0));
        table.add(&key(1), record(2, KEPT_MS));
        table.add(&key(2), record(3, KEPT_MS + 1));
        assert_eq!(table.look_up(&key(1), NO_LIMIT), LookupResult::Known(record(2, KEPT_MS)));
    }

    /// If all clients use keys, no other request comes that would make the table forget.
    #[test]
    fn a_full_table_has_room_again_when_its_keys_are_old() {
        let mut table = DedupTable::default();
        (1..=10).for_each(|number| table.add(&key(number), record(number, 0)));
        let (full, later) = (table.bytes(), KEPT_MS + 1);
        assert_eq!(table.look_up(&key(11), full), LookupResult::Full);
        for number in 11..=15 {
            let found = table.find(&ClientName::ANONYMOUS, &key(number), later, full);
            assert_eq!(found, LookupResult::New);
            table.add(&key(number), record(number, later));
        }
    }

    #[test]
    fn a_client_can_neither_use_nor_block_the_requests_of_another() {
        let (mut table, session) = with_session();
        let [greedy, other] = ["greedy", "other"].map(|name| name.parse::<ClientName>().unwrap());
        let bytes_max = 100 * KEY_BYTES;
        for index in 2..200 {
            if table.find(&greedy, &key(index), 0, bytes_max) == LookupResult::New {
                let (id, record) = (key(index), record(index, 0));
                table.insert(LoggedRequest { client: greedy.clone(), id, record });
            }
        }
        assert_eq!(table.len(), 49, "half of the room that the session leaves");
        let table = Checkpoint::decode(&table.encode(200, 1)).unwrap().table;
        assert_eq!(table.find(&greedy, &key(2), 0, bytes_max), LookupResult::Known(record(2, 0)));
        assert_eq!(table.find(&other, &key(2), 0, bytes_max), LookupResult::New);
        let foreign = numbered(session, 1, 1);
        assert_eq!(table.find(&other, &foreign, 0, bytes_max), LookupResult::Forgotten);
    }

    #[test]
    fn many_sessions_give_a_client_no_more_room() {
        let (mut table, client) = (DedupTable::default(), "greedy".parse::<ClientName>().unwrap());
        let opens = (0..10).map(|nonce| RequestId::OpenSession { nonce });
        let requests = (0..30_000).map(|nth| numbered(session_id(nth % 10, 1), 1 + nth, 1));
        for id in opens.chain(requests) {
            if table.find(&client, &id, 0, 1_000_000) == LookupResult::New {
                table.insert(LoggedRequest { client: client.clone(), id, record: record(1, 0) });
            }
        }
        assert_eq!(table.bytes() / 1000, 500);
    }

    #[test]
    fn a_session_whose_first_entry_is_repaired_takes_its_earlier_numbers() {
        let (mut table, id) = (DedupTable::default(), session_id(7, 1));
        table.add(&numbered(id, 3, 1), record(2, 0));
        table.add(&numbered(id, 2, 1), record(3, 0));
        assert_eq!(table.look_up(&numbered(id, 1, 1), NO_LIMIT), LookupResult::Forgotten);
        table.add(&RequestId::OpenSession { nonce: 7 }, record(1, 0));
        assert_eq!(table.look_up(&numbered(id, 1, 1), NO_LIMIT), LookupResult::New);
        assert_eq!(table.look_up(&numbered(id, 2, 1), NO_LIMIT), LookupResult::Known(record(3, 0)));
    }

    #[test]
    fn idle_sessions_are_forgotten() {
        let (mut table, id) = with_session();
        table.add(&numbered(id, 1, 1), record(2, 5 * 60_000));
        table.add(&key(1), record(3, 5 * 60_000 + KEPT_MS));
        assert_eq!(table.look_up(&numbered(id, 2, 1), NO_LIMIT), LookupResult::New);
        table.add(&key(1), record(4, 7 * 60_000 + KEPT_MS));
        assert_eq!(table.look_up(&numbered(id, 2, 1), NO_LIMIT), LookupResult::Forgotten);
        assert_eq!(table.clients[&ClientName::ANONYMOUS].sessions.len(), 0);
    }

    proptest! {
        /// Truncation undoes the insertion of requests, and a checkpoint restores the table.
        #[test]
        fn the_table_is_a_function_of_the_log(
            requests in prop::collection::vec((0..3_u64, 1..30_u64), 1..80),
            cut in 1..80_u64,
        ) {
            let build = |count: usize| {
                let (mut table, id) = with_session();
                for (index, (kind, number)) in (2..).zip(&requests).take(count) {
                    let request = match kind {
                        0 => key(*number),
                        1 => numbered(id, *number, 1),
                        _ => RequestId::OpenSession { nonce: *number },
                    };
                    if table.look_up(&request, NO_LIMIT) == LookupResult::New {
                        table.add(&request, record(index, 0));
                    }
                }
                table
            };
            let kept = usize::try_from(cut).unwrap().min(requests.len());
            let (mut whole, part) = (build(requests.len()), build(kept));
            let mut disk = MemDisk::new();
            let last = kept as u64 + 1;
            Checkpoint::store(&mut disk, &whole.encode(last, 4)).unwrap();
            let loaded = Checkpoint::load(&mut disk).unwrap().unwrap();
            prop_assert_eq!((loaded.index, loaded.term), (last, 4));
            prop_assert_eq!(loaded.table.encode(last, 4), part.encode(last, 4));
            prop_assert_eq!(loaded.table.bytes(), part.bytes());
            whole.truncate(last + 1);
            prop_assert_eq!(whole.encode(last, 4), part.encode(last, 4));
            prop_assert_eq!(whole.bytes(), part.bytes());
        }
    }

    #[test]
    fn a_damaged_checkpoint_is_none() {
        let (table, _) = with_session();
        let bytes = table.encode(1, 1);
        assert!(Checkpoint::decode(&bytes).is_some());
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert!(
                Checkpoint::decode(&damaged).is_none()
                    && Checkpoint::decode(&bytes[..at]).is_none()
            );
        }
    }

    #[test]
    fn migrated_keys_are_bounded_and_found_by_their_old_names() {
        let mut table = DedupTable::default();
        let count = compat::KEYS_MAX as u64 + 1;
        for index in 1..=count {
            let id = RequestId::Key(compat::key_of(index.into()));
            let record = RequestRecord { index, ..RequestRecord::default() };
            table.insert(LoggedRequest { client: compat::CLIENT.clone(), id, record });
        }
        assert_eq!(table.len(), compat::KEYS_MAX);
        let binary = "\0".repeat(15) + "A";
        for (key, index) in [
            ("00000000000000000000000000000001", None),
            ("00000000000000000000000000000002", Some(2)),
            ("00000000-0000-0000-0000-00000000000A", Some(10)),
            (&binary, Some(65)),
        ] {
            assert_eq!(table.find_migrated(key).map(|record| record.index), index, "{key:?}");
        }
    }
}
