//! The settings of `[kafka]` and the end of a connection, with bare requests. `deploy/tests` has real clients
//! in two networks.

use std::collections::BTreeMap;
use std::io::Read as _;

use anyhow::ensure;
use tercet_cluster::{StartOptions, free_ports};
use tercet_kafka::Code;
use tercet_testkit::Cluster;
use tercet_testkit::kafka::messages::{JoinGroupRequest, MetadataResponse, OffsetCommitRequest};
use tercet_testkit::kafka::{self, Connection, fetch_topic, frame, make, text};

use super::frames::{await_port, send, start};
use crate::support::operator::{at, says};
use crate::{await_logged, eventually, on_three, on_three_with};

/// A timeout in milliseconds. No test lasts so long.
const LONG_MS: i32 = 290_000;

/// Returns the frame of a request that has only a header. No codec makes that.
fn without_body(key: i16, version: i16) -> Vec<u8> {
    [&b"\0\0\0\x0a"[..], &key.to_be_bytes(), &version.to_be_bytes(), b"\0\0\0\x07\xff\xff"].concat()
}

fn metadata(address: &str, topic: &str) -> anyhow::Result<MetadataResponse> {
    let topic = make!(metadata_request::MetadataRequestTopic { name: Some(text(topic)) });
    Connection::open(address)?.ask(0, &make!(MetadataRequest { topics: Some(vec![topic]) }))
}

/// Returns the addresses of the brokers by their ids.
fn brokers_at(address: &str) -> anyhow::Result<BTreeMap<i32, String>> {
    let brokers = metadata(address, "default")?.brokers.into_iter();
    Ok(brokers
        .map(|broker| (broker.node_id.0, format!("{}:{}", broker.host, broker.port)))
        .collect())
}

/// Returns the address of the coordinator, or the code of the error.
fn coordinator(address: &str) -> anyhow::Result<Result<String, i16>> {
    let request = make!(FindCoordinatorRequest { key: text("g") });
    let found = Connection::open(address)?.ask(0, &request)?;
    Ok(match found.error_code {
        0 => Ok(format!("{}:{}", found.host, found.port)),
        code => Err(code),
    })
}

fn join(group: &str, session_timeout_ms: i32) -> JoinGroupRequest {
    let protocol = make!(join_group_request::JoinGroupRequestProtocol { name: text("any") });
    make!(JoinGroupRequest {
        group_id: text(group),
        session_timeout_ms,
        rebalance_timeout_ms: LONG_MS,
        protocol_type: text("test"),
        protocols: vec![protocol],
    })
}

/// Joins a group, and returns the member's id.
fn joined(address: &str, group: &str) -> anyhow::Result<String> {
    eventually(|| {
        let response = Connection::open(address)?.ask(1, &join(group, LONG_MS))?;
        ensure!(response.error_code == 0, "JoinGroup gets {}", response.error_code);
        Ok(response.member_id.to_string())
    })
}

fn await_members(address: &str, group: &str, count: usize) -> anyhow::Result<()> {
    let request = make!(DescribeGroupsRequest { groups: vec![text(group)] });
    eventually(|| {
        let found = Connection::open(address)?.ask(0, &request)?.groups.remove(0);
        ensure!(found.error_code == 0 && found.members.len() == count, "{found:?}");
        Ok(())
    })
}

fn commit(group: &str, offset: i64) -> OffsetCommitRequest {
    kafka::commit(group, &["t"], 1, offset, "")
}

/// Returns a `Fetch` that waits at the end of the topic `t`, which has three records.
fn fetch() -> Vec<u8> {
    let topics = vec![fetch_topic("t", [(0, 3)], 1 << 20)];
    frame(4, &make!(FetchRequest { max_wait_ms: LONG_MS, min_bytes: 1, topics }))
}

