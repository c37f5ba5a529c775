//! Output in the wording of a Raft lab class (`node1 is now the leader.`), for people who watch a
//! node on standard output. It shows events of the core and a line for each applied record.
//!
//! The lines go through a bounded channel to the thread that prints them, so that a paused terminal
//! never blocks the node. Events that find the channel full are dropped, and the next line says how
//! many. Records wait for room.

use std::sync::mpsc::{SyncSender, TrySendError};
use std::time::{Duration, Instant};

use tercet_raft::{Event, LogPos, Message, NodeId};
use tercet_replica::{LoggedContent, LoggedEntry, PeerMessage, escape_value};

use super::outages::Outages;
use super::values::LatestValues;
use crate::config::ClassicOutput;

/// The most entries that are printed in one turn of the driver. The others wait for the next turn.
pub(crate) const ENTRIES_MAX: usize = 128;
/// How long records wait before they try a full channel again.
const PAUSE: Duration = Duration::from_millis(10);

/// The state of the output.
#[derive(Debug)]
pub(crate) struct ClassicPrinter {
    lines: SyncSender<String>,
    /// Whether heartbeats are printed.
    heartbeats: bool,
    /// The last event that was printed.
    last: Option<Event>,
    /// How many events were dropped since the last line.
    lost: u64,
    /// The last index whose records are all printed. It never exceeds the applied index.
    told: u64,
    /// How many records of the entry after `told` are printed.
    records: usize,
    /// Whether the channel was full at the last attempt.
    is_full: bool,
    pub(super) values: LatestValues,
    pub(super) outages: Outages,
}

impl ClassicPrinter {
    pub(crate) fn new(output: ClassicOutput) -> Self {
        let ClassicOutput { lines, heartbeats } = output;
        Self {
            lines,
            heartbeats,
            last: None,
            lost: 0,
            told: 0,
            records: 0,
            is_full: false,
            values: LatestValues::default(),
            outages: Outages::default(),
        }
    }

    /// Prints an event and returns its sentence, if the wording has one. A follower that rejects
    /// the same entries again is mentioned once. `read` is as in [`LatestValues::name`].
    pub(crate) fn event(
        &mut self,
        node: NodeId,
        event: &Event,
        read: impl FnOnce(u64, usize) -> Vec<LoggedEntry>,
    ) -> Option<String> {
        let line = self.values.name(event, event.classic(node)?, read);
        if !matches!(event, Event::AppendRejected { .. }) || self.last.as_ref() != Some(event) {
            self.last = Some(*event);
            self.say(line.clone());
        }
        Some(line)
    }

    /// Prints a sentence. Drops it if the channel is full.
    pub(crate) fn say(&mut self, line: String) {
        if !self.send(line) {
            self.lost += 1;
        }
    }

    /// Prints that a heartbeat is sent, if this message is one and heartbeats are wanted.
    pub(crate) fn sent(&mut self, node: NodeId, to: NodeId, message: &PeerMessage) {
        if self.heartbeats && is_heartbeat(message) {
            self.say(format!("Leader node{} sending heartbeat to node{}", node.slot(), to.slot()));
        }
    }

    /// Prints that a heartbeat was received, if this message is one and heartbeats are wanted.
    pub(crate) fn received(&mut self, node: NodeId, from: NodeId, message: &PeerMessage) {
        if self.heartbeats && is_heartbeat(message) {
            self.say(format!("node{} received heartbeat from node{}", node.slot(), from.slot()));
        }
    }

    /// Counts the entries up to this index as printed. An earlier process did that.
    pub(crate) fn skip(&mut self, index: u64) {
        if index > self.told {
            self.told = index;
            self.records = 0;
        }
    }

    /// Returns the first index whose entry is not completely printed.
    pub(crate) const fn next(&self) -> u64 {
        self.told + 1
    }

    /// Returns when to print more, if the log is applied up to `applied` and not all of it is
    /// printed.
    pub(crate) fn due(&self, applied: u64) -> Option<Instant> {
        let pause = if self.is_full { PAUSE } else { Duration::ZERO };
        (self.told < applied).then(|| Instant::now() + pause)
    }

    /// Prints the records of these entries as far as the channel has room, and returns the printed
    /// lines. The entries must be applied and begin at [`Self::next`].
    pub(crate) fn applied(&mut self, node: NodeId, entries: &[LoggedEntry]) -> Vec<String> {
        let mut printed = Vec::new();
        for entry in entries {
            assert_eq!(entry.index, self.next(), "entries are told in order");
            for line in lines_of(node, entry).skip(self.records) {
                if !self.send(line.clone()) {
                    return printed;
                }
                printed.push(line);
                self.records += 1;
            }
            self.told = entry.index;
            self.records = 0;
        }
        printed
    }

