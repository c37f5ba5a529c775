//! A read on its way to the driver: a [`Range`] is answered with a [`Page`].
//!
//! Only the driver knows how much memory a page takes. So the [`ReadReply`] carries a reservation
//! that the driver enlarges. Without room it answers [`ReadAnswer::Needs`], and the reader waits
//! and asks again.
//!
//! The file also has the other questions about streams: a [`Query`] for their descriptions, and a
//! [`PartitionsQuery`] for the ends of partitions.

use std::sync::{LazyLock, Weak};

use tercet_client::{ApiError, v1};
use tercet_replica::CommittedEntries;
use tercet_streams::{
    AppendTime, EncodedRecords, Ends, Isolation, Name, Reading, RecordEncoder, RecordPage, Start,
    StoredBatch, StreamInfo, StreamRecord, Undecoded,
};
use tercet_wal::RealFile;
use tokio::sync::{Notify, oneshot, watch};

use super::{Listing, MemoryClaim, text_memory};
use crate::budget::Reservation;

/// The stream that a read is for.
#[derive(Clone, Debug)]
pub(crate) struct ReadSource {
    pub(crate) name: Name,
    /// If set, the stream must have this id.
    pub(crate) id: Option<u64>,
}

impl ReadSource {
    pub(crate) fn of(stream: &StreamInfo) -> Self {
        Self { name: stream.name.clone(), id: Some(stream.id) }
    }
}

impl Default for ReadSource {
    fn default() -> Self {
        static NAME: LazyLock<Name> = LazyLock::new(Name::default_stream);
        Self { name: NAME.clone(), id: None }
    }
}

/// The records that a read asks for.
#[derive(Clone, Debug)]
pub(crate) struct Range {
    pub(crate) source: ReadSource,
    /// Whether the client has named the whole topic, which it can read here only if that is one
    /// stream.
    pub(crate) is_for_topic: bool,
    pub(crate) start: Start,
    /// The most records and batches to return.
    pub(crate) limit: u64,
    /// The most bytes of records to return, approximately. At least one record is returned.
    pub(crate) bytes_max: u64,
    /// Whether the page may end before a corrupt entry. A client that reads only one page gets an
    /// error instead, because it could take a short page for the end of the stream.
    pub(crate) up_to_damage: bool,
    /// Which batches the page has as they are stored.
    pub(crate) undecoded: Undecoded,
    /// If set, the read encodes records itself, into `Page::encoded`.
    pub(crate) encoder: Option<RecordEncoder>,
    /// Which records of transactions the reader sees.
    pub(crate) isolation: Isolation,
}

impl Range {
    /// Returns the range of committed records that are decoded.
    pub(crate) const fn new(source: ReadSource, start: Start, limit: u64, bytes_max: u64) -> Self {
        Self {
            source,
            is_for_topic: false,
            start,
            limit,
            bytes_max,
            up_to_damage: false,
            undecoded: Undecoded::Nothing,
            encoder: None,
            isolation: Isolation::Committed,
        }
    }
}

/// The most ranges of one read. The driver handles them in one piece.
pub(crate) const RANGES_MAX: usize = 256;

/// A [`RecordPage`] with its memory.
#[derive(Debug)]
pub(crate) struct Page {
    /// The records that the range's encoder has encoded. They come before the others.
    pub(crate) encoded: EncodedRecords,
    pub(crate) records: Vec<StreamRecord>,
    /// The batches that are left as they are stored. They lie between the records.
    pub(crate) batches: Vec<StoredBatch>,
    pub(crate) stream_id: u64,
    /// The id of the log's generation, in the pages of a [`Cursor`](crate::service::Cursor).
    pub(crate) generation_id: Option<u128>,
    pub(crate) ends: Ends,
    pub(crate) isolation: Isolation,
    /// The sequence number after this page. It exceeds [`Self::end_seq`] if the read began beyond
    /// that.
    pub(crate) resume_seq: u64,
    /// The number of records from `resume_seq` on, if it is known.
    pub(crate) records_left: Option<u64>,
    /// The number up to which the stream is compacted.
    pub(crate) compacted_seq: u64,
    /// The number after the last tombstone that compaction has removed, or 0.
    pub(crate) purged_seq: u64,
    /// Only numbers before this one belong to aborted transactions, or to the gaps of an import.
    pub(crate) aborted_seq: u64,
    /// When the first of `records` was appended.
    pub(crate) first_appended: Option<AppendTime>,
    /// Whether `records` are for a consumer of Kafka, and their topic has `LogAppendTime`.
    pub(crate) has_append_time: bool,
    /// The memory of the records; `None` if it is counted elsewhere.
    pub(crate) taken: Option<Reservation>,
}

impl Page {
    /// Returns the number at which the stream ends for this reader.
    pub(crate) const fn end_seq(&self) -> u64 {
        self.ends.visible(self.isolation).end
    }

