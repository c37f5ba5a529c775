//! Record batches, their compressions and their limits.

use std::io::Write as _;

use bytes::{BufMut as _, Bytes};
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};
use tercet_kafka::{
    BatchLimits, CheckedBatch, Code, RawBatch, cut_batches, encode_batch, encode_page,
};
use tercet_streams::format::kafka::{BatchHead, join_batches};
use tercet_streams::{Header, NewRecord, Sequence, StreamRecord};

use crate::seeded;

const LIMITS: BatchLimits = BatchLimits { bytes_max: 4096, records_max: 8 };
const LARGE: BatchLimits = BatchLimits { bytes_max: 1 << 20, records_max: 1_000 };
/// The places of fields in a batch.
const VERSION: usize = 16;
const ATTRIBUTES: usize = 21;
const LAST_DELTA: usize = 23;
const FIRST_TIME: usize = 27;
const PRODUCER: usize = 43;
const COUNT: usize = 57;
const RECORDS: usize = 61;

type Compress = fn(&[u8]) -> Vec<u8>;

const COMPRESSIONS: [(&str, u8, Compress); 5] = [
    ("gzip", 1, gzip),
    ("snappy", 2, snappy),
    ("xerial", 2, xerial),
    ("lz4", 3, lz4),
    ("zstd", 4, zstd),
];

fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

fn snappy(plain: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(plain).unwrap()
}

/// Each block is below the limit, so that only their sum can exceed it.
fn xerial(plain: &[u8]) -> Vec<u8> {
    let mut out = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01".to_vec();
    for block in plain.chunks(1000).map(snappy) {
        out.put_u32(block.len().try_into().unwrap());
        out.extend(block);
    }
    out
}

