//! Parses the steps that are no faults: requests of clients, time, assertions, flow. `faults`
//! parses the others, and `document` joins the lines of a block.
//!
//! The first word decides which statement it is. Text that is left at the end of the line is an
//! error.

use std::time::Duration;

use super::cursor::{Result, Word, alternatives};
use super::facts::{Act, Awaited, RequestKind};
use super::nodes::Statement;
use super::words::{HEADER_WORDS, LINE_WORDS, MUTANTS, SWITCH, node_name};
use crate::ast::{Change, Cmp, NodeRef, NodeRefs, Outcome, Step, StepKind};

/// The time limit of a `wait` that sets none.
const PATIENCE: Duration = Duration::from_secs(5);

/// The largest number of branches of a fork, and of choices of a question. More do not fit on a
/// screen.
const MOST_CHOICES: usize = 20;

/// How often one line may have `first … of`.
const MOST_FIRSTS: usize = 16;

/// The answers that can follow an arrow. A redirect needs a node, too.
const OUTCOMES: &[(&str, Option<Outcome>)] = &[
    ("ok", Some(Outcome::Ok)),
    ("redirect", None),
    ("refused", Some(Outcome::Refused)),
    ("unknown", Some(Outcome::Unknown)),
];

/// A parsed line.
pub(super) enum Parsed {
    /// A whole step.
    Step(StepKind),
    /// `expect trace since MARK {`. The lines with its events follow.
    Trace {
        /// The mark from which on events count.
        since: Option<String>,
    },
    /// `fork a, b`. The blocks of its branches follow.
    Fork(Vec<Word>),
    /// `branch NAME {`
    Branch(Word),
    /// `}`
    Close,
    /// `end as-is`
    End,
}

