//! Translates the header and the `given` lines of a script into settings of the nodes, for both
//! backends.

use tercet_raft::{NodeId, Rules};

use crate::ast::{Header, Mutant, Recovery, Script};
use crate::trace::unnamed_value;

/// The state that is written to a node's directory before it starts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeGiven {
    /// The current term.
    pub term: u64,
    /// The node that got this node's vote in that term.
    pub voted: Option<NodeId>,
    /// The term and the value of each entry, from index 1.
    pub log: Vec<(u64, String)>,
}

/// Collects what the `given` lines set for a node. If two lines set the same field, the later one
/// wins.
pub fn given_of(script: &Script, node: NodeId) -> NodeGiven {
    let mut found = NodeGiven::default();
    for given in script.given.iter().filter(|given| given.nodes.contains(&node)) {
        if !given.log.is_empty() {
            found.log = given
                .log
                .iter()
                .zip(1..)
                .map(|(entry, index)| {
                    let made = || unnamed_value(entry.term, index);
                    (entry.term, entry.value.clone().unwrap_or_else(made))
                })
                .collect();
        }
        let least = found.log.last().map_or(0, |(term, _)| *term);
        found.term = given.term.unwrap_or(found.term).max(least);
        found.voted = given.voted.or(found.voted);
    }
    found
}

/// Returns the rules that are broken from the start.
pub fn rules_of(header: &Header) -> Rules {
    let mut rules = Rules { trust_wiped: header.recovery == Recovery::Trust, ..Rules::default() };
    for mutant in &header.mutants {
        switch(&mut rules, *mutant, true);
    }
    rules
}

/// Breaks or restores a rule of the protocol. The runner implements the mutants that concern
/// clients.
pub(crate) const fn switch(rules: &mut Rules, mutant: Mutant, on: bool) {
    match mutant {
        Mutant::CommitOldTerms => rules.commit_old_terms = on,
        Mutant::TruncateAlways => rules.truncate_always = on,
        Mutant::IgnoreLogInVotes => rules.ignore_log_in_votes = on,
        Mutant::SpeakBeforeDurable => rules.speak_before_durable = on,
        Mutant::NoPreVote => rules.no_pre_vote = on,
        Mutant::NoCheckQuorum => rules.no_check_quorum = on,
        Mutant::ChangesAtOnce => rules.changes_at_once = on,
        Mutant::ChangeBeforeOwnCommit => rules.change_before_own_commit = on,
        Mutant::NoRequestIds | Mutant::StaleReads => {}
    }
}

/// Returns the names of the broken rules, separated by commas, as `tercet serve --lab-broken-rules`
/// takes them.
pub fn names_of(rules: Rules) -> String {
    let named = [
        (rules.commit_old_terms, "commit-old-terms"),
        (rules.truncate_always, "truncate-always"),
        (rules.ignore_log_in_votes, "ignore-log-in-votes"),
        (rules.speak_before_durable, "speak-before-durable"),
        (rules.trust_wiped, "trust-wiped"),
        (rules.no_pre_vote, "no-pre-vote"),
        (rules.no_check_quorum, "no-check-quorum"),
        (rules.changes_at_once, "changes-at-once"),
        (rules.change_before_own_commit, "change-before-own-commit"),
    ];
    let names: Vec<&str> = named.iter().filter(|(off, _)| *off).map(|(_, name)| *name).collect();
    names.join(",")
}
