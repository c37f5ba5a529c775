//! The client against a broker on loopback, whose messages another codec reads and writes.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Buf as _;
use kafka_protocol::messages::{self as m, ApiKey};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use proptest::prelude::*;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;
use x509_cert::der::asn1::BitString;
use x509_cert::der::{Any, Decode as _, Encode as _, Tagged as _};

use super::*;
use crate::for_fuzzing;

const LIMITS: FetchLimits =
    FetchLimits { bytes: 1000, partition_bytes: 100, wait: Duration::from_millis(5) };
const ID: [u8; 16] = [7; 16];
const PLAIN: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
                     sasl.username=al\nsasl.password=hunter2";

/// Makes a message of the other codec, whose structures cannot be written as literals.
macro_rules! make {
    ($kind:path { $($field:ident: $value:expr),* $(,)? }) => {{
        let mut it = <$kind>::default();
        $(it.$field = $value;)*
        it
    }};
}

/// A cluster of one broker, with the topics `a` and `b`, and a group of each kind that is named after it.
#[derive(Default)]
struct Broker {
    /// The highest version of every request.
    version: i16,
    /// The port that it advertises, if that is not its own.
    advertised: Option<u16>,
    /// The bytes that it sends for one kind of request, before it closes the connection.
    fault: Option<(ApiKey, Vec<u8>)>,
    session_ms: i64,
    has_offline_groups: bool,
    tls: Option<tokio_rustls::TlsAcceptor>,
    connections: AtomicUsize,
    /// The bodies of its responses.
    sent: Mutex<Vec<Vec<u8>>>,
}

fn newest() -> Broker {
    Broker { version: 20, ..Broker::default() }
}

fn text<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.to_owned()).into()
}

fn source_at(port: u16, properties: &str) -> Source {
    let text = format!("bootstrap.servers=127.0.0.1:{port}\n{properties}");
    Source::new(&Properties::parse(&text, false).unwrap())
}

fn led(topic: &str, partition: i32) -> Led {
    Led { topic: topic.to_owned(), partition, epoch: 3 }
}

fn wants() -> Vec<Want> {
    let want = |(topic, topic_id, partition): (&str, _, _)| Want {
        topic: topic.to_owned(),
        topic_id,
        partition,
        offset: 5,
        epoch: 3,
    };
    [("a", ID, 1), ("b", [8; 16], 0), ("a", ID, 0)].map(want).into()
}

