//! `tercet dev`: a cluster on this machine, with one process per node and a prompt. This module
//! also starts `tercet sh` and `tercet do`, which use running nodes or the simulator.

pub(crate) mod args;
mod temp;

use std::fs::{File, TryLockError};
use std::io::IsTerminal as _;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tercet_client::Client;
use tercet_cluster::{
    ForeignNodes, LabNodes, Plan, Processes, RealBackend, RealOptions, RealSetup,
};
use tercet_lab::ast::{Recovery, Timers};
use tercet_lab::backend::{Backend as _, NodeView};
use tercet_lab::{Progress, interrupt};
use tercet_raft::{NodeId, Profile, Rules};
use tokio::signal::unix::{SignalKind, signal};

use self::args::{DevArgs, DoArgs, ShArgs};
use crate::cli::connect::open;
use crate::cli::nodes::Nodes;
use crate::lab::args::SimArgs;
use crate::lab::node::{ELECTION, HEARTBEAT};
use crate::operate::status::leader_of;
use crate::output::{self, Failure};
use crate::page::serve_nodes;
use crate::serve::advice::{NodeLogs, Place};
use crate::shell::{self, BlockingClient, Mode, Shell, SimOptions, Voice, World, do_lines};

/// How long `tercet dev` waits for a leader before it reports what is wrong.
const START: Duration = Duration::from_secs(20);

pub(crate) fn run(args: &DevArgs, json: bool) -> anyhow::Result<u8> {
    if !matches!(args.nodes, 1 | 3 | 5 | 7) {
        return Err(Failure::new(
            2,
            format!("--nodes {}: a cluster has 1, 3, 5 or 7 nodes", args.nodes),
        )
        .into());
    }
    if args.temp {
        return temp::run(args, json);
    }
    let (mut plan, _lock) = plan(args)?;
    if args.lab {
        plan.arguments.extend(args.classic.then(|| "--classic".to_owned()));
        return lab(plan, args, json);
    }
    let mut processes = Processes::new(plan)?;
    let dir = processes.dir().to_owned();
    let client = BlockingClient::local(processes.addresses())?;
    end_on_signal()?;
    let logs = NodeLogs::new(&dir, Place::Elsewhere);
    processes.start_all()?;
    let (page, _) = serve_nodes(processes.addresses(), None, false, (None, args.open))?;
    client.runtime.block_on(announce(&mut processes, &client.api, &page, json))?;
    let voice = Voice::new(Mode::Print, json);
    let mut world = shell::Plain::new(client, Some(processes), voice.clone());
    prompt(&mut world, voice, &dir.join(".history"), Some(logs))
}

/// The ports that `tercet dev` uses if the user does not choose any. Another cluster on the same
/// machine uses those of the next block.
const CLIENT_PORT: u16 = 7101;
const PEER_PORT: u16 = 7201;
const KAFKA_PORT: u16 = 9092;
const BLOCK: u16 = 10;
/// The number of clusters that find a place on one machine.
const CLUSTERS: u16 = 9;

/// Plans the processes of the cluster on free ports. The second value is the lock of its directory.
fn plan(args: &DevArgs) -> anyhow::Result<(Plan, File)> {
    let (dir, lock) = lock_dir(args.dir.as_deref())?;
    let clients = free_ports(args.nodes, args.client_port, CLIENT_PORT, "--client-port")?;
    let peers = free_ports(args.nodes, args.peer_port, PEER_PORT, "--peer-port")?;
    let program = std::env::current_exe().context("this program cannot be found again")?;
    let plan = Plan::on_ports(program, dir, &clients, &peers).with_later_machines()?;
    Ok((plan.with_kafka(&kafka_ports(args, clients[0])?)?, lock))
}

/// Returns the ports for Kafka's clients, or none if any free ones will do. The usual ones are in the block of
/// the client ports, so that two clusters that start at once do not choose the same.
fn kafka_ports(args: &DevArgs, first_client: u16) -> anyhow::Result<Vec<u16>> {
    let from = |first| free_ports(args.nodes, Some(first), KAFKA_PORT, "--kafka-port");
    match (args.kafka_port, args.client_port) {
        (Some(first), _) => from(first),
        (None, None) => Ok(from(KAFKA_PORT + (first_client - CLIENT_PORT)).unwrap_or_default()),
        (None, Some(_)) => Ok(Vec::new()),
    }
}

