//! Requests about streams, in any protocol. A request is a list of operations that happen together or not at
//! all, such as "append to `orders`, and move the consumer `billing` to 7". Each is checked against the rights.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tercet_client::{ApiError, Reason, v1};
use tercet_replica::{Command, Submitted};
use tercet_streams::format::plain;
use tercet_streams::{
    Action, ConsumerName, Name, Operation, Placed, QueueAction, Retention, TrimTo,
};
use tercet_text::{shortened, visible};

use super::intake::is_linearizable;
use super::tombstones;
use crate::budget::Reservation;
use crate::command::forward::response_of;
use crate::command::steps::{Append, millis, operation_of_position, operation_of_trim};
use crate::command::{
    LIST_BYTES, Listing, Query, Reserved, Submission, Target, invalid, listed_bytes, of_stream,
    quoted,
};
use crate::security::{Prefix, Right};
use crate::service::Context;
use crate::service::cluster::admin::{loss_text, which_records};
use crate::service::topics::counts::Counter;

/// The most appends, positions or trims in a request.
pub(crate) const ITEMS_MAX: usize = 100;
/// The most streams, topics or groups in a list.
pub(crate) const LIST_MAX: usize = 1000;

/// The most offsets of a group that an audit event names.
const AUDITED_OFFSETS_MAX: usize = 8;

/// Returns the operations of an atomic request, in the order in which they happen.
pub(crate) fn operations_of(
    appends: Vec<Append>,
    positions: Vec<v1::PositionChange>,
    trims: Vec<v1::StreamTrim>,
    acks: Vec<Operation>,
) -> Result<Vec<Operation>, ApiError> {
    let counts =
        [("appends", appends.len()), ("positions", positions.len()), ("trims", trims.len())];
    if let Some((list, count)) = counts.into_iter().find(|(_, count)| *count > ITEMS_MAX) {
        let why = format!("{count} {list} in one request; {ITEMS_MAX} are allowed");
        return Err(ApiError::new(Reason::TooLarge, why));
    }
    if acks.is_empty() && counts.iter().all(|(_, count)| *count == 0) {
        return Err(invalid(
            "a request has one append, position or trim at least, or an acknowledgement",
        ));
    }
    trims
        .iter()
        .map(operation_of_trim)
        .chain(appends.into_iter().map(Append::into_operation))
        .chain(positions.into_iter().map(operation_of_position))
        .chain(acks.into_iter().map(Ok))
        .collect()
}

impl Context {
    /// Carries out the operations of a request that arrived at `begun`. The answer has a [`Placed`] for each.
    pub(crate) async fn propose(
        &self,
        submission: Submission,
        taken: Reservation,
        begun: Instant,
    ) -> Result<Submitted, ApiError> {
        let operations = submission.request.operations();
        for Operation { stream, action, .. } in operations {
            if let Some(right) = right_for(action) {
                self.allow(right, stream)?;
            }
            if let Some(group) = group_changed_by(action) {
                self.allow_group(group.as_str())?;
            }
        }
        let audited = self.audit_texts(operations);
        let accepts_loss = operations.iter().any(|operation| operation.accepts_loss);
        // This trim works at any version of the cluster, and leaves a plain log plain.
        let trim = plain::as_trim(operations).filter(|_| !submission.request.wait_all);
        let (count, is_plain) =
            (operations.len(), trim.is_some() || plain::as_append(operations).is_some());
        let request = async {
            let Some(to) = trim else { return self.submit_routed(submission, taken, begun).await };
            let Submission { deadline, never_forward, .. } = submission;
            Box::pin(super::submit::trim(
                &self.node,
                trim_of(to),
                accepts_loss,
                never_forward,
                deadline,
            ))
            .await
        };
        let done = match audited.is_empty() {
            true => request.await,
            // Boxed, because this case is rare and would make the future of every append larger.
            false => Box::pin(self.node.operate(audited.join(", "), request)).await,
        };
        // A leader answers a plain request as the service `Log` does, which knows no streams.
        match done {
            Ok(done) if [count, 2 * count].contains(&done.results.len()) => Ok(done),
            Ok(done) if is_plain => Ok(Submitted { results: vec![done.first_seq], ..done }),
            Ok(_) => Err(ApiError::new(Reason::Internal, "the leader's answer lacks a result")),
            Err(error)
                if is_plain
                    && matches!(
                        error.reason,
                        Reason::Conflict | Reason::Future | Reason::TooLarge
                    ) =>
            {
                Err(of_stream(&Name::default_stream(), error))
            }
            Err(error) => Err(error),
        }
    }

