//! `cargo xtask kafka`: the newest versions of five clients of Kafka pass the tests that two of them pass for
//! every change.

use std::path::absolute;
use std::process::Command;

use crate::{dist, e2e_command, exists, skipped, step};

const TOOLS: &str = "target/kafka-clients";

/// Returns why the check cannot run here, if there is a reason.
pub(crate) fn obstacle() -> Option<String> {
    let missing = ["kcat", "python3", "npm"].into_iter().find(|tool| !exists(tool));
    missing.map(|tool| format!("Kafka's clients need {tool}"))
}

pub(crate) fn run() -> anyhow::Result<()> {
    if let Some(why) = obstacle() {
        return skipped::add("Kafka's clients", &why);
    }
    let (programs, tools) = (absolute(dist::environment(TOOLS)?)?, absolute(TOOLS)?);
    let requirements = "--requirement=crates/tercet/tests/kafka/requirements.txt";
    step("the clients for Python", dist::pip(&programs).arg(requirements))?;
    let mut npm = Command::new("npm");
    step(
        "kafkajs",
        npm.args(["install", "--no-audit", "--no-fund", "--prefix"]).arg(&tools).arg("kafkajs"),
    )?;
    let mut test = e2e_command();
    test.env("TERCET_KAFKA_CLIENTS", "kcat,confluent,kafka_python,aiokafka,kafkajs");
    test.env("TERCET_TEST_PYTHON", programs.join("python"))
        .env("NODE_PATH", tools.join("node_modules"));
    step("Kafka's clients", test.arg("kafka::clients"))
}
