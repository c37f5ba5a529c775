//! The requests about the members of groups. Each is checked here, and carried out by the host of the coordinator.

#![expect(clippy::wildcard_enum_match_arm, reason = "each call has one answer that is no refusal")]

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use tercet_kafka::Code;
use tercet_kafka::cluster::Operations;
use tercet_kafka::coordinator::{Answer, Ask, Joiner};
use tercet_kafka::groups::{
    Description, Filter, Join, Joined, Listed, MemberId, Membership, NotJoined, SyncRequest, Synced,
};
use tercet_kafka::host::{LOADS_MAX, refusal_code};
use tercet_replica::ConsumerName;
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
    /// Checks the name of a group, and that the client may read something.
    pub(super) fn group(&self, name: &str) -> Result<ConsumerName, Code> {
        let what = format_args!("a request for a consumer group");
        rights::allow(self.node(), &self.principal, Right::Read, Scope::Any, what)
            .map_err(|_| Code::GroupAuthorizationFailed)?;
        let refuse = |why: String| self.logged(Code::InvalidGroupId.because(why)).code;
        let group: ConsumerName = name.parse().map_err(refuse)?;
        if !group.is_simple() && !self.is_upgraded() {
            return Err(refuse(format!(
                "the group {:?} needs a name like that of a stream until you run tercet upgrade",
                shortened(name)
            )));
        }
        Ok(group)
    }

    pub(super) async fn join(&self, client_id: &str, request: Join) -> Result<Joined, NotJoined> {
        let refuse = |code| NotJoined { code, id: request.member.id.clone() };
        self.group(&request.group).map_err(refuse)?;
        let prefix = cut(request.member.instance.as_deref().unwrap_or(client_id));
        let new_id = || format!("{prefix}-{:032x}", crate::security::random_u128());
        let joiner = Joiner {
            request: request.clone(),
            new_id: String::new(),
            client_id: cut(client_id).to_owned(),
            host: format!("/{}", self.from),
            topic_ids: BTreeMap::new(),
        };
        match self.port.host.join(self, joiner, new_id).await {
            Answer::Joined(joined) => Ok(*joined),
            Answer::MemberIdRequired(id) => Err(NotJoined { code: Code::MemberIdRequired, id }),
            refused => Err(refuse(refusal_code(self, &request.group, refused))),
        }
    }

    pub(super) async fn sync(&self, request: SyncRequest) -> Result<Synced, Code> {
        let group = self.group(&request.of.group)?;
        match self.port.host.ask(self, group.as_str(), Ask::Sync(request)).await {
            Answer::Synced(synced) => Ok(synced),
            refused => Err(refusal_code(self, group.as_str(), refused)),
        }
    }

    pub(super) async fn heartbeat(&self, of: &Membership) -> Code {
        if let Err(code) = self.group(&of.group) {
            return code;
        }
        match self.port.host.ask(self, &of.group, Ask::Heartbeat(of.clone())).await {
            Answer::Alive => Code::None,
            refused => refusal_code(self, &of.group, refused),
        }
    }

    pub(super) async fn leave(
        &self,
        group: &str,
        members: Vec<MemberId>,
    ) -> Result<Vec<(MemberId, Code)>, Code> {
        self.group(group)?;
        match self.port.host.ask(self, group, Ask::Leave(members.clone())).await {
            Answer::Left(codes) => Ok(members.into_iter().zip(codes).collect()),
            refused => Err(refusal_code(self, group, refused)),
        }
    }

    pub(super) async fn list_groups(&self, filter: &Filter) -> Result<Vec<Listed>, Code> {
        self.principal
            .check(Right::Read, Scope::Any)
            .map_err(|_| Code::GroupAuthorizationFailed)?;
        // A filter can be long, and there are few states.
        let (mut listed, mut allowed) = (self.port.host.list(self).await?, BTreeMap::new());
        listed.retain(|group| {
            *allowed.entry(group.state).or_insert_with(|| filter.allows(group.state))
        });
        Ok(listed)
    }

    pub(super) async fn describe_groups(
        &self,
        names: Vec<String>,
        with_operations: bool,
    ) -> Vec<(String, Result<Description, Code>)> {
        let operations = with_operations.then_some(Operations::OF_GROUP);
        let describe = |name: String| async move {
            let described =
                async { self.port.host.describe(self, self.group(&name)?.as_str()).await }.await;
            (name, described.map(|it| Description { operations, ..it }))
        };
        stream::iter(distinct(names)).map(describe).buffered(LOADS_MAX).collect().await
    }
}
