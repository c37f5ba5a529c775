//! Checks each step of each job. After every entry it lists all pending jobs one by one, and asks of each difference
//! whether the entry's request is a reason for it. It knows no runs, windows or claims.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::rc::Rc;
use std::time::Duration;

use tercet_raft::{Invariant, Violation};
use tercet_replica::Replay;
use tercet_streams::format::Receipt;
use tercet_streams::{
    Acquired, Action, Catalog, ConsumerName, Holder, JobState, LEASE_GRACE, LetterPlace, Name,
    Operation, QueueAction, QueueSettings, Verdict,
};
use tercet_wal::Entry;

use super::ledger::{Fact, Ledger};
use super::tenants::check_privacy;
use crate::swarm::run::Found;
use crate::swarm::streams::model::{OpenJobs, State};
use crate::swarm::streams::oracle::ensure;
use crate::swarm::watch::Watch;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Job {
    New,
    Pending(u16, JobState),
    Done,
}

/// A queue in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Partition {
    pub(super) stream: Name,
    pub(super) settings: QueueSettings,
    /// The first record that the stream holds, and the next one.
    pub(super) seqs: Range<u64>,
    pub(super) cursor: u64,
    pub(super) pending: BTreeMap<u64, (u16, JobState)>,
    /// The pending jobs that are read from their dead letters.
    pub(super) letters: BTreeMap<u64, LetterPlace>,
}

/// All partitions, by their queues and the ids of their streams.
pub(super) type Partitions = BTreeMap<(ConsumerName, u64), Partition>;

impl Partition {
    fn job(&self, seq: u64) -> Job {
        match self.pending.get(&seq) {
            Some(&(deliveries, state)) => Job::Pending(deliveries, state),
            None if seq < self.cursor => Job::Done,
            None => Job::New,
        }
    }

    fn open_jobs(&self) -> OpenJobs {
        OpenJobs { pending: self.pending.keys().copied().collect(), cursor: self.cursor }
    }

    fn is_trimmed(&self, seq: u64) -> bool {
        seq < self.seqs.start && !self.letters.contains_key(&seq)
    }

    /// Returns a job that is to be delivered again from a log time on.
    fn waiting(&self, seq: u64, deliveries: u16, due_ms: u64) -> Job {
        if self.is_trimmed(seq) {
            return Job::Done;
        }
        Job::Pending(deliveries, JobState::Waiting(due_ms))
    }

    /// Returns a job after an attempt has failed.
    fn failed(&self, seq: u64, deliveries: u16, log_ms: u64, delay: Duration) -> Job {
        if deliveries >= self.settings.deliveries_max {
            return Job::Pending(deliveries, JobState::Exhausted(log_ms));
        }
        self.waiting(seq, deliveries, if delay.is_zero() { 0 } else { after(log_ms, delay) })
    }
}

fn after(log_ms: u64, time: Duration) -> u64 {
    log_ms + u64::try_from(time.as_millis()).expect("it is short")
}

pub(super) fn partitions_in(catalog: &Catalog) -> Partitions {
    let of_queues = catalog.queues_from(Bound::Unbounded).flat_map(|queue| {
        queue.streams().into_iter().map(move |stream| {
            let own = queue.partition(stream.id);
            let jobs = own.runs().iter();
            let pending =
                jobs.flat_map(|run| run.seqs.clone().map(|seq| (seq, (run.deliveries, run.state))));
            let letters = own.runs().iter().filter_map(|run| Some((run.seqs.start, run.letter?)));
            let partition = Partition {
                stream: stream.name,
                settings: queue.settings(),
                seqs: stream.first_seq..stream.next_seq,
                cursor: if queue.has_cursor(stream.id) { own.cursor() } else { stream.first_seq },
                pending: pending.collect(),
                letters: letters.collect(),
            };
            ((queue.name.clone(), stream.id), partition)
        })
    });
    of_queues.collect()
}

