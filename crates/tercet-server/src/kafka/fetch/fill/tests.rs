use tercet_raft::Random;
use tokio::sync::{mpsc, watch};

use super::*;
use crate::command::{DriverCommand, NodeProgress, Page};
use crate::kafka::fetch::order::PartitionOrder;

/// The sequence number after the last record of each stream.
const END: u64 = 1_000_000;

/// The id of a stream whose consumer lacks only its last record.
const LIVE: u64 = 7777;

/// Returns a node in which the values of a stream have as many bytes as its id says.
fn node() -> NodeHandle {
    let (commands, mut inbox) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Some(DriverCommand::ReadMany { ranges, bytes_max, reply }) = inbox.recv().await {
            let mut room = bytes_max.max(1) as u64;
            let pages = ranges.into_iter().map(|range| {
                let value = Bytes::from(vec![0; range.source.id.unwrap().try_into().unwrap()]);
                let page = Page::of_stand_in(
                    &Range { bytes_max: range.bytes_max.min(room), ..range },
                    END,
                    |_| value.clone(),
                );
                room = room.saturating_sub(page.size().1);
                Ok(page)
            });
            reply.send_all(pages.collect());
        }
    });
    NodeHandle::of_stand_in(commands, watch::channel(NodeProgress::default()).1)
}

fn partition(value_bytes: u64) -> FetchPartition {
    let ends = Ends::new(1..END, None);
    let changes = watch::channel(ends).1;
    FetchPartition {
        source: ReadSource { id: Some(value_bytes), ..ReadSource::default() },
        bounds: StreamBounds { stream_id: value_bytes, ends, changes },
        isolation: Isolation::Committed,

        undecoded: Undecoded::Nothing,
        subscription: None,
    }
}

/// Returns the parts of a response in the order of its request, which has the id and the limit of
/// each.
async fn respond(
    node: &NodeHandle,
    turns: &mut PartitionOrder,
    request: &[(u64, usize)],
    bytes_max: usize,
) -> Vec<ResponseShare> {
    let mut filling = Filling::new(1, bytes_max, Instant::now() + Duration::from_secs(60));
    let ids = Vec::from_iter(request.iter().map(|(id, _)| *id));
    let partitions = Vec::from_iter(ids.iter().copied().map(partition));
    let span =
        |(id, bytes_max)| WantedRecords { seq: if id == LIVE { END - 1 } else { 1 }, bytes_max };
    let part = |(at, partition)| PartitionFill::new(at, partition, span(request[at]));
    let order = turns.first(usize::MAX, ids.iter().copied().enumerate());
    let mut parts = Vec::from_iter(order.into_iter().map(|at| part((at, &partitions[at]))));
    filling.fill(node, &ReadAhead::default(), &mut parts).await;
    turns.note(&ids, &filling.served, filling.served.len() < parts.len());
    parts.sort_by_key(|fill| fill.part.at);
    parts.into_iter().map(|fill| fill.part).collect()
}

#[tokio::test]
async fn only_the_first_record_exceeds_a_limit_and_no_partition_starves() {
    let node = node();
    for seed in 0..300 {
        let mut random = Random::new(seed);
        let mut size = || {
            let most = [10, 100, 1000, 5000][usize::try_from(random.below(4)).unwrap()];
            usize::try_from(random.below(most)).unwrap()
        };
        let request: Vec<_> = (0..4).map(|at| (size() as u64 / 4 * 4 + at, size())).collect();
        let bytes_max = size();
        let mut turns = PartitionOrder::default();
        let mut totals = [0; 4];
        for _ in 0..request.len() {
            let parts = respond(&node, &mut turns, &request, bytes_max).await;
            let first = parts.iter().position(|part| part.bytes > 0).expect("there are records");
            for (at, (part, (_, limit))) in parts.iter().zip(&request).enumerate() {
                assert_eq!(part.bytes, part.pieces.iter().map(Bytes::len).sum::<usize>());
                let may_exceed = at == first && part.resume_seq == 2;
                assert!(part.bytes <= *limit || may_exceed, "seed {seed}");
                totals[at] += part.resume_seq - 1;
            }
            let bytes: usize = parts.iter().map(|part| part.bytes).sum();
            let count: u64 = parts.iter().map(|part| part.resume_seq - 1).sum();
            assert!(bytes <= bytes_max || count == 1, "seed {seed}");
        }
        assert!(!totals.contains(&0), "seed {seed}: {totals:?}");
    }
}

#[tokio::test]
async fn a_partition_with_the_rest_of_the_room_keeps_its_turn() {
    let node = node();
    let mut turns = PartitionOrder::default();
    for larger in [0, 1, 0, 1] {
        let parts = respond(&node, &mut turns, &[(100, 10_000), (101, 10_000)], 11_000).await;
        assert!(parts[larger].bytes > 9000 && parts[1 - larger].bytes > 0, "{parts:?}");
    }
}

#[tokio::test]
async fn records_that_do_not_fit_are_not_read_without_end() {
    let node = node();
    let mut filling = Filling::new(1, usize::MAX, Instant::now() + Duration::from_secs(60));
    let partition = partition(1 << 20);
    let span = WantedRecords { seq: 1, bytes_max: 1000 };
    let mut parts = Vec::from_iter((0..100).map(|at| PartitionFill::new(at, &partition, span)));
    filling.fill(&node, &ReadAhead::default(), &mut parts).await;
    assert!(filling.records == 1 && filling.read_bytes < 2 * READ_BYTES_MAX);
}

#[tokio::test]
async fn of_partitions_whose_limit_allows_no_record_only_one_is_read() {
    let mut filling = Filling::new(1, usize::MAX, Instant::now() + Duration::from_secs(60));
    let partition = partition(1000);
    let span = WantedRecords { seq: 1, bytes_max: 1 };
    let mut parts = Vec::from_iter((0..100).map(|at| PartitionFill::new(at, &partition, span)));
    filling.fill(&node(), &ReadAhead::default(), &mut parts).await;
    assert_eq!((filling.records, filling.read_bytes), (1, filling.bytes));
}

#[tokio::test]
async fn a_live_partition_does_not_wait_for_backlogs_and_starves_none() {
    // With the second limit, a response has room for one record.
    for (bytes_max, expected) in [(20_000, [8, 2, 2, 2, 2]), (1, [2, 2, 2, 1, 1])] {
        let node = node();
        let mut turns = PartitionOrder::default();
        let mut counts = [0; 5];
        for _ in 0..8 {
            let request = [LIVE, 9000, 9001, 9002, 9003].map(|id| (id, 10_000));
            for part in respond(&node, &mut turns, &request, bytes_max).await {
                counts[part.at] += usize::from(part.bytes > 0);
            }
        }
        assert_eq!(counts, expected, "within {bytes_max} bytes");
    }
}

#[tokio::test]
async fn each_backlog_is_served_while_the_request_has_room() {
    // Java's default limits. The records have up to a megabyte, as the batches of librdkafka do.
    for (count, value_bytes) in [(8, 1000), (8, 900_000), (200, 1000)] {
        let request = Vec::from_iter((0..count).map(|at| (value_bytes + at, 1 << 20)));
        let parts = respond(&node(), &mut PartitionOrder::default(), &request, 50 << 20).await;
        let sizes = Vec::from_iter(parts.iter().map(|part| part.bytes));
        assert!(sizes.iter().all(|bytes| (1..=1 << 20).contains(bytes)), "{sizes:?}");
        assert!(sizes.iter().sum::<usize>() <= 2 * READ_BYTES_MAX, "{sizes:?}");
    }
}
