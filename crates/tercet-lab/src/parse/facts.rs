//! The facts that are known at a line of a script: the nodes, the names that were defined above,
//! and which nodes are down. They show steps that can never work, before anything runs.
//!
//! Steps are parsed in the order in which they will run. Each branch of a fork begins with a copy
//! of the facts at the end of the trunk.
//!
//! A line that could not be parsed may have defined any name in it, and stopped any node. Later
//! lines that depend on this are accepted, so that one mistake gives one error.

use std::collections::{BTreeMap, BTreeSet};

use tercet_raft::NodeId;

use super::cursor::Complaint;
use super::error::quoted;
use super::words::{nearest, node_name};
use crate::ast::{MOST_NODES, NodeRef, NodeRefs};

/// The result of a check.
type Check<T = ()> = Result<T, Complaint>;

/// The kind of a client's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RequestKind {
    /// A submit. It has a fate.
    Submit,
    /// A read. It has values.
    Read,
}

/// An action on a node's process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Act {
    /// Kills the process.
    Crash,
    /// Starts a process that was killed.
    Restart,
    /// Pauses a running process.
    Pause,
    /// Lets a paused process run again.
    Resume,
    /// Damages the end of the log of a node that is down.
    Tear,
    /// Puts a new machine in the place of one that is down.
    Replace,
}

/// The state of a node's process, as far as the script determines it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Life {
    Up,
    Down,
    Paused,
    /// Unknown: a step above named the node by its role, removed it, or could not be parsed.
    Unsure,
}

/// A mark that an `always` or `never` refers to and that must follow further down.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Awaited {
    /// The mark's name.
    pub(super) mark: String,
    /// The line that refers to it.
    pub(super) line: usize,
    /// The column of the name in that line.
    pub(super) column: usize,
}

/// The facts that are known at a line.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    /// The number of nodes.
    nodes: u8,
    /// Whether lines are typed in a shell. Then names may have been defined anywhere, so nothing is
    /// reported as missing.
    interactive: bool,
    /// The variables, each with its node if the script determines it.
    variables: BTreeMap<String, Option<NodeId>>,
    /// The named requests, each with its line.
    requests: BTreeMap<String, (RequestKind, usize)>,
    /// The marks, each with its line.
    marks: BTreeMap<String, usize>,
    /// The marks that must still follow, each with the places that refer to it.
    awaited: BTreeMap<String, Vec<Awaited>>,
    /// The state of each node, at index slot − 1.
    lives: Vec<Life>,
    /// All words of lines that could not be parsed.
    excused: BTreeSet<String>,
}

impl Facts {
    /// Creates the facts before the first line.
    pub(super) fn new(nodes: u8, interactive: bool) -> Self {
        Self {
            nodes,
            interactive,
            variables: BTreeMap::new(),
            requests: BTreeMap::new(),
            marks: BTreeMap::new(),
            awaited: BTreeMap::new(),
            lives: vec![Life::Up; nodes.into()],
            excused: BTreeSet::new(),
        }
    }

    /// Records a line that could not be parsed.
    pub(super) fn excuse(&mut self, line: &str) {
        let words = line.split(|c: char| !(c.is_alphanumeric() || "_-".contains(c)));
        self.excused.extend(words.map(str::to_owned));
        self.lives.fill(Life::Unsure);
    }

    /// Adds the excused words of `other`.
    pub(super) fn excuse_as(&mut self, other: &Self) {
        self.excused.extend(other.excused.iter().cloned());
    }

    /// Returns the node with this name; `None` if the word is no node name at all.
    pub(super) fn node(&self, name: &str) -> Option<Check<NodeId>> {
        let node = node_name(name)?.filter(|node| node.slot() <= self.nodes);
        Some(node.ok_or_else(|| {
            let there = match self.nodes {
                1 => "only n1".to_owned(),
                last => format!("n1 to n{last}"),
            };
            format!("{} is not in the cluster: it has {there}", quoted(name)).into()
        }))
    }

    /// Makes a node known that `add` names. New nodes come in the order of their numbers.
    pub(super) fn add_node(&mut self, node: NodeId) -> Check {
        if node.slot() <= self.nodes {
            self.doubt(&NodeRef::Node(node));
        } else if self.nodes >= MOST_NODES {
            return Err(
                format!("\"{node}\" is one too many: the lab has n1 to n{MOST_NODES}").into()
            );
        } else if node.slot() == self.nodes + 1 {
            self.nodes += 1;
            self.lives.push(Life::Up);
        } else {
            return Err(format!(
                "\"{node}\" is out of order: the next node is n{}",
                self.nodes + 1
            )
            .into());
        }
        Ok(())
    }

