//! Certificates of X.509 version 1, which `openssl x509 -req` makes without extensions. Kafka's clients take them,
//! and webpki builds no chain for them.
//!
//! So none is built here either: an authority that the user has named must have signed the certificate itself.
//! Without extensions, that leaves the signature, the dates and the common name to check. x509-cert reads them, and
//! webpki verifies each signature.

use rustls::DigitallySignedStruct;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
    TrustAnchor, UnixTime,
};
use rustls::{CertificateError, Error};
use tercet_client::tls_provider;
use webpki::RawPublicKeyEntity;
use x509_cert::der::{AnyRef, Decode as _, Encode, Reader as _, SliceReader};
use x509_cert::{Certificate, Version};

/// A certificate of version 1 that is well-formed, and not verified yet.
pub(super) struct Version1 {
    certificate: Certificate,
    /// The part that its authority has signed, as it has come.
    signed: Vec<u8>,
    public_key: SubjectPublicKeyInfoDer<'static>,
}

impl Version1 {
    /// Returns `None` for any other certificate.
    pub(super) fn parse(der: &CertificateDer<'_>) -> Option<Self> {
        let certificate = Certificate::from_der(der).ok()?;
        let content = certificate.tbs_certificate();
        if content.version() != Version::V1 || content.extensions().is_some() {
            return None;
        }
        let public_key = content.subject_public_key_info().to_der().ok()?.into();
        let mut parts = SliceReader::new(AnyRef::from_der(der).ok()?.value()).ok()?;
        let signed = parts.tlv_bytes().ok()?.to_vec();
        Some(Self { certificate, signed, public_key })
    }

    pub(super) const fn public_key(&self) -> &SubjectPublicKeyInfoDer<'static> {
        &self.public_key
    }

    /// Checks that one of these authorities has signed it, and that it is valid at this time.
    pub(super) fn verify(&self, anchors: &[TrustAnchor<'_>], now: UnixTime) -> Result<(), Error> {
        if !anchors.iter().any(|anchor| self.is_signed_by(anchor)) {
            return Err(CertificateError::UnknownIssuer.into());
        }
        let validity = self.certificate.tbs_certificate().validity();
        let not_before = UnixTime::since_unix_epoch(validity.not_before.to_unix_duration());
        let not_after = UnixTime::since_unix_epoch(validity.not_after.to_unix_duration());
        if now < not_before {
            return Err(CertificateError::NotValidYetContext { time: now, not_before }.into());
        }
        if now > not_after {
            return Err(CertificateError::ExpiredContext { time: now, not_after }.into());
        }
        Ok(())
    }

    fn is_signed_by(&self, anchor: &TrustAnchor<'_>) -> bool {
        let content = self.certificate.tbs_certificate();
        // Nothing here checks a name against the constraints of an authority.
        if anchor.name_constraints.is_some() || !encodes(content.issuer(), &anchor.subject) {
            return false;
        }
        let Some(signature) = self.certificate.signature().as_bytes() else { return false };
        let key = webpki::spki_for_anchor(anchor);
        let all = tls_provider().signature_verification_algorithms.all;
        all.iter()
            .filter(|algorithm| encodes(content.signature(), &algorithm.signature_alg_id()))
            .any(|algorithm| has_signed(&key, *algorithm, &self.signed, signature))
    }

    /// Checks that its common name is this host. A `*` stands for the first label of a name.
    pub(super) fn verify_name(&self, host: &ServerName<'_>) -> Result<(), Error> {
        let common_name = self.certificate.tbs_certificate().subject().common_name();
        let common_name = common_name.ok().flatten().ok_or(CertificateError::NotValidForName)?;
        let common_name = common_name.value();
        let text = host.to_str();
        let is_valid = match common_name.strip_prefix("*.") {
            Some(domain) if matches!(host, ServerName::DnsName(_)) && domain.contains('.') => {
                text.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain))
            }
            Some(_) | None => common_name.eq_ignore_ascii_case(&text),
        };
        if is_valid { Ok(()) } else { Err(CertificateError::NotValidForName.into()) }
    }

    /// Checks that the broker has the certificate's key. rustls does that with a bare key only for TLS 1.3.
    pub(super) fn verify_tls12_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let mapping = tls_provider().signature_verification_algorithms.mapping;
        let is_valid = mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signed.scheme)
            .flat_map(|(_, algorithms)| algorithms.iter())
            .any(|algorithm| has_signed(&self.public_key, *algorithm, message, signed.signature()));
        if is_valid {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    /// Does the same for TLS 1.3.
    pub(super) fn verify_tls13_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = tls_provider().signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature_with_raw_key(
            message,
            &self.public_key,
            signed,
            &algorithms,
        )
    }
}

/// Returns whether a value has this content. webpki keeps values without their tag and length.
fn encodes(value: &impl Encode, content: &[u8]) -> bool {
    value.to_der().is_ok_and(|der| AnyRef::from_der(&der).is_ok_and(|any| any.value() == content))
}

fn has_signed(
    key: &SubjectPublicKeyInfoDer<'_>,
    algorithm: &dyn SignatureVerificationAlgorithm,
    message: &[u8],
    signature: &[u8],
) -> bool {
    RawPublicKeyEntity::try_from(key)
        .is_ok_and(|key| key.verify_signature(algorithm, message, signature).is_ok())
}
