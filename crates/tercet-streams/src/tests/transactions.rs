//! Tests of a leader's decisions on transactions that the simulator does not reach: limits, expiry and restores.

use std::time::Duration;

use super::*;
use crate::TransactionRefusal::{Fenced, Timeout, TooMany, UnknownId, UnknownOutcome};

pub(super) const OVER: ProducerConnection = ProducerConnection { id: 1, opened_at: u64::MAX };
const MINUTE_MS: u64 = 60_000;

impl Pair {
    pub(super) fn transact(
        &mut self,
        id: &str,
        step: TransactionStep,
    ) -> Result<(), StreamRefusal> {
        let request = TransactionRequest { id: id.into(), step };
        self.decide_on(StreamWrite::Transaction(&request)).map(drop)
    }

    fn init_with(
        &mut self,
        id: &str,
        timeout: Duration,
        holds: Option<ProducerEpoch>,
    ) -> Result<ProducerEpoch, StreamRefusal> {
        let new_producer = self.follower.index;
        self.transact(id, TransactionStep::Init { timeout, new_producer, holds })?;
        let key = (self.client.clone(), id.into());
        Ok(self.follower.transactions.by_key[&key].state.holder)
    }

    pub(super) fn init(&mut self, id: &str) -> Result<ProducerEpoch, StreamRefusal> {
        self.init_with(id, Duration::from_mins(1), None)
    }

    /// Opens a transaction that has one record in the stream `s`.
    fn open(&mut self, id: &str, by: ProducerEpoch) -> Result<(), StreamRefusal> {
        self.decide(&[on("s", Action::Create(Retention::default()))])?;
        self.transact(id, TransactionStep::Add(by, OVER, vec!["s".parse().unwrap()]))?;
        let mut batch = Box::new(RecordBatch::of(&[NewRecord::default()], false));
        batch.transaction = Some((id.into(), by));
        self.decide(&[on("s", Action::Produce { batch, sent_bytes: 0 })]).map(drop)
    }

    fn end_epoch(
        &mut self,
        id: &str,
        by: ProducerEpoch,
        commits: bool,
    ) -> Result<ProducerEpoch, StreamRefusal> {
        self.transact(
            id,
            TransactionStep::EndEpoch { by, commits, new_producer: self.follower.index },
        )?;
        Ok(self.follower.transactions.by_key[&(self.client.clone(), id.into())].state.holder)
    }

    fn phases(&self) -> Vec<TransactionPhase> {
        self.follower.transactions().map(|it| it.phase).collect()
    }
}

#[test]
fn transactions_need_a_timeout_within_the_limit() {
    let mut pair = Pair::extended();
    for timeout in [Duration::ZERO, Duration::from_millis(1 << 32)] {
        assert_eq!(pair.init_with("a", timeout, None), Err(Timeout.into()));
    }
    pair.init_with("a", TRANSACTION_TIMEOUT_MAX, None).unwrap();
    assert!(matches!(
        pair.init(&"a".repeat(CONSUMER_BYTES_MAX + 1)),
        Err(StreamRefusal::Invalid(_))
    ));
    pair.check();
}

#[test]
fn another_generation_fences_all_producers_and_aborts_what_is_open() {
    let mut pair = Pair::extended();
    let (open, idle) = (pair.init("a").unwrap(), pair.init("b").unwrap());
    pair.open("a", open).unwrap();
    pair.check();
    pair.generation += 1;
    let fenced = Err(Fenced(TransactionPhase::Recovered).into());
    assert_eq!(pair.transact("a", TransactionStep::End(open, OVER, true)), fenced);
    assert_eq!(pair.open("b", idle), fenced);
    assert!(pair.sweep(None));
    assert_eq!(pair.phases(), [TransactionPhase::Recovered, TransactionPhase::Empty]);
    // The lost part of the log may have given out any later epoch.
    assert_ne!(pair.init("b").unwrap().producer(), idle.producer());
    pair.check();
}

#[test]
fn an_idle_id_expires_after_a_week_and_its_instance_can_go_on() {
    let mut pair = Pair::extended();
    let old = pair.init("a").unwrap();
    pair.log_ms += 7 * 24 * 60 * MINUTE_MS;
    pair.sweep(None);
    assert_eq!(pair.phases(), [TransactionPhase::Empty]);
    pair.log_ms += 1;
    pair.sweep(None);
    assert_eq!(pair.open("a", old), Err(UnknownId.into()));
    let new = pair.init_with("a", Duration::from_mins(1), Some(old)).unwrap();
    pair.open("a", new).unwrap();
    pair.check();
}

