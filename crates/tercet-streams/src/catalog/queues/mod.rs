//! The table of queues. A queue has a row here exactly while the consumer group with its name has
//! the kind `Share`. That group has its settings.
//!
//! For each partition the row has a *cursor*: the first record that was never delivered. The
//! unfinished jobs before it are *pending*, and are stored as *runs*: ranges of jobs in the same
//! state. An entry states a [`QueueChange`], which each node checks and turns into a [`QueueEdit`].
//!
//! Each step of a job is a change in an entry, also an acquisition. So delivery counts are exact,
//! and a new leader has nothing to load. The invariants, each with its seeded bug:
//! 1. A job has at most one holder.
//! 2. Each delivery is committed first, with a higher count than the last.
//! 3. A done job does not return, unless an operator asks for that.
//! 4. Each record before the cursor is pending, accepted, given up or removed.
//! 5. A dead letter is written once.
//! 6. Results are appended if and only if their acceptance is.
//! 7. A count changes in the entry that causes it.

mod acquire;
mod decisions;
mod letters;
mod losses;
mod partition;
mod queries;
mod steps;
mod suspects;

use bytes::{Buf as _, BufMut as _};

pub use self::partition::QueuePartition;
use self::partition::{JobCounts, Splice, UNTOUCHED, Update, are_ordered, get_update, put_update};
pub use self::queries::{QueueInfo, QueueObstacle};
pub(crate) use self::suspects::HeldSuspects;
use super::{
    Catalog, CatalogTable, Checked, Consumer, Edit, Feature, SharedMap, Stream, TableKind, Usage,
    Version, require, shared,
};
use crate::format::{get_client, get_list, get_small_varint, put_list, put_text, put_varint};
use crate::leader::draft::Draft;
use crate::leader::sweep::Sweep;
use crate::{ClientName, ConsumerName, JobRun, LetterPlace, QueueTotals};

/// The bytes that a pending job or a partition counts for in the table of offsets. A job is charged
/// when it is first acquired, and as if it were a run of its own, so that no acknowledgement needs
/// room. A job that is read from its dead letter counts twice.
const ITEM_BYTES: usize = 32;
/// The most bytes of a row without its partitions. They count for its group.
pub(super) const ROW_BYTES: usize = 144;

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Queue {
    /// The log time of its creation, which tells it from earlier queues with its name. It is 0 if
    /// it is older than cluster version 6.
    id: u64,
    /// The client in whose share its partitions and jobs count: the last one that took new jobs, or
    /// else its creator.
    owner: ClientName,
    /// How many jobs it has accepted, redelivered, given up, retried and lost so far.
    totals: QueueTotals,
    retried: RetryCursor,
    /// The number after its last dead letter, if that was written in cluster version 6.
    letters_end: Option<u64>,
    /// Its cursors and pending jobs, by the ids of the streams.
    partitions: SharedMap<u64, QueuePartition>,
    /// The pending jobs of all partitions.
    jobs: JobCounts,
}

/// The first dead letter that no retry has looked at.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct RetryCursor {
    /// The id of the stream with the letters.
    stream_id: u64,
    next_seq: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Queues {
    rows: SharedMap<ConsumerName, Queue>,
    /// The pending jobs alone. They have a limit of their own, which leaves room for offsets.
    usage: Usage,
    /// The number of the dead jobs of all queues that wait for their dead letters.
    dead: u64,
}

impl Queues {
    pub(super) fn new() -> Self {
        Self {
            rows: SharedMap::default(),
            usage: Usage::new(TableKind::Jobs, Version::Five),
            dead: 0,
        }
    }

    pub(crate) fn contains(&self, name: &ConsumerName) -> bool {
        self.rows.contains_key(name)
    }
}

impl QueueTotals {
    const fn numbers(self) -> [u64; 5] {
        [self.accepted, self.redelivered, self.dead, self.retried, self.lost]
    }

    const fn from_numbers([accepted, redelivered, dead, retried, lost]: [u64; 5]) -> Self {
        Self { accepted, redelivered, dead, retried, lost }
    }

    fn plus(self, other: Self) -> Self {
        // The bound keeps each total within what `get_small_varint` decodes.
        let sum = |at: usize| (self.numbers()[at] + other.numbers()[at]).min(u64::MAX / 4);
        Self::from_numbers(std::array::from_fn(sum))
    }

