//! The requests about the members of groups. Each becomes a call of the coordinator, with the
//! client's rights and what the catalog says.
//!
//! The catalog has a group as a *consumer*: a name with offsets, which readers of other protocols
//! and queues have, too. `InLog` says whether it has this name, and whether the client may see it.
//! A group speaks the *classic* protocol, in which a member assigns the partitions, or the
//! *consumer* protocol, in which the coordinator does, and so must see the topics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tercet_streams::{Catalog, ConsumerInfo, GroupInfo, GroupKind, QueueSettings, SettingsReach};
use tercet_text::shortened;

use super::{CallOutcome, Host, HostNode, RequestSender};
use crate::coordinator::{
    Ask, GroupAnswer, GroupCall, Heartbeater, InLog, Joiner, Rights, TICK, WAIT_MAX,
};
use crate::groups::{
    CONSUMER, ConsumerGroupDescription, ConsumerHeartbeat, GroupDescription, HEARTBEAT_INTERVAL,
    ListedGroup, SESSION_TIMEOUT, SHARE, SHARE_HEARTBEAT_INTERVAL, SHARE_SESSION_TIMEOUT,
};
use crate::{Code, Refusal};

/// Returns what a client may know of a consumer. The positions of other protocols' readers keep
/// nobody out, and let nobody in.
pub fn in_log(consumer: Option<ConsumerInfo<'_>>, rights: &Rights) -> InLog {
    let Some(consumer) = consumer else { return InLog::Missing };
    if let Some(queue) = consumer.queue() {
        return if queue.is_visible_to(&rights.prefixes) { InLog::Visible } else { InLog::Foreign };
    }
    let readable = || consumer.streams().filter(|(stream, _)| rights.may_read(stream.split().0));
    // A consumer that is in use keeps a deleted group of its name from being swept.
    let exists = |group: GroupInfo| group.members.is_some() || consumer.streams().next().is_none();
    // Each stream comes with whether a Kafka group may have committed its offset.
    let is_of_group = |(_, is_of_group)| is_of_group;
    if consumer.streams().any(is_of_group) && !readable().any(is_of_group) {
        InLog::Foreign
    } else if readable().next().is_some() || consumer.group().is_some_and(exists) {
        InLog::Visible
    } else {
        InLog::Missing
    }
}

/// Returns the refusal of a topic for which the settings of a share group do not
/// [hold](SettingsReach).
pub fn out_of_reach(topic: &str) -> Refusal {
    Code::GroupAuthorizationFailed.because(format!(
        "the settings of this group are from a client that may not read the topic {:?}: choose another \
         group.id, or let an operator delete the group",
        shortened(topic)
    ))
}

/// A consumer that the log does not know as a group may have been one before cluster version 4.
fn protocol_type(consumer: ConsumerInfo<'_>) -> String {
    match consumer.group() {
        Some(group) if group.kind == GroupKind::Share => SHARE.to_owned(),
        Some(group) => group.protocol_type,
        None => CONSUMER.to_owned(),
    }
}

fn kind(consumer: ConsumerInfo<'_>) -> GroupKind {
    consumer.group().map(|group| group.kind).unwrap_or_default()
}

/// Returns the code of an answer that refuses, and logs it if a person must act.
pub fn refusal_code(client: &dyn RequestSender, group: &str, answer: GroupAnswer) -> Code {
    match answer {
        GroupAnswer::Refused(code) => code,
        GroupAnswer::Denied(refusal) => {
            client.log(&format_args!("the group {:?}: {refusal}", shortened(group)));
            refusal.code
        }
        GroupAnswer::MemberIdRequired(_) => Code::MemberIdRequired,
        GroupAnswer::Joined(_)
        | GroupAnswer::Synced(_)
        | GroupAnswer::Alive
        | GroupAnswer::Left(_)
        | GroupAnswer::Assigned(_)
        | GroupAnswer::ConsumersDescribed(_)
        | GroupAnswer::Described(_) => {
            unreachable!("each call gets its own kind of answer")
        }
    }
}

