//! Connects the coordinator of consumer groups to the node's leadership, its clock and the clients' rights.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use prometheus_client::metrics::gauge::Gauge;
use tercet_kafka::cluster::Operations;
use tercet_kafka::groups::{CONSUMER, Description, Filter, Join, Listed, MemberId, Membership};
use tercet_kafka::{Code, Joiner, Response};
use tercet_replica::Name;
use tokio::sync::oneshot;

use super::{Client, Port, distinct, topic_name};
use crate::budget::{Budget, Reservation};
use crate::command::Query;
use crate::command::steps::name_of;
use crate::security::{Right, Scope};
use crate::service::{NodeHandle, rights};

/// The memory for the members of all groups, in bytes. They keep it for long, so it is no part of the budget
/// for requests.
const MEMORY_BYTES: usize = 16 << 20;
/// The memory of a member, and of an element of its request, besides their content.
const MEMBER_BYTES: usize = 1024;
const ELEMENT_BYTES: usize = 64;
/// The interval at which timeouts are checked.
const TICK: Duration = Duration::from_millis(50);
/// The most bytes of a client's own name that are kept.
const CLIENT_ID_BYTES: usize = 128;

type Coordinator = tercet_kafka::Coordinator<oneshot::Sender<Response>, Held>;

/// The data that is kept with a member, or with the assignments of a group.
#[derive(Debug)]
pub(super) struct Held {
    _memory: Reservation,
    /// The ids that the streams of a member's topics had when it joined. Its offsets belong to these, and
    /// not to later streams with the same names.
    stream_ids: StreamIds,
}

/// The id of each partition's stream, by topic. `default` has the id 0, and is never deleted.
type StreamIds = BTreeMap<String, Vec<Option<NonZeroU64>>>;

impl Held {
    pub(super) fn stream_id(&self, stream: &Name) -> Option<u64> {
        let (topic, partition) = stream.split();
        self.stream_ids.get(topic)?.get(partition as usize)?.map(NonZeroU64::get)
    }
}

#[derive(Debug)]
pub(super) struct Groups {
    /// The coordinator, with the term in which it has got its members.
    state: Mutex<(Option<u64>, Coordinator)>,
    memory: Budget,
}

impl Groups {
    pub(super) fn new() -> Self {
        Self { state: Mutex::default(), memory: Budget::new(Gauge::default(), MEMORY_BYTES) }
    }

    /// Calls `act` with the coordinator and its term, if this node leads, and sends the responses.
    pub(super) fn with<T>(
        &self,
        node: &NodeHandle,
        act: impl FnOnce(&mut Coordinator, u64) -> T,
    ) -> Result<T, Code> {
        let (own_term, coordinator) =
            &mut *self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let progress = *node.progress.borrow();
        let term = (progress.leader == Some(node.id())).then_some(progress.term);
        if std::mem::replace(own_term, term) != term {
            coordinator.resign();
        }
        let result = term.map(|term| act(coordinator, term));
        for (waiter, response) in coordinator.take_responses() {
            // The client may have gone away.
            let _ = waiter.send(response);
        }
        result.ok_or(Code::NotCoordinator)
    }
}

pub(super) async fn keep_time(port: Arc<Port>) {
    loop {
        tokio::time::sleep(TICK).await;
        let tick =
            |groups: &mut Coordinator, _| groups.tick(Instant::now(), oneshot::Sender::is_closed);
        let _ = port.groups.with(&port.context.node, tick);
    }
}

fn size_of_all(named: &[(String, Bytes)]) -> usize {
    named.iter().map(|(name, bytes)| ELEMENT_BYTES + name.len() + bytes.len()).sum()
}

impl Client {
    /// Checks the name of a group, and that the client may read something.
    pub(super) fn group(&self, name: &str) -> Result<Name, Code> {
        let what = format_args!("a request for a consumer group");
        rights::allow(self.node(), &self.principal, Right::Read, Scope::Any, what)
            .map_err(|_| Code::GroupAuthorizationFailed)?;
        name_of("group", name)
            .map_err(|error| self.logged(Code::InvalidGroupId.because(error.message)).code)
    }

    /// Checks that the client may read the topics of a group. It could then move the group's offsets anyway.
    fn check_topics(&self, mut topics: impl Iterator<Item = String>) -> Result<(), Code> {
        let may_read = |scope: Scope<'_>| self.principal.check(Right::Read, scope).is_ok();
        let is_allowed = may_read(Scope::Cluster)
            || topics
                .all(|topic| topic_name(&topic).is_ok_and(|name| may_read(Scope::Stream(&name))));
        if is_allowed { Ok(()) } else { Err(Code::GroupAuthorizationFailed) }
    }

    /// Calls `act` with the coordinator, if the client may see and change this group.
    fn with_group<T>(
        &self,
        name: &str,
        act: impl FnOnce(&mut Coordinator) -> T,
    ) -> Result<T, Code> {
        self.group(name)?;
        let checked = |groups: &mut Coordinator, _| {
            self.check_topics(groups.topics(name)).map(|()| act(groups))
        };
        self.port.groups.with(self.node(), checked)?.inspect_err(|_| {
            self.log(&format_args!("the group {name} reads topics that this client may not read"));
        })
    }

    fn hold(&self, bytes: usize, stream_ids: StreamIds) -> Result<Held, Code> {
        let ids: usize = stream_ids
            .iter()
            .map(|(topic, ids)| ELEMENT_BYTES + topic.len() + size_of_val(&ids[..]))
            .sum();
        let memory = self.port.groups.memory.share_of(&self.principal.name).take(bytes + ids);
        memory.map(|memory| Held { _memory: memory, stream_ids }).map_err(|_| {
            self.log(
                &"the members of consumer groups fill their memory, or this client's share of it",
            );
            Code::CoordinatorLoadInProgress
        })
    }

