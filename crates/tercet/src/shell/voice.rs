//! The output of the shell. It is printed, or kept for the JSON object of a command. Events also go
//! into a trace, which `export` draws.

use std::cell::RefCell;
use std::rc::Rc;

use serde_json::Value;
use tercet_lab::ast::ClientState;
use tercet_lab::backend::LabEvent;
use tercet_lab::{Progress, is_worth_telling};

use crate::lab::trace::Trace;
use crate::output;
use crate::page::PageStory;

/// The destination of the output.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mode {
    /// Standard output.
    Print,
    /// Memory, until [`Voice::take`] fetches it.
    Keep,
    /// Nowhere. This is for commands that run again to restore a state: their output was printed
    /// the first time.
    Silent,
}

/// The output since the last [`Voice::take`].
#[derive(Debug, Default)]
pub(crate) struct Said {
    pub(crate) sentences: Vec<String>,
    pub(crate) data: Option<Value>,
    /// The worst answer that a client got.
    pub(crate) answer: Option<ClientState>,
}

/// The state that all clones of a [`Voice`] share.
#[derive(Debug)]
struct Heard {
    mode: Mode,
    json: bool,
    /// Whether events are printed in the sentences of a lab class.
    classic: bool,
    said: Said,
    /// The number of requests that were refused so far.
    refusals: u64,
    trace: Trace,
    /// The last event that was printed.
    event: String,
    /// The page that shows what clients are told, too.
    page: Option<PageStory>,
}

/// The output that a shell shares with the runner of its lines.
#[derive(Clone, Debug)]
pub(crate) struct Voice(Rc<RefCell<Heard>>);

impl Voice {
    pub(crate) fn new(mode: Mode, json: bool) -> Self {
        Self(Rc::new(RefCell::new(Heard {
            mode,
            json,
            classic: false,
            said: Said::default(),
            refusals: 0,
            trace: Trace::default(),
            event: String::new(),
            page: None,
        })))
    }

    /// Chooses between the sentences of a lab class and the program's own ones.
    pub(crate) fn with_classic(self, classic: bool) -> Self {
        self.0.borrow_mut().classic = classic;
        self
    }

    /// From now on, this page also shows what clients are told. Its nodes report their events to it.
    pub(crate) fn tell_page(&self, page: PageStory) {
        self.0.borrow_mut().page = Some(page);
    }

    /// Returns an event as a line, or `None` if it is of no interest to a person.
    fn line_of(&self, event: &LabEvent) -> Option<String> {
        // Warnings have no classic sentence.
        let has_classic = self.0.borrow().classic && event.kind != "warning";
        if has_classic {
            return event.classic_line().map(|text| format!("  {text}"));
        }
        // Two names in a row would read as one subject.
        let colon = if begins_with_a_node(&event.text) { ":" } else { "" };
        is_worth_telling(&event.kind).then(|| format!("  {}{colon} {}", event.node, event.text))
    }

    /// Prints or keeps a sentence.
    pub(crate) fn say(&self, text: impl Into<String>) -> anyhow::Result<()> {
        self.say_raw(tercet_text::visible_lines(&text.into()).into_owned())
    }

    /// Says a sentence here and on the page.
    pub(crate) fn announce(&self, text: impl Into<String>) -> anyhow::Result<()> {
        let text = text.into();
        if let Some(page) = &self.0.borrow().page {
            page.tell(&text);
        }
        self.say(text)
    }

    fn say_raw(&self, text: String) -> anyhow::Result<()> {
        let mut heard = self.0.borrow_mut();
        match heard.mode {
            Mode::Print => output::line(text)?,
            Mode::Keep => heard.said.sentences.push(text),
            Mode::Silent => {}
        }
        Ok(())
    }

    /// Prints or keeps a JSON value.
    pub(crate) fn data(&self, value: Value) -> anyhow::Result<()> {
        let mut heard = self.0.borrow_mut();
        match heard.mode {
            Mode::Print => output::line(value.to_string())?,
            Mode::Keep => heard.said.data = Some(value),
            Mode::Silent => {}
        }
        Ok(())
    }

