//! Answers `Produce`: checks each batch, and submits it as one entry.
//!
//! The batches go to the driver as soon as their request arrives, and only the reply waits for
//! the commits. The connection's [`Pipeline`] keeps them in order.
//!
//! A connection is *broken* after a refusal that the client answers by sending the batch again. No
//! later batch may overtake that one, so all are refused, and the connection ends. The same happens
//! after a bad compressed batch, or a request that is too large when it is decompressed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tercet_client::random_u64;
use tercet_kafka::data::{Produce, Produced};
use tercet_kafka::pipeline::{NotProduced, Pipeline, PlacedBatch};
use tercet_kafka::{
    BatchLimits, ByPartition, CheckedBatch, Code, RawBatch, Refusal, Response, TopicRef,
};
use tercet_replica::{Command, Request, RequestName};
use tercet_streams::{Action, Catalog, Name, Operation, ProducerEpoch};
use tercet_text::shortened;
use tokio::sync::Semaphore;

use super::errors::refusal_of;
use super::metadata::topic_ids::{NamedTopics, Naming, TopicNames};
use super::{BARRIER_TIMEOUT, Client, Reply, map_partitions, partitions, with_values};
use crate::budget::Reservation;
use crate::command::{Submission, SubmitMemory, of_stream};
use crate::security::{Right, Scope};
use crate::service::cluster::clients::Flow;
use crate::service::rights;
use crate::service::write::intake::run_decompression;
use crate::service::write::submit::{self, InFlight};

/// The bytes of a connection's batches that may wait for their commit. A client without a limit of
/// its own would otherwise overload the leader, and be refused.
const IN_FLIGHT_BYTES: u32 = 8 << 20;
/// The batches of a request may take so many times `limits.request` when they are decompressed.
const DECODED_FACTOR: usize = 4;
/// The memory for the answer to a batch, in bytes.
const ANSWER_BYTES: usize = 256;
/// The least time that a batch gets for its commit.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// How long the refusal of a leader that hands over waits for the next leader.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(250);
/// The timestamp of a record that has none. It gets the leader's time.
const NO_TIME: i64 = -1;

/// The first version of `Produce` in which a batch adds its partition to its transaction.
const VERSION_OPENING_TRANSACTIONS: i16 = 12;

/// The batches of one connection.
pub(super) struct ProducerState {
    pipeline: Pipeline,
    /// A permit for each of [`IN_FLIGHT_BYTES`].
    in_flight: Arc<Semaphore>,
    /// Whether a batch was refused here for a reason that ends the connection.
    is_broken: bool,
    /// The names of the topic ids that the connection has used.
    names: TopicNames,
}

/// What holds for all batches of a request.
struct ProduceEnvelope {
    transactional_id: String,
    /// 0 if the client wants no response. Otherwise it is 1, or -1 for "all".
    acks: i16,
    version: i16,
    /// Which topics the request has named by their ids. The response must do the same.
    naming: Naming,
}

/// A batch that the driver has got.
struct BatchInFlight {
    placed: PlacedBatch,
    sent: InFlight,
}

/// What a batch adds to the client's traffic, if it is committed.
struct BatchTraffic {
    stream: Name,
    bytes: u64,
}

/// A request whose batches wait for their commit.
struct PendingProduce {
    envelope: ProduceEnvelope,
    /// One for each partition of `topics`, in order.
    batches: Vec<Result<BatchInFlight, Refusal>>,
    topics: ByPartition<Option<BatchTraffic>>,
    begun: Instant,
    deadline: Instant,
    /// Whether the connection ends after the reply.
    is_last: bool,
    _answer_memory: Reservation,
}

impl ProducerState {
    pub(super) fn new() -> Self {
        let in_flight = Semaphore::new(IN_FLIGHT_BYTES as usize).into();
        Self {
            pipeline: Pipeline::new(random_u64()),
            in_flight,
            is_broken: false,
            names: TopicNames::new(),
        }
    }

