//! The headers by which a client keeps to one cluster and one generation, in every protocol.
//!
//! A recovery or a restore begins a new *generation*, whose log may lack records that a client has
//! seen. Every answer names the cluster and its generation. A client that sends them back is
//! refused by a node of another one, and so does not go on in a different log.

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use tercet_client::{ApiError, CLUSTER_HEADER, GENERATION_HEADER, GENERATION_ID_HEADER};

use crate::net::{NamedGeneration, Problem, headers};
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
                request.extensions_mut().insert(NamedGeneration(generation));
            }
            next(request).await
        }
        Err(error) => Problem::from(error).for_request(request.headers()),
    };
    let condition = node.condition.borrow();
    // The `origin` is the id that all generations share, and `cluster_id` that of this one.
    if let Some(origin) = condition.origin {
        response.headers_mut().insert(CLUSTER_HEADER, id_value(origin));
        response.headers_mut().insert(GENERATION_HEADER, condition.generation.into());
    }
    if let Some(id) = condition.cluster_id {
        response.headers_mut().insert(GENERATION_ID_HEADER, id_value(id));
    }
    response
}

fn id_value(id: u128) -> HeaderValue {
    HeaderValue::try_from(format!("{id:032x}")).expect("digits are ASCII")
}

/// Checks the headers, and returns the number of the generation that they name.
fn admit(node: &NodeHandle, request: &HeaderMap) -> Result<Option<u64>, ApiError> {
    let parse_id = |text: &str| u128::from_str_radix(text, 16).ok();
    let what = "the id of a cluster: 32 hex digits";
    let cluster = headers::parsed(request, CLUSTER_HEADER, what, parse_id)?;
    let what = "the id of a generation: 32 hex digits";
    let generation_id = headers::parsed(request, GENERATION_ID_HEADER, what, parse_id)?;
    let number = headers::number(request, GENERATION_HEADER)?;

    let condition = node.condition.borrow();
    if let Some(cluster) = cluster {
        condition.check_cluster(cluster)?;
    }
    if let Some(number) = number {
        condition.check_generation(number)?;
    }
    let Some(id) = generation_id else { return Ok(number) };
    condition.check_generation_id(|own| own == id)?;
    Ok(Some(condition.generation))
}
