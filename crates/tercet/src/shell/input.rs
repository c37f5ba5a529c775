//! The sources of the shell's lines: a terminal with history and completion, a pipe, or the command
//! line.

use std::collections::VecDeque;
use std::io::{BufReader, Stdin, stdin, stdout};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use anyhow::bail;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::history::DefaultHistory;
use rustyline::{
    Cmd, Context, Editor, ExternalPrinter as _, Helper, Highlighter, Hinter, KeyEvent, Validator,
};
use tercet_lab::ast::MOST_NODES;
use tercet_lab::diagram::Format;
use tercet_lab::{library, mutant_names};
use tercet_text::Lines;

use super::words::{Kind, WORDS, commands_of};
use crate::output::{self, Failure};

/// The nodes, messages and branches that completion can offer at the moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Completions {
    pub(crate) kind: Kind,
    pub(crate) up: Vec<String>,
    pub(crate) down: Vec<String>,
    pub(crate) paused: Vec<String>,
    /// The numbers of the held messages, such as `#12`.
    pub(crate) held: Vec<String>,
    /// The branches that `switch` accepts.
    pub(crate) branches: Vec<String>,
}

/// What a person or a program entered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Entered {
    Line(String),
    /// Ctrl-C, which drops the line that was half typed.
    Cancelled,
    /// The end of the input, such as Ctrl-D.
    End,
}

/// A source of lines.
pub(crate) trait Input {
    /// Returns the next line. While it waits for a person, it calls `meanwhile` again and again, and
    /// prints the returned sentences above the prompt.
    fn line(
        &mut self,
        prompt: &str,
        offered: &Completions,
        meanwhile: &mut dyn FnMut() -> Vec<String>,
    ) -> anyhow::Result<Entered>;

    /// Asks a question of a command. Returns an empty answer at the end of the input.
    fn ask(&mut self, prompt: &str) -> anyhow::Result<String> {
        self.ask_while(prompt, &mut Vec::new)
    }

    /// Asks a question, and calls `meanwhile` as [`Self::line`] does.
    fn ask_while(
        &mut self,
        prompt: &str,
        meanwhile: &mut dyn FnMut() -> Vec<String>,
    ) -> anyhow::Result<String> {
        match self.line(prompt, &Completions::default(), meanwhile)? {
            Entered::Line(answer) => Ok(answer.trim().to_owned()),
            Entered::Cancelled => bail!("cancelled"),
            Entered::End => Ok(String::new()),
        }
    }

    /// Returns whether a person types the lines.
    fn is_person(&self) -> bool {
        false
    }

    /// Drops the lines that were pasted or typed ahead.
    fn drop_typed_ahead(&mut self) -> anyhow::Result<()> {
        Ok(())
    }
}

/// The pause between two calls of `meanwhile`.
const PAUSE: Duration = Duration::from_millis(20);

/// The longest line from a pipe, in bytes. It has room for the largest value.
const LINE_BYTES_MAX: usize = 16 << 20;

/// Standard input that is not a terminal.
#[derive(Debug)]
pub(crate) struct PipedInput(Lines<BufReader<Stdin>>);

impl PipedInput {
    pub(crate) fn new() -> Self {
        Self(Lines::new(BufReader::new(stdin()), LINE_BYTES_MAX))
    }
}

impl Input for PipedInput {
    fn line(
        &mut self,
        _: &str,
        _: &Completions,
        meanwhile: &mut dyn FnMut() -> Vec<String>,
    ) -> anyhow::Result<Entered> {
        let read = wait(|| self.0.next_text(), meanwhile, output::line)?;
        let line = read.map_err(|why| Failure::new(2, format!("standard input: {why}")))?;
        Ok(line.map_or(Entered::End, Entered::Line))
    }
}

/// Runs `read` on another thread. Calls `meanwhile` again and again until it ends, and prints what
/// that returns.
fn wait<T: Send>(
    read: impl FnOnce() -> T + Send,
    meanwhile: &mut dyn FnMut() -> Vec<String>,
    mut print: impl FnMut(String) -> std::io::Result<()>,
) -> anyhow::Result<T> {
    std::thread::scope(|scope| {
        let (done, entered) = channel();
        scope.spawn(move || done.send(read()));
        loop {
            match entered.recv_timeout(PAUSE) {
                Ok(entered) => return Ok(entered),
                Err(RecvTimeoutError::Timeout) => {
                    let text = meanwhile().join("\n");
                    if !text.is_empty() {
                        print(text)?;
                    }
                }
                Err(RecvTimeoutError::Disconnected) => panic!("the thread returns a result"),
            }
        }
    })
}

/// The input of `tercet do`, whose lines are arguments. Nobody answers the questions of a command.
#[derive(Debug)]
pub(crate) struct NoInput;

