//! The headers by which a client keeps to one cluster and one generation, in every protocol.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use tercet_client::{ApiError, CLUSTER_HEADER, GENERATION_HEADER, Reason, to_status};

use super::http::{Problem, is_grpc};
use crate::node::NodeHandle;

/// The generation that a request names. Handlers find it among the request's extensions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Generation(pub(super) u64);

/// Refuses a request for another cluster or generation, and names this node's in every answer.
pub(super) async fn check(
    State(node): State<Arc<NodeHandle>>,
    mut request: Request,
    next: Next,
) -> Response {
    let mut response = match admit(&node, request.headers()) {
        Ok(generation) => {
            if let Some(generation) = generation {
                request.extensions_mut().insert(Generation(generation));
            }
            next.run(request).await
        }
        Err(error) if is_grpc(request.headers()) => to_status(&error).into_http(),
        Err(error) => Problem(error).into_response(),
    };
    let condition = node.condition.borrow();
    if let Some(origin) = condition.origin {
        let origin = HeaderValue::try_from(format!("{origin:032x}")).expect("digits are ASCII");
        response.headers_mut().insert(CLUSTER_HEADER, origin);
        response.headers_mut().insert(GENERATION_HEADER, condition.generation.into());
    }
    response
}

/// Checks the headers, and returns the generation in them.
fn admit(node: &NodeHandle, headers: &HeaderMap) -> Result<Option<u64>, ApiError> {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or("").trim());
    let invalid =
        |name, what| ApiError::new(Reason::Invalid, format!("the header {name} is {what}"));
    if let Some(text) = text(CLUSTER_HEADER) {
        let id = u128::from_str_radix(text, 16);
        let id = id.map_err(|_| invalid(CLUSTER_HEADER, "the id of a cluster: 32 hex digits"))?;
        node.condition.borrow().check_cluster(id)?;
    }
    let Some(text) = text(GENERATION_HEADER) else { return Ok(None) };
    let number = text.parse().map_err(|_| invalid(GENERATION_HEADER, "a number, such as 1"))?;
    node.condition.borrow().check_generation(number)?;
    Ok(Some(number))
}
