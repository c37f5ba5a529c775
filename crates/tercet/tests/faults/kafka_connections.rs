//! The settings of `[kafka]` and the end of a connection, with bare requests. `deploy/tests` has real clients
//! in two networks.

use std::collections::BTreeMap;
use std::io::Read as _;

use anyhow::ensure;
use bytes::{Buf as _, Bytes};
use tercet_cluster::{StartOptions, free_ports};
use tercet_kafka::{Api, Code};
use tercet_testkit::Cluster;

use crate::kafka_frames::{await_port, send, start};
use crate::operator::{at, says};
use crate::{await_logged, eventually, on_three, on_three_with};

/// A timeout in milliseconds. No test lasts so long.
const LONG: [u8; 4] = 290_000_i32.to_be_bytes();
const NONE: [u8; 4] = [0xff; 4];
const ZERO: [u8; 4] = [0; 4];
const ONE: [u8; 4] = [0, 0, 0, 1];

fn text(text: &str) -> Vec<u8> {
    [&u16::try_from(text.len()).expect("it is short").to_be_bytes(), text.as_bytes()].concat()
}

fn take_text(response: &mut Bytes) -> String {
    let length = usize::try_from(response.get_i16()).unwrap_or(0);
    String::from_utf8_lossy(&response.split_to(length)).into_owned()
}

fn frame(key: i16, version: i16, fields: &[&[u8]]) -> Vec<u8> {
    let header = [&key.to_be_bytes()[..], &version.to_be_bytes(), &ONE, &text("test")].concat();
    let body = [header, fields.concat()].concat();
    [&u32::try_from(body.len()).expect("it is short").to_be_bytes()[..], &body].concat()
}

/// Returns the response to a request, without its header.
fn ask(address: &str, frame: Vec<u8>) -> anyhow::Result<Bytes> {
    let (mut socket, mut length) = (send(address, &[frame])?, [0; 4]);
    socket.read_exact(&mut length)?;
    let mut response = vec![0; u32::from_be_bytes(length) as usize];
    socket.read_exact(&mut response)?;
    Ok(Bytes::from(response).slice(4..))
}

fn take_broker(response: &mut Bytes) -> (i32, String) {
    (response.get_i32(), format!("{}:{}", take_text(response), response.get_i32()))
}

/// Returns the brokers of `Metadata`, and the rest of the response.
fn metadata(address: &str, topic: &str) -> anyhow::Result<(BTreeMap<i32, String>, Bytes)> {
    let mut response = ask(address, frame(Api::Metadata as i16, 0, &[&ONE, &text(topic)]))?;
    Ok(((0..response.get_i32()).map(|_| take_broker(&mut response)).collect(), response))
}

/// Returns the address of the coordinator, or the code of the error.
fn coordinator(address: &str) -> anyhow::Result<Result<String, i16>> {
    let mut response = ask(address, frame(Api::FindCoordinator as i16, 0, &[&text("g")]))?;
    let code = response.get_i16();
    Ok(if code == 0 { Ok(take_broker(&mut response).1) } else { Err(code) })
}

fn join(group: &str, session: [u8; 4]) -> Vec<u8> {
    let fields: [&[u8]; 8] =
        [&text(group), &session, &LONG, &text(""), &text("test"), &ONE, &text("any"), &ZERO];
    frame(Api::JoinGroup as i16, 1, &fields)
}

/// Joins a group, and returns the member's id.
fn joined(address: &str, group: &str) -> anyhow::Result<String> {
    eventually(|| {
        let mut response = ask(address, join(group, LONG))?;
        let (code, _generation) = (response.get_i16(), response.get_i32());
        ensure!(code == 0, "JoinGroup gets {code}");
        let [_protocol, _leader, id] = [(); 3].map(|()| take_text(&mut response));
        Ok(id)
    })
}

fn await_members(address: &str, group: &str, count: i32) -> anyhow::Result<()> {
    eventually(|| {
        let mut response =
            ask(address, frame(Api::DescribeGroups as i16, 0, &[&ONE, &text(group)]))?;
        let (_groups, code) = (response.get_i32(), response.get_i16());
        let [_name, state, _type, _protocol] = [(); 4].map(|()| take_text(&mut response));
        let found = response.get_i32();
        ensure!((code, found) == (0, count), "{group} is {state} with {found} members: {code}");
        Ok(())
    })
}

/// Returns an `OffsetCommit` of a client without membership, for the topic `t`.
fn commit(group: &str, offset: i64) -> Vec<u8> {
    let partition = [&ONE[..], &text("t"), &ONE, &ZERO, &offset.to_be_bytes(), &text("")].concat();
    frame(Api::OffsetCommit as i16, 2, &[&text(group), &NONE, &text(""), &NONE, &NONE, &partition])
}

/// Returns a `Fetch` that waits at the end of the topic `t`, which has three records.
fn fetch() -> Vec<u8> {
    let partition = [&ONE[..], &text("t"), &ONE, &ZERO, &3_i64.to_be_bytes(), &LONG].concat();
    frame(Api::Fetch as i16, 4, &[&NONE, &LONG, &ONE, &LONG, &[0], &partition])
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
            let mut frames = vec![commit(&reader, 1), commit(&reader, 2), commit(&reader, 3)];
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
            let leave = frame(Api::LeaveGroup as i16, 0, &[&text(&group), &text(&member)]);
            drop(send(address, &[leave])?);
            await_members(address, &group, 0)?;
        }

        drop(send(address, &[frame(38, 1, &[])])?);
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
        let short = join("g", 6000_i32.to_be_bytes());
        let waiting = send(address, std::slice::from_ref(&short))?;
        let with_garbage = send(address, &[short, frame(-1, 0, &[])])?;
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
                let (_, mut topics) = metadata(&addresses[id - 1], topic)?;
                let (_, code, _) = (topics.get_i32(), topics.get_i16(), take_text(&mut topics));
                let found = (code, topics.get_i32());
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
        let response = ask(&addresses[leader - 1], commit("idle", 1))?;
        ensure!(response.ends_with(&[0, 0]), "the commit gets {response:?}");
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
            let found = (metadata(address, "default")?.0, coordinator(address)?);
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
