//! The brokers that a client has assigned to partitions.
//!
//! Each node holds each partition, so an assignment moves no data. It only orders the replicas in
//! `Metadata`, where tools look for it.

use std::collections::BTreeSet;

use tercet_kafka::cluster::Metadata;
use tercet_kafka::{Code, Refusal};
use tercet_streams::Action;

use crate::service::topics::settings::StoredSettings;

/// Their name among the stored settings of a topic. No client can set or see it, because Kafka has
/// no such setting. The value `3:1,,2` gives partition 0 the brokers 3 and 1, and partition 2 the
/// broker 2.
const SETTING: &str = "replica.assignment";

/// The most partitions whose order is kept. More might not fit into a setting.
const KEPT_MAX: usize = 100;

/// The brokers of each partition, up to the last one that has any.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(in crate::kafka) struct Assignments(pub(in crate::kafka) Vec<Vec<i32>>);

impl Assignments {
    pub(in crate::kafka) fn of(settings: &StoredSettings) -> Self {
        let brokers = |text: &str| text.split(':').filter_map(|id| id.parse().ok()).collect();
        let Some(text) = settings.get(SETTING) else { return Self::default() };
        Self(text.split(',').map(brokers).collect())
    }

    /// Checks the brokers of the partitions from `first` on. Returns the action that adds them, if
    /// there are any.
    pub(in crate::kafka) fn add(
        mut self,
        first: usize,
        added: &[Vec<i32>],
        nodes: &Metadata,
    ) -> Result<Option<Action>, Refusal> {
        let known: BTreeSet<i32> =
            nodes.brokers.iter().map(|broker| broker.id).chain(nodes.replicas.clone()).collect();
        // Each broker is known and named once, and all partitions have equally many.
        let is_valid = |chosen: &Vec<i32>| {
            let valid = known.iter().filter(|id| chosen.contains(id)).count();
            valid > 0 && valid == chosen.len() && valid == added[0].len()
        };
        if !added.iter().all(is_valid) {
            return Err(Code::InvalidReplicaAssignment.because(format!(
                "give each partition the same number of different brokers of {known:?}, or assign none"
            )));
        }
        if added.is_empty() {
            return Ok(None);
        }
        self.0.resize(first, Vec::new());
        let text_of = |ids: &Vec<i32>| Vec::from_iter(ids.iter().map(i32::to_string)).join(":");
        let kept = self.0.iter().chain(added).take(KEPT_MAX);
        let text = Vec::from_iter(kept.map(text_of)).join(",");
        Ok(Some(Action::Settings(vec![(SETTING.to_owned(), Some(text))])))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(old: Assignments, first: usize, added: &[Vec<i32>]) -> Result<Assignments, Code> {
        let nodes = Metadata { replicas: vec![1, 2, 3], ..Metadata::default() };
        let Some(Action::Settings(changes)) =
            old.add(first, added, &nodes).map_err(|why| why.code)?
        else {
            panic!("nothing is stored");
        };
        Ok(Assignments::of(
            &changes.into_iter().map(|(name, text)| (name, text.unwrap())).collect(),
        ))
    }

    #[test]
    fn later_partitions_keep_their_numbers() {
        let created = add(Assignments::default(), 0, &[vec![3, 1]]).unwrap();
        assert_eq!(add(created, 2, &[vec![2]]).unwrap().0, [vec![3, 1], vec![], vec![2]]);
    }

    #[test]
    fn unknown_repeated_and_uneven_brokers_are_refused() {
        for added in [&[vec![0]][..], &[vec![]], &[vec![1, 1]], &[vec![1], vec![2, 3]]] {
            assert_eq!(add(Assignments::default(), 0, added), Err(Code::InvalidReplicaAssignment));
        }
    }
}
