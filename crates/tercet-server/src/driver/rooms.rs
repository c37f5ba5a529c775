//! Warns when a table of the catalog is nearly full, when it refuses a client, when compaction lacks room, and
//! when a transaction holds readers back, or a queue is blocked or holds retention back.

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
/// A status looks at so many queues, and at further ones for so long. The next status goes on from there.
const QUEUES_MIN: usize = 8;
const QUEUES_TIME: Duration = Duration::from_millis(1);

/// The times at which refusals were last logged.
#[derive(Default, Debug)]
pub(super) struct RoomRefusals {
    by_table: [Option<Instant>; 4],
    by_throttle: Option<Instant>,
    /// The stream that the throttle has refused last, and when.
    outrun: Option<(Name, Instant)>,
    /// The queue at which the search for a blocked one goes on.
    next_queue: RefCell<String>,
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
    let most = largest.as_ref().filter(|(_, bytes)| 2 * bytes > *used);
    let most =
        most.map_or_else(String::new, |(client, _)| format!(", most of it by the client {client}"));
    let (what, percent, limit) = (table.name(), used * 100 / limit, show_size(*limit as u64));
    format!("the catalog's room for {what} ({limit}) is {percent} % used{most}: {remedy}")
}

/// Says why a stream is not compacted, and so many others.
fn describe_obstacle((stream, obstacle): &(Name, Obstacle), others: usize) -> String {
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
    let others = if others == 0 { String::new() } else { format!(" (and {others} more)") };
    format!("the stream {stream}{others} is not being compacted, because {why}")
}

/// Names the oldest of these transactions that has held readers back for long.
fn describe_transactions(open: &[v1::Transaction]) -> Option<String> {
    let mut holding = open.iter().filter(|it| it.age_ms >= LONG_TRANSACTION_MS).filter_map(|it| {
        Some((it, it.streams.iter().find_map(|stream| Some((&stream.name, stream.first_seq?)))?))
    });
    let (oldest, (stream, seq)) = holding.next()?;
    let others = Some(holding.count()).filter(|count| *count > 0);
    Some(format!(
        "the transaction of {}{} has been open for {} s, so readers of committed records wait at record {seq} of \
         {stream}: it is aborted after {} s, or see tercet transactions",
        quoted(&oldest.id),
        others.map_or_else(String::new, |count| format!(" (and {count} more)")),
        oldest.age_ms / 1000,
        oldest.timeout_ms.div_ceil(1000),
    ))
}

/// Names a queue that cannot go on. The search begins at `first`, and leaves there the queue at which it has ended.
fn describe_queues(
    catalog: &Catalog,
    log_ms: u64,
    is_full: bool,
    first: &mut String,
) -> Option<String> {
    let (begun, from) = (Instant::now(), first.clone());
    let before = catalog.queues_from(Bound::Unbounded).take_while(|it| *it.name.as_str() < *from);
    for (count, queue) in catalog.queues_from(Bound::Included(&from)).chain(before).enumerate() {
        queue.name.as_str().clone_into(first);
        if count >= QUEUES_MIN && begun.elapsed() > QUEUES_TIME {
            break;
        } else if let Some(why) = crate::command::describe_obstacle(queue, log_ms, is_full) {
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

    /// Returns a sentence for each table that is nearly full, and one each for blocked compaction, long
    /// transactions and blocked queues.
    pub(super) fn room_cautions(&self, refuses_records: bool) -> impl Iterator<Item = String> {
        let full = self.rooms().filter(|room| room.used * 100 >= room.limit * WARNING_PERCENT);
        let obstacles = self.replica.obstacles();
        let obstacle = obstacles.first().map(|first| describe_obstacle(first, obstacles.len() - 1));
        // A node that is behind could name one that has ended.
        let log_ms = self.leads().then(|| self.replica.log_ms(self.now()));
        let open =
            log_ms.and_then(|log_ms| self.replica.inspect(|it| open_transactions(it, log_ms)).ok());
        let long = open.and_then(|open| describe_transactions(&open));
        let first = &mut *self.room_refusals.next_queue.borrow_mut();
        let blocked = log_ms.and_then(|log_ms| {
            self.replica.inspect(|it| describe_queues(it, log_ms, refuses_records, first)).ok()?
        });
        let outrun =
            self.room_refusals.outrun.as_ref().filter(|(_, at)| at.elapsed() < REFUSAL_SHOWN);
        // A topic that is held back counts as throttled, but it is reported as a problem.
        let is_held = self.holds_back_writers();
        let throttled = if is_held { Vec::new() } else { self.replica.throttled() };
        let slowed = throttled.first().map(|stream| {
            let others = if throttled.len() > 1 {
                format!(" (and {} more)", throttled.len() - 1)
            } else {
                String::new()
            };
            format!(
                "the writers of {stream}{others} are slowed until indexing, compaction and cleaning catch up"
            )
        });
        full.map(|room| describe(&room))
            .chain(obstacle)
            .chain(outrun.map(|(stream, _)| describe_outrun(stream)))
            .chain(slowed)
            .chain(self.describe_backlog().filter(|_| !is_held))
            .chain(long)
            .chain(blocked)
    }

    pub(super) fn holds_back_writers(&self) -> bool {
        self.cleaning.backlog.is_some_and(|backlog| backlog.is_held)
    }

    /// Names the queue for which a topic cannot shrink, and the remedies.
    pub(super) fn describe_backlog(&self) -> Option<String> {
        let backlog = self.cleaning.backlog?;
        let effect = match backlog.is_held {
            true => "Its writers are held back, so that it does not fill the disk",
            false => "Its writers will be held back before it fills the disk",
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
            Err(obstacle) => self.warn(describe_obstacle(&(stream, obstacle), 0)),
        }
    }

    /// Logs that a full table or the throttle has refused a request. Kafka's responses cannot carry the cause.
    pub(super) fn log_lack_of_room(&mut self, error: &SubmitError) {
        if let SubmitError::Outrun(stream) = error {
            self.room_refusals.outrun = Some((stream.clone(), Instant::now()));
            if self.room_refusals.by_throttle.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                self.room_refusals.by_throttle = Some(Instant::now());
                self.warn(describe_outrun(stream));
            }
        }
        let SubmitError::Stream(StreamError { why, .. }) = error else { return };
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
