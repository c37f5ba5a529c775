//! Admits a write within the node's budget of memory. At each step, the memory is reserved before
//! it is taken:
//!
//! 1. The client announces the length of its request. `Context::admit` reserves that.
//! 2. The bytes arrive. The protocol makes room to decode them, with `Reservation::prepare`.
//! 3. `Context::submit` checks the decoded request against the limits, and carries it out. The
//!    memory is released when it is committed.
//!
//! The file also has the checks that all protocols share: deadlines, keys and enums.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use ring::digest::{SHA256, digest};
use tercet_client::{ApiError, Reason, v1};
use tercet_replica::{KEY_BYTES_MAX, RequestName, Submitted};
use tercet_streams::Operation;
use tokio::sync::Semaphore;

use super::submit;
use crate::budget::{self, Budget, Reservation, SMALL_BYTES};
use crate::command::{Submission, invalid};
use crate::config::Limits;
use crate::service::cluster::clients::{Flow, appends_in};
use crate::service::turns::Turns;
use crate::service::{Context, NodeHandle};

/// The most requests over HTTP/2 that wait for memory. Each has up to a window of HTTP/2's flow
/// control in memory meanwhile.
const WAITING_STREAMS_MAX: usize = 64;
/// Longer input is not decompressed on a thread that serves clients.
const INLINE_BYTES_MAX: usize = 256 << 10;

/// The limits on requests.
#[derive(Debug)]
pub(crate) struct Intake {
    pub(crate) limits: Limits,
    /// The memory of requests that name many partitions to read. They keep it while they wait for
    /// the memory of those records, so in one budget a crowd of them would deadlock.
    pub(crate) read_requests: Budget,
    /// A permit for each request over HTTP/2 that waits for memory.
    waiting_streams: Semaphore,
}

/// Refuses a body or a message for its length.
pub(crate) fn too_large(what: &str, bytes_max: usize) -> ApiError {
    let why =
        format!("{what} is larger than {bytes_max} bytes: send less, or raise limits.request");
    ApiError::new(Reason::TooLarge, why)
}

impl Intake {
    pub(crate) fn new(limits: Limits) -> Self {
        let read_requests = Budget::new(Default::default(), limits.inflight_bytes_max);
        Self { limits, read_requests, waiting_streams: Semaphore::const_new(WAITING_STREAMS_MAX) }
    }
}

impl Context {
    /// Returns the deadline of a request that arrives now. `asked` is the timeout that the client
    /// gave, if it gave one. A request may take an hour at most.
    pub(crate) fn deadline(&self, asked: Option<Duration>) -> Instant {
        let timeout = asked.unwrap_or(self.intake.limits.deadline_default);
        Instant::now() + timeout.min(Duration::from_secs(3600))
    }

    /// Returns the operation that appends these values to `default`. It takes more memory than they
    /// do, so their number is checked first.
    pub(crate) fn values(
        &self,
        values: Vec<Bytes>,
        expect_next: Option<u64>,
    ) -> Result<[Operation; 1], ApiError> {
        if values.is_empty() {
            return Err(invalid("a submit has one record at least"));
        }
        self.intake.limits.check_count(values.len())?;
        Ok([Operation::of_values(values, expect_next)])
    }

    /// Checks a submit that arrived at `begun`, and carries it out. `taken` is the memory in which
    /// it was decoded.
    pub(crate) async fn submit(
        &self,
        submit: Submission,
        mut taken: Reservation,
        begun: Instant,
    ) -> Result<Submitted, ApiError> {
        taken.resize(self.intake.limits.memory_of(&submit.request)?)?;
        let appends = appends_in(submit.request.operations());
        let result = submit::run(&self.node, submit, begun, &mut Some(taken)).await;
        if result.is_ok() {
            for (stream, bytes) in appends.iter() {
                self.node.count(Flow::Written, stream, *bytes);
            }
        }
        self.node.metrics.observe_submit(begun.elapsed());
        result
    }

