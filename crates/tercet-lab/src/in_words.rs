//! Describes the steps of a script in words, for people who watch a run and do not know the
//! language.

use std::time::Duration;

use crate::ast::{Change, DiskState, Link, NodeRef, NodeRefs, StepKind, Wipe};

/// Returns a sentence for a step that does something to the cluster, or `None` for checks, marks and
/// sentences of the narrator. `name` returns the name of a node.
pub fn in_words(step: &StepKind, name: &dyn Fn(&NodeRef) -> String) -> Option<String> {
    let list = |names: &[String]| match names {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        names => names.concat(),
    };
    let all = |nodes: &NodeRefs| match nodes {
        NodeRefs::All => "all nodes".to_owned(),
        NodeRefs::Some(nodes) => list(&nodes.iter().map(name).collect::<Vec<_>>()),
    };
    // "n1 crashes", but "n1 and n2 crash".
    let does = |nodes: &NodeRefs, one: &str, many: &str| {
        let is_one = matches!(nodes, NodeRefs::Some(nodes) if nodes.len() == 1);
        let verb = if is_one { one } else { many };
        format!("{} {verb}.", all(nodes))
    };
    let between = |link: &Link| format!("from {} to {}", name(&link.from), name(&link.to));
    let to = |via: &Option<NodeRef>| {
        via.as_ref().map_or(String::new(), |via| format!(" to {}", name(via)))
    };
    let next = |count: u32, link: &Link| {
        let messages = if count == 1 { "message".to_owned() } else { format!("{count} messages") };
        format!("the next {messages} {}", between(link))
    };
    let sentence = match step {
        StepKind::First { step, .. } => return in_words(&step.kind, name),
        StepKind::Submit { values, via, .. } | StepKind::Background { values, via, .. } => {
            format!("a client submits {}{}.", list(values), to(via))
        }
        StepKind::Retry { via, .. } => format!("the client sends its request again{}.", to(via)),
        StepKind::Read { via, stale: false, .. } => {
            format!("a client sends a read{}.", to(via))
        }
        StepKind::Read { via, .. } => {
            format!("a client sends a read{}, which may return old values.", to(via))
        }
        StepKind::Trim { keep: 0, .. } => "all values are deleted from all nodes.".to_owned(),
        StepKind::Trim { keep, .. } => {
            format!("all values but the latest {keep} are deleted from all nodes.")
        }
        StepKind::Member { change, node, .. } => {
            let node = name(node);
            match change {
                Change::Add => format!("an operator asks to make {node} a voter."),
                Change::AddLearner => format!("an operator asks to add {node}, without a vote."),
                Change::Replace => {
                    format!("an operator puts a new machine in the place of {node}.")
                }
                Change::Remove => format!("an operator asks to remove {node}."),
            }
        }
        StepKind::Crash(nodes) => does(nodes, "crashes", "crash"),
        StepKind::Restart(nodes) => does(nodes, "starts again", "start again"),
        StepKind::Pause(nodes) => does(nodes, "is paused", "are paused"),
        StepKind::Resume(nodes) => does(nodes, "runs again", "run again"),
        StepKind::Wipe { nodes, what } => {
            let what = match what {
                Wipe::Log => "log file",
                Wipe::Meta => "term and vote",
                Wipe::All => "whole disk",
            };
            format!("somebody deletes the {what} of {}.", all(nodes))
        }
        StepKind::Tear { node, count: 1 } => {
            format!("the last entry on the disk of {} is damaged.", name(node))
        }
        StepKind::Tear { node, count } => {
            format!("the last {count} entries on the disk of {} are damaged.", name(node))
        }
        StepKind::SetHeartbeat { node, interval: Some(interval), .. } => {
            format!("{} sends a heartbeat only every {interval:?} from now on.", name(node))
        }
        StepKind::SetHeartbeat { node, interval: None, .. } => {
            format!("{} sends heartbeats as usual again.", name(node))
        }
        StepKind::SetDisk { node, disk } => {
            let disk = match disk {
                DiskState::Ok => "works normally",
                DiskState::Slow => "becomes slow",
                DiskState::Full => "is full",
            };
            format!("the disk of {} {disk}.", name(node))
        }
        StepKind::JumpClock { node, by, backward } => {
            let back = if *backward { "back " } else { "" };
            format!("the clock of {} jumps {back}by {by:?}.", name(node))
        }
        StepKind::Cut { from, to, one_way: true } => {
            format!("messages from {} to {} are lost from now on.", all(from), all(to))
        }
        StepKind::Cut { from, to, one_way: false } => {
            format!("the network breaks: {} on one side, {} on the other.", all(from), all(to))
        }
        StepKind::Isolate(node) => format!("{} is cut off from all others.", name(node)),
        StepKind::Reset { one, other } => {
            format!("the connections between {} and {} close.", all(one), all(other))
        }
        StepKind::Heal => "the network works again.".to_owned(),
        StepKind::Delay { link, by } => {
            format!("messages {} take {by:?} longer from now on.", between(link))
        }
        StepKind::Drop { link, count, .. } => format!("{} will be lost.", next(*count, link)),
        StepKind::Duplicate { link, count, .. } => {
            format!("{} will arrive twice.", next(*count, link))
        }
        StepKind::Hold { link, .. } => {
            format!("messages {} are held back from now on.", between(link))
        }
        StepKind::Deliver(_) => "messages that were held back arrive.".to_owned(),
        StepKind::Discard(_) => "messages that were held back are lost.".to_owned(),
        StepKind::Release(_) => "all messages that were held back arrive.".to_owned(),
        StepKind::Elect { node, win: false } => {
            format!("the election timer of {} fires.", name(node))
        }
        StepKind::Elect { node, win: true } => {
            format!("the election timer of {} fires, until it leads.", name(node))
        }
        StepKind::Transfer(None) => "the leader hands its leadership over.".to_owned(),
        StepKind::Transfer(Some(to)) => {
            format!("the leader hands its leadership over to {}.", name(to))
        }
        StepKind::Run(time) if *time >= Duration::from_secs(1) => format!("{time:?} pass."),
        StepKind::Run(_) | StepKind::Settle | StepKind::Wait { .. } => "time passes.".to_owned(),
        StepKind::Freeze(nodes) => format!("the election timers of {} stop.", all(nodes)),
        StepKind::Thaw(nodes) => format!("the election timers of {} run again.", all(nodes)),
        StepKind::Mutant { on: true, .. } => {
            "from now on, the nodes break a rule of Raft.".to_owned()
        }
        StepKind::Mutant { on: false, .. } => {
            "the nodes follow all rules of Raft again.".to_owned()
        }
        StepKind::ListHeld
        | StepKind::Expect { .. }
        | StepKind::ExpectCount { .. }
        | StepKind::ExpectTrace { .. }
        | StepKind::Always { .. }
        | StepKind::Never { .. }
        | StepKind::Let { .. }
        | StepKind::Mark(_)
        | StepKind::Fork(_)
        | StepKind::Say(_)
        | StepKind::Ask { .. } => return None,
    };
    // A sentence that begins with the name of a node keeps the name as it is written everywhere.
    let is_name =
        sentence.starts_with('n') && sentence[1..].starts_with(|c: char| c.is_ascii_digit());
    let mut letters = sentence.chars();
    let first = letters.next().filter(|_| !is_name).map(|c| c.to_ascii_uppercase());
    Some(first.map_or_else(|| sentence.clone(), |first| format!("{first}{}", letters.as_str())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse_step;

    #[test]
    fn steps_are_sentences() {
        let name = |node: &NodeRef| match node {
            NodeRef::Node(node) => node.to_string(),
            NodeRef::Leader => "the leader".to_owned(),
            NodeRef::Variable(name) => format!("${name}"),
        };
        for (line, expected) in [
            ("submit a b c -> ok", Some("A client submits a, b and c.")),
            ("submit c via=n1 nowait", Some("A client submits c to n1.")),
            ("trim keep=2", Some("All values but the latest 2 are deleted from all nodes.")),
            ("crash n1", Some("n1 crashes.")),
            ("crash leader", Some("The leader crashes.")),
            ("crash n1 n2", Some("n1 and n2 crash.")),
            ("wipe n2 log", Some("Somebody deletes the log file of n2.")),
            ("cut n1 | n2 n3", Some("The network breaks: n1 on one side, n2 and n3 on the other.")),
            ("cut n1 -> n3", Some("Messages from n1 to n3 are lost from now on.")),
            ("drop next 2 Append n1->n3", Some("The next 2 messages from n1 to n3 will be lost.")),
            ("run 30s", Some("30s pass.")),
            ("settle", Some("Time passes.")),
            ("expect leader = n1", None),
            ("mark here", None),
        ] {
            let step = parse_step(line, 3).unwrap();
            assert_eq!(in_words(&step.kind, &name).as_deref(), expected, "{line}");
        }
    }
}