    /// Hands the batches of a request to the driver. Returns the wait for its reply. `taken` is the
    /// memory that is reserved for the request.
    pub(super) async fn submit(
        &mut self,
        client: &Arc<Client>,
        request: Produce,
        version: i16,
        mut taken: Reservation,
    ) -> impl Future<Output = Reply> + use<> {
        let begun = Instant::now();
        let Produce { transactional_id, acks, timeout, batches } = request;
        let NamedTopics { topics, naming } = client.by_name(batches, &mut self.names).await;
        self.is_broken |= naming.lacks_leader();
        let topics = client.streams(Right::Append, topics);
        let envelope = ProduceEnvelope { transactional_id, acks, version, naming };

        let requests = self.check_batches(client, &envelope, &topics, &mut taken).await;
        let memory = self.reserve(taken).await;
        let answer_memory = client.node().budget.take_anyway(requests.len() * ANSWER_BYTES);
        let batches = self.hand_over(client, requests, &memory);

        let deadline = client.context.deadline(Some(timeout.max(TIMEOUT_MIN)));
        let topics = map_partitions(topics, |_, _, batch| {
            let (stream, bytes) = batch.ok()?;
            Some(BatchTraffic { stream, bytes: bytes.len() as u64 })
        });
        let pending = PendingProduce {
            envelope,
            batches,
            topics,
            begun,
            deadline,
            is_last: self.is_broken,
            _answer_memory: answer_memory,
        };
        pending.collect_answers(Arc::clone(client))
    }

    /// Returns a request to the log, or a refusal, for each partition.
    async fn check_batches(
        &mut self,
        client: &Client,
        envelope: &ProduceEnvelope,
        topics: &ByPartition<Result<(Name, Bytes), Refusal>>,
        taken: &mut Reservation,
    ) -> Vec<Result<Request, Refusal>> {
        let mut requests = Vec::new();
        let mut decoded_bytes = 0;
        for partition in partitions(topics) {
            let request = match partition {
                _ if !(-1..=1).contains(&envelope.acks) => {
                    Err(Code::InvalidRequiredAcks.because("acks is 0, 1 or all"))
                }
                Ok((stream, bytes)) => {
                    let batch = self.check(client, stream, bytes, taken, &mut decoded_bytes).await;
                    batch.map(|batch| client.request_for(batch, stream, envelope, bytes.len()))
                }
                Err(refusal) => Err(refusal.clone()),
            };
            requests.push(request);
        }
        requests
    }

    /// Waits until the connection may have a request of this size in flight.
    async fn reserve(&self, taken: Reservation) -> Arc<SubmitMemory> {
        let share = u32::try_from(taken.bytes()).unwrap_or(u32::MAX).min(IN_FLIGHT_BYTES);
        let permit = Arc::clone(&self.in_flight).acquire_many_owned(share).await.ok();
        Arc::new(SubmitMemory { _taken: taken, _permit: permit })
    }

    /// Gives each request its place in the pipeline, and sends it to the driver.
    fn hand_over(
        &mut self,
        client: &Client,
        requests: Vec<Result<Request, Refusal>>,
        memory: &Arc<SubmitMemory>,
    ) -> Vec<Result<BatchInFlight, Refusal>> {
        let term = client.node().progress.borrow().term;
        let mut batches = Vec::with_capacity(requests.len());
        for request in requests {
            match request {
                Ok(mut request) => {
                    let placed = self.pipeline.place(&mut request, term);
                    let sent = submit::hand_over(client.node(), request, Some(Arc::clone(memory)));
                    batches.push(Ok(BatchInFlight { placed, sent }));
                }
                Err(refusal) => batches.push(Err(refusal)),
            }
        }
        batches
    }

    /// Checks a batch, and adds its memory to that of its request. `decoded_bytes` is the size of
    /// the request's records so far.
    async fn check(
        &mut self,
        client: &Client,
        stream: &Name,
        bytes: &Bytes,
        taken: &mut Reservation,
        decoded_bytes: &mut usize,
    ) -> Result<CheckedBatch, Refusal> {
        let batch = self.decode(client, stream, bytes, taken, *decoded_bytes).await?;
        *decoded_bytes += batch.records.plain_bytes;

        let (least_time_ms, _) = batch.records.times_ms;
        if least_time_ms < NO_TIME {
            let stamps_records = client.stamps_records(stream).await;
            self.is_broken |= stamps_records.is_err();
            if !stamps_records? {
                let why = "a timestamp before 1970 cannot be stored: keep such a time in a header";
                return Err(client.logged_for(stream, Code::InvalidTimestamp.because(why)));
            }
        }

        let mut limits = client.context.intake.limits;
        if batch.records.largest_bytes > limits.value_bytes_max {
            let has_own_limit = client.has_own_limit(stream).await;
            self.is_broken |= has_own_limit.is_err();
            if has_own_limit? {
                limits.value_bytes_max = limits.request_bytes_max;
            }
        }
        if let Err(error) = limits.check_batch(&batch.records) {
            return Err(client.logged(refusal_of(of_stream(stream, error))));
        }
        Ok(batch)
    }

