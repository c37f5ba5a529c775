//! The Rust client. It finds the leader and repeats a request with the same id until a deadline. If
//! an answer is lost, it never reports that the records were not appended.

use std::collections::BTreeSet;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Status};

use crate::access::{Access, Channel, ClusterUrl, NotOfCluster};
use crate::connection::{SubmitStream, log_client};
use crate::error::{ApiError, Outcome, Reason};
use crate::session::Sessions;
use crate::status::from_status;
use crate::v1;
use crate::v1::cluster_client::ClusterClient;

/// The time limit for opening a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// The first and the longest pause between two attempts.
const PAUSE: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));
/// The time limit for one attempt, if there are other nodes to ask. A node that is paused or cut
/// off must not hold up its clients.
const ATTEMPT: Duration = Duration::from_millis(1500);

/// The time that a node gets to answer after its own time limit has passed.
const PATIENCE: Duration = Duration::from_millis(200);
/// The minimum time before the deadline at which another attempt may begin. A certain refusal is
/// better than a last attempt with an unknown outcome.
const LEAST_TIME: Duration = Duration::from_millis(20);

/// The result of a submit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Submitted {
    /// The sequence number of the first record.
    pub first_seq: u64,
    /// The sequence number of the last record.
    pub last_seq: u64,
    /// Whether an earlier attempt with the same id had already appended the records.
    pub duplicate: bool,
    /// The complete answer of the node.
    pub response: v1::SubmitResponse,
}

/// Options of a submit.
#[derive(Clone, Debug)]
pub struct SubmitOptions {
    /// An id for the request, of 1 to 64 bytes. Another request with the same key, from any
    /// process with the same name in its token, gets the result of the first one. The log remembers
    /// the key for at least ten minutes.
    pub key: Option<String>,
    /// The sequence number that the first record must get. Otherwise nothing is appended.
    pub expect_next: Option<u64>,
    /// Whether to wait until every member has the records on disk, not only a majority.
    pub wait_all: bool,
    /// The time limit for all attempts together.
    pub timeout: Duration,
}

impl Default for SubmitOptions {
    fn default() -> Self {
        Self { key: None, expect_next: None, wait_all: false, timeout: Duration::from_secs(10) }
    }
}

/// A client of one cluster. Clones are cheap and share their connections, which are opened when
/// they are needed.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = tercet_client::Client::new(["127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103"])?;
/// let done = client.submit(["1"]).await?;
/// println!("record {} is on disk on a majority", done.first_seq);
/// for record in client.read(1, 10).await? {
///     println!("{}: {:?}", record.seq, record.value);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Client {
    nodes: Arc<Vec<Node>>,
    access: Option<Arc<Access>>,
    /// The position of the node that answered last.
    preferred: Arc<AtomicUsize>,
    /// One session for requests that wait for a majority, and one for those that wait for every
    /// member. The latter may wait long. In a shared session they would keep the log from
    /// forgetting the answered requests.
    sessions: Arc<[Sessions; 2]>,
}

#[derive(Clone, Debug)]
struct Node {
    address: String,
    channel: Channel,
    submits: SubmitStream,
}

impl Client {
    /// Creates a client of the cluster whose nodes have these client addresses (`host:port`). Some
    /// of the addresses are enough. The client must be used inside a Tokio runtime and connects
    /// when it is first used.
    ///
    /// # Errors
    /// Returns [`Reason::Invalid`] if an address is not valid or if there are no addresses.
    pub fn new<A: AsRef<str>>(addresses: impl IntoIterator<Item = A>) -> Result<Self, ApiError> {
        Self::with_access(addresses, None)
    }

    /// Creates a client of a cluster with a secret. `url` is what `tercet token` prints, which most
    /// programs get in the variable `TERCET_URL`. Otherwise it is as [`Self::new`].
    ///
    /// # Errors
    /// Returns [`Reason::Invalid`] if the text is something else.
    pub fn from_url(url: &str) -> Result<Self, ApiError> {
        let url: ClusterUrl =
            url.parse().map_err(|why: String| ApiError::new(Reason::Invalid, why))?;
        Self::with_access(&url.addresses, Some(&url.access()))
    }

