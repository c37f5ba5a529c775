//! Checks the batches of a producer, and submits each as one entry. Its [`Pipeline`] keeps them in order.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tercet_client::random_u64;
use tercet_kafka::data::{Produce, Produced};
use tercet_kafka::pipeline::{NotProduced, Pipeline};
use tercet_kafka::{
    BatchLimits, ByPartition, CheckedBatch, Code, RawBatch, Refusal, Response, TopicRef,
};
use tercet_replica::{Command, Request, RequestName};
use tercet_streams::{Action, Catalog, Name, Operation, ProducerEpoch};
use tercet_text::shortened;
use tokio::sync::Semaphore;

use super::errors::refusal_of;
use super::metadata::topic_ids::TopicNames;
use super::{BARRIER_TIMEOUT, Client, Reply, map_partitions, partitions, with_values};
use crate::budget::Reservation;
use crate::command::{Submission, SubmitMemory, of_stream};
use crate::security::{Right, Scope};
use crate::service::cluster::clients::Flow;
use crate::service::rights;
use crate::service::write::intake::run_decompression;
use crate::service::write::submit;

/// The bytes of a connection's batches that may wait for their commit. A client without a limit of its own
/// would otherwise overload the leader, and be refused.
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

/// The batches of one connection.
pub(super) struct ProducerState {
    pipeline: Pipeline,
    in_flight: Arc<Semaphore>,
    /// Whether a batch was refused here for a reason that ends the connection.
    is_broken: bool,
    names: TopicNames,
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

    /// Hands the batches of a request to the driver. Returns the wait for its reply.
    pub(super) async fn submit(
        &mut self,
        client: &Arc<Client>,
        (request, version): (Produce, i16),
        mut taken: Reservation,
    ) -> impl Future<Output = Reply> + use<> {
        let (begun, Produce { transactional_id, acks, timeout, batches }) =
            (Instant::now(), request);
        let (mut requests, mut decoded) = (Vec::new(), 0);
        let (batches, naming) = client.by_name(batches, &mut self.names).await;
        self.is_broken |=
            naming.refused.iter().any(|(.., why)| why.code == Code::NotLeaderOrFollower);
        let batches = client.streams(Right::Append, batches);
        for batch in partitions(&batches) {
            requests.push(match batch {
                _ if !(-1..=1).contains(&acks) => {
                    Err(Code::InvalidRequiredAcks.because("acks is 0, 1 or all"))
                }
                Ok((stream, bytes)) => {
                    let checked = self.check(client, stream, bytes, &mut taken, &mut decoded).await;
                    checked.map(|mut batch| {
                        let id = naming.ids.get(stream.split().0);
                        batch.records.topic_id =
                            id.and_then(|id| client.topic_ids().stream_id(*id));
                        batch.records.opens_transaction = version >= 12;
                        client.request_for(batch, stream, &transactional_id, bytes.len())
                    })
                }
                Err(refusal) => Err(refusal.clone()),
            });
        }
        let share = u32::try_from(taken.bytes()).unwrap_or(u32::MAX).min(IN_FLIGHT_BYTES);
        let permit = Arc::clone(&self.in_flight).acquire_many_owned(share).await.ok();
        let memory = SubmitMemory { _taken: taken, _permit: permit };
        let (memory, taken) =
            (Arc::new(memory), client.node().budget.take_anyway(requests.len() * ANSWER_BYTES));
        let term = client.node().progress.borrow().term;
        let mut submit = |mut request: Request| {
            let placed = self.pipeline.place(&mut request, term);
            (placed, submit::hand_over(client.node(), request, Some(Arc::clone(&memory))))
        };
        let answers: Vec<_> = requests.into_iter().map(|it| it.map(&mut submit)).collect();
        let deadline = client.context.deadline(Some(timeout.max(TIMEOUT_MIN)));
        let mut is_last = self.is_broken;
        let size = |(stream, bytes): (Name, Bytes)| (stream, bytes.len() as u64);
        let topics = map_partitions(batches, |_, _, batch| batch.ok().map(size));
        let client = Arc::clone(client);
        async move {
            let (_held, mut offsets) = (taken, Vec::new());
            for answer in answers {
                offsets.push(match answer {
                    Ok((placed, sent)) => {
                        match placed.answer(sent.outcome(deadline).await, &client.port.gaps) {
                            Ok(produced) => Ok(produced),
                            Err(refused) => {
                                is_last |= refused.ends_connection;
                                Err(client.refuse_batch(refused, &transactional_id).await)
                            }
                        }
                    }
                    Err(refusal) => Err(refusal),
                });
            }
            for (batch, offset) in partitions(&topics).zip(&offsets) {
                if let (Some((stream, bytes)), Ok(_)) = (batch, offset) {
                    client.node().count(Flow::Written, stream, *bytes);
                }
            }
            client.node().metrics().observe_submit(begun.elapsed());
            let mut results = naming.restore(with_values(topics, offsets), |why| Err(why.clone()));
            client.note_deleted_ids(&mut results).await;
            reply(acks, results, is_last)
        }
    }

