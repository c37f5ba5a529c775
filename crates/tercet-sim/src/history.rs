//! The checker of histories: compares the answers that clients got with what the nodes hold at the
//! end.
//!
//! A history has each client's requests, their times and their answers. The final log is the
//! content of every node's `values.log`. All values of a history are different, so that each rule
//! needs only lookups:
//!
//! 1. The files of all nodes are the same, and every line of them can be parsed.
//! 2. Every acknowledged value is at the sequence number that was acknowledged (acknowledged ⊆
//!    final).
//! 3. No value is in the log that nobody submitted, or that was refused as not appended (no
//!    phantom).
//! 4. No value is in the log twice (no duplicate), not even after retries.
//! 5. The values of a request are next to each other in the log, or none of them is there.
//! 6. A request that ended before another one began is before it in the log (linearizable order).
//! 7. A read returns what is in the log. A linearizable read also returns everything that was
//!    acknowledged, or returned by another linearizable read, before it began.
//!
//! Each rule looks at every operation once or twice, in sorted order: O(n log n).

use std::collections::BTreeMap;
use std::fmt;

/// The answer to a submit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// Success: the records are committed, from this sequence number on.
    Acknowledged {
        /// The sequence number of the first record.
        first_seq: u64,
    },
    /// An error that promises that nothing was appended.
    NotAppended,
    /// No answer, or an error that promises nothing: the records may or may not be in the log.
    Unknown,
}

/// One submit of one client.
#[derive(Clone, Debug)]
pub struct SubmitOp {
    /// The submitted values. No other submit of the history has any of them.
    pub values: Vec<Vec<u8>>,
    /// The time when the request was sent. Only the order of times matters, so the unit can be any:
    /// real clusters use microseconds, and the swarm uses ticks.
    pub begun: u64,
    /// The time when the answer arrived, in the same unit.
    pub ended: u64,
    /// The answer.
    pub outcome: Outcome,
}

/// One read of one client that was answered.
#[derive(Clone, Debug)]
pub struct ReadOp {
    /// Whether the read was linearizable, and so returns everything that was acknowledged before it
    /// began. Any other read returns what one node has.
    pub linearizable: bool,
    /// The first sequence number that was asked for.
    pub from_seq: u64,
    /// The most records that were asked for.
    pub limit: u64,
    /// The time when the request was sent, in the unit of [`SubmitOp::begun`].
    pub begun: u64,
    /// The time when the answer arrived, in the same unit.
    pub ended: u64,
    /// The records that were returned, each with its sequence number.
    pub records: Vec<(u64, Vec<u8>)>,
}

/// All requests of all clients, with their answers.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The submits, in any order.
    pub submits: Vec<SubmitOp>,
    /// The reads, in any order.
    pub reads: Vec<ReadOp>,
}

/// A contradiction between a history and the final files.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "each is said in words by its Display")]
pub enum Violation {
    /// The file of `node` is not that of n1. `line` is the first line that differs.
    FilesDiffer { node: usize, line: u64, found: String, expected: String },
    /// A line of `values.log` cannot be parsed.
    Unreadable { node: usize, line: u64, text: String },
    /// An acknowledged value is not at its sequence number. `found` is the value there, if any.
    Lost { value: String, seq: u64, found: Option<String> },
    /// A value is in the log that was never submitted, or that was `refused` as not appended.
    Phantom { value: String, seq: u64, refused: bool },
    /// A value is in the log twice, at `first` and at `second`.
    Duplicate { value: String, first: u64, second: u64 },
    /// A value is in the log without the other values of its request.
    Torn { value: String, seq: u64 },
    /// A request ended before another one began, and is after it in the log.
    OutOfOrder { earlier: String, earlier_seq: u64, later: String, later_seq: u64 },
    /// A read returned a value that is not at that sequence number. `found` is the value there, if
    /// any.
    WrongRead { seq: u64, read: String, found: Option<String> },
    /// A linearizable read from `asked` returned only the records before `seen`, but the record
    /// `acknowledged` had been acknowledged or read before it began.
    StaleRead { asked: u64, seen: u64, acknowledged: u64 },
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |found: &Option<String>| {
            found.as_ref().map_or_else(|| "nothing".to_owned(), |found| format!("\"{found}\""))
        };
        match self {
            Self::FilesDiffer { node, line, found, expected } => write!(
                f,
                "the files differ: line {line} of n{node} is \"{found}\", that of n1 \"{expected}\""
            ),
            Self::Unreadable { node, line, text } => {
                write!(f, "line {line} of n{node} cannot be read: \"{text}\"")
            }
            Self::Lost { value, seq, found } => write!(
                f,
                "lost: \"{value}\" was acknowledged as {seq}, where {} stands",
                shown(found)
            ),
            Self::Phantom { value, seq, refused: true } => {
                write!(f, "phantom: \"{value}\" stands at {seq}, but was refused as not appended")
            }
            Self::Phantom { value, seq, refused: false } => {
                write!(f, "phantom: \"{value}\" stands at {seq}, but nobody submitted it")
            }
            Self::Duplicate { value, first, second } => {
                write!(f, "duplicate: \"{value}\" stands at {first} and at {second}")
            }
            Self::Torn { value, seq } => {
                write!(f, "torn: \"{value}\" stands at {seq} without the others of its request")
            }
            Self::OutOfOrder { earlier, earlier_seq, later, later_seq } => write!(
                f,
                "out of order: \"{earlier}\" ({earlier_seq}) was answered before \"{later}\" \
                 ({later_seq}) was submitted, but stands after it"
            ),
            Self::WrongRead { seq, read, found } => {
                write!(f, "a read returned \"{read}\" as {seq}, where {} stands", shown(found))
            }
            Self::StaleRead { asked, seen, acknowledged } => write!(
                f,
                "stale: a read from {asked} ended before {seen}, though {acknowledged} was \
                 acknowledged or read before it began"
            ),
        }
    }
}

