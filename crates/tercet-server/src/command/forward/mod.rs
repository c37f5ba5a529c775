//! The encoding of submits that a node forwards to the leader, and of the answers. A submit is
//! forwarded at most once.
//!
//! Each has a *label*: its name, or the whole of a request that has no records. Its operations take
//! one of four forms:
//!
//! | operations | field |
//! | --- | --- |
//! | an append of bare values to `default` | `records` and `expect_next` |
//! | a trim of `default` | only the label, and `accepts_loss` |
//! | any others, while the cluster has version 5 | `operations_of_version_5` |
//! | any others | `operations` |

mod version_5;

use std::fmt::Display;
use std::time::Instant;

use bytes::Bytes;
use prost::Message as _;
use tercet_client::v1::SubmitResponse;
use tercet_client::v1::submit_stream_response::Result as Answer;
use tercet_client::{ApiError, Outcome, Reason, from_detail, to_detail};
use tercet_raft::NodeId;
use tercet_replica::{Request, RequestId, Submitted, VERSION_MIN};
use tercet_streams::format::plain;
use tercet_streams::{Catalog, ClientName, NewRecord, Operation, Reach, SPLIT_OPERATIONS};

use self::version_5::WireOperation;
use super::limits::check_parts;
use super::steps::millis;

/// A forwarded submit on the wire.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct WireSubmit {
    /// A number that the answer repeats.
    #[prost(uint64, tag = "1")]
    id: u64,
    /// The values of an append to `default`.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    records: Vec<Bytes>,
    /// The request's label, encoded as in the log.
    #[prost(bytes = "bytes", tag = "3")]
    request: Bytes,
    #[prost(uint64, optional, tag = "4")]
    expect_next: Option<u64>,
    #[prost(bool, tag = "5")]
    wait_all: bool,
    /// How long the caller still waits, in milliseconds.
    #[prost(uint64, tag = "6")]
    deadline_ms: u64,
    /// The name of the client; empty if it is anonymous.
    #[prost(string, tag = "7")]
    client: String,
    /// The operations, while the cluster has version 5.
    #[prost(message, repeated, tag = "8")]
    operations_of_version_5: Vec<WireOperation>,
    /// Whether a trim of `default`, which is sent as its name alone, accepts a loss.
    #[prost(bool, tag = "9")]
    accepts_loss: bool,
    /// Each as [`Operation::encode`] writes it.
    #[prost(bytes = "bytes", repeated, tag = "10")]
    operations: Vec<Bytes>,
}

/// The answer on the wire: a `SubmitStreamResponse`, with the results of the operations.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct WireReply {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(oneof = "Answer", tags = "2, 3")]
    result: Option<Answer>,
    #[prost(uint64, repeated, tag = "15")]
    results: Vec<u64>,
}

/// The answer to a forwarded submit. `id` is the number that this node gave it.
#[derive(Debug)]
pub(crate) struct ForwardReply {
    pub(crate) id: u64,
    pub(crate) result: Result<Submitted, ApiError>,
}

/// The first version whose programs know that a bare name means the whole topic.
pub(crate) const VERSION_WHOLE_TOPICS: u32 = 6;

/// Refuses a request that a leader with an older program would drop without an answer, or carry out
/// on the first partition alone.
pub(crate) fn refusal_for_older_leader(request: &Request, catalog: &Catalog) -> Option<ApiError> {
    let refusal = |which: &str| {
        let why = format!(
            "the leader runs an older program, which {which}: install this program on all nodes, or \
             let a new node lead with `tercet transfer`"
        );
        ApiError::new(Reason::UpgradeNeeded, why)
    };
    if request.operations().len() > SPLIT_OPERATIONS {
        return Some(refusal(&format!("takes at most {SPLIT_OPERATIONS} parts in a request")));
    }
    let needs_routing = |operation: &&Operation| {
        // Records without keys may go to any partition, so the first one will do.
        let records = operation.records();
        let has_no_key = !records.is_empty() && records.iter().all(|record| record.key.is_none());
        operation.reach != Reach::Stream && !has_no_key && catalog.has_partitions(&operation.stream)
    };
    let topic = &request.operations().iter().find(needs_routing)?.stream;
    Some(super::of_stream(topic, refusal("takes the topic for its first partition")))
}

