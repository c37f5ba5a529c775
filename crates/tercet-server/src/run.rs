//! Runs a node from its start to its stop: ports, threads, the driver, and the exit code for a
//! supervisor.
//!
//! The calling thread becomes the driver's: the *owner* of the replica. Clients are served by the
//! *API threads*, which reach the driver through channels.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tercet_raft::NodeId;
use tercet_replica::OpenError;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::LocalSet;

use crate::command::{Condition, NodeProgress};
use crate::config::{ServerConfig, ServerOptions};
use crate::driver::{self, DriverChannels, DriverEnd, DriverError};
use crate::history::{History, Reporter};
use crate::lab;
use crate::metrics::Metrics;
use crate::port;
use crate::security::{Guard, Trust};
use crate::service::queues::write_dead_letters;
use crate::service::{Context, NodeHandle, Shared};
use crate::threads::RuntimeThread;

/// How often a node may lose its state within [`LOSSES_IN`]. After that it gives up, because
/// something keeps deleting its files.
const LOSSES_MAX: usize = 10;
/// See [`LOSSES_MAX`].
const LOSSES_IN: Duration = Duration::from_secs(60);
/// How many file descriptors are not given to clients. They are for peers, and for the
/// files that were used last.
const DESCRIPTORS_KEPT: usize = 256;
/// How long the client API may take to answer pending requests when the node stops.
const API_STOP: Duration = Duration::from_secs(5);
/// The most threads that serve clients.
const API_THREADS_MAX: usize = 2;

/// The addresses and the directory of a node that is ready.
#[derive(Clone, Debug)]
pub struct Listening {
    /// The slot of the node.
    pub node: u8,
    /// The address on which clients connect.
    pub client: SocketAddr,
    /// The address on which peers connect.
    pub peer: SocketAddr,
    /// The data directory.
    pub data: PathBuf,
}

/// The reason for which a node cannot start, or had to stop.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The configuration is invalid.
    #[error("{0}")]
    Config(String),
    /// The node cannot listen on an address.
    #[error("cannot listen on {address} for {what}: {source}. {hint}")]
    Bind {
        /// The address, as `host:port`.
        address: String,
        /// Whom the address is for: clients or peers.
        what: &'static str,
        /// The error of the operating system.
        source: std::io::Error,
        /// A sentence that says what to do.
        hint: &'static str,
    },
    /// The data directory cannot be used.
    #[error("{0}")]
    Data(String),
    /// The disk failed while the node was running, or the node's files were deleted again and
    /// again.
    #[error("{0}")]
    Disk(String),
    /// The node was removed from its cluster.
    #[error("{0}")]
    Removed(String),
    /// Something else failed, such as starting a thread.
    #[error("{0}")]
    Internal(String),
}

impl ServeError {
    /// Returns the exit code by which a supervisor can tell the reasons apart.
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Internal(_) => 1,
            Self::Config(_) => 2,
            Self::Bind { .. } => 10,
            Self::Data(_) => 11,
            Self::Disk(_) => 12,
            Self::Removed(_) => 13,
        }
    }
}

/// Runs a node on the calling thread until `shutdown` completes.
///
/// Calls `on_ready` once, when both ports are open and the data directory is known to be this
/// node's.
///
/// # Errors
/// Fails if the node cannot start or has to stop; the error says why. No acknowledged record is
/// lost by that.
pub fn run(
    config: ServerConfig,
    shutdown: impl Future<Output = ()> + Send + 'static,
    on_ready: impl FnOnce(Listening) + Send + 'static,
) -> Result<(), ServeError> {
    run_with(config, ServerOptions::default(), shutdown, on_ready)
}

/// Does the same as [`run`], with further settings.
///
/// # Errors
/// Those of [`run`].
pub fn run_with(
    config: ServerConfig,
    options: ServerOptions,
    shutdown: impl Future<Output = ()> + Send + 'static,
    on_ready: impl FnOnce(Listening) + Send + 'static,
) -> Result<(), ServeError> {
    run_boxed(config, options, Box::pin(shutdown), Box::new(on_ready))
}

