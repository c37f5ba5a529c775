//! Parses a text to a [`Script`], and refuses what can never run.
//!
//! An author gets all errors at once, each with its place. If a word is misspelt, the error
//! suggests the word that was probably meant.
//!
//! - `document` goes through the lines.
//! - `header` and `given` parse what stands before the first step.
//! - `statements`, `faults`, `predicates` and `events` parse the steps.
//! - `facts` knows which names exist and which nodes are down at a line.
//! - `cursor` reads characters, and `words` holds the vocabulary.

mod cursor;
mod document;
mod error;
mod events;
mod facts;
mod faults;
mod given;
mod header;
mod nodes;
mod predicates;
mod statements;
mod words;

pub use error::ScriptError;

use crate::ast::{Script, Step};
use cursor::Cursor;
use facts::Facts;
use nodes::Statement;
use statements::Parsed;

/// The longest script, with its golden text, in bytes.
pub const SCRIPT_BYTES_MAX: usize = 8 << 20;

/// Parses a script.
///
/// # Errors
/// The errors in the script, in the order of the lines: at least one, at most 20. The author must
/// correct them before anything can run.
pub fn parse(text: &str) -> Result<Script, Vec<ScriptError>> {
    document::read(text)
}

/// Returns the names that a `mutant` line can have.
pub fn mutant_names() -> impl Iterator<Item = &'static str> {
    words::MUTANTS.iter().map(|(name, _)| *name)
}

/// Parses one line of an interactive shell, for a cluster of `nodes` nodes. It does not check
/// whether variables, requests and marks exist, or which nodes are down. The runner does that.
///
/// # Errors
/// The first error in the line. Blocks, `end` and header words are refused.
pub fn parse_step(line: &str, nodes: u8) -> Result<Step, ScriptError> {
    let mut cursor = Cursor::new(1, line);
    if line.trim().contains('\n') {
        let found = cursor.raw();
        return Err(cursor.error(1, &found, "expected a single line".to_owned().into()));
    }
    let (text, column, found) = (cursor.text(), cursor.column(), cursor.raw());
    let place = cursor.clone();
    let mut facts = Facts::new(nodes, true);
    match Statement::new(cursor, &mut facts).read()? {
        Parsed::Step(kind) => Ok(Step { line: 1, text, kind }),
        Parsed::Trace { .. }
        | Parsed::Fork(_)
        | Parsed::Branch(_)
        | Parsed::Close
        | Parsed::End => {
            let message = format!("{} needs a script", error::quoted(&found));
            Err(place.error(column, &found, message.into()))
        }
    }
}
