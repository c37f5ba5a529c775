//! Searches a topic for a key or a text, the newest records first. There is no index: each request
//! makes one *step*, of bounded time and size, and its answer has the [`SearchProgress`] from which
//! any node makes the next.
//!
//! The partitions are searched one after the other. A *round* goes once through the sequence
//! numbers `floor..ceiling` of a partition, from the end. The log is read only forwards, so the
//! round goes back by *windows*: short ranges, each of which is read forwards, in pages.
//!
//! ```text
//!  floor                      before            ceiling
//!    ├─ not yet ─┼─ next window ─┼──── searched ────┤ appended since ─►
//! ```
//! A window that was little work is followed by one of twice the size. One that is too much work is
//! given up, and a smaller one is tried.
//!
//! During a round, a compaction or a trim may remove a match that is not yet found, after a newer
//! one was appended. The search would then find neither. So if a partition may have lost a match, a
//! further round searches its new records.

mod escapes;
mod matcher;
mod progress;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tercet_client::{ApiError, Reason, v1};
use tercet_streams::{Catalog, Name, Start, StreamError, StreamInfo, StreamRecord, StreamRefusal};

use self::matcher::Matcher;
use self::progress::SearchProgress;
use crate::budget;
use crate::command::steps::name_of;
use crate::command::{Page, ReadSource, Reserved, invalid, lost_state, stopping, stream_error};
use crate::security::Right;
use crate::service::topics::{no_such_partition, no_such_topic};
use crate::service::write::intake::is_linearizable;
use crate::service::write::operations::LIST_MAX;
use crate::service::{Context, Cursor, Mode, NodeHandle};

/// A step begins no further window after this time.
const STEP_TIME: Duration = Duration::from_millis(100);
/// The most records of a page. A window has a few pages, so that little is read beyond its end.
const PAGE_RECORDS: u64 = 4096;
/// The same for their bytes.
const PAGE_BYTES: u64 = 512 << 10;
/// A window that needs more is given up for a smaller one. One that needs over a quarter of it does
/// not grow.
const WINDOW_EFFORT_MAX: Effort = Effort { pages: 12, matching: Duration::from_millis(40) };
/// The sequence numbers of a partition's first window. Most keys that are asked for are recent.
const WINDOW_FIRST: u64 = 256;
/// The default number of matches in a step.
const MATCHES_DEFAULT: usize = 100;
/// A step ends when its matches have so many bytes.
const MATCHES_BYTES: usize = 1 << 20;
/// The memory of a match in an answer, apart from its record.
const MATCH_MEMORY: usize = 1024;
/// The memory for each byte of that record. JSON needs up to six bytes for one, and has a document
/// twice.
const MEMORY_PER_BYTE: usize = 8;

/// The work for a window. Pages alone would not bound it: some bytes take far longer to match than
/// others.
#[derive(Clone, Copy, Default, Debug)]
struct Effort {
    pages: u32,
    /// The time in the matcher. A slow read does not count, because a smaller window would only
    /// need more of them.
    matching: Duration,
}

impl Effort {
    fn reaches(self, limit: Self) -> bool {
        self.pages >= limit.pages || self.matching > limit.matching
    }

    /// Returns whether this is at most a quarter of the limit.
    fn is_far_below(self, limit: Self) -> bool {
        4 * self.pages <= limit.pages && 4 * self.matching <= limit.matching
    }
}

/// How many more matches an answer takes, and how many more bytes of them.
#[derive(Clone, Copy, Debug)]
struct MatchRoom {
    count: usize,
    bytes: usize,
}

/// The result of a step. See `SearchResponse` in the schema.
#[derive(Default, Debug)]
pub(crate) struct StepResult {
    /// Each record with its stream.
    pub(crate) matches: Vec<(Name, StreamRecord)>,
    /// `None` if the search is finished.
    pub(crate) cursor: Option<String>,
    /// How many sequence numbers all steps so far have covered.
    pub(crate) searched: u64,
    /// These, and those that are still to search.
    pub(crate) total: u64,
    /// How many records a local search has left out because an open transaction hides them.
    pub(crate) held_back: u64,
}