fn lz4(plain: &[u8]) -> Vec<u8> {
    let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

fn zstd(plain: &[u8]) -> Vec<u8> {
    compress_to_vec(plain, CompressionLevel::Fastest)
}

fn record(value: impl Into<Bytes>) -> StreamRecord {
    StreamRecord { seq: 1, time_ms: 7, value: Some(value.into()), key: None, headers: Vec::new() }
}

fn numbered(records: impl IntoIterator<Item = StreamRecord>) -> Vec<StreamRecord> {
    (1..).zip(records).map(|(seq, record)| StreamRecord { seq, ..record }).collect()
}

fn sample() -> Vec<StreamRecord> {
    let headers = vec![Header { name: "name".to_owned(), value: Some("header".into()) }];
    vec![
        StreamRecord { key: Some("key".into()), headers, ..record("one") },
        StreamRecord { seq: 2, ..record("two ".repeat(8)) },
    ]
}

fn encoded(records: &[StreamRecord]) -> Vec<u8> {
    let mut out = Vec::new();
    encode_batch(&mut out, records);
    out
}

fn with_append_time(records: &[StreamRecord]) -> Vec<u8> {
    let mut out = Vec::new();
    encode_page(&mut out, records, &[], true);
    out
}

/// Makes neighbours with equal times likely.
fn in_two_times(records: &[StreamRecord]) -> Vec<StreamRecord> {
    records.iter().map(|it| StreamRecord { time_ms: it.time_ms % 2, ..it.clone() }).collect()
}

fn as_new(records: &[StreamRecord]) -> Vec<NewRecord> {
    let new = |StreamRecord { time_ms, value, key, headers, .. }| NewRecord {
        value,
        key,
        headers: headers.into(),
        time_ms: Some(time_ms),
    };
    records.iter().cloned().map(new).collect()
}

/// Sets the length and the checksum.
fn repaired(mut batch: Vec<u8>) -> Vec<u8> {
    let (size, checksum) = (u32::try_from(batch.len() - 12), crc32c::crc32c(&batch[ATTRIBUTES..]));
    batch[8..12].copy_from_slice(&size.unwrap().to_be_bytes());
    batch[VERSION + 1..ATTRIBUTES].copy_from_slice(&checksum.to_be_bytes());
    batch
}

fn patched(mut batch: Vec<u8>, at: usize, bytes: &[u8]) -> Vec<u8> {
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    repaired(batch)
}

fn compressed(batch: &[u8], codec: u8, compress: impl Fn(&[u8]) -> Vec<u8>) -> Vec<u8> {
    patched([&batch[..RECORDS], &compress(&batch[RECORDS..])].concat(), ATTRIBUTES, &[0, codec])
}

fn decode_within(batch: &[u8], limits: BatchLimits) -> Result<CheckedBatch, Code> {
    let raw = RawBatch::new(&Bytes::copy_from_slice(batch), limits);
    raw.and_then(|raw| raw.check(true)).map_err(|refusal| refusal.code)
}

fn decode(batch: &[u8]) -> Result<Vec<NewRecord>, Code> {
    decode_within(batch, LIMITS).map(|batch| batch.records.to_records())
}

/// Lengths around 64 need a second byte. Names of headers often repeat.
fn records() -> impl Strategy<Value = Vec<StreamRecord>> {
    let bytes = || {
        let size = prop_oneof![Just(0), 1..4_usize, 62..66_usize];
        prop::option::of((size, any::<u8>()).prop_map(|(size, byte)| Bytes::from(vec![byte; size])))
    };
    let header = (prop::sample::select(&["", "a", "größe"][..]), bytes())
        .prop_map(|(name, value)| Header { name: name.to_owned(), value });
    let time = prop_oneof![0..200_u64, 0..=i64::MAX.cast_unsigned()];
    (1..1_u64 << 40, vec((time, bytes(), bytes(), vec(header, 0..4)), 1..6)).prop_map(
        |(first, fields)| {
            let record = |(seq, (time_ms, value, key, headers))| StreamRecord {
                seq,
                time_ms,
                value,
                key,
                headers,
            };
            (first..).zip(fields).map(record).collect()
        },
    )
}

/// The other codec keeps headers in a map, and subtracts times in 32 bits.
fn for_other_codec(mut records: Vec<StreamRecord>) -> Vec<StreamRecord> {
    for record in &mut records {
        record.time_ms = 1_700_000_000_000 + record.time_ms % (1 << 30);
        record.headers.sort_by(|a, b| a.name.cmp(&b.name));
        record.headers.dedup_by(|a, b| a.name == b.name);
    }
    records
}

fn foreign(record: &StreamRecord) -> Record {
    let header = |header: &Header| (header.name.clone().into(), header.value.clone());
    Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: -1,
        producer_id: -1,
        producer_epoch: -1,
        timestamp_type: TimestampType::Creation,
        offset: record.seq.cast_signed() - 1,
        sequence: -1,
        timestamp: record.time_ms.cast_signed(),
        key: record.key.clone(),
        value: record.value.clone(),
        headers: record.headers.iter().map(header).collect(),
    }
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn records_come_back_as_they_were(records in records()) {
        let batch = decode_within(&encoded(&records), LIMITS).unwrap();
        prop_assert_eq!((batch.sequence, batch.records.to_records()), (None, as_new(&records)));
    }

    #[test]
    fn another_codec_reads_our_batches(records in records().prop_map(for_other_codec)) {
        // A response has other bytes before the batch.
        let mut out = vec![9; 3];
        encode_batch(&mut out, &records);
        let mut rest = Bytes::from(out).slice(3..);
        let read = RecordBatchDecoder::decode(&mut rest).unwrap().records;
        let read: Vec<_> = read.into_iter().map(|it| Record { sequence: -1, ..it }).collect();
        prop_assert_eq!(read, records.iter().map(foreign).collect::<Vec<_>>());
        prop_assert!(rest.is_empty());
    }

    #[test]
    fn a_cut_leaves_the_most_records_that_fit(
        records in records(),
        bytes_max in 0..900_usize,
        (keeps_first, has_append_time) in any::<(bool, bool)>(),
    ) {
        let encode = |count: usize| match has_append_time {
            true => with_append_time(&in_two_times(&records)[..count]),
            false => encoded(&records[..count]),
        };
        let fitting = (0..=records.len()).rfind(|count| encode(*count).len() <= bytes_max);
        let expected = fitting.unwrap().max(keeps_first.into());
        let mut cut = encode(records.len());
        prop_assert_eq!(cut_batches(&mut cut, bytes_max, keeps_first), records[..expected].last().map(|it| it.seq + 1));
        prop_assert_eq!(cut, encode(expected));
    }

    #[test]
    fn a_batch_with_the_append_time_has_one_time(records in records().prop_map(for_other_codec)) {
        let records = in_two_times(&records);
        let (mut rest, mut read) = (Bytes::from(with_append_time(&records)), Vec::new());
        while !rest.is_empty() {
            let batch = RecordBatchDecoder::decode(&mut rest).unwrap().records;
            prop_assert!(batch.iter().all(|it| it.timestamp == batch[0].timestamp));
            read.extend(batch.into_iter().map(|it| Record { sequence: -1, ..it }));
        }
        let marked = |it| Record { timestamp_type: TimestampType::LogAppend, ..foreign(it) };
        prop_assert_eq!(read, records.iter().map(marked).collect::<Vec<_>>());
    }

    #[test]
    fn we_read_the_batches_of_another_codec(records in records().prop_map(for_other_codec)) {
        let idempotent = |(sequence, record)| {
            Record { producer_id: 1 << 40, producer_epoch: 3, sequence, ..foreign(record) }
        };
        let written: Vec<_> = (50..).zip(&records).map(idempotent).collect();
        let options = RecordEncodeOptions { version: 2, compression: Compression::None };
        let mut out = Vec::new();
        RecordBatchEncoder::encode(&mut out, &written, &options).unwrap();
        let batch = decode_within(&out, LIMITS).unwrap();
        prop_assert_eq!(batch.sequence, Some(Sequence { producer: 1 << 40, epoch: 3, first: 50 }));
        prop_assert_eq!(batch.records.to_records(), as_new(&records));
    }
}

