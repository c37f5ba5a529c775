//! The patches in `seeded-bugs/`, one at a time: is each bug found, by which invariant, and after
//! how many seeds? They are applied to a copy of the working tree, never to the tree itself.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, bail, ensure};
use regex_lite::Regex;

use crate::{cargo, target};

const PATCHES: &str = "seeded-bugs";

/// The arguments by which cargo selects the program that searches seeds.
const SIMULATOR: [&str; 3] = ["--package", "tercet-sim", "--bin=first-failure"];

/// The profile of the finders. Each bug costs a build and mostly a short search, so the build is
/// incremental.
const PROFILE: &str = r#"
[profile.seeded]
inherits = "dev"
incremental = true
codegen-units = 256
lto = "off"
"#;

/// A patch, and what its header says.
#[derive(Debug)]
struct Bug {
    /// For example `4b`.
    number: String,
    patch: PathBuf,
    finders: Vec<Finder>,
}

/// A check that must find a bug: one `Finder:` line.
#[derive(PartialEq, Eq, Debug)]
struct Finder {
    search: Search,
    /// The seeds or states within which the check promises to find such a bug.
    budget: u64,
    fast: bool,
}

#[derive(PartialEq, Eq, Debug)]
enum Search {
    Simulator { preset: String, profile: String },
    Model { suite: String },
    Test { package: String, name: String },
}

#[derive(PartialEq, Eq, Debug)]
struct Found {
    /// Seeds, or states.
    count: u64,
    invariant: String,
}

/// Returns the numbers of all bugs, in order.
pub(crate) fn bugs() -> Vec<String> {
    // `build` and `run` report a directory that cannot be read.
    patches().unwrap_or_default().into_iter().map(|(number, _)| number).collect()
}

/// Checks that every patch has a valid header and applies to the working tree. Builds nothing.
pub(crate) fn check() -> anyhow::Result<()> {
    let mut stale = Vec::new();
    for bug in load()? {
        if let Err(error) = succeed(git_apply(Path::new("."), &bug)?.arg("--check")) {
            stale.push(format!("{}: {error:#}", bug.patch.display()));
        }
    }
    ensure!(
        stale.is_empty(),
        "these seeded bugs do not apply:\n{}\nTo refresh one, make its mistake in the code again, and \
         replace the diff below its header by that of `git diff` ({PATCHES}/README.md).",
        stale.join("\n")
    );
    Ok(())
}

/// Builds the finders without a bug, so that each bug needs only an incremental build.
pub(crate) fn build(with_model: bool) -> anyhow::Result<()> {
    let bugs = load()?;
    let searches = bugs.iter().flat_map(|bug| &bug.finders).map(|finder| &finder.search);
    let searches = searches.filter(|search| with_model || !matches!(search, Search::Model { .. }));
    let scratch = Scratch::lock()?;
    scratch.reset()?;
    for program in searches.map(Search::program).collect::<BTreeSet<_>>() {
        scratch.build(program)?;
    }
    Ok(())
}

