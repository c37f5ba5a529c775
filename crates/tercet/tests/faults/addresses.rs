//! Machines that move, or get their address late. A majority with whole disks and right files needs no command.

use crate::api::foreign::expect;
use crate::support::operator::{add, at, on_nodes, says, soon};
use crate::{TERCET, has, is_root, not_run};

#[test]
#[ignore = "run by cargo xtask test"]
fn move_machines() {
    on_nodes("move_machines", (4, 1), &[], |cluster, _| {
        (1..=3).try_for_each(|id| cluster.start(id))?;
        cluster.await_leader()?;
        let all = at(cluster, &[1, 2, 3]);
        // After a change, the log has the addresses of all.
        add(cluster, 4, " --learner")?;
        says(
            &format!("members --toml {all}"),
            0,
            "# a learner: it has no vote\n[[cluster.node]]\nid = 4",
        )?;
        for _ in 0..2 {
            says(&format!("member remove 4 {all}"), 0, "no member any more")?;
        }
        cluster.await_end(4, crate::PATIENCE)?;

        // The leader moves while n3 is down. Then n3 must find it without a leader.
        soon(|| says(&format!("transfer 1 {}", at(cluster, &[2])), 0, "n1 leads"))?;
        cluster.kill(3)?;
        cluster.move_away(1)?;
        says(&format!("member move 1 --peer={} {all}", cluster.peer_address(1)), 0, "n1 lives")?;
        cluster.kill(1)?;
        cluster.start(1)?;
        says(&format!("submit a {all}"), 0, "ok: 1 ")?;
        cluster.kill(2)?;
        cluster.start(3)?;
        says(&format!("submit b {all}"), 0, "ok: 2 ")?;

        cluster.stop_all()?;
        (1..=3).try_for_each(|id| cluster.move_away(id))?;
        (1..=3).try_for_each(|id| cluster.start(id))?;
        soon(|| says(&format!("submit c {all}"), 0, "ok: 3 "))?;
        let remedy = format!("member move 2 --peer {}", cluster.peer_address(2));
        // The removed machine is still among the addresses, and is not missed.
        soon(|| says(&format!("explain {}", at(cluster, &[1, 2, 3, 4])), 0, &remedy))?;
        says(&format!("members --toml {all}"), 0, &cluster.peer_address(2))?;
        says(&format!("{remedy} {all}"), 0, "n2 lives")?;
        says(
            &format!("member replace 2 --yes --peer={} {all}", cluster.peer_address(2)),
            1,
            "nothing would change",
        )?;
        cluster.wipe(4)?;
        cluster.start(4)?;
        soon(|| says(&format!("explain {}", at(cluster, &[4])), 0, "n4 runs, but is no member"))
            .map(drop)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_node_waits_for_its_address() -> anyhow::Result<()> {
    if !is_root() || !has("ip") || !has("unshare") {
        not_run("a_node_waits_for_its_address", "a network namespace needs root, ip and unshare");
        return Ok(());
    }
    // The address comes once the node has said that it waits.
    let script = r#"
        ip link set lo up
        mkfifo output
        timeout 60 "$@" --insecure --data n1 --segment 1MiB >output 2>&1 &
        exec <output
        grep -m 1 'waiting until' && ip address add 192.0.2.1/32 dev lo && grep -m 1 'serves clients'
        kill $!; wait"#;
    for flags in [
        "--cluster 1=192.0.2.1:7201",
        "--cluster 1=192.0.2.1:7201 --id 1",
        "--cluster 1=127.0.0.1:7201 --listen 192.0.2.1:7101",
        "--cluster 1=127.0.0.1:7201 --kafka-listen 192.0.2.1:9092",
    ] {
        let dir = tempfile::tempdir()?;
        std::fs::write(dir.path().join("late.sh"), script)?;
        let line = format!("unshare --net sh late.sh '{TERCET}' serve {flags}");
        expect(dir.path(), &[], &[(&line, "[..]waiting until[..]\nn1 serves clients at [..]\n")])?;
    }
    Ok(())
}
