//! The words of the shell, which `help` lists and Tab completes. docs/reference/lab-language.md has the
//! full syntax of the words that belong to the `.lab` language.

use strsim::levenshtein;

/// The kind of a shell's world.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Kind {
    /// Nodes without the lab.
    #[default]
    Plain,
    /// Nodes with the lab.
    Real,
    /// The simulator.
    Sim,
}

impl Kind {
    pub(crate) const fn prompt(self) -> &'static str {
        match self {
            Self::Plain => "tercet> ",
            Self::Real => "lab> ",
            Self::Sim => "sim> ",
        }
    }

    /// Returns the sentence with which a prompt begins.
    pub(crate) const fn greeting(self) -> &'static str {
        match self {
            Self::Plain => "help lists the words; Ctrl-D or quit ends",
            Self::Real => "menu shows the lab class, help lists the words; Ctrl-D or quit ends",
            Self::Sim => "undo takes a command back, help lists the words; Ctrl-D or quit ends",
        }
    }

    /// Returns the name of the file with the history of a prompt on nodes that run elsewhere.
    pub(crate) const fn history(self) -> &'static str {
        match self {
            Self::Plain => ".tercet-history",
            Self::Real => ".tercet-lab-history",
            Self::Sim => ".tercet-sim-history",
        }
    }
}

/// The requirement of a word.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Needs {
    /// The word works in every world.
    Nothing,
    /// Nodes with the lab, or the simulator.
    Lab,
    /// The simulator.
    Sim,
}

/// A word, with its arguments and a description.
#[derive(Debug)]
pub(crate) struct Word {
    /// The group of the word in `help`.
    pub(crate) theme: &'static str,
    pub(crate) name: &'static str,
    arguments: &'static str,
    /// More arguments that need the lab.
    lab_arguments: &'static str,
    pub(crate) what: &'static str,
    pub(crate) needs: Needs,
    /// Whether the word belongs to the shell. Otherwise it belongs to the `.lab` language.
    pub(crate) own: bool,
}

/// Creates a word of the `.lab` language.
const fn step(
    theme: &'static str,
    name: &'static str,
    arguments: &'static str,
    what: &'static str,
    needs: Needs,
) -> Word {
    Word { theme, name, arguments, lab_arguments: "", what, needs, own: false }
}

/// Creates a word of the shell.
const fn own(
    theme: &'static str,
    name: &'static str,
    arguments: &'static str,
    what: &'static str,
    needs: Needs,
) -> Word {
    Word { own: true, ..step(theme, name, arguments, what, needs) }
}

use Needs::{Lab, Nothing, Sim};

const VALUES: &str = "values";
const LOOK: &str = "look";
const NODES: &str = "nodes";
const MEMBERS: &str = "members";
const NETWORK: &str = "network";
const MESSAGES: &str = "messages";
const LEADERS: &str = "leaders";
const TIME: &str = "time";
const SCRIPTS: &str = "scripts";
const BACK: &str = "back";
const SHELL: &str = "shell";

