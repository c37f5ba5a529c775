//! Carries out a submit: appends the records on this node or forwards them to the leader, and
//! retries until the submit is answered or its deadline passes.
//!
//! An attempt with an unknown outcome may be repeated, because every attempt has the same request
//! name, and the log recognises it. But once the outcome of one attempt is unknown, a later refusal
//! does not prove that nothing was appended. The result is then unknown, too.
//!
//! The three loops, from the outside: `run` gives the request a name if it has none, `run_named`
//! also waits for every member if the client wants that, and `repeat` makes the attempts. A name is
//! a client's key, or a number in a *session*, which the log remembers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tercet_client::v1::Trim;
use tercet_client::{ApiError, Outcome, Reason, random_u64};
use tercet_kafka::Failure;
use tercet_replica::{
    self as replica, MemberRequest, Numbered, Request, RequestName, SubmitError, Submitted,
    session_id,
};
use tercet_streams::Operation;
use tokio::sync::{oneshot, watch};

use crate::budget::Reservation;
use crate::command::{Answered, DriverCommand, NodeProgress, Submission, SubmitMemory, stopping};
use crate::metrics::SubmitStage;
use crate::security::random_u128;
use crate::service::NodeHandle;
use crate::service::handle::{LEAST_TIME, wait_for};

/// How long to wait before the next attempt if the node's progress does not change.
const PAUSE: Duration = Duration::from_millis(20);
/// How long a change of a member waits for voters that the leader does not hear. A new leader has
/// not heard all of them yet, and the removal of a leader always goes to a new one.
const HEAR_VOTERS: Duration = Duration::from_secs(1);

/// Carries out a submit that arrived at `begun`. A submit without a name gets a number in a session
/// of this node. `taken` is the budget of its records, which is released as soon as they are
/// committed.
pub(crate) async fn run(
    node: &NodeHandle,
    mut submit: Submission,
    begun: Instant,
    taken: &mut Option<Reservation>,
) -> Result<Submitted, ApiError> {
    let needs_name =
        submit.request.name == RequestName::None && !submit.request.operations().is_empty();
    if !needs_name {
        let mut maybe_appended = false;
        return run_named(node, &mut submit, begun, taken, &mut maybe_appended).await;
    }
    // Requests that wait for every member have sessions of their own.
    let sessions = &node.sessions()[usize::from(submit.request.wait_all)];
    loop {
        let open = async || Box::pin(open_session(node, submit.deadline)).await;
        let numbered = match sessions.next(open).await {
            // Full disks may refuse a session, and still take a deletion.
            Err(error) if error.reason == Reason::DiskFull => {
                submit.request.name = random_name();
                let mut maybe_appended = false;
                return Box::pin(run_named(node, &mut submit, begun, taken, &mut maybe_appended))
                    .await;
            }
            numbered => numbered?,
        };
        submit.request.name = RequestName::Session(Numbered {
            session: numbered.session(),
            number: numbered.number(),
            answered_below: numbered.answered_below(),
        });
        let mut maybe_appended = false;
        match run_named(node, &mut submit, begun, taken, &mut maybe_appended).await {
            // The log has forgotten the session, because this node did not use it for long. Open
            // another one.
            Err(error) if error.reason == Reason::KeyExpired && !maybe_appended => {
                sessions.forget(&numbered);
            }
            result => return result,
        }
    }
}

fn random_name() -> RequestName {
    RequestName::Key(format!("{:032x}", random_u128()).into())
}

/// Carries out a submit that has a name. Sets `maybe_appended` if an attempt may have appended the
/// records.
///
/// With `wait_all` it takes two rounds: one commits the records, and one waits for every member.
async fn run_named(
    node: &NodeHandle,
    submit: &mut Submission,
    begun: Instant,
    taken: &mut Option<Reservation>,
    maybe_appended: &mut bool,
) -> Result<Submitted, ApiError> {
    let wait_all = std::mem::take(&mut submit.request.wait_all);
    let committed = repeat(node, submit, begun, maybe_appended).await;
    submit.request.wait_all = wait_all;
    let committed = committed?;
    // Committed records are not in flight any more, even if the client waits for every member. So
    // they are freed, and the second round only recalls the request by its name.
    if !submit.request.operations().is_empty() {
        submit.request.command = replica::Command::Recall;
    }
    drop(taken.take());
    if !wait_all {
        return Ok(committed);
    }
    *maybe_appended = true;
    // Boxed, because this case is rare and would make the future of every submit larger.
    match Box::pin(repeat(node, submit, Instant::now(), maybe_appended)).await {
        Ok(on_all) => {
            Ok(Submitted { duplicate: committed.duplicate, results: committed.results, ..on_all })
        }
        // The records are appended, whatever went wrong after that.
        Err(error) => Err(error.with_outcome(Outcome::Unknown)),
    }
}