    /// Checks a batch, and adds its memory to that of its request. `decoded` is the size of the records so far.
    async fn check(
        &mut self,
        client: &Client,
        stream: &Name,
        bytes: &Bytes,
        taken: &mut Reservation,
        decoded: &mut usize,
    ) -> Result<CheckedBatch, Refusal> {
        let mut of_node = client.context.intake.limits;
        let mut limits = BatchLimits::of_bytes(of_node.request_bytes_max);
        limits.records_max = limits.records_max.max(of_node.request_records_max);
        self.is_broken |= *decoded > DECODED_FACTOR * limits.bytes_max;
        if self.is_broken {
            return Err(
                Code::NotLeaderOrFollower.because("send the batch again, on a new connection")
            );
        }
        let refuse = |refusal: Refusal| {
            client.logged(refusal.code.because(format!("stream {stream}: {refusal}")))
        };
        let raw = RawBatch::new(bytes, limits).map_err(refuse);
        let raw =
            raw.inspect_err(|refusal| self.is_broken = refusal.code == Code::CorruptMessage)?;
        let is_compressed = raw.is_compressed();
        if is_compressed && *decoded > 0 {
            // Other clients get their turn between two decompressions.
            tokio::task::yield_now().await;
        }
        let before = taken.bytes();
        taken.make_room(before + raw.memory_max()).await;
        let may_stay_compressed = !stream.is_default();
        let input_bytes = if is_compressed { bytes.len() } else { 0 };
        let batch =
            run_decompression(client.node(), input_bytes, move || raw.check(may_stay_compressed))
                .await;
        taken.resize_anyway(before + batch.as_ref().map_or(0, |batch| batch.memory));
        // A bomb costs the time to decompress it, so the connection gets no second one.
        let batch = batch.map_err(refuse).inspect_err(|_| self.is_broken = is_compressed)?;
        *decoded += batch.records.plain_bytes;
        if batch.records.times_ms.0 < NO_TIME
            && !client.stamps_records(stream).await.inspect_err(|_| self.is_broken = true)?
        {
            let why = "a timestamp before 1970 cannot be stored: keep such a time in a header";
            return Err(refuse(Code::InvalidTimestamp.because(why)));
        }
        if batch.records.largest_bytes > of_node.value_bytes_max
            && client.has_own_limit(stream).await.inspect_err(|_| self.is_broken = true)?
        {
            of_node.value_bytes_max = of_node.request_bytes_max;
        }
        let checked = of_node.check_batch(&batch.records).map_err(|error| of_stream(stream, error));
        checked.map_err(|error| client.logged(refusal_of(error)))?;
        Ok(batch)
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

    /// Returns whether a topic's `max.message.bytes` replaces the node's limit for a record. The log checks it.
    async fn has_own_limit(&self, stream: &Name) -> Result<bool, Refusal> {
        if self.record_bytes_ceiling() <= self.context.intake.limits.value_bytes_max {
            return Ok(false);
        }
        let look = |catalog: &Catalog| catalog.setting(stream, "max.message.bytes").is_some();
        let found = self.node().inspect(true, Instant::now() + BARRIER_TIMEOUT, look).await;
        found.map_err(|error| Code::NotLeaderOrFollower.because(error.message))
    }

    /// Returns whether a topic gives all records the leader's time, whichever they have.
    async fn stamps_records(&self, stream: &Name) -> Result<bool, Refusal> {
        let look = |catalog: &Catalog| catalog.has_append_time(stream);
        let found = self.node().inspect(true, Instant::now() + BARRIER_TIMEOUT, look).await;
        found.map_err(|error| Code::NotLeaderOrFollower.because(error.message))
    }

    fn request_for(
        &self,
        mut batch: CheckedBatch,
        stream: &Name,
        transactional_id: &str,
        sent_bytes: usize,
    ) -> Request {
        if let Some(sequence) = batch.sequence.filter(|_| batch.is_transactional) {
            let instance = ProducerEpoch::new(sequence.producer, sequence.epoch);
            batch.records.transaction = Some((transactional_id.into(), instance));
        }
        let append = Action::Produce { batch: Box::new(batch.records), sent_bytes };
        let operations = [Operation::new(stream.clone(), append)];
        let name = batch.sequence.map_or(RequestName::None, RequestName::Producer);
        Request { name, client: self.node().client.clone(), ..Request::of(operations) }
    }

    async fn refuse_batch(&self, refused: NotProduced, transactional_id: &str) -> Refusal {
        let NotProduced { mut refusal, is_lasting, awaits_handover, .. } = refused;
        if awaits_handover {
            let (mut progress, own) = (self.node().progress(), Some(self.node().id()));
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
        // An index of the log would be used again after a recovery, and then one producer could pass for another.
        let id = random_u64() >> 1;
        let what = format_args!("the registration of a producer");
        if rights::allow(self.node(), &self.principal, Right::Append, Scope::Any, what).is_err() {
            return Response::InitProducerId(Err(Code::ClusterAuthorizationFailed)).into();
        }
        let (begun, request) = (Instant::now(), Request::new(Command::Register { producer: id }));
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
