//! Gives the jobs of queues to the workers that wait at this node. Each queue with such workers has
//! a [`Dispatcher`], which decides but does no I/O, and one task that does that for it. The
//! dispatcher asks for two things: to read a *window*, which is the next records of a partition,
//! and to *acquire* jobs among them, by a submit to the leader. The driver wakes the task when an
//! entry touches one of the queue's partitions.
//!
//! ```text
//!  worker ── Wait, Finish ──► task ── polls ──► dispatcher
//!     ▲                       │  ▲
//!     └─── jobs, or none ─────┘  └── Read, Acquired: the results of what the dispatcher asked for
//! ```

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tercet_client::{ApiError, Reason};
use tercet_replica::{Order, Request, RequestName, Submitted};
use tercet_streams::{
    ConsumerName, Delivery, Dispatcher, Operation, QueueTask, Start, WaitTicket, Want, Window,
    WindowRead,
};
use tokio::sync::{Notify, mpsc};
use tokio::time::sleep_until;

use super::no_such_queue;
use crate::budget::Reservation;
use crate::command::{CatalogView, DriverCommand, ReadSource, Reserved, Submission, stopping};
use crate::service::cluster::clients::Flow;
use crate::service::write::submit;
use crate::service::{Context, Cursor, Mode, NodeHandle};

/// The longest time between two polls. New settings, new partitions and free room wake nobody.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a view of the catalog is used again while it has jobs for all workers. A new one costs
/// the driver a turn.
const VIEW_TIME: Duration = Duration::from_millis(10);

/// The answer to a worker: `None` if no job came during its wait.
type JobsOrTimeout = Result<Option<Reserved<Delivery>>, ApiError>;
/// A window holds the memory of its page.
type WindowMemory = Option<Reservation>;

/// The tasks of this node, by their queues.
#[derive(Debug)]
pub(in crate::service) struct Dispatchers {
    node: NodeHandle,
    /// The next ticket, which is the number by which a dispatcher knows a worker's wait.
    tickets: AtomicU64,
    inboxes: Mutex<BTreeMap<ConsumerName, mpsc::UnboundedSender<DispatchEvent>>>,
}

/// How long a worker waits.
#[derive(Clone, Copy, Debug)]
pub(super) struct WorkerTimes {
    /// When it stops waiting for new jobs.
    pub(super) until: Instant,
    /// When it stops waiting for any answer, and fails.
    pub(super) deadline: Instant,
}

#[derive(Clone, Debug)]
struct WaitingWorker {
    /// It reads and submits in the name of the worker's client.
    node: NodeHandle,
    /// The only term in which it may get jobs, if it is a member of a Kafka group.
    term: Option<u64>,
    deadline: Instant,
    reply: mpsc::Sender<JobsOrTimeout>,
}

#[derive(Debug)]
enum DispatchEvent {
    /// A worker begins to wait.
    Wait(WaitTicket, Want, WaitingWorker),
    /// The wait is over, unless the catalog with this index has a job.
    Finish(WaitTicket, u64),
    /// The read of a window has ended.
    Read(Result<Window<WindowMemory>, ApiError>),
    /// The submit that asks for a worker's jobs has ended.
    Acquired(WaitTicket, Result<Submitted, ApiError>),
}

impl Context {
    /// Waits for jobs of one partition, at most `until`. A member of a Kafka group gives the `term`
    /// in which this node leads: it gets jobs only from this node, and only in that term.
    pub(crate) async fn acquire_jobs(
        &self,
        queue: &ConsumerName,
        want: Want,
        term: Option<u64>,
        until: Instant,
    ) -> JobsOrTimeout {
        let deadline = until.max(Instant::now()) + self.intake.limits.deadline_default;
        self.acquire_within(queue, want, term, WorkerTimes { until, deadline }).await
    }

