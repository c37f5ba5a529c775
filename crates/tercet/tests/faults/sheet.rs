//! Walks through docs/lab-sheet.md as a class does: three nodes in three windows, and the commands
//! of the page in a fourth one, as they are written there.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tercet_testkit::cluster::{free_ports, reserve_port};

use crate::dirs::memory_dir;
use crate::lab::text;
use crate::{TERCET, has, http, not_run};

const SHEET: &str = include_str!("../../../../docs/lab-sheet.md");
const SUCCESS: &str = "Success: Value logged and distributed.";
/// How long a window may take to show a line.
const PATIENCE: Duration = Duration::from_secs(30);

/// The commands of the page for three windows, in order. They follow the paragraph that says so.
fn commands() -> Vec<&'static str> {
    let paragraphs: Vec<&str> = SHEET.split("\n\n").collect();
    let wanted = paragraphs.windows(2).filter(|pair| pair[0].starts_with("Three windows"));
    wanted.flat_map(|pair| pair[1].lines().map(str::trim)).collect()
}

/// Three windows with a node in each.
struct Windows {
    dir: PathBuf,
    /// The client addresses of the nodes.
    addresses: String,
    nodes: Vec<Child>,
}

impl Windows {
    fn open(dir: &Path) -> anyhow::Result<Self> {
        // A node also needs the port that is higher by 100.
        let is_free = |port: &u16| reserve_port(port + 100).is_ok();
        let ports = free_ports(12)?.into_iter().filter(is_free).take(3);
        let addresses: Vec<String> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
        let mut windows =
            Self { dir: dir.to_owned(), addresses: addresses.join(","), nodes: Vec::new() };
        for id in 1..=3 {
            let node = windows.start(id)?;
            windows.nodes.push(node);
        }
        Ok(windows)
    }

    /// Returns the file that holds what a window shows.
    fn screen(&self, id: usize) -> PathBuf {
        self.dir.join(format!("window{id}"))
    }

    fn start(&self, id: usize) -> anyhow::Result<Child> {
        let screen = File::options().create(true).append(true).open(self.screen(id))?;
        Ok(Command::new(TERCET)
            .args(["node", &id.to_string()])
            .current_dir(&self.dir)
            .env("TERCET_NODES", &self.addresses)
            .stdout(screen.try_clone()?)
            .stderr(screen)
            .spawn()?)
    }

