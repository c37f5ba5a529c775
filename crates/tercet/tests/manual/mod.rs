//! The commands and programs of the manual, run as they stand there.

pub(crate) mod documents;
mod on_call;
mod recipes;
mod runbook;