/// Locks the directory of the cluster. If the user did not choose one, it is the first that no
/// other cluster uses.
fn lock_dir(chosen: Option<&Path>) -> anyhow::Result<(PathBuf, File)> {
    const USUAL: &str = "./tercet-data";
    let others = (2..=CLUSTERS).map(|number| PathBuf::from(format!("{USUAL}-{number}")));
    let dirs = match chosen {
        Some(dir) => vec![dir.to_owned()],
        None => std::iter::once(PathBuf::from(USUAL)).chain(others).collect(),
    };
    for dir in &dirs {
        let open = || {
            std::fs::create_dir_all(dir)?;
            File::create(dir.join("lock"))
        };
        let cannot = || format!("the directory {} cannot be used", dir.display());
        let lock = open().with_context(cannot)?;
        match lock.try_lock() {
            Ok(()) => return Ok((dir.clone(), lock)),
            Err(TryLockError::WouldBlock) => {}
            Err(TryLockError::Error(error)) => return Err(error).with_context(cannot),
        }
    }
    let why = format!(
        "another `tercet dev` uses {}: stop it, or choose another directory with --dir",
        dirs[0].display()
    );
    Err(Failure::new(11, why).into())
}

/// Returns ports in a row that nobody uses. `flag` is the option of the chosen port.
fn free_ports(nodes: u8, chosen: Option<u16>, usual: u16, flag: &str) -> anyhow::Result<Vec<u16>> {
    let in_a_row = |first: u16| {
        let port = |offset: u16| {
            let port = first.checked_add(offset);
            let port =
                port.ok_or_else(|| Failure::new(2, format!("{flag} {first} is too high")))?;
            TcpListener::bind(("127.0.0.1", port)).map_err(|error| {
                let text =
                    format!("port {port} cannot be used: {error}. Choose others with {flag}");
                Failure::new(10, text)
            })?;
            Ok(port)
        };
        (0..u16::from(nodes)).map(port).collect::<Result<Vec<u16>, Failure>>()
    };
    let mut ports = in_a_row(chosen.unwrap_or(usual));
    for block in 1..CLUSTERS {
        if ports.is_ok() || chosen.is_some() {
            break;
        }
        ports = in_a_row(usual + block * BLOCK);
    }
    Ok(ports?)
}

/// Runs a prompt until its input ends. Returns the exit code, which is 1 if a line of piped input
/// failed.
fn prompt(
    world: &mut dyn World,
    voice: Voice,
    history: &Path,
    logs: Option<NodeLogs>,
) -> anyhow::Result<u8> {
    let interactive = std::io::stdin().is_terminal();
    let failed = if interactive {
        output::note(world.kind().greeting());
        let mut input = shell::Terminal::new(history)?;
        CANCELS.store(true, Ordering::SeqCst);
        let failed = Shell::new(world, &mut input, voice).watching(logs).prompt();
        CANCELS.store(false, Ordering::SeqCst);
        failed
    } else {
        Shell::new(world, &mut shell::PipedInput::new(), voice).prompt()
    };
    world.stop();
    Ok(u8::from(failed? && !interactive))
}

/// How long the prompt of the lab waits for a leader before it opens without one.
const LAB_START: Duration = Duration::from_secs(20);

/// Starts the cluster with the lab, and opens a prompt when a node leads. Heartbeats and elections
/// are slower, so that a person can follow them.
fn lab(plan: Plan, args: &DevArgs, json: bool) -> anyhow::Result<u8> {
    let (dir, addresses, kafka) = (plan.dir.clone(), plan.clients.clone(), plan.kafka.clone());
    let options =
        RealOptions { heartbeat: HEARTBEAT, election: ELECTION, ..RealOptions::default() };
    let nodes = LabNodes::new(plan, "tercet")?;
    let mut backend = RealBackend::attach(nodes, setup(profile_of(&args.profile)), options)?;
    end_on_signal()?;
    let place = if addresses.len() < 3 { Place::Elsewhere } else { Place::LabPrompt };
    let logs = NodeLogs::new(&dir, place);
    backend.start_all()?;
    let voice = Voice::new(Mode::Print, json).with_classic(args.classic);
    let begun = Instant::now();
    let leader = loop {
        for event in backend.views().and_then(|_| backend.take_events())? {
            voice.tell(&Progress::Event(event));
        }
        let views = backend.views()?;
        // A leader that has begun its term with an empty entry is ready when that is committed.
        let is_ready = |view: &NodeView| {
            view.is_leader() && (view.commit > 0 || view.needs_a_value().is_some())
        };
        if let Some(leader) = views.into_iter().find(is_ready) {
            break Some(leader);
        }
        for node in (1..).take(addresses.len()).filter_map(NodeId::new) {
            if !backend.processes().is_running(node) && !backend.processes().is_removed(node) {
                let why = backend.processes().last_line(node);
                return Err(Failure::new(1, format!("{node} ended: {why}")).into());
            }
        }
        if begun.elapsed() > LAB_START {
            break None;
        }
        std::thread::sleep(Duration::from_millis(20));
    };
    match leader {
        Some(leader) => {
            voice.say(format!("{} leads (term {})", leader.node, leader.term))?;
            if let Some(hint) = leader.needs_a_value() {
                voice.say(hint)?;
            }
        }
        None => output::note("nobody leads yet: explain says why"),
    }
    let (page, link) = serve_nodes(&addresses, None, true, (None, args.open))?;
    voice.say(places(&addresses, &kafka, &page, &dir))?;
    let client = BlockingClient::local(&addresses)?;
    let mut world = shell::Real::new(backend, client, &voice, true)?.with_page(link);
    prompt(&mut world, voice, &dir.join(".lab-history"), Some(logs))
}

