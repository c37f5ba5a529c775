//! The state of a compacted stream. Compaction is a snapshot in an internal stream, followed by a
//! trim:
//!
//! ```text
//!  before   base [k1 . . k2 . k3]  tail [k1 k4 k2 k1 | k5]      a pass reads up to the horizon |
//!  write    next [.  . . .  . k3         .  k4 k2 k1]           the numbers stay
//!  switch   next becomes the base, the old base is deleted, and the tail is trimmed to the horizon
//! ```
//! A *pass* does these steps once. It keeps the latest record of each key, and a dot is a hole. The
//! *base* is an internal stream with the same numbers as its owner, whose batches have holes. The
//! *tail* is the owner's own extent. So cleaning, the index, repair and backups need not know of
//! compaction.
//!
//! ```text
//!  base.cut.first_seq  <  base.next_seq  =  horizon  =  tail.cut.first_seq  ≤  tail.next_seq
//! ```

mod decisions;

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};

use super::{
    Catalog, CatalogTable, Checked, Cut, Edit, Extent, Stream, StreamEdit, Usage, require,
};
use crate::format::{get_number, put_count};
use crate::{Compaction, CompactionInfo, Name, Retention};

/// The state of a stream's compaction, from its first pass on.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Compacted {
    /// The id of the base.
    pub(crate) base: Option<u64>,
    /// The id of the base that a pass is writing. No reader sees it.
    pub(crate) next: Option<u64>,
    /// A client has asked for passes until the horizon reaches this number.
    pub(crate) wanted_seq: u64,
    pub(crate) outcome: PassOutcome,
}

/// The result of the last pass.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct PassOutcome {
    /// The first number that its base covers, and the records there, trimmed or not.
    pub(crate) first_seq: u64,
    pub(crate) records: u64,
    /// A tombstone is a record that deletes its key, and is itself kept for a while. If some wait
    /// for the end of that time, this is a horizon with the log time of its pass. The tombstones
    /// before it are removed together, and only then do the later ones begin to wait. So the
    /// catalog needs only one such pair.
    pub(crate) tombstones: Option<(u64, u64)>,
    /// The number after the last tombstone that a pass has removed for its age.
    pub(crate) purged_seq: u64,
}

/// A step of a stream's compaction, as an entry states it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PassStep {
    /// Sets [`Compacted::wanted_seq`].
    Want(u64),
    /// Creates the next base with this id. It begins where the stream does.
    Begin(u64),
    /// Deletes the next base.
    Abort,
    /// Makes the next base the base, with the cut that trims have made meanwhile, and cuts the tail
    /// at its end.
    Switch { base: Cut, tail: Cut, outcome: PassOutcome },
}

/// The base of a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Base {
    pub(crate) id: u64,
    /// The number at which the tail begins.
    pub(crate) horizon: u64,
    /// See [`PassOutcome::records`].
    pub(crate) records: u64,
}

impl PassOutcome {
    fn encode(&self, out: &mut Vec<u8>) {
        let (seq, log_ms) = self.tombstones.unwrap_or_default();
        for number in [self.first_seq, self.records, seq, log_ms, self.purged_seq] {
            out.put_u64_le(number);
        }
    }

    fn decode(rest: &mut &[u8]) -> Option<Self> {
        Some(Self {
            first_seq: get_number(rest)?,
            records: get_number(rest)?,
            tombstones: Some((get_number(rest)?, get_number(rest)?)).filter(|(seq, _)| *seq > 0),
            purged_seq: get_number(rest)?,
        })
    }
}

impl Compacted {
    /// The size in an encoded catalog, with the id of the stream.
    pub(super) const BYTES: usize = 9 * 8;

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        for number in [self.base.unwrap_or(0), self.next.unwrap_or(0), self.wanted_seq] {
            out.put_u64_le(number);
        }
        self.outcome.encode(out);
    }

    pub(super) fn decode(rest: &mut &[u8]) -> Option<Self> {
        let mut id = || get_number(rest).map(|id| (id > 0).then_some(id));
        let base = id()?;
        let next = id()?;
        Some(Self {
            base,
            next,
            wanted_seq: get_number(rest)?,
            outcome: PassOutcome::decode(rest)?,
        })
    }

    /// Returns the ids of its internal streams.
    pub(crate) fn owned(&self) -> impl Iterator<Item = u64> + use<> {
        self.base.into_iter().chain(self.next)
    }

    /// Returns the state after its base is deleted.
    pub(crate) fn without_base(self) -> Self {
        let outcome = PassOutcome { purged_seq: self.outcome.purged_seq, ..PassOutcome::default() };
        Self { base: None, outcome, ..self }
    }
}

