//! The commands that watch a running cluster, and change it.

pub(crate) mod args;
pub(crate) mod clean;
pub(crate) mod members;
pub(crate) mod status;
pub(crate) mod transactions;
pub(crate) mod transfer;
pub(crate) mod trim;
pub(crate) mod upgrade;
