//! The layer between the queue of a link and its socket. It adds TLS if the node has a secret or a
//! certificate.
//!
//! With TLS, both sides of a link show a certificate of the same authority, which names their node.

use std::io::{self, IoSlice, Write as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustls::client::{Resumption, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{Acceptor, ParsedCertificate};
use rustls::version::TLS13;
use rustls::{CertificateError, ClientConfig, ClientConnection, ServerConfig};
use tercet_client::{Pki, host_name, tls_advice, tls_error, tls_provider};
use tercet_raft::NodeId;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector, client};

use crate::protocol::Protocol;
use crate::security::certificate::{CertificateSubject, verifier};
use crate::security::secret::{fingerprint_in, node_name};
use crate::security::{Secret, Security};

/// A connection, with TLS or without.
pub(crate) trait PeerSocket: AsyncRead + AsyncWrite + Unpin {}
impl<S: AsyncRead + AsyncWrite + Unpin> PeerSocket for S {}

/// The first byte on a connection with TLS.
pub(crate) const TLS_HANDSHAKE: u8 = 0x16;
/// The buffer in which the first bytes of a connection are looked at. It takes a whole HELLO
/// without TLS: bytes that are left unread would reset the connection, and its sender would miss
/// the alert.
const BUFFER_BYTES: usize = 4 << 10;

/// The keys and certificates of the peer port. The default has none, and accepts everybody.
#[derive(Debug, Default)]
pub(crate) struct PeerTrust {
    /// One for each authority, the preferred one first.
    tls: Vec<Tls>,
    pub(crate) requires_tls: bool,
}

impl PeerTrust {
    pub(crate) fn new(security: &Security, node: u8) -> Result<Self, String> {
        let of_pki = security.peer_pki.iter().map(|pki| Tls::new(pki, None));
        let of_secrets = (security.secrets.iter())
            .map(|secret| Tls::new(&secret.issue(node, &[]), Some(secret.fingerprint())));
        let tls = of_pki.chain(of_secrets).collect::<Result<_, _>>()?;
        Ok(Self { tls, requires_tls: security.covers_peers() && !security.accept_plain })
    }

    /// Returns the trust of a node that knows its peers by the lab's secret.
    pub(crate) fn of_lab(token: &str, node: u8) -> Result<Self, String> {
        let secret = Secret::of_lab(token);
        let mut tls = Tls::new(&secret.issue(node, &[]), Some(secret.fingerprint()))?;
        tls.remedy = "start both with the same TERCET_LAB_TOKEN";
        Ok(Self { tls: vec![tls], requires_tls: true })
    }

    /// Returns the ways to dial a peer, in the order in which to try them. `None` is the way
    /// without TLS.
    pub(crate) fn ways(&self) -> impl Iterator<Item = Option<&Tls>> {
        self.tls.iter().map(Some).chain((!self.requires_tls).then_some(None))
    }

    /// Secures an accepted connection. Returns it, and the node whose certificate the other side
    /// has, or `None` without TLS.
    ///
    /// # Errors
    /// Returns the reason for a refusal, or `None` if it is not worth reporting.
    pub(crate) async fn accept<'a>(
        &self,
        stream: impl PeerSocket + 'a,
    ) -> Result<(Box<dyn PeerSocket + 'a>, Option<NodeId>), Option<String>> {
        let Some(preferred) = self.tls.first() else { return Ok((Box::new(stream), None)) };
        // Long reads go past the buffer.
        let mut stream = BufReader::with_capacity(BUFFER_BYTES, stream);
        let first = stream.fill_buf().await.map_err(|_| None)?;
        let protocol = Protocol::of(first);
        if !self.requires_tls && !first.starts_with(&[TLS_HANDSHAKE]) {
            return Ok((Box::new(stream), None));
        }
        let begun = LazyConfigAcceptor::new(Acceptor::default(), stream).await;
        let begun = begun.map_err(|error| explain_missing_tls(protocol, &error))?;
        // The name that the other side asks for contains the fingerprint of its own secret.
        let theirs = begun.client_hello().server_name().and_then(fingerprint_in).map(str::to_owned);
        let tls = self.tls.iter().find(|tls| tls.fingerprint == theirs).unwrap_or(preferred);
        let stream = begun.into_stream(Arc::clone(&tls.accepting)).await;
        let stream = stream.map_err(|error| tls.explain_refusal(theirs.as_deref(), &error))?;
        let node = tls.node_of(stream.get_ref().1.peer_certificates()).ok_or_else(|| {
            "its certificate is not that of a node: the subject needs OU=tercet-node-N".to_owned()
        })?;
        Ok((Box::new(stream), Some(node)))
    }
}

