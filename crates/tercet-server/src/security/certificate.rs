//! The certificates of a user's own PKI. Their subject says who has them, and what they may do:
//! `CN=billing, OU=tercet-read, OU=tercet-group-billing` is a client, and `OU=tercet-node-2` a
//! node.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use tercet_client::{Pki, tls_provider};
use tercet_raft::NodeId;
use tercet_streams::ClientName;
use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use x509_cert::der::oid::db::rfc4519::{CN, OU};
use x509_cert::ext::pkix::name::DirectoryString;
use x509_cert::time::Time;

use super::{Grant, Principal, Right, since_1970};

/// The owner of a certificate, and the time in which the certificate is valid.
#[derive(Debug)]
pub(crate) struct CertificateSubject {
    name: Option<String>,
    units: Vec<String>,
    begins: Time,
    ends: Time,
    /// The next time at which a certificate of the chain expires. The chain is verified again then.
    next_expiry: Duration,
}

impl CertificateSubject {
    /// Reads the first certificate of a chain. Does not check who has signed it.
    pub(crate) fn of(chain: &[CertificateDer<'_>]) -> Result<Self, String> {
        let certificate = Certificate::from_der(chain.first().ok_or("there is no certificate")?)
            .map_err(|error| format!("the certificate cannot be read: {error}"))?;
        let content = certificate.tbs_certificate();
        let texts = |kind| {
            let parts = content.subject().iter().filter(move |part| part.oid == kind);
            parts.filter_map(|part| {
                Some(DirectoryString::try_from(&part.value).ok()?.value().into_owned())
            })
        };
        let begins = content.validity().not_before;
        let ends = content.validity().not_after;
        let issuers = chain[1..].iter().filter_map(|der| Certificate::from_der(der).ok());
        let next_expiry = issuers
            .map(|issuer| issuer.tbs_certificate().validity().not_after.to_unix_duration())
            // The verifier counts whole seconds.
            .filter(|expiry| expiry.as_secs() >= since_1970().as_secs())
            .fold(ends.to_unix_duration(), Duration::min);
        Ok(Self { name: texts(CN).next(), units: texts(OU).collect(), begins, ends, next_expiry })
    }

    /// Returns the node that the certificate is for.
    pub(crate) fn node(&self) -> Option<NodeId> {
        let slot = |unit: &String| unit.strip_prefix("tercet-node-")?.parse().ok();
        self.units.iter().find_map(slot).and_then(NodeId::new)
    }

    /// Returns the client that the certificate is for. A node has all rights.
    pub(super) fn principal(&self) -> Result<Principal, String> {
        let expires = Some(self.next_expiry);
        if self.node().is_some() {
            let grant = Grant::of(&[Right::Operate]);
            return Ok(Principal { name: ClientName::own("node"), grant, expires });
        }
        let common_name = self.name.as_deref().unwrap_or("");
        let name: ClientName = common_name
            .parse()
            .map_err(|why| format!("the certificate needs a name as its CN: {why}"))?;
        let right = |unit: &String| unit.strip_prefix("tercet-")?.parse().ok();
        let may: Vec<Right> = self.units.iter().filter_map(right).collect();
        if may.is_empty() {
            return Err(format!(
                "the certificate of \"{name}\" gives no right: its subject needs OU=tercet-read, \
                 OU=tercet-append, OU=tercet-monitor or OU=tercet-operate"
            ));
        }
        let groups = self.units.iter().filter_map(|unit| unit.strip_prefix("tercet-group-"));
        let groups = groups.map(str::parse).collect::<Result<_, _>>();
        let groups = groups
            .map_err(|why| format!("the certificate of \"{name}\" has a wrong group: {why}"))?;
        Ok(Principal { name, grant: Grant { may, prefixes: Vec::new(), groups }, expires })
    }

    /// Checks that the certificate of this node is valid now.
    pub(super) fn check_time(&self) -> Result<(), String> {
        let Self { begins, ends, .. } = self;
        if (begins.to_unix_duration()..=ends.to_unix_duration()).contains(&since_1970()) {
            return Ok(());
        }
        Err(format!(
            "the certificate is valid only from {begins} to {ends}: renew it, or correct this \
             machine's clock"
        ))
    }
}

/// Returns the check of the certificates that others show when they connect.
pub(crate) fn verifier(
    pki: &Pki,
    is_required: bool,
) -> Result<Arc<dyn ClientCertVerifier>, String> {
    let builder = WebPkiClientVerifier::builder_with_provider(pki.roots()?.into(), tls_provider());
    let builder = if is_required { builder } else { builder.allow_unauthenticated() };
    builder.build().map_err(|error| error.to_string())
}

/// Returns the owner of a chain, if it is of an accepted authority and valid now.
pub(super) fn verify(
    verifier: &dyn ClientCertVerifier,
    chain: &[CertificateDer<'_>],
) -> Result<CertificateSubject, String> {
    let subject = CertificateSubject::of(chain)?;
    match verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()) {
        Ok(_) => Ok(subject),
        Err(error) => Err(tercet_client::tls_advice(&error)),
    }
}
