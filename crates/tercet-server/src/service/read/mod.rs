//! The way of a read: each protocol reads through a `cursor`, and the readers at the end of a
//! stream share a `fanout`. `topic` reads many partitions at once.

pub(crate) mod cursor;
pub(crate) mod fanout;
mod held_back;
pub(crate) mod search;
mod streams;
pub(crate) mod topic;