impl PassStep {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Want(seq) => out.extend([1].into_iter().chain(seq.to_le_bytes())),
            Self::Begin(id) => out.extend([2].into_iter().chain(id.to_le_bytes())),
            Self::Abort => out.put_u8(3),
            Self::Switch { base, tail, outcome } => {
                out.put_u8(4);
                base.encode(out);
                tail.encode(out);
                outcome.encode(out);
            }
        }
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        Some(match rest.try_get_u8().ok()? {
            1 => Self::Want(get_number(rest)?),
            2 => Self::Begin(get_number(rest)?),
            3 => Self::Abort,
            4 => Self::Switch {
                base: Cut::decode(rest)?,
                tail: Cut::decode(rest)?,
                outcome: PassOutcome::decode(rest)?,
            },
            _ => return None,
        })
    }
}

impl Stream {
    /// Returns the state of its compaction. It is empty before the first pass.
    pub(crate) fn compacted(&self) -> Compacted {
        self.compacted.as_deref().copied().unwrap_or_default()
    }

    pub(crate) fn base(&self) -> Option<Base> {
        let Compacted { base, outcome, .. } = self.compacted();
        Some(Base { id: base?, horizon: self.extent.cut.first_seq, records: outcome.records })
    }
}

impl Catalog {
    /// Returns the numbers that a stream covers with its base and its tail.
    pub(crate) fn seqs_of(&self, stream: &Stream) -> Range<u64> {
        let first = stream.base().map_or(stream.extent, |base| self.extent(base.id));
        first.cut.first_seq..stream.extent.next_seq
    }

    /// Returns the size of a stream with its base.
    pub(crate) fn bytes_of(&self, stream: &Stream) -> u64 {
        let of_base = stream.base().map_or(0, |base| self.extent(base.id).live_bytes());
        stream.extent.live_bytes().saturating_add(of_base)
    }

    /// Returns partition 0 of a stream's topic, if that can be compacted.
    fn topic_of<'a>(&'a self, stream: &'a Stream) -> Option<&'a Stream> {
        match stream.name.split() {
            _ if stream.name.is_default() => None,
            (_, 0) => Some(stream),
            (topic, _) => Some(self.find(topic)?.1),
        }
    }

    /// Returns the compaction that the settings of a stream's topic ask for.
    pub(crate) fn policy_of(&self, stream: &Stream) -> Option<Compaction> {
        Compaction::of(&self.topic_of(stream)?.settings)
    }

    /// Returns that compaction if it runs. An importing topic keeps all records, so that they can
    /// be compared with the source, until a client asks for its first pass.
    pub(crate) fn compaction_of(&self, stream: &Stream) -> Option<Compaction> {
        let topic = self
            .topic_of(stream)
            .filter(|topic| !topic.is_importing() || topic.compacted.is_some());
        Compaction::of(&topic?.settings)
    }

    pub(super) fn compaction_info(&self, stream: &Stream) -> Option<CompactionInfo> {
        let settings = self.policy_of(stream);
        let base = stream.base();
        let Compacted { wanted_seq, outcome, .. } = stream.compacted();
        (settings.is_some() || base.is_some()).then(|| CompactionInfo {
            settings,
            compacted_seq: base.map_or(0, |base| base.horizon),
            purged_seq: outcome.purged_seq,
            is_pending: settings.is_some() && wanted_seq > stream.extent.cut.first_seq,
            base_records: outcome.records,
            base_first_seq: outcome.first_seq,
        })
    }

    /// Returns the stream whose records the one with this id holds: itself, or the owner of a base.
    pub(crate) fn owner_of(&self, id: u64) -> Option<&Stream> {
        let stream = self.get(id)?;
        if !stream.name.is_internal() {
            return Some(stream);
        }
        self.configured().map(|(_, stream)| stream).find(|owner| owner.compacted().base == Some(id))
    }

    /// Returns the edit that moves the cut of a stream, if that fits. A trim of the tail deletes
    /// the base.
    pub(super) fn edit_for_trim(&self, id: u64, stream: &Stream, cut: Cut) -> Checked<Edit> {
        let old = stream.extent;
        let new = Extent { cut, ..stream.extent };
        require(cut.first_seq >= old.cut.first_seq, "it brings trimmed records back")?;
        require(new.is_sound(), "it trims beyond the end of a stream")?;
        let Some(base) = stream.base() else {
            return Ok(Edit::Stream(StreamEdit::Extent(id, new)));
        };
        let state = Edit::Compaction(SetCompacted(id, Some(stream.compacted().without_base())));
        Ok(Edit::All(vec![
            Edit::Stream(StreamEdit::Extent(id, new)),
            state,
            Edit::Stream(StreamEdit::Remove(base.id)),
        ]))
    }

