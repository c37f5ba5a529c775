//! Tests that kill or pause processes, or delete their files.

use std::fs;
use std::time::{Duration, Instant, SystemTime};

use rustix::process::Signal;
use tercet_testkit::load::now;
use tercet_testkit::{Load, LoadOptions, ReadOp};

use crate::{PATIENCE, THREE_ELECTION_TIMEOUTS, await_metric, on_disk};

/// The number of clients that put load on the cluster.
const CLIENTS: u64 = 4;

/// Kills random nodes at random times by `kill -9`. A node may be killed before the last one has
/// caught up.
#[test]
fn kill_random_nodes() {
    on_disk("kill_random_nodes", 20, &[], |cluster, run| {
        cluster.start_all()?;
        let load = Load::start(cluster.addresses(), CLIENTS, run.seed);
        load.await_progress(10, PATIENCE);
        let mut kills = Vec::new();
        while run.again() {
            let id = run.random.node(cluster.count());
            kills.push((SystemTime::now(), id));
            cluster.kill(id)?;
            // The times are part of the test: a node may be killed while it is still starting.
            std::thread::sleep(run.random.millis(0, 200));
            cluster.start(id)?;
            load.await_progress(3, PATIENCE);
            std::thread::sleep(run.random.millis(0, 100));
        }
        let told = cluster.told();
        let led = kills.iter().filter(|(at, id)| told.leader(*at) == Some(*id));
        let times: Vec<Duration> = led.filter_map(|(at, _)| told.until_a_leader(*at)).collect();
        run.note_times("a leader again", THREE_ELECTION_TIMEOUTS, &times);
        cluster.check_history(&load.finish())
    });
}

/// Kills all three nodes at once by `kill -9`. Every acknowledged value must be on their disks.
#[test]
fn kill_all_nodes() {
    on_disk("kill_all_nodes", 5, &[], |cluster, run| {
        cluster.start_all()?;
        let load = Load::start(cluster.addresses(), CLIENTS, run.seed);
        let mut starts = Vec::new();
        while run.again() {
            load.await_progress(20, PATIENCE);
            std::thread::sleep(run.random.millis(0, 50));
            for id in 1..=cluster.count() {
                cluster.kill(id)?;
            }
            starts.push(SystemTime::now());
            cluster.start_all()?;
        }
        load.await_progress(20, PATIENCE);
        let told = cluster.told();
        let times: Vec<Duration> =
            starts.iter().filter_map(|at| told.until_a_leader(*at)).collect();
        run.note_times("a leader, from their start on,", THREE_ELECTION_TIMEOUTS, &times);
        cluster.check_history(&load.finish())
    });
}

/// Kills the leader, and deletes its log or its whole directory. The other nodes have all entries.
/// The node comes back by the same command, and is quarantined until it is readmitted. Every third
/// time, one of the other nodes lags behind, so that a single node has all acknowledged values.
#[test]
fn delete_the_leader() {
    on_disk("delete_the_leader", 6, &[], |cluster, run| {
        cluster.start_all()?;
        let load = Load::start(cluster.addresses(), CLIENTS, run.seed);
        let mut lagged = 0;
        run.variants(3);
        while run.again() {
            load.await_progress(10, PATIENCE);
            let mut leader = cluster.await_leader()?;
            let mut lags = None;
            if run.begun % 3 == 0 {
                let id = 1 + leader % cluster.count();
                cluster.kill(id)?;
                load.await_progress(50, PATIENCE);
                // Another node may lead by now, but not the one that is down.
                leader = cluster.await_leader()?;
                lags = Some(id);
                lagged += 1;
            }
            cluster.kill(leader)?;
            if run.begun % 2 == 0 {
                cluster.wipe(leader)?;
            } else {
                fs::remove_dir_all(cluster.data(leader).join("wal"))?;
            }
            for id in lags.into_iter().chain([leader]) {
                cluster.start(id)?;
            }
            load.await_progress(10, PATIENCE);
            cluster.await_statuses("the wiped node votes again", |statuses| {
                let votes = |role: &str| role == "follower" || role == "leader";
                statuses.iter().all(|status| status.as_ref().is_some_and(|s| votes(&s.role)))
            })?;
        }
        run.note(format!("{lagged} of them with a lagging node; all rejoined by themselves"));
        cluster.check_history(&load.finish())
    });
}

