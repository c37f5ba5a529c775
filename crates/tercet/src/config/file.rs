//! The keys of the configuration file, and their types.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use serde::de::{self, Deserializer};
use tercet_client::Pki;
use tercet_server::Secret;
use tercet_text::{parse_duration, parse_size};
use toml::Spanned;

use super::{has_permissions, paths, values};

/// The configuration file. docs/reference/configuration.md describes its keys.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    #[serde(default)]
    pub(super) cluster: ClusterSection,
    #[serde(default)]
    pub(super) node: NodeSection,
    #[serde(default)]
    pub(super) timing: TimingSection,
    #[serde(default)]
    pub(super) limits: LimitsSection,
    #[serde(default)]
    pub(super) storage: StorageSection,
    #[serde(default)]
    pub(super) retention: RetentionSection,
    #[serde(default)]
    pub(super) api: ApiSection,
    #[serde(default)]
    pub(super) tls: TlsSection,
    #[serde(default)]
    pub(super) kafka: KafkaSection,
}

#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterSection {
    pub(super) name: Option<String>,
    #[serde(default, deserialize_with = "cluster_id")]
    pub(super) id: Option<u128>,
    /// See [`super::join_pasted`].
    #[serde(default)]
    pub(super) pasted: Pasted,
    #[serde(default, deserialize_with = "secrets")]
    pub(super) secret: Vec<Secret>,
    #[serde(default)]
    pub(super) node: Vec<Member>,
}

#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct Pasted {
    #[serde(default, deserialize_with = "cluster_id")]
    pub(super) id: Option<u128>,
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct Member {
    pub(super) id: Spanned<u8>,
    #[serde(deserialize_with = "address")]
    pub(super) peer: String,
    #[serde(default, deserialize_with = "optional_address")]
    pub(super) client: Option<String>,
    #[serde(default, deserialize_with = "optional_address")]
    pub(super) kafka: Option<String>,
}

impl ClusterSection {
    /// Returns the addresses for Kafka's clients that the members' entries have.
    pub(super) fn kafka_addresses(&self) -> BTreeMap<u8, String> {
        let entry = |member: &Member| Some((*member.id.get_ref(), member.kafka.clone()?));
        self.node.iter().filter_map(entry).collect()
    }
}

#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct NodeSection {
    pub(super) id: Option<u8>,
    pub(super) data: Option<PathBuf>,
    #[serde(default, deserialize_with = "listen")]
    pub(super) listen: Option<SocketAddr>,
    #[serde(default, deserialize_with = "listen")]
    pub(super) peer_listen: Option<SocketAddr>,
    #[serde(default, deserialize_with = "optional_address")]
    pub(super) advertise: Option<String>,
    #[serde(default, deserialize_with = "listen")]
    pub(super) kafka_listen: Option<SocketAddr>,
    #[serde(default, deserialize_with = "optional_address")]
    pub(super) kafka_advertise: Option<String>,
    pub(super) kafka_shared: Option<bool>,
    pub(super) insecure: Option<bool>,
    #[serde(default, deserialize_with = "time")]
    pub(super) busy_poll: Option<Duration>,
}

#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct TimingSection {
    #[serde(default, deserialize_with = "time")]
    pub(super) heartbeat: Option<Duration>,
    #[serde(default, deserialize_with = "range")]
    pub(super) election: Option<(Duration, Duration)>,
}

#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct LimitsSection {
    #[serde(default, deserialize_with = "size_limit")]
    pub(super) value: Option<u64>,
    #[serde(default, deserialize_with = "size_limit")]
    pub(super) request: Option<u64>,
    #[serde(default, deserialize_with = "size_limit")]
    pub(super) inflight: Option<u64>,
    #[serde(default, deserialize_with = "count_limit")]
    pub(super) records: Option<u64>,
    #[serde(default, deserialize_with = "count_limit")]
    pub(super) connections: Option<u64>,
    #[serde(default, deserialize_with = "size_limit")]
    pub(super) keys: Option<u64>,
    #[serde(default, deserialize_with = "timeout")]
    pub(super) deadline: Option<Duration>,
}

#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct StorageSection {
    #[serde(default, deserialize_with = "size")]
    pub(super) segment: Option<u64>,
    #[serde(default, deserialize_with = "size")]
    pub(super) disk_reserve: Option<u64>,
}

#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct RetentionSection {
    #[serde(default, deserialize_with = "retention_age")]
    pub(super) age: Option<Duration>,
    #[serde(default, deserialize_with = "retention_size")]
    pub(super) size: Option<u64>,
    #[serde(default, deserialize_with = "retention_records")]
    pub(super) records: Option<u64>,
}

#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct ApiSection {
    #[serde(default)]
    pub(super) origins: Vec<String>,
}

