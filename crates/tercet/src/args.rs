//! The arguments of the command line. The doc comments of commands and flags are the text of
//! `--help`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::error::{ContextKind, ContextValue};
use clap::{Args as ClapArgs, Parser, Subcommand};
use clap_complete::Shell;
use tercet_client::{Access, ClusterUrl, Pki};
use tercet_lab::diagram::Format;
use tercet_server::{ClientName, Right};

use crate::config::{parse_cluster, parse_listen, parse_range, parse_size, parse_time};
use crate::output::Failure;

/// A replicated log on Raft
#[derive(Parser, Debug)]
#[command(name = "tercet", version, about, max_term_width = 100, after_help = EXIT_CODES)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Print JSON on standard output
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Level of the log on standard error (error, warn, info, debug), or a filter such as
    /// tercet_server=debug [default: info; warn with the sentences of a lab class]
    #[arg(long, global = true, env = "TERCET_LOG", value_name = "FILTER")]
    pub(crate) log: Option<String>,
    /// Write the log as JSON lines
    #[arg(long, global = true, env = "TERCET_LOG_JSON")]
    pub(crate) log_json: bool,
}

impl Args {
    /// Parses the words of a command line. The first word is the program's name.
    pub(crate) fn read(words: &[OsString]) -> Result<Self, clap::Error> {
        Self::try_parse_from(words).map_err(|error| with_whole_word(error, words))
    }
}

/// Puts the whole word into the parser's error. The parser reads `-5 apples` as the option `-5`,
/// and its error names only that option. The advice shows how to pass the word as a value.
fn with_whole_word(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    if let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg)
        && !option.starts_with("--")
        && let Some(word) = words
            .iter()
            .filter_map(|word| word.to_str())
            .find(|word| word.strip_prefix(option.as_str()).is_some_and(|rest| !rest.is_empty()))
    {
        let advice = format!("to pass it as a value, use -- '{word}'").into();
        error.insert(ContextKind::InvalidArg, ContextValue::String(word.to_owned()));
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![advice]));
    }
    error
}

const EXIT_CODES: &str = "Exit codes: 0 done · 1 failed · 2 wrong usage or configuration; explain: degraded · \
3 no quorum; submit: not appended, try again later · 4 submit: nobody can know whether it was appended (repeat it with the \
same --key) · serve: 10 a port is taken, 11 the data directory cannot be used, 12 the disk failed, 13 the node was removed";

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a cluster on this machine, with a prompt
    #[command(
        after_help = "Examples:\n  tercet dev\n  printf 'submit 1\\nstatus\\n' | tercet dev\n\n\
With input from a pipe every line is run; the exit code is 1 if any of them failed."
    )]
    Dev(DevArgs),
    /// Write the configuration file of a new cluster: its members, and a random secret by which they
    /// trust each other
    #[command(after_help = "Examples:\n  tercet init demo 10.0.0.1 10.0.0.2 10.0.0.3\n  \
tercet serve --config demo.toml   (on each machine, with the same file)\n\n\
Anyone who has the file can act as any of the nodes.")]
    Init(InitArgs),
    /// Make a token for a client of a cluster with a secret. Print it with the addresses of the nodes
    /// as one string, which the client needs in TERCET_URL
    #[command(
        after_help = "Examples:\n  tercet token --config demo.toml --name billing --may append,read\n  \
TERCET_URL=tercet://… tercet submit paid   (on any machine)\n\n\
Anyone who has the token can use it. The file is needed only here: all nodes with the same secret accept the token."
    )]
    #[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
    Token(TokenArgs),
    /// Print a random secret, to replace that of a cluster (docs/security.md)
    Secret,
    /// Print the certificate by which other programs know the nodes of a cluster with a secret
    #[command(after_help = "Example:\n  tercet ca --config demo.toml > ca.pem\n  \