impl Broker {
    async fn start(self, properties: &str) -> (Arc<Self>, Source) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let this = Arc::new(Self { advertised: self.advertised.or(Some(port)), ..self });
        let broker = Arc::clone(&this);
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                broker.connections.fetch_add(1, SeqCst);
                let broker = Arc::clone(&broker);
                tokio::spawn(async move {
                    match &broker.tls {
                        Some(tls) => broker.serve(tls.accept(tcp).await?).await,
                        None => broker.serve(tcp).await,
                    }
                });
            }
        });
        (this, source_at(port, properties))
    }

    async fn serve(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> std::io::Result<()> {
        loop {
            let mut frame = vec![0; stream.read_u32().await?.min(4096) as usize];
            if frame.len() == 4096 {
                return Ok(());
            }
            stream.read_exact(&mut frame).await?;
            let mut frame = Bytes::from(frame);
            let (key, version) = ((&frame[..]).get_i16(), (&frame[2..]).get_i16());
            let key = ApiKey::try_from(key).unwrap();
            if let Some((_, bytes)) = self.fault.as_ref().filter(|fault| fault.0 == key) {
                return stream.write_all(bytes).await;
            }
            let header = m::RequestHeader::decode(&mut frame, key.request_header_version(version));
            let mut out = Vec::new();
            make!(m::ResponseHeader { correlation_id: header.unwrap().correlation_id })
                .encode(&mut out, key.response_header_version(version))
                .unwrap();
            let body = self.answer(key, version, frame);
            let size = u32::try_from(out.len() + body.len()).unwrap().to_be_bytes();
            stream.write_all(&[&size[..], &out, &body].concat()).await?;
            self.sent.lock().unwrap().push(body);
        }
    }

    #[allow(clippy::wildcard_enum_match_arm, reason = "any other request fails the test")]
    fn answer(&self, key: ApiKey, v: i16, body: Bytes) -> Vec<u8> {
        fn with<Q: Decodable, A: Encodable>(
            v: i16,
            mut body: Bytes,
            f: impl Fn(Q) -> A,
        ) -> Vec<u8> {
            let mut out = Vec::new();
            f(Q::decode(&mut body, v).unwrap()).encode(&mut out, v).unwrap();
            assert!(body.is_empty(), "a request has no further bytes");
            out
        }
        let not_found = |is_found: bool| if is_found { 0 } else { Code::GROUP_ID_NOT_FOUND.0 };
        match key {
            ApiKey::ApiVersions => with(v, body, |_: m::ApiVersionsRequest| {
                let one = |key| {
                    make!(m::api_versions_response::ApiVersion {
                        api_key: key,
                        max_version: self.version
                    })
                };
                make!(m::ApiVersionsResponse { api_keys: (0..90).map(one).collect() })
            }),
            ApiKey::SaslHandshake => with(v, body, |q: m::SaslHandshakeRequest| {
                make!(m::SaslHandshakeResponse {
                    error_code: if &*q.mechanism == "SCRAM-SHA-512" { 33 } else { 0 },
                    mechanisms: vec![text("PLAIN"), text("hunter2")]
                })
            }),
            ApiKey::SaslAuthenticate => with(v, body, |q: m::SaslAuthenticateRequest| {
                let said = std::str::from_utf8(&q.auth_bytes).unwrap();
                // For SCRAM it poses as a server that knows the password.
                let posed = match said.strip_prefix("n,,n=al,r=") {
                    Some(nonce) => format!("r={nonce}x,s=AQID,i=4096"),
                    None => "v=AQID".to_owned(),
                };
                make!(m::SaslAuthenticateResponse {
                    error_code: if said.starts_with("\0bo") { 58 } else { 0 },
                    error_message: Some(text(said)),
                    auth_bytes: posed.into(),
                    session_lifetime_ms: self.session_ms
                })
            }),
            ApiKey::Metadata => with(v, body, |q: m::MetadataRequest| {
                use m::metadata_response::*;
                assert!(!q.allow_auto_topic_creation);
                let partition = |(number, leader): (i32, i32)| {
                    make!(MetadataResponsePartition {
                        partition_index: number,
                        leader_id: leader.into(),
                        leader_epoch: 3,
                        replica_nodes: vec![1.into(), 2.into()]
                    })
                };
                let topic = |called| {
                    make!(MetadataResponseTopic {
                        name: called,
                        topic_id: "07".repeat(16).parse().unwrap(),
                        partitions: [(1, -1), (0, 1)].map(partition).into()
                    })
                };
                let mut offsets = topic(Some(text("__consumer_offsets")));
                offsets.partitions.retain(|it| self.has_offline_groups || it.leader_id == 1);
                make!(MetadataResponse {
                    cluster_id: Some(text("cluster")),
                    brokers: vec![make!(MetadataResponseBroker {
                        node_id: 1.into(),
                        host: text("127.0.0.1"),
                        port: self.advertised.unwrap().into()
                    })],
                    topics: match q.topics {
                        Some(asked) => asked.into_iter().rev().map(|it| topic(it.name)).collect(),
                        None => vec![topic(Some(text("A"))), offsets],
                    }
                })
            }),
            ApiKey::ListOffsets => with(v, body, |q: m::ListOffsetsRequest| {
                use m::list_offsets_response::*;
                let topic = |it: &m::list_offsets_request::ListOffsetsTopic| {
                    let partitions = it.partitions.iter().map(|p| {
                        assert_eq!(p.current_leader_epoch, if v >= 4 { 3 } else { -1 });
                        make!(ListOffsetsPartitionResponse {
                            partition_index: p.partition_index,
                            error_code: if p.partition_index == 1 { 6 } else { 0 },
                            offset: if p.timestamp == -2 {
                                2
                            } else {
                                9 - i64::from(q.isolation_level)
                            }
                        })
                    });
                    make!(ListOffsetsTopicResponse {
                        name: it.name.clone(),
                        partitions: partitions.collect()
                    })
                };
                make!(ListOffsetsResponse { topics: q.topics.iter().map(topic).collect() })
            }),
            ApiKey::Fetch => with(v, body, |q: m::FetchRequest| {
                use m::fetch_response::*;
                assert_eq!((q.isolation_level, q.max_bytes, q.session_epoch), (1, 1000, -1));
                let partition = |p: &m::fetch_request::FetchPartition| {
                    assert_eq!((p.fetch_offset, p.partition_max_bytes), (5, 100));
                    assert_eq!(p.current_leader_epoch, if v >= 9 { 3 } else { -1 });
                    make!(PartitionData {
                        partition_index: p.partition,
                        error_code: 74 * i16::from(p.partition == 1),
                        high_watermark: 9,
                        last_stable_offset: 8,
                        log_start_offset: 2,
                        aborted_transactions: Some(vec![make!(AbortedTransaction {
                            producer_id: 4.into(),
                            first_offset: 6
                        })]),
                        records: Some(Bytes::from(vec![1; 100_000]))
                    })
                };
                let topic = |it: &m::fetch_request::FetchTopic| {
                    make!(FetchableTopicResponse {
                        topic: it.topic.clone(),
                        topic_id: it.topic_id,
                        partitions: it.partitions.iter().map(partition).collect()
                    })
                };
                let is_throttled = q.max_wait_ms == 0;
                let topics = q.topics.iter().rev().filter(|_| !is_throttled).map(topic);
                make!(FetchResponse { responses: topics.collect() })
            }),
            ApiKey::DescribeConfigs => with(v, body, |q: m::DescribeConfigsRequest| {
                use m::describe_configs_response::*;
                let setting = |source| {
                    make!(DescribeConfigsResourceResult {
                        name: text("n"),
                        value: None,
                        config_source: source
                    })
                };
                let result = |it: &m::describe_configs_request::DescribeConfigsResource| {
                    assert_eq!((it.resource_type, &it.configuration_keys), (2, &None));
                    make!(DescribeConfigsResult {
                        resource_name: it.resource_name.clone(),
                        error_code: 29 * i16::from(&*it.resource_name == "b"),
                        configs: [1, 5].map(setting).into()
                    })
                };
                make!(DescribeConfigsResponse { results: q.resources.iter().map(result).collect() })
            }),
            ApiKey::DescribeLogDirs => with(v, body, |_: m::DescribeLogDirsRequest| {
                use m::describe_log_dirs_response::*;
                let directory = |(name, bytes)| {
                    let all = vec![make!(DescribeLogDirsPartition { partition_size: bytes })];
                    make!(DescribeLogDirsResult {
                        topics: vec![make!(DescribeLogDirsTopic {
                            name: text(name),
                            partitions: all
                        })]
                    })
                };
                make!(DescribeLogDirsResponse {
                    results: [("a", 70), ("a", 60), ("c", 1)].map(directory).into()
                })
            }),
            ApiKey::ListGroups => with(v, body, |_: m::ListGroupsRequest| {
                let group = |name| {
                    make!(m::list_groups_response::ListedGroup {
                        group_id: text(name),
                        group_type: text(name),
                        protocol_type: text("consumer"),
                        group_state: text("Stable")
                    })
                };
                make!(m::ListGroupsResponse {
                    groups: ["streams", "share", "consumer", "classic"].map(group).into()
                })
            }),
            ApiKey::DescribeGroups => with(v, body, |q: m::DescribeGroupsRequest| {
                use m::describe_groups_response::*;
                let state = if q.groups[0].as_str() == "classic" { "Stable" } else { "Dead" };
                let one = vec![DescribedGroupMember::default()];
                make!(DescribeGroupsResponse {
                    groups: vec![make!(DescribedGroup { group_state: text(state), members: one })]
                })
            }),
            ApiKey::ConsumerGroupDescribe => with(v, body, |q: m::ConsumerGroupDescribeRequest| {
                use m::consumer_group_describe_response::*;
                make!(ConsumerGroupDescribeResponse {
                    groups: vec![make!(DescribedGroup {
                        error_code: not_found(q.group_ids[0].as_str() == "consumer"),
                        members: vec![Member::default(); 2]
                    })]
                })
            }),
            ApiKey::ShareGroupDescribe => with(v, body, |q: m::ShareGroupDescribeRequest| {
                use m::share_group_describe_response::*;
                make!(ShareGroupDescribeResponse {
                    groups: vec![make!(DescribedGroup {
                        error_code: not_found(q.group_ids[0].as_str() == "share"),
                        members: vec![Member::default(); 3]
                    })]
                })
            }),
            ApiKey::StreamsGroupDescribe => with(v, body, |q: m::StreamsGroupDescribeRequest| {
                use m::streams_group_describe_response::*;
                let is_found = q.group_ids[0].as_str() == "streams";
                let topic =
                    make!(TopicInfo { name: text("t"), topic_configs: vec![KeyValue::default()] });
                let part = make!(Subtopology {
                    source_topics: vec![text("a")],
                    state_changelog_topics: vec![topic]
                });
                make!(StreamsGroupDescribeResponse {
                    groups: vec![make!(DescribedGroup {
                        error_code: not_found(is_found),
                        members: vec![Member::default(); 4],
                        topology: is_found
                            .then(|| make!(Topology { subtopologies: Some(vec![part]) }))
                    })]
                })
            }),
            ApiKey::OffsetFetch => with(v, body, |q: m::OffsetFetchRequest| {
                use m::offset_fetch_response::*;
                assert_eq!((&q.topics, q.require_stable), (&None, v >= 7));
                let partition = |(number, offset)| {
                    make!(OffsetFetchResponsePartition {
                        partition_index: number,
                        committed_offset: offset,
                        metadata: Some(text("note")),
                        error_code: 88 * i16::from(q.group_id.as_str() == "share")
                    })
                };
                let all = [(0, -1), (1, 7)].map(partition).into();
                make!(OffsetFetchResponse {
                    topics: vec![make!(OffsetFetchResponseTopic {
                        name: text("a"),
                        partitions: all
                    })]
                })
            }),
            _ => panic!("{key:?} may change the source"),
        }
    }
}

