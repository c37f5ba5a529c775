//! Kafka's share groups on queues, with librdkafka. `cargo xtask kafka java-shares` has Java's client.

use super::clients::{Target, has_clients};
use crate::security::secrets::init;
use crate::support::operator::{at, says, soon};
use crate::{on_three, on_three_with};

const IMPORTS: &str = "from share_member import *";

#[test]
#[ignore = "run by cargo xtask test"]
fn a_share_group_is_the_queue_with_its_name() {
    const NAME: &str = "a_share_group_is_the_queue_with_its_name";
    if !has_clients(NAME) {
        return;
    }
    on_three(NAME, 1, |cluster, _| {
        let (target, nodes) = (Target::start(cluster)?, at(cluster, &[1, 2, 3]));
        let tercet = |command: &str, code, text| says(&format!("{command} {nodes}"), code, text);
        tercet("submit --stream jobs one bad two three", 0, "ok")?;
        tercet("queue create mail --topic jobs", 0, "mail")?;
        let work = |count, jobs| {
            format!("{IMPORTS}; got = work('mail', 'jobs', {count}); assert got == {jobs}, got")
        };
        target.call(&work(2, "[('one', 1), ('bad', 1)]"))?;
        soon(|| tercet("read --stream jobs.dead", 0, "bad"))?;
        says(&format!("queue work mail --until-empty {nodes} -- cat"), 0, "twothree")?;
        tercet("queue retry mail", 0, "1")?;
        target.call(&work(1, "[('bad', 1)]"))?;

        target.refuses(&format!("{IMPORTS}; work('mail', 'jobs.dead', 1)"), "INVALID_REQUEST")?;
        tercet("group delete mail", 1, "tercet queue")?;
        target.call("confluent.delete_group('mail')")?;
        tercet("queue show mail", 1, "no queue").map(drop)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_member_needs_the_right_to_read_and_changes_no_queue_of_an_operator() {
    const NAME: &str = "a_member_needs_the_right_to_read_and_changes_no_queue_of_an_operator";
    if !has_clients(NAME) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    init(dir.path(), "demo").unwrap();
    let config = format!("--config={}", dir.path().join("demo.toml").display());
    on_three_with(NAME, 1, &[&config], |cluster, _| {
        let target = Target::start(cluster)?;
        let with = |arguments| target.with_token(dir.path(), arguments);
        let shop = with("--name=shop --may=append,read --prefix=shop. --group=*")?;
        let other = with("--name=other --may=append,read --prefix=other. --group=*")?;
        with("--name=ops --may=operate --bearer")?.call(
            "from support import http; http('/v1/queues/mail?topic=shop.jobs', None, 'PUT')",
        )?;
        shop.call("confluent.produce('shop.jobs', [Record(0, None, b'one', [])])")?;
        let configure = |group, setting| format!("{IMPORTS}; configure('{group}', {setting})");
        let work =
            |group| format!("{IMPORTS}; assert work('{group}', 'shop.jobs', 1) == [('one', 1)]");
        let earliest = "'share.auto.offset.reset', 'earliest'";
        shop.call(&[work("mail"), configure("own", earliest), work("own")].join("; "))?;

        let refused = "GROUP_AUTHORIZATION_FAILED";
        shop.refuses(&configure("mail", earliest), refused)?;
        shop.refuses("confluent.delete_group('mail')", refused)?;
        shop.refuses(
            &configure("own", "'errors.deadletterqueue.topic.name', 'shop.dead'"),
            "operate",
        )?;
        other.refuses(&configure("own", earliest), refused)?;
        other.refuses("confluent.delete_group('own')", refused)?;
        shop.call("confluent.delete_group('own')")
    });
}
