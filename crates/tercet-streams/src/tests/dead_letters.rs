//! Tests of the dead letters of the queue `q`, from the death of a job to its next delivery.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::queues::{X, Y, ack, acquire, create, step, trim_all};
use super::*;
use crate::QueueRefusal::{CompactedLetters, Outdated};

const SETTINGS: [(&str, &str); 3] = [
    (QueueSettings::TOPIC, "a"),
    (QueueSettings::DEAD_LETTERS, "dead"),
    (QueueSettings::COPIES, "true"),
];

/// A pair with the records of its streams, by their ids.
struct Log {
    pair: Pair,
    records: BTreeMap<u64, Vec<StreamRecord>>,
}

fn job(value: &'static str) -> NewRecord {
    NewRecord {
        value: Some(Bytes::from(value)),
        key: Some(Bytes::from("key")),
        headers: vec![Header { name: "own".into(), value: None }].into(),
        time_ms: Some(3),
    }
}

fn send_to(topic: &str) -> Operation {
    let change = (QueueSettings::DEAD_LETTERS.into(), Some(topic.into()));
    step("default", QueueAction::Configure(vec![change]))
}

fn compaction() -> SettingChanges {
    vec![(Compaction::POLICY.into(), Some("compact".into()))]
}

impl Log {
    fn new(version: u32) -> Self {
        let mut log = Self { pair: Pair { version, ..Pair::new() }, records: BTreeMap::new() };
        log.decide(&[step("default", create(&SETTINGS))]).unwrap();
        log
    }

    fn decide(&mut self, operations: &[Operation]) -> Result<(), StreamRefusal> {
        self.pair.log_ms += 1;
        self.pair.decide(operations)?;
        self.pair.check();
        for append in operations.iter().filter(|operation| operation.appends()) {
            let id = self.pair.follower.id_of(append.stream.as_str()).unwrap();
            let list = self.records.entry(id).or_default();
            for NewRecord { value, key, headers, time_ms } in append.records().iter().cloned() {
                let seq = list.len() as u64 + 1;
                let time_ms = time_ms.unwrap_or(self.pair.log_ms + 100);
                list.push(StreamRecord { seq, time_ms, value, key, headers: headers.to_vec() });
            }
        }
        Ok(())
    }

    fn append(&mut self, stream: &str, records: Vec<NewRecord>) {
        self.decide(&[on(stream, Action::Append { records, expect_next: None })]).unwrap();
    }

    fn read(&self, read: WindowRead) -> Window<()> {
        let all = self.records[&read.stream_id].iter().filter(|record| record.seq >= read.from_seq);
        let records = Vec::from_iter(all.take(read.limit).cloned());
        let resume_seq = read.from_seq + records.len() as u64;
        read.into_window(records, resume_seq, ())
    }

    fn deliver(&mut self, holder: Holder) -> Option<StreamRecord> {
        self.deliver_up_to(holder, 1)?.pop()
    }

    /// Lets a dispatcher give the next jobs to a holder.
    fn deliver_up_to(&mut self, holder: Holder, limit: u32) -> Option<Vec<StreamRecord>> {
        let id = self.pair.follower.id_of("a").unwrap();
        let scope = QueueScope::Streams(BTreeSet::from([id]).into());
        let want = Want { holder, limit, bytes_max: usize::MAX, lease: None, scope };
        let mut dispatcher = Dispatcher::new("q".parse().unwrap());
        dispatcher.wait(WaitTicket(1), want, ());
        loop {
            match dispatcher.poll(&self.pair.follower, self.pair.log_ms)? {
                QueueTask::Read(read, ()) => _ = dispatcher.note_read(Some(self.read(read)), 0),
                QueueTask::Acquire(ticket, operation, ()) => {
                    let entry = self.pair.decide(&[operation]).unwrap();
                    let results = Vec::from_iter(format::Receipt::of(&entry).unwrap().results());
                    let answer = Some((entry.header.index, &results[..]));
                    let ((), delivery) = dispatcher.note_answer(ticket, answer).unwrap();
                    assert_eq!(delivery.stream_id, id);
                    return Some(delivery.jobs.into_iter().map(|(job, _)| job).collect());
                }
                QueueTask::Dismiss(()) => unreachable!("the wait has no end"),
            }
        }
    }

