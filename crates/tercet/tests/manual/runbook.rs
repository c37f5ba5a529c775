//! Stages the main cases of docs/operate/runbook.md and members.md on a cluster with a secret, runs
//! the commands that these pages show, and looks for their output.
//!
//! The machine 10.0.0.N is a directory and the address 127.0.0.N. The test stands in for systemd and
//! for the commands that install files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, bail, ensure};
use tercet_testkit::cluster::free_ports;

use super::documents::{Example, examples, shape};
use crate::support::dirs::memory_dir;
use crate::{TERCET, eventually};

const RUNBOOK: &str = include_str!("../../../../docs/operate/runbook.md");
const MEMBERS: &str = include_str!("../../../../docs/operate/members.md");

/// The machine on which the operator keeps `tercet.toml`.
const OWN: u8 = 0;
/// The machine that replaces that of n3.
const SPARE: u8 = 9;

/// Commands that are safe to retry. They run until the cluster is as the page shows it.
const RETRIED: [&str; 4] = ["tercet explain", "tercet status", "tercet member", "journalctl "];

/// The machines of the pages, and the nodes that run on them.
struct Site {
    dir: tempfile::TempDir,
    /// The ports that stand for 7101 and 7201.
    ports: Vec<u16>,
    /// The operator's `TERCET_URL`.
    url: Option<String>,
    nodes: BTreeMap<u8, Child>,
}

impl Site {
    /// Starts a cluster that has records.
    fn new() -> anyhow::Result<Self> {
        let (dir, ports) = (memory_dir()?, free_ports(2)?);
        let mut site = Self { dir, ports, url: None, nodes: BTreeMap::new() };
        for machine in [OWN, 1, 2, 3, SPARE] {
            fs::create_dir(site.dir_of(machine))?;
        }
        std::os::unix::fs::symlink(TERCET.path(), site.dir.path().join("tercet"))?;
        site.shell(OWN, "tercet init tercet 10.0.0.1 10.0.0.2 10.0.0.3")?;
        let file = site.dir_of(OWN).join("tercet.toml");
        let text = site.localize(&fs::read_to_string(&file)?);
        fs::write(&file, &text)?;
        site.start_all()?;
        site.follow(RUNBOOK, "When something breaks")?;
        eventually(|| site.succeed(OWN, "tercet submit a b c --key first --wait all"))?;
        Ok(site)
    }

    fn dir_of(&self, machine: u8) -> PathBuf {
        self.dir.path().join(format!("m{machine}"))
    }

    /// Replaces the addresses of the pages.
    fn localize(&self, text: &str) -> String {
        let text = text.replace("10.0.0.", "127.0.0.");
        let text = text.replace(":7101", &format!(":{}", self.ports[0]));
        text.replace(":7201", &format!(":{}", self.ports[1]))
    }

    /// Copies the operator's file to a machine.
    fn install(&self, machine: u8) -> anyhow::Result<()> {
        fs::copy(self.dir_of(OWN).join("tercet.toml"), self.dir_of(machine).join("tercet.toml"))?;
        Ok(())
    }

    /// Starts a node with a new journal.
    fn start(&mut self, machine: u8) -> anyhow::Result<()> {
        ensure!(!self.nodes.contains_key(&machine), "the node of machine {machine} runs already");
        let journal = File::create(self.dir_of(machine).join("journal"))?;
        let node = Command::new(TERCET)
            .args(["serve", "--stop-with-stdin", "--config=tercet.toml", "--data=data"])
            // All loopback addresses are of this machine, so a node cannot find its own entry.
            .arg(format!("--id={}", if machine == SPARE { 3 } else { machine }))
            .current_dir(self.dir_of(machine))
            .env("NO_COLOR", "1")
            .stdin(Stdio::piped())
            .stdout(journal.try_clone()?)
            .stderr(journal)
            .spawn()?;
        self.nodes.insert(machine, node);
        Ok(())
    }

    /// Starts or restarts the three founders with the operator's file.
    fn start_all(&mut self) -> anyhow::Result<()> {
        (1..=3).try_for_each(|machine| {
            self.stop(machine)?;
            self.install(machine)?;
            self.start(machine)
        })
    }

    /// Stops a node in good order, if it runs.
    fn stop(&mut self, machine: u8) -> anyhow::Result<()> {
        let Some(mut node) = self.nodes.remove(&machine) else { return Ok(()) };
        // `wait` closes the standard input.
        let status = node.wait()?;
        ensure!(status.success(), "the node of machine {machine} ended with {status}");
        Ok(())
    }

    /// Waits until the cluster is healthy, and then kills nodes.
    fn kill(&mut self, machines: &[u8]) -> anyhow::Result<()> {
        eventually(|| self.succeed(OWN, "tercet explain"))?;
        for machine in machines {
            let mut node = self.nodes.remove(machine).context("the node runs")?;
            node.kill()?;
            node.wait()?;
        }
        Ok(())
    }

    fn wipe(&self, machine: u8) -> anyhow::Result<()> {
        Ok(fs::remove_dir_all(self.dir_of(machine).join("data"))?)
    }

