//! A running cluster gets TLS, then another secret, and gives TLS up again. No node stops, and no
//! request fails.

use std::io::Write as _;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tercet_client::{Access, Reason};
use tercet_server::{Right, Secret};
use tercet_testkit::checker::History;
use tercet_testkit::cluster::StartOptions;
use tercet_testkit::{Cluster, Load, LoadOptions};

use super::secrets::said_by;
use crate::{PATIENCE, TERCET, await_logged, on_three};

/// The words of a node that has taken new secrets or certificates.
pub(crate) const TAKEN: &str = "from now on this node accepts";

/// Replaces the configuration file of a node, and returns its path.
pub(crate) fn write_config(cluster: &Cluster, id: usize, text: &str) -> anyhow::Result<PathBuf> {
    let path = cluster.dir().join(format!("n{id}.toml"));
    let mut file = tempfile::NamedTempFile::new_in(cluster.dir())?;
    file.write_all(text.as_bytes())?;
    file.persist(&path)?;
    Ok(path)
}

/// Starts a node with a configuration file of its own.
pub(crate) fn start_with_config(
    cluster: &mut Cluster,
    id: usize,
    text: &str,
) -> anyhow::Result<()> {
    let arguments = vec![format!("--config={}", write_config(cluster, id, text)?.display())];
    cluster.start_with(id, &StartOptions { arguments, ..StartOptions::default() })
}

/// Changes the files of one node after the other, while clients with this access go on. Each node must
/// connect to its peers anew before the next one changes.
pub(crate) fn change_under_load(
    cluster: &mut Cluster,
    access: Option<Access>,
    history: &mut History,
    change: impl Fn(&Cluster, usize) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    cluster.use_access(access.as_ref())?;
    let first = history.submits.len() as u64;
    let options = LoadOptions { clients: 3, first, readers: 0, seed: first, access };
    let load = Load::start_with(cluster.addresses(), &options);
    for id in 1..=3 {
        let expected = [TAKEN, "this node has new secrets"];
        let before = expected.map(|text| cluster.log(id).matches(text).count());
        change(cluster, id)?;
        await_logged(cluster, id, expected[0], before[0] + 1)?;
        await_logged(cluster, id, expected[1], before[1] + 2)?;
        cluster.await_statuses("all links are up", |statuses| {
            let peers = statuses.iter().flatten().flat_map(|status| &status.peers);
            peers.filter(|peer| peer.reachable).count() == 6
        })?;
        load.await_progress(5, PATIENCE);
    }
    ensure!(load.failed() == 0, "{} requests failed", load.failed());
    let seen = load.finish();
    history.submits.extend(seen.submits);
    history.reads.extend(seen.reads);
    Ok(())
}

fn is_refused(cluster: &mut Cluster, access: Option<Access>) -> anyhow::Result<()> {
    cluster.use_access(access.as_ref())?;
    let error = cluster.run(cluster.client().submit(["refused"])).err().context("it is let in")?;
    ensure!(error.reason == Reason::Unauthenticated, "{error}");
    Ok(())
}

#[test]
#[ignore = "run by cargo xtask test"]
fn secrets_change_while_the_cluster_runs() {
    on_three("secrets_change_while_the_cluster_runs", 1, |cluster, _| {
        let (old, new) = (Secret::random(), Secret::random());
        let access = |secret: &Secret| Some(secret.access("test", &[Right::Operate]));
        let mut history = History::default();
        let mut change =
            |cluster: &mut Cluster, secrets: &[&Secret], accept_plain: bool, access| {
                let secrets: Vec<&str> = secrets.iter().map(|secret| secret.expose()).collect();
                let text =
                    format!("cluster.secret = {secrets:?}\ntls.accept_plain = {accept_plain}\n");
                change_under_load(cluster, access, &mut history, |cluster, id| {
                    write_config(cluster, id, &text)?;
                    cluster.signal(id, Signal::HUP)
                })
            };
        let await_plain_links = |cluster: &Cluster, count| {
            cluster.await_statuses("the links without TLS are known", |statuses| {
                let peers = statuses.iter().flatten().flat_map(|status| &status.peers);
                peers.filter(|peer| peer.plain).count() == count
            })
        };
        (1..=3).try_for_each(|id| start_with_config(cluster, id, ""))?;
        cluster.await_healed()?;
        await_plain_links(cluster, 6)?;

        change(cluster, &[&old], true, None)?;
        await_plain_links(cluster, 0)?;
        let (_, said) = said_by(TERCET.as_str(), &["status", "--node", &cluster.address(1)])?;
        ensure!(said.contains("n1: insecure"), "{said}");
        change(cluster, &[&new, &old], false, access(&old))?;
        is_refused(cluster, None)?;

        // Neither a broken file nor an empty one opens a node.
        for (text, expected) in [("[cluster", "n1.toml:1"), ("", "first set accept_plain")] {
            write_config(cluster, 1, text)?;
            cluster.signal(1, Signal::HUP)?;
            await_logged(cluster, 1, expected, 1)?;
            is_refused(cluster, None)?;
        }

        change(cluster, &[&new], true, access(&new))?;
        is_refused(cluster, access(&old))?;
        change(cluster, &[], false, None)?;
        await_plain_links(cluster, 6)?;
        cluster.check_history(&history)
    });
}