    /// Forgets whether a node runs.
    pub(super) fn doubt(&mut self, node: &NodeRef) {
        let node = self.resolve(node);
        for (slot, life) in (1..).zip(&mut self.lives) {
            if node.is_none_or(|node| node.slot() == slot) {
                *life = Life::Unsure;
            }
        }
    }

    /// Returns whether lines are typed in a shell.
    pub(super) const fn is_interactive(&self) -> bool {
        self.interactive
    }

    /// Defines a variable.
    pub(super) fn set_variable(&mut self, name: String, node: &NodeRef) -> Check {
        self.free_for_name(&name)?;
        let node = self.resolve(node);
        self.variables.insert(name, node);
        Ok(())
    }

    /// Checks that a variable exists.
    pub(super) fn variable(&self, name: &str) -> Check {
        if self.interactive || self.variables.contains_key(name) || self.excused.contains(name) {
            return Ok(());
        }
        let known: Vec<String> = self.variables.keys().map(|name| format!("${name}")).collect();
        Err(Complaint {
            message: format!("\"${name}\" is not set: no \"let {name} = …\" stands above"),
            suggestion: nearest(&format!("${name}"), &known),
        })
    }

    /// Defines the name of a request.
    pub(super) fn name_request(&mut self, name: String, kind: RequestKind, line: usize) -> Check {
        self.free_for_name(&name)?;
        if let Some((_, earlier)) = self.requests.get(&name)
            && !self.interactive
        {
            let message = format!("{} names the request of line {earlier} already", quoted(&name));
            return Err(message.into());
        }
        self.requests.insert(name, (kind, line));
        Ok(())
    }

    /// Checks that a request exists. It must be of `kind` if that is set; `why` gives the reason
    /// for the error message.
    pub(super) fn request(&self, name: &str, kind: Option<RequestKind>, why: &str) -> Check {
        if self.interactive {
            return Ok(());
        }
        match (self.requests.get(name), kind) {
            (Some((RequestKind::Submit, _)), Some(RequestKind::Read)) => {
                Err(format!("{} is a submit: {why}", quoted(name)).into())
            }
            (Some((RequestKind::Read, _)), Some(RequestKind::Submit)) => {
                Err(format!("{} is a read: {why}", quoted(name)).into())
            }
            (Some(_), _) => Ok(()),
            (None, _) if self.excused.contains(name) => Ok(()),
            (None, _) => Err(Complaint {
                message: format!(
                    "{} names no request: no \"as={name}\" stands above",
                    quoted(name)
                ),
                suggestion: nearest(name, &self.requests.keys().collect::<Vec<_>>()),
            }),
        }
    }

    /// Defines a mark.
    pub(super) fn set_mark(&mut self, name: String, line: usize) -> Check {
        if let Some(earlier) = self.marks.get(&name)
            && !self.interactive
        {
            return Err(format!("{} is marked in line {earlier} already", quoted(&name)).into());
        }
        self.awaited.remove(&name);
        self.marks.insert(name, line);
        Ok(())
    }

    /// Checks that a mark was defined above.
    pub(super) fn mark_above(&self, name: &str) -> Check {
        if self.interactive || self.marks.contains_key(name) || self.excused.contains(name) {
            return Ok(());
        }
        Err(Complaint {
            message: format!("{} is not marked above", quoted(name)),
            suggestion: nearest(name, &self.marks.keys().collect::<Vec<_>>()),
        })
    }

    /// Records that a mark must follow further down.
    pub(super) fn await_mark(&mut self, awaited: Awaited) -> Check {
        if self.interactive {
            return Ok(());
        }
        if let Some(line) = self.marks.get(&awaited.mark) {
            let name = quoted(&awaited.mark);
            return Err(format!("{name} is marked above, in line {line}: it is over").into());
        }
        self.awaited.entry(awaited.mark.clone()).or_default().push(awaited);
        Ok(())
    }

    /// Returns the references to marks that never came. Call this after the last step of a path.
    pub(super) fn never_marked(&self) -> impl Iterator<Item = &Awaited> {
        self.awaited.values().flatten().filter(|awaited| !self.excused.contains(&awaited.mark))
    }

    /// Forgets the marks that must follow. Each branch has already checked them.
    pub(super) fn await_nothing(&mut self) {
        self.awaited.clear();
    }

