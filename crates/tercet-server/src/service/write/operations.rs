//! Requests about streams, in any protocol. A request is a list of operations that happen together
//! or not at all, such as "append to `orders`, and move the consumer `billing` to 7". Each is
//! checked against the rights.
//!
//! `Context::propose` is the way of each such request. A *plain* one only appends values to the
//! stream `default`, or trims that. It has a shorter encoding, which every leader understands.

use std::time::Instant;

use tercet_client::{ApiError, Reason, v1};
use tercet_replica::{Command, Submitted};
use tercet_streams::format::plain;
use tercet_streams::{
    Action, ConsumerName, Name, Operation, PARTITIONS_MAX, Placed, QueueAction, TrimTo,
};

use super::{submit, tombstones};
use crate::budget::Reservation;
use crate::command::forward::response_of;
use crate::command::steps::{Append, millis, operation_of_position, operation_of_trim};
use crate::command::{Submission, invalid, of_stream};
use crate::security::Right;
use crate::service::Context;

/// The most appends in a request, so that it can reach each partition of any topic.
const APPENDS_MAX: usize = PARTITIONS_MAX as usize;
/// The most positions, trims or acknowledgements in a request.
pub(crate) const ITEMS_MAX: usize = 100;
/// The most streams, topics or groups in a list.
pub(crate) const LIST_MAX: usize = 1000;

/// What the answer to an atomic request must know of an operation, which the submit consumes.
struct AskedOperation {
    stream: Name,
    is_trim: bool,
    /// The number of records that it appends.
    count: u64,
}

/// Returns the operations of an atomic request, in the order in which they happen.
pub(crate) fn operations_of(
    appends: Vec<Append>,
    positions: Vec<v1::PositionChange>,
    trims: Vec<v1::StreamTrim>,
    acks: Vec<Operation>,
) -> Result<Vec<Operation>, ApiError> {
    let lists = [
        ("appends", appends.len(), APPENDS_MAX),
        ("positions", positions.len(), ITEMS_MAX),
        ("trims", trims.len(), ITEMS_MAX),
    ];
    for (list, count, allowed) in lists {
        if count > allowed {
            let why = format!("{count} {list} in one request; {allowed} are allowed");
            return Err(ApiError::new(Reason::TooLarge, why));
        }
    }
    if acks.is_empty() && appends.is_empty() && positions.is_empty() && trims.is_empty() {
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
    /// Carries out the operations of a request that arrived at `begun`. The answer has a [`Placed`]
    /// for each.
    pub(crate) async fn propose(
        &self,
        submission: Submission,
        taken: Reservation,
        begun: Instant,
    ) -> Result<Submitted, ApiError> {
        let operations = submission.request.operations();
        self.allow_operations(operations)?;
        let audited = self.audit_texts(operations);
        let accepts_loss = operations.iter().any(|operation| operation.accepts_loss);
        // This trim works at any version of the cluster, and leaves a plain log plain.
        let plain_trim =
            if submission.request.wait_all { None } else { plain::as_trim(operations) };
        let is_plain = plain_trim.is_some() || plain::as_append(operations).is_some();
        let count = operations.len();

        let request = async {
            let Some(to) = plain_trim else {
                return self.submit_routed(submission, taken, begun).await;
            };
            let Submission { deadline, never_forward, .. } = submission;
            Box::pin(submit::trim(&self.node, trim_of(to), accepts_loss, never_forward, deadline))
                .await
        };
        let answer = if audited.is_empty() {
            request.await
        } else {
            // Boxed, because this case is rare and would make the future of every append larger.
            Box::pin(self.node.operate(audited.join(", "), request)).await
        };
        complete_answer(answer, count, is_plain)
    }

    /// Checks that the client may use each stream and each group of these operations.
    fn allow_operations(&self, operations: &[Operation]) -> Result<(), ApiError> {
        for Operation { stream, action, .. } in operations {
            if let Some(right) = right_for(action) {
                self.allow(right, stream)?;
            }
            if let Some(group) = group_changed_by(action) {
                self.allow_group(group.as_str())?;
            }
        }
        Ok(())
    }

    /// Submits a request. A tombstone for a whole topic must go to the partition that has its key.
    /// If the leader refuses with `PARTITIONED`, this finds those partitions and asks again.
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
                // Boxed, because this case is rare and would make the future of every append
                // larger.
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

    /// Carries out an atomic request, and returns what became of its appends and trims.
    pub(crate) async fn append(
        &self,
        submission: Submission,
        taken: Reservation,
        begun: Instant,
    ) -> Result<v1::AppendResponse, ApiError> {
        let summary = |operation: &Operation| AskedOperation {
            stream: operation.stream.clone(),
            is_trim: matches!(operation.action, Action::Trim(_)),
            count: operation.records().len() as u64,
        };
        let asked: Vec<_> = submission.request.operations().iter().map(summary).collect();
        let done = self.propose(submission, taken, begun).await?;

        let mut appends = Vec::new();
        let mut trims = Vec::new();
        let results = Placed::from_results(&done.results, asked.len()).expect("they were counted");
        for (AskedOperation { stream, is_trim, count }, placed) in asked.into_iter().zip(results) {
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
}

/// Checks that the answer to `count` operations has their results.
///
/// A leader answers a plain request as the service `Log` does, which knows no streams. So such an
/// answer gets its result here, and such a refusal the name of its stream.
fn complete_answer(
    answer: Result<Submitted, ApiError>,
    count: usize,
    is_plain: bool,
) -> Result<Submitted, ApiError> {
    match answer {
        // Each operation has one number, or each has two: see `Placed::from_results`.
        Ok(done) if [count, 2 * count].contains(&done.results.len()) => Ok(done),
        Ok(done) if is_plain => Ok(Submitted { results: vec![done.first_seq], ..done }),
        Ok(_) => Err(ApiError::new(Reason::Internal, "the leader's answer lacks a result")),
        Err(error) => {
            let is_about_stream =
                matches!(error.reason, Reason::Conflict | Reason::Future | Reason::TooLarge);
            if is_plain && is_about_stream {
                return Err(of_stream(&Name::default_stream(), error));
            }
            Err(error)
        }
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

pub(crate) fn trim_of(to: TrimTo) -> v1::Trim {
    match to {
        TrimTo::Before(seq) => v1::Trim::Before(seq),
        TrimTo::Keep(count) => v1::Trim::Keep(count),
        TrimTo::OlderThan(age) => v1::Trim::OlderThanMs(millis(age)),
    }
}
