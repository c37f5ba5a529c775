//! Records as server-sent events. The id of an event is an [`EventId`], so that a browser resumes
//! at the right record, or fails. Records are read when the client has received the previous ones.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use tercet_client::{ApiError, Reason};
use tercet_streams::{ReadError, Start, StreamRecord};

use super::event_id::{EventId, StreamHistory};
use super::json::{self, Fields};
use crate::command::{Page, read_error};
use crate::net::problem::{problem, status_of};
use crate::net::response::streamed;
use crate::service::{Context, Cursor, Mode, PAGE_RECORDS, PageFormat, SHARED_BYTES};

/// The content type of the stream.
pub(crate) const CONTENT_TYPE: &str = "text/event-stream";
/// The longest time without data on the stream.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(15);
/// A comment, which shows that the connection is alive.
pub(crate) const COMMENT: &str = ":\n\n";
/// How long a new stream waits for its first read, before it answers with the status 200 anyway.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Begins a stream at a cursor. A browser gives up on any status but 200, so only an error that a
/// reconnection would not cure becomes a status. The others are sent as events.
///
/// # Errors
/// `TRIMMED`, `WRONG_CLUSTER`, `NOT_FOUND` or `RECREATED` if the records from there on are gone,
/// `PARTITIONED`, and `UPGRADE_NEEDED`.
pub(super) async fn follow(
    context: Context,
    cursor: Cursor,
    fields: Fields,
    is_local: bool,
    resumed: Option<StreamHistory>,
) -> Result<Response, ApiError> {
    let cursor = cursor.with_pages(PAGE_RECORDS, SHARED_BYTES);
    let mut follower = RecordFollower {
        context,
        cursor,
        fields,
        is_local,
        resumed,
        first_id: None,
        is_open: false,
    };
    if let Err(error) = follower.check_generation()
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
            Reason::Trimmed
                | Reason::NotFound
                | Reason::Recreated
                | Reason::Partitioned
                | Reason::UpgradeNeeded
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

/// Follows a stream for one client, and makes events of its records.
struct RecordFollower {
    context: Context,
    cursor: Cursor,
    fields: Fields,
    is_local: bool,
    /// The history in the id with which the client has reconnected.
    resumed: Option<StreamHistory>,
    /// The id to send before any record, because a reconnection without one could skip some.
    first_id: Option<EventId>,
    /// Whether the first record was found, and the cursor follows the stream.
    is_open: bool,
}

impl RecordFollower {
    /// Checks the generation that the request or its event's id names.
    fn check_generation(&self) -> Result<(), ApiError> {
        let node = &self.context.node;
        node.check_reader()?;
        match self.resumed {
            Some(history) => history.check_generation(node),
            None => Ok(()),
        }
    }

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

    /// Finds the first record, and begins to follow the stream from there.
    async fn open(&mut self, deadline: Instant) -> Result<(), ApiError> {
        let start = self.cursor.start();
        let bounds = self.cursor.open_page(Mode::new(!self.is_local, deadline)).await?;
        // The node may have had no log when the request came.
        self.check_generation()?;
        let sends_history = StreamHistory::is_sent_by(&self.context.node);
        let history = if sends_history { StreamHistory::of(&bounds) } else { None };
        // A browser that reconnects before its first event sends the same URL again. It needs an id
        // at once if that URL would then mean another place, or lacks the history to check.
        let needs_id = match start {
            Start::Last(_) | Start::Since(_) => true,
            Start::Seq(seq) => seq > 1 && history.is_some() && self.resumed.is_none(),
            Start::First => false,
        };
        if needs_id
            && self.cursor.is_at_end()
            && let Start::Seq(seq) = self.cursor.start()
        {
            self.first_id = Some(EventId { seq: seq - 1, history });
        }
        self.cursor.follow(&self.context, self.is_local);
        self.is_open = true;
        Ok(())
    }

    /// Waits for the next records, and returns them as events.
    async fn next(&mut self) -> Result<Bytes, ApiError> {
        if !self.is_open {
            self.open(self.context.deadline(None)).await?;
        }
        if let Some(id) = self.first_id.take() {
            return Ok(format!("id: {id}\n\n").into());
        }
        let Ok(waited) = tokio::time::timeout(SILENCE_MAX, self.cursor.wait()).await else {
            return Ok(COMMENT.into());
        };
        waited?;
        let format = format_of(self.fields, StreamHistory::is_sent_by(&self.context.node));
        let events = self.cursor.read_shared(Mode::local(), format).await?.body;
        Ok(if events.is_empty() { COMMENT.into() } else { events })
    }
}

/// Returns how a page becomes events. Readers whose formats have one name share the encoding.
fn format_of(fields: Fields, has_history: bool) -> PageFormat {
    match (fields, has_history) {
        (Fields::Values, true) => PageFormat {
            name: "value events",
            encode: |page| encode(&page, Fields::Values, StreamHistory::of(&page)),
        },
        (Fields::All, true) => PageFormat {
            name: "record events",
            encode: |page| encode(&page, Fields::All, StreamHistory::of(&page)),
        },
        (Fields::Values, false) => PageFormat {
            name: "numbered value events",
            encode: |page| encode(&page, Fields::Values, None),
        },
        (Fields::All, false) => PageFormat {
            name: "numbered record events",
            encode: |page| encode(&page, Fields::All, None),
        },
    }
}

fn encode(page: &Page, fields: Fields, history: Option<StreamHistory>) -> Vec<u8> {
    let event = |record: &StreamRecord| {
        let id = EventId { seq: record.seq, history };
        format!("id: {id}\ndata: {}\n\n", json::record_to_json(record, fields))
    };
    page.records.iter().map(event).collect::<String>().into_bytes()
}
