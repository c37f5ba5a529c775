//! The requests to the coordinator of transactions. It has no state here: each request is one entry, on which the
//! leader's catalog decides. The offsets of a transaction go through their group's coordinator (`offsets.rs`).

mod fencing;
mod names;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tercet_client::random_u64;
use tercet_kafka::requests::describe_producers::{DescribedProducers, ProducerInfo};
use tercet_kafka::transactions::{
    Init, ListedTransactions, STATES, TransactionDescription, TransactionFilter, Transactor,
};
use tercet_kafka::{ByPartition, Code, OLD_CONNECTION, Pattern, Refusal, Response};
use tercet_replica::Submitted;
use tercet_streams::{
    Catalog, Isolation, Name, ProducerEpoch, Start, TableKind, TransactionInfo, TransactionPhase,
    TransactionRequest, TransactionStep,
};

use self::names::TransactionNames;
use super::{
    BARRIER_TIMEOUT, Client, Port, Reply, distinct, map_partitions, no_such_partition, partitions,
    remove_repeated_partitions,
};
use crate::command::ReadSource;
use crate::security::{Right, Scope};
use crate::service::{Cursor, Mode, rights};

/// How often a node looks whether it has become the leader.
const TICK: Duration = Duration::from_millis(20);
/// The most work for the pattern of one `ListTransactions`.
const PATTERN_COST_MAX: usize = 128 * Pattern::SLICE;
/// The most records that one `DescribeProducers` reads from the log.
const TIME_READS_MAX: usize = 256;

/// Makes a new leader end the connections on which it would refuse the requests of a transaction. Clients keep
/// idle connections to all nodes. Each opens a closed one again, but kafkajs repeats no commit that fails.
pub(super) async fn end_old_connections(port: Arc<Port>) {
    let (node, mut done_term) = (&port.context.node, 0);
    loop {
        tokio::time::sleep(TICK).await;
        let progress = *node.progress.borrow();
        if progress.leader == Some(node.id())
            && progress.term != done_term
            && let deadline = Instant::now() + BARRIER_TIMEOUT
            && let Ok(index) = node.inspect(true, deadline, Catalog::last_transaction_use).await
        {
            done_term = progress.term;
            port.old_before.send_replace(index);
        }
    }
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

/// Returns the reply with a result for each partition.
pub(super) fn reply_with<N>(
    codes: ByPartition<Code, N>,
    response: fn(ByPartition<Code, N>) -> Response,
) -> Reply {
    let is_old = partitions(&codes).any(|code| *code == OLD_CONNECTION);
    if is_old { Reply::HANG_UP } else { response(codes).into() }
}

fn reply_to<T>(result: Result<T, Refused>, response: fn(Result<T, Code>) -> Response) -> Reply {
    match result.map_err(|refused| refused.code) {
        Err(OLD_CONNECTION) => Reply::HANG_UP,
        result => response(result).into(),
    }
}

const fn state_of(phase: TransactionPhase) -> &'static str {
    match phase {
        TransactionPhase::Empty => "Empty",
        TransactionPhase::Open => "Ongoing",
        TransactionPhase::Committed => "CompleteCommit",
        TransactionPhase::Aborted
        | TransactionPhase::TimedOut
        | TransactionPhase::Cancelled
        | TransactionPhase::Recovered => "CompleteAbort",
    }
}

fn description_of(info: &TransactionInfo) -> TransactionDescription {
    let mut topics = BTreeMap::<&str, Vec<_>>::new();
    for (topic, number) in info.streams.iter().map(|(stream, _)| stream.split()) {
        topics.entry(topic).or_default().push((number.cast_signed(), ()));
    }
    TransactionDescription {
        state: state_of(info.phase),
        holder: info.holder,
        timeout: info.timeout,
        begun_ms: (info.phase == TransactionPhase::Open).then_some(info.since_ms.1),
        topics: topics.into_iter().map(|(topic, all)| (topic.to_owned(), all)).collect(),
    }
}

/// Returns the most memory for describing producers. The catalog has 32 bytes or more for each in a partition.
pub(super) fn producers_memory(catalog: &Catalog) -> usize {
    8 * catalog.room(TableKind::Producers).used + 24 * catalog.room(TableKind::Transactions).used
}

