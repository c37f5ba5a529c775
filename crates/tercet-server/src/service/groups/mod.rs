//! Groups as people see them: members, assignments and lag. All of it is in the log, so any node can answer.
//!
//! ```text
//!  catalog ─► offsets, generation ─┐
//!  internal stream ─► members ─────┼─► the group's topics ─► catalog: their partitions ─► lag
//! ```
//! A client sees the groups that Kafka's `DescribeGroups` would show it, and its own consumers whose names a
//! hidden group has, too.

pub(crate) mod ages;
pub(crate) mod fetch_starts;
pub(crate) mod first_reads;
mod ranking;
pub(crate) mod resets;
pub(crate) mod uncommitted;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use tercet_client::{ApiError, Reason, v1};
use tercet_kafka::coordinator::{Epochs, InLog, Rights, Snapshot};
use tercet_kafka::embedded::assigned;
use tercet_kafka::groups::CONSUMER;
use tercet_kafka::host::in_log;
use tercet_streams::{
    CONSUMER_BYTES_MAX, Catalog, ConsumerInfo, ConsumerName, GroupInfo, GroupKind, Name,
    SettingsReach, Start, StreamInfo, offset_of_seq,
};

use self::ages::{Ages, Unread};
use self::first_reads::FirstRead;
use self::ranking::GroupSelection;
use super::topics::counts::Counter;
use super::write::intake::is_linearizable;
use super::write::operations::LIST_MAX;
use super::{Context, Cursor, Mode, NodeHandle};
use crate::budget::Budget;
use crate::command::steps::{millis, name_of};
use crate::command::{LIST_BYTES, Listing, MemoryClaim, ReadSource, Reserved, quoted, text_memory};
use crate::security::{Principal, Right};

/// The most groups that are copied from the catalog at once, while the driver waits.
const BATCH: usize = 100;
/// The most assigned partitions that a group shows. No catalog has as many, but a client can assign any.
const ASSIGNED_MAX: usize = 1 << 16;
/// The memory of a group, a member or a partition in a description, apart from its texts.
const ITEM_MEMORY: usize = 512;
/// The same for an element of a list or a map.
const ELEMENT_MEMORY: usize = 64;
/// The memory for reading and decoding members, for each byte that they take in the log.
const MEMBERS_WEIGHT: usize = 8;

type LagReaders<'a> = (Counter<'a>, Ages<'a>);

/// The groups with which a list goes on.
enum NextGroups {
    After(Option<String>),
    Named(Vec<ConsumerName>),
}

/// The stored state of a group, with the offsets that a client may read.
pub(super) struct VisibleGroup {
    pub(super) name: ConsumerName,
    stored: Option<GroupInfo>,
    pub(super) idle: Option<Duration>,
    /// The next record and the note, by the id of the stream.
    pub(super) offsets: BTreeMap<u64, (u64, String)>,
    /// Where a member has begun to read the partitions without an offset, by their ids.
    pub(super) first_reads: BTreeMap<u64, u64>,
    /// The topics of the offsets, and after [`Context::add_members`] those that its members read or have read.
    pub(super) topics: BTreeSet<String>,
    /// Whether it has offsets that the client may not read.
    pub(super) has_foreign_offsets: bool,
    /// The streams of the readable offsets that Kafka's clients have sent, if it is their group.
    pub(super) kafka_streams: Option<BTreeSet<Name>>,
    /// Whether this is a native consumer, and a group that is hidden from the client has the same name.
    pub(super) shares_name: bool,
    /// `None` if it has no members, or if they cannot be read.
    members: Option<Snapshot>,
    /// Their size in the log.
    members_bytes: usize,
}

pub(crate) fn rights_of(principal: &Principal) -> Rights {
    Rights { name: principal.name.as_str().to_owned(), prefixes: principal.narrow("") }
}

impl VisibleGroup {
    /// Returns a group that does not exist yet.
    pub(super) const fn new(name: ConsumerName) -> Self {
        Self {
            name,
            stored: None,
            idle: None,
            offsets: BTreeMap::new(),
            first_reads: BTreeMap::new(),
            topics: BTreeSet::new(),
            has_foreign_offsets: false,
            kafka_streams: None,
            shares_name: false,
            members: None,
            members_bytes: 0,
        }
    }

