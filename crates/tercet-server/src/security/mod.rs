//! Whom a node trusts. docs/operate/security.md describes it for operators.
//!
//! [`Security`] is the configuration, and [`Trust`] has the keys and certificates that are made
//! from it. The [`Guard`] holds the current one for both ports. It is replaced while the node runs,
//! when secrets or certificates change.

pub(crate) mod certificate;
mod clients;
mod expiry;
mod rights;
pub(crate) mod secret;
mod token;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tercet_client::{Access, ApiError, Pki, Reason};
use tercet_raft::NodeId;
use tercet_replica::Revoked;
use tercet_streams::ClientName;
use tokio::sync::watch;

use self::certificate::{CertificateSubject, verifier, verify};
use self::clients::ClientTrust;
use self::expiry::CertificateExpiry;
use crate::config::{ServerConfig, ServerOptions};
use crate::peer::transport::PeerTrust;

pub(crate) use self::clients::Proof;
pub(crate) use self::expiry::now_ms;
pub use self::rights::{Grant, GroupPattern, Prefix, Right};
pub(crate) use self::rights::{Principal, Scope};
pub use self::secret::Secret;

/// The secrets and certificates of a node. The default has none, which is enough on loopback.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Security {
    /// The secret of the cluster, for both ports. While it is being replaced there are two: the
    /// node prefers the first, and accepts both.
    pub secrets: Vec<Secret>,
    /// The certificates of your own PKI for the client port.
    pub client_pki: Option<Pki>,
    /// The certificates of your own PKI for the peer port.
    pub peer_pki: Option<Pki>,
    /// Whether peers and clients without TLS are accepted, too, with all rights. It is meant for
    /// the time in which a running cluster changes to TLS.
    pub accept_plain: bool,
}

impl Security {
    /// Returns whether the client port has TLS.
    pub const fn covers_clients(&self) -> bool {
        !self.secrets.is_empty() || self.client_pki.is_some()
    }

    /// Returns whether the peer port has TLS.
    pub const fn covers_peers(&self) -> bool {
        !self.secrets.is_empty() || self.peer_pki.is_some()
    }

    /// Says what the node accepts, without revealing a secret.
    pub fn describe(&self) -> String {
        let secret =
            |secret: &Secret| format!("a secret with the fingerprint {}", secret.fingerprint());
        let mut parts: Vec<String> = self.secrets.iter().map(secret).collect();
        if self.client_pki.is_some() {
            parts.push("your certificates for clients".to_owned());
        }
        if self.peer_pki.is_some() {
            parts.push("your certificates for peers".to_owned());
        }
        if self.accept_plain || parts.is_empty() {
            parts.push("connections without TLS".to_owned());
        }
        parts.join(", and ")
    }

    /// Returns the ways in which a part of this program can operate a node, the best one
    /// first. `None` is the way without TLS.
    pub fn accesses(&self, part: &'static str) -> Vec<Option<Access>> {
        let mut accesses = Vec::new();
        for secret in &self.secrets {
            accesses.push(Some(secret.access(part, &[Right::Operate])));
        }
        if let Some(pki) = &self.client_pki {
            accesses.push(Some(Access::Certificate(pki.clone())));
        }
        if self.accept_plain || !self.covers_clients() {
            accesses.push(None);
        }
        accesses
    }
}

/// The keys and certificates of both ports. The default has none, and accepts everybody.
#[derive(Debug, Default)]
pub(crate) struct Trust {
    pub(crate) clients: ClientTrust,
    pub(crate) peers: PeerTrust,
    /// The ways in which this node reads from the client ports of the others.
    pub(crate) accesses: Vec<Option<Access>>,
    /// Whether the configuration lets strangers on the network in.
    pub(crate) is_open: bool,
    /// Whether it lets them read and append, and asks for the lab's secret for the rest.
    is_open_lab: bool,
    /// The certificates that this node has of a PKI.
    pub(crate) expiry: CertificateExpiry,
}

