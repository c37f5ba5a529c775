//! Joins the routes of gRPC, HTTP and XML-RPC behind the checks that each request must pass, and
//! answers a request that none of them takes.
//!
//! There are two sets of routes: all of them for a connection with a *place* within
//! `limits.connections`, and a few for operators beyond that limit.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use tercet_client::{ApiError, Reason};
use tower::Service as _;

use super::origin::{self, Origins};
use super::{access, http_routes, pin};
use crate::command::invalid;
use crate::grpc;
use crate::http::web_ui;
use crate::net::headers::is_grpc;
use crate::net::response::with_warnings;
use crate::net::{Problem, problem};
use crate::service::{Context, NodeHandle, warnings};

/// The handlers of the client port, behind their checks.
pub(crate) struct PortRoutes {
    node: NodeHandle,
    origins: Arc<Origins>,
    router: axum::Router,
}

/// The routes for connections with a place, and for those without one.
pub(crate) struct RoutesByPlace {
    pub(crate) for_all: Arc<PortRoutes>,
    /// For connections beyond the limit: only what operators need.
    pub(crate) for_operators: Arc<PortRoutes>,
}

impl PortRoutes {
    /// Returns the routes of all protocols.
    pub(crate) fn by_place(context: &Context, origins: Origins) -> std::io::Result<RoutesByPlace> {
        let origins = Arc::new(origins);
        let of_grpc = grpc::routers(context)?;
        let all_of_http = http_routes::router(http_routes::all(), context);
        let few_of_http = http_routes::router(http_routes::FOR_OPERATORS.iter(), context);
        let all = all_of_http.merge(of_grpc.for_all.fallback(file));
        let few = few_of_http.merge(of_grpc.for_operators.fallback(full));
        let behind_checks = |router: axum::Router| {
            // Without its state, a router prepares a handler anew for each request.
            let router = router.with_state(());
            Arc::new(Self { node: context.node.clone(), origins: Arc::clone(&origins), router })
        };
        Ok(RoutesByPlace { for_all: behind_checks(all), for_operators: behind_checks(few) })
    }

    /// Checks whether a foreign web page makes the request, then whether the client may, and then
    /// whether it means this cluster. As layers, the checks would be cloned and boxed for each
    /// request.
    pub(crate) async fn call(self: Arc<Self>, request: Request) -> Response {
        let Self { node, origins, .. } = &*self;
        let after_pin = |request| self.handle(request);
        let after_access = |request| pin::check(node, request, after_pin);
        let after_origin = |request| access::check(node, request, after_access);
        origin::check(node, origins, request, after_origin).await
    }

    /// Runs the handler, and adds its warnings and the target of a redirect to its answer.
    async fn handle(&self, request: Request) -> Response {
        let uri = request.uri().clone();
        let (Ok(response), warnings) = warnings::of(self.router.clone().call(request)).await;
        let response = problem::locate(&uri, grpc::explain_refusal(response));
        // Boxed, because this case would make the future of every request larger.
        if warnings.is_empty() {
            response
        } else {
            Box::pin(with_warnings(response, &warnings)).await
        }
    }
}

/// Refuses a request on a connection beyond the limit that is not for operators.
async fn full(headers: HeaderMap) -> Response {
    let why = "too many clients are connected (limits.connections): try again later";
    let mut error = ApiError::new(Reason::Overloaded, why);
    error.retry_after_ms = Some(1000);
    Problem::from(error).for_request(&headers)
}

/// Answers a request for a file of the page.
async fn file(method: Method, uri: Uri, headers: HeaderMap) -> Response {
    let reads = matches!(method, Method::GET | Method::HEAD) && !is_grpc(&headers);
    if reads && let Some(found) = web_ui::find(uri.path()) {
        return found;
    }
    nothing(&method, uri.path(), &headers)
}

/// Answers a request that has no handler, in the protocol of the request.
pub(crate) fn nothing(method: &Method, path: &str, headers: &HeaderMap) -> Response {
    if is_grpc(headers) {
        return tonic::Status::unimplemented(format!("{path} is unknown")).into_http();
    }
    let why = format!("there is no {method} {path}: see /openapi.json");
    Problem::with_status(invalid(why), StatusCode::NOT_FOUND).into_response()
}
