//! The errors that several layers give, so that all protocols have the same reasons and words.

use tercet_client::{ApiError, Outcome, Reason};
use tercet_streams::{
    Catalog, Name, PartitionRefusal, QueueInfo, QueueObstacle, QueueRefusal, ReadError,
    StreamError, StreamRefusal, TransactionRefusal,
};
use tercet_wal::WalError;

pub(crate) fn invalid(why: impl Into<String>) -> ApiError {
    ApiError::new(Reason::Invalid, why)
}

/// Returns a part of a request for an error message: in quotes, short, and on one line.
pub(crate) fn quoted(text: &str) -> String {
    let end = text.char_indices().nth(80).map_or(text.len(), |(end, _)| end);
    format!("\"{}{}\"", tercet_text::visible(&text[..end]), if end < text.len() { "…" } else { "" })
}

/// Names the stream that caused an error, in its message and in its fields.
pub(crate) fn of_stream(stream: &Name, mut error: ApiError) -> ApiError {
    error.message = format!("stream {stream}: {}", error.message);
    error.with_stream(stream.as_str(), None)
}

pub(crate) fn stopping() -> ApiError {
    ApiError::new(Reason::NoLeader, "this node is shutting down").with_outcome(Outcome::NotAppended)
}

/// Refuses a read or a description of a whole topic, unless that has only one partition.
pub(crate) fn require_one_partition(catalog: &Catalog, topic: &Name) -> Result<(), ApiError> {
    if !catalog.has_partitions(topic) {
        return Ok(());
    }
    let partitions = catalog.partition_count(topic);
    let why = PartitionRefusal::Unnamed { topic: topic.clone(), partitions };
    Err(stream_error(&StreamError { stream: topic.clone(), why: why.into() }))
}

/// Returns the answer to a client whose request the streams have refused.
pub(crate) fn stream_error(error: &StreamError) -> ApiError {
    let why = &error.why;
    let mut answer =
        ApiError::new(reason_of(why), error.to_string()).with_outcome(Outcome::NotAppended);
    if let StreamRefusal::Conflict { next_seq }
    | StreamRefusal::Future { next_seq }
    | StreamRefusal::Moved { position: next_seq, .. } = why
    {
        answer.next_seq = Some(*next_seq);
    }
    if let StreamRefusal::Trimmed { first_seq } | StreamRefusal::StillNeeded { first_seq, .. } = why
    {
        answer.first_seq = Some(*first_seq);
    }
    if matches!(why, StreamRefusal::Backlog(_)) {
        answer.retry_after_ms = Some(1000);
    }
    // The first two are about a group, so they name no stream.
    if matches!(why, StreamRefusal::HasMembers | StreamRefusal::NotIdle) || !error.has_stream() {
        return answer;
    }
    let consumer = if let StreamRefusal::Moved { consumer, .. } = why {
        Some(consumer.as_str())
    } else {
        None
    };
    answer.with_stream(error.stream.as_str(), consumer)
}

