//! The bugs of crates/tercet-seeded, one at a time: is each of them found, by which invariant, and
//! after how many seeds?
//!
//! Every build with debug assertions has the bugs. A variable of the environment puts one in.

use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, bail};

use crate::cargo;

/// The check that must find a bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Finder {
    /// Seeded histories in the simulator (crates/tercet-sim/tests/seeded.rs).
    Sim,
    /// The model check, in this suite.
    Model(&'static str),
    /// This test of the core or of whole replicas.
    Scenario(&'static str),
}

/// One bug, what must find it, and within how many seeds.
struct Row {
    bug: &'static str,
    fast: bool,
    finder: Finder,
    budget: u64,
}

const fn row(bug: &'static str, fast: bool, finder: Finder, budget: u64) -> Row {
    Row { bug, fast, finder, budget }
}

/// The budgets are those within which the checks promise to find such a bug; those of the model
/// check are states.
const ROWS: &[Row] = &[
    row("1", true, Finder::Sim, 1_000),
    row("2", true, Finder::Sim, 100),
    row("3", false, Finder::Sim, 100_000),
    row("3", false, Finder::Model("figure-8"), 1_000_000),
    row("4a", true, Finder::Sim, 1_000),
    row("4a", false, Finder::Model("replication"), 10_000_000),
    row("4b", true, Finder::Sim, 1_000),
    row("4b", false, Finder::Model("index-before-term"), 10_000_000),
    row("5", true, Finder::Sim, 1_000),
    row("5", false, Finder::Model("four"), 10_000_000),
    row("6", false, Finder::Sim, 10_000),
    row("6", false, Finder::Model("pre-vote"), 10_000_000),
    row("7", true, Finder::Sim, 1_000),
    row("8a", false, Finder::Sim, 10_000),
    row("8a", false, Finder::Model("old-reply"), 10_000_000),
    row("8b", false, Finder::Sim, 10_000),
    row("9", true, Finder::Sim, 100),
    row("9", false, Finder::Model("wipe"), 10_000_000),
    row("10a", false, Finder::Sim, 10_000),
    row("10a", false, Finder::Model("rejoin"), 10_000_000),
    row("10b", false, Finder::Sim, 10_000),
    row("10b", false, Finder::Model("rejoin"), 10_000_000),
    row("11a", false, Finder::Sim, 100_000),
    row("11b", false, Finder::Sim, 100_000),
    row("11c", false, Finder::Sim, 100_000),
    row("12", true, Finder::Sim, 100),
    row("13a", true, Finder::Sim, 1_000),
    row("13b", true, Finder::Sim, 1_000),
    row("13c", true, Finder::Sim, 1_000),
    row("14a", true, Finder::Sim, 1_000),
    row("14b", true, Finder::Sim, 1_000),
    row("15a", false, Finder::Sim, 10_000),
    row("15b", false, Finder::Sim, 10_000),
    row("16a", false, Finder::Sim, 10_000),
    row("16b", false, Finder::Sim, 10_000),
    row("17", false, Finder::Sim, 10_000),
    row("18a", false, Finder::Sim, 10_000),
    row("18b", false, Finder::Sim, 10_000),
    row("18c", true, Finder::Sim, 1_000),
    row("18d", true, Finder::Sim, 1_000),
    row("18d", false, Finder::Model("trim-members"), 10_000_000),
    row("18e", true, Finder::Sim, 1_000),
    row("18f", false, Finder::Scenario("only_committed_records_are_trimmed"), 1),
    row("19a", true, Finder::Scenario("a_leader_first_commits_an_entry_of_its_own"), 1),
    row("19a", false, Finder::Model("two-removals"), 10_000_000),
    row("19b", true, Finder::Scenario("a_leader_first_commits_an_entry_of_its_own"), 1),
    row("19b", false, Finder::Sim, 1_000),
    row("19b", false, Finder::Model("members"), 10_000_000),
    row("19c", true, Finder::Scenario("who_is_taken_out_may_have_to_lead"), 1),
    row("19d", true, Finder::Scenario("a_vote_is_for_a_disk"), 1),
    row("19e", true, Finder::Sim, 1_000),
    row("19f", false, Finder::Scenario("no_disk_is_readmitted_twice"), 1),
    row("19g", false, Finder::Scenario("a_learner_does_not_count_in_a_repair"), 1),
    row("19h", true, Finder::Sim, 1_000),
    row("19i", false, Finder::Scenario("a_recovery_after_changes_names_new_addresses"), 1),
];

/// The names of all bugs.
pub(crate) fn bugs() -> Vec<&'static str> {
    let mut bugs: Vec<&str> = ROWS.iter().map(|row| row.bug).collect();
    bugs.dedup();
    bugs
}

/// The test programs of all crates, as `cargo test --workspace` builds them. Only that of
/// `tercet-sim` has the test that looks for a bug.
fn histories_command() -> Command {
    cargo(&["test", "--workspace", "--test", "tests", "--locked", "--quiet", "--"])
}

fn model_command() -> Command {
    cargo(&["run", "--package", "tercet-model", "--locked", "--quiet", "--"])
}

/// Builds what must find the bugs.
pub(crate) fn build(with_model: bool) -> anyhow::Result<()> {
    let mut commands = vec![histories_command()];
    commands.extend(with_model.then(model_command));
    for mut command in commands {
        if !command.arg("--list").stdout(Stdio::null()).status()?.success() {
            bail!("the build of what looks for the bugs");
        }
    }
    Ok(())
}

