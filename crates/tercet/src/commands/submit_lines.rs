//! `tercet submit -`: appends the lines of standard input as they arrive.
//!
//! One request is in flight at a time, with all lines that are there by then. So the acknowledged lines
//! are always the first ones, and every way out can say how many they are.

use std::io::{self, BufReader, Read};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde_json::json;
use tercet_client::{Outcome, Reason, SubmitOptions};
use tercet_text::{BOM, LineError, Lines};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use super::client::{Target, value_of};
use crate::output::{self, Failure, api_failure};

/// The most values, and the most bytes, in one request.
const BATCH: (usize, usize) = (1000, 1 << 20);
/// How long a line waits for more. A pipe holds only 64 KiB, and its writer needs a moment to fill it.
const LINGER: Duration = Duration::from_millis(2);
/// The longest value in bytes. No node can be set to take a longer one.
const VALUE_BYTES_MAX: usize = 16 << 20;

/// Runs the command, and returns the exit code.
pub(super) async fn run(
    target: &Target,
    options: SubmitOptions,
    is_escaped: bool,
    json: bool,
) -> anyhow::Result<u8> {
    if options.key.is_some() || options.expect_next.is_some() {
        let why = "--key and --expect are for one request, not for lines of input";
        return Err(Failure::new(2, why).into());
    }
    let mut sender = Sender { target, options, count: 0, first_seq: None, last_seq: 0 };
    let result = sender.send_all(Input::new(is_escaped)).await;
    let Sender { count, first_seq, last_seq, .. } = sender;
    if json {
        let summary = json!({"count": count, "first_seq": first_seq, "last_seq": last_seq});
        output::receipt(&summary.to_string())?;
    } else if result.is_ok() {
        output::receipt(&format!("ok: {count} values, {} to {last_seq}", first_seq.unwrap_or(0)))?;
    }
    let Err(Failure { code, message }) = result else { return Ok(0) };
    let so_far = match (count, first_seq) {
        (1, _) => format!("1 line was acknowledged (record {last_seq})"),
        (_, Some(first)) => {
            format!("{count} lines were acknowledged (records {first} to {last_seq})")
        }
        (_, None) => "0 lines were acknowledged".to_owned(),
    };
    let next = match code {
        1 | 2 => "when the cause is gone, go on",
        4 => "read the log before you go on",
        _ => "go on",
    };
    Err(Failure::new(code, format!("{message}\n{so_far}: {next} with line {}", count + 1)).into())
}

/// The lines that were acknowledged.
struct Sender<'a> {
    target: &'a Target,
    options: SubmitOptions,
    count: usize,
    first_seq: Option<u64>,
    last_seq: u64,
}

impl Sender<'_> {
    async fn send_all(&mut self, mut input: Input) -> Result<(), Failure> {
        let listen = |kind| signal(kind).map_err(|error| Failure::new(1, error.to_string()));
        let (mut interrupt, mut terminate) =
            (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
        let mut stop = async || {
            tokio::select! {
                _ = interrupt.recv() => Failure::new(130, "stopped by SIGINT"),
                _ = terminate.recv() => Failure::new(143, "stopped by SIGTERM"),
            }
        };
        loop {
            // The runtime would wait at its end for a task that still reads.
            let (done, read) = oneshot::channel();
            std::thread::spawn(move || drop(done.send((input.next_batch(), input))));
            let (values, end);
            ((values, end), input) = tokio::select! {
                biased;
                stopped = stop() => return Err(stopped),
                read = read => read.expect("the thread answers"),
            };
            let lines = self.next_lines(values.len());
            let mut sent = std::pin::pin!(self.send(&values));
            let stopped = tokio::select! {
                sent = &mut sent => match (sent?, end) {
                    ((), Some(end)) => return end,
                    ((), None) => continue,
                },
                stopped = stop() => stopped,
            };
            // Only the answer makes the count exact.
            output::note(&format!("waiting for the answer to {lines}; a second signal ends"));
            return tokio::select! {
                sent = sent => sent.and(Err(stopped)),
                again = stop() => {
                    let why = format!("{}: {lines} may have been appended", again.message);
                    Err(Failure::new(4, why))
                }
            };
        }
    }

    /// Names so many lines after the acknowledged ones.
    fn next_lines(&self, count: usize) -> String {
        let (from, to) = (self.count + 1, self.count + count);
        if to <= from { format!("line {from}") } else { format!("lines {from} to {to}") }
    }

    /// Submits values in order. A request that is too large for the node is halved, until the line that
    /// is to blame stands alone.
    async fn send(&mut self, mut values: &[Bytes]) -> Result<(), Failure> {
        let mut most = values.len();
        while !values.is_empty() {
            let (now, later) = values.split_at(most.min(values.len()));
            match self.target.submit(now.to_vec(), self.options.clone()).await {
                Ok(done) => {
                    self.count += now.len();
                    self.first_seq.get_or_insert(done.first_seq);
                    (self.last_seq, values) = (done.last_seq, later);
                }
                Err(error)
                    if (error.reason, error.outcome)
                        == (Reason::TooLarge, Outcome::NotAppended)
                        && now.len() > 1 =>
                {
                    most = now.len() / 2;
                }
                Err(error) => {
                    let lines = self.next_lines(now.len());
                    let code =
                        api_failure(&error).downcast().map_or(1, |Failure { code, .. }| code);
                    return Err(Failure::new(code, format!("{lines}: {error}")));
                }
            }
        }
        Ok(())
    }
}