/// Opens a prompt on nodes that were started elsewhere, or on the simulator.
pub(crate) fn sh(args: &ShArgs, json: bool) -> anyhow::Result<u8> {
    let voice = Voice::new(Mode::Print, json).with_classic(args.classic);
    let mut world = world_of(&args.nodes, &args.sim, &voice, true)?;
    exit_on_signal()?;
    let (_, status) = world.status()?;
    voice.say(status)?;
    let history = std::env::temp_dir().join(world.kind().history());
    prompt(&mut *world, voice, &history, None)
}

/// Runs lines on nodes that were started elsewhere, or in the simulator.
pub(crate) fn run_lines(args: &DoArgs, json: bool) -> anyhow::Result<u8> {
    let mode = if json { Mode::Keep } else { Mode::Print };
    let voice = Voice::new(mode, json).with_classic(args.classic);
    let mut world = world_of(&args.nodes, &args.sim, &voice, false)?;
    exit_on_signal()?;
    do_lines(&mut *world, &voice, &args.lines)
}

/// Returns the simulator, or nodes that were started elsewhere, with or without the lab. With
/// `has_page`, this process also serves a page for the commands of the lab.
fn world_of(
    nodes: &Nodes,
    sim: &SimArgs,
    voice: &Voice,
    has_page: bool,
) -> anyhow::Result<Box<dyn World>> {
    if sim.sim {
        return Ok(Box::new(simulated(sim, voice)?));
    }
    let (addresses, access) = nodes.resolve()?;
    if addresses.len() > 7 {
        return Err(Failure::new(2, "a cluster has at most 7 nodes").into());
    }
    let client = BlockingClient::new(|| open(nodes))?;
    // Each look at such a node runs into a timeout, so a note comes first.
    for (_, address) in client.suspended() {
        output::note(&format!(
            "{address} accepts connections, but does not answer: waiting for it"
        ));
    }
    // Nodes of a lab class are slow. With their heartbeat interval, `settle` waits long enough on
    // all nodes.
    let options = RealOptions { heartbeat: HEARTBEAT, access, ..RealOptions::default() };
    let foreign = ForeignNodes(addresses.clone());
    let mut backend = RealBackend::attach(foreign, setup(Profile::Modern), options)?;
    if !backend.has_lab()? {
        return Ok(Box::new(shell::Plain::new(client, None, voice.clone())));
    }
    // Earlier events have nothing to do with the lines of this command.
    backend.views().and_then(|_| backend.take_events())?;
    let access = client.api.access().cloned();
    let world = shell::Real::new(backend, client, voice, false)?;
    if !has_page {
        return Ok(Box::new(world));
    }
    let (page, link) = serve_nodes(&addresses, access.as_ref(), true, (None, false))?;
    voice.say(format!("page: {page}"))?;
    Ok(Box::new(world.with_page(link)))
}

fn setup(profile: Profile) -> RealSetup {
    RealSetup {
        profile,
        timers: Timers::Auto,
        recovery: Recovery::Quarantine,
        rules: Rules::default(),
    }
}

fn simulated(args: &SimArgs, voice: &Voice) -> anyhow::Result<shell::Sim> {
    let options = SimOptions {
        nodes: args.size,
        seed: args.seed,
        profile: profile_of(&args.profile),
        timers: if args.timers == "manual" { Timers::Manual } else { Timers::Auto },
    };
    shell::Sim::new(options, voice)
}

fn profile_of(name: &str) -> Profile {
    if name == "paper" { Profile::Paper } else { Profile::Modern }
}

/// Makes Ctrl-C, SIGTERM and SIGHUP stop the nodes cleanly before they end this process.
pub(crate) fn end_on_signal() -> anyhow::Result<()> {
    on_signal(|code| {
        output::note("stopping the nodes; their data stays in their directories");
        tercet_cluster::end_all();
        std::process::exit(code);
    })
}

/// Whether a signal has arrived. From then on, only the handler of the signal ends the process.
static ENDING: AtomicBool = AtomicBool::new(false);