curl --cacert ca.pem -H \"Authorization: Bearer $TOKEN\" https://10.0.0.1:7101/v1/records")]
    Ca {
        /// Configuration file of the cluster
        #[arg(long, env = "TERCET_CONFIG", value_name = "FILE")]
        config: PathBuf,
    },
    /// Run one node
    #[command(
        after_help = "Examples:\n  tercet serve --config demo.toml\n  tercet serve --id 1 --data ./n1 \
--cluster 1=127.0.0.1:7201,2=127.0.0.1:7202,3=127.0.0.1:7203 --listen 127.0.0.1:7101\n\n\
The same command is right for the first start, a restart, and after a lost disk. Flags go before TERCET_* variables, those before the file."
    )]
    Serve(ServeArgs),
    /// Run one node of a lab class, in a window of its own
    #[command(
        after_help = "Examples, one in each window:\n  tercet node 1\n  tercet node 2\n  tercet node 3\n  tercet sh\n\n\
On three machines, first say the same on each of them:\n  \
export TERCET_NODES=10.0.0.1:7101,10.0.0.2:7101,10.0.0.3:7101 TERCET_LAB_TOKEN=our-class\n\n\
`tercet lab sheet` shows what to do with them."
    )]
    Node(NodeArgs),
    /// Append values; succeeds when they are on disk on a majority of the nodes
    #[command(
        after_help = "Examples:\n  tercet submit 1\n  tercet submit a b c          (all or none, next to each other)\n  \
seq 1000 | tercet submit -   (one value per line)\n  tercet submit paid --key order-4711\n  \
tercet submit -- -x --y      (values that begin with a hyphen)"
    )]
    Submit(SubmitArgs),
    /// Print committed values, one on each line
    #[command(after_help = "Examples:\n  tercet read --from 58 | jq .event\n  \
tercet read --escaped > backup.txt\n  tercet submit --escaped - < backup.txt   (the same values, whatever is in them)")]
    Read(ReadArgs),
    /// Print the last values, and with -f the new ones as they come
    #[command(
        after_help = "Example:\n  tercet tail -f --from 58   (all values from the 58th on, and the new ones)"
    )]
    Tail(TailArgs),
    /// Show the status of all nodes; works without a leader
    Status(StatusArgs),
    /// Describe the state of the cluster in words, and what to do about problems
    Explain(Nodes),
    /// Show the page of a running cluster on this machine. A browser that opens it needs no token and no
    /// new certificate
    #[command(
        after_help = "Examples:\n  tercet page --config demo.toml --open\n  TERCET_URL=tercet://… tercet page\n\n\
Everybody on this machine can open the page, and do there what --may or the token in TERCET_URL allows."
    )]
    Page(ClusterPageArgs),
    /// Transfer leadership to another node
    Transfer(TransferArgs),
    /// Show the members of the cluster
    Members(MembersArgs),
    /// Add, replace, move or remove a member
    #[command(subcommand)]
    Member(MemberCommand),
    /// Delete the oldest values from all nodes
    #[command(
        after_help = "Examples:\n  tercet trim --before 901   (the first value that is left is the 901st)\n  \
tercet trim --keep 1000\n  tercet trim --older-than 7d\n\n\
Nothing brings deleted values back: make a backup with `tercet read --escaped` first.\n\
With age, size or records under [retention] in the configuration file, the leader does it by itself."
    )]
    Trim(TrimArgs),
    /// Verify every checksum in the data directories of stopped nodes, and compare their logs
    Verify {
        /// Data directories
        #[arg(required = true)]
        dirs: Vec<PathBuf>,
    },
    /// Show the contents of a data directory
    Inspect {
        /// Data directory
        dir: PathBuf,
        /// List every entry
        #[arg(long)]
        entries: bool,
    },
    /// Recover a cluster from the directory of one node, after a majority of the nodes is lost
    #[command(
        after_help = "Example:\n  tercet recover --from ./n1                 (shows what it holds, changes nothing)\n  \
tercet recover --from ./n1 --accept-loss\n\n\
The node must not run. Acknowledged values can be lost by this: docs/operating.md, \"When something breaks\"."
    )]
    Recover {
        /// Data directory of the node to recover from
        #[arg(long, value_name = "DIR")]
        from: PathBuf,
        /// Accept that acknowledged values may be lost if they are not in this log
        #[arg(long)]
        accept_loss: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Open a prompt on nodes that run, or on the simulator
    #[command(
        after_help = "Examples:\n  tercet sh --node 10.0.0.1:7101,10.0.0.2:7101,10.0.0.3:7101\n  tercet sh --sim --seed 7\n\n\
On nodes that were started with --lab, the prompt takes the .lab language.\n\
In the simulator time is virtual, and what was done can be undone: undo, back, fork, switch."
    )]
    Sh(ShArgs),
    /// Run lines of the .lab language in order, and stop at the first that fails
    #[command(
        after_help = "Examples:\n  tercet do \"submit a\" status\n  tercet do --sim --json \"submit a\" \"crash leader\" \"submit b\" logs\n\n\
Nodes without --lab understand submit, read, status, explain and transfer. With --json each line gives one object."
    )]
    Do(DoArgs),
    /// Open the page that shows consensus over the simulator, or run scripts that reproduce
    /// situations of the Raft paper, and other failures
    #[command(args_conflicts_with_subcommands = true)]
    Lab {
        #[command(subcommand)]
        command: Option<LabCommand>,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Simulate clusters with faults, and check every step
    #[command(
        after_help = "Examples:\n  tercet sim --seeds 1..10000\n  tercet sim --seeds 1..500 --nodes 5 --faults crash,cut,wipe\n  \
tercet sim --list\n\n\
A seed that fails is made smaller and told with the one command that replays it. The exit code is 1 if \
an invariant was broken, or if a fault or a rare state was never met in 500 seeds or more."
    )]
    Sim(SwarmArgs),
    /// Put load on a cluster, and measure its throughput and latency
    #[command(
        after_help = "Examples:\n  tercet bench submit --start 3                   (a cluster of its own, here)\n  \
tercet bench submit --stream --clients 8 --in-flight 8\n  tercet bench read --clients 64 --node 10.0.0.1:7101\n  \
tercet bench submit --rate 5000 --html report.html\n  tercet bench tail --clients 100 --start 3\n\n\
It appends to the cluster's log for good. With --rate a request counts from when it was due, though the cluster kept \
its client busy. Ctrl-C ends it early, with what was measured so far."
    )]
    Bench(BenchArgs),
    /// Measure the disk and the clocks of this machine
    Doctor {
        /// Directory on the disk to measure
        #[arg(default_value = ".")]
        dir: PathBuf,
    },
    /// Check a configuration file
    Config {
        #[command(subcommand)]
        command: ConfigCommand,
    },
    /// Print a completion script for a shell
    Completions {
        /// Name of the shell
        shell: Shell,
    },
}

