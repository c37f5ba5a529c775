//! Brokers of Kafka on loopback, as the source of an import. Each has its own view of the cluster, so they can
//! disagree. A topic has one partition.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::{Buf as _, Bytes};
use kafka_protocol::messages::{self as m, ApiKey};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use tercet_import::source::Code;
use tercet_streams::format::kafka::BatchHead;

/// The last version of a fetch that has the names of topics.
const FETCH_VERSION: i16 = 12;
/// How long a fetch without records waits at most.
const WAIT: Duration = Duration::from_millis(10);

/// One broker's view of its cluster.
#[derive(Clone, Default)]
pub(crate) struct View {
    /// The ids of the brokers that it lists.
    pub(crate) listed: Vec<i32>,
    pub(crate) topics: BTreeMap<&'static str, Topic>,
    /// The groups that it coordinates.
    pub(crate) groups: BTreeMap<&'static str, Offset>,
    /// Whether it closes each connection without an answer.
    pub(crate) is_cut_off: bool,
}

#[derive(Clone)]
pub(crate) struct Topic {
    pub(crate) leader: i32,
    pub(crate) epoch: i32,
    pub(crate) batches: Vec<Vec<u8>>,
    pub(crate) end: i64,
    pub(crate) is_compacted: bool,
    pub(crate) fault: Option<Fault>,
}

/// A fault in the fetches of a topic.
#[derive(Clone, Copy)]
pub(crate) enum Fault {
    /// The next fetches get this code, as many as the number says.
    Refuses(Code, u32),
    /// All batches but the last come only to a fetch that waits so many milliseconds.
    Tiered(i32),
    /// The response announces a gigabyte.
    Enormous,
}

#[derive(Clone)]
pub(crate) struct Offset {
    pub(crate) topic: &'static str,
    pub(crate) offset: i64,
    pub(crate) metadata: String,
}

/// The brokers have the ids from 1 on.
pub(crate) struct MockKafka {
    addresses: Vec<SocketAddr>,
    views: Vec<Arc<Mutex<View>>>,
}

/// One broker, as its connections see it.
#[derive(Clone)]
struct Broker {
    id: i32,
    addresses: Vec<SocketAddr>,
    view: Weak<Mutex<View>>,
}

impl Topic {
    /// Returns a topic that broker 1 leads, and that ends with its last batch.
    pub(crate) fn of(batches: Vec<Vec<u8>>) -> Self {
        let end = batches.last().map_or(0, |batch| end_of(batch));
        Self { leader: 1, epoch: 0, batches, end, is_compacted: false, fault: None }
    }

    /// Returns the code for a request to a broker. The epoch -1 stands for any.
    fn refusal(&self, broker: i32, epoch: i32) -> Option<Code> {
        if epoch > self.epoch {
            Some(Code::UNKNOWN_LEADER_EPOCH)
        } else if (0..self.epoch).contains(&epoch) {
            Some(Code::FENCED_LEADER_EPOCH)
        } else {
            (self.leader != broker).then_some(Code::NOT_LEADER_OR_FOLLOWER)
        }
    }
}

impl MockKafka {
    pub(crate) fn start(count: i32) -> anyhow::Result<Self> {
        let listeners: Vec<_> =
            (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
        let addresses: Vec<_> =
            listeners.iter().map(TcpListener::local_addr).collect::<Result<_, _>>()?;
        let mut views = Vec::new();
        for (id, listener) in (1..).zip(listeners) {
            let listed = (1..=count).collect();
            let view = Arc::new(Mutex::new(View { listed, ..View::default() }));
            let broker = Broker { id, addresses: addresses.clone(), view: Arc::downgrade(&view) };
            std::thread::spawn(move || broker.accept(&listener));
            views.push(view);
        }
        Ok(Self { addresses, views })
    }

    pub(crate) fn address(&self, broker: usize) -> SocketAddr {
        self.addresses[broker - 1]
    }

    pub(crate) fn change<T>(&self, broker: usize, change: impl FnOnce(&mut View) -> T) -> T {
        change(&mut self.views[broker - 1].lock().expect("no broker panics"))
    }

    pub(crate) fn put(&self, broker: usize, name: &'static str, topic: Topic) {
        self.change(broker, |view| view.topics.insert(name, topic));
    }
}

impl Drop for MockKafka {
    fn drop(&mut self) {
        self.views.clear();
        // Each listener wakes up, and finds its view gone.
        for address in &self.addresses {
            drop(TcpStream::connect(address));
        }
    }
}

impl Broker {
    fn accept(&self, listener: &TcpListener) {
        while let Ok((stream, _)) = listener.accept()
            && self.view.strong_count() > 0
        {
            let broker = self.clone();
            std::thread::spawn(move || broker.serve(stream));
        }
    }

