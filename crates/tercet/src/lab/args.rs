//! The options of the commands for learning and testing: prompts, scripts and the simulator.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args as ClapArgs, Command, Subcommand};
use tercet_lab::diagram::Format;

use super::class::args::{GradeArgs, GradeClassArgs, NewArgs, ProgramArgs};
use crate::cli::discovery::{DEFAULT_NODES, NODES};
use crate::config::{parse_listen, parse_node};

#[derive(ClapArgs, Debug)]
pub(crate) struct NodeArgs {
    /// Number of this node: 1, 2 or 3, or its name, such as node2
    #[arg(value_parser = |name: &str| parse_node(name).map(|id| u8::try_from(id).expect("at most 63")))]
    pub(crate) id: u8,
    /// Client addresses of all nodes, in the order of their numbers and the same on every machine;
    /// the nodes reach each other at ports that are higher by 100
    #[arg(
        long = "node",
        env = NODES,
        value_delimiter = ',',
        value_name = "ADDR",
        default_value = DEFAULT_NODES
    )]
    pub(crate) nodes: Vec<String>,
    /// Directory for the data of the nodes: DIR/n1, DIR/n2 …
    #[arg(long, default_value = "./tercet-data")]
    pub(crate) dir: PathBuf,
    /// Variant of Raft, modern or paper (Figure 2 only); the same for all nodes
    #[arg(long, default_value = "modern", value_parser = ["modern", "paper"])]
    pub(crate) profile: String,
    /// Print each heartbeat, too
    #[arg(long)]
    pub(crate) show_heartbeats: bool,
}