#[derive(Default, Debug)]
pub(in crate::swarm::streams) struct History {
    replay: Replay,
    pub(super) partitions: Partitions,
    ledger: Ledger,
    /// The last term, and the log time of its first entry.
    term: (u64, u64),
}

/// One entry, as it concerns one partition.
struct Step<'a> {
    before: &'a Partition,
    /// The step of the queue in the entry's request; `None` in an entry of the leader's own.
    action: Option<&'a QueueAction>,
    acquired: Option<&'a Acquired>,
    term: u64,
    log_ms: u64,
    ends_leases: bool,
}

impl Step<'_> {
    /// Returns what the request makes of a job, if it names that job. It is an error if it must be refused.
    fn wanted(&self, seq: u64) -> Result<Option<Job>, &'static str> {
        let (job, log_ms, settings) = (self.before.job(seq), self.log_ms, &self.before.settings);
        let held_by = |holder: Holder| match job {
            Job::Pending(deliveries, state) if state.holder() == Some(holder) => Some(deliveries),
            Job::New | Job::Pending(..) | Job::Done => None,
        };
        Ok(Some(match self.action {
            Some(QueueAction::Acquire(request)) => {
                let Acquired { jobs, lease, .. } = self.acquired.expect("it has results");
                let Some(&(_, count)) = jobs.iter().find(|(seqs, _)| seqs.contains(&seq)) else {
                    return Ok(None);
                };
                let right = match job {
                    _ if let Some(own) =
                        held_by(request.holder).filter(|_| request.holder.is_lease()) =>
                    {
                        own
                    }
                    Job::New => 1,
                    Job::Pending(deliveries, JobState::Waiting(due_ms)) if due_ms <= log_ms => {
                        let is_alone = jobs.len() == 1 && jobs[0].0 == (seq..seq + 1);
                        if deliveries > 0 && deliveries + 2 >= settings.deliveries_max && !is_alone
                        {
                            return Err("one of its last attempts is not made alone");
                        }
                        deliveries + 1
                    }
                    Job::Pending(..) => return Err("it is acquired while it is not available"),
                    Job::Done => return Err("it is acquired after it was done"),
                };
                (count == right).then_some(()).ok_or("its delivery count is wrong")?;
                Job::Pending(count, JobState::Held(request.holder, after(log_ms, *lease)))
            }
            Some(QueueAction::Acknowledge(holder, verdicts)) => {
                let Some((_, verdict)) = verdicts.iter().find(|(seqs, _)| seqs.contains(&seq))
                else {
                    return Ok(None);
                };
                let deliveries = held_by(*holder).ok_or("it is acknowledged without its lease")?;
                match *verdict {
                    Verdict::Accept => Job::Done,
                    Verdict::Reject => Job::Pending(deliveries, JobState::Rejected(log_ms)),
                    Verdict::Release(delay) => self.before.failed(
                        seq,
                        deliveries,
                        log_ms,
                        delay.unwrap_or(settings.retry_delay),
                    ),
                    Verdict::Renew(lease) => {
                        let deadline_ms = after(log_ms, lease.unwrap_or(settings.lease));
                        Job::Pending(deliveries, JobState::Held(*holder, deadline_ms))
                    }
                }
            }
            Some(QueueAction::ReleaseAll(holder)) if let Some(deliveries) = held_by(*holder) => {
                self.before.failed(seq, deliveries, log_ms, Duration::ZERO)
            }
            Some(QueueAction::GiveUp(seqs)) if seqs.contains(&seq) => {
                let is_dead = matches!(job, Job::Pending(_, state) if state.dead_since().is_some());
                is_dead.then_some(Job::Done).ok_or("it gets a dead letter while it is not dead")?
            }
            Some(QueueAction::Revive(seqs)) if seqs.contains(&seq) && job == Job::Done => {
                Job::Pending(0, JobState::Waiting(0))
            }
            Some(QueueAction::ReviveFrom(named, _)) if *named == seq && job == Job::Done => {
                Job::Pending(0, JobState::Waiting(0))
            }
            Some(_) | None => return Ok(None),
        }))
    }

    /// Returns what a job's checked step means for the counts. `is_deleted` says that a trim or a deletion has taken its
    /// record.
    fn fact(&self, seq: u64, now: Job, is_deleted: bool) -> Option<Fact> {
        let before = self.before.job(seq);
        let is_accepted = |(seqs, verdict): &(Range<u64>, Verdict)| {
            seqs.contains(&seq) && *verdict == Verdict::Accept
        };
        match (self.action, before, now) {
            _ if before == now => None,
            (Some(QueueAction::Acknowledge(_, verdicts)), ..)
                if verdicts.iter().any(is_accepted) =>
            {
                Some(Fact::Accepted)
            }
            (Some(QueueAction::GiveUp(_)), ..) => Some(Fact::GivenUp),
            (.., Job::Done) if is_deleted => Some(Fact::Lost),
            (.., Job::Done) => Some(Fact::Removed),
            (_, Job::Done, _) => Some(Fact::Revived),
            (_, Job::Pending(1.., JobState::Waiting(_)), Job::Pending(_, JobState::Held(..))) => {
                Some(Fact::Redelivered)
            }
            (
                _,
                Job::Pending(_, JobState::Held(holder, _)),
                Job::Pending(_, JobState::Waiting(_)),
            ) => match self.action {
                Some(_) => Some(Fact::Released),
                None if holder.is_stale_in(self.term) => None,
                None => Some(Fact::Abandoned),
            },
            _ => None,
        }
    }

    /// Checks a job, and returns a name for its step if that is rare. `is_gone` says that it has no record.
    fn check(
        &self,
        seq: u64,
        now: Job,
        is_gone: bool,
    ) -> Result<Option<&'static str>, &'static str> {
        let before = self.before.job(seq);
        if let Some(wanted) = self.wanted(seq)? {
            (wanted == now).then_some(()).ok_or("it is not what the request asks for")?;
            return Ok(match (self.action, before, now) {
                (Some(QueueAction::Acquire(_)), Job::Pending(_, JobState::Held(..)), _) => {
                    Some("an acquisition repeated")
                }
                (Some(QueueAction::Acquire(_)), Job::Pending(..), _) => {
                    Some("a job delivered again")
                }
                (Some(QueueAction::GiveUp(_)), ..) => Some("a dead letter"),
                (Some(QueueAction::ReviveFrom(..)), ..) => Some("a job revived from its letter"),
                (_, Job::Done, _) => Some("a job revived"),
                (.., Job::Done) if is_gone => Some("a held job ended after its record was gone"),
                _ => None,
            });
        }
        let is_own_lease =
            |holder| matches!(self.action, Some(QueueAction::Acquire(it)) if it.holder == holder);
        let is_guess = matches!(self.action, Some(QueueAction::Acquire(it)) if it.limit > 0);
        Ok(Some(match (before, now) {
            (_, Job::Pending(_, JobState::Held(holder, _)))
                if is_guess && holder.is_lease() && is_own_lease(holder) =>
            {
                return Err("a repeated acquisition leaves it out");
            }
            _ if before == now => return Ok(None),
            (Job::New, Job::Done) if is_gone => "a cursor passed a hole",
            (Job::Pending(_, JobState::Waiting(_)), Job::Done) if is_gone => {
                "a waiting job removed"
            }
            (Job::Pending(_, JobState::Held(holder, _)), Job::Done)
                if is_gone && is_own_lease(holder) =>
            {
                return Ok(None);
            }
            (Job::Pending(deliveries, JobState::Held(holder, deadline_ms)), _)
                if self.action.is_none() =>
            {
                let has_run_out =
                    deadline_ms <= self.log_ms && (self.ends_leases || !holder.is_lease());
                match holder.is_stale_in(self.term) {
                    true if now == self.before.waiting(seq, deliveries, 0) => {
                        "a member's job released by the next leader"
                    }
                    false
                        if has_run_out
                            && now
                                == self.before.failed(
                                    seq,
                                    deliveries,
                                    self.log_ms,
                                    Duration::ZERO,
                                ) =>
                    {
                        "a lease ran out"
                    }
                    true | false => return Err("its lease is ended wrongly"),
                }
            }
            (_, Job::Done) => return Err("it is done without a reason"),
            _ => return Err("it changes without a reason"),
        }))
    }
}

