//! `tercet lab play`: tells a scenario to people, step by step, with its narration and questions.
//!
//! Each step is a sentence, followed by the events that it causes and by the logs of all nodes. The
//! checks of the script run, but are shown only if they fail.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, BufRead as _, IsTerminal as _, Write as _};
use std::rc::Rc;
use std::time::Duration;

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use tercet_lab::ast::{NodeRef, Script, Step, StepKind};
use tercet_lab::backend::NodeView;
use tercet_lab::{Lab, Path, Progress, Runner, SimBackend, in_words, is_worth_telling, paths};

use super::{NamedScript, load};
use crate::output;
use crate::shell::log_line;

/// The people who watch a scenario.
pub(crate) trait Audience {
    /// Shows a line.
    fn say(&mut self, text: &str);
    /// Asks a question, and returns the answer. Returns `None` if there is nobody to answer.
    fn ask(&mut self, prompt: &str) -> Option<String>;
    /// Returns whether a person answers, who may correct a typing error.
    fn is_person(&self) -> bool;
    /// Waits until the audience wants to see the next step. Returns `false` if it has seen enough.
    fn wait(&mut self) -> bool;
}

/// The pause between two steps with `--pace 1`.
const PAUSE: Duration = Duration::from_secs(2);

/// The person at the terminal, or whatever reads the output.
pub(super) struct Viewer {
    /// The factor for the pause between two steps, if a key is not to be waited for.
    pub(super) pace: Option<f64>,
}

impl Audience for Viewer {
    fn say(&mut self, text: &str) {
        // A run continues if its output has no reader.
        let _ = output::text(text);
    }

    fn ask(&mut self, prompt: &str) -> Option<String> {
        let mut out = io::stdout();
        let _ = write!(out, "{}", tercet_text::visible_lines(prompt)).and_then(|()| out.flush());
        let mut given = String::new();
        let read = io::stdin().lock().read_line(&mut given).ok();
        read.filter(|read| *read > 0).map(|_| given)
    }

    fn is_person(&self) -> bool {
        io::stdin().is_terminal() && io::stdout().is_terminal()
    }

    fn wait(&mut self) -> bool {
        if !self.is_person() {
            return true;
        }
        let Some(pace) = self.pace else { return wait_for_key() };
        std::thread::sleep(PAUSE.mul_f64(pace));
        true
    }
}

/// Waits for a key at the terminal. Returns `false` if it is one that ends.
pub(crate) fn wait_for_key() -> bool {
    const HINT: &str = "  -- space or Enter: next step, q: end --";
    const CTRL_C: u8 = 3;
    const CTRL_D: u8 = 4;
    let mut out = io::stdout();
    let _ = write!(out, "\n{HINT}").and_then(|()| out.flush());
    let key = read_key().unwrap_or(b'q');
    // The hint is only there while the program waits.
    let _ = write!(out, "\r\x1b[K\x1b[A").and_then(|()| out.flush());
    !matches!(key, b'q' | b'Q' | CTRL_C | CTRL_D)
}

/// Reads one key without waiting for Enter.
fn read_key() -> io::Result<u8> {
    let input = io::stdin();
    let usual = tcgetattr(&input)?;
    let mut by_key = usual.clone();
    // Ctrl-C arrives as a key, too. A signal would end the program before the terminal is as usual.
    by_key.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG);
    tcsetattr(&input, OptionalActions::Now, &by_key)?;
    // Some keys send several bytes.
    let mut bytes = [0; 16];
    let read = rustix::io::read(&input, &mut bytes);
    tcsetattr(&input, OptionalActions::Now, &usual)?;
    if read? == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(bytes[0]) }
}

/// The narrator of a scenario.
struct Player<'a> {
    audience: &'a mut dyn Audience,
    right: u32,
    asked: u32,
    /// The failed checks: their lines, and the states that they found.
    failures: Vec<(usize, String)>,
}