    /// Submits a request. If the leader must know where the keys of its tombstones are, finds them and asks again.
    async fn submit_routed(
        &self,
        submission: Submission,
        taken: Reservation,
        begun: Instant,
    ) -> Result<Submitted, ApiError> {
        let has_tombstones =
            submission.request.operations().iter().any(tombstones::may_need_search);
        let second = has_tombstones.then(|| submission.clone());
        match (self.submit(submission, taken, begun).await, second) {
            (Err(error), Some(second)) if error.reason == Reason::Partitioned => {
                // Boxed, because this case is rare and would make the future of every append larger.
                Box::pin(self.search_and_submit(second, begun)).await
            }
            (result, _) => result,
        }
    }

    async fn search_and_submit(
        &self,
        mut submission: Submission,
        begun: Instant,
    ) -> Result<Submitted, ApiError> {
        let Submission { request, deadline, .. } = &mut submission;
        let taken = self.node.budget.take(self.intake.limits.memory_of(request)?)?;
        let searched =
            tombstones::with_live_keys(&self.node, request.operations(), *deadline).await?;
        request.command = Command::Operations(searched.into());
        self.submit(submission, taken, begun).await
    }

    fn audit_texts(&self, operations: &[Operation]) -> Vec<String> {
        if let [Operation { action: Action::RequireIdle { .. }, .. }, offsets @ ..] = operations {
            let texts = operations.iter().take(1 + AUDITED_OFFSETS_MAX).filter_map(audit_text);
            let more = offsets.len().saturating_sub(AUDITED_OFFSETS_MAX);
            return texts.chain((more > 0).then(|| format!("and {more} more"))).collect();
        }
        let is_by_tool = || self.node.caller.as_ref().is_some_and(|caller| caller.is_tool());
        let is_commit = |operation: &Operation| {
            matches!(operation.action, Action::Position { next_seq: Some(_), expect_seq, .. }
                if expect_seq.is_some() || !is_by_tool())
        };
        operations.iter().filter(|it| !is_commit(it)).filter_map(audit_text).collect()
    }

    /// Carries out an atomic request, and returns what became of its appends and trims.
    pub(crate) async fn append(
        &self,
        submission: Submission,
        taken: Reservation,
        begun: Instant,
    ) -> Result<v1::AppendResponse, ApiError> {
        let summary = |operation: &Operation| {
            let is_trim = matches!(operation.action, Action::Trim(_));
            (operation.stream.clone(), is_trim, operation.records().len() as u64)
        };
        let asked: Vec<_> = submission.request.operations().iter().map(summary).collect();
        let done = self.propose(submission, taken, begun).await?;
        let (mut appends, mut trims) = (Vec::new(), Vec::new());
        let results = Placed::from_results(&done.results, asked.len()).expect("they were counted");
        for ((stream, is_trim, count), placed) in asked.into_iter().zip(results) {
            let stream = placed.stream(stream).to_string();
            let first_seq = placed.number;
            if is_trim {
                trims.push(v1::TrimmedStream { stream, first_seq });
            } else if count > 0 {
                let last_seq = first_seq + count - 1;
                appends.push(v1::AppendedRecords { stream, first_seq, last_seq });
            }
        }
        let v1::SubmitResponse { term, index, duplicate, durable_on, key_held_s, .. } =
            response_of(&done);
        Ok(v1::AppendResponse { appends, trims, term, index, duplicate, durable_on, key_held_s })
    }

    /// Carries out a request for one stream, and returns the result of its first operation.
    pub(crate) async fn change(
        &self,
        submission: Submission,
        begun: Instant,
    ) -> Result<u64, ApiError> {
        let done = self.propose(submission, self.node.budget.nothing(), begun).await?;
        Ok(done.results[0])
    }

