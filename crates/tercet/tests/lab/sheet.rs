//! Walks through docs/teach/lab-sheet.md as a class does: three nodes in three windows, and the commands
//! of the page in a fourth one, as they are written there.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tercet_testkit::cluster::{free_ports, reserve_port};
use tokio::signal::unix;

use super::scenarios::text;
use crate::support::dirs::memory_dir;
use crate::{TERCET, has, http, not_run};

const SHEET: &str = include_str!("../../../../docs/teach/lab-sheet.md");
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
    /// The profile with which the next node is started.
    profile: &'static str,
    /// Whether each window is in a folder of its own.
    is_apart: bool,
    nodes: Vec<Child>,
}

impl Windows {
    fn open(dir: &Path, profile: &'static str) -> anyhow::Result<Self> {
        Self::open_with(dir, profile, false)
    }

    fn open_with(dir: &Path, profile: &'static str, is_apart: bool) -> anyhow::Result<Self> {
        // A node also needs the port that is higher by 100.
        let mut addresses = Vec::new();
        while addresses.len() < 3 {
            let port = free_ports(1)?[0];
            if reserve_port(port + 100).is_ok() {
                addresses.push(format!("127.0.0.1:{port}"));
            }
        }
        let mut windows = Self {
            dir: dir.to_owned(),
            addresses: addresses.join(","),
            profile,
            is_apart,
            nodes: Vec::new(),
        };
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
        let folder = if self.is_apart { self.dir.join(id.to_string()) } else { self.dir.clone() };
        fs::create_dir_all(&folder)?;
        Ok(Command::new(TERCET)
            .args(["node", &format!("node{id}"), "--profile", self.profile])
            .current_dir(folder)
            .env("TERCET_NODES", &self.addresses)
            .stdout(screen.try_clone()?)
            .stderr(screen)
            .spawn()?)
    }

