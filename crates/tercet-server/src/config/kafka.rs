//! The settings for Kafka's clients: the table `[kafka]` of the configuration file.
//!
//! Nodes may differ in them. One node makes each decision, and the others learn its result from the
//! log.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use tercet_streams::{PARTITIONS_MAX, Retention, TRANSACTION_TIMEOUT_MAX};

use super::{APPEND_BYTES_MIN, Mistake, ServerConfig, ServerOptions, is_peer_address};

/// The longest delay of a first rebalance. Clients give up on a `JoinGroup` after this time by
/// default.
const REBALANCE_DELAY_MAX: Duration = Duration::from_mins(5);
/// The most further listeners, and the longest name and address of one in bytes. All must fit into
/// a HELLO.
const LISTENERS_MAX: usize = 8;
const NAME_BYTES_MAX: usize = 32;
const ADDRESS_BYTES_MAX: usize = 260;

/// The settings for Kafka's clients. Begin with the default, and set its fields.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct KafkaOptions {
    /// Whether a topic is created when a client that may append to it asks this node for it.
    pub auto_create_topics: bool,
    /// The number of partitions of a topic that is created by use, or by a request that names no
    /// number.
    pub partitions: u32,
    /// The limits of each partition of a topic that is created by use.
    pub retention: Retention,
    /// How long the first rebalance of a group without members waits for further members.
    pub initial_rebalance_delay: Duration,
    /// How long the offsets of a group without members are kept while this node leads; `None` for
    /// ever.
    pub offsets_retention: Option<Duration>,
    /// Whether consumers get batches with the compression that their producers chose. Otherwise
    /// this node decompresses them, so that a consumer needs no codec.
    pub serve_compressed: bool,
    /// The longest `transaction.timeout.ms` that this node gives a producer.
    pub transaction_timeout_max: Duration,
    /// Whether [`Limits::value_bytes_max`](super::Limits::value_bytes_max) holds against a topic's
    /// higher `max.message.bytes` although it has its default value. Any other value always does.
    pub enforce_value_limit: bool,
    /// Whether all nodes have the same [`ServerOptions::kafka_advertise`], where a proxy passes
    /// each connection to the leader.
    pub shared: bool,
    /// The listeners besides [`ServerOptions::kafka_listen`].
    pub listeners: Vec<KafkaListener>,
}

/// A further listener, for clients that reach the nodes at other addresses. A client that connects
/// through it is given the addresses of the listeners with the same name on all nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct KafkaListener {
    /// Its name: 1 to 32 ASCII letters, digits, `-` and `_`. The case does not matter.
    pub name: String,
    /// The address to listen on.
    pub listen: SocketAddr,
    /// The address that its clients are given for this node. The default is that of
    /// [`ServerOptions::kafka_advertise`].
    pub advertise: Option<String>,
    /// Whether that address is shared, as in [`KafkaOptions::shared`].
    pub shared: bool,
}

/// The addresses that Kafka's clients are given for a node.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct KafkaAddresses {
    /// The address of the first listener; empty if the node serves no such clients.
    pub(crate) first: String,
    /// The addresses of the further listeners, by their names in lower case.
    pub(crate) named: BTreeMap<String, String>,
    /// Those of them that are declared as shared. A node knows that only of its own.
    pub(crate) shared: Vec<String>,
}

impl Default for KafkaOptions {
    fn default() -> Self {
        Self {
            auto_create_topics: true,
            partitions: 1,
            retention: Retention::default(),
            initial_rebalance_delay: Duration::from_millis(300),
            offsets_retention: None,
            serve_compressed: true,
            transaction_timeout_max: TRANSACTION_TIMEOUT_MAX,
            enforce_value_limit: false,
            shared: false,
            listeners: Vec::new(),
        }
    }
}

impl KafkaOptions {
    /// Returns whether the listener with this key, or the first one, has a shared address.
    pub(crate) fn is_shared(&self, listener: Option<&str>) -> bool {
        let Some(key) = listener else { return self.shared };
        self.listeners.iter().any(|listener| listener.shared && listener.key() == key)
    }