/// Says why a connection that begins with `protocol` is no TLS handshake. Returns `None` if
/// somebody only checked whether the port is open.
fn explain_missing_tls(protocol: Option<Protocol>, error: &io::Error) -> Option<String> {
    if let Some(other) = protocol
        && !matches!(other, Protocol::Peer | Protocol::Tls)
    {
        return Some(other.instead_of(Protocol::Peer));
    }
    tls_error(error)?;
    let why = "it does not use TLS. If it is a node, start it with the same configuration file as \
               this one";
    Some(why.to_owned())
}

/// TLS between nodes that have certificates of one authority.
#[derive(Debug)]
pub(crate) struct Tls {
    dialling: Arc<ClientConfig>,
    accepting: Arc<ServerConfig>,
    /// The fingerprint of the secret; `None` for a user's own PKI.
    fingerprint: Option<String>,
    /// What to do if two nodes have different secrets.
    remedy: &'static str,
}

impl Tls {
    fn new(own: &Pki, fingerprint: Option<String>) -> Result<Self, String> {
        let requires_certificate = true;
        let mut accepting = ServerConfig::builder_with_provider(tls_provider())
            .with_protocol_versions(&[&TLS13])
            .expect("the provider knows TLS 1.3")
            .with_client_cert_verifier(verifier(own, requires_certificate)?)
            .with_single_cert(own.chain.clone(), own.key.clone_key())
            .map_err(|error| error.to_string())?;
        // After the handshake, nothing may arrive at the side that dialled.
        accepting.send_tls13_tickets = 0;
        let mut dialling = own.client_config()?;
        dialling.resumption = Resumption::disabled();
        let remedy = "copy the same configuration file to both";
        Ok(Self {
            dialling: Arc::new(dialling),
            accepting: Arc::new(accepting),
            fingerprint,
            remedy,
        })
    }

    /// Says why a caller's handshake has failed. `theirs` is the fingerprint of its secret.
    fn explain_refusal(&self, theirs: Option<&str>, error: &io::Error) -> String {
        if let Some(theirs) = theirs
            && let Some(ours) = &self.fingerprint
            && theirs != ours
        {
            return format!(
                "it has another secret, with the fingerprint {theirs}; that of this node has \
                 {ours}: {}",
                self.remedy
            );
        }
        let why = tls_error(error).map_or_else(|| error.to_string(), tls_advice);
        format!("it is not known as a node of this cluster, because {why}")
    }

    /// Returns the node that a verified chain of certificates is for. A user's own PKI names it in
    /// the subject. With a secret, the certificate is valid for a host name that has the slot.
    fn node_of(&self, chain: Option<&[CertificateDer<'_>]>) -> Option<NodeId> {
        let Some(fingerprint) = &self.fingerprint else {
            return CertificateSubject::of(chain?).ok()?.node();
        };
        let certificate = ParsedCertificate::try_from(chain?.first()?).ok()?;
        let mut nodes = (1..=NodeId::MAX).filter_map(NodeId::new);
        nodes.find(|node| verify_server_name(&certificate, &name_of(*node, fingerprint)).is_ok())
    }

    /// Secures a dialled connection.
    ///
    /// # Errors
    /// Returns a sentence that says why the other side is not this peer.
    pub(crate) async fn connect<S: PeerSocket>(
        &self,
        stream: S,
        peer: NodeId,
        address: &str,
    ) -> Result<client::TlsStream<S>, String> {
        let other = || {
            format!(
                "{address} is not {peer}, but another node: correct the list of members, or wait until the name resolves to its new address"
            )
        };
        let name = match &self.fingerprint {
            Some(fingerprint) => name_of(peer, fingerprint),
            None => host_name(address)?,
        };
        let connector = TlsConnector::from(Arc::clone(&self.dialling));
        let stream = connector.connect(name, stream).await.map_err(|error| {
            use rustls::Error::InvalidCertificate;
            match (tls_error(&error), &self.fingerprint) {
                (Some(InvalidCertificate(CertificateError::NotValidForNameContext { .. })), Some(_)) => other(),
                (Some(InvalidCertificate(_)), Some(ours)) => format!(
                    "{peer} at {address} has another secret than this node, whose secret has the \
                     fingerprint {ours}: {}",
                    self.remedy
                ),
                (Some(error), _) => format!("{peer} at {address} is refused, because {}", tls_advice(error)),
                (None, _) => format!(
                    "{address} ended the TLS handshake ({error}). If that node has no secret, start \
                     it with the same configuration file as this one"
                ),
            }
        })?;
        if self.node_of(stream.get_ref().1.peer_certificates()) != Some(peer) {
            return Err(other());
        }
        Ok(stream)
    }
}

fn name_of(node: NodeId, fingerprint: &str) -> ServerName<'static> {
    node_name(node.slot(), fingerprint).try_into().expect("letters, digits and points are a name")
}

/// A dialled connection after its handshake. A write to it never waits.
#[derive(Debug)]
pub(crate) struct Transport {
    socket: TcpStream,
    tls: Option<Mutex<ClientConnection>>,
}

