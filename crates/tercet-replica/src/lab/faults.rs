//! The faults of the lab that are active on a node, in words, with the lines of the lab's language
//! that end them. Real nodes and the simulator use the same words.

use std::time::Duration;

use tercet_raft::{NodeId, NodeSet};

use super::gate::Gate;

/// The faults that the lab has given a node.
#[derive(Clone, Copy, Debug)]
pub struct LabState<'a> {
    /// The gate of the node.
    pub gate: &'a Gate,
    /// The heartbeat interval that the lab has set.
    pub heartbeat: Option<Duration>,
    /// How much longer every sync takes.
    pub sync_delay: Duration,
    /// Whether the disk counts as full.
    pub is_disk_full: bool,
    /// Whether the election timer is frozen.
    pub is_timer_frozen: bool,
    /// Whether the node breaks rules of Raft.
    pub breaks_rules: bool,
    /// How far the wall clock is shifted, in milliseconds.
    pub clock_ms: i64,
}

/// The active faults of a node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ActiveFaults {
    /// Each fault in words.
    pub faults: Vec<String>,
    /// The lines that end them. Broken rules and shifted clocks have none: they stop no cluster.
    pub remedies: Vec<String>,
}

impl LabState<'_> {
    /// Describes the faults that are active on this node.
    pub fn describe(&self, node: NodeId) -> ActiveFaults {
        let Gate { cut, delay, hold, lose, double, .. } = self.gate;
        let to = |what: &str, nodes: NodeSet| {
            let names: Vec<String> = nodes.iter().map(|node| node.to_string()).collect();
            (!nodes.is_empty()).then(|| format!("{what} to {}", names.join(", ")))
        };
        let flag = |is_set: bool, what: &str| is_set.then(|| what.to_owned());
        let slow_heartbeats = self.heartbeat.map(|by| format!("its heartbeats are {by:?} apart"));
        let slow_disk = (!self.sync_delay.is_zero())
            .then(|| format!("its syncs take {:?} longer", self.sync_delay));
        let heartbeat = format!("set {node} heartbeat=default");
        let disk = format!("set {node} disk=ok");
        let all = [
            (to("it loses all messages", cut.iter().copied().collect()), Some("heal")),
            (to("it delays messages", delay.keys().copied().collect()), Some("heal")),
            (to("it holds messages", hold.keys().copied().collect()), Some("release")),
            (to("it loses some messages", lose.iter().map(|rule| rule.0).collect()), Some("heal")),
            (
                to("it doubles some messages", double.iter().map(|rule| rule.0).collect()),
                Some("heal"),
            ),
            (slow_heartbeats, Some(&heartbeat)),
            (slow_disk, Some(&disk)),
            (flag(self.is_disk_full, "its disk counts as full"), Some(&disk)),
            (flag(self.is_timer_frozen, "its election timer is frozen"), Some("thaw all.timers")),
            (flag(self.breaks_rules, "it breaks rules of Raft"), None),
            (flag(self.clock_ms != 0, "its time of day is shifted"), None),
        ];
        let mut active = ActiveFaults::default();
        for (fault, remedy) in all {
            let Some(fault) = fault else { continue };
            active.faults.push(fault);
            let remedy = remedy.map(str::to_owned).filter(|line| !active.remedies.contains(line));
            active.remedies.extend(remedy);
        }
        active
    }
}
