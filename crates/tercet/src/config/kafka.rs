//! The settings for Kafka's clients, from the flags and the table `[kafka]`.

use std::net::SocketAddr;

use tercet_server::{KafkaListener, KafkaOptions, ServerConfig, ServerOptions};

use super::file::{KafkaSection, Listener};
use super::toml_file::Report;
use crate::serve::args::ServeArgs;

pub(super) fn options(
    args: &ServeArgs,
    file: &KafkaSection,
    report: &mut Report<'_>,
) -> KafkaOptions {
    let mut options = KafkaOptions::default();
    if let Some(creates) = args.kafka_auto_create_topics.or(file.auto_create_topics) {
        options.auto_create_topics = creates;
    }
    if let Some(count) = report.pick("kafka.partitions", args.kafka_partitions, file.partitions) {
        options.partitions = count;
    }
    options.retention.age =
        report.pick("kafka.retention_age", args.kafka_retention_age, file.retention_age);
    options.retention.bytes =
        report.pick("kafka.retention_size", args.kafka_retention_size, file.retention_size);
    let (flag, written) = (args.kafka_initial_rebalance_delay, file.initial_rebalance_delay);
    if let Some(delay) = report.pick("kafka.initial_rebalance_delay", flag, written) {
        options.initial_rebalance_delay = delay;
    }
    let (flag, written) = (args.kafka_offsets_retention, file.offsets_retention);
    options.offsets_retention = report.pick("kafka.offsets_retention", flag, written);
    if let Some(serves) = args.kafka_serve_compressed.or(file.serve_compressed) {
        options.serve_compressed = serves;
    }
    let (flag, written) = (args.kafka_transaction_timeout_max, file.transaction_timeout_max);
    if let Some(timeout) = report.pick("kafka.transaction_timeout_max", flag, written) {
        options.transaction_timeout_max = timeout;
    }
    let flag = (!args.kafka_listeners.is_empty()).then(|| args.kafka_listeners.clone());
    let written = file.listener.iter().map(listener).collect();
    options.listeners = report.pick("kafka.listener", flag, Some(written)).unwrap_or_default();
    options
}

/// Serves Kafka's clients at the address in this node's entry, unless `[node]` or a flag says where.
pub(super) fn listen_at(address: &str, config: &ServerConfig, options: &mut ServerOptions) {
    if options.kafka_listen.is_some() {
        return;
    }
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    // Kafka's clients come by the same network as all others.
    options.kafka_listen = port.map(|port| SocketAddr::new(config.listen.ip(), port));
    options.kafka_advertise.get_or_insert_with(|| address.to_owned());
}

