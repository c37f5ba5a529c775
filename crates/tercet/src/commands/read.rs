//! `tercet read` and `tercet tail`.
//!
//! Both turn their flags into a [`Selection`], and print what the client's [`Reader`] returns for it.
//! `tail -n 3` is `read --last 3`, and without `--stream` the stream is `default`. Failover is the
//! reader's job.
//!
//! A consumer's position is stored after the records before it have left the process. So a crash or a
//! closed pipe repeats records, and skips none:
//!
//! ```text
//! $ tercet read --consumer billing --limit 2    prints records 1 and 2, then stores position 3
//! $ tercet read --consumer billing              prints from record 3 on, and crashes
//! $ tercet read --consumer billing              prints from record 3 on again
//! ```

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use serde_json::json;
use tercet_client::{
    ApiError, Client, DEFAULT_STREAM, Outcome, Position, ReadOptions, Reader, Reason, Start,
    StreamHandle, v1,
};
use tercet_replica::escape_line;
use tercet_text::{visible_json, visible_lines};

use super::client::{check_reachable, open};
use crate::args::{ReadArgs, TailArgs};
use crate::output::{self, Failure, api_failure, change_failure, read_failure, shown};

pub(crate) async fn read(args: ReadArgs, json: bool) -> anyhow::Result<u8> {
    let ReadArgs { stream, consumer, from, since, last, limit, local, escaped, nodes } = args;
    let client = open(&nodes)?;
    if let Some(note) = since.as_ref().and_then(|time| time.note.as_ref()) {
        output::note(&format!("--since {note}"));
    }
    let since = since.map(|time| Start::SinceMs(time.ms));
    let start = from.map(start_at).or(since).or(last.map(Start::Last)).unwrap_or_default();
    let mut options = ReadOptions::default();
    (options.limit, options.local) = (limit, local);
    print(&client, Selection { stream, consumer, start, options }, Format::new(json, escaped)).await
}

pub(crate) async fn tail(args: TailArgs, json: bool) -> anyhow::Result<u8> {
    let TailArgs { stream, consumer, from, lines, follow, escaped, nodes } = args;
    let (client, start) = (open(&nodes)?, from.map_or(Start::Last(lines), start_at));
    let mut options = ReadOptions::default();
    options.follow = follow;
    print(&client, Selection { stream, consumer, start, options }, Format::new(json, escaped)).await
}

/// Returns the start that `--from` names. 0 is the first value that is left.
const fn start_at(from: u64) -> Start {
    if from == 0 { Start::First } else { Start::Seq(from) }
}

/// The records to print.
struct Selection {
    /// The name of the stream, if the user gave one. Only then does JSON show more than the value.
    stream: Option<String>,
    /// The consumer, whose position goes before `start`.
    consumer: Option<String>,
    start: Start,
    options: ReadOptions,
}

impl Selection {
    /// Returns whether the user has named neither a stream, nor a consumer, nor a time.
    const fn is_plain(&self) -> bool {
        self.stream.is_none() && self.consumer.is_none() && !matches!(self.start, Start::SinceMs(_))
    }

    /// Converts the error of a read, with the remedy for a consumer that a trim has overtaken.
    fn failure(&self, error: &ApiError) -> anyhow::Error {
        let (Some(name), Reason::Trimmed) = (&self.consumer, error.reason) else {
            return if self.is_plain() { api_failure(error) } else { read_failure(error) };
        };
        let why = format!(
            "{}\n{name} has missed records: `tercet consumer set {} first --stream {}` lets it \
             go on with those that are left",
            read_failure(error),
            shell_word(name),
            self.stream.as_deref().unwrap_or(DEFAULT_STREAM)
        );
        Failure::new(1, why).into()
    }

