//! Reads of records for clients, and the barriers that make them linearizable.
//!
//! A read is a [`ReadJob`] that goes back and forth: the driver finds where its records are, and a
//! worker thread reads or decompresses them. [`Driver::go_on_reading`] decides each step.
//!
//! A linearizable read first waits at a *barrier*: the leader confirms its commit index, and this
//! node applies the log up to there.

use std::time::{Duration, Instant};

use tercet_client::{ApiError, v1};
use tercet_replica::Fatal;
use tercet_streams::{Needs, ReadError, ReadPlan, Reading};
use tercet_wal::RealFile;
use tokio::sync::oneshot;

use super::{Driver, TURN_TIME};
use crate::command::{
    EntriesPage, Page, PartitionsQuery, PartitionsReply, Range, ReadReply, ViewReply, lost_state,
    read_error, require_one_partition,
};

/// The numbers of threads that read records from the disk, and that decompress those in memory.
pub(super) const READERS: usize = 4;
pub(super) const DECODERS: usize = 2;
/// After this time on a thread, a read goes to the end of the queue.
const TIME_SLICE: Duration = Duration::from_millis(10);
/// After this time, a read lets other threads run. On a busy machine, a write would otherwise wait
/// for it at each hop.
const YIELD_TIME: Duration = Duration::from_micros(250);
/// After this time on threads, a read of many streams ends with the records that it has.
const READ_TIME: Duration = Duration::from_millis(100);
/// Up to this many reads of at most [`SMALL_READ_BYTES`] go to a thread together. Waking it takes
/// longer than such a read.
const BATCH_READS: usize = 32;
const SMALL_READ_BYTES: usize = 16 << 10;

/// A read that passes between the driver and the worker threads.
#[derive(Debug)]
pub(super) struct ReadJob {
    plan: ReadPlan<RealFile>,
    reply: ReadReply,
    /// Whether it reads one range, whose error is then the whole answer.
    is_single: bool,
    /// Whether it may share a thread's wake-up with other reads.
    joins_batch: bool,
    /// Its time on worker threads so far.
    took: Duration,
}

impl ReadJob {
    /// Runs a batch of reads on a worker thread. After `YIELD_TIME`, the remaining ones go back to
    /// the driver unread. It hands them out one by one, so that other threads can take them.
    pub(super) fn run_all(mut jobs: Vec<Self>) -> Vec<Self> {
        let begun = Instant::now();
        let mut is_slow = false;
        for job in &mut jobs {
            if !is_slow {
                job.run();
                is_slow = begun.elapsed() >= YIELD_TIME;
            }
            job.joins_batch &= !is_slow;
        }
        jobs
    }

    /// Sends the pages of a read that is complete.
    fn answer(mut self) {
        let mut pages =
            self.plan.take_pages().map(|(_, page)| page.map(Page::from).map_err(read_error));
        if self.is_single {
            self.reply.send(pages.next().expect("it has one read"));
        } else {
            self.reply.send_all(pages.collect());
        }
    }

    /// Takes steps until the read needs the driver again, or its time slice is over.
    fn run(&mut self) {
        let begun = Instant::now();
        let mut yield_at = YIELD_TIME;
        while self.plan.step() {
            let took = begun.elapsed();
            if took >= TIME_SLICE {
                break;
            }
            if took >= yield_at {
                std::thread::yield_now();
                yield_at = begun.elapsed() + YIELD_TIME;
            }
        }
        self.took += begun.elapsed();
        if self.took >= READ_TIME && !self.is_single {
            // The read ends with the records that it has.
            self.plan.hurry();
        }
    }
}

fn reading_of(range: Range) -> Reading {
    let Range {
        source, start, limit, bytes_max, up_to_damage, undecoded, encoder, isolation, ..
    } = range;
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
    let reading = Reading::of(source.name, source.id, start, limit, bytes_max)
        .leaving(undecoded)
        .with_encoder(encoder)
        .with_isolation(isolation);
    if up_to_damage { reading.up_to_damage() } else { reading }
}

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
    /// Asks the replica for a barrier, or fails the caller at once if that could never end.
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
        // A node with a full disk takes no entries. If its catalog is not complete, as a failed
        // listing of all streams shows, it stays so, and the caller would wait for ever.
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

    /// Begins a read of one range. A read of a whole topic fails if that has several partitions.
    pub(super) fn read(&self, range: Range, reply: ReadReply) {
        if range.is_for_topic {
            let check = |catalog: &_| require_one_partition(catalog, &range.source.name);
            if let Ok(Err(error)) = self.replica.inspect(check) {
                return reply.send(Err(error));
            }
        }
        self.read_many(vec![range], None, reply);
    }

    /// Begins reads that share `bytes_max`. Without it, `ranges` has one range, and the answer is
    /// that range's page or error.
    pub(super) fn read_many(&self, ranges: Vec<Range>, bytes_max: Option<usize>, reply: ReadReply) {
        // A reader that knows the id of a stream would take `NOT_FOUND` for its deletion.
        let is_unknown = |range: &Range| {
            range.source.id.is_some_and(|id| self.replica.next_seq_of(id).is_none())
        };
        if self.is_quarantined() && ranges.iter().any(is_unknown) {
            return reply.send(Err(lost_state()));
        }
        if let Some(error) = self.blocked_by_damage() {
            return reply.send(Err(error));
        }
        let is_named = ranges.iter().any(|range| !range.source.name.is_default());
        if is_named && let Err(error) = self.check_streams() {
            return reply.send(Err(error));
        }
        let plan = ReadPlan::new(
            ranges.into_iter().map(reading_of).collect(),
            bytes_max.unwrap_or(usize::MAX),
        );
        self.go_on_reading(ReadJob {
            plan,
            reply,
            is_single: bytes_max.is_none(),
            joins_batch: bytes_max.is_none(),
            took: Duration::ZERO,
        });
    }

    /// Continues the reads that the worker threads have returned, for a short time.
    pub(super) fn collect_reads(&self) {
        for workers in [&self.decoders, &self.record_readers] {
            let mut begun = None;
            while let Some(jobs) = workers.take() {
                let begun = begun.get_or_insert_with(Instant::now);
                for job in jobs {
                    self.go_on_reading(job);
                }
                if begun.elapsed() >= TURN_TIME {
                    // The next turn takes the rest.
                    workers.ended().notify_one();
                    break;
                }
            }
        }
    }

    /// Answers a read, or reserves the memory for its next steps and hands it to a worker thread.
    fn go_on_reading(&self, mut job: ReadJob) {
        let needs = job.plan.advance(|reading| self.replica.find(reading));
        let workers = match needs {
            Needs::Disk => &self.record_readers,
            Needs::Processor => &self.decoders,
            Needs::Nothing => return job.answer(),
        };
        let memory = job.plan.memory();
        if job.reply.is_closed() {
            return;
        }
        // If there is no room, `reserve` ends the read, and tells the caller how much to wait for.
        let Some(reply) = job.reply.reserve(memory) else { return };
        let job = ReadJob { reply, ..job };
        let is_small = job.joins_batch && needs == Needs::Disk && memory <= SMALL_READ_BYTES;
        if !is_small {
            return workers.begin(vec![job]);
        }
        self.small_reads.borrow_mut().push(job);
        if self.small_reads.borrow().len() == BATCH_READS {
            self.begin_small_reads();
        }
    }

    /// Hands the small reads of this turn to a worker thread.
    pub(super) fn begin_small_reads(&self) {
        let jobs = self.small_reads.take();
        if !jobs.is_empty() {
            self.record_readers.begin(jobs);
        }
    }
}