/// Encodes a request so that each program of the cluster's version understands it.
pub(crate) fn encode_submit(
    id: u64,
    request: &Request,
    deadline: Instant,
    cluster_version: u32,
) -> WireSubmit {
    let label = request.label();
    let operations = request.operations();
    let time_left = deadline.saturating_duration_since(Instant::now());
    let mut wire = WireSubmit {
        id,
        client: request.client.to_string(),
        request: label.to_bytes(),
        wait_all: request.wait_all,
        deadline_ms: millis(time_left),
        ..WireSubmit::default()
    };
    // Plain values are not copied, and a trim of `default` is all in its label.
    if let Some((records, expect_next)) = plain::as_append(operations) {
        wire.records = records.iter().filter_map(|record| record.value.clone()).collect();
        wire.expect_next = expect_next;
    } else if matches!(label, RequestId::Trim { .. }) {
        wire.accepts_loss = operations.iter().any(|operation| operation.accepts_loss);
    } else if cluster_version == VERSION_MIN {
        wire.operations_of_version_5 = operations.iter().map(WireOperation::of).collect();
    } else {
        wire.operations = operations.iter().map(encode_operation).collect();
    }
    wire
}

fn encode_operation(operation: &Operation) -> Bytes {
    let record_bytes = operation.records().iter().map(NewRecord::bytes).sum::<usize>();
    // The capacity is a guess at the framing of each record, and of the operation.
    let mut out = Vec::with_capacity(record_bytes + 16 * operation.records().len() + 64);
    operation.encode(&mut out);
    out.into()
}

/// Returns the refusal of a forwarded request that the leader cannot read.
pub(crate) fn unreadable(why: impl Display) -> ApiError {
    super::invalid(format!(
        "the leader cannot read the request that another node has forwarded ({why}): send it to the \
         leader, and install the same program on all nodes"
    ))
}

/// Returns the error for a forwarded request whose answer cannot be read.
pub(crate) fn unreadable_answer(why: impl Display) -> ApiError {
    let why = format!(
        "this node cannot read the leader's answer ({why}): install the same program on all nodes"
    );
    ApiError::new(Reason::Internal, why).with_outcome(Outcome::Unknown)
}

/// Returns the number for the answer, and the request or its refusal. The number comes first on the
/// wire, so it is known whatever follows, and the sender never waits in vain.
pub(crate) fn decode_submit(message: Bytes) -> (u64, Result<Request, ApiError>) {
    let mut wire = WireSubmit::default();
    let decoded = wire.merge(message).map_err(unreadable);
    (wire.id, decoded.and_then(|()| request_of(wire)))
}

fn request_of(wire: WireSubmit) -> Result<Request, ApiError> {
    let label = RequestId::from_bytes(&wire.request);
    let label = label.ok_or_else(|| unreadable("its name cannot be read"))?;
    let client = match &*wire.client {
        "" => Some(ClientName::ANONYMOUS),
        name => ClientName::new(name),
    };
    let client = client.ok_or_else(|| unreadable("the name of its client is not valid"))?;
    let needs_records = matches!(label, RequestId::Numbered(_) | RequestId::Key(_));
    let count = wire.operations.len() + wire.operations_of_version_5.len();
    if count == 0 {
        // A request that waits for every member may only recall records that are committed.
        if wire.records.is_empty() && needs_records && !wire.wait_all {
            return Err(unreadable("it has no records"));
        }
    } else if !needs_records || !wire.records.is_empty() || wire.expect_next.is_some() {
        return Err(unreadable("it has operations, and is another request as well"));
    }
    check_parts(count)?;
    let mut operations = Vec::new();
    for bytes in &wire.operations {
        let operation = Operation::decode(bytes);
        operations.push(operation.ok_or_else(|| unreadable("an operation is unknown"))?);
    }
    for operation in wire.operations_of_version_5 {
        operations.push(operation.into_operation()?);
    }
    if !wire.records.is_empty() {
        operations.push(Operation::of_values(wire.records, wire.expect_next));
    }
    let request = if let RequestId::Trim { before } = label {
        let trim = Operation::trim_default(before);
        Request::of([Operation { accepts_loss: wire.accepts_loss, ..trim }])
    } else {
        Request::with_label(label, operations)
    };
    Ok(Request { client, wait_all: wire.wait_all, ..request })
}

