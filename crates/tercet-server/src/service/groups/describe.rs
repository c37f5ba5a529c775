//! Turns a [`VisibleGroup`] into its message: its members, and for each partition of its topics its
//! place and its *lag*, which is the number of records that it has not read. The memory of each
//! part is first added to the request's *claim*. Without room that fails, and
//! `NodeHandle::reserved` waits for memory and begins again.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use tercet_client::{ApiError, Reason, v1};
use tercet_kafka::coordinator::Epochs;
use tercet_kafka::embedded::assigned;
use tercet_kafka::groups::CONSUMER;
use tercet_streams::{Catalog, ConsumerName, GroupKind, StreamInfo};

use super::ages::{Ages, Unread};
use super::{ELEMENT_MEMORY, ITEM_MEMORY, VisibleGroup, assigned_streams, partitions_in};
use crate::command::steps::millis;
use crate::command::{MemoryClaim, Reserved, quoted, text_memory};
use crate::service::Context;
use crate::service::topics::counts::Counter;

/// The most assigned partitions that a group shows. No catalog has as many, but a client can assign
/// any.
const ASSIGNED_MAX: usize = 1 << 16;

/// Measures the lags of one answer. All of its groups share the time for reads.
pub(super) struct LagReaders<'a> {
    /// Finds how many records wait.
    counter: Counter<'a>,
    /// Finds how long the oldest one has waited.
    pub(super) ages: Ages<'a>,
}

impl Context {
    /// Describes a group.
    pub(crate) async fn group(
        &self,
        name: ConsumerName,
        linearizable: bool,
        deadline: Instant,
    ) -> Result<Reserved<v1::GroupInfo>, ApiError> {
        let name = &name;
        let describe = |claim: MemoryClaim, deadline| async move {
            let group =
                self.load_group(name.clone(), linearizable, claim.clone(), deadline).await?;
            if group.is_queue() && !group.has_members() {
                let why = format!(
                    "{} is no group, but a queue: see tercet queue show",
                    quoted(name.as_str())
                );
                return Err(ApiError::new(Reason::NotFound, why));
            }
            // The load of the group has waited for the read barrier already.
            let needs_barrier = false;
            let mut lags = self.lags(needs_barrier, deadline).await?;
            self.message_of(group, &mut lags, claim, deadline).await
        };
        self.node.reserved(deadline, describe).await
    }

    /// Returns what measures the lags of one answer.
    pub(super) async fn lags(
        &self,
        linearizable: bool,
        deadline: Instant,
    ) -> Result<LagReaders<'_>, ApiError> {
        let log_ms = self.node.view(linearizable, deadline).await?.log_ms;
        Ok(LagReaders { counter: Counter::new(&self.node), ages: Ages::new(&self.node, log_ms) })
    }

    /// Describes a group whose members are loaded.
    pub(super) async fn message_of(
        &self,
        mut group: VisibleGroup,
        lags: &mut LagReaders<'_>,
        claim: MemoryClaim,
        deadline: Instant,
    ) -> Result<v1::GroupInfo, ApiError> {
        let members = group.member_messages(&claim)?;
        let topics = std::mem::take(&mut group.topics);
        let look = move |catalog: &Catalog| {
            let streams = partitions_in(catalog, &topics);
            let bytes = streams.iter().map(|stream| ITEM_MEMORY + 4 * stream.name.as_str().len());
            claim.add(bytes.sum()).map(|()| streams)
        };
        let needs_barrier = false;
        let streams = self.node.inspect(needs_barrier, deadline, look).await??;
        let offsets = group.offset_messages(streams, &members, lags).await;
        // In Kafka's newer protocols, the epoch of the assignment stands for the generation.
        let assignment = group.members.as_ref().and_then(|members| members.assignment.as_ref());
        let epoch = assignment.map(|assignment| assignment.epoch);
        let generation =
            epoch.or(group.stored.as_ref().map(|stored| stored.generation)).unwrap_or(0);
        let group_protocol = group.stored.as_ref().map_or("", |stored| stored.kind.name());
        Ok(v1::GroupInfo {
            name: group.name.to_string(),
            kafka: group.stored.is_some(),
            state: group.state().to_owned(),
            generation,
            group_protocol: group_protocol.to_owned(),
            protocol_type: group.stored.map(|stored| stored.protocol_type).unwrap_or_default(),
            protocol: group.members.map(|members| members.protocol).unwrap_or_default(),
            lag: offsets.iter().filter_map(|offset| offset.lag).sum(),
            lag_age_ms: offsets.iter().filter_map(|offset| offset.lag_age_ms).max(),
            idle_ms: group.idle.map(millis),
            members,
            offsets,
        })
    }
}