fn text(value: &[u8]) -> String {
    String::from_utf8_lossy(value).into_owned()
}

/// Parses a line of `values.log` and returns its value, or `None` if the line is malformed.
///
/// This is a second implementation of the format on purpose, so that the checker does not repeat a
/// mistake of the program.
pub fn parse_line(line: &[u8]) -> Option<Vec<u8>> {
    let escaped = line.strip_prefix(b"write ")?;
    let mut value = Vec::new();
    let mut at = 0;
    while at < escaped.len() {
        let rest = &escaped[at..];
        let (byte, length) = match rest {
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', b'n', ..] => (b'\n', 2),
            [b'\\', b'r', ..] => (b'\r', 2),
            [b'\\', b't', ..] => (b'\t', 2),
            [b'\\', b'x', high, low, ..] => {
                let digits = [*high, *low];
                let digits = std::str::from_utf8(&digits).ok()?;
                (u8::from_str_radix(digits, 16).ok()?, 4)
            }
            [b'\\', ..] => return None,
            [byte, ..] => (*byte, 1),
            [] => unreachable!("at lies before the end"),
        };
        value.push(byte);
        at += length;
    }
    Some(value)
}

/// Returns every contradiction between a history and the nodes' `values.log` files.
///
/// `files` has the content of one file per node, in the order of the nodes.
///
/// # Panics
/// If two submits of the history have a value in common.
pub fn check(history: &History, files: &[Vec<u8>]) -> Vec<Violation> {
    let mut violations = Vec::new();
    let Some(first) = files.first() else {
        return violations;
    };
    let lines = |file: &[u8]| -> Vec<Vec<u8>> {
        let mut lines: Vec<Vec<u8>> =
            file.split(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect();
        // Every line ends with a newline, so that an empty piece follows the last line.
        if lines.last().is_some_and(Vec::is_empty) {
            lines.pop();
        }
        lines
    };
    let expected = lines(first);
    for (file, node) in files.iter().zip(1..).skip(1) {
        if file == first {
            continue;
        }
        let found = lines(file);
        let differs = (0..expected.len().max(found.len()))
            .find(|at| expected.get(*at) != found.get(*at))
            .unwrap_or(expected.len());
        let line = |lines: &[Vec<u8>]| lines.get(differs).map_or(String::new(), |line| text(line));
        violations.push(Violation::FilesDiffer {
            node,
            line: differs as u64 + 1,
            found: line(&found),
            expected: line(&expected),
        });
    }
    let mut finals = Vec::with_capacity(expected.len());
    for (line, number) in expected.iter().zip(1..) {
        match parse_line(line) {
            Some(value) => finals.push(value),
            None => {
                violations.push(Violation::Unreadable { node: 1, line: number, text: text(line) });
                finals.push(line.clone());
            }
        }
    }
    check_submits(history, &finals, &mut violations);
    check_order(history, &finals, &mut violations);
    check_reads(history, &finals, &mut violations);
    violations
}

/// Returns the value at a sequence number of the final log.
fn standing(finals: &[Vec<u8>], seq: u64) -> Option<&Vec<u8>> {
    finals.get(usize::try_from(seq.checked_sub(1)?).ok()?)
}

/// Checks rules 2 to 5.
fn check_submits(history: &History, finals: &[Vec<u8>], violations: &mut Vec<Violation>) {
    let mut submitted: BTreeMap<&[u8], &SubmitOp> = BTreeMap::new();
    for op in &history.submits {
        for value in &op.values {
            let other = submitted.insert(value, op);
            assert!(other.is_none(), "the values of a history differ: {}", text(value));
        }
    }
    for op in &history.submits {
        let Outcome::Acknowledged { first_seq } = op.outcome else {
            continue;
        };
        for (value, seq) in op.values.iter().zip(first_seq..) {
            let found = standing(finals, seq);
            if found != Some(value) {
                violations.push(Violation::Lost {
                    value: text(value),
                    seq,
                    found: found.map(|found| text(found)),
                });
            }
        }
    }
    let mut places: BTreeMap<&[u8], u64> = BTreeMap::new();
    for (value, seq) in finals.iter().zip(1..) {
        if let Some(first) = places.insert(value, seq) {
            violations.push(Violation::Duplicate { value: text(value), first, second: seq });
        }
        match submitted.get(value.as_slice()) {
            None => violations.push(Violation::Phantom { value: text(value), seq, refused: false }),
            Some(op) if op.outcome == Outcome::NotAppended => {
                violations.push(Violation::Phantom { value: text(value), seq, refused: true });
            }
            Some(op) => {
                let at =
                    op.values.iter().position(|other| other == value).expect("it is its") as u64;
                let whole = seq > at
                    && op
                        .values
                        .iter()
                        .zip(seq - at..)
                        .all(|(v, s)| standing(finals, s) == Some(v));
                if !whole {
                    violations.push(Violation::Torn { value: text(value), seq });
                }
            }
        }
    }
}

/// Checks rule 6: no request may begin after a request that follows it in the log has ended.
fn check_order(history: &History, finals: &[Vec<u8>], violations: &mut Vec<Violation>) {
    let mut firsts: BTreeMap<&[u8], &SubmitOp> = BTreeMap::new();
    for op in &history.submits {
        firsts.extend(op.values.first().map(|value| (value.as_slice(), op)));
    }
    // The request that began last, of those that were visited.
    let mut latest: Option<(&SubmitOp, u64)> = None;
    for (value, seq) in finals.iter().zip(1..) {
        let Some(op) = firsts.get(value.as_slice()) else {
            continue;
        };
        if let Some((before, before_seq)) = latest
            && matches!(op.outcome, Outcome::Acknowledged { .. })
            && op.ended < before.begun
        {
            violations.push(Violation::OutOfOrder {
                earlier: text(value),
                earlier_seq: seq,
                later: text(&before.values[0]),
                later_seq: before_seq,
            });
        }
        if latest.is_none_or(|(before, _)| op.begun > before.begun) {
            latest = Some((op, seq));
        }
    }
}

/// Checks rule 7.
fn check_reads(history: &History, finals: &[Vec<u8>], violations: &mut Vec<Violation>) {
    // Pairs of the time of an answer and the highest sequence number that was acknowledged until
    // then.
    let mut acknowledged: Vec<(u64, u64)> = history
        .submits
        .iter()
        .filter_map(|op| match op.outcome {
            Outcome::Acknowledged { first_seq } => {
                Some((op.ended, first_seq + op.values.len() as u64 - 1))
            }
            Outcome::NotAppended | Outcome::Unknown => None,
        })
        .collect();
    // A record that a linearizable read returned must be visible to every later one, too.
    acknowledged.extend(
        history
            .reads
            .iter()
            .filter(|read| read.linearizable)
            .filter_map(|read| Some((read.ended, read.records.last()?.0))),
    );
    acknowledged.sort_unstable();
    let mut highest = 0;
    for (_, seq) in &mut acknowledged {
        highest = highest.max(*seq);
        *seq = highest;
    }
    for read in &history.reads {
        for ((seq, value), expected_seq) in read.records.iter().zip(read.from_seq.max(1)..) {
            let found = standing(finals, *seq);
            if *seq != expected_seq || found != Some(value) {
                violations.push(Violation::WrongRead {
                    seq: *seq,
                    read: text(value),
                    found: found.map(|found| text(found)),
                });
            }
        }
        let before = acknowledged.partition_point(|(ended, _)| *ended < read.begun);
        let acknowledged = before.checked_sub(1).map_or(0, |last| acknowledged[last].1);
        let seen = read.from_seq.max(1) + read.records.len() as u64;
        let is_short = (read.records.len() as u64) < read.limit;
        if read.linearizable && is_short && seen <= acknowledged {
            violations.push(Violation::StaleRead { asked: read.from_seq, seen, acknowledged });
        }
    }
}