pub(crate) fn encode_reply(id: u64, result: &Result<Submitted, ApiError>) -> WireReply {
    let answer = Some(match result {
        Ok(done) => Answer::Done(response_of(done)),
        Err(error) => Answer::Error(to_detail(error)),
    });
    WireReply {
        id,
        result: answer,
        results: result.as_ref().map(|done| done.results.clone()).unwrap_or_default(),
    }
}

/// Returns the message for clients.
pub(crate) fn response_of(done: &Submitted) -> SubmitResponse {
    SubmitResponse {
        first_seq: done.first_seq,
        last_seq: done.last_seq,
        term: done.term,
        index: done.index,
        duplicate: done.duplicate,
        durable_on: done.durable_on.iter().map(|node| u32::from(node.slot())).collect(),
        key_held_s: done.key_held_ms.map(|ms| ms / 1000),
        stream: None,
    }
}

/// An answer that cannot be read becomes an error for its request, as in [`decode_submit`].
pub(crate) fn decode_reply(message: Bytes) -> ForwardReply {
    let mut wire = WireReply::default();
    let decoded = wire.merge(message).map_err(unreadable_answer);
    ForwardReply { id: wire.id, result: decoded.and_then(|()| result_of(wire)) }
}

fn result_of(wire: WireReply) -> Result<Submitted, ApiError> {
    let node = |slot: u32| u8::try_from(slot).ok().and_then(NodeId::new);
    match wire.result.ok_or_else(|| unreadable_answer("it is empty"))? {
        Answer::Done(done) => Ok(Submitted {
            first_seq: done.first_seq,
            last_seq: done.last_seq,
            term: done.term,
            index: done.index,
            duplicate: done.duplicate,
            key_held_ms: done.key_held_s.map(|s| s.saturating_mul(1000)),
            durable_on: done.durable_on.into_iter().filter_map(node).collect(),
            results: wire.results,
        }),
        Answer::Error(detail) => Err(from_detail(detail)),
    }
}

#[cfg(test)]
mod tests {
    use tercet_raft::Random;
    use tercet_replica::VERSION_MAX;
    use tercet_streams::{Action, ExpectedSettings, LiveKey};

    use super::*;
    use crate::command::steps::of_each_kind;

    #[test]
    fn answers_come_back_as_they_were_given() {
        let done = Submitted {
            first_seq: 3,
            last_seq: 4,
            term: 2,
            index: 9,
            duplicate: true,
            key_held_ms: Some(600_000),
            durable_on: [1, 3].into_iter().filter_map(NodeId::new).collect(),
            results: vec![3, 0, u64::MAX],
        };
        let mut error = ApiError::new(Reason::Conflict, "no");
        error.next_seq = Some(7);
        let unknown =
            ApiError::new(Reason::LeadershipLost, "lost").with_leader(Some("a:1".to_owned()));
        for result in [Ok(done), Err(error), Err(unknown)] {
            let message = Bytes::from(encode_reply(5, &result).encode_to_vec());
            let reply = decode_reply(message);
            assert_eq!((reply.id, reply.result), (5, result));
        }
    }