impl Context {
    /// Makes a step of a search.
    pub(crate) async fn search(
        &self,
        request: v1::SearchRequest,
        deadline: Instant,
    ) -> Result<Reserved<StepResult>, ApiError> {
        let topic = name_of("topic", &request.topic)?;
        self.allow(Right::Read, &topic)?;
        let matcher = Arc::new(Matcher::of(request.what)?);
        if request.partition.is_none() && request.from_seq.or(request.before_seq).is_some() {
            return Err(invalid("a sequence number is a place in one partition: name that"));
        }
        let progress = SearchProgress::parse(&request.cursor)?;
        // The read barrier comes before the wait for this client's turn to search. So a search that
        // waits for a leader holds up no other.
        let is_linearizable = is_linearizable(request.consistency)?;
        let bounds = request.from_seq.unwrap_or(0)..request.before_seq.unwrap_or(u64::MAX);
        let index = self.node.inspect(is_linearizable, deadline, Catalog::index).await?;
        if is_linearizable && progress.is_none() {
            self.await_transactions(&topic, request.partition, &bounds, deadline).await?;
        }

        // A node runs one step at a time. So searches take one core at most, and only one of them
        // holds matches for which no memory is reserved yet.
        let turn = self.node.searches.take(&self.node.client);
        let Ok(_turn) = tokio::time::timeout_at(deadline.into(), turn).await else {
            return Err(ApiError::new(
                Reason::Overloaded,
                "too many clients search: try again later",
            ));
        };
        let partitions = self.partitions_to_search(&topic, index).await?;
        let topic_id = partitions[0].id;
        let progress = progress.unwrap_or_else(|| SearchProgress::new(topic_id, partitions.len()));
        if progress.topic_id != topic_id {
            return Err(stream_error(&StreamError {
                stream: topic,
                why: StreamRefusal::Recreated,
            }));
        }
        let numbers = match request.partition {
            Some(number) => vec![number as usize],
            None => matcher.order(progress.partitions),
        };
        let mut order = Vec::new();
        for number in numbers {
            order.push(partitions.get(number).ok_or_else(|| no_such_partition(&topic, number))?);
        }

        let limit = if request.limit == 0 { MATCHES_DEFAULT } else { request.limit as usize };
        let mut search = Search {
            node: &self.node,
            matcher,
            bounds,
            is_local: !is_linearizable,
            wants_latest: request.latest,
            window_effort_max: WINDOW_EFFORT_MAX,
            progress,
            matches: Vec::new(),
            room: MatchRoom { count: limit.min(LIST_MAX), bytes: MATCHES_BYTES },
        };
        search.run(&order).await?;
        let step = search.into_step(&order);
        self.reserve_answer(step).await
    }

    /// Returns the partitions of a topic, one at least, from a catalog that has applied `index`.
    async fn partitions_to_search(
        &self,
        topic: &Name,
        index: u64,
    ) -> Result<Vec<StreamInfo>, ApiError> {
        let is_linearizable = false;
        let view = self.node.view(is_linearizable, self.deadline(None)).await?;
        if view.catalog.index() < index {
            return Err(lost_state());
        }
        let partitions = view.catalog.partitions_of(topic.as_str());
        if partitions.is_empty() {
            return Err(view.lacks_streams.clone().unwrap_or_else(|| no_such_topic(topic.clone())));
        }
        Ok(partitions)
    }

    /// Waits for the memory in which a step's matches are encoded.
    async fn reserve_answer(&self, step: StepResult) -> Result<Reserved<StepResult>, ApiError> {
        let memory_of =
            |record: &StreamRecord| MATCH_MEMORY + MEMORY_PER_BYTE * size_of_match(record);
        let memory = step.matches.iter().map(|(_, record)| memory_of(record)).sum();
        let timeout = self.deadline(None).saturating_duration_since(Instant::now());
        let taken = budget::within(Some(timeout), self.node.budget.reserve(memory)).await?;
        Ok(Reserved(step, taken))
    }

    /// Waits for the transactions that are open now, and hide records within the bounds of a
    /// search.
    async fn await_transactions(
        &self,
        topic: &Name,
        partition: Option<u32>,
        bounds: &Range<u64>,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let partitions_of = |catalog: &Catalog| catalog.partitions_of(topic.as_str());
        let is_linearizable = false;
        let partitions = self.node.inspect(is_linearizable, deadline, partitions_of).await?;
        for (number, stream) in (0..).zip(&partitions) {
            let is_searched = partition.is_none_or(|wanted| wanted == number);
            let hidden = stream.stable_seq.max(bounds.start)..stream.next_seq.min(bounds.end);
            if is_searched && !hidden.is_empty() {
                self.node.await_stable(&ReadSource::of(stream), hidden.end, deadline).await?;
            }
        }
        Ok(())
    }
}