    /// Runs a command of the page in the fourth window. A node that ends meanwhile is started again
    /// in its window, as the page says.
    fn run(&mut self, command: &str) -> anyhow::Result<Output> {
        let program = Path::new(TERCET).parent().context("it is in a directory")?;
        let path = std::env::var("PATH").unwrap_or_default();
        let first = self.addresses.split(',').next().unwrap_or_default();
        let output = self.dir.join("window4");
        let mut child = Command::new("sh")
            .args(["-c", &command.replace("127.0.0.1:7101", first)])
            .current_dir(&self.dir)
            .env("PATH", format!("{}:{path}", program.display()))
            .env("TERCET_NODES", &self.addresses)
            .stdout(File::create(&output)?)
            .stderr(File::options().append(true).open(&output)?)
            .spawn()?;
        loop {
            let ended = child.try_wait()?;
            for at in 0..self.nodes.len() {
                if self.nodes[at].try_wait()?.is_some() {
                    self.nodes[at] = self.start(at + 1)?;
                }
            }
            if let Some(status) = ended {
                return Ok(Output { status, stdout: fs::read(&output)?, stderr: Vec::new() });
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Calls `SubmitValue` on the first node, as Python does.
    fn submit_value(&self, value: u32) -> anyhow::Result<String> {
        let call = format!(
            "<?xml version='1.0'?><methodCall><methodName>SubmitValue</methodName><params><param>\
             <value><int>{value}</int></value></param></params></methodCall>"
        );
        http(self.addresses.split(',').next().unwrap_or_default(), "POST /RPC2", "text/xml", &call)
    }

    /// Enters a line on the page of `tercet sh`. Returns what the page shows.
    fn enter_on_page(&self, line: &str) -> anyhow::Result<String> {
        let mut shell = Command::new(TERCET)
            .arg("sh")
            .env("TERCET_NODES", &self.addresses)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut said = BufReader::new(shell.stdout.take().context("piped")?);
        let mut address = String::new();
        said.read_line(&mut address)?;
        let page = address.trim().strip_prefix("page: http://").with_context(|| address.clone())?;
        let shown = http(page.trim_end_matches('/'), "POST /v1/lab", "text/plain", line)?;
        // The shell ends with its input.
        drop(shell.stdin.take());
        std::io::copy(&mut said, &mut std::io::sink())?;
        ensure!(shell.wait()?.success(), "the shell ends without an error");
        Ok(shown)
    }

    /// Waits until one of the windows has shown a sentence.
    fn await_sentence(&self, sentence: &str) -> anyhow::Result<()> {
        let end = Instant::now() + PATIENCE;
        loop {
            let shown = self.shown()?;
            if shown.contains(sentence) {
                return Ok(());
            }
            ensure!(Instant::now() < end, "no window says {sentence:?}:\n{shown}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Returns what all windows have shown.
    fn shown(&self) -> anyhow::Result<String> {
        let mut shown = String::new();
        for id in 1..=self.nodes.len() {
            shown += &fs::read_to_string(self.screen(id))?;
        }
        Ok(shown)
    }

    /// Presses Ctrl-C in all windows.
    fn stop(&mut self) -> anyhow::Result<()> {
        for node in &self.nodes {
            let pid = i32::try_from(node.id()).ok().and_then(Pid::from_raw).context("a pid")?;
            kill_process(pid, Signal::INT)?;
        }
        for node in &mut self.nodes {
            ensure!(node.wait()?.success(), "Ctrl-C is a planned stop");
        }
        Ok(())
    }
}

impl Drop for Windows {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            // An error says that the process has ended.
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

#[test]
fn the_lab_sheet_in_three_windows() {
    let dir = memory_dir().expect("a directory");
    let walk = || -> anyhow::Result<()> {
        let mut windows = Windows::open(dir.path())?;
        windows.await_sentence("is now the leader.")?;
        let commands = commands();
        ensure!(commands.len() >= 8, "{commands:?}");
        for command in commands {
            if command.starts_with("python3") {
                // The test below runs this line itself.
                let answer = windows.submit_value(1)?;
                ensure!(answer.contains(SUCCESS), "{answer}");
                continue;
            }
            let output = windows.run(command)?;
            let said = text(&output.stdout);
            ensure!(output.status.success(), "{command}: {said}\n{}", windows.shown()?);
            if command.contains("3 x crash") {
                // The next item deletes the log that must first be repaired.
                windows.await_sentence(": the leader's log differs")?;
            }
        }
        for sentence in [
            "timeout, asking for pre-votes (no election yet).",
            "requesting votes for term ",
            "Vote request from node",
            "Vote granted to node",
            "applying entry 3 (term 1): 1",
            "heartbeat interval set to 20s.",
            "heartbeat interval reset to normal.",
            "stepping down, saw term",
            "Backtracking nextIndex for node2 to 1 due to mismatch.",
            "node2 has its vote back.",
            "candidate's log is not up-to-date (own last index ",
            "loaded its log: ",
        ] {
            windows.await_sentence(sentence)?;
        }
        let shown = windows.enter_on_page("submit clicked")?;
        ensure!(shown.contains("clicked: ok"), "{shown}");
        windows.stop()?;
        let shown = windows.shown()?;
        ensure!(shown.matches("shut down cleanly.").count() == 3, "{shown}");
        let file =
            |id| fs::read_to_string(dir.path().join(format!("tercet-data/n{id}/values.log")));
        let (one, two, three) = (file(1)?, file(2)?, file(3)?);
        ensure!(one == two && two == three, "{one}\n{two}\n{three}");
        ensure!(one.starts_with("write 1\nwrite 2\nwrite 3\nwrite 4\n"), "{one}");
        ensure!(!one.contains("write x\n"), "x was never committed: {one}");
        Ok(())
    };
    walk().unwrap_or_else(|error| panic!("{error:#}"));
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_python_line_of_the_lab_sheet() -> anyhow::Result<()> {
    if !has("python3") {
        not_run("the_python_line_of_the_lab_sheet", "python3 is not installed");
        return Ok(());
    }
    let dir = memory_dir()?;
    let mut windows = Windows::open(dir.path())?;
    windows.await_sentence("is now the leader.")?;
    let line = commands().into_iter().find(|command| command.starts_with("python3"));
    let said = text(&windows.run(line.context("the sheet has a line of Python")?)?.stdout);
    ensure!(said.trim() == SUCCESS, "{said}");
    Ok(())
}
