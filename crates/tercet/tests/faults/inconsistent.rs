//! A log with an entry that is intact, and contradicts the entries before it. Only a bug can write one.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use tercet_testkit::Options;
use tercet_wal::{Entry, EntryHeader, FileDisk, KIND_APPEND, Wal, WalBatch, WalOptions};

use crate::api::foreign::{appended, expect, expect_of};
use crate::on_cluster;
use crate::support::dirs;

/// Appends the last request for streams once more. Returns the new index.
fn repeat_last_append(data: &Path) -> anyhow::Result<u64> {
    let mut disk = FileDisk::open(data.to_owned())?;
    let (mut wal, _) = Wal::open(&mut disk, WalOptions::default())?;
    let entries = wal.read(wal.first_index(), wal.last_index(), 1 << 20)?;
    let last = entries.last().expect("the log has entries").header;
    let append = entries.iter().rfind(|it| it.header.kind == KIND_APPEND).expect("one append");
    let header = EntryHeader { index: last.index + 1, kind: KIND_APPEND, ..last };
    wal.stage(WalBatch {
        entries: vec![Entry::new(&header, &[append.body()])],
        ..WalBatch::default()
    });
    wal.commit(&mut disk)?;
    Ok(header.index)
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_node_stops_at_an_entry_that_does_not_fit() {
    const NAME: &str = "a_node_stops_at_an_entry_that_does_not_fit";
    let options = Options { nodes: 1, ..Options::three("") };
    on_cluster(NAME, 1, &dirs::memory_root(), options, |cluster, _| {
        let appends = [
            ("tercet submit --stream s a", &*appended(1)),
            ("tercet submit --stream s b", &*appended(2)),
        ];
        expect_of(cluster, &appends)?;
        cluster.stop_all()?;
        let index = repeat_last_append(&cluster.data(1))?;
        let why = format!(
            "entry {index} does not fit the streams, because its records do not continue their stream"
        );
        let verify = format!("tercet verify {}", cluster.data(1).display());
        expect(cluster.dir(), &[], &[(&verify, &format!("[...]: {why}\n[...][exit 1]"))])?;

        cluster.start(1)?;
        let status = cluster.await_end(1, Duration::from_secs(30))?;
        let log = cluster.log(1);
        ensure!(status.code() == Some(11) && log.contains(&why), "{status}: {log}");
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_checkpoint_that_contradicts_the_log_is_made_again() {
    const NAME: &str = "a_checkpoint_that_contradicts_the_log_is_made_again";
    let options = Options { nodes: 1, ..Options::three("") };
    on_cluster(NAME, 1, &dirs::memory_root(), options, |cluster, _| {
        expect_of(cluster, &[("tercet submit --stream s a", &*appended(1))])?;
        // Two futures of one directory. The second gets the checkpoint of the first.
        for (files, requests) in [
            ("cp -r DATA copy", "tercet submit --stream s b"),
            (
                "mv DATA other && mv copy DATA",
                "tercet submit --stream t x && tercet submit --stream t y",
            ),
            ("cp other/streams/catalog DATA/streams/", "true"),
        ] {
            cluster.stop_all()?;
            let files = files.replace("DATA", &cluster.data(1).display().to_string());
            expect(cluster.dir(), &[], &[(&files, "")])?;
            cluster.start(1)?;
            cluster.await_leader()?;
            expect_of(cluster, &[(&format!("({requests}) >/dev/null"), "")])?;
        }
        crate::await_logged(cluster, 1, "without the checkpoint", 1)?;
        expect_of(cluster, &[("tercet read --stream s && tercet read --stream t", "a\nx\ny\n")])
    });
}
