//! The tables of the comparison with Apache Kafka, from the report of `bench/compare/kafka/compare.py`.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{Spread, System, TERCET, header, row, three_digits};

const KAFKA: System = ("kafka", "Kafka 4.4");
const SYSTEMS: [System; 3] = [TERCET, KAFKA, ("kafka-synced", "Kafka, synced")];

/// A figure's key in the samples, and its unit.
type Figure = (&'static str, &'static str);
const RATE: Figure = ("per_second", "/s");

/// Each row's name in the report, its label, its figure, and whether the README has it.
const ROWS: [(&str, &str, Figure, bool); 9] = [
    ("waiting-1", "1 waiting producer", RATE, true),
    ("waiting-16", "16 waiting producers", RATE, true),
    ("default", "default producer, 1 KiB", RATE, true),
    ("replay-batches", "replay of batches, 1 KiB", RATE, true),
    ("replay-singles", "replay of single records", RATE, true),
    ("live", "delay to a live consumer", ("p50_ms", " ms"), false),
    ("wide-10", "nodes' time per record, 10 partitions", ("nodes_us", " µs"), false),
    ("wide-1000", "the same, 1,000 partitions", ("nodes_us", " µs"), false),
    ("kill", "pause after `kill -9` of the leader", ("longest_ms", " ms"), true),
];

#[derive(Deserialize)]
pub(super) struct Report {
    results: Vec<Series>,
}

/// The rounds of one load on one system.
#[derive(Deserialize)]
struct Series {
    row: String,
    client: String,
    system: String,
    samples: Vec<BTreeMap<String, f64>>,
}

impl Report {
    fn spread(&self, key: &str, is_wanted: impl Fn(&Series) -> bool) -> Option<Spread> {
        let samples = self.results.iter().filter(|it| is_wanted(it)).flat_map(|it| &it.samples);
        Spread::of(samples.filter_map(|sample| sample.get(key).copied()).collect())
    }

    fn highest(&self, key: &str, (system, _): System) -> f64 {
        self.spread(key, |it| it.system.starts_with(system)).expect("it was measured").high
    }

    /// Returns the median under a client for each system.
    fn cells(&self, name: &str, client: &str, (key, unit): Figure) -> [String; 3] {
        SYSTEMS.map(|(system, _)| {
            match self
                .spread(key, |it| it.row == name && it.client == client && it.system == system)
            {
                None => "–".to_owned(),
                Some(Spread { median, .. }) if median < 100.0 => format!("{median:.1}{unit}"),
                Some(Spread { median, .. }) => three_digits(median) + unit,
            }
        })
    }

    fn memory(&self) -> [String; 2] {
        [TERCET, KAFKA].map(|system| three_digits(self.highest("memory_mib", system)) + " MiB")
    }

    pub(super) fn headline_table(&self) -> String {
        let mut table =
            header("records of Java's client", SYSTEMS.into_iter().map(|(_, title)| title));
        for (name, label, figure, _) in ROWS.into_iter().filter(|(.., is_headline)| *is_headline) {
            table += &row(label, self.cells(name, "java", figure).into_iter());
        }
        table + &row("peak memory of a node", self.memory().into_iter().chain(["–".to_owned()]))
    }

    pub(super) fn performance_table(&self) -> String {
        let titles = ["Java: Tercet", "Kafka", "synced", "librdkafka: Tercet", "Kafka", "synced"];
        let mut table = header("records", titles.into_iter());
        for (name, label, figure, _) in ROWS {
            table += &row(
                label,
                ["java", "librdkafka"].into_iter().flat_map(|it| self.cells(name, it, figure)),
            );
        }
        let ([own, of_kafka], percent) = (self.memory(), 100.0 * self.highest("compiling", KAFKA));
        format!(
            "{table}\nA node took up to {own} of memory, and one of Kafka {of_kafka} with its default heap.\n\
             Kafka's compiler threads had at most {percent:.1} % of its processor time.\n"
        )
    }
}
