//! The log as the core stores it: the term of each index, in runs of equal terms.
//!
//! ```text
//!   index  0 1 2 3 4 5 6 7 8      runs: [0@0, 1@1, 4@4, 6@5]   last: 8
//!   term   0 1 1 1 4 4 5 5 5      a run ends where the next one begins
//!
//!   trimmed up to 5@4:            runs: [5@4, 6@5]             last: 8
//! ```
//! The first run begins at the **base**: the position before the first entry of the log. The base
//! of a log that was never trimmed is [`LogPos::ORIGIN`]. Terms never decrease along a log, so
//! there are at most as many runs as terms, and one for the base.

use std::cmp::Ordering;

use crate::types::{Index, LogPos, Term};

/// A map from each index of the log to its term. It also has the term of the base.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct TermMap {
    /// The base, and then the first position of each later term. Terms and indexes are both
    /// ascending. The list is never empty.
    runs: Vec<LogPos>,
    last: Index,
}

impl Default for TermMap {
    fn default() -> Self {
        Self::new(LogPos::ORIGIN, Vec::new(), Index::ZERO)
    }
}

impl TermMap {
    /// Creates a map from the base, the first position of each run after it, and the last index of
    /// the log. A first run with the term of the base continues the base's run.
    ///
    /// # Panics
    /// If the runs are not ascending, or if they contradict the base or `last`.
    pub fn new(base: LogPos, runs: Vec<LogPos>, last: Index) -> Self {
        // The first run begins right after the base, and an empty log has none. 0 stands for none.
        let first = runs.first().map_or(0, |first| first.index.0);
        assert_eq!(first, if last > base.index { base.index.0 + 1 } else { 0 }, "{base} {last}");
        let continues = |run: &LogPos| run.term == base.term;
        let later = runs.iter().copied().skip_while(continues);
        let runs: Vec<LogPos> = std::iter::once(base).chain(later).collect();
        let ascending =
            |pair: &[LogPos]| pair[0].term < pair[1].term && pair[0].index < pair[1].index;
        assert!(runs.windows(2).all(ascending), "runs ascend: {runs:?}");
        assert!(runs.iter().all(|run| run.index <= last), "the last run is in the log");
        Self { runs, last }
    }

    /// Returns the position before the first entry of the log.
    pub fn base(&self) -> LogPos {
        self.runs[0]
    }

    /// Returns the last position. It is the base if the log is empty.
    pub fn last(&self) -> LogPos {
        LogPos { term: self.runs[self.runs.len() - 1].term, index: self.last }
    }

    /// Returns the first position of the run that contains `index`, or `None` before the base.
    fn run(&self, index: Index) -> Option<LogPos> {
        let after = self.runs.partition_point(|run| run.index <= index);
        after.checked_sub(1).map(|at| self.runs[at])
    }

