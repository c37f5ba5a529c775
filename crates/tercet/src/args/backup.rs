//! The options of `tercet backup` and `tercet restore`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args as ClapArgs;
use tercet_backup::Until;

use super::Nodes;
use crate::config::parse_timeout;

#[derive(ClapArgs, Debug)]
pub(crate) struct BackupArgs {
    /// Directory of the backup, or s3://BUCKET/PREFIX
    #[arg(value_name = "DIR")]
    pub(crate) location: PathBuf,
    /// Go on with new records as they are committed, until Ctrl-C or SIGTERM
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// With --follow: the pause between two copies. Each that finds something new makes a file
    #[arg(long, requires = "follow", default_value = "1s", value_name = "TIME", value_parser = parse_timeout)]
    pub(crate) interval: Duration,
    /// Configuration file of a cluster with a secret [default: TERCET_URL must have the right to operate]
    #[arg(long, env = "TERCET_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct RestoreArgs {
    /// Directory of the backup, or s3://BUCKET/PREFIX
    #[arg(value_name = "DIR")]
    pub(crate) location: PathBuf,
    /// Data directory of the node; it must be empty, or not exist
    #[arg(long, value_name = "NODE_DIR")]
    pub(crate) data: PathBuf,
    /// Last record to restore: its number, or a time such as 2026-12-24T18:00:00Z. Later trims are
    /// undone; later revocations stay
    #[arg(long, value_name = "SEQ|TIME", value_parser = parse_until)]
    pub(crate) until: Option<Until>,
    /// Undo all trims, as far as the backup has their records
    #[arg(long)]
    pub(crate) keep_trimmed: bool,
    /// Number of the new generation, if clients have seen a later one than that of the backup [default:
    /// one more than that]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(2..=1_000_000_000))]
    pub(crate) generation: Option<u64>,
}

fn parse_until(text: &str) -> Result<Until, String> {
    if let Ok(seq) = text.trim().parse() {
        return Ok(Until::Record(seq));
    }
    tercet_text::parse_time(text)
        .map(Until::Time)
        .map_err(|why| format!("{why}, and not the number of a record"))
}
