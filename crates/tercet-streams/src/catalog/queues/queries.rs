//! Read-only views of the queues in a catalog: their settings, their jobs, and the room that they
//! have left.
//!
//! A queue's *cursor* in a partition is the first record that was never delivered. The unfinished
//! jobs before it are *pending*. A *dead* job stays pending until it is *given up*: its *dead
//! letter* is then appended to a topic, from which an operator can retry it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};

use super::{ITEM_BYTES, Queue, QueuePartition};
use crate::catalog::{Catalog, shared};
use crate::{
    ClientName, ConsumerName, Ends, LetterPlace, Name, QueueSettings, QueueTotals, SettingsReach,
    StreamInfo,
};

/// The room among the offsets that jobs leave free, so that the offsets which are there can still
/// grow.
const OFFSETS_RESERVE_BYTES: usize = 64 << 10;
/// How long a job may be dead before its missing dead letter is an obstacle, in milliseconds.
const DEAD_LETTER_TIMEOUT_MS: u64 = 10_000;

/// A queue in a catalog.
#[derive(Clone, Copy, Debug)]
pub struct QueueInfo<'a> {
    /// The name.
    pub name: &'a ConsumerName,
    pub(super) row: &'a Queue,
    pub(super) catalog: &'a Catalog,
}

/// Something that keeps a queue from going on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum QueueObstacle {
    /// It has jobs that are not done, and the disks are full.
    Disks,
    /// Dead jobs stay pending, because their dead letters are not appended.
    DeadLetters,
    /// The same, because this topic for them is compacted. Only a leader of 0.4.0 allows that.
    CompactedLetters(Name),
    /// It has new jobs, and the catalog has no room for further pending ones.
    Catalog,
    /// This partition has new jobs, and as many pending ones as the settings allow.
    Partition(Name),
}

