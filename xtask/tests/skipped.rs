//! A check that cannot run never counts as passed.

use std::process::Command;

#[test]
fn a_skipped_check_is_listed_and_fails_in_ci() {
    for (ci, passes) in [("", true), ("true", false)] {
        let mut xtask = Command::new(env!("CARGO_BIN_EXE_xtask"));
        xtask.env_remove("TERCET_SKIPPED");
        let output = xtask.arg("page").env("PATH", "/nowhere").env("CI", ci).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        let (_, list) = said.split_once("== 1 skipped").unwrap_or_else(|| panic!("{said}"));
        assert!(list.contains("the page: npm is not installed"), "{said}");
        assert_eq!(output.status.success(), passes, "{said}");
    }
}
