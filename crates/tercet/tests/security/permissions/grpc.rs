//! The rows of gRPC.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::Pin;

use axum::body::HttpBody as _;
use prost::Message;
use prost_types::FileDescriptorSet;
use tercet_client::v1;
use tercet_testkit::Cluster;

use super::*;

/// The status `PERMISSION_DENIED`.
const DENIED: &str = "7";

/// Makes a message of these fields, and of the defaults of the others.
macro_rules! message {
    ($name:ident { $($field:ident: $value:expr),* }) => {{
        let mut message = v1::$name::default();
        $(message.$field = $value.into();)*
        message
    }};
}

/// Sends one message, and reads the first of the answer.
async fn call(caller: &mut Caller, name: &str, message: &[u8]) -> anyhow::Result<Answer> {
    let frame = [&[0][..], &u32::try_from(message.len())?.to_be_bytes(), message].concat();
    let request = format!("POST /tercet.v1.{name}");
    let response = caller.http.send(&request, "application/grpc", frame).await?;
    let (head, mut body) = response.into_parts();
    let first = poll_fn(|task| Pin::new(&mut body).poll_frame(task)).await.transpose()?;
    let ending = first.as_ref().and_then(|frame| frame.trailers_ref()).unwrap_or(&head.headers);
    let is_denied = ending.get("grpc-status").is_some_and(|status| status == DENIED);
    let data = first.as_ref().and_then(|frame| frame.data_ref()).cloned().unwrap_or_default();
    let text = format!("{:?} {}", ending.get("grpc-message"), data.escape_ascii());
    // This call refuses each of its requests in an answer.
    let is_refused = is_denied || name == "Streams/AppendMany" && text.contains("use a token");
    Ok(Answer { is_refused, text })
}

fn row(
    name: &'static str,
    allowed: &'static str,
    message: &(impl Message + std::fmt::Debug),
) -> Row {
    let bytes = message.encode_to_vec();
    let send =
        move |cluster: &Cluster, caller: &mut Caller| cluster.run(call(caller, name, &bytes));
    Row { name: name.to_owned(), allowed, text: format!("{message:?}"), send: Box::new(send) }
}

