//! Runs the commands of README.md and docs/ as they stand there, and looks for the output that they
//! show.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail, ensure};

use crate::cli::dev::dev_arguments;
use crate::lab::scenarios::Terminal;
use crate::support::dirs::memory_dir;
use crate::{TERCET, eventually, has, not_run};

/// Commands that are not run here, and what runs them.
const ELSEWHERE: [(&str, &str); 3] = [
    ("tercet lab run --all --real", "`cargo xtask nightly`; `cargo xtask test` runs a selection"),
    ("tercet sim --seeds 1..10000", "`cargo xtask nightly`, with new seeds each time"),
    ("tercet sim --seeds 1..100 --broken-rules", "tercet-sim/tests/swarm.rs, through the library"),
];

/// Pages that need more than `tercet dev`. recipes.rs and runbook.rs run them.
const STAGED: [&str; 4] =
    ["docs/concepts", "docs/recipes", "docs/operate/runbook.md", "docs/operate/members.md"];

/// The pages for a newcomer. All their commands are run; on other pages, those of `tercet` and `curl`.
const FIRST_STEPS: [&str; 2] = ["README.md", "tour.md"];

/// The heading of the tour's last part, which machines.rs runs.
pub(crate) const THREE_MACHINES: &str = "\n## Three machines\n";

/// Commands of the first steps that print records. Their output is compared exactly.
const READS: [&str; 3] = ["grep ", "kcat -C ", "tercet read "];

/// The commands that a reader of a document has run already.
const BEFORE: [(&str, &str); 3] = [
    ("retention.md", "seq 61000 | tercet submit -"),
    ("backups.md", "seq 61000 | tercet submit -"),
    ("security.md", "tercet init demo 10.0.0.1 10.0.0.2 10.0.0.3"),
];

/// A command of a document, and the output below it.
pub(crate) struct Example<'a> {
    pub(crate) command: String,
    /// Whether it is typed at the prompt of `tercet dev`, and not in a shell.
    pub(crate) is_typed: bool,
    pub(crate) output: Vec<&'a str>,
}

/// Returns the commands in the `console` blocks of a document.
pub(crate) fn examples(document: &str) -> Vec<Example<'_>> {
    let mut examples: Vec<Example<'_>> = Vec::new();
    let mut is_inside = false;
    for line in document.lines() {
        if line.starts_with("```") {
            is_inside = line == "```console";
        } else if let Some(command) = line.strip_prefix("$ ").filter(|_| is_inside) {
            examples.push(Example {
                command: command.to_owned(),
                is_typed: false,
                output: Vec::new(),
            });
        } else if let Some(command) = line.strip_prefix("tercet> ").filter(|_| is_inside) {
            examples.push(Example {
                command: command.to_owned(),
                is_typed: true,
                output: Vec::new(),
            });
        } else if is_inside && let Some(example) = examples.last_mut() {
            example.output.push(line);
        }
    }
    examples
}

/// Returns a line without what differs from run to run: numbers, times, the width of columns,
/// which of the nodes leads, and which had a record first.
pub(crate) fn shape(line: &str) -> String {
    let lists = [" (on disk on ", r#""durable_on":"#];
    let line = lists.iter().find_map(|list| line.split_once(list)).map_or(line, |(rest, _)| rest);
    let is_digest = |word: &str| word.len() >= 32 && word.chars().all(|c| c.is_ascii_hexdigit());
    let words = line.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| is_digest(word));
    let line =
        words.fold(line.replace("follower", "leader"), |line, digest| line.replace(digest, "0"));
    let mut shape = String::new();
    for char in line.chars() {
        let char = if char.is_ascii_digit() { '0' } else { char };
        if !(shape.ends_with(char) && matches!(char, '0' | ' ')) {
            shape.push(char);
        }
    }
    // A size is printed as `2 KiB` or as `2.3 KiB`.
    shape.trim_end().replace("0.0", "0")
}

