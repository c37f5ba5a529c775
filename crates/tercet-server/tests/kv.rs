//! Runs the key-value store of `examples/kv.rs` on three processes, and kills them under load. No
//! acknowledged value may be lost, and the reads must be linearizable. The store must also start again
//! after its stream was compacted.
//!
//! The three processes are this program itself, with the arguments of the example. This is why it
//! has a `main` of its own instead of Rust's test harness.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a test talks to people")]

#[path = "../examples/kv.rs"]
#[allow(unreachable_pub, reason = "an example is a program of its own")]
mod kv;

use std::collections::HashMap;
use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use tercet_client::{Client, Start};

const TESTS: [(&str, fn()); 3] = [
    ("the_checker_finds_what_is_wrong", the_checker_finds_what_is_wrong),
    ("no_value_is_lost_when_processes_are_killed", no_value_is_lost_when_processes_are_killed),
    ("the_store_starts_again_after_compactions", the_store_starts_again_after_compactions),
];
/// How many processes are killed, and how many commands are answered before each kill.
const KILLS: usize = 12;
const COMMANDS: usize = 100;
/// How long that many commands may take, on a slow machine and with an election.
const PATIENCE: Duration = Duration::from_secs(60);

fn main() -> ExitCode {
    let first = std::env::args().nth(1).unwrap_or_default();
    if first.parse::<u8>().is_ok() {
        return match kv::main() {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("error: {error}");
                ExitCode::FAILURE
            }
        };
    }
    // As in other tests, a word that belongs to no option chooses among them.
    let words = Vec::from_iter(std::env::args());
    let filter = words.windows(2).find(|pair| pair[0] != "--skip" && !pair[1].starts_with('-'));
    let is_wanted = words.iter().any(|word| word.ends_with("-ignored"));
    for (name, test) in TESTS {
        if filter.is_some_and(|pair| !name.contains(&pair[1])) {
            continue;
        }
        if !is_wanted {
            println!("test {name} ... ignored, run by cargo xtask test");
            continue;
        }
        test();
        println!("test {name} ... ok");
    }
    ExitCode::SUCCESS
}

/// A `set` or a `get`, as its client saw it.
#[derive(Clone, Debug)]
struct Operation {
    key: String,
    /// The value that was set or returned; `None` if there was none.
    value: Option<String>,
    is_set: bool,
    begun: Instant,
    /// When the answer came; `None` if there was none, or an error.
    ended: Option<Instant>,
}

/// Checks the operations against the log, which has the order of all values.
fn check(log: &[(String, String)], operations: &[Operation]) -> Result<(), String> {
    let mut positions: HashMap<(&str, &str), usize> = HashMap::new();
    for ((key, value), position) in log.iter().zip(1..) {
        if positions.insert((key, value), position).is_some() {
            return Err(format!("{key} was set to {value} twice"));
        }
    }
    let mut placed = Vec::new();
    for operation in operations {
        let position = match &operation.value {
            None => Some(0),
            Some(value) => positions.get(&(operation.key.as_str(), value.as_str())).copied(),
        };
        match position {
            Some(position) => placed.push((operation, position)),
            None if operation.ended.is_none() => {}
            None => return Err(format!("this value is not in the log: {operation:?}")),
        }
    }
    // The operations are linearizable if the order of the log does not contradict the order in
    // which they happened.
    for (later, after) in &placed {
        for (earlier, before) in &placed {
            let is_earlier = earlier.ended.is_some_and(|ended| ended < later.begun);
            let is_stale = if later.is_set { before >= after } else { before > after };
            if is_earlier && is_stale && earlier.key == later.key {
                return Err(format!("{later:?} did not see {earlier:?}"));
            }
        }
    }
    Ok(())
}

fn the_checker_finds_what_is_wrong() {
    let start = Instant::now();
    let at = |ms| start + Duration::from_millis(ms);
    let operation = |is_set, value: Option<&str>, begun, ended| Operation {
        key: "a".to_owned(),
        value: value.map(str::to_owned),
        is_set,
        begun: at(begun),
        ended: Some(at(ended)),
    };
    let log = ["1", "2"].map(|value| ("a".to_owned(), value.to_owned()));
    let sets = [operation(true, Some("1"), 0, 10), operation(true, Some("2"), 20, 30)];
    let with = |get| check(&log, &[sets[0].clone(), sets[1].clone(), get]);
    assert_eq!(with(operation(false, Some("1"), 15, 25)), Ok(()));
    assert_eq!(with(operation(false, Some("2"), 25, 26)), Ok(()));
    assert!(with(operation(false, Some("1"), 35, 40)).is_err(), "a stale read");
    assert!(with(operation(false, None, 11, 12)).is_err(), "a read that misses the first value");
    assert!(with(operation(false, Some("2"), 11, 12)).is_err(), "a value from the future");
    assert!(check(&log[..1], &sets).is_err(), "a lost value");
}