    /// Returns the number before which the stream may have holes.
    pub(crate) fn holes_seq(&self) -> u64 {
        self.compacted_seq.max(self.aborted_seq)
    }

    /// Returns the number of the records and batches, and their size, as a [`Range`] counts them.
    pub(crate) fn size(&self) -> (u64, u64) {
        self.items().fold((0, 0), |(count, sum), (_, bytes)| (count + 1, sum + bytes))
    }

    /// Returns the numbers and the size of each record, and then those of each batch.
    fn items(&self) -> impl Iterator<Item = (std::ops::Range<u64>, u64)> {
        let records =
            self.records.iter().map(|record| (record.seq..record.seq + 1, record.bytes() as u64));
        records.chain(self.batches.iter().map(|batch| (batch.seqs(), batch.sent().len() as u64)))
    }

    /// Returns the number of its last record, or the last one of its last batch, or 0.
    pub(crate) fn last_seq(&self) -> u64 {
        let of_batches = self.batches.last().map_or(0, |last| last.seqs().end - 1);
        self.records.last().map_or(0, |last| last.seq).max(of_batches).max(self.encoded.last_seq)
    }

    pub(crate) fn memory(&self) -> usize {
        let records = self
            .records
            .iter()
            .map(Reading::memory_of)
            .chain(self.encoded.pieces.iter().map(|piece| piece.len()));
        records.chain(self.batches.iter().map(StoredBatch::memory)).sum()
    }

    /// Returns the bounds without the records.
    pub(crate) const fn empty(&self) -> Self {
        Self {
            encoded: EncodedRecords::NONE,
            records: Vec::new(),
            batches: Vec::new(),
            taken: None,
            ..*self
        }
    }

    /// Returns the page that a read from `seq` on would get within its limits, unless that is
    /// inside a batch.
    pub(crate) fn part(&self, seq: u64, range: &Range) -> Option<Self> {
        let mut items: Vec<_> = self.items().filter(|(seqs, _)| seqs.end > seq).collect();
        items.sort_by_key(|(seqs, _)| seqs.start);
        if items.first().is_some_and(|(seqs, _)| seqs.start < seq) {
            return None;
        }
        let mut resume_seq = seq;
        let mut count = 0;
        let mut total_bytes = 0;
        for (seqs, bytes) in &items {
            if count >= range.limit || total_bytes >= range.bytes_max {
                break;
            }
            resume_seq = seqs.end;
            count += 1;
            total_bytes += bytes;
        }
        if count == items.len() as u64 {
            resume_seq = self.resume_seq;
        }
        let is_wanted = |first: u64| (seq..resume_seq).contains(&first);
        Some(Self {
            records: self.records.iter().filter(|record| is_wanted(record.seq)).cloned().collect(),
            batches: self
                .batches
                .iter()
                .filter(|batch| is_wanted(batch.seqs().start))
                .cloned()
                .collect(),
            resume_seq,
            records_left: None,
            first_appended: None,
            ..self.empty()
        })
    }
}

impl From<RecordPage> for Page {
    fn from(page: RecordPage) -> Self {
        Self {
            encoded: page.encoded,
            records: page.records,
            batches: page.batches,
            stream_id: page.stream_id,
            generation_id: None,
            ends: page.ends,
            isolation: page.isolation,
            resume_seq: page.resume_seq,
            records_left: page.records_left,
            compacted_seq: page.compacted_seq,
            purged_seq: page.purged_seq,
            aborted_seq: page.aborted_seq,
            first_appended: page.first_appended,
            has_append_time: page.has_append_time,
            taken: None,
        }
    }
}

/// The result for each range of a read.
pub(crate) type Pages = Vec<Result<Page, ApiError>>;

/// The driver's answer to a read.
#[derive(Debug)]
pub(crate) enum ReadAnswer {
    /// The pages, and the memory of all.
    Pages(Pages, Reservation),
    /// The reader must reserve so many bytes, and ask again.
    Needs(usize),
}

/// The channel on which a reader waits for its records, with their memory.
#[derive(Debug)]
pub(crate) struct ReadReply {
    pub(crate) reply: oneshot::Sender<Result<ReadAnswer, ApiError>>,
    pub(crate) taken: Reservation,
    /// The bytes that stay reserved even if the page is smaller.
    pub(crate) bytes_min: usize,
    /// Whether the reader holds other pages. It then gets memory only while much is free.
    pub(crate) is_ahead: bool,
}

impl ReadReply {
    pub(crate) fn is_closed(&self) -> bool {
        self.reply.is_closed()
    }

    /// Reserves at least so many bytes for the read. Without room, ends it: the reader then waits.
    pub(crate) fn reserve(mut self, bytes: usize) -> Option<Self> {
        let resize =
            if self.is_ahead { Reservation::resize_ahead } else { Reservation::resize_in_turn };
        if bytes <= self.taken.bytes() || resize(&mut self.taken, bytes) {
            return Some(self);
        }
        drop(self.taken);
        let _ = self.reply.send(Ok(ReadAnswer::Needs(bytes)));
        None
    }

