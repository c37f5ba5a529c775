//! `tercet submit -` and `--from-json`: appends the lines of standard input as they arrive.
//!
//! One request is in flight at a time, with all lines that are there by then. So the acknowledged lines
//! are always the first ones, and every way out can say how many they are. That holds across the
//! partitions of a topic, too, because a request is atomic.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufReader, Read};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde_json::json;
use tercet_client::{ApiError, Outcome, Reason, SubmitOptions, v1};
use tercet_streams::partition_of;
use tercet_text::{LineError, Lines, has_bom};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use super::read::{TopicPartition, parse_record};
use super::submit::{Target, value_of};
use crate::output::{self, Failure, api_failure};

/// The most values, and the most bytes, in one request.
const BATCH: (usize, usize) = (1000, 1 << 20);
/// The most streams that a node takes in one request.
const STREAMS_MAX: usize = 100;
/// How long a line waits for more. A pipe holds only 64 KiB, and its writer needs a moment to fill it.
const LINGER: Duration = Duration::from_millis(2);
/// The longest value in bytes. No node can be set to take a longer one.
const VALUE_BYTES_MAX: usize = 16 << 20;

/// The format of the input's lines.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Syntax {
    /// Its bytes are the value.
    Raw,
    /// It is a value as `read --escaped` prints it.
    Escaped,
    /// It is a record as `read --json` prints it, or blank.
    Json,
}

/// Runs the command, and returns the exit code.
pub(crate) async fn run(
    target: &Target,
    options: SubmitOptions,
    syntax: Syntax,
    json: bool,
) -> anyhow::Result<u8> {
    if options.key.is_some() || options.expect_next.is_some() {
        let why = "--key and --expect are for one request, not for lines of input";
        return Err(Failure::new(2, why).into());
    }
    let mut sender = Sender {
        target,
        options,
        syntax,
        count: 0,
        last_line: 0,
        seqs: BTreeMap::new(),
        partitions: None,
    };
    let result = sender.send_all(Input::new(syntax)).await;
    let Sender { count, last_line, seqs, .. } = sender;
    // Each partition has its own numbers.
    let spread = (seqs.len() > 1).then(|| format!("in {} partitions", seqs.len()));
    let (first_seq, last_seq) = seqs.values().next().map_or((None, 0), |it| (Some(it.0), it.1));
    if json {
        let (first, last) =
            if spread.is_some() { (None, None) } else { (first_seq, Some(last_seq)) };
        output::receipt(
            &json!({"count": count, "first_seq": first, "last_seq": last}).to_string(),
        )?;
    } else if result.is_ok() {
        let numbers = format!("{} to {last_seq}", first_seq.unwrap_or(0));
        output::receipt(&format!("ok: {count} values, {}", spread.as_ref().unwrap_or(&numbers)))?;
    }
    let Err(Failure { code, message }) = result else { return Ok(0) };
    let so_far = match (count, first_seq, spread) {
        (.., Some(spread)) => format!("{count} lines were acknowledged ({spread})"),
        (1, ..) => format!("1 line was acknowledged (record {last_seq})"),
        (_, Some(first), _) => {
            format!("{count} lines were acknowledged (records {first} to {last_seq})")
        }
        (_, None, _) => "0 lines were acknowledged".to_owned(),
    };
    let next = match code {
        1 | 2 => "when the cause is gone, go on",
        4 => "read the log before you go on",
        _ => "go on",
    };
    Err(Failure::new(code, format!("{message}\n{so_far}: {next} with line {}", last_line + 1))
        .into())
}

/// A line of the input, as a record.
struct Line {
    /// Its number, from 1.
    number: usize,
    record: v1::NewRecord,
    partition: Option<TopicPartition>,
}

/// The append of a request that takes a line.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Route {
    /// The one to the partition that the line names. It keeps that, because the hash of its writer is unknown.
    Named(u32),
    /// The one for the keys with this hash. It names the topic, so that the leader has the last word.
    ByKey(u32),
}

