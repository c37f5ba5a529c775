//! The access to a cluster with a secret: TLS to its nodes only, and a token that names the client.
//!
//! `tercet token` prints both with the addresses of the nodes as one string, a [`ClusterUrl`]. No
//! certificate has to be copied: the nodes show that of their own authority, and the client knows its
//! fingerprint.
//!
//! A cluster with a PKI of its own takes a client's certificate instead.

use std::error::Error;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::task::{Context, Poll};

use hyper_util::rt::TokioIo;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, OtherError, RootCertStore,
    SignatureScheme,
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::body::Body;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderName, HeaderValue, Request, Uri};
use tonic::transport::{self, Endpoint};
use tower::{Service, service_fn};

use crate::connection;
use crate::pki::{Pki, host_name, tls_advice, tls_error};

/// How a [`ClusterUrl`] begins.
const SCHEME: &str = "tercet://";

/// The addresses of a cluster with a secret, and the access to it, as one string:
/// `tercet://TOKEN@HOST:PORT,HOST:PORT/FINGERPRINT`. Anyone who has it can do what the token allows.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterUrl {
    /// The client addresses of the nodes, each as `host:port`.
    pub addresses: Vec<String>,
    /// The token, which says who the client is and what it may do.
    pub token: String,
    /// The [`fingerprint`] of the cluster's certificate authority.
    pub authority: String,
}

impl ClusterUrl {
    /// Returns the access to the nodes.
    pub fn access(&self) -> Access {
        Access::Token { token: self.token.clone(), authority: self.authority.clone() }
    }
}

impl fmt::Debug for ClusterUrl {
    /// Logs and error messages must not contain the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterUrl").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

impl fmt::Display for ClusterUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { token, authority, .. } = self;
        write!(f, "{SCHEME}{token}@{}/{authority}", self.addresses.join(","))
    }
}

impl FromStr for ClusterUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // The sentence must not repeat the text, which may have a token in it.
        let bad = || format!("it is not what `tercet token` prints, which begins with {SCHEME}");
        let rest = text.trim().strip_prefix(SCHEME).ok_or_else(bad)?;
        let (token, rest) = rest.split_once('@').ok_or_else(bad)?;
        let (addresses, authority) = rest.split_once('/').ok_or_else(bad)?;
        let addresses: Vec<String> = addresses.split(',').map(str::to_owned).collect();
        let is_whole = authority.len() == 32
            && HeaderValue::from_str(token).is_ok()
            && addresses.iter().all(|address| address.contains(':'));
        let (token, authority) = (token.to_owned(), authority.to_owned());
        is_whole.then_some(Self { addresses, token, authority }).ok_or_else(bad)
    }
}

/// Returns the addresses in a URL, and the access to them. The URL of a cluster without a secret is
/// `tercet://HOST:PORT,HOST:PORT`; that of one with a secret is a [`ClusterUrl`].
///
/// # Errors
/// Returns a sentence if the text is neither.
pub fn parse_url(text: &str) -> Result<(Vec<String>, Option<Access>), String> {
    let has_port =
        |address: &str| address.rsplit_once(':').is_some_and(|it| it.1.parse::<u16>().is_ok());
    match text.trim().strip_prefix(SCHEME) {
        Some(list) if !list.contains(['@', '/']) && list.split(',').all(has_port) => {
            Ok((list.split(',').map(str::to_owned).collect(), None))
        }
        Some(_) | None => {
            text.parse().map(|url: ClusterUrl| (url.addresses.clone(), Some(url.access())))
        }
    }
}

/// The way in which a client proves who it is, and recognises the nodes of its cluster.
#[derive(Clone, PartialEq, Eq)]
pub enum Access {
    /// The cluster has a secret.
    Token {
        /// See [`ClusterUrl::token`].
        token: String,
        /// See [`ClusterUrl::authority`].
        authority: String,
    },
    /// The cluster has a PKI of its own, which has issued this certificate.
    Certificate(Pki),
    /// The cluster is a lab without TLS, and has this secret (`TERCET_LAB_TOKEN`).
    Lab(String),
}

