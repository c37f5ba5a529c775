//! Tests of the lab on real processes: scenarios, the shell in a terminal, recorded scripts, and
//! refused commands.

use std::fs;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Output, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::cli::dev::dev_arguments;
use crate::support::dirs::{memory_dir, memory_root};
use crate::{TERCET, has, not_run, on_three};

/// How long the shell may take to print a text.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// What the shell prints when it stops editing a line.
pub(crate) const PASTE_MARKS_OFF: &str = "\u{1b}[?2004l";

/// The five scenarios of the lab class, and more. (`election` is not in the list: it has a pause of
/// 30 s, and runs separately with shorter pauses.)
const SCENARIOS: [&str; 19] = [
    "first-steps",
    "leader-change",
    "leader-crash-divergent-logs",
    "log-deleted-trust",
    "rejoin-rounds",
    "split-vote",
    "rivals",
    "quorum-and-no-quorum",
    "best-log-wins",
    "figure-7",
    "figure-8",
    "zombie-leader",
    "lost-reply",
    "log-deleted",
    "log-deleted-while-running",
    "torn-tail",
    "wiped-behind-the-head",
    "trim-cut-by-a-new-leader",
    "slot-used-again",
];

fn lab(arguments: &[&str]) -> Output {
    let mut command = Command::new(TERCET);
    command.arg("lab").args(arguments).env("TMPDIR", memory_root());
    command.output().expect("the program starts")
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
#[ignore = "run by cargo xtask test"]
fn scenarios_on_real_processes() {
    let mut arguments = vec!["run"];
    arguments.extend(SCENARIOS);
    let simulated = lab(&arguments);
    let said = text(&simulated.stdout);
    assert!(simulated.status.success(), "{said}");
    assert!(said.contains("19 runs in the simulator all passed"), "{said}");
    arguments.push("--real");
    let real = lab(&arguments);
    let said = text(&real.stdout);
    assert!(real.status.success(), "{said}\n{}", text(&real.stderr));
    for name in SCENARIOS {
        let mark = format!("ok    {name} (");
        assert!(said.contains(&mark), "{name}: {said}");
    }
    let election = lab(&["run", "election", "--real", "--scale", "0.1"]);
    assert!(election.status.success(), "{}", text(&election.stdout));
}

#[test]
fn a_terminal_shows_the_chapters_of_the_list_and_the_progress_of_a_grade() -> anyhow::Result<()> {
    if !has("script") {
        not_run(
            "a_terminal_shows_the_chapters_of_the_list_and_the_progress_of_a_grade",
            "script is not installed",
        );
        return Ok(());
    }
    let mut list = Terminal::open(&["lab list".to_owned()])?;
    list.await_text("2. The lab sheet: Items A to F")?;
    list.end()?;
    let mut grade = Terminal::open(&["lab grade --timeout 0 -- sleep 600".to_owned()])?;
    grade.await_text("election")?;
    grade.await_text("0%")?;
    grade.press("\x03")?;
    ensure!(grade.child.wait()?.code() == Some(130));
    Ok(())
}

#[test]
fn the_list_has_the_chapters_of_the_course() {
    let said = text(&lab(&["list"]).stdout);
    assert_eq!(said.lines().count(), tercet_lab::library::SCENARIOS.len());
    assert!(said.contains("\nbest-log-wins                    F. Which log wins"), "{said}");
    let json = text(&lab(&["list", "--json"]).stdout);
    let parse = |line| serde_json::from_str(line).expect("each line is JSON");
    let listed: Vec<serde_json::Value> = json.lines().map(parse).collect();
    assert_eq!(listed.len(), tercet_lab::library::SCENARIOS.len());
    assert!(listed[1]["name"] == "election" && listed[1]["chapter"] == 2, "{}", listed[1]);
}

/// Checks that an invalid script is refused before anything starts, with the position of the error.
#[test]
fn what_is_no_script_is_refused() {
    let dir = memory_dir().expect("a directory");
    let file = dir.path().join("bad.lab");
    fs::write(&file, "title \"x\"\ncluster n1 n2 n3\ncrsh n1\n").expect("it can be written");
    let name = file.display().to_string();
    for command in [&["run", &name][..], &["run", &name, "--real"], &["check", &name]] {
        let refused = lab(command);
        let said = text(&refused.stderr);
        assert_eq!(refused.status.code(), Some(2), "{said}");
        assert!(said.contains(":3:1"), "{said}");
        assert!(said.contains("did you mean \"crash\"") || said.contains("Did you mean"), "{said}");
    }
    let unknown = lab(&["run", "no-such-scenario"]);
    assert_eq!(unknown.status.code(), Some(2));
    assert!(text(&unknown.stderr).contains("tercet lab list"), "{}", text(&unknown.stderr));
}

/// Checks that a failed run reports the line and leaves a trace, which opens at the failure.
#[test]
fn a_failure_leaves_a_trace() {
    let dir = memory_dir().expect("a directory");
    let file = dir.path().join("wrong.lab");
    fs::write(
        &file,
        "title \"x\" cite \"y\"\ncluster n1 n2 n3 profile=paper timers=manual\nelect n1 win\n\
         submit a -> ok\nexpect n1 commit=7\n",
    )
    .expect("it can be written");
    let report = dir.path().join("report.xml").display().to_string();
    let failed = Command::new(TERCET)
        .args(["lab", "run"])
        .arg(&file)
        .args(["--junit", &report])
        .env("TMPDIR", dir.path())
        .output()
        .expect("the program starts");
    let said = text(&failed.stdout);
    assert_eq!(failed.status.code(), Some(1), "{said}");
    assert!(said.contains(":5 (seed 1)") && said.contains("found:    n1 commit=1"), "{said}");
    let junit = fs::read_to_string(&report).expect("it was written");
    assert!(junit.contains("failures=\"1\"") && junit.contains("n1 commit=1"), "{junit}");
    let trace = dir.path().join("tercet-wrong-seed1.trace").display().to_string();
    let shown = lab(&["show", &trace]);
    let said = text(&shown.stdout);
    assert!(said.contains("FAILED at line 5") && said.contains("n1 leader in term 1"), "{said}");
}

/// Interrupts a run on real processes by Ctrl-C, also while it starts its nodes. No process may be
/// left, and the message must name the directory of the data.
#[test]
#[ignore = "run by cargo xtask test"]
fn an_interrupted_run_leaves_no_process() {
    for started in [1, 2, 3].repeat(5) {
        interrupt_a_run(started);
    }
}

/// Interrupts a run as soon as so many of its nodes exist.
fn interrupt_a_run(started: usize) {
    let dir = memory_dir().expect("a directory");
    let mut child = Command::new(TERCET)
        .args(["lab", "run", "election", "--real", "--keep"])
        .arg(dir.path())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program starts");
    let begun = Instant::now();
    while processes_of(dir.path()) < started {
        assert!(begun.elapsed() < PATIENCE, "{started} nodes start");
    }
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw).expect("a pid");
    kill_process(pid, Signal::INT).expect("it runs");
    let mut said = String::new();
    child.stderr.take().expect("piped").read_to_string(&mut said).expect("it writes");
    let status = child.wait().expect("it ends");
    assert_eq!(status.code(), Some(130), "{said}");
    assert!(said.contains(&dir.path().display().to_string()), "{said}");
    assert_eq!(processes_of(dir.path()), 0, "no node outlives the run");
}

