//! `tercet lab`: lists, shows, checks and runs scripts.

pub(crate) mod args;
pub(crate) mod class;
mod early_trace;
mod hosts;
mod junit;
pub(crate) mod node;
pub(crate) mod play;
mod sheet;
pub(crate) mod sim;
pub(crate) mod simulator;
pub(crate) mod trace;

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use serde_json::json;
use strsim::levenshtein;
use tercet_class::{Expectations, Program};
use tercet_cluster::{LabNodes, Plan, RealBackend, RealOptions};
use tercet_lab::ast::{Requires, Script, World};
use tercet_lab::backend::WorldError;
use tercet_lab::diagram::Format;
use tercet_lab::{Failure, Progress, Report, ScriptError, SimBackend, library, lint, parse};
use tercet_text::{parse_duration, read_file};

use self::args::{LabCommand, LabRunArgs, Real};
use self::junit::JUnit;
use self::play::play;
use self::trace::Trace;
use crate::output::{self, line, note};

/// A parsed script with the name that it was loaded by.
pub(crate) struct NamedScript {
    pub(crate) name: String,
    pub(crate) script: Script,
}

pub(crate) fn run(command: LabCommand, json: bool) -> anyhow::Result<u8> {
    match command {
        LabCommand::List => list(json),
        LabCommand::Sheet => sheet::run(),
        LabCommand::Show { name, draw_as: Some(format), branch, .. } => {
            draw(&name, branch.as_deref(), format)
        }
        LabCommand::Show { name, whole, .. } if is_trace(&name) => {
            trace::show(Path::new(&name), whole)?;
            Ok(0)
        }
        LabCommand::Play { name, pace } => play_script(&name, pace),
        LabCommand::Show { name, .. } => {
            output::text(read(&name)?.1.trim_end())?;
            Ok(0)
        }
        LabCommand::Check { scripts } => check(&scripts, json),
        LabCommand::Run(args) => run_scripts(&args, json),
        LabCommand::New(args) => class::new(&args, json),
        LabCommand::Grade(args) => class::grade(&args, json),
        LabCommand::GradeClass(args) => class::grade_class(&args, json),
        LabCommand::Agent { listen, dir, silence } => {
            let silence =
                parse_duration(&silence).map_err(|why| usage(format!("--silence: {why}")))?;
            hosts::agent(listen, dir, silence)
        }
    }
}

fn is_trace(name: &str) -> bool {
    Path::new(name).extension().is_some_and(|extension| extension.eq_ignore_ascii_case("trace"))
}

fn play_script(name: &str, pace: Option<f64>) -> anyhow::Result<u8> {
    if pace.is_some_and(|pace| !(0.0..=100.0).contains(&pace)) {
        return Err(usage("--pace is a number from 0 to 100"));
    }
    Ok(u8::from(!play(name, &mut play::Viewer { pace })?))
}

/// Draws a diagram of a saved trace, or of a scenario as it runs in the simulator.
fn draw(name: &str, branch: Option<&str>, format: Format) -> anyhow::Result<u8> {
    if is_trace(name) {
        trace::draw_file(Path::new(name), branch, format)?;
        return Ok(0);
    }
    let loaded = load(name)?;
    let job = Job::of(&loaded);
    let (_, trace) = simulate(&job, None, None)?;
    trace::draw(&loaded.script.header.title, trace, branch, format)?;
    Ok(0)
}

pub(crate) fn usage(text: impl Into<String>) -> anyhow::Error {
    output::Failure::new(2, text).into()
}

/// Reads a scenario or a file. Returns its name and its text.
fn read(name: &str) -> anyhow::Result<(String, String)> {
    if let Some(scenario) = library::find(name) {
        return Ok((name.to_owned(), scenario.text.to_owned()));
    }
    let path = Path::new(name);
    if path.extension().is_none() && !path.exists() {
        let names = library::SCENARIOS.iter().map(|scenario| scenario.name);
        let nearest = names.min_by_key(|known| levenshtein(name, known));
        let meant = nearest.filter(|known| levenshtein(name, known) <= 2).map_or_else(
            || "`tercet lab list` shows what there is".to_owned(),
            |known| format!("did you mean \"{known}\"?"),
        );
        return Err(usage(format!("there is no scenario \"{name}\", and no such file: {meant}")));
    }
    Ok((name.to_owned(), read_script(path)?))
}

