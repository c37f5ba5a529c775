//! Queues on the command line and over HTTP, with tokens, and across restarts and restores.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use tercet_client::{ApiError, Client, Reason};
use tokio::time::timeout;

use super::foreign::{appended, expect_of};
use super::streams_http::{Port, with_curl};
use crate::cli::backups::restore;
use crate::faults::cleaning::on_small_disks;
use crate::security::secrets::init;
use crate::support::operator::{at, says, soon};
use crate::{PATIENCE, on_three, on_three_with};

#[test]
#[ignore = "run by cargo xtask test"]
fn a_queue_runs_a_program_for_each_job() {
    on_three("a_queue_runs_a_program_for_each_job", 1, |cluster, _| {
        let work = |rest: &str| format!("tercet queue work q --until-empty {rest}");
        let judge = "-- sh -c 'case $TERCET_JOB_SEQ in 1) exit 65;; 2) exit 1;; esac; echo $TERCET_JOB_KEY'";
        let failed = "record 2 of jobs, attempt [..] has failed: [..]\n";
        let cases = [
            ("tercet queue show q", "error: there is no queue [..](NOT_FOUND)\n[exit 1]"),
            (
                "tercet queue create q --topic jobs --max-deliveries 2",
                "the queue q exists, with 0 waiting jobs ([..]jobs.dead)\nnote: the topic jobs does not exist[..]\n",
            ),
            ("tercet queue create q --topic jobs", "error: [..](EXISTS, not appended)\n[exit 1]"),
            ("tercet queue create r --topic jobs:1", "error: [..]partition[..]\n[exit 1]"),
            (
                "tercet queue set q --dead-letters jobs",
                "error: [..]would be jobs again[..]\n[exit 1]",
            ),
            (
                "tercet submit --stream jobs --record-key k '$(touch x)' '; touch x' c",
                &appended("1 to 3"),
            ),
            (&work("-- ./missing"), "error: ./missing is no executable file[..]\n[exit 2]"),
            (&work("--results jobs -- cat"), "error: each result would be a new job[..]\n[exit 2]"),
            (
                &work(judge),
                &format!("record 1 of jobs, attempt 1 is rejected\n{failed}{failed}k\n"),
            ),
            (
                "until [ $(tercet read --stream jobs.dead 2>/dev/null | wc -l) = 2 ]; do sleep 0.05; done; \
                 tercet read --stream jobs.dead",
                "$(touch x)\n; touch x\n",
            ),
            (
                "tercet queue show q --json",
                "[..]\"dead\":2,[..]\"accepted\":1,\"redelivered\":1,[..]\n",
            ),
            ("tercet trim --stream jobs --before 2", "[..]\n"),
            (
                "tercet queue retry q; tercet queue retry q",
                "retried 2 dead letters\nretried 0 dead letters\n",
            ),
            (&work("--results out -- tr a-z A-Z"), ""),
            ("test ! -e x; tercet read --stream out", "$(TOUCH X)\n; TOUCH X\n"),
            ("tercet queue reset q first", "the queue q is reset, with 2 waiting jobs[..]\n"),
            (
                "tercet queue work q 2>said -- sh -c 'kill $PPID; until grep -q finishing said; do sleep 0.05; done; cat'",
                "; touch x",
            ),
            (
                "tercet queue set q --max-deliveries 1 --dead-letters none",
                "[..]dead letters: none)\n",
            ),
            (&work("--timeout 100ms -- sleep 60"), "record 3 [..] killed at its timeout\n"),
            ("tercet submit --stream jobs d", &appended(4)),
            (
                &work("--results out -- cat /dev/zero"),
                "[...]record 4 [..] its output is larger than 16 MiB\n",
            ),
            ("tercet groups q", "error: [..] is no group, but a queue: [..]\n[exit 1]"),
            (
                "tercet queue delete q; tercet queues --json",
                "the queue q is deleted\n{\"queues\":[]}\n",
            ),
            (&work("-- cat"), "error: there is no queue [..]\n[exit 1]"),
        ];
        expect_of(cluster, &cases)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn no_retry_repeats_a_job_that_is_done() {
    on_three("no_retry_repeats_a_job_that_is_done", 1, |cluster, _| {
        let reject = |letters| {
            format!(
                "tercet queue work q --until-empty 2>/dev/null -- sh -c 'exit 65'; \
                 until [ $(tercet read --stream jobs.dead 2>/dev/null | wc -l) = {letters} ]; do sleep 0.05; done"
            )
        };
        let cases = [
            ("tercet submit --stream jobs a b", &*appended("1 to 2")),
            ("for name in q other; do tercet queue create $name --topic jobs >/dev/null; done", ""),
            (&reject(2), ""),
            (
                "tercet queue reset q first",
                "warning: 2 dead letters can no longer be retried[..]\n[..]\n",
            ),
            ("tercet queue retry q", "retried 0 dead letters\n"),
            (&reject(4), ""),
            ("tercet trim --stream jobs --before 2 --accept-loss", "jobs begins with record 2\n"),
            ("tercet trim --stream jobs.dead --before 4", "jobs.dead begins with record 4\n"),
            ("tercet queue retry q", "retried 1 dead letter\n"),
            // The worker ends when nobody reads its program's output.
            (
                "tercet queue work q -- sh -c 'while echo y; do :; done' 2>/dev/null | head -1",
                "y\n",
            ),
            // A job whose output stays in the pipe is not done.
            (
                "mkfifo ran; { tercet queue work q --until-empty -- sh -c 'echo y; echo >ran' 2>said || echo $? >>said; } \
                 | cat ran; cat said",
                "\nerror: jobs are left, because [..]\n1\n",
            ),
            ("tercet queue work q --until-empty -- printenv TERCET_JOB_DELIVERIES", "3\n"),
        ];
        expect_of(cluster, &cases)
    });
}

/// Acquires jobs of the queue `q`, which must be these, each as its number and its delivery count.
fn acquires(port: &Port, query: &str, jobs: &[(u64, u64)]) -> anyhow::Result<()> {
    let jobs =
        Value::from_iter(jobs.iter().map(|(seq, count)| json!({"seq": seq, "deliveries": count})));
    port.json(&format!("POST /v1/queues/q/acquire?{query}"), &[], 200, json!({"jobs": jobs}))
        .map(drop)
}

/// Acknowledges a job of the queue `q`.
fn acks(
    port: &Port,
    (lease_id, verdict, seq): (&str, &str, u64),
    status: u16,
) -> anyhow::Result<()> {
    let body = json!({"lease_id": lease_id, "stream": "jobs", verdict: [seq]}).to_string();
    port.text("POST /v1/queues/q/ack", &["-d", &body], status).map(drop)
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_lease_holds_at_each_node_and_after_a_restart_or_a_restore() {
    with_curl(
        "a_lease_holds_at_each_node_and_after_a_restart_or_a_restore",
        |cluster, leader, follower| {
            let (port, other) = (Port::of(cluster, follower), Port::of(cluster, leader));
            port.text("POST /v1/queues/q/acquire", &[], 404)?;
            port.text("PUT /v1/queues/q?topic=jobs&lease=10ms", &[], 400)?;
            port.text("PUT /v1/queues/q?topic=jobs&lease=1h", &[], 200)?;
            acquires(&port, "", &[])?;
            std::thread::scope(|scope| {
                let waiting = scope.spawn(|| {
                    acquires(&port, "lease_id=x&limit=3&wait=15s", &[(1, 1), (2, 1), (3, 1)])
                });
                other.text("POST /v1/streams/jobs/records?lines", &["-d", "a\nb\nc\nd"], 200)?;
                waiting.join().expect("it does not panic")
            })?;
            acquires(&other, "lease_id=x", &[(1, 1), (2, 1), (3, 1)])?;
            acks(&port, ("y", "accept", 1), 412)?;
            acks(&port, ("x", "release", 3), 200)?;
            let finish = json!({
                "appends": [{"stream": "out", "records": [{"value": "A"}]}],
                "acks": [{"queue": "q", "lease_id": "x", "stream": "jobs", "accept": [1]}],
            });
            for status in [200, 412] {
                port.text("POST /v1/append", &["-d", &finish.to_string()], status)?;
            }
            port.json("GET /v1/streams/out", &[], 200, json!({"next_seq": 2}))?;
            port.text("PATCH /v1/queues/q?max_pending=2", &[], 200)?;
            soon(|| says(&format!("explain {}", at(cluster, &[1, 2, 3])), 0, "--max-pending"))?;
            port.text("PATCH /v1/queues/q?max_pending=9", &[], 200)?;

            cluster.stop_all()?;
            expect_of(cluster, &[("tercet backup b", "[...]")])?;
            for is_restored in [false, true] {
                if is_restored {
                    restore(cluster, &[1, 2, 3], "")?;
                }
                let port = Port::of(cluster, follower);
                port.json(
                    "GET /v1/queues/q",
                    &[],
                    200,
                    json!({"waiting": 2, "held": 1, "accepted": 1}),
                )?;
                acquires(&port, "lease_id=y&limit=9", &[(3, 2), (4, 1)])?;
                acks(&port, ("x", "accept", 2), 200)?;
            }
            Ok(())
        },
    );
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_rust_worker_cancels_its_wait_and_keeps_to_its_generation() {
    on_three("a_rust_worker_cancels_its_wait_and_keeps_to_its_generation", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        says(&format!("queue create q --topic jobs --lease 1h {}", at(cluster, &[1])), 0, "")?;
        let client = cluster.run(async { Client::new([cluster.address(1)]) })?;
        let next = async || {
            client.stream("jobs").append(["a"]).await?;
            let job = client.queue("q").acquire(1, PATIENCE).await?.pop();
            job.filter(|job| job.deliveries() == 1).context("another lease has got the job")
        };
        cluster.run(async {
            next().await?.accept().await?;
            let wait = timeout(Duration::from_millis(100), client.queue("q").next()).await;
            ensure!(wait.is_err(), "{wait:?}");
            anyhow::Ok(next().await?.accept().await?)
        })?;
        // The client's open calls end with the node.
        cluster.kill(1)?;
        cluster.start(1)?;
        cluster.await_healed()?;
        let job = cluster.run(next())?;
        cluster.stop_all()?;
        (1..=2).try_for_each(|id| cluster.wipe(id))?;
        says(&format!("recover --from={} --accept-loss --yes", cluster.data(3).display()), 0, "")?;
        cluster.start_all()?;
        cluster.await_healed()?;
        let acquired = cluster.run(client.queue("q").next()).map(drop);
        for result in [acquired, cluster.run(job.accept())] {
            ensure!(
                result.as_ref().is_err_and(|it| it.reason == Reason::WrongCluster),
                "{result:?}"
            );
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_queue_on_full_disks_says_so_and_goes_on_after_a_deletion() {
    on_small_disks("a_queue_on_full_disks_says_so_and_goes_on_after_a_deletion", |cluster| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let (client, all) = (cluster.client(), at(cluster, &[1, 2, 3]));
        says(&format!("submit --stream jobs a b c {all}"), 0, "")?;
        says(&format!("queue create q --topic jobs {all}"), 0, "")?;
        let fill = || client.atomic().append(&client.stream("ballast"), [vec![b'x'; 200 << 10]]);
        let is_full = |error: ApiError| error.reason == Reason::DiskFull;
        while !cluster.run(fill().timeout(Duration::from_secs(2)).send()).is_err_and(is_full) {}
        let leader = at(cluster, &[cluster.await_leader()?]);
        let cases = [
            ("tercet trim --stream jobs --before 2 --accept-loss", "jobs begins with record 2\n"),
            (
                &format!(
                    "mkfifo said; tercet queue work q {leader} --results out --until-empty -- cat 2> said & \
                 {{ head -n 1; tercet stream delete ballast > /dev/null; cat > /dev/null; }} < said; wait $!"
                ),
                "warning: record 2 of jobs, attempt 1 is done, and its acceptance waits: the disks are full[..]\n",
            ),
            ("tercet read --stream out", "b\nc\n"),
        ];
        expect_of(cluster, &cases)?;
        cluster.stop_all()
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_queue_is_for_those_who_may_read_its_topic() {
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    let config = format!("--config={}", dir.path().join("demo.toml").display());
    on_three_with("a_queue_is_for_those_who_may_read_its_topic", 1, &[&config], |cluster, _| {
        let with = |right: &str, prefix: &str, command: &str| {
            let group = if right == "append" { "" } else { " --group q" };
            let token = format!(
                "tercet token {config} --name {right} --may {right} --prefix {prefix}{group}"
            );
            format!("export TERCET_URL=$({token}); tercet {command}")
        };
        let (forbidden, hidden) =
            ("error: [..](FORBIDDEN[..])\n[exit 1]", "error: there is no queue [..]\n[exit 1]");
        let create = "queue create q --topic shop.jobs";
        let cases = [
            (&*with("append", "shop.", "submit --stream shop.jobs a"), &*appended(1)),
            (&with("read", "shop.", create), forbidden),
            (&with("operate", "pay.", create), forbidden),
            (&with("operate", "shop.", &format!("{create} --dead-letters pay.in")), forbidden),
            (&with("operate", "shop.", create), "the queue q exists, with 1 waiting job [..]\n"),
            (&with("operate", "pay.", "queues --json"), "{\"queues\":[]}\n"),
            (&with("operate", "pay.", "queue work q -- cat"), hidden),
            (&with("operate", "pay.", "queue reset q end"), hidden),
            (&with("operate", "pay.", "queue delete q"), hidden),
            (&with("append", "shop.", "queue work q -- cat"), forbidden),
            (&with("read", "shop.", "queue retry q"), forbidden),
            (&with("read", "shop.", "queue work q --results shop.out -- cat"), forbidden),
            (
                &with(
                    "read",
                    "shop.",
                    "queue work q --until-empty -- printenv TERCET_JOB_DELIVERIES",
                ),
                "1\n",
            ),
        ];
        expect_of(cluster, &cases)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_queue_survives_a_rolling_restart() {
    on_three("a_queue_survives_a_rolling_restart", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let all = at(cluster, &[1, 2, 3]);
        says(&format!("submit --stream jobs a b c {all}"), 0, "ok")?;
        says(&format!("queue create q --topic jobs {all}"), 0, "3 waiting jobs")?;
        let queue = cluster.client().queue("q");
        let mut jobs = cluster.run(queue.acquire(3, PATIENCE))?;
        for id in 1..=3 {
            cluster.stop(id)?;
            cluster.run(jobs.remove(0).accept())?;
            cluster.start(id)?;
            cluster.await_healed()?;
        }
        let info = cluster.run(queue.info())?;
        ensure!((info.accepted, info.redelivered) == (3, 0), "{info:?}");
        Ok(())
    });
}
