//! Tells whoever has deleted a node's files which command shows what they expected to see.
//!
//! The node says what has happened (`tercet-server/src/driver/files.rs`). Only the program knows where
//! that is read, and so which command works there.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

/// A loss of files, and the item of the lab sheet that people try to see by it.
struct Loss {
    /// The first words of the node's sentence.
    begins: &'static str,
    advice: &'static str,
    /// The line of the lab's menu.
    item: &'static str,
    scenario: &'static str,
}

const LOSSES: [Loss; 2] = [
    Loss {
        begins: "values.log was missing or differed from the log",
        advice: "So the leader has nothing to repair. Item D of the lab sheet deletes the log itself, \
                 and shows back-tracking",
        item: "D",
        scenario: "log-deleted-trust",
    },
    Loss {
        begins: "this node has an empty log in a cluster that exists already",
        advice: "So it is no candidate, and nobody refuses it. Item F of the lab sheet needs a \
                 leader, and shows a candidate that is refused for its old log",
        item: "F",
        scenario: "best-log-wins",
    },
];

/// The place where a person reads the advice.
#[derive(Clone, Debug)]
pub(crate) enum Place {
    /// The window of `tercet node`. The text has the flags by which a command finds its cluster.
    Window(String),
    /// The prompt of `tercet dev --lab`.
    LabPrompt,
    /// Any place whose nodes cannot run the menu: they lack the lab, or are fewer than three.
    Elsewhere,
}

impl Place {
    /// Returns the advice that follows a sentence of a node, if any does.
    pub(crate) fn advice(&self, sentence: &str) -> Option<String> {
        let Loss { advice, item, scenario, .. } =
            LOSSES.iter().find(|loss| sentence.starts_with(loss.begins))?;
        Some(match self {
            Self::Window(flags) => format!("{advice}. In another window: tercet do {item}{flags}"),
            Self::LabPrompt => format!("{advice}. At this prompt: {item}"),
            Self::Elsewhere => format!("{advice}. In another window: tercet lab play {scenario}"),
        })
    }
}

/// The logs of the nodes of `tercet dev`, which nobody watches.
pub(crate) struct NodeLogs {
    /// The file of each node that there can be, and how many of its bytes are read.
    files: Vec<(PathBuf, u64)>,
    place: Place,
}

impl NodeLogs {
    /// Begins at the ends of the logs. So it must be called before the nodes start.
    pub(crate) fn new(dir: &Path, place: Place) -> Self {
        let file = |slot| {
            let path = dir.join(format!("n{slot}.log"));
            let length = path.metadata().map_or(0, |found| found.len());
            (path, length)
        };
        Self { files: (1..=7).map(file).collect(), place }
    }

    /// Returns the losses that the nodes have logged since the last call, each with its advice.
    pub(crate) fn news(&mut self) -> Vec<String> {
        let mut news = Vec::new();
        for (slot, (path, read)) in (1..).zip(&mut self.files) {
            // A node that never ran has no log.
            let text = new_lines(path, read).unwrap_or_default();
            let sentences = text.lines().filter_map(|line| {
                LOSSES.iter().find_map(|loss| Some(&line[line.find(loss.begins)?..]))
            });
            for sentence in sentences {
                news.push(format!("n{slot}: {sentence}"));
                news.extend(self.place.advice(sentence));
            }
        }
        news
    }
}

/// Returns the whole lines of a file after the first `read` bytes, and counts them as read.
fn new_lines(path: &Path, read: &mut u64) -> std::io::Result<String> {
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    if file.metadata()?.len() < *read {
        *read = 0;
    }
    file.seek(SeekFrom::Start(*read))?;
    file.read_to_end(&mut bytes)?;
    bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1));
    *read += bytes.len() as u64;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use tercet_lab::{library, parse};

    use super::*;

    #[test]
    fn the_item_and_the_scenario_of_a_loss_are_the_same() {
        for Loss { advice, item, scenario, .. } in LOSSES {
            let found = library::SCENARIOS.iter().find(|it| it.name == scenario).unwrap();
            assert!(parse(found.text).unwrap().header.title.starts_with(&format!("{item}. ")));
            assert!(advice.contains(&format!("Item {item} ")));
        }
    }

    #[test]
    fn a_loss_is_told_once_when_its_line_is_whole_and_never_from_an_earlier_run() {
        let dir = tempfile::tempdir().unwrap();
        let line = format!("12:00 INFO {}: in wal\n", LOSSES[0].begins);
        let log = |text: String| std::fs::write(dir.path().join("n2.log"), text).unwrap();
        log(line.clone());
        let mut logs = NodeLogs::new(dir.path(), Place::LabPrompt);
        log(line.clone() + line.trim_end());
        assert!(logs.news().is_empty());
        log(line.repeat(2));
        let news = logs.news();
        assert_eq!(news[0], format!("n2: {}: in wal", LOSSES[0].begins));
        assert!(news[1].ends_with("At this prompt: D") && news.len() == 2, "{news:?}");
        assert!(logs.news().is_empty());
    }
}