/// Sends every request to a broker with this highest version, and returns its responses.
async fn ask_all(version: i16) -> Vec<Vec<u8>> {
    let (broker, source) = Broker { version, ..newest() }.start(PLAIN).await;
    let names = ["a".to_owned(), "b".to_owned()];
    // A broker has one highest version for all requests here. The oldest versions need no metadata.
    if version < 4 {
        let error = source.metadata(None, Hearing::All).await.unwrap_err();
        assert_eq!(error.cause, Cause::Unsupported("Metadata"));
        let link = Link::new(source.properties.servers[0].clone(), true);
        source.known().informant = Some(Arc::clone(&link));
        source.known().brokers.insert(1, Arc::clone(&link));
        assert_eq!(source.ask(&link, &requests::list_groups(1)).await.unwrap().len(), 4);
        assert_eq!(source.ask(&link, &requests::describe_log_dirs()).await.unwrap().len(), 3);
        assert!(source.ask(&link, &requests::describe_configs(&names)).await.unwrap()[0].is_ok());
        assert_eq!(source.ask(&link, &requests::describe_group("classic")[0].1).await, Ok(Some(1)));
        let first = source.offsets(1, &[led("a", 0)], Position::First).await;
        assert_eq!(first.ok(), (version >= 2).then(|| vec![Ok(2)]));
        let offsets = source.ask(&link, &requests::offset_fetch("classic")).await;
        assert_eq!(offsets.ok().map(|all| all[0].offset), (version >= 3).then_some(7));
        return std::mem::take(&mut broker.sent.lock().unwrap());
    }
    let Metadata { cluster_id, topics } =
        source.metadata(Some(&names), Hearing::All).await.unwrap();
    let epoch = if version >= 7 { 3 } else { -1 };
    let expected = Topic {
        name: "a".into(),
        id: if version >= 10 { ID } else { [0; 16] },
        is_internal: false,
        error: None,
        partitions: [Some(1), None].map(|leader| Partition { leader, epoch }).into(),
    };
    assert_eq!((&*cluster_id, &topics[0], &*topics[1].name), ("cluster", &expected, "b"));

    let partitions = [led("b", 1), led("a", 0), led("a", 0)];
    for (which, at) in [(Position::First, 2), (Position::Stable, 8), (Position::End, 9)] {
        let offsets = source.offsets(1, &partitions, which).await.unwrap();
        assert_eq!(offsets, [Err(Code::NOT_LEADER_OR_FOLLOWER), Ok(at), Ok(at)]);
    }
    if version >= 5 {
        let (aborted, records) = (vec![(4, 6)], vec![1; 100_000].into());
        let it = Ok(Fetched { first_offset: 2, stable_offset: 8, end_offset: 9, aborted, records });
        let fetched = source.fetch(1, &wants(), LIMITS).await.unwrap();
        assert!(fetched == [Err(Code::FENCED_LEADER_EPOCH), it.clone(), it]);
    }
    let setting = |is_set_on_topic| Setting { name: "n".into(), value: None, is_set_on_topic };
    let settings = [Ok([true, false].map(setting).into()), Err(Code::TOPIC_AUTHORIZATION_FAILED)];
    assert_eq!(source.settings(&names).await.unwrap(), settings);
    assert_eq!(source.sizes(&names).await.unwrap(), [(("a".to_owned(), 0), 70)].into());

    let groups = source.groups().await.unwrap();
    assert_eq!((groups.len(), &*groups[0].state), (4, "Stable"));
    for (group, members) in groups.iter().zip(1..) {
        assert_eq!(group.kind, if version >= 5 { &group.name } else { "" });
        assert_eq!(source.members(group).await, Ok(members));
    }
    let gone = Group { name: "gone".into(), ..groups[0].clone() };
    assert_eq!(source.members(&gone).await, Ok(0));
    assert!(source.members(&Group { kind: "new".into(), ..gone }).await.is_err());
    let offset =
        GroupOffset { topic: "a".into(), partition: 1, offset: 7, metadata: "note".into() };
    assert_eq!(source.group_offsets(&groups[0]).await.unwrap(), [offset]);
    assert!(source.group_offsets(&groups[2]).await.unwrap_err().is_retriable());
    std::mem::take(&mut broker.sent.lock().unwrap())
}

