//! The members of consumer groups. They live in the memory of one leader, for one term.
//!
//! The coordinator only gathers the members of each generation. One of them, the group's leader, assigns the
//! partitions.
//!
//! ```text
//!            all have joined, or the timeout            the leader sends the assignments
//!  Joining ─────────────────────────────────► Syncing ─────────────────────────────────► Stable
//!     ▲───────────── a member joins, leaves or falls silent ─────┴──────────────────────────┘
//! ```

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::api::Response;
use crate::code::Code;
use crate::groups::{Description, Join, Joined, MemberDescription, MemberId, Membership, Synced};

/// The session timeouts that a member may choose.
const SESSION_TIMEOUTS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_mins(30);
/// How long a new group waits for further members. Each later one costs a generation and a heartbeat interval.
const FIRST_DELAY: Duration = Duration::from_millis(300);
/// The most protocols that a member may offer.
const PROTOCOLS_MAX: usize = 16;

/// A request to join, with what the server knows about its client.
#[derive(Debug)]
pub struct Joiner<M> {
    /// The request.
    pub request: Join,
    /// The id that the member gets if it has none. It must be random: ids of other terms are still in use.
    pub new_id: String,
    /// The name that the client has given itself.
    pub client_id: String,
    /// The address of the client.
    pub host: String,
    /// The memory of the request, which is dropped with the member.
    pub memory: M,
}

/// All groups that have members. `W` is a client that waits for a response, and `M` a reservation of memory.
#[derive(Debug)]
pub struct Coordinator<W, M> {
    groups: BTreeMap<String, Group<W, M>>,
    responses: Vec<(W, Response)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Joining { earliest: Instant, deadline: Instant },
    Syncing { deadline: Instant },
    Stable,
}

#[derive(Debug)]
struct Group<W, M> {
    state: State,
    generation: i32,
    protocol: String,
    leader: String,
    members: BTreeMap<String, Member<W, M>>,
    /// The memory of the assignments.
    memory: Option<M>,
}

#[derive(Debug)]
struct Member<W, M> {
    joiner: Joiner<M>,
    assignment: Bytes,
    /// When it is removed. That time does not run while it waits.
    expires: Instant,
    /// Its request to join if the group is joining, and otherwise that for its assignment.
    waiter: Option<W>,
    /// Whether its client has not learned its id yet.
    is_new: bool,
}

type Responses<W> = Vec<(W, Response)>;

impl<W, M> Default for Coordinator<W, M> {
    fn default() -> Self {
        Self { groups: BTreeMap::new(), responses: Vec::new() }
    }
}

impl<W, M> Coordinator<W, M> {
    /// Takes the responses that are ready. Call it after each other method that changes something.
    pub fn take_responses(&mut self) -> Vec<(W, Response)> {
        std::mem::take(&mut self.responses)
    }

    /// Lets a client join the next generation of its group.
    pub fn join(&mut self, now: Instant, joiner: Joiner<M>, waiter: W) {
        let Join { group: name, session_timeout, rebalance_timeout, protocols, .. } =
            &joiner.request;
        let refusal = if !SESSION_TIMEOUTS.contains(session_timeout) {
            Some(Code::InvalidSessionTimeout)
        } else if !(1..=PROTOCOLS_MAX).contains(&protocols.len()) {
            Some(Code::InconsistentGroupProtocol)
        } else {
            None
        };
        if let Some(code) = refusal {
            return self.responses.push((waiter, Response::JoinGroup(Err(code.into()))));
        }
        let (name, earliest) = (name.clone(), now + FIRST_DELAY);
        let group = self.groups.entry(name.clone()).or_insert_with(|| Group {
            state: State::Joining { earliest, deadline: earliest + *rebalance_timeout },
            generation: 0,
            protocol: String::new(),
            leader: String::new(),
            members: BTreeMap::new(),
            memory: None,
        });
        group.join(now, joiner, waiter, &mut self.responses);
        self.advance(now, &name);
    }

