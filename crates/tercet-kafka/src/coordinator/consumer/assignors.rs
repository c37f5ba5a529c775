//! The functions that divide partitions among the members of a group. They know members only by
//! their numbers.
//!
//! `Range` cuts each topic by itself. `Uniform` has two steps: `place` gives each free partition a
//! member, and `balance` evens out the *loads*, which are the numbers of the members' partitions.

use std::collections::{BTreeMap, BTreeSet};

/// The most steps of balancing. Only a huge group with very unequal subscriptions needs more, and
/// stays uneven.
const STEPS_MAX: usize = 1 << 21;

/// A way to divide partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Assignor {
    /// Gives all members about as many partitions, and moves as few as it can.
    Uniform = 0,
    /// Cuts each topic into consecutive ranges, so that a member gets the same numbers of topics of
    /// equal size.
    Range = 1,
}

/// A topic to divide.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Division {
    /// At least one, in the order in which they get their ranges.
    pub(super) subscribers: Vec<u16>,
    /// The member of each partition: before, and then after.
    pub(super) targets: Vec<Option<u16>>,
}

/// The partitions that a member has in a topic, by the member and the index of the topic. No list
/// is empty.
type Shares = BTreeMap<(u16, usize), Vec<usize>>;

/// The number of a member's partitions. The least loaded member comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct MemberLoad {
    partitions: usize,
    member: u16,
}

/// One member gives another a partition of the topic with this index.
struct Move {
    from: MemberLoad,
    to: MemberLoad,
    topic: usize,
}

impl Assignor {
    pub(crate) const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// Returns its name in `group.remote.assignor`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    pub(super) fn assign(self, topics: &mut [Division]) {
        match self {
            Self::Uniform => {
                let loads = place(topics);
                balance(topics, loads);
            }
            Self::Range => topics.iter_mut().for_each(cut),
        }
    }
}

/// Gives each subscriber a range. If the division leaves a rest, the first ones get one more.
fn cut(Division { subscribers, targets }: &mut Division) {
    let each = targets.len() / subscribers.len();
    let extra = targets.len() % subscribers.len();
    let range = |(at, member): (usize, &u16)| {
        std::iter::repeat_n(Some(*member), each + usize::from(at < extra))
    };
    *targets = subscribers.iter().enumerate().flat_map(range).collect();
}

/// Keeps what can stay, and gives each other partition to its least loaded subscriber. Returns each
/// member's load.
fn place(topics: &mut [Division]) -> BTreeMap<u16, usize> {
    let mut loads = BTreeMap::new();
    for Division { subscribers, targets } in topics.iter_mut() {
        subscribers.sort_unstable();
        for member in subscribers.iter() {
            loads.entry(*member).or_insert(0);
        }
        for target in targets {
            target.take_if(|member| subscribers.binary_search(member).is_err());
            if let Some(member) = *target {
                *loads.entry(member).or_default() += 1;
            }
        }
    }
    let mut incomplete =
        Vec::from_iter(topics.iter_mut().filter(|topic| topic.targets.contains(&None)));
    // The topics with the least choice come first, so that the others can even out the loads.
    incomplete.sort_by_key(|topic| topic.subscribers.len());
    for Division { subscribers, targets } in incomplete {
        let mut by_load =
            BTreeSet::from_iter(subscribers.iter().map(|member| (loads[member], *member)));
        for target in targets.iter_mut().filter(|target| target.is_none()) {
            let (load, member) = by_load.pop_first().expect("a topic has subscribers");
            by_load.insert((load + 1, member));
            loads.insert(member, load + 1);
            *target = Some(member);
        }
    }
    loads
}