#[derive(ClapArgs, Debug)]
pub(crate) struct InitArgs {
    /// Name of the cluster; the file is NAME.toml
    #[arg(value_parser = parse_name)]
    pub(crate) name: String,
    /// Address of each node's machine, without a port
    #[arg(required = true, num_args = 1..=7, value_name = "ADDRESS", value_parser = parse_host)]
    pub(crate) hosts: Vec<String>,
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
    /// Rights of the client: read, append, or operate, which is everything
    #[arg(long, required = true, value_delimiter = ',', value_name = "RIGHT,…")]
    pub(crate) may: Vec<Right>,
    /// Time after which the token is not valid any more, such as 90days [default: never]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub(crate) valid_for: Option<Duration>,
    /// Print only the token, for the header \"Authorization: Bearer TOKEN\" and for passwords
    #[arg(long)]
    pub(crate) bearer: bool,
}

#[derive(Subcommand, Debug)]
pub(crate) enum TokenCommand {
    /// Revoke all tokens and certificates with a name, on all nodes and for good
    Revoke {
        /// Name of the client
        name: ClientName,
        /// Configuration file of the cluster [default: TERCET_URL must have the right to operate]
        #[arg(long, env = "TERCET_CONFIG", value_name = "FILE")]
        config: Option<PathBuf>,
        #[command(flatten)]
        nodes: Nodes,
    },
}

#[derive(Subcommand, Debug)]
pub(crate) enum ConfigCommand {
    /// Check a file as `serve` does, and report what is wrong
    Check {
        /// Configuration file
        file: PathBuf,
    },
}

#[derive(ClapArgs, Debug)]
pub(crate) struct PageArgs {
    /// Open the page in the browser
    #[arg(long)]
    pub(crate) open: bool,
    /// Port on this machine [default: 7100, or a free one]
    #[arg(long, value_name = "PORT")]
    pub(crate) port: Option<u16>,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct ClusterPageArgs {
    /// Configuration file of a cluster with a secret, instead of TERCET_URL
    #[arg(long, env = "TERCET_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// With --config: what the page may do (read, append, operate)
    #[arg(
        long,
        requires = "config",
        default_value = "read",
        value_delimiter = ',',
        value_name = "RIGHT,…"
    )]
    pub(crate) may: Vec<Right>,
    #[command(flatten)]
    pub(crate) page: PageArgs,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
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
        after_help = "Examples:\n  tercet lab run election\n  tercet lab run my.lab --watch\n  tercet lab run --all --seeds 1..100\n\n\
The exit code is 1 if anything that was expected did not come true, and 2 if a script cannot be run."
    )]
    Run(LabRunArgs),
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

