//! A gate between a node and its connections, for the lab. It can hold, lose, delay or duplicate
//! messages. Without rules, every message passes.
//!
//! The gate is on the sender's side, before the connection, both on real nodes and in the
//! simulator. So a script means the same in both worlds. If a node crashes, the messages that its
//! gate holds are lost.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::Duration;

use tercet_raft::{AppendOutcome, Envelope, FetchOutcome, Message, NodeId};

use crate::io::PeerMessage;
pub use crate::message_kind::MessageKind;

/// A message that a gate can handle.
pub trait Gated: Clone {
    /// Returns the kind of the message.
    fn kind(&self) -> MessageKind;
    /// Returns the sender, unless the message forms a cluster.
    fn sender(&self) -> Option<NodeId>;
}

impl Gated for PeerMessage {
    fn kind(&self) -> MessageKind {
        MessageKind::of(self)
    }

    fn sender(&self) -> Option<NodeId> {
        match self {
            Self::Raft { envelope, .. } => Some(envelope.from),
            Self::Form { .. } => None,
        }
    }
}

/// A message that a gate holds.
#[derive(Clone, Debug)]
pub struct HeldMessage<M = PeerMessage> {
    /// The number that identifies it in `deliver #12`. The last digit is the sender's slot, or 0 if
    /// the message forms a cluster.
    pub number: u64,
    /// The receiver.
    pub to: NodeId,
    /// The kind of the message.
    pub kind: MessageKind,
    /// The message.
    pub message: M,
}

/// A message that passed the gate.
#[derive(Clone, Debug)]
pub struct ReleasedMessage<M = PeerMessage> {
    /// The receiver.
    pub to: NodeId,
    /// The time to wait before the message is sent.
    pub later: Duration,
    /// The number under which the gate had held the message, if it had.
    pub held: Option<u64>,
    /// The message.
    pub message: M,
}

/// A change of a gate's rules. Its text is one short line, such as `hold 2 Append`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GateChange {
    /// `cut 2`: loses all messages to this node.
    Cut(NodeId),
    /// `heal`: removes all cuts, delays, losses and duplications. Held messages stay held.
    Heal,
    /// `delay 2 50`: delays all messages to this node, by a time in milliseconds.
    Delay(NodeId, Duration),
    /// `lose 2 Vote 3`, `lose 2 * 3`: loses the next messages of a kind, or of all kinds, up to
    /// this number.
    Lose(NodeId, Option<MessageKind>, u32),
    /// `double 2 * 1`: sends the next messages twice, up to this number.
    Double(NodeId, Option<MessageKind>, u32),
    /// `hold 2 Append`, `hold 2 *`: holds all messages of a kind, or of all kinds.
    Hold(NodeId, Option<MessageKind>),
    /// `release 2`, `release`: stops holding messages to one node, or to all, and sends the held
    /// ones.
    Release(Option<NodeId>),
    /// `deliver 11 21`: sends the held messages with these numbers.
    Deliver(BTreeSet<u64>),
    /// `discard 11`: loses the held messages with these numbers.
    Discard(BTreeSet<u64>),
}

impl fmt::Display for GateChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = |kind: &Option<MessageKind>| kind.map_or("*", MessageKind::name);
        let list = |numbers: &BTreeSet<u64>| {
            let words: Vec<String> = numbers.iter().map(ToString::to_string).collect();
            words.join(" ")
        };
        match self {
            Self::Cut(to) => write!(f, "cut {}", to.slot()),
            Self::Heal => f.write_str("heal"),
            Self::Delay(to, by) => write!(f, "delay {} {}", to.slot(), by.as_millis()),
            Self::Lose(to, of, count) => write!(f, "lose {} {} {count}", to.slot(), kind(of)),
            Self::Double(to, of, count) => write!(f, "double {} {} {count}", to.slot(), kind(of)),
            Self::Hold(to, of) => write!(f, "hold {} {}", to.slot(), kind(of)),
            Self::Release(None) => f.write_str("release"),
            Self::Release(Some(to)) => write!(f, "release {}", to.slot()),
            Self::Deliver(numbers) => write!(f, "deliver {}", list(numbers)),
            Self::Discard(numbers) => write!(f, "discard {}", list(numbers)),
        }
    }
}

