//! Tests of a leader's decisions on the queue `q` of the stream `a`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use tercet_wal::{Head, MemDisk, StoredHardState, Wal, WalBatch, WalOptions};

use super::groups::{commit, position, require_idle};
use super::*;
use crate::QueueAction::{Acknowledge, Begin, GiveUp, ReleaseAll, Reset, Revive};
use crate::QueueRefusal::{Exists, Full, IsGroup, IsQueue, NotFound, NotHeld, Outdated};
use crate::Verdict::{Accept, Reject, Release, Renew};
use crate::format::Receipt;
use crate::leader::draft::Draft;
use crate::leader::sweep::Sweep;

pub(super) const X: Holder = Holder::of_lease(2);
pub(super) const Y: Holder = Holder::of_lease(4);
const SECOND: Duration = Duration::from_secs(1);

pub(super) fn step(stream: &str, action: QueueAction) -> Operation {
    on(stream, Action::Queue("q".parse().unwrap(), action.into()))
}

pub(super) fn create(settings: &[(&str, &str)]) -> QueueAction {
    let settings = settings.iter().map(|(name, value)| ((*name).into(), Some((*value).into())));
    QueueAction::Create(settings.collect(), Vec::new())
}

/// Returns an acquisition whose read has found all numbers of the window but the holes.
pub(super) fn acquire(
    holder: Holder,
    limit: u32,
    window: Range<u64>,
    holes: &[u64],
) -> QueueAction {
    let present = window.clone().filter(|seq| !holes.contains(seq)).map(|seq| seq..seq + 1);
    QueueAction::Acquire(Acquisition {
        holder,
        limit,
        lease: None,
        present: present.collect(),
        window,
    })
}

pub(super) fn take(holder: Holder, limit: u32) -> QueueAction {
    acquire(holder, limit, 1..7, &[])
}

pub(super) fn ack(holder: Holder, seqs: Range<u64>, verdict: Verdict) -> QueueAction {
    Acknowledge(holder, vec![(seqs, verdict)])
}

impl Pair {
    /// Returns a pair with the queue, and six records in its stream, whose id is 1.
    pub(super) fn with_queue(settings: &[(&str, &str)]) -> Self {
        let mut pair = Self::extended();
        pair.decide(&[step("default", create(settings)), on("a", append(6, 1))]).unwrap();
        pair
    }

    pub(super) fn queue(&self) -> QueueInfo<'_> {
        self.follower.queue("q").unwrap()
    }

    /// Shows each run with its holder or state and its delivery count, and then the cursor.
    pub(super) fn jobs(&self) -> String {
        self.check();
        let (partition, mut text) = (self.queue().partition(1), String::new());
        for JobRun { seqs, deliveries, state, .. } in partition.runs() {
            let state = match *state {
                JobState::Held(X, _) => "X",
                JobState::Held(Y, _) => "Y",
                JobState::Held(..) => "member",
                JobState::Waiting(_) => "waiting",
                JobState::Rejected(_) => "rejected",
                JobState::Exhausted(_) => "exhausted",
            };
            write!(text, "{seqs:?} {state} {deliveries}, ").unwrap();
        }
        format!("{text}{}", partition.cursor())
    }

    /// Makes steps. Each leaves these jobs, or is refused and changes nothing.
    #[track_caller]
    pub(super) fn play(&mut self, steps: &[(QueueAction, Result<&str, QueueRefusal>)]) {
        for (action, wanted) in steps {
            let before = self.tip.catalog.clone();
            let found = self.decide(&[step("a", action.clone())]).map(|_| self.jobs());
            assert_eq!(found, wanted.clone().map(String::from).map_err(Into::into), "{action:?}");
            assert!(found.is_ok() || before == self.tip.catalog, "{action:?}");
        }
    }

    /// Lets time pass, sweeps, and shows the jobs.
    pub(super) fn jobs_after(&mut self, ms: u64) -> String {
        self.log_ms += ms;
        self.sweep(None);
        self.jobs()
    }

    /// Acquires all that it can in a new stream of 10,000 records, and returns how many jobs that are.
    fn fill(&mut self, stream: &str, holder: Holder) -> u64 {
        self.run(stream, append(10_000, 0)).unwrap();
        let _ = self.decide(&[step(stream, acquire(holder, 10_000, 1..10_001, &[]))]);
        self.queue().partition(self.follower.id_of(stream).unwrap()).pending()
    }
}

