//! Access to the client port of a cluster with a secret: tokens, their rights, and TLS.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::http::{HeaderMap, header};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::signature::{Error as SignatureError, Signer, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use ring::hmac::{self, HMAC_SHA256};
use rustls::ServerConfig as TlsConfig;
use rustls::version::{TLS12, TLS13};
use serde::{Deserialize, Serialize};
use tercet_client::{Access, ApiError, Reason, tls_provider};
use tokio::net::TcpStream;
use tokio_rustls::{Accept, TlsAcceptor};

use crate::config::ServerConfig;
use crate::secret::Secret;

/// A right of a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Right {
    /// Read records, the status and the metrics.
    Read,
    /// Append records.
    Append,
    /// Change the cluster: transfer leadership, delete the oldest records, use the lab. It includes
    /// the other rights.
    Operate,
}

impl Right {
    /// All rights.
    pub const ALL: [Self; 3] = [Self::Read, Self::Append, Self::Operate];

    /// Returns the name of the right in tokens and commands.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Append => "append",
            Self::Operate => "operate",
        }
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Right {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let right = Self::ALL.into_iter().find(|right| right.as_str() == name);
        right.ok_or_else(|| "a right is read, append or operate".to_owned())
    }
}

/// The client that makes a request, as its token names it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Principal {
    #[serde(rename = "sub")]
    pub(crate) name: String,
    may: Vec<Right>,
    /// When the token expires, in seconds since 1970.
    #[serde(rename = "exp", skip_serializing_if = "Option::is_none", default)]
    expires: Option<u64>,
}

impl Principal {
    /// Checks that the principal has a right.
    ///
    /// # Errors
    /// `FORBIDDEN` if it has not.
    pub(crate) fn check(&self, right: Right) -> Result<(), ApiError> {
        if self.may.contains(&right) || self.may.contains(&Right::Operate) {
            return Ok(());
        }
        let may: Vec<&str> = self.may.iter().map(|right| right.as_str()).collect();
        let why = format!(
            "the token \"{}\" may {}, but this needs the right to {right}: make another one with \
             `tercet token --may {right}`",
            self.name,
            may.join(" and "),
        );
        Err(ApiError::new(Reason::Forbidden, why))
    }
}

impl Secret {
    /// Makes a token with these rights, which all nodes with this secret accept. It is a JSON Web
    /// Token (HS256). `name` says in logs who has it.
    ///
    /// # Panics
    /// If the time is beyond the reach of the system's clock.
    pub fn token(&self, name: &str, may: &[Right], valid_for: Option<Duration>) -> String {
        let expires = valid_for.map(|valid_for| {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            now.saturating_add(valid_for).as_secs()
        });
        let claims = Principal { name: name.to_owned(), may: may.to_vec(), expires };
        install_hmac();
        let key = EncodingKey::from_secret(&self.token_key()).expect("the key is not empty");
        jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &key)
            .expect("text and numbers can be signed")
    }
}

/// Checks the tokens of clients.
#[derive(Debug)]
struct Tokens {
    key: DecodingKey,
    validation: Validation,
}

impl Tokens {
    fn new(secret: &Secret) -> Self {
        install_hmac();
        let mut validation = Validation::new(Algorithm::HS256);
        // A token may have no end. If it has one, it is checked.
        validation.required_spec_claims.clear();
        let key = DecodingKey::from_secret(&secret.token_key()).expect("the key is not empty");
        Self { key, validation }
    }

    fn check(&self, token: &str) -> Result<Principal, ApiError> {
        let decoded = jsonwebtoken::decode(token, &self.key, &self.validation);
        decoded.map(|decoded| decoded.claims).map_err(|error| {
            #[allow(clippy::wildcard_enum_match_arm, reason = "the others mean that it is broken")]
            let why = match error.kind() {
                ErrorKind::ExpiredSignature => "the token has expired",
                ErrorKind::InvalidSignature => "the token is not of this cluster's secret",
                _ => "this is no whole token",
            };
            ApiError::new(Reason::Unauthenticated, format!("{why}: {MAKE_ONE}"))
        })
    }
}

const MAKE_ONE: &str = "make one with `tercet token` and the cluster's configuration file";

