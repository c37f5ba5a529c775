//! When the certificates of a user's own PKI expire, and what follows for the node.
//!
//! A chain ends with its earliest certificate. rustls does not check the dates of an authority, but
//! OpenSSL and Go do, so an expired one shuts out only some clients.

use rustls::pki_types::CertificateDer;
use tercet_client::Pki;
use tercet_client::v1::CertificateStatus;
use x509_cert::der::Decode as _;
use x509_cert::time::Time;
use x509_cert::{Certificate, TbsCertificate};

use super::{Security, since_1970};

/// The shortest warning for an issuer that expires before the node's certificate. No routine that
/// renews the node's certificate expects that.
const ISSUER_WARNING_MS: u64 = 30 * 86_400_000;

/// The certificates in the files of a node.
#[derive(Debug, Default)]
pub(crate) struct CertificateExpiry {
    /// In the order in which they expire.
    pub(crate) certificates: Vec<CertificateStatus>,
    /// The time after which no client can connect. `None` if clients have another way in.
    clients_until_ms: Option<u64>,
}

impl Security {
    /// Lists the certificates of your own PKI, in the order in which they expire.
    pub fn certificates(&self) -> Vec<CertificateStatus> {
        CertificateExpiry::of(self).certificates
    }

    /// Returns a sentence for each certificate that has expired, or should be renewed now.
    pub fn expiry_warnings(&self) -> Vec<String> {
        let expiry = CertificateExpiry::of(self);
        let now = now_ms();
        expiry.problems(now).chain(expiry.cautions(now)).collect()
    }
}

impl CertificateExpiry {
    pub(super) fn of(security: &Security) -> Self {
        let mut certificates = security.client_pki.as_ref().map(list).unwrap_or_default();
        let is_only_way = security.secrets.is_empty() && !security.accept_plain;
        let clients_until_ms =
            if is_only_way { checked_chain_ends_ms(&certificates) } else { None };
        if let Some(pki) = &security.peer_pki {
            certificates.extend(list(pki));
        }
        // Both ports may have the same certificate. The copy that is in a chain stays.
        let key = |status: &CertificateStatus| {
            (status.expiry_ms, status.subject.clone(), status.serial.clone())
        };
        certificates.sort_by_key(|status| (key(status), !status.is_in_chain()));
        certificates.dedup_by_key(|status| key(status));
        Self { certificates, clients_until_ms }
    }

    pub(crate) fn shuts_out_clients(&self, now_ms: u64) -> bool {
        self.clients_until_ms.is_some_and(|until| until < now_ms)
    }

    /// Describes the expired certificates of the node's chains.
    pub(crate) fn problems(&self, now_ms: u64) -> impl Iterator<Item = String> {
        let expired = self.certificates.iter().filter(move |status| is_problem(status, now_ms));
        expired.map(|status| {
            let effect = if status.role == "authority" {
                "clients such as curl and Prometheus refuse this node"
            } else {
                "new connections that use it fail"
            };
            format!(
                "the {status}, has expired, and {effect}: renew its file, which needs no restart"
            )
        })
    }

    /// Describes the other certificates that are due.
    pub(super) fn cautions(&self, now_ms: u64) -> impl Iterator<Item = String> {
        let due = self.certificates.iter().filter(move |status| status.renewal_ms < now_ms);
        due.filter(move |status| !is_problem(status, now_ms)).map(move |status| {
            let state = if status.expiry_ms < now_ms { "has expired" } else { "expires soon" };
            let or = if status.is_in_chain() { "" } else { ", or remove it if nobody needs it" };
            format!("the {status}, {state}: renew it{or}")
        })
    }
}

/// Returns the time of day in milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    u64::try_from(since_1970().as_millis()).unwrap_or(u64::MAX)
}

/// Returns the first expiry among the certificates whose dates every client checks.
fn checked_chain_ends_ms(certificates: &[CertificateStatus]) -> Option<u64> {
    let checked =
        certificates.iter().filter(|status| matches!(&*status.role, "node" | "intermediate"));
    checked.map(|status| status.expiry_ms).min()
}

fn is_problem(certificate: &CertificateStatus, now_ms: u64) -> bool {
    certificate.is_in_chain() && certificate.expiry_ms < now_ms
}

fn ms(time: Time) -> u64 {
    time.to_unix_duration().as_secs() * 1000
}

fn expiry_ms(certificate: &TbsCertificate) -> u64 {
    ms(certificate.validity().not_after)
}

fn read(der: &CertificateDer<'_>) -> Option<TbsCertificate> {
    Some(Certificate::from_der(der).ok()?.tbs_certificate().clone())
}

/// A certificate that may belong to the node's chain.
struct IssuerCandidate {
    certificate: TbsCertificate,
    /// Whether it is one of the authorities, and not only sent along with the node's certificate.
    is_trusted: bool,
}