    /// Runs a command on a machine. Returns whether it succeeded, and what it printed.
    fn shell(&self, machine: u8, command: &str) -> anyhow::Result<(bool, String)> {
        let command = self
            .localize(command)
            .replace("runuser -u tercet -- ", "")
            .replace("journalctl -u tercet -o cat", "cat journal")
            .replace("/etc/tercet/", "")
            .replace("/var/lib/tercet/", "");
        let output = Command::new("sh")
            .args(["-c", &format!("exec 2>&1; {command}")])
            .current_dir(self.dir_of(machine))
            .env("PATH", format!("{}:{}", self.dir.path().display(), std::env::var("PATH")?))
            .env("NO_COLOR", "1")
            .envs(self.url.iter().map(|url| ("TERCET_URL", url)))
            .stdin(Stdio::null())
            .output()?;
        Ok((output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned()))
    }

    /// Runs a command that must succeed. Returns what it printed.
    fn succeed(&self, machine: u8, command: &str) -> anyhow::Result<String> {
        let (is_success, said) = self.shell(machine, command)?;
        ensure!(is_success, "{command}: {said}");
        Ok(said)
    }

    /// Runs a command, and looks for these lines in its output.
    fn expect(&self, machine: u8, command: &str, output: &[&str]) -> anyhow::Result<()> {
        let (is_success, said) = self.shell(machine, command)?;
        // `explain` and the preview of `recover` fail by design, so the output decides.
        ensure!(is_success || !output.is_empty(), "it failed: {said}");
        let mut lines = said.lines().map(outline);
        for expected in output {
            let expected = outline(&expected.trim_end_matches('…').replace("/var/lib/tercet/", ""));
            let is_found = expected.is_empty() || lines.any(|line| line.starts_with(&expected));
            ensure!(is_found, "no {expected:?} in {said}");
        }
        Ok(())
    }

    /// Runs a command of a page on each machine that its comment names.
    fn run(&mut self, example: &Example<'_>) -> anyhow::Result<()> {
        let (command, hosts) =
            example.command.split_once(" # on ").unwrap_or((&example.command, "10.0.0.0"));
        for host in hosts.split(", ") {
            let machine: u8 = host.trim_start_matches("10.0.0.").parse()?;
            let expect = || self.expect(machine, command, &example.output);
            match Vec::from_iter(command.split_whitespace())[..] {
                ["systemctl", "start", "tercet"] => self.start(machine)?,
                ["./tercet", "install", "--config", "tercet.toml"] => {
                    self.install(machine)?;
                    self.start(machine)?;
                }
                ["systemctl", "stop", "tercet"] => self.stop(machine)?,
                ["install", .., "/etc/tercet/tercet.toml"] => self.install(machine)?,
                ["scp", ..] => {}
                ["export", ..] => {
                    let command = format!("{command}; printf %s \"$TERCET_URL\"");
                    self.url = Some(self.succeed(machine, &command)?);
                }
                _ if RETRIED.iter().any(|begin| command.starts_with(begin)) => eventually(expect)?,
                ["tercet" | "grep" | "sed", ..] | ["runuser", "-u", "tercet", "--", ..] => {
                    expect()?;
                }
                _ => bail!("this test does not know the command"),
            }
        }
        Ok(())
    }

    /// Runs the commands of a section of a page.
    fn follow(&mut self, page: &str, heading: &str) -> anyhow::Result<()> {
        let section = page.split("\n## ").find(|section| section.starts_with(heading));
        let examples = examples(section.unwrap_or_default());
        ensure!(!examples.is_empty(), "no commands under the heading {heading:?}");
        examples.iter().try_for_each(|example| {
            self.run(example).with_context(|| format!("{heading}: {}", example.command))
        })
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for node in self.nodes.values_mut() {
            // It may have ended already.
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

/// Returns the [`shape`] of a line, also without what varies in the table of members: who leads,
/// and the ids of the directories.
fn outline(line: &str) -> String {
    let is_id = |word: &str| word.len() == 8 && word.chars().all(|c| c.is_ascii_hexdigit());
    let words = line.split(' ').map(|word| match word {
        "voter" => "leader",
        word if is_id(word) => "0",
        word => word,
    });
    shape(&Vec::from_iter(words).join(" "))
}

/// Stages cases on a new cluster, and checks that it has kept its records.
fn stage(cases: impl FnOnce(&mut Site) -> anyhow::Result<()>) {
    let mut site = Site::new().unwrap_or_else(|error| panic!("{error:#}"));
    let result = cases(&mut site)
        .and_then(|()| eventually(|| site.expect(OWN, "tercet read", &["a", "b", "c"])));
    if let Err(error) = result {
        let journals = site.shell(OWN, "tail -n 20 ../m*/journal").unwrap_or_default().1;
        panic!("{error:#}\n{journals}");
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_commands_of_the_runbook_heal_a_cluster() {
    stage(|site| {
        site.kill(&[3])?;
        site.follow(RUNBOOK, "A node is down")?;
        site.follow(RUNBOOK, "Checking a directory")?;

        site.kill(&[3])?;
        site.wipe(3)?;
        site.follow(RUNBOOK, "A node's disk is lost")?;

        // n3 restarts, too: as a leader it could still send its log to the empty nodes.
        site.kill(&[1, 2, 3])?;
        site.wipe(1)?;
        site.wipe(2)?;
        site.start_all()?;
        site.follow(RUNBOOK, "A majority has lost its disks")
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_dead_machine_is_replaced_as_the_manual_says() {
    stage(|site| {
        site.kill(&[3])?;
        site.follow(MEMBERS, "Replacing a dead machine")
    });
}