    /// Sends a line to the printer, after a note about dropped events if there were any. Returns
    /// `false` if the channel is full. If nobody reads the channel, the line counts as printed.
    fn send(&mut self, line: String) -> bool {
        if self.lost > 0 {
            let note = format!("({} lines were lost: they were read too slowly)", self.lost);
            if !self.pass(note) {
                return false;
            }
            self.lost = 0;
        }
        self.pass(line)
    }

    fn pass(&mut self, line: String) -> bool {
        self.is_full = matches!(self.lines.try_send(line), Err(TrySendError::Full(_)));
        !self.is_full
    }
}

/// Returns whether a message is a heartbeat: an AppendEntries without entries in the paper, and a
/// message of its own otherwise.
fn is_heartbeat(message: &PeerMessage) -> bool {
    let PeerMessage::Raft { envelope, .. } = message else { return false };
    matches!(&envelope.message, Message::Heartbeat { .. })
        || matches!(&envelope.message, Message::Append { entries, .. } if entries.is_empty())
}

/// Describes the log with which a node starts. `last` is its last entry, or `None` if the node does
/// not know its cluster yet.
pub(crate) fn loaded(node: NodeId, last: Option<LogPos>) -> String {
    let Some(LogPos { index, term }) = last else {
        return format!(
            "node{} has no log. It waits for the other nodes: the first time, all of them must run, and \
             their ports for peers must be open.",
            node.slot()
        );
    };
    match index.0 {
        0 => format!("node{} loaded its log: 0 entries.", node.slot()),
        1 => format!("node{} loaded its log: 1 entry, of term {term}.", node.slot()),
        _ => {
            format!("node{} loaded its log: {index} entries, the last of term {term}.", node.slot())
        }
    }
}

/// Returns a line for each record of an entry. Entries that the cluster itself writes have none,
/// but for the session of a client: it explains why a first value adds two entries.
fn lines_of(node: NodeId, entry: &LoggedEntry) -> impl Iterator<Item = String> {
    let LoggedEntry { index, term, content } = entry;
    let session = matches!(content, LoggedContent::Session)
        .then(|| format!("Entry {index} (term {term}) holds no value: a client opened a session."));
    let values = match content {
        LoggedContent::Records { values, .. } => values.as_slice(),
        LoggedContent::Noop
        | LoggedContent::Session
        | LoggedContent::Readmit(_)
        | LoggedContent::Member(_)
        | LoggedContent::Revoke
        | LoggedContent::Streams(_)
        | LoggedContent::Trim { .. }
        | LoggedContent::Damaged => &[],
    };
    let records = values.iter().map(move |value| {
        let mut text = Vec::new();
        escape_value(value, &mut text);
        let text = String::from_utf8_lossy(&text);
        format!("node{} applying entry {index} (term {term}): {text}", node.slot())
    });
    session.into_iter().chain(records)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;

    use bytes::Bytes;
    use tercet_raft::Term;

    use super::*;

    fn records(index: u64, values: &[&'static [u8]]) -> LoggedEntry {
        let values = values.iter().map(|value| Bytes::from_static(value)).collect();
        LoggedEntry {
            index,
            term: 2,
            content: LoggedContent::Records { request: 1.into(), values },
        }
    }

    #[test]
    fn each_record_has_a_line_and_waits_for_room() {
        let node = NodeId::new(1).unwrap();
        let (lines, read) = sync_channel(2);
        let mut classic = ClassicPrinter::new(ClassicOutput { lines, heartbeats: false });
        let noop = LoggedEntry { index: 1, term: 2, content: LoggedContent::Noop };
        let log = [noop, records(2, &[b"55"]), records(3, &[b"a\nb", b"\xff"])];
        classic.applied(node, &log);
        assert_eq!(classic.next(), 3, "the third entry found no room for its second line");
        assert!(classic.due(3).is_some_and(|due| due > Instant::now()));
        let told: Vec<String> = read.try_iter().collect();
        assert_eq!(told[0], "node1 applying entry 2 (term 2): 55");
        assert_eq!(told[1], "node1 applying entry 3 (term 2): a\\nb");
        classic.applied(node, &log[2..]);
        assert_eq!(classic.next(), 4);
        assert!(classic.due(3).is_none() && classic.due(4).is_some());

        // There is no room: events are dropped, and the next line says so.
        let timeout = Event::ElectionTimeout { term: Term(1), asks_first: false };
        for _ in 0..3 {
            classic.event(node, &timeout, |_, _| Vec::new());
        }
        let told: Vec<String> = read.try_iter().collect();
        assert_eq!(told, ["node1 applying entry 3 (term 2): \\xff", &told[1]]);
        classic.event(node, &timeout, |_, _| Vec::new());
        let told: Vec<String> = read.try_iter().collect();
        assert_eq!(
            told,
            ["(2 lines were lost: they were read too slowly)", "node1 timeout, starting election."]
        );

        // If nobody reads, nothing waits.
        drop(read);
        classic.applied(node, &[records(4, &[b"x"])]);
        assert_eq!(classic.next(), 5);
    }
}