/// Deletes the log of a running node, which is a follower or the leader. The node must notice this,
/// stop sending messages, and rejoin with a new incarnation.
#[test]
#[ignore = "run by cargo xtask test"]
fn delete_a_running_log() {
    on_disk("delete_a_running_log", 3, &[], |cluster, run| {
        cluster.start_all()?;
        let load = Load::start(cluster.addresses(), CLIENTS, run.seed);
        let mut deletions = Vec::new();
        run.variants(2);
        while run.again() {
            // A process gives up when it loses its files more than ten times in a minute.
            if run.begun % 10 == 0 {
                cluster.stop_all()?;
                cluster.start_all()?;
                cluster.await_healed()?;
            }
            load.await_progress(10, PATIENCE);
            let leader = cluster.await_leader()?;
            let id = if run.begun % 2 == 0 { leader } else { 1 + leader % cluster.count() };
            let before = cluster.status(id).map(|status| status.incarnation);
            deletions.push((SystemTime::now(), id));
            for file in fs::read_dir(cluster.data(id).join("wal"))? {
                fs::remove_file(file?.path())?;
            }
            cluster.await_statuses("the node has a new incarnation, and votes", |statuses| {
                statuses[id - 1].as_ref().is_some_and(|status| {
                    Some(&status.incarnation) != before.as_ref()
                        && matches!(status.role.as_str(), "follower" | "leader")
                })
            })?;
        }
        let told = cluster.told();
        let silent = |(at, id): &(SystemTime, usize)| {
            // This is the last message of the old incarnation. After it, the node is quarantined.
            let noticed = told.first(*id, "while the node ran", *at)?;
            noticed.duration_since(*at).ok()
        };
        let times: Vec<Duration> = deletions.iter().filter_map(silent).collect();
        anyhow::ensure!(times.len() == deletions.len(), "a node did not say what it lost");
        run.note_times("silent", Duration::from_millis(200), &times);
        cluster.check_history(&load.finish())
    });
}

/// Pauses the leader's process, and then resumes it. The node must not acknowledge a value or
/// answer a read from its outdated state. Clients read from every node all the time, so that some
/// reads are waiting at the leader when it resumes.
///
/// Pauses of two and of ten seconds test the same, because both are many election timeouts.
/// Operators report pauses of ten seconds. So the first pause is as long, and all pauses are if the
/// test runs more often than in the test command.
#[test]
#[ignore = "run by cargo xtask test"]
fn pause_the_leader() {
    const READERS: u64 = 2;
    on_disk("pause_the_leader", 2, &[], |cluster, run| {
        cluster.start_all()?;
        let options = LoadOptions {
            clients: CLIENTS,
            first: 0,
            readers: READERS,
            seed: run.seed,
            access: None,
        };
        let load = Load::start_with(cluster.addresses(), &options);
        let mut pauses = Vec::new();
        let mut long = 0;
        while run.again() {
            load.await_progress(10, PATIENCE);
            let leader = cluster.await_leader()?;
            let is_long = run.is_full || run.begun == 1;
            long += u64::from(is_long);
            let pause = Duration::from_secs(if is_long { 10 } else { 2 });
            let begun = Instant::now();
            let from = now();
            cluster.signal(leader, Signal::STOP)?;
            load.await_progress(20, PATIENCE);
            // The test needs a pause of this length.
            std::thread::sleep(pause.saturating_sub(begun.elapsed()));
            pauses.push((from, now()));
            cluster.signal(leader, Signal::CONT)?;
            load.await_progress(10, PATIENCE);
        }
        let history = load.finish();
        // Other reads take milliseconds.
        let waited = |read: &&ReadOp| {
            let (begun, ended) = (read.begun, read.ended);
            pauses.iter().any(|(from, to)| *from <= begun && begun + 100_000 < *to && *to < ended)
        };
        let waited = history.reads.iter().filter(waited).count();
        anyhow::ensure!(waited > 0, "no read waited at a leader that stood still");
        run.note(format!(
            "0 stale of {} linearizable reads, {waited} of them waited at the paused leader; \
             {long} pauses of 10 s, the others of 2 s",
            history.reads.len()
        ));
        cluster.check_history(&history)
    });
}

