//! A process that kills the program of a job when its worker no longer can: after SIGKILL, or while it is paused.
//!
//! The guard is this executable under another name. It leads the process group in which the program starts, so the
//! program never runs unguarded. They talk over a socket, which the system closes when the worker dies.
//!
//! ```text
//!  worker ──► guard   a line: the milliseconds that the lease surely lasts, and the program's id once it has one
//!  worker ◄── guard   a byte: I have got SIGTERM, so the program has got it, too
//! ```

use std::fs::{self, DirEntry};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, getpid, kill_process_group};
use tercet_client::random_u64;
use tokio::io::AsyncReadExt as _;
use tokio::signal::unix::{SignalKind, signal};

/// The name under which this executable is a guard.
pub(crate) const NAME: &str = "tercet-guard";
/// A variable with a random value for each run. The program passes it on to all that it starts.
const MARK: &str = "TERCET_JOB_RUN";

/// The worker's side of a guard. Dropping it ends the guard, and leaves the program alone.
#[derive(Debug)]
pub(crate) struct Guard {
    process: Child,
    socket: UnixStream,
    program: Option<Pid>,
    mark: String,
}

impl Guard {
    pub(crate) fn start() -> io::Result<Self> {
        let (socket, its_socket) = UnixStream::pair()?;
        // A guard that is stopped must not hold up the worker.
        socket.set_nonblocking(true)?;
        let mark = format!("{:016x}", random_u64());
        let process = Command::new(own_executable()?)
            .arg0(NAME)
            .env(MARK, &mark)
            .stdin(OwnedFd::from(its_socket))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()?;
        Ok(Self { process, socket, program: None, mark })
    }

    /// Starts the program in the guard's group. A Ctrl-C at the worker's terminal does not reach it there.
    pub(crate) fn spawn(&mut self, command: &mut Command) -> io::Result<Child> {
        let group = Pid::from_child(&self.process);
        let child = command.env(MARK, &self.mark).process_group(group.as_raw_pid()).spawn()?;
        self.program = Some(Pid::from_child(&child));
        Ok(child)
    }

    /// Lets the program run until this time, and no longer.
    pub(crate) fn allow_until(&self, end: Instant) {
        let millis = end.saturating_duration_since(Instant::now()).as_millis();
        let line = format!("{millis} {}\n", Pid::as_raw(self.program));
        // If the guard is gone, the worker itself still ends the program.
        let _ = (&self.socket).write_all(line.as_bytes());
    }

    /// Completes if the guard has got SIGTERM. One that was still starting has died of it.
    pub(crate) async fn terminated(&self) -> io::Result<()> {
        let mut socket = tokio::net::UnixStream::from_std(self.socket.try_clone()?)?;
        socket.read(&mut [0]).await.map(drop)
    }

    /// Kills the program with all that it has started.
    pub(crate) fn kill_all(&self) {
        kill_groups(Pid::from_child(&self.process), self.program, &self.mark);
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// On Linux, this also works after an upgrade has replaced the file.
fn own_executable() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") { Ok("/proc/self/exe".into()) } else { std::env::current_exe() }
}

/// The program or a child may have begun a group of its own, as `timeout` does. The guard's group comes last, because
/// the guard itself may be the killer.
fn kill_groups(guard: Pid, program: Option<Pid>, mark: &str) {
    let others = marked_groups(mark).into_iter().filter(|group| *group != guard);
    for group in program.into_iter().chain(others).chain([guard]) {
        let _ = kill_process_group(group, Signal::KILL);
    }
}

/// Returns the groups of the processes with this mark. Only Linux shows them. A daemon has left the session on
/// purpose, and is spared.
fn marked_groups(mark: &str) -> Vec<Pid> {
    let wanted = format!("{MARK}={mark}");
    let Some(own) = Membership::of(Path::new("/proc/self")) else { return Vec::new() };
    let group_of = |entry: DirEntry| {
        let process = Membership::of(&entry.path()).filter(|other| other.session == own.session)?;
        let environment = fs::read(entry.path().join("environ")).ok()?;
        let mut variables = environment.split(|byte| *byte == 0);
        let is_marked = variables.any(|variable| variable == wanted.as_bytes());
        Pid::from_raw(process.group).filter(|_| is_marked && process.group > 1)
    };
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    processes.filter_map(group_of).collect()
}

/// The group and the session of a process. They are 0 if they began outside of a container, which rustix does not take.
struct Membership {
    group: i32,
    session: i32,
}

impl Membership {
    /// Reads the directory of a process.
    fn of(process: &Path) -> Option<Self> {
        let stat = fs::read(process.join("stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // The state and the parent follow the name.
        let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(2);
        Some(Self { group: fields.next()?.parse().ok()?, session: fields.next()?.parse().ok()? })
    }
}

/// Is the guard, with the worker's socket as standard input.
pub(crate) fn run() -> anyhow::Result<u8> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    outlive_signals(socket.try_clone()?)?;
    let mut program = None;
    for line in BufReader::new(&socket).lines().map_while(Result::ok) {
        let Some((millis, id)) = line.split_once(' ') else { break };
        program = id.parse::<i32>().ok().filter(|id| *id > 1).and_then(Pid::from_raw);
        let left = Duration::from_millis(millis.parse().unwrap_or(0));
        if left.is_zero() || socket.set_read_timeout(Some(left)).is_err() {
            break;
        }
    }
    kill_groups(getpid(), program, &std::env::var(MARK)?);
    Ok(0)
}

/// Survives the signals that are meant for the program's group, and tells the worker of SIGTERM.
fn outlive_signals(mut socket: UnixStream) -> anyhow::Result<()> {
    let runtime = crate::commands::runtime()?;
    let mut terminations = {
        let _inside = runtime.enter();
        for other in [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TTIN, Signal::TTOU] {
            // Its handler stays for the life of the process.
            drop(signal(SignalKind::from_raw(other.as_raw()))?);
        }
        signal(SignalKind::terminate())?
    };
    std::thread::spawn(move || {
        runtime.block_on(terminations.recv());
        socket.write_all(b"T")
    });
    Ok(())
}
