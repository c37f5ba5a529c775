//! The requests about the members of groups. Each becomes a call of the coordinator, with the client's rights
//! and what the catalog says.

#![expect(clippy::wildcard_enum_match_arm, reason = "each call has one answer that is no refusal")]

use std::collections::BTreeMap;
use std::time::Instant;

use futures_util::{StreamExt as _, stream};
use tercet_kafka::Code;
use tercet_kafka::cluster::Operations;
use tercet_kafka::coordinator::{Answer, Ask, Call, InLog, Joiner, Rights, TICK, WAIT_MAX};
use tercet_kafka::groups::{
    CONSUMER, Description, Filter, Join, Joined, Listed, MemberId, Membership, NotJoined,
    SyncRequest, Synced,
};
use tercet_replica::{Catalog, ConsumerInfo, ConsumerName};
use tercet_text::shortened;

use super::coordination::{LOADS_MAX, Outcome};
use super::{BARRIER_TIMEOUT, Client, distinct};
use crate::security::{Right, Scope};
use crate::service::groups::{in_log, rights_of};
use crate::service::rights;

/// The most bytes of a client's own name that are kept.
const CLIENT_ID_BYTES: usize = 128;

/// A consumer that the log does not know as a group may have been one before cluster version 4.
fn protocol_type(consumer: ConsumerInfo<'_>) -> String {
    consumer.group().map_or_else(|| CONSUMER.to_owned(), |group| group.protocol_type)
}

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

    pub(super) fn rights(&self) -> Rights {
        rights_of(&self.principal)
    }

    /// Returns what `look` finds in the catalog for this client.
    pub(super) async fn find_in_catalog<T: Send + 'static>(
        &self,
        is_linearizable: bool,
        look: impl Fn(&Catalog, &Rights) -> T + Send + Sync + 'static,
    ) -> Result<T, Code> {
        let (rights, deadline) = (self.rights(), Instant::now() + BARRIER_TIMEOUT);
        let found = self.node().inspect(is_linearizable, deadline, move |it| look(it, &rights));
        found.await.map_err(|_| Code::NotCoordinator)
    }

    /// Returns the code of an answer that refuses, and logs it if a person must act.
    pub(super) fn refusal(&self, group: &str, answer: Answer) -> Code {
        match answer {
            Answer::Refused(code) => code,
            Answer::Denied(refusal) => {
                self.log(&format_args!("the group {:?}: {refusal}", shortened(group)));
                refusal.code
            }
            Answer::MemberIdRequired(_) => Code::MemberIdRequired,
            Answer::Joined(_)
            | Answer::Synced(_)
            | Answer::Alive
            | Answer::Left(_)
            | Answer::Described(_) => {
                unreachable!("each call gets its own kind of answer")
            }
        }
    }

    /// Calls the coordinator, and again if this node turns out to lead the next term.
    async fn ask(&self, group: &str, in_log: InLog, ask: impl Fn() -> Ask) -> Answer {
        loop {
            let call = Call { group: group.to_owned(), rights: self.rights(), in_log, ask: ask() };
            let Outcome::Answered(answer) = self.port.call(call, None).await else {
                unreachable!("the call has no change")
            };
            if answer != Answer::Refused(Code::NotCoordinator)
                || !self.port.settles_as_leader().await
            {
                return answer;
            }
        }
    }

    pub(super) async fn join(&self, client_id: &str, request: Join) -> Result<Joined, NotJoined> {
        let refuse = |code| NotJoined { code, id: request.member.id.clone() };
        let (group, topics) = (self.group(&request.group).map_err(refuse)?, request.topics());
        let look = move |catalog: &Catalog, rights: &Rights| {
            let ids = topics.iter().filter_map(|it| Some((it.clone(), catalog.id_of(it)?)));
            (in_log(catalog.consumer(group.as_str()), rights), ids.collect::<BTreeMap<_, _>>())
        };
        let (in_log, topic_ids) = self.find_in_catalog(true, look).await.map_err(refuse)?;
        let prefix = cut(request.member.instance.as_deref().unwrap_or(client_id));
        let joiner = || {
            Ask::Join(Joiner {
                request: request.clone(),
                new_id: format!("{prefix}-{:032x}", crate::security::random_u128()),
                client_id: cut(client_id).to_owned(),
                host: format!("/{}", self.from),
                topic_ids: topic_ids.clone(),
            })
        };
        match self.ask(&request.group, in_log, joiner).await {
            Answer::Joined(joined) => Ok(*joined),
            Answer::MemberIdRequired(id) => Err(NotJoined { code: Code::MemberIdRequired, id }),
            refused => Err(refuse(self.refusal(&request.group, refused))),
        }
    }

    /// This and a heartbeat need nothing from the catalog: only a member knows its id.
    pub(super) async fn sync(&self, request: SyncRequest) -> Result<Synced, Code> {
        let group = self.group(&request.of.group)?;
        match self.ask(group.as_str(), InLog::Visible, || Ask::Sync(request.clone())).await {
            Answer::Synced(synced) => Ok(synced),
            refused => Err(self.refusal(group.as_str(), refused)),
        }
    }

    pub(super) async fn heartbeat(&self, of: &Membership) -> Code {
        if let Err(code) = self.group(&of.group) {
            return code;
        }
        match self.ask(&of.group, InLog::Visible, || Ask::Heartbeat(of.clone())).await {
            Answer::Alive => Code::None,
            refused => self.refusal(&of.group, refused),
        }
    }

    /// Only a group with members can lose one, and their topics decide who may remove it.
    pub(super) async fn leave(
        &self,
        group: &str,
        members: Vec<MemberId>,
    ) -> Result<Vec<(MemberId, Code)>, Code> {
        self.group(group)?;
        match self.ask(group, InLog::Visible, || Ask::Leave(members.clone())).await {
            Answer::Left(codes) => Ok(members.into_iter().zip(codes).collect()),
            refused => Err(self.refusal(group, refused)),
        }
    }

    /// Clients ask all nodes, so only the leader lists any groups.
    pub(super) async fn list_groups(&self, filter: &Filter) -> Result<Vec<Listed>, Code> {
        self.principal
            .check(Right::Read, Scope::Any)
            .map_err(|_| Code::GroupAuthorizationFailed)?;
        if !self.port.settles_as_leader().await {
            return self
                .find_in_catalog(true, |_, _| Vec::new())
                .await
                .map_err(|_| Code::CoordinatorNotAvailable);
        }
        let look = |catalog: &Catalog, rights: &Rights| {
            let entry = |it: ConsumerInfo<'_>| {
                (it.name.to_string(), (in_log(Some(it), rights), protocol_type(it)))
            };
            catalog.consumers().map(entry).collect()
        };
        let stored =
            self.find_in_catalog(true, look).await.map_err(|_| Code::CoordinatorNotAvailable)?;
        let (rights, deadline) = (self.rights(), Instant::now() + WAIT_MAX);
        loop {
            let listed = self.port.coordinate(|groups, _| groups.list(&rights, &stored));
            if listed.is_ok() || Instant::now() >= deadline {
                // A filter can be long, and there are few states.
                let (mut listed, mut allowed) = (listed?, BTreeMap::new());
                listed.retain(|it| {
                    *allowed.entry(it.state).or_insert_with(|| filter.allows(it.state))
                });
                return Ok(listed);
            }
            tokio::time::sleep(TICK).await;
        }
    }

    pub(super) async fn describe_groups(
        &self,
        names: Vec<String>,
        with_operations: bool,
    ) -> Vec<(String, Result<Description, Code>)> {
        let operations = with_operations.then_some(Operations::OF_GROUP);
        let describe = |name: String| async move {
            let described = self.describe_group(&name).await;
            (name, described.map(|it| Description { operations, ..it }))
        };
        stream::iter(distinct(names)).map(describe).buffered(LOADS_MAX).collect().await
    }

    async fn describe_group(&self, name: &str) -> Result<Description, Code> {
        let group = self.group(name)?;
        let look = move |catalog: &Catalog, rights: &Rights| {
            let consumer = catalog.consumer(group.as_str());
            (in_log(consumer, rights), consumer.map(protocol_type).unwrap_or_default())
        };
        let (in_log, protocol_type) = self.find_in_catalog(true, look).await?;
        match self.ask(name, in_log, || Ask::Describe).await {
            Answer::Described(it) if it.state == "Empty" => Ok(Description { protocol_type, ..it }),
            Answer::Described(description) => Ok(description),
            refused => Err(self.refusal(name, refused)),
        }
    }
}
