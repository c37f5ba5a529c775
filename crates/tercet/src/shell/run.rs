//! Runs the lines of a program: the arguments of `tercet do`, and the input of `tercet dev --temp --json`.

use serde_json::json;
use tercet_lab::ast::ClientState;

use super::input::{Completions, Entered, Input as _, NoInput, PipedInput};
use super::menu::is_item;
use super::voice::Said;
use super::{Line, Next, Shell, Voice, World};
use crate::output::{self, Failure};

/// The result of one line.
#[derive(Debug)]
struct Ended {
    /// The exit code of the program if it ends after this line.
    code: u8,
    error: Option<String>,
}

impl Ended {
    fn of(result: anyhow::Result<Next>, said: &Said, is_checked: bool) -> Self {
        let told = match said.answer {
            Some(ClientState::Unknown) => 4,
            Some(ClientState::Refused) => 3,
            Some(ClientState::Ok | ClientState::Waiting) | None => 0,
        };
        match result {
            // These lines fail by themselves if something is not as expected.
            Ok(_) if is_checked => Self { code: 0, error: None },
            Ok(_) => Self { code: told, error: None },
            Err(error) => {
                let code = error.downcast_ref::<Failure>().map_or(1, |failure| failure.code);
                Self { code: if told > 0 { told } else { code }, error: Some(format!("{error:#}")) }
            }
        }
    }
}

/// Runs lines until one fails, and returns the exit code. With `--json`, it prints one object for
/// each line.
pub(crate) fn do_lines(
    world: &mut dyn World,
    voice: &Voice,
    lines: &[String],
) -> anyhow::Result<u8> {
    let mut input = NoInput;
    let mut shell = Shell::new(world, &mut input, voice.clone());
    // All lines are parsed before the first one runs.
    for text in lines {
        shell
            .understand(text)
            .map_err(|error| Failure::new(2, format!("\"{text}\": {error:#}")))?;
    }
    voice.take();
    for text in lines {
        match run_line(&mut shell, text)? {
            (0, Next::Go) => {}
            (code, _) => return Ok(code),
        }
    }
    Ok(0)
}

/// Answers each line of standard input with one JSON object, also if it fails.
pub(crate) fn answer_lines(world: &mut dyn World, voice: &Voice) -> anyhow::Result<()> {
    let (mut lines, mut input) = (PipedInput::new(), NoInput);
    let mut shell = Shell::new(world, &mut input, voice.clone());
    while let Entered::Line(text) = lines.line("", &Completions::default(), &mut Vec::new)? {
        shell.world.news().into_iter().try_for_each(|news| voice.say(news))?;
        if run_line(&mut shell, &text)?.1 == Next::Quit {
            break;
        }
    }
    Ok(())
}

/// Runs a line, and prints its object or its error. Returns its exit code.
fn run_line(shell: &mut Shell<'_>, text: &str) -> anyhow::Result<(u8, Next)> {
    let is_checked = match shell.understand(text) {
        Ok(Line::Step(_)) => text.contains("->"),
        // An item of the menu stages a failure, so that a lost answer can belong to it.
        Ok(Line::Own(words)) => words.first().is_some_and(|word| is_item(word)),
        Ok(Line::Nothing) | Err(_) => false,
    };
    let result = shell.line(text);
    let next = *result.as_ref().unwrap_or(&Next::Go);
    if result.as_ref().is_err_and(output::is_broken_pipe) {
        return Ok((0, Next::Quit));
    }
    let said = shell.voice.take();
    let ended = Ended::of(result, &said, is_checked);
    if shell.voice.is_json() {
        let answer = said.answer.map(|answer| match answer {
            ClientState::Ok => "ok",
            ClientState::Waiting => "waiting",
            ClientState::Refused => "refused",
            ClientState::Unknown => "unknown",
        });
        let object = json!({"command": text, "ok": ended.code == 0, "code": ended.code, "answer": answer,
            "said": said.sentences, "data": said.data, "error": ended.error});
        output::line(object.to_string())?;
    } else if let Some(error) = &ended.error {
        output::error(error);
    }
    Ok((ended.code, next))
}