#[test]
fn only_its_holder_acknowledges_a_job() {
    let mut pair = Pair::with_queue(&[]);
    pair.play(&[
        (take(X, 3), Ok("1..4 X 1, 4")),
        // The answer was lost.
        (take(X, 6), Ok("1..4 X 1, 4")),
        (take(Y, 2), Ok("1..4 X 1, 4..6 Y 1, 6")),
        (ack(Y, 3..5, Accept), Err(NotHeld(3))),
        (ack(X, 1..5, Renew(None)), Err(NotHeld(4))),
        (ack(Y, 5..7, Reject), Err(NotHeld(6))),
        (ack(X, 2..3, Accept), Ok("1..2 X 1, 3..4 X 1, 4..6 Y 1, 6")),
        (ack(X, 2..3, Accept), Err(NotHeld(2))),
        (ack(X, 1..2, Reject), Ok("1..2 rejected 1, 3..4 X 1, 4..6 Y 1, 6")),
        (ReleaseAll(X), Ok("1..2 rejected 1, 3..4 waiting 1, 4..6 Y 1, 6")),
        (ack(X, 3..4, Accept), Err(NotHeld(3))),
        (ack(Y, 4..6, Accept), Ok("1..2 rejected 1, 3..4 waiting 1, 6")),
        (take(Y, 6), Ok("1..2 rejected 1, 3..4 Y 2, 6..7 Y 1, 7")),
        (take(X, 6), Err(Outdated)),
        (acquire(X, 6, 7..8, &[]), Err(Outdated)),
    ]);
    let twice = pair.decide(&[step("a", Acknowledge(Y, vec![(3..4, Accept), (3..4, Reject)]))]);
    assert!(matches!(twice, Err(StreamRefusal::Invalid(_))));
    assert_eq!(
        pair.queue().totals(),
        QueueTotals { accepted: 3, redelivered: 1, ..Default::default() }
    );
}

#[test]
fn a_repeated_acquisition_needs_a_window_for_its_jobs() {
    Pair::with_queue(&[]).play(&[
        (take(X, 0), Err(Outdated)),
        (take(X, 4), Ok("1..5 X 1, 5")),
        // A node that has not applied this yet guesses the window.
        (acquire(X, 4, 1..3, &[]), Err(Outdated)),
        (acquire(X, 4, 3..7, &[]), Err(Outdated)),
        (acquire(X, 4, 1..5, &[]), Ok("1..5 X 1, 5")),
        // No better window would follow one that was read for them.
        (acquire(X, 0, 1..3, &[]), Ok("1..5 X 1, 5")),
    ]);
}

#[test]
fn leases_and_delays_end_in_log_time() {
    let mut pair = Pair::with_queue(&[(QueueSettings::RETRY_DELAY, "5000")]);
    pair.play(&[
        (take(X, 4), Ok("1..5 X 1, 5")),
        (ack(X, 1..2, Release(None)), Ok("1..2 waiting 1, 2..5 X 1, 5")),
        (ack(X, 2..3, Release(Some(SECOND))), Ok("1..2 waiting 1, 2..3 waiting 1, 3..5 X 1, 5")),
        (acquire(Y, 4, 1..5, &[]), Err(Outdated)),
    ]);
    pair.log_ms += 1000;
    pair.play(&[
        (acquire(Y, 4, 1..5, &[]), Ok("1..2 waiting 1, 2..3 Y 2, 3..5 X 1, 5")),
        (ack(Y, 2..3, Accept), Ok("1..2 waiting 1, 3..5 X 1, 5")),
        (ack(X, 4..5, Renew(None)), Ok("1..2 waiting 1, 3..4 X 1, 4..5 X 1, 5")),
    ]);
    assert_eq!(pair.jobs_after(28_999), "1..2 waiting 1, 3..4 X 1, 4..5 X 1, 5");
    assert_eq!(pair.jobs_after(1), "1..2 waiting 1, 3..4 waiting 1, 4..5 X 1, 5");
    // A lease counts until an entry ends it.
    pair.log_ms += 1000;
    pair.play(&[
        (ack(X, 3..4, Accept), Err(NotHeld(3))),
        (ack(X, 4..5, Accept), Ok("1..2 waiting 1, 3..4 waiting 1, 5")),
    ]);
}

