//! Work that only a few requests may do at a time. The names of clients take turns, so a name with
//! many requests delays another one by a step, and not by all of them.
//!
//! ```text
//!  b b b b ─► b's line ─┐
//!                       ├─► the common line ─► the work
//!        a ─► a's line ─┘
//! ```

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tercet_streams::ClientName;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

#[derive(Debug)]
pub(crate) struct Turns {
    /// How many requests may work at a time. So many of each name may be in the common line.
    width: usize,
    common: Arc<Semaphore>,
    /// A line exists while a request of its name waits or works.
    lines: Mutex<BTreeMap<ClientName, Weak<Semaphore>>>,
}

/// The right to work, until it is dropped.
#[derive(Debug)]
pub(crate) struct Turn {
    _common: OwnedSemaphorePermit,
    _own: OwnedSemaphorePermit,
}

impl Default for Turns {
    fn default() -> Self {
        Self::new(1)
    }
}

impl Turns {
    pub(crate) fn new(width: usize) -> Self {
        Self { width, common: Arc::new(Semaphore::new(width)), lines: Mutex::default() }
    }

    /// Waits for a client's turn.
    pub(crate) async fn take(&self, client: &ClientName) -> Turn {
        let own = self.line_of(client).acquire_owned().await;
        let common = Arc::clone(&self.common).acquire_owned().await;
        Turn {
            _common: common.expect("it is never closed"),
            _own: own.expect("it is never closed"),
        }
    }

    fn line_of(&self, client: &ClientName) -> Arc<Semaphore> {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(line) = lines.get(client).and_then(Weak::upgrade) {
            return line;
        }
        lines.retain(|_, line| line.strong_count() > 0);
        let line = Arc::new(Semaphore::new(self.width));
        lines.insert(client.clone(), Arc::downgrade(&line));
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_name_with_many_requests_delays_another_by_one() {
        let turns = Turns::default();
        let order = Mutex::new(String::new());
        let work = async |name: char| {
            let _turn = turns.take(&name.to_string().parse().unwrap()).await;
            order.lock().unwrap().push(name);
            tokio::task::yield_now().await;
        };
        futures_util::future::join_all("bbbbbaca".chars().map(work)).await;
        assert_eq!(*order.lock().unwrap(), "bacbabbb");
        drop(turns.take(&ClientName::ANONYMOUS).await);
        assert_eq!(turns.lines.lock().unwrap().len(), 1);
    }
}