/// The lines that were acknowledged.
struct Sender<'a> {
    target: &'a Target,
    options: SubmitOptions,
    syntax: Syntax,
    count: usize,
    /// The number of the last of them, or 0. It exceeds `count` after blank lines of JSON.
    last_line: usize,
    /// Their first and last sequence number in each stream.
    seqs: BTreeMap<String, (u64, u64)>,
    /// The number of partitions among which the keys are spread, if that is known.
    partitions: Option<u32>,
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
            let (batch, end);
            ((batch, end), input) = tokio::select! {
                biased;
                stopped = stop() => return Err(stopped),
                read = read => read.expect("the thread answers"),
            };
            let lines = self.name_of(&batch);
            let mut sent = std::pin::pin!(self.send(&batch));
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

    /// Names lines that follow the acknowledged ones.
    fn name_of(&self, lines: &[Line]) -> String {
        match lines {
            [] => format!("line {}", self.last_line + 1),
            [only] => format!("line {}", only.number),
            [first, .., last] => format!("lines {} to {}", first.number, last.number),
        }
    }

    /// Submits lines in order. A request that the node refuses for one of its lines is halved, until the
    /// line that is to blame stands alone.
    async fn send(&mut self, mut lines: &[Line]) -> Result<(), Failure> {
        if lines.iter().any(|line| line.record.key.is_some()) {
            self.count_partitions().await;
        }
        let mut most = lines.len();
        while !lines.is_empty() {
            let most_now = most.min(lines.len());
            let count = if self.syntax == Syntax::Json {
                self.fitting(&lines[..most_now])
            } else {
                most_now
            };
            let (now, later) = lines.split_at(count);
            match self.submit(now).await {
                Ok(appended) => {
                    for v1::AppendedRecords { stream, first_seq, last_seq } in appended {
                        self.seqs.entry(stream).or_insert((first_seq, last_seq)).1 = last_seq;
                    }
                    self.count += now.len();
                    (self.last_line, lines) = (now[now.len() - 1].number, later);
                }
                Err(error) if self.may_blame_a_line(&error) && now.len() > 1 => {
                    most = now.len() / 2;
                }
                Err(error) => return Err(self.failure(now, &error)),
            }
        }
        Ok(())
    }

    /// A wrong count only makes the leader refuse requests, which are then halved.
    async fn count_partitions(&mut self) {
        let topic = self.target.stream();
        if !topic.name().contains(':')
            && let Ok(count @ 1..) = topic.partition_count().await
        {
            self.partitions = Some(count);
        }
    }

    fn route_of(&self, line: &Line) -> Route {
        // A partition that the user has named takes all.
        let named = line.partition.filter(|_| !self.target.names_partition());
        // With another number of partitions, later writers would send the key elsewhere.
        let fits = |source: TopicPartition| {
            source.count.zip(self.partitions).is_none_or(|(theirs, ours)| theirs == ours)
        };
        match (named, &line.record.key) {
            (Some(source), Some(_)) if fits(source) => Route::Named(source.number),
            (Some(source), None) => Route::Named(source.number),
            (_, Some(key)) => Route::ByKey(partition_of(key, self.partitions.unwrap_or(1))),
            (None, None) => Route::ByKey(0),
        }
    }

    /// Returns how many of the first lines fit into one request, in which each partition keeps their order.
    fn fitting(&self, lines: &[Line]) -> usize {
        let is_named = |route| matches!(route, Route::Named(_));
        let first = self.route_of(&lines[0]);
        let mut routes = BTreeSet::new();
        for (count, line) in lines.iter().enumerate() {
            let route = self.route_of(line);
            routes.insert(route);
            if routes.len() > STREAMS_MAX || is_named(route) != is_named(first) {
                return count;
            }
        }
        lines.len()
    }

    /// Appends lines in one request.
    async fn submit(&self, lines: &[Line]) -> Result<Vec<v1::AppendedRecords>, ApiError> {
        let topic = self.target.stream();
        if self.syntax != Syntax::Json {
            let values = lines.iter().filter_map(|line| line.record.value.clone()).collect();
            let done = self.target.submit(values, self.options.clone()).await?;
            let v1::SubmitResponse { stream, first_seq, last_seq, .. } = done.response;
            let stream = stream.unwrap_or_else(|| topic.name().to_owned());
            return Ok(vec![v1::AppendedRecords { stream, first_seq, last_seq }]);
        }
        let mut records = BTreeMap::<Route, Vec<_>>::new();
        for line in lines {
            records.entry(self.route_of(line)).or_default().push(line.record.clone());
        }
        // The parser has checked the times, and passes odd ones only in the copy of a record.
        let mut request = topic.client().atomic().exact_units().timeout(self.options.timeout);
        if self.options.wait_all {
            request = request.wait_all();
        }
        for (route, records) in records {
            request = match route {
                Route::Named(number) => request.append(&topic.partition(number), records),
                Route::ByKey(_) => request.append(&topic, records),
            };
        }
        Ok(request.send().await?.appends)
    }

    fn may_blame_a_line(&self, error: &ApiError) -> bool {
        // Only records differ in more than size: one may lack its key, or its partition.
        let is_for_record =
            matches!(error.reason, Reason::Invalid | Reason::NotFound | Reason::Partitioned);
        error.outcome == Outcome::NotAppended
            && (error.reason == Reason::TooLarge || is_for_record && self.syntax == Syntax::Json)
    }

    fn failure(&self, lines: &[Line], error: &ApiError) -> Failure {
        let code = api_failure(error).downcast().map_or(1, |Failure { code, .. }| code);
        let mut why = format!("{}: {error}", self.name_of(lines));
        let topic = self.target.stream();
        if error.reason == Reason::NotFound && matches!(self.route_of(&lines[0]), Route::Named(1..))
        {
            why += &format!(
                "\na record keeps its partition: give {} as many partitions as the source has (`tercet \
                 stream create` or `set`, with --partitions), or place them by their keys with `jq -c 'del(.partition)'`",
                topic.name()
            );
        }
        Failure::new(code, why)
    }
}

