//! Members that behave as Kafka's consumers do. Each has one call in flight.
//!
//! ```text
//!  Down ── starts ──► Joining ──► Syncing ──► Stable: heartbeats and commits
//!   ▲                    ▲───────────┴──────────┤ the coordinator says so, or its subscription changes
//!   └───────────────────────────────────────────┘ it leaves, dies or is fenced
//! ```
//! After a timeout or `NotCoordinator` a member asks any node for the leader, and goes on where it was. One
//! that is down may be a tool, which deletes the group or commits for it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use tercet_kafka::Code;
use tercet_kafka::coordinator::{Ask, Committing, GroupAnswer, GroupCall, InLog, Joiner, Rights};
use tercet_kafka::embedded::{assigned, encode_assignment};
use tercet_kafka::groups::{
    CONSUMER, ConsumerHeartbeat, Join, Joined, MemberId, Membership, SyncRequest,
};
use tercet_raft::{NodeId, Random, Time};
use tercet_streams::DEFAULT_STREAM;

use super::owners::{Set, set_of};
use super::reader::Reader;
use super::{MIXED, Reply};
use crate::world::World;

/// The shortest and the longest session timeout.
pub(super) const SESSION_TIMEOUTS: (Duration, Duration) =
    (Duration::from_millis(1_000), Duration::from_millis(1_600));
/// The rebalance timeout of all members.
pub(super) const REBALANCE_TIMEOUT: Duration = Duration::from_millis(2_000);
/// How long a member waits for an answer that needs no other member.
const TIMEOUT: Duration = Duration::from_millis(500);
/// The longest pause between an answer and the next heartbeat, and the longest backoff, in milliseconds.
const HEARTBEAT_MS: u64 = 300;
const BACKOFF_MS: u64 = 60;

#[derive(Debug)]
pub(super) struct Member {
    pub(super) group: &'static str,
    number: usize,
    names: MemberId,
    session_timeout: Duration,
    /// Whether it speaks the newest versions of the requests.
    is_modern: bool,
    /// The chance, in thousandths, of each kind of trouble in the place of a heartbeat.
    unrest: u64,
    /// If set, its program is busy until then, and cannot join. Its heartbeats go on.
    busy_until: Option<Time>,
    /// A part of its subscription.
    user_data: u8,
    pub(super) reader: Reader,
    state: State,
    /// The node that it takes for the coordinator, and how often that had been started.
    coordinator: Option<(NodeId, u64)>,
    /// The number of its latest call. Calls with lower numbers have lost their connections.
    serial: u64,
    is_waiting: bool,
    /// When it acts next, or gives up waiting.
    next_at: Time,
    is_closed: bool,
}

#[derive(Debug)]
enum State {
    Down,
    Joining,
    Syncing(Box<Joined>),
    /// `is_confirmed` says that a heartbeat has succeeded since the faults ended.
    Stable {
        generation: i32,
        is_confirmed: bool,
    },
}

fn within(random: &mut Random, now: Time, ms: u64) -> Time {
    now.after(Duration::from_millis(random.below(ms)))
}

impl Member {
    pub(super) fn new(group: &'static str, number: usize, random: &mut Random, now: Time) -> Self {
        let instance = random.chance(35).then(|| format!("instance {number}"));
        let (shortest, longest) = SESSION_TIMEOUTS;
        Self {
            group,
            number,
            names: MemberId { id: String::new(), instance },
            session_timeout: if random.chance(50) { shortest } else { longest },
            is_modern: random.chance(60),
            unrest: random.below(3) * random.below(20),
            busy_until: None,
            user_data: number.to_le_bytes()[0],
            reader: Reader::default(),
            state: State::Joining,
            coordinator: None,
            serial: 0,
            is_waiting: false,
            next_at: within(random, now, 1_000),
            is_closed: false,
        }
    }

    pub(super) const fn is_down(&self) -> bool {
        matches!(self.state, State::Down)
    }

