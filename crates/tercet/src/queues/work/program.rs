//! One run of the program for a job. It lasts no longer than the job's lease, its worker, or `--timeout`.
//! A record reaches it only on standard input and in the environment, so nothing in a record can become a command.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};
use tercet_client::Job;
use tercet_text::show_size;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::signals::Signals;
use crate::queues::args::WorkArgs;
use crate::queues::guard::Guard;

/// The exit code that rejects a job: `EX_DATAERR` of sysexits.h.
const REJECTS: i32 = 65;
/// The longest key in the environment.
const KEY_BYTES_MAX: usize = 4096;
/// No node takes a larger record.
const RESULT_BYTES_MAX: u64 = 16 << 20;
/// How far apart the processes of a service may get their SIGTERM.
const SIGNAL_SPREAD: Duration = Duration::from_secs(1);
/// The shortest time between two messages to the guard.
const GUARD_PAUSE_MIN: Duration = Duration::from_millis(5);

/// How a run has ended.
pub(super) enum End {
    /// The program has succeeded. With `--results`, this is its output.
    Done(Vec<u8>),
    Rejected,
    /// The attempt has failed, for this reason.
    Failed(String),
    /// The program has failed after a SIGTERM that its worker got, too. That says nothing of the job.
    Terminated,
    /// Another worker may have the job.
    Lost,
}

/// Runs the program, and tells it that the job has had so many deliveries. An error would meet the next job, too.
/// `spare` keeps the guard from one run to the next.
pub(super) async fn run(
    args: &WorkArgs,
    job: &Job,
    deliveries: u32,
    signals: &Signals,
    spare: &mut Option<Guard>,
) -> anyhow::Result<End> {
    let Some(until) = held_until(job) else { return Ok(End::Lost) };
    let guard = Guard::for_run(spare.take()).context("cannot start the guard of the program")?;
    let guard = spare.insert(guard);
    let mut running = Running::start(command_for(args, job, deliveries)?, guard, until)?;
    let output = running.child().stdout.take();
    let end = async { tokio::try_join!(read_result(output), await_exit(running.id)) };
    let ended = tokio::select! {
        biased;
        ended = end => ended,
        () = keep_guard_informed(running.guard, job) => return Ok(End::Lost),
        () = sleep(args.timeout.unwrap_or(Duration::MAX)) => {
            return Ok(End::Failed("it was killed at its timeout".to_owned()));
        }
    };
    let output = match ended {
        Ok((output, ())) => output,
        Err(Unfinished::Failed(why)) => return Ok(End::Failed(why)),
        Err(Unfinished::Io(error)) => return Err(error.into()),
    };
    let status = running.child().wait()?;
    Ok(if status.success() {
        running.has_succeeded = true;
        End::Done(output)
    } else if status.code() == Some(REJECTS) {
        End::Rejected
    } else if held_until(job).is_none() {
        // The guard has killed it while this process was paused.
        End::Lost
    } else if is_terminated_with_worker(status, running.guard, signals).await {
        End::Terminated
    } else {
        End::Failed(status.to_string())
    })
}

/// Returns until when the job is surely held, unless that time is past.
fn held_until(job: &Job) -> Option<Instant> {
    job.held_until().filter(|until| *until > Instant::now())
}

/// Passes each renewal on to the guard. It completes when the lease may be lost.
async fn keep_guard_informed(guard: &Guard, job: &Job) {
    while let Some(until) = held_until(job) {
        guard.allow_until(until);
        let left = until.saturating_duration_since(Instant::now());
        tokio::select! {
            () = sleep(GUARD_PAUSE_MIN.max(left / 4)) => {}
            () = job.lost() => return,
        }
    }
}

/// systemd stops a service by a SIGTERM to each of its processes.
async fn is_terminated_with_worker(status: ExitStatus, guard: &Guard, signals: &Signals) -> bool {
    let number = Signal::TERM.as_raw();
    // A shell reports the signal that has ended its command in this way.
    let has_died_of_it = status.signal() == Some(number) || status.code() == Some(128 + number);
    if !has_died_of_it && !signals.has_first() {
        return false;
    }
    let both = async {
        signals.first().await;
        if !has_died_of_it {
            let _ = guard.terminated().await;
        }
    };
    timeout(SIGNAL_SPREAD, both).await.is_ok()
}