pub(crate) fn read_script(path: &Path) -> anyhow::Result<String> {
    read_file(path, tercet_lab::SCRIPT_BYTES_MAX as u64).map_err(usage)
}

pub(crate) fn load(name: &str) -> anyhow::Result<NamedScript> {
    let (name, text) = read(name)?;
    match parse(&text) {
        Ok(script) => Ok(NamedScript { name, script }),
        Err(errors) => {
            let shown: Vec<String> =
                errors.iter().map(|error| error.render(&name, &text)).collect();
            Err(usage(shown.join("\n")))
        }
    }
}

fn list(json: bool) -> anyhow::Result<u8> {
    for scenarios in library::chapters() {
        let library::Scenario { chapter, theme, teaches, .. } = scenarios[0];
        // A program that reads the list expects a scenario in each line.
        if !json && output::goes_to_a_terminal() {
            let gap = if chapter == 1 { "" } else { "\n" };
            line(format!("{gap}{chapter}. {theme}: {teaches}"))?;
        }
        for scenario in scenarios {
            line(listed(scenario, json)?)?;
        }
    }
    Ok(0)
}

/// Returns the line of a scenario in the list.
fn listed(scenario: &library::Scenario, json: bool) -> anyhow::Result<String> {
    let library::Scenario { name, chapter, theme, teaches, .. } = scenario;
    let header = load(name)?.script.header;
    let world = match &header.requires {
        Some(Requires { world: World::Sim, .. }) => "simulator only",
        Some(Requires { world: World::Real, .. }) => "real processes only",
        None => "",
    };
    if json {
        let listed = json!({
            "name": name, "title": header.title, "cites": header.cites, "nodes": header.nodes,
            "requires": world, "chapter": chapter, "theme": theme, "teaches": teaches,
        });
        return Ok(listed.to_string());
    }
    let note = if world.is_empty() { String::new() } else { format!("   ({world})") };
    Ok(format!("{name:<32} {}{note}", header.title))
}

fn check(scripts: &[String], json: bool) -> anyhow::Result<u8> {
    let mut failed = false;
    for name in scripts {
        let (name, text) = read(name)?;
        match parse(&text) {
            Ok(script) => {
                let warnings: Vec<String> = lint(&script).iter().map(ToString::to_string).collect();
                if json {
                    line(json!({"script": name, "ok": true, "warnings": warnings}).to_string())?;
                } else {
                    for warning in &warnings {
                        note(&format!("{name}:{warning}"));
                    }
                    output::text(format!("{name}: ok"))?;
                }
            }
            Err(errors) => {
                failed = true;
                if json {
                    let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
                    line(json!({"script": name, "ok": false, "errors": errors}).to_string())?;
                } else {
                    for error in errors {
                        note(&error.render(&name, &text));
                    }
                }
            }
        }
    }
    Ok(u8::from(failed) * 2)
}

/// The most runs of one command: scripts times seeds.
const RUNS_MAX: u64 = 10_000_000;

/// A script to run, with its seed.
struct Job<'a> {
    loaded: &'a NamedScript,
    seed: u64,
    /// The program that runs as every node, if Tercet's own do not.
    program: Option<&'a Program>,
}

impl<'a> Job<'a> {
    const fn of(loaded: &'a NamedScript) -> Self {
        Self { loaded, seed: loaded.script.header.seed, program: None }
    }
}