    /// Converts the error of a read that did not begin.
    fn start_failure(&self, error: &ApiError) -> anyhow::Error {
        let why = match (self.start, error.first_seq, error.next_seq) {
            _ if !self.is_plain() || self.options.follow => return self.failure(error),
            (Start::Seq(from), Some(first), _) => {
                format!("record {from} was trimmed: the log begins with {first}")
            }
            (Start::Seq(from), _, Some(next)) => {
                format!("there is no record {from} yet: the next one will be {next}")
            }
            _ => return self.failure(error),
        };
        Failure::new(1, why).into()
    }
}

/// Prints records, and returns the exit code.
async fn print(client: &Client, mut what: Selection, format: Format) -> anyhow::Result<u8> {
    // Once glibc has freed a block of this size, it keeps smaller ones. Otherwise it would return the
    // buffers of each page to the system, and fault them in again.
    drop(std::hint::black_box(Vec::<u8>::with_capacity(4 << 20)));
    let mut stream = client.stream(what.stream.as_deref().unwrap_or_default());
    let mut consumer = None;
    if let Some(name) = what.consumer.clone() {
        let info = stream.info().await.map_err(|error| read_failure(&error))?;
        let stored = info.position(&name);
        if stored.is_some_and(|seq| seq > 1 && seq < info.compaction.unwrap_or_default().purged_seq)
        {
            warn_of_missed_tombstones();
        }
        (stream, what.start) = (stream.with_id(info.id), stored.map_or(Start::First, Start::Seq));
        let stream = stream.clone();
        consumer = Some(Consumer { stream, name, stored, printed: stored, is_in_doubt: false });
    }
    what.options.values_only = what.is_plain();
    let reader = stream.read_with(what.start, what.options).await;
    let reader = reader.map_err(|error| what.start_failure(&error))?;
    let mut printer = Printer { what, reader, consumer, format, is_waiting: false };
    if !printer.what.options.follow {
        return printer.run().await.map(|()| 0);
    }
    tokio::select! {
        failed = printer.run() => failed?,
        _ = tokio::signal::ctrl_c() => {}
    }
    if let Some(consumer) = &mut printer.consumer {
        consumer.store().await.map_err(|error| consumer.store_failure(&error))?;
    }
    Ok(0)
}

fn warn_of_missed_tombstones() {
    output::note(
        "warning: compaction has removed tombstones ahead of this reader, so it may miss deletions: \
         to build a table, read again from the beginning",
    );
}

struct Printer {
    what: Selection,
    reader: Reader,
    consumer: Option<Consumer>,
    format: Format,
    /// Whether a follower has said that it waits for the cluster.
    is_waiting: bool,
}

impl Printer {
    async fn run(&mut self) -> anyhow::Result<()> {
        let bar = if output::goes_to_a_file() && !self.what.options.follow {
            output::progress(self.reader.end().saturating_sub(self.reader.position()), "reading")
        } else {
            indicatif::ProgressBar::hidden()
        };
        let (mut lines, mut has_warned) = (Vec::new(), false);
        loop {
            let position = self.reader.position();
            let page = match self.next_page().await {
                Ok(Some(page)) => page,
                Ok(None) => return Ok(()),
                Err(error) if self.waits_after(&error)? => continue,
                Err(error) => {
                    let ended = format!("ended before record {}", self.reader.position());
                    return Err(self.what.failure(&error).context(ended));
                }
            };
            if self.reader.has_missed_tombstones() && !std::mem::replace(&mut has_warned, true) {
                warn_of_missed_tombstones();
            }
            lines.clear();
            self.format.add_page(&page, self.what.stream.is_some(), &mut lines);
            self.format.note_breaks(&page, &lines);
            self.format.print(&lines)?;
            bar.inc(self.reader.position() - position);
            self.store_position().await?;
        }
    }

    async fn next_page(&mut self) -> Result<Option<Vec<v1::StreamRecord>>, ApiError> {
        // A new read shows that the outage is over, even if no record comes.
        if self.is_waiting {
            let start = Start::Seq(self.reader.position());
            self.reader = self.reader.stream().read_with(start, self.what.options).await?;
            self.is_waiting = false;
        }
        self.reader.next_page().await
    }

