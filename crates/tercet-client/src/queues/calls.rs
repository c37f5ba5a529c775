//! The open calls of `Queues.Acquire`. A new call costs several times as much as a message on an open one, so calls
//! are used again. Unlike submits, acquisitions never share one: only the end of its call cancels a wait.

use std::sync::Mutex;

use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use super::{client, lock};
use crate::client::Node;
use crate::pin::Pin;
use crate::v1;

/// The most idle calls to a node, which allows 1,024 calls on a connection.
const IDLE_MAX: usize = 64;

type Call = (mpsc::UnboundedSender<v1::AcquireRequest>, Streaming<v1::AcquireResponse>);

/// The calls to one node on which no acquisition waits.
#[derive(Default, Debug)]
pub(crate) struct IdleCalls(Mutex<Vec<Call>>);

/// Makes one attempt.
pub(super) async fn acquire(
    node: Node,
    pin: &Pin,
    request: v1::AcquireRequest,
) -> Result<Response<v1::AcquireResponse>, Status> {
    // A call that has not named the client's cluster must not be used again.
    let (IdleCalls(idle), is_pinned) = (&node.pipelines.acquisitions, pin.is_settled());
    let found = lock(idle).pop();
    let (metadata, (requests, mut answers)) = match found {
        Some(call) => {
            // If the call has ended, its answer says why.
            let _ = call.0.send(request);
            (MetadataMap::new(), call)
        }
        None => Box::pin(open(&node, pin, request)).await?,
    };
    let status = match answers.message().await {
        Ok(Some(answer)) => {
            let mut idle = lock(idle);
            if is_pinned && idle.len() < IDLE_MAX {
                idle.push((requests, answers));
            }
            return Ok(Response::from_parts(metadata, answer, Default::default()));
        }
        Ok(None) => Status::unavailable("the node is shutting down"),
        // Only a node's own errors have details.
        Err(status) if status.details().is_empty() => Status::unavailable(status.message()),
        Err(status) => status,
    };
    // The others have probably ended, too, and each would cost an attempt.
    lock(idle).clear();
    Err(status)
}

async fn open(
    node: &Node,
    pin: &Pin,
    first: v1::AcquireRequest,
) -> Result<(MetadataMap, Call), Status> {
    let (requests, taken) = mpsc::unbounded_channel();
    requests.send(first).expect("the receiver is here");
    let mut call = Request::new(UnboundedReceiverStream::new(taken));
    // A client of another generation could not acknowledge its jobs.
    pin.add_to(call.metadata_mut(), true);
    let response = client(node).acquire(call).await?;
    let (metadata, answers, _) = response.into_parts();
    Ok((metadata, (requests, answers)))
}