/// Opens the ports, starts the threads for clients, and runs the driver on this thread.
///
/// It is not generic, so that the node is compiled once, here, and not in every crate that calls
/// it.
fn run_boxed(
    config: ServerConfig,
    options: ServerOptions,
    shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
    on_ready: Box<dyn FnOnce(Listening) + Send>,
) -> Result<(), ServeError> {
    check_settings(&config, &options)?;
    let descriptors_max = raise_descriptors();
    let api_threads: Vec<RuntimeThread> = (0..api_thread_count())
        .map(|_| RuntimeThread::start("tercet-api"))
        .collect::<Result<_, _>>()
        .map_err(internal)?;
    let runtimes: Vec<_> = api_threads.iter().map(|thread| thread.runtime.clone()).collect();
    let api_runtime = &api_threads[0].runtime;
    let owner_runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(internal)?;

    // A listener belongs to the runtime in which it is made.
    let client_listener;
    let kafka_sockets;
    {
        let _inside = api_runtime.enter();
        client_listener = bind(&config.listen.to_string(), "clients")?;
        let for_kafka = |address: SocketAddr| bind(&address.to_string(), "Kafka's clients");
        kafka_sockets = options.kafka_sockets().map(for_kafka).collect::<Result<Vec<_>, _>>()?;
    }
    let peer_address = config
        .peer_listen
        .map_or_else(|| config.members[&config.node].clone(), |address| address.to_string());
    let peer_listener = {
        let _inside = owner_runtime.enter();
        bind(&peer_address, "peers")?
    };
    let peer = peer_listener.local_addr().map_err(internal)?;
    if let Some(why) = config.check_peer_address(peer) {
        return Err(ServeError::Config(why));
    }
    let listening = Listening {
        node: config.node,
        client: client_listener.local_addr().map_err(internal)?,
        peer,
        data: config.data.clone(),
    };

    let (stop_tx, stop) = watch::channel(false);
    let NodeWiring { handle, mut channels } = wire_up(&config, options, stop, api_runtime)?;
    api_runtime.spawn(async move {
        shutdown.await;
        let _ = stop_tx.send(true);
    });
    let (api_done_tx, api_done) = tokio::sync::oneshot::channel();
    let (api_stop_tx, api_stop) = tokio::sync::oneshot::channel::<()>();
    let limits = config.limits;
    let kafka =
        (!kafka_sockets.is_empty()).then(|| (kafka_sockets, channels.options.kafka.clone()));
    let origins = port::Origins::new(&config);
    let connections_max = connections_max(limits.connections_max, descriptors_max);
    // The API opens only when the directory is known to be this node's.
    let (api_start_tx, api_start) = tokio::sync::oneshot::channel::<()>();
    api_runtime.spawn(async move {
        if api_start.await.is_err() {
            return;
        }
        let stopped = async {
            let _ = api_stop.await;
        };
        let context = Context::new(handle, limits);
        tokio::spawn(write_dead_letters(context.clone()));
        let result = port::serve(
            client_listener,
            kafka,
            context,
            origins,
            connections_max,
            &runtimes,
            stopped,
        )
        .await;
        let _ = api_done_tx.send(result.map_err(|error| error.to_string()));
    });

    let ready = move || {
        let _ = api_start_tx.send(());
        on_ready(listening);
    };
    let outcome =
        owner_runtime.block_on(run_driver(&config, &mut channels, Rc::new(peer_listener), ready));
    let _ = api_stop_tx.send(());
    if outcome.is_ok() {
        // Dropping the driver's channels fails all commands that still wait, so that connections
        // can end.
        drop(channels);
        let _ = owner_runtime.block_on(async { tokio::time::timeout(API_STOP, api_done).await });
    }
    drop(api_threads);
    outcome
}

