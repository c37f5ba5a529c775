//! A bare client of Kafka's protocol. It sends what it is given, once, and hides no code or size.
//!
//! The messages are those of `kafka-protocol`, so a node is checked against another codec than its
//! own. A malformed request goes over the same [`Connection`], as bytes.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
pub use kafka_protocol::messages;
pub use kafka_protocol::protocol::Request;
use kafka_protocol::protocol::{Decodable as _, Encodable as _, HeaderVersion as _, StrBytes};

pub use crate::make;

/// How long a connection waits for a response, and a node may take for a write.
const PATIENCE_MS: u16 = 20_000;
/// A node answers in order, so all requests can have the same id.
const CORRELATION_ID: i32 = 7;

/// Makes a structure of `kafka::messages`, which allow no literals. Other fields have their defaults.
#[macro_export]
macro_rules! make {
    ($($path:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        #[allow(unused_mut, reason = "some have only defaults")]
        let mut structure = $crate::kafka::messages::$($path)::+::default();
        $(structure.$field = $crate::make!(@value $field $($value)?);)*
        structure
    }};
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
}

/// A connection to one node. It dereferences to its stream, for tests that misuse that.
#[derive(Debug)]
pub struct Connection<S = TcpStream>(S);

impl Connection {
    /// Connects without TLS.
    pub fn open(address: &str) -> anyhow::Result<Self> {
        let socket = TcpStream::connect(address)?;
        socket.set_read_timeout(Some(Duration::from_millis(PATIENCE_MS.into())))?;
        socket.set_nodelay(true)?;
        Ok(Self(socket))
    }

    /// Opens a further connection to the same node.
    pub fn another(&self) -> anyhow::Result<Self> {
        Self::open(&self.0.peer_addr()?.to_string())
    }

    /// Puts a layer over the socket, such as TLS.
    pub fn wrap<S>(self, layer: impl FnOnce(TcpStream) -> S) -> Connection<S> {
        Connection(layer(self.0))
    }
}

impl<S: Read + Write> Connection<S> {
    /// Sends a request, and returns its response.
    pub fn ask<R: Request>(&mut self, version: i16, request: &R) -> anyhow::Result<R::Response> {
        self.send(version, request)?;
        self.receive::<R>(version)
    }

    /// Sends a request, and does not wait.
    pub fn send<R: Request>(&mut self, version: i16, request: &R) -> anyhow::Result<()> {
        Ok(self.0.write_all(&frame(version, request))?)
    }

    /// Returns the next response, which must be one to a request `R` of this version.
    pub fn receive<R: Request>(&mut self, version: i16) -> anyhow::Result<R::Response> {
        let response = self.receive_bytes()?.context("the node has closed the connection")?;
        decode::<R>(version, response)
    }

    /// Returns the next response without its length, or `None` if the node has closed the connection.
    pub fn receive_bytes(&mut self) -> anyhow::Result<Option<Bytes>> {
        let mut length = [0; 4];
        match self.0.read_exact(&mut length) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
            result => result.context("no response")?,
        }
        let length = u32::from_be_bytes(length);
        // Measurements read large responses, so the buffer is not filled with zeros first.
        let mut response = Vec::with_capacity(length as usize);
        (&mut self.0).take(length.into()).read_to_end(&mut response)?;
        ensure!(response.len() == length as usize, "a response is cut short");
        Ok(Some(response.into()))
    }

    /// Creates a topic with these settings. A refusal is an error.
    pub fn create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> anyhow::Result<()> {
        let topics = vec![new_topic(name, partitions, settings).with_replication_factor(1)];
        let request = make!(CreateTopicsRequest { topics, timeout_ms: PATIENCE_MS.into() });
        let created = self.ask(2, &request)?.topics.remove(0);
        ensure!(created.error_code == 0, "{created:?}");
        Ok(())
    }
}

impl<S> Deref for Connection<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.0
    }
}

impl<S> DerefMut for Connection<S> {
    fn deref_mut(&mut self) -> &mut S {
        &mut self.0
    }
}