    fn encode(self, out: &mut Vec<u8>) {
        for number in self.numbers() {
            put_varint(out, number);
        }
    }

    fn decode(rest: &mut &[u8]) -> Option<Self> {
        let mut number = || get_small_varint(rest);
        Some(Self::from_numbers([number()?, number()?, number()?, number()?, number()?]))
    }
}

/// A change of a queue in one stream, as an entry states it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum QueueChange {
    /// Moves the cursor on, makes these ordered updates, and adds to the totals.
    Jobs { cursor: u64, updates: Vec<Update>, counted: QueueTotals },
    /// Forgets the partition, and begins it again if there is a cursor.
    Reset(Option<u64>),
    /// Retries have looked at the stream's dead letters before this one, and have taken so many
    /// more.
    Retried { next_seq: u64, count: u64 },
    /// The queue counts for this client from now on.
    Owner(ClientName),
    /// Its dead letters end before this number.
    LettersEnd(u64),
}

impl QueueChange {
    /// Returns the first version that can store it.
    pub(super) fn since(&self) -> Version {
        match self {
            Self::Jobs { updates, .. }
                if updates.iter().filter_map(Update::run).any(JobRun::is_marked) =>
            {
                Feature::JobMarks.since()
            }
            Self::Jobs { .. } | Self::Reset(_) | Self::Retried { .. } => Version::Five,
            Self::Owner(_) => Feature::QueueOwners.since(),
            Self::LettersEnd(_) => Feature::OwnLetters.since(),
        }
    }

    /// Returns whether it only ends jobs whose records were deleted.
    pub(crate) fn is_loss(&self) -> bool {
        let Self::Jobs { updates, counted, .. } = self else { return false };
        counted.lost > 0 && updates.iter().all(|update| update.run().is_none())
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Jobs { cursor, updates, counted } => {
                out.put_u8(1);
                put_varint(out, *cursor);
                put_list(out, updates, put_update);
                counted.encode(out);
            }
            Self::Reset(cursor) => {
                out.put_u8(2);
                put_varint(out, cursor.unwrap_or(0));
            }
            Self::Retried { next_seq, count } => {
                out.put_u8(3);
                put_varint(out, *next_seq);
                put_varint(out, *count);
            }
            Self::Owner(client) => {
                out.put_u8(4);
                put_text(out, client.as_str());
            }
            Self::LettersEnd(seq) => {
                out.put_u8(5);
                put_varint(out, *seq);
            }
        }
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        let kind = rest.try_get_u8().ok()?;
        if kind == 4 {
            return get_client(rest).map(Self::Owner);
        }
        Some(match (kind, get_small_varint(rest)?) {
            (1, cursor) => Self::Jobs {
                cursor,
                updates: get_list(rest, get_update)?,
                counted: QueueTotals::decode(rest)?,
            },
            (2, cursor) => Self::Reset((cursor > 0).then_some(cursor)),
            (3, next_seq) => Self::Retried { next_seq, count: get_small_varint(rest)? },
            (5, seq @ 1..) => Self::LettersEnd(seq),
            _ => return None,
        })
    }
}

/// An edit of the queue with a name.
#[derive(Debug)]
pub(crate) struct QueueEdit(ConsumerName, EditedPart);

/// Partitions are named by the ids of their streams. `None` removes the row or the partition.
#[derive(Debug)]
enum EditedPart {
    Row(Option<Box<Queue>>),
    Partition(u64, Option<QueuePartition>),
    Jobs(u64, Splice),
    Totals(QueueTotals, RetryCursor),
    Owner(ClientName),
    LettersEnd(Option<u64>),
}

impl QueueEdit {
    /// Returns the streams in which jobs may have become available.
    pub(super) fn streams(&self) -> Vec<u64> {
        match &self.1 {
            EditedPart::Partition(id, _) | EditedPart::Jobs(id, _) => vec![*id],
            EditedPart::Row(queue) => {
                queue.iter().flat_map(|queue| queue.partitions.keys()).copied().collect()
            }
            EditedPart::Totals(..) | EditedPart::Owner(_) | EditedPart::LettersEnd(_) => Vec::new(),
        }
    }
}

