//! Answers `Fetch`: finds the partitions, waits until they have enough records, and reads them together.

mod chunk;
mod fill;
mod list_offsets;
pub(crate) mod locate;
mod order;
mod read_ahead;

use std::time::{Duration, Instant};

use tercet_client::{ApiError, Reason, random_u64};
use tercet_kafka::data::{Answers, Fetch, FetchSession, Fetched};
use tercet_kafka::{BATCH_HEAD_BYTES, Code, Refusal, TopicRef};
use tercet_streams::Undecoded;

use self::fill::{
    Filling, LARGE_BYTES, PARTITIONS_MAX, READ_BYTES_MAX, ResponseShare, WantedRecords,
};
use self::locate::{Followed, Form, Located, WantedPartition, unknown};
use self::order::PartitionOrder;
use self::read_ahead::ReadAhead;
use super::errors::refusal_of;
use super::{Client, no_such_partition, remove_repeated_partitions};
use crate::service::cluster::clients::Flow;
use crate::service::groups::fetch_starts::FetchedStreams;

/// The longest wait for records.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(30);
/// The longest wait for memory and the disk. Clients give up on a request after 30 s.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// The first version of `Fetch` whose clients may get every compression.
const VERSION_WITH_ZSTD: i16 = 10;

/// The state that a connection keeps from one `Fetch` to the next.
#[derive(Default, Debug)]
pub(super) struct Fetcher {
    session: Option<FetchSession>,
    fetched: FetchedStreams,
    /// The following fields hold only for requests of this form.
    form: Option<Form>,
    followed: Followed,
    turns: PartitionOrder,
    ahead: ReadAhead,
}

/// A response that could be sent. It has a part for partitions that had records, in the order of the request.
struct DraftResponse {
    filling: Filling,
    parts: Vec<ResponseShare>,
    has_lacked_room: bool,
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
    ) -> Result<(i32, Answers), Code> {
        let takes_compressed = self.port.options.serve_compressed && version >= VERSION_WITH_ZSTD;
        let form = (
            if takes_compressed { Undecoded::Sent } else { Undecoded::Uncompressed },
            request.isolation,
        );
        let consumer = &mut *self.consumer.lock().await;
        if consumer.form != Some(form) {
            *consumer = Fetcher {
                form: Some(form),
                session: consumer.session.take(),
                fetched: std::mem::take(&mut consumer.fetched),
                ..Fetcher::default()
            };
        }
        remove_repeated_partitions(&mut request.from);
        let session = FetchSession::begin(consumer.session.take(), &mut request, random_u64)?;
        let mut located = self.locate(&request, form, &mut consumer.followed).await;
        for wanted in located.iter().flatten() {
            consumer.fetched.note(self.node(), wanted.partition.bounds.stream_id, wanted.span.seq);
        }
        yield_if_wide(&located).await;
        let draft = match self.await_records(&request, (consumer, form), &mut located).await {
            Some(draft) => draft,
            None => {
                self.fill((request.bytes_min, request.bytes_max), consumer, &located, |it| {
                    Some(it.span)
                })
                .await
            }
        };
        let ids = Vec::from_iter(located.iter().flatten().map(|it| it.partition.bounds.stream_id));
        consumer.turns.note(&ids, &draft.filling.served, draft.has_lacked_room);
        if draft.filling.bytes >= LARGE_BYTES {
            self.read_ahead(&request, consumer, &located, &draft.parts);
        }
        for part in draft.parts.iter().filter(|part| part.bytes > 0) {
            if let Ok(wanted) = &located[part.at] {
                self.node().count(Flow::Read, &wanted.partition.source.name, part.bytes as u64);
            }
        }
        yield_if_wide(&located).await;
        let mut answers = respond(&request, &located, draft.parts);
        let has_room = consumer.followed.reserve(&self.port.followed, ids.len());
        if has_room {
            consumer.followed.keep(&request, located);
        }
        let id;
        (id, consumer.session) =
            session.map_or((0, None), |it| it.end(request, &mut answers, has_room));
        Ok((id, answers))
    }

    /// Waits until the response is due. Returns it if the first records were enough.
    ///
    /// Records are read to learn their size, and dropped, so the wait holds no memory. Each is counted once.
    async fn await_records(
        &self,
        request: &Fetch,
        (consumer, form): (&mut Fetcher, Form),
        located: &mut Located,
    ) -> Option<DraftResponse> {
        let (until, mut lacking) = (Instant::now() + request.wait.min(WAIT_MAX), request.bytes_min);
        if lacking == 0
            || located.iter().all(Result::is_err)
            || located.iter().any(|wanted| wanted.as_ref().is_err_and(is_urgent))
        {
            return None;
        }
        let mut is_first = true;
        while Instant::now() < until {
            if !located.iter().flatten().any(WantedPartition::has_uncounted) {
                let _ =
                    tokio::time::timeout_at(until.into(), consumer.followed.wake.notified()).await;
                if !located.iter_mut().flatten().all(|it| it.partition.refresh()) || !self.leads() {
                    *located = self.locate(request, form, &mut consumer.followed).await;
                    break;
                }
                continue;
            }
            let draft = self
                .fill((lacking, request.bytes_max), consumer, located, |wanted| wanted.uncounted)
                .await;
            let has_failed = draft.parts.iter().any(|part| part.error.is_some());
            let is_enough = is_first && draft.filling.bytes >= lacking;
            for part in &draft.parts {
                lacking = lacking
                    .saturating_sub(located[part.at].as_mut().map_or(0, |it| it.count(part)));
            }
            let counted = request.bytes_min - lacking;
            if is_enough
                || lacking == 0
                || has_failed
                || draft.filling.is_full
                || counted >= request.bytes_max.min(READ_BYTES_MAX)
            {
                return is_first.then_some(draft);
            }
            is_first = false;
        }
        None
    }

    /// Reads the partitions that have records in the span that `span_of` returns.
    async fn fill(
        &self,
        (bytes_min, bytes_max): (usize, usize),
        consumer: &Fetcher,
        located: &Located,
        span_of: fn(&WantedPartition) -> Option<WantedRecords>,
    ) -> DraftResponse {
        let mut filling = Filling::new(bytes_min, bytes_max, Instant::now() + READ_TIMEOUT);
        let ready = |at: usize| {
            let wanted @ WantedPartition { partition, .. } = located[at].as_ref().ok()?;
            span_of(wanted)
                .filter(|span| span.seq < partition.end_seq())
                .map(|span| (&**partition, span))
        };
        // During a replay, only the partitions of this response and of the next one matter.
        let is_replay = consumer.ahead.is_active() && bytes_min <= 1;
        let count = if is_replay { 2 * PARTITIONS_MAX } else { usize::MAX };
        let order = consumer.turns.first(
            count,
            (0..located.len()).filter_map(|at| Some((at, ready(at)?.0.bounds.stream_id))),
        );
        let part = |at| {
            ready(at).map(|(partition, span)| (partition, ResponseShare::new(at, partition, span)))
        };
        let mut parts = Vec::from_iter(order.into_iter().filter_map(part));
        filling.fill(self.node(), &consumer.ahead, &mut parts).await;
        parts.sort_by_cached_key(|(_, part)| part.at);
        let has_lacked_room = filling.served.len() < parts.len() || parts.len() == count;
        DraftResponse {
            filling,
            has_lacked_room,
            parts: parts.into_iter().map(|(_, part)| part).collect(),
        }
    }

    /// Begins the read that the same request would cause after these parts.
    fn read_ahead(
        &self,
        request: &Fetch,
        consumer: &mut Fetcher,
        located: &Located,
        parts: &[ResponseShare],
    ) {
        let next = Vec::from_iter(parts.iter().filter_map(|part| {
            let WantedPartition { partition, span, .. } = located[part.at].as_ref().ok()?;
            (part.resume_seq < partition.end_seq())
                .then_some((partition, WantedRecords { seq: part.resume_seq, ..*span }))
        }));
        // Each partition costs the driver time, so not many more take part than have found room this time.
        let count = parts.iter().filter(|part| part.bytes > 0).count() * 5 / 4 + 16;
        let order =
            consumer.turns.first(count, next.iter().map(|(it, _)| it.bounds.stream_id).enumerate());
        let ranges = order.into_iter().map(|at| next[at].0.range(next[at].1));
        consumer.ahead.begin(
            self.node(),
            ranges,
            request.bytes_max.min(READ_BYTES_MAX),
            Instant::now() + READ_TIMEOUT,
        );
    }
}

