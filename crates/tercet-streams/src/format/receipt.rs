//! The receipt in an entry: who asked, under which label, and what the answer was.
//!
//! A client that gets no answer sends its request again, perhaps to the next leader. That one finds the
//! *label* (such as the idempotency key "order-17") in its log, sees by the *digest* that the request is the
//! same, and answers with the *results*. The table for this is in `tercet-replica`, which also encodes the
//! labels. The streams only need to know where one ends.

use bytes::{Buf as _, BufMut as _};
use tercet_wal::{Entry, KIND_RECORDS};

use super::checksum::Checksum;
use super::list::{length, put_record};
use super::{EntryBody, get_number, get_text, millis, plain, put_text};
use crate::{Action, ClientName, Operation, Retention, TrimTo};

/// The first byte of the label of an entry that opens a session.
pub(super) const OPEN_SESSION: u8 = 0;
/// The label of the entries that no client has asked for: that of a trim before record 0.
const OWN_LABEL: [u8; 9] = [3, 0, 0, 0, 0, 0, 0, 0, 0];

/// Takes a label from the beginning of `rest`.
pub(super) fn get_label<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    // The first byte is the kind of the label.
    let length = match **rest {
        // The nonce of a new session, or the record before which a trim removes all.
        [OPEN_SESSION | 3, ..] => 1 + 8,
        // A session, the number of the request, and the number below which all are answered.
        [1, ..] => 1 + 16 + 8 + 8,
        // An idempotency key.
        [2, ..] => 2 + get_text(&mut &rest[1..]).filter(|key| (1..=64).contains(&key.len()))?.len(),
        // A Kafka client: without a name, with a new producer, or with a producer's batch.
        [6, 0, ..] => 2,
        [6, 1, ..] => 2 + 8,
        [6, 2, ..] => 2 + 8 + 2 + 4,
        _ => return None,
    };
    rest.split_off(..length)
}

/// The request that an entry holds.
#[derive(Clone, Debug)]
pub struct Receipt<'a> {
    /// The leader's time of day in milliseconds since 1970. No decision depends on it.
    pub time_of_day_ms: u64,
    /// The client that asked.
    pub client: ClientName,
    /// The encoded name of the request.
    pub label: &'a [u8],
    /// The result of [`digest_of`], or 0 if the label is not remembered.
    pub digest: u32,
    /// The number of new records for all streams.
    pub record_count: u32,
    /// One number for each operation. A plain entry has its one result in its header.
    pub(crate) results: &'a [[u8; 8]],
}

impl<'a> Receipt<'a> {
    pub(crate) const fn new(time_of_day_ms: u64, client: ClientName, label: &'a [u8]) -> Self {
        Self { time_of_day_ms, client, label, digest: 0, record_count: 0, results: &[] }
    }

    /// Returns the receipt for an entry that no client has asked for.
    pub(crate) const fn own(time_of_day_ms: u64) -> Self {
        Self::new(time_of_day_ms, ClientName::ANONYMOUS, &OWN_LABEL)
    }

    /// Returns the receipt in an entry, if it has one.
    pub fn of(entry: &'a Entry) -> Option<Self> {
        if entry.header.kind == KIND_RECORDS {
            let plain = plain::Plain::of(entry).ok()?;
            return Some(Self {
                digest: crc32c::crc32c(plain.lengths_and_values),
                record_count: entry.header.record_count,
                ..Self::new(plain.time_of_day_ms, plain.client, plain.label)
            });
        }
        Self::in_body(EntryBody::of(entry)?)
    }

    pub(super) fn in_body(body: EntryBody<'a>) -> Option<Self> {
        let mut rest = body.receipt;
        let time_of_day_ms = rest.try_get_u64_le().ok()?;
        let client = ClientName::decode(&mut rest)?;
        let label = get_label(&mut rest)?;
        let digest = rest.try_get_u32_le().ok()?;
        let (results, []) = rest.as_chunks() else { return None };
        let record_count =
            body.batches().fold(0_u32, |sum, batch| sum.saturating_add(batch.new_records()));
        let is_valid = label[0] != OPEN_SESSION
            && results.len() <= usize::from(u16::MAX)
            && results.iter().all(|result| get_number(&mut &result[..]).is_some());
        is_valid.then_some(Self { time_of_day_ms, client, label, digest, record_count, results })
    }

