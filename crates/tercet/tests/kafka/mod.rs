//! The port for Kafka's clients.

pub(crate) mod clients;
mod compression;
mod connections;
mod fetch;
pub(crate) mod frames;
mod groups;
mod guards;
mod protocol_4;
mod shares;
mod topics;
pub(crate) mod transactions;
