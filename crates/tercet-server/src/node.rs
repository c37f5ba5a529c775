//! A running node as the client API sees it.
//!
//! [`NodeHandle`] turns calls into commands for the driver, which owns the node's state, and waits
//! for the answers. Requests that may need several attempts, because the leader changes or is
//! another node, are handled by `submit.rs`.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tercet_client::v1;
use tercet_client::{ApiError, Outcome, Reason, Sessions};
use tercet_replica::{
    ClientName, MemberRequest, Name, Operation, Reading, Record, RecordPage, RequestId, Start,
    StreamInfo, StreamRecord, Submitted, Upgrade,
};
use tokio::sync::{mpsc, oneshot, watch};

use crate::api::Origins;
use crate::api::admin::EntriesPage;
use crate::budget::{self, Budget, Reservation};
use crate::condition::Condition;
use crate::driver::KafkaCommand;
use crate::history::History;
use crate::metrics::Metrics;
use crate::security::Guard;

/// No further attempt is started when less than this is left until the deadline. If the deadline
/// passed before the driver answered, the outcome of that attempt would be unknown. The error of
/// the previous attempt tells the caller more.
pub(crate) const LEAST_TIME: Duration = Duration::from_millis(20);

/// A client's request to append records.
#[derive(Clone, Debug)]
pub struct Submit {
    /// The values to append. Only a request that opens a session has none.
    pub records: Vec<Bytes>,
    /// The name by which a repetition of the request is recognised. If it is `None`, the node
    /// numbers the request in a session of its own, so that its own retries do not append the
    /// records twice.
    pub request: Option<RequestId>,
    /// The sequence number that the first record must get. If another one is next, nothing is
    /// appended and the request fails with `CONFLICT`.
    pub expect_next: Option<u64>,
    /// Whether to answer only when every member has the records on disk, not just a majority.
    pub wait_all: bool,
    /// Whether to fail with `NOT_LEADER` instead of forwarding the request to the leader.
    pub never_forward: bool,
    /// When the caller stops waiting.
    pub deadline: Instant,
}

/// A submit inside the node: a [`Submit`], or operations on streams in place of its records.
#[derive(Clone, Debug)]
pub(crate) struct Proposal {
    /// The values for `default`. Empty if the request has operations.
    pub(crate) records: Vec<Bytes>,
    /// The steps of an atomic request, in order.
    pub(crate) operations: Vec<Operation>,
    pub(crate) request: Option<RequestId>,
    pub(crate) expect_next: Option<u64>,
    pub(crate) wait_all: bool,
    pub(crate) never_forward: bool,
    pub(crate) deadline: Instant,
}

impl Proposal {
    /// Returns a proposal without a name, records and operations.
    pub(crate) const fn empty(deadline: Instant) -> Self {
        Self {
            records: Vec::new(),
            operations: Vec::new(),
            request: None,
            expect_next: None,
            wait_all: false,
            never_forward: false,
            deadline,
        }
    }

    /// Returns how many records it appends, to all streams.
    pub(crate) fn record_count(&self) -> usize {
        let of_operations = self.operations.iter().map(|operation| operation.records().len());
        self.records.len() + of_operations.sum::<usize>()
    }
}

impl From<Submit> for Proposal {
    fn from(submit: Submit) -> Self {
        let Submit { records, request, expect_next, wait_all, never_forward, deadline } = submit;
        Self { records, request, expect_next, wait_all, never_forward, ..Self::empty(deadline) }
    }
}

/// The driver's answer to a submit.
#[derive(Debug)]
pub(crate) struct Answered {
    pub(crate) result: Result<Submitted, ApiError>,
    /// When the driver answered; `None` unless the stages of this submit are measured.
    pub(crate) at: Option<Instant>,
}

impl From<Result<Submitted, ApiError>> for Answered {
    fn from(result: Result<Submitted, ApiError>) -> Self {
        Self { result, at: None }
    }
}

/// The id of the stream `default`.
const DEFAULT_ID: u64 = 0;

/// Committed records of a stream, and its bounds when they were read.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) records: Vec<StreamRecord>,
    pub(crate) stream_id: u64,
    /// The first record that the stream keeps.
    pub(crate) first_seq: u64,
    /// The sequence number after the stream's last applied record, which may be beyond this page.
    pub(crate) next_seq: u64,
    /// The sequence number after this page. It exceeds `next_seq` if the read began beyond the end.
    pub(crate) resume_seq: u64,
    /// The memory of the records; `None` until [`ReadReply::send`] sets it.
    pub(crate) taken: Option<Reservation>,
}