    /// Applies `act` to one node.
    pub(super) fn act(&mut self, act: Act, node: &NodeRef) -> Check {
        if self.interactive {
            return Ok(());
        }
        if let Some(node) = self.resolve(node) {
            let life = &mut self.lives[usize::from(node.slot()) - 1];
            *life = after(act, *life).ok_or_else(|| impossible(act, *life, &node.to_string()))?;
            return Ok(());
        }
        if *node == NodeRef::Leader && matches!(act, Act::Restart | Act::Tear | Act::Replace) {
            return Err("\"leader\" is a node that runs: name the one that is down"
                .to_owned()
                .into());
        }
        if self.lives.iter().all(|life| after(act, *life).is_none()) {
            return Err(impossible_for_all(act));
        }
        for life in &mut self.lives {
            if after(act, *life).is_some_and(|next| next != *life) {
                *life = Life::Unsure;
            }
        }
        Ok(())
    }

    /// Applies `act` to all nodes. It must be possible for each of them. Only `resume all` skips
    /// the nodes that are not paused.
    pub(super) fn act_on_all(&mut self, act: Act) -> Check {
        if self.interactive {
            return Ok(());
        }
        if act == Act::Resume && self.lives.iter().all(|life| after(act, *life).is_none()) {
            return Err(impossible_for_all(act));
        }
        for (slot, life) in (1..).zip(&mut self.lives) {
            *life = match after(act, *life) {
                Some(next) => next,
                None if act == Act::Resume => *life,
                None => return Err(impossible(act, *life, &format!("n{slot}"))),
            };
        }
        Ok(())
    }

    /// Returns the nodes of a list. It leaves out references that only the run can resolve.
    pub(super) fn resolve_all(&self, nodes: &NodeRefs) -> Vec<NodeId> {
        match nodes {
            NodeRefs::All => (1..=self.nodes).filter_map(NodeId::new).collect(),
            NodeRefs::Some(nodes) => nodes.iter().filter_map(|node| self.resolve(node)).collect(),
        }
    }

    fn resolve(&self, node: &NodeRef) -> Option<NodeId> {
        match node {
            NodeRef::Node(node) => Some(*node),
            NodeRef::Variable(name) => self.variables.get(name).copied().flatten(),
            NodeRef::Leader => None,
        }
    }

    /// Checks that a name is free for a variable or a request. Node names are reserved.
    fn free_for_name(&self, name: &str) -> Check {
        if node_name(name).is_some() || matches!(name, "leader" | "all") {
            return Err(format!("{} stands for nodes: take another name", quoted(name)).into());
        }
        Ok(())
    }
}

/// Returns the state of a node after `act`, or `None` if the action is not possible.
fn after(act: Act, life: Life) -> Option<Life> {
    match (act, life) {
        (Act::Crash, Life::Up | Life::Paused | Life::Unsure) => Some(Life::Down),
        (Act::Restart | Act::Resume, Life::Unsure) | (Act::Restart, Life::Down) => Some(Life::Up),
        (Act::Replace, Life::Down | Life::Unsure) => Some(Life::Up),
        (Act::Replace, Life::Up | Life::Paused) => None,
        (Act::Pause, Life::Up | Life::Unsure) => Some(Life::Paused),
        (Act::Resume, Life::Paused) => Some(Life::Up),
        (Act::Tear, Life::Down | Life::Unsure) => Some(Life::Down),
        (Act::Crash | Act::Pause | Act::Resume, Life::Down)
        | (Act::Restart | Act::Resume | Act::Tear, Life::Up)
        | (Act::Restart | Act::Pause | Act::Tear, Life::Paused) => None,
    }
}

fn impossible(act: Act, life: Life, node: &str) -> Complaint {
    let is = match life {
        Life::Down => "is down",
        Life::Paused => "is paused",
        Life::Up | Life::Unsure => "runs",
    };
    let needs = match act {
        Act::Crash => "crash is for a node that runs",
        Act::Restart => "restart is for a node that was crashed",
        Act::Pause => "pause is for a node that runs",
        Act::Resume => "resume is for a node that was paused",
        Act::Replace => "replace is for a node that was crashed",
        Act::Tear => "tear is for a node that was crashed",
    };
    format!("{node} {is}: {needs}").into()
}

fn impossible_for_all(act: Act) -> Complaint {
    let message = match act {
        Act::Crash | Act::Pause => "no node runs",
        Act::Restart | Act::Tear | Act::Replace => "no node was crashed",
        Act::Resume => "no node was paused",
    };
    message.to_owned().into()
}