/// Returns how many nodes have their data in this directory or below it.
pub(crate) fn processes_of(dir: &Path) -> usize {
    let dir = format!("--data={}", dir.display());
    let command = |entry: std::io::Result<fs::DirEntry>| {
        fs::read(entry.ok()?.path().join("cmdline")).ok().map(|bytes| text(&bytes))
    };
    let entries = fs::read_dir("/proc").expect("there is /proc");
    entries.filter_map(command).filter(|line| line.contains(&dir)).count()
}

// --- the shell ---

fn dev_lab(dir: &Path) -> Vec<String> {
    let mut arguments = dev_arguments(dir);
    arguments.push("--lab".to_owned());
    arguments
}

/// Records the typed lines. The recorded script must pass.
#[test]
#[ignore = "run by cargo xtask test"]
fn what_was_typed_becomes_a_script() {
    let dir = memory_dir().expect("a directory");
    let script = dir.path().join("my.lab");
    let picture = dir.path().join("my.svg");
    let lines = format!(
        "record start\nsubmit a b\n1\nlogs\n3\nx\nh\n4\n\nwhy\nsave {}\ncrsh n1\nundo\nexport svg {}\n\
         profile paper\nn\nprofile paper\ny\nsubmit p -> ok\nsettle\nexpect logs all equal\nlogs\nquit\n",
        script.display(),
        picture.display()
    );
    let mut child = Command::new(TERCET)
        .args(dev_lab(&dir.path().join("data")))
        .env("NO_COLOR", "1")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program starts");
    child.stdin.take().expect("piped").write_all(lines.as_bytes()).expect("it reads");
    let output = child.wait_with_output().expect("it ends");
    let (said, errors) = (text(&output.stdout), text(&output.stderr));
    assert_eq!(output.status.code(), Some(1), "two lines were wrong: {said}\n{errors}");
    assert!(errors.contains("Did you mean \"crash\"?"), "{errors}");
    assert!(errors.contains("what real nodes did cannot be undone"), "{errors}");
    assert_eq!(errors.matches("error:").count(), 2, "{errors}");
    assert!(said.contains("the nodes stay as they are"), "{said}");
    assert!(said.contains("the nodes run as paper now, with the data that they had"), "{said}");
    let picture = fs::read_to_string(&picture).expect("it was written");
    assert!(picture.contains("isolate $L") && picture.contains("leader in term"), "{picture}");
    for expected in
        ["leads now", "x is only on ", "holds everything again", "it passes in the simulator"]
    {
        assert!(said.contains(expected), "{expected}: {said}\n{errors}");
    }
    let again = lab(&["run", &script.display().to_string()]);
    assert!(again.status.success(), "{}", text(&again.stdout));
}