    /// Returns its id and its generation, if a coordinator has confirmed them.
    pub(super) fn confirmed(&self) -> Option<(&str, i32)> {
        let State::Stable { generation, is_confirmed: true } = self.state else { return None };
        Some((&self.names.id, generation))
    }

    pub(super) fn owned(&self) -> (&str, Set) {
        (&self.names.id, set_of(&self.reader.owned))
    }

    /// Returns whether the connection of a call is closed.
    pub(super) const fn has_closed(&self, serial: u64) -> bool {
        serial < self.serial
    }

    /// Ends its troubles, and its wait for an answer that may be lost.
    pub(super) const fn close(&mut self, now: Time) {
        if !self.is_closed {
            (self.is_closed, self.next_at, self.unrest) = (true, now, 0);
        }
    }

    /// Ends its process without a word. Its connection stays open.
    pub(super) fn die(&mut self) {
        (self.state, self.is_waiting) = (State::Down, false);
    }

    /// Returns its next call if one is due, with the process that gets it and its number.
    pub(super) fn act(
        &mut self,
        world: &World,
        random: &mut Random,
    ) -> Option<((NodeId, u64), u64, GroupCall)> {
        let now = world.now();
        let is_reset =
            self.coordinator.is_some_and(|(id, life)| world.life(id) != life || !world.is_up(id));
        if is_reset || self.is_waiting && self.next_at <= now {
            self.coordinator = None;
            if std::mem::take(&mut self.is_waiting) {
                (self.serial, self.next_at) = (self.serial + 1, now);
            }
        }
        if self.next_at > now || self.is_closed && self.is_down() {
            return None;
        }
        self.next_at = within(random, now, BACKOFF_MS);
        self.coordinator = self.coordinator.or_else(|| find_coordinator(world, random));
        let to = self.coordinator?;
        self.serial += 1;
        if self.group == MIXED && matches!(self.state, State::Joining) && self.names.id.is_empty() {
            self.reader = Reader::default();
            if random.chance(65) {
                (self.reader.is_consumer, self.names.id) = (
                    true,
                    format!("c{}-{}", self.serial % 7, self.serial * 16 + self.number as u64),
                );
            }
        }
        let ask = self.next_ask(now, random)?;
        if !self.is_down() {
            let waits_for_others = matches!(ask, Ask::Join(_) | Ask::Sync(_));
            let more = if waits_for_others && random.chance(80) {
                REBALANCE_TIMEOUT
            } else {
                Duration::ZERO
            };
            (self.is_waiting, self.next_at) = (true, now.after(TIMEOUT + more));
        }
        let (group, rights) = (self.group.to_owned(), Rights::anonymous());
        Some((to, self.serial, GroupCall { group, rights, in_log: InLog::Missing, ask }))
    }

    fn next_ask(&mut self, now: Time, random: &mut Random) -> Option<Ask> {
        let trouble = random.below(1_000).checked_div(self.unrest);
        Some(match (&self.state, trouble) {
            (State::Down, _) => return self.use_tool_or_start(now, random),
            (_, Some(0)) => {
                self.die();
                self.next_at = within(random, now, 3_000);
                return None;
            }
            (_, Some(1)) => {
                // A pause, which may outlast its session.
                self.next_at = within(random, now, 2_500);
                return None;
            }
            _ if self.reader.is_consumer => self.next_as_consumer(trouble, now, random),
            (State::Stable { .. }, Some(2 | 3)) => {
                self.die();
                self.next_at = within(random, now, 3_000);
                Ask::Leave(vec![self.names.clone()])
            }
            (State::Stable { .. }, Some(4)) => {
                (self.state, self.user_data) = (State::Joining, self.user_data.wrapping_add(1));
                self.join()
            }
            (State::Joining, _) => self.join(),
            (State::Syncing(joined), _) => self.sync(joined),
            (&State::Stable { generation, .. }, _) if !self.is_closed && random.chance(30) => {
                Ask::Commit(self.membership(generation), Committing::default())
            }
            (&State::Stable { generation, .. }, _) => Ask::Heartbeat(self.membership(generation)),
        })
    }