impl Statement<'_> {
    /// Reads the line.
    pub(super) fn read(mut self) -> Result<Parsed> {
        let parsed = self.statement()?;
        self.cursor.done()?;
        Ok(parsed)
    }

    fn statement(&mut self) -> Result<Parsed> {
        if self.cursor.take("}") {
            return Ok(Parsed::Close);
        }
        let Some(word) = self.cursor.name() else {
            return Err(self.cursor.expected("a word that says what to do"));
        };
        let step = match word.text.as_str() {
            "expect" => return self.expect(),
            "fork" => return self.fork(),
            "branch" => return self.branch(),
            "end" => return self.end(),
            "submit" => self.submit()?,
            "background" => self.background()?,
            "retry" => self.retry()?,
            "read" => self.read_values()?,
            "trim" => self.trim()?,
            "add" => self.add()?,
            "replace" => self.replace()?,
            "remove" => self.remove()?,
            "elect" => StepKind::Elect { node: self.node()?, win: self.cursor.optional("win")? },
            "transfer" => self.transfer()?,
            "run" => StepKind::Run(self.cursor.duration()?),
            "first" => self.first()?,
            "settle" => StepKind::Settle,
            "wait" => self.wait()?,
            "freeze" => StepKind::Freeze(self.timers()?),
            "thaw" => StepKind::Thaw(self.timers()?),
            "always" | "never" => self.until(word.text == "always")?,
            "let" => self.let_variable()?,
            "mark" => self.mark()?,
            "say" => StepKind::Say(self.cursor.string("what is said, in quotes")?),
            "ask" => self.ask()?,
            "mutant" => StepKind::Mutant {
                mutant: self.cursor.choice(MUTANTS)?,
                on: self.cursor.choice(SWITCH)?,
            },
            header if HEADER_WORDS.contains(&header) => {
                let what = "belongs to the head of a script, before the first step";
                return Err(self.cursor.about(&word, what));
            }
            other => match self.fault(other)? {
                Some(step) => step,
                None => return Err(self.cursor.unknown(&word, LINE_WORDS)),
            },
        };
        Ok(Parsed::Step(step))
    }

    // --- clients ---

    fn submit(&mut self) -> Result<StepKind> {
        let (values, Options { via, name, nowait, .. }) = self.submission()?;
        let (name, expect) = (name.map(|word| word.text), self.outcomes(nowait)?);
        Ok(StepKind::Submit { values, via, name, nowait, expect })
    }

    fn background(&mut self) -> Result<StepKind> {
        if !self.cursor.optional("submit")? {
            return Err(self.cursor.expected("\"submit\""));
        }
        let (values, Options { via, name, nowait, .. }) = self.submission()?;
        if self.cursor.sees("->") {
            let message = "the script does not wait for this answer: name it with as=W and expect \
                           W.client later";
            let column = self.cursor.column();
            return Err(self.cursor.error(column, "->", message.to_owned().into()));
        }
        Ok(StepKind::Background { values, via, name: name.map(|word| word.text), nowait })
    }

    /// Reads the values and options of a `submit`.
    fn submission(&mut self) -> Result<(Vec<String>, Options)> {
        let mut values = Vec::new();
        let mut options = Options::default();
        while !self.cursor.at_end() && !self.cursor.sees("->") {
            if !self.option(&mut options, &["via", "as", "nowait"])? {
                values.push(self.value()?);
            }
        }
        if values.is_empty() {
            return Err(self.cursor.expected("a value"));
        }
        self.name_request(&options, RequestKind::Submit)?;
        Ok((values, options))
    }

    fn retry(&mut self) -> Result<StepKind> {
        let Some(request) = self.cursor.name() else {
            return Err(self.cursor.expected("the name of a request"));
        };
        self.facts
            .request(&request.text, Some(RequestKind::Submit), "only a submit can be retried")
            .map_err(|complaint| self.complain(&request, complaint))?;
        let options = self.options(&["via", "nowait"])?;
        let expect = self.outcomes(options.nowait)?;
        let Options { via, nowait, .. } = options;
        Ok(StepKind::Retry { name: request.text, via, nowait, expect })
    }

    fn read_values(&mut self) -> Result<StepKind> {
        let options = self.options(&["via", "as", "stale", "linearizable", "nowait"])?;
        self.name_request(&options, RequestKind::Read)?;
        let expect = self.outcomes(options.nowait)?;
        let Options { via, name, stale, nowait } = options;
        let name = name.map(|word| word.text);
        Ok(StepKind::Read { via, name, stale: stale.unwrap_or(false), nowait, expect })
    }

    fn trim(&mut self) -> Result<StepKind> {
        if !self.cursor.take_key("keep") {
            return Err(self.cursor.expected("keep= and a number of values"));
        }
        let keep = self.cursor.number("a number of values")?;
        let Options { nowait, .. } = self.options(&["nowait"])?;
        Ok(StepKind::Trim { keep, nowait, expect: self.outcomes(nowait)? })
    }

    fn add(&mut self) -> Result<StepKind> {
        if let Some(word) = self.cursor.clone().name()
            && let Some(Some(node)) = node_name(&word.text)
        {
            self.facts.add_node(node).map_err(|complaint| self.complain(&word, complaint))?;
        }
        let node = self.node()?;
        let change =
            if self.cursor.take_name("learner") { Change::AddLearner } else { Change::Add };
        self.member(change, node)
    }

    fn replace(&mut self) -> Result<StepKind> {
        let (node, word) = self.placed_node()?;
        self.facts.act(Act::Replace, &node).map_err(|complaint| self.complain(&word, complaint))?;
        self.member(Change::Replace, node)
    }

    fn remove(&mut self) -> Result<StepKind> {
        let node = match self.cursor.peek_name().and_then(|name| node_name(&name)?) {
            // A cluster can have members whose addresses a shell was not given.
            Some(node) if self.facts.is_interactive() => {
                self.cursor.name();
                NodeRef::Node(node)
            }
            Some(_) | None => self.node()?,
        };
        // The node ends when it learns that it is out.
        self.facts.doubt(&node);
        self.member(Change::Remove, node)
    }

    fn member(&mut self, change: Change, node: NodeRef) -> Result<StepKind> {
        let Options { nowait, .. } = self.options(&["nowait"])?;
        Ok(StepKind::Member { change, node, nowait, expect: self.outcomes(nowait)? })
    }

    /// Reads options up to `->` or the end of the line.
    fn options(&mut self, allowed: &[&str]) -> Result<Options> {
        let mut options = Options::default();
        while !self.cursor.at_end() && !self.cursor.sees("->") {
            if !self.option(&mut options, allowed)? {
                return Err(match self.cursor.name() {
                    Some(word) => self.cursor.unknown(&word, allowed),
                    None => self.cursor.expected(&alternatives(allowed)),
                });
            }
        }
        Ok(options)
    }

    /// Reads an option if one comes next, and returns whether there was one.
    fn option(&mut self, options: &mut Options, allowed: &[&str]) -> Result<bool> {
        let Some(text) = self.cursor.peek_name() else { return Ok(false) };
        if !allowed.contains(&text.as_str()) {
            return Ok(false);
        }
        let mut ahead = self.cursor.clone();
        let word = ahead.name().expect("a name was seen here");
        let repeated = match text.as_str() {
            "via" if self.cursor.take_key("via") => options.via.replace(self.node()?).is_some(),
            "as" if self.cursor.take_key("as") => {
                let Some(name) = self.cursor.name() else {
                    return Err(self.cursor.expected("a name"));
                };
                options.name.replace(name).is_some()
            }
            // A value may also be `via`, or begin with an option's name: `nowait=1`.
            "nowait" | "stale" | "linearizable" if ahead.at_gap() => {
                self.cursor = ahead;
                match text.as_str() {
                    "nowait" => std::mem::replace(&mut options.nowait, true),
                    word => options.stale.replace(word == "stale").is_some(),
                }
            }
            _ => return Ok(false),
        };
        if repeated {
            return Err(self.cursor.about(&word, "is there twice"));
        }
        Ok(true)
    }

    /// Reads a value. A value that looks like an operator or an option must be in quotes, because
    /// it is probably a mistake.
    fn value(&mut self) -> Result<String> {
        let word = self.cursor.word("")?;
        let operator = matches!(word.text.as_str(), "=" | "!=" | ">=" | "<=" | "|" | "{" | "}");
        if !word.quoted && (operator || word.text.contains("->")) {
            return Err(self
                .cursor
                .about(&word, "looks like an operator: put it in quotes to submit it"));
        }
        if !word.quoted && is_other_arrow(&word.text, &self.cursor.raw()) {
            let why =
                "looks like an arrow: write -> before an answer, or put it in quotes to submit it";
            return Err(self.cursor.about(&word, why));
        }
        if !word.quoted && word.text.starts_with("--") {
            let why = "looks like an option of the command line, which has no place here: put it in \
                       quotes to submit it";
            return Err(self.cursor.about(&word, why));
        }
        Ok(word.text)
    }

    fn name_request(&mut self, options: &Options, kind: RequestKind) -> Result<()> {
        let Some(name) = &options.name else { return Ok(()) };
        self.facts
            .name_request(name.text.clone(), kind, self.cursor.line())
            .map_err(|complaint| self.complain(name, complaint))
    }

    /// Reads `-> redirect n2 -> ok`. Only a redirect can be followed by another answer.
    fn outcomes(&mut self, nowait: bool) -> Result<Vec<Outcome>> {
        let mut outcomes = Vec::new();
        let column = self.cursor.column();
        while self.cursor.take("->") {
            let names: Vec<(&str, usize)> =
                OUTCOMES.iter().enumerate().map(|(i, (name, _))| (*name, i)).collect();
            match &OUTCOMES[self.cursor.choice(&names)?].1 {
                None => outcomes.push(Outcome::Redirect(self.node()?)),
                Some(last) => {
                    outcomes.push(last.clone());
                    break;
                }
            }
        }
        if self.cursor.sees("->") {
            let column = self.cursor.column();
            let message = "only a redirect is followed by another answer".to_owned();
            return Err(self.cursor.error(column, "->", message.into()));
        }
        if nowait && !outcomes.is_empty() {
            let message = "with nowait there is no answer to check: name it with as=W and expect \
                           W.client later";
            return Err(self.cursor.error(column, "->", message.to_owned().into()));
        }
        Ok(outcomes)
    }

    // --- time ---

    fn transfer(&mut self) -> Result<StepKind> {
        if self.cursor.at_end() {
            return Ok(StepKind::Transfer(None));
        }
        self.cursor.take_key("to");
        Ok(StepKind::Transfer(Some(self.node()?)))
    }

    /// Reads `300us of submit a`.
    fn first(&mut self) -> Result<StepKind> {
        // Each level keeps a copy of the line, and takes a part of the stack.
        let mut ahead = self.cursor.clone();
        let mut is_nested =
            || ahead.duration().is_ok() && ahead.take_name("of") && ahead.take_name("first");
        if (0..MOST_FIRSTS).all(|_| is_nested()) {
            let message = format!("a line has \"first\" at most {MOST_FIRSTS} times");
            let column = ahead.column();
            return Err(ahead.error(column, "first", message.into()));
        }
        let time = self.cursor.duration()?;
        if !self.cursor.optional("of")? {
            return Err(self.cursor.expected("\"of\" and a step"));
        }
        let (line, text) = (self.cursor.line(), self.cursor.text());
        let (column, found) = (self.cursor.column(), self.cursor.raw());
        match self.statement()? {
            Parsed::Step(kind) => {
                Ok(StepKind::First { time, step: Box::new(Step { line, text, kind }) })
            }
            Parsed::Trace { .. }
            | Parsed::Fork(_)
            | Parsed::Branch(_)
            | Parsed::Close
            | Parsed::End => {
                let message = format!("\"{found}\" takes no time");
                Err(self.cursor.error(column, &found, message.into()))
            }
        }
    }

    fn wait(&mut self) -> Result<StepKind> {
        let pred = self.predicate()?;
        let within =
            if self.cursor.optional("within")? { self.cursor.duration()? } else { PATIENCE };
        Ok(StepKind::Wait { pred, within })
    }

    /// Reads `all.timers` or `n1.timers n2.timers`.
    fn timers(&mut self) -> Result<NodeRefs> {
        if self.cursor.take_name("all") {
            self.dot_timers()?;
            return Ok(NodeRefs::All);
        }
        let mut nodes: Vec<NodeRef> = Vec::new();
        while nodes.is_empty() || self.sees_node() {
            let (node, word) = self.placed_node()?;
            if nodes.contains(&node) {
                return Err(self.cursor.about(&word, "is there twice"));
            }
            nodes.push(node);
            self.dot_timers()?;
        }
        Ok(NodeRefs::Some(nodes))
    }

    fn dot_timers(&mut self) -> Result<()> {
        if self.cursor.take_glued(".timers") {
            Ok(())
        } else {
            Err(self.cursor.expected("\".timers\""))
        }
    }

    // --- assertions ---

    fn expect(&mut self) -> Result<Parsed> {
        let at_once = self.cursor.take_glued("!");
        let column = self.cursor.column();
        let mut ahead = self.cursor.clone();
        let Some(word) = ahead.name().filter(|word| matches!(&*word.text, "count" | "trace"))
        else {
            return Ok(Parsed::Step(StepKind::Expect { pred: self.predicate()?, at_once }));
        };
        if at_once {
            let message = format!(
                "\"expect!\" is for states: events are expected by \"expect {}\"",
                word.text
            );
            return Err(self.cursor.error(column, &word.text, message.into()));
        }
        self.cursor = ahead;
        if word.text == "trace" { self.expect_trace() } else { self.expect_count() }
    }

    fn expect_count(&mut self) -> Result<Parsed> {
        let events = self.event()?;
        let since = self.since()?;
        let cmp = self.comparison()?;
        let column = self.cursor.column();
        let count = self.cursor.number("a number of events")?;
        if count == 0 && matches!(cmp, Cmp::AtLeast | Cmp::Below) {
            let message = "every number or none is so compared with 0: it checks nothing";
            return Err(self.cursor.error(column, "0", message.to_owned().into()));
        }
        Ok(Parsed::Step(StepKind::ExpectCount { events, since, cmp, count }))
    }

    fn expect_trace(&mut self) -> Result<Parsed> {
        let since = self.since()?;
        self.opening_brace()?;
        Ok(Parsed::Trace { since })
    }

    fn since(&mut self) -> Result<Option<String>> {
        if !self.cursor.take_name("since") {
            return Ok(None);
        }
        let mark = self.mark_name()?;
        self.facts.mark_above(&mark.text).map_err(|complaint| self.complain(&mark, complaint))?;
        Ok(Some(mark.text))
    }

    fn until(&mut self, always: bool) -> Result<StepKind> {
        let pred = self.predicate()?;
        if !self.cursor.optional("until")? {
            return Err(self.cursor.expected("\"until\" and a mark"));
        }
        let mark = self.mark_name()?;
        let until = mark.text.clone();
        let (line, column) = (self.cursor.line(), mark.column);
        self.facts
            .await_mark(Awaited { mark: until.clone(), line, column })
            .map_err(|complaint| self.complain(&mark, complaint))?;
        Ok(if always { StepKind::Always { pred, until } } else { StepKind::Never { pred, until } })
    }

    // --- flow ---

    fn let_variable(&mut self) -> Result<StepKind> {
        let Some(word) = self.cursor.name() else {
            return Err(self.cursor.expected("a name without \"$\""));
        };
        self.equals()?;
        let node = self.node()?;
        self.facts
            .set_variable(word.text.clone(), &node)
            .map_err(|complaint| self.complain(&word, complaint))?;
        Ok(StepKind::Let { name: word.text, node })
    }

    fn mark(&mut self) -> Result<StepKind> {
        let word = self.mark_name()?;
        self.facts
            .set_mark(word.text.clone(), self.cursor.line())
            .map_err(|complaint| self.complain(&word, complaint))?;
        Ok(StepKind::Mark(word.text))
    }

    fn mark_name(&mut self) -> Result<Word> {
        self.cursor.name().ok_or_else(|| self.cursor.expected("the name of a mark"))
    }

    fn fork(&mut self) -> Result<Parsed> {
        let mut names: Vec<Word> = Vec::new();
        while names.is_empty() || self.cursor.take(",") {
            let Some(name) = self.cursor.name() else {
                return Err(self.cursor.expected("the name of a branch"));
            };
            if names.iter().any(|earlier| earlier.text == name.text) {
                return Err(self.cursor.about(&name, "is there twice"));
            }
            if names.len() == MOST_CHOICES {
                return Err(self.cursor.about(&name, "is one too many: at most 20 branches"));
            }
            names.push(name);
        }
        if names.len() == 1 {
            return Err(self.cursor.expected("\",\" and another branch"));
        }
        Ok(Parsed::Fork(names))
    }

    fn branch(&mut self) -> Result<Parsed> {
        let Some(name) = self.cursor.name() else {
            return Err(self.cursor.expected("the name of a branch"));
        };
        self.opening_brace()?;
        Ok(Parsed::Branch(name))
    }

    fn opening_brace(&mut self) -> Result<()> {
        if self.cursor.take("{") { Ok(()) } else { Err(self.cursor.expected("\"{\"")) }
    }

    fn end(&mut self) -> Result<Parsed> {
        self.cursor.choice(&[("as-is", ())])?;
        Ok(Parsed::End)
    }

    /// Reads `"Who wins?" n1 n2 n3 = n2`, and `because "…"` if it follows.
    fn ask(&mut self) -> Result<StepKind> {
        let question = self.cursor.string("the question in quotes")?;
        let mut options: Vec<String> = Vec::new();
        while !self.cursor.at_end() && self.cursor.raw() != "=" {
            let option = self.cursor.word("")?;
            if options.contains(&option.text) {
                return Err(self.cursor.about(&option, "is there twice"));
            }
            if options.len() == MOST_CHOICES {
                return Err(self.cursor.about(&option, "is one too many: at most 20 choices"));
            }
            options.push(option.text);
        }
        if options.len() < 2 {
            return Err(self.cursor.expected("at least two choices"));
        }
        if !self.cursor.take("=") {
            return Err(self.cursor.expected("\" = \" and the right choice"));
        }
        if self.cursor.at_end() {
            return Err(self.cursor.expected("the right choice"));
        }
        let answer = self.cursor.word("")?;
        if !options.contains(&answer.text) {
            let known: Vec<&str> = options.iter().map(String::as_str).collect();
            let what = format!("is none of the choices: {}", alternatives(&known));
            return Err(self.cursor.about(&answer, &what));
        }
        let has_reason = self.cursor.optional("because")?;
        let because = has_reason.then(|| self.cursor.string("the reason in quotes")).transpose()?;
        Ok(StepKind::Ask { question, options, answer: answer.text, because })
    }
}

/// Returns whether a word is an arrow from a slide or another language. `next` is the word after it. As a
/// value, it would turn the expected answer into a value, too, and the check would pass.
fn is_other_arrow(word: &str, next: &str) -> bool {
    let is_head = |c| matches!(c, '>' | '\u{2190}'..='\u{21ff}' | '\u{2794}'..='\u{27ff}');
    let Some((shaft, behind)) = word.trim_end_matches('\u{fe0f}').rsplit_once(is_head) else {
        return false;
    };
    let is_dash = |c| matches!(c, '-' | '=' | '~' | '–' | '—' | '−');
    let is_alone = behind.is_empty() && shaft.chars().all(is_dash) && word != ">";
    // `<b>` is markup.
    let has_shaft = !word.contains('<');
    let answer = if behind.is_empty() { next } else { behind };
    is_alone || (has_shaft && OUTCOMES.iter().any(|(name, _)| *name == answer))
}

/// The options of a client's request.
#[derive(Default)]
struct Options {
    via: Option<NodeRef>,
    name: Option<Word>,
    /// `Some(true)` for `stale`, `Some(false)` for `linearizable`, which is also the default.
    stale: Option<bool>,
    nowait: bool,
}
