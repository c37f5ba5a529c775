//! The gRPC service `tercet.v1.Cluster`, and the status of the standard health service.

use std::time::Duration;

use tercet_client::{ApiError, Reason, v1};
use tonic::{Request, Response, Status};
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use super::{BoxStream, status, timeout_of};
use crate::net::watch::{client_behind, reports};
use crate::service::cluster::admin::{explained, member_request};
use crate::service::{Context, NodeHandle};

#[derive(Clone, Debug)]
pub(super) struct ClusterService(pub(super) Context);

#[tonic::async_trait]
impl v1::cluster_server::Cluster for ClusterService {
    async fn status(
        &self,
        _request: Request<v1::StatusRequest>,
    ) -> Result<Response<v1::StatusResponse>, Status> {
        self.0.node.status_with_totals().await.map(Response::new).map_err(status)
    }

    async fn explain(
        &self,
        _request: Request<v1::ExplainRequest>,
    ) -> Result<Response<v1::ExplainResponse>, Status> {
        explained(&self.0.node).await.map(Response::new).map_err(status)
    }

    type WatchStream = BoxStream<v1::WatchResponse>;

    async fn watch(
        &self,
        request: Request<v1::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let mut node = self.0.of(request.extensions()).node;
        if let Some(client) = client_behind(request.metadata()).map_err(status)? {
            node = node.for_client(&client);
        }
        node.check_revocations().map_err(status)?;
        node.guard.check_name(&node.client).map_err(status)?;
        Ok(Response::new(reports(&node, &request.into_inner())))
    }

    async fn members(
        &self,
        _request: Request<v1::MembersRequest>,
    ) -> Result<Response<v1::MembersResponse>, Status> {
        Ok(Response::new(self.0.node.members().await.map_err(status)?))
    }

    async fn change_member(
        &self,
        request: Request<v1::ChangeMemberRequest>,
    ) -> Result<Response<v1::ChangeMemberResponse>, Status> {
        let context = self.0.of(request.extensions());
        let deadline = context.deadline(timeout_of(request.metadata().as_ref())?);
        let wanted = member_request(request.into_inner()).map_err(status)?;
        context.node.change_member(wanted, deadline).await.map_err(status)?;
        Ok(Response::new(v1::ChangeMemberResponse {}))
    }

    async fn revoke(
        &self,
        request: Request<v1::RevokeRequest>,
    ) -> Result<Response<v1::RevokeResponse>, Status> {
        let context = self.0.of(request.extensions());
        let deadline = context.deadline(timeout_of(request.metadata().as_ref())?);
        let name = request.into_inner().name.parse();
        let name = name.map_err(|why: String| status(ApiError::new(Reason::Invalid, why)))?;
        context.node.revoke(name, deadline).await.map_err(status)?;
        Ok(Response::new(v1::RevokeResponse {}))
    }

    async fn transfer_leadership(
        &self,
        request: Request<v1::TransferLeadershipRequest>,
    ) -> Result<Response<v1::TransferLeadershipResponse>, Status> {
        let node = self.0.of(request.extensions()).node;
        let to = match request.into_inner().to {
            0 => None,
            slot => Some(u8::try_from(slot).map_err(|_| {
                status(ApiError::new(Reason::Invalid, format!("there is no node {slot}")))
            })?),
        };
        let leader = node.transfer(to).await.map_err(status)?;
        Ok(Response::new(v1::TransferLeadershipResponse { leader: u32::from(leader) }))
    }
}

/// Keeps the status in `grpc.health.v1.Health` up to date; it is that of `/readyz`.
pub(crate) async fn report_health(reporter: HealthReporter, node: NodeHandle) {
    let mut changes = node.condition.clone();
    let mut reported = None;
    loop {
        let is_ready = node.unready().is_none();
        let status = if is_ready { ServingStatus::Serving } else { ServingStatus::NotServing };
        if reported != Some(status) {
            reported = Some(status);
            reporter.set_service_status("", status).await;
            reporter.set_service_status("tercet.v1.Log", status).await;
            reporter.set_service_status("tercet.v1.Streams", status).await;
        }
        // A driver that is stuck announces nothing, so the status is also read every second.
        if let Ok(Err(_)) = tokio::time::timeout(Duration::from_secs(1), changes.changed()).await {
            return;
        }
    }
}