#[test]
fn a_shape_keeps_only_what_is_the_same_in_each_run() {
    for (one, other) in [
        ("default  3  2 KiB  no limit", "default 12  2.35 KiB  no limit"),
        ("ok: 1 (on disk on n1, n2)", "ok: 1 (on disk on n1, n2, n3)"),
        (r#"{"term":2,"durable_on":[1,2]}"#, r#"{"term":13,"durable_on":[1,2,3]}"#),
    ] {
        assert_eq!(shape(one), shape(other));
    }
    assert_ne!(shape("ok: 1 (on disk on n1, n2)"), shape("ok: 1 to 2 (on disk on n1, n2)"));
}

/// A person with `tercet dev` in one terminal and a shell in another.
struct Reader {
    dir: PathBuf,
    dev: Terminal,
    /// Where the nodes serve clients.
    addresses: Vec<String>,
    /// Where the first node serves Kafka clients, if the document shows the line that names it.
    kafka: Option<String>,
}

impl Reader {
    /// Starts a new cluster, and waits until it says this.
    fn new(dir: &Path, output: &[&str]) -> anyhow::Result<Self> {
        // There may be nothing to delete.
        let _ = fs::remove_dir_all(dir.join("tercet-data"));
        let mut arguments = dev_arguments(dir);
        // It uses `./tercet-data`, as the reader's does.
        arguments.retain(|argument| !argument.starts_with("--dir="));
        let dev = Terminal::open_in(dir, &arguments)?;
        let mut reader = Self { dir: dir.to_owned(), dev, addresses: Vec::new(), kafka: None };
        for expected in output {
            let line = reader.await_line(expected)?;
            if let Some((_, addresses)) = line.split_once("clients: ") {
                reader.addresses = addresses.split_whitespace().map(str::to_owned).collect();
            }
            if let Some((_, brokers)) = line.split_once(" -b ") {
                reader.kafka = brokers.split(',').next().map(str::to_owned);
            }
        }
        reader.dev.await_text("tercet> ")?;
        // The examples tell of a cluster that n1 leads.
        reader.run("tercet transfer n1")?;
        Ok(reader)
    }

    /// Waits for a line of this shape, and returns the screen up to its end.
    fn await_line(&mut self, expected: &str) -> anyhow::Result<String> {
        let shaped = shape(expected);
        self.dev.await_found(expected, |seen| {
            let mut lines = seen.split_inclusive('\n').scan(0, |end, line| {
                *end += line.len();
                Some((*end, line))
            });
            lines.find(|(_, line)| shape(line).contains(&shaped)).map(|(end, _)| end)
        })
    }

    /// Types a line at the prompt, and waits for its output.
    fn type_line(&mut self, example: &Example<'_>) -> anyhow::Result<()> {
        if example.command == "status" {
            // The documents show a healthy cluster. A node that has just started needs a moment.
            self.run("timeout 20 sh -c 'until tercet explain; do sleep 0.1; done'")?;
        }
        if example.command == "crash n1" {
            // The tour says to do this if another node leads, as it may on a busy machine.
            self.run("tercet transfer n1")?;
        }
        self.dev.run(&example.command)?;
        example.output.iter().try_for_each(|line| self.await_line(line).map(drop))?;
        if example.command == "quit" { self.dev.end() } else { self.dev.await_text("tercet> ") }
    }

    /// Runs a command in a shell, and looks for its output.
    fn run_example(&self, example: &Example<'_>) -> anyhow::Result<()> {
        let said = self.run(&example.command)?;
        let mut lines = said.lines().map(shape);
        for expected in &example.output {
            let expected = shape(expected);
            ensure!(lines.any(|line| line.starts_with(&expected)), "no {expected:?} in {said}");
        }
        Ok(())
    }

    /// Runs a command that reads records, and compares all of its output.
    fn read_exactly(&self, example: &Example<'_>) -> anyhow::Result<()> {
        let read = || {
            let said = self.run(&example.command)?;
            ensure!(said.lines().eq(example.output.iter().copied()), "it says {said:?}");
            Ok(())
        };
        // A node writes `values.log` a moment after its answer.
        if example.command.contains("values.log") { eventually(read) } else { read() }
    }

    /// Runs a command in a shell. Returns what it says.
    fn run(&self, command: &str) -> anyhow::Result<String> {
        let usual = |id: usize| format!("127.0.0.1:{}", 7100 + id);
        let addresses = self.addresses.iter().zip(1..);
        let command = addresses.fold(command.to_owned(), |command, (address, id)| {
            command.replace(&usual(id), address)
        });
        // Without this node's address, the command would go to whatever has Kafka's usual port.
        let command = match &self.kafka {
            Some(kafka) => command.replace("127.0.0.1:9092", kafka),
            None if command.contains("kcat ") => {
                bail!("the page does not show the address for kcat")
            }
            None => command,
        };
        let programs = std::env::var("PATH")?;
        let output = Command::new("bash")
            .args(["-c", &format!("exec 2>&1; {command}")])
            .current_dir(&self.dir)
            .env("PATH", format!("{}:{programs}", self.dir.display()))
            .env("NO_COLOR", "1")
            .env("TERCET_NODES", self.addresses.join(","))
            .stdin(Stdio::null())
            .output()?;
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(output.status.success(), "{}: {said}", output.status);
        Ok(said)
    }
}

/// Runs the commands of a document one after the other, as a reader would.
fn follow(name: &str, document: &str, dir: &Path) -> anyhow::Result<()> {
    let mut reader: Option<Reader> = None;
    let is_first_steps = FIRST_STEPS.contains(&name);
    let document = document.split(THREE_MACHINES).next().unwrap_or(document);
    for mut example in examples(document) {
        example.command = example.command.replace("cargo run --release -- ", "tercet ");
        let command = example.command.as_str();
        let is_ours = is_first_steps
            || example.is_typed
            || command.starts_with("tercet ")
            || command.starts_with("curl ");
        if !is_ours || ELSEWHERE.iter().any(|(begin, _)| command.starts_with(begin)) {
            continue;
        }
        let mut followed = || -> anyhow::Result<()> {
            if command == "tercet dev" {
                reader = Some(Reader::new(dir, &example.output)?);
                return Ok(());
            }
            if reader.is_none() {
                let started = reader.insert(Reader::new(dir, &["n1 leads", "clients: "])?);
                for (_, command) in BEFORE.iter().filter(|(document, _)| *document == name) {
                    started.run(command)?;
                }
            }
            let reader = reader.as_mut().context("it was started")?;
            if example.is_typed {
                reader.type_line(&example)
            } else if is_first_steps && READS.iter().any(|read| command.starts_with(read)) {
                reader.read_exactly(&example)
            } else {
                reader.run_example(&example)
            }
        };
        followed().with_context(|| format!("{name}: {command}"))?;
        if command == "quit" {
            reader = None;
        }
    }
    Ok(())
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_commands_of_the_documents_run() {
    if !["curl", "kcat", "python3", "script"].into_iter().all(has) {
        return not_run(
            "the_commands_of_the_documents_run",
            "curl, kcat, python3 or script (bsdutils) is not installed",
        );
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let folders = fs::read_dir(root.join("docs")).expect("the documents are there");
    let pages = folders.flatten().filter_map(|folder| fs::read_dir(folder.path()).ok()).flatten();
    let pages = pages.map(|page| page.expect("an entry").path()).filter(|page| {
        page.extension().is_some_and(|extension| extension == "md")
            && !STAGED.iter().any(|staged| page.starts_with(root.join(staged)))
    });
    let pages: Vec<PathBuf> = std::iter::once(root.join("README.md")).chain(pages).collect();
    assert!(pages.contains(&root.join("docs/start/tour.md")), "{pages:?}");
    for file in pages {
        let document = fs::read_to_string(&file).expect("a page is text");
        let name = file.file_name().expect("a file").to_string_lossy().into_owned();
        let dir = memory_dir().expect("a directory");
        std::os::unix::fs::symlink(TERCET.path(), dir.path().join("tercet")).expect("a link");
        follow(&name, &document, dir.path()).unwrap_or_else(|error| panic!("{error:#}"));
    }
}

/// Runs the programs of docs/reference/http.md.
#[test]
#[ignore = "run by cargo xtask test"]
fn the_programs_of_the_http_reference_run() {
    const NAME: &str = "the_programs_of_the_http_reference_run";
    let python = std::env::var("TERCET_TEST_PYTHON").unwrap_or_else(|_| "python3".to_owned());
    let imports = Command::new(&python).args(["-c", "import requests"]).output();
    if !has("node") || !imports.is_ok_and(|output| output.status.success()) {
        return not_run(NAME, "node, or Python's requests, is not installed");
    }
    let document = include_str!("../../../../docs/reference/http.md");
    crate::on_three(NAME, 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        for (language, program, flags, printed) in [
            ("python", python.as_str(), &["-c"][..], "1 {'event': 'paid', 'cents': 1999}\n"),
            ("js", "node", &["--input-type=module", "-e"], "2 { event: 'sent' }\n"),
        ] {
            let (_, rest) = document.split_once(&format!("```{language}\n")).context(language)?;
            let (code, _) = rest.split_once("```").context(language)?;
            let code = code.replace("127.0.0.1:7101", &cluster.address(1));
            // The second run is a retry, which appends nothing.
            for _ in 0..2 {
                let output = Command::new(program).args(flags).arg(&code).output()?;
                ensure!(output.stdout == printed.as_bytes(), "{language}: {output:?}");
            }
        }
        Ok(())
    });
}