fn command_for(args: &WorkArgs, job: &Job, deliveries: u32) -> anyhow::Result<Command> {
    let record = job.record();
    let input = file_with(record.value()).context("cannot keep a job in a temporary file")?;
    let key = record.key.as_deref().filter(|key| key.len() <= KEY_BYTES_MAX && !key.contains(&0));
    let mut command = Command::new(&args.program[0]);
    command
        .args(&args.program[1..])
        .env("TERCET_JOB_STREAM", job.stream())
        .env("TERCET_JOB_SEQ", record.seq.to_string())
        .env("TERCET_JOB_DELIVERIES", deliveries.to_string())
        .env_remove("TERCET_JOB_KEY")
        .envs(key.and_then(|key| Some(("TERCET_JOB_KEY", str::from_utf8(key).ok()?))))
        .stdin(input)
        .stdout(if args.results.is_some() { Stdio::piped() } else { Stdio::inherit() });
    Ok(command)
}

/// Returns a file without a name. A pipe whose writer dies would give a part of the value, and then a normal end.
fn file_with(value: &[u8]) -> io::Result<File> {
    // It is in memory where that is possible, because a service may have no directory to write to.
    #[cfg(target_os = "linux")]
    let mut file = File::from(rustix::fs::memfd_create("job", rustix::fs::MemfdFlags::CLOEXEC)?);
    #[cfg(not(target_os = "linux"))]
    let mut file = tempfile::tempfile()?;
    file.write_all(value)?;
    file.rewind()?;
    Ok(file)
}

/// A program that was started. Dropping it kills the program with all that it has started, because the next attempt
/// must not meet them. The children of a successful program go on, since they may still write its output.
struct Running<'a> {
    guard: &'a Guard,
    id: Pid,
    /// It is taken when this is dropped.
    child: Option<Child>,
    has_succeeded: bool,
}

impl<'a> Running<'a> {
    fn start(
        mut command: Command,
        guard: &'a mut Guard,
        held_until: Instant,
    ) -> anyhow::Result<Self> {
        guard.allow_until(held_until);
        let child = guard.spawn(&mut command).map_err(|error| {
            let program = command.get_program().display();
            anyhow!(
                "cannot run {program}: {error}. A script needs a first line such as #!/bin/sh, without a carriage return"
            )
        })?;
        guard.allow_until(held_until);
        Ok(Self { guard, id: Pid::from_child(&child), child: Some(child), has_succeeded: false })
    }

    const fn child(&mut self) -> &mut Child {
        self.child.as_mut().expect("it is not dropped yet")
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if self.has_succeeded {
            self.guard.stand_down();
        } else {
            self.guard.kill_all();
        }
        // A program of another user cannot be killed, so the worker does not wait for it.
        if let Some(mut child) = self.child.take()
            && let Ok(None) = child.try_wait()
        {
            std::thread::spawn(move || child.wait());
        }
    }
}

/// Why the worker waits no longer for a program.
enum Unfinished {
    /// The attempt has failed, for this reason.
    Failed(String),
    Io(io::Error),
}

impl From<io::Error> for Unfinished {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Waits until a program has ended, and leaves its status to be taken.
async fn await_exit(id: Pid) -> Result<(), Unfinished> {
    let mut changes = signal(SignalKind::child())?;
    let options = WaitIdOptions::EXITED
        | WaitIdOptions::STOPPED
        | WaitIdOptions::NOHANG
        | WaitIdOptions::NOWAIT;
    loop {
        if let Some(state) = waitid(WaitId::Pid(id), options).map_err(io::Error::from)? {
            let Some(stopped_by) = state.stopping_signal() else { return Ok(()) };
            // The terminal stops a program in the background that uses it, and nobody would let it go on.
            if [Signal::TTIN, Signal::TTOU].map(Signal::as_raw).contains(&stopped_by) {
                let why =
                    "it was killed because it waits for the terminal: let it run without a prompt";
                return Err(Unfinished::Failed(why.to_owned()));
            }
        }
        changes.recv().await;
    }
}

async fn read_result(output: Option<ChildStdout>) -> Result<Vec<u8>, Unfinished> {
    let Some(output) = output else { return Ok(Vec::new()) };
    let (sender, read) = oneshot::channel();
    std::thread::spawn(move || {
        let mut result = Vec::new();
        let read = output.take(RESULT_BYTES_MAX + 1).read_to_end(&mut result);
        sender.send(read.map(|_| result))
    });
    let result = read.await.expect("the thread answers")?;
    if result.len() as u64 > RESULT_BYTES_MAX {
        let why = format!("its output is larger than {}", show_size(RESULT_BYTES_MAX));
        return Err(Unfinished::Failed(why));
    }
    Ok(result)
}
