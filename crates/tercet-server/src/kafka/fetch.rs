//! Answers `Fetch`: finds the partitions, waits until they have enough records, and reads them in turn.
//!
//! The leader shows a partition with all that it has acknowledged. It may be deposed without knowing it, though,
//! and a consumer that gets `OFFSET_OUT_OF_RANGE` jumps to the end. So such an answer comes after a read barrier.

use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures_util::future::select_all;
use tercet_client::{ApiError, Reason};
use tercet_kafka::data::{Fetch, Fetched};
use tercet_kafka::{BATCH_HEAD_BYTES, Code, Refusal, Topic, Topics};
use tercet_replica::{Isolation, Name, Undecoded};

use super::errors::refusal_of;
use super::fill::{Filling, Part, Partition, Span};
use super::topic_id::TopicIds;
use super::turns::Turns;
use super::{Client, no_such_partition, remove_repeated_partitions};
use crate::command::{Command, PartitionsQuery, Source, TopicBounds, TopicKey};
use crate::security::Right;
use crate::service::Subscription;

/// The longest wait for records.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The longest wait for memory and the disk. Clients give up on a request after 30 s.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// The first version of `Fetch` whose clients may get every compression.
const VERSION_WITH_ZSTD: i16 = 10;

/// The state that a connection keeps from one `Fetch` to the next.
#[derive(Default, Debug)]
pub(super) struct Consumer {
    /// Its subscriptions to the partitions of its last request. Subscribers share the pages that are read.
    subscriptions: Vec<Arc<Subscription>>,
    turns: Turns,
    /// Whether that request may get compressed batches.
    takes_compressed: bool,
}

/// A partition of a request.
struct Wanted {
    partition: Partition,
    span: Span,
    /// The rest of `span` that the wait for `min_bytes` has not counted; `None` if nothing more fits.
    uncounted: Option<Span>,
}

/// The partitions of a request, in its order.
type Located = Vec<Result<Wanted, Refusal>>;

/// A response that could be sent. It has a part for each partition that was read.
struct Draft {
    filling: Filling,
    parts: Vec<Option<Result<Part, ApiError>>>,
}

/// Returns the refusal of a read. Java's consumer ends at a code that it does not expect, such as a timeout.
pub(super) fn refusal_of_read(error: ApiError) -> Refusal {
    let is_gone = error.reason == Reason::Recreated;
    let refusal = refusal_of(error);
    let is_expected = matches!(
        refusal.code,
        Code::OffsetOutOfRange
            | Code::UnknownTopicOrPartition
            | Code::TopicAuthorizationFailed
            | Code::KafkaStorageError
    );
    match (is_gone, is_expected) {
        (true, _) => no_such_partition(),
        (false, true) => refusal,
        (false, false) => Refusal { code: Code::NotLeaderOrFollower, ..refusal },
    }
}

/// Returns whether a refusal ends the wait. As in Kafka, a partition that is unknown or forbidden from the
/// beginning does not, or the client would ask for the others without a pause.
fn is_urgent(refusal: &Refusal) -> bool {
    !matches!(
        refusal.code,
        Code::UnknownTopicOrPartition
            | Code::UnknownTopicId
            | Code::InvalidTopic
            | Code::TopicAuthorizationFailed
    )
}

impl Client {
    pub(super) async fn fetch(
        &self,
        mut request: Fetch,
        version: i16,
    ) -> Result<Topics<Result<Fetched, Refusal>, Topic>, Code> {
        // No response opens a session. With these two epochs, a request names all its partitions anyway.
        if request.session_id != 0 && !matches!(request.session_epoch, 0 | -1) {
            return Err(Code::FetchSessionIdNotFound);
        }
        self.consumer().takes_compressed =
            self.port.options.serve_compressed && version >= VERSION_WITH_ZSTD;
        remove_repeated_partitions(&mut request.from);
        let mut located = self.locate_for_certain(&request).await;
        let draft = match self.await_records(&request, &mut located).await {
            Some(draft) => draft,
            None => self.fill(&request, request.bytes_min, &located, |it| Some(it.span)).await,
        };
        let Filling { served, has_lacked_room, .. } = &draft.filling;
        self.consumer().turns.note(&stream_ids(&located), served, *has_lacked_room);
        let mut results = located.into_iter().zip(draft.parts);
        let mut next_result = |topic: &Topic| {
            let (wanted, part) = results.next().expect("each partition was located");
            wanted?;
            let part = part.expect("each partition was read").map_err(refusal_of_read);
            let is_gone = |refusal: &Refusal| refusal.code == Code::UnknownTopicOrPartition;
            let part = part.map_err(|it| if is_gone(&it) { unknown(topic) } else { it })?;
            Ok(Fetched {
                first_offset: part.ends.first_seq() - 1,
                end_offset: part.ends.next_seq() - 1,
                stable_offset: part.ends.stable_seq() - 1,
                records: part.batches,
            })
        };
        let of_topic = |(topic, partitions): (Topic, Vec<(i32, _)>)| {
            let results = partitions.iter().map(|(number, _)| (*number, next_result(&topic)));
            let results = results.collect();
            (topic, results)
        };
        Ok(request.from.into_iter().map(of_topic).collect())
    }

