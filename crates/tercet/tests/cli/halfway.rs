//! A command that makes several requests reports what all of them did, also if a later one fails.

use crate::api::foreign::expect_of;
use crate::security::secrets::init;
use crate::support::operator::on_nodes;

#[test]
#[ignore = "run by cargo xtask test"]
fn a_prune_that_fails_halfway_says_what_it_has_deleted() {
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    let config = format!("--config={}", dir.path().join("demo.toml").display());
    let name = "a_prune_that_fails_halfway_says_what_it_has_deleted";
    on_nodes(name, (3, 0), &[&config], |cluster, _| {
        let token = format!("tercet token {config} --name t --may append,read");
        let script = format!(
            "export TERCET_URL=$({token} --group a --group b); tercet submit --stream s x >/dev/null; \
             for name in a b; do tercet read --stream s --consumer $name >/dev/null; done; \
             until tercet consumer prune a b --idle 1s --dry-run 2>&1 | grep -q '2 offsets'; do sleep 0.1; done; \
             TERCET_URL=$({token} --group a); tercet consumer prune a b --idle 1s --json"
        );
        let said =
            "{\"consumers\":[\"a\"],[..]\"offsets\":1,[..]\nerror: [..]FORBIDDEN[..]\n[exit 1]";
        expect_of(cluster, &[(&script, said)])
    });
}
