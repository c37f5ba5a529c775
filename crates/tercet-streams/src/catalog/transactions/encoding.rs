//! The bytes of a transaction, in an entry and in a catalog. An entry has one change of a
//! transactional id. A catalog has the number after each stream's last abort marker, and then all
//! transactional ids.
//!
//! An *instance* is a producer id with an epoch. The *holder* is the one that may use the id now.

use bytes::{Buf as _, BufMut as _};

use super::{
    LastUse, Previous, RowEdit, Transaction, TransactionChange, TransactionEdit, TransactionKey,
    TransactionState, Uses,
};
use crate::catalog::{Catalog, Edit, Offset};
use crate::format::{get_client, get_long_text, get_number, put_count, put_long_text, put_text};
use crate::{ConsumerName, ProducerEpoch, TransactionPhase};

/// The phases, in the order of their encoding.
const PHASES: [TransactionPhase; 7] = {
    use TransactionPhase::{Aborted, Cancelled, Committed, Empty, Open, Recovered, TimedOut};
    [Empty, Open, Committed, Aborted, TimedOut, Cancelled, Recovered]
};

impl TransactionState {
    /// The two instances, the flags (counted with the second), the generation, the timeout, the
    /// phase, and two numbers each for its beginning and for the two last uses.
    pub(super) const BYTES: usize = 10 + 11 + 8 + 4 + 1 + 6 * 8;

    fn encode(&self, out: &mut Vec<u8>) {
        // Without a previous instance, the holder fills its place, so that the size is fixed.
        let (kind, previous) = match self.previous {
            None => (0, self.holder),
            Some(Previous::Init(instance)) => (1, instance),
            Some(Previous::End(instance)) => (2, instance),
        };
        for instance in [self.holder, previous] {
            out.put_u64_le(instance.producer());
            out.put_u16_le(instance.epoch());
        }
        // The low two bits have the kind of `previous`, and those above them have `uses`.
        out.put_u8(kind | (self.uses as u8) << 2);
        out.put_u64_le(self.generation);
        out.put_u32_le(self.timeout_ms);
        let numbered = (0..).zip(PHASES).find(|(_, phase)| *phase == self.phase);
        if let Some((number, _)) = numbered {
            out.put_u8(number);
        }
        out.put_u64_le(self.since_ms.0);
        out.put_u64_le(self.since_ms.1);
        for LastUse { connection, index } in [self.last_control, self.last_offsets] {
            out.put_u64_le(connection);
            out.put_u64_le(index);
        }
    }

    fn decode(rest: &mut &[u8]) -> Option<Self> {
        let instance = |rest: &mut &[u8]| {
            // A single node of release 0.3.0 may have stored any id that a client named.
            let producer = rest.try_get_u64_le().ok()?;
            let epoch = rest.try_get_i16_le().ok()?.try_into().ok()?;
            Some(ProducerEpoch::new(producer, epoch))
        };
        let last_use = |rest: &mut &[u8]| {
            Some(LastUse { connection: rest.try_get_u64_le().ok()?, index: get_number(rest)? })
        };
        let holder = instance(rest)?;
        let previous = instance(rest)?;
        let flags = usize::from(rest.try_get_u8().ok()?);
        Some(Self {
            holder,
            previous: *[None, Some(Previous::Init(previous)), Some(Previous::End(previous))]
                .get(flags & 3)?,
            uses: *[Uses::Many, Uses::None, Uses::One].get(flags >> 2)?,
            generation: rest.try_get_u64_le().ok()?,
            timeout_ms: rest.try_get_u32_le().ok()?,
            phase: *PHASES.get(usize::from(rest.try_get_u8().ok()?))?,
            since_ms: (get_number(rest)?, rest.try_get_u64_le().ok()?),
            last_control: last_use(rest)?,
            last_offsets: last_use(rest)?,
        })
    }
}

fn put_list<T>(
    out: &mut Vec<u8>,
    items: impl ExactSizeIterator<Item = T>,
    put: impl Fn(&mut Vec<u8>, T),
) {
    put_count(out, items.len());
    items.for_each(|item| put(out, item));
}

