//! The requests of operators: revoke, trim, change a member, transfer leadership, upgrade. Each
//! is an audit event, such as `"ann" asks to remove n3`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tercet_client::v1::change_member_request::Change;
use tercet_client::{ApiError, Outcome, Reason, explain, v1};
use tercet_raft::NodeId;
use tercet_replica::{ADDRESS_BYTES_MAX, MemberRequest, Request};
use tercet_streams::ClientName;

use crate::command::{DriverCommand, Submission, invalid};
use crate::config::is_peer_address;
use crate::service::NodeHandle;
use crate::service::handle::LEAST_TIME;
use crate::service::write::submit;

/// The pause between two looks at what the members have announced.
const PAUSE: Duration = Duration::from_millis(20);
/// How long a request waits for members that the leader does not hear. A new leader has not heard
/// all.
const HEAR_MEMBERS: Duration = Duration::from_secs(1);

impl NodeHandle {
    /// Carries out the request of an operator. It is an audit event before it begins, so that a
    /// client cannot hide it by hanging up. Its failure is another.
    pub(crate) async fn operate<T>(
        &self,
        what: String,
        request: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        self.audit_request(&what);
        let result = request.await;
        if let Err(error) = &result {
            self.audit_failure(&what, &error.message);
        }
        result
    }

    pub(crate) fn audit_request(&self, what: &str) {
        self.audit(&self.client, format!("{} asks to {what}", self.who()));
    }

    pub(crate) fn audit_failure(&self, what: &str, why: &dyn std::fmt::Display) {
        self.audit(&self.client, format!("{} failed to {what}: {why}", self.who()));
    }

    fn who(&self) -> String {
        match self.client.as_str() {
            "" if self.guard.trust().clients.has_tls() => "a client without TLS".to_owned(),
            "" => "a client".to_owned(),
            name => format!("\"{name}\""),
        }
    }

    /// Revokes the name of a client on all nodes, for good. The call can be repeated.
    ///
    /// # Errors
    /// `NO_LEADER`, `LEADERSHIP_LOST` or `DEADLINE` if no leader did it in time.
    pub async fn revoke(&self, name: ClientName, deadline: Instant) -> Result<(), ApiError> {
        let what = format!("revoke \"{name}\"");
        let revoke = Submission::new(Request::new(tercet_replica::Command::Revoke(name)), deadline);
        self.operate(what, submit::run(self, revoke, Instant::now(), &mut None)).await.map(drop)
    }

    /// Trims the log: removes the oldest records on all nodes. Returns the sequence number of the
    /// first record that is left. The call can be repeated.
    ///
    /// # Errors
    /// - `FUTURE` if the log is to begin after the next sequence number.
    /// - `STILL_NEEDED` if a queue has not finished those records.
    /// - `OVERLOADED` while a part of the leader's log is corrupt, or if it has to remember too
    ///   many requests of the last ten minutes: try again later.
    /// - `NO_LEADER`, `LEADERSHIP_LOST` or `DEADLINE` if no leader did it in time.
    pub async fn trim(&self, what: v1::Trim, deadline: Instant) -> Result<u64, ApiError> {
        let accepts_loss = false;
        self.trim_with(what, accepts_loss, deadline).await
    }

    /// Does the same. With `accepts_loss`, it also removes unfinished jobs.
    pub(crate) async fn trim_with(
        &self,
        what: v1::Trim,
        accepts_loss: bool,
        deadline: Instant,
    ) -> Result<u64, ApiError> {
        let never_forward = false;
        let trim = submit::trim(self, what, accepts_loss, never_forward, deadline);
        let audited = format!("delete {}{}", which_records(what), loss_text(accepts_loss));
        Ok(self.operate(audited, trim).await?.first_seq)
    }

    /// Changes a member. The call returns when the change is committed. It can be repeated, and
    /// succeeds if the member is as requested already.
    ///
    /// # Errors
    /// [`ApiError::reason`] says why the members were not changed. With `DEADLINE` or
    /// `LEADERSHIP_LOST` they may change later.
    pub async fn change_member(
        &self,
        request: MemberRequest,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let what = match &request {
            MemberRequest::Add { node, address, .. } => format!("add {node} at {address}"),
            MemberRequest::Replace { node, address, .. } => format!("replace {node} by {address}"),
            MemberRequest::Move { node, address } => format!("move {node} to {address}"),
            MemberRequest::Remove { node } => format!("remove {node}"),
        };
        self.operate(what, submit::change_member(self, request, deadline)).await
    }

    /// Transfers leadership to `to`, or to the most up-to-date peer, and returns the new leader's
    /// slot.
    ///
    /// # Errors
    /// - `NO_LEADER` if none is known; `NOT_LEADER`, with the leader's address, if the request
    ///   cannot be passed on to it.
    /// - `INVALID` if `to` is not a peer or is quarantined.
    /// - `OVERLOADED` if another transfer is running.
    /// - `DEADLINE` if the target did not take over in time.
    pub async fn transfer(&self, to: Option<u8>) -> Result<u8, ApiError> {
        let deadline = Instant::now() + Duration::from_secs(10);
        let command = |reply| DriverCommand::Transfer { client: self.client.clone(), to, reply };
        let transfer = async { self.ask(deadline, command).await? };
        let target = to.map_or("another node".to_owned(), |to| format!("n{to}"));
        self.operate(format!("transfer leadership to {target}"), transfer).await
    }

