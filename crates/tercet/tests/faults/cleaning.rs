//! Cleaning on real processes: a busy stream with a small limit and two that keep everything, while
//! nodes are killed, wiped, full or without their index. Also the backups and the recovery of such a log.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use tercet_client::{ApiError, Client, Position, ReadOptions, Reason, Start, v1};
use tercet_testkit::{Cluster, Options};
use tercet_text::show_time;

use super::disks::SmallDisk;
use crate::api::foreign::{appended, expect, expect_of};
use crate::cli::backups::restored;
use crate::support::dirs;
use crate::{metric, not_run, on_cluster, on_three_with};

pub(crate) const SMALL: [&str; 2] = ["--segment=1MiB", "--disk-reserve=2MiB"];

/// Runs a test on three nodes that have 40 MiB of disk each.
pub(crate) fn on_small_disks(name: &str, body: impl FnOnce(&mut Cluster) -> anyhow::Result<()>) {
    let probe = tempfile::tempdir().expect("a directory");
    if let Err(error) = SmallDisk::mount(probe.path(), 1 << 20) {
        return not_run(name, &format!("it needs root with the right to mount: {error:#}"));
    }
    on_three_with(name, 1, &SMALL, |cluster, _| {
        let disks = (1..=3).map(|id| SmallDisk::mount(&cluster.data(id), 40 << 20));
        let _disks = disks.collect::<anyhow::Result<Vec<_>>>()?;
        body(cluster)
    });
}
const BUSY_BYTES: u64 = 2 << 20;
const STREAMS: [&str; 3] = ["busy", "quiet", "default"];

/// Returns the value of a record, which depends only on its place.
fn value(stream: &str, seq: u64) -> Bytes {
    let width = if stream == "busy" { 48 << 10 } else { 0 };
    format!("{stream} {seq} {}", "x".repeat(width)).into()
}

/// Appends the record `seq` to each stream, and moves a position there, in one request.
async fn append_all(client: &Client, seq: u64) -> Result<(), ApiError> {
    let mut request = client.atomic();
    for name in STREAMS {
        request = request.append_at(&client.stream(name), seq, [value(name, seq)]);
    }
    request.position(&client.stream("quiet"), Position::at("writer", seq)).send().await.map(drop)
}

/// A client that appends until it is dropped.
struct Writer {
    /// The last acknowledged number.
    last: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    task: Option<tokio::task::JoinHandle<()>>,
}

