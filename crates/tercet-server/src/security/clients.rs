//! TLS on the client port, and the proofs by which clients say who they are.
//!
//! A node has a certificate from each of the cluster's secrets, and perhaps one from a user's own
//! PKI. A client's *proof* is its token or certificate, and `ClientTrust::owner` says whose it is.

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use axum::http::Uri;
use rustls::ServerConfig as TlsConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{Acceptor, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use tercet_client::{Pki, tls_provider};
use tercet_streams::ClientName;
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::certificate::{verifier, verify};
use super::secret::fingerprint_in;
use super::token::{MAKE_ONE, Tokens};
use super::{Grant, Principal, Right, since_1970};
use crate::config::{KafkaAddresses, ServerConfig};

/// The proof that comes with a request.
#[derive(Clone)]
pub(crate) enum Proof {
    /// The request came without TLS.
    Plain,
    /// The request came without TLS, but with the secret of this node's lab.
    LabSecret,
    /// The request came with TLS, but without a token or a certificate.
    Missing,
    /// The request has a header for a token, which cannot be read for this reason.
    Unreadable(&'static str),
    Token(String),
    Certificate(Arc<ClientCertificate>),
}

impl fmt::Debug for Proof {
    /// Logs and error messages must not contain a token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Proof(..)")
    }
}

/// The certificate that a client has shown on a connection.
pub(crate) struct ClientCertificate {
    chain: Vec<CertificateDer<'static>>,
    /// Its last verification, which takes too long to be done for each request.
    accepted: Mutex<Option<CertificateVerdict>>,
}

/// The result of a successful verification. It holds until the verifier is replaced, or the
/// certificate expires.
struct CertificateVerdict {
    by: Arc<dyn ClientCertVerifier>,
    owner: Principal,
}

impl ClientCertificate {
    fn owner(&self, verifier: &Arc<dyn ClientCertVerifier>) -> Result<Principal, String> {
        let mut accepted = self.accepted.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(CertificateVerdict { by, owner }) = &*accepted
            && Arc::ptr_eq(by, verifier)
            && owner.expires.is_some_and(|expires| since_1970() < expires)
        {
            return Ok(owner.clone());
        }
        let owner = verify(&**verifier, &self.chain)?.principal()?;
        *accepted = Some(CertificateVerdict { by: Arc::clone(verifier), owner: owner.clone() });
        Ok(owner)
    }
}

/// A certificate of this node, ready for TLS.
#[derive(Debug)]
struct OwnCertificate {
    /// The fingerprint of the secret that has issued it; `None` if it is of a PKI.
    fingerprint: Option<String>,
    config: Arc<TlsConfig>,
}

/// A client's connection after the handshake of TLS.
pub(crate) struct ClientHandshake {
    pub(crate) stream: TlsStream<TcpStream>,
    /// The proof for its requests that have no token.
    pub(crate) proof: Proof,
}

/// The keys and certificates of the client port. The default has none, and accepts everybody.
#[derive(Debug, Default)]
pub(crate) struct ClientTrust {
    /// A client gets the first one unless it asks for another.
    tls: Vec<OwnCertificate>,
    tokens: Tokens,
    /// Checks the certificates of clients; `None` without the authority of a PKI.
    verifier: Option<Arc<dyn ClientCertVerifier>>,
    pub(crate) requires_tls: bool,
    /// Whether a client without the lab's secret may only read and append.
    requires_lab_secret: bool,
}

impl ClientTrust {
    pub(super) fn new(config: &ServerConfig, kafka: &KafkaAddresses) -> Result<Self, String> {
        let security = &config.security;
        let mut trust = Self { tokens: Tokens::new(&security.secrets), ..Self::default() };
        if let Some(pki) = &security.client_pki {
            // With a secret, the clients can do with tokens alone.
            if !pki.authorities.is_empty() || security.secrets.is_empty() {
                let requires_certificate = false;
                trust.verifier = Some(verifier(pki, requires_certificate)?);
            }
            let config = tls_config(pki, trust.verifier.clone())?;
            trust.tls.push(OwnCertificate { fingerprint: None, config });
        }
        for secret in &security.secrets {
            let pki = secret.issue(config.node, &names(config, kafka));
            let config = tls_config(&pki, None)?;
            trust.tls.push(OwnCertificate { fingerprint: Some(secret.fingerprint()), config });
        }
        trust.requires_tls = trust.has_tls() && !security.accept_plain;
        trust.requires_lab_secret = config.lab_secret().is_some();
        Ok(trust)
    }

    pub(crate) const fn has_tls(&self) -> bool {
        !self.tls.is_empty()
    }

    /// Begins TLS with a client; the node must have a certificate.
    pub(crate) async fn accept(&self, stream: TcpStream) -> std::io::Result<ClientHandshake> {
        let begun = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let hello = begun.client_hello();
        let asked = hello.server_name().and_then(fingerprint_in);
        let found = self.tls.iter().find(|own| own.fingerprint.as_deref() == asked);
        let own = found.unwrap_or(&self.tls[0]);
        let stream = begun.into_stream(Arc::clone(&own.config)).await?;
        let (_, session) = stream.get_ref();
        let proof = match session.peer_certificates() {
            Some(chain) => Proof::Certificate(Arc::new(ClientCertificate {
                chain: chain.to_vec(),
                accepted: Mutex::default(),
            })),
            None => Proof::Missing,
        };
        Ok(ClientHandshake { stream, proof })
    }

    /// Returns who has a proof, or the reason why it is refused.
    pub(super) fn owner(&self, proof: &Proof) -> Result<Principal, String> {
        let anonymous =
            |may| Principal { name: ClientName::ANONYMOUS, grant: Grant::of(may), expires: None };
        match (proof, &self.verifier) {
            (Proof::Plain | Proof::LabSecret, _) if self.requires_tls => Err(
                "this node takes requests with TLS only: say https:// instead of http://, or set \
                 TERCET_URL to what `tercet token` prints"
                    .to_owned(),
            ),
            (Proof::Plain, _) if self.requires_lab_secret => {
                Ok(anonymous(&[Right::Read, Right::Append]))
            }
            (Proof::Plain | Proof::LabSecret, _) => Ok(anonymous(&[Right::Operate])),
            (Proof::Token(token), _) => self.tokens.check(token),
            (Proof::Certificate(certificate), Some(verifier)) => certificate.owner(verifier),
            (Proof::Unreadable(why), _) => Err((*why).to_owned()),
            (Proof::Missing, Some(_)) => Err(
                "this cluster asks for a client certificate (curl --cert and --key, or TERCET_CERT \
                 and TERCET_KEY), or for a token if it has a secret"
                    .to_owned(),
            ),
            (Proof::Missing | Proof::Certificate(_), None) => Err(format!(
                "this cluster asks for a token, as \"Authorization: Bearer TOKEN\" or as a password: \
                 {MAKE_ONE}"
            )),
        }
    }
}

fn tls_config(
    own: &Pki,
    verifier: Option<Arc<dyn ClientCertVerifier>>,
) -> Result<Arc<TlsConfig>, String> {
    let mut tls = TlsConfig::builder_with_provider(tls_provider())
        .with_protocol_versions(&[&TLS13, &TLS12])
        .expect("the provider knows both versions")
        .with_client_cert_verifier(verifier.unwrap_or_else(WebPkiClientVerifier::no_client_auth))
        .with_single_cert(own.chain.clone(), own.key.clone_key())
        .map_err(|error| error.to_string())?;
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(tls))
}