    /// Ends with an error, which closes the connection.
    fn serve(&self, mut stream: TcpStream) -> anyhow::Result<()> {
        stream.set_nodelay(true)?;
        loop {
            let mut size = [0; 4];
            stream.read_exact(&mut size)?;
            let mut frame = vec![0; u32::from_be_bytes(size) as usize];
            stream.read_exact(&mut frame)?;
            let mut frame = Bytes::from(frame);
            let key = ApiKey::try_from((&frame[..]).get_i16()).ok().context("an unknown key")?;
            let version = (&frame[2..]).get_i16();
            let header = m::RequestHeader::decode(&mut frame, key.request_header_version(version))?;
            let mut out = Vec::new();
            m::ResponseHeader::default()
                .with_correlation_id(header.correlation_id)
                .encode(&mut out, key.response_header_version(version))?;
            let size = match self.answer(key, version, frame)? {
                Some(body) => {
                    out.extend(body);
                    u32::try_from(out.len())?
                }
                None => 1 << 30,
            };
            stream.write_all(&[&size.to_be_bytes()[..], &out].concat())?;
        }
    }

    /// Returns the body of a response, or `None` for an enormous one.
    #[allow(clippy::wildcard_enum_match_arm, reason = "an importer sends no other request")]
    fn answer(
        &self,
        key: ApiKey,
        version: i16,
        mut body: Bytes,
    ) -> anyhow::Result<Option<Vec<u8>>> {
        let view = self.view.upgrade().context("the test has ended")?;
        let mut view = view.lock().expect("no broker panics");
        anyhow::ensure!(!view.is_cut_off);
        let mut out = Vec::new();
        let body = &mut body;
        match key {
            ApiKey::ApiVersions => versions().encode(&mut out, version),
            ApiKey::Metadata => {
                self.metadata(&view, Decodable::decode(body, version)?).encode(&mut out, version)
            }
            ApiKey::ListOffsets => {
                self.offsets(&view, &Decodable::decode(body, version)?).encode(&mut out, version)
            }
            ApiKey::Fetch => {
                let request = Decodable::decode(body, version)?;
                let Some(response) = self.fetch(&mut view, &request) else { return Ok(None) };
                response.encode(&mut out, version)
            }
            ApiKey::DescribeConfigs => {
                settings(&view, &Decodable::decode(body, version)?).encode(&mut out, version)
            }
            ApiKey::DescribeLogDirs => {
                m::DescribeLogDirsResponse::default().encode(&mut out, version)
            }
            ApiKey::ListGroups => groups(&view).encode(&mut out, version),
            ApiKey::DescribeGroups => {
                let group = m::describe_groups_response::DescribedGroup::default();
                let groups = vec![group.with_group_state(text("Empty"))];
                m::DescribeGroupsResponse::default().with_groups(groups).encode(&mut out, version)
            }
            ApiKey::OffsetFetch => {
                group_offsets(&view, &Decodable::decode(body, version)?).encode(&mut out, version)
            }
            _ => bail!("{key:?} may change the source"),
        }?;
        Ok(Some(out))
    }

    fn metadata(&self, view: &View, request: m::MetadataRequest) -> m::MetadataResponse {
        use m::metadata_response::*;
        let brokers = (1..).zip(&self.addresses).filter(|(id, _)| view.listed.contains(id));
        let brokers = brokers.map(|(id, address): (i32, _)| {
            MetadataResponseBroker::default()
                .with_node_id(id.into())
                .with_host(text("127.0.0.1"))
                .with_port(address.port().into())
        });
        let names: Vec<m::TopicName> = match request.topics {
            Some(asked) => asked.into_iter().filter_map(|topic| topic.name).collect(),
            None => view.topics.keys().map(|name| text(name)).collect(),
        };
        let describe = |name: m::TopicName| {
            let described = match view.topics.get(name.as_str()) {
                Some(topic) => {
                    let partition = MetadataResponsePartition::default()
                        .with_leader_id(topic.leader.into())
                        .with_leader_epoch(topic.epoch);
                    MetadataResponseTopic::default().with_partitions(vec![partition])
                }
                None => MetadataResponseTopic::default()
                    .with_error_code(Code::UNKNOWN_TOPIC_OR_PARTITION.0),
            };
            described.with_name(Some(name))
        };
        MetadataResponse::default()
            .with_cluster_id(Some(text("mock")))
            .with_brokers(brokers.collect())
            .with_topics(names.into_iter().map(describe).collect())
    }

