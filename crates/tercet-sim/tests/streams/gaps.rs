//! Imports in situations that the swarm does not reach: recoveries, restores, and gaps that are far too wide for any
//! work that is done for each number.

use tercet_replica::{Restoring, VERSION_MAX};
use tercet_sim::source::{LIMITS, Source};
use tercet_streams::format::kafka::BatchWriter;
use tercet_streams::{
    Compaction, ConsumerName, Dispatcher, FoundRecords, Holder, ImportAction, ImportedBatch,
    ImportedPart, QueueAction, QueueScope, QueueSettings, QueueTask, RecordPage, Undecoded,
    WaitTicket, Want,
};

use super::*;
use crate::support::for_seeds;

/// The widths of the gaps: the widest that share a batch with records, one of two empty batches, and one of 33.
const WIDTHS: [u64; 3] = [(1 << 26) - 4, 1 << 31, 1 << 36];
const GZIP: i16 = 1;

fn step(action: ImportAction) -> Operation {
    on("t", Action::Import(action.into()))
}

/// Returns a batch with these numbers, if there are any. Keys count from 0, and each record has its number as its time.
fn batch(seqs: std::ops::Range<u64>, codec: i16) -> Option<ImportedBatch> {
    let mut bytes = Vec::new();
    let mut writer = BatchWriter::begin(&mut bytes, seqs.start);
    for (seq, key) in seqs.clone().zip(0..) {
        let parts = [Some(&[key][..]), Some(&[0; 500])];
        writer.push(&mut bytes, (seq, seq.cast_signed()), parts, std::iter::empty());
    }
    writer.end(&mut bytes, seqs.end.max(seqs.start + 1), codec);
    ImportedBatch::check(bytes.into(), 0, &LIMITS).unwrap()
}

impl Cluster {
    fn begin_import(&mut self, limits: Retention) {
        let begin = step(ImportAction::Begin("source".into()));
        self.ask(vec![on("t", Action::Create(limits)), begin]).unwrap();
    }

    /// Loses all other nodes, and begins a new generation.
    fn recover_from(&mut self, survivor: NodeId) {
        for id in self.world.node_ids() {
            self.world.crash(id, CrashSurvival::None);
            if id != survivor {
                wipe(&mut self.world, id, Wipe::Directory);
            }
        }
        let options = self.world.config().wal();
        recover(self.world.disk(survivor), options, Incarnation(0x5a1e << 64)).unwrap();
        self.world.node_ids().into_iter().for_each(|id| start(&mut self.world, id));
        self.settle();
    }

    /// Imports three batches of four records, with a gap before and after each. Returns their numbers, and the end.
    fn with_gaps(width: u64, limits: Retention) -> (Self, Vec<u64>, u64) {
        let (mut cluster, mut seqs, mut first_seq) = (Self::new(config(width)), Vec::new(), 1);
        cluster.begin_import(limits);
        for count in [4, 4, 4, 0] {
            let own = first_seq + width..first_seq + width + count;
            let codec = if seqs.len() == 4 { GZIP } else { 0 };
            let batches = Vec::from_iter(batch(own.clone(), codec));
            let part = ImportedPart { first_seq, batches, next_seq: own.end, caught_up: None };
            cluster.ask(vec![step(ImportAction::Append(part))]).unwrap();
            first_seq = own.end;
            seqs.extend(own);
        }
        cluster.settle();
        (cluster, seqs, first_seq)
    }

    fn page_from(
        &self,
        id: NodeId,
        start: Start,
        limit: usize,
        undecoded: Undecoded,
    ) -> RecordPage {
        let reading = Reading::of(name("t"), None, start, limit, usize::MAX).leaving(undecoded);
        self.world.replica(id).unwrap().read_page(reading).unwrap()
    }

    /// Checks that every kind of read finds these records on each node, and then the end.
    #[track_caller]
    fn finds(&self, seqs: &[u64], end: u64) {
        for id in self.world.node_ids() {
            let check = |start, wanted: &[u64]| {
                for limit in [1, 100] {
                    let page = self.page_from(id, start, limit, Undecoded::Nothing);
                    let found = Vec::from_iter(page.records.iter().map(|record| record.seq));
                    assert_eq!(found, wanted[..limit.min(wanted.len())], "{start:?}");
                    assert!(wanted.len() >= limit || page.resume_seq == end, "{start:?}");
                }
            };
            check(Start::First, seqs);
            check(Start::Last(100), seqs);
            for (at, seq) in seqs.iter().enumerate() {
                check(Start::Seq(seq + 1), &seqs[at + 1..]);
                check(Start::Since(seq + 1), &seqs[at + 1..]);
                check(Start::Last((seqs.len() - at) as u64), &seqs[at..]);
            }
            let page = self.page_from(id, Start::First, 100, Undecoded::Sent);
            assert_eq!(page.records.len() + 4 * page.batches.len(), seqs.len());
        }
    }
}

