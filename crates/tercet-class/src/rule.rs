//! The rules that a node is graded by, each with its name, its source, its weights and its sentence.

/// How much a broken rule matters. The gravest is the greatest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Weight {
    /// The node differs from the paper, and that does no harm.
    Deviation,
    /// The cluster can stall, but nothing that is committed is at risk.
    Progress,
    /// A committed value can be lost or changed, or a client can be told something false.
    Safety,
}

impl Weight {
    /// Returns the name. Teachers' scripts rely on it, so it never changes.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Deviation => "deviation",
            Self::Progress => "progress",
            Self::Safety => "safety",
        }
    }
}

macro_rules! rules {
    ($($rule:ident $name:literal $source:literal [$($weight:ident)+] $sentence:literal)*) => {
        /// A rule of the protocol, or of Raft.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Rule {
            $(#[doc = $sentence] $rule,)*
        }

        impl Rule {
            /// All rules.
            pub const ALL: &[Self] = &[$(Self::$rule),*];

            /// Returns the name. Teachers' scripts rely on it, so it never changes.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$rule => $name,)* }
            }

            /// Returns where the rule stands: a section of the Raft paper, or "protocol".
            pub const fn source(self) -> &'static str {
                match self { $(Self::$rule => $source,)* }
            }

            /// Returns the weights that a breach can have, the gravest first. A candidate that leads
            /// too early is unsafe, and one that leads too late is only slow.
            pub const fn weights(self) -> &'static [Weight] {
                match self { $(Self::$rule => &[$(Weight::$weight),+],)* }
            }

            /// Returns the rule as a sentence.
            pub const fn sentence(self) -> &'static str {
                match self { $(Self::$rule => $sentence,)* }
            }
        }
    };
}

