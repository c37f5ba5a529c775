//! The commands of the program.

pub(crate) mod backups;
mod bench;
pub(crate) mod dev;
mod doctor;
mod erasure;
mod forming;
mod halfway;
mod importing;
mod importing_edges;
mod stdin;
mod streams_cli;
mod truth;
