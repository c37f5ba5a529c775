//! The properties of TLS. Certificates and keys must be PEM, and an error says how to convert others.
//!
//! librdkafka's names come before Java's. So a converted file is added under the former, and Java's
//! client can go on using the same properties.

use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, TrustAnchor, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, InconsistentKeys, RootCertStore,
    SignatureScheme,
};
use tercet_client::tls_provider;

use super::version_1::Version1;
use super::{FILE_BYTES_MAX, Table, Value};

const AUTHORITIES: &[&str] =
    &["ssl.ca.location", "ssl.ca.pem", "ssl.truststore.certificates", "ssl.truststore.location"];
const CHAIN: &[&str] = &[
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.location",
];
const KEY: &[&str] =
    &["ssl.key.location", "ssl.key.pem", "ssl.keystore.key", "ssl.keystore.location"];

/// Verifies a broker's certificate as Kafka's clients do.
#[derive(Debug)]
struct Verifier {
    standard: Arc<WebPkiServerVerifier>,
    authorities: Vec<CertificateDer<'static>>,
    /// The authorities that may sign a certificate of version 1. The system's authorities may not.
    named_anchors: Vec<TrustAnchor<'static>>,
    checks_name: bool,
}

pub(super) fn config(table: &Table) -> Result<ClientConfig, String> {
    table.refuse_classes(&["ssl.engine.factory.class"], "name PEM files")?;
    table.choice(
        "enable.ssl.certificate.verification",
        &["true", "t", "1"],
        ": a broker is always verified, so name its authority as ssl.ca.location",
    )?;
    let builder = ClientConfig::builder_with_provider(tls_provider())
        .with_safe_default_protocol_versions()
        .expect("the provider knows TLS 1.2 and 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier(table)?));
    let (chain, key) = match (table.first(CHAIN)?, table.first(KEY)?) {
        (None, None) => return Ok(builder.with_no_client_auth()),
        (Some(chain), Some(key)) => (chain, key),
        (Some(chain), None) => return Err(chain.error("needs its key: set ssl.key.location")),
        (None, Some(key)) => {
            return Err(key.error("needs its certificate: set ssl.certificate.location"));
        }
    };
    let private: PrivateKeyDer<'_> = objects(table, &key, "key")?.swap_remove(0);
    let certified =
        certified_key(objects(table, &chain, "certificate")?, private).map_err(|why| {
            let why = tercet_client::tls_advice(&why);
            chain.error(&format!("cannot be used with the key of line {}: {why}", key.line))
        })?;
    Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified))))
}

/// Checks only that a certificate belongs to its key. The broker judges the rest.
fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, Error> {
    let provider = tls_provider();
    let Some(old) = Version1::parse(&chain[0]) else {
        return CertifiedKey::from_der(chain, key, &provider);
    };
    let key = provider.key_provider.load_private_key(key)?;
    if key.public_key().is_some_and(|public| public != *old.public_key()) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key))
}

fn verifier(table: &Table) -> Result<Verifier, String> {
    // librdkafka's word for the system's authorities is `probe`.
    let named = table.first(AUTHORITIES)?.filter(|value| value.text != "probe");
    let authorities = match &named {
        Some(value) => objects(table, value, "certificate")?,
        None if table.may_open_files => system_authorities(),
        None => Vec::new(),
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities.iter().cloned());
    let named_anchors = if named.is_some() { roots.roots.clone() } else { Vec::new() };
    let standard = WebPkiServerVerifier::builder_with_provider(roots.into(), tls_provider());
    let standard = standard.build().map_err(|_| match named {
        Some(value) => value.error("has no valid certificate: export it again"),
        None => "this system trusts no authority: name the broker's as ssl.ca.location".to_owned(),
    })?;
    // For Java's client, an empty value turns the check off.
    let name = "ssl.endpoint.identification.algorithm";
    let checks_name = table.choice(name, &["https", "none"], ", or empty")? == Some("https")
        || !table.entries.contains_key(name);
    Ok(Verifier { standard, authorities, named_anchors, checks_name })
}

/// Reads the files that OpenSSL would. The keychain of macOS would need Apple's SDK for the build.
fn system_authorities() -> Vec<CertificateDer<'static>> {
    let found = openssl_probe::probe();
    // The library does not know the file of macOS.
    let others = [found.cert_dir, vec!["/etc/ssl/cert.pem".into()]].concat();
    let paths = found.cert_file.map_or(others, |file| vec![file]);
    from_pem(&paths.iter().map(|path| read_all(path)).collect::<String>())
}

/// Returns the objects of one kind in a value, or in the file or directory that it names. There is at
/// least one.
fn objects<T: PemObject>(table: &Table, value: &Value, what: &str) -> Result<Vec<T>, String> {
    let path = value.name.ends_with(".location").then(|| Path::new(&value.text));
    let opened = path.filter(|_| table.may_open_files);
    // A pipe cannot be read twice.
    let regular = opened.filter(|path| path.is_file());
    let file = regular.map_or("FILE".to_owned(), quoted);
    let head = regular.map(head_of).unwrap_or_default();
    let conversion = conversion(value.name, &file, &head);
    let text = match opened {
        // A key store is no text, and to save it as UTF-8 would be the wrong advice.
        Some(path) => read(path).map_err(|why| value.error(conversion.as_ref().unwrap_or(&why)))?,
        None => value.text.clone(),
    };
    let found = from_pem(&text);
    if !found.is_empty() {
        return Ok(found);
    }
    if what == "key" && text.contains("ENCRYPTED") {
        return Err(value.error(&format!(
            "has an encrypted key: run `openssl pkey -in {file} -out key.pem`, and set \
             ssl.key.location=key.pem"
        )));
    }
    Err(value.error(&conversion.unwrap_or_else(|| match regular {
        Some(_) => format!("names {file}, which has no {what} in the PEM format"),
        None if value.name.ends_with(".location") => format!("has no {what} in the PEM format"),
        None => format!("has no whole {what} as PEM: end each line but the last with a backslash"),
    })))
}