impl From<TcpStream> for Transport {
    fn from(socket: TcpStream) -> Self {
        Self { socket, tls: None }
    }
}

impl From<client::TlsStream<TcpStream>> for Transport {
    fn from(stream: client::TlsStream<TcpStream>) -> Self {
        let (socket, tls) = stream.into_inner();
        Self { socket, tls: Some(Mutex::new(tls)) }
    }
}

impl Transport {
    /// Returns the socket, to wait for it and to notice its end.
    pub(crate) const fn socket(&self) -> &TcpStream {
        &self.socket
    }

    pub(crate) const fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Takes as many of these bytes as possible without waiting, and returns how many. With TLS,
    /// the last of them may stay here until the next call: see [`Self::is_waiting`].
    pub(crate) fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut socket = Unblocked(&self.socket);
        let Some(mut tls) = self.tls() else {
            return socket.write_vectored(slices);
        };
        while tls.wants_write() {
            tls.write_tls(&mut socket)?;
        }
        tls.writer().write_vectored(slices)
    }

    /// Returns whether encrypted bytes wait for the socket.
    pub(crate) fn is_waiting(&self) -> bool {
        self.tls().is_some_and(|tls| tls.wants_write())
    }

    fn tls(&self) -> Option<MutexGuard<'_, ClientConnection>> {
        Some(self.tls.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Writes to a socket without waiting for it.
struct Unblocked<'a>(&'a TcpStream);

impl io::Write for Unblocked<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self.0.try_write_vectored(slices)? {
            0 => Err(io::ErrorKind::WriteZero.into()),
            count => Ok(count),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;
    use crate::Secret;

    fn trust(secret: &Secret, node: u8) -> PeerTrust {
        let security = Security { secrets: vec![secret.clone()], ..Security::default() };
        PeerTrust::new(&security, node).unwrap()
    }

    fn node(slot: u8) -> NodeId {
        NodeId::new(slot).unwrap()
    }

    /// Lets node 1 dial an address that should be that of `peer`. Returns what it finds, and whom the
    /// other side accepts.
    async fn meet(
        dialling: &PeerTrust,
        peer: u8,
        accepting: &PeerTrust,
    ) -> (Result<(), String>, Result<NodeId, Option<String>>) {
        let (ours, theirs) = duplex(1 << 16);
        let dialled = async { dialling.tls[0].connect(ours, node(peer), "h2:7").await.map(drop) };
        let accepted = async { accepting.accept(theirs).await.map(|(_, node)| node.unwrap()) };
        tokio::join!(dialled, accepted)
    }

    #[tokio::test]
    async fn peers_need_the_same_secret() {
        let (secret, other) = (Secret::random(), Secret::random());
        let (one, two) = (trust(&secret, 1), trust(&secret, 2));
        assert_eq!(meet(&one, 2, &two).await, (Ok(()), Ok(node(1))));

        let (dialled, accepted) = meet(&one, 2, &trust(&other, 2)).await;
        let dialled = dialled.unwrap_err();
        assert!(dialled.starts_with("n2 at h2:7 has another secret"), "{dialled}");
        assert!(dialled.contains(&secret.fingerprint()), "{dialled}");
        let accepted = accepted.unwrap_err().unwrap();
        let expected =
            format!("it has another secret, with the fingerprint {}", secret.fingerprint());
        assert!(accepted.starts_with(&expected), "{accepted}");
        assert!(accepted.contains(&other.fingerprint()), "{accepted}");

        let (dialled, _) = meet(&one, 3, &two).await;
        assert_eq!(
            dialled.unwrap_err(),
            "h2:7 is not n3, but another node: correct the list of members, or wait until the name resolves to its new address"
        );
    }

    #[tokio::test]
    async fn plain_text_is_recognised() {
        let tls = trust(&Secret::random(), 1);
        for (first, says) in [
            (&b"GET / HTTP/1.1\r\n\r\n"[..], "speaks HTTP"),
            (b"PROXY UNKNOWN\r\n\x16\x03\x01", "speaks the PROXY protocol"),
            (b"CT\x01\x01and so on, as a HELLO", "it does not use TLS"),
        ] {
            let (mut ours, theirs) = duplex(1 << 16);
            ours.write_all(first).await.unwrap();
            let refused = tls.accept(theirs).await.map(drop).unwrap_err().unwrap();
            assert!(refused.contains(says), "{refused}");
            let mut answer = Vec::new();
            ours.read_to_end(&mut answer).await.unwrap();
            assert_eq!(answer.first(), Some(&0x15), "an alert, and nothing else");
        }
        let (ours, theirs) = duplex(1 << 16);
        drop(theirs);
        let closed = tls.tls[0].connect(ours, node(2), "h2:7").await.unwrap_err();
        assert!(closed.contains("If that node has no secret"), "{closed}");
    }
}