    fn consumer(&self) -> MutexGuard<'_, Consumer> {
        self.consumer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the response is due. Returns it if the first records were enough.
    ///
    /// Records are read to learn their size, and dropped, so the wait holds no memory. Each is counted once.
    async fn await_records(&self, request: &Fetch, located: &mut Located) -> Option<Draft> {
        let (until, mut lacking) = (Instant::now() + request.wait.min(WAIT_MAX), request.bytes_min);
        if lacking == 0
            || located.iter().all(Result::is_err)
            || located.iter().any(|wanted| wanted.as_ref().is_err_and(is_urgent))
        {
            return None;
        }
        let mut is_first = true;
        while Instant::now() < until {
            // The driver wakes waiting requests when this node stops leading, and when a stream is deleted.
            // `refresh` consumes that signal, so it comes first.
            if !located.iter_mut().flatten().all(Wanted::refresh) || !self.leads() {
                *located = self.locate_for_certain(request).await;
                break;
            }
            if !located.iter().flatten().any(Wanted::has_uncounted) {
                let changes = (located.iter_mut().flatten())
                    .map(|wanted| Box::pin(wanted.partition.bounds.changes.changed()));
                let _ = tokio::time::timeout_at(until.into(), select_all(changes)).await;
                continue;
            }
            let draft = self.fill(request, lacking, located, |wanted| wanted.uncounted).await;
            let has_failed = draft.parts.iter().flatten().any(Result::is_err);
            let is_enough = is_first && draft.filling.bytes >= lacking;
            for (wanted, part) in located.iter_mut().zip(&draft.parts) {
                if let (Ok(wanted), Some(Ok(part))) = (wanted, part) {
                    lacking = lacking.saturating_sub(wanted.count(part));
                }
            }
            let counted = request.bytes_min - lacking;
            if is_enough
                || lacking == 0
                || has_failed
                || draft.filling.is_full
                || counted >= draft.filling.bytes_max
            {
                return is_first.then_some(draft);
            }
            is_first = false;
        }
        None
    }

    /// Reads the partitions for which `span_of` returns something.
    async fn fill(
        &self,
        request: &Fetch,
        bytes_min: usize,
        located: &Located,
        span_of: fn(&Wanted) -> Option<Span>,
    ) -> Draft {
        let mut filling = Filling::new(bytes_min, request.bytes_max, Instant::now() + READ_TIMEOUT);
        let mut parts: Vec<_> = located.iter().map(|_| None).collect();
        let order = self.consumer().turns.order(&stream_ids(located));
        for at in order {
            if let Ok(wanted) = &located[at]
                && let Some(span) = span_of(wanted)
            {
                parts[at] = Some(filling.add(self.node(), (at, &wanted.partition), span).await);
            }
        }
        Draft { filling, parts }
    }

    /// Finds the partitions, and makes the client their follower.
    async fn locate_for_certain(&self, request: &Fetch) -> Located {
        let is_doubtful = |refusal: &Refusal| {
            matches!(
                refusal.code,
                Code::OffsetOutOfRange | Code::UnknownTopicOrPartition | Code::UnknownTopicId
            )
        };
        let mut located = self.locate(request).await;
        if located.iter().any(|wanted| wanted.as_ref().is_err_and(is_doubtful)) {
            match self.barrier().await.map_err(refusal_of_read) {
                Ok(()) => located = self.locate(request).await,
                Err(refusal) => (located.iter_mut())
                    .filter(|wanted| wanted.as_ref().is_err_and(is_doubtful))
                    .for_each(|wanted| *wanted = Err(refusal.clone())),
            }
        }
        let subscriptions = located.iter().flatten().map(|it| it.partition.subscription.clone());
        self.consumer().subscriptions = subscriptions.flatten().collect();
        located
    }

