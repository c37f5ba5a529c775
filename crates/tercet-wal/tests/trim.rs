//! Logs whose beginning is trimmed, and logs that begin anew after a head.

use crate::support::{Rng, append, entry, small, state};
use tercet_wal::{
    CrashSurvival, Disk as _, Entry, Head, MemDisk, StoredHardState, Wal, WalBatch, WalError,
};

/// The expected content of a log.
#[derive(Clone, PartialEq, Debug, Default)]
struct Model {
    hard_state: StoredHardState,
    head: Option<Head>,
    entries: Vec<Entry>,
}

impl Model {
    fn base(&self) -> u64 {
        self.head.as_ref().map_or(0, |head| head.index)
    }

    fn last(&self) -> u64 {
        self.base() + self.entries.len() as u64
    }

    fn runs(&self) -> Vec<(u64, u64)> {
        let mut runs: Vec<(u64, u64)> = Vec::new();
        for Entry { header, .. } in &self.entries {
            if runs.last().is_none_or(|(term, _)| *term != header.term) {
                runs.push((header.term, header.index));
            }
        }
        runs
    }

    fn apply(&mut self, op: &Op) {
        match op {
            Op::Commit(batch) => {
                self.hard_state = batch.hard_state.unwrap_or(self.hard_state);
                if let Some(head) = &batch.new_head {
                    (self.head, self.entries) = (Some(head.clone()), Vec::new());
                }
                if let Some(from) = batch.truncate_from {
                    self.entries.retain(|entry| entry.header.index < from);
                }
                self.entries.extend(batch.entries.iter().cloned());
            }
            Op::Trim(head) => {
                self.entries.retain(|entry| entry.header.index > head.index);
                self.head = Some(head.clone());
            }
        }
    }
}

#[derive(Clone, Debug)]
enum Op {
    Commit(WalBatch),
    Trim(Head),
}

fn head(index: u64, term: u64) -> Head {
    Head { index, term, content: format!("what is known up to {index}").into_bytes().into() }
}

/// Returns a workload that fills several segments, trims them, and replaces the log.
fn script(seed: u64) -> Vec<Op> {
    let mut rng = Rng::new(seed);
    let mut model = Model::default();
    let mut ops = Vec::new();
    for term in 1..=20 {
        let mut batch = state(term, 1);
        let last = model.last();
        let op = match rng.below(6) {
            0 | 1 if !model.entries.is_empty() => {
                let at = rng.index(model.entries.len());
                let header = model.entries[at].header;
                Op::Trim(head(header.index, header.term))
            }
            2 => {
                // The new log begins before, at or after the end of the old one.
                let index = (last + rng.below(20)).saturating_sub(5).max(model.base() + 1);
                batch.new_head = Some(head(index, term));
                batch.entries = vec![entry(term, index + 1, b"first")];
                Op::Commit(batch)
            }
            kind => {
                let is_cut = kind == 3 && last > model.base() + 3;
                batch.truncate_from = is_cut.then(|| last - rng.below(3));
                let next = batch.truncate_from.unwrap_or(last + 1);
                let entries = 1 + rng.below(4);
                for index in next..next + entries {
                    batch.entries.push(entry(term, index, &rng.bytes(20_000)));
                }
                Op::Commit(batch)
            }
        };
        model.apply(&op);
        ops.push(op);
    }
    ops
}

fn perform(wal: &mut Wal<MemDisk>, disk: &mut MemDisk, op: &Op) -> Result<(), WalError> {
    match op {
        Op::Commit(batch) => {
            wal.stage(batch.clone());
            wal.commit(disk)
        }
        Op::Trim(head) => wal.trim(disk, head.clone()),
    }
}

fn check(wal: &Wal<MemDisk>, model: &Model, label: &str) {
    assert_eq!(wal.head(), model.head.as_ref(), "{label}");
    assert_eq!((wal.first_index(), wal.last_index()), (model.base() + 1, model.last()), "{label}");
    let mut rest = &model.entries[..];
    while let Some(first) = rest.first() {
        let found = wal.read(first.header.index, model.last(), 50_000).expect(label);
        assert_eq!(found, rest[..found.len()], "{label}");
        assert_eq!(wal.header(first.header.index).expect(label), first.header, "{label}");
        let seq = first.header.first_seq;
        assert_eq!(wal.index_of_record(seq).expect(label), first.header.index, "{label}");
        rest = &rest[found.len()..];
    }
}

/// Opens the log after a crash, and returns which of the models it is.
fn open_one(disk: &mut MemDisk, models: [&Model; 3], is_whole: bool, label: &str) -> usize {
    let (mut wal, recovered) = Wal::open(disk, small()).expect(label);
    let is_it = |model: &&Model| {
        let found = (recovered.hard_state, wal.head(), recovered.last_index, &recovered.runs);
        found == (model.hard_state, model.head.as_ref(), model.last(), &model.runs())
    };
    let at = models.iter().position(is_it).unwrap_or_else(|| panic!("{label}: {recovered:?}"));
    if is_whole {
        check(&wal, models[at], label);
    }
    let next = append(vec![entry(99, recovered.last_index + 1, b"afterwards")]);
    wal.stage(next);
    wal.commit(disk).expect(label);
    let mut again = disk.after_crash(CrashSurvival::None);
    let (_, after) = Wal::open(&mut again, small()).expect(label);
    assert_eq!(after.last_index, recovered.last_index + 1, "{label}");
    at
}

