//! The questions of docs/operate/on-call.md, beyond what that page runs: their refusals, rights and faults.

use anyhow::{Context as _, ensure};
use serde_json::json;
use tercet_client::ClusterUrl;
use tercet_client::v1::NewRecord;

use crate::api::foreign::{expect, expect_of};
use crate::api::streams_http::Port;
use crate::security::secrets::{init, told};
use crate::support::operator::{at, says, soon};
use crate::{await_logged_anywhere, has, metric, not_run, on_three, on_three_with};

#[test]
#[ignore = "run by cargo xtask test"]
fn commands_take_the_offsets_that_they_print() {
    on_three("commands_take_the_offsets_that_they_print", 1, |cluster, _| {
        let fill = "tercet stream create t --partitions 3 && tercet submit --stream t:1 a b c d && \
                    tercet submit --stream t:2 e && tercet group reset g first --topic t";
        let skip = "tercet group skip g --topic t --partition 1";
        let cases = [
            (fill, "[...]"),
            (
                "tercet group skip g",
                "error: 2 partitions have unread[..]\n  tercet group skip g --topic t [...]\n[exit 1]",
            ),
            (
                &format!("{skip} --offset 0 --dry-run 2>/dev/null"),
                "g would skip offset 0 in partition 1 of t\n",
            ),
            (
                &format!("{skip} --offset 0 2>/dev/null"),
                "g has skipped offset 0 in partition 1 of t\n",
            ),
            (
                &format!("{skip} --offset 0 2>/dev/null"),
                "g was already past offset 0 in partition 1 of t\n",
            ),
            (
                &format!("{skip} --offset 3"),
                "error: [..]next record is at offset 1 [..]not at offset 3[..]\n[exit 1]",
            ),
            (
                "tercet group skip g --partition 2 2>/dev/null",
                "g has skipped offset 0 in partition 2 of t\n",
            ),
            (
                "tercet group skip g --partition 2",
                "error: g has no offset with unread records there[..]\n[exit 1]",
            ),
            (
                "tercet group skip g --topic t --partition 2 --offset 1",
                "error: [..]no record to skip[..]\n[exit 1]",
            ),
            (
                "tercet group skip g --topic t --partition 3 --offset 0",
                "error: [..]no partition 3[..]\n[exit 1]",
            ),
            ("tercet read t --consumer g --partition 1 --limit 1", "b\n"),
            (
                "tercet group reset g --topic t --partition 1 --offset 5",
                "error: [..]ends at offset 4[..]\n[exit 1]",
            ),
            (
                "tercet group reset g --topic t --partition 1 --offset 3 2>/dev/null | tr -s ' '",
                "topic [..]\nt 1 2 3\n",
            ),
            (
                "tercet consumer set g 4 --stream t:1",
                "note: nothing has moved[..]\ng goes on with record 4 of t:1\n",
            ),
            ("tercet consumer set g --offset 2 --stream t:1", "g goes on at offset 2 of t:1\n"),
            ("tercet read t --consumer g", "c\nd\n"),
            ("tercet read t --offset 1", "error: t has 3 partitions[..]\n[exit 2]"),
            ("tercet read --partition 1", "error: --partition needs[..]\n[exit 2]"),
            ("tercet tail --stream t:1 --offset 3", "d\n"),
            ("tercet trim --stream t:1 --before-offset 2", "t:1 begins at offset 2\n"),
            (
                "tercet read t --partition 1 --offset 1",
                "error: there is no offset 1: partition 1 begins at 2\n[exit 1]",
            ),
            (
                "tercet read t --partition 1 --offset 2 --value-as hex --key-as text",
                "(null)\t63\n(null)\t64\n",
            ),
            // The record that was looked at is gone, and the next one must not be skipped for it.
            ("tercet consumer set late 1 --stream t:1 2>/dev/null", "late goes on[..]\n"),
            (
                "tercet group skip late --offset 0",
                "error: [..]next record is at offset 2[..]\n[exit 1]",
            ),
            (
                "tercet group skip late 2>/dev/null",
                "late has skipped offset 2 in partition 1 of t\n",
            ),
            (
                "tercet group skip typo --topic t --partition 1 --offset 2",
                "error: there is no group[..]\n[exit 1]",
            ),
            ("tercet stream set t --retention-records 9 --retention-age none", "[..]\n"),
            ("tercet get t nobody", "error: t has no record with the key \"nobody\"\n[exit 1]"),
            ("tercet submit --stream t:2 --record-key k --tombstone", "ok[..]\n"),
            (
                "tercet get t k",
                "error: the key \"k\" was deleted [..] offset 1 of partition 2\n[exit 1]",
            ),
            (
                "tercet submit --stream t:1 --header by=card v > /dev/null && tercet search t card 2>&1 > /dev/null",
                "note: the text may be in a header[..]\n",
            ),
            ("tercet get t:1 k", "error: partition 1 of t has no record[..]\n[exit 1]"),
            ("tercet group delete g 2>/dev/null && tercet stream delete t", "g\n[..]deleted[..]\n"),
        ];
        expect_of(cluster, &cases)?;
        for what in [
            "change the offsets of the group \"g\", move \"g\" to record 2 (offset 1) of the stream t:1",
            "move \"g\" to record 3 (offset 2) of the stream t:1",
            "delete the records before 3 in the stream t:1",
            "delete the group \"g\"",
            "change the limits of the stream t (age_ms=none records=9)",
            "delete the stream t",
        ] {
            await_logged_anywhere(cluster, &format!("a client asks to {what}"))?;
        }
        await_logged_anywhere(cluster, "127.0.0.1 over grpc as \"tercet ")?;
        let logs: String = (1..=3).map(|id| cluster.log(id)).collect();
        ensure!(!logs.contains("to record 5 (offset"), "the commit of a reader is logged: {logs}");
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_age_of_a_lag_is_the_logs_own_on_each_node() {
    let name = "the_age_of_a_lag_is_the_logs_own_on_each_node";
    if !has("curl") {
        return not_run(name, "it needs the command curl");
    }
    on_three(name, 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let (client, all) = (cluster.client().clone(), at(cluster, &[1, 2, 3]));
        let (quiet, busy) = (client.stream("web.quiet"), client.stream("web.Busy"));
        // The writer's time must not count.
        cluster.run(quiet.append([NewRecord::new("poison").with_time_ms(1)]))?;
        cluster.run(quiet.set_position("stuck", 1))?;
        cluster.run(quiet.set_position("done", 2))?;
        soon(|| {
            ensure!(metric(cluster, 1, "tercet_consumer_lag_age_max_seconds")? >= 1.0);
            Ok(())
        })?;
        cluster.run(busy.append(["a", "b", "c"]))?;
        cluster.run(busy.set_position("behind", 1))?;
        let leader = cluster.await_leader()?;
        cluster.kill(leader)?;
        for id in (1..=3).filter(|id| *id != leader) {
            let port = Port { url: format!("http://{}", cluster.address(id)), options: Vec::new() };
            let list = |query: &str, kind: &str, names: &[&str], more: bool| {
                let rows = Vec::from_iter(names.iter().map(|name| json!({"name": name})));
                port.json(
                    &format!("GET /v1/{kind}?{query}"),
                    &[],
                    200,
                    json!({kind: rows, "more": more}),
                )
            };
            let by_age = soon(|| list("sort=age", "groups", &["stuck", "behind", "done"], false))?;
            let ages = [0, 1, 2].map(|at| by_age["groups"][at]["lag_age_ms"].as_u64());
            ensure!(
                ages[0] < Some(3_600_000) && ages[1] < ages[0] && ages[2].is_none(),
                "{ages:?}"
            );
            list("sort=lag&limit=1", "groups", &["behind"], true)?;
            list("sort=lag&skip=1", "groups", &["stuck", "done"], false)?;
            list("contains=N", "groups", &["behind", "done"], false)?;
            list("sort=records&limit=2", "topics", &["web.Busy", "web.quiet"], true)?;
            list("sort=bytes&skip=2", "topics", &["default"], false)?;
            list("contains=busy", "topics", &["web.Busy"], false)?;
            port.text("GET /v1/topics?sort=bytes&after=a", &[], 400)?;
        }
        says(&format!("status {all}"), 0, "3 topics hold 4 records")?;
        says(&format!("clients {all}"), 0, &format!("{} are missing", cluster.address(leader)))?;
        let first_words = "| tail -n +2 | cut -d ' ' -f 1";
        let cases = [
            (&*format!("tercet groups --sort age {first_words}"), "stuck\nbehind\ndone\n"),
            (
                &format!("tercet topics --sort records --contains WEB {first_words}"),
                "web.Busy\nweb.quiet\n",
            ),
        ];
        expect(cluster.dir(), &cluster.addresses(), &cases)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_token_sees_the_clients_and_the_records_of_its_own_topics() {
    let name = "a_token_sees_the_clients_and_the_records_of_its_own_topics";
    if !has("curl") {
        return not_run(name, "it needs the command curl");
    }
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    let (file, authority) = (dir.path().join("demo.toml"), dir.path().join("ca.pem"));
    on_three_with(name, 1, &[&format!("--config={}", file.display())], |cluster, _| {
        cluster.start_all()?;
        let follower = cluster.await_leader()? % 3 + 1;
        std::fs::write(&authority, told("ca", &file, &[])?)?;
        let port_of = |arguments: &str| -> anyhow::Result<Port> {
            let url = told("token", &file, &Vec::from_iter(arguments.split(' ')))?;
            let url: ClusterUrl = url.parse().ok().context("tercet token prints a URL")?;
            let (ca, header) =
                (authority.display().to_string(), format!("Authorization: Bearer {}", url.token));
            let options = ["--cacert", &ca, "-H", &header, "-A", "till"].map(String::from).into();
            Ok(Port { url: format!("https://{}", cluster.address(follower)), options })
        };
        let all = port_of("--name=ops --may=operate")?;
        let reader = port_of("--name=reader --may=read --prefix=shop.")?;
        let writer = port_of("--name=writer --may=append")?;
        let till = port_of("--name=till --may=append --prefix=shop.")?;
        writer.text("POST /v1/streams/pay/records", &["-d", "private"], 200)?;
        writer.text("POST /v1/streams/shop.a/records?record_key=k", &["-d", "sold"], 200)?;
        reader.text("GET /v1/streams/shop.a/records", &[], 200)?;
        let rows = json!([
            {"name": "writer", "topic": "shop.a", "written_bytes": 5, "read_bytes": 0, "host": "127.0.0.1"},
            {"name": "reader", "topic": "shop.a", "read_bytes": 5, "client_id": "till", "protocol": "http"},
        ]);
        reader.json("GET /v1/clients", &[], 200, json!({"node": follower, "clients": rows}))?;
        all.json(
            "GET /v1/clients?topic=pay",
            &[],
            200,
            json!({"clients": [{"written_bytes": 7}]}),
        )?;
        let found =
            json!({"matches": [{"partition": 0, "record": {"value": "sold"}}], "finished": true});
        reader.json("GET /v1/topics/shop.a/search?key_base64=aw==", &[], 200, found)?;
        for (port, request, status) in [
            (&writer, "GET /v1/clients", 403),
            (&reader, "POST /v1/topics/shop.new/partitions", 403),
            (&till, "POST /v1/topics/new/partitions", 403),
            (&till, "POST /v1/topics/shop.new/partitions", 200),
            (&reader, "GET /v1/clients?topic=pay", 403),
            (&reader, "GET /v1/topics/pay/search?text=p", 403),
            (&reader, "GET /v1/topics/shop.b/search?text=p", 404),
            (&reader, "GET /v1/topics/shop.a/search?text=p&partition=1", 404),
            (&reader, "GET /v1/topics/shop.a/search?text=", 400),
            (&reader, "GET /v1/topics/shop.a/search?text=p&key=k", 400),
            (&reader, "GET /v1/topics/shop.a/search?text=p&before=3", 400),
            (&reader, "GET /v1/topics/shop.a/search?text=p&cursor=x", 400),
            (&reader, "POST /v1/groups/g/reset?topic=shop.a&partition=0&skip=1", 403),
            (&all, "POST /v1/groups/g/reset?topic=shop.a&partition=0&to=end", 400),
            (&all, "POST /v1/groups/g/reset?topic=shop.a&partition=0&skip=1", 404),
            (&all, "POST /v1/groups/g/reset?topic=shop.a&partition=0&next_seq=1", 200),
            (&all, "POST /v1/groups/g/reset?topic=shop.a&partition=0&skip=1&stream_id=99", 409),
            (&all, "POST /v1/groups/g/reset?topic=shop.a&partition=0&skip=1", 200),
        ] {
            port.text(request, &[], status)?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn kafkas_producers_and_consumers_are_among_the_clients() {
    let name = "kafkas_producers_and_consumers_are_among_the_clients";
    if !has("kcat") {
        return not_run(name, "it needs the command kcat");
    }
    on_three(name, 1, |cluster, _| {
        let kcat = format!("kcat -b {} -t t -q", cluster.enable_kafka()?.join(","));
        let clients = "tercet clients --topic t --json | jq -c '.clients[] | [.client_id, .protocol, .written_bytes > 0, .read_bytes > 0]'";
        let cases = [
            ("tercet stream create t --partitions 4", "[...]"),
            (&*format!("echo 4711:paid | {kcat} -P -K : -X client.id=shop"), ""),
            (&format!("{kcat} -C -e -X client.id=billing"), "paid\n"),
            ("tercet get t 4711", "paid\n"),
            (clients, "[\"shop\",\"kafka\",true,false]\n[\"billing\",\"kafka\",false,true]\n"),
        ];
        expect_of(cluster, &cases)
    });
}