impl<'a> QueueInfo<'a> {
    /// Returns its settings as they are stored.
    pub fn stored_settings(&self) -> &'a BTreeMap<String, String> {
        let group = self.catalog.consumers.rows[self.name].consumer.group.as_ref();
        &group.expect("a queue is a group").settings
    }

    /// Returns its settings.
    pub fn settings(&self) -> QueueSettings {
        QueueSettings::of(self.stored_settings())
    }

    /// Returns the topics for which its settings hold. It gets no jobs from others.
    pub fn reach(&self) -> SettingsReach<'a> {
        SettingsReach::of(self.stored_settings())
    }

    /// Returns the client in whose share it counts: the last one that took new jobs, or else its
    /// creator.
    pub const fn owner(&self) -> &'a ClientName {
        &self.row.owner
    }

    /// Returns the catalog that has it.
    pub const fn catalog(&self) -> &'a Catalog {
        self.catalog
    }

    /// Returns the number that tells it from earlier queues with its name.
    pub const fn id(&self) -> u64 {
        self.row.id
    }

    /// Returns its totals.
    pub const fn totals(&self) -> QueueTotals {
        self.row.totals
    }

    /// Returns the partitions in which it has a cursor, by the ids of their streams.
    pub fn partitions(&self) -> impl Iterator<Item = (u64, &'a QueuePartition)> + use<'a> {
        self.row.partitions.iter().map(|(id, partition)| (*id, partition))
    }

    /// Returns whether it has a cursor in the stream with an id.
    pub fn has_cursor(&self, id: u64) -> bool {
        self.row.partitions.contains_key(&id)
    }

    /// Returns its state in the stream with an id. Without a cursor, it begins at the first record.
    pub fn partition(&self, id: u64) -> &'a QueuePartition {
        self.row.partition(id)
    }

    /// Returns the topic that it was created for. A share group of Kafka's clients has none.
    pub fn own_topic(&self) -> Option<&'a str> {
        self.stored_settings().get(QueueSettings::TOPIC).map(String::as_str)
    }

    /// Returns whether the records of the stream with an id are its jobs.
    pub(crate) fn reads(&self, id: u64) -> bool {
        let is_own = |stream: &Name| self.own_topic() == Some(stream.split().0);
        self.has_cursor(id) || self.catalog.name_of(id).is_some_and(is_own)
    }

    /// Returns the topic that it was created for, and those in which it has a cursor.
    pub fn topics(&self) -> BTreeSet<&'a str> {
        let named = self.own_topic();
        let streams = &self.catalog.streams;
        self.partitions().map(|(id, _)| streams[&id].name.split().0).chain(named).collect()
    }

    /// Returns whether a client with these prefixes may read all of its topics. Its settings must
    /// not come from a client with rights only to other topics.
    pub fn is_visible_to(&self, prefixes: &[String]) -> bool {
        let may_read = |topic: &str| prefixes.iter().any(|prefix| topic.starts_with(prefix));
        // Only a client that may read all topics has the empty prefix.
        may_read("") || self.topics().into_iter().all(may_read) && self.reach().meets(prefixes)
    }

    /// Describes all partitions of those topics.
    pub fn streams(&self) -> Vec<StreamInfo> {
        self.topics().into_iter().flat_map(|topic| self.catalog.partitions_of(topic)).collect()
    }

    /// Returns the first record of a stream with dead letters that no retry has looked at.
    pub const fn retried_before(&self, id: u64) -> u64 {
        let retried = self.row.retried;
        if retried.stream_id == id { retried.next_seq } else { 0 }
    }

    /// Returns the numbers between which its unretried letters are, if the stream with an id is its
    /// topic for them. Any others are copies that somebody has appended.
    pub(crate) fn letters_in(&self, id: u64) -> Range<u64> {
        let start = self.retried_before(id);
        let end = self.row.letters_end.unwrap_or(u64::MAX);
        start..if self.unretried() > 0 { end } else { start }
    }

    /// Returns the number of its dead jobs that were not retried. Those whose dead letters are
    /// deleted do not count.
    pub const fn dead(&self) -> u64 {
        self.row.jobs.dead + self.unretried()
    }

    /// Returns the number of those among them that are given up.
    pub(super) const fn unretried(&self) -> u64 {
        self.row.totals.dead.saturating_sub(self.row.totals.retried)
    }

    /// Returns the number of jobs that have ever died, with those that wait for their dead letters.
    pub const fn deaths(&self) -> u64 {
        self.row.totals.dead + self.row.jobs.dead
    }

    /// Returns whether it has dead jobs that wait for their dead letters.
    pub const fn has_dead_jobs(&self) -> bool {
        self.row.jobs.dead > 0
    }

    /// Returns the topic that gets the dead letters of the jobs in a stream.
    pub(crate) fn letter_topic_for(&self, stream: &Name) -> Option<Name> {
        let topic = self.settings().dead_letters?;
        // A dead letter among the jobs would die again, without an end.
        let is_own = topic.as_str() == stream.split().0;
        // A leader of 0.4.0 knows no reach, and may have let the queue begin outside of it.
        (!is_own && self.reach().has(stream.as_str())).then_some(topic)
    }

    /// Returns the places of the dead letters from which pending jobs are read.
    pub(crate) fn letters_in_use(&self) -> impl Iterator<Item = LetterPlace> + use<'a> {
        let has_any = self.row.jobs.from_letters > 0;
        let partitions = self.partitions().take_while(move |_| has_any);
        partitions.flat_map(|(_, partition)| partition.runs()).filter_map(|run| run.letter)
    }

    /// Returns how many more pending jobs the catalog has room for.
    pub(crate) fn room(&self) -> u64 {
        self.room_for(self.owner())
    }

    /// Does the same for jobs that would count for this client.
    pub(super) fn room_for(&self, client: &ClientName) -> u64 {
        // Three bounds apply: the client's share of the table of jobs, such a share for this queue
        // alone, and the client's share of the table of offsets, in which jobs count, too.
        let jobs = &self.catalog.queues.usage;
        let of_offsets = self.catalog.consumers.usage.room_of(client);
        let bytes = jobs.room_of(client).min(jobs.room_beside(self.row.job_bytes()));
        (bytes.min(of_offsets.saturating_sub(OFFSETS_RESERVE_BYTES)) / ITEM_BYTES) as u64
    }

    /// Returns what keeps it from going on at a log time, if anything does.
    pub fn obstacle(&self, log_ms: u64, has_full_disks: bool) -> Option<QueueObstacle> {
        let runs = self
            .partitions()
            .filter(|_| self.has_dead_jobs())
            .flat_map(|(_, partition)| partition.runs());
        let mut dead_since = runs.filter_map(|run| run.state.dead_since());
        let is_new = |stream: &StreamInfo| {
            self.partition(stream.id).cursor.max(stream.first_seq) < stream.next_seq
        };
        let has_new = || self.streams().iter().any(is_new);
        if has_full_disks {
            return (self.row.jobs.pending > 0 || has_new()).then_some(QueueObstacle::Disks);
        } else if dead_since.any(|since_ms| since_ms + DEAD_LETTER_TIMEOUT_MS < log_ms) {
            let topic = self.settings().dead_letters;
            return Some(match topic.filter(|topic| self.catalog.is_compacted(topic)) {
                Some(topic) => QueueObstacle::CompactedLetters(topic),
                None => QueueObstacle::DeadLetters,
            });
        } else if self.room() == 0 {
            return has_new().then_some(QueueObstacle::Catalog);
        } else if self.row.jobs.pending == 0 {
            return None;
        }
        let most = u64::from(self.settings().pending_max);
        let full = self.partitions().filter(|(_, partition)| partition.pending >= most);
        full.map(|(id, partition)| (&self.catalog.streams[&id], partition.cursor))
            .find(|(stream, cursor)| *cursor < stream.extent.next_seq)
            .map(|(stream, _)| QueueObstacle::Partition(stream.name.clone()))
    }
}

