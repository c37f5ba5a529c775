//! Tests with input as other programs and systems make it: headers, bodies, files and scripts.

use std::fmt::Display;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::ensure;
use tercet_testkit::Cluster;

use crate::{TERCET, has, not_run, on_three, on_three_with};

/// Runs each line in `sh -e`, and compares all that it writes to standard output and error with its text.
/// `post TYPE` sends standard input to `$R`, the records of n1.
///
/// | in the text | meaning |
/// | --- | --- |
/// | `[..]` | any part of one line |
/// | `[...]` | anything, also several lines |
/// | `[exit 2]` at the end | the exit code, which must be 0 otherwise |
pub(crate) fn expect(dir: &Path, nodes: &[String], cases: &[(&str, &str)]) -> anyhow::Result<()> {
    const POST: &str =
        r#"post() { t=$1; shift; curl -sS -H "content-type: $t" --data-binary @- "$@" "$R"; }"#;
    let node = format!("http://{}", nodes.first().map_or("", String::as_str));
    for (line, expected) in cases {
        let output = Command::new("sh")
            .args(["-ec", &format!("exec 2>&1; tercet() {{ '{TERCET}' \"$@\"; }}; {POST}; {line}")])
            .current_dir(dir)
            .envs([("N", &node), ("R", &format!("{node}/v1/records"))])
            .envs((!nodes.is_empty()).then(|| ("TERCET_NODES", nodes.join(","))))
            .env("NO_COLOR", "1")
            .stdin(Stdio::null())
            .output()?;
        let said = String::from_utf8_lossy(&output.stdout);
        let end = expected
            .rsplit_once("[exit ")
            .and_then(|(text, code)| Some((text, code.strip_suffix(']')?.parse().ok()?)));
        let ((text, code), status) = (end.unwrap_or((expected, 0)), output.status);
        ensure!(
            status.code() == Some(code) && fits(text, &said),
            "{line}\nexpected:\n{expected}\nfound, with {status}:\n{said}"
        );
        ensure!(!said.contains('\x1b'), "{line}\nsteers the terminal: {said:?}");
    }
    Ok(())
}

/// Returns whether a text equals a pattern, apart from its wildcards.
fn fits(pattern: &str, text: &str) -> bool {
    let Some((literal, rest)) = pattern.split_once("[..") else { return pattern == text };
    let Some(text) = text.strip_prefix(literal) else { return false };
    let (rest, most) = match rest.split_once(']') {
        Some(("", rest)) => (rest, text.find('\n').unwrap_or(text.len())),
        Some((".", rest)) => (rest, text.len()),
        _ => panic!("{pattern:?} has an unknown wildcard"),
    };
    (0..=most).filter_map(|skipped| text.get(skipped..)).any(|text| fits(rest, text))
}

/// Returns the output of a submit that appends these records. The nodes that have them vary.
pub(crate) fn appended(seqs: impl Display) -> String {
    format!("ok: {seqs} (on disk on [..])\n")
}

/// Returns the output of a submit whose idempotency key has appended this record before.
pub(crate) fn repeated(seq: u64) -> String {
    format!("ok: {seq} (on disk on [..], appended by an earlier request with this key; [..])\n")
}

pub(crate) fn expect_of(cluster: &mut Cluster, cases: &[(&str, &str)]) -> anyhow::Result<()> {
    cluster.start_all()?;
    cluster.await_leader()?;
    expect(cluster.dir(), &cluster.addresses(), cases)
}