fn size_of_match(record: &StreamRecord) -> usize {
    tercet_streams::Reading::memory_of(record)
}

/// One step of a search.
///
/// In the present round, the records from `progress.before` on are searched, and each of their
/// matches has gone into an answer. So `before` never moves past a match for which there was no
/// room.
struct Search<'a> {
    node: &'a NodeHandle,
    matcher: Arc<Matcher>,
    /// The sequence numbers that the client has asked for.
    bounds: Range<u64>,
    /// Whether the search is not linearizable. It then does not wait for open transactions, but
    /// counts the records that they hide.
    is_local: bool,
    /// Whether the client wants only the latest match of the whole topic.
    wants_latest: bool,
    window_effort_max: Effort,
    progress: SearchProgress,
    /// The matches of this step, each with its stream.
    matches: Vec<(Name, StreamRecord)>,
    room: MatchRoom,
}

impl Search<'_> {
    /// Searches windows until the answer is full, the time is over, or all partitions are done.
    /// `order` has the partitions in the order of the search.
    async fn run(&mut self, order: &[&StreamInfo]) -> Result<(), ApiError> {
        let begun = Instant::now();
        while let Some(stream) = order.get(self.progress.turn) {
            if self.room.count == 0 || self.room.bytes == 0 || begun.elapsed() > STEP_TIME {
                break;
            }
            let is_new_partition = self.progress.window == 0;
            if is_new_partition {
                self.begin(stream).await?;
            }
            if self.progress.floor < self.progress.before {
                self.search_window(stream).await?;
            }
            if self.progress.floor >= self.progress.before {
                self.end_round(stream).await?;
            }
        }
        Ok(())
    }

    /// Returns the sequence numbers of a partition that are readable, and within the bounds.
    fn wanted_in(&self, stream: &StreamInfo) -> Range<u64> {
        stream.first_seq.max(self.bounds.start)..stream.stable_seq.min(self.bounds.end)
    }

    fn cursor(&self, stream: &StreamInfo, start: Start) -> Cursor {
        Cursor::new(self.node.clone(), ReadSource::of(stream), start)
    }

    /// Begins the first round of a partition.
    async fn begin(&mut self, stream: &StreamInfo) -> Result<(), ApiError> {
        let Range { start: mut floor, end: ceiling } = self.wanted_in(stream);
        // Records with earlier times cannot replace the match from another partition, so the round
        // leaves them out. A page of no records only finds the place of that time.
        if self.wants_latest && self.progress.later_ms > 0 && floor < ceiling {
            let mut cursor =
                self.cursor(stream, Start::Since(self.progress.later_ms)).with_pages(0, 1);
            floor = floor.max(cursor.read(Mode::local()).await?.resume_seq);
        }
        if self.is_local {
            let held_back = stream.next_seq.min(self.bounds.end).saturating_sub(ceiling);
            self.progress.held_back = self.progress.held_back.saturating_add(held_back);
        }
        self.progress.begin_round(floor..ceiling, WINDOW_FIRST);
        Ok(())
    }

    /// Goes on with the next partition, or with the records that may have replaced a match.
    async fn end_round(&mut self, stream: &StreamInfo) -> Result<(), ApiError> {
        match self.further_round(stream).await? {
            Some(seqs) => self.progress.begin_round(seqs, WINDOW_FIRST),
            None => self.progress.end_partition(),
        }
        Ok(())
    }

    /// Returns the records that were appended during a round, if the partition may have lost a
    /// match meanwhile.
    async fn further_round(&self, stream: &StreamInfo) -> Result<Option<Range<u64>>, ApiError> {
        let SearchProgress { floor, ceiling, has_match, .. } = self.progress;
        let has_latest = self.wants_latest && has_match;
        // Sequence numbers count from 1, so this round had no record that it could lose.
        let was_empty = ceiling <= 1;
        if has_latest || was_empty {
            return Ok(None);
        }
        let is_linearizable = false;
        let view = self.node.view(is_linearizable, Mode::local().deadline).await?;
        let Some(now) = view.stream(&stream.name).filter(|now| now.id == stream.id) else {
            return Err(view.lacks_streams.unwrap_or_else(|| no_such_topic(stream.name.clone())));
        };
        if now.next_seq < stream.next_seq {
            return Err(lost_state());
        }
        let appended = ceiling..self.wanted_in(&now).end;
        // A compaction that got past `ceiling` may have replaced a match by a new record.
        let is_compacted =
            now.compaction.is_some_and(|compaction| compaction.compacted_seq > ceiling);
        // `floor` rises with a trim, so a partition that begins there may have been trimmed.
        let may_be_trimmed = !has_match && now.first_seq >= floor;
        if appended.is_empty() || !(is_compacted || may_be_trimmed) {
            return Ok(None);
        }
        Ok(Some(appended))
    }

    /// Searches the window that ends at `before`, and moves `before` down. It leaves `before` where
    /// it is if the window is too much work, or if a trim has removed its beginning.
    async fn search_window(&mut self, stream: &StreamInfo) -> Result<(), ApiError> {
        let SearchProgress { floor, before, window, .. } = self.progress;
        let from = before.saturating_sub(window).max(floor);
        let count = if self.wants_latest { 1 } else { self.room.count };
        let mut found = Newest::new(MatchRoom { count, ..self.room });
        let mut cursor = self.cursor(stream, Start::Seq(from));
        let mut next = from;
        let mut effort = Effort::default();
        while next < before {
            if effort.reaches(self.window_effort_max) {
                // The next attempt takes half of what this one has managed.
                self.progress.window = ((next - from) / 2).max(1);
                return Ok(());
            }
            cursor = cursor.with_pages(PAGE_RECORDS.min(before - next), PAGE_BYTES);
            let page = match cursor.read(Mode::local()).await {
                Err(ApiError { reason: Reason::Trimmed, first_seq: Some(first), .. })
                    if first > floor =>
                {
                    self.progress.floor = first;
                    return Ok(());
                }
                page => page?,
            };
            if page.end_seq() < before {
                let why = "this node lacks records that the search has seen: ask another node";
                return Err(ApiError::new(Reason::Repairing, why));
            }
            next = page.resume_seq;
            found = self.match_page(page, found, &mut effort).await?;
        }

        // Older matches that found no room are left for the next window.
        let reached = match found.records.front() {
            Some(oldest) if found.has_dropped => oldest.seq,
            Some(_) | None => from,
        };
        let growth = if effort.is_far_below(self.window_effort_max) { 2 } else { 1 };
        self.progress.cover(reached, (before - reached).saturating_mul(growth));
        self.take_matches(stream, found.records);
        Ok(())
    }

    /// Adds the matches of a page to `found`. Another thread does it, so that the other clients
    /// need not wait.
    async fn match_page(
        &self,
        page: Page,
        mut found: Newest,
        effort: &mut Effort,
    ) -> Result<Newest, ApiError> {
        let before = self.progress.before;
        let matcher = Arc::clone(&self.matcher);
        let task = tokio::task::spawn_blocking(move || {
            let begun = Instant::now();
            let inside = page.records.iter().take_while(|record| record.seq < before);
            found.extend(matcher.filter(inside));
            drop(page);
            (found, begun.elapsed())
        });
        let (found, matching) = task.await.map_err(|_| stopping())?;
        effort.pages += 1;
        effort.matching += matching;
        Ok(found)
    }

    /// Moves the matches of a searched window into the answer, the newest first.
    fn take_matches(&mut self, stream: &StreamInfo, records: VecDeque<StreamRecord>) {
        for record in records.into_iter().rev() {
            self.progress.has_match = true;
            if self.wants_latest {
                // The earlier records of this partition do not matter any more.
                self.progress.floor = self.progress.before;
                if !self.becomes_latest(&record) {
                    break;
                }
            }
            assert!(self.room.count > 0, "a window keeps only the matches that have room");
            self.room.count -= 1;
            self.room.bytes = self.room.bytes.saturating_sub(size_of_match(&record));
            self.matches.push((stream.name.clone(), record));
        }
    }

    /// Returns whether the last match of a partition replaces those of the partitions before, and
    /// notes it. A tombstone deletes its key only in its own partition, so it replaces no value,
    /// and any value replaces it.
    fn becomes_latest(&mut self, record: &StreamRecord) -> bool {
        let is_tombstone = record.value.is_none() && matches!(*self.matcher, Matcher::Keys(_));
        if is_tombstone {
            return self.progress.later_ms == 0;
        }
        if record.time_ms < self.progress.later_ms {
            return false;
        }
        self.progress.later_ms = record.time_ms.saturating_add(1);
        true
    }

    fn into_step(self, order: &[&StreamInfo]) -> StepResult {
        let SearchProgress { turn, window, floor, before, searched, held_back, .. } = self.progress;
        // The total has what is searched, the rest of this round, and the partitions after it.
        let is_in_round = window > 0;
        let first_unbegun = turn + usize::from(is_in_round);
        let mut total = searched.saturating_add(before.saturating_sub(floor));
        for stream in order.iter().skip(first_unbegun) {
            let seqs = self.wanted_in(stream);
            total = total.saturating_add(seqs.end.saturating_sub(seqs.start));
        }
        StepResult {
            cursor: (turn < order.len()).then(|| self.progress.to_string()),
            total,
            searched,
            held_back,
            matches: self.matches,
        }
    }
}

