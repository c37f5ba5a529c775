//! The headers by which a client keeps to one cluster and one generation, in every protocol.

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use tercet_client::{ApiError, CLUSTER_HEADER, GENERATION_HEADER};

use crate::net::{Generation, Problem, headers};
use crate::service::NodeHandle;

/// Refuses a request for another cluster or generation, and names this node's in every answer.
pub(super) async fn check<F: Future<Output = Response>>(
    node: &NodeHandle,
    mut request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    let mut response = match admit(node, request.headers()) {
        Ok(generation) => {
            if let Some(generation) = generation {
                request.extensions_mut().insert(Generation(generation));
            }
            next(request).await
        }
        Err(error) => Problem::from(error).for_request(request.headers()),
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
fn admit(node: &NodeHandle, request: &HeaderMap) -> Result<Option<u64>, ApiError> {
    let (what, id) =
        ("the id of a cluster: 32 hex digits", |text: &str| u128::from_str_radix(text, 16).ok());
    if let Some(id) = headers::parsed(request, CLUSTER_HEADER, what, id)? {
        node.condition.borrow().check_cluster(id)?;
    }
    let Some(number) = headers::number(request, GENERATION_HEADER)? else { return Ok(None) };
    node.condition.borrow().check_generation(number)?;
    Ok(Some(number))
}