fn reason_of(why: &StreamRefusal) -> Reason {
    match why {
        StreamRefusal::NotFound => Reason::NotFound,
        StreamRefusal::Recreated => Reason::Recreated,
        StreamRefusal::Exists => Reason::Exists,
        StreamRefusal::Reconfigured
        | StreamRefusal::Conflict { .. }
        | StreamRefusal::Moved { .. }
        | StreamRefusal::OutOfOrder { .. }
        | StreamRefusal::SequenceReused
        | StreamRefusal::OtherGeneration
        | StreamRefusal::HasMembers
        | StreamRefusal::NotIdle
        | StreamRefusal::Transaction(TransactionRefusal::Ended) => Reason::Conflict,
        StreamRefusal::Future { .. } => Reason::Future,
        StreamRefusal::Trimmed { .. } => Reason::Trimmed,
        StreamRefusal::StillNeeded { .. } => Reason::StillNeeded,
        StreamRefusal::TooManyStreams
        | StreamRefusal::TooManyPositions
        | StreamRefusal::Transaction(TransactionRefusal::TooMany) => Reason::TooMany,
        StreamRefusal::Queue(why) => match why {
            QueueRefusal::NotFound => Reason::NotFound,
            QueueRefusal::Exists | QueueRefusal::IsGroup => Reason::Exists,
            // A consumer takes `CONFLICT` for a position that has moved, and would try again.
            QueueRefusal::IsQueue | QueueRefusal::CompactedLetters => Reason::Invalid,
            QueueRefusal::NotHeld(_) | QueueRefusal::Outdated => Reason::Conflict,
            QueueRefusal::Full => Reason::TooMany,
        },
        StreamRefusal::Partition(_) => Reason::Partitioned,
        StreamRefusal::StaleEpoch => Reason::KeyReused,
        StreamRefusal::TooManyProducers | StreamRefusal::Backlog(_) => Reason::Overloaded,
        StreamRefusal::UpgradeNeeded => Reason::UpgradeNeeded,
        StreamRefusal::TooLarge { .. } | StreamRefusal::BatchTooLarge { .. } => Reason::TooLarge,
        StreamRefusal::Invalid(_)
        | StreamRefusal::Untimely { .. }
        | StreamRefusal::KeyMissing
        | StreamRefusal::Importing
        | StreamRefusal::Transaction(_) => Reason::Invalid,
    }
}

/// Says what keeps a queue from going on at a log time, and the remedy.
pub(crate) fn describe_obstacle(
    queue: QueueInfo<'_>,
    log_ms: u64,
    refuses_records: bool,
) -> Option<String> {
    Some(match queue.obstacle(log_ms, refuses_records)? {
        QueueObstacle::Disks => {
            "the disks are full, so results are refused, and soon all steps of jobs: make space, as \
            tercet explain says"
                .to_owned()
        }
        QueueObstacle::DeadLetters => {
            "dead jobs have waited long for their dead letters. If that lasts, the leader's log says why: \
            repair their topic, or name another with tercet queue set --dead-letters, which ends the retry of earlier ones"
                .to_owned()
        }
        QueueObstacle::CompactedLetters(topic) => format!(
            "dead jobs wait because {topic} is compacted, and would keep one dead letter of each key: name another \
             topic with tercet queue set --dead-letters"
        ),
        QueueObstacle::Catalog => {
            "new jobs wait because the catalog has no room for further pending ones: let the workers \
            of this or other queues finish some (tercet queues). If few are held, offsets fill the room: delete the \
            consumers that are gone (tercet consumer prune --idle 7d --name-prefix TEXT)"
                .to_owned()
        }
        QueueObstacle::Partition(stream) => format!(
            "new jobs wait because {stream} has its limit of {} pending ones: let workers finish some, or use tercet \
             queue set --max-pending",
            queue.settings().pending_max
        ),
    })
}

/// Returns the answer to a client whose read failed.
pub(crate) fn read_error(error: ReadError) -> ApiError {
    let reason = match error {
        ReadError::Stream(error) => return stream_error(&error),
        ReadError::Repairing => Reason::Repairing,
        ReadError::Damaged { .. } => Reason::Overloaded,
        ReadError::Trimmed { .. } => Reason::Trimmed,
        ReadError::Wal(WalError::Lost { .. }) => Reason::Quarantined,
        ReadError::Wal(_) | ReadError::Records(_) | ReadError::Unsupported(_) => Reason::Internal,
    };
    let mut answer = ApiError::new(reason, error.to_string());
    if let ReadError::Trimmed { first_seq } = error {
        answer.first_seq = Some(first_seq);
    }
    answer.retry_after_ms = matches!(reason, Reason::Overloaded | Reason::Repairing).then_some(50);
    answer.with_outcome(Outcome::NotAppended)
}

/// Returns the error for a read that does not find the records that were there when it began.
pub(crate) fn lost_state() -> ApiError {
    let why = "this node has lost its state: go on at another";
    ApiError::new(Reason::Quarantined, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_from_a_lost_file_goes_on_at_another_node() {
        let lost = WalError::Lost { path: "wal/00000001.seg".to_owned() };
        assert!(read_error(ReadError::Wal(lost)).is_retryable());
    }
}
