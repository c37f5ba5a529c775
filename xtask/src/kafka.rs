//! `cargo xtask kafka`: other people's clients, test suites and programs against three real nodes,
//! and a comparison of their answers with those of Apache Kafka.
//!
//! All but the clients have their harness in `conformance/kafka/nightly`.

use std::path::{Path, PathBuf, absolute};
use std::process::Command;

use clap::ValueEnum;

use crate::{dist, e2e_command, exists, program, release, skipped, step};

const TOOLS: &str = "target/kafka-clients";
const HARNESS: &str = "conformance/kafka/nightly/run.py";
const HARNESS_PYTHON: &str = include_str!("../../conformance/kafka/nightly/.python-version");
/// 0.3.0, the last release without transactions of version 2.
const BEFORE_KAFKA_4: &str = "3bf37908";

#[derive(clap::Args, Default)]
pub(crate) struct Args {
    /// Only these parts
    parts: Vec<Part>,
    /// Only the tests of the suites, or the sequences of `differential`, that have this in their names
    #[arg(long, value_name = "TEXT")]
    test: Vec<String>,
    /// How many tests of librdkafka run at a time; a quarter as many of the suites in Python
    #[arg(long, default_value_t = JOBS, value_parser = clap::value_parser!(u16).range(1..))]
    jobs: u16,
    /// How many random sequences `differential` sends, instead of 200
    #[arg(long, value_name = "COUNT")]
    seeds: Option<u32>,
    /// Give all parts but `clients` this `tercet`, such as an earlier release
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

/// Most tests wait more than they compute.
const JOBS: u16 = 12;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Our tests, with the newest versions of five clients
    Clients,
    /// The test suite of librdkafka
    Librdkafka,
    /// The same with the group protocol of Kafka 4
    LibrdkafkaConsumer,
    /// The test suite of kafka-python
    KafkaPython,
    /// The test suite of confluent-kafka
    ConfluentKafka,
    /// Quix Streams, through transfers and kills
    Quix,
    /// The same with its transactions, so that no record comes twice
    QuixOnce,
    /// rsyslog, through transfers and kills
    Rsyslog,
    /// A program on Sarama, through transfers and kills
    Sarama,
    /// Stateful Quix Streams, which loses its local state and the leader
    QuixState,
    /// A table of Faust, which does the same
    Faust,
    /// Sarama on a compacted topic
    SaramaHoles,
    /// Java's client with the groups and transactions of Kafka 4; `cargo xtask test` runs it, too
    Java,
    /// Java's share consumer, which holds jobs during a transfer and a kill
    JavaShares,
    /// Stateful Kafka Streams, exactly once through a transfer and a kill
    Streams,
    /// The same through an upgrade from 0.3.0, which is built unless `TERCET_RELEASE` names it
    StreamsUpgrade,
    /// Kafka Connect with Debezium and PostgreSQL, exactly once through a transfer and a kill
    Debezium,
    /// Flink, which also restores a checkpoint, with both namings of its transactions
    Flink,
    /// Kafka's command line tools
    Tools,
    /// `tercet import` from three brokers under load, through kills, with a move of Kafka Streams
    Importing,
    /// The manual's recipe that moves topics and groups to Apache Kafka, with MirrorMaker
    MovingOut,
    /// The same requests to Apache Kafka and to Tercet, whose answers must agree
    Differential,
    /// The same with Kafka on both sides, which checks the test itself
    DifferentialControl,
}

impl Part {
    fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }

    fn builds_release(self) -> bool {
        self == Self::StreamsUpgrade && std::env::var_os("TERCET_RELEASE").is_none()
    }

    /// Returns why the part cannot run here, if there is a reason.
    fn obstacle(self) -> Option<String> {
        let tools: &[&str] = match self {
            Self::Clients => &["python3", "kcat", "npm"],
            Self::Librdkafka | Self::LibrdkafkaConsumer => {
                &["python3", "ip", "apt-get", "make", "c++"]
            }
            Self::MovingOut | Self::Differential | Self::DifferentialControl => {
                &["python3", "ip", "java", "mvn"]
            }
            Self::Java
            | Self::JavaShares
            | Self::Streams
            | Self::StreamsUpgrade
            | Self::Flink
            | Self::Tools => &["python3", "ip", "javac", "mvn"],
            Self::Importing => &["python3", "ip", "javac", "mvn", "openssl"],
            Self::Debezium => &["python3", "ip", "java", "mvn", "apt-get"],
            Self::KafkaPython | Self::Quix | Self::QuixOnce | Self::QuixState | Self::Faust => {
                &["python3", "ip"]
            }
            Self::ConfluentKafka | Self::Rsyslog => &["python3", "ip", "apt-get"],
            Self::Sarama | Self::SaramaHoles => &["python3", "ip", "go"],
        };
        let mut missing = tools.iter().copied().find(|tool| !exists(tool));
        if self == Self::ConfluentKafka && !is_debian() {
            missing = missing.or(Some("Debian"));
        }
        if self.builds_release() && release::obstacle().is_some() {
            missing = missing.or(Some("a clone with the releases, or TERCET_RELEASE"));
        }
        let mut missing = missing.map(str::to_owned);
        if self != Self::Clients {
            missing = missing.or_else(|| harness_lacks(self));
        }
        missing.map(|what| format!("{} needs {what}", self.name()))
    }
}