    /// Runs a command of the page in the fourth window. A node that ends meanwhile is started again
    /// in its window, as the page says.
    fn run(&mut self, command: &str) -> anyhow::Result<Output> {
        let program = TERCET.path().parent().context("it is in a directory")?;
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

    /// Runs the program in the fourth window. No node is started meanwhile.
    fn tercet(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(TERCET);
        command.args(arguments).current_dir(&self.dir).env("TERCET_NODES", &self.addresses);
        command
    }

    /// Runs the program until its output has these words, whatever its lines are. Returns the output.
    fn await_output(&self, arguments: &[&str], words: &str) -> anyhow::Result<String> {
        let end = Instant::now() + PATIENCE;
        loop {
            let output = self.tercet(arguments).output()?;
            let said = text(&output.stdout) + &text(&output.stderr);
            let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
            if said.contains(words) {
                return Ok(said);
            }
            ensure!(Instant::now() < end, "{arguments:?} does not say {words:?}: {said}");
        }
    }

    /// Ends the process of a node, as closing its window does.
    fn kill(&mut self, id: usize) -> anyhow::Result<()> {
        self.nodes[id - 1].kill()?;
        Ok(self.nodes[id - 1].wait().map(drop)?)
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
#[ignore = "run by cargo xtask test"]
fn the_lab_sheet_in_the_paper_profile() {
    walk_through_the_sheet("paper");
}

pub(crate) fn walk_through_the_sheet(profile: &'static str) {
    let dir = memory_dir().expect("a directory");
    let walk = || -> anyhow::Result<()> {
        let mut windows = Windows::open(dir.path(), profile)?;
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
            if command.starts_with("cat ") {
                ensure!(said == "write 1\nwrite 2\nwrite 3\nwrite 4\n".repeat(3), "{said}");
            }
            ensure!(!said.contains("transport error"), "{said}");
            if command.contains("D n2") {
                ensure!(said.contains(": n2 comes with another disk"), "{said}");
            }
            if command.contains("crash") {
                // A person sees in its window that the node runs again.
                windows
                    .await_output(&["do", "wait n1 n2 n3 up", "say \"all run\""], "“all run”")?;
            }
            if command.contains("C x crash") {
                // The next item deletes the log that must first be repaired.
                windows.await_sentence(" (value x): the leader's log differs")?;
            }
        }
        for sentence in [
            if profile == "paper" { "timeout, starting election." } else { "asking for pre-votes" },
            " (values 2, 3, 4)\n",
            " (value x)\n",
            " lost the connection to node",
            " is connected to node",
            "requesting votes for term ",
            "Vote request from node",
            "Vote granted to node",
            "): 1\n",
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
        windows.await_output(&["do", "logs"], ":(session) ")?;
        let shown = windows.enter_on_page("submit clicked")?;
        ensure!(shown.contains("clicked: ok"), "{shown}");
        // A follower that stops before it hears of the commit would lack the last line.
        for address in windows.addresses.split(',') {
            windows.await_output(&["read", "--local", "--node", address], "clicked")?;
        }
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
    let mut windows = Windows::open(dir.path(), "modern")?;
    windows.await_sentence("is now the leader.")?;
    let line = commands().into_iter().find(|command| command.starts_with("python3"));
    let said = text(&windows.run(line.context("the sheet has a line of Python")?)?.stdout);
    ensure!(said.trim() == SUCCESS, "{said}");
    Ok(())
}

/// The order of the classic sheet. Then a node is missing, and comes back with another profile.
#[test]
#[ignore = "run by cargo xtask test"]
fn values_a_leader_change_and_deleted_logs_in_the_paper_profile() -> anyhow::Result<()> {
    let dir = memory_dir()?;
    let mut windows = Windows::open(dir.path(), "paper")?;
    windows.await_output(&["explain"], "healthy: ")?;
    let done = windows.run(r#"tercet do "submit 11" 1 "4 node2" "4 leader""#)?;
    let said = text(&done.stdout);
    ensure!(done.status.success() && said.matches("holds everything").count() == 2, "{said}");

    windows.kill(2)?;
    for item in ["1", "3 x crash", "4 n1", "5 same", "6"] {
        let refused = windows.tercet(&["do", item]).output()?;
        let errors = text(&refused.stderr);
        ensure!(
            refused.status.code() == Some(1) && !text(&refused.stdout).contains("> "),
            "{item}"
        );
        ensure!(errors.contains("(tercet node 2 --profile paper)"), "{item}: {errors}");
    }
    windows.profile = "modern";
    windows.nodes[1] = windows.start(2)?;
    windows.await_sentence("the profile is modern on this node, but paper on n1")?;
    windows.await_output(&["explain"], "The profile is paper on n1, n3, but modern on n2")?;
    Ok(())
}

/// A signal ends `tercet do` in the middle of a line, and `tercet sh` at a question.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_signal_leaves_no_fault_of_an_item() -> anyhow::Result<()> {
    let dir = memory_dir()?;
    let windows = Windows::open(dir.path(), "modern")?;
    // Under `nohup`, children would ignore SIGHUP. They do not inherit a handler.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let _hangups = runtime.block_on(async { unix::signal(unix::SignalKind::hangup()) })?;
    for (arguments, input, moment, signal, code) in [
        (&["do", "6"][..], "", "> run 2s", Signal::INT, 130),
        (&["sh"], "3 x\n", "x is only on ", Signal::TERM, 143),
        (&["do", "6"], "", "> run 2s", Signal::HUP, 129),
    ] {
        windows.await_output(&["explain"], "healthy: ")?;
        let mut child =
            windows.tercet(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut keys = child.stdin.take().context("piped")?;
        keys.write_all(input.as_bytes())?;
        let mut lines = BufReader::new(child.stdout.take().context("piped")?).lines();
        ensure!(lines.any(|line| line.is_ok_and(|line| line.contains(moment))), "{moment}");
        kill_process(Pid::from_child(&child), signal)?;
        let said = lines.collect::<Result<Vec<_>, _>>()?.join("\n");
        ensure!(child.wait()?.code() == Some(code) && said.contains("> heal "), "{said}");
        let status = windows.await_output(&["status"], "n3")?;
        ensure!(!status.contains("faults of the lab"), "{status}");
    }
    // A fault that is meant to stay is shown with its remedy, and the next item ends it.
    ensure!(windows.tercet(&["do", "3 y leave"]).output()?.status.success());
    for command in ["status", "explain"] {
        windows.await_output(&[command], "At the lab's prompt, enter `heal`.")?;
    }
    let next = windows.tercet(&["do", "2 z"]).output()?;
    ensure!(next.status.success() && text(&next.stdout).contains("> heal\n"), "{next:?}");
    Ok(())
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "run by cargo xtask test"]
fn an_ignored_hangup_ends_no_item() -> anyhow::Result<()> {
    let dir = memory_dir()?;
    let windows = Windows::open(dir.path(), "modern")?;
    windows.await_output(&["explain"], "healthy: ")?;
    let mut child = Command::new("sh")
        .args(["-c", r#"trap '' HUP; exec "$0" do 6"#, TERCET.as_str()])
        .env("TERCET_NODES", &windows.addresses)
        .stdout(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("piped")?).lines();
    ensure!(lines.any(|line| line.is_ok_and(|line| line.contains("> run 2s"))));
    kill_process(Pid::from_child(&child), Signal::HUP)?;
    let said = lines.collect::<Result<Vec<_>, _>>()?.join("\n");
    ensure!(child.wait()?.success() && said.contains("refuses its vote"), "{said}");
    Ok(())
}

/// The node that still runs knows that it had a log, so it takes part in no new one.
#[test]
#[ignore = "run by cargo xtask test"]
fn beginning_anew_while_a_node_runs_is_explained() -> anyhow::Result<()> {
    let dir = memory_dir()?;
    let data = dir.path().join("tercet-data");
    let mut windows = Windows::open(dir.path(), "modern")?;
    windows.await_output(&["explain"], "healthy: ")?;
    ensure!(windows.submit_value(1)?.contains(SUCCESS));
    windows.kill(1)?;
    windows.kill(2)?;
    // Unlike a deletion, this cannot collide with the files that n3 makes when it notices.
    fs::rename(&data, dir.path().join("gone"))?;
    windows.await_sentence("this node has lost its state")?;
    for id in 1..=2 {
        windows.nodes[id - 1] = windows.start(id)?;
    }
    let said = windows.await_output(&["explain"], "no node has a log: after the loss on n3,")?;
    ensure!(said.contains("stop ALL nodes") && said.contains("begins an empty log"), "{said}");
    windows.await_sentence("stop ALL nodes")?;
    windows.await_sentence("a new log does not begin: `tercet explain` says why")?;

    windows.stop()?;
    fs::remove_dir_all(&data)?;
    for id in 1..=3 {
        windows.nodes[id - 1] = windows.start(id)?;
    }
    windows.await_output(&["explain"], "healthy: ").map(drop)
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_suspended_node_is_not_called_down() -> anyhow::Result<()> {
    let dir = memory_dir()?;
    let windows = Windows::open(dir.path(), "modern")?;
    windows.await_output(&["explain"], "healthy: ")?;
    kill_process(Pid::from_child(&windows.nodes[2]), Signal::STOP)?;
    let refused = windows.tercet(&["do", "1"]).output()?;
    let errors = text(&refused.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    ensure!(refused.status.code() == Some(1) && !errors.contains("is down"), "{errors}");
    for words in ["waiting for it", "n3 accepts connections, but does not answer", "`fg`"] {
        ensure!(errors.contains(words), "{errors}");
    }
    Ok(())
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_missing_value_and_a_crash_name_the_next_command() -> anyhow::Result<()> {
    let dir = memory_dir()?;
    let windows = Windows::open(dir.path(), "modern")?;
    windows.await_output(&["explain"], "healthy: ")?;
    windows.await_output(&["do", "2"], r#"tercet do "2 a b c""#)?;
    windows.await_output(&["do", "3"], r#"tercet do "C x heal""#)?;
    let said = text(&windows.tercet(&["do", "crash leader"]).output()?.stdout);
    let is_named = |id: &u8| {
        said.contains(&format!("n{id} has crashed: "))
            && said.contains(&format!("(tercet node {id}"))
    };
    ensure!((1..=3).filter(is_named).count() == 1, "{said}");
    Ok(())
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_node_in_a_folder_of_its_own_is_restarted_there() -> anyhow::Result<()> {
    let dir = memory_dir()?;
    let mut windows = Windows::open_with(dir.path(), "modern", true)?;
    windows.await_output(&["explain"], "healthy: ")?;
    let said = windows.await_output(&["do", "crash n1"], "n1 has crashed: ")?;
    windows.nodes[0].wait()?;
    // A later command has not seen n1 run, and does not guess.
    windows.await_output(&["do", "A"], "in its window, with the same command as before")?;

    let command = said.split_once("as before (tercet ").and_then(|(_, rest)| rest.split_once(')'));
    let words: Vec<&str> = command.with_context(|| said.clone())?.0.split(' ').collect();
    let screen = File::options().append(true).open(windows.screen(1))?;
    windows.nodes[0] = windows.tercet(&words).stdout(screen).spawn()?;
    windows.await_sentence("node1 loaded its log: ")
}

/// Deletes files by hand, and follows the advice in the node's window.
#[test]
#[ignore = "run by cargo xtask test"]
fn deleted_files_are_explained_with_a_command_that_shows_what_was_expected() -> anyhow::Result<()> {
    let dir = memory_dir()?;
    let data = dir.path().canonicalize()?.join("tercet-data/n2");
    let mut windows = Windows::open(dir.path(), "modern")?;
    windows.await_output(&["explain"], "healthy: ")?;
    windows.await_output(&["do", "submit a", "settle"], "a: ok")?;
    ensure!(!windows.shown()?.contains("In another window"), "nothing is lost at the first start");

    fs::remove_file(data.join("values.log"))?;
    windows.await_sentence(&format!("the log is in {}\n", data.join("wal").display()))?;
    windows.await_sentence("shows back-tracking. In another window: tercet do D\n")?;

    windows.kill(2)?;
    fs::remove_dir_all(&data)?;
    windows.nodes[1] = windows.start(2)?;
    windows.await_sentence("it neither votes nor asks for votes")?;
    windows.await_sentence("its old log. In another window: tercet do F\n")?;
    ensure!(windows.run("tercet do F")?.status.success());
    windows.await_sentence("candidate's log is not up-to-date")
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_class_that_wiped_two_nodes_is_led_back_to_its_values() -> anyhow::Result<()> {
    let dir = memory_dir()?;
    let mut windows = Windows::open(dir.path(), "modern")?;
    windows.await_output(&["explain"], "healthy: ")?;
    windows.await_output(&["do", "submit kept", "settle"], "kept: ok")?;
    windows.kill(2)?;
    windows.kill(3)?;
    for id in [2, 3] {
        fs::remove_dir_all(dir.path().join(format!("tercet-data/n{id}")))?;
        windows.nodes[id - 1] = windows.start(id)?;
    }
    windows.await_sentence("If no leader comes, see tercet explain")?;
    windows.await_output(&["explain"], "tercet recover --from")?;

    windows.kill(1)?;
    let recover = ["recover", "--from", "tercet-data/n1", "--accept-loss", "--yes"];
    windows.await_output(&recover, "need only step 2")?;
    windows.nodes[0] = windows.start(1)?;
    windows.await_sentence("node1 loaded its log: ")?;
    windows.await_output(&["read"], "kept")?;
    Ok(())
}

/// The client's items A, E, F and C with a crash. `xmlrpc.rs` has its other items.
#[test]
#[ignore = "run by cargo xtask test"]
fn the_menu_of_the_python_example_has_the_rest_of_the_sheet() -> anyhow::Result<()> {
    if !has("python3") {
        not_run(
            "the_menu_of_the_python_example_has_the_rest_of_the_sheet",
            "python3 is not installed",
        );
        return Ok(());
    }
    let dir = memory_dir()?;
    let mut windows = Windows::open(dir.path(), "paper")?;
    windows.await_output(&["explain"], "healthy: ")?;
    let client = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/client.py");
    let keys = r"A\nF\nE\nnew\nC\nx\ncrash\n0\n";
    let said = text(&windows.run(&format!("printf '{keys}' | python3 '{client}'"))?.stdout);
    ensure!(!said.contains("error: "), "{said}");
    for words in ["leads now, in term", "refuses its vote", "holds everything again", "x is lost: "]
    {
        ensure!(said.contains(words), "it does not say {words:?}: {said}");
    }
    windows.await_sentence("candidate's log is not up-to-date")?;
    windows.await_sentence("Backtracking nextIndex for node")?;
    let status = windows.await_output(&["status"], "n3")?;
    ensure!(!status.contains("faults of the lab"), "{status}");
    Ok(())
}
