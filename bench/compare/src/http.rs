//! A load of plain HTTP/1.1: each client has a connection of its own.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use crate::load::{Load, Run, Sample, closed_loop};

type Connection = Arc<Mutex<SendRequest<Full<Bytes>>>>;

/// The requests of a load.
pub(crate) struct Posts<B> {
    pub(crate) port: u16,
    pub(crate) path: &'static str,
    pub(crate) content_type: &'static str,
    /// Makes a body from the numbers of the client and of its request.
    pub(crate) body: B,
}

impl<B: Fn(usize, u64) -> Bytes + Clone + Send + 'static> Posts<B> {
    pub(crate) fn run(
        self,
        system: &'static str,
        load: Load,
        run: Run<'_>,
    ) -> anyhow::Result<Sample> {
        let Self { port, path, content_type, body } = self;
        let client = |connection: Connection, number| {
            let body = body.clone();
            move |count| {
                let request = Request::post(path)
                    .header("host", "127.0.0.1")
                    .header("content-type", content_type)
                    .body(Full::new(body(number, count)));
                let connection = Arc::clone(&connection);
                async move { post(&connection, request.expect("it is valid")).await.unwrap_or(false) }
            }
        };
        closed_loop(system, load, run, async || connect(port).await, client)
    }
}

async fn connect(port: u16) -> anyhow::Result<Connection> {
    let stream = TcpStream::connect(("127.0.0.1", port)).await?;
    stream.set_nodelay(true)?;
    let (sender, connection) = handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(Arc::new(Mutex::new(sender)))
}

/// Returns whether a request succeeds.
async fn post(connection: &Connection, request: Request<Full<Bytes>>) -> hyper::Result<bool> {
    let mut sender = connection.lock().await;
    sender.ready().await?;
    let (head, body) = sender.send_request(request).await?.into_parts();
    body.collect().await?;
    Ok(head.status.is_success())
}