    fn check(&self) -> Vec<Mistake> {
        let mut mistakes = Vec::new();
        let mut found = |settings, why: String| mistakes.push(Mistake { settings, why });
        if !(1..=PARTITIONS_MAX).contains(&self.partitions) {
            let why =
                format!("a topic has 1 to {PARTITIONS_MAX} partitions, not {}", self.partitions);
            found(&["kafka.partitions"], why);
        }
        if let Some(bytes @ ..APPEND_BYTES_MIN) = self.retention.bytes {
            let why = format!(
                "a limit of {bytes} bytes would delete all records of a topic: add a unit, as in 10GiB"
            );
            found(&["kafka.retention_size"], why);
        }
        // The log counts these times in milliseconds.
        let too_short = |time: Option<Duration>| time.filter(|time| time.as_millis() == 0);
        if let Some(age) = too_short(self.retention.age) {
            let why = format!("an age of {age:?} would delete all records: give one such as 7d");
            found(&["kafka.retention_age"], why);
        }
        if let Some(time) = too_short(self.offsets_retention) {
            let why = format!("offsets would expire after {time:?}: give a time such as 7d");
            found(&["kafka.offsets_retention"], why);
        }
        if !(1000..=i32::MAX as u128).contains(&self.transaction_timeout_max.as_millis()) {
            let why =
                "the limit for the timeouts of transactions is from 1s to 24d: Flink needs 1h";
            found(&["kafka.transaction_timeout_max"], why.to_owned());
        }
        if self.initial_rebalance_delay > REBALANCE_DELAY_MAX {
            let why = "consumers would give up before their first rebalance: delay it by 5 minutes \
                       at most, or by a few seconds as usual";
            found(&["kafka.initial_rebalance_delay"], why.to_owned());
        }
        mistakes
    }
}

impl KafkaListener {
    /// Returns a listener that advertises the default address.
    pub fn new(name: impl Into<String>, listen: SocketAddr) -> Self {
        Self { name: name.into(), listen, advertise: None, shared: false }
    }

    /// Returns the address that its clients are given.
    pub fn address(&self, config: &ServerConfig) -> String {
        self.advertise.clone().unwrap_or_else(|| default_address(self.listen, config))
    }

    /// Returns the name by which the nodes match their listeners.
    pub(crate) fn key(&self) -> String {
        self.name.to_ascii_lowercase()
    }

    /// Returns what is wrong with it. `taken` are the addresses of the listeners before it.
    fn fault(&self, taken: &[SocketAddr], config: &ServerConfig) -> Option<String> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        let listen = self.listen;
        let address = self.address(config);
        if !(1..=NAME_BYTES_MAX).contains(&self.name.len()) || !self.name.bytes().all(is_plain) {
            Some(format!("a name has 1 to {NAME_BYTES_MAX} ASCII letters, digits, - and _"))
        } else if self.shared && self.advertise.is_none() {
            Some("name the shared address of the proxy with advertise = \"HOST:PORT\"".to_owned())
        } else if listen.port() != 0 && taken.contains(&listen) {
            Some(format!("this node listens on {listen} already: choose another port"))
        } else if !is_peer_address(&address) || address.len() > ADDRESS_BYTES_MAX {
            Some(format!(
                "no client can connect to {address}: choose a port, and say which address clients \
                 use with advertise = \"HOST:PORT\""
            ))
        } else {
            config.check_client_address(listen)
        }
    }
}

/// Returns the address of a listener that advertises none. It has the host of the client port if it
/// listens there.
fn default_address(listen: SocketAddr, config: &ServerConfig) -> String {
    let is_on_client_host = listen.ip().is_unspecified() || listen.ip() == config.listen.ip();
    match config.client_address().rsplit_once(':') {
        Some((host, _)) if is_on_client_host => format!("{host}:{}", listen.port()),
        _ => listen.to_string(),
    }
}

impl KafkaAddresses {
    /// Returns the address of the listener with this key, or of the first one.
    pub(crate) fn of(&self, listener: Option<&str>) -> Option<&str> {
        let address = listener.map_or(Some(&self.first), |key| self.named.get(key));
        address.map(String::as_str).filter(|address| !address.is_empty())
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.first).chain(self.named.values())
    }
}

impl ServerOptions {
    /// Returns the address that the clients of the first listener are given for a node, if it has
    /// one.
    pub fn kafka_address(&self, config: &ServerConfig) -> Option<String> {
        let listen = self.kafka_listen?;
        Some(self.kafka_advertise.clone().unwrap_or_else(|| default_address(listen, config)))
    }

    /// Returns all addresses on which a node listens for Kafka's clients.
    pub fn kafka_sockets(&self) -> impl Iterator<Item = SocketAddr> {
        self.kafka_listen
            .into_iter()
            .chain(self.kafka.listeners.iter().map(|listener| listener.listen))
    }

    pub(crate) fn kafka_addresses(&self, config: &ServerConfig) -> KafkaAddresses {
        let first = self.kafka_address(config).unwrap_or_default();
        let mut named = BTreeMap::new();
        let mut shared = Vec::new();
        for listener in &self.kafka.listeners {
            named.insert(listener.key(), listener.address(config));
            if listener.shared {
                shared.push(listener.address(config));
            }
        }
        if self.kafka.shared {
            shared.push(first.clone());
        }
        KafkaAddresses { first, named, shared }
    }

    pub(super) fn check_kafka(&self, config: &ServerConfig) -> Vec<Mistake> {
        let mut mistakes = self.kafka.check();
        self.check_first_listener(config, &mut mistakes);
        self.check_further_listeners(config, &mut mistakes);
        mistakes
    }

