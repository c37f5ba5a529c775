//! The `members` command, and changes of members whose machines somebody else starts.

use serde_json::{Value, json};
use tercet_client::v1;
use tercet_cluster::member_request;
use tercet_lab::ast::Change;
use tercet_lab::backend::members_of;
use tercet_raft::{NodeId, quorum};

use super::{Shell, misused};
use crate::config::parse_node;
use crate::operate::members::text_of;
use crate::output::Failure;

impl Shell<'_> {
    pub(super) fn members(&mut self) -> anyhow::Result<()> {
        if let Some(client) = self.world.client() {
            let members = client.call(|api| api.members())?;
            return self.voice.show(json!(members), text_of(&members));
        }
        let views = self.lab()?.look()?;
        let table = members_of(&views);
        let members = views.iter().filter_map(|view| Some((view.node, table.state_of(view.node)?)));
        let value = |(node, state): (NodeId, &str)| json!({"id": node.slot(), "state": state});
        let values: Vec<Value> = members.clone().map(value).collect();
        let mut lines: Vec<String> =
            members.map(|(node, state)| format!("{node}  {state}")).collect();
        let voters = table.voters.len();
        lines.push(format!("{} of {voters} voters are a majority", quorum(voters)));
        self.voice.show(json!({ "members": values }), lines.join("\n"))
    }

    /// Runs `add n4 peer=HOST:PORT` or `replace n3 peer=HOST:PORT`.
    pub(super) fn member_elsewhere(&mut self, words: &[&str]) -> anyhow::Result<()> {
        let usage = || misused(words[0], self.world.kind());
        let (change, node, peer) = match words {
            ["add", node, peer] => (Change::Add, node, peer),
            ["add", node, "learner", peer] => (Change::AddLearner, node, peer),
            ["replace", node, peer] => (Change::Replace, node, peer),
            _ => return Err(usage()),
        };
        let node = parse_node(node).ok().and_then(|slot| NodeId::new(slot.try_into().ok()?));
        let (node, peer) = node.zip(peer.strip_prefix("peer=")).ok_or_else(usage)?;
        let Some(client) = self.world.client() else {
            return Err(Failure::new(2, "the simulator has no addresses: leave peer= out").into());
        };
        // This shell cannot know that the earlier machine is dead.
        let request = member_request(change, node, peer.to_owned());
        let request = v1::ChangeMemberRequest { even_if_alive: false, ..request };
        client.call(|api| api.change_member(request))?;
        self.voice.say(format!("{node} lives at {peer}: start it there with an empty directory"))
    }
}
