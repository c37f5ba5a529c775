//! The node processes of one cluster on this machine.
//!
//! Each process holds the reading end of a pipe as its standard input, and stops when the pipe
//! closes. So no node outlives the program that started it, however that program ends.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io;
use std::mem::ManuallyDrop;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use tercet_replica::WAS_REMOVED;

use crate::ports::free_ports;

/// The longest time for a node to stop. After it, the node is killed.
const STOP: Duration = Duration::from_secs(10);
/// The pause between two checks of a process that is about to end.
const PAUSE: Duration = Duration::from_millis(2);
/// The file in a cluster's directory that lists the machines once members have changed. Each line
/// has a node's number, its client address and its peer address.
const MACHINES: &str = "machines";

/// The line that follows the error about a wrong argument.
const HELP_HINT: &str = "For more information, try";

/// The process ids of all nodes that this program runs. Only [`end_all`] reads them, because a
/// signal handler has no access to the [`Processes`].
static RUNNING: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

fn running() -> MutexGuard<'static, BTreeSet<u32>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

fn pid_of(id: u32) -> Option<Pid> {
    i32::try_from(id).ok().and_then(Pid::from_raw)
}

/// Stops every node that this program runs, and kills those that take too long. Signal handlers
/// call this, and then end the program: a thread that starts another node blocks for ever.
pub fn end_all() {
    let running = ManuallyDrop::new(running());
    let pids: Vec<Pid> = running.iter().copied().filter_map(pid_of).collect();
    for pid in &pids {
        let _ = kill_process(*pid, Signal::TERM);
        // A paused process handles the signal only once it runs again.
        let _ = kill_process(*pid, Signal::CONT);
    }
    let deadline = Instant::now() + STOP;
    for pid in pids {
        while matches!(waitpid(Some(pid), WaitOptions::NOHANG), Ok(None)) {
            if Instant::now() > deadline {
                let _ = kill_process(pid, Signal::KILL);
            }
            std::thread::sleep(PAUSE);
        }
    }
}

/// The settings with which the nodes of a cluster are started. Nodes are numbered from 1.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The `tercet` program.
    pub program: PathBuf,
    /// The directory that holds the data of each node (`n1`) and its log output (`n1.log`).
    pub dir: PathBuf,
    /// The addresses on which the nodes listen for clients.
    pub clients: Vec<String>,
    /// The addresses on which the nodes listen for each other.
    pub peers: Vec<String>,
    /// The addresses on which the nodes listen for Kafka's clients; empty if they do not.
    pub kafka: Vec<String>,
    /// More arguments of `tercet serve` for every node.
    pub arguments: Vec<String>,
    /// The number of nodes with which the cluster begins. The others can be added to it later.
    pub founders: usize,
}

impl Plan {
    /// Creates a plan with these ports on the loopback interface of this machine.
    pub fn on_ports(program: PathBuf, dir: PathBuf, clients: &[u16], peers: &[u16]) -> Self {
        let addresses =
            |ports: &[u16]| ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        Self {
            program,
            dir,
            founders: peers.len(),
            clients: addresses(clients),
            peers: addresses(peers),
            kafka: Vec::new(),
            arguments: Vec::new(),
        }
    }

    /// Lets the nodes serve Kafka's clients: the first ones on these ports, and the others on free ones.
    ///
    /// # Errors
    /// There are not enough free ports.
    pub fn with_kafka(mut self, ports: &[u16]) -> io::Result<Self> {
        let more = free_ports(self.clients.len().saturating_sub(ports.len()))?;
        self.kafka = ports.iter().chain(&more).map(|port| format!("127.0.0.1:{port}")).collect();
        Ok(self)
    }

    /// Takes the machines and peer addresses that [`Processes::keep_addresses`] left in the directory.
    ///
    /// # Errors
    /// Their list cannot be read.
    pub fn with_later_machines(mut self) -> io::Result<Self> {
        let path = self.dir.join(MACHINES);
        let list = if path.exists() { fs::read_to_string(&path)? } else { String::new() };
        for line in list.lines() {
            let wrong = || {
                io::Error::other(format!(
                    "{}: \"{line}\" is no machine of this cluster",
                    path.display()
                ))
            };
            let [id, client, peer] = line.split(' ').collect::<Vec<_>>()[..] else {
                return Err(wrong());
            };
            let id = id.parse::<usize>().ok().filter(|id| (1..=self.peers.len() + 1).contains(id));
            match self.peers.get_mut(id.ok_or_else(wrong)? - 1) {
                Some(known) => peer.clone_into(known),
                None => {
                    self.clients.push(client.to_owned());
                    self.peers.push(peer.to_owned());
                }
            }
        }
        Ok(self)
    }

