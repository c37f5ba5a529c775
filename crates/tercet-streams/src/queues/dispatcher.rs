//! Serves the workers that wait for one queue on one node, in the order of their arrival.
//!
//! ```text
//!  wait ─► poll ─► Read ─► note_read ─► poll ─► Acquire ─► note_answer ─► a delivery, or it waits on
//!                  one window                   one for each worker, many in flight
//! ```
//! Nothing here is needed for safety: the leader picks the jobs, and a worker gets only what is committed. The
//! dispatcher keeps idle workers out of the log, and lets busy ones share a read.
//!
//! Its catalog trails the requests in flight. So each of them has a *claim*, a guess of what it takes. When the leader
//! refuses one, the guesses were wrong, and the dispatcher waits until the catalog shows all answers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::{Window, WindowRead};
use crate::catalog::HeldSuspects;
use crate::{
    Acquired, Acquisition, Catalog, ConsumerName, Holder, JobState, LetterPlace, Name, Operation,
    QueueAction, QueueInfo, QueueSettings, StreamRecord,
};

/// The fewest and the most records of a window. Between these, its size follows the demand.
const WINDOW_RECORDS: (usize, usize) = (16, 4096);
/// How long a window is used, in milliseconds. Then the next partition has its turn.
const WINDOW_MS: u64 = 200;
/// The pause after a failure unless the catalog changes, in milliseconds.
const BACKOFF_MS: u64 = 20;

/// The partitions from which a worker takes jobs.
#[derive(Clone, Debug)]
pub enum QueueScope {
    /// Those of the queue's topics whose names begin with one of these.
    Prefixes(Arc<[String]>),
    /// Those of them that have these ids.
    Streams(Arc<BTreeSet<u64>>),
}

/// What a worker waits for.
#[derive(Clone, Debug)]
pub struct Want {
    /// See [`Acquisition`].
    pub holder: Holder,
    /// The most jobs.
    pub limit: u32,
    /// About their size. The first may exceed it.
    pub bytes_max: usize,
    /// The length of the lease, if not the queue's.
    pub lease: Option<Duration>,
    /// Where the jobs may be.
    pub scope: QueueScope,
}

/// Names a worker's wait. A later one has a higher ticket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct WaitTicket(pub u64);

/// Something that the caller must do.
#[derive(Debug)]
pub enum QueueTask<'a, W> {
    /// Read a page for this worker and others, and call [`Dispatcher::note_read`].
    Read(WindowRead, &'a W),
    /// Submit this operation for the worker, and call [`Dispatcher::note_answer`].
    Acquire(WaitTicket, Operation, &'a W),
    /// Tell the worker that there is no job for it, or no such queue.
    Dismiss(W),
}

/// Jobs that a worker holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delivery {
    /// Their partition.
    pub stream: Name,
    /// Its id.
    pub stream_id: u64,
    /// The length of the lease.
    pub lease: Duration,
    /// The records in order, with their delivery counts.
    pub jobs: Vec<(StreamRecord, u16)>,
}

#[derive(Debug)]
struct QueueWaiter<W> {
    want: Want,
    worker: W,
    /// It is dismissed if a catalog with this index has no job for it.
    last_index: Option<u64>,
}

#[derive(Debug)]
struct PendingAcquisition {
    ticket: WaitTicket,
    stream_id: u64,
    /// The pending jobs that it takes, and the cursor after it.
    due: Range<u64>,
    cursor: u64,
    takes_suspect: bool,
    /// The index of its entry, once that is known.
    index: Option<u64>,
}

