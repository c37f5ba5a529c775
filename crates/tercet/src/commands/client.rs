//! The commands of a client: submit, trim, transfer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::sync::mpsc::channel;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use serde_json::json;
use tercet_client::v1::{self, Trim};
use tercet_client::{
    Access, ApiError, Client, Outcome, Pki, Reason, Start, StreamHandle, SubmitOptions, Submitted,
};
use tercet_replica::unescape_value;
use tercet_server::Security;
use tercet_streams::Name;
use tercet_text::{show_time, suspect_age_millis};

use super::submit_lines::{self, Syntax};
use crate::args::{Nodes, SubmitArgs, TransferArgs, TrimArgs};
use crate::output::{self, Failure, api_failure, change_failure};

/// The advice for a client that finds no node.
pub(crate) const START_A_CLUSTER: &str = "start these nodes, or name others with --node; `tercet dev` starts a new cluster on this machine";
/// The time limit for opening a connection.
const CONNECT: Duration = Duration::from_millis(500);

/// Checks that a node accepts connections. If none does, a client need not wait for an answer.
pub(crate) fn check_reachable<'a>(
    addresses: impl IntoIterator<Item = &'a str>,
    next_step: &str,
) -> anyhow::Result<()> {
    let (sender, answers) = channel();
    for address in addresses {
        let (address, sender) = (address.to_owned(), sender.clone());
        std::thread::spawn(move || {
            let refusal = connect(&address).err();
            // Nobody listens if another node has answered already.
            let _ = sender.send((address, refusal));
        });
    }
    drop(sender);
    let mut refused: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (address, refusal) in answers {
        let Some(error) = refusal else { return Ok(()) };
        let is_from_system = error.raw_os_error().is_some();
        let why = if is_from_system { error.kind().to_string() } else { error.to_string() };
        refused.entry(why).or_default().insert(address);
    }
    let refused: Vec<String> = refused
        .into_iter()
        .map(|(why, addresses)| {
            format!("{why} at {}", addresses.into_iter().collect::<Vec<_>>().join(", "))
        })
        .collect();
    let why = format!("no node answers ({})\n{next_step}", refused.join("; "));
    Err(Failure::new(3, why).into())
}

fn connect(address: &str) -> std::io::Result<()> {
    let mut result = Err(std::io::ErrorKind::AddrNotAvailable.into());
    for address in address.to_socket_addrs()? {
        result = TcpStream::connect_timeout(&address, CONNECT).map(drop);
        if result.is_ok() {
            break;
        }
    }
    result
}

/// Creates the client for a command. Fails at once if no node accepts connections.
pub(crate) fn open(nodes: &Nodes) -> anyhow::Result<Client> {
    let (addresses, access) = nodes.resolve()?;
    check_reachable(addresses.iter().map(String::as_str), START_A_CLUSTER)?;
    if let Some(Access::Certificate(pki)) = &access {
        warn_of_expiry(pki);
    }
    Client::with_access(&addresses, access.as_ref())
        .map_err(|error| Failure::new(2, format!("--node: {}", error.message)).into())
}

/// Warns of the client's own certificates. In TLS 1.3, a client that is refused may see only a closed connection.
fn warn_of_expiry(pki: &Pki) {
    let own = Security { client_pki: Some(pki.clone()), ..Security::default() }.certificates();
    let is_past = |ms| UNIX_EPOCH + Duration::from_millis(ms) < SystemTime::now();
    let sent = own.iter().filter(|it| it.is_in_chain() && it.role != "authority");
    for due in sent.filter(|it| is_past(it.renewal_ms)) {
        let state = if is_past(due.expiry_ms) { "has expired" } else { "expires" };
        output::note(&format!(
            "warning: in TERCET_CERT, \"{}\" {state} at {}. The nodes refuse an expired certificate: renew it",
            due.subject,
            show_time(due.expiry_ms)
        ));
    }
}

/// The stream that a submit appends to, and the key and headers of each record.
pub(super) struct Target {
    client: Client,
    stream: Option<String>,
    template: v1::NewRecord,
}

impl Target {
    pub(super) async fn submit(
        &self,
        values: Vec<Bytes>,
        options: SubmitOptions,
    ) -> Result<Submitted, ApiError> {
        // Plain values have a shorter request.
        if self.stream.is_none() && self.template == v1::NewRecord::default() {
            return self.client.submit_with(values, options).await;
        }
        let record = |value| v1::NewRecord { value: Some(value), ..self.template.clone() };
        self.stream().append_with(values.into_iter().map(record), options).await
    }

    pub(super) fn names_partition(&self) -> bool {
        self.stream.as_ref().is_some_and(|name| name.contains(':'))
    }

    pub(super) fn stream(&self) -> StreamHandle {
        self.client.stream(self.stream.as_deref().unwrap_or_default())
    }
}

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
    let value = |text: String| value_of(text.into_bytes(), is_escaped);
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

/// Returns the value that a text stands for.
pub(super) fn value_of(text: Vec<u8>, is_escaped: bool) -> anyhow::Result<Bytes> {
    if !is_escaped {
        return Ok(text.into());
    }
    unescape_value(&text).map(Bytes::from).ok_or_else(|| {
        let text: String = String::from_utf8_lossy(&text).chars().take(80).collect();
        let why =
            format!("\"{text}\": a backslash must begin \\\\, \\n, \\r, \\t or \\xHH (--escaped)");
        Failure::new(2, why).into()
    })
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