/// Runs what must find the bugs, and says of each what did.
pub(crate) fn run(
    only: Option<&str>,
    budget: Option<u64>,
    starts: u64,
    fast: bool,
) -> anyhow::Result<()> {
    let is_digit = |c: char| c.is_ascii_digit();
    let chosen = |row: &&Row| {
        let by_number = row.bug.trim_end_matches(|c| !is_digit(c));
        only.is_none_or(|only| only == row.bug || only == by_number) && (!fast || row.fast)
    };
    let rows: Vec<&Row> = ROWS.iter().filter(chosen).collect();
    if rows.is_empty() {
        bail!("there is no such seeded bug; see crates/tercet-seeded");
    }
    println!("\n== seeded bugs");
    let begun = Instant::now();
    build(rows.iter().any(|row| matches!(row.finder, Finder::Model(_))))?;
    println!(
        "{:<5} {:<26} {:<34} {:>10} {:>10}",
        "bug", "looked for by", "found by", "median", "budget"
    );
    let mut missed = Vec::new();
    for Row { bug, finder, budget: usual, .. } in rows {
        let most = budget.unwrap_or(10 * usual);
        let (by, found) = match finder {
            Finder::Sim => ("histories".to_owned(), histories(bug, most, starts)?),
            Finder::Model(suite) => (format!("model check, {suite}"), model(bug, suite, most)?),
            Finder::Scenario(name) => ("a scenario".to_owned(), scenario(bug, name)?),
        };
        let mut counts: Vec<u64> = found.iter().map(|found| found.count).collect();
        counts.sort_unstable();
        let runs = if *finder == Finder::Sim { starts } else { 1 };
        let is_found = counts.len() as u64 == runs;
        let median = counts.get(counts.len() / 2).filter(|_| is_found);
        let mut hows: Vec<&str> = Vec::new();
        for found in &found {
            if !hows.contains(&found.how.as_str()) {
                hows.push(&found.how);
            }
        }
        let how = hows.join(", ");
        println!(
            "{bug:<5} {by:<26} {how:<34} {:>10} {usual:>10}{}",
            median.map_or_else(|| format!("{}/{runs}", counts.len()), u64::to_string),
            if median.is_some_and(|median| median > usual) { "  over budget" } else { "" }
        );
        if !is_found {
            missed.push(format!("{bug} by {by}"));
        }
    }
    println!("== seeded bugs: {:.0} s", begun.elapsed().as_secs_f64());
    if !missed.is_empty() {
        bail!("not found, so that the checks are blind there: {}", missed.join(", "));
    }
    Ok(())
}

struct Found {
    /// Seeds, or states.
    count: u64,
    /// By which invariant.
    how: String,
}

fn output_of(command: &mut Command, bug: &str) -> anyhow::Result<String> {
    command.env("TERCET_SEEDED_BUG", bug).env("RUST_BACKTRACE", "0").stderr(Stdio::null());
    let output = command.output().with_context(|| format!("look for bug {bug}"))?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn histories(bug: &str, most: u64, starts: u64) -> anyhow::Result<Vec<Found>> {
    let mut command = histories_command();
    command.env("TERCET_SEEDED_STARTS", starts.to_string());
    command.env("TERCET_SEEDED_BUDGET", most.to_string());
    let text = output_of(command.args(["--nocapture", "only_a_seeded_bug_is_found"]), bug)?;
    let found = |line: &str| {
        // The test's own line may begin on the same one.
        let (_, line) = line.split_once("found\t")?;
        let mut fields = line.split('\t');
        let count = fields.next()?.parse().ok()?;
        Some(Found { count, how: fields.next()?.to_owned() })
    };
    let all: Vec<Found> = text.lines().filter_map(found).collect();
    if all.is_empty() && !text.contains("missed\t") {
        bail!("bug {bug}: the test said nothing:\n{text}");
    }
    Ok(all)
}

/// Runs a test, which must fail.
fn scenario(bug: &str, name: &str) -> anyhow::Result<Vec<Found>> {
    let text = output_of(histories_command().arg(name), bug)?;
    if !text.contains("test result: ") {
        bail!("bug {bug}: the test said nothing:\n{text}");
    }
    let fails = text.contains("test result: FAILED. 0 passed; 1 failed");
    Ok(fails.then(|| Found { count: 1, how: name.to_owned() }).into_iter().collect())
}

fn model(bug: &str, suite: &str, most: u64) -> anyhow::Result<Vec<Found>> {
    let mut command = model_command();
    command.args(["--suite", suite, "--out", "target/seeded-bugs", "--states"]);
    let text = output_of(command.arg(most.to_string()), bug)?;
    let states = text.lines().find_map(|line| {
        let (before, _) = line.split_once(" states, depth")?;
        before.split_whitespace().last()?.parse().ok()
    });
    let states =
        states.with_context(|| format!("bug {bug}: the model check said nothing:\n{text}"))?;
    let how = text.lines().find_map(|line| {
        let (_, violation) = line.trim().strip_prefix("VIOLATED")?.split_once(": ")?;
        Some(violation.split(':').next().unwrap_or(violation).to_owned())
    });
    Ok(how.into_iter().map(|how| Found { count: states, how }).collect())
}