impl Writer {
    fn start(cluster: &Cluster) -> Self {
        let (last, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let (client, acknowledged, stops) =
            (cluster.client().clone(), Arc::clone(&last), Arc::clone(&stop));
        let task = cluster.spawn(async move {
            let mut seq = 1;
            while !stops.load(SeqCst) {
                match append_all(&client, seq).await {
                    Ok(()) => seq = acknowledged.fetch_max(seq, SeqCst).max(seq) + 1,
                    Err(error) => seq = error.next_seq.unwrap_or(seq),
                }
            }
        });
        Self { last, stop, task: Some(task) }
    }

    fn await_records(&self, cluster: &Cluster, count: u64) -> anyhow::Result<()> {
        let wanted = self.last.load(SeqCst) + count;
        // Each wait has its own timeout, so a slow machine does no harm.
        while let last = self.last.load(SeqCst)
            && last < wanted
        {
            cluster.await_statuses("appends go on", |_| {
                self.last.load(SeqCst) >= wanted.min(last + 20)
            })?;
        }
        Ok(())
    }

    /// Stops, and returns the last acknowledged number.
    fn finish(mut self, cluster: &Cluster) -> anyhow::Result<u64> {
        self.stop.store(true, SeqCst);
        cluster.run(self.task.take().context("it runs")?)?;
        Ok(self.last.load(SeqCst))
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop.store(true, SeqCst);
    }
}

/// Starts the nodes, and gives `default` a record from before the streams.
fn begin(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.start_all()?;
    let client = cluster.client();
    cluster.run(async {
        client.submit([value("default", 1)]).await?;
        let limit = v1::Retention { bytes: Some(BUSY_BYTES), ..v1::Retention::default() };
        client.stream("busy").create(limit).await?;
        for name in ["busy", "quiet"] {
            client.stream(name).append([value(name, 1)]).await?;
        }
        Ok(())
    })
}

/// Reads a whole stream from one node, checks its values, and returns the number after the last.
async fn read_at(address: String, name: &str) -> anyhow::Result<u64> {
    let stream = Client::new([address])?.stream(name);
    let mut options = ReadOptions::default();
    options.local = true;
    let mut reader = stream.read_with(Start::First, options).await?;
    let mut next = if name == "busy" { reader.position() } else { 1 };
    while let Some(record) = reader.next().await? {
        ensure!((record.seq, record.value) == (next, Some(value(name, next))), "{name} {next}");
        next += 1;
    }
    Ok(next)
}

/// Checks that each node has every acknowledged request, and whole requests only.
fn check(cluster: &Cluster, acknowledged: u64) -> anyhow::Result<()> {
    cluster.await_healed()?;
    let quiet = cluster.run(cluster.client().stream("quiet").info())?;
    let next = quiet.next_seq;
    ensure!(next > acknowledged && quiet.position("writer") == Some(next - 1), "{quiet:?}");
    let lines: String = (1..next).map(|seq| format!("write default {seq} \n")).collect();
    for id in 1..=cluster.count() {
        for name in STREAMS {
            let mut found = Ok(0);
            let waited = cluster.await_statuses("the node has the stream", |_| {
                found = cluster.run(read_at(cluster.address(id), name));
                found.as_ref().is_ok_and(|found| *found == next)
            });
            waited.with_context(|| format!("n{id}, {name} up to {next}: {found:?}"))?;
        }
        let path = cluster.data(id).join("values.log");
        let has_lines = |_: &[_]| fs::read(&path).is_ok_and(|file| file == lines.as_bytes());
        cluster.await_statuses("values.log has all of default", has_lines)?;
    }
    Ok(())
}

/// Waits until each log is within the bound of docs/operate/retention.md.
fn await_cleaned(cluster: &Cluster) -> anyhow::Result<()> {
    let mut found = Vec::new();
    let waited = cluster.await_statuses("the logs are within their bound", |statuses| {
        let sizes = |(id, status): (usize, &Option<v1::StatusResponse>)| {
            let live = metric(cluster, id, "tercet_log_live_bytes").ok()?;
            let reserve = metric(cluster, id, "tercet_cleaning_reserve_bytes").ok()?;
            let log_bytes = u32::try_from(status.as_ref()?.log_bytes).ok()?;
            let segment = f64::from(1 << 20);
            Some((f64::from(log_bytes), 2.5 * live + reserve + 2.0 * segment))
        };
        found = (1..).zip(statuses).map(sizes).collect();
        found.iter().all(|sizes| sizes.is_some_and(|(log, bound)| log <= bound))
    });
    waited.with_context(|| format!("the logs and their bounds: {found:?}"))
}

fn index_files(data: &Path) -> Vec<PathBuf> {
    fs::read_dir(data.join("streams"))
        .into_iter()
        .flatten()
        .flatten()
        .map(|file| file.path())
        .collect()
}

#[test]
#[ignore = "run by cargo xtask test"]
fn faults_during_cleaning() {
    on_three_with("faults_during_cleaning", 24, &SMALL, |cluster, run| {
        begin(cluster)?;
        let writer = Writer::start(cluster);
        run.variants(6);
        while run.again() {
            writer.await_records(cluster, 150 + run.random.below(100))?;
            let id =
                if run.random.below(2) == 0 { cluster.await_leader()? } else { run.random.node(3) };
            match run.begun % 6 {
                0 => (1..=3).try_for_each(|id| cluster.kill(id))?,
                1 => cluster.kill(id)?,
                2 => cluster.kill(id).and_then(|()| cluster.wipe(id))?,
                3 => {
                    cluster.kill(id)?;
                    fs::remove_dir_all(cluster.data(id).join("streams"))?;
                }
                fault => {
                    // The node may remove a file meanwhile.
                    for file in index_files(&cluster.data(id)) {
                        let _ = match fault {
                            4 => fs::remove_file(file),
                            _ => fs::File::options()
                                .write(true)
                                .open(file)
                                .and_then(|file| file.write_all_at(b"corrupt", 70)),
                        };
                    }
                    // The read finds the damage, and the client asks until it is repaired.
                    cluster.run(read_at(cluster.address(id), "quiet"))?;
                }
            }
            if run.begun % 6 != 0 {
                writer.await_records(cluster, 250)?;
            }
            cluster.start_all()?;
            cluster.await_statuses("all nodes vote", |statuses| {
                statuses
                    .iter()
                    .flatten()
                    .filter(|status| matches!(&*status.role, "leader" | "follower"))
                    .count()
                    == 3
            })?;
        }
        let acknowledged = writer.finish(cluster)?;
        await_cleaned(cluster)?;
        check(cluster, acknowledged)?;
        cluster.stop_all()?;
        expect(
            cluster.dir(),
            &[],
            &[
                ("tercet verify n1 n2 n3", "[...]\nok: [..] the directories agree\n"),
                ("tercet verify n1", "n1: [..] 2 named streams with [...]\nok: [..]\n"),
                ("tercet inspect n1", "[...]\nstream       quiet (id 2): records 1 to [...]"),
                ("tercet inspect n1 --entries", "[...] relocate [...]"),
                // The first line is of a record that only a copy holds.
                (
                    "sed -i.old 1s/1/2/ n1/values.log; tercet verify n1",
                    "[...]\nerror: n1/values.log:1: this line does not match[..]\n[exit 1]",
                ),
            ],
        )
    });
}

/// Commits offsets and then opens sessions, until full disks refuse both.
fn use_up_reserve(cluster: &Cluster) -> anyhow::Result<()> {
    let client = cluster.client();
    let commit = || {
        let positions = (0..100).map(|at| Position::at(format!("{at:060}"), 2));
        let request = positions
            .fold(client.atomic(), |request, it| request.position(&client.stream("ballast"), it));
        cluster.run(request.timeout(Duration::from_millis(500)).send())
    };
    let deadline = Instant::now() + Duration::from_mins(2);
    loop {
        ensure!(Instant::now() < deadline, "commits or sessions go on");
        // Cleaning frees the space of old commits, so records must take it again.
        let records = client.atomic().append(&client.stream("ballast"), [vec![b'x'; 200 << 10]]);
        if cluster.run(records.timeout(Duration::from_millis(100)).send()).is_ok()
            || (0..50).all(|_| commit().is_ok())
        {
            continue;
        }
        let address = format!("http://{}", cluster.address(cluster.await_leader()?));
        let mut log = cluster.run(v1::log_client::LogClient::connect(address))?;
        let refusal =
            (0..100).find_map(|_| cluster.run(log.open_session(v1::OpenSessionRequest {})).err());
        if refusal.is_some_and(|it| it.message().contains("disk is full")) {
            return Ok(());
        }
    }
}

/// Full disks refuse records and lose none. A deletion frees them, though the oldest segment is live.
#[test]
#[ignore = "run by cargo xtask test"]
fn cleaning_frees_full_disks() {
    const NAME: &str = "cleaning_frees_full_disks";
    let probe = tempfile::tempdir().expect("a directory");
    if let Err(error) = SmallDisk::mount(probe.path(), 1 << 20) {
        return not_run(NAME, &format!("it needs root with the right to mount: {error:#}"));
    }
    on_three_with(NAME, 4, &SMALL, |cluster, run| {
        let _disks = (1..=3)
            .map(|id| SmallDisk::mount(&cluster.data(id), 40 << 20))
            .collect::<anyhow::Result<Vec<_>>>()?;
        begin(cluster)?;
        let (client, mut seq) = (cluster.client().clone(), 2);
        let ballast = client.stream("ballast");
        run.variants(2);
        while run.again() {
            let refusal = cluster.run(async {
                loop {
                    let request = client.atomic().append(&ballast, [vec![b'x'; 200 << 10]]);
                    let done = request.timeout(Duration::from_secs(2)).send().await.map(drop);
                    match done {
                        Err(error) if error.reason == Reason::DiskFull => return error,
                        Err(_) => {}
                        Ok(()) => seq += u64::from(append_all(&client, seq).await.is_ok()),
                    }
                }
            });
            let has = |text| refusal.message.contains(text);
            ensure!(has("disk is full") && has("MiB of records (tercet streams, "), "{refusal}");
            let kept = cluster.run(ballast.info())?;
            ensure!(
                kept.first_seq == 1 && kept.bytes > 10 << 20,
                "a full disk deletes nothing: {kept:?}"
            );
            cluster.run(ballast.set_position("reader", 2))?;
            use_up_reserve(cluster)?;
            cluster.run(async {
                Client::new(cluster.addresses())?.stream("ballast").delete().await
            })?;
            if run.begun % 2 == 0 {
                let leader = cluster.await_leader()?;
                cluster.kill(leader)?;
                cluster.start(leader)?;
            }
            cluster.await_statuses("the space is free", |statuses| {
                statuses
                    .iter()
                    .all(|status| status.as_ref().is_some_and(|it| it.log_bytes < 16 << 20))
            })?;
            await_cleaned(cluster)?;
            seq = cluster.run(client.stream("quiet").info())?.next_seq;
            cluster.run(append_all(&client, seq))?;
            check(cluster, seq)?;
            seq += 1;
        }
        cluster.stop_all()
    });
}

/// Another program takes the last byte, so that the node cannot store the trim that would free its disk.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_trim_without_space_says_what_to_do() {
    const NAME: &str = "a_trim_without_space_says_what_to_do";
    let probe = tempfile::tempdir().expect("a directory");
    if let Err(error) = SmallDisk::mount(probe.path(), 1 << 20) {
        return not_run(NAME, &format!("it needs root with the right to mount: {error:#}"));
    }
    on_three_with(NAME, 1, &SMALL, |cluster, _| {
        let _disk = SmallDisk::mount(&cluster.data(1), 30 << 20)?;
        cluster.start_all()?;
        let large = cluster.client().stream("large");
        for _ in 0..40 {
            cluster.run(large.append([vec![b'x'; 200 << 10]]))?;
        }
        cluster.await_healed()?;
        let filler = cluster.data(1).join("filler");
        let mut file = fs::File::create(&filler)?;
        let mut fill = || while file.write_all(&[0; 4096]).is_ok() {};
        fill();
        cluster.run(large.delete())?;
        let asks_for_space = |problem: &String| problem.contains("MiB there by hand");
        cluster.await_statuses("n1 asks for space", |statuses| {
            fill();
            statuses[0].as_ref().is_some_and(|it| it.problems.iter().any(asks_for_space))
        })?;
        file.set_len(file.metadata()?.len() - (1 << 20))?;
        drop(file);
        cluster.await_statuses("n1 has trimmed its log", |statuses| {
            statuses[0].as_ref().is_some_and(|it| it.log_bytes < 4 << 20 && it.problems.is_empty())
        })?;
        cluster.run(cluster.client().submit(["1"]))?;
        let has_line = |_: &[_]| {
            fs::read(cluster.data(1).join("values.log")).is_ok_and(|file| file == b"write 1\n")
        };
        cluster.await_statuses("values.log is written again", has_line)?;
        cluster.stop_all()
    });
}

