//! Tests with input as other programs and systems make it: headers, bodies, files and scripts.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::ensure;
use tercet_testkit::Cluster;

use crate::{TERCET, has, not_run, on_three, on_three_with};

/// Runs each line in a shell, and looks for its text in the output. `post TYPE` sends standard input to
/// `$R`, the records of n1.
pub(crate) fn expect(dir: &Path, nodes: &[String], cases: &[(&str, &str)]) -> anyhow::Result<()> {
    const POST: &str =
        r#"post() { t=$1; shift; curl -sS -H "content-type: $t" --data-binary @- "$@" "$R"; }"#;
    let node = format!("http://{}", nodes.first().map_or("", String::as_str));
    for (line, expected) in cases {
        let output = Command::new("sh")
            .args(["-c", &format!("exec 2>&1; tercet() {{ '{TERCET}' \"$@\"; }}; {POST}; {line}")])
            .current_dir(dir)
            .envs([("N", &node), ("R", &format!("{node}/v1/records"))])
            .envs((!nodes.is_empty()).then(|| ("TERCET_NODES", nodes.join(","))))
            .env("NO_COLOR", "1")
            .stdin(Stdio::null())
            .output()?;
        let said = String::from_utf8_lossy(&output.stdout);
        ensure!(said.contains(expected), "{line}\nhas no {expected:?} in\n{said}");
        ensure!(!said.contains('\x1b'), "{line}\nsteers the terminal: {said:?}");
    }
    Ok(())
}

