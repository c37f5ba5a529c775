//! Records as server-sent events. The id of an event is the sequence number, so that a browser resumes
//! at the right record. Records are read when the client has received the previous ones.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use tercet_client::{ApiError, Reason};
use tercet_replica::{ReadError, Start, StreamRecord};

use super::json::{self, Fields};
use crate::command::{Page, read_error};
use crate::net::problem::{problem, status_of};
use crate::net::response::streamed;
use crate::service::{Context, Cursor, Format, Mode, PAGE_RECORDS, SHARED_BYTES};

/// The content type of the stream.
pub(crate) const CONTENT_TYPE: &str = "text/event-stream";
/// The longest time without data on the stream.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(15);
/// A comment, which shows that the connection is alive.
pub(crate) const COMMENT: &str = ":\n\n";
/// How long the status of a new stream waits for a read barrier.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

const OF_VALUES: Format = Format { name: "value events", encode: |it| encode(&it, Fields::Values) };
const OF_RECORDS: Format = Format { name: "record events", encode: |it| encode(&it, Fields::All) };

/// Begins a stream at a cursor. Only an error that a reconnection
/// would not cure is a status: a browser gives up on any other status than 200.
///
/// # Errors
/// `TRIMMED`, `WRONG_CLUSTER`, `NOT_FOUND` or `RECREATED` if the records from there on are gone, and
/// `UPGRADE_NEEDED`.
pub(crate) async fn follow(
    context: Context,
    cursor: Cursor,
    fields: Fields,
    is_local: bool,
) -> Result<Response, ApiError> {
    let is_relative = matches!(cursor.start(), Start::Last(_) | Start::Since(_));
    let cursor = cursor.with_pages(PAGE_RECORDS, SHARED_BYTES);
    let mut follower = Follower { context, cursor, fields, is_local, is_relative, is_open: false };
    if let Err(error) = follower.context.node.check_reader()
        && error.reason == Reason::WrongCluster
    {
        return Err(error);
    }
    let checked = match fields {
        Fields::Values => follower.check_first(),
        Fields::All => follower.open(Instant::now() + STATUS_TIMEOUT).await,
    };
    if let Err(error) = checked
        && matches!(
            error.reason,
            Reason::Trimmed | Reason::NotFound | Reason::Recreated | Reason::UpgradeNeeded
        )
    {
        return Err(error);
    }
    let events = stream::unfold(Some(follower), |follower| async {
        let mut follower = follower?;
        Some(match follower.next().await {
            Ok(events) => (events, Some(follower)),
            Err(error) => (error_event(&error).into(), None),
        })
    });
    // The comment lets a proxy pass the headers on.
    let events = stream::iter([COMMENT.into()]).chain(events);
    Ok(streamed(CONTENT_TYPE, Body::from_stream(events.map(Ok::<_, Infallible>))))
}

/// Returns the last event of a stream that fails.
pub(crate) fn error_event(error: &ApiError) -> String {
    format!("event: error\ndata: {}\n\n", problem(error, status_of(error.reason).as_u16()))
}

struct Follower {
    context: Context,
    cursor: Cursor,
    fields: Fields,
    is_local: bool,
    /// Whether the client would begin elsewhere if it connected again, because it has no id yet.
    is_relative: bool,
    is_open: bool,
}

impl Follower {
    /// Checks that `default` still has the first wanted record. That needs no leader.
    fn check_first(&self) -> Result<(), ApiError> {
        let node = &self.context.node;
        node.check_reader()?;
        let first_seq = node.progress.borrow().first_seq;
        if matches!(self.cursor.start(), Start::Seq(from) if from < first_seq) {
            return Err(read_error(ReadError::Trimmed { first_seq }));
        }
        Ok(())
    }

    async fn open(&mut self, deadline: Instant) -> Result<(), ApiError> {
        self.cursor.open(Mode::new(!self.is_local, deadline)).await?;
        self.cursor.follow(&self.context, self.is_local);
        self.is_open = true;
        Ok(())
    }

    /// Waits for the next records, and returns them as events.
    async fn next(&mut self) -> Result<Bytes, ApiError> {
        if !self.is_open {
            self.open(self.context.deadline(None)).await?;
        }
        if let (true, Start::Seq(seq)) =
            (std::mem::take(&mut self.is_relative), self.cursor.start())
        {
            return Ok(format!("id: {}\n\n", seq - 1).into());
        }
        let Ok(waited) = tokio::time::timeout(SILENCE_MAX, self.cursor.wait()).await else {
            return Ok(COMMENT.into());
        };
        waited?;
        let format = if self.fields == Fields::All { OF_RECORDS } else { OF_VALUES };
        let events = self.cursor.read_shared(Mode::local(), format).await?.body;
        Ok(if events.is_empty() { COMMENT.into() } else { events })
    }
}

fn encode(page: &Page, fields: Fields) -> Vec<u8> {
    let event = |record: &StreamRecord| {
        format!("id: {}\ndata: {}\n\n", record.seq, json::record_to_json(record, fields))
    };
    page.records.iter().map(event).collect::<String>().into_bytes()
}