#[test]
fn no_records_make_no_batch() {
    assert!(encoded(&[]).is_empty());
}

#[test]
fn a_record_without_a_time_is_left_to_the_leader() {
    for time_ms in [-1_i64, -2] {
        let batch = patched(encoded(&[record("a")]), FIRST_TIME, &time_ms.to_be_bytes());
        let batch = decode_within(&batch, LIMITS).unwrap();
        assert_eq!(
            (batch.records.to_records()[0].time_ms, batch.records.has_times()),
            (None, false)
        );
    }
}

#[test]
fn each_compression_is_decoded_up_to_the_limit() {
    let records = [sample(), vec![StreamRecord { seq: 3, ..record("long ".repeat(500)) }]].concat();
    let plain = encoded(&records);
    let limits = |bytes_max| BatchLimits { bytes_max, ..LIMITS };
    // The framing does not count, as in a batch without compression.
    let size = records.iter().map(StreamRecord::bytes).sum();
    for (name, codec, compress) in COMPRESSIONS {
        let batch = compressed(&plain, codec, compress);
        let decoded = decode_within(&batch, limits(size)).expect(name);
        assert_eq!(decoded.records.to_records(), as_new(&records), "{name}");
        assert_eq!((decoded.records.bytes(), decoded.memory), (batch.len(), 0), "{name}");
        let unpacked = RawBatch::new(&batch.clone().into(), LIMITS).unwrap().check(false).unwrap();
        assert_eq!((unpacked.records.bytes(), unpacked.memory), (plain.len(), plain.len()));
        assert_eq!(unpacked.records.to_records(), as_new(&records), "{name}");
        assert_eq!(decode_within(&batch, limits(size / 2)), Err(Code::MessageTooLarge), "{name}");
        let cut = repaired(batch[..RECORDS.midpoint(batch.len())].to_vec());
        assert_eq!(decode(&cut), Err(Code::InvalidRecord), "{name}");
    }
}

#[test]
fn a_framing_that_some_consumers_cannot_read_is_stored_without_compression() {
    use lz4_flex::frame::{BlockMode, FrameEncoder, FrameInfo};
    let plain = encoded(&sample());
    let records = &plain[RECORDS..];
    let in_pieces = |compress: Compress| records.chunks(30).flat_map(compress).collect();
    let lz4_with = |info: FrameInfo| {
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(records).unwrap();
        encoder.finish().unwrap()
    };
    let checked = FrameInfo::new().block_checksums(true).content_checksum(true);
    let flipped = |mut bytes: Vec<u8>, at: fn(usize) -> usize| {
        let at = at(bytes.len());
        bytes[at] ^= 2;
        bytes
    };
    let size = u8::try_from(records.len()).unwrap();
    let block = lz4_flex::block::compress(records);
    let block_bytes = u8::try_from(block.len()).unwrap();
    let zstd_of_size = |stated| {
        [&[0x28, 0xb5, 0x2f, 0xfd, 0x20, stated, size << 3 | 1, size >> 5, 0], records].concat()
    };
    for (what, codec, bytes, is_portable) in [
        ("two members", 1, in_pieces(gzip), false),
        ("another version", 2, flipped(xerial(records), |_| 15), false),
        ("a byte after the frame", 3, [lz4(records), vec![7]].concat(), false),
        ("linked blocks", 3, lz4_with(FrameInfo::new().block_mode(BlockMode::Linked)), false),
        ("all options", 3, lz4_with(checked.content_size(Some(size.into()))), true),
        ("two frames", 4, in_pieces(zstd), false),
        ("two frames of LZ4", 3, in_pieces(lz4), false),
        ("two streams of snappy", 2, in_pieces(xerial), false),
        (
            "the legacy frame",
            3,
            [&[2, 0x21, 0x4c, 0x18, block_bytes, 0, 0, 0], &block[..]].concat(),
            false,
        ),
        ("a wrong size", 4, zstd_of_size(size + 1), false),
        ("the right size", 4, zstd_of_size(size), true),
    ] {
        let stored = decode_within(&compressed(&plain, codec, |_| bytes.clone()), LIMITS)
            .expect(what)
            .records;
        assert_eq!(
            (stored.is_compressed(), stored.to_records()),
            (is_portable, as_new(&sample())),
            "{what}"
        );
    }
}

