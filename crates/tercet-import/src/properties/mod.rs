//! The file that says how to reach the source: the properties of Java's client, or of librdkafka.
//!
//! Nothing guesses which of the two a file is. A password or a path under a name that only librdkafka
//! has is taken as it stands, and every other value has Java's escapes.
//!
//! A slip of the pen can put a password anywhere in a line. So a message gives the number of the line,
//! and names from the tables here. It quotes only the path of a file that exists.

mod syntax;
#[cfg(test)]
mod tests;
mod tls;
mod version_1;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use self::syntax::Entry;

/// The longest file, in bytes. It may have the certificates of many authorities.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The properties that have no escapes, because only librdkafka has them.
const RAW: &[&str] = &[
    "sasl.username",
    "sasl.password",
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.key.location",
];

/// The other properties that are read.
const ESCAPED: &[&str] = &[
    "bootstrap.servers",
    "client.id",
    "config.providers",
    "enable.ssl.certificate.verification",
    "sasl.client.callback.handler.class",
    "sasl.jaas.config",
    "sasl.login.callback.handler.class",
    "sasl.login.class",
    "sasl.mechanism",
    "security.protocol",
    "ssl.ca.pem",
    "ssl.certificate.pem",
    "ssl.endpoint.identification.algorithm",
    "ssl.engine.factory.class",
    "ssl.key.pem",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
];

/// Other names of librdkafka for the same.
const ALIASES: &[(&str, &str)] =
    &[("metadata.broker.list", "bootstrap.servers"), ("sasl.mechanisms", "sasl.mechanism")];

/// The properties that are not needed: a store shows its type, and one with a password is refused. Files
/// keep them after a conversion.
const NEEDLESS: &[&str] = &[
    "ssl.key.password",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// The properties of security that are known, but not obeyed.
const IGNORED: &[&str] = &[
    "ssl.cipher.suites",
    "ssl.crl.location",
    "ssl.enabled.protocols",
    "ssl.protocol",
    "ssl.provider",
];

/// The addresses and credentials for a cluster of Kafka. Its debug output has no secret.
#[derive(Clone)]
pub struct Properties {
    /// The bootstrap servers as `host:port`. There is at least one.
    pub(crate) servers: Vec<String>,
    pub(crate) client_id: String,
    pub(crate) tls: Option<Arc<rustls::ClientConfig>>,
    pub(crate) login: Option<Login>,
    warnings: Vec<String>,
}

/// The reason why properties cannot be used. It names the file, the line, the property and the remedy.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct PropertiesError(String);

#[derive(Clone)]
pub(crate) struct Login {
    /// `PLAIN`, `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    pub(crate) mechanism: &'static str,
    pub(crate) user: String,
    pub(crate) password: String,
}

/// The known properties of a file.
struct Table {
    entries: BTreeMap<&'static str, Entry>,
    warnings: Vec<String>,
    /// A fuzzer must open no path that it has made up.
    may_open_files: bool,
}

/// A property with its meaning.
struct Value {
    name: &'static str,
    line: usize,
    text: String,
}

impl Properties {
    /// Reads a file, and the certificates that it names. As for Kafka's clients, their paths start at the
    /// working directory.
    ///
    /// # Errors
    /// A file cannot be read, or asks for something that is not supported.
    pub fn read(path: &Path) -> Result<Self, PropertiesError> {
        let text = tercet_text::read_file(path, FILE_BYTES_MAX).map_err(PropertiesError)?;
        let located = |message: &String| format!("{}: {message}", path.display());
        let mut this = Self::parse(&text, true).map_err(|why| PropertiesError(located(&why)))?;
        this.warnings = this.warnings.iter().map(located).collect();
        Ok(this)
    }

    /// Returns a sentence for each line that may not do what its author meant.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the bootstrap servers as `host:port`.
    pub fn servers(&self) -> &[String] {
        &self.servers
    }

    /// Returns the value of `security.protocol`.
    pub const fn protocol(&self) -> &'static str {
        match (self.login.is_some(), self.tls.is_some()) {
            (false, false) => "PLAINTEXT",
            (false, true) => "SSL",
            (true, false) => "SASL_PLAINTEXT",
            (true, true) => "SASL_SSL",
        }
    }

    pub(crate) fn parse(text: &str, may_open_files: bool) -> Result<Self, String> {
        let mut table = Table::new(text, may_open_files);
        // A misspelt name may be the reason why a property is missing.
        Self::of(&mut table).map_err(|why| {
            table.warnings.iter().take(5).fold(why, |all, warning| all + "\n" + warning)
        })
    }

    fn of(table: &mut Table) -> Result<Self, String> {
        if let Some(providers) = table.get("config.providers")? {
            return Err(providers.error("is not supported: remove it, and write out the values"));
        }
        let servers = table.get("bootstrap.servers")?;
        let servers = servers.ok_or("bootstrap.servers is missing: add it, as HOST:PORT")?;
        let servers = parse_servers(&servers.text).ok_or_else(|| {
            servers.error("must be HOST:PORT, or several with commas, without quotes or a comment")
        })?;
        let protocol = table.choice(
            "security.protocol",
            &["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"],
            "",
        )?;
        let protocol = protocol.unwrap_or("PLAINTEXT");
        let (has_sasl, has_tls) = (protocol.starts_with("SASL"), protocol.ends_with("SSL"));
        for (prefix, _) in [("sasl.", has_sasl), ("ssl.", has_tls)].iter().filter(|it| !it.1) {
            if let Some((name, entry)) = table.entries.iter().find(|it| it.0.starts_with(prefix)) {
                let (line, why) = (entry.line, "has no effect, because security.protocol is");
                table.warnings.push(format!("line {line}: {name} {why} {protocol}"));
            }
        }
        Ok(Self {
            servers,
            client_id: table.get("client.id")?.map_or("tercet-import".into(), |id| id.text),
            login: has_sasl.then(|| login(table)).transpose()?,
            tls: has_tls.then(|| tls::config(table)).transpose()?.map(Arc::new),
            warnings: std::mem::take(&mut table.warnings),
        })
    }
}

