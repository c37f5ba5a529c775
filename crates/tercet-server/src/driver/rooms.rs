//! The cautions in a node's status and log, which come before a lack of room becomes an outage.
//!
//! Each is a sentence with its remedy. The causes are a table of the catalog that is nearly full,
//! compaction that lacks room, a transaction that holds readers back, and a queue that is blocked
//! or holds retention back.
//!
//! The *room* of a table is the memory that it may take. A stream that grows faster than it is
//! compacted or cleaned is *throttled*: its writers are slowed. It is *outrun* if its records are
//! even refused. A *backlog* is the part of a topic that unfinished jobs keep from being deleted.

use std::cell::RefCell;
use std::ops::Bound;
use std::time::{Duration, Instant};

use tercet_client::v1;
use tercet_replica::SubmitError;
use tercet_streams::{
    Catalog, Name, Obstacle, PassReport, Room, StreamError, StreamRefusal, TableKind,
    TransactionRefusal,
};
use tercet_text::show_size;

use super::Driver;
use crate::command::quoted;
use crate::command::transactions::open_transactions;

/// How long the status names a stream after its last refusal. Clients retry within this time.
const REFUSAL_SHOWN: Duration = Duration::from_secs(5);
/// The percentage from which a table counts as nearly full. A client's share ends later.
const WARNING_PERCENT: usize = 80;
/// The least time between two lines about refusals of one table.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The age from which a transaction that holds readers back is named, in milliseconds.
const LONG_TRANSACTION_MS: u64 = 10_000;
/// A status looks at this many queues, and at further ones until [`QUEUES_TIME`] is over. The next
/// status goes on from there.
const QUEUES_MIN: usize = 8;
const QUEUES_TIME: Duration = Duration::from_millis(1);

/// The times at which refusals were last logged.
#[derive(Default, Debug)]
pub(super) struct RoomRefusals {
    /// For the four tables in `log_full_table`, by the number of their `TableKind`.
    by_table: [Option<Instant>; 4],
    /// For the refusals of outrun streams.
    by_throttle: Option<Instant>,
    /// The stream that the throttle has refused last.
    outrun: Option<OutrunStream>,
    /// The queue at which the search for a blocked one goes on.
    next_queue: RefCell<String>,
}

#[derive(Debug)]
struct OutrunStream {
    stream: Name,
    refused_at: Instant,
}

/// Returns the words that follow the first of several names.
fn and_more(others: usize) -> String {
    if others == 0 { String::new() } else { format!(" (and {others} more)") }
}

/// Says how full a table is, who fills it, and what frees it.
fn describe(Room { table, used, limit, largest }: &Room) -> String {
    let remedy = match table {
        TableKind::Streams => "delete those that are not needed (tercet stream delete)",
        TableKind::Offsets => {
            "delete those of consumers that are gone (tercet groups, then tercet consumer prune --idle 7d --name-prefix TEXT)"
        }
        TableKind::Producers => {
            "keep Kafka producers open instead of making new ones; idle ones go within ten minutes"
        }
        TableKind::Jobs => {
            "let workers finish the jobs that they hold or have released (tercet queues)"
        }
        TableKind::Transactions => {
            "give each instance of a program the same transactional.id at each start; idle ones go within ten minutes"
        }
    };
    // A client is named only if it takes more than half of what is used.
    let most = largest.as_ref().filter(|(_, bytes)| 2 * bytes > *used);
    let most =
        most.map_or_else(String::new, |(client, _)| format!(", most of it by the client {client}"));
    let what = table.name();
    let percent = used * 100 / limit;
    let limit = show_size(*limit as u64);
    format!("the catalog's room for {what} ({limit}) is {percent} % used{most}: {remedy}")
}

/// Says why a stream is not compacted. `others` counts the further streams that are not.
fn describe_obstacle(stream: &Name, obstacle: &Obstacle, others: usize) -> String {
    let why = match obstacle {
        Obstacle::Disk(bytes) => format!(
            "a pass needs about {} of free space besides the reserves, and the leader's disk or those of a \
             majority lack it: make space, or trim another stream",
            show_size(*bytes)
        ),
        Obstacle::Catalog => {
            "the catalog has no room for it: delete streams that are not needed (tercet stream delete)".into()
        }
        Obstacle::Unreadable => "the leader cannot read all its records yet, and tries again".into(),
    };
    let others = and_more(others);
    format!("the stream {stream}{others} is not being compacted, because {why}")
}