    fn next_as_consumer(&mut self, trouble: Option<u64>, now: Time, random: &mut Random) -> Ask {
        let mut epoch = if let State::Stable { generation, .. } = self.state {
            generation
        } else {
            ConsumerHeartbeat::JOINS
        };
        match trouble {
            Some(2 | 3) => {
                self.die();
                self.next_at = within(random, now, 2_000);
                epoch = self
                    .names
                    .instance
                    .as_ref()
                    .map_or(ConsumerHeartbeat::LEAVES, |_| ConsumerHeartbeat::RESTARTS);
            }
            Some(4..8) => {
                (self.user_data, self.reader.is_known) = (self.user_data.wrapping_add(1), false);
            }
            _ if epoch > 0 && !self.is_closed && random.chance(30) => {
                let epoch = self.reader.old_epoch.filter(|_| random.chance(40)).unwrap_or(epoch);
                return Ask::Commit(self.membership(epoch), Committing::default());
            }
            _ => {}
        }
        self.reader.heartbeat(
            self.membership(epoch),
            (self.session_timeout, self.user_data),
            random,
        )
    }

    fn use_tool_or_start(&mut self, now: Time, random: &mut Random) -> Option<Ask> {
        self.names.id.clear();
        if random.chance(60) {
            self.state = State::Joining;
            return None;
        }
        self.next_at = within(random, now, 1_000);
        let outsider = Membership { member: MemberId::default(), ..self.membership(-1) };
        Some(if random.chance(50) {
            Ask::Delete
        } else {
            Ask::Commit(outsider, Committing::default())
        })
    }

    fn membership(&self, generation: i32) -> Membership {
        Membership { group: self.group.to_owned(), generation, member: self.names.clone() }
    }

    fn join(&self) -> Ask {
        let mut subscription = vec![0, 0, 0, 0, 0, 1];
        subscription.put_u16(DEFAULT_STREAM.len().try_into().expect("the name is short"));
        subscription.put_slice(DEFAULT_STREAM.as_bytes());
        subscription.put_u8(self.user_data);
        let subscription = if self.group == MIXED {
            self.reader.subscription(self.is_modern)
        } else {
            subscription.into()
        };
        let request = Join {
            group: self.group.to_owned(),
            session_timeout: self.session_timeout,
            rebalance_timeout: REBALANCE_TIMEOUT,
            member: self.names.clone(),
            protocol_type: CONSUMER.to_owned(),
            protocols: vec![("range".to_owned(), subscription)],
            requires_known_id: self.is_modern,
            may_skip_assignment: self.is_modern,
        };
        let new_id = format!("m{}-{}", self.number, self.serial);
        let (client_id, host) = Default::default();
        Ask::Join(Joiner { request, new_id, client_id, host, topic_ids: topic_ids() })
    }

    /// Each attempt of a group's leader has other assignments, so the checks can tell which one has counted.
    fn sync(&self, joined: &Joined) -> Ask {
        let assign = |(member, _): &(MemberId, Bytes)| {
            if self.group == MIXED {
                let own = (member.id == joined.id).then(|| (DEFAULT_STREAM, vec![0]));
                return (member.id.clone(), encode_assignment(own.as_slice()));
            }
            let text = format!("{} from m{}-{}", member.id, self.number, self.serial);
            (member.id.clone(), Bytes::from(text))
        };
        let members = joined.members.iter().filter(|_| !joined.skips_assignment);
        Ask::Sync(SyncRequest {
            of: self.membership(joined.generation),
            protocol_type: self.is_modern.then(|| joined.protocol_type.clone()),
            protocol: self.is_modern.then(|| joined.protocol.clone()),
            assignments: members.map(assign).collect(),
        })
    }