impl fmt::Debug for Access {
    /// Logs and error messages must not contain the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").finish_non_exhaustive()
    }
}

/// Returns the fingerprint of a certificate: the first half of its SHA-256 digest, in hexadecimal
/// digits.
pub fn fingerprint(certificate: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, certificate);
    tercet_text::show_hex(&digest.as_ref()[..16])
}

/// Returns the name that all nodes of a cluster have in their certificates. A client asks for it
/// rather than for an address, so that it can reach a node through a tunnel, too.
pub fn any_node(authority: &str) -> String {
    format!("node.{authority}.tercet")
}

/// The algorithms of TLS, for clients and nodes.
pub fn tls_provider() -> Arc<CryptoProvider> {
    #[expect(
        deprecated,
        reason = "ring has no post-quantum key exchange: docs/operate/security.md says so"
    )]
    Arc::new(rustls::crypto::ring::default_provider())
}

/// A connection to a node, for the clients in [`v1`](crate::v1). It is opened when it is first used,
/// and again after it has failed. Clones share it.
#[derive(Clone, Debug)]
pub struct Channel {
    inner: transport::Channel,
    /// The header that every request has.
    credential: Option<(HeaderName, HeaderValue)>,
}

impl Channel {
    /// Creates a channel to the node with this client address (`host:port`). `set` changes the
    /// options of its connection.
    ///
    /// # Errors
    /// Returns a sentence if that is no address.
    ///
    /// # Panics
    /// Panics outside of a Tokio runtime.
    pub fn new(
        address: &str,
        access: Option<&Access>,
        set: impl FnOnce(Endpoint) -> Endpoint,
    ) -> Result<Self, String> {
        Self::open(address, access, Box::new(set))
    }

    /// Is not generic, so that HTTP/2 and TLS are compiled here, and not again for each caller.
    fn open(
        address: &str,
        access: Option<&Access>,
        set: Box<dyn FnOnce(Endpoint) -> Endpoint + '_>,
    ) -> Result<Self, String> {
        let bad = |error: &dyn fmt::Display| format!("{address} is no address: {error}");
        let endpoint =
            Endpoint::from_shared(format!("http://{address}")).map_err(|error| bad(&error))?;
        let endpoint = set(endpoint.clone().user_agent(program_name()).unwrap_or(endpoint));
        let credential = access.map_or(Ok(None), Access::header)?;
        let Some(door) = Door::new(access, address)? else {
            return Ok(Self { inner: connection::connect_lazy(&endpoint), credential });
        };
        let origin: Uri = format!("https://{address}").parse().map_err(|error| bad(&error))?;
        let address: Arc<str> = address.into();
        let connect = service_fn(move |_: Uri| {
            let (address, door) = (Arc::clone(&address), door.clone());
            async move { door.connect(&address).await.map(TokioIo::new) }
        });
        let inner =
            connection::tuned(&endpoint.origin(origin)).connect_with_connector_lazy(connect);
        Ok(Self { inner, credential })
    }
}

