//! The commands, with their examples. Each also needs a group in `help`.

use std::path::PathBuf;

use clap::Subcommand;
use clap_complete::Shell;

use super::nodes::Nodes;
use crate::backup::args::{BackupArgs, RestoreArgs};
use crate::bench::args::BenchArgs;
use crate::dev::args::{DevArgs, DoArgs, ShArgs};
use crate::groups::args::{GroupCommand, GroupsArgs};
use crate::import::args::ImportCommand;
use crate::lab::args::{LabCommand, NodeArgs, PageArgs, SwarmArgs};
use crate::lab::class::args::ProgramArgs;
use crate::operate::args::{
    MemberCommand, MembersArgs, OperatorArgs, StatusArgs, TransactionsArgs, TransferArgs, TrimArgs,
};
use crate::page::args::ClusterPageArgs;
use crate::queues::args::{QueueCommand, QueuesArgs};
use crate::records::args::{ReadArgs, SubmitArgs, TailArgs};
use crate::records::search_args::{ClientsArgs, GetArgs, SearchArgs};
use crate::serve::args::ServeArgs;
use crate::setup::args::{ConfigCommand, FormArgs, InitArgs, TokenArgs};
use crate::topics::args::{ConsumerCommand, StreamCommand, StreamsArgs};

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a cluster on this machine, with a prompt
    #[command(
        after_help = "Examples:\n  tercet dev\n  printf 'submit 1\\nstatus\\n' | tercet dev\n  \
tercet dev --temp --json   (for a test: it ends when its standard input closes)\n\n\
With input from a pipe every line is run; the exit code is 1 if any of them failed."
    )]
    Dev(DevArgs),
    /// Write the configuration file of a new cluster: its members, and a random secret by which they
    /// trust each other
    #[command(after_help = "Examples:\n  tercet init demo 10.0.0.1 10.0.0.2 10.0.0.3 --kafka\n  \
tercet serve --config demo.toml   (on each machine, with the same file)\n  \
tercet form --config demo.toml    (once)\n\n\
Anyone who has the file can act as any of the nodes.")]
    Init(InitArgs),
    /// Install this program and a configuration file on this machine, and start the node under systemd
    #[command(
        after_help = "Example, on each machine:\n  sudo ./tercet install --config demo.toml\n\n\
It makes the user tercet, and writes /usr/local/bin/tercet, /etc/tercet/tercet.toml and the unit tercet.service. \
The data is in /var/lib/tercet/data."
    )]
    Install {
        /// Configuration file of the cluster
        #[arg(long, env = "TERCET_CONFIG", value_name = "FILE")]
        config: PathBuf,
    },
    /// Form a new cluster of empty nodes, once
    #[command(
        after_help = "Examples:\n  tercet form --config demo.toml\n  tercet form --node 127.0.0.1:7101\n\n\
Every member must run, and have an empty data directory. It is enough that the command reaches one of them. \
Do not run it at each start: if all disks were missing, it would begin a second log. \
A restore, a recovery and a new member need no forming."
    )]
    Form(FormArgs),
    /// Make a token for a client of a cluster with a secret. Print it with the addresses of the nodes
    /// as one string, which the client needs in TERCET_URL
    #[command(
        after_help = "Examples:\n  tercet token --config demo.toml --name billing --may append,read --group billing\n  \
tercet token --config demo.toml --name shop --may append,read --prefix shop. --group 'shop-*' --format kafka\n  \
tercet token --config demo.toml --name prometheus --may monitor --bearer\n  \
TERCET_URL=tercet://… tercet submit paid   (on any machine)\n\n\
Anyone who has the token can use it. The file is needed only here: all nodes with the same secret accept the token."
    )]
    #[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
    Token(TokenArgs),
    /// Print a random secret, to replace that of a cluster (docs/operate/security.md)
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
The same command is right for the first start, a restart, and after a lost disk. The nodes of a new cluster wait for `tercet form`. Flags go before TERCET_* variables, those before the file."
    )]
    Serve(Box<ServeArgs>),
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
tercet submit paid --stream orders --record-key 4711 --header by=card\n  \
tercet read orders --json | tercet submit --stream copy --from-json\n  \
tercet submit -- -x --y      (values that begin with a hyphen)"
    )]
    Submit(SubmitArgs),
    /// Print committed values, one on each line
    #[command(after_help = "Examples:\n  tercet read --from 58 | jq .event\n  \
