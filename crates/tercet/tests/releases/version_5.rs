//! The directories and the backup of 0.4.0, before and after the upgrade to the next version of the cluster.

use tercet_testkit::Cluster;

use super::{
    RAISED, REVOKED, TRIMMED, UPGRADE, folder_of, install, restart_with_a_new_disk, unpack, verify,
};
use crate::api::foreign::{appended, expect, expect_of, repeated};
use crate::cli::backups::restore;
use crate::kafka::frames::produce_numbered;
use crate::on_three;

const RELEASE: &str = "434eb9f9";
const VALUES: &str = "a\nb\nc\npaid\ntwo\\nlines\\xff\nshipped\nmüller\n";

fn unpack_backup(cluster: &Cluster) -> anyhow::Result<()> {
    unpack(&folder_of(RELEASE).join("backup"), &cluster.dir().join("b"))
}

/// Checks all that the cluster with queues and imports held, and changes none of it.
fn check_content(cluster: &mut Cluster, kafka: &[String]) -> anyhow::Result<()> {
    let moved = "{\"seq\":3,[..]\"value\":\"m3\"}\n{\"seq\":4,[..]\"value\":\"m4\"}\n";
    expect_of(
        cluster,
        &[
            ("tercet read --escaped", VALUES),
            TRIMMED,
            REVOKED,
            ("tercet submit --key order-4711 paid", &repeated(5)),
            ("tercet submit --stream orders --key first o1", &repeated(1)),
            ("tercet submit --stream orders --key second o2", &repeated(2)),
            ("tercet read --stream orders", "o1\no2\n"),
            ("tercet --json read --stream moved", moved),
            ("tercet read --stream moving", "v1\nv2\n"),
            ("tercet submit --stream moving early", "error: [..]import[..]\n[exit 1]"),
            ("tercet read --stream jobs", "good\nbad\nw1\nw2\n"),
            ("tercet read --stream jobs.dead", "bad\n"),
            ("tercet read --stream results", "done\n"),
            (
                "tercet --json queue show mailer",
                "[..]\"waiting\":2,\"held\":0,\"dead\":1,[..]\"accepted\":1,[..]\n",
            ),
            ("tercet --json queue show holder", "[..]\"waiting\":0,\"held\":1,\"dead\":0,[..]\n"),
            ("tercet read --stream table", "a1\nb2\n"),
            ("tercet streams table", "[...]cache (lag 1)[...]"),
            ("tercet streams gone", "error: [..](NOT_FOUND)\n[exit 1]"),
        ],
    )?;
    // This batch is a repetition, and has no checksum.
    produce_numbered(cluster, kafka, 1)?;
    expect_of(cluster, &[("tercet read --stream t", "x\nx\n")])
}

/// Checks that this cluster is whole in both versions, and that it goes on.
fn check_goes_on(cluster: &mut Cluster, kafka: &[String]) -> anyhow::Result<()> {
    expect_of(cluster, &[RAISED])?;
    check_content(cluster, kafka)?;
    expect_of(
        cluster,
        &[UPGRADE, ("tercet submit --stream new n1", &appended(1)), ("tercet clean", "[...]")],
    )?;
    restart_with_a_new_disk(cluster)?;
    check_content(cluster, kafka)?;
    produce_numbered(cluster, kafka, 2)?;
    expect_of(
        cluster,
        &[
            ("tercet read --stream t", "x\nx\nx\n"),
            ("tercet queue work mailer --until-empty -- cat", "w1w2"),
            ("tercet read --stream table --consumer cache", "b2\n"),
            ("tercet submit --stream moved m5", &appended(5)),
            ("tercet submit next", &appended(9)),
            // The old version stored this key. Its stream is created again, so a retry must fail.
            ("tercet stream delete orders; tercet submit --stream orders other", "[...]"),
            (
                "tercet submit --stream orders --key first o1",
                "error: [..](RECREATED, [..]\n[exit 1]",
            ),
        ],
    )?;
    cluster.stop_all()?;
    verify(cluster, "[..] 8 values, 10 named streams with 19 records")
}

#[test]
fn directories_of_0_4_0_open() {
    on_three("directories_of_0_4_0_open", 1, |cluster, _| {
        let kafka = cluster.enable_kafka()?;
        install(cluster, RELEASE)?;
        unpack_backup(cluster)?;
        verify(cluster, "14 entries [..] 7 values, 9 named streams with 17 records")?;
        check_goes_on(cluster, &kafka)?;
        expect_of(
            cluster,
            &[
                ("tercet backup b", "backed up record 9 of default, [..]\n"),
                ("tercet verify b", "b: [..]: records 1 to 9 of default [...]ok: [..]\n"),
            ],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_backup_of_0_4_0_is_restored() {
    on_three("a_backup_of_0_4_0_is_restored", 1, |cluster, _| {
        let kafka = cluster.enable_kafka()?;
        unpack_backup(cluster)?;
        restore(cluster, &[1, 2, 3], "")?;
        check_goes_on(cluster, &kafka)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_log_that_0_4_0_has_upgraded_in_its_middle_opens() {
    on_three("a_log_that_0_4_0_has_upgraded_in_its_middle_opens", 1, |cluster, _| {
        install(cluster, "434eb9f9/upgraded")?;
        let content = [
            ("tercet read --escaped", VALUES),
            ("tercet read --stream orders", "o2\no3\nat-3\nat-5\njob\n"),
            ("tercet read --stream t", "x\nx\n"),
            ("tercet submit --stream orders --key third o3", &repeated(3)),
            ("tercet streams orders", "[..]\n[..]billing (lag 4), my worker (lag 3)\n[...]"),
            ("tercet --json queue show packer", "[..]\"waiting\":1,\"held\":0,[..]\n"),
        ];
        expect_of(cluster, &content)?;
        expect_of(cluster, &[UPGRADE, ("tercet submit --stream new n1", &appended(1))])?;
        restart_with_a_new_disk(cluster)?;
        expect_of(cluster, &content)?;
        cluster.stop_all()?;
        verify(cluster, "[..] 7 values, 3 named streams with 8 records")
    });
}

/// n1 has an append that is not committed, and n3 lacks the last two that are.
#[test]
#[ignore = "run by cargo xtask test"]
fn unequal_logs_of_version_3_become_one() {
    for (first, keeps_append) in [(1, true), (2, false)] {
        on_three("unequal_logs_of_version_3_become_one", 1, |cluster, _| {
            install(cluster, "434eb9f9/unequal")?;
            // Only `first` can win, so its log decides on the append.
            cluster.start(first)?;
            cluster.start(3)?;
            cluster.await_leader()?;
            let values = format!("{VALUES}on-two\n");
            let open = if keeps_append { "on-one\n" } else { "" };
            let orders = format!("o2\no3\non-three\non-two\n{open}");
            let content =
                [("tercet read --escaped", &*values), ("tercet read --stream orders", &orders)];
            expect(cluster.dir(), &cluster.addresses(), &content)?;
            cluster.start_all()?;
            cluster.await_healed()?;
            expect_of(cluster, &content)?;
            expect_of(cluster, &[RAISED, UPGRADE])?;

            let retry = "tercet submit --stream orders --key open on-one";
            let answer = if keeps_append { repeated(6) } else { appended(6) };
            expect_of(
                cluster,
                &[(retry, &answer), ("tercet submit --stream new n1", &appended(1))],
            )?;
            restart_with_a_new_disk(cluster)?;
            expect_of(cluster, &[content[0], (retry, &repeated(6))])?;
            cluster.stop_all()?;
            verify(cluster, "[..] 8 values, 3 named streams with 8 records")
        });
    }
}