    /// Verifies the encoding of a batch, and decompresses it within `taken`.
    async fn decode(
        &mut self,
        client: &Client,
        stream: &Name,
        bytes: &Bytes,
        taken: &mut Reservation,
        decoded_bytes: usize,
    ) -> Result<CheckedBatch, Refusal> {
        let of_node = &client.context.intake.limits;
        let mut limits = BatchLimits::of_bytes(of_node.request_bytes_max);
        limits.records_max = limits.records_max.max(of_node.request_records_max);
        self.is_broken |= decoded_bytes > DECODED_FACTOR * limits.bytes_max;
        if self.is_broken {
            let why = "send the batch again, on a new connection";
            return Err(Code::NotLeaderOrFollower.because(why));
        }
        let raw = match RawBatch::new(bytes, limits) {
            Ok(raw) => raw,
            Err(refusal) => {
                self.is_broken = refusal.code == Code::CorruptMessage;
                return Err(client.logged_for(stream, refusal));
            }
        };
        let is_compressed = raw.is_compressed();
        if is_compressed && decoded_bytes > 0 {
            // Other clients get their turn between two decompressions.
            tokio::task::yield_now().await;
        }

        let taken_before = taken.bytes();
        taken.make_room(taken_before + raw.memory_max()).await;
        let may_stay_compressed = !stream.is_default();
        let input_bytes = if is_compressed { bytes.len() } else { 0 };
        let check = move || raw.check(may_stay_compressed);
        match run_decompression(client.node(), input_bytes, check).await {
            Ok(batch) => {
                taken.resize_anyway(taken_before + batch.memory);
                Ok(batch)
            }
            Err(refusal) => {
                taken.resize_anyway(taken_before);
                // A bad batch may have taken long to decompress, so the connection gets no second.
                self.is_broken = is_compressed;
                Err(client.logged_for(stream, refusal))
            }
        }
    }
}

impl PendingProduce {
    /// Waits for the outcome of each batch, and returns the reply.
    async fn collect_answers(mut self, client: Arc<Client>) -> Reply {
        let mut offsets = Vec::new();
        for batch in self.batches {
            let BatchInFlight { placed, sent } = match batch {
                Ok(batch) => batch,
                Err(refusal) => {
                    offsets.push(Err(refusal));
                    continue;
                }
            };
            let outcome = sent.outcome(self.deadline).await;
            match placed.answer(outcome, &client.port.gaps) {
                Ok(produced) => offsets.push(Ok(produced)),
                Err(refused) => {
                    self.is_last |= refused.ends_connection;
                    let id = &self.envelope.transactional_id;
                    offsets.push(Err(client.refuse_batch(refused, id).await));
                }
            }
        }

        for (traffic, offset) in partitions(&self.topics).zip(&offsets) {
            if let (Some(traffic), Ok(_)) = (traffic, offset) {
                client.node().count(Flow::Written, &traffic.stream, traffic.bytes);
            }
        }
        client.node().metrics().observe_submit(self.begun.elapsed());

        let results = with_values(self.topics, offsets);
        let mut results = self.envelope.naming.restore(results, |why| Err(why.clone()));
        client.note_deleted_ids(&mut results).await;
        reply(self.envelope.acks, results, self.is_last)
    }
}

/// A client that wants no response learns of an error only by the end of its connection.
fn reply(
    acks: i16,
    offsets: ByPartition<Result<Produced, Refusal>, TopicRef>,
    is_last: bool,
) -> Reply {
    if acks == 0 {
        return Reply { response: None, is_last: partitions(&offsets).any(Result::is_err) };
    }
    Reply { response: Some(Response::Produce(offsets)), is_last }
}

impl Client {
    /// Returns the most that `max.message.bytes` can allow for one record.
    pub(super) fn record_bytes_ceiling(&self) -> usize {
        let limits = self.context.intake.limits;
        if self.port.options.enforce_value_limit {
            limits.value_bytes_max
        } else {
            limits.record_bytes_ceiling()
        }
    }

