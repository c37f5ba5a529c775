//! The sessions of the members of share groups, which are Kafka's queues. A session has the
//! partitions that a member fetches from, so that each request names only the changes. It outlives
//! its connection, and has no part in the leases of jobs: those are in the log.
//!
//! A request's *epoch* is its number in the session: 0 opens one, 1, 2, … continue it, and -1
//! closes it. Only a fetch has a `demand`. A request without one only acknowledges jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::{Demand, SharePartition, ShareRequest};
use crate::code::{Code, Refusal};
use crate::coordinator::{GroupMemory, MemoryCharge};

/// How long an unused session outlives the leases of its last request.
const IDLE_MAX: Duration = Duration::from_mins(1);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The memory of a session apart from its names, and that of a partition in it.
const SESSION_BYTES: usize = 1024;
const PARTITION_BYTES: usize = 64;

/// The sessions of one node. They have as much memory as the members of groups, with the same share
/// for a client.
#[derive(Default, Debug)]
pub struct ShareSessions {
    all: BTreeMap<SessionKey, ShareSession>,
    memory: GroupMemory,
    swept_at: Duration,
}

/// The names that identify a session.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
struct SessionKey {
    client: String,
    group: String,
    member: String,
}

#[derive(Debug)]
struct ShareSession {
    next_epoch: i32,
    partitions: Arc<BTreeSet<SharePartition>>,
    expires: Duration,
    charge: MemoryCharge,
}

impl ShareSessions {
    /// Takes the next request of a session, whose jobs have this lease. Returns the session's
    /// partitions.
    ///
    /// # Errors
    /// Returns the refusal of the whole request. The client then opens another session.
    pub fn step(
        &mut self,
        now: Duration,
        (client, lease): (&str, Duration),
        request: &ShareRequest,
    ) -> Result<Arc<BTreeSet<SharePartition>>, Refusal> {
        self.sweep(now);
        let key = SessionKey {
            client: client.to_owned(),
            group: request.group.clone(),
            member: request.member.clone(),
        };
        let wrong_epoch = || Code::InvalidShareSessionEpoch.because("open another session");
        let old = self.all.get(&key);
        let mut partitions = match (request.epoch, old) {
            (ShareRequest::OPENS, _) if request.demand.is_none() => return Err(wrong_epoch()),
            (ShareRequest::OPENS, _) if request.acknowledges() => {
                return Err(Code::InvalidRequest.because("a new session acknowledges nothing"));
            }
            (ShareRequest::OPENS, _) => Arc::default(),
            (_, None) => return Err(Code::ShareSessionNotFound.because("open another session")),
            (ShareRequest::CLOSES, Some(_)) => {
                self.all.remove(&key);
                return Ok(Arc::default());
            }
            (epoch, Some(old)) if epoch == old.next_epoch => Arc::clone(&old.partitions),
            (_, Some(_)) => return Err(wrong_epoch()),
        };
        update(&mut partitions, request);
        let names = key.client.len() + key.group.len() + key.member.len();
        let bytes = SESSION_BYTES + names + partitions.len() * PARTITION_BYTES;
        let Some(charge) = self.memory.take(client, bytes, old.map(|old| &old.charge)) else {
            let why =
                "the sessions of share groups fill their memory, or this client's share of it";
            return Err(Code::ShareSessionLimitReached.because(why));
        };
        let session = ShareSession {
            next_epoch: request.epoch.checked_add(1).unwrap_or(1),
            partitions: Arc::clone(&partitions),
            expires: now + lease + IDLE_MAX,
            charge,
        };
        self.all.insert(key, session);
        Ok(partitions)
    }

    /// Forgets the sessions that have expired, if it is time to look for them.
    fn sweep(&mut self, now: Duration) {
        if now >= self.swept_at + SWEEP_INTERVAL {
            self.all.retain(|_, session| now < session.expires);
            self.memory.forget_idle_names();
            self.swept_at = now;
        }
    }
}

/// Adds the partitions that a fetch names, and removes those that it forgets. A fetch that changes
/// nothing does not copy the set.
fn update(partitions: &mut Arc<BTreeSet<SharePartition>>, request: &ShareRequest) {
    let Some(Demand { forgotten, .. }) = &request.demand else { return };
    if forgotten.is_empty() && request.partitions.keys().all(|named| partitions.contains(named)) {
        return;
    }
    let changed = Arc::make_mut(partitions);
    changed.extend(request.partitions.keys());
    for partition in forgotten {
        changed.remove(partition);
    }
}
