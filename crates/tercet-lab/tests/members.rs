//! Changes of members that go wrong, or that no scenario shows.

use tercet_lab::{SimBackend, parse, run};

const HEAD: &str = "cluster n1 n2 n3 timers=manual\nelect n1 win\nsettle\n";

/// Runs steps under a leader, and returns the first error or failure. It is empty without one.
fn complaint(steps: &str) -> String {
    let script = match parse(&format!("{HEAD}{steps}")) {
        Ok(script) => script,
        Err(errors) => return errors[0].message.clone(),
    };
    let report = run(&script, None, || SimBackend::new(&script, 1), &mut |_| {}).unwrap();
    report.failures.first().map_or(String::new(), |failure| failure.found.clone())
}

#[test]
fn mistakes_are_named() {
    for (steps, expected) in [
        ("add n5", "\"n5\" is out of order: the next node is n4"),
        ("add n4\nadd n5\nadd n6\nadd n7\nadd n8", "\"n8\" is one too many: the lab has n1 to n7"),
        ("remove n4", "\"n4\" is not in the cluster: it has n1 to n3"),
        ("replace n3", "n3 runs: replace is for a node that was crashed"),
        ("remove n3\nremove n2\nremove n1 -> ok", "refused: no other member votes: add one first"),
        ("expect voters = n1 n2", "n1 voters = n1 n2 n3"),
        (
            "mutant changes-at-once on\nisolate n1\nadd n4 nowait\nadd n5 nowait\nmutant changes-at-once off",
            "n1 leads with several uncommitted changes: commit them first",
        ),
    ] {
        assert_eq!(complaint(steps), expected, "{steps}");
    }
}

#[test]
fn the_implicit_end_finds_the_members() {
    for steps in [
        // A node that has not found its cluster runs, and must not be started again.
        "crash n3\nwipe n3\nisolate n3\nrestart n3\nexpect n3 up",
        "add n4 nowait\nisolate n4",
        "first 100us of add n4",
        "remove n3\nthaw all.timers\nwait n3 down\ncrash all\nrestart all",
        "remove n3\nremove n3 -> ok",
        "remove n3\nadd n3 -> ok\nwait voters = n1 n2 n3",
        "submit a b\ntrim keep=0\nadd n4\nwait voters = n1 n2 n3 n4",
    ] {
        assert_eq!(complaint(steps), "", "{steps}");
    }
}
