//! Kafka's share groups, which work on queues.

mod fetch;
mod offsets;
