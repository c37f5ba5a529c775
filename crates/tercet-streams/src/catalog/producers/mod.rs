//! Idempotent producers, as Kafka's clients have them. Each numbers its own records for each
//! stream, and the catalog remembers its last five batches there, in a *window*:
//!
//! ```text
//!  the window has   0–1 as records 17–18,   2–4 as records 31–33
//!  a batch with     5…  is the next one      2–4 is a repetition, and gets 31 again      7… is out of order
//! ```
//! The replica's table of requests cannot do this. It changes before a commit, and a truncation
//! could not bring back a batch that a newer one has displaced.

mod decisions;
mod window;

use bytes::{Buf as _, BufMut as _};

pub(crate) use self::window::{BatchWindow, Written};
use super::{
    Catalog, CatalogTable, Checked, Edit, Feature, SharedMap, SharedSet, Stream, TableKind, Usage,
    Version, require, shared,
};
use crate::format::{get_client, get_name, get_number, put_count, put_text};
use crate::leader::draft::Draft;
use crate::leader::sweep::Sweep;
use crate::{ClientName, Name, Sequence, StreamRefusal};

/// The log time for which an unused producer is remembered, in milliseconds.
const KEPT_MS: u64 = 24 * 60 * 60 * 1000;
/// The shorter time that applies when the table is full.
const KEPT_WHEN_FULL_MS: u64 = 10 * 60 * 1000;
/// The time that applies in an extended catalog when its own client needs the room. Clients retry a
/// batch within it, and the retry of a forgotten producer would be appended again.
const KEPT_FOR_RETRIES_MS: u64 = 30 * 1000;
/// A full table has some 100,000 producers, and each refused request would look at all of them.
const CANDIDATES_MAX: usize = 128;

/// Each client has its own producers, so that it cannot disturb those of another.
pub(crate) type ProducerKey = (ClientName, u64);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Producer {
    /// The log time of its last batch.
    pub(super) used_ms: u64,
    /// Whether `windows` has each stream that it has ever written to. Otherwise its first batch for
    /// a stream may have any sequence.
    pub(super) is_registered: bool,
    /// Its windows, in the order of their streams' ids. Only streams that exist have one.
    pub(super) windows: Vec<BatchWindow>,
}

impl Producer {
    fn place_of(&self, stream: u64) -> Result<usize, usize> {
        self.windows.binary_search_by_key(&stream, |window| window.stream)
    }

