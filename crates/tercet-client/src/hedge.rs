//! Hedged requests: while a node is silent, a copy goes to the next one, and the first answer counts.
//!
//! A short time limit would also leave a node that hangs, but it would never succeed on a slow link.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::timeout;

use crate::client::Client;
use crate::error::ApiError;
use crate::retry::is_of_node;

/// The most copies of a request. A balancer may lead several of them to the same node.
const COPIES_MAX: usize = 4;

impl Client {
    /// Sends a request, and another copy on a new connection after each `delay` without an answer. All of them may
    /// take effect.
    pub(crate) async fn hedged<T, F>(
        &self,
        delay: Duration,
        send: impl Fn() -> F,
    ) -> Result<T, ApiError>
    where
        F: Future<Output = Result<T, ApiError>>,
    {
        let mut copies = FuturesUnordered::new();
        for _ in 1..COPIES_MAX {
            let node = self.addresses[self.preferred.load(Ordering::Relaxed)].node();
            copies.push(send());
            if let Ok(answer) = timeout(delay, first_answer(&mut copies)).await {
                return answer;
            }
            self.avoid(&node);
        }
        copies.push(send());
        first_answer(&mut copies).await
    }
}

/// Returns the first answer that any node would give, or else the last error.
async fn first_answer<T>(
    copies: &mut FuturesUnordered<impl Future<Output = Result<T, ApiError>>>,
) -> Result<T, ApiError> {
    loop {
        match copies.next().await.expect("a copy is under way") {
            Err(error) if is_of_node(&error) && !copies.is_empty() => {}
            answer => return answer,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::Arc;

    use tokio::time::sleep;

    use super::*;
    use crate::error::Reason;

    const DELAY: Duration = Duration::from_secs(1);
    const HANGS: (u32, Option<Reason>) = (1000, Some(Reason::Deadline));

    /// Each copy ends after so many halves of the delay. Returns the one that succeeded, and how many were sent.
    async fn hedge(ends: &[(u32, Option<Reason>)]) -> (Result<usize, Reason>, usize) {
        let client = Client::new(["127.0.0.1:1"]).unwrap();
        let connections = RefCell::new(Vec::new());
        let send = || {
            let copy = connections.borrow().len();
            let connection = client.addresses[0].node().pipelines;
            assert!(!connections.borrow().iter().any(|used| Arc::ptr_eq(used, &connection)));
            connections.borrow_mut().push(connection);
            let (halves, reason) = ends[copy];
            async move {
                sleep(DELAY * halves / 2).await;
                reason.map_or(Ok(copy), |reason| Err(ApiError::new(reason, "no")))
            }
        };
        let answer = client.hedged(DELAY, send).await.map_err(|error| error.reason);
        (answer, connections.borrow().len())
    }

    #[tokio::test(start_paused = true)]
    async fn a_quick_answer_needs_no_copy() {
        assert_eq!(hedge(&[(1, None)]).await, (Ok(0), 1));
        assert_eq!(hedge(&[(1, Some(Reason::Conflict))]).await, (Err(Reason::Conflict), 1));
    }

    #[tokio::test(start_paused = true)]
    async fn copies_pass_nodes_that_hang() {
        assert_eq!(hedge(&[HANGS, HANGS, (1, None)]).await, (Ok(2), 3));
        assert_eq!(hedge(&[HANGS; COPIES_MAX]).await, (Err(Reason::Deadline), COPIES_MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_answer_outlasts_the_errors_of_other_nodes() {
        assert_eq!(hedge(&[(5, None), (1, Some(Reason::NoLeader)), HANGS]).await, (Ok(0), 3));
    }
}
