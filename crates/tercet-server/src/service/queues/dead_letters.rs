//! Writes dead letters while this node leads. A job is *dead* when its queue gives it up, and its
//! *dead letter* is a copy in another topic. One request appends the letters and ends their jobs.
//! It fails if another one has done its work meanwhile, so each dead job gets one letter.
//!
//! The task works in *rounds*: it finds the partitions with dead jobs in the catalog, makes a
//! request for each, and pauses.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::{Duration, Instant};

use tercet_client::{ApiError, Reason};
use tercet_replica::Request;
use tercet_streams::{Catalog, ClientName, ConsumerName, DeadJobs, GiveUp};

use super::dispatch::read_window;
use crate::command::{DriverCommand, quoted};
use crate::service::Context;

/// The pause after each round. More jobs die meanwhile, and share an entry.
const PAUSE: Duration = Duration::from_millis(20);
/// How long a queue is left out after a failure.
const BACKOFF: Duration = Duration::from_secs(5);
/// The most partitions of one client in a round, so that the next client gets its turn.
const PARTITIONS_MAX: usize = 16;
/// The sizes of a dead letter to try: the whole job as far as an entry can hold it, its key, and
/// nothing of it.
const LETTER_BYTES: [usize; 3] = [14 << 20, 4096, 0];
/// The most records that a line of the node's log names.
const LOGGED_MAX: usize = 10;

/// Runs for as long as the node does.
pub(crate) async fn write_dead_letters(context: Context) {
    let mut failed: BTreeMap<ConsumerName, Instant> = BTreeMap::new();
    loop {
        context.node.dead_jobs.notified().await;
        failed.retain(|_, at| at.elapsed() < BACKOFF);
        let resting = BTreeSet::from_iter(failed.keys().cloned());
        let find = move |catalog: &Catalog| next_round(catalog, &resting);
        let is_linearizable = false;
        let round = context.node.scan(is_linearizable, context.deadline(None), find).await;
        for dead in round.unwrap_or_default() {
            if failed.contains_key(dead.queue()) {
                continue;
            }
            let Err(error) = context.give_up(&dead).await else { continue };
            // A conflict is no failure: this node may not have applied the last round yet.
            if error.reason != Reason::Conflict {
                let queue = quoted(dead.queue().as_str());
                tracing::warn!(
                    "the queue {queue} cannot write its dead letters: {}",
                    error.message
                );
                failed.insert(dead.queue().clone(), Instant::now());
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns the dead jobs by partition, the oldest first, with a limit for each client that owns
/// queues. The `resting` queues have failed a moment ago, and are left out.
fn next_round(catalog: &Catalog, resting: &BTreeSet<ConsumerName>) -> Vec<DeadJobs> {
    let queues = catalog.queues_from(Bound::Unbounded);
    let queues = queues.filter(|queue| !resting.contains(queue.name));
    let mut round = Vec::from_iter(queues.flat_map(|queue| DeadJobs::of(catalog, queue)));
    round.sort_by_key(DeadJobs::since_ms);
    let mut counts = BTreeMap::<ClientName, usize>::new();
    round.retain(|dead| {
        let count = counts.entry(dead.owner.clone()).or_default();
        *count += 1;
        *count <= PARTITIONS_MAX
    });
    round
}

fn log_dropped(dead: &DeadJobs, seqs: &[u64]) {
    let queue = quoted(dead.queue().as_str());
    let first = &seqs[..seqs.len().min(LOGGED_MAX)];
    tracing::warn!(
        "the queue {queue} has no topic for dead letters, and gives up {} records of {}, from {first:?} on",
        seqs.len(),
        dead.stream()
    );
}

impl Context {
    /// Ends dead jobs, and appends their letters.
    ///
    /// After a refusal it asks for less: fewer jobs, a smaller letter, or in no client's name. None
    /// of these steps is undone, so the loop ends.
    async fn give_up(&self, dead: &DeadJobs) -> Result<(), ApiError> {
        let window = read_window(self.node.clone(), dead.read.clone()).await?;
        let mut limit = usize::MAX;
        let mut sizes = &LETTER_BYTES[..];
        let mut client = dead.owner.clone();
        loop {
            let GiveUp { operations, seqs } = dead.request(&window, limit, sizes[0]);
            let request = Request { client: client.clone(), ..Request::of(operations) };
            let submit =
                |reply| DriverCommand::Submit { request, handed_over: Instant::now(), reply };
            let Err(error) = self.node.ask(self.deadline(None), submit).await?.result else {
                if dead.target.is_none() {
                    log_dropped(dead, &seqs);
                }
                return Ok(());
            };
            // The target may have a limit of its own, and full disks take only some letters.
            let is_too_large = error.reason == Reason::TooLarge;
            if seqs.len() > 1 && (is_too_large || error.reason == Reason::DiskFull) {
                limit = seqs.len() / 2;
            } else if is_too_large && sizes.len() > 1 {
                sizes = &sizes[1..];
            } else if error.reason == Reason::Unauthenticated && !client.is_anonymous() {
                // The queue outlives the token of its owner.
                client = ClientName::ANONYMOUS;
            } else {
                return Err(error);
            }
        }
    }
}