#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct KafkaSection {
    pub(super) auto_create_topics: Option<bool>,
    #[serde(default, deserialize_with = "partitions")]
    pub(super) partitions: Option<u32>,
    #[serde(default, deserialize_with = "retention_age")]
    pub(super) retention_age: Option<Duration>,
    #[serde(default, deserialize_with = "retention_size")]
    pub(super) retention_size: Option<u64>,
    #[serde(default, deserialize_with = "time")]
    pub(super) initial_rebalance_delay: Option<Duration>,
    #[serde(default, deserialize_with = "offsets_retention")]
    pub(super) offsets_retention: Option<Duration>,
    pub(super) serve_compressed: Option<bool>,
    #[serde(default, deserialize_with = "time")]
    pub(super) transaction_timeout_max: Option<Duration>,
    #[serde(default)]
    pub(super) listener: Vec<Listener>,
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct Listener {
    pub(super) name: String,
    #[serde(deserialize_with = "socket")]
    pub(super) listen: SocketAddr,
    #[serde(default, deserialize_with = "optional_address")]
    pub(super) advertise: Option<String>,
    #[serde(default)]
    pub(super) shared: bool,
}

#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct TlsSection {
    pub(super) cert: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
    pub(super) ca: Option<PathBuf>,
    #[serde(default)]
    pub(super) ports: Ports,
    #[serde(default)]
    pub(super) accept_plain: bool,
}

/// The ports that use the certificates of [`TlsSection`].
#[derive(Deserialize, PartialEq, Debug, Default)]
#[serde(rename_all = "lowercase")]
pub(super) enum Ports {
    Client,
    Peer,
    #[default]
    Both,
}

impl TlsSection {
    /// Returns the paths of the certificate, the key and the authorities. A relative one begins at
    /// the directory of the configuration file.
    pub(super) fn paths(&self, config: Option<&Path>) -> [Option<PathBuf>; 3] {
        [&self.cert, &self.key, &self.ca].map(|path| Some(paths::resolve(path.as_ref()?, config)))
    }

    pub(super) fn pki(&self, config: Option<&Path>) -> Result<Option<Pki>, String> {
        match self.paths(config) {
            [None, None, None] => Ok(None),
            // Services often share their keys by a group.
            [_, Some(key), _] if has_permissions(&key, 0o007) => {
                Err(format!("all users can read this key: chmod o= {}", key.display()))
            }
            [Some(cert), Some(key), ca] => Pki::load(&cert, &key, ca.as_deref()).map(Some),
            _ => Err("[tls] needs both cert and key, which name PEM files".to_owned()),
        }
    }
}

/// Reads a value with the parser of its flag. A number counts as its digits.
fn text<'de, D: Deserializer<'de>, T>(
    from: D,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<Option<T>, D::Error> {
    struct Text;
    impl de::Visitor<'_> for Text {
        type Value = String;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a string or a whole number")
        }

        fn visit_str<E>(self, text: &str) -> Result<String, E> {
            Ok(text.to_owned())
        }

        fn visit_i64<E>(self, number: i64) -> Result<String, E> {
            Ok(number.to_string())
        }
    }
    parse(&from.deserialize_any(Text)?).map(Some).map_err(de::Error::custom)
}

/// Defines functions for `deserialize_with`, each from the parser of a value.
macro_rules! readers {
    ($($name:ident -> $value:ty = $parse:expr;)*) => {$(
        fn $name<'de, D: Deserializer<'de>>(from: D) -> Result<Option<$value>, D::Error> {
            text(from, $parse)
        }
    )*};
}

readers! {
    time -> Duration = parse_duration;
    timeout -> Duration = values::parse_timeout;
    range -> (Duration, Duration) = values::parse_range;
    size -> u64 = parse_size;
    size_limit -> u64 = |text| values::limit(parse_size(text)?);
    count_limit -> u64 = |text| values::limit(values::parse_number(text)?);
    retention_age -> Duration = values::parse_retention_age;
    retention_size -> u64 = values::parse_retention_size;
    retention_records -> u64 = values::parse_retention_records;
    offsets_retention -> Duration = values::parse_offsets_retention;
    partitions -> u32 = values::parse_partitions;
    cluster_id -> u128 = values::parse_cluster_id;
    listen -> SocketAddr = values::parse_listen;
    optional_address -> String = values::parse_address;
}

fn secrets<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Secret>, D::Error> {
    #[derive(Deserialize)]
    #[serde(
        untagged,
        expecting = "the secret is a text, or a list of two: the new and the old one"
    )]
    enum Texts {
        One(String),
        Several(Vec<String>),
    }
    let texts = match Texts::deserialize(from)? {
        Texts::One(text) => vec![text],
        Texts::Several(texts) => texts,
    };
    texts.iter().map(|text| text.parse().map_err(de::Error::custom)).collect()
}

fn address<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    values::parse_address(&String::deserialize(from)?).map_err(de::Error::custom)
}

fn socket<'de, D: Deserializer<'de>>(from: D) -> Result<SocketAddr, D::Error> {
    values::parse_listen(&String::deserialize(from)?).map_err(de::Error::custom)
}
