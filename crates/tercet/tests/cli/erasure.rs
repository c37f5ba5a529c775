//! `tercet clean` on real processes.

use crate::api::foreign::expect;
use crate::faults::cleaning::SMALL;
use crate::on_three_with;

#[test]
fn clean_removes_deleted_records_from_all_files() {
    on_three_with("clean_removes_deleted_records_from_all_files", 1, &SMALL, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let (dir, nodes) = (cluster.dir().to_owned(), cluster.addresses());
        let dirs = [1, 2, 3].map(|id| cluster.data(id).display().to_string()).join(" ");
        let search = format!("grep -rhoa 'secret-.' {dirs} | sort -u");
        expect(
            &dir,
            &nodes,
            &[
                (
                    "tercet submit secret-a; seq 100 | tercet submit -; tercet clean",
                    "[..]\n[..]\nno record was ever deleted\n",
                ),
                (
                    "tercet trim --before 2; tercet clean",
                    "[..]\n[..]create any stream[..]\n[exit 1]",
                ),
                ("tercet submit --stream gone secret-b; tercet stream delete gone", "[..]\n[..]\n"),
                (
                    "tercet submit --stream part secret-c kept; tercet trim --stream part --before 2",
                    "[..]\n[..]\n",
                ),
                (
                    "tercet status | grep dead",
                    "[..] live, [..] dead; [..] reserved\ndead bytes go when they exceed [..]\n",
                ),
                (&search, "secret-a\nsecret-b\nsecret-c\n"),
            ],
        )?;
        cluster.await_healed()?;
        cluster.stop(3)?;
        cluster.await_leader()?;
        expect(
            &dir,
            &nodes,
            &[("tercet clean", "error: deleted records may be left on n3[..]\n[exit 4]")],
        )?;
        cluster.start(3)?;
        cluster.await_healed()?;
        expect(
            &dir,
            &nodes,
            &[
                (
                    "tercet clean",
                    "all nodes have [..]\npart begins inside a batch[..] before record 3\n",
                ),
                (&search, "secret-c\n"),
                ("tercet read | wc -l; tercet read --stream part", "100\nkept\n"),
            ],
        )
    });
}
