//! The attempts of a request: which node is next, when to give up, and what is known then.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tonic::{Code, Request, Response, Status};

use crate::access::NotOfCluster;
use crate::client::{Client, Node};
use crate::error::{ApiError, Outcome, Reason};
use crate::status::from_status;
use crate::v1;

/// The first and the longest pause between two attempts.
pub(crate) const PAUSE: (Duration, Duration) =
    (Duration::from_millis(2), Duration::from_millis(100));
/// The time limit for an attempt. A node that is paused or cut off must not hold up its clients. The limit doubles
/// when it was too short at all addresses, because the request itself may be slow.
const ATTEMPT: Duration = Duration::from_millis(1500);

/// The time that a node gets to answer after its own time limit has passed.
const PATIENCE: Duration = Duration::from_millis(200);
/// The minimum time before the deadline at which another attempt may begin. A certain refusal is
/// better than a last attempt with an unknown outcome.
const LEAST_TIME: Duration = Duration::from_millis(20);

/// The time limit for all attempts of a request that has none of its own.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// The longest time in which the nodes are asked for their cluster, before the first request.
const SURVEY: Duration = Duration::from_millis(500);

/// A type of request that is safe to repeat.
pub(crate) trait Repeatable: Clone {
    /// Whether the request changes the cluster. If an attempt gets no clear answer, the change may
    /// have happened, whatever later attempts say.
    const CHANGES: bool;

    /// Returns whether the request names a record. Another generation has other records there.
    fn has_position(&self) -> bool {
        false
    }
}

impl Repeatable for v1::ReadRequest {
    const CHANGES: bool = false;

    fn has_position(&self) -> bool {
        self.from_seq > 1
    }
}

impl Repeatable for v1::TailRequest {
    const CHANGES: bool = false;
}

/// A session that nobody uses changes nothing for clients.
impl Repeatable for v1::OpenSessionRequest {
    const CHANGES: bool = false;
}

impl Repeatable for v1::TrimRequest {
    const CHANGES: bool = true;

    fn has_position(&self) -> bool {
        matches!(self.what, Some(v1::Trim::Before(_)))
    }
}

impl Repeatable for v1::ChangeMemberRequest {
    const CHANGES: bool = true;
}

impl Repeatable for v1::RevokeRequest {
    const CHANGES: bool = true;
}