/// Looks for the bugs, and prints a line for each finder.
pub(crate) fn run(
    only: Option<&str>,
    budget: Option<u64>,
    starts: u64,
    fast: bool,
) -> anyhow::Result<()> {
    ensure!(starts > 0, "a search needs at least one start");
    check()?;
    let mut bugs = load()?;
    bugs.retain_mut(|bug| {
        bug.finders.retain(|finder| finder.fast || !fast);
        let is_named = only.is_none_or(|only| only == bug.number || only == digits(&bug.number));
        is_named && !bug.finders.is_empty()
    });
    ensure!(!bugs.is_empty(), "there is no such seeded bug; see {PATCHES}/");
    println!("\n== seeded bugs");
    let begun = Instant::now();
    let scratch = Scratch::lock()?;
    scratch.build_control()?;
    println!(
        "{:<5} {:<32} {:<34} {:>10} {:>10}",
        "bug", "looked for by", "found by", "median", "budget"
    );
    let mut missed = Vec::new();
    for bug in &bugs {
        let number = &bug.number;
        scratch.reset()?;
        succeed(&mut git_apply(&scratch.tree, bug)?)?;
        for Finder { search, budget: usual, .. } in &bug.finders {
            let built = scratch.build(search.program());
            built.with_context(|| format!("{} does not build", bug.patch.display()))?;
            let runs = if matches!(search, Search::Simulator { .. }) { starts } else { 1 };
            let mut found = Vec::new();
            for start in 1..=runs {
                let result = scratch.search(search, start, budget.unwrap_or(10 * usual));
                found.extend(result.with_context(|| format!("bug {number}, {search}"))?);
            }
            found.sort_by_key(|found| found.count);
            let median = (found.len() as u64 == runs).then(|| found[found.len() / 2].count);
            let invariants: BTreeSet<&str> = found.iter().map(|found| &*found.invariant).collect();
            println!(
                "{number:<5} {search:<32} {:<34} {:>10} {usual:>10}{}",
                Vec::from_iter(invariants).join(", "),
                median.map_or_else(|| format!("{}/{runs}", found.len()), |count| count.to_string()),
                if median > Some(*usual) { "  over budget" } else { "" }
            );
            if median.is_none() {
                missed.push(format!("{number} ({search})"));
            }
        }
    }
    println!("== seeded bugs: {:.0} s", begun.elapsed().as_secs_f64());
    ensure!(missed.is_empty(), "not found, so the checks are blind there: {}", missed.join(", "));
    Ok(())
}

/// Returns the number and the path of each patch, in order.
fn patches() -> anyhow::Result<Vec<(String, PathBuf)>> {
    let mut patches = Vec::new();
    for entry in fs::read_dir(PATCHES).context(PATCHES)? {
        let entry = entry?;
        if let Some(name) = entry.file_name().to_string_lossy().strip_suffix(".patch") {
            let number = name.split_once('-').map_or(name, |(number, _)| number);
            patches.push((number.to_owned(), entry.path()));
        }
    }
    patches.sort_by_key(|(number, _)| (digits(number).len(), number.clone()));
    Ok(patches)
}

fn digits(number: &str) -> &str {
    number.trim_end_matches(char::is_alphabetic)
}

fn load() -> anyhow::Result<Vec<Bug>> {
    let load = |(number, patch): (String, PathBuf)| {
        let finders = finders(&fs::read_to_string(&patch)?);
        let finders = finders.with_context(|| format!("the header of {}", patch.display()))?;
        Ok(Bug { number, patch, finders })
    };
    patches()?.into_iter().map(load).collect()
}

fn finders(patch: &str) -> anyhow::Result<Vec<Finder>> {
    let lines = patch.lines().filter_map(|line| line.strip_prefix("Finder:"));
    let finders: Vec<Finder> = lines.map(Finder::parse).collect::<Result<_, _>>()?;
    ensure!(!finders.is_empty(), "no line begins with `Finder:`");
    Ok(finders)
}

impl Finder {
    fn parse(line: &str) -> anyhow::Result<Self> {
        let words = line.split_whitespace().map(|word| word.split_once('=').unwrap_or((word, "")));
        let mut words: BTreeMap<&str, &str> = words.collect();
        let mut take = |key| words.remove(key).map(str::to_owned);
        let search = if let Some(preset) = take("preset") {
            Search::Simulator { preset, profile: take("profile").unwrap_or_else(|| "any".into()) }
        } else if let Some(suite) = take("model") {
            Search::Model { suite }
        } else if let Some(name) = take("test") {
            let package = take("package").context("a test needs package=")?;
            Search::Test { package, name }
        } else {
            bail!("a finder needs preset=, model= or test=");
        };
        let budget = match search {
            Search::Test { .. } => 1,
            Search::Simulator { .. } | Search::Model { .. } => {
                take("budget").context("a search needs budget=")?.parse().context("budget")?
            }
        };
        let fast = take("fast").is_some();
        ensure!(words.is_empty(), "unknown words: {:?}", words.keys());
        Ok(Self { search, budget, fast })
    }
}

impl Search {
    /// Returns the arguments by which cargo selects the program.
    fn program(&self) -> [&str; 3] {
        match self {
            Self::Simulator { .. } => SIMULATOR,
            Self::Model { .. } => ["--package", "tercet-model", "--bin=tercet-model"],
            Self::Test { package, .. } => ["--package", package, "--test=tests"],
        }
    }
}

