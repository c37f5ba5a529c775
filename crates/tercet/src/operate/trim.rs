//! `tercet trim`.

use serde_json::json;
use tercet_client::v1::Trim;
use tercet_client::{ApiError, Client, Reason, Start, StreamHandle};
use tercet_text::suspect_age_millis;

use super::args::TrimArgs;
use crate::cli::connect::open;
use crate::output::{self, change_failure};

/// The leader cannot count the last records among aborted ones, so a read does.
async fn trim_stream(
    stream: &StreamHandle,
    what: Trim,
    accepts_loss: bool,
) -> Result<u64, ApiError> {
    let trim = async |stream: &StreamHandle, what| {
        // The flag of an age had its unit.
        let request = stream.client().atomic().exact_units();
        let request = match accepts_loss {
            true => request.trim_accepting_loss(stream, what),
            false => request.trim(stream, what),
        };
        let done = request.send().await?;
        Ok::<_, ApiError>(done.trims.first().expect("a trim has a result").first_seq)
    };
    match (trim(stream, what).await, what) {
        (Err(error), Trim::Keep(count)) if error.reason == Reason::Invalid => {
            let reader = stream.follow(Start::Last(count)).await?;
            trim(reader.stream(), Trim::Before(reader.position())).await
        }
        (result, _) => result,
    }
}

pub(crate) async fn trim(args: TrimArgs, json: bool) -> anyhow::Result<u8> {
    let client = open(&args.nodes)?;
    let what = match (args.before.or(args.before_offset), args.keep, args.older_than) {
        (Some(before), ..) => Trim::Before(before),
        (None, Some(count), _) => Trim::Keep(count),
        (None, None, age) => {
            let age = age.expect("the parser wants one of the three");
            Trim::OlderThanMs(u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
        }
    };
    let has_odd_age = matches!(what, Trim::OlderThanMs(ms) if suspect_age_millis(ms).is_some());
    let first = match &args.stream {
        Some(name) => trim_stream(&client.stream(name), what, args.accept_loss).await,
        // Only the service of streams can be told either.
        None if args.accept_loss || has_odd_age => {
            trim_stream(&client.stream(""), what, args.accept_loss).await
        }
        None => client.trim(what).await,
    };
    let first = first.map_err(|error| change_failure(&error))?;
    if json {
        output::line(json!({ "first_seq": first }).to_string())?;
    } else {
        let name = args.stream.as_deref().unwrap_or("the log");
        let partitions = count_partitions(&client, args.stream.as_deref()).await;
        output::line(match args.before_offset {
            _ if partitions > 1 => format!("all {partitions} partitions of {name} are trimmed"),
            Some(_) => format!("{name} begins at offset {}", first - 1),
            None => format!("{name} begins with record {first}"),
        })?;
    }
    Ok(0)
}

/// Returns how many partitions a name stands for. It only adds to a message, so an error counts as one.
async fn count_partitions(client: &Client, name: Option<&str>) -> u32 {
    let Some(topic) = name.filter(|name| !name.contains(':')) else { return 1 };
    client.stream(topic).partition_count().await.unwrap_or(1)
}
