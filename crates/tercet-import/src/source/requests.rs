//! The requests that the source is sent, each with the reader of its response. There are no sockets here.
//!
//! A reader returns `None` for a malformed response, and may leave the last fields unread.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use tercet_kafka::{ByPartition, Reader, TopicId, TopicRef, Writer};

use super::{
    Cause, Code, FetchLimits, Fetched, Group, GroupOffset, Led, Metadata, Partition, Position,
    Setting, Topic, Want,
};

/// The largest response without records. It holds the metadata of a million partitions.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The largest response before the login has ended.
const GREETING_BYTES_MAX: usize = 64 << 10;

/// How far a fetch may exceed its limit: by the largest request that a broker takes by default, and the other fields.
pub(super) const FETCH_EXCESS_BYTES: usize = 101 << 20;

/// The most elements in all arrays of a response. An element takes more memory than bytes on the wire.
const ELEMENTS_MAX: usize = 1 << 20;

/// Stands for the first flexible version of a request whose versions here are all older.
const NEVER: i16 = i16::MAX;

/// A kind of request, with the versions that are spoken here. Kafka 2.1 and 4.4 each have one of them.
pub(crate) struct Api {
    pub(crate) name: &'static str,
    pub(crate) key: i16,
    pub(crate) versions: RangeInclusive<i16>,
    pub(crate) first_flexible: i16,
}

/// The facts about a request that its connection needs.
pub(crate) struct Call<'a> {
    pub(crate) api: Api,
    pub(crate) put: Box<dyn Fn(&mut Writer) + Send + Sync + 'a>,
    /// The largest response.
    pub(crate) bytes_max: usize,
    /// How long the broker may hold back its response, if this is a fetch.
    pub(crate) wait: Option<Duration>,
}

pub(crate) struct Request<'a, T> {
    pub(crate) call: Call<'a>,
    pub(crate) take: Take<'a, T>,
}

type Take<'a, T> = Box<dyn Fn(&mut Reader) -> Taken<T> + Send + Sync + 'a>;

/// A response, the code of its refusal, or `None` if it is malformed.
type Taken<T> = Option<Result<T, Code>>;

impl Api {
    const fn new(name: &'static str, key: i16, versions: RangeInclusive<i16>, flex: i16) -> Self {
        Self { name, key, versions, first_flexible: flex }
    }

    pub(crate) const fn reader(&self, body: Bytes, version: i16) -> Reader {
        Reader::response(body, version, version >= self.first_flexible, ELEMENTS_MAX)
    }
}

impl<'a, T> Request<'a, T> {
    fn new(
        api: Api,
        put: impl Fn(&mut Writer) -> &mut Writer + Send + Sync + 'a,
        take: impl Fn(&mut Reader) -> Taken<T> + Send + Sync + 'a,
    ) -> Self {
        let put = Box::new(move |w: &mut Writer| _ = put(w));
        let call = Call { api, put, bytes_max: RESPONSE_BYTES_MAX, wait: None };
        Self { call, take: Box::new(take) }
    }

    const fn at_most(mut self, bytes: usize) -> Self {
        self.call.bytes_max = bytes;
        self
    }

    pub(crate) fn read(&self, mut r: Reader) -> Result<T, Cause> {
        let name = self.call.api.name;
        let result = (self.take)(&mut r).ok_or(Cause::Malformed(name))?;
        result.map_err(|code| Cause::Refused(name, code))
    }
}

/// Returns the broker's versions by API key. Every broker has version 0 of this request.
pub(crate) fn api_versions() -> Request<'static, BTreeMap<i16, RangeInclusive<i16>>> {
    let take = |r: &mut Reader| {
        let (code, versions) = (code(r)?, r.structs(|r| Some((r.i16()?, r.i16()?..=r.i16()?)))?);
        Some(code.map(|()| versions.into_iter().collect()))
    };
    Request::new(Api::new("ApiVersions", 18, 0..=0, NEVER), |w| w, take).at_most(GREETING_BYTES_MAX)
}