#[test]
fn a_member_of_an_earlier_term_loses_its_jobs_without_a_dead_letter() {
    let mut pair = Pair::with_queue(&[(QueueSettings::DELIVERIES, "1")]);
    for term in [0, 1] {
        pair.decide(&[step("a", take(Holder::of_member(0, term), 1))]).unwrap();
    }
    assert_eq!(pair.jobs_after(0), "1..2 waiting 1, 2..3 member 1, 3");
    assert_eq!(pair.jobs_after(30_000), "1..2 waiting 1, 2..3 exhausted 1, 3");
}

#[test]
fn results_are_appended_only_with_their_acceptance() {
    let mut pair = Pair::with_queue(&[]);
    pair.play(&[(take(X, 1), Ok("1..2 X 1, 2"))]);
    let mut finish = |holder, expect_next| {
        let result = Action::Append { records: vec![NewRecord::default()], expect_next };
        let is_done = pair.decide(&[on("a", result), step("a", ack(holder, 1..2, Accept))]).is_ok();
        (is_done, pair.jobs(), pair.tip.catalog.extent(1).next_seq)
    };
    assert_eq!(finish(Y, None), (false, "1..2 X 1, 2".into(), 7));
    assert_eq!(finish(X, Some(1)), (false, "1..2 X 1, 2".into(), 7));
    assert_eq!(finish(X, None), (true, "2".into(), 8));
    assert_eq!(finish(X, None), (false, "2".into(), 8));
}

#[test]
fn no_cursor_passes_the_records_of_its_own_entry() {
    let mut pair = Pair::with_queue(&[]);
    for action in [acquire(X, 7, 1..8, &[]), Reset(vec![(1, Some(8))]), Begin(vec![(1, 8)])] {
        let refused = pair.decide(&[on("a", append(1, 0)), step("a", action)]);
        assert!(matches!(refused, Err(StreamRefusal::Invalid(_))));
    }
}

#[test]
fn a_poison_job_fails_alone_and_is_given_up_once() {
    let mut pair =
        Pair::with_queue(&[(QueueSettings::DELIVERIES, "3"), (QueueSettings::PENDING, "2")]);
    pair.play(&[
        (take(X, 6), Ok("1..3 X 1, 3")),
        (ReleaseAll(X), Ok("1..3 waiting 1, 3")),
        (take(X, 6), Ok("1..2 X 2, 2..3 waiting 1, 3")),
        (ReleaseAll(X), Ok("1..2 waiting 2, 2..3 waiting 1, 3")),
        (take(X, 6), Ok("1..2 X 3, 2..3 waiting 1, 3")),
        (GiveUp(vec![1]), Err(Outdated)),
        (ReleaseAll(X), Ok("1..2 exhausted 3, 2..3 waiting 1, 3")),
        (take(X, 6), Ok("1..2 exhausted 3, 2..3 X 2, 3")),
        (GiveUp(vec![1]), Ok("2..3 X 2, 3")),
        (GiveUp(vec![1]), Err(Outdated)),
        (take(Y, 6), Ok("2..3 X 2, 3..4 Y 1, 4")),
        (Revive(vec![1]), Err(Full)),
        (ack(Y, 3..4, Accept), Ok("2..3 X 2, 4")),
        (Revive(vec![1, 2, 4]), Ok("1..2 waiting 0, 2..3 X 2, 4")),
        (take(Y, 6), Ok("1..2 Y 1, 2..3 X 2, 4")),
    ]);
    assert_eq!(
        pair.queue().obstacle(0, false),
        Some(QueueObstacle::Partition("a".parse().unwrap()))
    );
}

