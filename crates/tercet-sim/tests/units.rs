//! Runs the tests of private parts, for which Cargo builds no program.

use std::path::Path;

#[test]
fn the_unit_tests_pass() {
    tercet_sim::swarm::UNIT_TESTS.iter().for_each(|test| test());
}

#[test]
fn the_source_has_no_test_that_would_never_run() {
    let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("../src")];
    while let Some(path) = paths.pop() {
        paths.extend(path.read_dir().into_iter().flatten().map(|entry| entry.unwrap().path()));
        let has_test = std::fs::read_to_string(&path).is_ok_and(|text| text.contains("#[test]"));
        assert!(!has_test, "list the tests of {} in swarm::UNIT_TESTS", path.display());
    }
}