impl std::str::FromStr for GateChange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bad = || format!("\"{text}\" is no change of a gate");
        let words: Vec<&str> = text.split_whitespace().collect();
        let (verb, rest) = words.split_first().ok_or_else(bad)?;
        let node = |at: usize| {
            let slot = rest.get(at).and_then(|word| word.parse().ok());
            slot.and_then(NodeId::new).ok_or_else(bad)
        };
        let kind = |at: usize| match rest.get(at) {
            None => Err(bad()),
            Some(&"*") => Ok(None),
            Some(word) => MessageKind::from_name(word).map(Some).ok_or_else(bad),
        };
        let count = |at: usize| rest.get(at).and_then(|word| word.parse().ok()).ok_or_else(bad);
        let times =
            |at: usize| count(at).and_then(|count| if count > 0 { Ok(count) } else { Err(bad()) });
        let number = |word: &&str| word.parse::<u64>().map_err(|_| bad());
        let numbers = || rest.iter().map(number).collect::<Result<BTreeSet<u64>, String>>();
        let change = match (*verb, rest.len()) {
            ("cut", 1) => Self::Cut(node(0)?),
            ("heal", 0) => Self::Heal,
            ("delay", 2) => Self::Delay(node(0)?, Duration::from_millis(u64::from(count(1)?))),
            ("lose", 3) => Self::Lose(node(0)?, kind(1)?, times(2)?),
            ("double", 3) => Self::Double(node(0)?, kind(1)?, times(2)?),
            ("hold", 2) => Self::Hold(node(0)?, kind(1)?),
            ("release", 0) => Self::Release(None),
            ("release", 1) => Self::Release(Some(node(0)?)),
            ("deliver", _) => Self::Deliver(numbers()?),
            ("discard", _) => Self::Discard(numbers()?),
            _ => return Err(bad()),
        };
        Ok(change)
    }
}

/// The rules of one node's gate, and the messages that it holds.
#[derive(Clone, Debug)]
pub struct Gate<M = PeerMessage> {
    /// The nodes to which all messages are lost.
    pub cut: BTreeSet<NodeId>,
    /// The delay of messages to a node.
    pub delay: BTreeMap<NodeId, Duration>,
    /// The kinds of messages to a node that are held. `None` stands for all kinds.
    pub hold: BTreeMap<NodeId, BTreeSet<Option<MessageKind>>>,
    /// The receiver and kind of messages to lose, and how many of the next ones. `None` stands for
    /// all kinds.
    pub lose: Vec<(NodeId, Option<MessageKind>, u32)>,
    /// The receiver and kind of messages to send twice, and how many of the next ones.
    pub double: Vec<(NodeId, Option<MessageKind>, u32)>,
    held: VecDeque<HeldMessage<M>>,
    held_count: u64,
}

impl<M> Default for Gate<M> {
    fn default() -> Self {
        Self {
            cut: BTreeSet::new(),
            delay: BTreeMap::new(),
            hold: BTreeMap::new(),
            lose: Vec::new(),
            double: Vec::new(),
            held: VecDeque::new(),
            held_count: 0,
        }
    }
}

impl<M: Gated> Gate<M> {
    /// Changes the rules. Adds the messages that pass because of the change to `out`.
    pub fn apply(&mut self, change: GateChange, out: &mut Vec<ReleasedMessage<M>>) {
        match change {
            GateChange::Cut(to) => {
                self.cut.insert(to);
            }
            GateChange::Heal => self.heal(),
            GateChange::Delay(to, by) => {
                self.delay.insert(to, by);
            }
            GateChange::Lose(to, kind, count) => self.lose.push((to, kind, count)),
            GateChange::Double(to, kind, count) => self.double.push((to, kind, count)),
            GateChange::Hold(to, kind) => {
                self.hold.entry(to).or_default().insert(kind);
            }
            GateChange::Release(to) => self.release(to, out),
            GateChange::Deliver(numbers) => self.deliver(&numbers, out),
            GateChange::Discard(numbers) => self.discard(&numbers),
        }
    }

    /// Applies the rules to a message that the node sends. Adds it to `out` if it passes. Returns
    /// its number if the gate holds it.
    pub fn send(
        &mut self,
        to: NodeId,
        message: M,
        out: &mut Vec<ReleasedMessage<M>>,
    ) -> Option<u64> {
        let kind = message.kind();
        if self.cut.contains(&to) || take_one(&mut self.lose, to, kind) {
            return None;
        }
        let holds = |kinds: &BTreeSet<Option<MessageKind>>| {
            kinds.contains(&None) || kinds.contains(&Some(kind))
        };
        if self.hold.get(&to).is_some_and(holds) {
            self.held_count += 1;
            let slot = message.sender().map_or(0, |from| u64::from(from.slot()));
            let number = self.held_count * 10 + slot;
            self.held.push_back(HeldMessage { number, to, kind, message });
            return Some(number);
        }
        if take_one(&mut self.double, to, kind) {
            self.pass(to, None, message.clone(), out);
        }
        self.pass(to, None, message, out);
        None
    }

