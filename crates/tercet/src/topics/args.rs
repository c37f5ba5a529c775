//! The options of the commands that list and change streams and consumers, and the parsers of the
//! options that `submit`, `read` and `tail` have for streams.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args as ClapArgs, Subcommand, ValueEnum};
use tercet_client::v1;
use tercet_text::{Time, interpret_time, interpret_zoned_time, parse_duration, show_time};

use crate::cli::nodes::Nodes;

#[derive(ClapArgs, Debug)]
pub(crate) struct StreamsArgs {
    /// Show only this one, in detail
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: Option<String>,
    /// List only those whose names begin with this
    #[arg(long, value_name = "TEXT", conflicts_with = "name")]
    pub(crate) prefix: Option<String>,
    /// List only those whose names contain this, in any case
    #[arg(long, value_name = "TEXT", conflicts_with = "name")]
    pub(crate) contains: Option<String>,
    /// Order of the list; the largest come first
    #[arg(long, default_value = "name", ignore_case = true, conflicts_with = "name")]
    pub(crate) sort: StreamOrder,
    /// Show what one node knows; works without a leader
    #[arg(long)]
    pub(crate) local: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
pub(crate) enum StreamOrder {
    Name,
    #[value(alias = "bytes")]
    Size,
    Records,
}

#[derive(Subcommand, Debug)]
pub(crate) enum StreamCommand {
    /// Create a stream; the first submit does that, too, without limits
    #[command(after_help = "Examples:\n  tercet stream create clicks --retention-age 7d\n  \
tercet stream create prices --compact\n  tercet stream create payments --partitions 4\n\n\
It also succeeds if the stream exists with the same settings.")]
    Create(StreamLimits),
    /// Change the limits, the compaction or the partitions of a stream; what is not named stays
    #[command(
        group = ArgGroup::new("limits").args(["age_ms", "bytes", "records", "partitions", "compact", "no_compact", "tombstone_retention", "compaction_lag"]).required(true).multiple(true),
        after_help = "Example:\n  tercet stream set clicks --retention-size 10GiB --retention-age none"
    )]
    Set(StreamLimits),
    /// Compact a stream now, and wait until that is done; the leader also does it by itself
    #[command(after_help = "Example:\n  tercet stream compact prices")]
    Compact {
        /// Name of a stream that was created or set with --compact
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// Time limit for the wait; the pass goes on after it
        #[arg(long, default_value = "10m", value_name = "TIME", value_parser = crate::config::parse_timeout)]
        timeout: Duration,
        /// Return when the pass is requested
        #[arg(long, conflicts_with = "timeout")]
        no_wait: bool,
        #[command(flatten)]
        nodes: Nodes,
    },
    /// Delete a stream with its records, its partitions and the offsets of its consumers
    #[command(after_help = "Only a backup brings it back: run `tercet backup` first.")]
    Delete {
        /// Name of the stream
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        #[command(flatten)]
        nodes: Nodes,
    },
}

/// A stream with its limits and its compaction. As on the wire, 0 stands for no limit.
#[derive(ClapArgs, Debug)]
pub(crate) struct StreamLimits {
    /// Name of the stream: up to 249 letters, digits, dots, underscores and hyphens
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: String,
    /// Age from which records are deleted, such as 7d, or none
    #[arg(long = "retention-age", value_name = "TIME", value_parser = parse_age_limit)]
    pub(crate) age_ms: Option<u64>,
    /// Size above which the oldest records are deleted, such as 10GiB, or none
    #[arg(long = "retention-size", value_name = "SIZE", value_parser = parse_size_limit)]
    pub(crate) bytes: Option<u64>,
    /// Number of the latest records to keep, or none
    #[arg(long = "retention-records", value_name = "N", value_parser = parse_count_limit)]
    pub(crate) records: Option<u64>,
    /// Number of partitions, among which a Kafka group shares the work. None can be removed, and more of
    /// them send a key to another one
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(tercet_streams::PARTITIONS_MAX)))]
    pub(crate) partitions: Option<u32>,
    /// Keep only the latest record of each key. Every new record then needs a key, and sequence numbers
    /// get holes
    #[arg(long)]
    pub(crate) compact: bool,
    /// Do not compact; the holes that are there stay
    #[arg(long, conflicts_with = "compact")]
    pub(crate) no_compact: bool,
    /// How long a compacted stream keeps a tombstone, so that readers see the deletion [default: 1d]
    #[arg(long, value_name = "TIME", value_parser = parse_with_unit)]
    pub(crate) tombstone_retention: Option<Duration>,
    /// Age before which compaction removes no record [default: 0]
    #[arg(long, value_name = "TIME", value_parser = parse_with_unit)]
    pub(crate) compaction_lag: Option<Duration>,
    /// Let a stream that is only compacted get a limit, which deletes live keys
    #[arg(long)]
    pub(crate) accept_loss: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(Subcommand, Debug)]