impl Client {
    /// Checks that the client may use transactions. After this code, all clients give up at once.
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

    async fn transact(&self, id: &str, step: TransactionStep) -> Result<Submitted, Refused> {
        let request = TransactionRequest { id: id.into(), step };
        self.port.host.transact(self, self.node().client.clone(), request).await.map_err(
            |failure| {
                let code = failure.coordinator_code();
                let missing = failure.stream().filter(|_| code == Code::UnknownTopicOrPartition);
                Refused { code, missing: missing.cloned() }
            },
        )
    }

    pub(super) async fn init_transactions(&self, client_id: &str, request: Init) -> Response {
        let Init { id, timeout, holds } = request;
        let done = async {
            self.allow_transactions().map_err(|refusal| refusal.code)?;
            let (asked, most) =
                (timeout.as_millis(), self.port.options.transaction_timeout_max.as_millis());
            if asked > most {
                self.log(&format_args!(
                    "transaction.timeout.ms is {asked}: set it to at most {most}, or raise \
                     --kafka-transaction-timeout-max on all nodes"
                ));
                return Err(Code::InvalidTransactionTimeout);
            }
            let step = TransactionStep::Init { timeout, new_producer: random_u64() >> 2, holds };
            if holds.is_none()
                && let Some(target) = self.fencing_target(client_id, &id).await?
            {
                return self.fence(target, step).await;
            }
            Ok(self.transact(&id, step).await.map_err(|refused| refused.code)?.instance())
        };
        Response::InitProducerId(done.await)
    }

    pub(super) fn is_operator(&self) -> bool {
        self.principal.may(Right::Operate, Scope::Cluster)
    }

    async fn add(&self, by: &Transactor, streams: Vec<Name>) -> Result<(), Refused> {
        let instance = self.instance_of(by)?;
        let step = TransactionStep::Add(instance, self.connection, streams);
        self.transact(&by.id, step).await.map(drop)
    }