/// Returns the name by which `tercet clients` and the logs of the nodes show this program.
fn program_name() -> String {
    let path = std::env::args_os().next().map(std::path::PathBuf::from).unwrap_or_default();
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

impl Service<Request<Body>> for Channel {
    type Response = <transport::Channel as Service<Request<Body>>>::Response;
    type Error = <transport::Channel as Service<Request<Body>>>::Error;
    type Future = <transport::Channel as Service<Request<Body>>>::Future;

    fn poll_ready(&mut self, task: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(task)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some((name, value)) = &self.credential {
            request.headers_mut().insert(name, value.clone());
        }
        self.inner.call(request)
    }
}

/// The reason why a client does not use a node: it is not one of the cluster.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NotOfCluster(String);

/// The settings for a connection with TLS.
#[derive(Clone)]
struct Door {
    tls: TlsConnector,
    /// The name that the certificate of the node must have.
    name: ServerName<'static>,
    /// The fingerprint of the secret; `None` for a cluster with its own PKI.
    authority: Option<String>,
}

impl Door {
    /// Returns `None` for a cluster without TLS.
    fn new(access: Option<&Access>, address: &str) -> Result<Option<Self>, String> {
        let (mut config, name, authority) = match access {
            None | Some(Access::Lab(_)) => return Ok(None),
            Some(Access::Token { authority, .. }) => {
                (pinned(authority), any_node(authority), Some(authority.clone()))
            }
            Some(Access::Certificate(pki)) => (pki.client_config()?, address.to_owned(), None),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Some(Self { tls: Arc::new(config).into(), name: host_name(&name)?, authority }))
    }

    async fn connect(
        &self,
        address: &str,
    ) -> Result<TlsStream<TcpStream>, Box<dyn Error + Send + Sync>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        self.tls.connect(self.name.clone(), stream).await.map_err(|error| {
            let why = match (tls_error(&error), &self.authority) {
                (Some(rustls::Error::InvalidCertificate(_)), Some(authority)) => format!(
                    "{address} has another secret than this access is for, which has the fingerprint \
                     {authority}: make a new one with `tercet token`. If only this node differs, give it \
                     the file of the others"
                ),
                (Some(rustls::Error::InvalidMessage(_)), Some(_)) => format!(
                    "{address} answers without TLS: a cluster without a secret needs no token, so \
                     unset TERCET_URL"
                ),
                (Some(error), _) => format!("{address} is not used, because {}", tls_advice(error)),
                (None, _) => return error.into(),
            };
            NotOfCluster(why).into()
        })
    }
}

impl Access {
    /// Returns the header that proves who the client is, if requests need one.
    fn header(&self) -> Result<Option<(HeaderName, HeaderValue)>, String> {
        let (name, text) = match self {
            Self::Token { token, .. } => (AUTHORIZATION, format!("Bearer {token}")),
            Self::Lab(secret) => (HeaderName::from_static("lab-token"), secret.clone()),
            Self::Certificate(_) => return Ok(None),
        };
        // People choose the lab's secret, so it need not be ASCII.
        let mut value = HeaderValue::from_bytes(text.as_bytes())
            .map_err(|_| "the token has characters that no token has".to_owned())?;
        value.set_sensitive(true);
        Ok(Some((name, value)))
    }
}

/// Returns how to connect to the nodes of the authority with this fingerprint, and to nobody else.
fn pinned(authority: &str) -> ClientConfig {
    let verifier = PinnedAuthority { authority: authority.to_owned(), provider: tls_provider() };
    ClientConfig::builder_with_provider(tls_provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("the provider knows TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth()
}

/// Accepts the nodes whose certificate is of the authority with this fingerprint. They send the
/// certificate of the authority along with their own.
#[derive(Debug)]
struct PinnedAuthority {
    authority: String,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for PinnedAuthority {
    fn verify_server_cert(
        &self,
        node: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let authority = others.iter().find(|other| fingerprint(other) == self.authority);
        let authority = authority.ok_or(CertificateError::UnknownIssuer)?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone().into_owned())?;
        WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::clone(&self.provider))
            .build()
            .map_err(|error| CertificateError::Other(OtherError(Arc::new(error))))?
            .verify_server_cert(node, &[], name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lab_secret_may_have_any_letters() {
        let (_, value) = Access::Lab("Übungsgruppe".to_owned()).header().unwrap().unwrap();
        assert_eq!(value.as_bytes(), "Übungsgruppe".as_bytes());
    }

    #[test]
    fn a_url_is_one_string() {
        let text =
            "tercet://a.b-c_d.e@10.0.0.1:7101,log2.example:7101/171e96a6f9886c36d9cde4fab58ab802";
        let url: ClusterUrl = text.parse().unwrap();
        assert_eq!(url.addresses, ["10.0.0.1:7101", "log2.example:7101"]);
        assert_eq!(url.token, "a.b-c_d.e");
        assert_eq!(url.to_string(), text);
        assert!(
            !format!("{url:?} {:?}", url.access()).contains("a.b-c_d.e"),
            "a log shows no token"
        );
        for cut in [0, 5, 12, 30, text.len() - 1] {
            let error = text[..cut].parse::<ClusterUrl>().unwrap_err();
            assert!(error.contains("`tercet token`") && !error.contains("a.b-c_d"), "{error}");
        }
    }
}
