//! Named streams on real processes, through curl and the generated gRPC client.

use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use tercet_client::v1::append_many_response::Result as Answer;
use tercet_client::v1::change_stream_request::Change;
use tercet_client::v1::read_records_request::Start;
use tercet_client::v1::streams_client::StreamsClient;
use tercet_client::{Reason, from_status, v1};
use tercet_testkit::Cluster;

use crate::support::operator::Running;
use crate::{PATIENCE, has, metric, not_run, on_three};

/// The client port of a node, for curl.
pub(crate) struct Port {
    /// The scheme and the address.
    pub(crate) url: String,
    pub(crate) options: Vec<String>,
}

impl Port {
    pub(crate) fn of(cluster: &Cluster, id: usize) -> Self {
        Self { url: format!("http://{}", cluster.address(id)), options: Vec::new() }
    }

    /// Sends a request such as `GET /v1/streams`, and returns its answer, which must have this status.
    pub(crate) fn text(
        &self,
        request: &str,
        options: &[&str],
        status: u16,
    ) -> anyhow::Result<String> {
        let (method, path) = request.split_once(' ').context("a method and a path")?;
        let output = Command::new("curl")
            .args(["-sS", "--max-time", "20", "-w", "\n%{http_code}", "-X", method])
            .args(&self.options)
            .args(options)
            .arg(format!("{}{path}", self.url))
            .output()?;
        let said = String::from_utf8_lossy(&output.stdout);
        let body = said.strip_suffix(&format!("\n{status}"));
        Ok(body
            .with_context(|| format!("{request} {options:?}: not {status}: {output:?}"))?
            .to_owned())
    }

    /// Does the same, and checks that the answer has all that `expected` has.
    #[allow(clippy::needless_pass_by_value, reason = "callers write the value in place")]
    pub(crate) fn json(
        &self,
        request: &str,
        options: &[&str],
        status: u16,
        expected: Value,
    ) -> anyhow::Result<Value> {
        let answer = serde_json::from_str(&self.text(request, options, status)?)?;
        ensure!(contains(&answer, &expected), "{request} {options:?}: {answer}, not {expected}");
        Ok(answer)
    }
}

fn contains(found: &Value, expected: &Value) -> bool {
    match (found, expected) {
        (Value::Object(found), Value::Object(expected)) => expected
            .iter()
            .all(|(name, expected)| found.get(name).is_some_and(|found| contains(found, expected))),
        (Value::Array(found), Value::Array(expected)) => {
            found.len() == expected.len() && found.iter().zip(expected).all(|(a, b)| contains(a, b))
        }
        _ => found == expected,
    }
}

