//! Idempotent producers, as Kafka's clients have them. Each numbers its own records for each stream, and the
//! catalog remembers its last five batches there, in a *window*:
//!
//! ```text
//!  the window has   0–1 as records 17–18,   2–4 as records 31–33
//!  a batch with     5…  is the next one      2–4 is a repetition, and gets 31 again      7… is out of order
//! ```
//! The replica's table of requests cannot do this. It changes before a commit, and a truncation could not
//! bring back a batch that a newer one has displaced.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf as _, BufMut as _};

use super::{Checked, require};
use crate::format::{get_name, get_number, get_text, put_text};
use crate::{ClientName, Name, Sequence, StreamRefusal};

/// The most bytes that the producers take in an encoded catalog.
const BYTES_MAX: usize = 2 << 20;
/// The number of batches that are remembered. A client has no more in flight.
const BATCHES_KEPT: usize = 5;
/// The log time for which an unused producer is remembered, in milliseconds.
const KEPT_MS: u64 = 24 * 60 * 60 * 1000;
/// The same, when another one needs its room.
const KEPT_WHEN_FULL_MS: u64 = 10 * 60 * 1000;
/// Sequences wrap at 2³¹.
const SEQUENCE_MASK: u32 = u32::MAX >> 1;

/// Each client has its own producers, so that it cannot disturb those of another.
pub(crate) type ProducerKey = (ClientName, u64);

/// A batch that is in the log.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Written {
    /// The producer's number for the first record.
    pub(crate) first: u32,
    /// The number of records; 0 in an unused slot of a window.
    pub(crate) count: u32,
    /// The sequence number of the first record in its stream.
    pub(crate) first_seq: u64,
}

impl Written {
    fn encode(self, out: &mut Vec<u8>) {
        out.put_u32_le(self.first);
        out.put_u32_le(self.count);
        out.put_u64_le(self.first_seq);
    }

    fn decode(rest: &mut &[u8]) -> Option<Self> {
        let (first, count) = (rest.try_get_u32_le().ok()?, rest.try_get_u32_le().ok()?);
        Some(Self { first, count, first_seq: get_number(rest)? })
    }
}

/// The last batches of a producer in one stream, the newest first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Window {
    epoch: u16,
    batches: [Written; BATCHES_KEPT],
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Producer {
    /// The log time of its last batch.
    used_ms: u64,
    /// Whether `windows` has each stream that it has ever written to. Otherwise its first batch for a
    /// stream may have any sequence.
    is_registered: bool,
    /// Only streams that exist have a window.
    windows: BTreeMap<Name, Window>,
}

/// A change of one producer, as an entry states it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ProducerChange {
    Add { log_ms: u64, is_registered: bool },
    Write { log_ms: u64, stream: Name, epoch: u16, batch: Written },
    Forget,
}