/// A node with a small disk gets the head of a cleaned log, but not all that comes after it.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_node_that_cannot_catch_up_says_what_it_lacks() {
    const NAME: &str = "a_node_that_cannot_catch_up_says_what_it_lacks";
    let probe = tempfile::tempdir().expect("a directory");
    if let Err(error) = SmallDisk::mount(probe.path(), 1 << 20) {
        return not_run(NAME, &format!("it needs root with the right to mount: {error:#}"));
    }
    on_three_with(NAME, 1, &SMALL, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        cluster.kill(3)?;
        let client = cluster.client().clone();
        for name in ["dead", "kept"] {
            for _ in 0..100 {
                cluster.run(client.stream(name).append([vec![b'x'; 200 << 10]]))?;
            }
        }
        cluster.run(client.stream("dead").delete())?;
        cluster.await_statuses("the logs are trimmed", |statuses| {
            statuses.iter().flatten().all(|status| status.log_bytes < 30 << 20)
        })?;
        cluster.wipe(3)?;
        let _disk = SmallDisk::mount(&cluster.data(3), 16 << 20)?;
        cluster.start(3)?;
        cluster.await_statuses("n3 is full", |statuses| {
            let says =
                |text| statuses[2].iter().flat_map(|it| &it.problems).any(|it| it.contains(text));
            // It says "indexing" if all entries reached its memory before the first write failed.
            let lacks = says("is receiving its streams") || says("is indexing its streams");
            says("the disk is full") && lacks
        })?;
        let read = format!("curl -s http://{}/v1/streams/kept/records", cluster.address(3));
        expect(cluster.dir(), &[], &[(&read, r#"{[..]"reason":"REPAIRING"[..]}"#)])?;
        cluster.stop_all()?;
        let incomplete = "incomplete: the node was catching up or its log was cut, and lacks records of 1 stream";
        expect(
            cluster.dir(),
            &[],
            &[
                ("tercet verify n3", &format!("n3: [..], {incomplete}\nok: [..]\n")),
                (
                    "tercet inspect n3",
                    "[...]records 1 to 100; this node's first gap is at record [...]",
                ),
                ("tercet --json inspect n3", "{[..]\"stream\":\"kept\"[..]}\n"),
                ("tercet verify n1 n2 >said; ! grep incomplete said", ""),
            ],
        )
    });
}

/// Deleting all records would not free the reserve, so no message may advise it.
#[test]
#[ignore = "run by cargo xtask test"]
fn small_streams_are_not_blamed_for_a_full_disk() {
    const NAME: &str = "small_streams_are_not_blamed_for_a_full_disk";
    let probe = tempfile::tempdir().expect("a directory");
    if let Err(error) = SmallDisk::mount(probe.path(), 1 << 20) {
        return not_run(NAME, &format!("it needs root with the right to mount: {error:#}"));
    }
    on_three_with(NAME, 1, &SMALL, |cluster, _| {
        let _disk = SmallDisk::mount(&cluster.data(1), 30 << 20)?;
        begin(cluster)?;
        cluster.await_healed()?;
        let free = cluster.status(1).and_then(|status| status.free_bytes).context("n1 runs")?;
        fs::create_dir_all(cluster.data(1).join("lost"))?;
        let old_log = vec![0; usize::try_from(free)? - (5 << 20)];
        fs::write(cluster.data(1).join("lost/00000001.seg"), &old_log)?;
        let lost = format!("lost/ has {} MiB", old_log.len() >> 20);
        let is_true = |problem: &String| {
            problem.contains("make space there. The streams hold so little")
                && problem.contains(&lost)
        };
        cluster.await_statuses("n1 asks for space", |statuses| {
            statuses[0].as_ref().is_some_and(|it| it.problems.iter().any(is_true))
        })?;
        cluster.stop_all()
    });
}

pub(crate) fn restore_all(cluster: &mut Cluster, flags: &str, said: &str) -> anyhow::Result<()> {
    cluster.stop_all()?;
    for id in 1..=3 {
        fs::remove_dir_all(cluster.data(id))?;
        expect(
            cluster.dir(),
            &[],
            &[(&format!("tercet restore backup --data n{id} {flags}"), said)],
        )?;
    }
    cluster.start_all()
}

/// A backup that cleaning has overtaken still has all that the streams keep.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_cleaned_log_is_backed_up_and_recovered() {
    on_three_with("a_cleaned_log_is_backed_up_and_recovered", 1, &SMALL, |cluster, _| {
        begin(cluster)?;
        let first = "backed up record 1 of default, and 2 records of named streams ([..])\n";
        expect_of(cluster, &[("tercet backup backup", first)])?;
        let writer = Writer::start(cluster);
        writer.await_records(cluster, 10)?;
        let between = cluster.run(async {
            let mut reader = cluster.client().stream("quiet").read(Start::Seq(5)).await?;
            anyhow::Ok(show_time(reader.next().await?.context("a record")?.time_ms))
        })?;
        writer.await_records(cluster, 400)?;
        let acknowledged = writer.finish(cluster)?;
        await_cleaned(cluster)?;
        cluster.run(append_all(cluster.client(), acknowledged + 1))?;
        // Otherwise retention could change the stream after the backup.
        cluster.await_statuses("busy is within its limit", |_| {
            let info = cluster.run(cluster.client().stream("busy").info());
            info.is_ok_and(|info| info.bytes <= BUSY_BYTES)
        })?;
        let cleaned = "error: --until: the backup cannot restore a moment after [..]\n[exit 2]";
        expect_of(
            cluster,
            &[
                ("tercet backup backup >/dev/null", "warning: the backup has a gap[...][exit 5]"),
                ("tercet backup backup >/dev/null", ""),
                (
                    "tercet restore backup --data early --until 1 >said 2>&1; ! grep 'stream busy' said",
                    "",
                ),
                (
                    "tercet restore backup --data all --keep-trimmed",
                    "[...]cannot bring back records 1 to [...]",
                ),
                (
                    "tercet verify backup",
                    "backup: [..]\nbackup: it lacks records 2 to [..] of stream busy, [..]\n\
                     backup: --until cannot restore a moment after [..]\nok: [..]\n",
                ),
                (&format!("tercet restore backup --data no --until {between}"), cleaned),
                (
                    "tercet restore backup --data before --until $(tercet verify backup | \
                     grep -om1 'after 20[^ ]*Z' | cut -c7-) >said 2>&1; ! grep lacks said",
                    "",
                ),
                (
                    "tercet restore backup --data no --until 99999",
                    "error: [..]for named streams, give a time[..]\n[exit 2]",
                ),
                (
                    "cp -r backup cut; rm cut/0000000002.backup; \
                     $(tercet verify cut 2>&1 | grep -o 'tercet restore[^`]*') cut --data whole",
                    &format!(
                        "warning: cut/0000000002.backup: the file is missing[..]\n{}",
                        restored("record 1 of default and 2 named streams with 2 records")
                    ),
                ),
                ("tercet restore backup --data no --until 5", cleaned),
                (
                    "for time in $(tercet verify backup | grep moment | grep -o '20[^ ]*Z'); do \
                     tercet restore backup --data $time --until $time >/dev/null 2>&1; printf $?; done; echo .",
                    "00.\n",
                ),
            ],
        )?;
        let before = cluster.run(cluster.client().streams())?;
        restore_all(
            cluster,
            "",
            &format!(
                "warning: the backup lacks [..]\n{}",
                restored("records 1 to [..] of default and 2 named streams with [..]")
            ),
        )?;
        let client = cluster.run(async { Client::new(cluster.addresses()) })?;
        ensure!(
            cluster.run(client.streams())? == before,
            "ids, numbers, limits and positions stay"
        );
        cluster.use_access(None)?;
        check(cluster, acknowledged)?;

        cluster.stop_all()?;
        (2..=3).try_for_each(|id| cluster.wipe(id))?;
        expect(
            cluster.dir(),
            &[],
            &[(
                "tercet recover --from n1 --accept-loss --yes",
                "[...]named streams and positions[...]",
            )],
        )?;
        cluster.start_all()?;
        cluster.use_access(None)?;
        check(cluster, acknowledged)
    });
}