fn listener(entry: &Listener) -> KafkaListener {
    let mut listener = KafkaListener::new(&entry.name, entry.listen);
    listener.advertise.clone_from(&entry.advertise);
    listener.shared = entry.shared;
    listener
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tercet_server::Retention;

    use super::super::tests::{FILE, all_of, errors};
    use super::super::values::parse_listener;
    use super::*;

    fn read(table: &str, args: ServeArgs) -> KafkaOptions {
        all_of(&format!("{FILE}[kafka]\n{table}"), args).unwrap().1.kafka
    }

    #[test]
    fn flags_go_before_the_table() {
        // The file sets `limits.value`.
        let mut usual = KafkaOptions::default();
        usual.enforce_value_limit = true;
        assert_eq!(read("", ServeArgs::default()), usual);
        let table = "auto_create_topics = false\npartitions = 6\nretention_age = \"2d\"\n\
                     retention_size = \"1GiB\"\ninitial_rebalance_delay = 0\noffsets_retention = \"1w\"\n\
                     serve_compressed = false\n";
        let (day, options) = (Duration::from_hours(24), read(table, ServeArgs::default()));
        assert_eq!((options.auto_create_topics, options.partitions), (false, 6));
        let retention = Retention { age: Some(2 * day), bytes: Some(1 << 30), records: None };
        assert_eq!(options.retention, retention);
        assert_eq!(options.initial_rebalance_delay, Duration::ZERO);
        assert_eq!(options.offsets_retention, Some(7 * day));
        assert!(usual.serve_compressed && !options.serve_compressed);
        let args = ServeArgs {
            kafka_serve_compressed: Some(true),
            kafka_auto_create_topics: Some(true),
            kafka_partitions: Some(2),
            kafka_offsets_retention: Some(day),
            ..ServeArgs::default()
        };
        let options = read(table, args);
        assert_eq!((options.auto_create_topics, options.partitions), (true, 2));
        assert_eq!((options.retention, options.offsets_retention), (retention, Some(day)));
        assert!(options.serve_compressed);
    }

    #[test]
    fn a_bad_value_is_refused_with_its_line() {
        for (line, why) in [
            ("partitions = 0", "a topic has 1 to 1000 partitions, not 0"),
            ("partitions = 1001", "a topic has 1 to 1000 partitions, not 1001"),
            ("partitions = -1", "\"-1\" is not a number of partitions"),
            ("partition = 3", "unknown field `partition`"),
            ("auto_create_topics = \"no\"", "invalid type"),
            ("retention_age = 7", "\"7\" is not a duration"),
            ("retention_age = \"1us\"", "an age of 1µs would delete all records"),
            ("retention_size = 0", "0 would delete all records"),
            ("retention_size = \"10B\"", "a limit of 10 bytes would delete all records"),
            ("initial_rebalance_delay = \"1h\"", "consumers would give up"),
            ("transaction_timeout_max = 0", "the limit for the timeouts of transactions"),
            ("offsets_retention = 0", "0 would delete offsets at once"),
            ("offsets_retention = \"never\"", "to keep offsets for ever, leave this out"),
        ] {
            let errors = errors(&format!("{FILE}[kafka]\n{line}\n"));
            assert!(
                errors.len() == 1 && errors[0].starts_with(&format!("30: {why}")),
                "{errors:?}"
            );
        }
    }

    /// Returns a file with a first listener in line 15, and an entry that begins in line 30.
    fn with_listener(name: &str, listen: &str) -> String {
        FILE.replace("[node]\n", "[node]\nkafka_listen = \"127.0.0.1:9092\"\n")
            + &format!("[[kafka.listener]]\nname = \"{name}\"\nlisten = \"{listen}\"\n")
    }

    #[test]
    fn the_listeners_of_a_flag_replace_those_of_the_file() {
        let file = with_listener("host", "127.0.0.1:9093") + "advertise = \"a.example:1\"\n";
        let listeners = |kafka_listeners| {
            let args = ServeArgs { kafka_listeners, ..ServeArgs::default() };
            all_of(&file, args).unwrap().1.kafka.listeners
        };
        assert_eq!(listeners(vec![]), [parse_listener("host=127.0.0.1:9093/a.example:1").unwrap()]);
        let other = KafkaListener::new("vpn", "[::1]:9094".parse().unwrap());
        assert_eq!(listeners(vec![parse_listener(" vpn = [::1]:9094").unwrap()]), [other]);
        for (text, why) in [
            ("HOST://0.0.0.0:9093", "is not NAME=LISTEN/ADVERTISE"),
            ("host=9093", "\"9093\" is not an address"),
            ("host=127.0.0.1:9093/a.example", "\"a.example\" is not an address"),
        ] {
            assert!(parse_listener(text).unwrap_err().contains(why), "{text}");
        }
    }

    #[test]
    fn a_listener_that_cannot_work_is_refused() {
        let good = with_listener("host", "127.0.0.1:9093");
        let entry = |name: &str, port: u16| {
            format!("[[kafka.listener]]\nname = \"{name}\"\nlisten = \"127.0.0.1:{port}\"\n")
        };
        let many: String = (1..=8).map(|number| entry(&format!("l{number}"), number)).collect();
        for (file, why) in [
            (
                with_listener("a b", "127.0.0.1:9093"),
                "30: the listener \"a b\": a name has 1 to 32",
            ),
            (with_listener("", "127.0.0.1:9093"), "30: the listener \"\": a name has 1 to 32"),
            (with_listener("a", "9093"), "32: \"9093\" is not an address"),
            (with_listener("a", "127.0.0.1:9092"), "30: the listener \"a\": this node listens on"),
            (with_listener("a", "127.0.0.1:0"), "30: the listener \"a\": no client can connect"),
            (with_listener("a", "0.0.0.0:9093"), "30: the listener \"a\": listening on 0.0.0.0"),
            (format!("{good}advertise = \"0.0.0.0:1\"\n"), "30: the listener \"host\": no client"),
            (good.replace("name = \"host\"\n", ""), "30: missing field `name`"),
            (good.replace("kafka_listen", "#"), "30: further listeners need a first one"),
            (good.clone() + &entry("HOST", 9094), "30: the listener \"HOST\": another one has"),
            (good.clone() + &many, "30: there are at most 8"),
        ] {
            let errors = errors(&file);
            assert!(errors.len() == 1 && errors[0].starts_with(why), "{why}: {errors:?}");
        }
    }
}