#[test]
fn a_case_passes_only_with_its_whole_output_and_its_exit_code() {
    for (line, text, passes) in [
        ("echo a; echo b >&2", "a\nb\n", true),
        ("echo a; echo b", "a\n", false),
        ("echo a; echo b", "b\n", false),
        ("echo müller", "m[..]r\n", true),
        ("echo a; echo b", "[..]b\n", false),
        ("echo a; echo b", "[...]b\n", true),
        ("false", "[...]", false),
        ("false; true", "", false),
        ("echo a; exit 2", "a\n[exit 2]", true),
        ("exit 1", "[exit 2]", false),
        ("true", "[...][exit 2]", false),
    ] {
        assert_eq!(
            expect(Path::new("."), &[], &[(line, text)]).is_ok(),
            passes,
            "{line}: {text:?}"
        );
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn http_requests_mean_what_they_say() {
    const NAME: &str = "http_requests_mean_what_they_say";
    if !["curl", "gzip", "jq"].into_iter().all(has) {
        return not_run(NAME, "curl, gzip or jq is not installed");
    }
    let numbers =
        r#"{"score":0.9522444552911937,"wei":123456789012345678901,"sum":99999999999999999.99}"#;
    let call = "<methodCall><methodName>SubmitValue</methodName><params><param><value>\
                <int>9876543210</int></value></param></params></methodCall>";
    let deep = r#"{"a":"#.repeat(127) + "1" + &"}".repeat(127);
    on_three(NAME, 1, |cluster, _| {
        let done = |first: u64, last: u64, duplicate: bool| {
            format!(
                r#"{{"first_seq":{first},"last_seq":{last},[..],"duplicate":{duplicate},"durable_on":[..]}}"#
            )
        };
        let refused = |status: u16, why: &str| {
            format!(r#"{{"detail":"[..]{why}[..],"status":{status},[..]}}"#)
        };
        let (first, again) = (&*done(1, 1, false), &*done(1, 1, true));
        expect_of(
            cluster,
            &[
                ("curl -sS -H 'Idempotency-Key: müller-1' -d paid $R", first),
                ("curl -sS -H 'Idempotency-Key: müller-1' -d paid $R", again),
                (r#"curl -sS -H "$(printf 'Idempotency-Key: m\374ller-1')" -d paid $R"#, again),
                (r#"curl -sS -H 'Idempotency-Key: "müller-1"' -d paid "$R?wait=all""#, again),
                ("tercet submit --key müller-1 paid", &repeated(1)),
                (r#"tercet submit --key '"müller-1"' other"#, &appended(2)),
                (
                    "tercet submit --key '' paid",
                    "error: a value is required for '--key [...][exit 2]",
                ),
                (
                    "curl -sS -H 'Expect-Next: 1\u{a0}' -d late $R",
                    &refused(412, "the next sequence number is 3"),
                ),
                ("curl -sS -H 'Forward: no' -d x $R", &refused(400, "the header Forward")),
                (
                    &format!("echo '{numbers}' | post application/json; curl -sS $R"),
                    &format!(r#"{}{{"next_seq":4,[..],"json":{numbers}}}]}}"#, done(3, 3, false)),
                ),
                (
                    &format!("echo '{deep}' | post application/json; curl -sS $R | jq .next_seq"),
                    &(done(4, 4, false) + "5\n"),
                ),
                (
                    r"printf '\357\273\277[1]\r\n[2]\r\n' | post application/jsonl; tercet tail -n 2",
                    &(done(5, 6, false) + "[1]\n[2]\n"),
                ),
                (
                    "printf paid | gzip | post text/plain -H 'content-encoding: gzip'; tercet tail -n 1",
                    &(done(7, 7, false) + "paid\n"),
                ),
                (
                    &format!("echo '{call}' | R=$N/RPC2 post text/xml; tercet tail -n 1"),
                    "[..]\n<methodResponse><params>[..]Success[..]\n9876543210\n",
                ),
                (
                    "printf x | post text/plain -H 'content-encoding: gzip'",
                    &refused(400, "is not compressed as"),
                ),
                (
                    "printf x | post text/plain -H 'content-encoding: br'",
                    &refused(415, "is unknown"),
                ),
                (
                    "head -c 100000000 /dev/zero | gzip | post text/plain -H 'content-encoding: gzip'",
                    &refused(413, "the decompressed body is larger than"),
                ),
                (
                    "curl -sS -H 'Accept: application/json, text/plain, */*' $R",
                    r#"{"next_seq":9,"records":[..]}"#,
                ),
                (
                    "curl -sS -H 'Accept: text/event-stream' -H 'Last-Event-ID: abc' $R",
                    &refused(400, "Last-Event-ID"),
                ),
                (
                    "curl -sS -X DELETE \"$R?older-than=86400\"",
                    &refused(400, "it needs a unit, as in 86400s"),
                ),
                (
                    "curl -sSf \"$N/v1/status?t=1&t=2\"",
                    r#"{"node":1,[..]"warnings":["the parameter \"t\" is ignored[..]}"#,
                ),
                (
                    "curl -sSfi \"$N/v1/explain?17\"",
                    "[...]\ntercet-warning: the parameter \"17\"[...]",
                ),
                (
                    "curl -sS \"$N/v1/tail?consistency=linearizable\"",
                    r#"{"first_seq":1,"next_seq":9,[..]}"#,
                ),
                (
                    "curl -sSfI -H 'Accept: text/event-stream' \"$R?limit=1\"",
                    "[...]\ntercet-warning: the parameter limit is ignored[...]",
                ),
                (
                    "curl -sS -X POST \"$N/v1/members?add=5&peer=127.0.0.1:1&remove=2\"",
                    &refused(400, "exactly one"),
                ),
                (
                    "curl -sS -X POST \"$N/v1/members?remove=2&learner=true\"",
                    &refused(400, "only with add"),
                ),
                (
                    "curl -sS \"$N/v1/members?remove=2\"",
                    r#"{"members":[..]is ignored: this request takes none"]}"#,
                ),
                ("curl -sS -d to=n2 $N/v1/transfer", &refused(400, "takes no body")),
                (
                    "curl -sS -X POST \"$N/v1/members?add=4&peer=127.0.0.1:1&learner=True\"",
                    r#"{"members":[..]"id":4,"state":"learner"[..]}"#,
                ),
                ("curl -sS -X GET -d from=3 $R", &refused(400, "takes no body")),
                (
                    &format!(
                        "echo '{call}' | R=$N/RPC2 post text/xml -H 'Idempotency-Key: müller-1'"
                    ),
                    "[..]\n<methodResponse><fault>[..]KEY_REUSED[..]\n",
                ),
                (
                    "curl -sS -X DELETE -H 'Expect-Next: 1' \"$R?keep=1\"",
                    &refused(400, "cannot obey"),
                ),
                ("tercet read --node $N", "error: [..]without a scheme\n[...][exit 2]"),
                ("curl -sS -X PUT $R", &refused(405, "and not PUT")),
                ("curl -sSI $N/app.js", "HTTP/1.1 200 OK\r\n[...]"),
                ("curl -sS $N/v1/tail", r#"{"first_seq":1,"next_seq":9,"term":[..]}"#),
            ],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn promtool_accepts_the_metrics() {
    const NAME: &str = "promtool_accepts_the_metrics";
    if !has("curl") || !has("promtool") {
        return not_run(NAME, "curl or promtool (of Prometheus) is not installed");
    }
    on_three(NAME, 1, |cluster, _| {
        expect_of(
            cluster,
            &[
                (
                    "tercet submit a --wait all; curl -sS $N/metrics",
                    &(appended(1) + "[...]\n# TYPE tercet_records_total counter\n[...]"),
                ),
                ("curl -sS $N/metrics | promtool check metrics", ""),
                ("curl -sS -H 'Accept: application/openmetrics-text' $N/metrics", "[...]\n# EOF\n"),
            ],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_value_does_not_steer_the_terminal_of_the_lab() {
    on_three_with("a_value_does_not_steer_the_terminal_of_the_lab", 1, &["--lab"], |cluster, _| {
        expect_of(
            cluster,
            &[
                (r"tercet submit --escaped --wait all '\x1b[31mred\nline'", &appended(1)),
                ("tercet do read", "\\x1b[31mred\\nline\n"),
                ("tercet do logs", &"n[..]:\\x1b[31mred\\nline\n".repeat(3)),
            ],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn only_a_terminal_gets_further_escapes() {
    const NAME: &str = "only_a_terminal_gets_further_escapes";
    if !has("script") {
        return not_run(NAME, "it needs the command script");
    }
    let (raw, json, text) = ("\u{9b}\u{202e}", r"\u009b\u202e", r"\xc2\x9b\xe2\x80\xae");
    let shown = |words: &str| format!("script -qec \"'{TERCET}' {words}\" /dev/null");
    on_three(NAME, 1, |cluster, _| {
        expect_of(cluster, &[(&format!("tercet submit {raw}"), &appended(1))])?;
        let store = "PUT /v1/streams/default/consumers/c?next_seq=1&note=%C2%9B%E2%80%AE";
        cluster.await_healed()?;
        crate::http(&cluster.address(1), store, "text/plain", "")?;
        expect_of(
            cluster,
            &[
                (&shown("read"), &format!("{text}\r\n")),
                (&shown("read --json"), &format!("{{\"seq\":1,\"value\":\"{json}\",[..]}}\r\n")),
                (
                    &shown("tail --stream default --json"),
                    &format!("{{\"seq\":1,[..],\"value\":\"{json}\"}}\r\n"),
                ),
                (&shown("streams default"), &format!("[...]\nc [..] {text}\r\n")),
                (
                    &shown("streams default --json"),
                    &format!("{{[..],\"note\":\"{json}\"}}],[..]}}\r\n"),
                ),
                ("tercet read --json", &format!("{{\"seq\":1,\"value\":\"{raw}\",[..]}}\n")),
            ],
        )
    });
}

#[test]
fn a_script_is_text_in_any_encoding() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let script = "\u{feff}title \"\x1b[2J\"\r\ncluster n1 n2 n3\r\nelect n1 win\r\nsay \"\x1b[31m\"\r\n\
                  submit \x1b[31mred\r\nexpect! logs all = empty\r\n";
    let wide: Vec<u8> = script.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(dir.path().join("a.lab"), wide)?;
    std::fs::write(dir.path().join("latin.lab"), b"cluster n1\nsubmit m\xfcller\n")?;
    let (red, fails) = (r"[...]\x1b[31mred[...]", r"[...]\x1b[31mred[...][exit 1]");
    expect(
        dir.path(),
        &[],
        &[
            ("tercet lab check a.lab", "a.lab: ok\n"),
            ("tercet lab run a.lab --watch --junit a.xml >out 2>&1", "[exit 1]"),
            ("cat out a.xml", red),
            ("tercet lab show $(sed -n 's/.*trace: tercet lab show //p' out) --whole", red),
            ("tercet lab show a.lab", red),
            ("tercet lab play a.lab", fails),
            (r"printf '\357\273\277submit \033[31mred\r\nlogs\r\n' | tercet sh --sim", red),
            ("tercet lab run latin.lab", "error: latin.lab: [..]save it as UTF-8\n[exit 2]"),
        ],
    )
}

/// Checks that a node finds its log from every working directory, also where 0.1.1 has put it.
#[test]
fn a_relative_path_of_the_data_begins_at_the_file() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let root = dir.path().canonicalize()?;
    let file = "[[cluster.node]]\nid = 1\npeer = \"127.0.0.1:7201\"\n[node]\ndata = \"store\"\n\
                [retention]\nage = \"6m\"\nsize = \"1TB\"\n";
    std::fs::create_dir_all(root.join("old/store/wal"))?;
    std::fs::write(root.join("a.toml"), file)?;
    let at = |place: &str| {
        format!(
            "ok: node 1 of 1 in \"tercet\", data in {}, clients at [..]\n\
         retention: records are deleted if they are older than 6 minutes, or exceed 1 TB\n",
            root.join(place).display()
        )
    };
    let ok = &*at("store");
    expect(
        &root,
        &[],
        &[
            ("tercet config check a.toml", ok),
            ("mkdir new; cd new; tercet config check \"$(cd ..; pwd -P)/a.toml\"", ok),
            (
                "cd old; tercet config check ../a.toml",
                &format!("warning: the data stays in [..]\n{}", at("old/store")),
            ),
            (
                "tercet config check a.toml --json",
                "{[..]\"age_ms\":360000,\"bytes\":1000000000000,[..]}\n",
            ),
            (
                "TERCET_RETENTION_AGE=7x tercet serve",
                "error: [...]the variable TERCET_RETENTION_AGE[...][exit 2]",
            ),
            (
                "{ echo 'cluster.secret = []'; cat a.toml; } >b.toml; tercet config check b.toml",
                &format!("warning: cluster.secret is an empty list[..]\n{ok}"),
            ),
            (
                "TERCET_DATA=x tercet config check a.toml",
                &format!("warning: TERCET_DATA is set[..]\n{ok}"),
            ),
            (
                "echo 'records = 0' >>a.toml; tercet config check a.toml --json",
                "{\"errors\":[\"a.toml:9: 0 [..]}\n[exit 2]",
            ),
        ],
    )
}

#[test]
fn a_trace_of_the_first_release_is_shown() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let trace = "{\"script\":\"my.lab\",\"seed\":7}\n{\"line\":2,\"step\":\"crash n1\"}\n";
    std::fs::write(dir.path().join("my.trace"), trace)?;
    expect(dir.path(), &[], &[("tercet lab show my.trace", "my.lab, seed 7\n   2  crash n1\n")])
}