fn edit(name: &ConsumerName, part: EditedPart) -> Edit {
    Edit::Queue(Box::new(QueueEdit(name.clone(), part)))
}

impl Queue {
    fn partition(&self, id: u64) -> &QueuePartition {
        self.partitions.get(&id).unwrap_or(&UNTOUCHED)
    }

    fn job_bytes(&self) -> usize {
        let items = self.jobs.pending + self.jobs.from_letters;
        usize::try_from(items).expect("each run is limited") * ITEM_BYTES
    }

    fn set_partition(&mut self, id: u64, new: Option<QueuePartition>) -> Option<QueuePartition> {
        let added = JobCounts::of(new.iter().flat_map(QueuePartition::runs));
        self.jobs.replace(JobCounts::of(self.partition(id).runs()), added);
        shared::replace(&mut self.partitions, &id, new)
    }

    fn edit(&mut self, part: EditedPart) -> EditedPart {
        match part {
            EditedPart::Partition(id, new) => {
                EditedPart::Partition(id, self.set_partition(id, new))
            }
            EditedPart::Jobs(id, splice) => {
                let partition = self.partitions.get_mut(&id).expect("it was added before");
                let added = JobCounts::of(&splice.runs);
                let inverse = partition.splice(splice);
                self.jobs.replace(JobCounts::of(&inverse.runs), added);
                EditedPart::Jobs(id, inverse)
            }
            EditedPart::Totals(totals, retried) => EditedPart::Totals(
                std::mem::replace(&mut self.totals, totals),
                std::mem::replace(&mut self.retried, retried),
            ),
            EditedPart::Owner(owner) => {
                EditedPart::Owner(std::mem::replace(&mut self.owner, owner))
            }
            EditedPart::LettersEnd(end) => {
                EditedPart::LettersEnd(std::mem::replace(&mut self.letters_end, end))
            }
            EditedPart::Row(_) => unreachable!("the table replaces rows"),
        }
    }
}

impl Catalog {
    /// Returns the edit that adds or removes the queue of a consumer that changes, if it needs one.
    pub(super) fn edit_for_kind(
        &self,
        name: &ConsumerName,
        new: Option<&Consumer>,
    ) -> Option<Edit> {
        let row = |consumer: &Consumer| {
            let id = if self.version().has(Feature::OwnLetters) { consumer.used_ms } else { 0 };
            Box::new(Queue { id, owner: consumer.owner.clone(), ..Queue::default() })
        };
        let new = new.filter(|consumer| consumer.is_queue());
        (new.is_some() != self.queues.contains(name))
            .then(|| edit(name, EditedPart::Row(new.map(row))))
    }

    /// Returns the edit that makes a change of a queue in a stream, if that fits.
    pub(super) fn edit_for_queue(
        &self,
        id: u64,
        stream: &Stream,
        name: &ConsumerName,
        change: QueueChange,
    ) -> Checked<Edit> {
        let queue = self.queues.rows.get(name).ok_or("it changes a queue that does not exist")?;
        require(!stream.name.is_internal(), "it changes a stream that does not exist")?;
        let totals =
            |counted, retried| edit(name, EditedPart::Totals(queue.totals.plus(counted), retried));
        let old = queue.partition(id);
        let next_seq = stream.extent.next_seq;
        Ok(match change {
            QueueChange::Jobs { cursor, updates, counted } => {
                require((old.cursor..=next_seq).contains(&cursor), "its cursor is out of place")?;
                let mut named = updates.iter().map(Update::seqs);
                let fits = are_ordered(named.clone())
                    && named.all(|seqs| 0 < seqs.start && seqs.end <= cursor);
                require(fits, "its jobs are out of order, or beyond the cursor")?;
                let mut edits = Vec::new();
                if !queue.partitions.contains_key(&id) {
                    edits.push(edit(name, EditedPart::Partition(id, Some(UNTOUCHED.clone()))));
                }
                edits.push(edit(name, EditedPart::Jobs(id, old.splice_for(cursor, &updates))));
                if counted != QueueTotals::default() {
                    edits.push(totals(counted, queue.retried));
                }
                Edit::All(edits)
            }
            QueueChange::Reset(cursor) => {
                require(cursor <= Some(next_seq), "its cursor is out of place")?;
                edit(name, EditedPart::Partition(id, cursor.map(QueuePartition::at)))
            }
            QueueChange::Retried { next_seq, count } => {
                let counted = QueueTotals { retried: count, ..QueueTotals::default() };
                totals(counted, RetryCursor { stream_id: id, next_seq })
            }
            QueueChange::Owner(owner) => edit(name, EditedPart::Owner(owner)),
            QueueChange::LettersEnd(seq) => edit(name, EditedPart::LettersEnd(Some(seq))),
        })
    }

