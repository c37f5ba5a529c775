//! Two tenants and an operator that all use one name for a share group. The owner works on its topic. The
//! neighbour, which may not read that topic, tries to get the dead letters.

use std::time::Duration;

use tercet_raft::{Invariant, Random};
use tercet_streams::{
    Action, Catalog, ConsumerName, Name, Operation, QueueAction, QueueSettings, SettingsReach,
};

use crate::swarm::run::Found;
use crate::swarm::streams::oracle::ensure;
use crate::swarm::streams::requests::name;
use crate::swarm::watch::Watch;

/// The percentage of the runs with queues that have tenants.
const RUNS_PERCENT: u64 = 30;
const GROUP: &str = "shared";
/// The owner's topic, which is also its prefix. No other client of the run uses it.
pub(super) const TOPIC: &str = "own";
/// The neighbour's topic, which is also its prefix.
const LOOT: &str = "loot";

#[derive(Debug)]
pub(super) struct Tenants {
    pub(super) group: ConsumerName,
    random: Random,
}

impl Tenants {
    /// Returns the tenants of a run, if it has any.
    pub(super) fn new(seed: u64) -> Option<Self> {
        let mut random = Random::new(seed ^ 0x7465_6e61);
        let group = GROUP.parse().expect("it is a name");
        random.chance(RUNS_PERCENT).then_some(Self { group, random })
    }

    /// Returns the next request of one of them. None of them checks first, so the log alone must refuse.
    pub(super) fn request(&mut self, catalog: &Catalog) -> Operation {
        match self.random.below(12) {
            0 | 1 => self.configure(LOOT, QueueSettings::DEAD_LETTERS, LOOT),
            2 => self.configure(TOPIC, QueueSettings::LEASE, "900"),
            3 => self.configure("", QueueSettings::DELIVERIES, "3"),
            4 if self.random.chance(50) => self.delete(),
            4..7 => Operation::of_queue(&self.group, QueueAction::Create(Vec::new(), Vec::new())),
            7 if self.random.chance(30) => Operation::new(name(TOPIC), Action::Delete),
            7..10 => {
                let records = vec![bytes::Bytes::from("private").into()];
                Operation::new(name(TOPIC), Action::Append { records, expect_next: None })
            }
            _ => {
                let partitions = catalog.partitions_of(TOPIC);
                let cursors =
                    partitions.iter().map(|stream| (stream.id, stream.first_seq)).collect();
                Operation::of_queue(&self.group, QueueAction::Begin(cursors))
            }
        }
    }

    fn configure(&self, prefix: &str, setting: &str, value: &str) -> Operation {
        let change = (setting.to_owned(), Some(value.to_owned()));
        let reach = SettingsReach::change_by(&[prefix.to_owned()]);
        Operation::of_queue(&self.group, QueueAction::Configure(vec![change, reach]))
    }

    fn delete(&self) -> Operation {
        let action = Action::RequireIdle {
            group: self.group.clone(),
            idle: Duration::ZERO,
            deletes: true,
            prefixes: Vec::new(),
        };
        Operation::new(Name::default_stream(), action)
    }
}

/// Checks that the group does not work on the owner's topic while the neighbour gets its dead letters.
pub(super) fn check_privacy(catalog: &Catalog, watch: &mut Watch) -> Found {
    let Some(queue) = catalog.queue(GROUP) else { return Ok(()) };
    let has_jobs = queue.topics().contains(TOPIC);
    let feeds_neighbour = queue.settings().dead_letters.is_some_and(|topic| topic.as_str() == LOOT);
    if feeds_neighbour {
        watch.count("a neighbour configured a group first");
    }
    ensure(!(has_jobs && feeds_neighbour), Invariant::SameContent, || {
        format!("after entry {}, the dead letters of {TOPIC} go to a neighbour", catalog.index())
    })
}