    /// Returns `None` if the group is hidden from the client.
    fn of(consumer: ConsumerInfo<'_>, rights: &Rights, log_ms: u64) -> Option<Self> {
        let may_read = |stream: &Name| rights.may_read(stream.split().0);
        let readable = || consumer.streams().filter(|(stream, _)| may_read(stream));
        let positions = consumer
            .positions()
            .filter(|it| may_read(it.stream) && offset_of_seq(it.next_seq) >= 0);
        let of_kafka = readable().filter(|(_, is_of_group)| *is_of_group).map(|it| it.0.clone());
        let is_visible = in_log(Some(consumer), rights) == InLog::Visible;
        (is_visible || readable().next().is_some()).then(|| Self {
            name: consumer.name.clone(),
            stored: consumer.group(),
            idle: consumer.idle_at(log_ms),
            offsets: positions.map(|it| (it.stream_id, (it.next_seq, it.note.into()))).collect(),
            first_reads: BTreeMap::new(),
            topics: readable().map(|(stream, _)| stream.split().0.to_owned()).collect(),
            has_foreign_offsets: readable().count() < consumer.streams().count(),
            kafka_streams: consumer.group().map(|_| of_kafka.collect()),
            shares_name: !is_visible,
            members: None,
            members_bytes: consumer
                .members_bytes()
                .try_into()
                .expect("the size of a group is limited"),
        })
    }

    /// Adds the memory of this copy, and of its texts in a message, to a claim.
    fn claimed(self, claim: &MemoryClaim) -> Result<Self, ApiError> {
        let texts = (self.offsets.values().map(|(_, note)| note))
            .chain(&self.topics)
            .chain(self.stored.as_ref().map(|stored| &stored.protocol_type));
        let bytes: usize = texts.map(|text| ELEMENT_MEMORY + text_memory(text)).sum();
        claim.add(ITEM_MEMORY + text_memory(self.name.as_str()) + bytes).map(|()| self)
    }

    /// Returns the next record that it reads in the stream with an id, if that is known.
    pub(super) fn place_in(&self, stream_id: u64) -> Option<u64> {
        let stored = self.offsets.get(&stream_id).map(|(seq, _)| seq);
        stored.or(self.first_reads.get(&stream_id)).copied()
    }

    /// Returns whether a member subscribes to a topic.
    pub(super) fn reads(&self, topic: &str) -> bool {
        self.members.iter().flat_map(Snapshot::topics).any(|read| read == topic)
    }

    /// Returns what a client sees of a hidden group's name: its own consumer, if the group has no part in that.
    fn native_part(self) -> Option<Self> {
        let is_separate = self.kafka_streams.as_ref().is_none_or(BTreeSet::is_empty)
            && !self
                .members
                .iter()
                .flat_map(Snapshot::topics)
                .any(|topic| self.topics.contains(topic));
        let (stored, members, kafka_streams) = (None, None, None);
        (is_separate && !self.topics.is_empty()).then_some(Self {
            stored,
            members,
            kafka_streams,
            shares_name: true,
            ..self
        })
    }

    pub(super) fn is_queue(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.kind == GroupKind::Share)
    }

    pub(super) fn has_members(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.members.is_some())
    }

    fn state(&self) -> &'static str {
        match self.members.as_ref().map(|members| members.phase) {
            Some(phase) => phase.name(),
            None if self.has_members() => "Unknown",
            None => "Empty",
        }
    }

    fn member_messages(&self, claim: &MemoryClaim) -> Result<Vec<v1::GroupMember>, ApiError> {
        // Only the assignments of consumers are known to be partitions.
        let has_partitions = self.stored.as_ref().is_some_and(|it| it.protocol_type == CONSUMER);
        let members = self.members.iter().flat_map(|it| &it.members);
        let mut assigned_left = if has_partitions { ASSIGNED_MAX } else { 0 };
        let message = members.map(|(id, profile, assignment)| {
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
            Ok(v1::GroupMember {
                id: id.clone(),
                instance: profile.instance.clone(),
                client_id: profile.client_id.clone(),
                host: profile.host.trim_start_matches('/').to_owned(),
                topics: profile.topics.keys().cloned().collect(),
                streams,
                pattern: profile.options.pattern.clone(),
                epoch: self.members.as_ref().and_then(|it| it.epochs.get(id)).map(Epochs::shown),
                group_protocol: if profile.is_classic() {
                    GroupKind::Classic
                } else {
                    self.stored.as_ref().map_or(GroupKind::Consumer, |stored| stored.kind)
                }
                .name()
                .to_owned(),
            })
        });
        message.collect()
    }
}

