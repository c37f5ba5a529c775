//! Certificates and their keys, for clients and nodes, and the reasons why TLS fails.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, ClientConfig, Error, RootCertStore};

use crate::access::tls_provider;

/// The longest PEM file, in bytes. The authorities of a whole system take a twentieth of it.
const PEM_BYTES_MAX: u64 = 4 << 20;

/// A certificate with its key, and the authorities whose certificates are accepted from others.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pki {
    /// The certificate, followed by those that lead to its authority.
    pub chain: Vec<CertificateDer<'static>>,
    /// The key of the certificate. It does not appear in debug output.
    pub key: Arc<PrivateKeyDer<'static>>,
    /// The certificates of the accepted authorities.
    pub authorities: Vec<CertificateDer<'static>>,
}

impl Pki {
    /// Reads PEM files.
    ///
    /// # Errors
    /// Returns a sentence that names the file which cannot be used.
    pub fn load(cert: &Path, key: &Path, ca: Option<&Path>) -> Result<Self, String> {
        let chain = read_pem(cert, "certificate")?;
        let private: PrivateKeyDer<'_> = read_pem(key, "key without a password")?.remove(0);
        CertifiedKey::from_der(chain.clone(), private.clone_key(), &tls_provider()).map_err(
            |error| {
                if is_of_version_1(&error) {
                    return format!("{} {OF_VERSION_1}", cert.display());
                }
                format!(
                    "{} cannot be used with the key in {}: {error}",
                    cert.display(),
                    key.display()
                )
            },
        )?;
        let authorities = ca.map_or(Ok(Vec::new()), |ca| read_pem(ca, "certificate"))?;
        Ok(Self { chain, key: Arc::new(private), authorities })
    }

    /// Returns the accepted authorities.
    ///
    /// # Errors
    /// Returns a sentence if the list is empty, or if a certificate cannot be read.
    pub fn roots(&self) -> Result<RootCertStore, String> {
        let mut roots = RootCertStore::empty();
        match roots.add_parsable_certificates(self.authorities.iter().cloned()) {
            (0, 0) => {
                Err("which authority is accepted? Name the file with its certificate as ca"
                    .to_owned())
            }
            (_, 0) => Ok(roots),
            _ => Err("the certificate of an authority cannot be read".to_owned()),
        }
    }

    /// Returns how to connect to a node with this certificate.
    ///
    /// # Errors
    /// Returns a sentence if a certificate or the key cannot be used.
    pub fn client_config(&self) -> Result<ClientConfig, String> {
        ClientConfig::builder_with_provider(tls_provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| error.to_string())?
            .with_root_certificates(self.roots()?)
            .with_client_auth_cert(self.chain.clone(), self.key.clone_key())
            .map_err(|error| error.to_string())
    }
}

/// Returns all objects of one kind in a file, and at least one.
fn read_pem<T: PemObject>(path: &Path, what: &str) -> Result<Vec<T>, String> {
    let missing = format!("{} has no {what} in the PEM format", path.display());
    let bytes = tercet_text::read_bytes(path, PEM_BYTES_MAX)?;
    let text = tercet_text::decode(&bytes)
        .map_err(|why| format!("{missing} that can be read. If it is text, {why}"))?;
    // In files that were joined, the parser would silently skip an object behind a byte order mark.
    let text = text.replace('\u{feff}', "");
    let all = T::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<T>, _>>().ok();
    all.filter(|all| !all.is_empty()).ok_or(missing)
}

/// Returns the name that a certificate must have to be valid at an address (`host:port`).
///
/// # Errors
/// Returns a sentence if no certificate can have that name.
pub fn host_name(address: &str) -> Result<ServerName<'static>, String> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host.to_owned().try_into().map_err(|_| format!("no certificate can be valid for {address}"))
}

/// Returns the error of the TLS protocol, unless the connection itself failed.
pub fn tls_error(error: &std::io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// Says what is wrong with the other side of a connection, and what to do about it.
#[allow(clippy::wildcard_enum_match_arm, reason = "the library has words for the rare errors")]
pub fn tls_advice(error: &Error) -> String {
    use CertificateError as Why;
    match error {
        _ if is_of_version_1(error) => format!("its certificate {OF_VERSION_1}"),
        Error::InvalidCertificate(why) => match why {
            Why::UnknownIssuer | Why::BadSignature => {
                "its certificate is of another authority: have it signed by one in the file ca"
                    .to_owned()
            }
            Why::ExpiredContext { not_after, .. } => format!(
                "its certificate has expired, or an intermediate one has: renew the one that was valid \
                 until {}, and check the clocks",
                tercet_text::show_time(not_after.as_secs().saturating_mul(1000))
            ),
            Why::NotValidYetContext { .. } => {
                "its certificate or an intermediate one is not valid yet: check the clocks"
                    .to_owned()
            }
            Why::NotValidForNameContext { expected, .. } => format!(
                "its certificate is not valid for {}: add that name to its subjectAltName",
                expected.to_str()
            ),
            why => format!("its certificate cannot be used ({why}): make another one"),
        },
        Error::NoCertificatesPresented => "it has no certificate: give it one".to_owned(),
        Error::PeerIncompatible(_) => "it has no modern TLS: let it use TLS 1.3".to_owned(),
        Error::InvalidMessage(_) => "it does not use TLS: check the address".to_owned(),
        Error::AlertReceived(alert) => {
            format!("it ends TLS with the alert {alert:?}: read its log")
        }
        other => other.to_string(),
    }
}

/// The end of the sentence about a certificate without extensions.
const OF_VERSION_1: &str = "has X.509 version 1, and needs version 3: give it an extension, such as a \
                            subjectAltName (openssl x509 -req -extfile FILE)";

/// rustls has no variant for this error, and passes on that of its verifier.
fn is_of_version_1(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::Other(other)) if other.to_string() == "UnsupportedCertVersion")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pem_file_reads_the_same_however_it_was_saved() {
        let pem = "-----BEGIN CERTIFICATE-----\r\nAQID\r\n-----END CERTIFICATE-----\r\n";
        let marked = format!("\u{feff}{pem}");
        let file = tempfile::NamedTempFile::new().unwrap();
        for (bytes, count) in [
            (marked.clone().into_bytes(), 1),
            (marked.repeat(2).into_bytes(), 2),
            (marked.encode_utf16().flat_map(u16::to_le_bytes).collect(), 1),
        ] {
            std::fs::write(&file, bytes).unwrap();
            let read: Vec<CertificateDer<'_>> = read_pem(file.path(), "certificate").unwrap();
            assert_eq!(read, vec![CertificateDer::from(vec![1, 2, 3]); count]);
        }
        std::fs::write(&file, [b"subject=M\xfcller\n", pem.as_bytes()].concat()).unwrap();
        let why = read_pem::<CertificateDer<'_>>(file.path(), "certificate").unwrap_err();
        assert!(why.ends_with("line 1 is not UTF-8: save it as UTF-8"), "{why}");
    }
}