fn atomic_rows(name: &'static str) -> [Row; 4] {
    let append = message!(StreamAppend { stream: "a.t", records: [v1::NewRecord::new("1")] });
    let position = message!(PositionChange { stream: "a.t", consumer: "g", next_seq: 2 });
    let trim = message!(StreamTrim { stream: "a.t", what: v1::stream_trim::What::Before(1) });
    let ack = message!(Acknowledgement { queue: "q", lease_id: "x", stream: "a.t", accept: [1] });
    [
        row(name, APPEND_TOPIC, &message!(AppendRequest { appends: [append] })),
        row(name, USE_GROUP, &message!(AppendRequest { positions: [position] })),
        row(name, OPERATE_TOPIC, &message!(AppendRequest { trims: [trim] })),
        row(name, USE_GROUP, &message!(AppendRequest { acks: [ack] })),
    ]
}

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    let submit = message!(SubmitRequest { records: ["1".into()] });
    let read = message!(ReadRequest { from_seq: 1_u64 });
    let create = v1::change_stream_request::Change::Create(v1::Retention::default());
    let first = v1::reset_group_request::To::First(true);
    let reset = v1::change_queue_request::Change::Reset(v1::QueueStart::default());
    let text = v1::search_request::What::Text("hush".to_owned());
    let part = message!(ImportPart { stream: "a.t" });
    let offset = message!(ImportOffset { stream: "a.t" });
    let mut rows = vec![
        row("Log/Submit", APPEND_ALL, &submit),
        row("Log/SubmitStream", APPEND_ALL, &submit),
        row("Log/OpenSession", "agwtpqnol", &()),
        row("Log/Read", READ_ALL, &read),
        row("Log/ReadStream", READ_ALL, &read),
        row("Log/Tail", READ_ALL, &()),
        row("Log/Trim", OPERATE, &message!(TrimRequest { what: v1::Trim::Before(1) })),
        row("Streams/ReadRecords", READ_TOPIC, &message!(ReadRecordsRequest { stream: "a.t" })),
        row("Streams/ReadTopic", READ_TOPIC, &message!(ReadTopicRequest { topic: "a.t" })),
        row("Streams/ListStreams", READ_SOME, &()),
        row("Streams/GetStream", READ_TOPIC, &message!(GetStreamRequest { stream: "a.t" })),
        row("Streams/ChangeStream", OPERATE_TOPIC, &message!(ChangeStreamRequest { stream: "a.t", change: create })),
        row("Groups/ListGroups", READ_SOME, &()),
        row("Groups/GetGroup", READ_SOME, &message!(GetGroupRequest { group: "g" })),
        row("Groups/ResetGroup", OPERATE_GROUP, &message!(ResetGroupRequest { group: "g", to: first })),
        row("Groups/DeleteGroup", OPERATE_GROUP, &message!(DeleteGroupRequest { group: "g" })),
        row("Groups/CountPartitions", USE_TOPIC, &message!(CountPartitionsRequest { topic: "a.t" })),
        row("Queues/Acquire", USE_GROUP, &message!(AcquireRequest { queue: "q" })),
        row("Queues/ListQueues", READ_SOME, &()),
        row("Queues/GetQueue", READ_SOME, &message!(GetQueueRequest { queue: "q" })),
        row("Queues/ChangeQueue", OPERATE_GROUP, &message!(ChangeQueueRequest { queue: "q", change: reset })),
        row("Queues/RetryDeadLetters", OPERATE_GROUP, &message!(RetryDeadLettersRequest { queue: "q" })),
        row("Diagnostics/Search", READ_TOPIC, &message!(SearchRequest { topic: "a.t", what: text })),
        row("Diagnostics/ListClients", READ_SOME, &()),
        row("Cluster/Status", MONITOR, &()),
        row("Cluster/Explain", MONITOR, &()),
        row("Cluster/Members", MONITOR, &()),
        row("Cluster/Watch", READ_ALL, &()),
        row("Cluster/ChangeMember", OPERATE, &()),
        row("Cluster/TransferLeadership", OPERATE, &()),
        row("Cluster/Revoke", OPERATE, &message!(RevokeRequest { name: "nobody" })),
        row("Setup/Form", OPERATE, &()),
        row("Admin/ReadEntries", OPERATE, &()),
        row("Admin/Upgrade", OPERATE, &()),
        row("Storage/Clean", OPERATE, &()),
        row("Transactions/ListTransactions", OPERATE, &()),
        row("Transactions/AbortTransaction", OPERATE, &()),
        row("Imports/PrepareImport", OPERATE_TOPIC, &message!(PrepareImportRequest { topic: "a.t", source: "s", partitions: 1_u32 })),
        row("Imports/ImportBatches", OPERATE_TOPIC, &message!(ImportBatchesRequest { parts: [part] })),
        row("Imports/ImportOffsets", OPERATE_GROUP, &message!(ImportOffsetsRequest { group: "g", offsets: [offset] })),
        row("Imports/FinishImport", OPERATE_TOPIC, &message!(FinishImportRequest { topic: "a.t" })),
        row("Lab/Look", READ_ALL, &()),
        row("Lab/Interfere", OPERATE, &()),
    ];
    rows.extend(atomic_rows("Streams/Append"));
    rows.extend(atomic_rows("Streams/AppendMany"));
    rows
}

/// Returns the calls of the schema. Another program serves the agents of the lab.
pub(super) fn offered() -> anyhow::Result<BTreeSet<String>> {
    let files = FileDescriptorSet::decode(v1::FILE_DESCRIPTOR_SET)?.file;
    let services = files.iter().flat_map(|file| &file.service);
    let mut offered = BTreeSet::new();
    for service in services.filter(|service| service.name() != "LabAgent") {
        let calls = service.method.iter();
        offered.extend(calls.map(|call| format!("{}/{}", service.name(), call.name())));
    }
    Ok(offered)
}
