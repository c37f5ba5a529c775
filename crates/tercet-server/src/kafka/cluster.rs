//! Answers the questions of tools about the nodes. Each node holds each partition, and all partitions have
//! one leader, so there is nothing to elect or to move.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use tercet_kafka::admin::LogDir;
use tercet_kafka::cluster::{DescribeCluster, FindCoordinator, Operations};
use tercet_kafka::{Code, Refusal, Response, Topics};
use tercet_replica::TopicInfo;

use super::errors::refusal_of;
use super::{BARRIER_TIMEOUT, Client, Reply, map_partitions, no_such_partition};
use crate::security::{Right, Scope};
use crate::service::rights;

/// The name of a node's one log directory. Its path is no business of clients.
const LOG_DIR: &str = "/tercet";

impl Client {
    pub(super) async fn find_coordinator(&self, request: FindCoordinator) -> Response {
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

    pub(super) async fn describe_cluster(&self, request: DescribeCluster) -> Reply {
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

    /// Returns the operations of the rights that the client has in a scope.
    pub(super) fn operations<const N: usize>(
        &self,
        of: [(Right, Scope<'_>, Operations); N],
    ) -> Operations {
        let granted =
            of.into_iter().filter(|(right, scope, _)| self.principal.check(*right, *scope).is_ok());
        granted.fold(Operations::default(), |all, (.., operations)| all | operations)
    }

    pub(super) fn cluster_operations(&self) -> Operations {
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
    pub(super) fn allow(&self, right: Right, scope: Scope<'_>) -> Result<(), Refusal> {
        let what = format_args!("a request about the cluster");
        rights::allow(self.node(), &self.principal, right, scope, what)
            .map_err(|error| Code::ClusterAuthorizationFailed.because(error.message))
    }

    /// Returns the sizes of the partitions that the client may read.
    pub(super) async fn describe_log_dirs(
        &self,
        wanted: Option<Topics<()>>,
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

    pub(super) async fn elect_leaders(&self, wanted: Option<Topics<()>>) -> Response {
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
