//! The items of the menu. Their lines refer to the leader by a variable, so that a recorded script
//! also passes where another node leads.

use tercet_lab::ast::StepKind;
use tercet_lab::backend::members_of;
use tercet_raft::NodeId;

use super::Item;
use super::needs::Goal;
use crate::config::parse_node;
use crate::output::Failure;
use crate::shell::words::Kind;

fn no_value(example: &str) -> String {
    format!("no value was given, so nothing is done: try `{example}`, or tercet do \"{example}\"")
}

impl Item<'_, '_> {
    /// Cuts the leader off instead of crashing it, so that nobody has to restart a node.
    pub(super) fn hold_an_election(&mut self) -> anyhow::Result<()> {
        self.prepare(Goal::Followers)?;
        self.show("let L = leader")?;
        self.cause("isolate $L", "heal")?;
        self.await_new_leader()?;
        self.end("heal")?;
        self.reach(Goal::Followers)?;
        let leader = self.shell.leader()?;
        self.say(format!("{leader} leads now"))
    }

    pub(super) fn restart_the_election(&mut self) -> anyhow::Result<()> {
        self.prepare(Goal::Followers)?;
        self.show("let L = leader")?;
        self.cause("set $L heartbeat=20s until=stepdown", "set $L heartbeat=default")?;
        self.await_new_leader()?;
        self.reach(Goal::Followers)?;
        self.undo.clear();
        let leader = self.shell.leader()?;
        self.say(format!("{leader} leads now"))
    }

    pub(super) fn write_values(&mut self) -> anyhow::Result<()> {
        self.check(Goal::Leader)?;
        let values = if self.answers.is_empty() {
            self.answer("values, with spaces between them: ")?
        } else {
            self.answers.make_contiguous().join(" ")
        };
        if values.is_empty() {
            return self.say(no_value("2 a b c"));
        }
        let line = format!("submit {values} -> ok");
        self.shell.parse(&line)?;
        self.prepare(Goal::Leader)?;
        self.show(&line)
    }

    pub(super) fn write_to_the_leader_only(&mut self) -> anyhow::Result<()> {
        const CHOICES: [&str; 4] = ["heal", "crash", "elect", "leave"];
        self.check(Goal::Followers)?;
        let value = self.answer("value: ")?;
        if value.is_empty() {
            return self.say(no_value("C x heal"));
        }
        let value = self.one_value(&value)?;
        self.check_choice(&CHOICES)?;
        self.prepare(Goal::Followers)?;
        let (leader, followers) = self.voters()?;
        self.show("let L = leader")?;
        self.cause("isolate $L", "heal")?;
        self.show(&format!("submit {value} via=$L nowait"))?;
        let appended = format!("$L log ends *:{value} last > $L.commit");
        self.wait(&appended, "5s", &format!("{leader} has not appended {value}"))?;
        self.say(format!("{value} is only on {leader}; it is not committed"))?;
        let prompt = "[h]eal, [c]rash the leader, [e]lect a follower, [l]eave it so: ";
        let chosen = self.choose(prompt, &CHOICES)?;
        match chosen {
            "heal" => {
                self.end("heal")?;
                return self.come_to_rest();
            }
            "crash" => {
                // A page must see the value first, and a node reports only ten states a second.
                if self.shell.world.kind() == Kind::Real {
                    self.shell.step("run 250ms")?;
                }
                self.crash("$L", leader)?;
            }
            "elect" => self.show(&format!("elect {}", followers[0]))?,
            _ => {}
        }
        if chosen != "leave" {
            self.await_new_leader()?;
            // Only another entry at its index removes the value.
            self.submit_if_needed()?;
        }
        let way_back = if chosen == "crash" {
            // Not earlier: a node that is started again at once could win the election, and commit the value.
            self.end("heal")?;
            format!("to see what becomes of {value}: {}", self.shell.world.how_to_restart(leader))
        } else {
            format!("{leader} stays cut off: `heal` ends that, and shows what becomes of {value}")
        };
        self.say(way_back)?;
        self.undo.clear();
        Ok(())
    }