impl From<RecordPage> for Page {
    fn from(page: RecordPage) -> Self {
        let RecordPage { stream_id, first_seq, next_seq, resume_seq, records } = page;
        Self { records, stream_id, first_seq, next_seq, resume_seq, taken: None }
    }
}

#[cfg(any(test, feature = "fuzzing"))]
impl Page {
    /// Returns the answer of a stand-in whose stream has these values, from 1 to before `next_seq`.
    pub(crate) fn of_stand_in(range: &Range, next_seq: u64, value: impl Fn(u64) -> Bytes) -> Self {
        let from = match range.start {
            Start::First | Start::Since(_) => 1,
            Start::Seq(seq) => seq,
            Start::Last(count) => next_seq.saturating_sub(count).max(1),
        };
        let (mut records, mut bytes) = (Vec::new(), 0);
        for seq in from..next_seq.min(from.saturating_add(range.limit)) {
            if bytes >= range.bytes_max {
                break;
            }
            let value = value(seq);
            bytes += value.len() as u64;
            records.push(StreamRecord {
                seq,
                time_ms: 7,
                value: Some(value),
                key: None,
                headers: Vec::new(),
            });
        }
        let (stream_id, resume_seq) =
            (u64::from(!range.source.name.is_default()), from + records.len() as u64);
        Self { records, stream_id, first_seq: 1, next_seq, resume_seq, taken: None }
    }
}

/// How long a read without a barrier may take, with its wait for memory.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(30);

/// The driver's answer to a read.
#[derive(Debug)]
enum Found {
    Page(Page),
    /// The reader must reserve so many bytes, and ask again.
    Needs(usize),
}

/// The channel on which a reader waits for its records, with their memory.
#[derive(Debug)]
pub(crate) struct ReadReply {
    reply: oneshot::Sender<Result<Found, ApiError>>,
    taken: Reservation,
    /// The bytes that stay reserved even if the page is smaller.
    bytes_min: usize,
    is_ahead: bool,
}

impl ReadReply {
    pub(crate) fn is_closed(&self) -> bool {
        self.reply.is_closed()
    }

    /// Reserves at least so many bytes for the read. Without room, ends it: the reader then waits.
    pub(crate) fn reserve(mut self, bytes: usize) -> Option<Self> {
        let resize =
            if self.is_ahead { Reservation::resize_ahead } else { Reservation::resize_in_turn };
        if bytes <= self.taken.bytes() || resize(&mut self.taken, bytes) {
            return Some(self);
        }
        drop(self.taken);
        let _ = self.reply.send(Ok(Found::Needs(bytes)));
        None
    }

    /// Sends the records to the reader, if there is room for them.
    pub(crate) fn send(self, page: Result<Page, ApiError>) {
        let records = page.iter().flat_map(|page| &page.records);
        let bytes = records.map(Reading::memory_of).sum::<usize>().max(self.bytes_min);
        let Some(Self { reply, mut taken, .. }) = self.reserve(bytes) else { return };
        taken.resize_anyway(bytes);
        // The reader may have gone away.
        let _ = reply.send(page.map(|page| Found::Page(Page { taken: Some(taken), ..page })));
    }
}

/// The stream that a read is for.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) name: Name,
    /// If set, the stream must have this id.
    pub(crate) id: Option<u64>,
}

impl Default for Source {
    fn default() -> Self {
        static NAME: LazyLock<Name> = LazyLock::new(Name::default_stream);
        Self { name: NAME.clone(), id: None }
    }
}

/// The records that a read asks for.
#[derive(Clone, Debug)]
pub(crate) struct Range {
    pub(crate) source: Source,
    pub(crate) start: Start,
    pub(crate) limit: u64,
    /// The most bytes of records to return, approximately. At least one record is returned.
    pub(crate) bytes_max: u64,
}

impl Range {
    pub(crate) fn of_default(from_seq: u64, limit: u64, bytes_max: u64) -> Self {
        Self { source: Source::default(), start: Start::Seq(from_seq.max(1)), limit, bytes_max }
    }
}