#[test]
fn a_bomb_is_too_large_in_each_compression() {
    let plain = encoded(&[record(vec![0; 12 * LIMITS.bytes_max])]);
    for (name, codec, compress) in COMPRESSIONS {
        let bomb = compressed(&plain, codec, compress);
        assert!(bomb.len() < LIMITS.bytes_max, "{name}");
        assert_eq!(decode(&bomb), Err(Code::MessageTooLarge), "{name}");
    }
}

/// Neither input is complete, so a decoder that went on would find it corrupt.
#[test]
fn decompression_stops_at_the_limit() {
    let snappy_of_4_gib = vec![0xff, 0xff, 0xff, 0xff, 0x0f, 0];
    // A window of 8 MiB, and blocks that repeat one byte 128 Ki times.
    let zstd_of_runs =
        [&[0x28, 0xb5, 0x2f, 0xfd, 0, 0x68][..], &[2, 0, 0x10, 0].repeat(8)].concat();
    for (codec, input) in [(2, snappy_of_4_gib), (4, zstd_of_runs)] {
        let bomb = compressed(&encoded(&sample()), codec, |_| input.clone());
        assert_eq!(decode(&bomb), Err(Code::MessageTooLarge), "codec {codec}");
    }
}

#[test]
fn the_headers_of_all_records_share_one_limit() {
    let with = |count| {
        let headers = vec![Header { name: String::new(), value: None }; count];
        StreamRecord { headers, ..record("") }
    };
    let most = LIMITS.bytes_max / 16;
    let full = numbered([with(most - 1), with(1)]);
    assert_eq!(decode(&encoded(&full)), Ok(as_new(&full)));
    assert_eq!(decode(&encoded(&numbered([with(most), with(1)]))), Err(Code::MessageTooLarge));
}

#[test]
fn the_number_of_records_is_limited_and_must_be_true() {
    let of =
        |count| decode(&encoded(&numbered(vec![record("a"); count]))).map(|records| records.len());
    assert_eq!(of(LIMITS.records_max), Ok(LIMITS.records_max));
    assert_eq!(of(LIMITS.records_max + 1), Err(Code::MessageTooLarge));
    for count in [-1_i32, 0, 1, 3] {
        let batch = patched(encoded(&sample()), COUNT, &count.to_be_bytes());
        assert_eq!(decode(&batch), Err(Code::InvalidRecord), "{count} instead of 2");
        let last_delta = (count - 1).to_be_bytes();
        for batch in [batch, encoded(&sample())] {
            assert_eq!(decode(&patched(batch, LAST_DELTA, &last_delta)), Err(Code::InvalidRecord));
        }
    }
}

#[test]
fn records_with_wrong_offsets_are_numbered_in_their_order() {
    // From the 65th record on, the right offset takes a further byte.
    let timed = |(time_ms, record)| StreamRecord { time_ms, ..record };
    let records = Vec::from_iter((1..=70).rev().zip(sample().into_iter().cycle()).map(timed));
    let right = encoded(&numbered(records.clone()));
    for seq_at in [|_: u64| 1, |at: u64| 1 + 2 * at, |at: u64| 1 + (70 - at) % 70] {
        let wrong =
            (0..).zip(records.clone()).map(|(at, it)| StreamRecord { seq: seq_at(at), ..it });
        let plain = patched(encoded(&Vec::from_iter(wrong)), LAST_DELTA, &69_i32.to_be_bytes());
        let all = COMPRESSIONS.map(|(_, codec, with)| compressed(&plain, codec, with));
        for batch in all.iter().chain([&plain]) {
            let mut expected = decode_within(&right, LARGE).unwrap();
            (expected.memory, expected.records.is_rewritten) = (right.len(), true);
            assert_eq!(decode_within(batch, LARGE), Ok(expected));
        }
    }
}