    /// Checks that the client may read these topics, and returns the ids of their streams.
    async fn stream_ids(&self, topics: Vec<String>) -> Result<StreamIds, Code> {
        self.check_topics(topics.iter().cloned())?;
        let names = distinct(topics).iter().filter_map(|topic| topic_name(topic).ok()).collect();
        let streams = self.describe(Query::Named { names, with_partitions: true }).await;
        let mut all = StreamIds::new();
        for stream in streams.map_err(|_| Code::NotCoordinator)? {
            let (topic, partition) = stream.name.split();
            let ids = all.entry(topic.to_owned()).or_default();
            ids.resize(ids.len().max(partition as usize + 1), None);
            ids[partition as usize] = NonZeroU64::new(stream.id);
        }
        Ok(all)
    }

    pub(super) async fn join(&self, client_id: &str, request: Join) -> Response {
        let (waiter, response) = oneshot::channel();
        let joined = self.stream_ids(request.topics()).await.and_then(|stream_ids| {
            let Join { group, member, protocol_type, protocols, .. } = &request;
            let texts = member.id.len()
                + member.instance.as_ref().map_or(0, String::len)
                + protocol_type.len();
            let memory = self.hold(MEMBER_BYTES + texts + size_of_all(protocols), stream_ids)?;
            let client_id = client_id[..client_id.floor_char_boundary(CLIENT_ID_BYTES)].to_owned();
            let (new_id, group) =
                (format!("{client_id}-{:032x}", crate::security::random_u128()), group.clone());
            let joiner =
                Joiner { request, new_id, client_id, host: format!("/{}", self.from), memory };
            self.with_group(&group, |groups| groups.join(Instant::now(), joiner, waiter))
        });
        response.await.unwrap_or(Response::JoinGroup(Err(joined
            .err()
            .unwrap_or(Code::NotCoordinator)
            .into())))
    }

    /// This and a heartbeat need no check of rights: only a member knows its id.
    pub(super) async fn sync(
        &self,
        of: &Membership,
        assignments: Vec<(String, Bytes)>,
    ) -> Response {
        let (waiter, response) = oneshot::channel();
        // Clients do not expect another code here that they could retry after.
        let memory = self
            .hold(size_of_all(&assignments), BTreeMap::new())
            .map_err(|_| Code::CoordinatorNotAvailable);
        let synced = memory.and_then(|memory| {
            let sync = |groups: &mut Coordinator, _| {
                groups.sync(Instant::now(), of, (assignments, memory), waiter);
            };
            self.port.groups.with(self.node(), sync)
        });
        response
            .await
            .unwrap_or(Response::SyncGroup(Err(synced.err().unwrap_or(Code::NotCoordinator))))
    }

    pub(super) fn heartbeat(&self, of: &Membership) -> Code {
        let heard =
            self.port.groups.with(self.node(), |groups, _| groups.heartbeat(Instant::now(), of));
        heard.unwrap_or_else(|code| code)
    }

    pub(super) fn leave(
        &self,
        group: &str,
        members: Vec<MemberId>,
    ) -> Result<Vec<(MemberId, Code)>, Code> {
        self.with_group(group, |groups| {
            let leave = |member| {
                let code = groups.leave(Instant::now(), group, &member);
                (member, code)
            };
            members.into_iter().map(leave).collect()
        })
    }

    /// Lists the groups with members or offsets. Clients ask all nodes, so only the leader lists any.
    pub(super) async fn list_groups(&self, filter: &Filter) -> Result<Vec<Listed>, Code> {
        self.principal
            .check(Right::Read, Scope::Any)
            .map_err(|_| Code::GroupAuthorizationFailed)?;
        let stored = self.all_positions().await?.into_keys();
        let mut all: BTreeMap<_, _> =
            stored.map(|name| (name.to_string(), (CONSUMER.to_owned(), "Empty"))).collect();
        let listed = self.port.groups.with(self.node(), |groups, _| {
            let visible =
                groups.groups().filter(|(name, _)| self.check_topics(groups.topics(name)).is_ok());
            all.extend(visible.map(|(name, kind)| {
                (
                    name.to_owned(),
                    (kind.to_owned(), groups.describe(name).unwrap_or_default().state),
                )
            }));
        });
        let all = all.into_iter().map(|(group, (protocol_type, state))| Listed {
            group,
            protocol_type,
            state,
        });
        Ok(listed.map_or(Vec::new(), |()| all.filter(|it| filter.allows(it.state)).collect()))
    }

    pub(super) async fn describe_groups(
        &self,
        names: Vec<String>,
        with_operations: bool,
    ) -> Vec<(String, Result<Description, Code>)> {
        let stored = self.all_positions().await;
        let describe = |name: &str| {
            if let Some(found) = self.with_group(name, |groups| groups.describe(name))? {
                return Ok(found);
            }
            let has_offsets = stored.as_ref().map_err(|code| *code)?.contains_key(name);
            let (state, kind) = if has_offsets { ("Empty", CONSUMER) } else { ("Dead", "") };
            Ok(Description { state, protocol_type: kind.to_owned(), ..Description::default() })
        };
        let operations = with_operations.then_some(Operations::OF_GROUP);
        distinct(names)
            .into_iter()
            .map(|name| (name.clone(), describe(&name).map(|it| Description { operations, ..it })))
            .collect()
    }
}
