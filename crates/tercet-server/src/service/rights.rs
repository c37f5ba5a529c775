//! Checks the rights of a client, and logs refusals. The port checks what a path says, such as
//! `read` for `GET /v1/streams/orders`. A stream that only the body names is checked with
//! [`Context::allow`].

use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde::Serialize;
use tercet_client::{ApiError, Reason};
use tercet_streams::{ClientName, Name};

use super::{Context, NodeHandle};
use crate::security::{Principal, Right, Scope};

/// Checks that a client has a right. A refusal is an audit event.
///
/// # Errors
/// `FORBIDDEN` if the client has not.
pub(crate) fn allow(
    node: &NodeHandle,
    principal: &Principal,
    right: Right,
    scope: Scope<'_>,
    what: fmt::Arguments<'_>,
) -> Result<(), ApiError> {
    let result = principal.check(right, scope);
    if let Err(error) = &result {
        audit_refusal(node, &principal.name, format_args!("{what} is refused: {}", error.message));
    }
    result
}

/// The most refusals that are logged in a second.
const LOGGED_MAX: u32 = 5;

/// The refusals in one second.
#[derive(Clone, Copy)]
struct RefusalWindow {
    begun: Instant,
    count: u32,
}

/// Counts a refusal, and returns how many came before it in the current second.
fn count_refusal(client: &ClientName) -> u32 {
    // Strangers are counted apart, so that they cannot hide the refusals of clients with names.
    static OF_STRANGERS: Mutex<Option<RefusalWindow>> = Mutex::new(None);
    static OF_NAMES: Mutex<Option<RefusalWindow>> = Mutex::new(None);
    let latest = if client.is_anonymous() { &OF_STRANGERS } else { &OF_NAMES };
    let mut latest = latest.lock().unwrap_or_else(PoisonError::into_inner);
    let window = match *latest {
        Some(window) if window.begun.elapsed() < Duration::from_secs(1) => window,
        _ => RefusalWindow { begun: Instant::now(), count: 0 },
    };
    *latest = Some(RefusalWindow { count: window.count + 1, ..window });
    window.count
}

/// Makes a refusal an audit event, unless there are many: strangers must not fill the disk.
pub(crate) fn audit_refusal(node: &NodeHandle, client: &ClientName, what: fmt::Arguments<'_>) {
    match count_refusal(client) {
        0..LOGGED_MAX => node.audit(client, what.to_string()),
        LOGGED_MAX => {
            tracing::info!(target: "audit", "further refusals in this second are not logged");
        }
        _ => {}
    }
}

/// The permissions of a client.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Permissions {
    /// The name in its token or certificate. It is empty in a cluster without a secret.
    name: String,
    /// Some of `append`, `read`, `monitor` and `operate`.
    may: Vec<&'static str>,
    /// If there are any, the permissions hold only for streams whose names begin with one of these.
    prefixes: Vec<String>,
    /// The consumers, groups and queues that it may change. A `*` at the end stands for any rest.
    groups: Vec<String>,
}

impl Context {
    pub(crate) fn permissions(&self) -> Result<Permissions, ApiError> {
        let principal = self.principal()?;
        let scope_of = |right| if right == Right::Monitor { Scope::Cluster } else { Scope::Any };
        let may = Right::ALL.into_iter().filter(|right| principal.may(*right, scope_of(*right)));
        Ok(Permissions {
            name: principal.name.to_string(),
            may: may.map(Right::as_str).collect(),
            prefixes: principal
                .narrow("")
                .into_iter()
                .filter(|prefix| !prefix.is_empty())
                .collect(),
            groups: principal.groups().iter().map(ToString::to_string).collect(),
        })
    }

    pub(crate) fn principal(&self) -> Result<&Principal, ApiError> {
        let unknown = || ApiError::new(Reason::Unauthenticated, "the request has no client");
        self.principal.as_deref().ok_or_else(unknown)
    }

    /// Checks that the client has a right for a stream.
    pub(crate) fn allow(&self, right: Right, stream: &Name) -> Result<(), ApiError> {
        let what = format_args!("a request for the stream {stream}");
        allow(&self.node, self.principal()?, right, Scope::Stream(stream), what)
            .map_err(|error| error.with_stream(stream.as_str(), None))
    }

    /// Checks that the client may change a consumer, a group or a queue.
    pub(crate) fn allow_group(&self, group: &str) -> Result<(), ApiError> {
        let what = format_args!("a request for a consumer, a group or a queue");
        allow(&self.node, self.principal()?, Right::Read, Scope::Group(group), what)
    }
}
