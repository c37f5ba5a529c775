//! Grades a program, one stage at a time.
//!
//! A stage runs its scripts until the program is unsafe or cannot go on, so a milder breach hides
//! nothing. Processes are used again for speed, so a failure counts only when new processes repeat it
//! exactly. Then its script is shrunk.

use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::rc::Rc;

use tercet_lab::parse;

use crate::allowed::Allowed;
use crate::cluster::Cluster;
use crate::finding::{Finding, breach};
use crate::processes::{Idle, Processes};
use crate::program::{Expectations, Program};
use crate::protocol::Exchange;
use crate::random::{self, Faults};
use crate::record::Record;
use crate::rule::Rule;
use crate::score::Score;
use crate::shrink::{lines_of, shrink};
use crate::stages::Stage;
use crate::tasks::Task;
use crate::verdict::{Example, Failure, Verdict};

/// The seeds of the random scripts, unless a teacher has others.
pub const SEEDS: RangeInclusive<u64> = 1..=100;
/// The earlier stages run one random script for this many seeds.
const SEEDS_PER_EARLY_SCRIPT: usize = 10;
/// One in this many random scripts runs twice.
const RUN_TWICE: usize = 10;
/// The most exchanges for shrinking one script. A count, because a time would vary the result.
const SHRINK_EXCHANGES_MAX: usize = 60_000;
/// Steps that do what the implicit end does, so that they can be shrunk and watched.
const END: [&str; 6] =
    ["heal", "release", "thaw all.timers", "run 1s", "submit end nowait", "run 3s"];

/// A grade in progress.
#[derive(Debug)]
pub struct Grader<'a> {
    program: &'a Program,
    seeds: RangeInclusive<u64>,
    idle: Idle,
    /// The findings that have a script, each with its stage.
    shown: Vec<(Finding, Stage)>,
}

/// Where a run gets its processes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Each node gets a new process at each start.
    Fresh,
    /// Processes are used again, but a crash kills one.
    Killing,
    /// Processes are used again, even after a crash.
    Reusing,
}

/// One run of a script.
struct Run {
    exchanges: Vec<Rc<Exchange>>,
    /// The breaches after which it went on, each with the number of exchanges up to it.
    notes: Vec<(Finding, usize)>,
    /// The broken rule that ended it, and the line at which it broke.
    failure: Option<(Finding, usize)>,
}

impl Run {
    fn rule(&self) -> Option<Rule> {
        self.failure.as_ref().map(|(finding, _)| finding.rule)
    }

    /// Returns the run as it would be if a note had ended it. Its line is not known.
    fn until_note(&self, place: usize) -> Self {
        let (finding, count) = &self.notes[place];
        Self {
            exchanges: self.exchanges[..*count].to_vec(),
            notes: self.notes[..place].to_vec(),
            failure: Some((finding.clone(), 0)),
        }
    }

    /// Returns what must be allowed for another run to end in the same way.
    fn allowed(&self) -> Allowed {
        let notes = self.notes.iter().map(|(note, _)| note);
        self.failure.as_ref().map_or_else(Allowed::all, |(last, _)| Allowed::before(last, notes))
    }
}

impl<'a> Grader<'a> {
    /// Begins to grade a program. Each seed is one script of the last stage.
    pub fn new(program: &'a Program, seeds: RangeInclusive<u64>) -> Self {
        Self { program, seeds, idle: Idle::default(), shown: Vec::new() }
    }

    /// Grades a stage. Before each script, `tell` gets the number of those that are done, and of all.
    pub fn grade(&mut self, stage: &Stage, tell: &mut dyn FnMut(usize, usize)) -> Verdict {
        let step = if stage.random == Some(Faults::All) { 1 } else { SEEDS_PER_EARLY_SCRIPT };
        let seeds = self.seeds.clone().step_by(step);
        let all = stage.scripts().count() + stage.random.map_or(0, |_| seeds.clone().count());
        let random = stage.random.into_iter().flat_map(|faults| {
            let scripts = seeds.clone().map(move |seed| random::script(faults, seed));
            scripts
                .enumerate()
                .map(|(count, script)| (script, Mode::Reusing, count % RUN_TWICE == 0))
        });
        let by_hand = stage.scripts().map(|script| (script.to_owned(), Mode::Killing, true));
        let mut verdict = Verdict::default();
        for (script, mode, twice) in by_hand.chain(random) {
            tell(verdict.scripts, all);
            verdict.scripts += 1;
            self.grade_script(stage, &lines_of(&script), mode, twice, &mut verdict);
            if verdict.is_final() {
                break;
            }
        }
        verdict
    }

