//! Joins the routes of gRPC, HTTP and XML-RPC behind the checks that each request must pass, and answers
//! a request that none of them takes.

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

impl PortRoutes {
    /// Returns the routes for all clients, and those for connections beyond the limit: only what operators need.
    pub(crate) fn new(context: &Context, origins: Origins) -> std::io::Result<[Arc<Self>; 2]> {
        let origins = Arc::new(origins);
        let [all_of_grpc, few_of_grpc] = grpc::routers(context)?;
        let all_of_http = http_routes::router(http_routes::all(), context);
        let few_of_http = http_routes::router(http_routes::FOR_OPERATORS.iter(), context);
        let all = all_of_http.merge(all_of_grpc.fallback(file));
        let few = few_of_http.merge(few_of_grpc.fallback(full));
        Ok([all, few].map(|router| {
            // Without its state, a router prepares a handler anew for each request.
            let router = router.with_state(());
            Arc::new(Self { node: context.node.clone(), origins: Arc::clone(&origins), router })
        }))
    }

    /// Checks whether a foreign web page makes the request, then whether the client may, and then whether it
    /// means this cluster. As layers, the checks would be cloned and boxed for each request.
    pub(crate) async fn call(self: Arc<Self>, request: Request) -> Response {
        let Self { node, origins, .. } = &*self;
        let pinned = |request| pin::check(node, request, |request| self.handle(request));
        origin::check(node, origins, request, |request| access::check(node, request, pinned)).await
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
    let found = web_ui::find(uri.path()).filter(|_| reads);
    found.unwrap_or_else(|| nothing(&method, uri.path(), &headers))
}

/// Answers a request that has no handler, in the protocol of the request.
pub(crate) fn nothing(method: &Method, path: &str, headers: &HeaderMap) -> Response {
    if is_grpc(headers) {
        return tonic::Status::unimplemented(format!("{path} is unknown")).into_http();
    }
    let why = format!("there is no {method} {path}: see /openapi.json");
    Problem::with_status(invalid(why), StatusCode::NOT_FOUND).into_response()
}