fn no_value_is_lost_when_processes_are_killed() {
    let temporary = tempfile::tempdir().expect("a directory");
    let dir = temporary.path();
    let port = six_free_ports();
    let processes = [1, 2, 3].map(|id| Mutex::new(start(dir, id, port)));
    let (stop, answered) = (&AtomicBool::new(false), &AtomicUsize::new(0));
    let (operations, inputs): (Vec<_>, Vec<_>) = std::thread::scope(|scope| {
        let clients: Vec<_> = (1..)
            .zip(&processes)
            .map(|(id, process)| {
                let restart = move || start(dir, id, port);
                scope.spawn(move || use_store(process, restart, stop, answered))
            })
            .collect();
        for kill in 0..=KILLS {
            let (begun, wanted) = (Instant::now(), answered.load(Ordering::Relaxed) + COMMANDS);
            while answered.load(Ordering::Relaxed) < wanted {
                if begun.elapsed() > PATIENCE {
                    stop.store(true, Ordering::Relaxed);
                    panic!("the store did not answer {COMMANDS} commands within {PATIENCE:?}");
                }
                std::thread::sleep(Duration::from_millis(1));
            }
            if kill < KILLS {
                let mut process = processes[kill % 3].lock().expect("no client panicked");
                process.kill().expect("it is a child");
            }
        }
        stop.store(true, Ordering::Relaxed);
        clients.into_iter().map(|client| client.join().expect("no client panicked")).unzip()
    });
    let operations = operations.concat();

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    // The stream is too small for a pass, so it has every value.
    let log = runtime.block_on(async {
        let client = Client::new([0, 1, 2].map(|n| format!("127.0.0.1:{}", port + n)))?;
        let (mut reader, mut log) = (client.stream("kv").read(Start::First).await?, Vec::new());
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        while let Some(record) = reader.next().await? {
            log.push((text(record.key()), text(record.value())));
        }
        Ok::<_, tercet_client::ApiError>(log)
    });
    let log = log.expect("two nodes are up");
    check(&log, &operations).expect("the store is linearizable");
    println!("{} operations, {} values in the log, {KILLS} kills", operations.len(), log.len());

    // The store stops at the end of its input.
    drop(inputs);
    for process in processes {
        let mut process = process.into_inner().expect("no client panicked");
        assert!(process.wait().expect("a child").success());
    }
}

/// Sends commands to a process, one after the other, and starts it again when it was killed.
/// Returns the operations, and the input of the process that runs at the end.
fn use_store(
    process: &Mutex<Child>,
    restart: impl Fn() -> Child,
    stop: &AtomicBool,
    answered: &AtomicUsize,
) -> (Vec<Operation>, ChildStdin) {
    let mut operations = Vec::new();
    loop {
        let (id, mut input, output) = {
            let mut process = process.lock().expect("the other threads did not panic");
            let input = process.stdin.take().expect("a pipe");
            (process.id(), input, process.stdout.take().expect("a pipe"))
        };
        let mut answers = BufReader::new(output).lines();
        for number in 0.. {
            if stop.load(Ordering::Relaxed) {
                return (operations, input);
            }
            let key = format!("key{}", number % 4);
            let is_set = number % 3 != 0;
            let value = is_set.then(|| format!("{id}-{number}"));
            let command = match &value {
                Some(value) => format!("set {key} {value}\n"),
                None => format!("get {key}\n"),
            };
            let mut operation =
                Operation { key, value, is_set, begun: Instant::now(), ended: None };
            let is_sent = input.write_all(command.as_bytes()).is_ok();
            let answer = answers.next().and_then(Result::ok).filter(|_| is_sent);
            let has_ended = answer.is_none();
            if let Some(answer) = answer.filter(|answer| !answer.starts_with("error: ")) {
                operation.ended = Some(Instant::now());
                answered.fetch_add(1, Ordering::Relaxed);
                if !is_set {
                    operation.value = Some(answer).filter(|answer| answer != "no value");
                }
            }
            if is_set || operation.ended.is_some() {
                operations.push(operation);
            }
            if has_ended {
                break;
            }
        }
        let mut process = process.lock().expect("the other threads did not panic");
        process.wait().expect("a child");
        *process = restart();
    }
}