/// All words, by theme.
pub(crate) const WORDS: &[Word] = &[
    step(VALUES, "submit", "VALUE…", "append values: submit a \"two words\"", Nothing)
        .in_lab(" [via=n1] [nowait]"),
    step(VALUES, "read", "[stale]", "print committed values", Nothing).in_lab(" [via=n1]"),
    step(VALUES, "retry", "NAME", "repeat a request: submit a as=W nowait, then retry W", Lab),
    step(VALUES, "trim", "keep=N", "delete all but the latest values: trim keep=2", Nothing),
    own(LOOK, "status", "", "show the status of each node", Nothing),
    own(LOOK, "explain", "", "describe the state of the cluster, and what to do", Nothing),
    own(LOOK, "logs", "", "show the log of each node, leader first", Lab),
    own(LOOK, "why", "[NODE]", "say who was refused and why, and what blocks a commit", Lab),
    own(LOOK, "watch", "[5s]", "print events for a while", Lab),
    step(NODES, "crash", "NODE", "kill a node (kill -9): crash n2", Nothing),
    step(NODES, "restart", "NODE", "start a node that is down: restart n2", Nothing),
    step(NODES, "wipe", "NODE", "delete the files of a node: wipe n2", Nothing)
        .in_lab(" [log|meta|all]"),
    step(NODES, "pause", "NODE", "pause a process (SIGSTOP): pause leader", Nothing),
    step(NODES, "resume", "NODE", "resume a paused process: resume n1", Nothing),
    step(
        NODES,
        "tear",
        "NODE last N",
        "damage the last entries of a node that is down: tear n2 last 1",
        Lab,
    ),
    step(
        NODES,
        "set",
        "NODE heartbeat=20s|disk=slow|clock=+1h",
        "slow a leader's heartbeats, slow or fill a disk, change a clock: set n2 disk=full",
        Lab,
    ),
    own(MEMBERS, "members", "", "list the members, and say who votes", Nothing),
    step(
        MEMBERS,
        "add",
        "NODE [learner]",
        "start a new member: add n4; with peer=HOST:PORT, you start it yourself",
        Nothing,
    ),
    step(
        MEMBERS,
        "replace",
        "NODE",
        "give a node that is down a new machine: replace n3; peer= is as for add",
        Nothing,
    ),
    step(MEMBERS, "remove", "NODE", "take a member out for good: remove n2", Nothing),
    step(
        NETWORK,
        "cut",
        "A | B or A -> B",
        "lose all messages between two sides: cut n1 | n2 n3",
        Lab,
    ),
    step(NETWORK, "isolate", "NODE", "cut a node from all others: isolate n1", Lab),
    step(NETWORK, "heal", "", "end all cuts, delays and losses", Lab),
    step(NETWORK, "reset", "A | B", "close the connections between two sides: reset n1 | n2", Lab),
    step(
        NETWORK,
        "delay",
        "n1->n2 50ms",
        "delay the messages in one direction: delay n1->n2 50ms",
        Lab,
    ),
    step(
        NETWORK,
        "drop",
        "next 2 Append n1->n3",
        "lose the next messages of a kind: drop next 2 Append n1->n3",
        Lab,
    ),
    step(
        NETWORK,
        "dup",
        "next 1 Vote n1->n3",
        "send the next messages of a kind twice: dup next 1 Vote n1->n3",
        Lab,
    ),
    step(
        MESSAGES,
        "hold",
        "n1->n2 [KIND]",
        "hold messages back until you deliver them: hold n1->n2",
        Lab,
    ),
    step(MESSAGES, "list", "held", "list the held messages: list held", Lab),
    step(MESSAGES, "deliver", "#12", "deliver a held message: deliver type=VoteReply to=n1", Lab),
    step(MESSAGES, "discard", "#12", "lose a held message: discard #12", Lab),
    step(MESSAGES, "release", "[n1->n2]", "deliver all held messages, and hold no more", Lab),
    own(LEADERS, "leader", "", "name the leader; without the lab, wait for one", Nothing),
    step(LEADERS, "transfer", "[NODE]", "transfer leadership: transfer n2", Nothing),
    step(LEADERS, "elect", "NODE [win]", "let a node start an election: elect n2 win", Lab),
    step(LEADERS, "freeze", "n1.timers", "stop election timers: freeze all.timers", Lab),
    step(LEADERS, "thaw", "n1.timers", "start election timers again: thaw all.timers", Lab),
    step(LEADERS, "mutant", "RULE on|off", "break a rule of Raft: mutant commit-old-terms on", Lab),
    own(
        LEADERS,
        "profile",
        "paper|modern",
        "restart the nodes with Figure 2 only (paper), or with all improvements",
        Lab,
    ),
    step(TIME, "run", "300ms", "let time pass: run 300ms", Nothing),
    step(TIME, "settle", "", "wait until nothing changes any more", Lab),
    step(
        TIME,
        "wait",
        "PREDICATE [within 5s]",
        "wait until something is true: wait leader != n1",
        Lab,
    ),
    step(TIME, "expect", "PREDICATE", "check that something is true: expect leader = n2", Lab),
    own(SCRIPTS, "menu", "", "show the items of the lab sheet; A to F start one", Lab),
    own(
        SCRIPTS,
        "play",
        "NAME|FILE",
        "play a scenario in a simulator of its own: play figure-8",
        Lab,
    ),
    own(SCRIPTS, "record", "start", "record what you type from now on", Lab),
    own(SCRIPTS, "save", "FILE", "save what you typed as a script: save my.lab", Lab),
    own(
        SCRIPTS,
        "export",
        "trace|svg|mermaid|shiviz [FILE]",
        "draw what happened: export svg my.svg",
        Lab,
    ),
    step(SCRIPTS, "let", "NAME = NODE", "name a node: let L = leader, then crash $L", Lab),
    step(SCRIPTS, "mark", "NAME", "name this moment, for expect … since NAME", Lab),
    step(SCRIPTS, "say", "\"TEXT\"", "print a sentence: say \"now it breaks\"", Lab),
    own(BACK, "undo", "", "take the last command back", Sim),
    own(BACK, "back", "N", "take the last N commands back: back 3", Sim),
    own(BACK, "history", "", "list the commands that led here", Sim),
    own(BACK, "fork", "[NAME]", "continue on a new branch; the old one stays as it is", Sim),
    own(BACK, "switch", "NAME", "go to another branch", Sim),
    own(BACK, "branches", "", "list the branches", Sim),
    own(SHELL, "json", "on|off", "print JSON, or words", Nothing),
    own(SHELL, "help", "[WORD]", "list the words, or explain one: help submit", Nothing),
    own(
        SHELL,
        "quit",
        "",
        "stop the nodes that were started here, and end; their data stays",
        Nothing,
    ),
];

