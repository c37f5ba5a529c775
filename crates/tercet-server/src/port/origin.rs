//! Protects the client port from foreign web pages.
//!
//! A browser sends the requests of any page to every address that its machine can reach, including
//! this node. It says under which name it reached the node (`Host`), and which page makes the
//! request (`Origin`, `Sec-Fetch-Site`). Other programs send no origin. They only have to use a
//! name that the node has.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};

use crate::command::invalid;
use crate::config::ServerConfig;
use crate::http::path::{GROUPS, QUEUES, STREAMS};
use crate::net::Problem;
use crate::service::NodeHandle;

/// The web pages that may use a node, and the names of the node.
#[derive(Debug, Default)]
pub(crate) struct Origins {
    /// The origins of pages that are allowed in addition to the nodes' own, such as
    /// `https://app.example`.
    allowed: Vec<String>,
    /// The names of the node in addition to `localhost` and all IP addresses.
    names: Vec<String>,
}

impl Origins {
    pub(crate) fn new(config: &ServerConfig) -> Self {
        let mut addresses: Vec<&str> =
            config.members.values().chain(&config.advertise).map(String::as_str).collect();
        for origin in &config.origins {
            if let Some((_scheme, address)) = origin.split_once("://") {
                addresses.push(address);
            }
        }
        let authorities = addresses.iter().filter_map(|address| address.parse::<Authority>().ok());
        let names = authorities.map(|authority| authority.host().to_owned()).collect();
        Self { allowed: config.origins.clone(), names }
    }

    /// Returns whether the node has this name. Refusing other names prevents DNS rebinding: an
    /// attacker lets their own domain point to this machine, so that the browser takes the node for
    /// a part of their site.
    fn has_name(&self, host: &str) -> bool {
        let address = host.trim_start_matches('[').trim_end_matches(']');
        address.parse::<IpAddr>().is_ok()
            || host.eq_ignore_ascii_case("localhost")
            || self.names.iter().any(|name| name.eq_ignore_ascii_case(host))
    }
}

/// Passes a request on if no page makes it or an allowed one does, and refuses it otherwise. The
/// answer to an allowed page of another origin gets CORS headers.
pub(super) async fn check<F: Future<Output = Response>>(
    node: &NodeHandle,
    origins: &Origins,
    request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    let (head, body) = request.into_parts();
    let origin = match origin_of(node, origins, &head).await {
        Ok(origin) => origin,
        Err(why) => return refuse(&head.headers, why),
    };
    let is_preflight = head.method == Method::OPTIONS
        && head.headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
    let Some(origin) = origin else {
        return next(Request::from_parts(head, body)).await;
    };
    // Only streams, groups and queues have routes with further methods.
    let is_named = [STREAMS, GROUPS, QUEUES].iter().any(|start| head.uri.path().starts_with(start));
    let methods = if is_named { "GET, POST, PUT, PATCH, DELETE" } else { "GET, POST" };
    let mut response = if is_preflight {
        StatusCode::NO_CONTENT.into_response()
    } else {
        next(Request::from_parts(head, body)).await
    };
    add_cors_headers(response.headers_mut(), origin, methods);
    response
}

/// Lets the browser show an answer to a page of this origin.
fn add_cors_headers(headers: &mut HeaderMap, origin: HeaderValue, methods: &'static str) {
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static(methods));
    // The star does not stand for `authorization`.
    headers
        .insert(header::ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static("*, authorization"));
    headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
    headers.append(header::VARY, HeaderValue::from_static("Origin"));
}

/// Refuses the requests of foreign web pages, for a service on this machine that is not a node. It
/// has no name but `localhost` and its IP addresses, and no pages but its own.
#[cfg(feature = "page")]
async fn own_pages_only(request: Request, next: axum::middleware::Next) -> Response {
    let (head, body) = request.into_parts();
    let why = match caller_of(&Origins::default(), &head) {
        RequestOrigin::Known => return next.run(Request::from_parts(head, body)).await,
        RequestOrigin::UsesForeignName(called) => format!("nothing here has the name {called}"),
        RequestOrigin::OtherSite => "a page of another site may lead here, but no more".to_owned(),
        RequestOrigin::Page(origin) => format!("a page of {origin} may not use this service"),
    };
    refuse(&head.headers, why)
}

