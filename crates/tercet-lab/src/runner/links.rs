//! The steps that act on the links between nodes, and on the messages that their gates hold.

use std::collections::{BTreeMap, BTreeSet};

use tercet_raft::NodeId;

use super::{DynRunner, Progress, Stepped};
use crate::ast::{End, Link, NodeRef, NodeRefs, Selector};
use crate::backend::{GateChange, HeldView};

impl DynRunner<'_, '_> {
    pub(super) fn change_gate(
        &mut self,
        link: &Link,
        change: impl FnOnce(NodeId) -> GateChange,
    ) -> Stepped {
        let (from, to) = (self.node(&link.from)?, self.node(&link.to)?);
        if from == to {
            return Err(format!("{from} does not send to itself").into());
        }
        Ok(self.backend.gate(from, change(to))?)
    }

    pub(super) fn change_all_gates(&mut self, change: &GateChange) -> Stepped {
        self.each(&NodeRefs::All, |backend, node| backend.gate(node, change.clone()))
    }

    pub(super) fn cut(&mut self, from: &NodeRefs, to: &NodeRefs, one_way: bool) -> Stepped {
        let (from, to) = (self.nodes(from)?, self.nodes(to)?);
        for a in &from {
            for b in to.iter().filter(|b| *b != a) {
                self.backend.gate(*a, GateChange::Cut(*b))?;
                if !one_way {
                    self.backend.gate(*b, GateChange::Cut(*a))?;
                }
            }
        }
        self.observe()
    }

    pub(super) fn isolate(&mut self, node: &NodeRef) -> Stepped {
        let node = self.node(node)?;
        let others = self.nodes.iter().copied().filter(|other| *other != node);
        let others = others.map(NodeRef::Node).collect();
        self.cut(&NodeRefs::Some(vec![NodeRef::Node(node)]), &NodeRefs::Some(others), false)
    }

    pub(super) fn reset(&mut self, one: &NodeRefs, other: &NodeRefs) -> Stepped {
        let (one, other) = (self.nodes(one)?, self.nodes(other)?);
        for a in &one {
            for b in other.iter().filter(|b| *b != a) {
                self.backend.reset(*a, *b)?;
            }
        }
        self.observe()
    }

    pub(super) fn list_held(&mut self) -> Stepped {
        for held in self.backend.held()? {
            (self.tell)(Progress::Told(format!("#{} {}", held.number, held.text)));
        }
        Ok(())
    }

    /// Delivers or discards the held messages that a selector matches.
    pub(super) fn change_held(
        &mut self,
        selector: &Selector,
        change: impl Fn(BTreeSet<u64>) -> GateChange,
    ) -> Stepped {
        let from = selector.from.as_ref().map(|node| self.node(node)).transpose()?;
        let to = selector.to.as_ref().map(|node| self.node(node)).transpose()?;
        let fits = |held: &HeldView| {
            selector.number.is_none_or(|number| number == held.number)
                && selector.kind.is_none_or(|kind| kind == held.kind)
                && from.is_none_or(|from| from == held.from)
                && to.is_none_or(|to| to == held.to)
        };
        // On real processes a message may take a moment to reach the gate.
        let found = self.wait_for(self.backend.patience(), |runner| {
            let held: Vec<HeldView> = runner.backend.held()?.into_iter().filter(fits).collect();
            if held.is_empty() {
                return Ok(Err("no such message is held".to_owned()));
            }
            Ok(Ok(held))
        })?;
        let count = selector.at_most.map_or(found.len(), |(_, count)| {
            usize::try_from(count).unwrap_or(usize::MAX).min(found.len())
        });
        let chosen = match selector.at_most {
            Some((End::Last, _)) => &found[found.len() - count..],
            Some((End::First, _)) | None => &found[..count],
        };
        let mut by_sender: BTreeMap<NodeId, BTreeSet<u64>> = BTreeMap::new();
        for held in chosen {
            by_sender.entry(held.from).or_default().insert(held.number);
        }
        for (sender, numbers) in by_sender {
            self.backend.gate(sender, change(numbers))?;
        }
        self.observe()
    }
}
