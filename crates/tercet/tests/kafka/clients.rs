//! Kafka's own clients on real processes. Their scripts are in `conformance/kafka`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tercet_client::Start;
use tercet_lab::backend::GateChange;
use tercet_testkit::Cluster;

use crate::cli::backups::restore;
use crate::faults::partitions::{Gates, node};
use crate::security::secrets::{init, told};
use crate::support::operator::{at, says};
use crate::{await_logged, await_logged_anywhere, has, not_run, on_three, on_three_with};

/// How long a client may print nothing. It outlasts faults on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(150);

fn python() -> Command {
    let mut command =
        Command::new(std::env::var_os("TERCET_TEST_PYTHON").unwrap_or_else(|| "python3".into()));
    command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../conformance/kafka"));
    // The clients are compiled once, and outside of the source.
    command.env("PYTHONPYCACHEPREFIX", Path::new(env!("CARGO_TARGET_TMPDIR")).join("pycache"));
    command.env_remove("PYTHONDONTWRITEBYTECODE");
    command
}

/// Returns whether the two clients of every change are installed, and reports it if not.
pub(crate) fn has_clients(name: &str) -> bool {
    let imported = python().args(["-c", "import confluent_kafka, kafka"]).output();
    let has_both = has("kcat") && imported.is_ok_and(|output| output.status.success());
    if !has_both {
        not_run(
            name,
            "it needs the command kcat, and Python with confluent-kafka and kafka-python",
        );
    }
    has_both
}

