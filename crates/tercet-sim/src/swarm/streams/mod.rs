//! Runs with named streams. They have the faults of all runs, and clients and checks of their own.
//!
//! ```text
//!  ├── faults ──┤ heal ├─ queues, groups ─┤─ calm ─┤ full disks ├─ calm ─┤ power cut, an index is lost ├─ calm ─┤
//! ```
//! The oracle checks every catalog, answer and read as it appears. In each calm, cleaning must end with
//! a small log, retention must have acted, and each node must return all records.

mod clean;
mod clients;
mod delivery;
mod extended;
mod groups;
mod imports;
mod model;
mod oracle;
mod passes;
mod producers;
mod queues;
mod reads;
mod requests;
mod time;
mod transactions;

use std::time::Duration;

use tercet_raft::{Invariant, NodeId, Profile, Random, Violation};
use tercet_replica::{
    Replica, Request, RequestId, SubmitError, VERSION_MAX, VERSION_MIN, escape_value, lines_from,
};
use tercet_streams::{Action, Isolation, Name, Operation, Retention, Start, StreamInfo};
use tercet_wal::{CrashSurvival, Disk as _};

pub(super) use self::clients::{Clients, count_merges};
use self::extended::{Extension, read_members};
use self::oracle::{Label, Moment, Query, Seen};
use self::requests::{AGE_MAX, name};
use super::faults::{Fault, leader};
use super::options::{Limits, Options};
use super::presets::plan;
use super::run::{Found, SimulationRun, states};
use crate::world::Answer;

/// The time within which cleaning must end, a read succeed, or a full cluster accept records again.
const PATIENCE: Duration = Duration::from_secs(60);
/// A log without streams deletes by age only this often. Until then, its leader keeps appending no-ops.
const PLAIN_AGE_INTERVAL: Duration = Duration::from_mins(1);
/// The extra time for a compacted stream. Its tombstones may need two more passes, which take seconds here, and
/// each waits ten times as long as the last one took.
const COMPACTION_RESTS: Duration = Duration::from_mins(2);
/// The size of a segment. Half of it is kept for votes.
const SEGMENT_BYTES: u64 = 140 << 10;
/// The size of the records that fill a disk.
const FILLER_BYTES: u64 = 30_000;
/// A number of commits that would use up the reserve of a full disk, if all were taken.
const COMMITS_MAX: u32 = 3_000;
/// The number of segments that a clean log may have beyond its live bytes and the reserve.
const SPARE_SEGMENTS: u64 = 3;

/// The decisions about a run with streams.
#[derive(Clone, Copy, Debug)]
pub struct StreamOptions {
    /// How long the clients send only plain requests.
    pub plain_for: Duration,
    /// The version with which the cluster begins.
    pub first_version: u32,
    /// If that is not the newest: when an operator begins to upgrade it.
    pub upgrade_after: Option<Duration>,
    /// Whether all disks fill up after the faults.
    pub fills_disks: bool,
    /// For how long the majority is down before the clients and the faults begin.
    pub outage: Option<Duration>,
}