impl Input for NoInput {
    fn line(
        &mut self,
        _: &str,
        _: &Completions,
        _: &mut dyn FnMut() -> Vec<String>,
    ) -> anyhow::Result<Entered> {
        Ok(Entered::End)
    }
}

/// A terminal with line editing, history and completion.
pub(crate) struct Terminal {
    editor: Editor<Completion, DefaultHistory>,
    history: PathBuf,
    /// The lines of a paste that were not returned yet.
    pasted: VecDeque<String>,
    /// Prints a text above the line that is being edited.
    above: Option<Sender<String>>,
}

/// The settings of the terminal before a line was edited.
static SETTINGS: OnceLock<Termios> = OnceLock::new();

/// Lets the terminal work as before, if a signal ends the program while a line is being edited.
pub(crate) fn restore_terminal() {
    if let Some(settings) = SETTINGS.get() {
        // There is nobody to report an error to.
        let _ = tcsetattr(stdin(), OptionalActions::Now, settings);
    }
}

impl Terminal {
    pub(crate) fn new(history: &Path) -> anyhow::Result<Self> {
        if let Ok(settings) = tcgetattr(stdin()) {
            SETTINGS.get_or_init(|| settings);
        }
        let mut editor = Editor::new()?;
        // A Ctrl-D that was typed while a command ran arrives as this key.
        editor.bind_sequence(KeyEvent::ctrl('@'), Cmd::EndOfFile);
        // There is no history file at the first start.
        let _ = editor.load_history(history);
        // The printer blocks while no line is being edited, so it has a thread of its own.
        let above = editor.create_external_printer().ok().map(|mut printer| {
            let (above, texts) = channel::<String>();
            std::thread::spawn(move || texts.into_iter().try_for_each(|text| printer.print(text)));
            above
        });
        Ok(Self { editor, history: history.to_owned(), pasted: VecDeque::new(), above })
    }

    /// Edits a line, and prints above it what `meanwhile` returns.
    fn edit(
        &mut self,
        prompt: &str,
        meanwhile: &mut dyn FnMut() -> Vec<String>,
    ) -> anyhow::Result<rustyline::Result<String>> {
        let Self { editor, above, .. } = self;
        wait(
            || editor.readline(prompt),
            meanwhile,
            |text| {
                match above {
                    // The thread of the printer ends only with the terminal.
                    Some(above) => drop(
                        above.send(output::wrapped(&tercet_text::visible_lines(&text), &stdout())),
                    ),
                    None => output::note(&text),
                }
                Ok(())
            },
        )
    }

    /// Adds a line to the history.
    fn remember(&mut self, line: String) -> String {
        // The shell works without a history file.
        let _ = self.editor.add_history_entry(&line);
        let _ = self.editor.save_history(&self.history);
        line
    }
}

impl Input for Terminal {
    fn line(
        &mut self,
        prompt: &str,
        offered: &Completions,
        meanwhile: &mut dyn FnMut() -> Vec<String>,
    ) -> anyhow::Result<Entered> {
        if self.pasted.is_empty() {
            self.editor.set_helper(Some(Completion(offered.clone())));
            match self.edit(prompt, meanwhile)? {
                Ok(text) if text.contains('\n') => self.pasted = commands_of(&text).into(),
                Ok(line) => return Ok(Entered::Line(self.remember(line))),
                Err(ReadlineError::Eof) => return Ok(Entered::End),
                Err(ReadlineError::Interrupted) => return Ok(Entered::Cancelled),
                Err(error) => return Err(error.into()),
            }
        }
        // Each pasted line is shown again, above its own output.
        let line = self.pasted.pop_front().unwrap_or_default();
        output::line(format!("{prompt}{line}"))?;
        Ok(Entered::Line(self.remember(line)))
    }

    fn is_person(&self) -> bool {
        true
    }

    fn drop_typed_ahead(&mut self) -> anyhow::Result<()> {
        // The editor has a buffer that only a new editor empties.
        *self = Self::new(&self.history)?;
        Ok(())
    }
}

/// The completion of words and of their arguments.
#[derive(Helper, Hinter, Highlighter, Validator)]
struct Completion(Completions);

