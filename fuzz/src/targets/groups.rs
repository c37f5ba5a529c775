//! The stored members of Kafka's groups.

use std::time::Duration;

use bytes::Bytes;
use tercet_kafka::coordinator::{
    Assignment, Coordinator, CoordinatorOutput, Epochs, GroupPhase, Leadership, Loaded,
    MemberProfile, Owner, PartitionSlot, Rights, Snapshot, StoredGroup, TICK,
};

use super::{KIB, MIB, no_words};
use crate::Target;

pub(super) const SNAPSHOT: Target = Target {
    name: "group_snapshot",
    about: "the stored members of a Kafka group: refused, or they round-trip and a coordinator goes on with them",
    run,
    seeds,
    words: no_words,
    bytes_max: 8 * KIB,
    memory_max: MIB,
};

fn run(input: &[u8]) {
    let Some(snapshot) = Snapshot::decode(input) else { return };
    assert_eq!(Snapshot::decode(&snapshot.encode()).as_ref(), Some(&snapshot));
    let (mut coordinator, cluster_generation) =
        (Coordinator::<()>::new(TICK), snapshot.cluster_generation);
    coordinator.lead(Duration::ZERO, Some(Leadership { term: 1, cluster_generation }));
    for now in (0..10).map(|step| step * TICK) {
        coordinator.tick(now, |()| false);
        while let Some(output) = coordinator.poll() {
            match output {
                CoordinatorOutput::Discover(ticket) => {
                    coordinator.discovered(now, ticket, Some(vec!["g".to_owned()]));
                }
                CoordinatorOutput::Load { ticket, group } => {
                    let stored = StoredGroup {
                        members: Some(Bytes::copy_from_slice(input)),
                        ..StoredGroup::default()
                    };
                    coordinator.loaded(now, ticket, &group, Loaded::Found(stored));
                }
                CoordinatorOutput::Store { ticket, group, stored, .. } => {
                    assert!(stored.members.is_none_or(|bytes| Snapshot::decode(&bytes).is_some()));
                    coordinator.stored(now, ticket, &group, true);
                }
                CoordinatorOutput::Respond(..)
                | CoordinatorOutput::Write(..)
                | CoordinatorOutput::MembersLost { .. } => {
                    panic!("{output:?}")
                }
            }
        }
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let member = |id: &str, instance: Option<&str>, ticks: u32| {
        let profile = MemberProfile {
            options: Default::default(),
            instance: instance.map(str::to_owned),
            client_id: "client".to_owned(),
            host: "/::1".to_owned(),
            rights: Rights::anonymous(),
            session_timeout: ticks * TICK,
            rebalance_timeout: 4 * TICK,
            protocols: vec![("range".to_owned(), Bytes::from_static(b"subscription"))],
            topics: [("new".to_owned(), None), ("orders".to_owned(), Some(7))].into(),
        };
        (id.to_owned(), profile, Bytes::from_static(b"assignment"))
    };
    let seed = |phase| {
        let members = vec![member("a", None, 2), member("b", Some("one"), 8)];
        let (protocol, leader) = ("range".to_owned(), "a".to_owned());
        let (epochs, assignment) = Default::default();
        Snapshot { cluster_generation: 1, phase, protocol, leader, members, epochs, assignment }
    };
    let mut mixed = seed(GroupPhase::Reconciling);
    mixed.members[0].1.protocols.clear();
    mixed.members[0].1.options.pattern = Some(r"\Qo\E.*".to_owned());
    mixed.epochs = [("a", 0), ("b", 1)]
        .map(|(id, number)| (id.to_owned(), Epochs { number, ..Epochs::default() }))
        .into();
    let slot = PartitionSlot {
        target: Some(0),
        owner: Some(Owner { member: 1, since: 0, is_revoking: true }),
    };
    mixed.assignment = Some(Assignment {
        epoch: 1,
        topics: [(7, ("orders".parse().expect("it is a name"), vec![slot]))].into(),
    });
    let classic = [GroupPhase::Preparing, GroupPhase::Completing, GroupPhase::Stable].map(seed);
    classic.iter().chain([&mixed]).map(|snapshot| snapshot.encode().to_vec()).collect()
}
