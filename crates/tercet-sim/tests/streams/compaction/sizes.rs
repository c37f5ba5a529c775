//! What a pass does to batches and codecs, to the size of its stream, and to the limits that depend on that.

use std::ops::Range;

use tercet_streams::format::kafka::{BatchHead, BatchWriter, HEAD_BYTES};
use tercet_streams::{RecordBatch, Undecoded};

use super::*;

const ZSTD: i16 = 4;
/// The size up to which a pass merges batches.
const MERGED_BYTES: u64 = SEGMENT_BYTES / 16;

/// Returns a batch whose records share a text of so many words.
fn batch(keys: Range<u64>, words: usize, codec: i16) -> Vec<u8> {
    let (mut random, mut bytes) = (Random::new(keys.start), Vec::new());
    let text = Vec::from_iter((0..words).map(|_| format!("word{}", random.below(300)))).join(" ");
    let mut writer = BatchWriter::begin(&mut bytes, 1);
    for (seq, key) in (1..).zip(keys.clone()) {
        let key = key.to_string();
        let parts = [&key, &text].map(|it| Some(it.as_bytes()));
        writer.push(&mut bytes, (seq, 7), parts, std::iter::empty());
    }
    writer.end(&mut bytes, 1 + keys.end - keys.start, codec);
    bytes
}

/// Returns a batch from a better encoder than that of a pass.
fn dense_batch(keys: Range<u64>) -> Vec<u8> {
    let mut bytes = batch(keys, 3_000, 0);
    let plain = bytes.split_off(HEAD_BYTES);
    bytes.extend(zstd::bulk::compress(&plain, 19).unwrap());
    BatchHead { attributes: ZSTD, ..BatchHead::of(&bytes).unwrap() }.seal(&mut bytes);
    bytes
}

impl Cluster {
    fn produce(&mut self, batch: Vec<u8>) {
        let batch = Box::new(RecordBatch::check(batch.into(), 8 << 20, true).unwrap());
        self.ask(vec![on("t", Action::Produce { batch, sent_bytes: 0 })]).unwrap();
    }

    /// Appends native records with values of this size, in one request.
    fn put(&mut self, keys: impl IntoIterator<Item = u64>, bytes: usize) {
        let record = |key: u64| NewRecord {
            key: Some(key.to_string().into()),
            ..Bytes::from(vec![0; bytes]).into()
        };
        let records = keys.into_iter().map(record).collect();
        self.ask(vec![on("t", Action::Append { records, expect_next: None })]).unwrap();
    }

    /// Returns the codec and the encoded records of each batch that has any.
    fn batches(&mut self) -> Vec<(i16, Vec<u8>)> {
        self.settle();
        let reading = Reading::of(name("t"), None, Start::First, usize::MAX, usize::MAX);
        let page = self.world.replica(node(1)).unwrap().read_page(reading.leaving(Undecoded::All));
        let parts = |batch: &[u8]| {
            let head = BatchHead::of(batch).filter(|head| head.count > 0)?;
            Some((head.attributes, batch[HEAD_BYTES..].to_vec()))
        };
        page.unwrap().batches.iter().filter_map(|it| parts(it.sent())).collect()
    }

    fn limit_size(&mut self, bytes: u64) {
        let limits = Retention { bytes: Some(bytes), ..Retention::default() };
        self.ask(vec![accepting_loss(on("t", Action::Configure(limits)))]).unwrap();
        self.settle();
    }
}

#[test]
fn a_pass_copies_unchanged_batches_between_holes() {
    let mut cluster = Cluster::with_table(config(50), &[]);
    [0..5, 5..10, 10..15, 0..5, 10..15].into_iter().for_each(|it| cluster.produce(dense_batch(it)));
    let before = cluster.batches();
    cluster.compact();
    assert!(cluster.batches() == [1, 3, 4].map(|at| before[at].clone()));
    cluster.holds((6..=10).chain(16..=25));
    cluster.ask(vec![accepting_loss(on("t", Action::Trim(TrimTo::Keep(13))))]).unwrap();
    cluster.put([99], 1);
    cluster.compact();
    assert!(cluster.batches()[1..3] == before[3..]);
    cluster.holds((8..=10).chain(16..=26));
}

#[test]
fn a_batch_that_loses_a_record_keeps_its_codec_and_stays_in_one_piece() {
    let mut cluster = Cluster::with_table(config(51), &[]);
    for (codec, first) in (0..=ZSTD).zip((0..).step_by(20)) {
        cluster.produce(batch(first..first + 20, 500, codec));
    }
    let before = cluster.batches();
    cluster.put((0..100).step_by(20), 1);
    cluster.compact();
    let after = cluster.batches();
    assert_eq!(Vec::from_iter(after.iter().map(|it| it.0)), [0, 1, 2, 3, 4, 0]);
    for ((codec, old), (_, new)) in before.iter().zip(after) {
        assert!(new.len() < old.len() * 11 / 10, "{codec}: {} from {}", new.len(), old.len());
    }
    cluster.holds((1..=105).filter(|seq| seq % 20 != 1 || *seq > 100));
}

