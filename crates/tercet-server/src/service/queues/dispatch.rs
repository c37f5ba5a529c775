//! Runs a [`Dispatcher`] for each queue that has workers on this node: one task does its reads and its submits.
//! The driver wakes the task when an entry touches one of the queue's partitions.

use std::collections::BTreeMap;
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
/// How long a view of the catalog is used again while it has jobs for all workers. A new one costs the driver a turn.
const VIEW_TIME: Duration = Duration::from_millis(10);

type JobsOrTimeout = Result<Option<Reserved<Delivery>>, ApiError>;
/// A window holds the memory of its page.
type WindowMemory = Option<Reservation>;

/// The tasks of this node, by their queues.
#[derive(Debug)]
pub(in crate::service) struct Dispatchers {
    node: NodeHandle,
    tickets: AtomicU64,
    inboxes: Mutex<BTreeMap<ConsumerName, mpsc::UnboundedSender<DispatchEvent>>>,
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
    Wait(WaitTicket, Want, WaitingWorker),
    /// The wait is over, unless the catalog with this index has a job.
    Finish(WaitTicket, u64),
    Read(Result<Window<WindowMemory>, ApiError>),
    Acquired(WaitTicket, Result<Submitted, ApiError>),
}

impl Context {
    /// Waits for jobs of one partition, at most `until`. With a term, only this node may decide, and only in that term.
    pub(crate) async fn acquire_jobs(
        &self,
        queue: &ConsumerName,
        want: Want,
        term: Option<u64>,
        until: Instant,
    ) -> JobsOrTimeout {
        let deadline = until.max(Instant::now()) + self.intake.limits.deadline_default;
        self.acquire_within(queue, want, term, (until, deadline)).await
    }

    pub(super) async fn acquire_within(
        &self,
        queue: &ConsumerName,
        want: Want,
        term: Option<u64>,
        times @ (_, deadline): (Instant, Instant),
    ) -> JobsOrTimeout {
        match self.wait_for_jobs(queue, want.clone(), term, times).await {
            // This node may not have applied the creation of the queue yet.
            Err(error) if error.reason == Reason::NotFound => {
                self.node.view(true, deadline).await?
            }
            answer => return answer,
        };
        self.wait_for_jobs(queue, want, term, times).await
    }