/// Cleaning has moved old records behind a corrupt entry, at which a recovery cuts the log.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_cut_log_is_verified_and_reuses_no_old_number() {
    let arguments = SMALL.map(str::to_owned).into();
    let options = Options { nodes: 1, arguments, ..Options::three("") };
    let name = "a_cut_log_is_verified_and_reuses_no_old_number";
    on_cluster(name, 1, &dirs::memory_root(), options, |cluster, _| {
        expect_of(
            cluster,
            &[
                ("tercet stream create busy --retention-records 3", "the stream busy [..]\n"),
                ("tercet submit --stream quiet a b c", &appended("1 to 3")),
            ],
        )?;
        let (client, wal) = (cluster.client().clone(), cluster.data(1).join("wal"));
        while wal.join("00000001.seg").exists() {
            cluster
                .run(client.atomic().append(&client.stream("busy"), [value("busy", 1)]).send())?;
            cluster.run(client.submit(["line"]))?;
        }
        cluster.stop_all()?;
        let paths = fs::read_dir(&wal)?.flatten().map(|file| file.path());
        let oldest = paths.min().context("the log has a segment")?;
        fs::File::options().write(true).open(oldest)?.write_all_at(&[0xff; 64 << 10], 200_000)?;
        let lost = "stream quiet had records 1 to 3, and keeps no records; its next record gets the number 4";
        expect(
            cluster.dir(),
            &[],
            &[
                ("tercet recover --from n1 --accept-loss --yes", &format!("[...]{lost}\n[...]")),
                ("tercet verify n1", "n1: [..]its log was cut[..]\nok: [..]\n"),
            ],
        )?;
        cluster.use_access(None)?;
        expect_of(cluster, &[("tercet submit --stream quiet d", &appended(4))])
    });
}

