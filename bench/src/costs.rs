//! Measures what TLS and retention cost, and whether many handshakes disturb a leader.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::ensure;
use tercet_client::Client;
use tercet_testkit::{Cluster, Options};
use tokio::task::JoinSet;

use crate::load::{Load, Settings};
use crate::output::{Runs, Table, note, ratio};
use crate::write_back;

/// The number of clients that connect at the same time, and how often each of them does.
const STORM: (usize, usize) = (50, 100);

/// Writes a configuration file with a secret. Returns the argument that gives it to a node.
fn with_secret(program: &Path, dir: &Path) -> anyhow::Result<String> {
    let init =
        Command::new(program).current_dir(dir).args(["init", "bench", "127.0.0.1"]).output()?;
    ensure!(init.status.success(), "{}", String::from_utf8_lossy(&init.stderr));
    Ok(format!("--config={}", dir.join("bench.toml").display()))
}

pub(crate) fn started_with(program: &Path, arguments: &[&str]) -> anyhow::Result<Cluster> {
    let arguments = arguments.iter().map(ToString::to_string).collect();
    Cluster::started(
        program,
        Options { arguments, ..Options::three("cargo run --profile bench -p tercet-bench") },
    )
}

/// Measures submits without and with each feature, in turn.
pub(crate) fn costs(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let secret = with_secret(program, dir.path())?;
    // With small segments, the log is trimmed several times in each run.
    let small = "--segment=4MiB";
    let features: [(&str, [&[&str]; 2]); 2] =
        [("TLS", [&[], &[&secret]]), ("retention", [&[small], &[small, "--retention-size=16MiB"]])];
    let mut table =
        Table::new("submits/s of 64 clients", &["feature", "without", "with", "to without"]);
    for (feature, both) in features {
        let mut rates: [Runs; 2] = Default::default();
        for run in 1..=settings.runs {
            note(&format!("{feature}: run {run} of {}", settings.runs));
            for (arguments, rates) in both.iter().zip(&mut rates) {
                let cluster = started_with(program, arguments)?;
                write_back(&cluster)?;
                rates.add(Load::UNARY.run(program, &cluster, settings.length())?.per_second);
            }
        }
        let [without, with] = rates;
        table.row([
            feature.into(),
            without.cell(),
            with.cell(),
            ratio(with.median(), without.median()),
        ]);
    }
    table.print();
    Ok(())
}

/// Counts the elections while many clients begin TLS with the leader. The peer port refuses them at the
/// end of the handshake, and each then tries once more.
pub(crate) fn handshakes(program: &Path) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let cluster = started_with(program, &[&with_secret(program, dir.path())?])?;
    let leader = cluster.await_leader()?;
    let term = || cluster.statuses().iter().flatten().map(|status| status.term).max().unwrap_or(0);
    let mut table =
        Table::new("handshakes with the leader", &["port", "clients", "ms", "elections"]);
    for (port, address) in
        [("client", cluster.address(leader)), ("peer", cluster.peer_address(leader))]
    {
        let (before, begun) = (term(), Instant::now());
        cluster.run(async {
            let mut tasks = JoinSet::new();
            for _ in 0..STORM.0 {
                let (address, access) = (address.clone(), cluster.client().access().cloned());
                tasks.spawn(async move {
                    for _ in 0..STORM.1 {
                        Client::with_access([&address], access.as_ref())?.statuses().await;
                    }
                    anyhow::Ok(())
                });
            }
            tasks.join_all().await.into_iter().collect::<anyhow::Result<()>>()
        })?;
        let ms = usize::try_from(begun.elapsed().as_millis())?;
        let elections = usize::try_from(term() - before)?;
        table.row([port.into(), (STORM.0 * STORM.1).into(), ms.into(), elections.into()]);
    }
    table.print();
    Ok(())
}