    pub(super) fn take_reply(&mut self, serial: u64, reply: Reply, now: Time, random: &mut Random) {
        if serial != self.serial || !std::mem::take(&mut self.is_waiting) {
            return;
        }
        let mut pause_ms = BACKOFF_MS;
        match (reply, &mut self.state) {
            (Reply::Answer(GroupAnswer::MemberIdRequired(id)), _) => self.names.id = id,
            (Reply::Answer(GroupAnswer::Joined(joined)), _) => {
                (self.names.id, self.busy_until) = (joined.id.clone(), None);
                self.state = State::Syncing(joined);
            }
            (Reply::Answer(GroupAnswer::Assigned(answer)), state) => {
                if let State::Stable { generation, .. } = *state
                    && generation != answer.epoch
                {
                    self.reader.old_epoch = Some(generation);
                }
                *state = State::Stable {
                    generation: answer.epoch,
                    is_confirmed: self.reader.take(answer) && self.is_closed,
                };
                pause_ms = HEARTBEAT_MS;
            }
            // Its predecessor has died without leaving.
            (Reply::Answer(GroupAnswer::Denied(why)), _)
                if why.code == Code::UnreleasedInstanceId =>
            {
                pause_ms = HEARTBEAT_MS;
            }
            (Reply::Answer(GroupAnswer::Synced(synced)), State::Syncing(joined)) => {
                self.reader.owned = assigned(synced.assignment)
                    .into_iter()
                    .map(|(_, numbers)| (0, numbers))
                    .collect();
                self.state = State::Stable { generation: joined.generation, is_confirmed: false };
            }
            (Reply::Answer(GroupAnswer::Alive), State::Stable { is_confirmed, .. }) => {
                (*is_confirmed, pause_ms) = (self.is_closed, HEARTBEAT_MS);
            }
            (
                Reply::Answer(GroupAnswer::Refused(Code::RebalanceInProgress)),
                State::Stable { is_confirmed, .. },
            ) => {
                *is_confirmed = false;
                let busy_ms = if random.chance(self.unrest) { 4_000 } else { 1 };
                if *self.busy_until.get_or_insert(within(random, now, busy_ms)) <= now {
                    self.state = State::Joining;
                } else {
                    pause_ms = HEARTBEAT_MS;
                }
            }
            (Reply::Committed(_) | Reply::Written, _) => pause_ms = HEARTBEAT_MS,
            (Reply::Answer(GroupAnswer::Refused(code)), _) => self.take_refusal(code),
            (Reply::Answer(answer), _) => panic!("{self:?} gets {answer:?}"),
        }
        self.next_at = within(random, now, pause_ms);
    }

    #[allow(clippy::wildcard_enum_match_arm, reason = "a client gives up at any other code")]
    fn take_refusal(&mut self, code: Code) {
        match code {
            Code::NotCoordinator | Code::CoordinatorNotAvailable => self.coordinator = None,
            Code::CoordinatorLoadInProgress | Code::StaleMemberEpoch => {}
            Code::FencedMemberEpoch | Code::UnknownMemberId if self.reader.is_consumer => {
                self.state = State::Joining;
            }
            Code::RebalanceInProgress | Code::IllegalGeneration => self.state = State::Joining,
            // A fenced program ends, and its supervisor starts it again.
            Code::UnknownMemberId | Code::FencedInstanceId => {
                (self.state, self.names.id) = (State::Joining, String::new());
            }
            _ => panic!("{self:?} gets {code:?}"),
        }
    }
}

/// Asks any node which one leads.
fn find_coordinator(world: &World, random: &mut Random) -> Option<(NodeId, u64)> {
    let ids = world.node_ids();
    let asked = ids[usize::try_from(random.below(ids.len() as u64)).expect("few nodes")];
    let leader = world.replica(asked).filter(|_| !world.is_paused(asked))?.raft()?.leader()?;
    world.is_up(leader).then(|| (leader, world.life(leader)))
}

/// All members read `default`, which is never deleted.
fn topic_ids() -> BTreeMap<String, u64> {
    [(DEFAULT_STREAM.to_owned(), 0)].into()
}
