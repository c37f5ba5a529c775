//! Answers the questions of tools about the nodes. Each node holds each partition, and all partitions have
//! one leader, so there is nothing to elect or to move.

use std::collections::BTreeMap;

use tercet_kafka::admin::LogDir;
use tercet_kafka::cluster::{DescribeCluster, FindCoordinator, Operations};
use tercet_kafka::{Code, Refusal, Response, Topics};

use super::errors::refusal_of;
use super::{Client, Reply, map_partitions, no_such_partition};
use crate::security::{Right, Scope};
use crate::service::rights;

impl Client {
    pub(super) async fn find_coordinator(&self, request: FindCoordinator) -> Response {
        let result = match request.kind {
            FindCoordinator::GROUP => {
                let nodes = self.nodes(self.barrier().await.is_ok()).await.unwrap_or_default();
                let leader = nodes.brokers.into_iter().find(|it| Some(it.id) == nodes.leader);
                let why = "this node knows no leader with a Kafka address: see tercet explain";
                leader.ok_or_else(|| Code::CoordinatorNotAvailable.because(why))
            }
            FindCoordinator::TRANSACTION => Err(self.logged(Refusal::of_transactions())),
            _ => Err(Code::InvalidRequest.because("only consumer groups have a coordinator here")),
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
        self.operations([
            (Right::Read, Scope::Any, Operations::DESCRIBE | Operations::DESCRIBE_CONFIGS),
            (Right::Append, Scope::Any, Operations::IDEMPOTENT_WRITE),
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
        let streams =
            self.describe(self.all_streams()).await.map_err(|error| refusal_of(error).code)?;
        let mut sizes = BTreeMap::<String, Vec<_>>::new();
        for stream in streams {
            let (topic, number) = stream.name.split();
            let partition = (number.cast_signed(), ());
            if wanted
                .as_ref()
                .is_none_or(|it| it.iter().any(|it| it.0 == topic && it.1.contains(&partition)))
            {
                sizes.entry(topic.to_owned()).or_default().push((partition.0, stream.bytes));
            }
        }
        Ok(LogDir {
            path: "/tercet".to_owned(),
            sizes: sizes.into_iter().collect(),
            total_bytes: None,
            usable_bytes: None,
        })
    }

    pub(super) async fn elect_leaders(&self, wanted: Option<Topics<()>>) -> Response {
        let streams = match self.allow(Right::Operate, Scope::Cluster) {
            Ok(()) => self.describe(self.all_streams()).await.map_err(refusal_of),
            Err(refusal) => Err(refusal),
        };
        let topics =
            map_partitions(wanted.unwrap_or_default(), |topic, number, ()| match &streams {
                Ok(streams)
                    if streams
                        .iter()
                        .any(|it| it.name.split() == (topic, number.cast_unsigned())) =>
                {
                    Code::ElectionNotNeeded
                        .because("all partitions have one leader: tercet transfer changes it")
                }
                Ok(_) => no_such_partition(),
                Err(refusal) => refusal.clone(),
            });
        Response::ElectLeaders(streams.map_or_else(|refusal| refusal.code, |_| Code::None), topics)
    }
}