/// The options of a simulated cluster, which replaces real nodes.
#[derive(ClapArgs, Debug, Clone)]
pub(crate) struct SimArgs {
    /// Use the simulator, with virtual time, instead of nodes
    #[arg(long)]
    pub(crate) sim: bool,
    /// With --sim: seed of the random numbers; the same seed and commands give the same run
    #[arg(long, default_value_t = 1, requires = "sim")]
    pub(crate) seed: u64,
    /// With --sim: number of nodes, 1 to 7
    #[arg(long, default_value_t = 3, requires = "sim", value_parser = clap::value_parser!(u8).range(1..=7))]
    pub(crate) size: u8,
    /// With --sim: variant of Raft, modern or paper (Figure 2 only)
    #[arg(long, requires = "sim", default_value = "modern", value_parser = ["modern", "paper"])]
    pub(crate) profile: String,
    /// With --sim: election timers run (auto), or fire only by `elect` (manual)
    #[arg(long, requires = "sim", default_value = "auto", value_parser = ["auto", "manual"])]
    pub(crate) timers: String,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct PageArgs {
    /// Open the web UI in the browser
    #[arg(long)]
    pub(crate) open: bool,
    /// Port on this machine [default: 7100, or a free one]
    #[arg(long, value_name = "PORT")]
    pub(crate) port: Option<u16>,
}

#[derive(Subcommand, Debug)]
pub(crate) enum LabCommand {
    /// List the built-in scenarios
    List,
    /// Show the items of the classic Raft lab sheet, each with the command that shows it
    Sheet,
    /// Print a scenario, or show where a recorded run failed
    Show {
        /// Name of a scenario, or a file; a file whose name ends in .trace is a trace
        name: String,
        /// Show all events of a trace
        #[arg(long)]
        whole: bool,
        /// Draw a diagram of a trace, or of a scenario as it runs in the simulator: svg, mermaid or
        /// shiviz
        #[arg(long = "as", value_name = "FORMAT", value_parser = parse_format, conflicts_with = "whole")]
        draw_as: Option<Format>,
        /// Branch to draw [default: the one that failed, or else the last]
        #[arg(long, value_name = "NAME", requires = "draw_as")]
        branch: Option<String>,
    },
    /// Tell a scenario step by step, with its narration and questions; a key shows the next step
    Play {
        /// Name of a scenario, or a file
        name: String,
        /// Continue without a key, after a pause: 1 is two seconds, 0 is no pause
        #[arg(long, value_name = "FACTOR")]
        pace: Option<f64>,
    },
    /// Check scripts without running them
    Check {
        /// Files, or names of scenarios
        #[arg(required = true)]
        scripts: Vec<String>,
    },
    /// Run scripts, and report whether their expectations hold
    #[command(
        after_help = "Examples:\n  tercet lab run election\n  tercet lab run my.lab --watch\n  tercet lab run --all --seeds 1..100\n  \
tercet lab run my.lab -- python3 node.py\n\n\
The exit code is 1 if anything that was expected did not come true, and 2 if a script cannot be run."
    )]
    Run(Box<LabRunArgs>),
    /// Write the skeleton of a Raft node, and the assignment to complete it
    #[command(after_help = "Example:\n  tercet lab new --lang python my-raft")]
    New(NewArgs),
    /// Test your own Raft node, in any language, and name the rules that it breaks
    #[command(
        after_help = "Examples:\n  tercet lab grade -- python3 node.py\n  tercet lab grade --stage election -- java Node\n\n\
The exit code is 1 if a stage failed, and 2 if the program does not start or does not speak the protocol. \
The program runs with your permissions: this is no sandbox."
    )]
    Grade(GradeArgs),
    /// Grade a folder of submissions, and write a table of the scores
    #[command(
        after_help = "Examples:\n  tercet lab grade-class submissions\n  tercet lab grade-class submissions --build make -- ./node\n\n\
The exit code is 1 if a submission could not be graded. \
The programs run with your permissions: this is no sandbox."
    )]
    GradeClass(GradeClassArgs),
    /// Run nodes on this machine for scripts that use several machines
    #[command(
        after_help = "Example, on each of the machines:\n  TERCET_LAB_TOKEN=… tercet lab agent --listen 10.0.0.1:7300 --dir ./lab"
    )]
    Agent {
        /// Address to listen on; callers on other machines need the secret in TERCET_LAB_TOKEN
        #[arg(long, default_value = "127.0.0.1:7300", value_name = "ADDR", value_parser = parse_listen)]
        listen: SocketAddr,
        /// Directory for the data of the nodes: DIR/RUN/n1 …
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
        /// Stop the nodes of a caller that has been silent for this long
        #[arg(long, default_value = "60s", value_name = "TIME")]
        silence: String,
    },
}

/// Parses the word after `tercet lab` that is no command. It may be a misspelt one.
pub(crate) fn parse_script_file(word: &str) -> Result<PathBuf, String> {
    let path = PathBuf::from(word);
    if path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("lab")) {
        return Ok(path);
    }
    let lab = LabCommand::augment_subcommands(Command::new("lab"));
    let mut commands = lab.get_subcommands().map(Command::get_name);
    Err(match commands.find(|name| strsim::damerau_levenshtein(word, name) <= 1) {
        Some(name) if name == word => format!("write the options after `{name}`"),
        Some(name) => format!("did you mean `tercet lab {name}`?"),
        None => {
            "it is no command and no file that ends in .lab; a program goes after `--`".to_owned()
        }
    })
}

fn parse_format(name: &str) -> Result<Format, String> {
    Format::from_name(name).ok_or_else(|| "it is svg, mermaid or shiviz".to_owned())
}

/// The machines that run the nodes of a script as real processes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Real {
    /// This machine.
    Here,
    /// The machines that a file of hosts names.
    Hosts(PathBuf),
}

impl std::str::FromStr for Real {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "local" => Ok(Self::Here),
            file if file.ends_with(".toml") => Ok(Self::Hosts(file.into())),
            _ => Err("a file of hosts ends in .toml; scripts go before --real".to_owned()),
        }
    }
}

