//! The commands and the Rust client behind a balancer, while the node that they have reached is a follower, is cut
//! off from its peers, or hangs. The nodes' own addresses cannot be reached from there.

use std::collections::VecDeque;
use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tercet_client::Client;
use tercet_lab::backend::GateChange;
use tercet_testkit::{Cluster, Options, StartOptions};

use crate::faults::partitions::{Gates, node};
use crate::support::dirs;
use crate::support::operator::{Running, at, gets, says, soon};
use crate::{PATIENCE, TERCET, on_three_with};

/// Leads each new connection to the next of its nodes, and leaves the open ones alone. Without nodes, it closes them.
struct Balancer {
    address: String,
    route: Arc<Mutex<Route>>,
}

#[derive(Default)]
struct Route {
    /// The nodes for the next connections.
    first: VecDeque<String>,
    /// The nodes that take turns after those.
    turns: VecDeque<String>,
    is_closed: bool,
}

impl Route {
    fn next(&mut self) -> Option<String> {
        self.first.pop_front().or_else(|| {
            let node = self.turns.pop_front()?;
            self.turns.push_back(node.clone());
            Some(node)
        })
    }
}

impl Balancer {
    fn start() -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let balancer = Self { address: listener.local_addr()?.to_string(), route: Arc::default() };
        let route = Arc::clone(&balancer.route);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let mut route = route.lock().expect("nobody panics");
                if route.is_closed {
                    return;
                }
                if let Some(node) = route.next() {
                    let _ = join(client, &node);
                }
            }
        });
        Ok(balancer)
    }

    fn lead_to(&self, cluster: &Cluster, first: &[usize], turns: &[usize]) {
        let mut route = self.route.lock().expect("nobody panics");
        route.first = first.iter().map(|id| cluster.address(*id)).collect();
        route.turns = turns.iter().map(|id| cluster.address(*id)).collect();
    }

    /// Returns a balancer that leads a command to one node at first, and then to all in turn.
    fn beginning_at(cluster: &Cluster, id: usize) -> anyhow::Result<Self> {
        let balancer = Self::start()?;
        // A command spends one connection to see that the address is served.
        balancer.lead_to(cluster, &[id, id], &[1, 2, 3]);
        Ok(balancer)
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        self.route.lock().expect("nobody panics").is_closed = true;
        // This wakes its thread.
        let _ = TcpStream::connect(&self.address);
    }
}

fn join(client: TcpStream, node: &str) -> io::Result<()> {
    let node = TcpStream::connect(node)?;
    for (mut from, mut to) in [(client.try_clone()?, node.try_clone()?), (node, client)] {
        to.set_nodelay(true)?;
        std::thread::spawn(move || {
            let _ = io::copy(&mut from, &mut to);
            to.shutdown(Shutdown::Both)
        });
    }
    Ok(())
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    CutOff,
    Hang,
}

impl Fault {
    fn begin(self, cluster: &Cluster, id: usize) -> anyhow::Result<()> {
        if matches!(self, Self::Hang) {
            return cluster.signal(id, Signal::STOP);
        }
        let mut gates = Gates::of(cluster)?;
        for other in others_than(id) {
            gates.change(id, GateChange::Cut(node(other)?))?;
            gates.change(other, GateChange::Cut(node(id)?))?;
        }
        cluster.await_statuses("the node knows no leader", |statuses| {
            statuses[id - 1].as_ref().is_some_and(|status| status.leader.is_none())
        })
    }
}

fn others_than(id: usize) -> Vec<usize> {
    (1..=3).filter(|other| *other != id).collect()
}

/// Runs a test on nodes that name addresses at which nobody answers. It gets a follower.
fn behind_a_balancer(name: &str, body: impl FnOnce(&Cluster, usize) -> anyhow::Result<()>) {
    on_three_with(name, 1, &["--lab", "--election=1s..1500ms"], |cluster, _| {
        let dead_ends = [Balancer::start()?, Balancer::start()?, Balancer::start()?];
        for (id, dead_end) in (1..).zip(&dead_ends) {
            let arguments = vec![format!("--advertise={}", dead_end.address)];
            cluster.start_with(id, &StartOptions { arguments, ..StartOptions::default() })?;
        }
        cluster.await_healed()?;
        body(cluster, cluster.await_leader()? % 3 + 1)
    });
}

/// Runs these commands at once, each behind a balancer that begins at one node. Each has its exit code and a text.
fn all_say(cluster: &Cluster, id: usize, cases: &[(&str, i32, &str)]) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let mut commands = Vec::new();
        for (line, code, text) in cases {
            let balancer = Balancer::beginning_at(cluster, id)?;
            commands.push(scope.spawn(move || {
                let said = says(&format!("{line} --node={}", balancer.address), *code, text);
                drop(balancer);
                said
            }));
        }
        let results =
            commands.into_iter().map(|command| command.join().expect("it does not panic"));
        let failures: Vec<String> =
            results.filter_map(Result::err).map(|error| format!("{error:#}")).collect();
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    })
}