    /// Gives a member its assignment, as soon as the leader of its group has sent `assignments`.
    pub fn sync(
        &mut self,
        now: Instant,
        of: &Membership,
        (assignments, memory): (Vec<(String, Bytes)>, M),
        waiter: W,
    ) {
        let group = match self.hear(now, of) {
            Ok(State::Joining { .. }) => Err(Code::RebalanceInProgress),
            heard => heard.map(|_| self.groups.get_mut(&of.group).expect("it has the member")),
        };
        let group = match group {
            Ok(group) => group,
            Err(code) => return self.responses.push((waiter, Response::SyncGroup(Err(code)))),
        };
        let member = group.members.get_mut(&of.member.id).expect("it was heard");
        let earlier = member.waiter.replace(waiter);
        self.responses
            .extend(earlier.map(|it| (it, group.state.refusal(Code::RebalanceInProgress))));
        if group.state != State::Stable && group.leader == of.member.id {
            (group.state, group.memory) = (State::Stable, Some(memory));
            for (id, assignment) in assignments {
                group.members.entry(id).and_modify(|member| member.assignment = assignment);
            }
        }
        if group.state == State::Stable {
            for member in group.members.values_mut() {
                let response = Response::SyncGroup(Ok(Synced {
                    protocol_type: member.joiner.request.protocol_type.clone(),
                    protocol: group.protocol.clone(),
                    assignment: member.assignment.clone(),
                }));
                member.answer(now, response, &mut self.responses);
            }
        }
    }

    /// Keeps a member in its group, and tells it whether it must join again.
    pub fn heartbeat(&mut self, now: Instant, of: &Membership) -> Code {
        match self.hear(now, of) {
            Ok(State::Joining { .. }) => Code::RebalanceInProgress,
            Ok(State::Syncing { .. } | State::Stable) => Code::None,
            Err(code) => code,
        }
    }

    /// Checks that a client may commit offsets now: its partitions have not been given to another.
    ///
    /// # Errors
    /// Returns the code that makes it join again.
    pub fn check_commit(&mut self, now: Instant, of: &Membership) -> Result<(), Code> {
        if of.generation < 0 && !self.groups.contains_key(&of.group) {
            return Ok(());
        }
        match self.hear(now, of)? {
            State::Syncing { .. } => Err(Code::RebalanceInProgress),
            State::Joining { .. } | State::Stable => Ok(()),
        }
    }

    /// Returns the value that a member has joined with, as [`Joiner::memory`].
    pub fn memory_of(&self, of: &Membership) -> Option<&M> {
        Some(&self.groups.get(&of.group)?.members.get(&of.member.id)?.joiner.memory)
    }

    /// Makes all members of a generation join again, unless it has ended.
    pub fn rebalance(&mut self, now: Instant, of: &Membership) {
        let group = self.groups.get_mut(&of.group);
        if let Some(group) = group.filter(|group| group.generation == of.generation) {
            group.rebalance(now, &mut self.responses);
        }
    }

    /// Removes a member. A static one may be named by its instance alone.
    pub fn leave(&mut self, now: Instant, name: &str, member: &MemberId) -> Code {
        let Some(group) = self.groups.get_mut(name) else { return Code::UnknownMemberId };
        let id = match group.find(member) {
            Ok(Some(id)) => id,
            Ok(None) => return Code::UnknownMemberId,
            Err(code) => return code,
        };
        group.remove(&id, Code::UnknownMemberId, &mut self.responses);
        group.rebalance(now, &mut self.responses);
        self.advance(now, name);
        Code::None
    }

    /// Removes the members whose time is up. `is_gone` says whether a client has stopped waiting.
    pub fn tick(&mut self, now: Instant, is_gone: impl Fn(&W) -> bool) {
        self.groups.retain(|_, group| {
            group.expire(now, &is_gone, &mut self.responses);
            group.advance(now, &mut self.responses)
        });
    }

    /// Forgets all groups, because this node does not lead any more.
    pub fn resign(&mut self) {
        for Group { state, members, .. } in std::mem::take(&mut self.groups).into_values() {
            let waiters = members.into_values().filter_map(|member| member.waiter);
            self.responses.extend(waiters.map(|it| (it, state.refusal(Code::NotCoordinator))));
        }
    }

    /// Returns the groups that have members, each with the type of its protocol.
    pub fn groups(&self) -> impl Iterator<Item = (&str, &str)> {
        self.groups.iter().map(|(name, group)| (name.as_str(), group.protocol_type()))
    }

