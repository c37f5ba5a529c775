//! Imports among all faults. Each replaces a stream that other clients write to, read, trim, compact and work through.
//!
//! ```text
//!  source ── fetch ──► the importer's filter ── a part ──► leader ──► oracle
//!     └─ its committed records must be those of the part      each read must return those of the parts
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_kafka::encode_page;
use tercet_raft::{Invariant, Random, Time, Violation};
use tercet_replica::{Request, SubmitError};
use tercet_streams::{
    Action, CaughtUp, ImportAction, ImportedPart, Name, Operation, Reading, Retention, Start,
    StreamRefusal, TrimTo, Undecoded,
};

use super::model::Stream;
use super::oracle::{Oracle, ensure};
use super::requests::{BUSY, Requests, TABLE, limits, name};
use crate::source::{Fetched, Source};
use crate::swarm::faults::leader;
use crate::swarm::run::Found;
use crate::swarm::watch::Watch;
use crate::world::{Answer, OpId, World};

/// The percentage of the runs with streams that have imports.
const RUNS_PERCENT: u64 = 35;
const TICK: Duration = Duration::from_millis(25);

/// The copy of one source.
#[derive(Debug)]
struct Job {
    /// The name of the source, which no other has.
    name: String,
    source: Source,
    /// The offsets that the source has by now.
    kept: std::ops::Range<u64>,
    /// The offset at which each importer takes the stream to end. It does not wait for answers.
    ends: Vec<u64>,
}

#[derive(Debug)]
pub(super) struct Imports {
    requests: Requests,
    jobs: BTreeMap<Name, Job>,
    /// The attempts without an answer, each with the index that was committed before it.
    attempts: BTreeMap<OpId, (Request, u64)>,
    serial: u64,
    pub(super) next_at: Time,
}

fn step(action: ImportAction) -> Action {
    Action::Import(action.into())
}

impl Imports {
    /// Returns the importers of a run, if it has any.
    pub(super) fn new(seed: u64, next_at: Time) -> Option<Self> {
        let mut random = Random::new(seed ^ 0x696d_706f);
        random.chance(RUNS_PERCENT).then_some(())?;
        let (jobs, attempts) = Default::default();
        Some(Self { requests: Requests::new(random), jobs, attempts, serial: 0, next_at })
    }

    /// Takes the answers, and lets the importers act.
    pub(super) fn act(
        &mut self,
        world: &mut World,
        oracle: &mut Oracle,
        watch: &mut Watch,
    ) -> Found {
        if world.now() < self.next_at {
            return Ok(());
        }
        self.next_at = world.now().after(TICK);
        self.listen(world, oracle, watch)?;
        let Some(to) = leader(world) else {
            return Ok(());
        };
        for topic in [BUSY[0], TABLE].map(name) {
            let found = oracle.latest().streams.get(&topic);
            let is_own = |job: &&mut Job| {
                found.and_then(|it| it.import.as_ref()).is_some_and(|it| *it.source == job.name)
            };
            let (random, id) = (&mut self.requests.random, found.and_then(|it| oracle.id_of(it)));
            let (actions, stream_id) = match (self.jobs.get_mut(&topic).filter(is_own), found) {
                // Now and then an importer has not noticed that the other one has finished.
                (Some(job), Some(stream)) if stream.is_importing() || random.chance(3) => {
                    (job.go_on(stream, random)?, id)
                }
                (job, _) if random.below(if job.is_some() { 200 } else { 20 }) == 0 => {
                    (self.begin(&topic, found.is_some()), None)
                }
                _ => (Vec::new(), None),
            };
            let is_begin =
                matches!(actions.first(), Some(Action::Delete | Action::Partition { .. }));
            if !actions.is_empty() && (is_begin || stream_id.is_some()) {
                let new = |action| Operation { stream_id, ..Operation::new(topic.clone(), action) };
                // Each attempt has a client name of its own, by which the oracle recognises it in the log.
                self.serial += 1;
                let client = format!("importer{}", self.serial).parse().expect("it is a name");
                let request =
                    Request { client, ..Request::of(Vec::from_iter(actions.into_iter().map(new))) };
                oracle.expect(request.clone());
                let before = oracle.committed(world);
                self.attempts
                    .insert(world.submit_all(to, vec![request.clone()])[0], (request, before));
            }
            if self.requests.random.chance(10) {
                self.check_fetch(&topic, world, watch)?;
            }
        }
        Ok(())
    }

    /// Returns the request that replaces a stream by the copy of a new source.
    fn begin(&mut self, topic: &Name, exists: bool) -> Vec<Action> {
        let is_table = topic.as_str() == TABLE;
        let settings = is_table.then(|| Action::Settings(self.requests.compaction()));
        let (random, name) = (&mut self.requests.random, format!("source{}", self.serial));
        let (count, value_bytes) = (random.below(200), 1 + random.below(1_500));
        let (source, limits) = (Source::draw(random, count, value_bytes), limits(random));
        let create = Some(Retention { records: limits.records.filter(|_| !is_table), ..limits });
        let ends = if random.chance(50) { vec![0] } else { vec![0; 2] };
        self.jobs.insert(topic.clone(), Job { name: name.clone(), source, kept: 0..0, ends });
        let (create, begin) = (Action::Partition { count: 1, create }, ImportAction::Begin(name));
        let all = [exists.then_some(Action::Delete), Some(create), settings, Some(step(begin))];
        all.into_iter().flatten().collect()
    }

