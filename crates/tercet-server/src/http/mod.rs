//! The handlers of the HTTP/JSON API. `port/http_routes.rs` has their routes.
//!
//! `path`, `params` and `format` turn a request into types before a handler acts on it. A part that
//! they cannot read is an error, never a default: `?limt=5` is refused. The other modules have the
//! handlers.

pub(crate) mod append;
mod append_columns;
pub(crate) mod cluster;
mod columns;
pub(crate) mod diagnostics;
mod event_id;
pub(crate) mod events;
mod format;
pub(crate) mod groups;
pub(crate) mod json;
mod lines;
pub(crate) mod node_events;
mod params;
pub(crate) mod path;
mod queue_metrics;
pub(crate) mod queues;
pub(crate) mod records;
mod stream_metrics;
pub(crate) mod streams;
#[cfg(test)]
mod tests;
pub(crate) mod topic_pages;
pub(crate) mod topics;
pub(crate) mod trim;
pub(crate) mod web_ui;
