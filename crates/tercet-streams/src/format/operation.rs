//! The bytes of an [`Operation`], for a follower that forwards it to the leader. No entry holds them.
//!
//! ```text
//!  stream │ its id? │ reach │ accepts a loss │ expected settings? │ tag of the action │ its fields
//! ```
//! Numbers and lengths are varints, and a field that may be absent begins with a byte that says so.
//! The bytes come from a peer, so the leader still checks their meaning.
//!
//! The *reach* says whether the name means one stream or its whole topic. Each `put_` function
//! appends a field. Its `get_` function takes that from the beginning of `rest`, or returns `None`.

use std::str::FromStr;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};

use super::{get_list, get_varint, millis, put_list, put_varint};
use crate::{
    Action, ExpectedSettings, Header, LiveKey, NewRecord, Operation, QueueAction, Reach, Retention,
    SettingChanges, TrimTo,
};

const APPEND: u8 = 1;
const POSITION: u8 = 2;
const TRIM_BEFORE: u8 = 3;
const TRIM_KEEP: u8 = 4;
const TRIM_OLDER: u8 = 5;
const CREATE: u8 = 6;
const CREATE_WITH: u8 = 7;
const CONFIGURE: u8 = 8;
const SETTINGS: u8 = 9;
const PARTITION: u8 = 10;
const COMPACT: u8 = 11;
const DELETE: u8 = 12;
const REQUIRE_IDLE: u8 = 13;
const GROUP_SETTINGS: u8 = 14;
const QUEUE: u8 = 15;

impl Operation {
    /// Appends the operation to `out`.
    ///
    /// # Panics
    /// Panics for the actions that only a leader takes from its own clients: `Produce`, `Commit` and
    /// `Import`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_string(out, self.stream.as_str());
        put_optional(out, self.stream_id, put_varint);
        put_reach(out, &self.reach);
        put_flag(out, self.accepts_loss);
        put_optional(out, self.expected.as_deref(), put_expected);
        put_action(out, &self.action);
    }

    /// Returns the operation that these bytes hold, if they hold one and nothing else. Its records
    /// share them.
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let rest = &mut &bytes[..];
        let operation = Self {
            stream: get_parsed(rest)?,
            stream_id: get_optional(rest, get_varint)?,
            reach: get_reach(rest)?,
            accepts_loss: get_flag(rest)?,
            expected: get_optional(rest, get_expected)?.map(Box::new),
            action: get_action(rest, bytes)?,
        };
        rest.is_empty().then_some(operation)
    }
}

fn put_action(out: &mut Vec<u8>, action: &Action) {
    match action {
        Action::Append { records, expect_next } => {
            out.put_u8(APPEND);
            put_list(out, records, put_record);
            put_optional(out, *expect_next, put_varint);
        }
        Action::Position { consumer, next_seq, expect_seq, note, purged_seq } => {
            out.put_u8(POSITION);
            put_string(out, consumer.as_str());
            put_optional(out, *next_seq, put_varint);
            put_optional(out, *expect_seq, put_varint);
            put_string(out, note);
            put_optional(out, *purged_seq, put_varint);
        }
        Action::Trim(TrimTo::Before(seq)) => {
            out.put_u8(TRIM_BEFORE);
            put_varint(out, *seq);
        }
        Action::Trim(TrimTo::Keep(count)) => {
            out.put_u8(TRIM_KEEP);
            put_varint(out, *count);
        }
        Action::Trim(TrimTo::OlderThan(age)) => {
            out.put_u8(TRIM_OLDER);
            put_duration(out, *age);
        }
        Action::Create(limits) => {
            out.put_u8(CREATE);
            put_limits(out, limits);
        }
        Action::CreateWith(limits, changes) => {
            out.put_u8(CREATE_WITH);
            put_limits(out, limits);
            put_changes(out, changes);
        }
        Action::Configure(limits) => {
            out.put_u8(CONFIGURE);
            put_limits(out, limits);
        }
        Action::Settings(changes) => {
            out.put_u8(SETTINGS);
            put_changes(out, changes);
        }
        Action::Partition { count, create } => {
            out.put_u8(PARTITION);
            put_varint(out, u64::from(*count));
            put_optional(out, create.as_ref(), put_limits);
        }
        Action::Compact => out.put_u8(COMPACT),
        Action::Delete => out.put_u8(DELETE),
        Action::RequireIdle { group, idle, deletes, prefixes } => {
            out.put_u8(REQUIRE_IDLE);
            put_string(out, group.as_str());
            put_duration(out, *idle);
            put_flag(out, *deletes);
            put_list(out, prefixes, |out, prefix| put_string(out, prefix));
        }
        Action::GroupSettings(group, changes) => {
            out.put_u8(GROUP_SETTINGS);
            put_string(out, group.as_str());
            put_changes(out, changes);
        }
        Action::Queue(queue, step) => {
            out.put_u8(QUEUE);
            put_string(out, queue.as_str());
            step.encode(out);
        }
        Action::Produce { .. } | Action::Commit { .. } | Action::Import(_) => {
            unreachable!("it is not forwarded")
        }
    }
}

