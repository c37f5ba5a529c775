//! The last release and this program lead one cluster in turn. Each reads and compacts what the other has
//! committed in transactions and compacted, with every codec.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, ensure};
use tercet_testkit::{Cluster, Options};

use crate::run;
use crate::{TERCET, with};

fn alternate(cluster: &mut Cluster, old: &str) -> anyhow::Result<()> {
    let brokers = cluster.enable_kafka()?.join(",");
    cluster.start(1)?;
    (2..=3).try_for_each(|id| cluster.start_with(id, &with(old)))?;
    cluster.await_healed()?;
    let tercet = |words: &str| {
        let (is_ok, printed, errors) = run(TERCET.as_str(), cluster, words)?;
        ensure!(is_ok, "{words}: {errors}");
        Ok(printed)
    };
    tercet("stream create t --compact")?;
    let (input, mut kept) = (cluster.dir().join("input"), String::new());
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        for leader in [1, 2] {
            tercet(&format!("transfer {leader}"))?;
            // kcat compresses only what gets smaller.
            let value = format!("{codec}{leader}").repeat(50);
            fs::write(&input, format!("{value}:{value}\nshared:replaced\nshared:last\n"))?;
            let mut kcat = Command::new("kcat");
            kcat.args([
                "-b",
                &brokers,
                "-Pq",
                "-tt",
                "-K:",
                "-m30",
                "-Xtransactional.id=p",
                "-z",
                codec,
                "-l",
            ]);
            ensure!(kcat.arg(&input).status().context("this test needs kcat")?.success());
            tercet("stream compact t")?;
            kept.extend([&value, "\n"]);
            for address in cluster.addresses() {
                let read = tercet(&format!("read --stream t --node {address}"))?;
                ensure!(
                    read == format!("{kept}last\n"),
                    "{codec} by n{leader}, at {address}: {read}"
                );
            }
        }
    }
    cluster.await_healed()
}

#[test]
fn both_programs_read_what_the_other_has_compacted() {
    let old = std::env::var("TERCET_RELEASE").expect("run by `cargo xtask rolling`");
    let options = Options::three("cargo xtask rolling");
    let mut cluster = Cluster::new(TERCET.path(), options).expect("a cluster");
    if let Err(error) = alternate(&mut cluster, &old) {
        panic!("{error:#}");
    }
}
