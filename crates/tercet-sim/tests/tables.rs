//! A fixed part of the cases in docs/internals/reliability-tables.md. `cargo xtask tables` runs all of them.

use tercet_sim::tables::{Outcome, Suite, Verdict, crash, ctrl, files, wipe_matrix};

/// Runs one case in `every` of each suite with this name, and checks that each outcome is as
/// expected.
fn part(suites: Vec<Suite>, name: &str, every: u64) {
    let mut met = 0;
    for suite in suites.into_iter().filter(|suite| suite.name.starts_with(name)) {
        let chosen = (0..suite.cases.div_ceil(every)).map(|at| at * every + at * 7 % every);
        let verdicts = chosen.filter(|case| *case < suite.cases);
        let row = suite.row(verdicts.map(|case| (case, suite.verdict(case))));
        assert!(row.misses.is_empty(), "{}: {:?}", row.suite, row.misses);
        assert_eq!(row.counts.not_safe, 0);
        assert!(row.cases > 0 && row.counts.correct > 0, "{row:?}");
        met += 1;
    }
    assert!(met > 0, "{name} is a suite");
}

/// One in 160 of the 90,112 cases.
#[test]
#[ignore = "run by cargo xtask test"]
fn targeted_corruption_of_three_nodes() {
    for name in ["flip", "zero", "unreadable"] {
        part(ctrl::suites(), &format!("targeted-{name}"), 160);
    }
}

/// One in 400 of the 65,536 and of the 32,768 cases.
#[test]
fn targeted_corruption_of_more_nodes() {
    part(ctrl::suites(), "targeted-5x3", 400);
    part(ctrl::suites(), "targeted-7x2", 400);
}

/// One in eighty of the 20,000 cases.
#[test]
fn random_blocks() {
    part(ctrl::suites(), "blocks", 80);
}

/// One in forty of the 10,000 cases.
#[test]
#[ignore = "run by cargo xtask test"]
fn nodes_of_differing_terms() {
    part(ctrl::suites(), "lagging", 40);
}

/// A tenth of the 2,000 cases.
#[test]
fn files() {
    part(files::suites(), "files", 10);
}

/// One in eighty of all cases.
#[test]
fn crash_points() {
    part(crash::suites(), "crash", 80);
}

/// All cases of three nodes, and every eleventh one of five and of seven nodes.
#[test]
#[ignore = "run by cargo xtask test"]
fn the_wipe_matrix() {
    for (name, every) in [("wiped-3", 1), ("wiped-5", 11), ("wiped-7", 11)] {
        part(wipe_matrix::suites(), name, every);
    }
}

/// A suite knows which entries are lost, and the checks see the difference.
#[test]
fn the_judge_tells_them_apart() {
    let suites = ctrl::suites();
    let suite = suites.iter().find(|suite| suite.name == "targeted-flip-payload").unwrap();
    let good = |outcome| Verdict { outcome, miss: None };
    assert_eq!(suite.verdict(0), good(Outcome::Correct), "nothing is damaged");
    // Damage to two copies of an entry, then to all three.
    assert_eq!(suite.verdict(2 * 0b011), good(Outcome::Correct));
    assert_eq!(suite.verdict(2 * 0b111), good(Outcome::Unavailable));
}

/// A repair fetches one entry, not the log.
#[test]
fn the_repair_of_one_entry() {
    let cost = ctrl::repair_one(2_000).unwrap();
    assert_eq!(cost.messages, 2, "{cost:?}");
    assert!(cost.entry_bytes < 2_000, "{cost:?}");
}
