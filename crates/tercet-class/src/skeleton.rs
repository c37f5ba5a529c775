//! The files that `tercet lab new` gives a student: a node that speaks the protocol, and knows nothing
//! of Raft.

/// The assignment, with the whole protocol.
pub const ASSIGNMENT: &str = include_str!("../../../docs/teach/assignment.md");

/// A skeleton in one language.
#[derive(Clone, Copy, Debug)]
pub struct Skeleton {
    /// The name of the language, in small letters.
    pub language: &'static str,
    /// The names and the texts of its files. The student works on the first.
    pub files: &'static [(&'static str, &'static str)],
    /// The command that compiles it, if it needs one.
    pub build: Option<&'static str>,
    /// The command that runs it.
    pub run: &'static str,
}

macro_rules! files {
    ($language:literal: $($name:literal)*) => {
        &[$(($name, include_str!(concat!("../skeletons/", $language, "/", $name)))),*]
    };
}

/// All skeletons.
pub const SKELETONS: [Skeleton; 3] = [
    Skeleton {
        language: "python",
        files: files!("python": "node.py"),
        build: None,
        run: "python3 node.py",
    },
    Skeleton {
        language: "javascript",
        files: files!("javascript": "node.js"),
        build: None,
        run: "node node.js",
    },
    Skeleton {
        language: "java",
        files: files!("java": "Node.java" "Json.java"),
        build: Some("javac *.java"),
        run: "java Node",
    },
];