    /// Returns the topics to which the members of a group subscribe, perhaps several times.
    pub fn topics(&self, group: &str) -> impl Iterator<Item = String> + use<'_, W, M> {
        let members = self.groups.get(group).into_iter().flat_map(|group| group.members.values());
        members.flat_map(|member| member.joiner.request.topics())
    }

    /// Describes a group, or returns `None` if it has no members.
    pub fn describe(&self, group: &str) -> Option<Description> {
        let group = self.groups.get(group)?;
        let member = |(id, member): (&String, &Member<W, M>)| MemberDescription {
            member: member.named(id),
            client_id: member.joiner.client_id.clone(),
            host: member.joiner.host.clone(),
            subscription: member.subscription(&group.protocol).unwrap_or_default(),
            assignment: member.assignment.clone(),
        };
        Some(Description {
            operations: None,
            state: match group.state {
                State::Joining { .. } => "PreparingRebalance",
                State::Syncing { .. } => "CompletingRebalance",
                State::Stable => "Stable",
            },
            protocol_type: group.protocol_type().to_owned(),
            protocol: group.protocol.clone(),
            members: group.members.iter().map(member).collect(),
        })
    }

    /// Checks a membership, and records that the member lives. Returns the state of its group.
    fn hear(&mut self, now: Instant, of: &Membership) -> Result<State, Code> {
        let group = self.groups.get_mut(&of.group).ok_or(Code::UnknownMemberId)?;
        group.find(&of.member)?;
        let member = group.members.get_mut(&of.member.id).ok_or(Code::UnknownMemberId)?;
        if of.generation != group.generation {
            return Err(Code::IllegalGeneration);
        }
        member.expires = now + member.joiner.request.session_timeout;
        Ok(group.state)
    }

    fn advance(&mut self, now: Instant, name: &str) {
        if self.groups.get_mut(name).is_some_and(|group| !group.advance(now, &mut self.responses)) {
            self.groups.remove(name);
        }
    }
}

impl State {
    /// Returns the refusal of the request with which a member waits in this state.
    fn refusal(self, code: Code) -> Response {
        match self {
            Self::Joining { .. } => Response::JoinGroup(Err(code.into())),
            Self::Syncing { .. } | Self::Stable => Response::SyncGroup(Err(code)),
        }
    }
}

impl<W, M> Member<W, M> {
    fn named(&self, id: &str) -> MemberId {
        MemberId { id: id.to_owned(), instance: self.joiner.request.member.instance.clone() }
    }

    fn subscription(&self, protocol: &str) -> Option<Bytes> {
        let mut protocols = self.joiner.request.protocols.iter();
        protocols.find(|(name, _)| name == protocol).map(|(_, bytes)| bytes.clone())
    }

    /// Answers the member if it waits. Its session timeout begins again.
    fn answer(&mut self, now: Instant, response: Response, out: &mut Responses<W>) {
        if let Some(waiter) = self.waiter.take() {
            (self.expires, self.is_new) = (now + self.joiner.request.session_timeout, false);
            out.push((waiter, response));
        }
    }
}

impl<W, M> Group<W, M> {
    fn protocol_type(&self) -> &str {
        self.members.values().next().map_or("", |member| &member.joiner.request.protocol_type)
    }

    /// Returns the id of the member that has these names, or `None` for a new one.
    fn find(&self, MemberId { id, instance }: &MemberId) -> Result<Option<String>, Code> {
        let has_instance =
            |member: &Member<W, M>| member.joiner.request.member.instance == *instance;
        let of_instance =
            instance.as_ref().and_then(|_| self.members.iter().find(|it| has_instance(it.1)));
        match of_instance {
            Some((own, _)) if id.is_empty() || own == id => Ok(Some(own.clone())),
            Some(_) => Err(Code::FencedInstanceId),
            None if id.is_empty() => Ok(None),
            None if self.members.contains_key(id) => Ok(Some(id.clone())),
            None => Err(Code::UnknownMemberId),
        }
    }

    /// Returns whether the members, except one, all know a protocol of this request.
    fn agrees(&self, request: &Join, except: Option<&String>) -> bool {
        let others = || self.members.iter().filter(|(id, _)| Some(*id) != except).map(|it| it.1);
        let is_common = |name: &str| others().all(|other| other.subscription(name).is_some());
        others().all(|other| other.joiner.request.protocol_type == request.protocol_type)
            && request.protocols.iter().any(|(name, _)| is_common(name))
    }

