//! The simulated network: decides when each message arrives, and whether it is lost, damaged or
//! duplicated.

use std::time::Duration;

use tercet_raft::{AppendOutcome, Incarnation, Index, Message, NodeId, Random, Term, Time};
use tercet_replica::PeerMessage;
use tercet_replica::gate::MessageKind;

/// The faults of the messages from one node to another. The default has no faults: all messages
/// arrive, in order.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Link {
    /// Whether all messages are lost.
    pub cut: bool,
    /// The share of messages that are lost, in percent.
    pub loss_percent: u64,
    /// The share of messages that arrive with a damaged byte, in percent.
    pub damage_percent: u64,
    /// The share of messages that arrive twice, in percent. The copy arrives up to a second later.
    pub duplicate_percent: u64,
    /// The delay that is added to every message.
    pub latency: Duration,
    /// The bandwidth; 0 means no limit.
    pub bytes_per_second: u64,
    /// The mean of the delay that is added to each message.
    pub delay: Duration,
    /// The longest extra delay of the one message in fifty that is especially slow.
    pub tail: Duration,
    /// Whether messages can overtake each other.
    pub reorder: bool,
    /// The time until which messages are held back. They then arrive together.
    pub clogged_until: Time,
}

/// The parts of a message between two nodes that the checks look at.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Said {
    /// The sender.
    pub from: NodeId,
    /// The sender's incarnation when it sent the message.
    pub incarnation: Incarnation,
    /// The receiver.
    pub to: NodeId,
    /// The term of the message.
    pub term: Term,
    /// The kind of the message.
    pub kind: MessageKind,
    /// Whether the message grants a vote or a pre-vote.
    pub granted: bool,
    /// The index up to which the sender confirms that its log matches the receiver's. Only a
    /// successful answer to AppendEntries has it.
    pub holds: Option<Index>,
}

impl Said {
    fn of(message: &PeerMessage) -> Option<Self> {
        let PeerMessage::Raft { envelope, .. } = message else { return None };
        let granted = matches!(
            &envelope.message,
            Message::VoteReply { denied: None } | Message::PreVoteReply { denied: None }
        );
        let holds =
            if let Message::AppendReply { outcome: AppendOutcome::Accepted { last }, .. } =
                &envelope.message
            {
                Some(*last)
            } else {
                None
            };
        Some(Self {
            from: envelope.from,
            incarnation: envelope.from_incarnation,
            to: envelope.to,
            term: envelope.term,
            kind: MessageKind::of(message),
            granted,
            holds,
        })
    }
}

/// The number of messages that each kind of fault has hit.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct MessageFaults {
    /// Messages that arrived with a damaged byte, and were refused.
    pub damaged: u64,
    /// Messages that `damaged` counts and whose damaged byte was in an entry.
    pub damaged_entries: u64,
    /// Messages that were in flight on a connection when it broke.
    pub cut_off: u64,
    /// Messages that were delivered again at least a minute after they had been sent.
    pub replayed_late: u64,
}

/// How a message arrives.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Fate {
    /// When it arrives; `None` if it is lost.
    pub(crate) at: Option<Time>,
    /// When a second copy of it arrives, if there is one.
    pub(crate) again: Option<Time>,
    /// Whether it arrives with a damaged byte.
    pub(crate) is_damaged: bool,
}

/// The longest time that a message waits in a busy link's queue, behind another connection's bytes.
const QUEUE: Duration = Duration::from_millis(100);
/// One in this many messages is recorded for a later replay.
const KEPT: u64 = 16;
/// The most messages that are recorded. Further ones replace recorded ones at random.
const KEPT_MAX: usize = 256;

/// A recorded message, with the processes between which it was sent.
#[derive(Clone, Debug)]
struct Kept {
    at: Time,
    from: NodeId,
    /// How many times the sender had been started.
    from_run: u64,
    to: NodeId,
    /// How many times the receiver had been started.
    to_run: u64,
    message: PeerMessage,
}

