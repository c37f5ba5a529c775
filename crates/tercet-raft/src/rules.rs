//! Switches that break the rules of Raft, one at a time. The lab uses them to show why each rule is
//! needed; a production server never does.

/// The rules that are switched off. By default, none is.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Rules {
    /// A leader commits entries of *earlier* terms by counting their copies. A later leader can
    /// then overwrite a committed entry (§5.4.2, Figure 8).
    pub commit_old_terms: bool,
    /// A follower truncates its log after the entries of every AppendEntries message. A delayed
    /// message then removes entries that the follower has acknowledged (Figure 2, AppendEntries 3).
    pub truncate_always: bool,
    /// A voter does not compare the candidate's log with its own. A leader may then lack committed
    /// entries (§5.4.1).
    pub ignore_log_in_votes: bool,
    /// A node sends messages before the writes that they depend on are durable. It may then vote
    /// twice in a term if it restarts (Figure 2, "persistent state").
    pub speak_before_durable: bool,
    /// A node that lost its state starts as a normal voter with an empty log. Acknowledged entries
    /// can then be lost (docs/internals/rejoin.md).
    pub trust_wiped: bool,
    /// A node starts an election without a pre-vote. A node that was partitioned then replaces a
    /// working leader when it returns (thesis §9.6).
    pub no_pre_vote: bool,
    /// A leader does not step down when it loses contact with a majority. It then blocks its
    /// clients until the partition ends (thesis §6.2).
    pub no_check_quorum: bool,
    /// A leader changes a member while an earlier change is not committed. The old and the new
    /// voters can then have majorities that do not meet (§6, Figure 10).
    pub changes_at_once: bool,
    /// A leader changes a member before it has committed an entry of its own term. An uncommitted
    /// change of an earlier leader can then come back (Ongaro, raft-dev, July 2015).
    pub change_before_own_commit: bool,
}
