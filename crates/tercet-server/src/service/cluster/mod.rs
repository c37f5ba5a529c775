//! The requests about the cluster itself: forming it, changing it, and asking who uses it.

pub(crate) mod admin;
pub(crate) mod clients;
mod form;
pub(crate) mod readiness;