    /// Rejects the next job, and returns the request that gives it up.
    fn reject(&mut self, letter_bytes_max: usize) -> Vec<Operation> {
        let seq = self.deliver(X).unwrap().seq;
        self.decide(&[step("a", ack(X, seq..seq + 1, Verdict::Reject))]).unwrap();
        let dead = DeadJobs::of(&self.pair.follower, self.pair.queue()).next().unwrap();
        dead.request(&self.read(dead.read.clone()), usize::MAX, letter_bytes_max).operations
    }

    /// Appends a job, and lets it die.
    fn kill(&mut self, value: &'static str, letter_bytes_max: usize) {
        self.append("a", vec![job(value)]);
        let give_up = self.reject(letter_bytes_max);
        self.decide(&give_up).unwrap();
    }

    /// Does the same as release 0.4.0 did, whose letters had no ids.
    fn kill_as_0_4_0(&mut self, value: &'static str, letter_bytes_max: usize) {
        self.append("a", vec![job(value)]);
        let mut give_up = self.reject(letter_bytes_max);
        let Action::Append { records, .. } = &mut give_up[1].action else { unreachable!() };
        let headers = records[0].headers.to_vec().into_iter();
        records[0].headers = headers.filter(|header| !header.name.contains("tercet")).collect();
        self.decide(&give_up).unwrap();
    }

    fn plan_retry(&self) -> Result<RetryRequest, RetryError> {
        let mut retry = Retry::begin(&self.pair.follower, self.pair.queue(), None)?;
        while let Some(read) = retry.next_read() {
            retry.note_read(&self.read(read));
        }
        retry.request()
    }

    /// Retries a page, and says what became of its letters.
    fn retry(&mut self) -> String {
        let RetryRequest { operations, retried, skipped, .. } = self.plan_retry().unwrap();
        assert!(!operations.iter().any(Operation::appends), "other readers would get a record");
        if !operations.is_empty() {
            self.decide(&operations).unwrap();
        }
        format!("retried {retried}, skipped {skipped}")
    }

    fn dead(&self) -> u64 {
        self.pair.queue().dead()
    }
}

#[test]
fn a_dead_letter_has_what_fits_and_is_written_once() {
    let value = "v".repeat(1000).leak();
    for (bytes_max, parts) in
        [(2000, (true, true, 10)), (999, (true, false, 9)), (0, (false, false, 9))]
    {
        let mut log = Log::new(6);
        log.append("a", vec![job(value)]);
        let give_up = log.reject(bytes_max);
        assert_eq!(log.pair.queue().obstacle(20_000, false), Some(QueueObstacle::DeadLetters));
        let NewRecord { key, value, headers, .. } = &give_up[1].records()[0];
        assert_eq!((key.is_some(), value.is_some(), headers.to_vec().len()), parts);
        log.decide(&give_up).unwrap();
        assert_eq!(log.decide(&give_up), Err(Outdated.into()));
        assert_eq!(log.dead(), 1);
    }
}