    #[test]
    fn a_request_comes_back() {
        let (key, values) = (RequestId::from(77), vec![Bytes::from_static(b"a"), Bytes::new()]);
        let for_topic = |reach| Operation {
            stream: "users".parse().unwrap(),
            reach,
            ..Operation::of_values(values.clone(), None)
        };
        let live_keys = vec![LiveKey { record: 1, partition: 3 }];
        let reaches = [Reach::Topic, Reach::Searched(Vec::new()), Reach::Searched(live_keys)];
        let expected = ExpectedSettings { is_compacted: Some(false), ..Default::default() };
        let checked = Operation {
            expected: Some(Box::new(expected)),
            ..Operation::new("users".parse().unwrap(), Action::Compact)
        };
        for (label, operations) in [
            (key.clone(), vec![checked]),
            (key.clone(), reaches.map(for_topic).into()),
            (key.clone(), of_each_kind()),
            (key.clone(), vec![Operation::of_values(values, Some(3))]),
            (key, Vec::new()),
            (RequestId::Trim { before: 9 }, Vec::new()),
            (RequestId::Unlisted(tercet_replica::Unlisted::Register(4)), Vec::new()),
        ] {
            let client = "billing".parse().unwrap();
            let request =
                Request { client, wait_all: true, ..Request::with_label(label, operations) };
            for version in [VERSION_MIN, VERSION_MAX] {
                let wire = encode_submit(8, &request, Instant::now(), version);
                let (id, back) = decode_submit(wire.encode_to_vec().into());
                let back = back.unwrap();
                assert_eq!((id, &back.client, back.wait_all), (8, &request.client, true));
                assert_eq!((&back.name, &back.command), (&request.name, &request.command));
            }
        }
    }

    #[test]
    fn only_an_upgraded_cluster_gets_what_release_0_4_0_does_not_know() {
        let request = Request::with_label(RequestId::from(77), of_each_kind());
        assert!(encode_submit(8, &request, Instant::now(), VERSION_MIN).operations.is_empty());
        let wire = encode_submit(8, &request, Instant::now(), VERSION_MAX);
        assert!(wire.operations_of_version_5.is_empty());
    }

    #[test]
    fn a_cut_operation_is_refused_and_a_changed_one_is_decoded_or_refused() {
        let mut random = Random::new(1);
        for operation in of_each_kind() {
            let bytes = encode_operation(&operation);
            for length in 0..bytes.len() {
                assert_eq!(Operation::decode(&bytes.slice(..length)), None, "{operation:?}");
            }
            for _ in 0..2_000 {
                let mut changed = bytes.to_vec();
                let at = usize::try_from(random.below(changed.len() as u64)).unwrap();
                changed[at] = u8::try_from(random.below(256)).unwrap();
                if let Some(other) = Operation::decode(&changed.into()) {
                    assert_eq!(Operation::decode(&encode_operation(&other)), Some(other));
                }
            }
        }
    }

    #[test]
    fn a_submit_that_cannot_be_read_is_refused_under_its_number() {
        let request = Request::with_label(RequestId::from(77), of_each_kind());
        let valid = encode_submit(8, &request, Instant::now(), VERSION_MAX);
        let encoded = |change: fn(&mut WireSubmit)| {
            let mut wire = valid.clone();
            change(&mut wire);
            wire.encode_to_vec()
        };
        for (message, says) in [
            (encoded(|wire| wire.request = Bytes::from_static(b"\xff")), "its name"),
            (encoded(|wire| wire.client = "\n".to_owned()), "its client"),
            (encoded(|wire| wire.expect_next = Some(1)), "another request as well"),
            (encoded(|wire| wire.operations[0].clear()), "an operation is unknown"),
            (encoded(|wire| wire.operations.resize(1301, Bytes::new())), "1300 are"),
            ([valid.encode_to_vec(), vec![0xff]].concat(), "cannot read"),
        ] {
            let (id, request) = decode_submit(message.into());
            let error = request.unwrap_err();
            assert_eq!((id, error.outcome), (8, Outcome::NotAppended));
            assert!(error.message.contains(says), "{error}");
        }
    }

    #[test]
    fn an_answer_that_cannot_be_read_leaves_the_outcome_unknown() {
        let empty = WireReply { id: 5, ..WireReply::default() }.encode_to_vec();
        for message in [empty.clone(), [empty, vec![0xff]].concat()] {
            let reply = decode_reply(message.into());
            assert_eq!((reply.id, reply.result.unwrap_err().outcome), (5, Outcome::Unknown));
        }
    }

    #[test]
    fn an_older_leader_gets_no_more_parts_than_it_answers() {
        let refusal = |count| {
            let request = Request::of(vec![Operation::trim_default(1); count]);
            refusal_for_older_leader(&request, &Catalog::plain(0, 1))
                .map(|it| (it.reason, it.outcome))
        };
        assert_eq!(refusal(300), None);
        assert_eq!(refusal(301), Some((Reason::UpgradeNeeded, Outcome::NotAppended)));
    }
}