/// Parses the name of a cluster that is also the name of a file.
fn parse_name(name: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if !name.chars().all(is_plain) {
        return Err("a name has letters, digits, - and _".to_owned());
    }
    Ok(name.to_owned())
}

/// Parses the address of a machine, and returns it as it stands before a port.
fn parse_host(host: &str) -> Result<String, String> {
    match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V6(address)) => Ok(format!("[{address}]")),
        _ if host.is_empty() || host.contains([':', '/', '"', '\\']) => {
            Err("a machine's address has no port, such as 10.0.0.1 or log1.example".to_owned())
        }
        _ => Ok(host.to_owned()),
    }
}

/// Parses the name of a node: `n2`, or its number alone.
fn parse_node(name: &str) -> Result<u32, String> {
    let number = name.strip_prefix('n').unwrap_or(name).parse().ok();
    number.filter(|id| (1..=63).contains(id)).ok_or_else(|| "a node is n1 to n63".to_owned())
}

const NODES: &str = "TERCET_NODES";
const DEFAULT_NODES: &str = "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103";
/// The variable with a [`ClusterUrl`]. There is no option for it, because others on the same machine
/// could read its token.
const URL: &str = "TERCET_URL";

/// Returns the addresses and the access in `TERCET_URL`, if it is set.
fn cluster_url() -> Result<Option<ClusterUrl>, String> {
    let url = std::env::var(URL).ok().filter(|url| !url.is_empty());
    url.map(|url| url.parse()).transpose().map_err(|why: String| format!("{URL}: {why}"))
}

/// Returns the access to a cluster with its own PKI, if the environment names the files for it.
fn certificate() -> Result<Option<Access>, String> {
    let path = |name| std::env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from);
    match ["TERCET_CERT", "TERCET_KEY", "TERCET_CA"].map(path) {
        [None, None, None] => Ok(None),
        [Some(cert), Some(key), Some(ca)] => {
            Ok(Some(Access::Certificate(Pki::load(&cert, &key, Some(&ca))?)))
        }
        _ => {
            Err("a client with a certificate needs TERCET_CERT, TERCET_KEY and TERCET_CA"
                .to_owned())
        }
    }
}

/// Parses the address of a node: `host:port`, or the name of a node whose address is known.
fn parse_address(text: &str) -> Result<String, String> {
    if text.contains(':') {
        return Ok(text.trim().to_owned());
    }
    let known = match (std::env::var(NODES), cluster_url()?) {
        (Ok(known), _) => known,
        (Err(_), Some(url)) => url.addresses.join(","),
        (Err(_), None) => DEFAULT_NODES.to_owned(),
    };
    let address = parse_node(text).ok().and_then(|id| known.split(',').nth(id as usize - 1));
    let address = address.filter(|address| address.contains(':'));
    address.map(|address| address.trim().to_owned()).ok_or_else(|| {
        format!("an address is host:port, such as 127.0.0.1:7101; {NODES} has no {text}")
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

/// The requests that the clients of a bench send.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum BenchWhat {
    /// Append values; a request succeeds when they are on disk on a majority of the nodes
    Submit,
    /// Read single values; each read is linearizable
    Read,
    /// Follow the log while one more client appends, and measure the age of values when they arrive
    Tail,
}

impl BenchWhat {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Submit => "submit",
            Self::Read => "read",
            Self::Tail => "tail",
        }
    }
}