/// Returns the bytes of a request, with its length and its header. It has no client id.
pub fn frame<R: Request>(version: i16, request: &R) -> Vec<u8> {
    let header = make!(RequestHeader {
        request_api_key: R::KEY,
        request_api_version: version,
        correlation_id: CORRELATION_ID,
        client_id: None,
    });
    let mut frame = vec![0; 4];
    header.encode(&mut frame, R::header_version(version)).expect("the header is well-formed");
    request.encode(&mut frame, version).expect("the request has only fields of its version");
    let length = u32::try_from(frame.len() - 4).expect("a request is shorter than 4 GiB");
    frame[..4].copy_from_slice(&length.to_be_bytes());
    frame
}

/// Decodes the response to a request `R` of this version, from its bytes without their length.
pub fn decode<R: Request>(version: i16, mut bytes: Bytes) -> anyhow::Result<R::Response> {
    let header_version = R::Response::header_version(version);
    let header = messages::ResponseHeader::decode(&mut bytes, header_version)?;
    ensure!(header.correlation_id == CORRELATION_ID, "{header:?}");
    let response = R::Response::decode(&mut bytes, version)?;
    ensure!(bytes.is_empty(), "{} bytes follow the response", bytes.len());
    Ok(response)
}

/// Returns a text as any of the codec's types for names.
pub fn text<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.to_owned()).into()
}

/// Returns a topic for `CreateTopics`, which leaves the number of replicas to the node.
pub fn new_topic(
    name: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) -> messages::create_topics_request::CreatableTopic {
    let config = |(name, value): &(&str, &str)| {
        make!(create_topics_request::CreatableTopicConfig {
            name: text(name),
            value: Some(text(value))
        })
    };
    make!(create_topics_request::CreatableTopic {
        name: text(name),
        num_partitions: partitions,
        replication_factor: -1,
        configs: settings.iter().map(config).collect(),
    })
}

/// Returns a `Produce` with `acks=all`, which has the same batch for each of these partitions.
pub fn produce(
    topic: &str,
    partitions: impl IntoIterator<Item = i32>,
    batch: &[u8],
) -> messages::ProduceRequest {
    let records = Some(Bytes::copy_from_slice(batch));
    let partition =
        |index| make!(produce_request::PartitionProduceData { index, records: records.clone() });
    let partition_data = partitions.into_iter().map(partition).collect();
    let topic = make!(produce_request::TopicProduceData { name: text(topic), partition_data });
    make!(ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: PATIENCE_MS.into(),
        topic_data: vec![topic],
    })
}

/// Returns a topic for `Fetch`. Each of `places` is a partition, and the offset to read it from.
pub fn fetch_topic(
    topic: &str,
    places: impl IntoIterator<Item = (i32, i64)>,
    partition_max_bytes: i32,
) -> messages::fetch_request::FetchTopic {
    let partition = |(partition, fetch_offset)| {
        make!(fetch_request::FetchPartition { partition, fetch_offset, partition_max_bytes })
    };
    let partitions = places.into_iter().map(partition).collect();
    make!(fetch_request::FetchTopic { topic: text(topic), partitions })
}

/// Returns an `OffsetCommit` of a client without membership. It has the same offset and note for the
/// first so many partitions of each topic.
pub fn commit(
    group: &str,
    topics: &[&str],
    partitions: i32,
    offset: i64,
    note: &str,
) -> messages::OffsetCommitRequest {
    let partition = |partition_index| {
        make!(offset_commit_request::OffsetCommitRequestPartition {
            partition_index,
            committed_offset: offset,
            committed_metadata: Some(text(note)),
        })
    };
    let topic = |name: &&str| {
        make!(offset_commit_request::OffsetCommitRequestTopic {
            name: text(name),
            partitions: (0..partitions).map(partition).collect(),
        })
    };
    make!(OffsetCommitRequest { group_id: text(group), topics: topics.iter().map(topic).collect() })
}

/// Sets the length and the checksum of a batch that was changed.
pub fn sealed(mut batch: Vec<u8>) -> Vec<u8> {
    let length = u32::try_from(batch.len() - 12).expect("a batch is shorter than 4 GiB");
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    let checksum = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&checksum.to_be_bytes());
    batch
}