/// A restore undoes the trims and the deletion of streams.
#[test]
#[ignore = "run by cargo xtask test"]
fn mistakes_with_streams_are_undone() {
    on_three_with("mistakes_with_streams_are_undone", 1, &SMALL, |cluster, _| {
        expect_of(
            cluster,
            &[
                ("tercet submit a", &appended(1)),
                ("tercet submit b", &appended(2)),
                ("tercet backup backup", "backed up records 1 to 2 ([..])\n"),
                ("tercet trim --before 2", "the log begins with record 2\n"),
                ("tercet backup backup", "no new records: the next one will be 3\n"),
                ("tercet submit --stream orders 1 2 3", &appended("1 to 3")),
                ("tercet submit --stream gone x", &appended(1)),
                ("tercet submit c", &appended(3)),
                ("tercet trim --keep 1", "the log begins with record 3\n"),
                (
                    "tercet stream set orders --retention-records 9; tercet trim --stream orders --keep 1",
                    "the limits of orders are set (retention: 9 records)\norders begins with record 3\n",
                ),
                ("tercet stream delete gone", "the stream gone is deleted\n"),
                (
                    "tercet backup backup",
                    "backed up record 3 of default, and 4 records of named streams ([..])\n",
                ),
            ],
        )?;
        let deleted = "error: [..](NOT_FOUND)\n[exit 1]";
        let unlimited = "warning: no stream has a limit any more[..]\n".to_owned();
        for (flags, said, [default, orders, gone]) in [
            (
                "",
                restored("record 3 of default and 1 named stream with 1 record"),
                ["c\n", "3\n", deleted],
            ),
            (
                "--until 3 --generation 3",
                restored("records 2 to 3 of default and 2 named streams with 4 records"),
                ["b\nc\n", "1\n2\n3\n", "x\n"],
            ),
            (
                "--keep-trimmed --generation 4",
                unlimited
                    + &restored("records 1 to 3 of default and 1 named stream with 3 records"),
                ["a\nb\nc\n", "1\n2\n3\n", deleted],
            ),
        ] {
            restore_all(cluster, flags, &said)?;
            let reads = [
                ("tercet read", default),
                ("tercet read --stream orders", orders),
                ("tercet read --stream gone", gone),
            ];
            expect_of(cluster, &reads)?;
        }
        Ok(())
    });
}
