//! `tercet queue work`: takes one job after the other, and acknowledges what its program makes of each.

mod program;
mod signals;

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Access, access};
use tercet_client::{ApiError, Client, Job, Outcome, QueueHandle, Reason, v1};

use self::program::End;
use self::signals::Signals;
use super::args::WorkArgs;
use super::guard::Guard;
use crate::cli::connect::open;
use crate::output::{self, Failure, read_failure};
use crate::records::pipe;

/// The time within which a job comes if one is waiting. A signal does not cancel so young an acquisition, because
/// the job in flight would lose an attempt.
const ACQUISITION: Duration = Duration::from_millis(500);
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
    let signals = Signals::listen()?;
    let mut guard = None;
    while !signals.has_first() {
        // Otherwise the program would fail each job by SIGPIPE.
        if args.results.is_none() && is_output_closed() {
            return end_without_reader(&args, &queue).await;
        }
        let cancelled = async {
            tokio::time::sleep(ACQUISITION).await;
            signals.first().await;
        };
        let job = tokio::select! {
            biased;
            job = next(&queue, args.until_empty) => job?,
            () = cancelled => None,
        };
        let Some(job) = job else { return Ok(0) };
        let interrupted = async {
            signals.first().await;
            output::note("finishing the running job; a second signal kills it");
            signals.second().await;
        };
        let failure = tokio::select! {
            done = work(&client, &args, &job, &signals, &mut guard) => done.err(),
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
    Ok(0)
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
async fn work(
    client: &Client,
    args: &WorkArgs,
    job: &Job,
    signals: &Signals,
    guard: &mut Option<Guard>,
) -> anyhow::Result<()> {
    let name =
        format!("record {} of {}, attempt {}", job.record().seq, job.stream(), job.deliveries());
    let fail = |why: &str| {
        output::note(&format!("{name} has failed: {why}"));
        job.clone().release(None)
    };
    let mut end = program::run(args, job, job.deliveries(), signals, guard).await?;
    if matches!(end, End::Terminated) {
        output::note(&format!("{name} begins again, because its program got the worker's SIGTERM"));
        // A count of 1 would promise that nothing of the job is done yet.
        end = program::run(args, job, job.deliveries() + 1, signals, guard).await?;
    }
    if !matches!(end, End::Done(_)) {
        // It was killed with its program, and must be reaped.
        *guard = None;
    }
    let acknowledged = match end {
        End::Lost => {
            output::note(&format!("warning: {name} has lost its lease, so its program was killed"));
            return Ok(());
        }
        End::Failed(why) => fail(&why).await,
        End::Terminated => fail("its program got SIGTERM again").await,
        End::Rejected => {
            output::note(&format!("{name} is rejected"));
            job.clone().reject().await
        }
        End::Done(result) => {
            if args.results.is_none() {
                pipe::await_taken().await?;
            }
            let mut request = client.atomic().accept(job).timeout(RESULT_TIMEOUT);
            if let Some(stream) = &args.results {
                let record =
                    v1::NewRecord { key: job.record().key.clone(), ..v1::NewRecord::new(result) };
                request = request.append(&client.stream(stream.as_str()), [record]);
            }
            match with_warning(client, args, &name, request.send()).await {
                Err(error) if error.reason == Reason::TooLarge => {
                    fail(&format!("its result is refused: {}", error.message)).await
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
