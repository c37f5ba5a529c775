//! The options of the commands that set up a cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args as ClapArgs, Subcommand, ValueEnum};
use tercet_server::{ClientName, GroupPattern, Prefix, Right};

use crate::cli::nodes::{Nodes, config_from_environment};
use crate::config::{parse_address, parse_cluster, parse_timeout};
use crate::operate::args::{parse_host, parse_name};
use crate::serve::args::ServeArgs;

#[derive(ClapArgs, Debug)]
pub(crate) struct InitArgs {
    /// Name of the cluster; the file is NAME.toml
    #[arg(value_parser = parse_name)]
    pub(crate) name: String,
    /// Address of each node's machine, without a port
    #[arg(required = true, num_args = 1..=7, value_name = "ADDRESS", value_parser = parse_host)]
    pub(crate) hosts: Vec<String>,
    /// Serve Kafka's clients, too, on port 9092
    #[arg(long)]
    pub(crate) kafka: bool,
}

#[derive(ClapArgs, Debug)]
#[command(mut_arg("config", config_from_environment))]
pub(crate) struct FormArgs {
    /// How long to wait for members that do not run yet
    #[arg(long, default_value = "10s", value_name = "TIME", value_parser = parse_timeout)]
    pub(crate) timeout: Duration,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct TokenArgs {
    #[command(subcommand)]
    pub(crate) command: Option<TokenCommand>,
    /// Configuration file of the cluster
    #[arg(long, required = true, env = "TERCET_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Name of the client. Its entries, keys and audit events have it
    #[arg(long, required = true)]
    pub(crate) name: Option<ClientName>,
    /// Rights of the client: append; read, which changes nothing; monitor, for the status and the metrics;
    /// or operate, which is everything
    #[arg(long, required = true, value_delimiter = ',', value_name = "RIGHT,…")]
    pub(crate) may: Vec<Right>,
    /// Limit the permissions to streams whose names begin with this; can be repeated. Such a token has no
    /// permissions for the cluster itself, such as its status
    #[arg(long = "prefix", value_name = "PREFIX")]
    pub(crate) prefixes: Vec<Prefix>,
    /// A consumer, group or queue whose offsets it may store or whose jobs it may take, such as billing
    /// or 'shop-*'; can be repeated
    #[arg(long = "group", value_name = "NAME")]
    pub(crate) groups: Vec<GroupPattern>,
    /// Time after which the token is not valid any more, such as 90days [default: never]
    #[arg(long, value_name = "TIME", value_parser = parse_timeout)]
    pub(crate) valid_for: Option<Duration>,
    /// Print only the token, for the header "Authorization: Bearer TOKEN" and for passwords
    #[arg(long)]
    pub(crate) bearer: bool,
    /// What to print
    #[arg(long, value_enum, default_value_t = TokenFormat::Url, conflicts_with = "bearer")]
    pub(crate) format: TokenFormat,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TokenFormat {
    /// The value of TERCET_URL
    Url,
    /// The properties of Kafka's Java client and its tools
    Kafka,
    /// Those of librdkafka and of `kcat -F`. They name the file ca.pem, which `tercet ca` prints
    Librdkafka,
}

#[derive(Subcommand, Debug)]
pub(crate) enum TokenCommand {
    /// Revoke all tokens and certificates with a name, on all nodes and for good
    #[command(mut_arg("config", config_from_environment))]
    Revoke {
        /// Name of the client
        name: ClientName,
        #[command(flatten)]
        nodes: Nodes,
    },
}

#[derive(Subcommand, Debug)]
pub(crate) enum ConfigCommand {
    /// Check a file as `serve` does, but without its TERCET_* variables
    Check(CheckArgs),
}

/// A file, and the flags of `serve` that the messages about a file advise.
#[derive(ClapArgs, Debug)]
pub(crate) struct CheckArgs {
    /// Configuration file
    file: PathBuf,
    /// As for `serve`: number of the node
    #[arg(long)]
    id: Option<u8>,
    /// As for `serve`: all nodes with their peer addresses
    #[arg(long, value_name = "ID=ADDR,…", value_parser = parse_cluster)]
    cluster: Option<BTreeMap<u8, String>>,
    /// As for `serve`: client address that other nodes and clients are given
    #[arg(long, value_name = "ADDR", value_parser = parse_address)]
    advertise: Option<String>,
    /// As for `serve`: listen beyond this machine without a secret
    #[arg(long)]
    insecure: bool,
}

impl From<CheckArgs> for ServeArgs {
    fn from(CheckArgs { file, id, cluster, advertise, insecure }: CheckArgs) -> Self {
        Self { config: Some(file), id, cluster, advertise, insecure, ..Self::default() }
    }
}