/// Names the oldest of these transactions that has held readers back for long.
fn describe_transactions(open: &[v1::Transaction]) -> Option<String> {
    let mut holding = open.iter().filter(|transaction| {
        transaction.age_ms >= LONG_TRANSACTION_MS
            && transaction.streams.iter().any(|stream| stream.first_seq.is_some())
    });
    let oldest = holding.next()?;
    let held = oldest.streams.iter().find(|stream| stream.first_seq.is_some())?;
    let stream = &held.name;
    let seq = held.first_seq?;
    Some(format!(
        "the transaction of {}{} has been open for {} s, so readers of committed records wait at record {seq} of \
         {stream}: it is aborted after {} s, or see tercet transactions",
        quoted(&oldest.id),
        and_more(holding.count()),
        oldest.age_ms / 1000,
        oldest.timeout_ms.div_ceil(1000),
    ))
}

/// Names a queue that cannot go on. The search begins at the queue `first`, and wraps around. It
/// sets `first` to the queue at which it ends, so that the next search goes on there.
fn describe_queues(
    catalog: &Catalog,
    log_ms: u64,
    is_full: bool,
    first: &mut String,
) -> Option<String> {
    let begun = Instant::now();
    let from = first.clone();
    let before =
        catalog.queues_from(Bound::Unbounded).take_while(|queue| *queue.name.as_str() < *from);
    for (count, queue) in catalog.queues_from(Bound::Included(&from)).chain(before).enumerate() {
        queue.name.as_str().clone_into(first);
        if count >= QUEUES_MIN && begun.elapsed() > QUEUES_TIME {
            break;
        }
        if let Some(why) = crate::command::describe_obstacle(queue, log_ms, is_full) {
            return Some(format!("the queue {} is blocked: {why}", quoted(first)));
        }
    }
    None
}

pub(super) fn describe_outrun(stream: &Name) -> String {
    format!(
        "the stream {stream} refuses records, because it grows faster than it is compacted or cleaned, and would \
         fill the disk: write more slowly, end its open transactions, lower its compaction lag, or make space"
    )
}