    /// Creates a client that uses these addresses of a cluster, with the access to it if it has
    /// TLS.
    ///
    /// # Errors
    /// Returns [`Reason::Invalid`] if an address is not valid or if there are no addresses.
    pub fn with_access<A: AsRef<str>>(
        addresses: impl IntoIterator<Item = A>,
        access: Option<&Access>,
    ) -> Result<Self, ApiError> {
        let mut nodes = Vec::new();
        for address in addresses {
            let address = address.as_ref().trim().to_owned();
            let channel = Channel::new(&address, access, |endpoint| {
                endpoint
                    .connect_timeout(CONNECT_TIMEOUT)
                    .http2_keep_alive_interval(Duration::from_secs(5))
                    .keep_alive_timeout(Duration::from_secs(3))
            });
            let channel = channel.map_err(|why| ApiError::new(Reason::Invalid, why))?;
            let submits = SubmitStream::new(channel.clone());
            nodes.push(Node { address, channel, submits });
        }
        if nodes.is_empty() {
            return Err(ApiError::new(Reason::Invalid, "a client needs one address at least"));
        }
        Ok(Self {
            nodes: Arc::new(nodes),
            access: access.cloned().map(Arc::new),
            preferred: Arc::new(AtomicUsize::new(0)),
            sessions: Arc::default(),
        })
    }

    /// Returns the access to the cluster, if it has TLS.
    pub fn access(&self) -> Option<&Access> {
        self.access.as_deref()
    }