#[test]
fn a_crash_leaves_the_log_before_or_after_a_trim() {
    let mut seen = [0; 3];
    for seed in 0..12 {
        let ops = script(seed);
        'crashes: for steps in 3.. {
            let mut disk = MemDisk::new();
            let mut wal = Wal::create(&mut disk, small()).unwrap();
            disk.crash_after(Some(steps));
            let mut model = Model::default();
            for op in &ops {
                let before = model.clone();
                model.apply(op);
                if perform(&mut wal, &mut disk, op).is_ok() {
                    check(&wal, &model, "while it runs");
                    continue;
                }
                // A new log may begin without the frame that was to be its first. It has the new
                // term all the same: no entry of a log may be of a later term than the node.
                let begun = Model { entries: Vec::new(), ..model.clone() };
                let is_new = matches!(op, Op::Commit(WalBatch { new_head: Some(_), .. }));
                let models = [&before, &model, if is_new { &begun } else { &before }];
                let coin = CrashSurvival::Random(seed << 32 | steps);
                for survive in [CrashSurvival::None, CrashSurvival::All, coin] {
                    let label = format!("seed {seed}, {steps} steps, {survive:?} survives");
                    let mut disk = disk.after_crash(survive);
                    let is_whole = survive != coin;
                    seen[open_one(&mut disk, models, is_whole, &label)] += 1;
                }
                continue 'crashes;
            }
            break;
        }
    }
    assert!(seen.iter().all(|count| *count > 10), "{seen:?}");
}

#[test]
fn segments_go_when_all_of_their_entries_are_trimmed() {
    let mut disk = MemDisk::new();
    let mut wal = Wal::create(&mut disk, small()).unwrap();
    for index in 1..=30 {
        wal.stage(append(vec![entry(1, index, &[7; 20_000])]));
        wal.commit(&mut disk).unwrap();
    }
    let all = wal.bytes();
    wal.trim(&mut disk, head(15, 1)).unwrap();
    assert!(wal.bytes() < all * 2 / 3, "{} of {all} bytes are left", wal.bytes());
    let names = disk.list("wal").unwrap();
    assert!(!names.contains(&"00000001.seg".to_owned()), "{names:?}");
    wal.trim(&mut disk, head(30, 1)).unwrap();
    assert_eq!((wal.first_index(), wal.last_index()), (31, 30), "the log is empty");
    let (next, damaged) = wal.scrub(1, 1 << 20).unwrap();
    assert_eq!((next, damaged), (1, Vec::new()));
    let (wal, recovered) = Wal::open(&mut disk, small()).unwrap();
    assert_eq!((wal.first_index(), recovered.last_index, recovered.runs), (31, 30, Vec::new()));
}

/// After a trim, the log cannot be read from its first segment on. So a node that lost one of the
/// segments that are left, or the head, has lost its state.
#[test]
fn a_trimmed_log_misses_what_is_lost() {
    let mut disk = MemDisk::new();
    let mut wal = Wal::create(&mut disk, small()).unwrap();
    for index in 1..=30 {
        wal.stage(append(vec![entry(1, index, &[7; 20_000])]));
        wal.commit(&mut disk).unwrap();
    }
    wal.trim(&mut disk, head(15, 1)).unwrap();
    let segments: Vec<String> = disk.list("wal").unwrap();
    for name in &segments {
        let mut less = disk.after_crash(CrashSurvival::All);
        less.remove(&format!("wal/{name}")).unwrap();
        let opened = Wal::open(&mut less, small());
        assert!(matches!(opened, Err(WalError::Missing { .. })), "{name}: {opened:?}");
    }
    let mut damaged = disk.after_crash(CrashSurvival::All);
    damaged.damage("wal/head", 40, &[1]);
    assert!(matches!(Wal::open(&mut damaged, small()), Err(WalError::Corrupt { .. })));
}

/// The first entry is too large for the first segment, and the trim leaves a segment without entries.
#[test]
fn each_segment_end_is_an_entry_of_the_log() {
    let mut disk = MemDisk::new();
    let mut wal = Wal::create(&mut disk, small()).unwrap();
    for index in 1..=6 {
        wal.stage(append(vec![entry(1, index, &[7; 200_000])]));
        wal.commit(&mut disk).unwrap();
        if index == 2 {
            wal.trim(&mut disk, head(2, 1)).unwrap();
        }
        for end in wal.segment_ends() {
            assert!(end.index >= wal.first_index(), "{end:?} after entry {index}");
            assert_eq!(wal.header(end.index).unwrap().index, end.index);
        }
    }
    assert_eq!(wal.segment_ends().last().map(|end| end.index), Some(5));
}
