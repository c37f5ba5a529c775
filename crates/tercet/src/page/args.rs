//! The options of `tercet page`.

use clap::Args as ClapArgs;
use tercet_server::Right;

use crate::cli::nodes::{Nodes, config_from_environment};
use crate::lab::args::PageArgs;

#[derive(ClapArgs, Debug)]
#[command(mut_arg("config", config_from_environment))]
pub(crate) struct ClusterPageArgs {
    /// What the web UI may do (read, append, operate), if the token in TERCET_URL or --config allows it
    #[arg(long, default_value = "read", value_delimiter = ',', value_name = "RIGHT,…")]
    pub(crate) may: Vec<Right>,
    #[command(flatten)]
    pub(crate) page: PageArgs,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}
