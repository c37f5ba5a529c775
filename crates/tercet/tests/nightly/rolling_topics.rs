//! A leader of 0.4.0 takes a topic's name for its first partition. A node with this program sends it no such request.

use anyhow::ensure;
use tercet_testkit::{Cluster, Options};

use crate::run;
use crate::{TERCET, with};

fn follow_an_old_leader(cluster: &mut Cluster, old: &str) -> anyhow::Result<()> {
    cluster.start(1)?;
    (2..=3).try_for_each(|id| cluster.start_with(id, &with(old)))?;
    cluster.await_healed()?;
    let at_new_node = |words: &str| {
        run(TERCET.as_str(), cluster, &format!("{words} --node {}", cluster.address(1)))
    };
    let succeeds = |words: &str| {
        let (is_ok, printed, errors) = at_new_node(words)?;
        ensure!(is_ok, "{words}: {errors}");
        Ok(printed)
    };
    succeeds("transfer 2")?;
    succeeds("stream create t --partitions 4")?;
    succeeds("submit --stream t:0 first")?;

    // The key belongs to partition 3.
    let keyed = "submit --stream t --record-key milk keyed";
    for words in [keyed, "trim --stream t --keep 0"] {
        let (is_ok, _, errors) = at_new_node(words)?;
        ensure!(!is_ok && errors.contains("the leader runs an older program"), "{words}: {errors}");
    }
    ensure!(succeeds("read --stream t")? == "first\n");

    // Whoever leads, an old node would take these for the first partition.
    succeeds("transfer 1")?;
    let tombstone = "submit --stream t --record-key milk --tombstone";
    let old_node = cluster.address(2);
    for words in [keyed, tombstone, "trim --stream t --keep 0"] {
        let (is_ok, _, errors) =
            run(TERCET.as_str(), cluster, &format!("{words} --node {old_node}"))?;
        ensure!(!is_ok && errors.contains("runs an older program"), "{words}: {errors}");
    }
    ensure!(succeeds("read --stream t")? == "first\n");

    // A client that begins at an old node goes on to a new one.
    let both = format!("{keyed} --node {old_node},{}", cluster.address(1));
    let (is_ok, _, errors) = run(TERCET.as_str(), cluster, &both)?;
    ensure!(is_ok, "{errors}");
    ensure!(succeeds("read --stream t:3")? == "keyed\n");
    Ok(())
}

#[test]
fn an_old_leader_gets_no_request_for_a_whole_topic() {
    let old = std::env::var("TERCET_RELEASE").expect("run by `cargo xtask rolling`");
    let options = Options::three("cargo xtask rolling");
    let mut cluster = Cluster::new(TERCET.path(), options).expect("a cluster");
    if let Err(error) = follow_an_old_leader(&mut cluster, &old) {
        panic!("{error:#}");
    }
}
