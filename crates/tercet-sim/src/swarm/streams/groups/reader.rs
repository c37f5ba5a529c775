//! The partitions of a member of the mixed group. At each start it chooses a protocol, so the group converts in both
//! directions. Its patterns match the streams that other clients create, grow and delete.

use std::time::Duration;

use bytes::Bytes;
use tercet_kafka::coordinator::{Ask, Heartbeater};
use tercet_kafka::embedded::encode_subscription;
use tercet_kafka::groups::{Assigned, ConsumerHeartbeat, Membership, Partitions};
use tercet_raft::Random;
use tercet_streams::DEFAULT_STREAM;

use super::members::REBALANCE_TIMEOUT;

/// The pattern of all topics.
pub(super) const ALL: &str = ".*";

#[derive(Default, Debug)]
pub(super) struct Reader {
    /// Whether it speaks the consumer protocol.
    pub(super) is_consumer: bool,
    pub(super) owned: Partitions,
    /// What it was told to have. Its program takes a while to follow.
    assigned: Option<Partitions>,
    /// The epoch before its present one. A commit that has waited in its program still has that.
    pub(super) old_epoch: Option<i32>,
    /// Whether the last heartbeat has succeeded, so that the next one needs only what has changed.
    pub(super) is_known: bool,
    /// Whether its next heartbeat has everything, even then.
    pub(super) repeats_all: bool,
}

impl Reader {
    /// Returns its next heartbeat. `choice` selects its pattern and its assignor.
    pub(super) fn heartbeat(
        &mut self,
        of: Membership,
        (session_timeout, choice): (Duration, u8),
        random: &mut Random,
    ) -> Ask {
        let mut request = ConsumerHeartbeat::of(of);
        if request.of.generation == ConsumerHeartbeat::JOINS {
            *self = Self { is_consumer: true, old_epoch: self.old_epoch, ..Self::default() };
        }
        if let Some(assigned) = self.assigned.take_if(|_| random.chance(70)) {
            (self.owned, request.owned) = (assigned.clone(), Some(assigned));
        }
        if !std::mem::take(&mut self.is_known) | std::mem::take(&mut self.repeats_all) {
            request = ConsumerHeartbeat {
                rebalance_timeout: Some(REBALANCE_TIMEOUT),
                topics: Some(vec![DEFAULT_STREAM.to_owned()]),
                pattern: Some([ALL, "[a-l].*", ALL, ""][usize::from(choice % 4)].to_owned()),
                assignor: Some(
                    if choice.is_multiple_of(3) { "uniform" } else { "range" }.to_owned(),
                ),
                owned: Some(self.owned.clone()),
                ..request
            };
        }
        let (client_id, host) = Default::default();
        Ask::ConsumerHeartbeat(Heartbeater {
            request,
            client_id,
            host,
            session_timeout,
            interval: session_timeout,
        })
    }

    /// Returns whether it has nothing left to do.
    pub(super) fn take(&mut self, answer: Assigned) -> bool {
        self.assigned =
            answer.partitions.or(self.assigned.take()).filter(|assigned| *assigned != self.owned);
        self.is_known = true;
        self.assigned.is_none()
    }

    /// Returns its classic subscription. An eager member gives up its partition before it joins.
    pub(super) fn subscription(&self, is_cooperative: bool) -> Bytes {
        let owned = (is_cooperative && !self.owned.is_empty()).then(|| (DEFAULT_STREAM, vec![0]));
        encode_subscription(&[DEFAULT_STREAM], owned.as_slice())
    }
}