    /// Describes a stream.
    pub(crate) async fn stream(
        &self,
        target: Target,
        linearizable: bool,
        deadline: Instant,
    ) -> Result<Reserved<v1::StreamInfo>, ApiError> {
        self.allow(Right::Read, &target.name)?;
        let find = |claim, deadline| {
            self.node.describe(Query::One(target.clone(), claim), linearizable, deadline)
        };
        let Reserved(mut found, taken) = self.node.reserved(deadline, find).await?;
        let info = found.pop().expect("a stream is found, or the query fails");
        Ok(Reserved(Counter::new(&self.node).describe(info).await, taken))
    }

    /// Lists the streams that the client may read. The route has checked that it may read some.
    pub(crate) async fn streams(
        &self,
        request: v1::ListStreamsRequest,
        deadline: Instant,
    ) -> Result<Reserved<v1::ListStreamsResponse>, ApiError> {
        self.list(request, None, deadline).await
    }

    /// Lists streams. With a listing of `topics`, each first partition is followed by the further ones, which do not count.
    pub(crate) async fn list(
        &self,
        request: v1::ListStreamsRequest,
        topics: Option<Listing>,
        deadline: Instant,
    ) -> Result<Reserved<v1::ListStreamsResponse>, ApiError> {
        let (linearizable, by_topic) = (is_linearizable(request.consistency)?, topics.is_some());
        let v1::ListStreamsRequest { prefix, after, limit, with_idle, .. } = request;
        for (field, text) in [("prefix", &prefix), ("after", &after)] {
            if !text.is_empty() {
                text.parse::<Prefix>()
                    .map_err(|why| invalid(format!("{field} {}: {why}", quoted(text))))?;
            }
        }
        let limit = if limit == 0 { LIST_MAX } else { LIST_MAX.min(limit as usize) };
        let prefixes = self.principal()?.narrow(&prefix);
        let find = |claim, deadline| {
            let (prefixes, after) = (prefixes.clone(), after.clone());
            let listing = topics.clone().unwrap_or_default();
            let query = Query::List { prefixes, after, limit: limit + 1, by_topic, listing, claim };
            self.node.describe(query, linearizable, deadline)
        };
        let Reserved(mut found, taken) = self.node.reserved(deadline, find).await?;
        let counts = |at: &usize| !by_topic || found[*at].name.split().1 == 0;
        let beyond = (0..found.len()).filter(counts).nth(limit);
        let more = beyond.is_some() || found.iter().map(listed_bytes).sum::<usize>() > LIST_BYTES;
        found.truncate(beyond.unwrap_or(usize::MAX));
        let mut streams = Counter::new(&self.node).describe_all(found).await;
        if with_idle {
            self.add_idle_times(&mut streams, deadline.max(self.deadline(None))).await?;
        }
        Ok(Reserved(v1::ListStreamsResponse { streams, more }, taken))
    }

    async fn add_idle_times(
        &self,
        streams: &mut [v1::StreamInfo],
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let listed = streams.iter().flat_map(|stream| &stream.consumers);
        let names: BTreeSet<String> = listed.map(|consumer| consumer.name.clone()).collect();
        let times = self.node.scan_with_time(false, deadline, move |catalog, log_ms| {
            // A consumer that has gone since the list was made is not idle any more.
            let idle =
                |name| catalog.consumer(name).map_or(Some(Duration::ZERO), |it| it.idle_at(log_ms));
            names.iter().map(|name| (name.clone(), idle(name))).collect::<BTreeMap<_, _>>()
        });
        let times = times.await?;
        for consumer in streams.iter_mut().flat_map(|stream| &mut stream.consumers) {
            consumer.idle_ms = times[&consumer.name].map(millis);
        }
        Ok(())
    }
}