/// Standard input as values.
struct Input {
    lines: Lines<BufReader<TimedStdin>>,
    is_escaped: bool,
    /// The warnings that were printed.
    warned: Vec<&'static str>,
}

impl Input {
    fn new(is_escaped: bool) -> Self {
        let stdin = BufReader::with_capacity(BATCH.1, TimedStdin { deadline: None });
        // An escaped byte takes up to four.
        let bytes_max = VALUE_BYTES_MAX * if is_escaped { 4 } else { 1 };
        Self { lines: Lines::new(stdin, bytes_max), is_escaped, warned: Vec::new() }
    }

    /// Waits for a line, and returns it with those that follow at once. If no more can follow, it also
    /// returns why.
    fn next_batch(&mut self) -> (Vec<Bytes>, Option<Result<(), Failure>>) {
        let (mut values, mut bytes) = (Vec::new(), 0);
        self.lines.input().get_mut().deadline = None;
        while values.len() < BATCH.0 && bytes < BATCH.1 {
            let value = match self.next_line() {
                Ok(Some(line)) => value_of(line, self.is_escaped)
                    .map_err(|why| format!("line {}: {why}", self.lines.count())),
                Ok(None) => return (values, Some(Ok(()))),
                Err(LineError::Io(error)) if error.kind() == io::ErrorKind::TimedOut => break,
                Err(why) => Err(why.to_string()),
            };
            match value {
                Ok(value) => {
                    bytes += value.len();
                    values.push(value);
                }
                Err(why) => {
                    return (values, Some(Err(Failure::new(2, format!("standard input: {why}")))));
                }
            }
            if values.len() == 1 {
                self.lines.input().get_mut().deadline = Some(Instant::now() + LINGER);
            }
        }
        (values, None)
    }

    fn next_line(&mut self) -> Result<Option<Vec<u8>>, LineError> {
        let line = if self.is_escaped {
            self.lines.next_text()?.map(String::into_bytes)
        } else {
            self.lines.next_bytes()?
        };
        let Some(line) = line else { return Ok(None) };
        if line.last() == Some(&b'\r') {
            self.warn(
                "ends with a carriage return (CRLF), which stays in the value. `tr -d '\\r'` and \
                 --escaped take it out",
            );
        }
        if line.starts_with(BOM.as_bytes()) {
            self.warn("begins with a byte order mark, which stays in the value");
        }
        if self.lines.count() == 1 && self.lines.had_bom() {
            // 0.1.1 did not escape the mark at the beginning of a value.
            self.warn("began with a byte order mark, which was taken out. As a part of the value it is written \\xef\\xbb\\xbf");
        }
        let is_wide =
            || line.contains(&0) || matches!(line[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
        if self.lines.count() == 1 && is_wide() {
            self.warn("may be text in UTF-16, and is appended as bytes. If so, save it as UTF-8");
        }
        Ok(Some(line))
    }

    /// Warns of the last line, once for each cause.
    fn warn(&mut self, what: &'static str) {
        if !self.warned.contains(&what) {
            self.warned.push(what);
            output::note(&format!("warning: line {} {what}", self.lines.count()));
        }
    }
}

/// Standard input without a buffer, whose reads can time out.
struct TimedStdin {
    deadline: Option<Instant>,
}

impl Read for TimedStdin {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let stdin = io::stdin();
        let mut ready = [PollFd::new(&stdin, PollFlags::IN)];
        if let Some(deadline) = self.deadline {
            let left = deadline.saturating_duration_since(Instant::now());
            poll(&mut ready, Some(&Timespec::try_from(left).expect("it is short")))?;
            if !ready[0].revents().intersects(PollFlags::IN | PollFlags::HUP) {
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
        match rustix::io::read(&stdin, buffer) {
            // Node.js leaves a pipe that it shares in non-blocking mode.
            Err(rustix::io::Errno::AGAIN) => {
                poll(&mut ready, self.deadline.map(|_| Timespec::default()).as_ref())?;
                Err(io::ErrorKind::Interrupted.into())
            }
            read => Ok(read?),
        }
    }
}
