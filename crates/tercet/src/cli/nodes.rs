//! The options that name the cluster of a command.

use std::path::PathBuf;

use clap::{Arg, Args as ClapArgs};

use super::discovery::{NODES, parse_place};

/// The addresses of a cluster.
#[derive(ClapArgs, Debug, Clone)]
pub(crate) struct Nodes {
    /// Client addresses of the nodes; some of them are enough. n2 is the second one in --config, in
    /// TERCET_NODES, or in the default [default: those in TERCET_URL, which `tercet token` prints for a cluster with
    /// a secret, or else 127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103]
    #[arg(
        long = "node",
        env = NODES,
        value_delimiter = ',',
        value_name = "ADDR",
        value_parser = parse_place
    )]
    pub(crate) nodes: Vec<String>,
    /// Configuration file of the cluster, instead of TERCET_URL. It has the addresses, and its secret
    /// gives all permissions
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}

/// Lets `--config` of [`Nodes`] come from the environment. A client's command must not: the variable is
/// set for `serve` and `token`, and would replace the client's own token.
pub(crate) fn config_from_environment(config: Arg) -> Arg {
    config.env("TERCET_CONFIG")
}