#[test]
fn holes_are_passed_and_trimmed_jobs_are_counted() {
    let mut pair = Pair::with_queue(&[]);
    pair.play(&[
        (acquire(X, 1, 1..2, &[1]), Ok("2")),
        // A read that begins after the cursor says nothing of the records before it.
        (acquire(X, 1, 3..7, &[]), Err(Outdated)),
        (acquire(X, 2, 1..7, &[3, 5]), Ok("2..3 X 1, 4..5 X 1, 6")),
        (ReleaseAll(X), Ok("2..3 waiting 1, 4..5 waiting 1, 6")),
        (acquire(X, 1, 1..7, &[2]), Ok("4..5 X 2, 6")),
        (Reset(vec![(1, Some(1))]), Ok("1")),
        (ack(X, 4..5, Accept), Err(NotHeld(4))),
        (take(X, 2), Ok("1..3 X 1, 3")),
        (ack(X, 1..2, Release(None)), Ok("1..2 waiting 1, 2..3 X 1, 3")),
    ]);
    let trim = on("a", Action::Trim(TrimTo::Keep(0)));
    pair.decide(&[Operation { accepts_loss: true, ..trim }]).unwrap();
    assert_eq!((&*pair.jobs(), pair.queue().totals().lost), ("2..3 X 1, 7", 5));
    // The read is from before the trim.
    pair.play(&[(take(Y, 6), Err(Outdated)), (ack(X, 2..3, Accept), Ok("7"))]);
    assert_eq!(pair.queue().totals().lost, 5);
}

pub(super) fn trim_all(stream: &str) -> Operation {
    Operation { accepts_loss: true, ..on(stream, Action::Trim(TrimTo::Keep(0))) }
}

#[test]
fn the_entry_that_deletes_jobs_counts_them() {
    for (version, delete) in [(5, trim_all("a")), (6, trim_all("a")), (6, on("a", Action::Delete))]
    {
        // The queue is older than its topic, so it has no cursor.
        let mut pair = Pair { version, ..Pair::new() };
        pair.decide(&[step("default", create(&[(QueueSettings::TOPIC, "a")]))]).unwrap();
        pair.run("a", append(6, 1)).unwrap();
        pair.decide(std::slice::from_ref(&delete)).unwrap();
        assert_eq!(pair.queue().totals().lost, 6);

        pair.run("a", append(4, 1)).unwrap();
        let seqs = pair.follower.ends(pair.follower.id_of("a").unwrap()).unwrap();
        let first = seqs.first_seq();
        pair.decide(&[step("a", acquire(X, 2, first..first + 4, &[]))]).unwrap();
        pair.decide(&[step("a", ack(X, first..first + 1, Accept)), step("a", ReleaseAll(X))])
            .unwrap();
        assert_eq!(pair.queue().totals().lost, 6);
        pair.decide(&[delete]).unwrap();
        assert_eq!(pair.queue().totals().lost, 9);
        pair.check();
    }
}

#[test]
fn a_trim_counts_the_jobs_of_a_later_partition() {
    let mut pair = Pair::with_queue(&[(QueueSettings::TOPIC, "a")]);
    pair.run("a", Action::Partition { count: 2, create: None }).unwrap();
    pair.run("a:1", append(10, 0)).unwrap();
    pair.decide(&[trim_all("a:1")]).unwrap();
    assert_eq!(pair.queue().totals().lost, 10);
}

