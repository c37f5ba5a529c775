//! Streams and consumers on the command line.

use std::fs;
use std::process::Command;

use anyhow::ensure;
use tercet_testkit::Cluster;

use crate::api::foreign::{appended, expect, expect_of, repeated};
use crate::security::secrets::{init, told};
use crate::support::operator::{Running, at, says, soon};
use crate::{TERCET, on_three, on_three_with};

#[test]
#[ignore = "run by cargo xtask test"]
fn streams_on_the_command_line() {
    on_three("streams_on_the_command_line", 1, |cluster, _| {
        let headers = r#"[{"name":"a","value":"1"},{"name":"a","value":"x=y"}]"#;
        let whole =
            format!(r#"{{"seq":3,"time_ms":[..],"key":"k","headers":{headers},"value":"c"}}"#);
        expect_of(
            cluster,
            &[
                ("tercet submit plain", &appended(1)),
                ("tercet submit --stream s a b", &appended("1 to 2")),
                (
                    "tercet submit --stream s c --record-key k --header a=1 --header a=x=y",
                    &appended(3),
                ),
                ("seq 4 20 | tercet submit --stream s -", "ok: 17 values, 4 to 20\n"),
                ("tercet read", "plain\n"),
                ("tercet read --stream default", "plain\n"),
                (
                    "tercet read --json --last 1",
                    "{\"seq\":1,\"value\":\"plain\",\"time_ms\":[..],\"key\":null,\"headers\":[]}\n",
                ),
                ("tercet read --stream s --from 3 --limit 1 --json", &(whole + "\n")),
                (
                    "tercet read --stream s --limit 1 --json",
                    "{\"seq\":1,\"time_ms\":[..],\"key\":null,\"headers\":[],\"value\":\"a\"}\n",
                ),
                ("tercet read --stream s --limit 2", "a\nb\n"),
                ("tercet read --stream s --limit 0", ""),
                ("tercet read --stream s --last 2 --local", "19\n20\n"),
                ("tercet tail --stream s -n 3", "18\n19\n20\n"),
                ("tercet read --stream s --since 1h --limit 1", "a\n"),
                (
                    "tercet read --stream s --since 2200-01-01T00:00Z",
                    "--since 2200-[..] is in the future[..]\n",
                ),
                (
                    "tercet read --stream s --since 2000-01-02 --limit 1",
                    "--since \"2000-01-02\" is taken as 2000-01-02T00:00:00.000Z (UTC)[..]\na\n",
                ),
                (
                    "tercet read --stream s --since yesterday --limit 1",
                    "--since \"yesterday\" is taken as [..]\na\n",
                ),
                (
                    "tercet submit --stream s x --expect 5",
                    "error: [..](CONFLICT, not appended)\n[exit 1]",
                ),
                ("tercet submit --stream s x --expect 21 --key once", &appended(21)),
                ("tercet submit --stream s x --expect 21 --key once", &repeated(21)),
                (
                    "tercet submit --stream t x --key once",
                    "note: [..]--record-key\nerror: [..](KEY_REUSED, not appended)\n[exit 1]",
                ),
                ("tercet trim --stream s --before 2", "s begins with record 2\n"),
                ("tercet read --stream s --from 1", "error: [..](TRIMMED)\n[exit 1]"),
                ("tercet read --stream s --from 99", "error: [..](FUTURE)\n[exit 1]"),
                ("tercet tail -f --stream t", "error: [..](NOT_FOUND)\n[exit 1]"),
                ("tercet submit --stream 'a b' x", "error: [..](INVALID, not appended)\n[exit 1]"),
                (
                    "tercet submit --stream '' x",
                    "error: a value is required for '--stream [...][exit 2]",
                ),
                ("tercet streams | tr -s ' '", "stream [..]\ndefault 1 1 2 [..]\ns 20 2 22 [..]\n"),
                ("tercet streams --json --prefix s", "{\"streams\":[{\"name\":\"s\",[..]}]}\n"),
            ],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn streams_are_created_configured_and_deleted() {
    on_three("streams_are_created_configured_and_deleted", 1, |cluster, _| {
        let create = "tercet stream create s --retention-age 7d --retention-size 1MiB";
        let tiny = "error: [..]10 bytes would delete all records[..]\n[exit 1]";
        expect_of(
            cluster,
            &[
                (create, "the stream s exists (retention: 7days, 1 MiB)\n"),
                (create, "the stream s exists (retention: 7days, 1 MiB)\n"),
                ("tercet stream create s", "error: [..](EXISTS, not appended)\n[exit 1]"),
                ("tercet stream set s", "error: the following required arguments[...][exit 2]"),
                (
                    "tercet stream set s --retention-size 0",
                    "error: [..]none stands for no limit\n[...][exit 2]",
                ),
                (
                    "tercet stream set s --retention-age none --retention-records 5",
                    "the limits of s are set (retention: 1 MiB, 5 records)\n",
                ),
                ("tercet stream set s --retention-size 10B", tiny),
                ("tercet stream create u --retention-size 10B", tiny),
                (
                    "tercet stream create u --retention-size 500B",
                    "the stream u exists (retention: 500 B)\n",
                ),
                (
                    "tercet stream set u --retention-size 1,5GB",
                    "the limits of u are set (retention: 1.5 GB)\n",
                ),
                (
                    "tercet stream set u --retention-size None",
                    "the limits of u are set (retention: no limit)\n",
                ),
                ("tercet streams s | tr -s ' '", "stream [..]\ns 0 1 1 0 B 1 MiB, 5 records -\n"),
                (
                    "tercet stream set t --retention-age 1h",
                    "error: [..](NOT_FOUND, not appended)\n[exit 1]",
                ),
                (
                    "tercet stream set default --retention-age 1h",
                    "error: [..](INVALID, not appended)\n[exit 1]",
                ),
                ("tercet stream delete default", "error: [..](INVALID, not appended)\n[exit 1]"),
                ("tercet submit --stream s a", &appended(1)),
                ("tercet read --stream s --consumer c", "a\n"),
                ("tercet stream delete s", "the stream s is deleted\n"),
                ("tercet streams s", "error: [..](NOT_FOUND)\n[exit 1]"),
                ("tercet submit --stream s b", &appended(1)),
                ("tercet read --stream s --consumer c", "b\n"),
            ],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_consumer_goes_on_where_it_ended() {
    on_three("a_consumer_goes_on_where_it_ended", 1, |cluster, _| {
        let read = |options: &str| format!("tercet read --stream s --consumer c {options}");
        expect_of(
            cluster,
            &[
                ("seq 9 | tercet submit --stream s -", "ok: 9 values, 1 to 9\n"),
                ("tercet read --stream s --consumer ''", "error: invalid value '' [...][exit 2]"),
                (&read("--limit 2"), "1\n2\n"),
                (&read("--limit 3"), "3\n4\n5\n"),
                ("tercet streams", "stream [..]\ndefault [..]\ns [..] c (lag 4)\n"),
                ("tercet trim --stream s --before 8", "s begins with record 8\n"),
                ("tercet streams s", "[...]\nc [..] 6 (trimmed)  4\n"),
                (
                    &read(""),
                    "error: [..](TRIMMED)\n\
                     [..]`tercet consumer set c first --stream s` lets it go on[..]\n[exit 1]",
                ),
                ("tercet consumer set c first --stream s", "c goes on with record 8 of s\n"),
                ("tercet tail --stream s --consumer c", "8\n9\n"),
                (&read(""), ""),
                (
                    "tercet consumer set c 11 --stream s",
                    "error: [..](FUTURE, not appended)\n[exit 1]",
                ),
                ("tercet consumer delete c --stream s", "c has no position in s\n"),
                (&read(""), "8\n9\n"),
                ("tercet submit a b", &appended("1 to 2")),
                (
                    "tercet consumer set c end",
                    "note: c had no offset in default before\nc goes on with record 3 of default\n",
                ),
                ("tercet submit c", &appended(3)),
                ("tercet read --consumer c", "c\n"),
                ("tercet read --consumer 'team/für $all' --limit 2", "a\nb\n"),
                ("tercet read --consumer 'team/für $all'", "c\n"),
                (
                    "tercet consumer set 'a\nb' 1",
                    "note: [..]\na[..]nb goes on with record 1 of default\n",
                ),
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
        let url = |rights: &str| {
            let arguments = format!("--name=app --may={rights}");
            told("token", &file, &Vec::from_iter(arguments.split(' ')))
        };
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
                (
                    &with("read", "read --stream s --consumer c")?,
                    "error: [..]--group 'c'[..]\n[exit 1]",
                ),
                (&with("read --group=c", "read --stream s --consumer c --limit 1")?, "a\n"),
                (&with("read", "streams")?, "stream [..]\ndefault [..]\ns [..] c (lag 1)\n"),
                (
                    &with("read", "submit --stream s c")?,
                    "error: [..](FORBIDDEN, not appended)\n[exit 1]",
                ),
                (
                    &with("read", "stream delete s")?,
                    "error: [..](FORBIDDEN, not appended)\n[exit 1]",
                ),
                (&with("append", "submit --stream s c")?, &appended(3)),
                (&with("append", "status")?, "error: [..](FORBIDDEN)\n[exit 1]"),
                (&with("append", "explain")?, "error: [..](FORBIDDEN)\n[exit 1]"),
                (&with("append", "transfer")?, "error: [..](FORBIDDEN, not appended)\n[exit 1]"),
                (
                    &with("operate", "stream set s --retention-age 1h")?,
                    "the limits of s are set (retention: 1h)\n",
                ),
                (&with("operate", "trim --stream s --keep 1")?, "s begins with record 3\n"),
            ],
        )
    });
}