    /// Scores the stages. `None` is one that was not run. If the score depends on the tasks, this
    /// runs them.
    pub fn score(&self, stages: &[Stage], verdicts: &[Option<&Verdict>]) -> Score {
        let score = Score::of(verdicts.iter().copied());
        if score.works() {
            return score;
        }
        // Each try of a program that hangs takes as long as the timeout.
        let mut graded = verdicts.iter().flatten();
        let mut is_over =
            graded.clone().any(|it| it.ends_grading()) && !graded.any(|it| it.has_led);
        let processes = Processes::reused(self.program, &self.idle, true);
        score.with_tasks(Task::up_to(stages).map(|task| {
            let done = if is_over { Ok(false) } else { task.run(&processes) };
            is_over |= done.is_err_and(|rule| rule.is_some_and(waits_for_timeout));
            (task.name, done == Ok(true))
        }))
    }

    /// Runs a script once or twice, as far as it can go, and adds what is new to the verdict.
    fn grade_script(
        &mut self,
        stage: &Stage,
        lines: &[String],
        mode: Mode,
        twice: bool,
        verdict: &mut Verdict,
    ) {
        let (whole, all) = (ended(lines, stage.has_values()), Allowed::all());
        let first = self.run(&whole, mode, &all).expect("the scripts of stages parse");
        for place in 0..first.notes.len() {
            self.add_failure(stage, lines, first.until_note(place), verdict);
        }
        verdict.has_led |= first.exchanges.iter().any(|exchange| exchange.after().leads());
        if let Some((finding, _)) = &first.failure {
            verdict.has_stopped |= !self.program.allowed.covers(finding.rule, finding.weight);
            self.add_failure(stage, lines, first, verdict);
        } else if twice && !verdict.is_final() {
            let second = self.run(&whole, Mode::Reusing, &all).expect("it has run before");
            if difference(&first, &second).is_some() {
                verdict.failures.push(self.failure(stage, lines, &[first, second]));
            }
        }
    }

    /// Adds the rule that has ended a run to the verdict.
    fn add_failure(&mut self, stage: &Stage, lines: &[String], run: Run, verdict: &mut Verdict) {
        let (finding, _) = run.failure.clone().expect("the run has failed");
        let (rule, weight) = (finding.rule, finding.weight);
        if self.program.allowed.covers(rule, weight) {
            verdict.allowed.insert((weight, rule));
        } else if !verdict.is_final() && !verdict.knows(&finding) {
            let earlier = self.shown.iter().find(|(shown, _)| shown.includes(rule, weight));
            verdict.failures.push(match earlier {
                Some((_, earlier)) => Failure { finding, example: Example::AsIn(*earlier) },
                None => self.failure(stage, lines, &[run]),
            });
        }
    }

    /// Returns the failure of runs that have failed or differ, with its script.
    fn failure(&mut self, stage: &Stage, lines: &[String], seen: &[Run]) -> Failure {
        let (finding, lines, allowed) = self.investigate(stage, lines.to_vec(), seen);
        self.shown.push((finding.clone(), *stage));
        let title = format!("title \"Stage {}: the rule {}\"", stage.title, finding.rule.name());
        let end = if stage.has_values() { "" } else { "end as-is\n" };
        let script = format!("{title}\n{}\n{end}", lines.join("\n"));
        Failure { finding, example: Example::Script(script, allowed) }
    }

    /// Finds out why runs failed or differed. Returns the finding, the lines that show it, and what
    /// must be allowed for that.
    fn investigate(
        &self,
        stage: &Stage,
        mut lines: Vec<String>,
        seen: &[Run],
    ) -> (Finding, Vec<String>, Allowed) {
        if let Some(slow) = seen.iter().find(|run| run.rule().is_some_and(waits_for_timeout))
            && let Some((finding, line)) = slow.failure.clone()
        {
            lines.truncate(line);
            return (finding, lines, slow.allowed());
        }
        let (whole, allowed) = (ended(&lines, stage.has_values()), seen[0].allowed());
        let fresh = self.run(&whole, Mode::Fresh, &allowed).expect("it has run before");
        if fresh.rule() != Some(Rule::OneAnswer)
            && let Some(finding) = seen.iter().find_map(|run| difference(&fresh, run))
        {
            return (self.explain_difference(&whole, &allowed, &fresh, finding), lines, allowed);
        }
        let (finding, line) = fresh.failure.expect("it is the same as a run that failed");
        if finding.rule == Rule::OneAnswer {
            return (finding, lines, allowed);
        }
        let short = self.shrink(&lines, &allowed, &finding, line);
        let again = self.run(&ended(&short, stage.has_values()), Mode::Fresh, &allowed);
        match again.and_then(|run| Some((run.allowed(), run.failure?))) {
            Some((needed, (confirmed, _))) if is_alike(&confirmed, &finding) => {
                (confirmed, short, needed)
            }
            Some(_) | None => (finding, lines, allowed),
        }
    }