#[test]
fn reads_cross_wide_gaps_after_cleaning_and_after_a_recovery() {
    for width in WIDTHS {
        let (mut cluster, seqs, end) = Cluster::with_gaps(width, Retention::default());
        cluster.finds(&seqs, end);
        cluster.churn(8, &[]);
        cluster.lose_derived_files();
        assert!(cluster.cleaning().live_bytes < 300_000 && cluster.base(node(1)) > 20);
        cluster.finds(&seqs, end);
        cluster.recover_from(node(1));
        let trim = on("t", Action::Trim(TrimTo::Before(seqs[4] - 9)));
        cluster.ask(vec![step(ImportAction::Finish(vec![end])), trim]).unwrap();
        cluster.settle();
        cluster.finds(&seqs[4..], end);
        assert_eq!(cluster.ask(vec![append("t", "next".into(), None)]), Ok(vec![end]));
    }
}

#[test]
fn one_pass_crosses_wide_gaps() {
    for width in WIDTHS {
        let (mut cluster, seqs, end) = Cluster::with_gaps(width, Retention::default());
        let compact = [(Compaction::POLICY, "compact"), ("segment.bytes", "1")];
        let compact = compact.map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
        cluster.ask(vec![on("t", Action::Settings(compact.into()))]).unwrap();
        cluster.settle();
        assert_eq!(cluster.cleaning().passes, 0);
        cluster.ask(vec![on("t", Action::Compact)]).unwrap();
        cluster.settle();
        assert_eq!(cluster.cleaning().passes, 1, "each pass copies the whole base");
        cluster.finds(&seqs[8..], end);
    }
}

#[test]
fn a_stream_with_wide_gaps_expires_once_it_is_open() {
    let none = Retention::default();
    let by_age = Retention { age: Some(Duration::from_secs(1)), ..none };
    let [by_size, by_count] =
        [Retention { bytes: Some(100), ..none }, Retention { records: Some(1), ..none }];
    for (width, limits) in
        WIDTHS.into_iter().flat_map(|it| [by_age, by_size, by_count].map(|l| (it, l)))
    {
        let (mut cluster, seqs, end) = Cluster::with_gaps(width, limits);
        cluster.finds(&seqs, end);
        cluster.ask(vec![step(ImportAction::Finish(vec![end]))]).unwrap();
        cluster.settle();
        // A limit of records counts no gaps.
        let kept = usize::from(limits == by_count);
        cluster.finds(&seqs[seqs.len() - kept..], end);
    }
}

#[test]
fn a_queue_works_through_wide_gaps() {
    for width in WIDTHS {
        let (mut cluster, seqs, end) = Cluster::with_gaps(width, Retention::default());
        let queue: ConsumerName = "q".parse().unwrap();
        let settings = vec![(QueueSettings::TOPIC.to_owned(), Some("t".to_owned()))];
        let create = Operation::of_queue(&queue, QueueAction::Create(settings, Vec::new()));
        cluster.ask(vec![create]).unwrap();
        let (mut dispatcher, mut jobs) = (Dispatcher::<(), ()>::new(queue), Vec::new());
        let leader = await_leader(&mut cluster.world);
        let catalog = |world: &World| world.replica(leader).unwrap().inspect(Clone::clone).unwrap();
        for number in 0..20 {
            let (holder, scope) =
                (Holder::of_lease(2 * number + 2), QueueScope::Prefixes([String::new()].into()));
            let want = Want { holder, limit: 3, bytes_max: usize::MAX, lease: None, scope };
            dispatcher.wait(WaitTicket(number), want, ());
            match dispatcher.poll(&catalog(&cluster.world), 0) {
                Some(QueueTask::Read(read, ())) => {
                    let page = cluster.world.replica(leader).unwrap().read_page(read.reading());
                    let RecordPage { records, resume_seq, .. } = page.unwrap();
                    dispatcher.note_read(Some(read.into_window(records, resume_seq, ())), 0);
                }
                Some(QueueTask::Acquire(ticket, operation, ())) => {
                    let results = cluster.ask(vec![operation]).unwrap();
                    let delivery = dispatcher.note_answer(ticket, Some((0, &results)));
                    jobs.extend(delivery.into_iter().flat_map(|it| it.1.jobs).map(|it| it.0.seq));
                }
                Some(QueueTask::Dismiss(())) | None => {}
            }
        }
        let catalog = catalog(&cluster.world);
        let partition = catalog.queue("q").unwrap().partition(catalog.id_of("t").unwrap());
        assert_eq!((jobs, partition.cursor(), partition.pending()), (seqs, end, 12));
    }
}

