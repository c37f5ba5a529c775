//! Answers the questions of tools about the nodes. Each node holds each partition, and all
//! partitions have one leader, so there is nothing to elect or to move.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Instant, UNIX_EPOCH};

use tercet_client::v1;
use tercet_kafka::admin::LogDir;
use tercet_kafka::cluster::{Broker, DescribeCluster, FindCoordinator, Operations};
use tercet_kafka::requests::describe_quorum::{Quorum, QuorumMember, TOPIC};
use tercet_kafka::{ByPartition, Code, Refusal, Response};
use tercet_streams::{Catalog, TopicInfo};

use crate::command::steps::millis;
use crate::kafka::errors::refusal_of;
use crate::kafka::metadata::in_sync::status_of_leader;
use crate::kafka::{
    BARRIER_TIMEOUT, Client, Reply, map_partitions, no_such_partition, remove_repeated_partitions,
};
use crate::security::{Right, Scope};
use crate::service::rights;

/// The name of a node's one log directory. Its path is no business of clients.
const LOG_DIR: &str = "/tercet";

/// Translates the leader's status into Kafka's description of Raft. The status has no times, so a
/// member that answers gets the present one.
fn quorum_of(leader: &v1::StatusResponse) -> Quorum {
    let now_ms = UNIX_EPOCH.elapsed().ok().map(millis);
    let replica = |member: &v1::Member| {
        let peer = leader.peers.iter().find(|peer| peer.id == member.id);
        let last = if member.id == leader.node {
            Some(leader.last_index)
        } else {
            peer.and_then(|peer| peer.match_index)
        };
        let is_heard = peer.is_none_or(|peer| peer.reachable && !peer.silent);
        let heard_ms = if is_heard { now_ms } else { None };
        QuorumMember {
            id: member.id.cast_signed(),
            last,
            heard_ms,
            caught_up_ms: if last >= Some(leader.commit_index) { heard_ms } else { None },
        }
    };
    let is_learner = |member: &&v1::Member| member.state == "learner";
    let voters = leader.members.iter().filter(|member| !is_learner(member)).map(replica).collect();
    let observers = leader.members.iter().filter(is_learner).map(replica).collect();
    Quorum {
        leader: leader.node.cast_signed(),
        term: leader.term.try_into().unwrap_or(i32::MAX),
        commit: leader.commit_index,
        voters,
        observers,
    }
}

impl Client {
    pub(in crate::kafka) async fn find_coordinator(&self, request: FindCoordinator) -> Response {
        let result = match request.kind {
            FindCoordinator::TRANSACTION if let Err(refusal) = self.allow_transactions() => {
                Err(refusal)
            }
            FindCoordinator::GROUP | FindCoordinator::TRANSACTION => {
                let nodes = self.nodes(self.barrier().await.is_ok()).await.unwrap_or_default();
                let leader =
                    nodes.brokers.into_iter().find(|broker| Some(broker.id) == nodes.leader);
                let why = "this node knows no leader with a Kafka address: see tercet explain";
                leader.ok_or_else(|| Code::CoordinatorNotAvailable.because(why))
            }
            _ => Err(Code::InvalidRequest
                .because("only consumer groups and transactions have a coordinator here")),
        };
        Response::FindCoordinator(request.keys, result)
    }

    pub(in crate::kafka) async fn describe_cluster(&self, request: DescribeCluster) -> Reply {
        if request.endpoint_type != DescribeCluster::BROKERS {
            let is_known = request.endpoint_type == DescribeCluster::CONTROLLERS;
            let code =
                if is_known { Code::MismatchedEndpointType } else { Code::UnsupportedEndpointType };
            let refusal = code.because("each node is a broker: use bootstrap.servers");
            return Response::DescribeCluster(Err(refusal)).into();
        }
        // A node that no leader confirms ends the connection, so that the client asks another.
        let is_current = self.barrier().await.is_ok();
        let Ok(mut nodes) = self.nodes(is_current).await else { return Reply::HANG_UP };
        nodes.operations = request.with_operations.then(|| self.cluster_operations());
        Reply { response: Some(Response::DescribeCluster(Ok(nodes))), is_last: !is_current }
    }

    /// Only the leader knows how far the others are. A node that cannot ask it ends the connection,
    /// so that the client asks another.
    pub(in crate::kafka) async fn describe_quorum(&self, mut topics: ByPartition<()>) -> Reply {
        let found = self.quorum_status().await;
        remove_repeated_partitions(&mut topics);
        let topics = map_partitions(topics, |topic, number, ()| match (topic, number) {
            (TOPIC, 0) => found.as_ref().map(quorum_of).map_err(Refusal::clone),
            _ => Err(Code::UnknownTopicOrPartition.because("")),
        });
        let members = found.iter().flat_map(|status| &status.members);
        let nodes = members
            .filter_map(|member| Broker::at(member.id.cast_signed(), &member.peer_address))
            .collect();
        Reply { response: Some(Response::DescribeQuorum(topics, nodes)), is_last: found.is_err() }
    }