    fn join(&mut self, now: Instant, joiner: Joiner<M>, waiter: W, out: &mut Responses<W>) {
        let found = self.find(&joiner.request.member).and_then(|found| {
            let agrees = self.agrees(&joiner.request, found.as_ref());
            if agrees { Ok(found) } else { Err(Code::InconsistentGroupProtocol) }
        });
        let old_id = match found {
            Ok(old_id) => old_id,
            Err(code) => return out.push((waiter, Response::JoinGroup(Err(code.into())))),
        };
        let is_new = joiner.request.member.id.is_empty();
        let id = if is_new { &joiner.new_id } else { &joiner.request.member.id }.clone();
        let code = if is_new { Code::FencedInstanceId } else { Code::RebalanceInProgress };
        let old = old_id.as_ref().and_then(|old_id| self.remove(old_id, code, out));
        let expires = now + joiner.request.session_timeout;
        let mut member = Member { joiner, assignment: Bytes::new(), expires, waiter: None, is_new };
        // A static member that is restarted gets its partitions back, and the others notice nothing.
        if let Some(old) = old.filter(|_| is_new && self.state == State::Stable)
            && old.joiner.request.topics() == member.joiner.request.topics()
            && member.subscription(&self.protocol).is_some()
        {
            // The response names the old id as the leader, or the member would assign partitions.
            out.push((waiter, Response::JoinGroup(Ok(self.joined(&id)))));
            (member.assignment, member.is_new) = (old.assignment, false);
            self.members.insert(id, member);
            return;
        }
        self.members.insert(id.clone(), member);
        self.rebalance(now, out);
        self.members.entry(id).and_modify(|member| member.waiter = Some(waiter));
    }

    /// Removes a member. If it waits, it is refused with `code`.
    fn remove(&mut self, id: &str, code: Code, out: &mut Responses<W>) -> Option<Member<W, M>> {
        let mut member = self.members.remove(id)?;
        out.extend(member.waiter.take().map(|waiter| (waiter, self.state.refusal(code))));
        Some(member)
    }

    fn rebalance_timeout(&self) -> Duration {
        let timeouts = self.members.values().map(|member| member.joiner.request.rebalance_timeout);
        timeouts.max().unwrap_or_default()
    }

    /// Makes all members join again, unless they are doing that.
    fn rebalance(&mut self, now: Instant, out: &mut Responses<W>) {
        if matches!(self.state, State::Joining { .. }) {
            return;
        }
        for member in self.members.values_mut() {
            member.answer(now, self.state.refusal(Code::RebalanceInProgress), out);
        }
        self.state = State::Joining { earliest: now, deadline: now + self.rebalance_timeout() };
    }

    fn expire(&mut self, now: Instant, is_gone: &impl Fn(&W) -> bool, out: &mut Responses<W>) {
        let is_late = match self.state {
            State::Joining { deadline, .. } | State::Syncing { deadline } => now >= deadline,
            State::Stable => false,
        };
        let count = self.members.len();
        self.members.retain(|_, member| {
            if member.waiter.take_if(|waiter| is_gone(waiter)).is_some() {
                // A client that has not learned its id comes back as another member.
                let session_timeout = member.joiner.request.session_timeout;
                member.expires = if member.is_new { now } else { now + session_timeout };
            }
            member.waiter.is_some() || !is_late && now < member.expires
        });
        if self.members.len() < count {
            self.rebalance(now, out);
        }
    }

    /// Begins the next generation if all members have joined it. Returns whether the group has members.
    fn advance(&mut self, now: Instant, out: &mut Responses<W>) -> bool {
        let Some(first) = self.members.keys().next() else { return false };
        let is_due = matches!(self.state, State::Joining { earliest, .. } if now >= earliest);
        if !is_due || self.members.values().any(|member| member.waiter.is_none()) {
            return true;
        }
        if !self.members.contains_key(&self.leader) {
            self.leader = first.clone();
        }
        let is_common =
            |name: &&String| self.members.values().all(|it| it.subscription(name).is_some());
        let mut offered =
            self.members[&self.leader].joiner.request.protocols.iter().map(|it| &it.0);
        self.protocol = offered.find(is_common).expect("each member agreed when it joined").clone();
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        (self.state, self.memory) =
            (State::Syncing { deadline: now + self.rebalance_timeout() }, None);
        let responses: Vec<Joined> = self.members.keys().map(|id| self.joined(id)).collect();
        for (member, joined) in self.members.values_mut().zip(responses) {
            member.assignment = Bytes::new();
            member.answer(now, Response::JoinGroup(Ok(joined)), out);
        }
        true
    }

    fn joined(&self, id: &str) -> Joined {
        let member = |(id, member): (&String, &Member<W, M>)| {
            (member.named(id), member.subscription(&self.protocol).unwrap_or_default())
        };
        Joined {
            generation: self.generation,
            protocol_type: self.protocol_type().to_owned(),
            skips_assignment: false,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            id: id.to_owned(),
            members: if id == self.leader {
                self.members.iter().map(member).collect()
            } else {
                Vec::new()
            },
        }
    }
}