/// Turns the decisions of a seed into those of a short and busy run with streams.
pub(super) fn add_to(options: &mut Options, limits: &Limits) {
    let mut random = Random::new(options.seed ^ 0x7374_7265);
    let millis = Duration::from_millis;
    let world = &mut options.world;
    if options.changes_members {
        // Without pre-vote, a removed node unseats each leader before it has stepped back through a long log.
        world.profile = limits.profile.unwrap_or(Profile::Modern);
    }
    let fills_disks = random.chance(10) && world.profile == Profile::Modern;
    // No segment is smaller than about `SEGMENT_BYTES`. But a lower setting makes more files of the index,
    // and a smaller reserve, so that cleaning begins early.
    let segment_bytes = (4 << 10) << random.below(4);
    world.segment_bytes = if fills_disks { SEGMENT_BYTES } else { segment_bytes };
    world.tail_bytes = usize::try_from(random.below(3) * random.below(16 << 10)).expect("small");
    world.message_bytes_max = 4_000 + random.below(60_000);
    if random.chance(30) {
        world.uncommitted_bytes_max = 6_000 + random.below(40_000);
    }
    world.job = Duration::from_micros(random.below(4) * random.below(4_000));
    if random.chance(30) {
        let Retention { age, bytes, records } = requests::limits(&mut random);
        let age = age.filter(|age| !age.is_zero());
        let [bytes, records] = [bytes, records].map(|limit| limit.filter(|limit| *limit > 0));
        world.retention = Retention { age, bytes, records };
    }
    let plain_for = millis(random.below(3) * random.below(1_500));
    let early_upgrade = random.chance(15).then(|| millis(random.below(3_000)));
    let mut groups = Random::new(options.seed ^ 0x7665_7273);
    // In some runs the faults end first, and the cluster keeps its version.
    let upgrade_after =
        early_upgrade.or_else(|| groups.chance(30).then(|| millis(groups.below(16_000))));
    let first_version = if upgrade_after.is_some() { VERSION_MIN } else { VERSION_MAX };
    world.group_retention = groups.chance(50).then(|| millis(300 + groups.below(2_500)));
    world.compaction_keys_max =
        groups.chance(40).then(|| usize::try_from(1 + groups.below(30)).expect("few"));
    let outage = time::draw_outage(options.seed);
    options.streams =
        Some(StreamOptions { plain_for, first_version, upgrade_after, fills_disks, outage });
    options.forms &= upgrade_after.is_none();
    (options.bridge, options.beyond, options.trial) = (false, None, None);
    let length = millis(8_000 + random.below(12_000));
    options.length = limits.length.unwrap_or(length);
    options.bursts = vec![(Duration::ZERO, options.length)];
    let members = Fault::MEMBERS.iter().filter(|_| options.changes_members);
    let mut kinds = Vec::new();
    for fault in Fault::USUAL.iter().chain(members).chain(Fault::STREAMS) {
        let weight = if random.chance(50) { 1 + random.below(6) } else { 0 };
        kinds.push((*fault, weight * fault.weight()));
    }
    let (pace, lasts) = (150 + random.below(1_000), 300 + random.below(4_000));
    options.keep(plan(&mut random, options.length, pace, lasts, &kinds), limits);
}