#[tokio::test]
async fn every_version_agrees_with_another_codec() {
    for version in 1..=14 {
        ask_all(version).await;
    }
}

#[tokio::test]
async fn no_damaged_response_causes_a_panic() {
    let mut bodies = [ask_all(6).await, ask_all(13).await].concat();
    bodies.iter_mut().for_each(|body| body.truncate(300));
    let damage = proptest::collection::vec(any::<(proptest::sample::Index, u8)>(), 0..4);
    let bodies = proptest::sample::select(bodies);
    proptest!(crate::seeded(), |(mut body in bodies, damage in damage)| {
        for (at, byte) in damage {
            *at.get_mut(&mut body) = byte;
        }
        for (kind, version) in (0..for_fuzzing::KINDS).flat_map(|k| (0..9).map(move |v| (k, v))) {
            for_fuzzing::response(&[&[kind, version], &body[..]].concat());
        }
    });
}

#[tokio::test]
async fn a_malformed_answer_is_an_error() {
    let frame = |body: &[u8]| [&u32::try_from(body.len()).unwrap().to_be_bytes(), body].concat();
    // The fetch is the second request of its connection. Its response has no tags, throttle or error.
    let head = [&[0, 0, 0, 2][..], &[0; 11]].concat();
    let malformed = Cause::Malformed("Fetch");
    let bytes_max = LIMITS.bytes + requests::FETCH_EXCESS_BYTES;
    for (bytes, expected) in [
        (vec![0xff; 4], malformed.clone()),
        (frame(&[]), malformed.clone()),
        (frame(&[&[0, 0, 0, 9], &head[4..], &[1, 0]].concat()), malformed.clone()),
        (frame(&[&head[..], &[0xff, 0xff, 0xff, 0xff, 7]].concat()), malformed.clone()),
        // It has a topic that was not asked for, and none of those that were.
        (frame(&[&head[..], &[2], &[9; 16], &[1, 0, 0]].concat()), malformed),
        (vec![1, 0, 0, 0, 0], Cause::Closed),
        (vec![0x40, 0, 0, 0], Cause::TooLarge { request: "Fetch", bytes: 1 << 30, bytes_max }),
    ] {
        let (_, source) =
            Broker { fault: Some((ApiKey::Fetch, bytes)), ..newest() }.start("").await;
        let error = source.fetch(1, &wants(), LIMITS).await.unwrap_err();
        assert_eq!((error.is_retriable(), &error.cause), (expected == Cause::Closed, &expected));
    }
}