/// In each round, one process replaces the values, deletes a key, asks for a pass and is killed meanwhile.
/// Another has read nothing since the round before, so the holes overtake it.
fn the_store_starts_again_after_compactions() {
    const KEYS: usize = 12;
    let temporary = tempfile::tempdir().expect("a directory");
    let (dir, port) = (temporary.path(), six_free_ports());
    let open = |id| Terminal::of(start(dir, id, port));
    let mut terminals = [1, 2, 3].map(open);
    // A pass needs several entries.
    let value = |key: usize, round: u8| format!("{key}-{round}-{}", "v".repeat(50_000));
    let has_all = |terminal: &mut Terminal, round: u8| {
        for key in 0..KEYS {
            let wanted =
                if key <= round.into() { "no value".to_owned() } else { value(key, round) };
            assert!(terminal.insist(&format!("get {key}")) == wanted, "key {key} in round {round}");
        }
    };
    for round in 0..6_u8 {
        let [victim, idle] = [0, 1].map(|n| usize::from((round + n) % 3));
        for key in round.into()..KEYS {
            assert_eq!(terminals[victim].insist(&format!("set {key} {}", value(key, round))), "ok");
        }
        assert_eq!(terminals[victim].insist(&format!("del {round}")), "ok");
        assert_eq!(terminals[victim].insist("compact"), "ok");
        // This only varies the moment of the kill.
        std::thread::sleep(Duration::from_millis(50) * u32::from(round));
        terminals[victim].kill();
        terminals[victim] = open(round % 3 + 1);
        has_all(&mut terminals[victim], round);
        has_all(&mut terminals[idle], round);
    }

    let (runtime, begun) = (tokio::runtime::Runtime::new().expect("a runtime"), Instant::now());
    let info = || async { Client::new([format!("127.0.0.1:{port}")])?.stream("kv").info().await };
    while runtime.block_on(info()).map(|info| info.record_count()) != Ok(KEYS as u64) {
        assert!(
            begun.elapsed() < PATIENCE,
            "each key has one record: {:?}",
            runtime.block_on(info())
        );
        std::thread::sleep(Duration::from_millis(20));
    }
    terminals.iter_mut().for_each(Terminal::kill);
    [1, 2, 3].map(open).iter_mut().for_each(|terminal| has_all(terminal, 5));
}

/// A process of the store, which is killed when this is dropped.
struct Terminal {
    process: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Terminal {
    fn of(mut process: Child) -> Self {
        Self { answers: BufReader::new(process.stdout.take().expect("a pipe")).lines(), process }
    }

    fn send(&mut self, command: &str) {
        let input = self.process.stdin.as_mut().expect("a pipe");
        input.write_all(format!("{command}\n").as_bytes()).expect("the process runs");
    }

    fn answer(&mut self) -> String {
        self.answers.next().expect("the process runs").expect("its answer is text")
    }

    /// Repeats a command until its answer is no error.
    fn insist(&mut self, command: &str) -> String {
        let begun = Instant::now();
        loop {
            self.send(command);
            let answer = self.answer();
            if !answer.starts_with("error: ") {
                return answer;
            }
            assert!(begun.elapsed() < PATIENCE, "{answer}");
        }
    }

    fn kill(&mut self) {
        self.process.kill().and_then(|()| self.process.wait()).expect("it is a child");
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.kill();
    }
}

fn start(dir: &Path, id: u8, port: u16) -> Child {
    let program = std::env::current_exe().expect("this program has a file");
    let mut command = Command::new(program);
    command.args([id.to_string(), port.to_string()]).current_dir(dir);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts")
}

/// Returns the first of six consecutive ports that nobody uses.
fn six_free_ports() -> u16 {
    let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    // Other runs of this test begin their search elsewhere.
    let begin = 10_000 + 6 * u16::try_from(std::process::id() % 3000).expect("below 3000");
    let mut candidates = (begin..32_000).step_by(6);
    candidates.find(|port| (0..6).all(|n| is_free(port + n))).expect("six free ports")
}
