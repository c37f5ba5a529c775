//! The part of Kafka's protocol that Tercet speaks, without sockets, clocks or a log.
//!
//! ```text
//!  frame ─► decode ─► Request ─► (the server, with a Host and a Pipeline) ─► Response ─► encode ─► frame
//! ```
//!
//! Nothing here trusts a length: memory is taken only for bytes that have arrived, and the number
//! of elements in a request and the size of a decompressed batch are limited.
//!
//! [`requests`] has the table of all requests, and a file for each.
//! docs/reference/kafka.md says how Kafka's terms map to streams.

pub mod admin;
pub mod cluster;
mod code;
pub mod coordinator;
pub mod data;
pub mod embedded;
mod expected;
mod failure;
mod fetch_session;
mod fetched;
mod frame;
pub mod groups;
pub mod host;
pub mod import;
mod pattern;
pub mod pipeline;
mod records;
pub mod requests;
pub mod shares;
mod topic_id;
pub mod transactions;
pub mod unsupported;
mod wire;

pub use code::{Code, Refusal};
pub use failure::{Failure, OLD_CONNECTION};
pub use fetched::{cut_batches, encode_batch, encode_marker, encode_page};
pub use frame::{DecodeError, RequestHeader, decode};
pub use pattern::Pattern;
pub use records::{BatchLimits, CheckedBatch, RawBatch};
pub use requests::{Api, Request, Response};
pub use tercet_streams::format::kafka::{
    HEAD_BYTES as BATCH_HEAD_BYTES, RECORD_BYTES_MIN, is_padded,
};
pub use topic_id::TopicIds;
pub use wire::{ByPartition, ELEMENTS_MAX, PIECE_BYTES_MIN, Reader, TopicId, TopicRef, Writer};