/// A path through the script as it runs.
struct Stage<'a> {
    runner: Runner<'a, SimBackend>,
    /// The reports of the runner that were not shown yet.
    reports: Rc<RefCell<Vec<Progress>>>,
    /// The nodes that `let` has named.
    variables: BTreeMap<String, String>,
}

/// Plays a scenario or a script in a simulator of its own. Returns whether its expectations held.
pub(crate) fn play(name: &str, audience: &mut dyn Audience) -> anyhow::Result<bool> {
    let NamedScript { script, .. } = load(name)?;
    audience.say(&script.header.title);
    audience.say(&script.header.cites.join("; "));
    let mut player = Player { audience, right: 0, asked: 0, failures: Vec::new() };
    // Each branch runs the steps before the fork again, but they are shown only once.
    let is_fork = |step: &Step| matches!(step.kind, StepKind::Fork(_));
    let trunk = script.steps.iter().position(is_fork).unwrap_or(0);
    for (number, path) in paths(&script).iter().enumerate() {
        let known = if number == 0 { 0 } else { trunk };
        if !player.path(&script, path, trunk, known)? {
            return Ok(true);
        }
    }
    let (right, asked) = (player.right, player.asked);
    if asked > 0 {
        player.audience.say(&format!("\n{right} of {asked} questions answered correctly"));
    }
    for (line, found) in &player.failures {
        player.audience.say(&format!("\nThis went another way than line {line} says: {found}"));
    }
    Ok(player.failures.is_empty())
}

impl Player<'_> {
    /// Tells one path through the script, without its first `known` steps. Returns `false` if the
    /// audience has seen enough.
    fn path(
        &mut self,
        script: &Script,
        path: &Path<'_>,
        trunk: usize,
        known: usize,
    ) -> anyhow::Result<bool> {
        let reports = Rc::new(RefCell::new(Vec::new()));
        let heard = Rc::clone(&reports);
        let world = SimBackend::new(script, script.header.seed)?;
        let runner = Runner::new(script, world, move |report| heard.borrow_mut().push(report));
        let mut stage = Stage { runner, reports, variables: BTreeMap::new() };
        for step in &path.steps[..known] {
            let _ = stage.run(step);
        }
        stage.reports.borrow_mut().clear();
        if known == 0 {
            self.logs(&stage.look()?);
        }
        for (at, step) in path.steps.iter().enumerate().skip(known) {
            if at == trunk
                && let Some(branch) = &path.branch
            {
                self.audience.say(&format!("\n--- One way to go on: {branch} ---"));
                self.logs(&stage.look()?);
            }
            if let StepKind::Say(text) = &step.kind {
                self.audience.say(&format!("\n  “{text}”"));
            } else if let StepKind::Ask { question, options, answer, because } = &step.kind {
                self.ask(question, options, answer);
                if let Some(reason) = because {
                    self.audience.say(&format!("  {reason}"));
                }
            } else if !self.step(&mut stage, step)? {
                return Ok(false);
            }
            if self.failures.last().is_some_and(|(line, _)| *line == step.line) {
                // The steps after a failed one make no sense.
                break;
            }
        }
        Ok(true)
    }

    /// Runs a step that is no text of the narrator, and shows what it does.
    fn step(&mut self, stage: &mut Stage<'_>, step: &Step) -> anyhow::Result<bool> {
        let sentence = in_words(&step.kind, &|node| stage.name(node));
        if let Some(sentence) = &sentence {
            if !self.audience.wait() {
                return Ok(false);
            }
            self.audience.say(&format!("\n{sentence}"));
        }
        if let Err(found) = stage.run(step) {
            self.failures.push((step.line, found));
        }
        let reports = std::mem::take(&mut *stage.reports.borrow_mut());
        for report in reports {
            match report {
                Progress::Event(event) if is_worth_telling(&event.kind) => {
                    self.audience.say(&format!("    {} {}", event.node, event.text));
                }
                Progress::Answered { value, text, .. } => {
                    self.audience.say(&format!("    the client of {value} hears: {text}"));
                }
                Progress::Told(text) | Progress::Remark(text) | Progress::Read { text, .. } => {
                    self.audience.say(&format!("    {text}"));
                }
                Progress::Event(_)
                | Progress::Broken(_)
                | Progress::End
                | Progress::Begin { .. }
                | Progress::Step { .. }
                | Progress::Say(_)
                | Progress::Ask { .. } => {}
            }
        }
        if sentence.is_some() {
            self.logs(&stage.look()?);
        }
        Ok(true)
    }

    fn logs(&mut self, views: &[NodeView]) {
        for view in views {
            self.audience.say(&format!("  {}", log_line(view)));
        }
    }

    /// Asks a question, and asks again if a person types something else than one of the choices.
    fn ask(&mut self, question: &str, options: &[String], answer: &str) {
        self.asked += 1;
        let mut prompt = format!("\n  ? {question}   [{}]: ", options.join(" / "));
        let given = loop {
            let given = self.audience.ask(&prompt).unwrap_or_default().trim().to_lowercase();
            let chosen = options.iter().find(|option| option.to_lowercase() == given);
            if chosen.is_some() || given.is_empty() || !self.audience.is_person() {
                break given;
            }
            prompt = format!("  Please type one of {}, or only Enter: ", options.join(", "));
        };
        if given == answer.to_lowercase() {
            self.right += 1;
            self.audience.say("  Right.");
        } else if given.is_empty() {
            self.audience.say(&format!("  The answer is {answer}."));
        } else {
            self.audience.say(&format!("  Not quite. The answer is {answer}."));
        }
    }
}

