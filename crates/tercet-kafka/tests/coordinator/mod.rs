//! Consumer groups, with a clock that the tests move and a log that they can hold up.

mod consumers;
mod durability;
mod large;
mod membership;
mod neighbours;
mod random;
mod shares;
mod transactions;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use tercet_kafka::Code;
use tercet_kafka::coordinator::{
    Ask, Committing, Coordinator, CoordinatorOutput, GroupAnswer, GroupCall, InLog, Joiner,
    Leadership, Loaded, Permit, Rights, StoredGroup, TICK,
};
use tercet_kafka::groups::{
    CONSUMER, GroupDescription, Join, Joined, MemberId, Membership, SyncRequest,
};

const GROUP: &str = "g";
const SESSION: Duration = Duration::from_secs(10);
const REBALANCE: Duration = Duration::from_secs(25);
const DELAY: Duration = Duration::from_millis(300);
const MS: Duration = Duration::from_millis(1);

/// A waiter is the number of its request.
struct World {
    coordinator: Coordinator<usize>,
    now: Duration,
    lead: Leadership,
    log: BTreeMap<String, StoredGroup>,
    /// The coordinator's loads and stores, which wait here while `is_slow` is set.
    queued: VecDeque<CoordinatorOutput<usize>>,
    is_slow: bool,
    /// Whether the log refuses stores.
    is_full: bool,
    is_unreadable: bool,
    stores: usize,
    losses: Vec<&'static str>,
    /// The facts with which the next calls come.
    group: String,
    rights: Rights,
    in_log: InLog,
    topic_ids: BTreeMap<String, u64>,
    calls: usize,
    gone: BTreeSet<usize>,
    results: BTreeMap<usize, Result<Permit, GroupAnswer>>,
}

fn named(id: &str) -> MemberId {
    MemberId { id: id.to_owned(), instance: None }
}

fn fixed(id: &str, instance: &str) -> MemberId {
    MemberId { id: id.to_owned(), instance: Some(instance.to_owned()) }
}

fn of(member: MemberId, generation: i32) -> Membership {
    Membership { group: GROUP.to_owned(), generation, member }
}

fn subscription(topic: &str) -> Bytes {
    let mut out = vec![0, 0, 0, 0, 0, 1];
    out.put_u16(topic.len().try_into().unwrap());
    out.put_slice(topic.as_bytes());
    out.into()
}

fn request(member: MemberId, protocols: &[&str]) -> Join {
    Join {
        group: GROUP.to_owned(),
        session_timeout: SESSION,
        rebalance_timeout: REBALANCE,
        member,
        protocol_type: CONSUMER.to_owned(),
        protocols: protocols.iter().map(|name| ((*name).to_owned(), subscription("t"))).collect(),
        requires_known_id: false,
        may_skip_assignment: false,
    }
}

fn reading(member: MemberId, topic: &str) -> Join {
    Join { protocols: vec![("range".to_owned(), subscription(topic))], ..request(member, &[]) }
}

fn share(id: &str) -> Bytes {
    format!("share of {id}").into()
}