impl SimulationRun<'_> {
    fn clients(&mut self) -> &mut Clients {
        self.streams.as_mut().expect("the run has streams")
    }

    /// Runs the phases after a cluster with streams has healed.
    pub(super) fn finish_with_streams(&mut self, own: StreamOptions) -> Found {
        self.finish_queues()?;
        self.finish_groups()?;
        self.calm()?;
        self.clean_to_the_end()?;
        if own.fills_disks && self.world.replica(self.led()?).is_some_and(Replica::uses_streams) {
            self.fill_and_delete()?;
            self.calm()?;
        }
        let ids = self.world.node_ids();
        let loses = ids[usize::try_from(self.options.seed % ids.len() as u64).expect("few nodes")];
        self.step(&format!("power cut of all nodes, and {loses} loses its index"));
        for id in ids {
            self.world.crash(id, CrashSurvival::None);
        }
        let disk = self.world.disk(loses);
        for name in disk.list("streams").unwrap_or_default() {
            disk.remove(&format!("streams/{name}")).expect("the disk works");
        }
        self.watch.count("a power cut of all at the end");
        self.heal("start all nodes");
        self.agree()?;
        self.calm()?;
        // The oldest keys must still get their first answers, unless their streams are gone.
        for name in self.clients().keyed.clone().into_iter().take(3) {
            let request = self.clients().oracle.request(&name).clone();
            self.ask_leader(&request, |why| matches!(why, SubmitError::Deleted(_)))?;
        }
        self.watch.look_at_all(&self.world)?;
        self.clients().oracle.check_nothing_waits()
    }

    fn stuck(&self, what: &str) -> Violation {
        let cleaning = |id| self.world.replica(id).map(Replica::cleaning);
        let cleaning: Vec<_> = self.world.node_ids().into_iter().map(cleaning).collect();
        let text = format!("{what}: {}; {cleaning:?}", states(&self.world).join("; "));
        Violation::new(Invariant::Liveness, text)
    }

    /// Waits until the log no longer changes, and checks all nodes.
    fn calm(&mut self) -> Found {
        // A read finds what is corrupt, and its repair lets retention and cleaning go on.
        self.world.node_ids().into_iter().try_for_each(|id| self.read_all(id).map(drop))?;
        let oracle = &self.clients().oracle;
        let is_plain = !oracle.has_catalog_at(oracle.index());
        let mut most = if is_plain { PATIENCE + PLAIN_AGE_INTERVAL } else { PATIENCE };
        if oracle.latest().streams.values().any(model::Stream::is_compacted) {
            most += COMPACTION_RESTS;
        }
        let (mut end, idle) = (self.world.now().after(most), AGE_MAX + Duration::from_secs(1));
        let horizons = |state: &model::State| -> u64 {
            state.streams.values().map(model::Stream::horizon).sum()
        };
        loop {
            let oracle = &self.clients().oracle;
            let (before, compacted) = (oracle.index(), horizons(oracle.latest()));
            self.pass(self.world.now().after(idle))?;
            // A small map of keys needs very many passes. Nobody appends, so their horizon cannot advance forever.
            if horizons(self.clients().oracle.latest()) > compacted {
                end = self.world.now().after(most);
            }
            let oracle = &self.clients().oracle;
            // A stream rests after a pass that has met an obstacle.
            if oracle.index() == before && !oracle.latest().awaits_pass() {
                let lacks =
                    |id| self.world.status(id).is_none_or(|raft| raft.last.index.0 != before);
                if !self.world.node_ids().into_iter().any(lacks) {
                    break;
                }
                // A leader of the paper's Raft commits nothing before it has a request.
                self.agree()?;
            }
            if self.world.now() >= end {
                return Err(self.stuck("cleaning or compaction does not end"));
            }
        }
        for id in self.world.node_ids() {
            let infos = self.read_all(id)?;
            let age_ms = AGE_MAX.as_secs() * 1_000;
            self.clients().oracle.check_expired(&infos, age_ms + 1)?;
            self.check_values(id, &infos)?;
        }
        let status = self.world.replica(self.led()?).map(Replica::cleaning).unwrap_or_default();
        let spare = status.slack_bytes + SPARE_SEGMENTS * SEGMENT_BYTES;
        if status.used_bytes > status.live_bytes * 5 / 2 + spare {
            return Err(self.stuck("the log stays too large"));
        }
        Ok(())
    }

    /// Reads all records of all streams at a node, and returns the streams.
    fn read_all(&mut self, id: NodeId) -> Result<Vec<StreamInfo>, Violation> {
        let end = self.world.now().after(PATIENCE);
        loop {
            let why = match self.try_to_read_all(id)? {
                Ok(infos) => return Ok(infos),
                Err(why) => why,
            };
            if self.world.now() >= end {
                return Err(self.stuck(&format!("{id} cannot read its streams ({why})")));
            }
            self.load.come(self.world.now());
            self.pass(self.world.now().after(Duration::from_millis(500)))?;
        }
    }

    fn try_to_read_all(
        &mut self,
        id: NodeId,
    ) -> Result<Result<Vec<StreamInfo>, String>, Violation> {
        let oracle = &mut self.streams.as_mut().expect("the run has streams").oracle;
        let Some(replica) = self.world.replica(id) else { return Ok(Err("it is down".to_owned())) };
        let (moment, infos) = (Moment::of(replica), replica.streams(""));
        let Some(infos) = infos.ok().filter(|_| moment.catalog == moment.applied) else {
            return Ok(Err(format!("{moment:?}")));
        };
        let infos: Vec<StreamInfo> = infos.collect();
        for StreamInfo { name, id: stream_id, .. } in &infos {
            let (stream, stream_id, all) = (name.clone(), Some(*stream_id), usize::MAX);
            let query = Query {
                stream,
                stream_id,
                start: Start::First,
                limit: all,
                bytes_max: all,
                isolation: Isolation::Committed,
            };
            match replica.read_page(clients::reading_of(&query)) {
                Ok(page) => {
                    if moment.catalog <= oracle.index() {
                        oracle
                            .rare_reads(&query, [moment; 2], &page)
                            .for_each(|it| self.watch.count(it));
                    }
                    oracle.check(Seen::Read(id, query, [moment; 2], Ok(page)))?;
                }
                Err(error) => return Ok(Err(format!("{name}: {error}"))),
            }
        }
        for (group, info, _) in Extension::of(replica).map(|it| it.groups).unwrap_or_default() {
            match info.members.map(|stream| read_members(replica, stream)).transpose() {
                Ok(record) => {
                    oracle.check(Seen::Members(id, moment.catalog, group, record.flatten()))?;
                }
                Err(error) => return Ok(Err(format!("the members of {group}: {error}"))),
            }
        }
        Ok(replica.streams_problem().map_or(Ok(infos), Err))
    }

    /// Checks that `values.log` ends with exactly the records of `default`.
    fn check_values(&mut self, id: NodeId, infos: &[StreamInfo]) -> Found {
        let first = infos.iter().find(|info| info.name.is_default()).map_or(1, |it| it.first_seq);
        let file = self.world.disk(id).contents("values.log").unwrap_or_default();
        let oracle = &self.clients().oracle;
        let stream = oracle.latest().default_stream();
        let mut lines = Vec::new();
        for record in oracle.list(stream).between(first, stream.next) {
            lines.extend_from_slice(b"write ");
            escape_value(record.value.as_deref().unwrap_or_default(), &mut lines);
            lines.push(b'\n');
        }
        if lines_from(&file, first) == Some(&lines) {
            return Ok(());
        }
        let text =
            format!("values.log of {id} is not made of the records {first}..{}", stream.next);
        Err(Violation::new(Invariant::SameContent, text))
    }

    /// Repeats a request until it is acknowledged, or its refusal `is_final`. Returns whether it was
    /// acknowledged.
    fn ask_leader(
        &mut self,
        request: &Request,
        is_final: fn(&SubmitError) -> bool,
    ) -> Result<bool, Violation> {
        let end = self.world.now().after(PATIENCE);
        let (mut pending, mut last) = (None, None);
        while self.world.now() < end {
            if let (None, Some(at)) = (pending, leader(&self.world)) {
                pending = self.world.submit_all(at, vec![request.clone()]).pop();
            }
            self.pass(self.world.now().after(Duration::from_millis(25)))?;
            let Some(op) = pending.take_if(|op| self.world.answer(*op).is_some()) else { continue };
            last = self.world.answer(op).cloned();
            self.world.forget(op);
            match &last {
                Some(Answer::Submitted(done)) => {
                    let seen = Seen::Answer(Label::of(request), done.clone());
                    return self.clients().oracle.check(seen).map(|()| true);
                }
                Some(Answer::Refused { why, .. }) if is_final(why) => return Ok(false),
                Some(_) | None => {}
            }
        }
        Err(self.stuck(&format!("{:?} only gets {last:?}", request.label())))
    }

    /// Makes a request with one operation and a new key.
    fn new_request(&mut self, stream: &Name, action: Action) -> Request {
        let key: RequestId = self.clients().new_key();
        let operations = vec![Operation::new(stream.clone(), action)];
        let request = Request::with_label(key, operations);
        self.clients().oracle.expect(request.clone());
        request
    }

    /// Fills all disks, mostly with one stream, and deletes it. Appends must work again, though a node may
    /// be down meanwhile, and though the leader may crash.
    fn fill_and_delete(&mut self) -> Found {
        self.step("all disks fill up");
        let reserve = self.world.replica(self.led()?).map_or(0, |it| it.cleaning().slack_bytes);
        let free = self.world.config().wal().reserve_bytes + 6 * reserve;
        for id in self.world.node_ids() {
            self.world.disk(id).limit_free_bytes(free);
        }
        let mut random = Random::new(self.options.seed ^ 0x6669_6c6c);
        let is_whole = |id: &NodeId| !self.watch.is_quarantined(*id);
        let may_crash = self.options.world.nodes > 2 && self.world.node_ids().iter().all(is_whole);
        let led = self.led()?;
        let down = (may_crash && random.chance(40)).then_some(led);
        down.into_iter().for_each(|id| self.world.crash(id, CrashSurvival::All));
        let (filler, stays, stays_percent) = (name("filler"), name("stays"), random.below(40));
        let mut append = |life: &mut Self| {
            let records = vec![life.clients().requests.value(FILLER_BYTES).into()];
            let stream = if random.chance(stays_percent) { &stays } else { &filler };
            life.new_request(stream, Action::Append { records, expect_next: None })
        };
        let mut left = 2 * free / FILLER_BYTES + 200;
        loop {
            let request = append(self);
            if !self.ask_leader(&request, |why| *why == SubmitError::DiskFull)? {
                break;
            }
            left = left.checked_sub(1).ok_or_else(|| self.stuck("full disks refuse nothing"))?;
        }
        self.step("consumers go on committing");
        for _ in 0..COMMITS_MAX {
            let (consumer, note) = ("late".parse().expect("a name"), "n".repeat(250));
            let commit = self.new_request(
                &filler,
                Action::Position {
                    consumer,
                    next_seq: Some(1),
                    expect_seq: None,
                    note,
                    purged_seq: None,
                },
            );
            if !self.ask_leader(&commit, |why| *why == SubmitError::DiskFull)? {
                break;
            }
        }
        self.step("the stream that has filled them is deleted");
        let delete = self.new_request(&filler, Action::Delete);
        self.ask_leader(&delete, |_| false)?;
        let restarts = down.or(leader(&self.world).filter(|_| may_crash));
        if let Some(id) = restarts {
            self.pass(self.world.now().after(Duration::from_millis(self.options.seed % 400)))?;
            self.world.crash(id, CrashSurvival::All);
            self.world.start(id).map_err(|error| Violation::new(Invariant::NodeState, error))?;
        }
        for _ in 0..4 {
            let request = append(self);
            self.ask_leader(&request, |_| false)?;
        }
        self.agree()?;
        self.watch.count("appends again after a deletion");
        self.heal("the disks are larger");
        self.agree()
    }
}
