//! Ages a cluster, and measures what greedy neighbours and housekeeping cost a small writer and a live reader.
//!
//! A refused write, and a record that is lost or changed, are errors. Times are only printed with their targets.

mod events;
mod files;
mod replays;
mod tables;
mod topics;
mod witness;

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::json;
use tercet_testkit::Cluster;

use self::topics::{Kind, Topics};
use self::witness::Witness;
use crate::output::say;

/// How long any wait for the cluster may take.
const TIMEOUT: Duration = Duration::from_mins(5);

/// A cluster of three nodes with its witnesses.
struct Subject<'a> {
    program: &'a Path,
    cluster: Cluster,
    brokers: Vec<String>,
    witness: Witness,
}

fn report(what: &str, measured: &str, target: &str) {
    let beside = if target.is_empty() { String::new() } else { format!("  [target: {target}]") };
    say(
        &format!("{what}: {measured}{beside}"),
        &json!({ "what": what, "measured": measured, "target": target }),
    );
}

fn await_that(what: &str, mut holds: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let begun = Instant::now();
    while !holds()? {
        ensure!(begun.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

impl<'a> Subject<'a> {
    fn start(program: &'a Path, mut cluster: Cluster) -> anyhow::Result<Self> {
        let brokers = cluster.enable_kafka()?;
        cluster.start_all()?;
        cluster.await_healed()?;
        Ok(Self { program, witness: Witness::start(&cluster)?, cluster, brokers })
    }

    fn term(&self) -> u64 {
        self.cluster.statuses().iter().flatten().map(|status| status.term).max().unwrap_or(0)
    }

    fn log_bytes(&self) -> u64 {
        self.cluster.statuses().iter().flatten().map(|status| status.log_bytes).min().unwrap_or(0)
    }

    fn tercet(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let status = Command::new(self.program)
            .args(arguments)
            .current_dir(self.cluster.dir())
            .env("TERCET_NODES", self.cluster.addresses().join(","))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()?;
        ensure!(status.success(), "tercet {arguments:?} ({status})");
        Ok(())
    }

    /// Does something, and reports its own result with what the witnesses have seen. Returns the writer's p99.
    fn watch(
        &mut self,
        what: &str,
        target: &str,
        work: impl FnOnce(&mut Self) -> anyhow::Result<String>,
    ) -> anyhow::Result<Duration> {
        let (term, begun) = (self.term(), Instant::now());
        let result = work(self)?;
        let (took, [(p99, longest), (_, delivery)]) = (begun.elapsed(), self.witness.since(begun)?);
        let elections = self.term() - term;
        let mut peak = 0;
        for id in 1..=3 {
            peak = peak.max(crate::status_mib(self.cluster.pid(id)?, "VmHWM:")?);
        }
        let measured = format!(
            "{result} in {took:.1?}; writes p99 {p99:.1?}, longest {longest:.0?}; longest delivery {delivery:.0?}; \
             {elections} elections; peak memory {peak} MiB"
        );
        report(what, &measured, target);
        Ok(p99)
    }
}

fn old_cluster(program: &Path) -> anyhow::Result<()> {
    let mut subject = Subject::start(program, crate::cluster(program, 3)?)?;
    let mut topics = Topics::create(&subject.cluster)?;
    events::trim(&mut subject)?;
    topics.write(&subject.cluster, Kind::Kept, 10)?;
    events::restore(&subject)?;
    subject.watch("ageing", "5 GiB; 256 MiB throughout", |it| topics.age(it))?;
    subject.watch("all topics for 600 clients", "no election; 0.5 s", events::ask_for_all)?;
    tables::reload(&mut subject, "a table is reloaded on the old log")?;
    replays::replay(&subject, "the aged log", &Topics::kept(), "0.5 of the files; p99 3×")?;
    subject.watch("a rolling restart", "1 s", events::restart)?;
    subject.watch("tercet clean", "", |it| {
        let before = it.log_bytes();
        it.tercet(&["clean"])?;
        Ok(format!("from {} to {} MiB", before >> 20, it.log_bytes() >> 20))
    })?;
    subject.watch("the check", "", |it| topics.check(&it.cluster))?;
    tables::check(&subject.cluster)?;
    subject.witness.check(&subject.cluster)
}

pub(crate) fn run(program: &Path, only: &str) -> anyhow::Result<()> {
    ensure!(
        matches!(only, "" | "old" | "disk" | "keys" | "quiet"),
        "the clusters are old, disk, keys and quiet"
    );
    if "disk".contains(only) {
        tables::on_planned_disks(program)?;
    }
    if "keys".contains(only) {
        tables::many_keys(program)?;
    }
    if "quiet".contains(only) {
        replays::quiet_topic(program)?;
    }
    if "old".contains(only) {
        old_cluster(program)?;
    }
    Ok(())
}
