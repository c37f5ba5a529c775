//! The scenarios that are compiled into the program: the files in `scenarios/`.

/// A scenario of the library.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize)]
pub struct Scenario {
    /// The name of its file, without `.lab`.
    pub name: &'static str,
    /// The number of its chapter in the course, from 1.
    pub chapter: u8,
    /// The title of that chapter.
    pub theme: &'static str,
    /// One sentence that says what the chapter teaches.
    pub teaches: &'static str,
    /// The text of the script.
    pub text: &'static str,
}

macro_rules! scenarios {
    ($($chapter:literal $theme:literal $teaches:literal: $($name:literal)*;)*) => {
        &[$($(Scenario {
            name: $name,
            chapter: $chapter,
            theme: $theme,
            teaches: $teaches,
            text: include_str!(concat!("../../../scenarios/", $name, ".lab")),
        }),*),*]
    };
}

/// All scenarios, in the order in which one would study them, chapter by chapter.
pub const SCENARIOS: &[Scenario] = scenarios! {
    1 "Start here" "Three nodes keep one log, and go on when one of them crashes.":
        "first-steps";
    2 "The lab sheet" "Items A to F of the classic lab: elections, crashes and the repair of logs.":
        "election" "leader-change" "leader-crash-divergent-logs" "log-deleted-trust" "rejoin-rounds"
        "best-log-wins";
    3 "Elections" "How a term gets at most one leader, and what pre-vote adds.":
        "split-vote" "rivals" "ignore-log-in-votes" "vote-survives-a-crash"
        "term-inflation" "pre-vote-stops-it" "fast-failover";
    4 "Entries on their way" "How an entry reaches a majority, even if messages are lost, late or doubled.":
        "commit-lag" "quorum-and-no-quorum" "replication-failure-heals"
        "late-and-doubled-messages" "late-messages-truncate-always";
    5 "Logs that differ" "How a leader finds where a follower's log diverges, and repairs it.":
        "long-private-tail" "figure-7" "figure-7-fast-backup" "slow-backup-cases"
        "fast-backup-cases" "slow-backup" "fast-backup";
    6 "When an entry is committed" "Why a majority of copies is not always enough to commit an entry.":
        "figure-8" "figure-8-e" "figure-8-without-the-rule" "power-cut" "power-cut-modern";
    7 "Networks that are cut" "What leaders and clients see in full, partial and one-way partitions.":
        "zombie-leader" "both-sides-of-a-partition" "partial-partition" "partial-partition-modern"
        "asymmetric-partition" "flapping-link";
    8 "Clients" "How a retry is applied only once, and how a read avoids stale data.":
        "lost-reply" "lost-reply-without-sessions" "stale-read" "read-index";
    9 "Disks and clocks" "What slow, full or damaged disks and jumping clocks do to a cluster.":
        "slow-disk-leader" "disk-full" "clock-jump" "torn-tail" "log-deleted"
        "log-deleted-while-running";
    10 "Nodes that lost their state" "Why a node that lost its disk must not vote until it is readmitted.":
        "vote-lost" "wiped-plus-one-down-trust" "wiped-plus-one-down"
        "readmission-old-vote-trust" "readmission-old-vote";
    11 "Logs that are trimmed" "How old entries are deleted, and how a node that missed them catches up.":
        "behind-the-head" "wiped-behind-the-head" "retry-after-trim" "trim-cut-by-a-new-leader"
        "trim-under-load";
    12 "Members that change" "How nodes are added, replaced and removed while the cluster runs.":
        "add-a-node" "grow-3-to-5-under-load" "shrink-5-to-3" "replace-a-dead-machine"
        "replace-one-that-lives" "remove-the-leader" "removed-while-down" "slot-used-again"
        "change-into-a-corner";
    13 "The rules for changes" "Why membership changes one node at a time, and what breaks otherwise.":
        "two-slots-at-once-trust" "two-slots-at-once" "bug-of-2015-trust" "bug-of-2015"
        "promoted-and-does-not-know-it" "out-by-an-uncommitted-entry" "wiped-during-a-change";
};

/// Returns the scenarios of each chapter, in order. No chapter is empty.
pub fn chapters() -> impl Iterator<Item = &'static [Scenario]> {
    SCENARIOS.chunk_by(|one, next| one.theme == next.theme)
}

/// Returns the scenario with this name.
pub fn find(name: &str) -> Option<&'static Scenario> {
    SCENARIOS.iter().find(|scenario| scenario.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chapters_are_numbered_in_order_and_say_what_they_teach() {
        for (chapter, number) in chapters().zip(1..) {
            let Scenario { theme, teaches, .. } = chapter[0];
            assert!(chapter.iter().all(|scenario| scenario.chapter == number), "{theme}");
            assert!(teaches.ends_with('.') && teaches.len() <= 80, "{teaches}");
        }
    }
}
