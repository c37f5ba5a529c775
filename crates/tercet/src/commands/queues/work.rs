//! `tercet queue work`: one run of a program for each job. A record reaches it only on standard input and in the
//! environment, so nothing in a record can become a command.

use std::ffi::OsStr;
use std::io::{self, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Access, access};
use rustix::process::{Pid, Signal, kill_process_group};
use tercet_client::{ApiError, Client, Job, Outcome, QueueHandle, Reason, v1};
use tercet_text::show_size;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::args::WorkArgs;
use crate::commands::client::open;
use crate::commands::pipe;
use crate::output::{self, Failure, read_failure};

/// The exit code that rejects a job: `EX_DATAERR` of sysexits.h.
const REJECTS: i32 = 65;
/// The longest key in the environment.
const KEY_BYTES_MAX: usize = 4096;
/// No node takes a larger record.
const RESULT_BYTES_MAX: u64 = 16 << 20;
/// How long `--until-empty` waits for a job before it looks at the queue.
const EMPTY_AFTER: Duration = Duration::from_millis(200);
/// The same otherwise, to say why the queue is blocked.
const BLOCKED_AFTER: Duration = Duration::from_secs(30);
/// How long the check of a token is repeated, such as on full disks.
const PERMISSION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a result waits for a leader.
const RESULT_TIMEOUT: Duration = Duration::from_hours(24);
/// After this time, a worker says why its acknowledgement waits.
const SLOW_AFTER: Duration = Duration::from_secs(3);
/// How long a killed program's job may take to be released.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of signals so far.
type Signals = watch::Receiver<u32>;

pub(super) async fn run(args: WorkArgs) -> anyhow::Result<u8> {
    check_program(&args.program[0])?;
    let client = open(&args.queue.nodes)?;
    let queue = client.queue(&args.queue.name);
    let topics = queue.info().await.map_err(|error| read_failure(&error))?.topics;
    if args
        .results
        .as_ref()
        .is_some_and(|stream| topics.iter().any(|topic| Some(&**topic) == stream.split(':').next()))
    {
        return Err(Failure::new(
            2,
            "each result would be a new job of this queue: name another stream",
        )
        .into());
    }
    if let Some(stream) = &args.results {
        check_permission(&client, stream.as_str()).await?;
    }
    let signals = count_signals()?;
    loop {
        // Otherwise the program would fail each job by SIGPIPE.
        if args.results.is_none() && is_output_closed() {
            return end_without_reader(&args, &queue).await;
        }
        let job = tokio::select! {
            biased;
            () = signalled(&signals, 1) => None,
            job = next(&queue, args.until_empty) => job?,
        };
        let Some(job) = job else { return Ok(0) };
        let interrupted = async {
            signalled(&signals, 1).await;
            output::note("finishing the running job; a second signal kills it");
            signalled(&signals, 2).await;
        };
        let failure = tokio::select! {
            done = work(&client, &args, job.clone()) => done.err(),
            () = interrupted => Some(Failure::new(130, "the running job was interrupted").into()),
        };
        if let Some(failure) = failure {
            // If this fails, the lease runs out.
            let _ = tokio::time::timeout(RELEASE_TIMEOUT, job.release(None)).await;
            if output::is_broken_pipe(&failure) {
                return end_without_reader(&args, &queue).await;
            }
            return Err(failure);
        }
    }
}

/// Ends a worker whose output nobody reads. With `--until-empty`, success must mean that no job is left.
async fn end_without_reader(args: &WorkArgs, queue: &QueueHandle) -> anyhow::Result<u8> {
    if !args.until_empty {
        return Ok(0);
    }
    let info = queue.info().await.map_err(|error| read_failure(&error))?;
    if info.waiting + info.held == 0 {
        return Ok(0);
    }
    Err(Failure::new(1, "jobs are left, because the program behind the pipe has stopped reading")
        .into())
}