/// The state of the connections from one node to another.
#[derive(Clone, Debug)]
struct Way {
    link: Link,
    /// The number of times that the connections broke, which identifies the present ones.
    connection: u32,
    /// When the last message arrives on each of the two connections. Each connection keeps the
    /// order of its messages. The second one carries entries, the first one all messages that must
    /// not wait behind entries.
    last_arrival: [Time; 2],
    /// When a link with a limited bandwidth has carried all entries that were sent.
    idle_at: Time,
    /// The size of all entries that were sent.
    entry_bytes: u64,
}

impl Way {
    /// Adds the latency and the time for the bytes of a message to its time of arrival.
    fn carry(&mut self, message: &PeerMessage, earliest: Time) -> Time {
        let bytes = match message {
            PeerMessage::Raft { entries, .. } => {
                entries.iter().map(|entry| entry.frame.len() as u64).sum()
            }
            PeerMessage::Form { .. } => 0,
        };
        self.entry_bytes += bytes;
        let earliest = earliest.after(self.link.latency);
        let Some(micros) = (bytes * 1_000_000).checked_div(self.link.bytes_per_second) else {
            return earliest;
        };
        if !message.is_bulk() {
            return earliest.after(self.idle_at.since(earliest).min(QUEUE));
        }
        self.idle_at = self.idle_at.max(earliest).after(Duration::from_micros(micros));
        self.idle_at
    }
}

#[derive(Debug)]
pub(crate) struct Network {
    nodes: usize,
    /// The connections from each node to each node, by sender and then by receiver.
    ways: Vec<Way>,
    random: Random,
    /// The messages recorded for a replay; `None` if none are recorded.
    kept: Option<Vec<Kept>>,
    /// The summaries of sent messages; `None` if nobody asked for them.
    said: Option<Vec<Said>>,
}

impl Network {
    pub(crate) fn new(nodes: u8, seed: u64) -> Self {
        let nodes = usize::from(nodes);
        let way = Way {
            link: Link::default(),
            connection: 0,
            last_arrival: [Time(0); 2],
            idle_at: Time(0),
            entry_bytes: 0,
        };
        Self {
            nodes,
            ways: vec![way; nodes * nodes],
            random: Random::new(seed ^ 0x6e65_7477),
            kept: None,
            said: None,
        }
    }

    fn way(&mut self, from: NodeId, to: NodeId) -> &mut Way {
        let place = self.place(from, to);
        &mut self.ways[place]
    }

    fn place(&self, from: NodeId, to: NodeId) -> usize {
        (usize::from(from.slot()) - 1) * self.nodes + usize::from(to.slot()) - 1
    }

    pub(crate) fn set_link(&mut self, from: NodeId, to: NodeId, link: Link) {
        self.way(from, to).link = link;
    }