/// Hands a request to this node's driver at once, which gets them in the order of the calls. It is
/// neither forwarded nor repeated.
pub(crate) fn hand_over(
    node: &NodeHandle,
    request: Request,
    memory: Option<Arc<SubmitMemory>>,
) -> InFlight {
    let (reply, answer) = oneshot::channel();
    let handed_over = Instant::now();
    // If the driver has ended, the channel of the answer says so.
    let _ = node.commands.send(DriverCommand::SubmitHere { request, memory, handed_over, reply });
    InFlight(answer)
}

/// Like [`hand_over`], but for a client of the API. Returns the wait for the answer.
pub(crate) fn begin_here(
    node: &NodeHandle,
    request: Request,
    deadline: Instant,
) -> impl Future<Output = Result<Submitted, ApiError>> + use<> {
    let request = Request { client: node.client.clone(), ..request };
    let submit = |reply| DriverCommand::Submit { request, handed_over: Instant::now(), reply };
    let answer = node.check_generation().and_then(|()| node.send(submit));
    async move { wait_for(answer?, deadline).await?.result }
}

/// A request that the driver has got.
pub(crate) struct InFlight(oneshot::Receiver<Result<Submitted, Failure>>);

impl InFlight {
    pub(crate) async fn outcome(self, deadline: Instant) -> Result<Submitted, Failure> {
        match tokio::time::timeout_at(deadline.into(), self.0).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(Failure::Refused {
                why: SubmitError::LeadershipLost,
                message: stopping().message,
            }),
            Err(_) => Err(Failure::TimedOut),
        }
    }
}

/// Opens a session of the log and returns its id.
pub(crate) async fn open_session(node: &NodeHandle, deadline: Instant) -> Result<u128, ApiError> {
    let nonce = random_u64();
    let submit = Submission::new(Request::new(replica::Command::OpenSession { nonce }), deadline);
    let mut maybe_appended = false;
    match repeat(node, &submit, Instant::now(), &mut maybe_appended).await {
        Ok(done) => Ok(session_id(nonce, done.index)),
        // The session may have been opened, but no record was submitted.
        Err(error) => Err(error.with_outcome(Outcome::NotAppended)),
    }
}

/// Trims `default`. The answer has the first record that is left in `first_seq`.
pub(crate) async fn trim(
    node: &NodeHandle,
    what: Trim,
    accepts_loss: bool,
    never_forward: bool,
    deadline: Instant,
) -> Result<Submitted, ApiError> {
    let before = match what {
        Trim::Before(before) => before,
        Trim::Keep(count) => {
            node.read_barrier(deadline).await?;
            node.progress.borrow().next_seq.saturating_sub(count)
        }
        Trim::OlderThanMs(age_ms) => {
            node.read_barrier(deadline).await?;
            let age = Duration::from_millis(age_ms);
            node.ask(deadline, |reply| DriverCommand::FirstSince { age, reply }).await??
        }
    };
    // With a number, the trim can be repeated without a name, and leaders of all releases
    // understand it.
    let trim = Operation { accepts_loss, ..Operation::trim_default(before) };
    let wait_all = false;
    let submit = Submission::of([trim], RequestName::None, deadline).with(wait_all, never_forward);
    let mut maybe_appended = false;
    match repeat(node, &submit, Instant::now(), &mut maybe_appended).await {
        Err(mut error) if error.reason == Reason::Conflict => {
            error.reason = Reason::Future;
            Err(error)
        }
        result => result,
    }
}

