//! The gRPC service of the lab, which inspects a node and injects faults. It exists only with
//! `--lab`, and every call must carry the lab's token.

use std::time::Instant;

use tercet_client::v1;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::status;
use crate::command::DriverCommand;
use crate::lab::{LabAccess, LabAction, TIMEOUT, TOKEN};
use crate::service::{Context, NodeHandle};

/// Adds the service if the node runs with `--lab`.
pub(crate) fn add_service(routes: Routes, context: &Context) -> Routes {
    let Some(access) = context.node.lab.clone() else { return routes };
    let service = v1::lab_server::LabServer::new(LabService { context: context.clone(), access });
    routes.add_service(service.max_encoding_message_size(usize::MAX))
}

#[derive(Clone, Debug)]
struct LabService {
    context: Context,
    access: LabAccess,
}

impl LabService {
    /// Returns the node for the client of a request, if that may use the lab.
    fn check<T>(&self, request: &Request<T>) -> Result<NodeHandle, Status> {
        let node = self.context.of(request.extensions()).node;
        let given = request.metadata().get(TOKEN).map_or(&[][..], |value| value.as_bytes());
        // The rights of a client with a name have been checked.
        if node.client.is_anonymous() && !self.access.allows(given) {
            return Err(Status::unauthenticated("the lab's token is missing or wrong"));
        }
        Ok(node)
    }
}

#[tonic::async_trait]
impl v1::lab_server::Lab for LabService {
    async fn look(
        &self,
        request: Request<v1::LookRequest>,
    ) -> Result<Response<v1::LookResponse>, Status> {
        let node = self.check(&request)?;
        let v1::LookRequest { events_from } = request.into_inner();
        let deadline = Instant::now() + TIMEOUT;
        let look = node.ask(deadline, |reply| DriverCommand::Look { events_from, reply }).await;
        look.and_then(|answer| answer).map(Response::new).map_err(status)
    }

    async fn interfere(
        &self,
        request: Request<v1::InterfereRequest>,
    ) -> Result<Response<v1::InterfereResponse>, Status> {
        let node = self.check(&request)?;
        let action = LabAction::of(request.into_inner()).map_err(status)?;
        node.interfere(action).await.map_err(status)?;
        Ok(Response::new(v1::InterfereResponse {}))
    }
}