impl fmt::Display for Search {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&match self {
            Self::Simulator { preset, .. } => format!("simulator, {preset}"),
            Self::Model { suite } => format!("model check, {suite}"),
            Self::Test { package, .. } => format!("a test of {package}"),
        })
    }
}

/// The copy of the working tree. Its profile and its target directory lie beside it.
struct Scratch {
    tree: PathBuf,
    /// Two runs at once would mix their bugs.
    _lock: File,
}

impl Scratch {
    fn lock() -> anyhow::Result<Self> {
        let dir = target().join("seeded-bugs");
        let tree = dir.join("tree");
        fs::create_dir_all(&tree).with_context(|| format!("make {}", tree.display()))?;
        let lock = File::create(dir.join("lock"))?;
        lock.try_lock().with_context(|| format!("another run uses {}", dir.display()))?;
        fs::write(dir.join("profile.toml"), PROFILE)?;
        // The target directory may be one that git does not ignore.
        fs::write(dir.join(".gitignore"), "*\n")?;
        Ok(Self { tree, _lock: lock })
    }

    /// Makes the copy equal to the working tree, which also takes the last bug out.
    fn reset(&self) -> anyhow::Result<()> {
        let list = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
        let names = succeed(Command::new("git").args(list))?;
        mirror(Path::new("."), names.split_terminator('\0'), &self.tree)
    }

    fn cargo(&self, verb: &str, program: [&str; 3]) -> Command {
        let mut command = cargo(&[verb, "--locked", "--quiet", "--target-dir=../target"]);
        command.args(["--config=../profile.toml", "--profile=seeded"]).args(program);
        command.current_dir(&self.tree).env("CARGO_INCREMENTAL", "1").env("RUST_BACKTRACE", "0");
        // A bug may leave a variable unused, which `-D warnings` would refuse.
        command.env_remove("RUSTFLAGS");
        command
    }

    fn build(&self, program: [&str; 3]) -> anyhow::Result<()> {
        succeed(&mut self.cargo("build", program)).map(drop)
    }

    /// Returns the path of the simulator that has no seeded bug.
    fn control(&self) -> PathBuf {
        self.tree.with_file_name("control")
    }

    fn build_control(&self) -> anyhow::Result<()> {
        self.reset()?;
        self.build(SIMULATOR)?;
        let built = self.tree.with_file_name("target").join("seeded/first-failure");
        fs::copy(built, self.control()).context("keep the simulator without a bug")?;
        Ok(())
    }

    /// Checks that a seed passes without the bug. Otherwise it would seem to find every bug.
    fn check_control(&self, preset: &str, profile: &str, seed: u64) -> anyhow::Result<()> {
        let mut control = Command::new(self.control());
        let text = succeed(control.args([preset, profile, &seed.to_string(), "1"]))?;
        ensure!(verdict(&text)?.is_none(), "this seed also fails without the bug:\n{text}");
        Ok(())
    }

    /// Searches at most `most` seeds or states.
    fn search(&self, search: &Search, start: u64, most: u64) -> anyhow::Result<Option<Found>> {
        let first_seed = start * 1_000_000;
        let first = first_seed.to_string();
        let most = most.to_string();
        let (verb, arguments): (_, &[&str]) = match search {
            Search::Simulator { preset, profile } => ("run", &[preset, profile, &first, &most]),
            Search::Model { suite } => ("run", &["--suite", suite, "--states", &most, "--out=.."]),
            Search::Test { name, .. } => ("test", &[name, "--color=never", "--include-ignored"]),
        };
        let output = self.cargo(verb, search.program()).arg("--").args(arguments).output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let errors = String::from_utf8_lossy(&output.stderr);
        let found = verdict(&text).with_context(|| format!("{text}{errors}"))?;
        if let (Search::Simulator { preset, profile }, Some(found)) = (search, &found) {
            self.check_control(preset, profile, first_seed + found.count - 1)?;
        }
        Ok(found)
    }
}

