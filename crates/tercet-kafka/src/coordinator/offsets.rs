//! Decides whether a client may commit or delete the offsets of a group, or delete the group.
//!
//! A *generation* numbers one division of the partitions among the members. A member commits with
//! its generation, and any other client with a negative one. A commit is *pending* if it belongs to
//! a transaction. Each function refuses the whole change, or returns the topics to leave out of it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::group::{GroupState, LiveGroup, not_authorized};
use super::io::{Committing, GroupAnswer, InLog, Rights};
use crate::code::Code;
use crate::groups::{CONSUMER, Membership};

/// The topics to leave out, each with its code, or the refusal of the whole change.
pub(super) type Allowed = Result<BTreeMap<String, Code>, GroupAnswer>;

impl<W> LiveGroup<W> {
    /// A member may commit until its partitions can have gone to another. Others may commit to an
    /// empty group. In a transaction a producer that names neither a member nor an instance may
    /// commit to any, as in Kafka: older ones cannot name them.
    pub(super) fn allow_commit(
        &mut self,
        now: Duration,
        rights: &Rights,
        in_log: InLog,
        of: &Membership,
        is_pending: bool,
        Committing { topic_ids, streams }: &Committing,
    ) -> Allowed {
        if of.generation < 0 && !self.is_open_to(rights, in_log) {
            return Err(not_authorized());
        }
        let is_unnamed = is_pending && of.member.id.is_empty() && of.member.instance.is_none();
        if of.generation < 0 && (self.state == GroupState::Empty || is_unnamed) {
            return Ok(BTreeMap::new());
        }
        if self.state == GroupState::Empty && self.generation == 0 {
            return Err(GroupAnswer::Refused(Code::IllegalGeneration));
        }
        // A member of the newer consumer protocol has an epoch of its own in place of a generation.
        if self.is_consumer(&of.member.id) {
            return self
                .allow_consumer_commit(of, topic_ids, streams)
                .map_err(GroupAnswer::Refused);
        }
        // This checks that the sender is a member of this generation, and renews its session.
        let profile = &self.hear(now, of).map_err(GroupAnswer::Refused)?.profile;
        // A topic was created again if its id is higher than when the member joined. A lower id
        // comes from a catalog that lags, and the log refuses it.
        let is_recreated = |(topic, id): &(&String, &u64)| profile.had_older(topic, **id);
        // This code makes clients drop their positions and join again. After
        // UNKNOWN_TOPIC_OR_PARTITION, Java's would repeat the commit for five minutes instead.
        let refused: BTreeMap<_, _> = (topic_ids.iter().filter(is_recreated))
            .map(|(topic, _)| (topic.clone(), Code::IllegalGeneration))
            .collect();
        // A pending commit is excepted, because producers do not expect this code.
        if self.state == GroupState::Completing && !is_pending {
            return Err(GroupAnswer::Refused(Code::RebalanceInProgress));
        }
        if !refused.is_empty() {
            // The members then fetch their offsets again, and find none.
            self.rebalance(now);
        }
        Ok(refused)
    }

    pub(super) fn allow_offset_deletion(
        &self,
        rights: &Rights,
        in_log: InLog,
        topics: &[String],
    ) -> Allowed {
        self.check_exists(rights, in_log)?;
        // Only the subscriptions of consumers say which topics are in use.
        if self.state != GroupState::Empty && self.protocol_type != CONSUMER {
            return Err(GroupAnswer::Refused(Code::NonEmptyGroup));
        }
        let read = BTreeSet::from_iter(self.topics());
        let in_use = topics.iter().filter(|topic| read.contains(topic.as_str()));
        Ok(in_use.map(|topic| (topic.clone(), Code::GroupSubscribedToTopic)).collect())
    }

    pub(super) fn allow_deletion(&self, rights: &Rights, in_log: InLog) -> Allowed {
        self.check_exists(rights, in_log)?;
        if self.state != GroupState::Empty {
            return Err(GroupAnswer::Refused(Code::NonEmptyGroup));
        }
        Ok(BTreeMap::new())
    }

    fn check_exists(&self, rights: &Rights, in_log: InLog) -> Result<(), GroupAnswer> {
        if !self.is_open_to(rights, in_log) {
            Err(not_authorized())
        } else if self.is_dead(in_log) {
            Err(GroupAnswer::Refused(Code::GroupIdNotFound))
        } else {
            Ok(())
        }
    }
}
