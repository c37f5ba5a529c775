//! The commands of a client: submit, read, tail, transfer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::ops::Range;
use std::sync::mpsc::channel;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::bail;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use serde_json::json;
use tercet_client::v1::{self, Trim};
use tercet_client::{
    Access, ApiError, Client, Outcome, Pki, Reason, Start, SubmitOptions, Submitted,
};
use tercet_replica::{escape_line, unescape_value};
use tercet_server::Security;
use tercet_text::{show_time, visible_json, visible_lines};
use tokio_stream::StreamExt as _;

use super::stream_records::{self, Selection};
use crate::args::{Nodes, ReadArgs, SubmitArgs, TailArgs, TransferArgs, TrimArgs};
use crate::output::{self, Failure, api_failure, change_failure, shown};

/// The advice for a client that finds no node.
pub(crate) const START_A_CLUSTER: &str =
    "`tercet dev` starts a cluster on this machine, and --node names the nodes of another one";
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
        // Nodes of every release take this request.
        if self.stream.is_none() && self.template == v1::NewRecord::default() {
            return self.client.submit_with(values, options).await;
        }
        let record = |value| v1::NewRecord { value: Some(value), ..self.template.clone() };
        let stream = self.client.stream(self.stream.as_deref().unwrap_or_default());
        stream.append_with(values.into_iter().map(record), options).await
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
    if args.values.iter().any(|value| value == "-") {
        if args.values.len() > 1 {
            return Err(Failure::new(
                2,
                "`-` stands alone: the values are the lines of standard input",
            )
            .into());
        }
        return super::submit_lines::run(&target, options, args.escaped, json).await;
    }
    // Word processors turn the two hyphens of a flag into a dash.
    let is_flag = |rest: &str| rest.starts_with(|letter: char| letter.is_ascii_lowercase());
    if let Some(value) =
        args.values.iter().find(|it| it.strip_prefix(['–', '—']).is_some_and(is_flag))
    {
        output::note(&format!(
            "warning: \"{value}\" is submitted as a value: a flag begins with two hyphens"
        ));
    }
    let value = |text: String| value_of(text.into_bytes(), args.escaped);
    let values = args.values.into_iter().map(value).collect::<Result<_, _>>()?;
    submit_values(&target, values, options, json).await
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

/// Submits values in one request, and prints their sequence numbers.
async fn submit_values(
    target: &Target,
    values: Vec<Bytes>,
    options: SubmitOptions,
    json: bool,
) -> anyhow::Result<u8> {
    let done = target.submit(values, options).await.map_err(|error| api_failure(&error))?;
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
    format!("ok: {numbers} (on disk on {}{again}{held})", nodes.join(", "))
}

pub(crate) async fn read(args: ReadArgs, json: bool) -> anyhow::Result<u8> {
    let client = open(&args.nodes)?;
    let mut format = Format::new(json, args.escaped);
    // Once glibc has freed a block of this size, it keeps smaller ones. Otherwise it would return the
    // buffers of each page to the system, and fault them in again.
    drop(std::hint::black_box(Vec::<u8>::with_capacity(4 << 20)));
    let ReadArgs { stream, consumer, from, since, last, limit, local, .. } = args;
    if let Some(note) = since.as_ref().and_then(|time| time.note.as_ref()) {
        output::note(&format!("--since {note}"));
    }
    let since = since.map(|time| time.ms);
    if stream.is_some() || consumer.is_some() || since.is_some() || last.is_some() {
        let start = from.map(start_at).or(since.map(Start::SinceMs)).or(last.map(Start::Last));
        let start = start.unwrap_or_default();
        let what = Selection { stream, consumer, start, limit, follow: false, local };
        return stream_records::print(&client, what, format).await;
    }
    print_values(&client, from.unwrap_or(0), limit.unwrap_or(u64::MAX), local, &mut format).await?;
    Ok(0)
}