/// The variables by which the scripts find a cluster.
#[derive(Clone)]
pub(crate) struct Target(BTreeMap<&'static str, String>);

impl Target {
    pub(crate) fn start(cluster: &mut Cluster) -> anyhow::Result<Self> {
        let brokers = cluster.enable_kafka()?.join(",");
        cluster.start_all()?;
        cluster.await_healed()?;
        Ok(Self([("KAFKA_BROKERS", brokers), ("TERCET_ADDRESS", cluster.address(1))].into()))
    }

    /// Logs in with a new token of the cluster whose file is `demo.toml` in `dir`.
    pub(crate) fn with_token(&self, dir: &Path, arguments: &str) -> anyhow::Result<Self> {
        let (file, authority) = (dir.join("demo.toml"), dir.join("ca.pem"));
        std::fs::write(&authority, told("ca", &file, &[])?)?;
        let token = told("token", &file, &Vec::from_iter(arguments.split(' ')))?;
        let mut target = self.clone();
        target.0.extend([
            ("KAFKA_CA", authority.display().to_string()),
            ("KAFKA_TOKEN", token.trim().to_owned()),
        ]);
        Ok(target)
    }

    /// Runs Python to its end. The error has all that it said.
    pub(crate) fn run(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let output = python().args(arguments).envs(&self.0).output()?;
        ensure!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }

    /// Calls a step of a client, such as `confluent.create("orders", 6, {})`.
    pub(crate) fn call(&self, step: &str) -> anyhow::Result<()> {
        let imports =
            "import with_confluent as confluent, with_kcat as kcat; from support import Record";
        self.run(&["-c", &format!("{imports}; {step}")])
    }

    pub(crate) fn refuses(&self, step: &str, says: &str) -> anyhow::Result<()> {
        let said = self.call(step).err().with_context(|| format!("{step} is allowed"))?;
        ensure!(said.to_string().contains(says), "no {says:?} in {said}");
        Ok(())
    }

    pub(crate) fn spawn(&self, arguments: &[&str]) -> anyhow::Result<Script> {
        let mut command = python();
        command.args(arguments).envs(&self.0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let output = BufReader::new(child.stdout.take().context("it is a pipe")?);
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Script { child, lines })
    }

    /// Runs the suite with the clients that `cargo xtask kafka` names, or else with two.
    fn run_suite(&self) -> anyhow::Result<()> {
        let clients =
            std::env::var("TERCET_KAFKA_CLIENTS").unwrap_or_else(|_| "kcat,confluent".to_owned());
        clients.split(',').try_for_each(|client| self.run(&["suite.py", client]))
    }
}

/// A script that runs until it is dropped.
pub(crate) struct Script {
    child: Child,
    pub(crate) lines: Receiver<String>,
}

impl Script {
    /// Lets a producer write so many records.
    pub(crate) fn produce(&mut self, count: u64) -> anyhow::Result<()> {
        self.send(&count.to_string())
    }

    pub(crate) fn send(&mut self, line: &str) -> anyhow::Result<()> {
        Ok(writeln!(self.child.stdin.as_mut().context("it is a pipe")?, "{line}")?)
    }

    pub(crate) fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// Waits until all are acknowledged. Returns the sum of all offsets so far, and the records without one,
    /// each as its partition and its value.
    pub(crate) fn acknowledged(&self) -> anyhow::Result<(u64, BTreeSet<String>)> {
        let line = self.lines.recv_timeout(TIMEOUT).context("the producer has failed")?;
        let mut parts = line.split(',');
        Ok((parts.next().unwrap_or_default().parse()?, parts.map(str::to_owned).collect()))
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn stream_of(partition: u64) -> String {
    format!("orders:{partition}")
}

#[test]
#[ignore = "run by cargo xtask test"]
fn clients_work_with_their_defaults() {
    let name = "clients_work_with_their_defaults";
    if has_clients(name) {
        on_three(name, 1, |cluster, _| Target::start(cluster)?.run_suite());
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_group_skips_nothing_in_a_topic_that_is_created_again() {
    let name = "a_group_skips_nothing_in_a_topic_that_is_created_again";
    if has_clients(name) {
        on_three(name, 1, |cluster, _| Target::start(cluster)?.run(&["recreated.py"]));
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_command_line_knows_partitions() {
    let name = "the_command_line_knows_partitions";
    if !has_clients(name) {
        return;
    }
    on_three(name, 1, |cluster, _| {
        Target::start(cluster)?.call("confluent.create('orders', 3, {})")?;
        let at = at(cluster, &[cluster.await_leader()?]);
        for (command, code, text) in [
            ("streams orders", 0, "orders:2"),
            ("submit 1 --stream orders:2", 0, ""),
            ("submit 1 --stream orders:00", 1, "is a:3"),
            ("stream create orders:3", 1, "give it partitions"),
            ("stream delete orders:1", 1, "without its number"),
            ("stream delete orders", 0, "with all 3 partitions"),
        ] {
            says(&format!("{command} {at}"), code, text)?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn clients_log_in_and_keep_to_their_rights() {
    let name = "clients_log_in_and_keep_to_their_rights";
    if !has_clients(name) {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    let config = format!("--config={}", dir.path().join("demo.toml").display());
    // Elsewhere the suite gets its batches as they are stored.
    on_three_with(name, 1, &[&config, "--kafka-serve-compressed=false"], |cluster, _| {
        let plain = Target::start(cluster)?;
        plain.with_token(dir.path(), "--name=ops --may=operate --bearer")?.run_suite()?;

        let shop = plain
            .with_token(dir.path(), "--name=shop --may=append,read --prefix=shop. --group=*")?;
        let reader = plain.with_token(dir.path(), "--name=reader --may=read --group=g")?;
        let write = |topic| format!("kcat.produce('{topic}', [Record(0, None, b'x', [])])");
        shop.call(&write("shop.a"))?;
        shop.call("assert confluent.topics() == {'shop.a': 1}")?;
        reader.call("assert len(kcat.consume('shop.a', 'g', 1)) == 1")?;
        shop.refuses(&write("pay.in"), "Topic authorization failed")?;
        reader.refuses(&write("shop.a"), "Topic authorization failed")?;
        reader.call("assert b'Unknown topic' in kcat.kcat('-L', '-tnew')")?;
        await_logged_anywhere(cluster, "there is no topic new, and only")?;
        shop.refuses("confluent.delete('shop.a')", "TOPIC_AUTHORIZATION_FAILED")?;
        plain.refuses("kcat.kcat('-L', '-m1')", "Failed to acquire metadata")?;
        await_logged_anywhere(cluster, "needs security.protocol=SASL_SSL")?;

        let leader = cluster.await_leader()?;
        let script = "import with_confluent as it; c = it.kafka.Consumer(it.librdkafka() | {'group.id': 'w'}); \
                      c.subscribe(['shop.a'], lambda *_: print('joined', flush=True)); c.poll(150)";
        let waiting = shop.spawn(&["-c", script])?;
        waiting.lines.recv_timeout(TIMEOUT)?;
        says(&format!("token revoke shop {config} {}", at(cluster, &[1, 2, 3])), 0, "shop")?;
        await_logged(cluster, leader, "the name \"shop\" is revoked", 1)?;
        shop.refuses("kcat.kcat('-L', '-m2')", "is revoked")
    });
}

/// Checks that each partition has the records of each producer once and in order. Returns the number and the
/// sum of the offsets of each producer. The sum leaves out the `untold` records.
async fn read_orders(
    cluster: &Cluster,
    untold: &BTreeSet<String>,
) -> anyhow::Result<BTreeMap<String, (u64, u64)>> {
    let mut totals = BTreeMap::<String, (u64, u64)>::new();
    for (partition, stream) in (0..6).map(|partition| (partition, stream_of(partition))) {
        let mut reader = cluster.client().stream(&stream).read(Start::First).await?;
        let mut next = BTreeMap::<String, u64>::new();
        while let Some(record) = reader.next().await? {
            let value = String::from_utf8(record.value.unwrap_or_default().into())?;
            let (producer, number) = value.split_once(' ').context("a producer and a number")?;
            let due = next.entry(producer.to_owned()).or_default();
            ensure!(
                number == due.to_string(),
                "{stream} has {value:?} at {}, not {due}",
                record.seq
            );
            *due += 1;
            let (count, offsets) = totals.entry(producer.to_owned()).or_default();
            *count += 1;
            if !untold.contains(&format!("{partition} {value}")) {
                *offsets += record.seq - 1;
            }
        }
    }
    Ok(totals)
}

#[test]
#[ignore = "run by cargo xtask test"]
fn idempotent_producers_lose_and_double_nothing() {
    const NAME: &str = "idempotent_producers_lose_and_double_nothing";
    /// The records of each of two producers for each of ten faults.
    const RECORDS: u64 = 50_000;
    if !has_clients(NAME) {
        return;
    }
    on_three_with(NAME, 1, &["--lab", "--segment=1MiB"], |cluster, run| {
        let target = Target::start(cluster)?;
        target.call("confluent.create('orders', 6, {}); confluent.create('ballast', 1, {'retention.bytes': '3000000'})")?;
        let mut producers =
            [target.spawn(&["producer.py", "a"])?, target.spawn(&["producer.py", "b"])?];
        let (mut told, mut untold) = ([0; 2], BTreeSet::new());
        run.variants(10);
        while run.again() {
            let leader = cluster.await_leader()?;
            let before =
                cluster.statuses().iter().flatten().map(|it| it.commit_index).max().unwrap_or(0);
            producers.iter_mut().try_for_each(|producer| producer.produce(RECORDS))?;
            // A round has more than 500 entries, so the fault meets batches in flight.
            let due = before + 20 + run.random.below(200);
            cluster.await_statuses("records arrive", |all| {
                all.iter().flatten().any(|it| it.commit_index > due)
            })?;
            let mut gates = Gates::of(cluster)?;
            match run.begun % 5 {
                0 => (1..=3)
                    .try_for_each(|id| cluster.kill(id))
                    .and_then(|()| cluster.start_all())?,
                1 => cluster.kill(leader)?,
                2 => cluster.kill(leader).and_then(|()| cluster.wipe(leader))?,
                // The others still get the leader's entries, and commit what it cannot acknowledge.
                3 => (1..=3)
                    .filter(|id| *id != leader)
                    .try_for_each(|id| gates.change(id, GateChange::Cut(node(leader)?)))?,
                _ => (1..=3).filter(|id| *id != leader).try_for_each(|id| {
                    gates.change(id, GateChange::Cut(node(leader)?))?;
                    gates.change(leader, GateChange::Cut(node(id)?))
                })?,
            }
            for (producer, sum) in producers.iter().zip(&mut told) {
                let (offsets, without) = producer.acknowledged()?;
                *sum = offsets;
                untold.extend(without);
            }
            if run.begun % 5 >= 3 {
                (1..=3).try_for_each(|id| gates.change(id, GateChange::Heal))?;
            }
            cluster.start_all()?;
            cluster.await_healed()?;
        }
        let count = run.begun * RECORDS;
        let expected = [("a".to_owned(), (count, told[0])), ("b".to_owned(), (count, told[1]))];
        let found = cluster.run(read_orders(cluster, &untold))?;
        ensure!(
            found == BTreeMap::from(expected),
            "{found:?}; {count} were acknowledged, with the offsets {told:?}"
        );
        ensure!(
            run.begun < 10 || cluster.data(1).join("wal/head").exists(),
            "the log was never cleaned"
        );
        run.note(format!("{} records, {} of them without an offset", 2 * count, untold.len()));
        Ok(())
    });
}

/// The members of a group, each with the number of its partitions, and all that they have read.
#[derive(Default)]
struct Group {
    members: Vec<(Script, u64)>,
    read: BTreeSet<(u64, u64)>,
    /// The number of records that were read, with repetitions.
    deliveries: usize,
}

impl Group {
    /// Waits until the members share the partitions evenly, and have read so many records.
    fn await_even(&mut self, cluster: &Cluster, records: u64) -> anyhow::Result<()> {
        let share = 6 / self.members.len() as u64;
        cluster.await_statuses("the members share the partitions, and have read all", |_| {
            for (member, partitions) in &mut self.members {
                for line in member.lines.try_iter() {
                    match line.split(' ').filter_map(|word| word.parse().ok()).collect::<Vec<u64>>()
                        [..]
                    {
                        [count] => *partitions = count,
                        [partition, offset] => {
                            self.read.insert((partition, offset));
                            self.deliveries += 1;
                        }
                        _ => {}
                    }
                }
            }
            self.members.iter().all(|(_, partitions)| *partitions == share)
                && self.read.len() as u64 == records
        })?;
        Ok(())
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn consumers_come_and_go_and_skip_nothing() {
    const NAME: &str = "consumers_come_and_go_and_skip_nothing";
    const RECORDS: u64 = 6000;
    if !has_clients(NAME) {
        return;
    }
    on_three(NAME, 1, |cluster, _| {
        let target = Target::start(cluster)?;
        target.call("confluent.create('orders', 6, {})")?;
        let (mut producer, mut group, mut written) =
            (target.spawn(&["producer.py", "a"])?, Group::default(), 0);
        for event in ["join", "join", "join", "kill", "join", "failover", "leave", "join"] {
            producer.produce(RECORDS)?;
            written += RECORDS;
            match event {
                "join" => group.members.push((target.spawn(&["consumer.py"])?, 0)),
                "failover" => cluster.kill(cluster.await_leader()?)?,
                _ => {
                    let signal = if event == "kill" { Signal::KILL } else { Signal::TERM };
                    let (mut gone, _) = group.members.remove(0);
                    gone.signal(signal)?;
                    gone.child.wait()?;
                    let pair = |line: String| {
                        let (partition, offset) = line.strip_prefix("read ")?.split_once(' ')?;
                        partition.parse().ok().zip(offset.parse().ok())
                    };
                    group.read.extend(gone.lines.iter().filter_map(pair));
                }
            }
            producer.acknowledged()?;
            group.await_even(cluster, written).context(event.to_owned())?;
            cluster.start_all()?;
        }
        let is_committed = |partition| {
            let info = cluster.run(cluster.client().stream(stream_of(partition)).info());
            info.is_ok_and(|info| info.position("billing") == Some(written / 6 + 1))
        };
        cluster.await_statuses("the offsets are positions", |_| (0..6).all(is_committed))?;

        // After a restore, a new member reads the new records, and no others.
        group.members.clear();
        cluster.run(cluster.client().submit(["a record of default"]))?;
        let backup = cluster.dir().join("b");
        says(&format!("backup {} {}", backup.display(), at(cluster, &[1, 2, 3])), 0, "backed up")?;
        restore(cluster, &[1, 2, 3], "")?;
        producer.produce(RECORDS)?;
        producer.acknowledged()?;
        let before = group.deliveries;
        group.members.push((target.spawn(&["consumer.py"])?, 0));
        group.await_even(cluster, written + RECORDS)?;
        ensure!(
            (group.deliveries - before) as u64 == RECORDS,
            "{} are read",
            group.deliveries - before
        );
        Ok(())
    });
}