#[test]
#[ignore = "run by cargo xtask test"]
fn requests_before_a_close_are_carried_out() {
    on_three("requests_before_a_close_are_carried_out", 1, |cluster, _| {
        let (leader, addresses) = start(cluster)?;
        let (address, topic) = (&addresses[leader - 1], cluster.client().stream("t"));
        cluster.run(topic.append(["a", "b", "c"]))?;
        for round in 0..10 {
            let (reader, group) = (format!("reader{round}"), format!("group{round}"));
            // Nobody reads the responses, so the connection is reset before the last request's turn.
            let mut frames = Vec::from([1, 2, 3].map(|offset| frame(2, &commit(&reader, offset))));
            if round % 2 == 1 {
                frames.insert(2, fetch());
            }
            drop(send(address, &frames)?);
            eventually(|| {
                let position = cluster.run(topic.info())?.position(&reader);
                ensure!(position == Some(4), "{reader} is at {position:?}");
                Ok(())
            })?;

            let member = joined(address, &group)?;
            await_members(address, &group, 1)?;
            let leave =
                make!(LeaveGroupRequest { group_id: text(&group), member_id: text(&member) });
            drop(send(address, &[frame(0, &leave)])?);
            await_members(address, &group, 0)?;
        }

        drop(send(address, &[without_body(38, 1)])?);
        await_logged(
            cluster,
            leader,
            "CreateDelegationToken (key 38) is not supported; there are no",
            1,
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_joiner_that_has_gone_is_no_member() {
    on_three("a_joiner_that_has_gone_is_no_member", 1, |cluster, _| {
        let (leader, addresses) = start(cluster)?;
        let address = &addresses[leader - 1];
        // This member never joins again, so a rebalance waits for it.
        joined(address, "g")?;
        // The session of a member that waits for a response does not end.
        let short = frame(1, &join("g", 6000));
        let waiting = send(address, std::slice::from_ref(&short))?;
        let with_garbage = send(address, &[short, without_body(-1, 0)])?;
        await_members(address, "g", 3)?;
        for mut socket in [waiting, with_garbage] {
            socket.shutdown(std::net::Shutdown::Write)?;
            ensure!(socket.read(&mut [0])? == 0, "the node has not closed the connection");
        }
        await_members(address, "g", 1)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_topic_gets_the_settings_of_the_node_that_is_asked_for_it() {
    on_three("a_topic_gets_the_settings_of_the_node_that_is_asked_for_it", 1, |cluster, _| {
        let addresses = cluster.enable_kafka()?;
        start_with(cluster, 1, "--kafka-partitions=3 --kafka-retention-age=1h")?;
        start_with(cluster, 2, "--kafka-auto-create-topics=false")?;
        cluster.start(3)?;
        cluster.await_healed()?;
        let unknown = Code::UnknownTopicOrPartition as i16;
        for (id, topic, expected) in
            [(2, "a", (unknown, 0)), (1, "a", (0, 3)), (2, "a", (0, 3)), (3, "b", (0, 1))]
        {
            eventually(|| {
                let described = metadata(&addresses[id - 1], topic)?.topics.remove(0);
                let found = (described.error_code, described.partitions.len());
                ensure!(found == expected, "n{id} says {found:?} of {topic}");
                Ok(())
            })?;
        }
        says(&format!("streams a:2 {}", at(cluster, &[3])), 0, "1h").map(drop)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn only_the_offsets_of_an_idle_group_expire() {
    let retention = ["--kafka-offsets-retention=1s"];
    on_three_with("only_the_offsets_of_an_idle_group_expire", 1, &retention, |cluster, _| {
        let (leader, addresses) = start(cluster)?;
        let topic = cluster.client().stream("t");
        cluster.run(topic.append(["a"]))?;
        says(&format!("read --stream t --consumer native {}", at(cluster, &[leader])), 0, "a")?;
        let response = Connection::open(&addresses[leader - 1])?.ask(2, &commit("idle", 1))?;
        ensure!(response.topics[0].partitions[0].error_code == 0, "the commit gets {response:?}");
        cluster.run(topic.trim(tercet_client::v1::Trim::Keep(0)))?;
        eventually(|| {
            let info = cluster.run(topic.info())?;
            let positions = [info.position("idle"), info.position("native")];
            ensure!(positions == [None, Some(2)], "{positions:?}");
            Ok(())
        })
    });
}

fn start_with(cluster: &mut Cluster, id: usize, arguments: &str) -> anyhow::Result<()> {
    let arguments = arguments.split(' ').map(str::to_owned).collect();
    cluster.start_with(id, &StartOptions { arguments, ..StartOptions::default() })
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_client_gets_the_addresses_of_its_listener() {
    on_three("a_client_gets_the_addresses_of_its_listener", 1, |cluster, _| {
        let first = cluster.enable_kafka()?;
        let second: Vec<_> =
            free_ports(2)?.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        start_with(cluster, 1, &format!("--kafka-listeners=out={}/one.example:1", second[0]))?;
        start_with(cluster, 2, &format!("--kafka-listeners=OUT={}/two.example:2", second[1]))?;
        cluster.start(3)?;
        cluster.await_healed()?;
        let all = at(cluster, &[1, 2, 3]);
        let inside: BTreeMap<_, _> = (1..).zip(first.clone()).collect();
        let outside = [(1, "one.example:1".to_owned()), (2, "two.example:2".to_owned())].into();
        let tells = |address: &str, brokers: &BTreeMap<i32, String>, leader| {
            let expected =
                brokers.get(&leader).cloned().ok_or(Code::CoordinatorNotAvailable as i16);
            let found = (brokers_at(address)?, coordinator(address)?);
            ensure!(found == (brokers.clone(), expected), "{address} says {found:?}");
            Ok(())
        };
        for (leader, code) in [(3, 2), (2, 0)] {
            eventually(|| says(&format!("transfer {leader} {all}"), 0, ""))?;
            first.iter().try_for_each(|it| eventually(|| tells(it, &inside, leader)))?;
            second.iter().try_for_each(|it| eventually(|| tells(it, &outside, leader)))?;
            let explain = format!("explain {all}");
            eventually(|| says(&explain, code, "n3 lacks the Kafka listener out, which n1 has"))?;
        }
        await_logged(cluster, 1, "the leader n3 has no listener out", 1)?;

        // The listeners have one coordinator.
        joined(&second[1], "g")?;
        await_members(&first[1], "g", 1)?;

        for is_open in [false, true] {
            if is_open { cluster.start_all() } else { cluster.kill(2).and(cluster.kill(3)) }?;
            await_port(cluster, &first[0], is_open)?;
            await_port(cluster, &second[0], is_open)?;
        }
        Ok(())
    });
}