#[test]
fn a_held_job_without_a_record_is_lost_when_its_attempt_fails() {
    let mut pair = Pair::with_queue(&[]);
    pair.play(&[(take(X, 6), Ok("1..7 X 1, 7"))]);
    pair.decide(&[trim_all("a")]).unwrap();
    pair.play(&[(ack(X, 1..3, Release(None)), Ok("3..7 X 1, 7"))]);
    assert_eq!(pair.queue().totals().lost, 2);
    assert_eq!((&*pair.jobs_after(30_000), pair.queue().totals().lost), ("7", 6));
}

#[test]
fn a_new_leader_counts_the_losses_that_an_older_program_has_left() {
    let mut pair = Pair::with_queue(&[]);
    pair.play(&[(take(X, 2), Ok("1..3 X 1, 3")), (ReleaseAll(X), Ok("1..3 waiting 1, 3"))]);
    let lead = pair.lead();
    let mut draft = Draft::new(&mut pair.tip, Receipt::own(0), &lead);
    draft.trim(1, draft.catalog().extent(1).end());
    let node = &NodeView::default();
    Sweep { ends_leases: false, node, lost: &BTreeMap::new() }.add_to(&mut draft);
    let entry = draft.finish().unwrap();
    pair.commit(&entry);
    assert_eq!((&*pair.jobs(), pair.queue().totals().lost), ("7", 6));
}

#[test]
fn suspects_have_their_last_attempts_one_at_a_time() {
    let mut pair = Pair::with_queue(&[(QueueSettings::DELIVERIES, "3")]);
    let z = Holder::of_lease(6);
    // One process has both leases, and dies.
    pair.play(&[(take(X, 1), Ok("1..2 X 1, 2")), (take(Y, 1), Ok("1..2 X 1, 2..3 Y 1, 3"))]);
    assert_eq!(pair.jobs_after(30_000), "1..3 waiting 1, 3");
    pair.play(&[
        (take(X, 1), Ok("1..2 X 2, 2..3 waiting 1, 3")),
        (acquire(Y, 1, 1..3, &[]), Err(Outdated)),
        // New jobs go on.
        (take(z, 1), Ok("1..2 X 2, 2..3 waiting 1, 3..4 member 1, 4")),
        (ack(z, 3..4, Accept), Ok("1..2 X 2, 2..3 waiting 1, 4")),
        // A job that its worker has released is no suspect any more.
        (ack(X, 1..2, Release(None)), Ok("1..2 waiting 2, 2..3 waiting 1, 4")),
        (take(X, 1), Ok("1..2 X 3, 2..3 waiting 1, 4")),
        (take(Y, 1), Ok("1..2 X 3, 2..3 Y 2, 4")),
    ]);
}

#[test]
fn a_full_table_delays_new_jobs_and_leaves_room_for_offsets() {
    // The jobs meet their own limit, or else that of the offsets.
    for groups in [1, 1000] {
        let mut pair = Pair::with_queue(&[(QueueSettings::PENDING, "10000")]);
        for group in 0..groups {
            pair.run("a", commit(&group.to_string(), None, 1, &"n".repeat(4000))).unwrap();
        }
        pair.play(&[(take(X, 2), Ok("1..3 X 1, 3"))]);
        let taken = (3..).map(|at| pair.fill(&format!("s{at}"), Holder::of_lease(2 * at)));
        let taken: u64 = taken.take_while(|count| *count > 0).sum();
        assert_eq!(taken + 2 == (2 << 20) / 32 * 7 / 8, groups == 1, "{taken}");
        assert_eq!(pair.queue().obstacle(0, false), Some(QueueObstacle::Catalog));
        pair.run("s3", commit("0", None, 1, &"n".repeat(4000))).unwrap();
        pair.play(&[
            (take(Y, 6), Err(Outdated)),
            (ack(X, 1..2, Release(None)), Ok("1..2 waiting 1, 2..3 X 1, 3")),
            (take(Y, 6), Ok("1..2 Y 2, 2..3 X 1, 3")),
            (ack(Y, 1..2, Accept), Ok("2..3 X 1, 3")),
        ]);
        pair.decide(&[step("s3", ack(Holder::of_lease(6), 1..1000, Accept))]).unwrap();
        pair.play(&[(take(Y, 6), Ok("2..3 X 1, 3..7 Y 1, 7"))]);
    }
}