/// Changes a member. Waits while another change is pending.
pub(crate) async fn change_member(
    node: &NodeHandle,
    request: MemberRequest,
    deadline: Instant,
) -> Result<(), ApiError> {
    let removes = matches!(request, MemberRequest::Remove { .. });
    let submit = Submission::new(Request::new(replica::Command::Member(request)), deadline);
    let mut maybe_done = false;
    let mut unheard_since = None;
    loop {
        let Err(error) = repeat(node, &submit, Instant::now(), &mut maybe_done).await else {
            return Ok(());
        };
        if error.reason == Reason::NotAMember && removes && maybe_done {
            // An earlier attempt has removed the member.
            return Ok(());
        }
        let is_temporary = if error.reason == Reason::NoQuorumAfter {
            let since = unheard_since.get_or_insert_with(Instant::now);
            since.elapsed() < HEAR_VOTERS
        } else {
            error.reason == Reason::ChangePending
        };
        if !is_temporary || Instant::now() + PAUSE + LEAST_TIME >= deadline {
            return Err(error);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Tries a submit again and again until an attempt is answered or the deadline passes.
///
/// `maybe_appended` stays false only while every attempt has certainly appended nothing. Once it is
/// true, the outcome of each error is unknown.
async fn repeat(
    node: &NodeHandle,
    submit: &Submission,
    begun: Instant,
    maybe_appended: &mut bool,
) -> Result<Submitted, ApiError> {
    let mut handed_over = begun;
    // It subscribes only after a failed attempt, because most submits succeed at the first one.
    let mut changes: Option<watch::Receiver<NodeProgress>> = None;
    let mut last_error = loop {
        let leader = match &mut changes {
            Some(progress) => progress.borrow_and_update().leader,
            None => node.progress.borrow().leader,
        };
        let error = match attempt(node, submit, leader, handed_over).await {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        // An attempt that fails with `KEY_EXPIRED` appended nothing. Only an earlier one may have.
        if error.outcome == Outcome::Unknown && error.reason != Reason::KeyExpired {
            *maybe_appended = true;
        }
        if !may_retry(node, submit, error.reason) {
            break error;
        }

        // The next attempt is likely to succeed only after a change of the leader, the term or the
        // log. The first wait ends at once, because a new receiver has not seen any value yet.
        let progress = changes.get_or_insert_with(|| node.progress());
        let until = submit.deadline.min(Instant::now() + PAUSE);
        let _ = tokio::time::timeout_at(until.into(), progress.changed()).await;
        handed_over = Instant::now();
        if handed_over + LEAST_TIME >= submit.deadline {
            break error;
        }
    };
    if *maybe_appended {
        last_error.outcome = Outcome::Unknown;
    }
    Err(last_error)
}

/// Gives a submit to the driver once, to append it here or to forward it to `leader`.
async fn attempt(
    node: &NodeHandle,
    submit: &Submission,
    leader: Option<u8>,
    handed_over: Instant,
) -> Result<Submitted, ApiError> {
    // The node may have joined another generation while this request waited.
    node.check_generation()?;
    let deadline = submit.deadline;
    let request = Request { client: node.client.clone(), ..submit.request.clone() };
    let command = |reply| match leader {
        Some(to) if to != node.id && !submit.never_forward => {
            DriverCommand::Forward { to, request, deadline, reply }
        }
        Some(_) | None => DriverCommand::Submit { request, handed_over, reply },
    };
    let answered: Answered = node.ask(deadline, command).await?;
    if let Some(at) = answered.at {
        node.metrics.observe_stage(SubmitStage::Answer, at.elapsed());
    }
    answered.result
}

/// Returns whether another attempt may succeed where one has failed for this reason.
///
/// A retry with `expect_next` is safe, too. The log recognises the request's name before it checks
/// the condition, so a success does not turn into a conflict.
fn may_retry(node: &NodeHandle, submit: &Submission, reason: Reason) -> bool {
    let must_wait = matches!(reason, Reason::NoLeader | Reason::Quarantined);
    let has_leader_moved = matches!(reason, Reason::LeadershipLost | Reason::NotLeader);
    // A caller that declines forwarding looks for the next leader itself.
    let is_temporary = must_wait || (has_leader_moved && !submit.never_forward);
    is_temporary && !node.progress.borrow().stopping && node.condition.borrow().fenced.is_none()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::sync::mpsc;
    use tokio::task::JoinSet;

    use super::*;
    use crate::command::Submit;

    /// Returns a node whose driver answers at once that no leader is known.
    fn without_a_leader() -> (NodeHandle, watch::Sender<NodeProgress>) {
        let (commands, mut inbox) = mpsc::unbounded_channel();
        let progress = watch::Sender::new(NodeProgress::default());
        tokio::spawn(async move {
            let refusal = || ApiError::new(Reason::NoLeader, "no leader");
            while let Some(command) = inbox.recv().await {
                if let DriverCommand::Submit { reply, .. } = command {
                    let _ = reply.send(Err(refusal()).into());
                } else if let DriverCommand::Barrier { reply } = command {
                    let _ = reply.send(Err(refusal()));
                }
            }
        });
        (NodeHandle::of_stand_in(commands, progress.subscribe()), progress)
    }

    /// How many requests are made. Their deadlines are spread evenly over several pauses.
    const REQUESTS: u32 = 400;

    fn deadlines() -> impl Iterator<Item = Instant> {
        let begun = Instant::now() + Duration::from_millis(50);
        (0..REQUESTS).map(move |at| begun + 5 * PAUSE * at / REQUESTS)
    }

    #[tokio::test]
    async fn a_submit_that_was_only_refused_says_that_nothing_was_appended() {
        let (node, _progress) = without_a_leader();
        let mut submits = JoinSet::new();
        for deadline in deadlines() {
            let submit = Submit {
                records: vec![Bytes::from_static(b"1")],
                request: Some(1.into()),
                expect_next: None,
                wait_all: false,
                never_forward: false,
                deadline,
            };
            let node = node.clone();
            submits.spawn(async move { node.submit(submit).await });
        }
        while let Some(ended) = submits.join_next().await {
            let error = ended.expect("no panic").expect_err("nobody leads");
            assert_eq!((error.reason, error.outcome), (Reason::NoLeader, Outcome::NotAppended));
        }
    }

    #[tokio::test]
    async fn a_read_that_was_only_refused_says_why() {
        let (node, _progress) = without_a_leader();
        let mut reads = JoinSet::new();
        for deadline in deadlines() {
            let node = node.clone();
            reads.spawn(async move { node.read_barrier(deadline).await });
        }
        while let Some(ended) = reads.join_next().await {
            let error = ended.expect("no panic").expect_err("nobody leads");
            assert_eq!(error.reason, Reason::NoLeader);
        }
    }
}