    pub(super) async fn acquire_within(
        &self,
        queue: &ConsumerName,
        want: Want,
        term: Option<u64>,
        times: WorkerTimes,
    ) -> JobsOrTimeout {
        match self.wait_for_jobs(queue, want.clone(), term, times).await {
            // This node may not have applied the creation of the queue yet.
            Err(error) if error.reason == Reason::NotFound => {}
            answer => return answer,
        }
        let is_linearizable = true;
        self.node.view(is_linearizable, times.deadline).await?;
        self.wait_for_jobs(queue, want, term, times).await
    }

    async fn wait_for_jobs(
        &self,
        queue: &ConsumerName,
        want: Want,
        term: Option<u64>,
        times: WorkerTimes,
    ) -> JobsOrTimeout {
        let Self { node, dispatchers, .. } = self;
        let WorkerTimes { until, deadline } = times;
        node.check_reader()?;
        let (reply, mut answers) = mpsc::channel(1);
        let ticket = WaitTicket(dispatchers.tickets.fetch_add(1, Ordering::Relaxed));
        let worker = WaitingWorker { node: node.clone(), term, deadline, reply };
        dispatchers.send(queue, DispatchEvent::Wait(ticket, want, worker));

        let finish = async {
            sleep_until(until.into()).await;
            // A worker of Tercet's own API hears "no job" only if that is true of all that is
            // committed.
            let is_linearizable = term.is_none();
            let index = node.view(is_linearizable, deadline).await?.catalog.index();
            dispatchers.send(queue, DispatchEvent::Finish(ticket, index));
            sleep_until(deadline.into()).await;
            Err(timed_out())
        };
        // The wait also ends if this node falls behind, or may no longer serve the client.
        let is_local = false;
        tokio::select! {
            biased;
            Some(answer) = answers.recv() => answer,
            error = self.freshness.end_of_stream(node, is_local) => Err(error),
            failure = finish => failure,
        }
    }
}

fn timed_out() -> ApiError {
    ApiError::new(
        Reason::Deadline,
        "no answer before the deadline: ask again with the same lease id",
    )
}

/// Reads a window within the budget of a handle's client.
pub(super) async fn read_window(
    node: NodeHandle,
    read: WindowRead,
) -> Result<Window<WindowMemory>, ApiError> {
    let source = ReadSource { name: read.stream.clone(), id: Some(read.stream_id) };
    let mut cursor = Cursor::new(node, source, Start::Seq(read.from_seq))
        .with_pages(read.limit as u64, read.bytes_max as u64)
        .with_isolation(read.isolation)
        .up_to_damage();
    let page = cursor.read(Mode::local()).await?;
    Ok(read.into_window(page.records, page.resume_seq, page.taken))
}

impl WaitingWorker {
    fn is_gone(&self, now: Instant) -> bool {
        self.reply.is_closed() || self.deadline <= now
    }

    fn answer(&self, answer: JobsOrTimeout) {
        // If it is gone, it finds its jobs under the same lease id, or the lease runs out.
        let _ = self.reply.try_send(answer);
    }

    /// The jobs are the worker's by now, so their answer cannot wait for memory. The next windows
    /// wait instead.
    fn deliver(&self, delivery: Delivery) {
        let bytes: usize = delivery.jobs.iter().map(|(record, _)| record.bytes()).sum();
        self.node.count(Flow::Read, &delivery.stream, bytes as u64);
        self.answer(Ok(Some(Reserved(delivery, self.node.budget.take_anyway(2 * bytes)))));
    }

    /// Asks the leader for jobs. With a term, the request is neither forwarded nor repeated.
    async fn submit(self, operation: Operation) -> Result<Submitted, ApiError> {
        let Self { node, term, deadline, reply } = self;
        let submitted = async {
            if term.is_none() {
                let submission = Submission::of([operation], RequestName::None, deadline);
                return submit::run(&node, submission, Instant::now(), &mut None).await;
            }
            let order = Order { term, place: None };
            let request =
                Request { client: node.client.clone(), order, ..Request::of([operation]) };
            let command =
                |reply| DriverCommand::Submit { request, handed_over: Instant::now(), reply };
            node.ask(deadline, command).await?.result
        };
        // A worker that has gone on at another node may be done with its lease, and would never see
        // further jobs of it.
        tokio::select! {
            biased;
            () = reply.closed() => Err(timed_out()),
            result = submitted => result,
        }
    }
}