fn run_scripts(args: &LabRunArgs, json: bool) -> anyhow::Result<u8> {
    let program = class::program_of(&args.program)?;
    let program = program.as_ref();
    let name = |scenario: &library::Scenario| scenario.name.to_owned();
    let names: Vec<String> = match (args.all, program) {
        (true, Some(_)) => tercet_class::scenarios().map(name).collect(),
        (true, None) => library::SCENARIOS.iter().map(name).collect(),
        (false, _) => args.scripts.clone(),
    };
    let loaded = names.iter().map(|name| load(name)).collect::<anyhow::Result<Vec<_>>>()?;
    if args.real.is_some() {
        return run_real(args, &loaded, json);
    }
    for NamedScript { name, script } in loaded.iter().filter(|_| program.is_some()) {
        let refusal =
            |error: ScriptError| usage(format!("{name}:{}: {}", error.line, error.message));
        tercet_class::supports(script).map_err(refusal)?;
    }
    let seeds = args.seeds.as_deref().map(parse_seeds).transpose()?;
    let count = seeds.as_ref().map_or(0, |seeds| seeds.end() - seeds.start() + 1);
    if count.saturating_mul(loaded.len() as u64) > RUNS_MAX {
        return Err(usage(format!("--seeds: one command makes at most {RUNS_MAX} runs")));
    }
    let simulated = loaded.iter().filter(|loaded| {
        !matches!(&loaded.script.header.requires, Some(requires) if requires.world == World::Real)
    });
    let jobs: Vec<Job<'_>> = simulated
        .flat_map(|loaded| match &seeds {
            Some(seeds) => seeds.clone().map(|seed| Job { loaded, seed, program }).collect(),
            None => vec![Job { program, ..Job::of(loaded) }],
        })
        .collect();
    if jobs.is_empty() {
        return Err(usage("these scripts run on real processes only"));
    }
    let begun = Instant::now();
    let mut suite = JUnit::default();
    let checks_golden = seeds.is_none() && args.until.is_none() && program.is_none();
    let uses_golden =
        args.update || (checks_golden && loaded.iter().any(|it| it.script.golden.is_some()));
    let (reports, failed) =
        if uses_golden || args.watch || program.is_some() || jobs.len() < 8 || args.junit.is_some()
        {
            let mut failed = 0;
            for job in &jobs {
                let begun = Instant::now();
                let (mut report, trace) = simulate(job, args.until, words_of(args))?;
                if args.update {
                    update_golden(&job.loaded.name, &report)?;
                } else if checks_golden {
                    if let Some(warning) = report.golden_warning(&job.loaded.script) {
                        note(&format!("warning: {}: {warning}", job.loaded.name));
                    }
                    report.check_golden(&job.loaded.script);
                }
                failed += usize::from(!report.passed());
                add_to(&mut suite, job, &report, begun.elapsed());
                tell(job, &report, json)?;
                tell_trace(job, &report, &trace)?;
            }
            (jobs.len(), failed)
        } else {
            run_many(&jobs, args.until, json)?
        };
    if let Some(file) = &args.junit {
        suite.write(file)?;
    }
    if !json {
        let verdict = if failed == 0 { "all passed" } else { "failed" };
        let count = if failed == 0 { String::new() } else { format!("{failed} of ") };
        line(format!(
            "{count}{reports} runs in the simulator {verdict} ({:.2?})",
            begun.elapsed()
        ))?;
    }
    Ok(u8::from(failed > 0))
}