/// The streams to describe.
#[derive(Clone, Debug)]
pub(crate) enum Query {
    One(Name),
    /// The existing streams with these names, each perhaps followed by its further partitions.
    Named {
        names: Vec<Name>,
        with_partitions: bool,
    },
    /// The first `limit` streams after the name `after` that have one of the prefixes. These are
    /// sorted, and none begins with another.
    List {
        prefixes: Vec<String>,
        after: String,
        limit: usize,
    },
}

/// The channel on which a caller waits for the streams that it asked about.
pub(crate) type DescribeReply = oneshot::Sender<Result<Vec<StreamInfo>, ApiError>>;

/// A summary of a node's state, published whenever it changes. Readers that wait for records watch
/// it, and so do submits that wait for a leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    /// The sequence number of the first record in the log.
    pub first_seq: u64,
    /// The sequence number after the last applied record.
    pub next_seq: u64,
    /// The current term.
    pub term: u64,
    /// The slot of the leader, if this node knows one.
    pub leader: Option<u8>,
    /// Whether this node takes part in the cluster: the cluster is formed and the node is not
    /// quarantined.
    pub serving: bool,
    /// Whether the node is shutting down.
    pub stopping: bool,
}

/// A request to the driver. The answer comes on `reply`.
#[derive(Debug)]
pub(crate) enum Command {
    /// Append records, if this node leads. `handed_over` is when the command was sent.
    Submit {
        client: ClientName,
        submit: Proposal,
        handed_over: Instant,
        reply: oneshot::Sender<Answered>,
    },
    /// Forward a submit to this peer, which is believed to lead.
    Forward { to: u8, client: ClientName, submit: Proposal, reply: oneshot::Sender<Answered> },
    /// Answer as soon as a read of the applied records is linearizable.
    Barrier { reply: oneshot::Sender<Result<(), ApiError>> },
    /// Read committed records, after a read barrier if the read is to be linearizable.
    Read { range: Range, linearizable: bool, reply: ReadReply },
    /// Describe streams, after a read barrier if the answer is to be linearizable.
    Describe { query: Query, linearizable: bool, reply: DescribeReply },
    /// Publish the next sequence number of a named stream, for as long as the stream exists.
    WatchEnd { stream_id: u64, reply: oneshot::Sender<Option<watch::Receiver<u64>>> },
    /// Find the first applied record that is not older than this, in the log's own time.
    FirstSince { age: Duration, reply: oneshot::Sender<Result<u64, ApiError>> },
    /// Find applied entries from this index on.
    Entries { from: u64, reply: oneshot::Sender<Result<EntriesPage, ApiError>> },
    /// Do something for a client of Kafka.
    Kafka(KafkaCommand),
    /// Repair an entry that a read has found corrupt. There is no answer.
    Suspect { index: u64 },
    /// Raise the version of the cluster, if this node leads.
    Upgrade { reply: oneshot::Sender<Result<Upgrade, ApiError>> },
    /// Describe the node and its peers.
    Status { reply: oneshot::Sender<v1::StatusResponse> },
    /// Describe the members.
    Members { reply: oneshot::Sender<v1::MembersResponse> },
    /// Describe the node for the lab, with the lab's events from this number on.
    #[cfg(feature = "lab")]
    Look { events_from: u64, reply: oneshot::Sender<Result<v1::LookResponse, ApiError>> },
    /// Carry out an action of the lab.
    #[cfg(feature = "lab")]
    Interfere { action: crate::lab::Action, reply: oneshot::Sender<Result<(), ApiError>> },
    /// Report what a client did, or that it was refused. There is no answer.
    Audit { client: ClientName, text: String },
    /// Transfer leadership to this peer, or to the most up-to-date one. Answers with the new
    /// leader's slot.
    Transfer { client: ClientName, to: Option<u8>, reply: oneshot::Sender<Result<u8, ApiError>> },
}

/// A handle to a running node. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct NodeHandle {
    /// Every request clones a handle, and threads contend for each reference count.
    shared: Arc<Shared>,
    /// The generation of the log that the client of this handle has read, if it says so.
    pub(crate) generation: Option<u64>,
    /// See [`Self::ahead`].
    is_ahead: bool,
    /// The client for which this handle makes requests.
    pub(crate) client: ClientName,
    pub(crate) budget: Budget,
}