#[test]
fn a_wrong_checksum_of_zstd_is_refused() {
    let mut batch = compressed(&encoded(&sample()), 4, zstd);
    *batch.last_mut().unwrap() ^= 1;
    assert_eq!(decode(&repaired(batch)), Err(Code::InvalidRecord));
}

#[test]
fn much_padding_is_refused_and_a_little_is_not_stored() {
    let plain = encoded(&sample());
    let cases: [(u8, Compress, usize, &[u8]); 8] = [
        // Empty blocks after the header.
        (1, gzip, 10, &[2, 8, 0x20, 0x80, 0]),
        (2, xerial, 16, &[0, 0, 0, 1, 0]),
        (3, lz4, 15, &[1, 0, 0, 0, 0]),
        (4, zstd, 6, &[0, 0, 0]),
        // Empty frames.
        (1, gzip, 0, &gzip(&[])),
        (2, xerial, 0, &xerial(&[])),
        (3, lz4, 0, &lz4(&[])),
        (4, zstd, 0, &zstd(&[])),
    ];
    for (codec, compress, at, padding) in cases {
        let whole = compress(&plain[RECORDS..]);
        let with = |bytes: usize| {
            let padding = padding.repeat(bytes / padding.len());
            let batch =
                compressed(&plain, codec, |_| [&whole[..at], &padding, &whole[at..]].concat());
            RawBatch::new(&batch.into(), LARGE).unwrap().check(true)
        };
        let stored = with(1_000).unwrap().records;
        assert_eq!((stored.bytes(), stored.to_records()), (plain.len(), as_new(&sample())));
        let refusal = with(100_000).unwrap_err();
        assert_eq!(refusal.code, Code::InvalidRecord);
        assert!(refusal.to_string().contains("empty blocks"), "{padding:?}: {refusal}");
    }
}

#[test]
fn a_producer_may_flush_after_each_record_or_each_byte() {
    let records = numbered(vec![record("the same line of a log, again and again"); 500]);
    for (bytes, stays_compressed) in [(47, true), (1, false)] {
        let batch = compressed(&encoded(&records), 1, |plain| {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), Default::default());
            for piece in plain.chunks(bytes) {
                encoder.write_all(piece).and_then(|()| encoder.flush()).unwrap();
            }
            encoder.finish().unwrap()
        });
        let stored = decode_within(&batch, LARGE).unwrap().records;
        assert_eq!(
            (stored.is_compressed(), stored.to_records()),
            (stays_compressed, as_new(&records))
        );
    }
}

#[test]
fn the_sizes_in_a_batch_must_be_true() {
    let whole = encoded(&numbered(vec![record("a"); 3]));
    let (first, size) = (RECORDS, whole.len());
    let lies = [
        ("a short record", patched(whole.clone(), first, &[whole[first] - 2])),
        ("a long record", patched(whole.clone(), first, &[whole[first] + 2])),
        ("a null of -2", patched(whole.clone(), first + 4, &[3])),
        ("a byte too many", repaired([&whole[..], &[0]].concat())),
        ("a byte too few", repaired(whole[..size - 1].to_vec())),
    ];
    assert_eq!(decode(&whole).unwrap().len(), 3);
    for (lie, batch) in lies {
        assert_eq!(decode(&batch), Err(Code::InvalidRecord), "{lie}");
        for (name, codec, compress) in COMPRESSIONS {
            let batch = compressed(&batch, codec, compress);
            assert_eq!(decode(&batch), Err(Code::InvalidRecord), "{lie} in {name}");
        }
    }
}

#[test]
fn a_megabyte_may_consist_of_the_smallest_records_or_headers() {
    let (limits, room) = (BatchLimits::of_bytes(8 << 20), 1_048_588 - RECORDS);
    let empty = encoded(&[record("")]);
    let count = room / (empty.len() - RECORDS);
    let batch = encoded(&numbered(vec![record(""); count]));
    assert_eq!(decode_within(&batch, limits).unwrap().records.count(), count);

    let headers = vec![Header { name: String::new(), value: None }; room / 2 - 10];
    let batch = encoded(&[StreamRecord { headers, ..record("") }]);
    assert_eq!(decode_within(&batch, limits).unwrap().records.header_count, room / 2 - 10);
}

