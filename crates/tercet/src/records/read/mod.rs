//! `tercet read` and `tercet tail`.
//!
//! Both turn their flags into a [`Selection`], and print what the client's reader returns for it.
//! `tail -n 3` is `read --last 3`, and without `--stream` the stream is `default`. Failover is the
//! reader's job. `stream` prints one stream, and `topic` all partitions of a topic.
//!
//! A consumer's position is stored after the records before it are on disk, or taken from the pipe. So a crash or a
//! closed pipe repeats records, and skips none:
//!
//! ```text
//! $ tercet read --consumer billing --limit 2    prints records 1 and 2, then stores position 3
//! $ tercet read --consumer billing              prints from record 3 on, and crashes
//! $ tercet read --consumer billing              prints from record 3 on again
//! ```

mod format;
mod outage;
pub(crate) mod search;
mod stream;
mod topic;

use tercet_client::{ApiError, Client, DEFAULT_STREAM, ReadOptions, Reason, Start, StreamHandle};
use tercet_lines::{Fields, Forms, TopicPartition};

use self::format::Format;
use self::stream::Printer;
use super::args::{ReadArgs, TailArgs};
use super::pipe;
use crate::cli::connect::open;
use crate::groups::{check_no_members, shell_word};
use crate::output::{self, Failure, api_failure, change_failure, read_failure};

pub(crate) use self::search::{get, search};

pub(crate) async fn read(args: ReadArgs, json: bool) -> anyhow::Result<u8> {
    let ReadArgs {
        source,
        partition,
        consumer,
        from,
        offset,
        since,
        last,
        limit,
        local,
        escaped,
        forms,
        nodes,
    } = args;
    let client = open(&nodes)?;
    if let Some(note) = since.as_ref().and_then(|time| time.note.as_ref()) {
        output::note(&format!("--since {note}"));
    }
    let since = since.map(|time| Start::SinceMs(time.ms));
    let start =
        from.or(offset).map(start_at).or(since).or(last.map(Start::Last)).unwrap_or_default();
    let mut options = ReadOptions::default();
    (options.limit, options.local) = (limit, local);
    let (topic, stream) = source.into_parts();
    let what =
        Selection { stream, partition, partition_count: None, consumer, start, options, forms };
    print(&client, topic, what, Format::new(json, escaped, forms)).await
}

pub(crate) async fn tail(args: TailArgs, json: bool) -> anyhow::Result<u8> {
    let TailArgs {
        source,
        partition,
        consumer,
        from,
        offset,
        lines,
        follow,
        escaped,
        forms,
        nodes,
    } = args;
    let (client, start) = (open(&nodes)?, from.or(offset).map_or(Start::Last(lines), start_at));
    let mut options = ReadOptions::default();
    options.follow = follow;
    let (topic, stream) = source.into_parts();
    let what =
        Selection { stream, partition, partition_count: None, consumer, start, options, forms };
    print(&client, topic, what, Format::new(json, escaped, forms)).await
}

/// Returns the start that `--from` names. 0 is the first value that is left.
const fn start_at(from: u64) -> Start {
    if from == 0 { Start::First } else { Start::Seq(from) }
}

/// The records to print.
#[derive(Clone)]
struct Selection {
    /// The name of the stream, if the user gave one.
    stream: Option<String>,
    /// The number of that stream in its topic, if the user has named a topic.
    partition: Option<u32>,
    /// The number of partitions in that topic, once it is known.
    partition_count: Option<u32>,
    /// The consumer, whose position goes before `start`.
    consumer: Option<String>,
    start: Start,
    options: ReadOptions,
    forms: Forms,
}

impl Selection {
    /// Returns whether the user has named neither a stream, nor a consumer, nor a time.
    const fn is_plain(&self) -> bool {
        self.stream.is_none() && self.consumer.is_none() && !matches!(self.start, Start::SinceMs(_))
    }

    /// Returns the same selection in one partition. The messages need a name that means only that.
    fn of_partition(&self, topic: &StreamHandle, number: u32) -> Self {
        let stream = Some(topic.partition(number).name().to_owned());
        Self { stream, partition: Some(number), ..self.clone() }
    }

    const fn fields(&self) -> Fields {
        match (self.partition, &self.stream) {
            (Some(number), _) => {
                Fields::OfPartition(TopicPartition { number, count: self.partition_count })
            }
            (None, Some(_)) => Fields::All,
            (None, None) if self.options.values_only => Fields::Value,
            (None, None) => Fields::ValueFirst,
        }
    }

