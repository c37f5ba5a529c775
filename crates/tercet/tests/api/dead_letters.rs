//! Dead jobs on real nodes: their letters, their retries, and the counts that an operator sees.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tercet_client::{ApiError, Reason};

use super::foreign::{appended, expect_of};
use crate::faults::cleaning::on_small_disks;
use crate::support::operator::{at, says, soon};
use crate::{PATIENCE, on_three};

/// Returns a command that waits until the queue `q` has given up so many jobs.
fn await_deaths(count: u64) -> String {
    format!("until tercet queue show q --json | grep -q '\"died\":{count}'; do sleep 0.05; done")
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_retry_reaches_only_its_queue_and_only_its_job() {
    on_three("a_retry_reaches_only_its_queue_and_only_its_job", 1, |cluster, _| {
        let fail = |deaths| {
            format!(
                "tercet queue work q --until-empty -- false 2>/dev/null; {}",
                await_deaths(deaths)
            )
        };
        let work = "tercet queue work q --until-empty -- sh -c 'echo $TERCET_JOB_SEQ $(wc -c)'";
        let large = "head -c 1048576 /dev/zero | tr '\\0' x | tercet submit - --stream orders";
        let cases = [
            ("tercet submit --stream orders order-1", &*appended(1)),
            (&format!("{large} >/dev/null"), ""),
            ("tercet read orders --consumer billing | wc -l", "2\n"),
            ("tercet queue create q --topic orders --max-deliveries 1", "[..]\n"),
            (&fail(2), ""),
            ("tercet trim --stream orders --keep 0", "orders begins with record 3\n"),
            ("tercet queue retry q", "retried 2 dead letters\n"),
            ("tercet read orders --consumer billing", ""),
            (
                "until tercet queues --json | grep -q 'oldest_age_ms\":[0-9]'; do sleep 0.05; done",
                "",
            ),
            ("tercet trim --stream orders.dead --keep 0", "error: [..]STILL_NEEDED[..]\n[exit 1]"),
            (work, "1 7\n2 1048576\n"),
            // The same number in a new topic is another job.
            ("tercet submit --stream orders 'pay ada'", &appended(3)),
            (&fail(3), ""),
            ("tercet stream delete orders", "[..]\n"),
            ("tercet submit --stream orders a b 'pay ada'", &appended("1 to 3")),
            (work, "1 1\n2 1\n3 7\n"),
            ("tercet queue retry q", "retried 0 dead letters\nwarning: skipped 1 [..]\n"),
            (work, ""),
            ("tercet queue show q --json", "[..]\"dead\":0,[..]\"lost\":0,[..]\n"),
            ("tercet stream create table --compact", "[..]\n"),
            (
                "tercet queue set q --dead-letters table",
                "error: [..]cannot be compacted[..]\n[exit 1]",
            ),
            // No worker has looked at these.
            ("tercet queue create late --topic later 2>/dev/null", "[..]\n"),
            ("tercet submit --stream later a b c", &appended("1 to 3")),
            ("tercet trim --stream later --keep 0 --accept-loss", "[...]"),
            ("tercet queue show late --json", "[..]\"lost\":3,[..]\n"),
        ];
        expect_of(cluster, &cases)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_retry_takes_a_job_that_has_just_died() {
    on_three("a_retry_takes_a_job_that_has_just_died", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let client = cluster.client();
        let queue = client.queue("q");
        cluster.run(client.stream("jobs").append(["a", "b", "c"]))?;
        cluster.run(queue.create("jobs"))?;
        // The leader pauses after each letter, so the later jobs wait for theirs.
        for _ in 0..5 {
            for job in cluster.run(queue.acquire(3, PATIENCE))? {
                cluster.run(job.reject())?;
            }
            cluster.run(queue.retry_dead_letters())?;
            let info = cluster.run(queue.info())?;
            ensure!((info.dead, info.waiting) == (0, 3), "{info:?}");
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_rejected_job_does_not_keep_the_disks_full() {
    on_small_disks("a_rejected_job_does_not_keep_the_disks_full", |cluster| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let client = cluster.client();
        let all = at(cluster, &[1, 2, 3]);
        says(&format!("queue create q --topic jobs {all}"), 0, "")?;
        let fill = || client.atomic().append(&client.stream("jobs"), [vec![b'x'; 100 << 10]]);
        let is_full = |error: ApiError| error.reason == Reason::DiskFull;
        while !cluster.run(fill().timeout(Duration::from_secs(2)).send()).is_err_and(is_full) {}

        let queue = client.queue("q");
        let first = cluster.run(queue.acquire(1, PATIENCE))?.pop().context("no job")?;
        cluster.run(first.reject())?;
        while cluster.run(queue.info())?.waiting > 0 {
            for job in cluster.run(queue.acquire(100, PATIENCE))? {
                cluster.run(job.accept())?;
            }
        }
        soon(|| says(&format!("trim --stream jobs --keep 0 {all}"), 0, "begins with"))?;
        soon(|| says(&format!("submit --stream other a {all}"), 0, "ok"))?;

        says(&format!("queue retry q {all}"), 0, "retried 1 dead letter")?;
        let job = cluster.run(queue.acquire(1, PATIENCE))?.pop().context("the job is lost")?;
        let seq = job.record().seq;
        let bytes = job.record().value.as_ref().map(|value| value.len());
        ensure!(seq == 1 && bytes == Some(100 << 10), "job {seq} has {bytes:?} bytes");
        cluster.run(job.accept())?;
        cluster.stop_all()
    });
}