#[tokio::test]
async fn an_empty_answer_passes_neither_for_no_records_nor_for_no_groups() {
    let (_, source) = Broker { has_offline_groups: true, ..newest() }.start("").await;
    let throttled = source.fetch(1, &wants(), FetchLimits { wait: Duration::ZERO, ..LIMITS }).await;
    assert_eq!(throttled.unwrap(), vec![Err(Code::THROTTLING_QUOTA_EXCEEDED); 3]);
    assert!(source.groups().await.unwrap_err().is_retriable());
}

#[tokio::test]
async fn an_error_names_the_next_step_and_no_password() {
    let greeting =
        |bytes: &[u8]| Broker { fault: Some((ApiKey::ApiVersions, bytes.into())), ..newest() };
    let authority = rcgen::generate_simple_self_signed([]).unwrap().cert.pem().replace('\n', " ");
    for (broker, properties, expected) in [
        (greeting(b"\x15\x03\x03\0\x02\x02\x50"), String::new(), "speaks TLS"),
        (greeting(b"HTTP/1.1 400"), String::new(), "that the address is a Kafka listener"),
        (greeting(b""), String::new(), "may need SASL or TLS"),
        (newest(), format!("security.protocol=SSL\nssl.ca.pem={authority}"), "may have no TLS"),
        (newest(), format!("{PLAIN}\nsasl.username=bo"), "refuses the login"),
        (newest(), format!("{PLAIN}\nsasl.mechanism=SCRAM-SHA-256"), "cannot prove"),
        (newest(), format!("{PLAIN}\nsasl.mechanism=SCRAM-SHA-512"), "but PLAIN: set"),
    ] {
        let (_, source) = broker.start(&properties).await;
        let error = source.metadata(None, Hearing::All).await.unwrap_err();
        let shown = format!("{error} {error:?} {source:?}");
        assert!(shown.starts_with("the broker 127.0.0.1:") && shown.contains(expected), "{shown}");
        assert!(!error.is_retriable() && !shown.contains("hunter2"), "{shown}");
    }
}