fn check_settings(config: &ServerConfig, options: &ServerOptions) -> Result<(), ServeError> {
    let mistakes = config.check().into_iter().chain(options.check(config));
    let mistakes: Vec<String> = mistakes.map(|mistake| mistake.why).collect();
    if mistakes.is_empty() { Ok(()) } else { Err(ServeError::Config(mistakes.join("\n"))) }
}

fn internal(error: std::io::Error) -> ServeError {
    ServeError::Internal(error.to_string())
}

/// The two ends of the channels between the service and the driver.
struct NodeWiring {
    /// The service's end.
    handle: NodeHandle,
    /// The driver's end.
    channels: DriverChannels,
}

/// Makes these channels, and the state that both sides share. Starts the task that follows changes
/// of the node's secrets and certificates.
fn wire_up(
    config: &ServerConfig,
    options: ServerOptions,
    stop: watch::Receiver<bool>,
    api_runtime: &tokio::runtime::Handle,
) -> Result<NodeWiring, ServeError> {
    let (commands_tx, commands) = mpsc::unbounded_channel();
    let (progress, progress_rx) =
        watch::channel(NodeProgress { first_seq: 1, next_seq: 1, ..NodeProgress::default() });
    let (condition, condition_rx) = watch::channel(Condition::starting());
    let started = Instant::now();
    let history = Arc::new(History::new(started));
    let metrics = Arc::new(Metrics::default());
    let budget = metrics.budget(config.limits.inflight_bytes_max);
    let guard = Guard::new(Trust::new(config, &options).map_err(ServeError::Config)?);
    api_runtime.spawn(guard.clone().follow_changes(config.clone(), options.clone()));
    let shared = Shared {
        commands: commands_tx,
        progress: progress_rx,
        condition: condition_rx,
        catalog_index: Arc::default(),
        dead_jobs: Arc::default(),
        scans: Default::default(),
        scrapes: Arc::default(),
        searches: Default::default(),
        decompressions: crate::service::write::intake::decompressions(),
        totals: Default::default(),
        ages: Default::default(),
        placements: Default::default(),
        clients: Default::default(),
        history: Arc::clone(&history),
        metrics: Arc::clone(&metrics),
        sessions: Mutex::default(),
        id: config.node,
        #[cfg(feature = "lab")]
        lab: config.lab.as_ref().map(|lab| lab::LabAccess { token: lab.token.as_str().into() }),
        guard: guard.clone(),
    };
    let handle = NodeHandle::new(shared, budget.clone());
    let channels = DriverChannels {
        commands,
        progress,
        condition,
        budget,
        guard,
        metrics,
        stop,
        started,
        catalog_index: Arc::clone(&handle.catalog_index),
        dead_jobs: Arc::clone(&handle.dead_jobs),
        reporter: Reporter::new(NodeId::new(config.node).expect("the config was checked"), history),
        lab: lab::Hooks::new(config),
        options,
    };
    Ok(NodeWiring { handle, channels })
}

/// Returns how many threads serve clients. Half of the cores are left to the driver and the disk.
fn api_thread_count() -> usize {
    (std::thread::available_parallelism().map_or(1, usize::from) / 2).clamp(1, API_THREADS_MAX)
}

/// Raises the limit of open file descriptors as far as possible, and returns it.
fn raise_descriptors() -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // macOS refuses more than this (`OPEN_MAX`), even if it reports that there is no limit.
    let highest = if cfg!(target_os = "macos") { Some(10_240) } else { None };
    let wanted = [maximum, highest].into_iter().flatten().min();
    let is_raised = setrlimit(Resource::Nofile, Rlimit { current: wanted, maximum }).is_ok();
    let allowed = if is_raised { wanted } else { current };
    allowed.map_or(usize::MAX, |allowed| usize::try_from(allowed).unwrap_or(usize::MAX))
}