/// The nodes that take the load of a bench.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum BenchTarget {
    /// The leader
    Leader,
    /// All followers
    Followers,
    /// All nodes in turn
    All,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct BenchArgs {
    /// Kind of load
    #[arg(value_enum, default_value = "submit")]
    pub(crate) what: BenchWhat,
    /// Number of clients
    #[arg(short = 'c', long, default_value_t = 64)]
    pub(crate) clients: usize,
    /// Number of connections [default: 8, or one for each client if there are fewer]
    #[arg(long)]
    pub(crate) connections: Option<usize>,
    /// Number of requests that each client has in flight
    #[arg(long, default_value_t = 1, value_name = "REQUESTS")]
    pub(crate) in_flight: usize,
    /// Send all requests of a client over one stream
    #[arg(long)]
    pub(crate) stream: bool,
    /// Submit through the submitter of the client library, which batches the values that arrive
    /// while a request is in flight
    #[arg(long, conflicts_with = "stream")]
    pub(crate) submitter: bool,
    /// Size of a value
    #[arg(long, default_value = "256", value_name = "SIZE")]
    pub(crate) size: String,
    /// Number of values in a request
    #[arg(long, default_value_t = 1)]
    pub(crate) records: usize,
    /// Open loop: requests per second of all clients together, each due at a fixed time, whether or
    /// not earlier ones are answered
    #[arg(long, value_name = "REQUESTS")]
    pub(crate) rate: Option<f64>,
    /// Duration of the measurement
    #[arg(short = 'd', long, default_value = "10s", value_name = "TIME")]
    pub(crate) duration: String,
    /// Duration of the load before the measurement
    #[arg(long, default_value = "1s", value_name = "TIME")]
    pub(crate) warm_up: String,
    /// Nodes that take the load
    #[arg(long, value_enum, default_value = "leader")]
    pub(crate) to: BenchTarget,
    /// Start a cluster of this many nodes on this machine, only for this bench
    #[arg(long, value_name = "NODES", value_parser = clap::value_parser!(u8).range(1..=7))]
    pub(crate) start: Option<u8>,
    /// Data directory of that cluster [default: a directory here, removed afterwards]
    #[arg(long, requires = "start", value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Number of threads that produce the load, at most one for each connection [default: one for
    /// each core]
    #[arg(long)]
    pub(crate) threads: Option<usize>,
    /// Write the latencies by percentile to a file that HdrHistogram's plotters can read
    #[arg(long, value_name = "FILE")]
    pub(crate) histogram: Option<PathBuf>,
    /// Write an HTML page with plots
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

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
    /// Open the page that shows the nodes in the browser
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
pub(crate) struct NodeArgs {
    /// Number of this node: 1, 2 or 3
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

#[derive(ClapArgs, Clone, Debug, Default)]
pub(crate) struct ServeArgs {
    /// Configuration file
    #[arg(long, env = "TERCET_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Number of this node [default: the one whose address in the cluster belongs to this machine]
    #[arg(long, env = "TERCET_ID")]
    pub(crate) id: Option<u8>,
    /// Data directory [default: for demo.toml, demo.data/n1 next to it]
    #[arg(long, env = "TERCET_DATA", value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// All nodes with their peer addresses: 1=host1:7201,2=host2:7201,3=host3:7201
    #[arg(long, env = "TERCET_CLUSTER", value_name = "ID=ADDR,…", value_parser = parse_cluster)]
    pub(crate) cluster: Option<BTreeMap<u8, String>>,
    /// Name of the cluster
    #[arg(long, env = "TERCET_CLUSTER_NAME", value_name = "NAME")]
    pub(crate) cluster_name: Option<String>,
    /// Address to listen on for clients [default: that of the file with a secret or --insecure, else
    /// its port on 127.0.0.1; without one 127.0.0.1:7100]
    #[arg(long, env = "TERCET_LISTEN", value_name = "ADDR", value_parser = parse_listen)]
    pub(crate) listen: Option<SocketAddr>,
    /// Address to listen on for peers [default: this node's address in the cluster]
    #[arg(long, env = "TERCET_PEER_LISTEN", value_name = "ADDR", value_parser = parse_listen)]
    pub(crate) peer_listen: Option<SocketAddr>,
    /// Client address that other nodes and clients are given [default: the one listened on]
    #[arg(long, env = "TERCET_ADVERTISE", value_name = "ADDR")]
    pub(crate) advertise: Option<String>,
    /// Origins (scheme, host and port) whose web pages may use this node; requests may also address
    /// the node by the host names of these origins
    #[arg(long, env = "TERCET_ORIGINS", value_delimiter = ',', value_name = "ORIGIN,…")]
    pub(crate) origins: Vec<String>,
    /// Listen beyond this machine without a secret: anyone who can reach the node can read, append,
    /// and pretend to be a node
    #[arg(long, env = "TERCET_INSECURE")]
    pub(crate) insecure: bool,
    /// Interval between the heartbeats of a leader, such as 50ms
    #[arg(long, env = "TERCET_HEARTBEAT", value_name = "TIME", value_parser = parse_time)]
    pub(crate) heartbeat: Option<Duration>,
    /// Range of the election timeout, such as 150ms..300ms
    #[arg(long, env = "TERCET_ELECTION", value_name = "MIN..MAX", value_parser = parse_range)]
    pub(crate) election: Option<(Duration, Duration)>,
    /// Size of a segment of the log, such as 64MiB
    #[arg(long, env = "TERCET_SEGMENT", value_name = "SIZE", value_parser = parse_size)]
    pub(crate) segment: Option<u64>,
    /// Disk space to keep free, such as 64MiB
    #[arg(long, env = "TERCET_DISK_RESERVE", value_name = "SIZE", value_parser = parse_size)]
    pub(crate) disk_reserve: Option<u64>,
    /// Age from which the leader deletes records, such as 7d [default: all are kept]
    #[arg(long, env = "TERCET_RETENTION_AGE", value_name = "TIME", value_parser = parse_time)]
    pub(crate) retention_age: Option<Duration>,
    /// Size of the log above which the leader deletes the oldest records, such as 10GiB
    #[arg(long, env = "TERCET_RETENTION_SIZE", value_name = "SIZE", value_parser = parse_size)]
    pub(crate) retention_size: Option<u64>,
    /// Number of the latest records that the leader keeps
    #[arg(long, env = "TERCET_RETENTION_RECORDS", value_name = "N")]
    pub(crate) retention_records: Option<u64>,
    /// How long the driver thread polls for more work before it sleeps; 0us disables polling
    /// [default: 50us]
    #[arg(long, env = "TERCET_BUSY_POLL", value_name = "TIME", value_parser = parse_time)]
    pub(crate) busy_poll: Option<Duration>,
    /// Print events in the plain sentences of a lab class ("node1 is now the leader.")
    #[arg(long, env = "TERCET_CLASSIC")]
    pub(crate) classic: bool,
    /// With --classic: print each heartbeat, too
    #[arg(long, requires = "classic")]
    pub(crate) show_heartbeats: bool,
    /// Allow anyone who has the lab's secret to stop this node, cut its links and delete its log;
    /// the secret is TERCET_LAB_TOKEN, or else that of this user
    #[arg(long, env = "TERCET_LAB")]
    pub(crate) lab: bool,
    /// Lab: variant of Raft, modern or paper (Figure 2 only)
    #[arg(long, requires = "lab", value_parser = ["modern", "paper"], default_value = "modern", hide_short_help = true)]
    pub(crate) lab_profile: String,
    /// Lab: rules of the protocol to break, such as commit-old-terms,no-pre-vote
    #[arg(
        long,
        requires = "lab",
        default_value = "",
        value_name = "RULES",
        hide_short_help = true
    )]
    pub(crate) lab_broken_rules: String,
    /// Lab: election timers fire only on command
    #[arg(long, requires = "lab", hide_short_help = true)]
    pub(crate) lab_frozen_timers: bool,
    /// Lab: initial rule of the gate that filters messages to peers, such as "cut 2"
    #[arg(long, requires = "lab", value_name = "RULE", hide = true)]
    pub(crate) lab_gate: Vec<String>,
    /// Stop when standard input ends, so that the node does not outlive its parent process
    #[arg(long, hide = true)]
    pub(crate) stop_with_stdin: bool,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct MembersArgs {
    /// Print the members as they stand in a configuration file
    #[arg(long, conflicts_with = "json")]
    pub(crate) toml: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

/// The addresses of a cluster.
#[derive(ClapArgs, Debug, Clone)]
pub(crate) struct Nodes {
    /// Client addresses of the nodes; some of them are enough. n2 is the second one in TERCET_NODES,
    /// or in the default [default: those in TERCET_URL, which `tercet token` prints for a cluster with
    /// a secret, or else 127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103]
    #[arg(
        long = "node",
        env = NODES,
        value_delimiter = ',',
        value_name = "ADDR",
        value_parser = parse_address
    )]
    nodes: Vec<String>,
}

