//! The options of the commands that show, reset and delete groups.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args as ClapArgs, Subcommand, ValueEnum};

use crate::cli::nodes::Nodes;
use crate::topics::args::{
    Place, parse_consumer, parse_idle, parse_offset, parse_place, parse_since,
};

#[derive(ClapArgs, Debug)]
pub(crate) struct GroupsArgs {
    /// Show only this group, with its members and its offset in each partition
    pub(crate) name: Option<String>,
    /// List only the groups whose names begin with this
    #[arg(long, value_name = "TEXT", conflicts_with = "name")]
    pub(crate) prefix: Option<String>,
    /// List only the groups whose names contain this, in any case
    #[arg(long, value_name = "TEXT", conflicts_with = "name")]
    pub(crate) contains: Option<String>,
    /// Order of the list; the greatest lag, or the oldest unread record, comes first
    #[arg(long, default_value = "name", ignore_case = true, conflicts_with = "name")]
    pub(crate) sort: GroupOrder,
    /// List only the groups that read this topic
    #[arg(long, value_name = "NAME", conflicts_with = "name", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) topic: Option<String>,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
pub(crate) enum GroupOrder {
    Name,
    Lag,
    Age,
}

#[derive(Subcommand, Debug)]
pub(crate) enum GroupCommand {
    /// Move the offsets of a group in all partitions, or in one; a group with members is not moved
    #[command(
        after_help = "Examples:\n  tercet group reset fraud first   (reads everything again)\n  \
tercet group reset fraud 15m --topic payments --dry-run\n  tercet group reset fraud end   (skips all that is there)\n  \
tercet group reset fraud --topic payments --partition 3 --offset 149000"
    )]
    Reset(ResetArgs),
    /// Move a group past its next record in one partition; a group with members is not moved
    #[command(
        after_help = "Examples:\n  tercet group skip fraud   (if only one partition has unread records)\n  \
tercet group skip fraud --topic payments --partition 3 --offset 149593   (safe to repeat)"
    )]
    Skip(SkipArgs),
    /// Delete groups with their offsets, and print their names; a group with members is not deleted
    #[command(after_help = "Examples:\n  tercet group delete fraud\n  \
tercet group delete --idle 7d --dry-run\n  tercet group delete --prefix test-")]
    Delete(DeleteGroupsArgs),
}

#[derive(ClapArgs, Debug)]
pub(crate) struct ResetArgs {
    /// Name of the group
    #[arg(value_parser = parse_consumer)]
    pub(crate) name: String,
    /// first, end, a time such as 2026-12-24T18:00Z, or an age such as 15m
    #[arg(value_parser = parse_reset, required_unless_present = "offset")]
    pub(crate) to: Option<Place>,
    /// Only in this topic; with it, the group may be new [default: all in which it has an offset]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) topic: Option<String>,
    /// With --offset: the partition of that topic
    #[arg(long, value_name = "N", requires = "offset", conflicts_with = "to")]
    pub(crate) partition: Option<u32>,
    /// Kafka's offset of the next record to read there, as `tercet groups` prints it
    #[arg(long, value_parser = parse_offset, requires_all = ["topic", "partition"], conflicts_with = "to")]
    pub(crate) offset: Option<u64>,
    /// Print the new offsets, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct SkipArgs {
    /// Name of the group
    #[arg(value_parser = parse_consumer)]
    pub(crate) name: String,
    /// The topic, if the group has unread records in several
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) topic: Option<String>,
    /// The partition, if the group has unread records in several
    #[arg(long, value_name = "N")]
    pub(crate) partition: Option<u32>,
    /// Skip only if the group's next record has this offset of Kafka
    #[arg(long, value_parser = parse_offset)]
    pub(crate) offset: Option<u64>,
    /// Print what would be skipped, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct DeleteGroupsArgs {
    /// Names of the groups
    #[arg(required_unless_present_any = ["idle", "prefix"], conflicts_with_all = ["idle", "prefix", "dry_run"])]
    pub(crate) names: Vec<String>,
    /// All Kafka groups that have had no members and have stored no offset for this long, such as 7d.
    /// Without --prefix, only those whose records are gone
    #[arg(long, value_name = "TIME", value_parser = parse_idle)]
    pub(crate) idle: Option<Duration>,
    /// The Kafka groups without members whose names begin with this
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) prefix: Option<String>,
    /// With --idle or --prefix: print the names, and delete nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

/// Its error does not offer a sequence number, which a reset refuses.
pub(crate) fn parse_reset(text: &str) -> Result<Place, String> {
    parse_place(text).map_err(|why| match parse_since(text) {
        Ok(_) => why,
        Err(_) => {
            "give first, end, a time such as 2026-12-24T18:00Z, or an age such as 15m".to_owned()
        }
    })
}
