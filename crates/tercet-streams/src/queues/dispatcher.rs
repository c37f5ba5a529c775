//! Serves the workers that wait for one queue on one node, in the order of their arrival.
//!
//! ```text
//!  wait ─► poll ─► Read ─► note_read ─► poll ─► Acquire ─► note_answer ─► a delivery, or it waits on
//!                  one window                   one for each worker, many in flight
//! ```
//! Nothing here is needed for safety: the leader picks the jobs, and a worker gets only what is
//! committed. The dispatcher keeps idle workers out of the log, and lets busy ones share a read.
//!
//! Its catalog trails the requests in flight. So each of them has a *claim*, a guess of what it
//! takes. When the leader refuses one, the guesses were wrong, and the dispatcher waits until the
//! catalog shows all answers.
//!
//! A *window* is a range of records of one partition, read into memory. An *acquisition* asks the
//! leader for jobs in a window, for one worker. A queue's *cursor* is the first record that was
//! never delivered. The unfinished jobs before it are *pending*, and a *run* is a range of them in
//! the same state. A *suspect* is a job whose lease ran out, so that it may have crashed its
//! worker.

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
const WINDOW_RECORDS_MIN: usize = 16;
const WINDOW_RECORDS_MAX: usize = 4096;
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
    /// Set when its wait has ended. It is dismissed as soon as a catalog with this index or a later
    /// one has no job for it.
    last_index: Option<u64>,
}

/// A worker whose acquisition has no answer yet, and the window with the records that it may get.
#[derive(Debug)]
struct AcquiringWorker<W, M> {
    waiter: QueueWaiter<W>,
    window: Arc<Window<M>>,
}

/// A guess of what a worker takes from a window.
#[derive(Debug)]
struct Guess {
    ticket: WaitTicket,
    /// See [`Acquisition::limit`].
    limit: u32,
    /// The pending jobs that it takes.
    due: Range<u64>,
    /// The cursor after it, or 0 if it takes no new jobs. The leader's answer corrects it.
    cursor: u64,
}

/// A guess that stands in for an acquisition until the catalog shows it.
#[derive(Debug)]
struct JobClaim {
    guess: Guess,
    stream_id: u64,
    /// Whether a suspect is among the pending jobs of the guess.
    takes_suspect: bool,
    /// The index of its entry, once that is known.
    index: Option<u64>,
}

/// The window in use.
#[derive(Debug)]
struct OpenWindow<M> {
    window: Arc<Window<M>>,
    /// The log time at which it ends.
    end_ms: u64,
}

/// The catalog index and the log time of a poll.
#[derive(Clone, Copy, Default, Debug)]
struct PollTime {
    index: u64,
    log_ms: u64,
}

/// What the list of a queue's partitions is derived from.
#[derive(PartialEq, Eq, Default, Debug)]
struct StreamsSource {
    /// How many streams the catalog has created, and how many it has deleted.
    stream_counts: (u64, u64),
    /// The number of the partitions in which the queue has a cursor.
    cursors: usize,
    /// The topic that the queue was created for.
    topic: Option<Name>,
}

/// The next jobs of a partition that nobody has claimed.
enum NextJobs {
    /// These have waited, and are due. There is at least one.
    Due(Range<u64>),
    /// The records from this one on were never delivered.
    New(u64),
}

/// A partition that has a job to deliver.
struct ReadyStream<'a> {
    id: u64,
    name: &'a Name,
    /// The number of that job.
    seq: u64,
}

/// The jobs for which the next window is read.
struct WantedJobs {
    /// The worker in whose name it is read.
    ticket: WaitTicket,
    stream_id: u64,
    from_seq: u64,
    count: u64,
}

/// The workers of one queue. `W` is a worker that waits, and `M` the memory of a window.
#[derive(Debug)]
pub struct Dispatcher<W, M> {
    queue: ConsumerName,
    /// The workers that have no acquisition in flight, the oldest first.
    waiting: BTreeMap<WaitTicket, QueueWaiter<W>>,
    in_flight: BTreeMap<WaitTicket, AcquiringWorker<W, M>>,
    /// The acquisitions that the catalog does not show yet, with or without an answer.
    claims: Vec<JobClaim>,
    open: Option<OpenWindow<M>>,
    /// The fewest records of the next window.
    window_records: usize,
    /// The worker for which a window is being read.
    reader: Option<WaitTicket>,
    /// The worker for which the window was read, if its lease holds jobs already.
    retrying: Option<WaitTicket>,
    /// The last poll.
    seen: PollTime,
    /// The last poll before a read or an acquisition failed, until the pause after that is over.
    failed_at: Option<PollTime>,
    /// The ids of the partitions, in order.
    streams: Vec<u64>,
    streams_source: StreamsSource,
    /// The id of the stream of the last window.
    turn: Option<u64>,
}

