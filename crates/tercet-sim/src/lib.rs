//! A deterministic simulator: a virtual clock, network and disks around production replicas.
//!
//! The nodes are the production replicas ([`tercet_replica::Replica`]); this crate has no protocol
//! logic. The same seed and the same calls give the same run, event by event.
//!
//! ```text
//!            submit, crash, cut, hold …
//!  caller ───────────────────────────────► World ── step: runs the next due event ─────┐
//!     ▲                                      │   a message arrives                      │
//!     └───────── events, answers ────────────┤   a disk has synced                      │
//!                                            │   a timer fires                          │
//!                                            └───────────────◄──────────────────────────┘
//! ```
//! This crate uses no real clock, socket, file, thread or hash map.

#[cfg(not(target_family = "wasm"))]
pub mod broker;
mod clock;
mod flight;
pub mod history;
mod network;
#[cfg(not(target_family = "wasm"))]
pub mod source;
#[cfg(not(target_family = "wasm"))]
pub mod swarm;
#[cfg(not(target_family = "wasm"))]
pub mod tables;
mod world;

pub use flight::{Flight, FlightFate, LossReason};
pub use network::{Link, MessageFaults, Said};
pub use world::{Answer, OpId, What, World, WorldConfig, WorldEvent};
