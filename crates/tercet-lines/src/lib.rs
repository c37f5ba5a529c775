//! Records as lines of text, in both directions. It knows no command, terminal or exit code.
//!
//! ```text
//!  records ─► format, forms ─► lines          lines ─► input, parse ─► append ─► requests
//! ```
//! This is all that the commands do for each record. It is a crate of its own so that it is
//! optimised, which the rest of the command line is not.

mod append;
mod format;
mod forms;
mod input;
mod parse;

pub use self::append::{Acknowledged, Appender, Refused, Target};
pub use self::format::{Fields, LineFormat, Style, TopicPartition, value_to_json};
pub use self::forms::{Form, Forms};
pub use self::input::{Batch, Input, Line, Syntax, value_of};