    fn pass(&self, to: NodeId, held: Option<u64>, message: M, out: &mut Vec<ReleasedMessage<M>>) {
        let later = self.delay.get(&to).copied().unwrap_or_default();
        out.push(ReleasedMessage { to, later, held, message });
    }

    /// Returns the held messages, in the order in which the node sent them.
    pub fn held(&self) -> impl Iterator<Item = &HeldMessage<M>> {
        self.held.iter()
    }

    /// Lets the held messages with these numbers pass, in the order in which the node sent them.
    /// Messages to a node that is cut off are lost.
    pub fn deliver(&mut self, numbers: &BTreeSet<u64>, out: &mut Vec<ReleasedMessage<M>>) {
        let (goes, stays) = std::mem::take(&mut self.held)
            .into_iter()
            .partition::<VecDeque<_>, _>(|held| numbers.contains(&held.number));
        self.held = stays;
        for held in goes {
            if !self.cut.contains(&held.to) {
                self.pass(held.to, Some(held.number), held.message, out);
            }
        }
    }

    /// Loses the held messages with these numbers.
    pub fn discard(&mut self, numbers: &BTreeSet<u64>) {
        self.held.retain(|held| !numbers.contains(&held.number));
    }

    /// Stops holding messages to one node, or to all nodes, and lets the held ones pass.
    pub fn release(&mut self, to: Option<NodeId>, out: &mut Vec<ReleasedMessage<M>>) {
        let is_meant = |node: NodeId| to.is_none_or(|to| to == node);
        self.hold.retain(|node, _| !is_meant(*node));
        let numbers = self.held.iter().filter(|held| is_meant(held.to)).map(|held| held.number);
        let numbers = numbers.collect();
        self.deliver(&numbers, out);
    }

    /// Removes all cuts, delays, losses and duplications. Held messages stay held.
    pub fn heal(&mut self) {
        self.cut.clear();
        self.delay.clear();
        self.lose.clear();
        self.double.clear();
    }
}

/// Finds a counted rule for this message, and reduces its number by one. Returns whether there is
/// one.
fn take_one(
    rules: &mut Vec<(NodeId, Option<MessageKind>, u32)>,
    to: NodeId,
    kind: MessageKind,
) -> bool {
    let fits = |(node, wanted, _): &(NodeId, Option<MessageKind>, u32)| {
        *node == to && wanted.is_none_or(|wanted| wanted == kind)
    };
    let Some(at) = rules.iter().position(fits) else { return false };
    rules[at].2 -= 1;
    if rules[at].2 == 0 {
        rules.remove(at);
    }
    true
}

/// Returns a short description of a message, such as
/// `n1→n2 @2 Append prev 2@1, 3 entries, commit 2`.
pub fn describe(message: &PeerMessage) -> String {
    let PeerMessage::Raft { envelope, .. } = message else {
        return "forming the cluster".to_owned();
    };
    let Envelope { from, to, term, message, .. } = envelope;
    let what = match message {
        Message::PreVote { last } => format!("PreVote last {last}"),
        Message::PreVoteReply { denied: None } => "PreVoteReply yes".to_owned(),
        Message::PreVoteReply { denied: Some(why) } => format!("PreVoteReply no: {why}"),
        Message::Vote { last, .. } => format!("Vote last {last}"),
        Message::VoteReply { denied: None } => "VoteReply yes".to_owned(),
        Message::VoteReply { denied: Some(why) } => format!("VoteReply no: {why}"),
        Message::Append { prev, entries, commit, .. } => {
            format!("Append prev {prev}, {} entries, commit {commit}", entries.len())
        }
        Message::Head { to, .. } => format!("Head after {to}"),
        Message::AppendReply { outcome, .. } => match outcome {
            AppendOutcome::Accepted { last } => format!("AppendReply up to {last}"),
            AppendOutcome::Rejected { prev, hint } => {
                format!("AppendReply refused {prev}: {hint}")
            }
        },
        Message::Heartbeat { commit, .. } => format!("Heartbeat commit {commit}"),
        Message::HeartbeatReply { .. } => "HeartbeatReply".to_owned(),
        Message::LearnerReply { .. } => "LearnerReply".to_owned(),
        Message::Rejoin => "Rejoin".to_owned(),
        Message::TimeoutNow => "TimeoutNow".to_owned(),
        Message::ReadIndex { .. } => "ReadIndex".to_owned(),
        Message::ReadIndexReply { .. } => "ReadIndexReply".to_owned(),
        Message::Fetch { pos } => format!("Fetch {pos}"),
        Message::FetchReply { pos, outcome } => match outcome {
            FetchOutcome::Whole(_) => format!("FetchReply {pos} whole"),
            FetchOutcome::Damaged => format!("FetchReply {pos} damaged here too"),
            FetchOutcome::Absent => format!("FetchReply {pos} not here"),
            FetchOutcome::Trimmed => format!("FetchReply {pos} trimmed"),
        },
    };
    format!("{from}→{to} @{term} {what}")
}

