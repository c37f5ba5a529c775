//! Shows transactions and producers to Kafka's tools. All answers come from the catalog after a
//! read barrier, except the time of a producer's last record, which is read from the log.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tercet_kafka::requests::describe_producers::{DescribedProducers, ProducerInfo};
use tercet_kafka::transactions::{
    ListedTransactions, STATES, TransactionDescription, TransactionFilter,
};
use tercet_kafka::{ByPartition, Code, Pattern};
use tercet_streams::{
    Catalog, Isolation, Name, Start, TableKind, TransactionInfo, TransactionPhase,
};

use super::names::TransactionNames;
use crate::command::ReadSource;
use crate::kafka::{
    BARRIER_TIMEOUT, Client, distinct, map_partitions, no_such_partition, partitions,
    remove_repeated_partitions,
};
use crate::security::Right;
use crate::service::{Cursor, Mode};

/// The most work for the pattern of one `ListTransactions`.
const PATTERN_COST_MAX: usize = 128 * Pattern::SLICE;
/// The most records that one `DescribeProducers` reads from the log.
const TIME_READS_MAX: usize = 256;

/// The transactional ids that a client may see.
struct VisibleTransactions {
    names: TransactionNames,
    /// The log time at which they were seen.
    log_ms: u64,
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
    let (_, since_wall_ms) = info.since_ms;
    TransactionDescription {
        state: state_of(info.phase),
        holder: info.holder,
        timeout: info.timeout,
        begun_ms: (info.phase == TransactionPhase::Open).then_some(since_wall_ms),
        topics: topics.into_iter().map(|(topic, all)| (topic.to_owned(), all)).collect(),
    }
}

/// Returns the most memory for describing producers, as a multiple of the size of their tables. The
/// catalog has 32 bytes or more for each producer in a partition.
pub(in crate::kafka) fn producers_memory(catalog: &Catalog) -> usize {
    8 * catalog.room(TableKind::Producers).used + 24 * catalog.room(TableKind::Transactions).used
}

impl Client {
    /// Returns the transactional ids that the client may see.
    async fn visible_transactions(&self) -> Result<VisibleTransactions, Code> {
        let sees_all = self.is_operator();
        let own = self.node().client.clone();
        let look = move |catalog: &Catalog, log_ms: u64| {
            (catalog.transactions().filter(|info| sees_all || info.client == own).collect(), log_ms)
        };
        let is_linearizable = true;
        let deadline = Instant::now() + BARRIER_TIMEOUT;
        let found = self.node().scan_with_time(is_linearizable, deadline, look).await;
        let (all, log_ms) = found.map_err(|_| Code::CoordinatorNotAvailable)?;
        let names = TransactionNames::new(self.node().client.clone(), all);
        Ok(VisibleTransactions { names, log_ms })
    }

    /// Clients ask every node and join the lists, so only the leader's has something.
    pub(in crate::kafka) async fn list_transactions(
        &self,
        filter: TransactionFilter,
    ) -> Result<ListedTransactions, Code> {
        let VisibleTransactions { names, log_ms } = self.visible_transactions().await?;
        let leads = self.leads();
        let TransactionFilter { states, mut producers, older_than, pattern } = filter;
        let (states, unknown_states): (Vec<_>, _) =
            distinct(states).into_iter().partition(|state| STATES.contains(&state.as_str()));
        producers.sort_unstable();
        let is_wanted = |info: &TransactionInfo| {
            let (since_log_ms, _) = info.since_ms;
            let age = Duration::from_millis(log_ms.saturating_sub(since_log_ms));
            let has_state = states.iter().any(|state| state == state_of(info.phase));
            let has_producer =
                producers.binary_search(&info.holder.producer().cast_signed()).is_ok();
            (has_state || (states.is_empty() && unknown_states.is_empty()))
                && (has_producer || producers.is_empty())
                && older_than.is_none_or(|least| age > least)
        };
        let pattern = if pattern.is_empty() {
            None
        } else {
            Some(Pattern::new(&pattern).map_err(|why| self.logged(why).code)?)
        };
        let mut ids = Vec::new();
        for info in names.all() {
            if leads && is_wanted(info) {
                ids.push((names.name_of(info), info.holder.producer(), state_of(info.phase)));
            }
        }
        if let Some(pattern) = pattern {
            if ids.iter().map(|(name, ..)| pattern.cost(name)).sum::<usize>() > PATTERN_COST_MAX {
                self.log(&"the pattern is too complex for so many transactional ids: simplify it");
                return Err(Code::InvalidRegularExpression);
            }
            // A scan runs away from the threads of the clients, and waits for its turn.
            let filter = move |_: &Catalog| {
                ids.iter().filter(|(name, ..)| pattern.matches(name)).cloned().collect()
            };
            let is_linearizable = false;
            let matching = self.node().scan(is_linearizable, self.deadline(), filter).await;
            ids = matching.map_err(|_| Code::CoordinatorNotAvailable)?;
        }
        Ok(ListedTransactions { unknown_states, ids })
    }

    pub(in crate::kafka) async fn describe_producers(
        &self,
        mut topics: ByPartition<()>,
    ) -> DescribedProducers {
        remove_repeated_partitions(&mut topics);
        let streams = self.streams(Right::Read, topics);
        let names = Vec::from_iter(partitions(&streams).flatten().map(|(name, ())| name.clone()));
        let look = move |catalog: &Catalog| catalog.producers_of(&names);
        let is_linearizable = true;
        let mut found =
            self.node().scan(is_linearizable, Instant::now() + BARRIER_TIMEOUT, look).await;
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

    /// Gives producers the time of their last record: first those with an open transaction, then
    /// the most recent.
    async fn read_times(&self, found: &mut BTreeMap<Name, Vec<ProducerInfo>>) {
        let mut wanted = Vec::new();
        for (name, producers) in found {
            producers.sort_unstable_by_key(|producer| Reverse(producer.record_seq));
            for (rank, producer) in producers.iter_mut().enumerate() {
                wanted.push((rank, name, producer));
            }
        }
        wanted.sort_unstable_by_key(|(rank, _, producer)| (producer.open_seq.is_none(), *rank));
        let mode = Mode { deadline: Instant::now() + BARRIER_TIMEOUT, ..Mode::local() };
        for (_, name, producer) in wanted.into_iter().take(TIME_READS_MAX) {
            let Some(seq) = producer.record_seq else { continue };
            let source = ReadSource { name: name.clone(), id: None };
            let cursor = Cursor::new(self.node().clone(), source, Start::Seq(seq));
            // The limits of one record and one byte make a page of a single record.
            let page =
                cursor.with_isolation(Isolation::Uncommitted).with_pages(1, 1).read(mode).await;
            // A trim or a compaction may have removed the record.
            if let Ok(page) = page
                && let Some(record) = page.records.iter().find(|record| record.seq == seq)
            {
                producer.time_ms = Some(record.time_ms);
            }
        }
    }

    pub(in crate::kafka) async fn describe_transactions(
        &self,
        ids: Vec<String>,
    ) -> Vec<(String, Result<TransactionDescription, Code>)> {
        let visible = self.visible_transactions().await;
        let describe = |id: String| {
            let found = visible.as_ref().map_err(|code| *code);
            let found = found.and_then(|visible| {
                visible.names.resolve(&id).last().ok_or(Code::TransactionalIdNotFound)
            });
            (id, found.map(description_of))
        };
        distinct(ids).into_iter().map(describe).collect()
    }
}
