//! Helpers for tests and measurements with real node processes.
//!
//! [`cluster`] runs the nodes, [`load`] runs clients and records their requests and answers, and
//! [`checker`] checks these records. The feature `kafka` adds a bare client of Kafka's protocol.
//!
//! This crate does not know how a node works inside. It starts and kills the program, deletes its
//! files, and talks to it as any client does.
#![allow(clippy::print_stderr, reason = "tests talk to people")]

pub mod cluster;
pub mod documents;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod load;
mod random;
pub mod timeline;

pub use checker::{History, Outcome, ReadOp, SubmitOp};
pub use cluster::{Cluster, Options, StartOptions, Violations};
pub use load::{Load, LoadOptions};
pub use random::Random;
pub use tercet_sim::history as checker;
pub use timeline::LogTimeline;