    /// Returns the edit that makes a step of a compaction, if that fits.
    pub(super) fn edit_for_pass(&self, id: u64, stream: &Stream, step: PassStep) -> Checked<Edit> {
        require(!stream.name.is_internal(), "it compacts an internal stream")?;
        let old = stream.compacted();
        let first_seq = self.seqs_of(stream).start;
        let (new, mut edits) = match (step, old.next) {
            (PassStep::Want(wanted_seq), _) => (Compacted { wanted_seq, ..old }, Vec::new()),
            (PassStep::Begin(_), Some(_)) => return Err("it begins a pass during another"),
            (PassStep::Begin(next), None) => {
                let mut base = Stream::new(Name::internal(next), Retention::default());
                base.extent.cut.first_seq = first_seq;
                base.extent.next_seq = first_seq;
                base.owner = stream.owner.clone();
                (Compacted { next: Some(next), ..old }, vec![self.edit_for_creation(next, base)?])
            }
            (_, None) => return Err("it ends a pass that has not begun"),
            (PassStep::Abort, Some(next)) => {
                (Compacted { next: None, ..old }, vec![Edit::Stream(StreamEdit::Remove(next))])
            }
            (PassStep::Switch { base, tail, outcome }, Some(next)) => {
                let base = Extent { cut: base, ..self.extent(next) };
                let tail = Extent { cut: tail, ..stream.extent };
                let covers = base.seqs() == (first_seq..tail.cut.first_seq)
                    && tail.cut.first_seq >= stream.extent.cut.first_seq;
                require(covers, "its base does not cover what it replaces")?;
                require(base.is_sound() && tail.is_sound(), "it trims beyond the end of a stream")?;
                let mut edits = vec![
                    Edit::Stream(StreamEdit::Extent(next, base)),
                    Edit::Stream(StreamEdit::Extent(id, tail)),
                ];
                edits.extend(old.base.map(|id| Edit::Stream(StreamEdit::Remove(id))));
                (Compacted { base: Some(next), next: None, outcome, ..old }, edits)
            }
        };
        edits.push(Edit::Compaction(SetCompacted(id, Some(new))));
        Ok(Edit::All(edits))
    }
}

/// Sets the state of the stream with an id.
#[derive(Debug)]
pub(crate) struct SetCompacted(u64, Option<Compacted>);

fn rows(catalog: &Catalog) -> impl Iterator<Item = (u64, &Compacted)> {
    catalog.by_id(0).filter_map(|(id, stream)| Some((id, stream.compacted.as_deref()?)))
}

pub(super) struct CompactionTable;

impl CatalogTable for CompactionTable {
    type Edit = SetCompacted;

    fn edit(catalog: &mut Catalog, edit: SetCompacted) -> SetCompacted {
        let SetCompacted(id, new) = edit;
        let old = catalog.replace_part(id, |stream| &mut stream.compacted, new.map(Box::new));
        SetCompacted(id, old.map(|old| *old))
    }

    fn tag(&self) -> u8 {
        3
    }

    fn is_empty(&self, catalog: &Catalog) -> bool {
        rows(catalog).next().is_none()
    }

    fn encode(&self, catalog: &Catalog, out: &mut Vec<u8>) {
        put_count(out, rows(catalog).count());
        for (id, state) in rows(catalog) {
            out.put_u64_le(id);
            state.encode(out);
        }
    }

    fn decode(&self, catalog: &mut Catalog, rest: &mut &[u8]) -> Option<()> {
        for _ in 0..rest.try_get_u32_le().ok()? {
            let id = get_number(rest).filter(|id| catalog.get(*id).is_some())?;
            Self::edit(catalog, SetCompacted(id, Some(Compacted::decode(rest)?)));
        }
        Some(())
    }

    fn check(&self, catalog: &Catalog) -> Checked {
        for (id, stream) in catalog.by_id(0).filter(|(_, stream)| stream.compacted.is_some()) {
            let may_compact = id != crate::DEFAULT_ID && !stream.name.is_internal();
            require(may_compact && catalog.is_extended(), "such a stream cannot be compacted")?;
            let meets = |base: Base| catalog.extent(base.id).next_seq == base.horizon;
            require(stream.base().is_none_or(meets), "a base does not end where its tail begins")?;
        }
        Ok(())
    }

    fn usage<'a>(&self, _: &'a Catalog) -> Option<&'a Usage> {
        None
    }

    fn forget_stream(&self, _: &Catalog, _: u64, stream: &Stream) -> Vec<Edit> {
        stream.compacted().owned().map(|base| Edit::Stream(StreamEdit::Remove(base))).collect()
    }

    fn internal_streams(&self, catalog: &Catalog) -> Vec<u64> {
        rows(catalog).flat_map(|(_, state)| state.owned()).collect()
    }
}
