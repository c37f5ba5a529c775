//! `tercet form`, on nodes of `tercet serve` that no parent process runs.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use tercet_cluster::free_ports;

use crate::TERCET;
use crate::security::secrets::init;
use crate::support::dirs;
use crate::support::operator::{Running, says, soon};

/// Three nodes with the file of `tercet init`, on free ports.
struct Nodes {
    dir: tempfile::TempDir,
    file: PathBuf,
}

impl Nodes {
    fn new() -> anyhow::Result<Self> {
        let dir = dirs::memory_dir()?;
        init(dir.path(), "demo")?;
        let file = dir.path().join("demo.toml");
        let mut text = fs::read_to_string(&file)?;
        for (usual, free) in [7101, 7102, 7103, 7201, 7202, 7203].into_iter().zip(free_ports(6)?) {
            text = text.replace(&format!(":{usual}\""), &format!(":{free}\""));
        }
        fs::write(&file, text)?;
        Ok(Self { dir, file })
    }

    /// Starts a node with a directory on these disks.
    fn start(&self, id: usize, disks: &str, options: &str) -> anyhow::Result<Running> {
        let data = self.dir.path().join(format!("{disks}/n{id}"));
        let file = self.file.display();
        let data = data.display();
        Running::start(&format!("{TERCET} serve --config={file} --id={id} --data={data} {options}"))
    }

    fn start_all(&self, disks: &str, options: &str) -> anyhow::Result<Vec<Running>> {
        (1..=3).map(|id| self.start(id, disks, options)).collect()
    }

    fn says(&self, command: &str, code: i32, text: &str) -> anyhow::Result<String> {
        says(&format!("{command} --config={}", self.file.display()), code, text)
    }

    /// Forms the cluster, and returns its id.
    fn form(&self, options: &str) -> anyhow::Result<String> {
        let said = self.says(&format!("form --timeout=60s{options}"), 0, "is formed")?;
        Ok(said.split_whitespace().last().context("it names the id")?.to_owned())
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn empty_nodes_wait_until_they_are_formed_and_never_begin_a_second_log() -> anyhow::Result<()> {
    let nodes = Nodes::new()?;
    let mut running = vec![nodes.start(1, "disks", "")?, nodes.start(2, "disks", "")?];
    for node in &mut running {
        node.expect(&format!("run once: tercet form --config {}", nodes.file.display()))?;
    }
    nodes.says("form --timeout=1s", 3, "waiting for n3")?;
    running.push(nodes.start(3, "disks", "")?);
    running[2].expect("tercet form")?;
    // The command that failed has left no order behind.
    nodes.says("submit early --timeout=1s", 3, "")?;
    nodes.says("explain", 3, "wait for `tercet form`")?;

    // Only the lowest slot makes a cluster, but any node takes the command.
    let id = nodes.form(" --node=n3")?;
    nodes.says("submit first --wait=all", 0, "ok: 1 ")?;
    nodes.says("form", 1, &format!("formed already, and has the id {id}"))?;
    nodes.says("explain", 0, "A backup: none has finished")?;

    running.clear();
    running = nodes.start_all("mount-points", "")?;
    running.iter_mut().try_for_each(|node| node.expect("tercet form"))?;
    nodes.says("submit second --timeout=5s", 3, "`tercet explain` says what to do")?;
    nodes.says("explain", 3, "mount the disks")?;

    // One disk is enough to keep the others from forming, and a wiped node rejoins by itself.
    running.clear();
    running = vec![nodes.start(1, "mount-points", "")?, nodes.start(2, "disks", "")?];
    soon(|| nodes.says("form --node=n1 --timeout=1s", 1, "formed already"))?;
    running.push(nodes.start(3, "disks", "")?);
    soon(|| nodes.says("explain", 0, "healthy"))?;
    soon(|| nodes.says("read --local --node=n1", 0, "first"))?;

    running.clear();
    running = nodes.start_all("new", &format!("--cluster-id={id}"))?;
    running[0].expect(&format!("waits for a member of the cluster {id}"))?;
    nodes.says("form --timeout=60s", 1, "take the id out")?;
    running.clear();
    running = nodes.start_all("new", "")?;
    ensure!(nodes.form("")? != id);
    drop(running);
    Ok(())
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_node_with_other_members_than_the_file_forms_nothing() -> anyhow::Result<()> {
    let nodes = Nodes::new()?;
    let ports = free_ports(2)?;
    let address = format!("127.0.0.1:{}", ports[1]);
    let alone = format!("--cluster=1=127.0.0.1:{} --listen={address}", ports[0]);
    let mut node = nodes.start(1, "disks", &alone)?;
    node.expect("tercet form")?;
    let refusal = "are to be n1, n2, n3, but n1 was started with n1:";
    nodes.says(&format!("form --node={address}"), 1, refusal)?;
    nodes.says(&format!("explain --node={address}"), 3, "`tercet form`")?;
    Ok(())
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_single_node_prints_a_command_that_forms_it() -> anyhow::Result<()> {
    let dir = dirs::memory_dir()?;
    let ports = free_ports(2)?;
    let flags =
        format!("--id=1 --cluster=1=127.0.0.1:{} --listen=127.0.0.1:{}", ports[0], ports[1]);
    let mut node =
        Running::start(&format!("{TERCET} serve {flags} --data={}/n1", dir.path().display()))?;
    node.expect("run once: ")?;
    let (_, command) = node.said.rsplit_once("run once: tercet ").context("it is there")?;
    says(command.trim(), 0, "is formed")?;
    let at = format!("--node=127.0.0.1:{}", ports[1]);
    says(&format!("submit 1 {at}"), 0, "ok: 1 ")?;
    let lacks = says(&format!("explain {at}"), 0, "For production")?;
    for lack in ["Machines", "TLS and tokens", "Limits", "A backup", "Monitoring"] {
        ensure!(lacks.contains(lack), "{lacks}");
    }
    says(&format!("backup {}/backup {at}", dir.path().display()), 0, "")?;
    crate::http(&format!("127.0.0.1:{}", ports[1]), "GET /metrics", "text/plain", "")?;
    let lacks = says(&format!("explain {at}"), 0, "For production")?;
    ensure!(!lacks.contains("A backup") && !lacks.contains("Monitoring"), "{lacks}");
    Ok(())
}
