//! `tercet serve`: runs one node.

pub(crate) mod advice;
pub(crate) mod args;
mod log_queue;

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use tercet_server::{ClassicOutput, Listening, Security, ServerConfig, ServerOptions};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use self::advice::Place;
use self::args::ServeArgs;
use self::log_queue::LogQueue;
use crate::config::{self, own_address};
use crate::output::{self, Failure};

/// The most classic lines that wait to be printed.
const CLASSIC_LINES: usize = 1 << 16;
/// How long the process waits for the last of these lines after the node has ended.
const LAST_LINES: Duration = Duration::from_secs(1);
/// The time between two checks whether the secrets or the certificates have changed.
const FILES_EVERY: Duration = Duration::from_millis(500);

pub(crate) fn run(
    args: &ServeArgs,
    place: Place,
    log: Option<&str>,
    log_json: bool,
    json: bool,
) -> anyhow::Result<u8> {
    wait_while(
        || config::awaits_member(args),
        "no member has an address of this machine: waiting until it gets one, or one of their names \
         resolves to it. If neither will happen, say --id, or id under [node]",
    );
    let (mut config, mut options, warnings) = config::with_warnings(args)?;
    options.form_command = Some(crate::setup::form::command_for(args, &config));
    // A person or a parent process watches such a node, and is better served by the error.
    if !args.lab && !args.stop_with_stdin {
        await_addresses(&config, &options);
    }
    // The classic sentences say the same as the log at the level of info.
    let level = log.unwrap_or(if args.classic { "warn" } else { "info" });
    let log_queue = start_logging(level, log_json, !args.classic)?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    if let Some(address) = options.kafka_address(&config) {
        tracing::info!("Kafka's clients find this node at {address}");
    }
    for listener in &options.kafka.listeners {
        let (name, address) = (&listener.name, listener.address(&config));
        tracing::info!("Kafka's clients of the listener {name} find this node at {address}");
    }
    let with_stdin = args.stop_with_stdin;
    let on_ready = move |listening: Listening| {
        let Listening { node, client, peer, data } = listening;
        let data = data.display();
        let text = if json {
            serde_json::json!({ "node": node, "client": client.to_string(), "peer": peer.to_string(), "data": data.to_string() })
                .to_string()
        } else {
            format!("n{node} serves clients at {client} and peers at {peer}, data in {data}")
        };
        // The node works without a reader of its output, and with one that has stalled.
        std::thread::spawn(move || output::line(text));
    };
    for address in std::iter::once(config.listen).chain(options.kafka_sockets()) {
        if config.insecure && !address.ip().is_loopback() {
            tracing::warn!(
                "this node is insecure: anyone who can reach {address} can read and append"
            );
        }
    }
    if config.security != Security::default() {
        tracing::info!("this node accepts {}", config.security.describe());
    }
    if let Some(path) = args.config.clone().filter(|path| path.is_file()) {
        let args = ServeArgs { id: Some(config.node), ..args.clone() };
        config.security_changes = Some(follow_files(path, args, config.security.clone())?);
    }
    let mut printer = None;
    if args.classic {
        let (lines, classic) = sync_channel(CLASSIC_LINES);
        config.classic = Some(ClassicOutput { lines, heartbeats: args.show_heartbeats });
        printer = Some(print_lines(classic, place, json));
    }
    let ended = tercet_server::run_with(config, options, stopped(with_stdin), on_ready);
    if let Some(printer) = printer {
        // Waits for the last lines. A reader that has stalled must not keep the process from
        // ending.
        let _ = printer.recv_timeout(LAST_LINES);
    }
    let is_read = log_queue.drain(LAST_LINES);
    match ended {
        Ok(()) => Ok(0),
        // The message would block, too.
        Err(error) if !is_read => Ok(error.exit_code()),
        Err(error) => Err(Failure::new(error.exit_code(), error.to_string()).into()),
    }
}

/// Waits until this machine has the addresses to listen on. DHCP or a VPN may assign them late.
fn await_addresses(config: &ServerConfig, options: &ServerOptions) {
    let peer = config.peer_listen.or_else(|| config.members.get(&config.node)?.parse().ok());
    for address in peer.into_iter().chain([config.listen]).chain(options.kafka_sockets()) {
        let why = format!(
            "this machine does not have the address {}: waiting until it does. If it never will, check \
             the node's id and its addresses",
            address.ip()
        );
        wait_while(|| own_address::is_missing(address), &why);
    }
}