    /// Returns the leader's own status.
    async fn quorum_status(&self) -> Result<v1::StatusResponse, Refusal> {
        self.allow(Right::Read, Scope::Cluster)?;
        self.barrier().await.map_err(refusal_of)?;
        match tokio::time::timeout(BARRIER_TIMEOUT, status_of_leader(self.node())).await {
            Ok(Some(status)) if status.leader == Some(status.node) => Ok(status),
            _ => Err(Code::NotLeaderOrFollower.because("ask the leader")),
        }
    }

    /// Returns `operations` if the client has a right in a scope, and otherwise none.
    pub(in crate::kafka) fn granted(
        &self,
        right: Right,
        scope: Scope<'_>,
        operations: Operations,
    ) -> Operations {
        if self.principal.may(right, scope) { operations } else { Operations::default() }
    }

    pub(in crate::kafka) fn cluster_operations(&self) -> Operations {
        let changes = Operations::CREATE
            | Operations::ALTER
            | Operations::ALTER_CONFIGS
            | Operations::CLUSTER_ACTION;
        let describes = Operations::DESCRIBE | Operations::DESCRIBE_CONFIGS;
        let writes = Operations::DESCRIBE | Operations::IDEMPOTENT_WRITE;
        self.granted(Right::Read, Scope::Any, describes)
            | self.granted(Right::Append, Scope::Any, writes)
            | self.granted(Right::Append, Scope::Cluster, describes)
            | self.granted(Right::Operate, Scope::Cluster, changes)
    }

    /// Checks a right for a request that names no topic.
    pub(in crate::kafka) fn allow(&self, right: Right, scope: Scope<'_>) -> Result<(), Refusal> {
        let what = format_args!("a request about the cluster");
        rights::allow(self.node(), &self.principal, right, scope, what)
            .map_err(|error| Code::ClusterAuthorizationFailed.because(error.message))
    }

    /// Returns the sizes of the partitions that the client may read.
    pub(in crate::kafka) async fn describe_log_dirs(
        &self,
        wanted: Option<ByPartition<()>>,
    ) -> Result<LogDir, Code> {
        self.allow(Right::Read, Scope::Any).map_err(|refusal| refusal.code)?;
        let wanted: Option<BTreeSet<(&str, i32)>> = wanted.as_ref().map(|topics| {
            topics
                .iter()
                .flat_map(|(name, all)| {
                    all.iter().map(move |(number, ())| (name.as_str(), *number))
                })
                .collect()
        });
        let look = |catalog: &Catalog| Vec::from_iter(catalog.topics());
        let is_linearizable = false;
        let topics = self.node().scan(is_linearizable, self.deadline(), look).await;
        let topics = topics.map_err(|error| refusal_of(error).code)?;
        let mut sizes = Vec::new();
        for TopicInfo { name, partitions, .. } in topics {
            if self.principal.check(Right::Read, Scope::Stream(&name)).is_err() {
                continue;
            }
            let mut of_topic = Vec::new();
            for (number, partition) in (0..).zip(partitions) {
                if wanted.as_ref().is_none_or(|wanted| wanted.contains(&(name.as_str(), number))) {
                    of_topic.push((number, partition.bytes));
                }
            }
            if !of_topic.is_empty() {
                sizes.push((name.to_string(), of_topic));
            }
        }
        Ok(LogDir { path: LOG_DIR.to_owned(), sizes, total_bytes: None, usable_bytes: None })
    }

    /// Elects nothing, and says of each partition that it needs no election or does not exist.
    pub(in crate::kafka) async fn elect_leaders(
        &self,
        wanted: Option<ByPartition<()>>,
    ) -> Response {
        let wanted = wanted.unwrap_or_default();
        let counts = self.partition_counts().await;
        let topics = map_partitions(wanted, |topic, number, ()| {
            let count = match &counts {
                Ok(counts) => counts.get(topic).copied().unwrap_or(0),
                Err(refusal) => return refusal.clone(),
            };
            if !usize::try_from(number).is_ok_and(|number| number < count) {
                return no_such_partition();
            }
            let why = "all partitions have one leader: tercet transfer changes it";
            Code::ElectionNotNeeded.because(why)
        });
        Response::ElectLeaders(counts.map_or_else(|refusal| refusal.code, |_| Code::None), topics)
    }

    /// Returns the number of partitions of each topic, to an operator.
    async fn partition_counts(&self) -> Result<BTreeMap<String, usize>, Refusal> {
        self.allow(Right::Operate, Scope::Cluster)?;
        let look = |catalog: &Catalog| {
            catalog.topics().map(|topic| (topic.name.to_string(), topic.partitions.len())).collect()
        };
        let is_linearizable = true;
        let deadline = Instant::now() + BARRIER_TIMEOUT;
        self.node().scan(is_linearizable, deadline, look).await.map_err(refusal_of)
    }
}