    /// Creates a plan with free ports on the loopback interface of this machine.
    ///
    /// # Errors
    /// There are not enough free ports.
    pub fn on_free_ports(program: PathBuf, dir: PathBuf, nodes: usize) -> io::Result<Self> {
        let ports = free_ports(2 * nodes)?;
        let (clients, peers) = ports.split_at(nodes);
        Ok(Self::on_ports(program, dir, clients, peers))
    }
}

/// The options of a single start of a node.
#[derive(Clone, Debug, Default)]
pub struct StartOptions {
    /// A command that runs the node's command, such as `strace`, with its arguments.
    pub through: Vec<String>,
    /// More arguments of `tercet serve`.
    pub arguments: Vec<String>,
}

/// The node processes of one cluster. They are killed when this is dropped.
#[derive(Debug)]
pub struct Processes {
    plan: Plan,
    /// The process of each node; `None` if it was never started, or was killed.
    children: Vec<Option<Child>>,
    /// Whether each node was paused by [`Self::pause`].
    paused: Vec<bool>,
}

impl Processes {
    /// Creates a cluster. None of its nodes runs yet.
    ///
    /// # Errors
    /// The cluster's directory cannot be created.
    pub fn new(plan: Plan) -> io::Result<Self> {
        fs::create_dir_all(&plan.dir).map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("{}: the directory cannot be made: {error}", plan.dir.display()),
            )
        })?;
        let children = plan.clients.iter().map(|_| None).collect();
        let paused = vec![false; plan.clients.len()];
        Ok(Self { plan, children, paused })
    }

    /// Returns the number of nodes.
    pub const fn count(&self) -> usize {
        self.children.len()
    }

    /// Returns the number of nodes with which the cluster begins.
    pub const fn founders(&self) -> usize {
        self.plan.founders
    }

    /// Returns the directory of the cluster.
    pub fn dir(&self) -> &Path {
        &self.plan.dir
    }

    /// Returns the data directory of a node.
    pub fn data(&self, id: usize) -> PathBuf {
        self.plan.dir.join(format!("n{id}"))
    }

    /// Returns the path of the file that a node logs to.
    pub fn log_path(&self, id: usize) -> PathBuf {
        self.plan.dir.join(format!("n{id}.log"))
    }

    /// Returns everything that a node has logged since its first start.
    pub fn log(&self, id: usize) -> String {
        fs::read_to_string(self.log_path(id)).unwrap_or_default()
    }

    /// Returns the last line that a node logged. A tip comes with the error before it.
    pub fn last_line(&self, id: usize) -> String {
        let log = self.log(id);
        let is_text = |line: &&str| !line.is_empty() && !line.starts_with(HELP_HINT);
        let mut lines = log.lines().map(str::trim).rev().filter(is_text);
        match (lines.next(), lines.next()) {
            (Some(tip), Some(error)) if tip.starts_with("tip:") => format!("{error}; {tip}"),
            (last, _) => last.unwrap_or("it logged nothing").to_owned(),
        }
    }

    /// Returns the addresses on which the nodes listen for clients.
    pub fn addresses(&self) -> &[String] {
        &self.plan.clients
    }

    /// Gives each node a free port for Kafka's clients.
    ///
    /// # Errors
    /// There are not enough free ports.
    pub fn enable_kafka(&mut self) -> io::Result<()> {
        self.plan = self.plan.clone().with_kafka(&[])?;
        Ok(())
    }

    /// Returns the addresses on which the nodes listen for Kafka's clients.
    pub fn kafka_addresses(&self) -> &[String] {
        &self.plan.kafka
    }

    /// Returns the addresses on which the nodes listen for each other.
    pub fn peer_addresses(&self) -> &[String] {
        &self.plan.peers
    }

    /// Returns the nodes with which the cluster begins, in the format of `tercet serve --cluster`.
    pub fn members(&self) -> String {
        self.members_for(1)
    }

    /// Returns the nodes in a node's configuration: the founders of the cluster, and itself.
    fn members_for(&self, id: usize) -> String {
        let founders = 1..=self.plan.founders;
        let others = (id > self.plan.founders).then_some(id);
        let member = |id: usize| format!("{id}={}", self.plan.peers[id - 1]);
        let members: Vec<String> = founders.chain(others).map(member).collect();
        members.join(",")
    }

    /// Gives a node that is down another address for its peers.
    ///
    /// # Errors
    /// There is no free port.
    pub fn move_away(&mut self, id: usize) -> io::Result<()> {
        let peer = &mut self.plan.peers[id - 1];
        let (host, _) = peer.rsplit_once(':').expect("an address has a port");
        *peer = format!("{host}:{}", free_ports(1)?[0]);
        Ok(())
    }

    /// Gives a node a machine with an empty directory. `id` is a known node or the next one. A node
    /// that ran before is killed, and gets another address for its peers.
    ///
    /// # Errors
    /// There is no free port, or the cluster's directory cannot be changed.
    pub fn new_machine(&mut self, id: usize) -> io::Result<()> {
        if id > self.count() {
            let ports = free_ports(2)?;
            self.plan.clients.push(format!("127.0.0.1:{}", ports[0]));
            self.plan.peers.push(format!("127.0.0.1:{}", ports[1]));
            if !self.plan.kafka.is_empty() {
                self.plan.kafka.push(format!("127.0.0.1:{}", free_ports(1)?[0]));
            }
            self.children.push(None);
            self.paused.push(false);
        } else if self.log_path(id).exists() {
            // An error says that the process does not run.
            let _ = self.kill(id);
            self.move_away(id)?;
        }
        self.wipe(id)?;
        self.keep_addresses()
    }

    /// Lists all machines for the next run in this directory. From the first change of a member on,
    /// the log names the peer addresses, so they must stay the same.
    ///
    /// # Errors
    /// The list cannot be written.
    pub fn keep_addresses(&self) -> io::Result<()> {
        let machines = (1..).zip(self.plan.clients.iter().zip(&self.plan.peers));
        let lines: Vec<String> =
            machines.map(|(id, (client, peer))| format!("{id} {client} {peer}\n")).collect();
        fs::write(self.dir().join(MACHINES), lines.concat())
    }

    /// Returns whether a node has ended because it is no member any more.
    pub fn is_removed(&mut self, id: usize) -> bool {
        !self.is_running(id) && self.last_line(id).contains(WAS_REMOVED)
    }

    /// Returns the arguments with which a node is started.
    pub fn serve_arguments(&self, id: usize) -> Vec<String> {
        let mut arguments = vec![
            "serve".to_owned(),
            "--stop-with-stdin".to_owned(),
            format!("--id={id}"),
            format!("--data={}", self.data(id).display()),
            format!("--cluster={}", self.members_for(id)),
            format!("--listen={}", self.plan.clients[id - 1]),
        ];
        arguments
            .extend(self.plan.kafka.get(id - 1).map(|address| format!("--kafka-listen={address}")));
        arguments.extend(self.plan.arguments.iter().cloned());
        arguments
    }

    /// Starts a node.
    ///
    /// # Errors
    /// The node runs already, or its process cannot be started.
    pub fn start(&mut self, id: usize, options: &StartOptions) -> io::Result<()> {
        if self.is_running(id) {
            return Err(io::Error::other(format!("n{id} runs already")));
        }
        let at = |path: &Path, error: io::Error| {
            io::Error::new(error.kind(), format!("{}: {error}", path.display()))
        };
        let log_path = self.log_path(id);
        let log = OpenOptions::new().create(true).append(true).open(&log_path);
        let log = log.map_err(|error| at(&log_path, error))?;
        let mut words = options.through.clone();
        words.push(self.plan.program.display().to_string());
        words.extend(self.serve_arguments(id));
        words.extend(options.arguments.iter().cloned());
        // The lock keeps `end_all` from missing a process that exists already.
        let mut running = running();
        let child = Command::new(&words[0])
            .args(&words[1..])
            .env("NO_COLOR", "1")
            // Ctrl-C in a terminal is for the program that started the node.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .map_err(|error| at(Path::new(&words[0]), error))?;
        running.insert(child.id());
        self.children[id - 1] = Some(child);
        self.paused[id - 1] = false;
        Ok(())
    }

    /// Starts all nodes that do not run.
    ///
    /// # Errors
    /// A process cannot be started.
    pub fn start_all(&mut self) -> io::Result<()> {
        for id in 1..=self.count() {
            if !self.is_running(id) {
                self.start(id, &StartOptions::default())?;
            }
        }
        Ok(())
    }

    /// Returns whether a node's process exists.
    pub fn is_running(&mut self, id: usize) -> bool {
        let Some(child) = &mut self.children[id - 1] else { return false };
        let is_running = matches!(child.try_wait(), Ok(None));
        if !is_running {
            // The system may give its id to another process.
            running().remove(&child.id());
        }
        is_running
    }

    /// Returns whether a node is paused.
    pub fn is_paused(&self, id: usize) -> bool {
        self.paused[id - 1]
    }

    /// Returns how a node's process ended, if it has ended by itself. Each end is reported once.
    pub fn take_ended(&mut self, id: usize) -> Option<ExitStatus> {
        let status = self.children[id - 1].as_mut()?.try_wait().ok()??;
        self.forget(id);
        Some(status)
    }

    /// Checks that no member has ended by itself. Call it while waiting for the nodes.
    ///
    /// # Errors
    /// A node has ended. The error says which node, how it ended, the last line that it logged, and
    /// where the rest of its log is.
    pub fn check_alive(&mut self) -> io::Result<()> {
        for id in 1..=self.count() {
            if let Some(status) = self.take_ended(id)
                && !self.is_removed(id)
            {
                return Err(io::Error::other(format!(
                    "n{id} ended ({status}: {}). Its log is {}",
                    self.last_line(id),
                    self.log_path(id).display()
                )));
            }
        }
        Ok(())
    }

    /// Returns the process id of a node. A process that has ended by itself keeps its id until
    /// [`Self::take_ended`] reports it.
    ///
    /// # Errors
    /// The node does not run.
    pub fn pid(&self, id: usize) -> io::Result<u32> {
        let child = self.children[id - 1].as_ref();
        child.map(Child::id).ok_or_else(|| io::Error::other(format!("n{id} does not run")))
    }

    /// Sends a signal to a node.
    ///
    /// # Errors
    /// The node does not run.
    pub fn signal(&self, id: usize, signal: Signal) -> io::Result<()> {
        let pid = pid_of(self.pid(id)?).ok_or_else(|| io::Error::other("not a process id"))?;
        Ok(kill_process(pid, signal)?)
    }

    /// Pauses a node's process (SIGSTOP).
    ///
    /// # Errors
    /// The node does not run.
    pub fn pause(&mut self, id: usize) -> io::Result<()> {
        self.signal(id, Signal::STOP)?;
        self.paused[id - 1] = true;
        Ok(())
    }

    /// Lets a paused process run again (SIGCONT).
    ///
    /// # Errors
    /// The node does not run.
    pub fn resume(&mut self, id: usize) -> io::Result<()> {
        self.signal(id, Signal::CONT)?;
        self.paused[id - 1] = false;
        Ok(())
    }

    /// Kills a node (`kill -9`), and waits until its process is gone. Returns its process id.
    ///
    /// # Errors
    /// The node does not run.
    pub fn kill(&mut self, id: usize) -> io::Result<u32> {
        let pid = self.pid(id)?;
        if let Some(child) = &mut self.children[id - 1] {
            child.kill()?;
            child.wait()?;
        }
        self.forget(id);
        Ok(pid)
    }

    /// Deletes the data of a node that is down.
    ///
    /// # Errors
    /// The node runs, or its directory cannot be deleted.
    pub fn wipe(&mut self, id: usize) -> io::Result<()> {
        if self.is_running(id) {
            return Err(io::Error::other(format!("n{id} runs")));
        }
        let data = self.data(id);
        match fs::remove_dir_all(&data) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(io::Error::new(error.kind(), format!("{}: {error}", data.display())))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Stops all nodes at the same time. Kills those that take longer than ten seconds, and paused
    /// nodes at once.
    pub fn stop_all(&mut self) {
        for (child, paused) in self.children.iter_mut().zip(&self.paused) {
            if let Some(child) = child {
                if *paused {
                    let _ = child.kill();
                }
                drop(child.stdin.take());
            }
        }
        let deadline = Instant::now() + STOP;
        for id in 1..=self.count() {
            while self.is_running(id) && Instant::now() < deadline {
                std::thread::sleep(PAUSE);
            }
            // An error says that the process has ended.
            let _ = self.kill(id);
        }
    }

    /// Forgets the process of a node, so that the node can be started again.
    fn forget(&mut self, id: usize) {
        if let Some(child) = self.children[id - 1].take() {
            running().remove(&child.id());
        }
        self.paused[id - 1] = false;
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for id in 1..=self.count() {
            // An error says that the process does not run.
            let _ = self.kill(id);
        }
    }
}
