//! Measures the peak memory of the nodes under crowds of readers and writers, with the default limits.

use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tercet_client::v1::admin_client::AdminClient;
use tercet_client::v1::log_client::LogClient;
use tercet_client::v1::streams_client::StreamsClient;
use tercet_client::{from_status, v1};
use tercet_streams::{Header, StreamRecord};
use tercet_testkit::kafka::messages::{FetchRequest, ProduceRequest};
use tercet_testkit::kafka::{self, decode, fetch_topic, frame, make, sealed};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_stream::StreamExt as _;
use tonic::transport::Endpoint;

use crate::load::fill;
use crate::output::{Table, note};
use crate::{cluster, status_mib};

const READERS: usize = 1000;
const WRITERS: usize = 48;
const RECORD_BYTES: usize = 1_000_000;
/// The records of the log that is read. The first ones are only on the disk then.
const RECORDS: u64 = 84;
/// How often a client is refused before the run fails.
const REFUSALS_MAX: usize = 1000;
/// Kafka's codes for the refusals of a leader with too much in flight.
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const REQUEST_TIMED_OUT: i16 = 7;

/// The request of each client in a crowd.
#[derive(Clone)]
enum Request {
    Http(Bytes),
    Fetch,
    Produce(Bytes),
    Follow,
    ReadEntries,
    Submit(v1::SubmitRequest),
    Append(v1::AppendRequest),
}

/// A call that stays open until the whole crowd is served.
type OpenCall = Box<dyn Send>;

/// Measures the crowds whose names contain `only`.
pub(crate) fn memory(program: &Path, only: &str) -> anyhow::Result<()> {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    let columns = &["crowd", "clients", "leader", "followers", "refusals", "seconds"];
    let mut table = Table::new("peak resident memory in MiB", columns);
    for (name, clients, request) in crowds()?.into_iter().filter(|it| it.0.contains(only)) {
        note(name);
        let mut cluster = cluster(program, 3)?;
        let brokers = cluster.enable_kafka()?;
        cluster.start_all()?;
        cluster.await_healed()?;
        if clients == READERS {
            fill(&cluster, RECORDS, RECORD_BYTES, 1)?;
        }
        let (leader, begun) = (cluster.await_leader()?, Instant::now());
        let address = |client: usize| match request {
            Request::Fetch | Request::Produce(_) => brokers[leader - 1].clone(),
            Request::Http(_) if name.ends_with("at all nodes") => cluster.address(1 + client % 3),
            Request::Http(_)
            | Request::Follow
            | Request::ReadEntries
            | Request::Submit(_)
            | Request::Append(_) => cluster.address(leader),
        };
        let served = cluster.run(async {
            let all = (0..clients).map(|client| request.clone().until_served(address(client)));
            all.collect::<JoinSet<_>>().join_all().await
        });
        let seconds = format!("{:.1}", begun.elapsed().as_secs_f64());
        let refusals = served.into_iter().map(|it| Ok(it?.0)).sum::<anyhow::Result<usize>>();
        let peak = |id| anyhow::Ok(status_mib(cluster.pid(id)?, "VmHWM:")? as usize);
        let of_followers = peak(1 + leader % 3)?.max(peak(1 + (leader + 1) % 3)?);
        let numbers = [clients, peak(leader)?, of_followers, refusals.context(name)?];
        table.row([name.into()].into_iter().chain(numbers.map(Into::into)).chain([seconds.into()]));
    }
    table.print();
    Ok(())
}