    /// Converts the error of storing an offset.
    fn store_failure(&self, error: &ApiError) -> anyhow::Error {
        let name = self.consumer.as_deref().unwrap_or_default();
        if error.reason == Reason::Conflict {
            let why = format!(
                "{error}\nanother process has moved the position of {name}: give each reader a \
                 consumer of its own"
            );
            return Failure::new(1, why).into();
        }
        change_failure(error).context(format!("{name} may get the last records again"))
    }

    /// Converts the error of a read, with the remedy for a consumer that a trim has overtaken.
    fn failure(&self, error: &ApiError) -> anyhow::Error {
        if error.is_behind_transaction() {
            return held_back(error);
        }
        let (Some(name), Reason::Trimmed) = (&self.consumer, error.reason) else {
            return if self.is_plain() { api_failure(error) } else { read_failure(error) };
        };
        let (missed, next_step) = if error.is_missed_tombstone() {
            ("deletions", "begin again")
        } else {
            ("records", "go on with those that are left")
        };
        let word = shell_word(name);
        let stream = self.stream.as_deref().unwrap_or(DEFAULT_STREAM);
        let command = match stream.split_once(':') {
            // A table of the whole topic needs all partitions again.
            Some((topic, _)) if self.partition.is_some() && error.is_missed_tombstone() => {
                format!("tercet group reset {word} first --topic {topic}")
            }
            Some(_) | None => format!("tercet consumer set {word} first --stream {stream}"),
        };
        let why = format!(
            "{}\n{name} has missed {missed}: `{command}` lets it {next_step}",
            read_failure(error)
        );
        Failure::new(1, why).into()
    }

    /// Converts the error of a read that did not begin.
    fn start_failure(&self, error: &ApiError) -> anyhow::Error {
        let why = match (self.start, error.first_seq, error.next_seq) {
            _ if error.is_behind_transaction() => return held_back(error),
            (Start::Seq(from), first, next)
                if self.consumer.is_none()
                    && let Some((number, other)) = self.partition.zip(first.or(next)) =>
            {
                let side = if first.is_some() { "begins" } else { "ends" };
                format!(
                    "there is no offset {}: partition {number} {side} at {}",
                    from - 1,
                    other - 1
                )
            }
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

/// Prints the records of a topic or else of one stream, and returns the exit code.
async fn print(
    client: &Client,
    topic: Option<String>,
    what: Selection,
    format: Format,
) -> anyhow::Result<u8> {
    // Once glibc has freed a block of this size, it keeps smaller ones. Otherwise it would return the
    // buffers of each page to the system, and fault them in again.
    drop(std::hint::black_box(Vec::<u8>::with_capacity(4 << 20)));
    if let Some(topic) = topic {
        return topic::print(&client.stream(topic), what, format).await.map(|()| 0);
    }
    if what.partition.is_some() {
        return Err(Failure::new(2, "--partition needs the name of a topic").into());
    }
    let stream = client.stream(what.stream.as_deref().unwrap_or_default());
    let is_bare = what.stream.as_ref().is_some_and(|name| !name.contains(':'));
    // If this fails or is out of date, the read fails, too, and says why.
    if is_bare && stream.partition_count().await.is_ok_and(|count| count > 1) {
        return topic::print(&stream, what, format).await.map(|()| 0);
    }
    let follows_topic = is_bare && what.options.follow;
    let mut first = stream.clone();
    // With its id, the first partition goes on when the topic gets more.
    if follows_topic && let Ok(info) = stream.info().await {
        first = stream.with_id(info.id);
    }
    let printer = Printer::open(first, what.clone(), format).await?;
    if let Some(name) = &what.consumer {
        check_no_members(&stream, name).await.map_err(|why| Failure::new(1, why))?;
    }
    if follows_topic {
        return topic::follow_from_one(&stream, printer).await.map(|()| 0);
    }
    printer.finish().await.map(|()| 0)
}

/// Converts the error of a read behind an open transaction. A later attempt may succeed.
fn held_back(error: &ApiError) -> anyhow::Error {
    Failure::new(3, read_failure(error).to_string()).into()
}

/// Waits until the lines that were printed are on disk, or taken from the pipe. Only then may a position be stored.
async fn await_delivered() -> std::io::Result<()> {
    // Without this, a power cut could keep the position and lose the lines.
    if output::goes_to_a_file() {
        output::sync()?;
    }
    pipe::await_taken().await
}