    /// Sends the only page, or an error for all.
    pub(crate) fn send(self, page: Result<Page, ApiError>) {
        match page {
            Ok(page) => self.send_all(vec![Ok(page)]),
            Err(error) => drop(self.reply.send(Err(error))),
        }
    }

    /// Sends the records to the reader, if there is room for them.
    pub(crate) fn send_all(self, pages: Pages) {
        let bytes = pages.iter().flatten().map(Page::memory).sum::<usize>().max(self.bytes_min);
        let Some(Self { reply, mut taken, .. }) = self.reserve(bytes) else { return };
        taken.resize_anyway(bytes);
        // The reader may have gone away.
        let _ = reply.send(Ok(ReadAnswer::Pages(pages, taken)));
    }
}

/// The streams to describe. Their memory is added to the claim.
#[derive(Clone, Debug)]
pub(crate) enum Query {
    One(super::Target, MemoryClaim),
    /// The partitions of a topic, if it exists.
    Topic(Name, MemoryClaim),
    /// The first `limit` streams after the name `after` that have one of the prefixes. These are
    /// sorted, and none begins with another. The list ends early beyond [`LIST_BYTES`]. With
    /// `by_topic`, only first partitions count, and each is followed by the further ones.
    List {
        prefixes: Vec<String>,
        after: String,
        limit: usize,
        by_topic: bool,
        listing: Listing,
        claim: MemoryClaim,
    },
}

/// A list of streams ends when they take more than this, so that it fits into a message.
pub(crate) const LIST_BYTES: usize = 2 << 20;

/// Returns what a stream with its offsets counts for in [`LIST_BYTES`].
pub(crate) fn listed_bytes(stream: &StreamInfo) -> usize {
    let offsets =
        stream.consumers.iter().map(|(name, at)| 10 + name.as_str().len() + at.note.len());
    100 + stream.name.as_str().len() + offsets.sum::<usize>()
}

/// The memory of a stream and of an offset in a description, apart from their texts: the copy from
/// the catalog, the message, and its JSON.
const STREAM_MEMORY: usize = 1024;
const OFFSET_MEMORY: usize = 224;
/// The most memory for the offsets in one description. A full catalog with usual names fits. But it
/// stores a consumer's name once, and a topic's description repeats it in each partition.
const OFFSETS_MEMORY_MAX: usize = 256 << 20;

/// Returns the memory for describing these streams, and how many of them have room for their
/// offsets.
pub(crate) fn described_memory(streams: &[StreamInfo]) -> (usize, usize) {
    let mut bytes = 0;
    let mut count = 0;
    for stream in streams {
        let offsets = stream
            .consumers
            .iter()
            .map(|(name, at)| OFFSET_MEMORY + text_memory(name.as_str()) + text_memory(&at.note));
        let total = bytes + offsets.sum::<usize>();
        if total > OFFSETS_MEMORY_MAX {
            break;
        }
        bytes = total;
        count += 1;
    }
    let own = streams.iter().map(|stream| STREAM_MEMORY + 2 * stream.name.as_str().len());
    (bytes + own.sum::<usize>(), count)
}

/// The entries that the driver finds for one message.
#[derive(Debug)]
pub(crate) struct EntriesPage {
    pub(crate) history: v1::History,
    pub(crate) found: CommittedEntries<RealFile>,
}

/// A topic, by its name or by the id of its partition 0.
#[derive(Debug)]
pub(crate) enum TopicKey {
    Name(Name),
    Id(u64),
}

/// A topic, and the numbers of some of its partitions. `None` names no topic.
pub(crate) type TopicQuery = (Option<TopicKey>, Vec<i32>);

/// The topics of a consumer, and the records that it sees.
#[derive(Debug)]
pub(crate) struct PartitionsQuery {
    pub(crate) topics: Vec<TopicQuery>,
    /// It is notified when one of them changes or is deleted, and when this node stops leading.
    pub(crate) wake: Weak<Notify>,
    pub(crate) isolation: Isolation,
}

/// The answer to a [`TopicQuery`].
#[derive(Debug)]
pub(crate) struct TopicBounds {
    pub(crate) name: Name,
    /// `None` stands for a partition that it does not have.
    pub(crate) partitions: Vec<Option<StreamBounds>>,
}

/// The channel on which a caller waits for topics. `None` stands for an unknown one.
pub(crate) type PartitionsReply = oneshot::Sender<Result<Vec<Option<TopicBounds>>, ApiError>>;

/// The ends of a stream, for a reader that waits for records.
#[derive(Clone, Debug)]
pub(crate) struct StreamBounds {
    pub(crate) stream_id: u64,
    pub(crate) ends: Ends,
    /// The latest ends. The channel is closed when the stream is deleted.
    pub(crate) changes: watch::Receiver<Ends>,
}