#[tokio::test]
async fn an_address_that_cannot_be_reached_is_blamed_on_who_named_it() {
    // The port is taken, and nothing listens on it.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let dead = socket.local_addr().unwrap().port();
    let error = source_at(dead, "").metadata(None, Hearing::All).await.unwrap_err();
    assert!(error.is_retriable() && error.to_string().contains("bootstrap.servers"), "{error}");

    let other = tokio::net::TcpSocket::new_v4().unwrap();
    other.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let advertised = Some(other.local_addr().unwrap().port());
    let (_, source) = Broker { advertised, ..newest() }.start("").await;
    let both = format!("bootstrap.servers=127.0.0.1:{dead},{}", source.properties.servers[0]);
    let error = source_at(dead, &both).groups().await.unwrap_err();
    assert!(error.is_retriable() && error.to_string().contains("advertised.listeners"), "{error}");
}

#[tokio::test]
async fn a_connection_is_kept_until_its_login_expires_or_the_broker_closes_it() {
    // A login of a millisecond has expired by the next tick of the timer.
    for (session_ms, connections) in [(0, 1), (3_600_000, 1), (1, 3)] {
        let (broker, source) = Broker { session_ms, ..newest() }.start(PLAIN).await;
        for _ in 0..3 {
            source.metadata(None, Hearing::All).await.unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(broker.connections.load(SeqCst), connections);
    }
    let closing = Broker { fault: Some((ApiKey::DescribeConfigs, Vec::new())), ..newest() };
    let (broker, source) = closing.start("").await;
    assert_eq!(source.settings(&["a".into()]).await.unwrap_err().cause, Cause::Closed);
    assert_eq!(broker.connections.load(SeqCst), 2);
}

#[tokio::test]
async fn a_certificate_is_verified_even_if_its_name_is_not() {
    let certified = |name: &str, is_authority: bool| {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
        if is_authority {
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        }
        (params.self_signed(&key).unwrap(), key)
    };
    let unchecked = "ssl.endpoint.identification.algorithm=";
    for is_authority in [false, true] {
        for (name, is_trusted, more, expected) in [
            ("127.0.0.1", true, "", "cluster"),
            ("other", true, "", "subjectAltName lacks this host"),
            ("other", true, unchecked, "cluster"),
            ("other", false, unchecked, "unknown authority"),
        ] {
            let (own, key) = certified(name, is_authority);
            let key = rustls::pki_types::PrivateKeyDer::Pkcs8(key.serialize_der().into());
            let config = rustls::ServerConfig::builder_with_provider(tercet_client::tls_provider())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_no_client_auth()
                .with_single_cert(vec![own.der().clone()], key)
                .unwrap();
            let trusted = if is_trusted { own } else { certified(name, is_authority).0 };
            let pem = trusted.pem().replace('\n', " ");
            let broker = Broker { tls: Some(Arc::new(config).into()), ..newest() };
            let (_, source) =
                broker.start(&format!("security.protocol=SSL\nssl.ca.pem={pem}\n{more}")).await;
            let shown = source
                .metadata(None, Hearing::All)
                .await
                .map_or_else(|e| e.cause.to_string(), |it| it.cluster_id);
            assert!(shown.contains(expected), "{name} {is_authority}: {shown}");
        }
    }
}

/// An authority that signs certificates of version 1, which rcgen does not make.
struct OldAuthority(rcgen::CertifiedIssuer<'static, rcgen::KeyPair>);

impl OldAuthority {
    fn new(name_constraints: Option<rcgen::NameConstraints>) -> Self {
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.name_constraints = name_constraints;
        let key = rcgen::KeyPair::generate().unwrap();
        Self(rcgen::CertifiedIssuer::self_signed(params, key).unwrap())
    }

    fn sign(&self, key: &rcgen::KeyPair, name: &str, years: Range<i32>) -> CertificateDer<'static> {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params.not_before = rcgen::date_time_ymd(years.start, 1, 1);
        params.not_after = rcgen::date_time_ymd(years.end, 1, 1);
        let modern = params.signed_by(key, &self.0).unwrap();
        let mut parts = Vec::<Any>::from_der(modern.der()).unwrap();
        let mut fields: Vec<Any> = parts[0].decode_as().unwrap();
        // The version and the extensions are the only fields with tags of their own.
        fields.retain(|field| !field.tag().is_context_specific());
        let signed = fields.to_der().unwrap();
        let signature = rcgen::SigningKey::sign(self.0.key(), &signed).unwrap();
        parts[0] = Any::from_der(&signed).unwrap();
        parts[2] = Any::encode_from(&BitString::from_bytes(&signature).unwrap()).unwrap();
        parts.to_der().unwrap().into()
    }

    fn properties(&self) -> String {
        format!("security.protocol=SSL\nssl.ca.pem={}\n", self.0.pem().replace('\n', " "))
    }
}

/// Returns the id of the cluster or the error, from a broker that shows a certificate and signs with a key.
async fn greet(
    certificate: CertificateDer<'static>,
    key: &rcgen::KeyPair,
    version: &'static rustls::SupportedProtocolVersion,
    properties: &str,
) -> String {
    let provider = tercet_client::tls_provider();
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let key = provider.key_provider.load_private_key(key).unwrap();
    let shown = SingleCertAndKey::from(CertifiedKey::new(vec![certificate], key));
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(shown));
    let broker = Broker { tls: Some(Arc::new(config).into()), ..newest() };
    let (_, source) = broker.start(properties).await;
    match source.metadata(None, Hearing::All).await {
        Ok(metadata) => metadata.cluster_id,
        Err(error) => error.cause.to_string(),
    }
}