fn ids(joined: &Joined) -> Vec<&str> {
    joined.members.iter().map(|(member, _)| member.id.as_str()).collect()
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            coordinator: Coordinator::new(DELAY),
            now: Duration::ZERO,
            lead: Leadership { term: 0, cluster_generation: 1 },
            log: BTreeMap::new(),
            queued: VecDeque::new(),
            is_slow: false,
            is_full: false,
            is_unreadable: false,
            stores: 0,
            losses: Vec::new(),
            group: GROUP.to_owned(),
            rights: Rights::anonymous(),
            in_log: InLog::Visible,
            topic_ids: [("t".to_owned(), 7)].into(),
            calls: 0,
            gone: BTreeSet::new(),
            results: BTreeMap::new(),
        };
        world.change_leader();
        world
    }

    /// Returns a group in generation 1 whose members wait for no response, and have no assignments.
    fn completing(mut self, members: &[MemberId]) -> Self {
        for member in members {
            let nameless = MemberId { id: String::new(), ..member.clone() };
            self.join(request(nameless, &["range"]), &member.id);
        }
        self.pass(DELAY);
        self
    }

    /// Returns a group in generation 1 that its first member leads.
    fn stable(self, members: &[MemberId]) -> Self {
        let mut world = self.completing(members);
        let ids: Vec<_> = members.iter().map(|member| member.id.as_str()).collect();
        for member in members {
            world.sync(member.clone(), 1, &ids);
        }
        assert_eq!(world.state(), "Stable");
        world
    }

    fn change_leader(&mut self) {
        self.lead.term += 1;
        self.announce();
    }

    fn announce(&mut self) {
        self.coordinator.lead(self.now, Some(self.lead));
        self.collect();
    }

    fn collect(&mut self) {
        loop {
            match self.coordinator.poll() {
                Some(CoordinatorOutput::Respond(waiter, answer)) => {
                    assert_eq!(self.results.insert(waiter, Err(answer)), None, "a second answer");
                }
                Some(CoordinatorOutput::Write(waiter, permit)) => {
                    let stored = self.log.get(&self.group).filter(|it| it.members.is_some());
                    assert_eq!(permit.generation, stored.map(|it| it.generation));
                    assert_eq!(permit.term, self.lead.term);
                    assert_eq!(self.results.insert(waiter, Ok(permit)), None, "a second answer");
                }
                Some(CoordinatorOutput::MembersLost { why, .. }) => self.losses.push(why),
                Some(output) => self.queued.push_back(output),
                None if self.is_slow || self.queued.is_empty() => return,
                None => self.serve(),
            }
        }
    }

    /// Lets the log do the next thing that it was asked for.
    fn serve(&mut self) {
        match self.queued.pop_front().expect("the log has work") {
            CoordinatorOutput::Store { ticket, term, group, stored, .. } => {
                let is_committed = term == self.lead.term && !self.is_full;
                self.stores += 1;
                self.log.extend(is_committed.then(|| (group.clone(), stored)));
                self.coordinator.stored(self.now, ticket, &group, is_committed);
            }
            CoordinatorOutput::Load { ticket, group } => {
                let loaded = match self.log.get(&group).cloned() {
                    None => Loaded::Missing,
                    Some(stored) if self.is_unreadable => Loaded::Unreadable(stored),
                    Some(stored) => Loaded::Found(stored),
                };
                self.coordinator.loaded(self.now, ticket, &group, loaded);
            }
            CoordinatorOutput::Discover(ticket) => {
                let names = self.log.iter().filter(|it| it.1.members.is_some());
                let names = names.map(|(name, _)| name.clone()).collect();
                self.coordinator.discovered(self.now, ticket, Some(names));
            }
            CoordinatorOutput::Respond(..)
            | CoordinatorOutput::Write(..)
            | CoordinatorOutput::MembersLost { .. } => unreachable!(),
        }
    }

    fn step(&mut self) {
        self.serve();
        self.collect();
    }

    fn catch_up(&mut self) {
        self.is_slow = false;
        self.collect();
    }

    fn call(&mut self, ask: Ask) -> usize {
        let (group, rights) = (self.group.clone(), self.rights.clone());
        self.calls += 1;
        self.coordinator.call(
            self.now,
            GroupCall { group, rights, in_log: self.in_log, ask },
            self.calls,
        );
        self.collect();
        self.calls
    }

    fn join(&mut self, request: Join, new_id: &str) -> usize {
        self.call(Ask::Join(Joiner {
            request: Join { group: self.group.clone(), ..request },
            new_id: new_id.to_owned(),
            client_id: "client".to_owned(),
            host: "host".to_owned(),
            topic_ids: self.topic_ids.clone(),
        }))
    }

    /// Returns the code of a request to join that must be refused at once.
    fn refusal(&mut self, request: Join) -> Code {
        let waiter = self.join(request, "refused");
        self.code(waiter)
    }

    fn enter(&mut self, new_id: &str) -> usize {
        self.join(request(named(""), &["range"]), new_id)
    }

    fn rejoin(&mut self, id: &str) -> usize {
        self.join(request(named(id), &["range"]), "unused")
    }

    fn sync(&mut self, member: MemberId, generation: i32, assigned: &[&str]) -> usize {
        let assignments = assigned.iter().map(|id| ((*id).to_owned(), share(id))).collect();
        let of = of(member, generation);
        self.call(Ask::Sync(SyncRequest { of, protocol_type: None, protocol: None, assignments }))
    }

    fn ask(&mut self, ask: Ask) -> Code {
        let waiter = self.call(ask);
        self.code(waiter)
    }

    fn heartbeat(&mut self, member: MemberId, generation: i32) -> Code {
        self.ask(Ask::Heartbeat(of(member, generation)))
    }

    fn committing(&self) -> Committing {
        Committing { topic_ids: self.topic_ids.clone(), streams: Vec::new() }
    }

    fn begin_commit(&mut self, member: MemberId, generation: i32) -> usize {
        self.call(Ask::Commit(of(member, generation), self.committing()))
    }

    fn commit(&mut self, id: &str, generation: i32) -> Code {
        let waiter = self.begin_commit(named(id), generation);
        self.code(waiter)
    }

    fn leave(&mut self, member: MemberId) -> Code {
        self.ask(Ask::Leave(vec![member]))
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = end.min(self.now + TICK);
            self.coordinator.tick(self.now, |waiter| self.gone.contains(waiter));
            self.collect();
        }
    }

    /// Lets time pass while members of a generation send heartbeats.
    fn pass_with(&mut self, time: Duration, members: &[MemberId], generation: i32) {
        for _ in 0..10 {
            for member in members {
                self.call(Ask::Heartbeat(of(member.clone(), generation)));
            }
            self.pass(time / 10);
        }
    }

    fn waits(&self, waiter: usize) -> bool {
        !self.results.contains_key(&waiter)
    }

    /// Returns the code of a request, or of its first topic or member.
    fn code(&self, waiter: usize) -> Code {
        match self.results.get(&waiter).expect("the request is answered") {
            Ok(permit) => permit.refused.values().next().copied().unwrap_or(Code::None),
            Err(GroupAnswer::Refused(code)) => *code,
            Err(GroupAnswer::Denied(refusal)) => refusal.code,
            Err(GroupAnswer::Left(codes)) => codes[0],
            Err(GroupAnswer::MemberIdRequired(_)) => Code::MemberIdRequired,
            Err(
                GroupAnswer::Joined(_)
                | GroupAnswer::Synced(_)
                | GroupAnswer::Alive
                | GroupAnswer::Described(_)
                | GroupAnswer::Assigned(_)
                | GroupAnswer::ConsumersDescribed(_),
            ) => Code::None,
        }
    }

    fn joined(&self, waiter: usize) -> Joined {
        let result = self.results.get(&waiter);
        let Some(Err(GroupAnswer::Joined(joined))) = result else {
            panic!("{waiter} got {result:?}")
        };
        Joined::clone(joined)
    }

    fn assignment(&self, waiter: usize) -> Bytes {
        let result = self.results.get(&waiter);
        let Some(Err(GroupAnswer::Synced(synced))) = result else {
            panic!("{waiter} got {result:?}")
        };
        synced.assignment.clone()
    }

    fn description(&mut self) -> GroupDescription {
        let waiter = self.call(Ask::Describe);
        let result = self.results.get(&waiter);
        let Some(Err(GroupAnswer::Described(it))) = result else {
            panic!("{waiter} got {result:?}")
        };
        it.clone()
    }

    fn state(&mut self) -> &'static str {
        self.description().state
    }

    fn members(&mut self) -> Vec<MemberId> {
        self.description().members.into_iter().map(|it| it.member).collect()
    }

    fn list(&self) -> Result<Vec<(String, &'static str)>, Code> {
        let in_log = self
            .log
            .iter()
            .map(|(name, it)| (name.clone(), (self.in_log, it.protocol_type.clone(), it.kind)));
        let listed = self.coordinator.list(&self.rights, &in_log.collect())?;
        Ok(listed.into_iter().map(|it| (it.group, it.state)).collect())
    }
}
