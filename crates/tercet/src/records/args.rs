//! The options of the commands that append and read.

use std::time::Duration;

use clap::Args as ClapArgs;
use clap::builder::NonEmptyStringValueParser;
use tercet_client::v1;
use tercet_lines::Forms;

use crate::cli::nodes::Nodes;
use crate::config::parse_timeout;
use crate::topics::args::{parse_consumer, parse_header, parse_offset, parse_since};

#[derive(ClapArgs, Debug)]
pub(crate) struct SubmitArgs {
    /// Values to append; `-` reads one value from each line of standard input, as the lines come.
    /// Options may come before or after the values; a value that begins with a hyphen and is not a number must come
    /// after `--`
    #[arg(required_unless_present_any = ["tombstone", "from_json"], allow_negative_numbers = true)]
    pub(crate) values: Vec<String>,
    /// Name of the stream, which the first submit creates [default: default]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) stream: Option<String>,
    /// Record key of each value, by which a stream can be compacted
    #[arg(long, value_name = "KEY")]
    pub(crate) record_key: Option<String>,
    /// Append a record without a value, which deletes its key from a compacted stream
    #[arg(long, requires_all = ["record_key", "stream"], conflicts_with_all = ["values", "escaped"])]
    pub(crate) tombstone: bool,
    /// Header of each value; can be repeated
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = parse_header)]
    pub(crate) headers: Vec<v1::Header>,
    /// Wait until the values are on disk on a quorum, or on all nodes
    #[arg(long, default_value = "quorum", value_parser = ["quorum", "all"])]
    pub(crate) wait: String,
    /// Idempotency key; a retry with the same key appends nothing and returns the first
    /// result
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) key: Option<String>,
    /// Append only if the first value gets this sequence number
    #[arg(long, value_name = "SEQ")]
    pub(crate) expect: Option<u64>,
    /// Time limit, including retries
    #[arg(long, default_value = "10s", value_name = "TIME", value_parser = parse_timeout)]
    pub(crate) timeout: Duration,
    /// The values are escaped as `read --escaped` prints them: \n is a line break, \\ a backslash
    #[arg(long)]
    pub(crate) escaped: bool,
    /// Each line of standard input is a record as `read --json` prints it, and keeps its key, headers,
    /// time and partition. Only `value` is required; `seq` is not kept
    #[arg(long, conflicts_with_all = ["escaped", "tombstone", "record_key", "headers"])]
    pub(crate) from_json: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

/// The topic or the one stream that a command reads.
#[derive(ClapArgs, Debug)]
#[group(multiple = false)]
pub(crate) struct Source {
    /// Name of a topic, which is a stream with all its partitions. Their records are merged by time
    #[arg(value_name = "TOPIC", conflicts_with = "from", value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// The same as TOPIC
    #[arg(long, value_name = "NAME", conflicts_with = "from", value_parser = NonEmptyStringValueParser::new())]
    topic: Option<String>,
    /// Name of one stream, such as orders or its partition orders:3 [default: default]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    stream: Option<String>,
}

impl Source {
    /// Returns the topic and the stream, of which the user has named at most one.
    pub(crate) fn into_parts(self) -> (Option<String>, Option<String>) {
        (self.name.or(self.topic), self.stream)
    }
}

#[derive(ClapArgs, Debug)]
pub(crate) struct ReadArgs {
    #[command(flatten)]
    pub(crate) source: Source,
    /// Only this partition of the topic
    #[arg(long, value_name = "N", conflicts_with = "stream")]
    pub(crate) partition: Option<u32>,
    /// First sequence number [default: the first that is left]
    #[arg(long)]
    pub(crate) from: Option<u64>,
    /// Begin at this offset of Kafka, as `tercet groups` prints it
    #[arg(long, value_parser = parse_offset, conflicts_with_all = ["from", "since", "last", "consumer"])]
    pub(crate) offset: Option<u64>,
    /// Begin with the first value of this time or later, such as 2026-12-24T18:00Z, 2026-12-24,
    /// yesterday, or 15m for 15 minutes ago. The zone is UTC unless the time has one
    #[arg(long, value_name = "TIME", value_parser = parse_since, conflicts_with = "from")]
    pub(crate) since: Option<tercet_text::Time>,
    /// Begin with the last so many values
    #[arg(long, value_name = "N", conflicts_with_all = ["from", "since"])]
    pub(crate) last: Option<u64>,
    /// Begin at the stored offset of this consumer, or else with the first value, and move the
    /// offset past what is printed
    #[arg(long, value_name = "NAME", value_parser = parse_consumer, conflicts_with_all = ["from", "since", "last"])]
    pub(crate) consumer: Option<String>,
    /// Maximum number of values [default: all]
    #[arg(long)]
    pub(crate) limit: Option<u64>,
    /// Read what one node has committed; other nodes may have more
    #[arg(long)]
    pub(crate) local: bool,
    /// Escape line breaks, backslashes and bytes that are not text, as always on a terminal
    #[arg(long)]
    pub(crate) escaped: bool,
    #[command(flatten)]
    pub(crate) forms: Forms,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct TailArgs {
    #[command(flatten)]
    pub(crate) source: Source,
    /// Only this partition of the topic
    #[arg(long, value_name = "N", conflicts_with = "stream")]
    pub(crate) partition: Option<u32>,
    /// Keep printing new values as they come
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Number of values to begin with
    #[arg(short = 'n', long, default_value_t = 10)]
    pub(crate) lines: u64,
    /// Begin with this sequence number instead
    #[arg(long, value_name = "SEQ", conflicts_with = "lines")]
    pub(crate) from: Option<u64>,
    /// Begin at this offset of Kafka instead, as `tercet groups` prints it
    #[arg(long, value_parser = parse_offset, conflicts_with_all = ["from", "lines", "consumer"])]
    pub(crate) offset: Option<u64>,
    /// Begin at the stored offset of this consumer, or else with the first value, and move the
    /// offset past what is printed
    #[arg(long, value_name = "NAME", value_parser = parse_consumer, conflicts_with_all = ["from", "lines"])]
    pub(crate) consumer: Option<String>,
    /// Escape line breaks, backslashes and bytes that are not text, as always on a terminal
    #[arg(long)]
    pub(crate) escaped: bool,
    #[command(flatten)]
    pub(crate) forms: Forms,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}