impl Completions {
    /// Returns the candidates for the word after these words.
    fn behind(&self, words: &[&str]) -> Vec<String> {
        let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        let all = || {
            let mut all: Vec<String> =
                self.up.iter().chain(&self.down).chain(&self.paused).cloned().collect();
            all.sort_unstable();
            all
        };
        let Some((first, rest)) = words.split_first() else {
            return self.words();
        };
        let of_shell = WORDS.iter().any(|word| word.name == *first && word.is_for(self.kind));
        if !of_shell {
            return Vec::new();
        }
        match (*first, rest) {
            ("help", []) => self.words(),
            ("set", [_]) => texts(&["heartbeat=", "disk=slow", "disk=full", "disk=ok", "clock=+"]),
            ("set", [_, heartbeat]) if heartbeat.starts_with("heartbeat=") => {
                texts(&["until=stepdown"])
            }
            ("wipe", [_]) if self.kind != Kind::Plain => texts(&["log", "meta", "all"]),
            ("elect", [_]) => texts(&["win"]),
            ("add", []) => {
                let mut names = (1..=MOST_NODES).map(|slot| format!("n{slot}"));
                names.find(|name| !all().contains(name)).into_iter().collect()
            }
            ("add", [_]) => texts(&["learner"]),
            ("trim", []) => texts(&["keep="]),
            ("tear", [_]) => texts(&["last"]),
            ("crash" | "pause" | "elect" | "transfer" | "set" | "isolate", _) => self.up.clone(),
            ("restart" | "tear", _) | ("replace", []) => self.down.clone(),
            ("resume", _) => self.paused.clone(),
            ("deliver" | "discard", _) => self.held.clone(),
            ("list", []) => texts(&["held"]),
            ("record", []) => texts(&["start"]),
            ("json", []) => texts(&["on", "off"]),
            ("profile", []) => texts(&["paper", "modern"]),
            ("export", []) => {
                let formats = Format::ALL.iter().map(|(name, _)| (*name).to_owned());
                std::iter::once("trace".to_owned()).chain(formats).collect()
            }
            ("play", []) => library::SCENARIOS.iter().map(|it| it.name.to_owned()).collect(),
            ("switch", []) => self.branches.clone(),
            ("mutant", []) => mutant_names().map(str::to_owned).collect(),
            ("mutant", [_]) => texts(&["on", "off"]),
            ("expect" | "wait", []) => {
                let mut begin: Vec<String> =
                    texts(&["leader", "logs", "commit", "voters", "invariants", "all"]);
                begin.extend(all());
                begin
            }
            ("freeze" | "thaw", _) => {
                let nodes = all().into_iter().chain(["all".to_owned()]);
                nodes.map(|node| format!("{node}.timers")).collect()
            }
            ("wipe" | "cut" | "reset", _) | ("hold" | "delay" | "why" | "remove", []) => all(),
            _ => Vec::new(),
        }
    }

    fn words(&self) -> Vec<String> {
        let words = WORDS.iter().filter(|word| word.is_for(self.kind));
        words.map(|word| word.name.to_owned()).collect()
    }
}

impl Completer for Completion {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        position: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        let typed = &line[..position];
        let start = typed.rfind(' ').map_or(0, |space| space + 1);
        let words: Vec<&str> = typed[..start].split_whitespace().collect();
        let candidates = self.0.behind(&words).into_iter();
        Ok((start, candidates.filter(|name| name.starts_with(&typed[start..])).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offered(kind: Kind, line: &str) -> Vec<String> {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let offered = Completions {
            kind,
            up: names(&["n1", "n3"]),
            down: names(&["n2"]),
            paused: Vec::new(),
            held: names(&["#4"]),
            branches: names(&["main", "what-if"]),
        };
        let completion = Completion(offered);
        let history = DefaultHistory::new();
        completion.complete(line, line.len(), &Context::new(&history)).expect("it is pure").1
    }

    #[test]
    fn only_what_makes_sense_now_is_offered() {
        assert_eq!(offered(Kind::Real, "restart "), ["n2"]);
        assert_eq!(offered(Kind::Real, "crash "), ["n1", "n3"]);
        assert_eq!(offered(Kind::Real, "deliver "), ["#4"]);
        assert_eq!(offered(Kind::Sim, "switch w"), ["what-if"]);
        assert_eq!(offered(Kind::Sim, "export s"), ["svg", "shiviz"]);
        assert_eq!(offered(Kind::Sim, "play figure-8-w"), ["figure-8-without-the-rule"]);
        assert_eq!(offered(Kind::Sim, "thaw n2"), ["n2.timers"]);
        assert_eq!(offered(Kind::Real, "profile p"), ["paper"]);
        assert_eq!(offered(Kind::Sim, "mutant commit"), ["commit-old-terms"]);
    }

    #[test]
    fn words_are_offered_where_they_are_understood() {
        assert_eq!(offered(Kind::Sim, "und"), ["undo"]);
        assert!(offered(Kind::Real, "und").is_empty());
        assert!(offered(Kind::Plain, "cu").is_empty() && offered(Kind::Plain, "cut ").is_empty());
        assert_eq!(offered(Kind::Plain, "subm"), ["submit"]);
        assert_eq!(offered(Kind::Plain, "wipe n2"), ["n2"]);
    }
}