    async fn locate(&self, request: &Fetch) -> Located {
        let ids = TopicIds::of(self.node());
        let query = |(topic, partitions): &(Topic, Vec<(i32, _)>)| {
            let key = match topic {
                Topic::Name(name) => name.parse().ok().map(TopicKey::Name),
                Topic::Id(id) => ids.stream_id(*id).map(TopicKey::Id),
            };
            (key, partitions.iter().map(|(number, _)| *number).collect())
        };
        let (topics, isolation) = (request.from.iter().map(query).collect(), request.isolation);
        let command =
            |reply| Command::Partitions { query: PartitionsQuery { topics, isolation }, reply };
        let found = self.node().ask(Instant::now() + READ_TIMEOUT, command).await.flatten();
        let found = found.and_then(|found| self.node().check_reader().map(|()| found));
        let (mut located, found) = (Vec::new(), found.map_err(refusal_of_read));
        for (at, (topic, partitions)) in request.from.iter().enumerate() {
            let found = found.as_ref().map_err(Refusal::clone);
            let found = found.and_then(|found| found[at].as_ref().ok_or_else(|| unknown(topic)));
            let wanted = |(at, (number, from)): (_, &(i32, _))| {
                // Only a client that may read a topic learns whether it exists.
                let name = match topic {
                    Topic::Name(name) => name,
                    Topic::Id(_) => found.clone()?.name.as_str(),
                };
                self.wanted(
                    self.stream(Right::Read, name, *number)?,
                    (found.clone()?, at),
                    *from,
                    isolation,
                )
            };
            located.extend(partitions.iter().enumerate().map(wanted));
        }
        located
    }

    fn wanted(
        &self,
        name: Name,
        (topic, at): (&TopicBounds, usize),
        (offset, bytes_max): (i64, usize),
        isolation: Isolation,
    ) -> Result<Wanted, Refusal> {
        let bounds = topic.partitions[at].clone().ok_or_else(no_such_partition)?;
        let seq = u64::try_from(offset).map_or(0, |offset| offset + 1);
        if !(bounds.ends.first_seq()..=bounds.ends.next_seq()).contains(&seq) {
            return Err(Code::OffsetOutOfRange.because("the partition does not have this offset"));
        }
        let source = Source { name, id: Some(bounds.stream_id) };
        let undecoded = if self.consumer().takes_compressed {
            Undecoded::Sent
        } else {
            Undecoded::Uncompressed
        };
        let subscription = self.context.fanout.subscribe(
            &source,
            self.node().present_generation(),
            (undecoded, isolation),
        );
        let (span, has_append_time) = (Span { seq, bytes_max }, topic.has_append_time);
        let partition =
            Partition { source, bounds, has_append_time, undecoded, isolation, subscription };
        Ok(Wanted { partition, span, uncounted: Some(span) })
    }
}

fn unknown(topic: &Topic) -> Refusal {
    match topic {
        Topic::Name(_) => no_such_partition(),
        Topic::Id(_) => Code::UnknownTopicId.because("no topic has this id"),
    }
}

/// A partition that is refused takes no turn, so its id does not matter.
fn stream_ids(located: &Located) -> Vec<u64> {
    let id = |wanted: &Wanted| wanted.partition.bounds.stream_id;
    located.iter().map(|wanted| wanted.as_ref().map_or(u64::MAX, id)).collect()
}

impl Wanted {
    /// Takes over the latest bounds. Returns whether the stream still exists.
    fn refresh(&mut self) -> bool {
        let bounds = &mut self.partition.bounds;
        bounds.ends = bounds.ends.later(*bounds.changes.borrow_and_update());
        bounds.changes.has_changed().is_ok()
    }

    fn has_uncounted(&self) -> bool {
        self.uncounted.is_some_and(|span| span.seq < self.partition.end_seq())
    }

    /// Moves past a part, and returns the bytes that it counts for. As in Kafka, a partition that has more than
    /// fits counts with its limit.
    fn count(&mut self, part: &Part) -> usize {
        let Some(Span { bytes_max, .. }) = self.uncounted.take() else { return 0 };
        if part.is_cut {
            return bytes_max.max(part.bytes);
        }
        // The response may have these records in one batch with earlier ones.
        let bytes = part.bytes - part.batches.len() * BATCH_HEAD_BYTES;
        self.uncounted = Some(Span { seq: part.resume_seq, bytes_max: bytes_max - bytes });
        bytes
    }
}
