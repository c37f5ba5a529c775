//! The requests about the members of groups: to join, to stay, to leave, and to describe them.
//!
//! Each handler checks the group's name and the client's rights, and adds what only the server
//! knows, such as the client's address. It then asks `port.host`, which runs the coordinator and
//! has all rules, and turns the `GroupAnswer` into Kafka's response.

#![expect(clippy::wildcard_enum_match_arm, reason = "each call has one answer that is no refusal")]

pub(crate) mod host;
pub(super) mod offsets;

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use tercet_kafka::cluster::Operations;
use tercet_kafka::coordinator::{Ask, GroupAnswer, Heartbeater, Joiner};
use tercet_kafka::groups::{
    Assigned, ConsumerGroupDescription, ConsumerHeartbeat, GroupDescription, GroupFilter,
    HEARTBEAT_INTERVAL, Join, Joined, ListedGroup, MemberId, Membership, NotJoined,
    SESSION_TIMEOUT, SyncRequest, SyncResponse,
};
use tercet_kafka::host::{LOADS_MAX, refusal_code};
use tercet_kafka::requests::consumer_group_describe::DescribedConsumerGroups;
use tercet_kafka::{Code, Refusal, RequestHeader};
use tercet_streams::{ConsumerName, GroupKind};
use tercet_text::shortened;

use super::{Client, distinct};
use crate::security::{Right, Scope};
use crate::service::rights;

/// The most bytes of a client's own name that are kept.
const CLIENT_ID_BYTES: usize = 128;

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(CLIENT_ID_BYTES)]
}

impl Client {
    /// Checks the name of a group, and that the client may join or change it.
    pub(super) fn own_group(&self, name: &str) -> Result<ConsumerName, Refusal> {
        self.context
            .allow_group(name)
            .map_err(|error| Code::GroupAuthorizationFailed.because(error.message))?;
        self.group(name).map_err(|code| code.because(""))
    }

    /// Checks the name of a group that the client looks at, and that it may read something.
    pub(super) fn group(&self, name: &str) -> Result<ConsumerName, Code> {
        let what = format_args!("a request for a consumer group");
        rights::allow(self.node(), &self.principal, Right::Read, Scope::Any, what)
            .map_err(|_| Code::GroupAuthorizationFailed)?;
        let refuse = |why: String| self.logged(Code::InvalidGroupId.because(why)).code;
        name.parse().map_err(refuse)
    }

    fn operations_on_group(&self, name: &str) -> Operations {
        if self.principal.may(Right::Read, Scope::Group(name)) {
            Operations::OF_GROUP
        } else {
            Operations::DESCRIBE | Operations::DESCRIBE_CONFIGS
        }
    }

    pub(super) async fn join(&self, client_id: &str, request: Join) -> Result<Joined, NotJoined> {
        let refuse = |code| NotJoined { code, id: request.member.id.clone() };
        self.own_group(&request.group).map_err(|why| refuse(why.code))?;
        let prefix = cut(request.member.instance.as_deref().unwrap_or(client_id));
        // The host fills in `new_id` for each attempt, and `topic_ids` from the catalog.
        let new_id = || format!("{prefix}-{:032x}", crate::security::random_u128());
        let joiner = Joiner {
            request: request.clone(),
            new_id: String::new(),
            client_id: cut(client_id).to_owned(),
            host: format!("/{}", self.from),
            topic_ids: BTreeMap::new(),
        };
        match self.port.host.join(self, joiner, new_id).await {
            GroupAnswer::Joined(joined) => Ok(*joined),
            GroupAnswer::MemberIdRequired(id) => {
                Err(NotJoined { code: Code::MemberIdRequired, id })
            }
            refused => Err(refuse(refusal_code(self, &request.group, refused))),
        }
    }

    pub(super) async fn sync(&self, request: SyncRequest) -> Result<SyncResponse, Code> {
        let group = self.own_group(&request.of.group).map_err(|why| why.code)?;
        match self.port.host.ask(self, group.as_str(), Ask::Sync(request)).await {
            GroupAnswer::Synced(synced) => Ok(synced),
            refused => Err(refusal_code(self, group.as_str(), refused)),
        }
    }

