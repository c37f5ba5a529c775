//! The requests of Kafka's tools about topics, settings and nodes.

pub(crate) mod assignments;
mod cluster;
pub(crate) mod configs;
pub(crate) mod topics;