fn right_for(action: &Action) -> Option<Right> {
    Some(match action {
        Action::Queue(_, step) if matches!(**step, QueueAction::Acknowledge(..)) => Right::Read,
        // Its stream says nothing. The caller checks the topics of the group or the queue.
        Action::RequireIdle { .. } | Action::GroupSettings(..) | Action::Queue(..) => return None,
        Action::Append { .. } | Action::Produce { .. } => Right::Append,
        Action::Position { .. } | Action::Commit { .. } => Right::Read,
        Action::Trim(_)
        | Action::Create(_)
        | Action::CreateWith(..)
        | Action::Compact
        | Action::Configure(_)
        | Action::Settings(_)
        | Action::Delete
        | Action::Import(_)
        | Action::Partition { .. } => Right::Operate,
    })
}

fn group_changed_by(action: &Action) -> Option<&ConsumerName> {
    match action {
        Action::Position { consumer: group, .. }
        | Action::Commit { group, .. }
        | Action::RequireIdle { group, .. }
        | Action::GroupSettings(group, _)
        | Action::Queue(group, _) => Some(group),
        Action::Append { .. }
        | Action::Produce { .. }
        | Action::Trim(_)
        | Action::Create(_)
        | Action::CreateWith(..)
        | Action::Compact
        | Action::Configure(_)
        | Action::Settings(_)
        | Action::Delete
        | Action::Import(_)
        | Action::Partition { .. } => None,
    }
}

/// Returns the words for the audit event of an operator's action.
fn audit_text(Operation { stream, action, accepts_loss, .. }: &Operation) -> Option<String> {
    let loss = loss_text(*accepts_loss);
    Some(match action {
        Action::Append { .. }
        | Action::Produce { .. }
        | Action::Commit { .. }
        | Action::Import(_)
        | Action::Queue(..) => return None,
        Action::Position { consumer, next_seq, .. } => {
            match (quoted(consumer.as_str()), next_seq) {
                (name, Some(seq)) => format!(
                    "move {name} to record {seq} (offset {}) of the stream {stream}",
                    seq.saturating_sub(1)
                ),
                (name, None) => format!("delete the offset of {name} in the stream {stream}"),
            }
        }
        Action::RequireIdle { group, deletes, .. } => {
            let verb = if *deletes { "delete" } else { "change the offsets of" };
            format!("{verb} the group {}", quoted(group.as_str()))
        }
        Action::GroupSettings(group, _) => {
            format!("change the settings of the group {}", quoted(group.as_str()))
        }
        Action::Settings(_) if stream.is_default() => {
            "change the settings of a Kafka broker".into()
        }
        Action::Settings(changes) => {
            let change = |(name, value): &(String, Option<String>)| {
                format!("{name}={}", value.as_deref().map_or_else(|| "default".into(), quoted))
            };
            let changes = Vec::from_iter(changes.iter().map(change)).join(" ");
            format!("change the settings of the topic {stream} ({})", visible(&shortened(&changes)))
        }
        Action::Trim(to) => {
            format!("delete {} in the stream {stream}{loss}", which_records(trim_of(*to)))
        }
        Action::Partition { count, create: None } => {
            format!("give the stream {stream} {count} partitions")
        }
        Action::Create(_) | Action::Partition { .. } => format!("create the stream {stream}"),
        Action::CreateWith(..) => format!("create the compacted stream {stream}"),
        Action::Compact => format!("compact the stream {stream}"),
        Action::Configure(Retention { age, bytes, records }) => {
            let limits = [("age_ms", age.map(millis)), ("bytes", *bytes), ("records", *records)];
            let limit = |(name, value): (&str, Option<u64>)| match value? {
                0 => Some(format!("{name}=none")),
                value => Some(format!("{name}={value}")),
            };
            let limits = Vec::from_iter(limits.into_iter().filter_map(limit)).join(" ");
            format!("change the limits of the stream {stream} ({limits}){loss}")
        }
        Action::Delete => format!("delete the stream {stream}"),
    })
}

pub(crate) fn trim_of(to: TrimTo) -> v1::Trim {
    match to {
        TrimTo::Before(seq) => v1::Trim::Before(seq),
        TrimTo::Keep(count) => v1::Trim::Keep(count),
        TrimTo::OlderThan(age) => v1::Trim::OlderThanMs(millis(age)),
    }
}
