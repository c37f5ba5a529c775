//! A success is true: what a command or a metric reports is what the cluster has.

use anyhow::ensure;
use tercet_kafka::{Code, encode_batch};
use tercet_streams::StreamRecord;
use tercet_testkit::kafka::sealed;

use crate::api::foreign::{appended, expect_of, repeated};
use crate::kafka::frames::{next_code, produce, send, start_empty, with_sequence};
use crate::support::operator::{Running, soon};
use crate::{has, metrics, not_run, on_three};

/// The place of the time from which the records of a batch count theirs.
const FIRST_TIME_AT: usize = 27;

/// Returns Kafka's batch of one record with the key `k`.
fn batch_of(value: &'static str, time_ms: i64) -> Vec<u8> {
    let record = StreamRecord {
        seq: 1,
        time_ms: 0,
        value: Some(value.into()),
        key: Some("k".into()),
        headers: Vec::new(),
    };
    let mut batch = Vec::new();
    encode_batch(&mut batch, &[record]);
    batch[FIRST_TIME_AT..][..8].copy_from_slice(&time_ms.to_be_bytes());
    sealed(batch)
}

/// Sends a batch to the topic `t` on a new connection, and checks that the answer has one of these codes.
fn expect_code(address: &str, batch: &[u8], codes: &[Code]) -> anyhow::Result<()> {
    let found = next_code(&mut send(address, &[produce(-1, 0, batch)])?)?;
    let is_expected = codes.iter().any(|code| found == Some(*code as i16));
    ensure!(is_expected, "the code is {found:?}, and none of {codes:?}");
    Ok(())
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_retry_across_a_deletion_is_refused() {
    on_three("a_retry_across_a_deletion_is_refused", 1, |cluster, _| {
        let load = "tercet submit --stream orders --key order-1 paid";
        let routed = "tercet submit --stream users --record-key k1 --key user-1 Ada";
        let refused =
            |reason| format!("error: stream orders: it was deleted [..]({reason}, [...][exit 1]");
        let post = "curl -sS -o /dev/null -w '%{http_code}' -H 'idempotency-key: order-1' \
                    -H 'content-type: text/plain' -d paid $N/v1/streams/orders/records";
        expect_of(
            cluster,
            &[
                (load, &appended(1)),
                (load, &repeated(1)),
                ("tercet stream delete orders", "[...]"),
                (load, &refused("NOT_FOUND")),
                (post, "404"),
                // The new stream has a record with the number of the first answer.
                ("tercet submit --stream orders other", &appended(1)),
                (load, &refused("RECREATED")),
                (post, "409"),
                ("tercet submit --stream orders --key order-1b paid", &appended(2)),
                ("tercet stream create users --partitions 4", "[...]"),
                (&format!("{routed}; {routed}"), "[...]by an earlier request[...]"),
                ("tercet stream delete users; tercet stream create users --partitions 4", "[...]"),
                (routed, "error: [..](RECREATED, [...][exit 1]"),
                ("tercet clean", "[...]"),
            ],
        )?;
        cluster.stop_all()?;
        expect_of(
            cluster,
            &[
                (load, &refused("RECREATED")),
                ("tercet submit --stream orders --key order-1b paid", &repeated(2)),
                ("tercet read --stream orders", "other\npaid\n"),
            ],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_reused_sequence_is_refused_after_a_compaction() {
    on_three("a_reused_sequence_is_refused_after_a_compaction", 1, |cluster, _| {
        let (leader, addresses) = start_empty(cluster)?;
        let address = &addresses[leader - 1];
        expect_of(cluster, &[("tercet stream create t --compact", "[...]")])?;
        expect_code(address, &with_sequence(batch_of("first", 1), 0), &[Code::None])?;
        expect_code(address, &with_sequence(batch_of("second", 1), 1), &[Code::None])?;
        expect_of(cluster, &[("tercet stream compact t", "t is compacted to 1 record [..]\n")])?;

        let reused = with_sequence(batch_of("other", 1), 0);
        expect_code(
            address,
            &reused,
            &[Code::NotLeaderOrFollower, Code::OutOfOrderSequenceNumber],
        )?;
        expect_code(address, &reused, &[Code::OutOfOrderSequenceNumber])?;
        // A true retry may have another time.
        expect_code(address, &with_sequence(batch_of("first", 2), 0), &[Code::None])?;
        expect_of(cluster, &[("tercet read --stream t", "second\n")])
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_time_before_1970_is_refused() {
    on_three("a_time_before_1970_is_refused", 1, |cluster, _| {
        let (leader, addresses) = start_empty(cluster)?;
        let address = &addresses[leader - 1];
        expect_of(cluster, &[("tercet stream create t", "[...]")])?;
        expect_code(address, &batch_of("1969", -2), &[Code::InvalidTimestamp])?;
        expect_code(address, &batch_of("without a time", -1), &[Code::None])?;
        expect_code(address, &batch_of("1970", 0), &[Code::None])?;
        expect_of(cluster, &[("tercet read --stream t", "without a time\n1970\n")])
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_backup_with_a_corrupt_older_file_fails() {
    on_three("a_backup_with_a_corrupt_older_file_fails", 1, |cluster, _| {
        let failure = "error: b/0000000001.backup: [..]back up into a new directory\n[exit 1]";
        expect_of(
            cluster,
            &[
                ("for it in a b; do tercet submit $it; tercet backup b; done", "[...]"),
                ("printf damage | dd of=b/0000000001.backup bs=1 seek=100 conv=notrunc", "[...]"),
                ("tercet backup b", failure),
                ("tercet backup new", "backed up records 1 to 2 [..]\n"),
            ],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_bench_leaves_nothing_behind() {
    on_three("a_bench_leaves_nothing_behind", 1, |cluster, _| {
        for load in ["submit", "submit --stream", "submit --submitter", "read", "tail"] {
            let bench =
                format!("tercet bench {load} --clients 2 --rate 100 --warm-up 0s --duration 1s");
            expect_of(cluster, &[(&bench, "[...]throughput[...]")])?;
            let streams = cluster.run(cluster.client().streams())?;
            let is_untouched = matches!(&streams[..], [default] if default.next_seq == 1);
            ensure!(is_untouched, "{load} has left {streams:?}");
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_group_that_is_stuck_on_its_first_record_has_a_lag() {
    let name = "a_group_that_is_stuck_on_its_first_record_has_a_lag";
    if !has("kcat") {
        return not_run(name, "it needs the command kcat");
    }
    on_three(name, 1, |cluster, _| {
        let (leader, addresses) = start_empty(cluster)?;
        expect_of(cluster, &[("tercet submit --stream t a b c", "[...]")])?;
        let join = |group: &str, start: &str| {
            let brokers = addresses.join(",");
            let settings = format!(
                "-X client.id={group} -X auto.offset.reset={start} -X enable.auto.commit=false"
            );
            Running::start(&format!(
                "kcat -b {brokers} -u -q -G {group} {settings} -f 'got %s\\n' t"
            ))
        };
        let mut stuck = join("stuck", "earliest")?;
        // This one wants only what comes later, so it lacks nothing.
        let _waiting = join("waiting", "latest")?;
        stuck.expect("got a")?;
        soon(|| {
            let text = metrics(cluster, leader)?;
            for series in [
                "tercet_consumer_lag{stream=\"t\",consumer=\"stuck\"} 3\n",
                "tercet_consumer_lag_age_seconds{stream=\"t\",consumer=\"stuck\"} ",
                "tercet_consumer_lag{stream=\"t\",consumer=\"waiting\"} 0\n",
            ] {
                ensure!(text.contains(series), "the metrics lack {series}");
            }
            Ok(())
        })?;

        // With `-c`, it leaves its group after one record, as a program that fails there.
        let brokers = addresses.join(",");
        let failing = format!(
            "kcat -b {brokers} -q -c 1 -G failed -X auto.offset.reset=earliest \
             -X enable.auto.offset.store=false t"
        );
        expect_of(cluster, &[(failing.as_str(), "a\n")])?;
        soon(|| expect_of(cluster, &[("tercet groups failed", "[...]\n[..]Empty[..]\n[...]")]))?;
        let series = "tercet_consumer_lag{stream=\"t\",consumer=\"failed\"} 3\n";
        ensure!(metrics(cluster, leader)?.contains(series), "the metrics lack {series}");
        Ok(())
    });
}