impl Nodes {
    /// Returns the addresses of the nodes, and the access to them if the environment has one.
    ///
    /// # Errors
    /// Says what is wrong with the environment.
    pub(crate) fn resolve(&self) -> Result<(Vec<String>, Option<Access>), Failure> {
        let url = cluster_url().map_err(|why| Failure::new(2, why))?;
        let (access, known) = match url {
            Some(url) => (Some(url.access()), Some(url.addresses)),
            None => (certificate().map_err(|why| Failure::new(2, why))?, None),
        };
        let default = || DEFAULT_NODES.split(',').map(str::to_owned).collect();
        let given = Some(self.nodes.clone()).filter(|nodes| !nodes.is_empty());
        Ok((given.or(known).unwrap_or_else(default), access))
    }

    /// Does the same as [`Self::resolve`], unless there is a configuration file. Its secret then gives
    /// this `part` of the program these rights.
    pub(crate) fn resolve_with(
        &self,
        config: Option<&std::path::Path>,
        part: &'static str,
        may: &[Right],
    ) -> Result<(Vec<String>, Option<Access>), Failure> {
        let Some(config) = config else { return self.resolve() };
        let (secrets, known) = crate::config::secrets_of(config)?;
        let addresses = if self.nodes.is_empty() { known } else { self.nodes.clone() };
        Ok((addresses, Some(secrets[0].access(part, may))))
    }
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

#[derive(ClapArgs, Debug)]
pub(crate) struct SubmitArgs {
    /// Values to append; `-` reads one value from each line of standard input. Options may come
    /// before or after the values; a value that begins with a hyphen and is not a number must come
    /// after `--`
    #[arg(required = true, allow_negative_numbers = true)]
    pub(crate) values: Vec<String>,
    /// Wait until the values are on disk on a quorum, or on all nodes
    #[arg(long, default_value = "quorum", value_parser = ["quorum", "all"])]
    pub(crate) wait: String,
    /// Key of the request; a repetition with the same key appends nothing and returns the first
    /// result
    #[arg(long)]
    pub(crate) key: Option<String>,
    /// Append only if the first value gets this sequence number
    #[arg(long, value_name = "SEQ")]
    pub(crate) expect: Option<u64>,
    /// Time limit, including retries
    #[arg(long, default_value = "10s", value_name = "TIME")]
    pub(crate) timeout: String,
    /// The values are escaped as `read --escaped` prints them: \n is a line break, \\ a backslash
    #[arg(long)]
    pub(crate) escaped: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct ReadArgs {
    /// First sequence number [default: the first that is left]
    #[arg(long)]
    pub(crate) from: Option<u64>,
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
    pub(crate) nodes: Nodes,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct TailArgs {
    /// Keep printing new values as they come
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Number of values to begin with
    #[arg(short = 'n', long, default_value_t = 10)]
    pub(crate) lines: u64,
    /// Begin with this sequence number instead
    #[arg(long, value_name = "SEQ", conflicts_with = "lines")]
    pub(crate) from: Option<u64>,
    /// Escape line breaks, backslashes and bytes that are not text, as always on a terminal
    #[arg(long)]
    pub(crate) escaped: bool,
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
pub(crate) struct TrimArgs {
    /// First sequence number to keep; the next one that will be given deletes all values
    #[arg(long, value_name = "SEQ", required_unless_present_any = ["keep", "older_than"])]
    pub(crate) before: Option<u64>,
    /// Number of the latest values to keep
    #[arg(long, value_name = "N", conflicts_with = "before")]
    pub(crate) keep: Option<u64>,
    /// Age from which values go, such as 7d; it does not pass while no node runs
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with_all = ["before", "keep"])]
    pub(crate) older_than: Option<Duration>,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(clap::Subcommand, Debug)]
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

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;

