//! The options of the commands for queues.

use std::ffi::OsString;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args as ClapArgs, Subcommand};
use tercet_text::parse_duration;

use crate::cli::nodes::Nodes;
use crate::groups::args::parse_reset;
use crate::topics::args::{Place, parse_consumer};

#[derive(ClapArgs, Debug)]
pub(crate) struct QueuesArgs {
    /// Show only this queue, as `tercet queue show` does
    #[arg(value_parser = parse_consumer)]
    pub(crate) name: Option<String>,
    /// List only the queues whose names begin with this
    #[arg(long, value_name = "TEXT", conflicts_with = "name")]
    pub(crate) prefix: Option<String>,
    /// List only the queues of this topic
    #[arg(long, value_name = "NAME", conflicts_with = "name", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) topic: Option<String>,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(Subcommand, Debug)]
pub(crate) enum QueueCommand {
    /// Create a queue, which hands each record of a topic to one worker at a time
    #[command(after_help = "Examples:\n  tercet queue create mailer --topic jobs\n  \
tercet queue create mailer --topic jobs --retry-delay 1m --max-deliveries 10")]
    Create {
        #[command(flatten)]
        queue: NamedQueue,
        /// The topic whose records are the jobs
        #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
        topic: String,
        /// The first job: first, end, a time such as 2026-12-24T18:00Z, or an age such as 15m
        #[arg(long, value_name = "PLACE", default_value = "first", value_parser = parse_reset)]
        from: Place,
        #[command(flatten)]
        settings: QueueSettingArgs,
    },
    /// Run a program for each job, with the record's value on its standard input
    #[command(after_help = "Examples:\n  tercet queue work mailer -- ./send.sh\n  \
tercet queue work shouter --results shouts --until-empty -- tr a-z A-Z\n\n\
Exit code 0 of the program accepts the job, 65 rejects it, and any other releases it for another attempt. \
Its lease is renewed meanwhile. The program gets TERCET_JOB_STREAM, TERCET_JOB_SEQ, TERCET_JOB_DELIVERIES, \
and TERCET_JOB_KEY if the key is a text of up to 4 KiB. After Ctrl-C, SIGTERM or SIGHUP the running job is finished; \
a second signal kills and releases it. If the program fails because it got that SIGTERM, too, it begins again. \
It is killed with its children when the worker dies or loses the lease, and when it prompts at the terminal.")]
    Work(WorkArgs),
    /// Show the jobs, the settings and the partitions of a queue
    Show(NamedQueue),
    /// Change the settings of a queue
    Set {
        #[command(flatten)]
        queue: NamedQueue,
        #[command(flatten)]
        settings: QueueSettingArgs,
    },
    /// Make jobs of the dead letters that were not retried yet
    Retry(NamedQueue),
    /// End all leases, and make a new job of each record from a place on
    #[command(
        after_help = "Examples:\n  tercet queue reset mailer first   (does every job again)\n  \
tercet queue reset mailer end   (drops all jobs)"
    )]
    Reset {
        #[command(flatten)]
        queue: NamedQueue,
        /// first, end, a time such as 2026-12-24T18:00Z, or an age such as 15m
        #[arg(value_parser = parse_reset)]
        to: Place,
    },
    /// Delete a queue; its topic and its dead letters stay
    Delete(NamedQueue),
}

#[derive(ClapArgs, Debug)]
pub(crate) struct NamedQueue {
    /// Name of the queue
    #[arg(value_parser = parse_consumer)]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct QueueSettingArgs {
    /// How long a job stays with a worker that has stopped renewing it; a new queue has 30s
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) lease: Option<Duration>,
    /// Number of attempts after which a job is dead; a new queue has 5
    #[arg(long, value_name = "N")]
    pub(crate) max_deliveries: Option<u32>,
    /// How long a released job waits; a new queue has 0s
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) retry_delay: Option<Duration>,
    /// The most jobs of a partition that were delivered and are not done; a new queue has 2000
    #[arg(long, value_name = "N")]
    pub(crate) max_pending: Option<u32>,
    /// The topic for dead jobs, or none to drop them; a new queue has TOPIC.dead
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) dead_letters: Option<String>,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct WorkArgs {
    #[command(flatten)]
    pub(crate) queue: NamedQueue,
    /// Append the program's output to this stream, with the job's key and in one step with its acceptance
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) results: Option<String>,
    /// Kill the program after this time, and release its job
    #[arg(long, value_name = "TIME", value_parser = parse_timeout)]
    pub(crate) timeout: Option<Duration>,
    /// End when no job is waiting or held
    #[arg(long)]
    pub(crate) until_empty: bool,
    /// The program and its arguments; no shell reads them
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    pub(crate) program: Vec<OsString>,
}

/// Many programs take 0 for no limit, and here it would fail every job.
fn parse_timeout(text: &str) -> Result<Duration, String> {
    Some(parse_duration(text)?)
        .filter(|time| !time.is_zero())
        .ok_or_else(|| "for no limit, leave it out".to_owned())
}