fn streams_in(assignment: Bytes) -> impl Iterator<Item = String> {
    let partitions = assigned(assignment).into_iter().flat_map(|(topic, mut numbers)| {
        numbers.sort_unstable();
        let topic = topic.parse::<Name>().ok();
        numbers.into_iter().filter_map(move |it| topic.as_ref()?.partition(it.try_into().ok()?))
    });
    partitions.map(|stream| stream.to_string())
}

fn partitions_in(catalog: &Catalog, topics: &BTreeSet<String>) -> Vec<StreamInfo> {
    topics.iter().flat_map(|topic| catalog.partitions_of(topic)).collect()
}

impl NodeHandle {
    /// Reads the members of a group from its internal stream. `None` means that they are gone or corrupt.
    pub(crate) async fn read_members(&self, name: Name) -> Result<Option<Bytes>, ApiError> {
        let mut cursor = Cursor::new(self.clone(), ReadSource { name, id: None }, Start::Last(1));
        match cursor.read(Mode::local()).await {
            Ok(mut page) => Ok(page.records.pop().and_then(|record| record.value)),
            // A busy node says nothing about the record.
            Err(error) if matches!(error.reason, Reason::Overloaded | Reason::Deadline) => {
                Err(error)
            }
            Err(_) => Ok(None),
        }
    }
}

impl Context {
    /// Lists the groups that the client may see. The route has checked that it may read some stream.
    pub(crate) async fn groups(
        &self,
        mut request: v1::ListGroupsRequest,
        listing: Listing,
        deadline: Instant,
    ) -> Result<Reserved<v1::ListGroupsResponse>, ApiError> {
        // A request that waits must be small. No name is this long, so the rest changes no comparison.
        for text in request.after.iter_mut().chain([&mut request.prefix]) {
            *text = text[..text.ceil_char_boundary(CONSUMER_BYTES_MAX + 1)].to_owned();
        }
        let list = |claim, deadline| self.list_groups(request.clone(), &listing, claim, deadline);
        self.node.reserved(deadline, list).await
    }

    async fn list_groups(
        &self,
        request: v1::ListGroupsRequest,
        listing: &Listing,
        claim: MemoryClaim,
        deadline: Instant,
    ) -> Result<v1::ListGroupsResponse, ApiError> {
        let v1::ListGroupsRequest { prefix, mut after, limit, consistency, topic } = request;
        let linearizable = is_linearizable(consistency)?;
        let limit = if limit == 0 { LIST_MAX } else { LIST_MAX.min(limit as usize) };
        if let Some(topic) = &topic {
            self.allow(Right::Read, &name_of("topic", topic)?)?;
        }
        let selection = GroupSelection { prefix, topic: topic.clone(), listing: listing.clone() };
        let mut lags = self.lags(linearizable, deadline).await?;
        let mut ranking = self.rank_groups(&selection, &mut lags.1, &claim, deadline).await?;
        let (mut groups, mut bytes, mut skip) = (Vec::new(), 0, listing.skip);
        loop {
            let next = match &mut ranking {
                Some(names) => NextGroups::Named(names.by_ref().take(BATCH).collect()),
                None => NextGroups::After(after.take()),
            };
            let batch = self.batch(selection.clone(), next, claim.clone(), deadline).await?;
            let is_last = ranking.as_ref().map_or(batch.len() < BATCH, |names| names.len() == 0);
            for group in batch {
                after = Some(group.name.to_string());
                let is_wanted =
                    |it: &VisibleGroup| topic.as_ref().is_none_or(|t| it.topics.contains(t));
                let before = claim.bytes();
                let Some(group) = self.add_members(group, &claim).await?.filter(is_wanted) else {
                    claim.set(before)?;
                    continue;
                };
                if skip > 0 {
                    skip -= 1;
                    claim.set(before)?;
                    continue;
                }
                if groups.len() == limit || bytes > LIST_BYTES {
                    return Ok(v1::ListGroupsResponse { groups, more: true });
                }
                let message = self.message_of(group, &mut lags, claim.clone(), deadline).await?;
                bytes += message.encoded_len();
                groups.push(message);
            }
            if is_last {
                return Ok(v1::ListGroupsResponse { groups, more: false });
            }
        }
    }