impl Client {
    /// Repeats a request until one node succeeds, an error is final, or ten seconds have passed.
    pub(crate) async fn call<R: Repeatable, T, F>(
        &self,
        message: R,
        send: impl Fn(Node, Request<R>) -> F,
    ) -> Result<T, ApiError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_within(TIMEOUT, message, send).await
    }

    /// Does the same as [`Self::call`], with another time limit.
    pub(crate) async fn call_within<R: Repeatable, T, F>(
        &self,
        timeout: Duration,
        message: R,
        send: impl Fn(Node, Request<R>) -> F,
    ) -> Result<T, ApiError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let attempt = |node, left| {
            let mut request = Request::new(message.clone());
            request.set_timeout(left);
            self.pin.add_to(request.metadata_mut(), message.has_position());
            send(node, request)
        };
        let mut maybe_done = false;
        let answer = self.retry((timeout, Duration::ZERO), attempt, &mut maybe_done).await;
        let outcome =
            if R::CHANGES && maybe_done { Outcome::Unknown } else { Outcome::NotAppended };
        answer.map_err(|error| error.with_outcome(outcome))
    }

    /// Checks, once, that all addresses belong to one cluster. It takes at most half of `timeout`.
    pub(crate) async fn check_addresses(&self, timeout: Duration) -> Result<(), ApiError> {
        if self.addresses.len() == 1 || self.surveyed.initialized() {
            return Ok(());
        }
        let survey = || {
            // Most requests go to the first node. The other connections are closed afterwards.
            let others = self.addresses[1..]
                .iter()
                .map(|address| (&*address.name, self.dialer.redial(&address.name).channel));
            let first = (&*self.addresses[0].name, self.addresses[0].node().channel);
            self.pin.survey([first].into_iter().chain(others).collect(), SURVEY.min(timeout / 2))
        };
        // Boxed, because it would make the future of every request larger.
        Box::pin(self.surveyed.get_or_try_init(survey)).await.copied()
    }

    /// Leaves a node: the next request begins at the next address, and this address gets a new connection.
    pub(crate) fn avoid(&self, node: &Node) {
        for (at, address) in self.addresses.iter().enumerate() {
            if address.name == node.address {
                address.leave(node, &self.dialer);
                self.pass_over(at);
            }
        }
    }

    /// Lets the next request begin after this address, unless another request has chosen one meanwhile.
    fn pass_over(&self, at: usize) {
        let next = (at + 1) % self.addresses.len();
        let _ = self.preferred.compare_exchange(at, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Asks one node after the other until one succeeds, an error is final, or the time is up. Each attempt may
    /// take longer by `wait`.
    pub(crate) async fn retry<T, F>(
        &self,
        (timeout, wait): (Duration, Duration),
        call: impl Fn(Node, Duration) -> F,
        maybe_appended: &mut bool,
    ) -> Result<T, ApiError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let deadline = Instant::now() + timeout;
        self.check_addresses(timeout).await?;
        let (mut pause, mut foreign) = (PAUSE.0, 0);
        let count = self.addresses.len();
        let mut at = self.preferred.load(Ordering::Relaxed);
        // The number of attempts in a row whose time has run out.
        let mut overdue = 0;
        let mut is_behind_transaction = false;
        // The answer to the previous attempt, if that node knew no leader.
        let mut no_leader: Option<ApiError> = None;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let limit = attempt_limit(overdue / count);
            let has_all_time = is_behind_transaction || left <= limit;
            let attempt = wait + if has_all_time { left } else { limit };
            let node = self.addresses[at].node();
            // The node reaches its time limit first and reports whether it appended anything. Only
            // a node that is paused or cut off does not answer at all.
            let patience = attempt + PATIENCE;
            let answer = tokio::time::timeout(patience, call(node.clone(), attempt)).await;
            let is_untrusted =
                matches!(&answer, Ok(Err(status)) if cause::<NotOfCluster>(status).is_some());
            let is_silent =
                answer.as_ref().map_or(true, |answer| answer.as_ref().is_err_and(is_timeout));
            let is_reached = matches!(&answer, Ok(Err(status)) if !is_unreached(status));
            let error = match answer {
                Ok(Ok(response)) => {
                    self.preferred.store(at, Ordering::Relaxed);
                    self.pin.note(response.metadata());
                    return Ok(response.into_inner());
                }
                Ok(Err(status)) if !is_silent => {
                    let mut error = from_status(&status);
                    if let Some(why) = cause::<NotOfCluster>(&status) {
                        error = ApiError::new(Reason::Unauthenticated, why.to_string());
                    } else if is_unreached(&status) {
                        error.reason = Reason::NoLeader;
                        error.outcome = Outcome::NotAppended;
                        error.message =
                            format!("{} cannot be reached: {}", node.address, plain(&status));
                    } else if status.code() == Code::Unimplemented {
                        error = unknown_call(&node);
                    } else if is_broken(&status) {
                        error.message = format!(
                            "{} gave no answer in gRPC: {}. If its node runs, check that this is \
                             the client port, and not that of Kafka or of the peers",
                            node.address,
                            plain(&status)
                        );
                    }
                    error
                }
                _ => {
                    let why = format!("{} did not answer in time", node.address);
                    ApiError::new(Reason::Deadline, why)
                }
            };
            overdue = if error.reason == Reason::Deadline { overdue + 1 } else { 0 };
            // This also comes after the last attempt, for the sake of the next request.
            if is_of_node(&error) {
                self.avoid(&node);
            }
            // An attempt that fails because the session expired has appended nothing.
            *maybe_appended |=
                error.outcome == Outcome::Unknown && error.reason != Reason::KeyExpired;
            let is_over = Instant::now() + pause + LEAST_TIME >= deadline;
            // A node without a leader waits for one until just before the limit, so its refusal can be late.
            if is_over
                && is_silent
                && let Some(refusal) = no_leader
            {
                return Err(refusal.with_outcome(error.outcome));
            }
            no_leader = (is_reached && error.reason == Reason::NoLeader).then(|| error.clone());
            // This node is alive, and each new attempt would also wait for the transactions that began since.
            is_behind_transaction = error.is_behind_transaction();
            if is_behind_transaction {
                if has_all_time || is_over {
                    return Err(error);
                }
                continue;
            }
            // Another address may still lead to the right cluster, a newer program or a valid certificate.
            let is_foreign = is_untrusted
                || matches!(error.reason, Reason::WrongCluster | Reason::UpgradeNeeded);
            foreign += usize::from(is_foreign);
            let retryable = error.is_retryable()
                || error.reason == Reason::Deadline
                || is_foreign && foreign < count;
            if !retryable || is_over {
                return Err(error);
            }
            // Continue with the leader that the node named, or else with the next node.
            let hinted = error.leader.as_deref();
            let next = hinted.and_then(|hint| self.addresses().position(|address| address == hint));
            at = next.filter(|next| *next != at).unwrap_or((at + 1) % count);
            tokio::time::sleep(jittered(pause)).await;
            // On a busy machine, the pause may have been much longer.
            if Instant::now() + LEAST_TIME >= deadline {
                return Err(error);
            }
            pause = (pause * 2).min(PAUSE.1);
        }
    }
}