/// Reads the output of a finder. One that crashed, or ran no test, has neither found nor missed.
fn verdict(text: &str) -> anyhow::Result<Option<Found>> {
    if text.contains("test result: FAILED. 0 passed; 1 failed") {
        return Ok(Some(Found { count: 1, invariant: "its assertions".to_owned() }));
    }
    if text.contains("test result: ok. 1 passed") || text.contains("nothing is violated") {
        return Ok(None);
    }
    let violation = Regex::new(r"(\d+) (?:seeds|states).*\n *VIOLATED[^:]*: (\w+)")?;
    let found = violation.captures(text).context("the finder gave no result")?;
    Ok(Some(Found { count: found[1].parse()?, invariant: found[2].to_owned() }))
}

/// Makes `to` hold exactly these files of `from`. Equal files are not written, because cargo builds
/// again by the time of the last change.
fn mirror<'a>(from: &Path, names: impl Iterator<Item = &'a str>, to: &Path) -> anyhow::Result<()> {
    let files = names.map(|name| (to.join(name), from.join(name)));
    let files: BTreeMap<PathBuf, PathBuf> = files.filter(|(_, source)| source.is_file()).collect();
    prune(to, &files)?;
    for (copy, source) in &files {
        let bytes = fs::read(source).with_context(|| format!("read {}", source.display()))?;
        if fs::read(copy).ok().as_ref() != Some(&bytes) {
            fs::create_dir_all(copy.parent().unwrap_or(to))?;
            fs::write(copy, bytes).with_context(|| format!("write {}", copy.display()))?;
        }
    }
    Ok(())
}

/// Removes everything from `dir` but the keys of `files`.
fn prune(dir: &Path, files: &BTreeMap<PathBuf, PathBuf>) -> anyhow::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            prune(&path, files)?;
            if fs::read_dir(&path)?.next().is_none() {
                fs::remove_dir(path)?;
            }
        } else if !files.contains_key(&path) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn git_apply(tree: &Path, bug: &Bug) -> anyhow::Result<Command> {
    let tree = tree.canonicalize()?;
    let mut command = Command::new("git");
    command.current_dir(&tree).arg("apply").arg(bug.patch.canonicalize()?);
    // Inside a repository, git would take the paths to be those of that repository, and skip them.
    command.env("GIT_CEILING_DIRECTORIES", tree.parent().unwrap_or(&tree));
    command.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE");
    Ok(command)
}

/// Returns the output of a command, or its error messages if it fails.
fn succeed(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output();
    let output = output.with_context(|| format!("start {}", command.get_program().display()))?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim_end());
    Ok(String::from_utf8(output.stdout)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_with_a_mistake_is_refused() {
        let search = Search::Model { suite: "four".to_owned() };
        let read = finders("Votes.\n\nFinder: model=four budget=9 fast\n").unwrap();
        assert_eq!(read, [Finder { search, budget: 9, fast: true }]);
        for header in
            ["Votes.", "Finder: preset=Busy", "Finder: test=a", "Finder: model=a budget=9 fats"]
        {
            assert!(finders(header).is_err(), "{header}");
        }
    }

    #[test]
    fn a_finder_that_did_not_search_has_found_nothing() {
        let found = verdict("12 seeds\nVIOLATED by seed 1000011: Durability: n1 lost 3").unwrap();
        assert_eq!(found, Some(Found { count: 12, invariant: "Durability".to_owned() }));
        assert_eq!(verdict("12 seeds\nnothing is violated").unwrap(), None);
        assert!(verdict("").is_err());
        assert!(verdict("test result: ok. 0 passed; 0 failed").is_err());
    }

    #[test]
    fn the_copy_loses_the_last_bug_and_deleted_files() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (from, to) = (from.path(), to.path());
        fs::write(from.join("rule.rs"), "right").unwrap();
        fs::write(to.join("rule.rs"), "wrong").unwrap();
        fs::create_dir(to.join("old")).unwrap();
        fs::write(to.join("old/lib.rs"), "").unwrap();
        mirror(from, ["rule.rs", "old/lib.rs"].into_iter(), to).unwrap();
        assert_eq!(fs::read_to_string(to.join("rule.rs")).unwrap(), "right");
        assert!(!to.join("old").exists());
    }
}
