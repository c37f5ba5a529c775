//! Measures what clients notice while members change and while the log is trimmed.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tercet_client::v1::change_member_request::Change;
use tercet_client::v1::{self, Trim};
use tercet_testkit::{Cluster, Options};

use crate::load::Settings;
use crate::output::{Runs, Table, note, ratio};
use crate::pulse::{Pulse, longest_pause};
use crate::{Filling, cluster, fill, per_second, started};

const MIB: u64 = 1 << 20;
/// The size of the values that fill the log before a measurement.
const VALUE: usize = 64 << 10;
/// The number of clients that submit meanwhile.
const CLIENTS: usize = 16;
/// The records that a trim keeps.
const KEPT: u64 = 1000;

/// Returns the acknowledgements in an interval, as a rate, and the longest pause between them in
/// milliseconds.
fn seen(times: &[Instant], since: Instant, until: Instant) -> anyhow::Result<(f64, f64)> {
    let of = |at: Instant| times.partition_point(|time| *time < at);
    let within = &times[of(since)..of(until)];
    let count = u32::try_from(within.len())?;
    let pause = longest_pause(within)?;
    Ok((per_second(f64::from(count), until - since), pause.as_secs_f64() * 1e3))
}

/// Adds or replaces a member, and waits until it votes.
fn change(cluster: &Cluster, change: Change, id: usize) -> anyhow::Result<()> {
    let request = v1::ChangeMemberRequest {
        change: change.into(),
        id: u32::try_from(id)?,
        peer_address: cluster.peer_address(id),
        even_if_alive: true,
        ..v1::ChangeMemberRequest::default()
    };
    cluster.run(cluster.client().change_member(request))?;
    cluster.await_statuses("the machine votes", |statuses| {
        let votes = |role: &str| role == "follower" || role == "leader";
        let voter = |members: v1::MembersResponse| {
            members.members.iter().any(|one| one.id as usize == id && one.state == "voter")
        };
        statuses[id - 1].as_ref().is_some_and(|status| votes(&status.role))
            && cluster.run(cluster.client().members()).is_ok_and(voter)
    })?;
    Ok(())
}

/// Measures submits while three nodes become five, and how long a new machine takes until it votes.
pub(crate) fn members(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    let [mut before, mut during, mut pause, mut filled]: [Runs; 4] = Default::default();
    for run in 1..=settings.runs {
        note(&format!("run {run} of {}", settings.runs));
        let repeat = "cargo run --profile bench -p tercet-bench members".to_owned();
        let options = Options { nodes: 5, spares: 2, arguments: Vec::new(), repeat };
        let mut cluster = Cluster::new(program, options)?;
        for id in 1..=3 {
            cluster.start(id)?;
        }
        let leader = cluster.await_leader()?;
        fill(&cluster, settings.mib * MIB / VALUE as u64, VALUE, Filling::batches(VALUE))?;
        let pulse = Pulse::start(&cluster, leader, CLIENTS)?;
        std::thread::sleep(Duration::from_secs(1));
        let since = Instant::now();
        std::thread::sleep(settings.length());
        let grows = Instant::now();
        for id in [4, 5] {
            cluster.start(id)?;
            change(&cluster, Change::Add, id)?;
        }
        let done = Instant::now();
        let times = pulse.finish(&cluster)?;
        before.add(seen(&times, since, grows)?.0);
        let (rate, longest) = seen(&times, grows, done)?;
        during.add(rate);
        pause.add(longest);

        let dead = 1 + leader % 3;
        cluster.kill(dead)?;
        cluster.wipe(dead)?;
        cluster.move_away(dead)?;
        cluster.await_leader()?;
        let begun = Instant::now();
        cluster.start(dead)?;
        change(&cluster, Change::Replace, dead)?;
        filled.add(begun.elapsed().as_secs_f64());
    }
    let mut table = Table::new(
        "three nodes become five under load, then one is replaced",
        &[
            "MiB in the log",
            "submits/s before",
            "while it grows",
            "to before",
            "longest pause ms",
            "replaced → votes, s",
        ],
    );
    table.row([
        usize::try_from(settings.mib)?.into(),
        before.cell(),
        during.cell(),
        ratio(during.median(), before.median()),
        pause.cell(),
        filled.cell(),
    ]);
    table.print();
    Ok(())
}

/// Measures how long clients wait while a long log is trimmed.
pub(crate) fn trim(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    let [mut usual, mut trimming]: [Runs; 2] = Default::default();
    for run in 1..=settings.runs {
        note(&format!("run {run} of {}", settings.runs));
        let mut cluster = cluster(program, 3)?;
        let leader = started(&mut cluster)?;
        fill(&cluster, settings.mib * MIB / VALUE as u64, VALUE, Filling::batches(VALUE))?;
        let pulse = Pulse::start(&cluster, leader, CLIENTS)?;
        std::thread::sleep(Duration::from_secs(1));
        let since = Instant::now();
        std::thread::sleep(Duration::from_secs(2));
        let trims = Instant::now();
        cluster.run(cluster.client().trim(Trim::Keep(KEPT))).context("the log is trimmed")?;
        std::thread::sleep(Duration::from_secs(2));
        let done = Instant::now();
        let times = pulse.finish(&cluster)?;
        usual.add(seen(&times, since, trims)?.1);
        trimming.add(seen(&times, trims, done)?.1);
    }
    let mut table = Table::new(
        "a long log is trimmed under load",
        &["MiB in the log", "longest pause ms before", "around the trim"],
    );
    table.row([usize::try_from(settings.mib)?.into(), usual.cell(), trimming.cell()]);
    table.print();
    Ok(())
}
