//! The places for the connections of clients: who gets one, and who must leave when all are taken.
//!
//! Nobody can keep the others out by opening connections. One that has not proved who it is gives
//! its place to a newer one. A client with a name gets a share of the places
//! ([`ClientConnection::assign`]). And beyond the limit there are some places for operators.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use tokio::sync::Semaphore;

use crate::net::connection::ClientConnection;

/// How many connections are served beyond `limits.connections`. They can use only what operators
/// need. The oldest one is closed when one more arrives.
pub(crate) const OPERATORS: usize = 32;

#[derive(Debug)]
pub(super) struct Places {
    free: Arc<Semaphore>,
    count: usize,
    /// The connections with a place that may not have proved who they are, the oldest first.
    strangers: VecDeque<Weak<ClientConnection>>,
    /// The connections beyond the limit, the oldest first.
    operators: VecDeque<Weak<ClientConnection>>,
}

impl Places {
    pub(super) fn new(count: usize) -> Self {
        let free = Arc::new(Semaphore::new(count));
        Self { free, count, strangers: VecDeque::new(), operators: VecDeque::new() }
    }

    /// Admits a new connection. Returns `false` if it gets only what operators need.
    pub(super) fn admit(&mut self, connection: &Arc<ClientConnection>) -> bool {
        let stranger =
            |other: &Weak<ClientConnection>| other.upgrade().filter(|other| other.is_stranger());
        let mut place = Arc::clone(&self.free).try_acquire_owned().ok();
        while place.is_none()
            && let Some(oldest) = self.strangers.pop_front()
        {
            place = stranger(&oldest).and_then(|oldest| oldest.displace());
        }
        let Some(place) = place else {
            self.admit_operator(connection);
            return false;
        };
        connection.hold(place);
        if connection.is_stranger() {
            // The list also has connections that have ended or proved a name since. At least half
            // of so long a list are such, so it is swept only seldom.
            if self.strangers.len() >= 2 * self.count {
                self.strangers.retain(|other| stranger(other).is_some());
            }
            self.strangers.push_back(Arc::downgrade(connection));
        }
        true
    }

    fn admit_operator(&mut self, connection: &Arc<ClientConnection>) {
        self.operators.retain(|operator| operator.strong_count() > 0);
        if self.operators.is_empty() {
            tracing::warn!(
                "{} clients are connected (limits.connections): others can only ask for the state of \
                 this node",
                self.count
            );
        }
        self.operators.push_back(Arc::downgrade(connection));
        if self.operators.len() > OPERATORS
            && let Some(oldest) = self.operators.pop_front().and_then(|oldest| oldest.upgrade())
        {
            oldest.displace();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::budget::Budget;

    #[test]
    fn neither_strangers_nor_one_client_keep_the_others_out() {
        let mut places = Places::new(8);
        let memory = Budget::new(Default::default(), 1000);
        let shares = Budget::new(Default::default(), 8);
        let mut connect = || {
            let connection =
                ClientConnection::new(memory.clone(), shares.clone(), Some(memory.clone()));
            assert!(places.admit(&connection));
            connection
        };
        let mut greedy = Vec::new();
        let mut refused = Vec::new();
        for _ in 0..100 {
            let connection = connect();
            match connection.assign(&"greedy".parse().unwrap()) {
                Ok(()) => greedy.push(connection),
                Err(_) => refused.push(connection),
            }
        }
        let stays = |connection: &&Arc<ClientConnection>| {
            connection.displaced.notified().now_or_never().is_none()
        };
        assert_eq!((greedy.len(), greedy.iter().filter(stays).count()), (4, 4));
        assert_eq!(refused.iter().filter(stays).count(), 4);
        assert_eq!(connect().assign(&"other".parse().unwrap()), Ok(()));
    }
}