/// Returns the mechanisms that the broker has, if it lacks this one.
pub(crate) fn sasl_handshake(mechanism: &str) -> Request<'_, Option<Vec<String>>> {
    let take = |r: &mut Reader| match (code(r)?, r.array(Reader::string)?) {
        (Err(Code::UNSUPPORTED_SASL_MECHANISM), offered) => Some(Ok(Some(offered))),
        (code, _) => Some(code.map(|()| None)),
    };
    Request::new(Api::new("SaslHandshake", 17, 1..=1, NEVER), move |w| w.string(mechanism), take)
        .at_most(GREETING_BYTES_MAX)
}

/// Returns the broker's message, and the lifetime of the login if it has one.
pub(crate) fn sasl_authenticate(message: &[u8]) -> Request<'_, (Bytes, Option<Duration>)> {
    let take = |r: &mut Reader| {
        let (code, _why, answer) = (code(r)?, r.string()?, r.bytes()?);
        let ms = u64::try_from(r.since(1, Reader::i64)?).ok().filter(|ms| *ms > 0);
        Some(code.map(|()| (answer, ms.map(Duration::from_millis))))
    };
    Request::new(Api::new("SaslAuthenticate", 36, 0..=1, NEVER), move |w| w.bytes(message), take)
        .at_most(GREETING_BYTES_MAX)
}

/// Returns the addresses of the brokers by id, and the topics.
pub(crate) fn metadata(names: Option<&[String]>) -> Request<'_, (BTreeMap<i32, String>, Metadata)> {
    Request::new(
        Api::new("Metadata", 3, 4..=12, 9),
        move |w| {
            match names {
                Some(names) => w.structs(names, |w, name| {
                    w.since(10, |w| w.topic_id(TopicId::NONE)).string(name)
                }),
                None => w.length(None),
            };
            // No topic may be created, and no authorized operations are wanted.
            w.bool(false).since(8, |w| if w.version <= 10 { w.bool(false) } else { w });
            w.since(8, |w| w.bool(false))
        },
        move |r| {
            let (_throttle, brokers) = (r.i32()?, r.structs(broker)?);
            let (cluster_id, _controller, topics) = (r.string()?, r.i32()?, r.structs(topic)?);
            let all: BTreeMap<_, _> = topics.into_iter().map(|it| (it.name.clone(), it)).collect();
            let topics = match names {
                Some(names) => {
                    names.iter().map(|it| all.get(it).cloned()).collect::<Option<_>>()?
                }
                None => all.into_values().collect(),
            };
            // A broker that is starting knows of none. It must not pass for a cluster without groups.
            if brokers.is_empty() {
                return Some(Err(Code::LEADER_NOT_AVAILABLE));
            }
            Some(Ok((brokers.into_iter().collect(), Metadata { cluster_id, topics })))
        },
    )
}

fn broker(r: &mut Reader) -> Option<(i32, String)> {
    let (id, host, port, _rack) = (r.i32()?, r.string()?, r.i32()?, r.string()?);
    Some((id, crate::properties::address(&host, port.try_into().ok()?)?))
}

fn topic(r: &mut Reader) -> Option<Topic> {
    let (error, name, id) = (code(r)?.err(), r.string()?, r.since(10, Reader::topic_id)?);
    let is_internal = r.bool()?;
    let mut partitions = r.structs(|r| {
        // The errors of a partition are about its replicas, or say that it has no leader.
        let (_error, number, leader) = (r.i16()?, r.i32()?, r.i32()?);
        let epoch = if r.version >= 7 { r.i32()? } else { -1 };
        let (_replicas, _in_sync, _offline) = (nodes(r)?, nodes(r)?, r.since(5, nodes)?);
        Some((number, Partition { leader: (leader >= 0).then_some(leader), epoch }))
    })?;
    let _operations = r.since(8, Reader::i32)?;
    partitions.sort_by_key(|(number, _)| *number);
    let partitions = partitions.into_iter().zip(0..).map(|((n, it), at)| (n == at).then_some(it));
    let partitions = partitions.collect::<Option<_>>()?;
    Some(Topic { name, id: id.0.to_be_bytes(), is_internal, error, partitions })
}