    async fn store_position(&mut self) -> anyhow::Result<()> {
        // Without this, a power cut could keep the position and lose the lines.
        if self.consumer.is_some() && output::goes_to_a_file() {
            output::sync()?;
        }
        while let Some(consumer) = &mut self.consumer {
            consumer.printed = Some(self.reader.position());
            let Err(error) = consumer.store().await else { break };
            let failure = consumer.store_failure(&error);
            if !self.waits_after(&error)? {
                return Err(failure);
            }
        }
        Ok(())
    }

    /// Returns whether to try again after this error. Only a follower does, and only while a node runs.
    fn waits_after(&mut self, error: &ApiError) -> anyhow::Result<bool> {
        if !self.what.options.follow || !error.is_retryable() && error.reason != Reason::Deadline {
            return Ok(false);
        }
        let stream = self.reader.stream();
        let mut flags = match &self.consumer {
            Some(consumer) => format!("--consumer {}", shell_word(&consumer.name)),
            None => format!("--from {}", self.reader.position()),
        };
        if !self.what.is_plain() {
            flags = format!("--stream {} {flags}", stream.name());
        }
        let next_step = format!("start a node, and go on with `tail -f {flags}`");
        check_reachable(stream.client().addresses(), &next_step)?;
        if !std::mem::replace(&mut self.is_waiting, true) {
            output::note(&format!("waiting for the cluster: {}", error.message));
        }
        Ok(true)
    }
}

/// Returns the name of a consumer as a user must type it.
fn shell_word(name: &str) -> String {
    let is_simple = name.parse().is_ok_and(|name: tercet_replica::ConsumerName| name.is_simple());
    if is_simple { name.to_owned() } else { format!("'{}'", name.replace('\'', r"'\''")) }
}

struct Consumer {
    stream: StreamHandle,
    name: String,
    /// The position that the cluster has, as far as this process knows.
    stored: Option<u64>,
    /// The position after the records that were written out.
    printed: Option<u64>,
    /// Whether a request to store `printed` may have taken effect without an answer.
    is_in_doubt: bool,
}

impl Consumer {
    /// Stores `printed`, unless another process has moved the position.
    async fn store(&mut self) -> Result<(), ApiError> {
        let Some(printed) = self.printed.filter(|_| self.printed != self.stored) else {
            return Ok(());
        };
        // The call may be cancelled with its request in flight.
        let was_in_doubt = std::mem::replace(&mut self.is_in_doubt, true);
        let position = Position::at(&self.name, printed).expecting(self.stored);
        if let Err(error) =
            self.stream.client().atomic().position(&self.stream, position).send().await
        {
            let is_own =
                was_in_doubt && (error.reason, error.next_seq) == (Reason::Conflict, Some(printed));
            if !is_own {
                self.is_in_doubt = was_in_doubt || error.outcome == Outcome::Unknown;
                return Err(error);
            }
        }
        (self.stored, self.is_in_doubt) = (Some(printed), false);
        Ok(())
    }

    fn store_failure(&self, error: &ApiError) -> anyhow::Error {
        let name = &self.name;
        if error.reason == Reason::Conflict {
            let why = format!(
                "{error}\nanother process has moved the position of {name}: give each reader a \
                 consumer of its own"
            );
            return Failure::new(1, why).into();
        }
        change_failure(error).context(format!("{name} may get the last records again"))
    }
}

/// The form in which values are printed, one on each line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Format {
    /// A JSON object with the sequence number and the value.
    Json,
    /// Escaped as in `values.log`, so that a value cannot control the terminal.
    Escaped,
    /// The bytes of the value, for other programs.
    Raw,
    /// As `Raw`, after the user was warned that a value takes several lines.
    RawAfterWarning,
}

