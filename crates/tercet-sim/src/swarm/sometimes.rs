//! The coverage of a swarm: the faults and rare states that must occur in it. A fault that never
//! occurred and a state that was never reached were not tested.

use std::collections::BTreeMap;

use super::faults::Fault;
use super::lasting::Condition;

/// How often each fault or state occurred.
pub type Met = BTreeMap<&'static str, u64>;

/// The states that every large swarm must reach.
pub const RARE: &[&str] = &[
    "a leader",
    "two candidates in one term",
    "a leader crashed with an unsynced tail",
    "a crash with an unsynced tail",
    "a crash with part of what was not synced kept",
    "a torn tail cut",
    "a start cut short",
    "a node stopped by itself",
    "a lost state noticed",
    "a state lost at run time",
    "damage by a crash in a write",
    "a node came back with damaged entries",
    "a damaged entry repaired",
    "a damaged entry repaired by its leader",
    "a leader elected with damaged entries",
    "a new leader repaired what had been damaged before",
    "a write gone astray",
    "all of a directory wiped",
    "a log alone wiped",
    "an identity alone wiped",
    "a readmission",
    "a readmission during an election",
    "a leader elected while a node was quarantined",
    "a leader noticed that a peer had lost its state",
    "a leader elected while another believed to lead",
    "a paused leader came back to find another",
    "entries cut",
    "a node behind the head of the log",
    "entries of an older term committed by a new leader",
    "a change of the members committed",
    "a change of the members refused",
    "a leader elected during a change of the members",
    "a leader that is no founder",
    "a machine learned that it is out",
    "a head looked up on the disk",
    "a leader that heard from no majority",
    "a connection to the leader closed",
    "a vote refused for an old log",
    "a transfer given up",
    "a transfer done",
    "a transfer interrupted by a crash",
    "a damaged byte on the wire refused",
    "a damaged entry on the wire refused",
    "a message lost with its connection",
    "a message of a disk that is gone dropped",
    "values.log made again",
    "acknowledged",
    "a retry answered as such",
    "a retry of what nobody knew",
    "refused for want of room",
    "given up, never appended",
    "a linearizable read",
    "a linearizable read on a follower",
    "a read not confirmed",
    "a tail went on",
    "a large value",
    "a cluster formed from nothing",
    "durability looked up on the disk",
    "a vote looked up on the disk",
    "an answer looked up on the disk",
    "a steady bridge",
    "more states lost than can be borne",
    "healed",
    "a power cut of all at the end",
];

/// The states that occur only in runs of minutes, or only with modern Raft. A large swarm that has
/// both must reach them, too.
pub const RARE_IN_SHORT_LIVES: &[&str] =
    &["a leader stepped down for its stalled disk", "a message again, a minute late or more"];

/// The states that a large swarm with streams must reach.
pub const RARE_WITH_STREAMS: &[&str] = &[
    "a long outage of the majority",
    "a catalog begun",
    "an upgrade",
    "a refusal by a stream",
    "a draft taken back",
    "a read of a stream",
    "a trim by retention",
    "a relocation",
    "a log cleaned",
    "records from before the catalog relocated",
    "a retry of a trimmed entry",
    "a merged file of an index",
    "a gap in an index",
    "a head with a catalog sent",
    "an incomplete node",
    "a survivor that lacks old records",
    "appends again after a deletion",
    "a producer registered",
    "a batch of an idempotent producer",
    "a batch without idempotence",
    "a repeated batch recognised",
    "a batch refused for its connection",
    "a batch out of order refused",
    "a stale epoch refused",
    "a sequence wrapped",
    "partitions added",
    "a topic deleted",
    "an offset committed",
    "a commit of another term refused",
];

