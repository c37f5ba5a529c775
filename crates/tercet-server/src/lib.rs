//! A node of Tercet, a replicated log, for any Rust program. It is the node that `tercet serve`
//! runs.
//!
//! ```no_run
//! use tercet_server::{Node, ServerConfig};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let nodes = [(1, "127.0.0.1:7201")];
//!     let node = Node::start(ServerConfig::new(1, nodes, "./n1", ([127, 0, 0, 1], 7101))).await?;
//!     let done = node.client().submit(["hello"]).await?;
//!     println!("record {} is on disk", done.first_seq);
//!     Ok(node.stop().await?)
//! }
//! ```
//!
//! A cluster has three, five or seven nodes. Each is a process with the same list of nodes and a
//! number of its own. `examples/kv.rs` builds a key-value store on that.
//!
//! # Features
//! All are on by default. With `default-features = false` a node has none of them.
//! - `lab`: fault injection (`ServerConfig::lab`) and the classic output (`ServerConfig::classic`).
//! - `page`: the page at `/`.
//! - `fuzzing`: entry points for the fuzz targets and benchmarks. It needs `lab`.
//!
//! # Inside
//! The driver owns the state of the node, and everything else sends commands to it. A module uses only
//! those in the rows below its own; the test in `layers.rs` checks that.
//!
//! ```text
//!  run, embedded, for_fuzzing, port    start a node, and listen
//!  grpc | http | xmlrpc | kafka        translate a protocol
//!  net                                 what they share of HTTP and sockets
//!  service | driver                    carry out requests | own the replica
//!  command                             the messages between those two
//!  budget, config, history, lab, metrics, peer, protocol, security, threads
//! ```

mod budget;
mod command;
pub mod config;
mod driver;
mod embedded;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod for_fuzzing;
mod grpc;
mod history;
mod http;
mod kafka;
#[cfg_attr(not(feature = "lab"), path = "lab/disabled.rs")]
mod lab;
#[cfg(test)]
mod layers;
pub mod metrics;
mod net;
mod peer;
mod port;
mod protocol;
mod run;
mod security;
mod service;
mod threads;
mod xmlrpc;

/// A running node as the client API sees it.
pub mod node {
    pub use crate::command::{NodeProgress, Submit};
    pub use crate::service::{NodeHandle, Shared};
}

/// What happens on all nodes of a cluster as one stream of lines, for pages and programs.
/// docs/internals/trace-format.md describes the lines.
pub mod watch {
    pub use crate::http::cluster::wanted;
    pub use crate::net::watch::{Reports, answer, now, reports_of, root_cause, watch_cluster};
}

pub use config::{
    ClassicOutput, KafkaListener, KafkaOptions, Limits, ServerConfig, ServerOptions, Timing,
};
pub use embedded::Node;
#[cfg(feature = "lab")]
pub use lab::{LabConfig, broken_rules};
pub use node::NodeHandle;
#[cfg(feature = "page")]
pub use port::page_service;
pub use run::{Listening, ServeError, run, run_with};
pub use security::{Grant, GroupPattern, Prefix, Right, Secret, Security, random_u128};
pub use tercet_streams::{ClientName, Retention};

/// Compiles the manual's examples. They are functions without a `main`, so none of them runs.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/reference/rust.md")]
struct Manual;
