//! The offsets of a consumer in all partitions of a topic. A hundred of them share a request.

use futures_util::future::{BoxFuture, join_all};

use super::topic_reader::Partition;
use super::{ConsumerOffset, ReadOptions, Start, StreamHandle, TopicReader};
use crate::client::Client;
use crate::error::{ApiError, Outcome};
use crate::v1;

/// The most offsets that a node takes in one request.
const POSITIONS_MAX: usize = 100;

/// The stored offsets of a consumer in a topic, for a program that reads with a [`TopicReader`].
#[derive(Debug)]
pub struct TopicOffsets {
    topic: StreamHandle,
    name: String,
    /// One for each partition.
    offsets: Vec<ConsumerOffset>,
}

/// An offset, and the place to which it moves.
struct Move<'a> {
    offset: &'a mut ConsumerOffset,
    next_seq: u64,
}

impl TopicOffsets {
    /// Returns the offsets of a consumer, as the result of [`StreamHandle::partitions`] has them.
    pub fn new(topic: &StreamHandle, partitions: &[v1::StreamInfo], name: &str) -> Self {
        let mut offsets = Vec::new();
        for (number, info) in (0..).zip(partitions) {
            offsets.push(ConsumerOffset::new(&topic.partition(number), info, name));
        }
        Self { topic: topic.clone(), name: name.to_owned(), offsets }
    }

    /// Returns the offsets of a consumer that has read this topic while it had one partition.
    pub fn of_first(topic: &StreamHandle, offset: ConsumerOffset) -> Self {
        Self { topic: topic.clone(), name: offset.name.clone(), offsets: vec![offset] }
    }

    /// Returns a reader that goes on at these offsets. A partition without one begins at its first record.
    pub fn read(&self, options: ReadOptions) -> TopicReader {
        let mut reader = TopicReader::new(&self.topic, &[], Start::First, options);
        for offset in &self.offsets {
            let id = offset.stream.id().expect("an offset knows its stream");
            reader.partitions.push(Partition::new(id, offset.start(), offset.purged_seq));
        }
        reader
    }

    /// Stores the offsets after the records that this reader has returned. After an error or a cancellation, the
    /// call can be repeated.
    ///
    /// # Errors
    /// [`Reason::Conflict`](crate::Reason::Conflict) if another process has moved an offset. Others may be stored
    /// nevertheless.
    // As an `async fn`, it would be compiled in the caller's crate, which may not be optimised.
    #[inline(never)]
    pub fn store<'a>(&'a mut self, reader: &'a TopicReader) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move {
            self.add_partitions(reader);
            let settled = join_all(self.offsets.iter_mut().map(ConsumerOffset::settle)).await;
            Result::<(), _>::from_iter(settled)?;

            let mut moves = Vec::new();
            for (offset, partition) in self.offsets.iter_mut().zip(&reader.partitions) {
                // A later value would not do. It could cover a tombstone that is fetched and not returned.
                offset.purged_seq = partition.first_purged_seq().or(offset.purged_seq);
                if let Some(next_seq) = partition.position()
                    && offset.stored() != Some(next_seq)
                {
                    moves.push(Move { offset, next_seq });
                }
            }
            let client = self.topic.client();
            let requests = moves.chunks_mut(POSITIONS_MAX).map(|part| store_together(client, part));
            Result::from_iter(join_all(Vec::from_iter(requests)).await)
        })
    }

    /// Adds an offset for each partition that the reader has found since it began.
    fn add_partitions(&mut self, reader: &TopicReader) {
        for (number, partition) in (0..).zip(&reader.partitions).skip(self.offsets.len()) {
            let Some(id) = partition.id() else { return };
            let info = v1::StreamInfo { id, ..Default::default() };
            self.offsets.push(ConsumerOffset::new(
                &self.topic.partition(number),
                &info,
                &self.name,
            ));
        }
    }
}

async fn store_together(client: &Client, moves: &mut [Move<'_>]) -> Result<(), ApiError> {
    let mut request = client.atomic();
    for Move { offset, next_seq } in &mut *moves {
        request = request.position(&offset.stream, offset.position_at(*next_seq));
        // The call may be cancelled with its request in flight.
        offset.in_doubt = Some(*next_seq);
    }
    let sent = request.send().await;
    for Move { offset, next_seq } in moves {
        match &sent {
            Ok(_) => offset.note_stored(*next_seq),
            Err(error) if error.outcome == Outcome::NotAppended => offset.in_doubt = None,
            Err(_) => {}
        }
    }
    sent.map(drop)
}