/// Returns the time limit for an attempt, after so many rounds of all addresses in which it was too short.
fn attempt_limit(rounds: usize) -> Duration {
    ATTEMPT * (1 << rounds.min(16))
}

/// Returns whether an error may be that of one node, so that another one could serve the request.
pub(crate) fn is_of_node(error: &ApiError) -> bool {
    let is_late = error.reason == Reason::Deadline && !error.is_behind_transaction();
    is_late
        || matches!(
            error.reason,
            Reason::NoLeader
                | Reason::NotLeader
                | Reason::LeadershipLost
                | Reason::Quarantined
                | Reason::Repairing
        )
}

/// Returns the error for a node that lacks the call, and so has done nothing.
fn unknown_call(node: &Node) -> ApiError {
    let why = format!(
        "the program at {} does not know this request: it is older than this client, so install the \
         new one on all nodes",
        node.address
    );
    ApiError::new(Reason::UpgradeNeeded, why)
}

/// Returns whether no connection was made, so that the request cannot have reached the node.
fn is_unreached(status: &Status) -> bool {
    let is_refused = |error: &std::io::Error| error.kind() == std::io::ErrorKind::ConnectionRefused;
    cause::<tonic::ConnectError>(status).is_some() || cause(status).is_some_and(is_refused)
}

/// Returns whether the client's own timer has ended the attempt: that of the request, or that of a ping.
fn is_timeout(status: &Status) -> bool {
    cause::<tonic::TimeoutExpired>(status).is_some()
        || cause(status).is_some_and(hyper::Error::is_timeout)
}

/// Returns whether the connection broke, or the answer is not gRPC. A node's own errors have details.
fn is_broken(status: &Status) -> bool {
    cause::<tonic::transport::Error>(status).is_some()
        || status.code() == Code::Internal && status.details().is_empty()
}

/// Returns the first cause of this type.
pub(crate) fn cause<E: std::error::Error + 'static>(status: &Status) -> Option<&E> {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if let Some(found) = error.downcast_ref() {
            return Some(found);
        }
        source = error.source();
    }
    None
}

/// Returns the innermost cause of an error, such as "connection refused" instead of "transport
/// error".
pub(crate) fn plain(status: &Status) -> String {
    let mut innermost = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        innermost = error.to_string();
        source = error.source();
    }
    innermost
}

/// Returns a random number. It is not suitable for cryptography.
pub fn random_u64() -> u64 {
    // The operating system provides the keys of the first hash state, and each further state has
    // others.
    RandomState::new().hash_one(0)
}