/// Skips the ids of brokers, which do not count as elements.
fn nodes(r: &mut Reader) -> Option<Bytes> {
    let count = r.array_length()?;
    r.take(4 * count)
}

pub(crate) fn list_offsets(
    partitions: &[Led],
    which: Position,
) -> Request<'_, Vec<Result<i64, Code>>> {
    let time = if which == Position::First { -2 } else { -1 };
    // Kafka refuses a partition that is named twice.
    let mut asked: Vec<_> =
        partitions.iter().map(|led| (led.topic.clone(), led.partition, led.epoch)).collect();
    asked.sort();
    asked.dedup();
    let asked = runs(asked);
    Request::new(
        Api::new("ListOffsets", 2, 2..=6, 6),
        move |w| {
            w.i32(-1).bool(which == Position::Stable);
            w.topics(&asked, |w, epoch| w.since(4, |w| w.i32(*epoch)).i64(time))
        },
        move |r| {
            let _throttle = r.i32()?;
            let found = by_partition(r.topics(|r| {
                let (code, _time, offset) = (code(r)?, r.i64()?, r.i64()?);
                let _epoch = r.since(4, Reader::i32)?;
                Some(code.and(if offset < 0 {
                    Err(Code::OFFSET_NOT_AVAILABLE)
                } else {
                    Ok(offset)
                }))
            })?);
            let find = |led: &Led| found.get(&led.topic)?.get(&led.partition).copied();
            partitions.iter().map(find).collect::<Option<_>>().map(Ok)
        },
    )
}

pub(crate) fn fetch(
    wants: &[Want],
    limits: FetchLimits,
) -> Request<'_, Vec<Result<Fetched, Code>>> {
    /// The first version that names topics by their ids.
    const BY_ID: i16 = 13;
    let named = |want: &Want, version| match version {
        BY_ID.. => TopicRef::Id(TopicId(u128::from_be_bytes(want.topic_id))),
        _ => TopicRef::Name(want.topic.clone()),
    };
    let capped = |number: u128| i32::try_from(number).unwrap_or(i32::MAX);
    let has_ids = wants.iter().all(|want| want.topic_id != [0; 16]);
    let mut request = Request::new(
        Api::new("Fetch", 1, 5..=if has_ids { BY_ID } else { BY_ID - 1 }, 12),
        move |w| {
            let topics = runs(wants.iter().map(|it| (named(it, w.version), it.partition, it)));
            // This is no replica. It waits for one byte, reads what is committed, and has no session.
            w.i32(-1).i32(capped(limits.wait.as_millis())).i32(1).i32(capped(limits.bytes as u128));
            w.i8(1).since(7, |w| w.i32(0).i32(-1));
            w.topics_or_ids(&topics, |w, want| {
                w.since(9, |w| w.i32(want.epoch)).i64(want.offset).since(12, |w| w.i32(-1));
                w.i64(-1).i32(capped(limits.partition_bytes as u128))
            });
            // It forgets no topics, and has no rack.
            w.since(7, Writer::empty_array).since(11, |w| w.string(""))
        },
        move |r| {
            let (_throttle, error) = (r.i32()?, r.since(7, Reader::i16)?);
            let _session = r.since(7, Reader::i32)?;
            let found = by_partition(r.topics_or_ids(BY_ID, fetched)?);
            // Kafka leaves out all partitions while a quota is exceeded.
            let absent = found.is_empty().then_some(Err(Code::THROTTLING_QUOTA_EXCEEDED));
            let find = |want: &Want| {
                let it = found.get(&named(want, r.version)).and_then(|it| it.get(&want.partition));
                it.or(absent.as_ref()).cloned()
            };
            if error != 0 {
                return Some(Err(Code(error)));
            }
            wants.iter().map(find).collect::<Option<_>>().map(Ok)
        },
    );
    request.call.wait = Some(limits.wait);
    request.at_most(limits.bytes.saturating_add(FETCH_EXCESS_BYTES))
}