/// A mistyped name must not use up an attempt of a job.
fn check_program(program: &OsStr) -> Result<(), Failure> {
    let runs = |path: &Path| path.is_file() && access(path, Access::EXEC_OK).is_ok();
    let is_found = match std::env::var_os("PATH") {
        _ if program.as_encoded_bytes().contains(&b'/') => runs(program.as_ref()),
        dirs => {
            dirs.is_none_or(|dirs| std::env::split_paths(&dirs).any(|dir| runs(&dir.join(program))))
        }
    };
    let why = format!(
        "{} is no executable file: check its path and its mode. For a line of shell, use sh -c '…'",
        program.display()
    );
    is_found.then_some(()).ok_or_else(|| Failure::new(2, why))
}

/// Nor must a wrong token. The request has a condition that never holds, so it appends nothing.
async fn check_permission(client: &Client, stream: &str) -> anyhow::Result<()> {
    let request = client.atomic().append_at(&client.stream(stream), u64::MAX / 4, [""]);
    match request.timeout(PERMISSION_TIMEOUT).send().await {
        Err(error) if matches!(error.reason, Reason::Forbidden | Reason::Invalid) => {
            Err(read_failure(&error))
        }
        _ => Ok(()),
    }
}

fn is_output_closed() -> bool {
    let stdout = io::stdout();
    let mut output = [PollFd::new(&stdout, PollFlags::empty())];
    poll(&mut output, Some(&Timespec::default())).is_ok()
        && output[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

fn count_signals() -> io::Result<Signals> {
    let (count, signals) = watch::channel(0);
    for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
        let (mut arrivals, count) = (signal(kind)?, count.clone());
        tokio::spawn(async move {
            while arrivals.recv().await.is_some() {
                count.send_modify(|count| *count += 1);
            }
        });
    }
    Ok(signals)
}

async fn signalled(signals: &Signals, times: u32) {
    let _ = signals.clone().wait_for(|count| *count >= times).await;
}

fn may_pass(error: &ApiError) -> bool {
    error.is_retryable() || error.reason == Reason::Deadline
}

/// Waits for a job, through any outage.
async fn next(queue: &QueueHandle, until_empty: bool) -> anyhow::Result<Option<Job>> {
    let mut obstacle = None;
    loop {
        match queue.acquire(1, if until_empty { EMPTY_AFTER } else { BLOCKED_AFTER }).await {
            Ok(mut jobs) if !jobs.is_empty() => return Ok(jobs.pop()),
            Ok(_) => match queue.info().await {
                Ok(info) if until_empty && info.waiting + info.held == 0 => return Ok(None),
                Ok(info) if info.obstacle != obstacle => {
                    obstacle = info.obstacle;
                    obstacle.iter().for_each(|why| output::note(&format!("warning: {why}")));
                }
                Ok(_) | Err(_) => {}
            },
            Err(error) if may_pass(&error) => {
                output::note(&format!("warning: {}; trying again", error.message));
            }
            Err(error) => return Err(read_failure(&error)),
        }
    }
}

/// Runs the program, and acknowledges the job. An error would meet the next job, too.
async fn work(client: &Client, args: &WorkArgs, job: Job) -> anyhow::Result<()> {
    let name =
        format!("record {} of {}, attempt {}", job.record().seq, job.stream(), job.deliveries());
    let fail = |why: String| {
        output::note(&format!("{name} has failed: {why}"));
        job.clone().release(None)
    };
    let acknowledged = match tokio::time::timeout(
        args.timeout.unwrap_or(Duration::MAX),
        execute(args, &job),
    )
    .await
    {
        Err(_) => fail("it was killed at its timeout".to_owned()).await,
        Ok(Err(error)) => {
            let program = args.program[0].display();
            anyhow::bail!(
                "cannot run {program}: {error}. A script needs a first line such as #!/bin/sh, without a carriage return"
            );
        }
        // Its pipe was closed, so its exit code would only mislead.
        Ok(Ok((_, result))) if result.len() as u64 > RESULT_BYTES_MAX => {
            fail(format!("its output is larger than {}", show_size(RESULT_BYTES_MAX))).await
        }
        Ok(Ok((status, _))) if status.code() == Some(REJECTS) => {
            output::note(&format!("{name} is rejected"));
            job.clone().reject().await
        }
        Ok(Ok((status, _))) if !status.success() => fail(status.to_string()).await,
        Ok(Ok((_, result))) => {
            if args.results.is_none() {
                pipe::await_taken().await?;
            }
            let mut request = client.atomic().accept(&job).timeout(RESULT_TIMEOUT);
            if let Some(stream) = &args.results {
                let record =
                    v1::NewRecord { key: job.record().key.clone(), ..v1::NewRecord::new(result) };
                request = request.append(&client.stream(stream.as_str()), [record]);
            }
            match with_warning(client, args, &name, request.send()).await {
                Err(error) if error.reason == Reason::TooLarge => {
                    fail(format!("its result is refused: {}", error.message)).await
                }
                sent => sent.map(drop),
            }
        }
    };
    match acknowledged {
        Err(error) if error.outcome == Outcome::Unknown || may_pass(&error) => {
            output::note(&format!("warning: {name} may be delivered again: {}", error.message));
        }
        Err(error) if matches!(error.reason, Reason::Conflict | Reason::Recreated) => {
            output::note(&format!(
                "warning: {name} has lost its lease, so this run does not count"
            ));
        }
        done => done.map_err(|error| read_failure(&error))?,
    }
    Ok(())
}

/// Waits for an acceptance, and warns if that takes long.
async fn with_warning<T>(
    client: &Client,
    args: &WorkArgs,
    name: &str,
    acceptance: impl Future<Output = T>,
) -> T {
    let warn = async {
        tokio::time::sleep(SLOW_AFTER).await;
        let why = match client.queue(&args.queue.name).info().await {
            Ok(info) => info.obstacle.unwrap_or_else(|| "see tercet explain".to_owned()),
            Err(error) => error.message,
        };
        output::note(&format!("warning: {name} is done, and its acceptance waits: {why}"));
        std::future::pending().await
    };
    tokio::select! {
        done = acceptance => done,
        never = warn => never,
    }
}

/// Kills a program with its children, unless it has ended.
struct Running(Option<Pid>);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.map(|group| kill_process_group(group, Signal::KILL));
    }
}

