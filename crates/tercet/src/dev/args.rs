//! The options of the commands that open a shell: `tercet dev`, `sh` and `do`.

use std::path::PathBuf;

use clap::Args as ClapArgs;

use crate::cli::nodes::Nodes;
use crate::lab::args::SimArgs;

#[derive(ClapArgs, Debug)]
pub(crate) struct DevArgs {
    /// Number of nodes: 1, 3, 5 or 7
    #[arg(long, default_value_t = 3)]
    pub(crate) nodes: u8,
    /// Directory for the data of the nodes: DIR/n1, DIR/n2 … [default: ./tercet-data, or
    /// ./tercet-data-2 … if another cluster uses it]
    #[arg(long)]
    pub(crate) dir: Option<PathBuf>,
    /// Port of the first node for clients; the other nodes use the next ones [default: 7101, or
    /// 7111 … if another cluster uses it]
    #[arg(long, value_name = "PORT")]
    pub(crate) client_port: Option<u16>,
    /// Port of the first node for peers; the other nodes use the next ones [default: 7201, or
    /// 7211 … if another cluster uses it]
    #[arg(long, value_name = "PORT")]
    pub(crate) peer_port: Option<u16>,
    /// Port of the first node for Kafka clients; the other nodes use the next ones [default: 9092, or
    /// free ones]
    #[arg(long, value_name = "PORT")]
    pub(crate) kafka_port: Option<u16>,
    /// Run on free ports, in a temporary directory that is deleted at the end. With --json, the first line
    /// of output has the addresses, and each line of input gets one line in return. Not with --lab
    #[arg(long, conflicts_with_all = ["dir", "client_port", "peer_port", "kafka_port", "lab"])]
    pub(crate) temp: bool,
    /// Open the web UI in the browser
    #[arg(long)]
    pub(crate) open: bool,
    /// Start the nodes with the lab, at human speed: the prompt can cut links, hold messages and
    /// pause nodes; `menu` opens the class menu
    #[arg(long)]
    pub(crate) lab: bool,
    /// With --lab: variant of Raft, modern or paper (Figure 2 only)
    #[arg(long, requires = "lab", default_value = "modern", value_parser = ["modern", "paper"])]
    pub(crate) profile: String,
    /// With --lab: print events in the plain sentences of a lab class ("node1 is now the leader.")
    #[arg(long, requires = "lab")]
    pub(crate) classic: bool,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct ShArgs {
    /// Print events in the plain sentences of a lab class ("node1 is now the leader.")
    #[arg(long, env = "TERCET_CLASSIC")]
    pub(crate) classic: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
    #[command(flatten)]
    pub(crate) sim: SimArgs,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct DoArgs {
    /// Lines to run, each in quotes
    #[arg(required = true)]
    pub(crate) lines: Vec<String>,
    /// Print events in the plain sentences of a lab class ("node1 is now the leader.")
    #[arg(long, env = "TERCET_CLASSIC")]
    pub(crate) classic: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
    #[command(flatten)]
    pub(crate) sim: SimArgs,
}