fn fetched(r: &mut Reader) -> Taken<Fetched> {
    let (code, end_offset, stable_offset, first_offset) = (code(r)?, r.i64()?, r.i64()?, r.i64()?);
    let aborted = r.structs(|r| Some((r.i64()?, r.i64()?)))?;
    let (_preferred_replica, records) = (r.since(11, Reader::i32)?, r.bytes()?);
    let is_sane = code.is_err() || first_offset.min(stable_offset).min(end_offset) >= 0;
    let fetched = Fetched { first_offset, stable_offset, end_offset, aborted, records };
    is_sane.then_some(code.map(|()| fetched))
}

pub(crate) fn describe_configs(topics: &[String]) -> Request<'_, Vec<Result<Vec<Setting>, Code>>> {
    const TOPIC: i8 = 2;
    const SET_ON_TOPIC: i8 = 1;
    let setting = |r: &mut Reader| {
        let (name, value, _is_read_only) = (r.string()?, r.nullable_string()?, r.bool()?);
        let (source, _is_secret) = (r.i8()?, r.bool()?);
        let _synonyms = r.structs(|r| r.string().and(r.string()).and(r.i8()))?;
        Some(Setting { name, value, is_set_on_topic: source == SET_ON_TOPIC })
    };
    Request::new(
        Api::new("DescribeConfigs", 32, 1..=2, NEVER),
        move |w| w.structs(topics, |w, name| w.i8(TOPIC).string(name).length(None)).bool(false),
        move |r| {
            let _throttle = r.i32()?;
            let found = BTreeMap::from_iter(r.structs(|r| {
                let (code, _why, _kind, name) = (code(r)?, r.string()?, r.i8()?, r.string()?);
                Some((name, code.and(Ok(r.structs(setting)?))))
            })?);
            topics.iter().map(|name| found.get(name).cloned()).collect::<Option<_>>().map(Ok)
        },
    )
}

/// Returns the bytes of all replicas on the broker.
pub(crate) fn describe_log_dirs() -> Request<'static, ByPartition<u64>> {
    let replica = |r: &mut Reader| {
        let (bytes, _lag, _is_future) = (r.i64()?, r.i64()?, r.bool()?);
        Some(u64::try_from(bytes).unwrap_or(0))
    };
    Request::new(
        Api::new("DescribeLogDirs", 35, 1..=3, 2),
        |w| w.length(None),
        move |r| {
            let (_throttle, code) = (r.i32()?, if r.version >= 3 { code(r)? } else { Ok(()) });
            // A directory with an error has no topics, and other brokers have its partitions.
            let directories = r.structs(|r| r.i16().and(r.string()).and(r.topics(replica)))?;
            Some(code.map(|()| directories.into_iter().flatten().collect()))
        },
    )
}

pub(crate) fn list_groups(coordinator: i32) -> Request<'static, Vec<Group>> {
    let group = move |r: &mut Reader| {
        let (name, protocol_type, state) = (r.string()?, r.string()?, r.since(4, Reader::string)?);
        let kind = r.since(5, Reader::string)?.to_lowercase();
        Some(Group { name, coordinator, protocol_type, kind, state })
    };
    Request::new(
        Api::new("ListGroups", 16, 1..=5, 3),
        |w| w.since(4, Writer::empty_array).since(5, Writer::empty_array),
        move |r| {
            let (_throttle, code, groups) = (r.i32()?, code(r)?, r.structs(group)?);
            Some(code.map(|()| groups))
        },
    )
}

