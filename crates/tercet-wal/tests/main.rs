//! The tests of the log, on disks in memory and on real disks. They are one program, so that it is
//! linked only once.
#![allow(clippy::unwrap_used, reason = "a test fails loudly")]
#![allow(clippy::print_stderr, clippy::print_stdout, reason = "a test reports to people")]

mod contradictions;
mod crash;
mod damage;
mod dry_run;
mod edges;
mod file_disk;
mod format;
mod limits;
mod long_log;
mod mem_disk;
mod records;
mod repair;
mod summary;
mod support;
mod trim;
mod unsynced;
