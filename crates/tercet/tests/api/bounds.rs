//! Short requests that ask for long answers.

use std::io::{Read as _, Write as _};

use anyhow::{Context as _, ensure};
use tercet_kafka::Code;
use tercet_testkit::Cluster;
use tercet_testkit::kafka::{self, Connection, Request, fetch_topic, frame, make, text};

use crate::kafka::frames::{peak_kib, send, start_empty};
use crate::{await_metric, http, metric, on_three};

/// Returns the length of the next response.
fn response_length(connection: &mut Connection) -> anyhow::Result<usize> {
    Ok(connection.receive_bytes()?.context("the node has closed the connection")?.len())
}

/// The leader of a cluster whose topic `t` has 100 partitions.
struct Leader {
    id: usize,
    address: String,
    kafka: String,
}

impl Leader {
    fn start(cluster: &mut Cluster) -> anyhow::Result<Self> {
        let (id, mut addresses) = start_empty(cluster)?;
        let leader = Self { id, address: cluster.address(id), kafka: addresses.remove(id - 1) };
        leader.http("PUT /v1/streams/t?partitions=100").map(|_| leader)
    }

    fn http(&self, request: &str) -> anyhow::Result<String> {
        http(&self.address, request, "text/plain", "")
    }

    fn ask<R: Request>(&self, version: i16, request: &R) -> anyhow::Result<R::Response> {
        Connection::open(&self.kafka)?.ask(version, request)
    }

