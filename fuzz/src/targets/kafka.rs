//! The requests of Kafka's clients, and the batches in them.

use bytes::Bytes;
use tercet_kafka::embedded::{assigned, owned};
use tercet_kafka::import::{CommittedRecords, split_batch};
use tercet_kafka::{Api, BatchLimits, RawBatch, Request, decode, encode_batch};
use tercet_streams::format::kafka::{BatchHead, BorrowedRecord, Reshaping};
use tercet_streams::{Header, ImportLimits, ImportedBatch, NewRecord, StreamRecord};

use super::{KIB, MIB, no_words};
use crate::Target;

pub(super) const REQUEST: Target = Target {
    name: "kafka_request",
    about: "a request of Kafka, or a batch in any compression: refused, or its records are served as they came",
    run,
    seeds,
    words: no_words,
    bytes_max: 8 * KIB,
    // The blocks of LZ4 have up to 4 MiB, or 8 in its legacy frames, and its decoder holds up to three.
    memory_max: 20 * MIB,
};

const LIMITS: BatchLimits = BatchLimits { bytes_max: 64 * KIB, records_max: 1000 };
/// The places of the attributes and of the records in a batch.
const ATTRIBUTES_AT: usize = 21;
const RECORDS_AT: usize = 61;

fn run(input: &[u8]) {
    read_batch(input);
    let partitions = assigned(Bytes::copy_from_slice(input));
    assert!(partitions.iter().map(|it| it.0.len() + 4 * it.1.len()).sum::<usize>() <= input.len());
    let Ok((_, request)) = decode(Bytes::copy_from_slice(input)) else { return };
    if let Request::JoinGroup(join) = &request {
        join.protocols.iter().for_each(|(_, subscription)| drop(owned(subscription.clone())));
        assert!(join.topics().is_sorted());
    }
    if let Request::Produce(produce) = request {
        produce.batches.iter().flat_map(|(_, batches)| batches).for_each(|(_, it)| read_batch(it));
    }
}

/// Corrects the length and the checksum of a batch, and decodes it.
fn records_of(batch: &[u8]) -> Option<Vec<NewRecord>> {
    let checksum = crc32c::crc32c(batch.get(ATTRIBUTES_AT..)?);
    let (length, mut batch) = (u32::try_from(batch.len() - 12).ok()?, batch.to_vec());
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    batch[ATTRIBUTES_AT - 4..ATTRIBUTES_AT].copy_from_slice(&checksum.to_be_bytes());
    let batch = Bytes::from(batch);
    import(&batch);
    let check =
        |may_stay_compressed| RawBatch::new(&batch, LIMITS).ok()?.check(may_stay_compressed).ok();
    let (stored, unpacked) = (check(true)?.records, check(false).expect("the same check").records);
    // A consumer gets these bytes as they are, so all that they state must be true.
    let (records, head) = (stored.to_records(), BatchHead::of(&batch).expect("it was checked"));
    assert_eq!((head.bytes, head.last_delta + 1), (batch.len(), head.count));
    assert_eq!((Ok(records.len()), &records), (head.count.try_into(), &unpacked.to_records()));
    assert_eq!(stored.content_bytes, records.iter().map(NewRecord::bytes).sum::<usize>());
    let mut rest = if head.is_compressed() { &[] } else { &batch[RECORDS_AT..] };
    let offsets =
        std::iter::from_fn(|| BorrowedRecord::decode(&mut rest)).map(|it| it.offset_delta);
    assert!(offsets.eq(0..head.count) != stored.is_rewritten || head.is_compressed());
    Some(records)
}

/// Takes a batch as an import does. Any reader must find the records that it states.
fn import(batch: &Bytes) {
    let limits = ImportLimits {
        record_bytes_max: KIB,
        plain_bytes_max: 64 * KIB,
        zeroes_missing_times: true,
    };
    let kept = CommittedRecords::of(batch.clone(), 1, u64::MAX, &[(0, 0)]).batches;
    let reshaping = Reshaping {
        batch_bytes_max: 128,
        plain_bytes_max: limits.plain_bytes_max,
        replaces_header_names: true,
    };
    let pieces = reshaping.apply(&kept, 1);
    let Ok(Some(checked)) = ImportedBatch::check(kept, 1, &limits) else { return };
    let mut records = Vec::new();
    checked.for_each(&mut |record| records.push(record));
    assert_eq!(records.iter().filter(|record| record.seq > 1).count(), checked.count());

    // Its pieces have the same records. A very wide batch was taken only in part.
    let Some(mut pieces) = pieces.expect("the batch is sound") else { return };
    let mut of_pieces = Vec::new();
    while !pieces.is_empty() && of_pieces.len() < records.len() {
        let piece = ImportedBatch::check(split_batch(&mut pieces).2, 1, &limits);
        let Ok(Some(piece)) = piece else { panic!("a piece is refused: {piece:?}") };
        piece.for_each(&mut |record| of_pieces.push(record));
    }
    assert!(of_pieces.starts_with(&records));
}

fn batch_of(records: &[NewRecord]) -> Vec<u8> {
    let stored = |(seq, NewRecord { value, key, headers, time_ms })| StreamRecord {
        seq,
        time_ms: time_ms.unwrap_or_default(),
        value,
        key,
        headers: headers.to_vec(),
    };
    let mut batch = Vec::new();
    encode_batch(&mut batch, &(1..).zip(records.iter().cloned()).map(stored).collect::<Vec<_>>());
    batch
}

fn read_batch(batch: &[u8]) {
    let Some(mut records) = records_of(batch) else { return };
    records.iter_mut().for_each(|record| _ = record.time_ms.get_or_insert(5));
    assert_eq!(records_of(&batch_of(&records)), Some(records));
}

fn seeds() -> Vec<Vec<u8>> {
    let headers = vec![Header { name: "h".to_owned(), value: None }].into();
    let record =
        NewRecord { key: Some(Bytes::new()), headers, ..Bytes::from_static(b"value").into() };
    let batch = batch_of(&[record, NewRecord::default()]);
    let (head, records) = batch.split_at(RECORDS_AT);
    let size = u8::try_from(records.len()).expect("they are short");
    // Each compression can store bytes as they are. The checksum of gzip is left wrong.
    let stored: [(&[u8], &[u8]); 4] = [
        (
            &[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0, 1, size, 0, !size, 0xff],
            &[0, 0, 0, 0, size, 0, 0, 0],
        ),
        (&[size, (size - 1) << 2], &[]),
        (&[4, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82, size, 0, 0, 0x80], &[0; 4]),
        (&[0x28, 0xb5, 0x2f, 0xfd, 0, 0, size << 3 | 1, size >> 5, 0], &[]),
    ];
    let mut seeds = vec![batch.clone()];
    for (codec, (before, after)) in (1..).zip(stored) {
        let mut seed = [head, before, records, after].concat();
        seed[ATTRIBUTES_AT + 1] = codec;
        assert_eq!(records_of(&seed).is_some(), codec > 1, "the seed of codec {codec}");
        seeds.push(seed);
    }
    // Zeros are empty strings and arrays, or null in the flexible encoding, and so make a valid body.
    for (api, versions) in Api::ALL {
        let header = |version: i16| [(api as i16).to_be_bytes(), version.to_be_bytes()].concat();
        seeds.extend(
            [*versions.start(), *versions.end()].map(|it| [header(it), vec![0; 64]].concat()),
        );
    }
    seeds
}