/// Returns the names and addresses under which clients reach a node.
fn names(config: &ServerConfig, kafka: &KafkaAddresses) -> Vec<String> {
    let without_brackets = |host: &str| host.trim_matches(['[', ']']).to_owned();
    let mut names: Vec<String> = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).to_vec();
    let peer_address = config.members.get(&config.node);
    for address in peer_address.into_iter().chain(&config.advertise).chain(kafka.all()) {
        if let Some((host, _port)) = address.rsplit_once(':') {
            names.push(without_brackets(host));
        }
    }
    for origin in &config.origins {
        if let Ok(origin) = origin.parse::<Uri>()
            && let Some(host) = origin.host()
        {
            names.push(without_brackets(host));
        }
    }
    names.push(config.listen.ip().to_string());
    names.retain(|name| !name.parse().is_ok_and(|address: IpAddr| address.is_unspecified()));
    names.sort_unstable();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_has_the_names_that_clients_use() {
        let mut config = ServerConfig::new(1, [(1, "[fd00::1]:7201")], "", ([0, 0, 0, 0], 7101));
        config.advertise = Some("log1.example:7101".to_owned());
        let expected =
            ["127.0.0.1", "::1", "fd00::1", "k.example", "l.example", "localhost", "log1.example"];
        let named = [("host".to_owned(), "l.example:9092".to_owned())].into();
        let kafka =
            KafkaAddresses { shared: Vec::new(), first: "k.example:9092".to_owned(), named };
        assert_eq!(names(&config, &kafka), expected);
    }
}
