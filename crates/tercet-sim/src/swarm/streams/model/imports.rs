//! The meaning of an import. A missing number is like the marker of an abort: it counts until a pass removes it, and
//! no reader gets a record for it.

use std::collections::BTreeSet;

use tercet_streams::{ImportAction, ImportInfo, ImportedPart, StreamRecord, StreamRefusal};

use super::{Batch, List, OVERHEAD, Outcome, Stream};

impl List {
    /// Adds a part at a log time. A gap belongs to the batch after it, or else gets an empty one.
    pub(crate) fn push_imported(&mut self, part: &ImportedPart, log_ms: u64) {
        let mut first = part.first_seq;
        self.records.extend((first..part.next_seq).map(|seq| StreamRecord {
            seq,
            time_ms: 0,
            value: None,
            key: None,
            headers: Vec::new(),
        }));
        for record in records_in(part) {
            let at = usize::try_from(record.seq - 1).expect("few");
            self.records[at] = record;
        }
        let ends = part.batches.iter().map(|it| (it.seqs().end, it.bytes() as u64));
        for (next, bytes) in ends.chain([(part.next_seq, tercet_kafka::BATCH_HEAD_BYTES as u64)]) {
            let bytes = (bytes + OVERHEAD.0, bytes + OVERHEAD.1);
            let batch = Batch { first, next, log_ms, bytes, sequence: None };
            self.batches.extend((first < next).then_some(batch));
            first = next;
        }
    }
}

fn records_in(part: &ImportedPart) -> Vec<StreamRecord> {
    let mut records = Vec::new();
    part.batches.iter().for_each(|batch| batch.for_each(&mut |record| records.push(record)));
    records
}

impl Stream {
    pub(crate) fn is_importing(&self) -> bool {
        self.import.as_ref().is_some_and(|import| import.final_seq.is_none())
    }

    /// Returns the number before which an import may have left gaps.
    pub(crate) fn gap_seq(&self) -> u64 {
        self.import.as_ref().map_or(0, |import| import.gap_seq)
    }

    /// Makes a step. No importer begins on a stream that a transaction may have added.
    pub(super) fn step_import(&mut self, step: &ImportAction) -> Result<Outcome, StreamRefusal> {
        let (is_importing, next_seq) = (self.is_importing(), self.next);
        match (step, &mut self.import) {
            (ImportAction::Begin(source), None) if next_seq == 1 => {
                self.import = Some(ImportInfo { source: (**source).into(), ..Default::default() });
            }
            (ImportAction::Begin(source), Some(own)) if is_importing && *own.source == **source => {
            }
            (ImportAction::Finish(ends), Some(own))
                if *ends == [own.final_seq.unwrap_or(next_seq)] =>
            {
                own.final_seq = Some(ends[0]);
            }
            (ImportAction::Append(part), Some(_)) if is_importing && part.first_seq != next_seq => {
                return Err(StreamRefusal::Conflict { next_seq });
            }
            (ImportAction::Append(part), Some(own)) if is_importing => {
                let held = BTreeSet::from_iter(records_in(part).iter().map(|record| record.seq));
                let gaps =
                    Vec::from_iter((next_seq..part.next_seq).filter(|it| !held.contains(it)));
                if let Some(last) = gaps.last() {
                    // The head of a batch does not say where its gaps are.
                    let around = part.batches.iter().find(|batch| batch.seqs().contains(last));
                    own.gap_seq = around.map_or(last + 1, |batch| batch.seqs().end);
                }
                own.caught_up = part.caught_up.unwrap_or(own.caught_up);
                self.parts.hide(gaps);
                self.next = part.next_seq;
                return Ok(Outcome::Imported(self.list, part.next_seq));
            }
            _ => return Err(StreamRefusal::Invalid("")),
        }
        Ok(Outcome::Id(self.list))
    }
}