impl VisibleGroup {
    fn state(&self) -> &'static str {
        match self.members.as_ref().map(|members| members.phase) {
            Some(phase) => phase.name(),
            None if self.has_members() => "Unknown",
            None => "Empty",
        }
    }

    fn member_messages(&self, claim: &MemoryClaim) -> Result<Vec<v1::GroupMember>, ApiError> {
        let Some(snapshot) = &self.members else { return Ok(Vec::new()) };
        // Only the assignments of consumers are known to be partitions.
        let has_partitions =
            self.stored.as_ref().is_some_and(|stored| stored.protocol_type == CONSUMER);
        let mut assigned_left = if has_partitions { ASSIGNED_MAX } else { 0 };
        let group_kind = self.stored.as_ref().map_or(GroupKind::Consumer, |stored| stored.kind);
        let mut messages = Vec::new();
        for (id, profile, assignment) in &snapshot.members {
            let streams = Vec::from_iter(streams_in(assignment.clone()).take(assigned_left));
            assigned_left -= streams.len();
            let texts = [id, &profile.client_id]
                .into_iter()
                .chain(&profile.instance)
                .chain(&profile.options.pattern)
                .chain(profile.topics.keys())
                .chain(&streams);
            let bytes: usize = texts.map(|text| ELEMENT_MEMORY + text_memory(text)).sum();
            // Each of its partitions names the member again.
            claim.add(ITEM_MEMORY + bytes + streams.len() * text_memory(id))?;
            let kind = if profile.is_classic() { GroupKind::Classic } else { group_kind };
            messages.push(v1::GroupMember {
                id: id.clone(),
                instance: profile.instance.clone(),
                client_id: profile.client_id.clone(),
                host: profile.host.trim_start_matches('/').to_owned(),
                topics: profile.topics.keys().cloned().collect(),
                streams,
                pattern: profile.options.pattern.clone(),
                epoch: snapshot.epochs.get(id).map(Epochs::shown),
                group_protocol: kind.name().to_owned(),
            });
        }
        Ok(messages)
    }

    /// Returns its place and its lag in each of `streams`. The offsets move into the messages.
    async fn offset_messages(
        &mut self,
        streams: Vec<StreamInfo>,
        members: &[v1::GroupMember],
        lags: &mut LagReaders<'_>,
    ) -> Vec<v1::GroupOffset> {
        let owners = owners_of(members);
        let unread = |stream: &StreamInfo| Unread::of(stream, self.place_in(stream.id)?);
        let unread = Vec::from_iter(streams.iter().map(unread));
        let ages = lags.ages.of(&unread).await;
        let mut messages = Vec::new();
        for (stream, lag_age_ms) in streams.into_iter().zip(ages) {
            let (topic, partition) = stream.name.split();
            let place = self.place_in(stream.id);
            let stored = self.offsets.remove(&stream.id);
            let lag = match place {
                Some(seq) => Some(lags.counter.records_from(&stream, seq).await),
                None => None,
            };
            messages.push(v1::GroupOffset {
                stream: stream.name.to_string(),
                topic: topic.to_owned(),
                partition,
                next_seq: stored.as_ref().map(|offset| offset.next_seq),
                began_seq: if stored.is_none() { place } else { None },
                first_seq: stream.first_seq,
                end_seq: stream.next_seq,
                lag,
                lag_age_ms,
                member: owners.get(stream.name.as_str()).map(|id| (*id).to_owned()),
                note: stored.map(|offset| offset.note).unwrap_or_default(),
            });
        }
        messages
    }
}

/// Returns the id of the member to which a stream is assigned, by the name of the stream.
fn owners_of(members: &[v1::GroupMember]) -> BTreeMap<&str, &str> {
    let mut owners = BTreeMap::new();
    for member in members {
        for stream in &member.streams {
            owners.insert(stream.as_str(), member.id.as_str());
        }
    }
    owners
}

/// Returns the names of the streams in an assignment, with the partitions of each topic in order.
fn streams_in(assignment: Bytes) -> impl Iterator<Item = String> {
    let streams = assigned(assignment).into_iter().flat_map(|(topic, mut numbers)| {
        numbers.sort_unstable();
        assigned_streams(&topic, numbers)
    });
    streams.map(|stream| stream.to_string())
}
