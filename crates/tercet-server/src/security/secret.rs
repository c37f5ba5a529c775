//! The secret of a cluster. Each node derives the same certificate authority from it, and issues
//! its own certificate at each start. No certificate has to be copied to a machine, and none
//! expires.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use p256::ecdsa::signature::Signer as _;
use p256::ecdsa::{DerSignature, SigningKey};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData,
    SanType, SignatureAlgorithm, date_time_ymd,
};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};
use ring::rand::SystemRandom;
use tercet_client::{Pki, any_node, fingerprint};

/// The fewest characters of a secret. Anyone who connects to a node sees its certificate, and could
/// test guesses of a short secret with it.
const CHARACTERS_MIN: usize = 32;

/// The secret of a cluster. Anyone who has it can act as any of the nodes.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Returns a random secret.
    ///
    /// # Panics
    /// If the operating system has no random numbers.
    pub fn random() -> Self {
        let bytes: [u8; 32] = ring::rand::generate(&SystemRandom::new())
            .expect("the operating system has random numbers")
            .expose();
        Self(BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Returns the secret by which the nodes of a lab know each other. A class chooses it, so it
    /// may be short.
    pub(crate) fn of_lab(token: &str) -> Self {
        Self(format!("lab:{token}"))
    }

    /// Returns the secret as a text, for a configuration file.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Returns the fingerprint of the cluster's certificate authority. It does not reveal the
    /// secret, and shows whether two nodes have the same one.
    pub fn fingerprint(&self) -> String {
        fingerprint(self.authority().as_ref().der())
    }

    /// Returns the certificate authority. Its certificate has the same bytes on every node.
    fn authority(&self) -> CertifiedIssuer<'static, AuthorityKey> {
        let mut params = params("Tercet cluster");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        CertifiedIssuer::self_signed(params, AuthorityKey::derive(&self.0))
            .expect("the parameters are valid for every key")
    }

    /// Returns the certificate of the authority as PEM, for clients such as `curl --cacert`.
    pub fn authority_pem(&self) -> String {
        self.authority().as_ref().pem()
    }

    /// Returns the key by which the nodes sign and check tokens.
    pub(crate) fn token_key(&self) -> [u8; 32] {
        let mut key = [0; 32];
        extract(&self.0)
            .expand(&[b"tokens"], HKDF_SHA256)
            .and_then(|expanded| expanded.fill(&mut key))
            .expect("32 bytes are not too many");
        key
    }

    /// Issues a certificate for a node. `names` are the host names and IP addresses under which
    /// clients reach it.
    pub(crate) fn issue(&self, node: u8, names: &[String]) -> Pki {
        let authority = self.authority();
        let fingerprint = fingerprint(authority.as_ref().der());
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
            .expect("the operating system has random numbers");
        let mut params = params(&format!("Tercet node {node}"));
        let own = [node_name(node, &fingerprint), any_node(&fingerprint)];
        // A name with letters that no certificate can have is left out.
        let names = own.iter().chain(names).filter_map(|name| match name.parse() {
            Ok(address) => Some(SanType::IpAddress(address)),
            Err(_) => name.as_str().try_into().ok().map(SanType::DnsName),
        });
        params.subject_alt_names = names.collect();
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let certificate =
            params.signed_by(&key, &authority).expect("the parameters are valid for every key");
        let authority = authority.as_ref().der().clone();
        Pki {
            // A client with `TERCET_URL` knows only the fingerprint of the authority.
            chain: vec![certificate.der().clone(), authority.clone()],
            key: Arc::new(key.into()),
            authorities: vec![authority],
        }
    }
}

impl FromStr for Secret {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let count = text.chars().count();
        if count < CHARACTERS_MIN {
            return Err(format!(
                "the secret has {count} characters, and can be guessed: it needs at least \
                 {CHARACTERS_MIN} random ones. `tercet init` writes a file with a good secret"
            ));
        }
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Debug for Secret {
    /// Logs and error messages must not contain the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// Returns the name of a node in its certificate. A node that connects to another one asks for this
/// name, so that the other side can tell whether both have the same secret.
pub(crate) fn node_name(node: u8, fingerprint: &str) -> String {
    format!("n{node}.{fingerprint}.tercet")
}

/// Returns the fingerprint in the name that a node or a client asks for, if there is one.
pub(crate) fn fingerprint_in(name: &str) -> Option<&str> {
    Some(name.strip_suffix(".tercet")?.split_once('.')?.1)
}

/// Returns parameters for a certificate that is valid at all times, so that no clock matters.
fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = date_time_ymd(9999, 12, 31);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

/// Returns what all keys of the cluster are derived from.
fn extract(secret: &str) -> Prk {
    Salt::new(HKDF_SHA256, b"tercet").extract(secret.as_bytes())
}

/// The key of the cluster's authority. Its signatures are deterministic (RFC 6979): the same
/// certificate always gets the same signature.
struct AuthorityKey {
    private: SigningKey,
    /// The point on the curve, uncompressed.
    public: Vec<u8>,
}

impl AuthorityKey {
    fn derive(secret: &str) -> Self {
        let extracted = extract(secret);
        // A key is a number below the order of the curve. All but one in 2^32 numbers are.
        let private = (0..=u8::MAX).find_map(|attempt| {
            let mut number = [0; 32];
            let info: [&[u8]; 2] = [b"authority", &[attempt]];
            let expanded = extracted.expand(&info, HKDF_SHA256).ok()?;
            expanded.fill(&mut number).ok()?;
            SigningKey::from_slice(&number).ok()
        });
        let private = private.expect("256 numbers in sequence are not all too large");
        let public = private.verifying_key().to_sec1_point(false).as_bytes().to_vec();
        Self { private, public }
    }
}

impl PublicKeyData for AuthorityKey {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::SigningKey for AuthorityKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature: DerSignature = self.private.sign(message);
        Ok(signature.as_bytes().to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_nodes_derive_the_same_authority() {
        let secret = Secret::random();
        let copy: Secret = secret.expose().parse().unwrap();
        let one = secret.issue(1, &[]);
        let two = copy.issue(2, &[]);
        assert_eq!(one.authorities, two.authorities);
        assert_ne!(one.chain, two.chain);
        assert_eq!(fingerprint(&one.authorities[0]), copy.fingerprint());
        assert_ne!(fingerprint(&one.authorities[0]), Secret::random().fingerprint());
    }

    /// Nodes with different versions of the program must derive the same authority. Another
    /// implementation of HKDF and P-256 has computed the first coordinate of the public key.
    #[test]
    fn the_derivation_does_not_change() {
        let secret: Secret = "a secret that everybody may read here".parse().unwrap();
        let public = AuthorityKey::derive(secret.expose()).public;
        let digits: String = public[1..33].iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(digits, "91f959079665c5cdb5d7eb6689b57a4ef3083993c9e67a4f8b9007b949d94c9b");
        assert_eq!(secret.fingerprint(), "619d5d802f87bcbac8d1ff69e8d2f609");
    }

    #[test]
    fn a_short_secret_is_refused_and_none_is_printed() {
        let error = "correct horse".parse::<Secret>().unwrap_err();
        assert!(error.contains("13 characters") && error.contains("tercet init"), "{error}");
        let secret = Secret::random();
        assert!(!format!("{secret:?}").contains(secret.expose()));
    }
}