#[derive(ClapArgs, Debug)]
#[command(mut_arg("program", |program| program.conflicts_with_all(["real", "update"])))]
pub(crate) struct LabRunArgs {
    /// Files, or names of scenarios
    #[arg(required_unless_present = "all")]
    pub(crate) scripts: Vec<String>,
    /// Run all built-in scenarios
    #[arg(long, conflicts_with = "scripts")]
    pub(crate) all: bool,
    /// Run each script in the simulator with each of these seeds, such as 1..1000, instead of its
    /// own
    #[arg(long, value_name = "A..B")]
    pub(crate) seeds: Option<String>,
    /// Run on real processes instead of in the simulator: on this machine, or on the machines in a
    /// file of hosts (put the scripts before this option)
    #[arg(
        long,
        conflicts_with = "seeds",
        num_args = 0..=1,
        default_missing_value = "local",
        value_name = "HOSTS.toml"
    )]
    pub(crate) real: Option<Real>,
    /// With --real: number of times to run each script
    #[arg(long, default_value_t = 1, requires = "real", value_name = "TIMES")]
    pub(crate) repeat: u32,
    /// With --real: factor for the length of pauses such as `run 300ms`
    #[arg(long, default_value_t = 1.0, requires = "real", value_name = "FACTOR")]
    pub(crate) scale: f64,
    /// With --real: time limit for an expectation to become true
    #[arg(long, default_value = "5s", requires = "real", value_name = "TIME")]
    pub(crate) patience: String,
    /// With --real: keep the data in this directory instead of a temporary one
    #[arg(long, requires = "real", value_name = "DIR")]
    pub(crate) keep: Option<PathBuf>,
    /// Stop after this line
    #[arg(long, value_name = "LINE")]
    pub(crate) until: Option<usize>,
    /// Write the results to a file as JUnit XML
    #[arg(long, value_name = "FILE")]
    pub(crate) junit: Option<PathBuf>,
    /// Write the events of this run into the script after `---`, in place of those that are there
    #[arg(long, conflicts_with_all = ["real", "seeds", "all"])]
    pub(crate) update: bool,
    /// Print steps and events as they happen
    #[arg(long)]
    pub(crate) watch: bool,
    /// With --watch: print events in the plain sentences of a lab class, and leave out all others
    #[arg(long, requires = "watch")]
    pub(crate) classic: bool,
    #[command(flatten)]
    pub(crate) program: ProgramArgs,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct SwarmArgs {
    /// Seeds to simulate: 17, or 1..10000
    #[arg(long, default_value = "1..1000", value_name = "A..B")]
    pub(crate) seeds: String,
    /// Number of nodes, 1 to 7 [default: the seed decides]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=7))]
    pub(crate) nodes: Option<u8>,
    /// Variant of Raft; paper is Figure 2 only [default: the seed decides]
    #[arg(long, value_parser = ["modern", "paper"])]
    pub(crate) profile: Option<String>,
    /// Let the clients use named streams, in short and busy runs with cleaning
    #[arg(long)]
    pub(crate) streams: bool,
    /// Inject only these kinds of faults; "none" injects no faults
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub(crate) faults: Option<Vec<String>>,
    /// Simulated minutes with clients and faults [default: the seed decides]
    #[arg(long)]
    pub(crate) minutes: Option<f64>,
    /// Maximum number of clients
    #[arg(long)]
    pub(crate) clients: Option<usize>,
    /// Inject only the planned faults with these numbers; "none" injects no faults
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub(crate) only: Option<Vec<String>>,
    /// Break rules of the protocol, such as commit-old-terms,no-pre-vote, to see that the checks
    /// notice
    #[arg(long, default_value = "", value_name = "RULES")]
    pub(crate) broken_rules: String,
    /// Number of seeds to simulate in parallel [default: one for each core]
    #[arg(long)]
    pub(crate) threads: Option<usize>,
    /// Do not look for the fewest faults with which a seed still fails
    #[arg(long)]
    pub(crate) no_reduce: bool,
    /// List the kinds of faults
    #[arg(long)]
    pub(crate) list: bool,
}
