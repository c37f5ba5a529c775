//! Passes the page's reads on to a node, with the access of this program. The page chooses the node, and
//! asks the next one when it fails.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderValue, Request, header};
use axum::response::Response;
use tercet_client::{Access, Channel};
use tonic::codegen::Service as _;

/// How long a node may take to accept a connection, or to answer a ping.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The connections to nodes, by their addresses.
#[derive(Clone, Debug, Default)]
pub(super) struct Relay(Arc<Mutex<BTreeMap<String, Channel>>>);

/// Returns whether the page needs this path of a node.
pub(super) fn is_relayed(path: &str) -> bool {
    matches!(path, "/metrics" | "/v1/status" | "/v1/explain" | "/v1/streams")
        || path.starts_with("/v1/streams/")
}

impl Relay {
    /// Sends a GET for `target`, a path with its query. No header of the browser goes with it.
    pub(super) async fn get(
        &self,
        address: &str,
        access: Option<&Access>,
        target: &str,
    ) -> anyhow::Result<Response> {
        let mut channel = self.channel(address, access).map_err(anyhow::Error::msg)?;
        let request = Request::get(target).body(tonic::body::Body::empty())?;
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
