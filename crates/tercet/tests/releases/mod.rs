//! The data directories of earlier releases (`../directories/`) open, whole, and their backups and
//! scripts work.

mod raise;
mod version_4;
mod version_5;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use tercet_testkit::Cluster;

use crate::api::foreign::{appended, expect, expect_of, repeated};
use crate::cli::backups::restored;
use crate::kafka::frames::produce_numbered;
use crate::{on_three, on_three_with};

const UUID: &str = "3f2b8c1e-5d4a-4e6f-9b1c-2f6e8a0d4b77";
const REVOKED: (&str, &str) = ("tercet --json status", "[..]\"revoked\":[\"leaked\"][..]\n");
const TRIMMED: (&str, &str) =
    ("tercet read --from 1", "error: record 1 was trimmed: the log begins with 2\n[exit 1]");

const UPGRADE: (&str, &str) = ("tercet upgrade", "the cluster has version 6: [..]\n");
const RAISED: (&str, &str) =
    ("tercet status", "[...]cluster version 5, which `tercet upgrade` raises to 6\n[...]");

/// Checks the directories of three nodes that do not run. `each` is the summary of one.
fn verify(cluster: &Cluster, each: &str) -> anyhow::Result<()> {
    let said = format!("n1: {each}\nn2: {each}\nn3: {each}\nok: [..] the directories agree\n");
    expect(cluster.dir(), &[], &[("tercet verify n1 n2 n3", &said)])
}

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

fn folder_of(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories").join(release)
}

pub(crate) fn install(cluster: &Cluster, release: &str) -> anyhow::Result<()> {
    let from = folder_of(release);
    (1..=3).try_for_each(|id| unpack(&from.join(format!("n{id}")), &cluster.data(id)))
}

/// Starts all nodes again, n2 with an empty disk. So the others read their checkpoints, and n2 gets their head.
fn restart_with_a_new_disk(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.stop_all()?;
    ensure!((1..=3).all(|id| !cluster.data(id).join("lost").exists()), "all keep their logs");
    cluster.wipe(2)?;
    cluster.start_all()?;
    cluster.await_healed()?;
    Ok(())
}

/// Checks what the clusters of all releases have in common, and that theirs goes on.
fn check_goes_on(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.start_all()?;
    cluster.await_healed()?;
    expect_of(
        cluster,
        &[
            (
                "tercet read --from 2 --escaped",
                "a\nb\nc\npaid\ntwo\\nlines\\xff\nshipped\nmüller\n",
            ),
            ("tercet submit --key order-4711 paid", &repeated(5)),
            (
                "tercet submit --key order-4711 other",
                "error: [..](KEY_REUSED, not appended)\n[exit 1]",
            ),
            (&format!("tercet submit --key {UUID} shipped"), &repeated(7)),
            ("tercet submit next", &appended(9)),
            ("tercet streams", "stream [..]\ndefault [..]\n"),
            ("tercet submit --stream orders placed", &appended(1)),
            RAISED,
        ],
    )?;
    cluster.kill(2)?;
    cluster.wipe(2)?;
    expect(
        cluster.dir(),
        &cluster.addresses(),
        &[("tercet upgrade", "error: [..]Nothing was changed (UPGRADE_BLOCKED)\n[exit 1]")],
    )?;
    cluster.start_all()?;
    cluster.await_healed()?;
    for (id, said) in [(2, ": older programs are refused from now on"), (3, " already")] {
        let said = format!("the cluster has version 6{said}\n");
        expect(cluster.dir(), &[cluster.address(id)], &[("tercet upgrade", &said)])?;
    }
    expect_of(
        cluster,
        &[
            ("tercet read --stream orders", "placed\n"),
            ("tercet submit --key order-4711 paid", &repeated(5)),
            ("tercet read --stream default --last 2", "müller\nnext\n"),
        ],
    )?;
    cluster.stop_all()?;
    for id in 1..=3 {
        // The releases before 0.2.0 refuse this format, and leave the directory alone.
        ensure!(fs::read(cluster.data(id).join("identity"))?[5] == 5);
    }
    verify(cluster, "[..] values, 1 named stream with 1 record")?;
    expect_of(
        cluster,
        &[
            ("tercet tail -n 2", "müller\nnext\n"),
            ("tercet status", "[...]cluster version 6\n[...]"),
        ],
    )
}

