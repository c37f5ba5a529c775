//! Answers the requests to the coordinator of transactions. It has no state here: each request is
//! one entry, on which the leader's catalog decides. The offsets of a transaction go through their
//! group's coordinator (`groups/offsets.rs`).
//!
//! A producer chooses a *transactional id*. Each start of it is an *instance*: a producer id with
//! an epoch. A new instance *fences* the earlier ones, whose requests are refused from then on.
//!
//! Older versions of the requests do not say which transaction they mean. So a commit that the
//! network delays, and that its client repeats on a new connection, could end the *next*
//! transaction. The log therefore refuses a request on an *old connection*: one that was opened
//! before the producer's last request, and has not carried that request. The node then hangs up,
//! and a client that is still there repeats the request on a new connection.

mod describe;
mod fencing;
mod names;

use std::sync::Arc;
use std::time::{Duration, Instant};

use tercet_client::random_u64;
use tercet_kafka::transactions::{Init, Transactor};
use tercet_kafka::{ByPartition, Code, OLD_CONNECTION, Refusal, Response};
use tercet_replica::Submitted;
use tercet_streams::{Catalog, Name, ProducerEpoch, TransactionRequest, TransactionStep};

use super::{BARRIER_TIMEOUT, Client, Port, Reply, map_partitions, partitions};
use crate::security::{Right, Scope};
use crate::service::rights;

pub(super) use self::describe::producers_memory;

/// How often a node looks whether it has become the leader.
const TICK: Duration = Duration::from_millis(20);

/// Ends the connections that may be old ones, once in each term in which this node leads.
///
/// Clients keep idle connections to all nodes. Those to a new leader were opened before the
/// requests that the last leader took, so the log would refuse the next request on them. kafkajs
/// repeats no commit that fails, but every client opens a closed connection again.
pub(super) async fn end_old_connections(port: Arc<Port>) {
    let node = &port.context.node;
    let mut handled_term = 0;
    let is_linearizable = true;
    loop {
        tokio::time::sleep(TICK).await;
        let progress = *node.progress.borrow();
        if progress.leader == Some(node.id())
            && progress.term != handled_term
            && let deadline = Instant::now() + BARRIER_TIMEOUT
            && let Ok(last_request_index) =
                node.inspect(is_linearizable, deadline, Catalog::last_transaction_use).await
        {
            handled_term = progress.term;
            // Each connection watches this value, and ends if it was opened at a lower index.
            port.old_before.send_replace(last_request_index);
        }
    }
}

/// Returns the producer id that the log uses if it needs a new one. It asks for a random number
/// below 2⁶².
fn random_producer_id() -> u64 {
    random_u64() >> 2
}

/// The refusal of a request, with the stream whose absence has caused it.
struct Refused {
    code: Code,
    missing: Option<Name>,
}

impl From<Code> for Refused {
    fn from(code: Code) -> Self {
        Self { code, missing: None }
    }
}

/// Returns the reply with a result for each partition, or hangs up if the connection is an old one.
pub(super) fn reply_with<N>(
    codes: ByPartition<Code, N>,
    response: fn(ByPartition<Code, N>) -> Response,
) -> Reply {
    let is_old = partitions(&codes).any(|code| *code == OLD_CONNECTION);
    if is_old { Reply::HANG_UP } else { response(codes).into() }
}

/// Does the same for a request with one result.
fn reply_to<T>(result: Result<T, Refused>, response: fn(Result<T, Code>) -> Response) -> Reply {
    match result.map_err(|refused| refused.code) {
        Err(OLD_CONNECTION) => Reply::HANG_UP,
        result => response(result).into(),
    }
}

impl Client {
    /// Checks that the client may use transactions. All clients give up at once at this refusal.
    pub(super) fn allow_transactions(&self) -> Result<(), Refusal> {
        let what = format_args!("a request for a transaction");
        rights::allow(self.node(), &self.principal, Right::Append, Scope::Any, what)
            .map_err(|error| Code::TransactionalIdAuthorizationFailed.because(error.message))
    }

    /// Returns the instance that has sent a request, if the client may use transactions.
    pub(super) fn instance_of(&self, by: &Transactor) -> Result<ProducerEpoch, Code> {
        self.allow_transactions().map_err(|refusal| refusal.code)?;
        by.instance.ok_or(Code::InvalidProducerIdMapping)
    }

