//! The bugs of crates/tercet-seeded, each with the runs that must find it (`swarm::Preset`).
//!
//! Without a bug these runs find nothing. With one (`cargo xtask seeded-bugs`) the test prints how
//! many seeds it took, and which invariant was broken.

use tercet_raft::Profile;
use tercet_seeded::Bug;
use tercet_sim::swarm::{self, Limits, Options, Preset, Trial};

use crate::support::share;

/// Returns the kind of run that must find a bug.
fn lives(bug: Bug) -> (Preset, Limits) {
    let paper = Limits { profile: Some(Profile::Paper), ..Limits::default() };
    match bug {
        Bug::CutBehindAppend | Bug::ForgetVoteOnStepDown => {
            (Preset::LateMessages, Limits::default())
        }
        Bug::OldReplyRaisesMatch => (Preset::Peace(Trial::LateAnswer), Limits::default()),
        Bug::CountVoteMessages => (Preset::SplitVotes, paper),
        Bug::CommitOldTerms => (Preset::ShortReigns, paper),
        Bug::ReadBeforeOwnCommit => (Preset::ShortReigns, Limits::default()),
        Bug::ReadWithoutRound => (Preset::DeposedLeaders, Limits::default()),
        Bug::CutAtBadChecksum => (Preset::DamagedLogs, Limits::default()),
        Bug::WipedVotes
        | Bug::RejoinAtCommit
        | Bug::RejoinAtEnd
        | Bug::RejoinByOldReadmit
        | Bug::RejoinWithoutTerm
        | Bug::RejoinUncommitted => (Preset::LostMemories, Limits::default()),
        Bug::TrimmedIsAbsent
        | Bug::HeadWithoutReadmits
        | Bug::HeadAfterSegments
        | Bug::TrimWhenAppended => (Preset::TrimmedLogs, Limits::default()),
        Bug::NoDirectorySync => (Preset::Peace(Trial::PowerCut), Limits::default()),
        Bug::NoCheckQuorum => (Preset::Peace(Trial::DeafLeader), Limits::default()),
        Bug::NoPreVote => (Preset::Peace(Trial::NodeReturns), Limits::default()),
        Bug::BeatWhileStalled => (Preset::Peace(Trial::StalledLeader), Limits::default()),
        Bug::VoteBeforeSync
        | Bug::AckBeforeSync
        | Bug::NoLogCheck
        | Bug::IndexBeforeTerm
        | Bug::RefusalRaisesMatch
        | Bug::IgnoreSyncError
        | Bug::RetrySync
        | Bug::ForgetIdsOnStart
        | Bug::ForgetIdsOnFollowers => (Preset::Busy, Limits::default()),
        // Some of these bugs need a rare order of events, and a scenario finds them
        // (xtask/src/seeded.rs).
        Bug::ChangeBeforeOwnCommit
        | Bug::ChangesAtOnce
        | Bug::StrictlyOut
        | Bug::VoteForSlot
        | Bug::StartWithoutHead
        | Bug::TrimBeyondCommit
        | Bug::CountByOldMembers
        | Bug::ReadmitTwice
        | Bug::AbsentFromAnyone
        | Bug::OutUncommitted
        | Bug::ChangesBelowFloor => (Preset::ChangingMembers, Limits::default()),
    }
}

fn draw(bug: Bug, seed: u64) -> Options {
    let (preset, limits) = lives(bug);
    preset.draw(seed, &limits)
}

fn number_of(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Searches from several starting seeds for a bug. `cargo xtask seeded-bugs` reads the printed
/// lines.
fn search(bug: Bug) {
    let starts = number_of("TERCET_SEEDED_STARTS").unwrap_or(5);
    let most = number_of("TERCET_SEEDED_BUDGET").unwrap_or(1_000);
    // A panic of a replica counts as a find, and is printed below in one line.
    std::panic::set_hook(Box::new(|_| {}));
    for start in 0..starts {
        let first = 1_000_000 * (start + 1);
        let failure = |seed| Some((seed, swarm::run(&draw(bug, first + seed)).failure?));
        match (0..most).find_map(failure) {
            Some((seed, failure)) => {
                let words: String = failure.violation.facts.chars().take(160).collect();
                let words = words.replace('\n', " ");
                println!("found\t{}\t{}\t{words}", seed + 1, failure.violation.invariant);
            }
            None => println!("missed\t{most}"),
        }
    }
    let _ = std::panic::take_hook();
}

/// A check that reports violations of a correct program would prove nothing.
#[test]
fn only_a_seeded_bug_is_found() {
    if let Some(bug) = Bug::ALL.iter().find(|bug| tercet_seeded::has(**bug)) {
        return search(*bug);
    }
    for (bug, first) in Bug::ALL.iter().zip((0..).step_by(100)) {
        for seed in share(first..first + 24) {
            let failure = swarm::run(&draw(*bug, seed)).failure;
            assert_eq!(failure, None, "seed {seed}: {}", bug.about());
        }
    }
}