pub(crate) enum ConsumerCommand {
    /// Set the next record that a consumer reads
    #[command(after_help = "Examples:\n  tercet consumer set billing 58 --stream orders\n  \
tercet consumer set billing end --stream orders   (skips all that is there)")]
    Set {
        #[command(flatten)]
        consumer: ConsumerOf,
        /// Sequence number, first, end, or a time such as 2026-12-24T18:00Z or 15m
        #[arg(value_parser = parse_place, required_unless_present = "offset")]
        position: Option<Place>,
        /// Kafka's offset instead, as `tercet groups` prints it
        #[arg(long, value_parser = parse_offset, conflicts_with = "position")]
        offset: Option<u64>,
    },
    /// Delete the offset of a consumer; it then begins with the first record that is left
    Delete(ConsumerOf),
    /// Delete the offsets of idle consumers and Kafka groups, and print their names; an offset whose
    /// records remain goes only if its consumer is named
    #[command(after_help = "Examples:\n  tercet consumer prune --idle 7d --dry-run\n  \
tercet consumer prune --idle 1h --name-prefix test-")]
    Prune(PruneArgs),
}

#[derive(ClapArgs, Debug)]
pub(crate) struct PruneArgs {
    /// Only these consumers, even if their records remain
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) names: Vec<String>,
    /// Only the consumers whose names begin with this, even if their records remain
    #[arg(long, value_name = "TEXT", conflicts_with = "names", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name_prefix: Option<String>,
    /// How long a consumer must have stored no offset and had no members, such as 7d
    #[arg(long, value_name = "TIME", value_parser = parse_idle)]
    pub(crate) idle: Duration,
    /// Only the offsets in streams whose names begin with this
    #[arg(long, value_name = "TEXT")]
    pub(crate) prefix: Option<String>,
    /// Print the names, and delete nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

/// A bare number would count as seconds, and delete nearly everything.
pub(crate) fn parse_idle(text: &str) -> Result<Duration, String> {
    if text.trim().parse::<f64>().is_ok() {
        return Err(format!("give the unit, such as {0}s or {0}d", text.trim()));
    }
    parse_duration(text)
}

/// Kafka's settings count in milliseconds, so a bare number is ambiguous.
fn parse_with_unit(text: &str) -> Result<Duration, String> {
    if text.trim() == "0" { Ok(Duration::ZERO) } else { parse_idle(text) }
}

#[derive(ClapArgs, Debug)]
pub(crate) struct ConsumerOf {
    /// Name of the consumer
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: String,
    /// Name of its stream
    #[arg(long, value_name = "NAME", default_value = "default", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) stream: String,
    /// Change the offset even if a Kafka group of this name has members
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

/// A position as a user names it.
#[derive(Clone, Debug)]
pub(crate) enum Place {
    First,
    Seq(u64),
    /// A time in milliseconds since 1970.
    Since(u64),
    End,
}

/// Also takes the words of Kafka's tools.
pub(crate) fn parse_place(text: &str) -> Result<Place, String> {
    match (text.trim().to_ascii_lowercase().as_str(), text.trim().parse()) {
        ("first" | "start" | "earliest", _) => Ok(Place::First),
        ("end" | "latest", _) => Ok(Place::End),
        (_, Ok(seq @ 1..)) => Ok(Place::Seq(seq)),
        (_, Err(_)) if parse_since(text).is_ok() => parse_past(text).map(Place::Since),
        _ => Err("a position is a sequence number from 1, or first, or end, or a time such as \
                  2026-12-24T18:00Z, or an age such as 15m"
            .to_owned()),
    }
}

/// Parses the time or the age to which an offset moves. Nothing in it is guessed.
fn parse_past(text: &str) -> Result<u64, String> {
    if parse_duration(text).is_ok() {
        return Ok(parse_since(text)?.ms);
    }
    let now = SystemTime::now();
    let ms = interpret_zoned_time(text, now)?;
    if UNIX_EPOCH + Duration::from_millis(ms) > now {
        return Err(format!("{} is in the future: to skip all records, say end", show_time(ms)));
    }
    Ok(ms)
}

/// Parses an offset of Kafka, and returns its sequence number.
pub(crate) fn parse_offset(text: &str) -> Result<u64, &'static str> {
    let offset = text.trim().parse::<u64>().ok();
    offset.and_then(|offset| offset.checked_add(1)).ok_or("an offset is a number from 0")
}

fn parse_limit(text: &str, parse: fn(&str) -> Result<u64, String>) -> Result<u64, String> {
    if text.trim().eq_ignore_ascii_case("none") {
        return Ok(0);
    }
    match parse(text).map_err(|why| format!("{why}; none stands for no limit"))? {
        0 => Err("0 would delete all records: none stands for no limit".to_owned()),
        limit => Ok(limit),
    }
}