impl Dispatchers {
    pub(in crate::service) fn new(node: NodeHandle) -> Arc<Self> {
        Arc::new(Self { node, tickets: AtomicU64::new(0), inboxes: Mutex::default() })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ConsumerName, mpsc::UnboundedSender<DispatchEvent>>> {
        self.inboxes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends an event to the task of a queue, and starts that if there is none.
    fn send(self: &Arc<Self>, queue: &ConsumerName, event: DispatchEvent) {
        let mut inboxes = self.lock();
        let sender = match inboxes.entry(queue.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(vacant) => {
                let (sender, inbox) = mpsc::unbounded_channel();
                tokio::spawn(Arc::clone(self).run(queue.clone(), inbox));
                vacant.insert(sender)
            }
        };
        let _ = sender.send(event);
    }

    /// Runs the task of a queue until it is idle.
    ///
    /// A queue has an inbox exactly while its task runs. Events are sent, and the task ends, under
    /// one lock. So no task ends with an event in its inbox.
    async fn run(
        self: Arc<Self>,
        queue: ConsumerName,
        mut inbox: mpsc::UnboundedReceiver<DispatchEvent>,
    ) {
        let mut task = DispatchTask::new(queue);
        loop {
            let pause = match task.poll(&self.node).await {
                Ok(pause) => pause,
                Err(error) => {
                    task.fail_all(&error);
                    POLL_INTERVAL
                }
            };
            tokio::select! {
                Some(event) = inbox.recv() => task.take(event),
                Some(event) = task.open.next() => task.take(event),
                () = task.wake.notified(), if task.dispatcher.has_waiters() => {}
                () = tokio::time::sleep(pause) => {
                    let mut inboxes = self.lock();
                    if task.dispatcher.is_idle() && inbox.is_empty() {
                        let removed = inboxes.remove(&task.queue);
                        assert!(removed.is_some(), "a task that runs has an inbox");
                        return;
                    }
                }
            }
            task.take_ready(&mut inbox);
        }
    }
}

/// A view of the catalog that had jobs for all workers. It is used again for [`VIEW_TIME`].
struct RecentView {
    view: Box<CatalogView>,
    taken_at: Instant,
}

/// The state of one queue's task.
struct DispatchTask {
    queue: ConsumerName,
    dispatcher: Dispatcher<WaitingWorker, WindowMemory>,
    /// The reads and submits in flight.
    open: FuturesUnordered<BoxFuture<'static, DispatchEvent>>,
    /// The ids of the streams for which the driver notifies `wake`.
    watched: Vec<u64>,
    wake: Arc<Notify>,
    recent: Option<RecentView>,
    /// The log time of the last poll.
    log_ms: u64,
}

impl DispatchTask {
    fn new(queue: ConsumerName) -> Self {
        Self {
            dispatcher: Dispatcher::new(queue.clone()),
            queue,
            open: FuturesUnordered::new(),
            watched: Vec::new(),
            wake: Arc::default(),
            recent: None,
            log_ms: 0,
        }
    }

    /// Begins all that the dispatcher asks for, and returns the time until it must be polled again.
    async fn poll(&mut self, node: &NodeHandle) -> Result<Duration, ApiError> {
        if let Some(recent) = self.recent.take()
            && recent.taken_at.elapsed() < VIEW_TIME
        {
            self.begin_tasks(&recent.view);
            self.recent = Some(recent);
        }
        if !self.dispatcher.has_waiters() {
            return Ok(POLL_INTERVAL);
        }

        let is_linearizable = false;
        let view = node.view(is_linearizable, Mode::local().deadline).await?;
        if view.catalog.queue(self.queue.as_str()).is_none() {
            return Err(no_such_queue(&self.queue));
        }
        self.begin_tasks(&view);
        if self.watched != self.dispatcher.streams() {
            self.watch_streams(node)?;
        }
        let due_ms = self.dispatcher.due_ms(&view.catalog).unwrap_or(u64::MAX);
        let pause = Duration::from_millis(due_ms.saturating_sub(view.log_ms));
        self.recent = if self.dispatcher.has_waiters() {
            None
        } else {
            Some(RecentView { view, taken_at: Instant::now() })
        };
        Ok(pause.min(POLL_INTERVAL))
    }

    /// Asks the driver to wake this task when an entry touches one of the dispatcher's streams.
    fn watch_streams(&mut self, node: &NodeHandle) -> Result<(), ApiError> {
        self.watched = self.dispatcher.streams().to_vec();
        // The driver has only a weak reference, so this ends the watch of the former streams.
        self.wake = Arc::default();
        let watch = DriverCommand::Watch {
            streams: self.watched.clone(),
            wake: Arc::downgrade(&self.wake),
        };
        node.commands.send(watch).map_err(|_| stopping())?;
        // An entry may have come between the view and that command.
        self.wake.notify_one();
        Ok(())
    }

    /// Forgets the workers that are gone, and begins the reads and submits that the dispatcher asks
    /// for.
    fn begin_tasks(&mut self, view: &CatalogView) {
        let now = Instant::now();
        self.log_ms = view.log_ms;
        self.dispatcher.clean(view.log_ms, |worker| worker.is_gone(now));
        while let Some(next) = self.dispatcher.poll(&view.catalog, view.log_ms) {
            match next {
                QueueTask::Read(read, worker) => {
                    let window = read_window(worker.node.clone(), read);
                    self.open.push(window.map(DispatchEvent::Read).boxed());
                }
                QueueTask::Acquire(ticket, operation, worker) => {
                    let submitted = worker.clone().submit(operation);
                    let event =
                        submitted.map(move |result| DispatchEvent::Acquired(ticket, result));
                    self.open.push(event.boxed());
                }
                QueueTask::Dismiss(worker) => worker.answer(Ok(None)),
            }
        }
    }

    /// Takes all events that need no wait, so that one poll serves them all.
    fn take_ready(&mut self, inbox: &mut mpsc::UnboundedReceiver<DispatchEvent>) {
        loop {
            if let Ok(event) = inbox.try_recv() {
                self.take(event);
            } else if let Some(event) = self.open.next().now_or_never().flatten() {
                self.take(event);
            } else {
                return;
            }
        }
    }

    /// Tells the dispatcher of an event, and answers the worker whose wait ends by it.
    fn take(&mut self, event: DispatchEvent) {
        match event {
            DispatchEvent::Wait(ticket, want, worker) => self.dispatcher.wait(ticket, want, worker),
            DispatchEvent::Finish(ticket, index) => self.dispatcher.finish(ticket, index),
            DispatchEvent::Read(Ok(window)) => {
                self.dispatcher.note_read(Some(window), self.log_ms);
            }
            DispatchEvent::Read(Err(error)) => {
                if let Some(ticket) = self.dispatcher.note_read(None, self.log_ms) {
                    self.fail(ticket, error);
                }
            }
            DispatchEvent::Acquired(ticket, Ok(Submitted { index, results, .. })) => {
                if let Some((worker, delivery)) =
                    self.dispatcher.note_answer(ticket, Some((index, &results)))
                {
                    worker.deliver(delivery);
                }
            }
            DispatchEvent::Acquired(ticket, Err(error)) => {
                self.dispatcher.note_answer(ticket, None);
                self.fail(ticket, error);
            }
        }
    }

    fn fail_all(&mut self, error: &ApiError) {
        for worker in self.dispatcher.remove_all() {
            worker.answer(Err(error.clone()));
        }
    }

    /// Tells a worker of an error, unless that only means that the dispatcher's catalog was
    /// outdated.
    fn fail(&mut self, ticket: WaitTicket, error: ApiError) {
        let is_outdated = matches!(
            error.reason,
            Reason::Conflict | Reason::NotFound | Reason::Recreated | Reason::Trimmed
        );
        if !is_outdated && let Some(worker) = self.dispatcher.remove(ticket) {
            worker.answer(Err(error));
        }
    }
}