    /// Cuts the queues down to the records that a recovery has kept, because later numbers are used
    /// again. `new_id` gives the id that a stream has after the recovery.
    pub(crate) fn cut_queues(&mut self, new_id: impl Fn(u64) -> u64) {
        for (name, queue) in &self.queues.rows.clone() {
            for (id, old) in &queue.partitions {
                let cursor = old.cursor.min(self.extent(new_id(*id)).next_seq);
                let mut new = old.clone();
                new.splice(old.splice_for(cursor, &[Update::Done(cursor..u64::MAX)]));
                for run in &mut new.runs {
                    let moved = |letter: LetterPlace| LetterPlace {
                        stream_id: new_id(letter.stream_id),
                        ..letter
                    };
                    run.letter = run.letter.map(moved).filter(|letter| self.has_letter(*letter));
                }
                self.edit(edit(name, EditedPart::Partition(*id, None)));
                self.edit(edit(name, EditedPart::Partition(new_id(*id), Some(new))));
            }
            let mut retried = queue.retried;
            retried.stream_id = new_id(retried.stream_id);
            if let Some(stream) = self.get(retried.stream_id) {
                retried.next_seq = retried.next_seq.min(stream.extent.next_seq);
            }
            self.edit(edit(name, EditedPart::Totals(queue.totals, retried)));
        }
    }
}

/// What a queue counts for in the shares of its owner, and among the dead jobs.
struct QueueUsage {
    owner: ClientName,
    job_bytes: usize,
    /// Its jobs and its partitions, among the offsets.
    offset_bytes: usize,
    dead: u64,
}

impl QueueUsage {
    fn of(queue: &Queue) -> Self {
        let job_bytes = queue.job_bytes();
        let offset_bytes = job_bytes + queue.partitions.size() * ITEM_BYTES;
        Self { owner: queue.owner.clone(), job_bytes, offset_bytes, dead: queue.jobs.dead }
    }

    /// Returns no charge, for the same owner.
    fn nothing(&self) -> Self {
        Self { owner: self.owner.clone(), job_bytes: 0, offset_bytes: 0, dead: 0 }
    }
}

pub(super) struct QueueTable;

impl CatalogTable for QueueTable {
    type Edit = QueueEdit;

    fn edit(catalog: &mut Catalog, QueueEdit(name, part): QueueEdit) -> QueueEdit {
        let Queues { rows, usage, dead } = &mut catalog.queues;
        let before = rows.get(&name).map(QueueUsage::of);
        let inverse = match part {
            EditedPart::Row(new) => {
                EditedPart::Row(shared::replace(rows, &name, new.map(|row| *row)).map(Box::new))
            }
            EditedPart::Partition(..)
            | EditedPart::Jobs(..)
            | EditedPart::Totals(..)
            | EditedPart::Owner(_)
            | EditedPart::LettersEnd(_) => {
                rows.get_mut(&name).expect("an edit is for a queue that exists").edit(part)
            }
        };
        let after = rows.get(&name).map(QueueUsage::of);
        let mut note = |old: &QueueUsage, new: &QueueUsage| {
            usage.note(&new.owner, old.job_bytes, new.job_bytes);
            catalog.consumers.usage.note(&new.owner, old.offset_bytes, new.offset_bytes);
            *dead = *dead + new.dead - old.dead;
        };
        match (before, after) {
            (Some(before), Some(after)) if before.owner == after.owner => note(&before, &after),
            (before, after) => {
                if let Some(before) = before {
                    note(&before, &before.nothing());
                }
                if let Some(after) = after {
                    note(&after.nothing(), &after);
                }
            }
        }
        QueueEdit(name, inverse)
    }

    fn tag(&self) -> u8 {
        6
    }

    fn is_empty(&self, catalog: &Catalog) -> bool {
        catalog.queues.rows.is_empty()
    }