/// The states of Kafka's topics and groups. A few hundred runs with streams reach them.
pub const RARE_WITH_GROUPS: &[&str] = &[
    "a batch with the leader's time",
    "a batch refused for its size",
    "a commit of another generation refused",
    "a reset of a group with members refused",
    "a commit of a member",
    "an assignment given",
    "a store of a group failed",
    "an attempt to change offsets failed",
    "a stable group loaded",
    "a group loaded before its assignments",
    "a group loaded while its members join",
    "the members of a group unreadable",
    "a member left its group",
    "a member's session ended",
    "a member missed a rebalance",
    "a member told that it is unknown",
    "a static member replaced",
    "a group outlived its leader",
    "an abandoned group emptied",
    "a group deleted",
    "an idle group swept",
    "an idle group kept for its records",
    "a classic group converted",
    "a group converted back",
    "a partition given up",
    "a group loaded while partitions move",
    "a commit with an older member epoch",
];

/// The states of stored batches and of compaction. A few hundred runs with streams reach them.
pub const RARE_WITH_COMPACTION: &[&str] = &[
    "a batch stored with its compression",
    "a record without a key refused",
    "a trim or a limit refused for what is needed",
    "a pass complete",
    "a pass of several entries",
    "a pass ended before the tail",
    "a pass aborted",
    "a pass aborted by the next leader",
    "a trim during a pass",
    "a tombstone removed",
    "a read that begins in a hole",
    "a read across a switch",
    "a table read whole",
    "a transaction committed",
    "a transaction aborted",
    "a transaction aborted by an operator",
    "a transaction aborted at its timeout",
    "an epoch ended with its transaction",
    "offsets in a transaction",
    "an instance started beside another",
    "a batch of a zombie refused",
    "a commit of a zombie refused",
    "a batch outside its transaction refused",
    "a delayed commit refused",
    "a read held back by a transaction",
    "a read across an abort",
    "a pass across an abort",
];

/// The same for queues.
pub const RARE_WITH_QUEUES: &[&str] = &[
    "an acquisition repeated",
    "a job delivered again",
    "a lease ran out",
    "a member's job released by the next leader",
    "a late acknowledgement refused",
    "a neighbour configured a group first",
    "a dead letter",
    "a job revived",
    "a job revived from its letter",
    "a dead letter skipped",
    "a dead letter deleted",
    "a suspect on trial",
    "a share session refused",
    "a cursor passed a hole",
    "a waiting job removed",
    "retention stopped at an unfinished job",
    "a pass stopped at an unfinished job",
    "a held job ended after its record was gone",
];

/// The same for imports.
pub const RARE_WITH_IMPORTS: &[&str] = &[
    "a part imported",
    "a part of an import refused as repeated or early",
    "a trim of a source followed",
    "an append refused during an import",
    "an import finished",
    "an append after an import",
    "an importing stream kept beyond its limits",
    "a read across a gap",
    "a read of the last records across a gap",
    "an imported batch fetched as it is stored",
    "a pass across a gap",
    "a cursor passed a gap",
];

/// Returns the faults and states that never occurred in a large swarm with streams.
pub fn missing_with_streams(met: &Met) -> Vec<&'static str> {
    let faults = Fault::all().filter(|fault| !Fault::BREAKING.contains(fault)).map(Fault::name);
    let states = [
        RARE_WITH_STREAMS,
        RARE_WITH_GROUPS,
        RARE_WITH_COMPACTION,
        RARE_WITH_QUEUES,
        RARE_WITH_IMPORTS,
    ]
    .concat();
    faults.chain(states).filter(|name| !met.contains_key(name)).collect()
}

/// Returns the faults and states that never occurred in a large swarm of complete runs.
pub fn missing_of_all(met: &Met) -> Vec<&'static str> {
    let mut missing = missing(met);
    let conditions = Condition::ALL.iter().map(|condition| condition.name());
    let names = RARE_IN_SHORT_LIVES.iter().copied().chain(conditions);
    missing.extend(names.filter(|name| !met.contains_key(name)));
    missing
}

/// Returns the usual faults and the states of [`RARE`] that never occurred. `met` is the sum of
/// many runs.
pub fn missing(met: &Met) -> Vec<&'static str> {
    let faults = Fault::USUAL.iter().chain(Fault::MEMBERS).map(|fault| fault.name());
    faults.chain(RARE.iter().copied()).filter(|name| !met.contains_key(name)).collect()
}

/// Adds the counts of one run to a sum.
pub fn add(all: &mut Met, one: &Met) {
    for (name, count) in one {
        *all.entry(name).or_default() += count;
    }
}