tercet read orders --since 15m   (all partitions)\n  tercet read orders --partition 3 --offset 149593 --limit 1 --value-as protobuf\n  \
tercet read --stream orders --consumer billing   (what is new since its last run)\n  \
tercet read --escaped > backup.txt\n  tercet submit --escaped - < backup.txt   (the same values, whatever is in them)\n\n\
With --json, each line is an object with `seq`, `value`, `time_ms`, `key` and `headers`, \
and for a topic also `partition` and Kafka's `offset`; `tercet submit --from-json` appends such lines. \
A value that is not UTF-8 is an object \
with `base64` and `escaped`.")]
    Read(ReadArgs),
    /// Print the last values, and with -f the new ones as they come
    #[command(
        after_help = "Examples:\n  tercet tail -f --from 58   (all values from the 58th on, and the new ones)\n  \
tercet tail -f orders --consumer billing"
    )]
    Tail(TailArgs),
    /// Print the latest value of a record key
    #[command(
        after_help = "Examples:\n  tercet get prices apple\n  tercet get counts 4711 --key-as number --value-as number\n\n\
The nodes search from the newest record backwards, without an index. If several partitions have the key, the latest \
time wins. The exit code is 1 if the key has no record, or was deleted."
    )]
    Get(GetArgs),
    /// Find the records with a text or a key, the newest of each partition first
    #[command(
        after_help = "Examples:\n  tercet search orders 4711\n  tercet search orders --key 4711 --limit 1\n\n\
Each line has the partition, Kafka's offset, the time, the key and the value, with tabs between them. \
The exit code is 1 if no record matches."
    )]
    Search(SearchArgs),
    /// List the streams with their records, sizes, limits and consumers
    #[command(after_help = "Examples:\n  tercet streams\n  tercet streams orders")]
    Streams(StreamsArgs),
    /// Create, configure, compact or delete a stream
    #[command(subcommand)]
    Stream(StreamCommand),
    /// Set or delete the offset of a consumer, or those of all idle ones
    #[command(subcommand)]
    Consumer(ConsumerCommand),
    /// List the topics, each a stream with all its partitions, or show one with Kafka's offsets
    #[command(after_help = "Examples:\n  tercet topics --sort size\n  tercet topics payments\n\n\
Kafka's offsets count from 0, so each is a sequence number minus 1. `tercet stream` creates and changes a topic.")]
    Topics(StreamsArgs),
    /// List Kafka's groups and all other consumers with their lag, or show one with its members
    #[command(after_help = "Examples:\n  tercet groups --sort age\n  tercet groups fraud\n\n\