/// The keys and certificates by which a node with a secret recognises its clients.
#[derive(Debug)]
pub(crate) struct Guard {
    tokens: Tokens,
    tls: Arc<TlsConfig>,
    /// The access with which this node reads from the client ports of the others.
    pub(crate) own: Access,
}

impl Guard {
    pub(crate) fn new(secret: &Secret, config: &ServerConfig) -> Self {
        const VALID: &str = "the certificates were made for this";
        let credentials = secret.issue(config.node, &names(config));
        let chain = vec![credentials.certificate, credentials.authority];
        let mut tls = TlsConfig::builder_with_provider(tls_provider())
            .with_protocol_versions(&[&TLS13, &TLS12])
            .expect("the provider knows both versions")
            .with_no_client_auth()
            .with_single_cert(chain, credentials.key)
            .expect(VALID);
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let token = secret.token(&format!("n{}", config.node), &[Right::Read], None);
        let own = Access { token, authority: credentials.fingerprint };
        Self { tokens: Tokens::new(secret), tls: Arc::new(tls), own }
    }

    /// Begins TLS with a client.
    pub(crate) fn accept(&self, stream: TcpStream) -> Accept<TcpStream> {
        TlsAcceptor::from(Arc::clone(&self.tls)).accept(stream)
    }

    /// Returns who makes a request.
    ///
    /// # Errors
    /// `UNAUTHENTICATED` if it has no valid token.
    pub(crate) fn principal(&self, headers: &HeaderMap) -> Result<Principal, ApiError> {
        let token = token_of(headers).ok_or_else(|| {
            let why = format!(
                "this cluster asks for a token, as \"Authorization: Bearer TOKEN\" or as a password: \
                 {MAKE_ONE}"
            );
            ApiError::new(Reason::Unauthenticated, why)
        })?;
        self.tokens.check(&token)
    }
}

/// Returns the token of a request. Programs that only know names and passwords, such as browsers, send
/// it as the password.
fn token_of(headers: &HeaderMap) -> Option<String> {
    let (kind, value) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let value = value.trim();
    if kind.eq_ignore_ascii_case("bearer") {
        return Some(value.to_owned()).filter(|token| !token.is_empty());
    }
    if !kind.eq_ignore_ascii_case("basic") {
        return None;
    }
    let pair = String::from_utf8(BASE64_STANDARD.decode(value).ok()?).ok()?;
    Some(pair.split_once(':')?.1.to_owned())
}

/// Returns the names and addresses under which clients reach a node.
fn names(config: &ServerConfig) -> Vec<String> {
    let own = config.members.get(&config.node).into_iter().chain(&config.advertise);
    let hosts = own.filter_map(|address| Some(address.rsplit_once(':')?.0));
    let hosts = hosts.map(|host| host.trim_matches(['[', ']']).to_owned());
    let mut names: Vec<String> = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).to_vec();
    names.extend(hosts);
    names.push(config.listen.ip().to_string());
    names.retain(|name| !name.parse().is_ok_and(|address: IpAddr| address.is_unspecified()));
    names.sort_unstable();
    names.dedup();
    names
}

/// HMAC with SHA-256, by the library that also does TLS.
struct Hmac(hmac::Key);

impl Hmac {
    fn new(algorithm: Algorithm, key: &[u8]) -> Result<Box<Self>, jsonwebtoken::errors::Error> {
        if algorithm != Algorithm::HS256 {
            return Err(ErrorKind::UnsupportedAlgorithm.into());
        }
        Ok(Box::new(Self(hmac::Key::new(HMAC_SHA256, key))))
    }
}

impl Signer<Vec<u8>> for Hmac {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, SignatureError> {
        Ok(hmac::sign(&self.0, message).as_ref().to_vec())
    }
}

impl Verifier<Vec<u8>> for Hmac {
    /// Takes the same time wherever the two signatures differ.
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), SignatureError> {
        hmac::verify(&self.0, message, signature).map_err(|_| SignatureError::new())
    }
}

impl JwtSigner for Hmac {
    fn algorithm(&self) -> Algorithm {
        Algorithm::HS256
    }
}

impl JwtVerifier for Hmac {
    fn algorithm(&self) -> Algorithm {
        Algorithm::HS256
    }
}

