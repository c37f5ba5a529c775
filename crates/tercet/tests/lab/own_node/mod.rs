//! Tests of `tercet lab grade` and of the other commands that run a student's node. The nodes are in
//! `crates/tercet-class/tests/nodes/`.
#![allow(clippy::unwrap_used, reason = "a helper that fails ends its test")]

mod class;
mod commands;
mod correct;
mod mistakes;
mod protocol;
mod ranking;
mod weights;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use serde_json::Value;
use tempfile::TempDir;

use super::scenarios::text;
use crate::TERCET;

/// The interpreter itself: a version manager's wrapper would take most of the time of these tests.
static PYTHON: LazyLock<String> = LazyLock::new(|| {
    let asked = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output();
    text(&asked.unwrap().stdout).trim().to_owned()
});

/// The mistake of Figure 8.
const OLD_TERMS: (&str, &str) = (" or self.term_at(stored) != self.term", "");

/// A node that resets its timer whenever it adopts a higher term, as etcd does.
const ETCDS_TIMER: (&str, &str) = (
    "self.save(\"term\", \"voted\")\n            self.follow(None)",
    "self.save(\"term\", \"voted\")\n            self.follow(None); self.reset_timer()",
);

fn class_file(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tercet-class").join(path)
}

/// A student's directory.
struct Student(TempDir);

/// The exit code of a command, and all that it printed.
#[derive(PartialEq, Eq, Debug)]
struct Said(i32, String);

impl Said {
    #[track_caller]
    fn expect(&self, code: i32, words: &[&str]) -> &Self {
        let Self(found, said) = self;
        assert_eq!(*found, code, "{said}");
        words.iter().for_each(|word| assert!(said.contains(word), "no {word:?} in\n{said}"));
        self
    }

    fn json(&self) -> Value {
        serde_json::from_str(&self.1).unwrap_or_else(|error| panic!("{error}: {}", self.1))
    }
}

impl Student {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Returns a student whose `node.py` is the correct one with these edits.
    fn with(edits: &[(&str, &str)]) -> Self {
        let student = Self::new();
        student.edit(edits);
        student
    }

    fn edit(&self, edits: &[(&str, &str)]) {
        let mut node = std::fs::read_to_string(class_file("tests/nodes/node.py")).unwrap();
        for (old, new) in edits {
            assert_eq!(node.matches(old).count(), 1, "{old}");
            node = node.replace(old, new);
        }
        self.write("node.py", &node);
    }

    fn write(&self, name: &str, content: &str) {
        std::fs::write(self.0.path().join(name), content).unwrap();
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    /// Returns `tercet lab` with these words. The word `PY` stands for the command of `node.py`.
    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(TERCET);
        command.arg("lab").current_dir(self.0.path()).stdin(Stdio::null());
        command.env("TMPDIR", self.0.path()).env_remove("PYTHONUNBUFFERED");
        for word in words.split_whitespace() {
            match word {
                "PY" => command.args([&PYTHON, "-S", "node.py"]),
                word => command.arg(word),
            };
        }
        command
    }

    fn lab(&self, words: &str) -> Said {
        let output = self.command(words).output().unwrap();
        Said(output.status.code().unwrap(), text(&[output.stdout, output.stderr].concat()))
    }

    fn shell(&self, line: &str) {
        let status = Command::new("sh").args(["-c", line]).current_dir(self.0.path()).status();
        assert!(status.unwrap().success(), "{line}");
    }
}

/// Returns whether to grade every variant and every mistake, and not only one of each kind.
fn is_full() -> bool {
    ["TERCET_FULL", "TERCET_E2E_SCALE"].iter().any(|name| std::env::var_os(name).is_some())
}