    pub(super) async fn heartbeat(&self, of: &Membership) -> Code {
        if let Err(why) = self.own_group(&of.group) {
            return why.code;
        }
        match self.port.host.ask(self, &of.group, Ask::Heartbeat(of.clone())).await {
            GroupAnswer::Alive => Code::None,
            refused => refusal_code(self, &of.group, refused),
        }
    }

    pub(super) async fn consumer_heartbeat(
        &self,
        header: &RequestHeader,
        kind: GroupKind,
        mut request: ConsumerHeartbeat,
    ) -> Result<Assigned, Refusal> {
        let group = self.own_group(&request.of.group)?;
        // From version 1 on, a new member chooses its own id.
        if header.version == 0
            && request.of.generation == ConsumerHeartbeat::JOINS
            && request.of.member.id.is_empty()
        {
            request.of.member.id = format!("{:032x}", crate::security::random_u128());
        }
        // The group's own settings replace these defaults.
        let (_, session_timeout) = SESSION_TIMEOUT;
        let (_, interval) = HEARTBEAT_INTERVAL;
        let from = Heartbeater {
            request,
            client_id: cut(&header.client_id).to_owned(),
            host: format!("/{}", self.from),
            session_timeout,
            interval,
        };
        match self.port.host.consumer_heartbeat(self, kind, from).await {
            GroupAnswer::Assigned(assigned) => {
                if let Some(why) = assigned.obstacle {
                    self.log(&format_args!(
                        "the group {:?} gets no new assignment: {why}",
                        shortened(group.as_str())
                    ));
                }
                Ok(assigned)
            }
            refused => {
                let message = if let GroupAnswer::Denied(why) = &refused {
                    why.message.clone()
                } else {
                    String::new()
                };
                Err(refusal_code(self, group.as_str(), refused).because(message))
            }
        }
    }

    pub(super) async fn describe_consumer_groups(
        &self,
        names: Vec<String>,
        kind: GroupKind,
        with_operations: bool,
    ) -> DescribedConsumerGroups {
        let describe = |name: String| async move {
            let operations = with_operations.then(|| self.operations_on_group(&name));
            let described = match self.group(&name) {
                Ok(group) => self.port.host.describe_consumers(self, (group.as_str(), kind)).await,
                Err(code) => Err(code),
            };
            (name, described.map(|group| ConsumerGroupDescription { operations, ..group }))
        };
        stream::iter(distinct(names)).map(describe).buffered(LOADS_MAX).collect().await
    }

    pub(super) async fn leave(
        &self,
        group: &str,
        members: Vec<MemberId>,
    ) -> Result<Vec<(MemberId, Code)>, Code> {
        self.own_group(group).map_err(|why| why.code)?;
        match self.port.host.ask(self, group, Ask::Leave(members.clone())).await {
            GroupAnswer::Left(codes) => Ok(members.into_iter().zip(codes).collect()),
            refused => Err(refusal_code(self, group, refused)),
        }
    }

    pub(super) async fn list_groups(&self, filter: &GroupFilter) -> Result<Vec<ListedGroup>, Code> {
        self.principal
            .check(Right::Read, Scope::Any)
            .map_err(|_| Code::GroupAuthorizationFailed)?;
        let mut listed = self.port.host.list(self).await?;
        // A filter can be long and there are few states, so it is asked once for each.
        let mut allowed = BTreeMap::new();
        listed.retain(|group| {
            *allowed
                .entry((group.kind, group.state))
                .or_insert_with(|| filter.allows(group.kind, group.state))
        });
        Ok(listed)
    }

    pub(super) async fn describe_groups(
        &self,
        names: Vec<String>,
        with_operations: bool,
    ) -> Vec<(String, Result<GroupDescription, Code>)> {
        let describe = |name: String| async move {
            let operations = with_operations.then(|| self.operations_on_group(&name));
            let described = match self.group(&name) {
                Ok(group) => self.port.host.describe(self, group.as_str()).await,
                Err(code) => Err(code),
            };
            (name, described.map(|group| GroupDescription { operations, ..group }))
        };
        stream::iter(distinct(names)).map(describe).buffered(LOADS_MAX).collect().await
    }
}