    fn offsets(&self, view: &View, request: &m::ListOffsetsRequest) -> m::ListOffsetsResponse {
        use m::list_offsets_response::*;
        const EARLIEST: i64 = -2;
        let answer = |asked: &m::list_offsets_request::ListOffsetsTopic| {
            let topic = &view.topics[asked.name.as_str()];
            let wanted = &asked.partitions[0];
            let refusal = topic.refusal(self.id, wanted.current_leader_epoch);
            let partition = ListOffsetsPartitionResponse::default()
                .with_error_code(refusal.map_or(0, |code| code.0))
                .with_offset(if wanted.timestamp == EARLIEST { 0 } else { topic.end });
            ListOffsetsTopicResponse::default()
                .with_name(asked.name.clone())
                .with_partitions(vec![partition])
        };
        ListOffsetsResponse::default().with_topics(request.topics.iter().map(answer).collect())
    }

    fn fetch(&self, view: &mut View, request: &m::FetchRequest) -> Option<m::FetchResponse> {
        use m::fetch_response::*;
        let mut responses = Vec::new();
        let mut is_empty = true;
        for asked in &request.topics {
            let topic = view.topics.get_mut(asked.topic.as_str())?;
            let wanted = &asked.partitions[0];
            let mut refusal = topic.refusal(self.id, wanted.current_leader_epoch);
            let first = topic.batches.partition_point(|batch| end_of(batch) <= wanted.fetch_offset);
            let mut batches = &topic.batches[first..];
            match &mut topic.fault {
                Some(Fault::Refuses(code, left @ 1..)) => {
                    refusal = Some(*code);
                    *left -= 1;
                }
                Some(Fault::Tiered(ms)) if request.max_wait_ms < *ms && batches.len() > 1 => {
                    batches = &[];
                }
                Some(Fault::Enormous) => return None,
                Some(Fault::Refuses(..) | Fault::Tiered(_)) | None => {}
            }
            is_empty &= batches.is_empty();
            let partition = PartitionData::default()
                .with_error_code(refusal.map_or(0, |code| code.0))
                .with_high_watermark(topic.end)
                .with_last_stable_offset(topic.end)
                .with_log_start_offset(0)
                .with_records(Some(batches.concat().into()));
            let response = FetchableTopicResponse::default().with_topic(asked.topic.clone());
            responses.push(response.with_partitions(vec![partition]));
        }
        if is_empty {
            std::thread::sleep(WAIT);
        }
        Some(FetchResponse::default().with_responses(responses))
    }
}

fn versions() -> m::ApiVersionsResponse {
    let of_key = |key: i16| {
        let highest = if key == ApiKey::Fetch as i16 { FETCH_VERSION } else { i16::MAX };
        m::api_versions_response::ApiVersion::default().with_api_key(key).with_max_version(highest)
    };
    m::ApiVersionsResponse::default().with_api_keys((0..40).map(of_key).collect())
}

fn settings(view: &View, request: &m::DescribeConfigsRequest) -> m::DescribeConfigsResponse {
    use m::describe_configs_response::*;
    let describe = |asked: &m::describe_configs_request::DescribeConfigsResource| {
        let topic = view.topics.get(asked.resource_name.as_str());
        let policy =
            if topic.is_some_and(|topic| topic.is_compacted) { "compact" } else { "delete" };
        let setting = DescribeConfigsResourceResult::default()
            .with_name(text("cleanup.policy"))
            .with_value(Some(text(policy)));
        DescribeConfigsResult::default()
            .with_resource_name(asked.resource_name.clone())
            .with_configs(vec![setting])
    };
    let results = request.resources.iter().map(describe).collect();
    DescribeConfigsResponse::default().with_results(results)
}

fn groups(view: &View) -> m::ListGroupsResponse {
    let listed = |name: &&str| {
        m::list_groups_response::ListedGroup::default()
            .with_group_id(text(name))
            .with_group_type(text("classic"))
    };
    m::ListGroupsResponse::default().with_groups(view.groups.keys().map(listed).collect())
}

fn group_offsets(view: &View, request: &m::OffsetFetchRequest) -> m::OffsetFetchResponse {
    use m::offset_fetch_response::*;
    let stored = &view.groups[request.group_id.as_str()];
    let partition = OffsetFetchResponsePartition::default()
        .with_committed_offset(stored.offset)
        .with_metadata(Some(text(&stored.metadata)));
    let topic = OffsetFetchResponseTopic::default()
        .with_name(text(stored.topic))
        .with_partitions(vec![partition]);
    OffsetFetchResponse::default().with_topics(vec![topic])
}

fn end_of(batch: &[u8]) -> i64 {
    BatchHead::of(batch).expect("it is a batch").next_seq().cast_signed() - 1
}

fn text<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.to_owned()).into()
}