/// The parts that all handles to a node have in common.
#[doc(hidden)]
#[derive(Debug)]
pub struct Shared {
    pub(crate) commands: mpsc::UnboundedSender<Command>,
    pub(crate) progress: watch::Receiver<Progress>,
    pub(crate) condition: watch::Receiver<Condition>,
    /// What happened on this node lately.
    pub(crate) history: Arc<History>,
    pub(crate) metrics: Arc<Metrics>,
    /// See [`NodeHandle::sessions`].
    pub(crate) sessions: Mutex<BTreeMap<ClientName, Arc<[Sessions; 2]>>>,
    /// This node's slot.
    pub(crate) id: u8,
    /// The access control of the lab; `None` without `--lab`.
    #[cfg(feature = "lab")]
    pub(crate) lab: Option<crate::lab::LabAccess>,
    /// The web pages that may use this node.
    pub(crate) origins: Origins,
    /// The check of clients.
    pub(crate) guard: Guard,
}

#[doc(hidden)]
impl std::ops::Deref for NodeHandle {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl NodeHandle {
    /// Returns the first handle to a node. Its client is anonymous.
    pub(crate) fn new(shared: Shared, budget: Budget) -> Self {
        let (shared, client) = (Arc::new(shared), ClientName::ANONYMOUS);
        Self { shared, generation: None, is_ahead: false, client, budget }
    }

    /// Returns the parts of a stand-in that has not been cloned yet.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn shared_mut(&mut self) -> &mut Shared {
        Arc::get_mut(&mut self.shared).expect("it has no clones")
    }

