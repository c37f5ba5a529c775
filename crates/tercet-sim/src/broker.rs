//! Runs the production [`Host`] of one simulated process. Its tasks are polled in a fixed order, and what they ask
//! of their node waits in a queue until [`Broker::act`] has the world.

use std::collections::VecDeque;
use std::fmt::{self, Display};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures_channel::oneshot;
use tercet_kafka::Failure;
use tercet_kafka::coordinator::{Leadership, Rights};
use tercet_kafka::host::{
    BARRIER_TIMEOUT, Host, HostEvent, HostNode, RequestSender, SubmittedRequest, Unavailable,
};
use tercet_raft::{NodeId, RoleKind, Violation};
use tercet_replica::{Replica, Request, SubmitError, Submitted};
use tercet_streams::{Catalog, ClientName, Name, Reading, Start};
use tercet_wal::MemDisk;

use crate::world::{Answer, OpId, World};

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;
type Look = Box<dyn FnOnce(&Replica<MemDisk>) + Send>;
type Reply = oneshot::Sender<Result<Submitted, Failure>>;
/// A check of what a broker does.
pub type Observer<'a> = dyn FnMut(&World, Step<'_>) -> Result<(), Violation> + 'a;

/// A client in a cluster without authentication.
#[derive(Debug)]
pub struct Anonymous;

impl RequestSender for Anonymous {
    fn rights(&self) -> Rights {
        Rights::anonymous()
    }

    fn is_served(&self) -> bool {
        true
    }

    fn log(&self, _: &dyn Display) {}
}

/// Something that a broker does.
#[derive(Debug)]
pub enum Step<'a> {
    /// Its coordinator takes an input, or gives an output.
    Event(HostEvent),
    /// It is about to submit a request. The observer may name another client.
    Submits(&'a mut Request),
    /// A request has got its answer, or has timed out.
    Ended(OpId, &'a Request, Option<&'a Answer>),
}

/// A simulated node as its host sees it.
#[derive(Clone, Default)]
pub struct SimNode(Arc<Mutex<Shared>>);

#[derive(Default)]
struct Shared {
    now: Duration,
    leadership: Option<Leadership>,
    needs: VecDeque<Need>,
}

enum Need {
    Spawn(Task),
    Observe(HostEvent),
    Submit { request: Box<Request>, deadline: Duration, reply: Reply },
    Read { is_linearizable: bool, look: Look },
}

/// Something that waits for the log.
struct Wait {
    op: OpId,
    deadline: Duration,
    then: Then,
}

enum Then {
    Answer(Box<Request>, Reply),
    /// Once the barrier is confirmed, this has the index that the catalog must reach.
    Read(Look, Option<u64>),
}

impl SimNode {
    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().expect("a panic ends the run")
    }

    fn next_need(&self) -> Option<Need> {
        self.shared().needs.pop_front()
    }

    async fn read<T: Send + 'static>(
        &self,
        is_linearizable: bool,
        look: impl FnOnce(&Replica<MemDisk>) -> T + Send + 'static,
    ) -> Result<T, Unavailable> {
        let (reply, found) = oneshot::channel();
        let look: Look = Box::new(|replica| drop(reply.send(look(replica))));
        self.shared().needs.push_back(Need::Read { is_linearizable, look });
        found.await.map_err(|_| Unavailable)
    }
}

impl HostNode for SimNode {
    fn now(&self) -> Duration {
        self.shared().now
    }

    fn timeout(&self) -> Duration {
        BARRIER_TIMEOUT
    }

    /// This needs no waker, because each [`Broker::act`] polls all tasks.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send {
        let end = self.now() + duration;
        std::future::poll_fn(
            move |_| if self.now() < end { Poll::Pending } else { Poll::Ready(()) },
        )
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.shared().needs.push_back(Need::Spawn(Box::pin(task)));
    }

    fn leadership(&self) -> Option<Leadership> {
        self.shared().leadership
    }

    fn is_revoked(&self, _: &ClientName) -> bool {
        false
    }

    async fn inspect<T: Send + 'static>(
        &self,
        is_linearizable: bool,
        look: impl Fn(&Catalog) -> T + Send + Sync + 'static,
    ) -> Result<T, Unavailable> {
        self.read(is_linearizable, |replica| replica.inspect(look).map_err(|_| Unavailable)).await?
    }

    async fn read_members(&self, stream: Name) -> Result<Option<Bytes>, Unavailable> {
        let reading = Reading::of(stream, None, Start::Last(1), 1, usize::MAX);
        self.read(false, |replica| replica.read_page(reading).ok()?.records.pop()?.value).await
    }

    fn submit(&self, request: Request, deadline: Duration) -> SubmittedRequest {
        let (reply, outcome) = oneshot::channel();
        self.shared().needs.push_back(Need::Submit { request: Box::new(request), deadline, reply });
        Box::pin(async { outcome.await.unwrap_or(Err(Failure::TimedOut)) })
    }

    fn warn(&self, _: &dyn Display) {}

    fn observe(&self, event: impl FnOnce() -> HostEvent) {
        self.shared().needs.push_back(Need::Observe(event()));
    }
}

impl Answer {
    /// Returns the answer to a submit as Kafka's port gets it.
    ///
    /// # Errors
    /// Returns a failure unless the request is committed.
    pub fn into_outcome(self) -> Result<Submitted, Failure> {
        let why = match self {
            Self::Submitted(done) => return Ok(done),
            Self::Refused { why, .. } => why,
            Self::Unknown | Self::Read(_) => SubmitError::LeadershipLost,
        };
        Err(Failure::Refused { why, message: String::new() })
    }
}