    /// Submits one step for a transactional id of this client, and waits for its commit.
    async fn transact(&self, id: &str, step: TransactionStep) -> Result<Submitted, Refused> {
        let request = TransactionRequest { id: id.into(), step };
        let done = self.port.host.transact(self, self.node().client.clone(), request).await;
        done.map_err(|failure| {
            let code = failure.coordinator_code();
            let is_missing = code == Code::UnknownTopicOrPartition;
            let missing = if is_missing { failure.stream().cloned() } else { None };
            Refused { code, missing }
        })
    }

    pub(super) async fn init_transactions(&self, client_id: &str, request: Init) -> Response {
        Response::InitProducerId(self.init_instance(client_id, request).await)
    }

    /// Starts a new instance of a producer, or fences another client's if an operator means that.
    async fn init_instance(&self, client_id: &str, request: Init) -> Result<ProducerEpoch, Code> {
        // A producer that has an instance already names it, and asks for the next one.
        let Init { id, timeout, holds: present_instance } = request;
        self.allow_transactions().map_err(|refusal| refusal.code)?;
        let asked = timeout.as_millis();
        let most = self.port.options.transaction_timeout_max.as_millis();
        if asked > most {
            self.log(&format_args!(
                "transaction.timeout.ms is {asked}: set it to at most {most}, or raise \
                 --kafka-transaction-timeout-max on all nodes"
            ));
            return Err(Code::InvalidTransactionTimeout);
        }
        let step = TransactionStep::Init {
            timeout,
            new_producer: random_producer_id(),
            holds: present_instance,
        };
        // Kafka's tools fence a producer with the request that it sends at its own start.
        if present_instance.is_none()
            && let Some(target) = self.fencing_target(client_id, &id).await?
        {
            return self.fence(target, step).await;
        }
        let submitted = self.transact(&id, step).await.map_err(|refused| refused.code)?;
        Ok(submitted.instance())
    }

    pub(super) fn is_operator(&self) -> bool {
        self.principal.may(Right::Operate, Scope::Cluster)
    }

    /// Opens the sender's transaction unless it is open, and lets it write to these streams.
    async fn add(&self, by: &Transactor, streams: Vec<Name>) -> Result<(), Refused> {
        let instance = self.instance_of(by)?;
        let step = TransactionStep::Add(instance, self.connection, streams);
        self.transact(&by.id, step).await.map(drop)
    }

    /// Adds all partitions to the transaction, or none. If one is at fault, it gets its own code,
    /// and the others get `OperationNotAttempted`.
    pub(super) async fn add_to_transaction(
        &self,
        by: &Transactor,
        topics: ByPartition<()>,
    ) -> Reply {
        let streams = self.streams(Right::Append, topics);
        let names: Result<_, _> =
            partitions(&streams).cloned().map(|stream| stream.map(|(name, ())| name)).collect();
        let Refused { code, missing } = match names {
            Ok(names) => self.add(by, names).await.err().unwrap_or(Code::None.into()),
            Err(_) => Code::OperationNotAttempted.into(),
        };
        let codes = map_partitions(streams, |_, _, stream| match (stream, &missing) {
            (Err(refusal), _) => refusal.code,
            (Ok((name, ())), Some(missing)) if name != *missing => Code::OperationNotAttempted,
            (Ok(_), _) => code,
        });
        reply_with(codes, Response::AddPartitionsToTxn)
    }

    /// This only opens the transaction. The group is named again with its offsets.
    pub(super) async fn add_group_to_transaction(&self, by: &Transactor, group: &str) -> Reply {
        let done = async {
            self.own_group(group).map_err(|why| why.code)?;
            self.add(by, Vec::new()).await
        };
        reply_to(done.await, |result| Response::AddOffsetsToTxn(result.err().unwrap_or(Code::None)))
    }

    /// Commits or aborts. With `raises_epoch`, which newer clients use, the producer gets its next
    /// instance. The epoch then names the transaction, so the connection does not matter.
    pub(super) async fn end_transaction(
        &self,
        by: &Transactor,
        commits: bool,
        raises_epoch: bool,
    ) -> Reply {
        let done = async {
            let instance = self.instance_of(by)?;
            let step = if raises_epoch {
                TransactionStep::EndEpoch {
                    by: instance,
                    commits,
                    new_producer: random_producer_id(),
                }
            } else {
                TransactionStep::End(instance, self.connection, commits)
            };
            let done = self.transact(&by.id, step).await?;
            Ok(raises_epoch.then(|| done.instance()))
        };
        reply_to(done.await, Response::EndTxn)
    }
}