/// Standard input as records.
struct Input {
    lines: Lines<BufReader<TimedStdin>>,
    syntax: Syntax,
    /// The warnings that were printed.
    warned: Vec<&'static str>,
}

impl Input {
    fn new(syntax: Syntax) -> Self {
        let stdin = BufReader::with_capacity(BATCH.1, TimedStdin { deadline: None });
        // The most bytes that stand for one. JSON has a binary value twice.
        let growth = match syntax {
            Syntax::Raw => 1,
            Syntax::Escaped => 4,
            Syntax::Json => 8,
        };
        let lines = Lines::new(stdin, VALUE_BYTES_MAX * growth);
        Self { lines, syntax, warned: Vec::new() }
    }

    /// Waits for a line, and returns it with those that follow at once. If no more can follow, it also
    /// returns why.
    fn next_batch(&mut self) -> (Vec<Line>, Option<Result<(), Failure>>) {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        self.lines.input().get_mut().deadline = None;
        while batch.len() < BATCH.0 && bytes < BATCH.1 {
            let line = match self.next_line() {
                Ok(Some(text)) => {
                    self.parse(text).map_err(|why| format!("line {}: {why}", self.lines.count()))
                }
                Ok(None) => return (batch, Some(Ok(()))),
                Err(LineError::Io(error)) if error.kind() == io::ErrorKind::TimedOut => break,
                Err(why) => Err(why.to_string()),
            };
            match line {
                Ok(Some(line)) => {
                    bytes += size_of_record(&line.record);
                    batch.push(line);
                }
                Ok(None) => continue,
                Err(why) => {
                    return (batch, Some(Err(Failure::new(2, format!("standard input: {why}")))));
                }
            }
            if batch.len() == 1 {
                self.lines.input().get_mut().deadline = Some(Instant::now() + LINGER);
            }
        }
        (batch, None)
    }

    /// Returns the record of the last line, unless that is a blank line of JSON.
    fn parse(&mut self, text: Vec<u8>) -> anyhow::Result<Option<Line>> {
        let number = self.lines.count();
        if self.syntax == Syntax::Raw && number == 1 && is_dumped_record(&text) {
            anyhow::bail!(
                "it is a record of `read --json`: add --from-json to restore it. To append such lines as \
                 values, double their backslashes and add --escaped"
            );
        }
        if self.syntax != Syntax::Json {
            let record = value_of(text, self.syntax == Syntax::Escaped)?.into();
            return Ok(Some(Line { number, record, partition: None }));
        }
        if text.trim_ascii().is_empty() {
            return Ok(None);
        }
        let (record, partition) =
            parse_record(str::from_utf8(&text)?).map_err(anyhow::Error::msg)?;
        Ok(Some(Line { number, record, partition }))
    }

    fn next_line(&mut self) -> Result<Option<Vec<u8>>, LineError> {
        let line = match self.syntax {
            Syntax::Raw => self.lines.next_bytes()?,
            Syntax::Escaped => self.lines.next_text()?.map(String::into_bytes),
            // The marks of an editor cannot be part of a value here.
            Syntax::Json => return Ok(self.lines.next_text()?.map(String::into_bytes)),
        };
        let Some(line) = line else { return Ok(None) };
        if line.last() == Some(&b'\r') {
            self.warn(
                "ends with a carriage return (CRLF), which stays in the value. `tr -d '\\r'` and \
                 --escaped take it out",
            );
        }
        if has_bom(&line) {
            self.warn("begins with a byte order mark, which stays in the value");
        }
        if self.lines.count() == 1 && self.lines.had_bom() {
            // 0.1.1 did not escape the mark at the beginning of a value.
            self.warn("began with a byte order mark, which was taken out. As a part of the value it is written \\xef\\xbb\\xbf");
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

fn is_dumped_record(line: &[u8]) -> bool {
    line.starts_with(br#"{"seq":"#)
        && str::from_utf8(line).is_ok_and(|line| parse_record(line).is_ok())
}

/// Returns the bytes of a record, as `limits.value` counts them.
fn size_of_record(record: &v1::NewRecord) -> usize {
    let mut bytes = record.value().len() + record.key().len();
    for header in &record.headers {
        bytes += 8 + header.name.len() + header.value().len();
    }
    bytes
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
