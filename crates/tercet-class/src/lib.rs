//! Runs a student's own Raft node in the lab, and grades it.
//!
//! The student's program is a function from inputs to answers, one line of JSON each
//! (docs/teach/assignment.md). The lab owns time, randomness, the network and the disk, so a script gives
//! the same run every time.
//!
//! ```text
//!  grade ──► stages, random ──► tercet_lab::run ──► cluster ──► process ──► the program
//!    │       which scripts      executes steps      │    │
//!    └─► shrink                          network ◄──┘    └──► referee: is this answer allowed?
//! ```
//!
//! Correct nodes differ in what they send and when. So the grade never compares a run with an
//! expected one: it checks each answer against the [rules](Rule) of the paper. The [`Score`] counts
//! each broken rule once, and asks which basic [tasks](Task) a node does in spite of them.

mod allowed;
mod answer;
mod cluster;
mod events;
mod finding;
pub mod grade;
mod network;
mod process;
mod processes;
mod program;
mod protocol;
mod random;
mod record;
mod referee;
mod rule;
mod score;
mod shrink;
pub mod skeleton;
mod stages;
mod stderr;
mod tasks;
mod verdict;

pub use allowed::Allowed;
pub use answer::check_answer;
pub use finding::Finding;
pub use process::end_all;
pub use program::{Expectations, Program, Unrunnable, scenarios, shell_word, supports};
pub use rule::{Rule, Weight};
pub use score::Score;
pub use stages::{STAGES, Stage};
pub use tasks::Task;
pub use verdict::{Example, Failure, Verdict};
