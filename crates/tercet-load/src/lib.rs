//! The load generator of `tercet bench`.
//!
//! It is a crate of its own because it must be optimised, while the rest of the command line must
//! compile quickly.

mod load;
mod measure;
mod threads;

pub use load::{Load, NamedStream, Operation, Running, STAMP};
pub use measure::{Measured, SampleSink, Samples, Second, per_second};
pub use threads::{Thread, Threads};
