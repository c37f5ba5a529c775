//! Records as server-sent events. The id of an event is the sequence number, so that a browser resumes
//! at the right record. Records are read when the client has received the previous ones.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::Response;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use tercet_client::{ApiError, Reason};
use tercet_replica::Record;

use super::http::{status_of, streamed};
use super::{Context, json};
use crate::node::{Page, Range};

/// The content type of the stream.
pub(super) const CONTENT_TYPE: &str = "text/event-stream";
/// The longest time without data on the stream.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(15);
/// A comment, which shows that the connection is alive.
pub(super) const COMMENT: &str = ":\n\n";

/// Begins a stream at `from`, or at the first record that is kept. Only an error that a reconnection
/// would not cure is a status: a browser gives up on any other status than 200.
///
/// # Errors
/// `TRIMMED` or `WRONG_CLUSTER` if the records from there on are gone.
pub(super) fn follow(
    context: Context,
    from: Option<u64>,
    is_local: bool,
) -> Result<Response, ApiError> {
    match context.node.check_reader() {
        Err(error) if error.reason == Reason::WrongCluster => return Err(error),
        Err(_) => {}
        Ok(()) => {
            let first_seq = context.node.progress.borrow().first_seq;
            if from.is_some_and(|from| from < first_seq) {
                let why = format!("the log was trimmed, and begins with record {first_seq}");
                let mut error = ApiError::new(Reason::Trimmed, why);
                error.first_seq = Some(first_seq);
                return Err(error);
            }
        }
    }
    let follower = Follower { context, from, is_local, ended: None };
    let events = stream::unfold(Some(follower), |follower| async {
        let mut follower = follower?;
        Some(match follower.next().await {
            Ok(events) => (events, Some(follower)),
            Err(error) => (error_event(&error), None),
        })
    });
    // The comment lets a proxy pass the headers on.
    let events = stream::iter([COMMENT.to_owned()]).chain(events);
    Ok(streamed(CONTENT_TYPE, Body::from_stream(events.map(Ok::<_, Infallible>))))
}

/// Returns the last event of a stream that fails.
pub(super) fn error_event(error: &ApiError) -> String {
    format!("event: error\ndata: {}\n\n", json::problem(error, status_of(error.reason).as_u16()))
}

struct Follower {
    context: Context,
    from: Option<u64>,
    is_local: bool,
    /// Completes when the stream must end; `None` before the first events.
    ended: Option<BoxFuture<'static, ApiError>>,
}

impl Follower {
    /// Waits for the next records, and returns them as events.
    async fn next(&mut self) -> Result<String, ApiError> {
        let Context { node, intake, freshness, .. } = &mut self.context;
        if self.ended.is_none() && !self.is_local {
            node.read_barrier(intake.deadline(Instant::now(), None)).await?;
        }
        if node.generation.is_none() {
            *node = node.clone().in_this_generation();
        }
        let ended = self
            .ended
            .get_or_insert_with(|| Box::pin(freshness.end_of_stream(node, self.is_local)));
        let mut progress = node.progress();
        let from = *self.from.get_or_insert_with(|| progress.borrow().first_seq);
        let has_more = async { progress.wait_for(|now| now.next_seq > from).await.is_ok() };
        tokio::select! {
            biased;
            error = ended => return Err(error),
            true = has_more => {}
            () = tokio::time::sleep(SILENCE_MAX) => return Ok(COMMENT.to_owned()),
        }
        let range = Range { from_seq: from, limit: 256, bytes_max: 256 << 10 };
        let Page { records, .. } = node.read_local(range).await?;
        let Some(last) = records.last() else { return Ok(COMMENT.to_owned()) };
        self.from = Some(last.seq + 1);
        let event = |record: &Record| {
            format!("id: {}\ndata: {}\n\n", record.seq, json::record_to_json(record))
        };
        Ok(records.iter().map(event).collect())
    }
}