/// Returns the start that `--from` names. 0 is the first value that is left.
const fn start_at(from: u64) -> Start {
    if from == 0 { Start::First } else { Start::Seq(from) }
}

/// The form in which values are printed, one on each line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Format {
    /// A JSON object with the sequence number and the value.
    Json,
    /// Escaped as in `values.log`, so that a value cannot control the terminal.
    Escaped,
    /// The bytes of the value, for other programs.
    Raw,
    /// As `Raw`, after the user was warned that a value takes several lines.
    RawAfterWarning,
}

impl Format {
    fn new(json: bool, is_escaped: bool) -> Self {
        match (json, is_escaped || output::goes_to_a_terminal()) {
            (true, _) => Self::Json,
            (false, true) => Self::Escaped,
            (false, false) => Self::Raw,
        }
    }

    /// Prints lines of this format. A terminal gets further escapes, which stand for the same values.
    pub(super) fn print(self, lines: &[u8]) -> std::io::Result<()> {
        if !output::goes_to_a_terminal() {
            return output::data(lines);
        }
        let text = String::from_utf8_lossy(lines);
        let text =
            if self == Self::Json { visible_json(&text).into() } else { visible_lines(&text) };
        output::data(text.as_bytes())
    }

    /// Adds records as lines of output.
    fn add_page(&mut self, records: &[v1::Record], lines: &mut Vec<u8>) {
        let start = lines.len();
        for record in records {
            self.add_value(record.seq, &record.value, lines);
        }
        self.note_breaks(&lines[start..], records.iter().map(|it| (it.seq, &it.value[..])));
    }

    /// Adds records of a stream as lines of output. With `is_whole`, JSON has all their parts.
    pub(super) fn add_stream_page(
        &mut self,
        records: &[v1::StreamRecord],
        is_whole: bool,
        lines: &mut Vec<u8>,
    ) {
        let start = lines.len();
        for record in records {
            self.add_record(record, is_whole, lines);
        }
        self.note_breaks(&lines[start..], records.iter().map(|it| (it.seq, it.value())));
    }

