//! A revoked client at nodes that have not heard of the revocation.

use anyhow::ensure;

use super::secrets::{init, told};
use crate::support::operator::{Running, at, on_nodes, says, soon};
use crate::{has, not_run};

#[test]
#[ignore = "run by cargo xtask test"]
fn a_node_that_cannot_know_serves_no_data() {
    let name = "a_node_that_cannot_know_serves_no_data";
    if !has("curl") {
        return not_run(name, "it needs the command curl");
    }
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    let file = dir.path().join("demo.toml");
    let config = format!("--config={}", file.display());
    on_nodes(name, (4, 1), &[&config], |cluster, _| {
        (1..=3).try_for_each(|id| cluster.start(id))?;
        cluster.await_leader()?;
        cluster.start(4)?;
        let token = told("token", &file, &["--name=billing", "--may=read", "--bearer"])?;
        let get = |address: &str, path: &str| {
            Running::start(&format!(
                "curl -sSNk -H 'Authorization: Bearer {token}' 'https://{address}{path}'"
            ))
        };
        for path in ["/v1/watch", "/v1/events", "/v1/records?consistency=local"] {
            soon(|| get(&cluster.address(4), path)?.expect("cannot know who is revoked"))?;
        }

        // n3 comes back on another port. It reaches its peers, and they do not reach it.
        cluster.await_statuses("n3 follows", |all| {
            all[2].as_ref().is_some_and(|s| s.leader.is_some())
        })?;
        let mut watch = get(&cluster.address(1), "/v1/watch")?;
        watch.expect("\"kind\":\"clock\",\"node\":2")?;
        cluster.stop(3)?;
        says(&format!("token revoke billing {config} {}", at(cluster, &[1, 2])), 0, "billing")?;
        watch.expect("is revoked")?;
        let arguments =
            vec![format!("--peer-listen=127.0.0.1:{}", tercet_testkit::cluster::free_ports(1)?[0])];
        cluster.start_with(3, &tercet_testkit::StartOptions { arguments, ..Default::default() })?;
        cluster.run(cluster.client().submit(["after"]))?;
        let mut watch = soon(|| {
            let mut watch = get(&cluster.address(3), "/v1/watch")?;
            watch.expect("is revoked")?;
            Ok(watch)
        })?;
        watch.end()?;
        ensure!(!watch.said.contains("after"), "{}", watch.said);
        ensure!(watch.said.contains("\"refused\":true"), "{}", watch.said);
        Ok(())
    });
}