    fn window(&self, stream: u64) -> Option<&BatchWindow> {
        self.place_of(stream).ok().map(|at| &self.windows[at])
    }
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
                out.put_u8(3 + u8::from(batch.checksum.is_some()));
                out.put_u64_le(*log_ms);
                put_text(out, stream.as_str());
                out.put_u16_le(*epoch);
                batch.encode(out);
                if let Some(checksum) = batch.checksum {
                    out.put_u32_le(checksum);
                }
            }
        }
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<(ProducerKey, Self)> {
        let key = get_key(rest)?;
        let change = match rest.try_get_u8().ok()? {
            0 => Self::Forget,
            tag @ (1 | 2) => Self::Add { log_ms: get_number(rest)?, is_registered: tag == 2 },
            tag @ (3 | 4) => {
                let log_ms = get_number(rest)?;
                let stream = get_name(rest)?;
                let epoch = rest.try_get_u16_le().ok()?;
                let mut batch = Written::decode(rest)?;
                if tag == 4 {
                    batch.checksum = Some(rest.try_get_u32_le().ok()?);
                }
                Self::Write { log_ms, stream, epoch, batch }
            }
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
    Some((get_client(rest)?, rest.try_get_u64_le().ok()?))
}

/// The smallest step by which the producers change. Each one has an inverse.
#[derive(Debug)]
pub(crate) enum ProducerEdit {
    Whole(ProducerKey, Option<Producer>),
    Window { key: ProducerKey, used_ms: u64, stream: u64, window: Option<BatchWindow> },
}

/// Returns the size of a producer without its windows in an encoded catalog.
fn producer_bytes((client, _): &ProducerKey) -> usize {
    // The client with its length, the id, the last use, the flag, and the number of windows.
    1 + client.as_str().len() + 8 + 8 + 1 + 4
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Producers {
    pub(super) by_key: SharedMap<ProducerKey, Producer>,
    /// The same producers by the log time of their last use, the idlest first.
    by_age: SharedSet<(u64, ProducerKey)>,
    pub(crate) usage: Usage,
}

impl Producers {
    pub(crate) fn new(version: Version) -> Self {
        let usage = Usage::new(TableKind::Producers, version);
        Self { by_key: SharedMap::default(), by_age: SharedSet::default(), usage }
    }

    pub(crate) fn knows(&self, key: &ProducerKey) -> bool {
        self.by_key.contains_key(key)
    }

    /// Returns the earlier batch with these numbers, or `None` if it is the next one. `stream` is
    /// the id of its stream, if that exists. With `begins`, a stream without earlier batches needs
    /// the sequence 0 in any case.
    pub(crate) fn check(
        &self,
        key: &ProducerKey,
        stream: Option<u64>,
        batch: Sequence,
        count: u32,
        begins: bool,
    ) -> Result<Option<Written>, StreamRefusal> {
        let producer = self.by_key.get(key);
        let begins = begins || producer.is_some_and(|producer| producer.is_registered);
        match producer.zip(stream).and_then(|(producer, stream)| producer.window(stream)) {
            Some(window) => window.check(batch, count),
            None if !begins || batch.first == 0 => Ok(None),
            // Otherwise the second batch could overtake the first, which would then be lost.
            None => Err(StreamRefusal::OutOfOrder { expected: 0 }),
        }
    }

    /// Returns a producer that may be forgotten at this log time, now that `key` has grown. If its
    /// client has no room, a shorter time applies, and at last the shortest one to the producers of
    /// that client.
    pub(crate) fn next_to_forget(&self, key: &ProducerKey, log_ms: u64) -> Option<ProducerKey> {
        let older_than = |kept_ms: u64| {
            let older =
                self.by_age.iter().take_while(move |(used_ms, _)| used_ms + kept_ms < log_ms);
            older.map(|(_, other)| other).filter(move |other| *other != key)
        };
        if self.usage.has_room(&key.0, 0) {
            return older_than(KEPT_MS).next().cloned();
        }
        if let Some(idle) = older_than(KEPT_WHEN_FULL_MS).next() {
            return Some(idle.clone());
        }
        let is_own = |(_, other): &(u64, &ProducerKey)| other.0 == key.0 && *other != key;
        let (used_ms, oldest) = self.candidates(&key.0).filter(is_own).min()?;
        (used_ms + KEPT_FOR_RETRIES_MS < log_ms).then(|| oldest.clone())
    }

    /// Returns where to look for a client's idlest producer, each with its last use: the oldest of
    /// the table, and in case those are all of other clients, some of its own.
    fn candidates(&self, client: &ClientName) -> impl Iterator<Item = (u64, &ProducerKey)> {
        let oldest = self.by_age.iter().map(|(used_ms, key)| (*used_ms, key));
        let own = self.by_key.range((client.clone(), 0)..=(client.clone(), u64::MAX));
        let own = own.map(|(key, producer)| (producer.used_ms, key));
        oldest.take(CANDIDATES_MAX).chain(own.take(CANDIDATES_MAX))
    }

    /// Returns a producer that may be forgotten at this log time, so that idle ones never make the
    /// table look full.
    pub(crate) fn next_to_sweep(&self, log_ms: u64) -> Option<ProducerKey> {
        let (used_ms, oldest) = self.by_age.first()?;
        (self.is_short_of_room() && used_ms + KEPT_WHEN_FULL_MS < log_ms).then(|| oldest.clone())
    }

    const fn is_short_of_room(&self) -> bool {
        self.usage.bytes() > self.usage.limit() / 4 * 3
    }

    /// Makes an edit, and returns its inverse.
    pub(super) fn edit(&mut self, edit: ProducerEdit) -> ProducerEdit {
        const KNOWN: &str = "an edit is for a producer that is known";
        let version = self.usage.version;
        let window_bytes = |window: &BatchWindow| version.window_bytes(window);
        match edit {
            ProducerEdit::Whole(key, new) => {
                let size = |producer: Option<&Producer>| {
                    let windows =
                        |of: &Producer| of.windows.iter().map(window_bytes).sum::<usize>();
                    producer.map_or(0, |producer| producer_bytes(&key) + windows(producer))
                };
                let old = shared::replace(&mut self.by_key, &key, new.clone());
                let used_ms = |of: &Option<Producer>| of.as_ref().map(|producer| producer.used_ms);
                self.note_use(&key, used_ms(&old), used_ms(&new));
                self.usage.note(&key.0, size(old.as_ref()), size(new.as_ref()));
                ProducerEdit::Whole(key, old)
            }
            ProducerEdit::Window { key, used_ms, stream, window } => {
                let producer = self.by_key.get_mut(&key).expect(KNOWN);
                let old_ms = std::mem::replace(&mut producer.used_ms, used_ms);
                let old = match (producer.place_of(stream), window) {
                    (Ok(at), Some(new)) => Some(std::mem::replace(&mut producer.windows[at], new)),
                    (Ok(at), None) => Some(producer.windows.remove(at)),
                    (Err(at), new) => {
                        producer.windows.splice(at..at, new);
                        None
                    }
                };
                let size = |window: Option<BatchWindow>| window.as_ref().map_or(0, window_bytes);
                self.note_use(&key, Some(old_ms), Some(used_ms));
                self.usage.note(&key.0, size(old), size(window));
                ProducerEdit::Window { key, used_ms: old_ms, stream, window: old }
            }
        }
    }

    fn note_use(&mut self, key: &ProducerKey, old_ms: Option<u64>, new_ms: Option<u64>) {
        if old_ms != new_ms {
            old_ms.inspect(|old_ms| _ = self.by_age.remove_mut(&(*old_ms, key.clone())));
            new_ms.inspect(|new_ms| self.by_age.insert_mut((*new_ms, key.clone())));
        }
    }

    /// Counts the sizes for another encoding.
    pub(super) fn recount(&mut self, version: Version) {
        for (key, producer) in &std::mem::replace(self, Self::new(version)).by_key {
            self.edit(ProducerEdit::Whole(key.clone(), Some(producer.clone())));
        }
    }
}

impl Catalog {
    /// Returns the edit that makes a change, if the change fits.
    pub(super) fn edit_for_producer(
        &self,
        key: ProducerKey,
        change: ProducerChange,
    ) -> Checked<Edit> {
        let known = self.producers.by_key.get(&key);
        let is_new = matches!(change, ProducerChange::Add { .. });
        require(known.is_none() == is_new, "it adds a known producer, or changes an unknown one")?;
        Ok(Edit::Producer(Box::new(match change {
            ProducerChange::Forget => ProducerEdit::Whole(key, None),
            ProducerChange::Add { log_ms: used_ms, is_registered } => {
                let windows = Vec::new();
                ProducerEdit::Whole(key, Some(Producer { used_ms, is_registered, windows }))
            }
            ProducerChange::Write { log_ms: used_ms, stream: name, epoch, batch } => {
                let stream = self.id_of(name.as_str()).filter(|_| batch.count > 0);
                let stream = stream.ok_or("its producer writes nothing, or to no stream")?;
                let old = known.and_then(|producer| producer.window(stream)).copied();
                let window = old.unwrap_or_else(|| BatchWindow::empty(stream, &name, epoch));
                ProducerEdit::Window {
                    key,
                    used_ms,
                    stream,
                    window: Some(window.with(epoch, batch)),
                }
            }
        })))
    }
}

pub(super) struct ProducerTable;

impl CatalogTable for ProducerTable {
    type Edit = ProducerEdit;

    fn edit(catalog: &mut Catalog, edit: ProducerEdit) -> ProducerEdit {
        catalog.producers.edit(edit)
    }

    fn tag(&self) -> u8 {
        4
    }

    fn is_empty(&self, catalog: &Catalog) -> bool {
        catalog.producers.by_key.is_empty()
    }

    fn encode(&self, catalog: &Catalog, out: &mut Vec<u8>) {
        Self::encode_with(catalog, out, |_, window, out| window.encode(out));
    }

    fn decode(&self, catalog: &mut Catalog, rest: &mut &[u8]) -> Option<()> {
        Self::decode_with(catalog, rest, |catalog, producer, rest| {
            let window = BatchWindow::decode(rest, |id| Some(&catalog.get(id)?.name))?;
            if window.checksums().next().is_some() {
                catalog.version().check(Feature::BatchChecksums.since()).ok()?;
            }
            producer.windows.push(window);
            Some(())
        })
    }

    fn check(&self, catalog: &Catalog) -> Checked {
        let Producers { by_key, by_age, .. } = &catalog.producers;
        require(by_key.size() == by_age.size(), "the producers are not all listed by their age")
    }

    fn usage<'a>(&self, catalog: &'a Catalog) -> Option<&'a Usage> {
        Some(&catalog.producers.usage)
    }

    fn forget_stream(&self, catalog: &Catalog, id: u64, stream: &Stream) -> Vec<Edit> {
        let Some(ids) = catalog.deleted_with(id, stream) else { return Vec::new() };
        let is_deleted = |window: &BatchWindow| ids.contains(&window.stream);
        let writers = catalog
            .producers
            .by_key
            .iter()
            .filter(|(_, producer)| producer.windows.iter().any(is_deleted));
        let edits = writers.map(|(key, old)| {
            // In a new topic of that name, some clients go on with their sequence, and others begin
            // at 0. So any sequence must pass.
            let mut new = Producer { is_registered: false, ..old.clone() };
            new.windows.retain(|window| !is_deleted(window));
            ProducerEdit::Whole(key.clone(), Some(new))
        });
        edits.map(|edit| Edit::Producer(Box::new(edit))).collect()
    }

    fn sweep(&self, draft: &mut Draft<'_>, _: &Sweep<'_>) {
        draft.sweep_producers();
    }
}