    /// Reserves memory for a body or a message that is about to arrive. A large one waits for its
    /// turn.
    ///
    /// # Errors
    /// `OVERLOADED` after the timeout, or if there is no room and the request cannot wait.
    pub(crate) async fn admit(
        &self,
        bytes: usize,
        timeout: Option<Duration>,
    ) -> Result<Reservation, ApiError> {
        let budget = &self.node.budget;
        if bytes <= SMALL_BYTES {
            return budget.take(bytes);
        }
        // Over HTTP/2 it may wait only with its connection's slot, and with one of the node's.
        let _slots = match &self.wait_slot {
            Some(WaitSlot(slot)) => {
                if let Ok(of_connection) = slot.try_acquire()
                    && let Ok(of_node) = self.intake.waiting_streams.try_acquire()
                {
                    Some((of_connection, of_node))
                } else {
                    return budget.take(bytes);
                }
            }
            None => None,
        };
        // Boxed, because this case would make the future of every request larger.
        Box::pin(budget::within(timeout, budget.reserve(bytes))).await
    }
}

/// Returns the turns of [`run_decompression`], which takes two threads at most.
pub(crate) fn decompressions() -> Turns {
    Turns::new(2)
}

/// Runs the decompression of so many bytes of input. Tiny blocks can make it take a hundred times
/// the usual time, so long input goes to another thread.
pub(crate) async fn run_decompression<T: Send + 'static>(
    node: &NodeHandle,
    input_bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    if input_bytes <= INLINE_BYTES_MAX {
        return work();
    }
    let turn = node.decompressions.take(&node.client).await;
    let task = tokio::task::spawn_blocking(move || {
        let _held = turn;
        work()
    });
    match task.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops the caller next.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// Returns the name of a request with this idempotency key, by which a repetition is recognised.
///
/// # Errors
/// `INVALID` if the key is empty or too long.
pub(crate) fn key(key: &str) -> Result<RequestName, ApiError> {
    // The quotes of HTTP's syntax do not count, though they are stored if there is room for them.
    let bare = key.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let key = match bare {
        Some(bare) if bare.is_empty() || key.len() > KEY_BYTES_MAX => bare,
        Some(_) | None => key,
    };
    let length = key.chars().count();
    if !(1..=KEY_BYTES_MAX).contains(&length) {
        let why = format!("a key has 1 to {KEY_BYTES_MAX} characters; this one has {length}");
        return Err(ApiError::new(Reason::Invalid, why));
    }
    if key.len() <= KEY_BYTES_MAX {
        return Ok(RequestName::Key(key.into()));
    }
    // An entry has room for only so many bytes, so a key of wider characters is stored as its hash.
    let hash = BASE64_STANDARD.encode(digest(&SHA256, key.as_bytes()));
    Ok(RequestName::Key(format!("sha256:{hash}").as_str().into()))
}

/// Checks the number of an enum. The generated accessors would take an unknown one for the default.
pub(crate) fn known<E: TryFrom<i32>>(field: &str, number: i32) -> Result<E, ApiError> {
    E::try_from(number).map_err(|_| invalid(format!("the field {field} has no value {number}")))
}

pub(crate) fn is_linearizable(consistency: i32) -> Result<bool, ApiError> {
    Ok(known::<v1::Consistency>("consistency", consistency)? == v1::Consistency::Linearizable)
}

/// The right of one request on an HTTP/2 connection to wait for memory. Its unread bytes take half
/// of the connection's window. A second one would take the rest, and block the requests that have
/// the memory.
#[derive(Clone, Debug)]
pub(crate) struct WaitSlot(pub(crate) Arc<Semaphore>);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_counted_in_characters() {
        assert_eq!(key("müller-1"), Ok(RequestName::Key("müller-1".into())));
        let long = |last: char| key(&format!("{}{last}", "ü".repeat(63))).unwrap();
        assert!(long('a') == long('a') && long('a') != long('b'));
        assert_eq!(key(&format!("\"{:64}\"", 1)).unwrap(), key(&format!("{:64}", 1)).unwrap());
        assert!(key("").is_err() && key("\"\"").is_err() && key(&"k".repeat(65)).is_err());
    }
}