/// Takes an action. `rest` is a part of `whole`, so that records can share its memory.
fn get_action(rest: &mut &[u8], whole: &Bytes) -> Option<Action> {
    let action = match rest.try_get_u8().ok()? {
        APPEND => Action::Append {
            records: get_list(rest, |rest| get_record(rest, whole))?,
            expect_next: get_optional(rest, get_varint)?,
        },
        POSITION => Action::Position {
            consumer: get_parsed(rest)?,
            next_seq: get_optional(rest, get_varint)?,
            expect_seq: get_optional(rest, get_varint)?,
            note: get_parsed(rest)?,
            purged_seq: get_optional(rest, get_varint)?,
        },
        TRIM_BEFORE => Action::Trim(TrimTo::Before(get_varint(rest)?)),
        TRIM_KEEP => Action::Trim(TrimTo::Keep(get_varint(rest)?)),
        TRIM_OLDER => Action::Trim(TrimTo::OlderThan(get_duration(rest)?)),
        CREATE => Action::Create(get_limits(rest)?),
        CREATE_WITH => Action::CreateWith(get_limits(rest)?, get_changes(rest)?),
        CONFIGURE => Action::Configure(get_limits(rest)?),
        SETTINGS => Action::Settings(get_changes(rest)?),
        PARTITION => {
            Action::Partition { count: get_u32(rest)?, create: get_optional(rest, get_limits)? }
        }
        COMPACT => Action::Compact,
        DELETE => Action::Delete,
        REQUIRE_IDLE => Action::RequireIdle {
            group: get_parsed(rest)?,
            idle: get_duration(rest)?,
            deletes: get_flag(rest)?,
            prefixes: get_list(rest, get_parsed)?,
        },
        GROUP_SETTINGS => Action::GroupSettings(get_parsed(rest)?, get_changes(rest)?),
        QUEUE => {
            let queue = get_parsed(rest)?;
            let step = QueueAction::decode(std::mem::take(rest))?;
            Action::Queue(queue, Box::new(step))
        }
        _ => return None,
    };
    Some(action)
}

fn put_record(out: &mut Vec<u8>, record: &NewRecord) {
    put_optional(out, record.value.as_deref(), put_slice);
    put_optional(out, record.key.as_deref(), put_slice);
    put_optional(out, record.time_ms, put_varint);
    put_list(out, &record.headers.to_vec(), |out, header| {
        put_string(out, &header.name);
        put_optional(out, header.value.as_deref(), put_slice);
    });
}

fn get_record(rest: &mut &[u8], whole: &Bytes) -> Option<NewRecord> {
    let get_shared = |rest: &mut &[u8]| Some(whole.slice_ref(get_slice(rest)?));
    let get_header = |rest: &mut &[u8]| {
        Some(Header { name: get_parsed(rest)?, value: get_optional(rest, get_shared)? })
    };
    Some(NewRecord {
        value: get_optional(rest, get_shared)?,
        key: get_optional(rest, get_shared)?,
        time_ms: get_optional(rest, get_varint)?,
        headers: get_list(rest, get_header)?.into(),
    })
}

