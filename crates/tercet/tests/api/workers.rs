//! No work goes on without its lease, and no lease is lost while its work goes on.
//!
//! A program writes to a FIFO, which ends when the last of its processes has died. One that survives says so there.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tercet_client::{Job, QueueHandle};
use tercet_testkit::Cluster;
use tokio::task::JoinSet;

use super::foreign::expect;
use crate::support::operator::{Running, at, on_nodes, says};
use crate::{PATIENCE, TERCET, eventually, has, not_run, on_three};

/// A program with a child, which holds the FIFO `alive` for a long time.
const LINGERS: &str = "sh -c 'exec >alive; (echo started; sleep 20; echo survived); true'";
/// Waits until the program runs.
const STARTED: &str = "exec 3<alive; read started <&3";

/// Runs scripts, each with a new queue `$Q` that has the jobs `a` and `b`. `$WORK` begins its worker.
fn scripts_say(name: &str, settings: &str, cases: &[(&str, &str)]) {
    if !["script", "setsid", "timeout"].into_iter().all(has) {
        return not_run(name, "script, setsid or timeout is not installed");
    }
    on_nodes(name, (1, 0), &[], |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        for (number, (script, text)) in cases.iter().enumerate() {
            let line = format!(
                "Q=q{number}; mkdir $Q; cd $Q; mkfifo alive; WORK=\"{TERCET} queue work $Q\"; \
                 tercet submit --stream $Q a b >/dev/null; \
                 tercet queue create $Q --topic $Q {settings} >/dev/null; {script}"
            );
            expect(cluster.dir(), &cluster.addresses(), &[(&line, text)])?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_program_ends_with_its_worker() {
    let killed = format!("$WORK -- {LINGERS} & {STARTED}; kill -9 $!; cat <&3");
    let with_its_group = format!("setsid $WORK -- {LINGERS} & {STARTED}; kill -9 -$!; cat <&3");
    let in_its_own_group =
        format!("$WORK -- timeout 60 {LINGERS} & {STARTED}; kill -9 $!; cat <&3");
    let with_a_child_in_another_group = format!(
        "$WORK -- sh -c '\"$@\"; true' sh timeout 60 {LINGERS} & {STARTED}; kill -9 $!; cat <&3"
    );
    let with_a_child_in_another_session = format!(
        "$WORK -- sh -c '\"$@\"; true' sh setsid {LINGERS} & {STARTED}; kill -9 $!; cat <&3"
    );
    let leaves_a_child = "$WORK --until-empty 2>/dev/null 3>alive -- sh -c '(sleep 20; echo survived) >&3 & exit 1' & \
                          cat alive; wait $!";
    scripts_say(
        "a_program_ends_with_its_worker",
        "--max-deliveries 1",
        &[
            (&killed, ""),
            (&with_its_group, ""),
            (&in_its_own_group, ""),
            (&with_a_child_in_another_group, ""),
            (&with_a_child_in_another_session, ""),
            (leaves_a_child, ""),
        ],
    );
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_later_job_is_guarded_and_kills_no_child_of_an_earlier_one() {
    let second_lingers = format!(
        "$WORK -- sh -c '[ $TERCET_JOB_SEQ = 1 ] || exec \"$@\"' sh setsid {LINGERS} & {STARTED}; \
         kill -9 $!; cat <&3"
    );
    // The child of the first job answers only after the second has failed.
    let outlasts = |start: &str| {
        format!(
            "mkfifo go; $WORK --until-empty 2>/dev/null -- sh -c '[ $TERCET_JOB_SEQ = 1 ] || exit 1; \
             {start} sh -c \"cat go; echo survived\" >&3 &' 3>alive & worker=$!; \
             exec 4<alive; wait $worker; timeout 20 sh -c ': >go'; cat <&4"
        )
    };
    scripts_say(
        "a_later_job_is_guarded_and_kills_no_child_of_an_earlier_one",
        "--max-deliveries 1",
        &[
            (&second_lingers, ""),
            (&outlasts(""), "survived\n"),
            (&outlasts("setsid"), "survived\n"),
        ],
    );
}

#[test]
#[ignore = "run by cargo xtask test"]
fn no_program_gets_a_part_of_its_job() {
    // The reader has left its session and its mark, so it survives, and reads only when the worker is dead.
    let script = format!(
        "tercet queue reset $Q end >/dev/null; mkfifo go; \
         head -c 300000 /dev/zero | tr '\\0' x | tercet submit - --stream $Q >/dev/null 2>&1; \
         $WORK -- sh -c 'env -u TERCET_JOB_RUN setsid sh -c \"echo started; read go <go; wc -c\" >alive; true' & \
         {STARTED}; kill -9 $!; wait $! 2>/dev/null || true; echo >go; cat <&3"
    );
    scripts_say("no_program_gets_a_part_of_its_job", "", &[(&script, "300000\n")]);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_hangup_lets_the_job_finish_and_nohup_lets_the_worker_go_on() {
    let twice = "env --default-signal=HUP $WORK 2>said -- sh -c \
                 'kill -HUP $PPID; timeout 20 sh -c \"until grep -q finishing said; do sleep 0.05; done\"; \
                  kill -HUP $PPID; cat'";
    let under_nohup = "nohup $WORK --until-empty -- sh -c 'kill -HUP $PPID; cat'";
    scripts_say(
        "a_hangup_lets_the_job_finish_and_nohup_lets_the_worker_go_on",
        "",
        &[(twice, "a"), (under_nohup, "ab")],
    );
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_prompt_at_the_terminal_fails_the_attempt() {
    let script = "timeout 20 script -qec \"$WORK --until-empty 2>said -- sh -c 'head -n 1 /dev/tty; true'\" /dev/null; \
                  cat said";
    let failed = "record [..] has failed: [..] waits for the terminal[..]\n";
    scripts_say(
        "a_prompt_at_the_terminal_fails_the_attempt",
        "--max-deliveries 1",
        &[(script, &failed.repeat(2))],
    );
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_sigterm_to_the_whole_service_costs_no_attempt() {
    let stop = |before: &str, targets: &str| {
        format!(
            "$WORK 2>/dev/null -- sh -c '{before} test $TERCET_JOB_DELIVERIES = 2 || kill {targets}; cat'; \
             tercet queue show $Q --json"
        )
    };
    let done = "a{[..]\"dead\":0,[..]\"accepted\":1,\"redelivered\":0,[..]\n";
    let handles_it =
        "stop() { until grep -q finishing said; do sleep 0.05; done; exit 1; }; trap stop TERM;";
    let handles_it = stop(handles_it, "$PPID 0").replace("2>/dev/null", "2>said");
    scripts_say(
        "a_sigterm_to_the_whole_service_costs_no_attempt",
        "--max-deliveries 1",
        &[(&stop("", "$PPID 0"), done), (&handles_it, done)],
    );
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_program_ends_while_its_worker_is_paused() {
    let script = format!(
        "$WORK 2>said -- {LINGERS} & {STARTED}; kill -STOP $!; cat <&3; kill $!; kill -CONT $!; wait $!; \
         grep -c 'has lost its lease' said"
    );
    scripts_say("a_program_ends_while_its_worker_is_paused", "--lease 3s", &[(&script, "1\n")]);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_worker_that_is_cut_off_ends_its_program() {
    on_nodes("a_worker_that_is_cut_off_ends_its_program", (1, 0), &[], |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        let node = at(cluster, &[1]);
        says(&format!("submit --stream jobs a {node}"), 0, "ok")?;
        says(&format!("queue create q --topic jobs --lease 3s {node}"), 0, "exists")?;
        let program =
            "sh -c 'echo run $TERCET_JOB_DELIVERIES; test $TERCET_JOB_DELIVERIES != 1 || sleep 30'";
        let mut worker = Running::start(&format!("{TERCET} queue work q {node} -- {program}"))?;
        worker.expect("run 1")?;
        cluster.signal(1, Signal::STOP)?;
        let killed = worker.expect("has lost its lease, so its program was killed");
        // Otherwise a failure would wait for a worker that waits for its node.
        cluster.signal(1, Signal::CONT)?;
        killed?;
        worker.expect("run 2")
    });
}

/// Takes so many jobs, each under a lease of its own.
async fn take_singly(queue: &QueueHandle, count: usize) -> anyhow::Result<Vec<Job>> {
    const TASKS: usize = 50;
    let mut tasks = JoinSet::new();
    for _ in 0..TASKS {
        let queue = queue.clone();
        tasks.spawn(async move {
            let mut jobs = Vec::new();
            while jobs.len() < count / TASKS {
                jobs.push(queue.next().await?);
            }
            anyhow::Ok(jobs)
        });
    }
    let jobs = tasks.join_all().await.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    Ok(jobs.concat())
}

/// Holds the jobs of so many partitions until each was renewed beyond two leases, and accepts them.
fn hold(cluster: &Cluster, partitions: u32, each: usize, lease: Duration) -> anyhow::Result<()> {
    let name = format!("q{each}");
    let all = at(cluster, &[1, 2, 3]);
    let settings = format!("--lease {}s --max-pending {each}", lease.as_secs());
    says(&format!("stream create {name} --partitions {partitions} {all}"), 0, "exists")?;
    says(&format!("queue create {name} --topic {name} {settings} {all}"), 0, "exists")?;
    let client = cluster.client();
    for number in 0..partitions {
        cluster.run(client.stream(&name).partition(number).append(vec!["job"; each]))?;
    }
    let queue = client.queue(&name);
    let jobs = cluster.run(take_singly(&queue, each * usize::try_from(partitions)?))?;
    let goal = Instant::now() + 2 * lease;
    eventually(|| {
        let earliest = jobs.iter().map(Job::held_until).min().flatten().context("a job is lost")?;
        ensure!(earliest > goal, "a job is not renewed");
        Ok(())
    })?;
    for batch in jobs.chunks(100) {
        let request = batch.iter().fold(client.atomic(), |request, job| request.accept(job));
        cluster.run(request.timeout(PATIENCE).send())?;
    }
    let info = cluster.run(queue.info())?;
    ensure!((info.accepted, info.redelivered) == (jobs.len() as u64, 0), "{info:?}");
    Ok(())
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_rust_worker_keeps_thousands_of_leases() {
    on_three("a_rust_worker_keeps_thousands_of_leases", 1, |cluster, run| {
        cluster.start_all()?;
        cluster.await_healed()?;
        hold(cluster, 1, 2000, Duration::from_secs(5))?;
        if run.is_full {
            hold(cluster, 2, 10_000, Duration::from_secs(30))?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_lost_job_takes_no_other_lease_with_it() {
    on_nodes("a_lost_job_takes_no_other_lease_with_it", (1, 0), &[], |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        let node = at(cluster, &[1]);
        says(&format!("submit --stream jobs a b {node}"), 0, "ok")?;
        for name in ["kept", "gone"] {
            says(&format!("queue create {name} --topic jobs --lease 5s {node}"), 0, "exists")?;
        }
        let client = cluster.client();
        let [kept, gone] = ["kept", "gone"].map(|name| client.queue(name));
        let (good, lost) = cluster.run(async { tokio::try_join!(kept.next(), gone.next()) })?;
        let first = good.held_until();
        cluster.run(gone.delete())?;
        cluster.run(async { tokio::time::timeout(PATIENCE, lost.lost()).await })?;
        eventually(|| (good.held_until() > first).then_some(()).context("it is not renewed"))?;
        Ok(cluster.run(good.accept())?)
    });
}
