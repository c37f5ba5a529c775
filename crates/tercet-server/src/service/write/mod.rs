//! The way of a write: `intake` admits it, `operations` checks it, and `submit` takes it to the
//! leader.

mod audit;
pub(crate) mod intake;
pub(crate) mod operations;
pub(crate) mod submit;
pub(crate) mod tombstones;