/// The workers of one queue. `W` is a worker that waits, and `M` the memory of a window.
#[derive(Debug)]
pub struct Dispatcher<W, M> {
    queue: ConsumerName,
    waiting: BTreeMap<WaitTicket, QueueWaiter<W>>,
    in_flight: BTreeMap<WaitTicket, (QueueWaiter<W>, Arc<Window<M>>)>,
    claims: Vec<PendingAcquisition>,
    /// The window in use, and the log time at which it ends.
    window: Option<(Arc<Window<M>>, u64)>,
    window_records: usize,
    /// The worker for which a window is being read.
    reader: Option<WaitTicket>,
    /// The worker for which the window was read, if its lease holds jobs already.
    retrying: Option<WaitTicket>,
    /// The last catalog index and log time that it has seen, and the same at the last failure.
    seen: (u64, u64),
    failed_at: Option<(u64, u64)>,
    /// The ids of the partitions, and what they were derived from.
    streams: Vec<u64>,
    streams_of: ((u64, u64), usize, Option<Name>),
    /// The id of the stream of the last window.
    turn: Option<u64>,
}

impl Want {
    /// Returns the most jobs that it takes, if these are the next records.
    fn limit_among(&self, records: &[StreamRecord]) -> u32 {
        let mut bytes = 0;
        let beyond = (0..self.limit).zip(records).find(|(_, record)| {
            bytes += record.bytes();
            bytes > self.bytes_max
        });
        beyond.map_or(self.limit, |(count, _)| count.max(1))
    }
}

impl QueueScope {
    fn has(&self, id: u64, stream: &Name) -> bool {
        match self {
            Self::Prefixes(prefixes) => prefixes.iter().any(|it| stream.split().0.starts_with(it)),
            Self::Streams(ids) => ids.contains(&id),
        }
    }
}

/// A queue in the catalog of one poll.
struct QueueView<'a> {
    catalog: &'a Catalog,
    queue: QueueInfo<'a>,
    settings: QueueSettings,
    suspects: HeldSuspects<'a>,
    has_room: bool,
    log_ms: u64,
}

impl QueueView<'_> {
    /// Returns the number after the last record of a stream that the queue may deliver.
    fn end_of(&self, id: u64) -> Option<u64> {
        Some(self.catalog.ends(id)?.visible(self.settings.isolation).end)
    }

    /// Returns the dead letter from which a job is read, if there is one.
    fn letter_of(&self, id: u64, seq: u64) -> Option<LetterPlace> {
        self.queue.partition(id).runs_in(seq..seq + 1).next()?.letter
    }
}

impl<W, M> Dispatcher<W, M> {
    /// Returns the dispatcher of a queue, which need not exist.
    pub fn new(queue: ConsumerName) -> Self {
        Self {
            queue,
            waiting: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            claims: Vec::new(),
            window: None,
            window_records: WINDOW_RECORDS.0,
            reader: None,
            retrying: None,
            seen: (0, 0),
            failed_at: None,
            streams: Vec::new(),
            streams_of: Default::default(),
            turn: None,
        }
    }

    /// Lets a worker wait.
    pub fn wait(&mut self, ticket: WaitTicket, want: Want, worker: W) {
        self.waiting.insert(ticket, QueueWaiter { want, worker, last_index: None });
    }

    /// Ends a wait, unless a catalog with this index or a later one has a job for it.
    pub fn finish(&mut self, ticket: WaitTicket, index: u64) {
        let in_flight = self.in_flight.get_mut(&ticket).map(|(waiter, _)| waiter);
        if let Some(waiter) = self.waiting.get_mut(&ticket).or(in_flight) {
            waiter.last_index = Some(index);
        }
    }

    /// Forgets the workers that have gone away, and a window that has ended by this log time.
    pub fn clean(&mut self, log_ms: u64, is_gone: impl Fn(&W) -> bool) {
        self.waiting.retain(|_, waiter| !is_gone(&waiter.worker));
        if self.window.take_if(|(_, end_ms)| *end_ms <= log_ms).is_some() {
            self.window_records = (self.window_records / 2).max(WINDOW_RECORDS.0);
        }
    }

