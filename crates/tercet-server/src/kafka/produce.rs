//! Appends the batches of a producer, each as one entry, in the order of its connection.
//!
//! A client sends a batch again after a refusal. So no later batch of the connection may be appended, or it
//! would overtake the first. Only a new connection shows where the repetition begins.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tercet_client::{ApiError, Outcome, Reason, random_u64};
use tercet_kafka::data::Produce;
use tercet_kafka::{BatchLimits, Code, RawBatch, Refusal, Response, Topics};
use tercet_replica::{Action, Fence, Name, Operation, RequestId, Submitted, Unlisted};
use tokio::sync::{Semaphore, oneshot};

use super::errors::{group_code, refusal_of};
use super::gaps::Attempt;
use super::{BARRIER_TIMEOUT, Client, Reply, map_partitions, partitions, with_values};
use crate::budget::Reservation;
use crate::command::{Command, KafkaCommand, Memory, Proposal, stopping};
use crate::security::{Right, Scope};
use crate::service::rights;

/// The bytes of a connection's batches that may wait for their commit. A client without a limit of its own
/// would otherwise overload the leader, and be refused.
const IN_FLIGHT_BYTES: u32 = 8 << 20;
/// The batches of a request may take so many times `limits.request` when they are decoded.
const DECODED_FACTOR: usize = 4;
/// The memory for the answer to a batch, in bytes.
const ANSWER_BYTES: usize = 256;
/// The least time that a batch gets for its commit.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// The driver's answer to a submit that it has got.
pub(super) struct PendingAnswer(oneshot::Receiver<Result<Submitted, ApiError>>);

impl PendingAnswer {
    pub(super) async fn get(self, deadline: Instant) -> Result<Submitted, ApiError> {
        match tokio::time::timeout_at(deadline.into(), self.0).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(stopping().with_outcome(Outcome::Unknown)),
            Err(_) => Err(ApiError::new(Reason::Deadline, "no majority has it on disk yet")
                .with_outcome(Outcome::Unknown)),
        }
    }
}

/// The batches of one connection.
pub(super) struct Pipeline {
    fence: Fence,
    /// Each request without a response holds a clone.
    unanswered: Arc<()>,
    in_flight: Arc<Semaphore>,
    /// Whether a batch was refused here for a reason that ends the connection.
    is_broken: bool,
    has_warned_of_time: bool,
}

impl Pipeline {
    pub(super) fn new() -> Self {
        let in_flight = Semaphore::new(IN_FLIGHT_BYTES as usize).into();
        Self {
            fence: Fence::default(),
            unanswered: Arc::new(()),
            in_flight,
            is_broken: false,
            has_warned_of_time: false,
        }
    }

    /// Hands the batches of a request to the driver. Returns the wait for its reply.
    pub(super) async fn submit(
        &mut self,
        client: &Arc<Client>,
        request: Produce,
        mut taken: Reservation,
    ) -> impl Future<Output = Reply> + use<> {
        let (begun, Produce { is_transactional, acks, timeout, batches }) =
            (Instant::now(), request);
        let (mut proposals, mut decoded) = (Vec::new(), 0);
        let batches = client.streams(Right::Append, batches);
        for batch in partitions(&batches) {
            proposals.push(match batch {
                _ if is_transactional => Err(client.logged(Refusal::of_transactions())),
                _ if !(-1..=1).contains(&acks) => {
                    Err(Code::InvalidRequiredAcks.because("acks is 0, 1 or all"))
                }
                Ok((stream, bytes)) => {
                    self.decode(client, (stream, bytes), &mut taken, &mut decoded).await
                }
                Err(refusal) => Err(refusal.clone()),
            });
        }
        let share = u32::try_from(taken.bytes()).unwrap_or(u32::MAX).min(IN_FLIGHT_BYTES);
        let permit = Arc::clone(&self.in_flight).acquire_many_owned(share).await.ok();
        let memory = Memory { _taken: Some(taken), _permit: permit };
        if Arc::strong_count(&self.unanswered) == 1 {
            self.fence.renew();
        }
        let (memory, taken) =
            (Arc::new(memory), client.node().budget.take_anyway(proposals.len() * ANSWER_BYTES));
        let term = client.node().progress.borrow().term;
        let submit = |proposal| {
            (attempt_of(&proposal, term), client.submit_fenced(proposal, &self.fence, &memory))
        };
        let answers: Vec<_> = proposals.into_iter().map(|proposal| proposal.map(submit)).collect();
        let deadline = client.context.deadline(Some(timeout.max(TIMEOUT_MIN)));
        let (fence, unanswered, mut is_last) =
            (self.fence.clone(), Arc::clone(&self.unanswered), self.is_broken);
        let (topics, client) = (map_partitions(batches, |_, _, _| ()), Arc::clone(client));
        async move {
            let (_held, mut offsets) = ((unanswered, taken), Vec::new());
            for answer in answers {
                offsets.push(match answer {
                    Ok((attempt, answer)) => match answer.get(deadline).await {
                        Ok(done) => Ok(done.results[0] - 1),
                        Err(error) => {
                            fence.close();
                            is_last = true;
                            Err(client.refusal_of_batch(error, attempt))
                        }
                    },
                    Err(refusal) => Err(refusal),
                });
            }
            client.node().metrics().observe_submit(begun.elapsed());
            reply(acks, with_values(topics, offsets), is_last)
        }
    }

