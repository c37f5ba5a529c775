//! Tests of clients: the Rust client and its example, curl, Python's gRPC by reflection, and
//! `tercet read`.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use tercet_client::Client;

use crate::{TERCET, has, not_run, on_three};

pub(crate) fn curl(arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new("curl").args(["-sS", "--max-time", "20"]).args(arguments).output()?;
    ensure!(output.status.success(), "curl: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// The runtime of a prompt does not run while nobody types, so its client learns late that a
/// connection has ended. The next request must work all the same.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_client_that_stood_still_finds_a_node_that_was_restarted() {
    on_three("a_client_that_stood_still_finds_a_node_that_was_restarted", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let client = {
            let _entered = runtime.enter();
            Client::new(cluster.addresses())?
        };
        let all_answer = || {
            let statuses = runtime.block_on(client.statuses());
            ensure!(statuses.iter().all(|(_, status)| status.is_ok()), "{statuses:?}");
            Ok(())
        };
        all_answer()?;
        cluster.kill(1)?;
        cluster.start(1)?;
        cluster.await_leader()?;
        cluster.await_statuses("n1 answers", |statuses| statuses[0].is_some())?;
        all_answer()
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn curl_submits_and_reads() {
    if !has("curl") {
        return not_run("curl_submits_and_reads", "curl is not installed");
    }
    on_three("curl_submits_and_reads", 1, |cluster, _| {
        cluster.start_all()?;
        let leader = cluster.await_leader()?;
        // A follower forwards requests to the leader.
        let follower = 1 + leader % cluster.count();
        let base = format!("http://{}", cluster.address(follower));
        let records = format!("{base}/v1/records");

        let one = curl(&["--data-binary", "1", &records])?;
        let one: serde_json::Value = serde_json::from_str(&one)?;
        ensure!(one["first_seq"] == 1, "{one}");
        let header = "Content-Type: application/json";
        let event = r#"{"event": "x", "lines": "a\nb"}"#;
        let json = curl(&["-H", header, "-d", event, &records])?;
        ensure!(json.contains(r#""first_seq":2,"last_seq":2"#), "{json}");
        let header = "Content-Type: application/x-ndjson";
        let many = curl(&["-H", header, "--data-binary", "{\"event\":1}\n[2]\n", &records])?;
        ensure!(many.contains(r#""first_seq":3,"last_seq":4"#), "{many}");
        let empty = curl(&["-X", "POST", &records])?;
        ensure!(empty.contains("INVALID") && empty.contains("send the record"), "{empty}");
        let key = "Idempotency-Key: order-4711";
        let first = curl(&["-H", key, "--data-binary", "paid", &records])?;
        let again = curl(&["-H", key, "--data-binary", "paid", &records])?;
        let again: serde_json::Value = serde_json::from_str(&again)?;
        ensure!(again["first_seq"] == 5 && again["duplicate"] == true, "{first} {again}");
        let reused =
            curl(&["-w", "\n%{http_code} %{content_type}", "-H", key, "-d", "other", &records])?;
        ensure!(
            reused.contains("KEY_REUSED")
                && reused.contains("not_appended")
                && reused.contains("application/problem+json"),
            "{reused}"
        );

        let on_all = curl(&["--data-binary", "paid", &format!("{records}?wait=all")])?;
        let on_all: serde_json::Value = serde_json::from_str(&on_all)?;
        ensure!(
            on_all["durable_on"].as_array().is_some_and(|nodes| nodes.len() == 3)
                && on_all["duplicate"] == false,
            "{on_all}"
        );

        let read = curl(&[&format!("{records}?from=1&limit=10")])?;
        let read: serde_json::Value = serde_json::from_str(&read)?;
        let read = &read["records"];
        ensure!(read[1]["value"] == event && read[1]["json"]["event"] == "x", "{read}");
        ensure!(read[2]["json"]["event"] == 1 && read[4]["value"] == "paid", "{read}");
        // The stream never ends by itself. The time limit ends it, and the records up to then are
        // the output.
        let events = Command::new("curl")
            .args(["-sSN", "--max-time", "2", "-H", "Accept: text/event-stream"])
            .arg(format!("{records}?from=1"))
            .output()?;
        let events = String::from_utf8(events.stdout)?;
        ensure!(events.contains("id: 1:0:") && events.contains("id: 4:0:"), "events: {events}");

        for (path, expected) in [
            ("/livez", "ok"),
            ("/readyz", "ok"),
            ("/metrics", "tercet_commit_index"),
            ("/openapi.json", "\"openapi\""),
            ("/v1/status", "\"role\""),
            ("/v1/explain", "in term"),
            ("/v1/tail", "\"next_seq\""),
            ("/", "Tercet"),
        ] {
            let said = curl(&[&format!("{base}{path}")])?;
            ensure!(said.contains(expected), "{path}: {said}");
        }
        let nothing = curl(&["-o", "/dev/null", "-w", "%{http_code}", &format!("{base}/v2/x")])?;
        ensure!(nothing == "404", "nothing: {nothing}");
        Ok(())
    });
}

#[path = "../../../tercet-client/examples/tour.rs"]
#[allow(dead_code, unreachable_pub, reason = "its main connects to the usual ports")]
mod tour;

/// Runs the example from the documentation of the Rust client.
#[test]
#[ignore = "run by cargo xtask test"]
fn the_rust_example_runs() {
    on_three("the_rust_example_runs", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        cluster.run(tour::tour(&cluster.addresses()))?;
        let records = cluster.run(cluster.client().read(1, 10))?;
        ensure!(records.len() == 8, "{records:?}");
        Ok(())
    });
}

const PYTHON: &str = r#"
import sys, grpc
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

channel = grpc.insecure_channel(sys.argv[1])
database = ProtoReflectionDescriptorDatabase(channel)
services = set(database.get_services())
assert {"tercet.v1.Log", "tercet.v1.Cluster", "grpc.health.v1.Health"} <= services, services
pool = DescriptorPool(database)
message = lambda name: GetMessageClass(pool.FindMessageTypeByName("tercet.v1." + name))

def call(service, method, request, answer, value):
    stub = channel.unary_unary(f"/tercet.v1.{service}/{method}",
        request_serializer=message(request).SerializeToString,
        response_deserializer=message(answer).FromString)
    return stub(value, timeout=10)

done = call("Log", "Submit", "SubmitRequest", "SubmitResponse",
            message("SubmitRequest")(records=[b"1", b"\x00\xff"]))
assert (done.first_seq, done.last_seq, len(done.durable_on) >= 2) == (1, 2, True), done
read = channel.unary_stream("/tercet.v1.Log/Read",
    request_serializer=message("ReadRequest").SerializeToString,
    response_deserializer=message("ReadResponse").FromString)
values = [r.value for part in read(message("ReadRequest")(from_seq=1), timeout=10) for r in part.records]
assert values == [b"1", b"\x00\xff"], values
stream = channel.stream_stream("/tercet.v1.Log/SubmitStream",
    request_serializer=message("SubmitRequest").SerializeToString,
    response_deserializer=message("SubmitStreamResponse").FromString)
requests = [message("SubmitRequest")(id=n, records=[str(n).encode()]) for n in range(100)]
requests.append(message("SubmitRequest")(id=100, records=[b"x"], expect_next=1))
answers = {answer.id: answer for answer in stream(iter(requests), timeout=10)}
assert answers.pop(100).error.reason == "CONFLICT"
seqs = [answers[n].done.first_seq for n in range(100)]
assert seqs == list(range(3, 103)), seqs
stream = channel.stream_stream("/tercet.v1.Log/ReadStream",
    request_serializer=message("ReadRequest").SerializeToString,
    response_deserializer=message("ReadResponse").FromString)
requests = (message("ReadRequest")(from_seq=seq, limit=1) for seq in range(102, 2, -1))
values = [[r.value for r in answer.records] for answer in stream(requests, timeout=10)]
assert values == [[str(n).encode()] for n in range(99, -1, -1)], values
for wrong in (message("ReadRequest")(follow=True), message("ReadRequest")(from_seq=1000)):
    try:
        list(stream(iter([wrong]), timeout=10))
        assert False, "a read was accepted"
    except grpc.RpcError as error:
        assert error.code() in (grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.OUT_OF_RANGE), error
try:
    call("Log", "Submit", "SubmitRequest", "SubmitResponse",
         message("SubmitRequest")(records=[b"x"], expect_next=1))
    assert False, "a conflict was accepted"
except grpc.RpcError as error:
    assert error.code() == grpc.StatusCode.ABORTED, error
    details = dict(error.trailing_metadata())
    assert b"CONFLICT" in details["grpc-status-details-bin"], details
for request, reason in [
    (message("SubmitRequest")(records=[b"x" * (16 << 20)]), b"TOO_LARGE"),
    (message("SubmitRequest")(records=[b"x"], wait=7), b"INVALID"),
]:
    try:
        call("Log", "Submit", "SubmitRequest", "SubmitResponse", request)
        assert False, reason
    except grpc.RpcError as error:
        details = dict(error.trailing_metadata())["grpc-status-details-bin"]
        assert reason in details and b"not_appended" in details, details
assert not [name for name in services if "Lab" in pool.FindServiceByName(name).name]
status = call("Cluster", "Status", "StatusRequest", "StatusResponse", message("StatusRequest")())
assert status.next_seq >= 103 or status.role != "leader", status
print("fine", status.version)
"#;

#[test]
#[ignore = "run by cargo xtask test"]
fn python_calls_by_reflection() {
    let python = std::env::var("TERCET_TEST_PYTHON").unwrap_or_else(|_| "python3".to_owned());
    let imports = Command::new(&python)
        .args(["-c", "import grpc, grpc_reflection"])
        .stderr(Stdio::null())
        .status();
    if !imports.is_ok_and(|status| status.success()) {
        let why = format!("{python} lacks grpcio and grpcio-reflection (pip install them)");
        return not_run("python_calls_by_reflection", &why);
    }
    on_three("python_calls_by_reflection", 1, |cluster, _| {
        cluster.start_all()?;
        let leader = cluster.await_leader()?;
        let follower = 1 + leader % cluster.count();
        let output = Command::new(&python)
            .args(["-c", PYTHON, &cluster.address(follower)])
            .output()
            .context("python")?;
        ensure!(
            output.status.success() && output.stdout.starts_with(b"fine"),
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    });
}

/// Checks that other programs can use what `read` and `tail` print, and that `submit` can append it
/// again without a change.
#[test]
#[ignore = "run by cargo xtask test"]
fn values_go_through_pipes() {
    on_three("values_go_through_pipes", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        let nodes = cluster.addresses().join(",");
        let run = |arguments: &[&str], input: &[u8]| {
            let mut command = Command::new(TERCET);
            command.args(arguments).args(["--node", &nodes]);
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
            let mut child = command.spawn()?;
            child.stdin.take().context("a pipe")?.write_all(input)?;
            anyhow::Ok(child.wait_with_output()?)
        };
        let values: [&[u8]; 4] = [br#"{"event": "a\"b\\c"}"#, b"", b"two\nlines", b"\xff\x00\\n"];
        cluster.run(cluster.client().submit(values.map(<[u8]>::to_vec)))?;

        let raw = run(&["read"], b"")?;
        ensure!(raw.stdout == [&values.join(&b'\n')[..], b"\n"].concat(), "{raw:?}");
        let warning = String::from_utf8_lossy(&raw.stderr);
        ensure!(warning.contains("value 3 has a line break"), "{warning}");

        let escaped = run(&["read", "--escaped"], b"")?;
        ensure!(escaped.stdout.iter().filter(|byte| **byte == b'\n').count() == 4, "{escaped:?}");
        let again = run(&["submit", "--escaped", "-"], &escaped.stdout)?;
        ensure!(again.status.success(), "{again:?}");
        let copies = cluster.run(cluster.client().read(5, 10))?;
        ensure!(copies.iter().map(|record| &record.value[..]).eq(values), "{copies:?}");
        let wrong = run(&["submit", "--escaped", "-"], b"C:\\dir\n")?;
        ensure!(wrong.status.code() == Some(2), "{wrong:?}");

        let tail = run(&["tail", "--from", "6", "--escaped"], b"")?;
        ensure!(tail.stdout == b"\ntwo\\nlines\n\\xff\\x00\\\\n\n", "{tail:?}");
        Ok(())
    });
}

/// Checks that `tercet read` returns the whole log, even if the node that it reads from is killed.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_backup_has_every_record() {
    on_three("a_backup_has_every_record", 1, |cluster, _| {
        // This is far more than the pipes and connections between a node and its reader can hold.
        const COUNT: usize = 10_000;
        let value = |seq: usize| format!("{seq:04000}");
        cluster.start_all()?;
        cluster.await_leader()?;
        for first in (1..=COUNT).step_by(500) {
            let values = (first..first + 500).map(value);
            cluster.run(cluster.client().submit(values))?;
        }
        let nodes = cluster.addresses().join(",");
        let start = |arguments: &[&str]| {
            let mut read = Command::new(TERCET);
            read.args(["read", "--node", &nodes]).args(arguments);
            read.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
        };

        // A reader may stop early, like `head -1`.
        let mut head = start(&[])?;
        let mut first = String::new();
        BufReader::new(head.stdout.take().context("a pipe")?).read_line(&mut first)?;
        let ended = head.wait_with_output()?;
        ensure!(first.trim_end() == value(1) && ended.status.success(), "{ended:?}");
        ensure!(ended.stderr.is_empty(), "{}", String::from_utf8_lossy(&ended.stderr));

        let few = start(&["--json", "--from=9999", "--limit=1"])?.wait_with_output()?;
        let few: serde_json::Value = serde_json::from_slice(&few.stdout)?;
        ensure!(few["seq"] == 9999 && few["value"] == value(9999), "{few}");

        let mut backup = start(&[])?;
        let mut lines = BufReader::new(backup.stdout.take().context("a pipe")?).lines();
        ensure!(lines.next().context("a first line")?? == value(1));
        // The client reads from the first node in its list.
        cluster.kill(1)?;
        for (line, seq) in lines.by_ref().zip(2..) {
            ensure!(line? == value(seq), "another line stands in place of {seq}");
            first = value(seq);
        }
        let ended = backup.wait_with_output()?;
        ensure!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
        ensure!(first == value(COUNT), "it ends with {}", first.trim_start_matches('0'));
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_metrics_are_as_documented() {
    on_three("the_metrics_are_as_documented", 1, |cluster, _| {
        cluster.start_all()?;
        let text = crate::metrics(cluster, cluster.await_leader()?)?;
        let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
        let exposed: BTreeSet<String> = types.map(|(name, _)| name.to_owned()).collect();
        let documented: BTreeSet<String> = include_str!("../../../../docs/reference/metrics.md")
            .lines()
            .filter_map(|line| line.strip_prefix("| `")?.split(['`', '{']).next())
            .filter(|name| name.starts_with("tercet_"))
            .map(str::to_owned)
            .collect();
        let differ = &exposed ^ &documented;
        ensure!(differ.is_empty() && !exposed.is_empty(), "docs/reference/metrics.md: {differ:?}");
        Ok(())
    });
}

/// A client that followed the redirect of a transfer to `/v1/records` would append its body.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_redirect_keeps_the_path_and_the_query() {
    const NAME: &str = "a_redirect_keeps_the_path_and_the_query";
    if !has("curl") {
        return not_run(NAME, "curl is not installed");
    }
    on_three(NAME, 1, |cluster, _| {
        cluster.start_all()?;
        let target = "/v1/records?wait=all";
        // An election may come between the two calls.
        let mut answer = String::new();
        for _ in 0..10 {
            let url =
                format!("http://{}{target}", cluster.address(1 + cluster.await_leader()? % 3));
            answer = curl(&["-i", "-H", "Forward: never", "-d", "{}", &url])?;
            if answer.starts_with("HTTP/1.1 307") {
                break;
            }
        }
        let location = answer.lines().find_map(|line| line.strip_prefix("location: //"));
        ensure!(location.is_some_and(|location| location.ends_with(target)), "{answer}");
        Ok(())
    });
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "run by cargo xtask test"]
fn output_that_cannot_be_written_is_an_error() {
    on_three("output_that_cannot_be_written_is_an_error", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        let nodes = cluster.addresses().join(",");
        let error_of = |arguments: &[&str], out: std::fs::File| {
            let mut command = Command::new(TERCET);
            let ended = command.args(arguments).args(["--node", &nodes]).stdout(out).output()?;
            let said = String::from_utf8_lossy(&ended.stderr).into_owned();
            ensure!(
                ended.status.code() == Some(1) && said.contains("standard output"),
                "{ended:?}"
            );
            Ok(said)
        };
        let full = || std::fs::File::create("/dev/full");
        let said = error_of(&["submit", "one"], full()?)?;
        ensure!(said.contains("ok: 1 "), "{said}");
        error_of(&["read"], full()?)?;
        error_of(&["status"], full()?)?;
        let read_only = std::fs::File::open("/dev/null")?;
        error_of(&["read", "--last=1"], read_only)?;
        Ok(())
    });
}
