//! What a node does for a lab class: injected faults, and output in the classic wording.
//!
//! The driver knows only [`Hooks`]. Without the feature `lab`, `disabled.rs` stands in for this
//! module.

mod classic;
mod faults;
mod hooks;
mod outages;
mod values;

use std::sync::Arc;
use std::time::Duration;

use tercet_raft::{Profile, Rules};
use tercet_replica::gate::GateChange;

pub(crate) use faults::LabAction;
pub(crate) use hooks::Hooks;

/// The configuration of a node for the lab.
#[derive(Clone, Debug)]
pub struct LabConfig {
    /// The variant of Raft that the node runs.
    pub profile: Profile,
    /// The rules of Raft that the node breaks from the start.
    pub rules: Rules,
    /// Whether the election timer is frozen from the start.
    pub timers_frozen: bool,
    /// The rules of the message gate from the start.
    pub gate: Vec<GateChange>,
    /// The secret that every caller must present. It has at least 8 characters.
    pub token: String,
}

/// Parses a list of rules to break, such as `commit-old-terms,no-pre-vote`.
///
/// # Errors
/// Returns a sentence that names the first unknown rule.
pub fn broken_rules(names: &str) -> Result<Rules, String> {
    let mut rules = Rules::default();
    for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        let rule = match name {
            "commit-old-terms" => &mut rules.commit_old_terms,
            "truncate-always" => &mut rules.truncate_always,
            "ignore-log-in-votes" => &mut rules.ignore_log_in_votes,
            "speak-before-durable" => &mut rules.speak_before_durable,
            "trust-wiped" => &mut rules.trust_wiped,
            "no-pre-vote" => &mut rules.no_pre_vote,
            "no-check-quorum" => &mut rules.no_check_quorum,
            "changes-at-once" => &mut rules.changes_at_once,
            "change-before-own-commit" => &mut rules.change_before_own_commit,
            other => return Err(format!("there is no rule \"{other}\" that can be switched off")),
        };
        *rule = true;
    }
    Ok(rules)
}

/// The secret that a caller of the lab must present.
#[derive(Clone, Debug)]
pub(crate) struct LabAccess {
    pub(crate) token: Arc<str>,
}

impl LabAccess {
    /// Returns whether this is the token. The comparison takes the same time wherever the two
    /// differ.
    pub(crate) fn allows(&self, given: &[u8]) -> bool {
        let token = self.token.as_bytes();
        let differ = token.iter().zip(given).fold(0, |differ, (a, b)| differ | (a ^ b));
        token.len() == given.len() && differ == 0
    }
}

/// The name of the gRPC metadata, and of the HTTP header, that carries the token.
pub(crate) const TOKEN: &str = "lab-token";

/// How long the driver may take for a call of the lab. It may be blocked by a sync delay.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