/// A pseudo-terminal with the shell in it.
pub(crate) struct Terminal {
    child: Child,
    keys: ChildStdin,
    screen: Receiver<String>,
    seen: String,
}

impl Terminal {
    pub(crate) fn open(arguments: &[String]) -> anyhow::Result<Self> {
        Self::open_in(Path::new("."), arguments)
    }

    /// Runs the program in this directory.
    pub(crate) fn open_in(dir: &Path, arguments: &[String]) -> anyhow::Result<Self> {
        // `exec` leaves no shell in between. A shell may end with the code of a Ctrl-C that the
        // program has handled.
        let command = format!("exec {TERCET} {}", arguments.join(" "));
        let mut child = Command::new("script")
            .args(["-qfec", &command, "/dev/null"])
            .current_dir(dir)
            .env("TERM", "xterm")
            .env("NO_COLOR", "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        let keys = child.stdin.take().context("piped")?;
        let mut stdout = child.stdout.take().context("piped")?;
        let (sender, screen) = channel();
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(read) = stdout.read(&mut buffer) {
                if read == 0 || sender.send(text(&buffer[..read])).is_err() {
                    return;
                }
            }
        });
        Ok(Self { child, keys, screen, seen: String::new() })
    }

    pub(crate) fn press(&mut self, keys: &str) -> anyhow::Result<()> {
        self.keys.write_all(keys.as_bytes())?;
        Ok(self.keys.flush()?)
    }

    /// Types a line, and waits until the shell runs it. From then on, Ctrl-C is a signal.
    pub(crate) fn run(&mut self, line: &str) -> anyhow::Result<()> {
        self.press(&format!("{line}\r"))?;
        self.await_text(line)?;
        self.await_text(PASTE_MARKS_OFF)
    }

    /// Waits until the program ends, which must be without an error.
    pub(crate) fn end(&mut self) -> anyhow::Result<()> {
        let status = self.child.wait()?;
        self.seen.extend(self.screen.iter());
        ensure!(status.success(), "{status}: {:?}", self.seen);
        Ok(())
    }

    /// Waits until a text appears on the screen. The search begins after the last text that was
    /// found.
    pub(crate) fn await_text(&mut self, expected: &str) -> anyhow::Result<()> {
        self.await_found(expected, |seen| seen.find(expected).map(|at| at + expected.len()))?;
        Ok(())
    }

    /// Waits until `end_of` finds the end of a text on the screen. Returns what is there up to that
    /// end. `expected` describes the text.
    pub(crate) fn await_found(
        &mut self,
        expected: &str,
        end_of: impl Fn(&str) -> Option<usize>,
    ) -> anyhow::Result<String> {
        let end = Instant::now() + PATIENCE;
        loop {
            if let Some(at) = end_of(&self.seen) {
                return Ok(self.seen.drain(..at).collect());
            }
            match self.screen.recv_timeout(Duration::from_millis(100)) {
                Ok(more) => self.seen.push_str(&more),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    anyhow::bail!("it ended before it said {expected:?}: {}", self.seen)
                }
            }
            ensure!(Instant::now() < end, "it never said {expected:?}: {}", self.seen);
        }
    }
}