rules! {
    Starts "starts" "protocol" [Progress]
        "The command after `--` runs the node, and the node answers `start`."
    StrayPrint "stray-print" "protocol" [Progress]
        "Standard output is for answers alone: print everything else to standard error."
    Malformed "malformed-answer" "protocol" [Progress]
        "An answer is one JSON object on one line, with the fields of the protocol."
    MissingFlush "missing-flush" "protocol" [Progress]
        "End each answer with a line break, and flush standard output before you read the next line."
    OneAnswer "one-answer" "protocol" [Progress]
        "Each input gets exactly one line as its answer, also if nothing has changed."
    EndlessLoop "endless-loop" "protocol" [Progress]
        "A node answers at once: it never sleeps, and never waits for a message."
    Exception "exception" "protocol" [Progress]
        "A node runs until its input ends."
    Nondeterministic "nondeterministic" "protocol" [Progress]
        "The same inputs get the same answers: use no clock, no random numbers, no threads and no files."
    StartResets "start-resets" "protocol" [Progress]
        "`start` can come again, and then the program forgets everything but `saved`."

    IndexesFromOne "indexes-from-one" "Figure 2" [Progress]
        "Indexes and terms begin at 1, and 0 stands for none: nothing is ever negative."
    AdoptHigherTerm "adopt-higher-term" "§5.1" [Safety Progress]
        "A node that sees a higher term, in a request or in a reply, adopts it and becomes a follower."
    ChangeTerm "change-term" "§5.1" [Safety]
        "A term never falls, and it rises only for an election or to the term of a message."
    SendCurrentTerm "send-current-term" "§5.1" [Safety Progress]
        "Every message carries the current term of its sender."
    IgnoreOldTerm "ignore-old-term" "§5.1" [Safety Progress Deviation]
        "A request of an old term is refused, and a reply of an old term is ignored."
    ReplyToRequest "reply-to-request" "§5.1" [Safety Progress]
        "A reply goes to the node whose request it answers."

    StartElection "start-election" "§5.2" [Progress]
        "When its election timer fires, and only then, a node raises its term, becomes a candidate, and asks all others for their votes."
    VoteForYourself "vote-for-yourself" "§5.2" [Safety]
        "A candidate votes for itself."
    OneVote "one-vote" "§5.2" [Safety]
        "A node gives one vote in a term, records it, and never changes it."
    ClearVote "clear-vote" "§5.2" [Progress]
        "A new term begins without a vote."
    GrantVote "grant-vote" "§5.2, §5.4.1" [Progress]
        "A node that has not voted in a term votes for a candidate whose log is at least as up-to-date as its own."
    ElectionRestriction "election-restriction" "§5.4.1" [Safety]
        "A node votes only for a candidate whose log is at least as up-to-date as its own: the later last term wins, and then the longer log."
    DescribeLog "describe-log" "§5.4.1" [Safety Progress]
        "A Vote has the index and the term of the candidate's last entry."
    LeadByMajority "lead-by-majority" "§5.2" [Safety Progress]
        "A candidate leads as soon as a majority of all nodes has voted for it in its current term, and no sooner."
    YieldToLeader "yield-to-leader" "§5.2" [Progress]
        "A candidate that gets an Append of its own term becomes a follower."
    KeepRole "keep-role" "§5.2" [Progress]
        "Within a term, a leader stays the leader, and a candidate stays one until it has won or lost."
    ResetTimer "reset-timer" "§5.2" [Progress Deviation]
        "A node resets its election timer when it grants a vote, and at each Append of the current leader, even one that it refuses."
    KeepTimer "keep-timer" "§5.2" [Progress Deviation]
        "A refused vote or a client does not reset the election timer, or the node with the best log may never get to stand."
    SendHeartbeats "send-heartbeats" "§5.2" [Progress]
        "At its heartbeats, a leader sends an Append to every other node, even without entries."

    OnlyLeaderAppends "only-leader-appends" "§5.3" [Safety]
        "Only a leader creates entries and sends Append; the log of another node changes only by an Append."
    LeaderAppendOnly "leader-append-only" "§5.3, Figure 3" [Safety]
        "A leader never changes or removes an entry of its log."
    AppendSubmitted "append-submitted" "§5.3" [Safety Progress]
        "A leader appends each submitted value once, with its current term."
    AppendFromLog "append-from-log" "§5.3" [Safety]
        "An Append has the leader's entries right after `prev`, the term of its entry at `prev`, and no more than its commit index."
    ConsistencyCheck "consistency-check" "§5.3" [Safety Progress]
        "A follower refuses an Append, even an empty one, unless it has an entry of `prev_term` at `prev`."
    AcceptMatching "accept-matching" "§5.3" [Safety Progress]
        "A follower that has the entry at `prev` takes the entries after it, and replies ok."
    RemoveConflicts "remove-conflicts" "§5.3" [Safety]
        "A follower removes an entry that conflicts with a new one, and all entries after it; then it appends those that it lacks."
    KeepMatching "keep-matching" "§5.3" [Safety]
        "A follower removes entries only at a conflict: an Append can be old, and shorter than what it has."
    ReportLast "report-last" "§5.3" [Safety Progress]
        "`last` in an AppendReply is `prev` plus the number of entries: the leader counts on it for exactly those."
    RepairLogs "repair-logs" "§5.3" [Progress]
        "A leader moves back after a refusal, and then sends entries until the follower has its whole log."
    ComeToRest "come-to-rest" "Figure 2" [Progress]
        "A leader with nothing new to send waits for its next heartbeat."

    CommitByMajority "commit-by-majority" "§5.3" [Safety]
        "A leader commits an entry only when a majority has acknowledged that very entry in the leader's current term."
    CommitOwnTerm "commit-own-term" "§5.4.2, Figure 8" [Safety]
        "A leader counts replicas only for entries of its own term; older ones are committed along with those."
    AdvanceCommit "advance-commit" "§5.3" [Progress]
        "A leader commits an entry of its term that a majority holds, the leader included."
    FollowCommit "follow-commit" "§5.3, Figure 2" [Safety Progress]
        "A follower that accepts an Append raises its commit index to the leader's, but not beyond the last entry of that Append."
    KeepCommit "keep-commit" "Figure 2" [Safety Deviation]
        "A commit index does not fall while the node runs, and never exceeds the log."
    AnswerClients "answer-clients" "§5.3, §8" [Safety Progress]
        "A leader answers a submit when its entry is committed; any other node redirects it at once."
    AnswerCommitted "answer-committed" "§5.3, §8" [Safety]
        "A client is told an index only when its own entry is committed there."

    SaveBeforeSend "save-before-send" "Figure 2" [Safety]
        "A node saves its term, its vote and its log before it sends anything that depends on them."
    StartFromSaved "start-from-saved" "§5.2, Figure 2" [Safety]
        "A node starts as a follower, with the term, the vote and the log that it saved, and with commit index 0."

    Safety "safety" "Figure 3" [Safety]
        "A term has one leader, and a committed entry is never lost or changed."
    Progress "progress" "§5.2, §5.3" [Progress]
        "Without faults, a cluster elects a leader, and all nodes get and commit every value."
}

impl Rule {
    /// Returns whether the rule is one of Raft. The others say how a program works with the lab.
    pub fn is_of_raft(self) -> bool {
        self.source() != "protocol"
    }

    /// Returns whether a program that breaks the rule does not start or does not speak the protocol.
    pub const fn is_of_protocol(self) -> bool {
        matches!(
            self,
            Self::Starts
                | Self::StrayPrint
                | Self::Malformed
                | Self::MissingFlush
                | Self::OneAnswer
        )
    }

    /// Returns whether one run of a script shows more than the sentence does.
    pub const fn can_be_replayed(self) -> bool {
        !self.is_of_protocol() && !matches!(self, Self::Nondeterministic | Self::StartResets)
    }

    /// Returns whether grading stops at it: further runs would be slow, or mean nothing.
    pub const fn ends_grading(self) -> bool {
        self.is_of_protocol()
            || matches!(self, Self::EndlessLoop | Self::Nondeterministic | Self::StartResets)
    }
}
