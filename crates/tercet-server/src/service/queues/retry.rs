//! Retries dead letters for an operator. A *dead letter* is the copy of a job that its queue has
//! given up, and a retry makes that job wait for a worker again. [`Retry`] has the rules, and this
//! file does its reads and its submit.

use std::time::{Duration, Instant};

use tercet_client::{ApiError, Outcome, Reason, v1};
use tercet_replica::RequestName;
use tercet_streams::{ConsumerName, Retry, RetryError, RetryRequest};

use super::dispatch::read_window;
use super::queue_name;
use crate::command::{CatalogView, Submission, quoted};
use crate::security::Right;
use crate::service::Context;

/// The longest wait for dead letters that are not written yet. Their topic may refuse them.
const LETTERS_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two looks for them.
const PAUSE: Duration = Duration::from_millis(10);

fn refusal(error: RetryError) -> ApiError {
    let reason = match error {
        RetryError::NoLetters => Reason::Invalid,
        RetryError::UpgradeNeeded => Reason::UpgradeNeeded,
    };
    ApiError::new(reason, error.to_string())
}

impl Context {
    /// Retries the next dead letters of a queue. The route has checked the right to operate.
    pub(crate) async fn retry_dead_letters(
        &self,
        request: v1::RetryDeadLettersRequest,
        deadline: Instant,
    ) -> Result<v1::RetryDeadLettersResponse, ApiError> {
        let name = queue_name(&request.queue)?;
        self.allow_group(name.as_str())?;
        let is_linearizable = true;
        let mut view = self.node.view(is_linearizable, deadline).await?;
        if request.end_seq.is_none() {
            view = self.await_letters(view, &name, deadline).await?;
        }
        let queue = self.find_queue(&view, &name)?;
        let mut retry = Retry::begin(&view.catalog, queue, request.end_seq).map_err(refusal)?;
        drop(view);
        self.allow(Right::Read, &retry.topic)?;
        while let Some(read) = retry.next_read() {
            retry.note_read(&read_window(self.node.clone(), read).await?);
        }

        // If the queue has no room for all of the letters, half of them are tried, and so on.
        loop {
            let RetryRequest { operations, retried, skipped, more } =
                retry.request().map_err(refusal)?;
            let end_seq = retry.end_seq;
            let response =
                v1::RetryDeadLettersResponse { retried, appended: 0, skipped, more, end_seq };
            if operations.is_empty() {
                return Ok(response);
            }
            let submission = Submission::of(operations, RequestName::None, deadline);
            let result = self.submit(submission, self.node.budget.nothing(), Instant::now()).await;
            let lacks_room = result.as_ref().is_err_and(|error| {
                error.reason == Reason::TooMany && error.outcome == Outcome::NotAppended
            });
            if lacks_room && retry.halve() {
                continue;
            }
            let queue = quoted(name.as_str());
            self.node.audit_request(&format!("retry dead letters of the queue {queue}"));
            return result.map(|_| response);
        }
    }

    /// Returns a view in which the dead jobs of `view` have their letters. A job counts as dead a
    /// moment before that, and a retry would miss it.
    async fn await_letters(
        &self,
        mut view: Box<CatalogView>,
        name: &ConsumerName,
        deadline: Instant,
    ) -> Result<Box<CatalogView>, ApiError> {
        let deaths = self.find_queue(&view, name)?.deaths();
        // The retry itself keeps half of the time.
        let now = Instant::now();
        let until = now + LETTERS_TIMEOUT.min(deadline.saturating_duration_since(now) / 2);
        loop {
            let queue = self.find_queue(&view, name)?;
            if !queue.has_dead_jobs() || queue.totals().dead >= deaths || Instant::now() >= until {
                return Ok(view);
            }
            tokio::time::sleep(PAUSE).await;
            let is_linearizable = false;
            view = self.node.view(is_linearizable, deadline).await?;
        }
    }
}
