//! Connects the `Host` of `tercet-kafka`, which runs the coordinator of consumer groups, to this
//! node. The host has all rules, but no clock, no tasks and no log. It reaches those through the
//! trait `HostNode`, and a client through `RequestSender`. The simulator implements both, too.

use std::fmt::Display;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tercet_kafka::coordinator::{Leadership, Rights};
use tercet_kafka::host::{self, BARRIER_TIMEOUT, SubmittedRequest, Unavailable};
use tercet_replica::Request;
use tercet_streams::{Catalog, ClientName, Name};

use crate::kafka::Client;
use crate::service::groups::rights_of;
use crate::service::write::submit::hand_over;
use crate::service::{Context, NodeHandle};

#[derive(Debug)]
pub(in crate::kafka) struct ServerNode {
    node: NodeHandle,
    /// The host's times count from here.
    started: Instant,
    /// How long a request to the log may take.
    timeout: Duration,
}

impl ServerNode {
    pub(in crate::kafka) fn of(context: &Context) -> Self {
        let started = Instant::now();
        Self { node: context.node.clone(), started, timeout: context.deadline(None) - started }
    }
}

impl host::HostNode for ServerNode {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn timeout(&self) -> Duration {
        self.timeout
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(task);
    }

    fn leadership(&self) -> Option<Leadership> {
        let progress = *self.node.progress.borrow();
        let condition = self.node.condition.borrow();
        (progress.leader == Some(self.node.id()))
            .then(|| Leadership { term: progress.term, cluster_generation: condition.generation })
    }

    fn is_revoked(&self, client: &ClientName) -> bool {
        self.node.guard.check_name(client).is_err()
    }

    async fn inspect<T: Send + 'static>(
        &self,
        is_linearizable: bool,
        look: impl Fn(&Catalog) -> T + Send + Sync + 'static,
    ) -> Result<T, Unavailable> {
        let deadline = Instant::now() + BARRIER_TIMEOUT;
        self.node.inspect(is_linearizable, deadline, look).await.map_err(|_| Unavailable)
    }

    async fn scan<T: Send + 'static>(
        &self,
        look: impl Fn(&Catalog) -> T + Send + Sync + 'static,
    ) -> Result<T, Unavailable> {
        let is_linearizable = true;
        let deadline = Instant::now() + BARRIER_TIMEOUT;
        self.node.scan(is_linearizable, deadline, look).await.map_err(|_| Unavailable)
    }

    async fn read_members(&self, stream: Name) -> Result<Option<Bytes>, Unavailable> {
        self.node.read_members(stream).await.map_err(|_| Unavailable)
    }

    fn submit(&self, request: Request, deadline: Duration) -> SubmittedRequest {
        Box::pin(hand_over(&self.node, request, None).outcome(self.started + deadline))
    }

    fn warn(&self, what: &dyn Display) {
        tracing::warn!("{what}");
    }
}

impl host::RequestSender for Client {
    fn rights(&self) -> Rights {
        rights_of(&self.principal)
    }

    fn is_served(&self) -> bool {
        self.node().check_reader().is_ok()
    }

    fn log(&self, why: &dyn Display) {
        self.log(why);
    }
}
