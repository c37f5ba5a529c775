//! Clusters under load whose processes, disks and links fail.

mod addresses;
pub(crate) mod cleaning;
mod compaction_faults;
pub(crate) mod diagnosis;
pub(crate) mod disks;
mod held;
mod inconsistent;
mod kills;
mod lasting;
pub(crate) mod machines;
mod members;
mod memory;
pub(crate) mod partitions;
mod peers;
mod power;
mod queue_faults;
pub(crate) mod restarts;
mod rooms;
mod second_log;
mod trim;