    /// The names are those of the consumers' section, in its order.
    fn encode(&self, catalog: &Catalog, out: &mut Vec<u8>) {
        for queue in catalog.queues.rows.values() {
            let Queue { owner, totals, retried, partitions, .. } = queue;
            put_text(out, owner.as_str());
            totals.encode(out);
            put_varint(out, retried.stream_id);
            put_varint(out, retried.next_seq);
            if catalog.version().has(Feature::OwnLetters) {
                out.put_u64_le(queue.id);
                put_varint(out, queue.letters_end.unwrap_or(0));
            }
            put_list(out, &Vec::from_iter(partitions), |out, (id, partition)| {
                put_varint(out, **id);
                partition.encode(out);
            });
        }
    }

    fn decode(&self, catalog: &mut Catalog, rest: &mut &[u8]) -> Option<()> {
        for name in Vec::from_iter(names(catalog).cloned()) {
            let owner = get_client(rest)?;
            let totals = QueueTotals::decode(rest)?;
            let retried = RetryCursor {
                stream_id: get_small_varint(rest)?,
                next_seq: get_small_varint(rest)?,
            };
            let mut queue = Queue { owner, totals, retried, ..Queue::default() };
            if catalog.version().has(Feature::OwnLetters) {
                queue.id = rest.try_get_u64_le().ok()?;
                queue.letters_end = Some(get_small_varint(rest)?).filter(|seq| *seq > 0);
            }
            let get =
                |rest: &mut &[u8]| Some((get_small_varint(rest)?, QueuePartition::decode(rest)?));
            for (id, partition) in get_list(rest, get)? {
                if queue.set_partition(id, Some(partition)).is_some() {
                    return None;
                }
            }
            Self::edit(catalog, QueueEdit(name, EditedPart::Row(Some(Box::new(queue)))));
        }
        Some(())
    }

    fn check(&self, catalog: &Catalog) -> Checked {
        let Queues { rows, usage, dead } = &catalog.queues;
        require(names(catalog).eq(rows.keys()), "the queues are not the groups of their kind")?;
        for queue in rows.values() {
            for (id, partition) in &queue.partitions {
                let stream = catalog.get(*id).filter(|stream| !stream.name.is_internal());
                let is_sound =
                    stream.is_some_and(|stream| partition.is_sound(stream.extent.next_seq));
                require(is_sound, "the jobs of a queue do not fit their stream")?;
            }
            let runs = || queue.partitions.values().flat_map(QueuePartition::runs);
            require(JobCounts::of(runs()) == queue.jobs, "the jobs of a queue are miscounted")?;
            if runs().any(JobRun::is_marked) {
                catalog.version().check(Feature::JobMarks.since())?;
            }
        }
        let job_bytes: usize = rows.values().map(Queue::job_bytes).sum();
        let dead_jobs: u64 = rows.values().map(|queue| queue.jobs.dead).sum();
        require(job_bytes == usage.bytes() && dead_jobs == *dead, "the jobs are miscounted")
    }

    fn usage<'a>(&self, catalog: &'a Catalog) -> Option<&'a Usage> {
        Some(&catalog.queues.usage)
    }

    fn forget_stream(&self, catalog: &Catalog, id: u64, stream: &Stream) -> Vec<Edit> {
        if self.is_empty(catalog) {
            return Vec::new();
        }
        let Some(ids) = catalog.deleted_with(id, stream) else { return Vec::new() };
        let own = catalog.queues.rows.iter().flat_map(|(name, queue)| {
            let deleted = queue.partitions.keys().filter(|id| ids.contains(id));
            deleted.map(|id| edit(name, EditedPart::Partition(*id, None)))
        });
        own.collect()
    }

    fn sweep(&self, draft: &mut Draft<'_>, sweep: &Sweep<'_>) {
        // A new leader ends no native worker's lease in its first seconds. It uses those sweeps to
        // count the jobs that were deleted without being counted.
        if !sweep.ends_leases {
            draft.count_earlier_losses();
        }
        draft.end_leases(sweep.ends_leases);
    }
}

/// Returns the names of the groups that are queues.
fn names(catalog: &Catalog) -> impl Iterator<Item = &ConsumerName> {
    catalog.consumers.rows.iter().filter(|(_, row)| row.consumer.is_queue()).map(|(name, _)| name)
}
