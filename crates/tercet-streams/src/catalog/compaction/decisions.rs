//! A leader's decisions that begin the compaction of a stream, and append what it keeps.
//!
//! A *pass* reads a stream, and copies the latest record of each key (the *survivors*) into a new
//! internal stream, the next *base*. A client only asks for passes: it stores up to which number it
//! wants them, and the leader runs them in the background.
//!
//! `Draft` is the entry that a leader is making. Its catalog is as of the end of the log, and shows
//! each change at once.

use crate::catalog::PassStep;
use crate::format::{BatchContent, Change, Survivors};
use crate::leader::NoEntry;
use crate::leader::draft::{Draft, FindCut};
use crate::{Name, StreamRefusal, TrimTo};

const NOT_COMPACTED: &str =
    "it keeps all its records: turn compaction on first (tercet stream set --compact)";
const LIMIT_OF_RECORDS: &str = "a compacted stream takes limits of age and size, but none of records: leave that out, or remove it";

impl Draft<'_> {
    /// Asks for passes over all partitions of a stream, up to the records that are too young.
    pub(crate) fn want_pass(&mut self, name: &Name, find_cut: &FindCut<'_>) -> Result<(), NoEntry> {
        for id in self.catalog().partitions(name) {
            let catalog = self.catalog();
            let stream = self.stream(id);
            let settings = catalog.policy_of(stream);
            let lag = settings
                .ok_or(StreamRefusal::Invalid(NOT_COMPACTED))
                .map_err(NoEntry::of(name))?
                .min_lag;
            let wanted_seq = match lag.is_zero() {
                true => stream.extent.next_seq,
                false => find_cut(catalog, id, TrimTo::OlderThan(lag))?.first_seq,
            };
            // The first request adds the state of compaction to the stream, which needs room. It
            // also starts the compaction of an importing topic, so it is stored even with nothing
            // to do.
            let is_first = stream.compacted.is_none();
            if wanted_seq > stream.compacted().wanted_seq.max(stream.extent.cut.first_seq)
                || is_first && stream.is_importing()
            {
                self.change(id, Change::Pass(PassStep::Want(wanted_seq)));
                if is_first {
                    self.check_room_of(id).map_err(NoEntry::of(name))?;
                }
            }
        }
        Ok(())
    }

    /// Checks that a stream is not both compacted and limited to a number of records. Compaction
    /// leaves holes among the numbers, so only a read could count its records.
    pub(crate) fn check_limits(&self, name: &Name) -> Result<(), StreamRefusal> {
        let limited = self
            .catalog()
            .find(name.as_str())
            .filter(|(_, stream)| stream.extent.retention.records.is_some());
        match limited.and_then(|(_, stream)| self.catalog().policy_of(stream)) {
            Some(_) => Err(StreamRefusal::Invalid(LIMIT_OF_RECORDS)),
            None => Ok(()),
        }
    }

    /// Creates the next base of a stream, if the catalog has room for it. Returns its id.
    pub(crate) fn begin_pass(&mut self, id: u64) -> Option<u64> {
        let next = self.catalog().next_id;
        self.change_if_it_fits(id, Change::Pass(PassStep::Begin(next))).then_some(next)
    }

    /// Appends survivors to the base with this id.
    pub(crate) fn add_survivors(&mut self, id: u64, survivors: Survivors) {
        let first_seq = survivors.seqs.start;
        let appended = self.append(id, BatchContent::Survivors(survivors), None);
        assert_eq!(appended, Ok(first_seq), "the survivors continue their base");
    }
}