fn is_debian() -> bool {
    let release = std::fs::read_to_string("/etc/os-release");
    release.is_ok_and(|text| text.lines().any(|line| line == "ID=debian"))
}

fn harness_lacks(part: Part) -> Option<String> {
    // Only `java` does without the libraries that need this Python.
    let python = format!("python{}", HARNESS_PYTHON.trim());
    let directory = Path::new(HARNESS).with_file_name("");
    if part != Part::Java && !works(Command::new(&python).arg("--version").current_dir(directory)) {
        return Some(python);
    }
    let namespaces = ["--map-root-user", "--net", "--pid", "--mount-proc", "--fork", "true"];
    let has_namespaces = works(Command::new("unshare").args(namespaces));
    (!has_namespaces).then(|| "`unshare` and user namespaces".to_owned())
}

fn works(command: &mut Command) -> bool {
    command.output().is_ok_and(|it| it.status.success())
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    for why in run_parts(args)? {
        skipped::add("Kafka", &why)?;
    }
    Ok(())
}

/// Runs the part that every change must pass.
pub(crate) fn check() -> anyhow::Result<()> {
    run(&Args { parts: vec![Part::Java], jobs: JOBS, ..Args::default() })
}

/// Runs all parts, and returns why some cannot run here.
pub(crate) fn night() -> anyhow::Result<Vec<String>> {
    run_parts(&Args { jobs: JOBS, ..Args::default() })
}

fn run_parts(args: &Args) -> anyhow::Result<Vec<String>> {
    let suites =
        [Part::Librdkafka, Part::LibrdkafkaConsumer, Part::KafkaPython, Part::ConfluentKafka];
    let is_chosen = |part: &Part| match args.parts.as_slice() {
        [] => args.test.is_empty() || suites.contains(part),
        parts => parts.contains(part),
    };
    let (mut parts, mut not_run) = (Vec::new(), Vec::new());
    for part in Part::value_variants().iter().copied().filter(is_chosen) {
        match part.obstacle() {
            Some(why) => not_run.push(why),
            None => parts.push(part),
        }
    }
    // A failure of the clients must not hide the table of the suites.
    let clients = if parts.contains(&Part::Clients) { clients() } else { Ok(()) };
    parts.retain(|part| *part != Part::Clients);
    if !parts.is_empty() {
        let tercet = args.program.clone().map_or_else(program, Ok)?;
        let mut harness = Command::new("python3");
        harness.env("PYTHONDONTWRITEBYTECODE", "1").arg(HARNESS).arg(tercet);
        if parts.iter().copied().any(Part::builds_release) {
            harness.env("TERCET_RELEASE", release::program(BEFORE_KAFKA_4)?);
        }
        harness.args(parts.into_iter().map(Part::name)).arg(format!("--jobs={}", args.jobs));
        harness.args(args.test.iter().map(|text| format!("--test={text}")));
        harness.args(args.seeds.map(|count| format!("--seeds={count}")));
        step("suites and programs of Kafka", &mut harness)?;
    }
    clients.map(|()| not_run)
}

fn clients() -> anyhow::Result<()> {
    let (programs, tools) = (absolute(dist::environment(TOOLS)?)?, absolute(TOOLS)?);
    let requirements = "--requirement=conformance/kafka/requirements.txt";
    step("the clients for Python", dist::pip(&programs).arg(requirements))?;
    let mut npm = Command::new("npm");
    step(
        "kafkajs",
        npm.args(["install", "--no-audit", "--no-fund", "--prefix"]).arg(&tools).arg("kafkajs"),
    )?;
    let mut test = e2e_command(&program()?);
    test.env("TERCET_KAFKA_CLIENTS", "kcat,confluent,kafka_python,aiokafka,kafkajs");
    test.env("TERCET_TEST_PYTHON", programs.join("python"))
        .env("NODE_PATH", tools.join("node_modules"));
    step("Kafka's clients", test.arg("kafka::clients::clients"))
}