#[cfg(test)]
mod tests {
    use tercet_raft::{Incarnation, Term};

    use super::*;

    fn node(slot: u8) -> NodeId {
        NodeId::new(slot).unwrap()
    }

    fn rejoin(term: u64) -> PeerMessage {
        let envelope = Envelope {
            from: node(1),
            from_incarnation: Incarnation(1),
            to: node(2),
            to_incarnation: None,
            term: Term(term),
            message: Message::Rejoin,
        };
        PeerMessage::Raft {
            cluster_id: 7,
            is_full: false,
            versions: crate::Versions { cluster: crate::VERSION_MAX, program: crate::VERSION_MAX },
            envelope,
            entries: Vec::new(),
        }
    }

    fn terms(passed: &[ReleasedMessage]) -> Vec<u64> {
        let term = |passed: &ReleasedMessage| match &passed.message {
            PeerMessage::Raft { envelope, .. } => envelope.term.0,
            PeerMessage::Form { .. } => 0,
        };
        passed.iter().map(term).collect()
    }

    #[test]
    fn counted_rules_are_used_up() {
        let mut gate = Gate::default();
        gate.lose.push((node(2), Some(MessageKind::Rejoin), 1));
        gate.lose.push((node(2), Some(MessageKind::Vote), 1));
        gate.double.push((node(2), None, 1));
        let mut out = Vec::new();
        for term in 1..=3 {
            gate.send(node(2), rejoin(term), &mut out);
        }
        assert_eq!(terms(&out), [2, 2, 3], "the first is lost, the second comes twice");
        gate.heal();
        assert!(gate.lose.is_empty());
    }

    #[test]
    fn changes_are_lines_of_text() {
        let (to, kind) = (node(2), Some(MessageKind::Append));
        for change in [
            GateChange::Cut(to),
            GateChange::Heal,
            GateChange::Delay(to, Duration::from_millis(50)),
            GateChange::Lose(to, kind, 3),
            GateChange::Double(to, None, 1),
            GateChange::Hold(to, kind),
            GateChange::Hold(to, None),
            GateChange::Release(None),
            GateChange::Release(Some(to)),
            GateChange::Deliver(BTreeSet::from([11, 21])),
            GateChange::Discard(BTreeSet::new()),
        ] {
            assert_eq!(change.to_string().parse(), Ok(change));
        }
        for text in
            ["", "cut", "cut 0", "cut 2 3", "hold 2", "hold 2 Nothing", "delay 2 x", "fly 2"]
        {
            assert!(text.parse::<GateChange>().is_err(), "{text}");
        }
    }

    #[test]
    fn what_is_held_keeps_its_order() {
        let mut gate = Gate::default();
        gate.hold.entry(node(2)).or_default().insert(Some(MessageKind::Rejoin));
        let mut out = Vec::new();
        for term in 1..=4 {
            gate.send(node(2), rejoin(term), &mut out);
        }
        let numbers: Vec<u64> = gate.held().map(|held| held.number).collect();
        assert_eq!(numbers, [11, 21, 31, 41]);
        assert!(out.is_empty());
        gate.deliver(&BTreeSet::from([31]), &mut out);
        gate.discard(&BTreeSet::from([11]));
        gate.heal();
        gate.send(node(2), rejoin(5), &mut out);
        assert_eq!(terms(&out), [3], "healing releases nothing");
        gate.release(Some(node(3)), &mut out);
        gate.release(Some(node(2)), &mut out);
        gate.send(node(2), rejoin(6), &mut out);
        assert_eq!(terms(&out), [3, 2, 4, 5, 6]);
    }

    #[test]
    fn a_cut_loses_what_is_delivered_by_hand() {
        let mut gate = Gate::default();
        gate.hold.entry(node(2)).or_default().insert(None);
        let mut out = Vec::new();
        gate.send(node(2), rejoin(1), &mut out);
        gate.cut.insert(node(2));
        gate.release(None, &mut out);
        gate.send(node(2), rejoin(2), &mut out);
        assert!(out.is_empty());
    }
}
