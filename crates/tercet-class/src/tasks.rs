//! The basic tasks of a node. They tell a complete node with a mistake from one that does little.
//!
//! A stage ends at the first unsafe answer, so it cannot show what else a node can do. A task checks
//! no rule of Raft: it plays the plainest case on three nodes, and looks only at the outcome.

use std::cell::RefCell;
use std::time::Duration;

use tercet_lab::backend::{Backend as _, Done, GateChange, NodeView, ViewContent};
use tercet_lab::parse;
use tercet_raft::NodeId;

use crate::allowed::Allowed;
use crate::cluster::Cluster;
use crate::processes::Processes;
use crate::program::Expectations;
use crate::record::Record;
use crate::rule::Rule;
use crate::stages::{STAGES, Stage};

/// The time after each action. It has 20 heartbeats, and the slowest correct node needs two for each
/// entry that it repairs.
const PAUSE: Duration = Duration::from_secs(1);

/// Something that every Raft node can do.
#[derive(Clone, Copy, Debug)]
pub struct Task {
    /// The name. Teachers' scripts rely on it, so it never changes.
    pub name: &'static str,
    /// The first stage that needs it.
    stage: &'static str,
    /// Plays the task after the election of n1. Returns whether the nodes have done it.
    play: fn(&mut Trial<'_>) -> Done<bool>,
}

const TASKS: [Task; 5] = [
    Task { name: "elect", stage: "election", play: |it| Ok(it.count(NodeView::is_leader)? > 0) },
    Task { name: "replicate", stage: "replication", play: replicate },
    Task { name: "commit", stage: "replication", play: commit },
    Task { name: "change-leader", stage: "leader-change", play: change_leader },
    Task { name: "restart", stage: "crash-and-repair", play: restart },
];

impl Task {
    /// Returns the tasks that these stages and the earlier ones need.
    pub fn up_to(stages: &[Stage]) -> impl Iterator<Item = Self> {
        let place = |name| STAGES.iter().position(|stage| stage.name == name);
        let last = stages.iter().filter_map(|stage| place(stage.name)).max();
        TASKS.into_iter().filter(move |task| place(task.stage) <= last)
    }

    /// Returns whether the program does the task, or else the rule of the protocol that stopped it.
    pub(crate) fn run(&self, processes: &Processes<'_>) -> Result<bool, Option<Rule>> {
        let script = parse("cluster n1 n2 n3 timers=manual").expect("it is a script");
        let record = RefCell::new(Record::new(&Allowed::all()));
        let cluster = Cluster::new(&script, 1, processes, &record, Expectations::Binding, None);
        let mut trial = Trial(cluster.unchecked());
        let done = trial.0.take_events().and_then(|_| {
            trial.elect(1)?;
            (self.play)(&mut trial)
        });
        done.map_err(|_| record.borrow().finding.as_ref().map(|finding| finding.rule))
    }
}

fn replicate(trial: &mut Trial<'_>) -> Done<bool> {
    trial.submit(1, "a")?;
    Ok(trial.count(|view| values(view).contains(&"a"))? >= 2)
}

fn commit(trial: &mut Trial<'_>) -> Done<bool> {
    trial.submit(1, "a")?;
    Ok(trial.count(|view| values(view).contains(&"a") && view.commit == view.last())? == 3)
}

/// The old leader has an entry of its own, which the new one must replace.
fn change_leader(trial: &mut Trial<'_>) -> Done<bool> {
    trial.submit(1, "a")?;
    for (from, to) in [(1, 2), (1, 3), (2, 1), (3, 1)] {
        trial.0.gate(node(from), GateChange::Cut(node(to)))?;
    }
    trial.submit(1, "x")?;
    trial.elect(2)?;
    trial.submit(2, "b")?;
    (1..=3).try_for_each(|slot| trial.0.gate(node(slot), GateChange::Heal))?;
    trial.submit(2, "c")?;
    trial.all_hold(&["a", "b", "c"])
}

/// n3 misses a value, so the new leader must move back.
fn restart(trial: &mut Trial<'_>) -> Done<bool> {
    trial.submit(1, "a")?;
    trial.0.crash(node(3))?;
    trial.submit(1, "b")?;
    (1..=2).try_for_each(|slot| trial.0.crash(node(slot)))?;
    (1..=3).try_for_each(|slot| trial.0.restart(node(slot)))?;
    trial.elect(2)?;
    trial.submit(2, "c")?;
    trial.all_hold(&["a", "b", "c"])
}

/// A cluster without the lab's runner, which would end the run at a broken invariant.
struct Trial<'a>(Cluster<'a>);

impl Trial<'_> {
    fn elect(&mut self, slot: u8) -> Done {
        self.0.campaign(node(slot))?;
        self.pause()
    }

    fn submit(&mut self, slot: u8, value: &str) -> Done {
        self.0.submit(node(slot), 0, value)?;
        self.pause()
    }

    fn pause(&mut self) -> Done {
        let end = self.0.elapsed() + PAUSE;
        while self.0.elapsed() < end {
            self.0.wait_a_little(end - self.0.elapsed())?;
        }
        Ok(())
    }

    fn count(&mut self, holds: impl Fn(&NodeView) -> bool) -> Done<usize> {
        Ok(self.0.views()?.iter().filter(|view| holds(view)).count())
    }

    fn all_hold(&mut self, wanted: &[&str]) -> Done<bool> {
        Ok(self.count(|view| values(view) == wanted)? == 3)
    }
}

fn node(slot: u8) -> NodeId {
    NodeId::new(slot).expect("the cluster has three nodes")
}

/// Returns the values in a log, without its no-ops.
fn values(view: &NodeView) -> Vec<&str> {
    let contents = view.log.iter().map(|entry| &entry.content);
    contents
        .filter_map(
            |it| if let ViewContent::Value { value, .. } = it { Some(&**value) } else { None },
        )
        .collect()
}