    /// Prints or keeps a result, as JSON or in words. The words may have colours.
    pub(crate) fn show(&self, value: Value, text: String) -> anyhow::Result<()> {
        if self.is_json() { self.data(value) } else { self.say_raw(text) }
    }

    /// Adds a report of the runner to the trace. Prints it if it is of interest to a person.
    pub(crate) fn tell(&self, progress: &Progress) {
        self.0.borrow_mut().trace.note(progress);
        let text = match progress {
            Progress::Event(event) => {
                if let Some(page) = &self.0.borrow().page {
                    page.note(event);
                }
                let Some(text) = self.line_of(event) else { return };
                let last = &mut self.0.borrow_mut().event;
                if *last == text {
                    // A node that repeats a failed attempt is mentioned once.
                    return;
                }
                last.clone_from(&text);
                text
            }
            Progress::Step { .. } => {
                self.0.borrow_mut().event.clear();
                return;
            }
            Progress::Begin { .. } | Progress::Ask { .. } | Progress::Broken(_) | Progress::End => {
                return;
            }
            Progress::Say(text) => format!("  “{text}”"),
            Progress::Told(text) | Progress::Remark(text) | Progress::Read { text, .. } => {
                text.clone()
            }
            Progress::Answered { value, text, state } => {
                self.0.borrow_mut().refusals += u64::from(*state == ClientState::Refused);
                let known = &mut self.0.borrow_mut().said.answer;
                if known.is_none_or(|known| rank(*state) > rank(known)) {
                    *known = Some(*state);
                }
                let value = if value.is_empty() { "\"\"" } else { value };
                format!("{value}: {text}")
            }
        };
        // A run continues if its output has no reader.
        let _ =
            if let Progress::Event(_) = progress { self.say(text) } else { self.announce(text) };
    }

    /// Returns [`Self::tell`] as the callback of a runner.
    pub(crate) fn teller(&self) -> impl FnMut(Progress) + 'static {
        let voice = self.clone();
        move |progress| voice.tell(&progress)
    }

    /// Runs `act`, and returns its sentences instead of printing them.
    pub(crate) fn collect(&self, act: impl FnOnce()) -> Vec<String> {
        let before = std::mem::replace(&mut self.0.borrow_mut().mode, Mode::Keep);
        act();
        self.0.borrow_mut().mode = before;
        self.take().sentences
    }

    /// Returns the number of requests that were refused so far.
    pub(crate) fn refusals(&self) -> u64 {
        self.0.borrow().refusals
    }

    /// Returns the output since the last call.
    pub(crate) fn take(&self) -> Said {
        std::mem::take(&mut self.0.borrow_mut().said)
    }

    /// Returns whether `status`, `explain` and results of clients are printed as JSON.
    pub(crate) fn is_json(&self) -> bool {
        self.0.borrow().json
    }

    pub(crate) fn set_json(&self, json: bool) {
        self.0.borrow_mut().json = json;
    }

    /// Clears the trace, and runs `act` without output.
    pub(crate) fn anew<T>(&self, act: impl FnOnce() -> T) -> T {
        let before = {
            let mut heard = self.0.borrow_mut();
            heard.trace = Trace::default();
            std::mem::replace(&mut heard.mode, Mode::Silent)
        };
        let done = act();
        let mut heard = self.0.borrow_mut();
        heard.mode = before;
        heard.said = Said::default();
        done
    }

    /// Calls `look` with the trace of everything that has happened.
    pub(crate) fn with_trace<T>(&self, look: impl FnOnce(&Trace) -> T) -> T {
        look(&self.0.borrow().trace)
    }
}

fn begins_with_a_node(text: &str) -> bool {
    text.strip_prefix('n').is_some_and(|rest| rest.starts_with(|it: char| it.is_ascii_digit()))
}

/// Returns how bad an answer is for a client. A higher number is worse.
const fn rank(state: ClientState) -> u8 {
    match state {
        ClientState::Ok => 0,
        ClientState::Waiting => 1,
        ClientState::Refused => 2,
        ClientState::Unknown => 3,
    }
}
