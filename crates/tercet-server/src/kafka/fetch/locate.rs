//! Finds the partitions of a `Fetch`. A connection *follows* those of its last request: it keeps
//! them, and the driver sends it their new ends. So only other partitions cost a search.
//!
//! The leader shows a partition with all that it has acknowledged. It may be deposed without
//! knowing it, though, and a consumer that gets `OFFSET_OUT_OF_RANGE` jumps to the end. So such an
//! answer comes after a read barrier.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use tercet_kafka::data::Fetch;
use tercet_kafka::{Code, Refusal, TopicRef};
use tercet_streams::{Isolation, Undecoded};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::fill::{FetchPartition, WantedRecords};
use super::{READ_TIMEOUT, refusal_of_read};
use crate::command::{DriverCommand, PartitionsQuery, ReadSource, TopicBounds, TopicKey};
use crate::kafka::{Client, no_such_partition};
use crate::security::Right;

/// The most partitions that all connections keep between requests, beyond the first few of each.
/// One takes about 300 bytes.
pub(in crate::kafka) const FOLLOWED_MAX: usize = 1 << 17;
/// So many partitions a connection keeps without a permit.
const FEW: usize = 32;

/// How a consumer gets its records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Form {
    /// The batches that it gets as they are stored.
    pub(super) undecoded: Undecoded,
    /// The records of transactions that it sees.
    pub(super) isolation: Isolation,
}

/// The partitions of a topic that a connection has kept, with `None` for each that it has not.
type KeptPartitions = Vec<Option<Box<FetchPartition>>>;

/// A partition of a request.
pub(super) struct WantedPartition {
    pub(in crate::kafka) partition: Box<FetchPartition>,
    /// Where the request begins to read, and its limit for this partition.
    pub(super) span: WantedRecords,
    /// The rest of `span` that the wait for `min_bytes` has not counted; `None` if nothing more
    /// fits.
    pub(super) uncounted: Option<WantedRecords>,
}

/// The partitions of a request, in its order.
pub(super) type Located = Vec<Result<WantedPartition, Refusal>>;

/// The partitions that a connection follows.
#[derive(Default, Debug)]
pub(super) struct Followed {
    /// Between two requests: the partitions of each topic, by their numbers.
    topics: BTreeMap<TopicRef, KeptPartitions>,
    /// See [`PartitionsQuery::wake`].
    pub(super) wake: Arc<Notify>,
    /// Its share of `FOLLOWED_MAX`.
    permit: Option<OwnedSemaphorePermit>,
}

impl Followed {
    /// Returns whether the connection may keep so many partitions. `all` has [`FOLLOWED_MAX`]
    /// permits.
    pub(in crate::kafka) fn reserve(&mut self, all: &Arc<Semaphore>, count: usize) -> bool {
        self.permit = None;
        let count = u32::try_from(count.saturating_sub(FEW)).unwrap_or(u32::MAX);
        self.permit = Arc::clone(all).try_acquire_many_owned(count).ok();
        self.permit.is_some()
    }

    /// Keeps the partitions of a request for the next one.
    pub(super) fn keep(&mut self, request: &Fetch, located: Located) {
        let mut located = located.into_iter();
        for (topic, partitions) in &request.from {
            let results = partitions.iter().zip(&mut located);
            let mut found = results
                .filter_map(|((number, _), wanted)| {
                    Some((usize::try_from(*number).ok()?, wanted.ok()?))
                })
                .peekable();
            if found.peek().is_some() {
                let kept = self.topics.entry(topic.clone()).or_default();
                for (number, wanted) in found {
                    kept.resize_with(kept.len().max(number + 1), || None);
                    kept[number] = Some(wanted.partition);
                }
            }
        }
    }

    /// Returns each partition of a request if it is known, and forgets all others.
    fn take(&mut self, request: &Fetch) -> Vec<KeptPartitions> {
        let mut topics = std::mem::take(&mut self.topics);
        let mut known = Vec::with_capacity(request.from.len());
        for (topic, partitions) in &request.from {
            let kept = topics.get_mut(topic).map(Vec::as_mut_slice).unwrap_or_default();
            let mut of_topic = Vec::with_capacity(partitions.len());
            for (number, _) in partitions {
                let place = usize::try_from(*number).ok().and_then(|number| kept.get_mut(number));
                of_topic.push(place.and_then(Option::take));
            }
            known.push(of_topic);
        }
        known
    }
}

fn lacks_some(known: &KeptPartitions) -> bool {
    known.iter().any(Option::is_none)
}

/// Returns whether a partition is refused for a reason that a deposed leader could get wrong.
fn is_doubtful(wanted: &Result<WantedPartition, Refusal>) -> bool {
    let Err(refusal) = wanted else { return false };
    matches!(
        refusal.code,
        Code::OffsetOutOfRange | Code::UnknownTopicOrPartition | Code::UnknownTopicId
    )
}

/// Returns the refusal for a topic that does not exist, which depends on how it was named.
pub(in crate::kafka) fn unknown(topic: &TopicRef) -> Refusal {
    match topic {
        TopicRef::Name(_) => no_such_partition(),
        TopicRef::Id(_) => Refusal::unknown_topic_id(),
    }
}

impl FetchPartition {
    /// Takes over the latest ends. Returns whether the stream still exists.
    pub(super) fn refresh(&mut self) -> bool {
        let bounds = &mut self.bounds;
        let has_changed = bounds.changes.has_changed();
        if matches!(has_changed, Ok(true)) {
            bounds.ends = bounds.ends.later(*bounds.changes.borrow_and_update());
        }
        has_changed.is_ok()
    }
}