impl History {
    /// Checks the next entry. `operations` are those of its request, and `state` the model after it.
    pub(in crate::swarm::streams) fn take(
        &mut self,
        entry: &Entry,
        operations: &[Operation],
        state: &mut Rc<State>,
        watch: &mut Watch,
    ) -> Found {
        let (term, index, log_ms) = (entry.header.term, entry.header.index, entry.header.time_ms);
        self.term = if self.term.0 == term { self.term } else { (term, log_ms) };
        self.replay.take(entry);
        let Some(catalog) = self.replay.catalog() else { return Ok(()) };
        check_privacy(catalog, watch)?;
        let old = std::mem::replace(&mut self.partitions, partitions_in(catalog));
        let results = Receipt::of(entry).map_or_else(Vec::new, |it| it.results().collect());
        let acquired = Acquired::from_results(&results);
        self.ledger.begin(entry, catalog, state.has_purged_offsets);
        for (key @ (queue, id), now) in &self.partitions {
            let Some(before) = old.get(key) else { continue };
            check_trim(before, now, operations, watch).map_err(|seq| {
                let facts = format!("entry {index} deletes the unfinished job {seq} of {key:?}");
                Violation::new(Invariant::Durability, facts)
            })?;
            let actions = Vec::from_iter(operations.iter().filter_map(|operation| {
                let Action::Queue(name, action) = &operation.action else { return None };
                (name == queue && operation.stream_id.is_none_or(|own| own == *id))
                    .then_some(&**action)
            }));
            let action = actions.first().copied();
            check_records_remain(now).map_err(|seq| {
                let facts = format!("after entry {index}, job {seq} of {key:?} has no record");
                Violation::new(Invariant::ExactlyOnce, facts)
            })?;
            let is_same = before.cursor == now.cursor && before.pending == now.pending;
            if matches!(action, Some(QueueAction::Reset(_))) || is_same && action.is_none() {
                continue;
            }
            ensure(before.cursor <= now.cursor, Invariant::Monotonicity, || {
                format!("entry {index} moves a cursor back: {before:?} to {now:?}")
            })?;
            // Log time is rounded, and a new leader may sweep before its first entry.
            let ends_leases = log_ms + 1_000 >= after(self.term.1, LEASE_GRACE);
            let first_seq = catalog.ends(*id).expect("it was listed").first_seq();
            let stream =
                state.streams[&now.stream].clone().seen_with(now.settings.isolation, first_seq);
            let mut seqs =
                BTreeSet::from_iter(before.pending.keys().chain(now.pending.keys()).copied());
            seqs.extend(
                (before.cursor..now.cursor).chain(actions.iter().copied().flat_map(named_in)),
            );
            for seq in seqs {
                let own = actions.iter().copied().find(|action| names(action, seq));
                let action = own.or(action);
                let step =
                    Step { before, action, acquired: acquired.as_ref(), term, log_ms, ends_leases };
                let is_hole = seq < stream.next && !stream.holds(seq);
                let is_deleted = match before.letters.get(&seq) {
                    Some(letter) => !has_letter(catalog, *letter),
                    None => seq < first_seq,
                };
                let is_gone = is_deleted || is_hole && !before.letters.contains_key(&seq);
                let rare = step.check(seq, now.job(seq), is_gone).map_err(|why| {
                    let (before, now) = (before.job(seq), now.job(seq));
                    let facts = format!("entry {index}, job {seq} of {key:?}: {why}: {before:?} to {now:?} by {action:?}");
                    Violation::new(Invariant::ExactlyOnce, facts)
                })?;
                rare.into_iter().for_each(|name| watch.count(name));
                if let Some(fact) = step.fact(seq, now.job(seq), is_deleted) {
                    self.ledger.note(key, seq, fact);
                }
                if seq >= before.cursor && seq < stream.gap_seq() && stream.is_aborted(seq) {
                    watch.count("a cursor passed a gap");
                }
            }
        }
        self.ledger.note_deletions(catalog, &old, operations);
        self.ledger.note_letters(catalog, operations, state, watch)?;
        self.ledger.check(catalog, &self.partitions, watch)?;
        self.tell_model(catalog, state);
        Ok(())
    }