/// Returns the facts under which a node leads, if it does.
pub(crate) fn leadership(replica: &Replica<MemDisk>) -> Option<Leadership> {
    let raft = replica.raft().filter(|raft| raft.role() == RoleKind::Leader)?;
    Some(Leadership {
        term: raft.term().0,
        cluster_generation: replica.identity().generation.number,
    })
}

/// Says that some task can go on.
#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The host of one process, with its tasks.
pub struct Broker {
    id: NodeId,
    life: u64,
    node: SimNode,
    host: Arc<Host<SimNode>>,
    tasks: Vec<Task>,
    waits: Vec<Wait>,
    woken: Arc<Woken>,
}

impl Broker {
    /// Starts the host of a node that is up.
    pub fn start(world: &World, id: NodeId, initial_delay: Duration) -> Self {
        let (node, tasks, waits, woken): (SimNode, _, _, _) = Default::default();
        let host = Host::start(node.clone(), initial_delay);
        Self { id, life: world.life(id), node, host, tasks, waits, woken }
    }

    /// Returns whether its process still runs.
    pub fn is_alive(&self, world: &World) -> bool {
        world.is_up(self.id) && world.life(self.id) == self.life
    }

    /// Begins a client's request. To drop the receiver is to close the connection: the request is given up.
    pub fn request<F: Future<Output: Send> + Send + 'static>(
        &mut self,
        request: impl FnOnce(Arc<Host<SimNode>>) -> F,
    ) -> oneshot::Receiver<F::Output> {
        let (request, (reply, response)) = (request(Arc::clone(&self.host)), oneshot::channel());
        self.tasks.push(Box::pin(async move {
            let mut request = std::pin::pin!(request);
            let ended = std::future::poll_fn(|context| match reply.is_canceled() {
                true => Poll::Ready(None),
                false => request.as_mut().poll(context).map(Some),
            });
            if let Some(output) = ended.await {
                drop(reply.send(output));
            }
        }));
        response
    }

    /// Runs the tasks until all of them wait for the world.
    ///
    /// # Errors
    /// Returns what the observer finds.
    pub fn act(&mut self, world: &mut World, observer: &mut Observer<'_>) -> Result<(), Violation> {
        self.node.shared().now = Duration::from_micros(world.local(self.id).0);
        self.node.shared().leadership = self.replica(world).and_then(leadership);
        for wait in std::mem::take(&mut self.waits) {
            self.go_on(wait, world, observer)?;
        }
        let waker = Waker::from(Arc::clone(&self.woken));
        loop {
            self.tasks.retain_mut(|task| {
                task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending()
            });
            while let Some(need) = self.node.next_need() {
                self.begin(need, world, observer)?;
            }
            if !self.woken.0.swap(false, Ordering::Relaxed) {
                return Ok(());
            }
        }
    }

    /// Drops what the process has waited for.
    pub fn end(self, world: &mut World) {
        self.waits.into_iter().for_each(|wait| world.forget(wait.op));
    }

    fn replica<'a>(&self, world: &'a World) -> Option<&'a Replica<MemDisk>> {
        world.replica(self.id).filter(|_| self.is_alive(world))
    }

    fn begin(
        &mut self,
        need: Need,
        world: &mut World,
        observer: &mut Observer<'_>,
    ) -> Result<(), Violation> {
        match need {
            Need::Spawn(task) => {
                self.tasks.push(task);
                self.woken.wake_by_ref();
            }
            Need::Observe(event) => observer(world, Step::Event(event))?,
            Need::Submit { mut request, deadline, reply } => {
                observer(world, Step::Submits(&mut request))?;
                let op = world.submit_all(self.id, vec![(*request).clone()])[0];
                self.waits.push(Wait { op, deadline, then: Then::Answer(request, reply) });
            }
            Need::Read { is_linearizable: true, look } => {
                let op = world.read_from(self.id, u64::MAX, 1, false);
                let deadline = self.node.now() + BARRIER_TIMEOUT;
                self.waits.push(Wait { op, deadline, then: Then::Read(look, None) });
            }
            Need::Read { is_linearizable: false, look } => self.replica(world).map_or((), look),
        }
        Ok(())
    }

    /// Ends a wait, or puts it back.
    fn go_on(
        &mut self,
        mut wait: Wait,
        world: &mut World,
        observer: &mut Observer<'_>,
    ) -> Result<(), Violation> {
        let (answer, replica) = (world.answer(wait.op), self.replica(world));
        let (mut is_over, mut readable) = (answer.is_some(), None);
        if let (Then::Read(_, floor), Some(Answer::Read(_)), Some(replica)) =
            (&mut wait.then, answer, replica)
        {
            is_over = replica.catalog_index() >= *floor.get_or_insert(replica.applied_index());
            readable = is_over.then_some(replica);
        }
        if !is_over && self.node.now() < wait.deadline {
            self.waits.push(wait);
            return Ok(());
        }
        match wait.then {
            Then::Read(look, _) => readable.map_or((), look),
            Then::Answer(request, reply) => {
                observer(world, Step::Ended(wait.op, &request, answer))?;
                drop(
                    reply
                        .send(answer.cloned().map_or(Err(Failure::TimedOut), Answer::into_outcome)),
                );
            }
        }
        world.forget(wait.op);
        Ok(())
    }
}

impl fmt::Debug for SimNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimNode").finish_non_exhaustive()
    }
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.host.fmt(f)
    }
}
