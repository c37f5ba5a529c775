//! The gRPC services `tercet.v1.Setup`, `tercet.v1.Admin` and `tercet.v1.Storage`.
//!
//! The stream of entries for a backup goes in rounds. A round begins with a read barrier, and ends where the log ended then. So a node
//! that is cut off ends the stream, and never passes for one with a quiet log.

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
const PAUSE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_hours(24));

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
    let (deadline, node) = (call.deadline(), call.context.node);
    if request.report_stored {
        node.metrics().note_backup_stored();
        return answers::<v1::ReadEntriesResponse>(stream::empty());
    }
    answers(read(&node, request, deadline).await?.map(|page| page.map_err(status)))
}

async fn upgrade(mut call: GrpcCall) -> CallResult {
    let _: v1::UpgradeRequest = call.request().await?;
    answer(call.context.node.upgrade(call.deadline()).await?)
}

async fn clean(mut call: GrpcCall) -> CallResult {
    let request: v1::CleanRequest = call.request().await?;
    let (deadline, node) = (call.deadline(), &call.context.node);
    if request.index == 0 {
        // A deposed leader could name an index from before the last deletion.
        node.operate("clean the log".to_owned(), node.view(true, deadline)).await?;
    }
    answer(node.ask(deadline, |reply| DriverCommand::Clean { request, reply }).await??)
}

struct LogReader {
    node: NodeHandle,
    next: u64,
    /// The index at which the round ends; `None` between two rounds.
    end: Option<u64>,
    /// The pause between two rounds; `None` if there is only one.
    pause: Option<Duration>,
}

/// Begins a read. The first message is read here, so that a client which cannot get it asks another node.
async fn read(
    node: &NodeHandle,
    request: v1::ReadEntriesRequest,
    deadline: Instant,
) -> Result<impl Stream<Item = Result<v1::ReadEntriesResponse, ApiError>> + use<>, ApiError> {
    let pause = request.follow_ms.map(|ms| Duration::from_millis(ms).clamp(PAUSE.0, PAUSE.1));
    let (handle, next) = (node.clone().in_this_generation(), request.from_index.max(1));
    let mut reader = LogReader { node: handle, next, end: None, pause };
    let first = node.operate(format!("back up from entry {next}"), reader.page(deadline)).await?;
    let rest = stream::try_unfold(reader, async |mut reader| {
        Ok(reader.next().await.transpose()?.map(|page| (page, reader)))
    });
    Ok(stream::iter([Ok(first)]).chain(rest))
}

impl LogReader {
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

    async fn page(&mut self, deadline: Instant) -> Result<v1::ReadEntriesResponse, ApiError> {
        let Self { node, next: from, .. } = self;
        let from = *from;
        if self.end.is_none() {
            node.read_barrier(deadline).await?;
        }
        let EntriesPage { history, found } =
            node.ask(deadline, |reply| DriverCommand::Entries { from, reply }).await??;
        let CommittedEntries { head, entries, applied } = found;
        // A head that cleaning has stored during the round relies on copies that came after its beginning.
        self.end.take_if(|end| head.is_some() && *end < applied);
        let end = *self.end.get_or_insert(applied);
        if applied < end {
            return Err(lost_state());
        }
        let bytes = usize::try_from(entries.size().1).unwrap_or(usize::MAX);
        // The entries are read, and then joined.
        let _taken = node.budget.reserve(bytes.saturating_mul(2)).await;
        let (last, entries) = load(node, entries).await?;
        node.check_reader()?;
        let last = last.unwrap_or(applied);
        self.next = from.max(last + 1);
        self.end.take_if(|end| last >= *end);
        Ok(v1::ReadEntriesResponse {
            history: Some(history),
            head: head.map(|head| head.frame).unwrap_or_default(),
            entries: entries.into(),
            end_index: end,
            caught_up: self.end.is_none(),
        })
    }
}

/// Returns the index of the last entry, and the bytes of all.
async fn load(
    node: &NodeHandle,
    entries: StoredEntries<RealFile>,
) -> Result<(Option<u64>, Vec<u8>), ApiError> {
    let read = tokio::task::spawn_blocking(|| {
        let entries = entries.read().map_err(ReadError::from)?;
        let frames: Vec<&[u8]> = entries.iter().map(|entry| &entry.frame[..]).collect();
        Ok((entries.last().map(|entry| entry.header.index), frames.concat()))
    });
    let stopped = |_| stopping().with_outcome(Outcome::NotAppended);
    read.await.map_err(stopped)?.map_err(|error| {
        if let ReadError::Damaged { index } = error {
            // A node that stops repairs nothing.
            let _ = node.commands.send(DriverCommand::Suspect { index });
        }
        read_error(error)
    })
}
