//! The leader's task that gives dead jobs up, and an operator who creates, resets and deletes queues, retries dead
//! letters, and deletes some. The first and the retry are the server's.

use std::ops::Bound;
use std::time::Duration;

use tercet_raft::NodeId;
use tercet_streams::{
    Action, Catalog, DeadJobs, Name, Operation, QueueAction, QueueInfo, Retry, StreamInfo, TrimTo,
};

use super::{Queues, catalog_of, read};
use crate::world::World;

/// The size beyond which a dead letter has no copy.
const LETTER_BYTES_MAX: usize = 10_000;

impl Queues {
    /// Returns the requests for dead letters and for missing queues, and now and then one of an operator.
    pub(super) fn operate(&mut self, world: &World, id: NodeId) -> Vec<Vec<Operation>> {
        let Some(catalog) = catalog_of(world, id) else {
            return Vec::new();
        };
        let mut requests = Vec::new();
        for (name, create) in &self.created {
            if catalog.queue(name.as_str()).is_none() {
                requests.push(vec![Operation::of_queue(name, create.clone())]);
            }
        }
        if let Some(tenants) = self.tenants.as_mut().filter(|_| self.has_mishaps) {
            requests.push(vec![tenants.request(&catalog)]);
        }
        for queue in catalog.queues_from(Bound::Unbounded) {
            for dead in DeadJobs::of(&catalog, queue) {
                if let Some(window) = read(world, id, dead.read.clone()) {
                    requests.push(dead.request(&window, usize::MAX, LETTER_BYTES_MAX).operations);
                }
            }
            if self.has_mishaps && self.random.chance(10) {
                // Any node can take a retry, and it may be far behind.
                let ids = world.node_ids();
                let at = usize::try_from(self.random.below(ids.len() as u64)).expect("few nodes");
                requests.extend(self.retry(world, ids[at], queue.name.as_str()));
            } else if self.has_mishaps {
                requests.extend(self.interfere(&catalog, queue).map(|operation| vec![operation]));
            }
        }
        requests
    }

    fn retry(&mut self, world: &World, id: NodeId, queue: &str) -> Option<Vec<Operation>> {
        let catalog = catalog_of(world, id)?;
        let mut retry = Retry::begin(&catalog, catalog.queue(queue)?, None).ok()?;
        while let Some(page) = retry.next_read() {
            retry.note_read(&read(world, id, page)?);
        }
        while self.random.chance(60) && retry.halve() {}
        Some(retry.request().ok()?.operations).filter(|operations| !operations.is_empty())
    }

    fn interfere(&mut self, catalog: &Catalog, queue: QueueInfo<'_>) -> Option<Operation> {
        let topic = queue.settings().dead_letters;
        let letters = topic.and_then(|topic| catalog.partitions_of(topic.as_str()).pop());
        Some(match self.random.below(200) {
            0 => {
                let stream = queue.streams().pop()?;
                let cursors = vec![(stream.id, Some(self.place_in(&stream)))];
                Operation::of_queue(queue.name, QueueAction::Reset(cursors))
            }
            1 => {
                let delete = Action::RequireIdle {
                    group: queue.name.clone(),
                    idle: Duration::ZERO,
                    deletes: true,
                    prefixes: Vec::new(),
                };
                Operation::new(Name::default_stream(), delete)
            }
            2 => Operation::new(letters?.name, Action::Delete),
            3..9 => {
                let letters = letters?;
                let trim = Action::Trim(TrimTo::Before(self.place_in(&letters)));
                let accepts_loss = self.random.chance(50);
                Operation { accepts_loss, ..Operation::new(letters.name, trim) }
            }
            _ => return None,
        })
    }

    fn place_in(&mut self, stream: &StreamInfo) -> u64 {
        stream.first_seq + self.random.below(1 + stream.next_seq - stream.first_seq)
    }
}
