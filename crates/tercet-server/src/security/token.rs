//! The rights of clients, and the tokens that give them.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::signature::{Error as SignatureError, Signer, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use ring::hmac::{self, HMAC_SHA256};
use serde::{Deserialize, Serialize};
use tercet_client::{Access, ApiError, Reason};
use tercet_replica::{ClientName, NAME_BYTES_MAX, Name};

use super::{Secret, since_1970};

/// A right of a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Right {
    /// Read records, the status and the metrics.
    Read,
    /// Append records.
    Append,
    /// Change the cluster: transfer leadership, change members, delete the oldest records, revoke
    /// names, use the lab. It includes the other rights.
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

/// The beginning of the names of streams, to which a token limits its rights.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Prefix(String);

impl FromStr for Prefix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let begins_partition = text.ends_with(':') && format!("{text}1").parse::<Name>().is_ok();
        if text.parse::<Name>().is_ok() || begins_partition || matches!(text, "." | "..") {
            return Ok(Self(text.to_owned()));
        }
        Err(format!(
            "a prefix is the beginning of a name, without a wildcard: 1 to {NAME_BYTES_MAX} of the \
             characters A-Z, a-z, 0-9, '.', '_' and '-'"
        ))
    }
}

/// The object for which a right is needed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope<'a> {
    /// The cluster. A right that is limited to prefixes is not enough.
    Cluster,
    Stream(&'a Name),
    /// Any stream at all.
    Any,
}

/// The client that makes a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Principal {
    pub(crate) name: ClientName,
    pub(super) may: Vec<Right>,
    /// If set, the rights hold only for streams whose names begin with one of these.
    pub(super) prefixes: Option<Vec<String>>,
    /// When its token or its certificate expires, since 1970.
    pub(super) expires: Option<Duration>,
}

/// The content of a token.
#[derive(Serialize, Deserialize)]
struct Claims {
    #[serde(rename = "sub")]
    name: String,
    /// The rights for everything. A node of an older release reads only these, so a token with `limited`
    /// has none.
    may: Vec<Right>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    limited: Option<Limited>,
    /// When the token expires, in seconds since 1970.
    #[serde(rename = "exp", skip_serializing_if = "Option::is_none", default)]
    expires: Option<u64>,
}

/// Rights for the streams whose names begin with one of the prefixes.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Limited {
    may: Vec<Right>,
    prefixes: Vec<String>,
}

impl Principal {
    /// Checks that the principal has a right.
    ///
    /// # Errors
    /// `FORBIDDEN` if it has not.
    pub(crate) fn check(&self, right: Right, scope: Scope<'_>) -> Result<(), ApiError> {
        if self.may.contains(&right) || self.may.contains(&Right::Operate) {
            return self.check_scope(scope);
        }
        let may: Vec<&str> = self.may.iter().map(|right| right.as_str()).collect();
        let why = format!(
            "\"{}\" may {}, but this needs the right to {right}: use a token from `tercet token --may \
             {right}`, or a certificate with OU=tercet-{right}",
            self.name,
            may.join(" and "),
        );
        Err(ApiError::new(Reason::Forbidden, why))
    }

    fn check_scope(&self, scope: Scope<'_>) -> Result<(), ApiError> {
        let Some(prefixes) = &self.prefixes else { return Ok(()) };
        let needs = match scope {
            Scope::Any => return Ok(()),
            Scope::Stream(name)
                if prefixes.iter().any(|prefix| name.as_str().starts_with(prefix)) =>
            {
                return Ok(());
            }
            Scope::Stream(name) => {
                format!("the stream {name}: use a token with a --prefix of that name")
            }
            Scope::Cluster => "the whole cluster: use a token without --prefix".to_owned(),
        };
        let why = format!(
            "\"{}\" may use only streams whose names begin with {}, but this is for {needs}",
            self.name,
            prefixes.join(" or "),
        );
        Err(ApiError::new(Reason::Forbidden, why))
    }

    /// Returns the prefixes of the names that begin with `wanted` and that the principal's rights hold
    /// for. They are sorted, and none begins with another.
    pub(crate) fn narrow(&self, wanted: &str) -> Vec<String> {
        let Some(own) = &self.prefixes else { return vec![wanted.to_owned()] };
        let related = own.iter().filter(|own| own.starts_with(wanted) || wanted.starts_with(*own));
        let mut prefixes: Vec<String> =
            related.map(|own| own.as_str().max(wanted).to_owned()).collect();
        prefixes.sort();
        prefixes.dedup_by(|later, earlier| later.starts_with(&*earlier));
        prefixes
    }
}

