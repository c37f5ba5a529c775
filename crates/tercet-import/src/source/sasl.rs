//! The login: PLAIN (RFC 4616) and SCRAM (RFC 5802), as Kafka has them.
//!
//! Kafka takes names and passwords as they are, without SASLprep, and has no channel binding.

use std::num::NonZeroU32;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use bytes::Bytes;
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{digest, hmac, pbkdf2};

use super::connection::Connection;
use super::{Cause, Code, requests};
use crate::properties::Login;

/// Fewer make a password easy to guess, and more cost too much time. Kafka allows up to 16,384.
const ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=100_000;

/// The mechanisms that an error may name. Any other word of a broker may be a secret.
const MECHANISMS: [&str; 6] =
    ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "GSSAPI", "OAUTHBEARER", "AWS_MSK_IAM"];

pub(crate) type Hash = (hmac::Algorithm, pbkdf2::Algorithm);
pub(crate) static SHA_256: Hash = (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256);
static SHA_512: Hash = (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512);

/// The client's side of one exchange of SCRAM.
pub(crate) struct Scram {
    hash: Hash,
    nonce: String,
    /// The first message, without its header.
    first: String,
}

/// The server's first message.
pub(crate) struct Challenge<'a> {
    text: &'a str,
    nonce: &'a str,
    salt: Vec<u8>,
    iterations: NonZeroU32,
}

/// Logs in, and returns for how long that lasts, unless it is for ever.
pub(super) async fn log_in(
    connection: &mut Connection,
    login: &Login,
) -> Result<Option<Duration>, Cause> {
    let Login { mechanism, user, password } = login;
    let refusal = |why: String| Err(Cause::Security(why));
    match connection.ask(&requests::sasl_handshake(mechanism)).await {
        Ok(None) => {}
        Ok(Some(offered)) => {
            let known: Vec<_> =
                MECHANISMS.into_iter().filter(|it| offered.iter().any(|o| o == it)).collect();
            let known = if known.is_empty() { "others".into() } else { known.join(", ") };
            return refusal(format!("offers not {mechanism}, but {known}: set sasl.mechanism"));
        }
        Err(Cause::Refused(_, Code::ILLEGAL_SASL_STATE)) => {
            return refusal("expects no login: set security.protocol to PLAINTEXT or SSL".into());
        }
        Err(cause) => return Err(cause),
    }
    let hash = match *mechanism {
        "SCRAM-SHA-256" => SHA_256,
        "SCRAM-SHA-512" => SHA_512,
        _ => return Ok(exchange(connection, &format!("\0{user}\0{password}")).await?.1),
    };
    let mut random = [0; 24];
    SystemRandom::new().fill(&mut random).expect("the system has random numbers");
    let scram = Scram::new(hash, user, &BASE64.encode(random));
    let (challenge, _) = exchange(connection, &format!("n,,{}", scram.first)).await?;
    let challenge = scram.challenge(&challenge).ok_or(Cause::Malformed("SaslAuthenticate"))?;
    let (proof, expected) = scram.prove(&challenge, password);
    let (signature, lifetime) = exchange(connection, &proof).await?;
    if signature.split(|byte| *byte == b',').next() != Some(expected.as_bytes()) {
        return refusal("cannot prove that it knows the password: check its address".into());
    }
    Ok(lifetime)
}

async fn exchange(
    connection: &mut Connection,
    message: &str,
) -> Result<(Bytes, Option<Duration>), Cause> {
    match connection.ask(&requests::sasl_authenticate(message.as_bytes())).await {
        Err(Cause::Refused(_, Code::SASL_AUTHENTICATION_FAILED)) => Err(Cause::Security(
            "refuses the login: check the user's name, the password and sasl.mechanism".into(),
        )),
        result => result,
    }
}

impl Scram {
    pub(crate) fn new(hash: Hash, user: &str, nonce: &str) -> Self {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        Self { hash, nonce: nonce.to_owned(), first: format!("n={user},r={nonce}") }
    }

    pub(crate) fn challenge<'a>(&self, message: &'a [u8]) -> Option<Challenge<'a>> {
        let text = std::str::from_utf8(message).ok()?;
        let mut fields = text.split(',');
        let mut field = |name| fields.next()?.strip_prefix(name);
        let nonce = field("r=").filter(|it| it.starts_with(&self.nonce) && *it != self.nonce)?;
        let salt = BASE64.decode(field("s=")?).ok()?;
        let iterations = field("i=")?.parse().ok().filter(|count| ITERATIONS.contains(count))?;
        Some(Challenge { text, nonce, salt, iterations: NonZeroU32::new(iterations)? })
    }

    /// Returns the client's last message, and the one that the server must answer with.
    fn prove(&self, challenge: &Challenge<'_>, password: &str) -> (String, String) {
        let Challenge { text, nonce, salt, iterations } = challenge;
        let (mac, derivation) = self.hash;
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(mac, key), text.as_bytes());
        let mut salted = vec![0; mac.digest_algorithm().output_len()];
        pbkdf2::derive(derivation, *iterations, salt, password.as_bytes(), &mut salted);

        let last = format!("c=biws,r={nonce}");
        let transcript = format!("{},{text},{last}", self.first);
        let key = sign(&salted, "Client Key");
        let mask = sign(digest::digest(mac.digest_algorithm(), key.as_ref()).as_ref(), &transcript);
        let proof: Vec<u8> = key.as_ref().iter().zip(mask.as_ref()).map(|(a, b)| a ^ b).collect();
        let signature = sign(sign(&salted, "Server Key").as_ref(), &transcript);
        (format!("{last},p={}", BASE64.encode(proof)), format!("v={}", BASE64.encode(signature)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

    #[test]
    fn scram_gives_the_messages_of_rfc_7677() {
        let scram = Scram::new(SHA_256, "user", &NONCE[..20]);
        assert_eq!(scram.first, "n=user,r=rOprNGfwEbeRWgbNEkqO");
        let challenge = format!("r={NONCE},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        let (proof, signature) =
            scram.prove(&scram.challenge(challenge.as_bytes()).unwrap(), "pencil");
        let expected = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        assert_eq!(proof, format!("c=biws,r={NONCE},p={expected}"));
        assert_eq!(signature, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    }

    #[test]
    fn a_challenge_must_extend_the_nonce_and_have_a_sane_cost() {
        let scram = Scram::new(SHA_256, "a=b,c", "our");
        assert_eq!(scram.first, "n=a=3Db=2Cc,r=our");
        assert!(scram.challenge(b"r=ours,s=AQID,i=4096,x=extension").is_some());
        for bad in [
            "r=theirs,s=AQID,i=4096",
            "r=our,s=AQID,i=4096",
            "r=ours,s=AQID,i=1",
            "r=ours,s=AQID,i=4000000000",
            "r=ours,s=?,i=4096",
            "m=needed,r=ours,s=AQID,i=4096",
        ] {
            assert!(scram.challenge(bad.as_bytes()).is_none(), "{bad}");
        }
    }
}