impl Format {
    fn new(json: bool, is_escaped: bool) -> Self {
        match (json, is_escaped || output::goes_to_a_terminal()) {
            (true, _) => Self::Json,
            (false, true) => Self::Escaped,
            (false, false) => Self::Raw,
        }
    }

    /// Prints lines of this format. A terminal gets further escapes, which stand for the same values.
    fn print(self, lines: &[u8]) -> std::io::Result<()> {
        if !output::goes_to_a_terminal() {
            return output::data(lines);
        }
        let text = String::from_utf8_lossy(lines);
        let text =
            if self == Self::Json { visible_json(&text).into() } else { visible_lines(&text) };
        output::data(text.as_bytes())
    }

    /// Adds records as lines of output. With `is_whole`, JSON has all their fields.
    fn add_page(self, records: &[v1::StreamRecord], is_whole: bool, lines: &mut Vec<u8>) {
        let is_whole = is_whole && self == Self::Json;
        for record in records {
            if is_whole {
                Self::add_whole(record, lines);
            } else {
                self.add_value(record.seq, record.value(), lines);
            }
        }
    }

    fn add_whole(record: &v1::StreamRecord, lines: &mut Vec<u8>) {
        let v1::StreamRecord { seq, time_ms, key, headers, value } = record;
        let or_null =
            |bytes: &Option<Bytes>| bytes.as_deref().map(value_to_json).unwrap_or_default();
        let header = |it: &v1::Header| json!({ "name": it.name, "value": or_null(&it.value) });
        let headers = serde_json::Value::Array(headers.iter().map(header).collect());
        let (key, value) = (or_null(key), or_null(value));
        let fields = format!(r#""time_ms":{time_ms},"key":{key},"headers":{headers}"#);
        lines.extend_from_slice(
            format!("{{\"seq\":{seq},{fields},\"value\":{value}}}\n").as_bytes(),
        );
    }

    fn add_value(self, seq: u64, value: &[u8], lines: &mut Vec<u8>) {
        match self {
            Self::Json => {
                // `json!` would build a map for each record, and this crate is not optimised.
                let line = format!(r#"{{"seq":{seq},"value":{}}}"#, value_to_json(value));
                lines.extend_from_slice(line.as_bytes());
            }
            Self::Escaped => escape_line(value, lines),
            Self::Raw | Self::RawAfterWarning => lines.extend_from_slice(value),
        }
        lines.push(b'\n');
    }

    /// Warns once if a value takes more than one of these lines.
    fn note_breaks(&mut self, records: &[v1::StreamRecord], lines: &[u8]) {
        if *self == Self::Raw
            && memchr::memchr_iter(b'\n', lines).count() > records.len()
            && let Some(seq) =
                records.iter().find(|it| it.value().contains(&b'\n')).map(|it| it.seq)
        {
            output::note(&format!(
                "value {seq} has a line break, so it takes several lines: --escaped prints each \
                 value on one line"
            ));
            *self = Self::RawAfterWarning;
        }
    }
}

/// Returns a value as JSON. A value that is not text has two forms: that of the HTTP API, and that
/// of `values.log`.
pub(crate) fn value_to_json(value: &[u8]) -> serde_json::Value {
    match std::str::from_utf8(value) {
        Ok(text) => text.into(),
        Err(_) => json!({
            "base64": BASE64_STANDARD.encode(value),
            "escaped": String::from_utf8_lossy(&shown(value)),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_has_text_as_it_is_and_other_values_in_two_forms() {
        for (value, expected) in [
            (&b"a \"b\"\n"[..], r#"{"seq":7,"value":"a \"b\"\n"}"#),
            (
                b"a\xff\xfe\n",
                r#"{"seq":7,"value":{"base64":"Yf/+Cg==","escaped":"a\\xff\\xfe\\n"}}"#,
            ),
        ] {
            let mut line = Vec::new();
            Format::Json.add_value(7, value, &mut line);
            assert_eq!(String::from_utf8(line).unwrap(), format!("{expected}\n"));
        }
    }
}