    /// Returns what measures the lags of one answer.
    async fn lags(
        &self,
        linearizable: bool,
        deadline: Instant,
    ) -> Result<LagReaders<'_>, ApiError> {
        let log_ms = self.node.view(linearizable, deadline).await?.log_ms;
        Ok((Counter::new(&self.node), Ages::new(&self.node, log_ms)))
    }

    async fn batch(
        &self,
        selection: GroupSelection,
        next: NextGroups,
        claim: MemoryClaim,
        deadline: Instant,
    ) -> Result<Vec<VisibleGroup>, ApiError> {
        let rights = rights_of(self.principal()?);
        let look = move |catalog: &Catalog, log_ms| {
            let consumers: Box<dyn Iterator<Item = _>> = match &next {
                NextGroups::After(name) => Box::new(selection.consumers(catalog, name.as_deref())),
                NextGroups::Named(names) => {
                    Box::new(names.iter().filter_map(|name| catalog.consumer(name.as_str())))
                }
            };
            consumers
                .filter_map(|consumer| VisibleGroup::of(consumer, &rights, log_ms))
                .take(BATCH)
                .map(|group| group.claimed(&claim))
                .collect::<Result<Vec<_>, _>>()
        };
        self.node.scan_with_time(false, deadline, look).await?
    }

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
            self.message_of(group, &mut self.lags(false, deadline).await?, claim, deadline).await
        };
        self.node.reserved(deadline, describe).await
    }

    /// Returns the stored settings of a group, or `None` if it is hidden from the client.
    pub(crate) async fn group_settings(
        &self,
        name: &ConsumerName,
        deadline: Instant,
    ) -> Result<Option<BTreeMap<String, String>>, ApiError> {
        let stored = self
            .node
            .inspect(false, deadline, |catalog| catalog.consumer(name.as_str())?.group())
            .await?;
        let Some(GroupInfo { settings, .. }) = stored else { return Ok(Some(BTreeMap::new())) };
        let rights = rights_of(self.principal()?);
        if rights.may_read("") {
            return Ok(Some(settings));
        }
        let is_hidden = match self.find_group(name.clone(), false, deadline).await {
            Err(error) if error.reason == Reason::NotFound => true,
            found => found?.shares_name || !SettingsReach::of(&settings).meets(&rights.prefixes),
        };
        Ok((!is_hidden).then_some(settings))
    }

    /// Returns the change that goes with the client's other changes of a group's settings.
    ///
    /// # Errors
    /// `FORBIDDEN` if the `stored` ones hold for topics that the client may not read.
    pub(crate) fn change_of_reach(
        &self,
        stored: &BTreeMap<String, String>,
    ) -> Result<(String, Option<String>), ApiError> {
        let prefixes = rights_of(self.principal()?).prefixes;
        if SettingsReach::of(stored).is_within(&prefixes) {
            return Ok(SettingsReach::change_by(&prefixes));
        }
        let why = "the settings of this group are from a client that may read more topics: use a token \
                   with all of its prefixes";
        Err(ApiError::new(Reason::Forbidden, why))
    }

    /// Returns a group with its members. One that is hidden from the client is not found.
    pub(super) async fn find_group(
        &self,
        name: ConsumerName,
        linearizable: bool,
        deadline: Instant,
    ) -> Result<VisibleGroup, ApiError> {
        let load = |claim, deadline| self.load_group(name.clone(), linearizable, claim, deadline);
        Ok(self.node.reserved(deadline, load).await?.0)
    }

    async fn load_group(
        &self,
        name: ConsumerName,
        linearizable: bool,
        claim: MemoryClaim,
        deadline: Instant,
    ) -> Result<VisibleGroup, ApiError> {
        let why = format!("there is no group {}: see tercet groups", quoted(name.as_str()));
        let (rights, shared) = (rights_of(self.principal()?), claim.clone());
        let look = move |catalog: &Catalog, log_ms| {
            Some(
                VisibleGroup::of(catalog.consumer(name.as_str())?, &rights, log_ms)?
                    .claimed(&shared),
            )
        };
        let found = match self
            .node
            .view(linearizable, deadline)
            .await
            .map(|it| look(&it.catalog, it.log_ms))?
        {
            Some(group) => self.add_members(group?, &claim).await?,
            None => None,
        };
        found.ok_or_else(|| ApiError::new(Reason::NotFound, why))
    }

    /// Hides the group if a member reads a topic that the client may not read.
    async fn add_members(
        &self,
        mut group: VisibleGroup,
        claim: &MemoryClaim,
    ) -> Result<Option<VisibleGroup>, ApiError> {
        if let Some(stream) = group.stored.as_ref().and_then(|stored| stored.members.clone()) {
            claim.add(MEMBERS_WEIGHT * group.members_bytes)?;
            // The claim covers this read. In the node's budget, it could wait for the memory of its own request.
            let budget = Budget::new(Default::default(), claim.bytes());
            let node = NodeHandle { budget, ..self.node.clone() };
            group.members = node
                .read_members(stream)
                .await?
                .and_then(|it| Snapshot::decode(&it))
                .map(Snapshot::with_assignments);
        }
        let topics =
            BTreeSet::from_iter(group.members.iter().flat_map(Snapshot::topics).map(str::to_owned));
        let rights = rights_of(self.principal()?);
        if group.shares_name || !topics.iter().all(|topic| rights.may_read(topic)) {
            return Ok(group.native_part());
        }
        group.topics.extend(topics);
        self.add_first_reads(&mut group, claim).await?;
        Ok(Some(group))
    }

    async fn add_first_reads(
        &self,
        group: &mut VisibleGroup,
        claim: &MemoryClaim,
    ) -> Result<(), ApiError> {
        if group.stored.is_none() || group.is_queue() || !self.node.knows_first_reads() {
            return Ok(());
        }
        let view = self.node.view(false, self.deadline(None)).await?;
        let Some(consumer) = view.catalog.consumer(group.name.as_str()) else { return Ok(()) };
        let rights = rights_of(self.principal()?);
        for FirstRead { stream, began } in self.node.first_reads(&view.catalog, consumer) {
            let (topic, _) = stream.name.split();
            // Members that have moved on to other topics are not stuck in this one.
            if rights.may_read(topic) && (!group.has_members() || group.reads(topic)) {
                claim.add(ELEMENT_MEMORY + text_memory(topic))?;
                group.first_reads.extend(began.map(|seq| (stream.id, seq)));
                group.topics.insert(topic.to_owned());
            }
        }
        Ok(())
    }

    /// Returns the partitions of these topics, in order.
    pub(super) async fn partitions(
        &self,
        topics: BTreeSet<String>,
        deadline: Instant,
    ) -> Result<Vec<StreamInfo>, ApiError> {
        self.node.inspect(false, deadline, move |catalog| partitions_in(catalog, &topics)).await
    }

    async fn message_of(
        &self,
        mut group: VisibleGroup,
        (counter, ages): &mut LagReaders<'_>,
        claim: MemoryClaim,
        deadline: Instant,
    ) -> Result<v1::GroupInfo, ApiError> {
        let (members, mut offsets) = (group.member_messages(&claim)?, Vec::new());
        let owners = members.iter().flat_map(|it| it.streams.iter().map(|name| (&**name, &it.id)));
        let owners: BTreeMap<&str, &String> = owners.collect();
        let topics = std::mem::take(&mut group.topics);
        let look = move |catalog: &Catalog| {
            let streams = partitions_in(catalog, &topics);
            let bytes = streams.iter().map(|it| ITEM_MEMORY + 4 * it.name.as_str().len());
            claim.add(bytes.sum()).map(|()| streams)
        };
        let streams = self.node.inspect(false, deadline, look).await??;
        let unread = |it: &StreamInfo| Unread::of(it, group.place_in(it.id)?);
        let ages = ages.of(&Vec::from_iter(streams.iter().map(unread))).await;
        for (stream, lag_age_ms) in streams.into_iter().zip(ages) {
            let (topic, partition) = stream.name.split();
            let place = group.place_in(stream.id);
            let (next_seq, note) = group.offsets.remove(&stream.id).unzip();
            let lag = match place {
                Some(seq) => Some(counter.records_from(&stream, seq).await),
                None => None,
            };
            offsets.push(v1::GroupOffset {
                stream: stream.name.to_string(),
                topic: topic.to_owned(),
                partition,
                next_seq,
                began_seq: place.filter(|_| next_seq.is_none()),
                first_seq: stream.first_seq,
                end_seq: stream.next_seq,
                lag,
                lag_age_ms,
                member: owners.get(stream.name.as_str()).map(|id| (*id).clone()),
                note: note.unwrap_or_default(),
            });
        }
        let epoch = group.members.as_ref().and_then(|it| it.assignment.as_ref()).map(|it| it.epoch);
        Ok(v1::GroupInfo {
            name: group.name.to_string(),
            kafka: group.stored.is_some(),
            state: group.state().to_owned(),
            generation: epoch
                .or(group.stored.as_ref().map(|stored| stored.generation))
                .unwrap_or(0),
            group_protocol: group
                .stored
                .as_ref()
                .map_or("", |stored| stored.kind.name())
                .to_owned(),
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
