//! Measures the peak memory of the nodes under crowds of readers and writers, with the default limits.

use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bytes::{Buf as _, BufMut as _, Bytes};
use flate2::Compression;
use flate2::write::GzEncoder;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tercet_client::v1::admin_client::AdminClient;
use tercet_client::v1::log_client::LogClient;
use tercet_client::v1::streams_client::StreamsClient;
use tercet_client::{from_status, v1};
use tercet_replica::{Header, StreamRecord};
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

/// A list of topics with the partition 0 of `default`.
const PARTITION: &[u8] = b"\0\0\0\x01\0\x07default\0\0\0\x01\0\0\0\0";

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
    let (length, checksum) = (u32::try_from(batch.len())?, crc32c::crc32c(&batch[21..]));
    batch[8..12].copy_from_slice(&(length - 12).to_be_bytes());
    batch[17..21].copy_from_slice(&checksum.to_be_bytes());
    // The header, no transactional id, and acks=all.
    let mut request = b"\0\0\0\x03\0\0\0\0\xff\xff\xff\xff\xff\xff".to_vec();
    request.put_u32(600_000);
    request.extend([PARTITION, &length.to_be_bytes(), &batch].concat());
    Ok(request.into())
}

/// Returns a `Fetch` 4 from the offset 0, without a wait and a limit.
fn fetch() -> Vec<u8> {
    let (header, all) = (b"\0\x01\0\x04\0\0\0\0\xff\xff", i32::MAX.to_be_bytes());
    [&header[..], &[0xff; 4], &[0; 8], &all, &[0], PARTITION, &[0; 8], &all].concat()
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
            Self::Fetch => kafka(address, &fetch(), 8).await? > RECORD_BYTES,
            Self::Produce(request) => kafka(address, request, 4).await? > 0,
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

/// Returns the length of the response, whose topics begin at `topics_at`, or 0 if the client must try again.
async fn kafka(address: &str, request: &[u8], topics_at: usize) -> anyhow::Result<usize> {
    let mut socket = TcpStream::connect(address).await?;
    socket.write_all(&[&u32::try_from(request.len())?.to_be_bytes(), request].concat()).await?;
    let mut response = vec![0; socket.read_u32().await? as usize];
    socket.read_exact(&mut response).await?;
    let code = (&response[topics_at + PARTITION.len()..]).get_i16();
    match code {
        0 => Ok(response.len()),
        NOT_LEADER_OR_FOLLOWER | REQUEST_TIMED_OUT => Ok(0),
        _ => bail!("Kafka's error code {code}"),
    }
}
