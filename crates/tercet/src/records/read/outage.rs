//! Lets a follower outlast an outage of the cluster.

use tercet_client::{ApiError, Client, Reason};

use super::Selection;
use crate::cli::connect::check_reachable;
use crate::groups::shell_word;
use crate::output;

#[derive(Default)]
pub(super) struct Outage {
    /// Whether the follower has said that it waits for the cluster.
    pub(super) is_announced: bool,
}

impl Outage {
    /// Returns whether to try again after this error. Only a follower does, and only while a node runs.
    /// `position` is its next record, unless it reads a topic.
    pub(super) fn waits_after(
        &mut self,
        error: &ApiError,
        client: &Client,
        what: &Selection,
        position: Option<u64>,
    ) -> anyhow::Result<bool> {
        let may_pass = error.is_retryable() || error.reason == Reason::Deadline;
        if !what.options.follow || !may_pass {
            return Ok(false);
        }
        let next_step = format!("start a node, and go on with `tail -f {}`", flags(what, position));
        check_reachable(client.addresses(), &next_step)?;
        if !self.is_announced {
            output::note(&format!("waiting for the cluster: {}", error.message));
            self.is_announced = true;
        }
        Ok(true)
    }
}

/// Returns the arguments with which a new follower goes on.
fn flags(what: &Selection, position: Option<u64>) -> String {
    let start = match (&what.consumer, position) {
        (Some(name), _) => format!("--consumer {}", shell_word(name)),
        (None, Some(position)) => format!("--from {position}"),
        (None, None) => "-n 100".to_owned(),
    };
    let name = what.stream.as_deref().unwrap_or(tercet_client::DEFAULT_STREAM);
    if position.is_none() {
        format!("{} {start}", name.split(':').next().unwrap_or_default())
    } else if what.is_plain() {
        start
    } else {
        format!("--stream {name} {start}")
    }
}
