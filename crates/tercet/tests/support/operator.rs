//! The commands of an operator, and the streams that they watch, for the tests of bad days.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tercet_testkit::{Cluster, Options};

use super::dirs;
use crate::security::secrets::said_by;
use crate::{PATIENCE, Run, TERCET, on_cluster};

/// Runs a test on so many nodes, of which the last `spares` are no members at first.
pub(crate) fn on_nodes(
    name: &str,
    (nodes, spares): (usize, usize),
    arguments: &[&str],
    body: impl FnOnce(&mut Cluster, &mut Run) -> anyhow::Result<()>,
) {
    let arguments = arguments.iter().map(ToString::to_string).collect();
    let options = Options { nodes, spares, arguments, repeat: String::new() };
    on_cluster(name, 1, &dirs::memory_root(), options, body);
}

/// Returns the option that names these nodes to a command.
pub(crate) fn at(cluster: &Cluster, ids: &[usize]) -> String {
    format!("--node={}", ids.iter().map(|id| cluster.address(*id)).collect::<Vec<_>>().join(","))
}

/// Runs a command of the program, checks its exit code and a text in its output, and returns that.
pub(crate) fn says(line: &str, code: i32, text: &str) -> anyhow::Result<String> {
    let (found, said) = said_by(TERCET.as_str(), &Vec::from_iter(line.split(' ')))?;
    ensure!(found == Some(code) && said.contains(text), "{line}: {found:?}, no {text:?} in {said}");
    Ok(said)
}

/// Repeats a check until it succeeds.
pub(crate) fn soon<T>(mut check: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match check() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(50)),
            result => return result,
        }
    }
}

/// Checks the status of the answer to a `GET`, and a text in its headers or its body.
pub(crate) fn gets(address: &str, path: &str, status: u16, text: &str) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let is_so = answer.split(' ').nth(1) == Some(&status.to_string()) && answer.contains(text);
    ensure!(is_so, "{path}: no {status} with {text:?}, but {answer}");
    Ok(())
}

/// Starts a node with an empty directory, adds it, and waits until it has been admitted.
pub(crate) fn add(cluster: &mut Cluster, id: usize, options: &str) -> anyhow::Result<String> {
    cluster.start(id)?;
    let (peer, first) = (cluster.peer_address(id), at(cluster, &[1]));
    let said = says(&format!("member add {id} --peer={peer} {first}{options}"), 0, "is a member")?;
    cluster.await_statuses("the new node follows", |statuses| {
        let own = statuses[id - 1].as_ref().filter(|status| status.role == "follower");
        own.is_some_and(|status| status.members.iter().all(|member| member.state != "joining"))
    })?;
    Ok(said)
}

/// A program that runs in the background, and whose output is read line by line.
pub(crate) struct Running {
    child: Child,
    lines: Receiver<String>,
    /// The lines that were read so far.
    pub(crate) said: String,
}

impl Running {
    /// Starts a line of the shell. Its standard error is read, too.
    pub(crate) fn start(line: &str) -> anyhow::Result<Self> {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("exec {line} 2>&1")]);
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(child.stdout.take().context("it is a pipe")?);
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Self { child, lines, said: String::new() })
    }

    /// Follows the records at a URL as server-sent events. The headers are among the lines.
    pub(crate) fn events(url: &str, options: &str) -> anyhow::Result<Self> {
        Self::start(&format!("curl -sSNi -H 'Accept: text/event-stream' {options} '{url}'"))
    }

    /// Waits for a line with this text.
    pub(crate) fn expect(&mut self, text: &str) -> anyhow::Result<()> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let line = self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            let line = line.with_context(|| format!("no {text:?} after {}", self.said))?;
            self.said.push_str(&format!("{line}\n"));
            if line.contains(text) {
                return Ok(());
            }
        }
    }

    /// Waits for the end of the program, and returns its exit code.
    pub(crate) fn end(&mut self) -> anyhow::Result<Option<i32>> {
        Ok(soon(|| self.child.try_wait()?.context("the program does not end"))?.code())
    }
}

impl Drop for Running {
    /// SIGTERM lets a program end its own children, or release those that it traces.
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            let pid = rustix::process::Pid::from_child(&self.child);
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
            let _ = self.child.wait();
        }
    }
}