fn crowds() -> anyhow::Result<Vec<(&'static str, usize, Request)>> {
    let get_log = b"<methodCall><methodName>GetLog</methodName><params></params></methodCall>";
    // Headers with a name of one letter take the most memory for each byte. These fill a body.
    let headers = vec![r#"{"name":"h"}"#; 109_000].join(",");
    let records = vec![format!(r#"{{"value":"","headers":[{headers}]}}"#); 6].join(",");
    let json = format!(r#"{{"appends":[{{"stream":"s","records":[{records}]}}]}}"#).into_bytes();
    let append = |headers, body: &[u8]| http("POST /v1/append?timeout=10m", headers, body);
    let values = vec![Bytes::from(vec![b'x'; 1 << 20]); 8];
    let submit = v1::SubmitRequest { records: values, ..Default::default() };
    let header = v1::Header { name: "h".repeat(25), value: None };
    let records = vec![v1::NewRecord { headers: vec![header; 24], ..Default::default() }; 10_000];
    let appends = vec![v1::StreamAppend { stream: "s".to_owned(), records, ..Default::default() }];
    let atomic = v1::AppendRequest { appends, ..Default::default() };
    Ok(vec![
        ("read: HTTP", READERS, http("GET /v1/streams/default/records", "", b"")),
        ("read: XML-RPC", READERS, http("POST /RPC2", "content-type: text/xml\r\n", get_log)),
        ("read: gRPC, following", READERS, Request::Follow),
        ("read: ReadEntries", READERS, Request::ReadEntries),
        ("read: Kafka", READERS, Request::Fetch),
        ("write: HTTP, headers", WRITERS, append("", &json)),
        ("write: HTTP, gzip", WRITERS, append("content-encoding: gzip\r\n", &gzip(&json)?)),
        ("write: HTTP, at all nodes", WRITERS, append("", &json)),
        ("write: gRPC, values", WRITERS, Request::Submit(submit)),
        ("write: gRPC, headers", WRITERS, Request::Append(atomic)),
        ("write: Kafka, gzip", WRITERS, Request::Produce(produce()?)),
    ])
}

fn gzip(plain: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(plain)?;
    Ok(encoder.finish()?)
}

fn http(what: &str, headers: &str, body: &[u8]) -> Request {
    let head = format!(
        "{what} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}content-length: {}\r\n\r\n",
        body.len()
    );
    Request::Http([head.as_bytes(), body].concat().into())
}

/// Returns a `Produce` 3 with a compressed batch that has the most headers and bytes.
fn produce() -> anyhow::Result<Bytes> {
    let headers = vec![Header { name: "h".repeat(8), value: None }; 64];
    let record =
        |seq| StreamRecord { seq, time_ms: 1, value: None, key: None, headers: headers.clone() };
    let mut plain = Vec::new();
    tercet_kafka::encode_batch(&mut plain, &(1..=8192).map(record).collect::<Vec<_>>());
    // The records begin at byte 61. The codec, the length and the checksum must match them.
    let mut batch = [&plain[..61], &gzip(&plain[61..])?].concat();
    batch[22] = 1;
    let request = kafka::produce("default", [0], &sealed(batch)).with_timeout_ms(600_000);
    Ok(frame(3, &request).into())
}

/// Returns a `Fetch` 4 from the offset 0, without a wait and a limit.
fn fetch() -> Vec<u8> {
    let topics = vec![fetch_topic("default", [(0, 0)], i32::MAX)];
    frame(4, &make!(FetchRequest { max_bytes: i32::MAX, topics }))
}

impl Request {
    /// Returns how often the request was refused.
    async fn until_served(self, address: String) -> anyhow::Result<(usize, OpenCall)> {
        for refusals in 0..REFUSALS_MAX {
            match self.attempt(&address).await {
                Ok(Some(call)) => return Ok((refusals, call)),
                Err(error) if !may_pass(&error) => return Err(error),
                Ok(None) | Err(_) => tokio::time::sleep(Duration::from_secs(1)).await,
            }
        }
        bail!("a client was refused {REFUSALS_MAX} times")
    }

    /// Returns `None` if the client must try again.
    async fn attempt(&self, address: &str) -> anyhow::Result<Option<OpenCall>> {
        let channel = Endpoint::from_shared(format!("http://{address}"))?.connect_lazy();
        let is_served = match self {
            Self::Http(request) => {
                let mut socket = TcpStream::connect(address).await?;
                socket.write_all(request).await?;
                let mut head = String::new();
                (&mut socket).take(256).read_to_string(&mut head).await?;
                tokio::io::copy(&mut socket, &mut tokio::io::sink()).await?;
                ensure!(matches!(head.get(9..12), Some("200" | "429" | "503" | "504")), "{head}");
                head.starts_with("HTTP/1.1 200") && !head.contains("<fault>")
            }
            Self::Fetch => {
                let response = decode::<FetchRequest>(4, exchange(address, &fetch()).await?)?;
                let fetched = &response.responses[0].partitions[0];
                let bytes = fetched.records.as_ref().map_or(0, Bytes::len);
                is_accepted(fetched.error_code)? && bytes > RECORD_BYTES
            }
            Self::Produce(request) => {
                let response = decode::<ProduceRequest>(3, exchange(address, request).await?)?;
                is_accepted(response.responses[0].partition_responses[0].error_code)?
            }
            Self::Follow => {
                let read =
                    v1::ReadRequest { from_seq: RECORDS, follow: true, ..Default::default() };
                let mut call = LogClient::new(channel).read(read).await?.into_inner();
                call.message().await?.context("a record")?;
                return Ok(Some(Box::new(call)));
            }
            Self::ReadEntries => {
                let read = v1::ReadEntriesRequest { from_index: RECORDS / 2, ..Default::default() };
                let mut call = AdminClient::new(channel).read_entries(read).await?.into_inner();
                call.message().await?.is_some()
            }
            Self::Submit(request) => {
                let requests = tokio_stream::once(request.clone()).chain(tokio_stream::pending());
                let mut call = LogClient::new(channel).submit_stream(requests).await?.into_inner();
                let result = call.message().await?.and_then(|answer| answer.result);
                let is_done = matches!(result, Some(v1::submit_stream_response::Result::Done(_)));
                return Ok(is_done.then(|| Box::new(call) as OpenCall));
            }
            Self::Append(request) => {
                StreamsClient::new(channel).append(request.clone()).await?;
                true
            }
        };
        Ok(is_served.then(|| Box::new(()) as OpenCall))
    }
}

/// A node that refuses a body resets the connection.
fn may_pass(error: &anyhow::Error) -> bool {
    use std::io::ErrorKind::{BrokenPipe, ConnectionReset};
    let kind = error.downcast_ref().map(std::io::Error::kind);
    matches!(kind, Some(BrokenPipe | ConnectionReset))
        || error.downcast_ref().is_some_and(|status| from_status(status).is_retryable())
}

/// Sends a frame of Kafka's protocol, and returns the response. A `Connection` would need a thread for
/// each client.
async fn exchange(address: &str, frame: &[u8]) -> anyhow::Result<Bytes> {
    let mut socket = TcpStream::connect(address).await?;
    socket.write_all(frame).await?;
    let mut response = vec![0; socket.read_u32().await? as usize];
    socket.read_exact(&mut response).await?;
    Ok(response.into())
}

/// Returns false if Kafka's client must try again after this code.
fn is_accepted(code: i16) -> anyhow::Result<bool> {
    match code {
        0 => Ok(true),
        NOT_LEADER_OR_FOLLOWER | REQUEST_TIMED_OUT => Ok(false),
        _ => bail!("Kafka's error code {code}"),
    }
}
