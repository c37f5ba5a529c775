//! A table of the catalog fills. The node warns before and when it is full, and one command frees it.

use anyhow::ensure;
use tercet_client::Reason;
use tercet_testkit::Cluster;

use crate::api::foreign::{appended, expect_of};
use crate::support::operator::{at, says, soon};
use crate::{await_logged_anywhere, eventually, on_three};

#[test]
#[ignore = "run by cargo xtask test"]
fn offsets_fill_their_room_and_are_pruned() {
    on_three("offsets_fill_their_room_and_are_pruned", 1, |cluster, _| {
        expect_of(cluster, &[("tercet submit --stream s a", &appended(1))])?;
        cluster.run(cluster.client().stream("other").create(Default::default()))?;
        let (stream, nodes) = (cluster.client().stream("s"), at(cluster, &[1, 2, 3]));
        let store =
            |number: usize| cluster.run(stream.set_position(&format!("{number:030000}"), 1));
        cluster.run(cluster.client().stream("other").set_position("kept", 1))?;
        (0..145).try_for_each(store)?;
        let caution = "The catalog's room for offsets (5 MiB) is 83 % used";
        soon(|| says(&format!("explain {nodes}"), 0, caution))?;
        let refusal = (145..200).find_map(|number| store(number).err());
        ensure!(refusal.as_ref().map(|it| it.reason) == Some(Reason::TooMany), "{refusal:?}");
        await_logged_anywhere(
            cluster,
            "a request is refused, because the catalog's room for offsets",
        )?;
        let used =
            |cluster: &Cluster| cluster.metric(1, r#"tercet_catalog_bytes{table="offsets"}"#);
        ensure!(used(cluster)? > 4e6);
        ensure!(cluster.run(cluster.client().streams())?.len() == 3, "a long list comes in parts");

        let said = |verb: &str| {
            format!("{verb} 174 offsets of 174 consumers idle for more than 1ms\n174\n")
        };
        expect_of(
            cluster,
            &[
                (
                    "tercet consumer prune --idle 7",
                    "error: [..]give the unit, such as 7s or 7d\n[...][exit 2]",
                ),
                ("tercet consumer prune --idle 7d", "deleted 0 offsets of 0 consumers [..]\n"),
                (
                    "tercet consumer prune --idle 1ms --prefix s --name-prefix 0 --dry-run | wc -l",
                    &said("would delete"),
                ),
                (
                    "tercet consumer prune --idle 1ms --prefix s --name-prefix 0 | wc -l",
                    &said("deleted"),
                ),
                ("tercet streams other", "[...]\nkept [..]\n"),
            ],
        )?;
        cluster.run(stream.set_position("new", 1))?;
        eventually(|| {
            ensure!(used(cluster)? < 1e5);
            Ok(())
        })
    });
}