    /// Gives each stream of the model the jobs that are open in it, or the letters from which jobs are read. No stream
    /// has both, or two queues.
    fn tell_model(&self, catalog: &Catalog, state: &mut Rc<State>) {
        let jobs_in = |name: &Name| {
            if let Some(own) = self.partitions.values().find(|own| own.stream == *name) {
                return Some(own.open_jobs());
            }
            let letters = self.partitions.values().flat_map(|own| own.letters.values());
            let letters = letters.filter(|letter| catalog.name_of(letter.stream_id) == Some(name));
            let pending = BTreeSet::from_iter(letters.map(|letter| letter.seq));
            (!pending.is_empty()).then_some(OpenJobs { pending, cursor: u64::MAX })
        };
        for name in Vec::from_iter(state.streams.keys().cloned()) {
            let jobs = jobs_in(&name);
            if state.streams[&name].jobs.as_deref() != jobs.as_ref() {
                let stream = Rc::make_mut(state).streams.get_mut(&name).expect("it was listed");
                stream.jobs = jobs.map(Rc::new);
            }
        }
    }
}

/// Checks that an entry deletes no unfinished job, unless its request accepts that. The error is such a job.
fn check_trim(
    before: &Partition,
    now: &Partition,
    operations: &[Operation],
    watch: &mut Watch,
) -> Result<(), u64> {
    if now.seqs.start == before.seqs.start {
        return Ok(());
    }
    let job = before.open_jobs().first_from(before.seqs.start);
    let accepts_loss = |it: &Operation| {
        it.stream == now.stream && it.accepts_loss && matches!(it.action, Action::Trim(_))
    };
    if job < now.seqs.start && !operations.iter().any(accepts_loss) {
        return Err(job);
    }
    if job == now.seqs.start && job < before.seqs.end && operations.is_empty() {
        watch.count("retention stopped at an unfinished job");
    }
    Ok(())
}

