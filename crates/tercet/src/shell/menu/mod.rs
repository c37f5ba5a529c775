//! The menu of a lab class. Each item shows and runs lines of the `.lab` language. Words
//! after an item's letter or number answer its questions in advance: `C x crash`.
//!
//! | file | job |
//! | --- | --- |
//! | `items.rs` | what each item does |
//! | `needs.rs` | checks and repairs what an item needs, so that the items work in any order |
//! | `undo.rs` | ends the faults of an item on every way out |

mod items;
mod needs;
#[cfg(test)]
mod tests;
mod undo;

use std::collections::VecDeque;

use anyhow::anyhow;

use self::undo::{Running, Undo};
use super::{Shell, Unmet};
use crate::output::Failure;
pub(crate) use undo::cancel_item;

/// A line of the menu.
struct Listed {
    /// The words that start the item. The first is its label. Numbers are released, and stay.
    words: &'static [&'static str],
    /// Its name on the lab sheet, and in the title of its scenario.
    name: &'static str,
    does: &'static str,
    run: fn(&mut Item<'_, '_>) -> anyhow::Result<()>,
}

const MENU: [Listed; 7] = [
    Listed {
        words: &["A"],
        name: "Normal election",
        does: "cut the leader off, until the others have elected a new one",
        run: |item| item.hold_an_election(),
    },
    Listed {
        words: &["B", "1"],
        name: "Leader change without any failure",
        does: "send heartbeats only every 20 s, until the leader steps down",
        run: |item| item.restart_the_election(),
    },
    Listed {
        words: &["C", "3"],
        name: "The leader dies with an entry nobody else has",
        does: "write a value to the leader only (replication failure)",
        run: |item| item.write_to_the_leader_only(),
    },
    Listed {
        words: &["D", "4"],
        name: "Deleted log file and back-tracking",
        does: "delete a node's log file, and see it repaired",
        run: |item| item.delete_a_log(),
    },
    Listed {
        words: &["E", "5"],
        name: "Rejoin: one round or many?",
        does: "crash a follower, write values, and see it rejoin",
        run: |item| item.crash_a_follower(),
    },
    Listed {
        words: &["F", "6"],
        name: "Which log wins an election?",
        does: "let a node with an old log ask for votes, and see it refused",
        run: |item| item.refuse_an_old_log(),
    },
    Listed {
        words: &["2"],
        name: "Submit values",
        does: "write values through the leader",
        run: |item| item.write_values(),
    },
];

fn find(word: &str) -> Option<&'static Listed> {
    MENU.iter().find(|listed| listed.words.contains(&word))
}

/// Returns whether this word starts an item of the menu.
pub(crate) fn is_item(word: &str) -> bool {
    find(word).is_some()
}

/// An item of the menu while it runs.
struct Item<'s, 'a> {
    shell: &'s mut Shell<'a>,
    /// The answers that were typed after the letter or number.
    answers: VecDeque<String>,
    /// The steps that end the faults that the item has caused so far.
    undo: Vec<Undo>,
}

impl Shell<'_> {
    pub(super) fn print_menu(&self) -> anyhow::Result<()> {
        for Listed { words, name, does, .. } in &MENU {
            let number = words.get(1).map(|number| format!(" (or {number})")).unwrap_or_default();
            self.voice.say(format!("{}. {name}{number}", words[0]))?;
            self.voice.say(format!("     {does}"))?;
        }
        self.voice.say("Type an item's letter or number. logs, status, why show what came of it.")
    }

    pub(super) fn menu(&mut self, word: &str, answers: &[&str]) -> anyhow::Result<()> {
        let listed = find(word).expect("the word starts an item");
        let _running = Running::new();
        let answers = answers.iter().map(|answer| (*answer).to_owned()).collect();
        let mut item = Item { shell: self, answers, undo: Vec::new() };
        let done = (listed.run)(&mut item);
        item.clean_up(done)
    }
}

impl Item<'_, '_> {
    fn say(&self, text: impl Into<String>) -> anyhow::Result<()> {
        self.shell.voice.announce(text)
    }

    /// Prints a line and runs it.
    fn show(&mut self, text: &str) -> anyhow::Result<()> {
        self.say(format!("> {text}"))?;
        self.shell.step(text)
    }

    /// Waits until a predicate is true. `otherwise` says in words that it is not.
    fn wait(&mut self, predicate: &str, within: &str, otherwise: &str) -> anyhow::Result<()> {
        self.show(&format!("wait {predicate} within {within}")).map_err(|error| {
            if error.is::<Unmet>() {
                anyhow!("{otherwise} within {within}: `explain` says what is wrong")
            } else {
                error
            }
        })
    }

    /// Returns the next answer that was given in advance, or else asks for it.
    fn answer(&mut self, prompt: &str) -> anyhow::Result<String> {
        if let Some(answer) = self.answers.pop_front() {
            return Ok(answer);
        }
        let Shell { world, input, voice, .. } = &mut *self.shell;
        // A signal does not end the wait for an answer.
        input.ask_while(prompt, &mut || {
            undo::give_way_to_signal(&mut **world, voice, &mut self.undo);
            Vec::new()
        })
    }

    /// Refuses the next answer that was given in advance, unless it is one of these choices.
    fn check_choice(&self, choices: &[&'static str]) -> anyhow::Result<()> {
        self.answers.front().map_or(Ok(()), |answer| choice(answer, choices).map(drop))
    }

    /// Returns the choice that the next answer names. A person who mistypes is asked again.
    fn choose(&mut self, prompt: &str, choices: &[&'static str]) -> anyhow::Result<&'static str> {
        loop {
            match choice(&self.answer(prompt)?, choices) {
                Err(error) if self.shell.input.is_person() => self.say(error.to_string())?,
                chosen => return chosen,
            }
        }
    }
}

/// Returns the choice with the first letter of an answer. No answer means the first choice.
fn choice(answer: &str, choices: &[&'static str]) -> anyhow::Result<&'static str> {
    let Some(letter) = answer.chars().next() else { return Ok(choices[0]) };
    let found = choices.iter().find(|choice| choice.starts_with(letter.to_ascii_lowercase()));
    let why = || format!("\"{answer}\" is none of the answers: {}", choices.join(", "));
    found.copied().ok_or_else(|| Failure::new(2, why()).into())
}
