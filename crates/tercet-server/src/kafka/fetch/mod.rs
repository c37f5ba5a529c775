//! Answers `Fetch`: finds the partitions, waits until they have enough records, and reads them
//! together.
//!
//! `locate.rs` finds them, `order.rs` says which go first, and `fill.rs` reads them within the
//! limits. After a large response, `read_ahead.rs` begins to read the next one.
//!
//! A *span* is what is wanted of one partition: a first sequence number, and a limit in bytes. A
//! *part* is what that partition adds to the response. A *draft* is a response that was read, and
//! may be sent or dropped.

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
    Filling, LARGE_BYTES, PartitionFill, READ_BYTES_MAX, ResponseShare, WantedRecords,
};
use self::locate::{Followed, Form, Located, WantedPartition, unknown};
use self::order::PartitionOrder;
use self::read_ahead::ReadAhead;
use super::errors::refusal_of;
use super::{Client, no_such_partition, remove_repeated_partitions};
use crate::command::RANGES_MAX;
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
    /// Kafka's fetch session, in which a request names only the partitions that have changed.
    session: Option<FetchSession>,
    /// The partitions that it has fetched so far.
    fetched: FetchedStreams,
    /// How the last request wanted its records. The following fields are reset when that changes.
    form: Option<Form>,
    /// The partitions of the last request, which need not be looked up again.
    followed: Followed,
    /// The partitions that go first while responses lack room for all.
    turns: PartitionOrder,
    ahead: ReadAhead,
}

/// A response that could be sent. It has a part for partitions that had records, in the order of
/// the request.
struct DraftResponse {
    filling: Filling,
    parts: Vec<ResponseShare>,
    /// Whether a partition with records may not have had its turn.
    has_lacked_room: bool,
}

impl Fetcher {
    /// Forgets what it has kept for requests of another form.
    fn switch_to(&mut self, form: Form) {
        if self.form != Some(form) {
            *self = Self {
                form: Some(form),
                session: self.session.take(),
                fetched: std::mem::take(&mut self.fetched),
                ..Self::default()
            };
        }
    }
}

/// Returns the refusal of a read. Java's consumer ends at a code that it does not expect, such as a
/// timeout.
pub(super) fn refusal_of_read(error: ApiError) -> Refusal {
    if error.reason == Reason::Recreated {
        return no_such_partition();
    }
    let refusal = refusal_of(error);
    let is_expected = matches!(
        refusal.code,
        Code::OffsetOutOfRange
            | Code::UnknownTopicOrPartition
            | Code::TopicAuthorizationFailed
            | Code::KafkaStorageError
    );
    if is_expected { refusal } else { Refusal { code: Code::NotLeaderOrFollower, ..refusal } }
}

