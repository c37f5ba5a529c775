//! The commands that append, read and look for records.

pub(crate) mod args;
pub(crate) mod clients;
pub(crate) mod pipe;
pub(crate) mod read;
pub(crate) mod search_args;
pub(crate) mod submit;
mod submit_lines;
