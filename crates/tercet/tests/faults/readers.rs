//! A reader skips nothing in silence, and stores only the offset of what was taken.

use anyhow::ensure;
use tercet_client::{Client, Reason, Start};
use tercet_testkit::Cluster;

use crate::cleaning::restore_all;
use crate::foreign::expect_of;
use crate::on_three;
use crate::streams_rust::{records, refused};

/// Restores the backup, and appends three records of this text to the stream `s`.
fn restore_and_append(cluster: &mut Cluster, text: &str) -> anyhow::Result<()> {
    restore_all(cluster, "", "[...]It begins generation 2[...]")?;
    let append = format!("tercet submit --stream s {text} {text} {text} >/dev/null");
    expect_of(cluster, &[(&append, "")])
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_reader_tells_two_restores_of_one_backup_apart() {
    on_three("a_reader_tells_two_restores_of_one_backup_apart", 1, |cluster, _| {
        expect_of(cluster, &[("tercet submit --stream s a b; tercet backup backup", "[...]")])?;
        restore_and_append(cluster, "x")?;
        let client = cluster.run(async { Client::new(cluster.addresses()) })?;
        let stream = client.stream("s");
        ensure!(cluster.run(records(&stream, Start::First))?.len() == 5);
        let keep_id = "curl -si $N/v1/streams/s | grep '^tercet-generation-id: ' >pin";
        let read_on = "curl -s -H @pin $N/v1/streams/s/records?from=5";
        expect_of(cluster, &[(keep_id, ""), (read_on, "{[..]\"value\":\"x\"[..]}")])?;

        restore_and_append(cluster, "y")?;
        let error = refused(cluster.run(stream.read(Start::Seq(5))), Reason::WrongCluster)?;
        ensure!(error.message.contains("another history"), "{error}");
        let unreadable = "curl -s -H 'Tercet-Generation-Id: two' $R";
        expect_of(
            cluster,
            &[(read_on, "{[..]WRONG_CLUSTER[..]}"), (unreadable, "{[..]32 hex digits[..]}")],
        )
    });
}