fn parse_age_limit(text: &str) -> Result<u64, String> {
    parse_limit(text, |text| {
        let age = tercet_text::parse_age_limit(text)?;
        if age.as_millis() == 0 && !age.is_zero() {
            return Err("the least age is 1ms".to_owned());
        }
        Ok(u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
    })
}

fn parse_size_limit(text: &str) -> Result<u64, String> {
    parse_limit(text, tercet_text::parse_size_limit)
}

fn parse_count_limit(text: &str) -> Result<u64, String> {
    parse_limit(text, crate::config::parse_number)
}

/// Checks the name of a consumer. The node would refuse it only after the first records are printed.
pub(crate) fn parse_consumer(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Err("a name is not empty".to_owned());
    }
    text.parse::<tercet_streams::ConsumerName>().map(|_| text.to_owned())
}

/// Parses `NAME=VALUE`.
pub(crate) fn parse_header(text: &str) -> Result<v1::Header, String> {
    let parts = text.split_once('=').filter(|(name, _)| !name.is_empty());
    let (name, value) = parts.ok_or("a header is NAME=VALUE, such as type=refund")?;
    Ok(v1::Header { name: name.to_owned(), value: Some(value.to_owned().into()) })
}

/// Parses a time, or a duration before now.
pub(crate) fn parse_since(text: &str) -> Result<Time, String> {
    let now = SystemTime::now();
    let ago = |age| {
        let time = now.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(age);
        u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
    };
    match interpret_time(text, now) {
        Ok(Time { ms, note }) if ms > ago(Duration::ZERO) => {
            let taken = note.map_or(String::new(), |note| format!("{note}\n"));
            let note = format!(
                "{taken}{} is in the future: all records from before it are skipped",
                show_time(ms)
            );
            Ok(Time { ms, note: Some(note) })
        }
        Ok(time) => Ok(time),
        Err(why) => {
            let age = parse_duration(text).map_err(|_| format!("{why}, nor an age such as 15m"))?;
            Ok(Time { ms: ago(age), note: None })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_word_none_removes_a_limit() {
        for parse in [parse_age_limit, parse_size_limit, parse_count_limit] {
            assert_eq!(["none", "None"].map(parse), [Ok(0), Ok(0)]);
            for text in ["0", "", "-1", "never"] {
                assert!(parse(text).unwrap_err().ends_with("none stands for no limit"), "{text}");
            }
        }
        assert!(parse_age_limit("10us").unwrap_err().starts_with("the least age is 1ms"));
        assert_eq!((parse_age_limit("2s"), parse_size_limit("1KiB")), (Ok(2000), Ok(1024)));
    }

    #[test]
    fn a_header_is_split_at_its_first_equals_sign() {
        let header = parse_header("query=a=ü").unwrap();
        assert_eq!((header.name.as_str(), header.value()), ("query", "a=ü".as_bytes()));
        assert_eq!(parse_header("empty=").unwrap().value.as_deref(), Some(&b""[..]));
        assert!(parse_header("plain").is_err() && parse_header("=value").is_err());
    }

    #[test]
    fn the_word_for_a_place_may_have_any_case() {
        for text in ["First", "EARLIEST", "start\r"] {
            assert!(matches!(parse_place(text), Ok(Place::First)), "{text}");
        }
        assert!(matches!(parse_place("End"), Ok(Place::End)));
    }

    #[test]
    fn an_offset_moves_to_no_time_that_needs_a_guess() {
        assert!(matches!(parse_place("1970-01-02T00:00Z"), Ok(Place::Since(86_400_000))));
        assert!(matches!(parse_place("15m"), Ok(Place::Since(_))));
        assert!(parse_place("2001-12-30").unwrap_err().contains("has no zone"));
        assert!(parse_place("2962-12-30T00:00Z").unwrap_err().ends_with("say end"));
    }

    #[test]
    fn a_time_in_the_future_gets_a_note() {
        let is_noted =
            |text| parse_since(text).unwrap().note.is_some_and(|it| it.contains("future"));
        assert_eq!(["2962-12-30", "2962-12-30T00:00Z"].map(is_noted), [true; 2]);
        assert_eq!(["2001-12-30", "today", "0s"].map(is_noted), [false; 3]);
    }

    #[test]
    fn since_is_a_time_or_an_age() {
        let parse_since = |text| parse_since(text).map(|time| time.ms);
        assert_eq!(parse_since("1970-01-02"), Ok(86_400_000));
        assert_eq!(parse_since("1970-01-01T00:00:01Z"), Ok(1000));
        assert!(parse_since("2h").unwrap() + 3_600_000 <= parse_since("1h").unwrap());
        assert_eq!(parse_since("500years"), Ok(0));
        for text in ["20261224", "1798135200", "58", ""] {
            assert!(parse_since(text).unwrap_err().contains("is not a time"), "{text}");
        }
    }
}