impl Secret {
    /// Makes a token with these rights, which all nodes with this secret accept. It is a JSON Web
    /// Token (HS256). `name` says who has it.
    ///
    /// # Panics
    /// If the time is beyond the reach of the system's clock.
    pub fn token(&self, name: &ClientName, may: &[Right], valid_for: Option<Duration>) -> String {
        self.token_for_prefixes(name, may, &[], valid_for)
    }

    /// Makes a token as [`Self::token`] does. If there are prefixes, its rights hold only for the streams
    /// whose names begin with one of them, and not for the cluster.
    ///
    /// # Panics
    /// If the time is beyond the reach of the system's clock.
    pub fn token_for_prefixes(
        &self,
        name: &ClientName,
        may: &[Right],
        prefixes: &[Prefix],
        valid_for: Option<Duration>,
    ) -> String {
        let expires = valid_for.map(|valid_for| since_1970().saturating_add(valid_for).as_secs());
        let mut claims =
            Claims { name: name.to_string(), may: may.to_vec(), limited: None, expires };
        if !prefixes.is_empty() {
            let prefixes = prefixes.iter().map(|Prefix(text)| text.clone()).collect();
            claims.limited = Some(Limited { may: std::mem::take(&mut claims.may), prefixes });
        }
        install_hmac();
        let key = EncodingKey::from_secret(&self.token_key()).expect("the key is not empty");
        jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &key)
            .expect("text and numbers can be signed")
    }

    /// Returns the access for a part of this program.
    pub fn access(&self, part: &'static str, may: &[Right]) -> Access {
        let token = self.token(&ClientName::own(part), may, None);
        Access::Token { token, authority: self.fingerprint() }
    }
}

/// Checks the tokens of clients.
#[derive(Debug, Default)]
pub(super) struct Tokens {
    /// One key for each secret.
    keys: Vec<DecodingKey>,
    validation: Validation,
}

impl Tokens {
    pub(super) fn new(secrets: &[Secret]) -> Self {
        let mut validation = Validation::new(Algorithm::HS256);
        // A token may have no end. If it has one, it is checked.
        validation.required_spec_claims.clear();
        validation.leeway = 0;
        let key = |secret: &Secret| {
            install_hmac();
            DecodingKey::from_secret(&secret.token_key()).expect("the key is not empty")
        };
        Self { keys: secrets.iter().map(key).collect(), validation }
    }

    /// Returns who has a token, or the reason why it is refused.
    pub(super) fn check(&self, token: &str) -> Result<Principal, String> {
        let refuse = |why| format!("{why}: {MAKE_ONE}");
        for key in &self.keys {
            let claims: Claims = match jsonwebtoken::decode(token, key, &self.validation) {
                Ok(decoded) => decoded.claims,
                Err(error) if *error.kind() == ErrorKind::InvalidSignature => continue,
                Err(error) if *error.kind() == ErrorKind::ExpiredSignature => {
                    return Err(refuse("the token has expired"));
                }
                Err(_) => return Err(refuse("this is no whole token")),
            };
            let (may, prefixes) = match claims.limited {
                Some(Limited { may, prefixes }) => (may, Some(prefixes)),
                None => (claims.may, None),
            };
            return Ok(Principal {
                name: ClientName::new(&claims.name)
                    .ok_or_else(|| refuse("the token has no name"))?,
                may,
                prefixes,
                expires: claims.expires.map(Duration::from_secs),
            });
        }
        Err(refuse("the token is not of this cluster's secret"))
    }
}

