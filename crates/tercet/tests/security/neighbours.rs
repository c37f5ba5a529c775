//! Two tenants of one cluster. Neither can read the other's records, or keep the other from working.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use tercet_client::{Client, ClusterUrl, v1};
use tercet_testkit::Cluster;

use super::secrets::{init, told};
use crate::kafka::clients::{Target, has_clients};
use crate::on_three_with;
use crate::support::operator::{at, says, soon};

const IMPORTS: &str = "from share_member import *";
const TARGET: &str = "'errors.deadletterqueue.topic.name'";

fn on_secured(name: &str, body: impl FnOnce(&mut Cluster, &Path) -> anyhow::Result<()>) {
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    let config = format!("--config={}", dir.path().join("demo.toml").display());
    on_three_with(name, 1, &[&config], |cluster, _| body(cluster, dir.path()));
}

fn as_operator(cluster: &Cluster, dir: &Path, command: &str, text: &str) -> anyhow::Result<String> {
    let config = format!("--config={}", dir.join("demo.toml").display());
    says(&format!("{command} {config} {}", at(cluster, &[1, 2, 3])), 0, text)
}

fn client(cluster: &Cluster, dir: &Path, arguments: &str) -> anyhow::Result<Client> {
    let url = told("token", &dir.join("demo.toml"), &Vec::from_iter(arguments.split(' ')))?;
    let url: ClusterUrl = url.parse().map_err(anyhow::Error::msg)?;
    Ok(cluster.run(async { Client::with_access([cluster.address(1)], Some(&url.access())) })?)
}

/// Both tokens name every group, as all tokens of 0.4.0 do.
#[test]
#[ignore = "run by cargo xtask test"]
fn no_record_reaches_a_neighbour_as_a_dead_letter() {
    const NAME: &str = "no_record_reaches_a_neighbour_as_a_dead_letter";
    if !has_clients(NAME) {
        return;
    }
    on_secured(NAME, |cluster, dir| {
        let plain = Target::start(cluster)?;
        let a = plain.with_token(dir, "--name=a --may=operate --prefix=a. --group=* --bearer")?;
        let b = plain.with_token(dir, "--name=b --may=operate --prefix=b. --group=* --bearer")?;
        let configure = |group: &str, target: &str| {
            format!(
                "{IMPORTS}; configure('{group}', {TARGET}, '{target}'); \
                 configure('{group}', 'errors.deadletterqueue.copy.record.enable', 'true'); \
                 configure('{group}', 'share.auto.offset.reset', 'earliest')"
            )
        };
        let work = |group: &str| format!("{IMPORTS}; work('{group}', 'a.jobs', 1)");
        let produce = "confluent.produce('a.jobs', [Record(0, None, b'bad', [])])";
        let refused = "GROUP_AUTHORIZATION_FAILED";
        a.call(produce)?;

        b.call(&configure("first", "b.loot"))?;
        a.refuses(&work("first"), refused)?;

        a.call(&configure("billing", "a.dead"))?;
        b.refuses(&configure("billing", "b.loot"), refused)?;
        let describe =
            "confluent.ask('describe_configs', confluent.admin.ConfigResource('group', 'billing'))";
        b.refuses(describe, refused)?;
        a.call(&work("billing"))?;
        soon(|| as_operator(cluster, dir, "read --stream=a.dead", "bad"))?;

        as_operator(cluster, dir, "stream delete a.jobs", "")?;
        a.call(produce)?;
        b.refuses(&configure("billing", "b.loot"), refused)?;

        let a_client = client(cluster, dir, "--name=a --may=operate --prefix=a. --group=*")?;
        let b_client = client(cluster, dir, "--name=b --may=operate --prefix=b. --group=*")?;
        for (client, queue, topic) in
            [(&a_client, "first", "a.jobs"), (&b_client, "billing", "b.jobs")]
        {
            let created = cluster.run(client.queue(queue).create(topic));
            ensure!(created.is_err_and(|error| error.message.ends_with("choose another")));
        }

        // A queue that an operator creates under the name has none of the neighbour's settings.
        b.call(&format!("{IMPORTS}; configure('first', 'share.delivery.count.limit', '1')"))?;
        as_operator(cluster, dir, "queue create first --topic=a.jobs", "")?;
        as_operator(cluster, dir, "queue show first --json", "\"max_deliveries\":5")?;
        a.call(&work("first"))?;
        soon(|| as_operator(cluster, dir, "read --stream=a.jobs.dead", "bad"))?;
        ensure!(!as_operator(cluster, dir, "streams", "a.dead")?.contains("b.loot"));
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_worker_gets_jobs_while_a_neighbour_holds_all_that_it_may() {
    on_secured("a_worker_gets_jobs_while_a_neighbour_holds_all_that_it_may", |cluster, dir| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let a = client(cluster, dir, "--name=a --may=append,read --prefix=a. --group=a.*")?;
        let b = client(cluster, dir, "--name=b --may=append,read --prefix=b. --group=b.*")?;
        let jobs = |count| vec![v1::NewRecord::new("job"); count];
        let mut held = Vec::new();
        for queue in (0..8).map(|number| format!("b.{number}")) {
            let create =
                format!("queue create {queue} --topic={queue} --max-pending=10000 --lease=12h");
            as_operator(cluster, dir, &create, "")?;
            cluster.run(b.stream(&queue).append(jobs(10_000)))?;
            loop {
                let taken = cluster.run(b.queue(&queue).acquire(1000, Duration::ZERO))?;
                if taken.is_empty() {
                    break;
                }
                held.extend(taken);
            }
        }
        ensure!((57_344..57_352).contains(&held.len()), "b holds {}", held.len());
        as_operator(cluster, dir, "queue create a.0 --topic=a.0", "")?;
        cluster.run(a.stream("a.0").append(jobs(1000)))?;
        let taken = cluster.run(a.queue("a.0").acquire(1000, Duration::ZERO))?;
        ensure!(!taken.is_empty(), "a gets no job");
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_consumer_that_could_store_no_offset_gets_no_record() {
    on_secured("a_consumer_that_could_store_no_offset_gets_no_record", |cluster, dir| {
        cluster.start_all()?;
        cluster.await_leader()?;
        as_operator(cluster, dir, "submit first --stream=a.t", "ok")?;
        let reader = client(cluster, dir, "--name=a --may=read --group=own")?;
        let foreign = cluster.run(reader.stream("a.t").consumer("billing"));
        ensure!(foreign.is_err_and(|error| error.message.contains("--group 'billing'")));
        let mut own = cluster.run(reader.stream("a.t").consumer("own"))?;
        ensure!(cluster.run(own.next_page())?.len() == 1 && cluster.run(own.commit())?);
        Ok(())
    });
}
