//! Tests of complete replicas in the simulator. They are one program, which is linked only once.
#![allow(clippy::unwrap_used, reason = "a test fails loudly")]
#![allow(clippy::print_stderr, clippy::print_stdout, reason = "a test reports to people")]

mod addresses;
mod checker;
mod clients;
mod copies;
mod determinism;
mod duplicates;
mod forming;
mod histories;
mod lagging;
mod members;
mod migration;
mod producers;
mod quarantined;
mod reads;
mod recover;
mod refusals;
mod restore;
mod retention;
mod scrub;
mod second_log;
mod seeded;
mod slow_disks;
mod sources;
mod streams;
mod support;
mod swarm;
mod tables;
mod trim;
mod undecodable;
mod units;
mod unrepairable;
mod values;
mod versions;