impl ProducerChange {
    pub(crate) fn encode(&self, key: &ProducerKey, out: &mut Vec<u8>) {
        put_key(out, key);
        match self {
            Self::Forget => out.put_u8(0),
            Self::Add { log_ms, is_registered } => {
                out.put_u8(1 + u8::from(*is_registered));
                out.put_u64_le(*log_ms);
            }
            Self::Write { log_ms, stream, epoch, batch } => {
                out.put_u8(3);
                out.put_u64_le(*log_ms);
                put_text(out, stream.as_str());
                out.put_u16_le(*epoch);
                batch.encode(out);
            }
        }
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<(ProducerKey, Self)> {
        let key = get_key(rest)?;
        let change = match rest.try_get_u8().ok()? {
            0 => Self::Forget,
            tag @ (1 | 2) => Self::Add { log_ms: get_number(rest)?, is_registered: tag == 2 },
            3 => Self::Write {
                log_ms: get_number(rest)?,
                stream: get_name(rest)?,
                epoch: rest.try_get_u16_le().ok()?,
                batch: Written::decode(rest)?,
            },
            _ => return None,
        };
        Some((key, change))
    }
}

fn put_key(out: &mut Vec<u8>, (client, id): &ProducerKey) {
    put_text(out, client.as_str());
    out.put_u64_le(*id);
}

fn get_key(rest: &mut &[u8]) -> Option<ProducerKey> {
    let client = match get_text(rest)? {
        "" => ClientName::ANONYMOUS,
        name => ClientName::new(name)?,
    };
    Some((client, rest.try_get_u64_le().ok()?))
}

/// The smallest step by which the producers change. Each one has an inverse.
#[derive(Debug)]
pub(crate) enum ProducerEdit {
    Whole(ProducerKey, Option<Producer>),
    Window { key: ProducerKey, used_ms: u64, stream: Name, window: Option<Window> },
    Registered(ProducerKey, bool),
}

/// Returns the size of a producer without its windows in an encoded catalog.
fn producer_bytes((client, _): &ProducerKey) -> usize {
    1 + client.as_str().len() + 8 + 8 + 1 + 4
}

/// Returns the size of a window there.
fn window_bytes(stream: &Name) -> usize {
    1 + stream.as_str().len() + 2 + 16 * BATCHES_KEPT
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Producers {
    by_key: BTreeMap<ProducerKey, Producer>,
    by_age: BTreeSet<(u64, ProducerKey)>,
    /// The encoded size of the producers of each client that has some.
    shares: BTreeMap<ClientName, usize>,
    bytes: usize,
}

impl Producers {
    pub(crate) const NONE: Self = Self {
        by_key: BTreeMap::new(),
        by_age: BTreeSet::new(),
        shares: BTreeMap::new(),
        bytes: 0,
    };

    /// Returns the size of the producers in an encoded catalog.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn knows(&self, key: &ProducerKey) -> bool {
        self.by_key.contains_key(key)
    }

    /// Returns the sequence number that a batch got before, or `None` if it is the next one.
    pub(crate) fn check(
        &self,
        key: &ProducerKey,
        stream: &Name,
        Sequence { epoch, first, .. }: Sequence,
        count: u32,
    ) -> Result<Option<u64>, StreamRefusal> {
        let Some(producer) = self.by_key.get(key) else { return Ok(None) };
        let expected = match producer.windows.get(stream) {
            None if !producer.is_registered => first,
            Some(window) if epoch < window.epoch => return Err(StreamRefusal::StaleEpoch),
            Some(Window { epoch: own, batches }) if epoch == *own => {
                if let Some(old) =
                    batches.iter().find(|old| (old.first, old.count) == (first, count))
                {
                    return Ok(Some(old.first_seq));
                }
                batches[0].first.wrapping_add(batches[0].count) & SEQUENCE_MASK
            }
            // Otherwise the second batch could overtake the first, which would then be lost.
            Some(_) | None => 0,
        };
        if first == expected { Ok(None) } else { Err(StreamRefusal::OutOfOrder { expected }) }
    }

    /// Returns the size that a producer adds by its registration, or by a batch for this stream.
    pub(crate) fn growth(&self, key: &ProducerKey, stream: Option<&Name>) -> usize {
        let known = self.by_key.get(key);
        let is_new = |name: &&Name| known.is_none_or(|known| !known.windows.contains_key(*name));
        known.map_or(producer_bytes(key), |_| 0) + stream.filter(is_new).map_or(0, window_bytes)
    }

    /// Returns whether a client may add so many bytes. One with a name gets at most half of the room that
    /// the others leave.
    pub(crate) fn has_room(&self, client: &ClientName, bytes: usize) -> bool {
        let own = self.shares.get(client).map_or(0, |own| own + bytes);
        self.bytes + bytes + if client.is_anonymous() { 0 } else { own } <= BYTES_MAX
    }

    /// Returns the producer that is forgotten next at this log time, when `key` is to add `bytes`.
    pub(crate) fn next_to_forget(
        &self,
        key: &ProducerKey,
        bytes: usize,
        log_ms: u64,
    ) -> Option<ProducerKey> {
        let (used_ms, oldest) = self.by_age.iter().find(|(_, other)| other != key)?;
        let kept_ms = if self.has_room(&key.0, bytes) { KEPT_MS } else { KEPT_WHEN_FULL_MS };
        (used_ms + kept_ms < log_ms).then(|| oldest.clone())
    }

    /// Returns the edit that makes a change, if the change fits.
    pub(super) fn edit_for(
        &self,
        key: ProducerKey,
        change: ProducerChange,
    ) -> Checked<Box<ProducerEdit>> {
        let (known, is_new) = (self.by_key.get(&key), matches!(change, ProducerChange::Add { .. }));
        require(known.is_none() == is_new, "it adds a known producer, or changes an unknown one")?;
        Ok(Box::new(match change {
            ProducerChange::Forget => ProducerEdit::Whole(key, None),
            ProducerChange::Add { log_ms: used_ms, is_registered } => {
                let windows = BTreeMap::new();
                ProducerEdit::Whole(key, Some(Producer { used_ms, is_registered, windows }))
            }
            ProducerChange::Write { log_ms: used_ms, stream, epoch, batch } => {
                let old = known.and_then(|producer| producer.windows.get(&stream));
                let old = old.filter(|old| old.epoch == epoch);
                let mut batches = old.map(|old| old.batches).unwrap_or_default();
                batches.rotate_right(1);
                batches[0] = batch;
                ProducerEdit::Window {
                    key,
                    used_ms,
                    stream,
                    window: Some(Window { epoch, batches }),
                }
            }
        }))
    }

    /// Returns the edits that forget the batches of a deleted stream. In a new stream of that name, some
    /// clients count on and others begin at 0.
    pub(super) fn forget_stream(&self, stream: &Name) -> impl Iterator<Item = Box<ProducerEdit>> {
        let writers =
            self.by_key.iter().filter(|(_, producer)| producer.windows.contains_key(stream));
        let forget = |(key, &Producer { used_ms, .. }): (&ProducerKey, &Producer)| {
            let (key, stream) = (key.clone(), stream.clone());
            [
                ProducerEdit::Registered(key.clone(), false),
                ProducerEdit::Window { key, used_ms, stream, window: None },
            ]
        };
        writers.flat_map(forget).map(Box::new)
    }

    /// Makes an edit, and returns its inverse.
    pub(super) fn edit(&mut self, edit: ProducerEdit) -> ProducerEdit {
        const KNOWN: &str = "an edit is for a producer that is known";
        match edit {
            ProducerEdit::Registered(key, new) => {
                let old = std::mem::replace(
                    &mut self.by_key.get_mut(&key).expect(KNOWN).is_registered,
                    new,
                );
                ProducerEdit::Registered(key, old)
            }
            ProducerEdit::Whole(key, new) => {
                let size = |producer: Option<&Producer>| {
                    let windows =
                        |of: &Producer| of.windows.keys().map(window_bytes).sum::<usize>();
                    producer.map_or(0, |producer| producer_bytes(&key) + windows(producer))
                };
                let old = self.by_key.remove(&key);
                let used_ms = |of: &Option<Producer>| of.as_ref().map(|producer| producer.used_ms);
                self.note_use(&key, used_ms(&old), used_ms(&new));
                self.note_size(&key.0, size(old.as_ref()), size(new.as_ref()));
                self.by_key.extend(new.map(|new| (key.clone(), new)));
                ProducerEdit::Whole(key, old)
            }
            ProducerEdit::Window { key, used_ms, stream, window } => {
                let producer = self.by_key.get_mut(&key).expect(KNOWN);
                let old_ms = std::mem::replace(&mut producer.used_ms, used_ms);
                let old = match window {
                    Some(window) => producer.windows.insert(stream.clone(), window),
                    None => producer.windows.remove(&stream),
                };
                let size = |window: Option<Window>| window.map_or(0, |_| window_bytes(&stream));
                self.note_use(&key, Some(old_ms), Some(used_ms));
                self.note_size(&key.0, size(old), size(window));
                ProducerEdit::Window { key, used_ms: old_ms, stream, window: old }
            }
        }
    }

    fn note_use(&mut self, key: &ProducerKey, old_ms: Option<u64>, new_ms: Option<u64>) {
        if old_ms != new_ms {
            old_ms.inspect(|old_ms| _ = self.by_age.remove(&(*old_ms, key.clone())));
            self.by_age.extend(new_ms.map(|new_ms| (new_ms, key.clone())));
        }
    }

    fn note_size(&mut self, client: &ClientName, old: usize, new: usize) {
        if old != new {
            self.bytes = self.bytes - old + new;
            let share = self.shares.remove(client).unwrap_or(0) - old + new;
            self.shares.extend((share > 0).then(|| (client.clone(), share)));
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.by_key.len() as u64);
        for (key, Producer { used_ms, is_registered, windows }) in &self.by_key {
            put_key(out, key);
            out.put_u64_le(*used_ms);
            out.put_u8(u8::from(*is_registered));
            out.put_u32_le(u32::try_from(windows.len()).expect("windows are limited"));
            for (stream, Window { epoch, batches }) in windows {
                put_text(out, stream.as_str());
                out.put_u16_le(*epoch);
                batches.iter().for_each(|batch| batch.encode(out));
            }
        }
    }

    /// Takes the producers from the beginning of `rest`. `next_seq` returns the end of a stream.
    pub(crate) fn decode(
        rest: &mut &[u8],
        next_seq: impl Fn(&Name) -> Option<u64>,
    ) -> Option<Self> {
        let mut producers = Self::NONE;
        for _ in 0..get_number(rest)? {
            let (key, used_ms) = (get_key(rest)?, get_number(rest)?);
            let (mut is_registered, mut windows) = (rest.try_get_u8().ok()? == 1, BTreeMap::new());
            for _ in 0..rest.try_get_u32_le().ok()? {
                let (stream, epoch) = (get_name(rest)?, rest.try_get_u16_le().ok()?);
                let mut batches = [Written::default(); BATCHES_KEPT];
                for batch in &mut batches {
                    *batch = Written::decode(rest)?;
                }
                // A tolerance for release 0.2.0, which kept the windows of deleted streams.
                if next_seq(&stream).is_some_and(|end| batches[0].first_seq < end) {
                    windows.insert(stream, Window { epoch, batches });
                } else {
                    is_registered = false;
                }
            }
            let producer = Producer { used_ms, is_registered, windows };
            producers.edit(ProducerEdit::Whole(key, Some(producer)));
        }
        Some(producers)
    }
}