    /// Lets the driver carry out an action of the lab.
    #[cfg(feature = "lab")]
    pub(crate) async fn interfere(&self, action: crate::lab::LabAction) -> Result<(), ApiError> {
        if self.lab.is_none() {
            return Err(invalid("this node runs without --lab"));
        }
        let what = format!("use the lab: {action:?}");
        let deadline = Instant::now() + crate::lab::TIMEOUT;
        let done = self.ask(deadline, |reply| DriverCommand::Interfere { action, reply });
        // A cluster for teaching has no tokens, and its nodes say themselves what the lab does. So
        // it needs no audit event.
        if !self.guard.trust().clients.has_tls() {
            return done.await?;
        }
        self.operate(what, async { done.await? }).await
    }

    /// Raises the version of the cluster to the newest one that this program speaks, if this node
    /// leads. Returns when every member has stored it. The call can be repeated.
    ///
    /// # Errors
    /// - `NOT_LEADER`, with the leader's address, or `NO_LEADER`.
    /// - `UPGRADE_BLOCKED` if a member is down or runs an older program. Nothing has changed.
    /// - `DEADLINE` if the version is raised, and a member has not confirmed it in time.
    pub async fn upgrade(&self, deadline: Instant) -> Result<v1::UpgradeResponse, ApiError> {
        self.operate("raise the version of the cluster".to_owned(), upgrade(self, deadline)).await
    }
}

/// Asks the driver to raise the version, again and again, until all members have confirmed it.
async fn upgrade(node: &NodeHandle, deadline: Instant) -> Result<v1::UpgradeResponse, ApiError> {
    let begun = Instant::now();
    // Whether this call has raised it, and not an earlier one.
    let mut raised = false;
    loop {
        let answer = node.ask(deadline, |reply| DriverCommand::Upgrade { reply }).await?;
        let has_time = Instant::now() + PAUSE + LEAST_TIME < deadline;
        match answer {
            Ok(upgrade) => {
                raised |= upgrade.is_raised;
                // A repetition does not wait for a member that has gone down since.
                if upgrade.awaited.is_empty() || !raised {
                    return Ok(v1::UpgradeResponse { cluster_version: upgrade.version, raised });
                }
                if !has_time {
                    let names: Vec<_> =
                        upgrade.awaited.iter().map(|node| node.to_string()).collect();
                    let why = format!(
                        "the cluster has version {}, but {} did not confirm it: only the new program \
                         can run there",
                        upgrade.version,
                        names.join(", ")
                    );
                    return Err(ApiError::new(Reason::Deadline, why));
                }
            }
            Err(error) if raised => return Err(error.with_outcome(Outcome::Unknown)),
            Err(error) => {
                let may_hear_more = has_time && begun.elapsed() < HEAR_MEMBERS;
                if error.reason != Reason::UpgradeBlocked || !may_hear_more {
                    return Err(error);
                }
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Names the records that a trim removes, for its audit event.
pub(crate) fn which_records(what: v1::Trim) -> String {
    match what {
        v1::Trim::Before(seq) => format!("the records before {seq}"),
        v1::Trim::Keep(count) => format!("all records but {count}"),
        v1::Trim::OlderThanMs(ms) => format!("the records that are older than {} s", ms / 1000),
    }
}

/// Returns the end of the audit event of a trim or a change of limits.
pub(crate) const fn loss_text(accepts_loss: bool) -> &'static str {
    if accepts_loss { ", and accepts the loss of jobs and keys" } else { "" }
}

/// Checks a request to change a member.
pub(crate) fn member_request(wanted: v1::ChangeMemberRequest) -> Result<MemberRequest, ApiError> {
    let v1::ChangeMemberRequest { id, learner: is_learner, even_if_alive, .. } = wanted;
    let node = u8::try_from(id).ok().and_then(NodeId::new);
    let node = node.ok_or_else(|| invalid(format!("slots go from 1 to 63: {id}")))?;
    let change = wanted.change();
    if is_learner && change != Change::Add {
        return Err(invalid("learner goes only with add: a member keeps its kind"));
    }
    if change == Change::Remove {
        return Ok(MemberRequest::Remove { node });
    }
    let address: Arc<str> = wanted.peer_address.as_str().into();
    if address.len() > ADDRESS_BYTES_MAX || !is_peer_address(&address) {
        return Err(invalid(format!(
            "the peer address of n{id} is host:port, such as 10.0.0.4:7201, and not {address:?}"
        )));
    }
    match change {
        Change::Add => Ok(MemberRequest::Add { node, address, is_learner }),
        Change::Replace => Ok(MemberRequest::Replace { node, address, even_if_alive }),
        Change::Move => Ok(MemberRequest::Move { node, address }),
        Change::Remove | Change::Unspecified => {
            Err(invalid("say what to change: add, replace, move or remove".to_owned()))
        }
    }
}

/// Explains this node's view of the cluster in words.
pub(crate) async fn explained(node: &NodeHandle) -> Result<v1::ExplainResponse, ApiError> {
    let report = node.status().await?;
    Ok(explain::explain(&[(format!("n{}", node.id()), Ok(report))]))
}