    use super::*;

    fn real(arguments: &str) -> Result<(usize, Option<Real>), String> {
        let line = format!("tercet lab run {arguments}");
        let args = Args::try_parse_from(line.split(' ')).map_err(|error| error.to_string())?;
        let Command::Lab { command: Some(LabCommand::Run(run)), .. } = args.command else {
            return Err("it is another command".to_owned());
        };
        Ok((run.scripts.len(), run.real))
    }

    #[test]
    fn real_takes_a_file_of_hosts_or_nothing() {
        let hosts = Some(Real::Hosts("h.toml".into()));
        assert_eq!(real("x"), Ok((1, None)));
        assert_eq!(real("x --real"), Ok((1, Some(Real::Here))));
        assert_eq!(real("--all --real"), Ok((0, Some(Real::Here))));
        assert_eq!(real("--all --real --repeat 2"), Ok((0, Some(Real::Here))));
        assert_eq!(real("x y --real h.toml"), Ok((2, hosts.clone())));
        assert_eq!(real("--all --real h.toml --scale 2"), Ok((0, hosts)));
        assert!(real("--real x").unwrap_err().contains("scripts go before --real"));
        assert!(real("x --repeat 2").is_err() && real("x --real --seeds 1..2").is_err());
    }

    /// A command in the text of a document may lack its arguments, but those that it has must be
    /// right.
    #[test]
    fn the_documents_name_commands_that_exist() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let docs = std::fs::read_dir(root.join("docs")).expect("a directory");
        let docs = docs.map(|file| file.expect("a file").path());
        let mut commands = 0;
        for file in docs.chain([root.join("README.md"), root.join("CONTRIBUTING.md")]) {
            let Ok(document) = std::fs::read_to_string(&file) else { continue };
            let codes = document.split('`').skip(1).step_by(2);
            for command in codes.filter(|code| code.starts_with("tercet ")) {
                let alone = command.split(" | ").next().unwrap_or_default();
                let words = alone.split_whitespace().map(|word| word.replace('…', "n1"));
                let error = Args::try_parse_from(words).err().filter(|error| {
                    !matches!(
                        error.kind(),
                        ErrorKind::MissingRequiredArgument
                            | ErrorKind::MissingSubcommand
                            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
                            | ErrorKind::DisplayHelp
                    )
                });
                assert!(error.is_none(), "{}: `{command}`: {}", file.display(), error.unwrap());
                commands += 1;
            }
        }
        assert!(commands > 40, "only {commands} commands");
    }

