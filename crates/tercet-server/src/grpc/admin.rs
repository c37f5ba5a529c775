//! The gRPC services `tercet.v1.Setup`, `tercet.v1.Admin` and `tercet.v1.Storage`.
//!
//! Most of this file is `ReadEntries`, which sends the log to a backup in *rounds*. A round begins
//! with a read barrier, in which the leader confirms its commit index, and sends all entries up to
//! there. So a node that is cut off ends the stream, and is never taken for one with a quiet log.
//!
//! The *head* is what must be known of trimmed entries. A page has it in place of such entries.

use std::time::{Duration, Instant};

use axum::Router;
use futures_util::stream::{self, Stream, StreamExt as _};
use tercet_client::{ApiError, Outcome, v1};
use tercet_replica::CommittedEntries;
use tercet_streams::ReadError;
use tercet_wal::{RealFile, StoredEntries};

use super::calls::{CallResult, GrpcCall, answer, answers, method};
use super::status;
use crate::command::{DriverCommand, EntriesPage, lost_state, read_error, stopping};
use crate::service::{Context, NodeHandle};

/// How long a node may take for a barrier or a page, after the first ones.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest and the longest pause between two rounds.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_hours(24);

pub(super) fn routes(context: &Context) -> Router {
    Router::new()
        .route("/tercet.v1.Setup/Form", method(context, form))
        .route("/tercet.v1.Admin/ReadEntries", method(context, read_entries))
        .route("/tercet.v1.Admin/Upgrade", method(context, upgrade))
        .route("/tercet.v1.Storage/Clean", method(context, clean))
}

async fn form(mut call: GrpcCall) -> CallResult {
    let request: v1::FormRequest = call.request().await?;
    answer(call.context.node.form(&request.members, call.deadline()).await?)
}

async fn read_entries(mut call: GrpcCall) -> CallResult {
    let request: v1::ReadEntriesRequest = call.request().await?;
    let deadline = call.deadline();
    let node = call.context.node;
    // The backup only reports that it has stored the whole log, for a metric.
    if request.report_stored {
        node.metrics().note_backup_stored();
        return answers::<v1::ReadEntriesResponse>(stream::empty());
    }
    let pages = read(&node, request, deadline).await?;
    answers(pages.map(|page| page.map_err(status)))
}

async fn upgrade(mut call: GrpcCall) -> CallResult {
    let _: v1::UpgradeRequest = call.request().await?;
    answer(call.context.node.upgrade(call.deadline()).await?)
}

async fn clean(mut call: GrpcCall) -> CallResult {
    let request: v1::CleanRequest = call.request().await?;
    let deadline = call.deadline();
    let node = &call.context.node;
    if request.index == 0 {
        // The request asks for the index to clean up to. A deposed leader could name one from
        // before the last deletion, so a linearizable view must succeed first.
        let is_linearizable = true;
        node.operate("clean the log".to_owned(), node.view(is_linearizable, deadline)).await?;
    }
    answer(node.ask(deadline, |reply| DriverCommand::Clean { request, reply }).await??)
}

/// Reads the committed entries for a backup, a page at a time.
struct LogReader {
    node: NodeHandle,
    /// The index of the first entry that was not sent yet.
    next: u64,
    /// The index at which the round ends; `None` between two rounds.
    end: Option<u64>,
    /// The pause between two rounds; `None` if there is only one.
    pause: Option<Duration>,
}

/// Begins a read. The first message is read here, so that a client which cannot get it asks another
/// node.
async fn read(
    node: &NodeHandle,
    request: v1::ReadEntriesRequest,
    deadline: Instant,
) -> Result<impl Stream<Item = Result<v1::ReadEntriesResponse, ApiError>> + use<>, ApiError> {
    let pause = request.follow_ms.map(|ms| Duration::from_millis(ms).clamp(PAUSE_MIN, PAUSE_MAX));
    let handle = node.clone().in_this_generation();
    let next = request.from_index.max(1);
    let mut reader = LogReader { node: handle, next, end: None, pause };
    let first = node.operate(format!("back up from entry {next}"), reader.page(deadline)).await?;
    let rest = stream::try_unfold(reader, async |mut reader| {
        let Some(page) = reader.next().await else { return Ok(None) };
        Ok(Some((page?, reader)))
    });
    Ok(stream::iter([Ok(first)]).chain(rest))
}

impl LogReader {
    /// Returns the next page, after a pause if it begins a round; `None` after the only round.
    async fn next(&mut self) -> Option<Result<v1::ReadEntriesResponse, ApiError>> {
        let ended = self.node.until(NodeHandle::check_reader);
        let pause = if self.end.is_none() { Some(self.pause?) } else { None };
        let page = async {
            if let Some(pause) = pause {
                tokio::time::sleep(pause).await;
            }
            self.page(Instant::now() + TIMEOUT).await
        };
        Some(tokio::select! {
            biased;
            error = ended => Err(error),
            page = page => page,
        })
    }

    /// Reads a page. It begins a round if none is under way, and may end it.
    async fn page(&mut self, deadline: Instant) -> Result<v1::ReadEntriesResponse, ApiError> {
        let node = &self.node;
        let from = self.next;
        if self.end.is_none() {
            node.read_barrier(deadline).await?;
        }
        let EntriesPage { history, found } =
            node.ask(deadline, |reply| DriverCommand::Entries { from, reply }).await??;
        let CommittedEntries { head, entries, applied } = found;
        // Cleaning may have stored a new head during the round. That relies on records which were
        // copied after the round began, so the round must go on to the present end of the log.
        if head.is_some() && self.end.is_some_and(|end| end < applied) {
            self.end = Some(applied);
        }
        let end = *self.end.get_or_insert(applied);
        // The applied index goes back only if the node has lost its state during the round.
        if applied < end {
            return Err(lost_state());
        }
        let (_count, bytes) = entries.size();
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        // The entries are in memory twice: as they are read, and joined.
        let _taken = node.budget.reserve(bytes.saturating_mul(2)).await;
        let JoinedEntries { last, frames } = load(node, entries).await?;
        node.check_reader()?;
        let last = last.unwrap_or(applied);
        self.next = from.max(last + 1);
        if last >= end {
            self.end = None;
        }
        Ok(v1::ReadEntriesResponse {
            history: Some(history),
            head: head.map(|head| head.frame).unwrap_or_default(),
            entries: frames.into(),
            end_index: end,
            caught_up: self.end.is_none(),
        })
    }
}

/// The entries of one page.
struct JoinedEntries {
    /// The index of the last one; `None` if there are none.
    last: Option<u64>,
    /// Their frames, one after another.
    frames: Vec<u8>,
}

/// Reads entries from the disk, and reports a damaged one to the driver.
async fn load(
    node: &NodeHandle,
    entries: StoredEntries<RealFile>,
) -> Result<JoinedEntries, ApiError> {
    let read = tokio::task::spawn_blocking(|| {
        let entries = entries.read().map_err(ReadError::from)?;
        let frames: Vec<&[u8]> = entries.iter().map(|entry| &entry.frame[..]).collect();
        let last = entries.last().map(|entry| entry.header.index);
        Ok(JoinedEntries { last, frames: frames.concat() })
    });
    let stopped = |_| stopping().with_outcome(Outcome::NotAppended);
    let loaded = read.await.map_err(stopped)?;
    if let Err(ReadError::Damaged { index }) = loaded {
        // The send fails only if the node stops, and then it repairs nothing.
        let _ = node.commands.send(DriverCommand::Suspect { index });
    }
    loaded.map_err(read_error)
}
