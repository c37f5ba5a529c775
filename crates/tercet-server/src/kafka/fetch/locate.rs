//! Finds the partitions of a `Fetch`. A connection keeps those of its last request, so only new ones cost a search.
//!
//! The leader shows a partition with all that it has acknowledged. It may be deposed without knowing it, though,
//! and a consumer that gets `OFFSET_OUT_OF_RANGE` jumps to the end. So such an answer comes after a read barrier.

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

/// The most partitions that all connections keep between requests, beyond the first few of each. One takes about 300 bytes.
pub(in crate::kafka) const FOLLOWED_MAX: usize = 1 << 17;
const FEW: usize = 32;

/// The batches that a consumer gets as they are stored, and the records that it sees.
pub(super) type Form = (Undecoded, Isolation);

/// A partition of a request.
pub(super) struct WantedPartition {
    pub(in crate::kafka) partition: Box<FetchPartition>,
    pub(super) span: WantedRecords,
    /// The rest of `span` that the wait for `min_bytes` has not counted; `None` if nothing more fits.
    pub(super) uncounted: Option<WantedRecords>,
}

/// The partitions of a request, in its order.
pub(super) type Located = Vec<Result<WantedPartition, Refusal>>;

/// The partitions that a connection follows.
#[derive(Default, Debug)]
pub(super) struct Followed {
    /// Between two requests: the partitions of each topic, by their numbers.
    topics: BTreeMap<TopicRef, Vec<Option<Box<FetchPartition>>>>,
    /// See [`PartitionsQuery::wake`].
    pub(super) wake: Arc<Notify>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Followed {
    /// Returns whether the connection may keep so many partitions. `all` has [`FOLLOWED_MAX`] permits.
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
            let found = partitions.iter().zip(&mut located);
            let mut found = found
                .filter_map(|((number, _), it)| usize::try_from(*number).ok().zip(it.ok()))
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
    fn take(&mut self, request: &Fetch) -> Vec<Vec<Option<Box<FetchPartition>>>> {
        let mut topics = std::mem::take(&mut self.topics);
        let of_topic = |(topic, partitions): &(TopicRef, Vec<(i32, _)>)| {
            let kept = topics.get_mut(topic).map(Vec::as_mut_slice).unwrap_or_default();
            partitions
                .iter()
                .map(|(number, _)| kept.get_mut(usize::try_from(*number).ok()?)?.take())
                .collect()
        };
        request.from.iter().map(of_topic).collect()
    }
}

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
        (offset, bytes_max): (i64, usize),
    ) -> Result<Self, Refusal> {
        if !partition.refresh() {
            return Err(no_such_partition());
        }
        let (seq, ends) =
            (u64::try_from(offset).map_or(0, |offset| offset + 1), partition.bounds.ends);
        if !(ends.first_seq()..=ends.next_seq()).contains(&seq) {
            return Err(Code::OffsetOutOfRange.because("the partition does not have this offset"));
        }
        let span = WantedRecords { seq, bytes_max };
        Ok(Self { partition, span, uncounted: Some(span) })
    }
}

impl Client {
    /// Finds the partitions, and makes the client their follower.
    pub(super) async fn locate(
        &self,
        request: &Fetch,
        form: Form,
        followed: &mut Followed,
    ) -> Located {
        let is_doubtful = |wanted: &Result<WantedPartition, Refusal>| {
            let code = wanted.as_ref().map_or_else(|refusal| refusal.code, |_| Code::None);
            matches!(
                code,
                Code::OffsetOutOfRange | Code::UnknownTopicOrPartition | Code::UnknownTopicId
            )
        };
        let mut located = self.locate_once(request, form, followed).await;
        if located.iter().any(is_doubtful) {
            match self.barrier().await.map_err(refusal_of_read) {
                Ok(()) => {
                    followed.keep(request, located);
                    return self.locate_once(request, form, followed).await;
                }
                Err(refusal) => located
                    .iter_mut()
                    .filter(|it| is_doubtful(it))
                    .for_each(|it| *it = Err(refusal.clone())),
            }
        }
        located
    }

    async fn locate_once(&self, request: &Fetch, form: Form, followed: &mut Followed) -> Located {
        let (known, ids) = (followed.take(request), self.topic_ids());
        let lacks_some = |known: &[Option<_>]| known.iter().any(Option::is_none);
        let lacking = request.from.iter().zip(&known).filter(|(_, known)| lacks_some(known));
        let topics = lacking.map(|((topic, partitions), known)| {
            let key = match topic {
                TopicRef::Name(name) => name.parse().ok().map(TopicKey::Name),
                TopicRef::Id(id) => ids.stream_id(*id).map(TopicKey::Id),
            };
            let lacking = partitions.iter().zip(known).filter(|(_, known)| known.is_none());
            (key, lacking.map(|((number, _), _)| *number).collect())
        });
        // Even without topics, the answer shows that this node leads, and has published what it has acknowledged.
        let query = PartitionsQuery {
            topics: topics.collect(),
            wake: Arc::downgrade(&followed.wake),
            isolation: form.1,
        };
        let found = self
            .node()
            .ask(Instant::now() + READ_TIMEOUT, |reply| DriverCommand::Partitions { query, reply })
            .await;
        let found = found.flatten().and_then(|found| self.node().check_reader().map(|()| found));
        let mut found = found.map(Vec::into_iter).map_err(refusal_of_read);
        let mut located = Vec::with_capacity(known.iter().map(Vec::len).sum());
        for ((topic, partitions), known) in request.from.iter().zip(known) {
            let next =
                found.as_mut().map(|found| lacks_some(&known).then(|| found.next()?).flatten());
            let (found, mut at) = (next.map_err(|refusal| refusal.clone()), 0);
            located.extend(partitions.iter().zip(known).map(|((number, from), known)| {
                let partition = known.filter(|_| found.is_ok()).ok_or(()).or_else(|()| {
                    at += 1;
                    self.follow((topic, *number), (&found, at - 1), form)
                });
                WantedPartition::new(partition?, *from)
            }));
        }
        located
    }

    /// Begins to follow a partition, which has the place `at` in the driver's answer.
    fn follow(
        &self,
        (topic, number): (&TopicRef, i32),
        (found, at): (&Result<Option<TopicBounds>, Refusal>, usize),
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
        let subscription =
            self.context.fanout.subscribe(&source, self.node().present_generation(), form);
        Ok(Box::new(FetchPartition {
            source,
            bounds,
            undecoded: form.0,
            isolation: form.1,
            subscription,
        }))
    }
}
