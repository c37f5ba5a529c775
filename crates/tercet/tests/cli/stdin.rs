//! Tests of `tercet submit -`, whose input is a stream.

use std::io::Write as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::api::foreign::expect_of;
use crate::{TERCET, on_three};

#[test]
#[ignore = "run by cargo xtask test"]
fn lines_are_submitted_while_the_pipe_stays_open() {
    on_three("lines_are_submitted_while_the_pipe_stays_open", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        let mut child = Command::new(TERCET)
            .args(["submit", "-", "--node", &cluster.addresses().join(",")])
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let mut pipe = child.stdin.take().context("a pipe")?;
        // A line that is not whole must neither hold back the others, nor be appended.
        for (written, next_seq) in [("one\ntw", 2), ("o\nthr", 3)] {
            pipe.write_all(written.as_bytes())?;
            cluster.await_statuses("the line is appended", |statuses| {
                statuses.iter().flatten().any(|status| status.next_seq == next_seq)
            })?;
        }
        kill_process(Pid::from_child(&child), Signal::TERM)?;
        let output = child.wait_with_output()?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.code() == Some(143), "{output:?}");
        ensure!(
            said.contains("2 lines were acknowledged (records 1 to 2): go on with line 3"),
            "{said}"
        );
        let records = cluster.run(cluster.client().read(1, 10))?;
        ensure!(records.iter().map(|record| &record.value).eq(["one", "two"]), "{records:?}");
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_backup_from_windows_has_the_same_values() {
    on_three("a_backup_from_windows_has_the_same_values", 1, |cluster, _| {
        let restore = |bytes: &str| format!("printf '{bytes}' | tercet submit --escaped -");
        let wide = "error: [..]UTF-16: save it as UTF-8\n0 lines were acknowledged[..]\n[exit 2]";
        let raw = |bytes: &str| format!("printf '{bytes}' | tercet submit -");
        expect_of(
            cluster,
            &[
                (&restore(r"paid\r\nsent\r\n"), "ok: 2 values, 1 to 2\n"),
                (
                    &restore(r"\357\273\277paid\nsent\n"),
                    "warning: line 1 began with a byte order mark[..]\nok: 2 values, 3 to 4\n",
                ),
                (&restore(r"\377\376p\0\r\0\n\0s\0\r\0\n\0"), wide),
                (
                    &restore(r"a\nm\374ller\n"),
                    "error: [..]line 2 is not UTF-8[..]\n1 line was acknowledged (record 5)[..]\n[exit 2]",
                ),
                ("tercet read", "paid\nsent\npaid\nsent\na\n"),
                (&raw(r"\377\376p\0\r\0\n\0"), wide),
                (
                    &raw(r"\357\273\277paid\r\n"),
                    "warning: line 1 ends with a carriage return[..]\n\
                     warning: line 1 begins with a byte order mark[..]\nok: 1 value[..] 6 to 6\n",
                ),
                // A value that begins with the mark keeps it.
                (
                    "tercet read --escaped --from 6 | tercet submit --escaped -",
                    "ok: 1 value[..] 7 to 7\n",
                ),
                ("tercet read --escaped --from 7", "\\xef\\xbb\\xbfpaid\\r\n"),
            ],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_line_beyond_the_limit_is_named() {
    on_three("a_line_beyond_the_limit_is_named", 1, |cluster, _| {
        expect_of(
            cluster,
            &[
                (
                    "{ seq 3; head -c 1048577 /dev/zero; echo; seq 2; } >a; tercet submit - <a",
                    "error: line 4: a value of 1048577 bytes[..]\n3 lines were acknowledged[..]\n[exit 1]",
                ),
                ("tercet read", "1\n2\n3\n"),
                (
                    "ulimit -v 1000000; { echo a; cat /dev/zero; } | tercet submit -",
                    "error: [..]line 2 is longer than 16 MiB[..]\n1 line was acknowledged[..]\n[exit 2]",
                ),
            ],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn what_read_prints_as_json_is_appended_again() {
    const RECORDS: &str = r#"{"seq":1,"time_ms":0,"key":"","headers":[],"value":""}
{"seq":2,"time_ms":1798135200000,"key":"k","headers":[{"name":"h","value":null},{"name":"h","value":""}],"value":null}
{"seq":3,"time_ms":7,"key":{"base64":"/w==","escaped":"\\xff"},"headers":[{"name":"","value":{"base64":"/g==","escaped":"\\xfe"}}],"value":{"base64":"gAo=","escaped":"\\x80\\n"}}
{"seq":4,"time_ms":8,"key":null,"headers":[],"value":"a\r\nü"}
"#;
    on_three("what_read_prints_as_json_is_appended_again", 1, |cluster, _| {
        std::fs::write(cluster.dir().join("records"), RECORDS)?;
        // More partitions than one request takes. The times rise, so a read has the same order.
        let line = |at: u32| {
            format!("{{\"partition\":{},\"time_ms\":{at},\"value\":\"{at}\"}}\n", at % 120)
        };
        std::fs::write(cluster.dir().join("spread"), (0..600).map(line).collect::<String>())?;
        let copy = |from: &str, to: &str| {
            format!("tercet read {from} --json | tercet submit --stream {to} --from-json")
        };
        let typed = |lines: &str, to: &str| {
            format!("printf '{lines}' | tercet submit --stream {to} --from-json -")
        };
        let (four, spread) = ("ok: 4 values, 1 to 4\n", "ok: 600 values, in 120 partitions\n");
        expect_of(
            cluster,
            &[
                ("tercet submit --from-json <records", four),
                (&copy("", "a"), four),
                (&copy("--stream a --key-as hex --value-as json", "b"), four),
                ("tercet read --stream b --json", RECORDS),
                (&copy("--value-as hex", "c"), four),
                ("tercet read --stream c --json", RECORDS),
                ("for it in t u; do tercet stream create $it --partitions 120; done", "[...]"),
                ("tercet submit --stream t --from-json <spread", spread),
                (&copy("t", "u"), spread),
                ("tercet read t --json >t.json; tercet read u --json | cmp - t.json", ""),
                ("tercet read --stream u:119", "119\n239\n359\n479\n599\n"),
                (&copy("t --limit 3", "u:7"), "ok: 3 values, 6 to 8\n"),
                // A key keeps its partition only if the topics have equally many.
                ("for it in four copy; do tercet stream create $it --partitions 4; done", "[...]"),
                ("tercet submit --stream single --record-key milk 1", "[...]"),
                ("tercet submit --stream four:2 --record-key milk 2", "[...]"),
                (&format!("{}; {}", copy("single", "copy"), copy("four", "copy")), "[...]"),
                ("tercet read --stream copy:3; tercet read --stream copy:2", "1\n2\n"),
                (
                    "tercet get single milk --json | tercet submit --stream copy --from-json",
                    "[...]",
                ),
                ("tercet read --stream copy:3", "1\n1\n"),
                (&typed(r#"{"value":"x"}"#, "u"), "ok: 1 value[..] 6 to 6\n"),
                (
                    &copy("t --limit 3", "one"),
                    "error: line 2: [..]\na record keeps its partition[..]\n1 line was acknowledged[..]\n[exit 1]",
                ),
                (
                    &typed(
                        r#"\357\273\277{"value":"x"}\r\n\r\n{"value":"y"}\n{"vaule":"z"}\n{"value":"z"}"#,
                        "d",
                    ),
                    "error: standard input: line 4: unknown field `vaule`[..]\n\
                     2 lines were acknowledged (records 1 to 2): [..] go on with line 4\n[exit 2]",
                ),
                ("tercet read --stream d", "x\ny\n"),
                (
                    "tercet stream create table --compact >created; tercet submit --stream table --from-json <records",
                    "error: line 4: [..]key[..]\n3 lines were acknowledged[..]\n[exit 1]",
                ),
                (
                    "tercet submit --stream e - <records",
                    "error: [..]line 1: it is a record[..]--from-json[..]\n0 lines[..]\n[exit 2]",
                ),
            ],
        )
    });
}