    /// Returns the results of the operations, unless the entry is plain.
    pub fn results(&self) -> impl ExactSizeIterator<Item = u64> + use<'a> {
        self.results.iter().map(|bytes| u64::from_le_bytes(*bytes))
    }

    /// Appends the receipt of an Append with these results to `out`.
    pub(crate) fn encode(&self, results: &[u64], out: &mut Vec<u8>) {
        out.put_u64_le(self.time_of_day_ms);
        self.client.encode(out);
        out.put_slice(self.label);
        out.put_u32_le(self.digest);
        results.iter().for_each(|result| out.put_u64_le(*result));
    }
}

fn put_changes(out: &mut Vec<u8>, changes: &[(String, Option<String>)]) {
    for text in changes.iter().flat_map(|(name, value)| [Some(name), value.as_ref()]) {
        out.put_u64_le(text.map_or(u64::MAX, |text| text.len() as u64));
        out.put_slice(text.map_or(&[], |text| text.as_bytes()));
    }
}

/// Returns the checksum of what operations change. Conditions do not count.
pub fn digest_of(operations: &[Operation]) -> u32 {
    let mut digest = Checksum::new();
    if let Some((records, _)) = plain::as_append(operations) {
        let values = plain::values_in(records);
        values.clone().for_each(|value| digest.add(&length(value.len())));
        values.for_each(|value| digest.add(value));
        return digest.finish();
    }
    // The fields of one operation, apart from its records: its stream, what is special to its
    // action, a tag for the action, and up to three numbers.
    let mut fields = Vec::with_capacity(64);
    for operation @ Operation { stream, action, .. } in operations {
        fields.clear();
        put_text(&mut fields, stream.as_str());
        let limits = |limits: &Retention| [limits.age.map(millis), limits.bytes, limits.records];
        let (tag, numbers) = match action {
            Action::Append { records, .. } => (0, [Some(records.len() as u64), None, None]),
            Action::Produce { batch, .. } => {
                fields.put_u32_le(crc32c::crc32c(batch.as_bytes()));
                (11, [None; 3])
            }
            Action::Position { consumer, next_seq, note, .. }
            | Action::Commit { group: consumer, next_seq, note, .. } => {
                // A name that fits into a text has the digest that it has in release 0.2.0.
                fields.put_u8(u8::try_from(consumer.as_str().len()).unwrap_or(0));
                fields.put_slice(consumer.as_str().as_bytes());
                fields.put_slice(note.as_bytes());
                (1, [*next_seq, None, None])
            }
            Action::Settings(changes) => {
                put_changes(&mut fields, changes);
                (10, [None; 3])
            }
            Action::CreateWith(retention, changes) => {
                put_changes(&mut fields, changes);
                (12, limits(retention))
            }
            Action::RequireIdle { group, deletes, .. } => {
                fields.put_slice(group.as_str().as_bytes());
                (14, [Some(u64::from(*deletes)), None, None])
            }
            Action::GroupSettings(group, changes) => {
                put_changes(&mut fields, changes);
                fields.put_slice(group.as_str().as_bytes());
                (15, [None; 3])
            }
            Action::Queue(queue, action) => {
                action.encode_for_digest(&mut fields);
                fields.put_slice(queue.as_str().as_bytes());
                (16, [None; 3])
            }
            // No step of an import has a name: each is safe to repeat.
            Action::Import(_) => (17, [None; 3]),
            Action::Compact => (13, [None; 3]),
            Action::Trim(TrimTo::Before(seq)) => (2, [Some(*seq), None, None]),
            Action::Trim(TrimTo::Keep(count)) => (3, [Some(*count), None, None]),
            Action::Trim(TrimTo::OlderThan(age)) => (4, [Some(millis(*age)), None, None]),
            Action::Create(retention) => (5, limits(retention)),
            Action::Configure(retention) => (6, limits(retention)),
            Action::Delete => (7, [None; 3]),
            Action::Partition { count, create } => {
                fields.put_u32_le(*count);
                create.as_ref().map_or((8, [None; 3]), |retention| (9, limits(retention)))
            }
        };
        fields.put_u8(tag);
        for number in numbers {
            fields.put_u8(u8::from(number.is_some()));
            number.into_iter().for_each(|number| fields.put_u64_le(number));
        }
        digest.add(&fields);
        for record in operation.records() {
            put_record(&mut |piece| digest.add(piece), record);
        }
    }
    digest.finish()
}