impl fmt::Debug for Properties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Properties")
            .field("servers", &self.servers)
            .field("protocol", &self.protocol())
            .field("warnings", &self.warnings)
            .finish_non_exhaustive()
    }
}

impl Table {
    fn new(text: &str, may_open_files: bool) -> Self {
        let (mut entries, mut warnings, mut unknown) = (BTreeMap::new(), Vec::new(), Vec::new());
        for entry in syntax::entries(text, |key| RAW.contains(&key)) {
            let line = entry.line;
            let find = |names: &[&'static str]| names.iter().copied().find(|it| *it == entry.key);
            let alias = ALIASES.iter().find(|(alias, _)| *alias == entry.key).map(|it| it.1);
            if let Some(name) = alias.or_else(|| find(RAW)).or_else(|| find(ESCAPED)) {
                let value = entry.value.clone();
                if let Some(old) = entries.insert(name, entry).filter(|old| old.value != value) {
                    warnings
                        .push(format!("line {line}: {name} replaces that of line {}", old.line));
                }
            } else if let Some(name) = find(IGNORED) {
                warnings.push(format!("line {line}: {name} is ignored"));
            } else if find(NEEDLESS).is_none() {
                unknown.push(entry);
            }
        }
        for Entry { line, key, .. } in unknown {
            let key = key.to_lowercase().replace(['_', '-'], ".");
            let is_meant = |name: &&&str| {
                // The prefix may be that of another client, such as `schema.registry.`.
                key.ends_with(**name) && !entries.contains_key(**name)
                    || key.len().abs_diff(name.len()) <= 2 && strsim::osa_distance(&key, name) <= 2
            };
            if let Some(name) = RAW.iter().chain(ESCAPED).find(is_meant) {
                warnings.push(format!("line {line}: the name is unknown: did you mean {name}?"));
            } else if ["ssl.", "sasl.", "security."].iter().any(|it| key.starts_with(it)) {
                warnings.push(format!("line {line}: this property of security is ignored"));
            }
        }
        Self { entries, warnings, may_open_files }
    }

    /// Returns a property, unless it is missing or empty.
    fn get(&self, name: &'static str) -> Result<Option<Value>, String> {
        let Some(Entry { line, value, .. }) = self.entries.get(name) else { return Ok(None) };
        let mut it = Value { name, line: *line, text: value.clone() };
        if !RAW.contains(&name) {
            it.text = syntax::unescape(value).ok_or_else(|| {
                it.error(r"has a \u that is no character: write a backslash as \\")
            })?;
        }
        if ["${file:", "${env:", "${dir:"].iter().any(|provider| it.text.contains(provider)) {
            return Err(it.error("uses a config provider, which is not supported: write it out"));
        }
        it.text = it.text.trim().to_owned();
        Ok(Some(it).filter(|it| !it.text.is_empty()))
    }

    /// Returns the first of these properties that is set.
    fn first(&self, names: &[&'static str]) -> Result<Option<Value>, String> {
        names.iter().find_map(|name| self.get(name).transpose()).transpose()
    }

    /// Returns which of these words a property is, in any case. `more` ends the error.
    fn choice(
        &self,
        name: &'static str,
        words: &[&'static str],
        more: &str,
    ) -> Result<Option<&'static str>, String> {
        let Some(value) = self.get(name)? else { return Ok(None) };
        let word = words.iter().find(|word| word.eq_ignore_ascii_case(&value.text));
        let wrong = || value.error(&format!("must be just one of {}{more}", words.join(", ")));
        word.map(|word| Some(*word)).ok_or_else(wrong)
    }

    /// Refuses properties that name code for Java's client.
    fn refuse_classes(&self, names: &[&'static str], remedy: &str) -> Result<(), String> {
        let why = format!("names a class of Java, which cannot be run: remove it, and {remedy}");
        self.first(names)?.map_or(Ok(()), |class| Err(class.error(&why)))
    }
}

impl Value {
    fn error(&self, why: &str) -> String {
        format!("line {}: {} {why}", self.line, self.name)
    }
}

fn login(table: &mut Table) -> Result<Login, String> {
    const REMEDY: &str = "use a listener with PLAIN, SCRAM or client certificates";
    let mechanism = table.choice(
        "sasl.mechanism",
        &["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"],
        &format!(". GSSAPI, OAUTHBEARER and AWS_MSK_IAM are not supported: {REMEDY}"),
    )?;
    let mechanism = mechanism.ok_or(
        "sasl.mechanism is missing, and its default GSSAPI is not supported: set it to PLAIN, \
         SCRAM-SHA-256 or SCRAM-SHA-512",
    )?;
    table.refuse_classes(
        &[
            "sasl.client.callback.handler.class",
            "sasl.login.callback.handler.class",
            "sasl.login.class",
        ],
        "set sasl.username and sasl.password",
    )?;
    if let (Some(user), Some(password)) = (table.get("sasl.username")?, table.get("sasl.password")?)
    {
        let text = &password.text;
        if ['"', '\''].iter().any(|quote| text.starts_with(*quote) && text.ends_with(*quote)) {
            table.warnings.push(password.error("has quotes, which count as part of it"));
        }
        return Ok(Login { mechanism, user: user.text, password: password.text });
    }
    let jaas = table.get("sasl.jaas.config")?;
    let jaas = jaas.ok_or("SASL needs sasl.username and sasl.password, or sasl.jaas.config")?;
    let malformed = || {
        jaas.error(
            "must be: MODULE required username=\"…\" password=\"…\"; with straight quotes, and with \
             a backslash at the very end of each line that goes on",
        )
    };
    let (module, options) = syntax::jaas(&jaas.text).ok_or_else(malformed)?;
    if !["PlainLoginModule", "ScramLoginModule"].iter().any(|it| module.ends_with(it)) {
        return Err(jaas.error(&format!("needs PlainLoginModule or ScramLoginModule: {REMEDY}")));
    }
    let option = |name: &str| options.iter().rfind(|it| it.0 == name).map(|it| it.1.clone());
    if option("tokenauth").is_some_and(|it| it.eq_ignore_ascii_case("true")) {
        return Err(jaas.error("has tokenauth, which is not supported: log in as a user"));
    }
    let (user, password) = option("username").zip(option("password")).ok_or_else(malformed)?;
    Ok(Login { mechanism, user, password })
}

fn parse_servers(list: &str) -> Option<Vec<String>> {
    let server = |text: &str| {
        // Both clients allow the name of a listener in front.
        let text = text.split_once("://").map_or(text, |(_, rest)| rest);
        match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
            Some((host, port)) => address(host, port.parse().ok()?),
            None => address(text, 9092),
        }
    };
    let servers = list.split(',').map(str::trim).filter(|it| !it.is_empty()).map(server);
    servers.collect::<Option<Vec<_>>>().filter(|servers| !servers.is_empty())
}

/// Returns `host:port`, unless no host can have that name.
pub(crate) fn address(host: &str, port: u16) -> Option<String> {
    if let Ok(ip) = host.trim_matches(['[', ']']).parse::<std::net::Ipv6Addr>() {
        return Some(format!("[{ip}]:{port}"));
    }
    let is_name = host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
    (is_name && (1..=255).contains(&host.len())).then(|| format!("{host}:{port}"))
}