/// Lets the other connections of this thread, and the read ahead, run between two passes over many partitions.
async fn yield_if_wide(located: &Located) {
    if located.len() > 4 * PARTITIONS_MAX {
        tokio::task::yield_now().await;
    }
}

fn respond(request: &Fetch, located: &Located, parts: Vec<ResponseShare>) -> Answers {
    let (mut located, mut parts) = (located.iter().enumerate(), parts.into_iter());
    let mut next_result = |topic: &TopicRef| {
        let (at, wanted) = located.next().expect("each partition was located");
        let (mut ends, mut records) =
            (wanted.as_ref().map_err(Refusal::clone)?.partition.bounds.ends, Vec::new());
        if parts.as_slice().first().is_some_and(|part| part.at == at)
            && let Some(part) = parts.next()
        {
            match part.error.map(|error| refusal_of_read(*error)) {
                Some(refusal) if refusal.code == Code::UnknownTopicOrPartition => {
                    return Err(unknown(topic));
                }
                Some(refusal) => return Err(refusal),
                None => (ends, records) = (part.ends, part.pieces),
            }
        }
        Ok(Fetched {
            first_offset: ends.first_seq() - 1,
            end_offset: ends.next_seq() - 1,
            stable_offset: ends.stable_seq() - 1,
            records,
        })
    };
    let of_topic = |(topic, partitions): &(TopicRef, Vec<(i32, _)>)| {
        (
            topic.clone(),
            partitions.iter().map(|(number, _)| (*number, next_result(topic))).collect(),
        )
    };
    request.from.iter().map(of_topic).collect()
}

impl WantedPartition {
    fn has_uncounted(&self) -> bool {
        self.uncounted.is_some_and(|span| span.seq < self.partition.end_seq())
    }

    /// Moves past a part, and returns the bytes that it counts for. As in Kafka, a partition that has more than
    /// fits counts with its limit.
    fn count(&mut self, part: &ResponseShare) -> usize {
        let Some(WantedRecords { bytes_max, .. }) = self.uncounted.take() else { return 0 };
        if part.is_cut {
            return bytes_max.max(part.bytes);
        }
        // The response may have these records in one batch with earlier ones.
        let bytes = part.bytes - part.pages * BATCH_HEAD_BYTES;
        self.uncounted = Some(WantedRecords { seq: part.resume_seq, bytes_max: bytes_max - bytes });
        bytes
    }
}