/// Gives the library for tokens its cryptography, unless the program around this node has done so.
fn install_hmac() {
    static HMAC: CryptoProvider = CryptoProvider {
        signer_factory: |algorithm, key| Ok(Hmac::new(*algorithm, key.as_bytes())?),
        verifier_factory: |algorithm, key| Ok(Hmac::new(*algorithm, key.try_get_as_bytes()?)?),
        key_utils: KeyUtils::new_unimplemented(),
    };
    let _ = HMAC.install_default();
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn guard(secret: &Secret) -> Guard {
        Guard::new(secret, &ServerConfig::new(1, [(1, "10.0.0.1:7201")], "", ([0, 0, 0, 0], 7101)))
    }

    fn with(authorization: &str) -> HeaderMap {
        let value = HeaderValue::from_str(authorization).unwrap();
        [(header::AUTHORIZATION, value)].into_iter().collect()
    }

    #[test]
    fn a_token_says_who_asks_and_what_they_may_do() {
        let secret = Secret::random();
        let guard = guard(&secret);
        let token = secret.token("billing", &[Right::Append], Some(Duration::from_secs(60)));
        let password = BASE64_STANDARD.encode(format!("anybody:{token}"));
        for given in [format!("Bearer {token}"), format!("basic {password}")] {
            let principal = guard.principal(&with(&given)).unwrap();
            assert_eq!(principal.name, "billing");
            assert_eq!(principal.check(Right::Append), Ok(()));
            let refused = principal.check(Right::Read).unwrap_err();
            assert_eq!(refused.reason, Reason::Forbidden);
            assert!(refused.message.contains("\"billing\" may append"), "{refused}");
        }
        let operator = secret.token("ops", &[Right::Operate], None);
        let operator = guard.principal(&with(&format!("Bearer {operator}"))).unwrap();
        assert_eq!(Right::ALL.map(|right| operator.check(right)), [Ok(()), Ok(()), Ok(())]);
    }

    #[test]
    fn other_tokens_are_refused_with_the_reason() {
        let secret = Secret::random();
        let guard = guard(&secret);
        let refused = |headers: &HeaderMap| {
            let error = guard.principal(headers).unwrap_err();
            assert_eq!(error.reason, Reason::Unauthenticated);
            assert!(error.message.contains("`tercet token`"), "{error}");
            error.message
        };
        let token = |secret: &Secret| secret.token("x", &[Right::Operate], None);
        let own = token(&secret);
        assert!(refused(&HeaderMap::new()).contains("asks for a token"));
        assert!(refused(&with("Bearer")).contains("asks for a token"));
        assert!(refused(&with("Digest x")).contains("asks for a token"));
        assert!(refused(&with("Bearer x")).contains("no whole token"));
        assert!(refused(&with(&format!("Bearer {}", token(&Secret::random())))).contains("not of"));
        let [head, claims, signature] = own.split('.').collect::<Vec<_>>()[..] else {
            panic!("three parts")
        };
        // Each part of a token counts, and no token may choose how it is checked.
        let encode = |text: &str| base64::prelude::BASE64_URL_SAFE_NO_PAD.encode(text);
        let unsigned = encode(r#"{"alg":"none","typ":"JWT"}"#);
        let more = encode(r#"{"sub":"x","may":["operate"],"exp":99999999999}"#);
        for forged in [
            format!("{unsigned}.{claims}."),
            format!("{unsigned}.{claims}.{signature}"),
            format!("{head}.{more}.{signature}"),
            format!("{head}.{claims}."),
            format!("{head}.{claims}.{}", &signature[..signature.len() - 4]),
        ] {
            refused(&with(&format!("Bearer {forged}")));
        }
        // The library allows for clocks that differ by a minute.
        let past = Principal { name: "x".into(), may: vec![Right::Read], expires: Some(1) };
        let key = EncodingKey::from_secret(&secret.token_key()).unwrap();
        let past = jsonwebtoken::encode(&Header::new(Algorithm::HS256), &past, &key).unwrap();
        assert!(refused(&with(&format!("Bearer {past}"))).contains("has expired"));
    }

    #[test]
    fn a_certificate_has_the_names_that_clients_use() {
        let mut config = ServerConfig::new(1, [(1, "[fd00::1]:7201")], "", ([0, 0, 0, 0], 7101));
        config.advertise = Some("log1.example:7101".to_owned());
        let expected = ["127.0.0.1", "::1", "fd00::1", "localhost", "log1.example"];
        assert_eq!(names(&config), expected);
    }
}