/// Runs scripts on real processes, one after the other.
fn run_real(args: &LabRunArgs, loaded: &[NamedScript], json: bool) -> anyhow::Result<u8> {
    let is_real = |loaded: &&NamedScript| !matches!(&loaded.script.header.requires, Some(requires) if requires.world == World::Sim);
    let needed: Vec<(String, u8)> = loaded
        .iter()
        .filter(is_real)
        .map(|loaded| (loaded.name.clone(), loaded.script.all_nodes()))
        .collect();
    let agents = match &args.real {
        Some(Real::Hosts(_)) if args.keep.is_some() => {
            return Err(usage(
                "--keep is for this machine: agents keep what they ran in their --dir",
            ));
        }
        Some(Real::Hosts(path)) => Some(hosts::agents(path, &needed)?),
        Some(Real::Here) | None => None,
    };
    if !(0.0..=1e6).contains(&args.scale) {
        return Err(usage("--scale: between 0 and 1000000"));
    }
    let options = RealOptions {
        scale: args.scale,
        patience: parse_duration(&args.patience)
            .map_err(|why| usage(format!("--patience: {why}")))?,
        ..RealOptions::default()
    };
    let program = std::env::current_exe().context("this program cannot be found again")?;
    let place = match &args.keep {
        Some(dir) => Place::Kept(dir.clone()),
        None => Place::Temporary(tempfile::Builder::new().prefix("tercet-lab-").tempdir()?),
    };
    let dir = place.path().display().to_string();
    // The prefix for the names of the runs on the agents' machines. No other caller has the same.
    let tag = format!("{}-{}", begun_ms(), std::process::id());
    let under_way = Arc::new(Mutex::new(None::<String>));
    let (at_signal, agents_at_signal) = (Arc::clone(&under_way), agents.clone());
    crate::dev::on_signal(move |code| {
        tercet_cluster::end_all();
        if let Some(agents) = agents_at_signal {
            let run = at_signal.lock().unwrap_or_else(PoisonError::into_inner).clone();
            match run {
                Some(run) => {
                    agents.stop(&run, false);
                    note(&format!(
                        "interrupted; the nodes are gone, their data is with the agents, as {run}"
                    ));
                }
                None => note("interrupted; no node was started yet"),
            }
            std::process::exit(code);
        }
        note(&format!("interrupted; the nodes are gone, their data is in {dir}"));
        std::process::exit(code);
    })?;
    let begun = Instant::now();
    let mut suite = JUnit::default();
    let (mut runs, mut failed) = (0, 0);
    for loaded in loaded {
        if let Some(Requires { world: World::Sim, reason }) = &loaded.script.header.requires {
            note(&format!("not run: {} (only in the simulator: {reason})", loaded.name));
            continue;
        }
        for _ in 0..args.repeat.max(1) {
            runs += 1;
            let mut branch = 0;
            let world = || {
                branch += 1;
                if let Some(agents) = &agents {
                    let run = format!("{tag}-run{runs}-{branch}");
                    *under_way.lock().unwrap_or_else(PoisonError::into_inner) = Some(run.clone());
                    let processes = agents.begin(
                        &run,
                        loaded.script.all_nodes(),
                        loaded.script.header.nodes,
                    )?;
                    return RealBackend::new(&loaded.script, processes, options.clone());
                }
                let dir = place.path().join(format!("run{runs}-{branch}"));
                let count = usize::from(loaded.script.header.nodes);
                let plan = Plan::on_free_ports(program.clone(), dir, count)
                    .map_err(|error| WorldError(error.to_string()))?;
                RealBackend::new(&loaded.script, LabNodes::new(plan, "lab")?, options.clone())
            };
            let mut trace = Trace::default();
            let begun = Instant::now();
            let mut tell_progress = |progress: Progress| {
                if let Some(words) = words_of(args) {
                    show(&progress, words);
                }
                trace.note(&progress);
            };
            let report = tercet_lab::run(&loaded.script, args.until, world, &mut tell_progress)
                .map_err(|error| anyhow::anyhow!("{}: {error}", loaded.name))?;
            failed += usize::from(!report.passed());
            if let Some(agents) = agents.as_ref().filter(|_| report.passed()) {
                for branch in 1..=branch {
                    agents.stop(&format!("{tag}-run{runs}-{branch}"), true);
                }
            }
            let job = Job::of(loaded);
            add_to(&mut suite, &job, &report, begun.elapsed());
            tell(&job, &report, json)?;
            tell_trace(&job, &report, &trace)?;
        }
    }
    if let Some(file) = &args.junit {
        suite.write(file)?;
    }
    if failed > 0 && agents.is_some() {
        note(&format!("the nodes' data and logs are kept with the agents, as {tag}-…"));
    } else if failed > 0
        && let Place::Temporary(dir) = place
    {
        note(&format!("the nodes' data and logs are kept in {}", dir.keep().display()));
    }
    if !json {
        let verdict = if failed == 0 { "all passed" } else { "failed" };
        let count = if failed == 0 { String::new() } else { format!("{failed} of ") };
        line(format!("{count}{runs} runs on real processes {verdict} ({:.1?})", begun.elapsed()))?;
    }
    Ok(u8::from(failed > 0))
}

fn begun_ms() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()
}

/// The directory for the data of runs on real processes.
enum Place {
    Kept(std::path::PathBuf),
    Temporary(tempfile::TempDir),
}

impl Place {
    fn path(&self) -> &Path {
        match self {
            Self::Kept(dir) => dir,
            Self::Temporary(dir) => dir.path(),
        }
    }
}