/// Checks that `tercet page` reaches these nodes.
fn page_shows(balancer: &Balancer, ids: &[usize]) -> anyhow::Result<()> {
    let mut page = Running::start(&format!("{TERCET} page --port=0 --node={}", balancer.address))?;
    page.expect("http://")?;
    let url = page.said.split_whitespace().find_map(|word| word.strip_prefix("http://"));
    let (port, key) = url.and_then(|url| url.split_once('/')).context("the page's address")?;
    for id in ids {
        gets(port, &format!("/{key}v1/nodes/{id}/v1/status"), 200, &format!("\"node\":{id},"))?;
    }
    Ok(())
}

/// Returns another cluster with a topic, and the command that copies that.
fn source_of_import(topic: &str) -> anyhow::Result<(Cluster, String)> {
    let options = Options { nodes: 1, ..Options::three("") };
    let mut source = Cluster::new_in(&dirs::memory_root(), TERCET.path(), options)?;
    let file = source.dir().join("kafka.properties");
    std::fs::write(&file, format!("bootstrap.servers={}\n", source.enable_kafka()?.join(",")))?;
    source.start_all()?;
    source.await_healed()?;
    says(&format!("submit --stream {topic} a b {}", at(&source, &[1])), 0, "ok")?;
    Ok((source, format!("import copy {topic} --from={}", file.display())))
}

#[test]
#[ignore = "run by cargo xtask test"]
fn commands_find_each_node_behind_a_balancer() {
    behind_a_balancer("commands_find_each_node_behind_a_balancer", |cluster, follower| {
        let all = at(cluster, &[1, 2, 3]);
        says(&format!("submit --stream old a b {all}"), 0, "ok")?;
        says(&format!("stream delete old {all}"), 0, "deleted")?;
        all_say(cluster, follower, &[("explain", 0, "3 of 3 voters are available")])?;
        let cases = [
            ("status", 0, "leader"),
            ("members", 0, "leader"),
            ("upgrade", 0, "already"),
            ("clean", 0, "all nodes have cleaned"),
        ];
        all_say(cluster, follower, &cases)?;

        let balancer = Balancer::beginning_at(cluster, follower)?;
        let said = says(&format!("clients --node={}", balancer.address), 0, "topic")?;
        ensure!(!said.contains("missing") && !said.contains("only"), "{said}");
        page_shows(&balancer, &[1, 2, 3])?;

        // This one never leads to the others.
        balancer.lead_to(cluster, &[], &[follower]);
        let node = format!("--node={}", balancer.address);
        let said = says(&format!("status {node}"), 0, "unseen")?;
        ensure!(!said.contains("down"), "{said}");
        says(&format!("clients {node}"), 0, &format!("only the clients of n{follower}"))?;
        let bench = "bench --duration=1s --warm-up=0s --clients=1 --rate=20";
        says(&format!("{bench} {node}"), 0, "followers may take the load")?;
        all_say(cluster, follower, &[(&format!("transfer --to={follower}"), 0, "leads")])
    });
}

