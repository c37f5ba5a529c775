//! The names by which Kafka's tools refer to transactional ids. Kafka has one namespace for them.
//! Here each client has its own, and an operator sees them all. Where an id is ambiguous, it has
//! the *qualified* name `ID#PRODUCER`, with the number of its producer.

use std::collections::BTreeMap;
use std::slice;

use tercet_streams::{ClientName, TransactionInfo, TransactionPhase};

/// A qualified name has only this much of its id, so that it fits into a string of the protocol.
const ID_BYTES_MAX: usize = 1024;

/// Splits `ID#PRODUCER`. A producer id is random, so no program has such a name by chance.
pub(super) fn split_qualified(name: &str) -> Option<(&str, u64)> {
    let (id, producer) = name.rsplit_once('#')?;
    Some((id, producer.parse().ok()?))
}

/// The transactional ids that a client sees.
pub(super) struct TransactionNames {
    /// The client that looks at them.
    viewer: ClientName,
    /// Sorted by id. The last of equal ids is the viewer's, or else an open one, or else the most
    /// recent.
    all: Vec<TransactionInfo>,
    /// The place in `all` of the id that has each producer id.
    index_by_producer: BTreeMap<u64, usize>,
}

impl TransactionNames {
    pub(in crate::kafka) fn new(viewer: ClientName, mut all: Vec<TransactionInfo>) -> Self {
        let rank = |info: &TransactionInfo| {
            (info.client == viewer, info.phase == TransactionPhase::Open, info.since_ms)
        };
        all.sort_unstable_by(|a, b| a.id.cmp(&b.id).then_with(|| rank(a).cmp(&rank(b))));
        let index_by_producer = all.iter().map(|info| info.holder.producer()).zip(0..).collect();
        Self { viewer, all, index_by_producer }
    }

    pub(in crate::kafka) fn all(&self) -> &[TransactionInfo] {
        &self.all
    }

    /// Returns the ids with exactly this text, of which each client has one at most.
    pub(super) fn with_id(&self, id: &str) -> &[TransactionInfo] {
        let rest = &self.all[self.all.partition_point(|info| *info.id < *id)..];
        &rest[..rest.partition_point(|info| *info.id == *id)]
    }

    /// Returns all that a name can mean, the likeliest last. The viewer's own id hides the others.
    pub(super) fn resolve(&self, name: &str) -> &[TransactionInfo] {
        let plain = self.with_id(name);
        let own = plain.last().filter(|info| info.client == self.viewer);
        let qualified = || {
            let (id, producer) = split_qualified(name)?;
            let at = *self.index_by_producer.get(&producer)?;
            self.all.get(at).filter(|info| info.id.starts_with(id))
        };
        own.or_else(qualified).map_or(plain, slice::from_ref)
    }

    /// Returns the shortest name that means this id alone.
    pub(in crate::kafka) fn name_of(&self, info: &TransactionInfo) -> String {
        match self.resolve(&info.id) {
            [only] if only.holder == info.holder => info.id.to_string(),
            _ => {
                let id = &info.id[..info.id.floor_char_boundary(ID_BYTES_MAX)];
                format!("{id}#{}", info.holder.producer())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tercet_streams::ProducerEpoch;

    use super::*;

    #[test]
    fn each_listed_name_means_one_id() {
        let long = "é".repeat(16_383);
        let shortened = format!("{}#8", &long[..ID_BYTES_MAX]);
        let rows = [
            ("shop", "alone", "alone"),
            ("shop", "shared", "shared#1"),
            ("bank", "shared", "shared#2"),
            ("operator", "own", "own"),
            ("shop", "own", "own#4"),
            ("bank", "shared#1", "shared#1#5"),
            ("bank", "shared#9", "shared#9"),
            ("operator", &long, &long),
            ("shop", &long, &shortened),
        ];
        let all = Vec::from_iter(rows.iter().zip(0..).map(|((client, id, _), producer)| {
            TransactionInfo {
                client: client.parse().unwrap(),
                id: (*id).into(),
                holder: ProducerEpoch::new(producer, 0),
                timeout: Duration::ZERO,
                phase: TransactionPhase::Empty,
                since_ms: (0, 0),
                streams: Vec::new(),
                offsets: Vec::new(),
            }
        }));
        let names = TransactionNames::new("operator".parse().unwrap(), all.clone());
        for (info, (_, _, name)) in all.iter().zip(rows) {
            assert_eq!(names.name_of(info), name);
            assert_eq!(names.resolve(name), slice::from_ref(info));
        }
        assert_eq!(names.resolve("shared").len(), 2);
        assert_eq!(names.resolve("alone#1"), []);
    }
}
