//! One process of a student's program: a line goes in, and a line comes out, or else the reason why
//! none did.
//!
//! One thread serves all three pipes. So the lines of standard error belong to the input that caused
//! them, in every run.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, ErrorKind, Write as _};
use std::mem::ManuallyDrop;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use tercet_text::{show_duration, show_size};

use crate::answer::is_answer;
use crate::finding::{Breach, breach, quoted};
use crate::rule::Rule;
use crate::stderr::Stderr;

/// The longest answer, in bytes.
const LINE_BYTES_MAX: usize = 1 << 20;
/// How long a program gets to end after its input or its output has ended.
const ENDING: Duration = Duration::from_secs(1);
const SIGKILL: i32 = Signal::KILL.as_raw();
const EXIT_BY_SIGKILL: i32 = 128 + SIGKILL;

/// The process groups of all programs. A signal handler has no other access to them.
static RUNNING: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

fn running() -> MutexGuard<'static, BTreeSet<u32>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

fn kill_group(id: u32) {
    if let Some(group) = i32::try_from(id).ok().and_then(Pid::from_raw) {
        // The group may be gone already.
        let _ = kill_process_group(group, Signal::KILL);
    }
}

/// Kills all programs that this process has started. Signal handlers call this, and then end the
/// process: a thread that starts or ends another program blocks for ever.
pub fn end_all() {
    ManuallyDrop::new(running()).iter().copied().for_each(kill_group);
}

/// A running program. It is killed when it is dropped, with all processes that it has started.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    /// Each pipe is `None` once it is closed.
    stdin: Option<ChildStdin>,
    stdout: Option<ChildStdout>,
    stderr: Option<ChildStderr>,
    unsent: Vec<u8>,
    output: Vec<u8>,
    errors: Stderr,
    has_answered: bool,
    /// Whether it has failed in a way that the machine can cause: a timeout, or SIGKILL.
    needs_retry: bool,
    /// The inputs from each of the last two `start` commands on. A bug that needs a second `start`
    /// can only be repeated with both.
    inputs: [Vec<String>; 2],
}

impl Process {
    /// Starts a program. `command` has at least one word.
    pub(crate) fn spawn(command: &[OsString], dir: Option<&Path>) -> Result<Self, Breach> {
        let dir = dir.unwrap_or_else(|| Path::new("."));
        Self::try_spawn(command, dir).map_err(|error| {
            let name = command[0].to_string_lossy();
            let advice = if dir.join(&command[0]).is_file() {
                "put its interpreter in front, as in `-- python3 node.py`, or check its first line"
            } else if name.contains(' ') {
                "write the command without quotes around it"
            } else {
                "check the name; a file of this directory needs `./` in front"
            };
            breach(
                Rule::Starts,
                format!("cannot be started as {}: {error}; {advice}", quoted(&name)),
            )
        })
    }