    /// Decodes a batch, and adds its memory to that of its request. `decoded` is the sum so far.
    async fn decode(
        &mut self,
        client: &Client,
        (stream, bytes): (&Name, &Bytes),
        taken: &mut Reservation,
        decoded: &mut usize,
    ) -> Result<Proposal, Refusal> {
        let of_node = client.context.intake.limits;
        let limits = BatchLimits {
            bytes_max: of_node.request_bytes_max,
            records_max: of_node.request_records_max,
        };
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
        let batch = raw.decode();
        taken.resize_anyway(before + batch.as_ref().map_or(0, |batch| batch.memory));
        // A bomb costs the time to decompress it, so the connection gets no second one.
        let batch = batch.map_err(refuse).inspect_err(|_| self.is_broken = is_compressed)?;
        *decoded += batch.memory;
        if batch.has_early_times && !std::mem::replace(&mut self.has_warned_of_time, true) {
            tracing::warn!(
                "a Kafka client at {} sends timestamps before 1970 to the stream {stream}. They cannot \
                 be stored, so these records get the leader's time: keep such a time in a header",
                client.from
            );
        }
        let append = Action::Append { records: batch.records, expect_next: None };
        let operations = vec![Operation::new(stream.clone(), append)];
        of_node.check_operations(&operations).map_err(|error| client.logged(refusal_of(error)))?;
        let request =
            RequestId::Unlisted(batch.sequence.map_or(Unlisted::Unnamed, Unlisted::Batch));
        Ok(Proposal { operations, request: Some(request), ..Proposal::empty(client.deadline()) })
    }
}

fn attempt_of(proposal: &Proposal, term: u64) -> Option<Attempt> {
    let Some(RequestId::Unlisted(Unlisted::Batch(sequence))) = proposal.request else {
        return None;
    };
    Some(Attempt { term, sequence, stream: proposal.operations.first()?.stream.clone() })
}

/// A client that wants no response learns of an error only by the end of its connection.
fn reply(acks: i16, offsets: Topics<Result<u64, Refusal>>, is_last: bool) -> Reply {
    if acks == 0 {
        return Reply { response: None, is_last: partitions(&offsets).any(Result::is_err) };
    }
    Reply { response: Some(Response::Produce(offsets)), is_last }
}

impl Client {
    fn refusal_of_batch(&self, error: ApiError, attempt: Option<Attempt>) -> Refusal {
        if matches!(
            error.reason,
            Reason::DiskFull | Reason::TooMany | Reason::TooLarge | Reason::UpgradeNeeded
        ) {
            self.log(&error.message);
        }
        let refusal = refusal_of(error);
        match attempt.filter(|_| refusal.code == Code::OutOfOrderSequenceNumber) {
            Some(attempt) => self.refusal_of_gap(refusal, attempt),
            None => refusal,
        }
    }

    /// Hands a submit to this node's driver at once. The driver gets them in the order of the calls.
    pub(super) fn submit_fenced(
        &self,
        submit: Proposal,
        fence: &Fence,
        memory: &Arc<Memory>,
    ) -> PendingAnswer {
        let (reply, answer) = oneshot::channel();
        let (client, fence, memory) =
            (self.principal.name.clone(), fence.clone(), Arc::clone(memory));
        // If the driver has ended, the channel of the answer says so.
        let _ = self.node().commands.send(Command::Kafka(KafkaCommand::Submit {
            client,
            submit,
            fence,
            memory,
            reply,
        }));
        PendingAnswer(answer)
    }

    /// Gives a producer its id. Clients ask any node for it, so this request is forwarded.
    pub(super) async fn register_producer(&self) -> Reply {
        // An index of the log would be used again after a recovery, and then one producer could pass for another.
        let id = random_u64() >> 1;
        let what = format_args!("the registration of a producer");
        if let Err(error) =
            rights::allow(self.node(), &self.principal, Right::Append, Scope::Any, what)
        {
            return Response::InitProducerId(Err(
                Code::ClusterAuthorizationFailed.because(error.message)
            ))
            .into();
        }
        let (begun, request) = (Instant::now(), Some(RequestId::Unlisted(Unlisted::Register(id))));
        let proposal = Proposal { request, ..Proposal::empty(begun + 2 * BARRIER_TIMEOUT) };
        let done = crate::service::submit::run(self.node(), proposal, begun, &mut None).await;
        let result = done.map(|_| id).map_err(|error| {
            let refusal = self.logged(refusal_of(error));
            let may_pass = matches!(
                group_code(&refusal),
                Code::NotCoordinator | Code::CoordinatorNotAvailable
            );
            Refusal {
                code: if may_pass { Code::CoordinatorLoadInProgress } else { refusal.code },
                ..refusal
            }
        });
        // This node may be cut off, and the client would ask it again and again.
        Reply { is_last: result.is_err(), response: Some(Response::InitProducerId(result)) }
    }
}
