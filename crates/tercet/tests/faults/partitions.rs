//! Tests that cut links between real processes under load. The gate inside each node drops the
//! messages. The tests cut a node off, cut one direction, or cut all links but a bridge. In each
//! case a majority can continue, and has to.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tercet_cluster::{ForeignNodes, RealBackend, RealOptions, RealSetup};
use tercet_lab::ast::{Recovery, Timers};
use tercet_lab::backend::{Backend as _, GateChange};
use tercet_raft::{NodeId, Profile, Rules};
use tercet_testkit::{Cluster, Load};

use crate::{PATIENCE, Run, on_disk};

/// A cut link: the sender and the receiver.
type Cut = (usize, usize);

/// The gates of the nodes. A gate can drop the messages to another node.
pub(crate) struct Gates(RealBackend);

impl Gates {
    pub(crate) fn of(cluster: &Cluster) -> anyhow::Result<Self> {
        let setup = RealSetup {
            profile: Profile::Modern,
            timers: Timers::Auto,
            recovery: Recovery::Quarantine,
            rules: Rules::default(),
        };
        let nodes = ForeignNodes(cluster.addresses());
        Ok(Self(RealBackend::attach(nodes, setup, RealOptions::default())?))
    }

    pub(crate) fn change(&mut self, id: usize, change: GateChange) -> anyhow::Result<()> {
        Ok(self.0.gate(node(id)?, change)?)
    }
}

pub(crate) fn node(id: usize) -> anyhow::Result<NodeId> {
    u8::try_from(id).ok().and_then(NodeId::new).context("a node of the cluster")
}

/// Cuts links and heals them, repeatedly. `cuts` returns the links to cut for the current leader.
fn partition(name: &str, cuts: impl Fn(&mut Run, usize) -> Vec<Cut>) {
    on_disk(name, 3, &["--lab"], |cluster, run| {
        cluster.start_all()?;
        let mut gates = Gates::of(cluster)?;
        let load = Load::start(cluster.addresses(), 4, run.seed);
        let mut times = Vec::new();
        run.variants(2);
        while run.again() {
            load.await_progress(10, PATIENCE);
            let leader = cluster.await_leader()?;
            for (from, to) in cuts(run, leader) {
                gates.change(from, GateChange::Cut(node(to)?))?;
            }
            let cut = Instant::now();
            // 20 is more than the number of acknowledgements that were in flight when the links
            // were cut.
            load.await_progress(20, PATIENCE);
            times.push(cut.elapsed());
            // The length of the partition is part of the test: it can be shorter or longer than an
            // election.
            std::thread::sleep(run.random.millis(0, 1500));
            for id in 1..=cluster.count() {
                gates.change(id, GateChange::Heal)?;
            }
            load.await_progress(10, PATIENCE);
        }
        ensure!(cluster.statuses().iter().flatten().count() == 3, "a node does not answer");
        run.note_times("20 submits acknowledged", Duration::from_millis(900), &times);
        cluster.check_history(&load.finish())
    });
}

/// Cuts all links of a node in both directions. Every other time, this node is the leader.
#[test]
#[ignore = "run by cargo xtask test"]
fn cut_a_node_off() {
    partition("cut_a_node_off", |run, leader| {
        let id = if run.begun % 2 == 1 { leader } else { run.random.node(3) };
        let others = (1..=3).filter(|other| *other != id);
        others.flat_map(|other| [(id, other), (other, id)]).collect()
    });
}

/// Cuts the links of a node in one direction, to or from the other nodes. Sometimes it cuts the
/// link with only one of them.
#[test]
#[ignore = "run by cargo xtask test"]
fn cut_one_way() {
    partition("cut_one_way", |run, leader| {
        let id = if run.begun % 2 == 1 { leader } else { run.random.node(3) };
        let is_unheard = run.random.below(2) == 0;
        let link = |other| if is_unheard { (id, other) } else { (other, id) };
        let mut cuts: Vec<Cut> = (1..=3).filter(|other| *other != id).map(link).collect();
        if run.random.below(3) == 0 {
            cuts.pop();
        }
        cuts
    });
}

/// Cuts the link between two nodes, which both still reach the third one. The leader is one of the
/// two, or the third node.
#[test]
#[ignore = "run by cargo xtask test"]
fn cut_all_but_a_bridge() {
    partition("cut_all_but_a_bridge", |run, leader| {
        let bridge = if run.begun % 2 == 1 { 1 + leader % 3 } else { run.random.node(3) };
        let ends: Vec<usize> = (1..=3).filter(|id| *id != bridge).collect();
        vec![(ends[0], ends[1]), (ends[1], ends[0])]
    });
}