/// Returns all certificates but the node's own, the best issuer last. Like a verifier, it prefers a
/// trusted one. Of two editions, the later one decides.
fn issuer_candidates(pki: &Pki) -> Vec<IssuerCandidate> {
    let mut candidates = Vec::new();
    for certificate in pki.chain[1..].iter().filter_map(read) {
        candidates.push(IssuerCandidate { certificate, is_trusted: false });
    }
    for certificate in pki.authorities.iter().filter_map(read) {
        candidates.push(IssuerCandidate { certificate, is_trusted: true });
    }
    candidates.sort_by_key(|candidate| (candidate.is_trusted, expiry_ms(&candidate.certificate)));
    candidates
}

/// Lists the chain from the node to its authority, and then the rest. Issuers are found by name.
fn list(pki: &Pki) -> Vec<CertificateStatus> {
    let Some(mut last) = pki.chain.first().and_then(read) else { return Vec::new() };
    let mut rest = issuer_candidates(pki);
    let mut listed = vec![status(&last, "node")];
    // Each turn moves one certificate from `rest` to `listed`, so even a cycle of issuers ends.
    while let Some(at) = rest.iter().rposition(|other| other.certificate.subject() == last.issuer())
    {
        let IssuerCandidate { certificate: issuer, is_trusted } = rest.remove(at);
        let is_root = issuer.subject() == issuer.issuer();
        let role = if is_trusted || is_root { "authority" } else { "intermediate" };
        let mut found = status(&issuer, role);
        if found.expiry_ms < listed[0].expiry_ms {
            found.renewal_ms =
                found.renewal_ms.min(found.expiry_ms.saturating_sub(ISSUER_WARNING_MS));
        }
        listed.push(found);
        if is_root {
            break;
        }
        last = issuer;
    }
    listed.extend(rest.iter().map(|other| status(&other.certificate, "other")));
    listed
}

/// A certificate is due in the last tenth of its life.
fn status(certificate: &TbsCertificate, role: &str) -> CertificateStatus {
    let expiry_ms = expiry_ms(certificate);
    let life = expiry_ms.saturating_sub(ms(certificate.validity().not_before));
    CertificateStatus {
        role: role.to_owned(),
        subject: certificate.subject().to_string(),
        serial: certificate.serial_number().to_string().replace(':', ""),
        expiry_ms,
        renewal_ms: expiry_ms - life / 10,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rcgen::{CertificateParams, DnType, Issuer, KeyPair, date_time_ymd};
    use rustls::pki_types::PrivatePkcs8KeyDer;

    use super::*;
    use crate::Secret;

    /// Returns a certificate that is valid from 2000 until this year begins.
    fn issue(name: &str, issuer: &str, year: i32) -> CertificateDer<'static> {
        let params = |name: &str| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            (params.not_before, params.not_after) =
                (date_time_ymd(2000, 1, 1), date_time_ymd(year, 1, 1));
            params
        };
        let key = KeyPair::generate().unwrap();
        params(name).signed_by(&key, &Issuer::new(params(issuer), &key)).unwrap().into()
    }

    fn security([node, middle, root, other]: [i32; 4]) -> Security {
        let root = issue("root", "root", root);
        let pki = Pki {
            chain: vec![issue("n1", "middle", node), issue("middle", "root", middle), root.clone()],
            key: Arc::new(PrivatePkcs8KeyDer::from(Vec::new()).into()),
            authorities: vec![issue("clients", "clients", other), root],
        };
        Security { client_pki: Some(pki.clone()), peer_pki: Some(pki), ..Security::default() }
    }

    /// Returns the numbers of cautions and problems in the middle of a year, and whether clients
    /// are shut out.
    fn state(security: &Security, year: u32) -> (usize, usize, bool) {
        let now = tercet_text::parse_time(&format!("{year}-07-01T00:00Z")).unwrap();
        let expiry = CertificateExpiry::of(security);
        (expiry.cautions(now).count(), expiry.problems(now).count(), expiry.shuts_out_clients(now))
    }

    #[test]
    fn each_certificate_is_announced_and_has_its_effect() {
        for (years, role, afterwards) in [
            ([2010, 2040, 2040, 2040], "node", (0, 1, true)),
            ([2040, 2010, 2040, 2040], "intermediate", (0, 1, true)),
            ([2040, 2040, 2010, 2040], "authority", (0, 1, false)),
            ([2040, 2040, 2040, 2010], "other", (1, 0, false)),
        ] {
            let security = security(years);
            let listed = security.certificates();
            assert_eq!((listed.len(), &*listed[0].role), (4, role));
            let states = [2008, 2009, 2010].map(|year| state(&security, year));
            assert_eq!(states, [(0, 0, false), (1, 0, false), afterwards], "{role}");
        }
    }

    #[test]
    fn clients_with_another_way_in_are_not_shut_out() {
        let expired = security([2040, 2010, 2040, 2040]);
        for security in [
            Security { client_pki: None, ..expired.clone() },
            Security { secrets: vec![Secret::random()], ..expired.clone() },
            Security { accept_plain: true, ..expired.clone() },
        ] {
            assert_eq!(state(&security, 2010), (0, 1, false));
        }
        let mut renewed = Security { peer_pki: None, ..expired };
        renewed.client_pki.as_mut().unwrap().chain.push(issue("middle", "root", 2040));
        assert_eq!(state(&renewed, 2010), (1, 0, false), "the old edition is left over");
    }
}
