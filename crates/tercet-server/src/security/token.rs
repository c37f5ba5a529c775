//! Tokens, which give a client its name and its [`Grant`].

use std::time::Duration;

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::signature::{Error as SignatureError, Signer, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use ring::hmac::{self, HMAC_SHA256};
use serde::{Deserialize, Serialize};
use tercet_client::Access;
use tercet_streams::ClientName;

use super::{Grant, GroupPattern, Prefix, Principal, Right, Secret, since_1970};

/// The content of a token.
///
/// Release 0.4.0 knows only `may` and `limited`, and lets a reader change every group. A token
/// without `grant` is of that time, and keeps these rights. One with `grant` repeats in the older
/// claims only the rights that mean the same there, so that it gains nothing on such a node.
#[derive(Serialize, Deserialize)]
struct Claims {
    #[serde(rename = "sub")]
    name: String,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    grant: Option<Grant>,
    /// The rights for everything.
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
    prefixes: Vec<Prefix>,
}

impl Claims {
    fn new(name: &ClientName, grant: &Grant, expires: Option<u64>) -> Self {
        // The rights for the older claims. There, the right to read would open every group.
        let may_change_all_groups =
            grant.is_everything() || grant.groups.contains(&GroupPattern::all());
        let may = if may_change_all_groups {
            Vec::from_iter(grant.may.iter().copied().filter(|right| *right != Right::Monitor))
        } else if grant.has(Right::Append) {
            vec![Right::Append]
        } else {
            Vec::new()
        };
        let prefixes = grant.prefixes.clone();
        let name = name.to_string();
        let grant = Some(grant.clone());
        if prefixes.is_empty() {
            return Self { name, grant, may, limited: None, expires };
        }
        Self { name, grant, may: Vec::new(), limited: Some(Limited { may, prefixes }), expires }
    }

    fn into_grant(self) -> Grant {
        let groups = vec![GroupPattern::all()];
        match (self.grant, self.limited) {
            (Some(grant), _) => grant,
            (None, Some(Limited { may, prefixes })) => Grant { may, prefixes, groups },
            (None, None) => Grant { may: self.may, prefixes: Vec::new(), groups },
        }
    }
}

impl Secret {
    /// Makes a token with these rights for all streams, which all nodes with this secret accept. It
    /// is a JSON Web Token (HS256). `name` says who has it.
    ///
    /// # Panics
    /// If the time is beyond the reach of the system's clock.
    pub fn token(&self, name: &ClientName, may: &[Right], valid_for: Option<Duration>) -> String {
        self.token_with(name, &Grant::of(may), valid_for)
    }

    /// Makes a token as [`Self::token`] does, with prefixes or groups.
    ///
    /// # Panics
    /// If the time is beyond the reach of the system's clock.
    pub fn token_with(
        &self,
        name: &ClientName,
        grant: &Grant,
        valid_for: Option<Duration>,
    ) -> String {
        let expires = valid_for.map(|valid_for| since_1970().saturating_add(valid_for).as_secs());
        self.sign(&Claims::new(name, grant, expires))
    }

    fn sign(&self, claims: &impl Serialize) -> String {
        install_hmac();
        let key = EncodingKey::from_secret(&self.token_key()).expect("the key is not empty");
        jsonwebtoken::encode(&Header::new(Algorithm::HS256), claims, &key)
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
            let name =
                ClientName::new(&claims.name).ok_or_else(|| refuse("the token has no name"))?;
            let expires = claims.expires.map(Duration::from_secs);
            return Ok(Principal { name, expires, grant: claims.into_grant() });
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
    use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
    use serde_json::{Map, Value, json};
    use tercet_client::Reason;

    use super::*;
    use crate::net::headers::token_of;
    use crate::security::Scope;

    fn principal(secret: &Secret, headers: &HeaderMap) -> Result<Principal, String> {
        let token = token_of(headers).unwrap().expect("there is a token");
        Tokens::new(&[Secret::random(), secret.clone()]).check(&token)
    }

    fn with(authorization: &str) -> HeaderMap {
        let value = HeaderValue::from_bytes(authorization.as_bytes()).unwrap();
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
        assert!(Right::ALL.into_iter().all(|right| operator.may(right, Scope::Cluster)));
    }

    fn grant_in(secret: &Secret, token: &str) -> Grant {
        principal(secret, &with(&format!("Bearer {token}"))).unwrap().grant
    }

    #[test]
    fn a_token_of_0_4_0_keeps_its_rights() {
        let secret = Secret::random();
        let plain = secret.sign(&json!({"sub": "a", "may": ["read"]}));
        let expected = json!({"may": ["read"], "groups": ["*"]});
        assert_eq!(json!(grant_in(&secret, &plain)), expected);
        let limited = json!({"may": ["operate"], "prefixes": ["a."]});
        let limited = secret.sign(&json!({"sub": "a", "may": [], "limited": limited}));
        let expected = json!({"may": ["operate"], "prefixes": ["a."], "groups": ["*"]});
        assert_eq!(json!(grant_in(&secret, &limited)), expected);
    }

    #[test]
    fn a_token_gains_nothing_on_a_node_of_0_4_0() {
        let secret = Secret::random();
        for (grant, there) in [
            (json!({"may": ["read"]}), json!({"may": []})),
            (json!({"may": ["monitor"]}), json!({"may": []})),
            (json!({"may": ["append", "read"], "groups": ["g*"]}), json!({"may": ["append"]})),
            (json!({"may": ["monitor", "read"], "groups": ["*"]}), json!({"may": ["read"]})),
            (json!({"may": ["operate"]}), json!({"may": ["operate"]})),
            (
                json!({"may": ["operate"], "prefixes": ["a."], "groups": ["g"]}),
                json!({"may": [], "limited": {"may": ["append"], "prefixes": ["a."]}}),
            ),
        ] {
            let grant: Grant = serde_json::from_value(grant).unwrap();
            let token = secret.token_with(&"shop".parse().unwrap(), &grant, None);
            assert_eq!(grant_in(&secret, &token), grant);
            let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap()).unwrap();
            let mut claims: Map<String, Value> = serde_json::from_slice(&claims).unwrap();
            claims.retain(|name, _| name == "may" || name == "limited");
            assert_eq!(Value::Object(claims), there);
        }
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
        let encode = |text: &str| BASE64_URL_SAFE_NO_PAD.encode(text);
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
        let past = secret.sign(&json!({"sub": "x", "may": ["read"], "exp": 1}));
        assert!(refused(&with(&format!("Bearer {past}"))).contains("has expired"));
    }
}