pub(crate) fn find(name: &str) -> Option<&'static Word> {
    WORDS.iter().find(|word| word.name == name)
}

impl Word {
    const fn in_lab(self, lab_arguments: &'static str) -> Self {
        Self { lab_arguments, ..self }
    }

    /// Returns the word with its arguments.
    pub(crate) fn usage(&self, kind: Kind) -> String {
        let lab = if kind == Kind::Plain { "" } else { self.lab_arguments };
        format!("{} {}{lab}", self.name, self.arguments).trim_end().to_owned()
    }

    /// Returns whether the word is available in this kind of world.
    pub(crate) const fn is_for(&self, kind: Kind) -> bool {
        match self.needs {
            Nothing => true,
            Lab => !matches!(kind, Kind::Plain),
            Sim => matches!(kind, Kind::Sim),
        }
    }

    /// Returns the answer to this word in a world that does not support it. The answer names an
    /// alternative.
    pub(crate) fn instead(&self) -> String {
        match self.needs {
            Nothing | Lab => needs_the_lab(self.name),
            Sim => format!(
                "\"{}\" needs the simulator, because what real nodes did cannot be undone: `record start` and `save \
                 my.lab` keep what is typed, and `tercet sh --sim` takes commands back",
                self.name
            ),
        }
    }
}

/// Returns the answer to a command that needs the lab, on nodes without it.
pub(crate) fn needs_the_lab(what: &str) -> String {
    format!("\"{what}\" needs the lab: start the nodes with `tercet dev --lab`")
}

/// Returns the answer to an unknown word. It suggests a word that is similar and available.
pub(crate) fn unknown(word: &str, kind: Kind) -> String {
    let capital = word.to_uppercase();
    if capital != word && kind != Kind::Plain && super::menu::is_item(&capital) {
        return format!("\"{word}\" is unknown. Did you mean \"{capital}\"?");
    }
    let known = WORDS.iter().filter(|word| word.is_for(kind)).map(|word| word.name);
    let nearest = known.min_by_key(|name| levenshtein(word, name));
    match nearest.filter(|name| levenshtein(word, name) <= 2) {
        Some(name) => format!("\"{word}\" is unknown. Did you mean \"{name}\"?"),
        None => format!("\"{word}\" is unknown: help lists the words"),
    }
}