pub(crate) fn expect_of(cluster: &mut Cluster, cases: &[(&str, &str)]) -> anyhow::Result<()> {
    cluster.start_all()?;
    cluster.await_leader()?;
    expect(cluster.dir(), &cluster.addresses(), cases)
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
        let (first, again) = (r#""duplicate":false"#, r#""duplicate":true"#);
        expect_of(
            cluster,
            &[
                ("curl -sS -H 'Idempotency-Key: müller-1' -d paid $R", first),
                ("curl -sS -H 'Idempotency-Key: müller-1' -d paid $R", again),
                (r#"curl -sS -H "$(printf 'Idempotency-Key: m\374ller-1')" -d paid $R"#, again),
                (r#"curl -sS -H 'Idempotency-Key: "müller-1"' -d paid "$R?wait=all""#, again),
                ("tercet submit --key müller-1 paid", "ok: 1 ("),
                (r#"tercet submit --key '"müller-1"' other"#, "ok: 2 ("),
                ("tercet submit --key '' paid; echo $?", "\n2\n"),
                ("curl -sS -H 'Expect-Next: 1\u{a0}' -d late $R", "CONFLICT"),
                ("curl -sS -H 'Forward: no' -d x $R", "the header Forward"),
                (
                    &format!("echo '{numbers}' | post application/json; curl -sS $R"),
                    &format!("\"json\":{numbers}"),
                ),
                (
                    &format!("echo '{deep}' | post application/json; curl -sS $R | jq .next_seq"),
                    "}5\n",
                ),
                (
                    r"printf '\357\273\277[1]\r\n[2]\r\n' | post application/jsonl; tercet tail -n 2",
                    "}[1]\n[2]\n",
                ),
                (
                    "printf paid | gzip | post text/plain -H 'content-encoding: gzip'; tercet tail -n 1",
                    "}paid\n",
                ),
                (
                    &format!("echo '{call}' | R=$N/RPC2 post text/xml; tercet tail -n 1"),
                    "\n9876543210\n",
                ),
                ("printf x | post text/plain -H 'content-encoding: gzip'", "is not compressed as"),
                ("printf x | post text/plain -H 'content-encoding: br'", r#""status":415"#),
                (
                    "head -c 100000000 /dev/zero | gzip | post text/plain -H 'content-encoding: gzip'",
                    "the decompressed body is larger than",
                ),
                ("curl -sS -H 'Accept: application/json, text/plain, */*' $R", r#"{"next_seq":9,"#),
                (
                    "curl -sS -H 'Accept: text/event-stream' -H 'Last-Event-ID: abc' $R",
                    "Last-Event-ID",
                ),
                (
                    "curl -sS -X DELETE \"$R?older-than=86400\"",
                    r#"{"first_seq":1,"warnings":["older-than has no unit"#,
                ),
                (
                    "curl -sSf \"$N/v1/status?t=1&t=2\"",
                    r#""warnings":["the parameter \"t\" is ignored"#,
                ),
                ("curl -sSfi \"$N/v1/explain?17\"", "tercet-warning: the parameter \"17\""),
                ("curl -sS \"$N/v1/tail?consistency=linearizable\"", r#"{"first_seq":1,"#),
                (
                    "curl -sSfI -H 'Accept: text/event-stream' \"$R?limit=1\"",
                    "tercet-warning: the parameter limit is ignored",
                ),
                (
                    "curl -sS -X POST \"$N/v1/members?add=5&peer=127.0.0.1:1&remove=2\"",
                    "exactly one",
                ),
                ("curl -sS -X POST \"$N/v1/members?remove=2&learner=true\"", "only with add"),
                ("curl -sS \"$N/v1/members?remove=2\"", "is ignored: this request takes none"),
                ("curl -sS -d to=n2 $N/v1/transfer", "takes no body"),
                (
                    "curl -sS -X POST \"$N/v1/members?add=4&peer=127.0.0.1:1&learner=True\"",
                    r#""id":4,"state":"learner""#,
                ),
                ("curl -sS -X GET -d from=3 $R", "takes no body"),
                (
                    &format!(
                        "echo '{call}' | R=$N/RPC2 post text/xml -H 'Idempotency-Key: müller-1'"
                    ),
                    "KEY_REUSED",
                ),
                ("curl -sS -X DELETE -H 'Expect-Next: 1' \"$R?keep=1\"", "cannot obey"),
                ("tercet read --node $N", "without a scheme"),
                ("curl -sS -X PUT $R", r#""status":405"#),
                ("curl -sSI $N/app.js", "200 OK"),
                ("curl -sS $N/v1/tail", r#"{"first_seq":1,"next_seq":9,"#),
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
                    "# TYPE tercet_records_total counter",
                ),
                ("curl -sS $N/metrics | promtool check metrics && echo passes", "passes"),
                ("curl -sS -H 'Accept: application/openmetrics-text' $N/metrics", "# EOF\n"),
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
                (r"tercet submit --escaped --wait all '\x1b[31mred\nline'", "ok: 1"),
                ("tercet do read", r"\x1b[31mred\nline"),
                ("tercet do logs", r":\x1b[31mred\nline"),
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
        expect_of(cluster, &[(&format!("tercet submit {raw}"), "ok: 1")])?;
        let store = "PUT /v1/streams/default/consumers/c?next_seq=1&note=%C2%9B%E2%80%AE";
        cluster.await_healed()?;
        crate::http(&cluster.address(1), store, "text/plain", "")?;
        expect_of(
            cluster,
            &[
                (&shown("read"), text),
                (&shown("read --json"), json),
                (&shown("tail --stream default --json"), json),
                (&shown("streams default"), text),
                (&shown("streams default --json"), json),
                ("tercet read --json", raw),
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
    let red = r"\x1b[31mred";
    expect(
        dir.path(),
        &[],
        &[
            ("tercet lab check a.lab", "a.lab: ok"),
            ("tercet lab run a.lab --watch --junit a.xml >out 2>&1; cat out a.xml", red),
            ("tercet lab show $(sed -n 's/.*trace: tercet lab show //p' out) --whole", red),
            ("tercet lab show a.lab", red),
            ("tercet lab play a.lab", red),
            (
                r"printf '\357\273\277elect n1 win\r\nsubmit \033[31mred\r\nlogs\r\n' | tercet sh --sim",
                red,
            ),
            ("tercet lab run latin.lab; echo $?", "save it as UTF-8\n2\n"),
        ],
    )
}

/// Checks that a node finds its log from every working directory, also where 7b2ceea has put it.
#[test]
fn a_relative_path_of_the_data_begins_at_the_file() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let root = dir.path().canonicalize()?;
    let file = "[[cluster.node]]\nid = 1\npeer = \"127.0.0.1:7201\"\n[node]\ndata = \"store\"\n\
                [retention]\nage = \"6m\"\nsize = \"1TB\"\n";
    std::fs::create_dir_all(root.join("old/store/wal"))?;
    std::fs::write(root.join("a.toml"), file)?;
    let at = |place: &str| format!("data in {},", root.join(place).display());
    expect(
        &root,
        &[],
        &[
            ("tercet config check a.toml", &at("store")),
            ("mkdir new; cd new; tercet config check \"$(cd ..; pwd -P)/a.toml\"", &at("store")),
            ("cd old; tercet config check ../a.toml", &at("old/store")),
            ("cd old; tercet config check ../a.toml", "warning: the data stays in"),
            ("tercet config check a.toml", "older than 6 minutes, or exceed 1 TB"),
            ("tercet config check a.toml --json", r#""age_ms":360000,"bytes":1000000000000"#),
            ("TERCET_RETENTION_AGE=7x tercet serve", "the variable TERCET_RETENTION_AGE"),
            (
                "{ echo 'cluster.secret = []'; cat a.toml; } >b.toml; tercet config check b.toml",
                "warning: cluster.secret is an empty list",
            ),
            ("TERCET_DATA=x tercet config check a.toml", "TERCET_DATA is set"),
            (
                "echo 'records = 0' >>a.toml; tercet config check a.toml --json",
                r#"{"errors":["a.toml:9: 0"#,
            ),
        ],
    )
}
