//! Backups of real clusters, and clusters that begin from them.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::ensure;
use rustix::process::{Pid, Signal, kill_process};
use tercet_testkit::{Cluster, Load, LoadOptions};

use crate::api::foreign::{appended, expect, expect_of, repeated};
use crate::{PATIENCE, TERCET, on_disk, on_three, on_three_with};

/// Returns the output of a restore of these records. The time and the ids vary.
pub(crate) fn restored(records: &str) -> String {
    format!("restored {records} into [..]\nIt begins generation [..]\n1. [..]\n2. [..]\n3. [..]\n")
}

/// Gives up all directories and addresses, and restores these nodes with these flags.
pub(crate) fn restore(cluster: &mut Cluster, nodes: &[usize], flags: &str) -> anyhow::Result<()> {
    cluster.stop_all()?;
    for id in 1..=3 {
        cluster.wipe(id)?;
        cluster.move_away(id)?;
    }
    for id in nodes {
        let line = format!("tercet restore b --data {} {flags}", cluster.data(*id).display());
        expect(cluster.dir(), &[], &[(&line, &format!("[...]{}", restored("[..]")))])?;
    }
    cluster.start_all()?;
    cluster.await_healed()
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_restore_keeps_numbers_keys_and_revocations() {
    on_three("a_restore_keeps_numbers_keys_and_revocations", 1, |cluster, _| {
        let before = [
            ("tercet submit 1", &*appended(1)),
            ("tercet submit a b c", &appended("2 to 4")),
            ("tercet submit --key order paid", &appended(5)),
            ("tercet backup b", "backed up records 1 to 5 ([..] in 1 file)\n"),
            ("tercet token revoke leaked", "\"leaked\" is revoked; [..]\n"),
            ("tercet trim --before 5", "the log begins with record 5\n"),
            ("tercet submit 6", &appended(6)),
            (
                "cksum b/*1.backup > sum; tercet backup b; cksum b/*1.backup | cmp - sum",
                "backed up record 6 ([..] in 1 file)\n",
            ),
            ("tercet backup b", "no new records: the next one will be 7\n"),
            ("tercet verify b", "b: [..]: records 1 to 6 in 2 files, [..]\nok: [..]\n"),
            (
                "tercet backup b --follow --interval 7s 2>said >/dev/null & \
                 until grep -qs 'following\\|error' said; do sleep 0.05; done; kill $!; wait; cat said",
                "copying every 7s: if the cluster is lost, [..]\n[..]; following the log\n",
            ),
            ("tercet backup n1", "error: [..]into which the backup goes\n[exit 2]"),
            ("tercet restore b --data n1", "error: [..]move the directory away\n[exit 1]"),
            (
                "tercet inspect b",
                "[..] trims default before 5\nThe backup has the entries 1 to [..]\n",
            ),
            ("tercet inspect b --entries", "[...] appends records 2 to 4 of default\n[...]"),
            (
                "tercet restore b --data x --until 2001-02-03",
                "error: [..]no zone: write 2001-02-03T00:00:00.000Z for UTC[...][exit 2]",
            ),
            ("tercet restore b --data x --until 3", "error: [..]take 1 or 4\n[exit 2]"),
            ("test ! -e x", ""),
        ];
        expect_of(cluster, &before)?;
        restore(cluster, &[1, 2, 3], "")?;
        ensure!((1..=3).all(|id| !cluster.data(id).join("lost").exists()), "all keep their logs");
        let revoked = ("tercet --json status", "[..]\"revoked\":[\"leaked\"][..]\n");
        let after = [
            (
                "tercet --json read",
                "{\"seq\":5,\"value\":\"paid\",[..]}\n{\"seq\":6,\"value\":\"6\",[..]}\n",
            ),
            (
                "tercet read --from 4",
                "error: record 4 was trimmed: the log begins with 5\n[exit 1]",
            ),
            ("tercet submit --key order paid", &repeated(5)),
            ("tercet submit 7", &appended(7)),
            ("tercet status", "[...]\ngeneration 2: [...]"),
            ("tercet backup b", "error: [..]give this one a new directory\n[exit 1]"),
            revoked,
        ];
        expect_of(cluster, &after)?;
        // One directory is enough. The trim is undone, and the revocation after record 5 is not.
        restore(cluster, &[2], "--until 5 --generation 3")?;
        let undone = [
            ("tercet read", "1\na\nb\nc\npaid\n"),
            ("tercet submit x", &appended(6)),
            ("tercet status", "[...]\ngeneration 3: [...]"),
            revoked,
        ];
        expect_of(cluster, &undone)?;
        restore(cluster, &[1, 3], "--keep-trimmed")?;
        expect_of(cluster, &[("tercet read", "1\na\nb\nc\npaid\n6\n"), revoked])
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_backup_needs_the_right_to_operate() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut init = Command::new(TERCET);
    let made = init.args(["init", "demo", "127.0.0.1"]).current_dir(dir.path()).output();
    assert!(made.expect("the program starts").status.success());
    let config = dir.path().join("demo.toml");
    let arguments = [&*format!("--config={}", config.display())];
    on_three_with("a_backup_needs_the_right_to_operate", 1, &arguments, |cluster, _| {
        fs::copy(&config, cluster.dir().join("n1.toml"))?;
        let with = |right: &str, command: &str| {
            let token =
                format!("tercet token --config {} --name {right} --may {right}", config.display());
            format!("export TERCET_URL=$({token}); tercet {command}")
        };
        let cases = [
            (&*with("append", "submit 1"), &*appended(1)),
            (&*with("read", "backup b"), "error: [..](FORBIDDEN)\n[exit 1]"),
            (&*with("read", "upgrade"), "error: [..](FORBIDDEN, not appended)\n[exit 1]"),
            (&*with("operate", "backup b"), "backed up record 1 ([..] in 1 file)\n"),
            ("tercet backup c --config n1.toml", "backed up record 1 ([..] in 1 file)\n"),
            ("tercet upgrade --config n1.toml", "the cluster has version 6 already\n"),
        ];
        expect_of(cluster, &cases)?;

        // A backup that follows changes to a new token when the old one fails.
        let issue = |name| {
            format!("tercet token --config n1.toml --name {name} --may operate > url; cat url")
        };
        expect_of(cluster, &[(&issue("old"), "tercet://[..]\n")])?;
        let mut follower = Follower::start_with(cluster, &[("TERCET_URL_FILE", "url")])?;
        follower.await_copies(cluster)?;
        let revoke = |name| format!("tercet token revoke {name} --config n1.toml");
        expect_of(
            cluster,
            &[(&issue("new"), "tercet://[..]\n"), (&revoke("old"), "[..] is revoked; [..]\n")],
        )?;
        follower.await_copies(cluster)?;
        expect_of(cluster, &[(&revoke("new"), "[..] is revoked; [..]\n")])?;
        ensure!(follower.0.wait()?.code() == Some(1));
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_gap_is_reported_and_different_restores_are_not_mixed() {
    on_three("a_gap_is_reported_and_different_restores_are_not_mixed", 1, |cluster, _| {
        expect_of(
            cluster,
            &[
                ("tercet submit 1", &appended(1)),
                ("tercet backup b", "backed up record 1 ([..] in 1 file)\n"),
                ("tercet submit 2", &appended(2)),
                ("tercet submit 3", &appended(3)),
            ],
        )?;
        expect_of(cluster, &[("tercet trim --before 3", "the log begins with record 3\n")])?;
        cluster.await_statuses("all have trimmed", |all| {
            all.iter().flatten().all(|it| it.first_seq == 3)
        })?;
        let cases = [
            (
                "tercet backup b 2> said",
                "backed up records 2 to 3, without record 2 ([..])\n[exit 5]",
            ),
            ("cat said", "warning: the backup has a gap: a trim deleted record 2 [..]\n"),
            ("tercet verify b", "b: [..]\nb: it lacks record 2, [..]\nok: [..]\n"),
            (
                "tercet restore b --data x --until 2",
                "error: --until: the backup lacks record 2, [..]\n[exit 2]",
            ),
            (
                "set -- $(tercet inspect b --entries | grep 'record 1 '); \
                 tercet restore b --data x --until-entry $(($1 + 1))",
                "The backup has [..]\nerror: [..]the last entry before the gap is [..]\n[exit 2]",
            ),
            (
                "tercet restore b --data y --until $(tercet --json verify b | sed 's/.*first_time\":\"//; s/\".*//')",
                &format!("warning: the log ends at a gap[..]\n{}", restored("record 1")),
            ),
        ];
        expect_of(cluster, &cases)?;
        cluster.stop_all()?;
        (1..=3).try_for_each(|id| cluster.wipe(id))?;
        let cases = [
            ("tercet restore b --data n1 --until 1", &*restored("record 1")),
            (
                "tercet restore b --data n2; tercet restore b --data n3",
                &format!("warning: the backup lacks record 2, [..]\n{}", restored("record 3"))
                    .repeat(2),
            ),
            ("tercet verify n2 n3", "n2: [..]\nn3: [..]\nok: [..]\n"),
        ];
        expect(cluster.dir(), &[], &cases)?;
        cluster.start_all()?;
        cluster.await_statuses("each names the other log", |all| {
            all.iter().all(|it| {
                it.as_ref().is_some_and(|it| it.problems.concat().contains("different logs"))
            })
        })?;
        cluster.stop(1)?;
        cluster.wipe(1)?;
        cluster.start(1)?;
        cluster.await_healed()?;
        expect_of(cluster, &[("tercet --json read", "{\"seq\":3,\"value\":\"3\",[..]}\n")])
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_deletion_is_found_and_undone_by_its_entry() {
    on_three("a_deletion_is_found_and_undone_by_its_entry", 1, |cluster, _| {
        let cases = [
            ("tercet submit --stream orders a b", &*appended("1 to 2")),
            ("tercet stream create empty", "the stream empty exists (retention: no limit)\n"),
            ("tercet stream delete orders", "the stream orders is deleted\n"),
            ("tercet submit later", &appended(1)),
            (
                "tercet backup b",
                "backed up record 1 of default, and 2 records of named streams ([..])\n",
            ),
            (
                "tercet inspect b --entries",
                "[...] creates orders, appends records 1 to 2 of orders\n[...]",
            ),
            (
                "set -- $(tercet inspect b); echo $(($1 - 1)) > entry; echo $3 $4",
                "The backup has [..]\ndeletes orders\n",
            ),
        ];
        expect_of(cluster, &cases)?;
        restore(cluster, &[1, 2, 3], "--until-entry $(cat entry)")?;
        let streams = "stream [..]\ndefault [..]\nempty [..]\norders [..]\n";
        expect_of(
            cluster,
            &[
                ("tercet read", ""),
                ("tercet read --stream orders", "a\nb\n"),
                ("tercet streams", streams),
            ],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn only_a_stored_backup_counts_as_a_success() {
    on_three("only_a_stored_backup_counts_as_a_success", 1, |cluster, _| {
        for (case, count) in [
            // The node sends all, but no file can be written.
            (
                (
                    "tercet submit 1; trap '' XFSZ; ulimit -f 0; tercet backup b",
                    "ok: 1 ([..])\nerror: [..]too large[..]\n[exit 1]",
                ),
                3,
            ),
            (("tercet backup b", "backed up record 1 ([..] in 1 file)\n"), 2),
        ] {
            expect_of(cluster, &[case])?;
            let all = (1..=3)
                .map(|id| crate::metrics(cluster, id))
                .collect::<anyhow::Result<String>>()?;
            ensure!(
                all.matches("\ntercet_backup_last_success_timestamp_seconds 0").count() == count
            );
        }
        Ok(())
    });
}

/// A process that does not outlive its test.
pub(crate) struct Follower(Child);

impl Follower {
    fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        Self::start_with(cluster, &[])
    }

    pub(crate) fn start_with(
        cluster: &Cluster,
        variables: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let mut backup = Command::new(TERCET);
        backup.envs(variables.iter().copied());
        backup.args([
            "backup",
            "--follow",
            "--interval=20ms",
            "b",
            "--node",
            &cluster.addresses().join(","),
        ]);
        Ok(Self(backup.current_dir(cluster.dir()).stdout(Stdio::null()).spawn()?))
    }

    /// Appends records until the backup has new files.
    pub(crate) fn await_copies(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        self.await_files(cluster, || Ok(cluster.run(cluster.client().submit(["x"])).map(drop)?))
    }

    fn await_new_file(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        self.await_files(cluster, || Ok(()))
    }

    fn await_files(
        &mut self,
        cluster: &Cluster,
        meanwhile: impl Fn() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let count = || fs::read_dir(cluster.dir().join("b")).map_or(0, Iterator::count);
        // The mark of the end and a partial file count, too.
        let (wanted, deadline) = (count() + 4, Instant::now() + PATIENCE);
        while count() < wanted {
            ensure!(self.0.try_wait()?.is_none(), "the backup has ended");
            ensure!(Instant::now() < deadline, "the backup does not go on");
            meanwhile()?;
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn kill_under_a_backup() {
    on_disk("kill_under_a_backup", 2, &[], |cluster, run| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let load = Load::start(cluster.addresses(), 3, run.seed);
        let mut follower = Follower::start(cluster)?;
        while run.again() {
            // One of them is the node that it reads from.
            for id in 1..=3 {
                follower.await_new_file(cluster)?;
                cluster.kill(id)?;
                follower.await_new_file(cluster)?;
                cluster.start(id)?;
                cluster.await_statuses("it is back", |all| {
                    all.iter().all(|it| it.as_ref().is_some_and(|it| it.leader.is_some()))
                })?;
            }
            drop(follower);
            follower = Follower::start(cluster)?;
        }
        follower.await_new_file(cluster)?;
        let mut history = load.finish();
        cluster.await_healed()?;
        kill_process(Pid::from_child(&follower.0), Signal::TERM)?;
        ensure!(follower.0.wait()?.success());
        // A backup that cannot get the last records says so.
        follower = Follower::start(cluster)?;
        let load = Load::start_with(
            cluster.addresses(),
            &LoadOptions { clients: 1, first: 100, readers: 0, seed: 1, access: None },
        );
        follower.await_new_file(cluster)?;
        history.submits.extend(load.finish().submits);
        cluster.stop_all()?;
        kill_process(Pid::from_child(&follower.0), Signal::TERM)?;
        ensure!(follower.0.wait()?.code() == Some(3));
        // The backup that was cut short may have had all records.
        expect_of(cluster, &[("tercet backup b", "[...]")])?;
        restore(cluster, &[1, 2, 3], "")?;
        cluster.check_history(&history)
    });
}
