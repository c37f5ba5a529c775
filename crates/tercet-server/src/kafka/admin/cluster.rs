//! Answers the questions of tools about the nodes. Each node holds each partition, and all partitions have
//! one leader, so there is nothing to elect or to move.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Instant, UNIX_EPOCH};

use tercet_client::v1;
use tercet_kafka::admin::LogDir;
use tercet_kafka::cluster::{Broker, DescribeCluster, FindCoordinator, Operations};
use tercet_kafka::requests::describe_quorum::{Quorum, QuorumMember, TOPIC};
use tercet_kafka::{ByPartition, Code, Refusal, Response};
use tercet_streams::TopicInfo;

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

fn quorum_of(leader: &v1::StatusResponse) -> Quorum {
    let now_ms = UNIX_EPOCH.elapsed().ok().map(millis);
    let replica = |member: &v1::Member| {
        let peer = leader.peers.iter().find(|peer| peer.id == member.id);
        let last = if member.id == leader.node {
            Some(leader.last_index)
        } else {
            peer.and_then(|peer| peer.match_index)
        };
        let heard_ms = now_ms.filter(|_| peer.is_none_or(|peer| peer.reachable && !peer.silent));
        QuorumMember {
            id: member.id.cast_signed(),
            last,
            heard_ms,
            caught_up_ms: heard_ms.filter(|_| last >= Some(leader.commit_index)),
        }
    };
    let [voters, observers] = [false, true].map(|is_learner| {
        leader
            .members
            .iter()
            .filter(|member| (member.state == "learner") == is_learner)
            .map(replica)
            .collect()
    });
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
                let leader = nodes.brokers.into_iter().find(|it| Some(it.id) == nodes.leader);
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
        let is_current = self.barrier().await.is_ok();
        let Ok(mut nodes) = self.nodes(is_current).await else { return Reply::HANG_UP };
        nodes.operations = request.with_operations.then(|| self.cluster_operations());
        Reply { response: Some(Response::DescribeCluster(Ok(nodes))), is_last: !is_current }
    }

    /// Only the leader knows how far the others are. A node that cannot ask it ends the connection, so that the
    /// client asks another.
    pub(in crate::kafka) async fn describe_quorum(&self, mut topics: ByPartition<()>) -> Reply {
        let found = async {
            self.allow(Right::Read, Scope::Cluster)?;
            self.barrier().await.map_err(refusal_of)?;
            let status = tokio::time::timeout(BARRIER_TIMEOUT, status_of_leader(self.node())).await;
            (status.ok().flatten())
                .filter(|status| status.leader == Some(status.node))
                .ok_or_else(|| Code::NotLeaderOrFollower.because("ask the leader"))
        }
        .await;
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

    /// Returns the operations of the rights that the client has in a scope.
    pub(in crate::kafka) fn operations<const N: usize>(
        &self,
        of: [(Right, Scope<'_>, Operations); N],
    ) -> Operations {
        let granted = of.into_iter().filter(|(right, scope, _)| self.principal.may(*right, *scope));
        granted.fold(Operations::default(), |all, (.., operations)| all | operations)
    }

    pub(in crate::kafka) fn cluster_operations(&self) -> Operations {
        let changes = Operations::CREATE
            | Operations::ALTER
            | Operations::ALTER_CONFIGS
            | Operations::CLUSTER_ACTION;
        let describes = Operations::DESCRIBE | Operations::DESCRIBE_CONFIGS;
        self.operations([
            (Right::Read, Scope::Any, describes),
            (Right::Append, Scope::Any, Operations::DESCRIBE | Operations::IDEMPOTENT_WRITE),
            (Right::Append, Scope::Cluster, describes),
            (Right::Operate, Scope::Cluster, changes),
        ])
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
                .flat_map(|(name, all)| all.iter().map(move |it| (name.as_str(), it.0)))
                .collect()
        });
        let topics =
            self.node().scan(false, self.deadline(), |it| Vec::from_iter(it.topics())).await;
        let sizes_of = |TopicInfo { name, partitions, .. }| {
            self.principal.check(Right::Read, Scope::Stream(&name)).ok()?;
            let is_wanted =
                |number| wanted.as_ref().is_none_or(|it| it.contains(&(name.as_str(), number)));
            let sizes = (0..)
                .zip(partitions)
                .filter(|it| is_wanted(it.0))
                .map(|(number, it)| (number, it.bytes));
            Some((name.to_string(), Vec::from_iter(sizes))).filter(|(_, sizes)| !sizes.is_empty())
        };
        let sizes = topics
            .map_err(|error| refusal_of(error).code)?
            .into_iter()
            .filter_map(sizes_of)
            .collect();
        Ok(LogDir { path: LOG_DIR.to_owned(), sizes, total_bytes: None, usable_bytes: None })
    }

    pub(in crate::kafka) async fn elect_leaders(
        &self,
        wanted: Option<ByPartition<()>>,
    ) -> Response {
        let wanted = wanted.unwrap_or_default();
        let counts = async {
            self.allow(Right::Operate, Scope::Cluster)?;
            let counts = self.node().scan(true, Instant::now() + BARRIER_TIMEOUT, |catalog| {
                BTreeMap::from_iter(
                    catalog.topics().map(|it| (it.name.to_string(), it.partitions.len())),
                )
            });
            counts.await.map_err(refusal_of)
        };
        let counts = counts.await;
        let topics =
            map_partitions(wanted, |topic, number, ()| match (&counts, usize::try_from(number)) {
                (Err(refusal), _) => refusal.clone(),
                (Ok(counts), Ok(number))
                    if counts.get(topic).is_some_and(|count| number < *count) =>
                {
                    Code::ElectionNotNeeded
                        .because("all partitions have one leader: tercet transfer changes it")
                }
                (Ok(_), _) => no_such_partition(),
            });
        Response::ElectLeaders(counts.map_or_else(|refusal| refusal.code, |_| Code::None), topics)
    }
}
