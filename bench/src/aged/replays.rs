//! Replays topics that are in no cache, while a consumer follows compressed batches.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::ensure;
use bytes::{Buf as _, Bytes};
use flate2::write::GzEncoder;
use tercet_client::Client;
use tercet_kafka::{BATCH_HEAD_BYTES, encode_batch};
use tercet_streams::StreamRecord;
use tercet_testkit::kafka::{self, Connection, fetch_topic, make, sealed};

use super::files::{forget, from_disk, read_files, segments};
use super::topics::{Kind, Topics};
use super::{Subject, report};
use crate::load::drive;
use crate::{TOPIC, mib, per_second, write_back};

/// The least time for which the live consumer is measured, and the pause between its records.
const LIVE: (Duration, Duration) = (Duration::from_secs(8), Duration::from_millis(5));

/// Topics with the next offset of each partition.
pub(super) type Offsets = Vec<(String, Vec<i64>)>;

/// Fetches until all partitions are at their ends, with the default limits of Java's client and without
/// a wait. Moves the offsets on, and returns the size of the batches.
fn fetch_all(connection: &mut Connection, topics: &mut Offsets) -> anyhow::Result<u64> {
    let mut bytes = 0;
    loop {
        let wanted = topics
            .iter()
            .map(|(name, offsets)| fetch_topic(name, (0..).zip(offsets.iter().copied()), 1 << 20));
        let request =
            make!(FetchRequest { min_bytes: 1, max_bytes: 50 << 20, topics: wanted.collect() });
        let response = connection.ask(4, &request)?;
        let mut is_at_end = true;
        for ((name, offsets), topic) in topics.iter_mut().zip(response.responses) {
            for (offset, fetched) in offsets.iter_mut().zip(topic.partitions) {
                let partition = fetched.partition_index;
                let code = fetched.error_code;
                ensure!(code == 0, "partition {partition} of {name} gets the code {code}");
                let mut batches = fetched.records.unwrap_or_default();
                bytes += batches.len() as u64;
                while !batches.is_empty() {
                    let first_offset = (&batches[..]).get_i64();
                    let length = (&batches[8..]).get_u32();
                    let last_delta = (&batches[23..]).get_i32();
                    ensure!(
                        first_offset == *offset,
                        "partition {partition} of {name} skips {offset}"
                    );
                    *offset += i64::from(last_delta) + 1;
                    batches.advance(12 + length as usize);
                }
                is_at_end &= *offset == fetched.high_watermark;
            }
        }
        if is_at_end {
            return Ok(bytes);
        }
    }
}

/// Evicts files from the page cache, and waits 4 s for each GiB. A virtual machine returns the freed memory to its host,
/// and its disk stalls meanwhile, even without readers.
fn evict(files: &[PathBuf]) -> anyhow::Result<()> {
    forget(files)?;
    let bytes: u64 = files.iter().filter_map(|it| it.metadata().ok()).map(|it| it.len()).sum();
    std::thread::sleep(Duration::from_secs(bytes >> 28));
    Ok(())
}

/// Does something while a consumer follows gzip batches. Also returns the p99 from a write to that consumer.
fn beside_consumer<T: Send>(
    subject: &Subject<'_>,
    work: impl FnOnce() -> anyhow::Result<T> + Send,
) -> anyhow::Result<(T, Duration)> {
    let Subject { cluster, brokers, .. } = subject;
    cluster.run(cluster.client().stream(TOPIC).create(Default::default()))?;
    let (mut plain, value) = (Vec::new(), Some(vec![b'x'; 1000].into()));
    encode_batch(
        &mut plain,
        &[StreamRecord { seq: 1, time_ms: 1, value, key: None, headers: Vec::new() }],
    );
    plain[22] |= 1;
    let mut encoder = GzEncoder::new(plain[..BATCH_HEAD_BYTES].to_vec(), Default::default());
    encoder.write_all(&plain[BATCH_HEAD_BYTES..])?;
    let produce = kafka::produce(TOPIC, [0], &sealed(encoder.finish()?));
    let mut connection = Connection::open(&brokers[cluster.await_leader()? - 1])?;
    let (mut offsets, mut times) = (vec![(TOPIC.to_owned(), vec![0])], Vec::new());
    let result = std::thread::scope(|scope| {
        let work = scope.spawn(work);
        while !work.is_finished() || times.is_empty() {
            let begun = Instant::now();
            let written = connection.ask(3, &produce)?.responses[0].partition_responses.remove(0);
            ensure!(written.error_code == 0, "{written:?}");
            fetch_all(&mut connection, &mut offsets)?;
            times.push(begun.elapsed());
            std::thread::sleep(LIVE.1);
        }
        work.join().expect("the work does not panic")
    })?;
    cluster.run(cluster.client().stream(TOPIC).delete())?;
    times.sort_unstable();
    Ok((result, times[times.len() * 99 / 100]))
}