/// The sender of a request, as far as the request shows it.
enum RequestOrigin<'a> {
    /// No page, or a page of the same address.
    Known,
    /// A caller that reached this machine under a name that it does not have.
    UsesForeignName(&'a str),
    /// A page of another site that shows no origin.
    OtherSite,
    /// A page of this other origin.
    Page(&'a str),
}

fn caller_of<'a>(origins: &Origins, head: &'a Parts) -> RequestOrigin<'a> {
    let text = |name| head.headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    let called = head.uri.authority().map(Authority::as_str).or_else(|| text(header::HOST));
    if let Some(called) = called
        && !called.parse().is_ok_and(|called: Authority| origins.has_name(called.host()))
    {
        return RequestOrigin::UsesForeignName(called);
    }
    match text(header::ORIGIN) {
        None if is_of_another_site(head) => RequestOrigin::OtherSite,
        None => RequestOrigin::Known,
        Some(origin) if host_of(origin).is_some_and(|page| Some(page) == called) => {
            RequestOrigin::Known
        }
        Some(origin) => RequestOrigin::Page(origin),
    }
}

/// Returns the origin of the page that makes the request, if it needs CORS headers. Returns `None`
/// if no page makes the request, or a page of this node.
///
/// # Errors
/// Returns the reason if the request must be refused.
async fn origin_of(
    node: &NodeHandle,
    origins: &Origins,
    head: &Parts,
) -> Result<Option<HeaderValue>, String> {
    let origin = match caller_of(origins, head) {
        RequestOrigin::Known => return Ok(None),
        RequestOrigin::UsesForeignName(called) => {
            return Err(format!(
                "this node has no name {called}. If it should have, {}",
                advice(&format!("http://{called}"))
            ));
        }
        RequestOrigin::OtherSite => {
            return Err("a page of another site may lead here, but not use this node".to_owned());
        }
        RequestOrigin::Page(origin) => origin,
    };
    if origins.allowed.iter().any(|allowed| allowed == origin) || is_member(node, origin).await {
        return Ok(head.headers.get(header::ORIGIN).cloned());
    }
    if !origin.contains("://") {
        return Err("a page without an origin, such as a file, may not use this node".to_owned());
    }
    Err(format!("a page of {origin} may not use this node. If it should, {}", advice(origin)))
}

fn advice(origin: &str) -> String {
    format!("its configuration needs, under [api]: origins = [\"{origin}\"]")
}

/// Returns whether a page of another site makes this request. Following a link to this node is
/// allowed.
fn is_of_another_site(head: &Parts) -> bool {
    let is = |name, value| head.headers.get(name).is_some_and(|given| given == value);
    let opens_a_page = head.method == Method::GET
        && is("sec-fetch-mode", "navigate")
        && is("sec-fetch-dest", "document");
    is("sec-fetch-site", "cross-site") && !opens_a_page
}

/// Returns the host and the port of an origin.
fn host_of(origin: &str) -> Option<&str> {
    origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"))
}

/// Returns whether a page comes from another node of the cluster.
async fn is_member(node: &NodeHandle, origin: &str) -> bool {
    let Some(address) = host_of(origin) else { return false };
    let address = address.replacen("localhost:", "127.0.0.1:", 1);
    let status = node.status().await;
    status.is_ok_and(|status| status.peers.iter().any(|peer| peer.client_address == address))
}

/// Refuses a request, in the protocol of the request.
fn refuse(headers: &HeaderMap, why: String) -> Response {
    Problem::with_status(invalid(why), StatusCode::FORBIDDEN).for_request(headers)
}

