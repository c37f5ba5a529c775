//! Tokens whose rights are limited to the streams with some prefixes.

use anyhow::{Context as _, ensure};
use serde_json::json;
use tercet_client::v1::streams_client::StreamsClient;
use tercet_client::{Channel, Client, ClusterUrl, Reason, from_status, v1};

use super::secrets::{init, told};
use crate::api::streams_http::Port;
use crate::support::operator::{Running, at, says};
use crate::{await_logged, has, not_run, on_three_with};

#[test]
#[ignore = "run by cargo xtask test"]
fn a_token_holds_only_for_its_prefixes() {
    let name = "a_token_holds_only_for_its_prefixes";
    if !has("curl") {
        return not_run(name, "it needs the command curl");
    }
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    let (file, authority) = (dir.path().join("demo.toml"), dir.path().join("ca.pem"));
    let config = format!("--config={}", file.display());
    on_three_with(name, 1, &[&config], |cluster, _| {
        cluster.start_all()?;
        let follower = cluster.await_leader()? % 3 + 1;
        std::fs::write(&authority, told("ca", &file, &[])?)?;
        let url_of = |arguments: &str| -> anyhow::Result<ClusterUrl> {
            let url = told("token", &file, &Vec::from_iter(arguments.split(' ')))?;
            url.parse().ok().context("tercet token prints a URL")
        };
        let port_of = |arguments: &str| -> anyhow::Result<Port> {
            let header = format!("Authorization: Bearer {}", url_of(arguments)?.token);
            let options =
                vec!["--cacert".into(), authority.display().to_string(), "-H".into(), header];
            Ok(Port { url: format!("https://{}", cluster.address(follower)), options })
        };
        let all = port_of("--name=ops --may=operate")?;
        let shop =
            port_of("--name=shop --may=append,read --prefix=shop. --prefix=cart. --group=*")?;
        let reader = port_of("--name=reader --may=read --prefix=shop. --group=c")?;
        let owner = port_of("--name=owner --may=operate --prefix=shop. --group=*")?;
        says(&format!("token {config} --name=x --may=read --prefix=shop*"), 2, "wildcard")?;

        all.text("POST /v1/streams/pay.in/records", &["-d", "private"], 200)?;
        for stream in ["shop.a", "cart.a"] {
            shop.text(&format!("POST /v1/streams/{stream}/records"), &["-d", "x"], 200)?;
        }
        reader.text("PUT /v1/streams/shop.a/consumers/c?next_seq=2", &[], 200)?;
        for (port, query, streams) in [
            (&shop, "", json!([{"name": "cart.a"}, {"name": "shop.a"}])),
            (&shop, "?after=cart.a&limit=1", json!([{"name": "shop.a"}])),
            (&shop, "?prefix=pay", json!([])),
            (&reader, "?prefix=s", json!([{"name": "shop.a", "consumers": [{"name": "c"}]}])),
        ] {
            port.json(
                &format!("GET /v1/streams{query}"),
                &[],
                200,
                json!({"streams": streams, "more": false}),
            )?;
        }

        let forbidden = json!({"reason": "FORBIDDEN", "outcome": "not_appended"});
        for (port, request) in [
            (&reader, "POST /v1/streams/shop.a/records"),
            (&shop, "DELETE /v1/streams/shop.a/records?keep=0"),
            (&shop, "PATCH /v1/streams/shop.a?retention_records=1"),
            (&owner, "GET /v1/streams/pay.in/records"),
            (&owner, "GET /v1/streams/missing"),
            (&owner, "PUT /v1/streams/pay.in/consumers/c?next_seq=1"),
            (&owner, "GET /v1/records"),
            (&owner, "GET /v1/status"),
            (&owner, "GET /metrics"),
            (&owner, "POST /v1/transfer"),
        ] {
            port.json(request, &[], 403, forbidden.clone())?;
        }
        let append = |stream| json!({"stream": stream, "records": [{"value": "y"}]});
        for (request, stream) in [
            (json!({"appends": [append("shop.a"), append("pay.in")]}), "pay.in"),
            (json!({"appends": [append("default")]}), "default"),
            (
                json!({"appends": [append("shop.a")], "trims": [{"stream": "cart.a", "keep": 0}]}),
                "cart.a",
            ),
        ] {
            shop.json(
                "POST /v1/append",
                &["-d", &request.to_string()],
                403,
                json!({"stream": stream}),
            )?;
        }
        all.json("GET /v1/streams/shop.a", &[], 200, json!({"next_seq": 2}))?;
        let call = "<methodCall><methodName>GetLog</methodName><params/></methodCall>";
        let answer = shop.text("POST /RPC2", &["-H", "content-type: text/xml", "-d", call], 200)?;
        ensure!(answer.contains("FORBIDDEN"), "{answer}");

        let access = url_of("--name=app --may=append,read --prefix=default --group=*")?.access();
        let client =
            cluster.run(async { Client::with_access(cluster.addresses(), Some(&access)) })?;
        ensure!(cluster.run(client.submit(["in a session"]))?.first_seq == 1);
        let refusals = cluster.run(async {
            let channel = Channel::new(&cluster.address(follower), Some(&access), |as_is| as_is);
            let mut client = StreamsClient::new(channel.map_err(anyhow::Error::msg)?);
            let stream = || "pay.in".to_owned();
            let read = v1::ReadRecordsRequest { stream: stream(), ..Default::default() };
            let get = v1::GetStreamRequest { stream: stream(), ..Default::default() };
            anyhow::Ok([client.read_records(read).await.err(), client.get_stream(get).await.err()])
        })?;
        for refusal in refusals {
            let error = from_status(&refusal.context("it is allowed")?);
            ensure!(
                (error.reason, error.stream()) == (Reason::Forbidden, Some("pay.in")),
                "{error}"
            );
        }

        let options = format!("'{}'", reader.options.join("' '"));
        let mut events =
            Running::events(&format!("{}/v1/streams/shop.a/records", reader.url), &options)?;
        events.expect("id: 1")?;
        says(&format!("token revoke reader {config} {}", at(cluster, &[1, 2, 3])), 0, "reader")?;
        events.expect("is revoked")?;
        owner.text("DELETE /v1/streams/shop.a", &[], 200)?;
        await_logged(cluster, follower, "\"owner\" asks to delete the stream shop.a", 1)
    });
}
