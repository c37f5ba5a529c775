//! The options of the commands that watch a cluster, and change it.

use std::net::IpAddr;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args as ClapArgs, Subcommand};

use crate::cli::nodes::{Nodes, config_from_environment};
use crate::config::parse_node;

#[derive(ClapArgs, Debug)]
pub(crate) struct MembersArgs {
    /// Print the members as they stand in a configuration file
    #[arg(long, conflicts_with = "json")]
    pub(crate) toml: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct StatusArgs {
    /// Repeat every second
    #[arg(short, long)]
    pub(crate) watch: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(ClapArgs, Debug)]
#[command(mut_arg("config", config_from_environment))]
pub(crate) struct OperatorArgs {
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(ClapArgs, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct TransactionsArgs {
    #[command(subcommand)]
    pub(crate) command: Option<TransactionsCommand>,
    #[command(flatten)]
    pub(crate) cluster: OperatorArgs,
}

#[derive(Subcommand, Debug)]
pub(crate) enum TransactionsCommand {
    /// Abort an open transaction, and fence its producer
    Abort(AbortArgs),
}

#[derive(ClapArgs, Debug)]
pub(crate) struct AbortArgs {
    /// Transactional id of its producer
    pub(crate) id: String,
    /// Name of the client, if several have this id
    #[arg(long, value_name = "NAME")]
    pub(crate) client: Option<String>,
    #[command(flatten)]
    pub(crate) cluster: OperatorArgs,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct TrimArgs {
    /// Name of the stream [default: default]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) stream: Option<String>,
    /// First sequence number to keep; the next one that will be given deletes all values
    #[arg(long, value_name = "SEQ", required_unless_present_any = ["before_offset", "keep", "older_than"])]
    pub(crate) before: Option<u64>,
    /// The same with Kafka's offset, as `tercet topics` prints it
    #[arg(long, value_name = "OFFSET", value_parser = crate::topics::args::parse_offset, conflicts_with_all = ["before", "keep", "older_than"])]
    pub(crate) before_offset: Option<u64>,
    /// Number of the latest values to keep
    #[arg(long, value_name = "N", conflicts_with = "before")]
    pub(crate) keep: Option<u64>,
    /// Age from which values go, such as 7d; it does not pass while no node runs
    #[arg(long, value_name = "TIME", value_parser = tercet_text::parse_age_limit, conflicts_with_all = ["before", "keep"])]
    pub(crate) older_than: Option<Duration>,
    /// Also delete a queue's unfinished jobs, and the live keys of a topic that is only compacted
    #[arg(long)]
    pub(crate) accept_loss: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(Subcommand, Debug)]
pub(crate) enum MemberCommand {
    /// Add a machine, which starts with an empty data directory
    #[command(after_help = "Example:\n  tercet member add 4 --peer 10.0.0.4:7201\n\n\
Start the node before or after this. It gets the log, and votes when it has all of it.")]
    Add {
        #[command(flatten)]
        at: MemberAt,
        /// Never give it a vote
        #[arg(long)]
        learner: bool,
    },
    /// Put a new machine, with an empty data directory, in the place of another one
    #[command(after_help = "Example:\n  tercet member replace 3 --peer 10.0.0.9:7201")]
    Replace {
        #[command(flatten)]
        at: MemberAt,
        /// Even if the earlier machine is alive: its data directory then counts for nothing
        #[arg(long)]
        yes: bool,
    },
    /// Change the address of a machine that keeps its data directory
    Move {
        #[command(flatten)]
        at: MemberAt,
    },
    /// Remove a member; its node ends by itself
    Remove {
        /// Node, such as 4 or n4
        #[arg(value_name = "NODE", value_parser = parse_node)]
        node: u32,
        #[command(flatten)]
        nodes: Nodes,
    },
}

#[derive(ClapArgs, Debug)]
pub(crate) struct MemberAt {
    /// Node, such as 4 or n4
    #[arg(value_name = "NODE", value_parser = parse_node)]
    pub(crate) node: u32,
    /// Address at which the machine listens for the other nodes
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) peer: String,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct TransferArgs {
    /// Node that becomes the leader, such as n2 [default: the most up-to-date one]
    #[arg(value_name = "NODE", value_parser = parse_node)]
    pub(crate) leader: Option<u32>,
    /// The same as NODE
    #[arg(long, value_name = "NODE", value_parser = parse_node, conflicts_with = "leader")]
    pub(crate) to: Option<u32>,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

/// Parses the name of a cluster that is also the name of a file.
pub(crate) fn parse_name(name: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if !name.chars().all(is_plain) {
        return Err("a name has letters, digits, - and _".to_owned());
    }
    Ok(name.to_owned())
}

/// Parses the address of a machine, and returns it as it stands before a port.
pub(crate) fn parse_host(host: &str) -> Result<String, String> {
    match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V6(address)) => Ok(format!("[{address}]")),
        _ if host.is_empty() || host.contains([':', '/', '"', '\\']) => {
            Err("a machine's address has no port, such as 10.0.0.1 or log1.example".to_owned())
        }
        _ => Ok(host.to_owned()),
    }
}
