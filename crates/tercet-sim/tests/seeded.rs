//! The control for `seeded-bugs/`: without a bug, the runs that must find one find nothing. A check
//! that reports violations of a correct program would prove nothing.

use tercet_raft::Profile;
use tercet_sim::swarm::{self, Limits, Preset};

use crate::support::share;

/// A patch names a preset, and may ask for the profile of the paper.
#[test]
fn no_preset_finds_a_bug_that_is_not_there() {
    for profile in [None, Some(Profile::Paper)] {
        let limits = Limits { profile, ..Limits::default() };
        for (preset, first) in Preset::all().zip((0..).step_by(100)) {
            for seed in share(first..first + 40) {
                let failure = swarm::run(&preset.draw(seed, &limits)).failure;
                assert_eq!(failure, None, "seed {seed} of {preset:?}, {profile:?}");
            }
        }
    }
}