    /// Returns an answer as one value of the language, with quotes if it needs them.
    fn one_value(&self, answer: &str) -> anyhow::Result<String> {
        let step = self.shell.parse(&format!("submit {answer} nowait"))?;
        if let StepKind::Submit { values, via: None, name: None, .. } = step.kind
            && let [value] = &values[..]
        {
            let is_plain = value == answer && value.chars().all(char::is_alphanumeric);
            let quoted = || format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""));
            return Ok(if is_plain { value.clone() } else { quoted() });
        }
        Err(Failure::new(2, "this item takes one value, such as x").into())
    }

    pub(super) fn delete_a_log(&mut self) -> anyhow::Result<()> {
        self.check(Goal::Followers)?;
        let answer = self.answer("whose log [a follower's]: ")?;
        let named = match &*answer {
            "" | "leader" => None,
            name => Some(self.member(name)?),
        };
        self.prepare(Goal::Followers)?;
        let (leader, followers) = self.voters()?;
        let node = named.unwrap_or(if answer.is_empty() { followers[0] } else { leader });
        if node == leader {
            self.say(format!("{node} leads: the others have to elect a leader that repairs it"))?;
        }
        if self.shell.world.starts_nodes() {
            self.crash(&node.to_string(), node)?;
            self.show(&format!("wipe {node} log"))?;
            self.show(&format!("restart {node}"))?;
        } else {
            self.show(&format!("wipe {node} log"))?;
        }
        self.await_vote(node)?;
        self.come_to_rest()?;
        self.say(format!("{node} holds everything again"))
    }

    /// Returns the member that an answer names.
    fn member(&mut self, name: &str) -> anyhow::Result<NodeId> {
        let views = self.shell.lab()?.look()?;
        let table = members_of(&views);
        let members = views.iter().map(|view| view.node).filter(|node| !table.lacks(*node));
        let found = members.clone().find(|node| parse_node(name) == Ok(node.slot().into()));
        found.ok_or_else(|| {
            let names: Vec<String> = members.map(|node| node.to_string()).collect();
            Failure::new(2, format!("\"{name}\" is none of the nodes: {}", names.join(", "))).into()
        })
    }

    pub(super) fn crash_a_follower(&mut self) -> anyhow::Result<()> {
        const CHOICES: [&str; 2] = ["same", "new"];
        self.check_choice(&CHOICES)?;
        self.prepare(Goal::Followers)?;
        let node = self.voters()?.1[0];
        self.crash(&node.to_string(), node)?;
        self.show("submit d e f -> ok")?;
        self.show("settle")?;
        let prompt = "shall it come back to the [s]ame leader, or to a [n]ew one: ";
        if self.choose(prompt, &CHOICES)? == "new" {
            self.show("let L = leader")?;
            self.show("transfer")?;
            self.await_new_leader()?;
            self.say("the new leader does not know where the log of the follower ends")?;
        } else {
            self.say("the leader remembers what the follower has: one round is enough")?;
        }
        if self.shell.world.starts_nodes() {
            self.show(&format!("restart {node}"))?;
        } else {
            self.say(format!("now {}", self.shell.world.how_to_restart(node)))?;
            self.wait(&format!("{node} up"), "10m", &format!("{node} was not started"))?;
        }
        self.come_to_rest()?;
        self.say(format!("{node} holds everything again"))
    }

    /// Shows the election restriction (§5.4.1). The node with the old log can ask the others for
    /// votes, but gets nothing from them. The leader is out of reach, because nodes that hear a
    /// leader refuse for that reason.
    pub(super) fn refuse_an_old_log(&mut self) -> anyhow::Result<()> {
        self.prepare(Goal::Followers)?;
        let followers = self.voters()?.1;
        let (node, voter) = (followers[0], followers[1]);
        let others: Vec<String> = followers[1..].iter().map(ToString::to_string).collect();
        self.show("let L = leader")?;
        self.cause("freeze all.timers", "thaw all.timers")?;
        self.cause(&format!("cut $L {} -> {node}", others.join(" ")), "heal")?;
        self.show("submit new -> ok")?;
        self.show("settle")?;
        self.show("isolate $L")?;
        self.show("run 2s")?;
        self.show(&format!("elect {node}"))?;
        self.show("run 300ms")?;
        self.say(format!("{voter} has a value that {node} lacks, and refuses its vote"))?;
        self.end("heal")?;
        self.end("thaw all.timers")?;
        self.come_to_rest()
    }

    fn await_new_leader(&mut self) -> anyhow::Result<()> {
        self.wait("leader != $L", "15s", "no other node has become the leader")
    }
}