    /// All partitions are added, or none.
    pub(super) async fn add_to_transaction(
        &self,
        by: &Transactor,
        topics: ByPartition<()>,
    ) -> Reply {
        let streams = self.streams(Right::Append, topics);
        let names: Result<_, _> =
            partitions(&streams).cloned().map(|it| it.map(|it| it.0)).collect();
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

    pub(super) async fn end_transaction(
        &self,
        by: &Transactor,
        commits: bool,
        raises_epoch: bool,
    ) -> Reply {
        let done = async {
            let instance = self.instance_of(by)?;
            let step = match raises_epoch {
                true => TransactionStep::EndEpoch {
                    by: instance,
                    commits,
                    new_producer: random_u64() >> 2,
                },
                false => TransactionStep::End(instance, self.connection, commits),
            };
            let done = self.transact(&by.id, step).await?;
            Ok(raises_epoch.then(|| done.instance()))
        };
        reply_to(done.await, Response::EndTxn)
    }

    /// Returns the transactional ids that the client may see, and the log time.
    async fn visible_transactions(&self) -> Result<(TransactionNames, u64), Code> {
        let (sees_all, own) = (self.is_operator(), self.node().client.clone());
        let look = move |catalog: &Catalog, log_ms: u64| {
            (catalog.transactions().filter(|info| sees_all || info.client == own).collect(), log_ms)
        };
        let found = self.node().scan_with_time(true, Instant::now() + BARRIER_TIMEOUT, look).await;
        let (all, log_ms) = found.map_err(|_| Code::CoordinatorNotAvailable)?;
        Ok((TransactionNames::new(self.node().client.clone(), all), log_ms))
    }

    /// Clients ask every node and join the lists, so only the leader's has something.
    pub(super) async fn list_transactions(
        &self,
        filter: TransactionFilter,
    ) -> Result<ListedTransactions, Code> {
        let (names, log_ms) = self.visible_transactions().await?;
        let (leads, TransactionFilter { states, mut producers, older_than, pattern }) =
            (self.leads(), filter);
        let (states, unknown_states): (Vec<_>, _) =
            distinct(states).into_iter().partition(|state| STATES.contains(&state.as_str()));
        producers.sort_unstable();
        let is_wanted = |info: &&TransactionInfo| {
            let age = Duration::from_millis(log_ms.saturating_sub(info.since_ms.0));
            let has_state = states.iter().any(|state| state == state_of(info.phase));
            let has_producer =
                producers.binary_search(&info.holder.producer().cast_signed()).is_ok();
            (has_state || states.is_empty() && unknown_states.is_empty())
                && (has_producer || producers.is_empty())
                && older_than.is_none_or(|least| age > least)
        };
        let entry = |info: &TransactionInfo| {
            (names.name_of(info), info.holder.producer(), state_of(info.phase))
        };
        let pattern = (!pattern.is_empty())
            .then(|| Pattern::new(&pattern))
            .transpose()
            .map_err(|why| self.logged(why).code)?;
        let mut ids =
            Vec::from_iter(names.all().iter().filter(|_| leads).filter(is_wanted).map(entry));
        if let Some(pattern) = pattern {
            if ids.iter().map(|(name, ..)| pattern.cost(name)).sum::<usize>() > PATTERN_COST_MAX {
                self.log(&"the pattern is too complex for so many transactional ids: simplify it");
                return Err(Code::InvalidRegularExpression);
            }
            // A scan runs away from the threads of the clients, and waits for its turn.
            let filter = move |_: &Catalog| {
                ids.iter().filter(|(name, ..)| pattern.matches(name)).cloned().collect()
            };
            ids = self
                .node()
                .scan(false, self.deadline(), filter)
                .await
                .map_err(|_| Code::CoordinatorNotAvailable)?;
        }
        Ok(ListedTransactions { unknown_states, ids })
    }

    pub(super) async fn describe_producers(
        &self,
        mut topics: ByPartition<()>,
    ) -> DescribedProducers {
        remove_repeated_partitions(&mut topics);
        let streams = self.streams(Right::Read, topics);
        let names = Vec::from_iter(partitions(&streams).flatten().map(|(name, ())| name.clone()));
        let look = move |catalog: &Catalog| catalog.producers_of(&names);
        let mut found = self.node().scan(true, Instant::now() + BARRIER_TIMEOUT, look).await;
        if let Ok(found) = &mut found {
            self.read_times(found).await;
        }
        map_partitions(streams, |_, _, stream| {
            let (name, ()) = stream?;
            let found = found
                .as_mut()
                .map_err(|_| Code::NotLeaderOrFollower.because("no leader confirms this node"))?;
            found.remove(&name).ok_or_else(no_such_partition)
        })
    }

    /// Gives producers the time of their last record: first those with an open transaction, then the most recent.
    async fn read_times(&self, found: &mut BTreeMap<Name, Vec<ProducerInfo>>) {
        let mut wanted = Vec::new();
        for (name, producers) in found {
            producers.sort_unstable_by_key(|producer| Reverse(producer.record_seq));
            wanted.extend(
                producers.iter_mut().enumerate().map(|(rank, producer)| (rank, name, producer)),
            );
        }
        wanted.sort_unstable_by_key(|(rank, _, producer)| (producer.open_seq.is_none(), *rank));
        let mode = Mode { deadline: Instant::now() + BARRIER_TIMEOUT, ..Mode::local() };
        for (_, name, producer) in wanted.into_iter().take(TIME_READS_MAX) {
            let Some(seq) = producer.record_seq else { continue };
            let source = ReadSource { name: name.clone(), id: None };
            let cursor = Cursor::new(self.node().clone(), source, Start::Seq(seq));
            let page =
                cursor.with_isolation(Isolation::Uncommitted).with_pages(1, 1).read(mode).await;
            // A trim or a compaction may have removed the record.
            let record =
                page.iter().flat_map(|page| &page.records).find(|record| record.seq == seq);
            producer.time_ms = record.map(|record| record.time_ms).or(producer.time_ms);
        }
    }

    pub(super) async fn describe_transactions(
        &self,
        ids: Vec<String>,
    ) -> Vec<(String, Result<TransactionDescription, Code>)> {
        let visible = self.visible_transactions().await;
        let describe = |id: String| {
            let found = visible.as_ref().map_err(|code| *code);
            let found = found.and_then(|(names, _)| {
                names.resolve(&id).last().ok_or(Code::TransactionalIdNotFound)
            });
            (id, found.map(description_of))
        };
        distinct(ids).into_iter().map(describe).collect()
    }
}