    /// Commits an offset in each partition.
    fn commit(&self, group: &str, note: &str) -> anyhow::Result<()> {
        let response = self.ask(2, &kafka::commit(group, &["t"], 100, 0, note))?;
        let partitions = &response.topics[0].partitions;
        ensure!(
            partitions.iter().all(|partition| partition.error_code == 0),
            "a commit is refused"
        );
        Ok(())
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn descriptions_for_slow_clients_wait_for_their_memory() {
    const CLIENTS: usize = 40;
    on_three("descriptions_for_slow_clients_wait_for_their_memory", 1, |cluster, _| {
        let leader = Leader::start(cluster)?;
        // JSON takes six bytes for each of these.
        leader.commit("g", &"\u{1}".repeat(4000))?;
        let get = |path| {
            (
                &leader.address,
                format!("GET /v1/{path} HTTP/1.0\r\nhost: localhost\r\n\r\n").into_bytes(),
            )
        };
        let offsets = frame(2, &make!(OffsetFetchRequest { group_id: text("g"), topics: None }));
        let requests =
            ["topics/t", "topics", "streams", "groups/g", "groups"].map(|it| (CLIENTS, get(it)));
        for (count, (address, request)) in
            requests.into_iter().chain([(10 * CLIENTS, (&leader.kafka, offsets))])
        {
            let what = String::from_utf8_lossy(&request);
            let sockets = (0..count).map(|_| send(address, &[]));
            let mut sockets = sockets.collect::<anyhow::Result<Vec<_>>>()?;
            sockets.iter_mut().try_for_each(|socket| socket.write_all(&request))?;
            // Short answers do not wait. Each takes the node through the requests before it.
            for _ in 0..10 {
                leader.http("GET /v1/streams/t:0")?;
            }
            let taken = metric(cluster, leader.id, "tercet_inflight_bytes")? / 1_048_576.0;
            ensure!(taken <= 70.0, "{what:?}: the answers take {taken} MiB");
            // The last ones have had to wait.
            sockets.drain(..count - 3);
            let read = |mut socket: Connection| match *address == leader.kafka {
                true => response_length(&mut socket),
                false => Ok(socket.read_to_end(&mut Vec::new())?),
            };
            let lengths = std::thread::scope(|scope| {
                let readers =
                    Vec::from_iter(sockets.into_iter().map(|it| scope.spawn(move || read(it))));
                readers.into_iter().map(|it| it.join().unwrap()).collect::<anyhow::Result<Vec<_>>>()
            })?;
            ensure!(lengths.iter().all(|length| *length > 400_000), "{what:?}: {lengths:?}");
            await_metric(cluster, leader.id, "tercet_inflight_bytes", 0.0)?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_topic_in_a_request_costs_little_for_each_of_its_partitions() {
    on_three("a_topic_in_a_request_costs_little_for_each_of_its_partitions", 1, |cluster, _| {
        let leader = Leader::start(cluster)?;
        let before = peak_kib(cluster, leader.id)?;
        let produce =
            frame(8, &kafka::produce(&"\u{1}".repeat(30_000), 0..60_000, &[]).with_acks(1));
        let length = response_length(&mut send(&leader.kafka, std::slice::from_ref(&produce))?)?;
        ensure!(length < 6 * produce.len(), "the refusal has {length} bytes");
        let grown_kib = peak_kib(cluster, leader.id)? - before;
        ensure!(grown_kib < 80 << 10, "it takes {grown_kib} KiB");

        cluster.run(cluster.client().stream("t").append(["a", "b", "c"]))?;
        let fetch = |count| {
            let topics = vec![fetch_topic("t", vec![(0, 0); count], 1000)];
            leader.ask(4, &make!(FetchRequest { max_bytes: 1 << 20, topics }))
        };
        ensure!(fetch(1000)? == fetch(1)?, "a repeated partition is read again");
        let cut = |offset| make!(delete_records_request::DeleteRecordsPartition { offset });
        let partitions = vec![cut(3), cut(2), cut(1)];
        let topic =
            make!(delete_records_request::DeleteRecordsTopic { name: text("t"), partitions });
        leader.ask(0, &make!(DeleteRecordsRequest { topics: vec![topic], timeout_ms: 1000 }))?;
        let first_seq = cluster.run(cluster.client().stream("t:0").info())?.first_seq;
        ensure!(first_seq == 2, "only the last offset of a partition counts, not {first_seq}");
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_long_name_is_not_written_for_many_partitions() {
    on_three("a_long_name_is_not_written_for_many_partitions", 1, |cluster, _| {
        let (leader, group) = (Leader::start(cluster)?, "g".repeat(32_000));
        let topics = ["a", "b", "c", "d", "e", "f"];
        for topic in topics {
            leader.http(&format!("PUT /v1/streams/{topic}?partitions=100"))?;
        }
        let answer = leader.ask(2, &kafka::commit(&group, &topics, 100, 0, ""))?;
        ensure!(answer.topics[5].partitions[99].error_code == Code::InvalidCommitOffsetSize as i16);
        ensure!(!leader.http("GET /v1/groups")?.contains(&group), "a part of it is stored");
        leader.commit(&group, "")
    });
}

/// With all lookups in one turn, the write would be committed only after the last of them.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_write_overtakes_a_crowd_of_lists() {
    on_three("a_write_overtakes_a_crowd_of_lists", 1, |cluster, _| {
        let leader = Leader::start(cluster)?;
        (0..200).try_for_each(|number| leader.commit(&format!("g{number}"), ""))?;
        let get = |socket: &mut Connection, path: &str| {
            socket
                .write_all(format!("GET /v1/{path} HTTP/1.0\r\nhost: localhost\r\n\r\n").as_bytes())
        };
        let sockets = (0..400).map(|_| send(&leader.address, &[]));
        let mut sockets = sockets.collect::<anyhow::Result<Vec<_>>>()?;
        // Each of these looks at all offsets, and has a short answer.
        let list = "groups?topic=other&consistency=local";
        sockets.iter_mut().try_for_each(|socket| get(socket, list))?;
        sockets[20].peek(&mut [0])?;
        http(&leader.address, "POST /v1/records", "text/plain", "x")?;
        sockets.iter().try_for_each(|socket| socket.set_nonblocking(true))?;
        let answered = sockets.iter().filter(|socket| socket.peek(&mut [0]).is_ok()).count();
        ensure!(answered < sockets.len(), "the write has waited for all lists");
        Ok(())
    });
}
