//! The options of `tercet import`.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args as ClapArgs, Subcommand, ValueEnum};
use tercet_text::{parse_duration, parse_size};

use crate::config::parse_timeout;
use crate::operate::args::OperatorArgs;

#[derive(Subcommand, Debug)]
pub(crate) enum ImportCommand {
    /// Show what would be copied, and what would not fit; it changes nothing
    Plan(ImportArgs),
    /// Create the topics, and copy their records and settings; it can be stopped, and run again
    Copy {
        #[command(flatten)]
        import: ImportArgs,
        /// Go on with new records, until Ctrl-C or until the import is finished
        #[arg(short, long)]
        follow: bool,
    },
    /// Compare the offset, time, key, value and headers of each record on both clusters
    Verify(ImportArgs),
    /// Copy the rest and the offsets of groups, and open the topics for producers
    #[command(
        after_help = "Stop the producers first, and then the consumers. It can be run again after a failure."
    )]
    Finish {
        #[command(flatten)]
        import: ImportArgs,
        /// How long the source must get no records or commits
        #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_duration)]
        still_for: Duration,
    },
}

#[derive(ClapArgs, Debug)]
pub(crate) struct ImportArgs {
    /// Properties of a Java or librdkafka client of the source
    #[arg(long, value_name = "FILE")]
    pub(crate) from: PathBuf,
    /// Names of topics; 'shop-*' stands for all that begin with shop-
    #[arg(value_name = "TOPIC", required = true, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) topics: Vec<String>,
    /// Give the topics this setting instead of the source's, such as retention.ms=-1
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_setting)]
    pub(crate) set: Vec<(String, String)>,
    /// Leave this group on the source; the name may end in *
    #[arg(long, value_name = "NAME")]
    pub(crate) skip_group: Vec<String>,
    /// Copy at most so many bytes a second, such as 20MB
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    pub(crate) rate: Option<u64>,
    /// Go on despite a difference from the source
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    pub(crate) accept: Vec<Difference>,
    /// Give up after this time without progress, unless the copy follows; a request to a broker may take 30s
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse_timeout)]
    pub(crate) timeout: Duration,
    #[command(flatten)]
    pub(crate) cluster: OperatorArgs,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Difference {
    /// A record without a time gets the time 0
    MissingTimes,
    /// A copy that has lagged for longer than delete.retention.ms may keep deleted keys
    MissedTombstones,
    /// A group moves without its offsets in other topics
    PartialGroups,
    /// The groups that this user may not describe stay on the source
    HiddenGroups,
    /// The offsets that a group has on Tercet are replaced
    ReplacedOffsets,
    /// retention.bytes deletes records as soon as the topic is opened
    SizeLimits,
    /// The copy was trimmed further than its source
    Trims,
    /// The last offsets of a compacted partition count as a gap if the source sends nothing for them
    EndGaps,
    /// Bytes that are not UTF-8 in the name of a header become U+FFFD
    HeaderNames,
}

fn parse_setting(text: &str) -> Result<(String, String), String> {
    let (name, value) =
        text.split_once('=').ok_or("write a name and a value, as in retention.ms=-1")?;
    Ok((name.trim().to_owned(), value.to_owned()))
}

fn parse_rate(text: &str) -> Result<u64, String> {
    let rate = parse_size(text.strip_suffix("/s").unwrap_or(text))?;
    if rate < 1000 {
        Err("give at least 1kB; for no limit, leave it out".to_owned())
    } else {
        Ok(rate)
    }
}