/// Blocks if a signal has arrived, until the handler of the signal ends the process. This hides the
/// errors that follow from the signal.
pub(crate) fn give_way_to_signal() {
    while ENDING.load(Ordering::SeqCst) {
        std::thread::park();
    }
}

/// Whether SIGINT cancels the line that runs at a prompt, instead of ending the program.
static CANCELS: AtomicBool = AtomicBool::new(false);

/// Calls `end` when this process gets SIGINT, SIGTERM or SIGHUP, with the exit code for that signal.
/// While a prompt is open, SIGINT only cancels the line that runs. SIGHUP is left alone if it may be
/// ignored, as under `nohup`.
pub(crate) fn on_signal(end: impl FnOnce(i32) + Send + 'static) -> anyhow::Result<()> {
    handle_signals(ignores_hangup() == Some(false), end)
}

/// Makes a signal end a shell that has started no nodes. In doubt, that includes SIGHUP: a closed
/// window would leave the faults of an item on the nodes.
fn exit_on_signal() -> anyhow::Result<()> {
    handle_signals(ignores_hangup() != Some(true), |code| std::process::exit(code))
}

/// Returns whether this process ignores SIGHUP, or `None` if there is no shell to find out. A child inherits that.
pub(crate) fn ignores_hangup() -> Option<bool> {
    let probe = std::process::Command::new("/bin/sh").args(["-c", "kill -HUP $$"]).output();
    Some(probe.ok()?.status.success())
}

fn handle_signals(with_hangup: bool, end: impl FnOnce(i32) + Send + 'static) -> anyhow::Result<()> {
    // The handler needs a runtime of its own: that of the prompt ends when the members change.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut terminate, mut ctrl_c, mut hangup) = {
        let _entered = runtime.enter();
        let hangup = with_hangup.then(|| signal(SignalKind::hangup())).transpose()?;
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?, hangup)
    };
    std::thread::spawn(move || {
        let code = runtime.block_on(async {
            loop {
                tokio::select! {
                    _ = terminate.recv() => break 143,
                    Some(()) = async { hangup.as_mut()?.recv().await } => break 129,
                    _ = ctrl_c.recv() => {
                        if !CANCELS.load(Ordering::SeqCst) {
                            break 130;
                        }
                        interrupt::request();
                    }
                }
            }
        });
        ENDING.store(true, Ordering::SeqCst);
        shell::cancel_item();
        shell::restore_terminal();
        end(code);
    });
    Ok(())
}

/// Describes where clients and people find the cluster.
fn places(addresses: &[String], kafka: &[String], page: &str, dir: &Path) -> String {
    let mut text = format!(
        "clients: {}\npage:    {page}\ndata:    {}\nkafka:   echo hello | kcat -P -t default -b {}",
        addresses.join(" "),
        dir.join("n*/values.log").display(),
        kafka.join(",")
    );
    if addresses[0] != format!("127.0.0.1:{CLIENT_PORT}") {
        // Without this, commands ask another cluster.
        text.push_str(&format!(
            "\nOther commands find this cluster after:\n  export TERCET_NODES={}",
            addresses.join(",")
        ));
    }
    text
}

/// Waits until all nodes are up and one leads, prints the leader and the addresses, and returns the leader.
/// After [`START`] it prints what is wrong instead.
async fn announce(
    processes: &mut Processes,
    client: &Client,
    page: &str,
    json: bool,
) -> anyhow::Result<Option<u32>> {
    let begun = Instant::now();
    let bar = output::progress(0, "waiting for a leader");
    loop {
        processes.check_alive()?;
        let statuses = client.statuses().await;
        let up = statuses.iter().filter(|(_, status)| status.is_ok()).count();
        let nodes = (1..=processes.count()).filter(|id| !processes.is_removed(*id)).count();
        let leader = leader_of(&statuses).filter(|leader| leader.commit_index > 0);
        if let Some(leader) = leader
            && up == nodes
        {
            bar.finish_and_clear();
            let (node, term) = (leader.node, leader.term);
            let text = format!("n{node} leads (term {term}); {up} of {nodes} nodes are up");
            if json {
                output::note(&text);
            } else {
                output::line(&text)?;
                output::line(places(
                    processes.addresses(),
                    processes.kafka_addresses(),
                    page,
                    processes.dir(),
                ))?;
            }
            return Ok(Some(node));
        }
        if begun.elapsed() > START {
            bar.finish_and_clear();
            let said = tercet_client::explain::explain(&statuses);
            output::note(&format!("no leader after {} s: {}", START.as_secs(), said.summary));
            for finding in said.findings {
                output::note(&format!("- {finding}"));
            }
            return Ok(None);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