#[test]
fn small_batches_are_merged_if_they_have_the_same_codec() {
    let mut cluster = Cluster::with_table(config(52), &[]);
    for (key, codec) in (0..).zip([1, 1, 1, 3, 3, 0, 0]) {
        cluster.produce(batch(key..key + 1, 2, codec));
    }
    cluster.compact();
    assert_eq!(Vec::from_iter(cluster.batches().iter().map(|it| it.0)), [1, 3, 0]);
    cluster.holds(1..=7);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_size_limit_deletes_nothing_that_fitted_before_a_pass() {
    let unchanged: fn(&mut Cluster, u64) = |it, first| it.produce(dense_batch(first..first + 5));
    for (what, write, keys) in [
        ("unchanged batches", unchanged, 50),
        (
            "each loses a record",
            |it, first| it.produce(dense_batch(first / 50..first / 50 + 5)),
            41,
        ),
        ("native records", |it, first| it.put(first..first + 200, 100), 2_000),
    ] {
        let mut cluster = Cluster::with_table(config(53), &[]);
        (0..2_000).step_by(200).for_each(|first| write(&mut cluster, first));
        cluster.settle();
        let limit = cluster.table().bytes;
        cluster.limit_size(limit);
        cluster.compact();
        cluster.restart();
        cluster.settle();
        let held = |it: &Cluster| it.page(node(1)).records.len();
        assert_eq!(held(&cluster), keys, "{what}");
        let grown = cluster.table().bytes;
        assert!(grown > limit, "{what}: the pass has enlarged the stream");

        // A second pass adds to the growth of the first.
        cluster.limit_size(2 * limit);
        cluster.put([9_999], 1);
        cluster.settle();
        let limit = limit + cluster.table().bytes - grown;
        cluster.limit_size(limit);
        cluster.compact();
        assert_eq!(held(&cluster), keys + 1, "{what}");

        // The limit still applies, and takes only the oldest batch.
        cluster.limit_size(limit - MERGED_BYTES - 1_000);
        assert!((keys * 8 / 10..keys).contains(&held(&cluster)), "{what}: {}", held(&cluster));
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn grown_batches_still_fit_when_older_ones_make_way_for_new_ones() {
    let mut cluster = Cluster::with_table(config(56), &[]);
    let fill = |it: &mut Cluster, keys: Range<u64>| keys.for_each(|key| it.put([key], 20_000));
    fill(&mut cluster, 1_000..1_030);
    (0..60).for_each(|key| cluster.produce(dense_batch(key..key + 2)));
    cluster.settle();
    let limit = cluster.table().bytes;
    cluster.limit_size(limit);
    cluster.compact();
    assert!(cluster.table().bytes > limit + 2 * MERGED_BYTES, "the pass has enlarged the stream");
    fill(&mut cluster, 2_000..2_030);
    cluster.settle();
    let first_seq = cluster.table().first_seq;
    assert!((30..=31).contains(&first_seq), "it begins with {first_seq}");
}

#[test]
fn a_later_limit_deletes_no_merged_batch_of_which_a_part_fits() {
    let mut cluster = Cluster::with_table(config(57), &[]);
    (0..60).for_each(|key| cluster.put([key], 100));
    cluster.compact();
    cluster.limit_size(5_000);
    cluster.holds(1..=60);
}

#[test]
fn the_newest_batch_stays_whole_above_the_limit_of_a_topic() {
    let mut cluster = Cluster::with_table(config(54), &[("retention.bytes", "5000")]);
    cluster.limit_size(5_000);
    cluster.produce(batch(0..50, 100, 0));
    cluster.compact();
    cluster.holds(1..=50);
}

/// Most records are replaced, but those that stay have nearly all the bytes.
#[test]
fn a_pass_without_room_writes_nothing_and_names_its_true_size() {
    let mut cluster = Cluster::with_table(config(55), &[(Compaction::MIN_LAG, "100000000")]);
    cluster.set(0..1_000).unwrap();
    (0..10).for_each(|_| cluster.put([0; 2_000], 0));
    cluster.settle();
    let reserve = cluster.cleaning().reserve_bytes;
    cluster.limit_disks(reserve + (1 << 20));
    let no_lag = vec![(Compaction::MIN_LAG.to_owned(), None)];
    cluster.ask(vec![on("t", Action::Settings(no_lag))]).unwrap();
    cluster.compact();
    let obstacles = cluster.obstacles();
    assert_eq!(cluster.cleaning().compacted_bytes, 0);
    cluster.limit_disks(reserve + (12 << 20));
    run_ms(&mut cluster.world, 10_000);
    assert_eq!(obstacles, [(name("t"), Obstacle::Disk(cluster.table().bytes))]);
}
