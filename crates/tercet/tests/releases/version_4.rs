//! The directories and the backup of 0.3.0, with groups, transactions and a compacted topic.

use std::io::Read as _;

use anyhow::ensure;
use tercet_kafka::Api;
use tercet_testkit::Cluster;

use super::{
    RAISED, REVOKED, TRIMMED, UPGRADE, folder_of, install, restart_with_a_new_disk, unpack, verify,
};
use crate::api::foreign::{appended, expect, expect_of, repeated};
use crate::cli::backups::restore;
use crate::kafka::frames::{await_port, send, start_empty};
use crate::on_three;

const RELEASE: &str = "3bf37908";
/// The member of the group `billing`, and the producer of the transaction `open`.
const MEMBER: &str = "member-dbec3d77abcac72a225ad42c5926d6c1";
const PRODUCER: u64 = 4_453_586_681_063_343_142;
const DELETED: (&str, &str) = ("tercet streams gone", "error: [..](NOT_FOUND)\n[exit 1]");

fn unpack_backup(cluster: &Cluster) -> anyhow::Result<()> {
    unpack(&folder_of(RELEASE).join("backup"), &cluster.dir().join("b"))
}

/// Sends the leader version 0 of a request whose response ends with its code, until that is 0.
fn succeed(cluster: &Cluster, kafka: &[String], api: Api, body: &[&[u8]]) -> anyhow::Result<()> {
    let address = &kafka[cluster.await_leader()? - 1];
    await_port(cluster, address, true)?;
    let request =
        [&(api as i16).to_be_bytes()[..], b"\0\0\0\0\0\x07\xff\xff", &body.concat()].concat();
    let frame = [u32::try_from(request.len())?.to_be_bytes().to_vec(), request];
    let ask = || {
        let (mut socket, mut size) = (send(address, &frame)?, [0; 4]);
        socket.read_exact(&mut size)?;
        let mut response = vec![0; u32::from_be_bytes(size).try_into()?];
        socket.read_exact(&mut response)?;
        anyhow::Ok(response.ends_with(&[0, 0]))
    };
    // A new coordinator first loads its groups.
    cluster.await_statuses(&format!("{api:?} succeeds"), |_| ask().unwrap_or(false)).map(drop)
}