impl Trust {
    /// Makes the keys and certificates for a configuration.
    ///
    /// # Errors
    /// Returns a sentence if a certificate of a PKI cannot be used.
    pub(crate) fn new(config: &ServerConfig, options: &ServerOptions) -> Result<Self, String> {
        let security = &config.security;
        let node = config.node;
        let pkis = security.client_pki.iter().chain(&security.peer_pki);
        let own =
            pkis.map(|pki| CertificateSubject::of(&pki.chain)).collect::<Result<Vec<_>, _>>()?;
        for subject in &own {
            subject.check_time()?;
        }
        if let Some(pki) = &security.peer_pki {
            let requires_certificate = true;
            let subject = verify(&*verifier(pki, requires_certificate)?, &pki.chain)
                .map_err(|why| format!("the other nodes would refuse this one, because {why}"))?;
            if subject.node() != NodeId::new(node) {
                return Err(format!(
                    "the certificate is not that of n{node}: its subject needs OU=tercet-node-{node}"
                ));
            }
        }
        Ok(Self {
            clients: ClientTrust::new(config, &options.kafka_addresses(config))?,
            peers: match config.lab_secret() {
                Some(secret) => PeerTrust::of_lab(secret, node)?,
                None => PeerTrust::new(security, node)?,
            },
            accesses: security.accesses("node"),
            is_open: config.insecure || security.accept_plain,
            is_open_lab: config.lab_secret().is_some(),
            expiry: CertificateExpiry::of(security),
        })
    }

    /// Returns what an operator should know, though the node works.
    pub(crate) fn cautions(&self) -> Vec<String> {
        let mut cautions = Vec::new();
        if self.is_open {
            cautions.push("insecure: anyone who reaches it can read and change the log".to_owned());
        }
        if self.is_open_lab {
            cautions.push("a lab: anyone who reaches it can read and append".to_owned());
        }
        cautions.extend(self.expiry.cautions(now_ms()));
        cautions
    }
}

/// The current [`Trust`] of a node, and the names that its log has revoked. Clones share both.
#[derive(Clone, Debug, Default)]
pub(crate) struct Guard {
    trust: watch::Sender<Arc<Trust>>,
    revoked: watch::Sender<Revoked>,
}

impl Guard {
    pub(crate) fn new(trust: Trust) -> Self {
        Self { trust: watch::Sender::new(Arc::new(trust)), ..Self::default() }
    }

    pub(crate) fn trust(&self) -> Arc<Trust> {
        Arc::clone(&self.trust.borrow())
    }

    pub(crate) fn set_trust(&self, trust: Arc<Trust>) {
        self.trust.send_replace(trust);
    }

    /// Completes when the trust has been replaced since this call.
    pub(crate) fn replaced(&self) -> impl Future<Output = ()> + use<> {
        let mut trust = self.trust.subscribe();
        async move { drop(trust.changed().await) }
    }

    /// Replaces the trust whenever [`ServerConfig::security_changes`] has a new value.
    pub(crate) async fn follow_changes(self, mut config: ServerConfig, options: ServerOptions) {
        let Some(mut changes) = config.security_changes.take() else { return };
        while changes.changed().await.is_ok() {
            let next =
                ServerConfig { security: changes.borrow_and_update().clone(), ..config.clone() };
            match self.replace(next, &options) {
                Ok(security) => {
                    tracing::info!("from now on this node accepts {}", security.describe());
                }
                Err(why) => tracing::error!("this node keeps its secrets and certificates: {why}"),
            }
        }
    }

