//! One connection to a broker: TCP, TLS, the versions, the login, and then one request at a time.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use bytes::{Buf as _, Bytes};
use rustls::{AlertDescription, CertificateError};
use tercet_kafka::{Reader, Writer};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;

use super::requests::{self, Call, Request};
use super::{Cause, sasl};
use crate::properties::Properties;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The time for a response, apart from a fetch's wait. Kafka's clients have the same.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Each of so many bytes that arrive extend that time by a second.
const BYTES_PER_SECOND_MIN: usize = 16 << 10;

/// The memory that a response gets before it has arrived. From then on, it doubles when it is full.
const FIRST_BYTES: usize = 64 << 10;

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

pub(super) struct Connection {
    stream: Box<dyn Stream>,
    client_id: String,
    correlation_id: i32,
    /// The versions that the broker has, by API key. It is `None` until they are known.
    versions: Option<BTreeMap<i16, RangeInclusive<i16>>>,
    /// When a new connection must take over, because the login will end (KIP-368).
    expiry: Option<Instant>,
}

impl Connection {
    pub(super) async fn open(
        properties: &Properties,
        address: &str,
        is_advertised: bool,
    ) -> Result<Self, Cause> {
        let begun = Instant::now();
        let tcp = timeout_at(begun + CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        let tcp = tcp.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(|error| {
            let advice = if is_advertised {
                "the cluster advertises this address, so check that the broker runs, and that its \
                 advertised.listeners can be reached from this machine"
            } else {
                "check that it runs, and check bootstrap.servers"
            };
            Cause::Network(format!("cannot be reached ({error}): {advice}"))
        })?;
        tcp.set_nodelay(true).map_err(|error| broken(&error))?;
        let stream: Box<dyn Stream> = match &properties.tls {
            Some(config) => {
                let name = tercet_client::host_name(address).map_err(|_| {
                    Cause::Security("has a name that no certificate can have: use another".into())
                })?;
                let handshake = TlsConnector::from(Arc::clone(config)).connect(name, tcp);
                Box::new(until(begun + RESPONSE_TIMEOUT, handshake).await?)
            }
            None => Box::new(tcp),
        };
        let client_id = properties.client_id.clone();
        let mut this = Self { stream, client_id, correlation_id: 0, versions: None, expiry: None };
        this.versions = Some(this.ask(&requests::api_versions()).await?);
        if let Some(login) = &properties.login {
            let lifetime = sasl::log_in(&mut this, login).await?;
            this.expiry = lifetime.and_then(|lifetime| begun.checked_add(lifetime / 5 * 4));
        }
        Ok(this)
    }

    pub(super) fn has_expired(&self) -> bool {
        self.expiry.is_some_and(|expiry| expiry <= Instant::now())
    }

    pub(super) async fn ask<T>(&mut self, request: &Request<'_, T>) -> Result<T, Cause> {
        request.read(self.send(&request.call).await?)
    }

    /// Sends a request in the highest common version, and returns the body of its response.
    pub(super) async fn send(&mut self, call: &Call<'_>) -> Result<Reader, Cause> {
        let api = &call.api;
        let theirs = self.versions.as_ref().map_or(Some(&api.versions), |all| all.get(&api.key));
        let version = theirs.and_then(|theirs| api.versions.clone().rfind(|v| theirs.contains(v)));
        let version = version.ok_or(Cause::Unsupported(api.name))?;
        self.correlation_id = self.correlation_id.checked_add(1).unwrap_or(0);
        let is_flexible = version >= api.first_flexible;
        let mut w =
            Writer::request(api.key, version, is_flexible, self.correlation_id, &self.client_id);
        (call.put)(&mut w);
        w.tags();

        let deadline = Instant::now() + RESPONSE_TIMEOUT + call.wait.unwrap_or_default();
        until(deadline, self.stream.write_all(&w.finish().concat())).await?;
        until(deadline, self.stream.flush()).await?;
        let mut frame = self.receive(call, deadline).await?;
        let is_ours = frame.try_get_i32() == Ok(self.correlation_id);
        let mut r = api.reader(frame, version);
        r.tags().filter(|()| is_ours).map(|()| r).ok_or(Cause::Malformed(api.name))
    }

    async fn receive(&mut self, call: &Call<'_>, deadline: Instant) -> Result<Bytes, Cause> {
        let Call { bytes_max, api: requests::Api { name: request, .. }, .. } = *call;
        let size = until(deadline, self.stream.read_i32()).await?;
        let is_first = self.versions.is_none();
        let bytes = match (size.to_be_bytes(), usize::try_from(size)) {
            // This is the beginning of an alert of TLS.
            ([0x15, 3, ..], _) if is_first => {
                return Err(Cause::Security(
                    "speaks TLS: set security.protocol to SSL or SASL_SSL".into(),
                ));
            }
            (_, Ok(bytes)) if bytes <= bytes_max => bytes,
            (_, Ok(bytes)) if !is_first => {
                return Err(Cause::TooLarge { request, bytes, bytes_max });
            }
            _ => return Err(Cause::Malformed(request)),
        };
        let mut frame = Vec::new();
        while frame.len() < bytes {
            let missing = bytes - frame.len();
            if frame.len() == frame.capacity() {
                frame.reserve_exact(missing.min(frame.len().max(FIRST_BYTES)));
            }
            let earned = Duration::from_secs((frame.len() / BYTES_PER_SECOND_MIN) as u64);
            // A link that dies in a large response must not use up all that time.
            let deadline = (deadline + earned).min(Instant::now() + RESPONSE_TIMEOUT);
            let mut rest = (&mut self.stream).take(missing as u64);
            if until(deadline, rest.read_buf(&mut frame)).await? == 0 {
                return Err(Cause::Closed);
            }
        }
        Ok(frame.into())
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}

/// Says why a broker may have closed the very first connection.
pub(super) fn mismatch(properties: &Properties) -> Cause {
    let guess = match (properties.tls.is_some(), properties.login.is_some()) {
        (false, false) => "its listener may need SASL or TLS",
        (false, true) => "its listener may need TLS",
        (true, false) => "its listener may have no TLS, or need SASL or a client certificate",
        (true, true) => "its listener may have no TLS, or need a client certificate",
    };
    let protocol = properties.protocol();
    Cause::Security(format!(
        "has closed the connection: {guess}, so check the port and security.protocol, which is \
         {protocol}"
    ))
}

async fn until<T>(
    deadline: Instant,
    action: impl Future<Output = io::Result<T>>,
) -> Result<T, Cause> {
    let late = |_| Cause::Network("does not answer in time: check its load and the network".into());
    timeout_at(deadline, action).await.map_err(late)?.map_err(|error| broken(&error))
}

fn broken(error: &io::Error) -> Cause {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    match tercet_client::tls_error(error) {
        Some(error) => Cause::Security(tls_advice(error)),
        None if [BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof]
            .contains(&error.kind()) =>
        {
            Cause::Closed
        }
        None => Cause::Network(format!("was cut off ({error}): check the network")),
    }
}

/// Says in terms of the properties why TLS has failed.
#[allow(clippy::wildcard_enum_match_arm, reason = "the other errors need no property")]
fn tls_advice(error: &rustls::Error) -> String {
    use AlertDescription as Alert;
    use rustls::Error::{AlertReceived, InvalidCertificate, InvalidMessage};
    match error {
        InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "has a certificate of an unknown authority: name that one's PEM file as ssl.ca.location. For a \
             certificate of version 1, name the authority that has signed it directly"
        }
        InvalidCertificate(CertificateError::NotValidForName) => {
            "has a certificate whose common name is not this host: use that name, or set \
             ssl.endpoint.identification.algorithm=none"
        }
        InvalidCertificate(CertificateError::NotValidForNameContext { .. }) => {
            "has a certificate whose subjectAltName lacks this host: use a name that it has, or set \
             ssl.endpoint.identification.algorithm=none"
        }
        InvalidMessage(_) => "does not speak TLS: check the port and security.protocol",
        AlertReceived(
            Alert::BadCertificate
            | Alert::CertificateRequired
            | Alert::CertificateUnknown
            | Alert::CertificateExpired
            | Alert::UnknownCA,
        ) => {
            "needs a valid client certificate of an authority that it trusts: set \
             ssl.certificate.location and ssl.key.location"
        }
        _ => return format!("is not used, because {}", tercet_client::tls_advice(error)),
    }
    .to_owned()
}