/// Parses a range of seeds such as `1..1000`. Both ends are included.
pub(crate) fn parse_seeds(text: &str) -> anyhow::Result<std::ops::RangeInclusive<u64>> {
    let parsed = text.split_once("..").and_then(|(first, last)| {
        Some((first.parse::<u64>().ok()?, last.trim_start_matches('=').parse::<u64>().ok()?))
    });
    match parsed {
        Some((first, last)) if first <= last && last - first < u64::MAX => Ok(first..=last),
        Some(_) | None => Err(usage(format!("--seeds {text}: it is A..B, such as 1..1000"))),
    }
}

/// Runs a script in the simulator. Returns the result, and a trace of the run.
fn simulate(
    job: &Job<'_>,
    until: Option<usize>,
    watch: Option<Wording>,
) -> anyhow::Result<(Report, Trace)> {
    let mut trace = Trace::default();
    let mut tell = |progress: Progress| {
        if let Some(words) = watch {
            show(&progress, words);
        } else if let Progress::Remark(text) = &progress {
            note(&format!("{}: {text}", job.loaded.name));
        }
        trace.note(&progress);
    };
    let report = simulate_with(job, until, &mut tell)?;
    Ok((report, trace))
}

fn simulate_with(
    job: &Job<'_>,
    until: Option<usize>,
    tell: &mut dyn FnMut(Progress),
) -> anyhow::Result<Report> {
    let script = &job.loaded.script;
    if let Some(program) = job.program {
        let is_scenario = library::find(&job.loaded.name).is_some();
        let expectations = if is_scenario { Expectations::Advisory } else { Expectations::Binding };
        return match program.run(script, job.seed, until, expectations, tell) {
            (_, Some(finding)) if finding.rule.is_of_protocol() => Err(usage(finding.to_string())),
            (report, _) => Ok(report),
        };
    }
    tercet_lab::run(script, until, || SimBackend::new(script, job.seed), tell)
        .map_err(|error| anyhow::anyhow!("{}: {error}", job.loaded.name))
}

/// Writes the trace of a run that failed, and prints the command that opens it.
fn tell_trace(job: &Job<'_>, report: &Report, trace: &Trace) -> anyhow::Result<()> {
    if !report.passed() {
        let path = trace.write(&job.loaded.name, job.seed, &report.failures)?;
        note(&format!("  trace: tercet lab show {}", path.display()));
    }
    Ok(())
}

/// Writes the events of a run into the file of its script, after `---`.
fn update_golden(name: &str, report: &Report) -> anyhow::Result<()> {
    if !Path::new(name).is_file() {
        return Err(usage(format!("--update {name}: only a file can be written")));
    }
    let text = read_script(Path::new(name))?;
    let steps = text.lines().take_while(|line| line.trim() != "---").collect::<Vec<_>>().join("\n");
    fs::write(name, format!("{}\n---\n{}", steps.trim_end(), report.golden()))
        .with_context(|| format!("{name} cannot be written"))
}

fn add_to(suite: &mut JUnit, job: &Job<'_>, report: &Report, took: Duration) {
    let failure = |it: &Failure| {
        let message = format!("line {}: {}", it.line, it.step);
        // Some build servers show only the text.
        let text = format!("{message}\n{}", it.found);
        (message, text)
    };
    let failures: Vec<_> = report.failures.iter().map(failure).collect();
    suite.add(&format!("{} (seed {})", job.loaded.name, job.seed), took, &failures);
}

/// Runs jobs on all cores, and prints the first few failures as they occur. Returns the number of
/// runs and the number of failures.
fn run_many(jobs: &[Job<'_>], until: Option<usize>, json: bool) -> anyhow::Result<(usize, usize)> {
    const SHOWN: usize = 5;
    let next = AtomicUsize::new(0);
    let failed = AtomicUsize::new(0);
    let bar = output::progress(jobs.len() as u64, "running");
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let work = || -> anyhow::Result<()> {
            while let Some(job) = jobs.get(next.fetch_add(1, Ordering::Relaxed)) {
                let report = simulate_with(job, until, &mut |_| {})?;
                bar.inc(1);
                if !report.passed() && failed.fetch_add(1, Ordering::Relaxed) < SHOWN {
                    // The same seed gives the same run. This time it is recorded.
                    let (report, trace) = simulate(job, until, None)?;
                    bar.suspend(|| {
                        tell(job, &report, json)?;
                        tell_trace(job, &report, &trace)
                    })?;
                } else if json {
                    tell(job, &report, json)?;
                }
            }
            Ok(())
        };
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        for worker in workers {
            worker.join().map_err(|_| anyhow::anyhow!("a run panicked: see above"))??;
        }
        anyhow::Ok(())
    })?;
    bar.finish_and_clear();
    Ok((jobs.len(), failed.into_inner()))
}