    fn replace(
        &self,
        mut config: ServerConfig,
        options: &ServerOptions,
    ) -> Result<Security, String> {
        let before = self.trust();
        let security = &config.security;
        // A file that has lost a line must not open a node to everybody.
        let clients_lose_tls = before.clients.requires_tls && !security.covers_clients();
        let peers_lose_tls = before.peers.requires_tls && !security.covers_peers();
        if clients_lose_tls || peers_lose_tls {
            return Err("to give up TLS, first set accept_plain = true on all nodes".to_owned());
        }
        // `insecure` is derived anew, so that the status warns only while a port is really open.
        let mut ports = options.kafka_sockets().chain([config.listen]);
        let is_open_to_clients =
            !security.covers_clients() && ports.any(|port| !port.ip().is_loopback());
        let is_open_to_peers = !security.covers_peers() && !config.has_local_peers();
        config.insecure = (is_open_to_clients || is_open_to_peers) && config.lab_secret().is_none();
        self.set_trust(Arc::new(Trust::new(&config, options)?));
        Ok(config.security)
    }

    /// Takes over the names that the log has revoked.
    pub(crate) fn note_revoked(&self, revoked: &Revoked) {
        if !Arc::ptr_eq(&self.revoked.borrow(), revoked) {
            self.revoked.send_replace(Arc::clone(revoked));
        }
    }

    /// Returns who makes a request.
    ///
    /// # Errors
    /// `UNAUTHENTICATED` if the proof is missing, not valid, or for a revoked name.
    pub(crate) fn principal(&self, proof: &Proof) -> Result<Principal, ApiError> {
        let owner = self.trust().clients.owner(proof);
        let owner = owner.map_err(|why| ApiError::new(Reason::Unauthenticated, why))?;
        self.check_name(&owner.name)?;
        Ok(owner)
    }

    /// Checks that a name is not revoked.
    pub(crate) fn check_name(&self, name: &ClientName) -> Result<(), ApiError> {
        if self.revoked.borrow().contains_key(name) { Err(revoked(Some(name))) } else { Ok(()) }
    }

    /// Waits until a name is revoked, and returns the error for its client.
    pub(crate) async fn until_revoked(self, name: ClientName) -> ApiError {
        let _ = self.revoked.subscribe().wait_for(|names| names.contains_key(&name)).await;
        revoked(Some(&name))
    }

    /// Waits until a proof is not valid any more, and returns the reason.
    pub(crate) async fn until_refused(self, proof: Proof) -> ApiError {
        let mut trust = self.trust.subscribe();
        let mut revoked = self.revoked.subscribe();
        loop {
            let expires = match self.principal(&proof) {
                Ok(principal) => principal.expires,
                Err(error) => return error,
            };
            // The time of day may jump, so it is read again every minute.
            let left = expires.unwrap_or_default().saturating_sub(since_1970());
            let pause = left.clamp(Duration::from_secs(1), Duration::from_secs(60));
            tokio::select! {
                _ = trust.changed() => {}
                _ = revoked.changed() => {}
                () = tokio::time::sleep(pause), if expires.is_some() => {}
            }
        }
    }
}

/// The end of the message for a revoked name. Nodes know a peer's refusal by it, so it must not
/// change.
const IS_REVOKED: &str = "is revoked: use a token or a certificate with another name";

/// Returns the error for a client whose name is revoked.
pub(crate) fn revoked(name: Option<&ClientName>) -> ApiError {
    let name = name.map_or("of this client".to_owned(), |name| format!("\"{name}\""));
    ApiError::new(Reason::Unauthenticated, format!("the name {name} {IS_REVOKED}"))
}

/// Returns whether a message is that of [`revoked`]. Unlike other refusals, it holds at all nodes,
/// for good.
pub(crate) fn is_revocation(message: &str) -> bool {
    message.ends_with(IS_REVOKED)
}

/// Returns the time of day.
fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Returns a random number that is unique for all practical purposes.
pub fn random_u128() -> u128 {
    use std::hash::{BuildHasher, RandomState};
    // The standard library takes its hash keys from the operating system's random generator. Each
    // `RandomState` has other keys, so the two halves are independent.
    let half = || u128::from(RandomState::new().hash_one(SystemTime::now()));
    (half() << 64) | half()
}