/// Returns a random time between half of the pause and all of it, so that clients do not retry at
/// the same time.
pub(crate) fn jittered(pause: Duration) -> Duration {
    let percent = u32::try_from(random_u64() % 50).expect("below 50");
    pause / 2 + pause * percent / 100
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicU64;

    use super::*;
    use crate::status::to_status;

    /// The first attempt gets no clear answer, and the second a refusal.
    async fn outcome_of(message: impl Repeatable, first: Reason) -> Outcome {
        let (client, attempts) = (Client::new(["127.0.0.1:1"]).unwrap(), AtomicU64::new(0));
        let refuse = |_, _| {
            let is_first = attempts.fetch_add(1, Ordering::Relaxed) == 0;
            let error = ApiError::new(if is_first { first } else { Reason::Forbidden }, "no");
            std::future::ready(Err::<Response<()>, _>(to_status(&error)))
        };
        client.call(message, refuse).await.unwrap_err().outcome
    }

    #[tokio::test]
    async fn a_change_that_may_have_happened_is_never_reported_as_refused() {
        for (first, outcome) in [
            (Reason::LeadershipLost, Outcome::Unknown),
            (Reason::Deadline, Outcome::Unknown),
            (Reason::NoLeader, Outcome::NotAppended),
        ] {
            assert_eq!(outcome_of(v1::TrimRequest::default(), first).await, outcome);
            assert_eq!(outcome_of(v1::ChangeMemberRequest::default(), first).await, outcome);
            assert_eq!(outcome_of(v1::RevokeRequest::default(), first).await, outcome);
            assert_eq!(outcome_of(v1::ReadRequest::default(), first).await, Outcome::NotAppended);
        }
    }

    #[tokio::test]
    async fn only_an_error_of_one_node_ends_its_connection() {
        for (reason, is_left) in [
            (Reason::NoLeader, true),
            (Reason::NotLeader, true),
            (Reason::Deadline, true),
            (Reason::Quarantined, true),
            (Reason::Overloaded, false),
            (Reason::Conflict, false),
        ] {
            let client = Client::new(["127.0.0.1:1"]).unwrap();
            let first = client.addresses[0].node();
            let refuse = |_, _| {
                std::future::ready(Err::<Response<()>, _>(to_status(&ApiError::new(reason, "no"))))
            };
            // There is time for one attempt.
            client.retry((LEAST_TIME, Duration::ZERO), refuse, &mut false).await.unwrap_err();
            let is_kept = Arc::ptr_eq(&first.pipelines, &client.addresses[0].node().pipelines);
            assert_eq!(!is_kept, is_left, "{reason}");
        }
    }

    #[tokio::test]
    async fn a_slow_request_gets_longer_attempts() {
        let client = Client::new(["127.0.0.1:1"]).unwrap();
        let limits = std::sync::Mutex::new(Vec::new());
        let answer = |_, limit: Duration| {
            limits.lock().unwrap().push(limit);
            let late = to_status(&ApiError::new(Reason::Deadline, "late"));
            std::future::ready(if limit > 3 * ATTEMPT { Ok(Response::new(())) } else { Err(late) })
        };
        client.retry((Duration::from_mins(5), Duration::ZERO), answer, &mut false).await.unwrap();
        assert_eq!(*limits.lock().unwrap(), [ATTEMPT, 2 * ATTEMPT, 4 * ATTEMPT]);
    }

    #[tokio::test]
    async fn a_last_attempt_that_times_out_does_not_hide_that_nobody_leads() {
        let client = Client::new(["127.0.0.1:1"]).unwrap();
        let attempts = AtomicU64::new(0);
        let answer = |_, left| {
            let is_first = attempts.fetch_add(1, Ordering::Relaxed) == 0;
            async move {
                if is_first {
                    return Err(to_status(&ApiError::new(Reason::NoLeader, "nobody leads")));
                }
                tokio::time::sleep(left).await;
                Err::<Response<()>, _>(Status::from_error(Box::new(tonic::TimeoutExpired(()))))
            }
        };
        let limits = (Duration::from_secs(1), Duration::ZERO);
        let error = client.retry(limits, answer, &mut false).await.unwrap_err();
        assert_eq!((error.reason, &*error.message), (Reason::NoLeader, "nobody leads"));
        // The last attempt may have arrived.
        assert_eq!(error.outcome, Outcome::Unknown);
    }

    #[tokio::test]
    async fn a_port_of_another_protocol_is_named() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                connection.readable().await.unwrap();
            }
        });
        let client = Client::new([&address]).unwrap();
        let ask = |node: Node, _| async move {
            crate::connection::log_client(&node.channel).submit(v1::SubmitRequest::default()).await
        };
        let error = client
            .retry((Duration::from_millis(200), Duration::ZERO), ask, &mut false)
            .await
            .unwrap_err();
        assert!(error.message.starts_with(&address), "{error}");
    }

    #[tokio::test]
    async fn a_node_that_answers_no_ping_is_not_taken_for_another_protocol() {
        // The system accepts connections for it, as for a node that is paused.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let soon = Duration::from_millis(20);
        let ping = |endpoint: tonic::transport::Endpoint| {
            endpoint.http2_keep_alive_interval(soon).keep_alive_timeout(soon)
        };
        let channel = crate::Channel::new(&address, None, ping).unwrap();
        let mut log = crate::connection::log_client(&channel);
        let status = log.submit(v1::SubmitRequest::default()).await.unwrap_err();
        assert!(is_timeout(&status), "{status:?}");
    }

    #[tokio::test]
    async fn no_attempt_begins_just_before_the_deadline() {
        let client = Arc::new(Client::new(["127.0.0.1:1", "127.0.0.1:2"]).unwrap());
        let mut requests = tokio::task::JoinSet::new();
        // The deadlines are spread over all parts of a pause.
        for timeout in (30_000..70_000).step_by(200).map(Duration::from_micros) {
            let client = Arc::clone(&client);
            requests.spawn(async move {
                let least = AtomicU64::new(u64::MAX);
                let refuse = |_, left: Duration| {
                    let left = u64::try_from(left.as_micros()).expect("below a second");
                    least.fetch_min(left, Ordering::Relaxed);
                    let refusal = to_status(&ApiError::new(Reason::NoLeader, "no leader"));
                    std::future::ready(Err::<Response<()>, _>(refusal))
                };
                let error =
                    client.retry((timeout, Duration::ZERO), refuse, &mut false).await.unwrap_err();
                assert_eq!(error.reason, Reason::NoLeader);
                Duration::from_micros(least.into_inner())
            });
        }
        let least = requests.join_all().await;
        let late = least.iter().filter(|left| **left < LEAST_TIME / 2).count();
        // A busy machine may wake some of the tasks late.
        assert!(late < 10, "{late} of {} began so late: {least:?}", least.len());
    }
}
