//! The Rust client. It finds the leader and repeats a request with the same id until a deadline. If
//! an answer is lost, it never reports that the records were not appended.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Status};

use crate::access::{Access, Channel, parse_url};
use crate::address::{Address, Dialer};
use crate::connection::{SubmitStream, log_client};
#[cfg(doc)]
use crate::error::Outcome;
use crate::error::{ApiError, Reason};
use crate::pin::Pin;
use crate::queues::{IdleCalls, Renewals};
use crate::session::Sessions;
use crate::status::from_status;
use crate::v1;
use crate::v1::cluster_client::ClusterClient;

/// A longer time limit counts as this one, which an `Instant` can hold.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_hours(24 * 365 * 100);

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

impl Submitted {
    pub(crate) const fn of(response: v1::SubmitResponse) -> Self {
        let v1::SubmitResponse { first_seq, last_seq, duplicate, .. } = response;
        Self { first_seq, last_seq, duplicate, response }
    }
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

impl SubmitOptions {
    pub(crate) const fn wait(&self) -> v1::Wait {
        if self.wait_all { v1::Wait::All } else { v1::Wait::Quorum }
    }
}

/// A client of one cluster. Clones are cheap and share their connections, which are opened when
/// they are needed.
///
/// A client never mixes two logs. It fails with [`Reason::WrongCluster`] if its addresses belong to
/// different clusters. After an operator has recovered the cluster with a loss, sequence numbers
/// stand for other records: requests that name one then fail in the same way, until the program has
/// checked its position and made a new client.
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
    pub(crate) addresses: Arc<Vec<Address>>,
    pub(crate) dialer: Arc<Dialer>,
    /// The position of the address at which the next request begins.
    pub(crate) preferred: Arc<AtomicUsize>,
    pub(crate) pin: Arc<Pin>,
    /// Set when the addresses are known to belong to one cluster.
    pub(crate) surveyed: Arc<OnceCell<()>>,
    /// Set when the cluster is known to have no nodes of the last release.
    pub(crate) is_upgraded: Arc<AtomicBool>,
    /// One session for requests that wait for a majority, and one for those that wait for every
    /// member. The latter may wait long. In a shared session they would keep the log from
    /// forgetting the answered requests.
    pub(crate) sessions: Arc<[Sessions; 2]>,
    pub(crate) renewals: Arc<Renewals>,
}

/// A connection, which leads to one node.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) address: String,
    pub(crate) channel: Channel,
    pub(crate) pipelines: Arc<Pipelines>,
}

/// The shared streams of requests to a node.
#[derive(Debug)]
pub(crate) struct Pipelines {
    pub(crate) submits: SubmitStream<v1::SubmitRequest>,
    pub(crate) appends: SubmitStream<v1::AppendRequest>,
    /// The appends that acknowledge jobs.
    pub(crate) acks: SubmitStream<v1::AppendRequest>,
    pub(crate) acquisitions: IdleCalls,
}

impl Client {
    /// Creates a client of the cluster whose nodes have these client addresses (`host:port`). Some
    /// of the addresses are enough, and so is that of a balancer. The client must be used inside a
    /// Tokio runtime and connects when it is first used.
    ///
    /// # Errors
    /// Returns [`Reason::Invalid`] if an address is not valid or if there are no addresses.
    pub fn new<A: AsRef<str>>(addresses: impl IntoIterator<Item = A>) -> Result<Self, ApiError> {
        Self::with_access(addresses, None)
    }

    /// Creates a client from a [URL](crate::parse_url) such as `tercet token` prints, which most
    /// programs get in the variable `TERCET_URL`. Otherwise it is as [`Self::new`].
    ///
    /// # Errors
    /// Returns [`Reason::Invalid`] if the text is something else.
    pub fn from_url(url: &str) -> Result<Self, ApiError> {
        let (addresses, access) =
            parse_url(url).map_err(|why| ApiError::new(Reason::Invalid, why))?;
        Self::with_access(&addresses, access.as_ref())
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
        let names: Vec<A> = addresses.into_iter().collect();
        if names.is_empty() {
            return Err(ApiError::new(Reason::Invalid, "a client needs one address at least"));
        }
        let runtime = Handle::current();
        let dialer = Dialer { access: access.cloned(), pin: Arc::default(), runtime };
        let mut addresses = Vec::new();
        for name in names {
            let node = dialer.dial(name.as_ref().trim());
            addresses.push(Address::new(node.map_err(|why| ApiError::new(Reason::Invalid, why))?));
        }
        Ok(Self::of(addresses, Arc::new(dialer)))
    }

    /// Returns a client of the same cluster that has only the address of a connection, and begins with that one.
    pub(crate) fn with_connection(&self, node: Node) -> Self {
        Self::of(vec![Address::new(node)], Arc::clone(&self.dialer))
    }

    fn of(addresses: Vec<Address>, dialer: Arc<Dialer>) -> Self {
        Self {
            addresses: Arc::new(addresses),
            pin: Arc::clone(&dialer.pin),
            dialer,
            preferred: Arc::default(),
            surveyed: Arc::default(),
            is_upgraded: Arc::default(),
            sessions: Arc::default(),
            renewals: Arc::default(),
        }
    }