    fn check_first_listener(&self, config: &ServerConfig, mistakes: &mut Vec<Mistake>) {
        let mut found = |settings, why: String| mistakes.push(Mistake { settings, why });
        if let Some(why) = self.kafka_listen.and_then(|listen| config.check_client_address(listen))
        {
            found(&["node.kafka_listen", "node.insecure", "cluster.secret"], why);
        }
        if self.kafka.shared && self.kafka_advertise.is_none() {
            let why = "name the shared address of the proxy with kafka_advertise = \"HOST:PORT\" under \
                       [node], or --kafka-advertise";
            found(&["node.kafka_shared"], why.to_owned());
        }
        let listeners = &self.kafka.listeners;
        match self.kafka_address(config) {
            Some(address) if !is_peer_address(&address) => found(
                &["node.kafka_advertise", "node.kafka_listen"],
                format!(
                    "no client of Kafka can connect to {address}: choose a port, and say which address \
                     clients use with kafka_advertise = \"HOST:PORT\" under [node], or --kafka-advertise"
                ),
            ),
            None if self.kafka_advertise.is_some() => found(
                &["node.kafka_advertise"],
                "this node does not listen for Kafka's clients: add kafka_listen = \"HOST:PORT\" under \
                 [node], or --kafka-listen"
                    .to_owned(),
            ),
            None if !listeners.is_empty() => found(
                &["kafka.listener", "node.kafka_listen"],
                "further listeners need a first one: add kafka_listen = \"HOST:PORT\" under [node], \
                 or --kafka-listen"
                    .to_owned(),
            ),
            Some(_) | None => {}
        }
    }

    fn check_further_listeners(&self, config: &ServerConfig, mistakes: &mut Vec<Mistake>) {
        let mut found = |settings, why: String| mistakes.push(Mistake { settings, why });
        let listeners = &self.kafka.listeners;
        if listeners.len() > LISTENERS_MAX {
            let why = format!("there are at most {LISTENERS_MAX} further listeners: take some out");
            found(&["kafka.listener"], why);
            return;
        }
        let mut taken: Vec<SocketAddr> = self.kafka_listen.into_iter().collect();
        for (number, listener) in listeners.iter().enumerate() {
            let is_twice = listeners[..number].iter().any(|other| other.key() == listener.key());
            let fault = if is_twice {
                Some("another one has this name: rename one".to_owned())
            } else {
                listener.fault(&taken, config)
            };
            if let Some(why) = fault {
                let why = format!("the listener {:?}: {why}", listener.name);
                found(&["kafka.listener", "node.insecure", "cluster.secret"], why);
            }
            taken.push(listener.listen);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_of_kafka_get_the_host_of_the_client_port() {
        let mut config = ServerConfig::new(1, [(1, "127.0.0.1:7201")], "", ([0, 0, 0, 0], 7101));
        config.advertise = Some("log.example:7101".to_owned());
        let on = |listen: &str| ServerOptions {
            kafka_listen: listen.parse().ok(),
            ..ServerOptions::default()
        };
        assert_eq!(on("[::]:9092").kafka_address(&config).unwrap(), "log.example:9092");
        assert_eq!(on("127.0.0.1:9092").kafka_address(&config).unwrap(), "127.0.0.1:9092");
        assert_eq!(on("127.0.0.1:9092").check(&config), []);
        let unheard = ServerOptions { kafka_advertise: Some("a:1".to_owned()), ..on("") };
        for (options, says) in
            [(on("0.0.0.0:9092"), "anyone"), (on("127.0.0.1:0"), "a port"), (unheard, "not listen")]
        {
            assert!(options.check(&config)[0].why.contains(says), "{says}");
        }
    }

    #[test]
    fn each_listener_has_its_own_address() {
        let mut config = ServerConfig::new(1, [(1, "127.0.0.1:7201")], "", ([0, 0, 0, 0], 7101));
        config.advertise = Some("log.example:7101".to_owned());
        config.insecure = true;
        let on = |name, port| KafkaListener::new(name, ([0, 0, 0, 0], port).into());
        let mut options =
            ServerOptions { kafka_listen: Some(on("", 9092).listen), ..ServerOptions::default() };
        options.kafka.listeners = vec![
            KafkaListener { advertise: Some("localhost:1".to_owned()), ..on("HOST", 9093) },
            on("vpn", 9094),
        ];
        assert_eq!(options.check(&config), []);
        let addresses = options.kafka_addresses(&config);
        assert_eq!(
            [None, Some("host"), Some("vpn"), Some("other")].map(|key| addresses.of(key)),
            [Some("log.example:9092"), Some("localhost:1"), Some("log.example:9094"), None]
        );
        assert_eq!(KafkaAddresses::default().of(None), None);
    }
}
