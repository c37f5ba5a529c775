//! Compiles the wire schema without `protoc`: `cargo run -p tercet-codegen [OUTPUT_DIRECTORY]`.
//!
//! The result is checked in, so that nobody else has to build the compiler.

use std::path::{Path, PathBuf};

use prost_build::{Config, Service, ServiceGenerator};

const SCHEMA: &str = "tercet/v1/tercet.proto";
/// The services that get a server besides their client. A node frames the calls of the others itself,
/// within its memory budget.
const SERVED: [&str; 3] = ["Cluster", "Lab", "LabAgent"];
/// The messages that the HTTP API sends, too.
const SENT_AS_JSON: [&str; 40] = [
    "StreamTotals",
    "ProductionStatus",
    "ListClientsResponse",
    "ClientUsage",
    "SpaceStatus",
    "StatusResponse",
    "PeerStatus",
    "CertificateStatus",
    "KafkaListenerStatus",
    "Retention",
    "MembersResponse",
    "Member",
    "SubmitResponse",
    "TailResponse",
    "ExplainResponse",
    "UpgradeResponse",
    "AppendResponse",
    "AppendedRecords",
    "TrimmedStream",
    "ListStreamsResponse",
    "StreamInfo",
    "ConsumerInfo",
    "CompactionInfo",
    "ChangeStreamResponse",
    "ListTransactionsResponse",
    "Transaction",
    "TransactionStream",
    "ListGroupsResponse",
    "GroupInfo",
    "GroupMember",
    "GroupOffset",
    "ResetGroupResponse",
    "MovedOffset",
    "DeleteGroupResponse",
    "ListQueuesResponse",
    "QueueInfo",
    "QueuePartition",
    "QueueSettings",
    "ChangeQueueResponse",
    "RetryDeadLettersResponse",
];
/// Their fields that are left out instead of being null.
const OPTIONAL_IN_JSON: [&str; 8] = [
    "SubmitResponse.key_held_s",
    "SubmitResponse.stream",
    "AppendResponse.key_held_s",
    "ConsumerInfo.idle_ms",
    "ConsumerInfo.purged_seq",
    "StreamInfo.stable_seq",
    "StreamInfo.aborted_seq",
    "StreamInfo.import_finished",
];
const JSON_TRAITS: &str =
    "#[derive(serde::Serialize)]\n#[cfg_attr(feature = \"openapi\", derive(utoipa::ToSchema))]";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/tercet-client");
    let out =
        std::env::args_os().nth(1).map_or_else(|| client.join("src/generated"), PathBuf::from);
    let proto = client.join("proto");
    let descriptors = protox::compile([SCHEMA], [&proto])?;
    std::fs::create_dir_all(&out)?;
    std::fs::write(out.join("tercet.bin"), prost::Message::encode_to_vec(&descriptors))?;
    let mut config = Config::new();
    for name in SENT_AS_JSON {
        config.type_attribute(format!(".tercet.v1.{name}"), JSON_TRAITS);
    }
    for name in OPTIONAL_IN_JSON {
        let attribute = "#[serde(skip_serializing_if = \"Option::is_none\")]";
        config.field_attribute(format!(".tercet.v1.{name}"), attribute);
    }
    config
        .out_dir(&out)
        .bytes([".tercet.v1"])
        .extern_path(".tercet.v1.ReadResponse", "crate::v1::ReadResponse")
        .service_generator(Box::new(Services))
        .compile_fds(descriptors)?;
    // A test of the client compares this, to find stale code without a compiler of schemas.
    let checksum = crc32c::crc32c(&std::fs::read(proto.join(SCHEMA))?);
    std::fs::write(out.join("schema.crc32c"), format!("{checksum:08x}\n"))?;
    Ok(())
}

/// Decides on a server for each service. tonic's own generator makes one for all or for none.
struct Services;

impl ServiceGenerator for Services {
    fn generate(&mut self, service: Service, code: &mut String) {
        tonic_prost_build::configure()
            .codec_path("crate::codec::Codec")
            .build_server(SERVED.contains(&service.name.as_str()))
            .service_generator()
            .generate(service, code);
    }
}
