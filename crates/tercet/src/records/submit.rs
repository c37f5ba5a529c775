//! `tercet submit`.

use bytes::Bytes;
use tercet_client::{ApiError, Reason, SubmitOptions, Submitted, v1};
use tercet_lines::{Syntax, Target, value_of};
use tercet_streams::Name;

use super::args::SubmitArgs;
use super::submit_lines;
use crate::cli::connect::{CONNECT, open};
use crate::output::{self, Failure, api_failure};

pub(crate) async fn submit(args: SubmitArgs, json: bool) -> anyhow::Result<u8> {
    let key = args.record_key.map(Bytes::from);
    let template = v1::NewRecord { key, headers: args.headers, ..v1::NewRecord::default() };
    let target = Target { client: open(&args.nodes)?, stream: args.stream, template };
    let options = SubmitOptions {
        key: args.key,
        expect_next: args.expect,
        wait_all: args.wait == "all",
        timeout: args.timeout,
    };
    if args.from_json {
        if !args.values.is_empty() && args.values != ["-"] {
            let why =
                "--from-json takes no values, and reads standard input: use a pipe, or `< FILE`";
            return Err(Failure::new(2, why).into());
        }
        return submit_lines::run(&target, options, Syntax::Json, json).await;
    }
    send(&target, args.values, options, (args.tombstone, args.escaped), json).await
}

async fn send(
    target: &Target,
    texts: Vec<String>,
    options: SubmitOptions,
    (is_tombstone, is_escaped): (bool, bool),
    json: bool,
) -> anyhow::Result<u8> {
    if is_tombstone {
        let tombstone = target.template.clone();
        return print_result(target.stream().append_with([tombstone], options).await, json);
    }
    if texts.iter().any(|value| value == "-") {
        if texts.len() > 1 {
            return Err(Failure::new(
                2,
                "`-` stands alone: the values are the lines of standard input",
            )
            .into());
        }
        let syntax = if is_escaped { Syntax::Escaped } else { Syntax::Raw };
        return submit_lines::run(target, options, syntax, json).await;
    }
    refuse_pasted_flag(&texts)?;
    refuse_leading_stream(target, &texts).await?;
    let may_mean_record_key =
        options.key.is_some() && target.stream.is_some() && target.template.key.is_none();
    let value =
        |text: String| value_of(text.into_bytes(), is_escaped).map_err(|why| Failure::new(2, why));
    let result =
        target.submit(texts.into_iter().map(value).collect::<Result<_, _>>()?, options).await;
    if may_mean_record_key && result.as_ref().is_err_and(|it| it.reason == Reason::KeyReused) {
        output::note(
            "note: --key is the idempotency key of the request; the key of a record is --record-key",
        );
    }
    print_result(result, json)
}

/// Word processors turn the two hyphens of a flag into a dash. After `--` there are only values.
fn refuse_pasted_flag(texts: &[String]) -> Result<(), Failure> {
    if std::env::args_os().any(|argument| argument == "--") {
        return Ok(());
    }
    let mut after_dashes = texts.iter().filter_map(|text| text.strip_prefix(['–', '—']));
    let Some(name) = after_dashes.find(|rest| rest.starts_with(|c: char| c.is_ascii_lowercase()))
    else {
        return Ok(());
    };
    let why = format!(
        "a value begins with a dash, as a flag does that a word processor has changed: write --{name} with two \
         hyphens, or put -- before the values"
    );
    Err(Failure::new(2, why))
}

/// Other tools take the name of the stream as the first argument.
async fn refuse_leading_stream(target: &Target, texts: &[String]) -> Result<(), Failure> {
    let [name, _, ..] = texts else { return Ok(()) };
    if target.stream.is_some() || name.parse::<Name>().is_err() {
        return Ok(());
    }
    let topic = target.client.stream(name.split(':').next().unwrap_or_default());
    // A client that may not ask, or a node that cannot say, must still be able to submit.
    let Ok(Ok(1..)) = tokio::time::timeout(CONNECT, topic.partition_count()).await else {
        return Ok(());
    };
    let why = format!(
        "the first value is the name of a stream: write --stream {name} to append to that, or --stream default \
         to append \"{name}\" as a value"
    );
    Err(Failure::new(2, why))
}

/// Prints the sequence numbers of a submit.
fn print_result(result: Result<Submitted, ApiError>, json: bool) -> anyhow::Result<u8> {
    let done = result.map_err(|error| api_failure(&error))?;
    if json {
        output::receipt(&serde_json::to_string(&done.response)?)?;
    } else {
        output::receipt(&submit_sentence(&done.response))?;
    }
    Ok(0)
}

/// Describes the result of a submit: the sequence numbers, and the nodes that have the values on
/// disk.
pub(crate) fn submit_sentence(done: &v1::SubmitResponse) -> String {
    let numbers = if done.first_seq == done.last_seq {
        format!("{}", done.first_seq)
    } else {
        format!("{} to {}", done.first_seq, done.last_seq)
    };
    let nodes: Vec<String> = done.durable_on.iter().map(|node| format!("n{node}")).collect();
    let again = if done.duplicate { ", appended by an earlier request with this key" } else { "" };
    let held = done.key_held_s.map_or(String::new(), |seconds| {
        format!("; the key is remembered for {} more minutes at least", seconds / 60)
    });
    let partition = done.stream.as_ref().map_or(String::new(), |stream| format!(" of {stream}"));
    format!("ok: {numbers}{partition} (on disk on {}{again}{held})", nodes.join(", "))
}