/// Moves a partition while another subscriber has at least two fewer. The most loaded member gives
/// first, or a member could give one partition and then get another.
fn balance(topics: &mut [Division], loads: BTreeMap<u16, usize>) {
    let mut shares = Shares::new();
    for (topic, division) in topics.iter().enumerate() {
        for (partition, member) in division.targets.iter().flatten().enumerate() {
            shares.entry((*member, topic)).or_default().push(partition);
        }
    }
    let mut by_load = BTreeSet::from_iter(
        loads.into_iter().map(|(member, partitions)| MemberLoad { partitions, member }),
    );
    let mut steps_left = STEPS_MAX;
    // `by_load` has each member once, with the number of its partitions in `shares`. Each move
    // lowers the sum of the squares of these numbers, so the loop ends.
    while let Some(Move { from, to, topic }) = find_move(topics, &shares, &by_load, &mut steps_left)
    {
        let share = shares.get_mut(&(from.member, topic)).expect("it was found");
        let partition = share.pop().expect("no share is empty");
        if share.is_empty() {
            shares.remove(&(from.member, topic));
        }
        shares.entry((to.member, topic)).or_default().push(partition);
        topics[topic].targets[partition] = Some(to.member);
        by_load.remove(&from);
        by_load.remove(&to);
        by_load.insert(MemberLoad { partitions: from.partitions - 1, ..from });
        by_load.insert(MemberLoad { partitions: to.partitions + 1, ..to });
    }
}

/// Returns the first move to a subscriber with at least two partitions fewer. It tries the givers
/// from the most loaded one down, and the takers from the least loaded one up. Each try takes a
/// step.
fn find_move(
    topics: &[Division],
    shares: &Shares,
    by_load: &BTreeSet<MemberLoad>,
    steps_left: &mut usize,
) -> Option<Move> {
    for &from in by_load.iter().rev() {
        let too_loaded = MemberLoad { partitions: from.partitions.saturating_sub(1), member: 0 };
        for &to in by_load.range(..too_loaded) {
            for (&(_, topic), _) in shares.range((from.member, 0)..=(from.member, usize::MAX)) {
                *steps_left = steps_left.checked_sub(1)?;
                if topics[topic].subscribers.binary_search(&to.member).is_ok() {
                    return Some(Move { from, to, topic });
                }
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use tercet_raft::Random;

    use super::*;

    fn topic(subscribers: impl IntoIterator<Item = u16>, partitions: u64) -> Division {
        Division {
            subscribers: subscribers.into_iter().collect(),
            targets: (0..partitions).map(|_| None).collect(),
        }
    }

    fn targets(topics: &[Division]) -> Vec<u16> {
        topics.iter().flat_map(|topic| &topic.targets).map(|target| target.unwrap()).collect()
    }

    #[test]
    fn ranges_are_the_same_in_topics_of_equal_size() {
        let mut topics = [topic([7, 2], 3), topic([7, 2], 3), topic([7, 2], 1)];
        Assignor::Range.assign(&mut topics);
        assert_eq!(targets(&topics), [7, 7, 2, 7, 7, 2, 7]);
    }

    #[test]
    fn only_the_share_of_a_new_member_moves() {
        let mut topics = [topic([0], 100), topic([0], 7), topic([0], 1000)];
        Assignor::Uniform.assign(&mut topics);
        for member in 1..60 {
            let before = targets(&topics);
            topics.iter_mut().for_each(|topic| topic.subscribers.push(member));
            Assignor::Uniform.assign(&mut topics);
            let moved = targets(&topics).into_iter().zip(before).filter(|(new, old)| new != old);
            assert_eq!(
                Vec::from_iter(moved.map(|(new, _)| new)),
                vec![member; 1107 / usize::from(member + 1)]
            );
        }
    }

    #[test]
    fn no_subscriber_has_two_fewer_than_the_member_of_a_partition() {
        for seed in 0..300 {
            let mut random = Random::new(seed);
            let mut topics = Vec::from_iter((0..5).map(|_| topic([], 1 + random.below(12))));
            for _ in 0..3 {
                for (sure, topic) in (0..).zip(&mut topics) {
                    topic.subscribers =
                        (0..7).filter(|member| *member == sure || random.chance(40)).collect();
                }
                Assignor::Uniform.assign(&mut topics);
                let all = targets(&topics);
                let load = |member| all.iter().filter(|other| *other == member).count();
                for Division { subscribers, targets } in &topics {
                    let least = subscribers.iter().map(load).min().unwrap();
                    assert!(
                        targets
                            .iter()
                            .flatten()
                            .all(|to| subscribers.contains(to) && load(to) < least + 2),
                        "seed {seed}"
                    );
                }
            }
        }
    }
}