The tables have Kafka's offsets, which count from 0. --json has sequence numbers, which count from 1.")]
    Groups(GroupsArgs),
    /// Reset or delete a group or a consumer, or let it skip a record
    #[command(subcommand)]
    Group(GroupCommand),
    /// List the queues with their waiting, held and dead jobs
    Queues(QueuesArgs),
    /// Create a queue, work on its jobs, or retry its dead letters
    #[command(subcommand)]
    Queue(QueueCommand),
    /// Show the status of all nodes; works without a leader
    Status(StatusArgs),
    /// Describe the state of the cluster in words, and what to do about problems
    Explain(Nodes),
    /// List who writes and reads each topic, the busiest first
    #[command(
        after_help = "Examples:\n  tercet clients\n  tercet clients --topic orders --sort read\n\n\
The rates are those of about the last minute. A node forgets its clients when it restarts."
    )]
    Clients(ClientsArgs),
    /// Show the web UI of a running cluster on this machine. A browser that opens it needs no token and no
    /// new certificate
    #[command(
        after_help = "Examples:\n  tercet page --config demo.toml --open\n  TERCET_URL=tercet://… tercet page\n\n\
The address that it prints has a random key. Whoever has that can do what --may allows: by default only read."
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
tercet trim --keep 1000\n  tercet trim --older-than 7d --stream clicks\n\n\
Only a backup brings deleted values back: run `tercet backup` first.\n\
With age, size or records under [retention] in the configuration file, the leader does it by itself."
    )]
    Trim(TrimArgs),
    /// Copy the log of a running cluster into a directory or a bucket; a second run adds what is new
    #[command(
        after_help = "Examples:\n  tercet backup /backups/demo\n  tercet backup --follow --config demo.toml s3://backups/demo\n  \
tercet verify /backups/demo\n\n\
The exit code is 5 if a trim deleted records before they were copied; the rest is in the backup."
    )]
    Backup(BackupArgs),
    /// Copy topics from a running Kafka, or another Tercet; every record keeps its offset
    #[command(
        subcommand,
        after_help = "Examples:\n  tercet import plan --from kafka.properties orders payments\n  \
tercet import copy --follow --from kafka.properties orders payments\n  \
tercet import verify --from kafka.properties orders payments\n  \
tercet import finish --from kafka.properties orders payments\n\n\
It never writes to the source: docs/operate/importing.md."
    )]
    Import(ImportCommand),
    /// Free the space of deleted records now, and remove them from the files of all nodes
    #[command(
        after_help = "It copies all records that are kept, while clients go on: docs/operate/retention.md.\n\
The exit code is 4 if some node has not confirmed it."
    )]
    Clean(OperatorArgs),
    /// Raise the version of the cluster, when all nodes run the new program; there is no way back
    #[command(
        after_help = "Until then, the nodes write only what the older program reads: docs/operate/upgrading.md."
    )]
    Upgrade(OperatorArgs),
    /// List the open transactions of Kafka's producers, or abort one
    #[command(
        after_help = "Examples:\n  tercet transactions\n  tercet transactions abort billing-1"
    )]
    Transactions(TransactionsArgs),
    /// Restore a backup into the empty data directory of a node
    #[command(
        after_help = "Examples, on each machine:\n  tercet restore /backups/demo --data /var/lib/tercet/data\n  \
tercet restore /backups/demo --data /var/lib/tercet/data --until 60000\n  \
tercet restore /backups/demo --data /var/lib/tercet/data --until-entry 812\n  \
tercet restore /backups/demo --data /var/lib/tercet/data --until 2026-12-24T18:00:00Z\n\n\
Then start all nodes, on any addresses. They begin a new generation of the cluster: docs/operate/backups.md."
    )]
    Restore(RestoreArgs),
    /// Verify every checksum in a backup, or in the logs of stopped nodes, and compare those logs
    Verify {
        /// Data directories, or backups
        #[arg(required = true)]
        dirs: Vec<PathBuf>,
    },
    /// Show the contents of a data directory, or the deletions and trims in a backup
    Inspect {
        /// Data directory, or backup
        dir: PathBuf,
        /// List every entry
        #[arg(long)]
        entries: bool,
    },
    /// Recover a cluster from the directory of one node, after a majority of the nodes is lost
    #[command(
        after_help = "Example:\n  tercet recover --from ./n1                 (shows what it holds, changes nothing)\n  \
tercet recover --from ./n1 --accept-loss\n\n\
The node must not run. Acknowledged values can be lost by this: docs/operate/runbook.md."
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
        /// Members to leave out of the recovered cluster; they are not asked for their records
        #[arg(long, value_delimiter = ',', value_name = "NODE,…", value_parser = crate::config::parse_node)]
        without: Vec<u32>,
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
    /// Open the web UI that shows consensus over the simulator, or run scripts that reproduce
    /// situations of the Raft paper, and other failures
    #[command(args_conflicts_with_subcommands = true)]
    Lab {
        #[command(subcommand)]
        command: Option<LabCommand>,
        #[command(flatten)]
        page: PageArgs,
        /// Script for the web UI to open first; its name ends in .lab
        #[arg(value_name = "FILE", value_parser = crate::lab::args::parse_script_file)]
        file: Option<PathBuf>,
        #[command(flatten)]
        program: ProgramArgs,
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
It appends to a stream of its own, which it deletes. With --rate a request counts from when it was due, though the cluster kept \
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
