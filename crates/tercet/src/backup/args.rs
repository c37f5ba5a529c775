//! The options of `tercet backup` and `tercet restore`.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::Args as ClapArgs;
use tercet_backup::Until;

use crate::cli::nodes::{Nodes, config_from_environment};
use crate::config::parse_timeout;

#[derive(ClapArgs, Debug)]
#[command(mut_arg("config", config_from_environment))]
pub(crate) struct BackupArgs {
    /// Directory of the backup, or s3://BUCKET/PREFIX
    #[arg(value_name = "DIR")]
    pub(crate) location: PathBuf,
    /// Go on with new records as they are committed, until Ctrl-C or SIGTERM
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// With --follow: the pause between two copies. Each that finds something new makes a file [default: 1s;
    /// 10s for a bucket]
    #[arg(long, requires = "follow", value_name = "TIME", value_parser = parse_timeout)]
    pub(crate) interval: Option<Duration>,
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
    /// End of the log: the number of a record, or a time such as 2026-12-24T18:00:00Z. Later trims are
    /// undone; later revocations stay
    #[arg(long, value_name = "SEQ|TIME", value_parser = parse_until)]
    pub(crate) until: Option<GivenUntil>,
    /// Last entry of the log to restore, which depends on no clock. `tercet inspect DIR` lists entries
    #[arg(long, value_name = "INDEX", conflicts_with = "until")]
    pub(crate) until_entry: Option<u64>,
    /// Undo all trims and compactions since the backup last had to copy the whole log
    #[arg(long)]
    pub(crate) keep_trimmed: bool,
    /// Number of the new generation, if clients have seen a later one than that of the backup [default:
    /// one more than that]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(2..=1_000_000_000))]
    pub(crate) generation: Option<u64>,
}

/// The value of `--until`.
#[derive(Clone, Debug)]
pub(crate) struct GivenUntil {
    pub(crate) end: Until,
    /// How the text was understood, if it could mean something else.
    pub(crate) note: Option<String>,
}

fn parse_until(text: &str) -> Result<GivenUntil, String> {
    if let Ok(seq) = text.trim().parse() {
        // From here on, a number could be a date without dashes, or a Unix time.
        let note = (seq >= 19_700_101)
            .then(|| format!("{seq} is taken as the number of a record, not as a time"));
        return Ok(GivenUntil { end: Until::Record(seq), note });
    }
    let now = SystemTime::now();
    tercet_text::interpret_time(text, now)
        .map_err(|why| format!("{why}, and not the number of a record"))?;
    let ms = tercet_text::interpret_zoned_time(text, now)?;
    Ok(GivenUntil { end: Until::Time(ms), note: None })
}
