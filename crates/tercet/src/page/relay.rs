//! Passes the page's requests on to a node, with the access of this program. The page chooses the node, and
//! asks the next one when it fails. Behind a balancer, the relay opens connections until one leads to that node.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, HeaderValue, Method, Request, header};
use axum::response::Response;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tercet_client::{Access, Channel};
use tercet_server::Right;
use tonic::codegen::Service as _;

/// How long a node may take to accept a connection, or to answer a ping.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The most connections that are opened in search of one node.
const DIALS_MAX: usize = 16;
/// How many of them may fail. Each may have led to another node, which hangs.
const FAILURES_MAX: usize = 3;
/// The size of the largest answer that this program reads itself.
pub(super) const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Where a request goes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub(super) address: String,
    /// The node that must answer, if the address may also lead to others.
    pub(super) node: Option<u8>,
}

/// The connections to nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct Relay(Arc<Mutex<BTreeMap<Target, Channel>>>);

/// Returns the right that the page needs for a request, or `None` if it never makes that request.
pub(super) fn right_for(method: &Method, path: &str) -> Option<Right> {
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    Some(match (method.as_str(), &parts[..]) {
        (
            "GET" | "HEAD",
            ["metrics"] | ["v1", "status" | "explain" | "permissions" | "clients"],
        )
        | ("GET" | "HEAD", ["v1", "streams" | "topics" | "groups" | "queues", ..])
        | ("POST", ["v1", "topics", _, "read"]) => Right::Read,
        ("POST", ["v1", "append"] | ["v1", "streams", _, "records"]) => Right::Append,
        ("PUT" | "PATCH" | "DELETE", ["v1", "streams", _])
        | ("POST", ["v1", "streams", _, "compact"] | ["v1", "groups", _, "reset"])
        | ("DELETE", ["v1", "groups", _]) => Right::Operate,
        _ => return None,
    })
}

/// Returns whether an atomic request only appends. It could also trim, move offsets and finish jobs.
pub(super) fn only_appends(body: &[u8]) -> bool {
    let parts = serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(body);
    parts.is_ok_and(|parts| parts.keys().all(|name| name == "appends"))
}

impl Relay {
    /// Sends a request for a path with its query. The browser's cookies, password and origin stay here.
    pub(super) async fn send(
        &self,
        (target, access): (&Target, Option<&Access>),
        (method, path): (Method, &str),
        headers: &HeaderMap,
        body: Bytes,
    ) -> anyhow::Result<Response> {
        let channel = self.channel(target, access).await?;
        let mut request = Request::builder().method(method).uri(path);
        for name in ["content-type", "idempotency-key", "sec-fetch-mode"] {
            request =
                headers.get(name).into_iter().fold(request, |it, value| it.header(name, value));
        }
        let mut response = call(channel, request.body(Body::from(body))?).await?;
        let headers = response.headers_mut();
        // The browser would ask for a password, which this program does not pass on.
        headers.remove(header::WWW_AUTHENTICATE);
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        *response.version_mut() = axum::http::Version::default();
        Ok(response)
    }

    async fn channel(&self, target: &Target, access: Option<&Access>) -> anyhow::Result<Channel> {
        let known = self.channels().get(target).cloned();
        // A channel connects again by itself, and may then lead to another node.
        if let Some(channel) = known
            && target.is_behind(&channel).await.unwrap_or(false)
        {
            return Ok(channel);
        }
        let channel = target.connect(access).await?;
        self.channels().insert(target.clone(), channel.clone());
        Ok(channel)
    }

    fn channels(&self) -> MutexGuard<'_, BTreeMap<Target, Channel>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Target {
    /// Returns a new connection to the node.
    pub(super) async fn connect(&self, access: Option<&Access>) -> anyhow::Result<Channel> {
        let mut failures = 0;
        for _ in 0..DIALS_MAX {
            let channel = Channel::new(&self.address, access, |endpoint| {
                endpoint
                    .connect_timeout(TIMEOUT)
                    .http2_keep_alive_interval(TIMEOUT)
                    .keep_alive_timeout(TIMEOUT)
            });
            let channel = channel.map_err(anyhow::Error::msg)?;
            match self.is_behind(&channel).await {
                Ok(true) => return Ok(channel),
                Ok(false) => {}
                Err(error) if failures == FAILURES_MAX => return Err(error),
                Err(_) => failures += 1,
            }
        }
        anyhow::bail!("{} leads only to other nodes", self.address)
    }

    /// Returns whether a connection leads to the node. A refusal passes, so that the request itself gets it.
    async fn is_behind(&self, channel: &Channel) -> anyhow::Result<bool> {
        #[derive(Deserialize)]
        struct About {
            node: u8,
        }
        let Some(node) = self.node else { return Ok(true) };
        let response =
            call(channel.clone(), Request::get("/v1/about").body(Body::empty())?).await?;
        if response.status().is_client_error() {
            return Ok(true);
        }
        let body = to_bytes(response.into_body(), ANSWER_BYTES_MAX).await?;
        Ok(serde_json::from_slice::<About>(&body).is_ok_and(|about| about.node == node))
    }
}

async fn call(mut channel: Channel, request: Request<Body>) -> anyhow::Result<Response> {
    poll_fn(|task| channel.poll_ready(task)).await?;
    Ok(channel.call(request.map(tonic::body::Body::new)).await?.map(Body::new))
}
