//! Topics and groups: on the command line, over HTTP, and in the Rust client.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::json;
use tercet_client::v1::reset_group_request::To;
use tercet_client::v1::{self, NewRecord};
use tercet_client::{Client, ClusterUrl, Reason, Start, StreamSettings};

use super::foreign::{appended, expect, expect_of};
use super::streams_http::Port;
use super::streams_rust::{records, refused, with_client};
use crate::security::secrets::{init, told};
use crate::support::operator::{Running, at, says, soon};
use crate::{TERCET, has, not_run, on_three, on_three_with};

/// Creates a topic of three partitions. Value N has the time N seconds, and is in partition N mod 3.
async fn fill(client: &Client, topic: &str, count: u64) -> anyhow::Result<()> {
    let mut settings = StreamSettings::default();
    settings.partitions = Some(3);
    client.stream(topic).create_with(settings).await?;
    for number in 1..=count {
        let suffix = [":0", ":1", ":2"][usize::try_from(number % 3)?];
        let record = NewRecord::new(number.to_string()).with_time_ms(1000 * number);
        let partition = client.stream(format!("{topic}{suffix}"));
        client.atomic().exact_units().append(&partition, [record]).send().await?;
    }
    Ok(())
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_topic_is_one_thing_on_the_command_line() {
    on_three("a_topic_is_one_thing_on_the_command_line", 1, |cluster, _| {
        let create = "tercet stream create t --partitions 3";
        let created = "the stream t exists (partitions: 3, retention: no limit)\n";
        expect_of(cluster, &[(create, created), (create, created)])?;
        cluster.run(fill(cluster.client(), "t", 6))?;
        let last = r#"{"seq":2,"partition":0,"offset":1,"time_ms":6000,[..]"value":"6"}"#;
        let header = "topic partition old offset new offset";
        let cases = [
            (
                "tercet stream create t --partitions 2",
                "error: [..](EXISTS, not appended)\n[exit 1]",
            ),
            ("tercet topics | tr -s ' '", "topic [..]\ndefault 1 0 [..]\nt 3 6 [..]\n"),
            ("tercet read t", "1\n2\n3\n4\n5\n6\n"),
            ("tercet read --topic t --since 1970-01-01T00:00:04Z --limit 2", "4\n5\n"),
            ("tercet read t --last 4 --limit 2", "3\n4\n"),
            ("tercet tail t -n 1 --json", &format!("{last}\n")),
            ("tercet read t:1", "error: t:1 is one partition[..]\n[exit 2]"),
            ("tercet read t --consumer c --limit 4", "1\n2\n3\n4\n"),
            ("tercet read --stream t:0", "3\n6\n"),
            ("tercet read --stream t:1", "1\n4\n"),
            ("tercet groups | tr -s ' '", "group [..]\nc - - 2 [..] t\n"),
            (
                "tercet group reset c end --dry-run | tr -s ' '",
                "[...]would reset c in 3 partitions\n[...]",
            ),
            ("tercet read t --consumer c", "5\n6\n"),
            (
                "tercet group reset c 1970-01-01T00:00:05Z 2>/dev/null | tr -s ' '",
                &format!("{header}\nt 0 2 1\nt 1 2 2\nt 2 2 1\n"),
            ),
            ("tercet read t --consumer c", "5\n6\n"),
            ("tercet group reset typo first", "error: [..](NOT_FOUND, not appended)\n[exit 1]"),
            ("tercet group delete --idle 1h", "deleted 0 groups\n"),
            (
                "tercet group delete --idle 0s",
                "note: this leaves 1 idle consumer [..]\ndeleted 0 groups\n",
            ),
            (
                "tercet group delete typo c",
                "note: the groups from c on were not tried\nerror: typo [..]\n[exit 1]",
            ),
            ("tercet group delete c", "c\ndeleted 1 group\n"),
            ("tercet read --stream t:1 --consumer p", "1\n4\n"),
            ("tercet groups | tr -s ' '", "group [..]\np - - 0 (in 1 of 3 partitions) [..]\n"),
            ("tercet group reset p first >/dev/null", "reset p [..]\nnote: [..]restart it[..]\n"),
            ("tercet group delete p 2>/dev/null", "p\n"),
            ("tercet topics list", "error: there is no topic list: `tercet topics`[..]\n[exit 1]"),
            ("tercet groups --json", "{\"groups\":[]}\n"),
            ("tercet submit t x", "error: [..]write --stream t to append to that[..]\n[exit 2]"),
            ("tercet submit --stream default t x", &appended("1 to 2")),
            ("tercet submit --stream t:2 x", &appended(3)),
        ];
        expect(cluster.dir(), &cluster.addresses(), &cases)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_followed_topic_outlives_the_leader_and_gets_new_partitions() {
    on_three("a_followed_topic_outlives_the_leader_and_gets_new_partitions", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        cluster.run(fill(cluster.client(), "t", 3))?;
        let all = at(cluster, &[1, 2, 3]);
        let mut tail = Running::start(&format!("{TERCET} tail -f t --consumer=c {all}"))?;
        tail.expect("3")?;
        cluster.kill(cluster.await_leader()?)?;
        says(&format!("stream set t --partitions=4 {all}"), 0, "partitions: 4")?;
        for (stream, value) in [("t:3", "new"), ("t:1", "old")] {
            says(&format!("submit --stream={stream} {value} {all}"), 0, "ok")?;
            tail.expect(value)?;
        }
        ensure!(tail.said == "1\n2\n3\nnew\nold\n", "{}", tail.said);
        soon(|| {
            let group = cluster.run(cluster.client().group("c"))?;
            ensure!(group.offsets.iter().map(|it| it.lag).eq([Some(0); 4]), "{group:?}");
            Ok(())
        })
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_followed_stream_gets_new_partitions() {
    on_three("a_followed_stream_gets_new_partitions", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let all = at(cluster, &[1, 2, 3]);
        says(&format!("submit --stream=t first {all}"), 0, "ok")?;
        let mut tail = Running::start(&format!("{TERCET} tail -f --stream=t {all}"))?;
        tail.expect("first")?;
        says(&format!("stream set t --partitions=3 {all}"), 0, "partitions: 3")?;
        for (stream, value) in [("t:2", "new"), ("t:0", "old")] {
            says(&format!("submit --stream={stream} {value} {all}"), 0, "ok")?;
            tail.expect(value)?;
        }
        ensure!(tail.said == "first\nnew\nold\n", "{}", tail.said);
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn each_node_shows_the_members_of_a_group_and_moves_it_only_without_them() {
    let name = "each_node_shows_the_members_of_a_group_and_moves_it_only_without_them";
    if !has("kcat") {
        return not_run(name, "it needs the command kcat");
    }
    on_three(name, 1, |cluster, _| {
        let brokers = cluster.enable_kafka()?.join(",");
        cluster.start_all()?;
        cluster.await_healed()?;
        cluster.run(fill(cluster.client(), "t", 6))?;
        let member =
            format!("kcat -b {brokers} -u -q -G g -X auto.offset.reset=earliest -f 'got %s\\n' t");
        let mut first = Running::start(&member)?;
        (0..6).try_for_each(|_| first.expect("got "))?;
        for id in 1..=3 {
            let node = at(cluster, &[id]);
            let shown = says(&format!("groups g --json {node}"), 0, r#""state":"Stable""#)?;
            ensure!(shown.contains(r#""streams":["t","t:1","t:2"]"#), "{shown}");
            says(&format!("group reset g first {node}"), 1, "the group has members")?;
            says(&format!("group delete g {node}"), 1, "the group has members")?;
            says(&format!("consumer set g first --stream=t:0 {node}"), 1, "--force")?;
        }
        says(
            &format!("consumer set g first --stream=t:0 --force {}", at(cluster, &[1])),
            0,
            "goes on",
        )?;
        drop(first);
        let follower = at(cluster, &[cluster.await_leader()? % 3 + 1]);
        soon(|| {
            says(&format!("group reset g 1970-01-01T00:00:06Z {follower}"), 0, "3 partitions")
        })?;
        ensure!(cluster.run(cluster.client().group("g"))?.lag == 1);
        let mut second = Running::start(&member)?;
        second.expect("got ")?;
        ensure!(second.said.ends_with("got 6\n"), "{}", second.said);
        drop(second);
        soon(|| says(&format!("group delete --idle 0s {follower}"), 0, "kept 1 idle group"))?;
        says(&format!("group delete --prefix g {follower}"), 0, "deleted 1 group")?;
        says(&format!("groups g {follower}"), 1, "NOT_FOUND")?;

        // A group can be placed before its first start.
        let place = format!("group reset g 1970-01-01T00:00:05Z --topic=t {follower}");
        says(&place, 0, "no offset there before")?;
        let mut third = Running::start(&member)?;
        (0..2).try_for_each(|_| third.expect("got "))?;
        let is_late = |line: &str| !line.starts_with("got") || ["got 5", "got 6"].contains(&line);
        ensure!(third.said.lines().all(is_late), "{}", third.said);
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_token_sees_and_changes_only_its_own_topics_and_groups() {
    let name = "a_token_sees_and_changes_only_its_own_topics_and_groups";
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
            let header = format!("Authorization: Bearer {}", url.token);
            let options =
                vec!["--cacert".into(), authority.display().to_string(), "-H".into(), header];
            Ok(Port { url: format!("https://{}", cluster.address(follower)), options })
        };
        let all = port_of("--name=ops --may=operate")?;
        let reader = port_of("--name=reader --may=read --prefix=shop.")?;
        let owner = port_of("--name=owner --may=operate --prefix=shop. --group=*")?;
        for topic in ["pay", "shop.a", "shop.a-b"] {
            all.text(&format!("PUT /v1/streams/{topic}?partitions=2"), &[], 200)?;
        }
        for (stream, group) in [("pay:0", "both"), ("shop.a:0", "both"), ("pay:0", "private")] {
            all.text(&format!("PUT /v1/streams/{stream}/consumers/{group}?next_seq=1"), &[], 200)?;
        }

        let may = json!({"name": "reader", "may": ["read"], "prefixes": ["shop."]});
        reader.json("GET /v1/permissions", &[], 200, may)?;
        let first =
            json!({"name": "shop.a", "partitions": [{"name": "shop.a"}, {"name": "shop.a:1"}]});
        reader.json(
            "GET /v1/topics?limit=1",
            &[],
            200,
            json!({"topics": [first], "more": true}),
        )?;
        let rest = json!({"topics": [{"name": "shop.a-b"}], "more": false});
        reader.json("GET /v1/topics?after=shop.a", &[], 200, rest)?;
        let offsets =
            json!([{"stream": "shop.a", "next_seq": 1}, {"stream": "shop.a:1", "next_seq": null}]);
        let groups = json!({"groups": [{"name": "both", "offsets": offsets}], "more": false});
        reader.json("GET /v1/groups", &[], 200, groups)?;
        for (port, request, status) in [
            (&reader, "GET /v1/topics/pay", 403),
            (&reader, "GET /v1/groups?topic=pay", 403),
            (&reader, "GET /v1/groups/private", 404),
            (&reader, "POST /v1/groups/both/reset?to=end", 403),
            (&reader, "DELETE /v1/groups/both", 403),
            (&owner, "POST /v1/groups/both/reset?to=end&topic=pay", 403),
            (&owner, "POST /v1/groups/both/reset", 400),
            (&owner, "DELETE /v1/groups/private", 404),
            (&owner, "DELETE /v1/groups/both?idle=1h", 412),
            (&owner, "DELETE /v1/groups/both", 200),
        ] {
            port.text(request, &[], status)?;
        }
        let left = json!({"offsets": [{"stream": "pay", "next_seq": 1}, {"stream": "pay:1"}]});
        all.json("GET /v1/groups/both", &[], 200, left).map(drop)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn of_two_consumers_with_one_name_only_one_gets_its_results_in() {
    with_client("of_two_consumers_with_one_name_only_one_gets_its_results_in", async |client| {
        let [orders, results] = ["orders", "results"].map(|name| client.stream(name));
        // The stream does not exist yet.
        let mut first = orders.consumer("c").await?.with_page_size(2);
        let mut second = orders.consumer("c").await?;
        orders.append(["a", "b", "c"]).await?;
        ensure!((first.next_page().await?.len(), second.next_page().await?.len()) == (2, 3));
        ensure!(first.commit_with(client.atomic().append(&results, ["first"])).await?);
        ensure!(!second.commit_with(client.atomic().append(&results, ["second"])).await?);
        ensure!(records(&results, Start::First).await?.len() == 1);

        // Another condition of the request is an error, and the records come again.
        ensure!(second.next_page().await?[0].seq == 3);
        let too_late = client.atomic().append_at(&results, 1, ["x"]);
        refused(second.commit_with(too_late).await, Reason::Conflict)?;
        ensure!(second.next_page().await?[0].seq == 3 && second.commit().await?);
        ensure!(client.group("c").await?.offsets[0].next_seq == Some(4));

        // To begin again would repeat all results.
        client.delete_group("c", Duration::ZERO).await?;
        orders.append(["d"]).await?;
        ensure!(second.next_page().await?[0].seq == 4 && !second.commit().await?);
        refused(second.next_page().await, Reason::NotFound)?;
        orders.set_position("c", 4).await?;
        ensure!(second.next_page().await?[0].seq == 4 && second.commit().await?);

        orders.delete().await?;
        orders.append(["other"]).await?;
        let error = second.next_page().await.err().context("it reads another stream")?;
        ensure!(matches!(error.reason, Reason::NotFound | Reason::Recreated), "{error}");
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn long_lists_of_groups_and_of_offsets_take_several_requests() {
    with_client("long_lists_of_groups_and_of_offsets_take_several_requests", async |client| {
        let mut settings = StreamSettings::default();
        settings.partitions = Some(100);
        for topic in ["a", "b", "c", "d"].map(|name| client.stream(name)) {
            topic.create_with(settings).await?;
            topic.append(["x"]).await?;
            topic.partition(0).set_position("wide", 1).await?;
        }
        let to = Some(To::End(true));
        let reset = v1::ResetGroupRequest { group: "wide".into(), to, ..Default::default() };
        ensure!(client.reset_group(reset).await?.len() == 400);
        ensure!(client.group("wide").await?.offsets.iter().all(|it| it.lag == Some(0)));
        client.delete_group("wide", Duration::ZERO).await?;

        let (stream, names) =
            (client.stream("s"), Vec::from_iter((0..250).map(|it| format!("g{it:03}"))));
        stream.append(["x"]).await?;
        for part in names.chunks(100) {
            let at_start = |name| tercet_client::Position::at(name, 1);
            let request =
                part.iter().fold(client.atomic(), |it, name| it.position(&stream, at_start(name)));
            request.send().await?;
        }
        let listed =
            client.groups(v1::ListGroupsRequest { limit: 120, ..Default::default() }).await?;
        ensure!(listed.iter().map(|group| &group.name).eq(&names));
        Ok(())
    });
}
