//! A process that kills the program of a job when its worker no longer can: after SIGKILL, or while it is paused.
//!
//! The guard is this executable under another name. It leads the process group in which the program starts, so the
//! program never runs unguarded. They talk over a socket, which the system closes when the worker dies.
//!
//! ```text
//!  worker ──► guard   a line: the milliseconds that the lease surely lasts, the mark of the run, and the
//!                     program's id once it has one. Or an empty line: the program has succeeded
//!  worker ◄── guard   T: I have got SIGTERM, so the program has got it, too
//!                     A: I am alone in my group, so I can guard the next run
//! ```
//! Starting a guard takes longer than a short job. So it serves one run after the other, until a program fails, or
//! leaves children that the failure of a later run must not kill.

use std::fs::{self, DirEntry};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, getpgid, getpid, getppid, kill_process, kill_process_group, setpgid,
    test_kill_process_group,
};
use tercet_client::random_u64;
use tokio::io::AsyncReadExt as _;
use tokio::signal::unix::{SignalKind, signal};

/// The name under which this executable is a guard.
pub(crate) const NAME: &str = "tercet-guard";
/// A variable with a random value for each run. The program passes it on to all that it starts.
const MARK: &str = "TERCET_JOB_RUN";
/// The two messages of the guard.
const TERMINATED: u8 = b'T';
const ALONE: u8 = b'A';

/// The worker's side of a guard. Dropping it ends the guard, and leaves the program alone.
#[derive(Debug)]
pub(crate) struct Guard {
    process: Child,
    socket: UnixStream,
    program: Option<Pid>,
    mark: String,
}

impl Guard {
    /// Returns a guard for a new run: that of the last one if it is free, or else a new one.
    pub(crate) fn for_run(last: Option<Self>) -> io::Result<Self> {
        let Some(mut guard) = last.filter(Self::is_free) else { return Self::start() };
        guard.program = None;
        guard.mark = new_mark();
        Ok(guard)
    }

    /// Returns whether it has said that it is alone, and has neither got SIGTERM nor died since.
    fn is_free(&self) -> bool {
        let mut socket = &self.socket;
        let mut answer = [0];
        let is_alone = socket.read_exact(&mut answer).is_ok() && answer == [ALONE];
        let has_said_more = !matches!(socket.read(&mut answer), Err(error) if error.kind() == io::ErrorKind::WouldBlock);
        is_alone && !has_said_more
    }

    fn start() -> io::Result<Self> {
        let (socket, its_socket) = UnixStream::pair()?;
        // A guard that is stopped must not hold up the worker.
        socket.set_nonblocking(true)?;
        let process = Command::new(own_executable()?)
            .arg0(NAME)
            // If the worker is itself the program of a job, its guard must outlive it.
            .env_remove(MARK)
            .stdin(OwnedFd::from(its_socket))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()?;
        Ok(Self { process, socket, program: None, mark: new_mark() })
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
        let line = format!("{millis} {} {}\n", self.mark, Pid::as_raw(self.program));
        // If the guard is gone, the worker itself still ends the program.
        let _ = (&self.socket).write_all(line.as_bytes());
    }

    /// Ends a run that has succeeded. Its children go on.
    pub(crate) fn stand_down(&self) {
        // If this fails, the guard gives no answer, and is replaced.
        let _ = (&self.socket).write_all(b"\n");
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

fn new_mark() -> String {
    format!("{:016x}", random_u64())
}

/// On Linux, this also works after an upgrade has replaced the file.
fn own_executable() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") { Ok("/proc/self/exe".into()) } else { std::env::current_exe() }
}

/// The program or a child may have begun a group of its own, as `timeout` does. The guard's group comes last, because
/// the guard itself may be the killer.
fn kill_groups(guard: Pid, program: Option<Pid>, mark: &str) {
    let marked = marked_processes(mark);
    // Otherwise a script could see its command die, and begin the next one.
    for process in marked.iter().filter(|process| process.id != guard) {
        let _ = kill_process(process.id, Signal::STOP);
    }
    let others = marked.iter().map(|process| process.group).filter(|group| *group != guard);
    for group in program.into_iter().chain(others).chain([guard]) {
        let _ = kill_process_group(group, Signal::KILL);
    }
}

/// Returns the processes with this mark, in any session. Only Linux shows them.
fn marked_processes(mark: &str) -> Vec<Process> {
    let wanted = format!("{MARK}={mark}");
    let if_marked = |entry: DirEntry| {
        let environment = fs::read(entry.path().join("environ")).ok()?;
        let mut variables = environment.split(|byte| *byte == 0);
        variables.find(|variable| *variable == wanted.as_bytes())?;
        Process::read(&entry.path())
    };
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(if_marked).collect()
}

struct Process {
    id: Pid,
    group: Pid,
}

impl Process {
    /// Reads its directory. A group that began outside of a container is 0, which rustix's own call does not take.
    fn read(directory: &Path) -> Option<Self> {
        let stat = fs::read(directory.join("stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        let parse = |text: &str| text.parse().ok().filter(|id| *id > 1).and_then(Pid::from_raw);
        let id = parse(stat.split_once(' ')?.0)?;
        // The state and the parent follow the name.
        let group = parse(stat.rsplit_once(')')?.1.split_whitespace().nth(2)?)?;
        Some(Self { id, group })
    }
}

/// Is the guard, with the worker's socket as standard input.
pub(crate) fn run() -> anyhow::Result<u8> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    outlive_signals(socket.try_clone()?)?;
    let mut guarded = None;
    for line in BufReader::new(&socket).lines().map_while(Result::ok) {
        guarded = Run::parse(&line);
        if guarded.is_none() {
            socket.set_read_timeout(None)?;
            if is_alone()? {
                (&socket).write_all(&[ALONE])?;
            }
        } else if socket.set_read_timeout(guarded.as_ref().map(|run| run.left)).is_err() {
            // A timeout of zero is an error, too.
            break;
        }
    }
    if let Some(Run { mark, program, .. }) = guarded {
        kill_groups(getpid(), program, &mark);
    }
    Ok(0)
}

/// A line of the worker about the present run.
struct Run {
    /// How long its lease surely lasts.
    left: Duration,
    mark: String,
    program: Option<Pid>,
}

impl Run {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split_whitespace();
        let left = Duration::from_millis(words.next()?.parse().unwrap_or(0));
        let mark = words.next()?.to_owned();
        let id = words.next().and_then(|id| id.parse().ok()).filter(|id| *id > 1);
        Some(Self { left, mark, program: id.and_then(Pid::from_raw) })
    }
}

/// Returns whether no other process is in the guard's group. No call lists a group, so the guard leaves it for a
/// moment, and tests whether it still exists.
fn is_alone() -> io::Result<bool> {
    setpgid(None, Some(getpgid(getppid())?))?;
    let tested = test_kill_process_group(getpid());
    setpgid(None, None)?;
    Ok(tested == Err(Errno::SRCH))
}

/// Survives the signals that are meant for the program's group, and tells the worker of SIGTERM.
fn outlive_signals(mut socket: UnixStream) -> anyhow::Result<()> {
    let runtime = crate::cli::run::runtime()?;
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
        socket.write_all(&[TERMINATED])
    });
    Ok(())
}