    /// Returns whether a topic's `max.message.bytes` replaces the node's limit for a record. The
    /// log checks it.
    async fn has_own_limit(&self, stream: &Name) -> Result<bool, Refusal> {
        if self.record_bytes_ceiling() <= self.context.intake.limits.value_bytes_max {
            return Ok(false);
        }
        let look = |catalog: &Catalog| catalog.setting(stream, "max.message.bytes").is_some();
        let is_linearizable = true;
        let found =
            self.node().inspect(is_linearizable, Instant::now() + BARRIER_TIMEOUT, look).await;
        found.map_err(|error| Code::NotLeaderOrFollower.because(error.message))
    }

    /// Returns whether a topic gives all records the leader's time, whichever they have.
    async fn stamps_records(&self, stream: &Name) -> Result<bool, Refusal> {
        let look = |catalog: &Catalog| catalog.has_append_time(stream);
        let is_linearizable = true;
        let found =
            self.node().inspect(is_linearizable, Instant::now() + BARRIER_TIMEOUT, look).await;
        found.map_err(|error| Code::NotLeaderOrFollower.because(error.message))
    }

    /// Logs the refusal of a batch, with the name of its stream.
    fn logged_for(&self, stream: &Name, refusal: Refusal) -> Refusal {
        self.logged(refusal.code.because(format!("stream {stream}: {refusal}")))
    }

    /// Returns the request that appends a batch.
    fn request_for(
        &self,
        mut batch: CheckedBatch,
        stream: &Name,
        envelope: &ProduceEnvelope,
        sent_bytes: usize,
    ) -> Request {
        let (topic, _) = stream.split();
        let topic_id = envelope.naming.ids.get(topic);
        batch.records.topic_id = topic_id.and_then(|id| self.topic_ids().stream_id(*id));
        batch.records.opens_transaction = envelope.version >= VERSION_OPENING_TRANSACTIONS;
        if batch.is_transactional
            && let Some(sequence) = batch.sequence
        {
            let instance = ProducerEpoch::new(sequence.producer, sequence.epoch);
            batch.records.transaction = Some((envelope.transactional_id.as_str().into(), instance));
        }
        let append = Action::Produce { batch: Box::new(batch.records), sent_bytes };
        let operations = [Operation::new(stream.clone(), append)];
        let name = batch.sequence.map_or(RequestName::None, RequestName::Producer);
        Request { name, client: self.node().client.clone(), ..Request::of(operations) }
    }

    /// Returns the refusal of a batch that the log has not taken.
    async fn refuse_batch(&self, refused: NotProduced, transactional_id: &str) -> Refusal {
        let NotProduced { mut refusal, is_lasting, awaits_handover, .. } = refused;
        if awaits_handover {
            let mut progress = self.node().progress();
            let own = Some(self.node().id());
            let is_over = progress.wait_for(|progress| progress.leader != own);
            let _ = tokio::time::timeout(HANDOVER_TIMEOUT, is_over).await;
        }
        if matches!(
            refusal.code,
            Code::InvalidProducerIdMapping | Code::ProducerFenced | Code::InvalidTxnState
        ) {
            refusal.message =
                format!("the transactional id {:?}: {refusal}", shortened(transactional_id));
        }
        if is_lasting { self.logged(refusal) } else { refusal }
    }

    /// Gives a producer its id. Clients ask any node for it, so this request is forwarded.
    pub(super) async fn register_producer(&self) -> Reply {
        // The id is random. An index of the log would be used again after a recovery, and then one
        // producer could pass for another. It has 63 bits, because Kafka's ids are signed.
        let id = random_u64() >> 1;
        let what = format_args!("the registration of a producer");
        if rights::allow(self.node(), &self.principal, Right::Append, Scope::Any, what).is_err() {
            return Response::InitProducerId(Err(Code::ClusterAuthorizationFailed)).into();
        }
        let begun = Instant::now();
        let request = Request::new(Command::Register { producer: id });
        let submission = Submission::new(request, begun + 2 * BARRIER_TIMEOUT);
        let done = submit::run(self.node(), submission, begun, &mut None).await;
        let code_of = |error| {
            let code = self.logged(refusal_of(error)).code;
            let is_final = matches!(code, Code::PolicyViolation | Code::TopicAuthorizationFailed);
            // A producer without transactions has no coordinator to look for.
            if is_final { code } else { Code::CoordinatorLoadInProgress }
        };
        let result = done.map(|_| ProducerEpoch::new(id, 0)).map_err(code_of);
        // This node may be cut off, and the client would ask it again and again.
        Reply { is_last: result.is_err(), response: Some(Response::InitProducerId(result)) }
    }
}