    /// Returns the handle of a node with slot 1 that has no driver. The caller answers the
    /// commands. It is used for tests and fuzzing.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn of_stand_in(
        commands: mpsc::UnboundedSender<Command>,
        progress: watch::Receiver<Progress>,
    ) -> Self {
        // A handle takes a closed channel for the end of its node.
        static STAND_IN: LazyLock<watch::Sender<Condition>> = LazyLock::new(|| {
            let at = Instant::now() + Duration::from_hours(24);
            watch::Sender::new(Condition {
                unready: None,
                origin: Some(1),
                generation: 1,
                knows_revocations: true,
                at,
                ..Condition::starting()
            })
        });
        let metrics = Arc::<Metrics>::default();
        let budget = metrics.budget(crate::Limits::default().inflight_bytes_max);
        let shared = Shared {
            commands,
            progress,
            condition: STAND_IN.subscribe(),
            history: Arc::new(History::new(Instant::now())),
            metrics,
            sessions: Mutex::default(),
            id: 1,
            #[cfg(feature = "lab")]
            lab: None,
            origins: Origins::default(),
            guard: Guard::default(),
        };
        Self::new(shared, budget)
    }

    /// Returns a handle that makes requests in the name of a client, within that client's share of the
    /// memory.
    pub(crate) fn for_client(mut self, client: &ClientName) -> Self {
        (self.client, self.budget) = (client.clone(), self.budget.share_of(client));
        self
    }

    /// Returns the sessions in which this node numbers the client's requests that have no name. The
    /// first is for requests that wait for a majority, the second for those that wait for every
    /// member. The second kind may wait for long. In a shared session, the log would have to remember
    /// all later requests meanwhile.
    pub(crate) fn sessions(&self) -> Arc<[Sessions; 2]> {
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(sessions.entry(self.client.clone()).or_default())
    }

    /// Writes an audit event to the node's output, and reports it to those who watch the node.
    pub(crate) fn audit(&self, client: &ClientName, text: String) {
        tracing::info!(target: "audit", client = client.as_str(), "{text}");
        // A node that stops has nobody who watches it.
        let _ = self.commands.send(Command::Audit { client: client.clone(), text });
    }

    /// Carries out the request of an operator. On a node with TLS, the request is an audit
    /// event before it begins, so that a client cannot hide it by hanging up. Its failure is another.
    pub(crate) async fn operate<T>(
        &self,
        what: String,
        request: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let client = &self.client;
        if !self.guard.trust().clients.has_tls() {
            return request.await;
        }
        let who = match client.as_str() {
            "" => "a client without TLS".to_owned(),
            name => format!("\"{name}\""),
        };
        self.audit(client, format!("{who} asks to {what}"));
        request.await.inspect_err(|error| {
            self.audit(client, format!("{who} failed to {what}: {}", error.message));
        })
    }

    /// Revokes the name of a client on all nodes, for good. The call can be repeated.
    ///
    /// # Errors
    /// `NO_LEADER`, `LEADERSHIP_LOST` or `DEADLINE` if no leader did it in time.
    pub async fn revoke(&self, name: ClientName, deadline: Instant) -> Result<(), ApiError> {
        self.operate(format!("revoke \"{name}\""), crate::submit::revoke(self, name, deadline))
            .await
    }

    /// Returns this node's slot.
    pub fn id(&self) -> u8 {
        self.id
    }

    /// Appends records, on this node if it leads, otherwise by forwarding them to the leader.
    /// Retries through elections until the deadline. The request's name keeps the retries from
    /// appending twice.
    ///
    /// # Errors
    /// Every [`ApiError`] says whether the records were certainly not appended or whether that is
    /// unknown.
    pub async fn submit(&self, submit: Submit) -> Result<Submitted, ApiError> {
        crate::submit::run(self, submit.into(), Instant::now(), &mut None).await
    }

    /// Opens a session of the log and returns its id.
    ///
    /// # Errors
    /// As [`Self::submit`]. No record was appended.
    pub async fn open_session(&self, deadline: Instant) -> Result<u128, ApiError> {
        crate::submit::open_session(self, deadline).await
    }

    /// Trims the log: removes the oldest records on all nodes. Returns the sequence number of the
    /// first record that is left. The call can be repeated.
    ///
    /// # Errors
    /// - `FUTURE` if the log is to begin after the next sequence number.
    /// - `OVERLOADED` while a part of the leader's log is corrupt, or if it has to remember too many
    ///   requests of the last ten minutes: try again later.
    /// - `NO_LEADER`, `LEADERSHIP_LOST` or `DEADLINE` if no leader did it in time.
    pub async fn trim(&self, what: v1::Trim, deadline: Instant) -> Result<u64, ApiError> {
        let trim = crate::submit::trim(self, what, false, deadline);
        Ok(self.operate(format!("delete {}", which_records(what)), trim).await?.first_seq)
    }

    /// Returns a handle to the same node for reads whose caller holds other pages. They do not wait
    /// for memory, and fail with [`budget::no_room`] unless much is free.
    pub(crate) fn ahead(&self) -> Self {
        Self { is_ahead: true, ..self.clone() }
    }

    /// Waits until a read of this node's applied records is linearizable, at most until `deadline`.
    ///
    /// # Errors
    /// - `NO_LEADER` if no leader confirmed the read in time, or if this node is shutting down.
    /// - `QUARANTINED` if this node has lost its state and is not readmitted: ask another node.
    /// - `DEADLINE` if the deadline passed.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<(), ApiError> {
        self.ask_again(deadline, |reply| Command::Barrier { reply }).await?;
        self.check_generation()
    }

    /// Repeats a command until a leader is known, at most until `deadline`. The command must be a
    /// read, which is safe to repeat.
    async fn ask_again<T>(
        &self,
        deadline: Instant,
        mut command: impl FnMut(oneshot::Sender<Result<T, ApiError>>) -> Command,
    ) -> Result<T, ApiError> {
        loop {
            let answer = self.ask(deadline, &mut command).await;
            match answer.map_err(|error| error.with_outcome(Outcome::NotAppended))? {
                // There is no leader yet, or the leader changed before it confirmed the read.
                Err(error) if error.reason == Reason::NoLeader => {
                    let until = deadline.min(Instant::now() + Duration::from_millis(10));
                    tokio::time::sleep_until(until.into()).await;
                    if Instant::now() + LEAST_TIME >= deadline {
                        return Err(error);
                    }
                }
                other => return other,
            }
        }
    }

    /// Returns committed records of this node from `from_seq` on: at most `limit` records, and
    /// about `bytes_max` bytes of values, but at least one record. The result is empty if the log
    /// ends before `from_seq`.
    ///
    /// # Errors
    /// - `TRIMMED`, with the first sequence number that is left, if the record is gone.
    /// - `OVERLOADED` while a record is corrupt on this disk and being repaired, or while clients
    ///   use all of the memory that they may: try again later.
    /// - `INTERNAL` if the log cannot be read.
    /// - `DEADLINE` if the driver does not answer within 30 seconds.
    /// - `NO_LEADER` if this node is shutting down.
    pub async fn read(
        &self,
        from_seq: u64,
        limit: u64,
        bytes_max: u64,
    ) -> Result<Vec<Record>, ApiError> {
        let page = self.read_local(Range::of_default(from_seq, limit, bytes_max)).await?;
        Ok(page.records.into_iter().map(Record::from).collect())
    }

    /// Describes streams.
    pub(crate) async fn describe(
        &self,
        query: Query,
        linearizable: bool,
        deadline: Instant,
    ) -> Result<Vec<StreamInfo>, ApiError> {
        let command = |reply| Command::Describe { query: query.clone(), linearizable, reply };
        let streams = self.ask_again(deadline, command).await?;
        self.check_reader().map(|()| streams)
    }

    /// Completes when this node has the record `seq` of a stream, or no longer knows the stream. Other
    /// streams do not wake the caller.
    pub(crate) async fn wait_for_record(&self, stream_id: u64, seq: u64) {
        let has_record = if stream_id == DEFAULT_ID {
            self.progress().wait_for(|now| now.next_seq > seq).await.is_ok()
        } else {
            let deadline = Instant::now() + Duration::from_secs(30);
            match self.ask(deadline, |reply| Command::WatchEnd { stream_id, reply }).await {
                Ok(Some(mut end)) => end.wait_for(|next_seq| *next_seq > seq).await.is_ok(),
                Ok(None) | Err(_) => false,
            }
        };
        if !has_record {
            // The next read should fail. If it does not, the caller must not spin.
            tokio::time::sleep(LEAST_TIME).await;
        }
    }

    /// Reads applied records of this node, without a read barrier. Fails if that takes 30 seconds.
    pub(crate) async fn read_local(&self, range: Range) -> Result<Page, ApiError> {
        self.read_page(range, false, 0, Instant::now() + LOCAL_TIMEOUT).await
    }

    /// Reads as [`Self::read_local`] does, and encodes the page. Text can be several times as long as its
    /// records. If it finds no room, both are dropped, and made again when there is. `encode` also returns
    /// the size of the answer.
    pub(crate) async fn read_encoded<T>(
        &self,
        range: Range,
        encode: impl Fn(&Page) -> (T, usize),
    ) -> Result<(Page, T), ApiError> {
        let (deadline, mut bytes) = (Instant::now() + LOCAL_TIMEOUT, 0);
        loop {
            let mut page = self.read_page(range.clone(), false, bytes, deadline).await?;
            let encoded;
            (encoded, bytes) = encode(&page);
            if page.taken.as_mut().is_none_or(|taken| taken.resize(bytes).is_ok()) {
                return Ok((page, encoded));
            }
        }
    }

    /// Reads applied records after a read barrier, at most until `deadline`.
    pub(crate) async fn read_linearizable(
        &self,
        range: Range,
        deadline: Instant,
    ) -> Result<Page, ApiError> {
        self.read_page(range, true, 0, deadline).await
    }

    /// Reads a page, with a reservation of at least `bytes_min`. Only the driver knows how much memory that
    /// takes. If there is no room, this waits for it and asks again.
    pub(crate) async fn read_page(
        &self,
        range: Range,
        linearizable: bool,
        bytes_min: usize,
        deadline: Instant,
    ) -> Result<Page, ApiError> {
        // Released clients read `default`, and retry only for the reasons that they know.
        let as_released = |mut error: ApiError| {
            if error.reason == Reason::Repairing && range.source.name.is_default() {
                error.reason = Reason::Overloaded;
            }
            error
        };
        let mut needed = bytes_min;
        loop {
            let mut taken = None;
            if needed > 0 {
                let timeout = deadline.saturating_duration_since(Instant::now() + LEAST_TIME);
                let room = self.budget.reserve(needed);
                taken = Some(Box::pin(budget::within(Some(timeout), room)).await?);
            }
            let read = |reply| {
                let taken = taken.take().unwrap_or_else(|| self.budget.nothing());
                let reply = ReadReply { reply, taken, bytes_min, is_ahead: self.is_ahead };
                Command::Read { range: range.clone(), linearizable, reply }
            };
            needed = match self.ask_again(deadline, read).await.map_err(as_released)? {
                // The check comes last, because the node may have got another log in the meantime.
                Found::Page(page) => return self.check_reader().map(|()| page),
                Found::Needs(_) if self.is_ahead => return Err(budget::no_room()),
                Found::Needs(bytes) => bytes,
            };
        }
    }

    /// Returns a receiver that holds the node's latest progress and reports changes.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.clone()
    }

    /// Returns how this node sees itself and its peers.
    ///
    /// # Errors
    /// `NO_LEADER` if the node is shutting down, `DEADLINE` if the driver does not answer within 5
    /// seconds.
    pub async fn status(&self) -> Result<v1::StatusResponse, ApiError> {
        self.ask(Instant::now() + Duration::from_secs(5), |reply| Command::Status { reply }).await
    }

    /// Returns the members, as far as this node's log knows them. Only a leader knows how far each of
    /// them is behind.
    ///
    /// # Errors
    /// As [`Self::status`].
    pub async fn members(&self) -> Result<v1::MembersResponse, ApiError> {
        self.ask(Instant::now() + Duration::from_secs(5), |reply| Command::Members { reply }).await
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
        self.operate(what, crate::submit::change_member(self, request, deadline)).await
    }

    /// Transfers leadership to `to`, or to the most up-to-date peer, and returns the new leader's
    /// slot.
    ///
    /// # Errors
    /// - `NO_LEADER` if none is known; `NOT_LEADER`, with the leader's address, if the request cannot
    ///   be passed on to it.
    /// - `INVALID` if `to` is not a peer or is quarantined.
    /// - `OVERLOADED` if another transfer is running.
    /// - `DEADLINE` if the target did not take over in time.
    pub async fn transfer(&self, to: Option<u8>) -> Result<u8, ApiError> {
        let deadline = Instant::now() + Duration::from_secs(10);
        let command = |reply| Command::Transfer { client: self.client.clone(), to, reply };
        let transfer = async { self.ask(deadline, command).await? };
        let target = to.map_or("another node".to_owned(), |to| format!("n{to}"));
        self.operate(format!("transfer leadership to {target}"), transfer).await
    }

    /// Returns the node's metrics.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    /// Sends a command to the driver and waits for the answer, at most until `deadline`.
    pub(crate) async fn ask<T>(
        &self,
        deadline: Instant,
        command: impl FnOnce(oneshot::Sender<T>) -> Command,
    ) -> Result<T, ApiError> {
        let (reply, answer) = oneshot::channel();
        if self.commands.send(command(reply)).is_err() {
            return Err(stopping());
        }
        match tokio::time::timeout_at(deadline.into(), answer).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(_)) => Err(stopping().with_outcome(Outcome::Unknown)),
            Err(_) => Err(ApiError::new(Reason::Deadline, "no answer before the deadline")
                .with_outcome(Outcome::Unknown)),
        }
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

