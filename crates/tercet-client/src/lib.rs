//! The wire schema of Tercet, a replicated log, and its Rust client.
//!
//! Most programs need only [`Client`], and a [`StreamHandle`] for each named stream. A [`Consumer`]
//! follows a stream and stores its offset, and workers share the jobs of a [`QueueHandle`].
//! [`Replicated`] keeps state that is computed from a stream, such as a
//! key-value store. [`v1`] has the messages and services of the schema, for programs that call them directly. [`ApiError`] is the error type that all
//! protocols share.
//!
//! # Example
//! ```no_run
#![doc = include_str!("../examples/tour.rs")]
//! ```

mod access;
mod address;
mod client;
mod codec;
mod connection;
mod diagnostics;
mod error;
pub mod explain;
mod gaps;
mod hedge;
mod import;
mod operate;
mod pin;
mod pki;
mod queues;
mod read_response;
mod replicated;
mod retry;
mod session;
mod status;
mod statuses;
mod streams;
mod submitter;
mod write;

pub use access::{Access, Channel, ClusterUrl, any_node, fingerprint, parse_url, tls_provider};
pub use client::{Client, SubmitOptions, Submitted};
#[doc(hidden)]
pub use codec::count_fields;
pub use connection::connect_lazy;
pub use error::{ApiError, Outcome, Reason};
pub use operate::Entries;
pub use pin::{CLUSTER_HEADER, GENERATION_HEADER, GENERATION_ID_HEADER};
pub use pki::{Pki, host_name, tls_advice, tls_error};
pub use queues::{Job, QueueHandle};
pub use replicated::{Apply, ApplyRecord, Load, Replicated, Save, Snapshot};
pub use retry::random_u64;
pub use session::{NumberedRequest, Sessions};
pub use status::{code_of, from_detail, from_status, to_detail, to_status};
pub use streams::{
    AtomicRequest, Consumer, ConsumerOffset, DEFAULT_STREAM, ListOptions, Position, ReadOptions,
    Reader, Start, StreamHandle, StreamSettings, TopicOffsets, TopicReader, TopicRecord,
};
pub use submitter::{Submission, Submitter, SubmitterOptions};

/// The wire schema, generated from `proto/tercet/v1/tercet.proto`.
#[allow(missing_docs, unused_qualifications, reason = "generated; the schema file documents it")]
#[allow(clippy::all, clippy::allow_attributes_without_reason, reason = "generated")]
pub mod v1 {
    include!("generated/tercet.v1.rs");

    pub use trim_request::What as Trim;

    pub use crate::read_response::ReadResponse;

    /// The schema as a serialized `FileDescriptorSet`, for server reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/tercet.bin");
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_generated_code_is_fresh() {
        let schema = crc32c::crc32c(include_bytes!("../proto/tercet/v1/tercet.proto"));
        assert_eq!(
            format!("{schema:08x}\n"),
            include_str!("generated/schema.crc32c"),
            "the schema has changed: cargo run -p tercet-codegen"
        );
    }
}