/// Returns the service of a program on this machine that shows the page without being a node: the
/// files of the page, and the requests in `api`. Pages of other origins are refused.
#[cfg(feature = "page")]
pub fn page_service(api: axum::Router) -> axum::Router {
    // The page first asks for a cluster. Without one it gets an empty stream, because a browser
    // reports a 404 as an error.
    let rest = |uri: axum::http::Uri| async move {
        if uri.path() == "/v1/watch" {
            "".into_response()
        } else {
            crate::http::web_ui::file(uri).await
        }
    };
    api.fallback(rest).layer(axum::middleware::from_fn(own_pages_only))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::sync::{mpsc, watch};

    use super::*;
    use crate::command::NodeProgress;
    use crate::config::Limits;
    use crate::for_fuzzing::answer;

    /// Starts the client port of a node whose peer has the client address `127.0.0.1:7102`. Returns
    /// its address.
    async fn serve() -> String {
        let members = [(1, "n1.example:7201")];
        let mut config = ServerConfig::new(1, members, "/", ([127, 0, 0, 1], 7101));
        config.origins = vec!["https://app.example".to_owned()];
        let (commands, mut inbox) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Some(command) = inbox.recv().await {
                answer(command);
            }
        });
        let (progress, seen) =
            watch::channel(NodeProgress { next_seq: 4, ..NodeProgress::default() });
        let node = NodeHandle::of_stand_in(commands, seen);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let _progress = progress;
            let runtimes = [tokio::runtime::Handle::current()];
            let served = crate::port::serve(
                listener,
                None,
                crate::service::Context::new(node, Limits::default()),
                Origins::new(&config),
                10,
                &runtimes,
                std::future::pending(),
            );
            served.await
        });
        address
    }

    /// Sends a request and returns the whole answer in lower case.
    async fn ask(address: &str, first_line: &str, headers: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let headers = headers.replace("; ", "\r\n");
        let body = if first_line.starts_with("GET") { " " } else { "1" };
        let request = format!(
            "{first_line} HTTP/1.1\r\n{headers}\r\nconnection: close\r\ncontent-length: 1\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();
        String::from_utf8_lossy(&answer).to_lowercase()
    }

    #[tokio::test]
    async fn pages_of_others_are_refused() {
        const READ: &str = "GET /v1/records";
        const SUBMIT: &str = "POST /v1/records";
        const GRPC: &str = "POST /tercet.v1.Log/Submit";
        const AT: &str = "host: 127.0.0.1:7101";
        let address = serve().await;
        let refused = "http/1.1 403";
        let line = |origin: &str| format!(r#"origins = [\"{origin}\"]"#);
        let cross = "sec-fetch-site: cross-site; sec-fetch-mode";
        for (request, headers, expected) in [
            // Programs can use every name of the node.
            (SUBMIT, AT, "first_seq"),
            (READ, "host: localhost:7101", "next_seq"),
            (READ, "host: [::1]:7101", "next_seq"),
            (READ, "host: N1.example:7101", "next_seq"),
            (READ, "host: app.example", "next_seq"),
            // DNS rebinding: a foreign name points to this machine.
            (READ, "host: evil.example:7101", refused),
            (READ, "host: evil.example:7101", &line("http://evil.example:7101")),
            (SUBMIT, "host: evil.example:7101; origin: http://evil.example:7101", refused),
            (GRPC, "host: evil.example; content-type: application/grpc", "grpc-status: 3"),
            // Pages of this node and of the other nodes.
            (SUBMIT, &format!("{AT}; origin: http://127.0.0.1:7101"), "first_seq"),
            (SUBMIT, &format!("{AT}; origin: http://localhost:7102"), "first_seq"),
            (
                SUBMIT,
                &format!("{AT}; origin: http://127.0.0.1:7102"),
                "access-control-allow-origin: http://127.0.0.1:7102",
            ),
            // Foreign pages, over every protocol.
            (SUBMIT, &format!("{AT}; origin: https://evil.example"), refused),
            (SUBMIT, &format!("{AT}; origin: https://evil.example"), &line("https://evil.example")),
            (SUBMIT, &format!("{AT}; origin: http://127.0.0.1:8000"), refused),
            (SUBMIT, &format!("{AT}; origin: null"), refused),
            (READ, &format!("{AT}; origin: http://evil.example"), refused),
            (
                READ,
                &format!("{AT}; origin: http://evil.example; accept: text/event-stream"),
                refused,
            ),
            (
                "POST /RPC2",
                &format!("{AT}; origin: http://evil.example; content-type: text/xml"),
                refused,
            ),
            (
                GRPC,
                &format!("{AT}; origin: http://evil.example; content-type: application/grpc-web"),
                "grpc-status: 3",
            ),
            (
                "OPTIONS /v1/records",
                &format!("{AT}; origin: http://evil.example; access-control-request-method: POST"),
                refused,
            ),
            // An application that the configuration allows.
            (
                SUBMIT,
                &format!("{AT}; origin: https://app.example; {cross}: cors"),
                "access-control-allow-origin: https://app.example",
            ),
            (
                "OPTIONS /v1/records",
                &format!("{AT}; origin: https://app.example; access-control-request-method: POST"),
                "http/1.1 204",
            ),
            // A link may open a page, but an image, a frame or a form may not use the node.
            (
                "GET /",
                &format!("{AT}; {cross}: navigate; sec-fetch-dest: document"),
                "<title>tercet",
            ),
            ("GET /", &format!("{AT}; {cross}: navigate; sec-fetch-dest: iframe"), refused),
            (READ, &format!("{AT}; {cross}: no-cors; sec-fetch-dest: image"), refused),
            (SUBMIT, &format!("{AT}; {cross}: navigate; sec-fetch-dest: document"), refused),
        ] {
            let answer = ask(&address, request, headers).await;
            assert!(answer.contains(expected), "{request}, {headers}: {answer}");
        }
    }
}
