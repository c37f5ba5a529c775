//! A test with three machines. Each of them is a network namespace with an address, and a cable that
//! can be unplugged. All have the same configuration file, as the tour describes it.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tercet_client::{Client, ClusterUrl, SubmitOptions};

use crate::manual::documents::THREE_MACHINES;
use crate::support::dirs::memory_dir;
use crate::{TERCET, await_text, has, is_root, not_run};

/// The namespaces, the bridge between them, and the nodes in them. All of them are removed when
/// this is dropped.
pub(crate) struct Machines {
    tag: String,
    net: u8,
    nodes: Vec<Option<Child>>,
    dir: tempfile::TempDir,
}

fn ip(arguments: &str) -> anyhow::Result<()> {
    let output = Command::new("ip").args(arguments.split(' ')).output()?;
    ensure!(
        output.status.success(),
        "ip {arguments}: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(())
}

impl Machines {
    pub(crate) fn new() -> anyhow::Result<Self> {
        // Two tests in one process may need machines at the same time.
        static MADE: AtomicU32 = AtomicU32::new(0);
        let pid = std::process::id() + 125 * MADE.fetch_add(1, Ordering::SeqCst);
        let tag = format!("tct{}", pid % 10_000);
        let net = u8::try_from(pid % 250).expect("below 250");
        let dir = memory_dir()?;
        let machines = Self { tag, net, nodes: vec![None, None, None], dir };
        let (tag, net) = (&machines.tag, machines.net);
        ip(&format!("link add {tag} type bridge"))?;
        ip(&format!("addr add 10.213.{net}.254/24 dev {tag}"))?;
        ip(&format!("link set {tag} up"))?;
        for id in 1..=3 {
            ip(&format!("netns add {tag}n{id}"))?;
            ip(&format!("link add {tag}v{id} type veth peer name eth0 netns {tag}n{id}"))?;
            ip(&format!("link set {tag}v{id} master {tag} up"))?;
            ip(&format!("-n {tag}n{id} addr add 10.213.{net}.{id}/24 dev eth0"))?;
            ip(&format!("-n {tag}n{id} link set eth0 up"))?;
            ip(&format!("-n {tag}n{id} link set lo up"))?;
        }
        Ok(machines)
    }

    /// Returns the address of a machine.
    pub(crate) fn ip(&self, id: usize) -> String {
        format!("10.213.{}.{id}", self.net)
    }

    /// Returns the network namespace of a machine.
    pub(crate) fn namespace(&self, id: usize) -> String {
        format!("{}n{id}", self.tag)
    }

    /// Runs commands on a fourth machine, which is this one. Returns what they print.
    fn shell(&self, script: &str) -> anyhow::Result<String> {
        let programs = TERCET.path().parent().context("a program is in a directory")?;
        let path = std::env::var("PATH")?;
        let output = Command::new("bash")
            .args(["-ec", script])
            .current_dir(self.dir.path())
            .env("PATH", format!("{}:{path}", programs.display()))
            .output()?;
        ensure!(output.status.success(), "{script}{}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Starts a node with this command on a machine, and waits until it is ready.
    fn start(&mut self, id: usize, command: &str) -> anyhow::Result<()> {
        let log = fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.dir.path().join(format!("n{id}.log")))?;
        let mut child = Command::new("ip")
            .current_dir(self.dir.path())
            .args(["netns", "exec", &self.namespace(id), TERCET.as_str()])
            .args(command.split(' ').skip(1))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()?;
        let said = child.stdout.take().context("it has a standard output")?;
        self.nodes[id - 1] = Some(child);
        BufReader::new(said).read_line(&mut String::new())?;
        Ok(())
    }

    fn stop(&mut self) -> anyhow::Result<()> {
        for mut node in self.nodes.iter_mut().filter_map(Option::take) {
            node.kill()?;
            node.wait()?;
        }
        Ok(())
    }

    fn cable(&self, id: usize, state: &str) -> anyhow::Result<()> {
        ip(&format!("link set {}v{id} {state}", self.tag))
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        let _ = self.stop();
        for id in 1..=3 {
            let _ = ip(&format!("netns del {}n{id}", self.tag));
        }
        let _ = ip(&format!("link del {}", self.tag));
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn three_machines_by_address() {
    let name = "three_machines_by_address";
    if !is_root() || !has("ip") {
        return not_run(name, "network namespaces need root and the command ip");
    }
    let mut machines = match Machines::new() {
        Ok(machines) => machines,
        Err(error) => return not_run(name, &format!("{error:#}")),
    };
    println!("{name}");
    run(&mut machines).unwrap_or_else(|error| {
        let logs: Vec<String> = (1..=3)
            .map(|id| {
                let path = machines.dir.path().join(format!("n{id}.log"));
                fs::read_to_string(path).unwrap_or_default()
            })
            .collect();
        panic!("{error:#}\n{}", logs.join("\n---\n"))
    });
}

/// Gives a machine its own `/etc/hosts`, and removes it when this is dropped.
struct Hosts(std::path::PathBuf);

impl Hosts {
    fn write(machines: &Machines, id: usize, lines: &str) -> anyhow::Result<Self> {
        let dir = Path::new("/etc/netns").join(machines.namespace(id));
        fs::create_dir_all(&dir)?;
        fs::write(dir.join("nsswitch.conf"), "hosts: files\n")?;
        fs::write(dir.join("hosts"), lines)?;
        Ok(Self(dir))
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// alpha maps its own name to loopback, as Debian does. That of beta does not resolve there, and that
/// of gamma to an earlier address.
#[test]
#[ignore = "run by cargo xtask test"]
fn machines_that_misread_their_own_names() {
    let name = "machines_that_misread_their_own_names";
    if !is_root() || !has("ip") {
        return not_run(name, "network namespaces need root and the command ip");
    }
    let mut machines = match Machines::new() {
        Ok(machines) => machines,
        Err(error) => return not_run(name, &format!("{error:#}")),
    };
    let mut run = || -> anyhow::Result<()> {
        machines.shell("tercet init demo alpha beta gamma")?;
        let own =
            ["127.0.1.1 alpha\n".to_owned(), String::new(), format!("{} gamma\n", machines.ip(9))];
        let mut hosts = Vec::new();
        for (id, own) in (1..).zip(own) {
            let others = (1..).zip(["alpha", "beta", "gamma"]).filter(|(other, _)| *other != id);
            let lines: Vec<String> =
                others.map(|(other, name)| format!("{} {name}\n", machines.ip(other))).collect();
            hosts.push(Hosts::write(&machines, id, &(own + &lines.concat()))?);
            machines.start(id, &format!("tercet serve --config demo.toml --id {id}"))?;
        }
        let first = machines.ip(1);
        machines
            .shell(&format!("tercet form --config demo.toml --node {first}:7101 --timeout 60s"))?;
        for (id, why) in (1..).zip(["127.0.1.1 here", "does not resolve", "not of this machine"]) {
            let token = "TERCET_URL=$(tercet token --config demo.toml --name test --may append)";
            machines.shell(&format!(
                "{token} tercet submit x --timeout 20s --node {}:7101",
                machines.ip(id)
            ))?;
            let log = machines.dir.path().join(format!("n{id}.log"));
            await_text(|| fs::read_to_string(&log).unwrap_or_default(), why, 1)?;
        }
        Ok(())
    };
    run().unwrap_or_else(|error| panic!("{error:#}"));
}

async fn leader(client: &Client, not: Option<u32>) -> anyhow::Result<u32> {
    let begun = Instant::now();
    loop {
        let statuses = client.statuses().await;
        let leads = statuses.iter().filter_map(|(_, status)| status.as_ref().ok()).find(|status| {
            status.role == "leader" && status.commit_index > 0 && Some(status.node) != not
        });
        if let Some(leads) = leads {
            return Ok(leads.node);
        }
        ensure!(begun.elapsed() < Duration::from_secs(20), "no leader: {statuses:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Does what the tour's section about three machines says: `serve` on each of them, everything else
/// on a fourth one. Checks what the commands print. Returns the client's access.
fn follow_tour(machines: &mut Machines) -> anyhow::Result<ClusterUrl> {
    let tour = include_str!("../../../../docs/start/tour.md");
    let (_, section) = tour.split_once(THREE_MACHINES).expect("the section is there");
    let (section, _) = section.split_once("\n## ").expect("another one follows");
    let section = section.replace("10.0.0.", &format!("10.213.{}.", machines.net));
    let blocks = section.split("```").skip(1).step_by(2);
    let lines = blocks.filter_map(|block| block.strip_prefix("console\n")).flat_map(str::lines);
    let (mut script, mut expected) = (String::new(), Vec::new());
    for line in lines {
        match line.strip_prefix("$ ") {
            Some(command) if command.starts_with("tercet serve ") => {
                machines.shell(&std::mem::take(&mut script))?;
                for id in 1..=3 {
                    machines.start(id, command)?;
                }
            }
            Some(command) => script.push_str(&format!("{command}\n")),
            None => expected.push(line),
        }
    }
    let said = machines.shell(&format!("{script}printf '\\n%s' $TERCET_URL"))?;
    let mut said = said.lines();
    for expected in expected {
        // Which two of the three nodes are the first to have a record differs from run to run.
        let (certain, _) = expected.split_once(" on n1").unwrap_or((expected, ""));
        let certain = certain.trim_end_matches('…');
        let said = said.next().unwrap_or_default();
        ensure!(said.starts_with(certain), "the tour says {expected}, and not {said}");
    }
    said.next().unwrap_or_default().parse().map_err(anyhow::Error::msg)
}

fn run(machines: &mut Machines) -> anyhow::Result<()> {
    let url = follow_tour(machines)?;
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    runtime.block_on(async {
        let client = Client::with_access(&url.addresses, Some(&url.access()))?;
        let first = leader(&client, None).await?;
        let done = client.submit(["1"]).await?;
        ensure!(done.first_seq == 2, "{done:?}");

        // The leader's cable is unplugged. The leader cannot acknowledge a value any more, but the
        // other nodes can.
        let cut = usize::try_from(first)?;
        machines.cable(cut, "down")?;
        let second = leader(&client, Some(first)).await?;
        let options =
            SubmitOptions { timeout: Duration::from_secs(10), ..SubmitOptions::default() };
        client.submit_with(["2"], options).await?;
        machines.cable(cut, "up")?;
        client.submit(["3"]).await.context("after the cable is back")?;
        let begun = Instant::now();
        loop {
            let files: Vec<String> = (1..=3)
                .map(|id| {
                    let path = machines.dir.path().join(format!("demo.data/n{id}/values.log"));
                    fs::read_to_string(path).unwrap_or_default()
                })
                .collect();
            if files.iter().all(|file| file == "write paid\nwrite 1\nwrite 2\nwrite 3\n") {
                break;
            }
            ensure!(begun.elapsed() < Duration::from_secs(20), "n{second} led: {files:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    })
}
