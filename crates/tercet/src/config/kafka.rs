//! The settings for Kafka's clients, from the flags and the table `[kafka]`.

use tercet_server::KafkaOptions;

use super::file::KafkaSection;
use crate::args::ServeArgs;
use crate::toml_file::Report;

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
    options
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tercet_server::Retention;

    use super::super::tests::{FILE, all_of, errors};
    use super::*;

    fn read(table: &str, args: ServeArgs) -> KafkaOptions {
        all_of(&format!("{FILE}[kafka]\n{table}"), args).unwrap().1.kafka
    }

    #[test]
    fn flags_go_before_the_table() {
        assert_eq!(read("", ServeArgs::default()), KafkaOptions::default());
        let table = "auto_create_topics = false\npartitions = 6\nretention_age = \"2d\"\n\
                     retention_size = \"1GiB\"\ninitial_rebalance_delay = 0\noffsets_retention = \"1w\"\n";
        let (day, options) = (Duration::from_hours(24), read(table, ServeArgs::default()));
        assert_eq!((options.auto_create_topics, options.partitions), (false, 6));
        let retention = Retention { age: Some(2 * day), bytes: Some(1 << 30), records: None };
        assert_eq!(options.retention, retention);
        assert_eq!(options.initial_rebalance_delay, Duration::ZERO);
        assert_eq!(options.offsets_retention, Some(7 * day));
        let args = ServeArgs {
            kafka_auto_create_topics: Some(true),
            kafka_partitions: Some(2),
            kafka_offsets_retention: Some(day),
            ..ServeArgs::default()
        };
        let options = read(table, args);
        assert_eq!((options.auto_create_topics, options.partitions), (true, 2));
        assert_eq!((options.retention, options.offsets_retention), (retention, Some(day)));
    }

    #[test]
    fn a_bad_value_is_refused_with_its_line() {
        for (line, why) in [
            ("partitions = 0", "a topic has 1 to 100 partitions, not 0"),
            ("partitions = 101", "a topic has 1 to 100 partitions, not 101"),
            ("partitions = -1", "\"-1\" is not a number of partitions"),
            ("partition = 3", "unknown field `partition`"),
            ("auto_create_topics = \"no\"", "invalid type"),
            ("retention_age = 7", "\"7\" is not a duration"),
            ("retention_age = \"1us\"", "an age of 1µs would delete all records"),
            ("retention_size = 0", "0 would delete all records"),
            ("retention_size = 10", "a limit of 10 bytes would delete all records"),
            ("initial_rebalance_delay = \"1h\"", "consumers would give up"),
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
}