/// Replays topics at the leader, each time from the disk, and compares that with reading its files in order.
pub(super) fn replay(
    subject: &Subject<'_>,
    what: &str,
    topics: &Offsets,
    target: &str,
) -> anyhow::Result<()> {
    let Subject { cluster, brokers, .. } = subject;
    write_back(cluster)?;
    let leader = cluster.await_leader()?;
    let (files, pid, own) = (segments(cluster, leader)?, cluster.pid(leader)?, std::process::id());
    evict(&files)?;
    let ((), quiet) = beside_consumer(subject, || {
        std::thread::sleep(LIVE.0);
        Ok(())
    })?;
    let (before, begun) = (from_disk(own)?, Instant::now());
    let (took, beside_files) =
        beside_consumer(subject, || read_files(&files).map(|()| begun.elapsed()))?;
    let of_files = per_second(mib(from_disk(own)? - before), took);

    evict(&files)?;
    let (mut bytes, mut took, mut read) = (0, Duration::ZERO, 0);
    let (passes, during) = beside_consumer(subject, || {
        let mut passes = 0;
        while took < LIVE.0 {
            forget(&files)?;
            let mut connection = Connection::open(&brokers[leader - 1])?;
            let mut offsets = topics.clone();
            let (before, begun) = (from_disk(pid)?, Instant::now());
            bytes += fetch_all(&mut connection, &mut offsets)?;
            (passes, took, read) =
                (passes + 1, took + begun.elapsed(), read + from_disk(pid)? - before);
        }
        Ok(passes)
    })?;
    let rate = per_second(mib(bytes), took);
    let measured = format!(
        "{:.1} MiB at {rate:.0} MiB/s, {:.2} of the files' {of_files:.0}; {:.1}× its size from the disk; the live p99 is \
         {:.1}× the quiet {quiet:.1?} ({:.1}× while the files are read)",
        mib(bytes / passes),
        rate / of_files,
        mib(read) / mib(bytes),
        during.div_duration_f64(quiet),
        beside_files.div_duration_f64(quiet),
    );
    report(&format!("a cold replay of {what}"), &measured, target);
    Ok(())
}

/// Replays a quiet topic that has a 500th of the log, before and after cleaning, and then many young partitions.
pub(super) fn quiet_topic(program: &Path) -> anyhow::Result<()> {
    let subject = Subject::start(program, crate::cluster(program, 3)?)?;
    drive(&subject.cluster, (8, 4000, Duration::MAX), |client: Client, _| async move {
        static VALUE: [u8; 16_000] = [b'x'; 16_000];
        client.stream("quiet").append([Bytes::from_static(&VALUE[..256])]).await?;
        Ok(client.stream("busy").append(vec![Bytes::from_static(&VALUE); 8]).await.map(drop)?)
    })?;
    let quiet = vec![("quiet".to_owned(), vec![0])];
    replay(&subject, "a quiet topic", &quiet, "p99 3×")?;
    subject.tercet(&["clean"])?;
    replay(&subject, "that topic after cleaning", &quiet, "3× its size; p99 3×")?;
    Topics::create(&subject.cluster)?.write(&subject.cluster, Kind::Kept, 4)?;
    replay(&subject, "6,000 young partitions", &Topics::kept(), "p99 3×")
}
