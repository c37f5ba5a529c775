//! Runs the seeds of a preset until one violates an invariant. `cargo xtask seeded-bugs` builds this
//! program again for each bug, so it depends on nothing but the simulator.
#![allow(clippy::print_stdout, reason = "the output is the result")]

use std::error::Error;

use tercet_raft::Profile;
use tercet_sim::swarm::{self, Limits, Preset};

const USAGE: &str = "usage: first-failure PRESET any|paper FIRST_SEED COUNT";

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name, profile, first, count] = &arguments[..] else { return Err(USAGE.into()) };
    let Some(preset) = Preset::all().find(|preset| format!("{preset:?}") == *name) else {
        return Err(format!("the presets are {:?}", Vec::from_iter(Preset::all())).into());
    };
    let profile = match profile.as_str() {
        "any" => None,
        "paper" => Some(Profile::Paper),
        _ => return Err(USAGE.into()),
    };
    let limits = Limits { profile, ..Limits::default() };
    for (tried, seed) in (1..=count.parse::<u64>()?).zip(first.parse()?..) {
        if let Some(failure) = swarm::run(&preset.draw(seed, &limits)).failure {
            println!("{tried} seeds\nVIOLATED by seed {seed}: {}", failure.violation);
            return Ok(());
        }
    }
    println!("{count} seeds\nnothing is violated");
    Ok(())
}
