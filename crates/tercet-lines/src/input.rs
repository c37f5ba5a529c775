//! Standard input as batches of records. A thread reads and parses the next lines while the last
//! ones are in flight.

use std::io::{self, BufReader, Read};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tercet_client::v1;
use tercet_replica::unescape_value;
use tercet_text::{LineError, Lines, has_bom};
use tokio::sync::mpsc;

use crate::format::TopicPartition;
use crate::parse::parse_record;

/// The most lines that the thread hands over at a time, and about the most bytes.
const CHUNK_LINES: usize = 1000;
const CHUNK_BYTES: usize = 256 << 10;
/// The most chunks that wait, and that make one batch. A node takes 10,000 records in a request by default.
const CHUNKS_MAX: usize = 10;
/// A batch takes no further chunk when it has so many bytes.
const BATCH_BYTES: usize = 2 << 20;
/// How long a line waits for more. A pipe holds only 64 KiB, and its writer needs a moment to fill it.
const LINGER: Duration = Duration::from_millis(2);
/// The longest value in bytes. No node can be set to take a longer one.
const VALUE_BYTES_MAX: usize = 16 << 20;

/// The format of the input's lines.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Syntax {
    /// Its bytes are the value.
    Raw,
    /// It is a value as `read --escaped` prints it.
    Escaped,
    /// It is a record as `read --json` prints it, or blank.
    Json,
}

/// A line of the input, as a record.
#[derive(Debug)]
pub struct Line {
    /// Its number, from 1.
    pub number: usize,
    pub(crate) record: v1::NewRecord,
    pub(crate) partition: Option<TopicPartition>,
}

/// Consecutive lines.
#[derive(Default, Debug)]
pub struct Batch {
    /// It is empty only at the end.
    pub lines: Vec<Line>,
    /// Sentences about lines that may not be meant as they were read.
    pub warnings: Vec<String>,
    /// Set if no lines follow. The error says what is wrong with the next one.
    pub end: Option<Result<(), String>>,
    /// The size of the records.
    bytes: usize,
}

/// Standard input, of which a thread reads ahead.
#[derive(Debug)]
pub struct Input {
    chunks: mpsc::Receiver<Batch>,
}

impl Input {
    /// Begins to read. The thread may outlive this value, because a read cannot be interrupted.
    pub fn start(syntax: Syntax) -> Self {
        let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
        std::thread::spawn(move || {
            let mut parser = Parser::new(syntax);
            loop {
                let chunk = parser.next_chunk();
                let is_last = chunk.end.is_some();
                if sender.blocking_send(chunk).is_err() || is_last {
                    return;
                }
            }
        });
        Self { chunks }
    }

    /// Waits for a line, and returns it with those that are there by then. It can be cancelled.
    ///
    /// # Panics
    /// Panics after a batch with an `end`.
    pub async fn next_batch(&mut self) -> Batch {
        let first = self.chunks.recv().await.expect("the last chunk says that it is the last");
        self.extended(first)
    }

    fn extended(&mut self, mut batch: Batch) -> Batch {
        let mut chunk_count = 1;
        while chunk_count < CHUNKS_MAX
            && batch.bytes < BATCH_BYTES
            && let Ok(chunk) = self.chunks.try_recv()
        {
            batch.lines.extend(chunk.lines);
            batch.warnings.extend(chunk.warnings);
            batch.bytes += chunk.bytes;
            batch.end = chunk.end;
            chunk_count += 1;
        }
        batch
    }
}

/// The state of the thread.
struct Parser {
    lines: Lines<BufReader<TimedStdin>>,
    syntax: Syntax,
    /// The causes of all warnings so far.
    warned: Vec<&'static str>,
    /// The warnings for the next chunk.
    warnings: Vec<String>,
}

impl Parser {
    fn new(syntax: Syntax) -> Self {
        let stdin = BufReader::with_capacity(CHUNK_BYTES, TimedStdin { deadline: None });
        // The most bytes that stand for one. JSON has a binary value twice.
        let growth = match syntax {
            Syntax::Raw => 1,
            Syntax::Escaped => 4,
            Syntax::Json => 8,
        };
        let lines = Lines::new(stdin, VALUE_BYTES_MAX * growth);
        Self { lines, syntax, warned: Vec::new(), warnings: Vec::new() }
    }

    /// Waits for a line, and returns it with those that follow at once.
    fn next_chunk(&mut self) -> Batch {
        let mut chunk = Batch::default();
        self.lines.input().get_mut().deadline = None;
        while chunk.lines.len() < CHUNK_LINES && chunk.bytes < CHUNK_BYTES && chunk.end.is_none() {
            match self.next_line() {
                Ok(Some(text)) => self.add(text, &mut chunk),
                Ok(None) => chunk.end = Some(Ok(())),
                Err(LineError::Io(error)) if error.kind() == io::ErrorKind::TimedOut => break,
                Err(why) => chunk.end = Some(Err(why.to_string())),
            }
        }
        chunk.warnings = std::mem::take(&mut self.warnings);
        chunk
    }

    /// Adds the record of the last line to a chunk, or ends the input.
    fn add(&mut self, text: Vec<u8>, chunk: &mut Batch) {
        match self.parse(text) {
            Ok(Some(line)) => {
                if chunk.lines.is_empty() {
                    self.lines.input().get_mut().deadline = Some(Instant::now() + LINGER);
                }
                chunk.bytes += size_of_record(&line.record);
                chunk.lines.push(line);
            }
            Ok(None) => {}
            Err(why) => chunk.end = Some(Err(format!("line {}: {why}", self.lines.count()))),
        }
    }

    /// Returns the record of the last line, unless that is a blank line of JSON.
    fn parse(&self, text: Vec<u8>) -> Result<Option<Line>, String> {
        let number = self.lines.count();
        if self.syntax == Syntax::Raw && number == 1 && is_dumped_record(&text) {
            let why = "it is a record of `read --json`: add --from-json to restore it. To append such lines as \
                       values, double their backslashes and add --escaped";
            return Err(why.to_owned());
        }
        if self.syntax != Syntax::Json {
            let record = value_of(text, self.syntax == Syntax::Escaped)?.into();
            return Ok(Some(Line { number, record, partition: None }));
        }
        if text.trim_ascii().is_empty() {
            return Ok(None);
        }
        let text = str::from_utf8(&text).expect("JSON is read as text");
        let (record, partition) = parse_record(text)?;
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
            self.warnings.push(format!("line {} {what}", self.lines.count()));
        }
    }
}

/// Returns the value that a text stands for.
///
/// # Errors
/// The cause and the remedy, if it has an invalid escape.
pub fn value_of(text: Vec<u8>, is_escaped: bool) -> Result<Bytes, String> {
    if !is_escaped {
        return Ok(text.into());
    }
    unescape_value(&text).map(Bytes::from).ok_or_else(|| {
        let text: String = String::from_utf8_lossy(&text).chars().take(80).collect();
        format!("\"{text}\": a backslash must begin \\\\, \\n, \\r, \\t or \\xHH (--escaped)")
    })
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
