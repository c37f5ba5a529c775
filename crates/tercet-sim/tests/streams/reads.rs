//! Reads of many streams in one plan, and what a read costs.

use tercet_streams::{Needs, NewRecord, ReadPlan, RecordBatch, RecordPage};

use super::*;

fn alone(seed: u64) -> Cluster {
    Cluster::new(WorldConfig { nodes: 1, segment_bytes: 4 << 20, ..config(seed) })
}

impl Cluster {
    /// Reads a page of each stream from its number on. Also returns the steps on other threads.
    fn plan(
        &self,
        from: &[(&str, u64)],
        limit: usize,
        bytes_max: usize,
    ) -> (Vec<RecordPage>, usize) {
        let reading = |(stream, seq): &(&str, u64)| {
            Reading::of(name(stream), None, Start::Seq(*seq), limit, usize::MAX)
        };
        let (mut plan, mut steps) =
            (ReadPlan::new(from.iter().map(reading).collect(), bytes_max), 0);
        while plan.advance(|it| self.world.replica(node(1)).unwrap().find(it)) != Needs::Nothing {
            plan.step();
            steps += 1;
        }
        (plan.take_pages().map(|(_, page)| page.unwrap()).collect(), steps)
    }

    /// Reads streams to their ends, and checks their records. Returns the steps, and the bytes from the disk.
    fn replay(&mut self, streams: &[&str], bytes_max: usize) -> (usize, u64) {
        let mut from = Vec::from_iter(streams.iter().map(|stream| (*stream, 1)));
        let (mut steps, before) = (0, self.world.disk(node(1)).read_bytes());
        while !from.is_empty() {
            let (pages, count) = self.plan(&from, usize::MAX, bytes_max);
            assert!(!pages[0].records.is_empty(), "the first read makes progress");
            let bytes: usize = pages.iter().flat_map(|it| &it.records).map(|it| it.bytes()).sum();
            assert!(bytes <= 2 * bytes_max + 3 * LARGE, "{bytes} bytes for a limit of {bytes_max}");
            for ((stream, seq), page) in from.iter_mut().zip(pages) {
                let [start, end] =
                    [*seq, page.resume_seq].map(|seq| usize::try_from(seq - 1).unwrap());
                assert!(
                    page.records
                        .iter()
                        .flat_map(|it| &it.value)
                        .eq(&self.written[*stream][start..end])
                );
                *seq = page.resume_seq;
            }
            from.rotate_left(1);
            from.retain(|(stream, seq)| *seq <= self.written[*stream].len() as u64);
            steps += count;
        }
        (steps, self.world.disk(node(1)).read_bytes() - before)
    }
}

#[test]
fn streams_that_lie_side_by_side_are_read_in_one_pass() {
    let (mut cluster, mut random) = (alone(60), Random::new(60));
    for _ in 0..2000 {
        cluster.write(
            ["a", "a", "a", "b", "c", "d"][usize::try_from(random.below(6)).unwrap()],
            1,
            300,
        );
    }
    let (steps, bytes) = cluster.replay(&["a", "b", "c", "d"], 100_000);
    assert!(steps <= 20 && bytes <= cluster.cleaning().used_bytes, "{steps} steps, {bytes} bytes");
}

#[test]
fn plans_of_any_size_find_all_records_of_a_cleaned_log() {
    let mut cluster = Cluster::new(WorldConfig { nodes: 1, ..config(61) });
    cluster.write("default", 20, 100);
    cluster.churn(30, &["a", "default", "b"]);
    cluster.write("c", 20, LARGE - 100);
    cluster.write("d", 5, 10);
    for bytes_max in [0, 1, 3_000, 50_000, 1 << 30] {
        cluster.replay(&["c", "d", "a", "default", "b"], bytes_max);
    }
}

#[test]
fn only_small_reads_from_the_page_cache_need_no_other_thread() {
    for stream in ["default", "a"] {
        let mut cluster = alone(65);
        cluster.write(stream, 200, 300);
        cluster.write(stream, 20, LARGE);
        let needs_steps =
            Vec::from_iter((1..).zip(&cluster.written[stream]).map(|(seq, value)| {
                let (pages, steps) = cluster.plan(&[(stream, seq)], 1, usize::MAX);
                assert!(pages[0].records.iter().flat_map(|it| &it.value).eq([value]));
                steps > 0
            }));
        let (small, large) = (&needs_steps[..200], &needs_steps[200..215]);
        assert!(small.contains(&false) && small.contains(&true), "{stream}: {small:?}");
        assert!(!large.contains(&false), "{stream}: {large:?}");
    }
}

#[test]
fn a_stream_does_not_wait_for_the_older_backlog_of_another() {
    let mut cluster = alone(62);
    cluster.write("old", 100, 2_000);
    cluster.write("new", 100, 2_000);
    let (pages, _) = cluster.plan(&[("old", 1), ("new", 1)], usize::MAX, 50_000);
    assert!(pages.iter().all(|page| page.records.len() >= 5));
}

#[test]
fn a_batch_is_read_and_decompressed_once_for_all_its_pages() {
    let mut cluster = alone(63);
    let values = Vec::from_iter((0..1000).map(|at| Bytes::from(format!("{at:100}"))));
    let batch =
        RecordBatch::of(&Vec::from_iter(values.iter().cloned().map(NewRecord::from)), true).into();
    cluster.ask(vec![on("a", Action::Create(Retention::default()))]).unwrap();
    cluster.ask(vec![on("a", Action::Produce { batch, sent_bytes: 0 })]).unwrap();
    cluster.write("b", 3, LARGE);
    for (seq, values) in (1..).step_by(30).zip(values.chunks(30)) {
        let (pages, steps) = cluster.plan(&[("a", seq)], 30, usize::MAX);
        assert!(pages[0].records.iter().flat_map(|it| &it.value).eq(values));
        assert_eq!(steps > 0, seq == 1, "at {seq}");
    }
}

#[test]
fn a_quiet_stream_costs_little_more_than_its_size_after_cleaning() {
    let mut cluster = alone(64);
    for _ in 0..300 {
        cluster.write("quiet", 1, 300);
        cluster.write("busy", 1, LARGE);
    }
    let last = cluster.world.status(node(1)).unwrap().last.index.0;
    cluster.world.clean(node(1), last, last, true).unwrap();
    cluster.settle();
    assert!(cluster.base(node(1)) >= last);
    let (_, bytes) = cluster.replay(&["quiet"], 1 << 20);
    assert!(bytes <= 3 * 300 * 300, "{bytes}");
}