    pub(crate) fn try_spawn(command: &[OsString], dir: &Path) -> io::Result<Self> {
        let mut running = running();
        let mut child = Command::new(&command[0])
            .args(&command[1..])
            .current_dir(dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // Commands such as `go run` and `npm start` have children, which must end with them.
            .process_group(0)
            .spawn()?;
        running.insert(child.id());
        drop(running);
        let (stdin, stdout, stderr) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (unsent, output, errors, inputs, has_answered, needs_retry) = Default::default();
        let process = Self {
            child,
            stdin,
            stdout,
            stderr,
            unsent,
            output,
            errors,
            has_answered,
            needs_retry,
            inputs,
        };
        rustix::io::ioctl_fionbio(process.stdin.as_ref().expect("it is piped"), true)?;
        Ok(process)
    }

    /// Writes a line, and returns the next line of the output. After an error, the process is of no
    /// further use.
    pub(crate) fn ask(
        &mut self,
        line: &str,
        is_start: bool,
        timeout: Option<Duration>,
    ) -> Result<Vec<u8>, Breach> {
        if is_start {
            self.inputs = [std::mem::take(&mut self.inputs[1]), Vec::new()];
        }
        self.inputs[1].push(line.to_owned());
        self.unsent.extend(line.as_bytes());
        self.unsent.push(b'\n');
        self.write();
        self.serve_pipes(timeout, |it| it.stdout.is_none() || it.output.contains(&b'\n'));
        match self.output.iter().position(|byte| *byte == b'\n') {
            Some(end) if end <= LINE_BYTES_MAX => {
                self.has_answered = true;
                let mut line: Vec<u8> = self.output.drain(..=end).collect();
                line.pop();
                Ok(line)
            }
            _ if self.output.len() > LINE_BYTES_MAX => {
                let fact =
                    format!("wrote a line of more than {}", show_size(LINE_BYTES_MAX as u64));
                Err(breach(Rule::Malformed, fact))
            }
            _ if self.stdout.is_none() => Err(self.explain_end()),
            _ => Err(self.explain_silence(timeout.unwrap_or_default())),
        }
    }

    pub(crate) const fn has_answered(&self) -> bool {
        self.has_answered
    }

    pub(crate) const fn needs_retry(&self) -> bool {
        self.needs_retry
    }

    /// Returns the inputs that bring a new process to the same point, and whether each is a `start`.
    pub(crate) fn inputs(&self) -> impl Iterator<Item = (&str, bool)> {
        let lines = self.inputs.iter().flat_map(|lines| lines.iter().enumerate());
        lines.map(|(place, line)| (line.as_str(), place == 0))
    }

    /// Waits for the end of a command that reads no input. Returns its exit code, if it has one.
    pub(crate) fn finish(&mut self, timeout: Option<Duration>) -> Option<i32> {
        let begun = Instant::now();
        self.stdin = None;
        // The pipes do not tell: a build tool may leave a daemon that keeps them open.
        let (id, options) =
            (Pid::from_child(&self.child), WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT);
        while matches!(waitid(WaitId::Pid(id), WaitIdOptions::EXITED | options), Ok(None))
            && timeout.is_none_or(|timeout| begun.elapsed() < timeout)
        {
            self.serve_pipes(Some(Duration::from_millis(20)), |_| false);
        }
        let status = self.kill();
        self.end_input();
        status?.code()
    }

    /// Returns the lines of standard error since the last call.
    pub(crate) fn take_stderr(&mut self) -> Vec<String> {
        self.errors.take()
    }

    /// Ends the input, and returns whether the program has written more answers than were read.
    pub(crate) fn has_surplus_answers(mut self) -> bool {
        self.end_input();
        self.output.split(|byte| *byte == b'\n').any(is_answer)
    }

    fn end_input(&mut self) {
        self.stdin = None;
        self.serve_pipes(Some(ENDING), |it| it.stdout.is_none() && it.stderr.is_none());
    }

    fn explain_end(&mut self) -> Breach {
        self.end_input();
        let status = self.kill().map(|status| (status.code(), status.signal()));
        if status == Some((None, Some(Signal::INT.as_raw()))) {
            // Ctrl-C also hits a program that has not left our process group yet. Our own handler is about to run.
            std::thread::sleep(ENDING);
        }
        // The kernel kills a process if memory runs out. A shell reports that as an exit code.
        self.needs_retry = self.stderr.is_none()
            && matches!(status, Some((None, Some(SIGKILL)) | (Some(EXIT_BY_SIGKILL), None)));
        let how = match status {
            Some((Some(code), _)) => format!("ended with exit code {code}"),
            Some((None, Some(signal))) if self.stderr.is_none() => {
                format!("died of signal {signal}")
            }
            Some(_) | None => "closed its standard output".to_owned(),
        };
        let why =
            self.errors.exception().map_or_else(String::new, |line| format!(": {}", quoted(line)));
        if self.has_answered {
            breach(Rule::Exception, format!("{how} in place of an answer{why}"))
        } else {
            breach(Rule::Starts, format!("{how} before its first answer{why}"))
        }
    }

    /// Tells three cases apart by what the program does at the end of its input: it writes what it
    /// has buffered, it ends in silence, or it does not notice.
    fn explain_silence(&mut self, timeout: Duration) -> Breach {
        let (waited, had_written) = (show_duration(timeout), !self.output.is_empty());
        self.end_input();
        self.needs_retry = true;
        let (rule, fact) = if had_written {
            (Rule::MissingFlush, format!("began a line, and did not end it within {waited}"))
        } else if !self.output.is_empty() {
            (
                Rule::MissingFlush,
                format!("kept its answer back for {waited}, until its input ended"),
            )
        } else if self.stdout.is_none() {
            (
                Rule::OneAnswer,
                format!("read this input, wrote no answer in {waited}, and waited for the next"),
            )
        } else if self.has_answered {
            (Rule::EndlessLoop, format!("is in an endless loop: no answer in {waited}"))
        } else {
            (Rule::Starts, format!("gave no answer in {waited} after its start"))
        };
        self.kill();
        breach(
            rule,
            format!(
                "{fact} (in two processes; if it is only slow, or in a debugger, set --timeout)"
            ),
        )
    }

    /// Writes and reads until `is_done`, the timeout, or too much output.
    fn serve_pipes(&mut self, timeout: Option<Duration>, is_done: fn(&Self) -> bool) {
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        while !is_done(self) && self.output.len() <= LINE_BYTES_MAX {
            let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            let [can_write, has_output, has_errors] = self.wait(left);
            if can_write {
                self.write();
            }
            // A read takes all that a pipe holds, so nothing that came before the answer is missed.
            if has_errors && !read(self.stderr.as_mut(), |bytes| self.errors.add(bytes)) {
                self.stderr = None;
            }
            if has_output && !read(self.stdout.as_mut(), |bytes| self.output.extend(bytes)) {
                self.stdout = None;
            }
            if left.is_some_and(|left| left.is_zero()) {
                return;
            }
        }
    }

    /// Waits for the pipes. Returns which of standard input, output and error are ready.
    fn wait(&self, timeout: Option<Duration>) -> [bool; 3] {
        let stdin = self.stdin.as_ref().filter(|_| !self.unsent.is_empty());
        let pipes = [
            stdin.map(|pipe| PollFd::new(pipe, PollFlags::OUT)),
            self.stdout.as_ref().map(|pipe| PollFd::new(pipe, PollFlags::IN)),
            self.stderr.as_ref().map(|pipe| PollFd::new(pipe, PollFlags::IN)),
        ];
        let is_open = pipes.each_ref().map(Option::is_some);
        let mut open: Vec<PollFd<'_>> = pipes.into_iter().flatten().collect();
        // Some systems refuse long timeouts. The caller asks again.
        let timeout = timeout.unwrap_or(Duration::MAX).min(Duration::from_mins(1));
        let timeout = Timespec::try_from(timeout).expect("a minute fits");
        if poll(&mut open, Some(&timeout)).is_err() {
            return [false; 3];
        }
        let mut ready = open.iter().map(|pipe| !pipe.revents().is_empty());
        is_open.map(|is_open| is_open && ready.next() == Some(true))
    }

    fn write(&mut self) {
        let Some(stdin) = &mut self.stdin else { return };
        match stdin.write(&self.unsent) {
            Ok(count) => drop(self.unsent.drain(..count)),
            Err(error)
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            // The program has ended. Its output says how.
            Err(_) => self.stdin = None,
        }
    }

    /// Kills the process group, once. Returns how the program ended.
    fn kill(&mut self) -> Option<ExitStatus> {
        // The group is killed before the child is reaped: until then its number is not given away.
        if running().remove(&self.child.id()) {
            kill_group(self.child.id());
            let _ = self.child.kill();
        }
        self.child.wait().ok()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Reads once from a pipe that is ready. Returns whether it is still open.
fn read(pipe: Option<&mut impl io::Read>, take: impl FnOnce(&[u8])) -> bool {
    let mut buffer = [0; 64 << 10];
    match pipe.map(|pipe| pipe.read(&mut buffer)) {
        Some(Ok(count)) => {
            take(&buffer[..count]);
            count > 0
        }
        Some(Err(error)) => error.kind() == ErrorKind::Interrupted,
        None => false,
    }
}