#[test]
fn a_full_table_refuses_new_ids_and_frees_itself() {
    let mut pair = Pair::extended();
    let first = pair.init_with("first", TRANSACTION_TIMEOUT_MAX, None).unwrap();
    pair.open("first", first).unwrap();
    let id = |number: usize| format!("{number:036}");
    let count = (0..).take_while(|number| pair.init(&id(*number)).is_ok()).count();
    assert!((5_000..7_000).contains(&count), "the manual says about 6,000, not {count}");
    assert_eq!(pair.init(&id(count)), Err(TooMany.into()));
    for number in 0..1_000 {
        let old = pair.init(&id(number)).unwrap();
        pair.open(&id(number), old).unwrap();
    }
    pair.transact("first", TransactionStep::End(first, OVER, false)).unwrap();
    pair.log_ms += 11 * MINUTE_MS;
    while pair.sweep(None) {}
    pair.init(&id(count)).unwrap();
    pair.check();
}

#[test]
fn the_last_epoch_is_followed_by_another_producer_id() {
    let mut pair = Pair::extended();
    let first = pair.init("a").unwrap();
    let last = (0..32_766).map(|_| pair.init("a").unwrap()).last().unwrap();
    assert_eq!(last, ProducerEpoch::new(first.producer(), 32_766));
    pair.open("a", last).unwrap();
    pair.log_ms += MINUTE_MS;
    pair.sweep(None);
    assert_eq!(pair.open("a", last), Err(Fenced(TransactionPhase::TimedOut).into()));
    pair.check();
    let next = pair.end_epoch("a", last, false).unwrap();
    assert!(next.producer() != first.producer() && next.epoch() == 0);
    assert_eq!(pair.end_epoch("a", last, false), Ok(next));
    pair.open("a", next).unwrap();
    assert_ne!(
        (0..32_767).map(|_| pair.init("a").unwrap()).last().unwrap().producer(),
        next.producer()
    );
}

#[test]
fn a_client_that_has_filled_its_share_gets_room_again() {
    let mut pair = Pair::extended();
    pair.client = "shop".parse().unwrap();
    let id = |number: usize| format!("{number:036}");
    let count = (0..).take_while(|number| pair.init(&id(*number)).is_ok()).count();
    pair.log_ms += 11 * MINUTE_MS;
    while pair.sweep(None) {}
    pair.init(&id(count)).unwrap();
    pair.check();
}

#[test]
fn an_open_transaction_is_described_although_its_batches_are_not_remembered() {
    let (mut pair, stream) = (Pair::extended(), "s".parse::<Name>().unwrap());
    let by = pair.init("a").unwrap();
    pair.open("a", by).unwrap();
    let found = pair.follower.producers_of(&[stream.clone(), "missing".parse().unwrap()]);
    let expected = ProducerInfo {
        id: by.producer(),
        epoch: 0,
        last_sequence: None,
        record_seq: None,
        time_ms: pair.follower.transactions().next().map(|info| info.since_ms.1),
        open_seq: Some(1),
    };
    assert_eq!(found, [(stream, vec![expected])].into());
}

#[test]
fn ids_that_are_used_once_displace_neither_a_neighbour_nor_the_last_ones_of_a_stopped_job() {
    let mut pair = Pair::extended();
    let (idle, mut all) = (pair.init("shop-1").unwrap(), Vec::new());
    for (job, number) in ["stopped", "running"]
        .into_iter()
        .flat_map(|job| (0..2_000).map(move |number| (job, number)))
    {
        let id = format!("{job}-{number:0400}");
        let by = pair.init(&id).unwrap();
        pair.open(&id, by).unwrap();
        pair.end_epoch(&id, by, true).unwrap();
        all.push((id, by));
        if number % 20 == 0 {
            pair.log_ms += 10_000;
            pair.sweep(None);
        }
    }
    let commits = [&all[0], &all[1_999]]
        .map(|(id, by)| pair.transact(id, TransactionStep::End(*by, OVER, true)));
    assert_eq!(commits, [Err(UnknownOutcome.into()), Ok(())]);
    pair.open("shop-1", idle).unwrap();
    pair.check();
}

#[test]
fn a_topic_with_all_its_partitions_in_a_transaction_is_deleted() {
    let mut pair = Pair::extended();
    let by = pair.init("a").unwrap();
    pair.decide(&[on(
        "s",
        Action::Partition { count: PARTITIONS_MAX, create: Some(Retention::default()) },
    )])
    .unwrap();
    for number in 1..PARTITIONS_MAX {
        let mut batch = Box::new(RecordBatch::of(&[NewRecord::default()], false));
        (batch.transaction, batch.opens_transaction) = (Some(("a".into(), by)), true);
        let append = &on(&format!("s:{number}"), Action::Produce { batch, sent_bytes: 0 });
        pair.decide_on(StreamWrite::Batch {
            sequence: Sequence { producer: by.producer(), epoch: 0, first: 0 },
            append,
        })
        .unwrap();
    }
    pair.check();
    pair.decide(&[on("s", Action::Delete)]).unwrap();
    pair.check();
    assert!(pair.follower.bytes() < 500);
}