#[test]
#[ignore = "run by cargo xtask test"]
fn directories_of_71271f5_are_migrated() {
    on_three_with("directories_of_71271f5_are_migrated", 1, &["--segment=1MiB"], |cluster, _| {
        install(cluster, "71271f5")?;
        verify(cluster, "[..] 8 values; in the format of release 0.1.0[..]")?;
        let cases = [(
            "tercet recover --from n1 --accept-loss --yes",
            "error: [..]start its node once[..]\n[exit 1]",
        )];
        expect(cluster.dir(), &[], &cases)?;
        check_goes_on(cluster)?;
        expect_of(cluster, &[("tercet read --limit 2", "1\na\n")])
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn directories_of_7b2ceea_open() {
    on_three("directories_of_7b2ceea_open", 1, |cluster, _| {
        install(cluster, "7b2ceea")?;
        check_goes_on(cluster)?;
        expect_of(cluster, &[TRIMMED, REVOKED])
    });
}

/// Checks all that the cluster of 0.2.0 held, and that it goes on.
fn check_streams_go_on(cluster: &mut Cluster, kafka: &[String]) -> anyhow::Result<()> {
    expect_of(
        cluster,
        &[
            ("tercet read --escaped", "a\nb\nc\npaid\ntwo\\nlines\\xff\nshipped\nmüller\n"),
            TRIMMED,
            ("tercet submit --key order-4711 paid", &repeated(5)),
            ("tercet submit --stream orders --key third o3", &repeated(3)),
            REVOKED,
            ("tercet read --stream orders --from 1", "error: [..](TRIMMED)\n[exit 1]"),
            (
                "tercet --json read --stream orders",
                concat!(
                    r#"{"seq":2,"time_ms":1798489665149,"key":"4711","#,
                    r#""headers":[{"name":"type","value":"paid"}],"value":"o2"}"#,
                    "\n",
                    r#"{"seq":3,"time_ms":1798489665176,"key":null,"headers":[],"value":"o3"}"#,
                    "\n"
                ),
            ),
            (
                "tercet streams orders",
                "stream [..]\norders [..] 1 GiB, 1000 records  billing (lag 1)\n\n\
                 consumer [..]\nbilling [..]\n",
            ),
            ("tercet read --stream orders --consumer billing", "o3\n"),
            ("tercet streams gone", "error: [..](NOT_FOUND)\n[exit 1]"),
            ("tercet submit next", &appended(9)),
            ("tercet submit --stream orders o4", &appended(4)),
        ],
    )?;
    let produce = |cluster: &mut Cluster, sequence, next_seq| {
        produce_numbered(cluster, kafka, sequence)?;
        ensure!(cluster.run(cluster.client().stream("t").info())?.next_seq == next_seq);
        Ok(())
    };
    // The first batch is a repetition.
    produce(cluster, 1, 3)?;
    produce(cluster, 2, 4)?;
    expect_of(
        cluster,
        &[
            RAISED,
            (
                "tercet consumer set 'my group' 2 --stream orders",
                "note: [..]\nmy group goes on with record 2 of orders\n",
            ),
        ],
    )?;
    // The checkpoint has the new encoding.
    restart_with_a_new_disk(cluster)?;
    produce(cluster, 2, 4)?;
    expect_of(cluster, &[UPGRADE])?;
    expect_of(
        cluster,
        &[
            ("tercet read --stream orders --consumer billing", "o4\n"),
            ("tercet read --stream orders --consumer 'my group' --limit 1", "o2\n"),
        ],
    )?;
    cluster.stop_all()?;
    ensure!((1..=3).all(|id| !cluster.data(id).join("lost").exists()), "all keep their logs");
    verify(cluster, "[..] 8 values, 2 named streams with 6 records")
}

#[test]
#[ignore = "run by cargo xtask test"]
fn directories_of_0_2_0_open() {
    on_three("directories_of_0_2_0_open", 1, |cluster, _| {
        let kafka = cluster.enable_kafka()?;
        install(cluster, "75e7340")?;
        unpack(&folder_of("75e7340").join("backup"), &cluster.dir().join("b"))?;
        check_streams_go_on(cluster, &kafka)?;
        expect_of(
            cluster,
            &[
                (
                    "tercet backup b",
                    "backed up record 9 of default, and 2 records of named streams ([..])\n",
                ),
                (
                    "tercet verify b",
                    "b: [..]: records 1 to 9 of default and 2 named streams with 6 records [..]\nok: [..]\n",
                ),
            ],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_backup_of_0_2_0_is_restored() {
    on_three("a_backup_of_0_2_0_is_restored", 1, |cluster, _| {
        let kafka = cluster.enable_kafka()?;
        unpack(&folder_of("75e7340").join("backup"), &cluster.dir().join("b"))?;
        for id in 1..=3 {
            let restore = format!("tercet restore b --data n{id}");
            let said = restored("records 2 to 8 of default and 2 named streams with 4 records");
            expect(cluster.dir(), &[], &[(&restore, &said)])?;
        }
        cluster.start_all()?;
        cluster.await_healed()?;
        check_streams_go_on(cluster, &kafka)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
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
            format!("{sums} > sums; tercet {arguments} {more} || echo $?; {sums} | cmp - sums")
        };
        let cases = [
            (
                &*serve(1, "--disk-reserve=1000TB"),
                "[...]Make space, and start the node again\n11\n",
            ),
            (&*serve(2, ""), "[...]the node rejoins\n11\n"),
        ];
        expect(cluster.dir(), &[], &cases)?;
        // The advice works.
        cluster.wipe(2)?;
        check_goes_on(cluster)
    });
}

#[test]
fn only_golden_text_of_this_release_is_binding() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    for release in ["7b2ceea", "75e7340", "3bf37908", "434eb9f9"] {
        fs::copy(folder_of(release).join("golden.lab"), dir.path().join(format!("{release}.lab")))?;
    }
    let old = fs::read_to_string(dir.path().join("7b2ceea.lab"))?;
    fs::write(dir.path().join("a.lab"), old.replace('\n', "\r\n"))?;
    // Eight scripts without golden text would run in parallel.
    let many = format!("tercet lab run {}", "election ".repeat(7));
    let differs = "[...]found:    line 2 behind the --- is now[...][exit 1]";
    let passed = |name: &str| format!("ok    {name}.lab (4 checks)\n[..] all passed ([..])\n");
    let warned = |name: &str| {
        format!("warning: {name}.lab: the golden text is of another [..]\n{}", passed(name))
    };
    expect(
        dir.path(),
        &[],
        &[
            (
                "tercet lab run 7b2ceea.lab 75e7340.lab",
                &format!("[...]ok    7b2ceea.lab (4 checks)\n{}", passed("75e7340")),
            ),
            ("tercet lab run 3bf37908.lab", &format!("[...]{}", passed("3bf37908"))),
            ("tercet lab run 434eb9f9.lab", &format!("[...]{}", passed("434eb9f9"))),
            ("tercet lab run 7b2ceea.lab", &warned("7b2ceea")),
            (
                "sed 's/-> ok/-> refused/' a.lab >b.lab; tercet lab run b.lab",
                "[...]FAILED b.lab:3 [...][exit 1]",
            ),
            ("tercet lab run a.lab --update", &passed("a")),
            ("tercet lab run a.lab", &passed("a")),
            ("sed s/candidate/leader/ a.lab >b.lab; tercet lab run b.lab", differs),
            ("sed 's/by /by\u{a0}/' b.lab >c.lab; tercet lab run c.lab", differs),
            (&format!("{many} b.lab"), differs),
            (
                "sed '$d' a.lab >c.lab; tercet lab run c.lab",
                "[...]found:    there are more events[...][exit 1]",
            ),
            ("sed 's/by tercet /&1/' b.lab >c.lab; tercet lab run c.lab", &warned("c")),
        ],
    )
}