impl Driver<'_> {
    fn rooms(&self) -> impl Iterator<Item = Room> {
        self.replica.inspect(|catalog| catalog.rooms()).into_iter().flatten()
    }

    /// Returns a sentence for each table that is nearly full, and one each for blocked compaction,
    /// long transactions and blocked queues.
    pub(super) fn room_cautions(&self, refuses_records: bool) -> impl Iterator<Item = String> {
        let full = self.rooms().filter(|room| room.used * 100 >= room.limit * WARNING_PERCENT);
        let obstacles = self.replica.obstacles();
        let obstacle = obstacles
            .first()
            .map(|(stream, obstacle)| describe_obstacle(stream, obstacle, obstacles.len() - 1));
        let mut long = None;
        let mut blocked = None;
        // A node that is behind could name a transaction or an obstacle that has ended.
        if self.leads() {
            let log_ms = self.replica.log_ms(self.now());
            long = self.describe_long_transaction(log_ms);
            blocked = self.describe_blocked_queue(log_ms, refuses_records);
        }
        let outrun = self.describe_recent_outrun();
        let mut slowed = None;
        let mut backlog = None;
        // A topic that is held back counts as throttled, but it is reported as a problem.
        if !self.holds_back_writers() {
            slowed = self.describe_throttled();
            backlog = self.describe_backlog();
        }
        let others = [obstacle, outrun, slowed, backlog, long, blocked];
        full.map(|room| describe(&room)).chain(others.into_iter().flatten())
    }

    fn describe_long_transaction(&self, log_ms: u64) -> Option<String> {
        let open = self.replica.inspect(|catalog| open_transactions(catalog, log_ms)).ok()?;
        describe_transactions(&open)
    }

    fn describe_blocked_queue(&self, log_ms: u64, refuses_records: bool) -> Option<String> {
        let first = &mut *self.room_refusals.next_queue.borrow_mut();
        self.replica
            .inspect(|catalog| describe_queues(catalog, log_ms, refuses_records, first))
            .ok()?
    }

    fn describe_recent_outrun(&self) -> Option<String> {
        let outrun = self.room_refusals.outrun.as_ref()?;
        (outrun.refused_at.elapsed() < REFUSAL_SHOWN).then(|| describe_outrun(&outrun.stream))
    }

    fn describe_throttled(&self) -> Option<String> {
        let throttled = self.replica.throttled();
        let stream = throttled.first()?;
        let others = and_more(throttled.len() - 1);
        Some(format!(
            "the writers of {stream}{others} are slowed until indexing, compaction and cleaning \
             catch up"
        ))
    }

    pub(super) fn holds_back_writers(&self) -> bool {
        self.cleaning.backlog.is_some_and(|backlog| backlog.is_held)
    }

    /// Names the queue for which a topic cannot shrink, and the remedies.
    pub(super) fn describe_backlog(&self) -> Option<String> {
        let backlog = self.cleaning.backlog?;
        let effect = if backlog.is_held {
            "Its writers are held back, so that it does not fill the disk"
        } else {
            "Its writers will be held back before it fills the disk"
        };
        let describe = |catalog: &Catalog| {
            let (queue, seq) = catalog.awaited_job(backlog.stream_id)?;
            let queue = quoted(queue.as_str());
            let (topic, partition) = catalog.name_of(backlog.stream_id)?.split();
            Some(format!(
                "the queue {queue} has not finished job {seq} of partition {partition}, so {} of the topic {topic} \
                 cannot be deleted. {effect}: run the queue's workers (tercet queue show {queue}), or give up its \
                 jobs (tercet queue reset {queue} end). Finished jobs take space until the limit or a trim \
                 deletes them",
                show_size(backlog.bytes),
            ))
        };
        self.replica.inspect(describe).ok()?
    }

    /// Logs the result of a pass of compaction, if one has ended.
    pub(super) fn log_pass(&mut self) {
        let Some(PassReport { stream, took, sizes }) = self.replica.take_pass_report() else {
            return;
        };
        match sizes {
            Ok((from, to)) => tracing::info!(
                "compacted {} of the stream {stream} to {} in {took:.1?}",
                show_size(from),
                show_size(to)
            ),
            Err(obstacle) => self.warn(describe_obstacle(&stream, &obstacle, 0)),
        }
    }

    /// Logs that a full table or the throttle has refused a request. Kafka's responses cannot carry
    /// the cause.
    pub(super) fn log_lack_of_room(&mut self, error: &SubmitError) {
        if let SubmitError::Outrun(stream) = error {
            self.log_outrun(stream);
        } else if let SubmitError::Stream(StreamError { why, .. }) = error {
            self.log_full_table(why);
        }
    }

    fn log_outrun(&mut self, stream: &Name) {
        self.room_refusals.outrun =
            Some(OutrunStream { stream: stream.clone(), refused_at: Instant::now() });
        if self.room_refusals.by_throttle.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            self.room_refusals.by_throttle = Some(Instant::now());
            self.warn(describe_outrun(stream));
        }
    }

    /// Logs a refusal if its cause is a full table.
    fn log_full_table(&mut self, why: &StreamRefusal) {
        let table = [
            (StreamRefusal::TooManyStreams, TableKind::Streams),
            (StreamRefusal::TooManyPositions, TableKind::Offsets),
            (StreamRefusal::TooManyProducers, TableKind::Producers),
            (TransactionRefusal::TooMany.into(), TableKind::Transactions),
        ];
        let Some((_, table)) = table.into_iter().find(|(refusal, _)| refusal == why) else {
            return;
        };
        let logged = &mut self.room_refusals.by_table[table as usize];
        if logged.is_some_and(|at| at.elapsed() < LOG_INTERVAL) {
            return;
        }
        *logged = Some(Instant::now());
        let room = self.rooms().find(|room| room.table == table);
        if let Some(text) = room.map(|room| describe(&room)) {
            self.warn(format!("a request is refused, because {text}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentence_names_the_cause_and_a_remedy_that_works() {
        let largest = |bytes| Some(("shop".parse().unwrap(), bytes));
        let room =
            Room { table: TableKind::Offsets, used: 900, limit: 1000, largest: largest(451) };
        let text = describe(&room);
        assert!(
            text.contains("90 % used, most of it by the client shop") && text.contains("prune")
        );
        let text = describe(&Room { largest: largest(450), ..room });
        assert!(text.contains("90 % used: delete"), "{text}");
    }
}
