//! The commands that set up a cluster: its file, its machines and its tokens.

pub(crate) mod args;
pub(crate) mod config_check;
pub(crate) mod doctor;
pub(crate) mod form;
pub(crate) mod init;
pub(crate) mod install;
pub(crate) mod token;