    /// Returns the term at `index`, which is an entry of the log or the base. It is `None` before
    /// the base and after the last entry.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        if index > self.last {
            return None;
        }
        self.run(index).map(|run| run.term)
    }

    /// Returns whether the log has an entry with this term and index, or this base.
    pub fn contains(&self, pos: LogPos) -> bool {
        self.term_at(pos.index) == Some(pos.term)
    }

    /// Appends an entry.
    ///
    /// # Panics
    /// If the term is 0 or lower than that of the last entry.
    pub fn push(&mut self, term: Term) {
        let last_term = self.last().term;
        assert!(
            term >= last_term && term > Term(0),
            "terms do not decrease: {term} after {last_term}"
        );
        self.last = self.last.next();
        if term > last_term {
            self.runs.push(LogPos { term, index: self.last });
        }
    }

    /// Removes the entry at `from` and all later ones.
    ///
    /// # Panics
    /// If `from` is not after the base.
    pub fn truncate(&mut self, from: Index) {
        assert!(from > self.base().index, "{from} is after the base {}", self.base());
        self.last = self.last.min(from.prev());
        while self.runs.last().is_some_and(|run| run.index > self.last) {
            self.runs.pop();
        }
    }

    /// Removes the entries up to `to`, which becomes the base.
    ///
    /// # Panics
    /// If `to` is neither an entry of the log nor the base.
    pub fn trim(&mut self, to: Index) {
        let term = self.term_at(to).expect("what is trimmed is in the log");
        let kept = self.runs.partition_point(|run| run.index <= to);
        self.runs.splice(..kept, [LogPos { term, index: to }]);
    }

    /// Returns the first index of the run that contains `index`, or the base if the run began
    /// before it.
    pub fn run_start(&self, index: Index) -> Index {
        self.run(index).map_or(self.base().index, |run| run.index)
    }

    /// Returns the number of entries that come after `pos` in the order of §5.4.1: by term, then by
    /// index. Trimmed entries are counted as if they all had the term of the base.
    pub fn count_after(&self, pos: LogPos) -> u64 {
        let begins = std::iter::once(1).chain(self.runs[1..].iter().map(|run| run.index.0));
        let ends = self.runs[1..].iter().map(|next| next.index.0 - 1).chain([self.last.0]);
        let behind = |(run, (begin, end)): (&LogPos, (u64, u64))| match run.term.cmp(&pos.term) {
            Ordering::Less => 0,
            Ordering::Equal => end.saturating_sub(pos.index.0.max(begin - 1)),
            Ordering::Greater => end + 1 - begin,
        };
        self.runs.iter().zip(begins.zip(ends)).map(behind).sum()
    }

    /// Returns the last index of this term, or `None` if neither an entry of the log nor the base
    /// has it.
    pub fn last_of(&self, term: Term) -> Option<Index> {
        let run = self.runs.binary_search_by_key(&term, |run| run.term).ok()?;
        Some(self.runs.get(run + 1).map_or(self.last, |next| next.index.prev()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum Op {
        Push(u64),
        Truncate(u64),
        Trim(u64),
    }

    fn op() -> impl Strategy<Value = Op> {
        prop_oneof![
            6 => (0_u64..3).prop_map(Op::Push),
            2 => (0_u64..40).prop_map(Op::Truncate),
            1 => (0_u64..10).prop_map(Op::Trim),
        ]
    }

    proptest! {
        /// Compares the map with a plain list of terms. The list keeps the trimmed entries, and
        /// begins with the term of the origin.
        #[test]
        fn the_same_as_a_list(ops in proptest::collection::vec(op(), 0..80)) {
            let mut map = TermMap::default();
            let mut list: Vec<u64> = vec![0];
            let mut base = 0;
            for op in ops {
                let last = list.len() as u64 - 1;
                match op {
                    Op::Push(more) => {
                        let term = list[list.len() - 1].max(1) + more;
                        map.push(Term(term));
                        list.push(term);
                    }
                    Op::Truncate(from) => {
                        let from = from.max(base + 1);
                        map.truncate(Index(from));
                        list.truncate(usize::try_from(from).unwrap());
                    }
                    Op::Trim(more) => {
                        base = (base + more).min(last);
                        map.trim(Index(base));
                    }
                }
                let at = |i: u64| list[usize::try_from(i).unwrap()];
                let last = list.len() as u64 - 1;
                prop_assert_eq!(map.last(), LogPos::new(at(last), last));
                prop_assert_eq!(map.base(), LogPos::new(at(base), base));
                for index in base..=last {
                    prop_assert_eq!(map.term_at(Index(index)), Some(Term(at(index))));
                    let start = (base..=index).find(|i| at(*i) == at(index)).unwrap();
                    prop_assert_eq!(map.run_start(Index(index)), Index(start));
                }
                prop_assert_eq!(map.term_at(Index(last + 1)), None);
                prop_assert_eq!(base.checked_sub(1).and_then(|at| map.term_at(Index(at))), None);
                let counted = |i: u64| LogPos::new(at(i.max(base)), i);
                for pos in (0..8).flat_map(|term| (0..20).map(move |at| LogPos::new(term, at))) {
                    let behind = (1..=last).filter(|index| counted(*index) > pos).count() as u64;
                    prop_assert_eq!(map.count_after(pos), behind);
                }
                for term in 1..60 {
                    let dumb = (base..=last).rfind(|index| at(*index) == term).map(Index);
                    prop_assert_eq!(map.last_of(Term(term)), dumb);
                }
                let runs = (base + 1..=last).filter(|i| *i == base + 1 || at(*i) > at(i - 1));
                let runs = runs.map(|index| LogPos::new(at(index), index)).collect();
                prop_assert_eq!(TermMap::new(map.base(), runs, Index(last)), map.clone());
            }
        }
    }
}