/// Returns whether a refusal ends the wait. As in Kafka, a partition that is unknown or forbidden
/// from the beginning does not, or the client would ask for the others without a pause.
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
    /// Returns the id of the fetch session, or 0 without one, and the answer for each partition.
    pub(super) async fn fetch(
        &self,
        mut request: Fetch,
        version: i16,
    ) -> Result<(i32, Answers), Code> {
        let takes_compressed = self.port.options.serve_compressed && version >= VERSION_WITH_ZSTD;
        let undecoded = if takes_compressed { Undecoded::Sent } else { Undecoded::Uncompressed };
        let form = Form { undecoded, isolation: request.isolation };
        let consumer = &mut *self.consumer.lock().await;
        consumer.switch_to(form);
        remove_repeated_partitions(&mut request.from);
        let session = FetchSession::begin(consumer.session.take(), &mut request, random_u64)?;

        let mut located = self.locate(&request, form, &mut consumer.followed).await;
        for wanted in located.iter().flatten() {
            consumer.fetched.note(self.node(), wanted.partition.bounds.stream_id, wanted.span.seq);
        }
        yield_if_wide(&located).await;

        let draft = match self.await_records(&request, consumer, form, &mut located).await {
            Some(draft) => draft,
            None => {
                let whole_span = |wanted: &WantedPartition| Some(wanted.span);
                self.fill(request.bytes_min, request.bytes_max, consumer, &located, whole_span)
                    .await
            }
        };
        let found = located.iter().flatten();
        let ids = Vec::from_iter(found.map(|wanted| wanted.partition.bounds.stream_id));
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
        let Some(session) = session else { return Ok((0, answers)) };
        let (id, continued) = session.end(request, &mut answers, has_room);
        consumer.session = continued;
        Ok((id, answers))
    }

    /// Waits until the partitions have `bytes_min` of records, or the time is up. Returns the
    /// response if the first draft ends the wait. After `None`, the caller reads the response.
    ///
    /// Only a read shows the size of records. So each draft reads those that are not counted yet,
    /// counts them, and is dropped: the wait holds no memory. With a `bytes_min` of 1000:
    ///
    /// ```text
    ///  draft 1    records 5 to 7, 600 bytes    400 are lacking: wait for further records
    ///  draft 2    records 8 to 9, 500 bytes    none are lacking: the caller reads 5 to 9
    /// ```
    async fn await_records(
        &self,
        request: &Fetch,
        consumer: &mut Fetcher,
        form: Form,
        located: &mut Located,
    ) -> Option<DraftResponse> {
        let until = Instant::now() + request.wait.min(WAIT_MAX);
        // `bytes_min` less the bytes that are counted. Each partition's `uncounted` has the rest of
        // its span.
        let mut lacking = request.bytes_min;
        if lacking == 0
            || located.iter().all(Result::is_err)
            || located.iter().any(|wanted| wanted.as_ref().is_err_and(is_urgent))
        {
            return None;
        }
        let mut is_first_draft = true;
        while Instant::now() < until {
            if !located.iter().flatten().any(WantedPartition::has_uncounted) {
                // The driver wakes this when a partition changes, or this node stops leading.
                let _ =
                    tokio::time::timeout_at(until.into(), consumer.followed.wake.notified()).await;
                if !refresh_all(located) || !self.leads() {
                    // A partition is deleted, or the node is deposed. This gets the refusals.
                    *located = self.locate(request, form, &mut consumer.followed).await;
                    break;
                }
                continue;
            }
            let draft = self
                .fill(lacking, request.bytes_max, consumer, located, |wanted| wanted.uncounted)
                .await;
            let has_failed = draft.parts.iter().any(|part| part.error.is_some());
            let is_enough = is_first_draft && draft.filling.bytes >= lacking;
            for part in &draft.parts {
                if let Ok(wanted) = &mut located[part.at] {
                    lacking = lacking.saturating_sub(wanted.count(part));
                }
            }
            let counted = request.bytes_min - lacking;
            let is_full = draft.filling.is_full || counted >= request.bytes_max.min(READ_BYTES_MAX);
            if is_enough || lacking == 0 || has_failed || is_full {
                // A later draft lacks the records that were counted before it.
                return is_first_draft.then_some(draft);
            }
            is_first_draft = false;
        }
        None
    }

    /// Reads the partitions that have records in the span that `span_of` returns.
    async fn fill(
        &self,
        bytes_min: usize,
        bytes_max: usize,
        consumer: &Fetcher,
        located: &Located,
        span_of: fn(&WantedPartition) -> Option<WantedRecords>,
    ) -> DraftResponse {
        let mut filling = Filling::new(bytes_min, bytes_max, Instant::now() + READ_TIMEOUT);
        let with_records = |at: usize| {
            let wanted = located[at].as_ref().ok()?;
            let span = span_of(wanted)?;
            (span.seq < wanted.partition.end_seq()).then_some((&*wanted.partition, span))
        };
        // A consumer that replays a backlog gets one large response after the other. Only the
        // partitions of two reads matter then: those of this response, and those of the next.
        let is_replay = consumer.ahead.is_active() && bytes_min <= 1;
        let count = if is_replay { 2 * RANGES_MAX } else { usize::MAX };
        let candidates = (0..located.len()).filter_map(|at| {
            let (partition, _) = with_records(at)?;
            Some((at, partition.bounds.stream_id))
        });
        let mut fills = Vec::new();
        for at in consumer.turns.first(count, candidates) {
            if let Some((partition, span)) = with_records(at) {
                fills.push(PartitionFill::new(at, partition, span));
            }
        }

        filling.fill(self.node(), &consumer.ahead, &mut fills).await;
        fills.sort_by_cached_key(|fill| fill.part.at);
        let has_lacked_room = filling.served.len() < fills.len() || fills.len() == count;
        let parts = fills.into_iter().map(|fill| fill.part).collect();
        DraftResponse { filling, parts, has_lacked_room }
    }

    /// Begins the read that the same request would cause after these parts.
    fn read_ahead(
        &self,
        request: &Fetch,
        consumer: &mut Fetcher,
        located: &Located,
        parts: &[ResponseShare],
    ) {
        let mut backlogs = Vec::new();
        for part in parts {
            if let Ok(WantedPartition { partition, span, .. }) = &located[part.at]
                && part.resume_seq < partition.end_seq()
            {
                backlogs.push((partition, WantedRecords { seq: part.resume_seq, ..*span }));
            }
        }
        // Each partition costs the driver time. So the read takes those that have found room this
        // time, and only a quarter and 16 more.
        let count = parts.iter().filter(|part| part.bytes > 0).count() * 5 / 4 + 16;
        let ids = backlogs.iter().map(|(partition, _)| partition.bounds.stream_id);
        let order = consumer.turns.first(count, ids.enumerate());
        let ranges = order.into_iter().map(|at| {
            let (partition, span) = backlogs[at];
            partition.range(span)
        });
        consumer.ahead.begin(
            self.node(),
            ranges,
            request.bytes_max.min(READ_BYTES_MAX),
            Instant::now() + READ_TIMEOUT,
        );
    }
}