/// Deletes the directories of two of three nodes. Nobody can know what these two had acknowledged.
/// So they must never form a new, empty cluster, and the third node must not serve requests alone.
#[test]
#[ignore = "run by cargo xtask test"]
fn delete_two_of_three() {
    on_disk("delete_two_of_three", 1, &[], |cluster, run| {
        cluster.start_all()?;
        let load = Load::start(cluster.addresses(), CLIENTS, run.seed);
        load.await_progress(20, PATIENCE);
        cluster.await_leader()?;
        let history = load.finish();
        // Otherwise the third node could lack records that clients have read from the other two.
        cluster.await_healed()?;
        let keeper = run.random.node(cluster.count());
        let others: Vec<usize> = (1..=cluster.count()).filter(|id| *id != keeper).collect();
        // Otherwise the first could be readmitted before the second is gone.
        others.iter().try_for_each(|id| cluster.kill(*id))?;
        for id in &others {
            cluster.wipe(*id)?;
            cluster.start(*id)?;
        }
        cluster.await_statuses("the wiped nodes are quarantined", |statuses| {
            others.iter().all(|id| {
                statuses[id - 1].as_ref().is_some_and(|status| status.role == "quarantined")
            })
        })?;
        for id in 1..=cluster.count() {
            let quarantined = if id == keeper { 0.0 } else { 1.0 };
            await_metric(cluster, id, "tercet_quarantined", quarantined)?;
        }
        let options = tercet_client::SubmitOptions {
            timeout: Duration::from_secs(3),
            ..tercet_client::SubmitOptions::default()
        };
        let refused = cluster.run(cluster.client().submit_with(["too many are gone"], options));
        anyhow::ensure!(refused.is_err(), "two empty nodes acknowledged a value: {refused:?}");
        let file = fs::read(cluster.data(keeper).join("values.log"))?;
        for id in others {
            let role = cluster.status(id).map(|status| status.role);
            anyhow::ensure!(role.as_deref() == Some("quarantined"), "n{id} is {role:?}");
            // A leader may have sent them entries before it noticed that it has no quorum.
            let copy = fs::read(cluster.data(id).join("values.log"))?;
            anyhow::ensure!(file.starts_with(&copy), "n{id} holds records of its own");
        }
        // The third node has the only log that is left.
        let violations = tercet_testkit::checker::check(&history, &[file]);
        anyhow::ensure!(violations.is_empty(), "{violations:?}");
        Ok(())
    });
}