/// Returns the lines that `help` prints: the words of each theme, within 80 columns.
pub(crate) fn help(kind: Kind) -> Vec<String> {
    const INDENT: usize = 10;
    const WIDTH: usize = 80;
    let mut lines: Vec<String> = Vec::new();
    let mut theme = "";
    for word in WORDS.iter().filter(|word| word.is_for(kind)) {
        let usage = word.usage(kind);
        match lines.last_mut() {
            Some(line)
                if word.theme == theme
                    && line.chars().count() + 3 + usage.chars().count() <= WIDTH =>
            {
                line.push_str("   ");
                line.push_str(&usage);
            }
            Some(_) | None => {
                let title = if word.theme == theme { "" } else { word.theme };
                lines.push(format!("{title:<INDENT$}{usage}"));
            }
        }
        theme = word.theme;
    }
    lines.push("`help submit` explains a word. Tab completes.".to_owned());
    match kind {
        Kind::Plain => {
            lines.push(
                "`tercet dev --lab` can also cut links, hold messages and pause nodes.".to_owned(),
            );
        }
        Kind::Real => {
            lines.push("`tercet sh --sim` can also take commands back.".to_owned());
        }
        Kind::Sim => {}
    }
    lines
}

/// Returns the line without the prompt of a shell in front of it, if it has one. Examples in
/// documents have it.
pub(crate) fn after_prompt(line: &str) -> Option<&str> {
    let line = line.trim_start();
    let kinds = [Kind::Plain, Kind::Real, Kind::Sim];
    kinds.iter().find_map(|kind| line.strip_prefix(kind.prompt().trim_end()))
}

/// Returns the commands of a pasted text. If the text is an example with prompts, the lines without
/// a prompt are output and left out. The first line counts, because its prompt may not have been
/// copied.
pub(crate) fn commands_of(text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    let is_example = lines.iter().any(|line| after_prompt(line).is_some());
    let commands = lines.iter().enumerate().filter_map(|(at, line)| match after_prompt(line) {
        Some(command) => Some(command.trim().to_owned()),
        None => (at == 0 || !is_example).then(|| (*line).to_owned()),
    });
    commands.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typing_errors_are_answered() {
        assert!(unknown("sumbit", Kind::Plain).contains("Did you mean \"submit\""));
        assert!(unknown("xyzzy", Kind::Plain).contains("help"));
        // A suggestion is a word that works here.
        assert!(unknown("isolat", Kind::Real).contains("Did you mean \"isolate\""));
        assert!(!unknown("isolat", Kind::Plain).contains("isolate"));
    }

    #[test]
    fn help_is_one_screen_with_each_word_that_works() {
        for word in WORDS {
            assert!(word.is_for(Kind::Sim), "{}", word.name);
            for kind in [Kind::Plain, Kind::Real, Kind::Sim] {
                let is_listed = help(kind).join("   ").contains(&word.usage(kind));
                assert_eq!(is_listed, word.is_for(kind), "{} in {kind:?}", word.name);
            }
        }
        for kind in [Kind::Plain, Kind::Real, Kind::Sim] {
            let lines = help(kind);
            assert!(lines.len() < 24, "{} lines in {kind:?}", lines.len());
            assert!(lines.iter().all(|line| line.chars().count() <= 80), "{lines:#?}");
        }
        assert!(find("cut").expect("a word").instead().contains("tercet dev --lab"));
        assert!(find("undo").expect("a word").instead().contains("tercet sh --sim"));
    }

    #[test]
    fn examples_can_be_pasted() {
        assert_eq!(commands_of("submit 1\n\n  read\n"), ["submit 1", "  read"]);
        let example = "tercet> submit 1   # a comment\nok: 1 (on disk on n1, n2)\ntercet> status\n";
        assert_eq!(commands_of(example), ["submit 1   # a comment", "status"]);
        let cut_off = "submit 1\nok: 1 (on disk on n1, n2)\nlab> logs";
        assert_eq!(commands_of(cut_off), ["submit 1", "logs"]);
    }

    /// The example in the description of each word is valid in the language.
    #[test]
    fn examples_are_of_the_language() {
        for word in WORDS.iter().filter(|word| !word.own) {
            let example = word.what.split_once(": ").map(|(_, example)| example);
            let Some(example) = example.filter(|example| example.starts_with(word.name)) else {
                continue;
            };
            let example = example.split([';', ',']).next().unwrap_or(example);
            let read = tercet_lab::parse_step(example, 3);
            assert!(read.is_ok(), "{example}: {}", read.err().map_or(String::new(), |e| e.message));
        }
    }
}