    fn listen(&mut self, world: &mut World, oracle: &mut Oracle, watch: &mut Watch) -> Found {
        let answered = self.attempts.extract_if(.., |op, _| world.answer(*op).is_some());
        for (op, (request, before)) in Vec::from_iter(answered) {
            let answer = world.answer(op).cloned().expect("it was answered");
            world.forget(op);
            oracle.check_attempt((op, &request, before), &answer, world)?;
            let first = &request.operations()[0];
            match (&answer, first.import()) {
                (Answer::Submitted(_), Some(ImportAction::Finish(_))) => {
                    watch.count("an import finished");
                }
                (Answer::Submitted(_), None) if matches!(first.action, Action::Trim(_)) => {
                    watch.count("a trim of a source followed");
                }
                (Answer::Refused { why: SubmitError::Stream(error), .. }, _)
                    if matches!(error.why, StreamRefusal::Conflict { .. }) =>
                {
                    watch.count("a part of an import refused as repeated or early");
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that a consumer of Kafka, which gets some batches as they are stored, finds what other readers do.
    fn check_fetch(&mut self, topic: &Name, world: &World, watch: &mut Watch) -> Found {
        let (random, ids) = (&mut self.requests.random, world.node_ids());
        let id = ids[usize::try_from(random.below(ids.len() as u64)).expect("few")];
        let Some(replica) = world.replica(id) else { return Ok(()) };
        let Ok(info) = replica.stream(topic) else { return Ok(()) };
        let seq = info.first_seq + random.below(1 + info.next_seq - info.first_seq);
        let reading = |limit| Reading::of(topic.clone(), None, Start::Seq(seq), limit, usize::MAX);
        let undecoded = if random.chance(50) { Undecoded::Sent } else { Undecoded::Uncompressed };
        let pages = [reading(1 << random.below(8)).leaving(undecoded), reading(usize::MAX)];
        let [Ok(page), Ok(mut right)] = pages.map(|it| replica.read_page(it)) else {
            return Ok(());
        };
        let mut bytes = Vec::new();
        encode_page(&mut bytes, &page.records, &page.batches, page.has_append_time);
        let answer = Fetched { bytes: bytes.into(), stable_offset: u64::MAX, aborted: Vec::new() };
        let (_, records) = answer.import(seq - 1);
        right.records.retain(|record| record.seq < page.resume_seq);
        if info.import.is_some_and(|it| page.batches.iter().any(|b| b.seqs().end < it.gap_seq)) {
            watch.count("an imported batch fetched as it is stored");
        }
        ensure(records == right.records, Invariant::SameContent, || {
            format!("a fetch of {topic} at {id} from {seq} has {records:?}, and not {right:?}")
        })
    }
}

impl Job {
    /// Lets the source move on, and returns the next request of one importer.
    fn go_on(&mut self, stream: &Stream, random: &mut Random) -> Result<Vec<Action>, Violation> {
        let Self { name, source, kept, ends } = self;
        kept.end = source.end.min(kept.end + random.below(20));
        if random.chance(3) {
            kept.start = kept.end.min(kept.start + random.below(60));
        }
        let at = usize::try_from(random.below(ends.len() as u64)).expect("few");
        if random.chance(50) {
            ends[at] = stream.next - 1;
        }
        let (offset, from) = (ends[at], ends[at].max(kept.start));
        let bytes_max = usize::try_from(random.below(12_000)).expect("small");
        let (part, records) = source.fetch(from, kept.end, bytes_max).import(from);
        let right = source.records_in(from..part.next_seq - 1);
        ensure(records == right, Invariant::SameContent, || {
            format!("a fetch from {from} yields {records:?}, and not {right:?}")
        })?;
        let caught_up = (part.next_seq > kept.end)
            .then_some(CaughtUp { time_ms: kept.end, tombstone_ms: offset });
        let part = ImportedPart { first_seq: offset + 1, caught_up, ..part };
        Ok(match random.below(20) {
            0 => vec![step(ImportAction::Begin(name.clone()))],
            1..4 if offset == source.end => vec![step(ImportAction::Finish(vec![offset + 1]))],
            _ => {
                ends[at] = part.next_seq - 1;
                let is_due = (stream.first.0..=offset).contains(&kept.start);
                let trim = is_due.then_some(Action::Trim(TrimTo::Before(kept.start + 1)));
                trim.into_iter().chain([step(ImportAction::Append(part))]).collect()
            }
        })
    }
}