/// Polls a condition each second, and says once a minute why the node waits.
fn wait_while(holds: impl Fn() -> bool, why: &str) {
    for second in (0_u64..).take_while(|_| holds()) {
        if second.is_multiple_of(60) {
            output::note(why);
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// Reads the secrets and certificates again when their files have changed, and at SIGHUP.
fn follow_files(
    path: PathBuf,
    args: ServeArgs,
    first: Security,
) -> anyhow::Result<watch::Receiver<Security>> {
    let runtime = crate::cli::run::runtime()?;
    let mut hangups = runtime.block_on(async { signal(SignalKind::hangup()) })?;
    let (changes, receiver) = watch::channel(first);
    let follow = async move {
        let (mut seen, mut loaded, mut last_error) = (Vec::new(), Vec::new(), None);
        loop {
            let is_asked = tokio::time::timeout(FILES_EVERY, hangups.recv()).await.is_ok();
            let before = std::mem::replace(&mut seen, config::contents(&path));
            // Files that differ from the last check may still be being written.
            if !is_asked && (seen != before || seen == loaded) {
                continue;
            }
            match config::server_config(&args).map_err(|why| why.to_string()) {
                Ok(config) => {
                    (loaded, last_error) = (seen.clone(), None);
                    if config.security != *changes.borrow() {
                        changes.send_replace(config.security);
                    }
                }
                // The same files may be right later: after a `chmod`, or when a certificate begins.
                Err(why) if !is_asked && last_error.as_ref() == Some(&why) => {}
                Err(why) => {
                    tracing::error!("this node keeps its secrets and certificates: {why}");
                    last_error = Some(why);
                }
            }
        }
    };
    std::thread::Builder::new()
        .name("tercet-config".to_owned())
        .spawn(move || runtime.block_on(follow))?;
    Ok(receiver)
}

/// Prints lines on a thread of its own, because their reader may be slow. The returned channel
/// closes when all lines are printed, or when the output has no reader.
fn print_lines(lines: Receiver<String>, place: Place, json: bool) -> Receiver<()> {
    let (printing, printed) = sync_channel::<()>(0);
    std::thread::spawn(move || {
        let _printing = printing;
        let with_advice = |text: String| {
            let advice = place.advice(&text);
            std::iter::once(text).chain(advice)
        };
        for text in lines.iter().flat_map(with_advice) {
            let text = if json { serde_json::json!({ "classic": text }).to_string() } else { text };
            if output::line(text).is_err() {
                return;
            }
        }
    });
    printed
}

/// Waits until the process is asked to stop. With `with_stdin`, the end of standard input counts as
/// such a request.
async fn stopped(with_stdin: bool) {
    let (ends, ended) = tokio::sync::oneshot::channel::<()>();
    if with_stdin {
        // The copy may block forever. Nothing waits for this thread.
        std::thread::spawn(move || {
            let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
            let _ = ends.send(());
        });
    } else {
        // The end of standard input does not count. The sender must stay alive, because the
        // receiver would report the end if it were dropped.
        std::mem::forget(ends);
    }
    let stdin_ends = async {
        let _ = ended.await;
    };
    let Ok(mut terminate) = signal(SignalKind::terminate()) else {
        return;
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
        () = stdin_ends => {}
    }
    tracing::info!("stopping: leadership is transferred, and requests in flight are answered");
}

/// Starts the log on standard error. People who read it between classic sentences need no times.
fn start_logging(filter: &str, json: bool, has_times: bool) -> anyhow::Result<LogQueue> {
    // The library takes any other word for the name of a module, and then logs nothing.
    let is_known = |word: &&str| {
        word.parse::<tracing::level_filters::LevelFilter>().is_ok()
            || word.contains(['=', ':'])
            || word.starts_with("tercet")
            || *word == "audit"
    };
    if let Some(word) = filter.split(',').find(|word| !is_known(word)) {
        let why = format!(
            "--log {word}: a level is error, warn, info or debug; a filter is like tercet_server=debug"
        );
        return Err(Failure::new(2, why).into());
    }
    let filter: Targets =
        filter.parse().map_err(|error| Failure::new(2, format!("--log {filter}: {error}")))?;
    let queue = LogQueue::start()?;
    let writer = queue.clone();
    let lines = tracing_subscriber::fmt::layer()
        .with_target(false)
        .with_ansi(std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none())
        .with_writer(move || writer.clone());
    let lines = match (json, has_times) {
        (true, _) => lines.json().boxed(),
        (false, true) => lines.boxed(),
        (false, false) => lines.without_time().boxed(),
    };
    tracing_subscriber::registry().with(filter).with(lines).init();
    Ok(queue)
}