#[test]
fn jobs_count_for_the_client_that_takes_them_and_not_for_the_creator() {
    let mut pair = Pair { client: "ops".parse().unwrap(), ..Pair::extended() };
    let of = |queue: &str, action: QueueAction| {
        on(queue, Action::Queue(queue.parse().unwrap(), action.into()))
    };
    let mut take_all = |worker: &str, queue: &str| {
        pair.client = "ops".parse().unwrap();
        pair.run(queue, append(10_000, 0)).unwrap();
        pair.decide(&[of(queue, create(&[(QueueSettings::PENDING, "10000")]))]).unwrap();
        pair.client = worker.parse().unwrap();
        pair.decide(&[of(queue, acquire(X, 10_000, 1..10_001, &[]))]).unwrap();
        pair.check();
        let queue = pair.follower.queue(queue).unwrap();
        assert_eq!(queue.owner().as_str(), worker);
        queue.partitions().map(|(_, partition)| partition.pending()).sum::<u64>()
    };
    let held = [0, 1, 2, 3, 4, 5, 6].map(|number| take_all("b", &format!("b{number}")));
    // A client whose share is full gets one job of a further queue, which then counts for it.
    assert_eq!(held[4..], [10_000, 7344, 1]);
    assert_eq!(take_all("a", "a"), 7167);
}

#[test]
fn the_settings_of_a_group_hold_only_for_the_topics_of_their_client() {
    let mut pair = Pair::extended();
    pair.decide(&[on("a", append(6, 1)), on("b", append(6, 1))]).unwrap();
    let configure = |pair: &mut Pair, prefix: &str, name: &str, value: &str| {
        let reach = SettingsReach::change_by(&[prefix.to_owned()]);
        let changes = vec![(name.to_owned(), Some(value.to_owned())), reach];
        pair.run("default", Action::GroupSettings("q".parse().unwrap(), changes)).err()
    };
    let refused = Some(StreamRefusal::from(Outdated));
    assert_eq!(configure(&mut pair, "b", QueueSettings::DEAD_LETTERS, "b.loot"), None);
    assert_eq!(configure(&mut pair, "a", QueueSettings::LEASE, "1000"), refused);
    // An operator who changes another setting has not chosen the topic for dead letters.
    assert_eq!(configure(&mut pair, "", QueueSettings::LEASE, "1000"), None);
    pair.play(&[
        (create(&[]), Ok("1")),
        (Begin(vec![(1, 1)]), Err(Outdated)),
        (Reset(vec![(1, Some(1))]), Err(Outdated)),
        (take(X, 1), Err(Outdated)),
    ]);
    pair.decide(&[step("b", take(X, 1))]).unwrap();
    assert_eq!(configure(&mut pair, "", QueueSettings::DEAD_LETTERS, "dead"), None);
    pair.play(&[(take(Y, 1), Ok("1..2 Y 1, 2"))]);
    // The queue has begun in a topic that this client may not read.
    assert_eq!(configure(&mut pair, "b", QueueSettings::DEAD_LETTERS, "b.loot"), refused);
}