impl Stage<'_> {
    fn run(&mut self, step: &Step) -> Result<(), String> {
        self.runner.run_line(step)?;
        if let StepKind::Let { name, node } = &step.kind {
            let node = match node {
                NodeRef::Leader => self.leader(),
                NodeRef::Node(_) | NodeRef::Variable(_) => self.name(node),
            };
            self.variables.insert(name.clone(), node);
        }
        Ok(())
    }

    fn look(&mut self) -> anyhow::Result<Vec<NodeView>> {
        Ok(self.runner.look()?)
    }

    fn leader(&self) -> String {
        let leaders = self.runner.views().iter().filter(|view| view.is_leader());
        let leader = leaders.max_by_key(|view| view.term);
        leader.map_or_else(|| "the leader".to_owned(), |view| view.node.to_string())
    }

    /// Returns the name of a node for people.
    fn name(&self, node: &NodeRef) -> String {
        match node {
            NodeRef::Node(node) => node.to_string(),
            NodeRef::Leader => format!("the leader ({})", self.leader()),
            NodeRef::Variable(name) => self.variables.get(name).unwrap_or(name).clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives the same answer to every question, and keeps what it hears.
    struct Listener {
        answer: Option<&'static str>,
        heard: Vec<String>,
    }

    impl Audience for Listener {
        fn say(&mut self, text: &str) {
            self.heard.push(text.trim().to_owned());
        }

        fn ask(&mut self, _: &str) -> Option<String> {
            self.answer.map(str::to_owned)
        }

        fn is_person(&self) -> bool {
            false
        }

        fn wait(&mut self) -> bool {
            true
        }
    }

    #[test]
    fn any_answer_is_followed_by_the_reason() {
        for (answer, verdict) in [
            (Some("2"), "Right."),
            (Some("3"), "Not quite. The answer is 2."),
            (None, "The answer is 2."),
        ] {
            let mut listener = Listener { answer, heard: Vec::new() };
            assert!(play("election", &mut listener).unwrap());
            let at = listener.heard.iter().position(|line| line == verdict).expect(verdict);
            assert!(listener.heard[at + 1].starts_with("A candidate always begins a new term"));
        }
    }
}
