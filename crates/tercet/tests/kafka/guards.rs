//! The requests that Kafka refuses in order to protect records and settings.

use anyhow::ensure;

use super::clients::{Target, has_clients};
use crate::security::secrets::init;
use crate::support::operator::{at, says};
use crate::{on_three, on_three_with};

#[test]
#[ignore = "run by cargo xtask test"]
fn a_compacted_topic_refuses_delete_records_and_trims() {
    let name = "a_compacted_topic_refuses_delete_records_and_trims";
    if !has_clients(name) {
        return;
    }
    on_three(name, 1, |cluster, _| {
        let target = Target::start(cluster)?;
        let first_seq =
            |topic: &str| anyhow::Ok(cluster.run(cluster.client().stream(topic).info())?.first_seq);
        for (topic, policy) in [("prices", "compact"), ("quotes", "compact,delete")] {
            target.call(&format!(
                "confluent.create('{topic}', 2, {{'cleanup.policy': '{policy}', 'retention.ms': 10**9}}); \
                 confluent.produce('{topic}', [Record(0, str(n), b'1.50', []) for n in range(8)])"
            ))?;
        }
        target.refuses("confluent.delete_records('prices', -1)", "POLICY_VIOLATION")?;
        let second =
            "confluent.ask('delete_records', confluent.kafka.TopicPartition('prices', 1, 0))";
        target.refuses(second, "POLICY_VIOLATION")?;
        target.call("confluent.delete_records('quotes', -1)")?;
        ensure!((first_seq("prices:0")?, first_seq("quotes:0")?) == (1, 9));

        let nodes = at(cluster, &[1, 2, 3]);
        says(&format!("trim --stream prices --keep 0 {nodes}"), 1, "STILL_NEEDED")?;
        says(&format!("trim --stream quotes --keep 0 {nodes}"), 0, "").map(drop)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_token_that_only_appends_to_a_prefix_reads_no_settings_of_a_broker() {
    let name = "a_token_that_only_appends_to_a_prefix_reads_no_settings_of_a_broker";
    if !has_clients(name) {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    let config = format!("--config={}", dir.path().join("demo.toml").display());
    on_three_with(name, 1, &[&config], |cluster, _| {
        let plain = Target::start(cluster)?;
        let with = |rights| plain.with_token(dir.path(), &format!("--name=shop {rights}"));
        let describe = "assert confluent.ask('describe_configs', confluent.admin.ConfigResource('broker', '1'))";
        with("--may=append")?.call(describe)?;
        with("--may=read --prefix=shop.")?.call(describe)?;
        with("--may=append --prefix=shop.")?.refuses(describe, "CLUSTER_AUTHORIZATION_FAILED")
    });
}