/// Checks all that the cluster held, and that it goes on. The transaction `open` must be ending.
fn check_goes_on(cluster: &mut Cluster, is_open_committed: bool) -> anyhow::Result<()> {
    let (ledger, copier_seq) = if is_open_committed {
        ("committed\nopen\nbehind\n", 4)
    } else {
        ("committed\nbehind\n", 2)
    };
    cluster.await_statuses("no transaction is open", |_| {
        let none = ("tercet transactions", "no transaction is open\n");
        expect(cluster.dir(), &cluster.addresses(), &[none]).is_ok()
    })?;
    restart_with_a_new_disk(cluster)?;
    let info = cluster.run(cluster.client().stream("codecs:1").info())?;
    let offsets = ["billing", "copier", "nightly"].map(|group| info.position(group));
    ensure!(offsets == [3, copier_seq, 6].map(Some), "{offsets:?}");
    let codecs = ["none", "gzip", "snappy", "lz4", "zstd"].map(|codec| {
        let (headers, rest) = (r#"[{"name":"type","value":"paid"}]"#, "x".repeat(200));
        format!(r#"[..]"time_ms":1700000000000,"key":"{codec}","headers":{headers},"value":"{codec} {rest}"}}"#) + "\n"
    });
    let table = [(1, "\"a1\""), (3, "\"b2\""), (5, "null"), (6, "\"d1\""), (7, "\"a2\"")]
        .map(|(seq, value)| format!("{{\"seq\":{seq},[..]\"value\":{value}}}\n"));
    expect_of(
        cluster,
        &[
            ("tercet read --escaped", "a\nb\nc\npaid\ntwo\\nlines\\xff\nshipped\nmüller\n"),
            TRIMMED,
            REVOKED,
            RAISED,
            ("tercet submit --key order-4711 paid", &repeated(5)),
            ("tercet --json read --stream codecs:1", &codecs.concat()),
            ("tercet --json groups billing", "[..]\"note\":\"a note[..]\n"),
            ("tercet read --stream ledger", ledger),
            ("tercet read --stream job", "j1\nj2\nj3\n"),
            ("tercet streams", "[...]\ncodecs:0 [..] 1 GiB [...]\nlate [..] 1000 records [...]"),
            ("tercet --json read --stream table", &table.concat()),
            ("tercet read --stream table --consumer 'my worker' --limit 1", "b2\n"),
            ("tercet stream compact table", "table is compacted to 4 records [..]\n"),
            ("tercet --json read --stream table", &table[1..].concat()),
            ("tercet submit next", &appended(9)),
        ],
    )?;
    cluster.stop_all()?;
    ensure!((1..=3).all(|id| !cluster.data(id).join("lost").exists()), "all keep their logs");
    verify(cluster, "[..] 8 values, [..]")
}

#[test]
fn directories_of_0_3_0_open() {
    on_three("directories_of_0_3_0_open", 1, |cluster, _| {
        install(cluster, RELEASE)?;
        unpack_backup(cluster)?;
        verify(cluster, "77 entries [..] 7 values, 6 named streams with at most 18 records")?;
        let (_, kafka) = start_empty(cluster)?;
        expect_of(
            cluster,
            &[
                ("tercet transactions", "[..]\nopen [..] ledger from 4  copier\n"),
                ("tercet read --stream ledger --local", "committed\n"),
                ("tercet streams codecs:1", "[...]copier (lag 4)[...]"),
                DELETED,
            ],
        )?;
        // The member is still in generation 1, and the producer commits in epoch 0.
        succeed(
            cluster,
            &kafka,
            Api::Heartbeat,
            &[b"\0\x07billing\0\0\0\x01\0\x27", MEMBER.as_bytes()],
        )?;
        succeed(
            cluster,
            &kafka,
            Api::EndTxn,
            &[b"\0\x04open", &PRODUCER.to_be_bytes(), b"\0\0\x01"],
        )?;
        check_goes_on(cluster, true)?;
        expect_of(
            cluster,
            &[
                UPGRADE,
                ("tercet backup b", "backed up record 9 ([..])\n"),
                ("tercet verify b", "b: [..]: records 1 to 9 of default [...]ok: [..]\n"),
            ],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_backup_of_0_3_0_is_restored() {
    on_three("a_backup_of_0_3_0_is_restored", 1, |cluster, _| {
        unpack_backup(cluster)?;
        restore(cluster, &[1, 2, 3], "")?;
        expect_of(cluster, &[DELETED])?;
        check_goes_on(cluster, false)
    });
}

/// After the last record come a commit with an offset, a new stream, its limit, this time, and a deletion.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_restore_by_time_keeps_what_followed_the_last_record() {
    on_three("a_restore_by_time_keeps_what_followed_the_last_record", 1, |cluster, _| {
        unpack_backup(cluster)?;
        restore(cluster, &[1, 2, 3], "--until 2026-12-31T23:30:09Z")?;
        ensure!(cluster.run(cluster.client().stream("gone").info())?.next_seq == 5);
        check_goes_on(cluster, false)
    });
}

#[test]
fn the_tools_date_entries_without_records() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    unpack(&folder_of(RELEASE).join("backup"), &dir.path().join("b"))?;
    expect(
        dir.path(),
        &[],
        &[
            ("tercet verify b", "b: [..]; the last request is of 2026-12-31T23:30:10.936Z\n[...]"),
            (
                "tercet inspect b",
                "      12 ~2026-[..]  trims default before 2\n[...] 36 ~2026-[...] 81  2026-[...]",
            ),
            // The compaction in the entries 34 to 36 repeats this time, which is that of the request for it.
            (
                "tercet restore b --data x --until 2026-12-31T23:29:52.589Z",
                "[...]up to entry 33.[...]",
            ),
            (
                "tercet restore b --data y --until 2026-12-31T23:29:47.868Z",
                "restored records 2 to 7 [...]",
            ),
        ],
    )
}