pub(super) const MAKE_ONE: &str =
    "make one with `tercet token` and the cluster's configuration file";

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
    use axum::http::{HeaderMap, HeaderValue};
    use base64::prelude::{BASE64_STANDARD, Engine as _};

    use super::*;
    use crate::net::headers::token_of;

    fn principal(secret: &Secret, headers: &HeaderMap) -> Result<Principal, String> {
        let token = token_of(headers).unwrap().expect("there is a token");
        Tokens::new(&[Secret::random(), secret.clone()]).check(&token)
    }

    fn with(authorization: &str) -> HeaderMap {
        let value = HeaderValue::from_str(authorization).unwrap();
        [(axum::http::header::AUTHORIZATION, value)].into_iter().collect()
    }

    #[test]
    fn a_token_says_who_asks_and_what_they_may_do() {
        let secret = Secret::random();
        let token = secret.token(
            &"billing".parse().unwrap(),
            &[Right::Append],
            Some(Duration::from_secs(60)),
        );
        let password = BASE64_STANDARD.encode(format!("anybody:{token}"));
        for given in [format!("Bearer {token}"), format!("basic {password}")] {
            let principal = principal(&secret, &with(&given)).unwrap();
            assert_eq!(principal.name.as_str(), "billing");
            assert_eq!(principal.check(Right::Append, Scope::Cluster), Ok(()));
            let refused = principal.check(Right::Read, Scope::Cluster).unwrap_err();
            assert_eq!(refused.reason, Reason::Forbidden);
            assert!(refused.message.contains("\"billing\" may append"), "{refused}");
        }
        let operator = secret.token(&"ops".parse().unwrap(), &[Right::Operate], None);
        let operator = principal(&secret, &with(&format!("Bearer {operator}"))).unwrap();
        assert_eq!(
            Right::ALL.map(|right| operator.check(right, Scope::Cluster)),
            [Ok(()), Ok(()), Ok(())]
        );
    }

    fn limited(secret: &Secret, prefixes: &[&str]) -> String {
        let prefixes: Vec<Prefix> = prefixes.iter().map(|text| text.parse().unwrap()).collect();
        secret.token_for_prefixes(&"shop".parse().unwrap(), &[Right::Operate], &prefixes, None)
    }

    #[test]
    fn a_limited_token_has_no_rights_in_the_claim_that_older_nodes_read() {
        let token = limited(&Secret::random(), &["a."]);
        let claims =
            base64::prelude::BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap());
        assert_eq!(
            String::from_utf8(claims.unwrap()).unwrap(),
            r#"{"sub":"shop","may":[],"limited":{"may":["operate"],"prefixes":["a."]}}"#
        );
        for bad in ["", "shop*", "a b", "ä", &"a".repeat(250)] {
            assert!(bad.parse::<Prefix>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_list_is_narrowed_to_the_names_that_may_be_read() {
        let secret = Secret::random();
        let token = limited(&secret, &["b", "ab", "ba", "aab", "ab"]);
        let principal = principal(&secret, &with(&format!("Bearer {token}"))).unwrap();
        let words = ["", "a", "aa", "aab", "aaba", "ab", "abb", "b", "ba", "bb", "c"];
        for wanted in words {
            let prefixes = principal.narrow(wanted);
            assert!(prefixes.is_sorted());
            for word in &words[1..] {
                let may =
                    principal.check(Right::Read, Scope::Stream(&word.parse().unwrap())).is_ok();
                let listed = prefixes.iter().filter(|prefix| word.starts_with(*prefix)).count();
                assert_eq!(listed, usize::from(may && word.starts_with(wanted)), "{wanted} {word}");
            }
        }
        assert_eq!(principal.narrow(""), ["aab", "ab", "b"]);
    }

    #[test]
    fn other_tokens_are_refused_with_the_reason() {
        let secret = Secret::random();
        let refused = |headers: &HeaderMap| {
            let error = principal(&secret, headers).unwrap_err();
            assert!(error.contains("`tercet token`"), "{error}");
            error
        };
        let token = |secret: &Secret| secret.token(&"x".parse().unwrap(), &[Right::Operate], None);
        let own = token(&secret);
        assert_eq!(token_of(&HeaderMap::new()), Ok(None));
        for unreadable in ["Digest x", "Basic ?", "Basic eA==", &own] {
            assert!(token_of(&with(unreadable)).unwrap_err().contains("Bearer TOKEN"));
        }
        assert_eq!(token_of(&with(&format!("Bearer \u{feff}{own}"))), Ok(Some(own.clone())));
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
        let past =
            Claims { name: "x".into(), may: vec![Right::Read], limited: None, expires: Some(1) };
        let key = EncodingKey::from_secret(&secret.token_key()).unwrap();
        let past = jsonwebtoken::encode(&Header::new(Algorithm::HS256), &past, &key).unwrap();
        assert!(refused(&with(&format!("Bearer {past}"))).contains("has expired"));
    }
}
