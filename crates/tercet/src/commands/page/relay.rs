//! Passes the page's requests on to a node, with the access of this program. The page chooses the node, and
//! asks the next one when it fails.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderValue, Method, Request, header};
use axum::response::Response;
use serde::de::IgnoredAny;
use tercet_client::{Access, Channel};
use tercet_server::Right;
use tonic::codegen::Service as _;

/// How long a node may take to accept a connection, or to answer a ping.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The connections to nodes, by their addresses.
#[derive(Clone, Debug, Default)]
pub(super) struct Relay(Arc<Mutex<BTreeMap<String, Channel>>>);

/// Returns the right that the page needs for a request, or `None` if it never makes that request.
pub(super) fn right_for(method: &Method, path: &str) -> Option<Right> {
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    Some(match (method.as_str(), &parts[..]) {
        (
            "GET" | "HEAD",
            ["metrics"] | ["v1", "status" | "explain" | "permissions" | "clients"],
        )
        | ("GET" | "HEAD", ["v1", "streams" | "topics" | "groups" | "queues", ..]) => Right::Read,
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
    /// Sends a request for `target`, a path with its query. The browser's cookies, password and origin stay here.
    pub(super) async fn send(
        &self,
        (address, access): (&str, Option<&Access>),
        (method, target): (Method, &str),
        headers: &HeaderMap,
        body: Bytes,
    ) -> anyhow::Result<Response> {
        let mut channel = self.channel(address, access).map_err(anyhow::Error::msg)?;
        let mut request = Request::builder().method(method).uri(target);
        for name in ["content-type", "idempotency-key", "sec-fetch-mode"] {
            request =
                headers.get(name).into_iter().fold(request, |it, value| it.header(name, value));
        }
        let request = request.body(tonic::body::Body::new(Body::from(body)))?;
        poll_fn(|task| channel.poll_ready(task)).await?;
        let mut response = channel.call(request).await?.map(Body::new);
        let headers = response.headers_mut();
        // The browser would ask for a password, which this program does not pass on.
        headers.remove(header::WWW_AUTHENTICATE);
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        *response.version_mut() = axum::http::Version::default();
        Ok(response)
    }

    fn channel(&self, address: &str, access: Option<&Access>) -> Result<Channel, String> {
        let mut channels = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let channel = Channel::new(address, access, |endpoint| {
            endpoint
                .connect_timeout(TIMEOUT)
                .http2_keep_alive_interval(TIMEOUT)
                .keep_alive_timeout(TIMEOUT)
        })?;
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }
}
