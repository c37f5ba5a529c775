//! The probes, the metrics and `explain` must agree, and tell the truth.

use crate::operator::{Running, add, at, gets, on_nodes, says, soon};
use crate::{has, is_root, not_run};

#[test]
#[ignore = "run by cargo xtask test"]
fn a_learner_is_no_voter() {
    on_nodes("a_learner_is_no_voter", (4, 1), &[], |cluster, _| {
        (1..=3).try_for_each(|id| cluster.start(id))?;
        cluster.await_leader()?;
        add(cluster, 4, " --learner")?;
        let (learner, explain) = (cluster.address(4), format!("explain {}", at(cluster, &[4])));
        soon(|| says(&explain, 0, "3 of 3 voters are available; 2 are needed"))?;
        soon(|| gets(&learner, "/metrics", 200, "tercet_health_level 0"))?;
        (1..=3).try_for_each(|id| cluster.kill(id))?;
        soon(|| gets(&learner, "/readyz", 503, "no leader"))?;
        soon(|| {
            says(&explain, 3, &format!("n2 cannot be reached by n4 ({}", cluster.peer_address(2)))
        })?;
        anyhow::ensure!(!says(&explain, 3, "no leader")?.contains("not a member"));
        says(&format!("status {}", at(cluster, &[4])), 0, "no leader")?;
        gets(&learner, "/metrics", 200, "tercet_ready 0")?;
        gets(&learner, "/livez", 200, "ok")
    });
}

/// The driver asks for the free space every 50 ms. `strace` holds that call.
#[test]
#[ignore = "run by cargo xtask test"]
fn probes_fail_while_the_driver_is_stuck() {
    let name = "probes_fail_while_the_driver_is_stuck";
    if !has("strace") || !is_root() {
        return not_run(name, "to attach strace to a node needs root");
    }
    on_nodes(name, (1, 0), &[], |cluster, _| {
        cluster.start_all()?;
        let address = cluster.address(cluster.await_leader()?);
        soon(|| gets(&address, "/readyz", 200, "ok"))?;
        let hold = "-e trace=statfs,fstatfs -e inject=statfs,fstatfs:delay_enter=6s:when=1";
        let _strace = Running::start(&format!("strace {hold} -p {}", cluster.pid(1)?))?;
        soon(|| gets(&address, "/livez", 503, "has done no work"))?;
        gets(&address, "/readyz", 503, "has done no work")?;
        gets(&address, "/metrics", 200, "tercet_health_level 3")?;
        soon(|| gets(&address, "/readyz", 200, "ok"))
    });
}