    #[test]
    fn a_node_has_a_name() {
        for words in ["n3", "3", "--to n3", "--to 3"] {
            let line = format!("tercet transfer {words}");
            let Command::Transfer(transfer) =
                Args::try_parse_from(line.split(' ')).expect(words).command
            else {
                panic!("it is another command");
            };
            assert_eq!(transfer.leader.or(transfer.to), Some(3), "{words}");
        }
        assert!(Args::try_parse_from(["tercet", "transfer", "n64"]).is_err());
        assert_eq!(parse_address("db:7101"), Ok("db:7101".to_owned()));
        assert!(parse_address("db").unwrap_err().contains("host:port"));
    }

    /// Parses the arguments of `tercet submit`. Returns the values, the key and the addresses.
    fn submit(words: &[&str]) -> Result<(Vec<String>, Option<String>, String), String> {
        let line: Vec<OsString> =
            ["tercet", "submit"].iter().chain(words).map(Into::into).collect();
        let args = Args::read(&line).map_err(|error| error.to_string())?;
        let Command::Submit(submit) = args.command else {
            return Err("it is another command".to_owned());
        };
        Ok((submit.values, submit.key, submit.nodes.nodes.join(",")))
    }

    #[test]
    fn submit_tells_options_from_values() {
        let at = ["--node", "h:1"];
        for (words, values, key) in [
            (&["paid", "--key", "order-4711"][..], &["paid"][..], Some("order-4711")),
            (&["--key", "order-4711", "paid"], &["paid"], Some("order-4711")),
            (&["a", "--key=k", "b"], &["a", "b"], Some("k")),
            (&["-5", "-0.5", "--key", "k", "-1e9"], &["-5", "-0.5", "-1e9"], Some("k")),
            (&["-"], &["-"], None),
            (&["a-b", "x --key y"], &["a-b", "x --key y"], None),
        ] {
            let values: Vec<String> = values.iter().map(ToString::to_string).collect();
            let expected = Ok((values, key.map(str::to_owned), "h:1".to_owned()));
            assert_eq!(submit(&[&at, words].concat()), expected);
            assert_eq!(submit(&[words, &at].concat()), expected);
        }
        let (values, key, _) = submit(&["a", "--", "--key", "-x"]).unwrap();
        assert_eq!((values.as_slice(), key), (&["a", "--key", "-x"].map(str::to_owned)[..], None));
        for (words, advice) in [
            (&["-x"][..], "use '-- -x'"),
            (&["paid", "-5 apples"], "use -- '-5 apples'"),
            (&["paid", "--kye", "order-4711"], "use '-- --kye'"),
            (&["--key", "k"], "<VALUES>"),
        ] {
            let error = submit(words).unwrap_err();
            assert!(error.contains(advice), "{words:?}: {error}");
        }
    }
}