/// Uses the shell in a terminal: completion, the menu, a crash and a restart, and Ctrl-D.
#[test]
#[ignore = "run by cargo xtask test"]
fn the_shell_in_a_terminal() {
    if !has("script") {
        return not_run("the_shell_in_a_terminal", "script (bsdutils) is not installed");
    }
    let dir = memory_dir().expect("a directory");
    let play = || -> anyhow::Result<()> {
        let mut terminal = Terminal::open(&dev_lab(&dir.path().join("data")))?;
        terminal.await_text(" leads (term ")?;
        terminal.await_text("lab> ")?;
        // Tab completes the word.
        terminal.press("subm\t a b\r")?;
        terminal.await_text("b: ok")?;
        terminal.await_text("lab> ")?;
        terminal.press("menu\r")?;
        terminal.await_text("delete a node's log file")?;
        terminal.await_text("lab> ")?;
        terminal.press("2\r")?;
        terminal.await_text("values")?;
        terminal.press("c d\r")?;
        terminal.await_text("d: ok")?;
        terminal.await_text("lab> ")?;
        terminal.press("crash n1\r")?;
        terminal.await_text("lab> ")?;
        // Completion offers only the node that is down.
        terminal.press("restart \t\r")?;
        terminal.await_text("restart n1")?;
        terminal.await_text("lab> ")?;
        terminal.press("settle\r")?;
        terminal.await_text("lab> ")?;
        terminal.press("expect logs all equal\r")?;
        terminal.await_text("lab> ")?;
        terminal.press("\u{4}")?;
        terminal.await_text("stopping the nodes")?;
        terminal.end()?;
        Ok(())
    };
    if let Err(error) = play() {
        panic!("{error:#}");
    }
    for id in 1..=3 {
        let values = fs::read_to_string(dir.path().join(format!("data/n{id}/values.log")));
        assert_eq!(values.expect("it is there"), "write a\nwrite b\nwrite c\nwrite d\n", "n{id}");
    }
}

/// Events appear while a line is being typed, and do not damage it.
#[test]
#[ignore = "run by cargo xtask test"]
fn events_appear_above_the_prompt() {
    if !has("script") {
        return not_run("events_appear_above_the_prompt", "script (bsdutils) is not installed");
    }
    let dir = memory_dir().expect("a directory");
    let play = || -> anyhow::Result<()> {
        let mut terminal = Terminal::open(&dev_lab(dir.path()))?;
        terminal.await_text("lab> ")?;
        terminal.press("submit one")?;
        terminal.await_text("one")?;
        let pid = fs::read_to_string(dir.path().join("n2/lock"))?.trim().parse()?;
        kill_process(Pid::from_raw(pid).context("a pid")?, Signal::KILL)?;
        terminal.await_text("n2 ended by itself")?;
        // The line is there again, and goes on.
        terminal.await_text("lab> submit one")?;
        terminal.press("two\r")?;
        terminal.await_text("onetwo: ok")?;
        terminal.press("quit\r")?;
        terminal.end()?;
        Ok(())
    };
    play().unwrap_or_else(|error| panic!("{error:#}"));
}

/// On nodes without the lab, the shell has the words of a client, and names what the others need.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_shell_on_nodes_without_the_lab() {
    on_three("a_shell_on_nodes_without_the_lab", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        let mut child = Command::new(TERCET)
            .args(["sh", "--node", &cluster.addresses().join(",")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        child.stdin.take().context("piped")?.write_all(b"submit a\ncut n1 | n2\n")?;
        let output = child.wait_with_output()?;
        let (said, errors) = (text(&output.stdout), text(&output.stderr));
        ensure!(output.status.code() == Some(1), "one line was wrong: {said}{errors}");
        ensure!(said.contains("ok: 1 (on disk on "), "{said}{errors}");
        ensure!(errors.contains("tercet dev --lab"), "{errors}");
        Ok(())
    });
}