#[tokio::test]
async fn a_certificate_of_version_1_is_verified_against_the_named_authority() {
    const HOST: &str = "127.0.0.1";
    const NOW: Range<i32> = 2000..3000;
    let authority = OldAuthority::new(None);
    let stranger = OldAuthority::new(None);
    let constrained = OldAuthority::new(Some(rcgen::NameConstraints {
        permitted_subtrees: vec![rcgen::GeneralSubtree::DnsName("example.com".into())],
        excluded_subtrees: Vec::new(),
    }));
    let key = rcgen::KeyPair::generate().unwrap();
    let other_key = rcgen::KeyPair::generate().unwrap();
    let checked = authority.properties();
    let unchecked = format!("{checked}ssl.endpoint.identification.algorithm=");
    for version in rustls::ALL_VERSIONS {
        for (certificate, properties, expected) in [
            (authority.sign(&key, HOST, NOW), &checked, "cluster"),
            (authority.sign(&key, "other", NOW), &checked, "common name is not this host"),
            (authority.sign(&key, "*.0.0.1", NOW), &checked, "common name is not this host"),
            (authority.sign(&key, "other", NOW), &unchecked, "cluster"),
            (authority.sign(&key, HOST, 2000..2001), &unchecked, "has expired"),
            (authority.sign(&key, HOST, 2999..3000), &unchecked, "not valid yet"),
            (stranger.sign(&key, HOST, NOW), &unchecked, "unknown authority"),
            (constrained.sign(&key, HOST, NOW), &constrained.properties(), "unknown authority"),
            // The broker shows the certificate of another.
            (authority.sign(&other_key, HOST, NOW), &unchecked, "unknown authority"),
        ] {
            let said = greet(certificate, &key, version, properties).await;
            assert!(said.contains(expected), "{version:?}: no {expected:?} in {said}");
        }
    }
}

#[test]
fn a_client_certificate_of_version_1_needs_only_its_key() {
    let authority = OldAuthority::new(None);
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = BASE64_STANDARD.encode(authority.sign(&key, "client", 2000..3000));
    let with_key = |key: &rcgen::KeyPair| {
        let text = format!(
            "bootstrap.servers=a\n{}ssl.key.pem={}\n\
             ssl.certificate.pem=-----BEGIN CERTIFICATE----- {certificate} -----END CERTIFICATE-----",
            authority.properties(),
            key.serialize_pem().replace('\n', " ")
        );
        Properties::parse(&text, false)
    };
    assert!(with_key(&key).unwrap().tls.unwrap().client_auth_cert_resolver.has_certs());
    let error = with_key(&rcgen::KeyPair::generate().unwrap()).unwrap_err();
    assert!(error.contains("cannot be used with the key"), "{error}");
}
