//! The programs and processes of the systems that are compared.

use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tempfile::TempDir;

/// A program, and the directory for the data of its nodes.
pub(crate) struct Peer {
    pub(crate) program: PathBuf,
    pub(crate) dir: PathBuf,
}

/// Returns the program at the given path, or the one in PATH. The error says how to get it.
pub(crate) fn find(name: &str, given: Option<PathBuf>) -> Result<PathBuf, String> {
    if let Some(given) = given {
        return if given.is_file() {
            given.canonicalize().map_err(|error| format!("{}: {error}", given.display()))
        } else {
            Err(format!("{} is not there", given.display()))
        };
    }
    let paths = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&paths)
        .map(|dir| dir.join(name))
        .find(|path| path.is_file())
        .ok_or_else(|| format!("{name} is not in PATH: see --help for where to get it"))
}

/// Running processes, each with the command that starts it again. They are killed when this is
/// dropped.
pub(crate) struct Processes(Vec<(Command, Child)>);

impl Processes {
    /// Starts a process. Its output goes to the file `log`.
    fn start(&mut self, mut command: Command, log: &Path) -> anyhow::Result<()> {
        let log = File::create(log).with_context(|| log.display().to_string())?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = spawn(&mut command)?;
        self.0.push((command, child));
        Ok(())
    }

    /// Kills a process (`kill -9`), and waits until it is gone.
    pub(crate) fn kill(&mut self, number: usize) -> anyhow::Result<()> {
        self.0[number].1.kill()?;
        self.0[number].1.wait()?;
        Ok(())
    }

    /// Kills all processes, and then waits until they are gone.
    pub(crate) fn kill_all(&mut self) -> anyhow::Result<()> {
        for (_, child) in &mut self.0 {
            child.kill()?;
        }
        for (_, child) in &mut self.0 {
            child.wait()?;
        }
        Ok(())
    }

    /// Starts a process that was killed.
    pub(crate) fn restart(&mut self, number: usize) -> anyhow::Result<()> {
        let (command, child) = &mut self.0[number];
        *child = spawn(command)?;
        Ok(())
    }

    /// Returns the resident memory of each process, in MiB.
    pub(crate) fn memory(&self) -> anyhow::Result<Vec<f64>> {
        let of = |(_, child): &(Command, Child)| {
            let status = std::fs::read_to_string(format!("/proc/{}/status", child.id()))?;
            let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
            let kib = line.context("a process has ended")?.trim().trim_end_matches(" kB");
            Ok(kib.parse::<f64>()? / 1024.0)
        };
        self.0.iter().map(of).collect()
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for (_, child) in &mut self.0 {
            // The process may already have ended by itself.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn spawn(command: &mut Command) -> anyhow::Result<Child> {
    let program = command.get_program().to_owned();
    command.spawn().with_context(|| format!("{} cannot be started", program.display()))
}

/// The nodes of one system. When this is dropped, they are killed, and then their data is deleted.
pub(crate) struct Cluster {
    pub(crate) processes: Processes,
    /// The client port of each node.
    pub(crate) ports: Vec<u16>,
    pub(crate) dir: TempDir,
}

/// What the command line of a node is made of.
pub(crate) struct Node<'a> {
    /// Its number, from 1.
    pub(crate) id: usize,
    /// The path for its data. Nothing is there yet.
    pub(crate) data: PathBuf,
    pub(crate) client_port: u16,
    pub(crate) peer_port: u16,
    /// The peer ports of all nodes, in the order of their numbers.
    pub(crate) peer_ports: &'a [u16],
}

impl Peer {
    /// Returns the version of the program: the last word of the first line that it prints.
    pub(crate) fn version(&self) -> anyhow::Result<String> {
        let said = self.output(&["--version"], &self.dir)?;
        let version = said.lines().next().and_then(|line| line.split_whitespace().last());
        Ok(version.context("--version prints nothing")?.trim_start_matches('v').to_owned())
    }

    /// Runs the program in a directory, and returns what it prints.
    pub(crate) fn output(&self, arguments: &[&str], dir: &Path) -> anyhow::Result<String> {
        let output = Command::new(&self.program).args(arguments).current_dir(dir).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Starts three nodes on free ports, in a new directory. `arguments` completes the command of
    /// each.
    pub(crate) fn start(
        &self,
        system: &str,
        arguments: impl Fn(&mut Command, &Node<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<Cluster> {
        let dir = TempDir::with_prefix_in(format!("compare-{system}-"), &self.dir)?;
        let (ports, peer_ports) = (free_ports(3)?, &free_ports(3)?);
        let mut processes = Processes(Vec::new());
        for (id, (&client_port, &peer_port)) in (1..).zip(ports.iter().zip(peer_ports)) {
            let data = dir.path().join(format!("n{id}"));
            let node = Node { id, data, client_port, peer_port, peer_ports };
            let mut command = Command::new(&self.program);
            arguments(&mut command, &node)?;
            processes.start(command, &node.data.with_extension("log"))?;
        }
        Ok(Cluster { processes, ports, dir })
    }
}

/// Returns free ports, and each of them only once. They lie below those that the kernel assigns to
/// outgoing connections. Otherwise a connection attempt to a node that is down could take the
/// node's port.
pub(crate) fn free_ports(count: usize) -> anyhow::Result<Vec<u16>> {
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    // Two comparisons at the same time begin at different ports.
    let first = 10_000 + u16::try_from(std::process::id() % 20_000)?;
    let mut ports = Vec::new();
    while ports.len() < count {
        let port = first + TAKEN.fetch_add(1, Ordering::Relaxed);
        ensure!(port < 32_768, "no ports are free");
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            ports.push(port);
        }
    }
    Ok(ports)
}

/// Repeats an attempt until it succeeds, for at most 30 seconds.
pub(crate) async fn until<T, F: Future<Output = anyhow::Result<T>>>(
    what: &str,
    mut attempt: impl FnMut() -> F,
) -> anyhow::Result<T> {
    let begun = Instant::now();
    loop {
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) if begun.elapsed() > Duration::from_secs(30) => {
                return Err(error.context(format!("{what}: not within 30 s")));
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Describes the machine, for the line below the table.
pub(crate) fn machine() -> String {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let cpu = read("/proc/cpuinfo");
    let model = cpu.lines().find_map(|line| line.strip_prefix("model name")).unwrap_or("");
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let kernel = read("/proc/sys/kernel/osrelease");
    format!(
        "{cores} cores ({}), Linux {}",
        model.trim_start_matches(['\t', ' ', ':']),
        kernel.trim()
    )
}