/// Runs a test on three nodes. It gets the leader and a follower.
pub(crate) fn with_curl(
    name: &str,
    body: impl FnOnce(&mut Cluster, usize, usize) -> anyhow::Result<()>,
) {
    if !has("curl") {
        return not_run(name, "it needs the command curl");
    }
    on_three(name, 1, |cluster, _| {
        cluster.start_all()?;
        let leader = cluster.await_leader()?;
        cluster.await_healed()?;
        body(cluster, leader, leader % 3 + 1)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_stream_behaves_as_the_log_does_over_http() {
    with_curl("a_stream_behaves_as_the_log_does_over_http", |cluster, leader, follower| {
        let port = Port::of(cluster, follower);
        let (get, post) = ("GET /v1/streams/a/records", "POST /v1/streams/a/records");
        port.json(get, &[], 404, json!({"reason": "NOT_FOUND", "stream": "a"}))?;
        port.json("POST /v1/records", &["-d", "old"], 200, json!({"first_seq": 1}))?;
        let keyed = ["-d", "x\ny\nz", "-H", "Idempotency-Key: k", "-H", "Expect-Next: 1"];
        for duplicate in [false, true] {
            let done = json!({"first_seq": 1, "last_seq": 3, "duplicate": duplicate, "durable_on": [1, 2, 3]});
            port.json(&format!("{post}?lines&record_key=k1&wait=all"), &keyed, 200, done)?;
        }
        port.json("POST /v1/streams/b/records", &keyed, 422, json!({"reason": "KEY_REUSED"}))?;
        let conflict = json!({"reason": "CONFLICT", "next_seq": 4, "stream": "a"});
        port.json(post, &["-d", "x", "-H", "Expect-Next: 1"], 412, conflict)?;
        let redirected = ["-L", "-d", "w", "-H", "Forward: never"];
        port.text(post, &redirected[1..], 307)?;
        port.json(&format!("{post}?record_key=k2"), &redirected, 200, json!({"first_seq": 4}))?;

        let records = json!([{"seq": 3, "value": "z", "key": "k1"}, {"seq": 4, "key": "k2"}]);
        let page = json!({"records": records, "first_seq": 1, "next_seq": 5, "end_seq": 5});
        let id = port.json(&format!("{get}?last=2"), &[], 200, page)?["stream_id"].clone();
        port.json(&format!("{get}?limit=1"), &[], 200, json!({"next_seq": 2, "end_seq": 5}))?;
        port.json(
            &format!("{get}?since=2000-01-01T00:00+01:00&limit=0"),
            &[],
            200,
            json!({"next_seq": 1}),
        )?;
        port.json(
            &format!("{get}?since=9000-01-01T00:00Z"),
            &[],
            200,
            json!({"next_seq": 5, "records": []}),
        )?;
        port.json(&format!("{get}?from=6"), &[], 416, json!({"next_seq": 5, "stream": "a"}))?;
        ensure!(port.text(get, &["-H", "Accept: text/plain"], 200)? == "x\ny\nz\nw\n");
        for bad in [
            "GET /v1/streams/a/records?from=1&last=1",
            "GET /v1/streams/a/records?since=soon",
            "GET /v1/streams/a/records?lats=1",
            "POST /v1/streams/a/records?record_key=%E9",
            "GET /v1/streams/a:00/records",
            "GET /v1/records?last=1",
            "PUT /v1/streams/a?retention_records=0",
            "PUT /v1/streams/a/consumers/c",
            "PATCH /v1/streams/a",
            "DELETE /v1/streams/default",
        ] {
            port.json(bad, &[], 400, json!({"reason": "INVALID", "outcome": "not_appended"}))?;
        }
        let old = port.text("GET /v1/records", &[], 200)?;
        ensure!(old == r#"{"next_seq":2,"records":[{"seq":1,"value":"old"}]}"#, "{old}");
        let default = json!({"stream_id": 0, "records": [{"value": "old"}]});
        port.json("GET /v1/streams/default/records?last=5", &[], 200, default)?;

        let url = format!("{}/v1/streams/a/records", port.url);
        let mut waiting = Running::start(&format!("curl -sS -w '\\n' '{url}?from=5&wait=20'"))?;
        let mut events = Running::events(&format!("{url}?last=0"), "")?;
        events.expect("id: 4")?;
        Port::of(cluster, leader).text(post, &["-d", "live"], 200)?;
        waiting.expect(r#""records":[{"seq":5,"value":"live","time_ms":"#)?;
        events.expect(r#"data: {"seq":5,"value":"live","time_ms":"#)?;
        ensure!(!events.said.contains(r#""seq":4"#), "{}", events.said);

        port.json("DELETE /v1/streams/a/records?before=3", &[], 200, json!({"first_seq": 3}))?;
        port.json(&format!("{get}?from=2"), &[], 410, json!({"first_seq": 3, "stream": "a"}))?;
        let follow = ["-H", "Accept: text/event-stream"];
        port.text(&format!("{get}?from=2"), &follow, 410)?;
        port.json("DELETE /v1/streams/a", &[], 200, json!({"stream_id": id}))?;
        events.expect("NOT_FOUND")?;
        port.text(get, &follow, 404)?;
        port.json(post, &["-d", "anew"], 200, json!({"first_seq": 1}))?;
        for (request, options) in [(get, &[][..]), (get, &follow), (post, &["-d", "x"])] {
            port.json(
                &format!("{request}?stream_id={id}"),
                options,
                409,
                json!({"reason": "RECREATED"}),
            )?;
        }

        let mut events = Running::events(&url, "")?;
        events.expect("anew")?;
        cluster.stop(follower)?;
        events.expect("shutting down")
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn streams_and_positions_are_managed_over_http() {
    with_curl("streams_and_positions_are_managed_over_http", |cluster, leader, follower| {
        let port = Port::of(cluster, follower);
        let create = "PUT /v1/streams/in?retention_age=1h&retention_records=100";
        let created = port.json(create, &[], 200, json!({}))?;
        port.json(create, &[], 200, created)?;
        port.json("PUT /v1/streams/in", &[], 409, json!({"reason": "EXISTS"}))?;
        port.text("PATCH /v1/streams/in?retention_age=none&retention_size=1MiB", &[], 200)?;
        let limits = json!({"retention": {"age_ms": null, "bytes": 1 << 20, "records": 100}});
        port.json("GET /v1/streams/in", &[], 200, limits)?;
        port.text("POST /v1/streams/in/records?lines", &["-d", "1\n2\n3"], 200)?;

        let position = "/v1/streams/in/consumers/c";
        port.json(&format!("GET {position}"), &[], 404, json!({"consumer": "c"}))?;
        port.json(&format!("PUT {position}?next_seq=5"), &[], 416, json!({"next_seq": 4}))?;
        port.text(&format!("PUT {position}?next_seq=1&expect_seq=0&note=n"), &[], 200)?;
        let full = json!({"value": null, "key": {"base64": "/w=="}, "time_ms": 5, "headers": [{"name": "h", "value": ""}]});
        let request = json!({
            "appends": [
                {"stream": "out", "records": [full, {"json": {"n": 1}}]},
                {"stream": "default", "records": [{"value": null}]},
            ],
            "positions": [{"stream": "in", "consumer": "c", "next_seq": 2, "expect_seq": 1}],
            "trims": [{"stream": "in", "keep": 2}],
        });
        let done = json!({
            "appends": [{"stream": "out", "first_seq": 1, "last_seq": 2}, {"stream": "default", "last_seq": 1}],
            "trims": [{"stream": "in", "first_seq": 2}],
        });
        let keyed = ["-d", &request.to_string(), "-H", "Idempotency-Key: once"];
        for _ in 0..2 {
            port.json("POST /v1/append", &keyed, 200, done.clone())?;
        }
        let moved = json!({"reason": "CONFLICT", "stream": "in", "consumer": "c", "next_seq": 2});
        port.json("POST /v1/append", &keyed[..2], 412, moved)?;
        port.json(
            "GET /v1/streams/out/records",
            &[],
            200,
            json!({"records": [full, {"json": {"n": 1}}]}),
        )?;
        port.json("GET /v1/records", &[], 200, json!({"records": [{"value": ""}]}))?;
        port.json(&format!("GET {position}"), &[], 200, json!({"next_seq": 2, "lag": 2}))?;

        for (query, names, more) in [
            ("", &["default", "in", "out"][..], false),
            ("?limit=2", &["default", "in"], true),
            ("?limit=1&after=in", &["out"], false),
            ("?prefix=i&after=default", &["in"], false),
            ("?prefix=i&after=j", &[], false),
        ] {
            let streams: Vec<Value> = names.iter().map(|name| json!({"name": name})).collect();
            port.json(
                &format!("GET /v1/streams{query}"),
                &[],
                200,
                json!({"streams": streams, "more": more}),
            )?;
        }
        for (id, name, value) in [
            (follower, "tercet_streams", 3.0),
            (follower, r#"tercet_stream_first_seq{stream="in"}"#, 2.0),
            (follower, r#"tercet_consumer_lag{stream="in",consumer="c"}"#, 2.0),
            (leader, "tercet_records_total", 6.0),
        ] {
            let found = metric(cluster, id, name)?;
            ensure!((found - value).abs() < 0.5, "{name} is {found}");
        }
        port.text(&format!("DELETE {position}?expect_seq=1"), &[], 412)?;
        port.text(&format!("DELETE {position}"), &[], 200)?;
        port.json("GET /v1/streams/in", &[], 200, json!({"consumers": []})).map(drop)
    });
}

fn append_of(stream: &str, id: u64, value: Vec<u8>) -> v1::AppendRequest {
    let records = vec![v1::NewRecord { value: Some(value.into()), ..Default::default() }];
    let append = v1::StreamAppend { stream: stream.to_owned(), records, ..Default::default() };
    v1::AppendRequest { appends: vec![append], id, ..Default::default() }
}

fn read_of(stream: &str, start: Option<Start>, follow: bool) -> v1::ReadRecordsRequest {
    v1::ReadRecordsRequest { stream: stream.to_owned(), start, follow, ..Default::default() }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn streams_work_with_the_generated_grpc_client() {
    const COUNT: u64 = 30;
    let name = "streams_work_with_the_generated_grpc_client";
    on_three(name, 1, |cluster, _| {
        cluster.start_all()?;
        let url = format!("http://{}", cluster.address(cluster.await_leader()? % 3 + 1));
        let test = async {
            let channel = tonic::transport::Endpoint::try_from(url)?.connect().await?;
            let mut client = StreamsClient::new(channel);
            let (requests, sent) = tokio::sync::mpsc::channel(1);
            let sent = tokio_stream::wrappers::ReceiverStream::new(sent);
            let mut answers = client.append_many(sent).await?.into_inner();
            // The refused ones exceed `limits.inflight`, which must count the messages one by one.
            for id in [0; 70].into_iter().chain(1..=COUNT) {
                let (stream, bytes) = if id == 0 { ("no/name", 1 << 20) } else { ("big", 100_000) };
                requests.send(append_of(stream, id, vec![b'x'; bytes])).await?;
                let answer = answers.message().await?.context("an answer")?;
                let is_right = match &answer.result {
                    Some(Answer::Done(done)) => done.appends[0].first_seq == id,
                    Some(Answer::Error(error)) => id == 0 && error.stream() == "no/name",
                    None => false,
                };
                ensure!(answer.id == id && is_right, "{answer:?}");
            }

            let mut pages = client.read_records(read_of("big", None, false)).await?.into_inner();
            client.append(append_of("big", 0, b"later".to_vec())).await?;
            let mut seqs = Vec::new();
            while let Some(page) = pages.message().await? {
                seqs.extend(page.records.iter().map(|record| record.seq));
            }
            ensure!(seqs.into_iter().eq(1..=COUNT), "a read ends where its stream ended");
            for (request, reason) in [
                (read_of("big", Some(Start::FromSeq(COUNT + 3)), false), Reason::Future),
                (read_of("none", None, true), Reason::NotFound),
            ] {
                let error = from_status(
                    &client.read_records(request.clone()).await.err().context("no error")?,
                );
                ensure!(
                    (error.reason, error.stream()) == (reason, Some(&request.stream)),
                    "{error}"
                );
            }

            for (stream, end) in [("", 1), ("big", COUNT + 2)] {
                let request = read_of(stream, Some(Start::Last(0)), true);
                pages = client.read_records(request).await?.into_inner();
                let first = pages.message().await?.context("a first message")?;
                ensure!(first.records.is_empty() && first.resume_seq == end, "{first:?}");
                client.append(append_of("other", 0, b"other".to_vec())).await?;
                client.append(append_of(stream, 0, b"live".to_vec())).await?;
                let next = pages.message().await?.context("a record")?;
                ensure!(
                    next.records[0].value() == b"live" && next.resume_seq == end + 1,
                    "{next:?}"
                );
            }
            let (stream, change) = ("big".to_owned(), Some(Change::Delete(true)));
            client
                .change_stream(v1::ChangeStreamRequest { stream, change, ..Default::default() })
                .await?;
            let error = from_status(&pages.message().await.err().context("no error")?);
            ensure!(error.reason == Reason::NotFound, "{error}");
            let listed = client.list_streams(v1::ListStreamsRequest::default()).await?.into_inner();
            ensure!(listed.streams.iter().map(|stream| &stream.name).eq(["default", "other"]));
            let default = client.get_stream(v1::GetStreamRequest::default()).await?.into_inner();
            ensure!((default.id, default.next_seq) == (0, 2), "{default:?}");
            Ok(())
        };
        cluster.run(async { tokio::time::timeout(3 * PATIENCE, test).await })?
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_least_size_of_a_stream_holds_one_append() {
    with_curl("the_least_size_of_a_stream_holds_one_append", |cluster, _, follower| {
        let port = Port::of(cluster, follower);
        port.text("PUT /v1/streams/a?retention_size=312B", &[], 400)?;
        port.text("PUT /v1/streams/a?retention_size=313B", &[], 200)?;
        let append = r#"{"appends":[{"stream":"a","records":[{"value":null}]}]}"#;
        port.text("POST /v1/append", &["-d", append], 200)?;
        port.text("PATCH /v1/streams/a?retention_size=100B", &[], 400)?;
        let kept = json!({"bytes": 313, "retention": {"bytes": 313}});
        port.json("GET /v1/streams/a", &[], 200, kept)?;
        port.text("PATCH /v1/streams/a?retention_size=None", &[], 200).map(drop)
    });
}