/// Recovers a cluster from the directory of one node, after the other two are lost. All nodes must
/// have the records of that node and a new cluster id, and must append new records after the old
/// ones.
#[test]
#[ignore = "run by cargo xtask test"]
fn recover_from_one_of_three() {
    on_disk("recover_from_one_of_three", 1, &[], |cluster, run| {
        cluster.start_all()?;
        let load = Load::start(cluster.addresses(), CLIENTS, run.seed);
        load.await_progress(20, PATIENCE);
        let before = cluster.status(cluster.await_leader()?).expect("the leader answers");
        load.finish();
        let survivor = run.random.node(cluster.count());
        let from = cluster.data(survivor);
        let recover = |arguments: &[&str]| {
            let mut command = std::process::Command::new(crate::TERCET);
            command.arg("recover").arg("--from").arg(&from).args(arguments);
            command.stdin(std::process::Stdio::null()).output().expect("the program starts")
        };
        let said = |output: &std::process::Output| {
            let (out, err) = (&output.stdout, &output.stderr);
            format!("{}{}", String::from_utf8_lossy(out), String::from_utf8_lossy(err))
        };
        let in_use = recover(&["--accept-loss", "--yes"]);
        anyhow::ensure!(
            !in_use.status.success() && said(&in_use).contains("in use by another process"),
            "its node runs: {in_use:?}"
        );
        cluster.stop_all()?;
        let others: Vec<usize> = (1..=cluster.count()).filter(|id| *id != survivor).collect();
        for id in &others {
            cluster.wipe(*id)?;
        }
        let kept = fs::read(from.join("values.log"))?;
        let asked = recover(&[]);
        anyhow::ensure!(
            asked.status.code() == Some(2) && said(&asked).contains("say --accept-loss"),
            "{asked:?}"
        );
        let unanswered = recover(&["--accept-loss"]);
        anyhow::ensure!(
            unanswered.status.code() == Some(1)
                && said(&unanswered).contains("nothing was changed"),
            "{unanswered:?}"
        );
        let done = recover(&["--accept-loss", "--yes"]);
        anyhow::ensure!(done.status.success() && said(&done).contains("generation 2"), "{done:?}");
        let again = recover(&["--accept-loss", "--yes"]);
        anyhow::ensure!(said(&again).contains("recovered already"), "{again:?}");
        cluster.start_all()?;
        cluster.await_leader()?;
        cluster.run(cluster.client().submit(["goes on"]))?;
        cluster.await_healed()?;
        for id in 1..=cluster.count() {
            let status = cluster.status(id).expect("all nodes answer");
            anyhow::ensure!(
                status.generation == 2 && status.cluster_id != before.cluster_id,
                "n{id}: {status:?}"
            );
        }
        for (id, values) in (1..).zip(cluster.values()?) {
            anyhow::ensure!(
                values.starts_with(&kept) && values.ends_with(b"write goes on\n"),
                "n{id} has other values than the survivor"
            );
        }
        Ok(())
    });
}

/// Recovers the directory of a node that was only stopped, while the other two have continued. At
/// first, one of these two is down. The other one must not join the new generation, because it has
/// more entries than the recovered node. When both are up again, the recovered node must rejoin
/// them.
#[test]
#[ignore = "run by cargo xtask test"]
fn recover_by_mistake() {
    on_disk("recover_by_mistake", 1, &[], |cluster, run| {
        cluster.start_all()?;
        let load = Load::start(cluster.addresses(), CLIENTS, run.seed);
        load.await_progress(20, PATIENCE);
        let mistaken = run.random.node(cluster.count());
        cluster.stop(mistaken)?;
        load.await_progress(20, PATIENCE);
        let history = load.finish();
        let from = cluster.data(mistaken);
        let mut recover = std::process::Command::new(crate::TERCET);
        recover.arg("recover").arg("--from").arg(from).args(["--accept-loss", "--yes"]);
        let done = recover.output()?;
        anyhow::ensure!(done.status.success(), "{done:?}");
        let others: Vec<usize> = (1..=cluster.count()).filter(|id| *id != mistaken).collect();
        cluster.kill(others[0])?;
        cluster.start(mistaken)?;
        cluster.await_statuses("n is ahead of the recovered one", |statuses| {
            let problems = statuses[others[1] - 1].iter().flat_map(|status| &status.problems);
            problems.into_iter().any(|problem| problem.contains(" entries that n"))
        })?;
        let survivor = cluster.status(mistaken).map(|status| status.role);
        anyhow::ensure!(survivor.as_deref() == Some("survivor"), "it waits: {survivor:?}");
        cluster.start(others[0])?;
        cluster.await_healed()?;
        for status in cluster.statuses().into_iter().flatten() {
            anyhow::ensure!(status.generation == 1, "{status:?}");
        }
        cluster.check_history(&history)
    });
}