/// The last matches of a window, as far as the answer has room for them.
struct Newest {
    /// From the oldest to the newest.
    records: VecDeque<StreamRecord>,
    bytes: usize,
    room: MatchRoom,
    /// Whether an older match had to make room.
    has_dropped: bool,
}

impl Newest {
    const fn new(room: MatchRoom) -> Self {
        Self { records: VecDeque::new(), bytes: 0, room, has_dropped: false }
    }

    fn extend<'a>(&mut self, matches: impl Iterator<Item = &'a StreamRecord>) {
        let mut added = 0;
        for record in matches {
            added += 1;
            self.bytes += size_of_match(record);
            self.records.push_back(record.clone());
            while self.is_too_full()
                && let Some(oldest) = self.records.pop_front()
            {
                self.bytes -= size_of_match(&oldest);
                self.has_dropped = true;
            }
        }
        // A match shares the bytes of its entry, and would keep all of them in memory.
        for record in self.records.iter_mut().rev().take(added) {
            record.detach();
        }
    }

    /// A single match may have any size.
    fn is_too_full(&self) -> bool {
        let count = self.records.len();
        count > self.room.count || (count > 1 && self.bytes > self.room.bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::{mpsc, watch};

    use super::*;
    use crate::command::DriverCommand;

    /// With no time for matching, each page stands for one whose bytes are slow to match.
    #[tokio::test]
    async fn a_window_ends_after_a_slow_page_and_the_search_misses_nothing() {
        const NEXT_SEQ: u64 = 13;
        let (commands, mut inbox) = mpsc::unbounded_channel();
        let progress = watch::Sender::new(crate::command::NodeProgress::default());
        let node = NodeHandle::of_stand_in(commands, progress.subscribe());
        let pages = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&pages);
        tokio::spawn(async move {
            while let Some(DriverCommand::Read { range, reply, .. }) = inbox.recv().await {
                counted.fetch_add(1, Ordering::Relaxed);
                let value = |seq| format!("hit {seq}{}", " ".repeat(600_000)).into();
                reply.send(Ok(Page::of_stand_in(&range, NEXT_SEQ, value)));
            }
        });
        let stream = Catalog::plain(0, NEXT_SEQ).partitions_of("default").remove(0);
        let text = v1::search_request::What::Text("hit".to_owned());
        let mut search = Search {
            node: &node,
            matcher: Arc::new(Matcher::of(Some(text)).unwrap()),
            bounds: 0..u64::MAX,
            is_local: true,
            wants_latest: false,
            window_effort_max: Effort { matching: Duration::ZERO, ..WINDOW_EFFORT_MAX },
            progress: SearchProgress::new(stream.id, 1),
            matches: Vec::new(),
            room: MatchRoom { count: LIST_MAX, bytes: usize::MAX },
        };
        search.progress.begin_round(1..NEXT_SEQ, WINDOW_FIRST);
        while search.progress.floor < search.progress.before {
            search.search_window(&stream).await.unwrap();
            assert_eq!(pages.swap(0, Ordering::Relaxed), 1);
        }
        assert!(search.matches.iter().map(|(_, record)| record.seq).eq((1..NEXT_SEQ).rev()));
    }
}