/// Checks that no new or waiting job is trimmed. The error is such a job.
fn check_records_remain(partition: &Partition) -> Result<(), u64> {
    let pending = partition.pending.iter();
    let waiting = pending.filter(|(_, (_, state))| matches!(state, JobState::Waiting(_)));
    let mut unheld = waiting.map(|(seq, _)| *seq).chain([partition.cursor]);
    unheld.find(|seq| partition.is_trimmed(*seq)).map_or(Ok(()), Err)
}

pub(super) fn has_letter(catalog: &Catalog, letter: LetterPlace) -> bool {
    catalog.ends(letter.stream_id).is_some_and(|ends| ends.first_seq() <= letter.seq)
}

/// Returns whether a step of a retry is for this job.
fn names(action: &QueueAction, seq: u64) -> bool {
    matches!(action, QueueAction::Revive(_) | QueueAction::ReviveFrom(..))
        && named_in(action).contains(&seq)
}

/// Returns the jobs that a step names.
fn named_in(action: &QueueAction) -> Vec<u64> {
    if let QueueAction::ReviveFrom(seq, _) = action {
        return vec![*seq];
    }
    if let QueueAction::Acknowledge(_, verdicts) = action {
        return verdicts.iter().flat_map(|(seqs, _)| seqs.clone()).collect();
    }
    if let QueueAction::GiveUp(seqs) | QueueAction::Revive(seqs) = action {
        seqs.clone()
    } else {
        Vec::new()
    }
}