    /// Returns the addresses of the nodes, in the order given.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().map(|node| node.address.as_str())
    }

    /// Appends all of these records or none, with consecutive sequence numbers. Returns when a
    /// majority has them on disk.
    ///
    /// # Errors
    /// [`ApiError::outcome`] is [`Outcome::NotAppended`] if the records were certainly not
    /// appended, and [`Outcome::Unknown`] if they may have been.
    pub async fn submit<V: Into<Bytes>>(
        &self,
        records: impl IntoIterator<Item = V>,
    ) -> Result<Submitted, ApiError> {
        self.submit_with(records, SubmitOptions::default()).await
    }

    /// Appends records as [`Self::submit`] does, with options.
    ///
    /// # Errors
    /// [`ApiError::outcome`] is [`Outcome::NotAppended`] if the records were certainly not
    /// appended, and [`Outcome::Unknown`] if they may have been.
    pub async fn submit_with<V: Into<Bytes>>(
        &self,
        records: impl IntoIterator<Item = V>,
        options: SubmitOptions,
    ) -> Result<Submitted, ApiError> {
        let SubmitOptions { key, expect_next, wait_all, timeout } = options;
        let deadline = Instant::now() + timeout;
        let mut request = v1::SubmitRequest {
            records: records.into_iter().map(Into::into).collect(),
            key: key.unwrap_or_default(),
            expect_next,
            wait: if wait_all { v1::Wait::All } else { v1::Wait::Quorum }.into(),
            ..v1::SubmitRequest::default()
        };
        if !request.key.is_empty() {
            return self.submit_request(&request, deadline, &mut false).await;
        }
        let sessions = &self.sessions[usize::from(wait_all)];
        loop {
            let numbered = sessions.next(async || self.open_session(deadline).await).await?;
            request.in_session = Some(v1::SessionRequest {
                session: Bytes::copy_from_slice(&numbered.session().to_be_bytes()),
                number: numbered.number(),
                answered_below: numbered.answered_below(),
            });
            let mut maybe_appended = false;
            match self.submit_request(&request, deadline, &mut maybe_appended).await {
                // The client was idle for so long that the log has forgotten its session. Open
                // another one.
                Err(error) if error.reason == Reason::KeyExpired && !maybe_appended => {
                    sessions.forget(&numbered);
                }
                result => return result,
            }
        }
    }

    /// Submits a request with an id and repeats it until it is answered or the deadline passes.
    /// Sets `maybe_appended` if an attempt may have appended the records.
    async fn submit_request(
        &self,
        request: &v1::SubmitRequest,
        deadline: Instant,
        maybe_appended: &mut bool,
    ) -> Result<Submitted, ApiError> {
        let submit = |node: Node, left| {
            let request = request.clone();
            async move { node.submits.submit(request, left).await }
        };
        let left = deadline.saturating_duration_since(Instant::now());
        match self.retry(left, submit, maybe_appended).await {
            Ok(response) => Ok(Submitted {
                first_seq: response.first_seq,
                last_seq: response.last_seq,
                duplicate: response.duplicate,
                response,
            }),
            Err(mut error) => {
                if *maybe_appended {
                    error.outcome = Outcome::Unknown;
                }
                Err(error)
            }
        }
    }

    async fn open_session(&self, deadline: Instant) -> Result<u128, ApiError> {
        let open = |node: Node, left| {
            let mut request = Request::new(v1::OpenSessionRequest {});
            request.set_timeout(left);
            let mut log = log_client(&node.channel);
            async move { log.open_session(request).await }
        };
        let left = deadline.saturating_duration_since(Instant::now());
        let opened = self.retry(left, open, &mut false).await;
        // No record was submitted yet, whether or not the session was opened.
        let opened = opened.map_err(|error| error.with_outcome(Outcome::NotAppended))?;
        let id = <[u8; 16]>::try_from(&opened.session[..]).map_err(|_| {
            ApiError::new(Reason::Internal, "a session's id has 16 bytes")
                .with_outcome(Outcome::NotAppended)
        })?;
        Ok(u128::from_be_bytes(id))
    }

    /// Returns at most `limit` records from `from_seq` on. The result includes every record that
    /// was acknowledged before the call.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn read(&self, from_seq: u64, limit: u64) -> Result<Vec<v1::Record>, ApiError> {
        self.read_with(v1::ReadRequest { from_seq, limit, ..v1::ReadRequest::default() }).await
    }

    /// Reads records with all options of a request, and returns them when all have arrived. The
    /// request must not have `follow` set.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn read_with(&self, request: v1::ReadRequest) -> Result<Vec<v1::Record>, ApiError> {
        self.retry_read(|node, left| {
            let mut call = Request::new(request);
            call.set_timeout(left);
            let begun = begin_read(&node.channel, call);
            async move {
                let mut stream = begun.await?.into_inner();
                let mut records = Vec::new();
                while let Some(response) = stream.next().await {
                    records.extend(response?.records);
                }
                Ok(tonic::Response::new(records))
            }
        })
        .await
    }

    /// Returns the requested records one by one, in order and without gaps. The memory use does not
    /// grow with their number.
    ///
    /// The stream ends with an error if the node fails, or if the caller takes no records for 15
    /// seconds while the node has more. To continue, begin another read after the last record.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn read_stream(
        &self,
        request: v1::ReadRequest,
    ) -> Result<impl Stream<Item = Result<v1::Record, ApiError>> + Send + 'static, ApiError> {
        let stream = self
            .retry_read(|node, left| {
                let mut call = Request::new(request);
                // The time limit applies only until the first records arrive.
                call.set_timeout(left);
                begin_read(&node.channel, call)
            })
            .await?;
        Ok(stream.flat_map_records())
    }

    /// Returns the records from `from_seq` on, and then new ones as they are committed, as
    /// [`Self::read_stream`] does.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn follow(
        &self,
        from_seq: u64,
    ) -> Result<impl Stream<Item = Result<v1::Record, ApiError>> + Send + 'static, ApiError> {
        let request = v1::ReadRequest { from_seq, follow: true, ..v1::ReadRequest::default() };
        self.read_stream(request).await
    }

    /// Returns the first sequence number of the log and the one that the next record will get. With
    /// `local`, a node answers from its own state, which may be behind.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn tail(&self, local: bool) -> Result<v1::TailResponse, ApiError> {
        let consistency =
            if local { v1::Consistency::Local } else { v1::Consistency::Linearizable };
        self.retry_read(|node, left| {
            let mut call = Request::new(v1::TailRequest { consistency: consistency.into() });
            call.set_timeout(left);
            let mut log = log_client(&node.channel);
            async move { log.tail(call).await }
        })
        .await
    }

    /// Returns the status of each node, in the order of the addresses. For a node that does not
    /// answer within two seconds, returns the reason.
    pub async fn statuses(&self) -> Vec<(String, Result<v1::StatusResponse, String>)> {
        let asked: Vec<_> = self
            .nodes
            .iter()
            .map(|node| {
                let mut cluster = ClusterClient::new(node.channel.clone());
                tokio::spawn(async move {
                    let answer = async {
                        // The old connection may lead to a process that has ended. The second
                        // attempt opens a new one.
                        match cluster.status(v1::StatusRequest {}).await {
                            Err(_) => cluster.status(v1::StatusRequest {}).await,
                            answer => answer,
                        }
                    };
                    match tokio::time::timeout(Duration::from_secs(2), answer).await {
                        Ok(Ok(status)) => Ok(status.into_inner()),
                        Ok(Err(status)) => Err(plain(&status)),
                        Err(_) => Err("no answer within 2 s".to_owned()),
                    }
                })
            })
            .collect();
        let mut statuses = Vec::new();
        for (node, answer) in self.nodes.iter().zip(asked) {
            let status = answer.await.unwrap_or_else(|error| Err(error.to_string()));
            statuses.push((node.address.clone(), status));
        }
        statuses
    }

    /// Returns [`Self::statuses`], followed by those of further members. The nodes name the
    /// addresses of members that this client does not know.
    pub async fn statuses_of_members(&self) -> Vec<(String, Result<v1::StatusResponse, String>)> {
        let mut statuses = self.statuses().await;
        let known: Vec<&v1::StatusResponse> =
            statuses.iter().filter_map(|(_, status)| status.as_ref().ok()).collect();
        let is_new = |peer: &&v1::PeerStatus| {
            peer.reachable && known.iter().all(|status| status.node != peer.id)
        };
        let peers = known.iter().flat_map(|status| &status.peers).filter(is_new);
        let addresses: BTreeSet<String> = peers
            .map(|peer| peer.client_address.clone())
            .filter(|address| !address.is_empty())
            .collect();
        // Without further addresses there is no further client.
        if let Ok(others) = Self::with_access(&addresses, self.access()) {
            statuses.extend(others.statuses().await);
        }
        statuses
    }

    /// Trims the log: removes the oldest records on all nodes. Returns the sequence number of the
    /// first record that is left.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure. The call can be repeated.
    pub async fn trim(&self, what: v1::Trim) -> Result<u64, ApiError> {
        // A repeated trim changes nothing, so it can be retried like a read.
        let trimmed = self.retry_read(|node, left| {
            let mut call = Request::new(v1::TrimRequest { what: Some(what) });
            call.set_timeout(left);
            let mut log = log_client(&node.channel);
            async move { log.trim(call).await }
        });
        Ok(trimmed.await?.first_seq)
    }

    /// Returns the members of the cluster, as far as the log of one node knows them. If a leader is
    /// known and can be reached, it answers.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn members(&self) -> Result<v1::MembersResponse, ApiError> {
        let statuses = self.statuses().await;
        let term = |(_, status): &(&Node, &(String, Result<v1::StatusResponse, String>))| {
            status
                .1
                .as_ref()
                .map_or(0, |status| 2 * status.term + u64::from(status.role == "leader"))
        };
        let newest = self.nodes.iter().zip(&statuses).max_by_key(term);
        let (node, _) = newest.expect("a client has at least one node");
        let mut cluster = ClusterClient::new(node.channel.clone());
        let answer = cluster.members(v1::MembersRequest {}).await;
        answer.map(tonic::Response::into_inner).map_err(|status| from_status(&status))
    }

    /// Adds, replaces, moves or removes a member, and returns when that is committed.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure. The call can be repeated.
    pub async fn change_member(&self, change: v1::ChangeMemberRequest) -> Result<(), ApiError> {
        // A repeated change succeeds if the member is as requested, so it can be retried like a read.
        let changed = self.retry_read(|node, left| {
            let mut call = Request::new(change.clone());
            call.set_timeout(left);
            let mut cluster = ClusterClient::new(node.channel.clone());
            async move { cluster.change_member(call).await }
        });
        changed.await.map(drop)
    }

    /// Revokes all tokens and certificates with this name, on all nodes and for good.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure. The call can be repeated.
    pub async fn revoke(&self, name: &str) -> Result<(), ApiError> {
        let revoked = self.retry_read(|node, left| {
            let mut call = Request::new(v1::RevokeRequest { name: name.to_owned() });
            call.set_timeout(left);
            let mut cluster = ClusterClient::new(node.channel.clone());
            async move { cluster.revoke(call).await }
        });
        revoked.await.map(drop)
    }

    /// Transfers leadership to the node in slot `to`, or to the most up-to-date peer. Returns the
    /// slot of the leader after that.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn transfer(&self, to: Option<u32>) -> Result<u32, ApiError> {
        let statuses = self.statuses().await;
        let leads = |status: &v1::StatusResponse| status.role == "leader";
        let leader =
            statuses.iter().position(|(_, status)| status.as_ref().is_ok_and(leads)).ok_or_else(
                || ApiError::new(Reason::NoLeader, "none of the nodes that answer leads"),
            )?;
        let mut cluster = ClusterClient::new(self.nodes[leader].channel.clone());
        let request = v1::TransferLeadershipRequest { to: to.unwrap_or(0) };
        match cluster.transfer_leadership(request).await {
            Ok(response) => Ok(response.into_inner().leader),
            Err(status) => Err(from_status(&status)),
        }
    }

    /// Repeats a read until one node succeeds, an error is final, or ten seconds have passed.
    async fn retry_read<T, F>(&self, call: impl Fn(Node, Duration) -> F) -> Result<T, ApiError>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let answer = self.retry(Duration::from_secs(10), call, &mut false).await;
        answer.map_err(|error| error.with_outcome(Outcome::NotAppended))
    }

    /// Asks one node after the other until one succeeds, an error is final, or the time is up.
    async fn retry<T, F>(
        &self,
        timeout: Duration,
        call: impl Fn(Node, Duration) -> F,
        maybe_appended: &mut bool,
    ) -> Result<T, ApiError>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let deadline = Instant::now() + timeout;
        let mut pause = PAUSE.0;
        let mut at = self.preferred.load(Ordering::Relaxed) % self.nodes.len();
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let attempt = if self.nodes.len() > 1 { left.min(ATTEMPT) } else { left };
            // The node reaches its time limit first and reports whether it appended anything. Only
            // a node that is paused or cut off does not answer at all.
            let patience = attempt + PATIENCE;
            let answer =
                tokio::time::timeout(patience, call(self.nodes[at].clone(), attempt)).await;
            let error = match answer {
                Ok(Ok(response)) => {
                    self.preferred.store(at, Ordering::Relaxed);
                    return Ok(response.into_inner());
                }
                Ok(Err(status)) => {
                    let mut error = from_status(&status);
                    if let Some(why) = cause::<NotOfCluster>(&status) {
                        error = ApiError::new(Reason::Unauthenticated, why.to_string());
                    } else if is_unreached(&status) {
                        error.reason = Reason::NoLeader;
                        error.outcome = Outcome::NotAppended;
                        error.message = format!(
                            "{} cannot be reached: {}",
                            self.nodes[at].address,
                            plain(&status)
                        );
                    }
                    error
                }
                Err(_) => {
                    let why = format!("{} did not answer in time", self.nodes[at].address);
                    ApiError::new(Reason::Deadline, why)
                }
            };
            // An attempt that fails because the session expired has appended nothing.
            *maybe_appended |=
                error.outcome == Outcome::Unknown && error.reason != Reason::KeyExpired;
            let is_over = Instant::now() + pause + LEAST_TIME >= deadline;
            let retryable = error.is_retryable() || error.reason == Reason::Deadline;
            if !retryable || is_over {
                return Err(error);
            }
            // Continue with the leader that the node named, or else with the next node.
            let hinted = error.leader.as_deref();
            let next =
                hinted.and_then(|hint| self.nodes.iter().position(|node| node.address == hint));
            at = next.filter(|next| *next != at).unwrap_or((at + 1) % self.nodes.len());
            tokio::time::sleep(jittered(pause)).await;
            // On a busy machine, the pause may have been much longer.
            if Instant::now() + LEAST_TIME >= deadline {
                return Err(error);
            }
            pause = (pause * 2).min(PAUSE.1);
        }
    }
}

