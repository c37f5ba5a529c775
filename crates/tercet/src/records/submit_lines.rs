//! `tercet submit -` and `--from-json`: appends the lines of standard input as they arrive.
//!
//! The acknowledged lines are always the first ones, so every way out can say how many they are.
//! `tercet-lines` reads and appends them. This file has the signals, the messages and the exit codes.

use std::ops::RangeInclusive;

use serde_json::json;
use tercet_client::{Reason, SubmitOptions};
use tercet_lines::{Acknowledged, Appender, Batch, Input, Refused, Syntax, Target};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::dev::ignores_hangup;
use crate::output::{self, Failure, api_failure};

/// Runs the command, and returns the exit code.
pub(crate) async fn run(
    target: &Target,
    options: SubmitOptions,
    syntax: Syntax,
    json: bool,
) -> anyhow::Result<u8> {
    if options.key.is_some() || options.expect_next.is_some() {
        let why = "--key and --expect are for one request, not for lines of input";
        return Err(Failure::new(2, why).into());
    }
    let mut appender = Appender::new(target, options, syntax);
    let result = append_all(&mut appender, target, syntax).await;
    let Acknowledged { count, last_line, seqs } = appender.acknowledged;
    // Each partition has its own numbers.
    let spread = (seqs.len() > 1).then(|| format!("in {} partitions", seqs.len()));
    let first_seq = seqs.values().next().map(|seqs| *seqs.start());
    let last_seq = seqs.values().next().map_or(0, |seqs| *seqs.end());
    if json {
        let (first, last) =
            if spread.is_some() { (None, None) } else { (first_seq, Some(last_seq)) };
        output::receipt(
            &json!({"count": count, "first_seq": first, "last_seq": last}).to_string(),
        )?;
    } else if result.is_ok() {
        let numbers = format!("{} to {last_seq}", first_seq.unwrap_or(0));
        output::receipt(&format!("ok: {count} values, {}", spread.as_ref().unwrap_or(&numbers)))?;
    }
    let Err(Failure { code, message }) = result else { return Ok(0) };
    let so_far = match (count, first_seq, spread) {
        (.., Some(spread)) => format!("{count} lines were acknowledged ({spread})"),
        (1, ..) => format!("1 line was acknowledged (record {last_seq})"),
        (_, Some(first), _) => {
            format!("{count} lines were acknowledged (records {first} to {last_seq})")
        }
        (_, None, _) => "0 lines were acknowledged".to_owned(),
    };
    let next = match code {
        1 | 2 => "when the cause is gone, go on",
        4 => "read the log before you go on",
        _ => "go on",
    };
    Err(Failure::new(code, format!("{message}\n{so_far}: {next} with line {}", last_line + 1))
        .into())
}

/// The signals that stop the command.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// `None` under `nohup`, and after its first arrival: a closed terminal may send it twice.
    hangup: Option<Signal>,
}

impl Signals {
    fn listen() -> std::io::Result<Self> {
        let ends_at_hangup = ignores_hangup() != Some(true);
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: ends_at_hangup.then(|| signal(SignalKind::hangup())).transpose()?,
        })
    }

    async fn next(&mut self) -> Failure {
        let hung_up = async {
            self.hangup.as_mut()?.recv().await;
            self.hangup.take()
        };
        tokio::select! {
            _ = self.interrupt.recv() => Failure::new(130, "stopped by SIGINT"),
            _ = self.terminate.recv() => Failure::new(143, "stopped by SIGTERM"),
            Some(_) = hung_up => Failure::new(129, "stopped by SIGHUP"),
        }
    }
}

/// Appends lines until the input ends, a request fails, or a signal comes.
async fn append_all(
    appender: &mut Appender<'_>,
    target: &Target,
    syntax: Syntax,
) -> Result<(), Failure> {
    let mut signals = Signals::listen().map_err(|error| Failure::new(1, error.to_string()))?;
    let mut input = Input::start(syntax);
    loop {
        let Batch { lines, warnings, end, .. } = tokio::select! {
            biased;
            stopped = signals.next() => return Err(stopped),
            batch = input.next_batch() => batch,
        };
        for warning in warnings {
            output::note(&format!("warning: {warning}"));
        }
        if let Some((first, last)) = lines.first().zip(lines.last()) {
            let name = name_of(&(first.number..=last.number));
            let appended = async {
                appender.append(lines).await.map_err(|refused| failure_of(&refused, target))
            };
            await_answer(appended, &name, &mut signals).await?;
        }
        if let Some(end) = end {
            return end.map_err(|why| Failure::new(2, format!("standard input: {why}")));
        }
    }
}

/// Waits for the answer to these lines also after a first signal, because only that makes the count exact.
async fn await_answer(
    appended: impl Future<Output = Result<(), Failure>>,
    lines: &str,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let mut appended = std::pin::pin!(appended);
    let stopped = tokio::select! {
        result = &mut appended => return result,
        stopped = signals.next() => stopped,
    };
    output::note(&format!("waiting for the answer to {lines}; a second signal ends"));
    tokio::select! {
        result = appended => result.and(Err(stopped)),
        again = signals.next() => {
            Err(Failure::new(4, format!("{}: {lines} may have been appended", again.message)))
        }
    }
}

fn name_of(lines: &RangeInclusive<usize>) -> String {
    if lines.start() == lines.end() {
        format!("line {}", lines.start())
    } else {
        format!("lines {} to {}", lines.start(), lines.end())
    }
}

fn failure_of(refused: &Refused, target: &Target) -> Failure {
    let Refused { lines, names_further_partition, error } = refused;
    let code = api_failure(error).downcast().map_or(1, |Failure { code, .. }| code);
    let mut why = format!("{}: {error}", name_of(lines));
    if error.reason == Reason::NotFound && *names_further_partition {
        why += &format!(
            "\na record keeps its partition: give {} as many partitions as the source has (`tercet \
             stream create` or `set`, with --partitions), or place them by their keys with `jq -c 'del(.partition)'`",
            target.stream().name()
        );
    }
    Failure::new(code, why)
}
