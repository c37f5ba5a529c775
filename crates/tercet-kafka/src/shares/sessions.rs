//! Share sessions. A session has the partitions that a member fetches from, so that each request names only
//! the changes. It outlives its connection, and has no part in the leases: those are in the log.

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

/// The sessions of one node. They have as much memory as the members of groups, with the same share for a client.
#[derive(Default, Debug)]
pub struct ShareSessions {
    /// By the names of the client, the group and the member.
    all: BTreeMap<[String; 3], ShareSession>,
    memory: GroupMemory,
    swept_at: Duration,
}

#[derive(Debug)]
struct ShareSession {
    next_epoch: i32,
    partitions: Arc<BTreeSet<SharePartition>>,
    expires: Duration,
    charge: MemoryCharge,
}

impl ShareSessions {
    /// Takes the next request of a session, whose jobs have this lease. Returns the session's partitions.
    ///
    /// # Errors
    /// Returns the refusal of the whole request. The client then opens another session.
    pub fn step(
        &mut self,
        now: Duration,
        (client, lease): (&str, Duration),
        request: &ShareRequest,
    ) -> Result<Arc<BTreeSet<SharePartition>>, Refusal> {
        if now >= self.swept_at + SWEEP_INTERVAL {
            self.all.retain(|_, session| now < session.expires);
            self.memory.forget_idle_names();
            self.swept_at = now;
        }
        let key = [client, &request.group, &request.member].map(str::to_owned);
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
        if let Some(Demand { forgotten, .. }) = &request.demand
            && !(forgotten.is_empty()
                && request.partitions.keys().all(|it| partitions.contains(it)))
        {
            let changed = Arc::make_mut(&mut partitions);
            changed.extend(request.partitions.keys());
            forgotten.iter().for_each(|partition| _ = changed.remove(partition));
        }
        let names: usize = key.iter().map(String::len).sum();
        let bytes = SESSION_BYTES + names + partitions.len() * PARTITION_BYTES;
        let charge =
            self.memory.take(client, bytes, old.map(|old| &old.charge)).ok_or_else(|| {
                let why =
                    "the sessions of share groups fill their memory, or this client's share of it";
                Code::ShareSessionLimitReached.because(why)
            })?;
        let (next_epoch, expires) =
            (request.epoch.checked_add(1).unwrap_or(1), now + lease + IDLE_MAX);
        self.all.insert(
            key,
            ShareSession { next_epoch, partitions: Arc::clone(&partitions), expires, charge },
        );
        Ok(partitions)
    }
}