/// Returns the first bytes of a file.
fn head_of(path: &Path) -> Vec<u8> {
    let mut head = Vec::new();
    // A file that cannot be read gets the general advice.
    let _ = std::fs::File::open(path).and_then(|file| file.take(8).read_to_end(&mut head));
    head
}

/// Says how to make PEM of a file with these first bytes.
fn conversion(name: &str, file: &str, head: &[u8]) -> Option<String> {
    let format = match head {
        [0xfe, 0xed, 0xfe, 0xed, ..] | [0xce, 0xce, 0xce, 0xce, ..] => "JKS",
        [0x30, 0x82, _, _, 2, 1, 3, ..] | [0x30, 0x83, _, _, _, 2, 1, 3] => "PKCS12",
        [0x30, 0x80, 2, 1, 3, ..] => "PKCS12",
        [0x30, 0x81..=0x82, ..] | [0x30, _, 2, 1, ..] => "DER",
        _ => return None,
    };
    let to_pem = |file| format!("openssl pkcs12 -in {file} -nodes -out client.pem");
    let both = "ssl.certificate.location=client.pem and ssl.key.location=client.pem";
    let (command, settings) = match (format, AUTHORITIES.contains(&name)) {
        ("DER", true) => {
            (format!("openssl x509 -inform der -in {file} -out ca.pem"), "ssl.ca.location=ca.pem")
        }
        (_, true) => {
            (format!("keytool -list -rfc -keystore {file} > ca.pem"), "ssl.ca.location=ca.pem")
        }
        ("DER", false) if KEY.contains(&name) => (
            format!("openssl pkey -inform der -in {file} -out key.pem"),
            "ssl.key.location=key.pem",
        ),
        ("DER", false) => (
            format!("openssl x509 -inform der -in {file} -out client.pem"),
            "ssl.certificate.location=client.pem",
        ),
        ("JKS", false) => {
            let to = "-destkeystore client.p12 -deststoretype PKCS12";
            let first = format!("keytool -importkeystore -srckeystore {file} {to}");
            (format!("{first} && {}", to_pem("client.p12")), both)
        }
        (_, false) => (to_pem(file), both),
    };
    Some(format!("names a {format} file, and PEM is needed: run `{command}`, and set {settings}"))
}

/// Reads a file, or all files of a directory. An error lacks the path, which may be a misplaced secret.
fn read(path: &Path) -> Result<String, String> {
    if path.read_dir().is_ok() {
        return Ok(read_all(path));
    }
    tercet_text::read_file(path, FILE_BYTES_MAX).map_err(|why| {
        let why = why.strip_prefix(&format!("{}: ", path.display()));
        format!("names a file that {}", why.unwrap_or("cannot be read"))
    })
}

/// Reads a collection of authorities, which is a file or a directory, and skips what cannot be opened.
/// As for OpenSSL, these are bytes: an odd one in a comment must not drop the certificates around it.
fn read_all(path: &Path) -> String {
    let paths = match path.read_dir() {
        Ok(directory) => directory.flatten().map(|entry| entry.path()).collect(),
        Err(_) => vec![path.to_owned()],
    };
    let files = paths.iter().filter(|path| path.is_file());
    let contents = files.filter_map(|path| tercet_text::read_bytes(path, FILE_BYTES_MAX).ok());
    let bytes: Vec<u8> = contents.flatten().collect();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns the whole objects of one kind. In a property, their lines are joined or end with spaces.
fn from_pem<T: PemObject>(text: &str) -> Vec<T> {
    let object = |text: &str| {
        let (label, rest) = text.split_once("-----")?;
        let body: String = rest.split_once("-----END ")?.0.split_whitespace().collect();
        let pem = format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
        T::from_pem_slice(pem.as_bytes()).ok()
    };
    text.split("-----BEGIN ").skip(1).filter_map(object).collect()
}

/// Returns a path as a word for a shell.
fn quoted(path: &Path) -> String {
    let path = tercet_text::visible(&path.to_string_lossy()).into_owned();
    if path.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c)) {
        return path;
    }
    format!("'{}'", path.replace('\'', r"'\''"))
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        broker: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(old) = Version1::parse(broker) {
            old.verify(&self.named_anchors, now)?;
            if self.checks_name {
                old.verify_name(name)?;
            }
            return Ok(ServerCertVerified::assertion());
        }
        let result = match self.standard.verify_server_cert(broker, others, name, ocsp, now) {
            // `openssl req -x509` marks a self-signed certificate as an authority. rustls has no variant
            // for this error, which comes after the check of the dates.
            Err(Error::InvalidCertificate(CertificateError::Other(why)))
                if why.to_string() == "CaUsedAsEndEntity" =>
            {
                if !self.authorities.contains(broker) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
                rustls::client::verify_server_name(&broker.try_into()?, name)
            }
            result => result.map(drop),
        };
        match result {
            // The name is checked last.
            Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }))
                if !self.checks_name => {}
            result => result?,
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::parse(certificate) {
            Some(old) => old.verify_tls12_signature(message, signature),
            None => self.standard.verify_tls12_signature(message, certificate, signature),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::parse(certificate) {
            Some(old) => old.verify_tls13_signature(message, signature),
            None => self.standard.verify_tls13_signature(message, certificate, signature),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}