/// Returns how the program has ended, and its output if that is the result.
async fn execute(args: &WorkArgs, job: &Job) -> io::Result<(ExitStatus, Vec<u8>)> {
    let v1::StreamRecord { seq, key, value, .. } = job.record().clone();
    let key = key.as_deref().filter(|key| key.len() <= KEY_BYTES_MAX && !key.contains(&0));
    let mut child = Command::new(&args.program[0])
        .args(&args.program[1..])
        .env("TERCET_JOB_STREAM", job.stream())
        .env("TERCET_JOB_SEQ", seq.to_string())
        .env("TERCET_JOB_DELIVERIES", job.deliveries().to_string())
        .env_remove("TERCET_JOB_KEY")
        .envs(key.and_then(|key| Some(("TERCET_JOB_KEY", str::from_utf8(key).ok()?))))
        .stdin(Stdio::piped())
        .stdout(if args.results.is_some() { Stdio::piped() } else { Stdio::inherit() })
        // Otherwise Ctrl-C would also end the program.
        .process_group(0)
        .spawn()?;
    let (mut running, mut input) =
        (Running(Some(Pid::from_child(&child))), child.stdin.take().expect("it is piped"));
    // The program need not read its input.
    std::thread::spawn(move || input.write_all(&value.unwrap_or_default()));
    let (sender, ended) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || sender.send(wait_for(child)));
    let ended = ended.await.expect("the thread answers");
    running.0 = None;
    ended
}

fn wait_for(mut child: Child) -> io::Result<(ExitStatus, Vec<u8>)> {
    let mut result = Vec::new();
    if let Some(output) = child.stdout.take() {
        output.take(RESULT_BYTES_MAX + 1).read_to_end(&mut result)?;
    }
    Ok((child.wait()?, result))
}