#[test]
fn a_changed_byte_does_not_match_the_checksum() {
    let batch = encoded(&sample());
    for at in VERSION + 1..batch.len() {
        let mut changed = batch.clone();
        changed[at] ^= 1;
        assert_eq!(decode(&changed), Err(Code::CorruptMessage), "byte {at}");
    }
}

#[test]
fn each_unusable_batch_has_its_code() {
    let batch = encoded(&sample());
    let name = batch.windows(4).position(|bytes| bytes == b"name").unwrap();
    for (at, bytes, code) in [
        (VERSION, &[0][..], Code::UnsupportedForMessageFormat),
        (VERSION, &[1], Code::UnsupportedForMessageFormat),
        (ATTRIBUTES, &[0, 0x10], Code::InvalidRecord),
        (ATTRIBUTES, &[0, 0x20], Code::InvalidRecord),
        (ATTRIBUTES, &[0, 5], Code::UnsupportedCompressionType),
        (PRODUCER, &[0; 8], Code::InvalidRecord),
        (name, &[0xff], Code::InvalidRecord),
    ] {
        assert_eq!(decode(&patched(batch.clone(), at, bytes)), Err(code), "{bytes:?} at {at}");
    }
    assert_eq!(decode(&batch.repeat(2)), Err(Code::InvalidRecord));
    for size in 0..batch.len() {
        assert_eq!(decode(&batch[..size]), Err(Code::InvalidRecord), "{size} bytes");
    }
}

#[test]
fn a_mutated_batch_is_refused_or_within_the_limits() {
    let plain = encoded(&sample());
    let mut batches = COMPRESSIONS.map(|(_, codec, with)| compressed(&plain, codec, with)).to_vec();
    batches.push(plain);
    let byte = prop_oneof![any::<u8>(), Just(0), Just(0x7f), Just(0xff)];
    proptest!(seeded(), |(edits in vec((any::<Index>(), byte), 1..4))| {
        for mut batch in batches.clone() {
            // Most fields of the head mean nothing to the records.
            let tail = &mut batch[COUNT + 3..];
            for (at, byte) in &edits {
                *at.get_mut(tail) = *byte;
            }
            match decode(&repaired(batch)) {
                Ok(records) => prop_assert!((1..=LIMITS.records_max).contains(&records.len())),
                Err(code) => prop_assert!(matches!(code, Code::InvalidRecord | Code::MessageTooLarge)),
            }
        }
    });
}

/// Returns the records of each batch, as the other codec reads them.
fn foreign_batches(bytes: Vec<u8>) -> Vec<Vec<Record>> {
    RecordBatchDecoder::decode_all(&mut Bytes::from(bytes))
        .unwrap()
        .into_iter()
        .map(|it| it.records)
        .collect()
}

#[test]
fn joined_batches_have_the_same_records() {
    proptest!(seeded(), |(sent in vec((records().prop_map(for_other_codec), 0..16), 1..40))| {
        let (mut batches, mut seq, mut producer) = (Vec::new(), 1, (7, 0, 0));
        for (mut records, change) in sent {
            match change {
                0 => seq += 1,
                1 => producer.0 += 1,
                2 => producer.1 += 1,
                3 => producer.2 += 1,
                4 => records.iter_mut().for_each(|it| it.time_ms += 1 << 32),
                _ => {}
            }
            records.iter_mut().zip(seq..).for_each(|(record, seq)| record.seq = seq);
            let mut batch = encoded(&records);
            let attributes = if matches!(change, 5 | 6) { 8 << (change - 5) } else { 0 };
            let head = BatchHead { attributes, producer, ..BatchHead::of(&batch).unwrap() };
            head.seal(&mut batch);
            (seq, producer.2) = (head.next_seq(), producer.2 + head.count);
            batches.push(batch);
        }
        let (mut joined, apart) = (Vec::new(), batches.concat());
        join_batches(&mut joined, &mut batches.iter().map(Vec::as_slice));
        prop_assert!(joined.len() <= apart.len());
        prop_assert_eq!(foreign_batches(joined).concat(), foreign_batches(apart).concat());
    });
}

#[test]
fn single_records_are_joined_to_the_batch_that_has_them_all() {
    let timed = |at: u64| StreamRecord { time_ms: at * 37 % 1000, ..record([1; 55].as_slice()) };
    let records = numbered((0..200).map(timed));
    let (singles, mut joined) = (Vec::from_iter(records.chunks(1).map(encoded)), Vec::new());
    join_batches(&mut joined, &mut singles.iter().map(Vec::as_slice));
    assert_eq!(joined, encoded(&records));
}