pub(crate) fn stopping() -> ApiError {
    ApiError::new(Reason::NoLeader, "this node is shutting down").with_outcome(Outcome::NotAppended)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn a_read_waits_for_the_memory_of_its_entries_and_of_its_text() {
        let (commands, mut inbox) = mpsc::unbounded_channel();
        let node = NodeHandle::of_stand_in(commands, watch::channel(Progress::default()).1);
        let (range, mut others) = (Range::of_default(1, 1, 1), node.budget.take_anyway(48 * MIB));
        let page = || Ok(Page::of_stand_in(&range, 2, |_| vec![0; MIB].into()));
        let mut read = Box::pin(node.read_encoded(range.clone(), |_| ((), 30 * MIB)));
        let mut next_attempt = || {
            assert!(read.as_mut().now_or_never().is_none());
            let Command::Read { reply, .. } = inbox.try_recv().ok()? else { panic!("no read") };
            Some(reply)
        };
        assert!(next_attempt().unwrap().reserve(2 * MIB).is_none());
        assert!(next_attempt().is_none());
        others.resize_anyway(46 * MIB);
        next_attempt().unwrap().reserve(2 * MIB).unwrap().send(page());
        assert!(next_attempt().is_none(), "the text has no room");
        drop(others);
        next_attempt().unwrap().send(page());
        assert_eq!(read.await.unwrap().0.taken.unwrap().bytes(), 30 * MIB);
    }
}