fn get_list<T, C: FromIterator<T>>(
    rest: &mut &[u8],
    get: impl Fn(&mut &[u8]) -> Option<T>,
) -> Option<C> {
    (0..rest.try_get_u32_le().ok()?).map(|_| get(rest)).collect()
}

fn put_key(out: &mut Vec<u8>, (client, id): &TransactionKey) {
    put_text(out, client.as_str());
    put_long_text(out, id);
}

fn get_key(rest: &mut &[u8]) -> Option<TransactionKey> {
    Some((get_client(rest)?, get_long_text(rest)?.into()))
}

fn put_pair(out: &mut Vec<u8>, id: u64, seq: u64) {
    out.put_u64_le(id);
    out.put_u64_le(seq);
}

fn get_pair(rest: &mut &[u8]) -> Option<(u64, u64)> {
    Some((get_number(rest)?, get_number(rest)?))
}

fn put_offset(out: &mut Vec<u8>, id: u64, group: &ConsumerName, offset: &Offset) {
    out.put_u64_le(id);
    put_long_text(out, group.as_str());
    offset.encode(out);
}

fn get_offset(rest: &mut &[u8]) -> Option<((u64, ConsumerName), Offset)> {
    Some(((get_number(rest)?, get_long_text(rest)?.parse().ok()?), Offset::decode(rest)?))
}

impl TransactionChange {
    pub(crate) fn encode(&self, key: &TransactionKey, out: &mut Vec<u8>) {
        put_key(out, key);
        match self {
            Self::Forget => out.put_u8(0),
            Self::State(state) => {
                out.put_u8(1);
                state.encode(out);
            }
            Self::Add(ids) => {
                out.put_u8(2);
                put_list(out, ids.iter(), |out, id| out.put_u64_le(*id));
            }
            Self::Write(id, first_seq) => {
                out.put_u8(3);
                put_pair(out, *id, *first_seq);
            }
            Self::Offsets(offsets) => {
                out.put_u8(4);
                put_list(out, offsets.iter(), |out, ((id, group), offset)| {
                    put_offset(out, *id, group, offset);
                });
            }
        }
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<(TransactionKey, Self)> {
        let key = get_key(rest)?;
        let change = match rest.try_get_u8().ok()? {
            0 => Self::Forget,
            1 => Self::State(Box::new(TransactionState::decode(rest)?)),
            2 => Self::Add(get_list(rest, get_number)?),
            3 => get_pair(rest).map(|(id, first_seq)| Self::Write(id, first_seq))?,
            4 => Self::Offsets(get_list(rest, get_offset)?),
            _ => return None,
        };
        Some((key, change))
    }
}

impl Catalog {
    pub(super) fn encode_transactions(&self, out: &mut Vec<u8>) {
        let aborted_seqs = Vec::from_iter(self.aborted_seqs());
        put_list(out, aborted_seqs.into_iter(), |out, (id, seq)| put_pair(out, id, seq));
        put_list(out, self.transactions.by_key.iter(), |out, (key, transaction)| {
            put_key(out, key);
            transaction.state.encode(out);
            put_list(out, transaction.streams.iter(), |out, (id, first_seq)| {
                put_pair(out, *id, *first_seq);
            });
            put_list(out, transaction.offsets.iter(), |out, ((id, group), offset)| {
                put_offset(out, *id, group, offset);
            });
        });
    }

    pub(super) fn decode_transactions(&mut self, rest: &mut &[u8]) -> Option<()> {
        for (id, seq) in get_list::<_, Vec<_>>(rest, get_pair)? {
            self.for_transaction(id).ok()?;
            self.edit(Edit::Transaction(TransactionEdit::Aborted(id, seq)));
        }
        for _ in 0..rest.try_get_u32_le().ok()? {
            let key = get_key(rest)?;
            let state = TransactionState::decode(rest)?;
            let streams = get_list(rest, get_pair)?;
            let offsets = get_list(rest, get_offset)?;
            let new = Transaction { state, streams, offsets };
            self.transactions.edit(&key, RowEdit::Whole(Some(new)));
        }
        Some(())
    }
}