#[test]
fn a_job_whose_record_has_expired_is_read_from_its_letter() {
    let mut log = Log::new(6);
    log.kill("order", usize::MAX);
    let record = log.records[&1][0].clone();
    log.decide(&[on("a", Action::Trim(TrimTo::Keep(0)))]).unwrap();
    log.append("a", vec![job("later")]);
    // It dies again, and comes back a second time.
    for _ in 0..2 {
        assert_eq!(log.retry(), "retried 1, skipped 0");
        assert_eq!(log.dead(), 0);
        let refused = log.decide(&[on("dead", Action::Trim(TrimTo::Keep(0)))]);
        assert!(matches!(refused, Err(StreamRefusal::StillNeeded { .. })), "{refused:?}");
        // A window of the topic neither has the job nor ends it.
        assert_eq!(log.decide(&[step("a", acquire(Y, 1, 1..2, &[1]))]), Err(Outdated.into()));
        assert_eq!(log.deliver(X).as_ref(), Some(&record));
        // The answer was lost, so this asks again.
        let give_up = log.reject(usize::MAX);
        log.decide(&give_up).unwrap();
    }
    assert_eq!(log.pair.queue().totals().lost, 0);
    assert_eq!(log.deliver(X).unwrap().seq, 2);
}

#[test]
fn a_job_is_lost_with_the_letter_from_which_it_is_read() {
    for delete in [trim_all("dead"), on("dead", Action::Delete)] {
        let mut log = Log::new(6);
        log.kill("held", usize::MAX);
        log.kill("waiting", usize::MAX);
        log.decide(&[trim_all("a")]).unwrap();
        assert_eq!(log.retry(), "retried 2, skipped 0");
        log.deliver(X).unwrap();
        log.decide(&[delete]).unwrap();
        assert_eq!((&*log.pair.jobs(), log.pair.queue().totals().lost), ("1..2 X 1, 3", 1));
        assert_eq!((&*log.pair.jobs_after(30_000), log.pair.queue().totals().lost), ("3", 2));
    }
}

#[test]
fn no_letter_revives_a_record_of_a_new_topic() {
    for kill in [Log::kill, Log::kill_as_0_4_0] {
        for letter_bytes_max in [0, usize::MAX] {
            let mut log = Log::new(5);
            kill(&mut log, "pay ada", letter_bytes_max);
            log.decide(&[on("a", Action::Delete)]).unwrap();
            log.append("a", vec![NewRecord { time_ms: None, ..job("pay ada") }]);
            log.deliver(X).unwrap();
            log.decide(&[step("a", ack(X, 1..2, Verdict::Accept))]).unwrap();
            assert_eq!(log.retry(), "retried 0, skipped 1");
            assert_eq!(log.deliver(Y), None);
        }
    }
}

#[test]
fn a_copy_of_a_letter_is_not_for_a_later_queue_with_its_name() {
    let mut log = Log::new(6);
    log.append("a", vec![job("done")]);
    let give_up = log.reject(usize::MAX);
    log.decide(&give_up).unwrap();
    log.pair.run("a", groups::require_idle("q", 0, true)).unwrap();
    log.decide(&[step("default", create(&SETTINGS))]).unwrap();
    log.deliver(X).unwrap();
    log.decide(&[step("a", ack(X, 1..2, Verdict::Accept)), give_up[1].clone()]).unwrap();
    assert_eq!(log.retry(), "retried 0, skipped 0");
}

#[test]
fn a_copy_of_a_retried_letter_revives_nothing() {
    let mut log = Log::new(6);
    log.append("a", vec![job("done")]);
    let give_up = log.reject(usize::MAX);
    log.decide(&give_up).unwrap();
    assert_eq!(log.retry(), "retried 1, skipped 0");
    log.deliver(X).unwrap();
    log.decide(&[step("a", ack(X, 1..2, Verdict::Accept)), give_up[1].clone()]).unwrap();
    assert_eq!(log.retry(), "retried 0, skipped 0");
    log.kill("later", usize::MAX);
    log.decide(&give_up[1..]).unwrap();
    assert_eq!(log.retry(), "retried 1, skipped 0");
    assert_eq!(log.pair.jobs(), "2..3 waiting 0, 3");
}