fn put_reach(out: &mut Vec<u8>, reach: &Reach) {
    match reach {
        Reach::Stream => out.put_u8(0),
        Reach::Topic => out.put_u8(1),
        Reach::Searched(live_keys) => {
            out.put_u8(2);
            put_list(out, live_keys, |out, live| {
                put_varint(out, u64::from(live.record));
                put_varint(out, u64::from(live.partition));
            });
        }
    }
}

fn get_reach(rest: &mut &[u8]) -> Option<Reach> {
    let get_live_key =
        |rest: &mut &[u8]| Some(LiveKey { record: get_u32(rest)?, partition: get_u32(rest)? });
    match rest.try_get_u8().ok()? {
        0 => Some(Reach::Stream),
        1 => Some(Reach::Topic),
        2 => Some(Reach::Searched(get_list(rest, get_live_key)?)),
        _ => None,
    }
}

fn put_expected(out: &mut Vec<u8>, expected: &ExpectedSettings) {
    put_limits(out, &expected.retention);
    put_optional(out, expected.is_compacted, put_flag);
}

fn get_expected(rest: &mut &[u8]) -> Option<ExpectedSettings> {
    Some(ExpectedSettings {
        retention: get_limits(rest)?,
        is_compacted: get_optional(rest, get_flag)?,
    })
}

/// Unlike in an entry, a limit of 0 differs from none: it removes the limit.
fn put_limits(out: &mut Vec<u8>, limits: &Retention) {
    put_optional(out, limits.age, put_duration);
    put_optional(out, limits.bytes, put_varint);
    put_optional(out, limits.records, put_varint);
}

fn get_limits(rest: &mut &[u8]) -> Option<Retention> {
    Some(Retention {
        age: get_optional(rest, get_duration)?,
        bytes: get_optional(rest, get_varint)?,
        records: get_optional(rest, get_varint)?,
    })
}

fn put_changes(out: &mut Vec<u8>, changes: &SettingChanges) {
    put_list(out, changes, |out, (name, value)| {
        put_string(out, name);
        put_optional(out, value.as_deref(), put_string);
    });
}

fn get_changes(rest: &mut &[u8]) -> Option<SettingChanges> {
    get_list(rest, |rest| Some((get_parsed(rest)?, get_optional(rest, get_parsed)?)))
}

fn put_optional<T>(out: &mut Vec<u8>, field: Option<T>, put: impl FnOnce(&mut Vec<u8>, T)) {
    put_flag(out, field.is_some());
    if let Some(field) = field {
        put(out, field);
    }
}

/// The outer `None` says that the bytes are malformed, and the inner one that the field is absent.
fn get_optional<T>(
    rest: &mut &[u8],
    get: impl FnOnce(&mut &[u8]) -> Option<T>,
) -> Option<Option<T>> {
    if get_flag(rest)? { get(rest).map(Some) } else { Some(None) }
}

fn put_flag(out: &mut Vec<u8>, flag: bool) {
    out.put_u8(u8::from(flag));
}

fn get_flag(rest: &mut &[u8]) -> Option<bool> {
    match rest.try_get_u8().ok()? {
        0 => Some(false),
        1 => Some(true),
        _ => None,
    }
}

fn put_slice(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.put_slice(bytes);
}

fn get_slice<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(get_varint(rest)?).ok()?;
    rest.split_off(..length)
}

fn put_string(out: &mut Vec<u8>, text: &str) {
    put_slice(out, text.as_bytes());
}

/// Takes a text, or a name that is checked as one of a client would be.
fn get_parsed<T: FromStr>(rest: &mut &[u8]) -> Option<T> {
    str::from_utf8(get_slice(rest)?).ok()?.parse().ok()
}

fn put_duration(out: &mut Vec<u8>, duration: Duration) {
    put_varint(out, millis(duration));
}

fn get_duration(rest: &mut &[u8]) -> Option<Duration> {
    get_varint(rest).map(Duration::from_millis)
}

fn get_u32(rest: &mut &[u8]) -> Option<u32> {
    u32::try_from(get_varint(rest)?).ok()
}