    /// Returns the access to the cluster, if it has TLS.
    pub fn access(&self) -> Option<&Access> {
        self.dialer.access.as_ref()
    }

    /// Returns the addresses of the nodes, in the order given.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.addresses.iter().map(|address| address.name.as_str())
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
        let request = v1::SubmitRequest {
            records: records.into_iter().map(Into::into).collect(),
            expect_next: options.expect_next,
            wait: options.wait().into(),
            ..v1::SubmitRequest::default()
        };
        self.write(request, options).await.map(Submitted::of)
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
        self.call(request, |node, call| {
            let begun = begin_read(&node.channel, call);
            async move {
                let (headers, mut stream, extensions) = begun.await?.into_parts();
                let mut records = Vec::new();
                while let Some(response) = stream.next().await {
                    records.extend(response?.records);
                }
                Ok(tonic::Response::from_parts(headers, records, extensions))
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
        // The time limit applies only until the first records arrive.
        let stream = self.call(request, |node, call| begin_read(&node.channel, call)).await?;
        Ok(stream.flat_map_records())
    }

    /// Does the same as [`Self::read_stream`], but returns the records that arrive together at once.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn read_pages(
        &self,
        request: v1::ReadRequest,
    ) -> Result<impl Stream<Item = Result<Vec<v1::Record>, ApiError>> + Send + 'static, ApiError>
    {
        let stream = self.call(request, |node, call| begin_read(&node.channel, call)).await?;
        Ok(stream.map(|page| page.map(|page| page.records).map_err(|status| from_status(&status))))
    }

    /// Returns the records from `from_seq` on, and then new ones as they are committed, as
    /// [`Self::read_stream`] does. The stream also ends with an error if its node is cut off from the
    /// leader for some seconds.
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
        let request = v1::TailRequest { consistency: consistency.into() };
        self.call(request, |node, call| async move { log_client(&node.channel).tail(call).await })
            .await
    }

    /// Trims the log: removes the oldest records on all nodes. Returns the sequence number of the
    /// first record that is left.
    ///
    /// # Errors
    /// With [`Outcome::Unknown`], the change may have happened or may still happen. The call can be
    /// repeated.
    pub async fn trim(&self, what: v1::Trim) -> Result<u64, ApiError> {
        let trim = |node: Node, call| async move { log_client(&node.channel).trim(call).await };
        let trimmed = self.call(v1::TrimRequest { what: Some(what) }, trim);
        Ok(trimmed.await?.first_seq)
    }

    /// Returns the members of the cluster, as far as the log of one node knows them. If a leader is
    /// known and can be reached, it answers.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn members(&self) -> Result<v1::MembersResponse, ApiError> {
        let (node, _) = self.best_informed().await?;
        let mut cluster = ClusterClient::new(node.channel);
        let answer = cluster.members(v1::MembersRequest {}).await;
        answer.map(tonic::Response::into_inner).map_err(|status| from_status(&status))
    }

    /// Adds, replaces, moves or removes a member, and returns when that is committed.
    ///
    /// # Errors
    /// With [`Outcome::Unknown`], the change may have happened or may still happen. The call can be
    /// repeated.
    pub async fn change_member(&self, change: v1::ChangeMemberRequest) -> Result<(), ApiError> {
        let changed = self.call(change, |node, call| async move {
            ClusterClient::new(node.channel).change_member(call).await
        });
        changed.await.map(drop)
    }

    /// Revokes all tokens and certificates with this name, on all nodes and for good.
    ///
    /// # Errors
    /// With [`Outcome::Unknown`], the change may have happened or may still happen. The call can be
    /// repeated.
    pub async fn revoke(&self, name: &str) -> Result<(), ApiError> {
        let request = v1::RevokeRequest { name: name.to_owned() };
        let revoked = self.call(request, |node, call| async move {
            ClusterClient::new(node.channel).revoke(call).await
        });
        revoked.await.map(drop)
    }

    /// Transfers leadership to the node in slot `to`, or to the most up-to-date peer. Returns the
    /// slot of the leader after that.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn transfer(&self, to: Option<u32>) -> Result<u32, ApiError> {
        // It is not repeated: without `to`, a repetition would move leadership once more.
        let (node, true) = self.best_informed().await? else {
            return Err(ApiError::new(
                Reason::NoLeader,
                "none of the nodes that answer knows a leader",
            ));
        };
        let ask = async |channel: Channel| {
            let mut request = Request::new(v1::TransferLeadershipRequest { to: to.unwrap_or(0) });
            self.pin.add_to(request.metadata_mut(), false);
            let answer = ClusterClient::new(channel).transfer_leadership(request).await;
            answer.map(|answer| answer.into_inner().leader).map_err(|status| from_status(&status))
        };
        match ask(node.channel).await {
            // A follower cannot pass the request on if its link to the leader is down.
            Err(ApiError { reason: Reason::NotLeader, leader: Some(leader), .. })
                if let Ok(leader) = self.dialer.dial(&leader) =>
            {
                ask(leader.channel).await
            }
            answer => answer,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_checked() {
        assert!(Client::new(Vec::<String>::new()).is_err());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let _inside = runtime.enter();
        assert!(Client::new(["not an address"]).is_err());
        assert!(Client::new(["127.0.0.1:7101"]).is_ok());
    }
}
