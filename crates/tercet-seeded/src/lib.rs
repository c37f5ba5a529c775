//! Seeded bugs: known mistakes of similar systems, which can be switched on at the place in the
//! code where they would occur. They prove that the checks can fail. `cargo xtask seeded-bugs`
//! switches them on one at a time, and counts how many seeds the checks need to find each of them.
//!
//! In a release build [`has`] is a constant `false`, so the compiler removes the bugs from the
//! program. In a build with debug assertions, the environment variable `TERCET_SEEDED_BUG` selects
//! one bug by its number, for example `4b`. The program reads the variable once.
//!
//! Six of these bugs break a rule that the lab can also switch off at run time. They are put in by
//! `tercet_raft::Rules`.

macro_rules! bugs {
    ($($name:ident = $number:literal $about:literal,)*) => {
        /// The seeded bugs.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Bug {
            $(#[doc = $about] $name,)*
        }

        impl Bug {
            /// All seeded bugs.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the number that selects the bug.
            pub const fn number(self) -> &'static str {
                match self {
                    $(Self::$name => $number,)*
                }
            }

            /// Returns a description of the mistake.
            pub const fn about(self) -> &'static str {
                match self {
                    $(Self::$name => $about,)*
                }
            }
        }
    };
}

bugs! {
    VoteBeforeSync = "1" "a vote is not synced before the reply",
    AckBeforeSync = "2" "entries are acknowledged before they are synced",
    CommitOldTerms = "3" "an entry of an older term is committed by counting (Figure 8)",
    NoLogCheck = "4a" "votes are given whatever the candidate's log holds",
    IndexBeforeTerm = "4b" "logs are compared by index before term",
    CountVoteMessages = "5" "votes are counted as messages, not as a set",
    ForgetVoteOnStepDown = "6" "the vote is cleared on stepping down in the same term",
    CutBehindAppend = "7" "any AppendEntries cuts the log behind its last entry",
    OldReplyRaisesMatch = "8a" "a reply of an older term raises the match index",
    RefusalRaisesMatch = "8b" "a refusal raises the match index",
    WipedVotes = "9" "a wiped node comes back as a plain voter",
    RejoinAtCommit = "10a" "a wiped node votes again when it has caught up to the commit index",
    RejoinAtEnd = "10b" "a wiped node votes again when it has the leader's whole log",
    RejoinByOldReadmit = "11a" "the Readmit of an older incarnation is accepted",
    RejoinWithoutTerm = "11b" "a readmitted node has not stored the leader's term and its vote",
    RejoinUncommitted = "11c" "a Readmit that is not committed is accepted",
    CutAtBadChecksum = "12" "the log is cut at the first bad checksum",
    IgnoreSyncError = "13a" "a sync that failed counts as done",
    RetrySync = "13b" "a sync that failed is tried again",
    NoDirectorySync = "13c" "the directory is not synced after a file was made in it",
    NoCheckQuorum = "14a" "a leader goes on without hearing from a majority",
    NoPreVote = "14b" "nodes campaign without asking first",
    ReadBeforeOwnCommit = "15a" "a read is served before the leader committed an entry of its own",
    ReadWithoutRound = "15b" "a read is served without a round of heartbeats",
    ForgetIdsOnStart = "16a" "known requests are forgotten by a restart",
    ForgetIdsOnFollowers = "16b" "requests are known to the leader alone that took them",
    BeatWhileStalled = "17" "heartbeats go on while the disk stalls",
    TrimmedIsAbsent = "18a" "a node says of a trimmed entry that it never had it",
    HeadWithoutReadmits = "18b" "the head of a trimmed log does not say which disks may vote",
    HeadAfterSegments = "18c" "segments are deleted before the head of the log is durable",
    StartWithoutHead = "18d" "a node with a trimmed log starts with the first members",
    TrimWhenAppended = "18e" "a node trims its log by an entry that is not committed",
    TrimBeyondCommit = "18f" "a leader trims entries that are not committed",
    ChangeBeforeOwnCommit = "19a" "a leader changes members before it committed an entry of its own",
    ChangesAtOnce = "19b" "a leader changes members while an earlier change is uncommitted",
    StrictlyOut = "19c" "a node that an uncommitted entry takes out does not campaign",
    VoteForSlot = "19d" "a vote is for a slot, whichever disk of it asks",
    CountByOldMembers = "19e" "a leader counts copies by the members before a change",
    ReadmitTwice = "19f" "a disk that is out is readmitted again",
    AbsentFromAnyone = "19g" "a learner's answer that it lacks an entry counts in a repair",
    OutUncommitted = "19h" "a node gives up its log because of an uncommitted entry",
    ChangesBelowFloor = "19i" "changes of the members from before a recovery count after it",
}

/// Returns whether this bug is switched on. In this build none is.
#[cfg(not(debug_assertions))]
pub const fn has(_bug: Bug) -> bool {
    false
}

/// Returns whether this bug is switched on.
///
/// # Panics
/// If `TERCET_SEEDED_BUG` is not the number of a bug.
#[cfg(debug_assertions)]
pub fn has(bug: Bug) -> bool {
    static CHOSEN: std::sync::OnceLock<Option<Bug>> = std::sync::OnceLock::new();
    let choose = || {
        let number = std::env::var("TERCET_SEEDED_BUG").ok()?;
        let found = Bug::ALL.iter().copied().find(|bug| bug.number() == number);
        Some(found.unwrap_or_else(|| panic!("there is no seeded bug {number}")))
    };
    *CHOSEN.get_or_init(choose) == Some(bug)
}