    fn add_record(self, record: &v1::StreamRecord, is_whole: bool, lines: &mut Vec<u8>) {
        if !is_whole || !matches!(self, Self::Json) {
            return self.add_value(record.seq, record.value(), lines);
        }
        let v1::StreamRecord { seq, time_ms, key, headers, value } = record;
        let or_null =
            |bytes: &Option<Bytes>| bytes.as_deref().map(value_to_json).unwrap_or_default();
        let header = |it: &v1::Header| json!({ "name": it.name, "value": or_null(&it.value) });
        let headers = serde_json::Value::Array(headers.iter().map(header).collect());
        let (key, value) = (or_null(key), or_null(value));
        let fields = format!(r#""time_ms":{time_ms},"key":{key},"headers":{headers}"#);
        lines.extend_from_slice(
            format!("{{\"seq\":{seq},{fields},\"value\":{value}}}\n").as_bytes(),
        );
    }

    fn add_value(self, seq: u64, value: &[u8], lines: &mut Vec<u8>) {
        match self {
            Self::Json => {
                // `json!` would build a map for each record, and this crate is not optimised.
                let line = format!(r#"{{"seq":{seq},"value":{}}}"#, value_to_json(value));
                lines.extend_from_slice(line.as_bytes());
            }
            Self::Escaped => escape_line(value, lines),
            Self::Raw | Self::RawAfterWarning => lines.extend_from_slice(value),
        }
        lines.push(b'\n');
    }

    /// Warns once if a value takes more than one of these lines.
    fn note_breaks<'a>(
        &mut self,
        lines: &[u8],
        mut values: impl ExactSizeIterator<Item = (u64, &'a [u8])>,
    ) {
        if *self == Self::Raw
            && memchr::memchr_iter(b'\n', lines).count() > values.len()
            && let Some((seq, _)) = values.find(|(_, value)| value.contains(&b'\n'))
        {
            output::note(&format!(
                "value {seq} has a line break, so it takes several lines: --escaped prints each \
                 value on one line"
            ));
            *self = Self::RawAfterWarning;
        }
    }
}

/// Prints committed values. If they go to a file, a progress bar counts them on the terminal.
async fn print_values(
    client: &Client,
    from: u64,
    limit: u64,
    local: bool,
    format: &mut Format,
) -> anyhow::Result<()> {
    let there = committed(client, from, limit, local).await?;
    let bar = progress_of_read(Some(there.end - there.start));
    let mut lines = Vec::new();
    let mut print = |records: &[v1::Record]| {
        lines.clear();
        format.add_page(records, &mut lines);
        bar.inc(records.len() as u64);
        Ok(format.print(&lines)?)
    };
    read_pages(client, there, local, &mut print).await
}

/// Returns a progress bar, which is hidden unless a known number of values goes to a file.
pub(super) fn progress_of_read(count: Option<u64>) -> indicatif::ProgressBar {
    match count.filter(|_| output::goes_to_a_file()) {
        Some(count) => output::progress(count, "reading"),
        None => indicatif::ProgressBar::hidden(),
    }
}

/// Returns the sequence numbers of the committed values from `from` on, at most `limit` of them. 0
/// is the first value that is left.
pub(crate) async fn committed(
    client: &Client,
    from: u64,
    limit: u64,
    local: bool,
) -> anyhow::Result<Range<u64>> {
    let tail = client.tail(local).await.map_err(|error| api_failure(&error))?;
    let (next, from) = (tail.next_seq, if from == 0 { tail.first_seq } else { from });
    if from > next {
        let why = format!("there is no record {from} yet: the next one will be {next}");
        return Err(Failure::new(1, why).into());
    }
    if from < tail.first_seq {
        let why = format!("record {from} was trimmed: the log begins with {}", tail.first_seq);
        return Err(Failure::new(1, why).into());
    }
    Ok(from..next.min(from.saturating_add(limit)))
}

/// Calls `show` for each page of committed values, in order. If the node fails, another one continues after
/// the last value that was shown.
pub(crate) async fn read_pages(
    client: &Client,
    seqs: Range<u64>,
    local: bool,
    show: &mut dyn FnMut(&[v1::Record]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let consistency = if local { v1::Consistency::Local } else { v1::Consistency::Linearizable };
    let mut next = seqs.start;
    while next < seqs.end {
        let request = v1::ReadRequest {
            from_seq: next,
            limit: seqs.end - next,
            consistency: consistency.into(),
            ..v1::ReadRequest::default()
        };
        let ended = format!("ended before record {next}");
        let pages = client.read_pages(request).await;
        let mut pages = pages.map_err(|error| api_failure(&error).context(ended.clone()))?;
        let begun = next;
        loop {
            match pages.next().await {
                Some(Ok(records)) => {
                    show(&records)?;
                    next = records.last().map_or(next, |last| last.seq + 1);
                }
                None if next == begun => bail!("{ended}: the node has no more"),
                // The connection ended. The next request continues on another node.
                Some(Err(_)) | None => break,
            }
        }
    }
    Ok(())
}

/// Returns a value as JSON. A value that is not text has two forms: that of the HTTP API, and that
/// of `values.log`.
pub(crate) fn value_to_json(value: &[u8]) -> serde_json::Value {
    match std::str::from_utf8(value) {
        Ok(text) => text.into(),
        Err(_) => json!({
            "base64": BASE64_STANDARD.encode(value),
            "escaped": String::from_utf8_lossy(&shown(value)),
        }),
    }
}

pub(crate) async fn tail(args: TailArgs, json: bool) -> anyhow::Result<u8> {
    let client = open(&args.nodes)?;
    let mut format = Format::new(json, args.escaped);
    if args.stream.is_some() || args.consumer.is_some() {
        let TailArgs { stream, consumer, from, lines, follow, .. } = args;
        let start = from.map_or(Start::Last(lines), start_at);
        let what = Selection { stream, consumer, start, limit: None, follow, local: false };
        return stream_records::print(&client, what, format).await;
    }
    let tail = client.tail(false).await.map_err(|error| api_failure(&error))?;
    let last = tail.next_seq.saturating_sub(args.lines).max(tail.first_seq);
    let from = args.from.unwrap_or(last);
    if !args.follow {
        let limit = args.from.map_or(args.lines, |_| u64::MAX);
        print_values(&client, from, limit, false, &mut format).await?;
        return Ok(0);
    }
    tokio::select! {
        failed = follow(&client, from, format) => failed,
        _ = tokio::signal::ctrl_c() => Ok(0),
    }
}

/// Prints records as they come, until an error is final or no node runs.
async fn follow(client: &Client, mut from: u64, mut format: Format) -> anyhow::Result<u8> {
    let mut waiting = Waiting::default();
    loop {
        let mut records = match client.follow(from).await {
            Ok(records) => records,
            Err(error) if waiting.after(&error, client, &format!("--from {from}"))? => continue,
            Err(error) => return Err(api_failure(&error)),
        };
        waiting.end();
        // After an error, the next request goes on at another node, or fails for the same reason.
        while let Some(Ok(record)) = records.next().await {
            let mut line = Vec::new();
            format.add_page(std::slice::from_ref(&record), &mut line);
            format.print(&line)?;
            from = record.seq + 1;
        }
    }
}

/// Whether a follower has said that it waits for the cluster.
#[derive(Default)]
pub(super) struct Waiting(bool);

impl Waiting {
    /// Returns whether to try again after an error. Fails if no node runs; `options` are those with
    /// which the user can go on then.
    pub(super) fn after(
        &mut self,
        error: &ApiError,
        client: &Client,
        options: &str,
    ) -> anyhow::Result<bool> {
        if !error.is_retryable() && error.reason != Reason::Deadline {
            return Ok(false);
        }
        let next_step = format!("start a node, and go on with `tail -f {options}`");
        check_reachable(client.addresses(), &next_step)?;
        if !std::mem::replace(&mut self.0, true) {
            output::note(&format!("waiting for the cluster: {}", error.message));
        }
        Ok(true)
    }

    pub(super) const fn end(&mut self) {
        self.0 = false;
    }
}

pub(crate) async fn trim(args: TrimArgs, json: bool) -> anyhow::Result<u8> {
    let client = open(&args.nodes)?;
    let what = match (args.before, args.keep, args.older_than) {
        (Some(before), ..) => Trim::Before(before),
        (None, Some(count), _) => Trim::Keep(count),
        (None, None, age) => {
            let age = age.expect("the parser wants one of the three");
            Trim::OlderThanMs(u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
        }
    };
    let first = match &args.stream {
        Some(name) => client.stream(name).trim(what).await,
        None => client.trim(what).await,
    };
    let first = first.map_err(|error| change_failure(&error))?;
    if json {
        output::line(json!({ "first_seq": first }).to_string())?;
    } else {
        let name = args.stream.as_deref().unwrap_or("the log");
        output::line(format!("{name} begins with record {first}"))?;
    }
    Ok(0)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_has_text_as_it_is_and_other_values_in_two_forms() {
        for (value, expected) in [
            (&b"a \"b\"\n"[..], r#"{"seq":7,"value":"a \"b\"\n"}"#),
            (
                b"a\xff\xfe\n",
                r#"{"seq":7,"value":{"base64":"Yf/+Cg==","escaped":"a\\xff\\xfe\\n"}}"#,
            ),
        ] {
            let mut line = Vec::new();
            Format::Json.add_value(7, value, &mut line);
            assert_eq!(String::from_utf8(line).unwrap(), format!("{expected}\n"));
        }
    }
}