impl WantedPartition {
    fn new(
        mut partition: Box<FetchPartition>,
        offset: i64,
        bytes_max: usize,
    ) -> Result<Self, Refusal> {
        if !partition.refresh() {
            return Err(no_such_partition());
        }
        // A sequence number is the offset plus 1. No record has 0, so a negative offset is refused.
        let seq = u64::try_from(offset).map_or(0, |offset| offset + 1);
        let ends = partition.bounds.ends;
        if !(ends.first_seq()..=ends.next_seq()).contains(&seq) {
            return Err(Code::OffsetOutOfRange.because("the partition does not have this offset"));
        }
        let span = WantedRecords { seq, bytes_max };
        Ok(Self { partition, span, uncounted: Some(span) })
    }
}

impl Client {
    /// Finds the partitions, and begins to follow them. If a refusal is doubtful, it looks again
    /// after a read barrier.
    pub(super) async fn locate(
        &self,
        request: &Fetch,
        form: Form,
        followed: &mut Followed,
    ) -> Located {
        let mut located = self.locate_once(request, form, followed).await;
        if !located.iter().any(is_doubtful) {
            return located;
        }
        if let Err(refusal) = self.barrier().await.map_err(refusal_of_read) {
            for wanted in &mut located {
                if is_doubtful(wanted) {
                    *wanted = Err(refusal.clone());
                }
            }
            return located;
        }
        followed.keep(request, located);
        self.locate_once(request, form, followed).await
    }

    /// Joins the partitions that the connection has kept with those that the driver finds.
    async fn locate_once(&self, request: &Fetch, form: Form, followed: &mut Followed) -> Located {
        let known = followed.take(request);
        let answers = self.find_lacking(request, &known, &followed.wake, form.isolation).await;
        let mut answers = answers.map(Vec::into_iter);
        let mut located = Vec::with_capacity(known.iter().map(Vec::len).sum());
        for ((topic, partitions), known) in request.from.iter().zip(known) {
            let found = match &mut answers {
                Ok(answers) if lacks_some(&known) => Ok(answers.next().flatten()),
                Ok(_) => Ok(None),
                Err(refusal) => Err(refusal.clone()),
            };
            // The driver's answer has only the partitions that were not known, in their order.
            let mut next_at = 0;
            for (&(number, (offset, bytes_max)), known) in partitions.iter().zip(known) {
                let partition = match known {
                    Some(partition) if found.is_ok() => Ok(partition),
                    _ => {
                        let at = next_at;
                        next_at += 1;
                        self.follow(topic, number, &found, at, form)
                    }
                };
                located.push(
                    partition
                        .and_then(|partition| WantedPartition::new(partition, offset, bytes_max)),
                );
            }
        }
        located
    }

    /// Asks the driver for the partitions that are not known. Returns an answer for each topic that
    /// has such partitions, in order.
    ///
    /// It asks even if all are known: the answer shows that this node leads, and has published what
    /// it has acknowledged.
    async fn find_lacking(
        &self,
        request: &Fetch,
        known: &[KeptPartitions],
        wake: &Arc<Notify>,
        isolation: Isolation,
    ) -> Result<Vec<Option<TopicBounds>>, Refusal> {
        let ids = self.topic_ids();
        let mut topics = Vec::new();
        for ((topic, partitions), known) in request.from.iter().zip(known) {
            if !lacks_some(known) {
                continue;
            }
            let key = match topic {
                TopicRef::Name(name) => name.parse().ok().map(TopicKey::Name),
                TopicRef::Id(id) => ids.stream_id(*id).map(TopicKey::Id),
            };
            let lacking = partitions.iter().zip(known).filter(|(_, known)| known.is_none());
            topics.push((key, lacking.map(|((number, _), _)| *number).collect()));
        }
        let query = PartitionsQuery { topics, wake: Arc::downgrade(wake), isolation };
        let command = |reply| DriverCommand::Partitions { query, reply };
        let found = self.node().ask(Instant::now() + READ_TIMEOUT, command).await;
        let found = found.flatten().map_err(refusal_of_read)?;
        self.node().check_reader().map_err(refusal_of_read)?;
        Ok(found)
    }

    /// Begins to follow a partition, which has the place `at` in the driver's answer.
    fn follow(
        &self,
        topic: &TopicRef,
        number: i32,
        found: &Result<Option<TopicBounds>, Refusal>,
        at: usize,
        form: Form,
    ) -> Result<Box<FetchPartition>, Refusal> {
        let found =
            || found.as_ref().map_err(Refusal::clone)?.as_ref().ok_or_else(|| unknown(topic));
        // Only a client that may read a topic learns whether it exists.
        let name = match topic {
            TopicRef::Name(name) => name,
            TopicRef::Id(_) => found()?.name.as_str(),
        };
        let name = self.stream(Right::Read, name, number)?;
        let bounds = found()?.partitions[at].clone().ok_or_else(no_such_partition)?;
        let source = ReadSource { name, id: Some(bounds.stream_id) };
        let Form { undecoded, isolation } = form;
        let generation = self.node().present_generation();
        let subscription =
            self.context.fanout.subscribe(&source, generation, (undecoded, isolation));
        Ok(Box::new(FetchPartition { source, bounds, undecoded, isolation, subscription }))
    }
}