/// The versions differ only in the encoding of a window.
impl ProducerTable {
    pub(super) fn encode_with(
        catalog: &Catalog,
        out: &mut Vec<u8>,
        put_window: impl Fn(&Catalog, &BatchWindow, &mut Vec<u8>),
    ) {
        out.put_u64_le(catalog.producers.by_key.size() as u64);
        for (key, Producer { used_ms, is_registered, windows }) in &catalog.producers.by_key {
            put_key(out, key);
            out.put_u64_le(*used_ms);
            out.put_u8(u8::from(*is_registered));
            put_count(out, windows.len());
            windows.iter().for_each(|window| put_window(catalog, window, out));
        }
    }

    pub(super) fn decode_with(
        catalog: &mut Catalog,
        rest: &mut &[u8],
        add_window: impl Fn(&Catalog, &mut Producer, &mut &[u8]) -> Option<()>,
    ) -> Option<()> {
        for _ in 0..get_number(rest)? {
            let key = get_key(rest)?;
            let used_ms = get_number(rest)?;
            let is_registered = rest.try_get_u8().ok()? == 1;
            let mut producer = Producer { used_ms, is_registered, windows: Vec::new() };
            for _ in 0..rest.try_get_u32_le().ok()? {
                add_window(catalog, &mut producer, rest)?;
            }
            producer.windows.sort_by_key(|window| window.stream);
            producer.windows.dedup_by_key(|window| window.stream);
            catalog.producers.edit(ProducerEdit::Whole(key, Some(producer)));
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_looks_at_few_producers_to_find_an_idle_one_of_the_client() {
        let mut producers = Producers::new(Version::Four);
        let add = |producers: &mut Producers, key: &ProducerKey, used_ms| {
            let producer = Producer { used_ms, is_registered: true, windows: Vec::new() };
            producers.edit(ProducerEdit::Whole(key.clone(), Some(producer)));
        };
        let neighbour: ClientName = "n".repeat(60).parse().unwrap();
        let shop: ClientName = "shop".parse().unwrap();
        let mut id = 0;
        while producers.usage.has_room(&shop, 0) {
            id += 1;
            add(&mut producers, &(neighbour.clone(), id), 0);
        }
        let [new, idle] = [1, 2].map(|id| (shop.clone(), id));
        add(&mut producers, &new, 1);
        add(&mut producers, &idle, 1000);

        assert_eq!(producers.candidates(&shop).count(), CANDIDATES_MAX + 2, "of {id}");
        assert_eq!(producers.next_to_forget(&new, 1000 + KEPT_FOR_RETRIES_MS), None);
        assert_eq!(producers.next_to_forget(&new, 1001 + KEPT_FOR_RETRIES_MS), Some(idle));
    }
}