    /// Returns whether no worker waits, and no task is open.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.in_flight.is_empty() && self.reader.is_none()
    }

    /// Returns whether a worker waits for a task.
    pub fn has_waiters(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns the ids of the queue's partitions, as of the last poll. Poll again when one of them is touched.
    pub fn streams(&self) -> &[u64] {
        &self.streams
    }

    /// Returns the log time at which a poll may find work without a change of the catalog.
    pub fn due_ms(&self, catalog: &Catalog) -> Option<u64> {
        let runs = catalog
            .queue(self.queue.as_str())
            .filter(|_| self.has_waiters())?
            .partitions()
            .flat_map(|it| it.1.runs());
        let delayed = runs.filter_map(|run| match run.state {
            JobState::Waiting(due_ms) => Some(due_ms),
            JobState::Held(..) | JobState::Rejected(_) | JobState::Exhausted(_) => None,
        });
        let backoff = self.failed_at.map(|(_, log_ms)| log_ms + BACKOFF_MS);
        delayed.chain(backoff).filter(|log_ms| *log_ms > self.seen.1).min()
    }

    /// Returns the next thing to do. Call it after each input until it returns `None`.
    pub fn poll(&mut self, catalog: &Catalog, log_ms: u64) -> Option<QueueTask<'_, W>> {
        if catalog.index() < self.seen.0 {
            // The node has lost its log, and the next one may have other entries.
            (self.window, self.failed_at) = (None, None);
            self.claims.retain(|claim| claim.index.is_none());
        }
        self.seen = (catalog.index(), log_ms);
        self.claims.retain(|claim| claim.index.is_none_or(|index| index > catalog.index()));
        let Some(queue) = catalog.queue(self.queue.as_str()) else {
            return self.waiting.pop_first().map(|(_, waiter)| QueueTask::Dismiss(waiter.worker));
        };
        if let Some((index, failed_ms)) = self.failed_at {
            let is_same =
                index == catalog.index() && (failed_ms..failed_ms + BACKOFF_MS).contains(&log_ms);
            if is_same || !self.claims.is_empty() {
                return None;
            }
            (self.failed_at, self.window) = (None, None);
        }
        if self.waiting.is_empty() || self.reader.is_some() {
            return None;
        }
        let view = QueueView {
            catalog,
            queue,
            settings: queue.settings(),
            suspects: HeldSuspects::of(queue),
            has_room: queue.room() > 0,
            log_ms,
        };
        if let Some((ticket, operation)) = self.claim(&view) {
            return Some(QueueTask::Acquire(ticket, operation, &self.in_flight[&ticket].0.worker));
        }
        self.choose_window(&view)
    }

    /// Returns the next record that a worker can get in a stream. Of due jobs it returns several.
    fn next_in(&self, view: &QueueView<'_>, id: u64) -> Option<Range<u64>> {
        let partition = view.queue.partition(id);
        let claims = || self.claims.iter().filter(|claim| claim.stream_id == id);
        for run in partition.runs() {
            if run.is_due(view.log_ms) && view.suspects.admit(run, &view.settings) {
                let mut seq = run.seqs.start;
                while let Some(claim) = claims().find(|claim| claim.due.contains(&seq)) {
                    seq = claim.due.end;
                }
                let is_alone = view.settings.delivers_alone(run.deliveries);
                // The leader would not deliver it while a request in flight takes another suspect.
                if run.is_suspect && is_alone && self.claims.iter().any(|claim| claim.takes_suspect)
                {
                    continue;
                }
                if seq < run.seqs.end {
                    return Some(seq..if is_alone { seq + 1 } else { run.seqs.end });
                }
            }
        }
        let cursor = claims().map(|claim| claim.cursor).fold(partition.cursor(), u64::max);
        let has_room = view.has_room && partition.pending() < view.settings.pending_max.into();
        (has_room && cursor < view.end_of(id)?).then_some(cursor..cursor)
    }

    fn first_for(&self, id: u64, stream: &Name) -> Option<WaitTicket> {
        self.waiting.iter().find(|(_, it)| it.want.scope.has(id, stream)).map(|(ticket, _)| *ticket)
    }

    /// Lets the next worker claim jobs in the window, or drops the window.
    fn claim(&mut self, view: &QueueView<'_>) -> Option<(WaitTicket, Operation)> {
        let (window, end_ms) = self.window.take()?;
        let Window { stream, stream_id, .. } = &*window;
        let (ticket, limit, due, cursor) = match self.retrying.take() {
            Some(ticket) => (ticket, 0, 0..0, 0),
            None => {
                let next = self.next_in(view, *stream_id);
                if next.as_ref().is_none_or(|next| next.start >= window.seqs.end) {
                    self.window_records = (2 * self.window_records).min(WINDOW_RECORDS.1);
                }
                let next = next.filter(|next| window.seqs.contains(&next.start))?;
                let needs_letter = view.letter_of(*stream_id, next.start).is_some();
                if needs_letter && window.record(next.start).is_none() {
                    return None;
                }
                let ticket = self.first_for(*stream_id, stream)?;
                let records = window.records_in(&(next.start..window.seqs.end));
                let limit = self.waiting[&ticket].want.limit_among(records);
                // A new window would fill the batch.
                let is_short = records.len() < limit as usize
                    && window.seqs.start < next.start
                    && window.seqs.end < view.end_of(*stream_id)?;
                if is_short && next.is_empty() {
                    return None;
                }
                let after = records.get(limit as usize);
                let end = after.map_or(window.seqs.end, |record| record.seq);
                match next.is_empty() {
                    true => (ticket, limit, 0..0, end),
                    false => (ticket, limit, next.start..next.end.min(end), 0),
                }
            }
        };
        let waiter = self.waiting.remove(&ticket)?;
        let Want { holder, lease, .. } = waiter.want;
        let present = Arc::clone(&window.present);
        let request = Acquisition { holder, limit, lease, window: window.seqs.clone(), present };
        let operation =
            Operation::of_jobs(&self.queue, (stream, *stream_id), QueueAction::Acquire(request));
        let mut taken = view.queue.partition(*stream_id).runs_in(due.clone());
        let takes_suspect = taken.any(|run| run.is_suspect);
        let stream_id = *stream_id;
        self.claims.push(PendingAcquisition {
            ticket,
            stream_id,
            due,
            cursor,
            takes_suspect,
            index: None,
        });
        self.in_flight.insert(ticket, (waiter, Arc::clone(&window)));
        self.window = Some((window, end_ms));
        Some((ticket, operation))
    }

    fn follow_streams(&mut self, QueueView { catalog, queue, settings, .. }: &QueueView<'_>) {
        let source = (catalog.stream_counts(), queue.partitions().count(), settings.topic.clone());
        let is_known = |(id, _)| self.streams.binary_search(&id).is_ok();
        if self.streams_of != source || !queue.partitions().all(is_known) {
            self.streams = queue.streams().iter().map(|stream| stream.id).collect();
            self.streams.sort_unstable();
            self.streams_of = source;
        }
    }

    /// Returns a waiting worker whose lease holds jobs, with their stream and the numbers that they span.
    fn find_retry(&self, queue: QueueInfo<'_>) -> Option<(WaitTicket, u64, Range<u64>)> {
        let mut runs = (queue.partitions())
            .flat_map(|(id, it)| {
                it.runs().iter().filter_map(move |run| Some((id, run, run.state.holder()?)))
            })
            .peekable();
        runs.peek()?;
        let leases = self.waiting.iter().filter(|(_, waiter)| waiter.want.holder.is_lease());
        let leases =
            BTreeMap::from_iter(leases.map(|(ticket, waiter)| (waiter.want.holder, *ticket)));
        let (id, first, holder) = runs.find(|(.., holder)| leases.contains_key(holder))?;
        let last = runs.filter(|it| (it.0, it.2) == (id, holder)).last().map_or(first, |it| it.1);
        Some((leases[&holder], id, first.seqs.start..last.seqs.end))
    }

    /// Dismisses a worker, or begins a read in the next partition that has jobs for one.
    fn choose_window(&mut self, view: &QueueView<'_>) -> Option<QueueTask<'_, W>> {
        self.follow_streams(view);
        let retry = self.find_retry(view.queue);
        let (before, after) =
            self.streams.split_at(self.streams.partition_point(|id| Some(*id) <= self.turn));
        let ready = after.iter().chain(before).filter_map(|id| {
            Some((*id, self.next_in(view, *id)?.start, view.catalog.name_of(*id)?))
        });
        let is_over = |(_, waiter): &(&WaitTicket, &QueueWaiter<W>)| {
            waiter.last_index.is_some_and(|index| index <= view.catalog.index())
                && !ready.clone().any(|(id, _, stream)| waiter.want.scope.has(id, stream))
        };
        if let Some((&ticket, _)) = self.waiting.iter().find(is_over).filter(|_| retry.is_none()) {
            return self.waiting.remove(&ticket).map(|waiter| QueueTask::Dismiss(waiter.worker));
        }
        let retrying = retry.as_ref().map(|(ticket, ..)| *ticket);
        let (ticket, id, seq, wanted) = match retry {
            Some((ticket, id, seqs)) => (ticket, id, seqs.start, seqs.end - seqs.start),
            None => ready.clone().find_map(|(id, seq, stream)| {
                let ticket = self.first_for(id, stream)?;
                Some((
                    ticket,
                    id,
                    seq,
                    self.waiting.values().map(|it| u64::from(it.want.limit)).sum(),
                ))
            })?,
        };
        let limit = usize::try_from(wanted)
            .unwrap_or(usize::MAX)
            .clamp(self.window_records, WINDOW_RECORDS.1);
        let isolation = view.settings.isolation;
        let read = WindowRead::of_jobs(view.queue, id, seq, limit, isolation)?;
        (self.reader, self.retrying, self.turn) = (Some(ticket), retrying, Some(id));
        Some(QueueTask::Read(read, &self.waiting[&ticket].worker))
    }

    /// Takes the result of a [`QueueTask::Read`], or `None` if it has failed. Returns the worker that it was for then.
    pub fn note_read(&mut self, window: Option<Window<M>>, log_ms: u64) -> Option<WaitTicket> {
        let reader = self.reader.take();
        let window = window.filter(|window| !window.seqs.is_empty());
        self.window = window.map(|window| (Arc::new(window), log_ms + WINDOW_MS));
        self.window.is_none().then(|| self.failed_at = Some(self.seen)).and(reader)
    }

    /// Takes the answer to a [`QueueTask::Acquire`]: the index and the results of its entry, or `None` after any failure.
    /// Returns the worker with its jobs. Otherwise it waits on, in its old place.
    pub fn note_answer(
        &mut self,
        ticket: WaitTicket,
        answer: Option<(u64, &[u64])>,
    ) -> Option<(W, Delivery)> {
        let (waiter, window) = self.in_flight.remove(&ticket).expect("each task has one answer");
        let is_own = |claim: &PendingAcquisition| claim.ticket == ticket && claim.index.is_none();
        let at = self.claims.iter().position(is_own).expect("it has a claim");
        let acquired =
            answer.and_then(|(index, results)| Some((index, Acquired::from_results(results)?)));
        let Some((index, Acquired { cursor, lease, jobs })) = acquired else {
            self.claims.remove(at);
            self.failed_at = Some(self.seen);
            self.waiting.insert(ticket, waiter);
            return None;
        };
        (self.claims[at].index, self.claims[at].cursor) = (Some(index), cursor);
        let jobs = jobs.iter().flat_map(|(seqs, deliveries)| {
            window.records_in(seqs).iter().map(|record| (record.clone(), *deliveries))
        });
        let jobs = Vec::from_iter(jobs);
        let Window { stream, stream_id, .. } = &*window;
        if jobs.is_empty() {
            self.waiting.insert(ticket, waiter);
            return None;
        }
        Some((
            waiter.worker,
            Delivery { stream: stream.clone(), stream_id: *stream_id, lease, jobs },
        ))
    }

    /// Ends the waits of all workers that have no task in flight, and returns those.
    pub fn remove_all(&mut self) -> impl Iterator<Item = W> + use<W, M> {
        std::mem::take(&mut self.waiting).into_values().map(|waiter| waiter.worker)
    }

    /// Ends the wait of a worker that has no task in flight, and returns it.
    pub fn remove(&mut self, ticket: WaitTicket) -> Option<W> {
        self.waiting.remove(&ticket).map(|waiter| waiter.worker)
    }
}