    /// Decides whether answers differ by chance, or only in processes that have run before.
    fn explain_difference(
        &self,
        lines: &[String],
        allowed: &Allowed,
        fresh: &Run,
        reused: Finding,
    ) -> Finding {
        let again = |_| difference(fresh, &self.run(lines, Mode::Fresh, allowed)?);
        (0..3).find_map(again).unwrap_or_else(|| {
            let fact =
                "answered in one way as a new process, and in another after a second `start`";
            let Finding { rule, what, .. } =
                Finding::new(reused.node, breach(Rule::StartResets, fact));
            Finding { rule, what, ..reused }
        })
    }

    /// Returns a short script with such a finding as these lines have at this line.
    fn shrink(
        &self,
        lines: &[String],
        allowed: &Allowed,
        wanted: &Finding,
        line: usize,
    ) -> Vec<String> {
        let mut exchanges = 0;
        let mut fails = |lines: &[String], needs_end: bool| {
            let is_in_budget = exchanges < SHRINK_EXCHANGES_MAX;
            let run = is_in_budget
                .then(|| self.run(&ended(lines, needs_end), Mode::Reusing, allowed))??;
            let is_slow = run.rule().is_some_and(waits_for_timeout);
            exchanges += if is_slow { SHRINK_EXCHANGES_MAX } else { run.exchanges.len() };
            let (_, line) = run.failure.filter(|(finding, _)| is_alike(finding, wanted))?;
            // A failure at the start is one of line 1, and may need the `given` lines.
            Some(line.max(1 + lines.iter().filter(|line| line.starts_with("given")).count()))
        };
        let mut lines = lines.to_vec();
        if line > lines.len() {
            lines.extend(END.map(str::to_owned));
        }
        let needed = fails(&lines, false);
        lines.truncate(needed.unwrap_or(line - 1));
        shrink(lines, &mut |lines| fails(lines, needed.is_none()))
    }

    /// Runs lines as a script. Returns `None` if they do not parse.
    fn run(&self, lines: &[String], mode: Mode, allowed: &Allowed) -> Option<Run> {
        let script = parse(&lines.join("\n")).ok()?;
        let processes = match mode {
            Mode::Fresh => Processes::fresh(self.program),
            Mode::Killing | Mode::Reusing => {
                Processes::reused(self.program, &self.idle, mode == Mode::Killing)
            }
        };
        let record = RefCell::new(Record::of_all_exchanges(allowed));
        let seed = script.header.seed;
        let world =
            || Ok(Cluster::new(&script, seed, &processes, &record, Expectations::Binding, None));
        let report = tercet_lab::run(&script, None, world, &mut |_| {})
            .expect("a cluster is always created");
        let record = record.take();
        let line = report.failures.first().map_or(lines.len() + 1, |failure| failure.line);
        let finding = record.finding.clone().or_else(|| record.explain(&report));
        let exchanges = record.exchanges.unwrap_or_default();
        Some(Run {
            exchanges,
            notes: record.notes,
            failure: finding.map(|finding| (finding, line)),
        })
    }
}

fn is_alike(one: &Finding, other: &Finding) -> bool {
    (one.rule, one.weight) == (other.rule, other.weight)
}

/// Returns the lines of a script with or without the implicit end.
fn ended(lines: &[String], has_end: bool) -> Vec<String> {
    lines.iter().cloned().chain((!has_end).then(|| "end as-is".to_owned())).collect()
}

/// Returns whether each run that breaks a rule may take as long as the timeout.
const fn waits_for_timeout(rule: Rule) -> bool {
    matches!(rule, Rule::Starts | Rule::EndlessLoop | Rule::MissingFlush | Rule::OneAnswer)
}

/// Returns the first answer in which two runs of a script differ. Up to it, the inputs are the same.
fn difference(one: &Run, other: &Run) -> Option<Finding> {
    let fact = "gave different answers in two runs with the same inputs";
    let mut pairs = one.exchanges.iter().zip(&other.exchanges);
    if let Some((one, other)) = pairs.find(|(one, other)| one.answer != other.answer) {
        let finding = Finding::about(one, breach(Rule::Nondeterministic, fact));
        return Some(Finding { answered_again: Some(other.line.trim_end().to_owned()), ..finding });
    }
    // One run may have ended where the other has an answer.
    let (short, long) =
        if one.exchanges.len() <= other.exchanges.len() { (one, other) } else { (other, one) };
    let answered = long.exchanges.get(short.exchanges.len())?;
    let (ended, _) = short.failure.as_ref()?;
    let finding = Finding::about(answered, breach(Rule::Nondeterministic, fact));
    Some(Finding {
        answered_again: Some(ended.what.clone()),
        stderr: ended.stderr.clone(),
        ..finding
    })
}