/// Lets the other connections of this thread, and the read ahead, run between two passes over many
/// partitions.
async fn yield_if_wide(located: &Located) {
    if located.len() > 4 * RANGES_MAX {
        tokio::task::yield_now().await;
    }
}

/// Takes over the latest ends of the partitions. Returns `false` at the first one that is deleted.
fn refresh_all(located: &mut Located) -> bool {
    for wanted in located.iter_mut().flatten() {
        if !wanted.partition.refresh() {
            return false;
        }
    }
    true
}

/// Returns the answer for each partition of a request. `parts` are in the order of the request.
fn respond(request: &Fetch, located: &Located, parts: Vec<ResponseShare>) -> Answers {
    let mut located = located.iter().enumerate();
    let mut parts = parts.into_iter().peekable();
    let mut answers = Vec::with_capacity(request.from.len());
    for (topic, partitions) in &request.from {
        let mut of_topic = Vec::with_capacity(partitions.len());
        for (number, _) in partitions {
            let (at, wanted) = located.next().expect("each partition was located");
            let answer = match wanted {
                Ok(wanted) => answer_for(topic, wanted, parts.next_if(|part| part.at == at)),
                Err(refusal) => Err(refusal.clone()),
            };
            of_topic.push((*number, answer));
        }
        answers.push((topic.clone(), of_topic));
    }
    answers
}

/// Returns the answer for one partition. It has no part if it was not read.
fn answer_for(
    topic: &TopicRef,
    wanted: &WantedPartition,
    part: Option<ResponseShare>,
) -> Result<Fetched, Refusal> {
    let mut ends = wanted.partition.bounds.ends;
    let mut records = Vec::new();
    if let Some(part) = part {
        if let Some(error) = part.error {
            let refusal = refusal_of_read(*error);
            let is_gone = refusal.code == Code::UnknownTopicOrPartition;
            return Err(if is_gone { unknown(topic) } else { refusal });
        }
        ends = part.ends;
        records = part.pieces;
    }
    // Offsets count from 0, and sequence numbers from 1.
    Ok(Fetched {
        first_offset: ends.first_seq() - 1,
        end_offset: ends.next_seq() - 1,
        stable_offset: ends.stable_seq() - 1,
        records,
    })
}

impl WantedPartition {
    fn has_uncounted(&self) -> bool {
        self.uncounted.is_some_and(|span| span.seq < self.partition.end_seq())
    }

    /// Counts a part towards `bytes_min`. Moves `uncounted` past it, and returns its bytes. As in
    /// Kafka, a partition that has more than fits counts with its limit.
    fn count(&mut self, part: &ResponseShare) -> usize {
        let Some(WantedRecords { bytes_max, .. }) = self.uncounted.take() else { return 0 };
        if part.is_cut {
            return bytes_max.max(part.bytes);
        }
        // The heads of batches do not count: the response may join these records with earlier ones.
        let bytes = part.bytes - part.pages * BATCH_HEAD_BYTES;
        self.uncounted = Some(WantedRecords { seq: part.resume_seq, bytes_max: bytes_max - bytes });
        bytes
    }
}
