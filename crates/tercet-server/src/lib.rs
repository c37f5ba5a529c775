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
//! The driver owns the state of the node. It has links to the peers, and the client API sends
//! commands to it. This is a node's only async crate.

mod api;
mod budget;
mod busy_poll;
mod condition;
pub mod config;
mod driver;
mod embedded;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod for_fuzzing;
mod forward;
mod history;
#[cfg_attr(not(feature = "lab"), path = "lab/disabled.rs")]
mod lab;
pub mod metrics;
pub mod node;
mod operations;
mod page;
mod peer;
mod run;
mod security;
mod stream_metrics;
mod submit;
mod syncer;
mod timing;
mod upgrade;
pub mod watch;
mod worker;

#[allow(deprecated, reason = "it is deprecated for its users")]
pub use api::compat::request_id_of_key;
pub use config::{ClassicOutput, Limits, ServerConfig, ServerOptions, Timing};
pub use embedded::Node;
#[cfg(feature = "lab")]
pub use lab::{LabConfig, broken_rules};
pub use node::NodeHandle;
#[cfg(feature = "page")]
pub use page::page_service;
pub use run::{Listening, ServeError, random_u128, run, run_with};
pub use security::{Prefix, Right, Secret, Security};
pub use tercet_replica::{ClientName, Retention};
