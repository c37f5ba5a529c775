//! The data directories of earlier releases (`../directories/`) open, whole.

use std::fs;
use std::path::Path;

use anyhow::ensure;
use tercet_testkit::Cluster;

use crate::foreign::{expect, expect_of};
use crate::{on_three, on_three_with};

const UUID: &str = "3f2b8c1e-5d4a-4e6f-9b1c-2f6e8a0d4b77";

fn unpack(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(to)?;
    for file in fs::read_dir(from)? {
        let path = file?.path();
        let target = to.join(path.file_stem().expect("a file has a name"));
        if path.is_dir() {
            unpack(&path, &target)?;
        } else {
            let mut content = flate2::read::GzDecoder::new(fs::File::open(&path)?);
            std::io::copy(&mut content, &mut fs::File::create(target)?)?;
        }
    }
    Ok(())
}

pub(crate) fn install(cluster: &Cluster, release: &str) -> anyhow::Result<()> {
    let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories").join(release);
    (1..=3).try_for_each(|id| unpack(&from.join(format!("n{id}")), &cluster.data(id)))
}

/// Checks what the clusters of all releases have in common, and that theirs goes on.
fn check_goes_on(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.start_all()?;
    cluster.await_healed()?;
    let again = "appended by an earlier request";
    expect_of(
        cluster,
        &[
            (
                "tercet read --from 2 --escaped",
                "a\nb\nc\npaid\ntwo\\nlines\\xff\nshipped\nmüller\n",
            ),
            ("tercet submit --key order-4711 paid", again),
            ("tercet submit --key order-4711 other", "KEY_REUSED"),
            (&format!("tercet submit --key {UUID} shipped"), again),
            ("tercet submit next", "ok: 9 ("),
            ("tercet status", "cluster version 1, which `tercet upgrade` raises to 2"),
        ],
    )?;
    cluster.kill(2)?;
    cluster.wipe(2)?;
    expect(
        cluster.dir(),
        &cluster.addresses(),
        &[("tercet upgrade; echo $?", "Nothing was changed (UPGRADE_BLOCKED)\n1\n")],
    )?;
    cluster.start_all()?;
    cluster.await_healed()?;
    for (id, said) in [(2, "version 2: older programs are refused"), (3, "version 2 already")] {
        expect(cluster.dir(), &[cluster.address(id)], &[("tercet upgrade", said)])?;
    }
    cluster.stop_all()?;
    for id in 1..=3 {
        // The released programs refuse this format, and leave the directory alone.
        ensure!(fs::read(cluster.data(id).join("identity"))?[5] == 5);
    }
    expect(cluster.dir(), &[], &[("tercet verify n1 n2 n3", "ok: ")])?;
    expect_of(
        cluster,
        &[("tercet tail -n 2", "müller\nnext\n"), ("tercet status", "cluster version 2")],
    )
}

#[test]
fn directories_of_71271f5_are_migrated() {
    on_three_with("directories_of_71271f5_are_migrated", 1, &["--segment=1MiB"], |cluster, _| {
        install(cluster, "71271f5")?;
        let cases = [
            ("tercet verify n1 n2 n3; echo $?", "8 values; in the format of release 71271f5"),
            ("tercet verify n1 n2 n3; echo $?", "agree\n0\n"),
            ("tercet recover --from n1 --accept-loss --yes", "start its node once"),
        ];
        expect(cluster.dir(), &[], &cases)?;
        check_goes_on(cluster)?;
        expect_of(cluster, &[("tercet read --limit 2", "1\na\n")])
    });
}

#[test]
fn directories_of_7b2ceea_open() {
    on_three("directories_of_7b2ceea_open", 1, |cluster, _| {
        install(cluster, "7b2ceea")?;
        check_goes_on(cluster)?;
        let cases = [
            ("tercet read --from 1", "begins with 2"),
            ("tercet --json status", r#""revoked":["leaked"]"#),
        ];
        expect_of(cluster, &cases)
    });
}

#[test]
fn a_migration_that_is_refused_changes_nothing() {
    on_three("a_migration_that_is_refused_changes_nothing", 1, |cluster, _| {
        install(cluster, "71271f5")?;
        let segment = cluster.data(2).join("wal/00000001.seg");
        let mut bytes = fs::read(&segment)?;
        let at = bytes.windows(7).position(|text| text == b"shipped").expect("it is a record");
        bytes[at] ^= 1;
        fs::write(segment, bytes)?;
        let serve = |id: usize, more: &str| {
            let sums = format!("cksum n{id}/identity n{id}/values.log n{id}/wal/*");
            let arguments = cluster.serve_arguments(id).join(" ");
            format!(
                "{sums} > sums; tercet {arguments} {more}; echo $?; {sums} | cmp - sums && echo same"
            )
        };
        let cases = [
            (&*serve(1, "--disk-reserve=1000TB"), "Make space, and start the node again\n11\nsame"),
            (&*serve(2, ""), "the node rejoins\n11\nsame"),
        ];
        expect(cluster.dir(), &[], &cases)?;
        // The advice works.
        cluster.wipe(2)?;
        check_goes_on(cluster)
    });
}