/// Sends a read. As an `async fn`, it and the decoder of the records would be compiled in the
/// caller's crate, which may not be optimised.
#[inline(never)]
fn begin_read(
    channel: &Channel,
    call: Request<v1::ReadRequest>,
) -> BoxFuture<'static, Result<tonic::Response<tonic::Streaming<v1::ReadResponse>>, Status>> {
    let mut log = log_client(channel);
    Box::pin(async move { log.read(call).await })
}

/// Conversion of a stream of responses to a stream of records.
trait Records {
    fn flat_map_records(self) -> impl Stream<Item = Result<v1::Record, ApiError>> + Send + 'static;
}

impl Records for tonic::Streaming<v1::ReadResponse> {
    fn flat_map_records(self) -> impl Stream<Item = Result<v1::Record, ApiError>> + Send + 'static {
        use futures_util::StreamExt as _;
        futures_util::StreamExt::flat_map(self, |response| match response {
            Ok(response) => {
                futures_util::stream::iter(response.records.into_iter().map(Ok).collect::<Vec<_>>())
                    .left_stream()
            }
            Err(status) => futures_util::stream::iter([Err(from_status(&status))]).right_stream(),
        })
    }
}

/// Returns whether the connection was refused, so that the request cannot have reached the node.
fn is_unreached(status: &Status) -> bool {
    cause::<std::io::Error>(status)
        .is_some_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
}

/// Returns the first cause of this type.
fn cause<E: std::error::Error + 'static>(status: &Status) -> Option<&E> {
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
fn plain(status: &Status) -> String {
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
fn jittered(pause: Duration) -> Duration {
    let percent = u32::try_from(random_u64() % 50).expect("below 50");
    pause / 2 + pause * percent / 100
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use super::*;
    use crate::status::to_status;

    #[test]
    fn addresses_are_checked() {
        assert!(Client::new(Vec::<String>::new()).is_err());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let _inside = runtime.enter();
        assert!(Client::new(["not an address"]).is_err());
        assert!(Client::new(["127.0.0.1:7101"]).is_ok());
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
                    std::future::ready(Err::<tonic::Response<()>, _>(refusal))
                };
                let error = client.retry(timeout, refuse, &mut false).await.unwrap_err();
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
