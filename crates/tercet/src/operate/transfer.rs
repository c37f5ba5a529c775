//! `tercet transfer`.

use serde_json::json;
use tercet_client::Outcome;

use super::args::TransferArgs;
use crate::cli::connect::open;
use crate::output::{self, Failure, api_failure};

pub(crate) async fn transfer(args: TransferArgs, json: bool) -> anyhow::Result<u8> {
    let client = open(&args.nodes)?;
    let leader =
        client.transfer(args.leader.or(args.to)).await.map_err(|error| match error.outcome {
            Outcome::NotAppended => api_failure(&error),
            Outcome::Unknown => {
                Failure::new(4, format!("{} ({}, outcome unknown)", error.message, error.reason))
                    .into()
            }
        })?;
    if json {
        output::line(json!({ "leader": leader }).to_string())?;
    } else {
        output::line(format!("n{leader} leads"))?;
    }
    Ok(0)
}