#[test]
fn the_end_of_a_window_makes_no_short_batch() {
    let mut pair = Pair::with_queue(&[(QueueSettings::TOPIC, "a")]);
    pair.run("a", append(19, 1)).unwrap();
    let (mut dispatcher, mut batches) = (Dispatcher::new("q".parse().unwrap()), Vec::new());
    let record = |seq| StreamRecord { seq, time_ms: 0, value: None, key: None, headers: vec![] };
    for number in 1..=3 {
        let (holder, scope) =
            (Holder::of_lease(2 * number), QueueScope::Streams(BTreeSet::from([1]).into()));
        let want = Want { holder, limit: 10, bytes_max: usize::MAX, lease: None, scope };
        dispatcher.wait(WaitTicket(number), want, ());
        while let Some(task) = dispatcher.poll(&pair.follower, 0) {
            match task {
                QueueTask::Read(read, ()) => {
                    let seqs = read.from_seq..26.min(read.from_seq + read.limit as u64);
                    let window = read.into_window(seqs.clone().map(record).collect(), seqs.end, ());
                    dispatcher.note_read(Some(window), 0);
                }
                QueueTask::Acquire(_, operation, ()) => {
                    let before = pair.queue().partition(1).pending();
                    pair.decide(&[operation]).unwrap();
                    batches.push(pair.queue().partition(1).pending() - before);
                }
                QueueTask::Dismiss(()) => panic!("there are jobs"),
            }
        }
    }
    assert_eq!(batches, [10, 10, 5]);
}

#[test]
fn a_name_is_a_group_or_a_queue() {
    let mut pair = Pair::with_queue(&[]);
    pair.play(&[(create(&[]), Ok("1")), (create(&[(QueueSettings::LEASE, "1")]), Err(Exists))]);
    for action in [commit("q", None, 1, ""), position("q")] {
        assert_eq!(pair.run("a", action).err(), Some(IsQueue.into()));
    }
    assert_eq!(pair.store("q", 1, b"members").err(), Some(IsQueue.into()));
    pair.log_ms += 1 << 40;
    assert!(!pair.sweep(Some(SECOND)));
    assert_eq!(pair.run("a", require_idle("q", 1, true)).err(), Some(StreamRefusal::NotIdle));
    pair.run("a", require_idle("q", 0, true)).unwrap();
    pair.run("a", position("q")).unwrap();
    pair.play(&[(take(X, 1), Err(NotFound)), (create(&[]), Err(IsGroup))]);
}

#[test]
fn a_deleted_topic_takes_its_jobs_along() {
    let mut pair = Pair::with_queue(&[]);
    let empty = pair.follower.room(TableKind::Offsets);
    pair.run("a", Action::Partition { count: 2, create: None }).unwrap();
    pair.run("a:1", append(6, 0)).unwrap();
    pair.decide(&[step("a", take(X, 2)), step("a:1", take(Y, 2))]).unwrap();
    pair.decide(&[step("a:1", ack(Y, 1..2, Reject)), on("a", Action::Delete)]).unwrap();
    assert!(pair.follower.room(TableKind::Offsets) == empty && !pair.follower.has_dead_jobs());
    pair.run("a", append(6, 0)).unwrap();
    pair.play(&[(ack(X, 1..2, Accept), Err(NotHeld(1))), (Begin(vec![(1, 1)]), Ok("1"))]);
}

#[test]
fn a_recovery_forgets_the_jobs_whose_numbers_are_used_again() {
    let mut pair = Pair::extended();
    let kept = pair.run("a", append(3, 1)).unwrap();
    pair.decide(&[step("a", create(&[])), on("a", append(3, 1))]).unwrap();
    pair.decide(&[step("a", take(X, 5)), step("a", ack(X, 1..2, Accept))]).unwrap();
    let mut disk = MemDisk::new();
    let options = WalOptions { segment_bytes: 64 << 10, reserve_bytes: 0, ..WalOptions::default() };
    let mut wal = Wal::create(&mut disk, options).unwrap();
    wal.stage(WalBatch {
        hard_state: Some(StoredHardState { term: 1, vote: None }),
        new_head: Some(Head { index: 1, term: 1, content: Bytes::new() }),
        entries: vec![kept],
        ..WalBatch::default()
    });
    wal.commit(&mut disk).unwrap();
    let mut head = Vec::new();
    salvage(&wal, pair.follower, 1).unwrap().unwrap().0.encode(&mut head);
    let follower = Catalog::decode(&mut &head[..]).unwrap();
    let pair = Pair { tip: Tip::new(follower.clone()), follower, ..Pair::extended() };
    assert_eq!(pair.jobs(), "2..4 X 1, 4");
}