fn commands_pass(name: &str, fault: Fault) {
    behind_a_balancer(name, |cluster, follower| {
        says(&format!("submit --stream orders a {}", at(cluster, &[1, 2, 3])), 0, "ok")?;
        fault.begin(cluster, follower)?;
        let backup = format!("backup {}", cluster.dir().join("backup").display());
        let (_source, import) = source_of_import("moved")?;
        let cases = [
            ("submit b", 0, "ok: 1"),
            ("read --stream orders --consumer billing", 0, "a\n"),
            ("queue create q --topic orders", 0, "1 waiting job"),
            ("status", 0, "leader"),
            ("explain", 2, "2 of 3 voters are available"),
            ("members", 0, "leader"),
            ("upgrade", 0, "already"),
            (&backup, 0, ""),
        ];
        all_say(cluster, follower, &cases)?;
        let cases = [(&*import, 0, "nothing is left"), ("clients", 0, "topic")];
        all_say(cluster, follower, &cases)?;
        let balancer = Balancer::beginning_at(cluster, follower)?;
        page_shows(&balancer, &others_than(follower))?;
        let machine = Balancer::start()?;
        let add = format!("member add 4 --learner --peer={}", machine.address);
        all_say(cluster, follower, &[("transfer", 0, "leads"), (&add, 0, "n4 is a member")])
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn commands_pass_a_node_that_is_cut_off() {
    commands_pass("commands_pass_a_node_that_is_cut_off", Fault::CutOff);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn commands_pass_a_node_that_hangs() {
    commands_pass("commands_pass_a_node_that_hangs", Fault::Hang);
}

fn running_clients_leave(name: &str, fault: Fault) {
    behind_a_balancer(name, |cluster, follower| {
        let healthy = others_than(follower);
        let direct = at(cluster, &healthy);
        says(&format!("queue create q --topic jobs {direct}"), 0, "exists")?;
        says(&format!("stream create out {direct}"), 0, "exists")?;
        says(&format!("queue create slow --topic long --lease 9s {direct}"), 0, "exists")?;
        says(&format!("submit --stream long job {direct}"), 0, "ok")?;

        let balancer = Balancer::start()?;
        balancer.lead_to(cluster, &[], &[follower]);
        let start = |command: &str, rest: &str| {
            Running::start(&format!("{TERCET} {command} --node={} {rest}", balancer.address))
        };
        let _worker = start("queue work q", "--results out -- cat")?;
        let mut readers =
            [start("tail -f", "--stream out")?, start("tail -f", "--stream out --consumer c")?];
        let client = cluster.run(async { Client::new([&balancer.address]) })?;
        let job = cluster.run(client.queue("slow").next())?;
        says(&format!("submit --stream jobs before {direct}"), 0, "ok")?;
        readers.iter_mut().try_for_each(|reader| reader.expect("before"))?;

        balancer.lead_to(cluster, &[], &healthy);
        fault.begin(cluster, follower)?;
        let held_until = job.held_until().context("the job is held")?;
        says(&format!("submit --stream jobs after {direct}"), 0, "ok")?;
        readers.iter_mut().try_for_each(|reader| reader.expect("after"))?;
        soon(|| job.held_until().filter(|until| *until > held_until).context("no renewal"))?;
        cluster.run(client.atomic().accept(&job).timeout(PATIENCE).send())?;
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn running_clients_leave_a_node_that_is_cut_off() {
    running_clients_leave("running_clients_leave_a_node_that_is_cut_off", Fault::CutOff);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn running_clients_leave_a_node_that_hangs() {
    running_clients_leave("running_clients_leave_a_node_that_hangs", Fault::Hang);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_lease_holds_when_the_balancer_leads_to_the_hung_node_again() {
    let name = "a_lease_holds_when_the_balancer_leads_to_the_hung_node_again";
    behind_a_balancer(name, |cluster, follower| {
        let healthy = others_than(follower);
        let direct = at(cluster, &healthy);
        says(&format!("queue create q --topic jobs --lease 4s {direct}"), 0, "exists")?;
        says(&format!("submit --stream jobs a {direct}"), 0, "ok")?;
        let balancer = Balancer::start()?;
        balancer.lead_to(cluster, &[], &[follower]);
        let client = cluster.run(async { Client::new([&balancer.address]) })?;
        let job = cluster.run(client.queue("q").next())?;

        balancer.lead_to(cluster, &[follower], &healthy);
        Fault::Hang.begin(cluster, follower)?;
        let work = async { tokio::time::timeout(Duration::from_secs(5), job.lost()).await };
        ensure!(cluster.run(work).is_err(), "the lease is lost");
        Ok(cluster.run(job.accept())?)
    });
}

fn benches_leave(name: &str, fault: Fault) {
    behind_a_balancer(name, |cluster, follower| {
        let balancer = Balancer::start()?;
        balancer.lead_to(cluster, &[], &[follower]);
        let options = format!("--duration=5m --clients=2 --rate=20 --node={}", balancer.address);
        let started = Instant::now();
        let mut benches = Vec::new();
        for load in ["submit", "submit --stream", "read", "tail"] {
            benches.push(Running::start(&format!("{TERCET} bench {load} {options}"))?);
        }
        benches.iter_mut().try_for_each(|bench| bench.expect("/s"))?;

        balancer.lead_to(cluster, &[], &others_than(follower));
        fault.begin(cluster, follower)?;
        // The clock of a bench starts later than this one.
        let second_after_fault = started.elapsed().as_secs() + 2;
        for bench in &mut benches {
            bench.expect(&format!(" {second_after_fault} s "))?;
            let paused = Instant::now();
            while bench.said.lines().next_back().is_some_and(|second| second.contains(" 0/s")) {
                ensure!(paused.elapsed() < PATIENCE, "the load stays at its node: {}", bench.said);
                bench.expect("/s")?;
            }
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn benches_leave_a_node_that_is_cut_off() {
    benches_leave("benches_leave_a_node_that_is_cut_off", Fault::CutOff);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn benches_leave_a_node_that_hangs() {
    benches_leave("benches_leave_a_node_that_hangs", Fault::Hang);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn an_import_finds_the_leader_behind_a_balancer() {
    behind_a_balancer("an_import_finds_the_leader_behind_a_balancer", |cluster, follower| {
        let (_source, copy) = source_of_import("orders")?;
        let balancer = Balancer::start()?;
        // The search for the members sees only this node, so the import must find the leader by itself.
        balancer.lead_to(cluster, &[follower; 40], &[1, 2, 3]);
        says(&format!("{copy} --node={}", balancer.address), 0, "nothing is left").map(drop)
    });
}