/// The wording of events.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wording {
    /// The sentences of the program's own logs.
    Own,
    /// The sentences of a lab class. Events without such a sentence are not printed.
    Classic,
}

fn words_of(args: &LabRunArgs) -> Option<Wording> {
    args.watch.then_some(if args.classic { Wording::Classic } else { Wording::Own })
}

fn show(progress: &Progress, words: Wording) {
    let text = match progress {
        Progress::Step { line, text } => format!("{line:>4}  {text}"),
        Progress::Event(event) => {
            let at = millis(event.at);
            match words {
                Wording::Own => format!("      {at:>9} {} {}", event.node, event.text),
                Wording::Classic => {
                    let Some(text) = event.classic_line() else { return };
                    format!("      {at:>9} {text}")
                }
            }
        }
        Progress::Say(text) => format!("      “{text}”"),
        Progress::Ask { question, options, answer, .. } => {
            format!("      ? {question} {} = {answer}", options.join(" / "))
        }
        Progress::Told(text) | Progress::Remark(text) | Progress::Read { text, .. } => {
            format!("      {text}")
        }
        Progress::Broken(violation) => format!("      broken: {violation}"),
        Progress::Answered { value, text, .. } => format!("      {value}: {text}"),
        Progress::Begin { branch: Some(branch), .. } => format!("branch {branch}"),
        Progress::Begin { branch: None, .. } | Progress::End => return,
    };
    // A run continues if its output has no reader.
    let _ = output::text(text);
}

fn millis(at: Duration) -> String {
    format!("{:.1} ms", at.as_secs_f64() * 1000.0)
}

/// Prints the result of a run.
fn tell(job: &Job<'_>, report: &Report, json: bool) -> anyhow::Result<()> {
    let name = &job.loaded.name;
    if json {
        let failures: Vec<_> = report
            .failures
            .iter()
            .map(|failure| {
                json!({"branch": failure.branch, "line": failure.line, "step": failure.step, "found": failure.found})
            })
            .collect();
        line(
            json!({"script": name, "seed": job.seed, "passed": report.passed(), "checked": report.checked, "failures": failures})
                .to_string(),
        )?;
        return Ok(());
    }
    if report.passed() {
        output::text(format!("ok    {name} ({} checks)", report.checked))?;
    }
    for failure in &report.failures {
        tell_failure(job, failure)?;
    }
    Ok(())
}

fn tell_failure(job: &Job<'_>, failure: &Failure) -> anyhow::Result<()> {
    let name = &job.loaded.name;
    let branch = failure.branch.as_ref().map_or(String::new(), |name| format!(", branch {name}"));
    output::text(format!("FAILED {name}:{} (seed {}{branch})", failure.line, job.seed))?;
    if job.program.is_some() {
        output::text(format!(
            "  at: {}\n{}",
            failure.step,
            textwrap::indent(&failure.found, "  ")
        ))?;
    } else {
        output::text(format!("  expected: {}", failure.step))?;
        output::text(format!("  found:    {}", failure.found))?;
    }
    for view in &failure.views {
        let state = if view.up { view.role.to_string() } else { "down".to_owned() };
        output::text(format!(
            "  {} {state} @{} commit={} log = {}",
            view.node,
            view.term,
            view.commit,
            view.log_text()
        ))?;
    }
    output::text("  last events:")?;
    for event in &failure.events {
        output::text(format!("    {:>9} {} {}", millis(event.at), event.node, event.text))?;
    }
    let program =
        job.program.map_or_else(String::new, |program| format!(" {}", program.arguments()));
    let (name, seed) = (tercet_class::shell_word(name), job.seed);
    output::text(format!(
        "  again: tercet lab run {name} --seeds {seed}..{seed} --watch{program}"
    ))?;
    Ok(())
}