#[test]
fn neighbours_are_read_from_their_letters_together() {
    let mut log = Log::new(6);
    for value in ["a", "b", "c"] {
        log.kill(value, usize::MAX);
        log.append("dead", vec![job("of another queue")]);
    }
    log.decide(&[trim_all("a")]).unwrap();
    assert_eq!(log.retry(), "retried 3, skipped 0");
    let jobs = log.deliver_up_to(X, 10).unwrap();
    assert_eq!(jobs, log.records[&1]);
}

#[test]
fn a_letter_of_0_4_0_without_its_record_waits_for_the_upgrade() {
    let mut log = Log::new(5);
    log.kill_as_0_4_0("expired", usize::MAX);
    log.decide(&[trim_all("a")]).unwrap();
    log.kill_as_0_4_0("kept", 0);
    assert_eq!(log.plan_retry().err(), Some(RetryError::UpgradeNeeded));
    log.pair.version = 6;
    assert!(log.pair.sweep(None));
    assert_eq!(log.retry(), "retried 2, skipped 0");
    assert_eq!(log.deliver(X).unwrap().value.unwrap(), "expired");
    assert_eq!(log.deliver(Y).unwrap().value.unwrap(), "kept");
}

#[test]
fn a_request_fails_if_its_letters_or_its_jobs_have_changed() {
    let reset = step("a", QueueAction::Reset(vec![(1, Some(2))]));
    let changes = [
        vec![reset],
        vec![send_to("other")],
        vec![send_to("other"), send_to("dead")],
        vec![trim_all("dead")],
    ];
    for change in changes {
        let mut log = Log::new(6);
        log.kill("job", usize::MAX);
        let retry = log.plan_retry().unwrap().operations;
        log.decide(&change).unwrap();
        assert_eq!(log.dead(), 0);
        assert_eq!(log.decide(&retry), Err(Outdated.into()));
    }
    let mut log = Log::new(6);
    log.kill("job", usize::MAX);
    let retry = log.plan_retry().unwrap().operations;
    log.decide(&[trim_all("a")]).unwrap();
    assert_eq!(log.decide(&retry), Err(Outdated.into()));

    log.append("a", vec![job("second")]);
    let give_up = log.reject(usize::MAX);
    log.decide(&[send_to("other")]).unwrap();
    assert_eq!(log.decide(&give_up), Err(Outdated.into()));
}

#[test]
fn the_records_of_others_do_not_count_for_deleted_letters() {
    let mut log = Log::new(6);
    log.kill("job", usize::MAX);
    log.append("dead", vec![job("of another queue"); 5]);
    let lead = log.pair.lead();
    let mut draft = leader::draft::Draft::new(&mut log.pair.tip, format::Receipt::own(0), &lead);
    let queues = draft.catalog().queues_using([2]);
    let cut = Cut { first_seq: 2, ..draft.catalog().extent(2).cut };
    draft.trim_with_jobs(2, cut, &queues);
    let entry = draft.finish().unwrap();
    log.pair.commit(&entry);
    assert_eq!((log.dead(), log.pair.queue().totals().dead), (0, 1));
}

#[test]
fn no_topic_for_dead_letters_is_compacted() {
    let refused = Err(CompactedLetters.into());
    let compacted = |topic| on(topic, Action::CreateWith(Retention::default(), compaction()));
    let mut log = Log::new(6);
    assert_eq!(log.decide(&[compacted("dead")]), refused);
    log.kill("job", usize::MAX);
    assert_eq!(log.decide(&[on("dead", Action::Settings(compaction()))]), refused);

    log.decide(&[compacted("table")]).unwrap();
    assert_eq!(log.decide(&[send_to("table")]), refused);
    let name: ConsumerName = "new".parse().unwrap();
    let new = create(&[(QueueSettings::DEAD_LETTERS, "table")]);
    assert_eq!(log.decide(&[Operation::of_queue(&name, new)]), refused);
    let change = vec![(QueueSettings::DEAD_LETTERS.into(), Some("table".into()))];
    assert_eq!(log.decide(&[on("default", Action::GroupSettings(name, change))]), refused);
}