    async fn wait_for_jobs(
        &self,
        queue: &ConsumerName,
        want: Want,
        term: Option<u64>,
        (until, deadline): (Instant, Instant),
    ) -> JobsOrTimeout {
        let (Self { node, dispatchers, .. }, (reply, mut answers)) = (self, mpsc::channel(1));
        node.check_reader()?;
        let ticket = WaitTicket(dispatchers.tickets.fetch_add(1, Ordering::Relaxed));
        dispatchers.send(
            queue,
            DispatchEvent::Wait(
                ticket,
                want,
                WaitingWorker { node: node.clone(), term, deadline, reply },
            ),
        );
        let finish = async {
            sleep_until(until.into()).await;
            // A native worker hears "no job" only if that is true of all that is committed.
            let index = node.view(term.is_none(), deadline).await?.catalog.index();
            dispatchers.send(queue, DispatchEvent::Finish(ticket, index));
            sleep_until(deadline.into()).await;
            Err(timed_out())
        };
        tokio::select! {
            biased;
            Some(answer) = answers.recv() => answer,
            error = self.freshness.end_of_stream(node, false) => Err(error),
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

    /// The jobs are the worker's by now, so their answer cannot wait for memory. The next windows wait instead.
    fn deliver(&self, delivery: Delivery) {
        let bytes: usize = delivery.jobs.iter().map(|(record, _)| record.bytes()).sum();
        self.node.count(Flow::Read, &delivery.stream, bytes as u64);
        self.answer(Ok(Some(Reserved(delivery, self.node.budget.take_anyway(2 * bytes)))));
    }

    async fn submit(self, operation: Operation) -> Result<Submitted, ApiError> {
        let Self { node, term, deadline, reply } = self;
        let submitted = async {
            if term.is_none() {
                let submission = Submission::of([operation], RequestName::None, deadline);
                return submit::run(&node, submission, Instant::now(), &mut None).await;
            }
            let (client, order) = (node.client.clone(), Order { term, place: None });
            let request = Request { client, order, ..Request::of([operation]) };
            node.ask(deadline, |reply| DriverCommand::Submit {
                request,
                handed_over: Instant::now(),
                reply,
            })
            .await?
            .result
        };
        // A worker that has gone on at another node may be done with its lease, and would never see further jobs of it.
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

    /// Sends under the lock, so that no task ends with an event in its inbox.
    fn send(self: &Arc<Self>, queue: &ConsumerName, event: DispatchEvent) {
        let start = || {
            let (sender, inbox) = mpsc::unbounded_channel();
            tokio::spawn(Arc::clone(self).run(queue.clone(), inbox));
            sender
        };
        let _ = self.lock().entry(queue.clone()).or_insert_with(start).send(event);
    }

    async fn run(
        self: Arc<Self>,
        queue: ConsumerName,
        mut inbox: mpsc::UnboundedReceiver<DispatchEvent>,
    ) {
        let mut task = DispatchTask {
            dispatcher: Dispatcher::new(queue.clone()),
            queue,
            open: FuturesUnordered::new(),
            watched: Vec::new(),
            wake: Arc::default(),
            view: None,
            log_ms: 0,
        };
        loop {
            let pause = task.poll(&self.node).await.unwrap_or_else(|error| {
                task.dispatcher.remove_all().for_each(|worker| worker.answer(Err(error.clone())));
                POLL_INTERVAL
            });
            tokio::select! {
                Some(event) = inbox.recv() => task.take(event),
                Some(event) = task.open.next() => task.take(event),
                () = task.wake.notified(), if task.dispatcher.has_waiters() => {}
                () = tokio::time::sleep(pause) => {
                    let mut inboxes = self.lock();
                    if task.dispatcher.is_idle() && inbox.is_empty() {
                        inboxes.remove(&task.queue);
                        return;
                    }
                }
            }
            while let Some(event) =
                inbox.try_recv().ok().or_else(|| task.open.next().now_or_never()?)
            {
                task.take(event);
            }
        }
    }
}

struct DispatchTask {
    queue: ConsumerName,
    dispatcher: Dispatcher<WaitingWorker, WindowMemory>,
    /// The reads and submits in flight.
    open: FuturesUnordered<BoxFuture<'static, DispatchEvent>>,
    /// The ids of the streams for which the driver notifies `wake`.
    watched: Vec<u64>,
    wake: Arc<Notify>,
    /// The last view if it had jobs for all workers, and when it was taken.
    view: Option<(Box<CatalogView>, Instant)>,
    /// The log time of the last poll.
    log_ms: u64,
}

impl DispatchTask {
    /// Begins all that the dispatcher asks for, and returns the time until it must be polled again.
    async fn poll(&mut self, node: &NodeHandle) -> Result<Duration, ApiError> {
        if let Some((view, at)) = self.view.take().filter(|(_, at)| at.elapsed() < VIEW_TIME) {
            self.begin_tasks(&view);
            self.view = Some((view, at));
        }
        if !self.dispatcher.has_waiters() {
            return Ok(POLL_INTERVAL);
        }
        let view = node.view(false, Mode::local().deadline).await?;
        view.catalog.queue(self.queue.as_str()).ok_or_else(|| no_such_queue(&self.queue))?;
        self.begin_tasks(&view);
        if self.watched != self.dispatcher.streams() {
            (self.watched, self.wake) = (self.dispatcher.streams().to_vec(), Arc::default());
            let watch = DriverCommand::Watch {
                streams: self.watched.clone(),
                wake: Arc::downgrade(&self.wake),
            };
            node.commands.send(watch).map_err(|_| stopping())?;
            // An entry may have come between the view and that command.
            self.wake.notify_one();
        }
        let due_ms = self.dispatcher.due_ms(&view.catalog).unwrap_or(u64::MAX);
        let pause = Duration::from_millis(due_ms.saturating_sub(view.log_ms));
        self.view = (!self.dispatcher.has_waiters()).then(|| (view, Instant::now()));
        Ok(pause.min(POLL_INTERVAL))
    }

    fn begin_tasks(&mut self, view: &CatalogView) {
        let now = Instant::now();
        self.log_ms = view.log_ms;
        self.dispatcher.clean(view.log_ms, |worker| worker.is_gone(now));
        while let Some(next) = self.dispatcher.poll(&view.catalog, view.log_ms) {
            match next {
                QueueTask::Read(read, worker) => {
                    self.open.push(
                        read_window(worker.node.clone(), read).map(DispatchEvent::Read).boxed(),
                    );
                }
                QueueTask::Acquire(ticket, operation, worker) => {
                    let submitted = worker.clone().submit(operation);
                    self.open.push(
                        submitted
                            .map(move |result| DispatchEvent::Acquired(ticket, result))
                            .boxed(),
                    );
                }
                QueueTask::Dismiss(worker) => worker.answer(Ok(None)),
            }
        }
    }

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

    /// Tells a worker of an error, unless that only means that the dispatcher's catalog was outdated.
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