impl Catalog {
    /// Returns a queue.
    pub fn queue(&self, name: &str) -> Option<QueueInfo<'_>> {
        let (name, row) = self.queues.rows.get_key_value(name)?;
        Some(QueueInfo { name, row, catalog: self })
    }

    /// Returns the queues from a name on.
    pub fn queues_from(&self, from: Bound<&str>) -> impl Iterator<Item = QueueInfo<'_>> + use<'_> {
        let rows = shared::rows_from(&self.queues.rows, from);
        rows.map(|(name, row)| QueueInfo { name, row, catalog: self })
    }

    /// Returns the number of queues.
    pub fn queue_count(&self) -> usize {
        self.queues.rows.size()
    }

    /// Returns whether any queue [has dead jobs](QueueInfo::has_dead_jobs).
    pub const fn has_dead_jobs(&self) -> bool {
        self.queues.dead > 0
    }

    /// Returns whether a dead letter is not deleted.
    pub(super) fn has_letter(&self, letter: LetterPlace) -> bool {
        self.get(letter.stream_id).is_some_and(|stream| self.seqs_of(stream).contains(&letter.seq))
    }

    /// Returns whether a topic exists, and its settings ask for compaction.
    pub(crate) fn is_compacted(&self, topic: &Name) -> bool {
        self.find(topic.as_str()).is_some_and(|(_, stream)| self.policy_of(stream).is_some())
    }

    /// Returns the name of the stream with an id.
    pub fn name_of(&self, id: u64) -> Option<&Name> {
        Some(&self.get(id)?.name)
    }

    /// Returns the ends of the stream with an id.
    pub fn ends(&self, id: u64) -> Option<Ends> {
        let stream = self.get(id)?;
        Some(Ends::new(self.seqs_of(stream), Some(self.stable_seq(id, stream))))
    }
}
