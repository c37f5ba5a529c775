//! Streams and consumers on the command line.

use std::fs;
use std::process::Command;

use anyhow::ensure;
use tercet_testkit::Cluster;

use crate::foreign::{expect, expect_of};
use crate::operator::{Running, at, says, soon};
use crate::secrets::{init, told};
use crate::{TERCET, on_three, on_three_with};

#[test]
fn streams_on_the_command_line() {
    on_three("streams_on_the_command_line", 1, |cluster, _| {
        let whole = r#","key":"k","headers":[{"name":"a","value":"1"},{"name":"a","value":"x=y"}],"value":"c"}"#;
        expect_of(
            cluster,
            &[
                ("tercet submit plain", "ok: 1 ("),
                ("tercet submit --stream s a b", "ok: 1 to 2 ("),
                (
                    "tercet submit --stream s c --record-key k --header a=1 --header a=x=y",
                    "ok: 3 (",
                ),
                ("seq 4 20 | tercet submit --stream s -", "ok: 17 values, 4 to 20"),
                ("tercet read; echo end", "plain\nend"),
                ("tercet read --stream default; echo end", "plain\nend"),
                ("tercet read --json --last 1", "{\"seq\":1,\"value\":\"plain\"}\n"),
                ("tercet read --stream s --from 3 --limit 1 --json", whole),
                (
                    "tercet read --stream s --limit 1 --json",
                    r#""key":null,"headers":[],"value":"a"}"#,
                ),
                ("echo $(tercet read --stream s --limit 2) .", "a b ."),
                ("echo : $(tercet read --stream s --limit 0) .", ": ."),
                ("echo : $(tercet read --stream s --last 2 --local) .", ": 19 20 ."),
                ("echo : $(tercet tail --stream s -n 3) .", ": 18 19 20 ."),
                ("echo : $(tercet read --stream s --since 1h --limit 1) .", ": a ."),
                ("echo : $(tercet read --stream s --since 2200-01-01T00:00Z) .", ": ."),
                (
                    "tercet read --stream s --since 2000-01-02",
                    "taken as 2000-01-02T00:00:00.000Z (UTC)",
                ),
                ("tercet read --stream s --since yesterday --limit 1", "\na\n"),
                ("tercet submit --stream s x --expect 5; echo $?", "(CONFLICT, not appended)\n1"),
                ("tercet submit --stream s x --expect 21 --key once", "ok: 21 ("),
                ("tercet submit --stream s x --expect 21 --key once", "by an earlier request"),
                ("tercet submit --stream t x --key once", "KEY_REUSED"),
                ("tercet trim --stream s --before 2", "s begins with record 2\n"),
                ("tercet read --stream s --from 1; echo $?", "(TRIMMED)\n1"),
                ("tercet read --stream s --from 99; echo $?", "(FUTURE)\n1"),
                ("tercet tail -f --stream t; echo $?", "(NOT_FOUND)\n1"),
                ("tercet submit --stream 'a b' x; echo $?", "(INVALID, not appended)\n1"),
                ("tercet submit --stream '' x; echo $?", "\n2\n"),
                ("tercet streams | tr -s ' '", "\ns 20 2 22 "),
                ("tercet streams --json --prefix s", r#"{"streams":[{"name":"s","#),
            ],
        )
    });
}

#[test]
fn streams_are_created_configured_and_deleted() {
    on_three("streams_are_created_configured_and_deleted", 1, |cluster, _| {
        let create = "tercet stream create s --retention-age 7d --retention-size 1MiB";
        expect_of(
            cluster,
            &[
                (create, "the stream s exists (retention: 7days, 1 MiB)"),
                (create, "the stream s exists"),
                ("tercet stream create s; echo $?", "(EXISTS, not appended)\n1"),
                ("tercet stream set s; echo $?", "\n2\n"),
                ("tercet stream set s --retention-size 0", "none stands for no limit"),
                (
                    "tercet stream set s --retention-age none --retention-records 5",
                    "are set (retention: 1 MiB, 5 records)",
                ),
                ("tercet stream set s --retention-size 10", "10 bytes would delete all records"),
                ("tercet stream create u --retention-size 10", "10 bytes would delete all records"),
                (
                    "tercet stream create u --retention-size 500",
                    "warning: the size 500 has no unit",
                ),
                ("tercet stream set u --retention-size 1,5GB", "(retention: 1.5 GB)"),
                ("tercet stream set u --retention-size None", "(retention: no limit)"),
                ("tercet streams s", "  1 MiB, 5 records  "),
                ("tercet stream set t --retention-age 1h", "NOT_FOUND"),
                ("tercet stream set default --retention-age 1h; echo $?", "not appended)\n1"),
                ("tercet stream delete default; echo $?", "not appended)\n1"),
                ("tercet submit --stream s a && tercet read --stream s --consumer c", "\na\n"),
                ("tercet stream delete s", "the stream s is deleted"),
                ("tercet streams s; echo $?", "(NOT_FOUND)\n1"),
                ("tercet submit --stream s b", "ok: 1 ("),
                ("tercet read --stream s --consumer c", "b\n"),
            ],
        )
    });
}

#[test]
fn a_consumer_goes_on_where_it_ended() {
    on_three("a_consumer_goes_on_where_it_ended", 1, |cluster, _| {
        let read =
            |options: &str| format!("echo : $(tercet read --stream s --consumer c {options}) .");
        expect_of(
            cluster,
            &[
                ("seq 9 | tercet submit --stream s -", "1 to 9"),
                ("echo : $(tercet read --stream s --consumer 'a b') .", ": ."),
                (&read("--limit 2"), ": 1 2 ."),
                (&read("--limit 3"), ": 3 4 5 ."),
                ("tercet streams", "c (lag 4)"),
                ("tercet trim --stream s --before 8", "record 8"),
                ("tercet streams s", "6 (trimmed)"),
                (&read(""), "`tercet consumer set c first --stream s` lets it go on"),
                ("tercet consumer set c first --stream s", "c goes on with record 8 of s"),
                ("echo : $(tercet tail --stream s --consumer c) .", ": 8 9 ."),
                (&read(""), ": ."),
                ("tercet consumer set c 11 --stream s; echo $?", "not appended)\n1"),
                ("tercet consumer delete c --stream s", "c has no position in s"),
                (&read(""), ": 8 9 ."),
                ("tercet submit a b; tercet consumer set c end", "record 3 of default"),
                ("tercet submit c >/dev/null; echo : $(tercet read --consumer c) .", ": c ."),
            ],
        )?;

        // The pipe has no reader, so nothing is printed and nothing may be stored.
        let (reader, writer) = std::io::pipe()?;
        drop(reader);
        let all = at(cluster, &[1, 2, 3]);
        let mut read = Command::new(TERCET);
        let read = read.args(["read", "--stream=s", "--consumer=piped", &all]);
        ensure!(read.stdout(writer).status()?.success(), "a closed pipe is no error");
        ensure!(position(cluster, "piped")?.is_none(), "it has stored what nobody got");
        let file = cluster.dir().join("out");
        ensure!(read.stdout(fs::File::create(&file)?).status()?.success());
        ensure!(fs::read(file)? == b"8\n9\n" && position(cluster, "piped")? == Some(10));
        Ok(())
    });
}

fn position(cluster: &Cluster, consumer: &str) -> anyhow::Result<Option<u64>> {
    Ok(cluster.run(cluster.client().stream("s").info())?.position(consumer))
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_following_consumer_outlives_each_node() {
    on_three("a_following_consumer_outlives_each_node", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        let all = at(cluster, &[1, 2, 3]);
        let submit = |value: &str| says(&format!("submit --stream=s {value} {all}"), 0, "ok");
        let follow = || Running::start(&format!("{TERCET} tail -f --stream=s --consumer=c {all}"));
        submit("v0")?;
        let mut tail = follow()?;
        tail.expect("v0")?;
        for id in 1..=3 {
            cluster.kill(id)?;
            submit(&format!("v{id}"))?;
            tail.expect(&format!("v{id}"))?;
            cluster.start(id)?;
            cluster.await_healed()?;
        }
        ensure!(tail.said == "v0\nv1\nv2\nv3\n", "{}", tail.said);
        soon(|| {
            ensure!(position(cluster, "c")? == Some(5));
            Ok(())
        })?;

        // It does not overwrite what somebody else has stored.
        says(&format!("consumer set c 4 --stream=s {all}"), 0, "record 4")?;
        submit("v4")?;
        tail.expect("another process has moved the position of c")?;
        ensure!(tail.end()? == Some(1) && position(cluster, "c")? == Some(4));

        let mut tail = follow()?;
        tail.expect("v4")?;
        ensure!(tail.said == "v3\nv4\n", "{}", tail.said);
        says(&format!("stream delete s {all}"), 0, "deleted")?;
        tail.expect("NOT_FOUND")?;
        ensure!(tail.end()? == Some(1));
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn each_command_needs_only_its_own_right() {
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    let file = dir.path().join("demo.toml");
    let config = format!("--config={}", file.display());
    on_three_with("each_command_needs_only_its_own_right", 1, &[&config], |cluster, _| {
        cluster.start_all()?;
        let url = |right: &str| told("token", &file, &["--name=app", &format!("--may={right}")]);
        let with = |right: &str, line: &str| -> anyhow::Result<String> {
            Ok(format!("export TERCET_URL='{}'; tercet {line}", url(right)?))
        };
        soon(|| {
            let mut submit = Command::new(TERCET);
            submit.args(["submit", "--stream=s", "--key=k", "a", "b", &at(cluster, &[1, 2, 3])]);
            ensure!(submit.env("TERCET_URL", url("append")?).output()?.status.success());
            Ok(())
        })?;
        expect(
            cluster.dir(),
            &cluster.addresses(),
            &[
                (&with("read", "read --stream s --consumer c --limit 1; echo $?")?, "a\n0\n"),
                (&with("read", "streams")?, "c (lag 1)"),
                (&with("read", "submit --stream s c")?, "(FORBIDDEN, not appended)"),
                (&with("read", "stream delete s")?, "(FORBIDDEN, not appended)"),
                (&with("append", "submit --stream s c")?, "ok: 3 ("),
                (&with("append", "status; echo $?")?, "(FORBIDDEN)\n1"),
                (&with("append", "explain; echo $?")?, "(FORBIDDEN)\n1"),
                (&with("append", "transfer; echo $?")?, "(FORBIDDEN, not appended)\n1"),
                (&with("operate", "stream set s --retention-age 1h")?, "are set"),
                (&with("operate", "trim --stream s --keep 1")?, "begins with record 3"),
            ],
        )
    });
}