#[test]
fn a_restored_cluster_has_the_gaps_and_goes_on_importing() {
    let (mut cluster, seqs, end) = Cluster::with_gaps(WIDTHS[2], Retention::default());
    let (source, mut entries) = (cluster.world.replica(node(1)).unwrap(), Vec::new());
    while (entries.len() as u64) < source.applied_index() {
        let found = source.committed_entries(entries.len() as u64 + 1).unwrap().unwrap();
        entries.extend(found.entries.read().unwrap());
    }
    cluster.world = World::new(config(1));
    for id in cluster.world.node_ids() {
        let mut log = Restoring::begin(cluster.world.disk(id).clone(), config(1).wal()).unwrap();
        entries.iter().for_each(|entry| log.append(entry.clone()).unwrap());
        log.finish(7, 2, VERSION_MAX).unwrap();
        start(&mut cluster.world, id);
    }
    let early = cluster.ask(vec![append("t", "early".into(), None)]);
    assert_eq!(early, Err(refusal("t", StreamRefusal::Importing)));
    cluster.ask(vec![step(ImportAction::Finish(vec![end]))]).unwrap();
    cluster.settle();
    cluster.finds(&seqs, end);
}

/// The survivor has a head whose catalog knows later gaps than its log has.
#[test]
fn an_import_goes_on_where_the_log_of_an_incomplete_survivor_ends() {
    for_seeds("a recovery during an import", 0..200, |seed| {
        let (mut cluster, random) = (Cluster::new(config(seed)), &mut Random::new(seed));
        let (source, survivor) = (Source::draw(random, 60, 2_000), cluster.follower());
        let copy = |cluster: &mut Cluster, offset| {
            let (part, _) = source.fetch(offset, source.end, 15_000).import(offset);
            cluster.ask(vec![step(ImportAction::Append(part))]).unwrap()[0] - 1
        };
        cluster.world.crash(survivor, CrashSurvival::All);
        cluster.begin_import(Retention::default());
        let mut offset = 0;
        for _ in 0..12 {
            offset = copy(&mut cluster, offset);
            cluster.churn(1, &[]);
        }
        start(&mut cluster.world, survivor);
        let leader = await_leader(&mut cluster.world);
        let last = cluster.world.status(leader).unwrap().last.index.0;
        let until = last.min(cluster.base(leader) + 1 + random.below(40));
        let has_enough = |world: &World| world.status(survivor).unwrap().durable.0 >= until;
        assert!(run_until(&mut cluster.world, 10_000, has_enough));
        cluster.recover_from(survivor);
        let info = cluster.world.replica(survivor).unwrap().stream(&name("t")).unwrap();
        offset = info.next_seq - 1;
        while offset < source.end {
            offset = copy(&mut cluster, offset);
        }
        cluster.settle();
        let page = cluster.page_from(survivor, Start::Last(999), 999, Undecoded::Nothing);
        assert!(page.records == source.records_in(info.first_seq - 1..source.end));
        Ok(())
    });
}

#[test]
fn a_page_reads_an_entry_once_however_far_apart_its_batches_are() {
    let mut cluster = Cluster::new(WorldConfig { tail_bytes: 0, ..config(1) });
    cluster.begin_import(Retention::default());
    let batches = (1..=100).filter_map(|at| batch(at << 20..(at << 20) + 1, GZIP)).collect();
    let part = ImportedPart { first_seq: 1, batches, next_seq: 101 << 20, caught_up: None };
    cluster.ask(vec![step(ImportAction::Append(part))]).unwrap();
    cluster.settle();
    let replica = cluster.world.replica(node(1)).unwrap();
    let mut reading = Reading::of(name("t"), None, Start::First, 100, usize::MAX);
    for _ in 0..3 {
        match replica.find(reading).unwrap() {
            FoundRecords::All(page) => return assert_eq!(page.records.len(), 100),
            FoundRecords::OnDisk(pending) => reading = pending.read(),
        }
    }
    panic!("the page takes many reads");
}
