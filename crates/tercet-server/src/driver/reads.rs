//! Reads of records for clients, and the barriers that make them linearizable.

use tercet_client::{ApiError, v1};
use tercet_replica::{Fatal, FoundRecords, PendingRecords, ReadError, Reading};
use tercet_wal::RealFile;
use tokio::sync::oneshot;

use super::Driver;
use crate::command::{
    EntriesPage, Page, PartitionsQuery, PartitionsReply, Range, ReadReply, ViewReply, read_error,
};

/// Records are read on a worker thread if at least this many bytes of them are on disk. Fewer bytes
/// are likely to be in the page cache, and reading them takes no longer than handing the read over.
const READ_BESIDE_BYTES: u64 = 64 << 10;
/// A read whose next entries have more than this many bytes will probably fill its page.
const LONG_READ_BYTES: usize = 512 << 10;

/// The receiver of the answer to a read barrier.
#[derive(Debug)]
pub(super) enum BarrierWaiter {
    /// A caller that asked only for the barrier.
    Barrier(oneshot::Sender<Result<(), ApiError>>),
    /// A reader. Its records are read as soon as the barrier is confirmed.
    Read(Range, ReadReply),
    /// A caller that looks at the catalog.
    View(ViewReply),
    /// A consumer at a new leader.
    Partitions(PartitionsQuery, PartitionsReply),
}

impl BarrierWaiter {
    fn needs_catalog(&self) -> bool {
        match self {
            Self::Barrier(_) | Self::Partitions(..) => false,
            Self::Read(range, _) => !range.source.name.is_default(),
            Self::View(_) => true,
        }
    }

    pub(super) fn fail(self, error: ApiError) {
        match self {
            Self::Barrier(reply) => drop(reply.send(Err(error))),
            Self::Partitions(_, reply) => drop(reply.send(Err(error))),
            Self::Read(_, reply) => reply.send(Err(error)),
            Self::View(reply) => drop(reply.send(Err(error))),
        }
    }
}

impl Driver<'_> {
    pub(super) fn read_barrier(&mut self, awaiting: BarrierWaiter) -> Result<(), Fatal> {
        if let Some(error) = self.blocked_by_damage() {
            awaiting.fail(error);
            return Ok(());
        }
        if self.leads()
            && let Some(error) = self.needs_a_record()
        {
            self.end_barrier(awaiting, Err(error));
            return Ok(());
        }
        // An incomplete node with a full disk gets no records, so its barrier would never end.
        if awaiting.needs_catalog()
            && self.replica.alarms().disk_full
            && let Err(error) = self.replica.streams("").map(drop)
        {
            awaiting.fail(read_error(error));
            return Ok(());
        }
        let tag = self.tag();
        self.barriers.insert(tag, awaiting);
        let now = self.now();
        self.replica.read_barrier(now, tag)
    }

    /// Answers a caller whose read barrier was confirmed, or failed.
    pub(super) fn end_barrier(&mut self, waiter: BarrierWaiter, done: Result<(), ApiError>) {
        match done {
            Ok(()) if waiter.needs_catalog() => self.await_catalog(waiter),
            Ok(()) => self.serve_waiter(waiter),
            Err(error) => waiter.fail(error),
        }
    }

    /// Answers a caller from what this node has applied.
    pub(super) fn serve_waiter(&mut self, waiter: BarrierWaiter) {
        match waiter {
            BarrierWaiter::Barrier(reply) => drop(reply.send(Ok(()))),
            BarrierWaiter::Partitions(query, reply) => self.await_commit_index(query, reply),
            BarrierWaiter::Read(range, reply) => self.read(range, reply),
            BarrierWaiter::View(reply) => drop(reply.send(self.view())),
        }
    }

    /// Finds entries for a backup. The caller reads them from the disk.
    pub(super) fn entries(&self, from: u64) -> Result<EntriesPage, ApiError> {
        let found = self.replica.committed_entries(from).map_err(|error| {
            if let ReadError::Damaged { index } = error {
                self.replica.suspect(index);
            }
            read_error(error)
        })?;
        let found = found.ok_or_else(|| self.no_leader())?;
        let identity = self.replica.identity();
        let hex = |id: Option<u128>| format!("{:032x}", id.unwrap_or_default());
        let history = v1::History {
            cluster_name: identity.cluster_name.clone(),
            origin_id: hex(identity.generation.origin),
            cluster_id: hex(identity.cluster_id),
            generation: identity.generation.number,
            cluster_version: identity.version,
        };
        Ok(EntriesPage { history, found })
    }

    pub(super) fn read(&self, range: Range, reply: ReadReply) {
        if let Some(error) = self.blocked_by_damage() {
            return reply.send(Err(error));
        }
        let limit = usize::try_from(range.limit).unwrap_or(usize::MAX);
        let bytes_max = usize::try_from(range.bytes_max).unwrap_or(usize::MAX);
        let Range { source, start, up_to_damage, undecoded, isolation, .. } = range;
        if !source.name.is_default()
            && let Err(error) = self.check_streams()
        {
            return reply.send(Err(error));
        }
        let reading = Reading::of(source.name, source.id, start, limit, bytes_max)
            .leaving(undecoded)
            .with_isolation(isolation);
        self.go_on_reading(if up_to_damage { reading.up_to_damage() } else { reading }, reply);
    }

    /// Continues a read until it has enough records for an answer. Long reads from the disk, and
    /// decompression, are handed to a worker thread, which returns them to [`Self::settle`]. Their memory is reserved first.
    pub(super) fn go_on_reading(&self, mut reading: Reading, reply: ReadReply) {
        let records = loop {
            let (held, page) = (reading.memory(), reading.bytes_min());
            match self.replica.find(reading) {
                Ok(FoundRecords::OnDisk(unread)) if unread.bytes() >= READ_BESIDE_BYTES => {
                    // A long read reserves its whole page, so that it is seldom dropped half done.
                    let step = usize::try_from(unread.entry_bytes()).expect("it fits into memory");
                    let bytes = step + if step > LONG_READ_BYTES { held.max(page) } else { held };
                    if !reply.is_closed()
                        && let Some(reply) = reply.reserve(bytes)
                    {
                        self.record_reader.begin((unread, reply));
                    }
                    return;
                }
                Ok(FoundRecords::OnDisk(unread)) => reading = unread.read(),
                Ok(FoundRecords::All(records)) => break Ok(records),
                Err(error) => break Err(error),
            }
        };
        reply.send(records.map(Page::from).map_err(read_error));
    }
}

pub(super) fn read_records(
    (unread, reply): (PendingRecords<RealFile>, ReadReply),
) -> (Reading, ReadReply) {
    (unread.read(), reply)
}