/// Returns how many clients may connect: `configured`, or fewer if the process lacks descriptors.
fn connections_max(configured: usize, descriptors_max: usize) -> usize {
    let open = std::fs::read_dir("/dev/fd").map_or(0, Iterator::count);
    let left = descriptors_max.saturating_sub(open + DESCRIPTORS_KEPT + port::OPERATORS).max(1);
    if left < configured {
        tracing::warn!(
            "{left} clients may connect, not {configured} (limits.connections): this process may \
             open {descriptors_max} files; raise that (ulimit -n, LimitNOFILE=)"
        );
    }
    configured.min(left)
}

/// Runs the driver. Starts it again, with a new incarnation, each time the node loses its state.
/// `ready` is called when the data directory has been opened for the first time.
async fn run_driver(
    config: &ServerConfig,
    channels: &mut DriverChannels,
    listener: Rc<TcpListener>,
    ready: impl FnOnce(),
) -> Result<(), ServeError> {
    let mut lost = None;
    let mut ready = Some(ready);
    let mut losses: Vec<Instant> = Vec::new();
    let mut has_rebuilt = false;
    while losses.len() <= LOSSES_MAX {
        let tasks = LocalSet::new();
        let mut random = crate::security::random_u128;
        let on_open = || {
            if let Some(ready) = ready.take() {
                ready();
            }
        };
        let owner =
            driver::run(config, channels, Rc::clone(&listener), lost.take(), &mut random, on_open);
        match tasks.run_until(owner).await {
            Ok(DriverEnd::Stopped) => return Ok(()),
            // A node that was fenced must be opened again.
            Ok(DriverEnd::Fenced) => {}
            Ok(DriverEnd::Removed(why)) => return Err(ServeError::Removed(why)),
            Err(DriverError::Open { source: source @ OpenError::Removed { .. }, .. }) => {
                return Err(ServeError::Removed(source.to_string()));
            }
            Ok(DriverEnd::StateLost(why)) => {
                // The next driver logs the reason.
                lost = Some(why);
                losses.retain(|at| at.elapsed() < LOSSES_IN);
                losses.push(Instant::now());
            }
            // The log may be right, and the checkpoint wrong: release 0.3.0 could apply an entry
            // only in part.
            Err(DriverError::Inconsistent { data, what }) if !has_rebuilt => {
                has_rebuilt = true;
                tracing::warn!(
                    "{data}: an entry does not fit the streams: reading the log again, without the checkpoint"
                );
                let removed = tercet_wal::FileDisk::open(config.data.clone())
                    .is_ok_and(|mut disk| tercet_streams::remove_files(&mut disk).is_ok());
                if !removed {
                    return Err(ServeError::Data(format!("{data}: {what}")));
                }
            }
            Err(
                error @ (DriverError::Open { .. }
                | DriverError::Disk { .. }
                | DriverError::Inconsistent { .. }),
            ) => {
                return Err(ServeError::Data(error.to_string()));
            }
            Err(error @ DriverError::Failed { .. }) => {
                return Err(ServeError::Disk(error.to_string()));
            }
        }
    }
    Err(ServeError::Disk(format!(
        "{}: the files of this node were damaged or deleted more than {LOSSES_MAX} times within \
         {LOSSES_IN:?}: find out by whom",
        config.data.display()
    )))
}

fn bind(address: &str, what: &'static str) -> Result<TcpListener, ServeError> {
    let listener = std::net::TcpListener::bind(address).and_then(|listener| {
        listener.set_nonblocking(true)?;
        TcpListener::from_std(listener)
    });
    listener.map_err(|source| {
        use std::io::ErrorKind;
        let hint = if source.kind() == ErrorKind::AddrInUse {
            "Another process has this port: stop it, or give this node another port"
        } else if source.kind() == ErrorKind::AddrNotAvailable {
            "This machine does not have that address: check the node's id and its entry in the \
             list of members"
        } else if source.kind() == ErrorKind::PermissionDenied {
            "Ports below 1024 need privileges: take a higher one"
        } else {
            "Check the address"
        };
        ServeError::Bind { address: address.to_owned(), what, source, hint }
    })
}
