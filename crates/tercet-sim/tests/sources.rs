//! The two parsers of what an import fetches, on generated logs of Kafka.

use bytes::Bytes;
use tercet_kafka::import::{CommittedRecords, split_batch};
use tercet_raft::Random;
use tercet_sim::source::{LIMITS, Source};
use tercet_streams::ImportedBatch;
use tercet_streams::format::kafka::BatchHead;

use crate::support::for_seeds;

fn below(random: &mut Random, bound: usize) -> usize {
    usize::try_from(random.below(bound as u64)).unwrap()
}

#[test]
fn any_answer_yields_the_committed_records_of_its_whole_batches() {
    for_seeds("a source", 0..8_000, |seed| {
        let random = &mut Random::new(seed);
        let source = Source::draw(random, 40, 30);
        for _ in 0..10 {
            let offset = random.below(source.end + 1);
            let written = source.end.min(offset + random.below(2 * source.end + 1));
            let answer = source.fetch(offset, written, below(random, 5_000));
            let (mut left, mut next_offset) = (answer.bytes.len(), offset);
            for (offsets, bytes) in source.batches.iter().filter(|it| it.0.end > offset) {
                if bytes.len() > left || offsets.end > answer.stable_offset {
                    break;
                }
                (left, next_offset) = (left - bytes.len(), offsets.end);
            }
            let (part, records) = answer.import(offset);
            assert_eq!(part.next_seq, next_offset + 1, "from {offset}");
            assert_eq!(records, source.records_in(offset..next_offset), "from {offset}");
            let ends = part.batches.iter().flat_map(|it| [it.seqs().start, it.seqs().end]);
            assert!([part.first_seq].into_iter().chain(ends).chain([part.next_seq]).is_sorted());
        }
        Ok(())
    });
}

#[test]
fn a_damaged_batch_is_refused_or_has_the_records_that_it_states() {
    for_seeds("a damaged source", 0..8_000, |seed| {
        let random = &mut Random::new(seed);
        for (offsets, sound) in Source::draw(random, 30, 30).batches {
            let (mut bytes, at) = (sound.to_vec(), below(random, sound.len()));
            bytes[at] ^= [1 << random.below(8), 0x7f, 0xff][below(random, 3)];
            // With a right checksum, the damage reaches the code behind it.
            let head = BatchHead::of(&bytes).filter(|_| random.chance(80));
            head.inspect(|head| head.seal(&mut bytes));
            let (bytes, from) = (Bytes::from(bytes), offsets.start + random.below(3));
            let mut found =
                CommittedRecords::of(bytes.clone(), from, u64::MAX, &[(0, i64::MAX), (1, -1)]);
            // The checksum begins after the offset, the length and the leader's epoch.
            assert!(head.is_some() || at < 16 || found.next_offset == from, "byte {at}");
            for bytes in [bytes, split_batch(&mut found.batches).2] {
                let Ok(Some(batch)) = ImportedBatch::check(bytes, from, &LIMITS) else { continue };
                let mut seqs = Vec::new();
                batch.for_each(&mut |record| seqs.push(record.seq));
                assert!(seqs.len() == batch.count() && seqs.is_sorted_by(|a, b| a < b));
                assert!(seqs.iter().all(|seq| *seq > from && batch.seqs().contains(seq)));
            }
        }
        Ok(())
    });
}