impl<N: HostNode> Host<N> {
    /// Returns what `look` finds in the catalog for a client.
    ///
    /// # Errors
    /// `NotCoordinator` if the catalog cannot be read now.
    pub async fn find<T: Send + 'static>(
        &self,
        client: &dyn RequestSender,
        is_linearizable: bool,
        look: impl Fn(&Catalog, &Rights) -> T + Send + Sync + 'static,
    ) -> Result<T, Code> {
        let rights = client.rights();
        let found = self.node.inspect(is_linearizable, move |catalog| look(catalog, &rights));
        found.await.ok().filter(|_| client.is_served()).ok_or(Code::NotCoordinator)
    }

    /// Calls the coordinator, and again if this node turns out to lead the next term.
    async fn repeat(
        self: &Arc<Self>,
        client: &dyn RequestSender,
        group: &str,
        in_log: InLog,
        mut ask: impl FnMut() -> Ask,
    ) -> GroupAnswer {
        loop {
            let call =
                GroupCall { group: group.to_owned(), rights: client.rights(), in_log, ask: ask() };
            let CallOutcome::Answered(answer) = self.call(call, None).await else {
                unreachable!("the call has no change")
            };
            if answer != GroupAnswer::Refused(Code::NotCoordinator)
                || !self.settles_as_leader().await
            {
                return answer;
            }
        }
    }

    /// Carries out a sync, a heartbeat or a leave. These need nothing from the catalog: only a
    /// member knows its id, and the members' topics decide who may remove one.
    pub async fn ask(
        self: &Arc<Self>,
        client: &dyn RequestSender,
        group: &str,
        ask: Ask,
    ) -> GroupAnswer {
        self.repeat(client, group, InLog::Visible, || ask.clone()).await
    }

    /// Lets a member join. This fills in [`Joiner::topic_ids`], and for each attempt
    /// [`Joiner::new_id`].
    pub async fn join(
        self: &Arc<Self>,
        client: &dyn RequestSender,
        mut joiner: Joiner,
        mut new_id: impl FnMut() -> String,
    ) -> GroupAnswer {
        let is_linearizable = true;
        let is_consumer = false;
        let group = &joiner.request.group;
        let in_log = match self.look_for_member(client, group, is_linearizable, is_consumer).await {
            Ok(catalog) => {
                let with_id = |topic: String| catalog.id_of(&topic).map(|id| (topic, id));
                joiner.topic_ids =
                    joiner.request.topics().into_iter().filter_map(with_id).collect();
                in_log(catalog.consumer(&joiner.request.group), &client.rights())
            }
            Err(code) => return GroupAnswer::Refused(code),
        };
        let ask = || Ask::Join(Joiner { new_id: new_id(), ..joiner.clone() });
        self.repeat(client, &joiner.request.group, in_log, ask).await
    }

    /// Returns the catalog for a member's request. The coordinator sees it, too, if the member or
    /// its group has the consumer protocol.
    async fn look_for_member(
        self: &Arc<Self>,
        client: &dyn RequestSender,
        group: &str,
        is_linearizable: bool,
        is_consumer: bool,
    ) -> Result<Catalog, Code> {
        let (term, knows_topics) =
            self.step(|state, _| (self.term(), state.coordinator.knows_topics()));
        let is_linearizable = is_linearizable || !knows_topics;
        let catalog = self.find(client, is_linearizable, |catalog, _| catalog.clone()).await?;
        if is_consumer
            || catalog.consumer(group).is_some_and(|stored| kind(stored) == GroupKind::Consumer)
        {
            self.step(|state, _| state.coordinator.see(&catalog, term.filter(|_| is_linearizable)));
        }
        Ok(catalog)
    }

    /// Carries out a heartbeat of the consumer protocol or of a share group. The settings of the
    /// group replace the times in `from`.
    pub async fn consumer_heartbeat(
        self: &Arc<Self>,
        client: &dyn RequestSender,
        kind: GroupKind,
        mut from: Heartbeater,
    ) -> GroupAnswer {
        let ConsumerHeartbeat { of, topics, pattern, .. } = &from.request;
        let subscribes = topics.is_some() || pattern.is_some();
        let is_consumer = true;
        let catalog = match self.look_for_member(client, &of.group, subscribes, is_consumer).await {
            Ok(catalog) => catalog,
            Err(code) => return GroupAnswer::Refused(code),
        };
        let stored = catalog.consumer(&of.group);
        let group = stored.and_then(|consumer| consumer.group());
        let settings = group.map(|group| group.settings).unwrap_or_default();
        let is_share = kind == GroupKind::Share;
        let reach = SettingsReach::of(&settings);
        if is_share && let Some(topic) = topics.iter().flatten().find(|topic| !reach.has(topic)) {
            return GroupAnswer::Denied(out_of_reach(topic));
        }
        // Settings hold only for the topics that their author may read: their reach. So a client
        // with other topics cannot set the times of this member.
        if reach.meets(&client.rights().prefixes) {
            let time = |name| settings.get(name)?.parse().ok().map(Duration::from_millis);
            let timeout = time(if is_share { SHARE_SESSION_TIMEOUT } else { SESSION_TIMEOUT.0 });
            let interval =
                time(if is_share { SHARE_HEARTBEAT_INTERVAL } else { HEARTBEAT_INTERVAL.0 });
            from.session_timeout = timeout.unwrap_or(from.session_timeout);
            from.interval = interval.unwrap_or(from.interval);
        }
        from.interval = from.interval.min(from.session_timeout / 3);
        let in_log = in_log(stored, &client.rights());
        // The queue's other workers expect no jobs of another topic.
        if let Some(own) = settings.get(QueueSettings::TOPIC)
            && is_share
            && in_log == InLog::Visible
            && topics.iter().flatten().any(|topic| topic != own)
        {
            let why = format!("this queue is for the topic {own} alone: choose another group.id");
            return GroupAnswer::Denied(Code::InvalidRequest.because(why));
        }
        drop(catalog);
        let ask = if is_share { Ask::ShareHeartbeat } else { Ask::ConsumerHeartbeat };
        self.repeat(client, &of.group, in_log, || ask(from.clone())).await
    }

    /// Describes a group of the consumer protocol, or a share group.
    ///
    /// # Errors
    /// Returns the code for the client, which is `GroupIdNotFound` for a group of another kind.
    pub async fn describe_consumers(
        self: &Arc<Self>,
        client: &dyn RequestSender,
        (group, kind): (&str, GroupKind),
    ) -> Result<ConsumerGroupDescription, Code> {
        let is_share = kind == GroupKind::Share;
        let is_linearizable = true;
        let catalog = self.look_for_member(client, group, is_linearizable, is_share).await?;
        let in_log = in_log(catalog.consumer(group), &client.rights());
        drop(catalog);
        let ask = || if is_share { Ask::DescribeShare } else { Ask::DescribeConsumers };
        let answer = self.repeat(client, group, in_log, ask).await;
        let GroupAnswer::ConsumersDescribed(found) = answer else {
            return Err(refusal_code(client, group, answer));
        };
        Ok(found)
    }

    /// Describes a group.
    ///
    /// # Errors
    /// Returns the code for the client.
    pub async fn describe(
        self: &Arc<Self>,
        client: &dyn RequestSender,
        group: &str,
    ) -> Result<GroupDescription, Code> {
        let name = group.to_owned();
        let look = move |catalog: &Catalog, rights: &Rights| {
            let consumer = catalog.consumer(&name);
            (in_log(consumer, rights), consumer.map(protocol_type).unwrap_or_default())
        };
        let is_linearizable = true;
        let (in_log, protocol_type) = self.find(client, is_linearizable, look).await?;
        let answer = self.repeat(client, group, in_log, || Ask::Describe).await;
        let GroupAnswer::Described(found) = answer else {
            return Err(refusal_code(client, group, answer));
        };
        Ok(if found.state == "Empty" { GroupDescription { protocol_type, ..found } } else { found })
    }

    /// Lists the groups that a client may see. Clients ask all nodes, so only the leader has any.
    ///
    /// # Errors
    /// Returns the code for the client.
    pub async fn list(
        self: &Arc<Self>,
        client: &dyn RequestSender,
    ) -> Result<Vec<ListedGroup>, Code> {
        let leads = self.settles_as_leader().await;
        let look = move |catalog: &Catalog, rights: &Rights| {
            let entry = |consumer: ConsumerInfo<'_>| {
                let in_log = in_log(Some(consumer), rights);
                (consumer.name.to_string(), (in_log, protocol_type(consumer), kind(consumer)))
            };
            leads.then(|| BTreeMap::from_iter(catalog.consumers().map(entry)))
        };
        let rights = client.rights();
        let found = self.node.scan(move |catalog| look(catalog, &rights)).await;
        let found = found.ok().filter(|_| client.is_served()).ok_or(Code::CoordinatorNotAvailable);
        let Some(stored) = found? else { return Ok(Vec::new()) };
        let rights = client.rights();
        let deadline = self.node.now() + WAIT_MAX;
        loop {
            let listed = self.step(|state, _| state.coordinator.list(&rights, &stored));
            if listed.is_ok() || self.node.now() >= deadline {
                return listed;
            }
            self.node.sleep(TICK).await;
        }
    }

    /// Returns the size of a group's members and assignments, or 0 if it is not in memory.
    pub fn bytes_of(&self, group: &str) -> usize {
        self.lock().coordinator.bytes_of(group)
    }
}
