//! What clients of Kafka 4 use, with librdkafka. `cargo xtask kafka java` has Java's client.

use rustix::process::Signal;

use super::clients::{Target, has_clients};
use crate::security::secrets::init;
use crate::support::operator::{at, says, soon};
use crate::{await_logged_anywhere, on_three, on_three_with};

#[test]
#[ignore = "run by cargo xtask test"]
fn a_running_group_gets_a_member_of_the_consumer_protocol() {
    const NAME: &str = "a_running_group_gets_a_member_of_the_consumer_protocol";
    if !has_clients(NAME) {
        return;
    }
    on_three(NAME, 1, |cluster, _| {
        let target = Target::start(cluster)?;
        target.call("confluent.create('orders', 2, {})")?;
        let show = format!("groups billing {}", at(cluster, &[1, 2, 3]));
        let _classic = target.spawn(&["steady_member.py"])?;
        soon(|| says(&show, 0, "Stable"))?;
        let _new = target.spawn(&["steady_member.py", "consumer"])?;
        for text in ["assignor uniform", "classic", "ord.*", "Stable"] {
            soon(|| says(&show, 0, text))?;
        }
        says(&format!("{show} --json"), 0, r#""streams":["orders:1"],"group_protocol":"consumer""#)
            .map(drop)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_operator_decides_on_large_records_and_long_transactions() {
    const NAME: &str = "the_operator_decides_on_large_records_and_long_transactions";
    if !has_clients(NAME) {
        return;
    }
    for (settings, outcome) in [
        ("[kafka]\ntransaction_timeout_max = '1h'", "allowed"),
        ("[limits]\nvalue = '1MiB'", "refused"),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, settings).unwrap();
        on_three_with(NAME, 1, &["--config", &file.path().to_string_lossy()], |cluster, _| {
            Target::start(cluster)?.run(&["limits.py", outcome])?;
            await_logged_anywhere(cluster, "min.insync.replicas is 5")
        });
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn no_node_calls_a_follower_that_hangs_in_sync() {
    const NAME: &str = "no_node_calls_a_follower_that_hangs_in_sync";
    if !has_clients(NAME) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    init(dir.path(), "demo").unwrap();
    let config = format!("--config={}", dir.path().join("demo.toml").display());
    on_three_with(NAME, 1, &[&config], |cluster, _| {
        let target = Target::start(cluster)?.with_token(dir.path(), "--name=ops --may=read")?;
        let follower = cluster.await_leader()? % 3 + 1;
        cluster.signal(follower, Signal::STOP)?;
        soon(|| target.run(&["in_sync.py", &follower.to_string()]))?;
        cluster.signal(follower, Signal::CONT)?;
        soon(|| target.run(&["in_sync.py", "0"]))
    });
}