    pub(crate) fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.ways[self.place(from, to)].link.cut
    }

    pub(crate) fn connection(&self, from: NodeId, to: NodeId) -> u32 {
        self.ways[self.place(from, to)].connection
    }

    pub(crate) fn entry_bytes(&self, from: NodeId, to: NodeId) -> u64 {
        self.ways[self.place(from, to)].entry_bytes
    }

    /// Returns when the last message arrives on the slower of the two connections.
    pub(crate) fn last_arrival(&self, from: NodeId, to: NodeId) -> Time {
        let [one, other] = self.ways[self.place(from, to)].last_arrival;
        one.max(other)
    }

    /// Breaks the connections between two nodes. Messages in flight on them are lost.
    pub(crate) fn reset(&mut self, one: NodeId, other: NodeId) {
        for (from, to) in [(one, other), (other, one)] {
            let way = self.way(from, to);
            way.connection += 1;
            way.last_arrival = [Time(0); 2];
            way.idle_at = Time(0);
        }
    }

    /// Decides when and how a message arrives that would arrive at `earliest` without faults.
    pub(crate) fn fate(
        &mut self,
        from: NodeId,
        to: NodeId,
        message: &PeerMessage,
        earliest: Time,
    ) -> Fate {
        let is_bulk = message.is_bulk();
        let place = self.place(from, to);
        let earliest = self.ways[place].carry(message, earliest);
        let Way { link, last_arrival, .. } = &mut self.ways[place];
        let random = &mut self.random;
        let mut at = earliest.max(link.clogged_until);
        let (mut again, mut is_damaged) = (None, false);
        // A link without faults draws no random numbers.
        if *link != Link::default() {
            if link.cut || random.chance(link.loss_percent) {
                return Fate::default();
            }
            let mut up_to = |most: Duration| {
                let most = u64::try_from(most.as_micros()).unwrap_or(0);
                Duration::from_micros(random.below(most + 1))
            };
            at = at.after(up_to(link.delay * 2));
            let late = up_to(Duration::from_secs(1));
            let tail = up_to(link.tail);
            if random.chance(2) {
                at = at.after(tail);
            }
            is_damaged = random.chance(link.damage_percent);
            if random.chance(link.duplicate_percent) && !is_damaged {
                again = Some(at.after(late));
            }
            if link.reorder {
                return Fate { at: Some(at), again, is_damaged };
            }
        }
        let last = &mut last_arrival[usize::from(is_bulk)];
        *last = at.max(*last);
        Fate { at: Some(*last), again, is_damaged }
    }

    pub(crate) fn record_messages(&mut self) {
        self.kept.get_or_insert_default();
    }

    /// Records one in [`KEPT`] messages for a later replay.
    pub(crate) fn record(
        &mut self,
        at: Time,
        from: NodeId,
        from_run: u64,
        to: NodeId,
        to_run: u64,
        message: &PeerMessage,
    ) {
        let Some(kept) = &mut self.kept else { return };
        // Messages that form a cluster are not recorded. Their nodes have no incarnation yet, by
        // which a late message could be refused.
        if self.random.below(KEPT) > 0 || matches!(message, PeerMessage::Form { .. }) {
            return;
        }
        let message = message.clone();
        let new = Kept { at, from, from_run, to, to_run, message };
        if kept.len() < KEPT_MAX {
            kept.push(new);
        } else {
            let place = self.random.below(KEPT_MAX as u64);
            kept[usize::try_from(place).expect("small")] = new;
        }
    }

    /// Returns a random recorded message, with the time when it was sent.
    ///
    /// Returns `None` if the message cannot be replayed. A connection ends with its process, so a
    /// message can arrive late only if neither process has restarted. The exception is a message
    /// from or to an incarnation that is gone: it is replayed to test that it is refused. `state`
    /// returns how many times a node was started, and its incarnation.
    pub(crate) fn recall(
        &mut self,
        state: impl Fn(NodeId) -> (u64, Option<Incarnation>),
    ) -> Option<(Time, NodeId, NodeId, PeerMessage)> {
        let kept = self.kept.as_ref()?;
        let place = self.random.below(kept.len() as u64);
        let Kept { at, from, from_run, to, to_run, message } =
            kept.get(usize::try_from(place).expect("small"))?;
        let PeerMessage::Raft { envelope, .. } = message else { return None };
        let ((from_now, sender), (to_now, receiver)) = (state(*from), state(*to));
        let same_processes = from_now == *from_run && to_now == *to_run;
        let is_gone =
            |then: Incarnation, now: Option<Incarnation>| now.is_some_and(|now| now != then);
        let of_the_past = is_gone(envelope.from_incarnation, sender)
            || envelope.to_incarnation.is_some_and(|then| is_gone(then, receiver));
        (same_processes || of_the_past).then(|| (*at, *from, *to, message.clone()))
    }

    pub(crate) fn listen(&mut self) {
        self.said.get_or_insert_default();
    }

    pub(crate) fn overhear(&mut self, message: &PeerMessage) {
        if let Some(said) = &mut self.said {
            said.extend(Said::of(message));
        }
    }

    pub(crate) fn has_said(&self) -> bool {
        self.said.as_ref().is_some_and(|said| !said.is_empty())
    }

    pub(crate) fn take_said(&mut self, into: &mut Vec<Said>) {
        if let Some(said) = &mut self.said {
            into.append(said);
        }
    }
}
