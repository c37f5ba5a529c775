//! Limits the memory that the members of all groups take in the coordinator. They keep it for long,
//! so it is counted apart from the memory for requests.
//!
//! A client with a name must leave as much free as it uses, so it cannot take the room of the
//! others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The memory for the members of all groups, in bytes.
pub const MEMORY_BYTES: usize = 16 << 20;

#[derive(Default, Debug)]
pub(crate) struct GroupMemory {
    /// The bytes of all charges.
    total: Arc<AtomicUsize>,
    /// The bytes of each client, by its name. Anonymous clients share the empty name.
    shares: BTreeMap<String, Arc<AtomicUsize>>,
}

/// Bytes that are counted until this value is dropped.
#[derive(Debug)]
pub(crate) struct MemoryCharge {
    total: Arc<AtomicUsize>,
    share: Arc<AtomicUsize>,
    bytes: usize,
}

impl GroupMemory {
    pub(super) fn used(&self) -> usize {
        self.total.load(Relaxed)
    }

    /// Charges bytes to a name, if they fit. The caller drops `replaced` next.
    pub(crate) fn take(
        &mut self,
        name: &str,
        bytes: usize,
        replaced: Option<&MemoryCharge>,
    ) -> Option<MemoryCharge> {
        let new = self.take_anyway(name, bytes);
        // The replaced charge makes room only if it is the same client's.
        let freed = replaced.filter(|old| Arc::ptr_eq(&old.share, &new.share));
        let freed = freed.map_or(0, |old| old.bytes);
        let kept_free = if name.is_empty() { 0 } else { new.share.load(Relaxed) - freed };
        // A member must be able to join again, however full the memory is.
        (bytes <= freed || self.used() - freed + kept_free <= MEMORY_BYTES).then_some(new)
    }

    /// Charges bytes that an earlier leader has admitted.
    pub(super) fn take_anyway(&mut self, name: &str, bytes: usize) -> MemoryCharge {
        let share = Arc::clone(self.shares.entry(name.to_owned()).or_default());
        self.total.fetch_add(bytes, Relaxed);
        share.fetch_add(bytes, Relaxed);
        MemoryCharge { total: Arc::clone(&self.total), share, bytes }
    }

    pub(crate) fn forget_idle_names(&mut self) {
        self.shares.retain(|_, share| Arc::strong_count(share) > 1);
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
        self.share.fetch_sub(self.bytes, Relaxed);
    }
}