impl Want {
    /// Returns the most jobs that it takes, if these are the next records.
    fn limit_among(&self, records: &[StreamRecord]) -> u32 {
        let mut bytes = 0;
        for (count, record) in (0..self.limit).zip(records) {
            bytes += record.bytes();
            if bytes > self.bytes_max {
                return count.max(1);
            }
        }
        self.limit
    }
}

impl NextJobs {
    const fn first_seq(&self) -> u64 {
        match self {
            Self::Due(seqs) => seqs.start,
            Self::New(seq) => *seq,
        }
    }
}

impl QueueScope {
    fn has(&self, id: u64, stream: &Name) -> bool {
        match self {
            Self::Prefixes(prefixes) => {
                let (topic, _) = stream.split();
                prefixes.iter().any(|prefix| topic.starts_with(prefix))
            }
            Self::Streams(ids) => ids.contains(&id),
        }
    }
}

impl Delivery {
    /// Joins the jobs that the leader has picked with their records.
    fn of<M>(acquired: &Acquired, window: &Window<M>) -> Self {
        let jobs = acquired.jobs.iter().flat_map(|(seqs, deliveries)| {
            window.records_in(seqs).iter().map(|record| (record.clone(), *deliveries))
        });
        Self {
            stream: window.stream.clone(),
            stream_id: window.stream_id,
            lease: acquired.lease,
            jobs: jobs.collect(),
        }
    }
}