/// Returns a request for each kind of group. It counts the members, if the group is of that kind.
pub(crate) fn describe_group(name: &str) -> [(&'static str, Request<'_, Option<usize>>); 4] {
    /// `skip` takes the fields between the state and the members.
    fn of(name: &str, api: Api, skip: fn(&mut Reader) -> Option<()>) -> Request<'_, Option<usize>> {
        let is_classic = api.first_flexible == NEVER;
        Request::new(
            api,
            move |w| {
                w.length(Some(1)).string(name);
                // No authorized operations are wanted.
                if is_classic { w } else { w.bool(false) }
            },
            move |r| {
                let (_throttle, _one) = (r.i32()?, r.array_length().filter(|count| *count == 1)?);
                let (code, _why) = (code(r)?, if is_classic { String::new() } else { r.string()? });
                let (_name, state, (), members) =
                    (r.string()?, r.string()?, skip(r)?, r.array_length()?);
                Some(match code {
                    Err(Code::GROUP_ID_NOT_FOUND) => Ok(None),
                    code => code.map(|()| (state != "Dead").then_some(members)),
                })
            },
        )
    }
    let protocols = |r: &mut Reader| r.string().and(r.string()).map(drop);
    let epochs_and_assignor = |r: &mut Reader| r.take(8).and(r.string()).map(drop);
    [
        ("classic", of(name, Api::new("DescribeGroups", 15, 1..=2, NEVER), protocols)),
        (
            "consumer",
            of(name, Api::new("ConsumerGroupDescribe", 69, 0..=0, 0), epochs_and_assignor),
        ),
        ("streams", of(name, Api::new("StreamsGroupDescribe", 89, 0..=0, 0), epochs_and_topology)),
        ("share", of(name, Api::new("ShareGroupDescribe", 77, 1..=1, 0), epochs_and_assignor)),
    ]
}

fn epochs_and_topology(r: &mut Reader) -> Option<()> {
    let name = |r: &mut Reader| r.string().map(drop);
    let topic = |r: &mut Reader| {
        let (_name, _partitions, _replicas) = (name(r)?, r.i32()?, r.i16()?);
        r.structs(|r| name(r).and(name(r))).map(drop)
    };
    let (_epochs, is_null) = (r.take(8)?, r.i8()? < 0);
    if is_null {
        return Some(());
    }
    let _epoch = r.i32()?;
    let _subtopologies = r.structs(|r| {
        let (_id, _sources, _sinks) = (name(r)?, r.array(name)?, r.array(name)?);
        r.structs(topic).and(r.structs(topic)).map(drop)
    })?;
    r.tags()
}

pub(crate) fn offset_fetch(group: &str) -> Request<'_, Vec<GroupOffset>> {
    let committed = |r: &mut Reader| {
        let (offset, _epoch, metadata) = (r.i64()?, r.since(5, Reader::i32)?, r.string()?);
        Some(code(r)?.map(|()| (offset, metadata)))
    };
    Request::new(
        Api::new("OffsetFetch", 9, 3..=7, 6),
        // It asks for all topics, and for stable offsets.
        move |w| w.string(group).length(None).since(7, |w| w.bool(true)),
        move |r| {
            let (_throttle, topics, mut code) = (r.i32()?, r.topics(committed)?, code(r)?);
            let mut offsets = Vec::new();
            for (topic, partitions) in topics {
                // Each offset has a copy of the name, which Kafka keeps below this length.
                if topic.len() > 255 {
                    return None;
                }
                for (partition, committed) in partitions {
                    match committed {
                        Ok((offset @ 0.., metadata)) => {
                            let topic = topic.clone();
                            offsets.push(GroupOffset { topic, partition, offset, metadata });
                        }
                        Ok(_) => {}
                        Err(error) => code = code.and(Err(error)),
                    }
                }
            }
            Some(code.map(|()| offsets))
        },
    )
}

fn code(r: &mut Reader) -> Taken<()> {
    r.i16().map(|code| if code == 0 { Ok(()) } else { Err(Code(code)) })
}

/// Joins neighbouring partitions of the same topic, and keeps the order.
fn runs<N: PartialEq, T>(partitions: impl IntoIterator<Item = (N, i32, T)>) -> ByPartition<T, N> {
    let mut topics: ByPartition<T, N> = Vec::new();
    for (topic, number, value) in partitions {
        match topics.last_mut().filter(|(last, _)| *last == topic) {
            Some((_, run)) => run.push((number, value)),
            None => topics.push((topic, vec![(number, value)])),
        }
    }
    topics
}

fn by_partition<N: Ord, T>(topics: ByPartition<T, N>) -> BTreeMap<N, BTreeMap<i32, T>> {
    let mut all: BTreeMap<N, BTreeMap<i32, T>> = BTreeMap::new();
    for (topic, partitions) in topics {
        all.entry(topic).or_default().extend(partitions);
    }
    all
}
