//! The key of a page that acts with this program's access to a cluster. All users of a machine can reach its port.
//!
//! The key is the first part of each path, and the page's own requests are relative to it. A cookie would not
//! do, because a browser sends it to every port of the machine.

use std::io::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Redirect, Response};
use tercet_client::fingerprint;
use tercet_server::Secret;
use tonic::codegen::Service as _;

use crate::output::note;

/// How long a browser may take to start.
const BROWSER_START: Duration = Duration::from_mins(1);

#[derive(Clone)]
pub(super) struct Key(String);

impl Key {
    pub(super) fn random() -> Self {
        Self(Secret::random().expose().to_owned())
    }

    /// Returns the address of the page.
    pub(super) fn address(&self, port: SocketAddr) -> String {
        format!("http://{port}/{}/", self.0)
    }

    /// Returns a service that passes on only the requests with this key.
    pub(super) fn guard(self, service: Router) -> Router {
        Router::new().fallback(move |request| self.clone().pass_on(request, service.clone()))
    }

    async fn pass_on(self, mut request: Request, mut service: Router) -> Response {
        let target = request.uri().path_and_query().map_or("", |target| target.as_str());
        let target = target.strip_prefix('/').unwrap_or(target);
        let (given, rest) = target.split_at(target.find('/').unwrap_or(target.len()));
        // The time of this comparison says nothing about the key.
        if fingerprint(given.as_bytes()) != fingerprint(self.0.as_bytes()) {
            let why = "this page needs its key: open the address that its command has printed\n";
            return (StatusCode::FORBIDDEN, why).into_response();
        }
        let Ok(uri) = rest.parse() else {
            return Redirect::temporary(&format!("/{}/", self.0)).into_response();
        };
        *request.uri_mut() = uri;
        let Ok(response) = service.call(request).await;
        response
    }
}

/// Opens an address with a key. It goes through a private file, because all users can read a command line.
pub(super) fn open_browser(address: &str) {
    let write = || -> std::io::Result<_> {
        let mut file =
            tempfile::Builder::new().prefix("tercet-page-").suffix(".html").tempfile()?;
        write!(file, r#"<meta http-equiv="refresh" content="0; url={address}">"#)?;
        open::that_detached(file.path())?;
        Ok(file)
    };
    match write() {
        Ok(file) => drop(std::thread::spawn(move || {
            std::thread::sleep(BROWSER_START);
            drop(file);
        })),
        Err(error) => note(&format!("no browser can be opened ({error}): open {address} yourself")),
    }
}