/// A queue in the catalog of one poll.
struct QueueView<'a> {
    catalog: &'a Catalog,
    queue: QueueInfo<'a>,
    settings: QueueSettings,
    /// The suspects that workers hold. They may keep another suspect from being delivered.
    suspects: HeldSuspects<'a>,
    /// Whether the catalog can take further pending jobs of this queue.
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
            open: None,
            window_records: WINDOW_RECORDS_MIN,
            reader: None,
            retrying: None,
            seen: PollTime::default(),
            failed_at: None,
            streams: Vec::new(),
            streams_source: StreamsSource::default(),
            turn: None,
        }
    }

    /// Lets a worker wait.
    pub fn wait(&mut self, ticket: WaitTicket, want: Want, worker: W) {
        self.waiting.insert(ticket, QueueWaiter { want, worker, last_index: None });
    }

    /// Ends a wait, unless a catalog with this index or a later one has a job for it.
    pub fn finish(&mut self, ticket: WaitTicket, index: u64) {
        let in_flight = self.in_flight.get_mut(&ticket).map(|flight| &mut flight.waiter);
        if let Some(waiter) = self.waiting.get_mut(&ticket).or(in_flight) {
            waiter.last_index = Some(index);
        }
    }

    /// Forgets the workers that have gone away, and a window that has ended by this log time.
    pub fn clean(&mut self, log_ms: u64, is_gone: impl Fn(&W) -> bool) {
        self.waiting.retain(|_, waiter| !is_gone(&waiter.worker));
        if self.open.take_if(|open| open.end_ms <= log_ms).is_some() {
            // The window was not used up in its time, so the next one is smaller.
            self.window_records = (self.window_records / 2).max(WINDOW_RECORDS_MIN);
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

    /// Returns the ids of the queue's partitions, as of the last poll. Poll again when one of them
    /// is touched.
    pub fn streams(&self) -> &[u64] {
        &self.streams
    }

    /// Returns the log time at which a poll may find work without a change of the catalog.
    pub fn due_ms(&self, catalog: &Catalog) -> Option<u64> {
        if !self.has_waiters() {
            return None;
        }
        let queue = catalog.queue(self.queue.as_str())?;
        let runs = queue.partitions().flat_map(|(_, partition)| partition.runs());
        let delayed = runs.filter_map(|run| match run.state {
            JobState::Waiting(due_ms) => Some(due_ms),
            JobState::Held(..) | JobState::Rejected(_) | JobState::Exhausted(_) => None,
        });
        let backoff = self.failed_at.map(|failed| failed.log_ms + BACKOFF_MS);
        delayed.chain(backoff).filter(|log_ms| *log_ms > self.seen.log_ms).min()
    }

    /// Returns the next thing to do. Call it after each input until it returns `None`.
    pub fn poll(&mut self, catalog: &Catalog, log_ms: u64) -> Option<QueueTask<'_, W>> {
        self.note_poll(PollTime { index: catalog.index(), log_ms });
        let Some(queue) = catalog.queue(self.queue.as_str()) else {
            return self.waiting.pop_first().map(|(_, waiter)| QueueTask::Dismiss(waiter.worker));
        };
        if let Some(failed) = self.failed_at {
            if self.must_pause_after(failed) {
                return None;
            }
            self.failed_at = None;
            self.open = None;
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
            let worker = &self.in_flight[&ticket].waiter.worker;
            return Some(QueueTask::Acquire(ticket, operation, worker));
        }
        self.choose_window(&view)
    }

    /// Takes the result of a [`QueueTask::Read`], or `None` if it has failed. Returns the worker
    /// that it was for then.
    pub fn note_read(&mut self, window: Option<Window<M>>, log_ms: u64) -> Option<WaitTicket> {
        let reader = self.reader.take();
        let Some(window) = window.filter(|window| !window.seqs.is_empty()) else {
            self.open = None;
            self.failed_at = Some(self.seen);
            return reader;
        };
        self.open = Some(OpenWindow { window: Arc::new(window), end_ms: log_ms + WINDOW_MS });
        None
    }

    /// Takes the answer to a [`QueueTask::Acquire`]: the index and the results of its entry, or
    /// `None` after any failure. Returns the worker with its jobs. Otherwise it waits on, in its
    /// old place.
    pub fn note_answer(
        &mut self,
        ticket: WaitTicket,
        answer: Option<(u64, &[u64])>,
    ) -> Option<(W, Delivery)> {
        let AcquiringWorker { waiter, window } =
            self.in_flight.remove(&ticket).expect("each task has one answer");
        let is_own = |claim: &JobClaim| claim.guess.ticket == ticket && claim.index.is_none();
        let at = self.claims.iter().position(is_own).expect("it has a claim");
        let acquired =
            answer.and_then(|(index, results)| Some((index, Acquired::from_results(results)?)));
        let Some((index, acquired)) = acquired else {
            self.claims.remove(at);
            self.failed_at = Some(self.seen);
            self.waiting.insert(ticket, waiter);
            return None;
        };
        self.claims[at].index = Some(index);
        self.claims[at].guess.cursor = acquired.cursor;

        let delivery = Delivery::of(&acquired, &window);
        if delivery.jobs.is_empty() {
            self.waiting.insert(ticket, waiter);
            return None;
        }
        Some((waiter.worker, delivery))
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

/// The steps of a poll.
impl<W, M> Dispatcher<W, M> {
    /// Forgets the claims whose entries the catalog shows.
    fn note_poll(&mut self, now: PollTime) {
        if now.index < self.seen.index {
            // The node has lost its log, and the next one may have other entries.
            self.open = None;
            self.failed_at = None;
            self.claims.retain(|claim| claim.index.is_none());
        }
        self.seen = now;
        self.claims.retain(|claim| claim.index.is_none_or(|index| index > now.index));
    }

    /// Returns whether another attempt would rest on the same guesses as the one that has failed.
    fn must_pause_after(&self, failed: PollTime) -> bool {
        let backoff = failed.log_ms..failed.log_ms + BACKOFF_MS;
        let is_same = failed.index == self.seen.index && backoff.contains(&self.seen.log_ms);
        is_same || !self.claims.is_empty()
    }

    /// Lets the next worker claim jobs in the window, or drops the window.
    fn claim(&mut self, view: &QueueView<'_>) -> Option<(WaitTicket, Operation)> {
        let open = self.open.take()?;
        let window = &open.window;
        let guess = match self.retrying.take() {
            // With the limit 0, the leader gives a lease only the jobs that it holds already.
            Some(ticket) => Guess { ticket, limit: 0, due: 0..0, cursor: 0 },
            None => {
                let next = self.next_in(view, window.stream_id);
                let is_used_up =
                    next.as_ref().is_none_or(|next| next.first_seq() >= window.seqs.end);
                if is_used_up {
                    self.window_records = (2 * self.window_records).min(WINDOW_RECORDS_MAX);
                }
                self.guess(view, window, next?)?
            }
        };
        let ticket = guess.ticket;
        let waiter = self.waiting.remove(&ticket)?;
        let operation = self.acquisition(&waiter.want, guess.limit, window);

        let stream_id = window.stream_id;
        let partition = view.queue.partition(stream_id);
        let takes_suspect = partition.runs_in(guess.due.clone()).any(|run| run.is_suspect);
        self.claims.push(JobClaim { guess, stream_id, takes_suspect, index: None });
        self.in_flight.insert(ticket, AcquiringWorker { waiter, window: Arc::clone(window) });
        self.open = Some(open);
        Some((ticket, operation))
    }

    /// Guesses what the first worker for a window takes. Returns `None` if there is no such worker,
    /// or if the next jobs need another window.
    fn guess(&self, view: &QueueView<'_>, window: &Window<M>, next: NextJobs) -> Option<Guess> {
        let first_seq = next.first_seq();
        if !window.seqs.contains(&first_seq) {
            return None;
        }
        let needs_letter = view.letter_of(window.stream_id, first_seq).is_some();
        if needs_letter && window.record(first_seq).is_none() {
            return None;
        }
        let ticket = self.first_for(window.stream_id, &window.stream)?;
        let records = window.records_in(&(first_seq..window.seqs.end));
        let limit = self.waiting[&ticket].want.limit_among(records);
        // The rest of this window has fewer records than the worker wants, and a new window that
        // begins at its first job would have more.
        let is_short = records.len() < limit as usize
            && window.seqs.start < first_seq
            && window.seqs.end < view.end_of(window.stream_id)?;
        let end = records.get(limit as usize).map_or(window.seqs.end, |record| record.seq);
        match next {
            NextJobs::New(_) if is_short => None,
            NextJobs::New(_) => Some(Guess { ticket, limit, due: 0..0, cursor: end }),
            NextJobs::Due(seqs) => {
                Some(Guess { ticket, limit, due: seqs.start..seqs.end.min(end), cursor: 0 })
            }
        }
    }

    /// Returns the operation that asks for at most `limit` jobs in a window.
    fn acquisition(&self, want: &Want, limit: u32, window: &Window<M>) -> Operation {
        let action = QueueAction::Acquire(Acquisition {
            holder: want.holder,
            limit,
            lease: want.lease,
            window: window.seqs.clone(),
            present: Arc::clone(&window.present),
        });
        Operation::of_jobs(&self.queue, (&window.stream, window.stream_id), action)
    }

    /// Returns the next jobs that a worker can get in a stream. Due ones go before new ones.
    fn next_in(&self, view: &QueueView<'_>, id: u64) -> Option<NextJobs> {
        if let Some(seqs) = self.next_due_in(view, id) {
            return Some(NextJobs::Due(seqs));
        }
        let partition = view.queue.partition(id);
        let claimed = self.guesses_in(id).map(|guess| guess.cursor);
        let cursor = claimed.fold(partition.cursor(), u64::max);
        let has_room = view.has_room && partition.pending() < view.settings.pending_max.into();
        (has_room && cursor < view.end_of(id)?).then_some(NextJobs::New(cursor))
    }

    fn next_due_in(&self, view: &QueueView<'_>, id: u64) -> Option<Range<u64>> {
        for run in view.queue.partition(id).runs() {
            if !run.is_due(view.log_ms) || !view.suspects.admit(run, &view.settings) {
                continue;
            }
            let is_alone = view.settings.delivers_alone(run.deliveries);
            // The leader would not deliver it while a request in flight takes another suspect.
            if run.is_suspect && is_alone && self.claims.iter().any(|claim| claim.takes_suspect) {
                continue;
            }
            let mut seq = run.seqs.start;
            while let Some(guess) = self.guesses_in(id).find(|guess| guess.due.contains(&seq)) {
                seq = guess.due.end;
            }
            if seq < run.seqs.end {
                let end = if is_alone { seq + 1 } else { run.seqs.end };
                return Some(seq..end);
            }
        }
        None
    }

    /// Returns the guesses of the claims in the stream with an id.
    fn guesses_in(&self, id: u64) -> impl Iterator<Item = &Guess> {
        self.claims.iter().filter(move |claim| claim.stream_id == id).map(|claim| &claim.guess)
    }

    /// Returns the worker that has waited longest among those that take jobs from a stream.
    fn first_for(&self, id: u64, stream: &Name) -> Option<WaitTicket> {
        let (ticket, _) =
            self.waiting.iter().find(|(_, waiter)| waiter.want.scope.has(id, stream))?;
        Some(*ticket)
    }

    /// Dismisses a worker, or begins a read in the next partition that has jobs for one.
    fn choose_window(&mut self, view: &QueueView<'_>) -> Option<QueueTask<'_, W>> {
        self.follow_streams(view);
        if let Some(held) = self.find_retry(view.queue) {
            return self.begin_read(view, &held, Some(held.ticket));
        }
        if let Some(ticket) = self.find_ended_wait(view) {
            return self.remove(ticket).map(QueueTask::Dismiss);
        }
        let wanted = self.find_jobs(view)?;
        self.begin_read(view, &wanted, None)
    }

    /// Lists the queue's partitions again, if they may have changed.
    fn follow_streams(&mut self, view: &QueueView<'_>) {
        let source = StreamsSource {
            stream_counts: view.catalog.stream_counts(),
            cursors: view.queue.partitions().count(),
            topic: view.settings.topic.clone(),
        };
        let is_known = |(id, _)| self.streams.binary_search(&id).is_ok();
        if self.streams_source != source || !view.queue.partitions().all(is_known) {
            self.streams = view.queue.streams().iter().map(|stream| stream.id).collect();
            self.streams.sort_unstable();
            self.streams_source = source;
        }
    }

    /// Finds a waiting worker whose lease holds jobs, because the answer to its first request was
    /// lost. It wants all numbers that those jobs span.
    fn find_retry(&self, queue: QueueInfo<'_>) -> Option<WantedJobs> {
        // An idle queue may have many workers, whose leases need not be collected.
        let mut runs = queue.partitions().flat_map(|(_, partition)| partition.runs());
        if !runs.any(|run| run.state.holder().is_some()) {
            return None;
        }
        let leases = self.waiting.iter().filter(|(_, waiter)| waiter.want.holder.is_lease());
        let tickets =
            BTreeMap::from_iter(leases.map(|(ticket, waiter)| (waiter.want.holder, *ticket)));
        for (stream_id, partition) in queue.partitions() {
            let runs = partition.runs();
            for first in runs {
                let Some(holder) = first.state.holder() else { continue };
                let Some(&ticket) = tickets.get(&holder) else { continue };
                let last = runs.iter().rfind(|run| run.state.holder() == Some(holder));
                let from_seq = first.seqs.start;
                let count = last.unwrap_or(first).seqs.end - from_seq;
                return Some(WantedJobs { ticket, stream_id, from_seq, count });
            }
        }
        None
    }

    /// Finds a worker whose wait is [finished](Self::finish), and for which there is no job.
    fn find_ended_wait(&self, view: &QueueView<'_>) -> Option<WaitTicket> {
        let (ticket, _) = self.waiting.iter().find(|(_, waiter)| {
            let scope = &waiter.want.scope;
            waiter.last_index.is_some_and(|index| index <= view.catalog.index())
                && !self.ready_streams(view).any(|stream| scope.has(stream.id, stream.name))
        })?;
        Some(*ticket)
    }

    /// Finds the next partition with a job for some worker. All workers share its window.
    fn find_jobs(&self, view: &QueueView<'_>) -> Option<WantedJobs> {
        self.ready_streams(view).find_map(|stream| {
            let ticket = self.first_for(stream.id, stream.name)?;
            let count = self.waiting.values().map(|waiter| u64::from(waiter.want.limit)).sum();
            Some(WantedJobs { ticket, stream_id: stream.id, from_seq: stream.seq, count })
        })
    }

    /// Returns the partitions that have jobs. It begins after the one that had the last turn.
    fn ready_streams<'a>(&self, view: &QueueView<'a>) -> impl Iterator<Item = ReadyStream<'a>> {
        let next_turn = self.streams.partition_point(|id| Some(*id) <= self.turn);
        let (before, after) = self.streams.split_at(next_turn);
        after.iter().chain(before).filter_map(move |&id| {
            let seq = self.next_in(view, id)?.first_seq();
            Some(ReadyStream { id, name: view.catalog.name_of(id)?, seq })
        })
    }

    /// Asks for the read of a window. `retrying` is its worker, if that holds the jobs already.
    fn begin_read(
        &mut self,
        view: &QueueView<'_>,
        wanted: &WantedJobs,
        retrying: Option<WaitTicket>,
    ) -> Option<QueueTask<'_, W>> {
        let WantedJobs { ticket, stream_id, from_seq, count } = *wanted;
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let limit = count.clamp(self.window_records, WINDOW_RECORDS_MAX);
        let isolation = view.settings.isolation;
        let read = WindowRead::of_jobs(view.queue, stream_id, from_seq, limit, isolation)?;
        self.reader = Some(ticket);
        self.retrying = retrying;
        self.turn = Some(stream_id);
        Some(QueueTask::Read(read, &self.waiting[&ticket].worker))
    }
}
