//! Short requests that ask for long answers.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use anyhow::ensure;
use tercet_kafka::{Api, Code};
use tercet_testkit::Cluster;

use crate::kafka_frames::{peak_kib, send, start_empty};
use crate::kafka_groups::Body;
use crate::{await_metric, http, metric, on_three};

fn frame(api: Api, version: u8, body: &Body) -> Vec<u8> {
    let head = [0, api as u8, 0, version, 0, 0, 0, 7, 0, 0];
    Body::default().bytes(&[&head[..], &body.0].concat()).0
}

fn response(socket: &mut TcpStream) -> anyhow::Result<Vec<u8>> {
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let mut response = vec![0; u32::from_be_bytes(length) as usize];
    socket.read_exact(&mut response)?;
    Ok(response)
}

/// Appends a list with one topic, which has so many partitions.
fn with_topic(body: Body, topic: &str, count: i32, partition: impl Fn(Body, i32) -> Body) -> Body {
    (0..count).fold(body.int(1).text(topic).int(count), partition)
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

    fn ask(&self, api: Api, version: u8, body: &Body) -> anyhow::Result<Vec<u8>> {
        response(&mut send(&self.kafka, &[frame(api, version, body)])?)
    }

    /// Commits an offset in each partition.
    fn commit(&self, group: &str, note: &str) -> anyhow::Result<()> {
        let head = Body::default().text(group).int(-1).text("").long(-1);
        let body = with_topic(head, "t", 100, |body, number| body.int(number).long(0).text(note));
        ensure!(self.ask(Api::OffsetCommit, 2, &body)?.ends_with(&[0, 0]), "a commit is refused");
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
        let offsets = frame(Api::OffsetFetch, 2, &Body::default().text("g").int(-1));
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
            let read = |mut socket: TcpStream| match *address == leader.kafka {
                true => response(&mut socket).map(|response| response.len()),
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
        let head = Body(vec![0xff, 0xff, 0, 1]).int(1000);
        let produce =
            with_topic(head, &"\u{1}".repeat(30_000), 60_000, |body, n| body.int(n).int(0));
        let length = leader.ask(Api::Produce, 8, &produce)?.len();
        ensure!(length < 6 * produce.0.len(), "the refusal has {length} bytes");
        let grown_kib = peak_kib(cluster, leader.id)? - before;
        ensure!(grown_kib < 80 << 10, "it takes {grown_kib} KiB");

        cluster.run(cluster.client().stream("t").append(["a", "b", "c"]))?;
        let fetch = |count| {
            let mut head = Body::default().int(-1).int(0).int(0).int(1 << 20);
            head.0.push(0);
            leader.ask(
                Api::Fetch,
                4,
                &with_topic(head, "t", count, |body, _| body.int(0).long(0).int(1000)),
            )
        };
        ensure!(fetch(1000)? == fetch(1)?, "a repeated partition is read again");
        let cuts =
            with_topic(Body::default(), "t", 3, |body, at| body.int(0).long((3 - at).into()));
        leader.ask(Api::DeleteRecords, 0, &cuts.int(1000))?;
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
        let mut body = Body::default().text(&group).int(-1).text("").long(-1).int(6);
        for topic in ["a", "b", "c", "d", "e", "f"] {
            leader.http(&format!("PUT /v1/streams/{topic}?partitions=100"))?;
            body = (0..100).fold(body.text(topic).int(100), |body, n| body.int(n).long(0).text(""));
        }
        let answer = leader.ask(Api::OffsetCommit, 2, &body)?;
        ensure!(answer.ends_with(&(Code::InvalidCommitOffsetSize as i16).to_be_bytes()));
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
        let get = |socket: &mut TcpStream, path: &str| {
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
