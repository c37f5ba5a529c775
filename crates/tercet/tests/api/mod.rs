//! The interfaces for programs: HTTP, gRPC, XML-RPC and the Rust client.

mod bounds;
mod clients;
pub(crate) mod compaction;
mod dead_letters;
mod exactly_once;
pub(crate) mod foreign;
mod guesses;
mod inputs;
mod installations;
mod names;
mod needed;
mod one_address;
mod outcomes;
mod plain_http;
mod queues;
mod readers;
mod refusals;
mod search;
pub(crate) mod streams_http;
pub(crate) mod streams_rust;
mod submitters;
mod topic_reads;
mod topics;
mod watch;
mod workers;
mod xmlrpc;
