//! Tests of `tercet dev`: with input from a pipe, in a terminal, and with signals.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tercet_testkit::cluster::free_ports;

use crate::lab::scenarios::{PASTE_MARKS_OFF, PATIENCE, Terminal, processes_of};
use crate::support::dirs::memory_dir;
use crate::{TERCET, has, not_run};

/// Returns the arguments of `tercet dev` on free ports.
pub(crate) fn dev_arguments(dir: &Path) -> Vec<String> {
    // The command needs seven ports in a row. The first is that of the page.
    let first = loop {
        let ports = free_ports(7).expect("there are ports");
        if ports.windows(2).all(|pair| pair[1] == pair[0] + 1) {
            break ports[1];
        }
    };
    vec![
        "dev".to_owned(),
        format!("--dir={}", dir.display()),
        format!("--client-port={first}"),
        format!("--peer-port={}", first + 3),
    ]
}

fn dev(dir: &Path) -> Command {
    let mut command = Command::new(TERCET);
    command.args(dev_arguments(dir)).env("NO_COLOR", "1");
    command
}

fn piped(dir: &Path, lines: &str) -> Output {
    let mut child = dev(dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program starts");
    let mut stdin = child.stdin.take().expect("piped");
    stdin.write_all(lines.as_bytes()).expect("it reads");
    drop(stdin);
    child.wait_with_output().expect("it ends")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The next start finds the machines that came later, and does without the one that was removed.
#[test]
#[ignore = "run by cargo xtask test"]
fn dev_changes_members() {
    let dir = memory_dir().expect("a directory");
    let run = |lines: &str| {
        let output = piped(dir.path(), lines);
        let said = text(&output.stdout);
        assert_eq!(output.status.code(), Some(0), "{said}\n{}", text(&output.stderr));
        said
    };
    run("submit first\nadd n4 learner\ncrash n4\nreplace n4\ncrash n2\nremove n2\n");
    let said = run("members\nread\n");
    assert!(said.contains("\nn4    learner") && !said.contains("\nn2   "), "{said}");
    assert!(said.contains("\nfirst\n"), "{said}");
    let clients = said.lines().find(|line| line.starts_with("clients: ")).expect("the addresses");
    assert_eq!(clients.matches("127.0.0.1").count(), 4, "{said}");
}

/// The followers learn of a commit later than the client does.
#[test]
#[ignore = "run by cargo xtask test"]
fn dev_leaves_equal_files_right_after_a_submit() {
    let dir = memory_dir().expect("a directory");
    let line = format!("submit{}\n", " x".repeat(500));
    for run in 1..=4 {
        let output = piped(dir.path(), &line);
        assert!(output.status.success(), "{}", text(&output.stderr));
        for id in 1..=3 {
            let values = fs::read_to_string(dir.path().join(format!("n{id}/values.log"))).unwrap();
            assert_eq!(values.lines().count(), run * 500, "of n{id}");
        }
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn dev_takes_its_lines_from_a_pipe() {
    let dir = memory_dir().expect("a directory");
    let output = piped(dir.path(), "submit 1\nsubmit a b \"two words\"\nstatus\nread\nexplain\n");
    let said = text(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{said}\n{}", text(&output.stderr));
    assert!(said.contains(" leads (term "), "{said}");
    assert!(said.contains("healthy"), "{said}");
    let expected = "write 1\nwrite a\nwrite b\nwrite two words\n";
    for id in 1..=3 {
        let values = fs::read_to_string(dir.path().join(format!("n{id}/values.log"))).unwrap();
        assert_eq!(values, expected, "of n{id}");
    }

    // The next start finds all data. A line that fails changes the exit code to 1, but the lines
    // after it still run.
    let output =
        piped(dir.path(), "sumbit 2\nread\ncrash n2\nsubmit 2\nrestart n2\nquit\nsubmit 3\n");
    let (said, errors) = (text(&output.stdout), text(&output.stderr));
    assert_eq!(output.status.code(), Some(1), "{said}\n{errors}");
    assert!(errors.contains("Did you mean \"submit\"?"), "{errors}");
    assert!(said.contains("two words"), "{said}");
    for id in [1, 3] {
        let values = fs::read_to_string(dir.path().join(format!("n{id}/values.log"))).unwrap();
        assert_eq!(values, format!("{expected}write 2\n"), "of n{id}");
    }

    // The shell reaches a node that was killed and restarted. It does not use the old connection.
    let output =
        piped(dir.path(), "status\ncrash n1\nrestart n1\nstatus\ncrash n2\nrestart all\nexplain\n");
    let (said, errors) = (text(&output.stdout), text(&output.stderr));
    assert_eq!(output.status.code(), Some(0), "{said}\n{errors}");
    // The leader's link to that node may still be down, after a slow start.
    let mut of_the_shell = said.lines().filter(|line| !line.contains("reached by the leader"));
    assert!(!of_the_shell.any(|line| line.contains("does not answer")), "{said}");

    // The shell refuses lines that need the lab or the simulator, even if the parser accepts them.
    let output = piped(
        dir.path(),
        "cut n1 | n2\nsubmit 3 via=n1\n1\nundo\nwipe n1 log\nrestart n1x\nwipe n1\nrestart n1\ntransfer n9\n",
    );
    let (said, errors) = (text(&output.stdout), text(&output.stderr));
    assert_eq!(errors.matches("tercet dev --lab").count(), 4, "{errors}");
    assert!(errors.contains("tercet sh --sim"), "{errors}");
    assert!(errors.contains("\"n1x\"") && errors.contains("\"n9\""), "{errors}");
    assert!(said.contains("n1: killed, and its directory is deleted"), "{said}");
    assert!(said.contains("n1 started"), "{said}");

    let output = piped(dir.path(), "json on\nsubmit x\nstatus\n");
    let said = text(&output.stdout);
    let lines: Vec<&str> =
        said.lines().filter(|line| line.starts_with('{') || line.starts_with('[')).collect();
    assert!(!lines.is_empty(), "{said}");
}

/// Sends the signal of Ctrl-C to the program. It must stop the nodes and end, and the data must be
/// intact.
#[test]
#[ignore = "run by cargo xtask test"]
fn dev_ends_by_ctrl_c() {
    let dir = memory_dir().expect("a directory");
    let mut child: Child = dev(dir.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("the program starts");
    let mut stdin = child.stdin.take().expect("piped");
    let mut stdout = BufReader::new(child.stdout.take().expect("piped"));
    stdin.write_all(b"submit 1\n").expect("it reads");
    let mut line = String::new();
    while !line.contains("on disk on") {
        line.clear();
        let read = stdout.read_line(&mut line).expect("it writes");
        assert!(read > 0, "it ended before it had answered");
    }
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw).expect("a pid");
    kill_process(pid, Signal::INT).expect("it runs");
    // The input is still open, so only the signal can have ended the program.
    let mut rest = String::new();
    stdout.read_to_string(&mut rest).expect("the nodes hold no copy of its output");
    let status = child.wait().expect("it ends");
    assert_eq!(status.code(), Some(130), "{rest}");
    drop(stdin);
    for id in 1..=3 {
        // A node that is still running would hold the lock of its directory.
        let inspected =
            Command::new(TERCET).arg("verify").arg(dir.path().join(format!("n{id}"))).output();
        let inspected = inspected.expect("the program starts");
        assert!(inspected.status.success(), "n{id}: {}", text(&inspected.stderr));
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn dev_says_what_is_wrong() {
    let dir = memory_dir().expect("a directory");
    let two = Command::new(TERCET).args(["dev", "--nodes", "2"]).output().expect("it starts");
    assert_eq!(two.status.code(), Some(2));
    assert!(text(&two.stderr).contains("1, 3, 5 or 7"), "{}", text(&two.stderr));

    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("bound").port();
    let output = Command::new(TERCET)
        .arg("dev")
        .arg("--dir")
        .arg(dir.path())
        .args(["--client-port", &port.to_string()])
        .output()
        .expect("it starts");
    assert_eq!(output.status.code(), Some(10));
    assert!(text(&output.stderr).contains(&format!("port {port}")), "{}", text(&output.stderr));
}

/// Checks the files of the nodes. The last lines may be missing where a node stopped before it knew
/// that they were committed, but the leader has them all.
fn check_values(dir: &Path, values: &[&str]) {
    let expected: String = values.iter().map(|value| format!("write {value}\n")).collect();
    let file = |id| fs::read_to_string(dir.join(format!("n{id}/values.log"))).expect("a file");
    let found = [1, 2, 3].map(file);
    assert!(found.iter().all(|file| expected.starts_with(file)), "{found:?}");
    assert!(found.contains(&expected), "{found:?}");
}

/// Ctrl-C drops the line that is half typed, or cancels the line that runs. The cluster stays.
#[test]
#[ignore = "run by cargo xtask test"]
fn ctrl_c_at_the_prompt_ends_no_node() {
    if !has("script") {
        return not_run("ctrl_c_at_the_prompt_ends_no_node", "script (bsdutils) is not installed");
    }
    const CTRL_C: &str = "\u{3}";
    let dir = memory_dir().expect("a directory");
    let play = || -> anyhow::Result<()> {
        let mut terminal = Terminal::open(&dev_arguments(dir.path()))?;
        terminal.await_text("tercet> ")?;
        terminal.press("submit half")?;
        terminal.await_text("half")?;
        terminal.press(CTRL_C)?;
        terminal.await_text(PASTE_MARKS_OFF)?;
        terminal.await_text("tercet> ")?;
        terminal.press(CTRL_C)?;
        terminal.await_text("Ctrl-D or quit ends")?;
        terminal.await_text("tercet> ")?;
        terminal.run("run 1h")?;
        terminal.press(CTRL_C)?;
        terminal.await_text("cancelled")?;
        terminal.press("submit whole\r")?;
        terminal.await_text("ok: 1 ")?;
        terminal.await_text("tercet> ")?;
        terminal.press("\u{4}")?;
        terminal.end()?;
        Ok(())
    };
    play().unwrap_or_else(|error| panic!("{error:#}"));
    check_values(dir.path(), &["whole"]);
}

/// The nodes of `tercet dev` lack the lab, so the prompt names scenarios. Their logs have no such advice.
#[test]
#[ignore = "run by cargo xtask test"]
fn the_prompt_explains_deleted_files() -> anyhow::Result<()> {
    if !has("script") {
        not_run("the_prompt_explains_deleted_files", "script (bsdutils) is not installed");
        return Ok(());
    }
    let dir = memory_dir()?;
    let mut terminal = Terminal::open(&dev_arguments(dir.path()))?;
    terminal.await_text("tercet> ")?;
    terminal.press("submit a\r")?;
    terminal.await_text("ok: 1 ")?;
    terminal.press("wipe n1\rrestart n1\r")?;
    terminal.await_text("n1: this node has an empty log")?;
    terminal.await_text("best-log-wins")?;
    // n2 may be behind, and a node without entries has no values to miss.
    let values = dir.path().join("n2/values.log");
    let end = Instant::now() + PATIENCE;
    while fs::read(&values)?.is_empty() {
        anyhow::ensure!(Instant::now() < end, "n2 writes the value");
        std::thread::yield_now();
    }
    terminal.press("crash n2\r")?;
    terminal.await_text("n2 killed")?;
    fs::remove_file(values)?;
    terminal.press("restart n2\r")?;
    terminal.await_text("n2: values.log was missing")?;
    terminal.await_text("log-deleted-trust")?;
    terminal.press("quit\r")?;
    terminal.end()?;
    let log = fs::read_to_string(dir.path().join("n2.log"))?;
    anyhow::ensure!(log.contains("n2/wal") && !log.contains("lab sheet"), "{log}");
    Ok(())
}

/// The prompt names a leader that was elected while a command ran, or beside a paused node.
#[test]
#[ignore = "run by cargo xtask test"]
fn the_prompt_names_each_new_leader() {
    if !has("script") {
        return not_run("the_prompt_names_each_new_leader", "script (bsdutils) is not installed");
    }
    // A submit ends only after the election.
    for (lines, done) in [("crash leader\rsubmit 1\r", " killed"), ("pause leader\r", " paused")] {
        let dir = memory_dir().expect("a directory");
        let play = || -> anyhow::Result<()> {
            let mut terminal = Terminal::open(&dev_arguments(dir.path()))?;
            terminal.await_text("tercet> ")?;
            terminal.press(&format!("leader\r{lines}"))?;
            terminal.await_text(done)?;
            terminal.await_text(" leads (term ")?;
            terminal.press("resume all\rquit\r")?;
            terminal.end()
        };
        play().unwrap_or_else(|error| panic!("{lines:?}: {error:#}"));
    }
}

/// Lines that come faster than they are run, and pasted lines, run in order.
#[test]
#[ignore = "run by cargo xtask test"]
fn pasted_and_typed_ahead_lines_run_in_order() {
    if !has("script") {
        return not_run(
            "pasted_and_typed_ahead_lines_run_in_order",
            "script (bsdutils) is not installed",
        );
    }
    let dir = memory_dir().expect("a directory");
    let play = || -> anyhow::Result<()> {
        let mut terminal = Terminal::open(&dev_arguments(dir.path()))?;
        terminal.await_text("tercet> ")?;
        terminal.press("submit 1\rrun 300ms\rsubmit 2   # a comment\r")?;
        terminal.press("submit 3\r")?;
        terminal.await_text("ok: 3 ")?;
        terminal.await_text("tercet> ")?;
        // A terminal puts these marks around a paste. The text is an example with its output.
        let example = "tercet> submit 4\rok: 4 (on disk on n1, n2)\rtercet> submit 5 \"\"  # two\r";
        terminal.press(&format!("\u{1b}[200~{example}\u{1b}[201~\r"))?;
        terminal.await_text("ok: 5 to 6 ")?;
        terminal.await_text("tercet> ")?;
        terminal.press("submit ''\r")?;
        terminal.await_text("ok: 7 ")?;
        // Ctrl-D while a command runs ends the program after it.
        terminal.run("run 300ms")?;
        terminal.press("\u{4}")?;
        terminal.end()?;
        Ok(())
    };
    play().unwrap_or_else(|error| panic!("{error:#}"));
    check_values(dir.path(), &["1", "2", "3", "4", "5", "", ""]);
}

/// The nodes do not get the signals of the terminal, but they end with the program.
#[test]
#[ignore = "run by cargo xtask test"]
fn nodes_end_with_a_killed_dev() {
    let dir = memory_dir().expect("a directory");
    let mut child = dev(dir.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("the program starts");
    let mut line = String::new();
    let mut stdout = BufReader::new(child.stdout.take().expect("piped"));
    stdout.read_line(&mut line).expect("it writes");
    assert!(line.contains(" leads (term "), "{line}");
    assert_eq!(processes_of(dir.path()), 3);
    child.kill().expect("it runs");
    child.wait().expect("it ends");
    let begun = Instant::now();
    while processes_of(dir.path()) > 0 {
        assert!(begun.elapsed() < PATIENCE, "the nodes outlive the program");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Two clusters in one directory, without options, get ports and directories of their own.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_second_dev_finds_its_place() {
    let dir = memory_dir().expect("a directory");
    let start = || {
        let mut child = Command::new(TERCET)
            .arg("dev")
            .current_dir(dir.path())
            .env("NO_COLOR", "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the program starts");
        let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        let mut place = |start: &str| {
            let line = lines.find(|line| line.as_ref().is_ok_and(|line| line.starts_with(start)));
            line.expect("it says where it is").expect("it is text")[start.len()..].trim().to_owned()
        };
        let (clients, data) = (place("clients:"), place("data:"));
        (child, clients, data, lines)
    };
    let (first, second) = (start(), start());
    assert_ne!(first.1, second.1);
    assert_eq!(first.2, "./tercet-data/n*/values.log");
    assert_eq!(second.2, "./tercet-data-2/n*/values.log");
    for (at, (mut child, _, _, _lines)) in [first, second].into_iter().enumerate() {
        writeln!(child.stdin.take().expect("piped"), "submit {at}").expect("it reads");
        assert!(child.wait().expect("it ends").success());
    }
    check_values(&dir.path().join("tercet-data"), &["0"]);
    check_values(&dir.path().join("tercet-data-2"), &["1"]);
}

/// If no node listens, every command says so, and names the next step.
#[test]
#[ignore = "run by cargo xtask test"]
fn commands_do_not_wait_for_a_cluster_that_is_down() {
    let port = free_ports(1).expect("there are ports")[0];
    let node = format!("--node=127.0.0.1:{port}");
    for words in [
        &["submit", "a", "--timeout", "1h"][..],
        &["status"],
        &["read"],
        &["tail", "-f"],
        &["explain"],
        &["transfer", "n2"],
        &["sh"],
        &["do", "submit a"],
    ] {
        let output = Command::new(TERCET).args(words).arg(&node).output().expect("it starts");
        let errors = text(&output.stderr);
        assert_eq!(output.status.code(), Some(3), "{words:?}: {errors}");
        let expected = format!("no node answers (connection refused at 127.0.0.1:{port})");
        assert!(errors.contains(&expected) && errors.contains("`tercet dev`"), "{errors}");
    }
}
