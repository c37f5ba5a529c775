//! A parsed script as data. The parser produces these types and the runner executes them.
//!
//! Every step keeps its line and its text, so that a later error can point at its place.

use std::time::Duration;

pub use tercet_raft::Invariant;
use tercet_raft::{NodeId, Profile, RoleKind};
/// The kinds of messages that scripts name. Scripts may write `RequestVote` for `Vote` and
/// `AppendEntries` for `Append`.
pub use tercet_replica::gate::MessageKind;

/// The largest number of nodes in a script.
pub const MOST_NODES: u8 = 7;

/// A whole script.
#[derive(Clone, PartialEq, Debug)]
pub struct Script {
    /// The title, the cluster and its options.
    pub header: Header,
    /// The contents of the nodes' disks before they start, in the order of the lines.
    pub given: Vec<Given>,
    /// The steps, in the order in which they run.
    pub steps: Vec<Step>,
    /// Whether the script ends with `end as-is`, which leaves out the implicit end: healing every
    /// fault, and checking that all nodes agree.
    pub ends_as_is: bool,
    /// The text after `---`: the expected events in words. Only runs in the simulator are compared
    /// with it.
    pub golden: Option<String>,
}

impl Script {
    /// Returns the number of nodes, with those that the script adds.
    pub fn all_nodes(&self) -> u8 {
        self.steps.iter().map(highest_added).fold(self.header.nodes, u8::max)
    }
}

/// Returns the highest slot that a step or its branches change, or 0.
fn highest_added(step: &Step) -> u8 {
    if let StepKind::Member { node: NodeRef::Node(node), .. } = &step.kind {
        node.slot()
    } else if let StepKind::First { step, .. } = &step.kind {
        highest_added(step)
    } else if let StepKind::Fork(branches) = &step.kind {
        branches.iter().flat_map(|branch| &branch.steps).map(highest_added).max().unwrap_or(0)
    } else {
        0
    }
}

/// The lines before the first step.
#[derive(Clone, PartialEq, Debug)]
pub struct Header {
    /// The title.
    pub title: String,
    /// The sources of the situation: sections of papers, lectures, issues.
    pub cites: Vec<String>,
    /// The number of nodes at the beginning, 1 to 7. They are called `n1` to `nN`.
    pub nodes: u8,
    /// The variant of Raft that the nodes run.
    pub profile: Profile,
    /// Whether election timers run.
    pub timers: Timers,
    /// The rights of a node that lost its state.
    pub recovery: Recovery,
    /// The seed of the election timeouts and of the simulator.
    pub seed: u64,
    /// The only world in which the script can run; `None` if it runs in both.
    pub requires: Option<Requires>,
    /// The rules that are broken from the start: `mutant commit-old-terms`.
    pub mutants: Vec<Mutant>,
}

/// Whether election timers run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timers {
    /// Election timers run.
    Auto,
    /// An election starts only by `elect`, until `thaw` lets the timers run.
    Manual,
}

/// The rights of a node that lost its state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recovery {
    /// The node is quarantined: it does not vote until the others readmit it (docs/internals/rejoin.md).
    Quarantine,
    /// The node votes at once, as in plain Raft. Acknowledged data can be lost (docs/internals/rejoin.md).
    Trust,
}

/// The restriction of a script to one world: `requires sim "real disks cannot …"`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Requires {
    /// The world in which the script can run.
    pub world: World,
    /// The reason why it cannot run in the other one.
    pub reason: String,
}

/// A place where scripts run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum World {
    /// The deterministic simulator.
    Sim,
    /// Real processes.
    Real,
}

/// A rule that is broken on purpose, to show what it is for. Most names are those of the fields of
/// [`tercet_raft::Rules`] with hyphens; the last two are rules of the clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// `commit-old-terms`: a leader counts the replicas of entries of earlier terms (Figure 8).
    CommitOldTerms,
    /// `truncate-always`: a follower truncates its log after the entries of every `Append`, even of
    /// a late one.
    TruncateAlways,
    /// `ignore-log-in-votes`: nodes vote for candidates that lack entries.
    IgnoreLogInVotes,
    /// `speak-before-durable`: nodes send answers before the state that they promise is durable.
    SpeakBeforeDurable,
    /// `no-pre-vote`: nodes campaign without asking first whether they could win.
    NoPreVote,
    /// `no-check-quorum`: a leader does not step down when it hears from no majority.
    NoCheckQuorum,
    /// `changes-at-once`: a leader changes a member while an earlier change is not committed.
    ChangesAtOnce,
    /// `change-before-own-commit`: a leader changes a member before it has committed an entry of its
    /// own term.
    ChangeBeforeOwnCommit,
    /// `no-request-ids`: clients retry under a new id, as if there were no sessions (§8).
    NoRequestIds,
    /// `stale-reads`: every read returns the state of the node that is asked, without a check that
    /// it leads (§8).
    StaleReads,
}

/// A `given` line: the contents of some nodes' disks before they start, such as
/// `given n1 term=7 voted=- log=1,1,1,4:x`.
#[derive(Clone, PartialEq, Debug)]
pub struct Given {
    /// The line, from 1.
    pub line: usize,
    /// The nodes that the line names.
    pub nodes: Vec<NodeId>,
    /// The current term. `None` stands for the term of the last entry.
    pub term: Option<u64>,
    /// The node that got the vote in that term.
    pub voted: Option<NodeId>,
    /// The log, from index 1.
    pub log: Vec<GivenEntry>,
}

/// An entry of a `given` log: `4` or `4:x`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GivenEntry {
    /// The entry's term.
    pub term: u64,
    /// The entry's value. `None` stands for a value made of term and index (`t4i7`), so that equal
    /// entries hold equal values on all nodes.
    pub value: Option<String>,
}

/// A step of a script, with its place.
#[derive(Clone, PartialEq, Debug)]
pub struct Step {
    /// The line, from 1.
    pub line: usize,
    /// The line as it was written, without its comment. Progress output and failures show it.
    pub text: String,
    /// The action or check.
    pub kind: StepKind,
}

/// A reference to a node: by name, by role, or by variable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NodeRef {
    /// `n1`.
    Node(NodeId),
    /// `leader`: the running node that leads with the highest term when the step runs.
    Leader,
    /// `$L`: the node that `let L = leader` stored.
    Variable(String),
}

/// A list of nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NodeRefs {
    /// `all`.
    All,
    /// `n1 n2`, in the order in which they are written.
    Some(Vec<NodeRef>),
}

/// One direction of the link between two nodes: `n1->n2`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Link {
    /// The sender.
    pub from: NodeRef,
    /// The receiver.
    pub to: NodeRef,
}

/// A choice among the held messages: `#12`, or those that match every field that is set. The
/// default selects all.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Selector {
    /// The number that `list held` shows: `#12`.
    pub number: Option<u64>,
    /// The kind: `type=VoteReply`.
    pub kind: Option<MessageKind>,
    /// The sender: `from=n1`.
    pub from: Option<NodeRef>,
    /// The receiver: `to=n2`.
    pub to: Option<NodeRef>,
    /// The largest number of messages to select, and the end from which to take them: `first 1`,
    /// `last 1`. Messages are ordered by sender, then by age.
    pub at_most: Option<(End, u32)>,
}

/// An end of the list of held messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// The first messages.
    First,
    /// The last messages.
    Last,
}

/// The answer that a client gets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// `ok`: the value is committed, which means durable on a majority.
    Ok,
    /// `redirect n2`: the node does not lead, and names the leader. The client asks that one next.
    Redirect(NodeRef),
    /// `refused`: the value is not appended, and never will be.
    Refused,
    /// `unknown`: the client cannot find out whether the value was appended.
    Unknown,
}

/// The part of a node's state that `wipe` removes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wipe {
    /// `log`: the log. With `recovery=trust` the term and the vote stay. With `quarantine` the
    /// log's files are deleted, so the node finds that it lost its state.
    Log,
    /// `meta`: term and vote. With `recovery=quarantine` the identity file is deleted instead, so
    /// the node finds that it lost its state.
    Meta,
    /// `all`: the whole state.
    All,
}

impl Wipe {
    /// The names, as scripts and the callers of agents write them.
    pub(crate) const NAMES: [(&str, Self); 3] =
        [("log", Self::Log), ("meta", Self::Meta), ("all", Self::All)];

    /// Returns the name that scripts use.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Meta => "meta",
            Self::All => "all",
        }
    }

    /// Returns the variant with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|(known, _)| *known == name).map(|(_, what)| *what)
    }
}

/// A change that an operator asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// `add n4`: the node gets the log, and then a vote.
    Add,
    /// `add n4 learner`: the node gets the log, and no vote.
    AddLearner,
    /// `replace n3`: a new machine takes the place of one that is down.
    Replace,
    /// `remove n2`
    Remove,
}

impl Change {
    /// Returns the first word of the step.
    pub const fn verb(self) -> &'static str {
        match self {
            Self::Add | Self::AddLearner => "add",
            Self::Replace => "replace",
            Self::Remove => "remove",
        }
    }
}

/// The kinds of steps, each with its arguments.
#[derive(Clone, PartialEq, Debug)]
pub enum StepKind {
    /// `submit a b [via=n1] [as=W] [nowait] [-> redirect n2 -> ok]`
    Submit {
        /// The values. Each one becomes a log entry of its own.
        values: Vec<String>,
        /// The node to ask. `None` stands for the leader.
        via: Option<NodeRef>,
        /// The name of the request, for `W.client` and `W.fate`.
        name: Option<String>,
        /// Whether the script continues without waiting for the answer.
        nowait: bool,
        /// The expected answers, in order: redirects, then the final answer. An empty list checks
        /// nothing.
        expect: Vec<Outcome>,
    },
    /// `retry W [via=n2] [nowait] [-> ok]`: sends the same request again, with the same id.
    Retry {
        /// The name of the request.
        name: String,
        /// The node to ask. `None` stands for the leader.
        via: Option<NodeRef>,
        /// Whether the script continues without waiting for the answer.
        nowait: bool,
        /// The expected answers, as for `Submit`.
        expect: Vec<Outcome>,
    },
    /// `read [via=n1] [as=R] [stale] [nowait] [-> ok|unknown]`
    Read {
        /// The node to ask. `None` stands for the leader.
        via: Option<NodeRef>,
        /// The name of the read, for `R.client` and `R.values`.
        name: Option<String>,
        /// Whether the node answers from its own state, without checking that it is current.
        stale: bool,
        /// Whether the script continues without waiting for the answer.
        nowait: bool,
        /// The expected answer. An empty list checks nothing.
        expect: Vec<Outcome>,
    },
    /// `trim keep=2 [nowait] [-> ok]`: a client has the beginning of the log deleted on all nodes.
    Trim {
        /// The number of the latest values to keep.
        keep: u64,
        /// Whether the script continues without waiting for the answer.
        nowait: bool,
        /// The expected answer. An empty list checks nothing.
        expect: Vec<Outcome>,
    },
    /// `add n4 [learner]`, `replace n3`, `remove n2`, each with `[nowait] [-> ok]`: an operator asks
    /// the leader to change a member.
    Member {
        /// The change.
        change: Change,
        /// The member.
        node: NodeRef,
        /// Whether the script continues without waiting for the answer.
        nowait: bool,
        /// The expected answer. An empty list checks nothing.
        expect: Vec<Outcome>,
    },
    /// `crash n1 n2`: kills the processes. Data that was not synced is lost.
    Crash(NodeRefs),
    /// `restart n1`: starts a process that was crashed.
    Restart(NodeRefs),
    /// `pause n1`: pauses the process (SIGSTOP).
    Pause(NodeRefs),
    /// `resume n1`: lets a paused process run again.
    Resume(NodeRefs),
    /// `wipe n2 log|meta|all`: removes a part of the state of a node. With `recovery=trust` the
    /// node must be down.
    Wipe {
        /// The nodes.
        nodes: NodeRefs,
        /// The part of the state.
        what: Wipe,
    },
    /// `tear n2 last 2`: damages the last entries in the log of a node that is down, as a crash
    /// during their write would.
    Tear {
        /// The node.
        node: NodeRef,
        /// The number of entries.
        count: u64,
    },
    /// `set n1 heartbeat=20s [until=stepdown]`, `set n1 heartbeat=default`
    SetHeartbeat {
        /// The node.
        node: NodeRef,
        /// The interval. `None` stands for the default.
        interval: Option<Duration>,
        /// Whether the default returns when the node steps down.
        until_stepdown: bool,
    },
    /// `set n1 disk=slow|full|ok`
    SetDisk {
        /// The node.
        node: NodeRef,
        /// The state of the disk from this step on.
        disk: DiskState,
    },
    /// `set n1 clock=+1h`: lets the wall clock jump.
    JumpClock {
        /// The node.
        node: NodeRef,
        /// The distance of the jump.
        by: Duration,
        /// Whether the clock jumps back.
        backward: bool,
    },
    /// `cut n1 | n2 n3` drops all messages between two groups, `cut n1 -> n3` only those in one
    /// direction.
    Cut {
        /// The nodes on one side.
        from: NodeRefs,
        /// The nodes on the other side.
        to: NodeRefs,
        /// Whether only the messages of `from` to `to` are lost.
        one_way: bool,
    },
    /// `isolate n1`: cuts a node off from all others, in both directions.
    Isolate(NodeRef),
    /// `reset n1 | n2 n3`: closes the connections between two groups. The nodes connect again by
    /// themselves.
    Reset {
        /// The nodes on one side.
        one: NodeRefs,
        /// The nodes on the other side.
        other: NodeRefs,
    },
    /// `heal`: ends all cuts, delays, losses and duplications. Held messages stay held.
    Heal,
    /// `delay n1->n2 50ms`: delays every message in this direction.
    Delay {
        /// The direction.
        link: Link,
        /// The delay.
        by: Duration,
    },
    /// `drop next 2 AppendEntries n1->n3`: loses the next messages of a kind.
    Drop {
        /// The direction.
        link: Link,
        /// The kind. `None` stands for every kind.
        kind: Option<MessageKind>,
        /// The number of messages.
        count: u32,
    },
    /// `dup next 2 Vote n1->n3`: delivers each of the next messages of a kind twice.
    Duplicate {
        /// The direction.
        link: Link,
        /// The kind. `None` stands for every kind.
        kind: Option<MessageKind>,
        /// The number of messages.
        count: u32,
    },
    /// `hold n1->n2 [Append]`: holds messages back until `deliver`, `discard` or `release`.
    Hold {
        /// The direction.
        link: Link,
        /// The kind. `None` stands for every kind.
        kind: Option<MessageKind>,
    },
    /// `list held`: shows the held messages with their numbers.
    ListHeld,
    /// `deliver #12`, `deliver type=VoteReply to=n1`: sends held messages on.
    Deliver(Selector),
    /// `discard type=Append`: drops held messages.
    Discard(Selector),
    /// `release`, `release n1->n2`: ends `hold`, and sends the held messages on, in order.
    Release(Option<Link>),
    /// `elect n1 [win]`: starts an election at a node, as if its election timer fired.
    Elect {
        /// The node.
        node: NodeRef,
        /// Whether to repeat the election until the node leads, at most 5 times.
        win: bool,
    },
    /// `transfer [to=n2]`: the leader hands its leadership over, to this node if one is named.
    Transfer(Option<NodeRef>),
    /// `run 300ms`: lets time pass.
    Run(Duration),
    /// `first 300us of submit a`: begins a step, and goes on with the next line when this time has
    /// passed, even if the step is not over.
    First {
        /// The time.
        time: Duration,
        /// The step.
        step: Box<Step>,
    },
    /// `background submit a b`: goes on with the next line at once, while a client submits.
    Background {
        /// The values, in order.
        values: Vec<String>,
        /// The node that is asked, if not the leader.
        via: Option<NodeRef>,
        /// The name of the requests.
        name: Option<String>,
        /// Whether a value is sent before the one before it is answered.
        nowait: bool,
    },
    /// `settle`: waits until the cluster is at rest, which means that nothing changes any more.
    Settle,
    /// `wait PRED [within 5s]`: waits until a predicate is true, and fails if it takes too long.
    Wait {
        /// The predicate.
        pred: Pred,
        /// The longest time to wait; 5 s if the script does not set it. A run on real processes may
        /// wait longer.
        within: Duration,
    },
    /// `freeze n1.timers`, `freeze all.timers`: stops election timers.
    Freeze(NodeRefs),
    /// `thaw all.timers`: lets election timers run again.
    Thaw(NodeRefs),
    /// `expect PRED` fails if the predicate is false. On real processes it waits some time for the
    /// predicate to become true; `expect! PRED` does not.
    Expect {
        /// The predicate.
        pred: Pred,
        /// Whether it is `expect!`.
        at_once: bool,
    },
    /// `expect count KIND(field=value …) since MARK = 3`: checks how many events match a pattern.
    ExpectCount {
        /// The pattern.
        events: EventPattern,
        /// The mark from which on events count. `None` stands for the start of the run.
        since: Option<String>,
        /// The comparison of the number of events with `count`.
        cmp: Cmp,
        /// The number to compare with.
        count: u64,
    },
    /// `expect trace since MARK { … }`: checks that events happened in this order. Other events may
    /// have happened between them.
    ExpectTrace {
        /// The mark from which on events count. `None` stands for the start of the run.
        since: Option<String>,
        /// The patterns in order, each with its line.
        events: Vec<(usize, EventPattern)>,
    },
    /// `always PRED until MARK`: fails if the predicate is false at any time before the mark.
    Always {
        /// The predicate.
        pred: Pred,
        /// The name of a mark further down.
        until: String,
    },
    /// `never PRED until MARK`: fails if the predicate is true at any time before the mark.
    Never {
        /// The predicate.
        pred: Pred,
        /// The name of a mark further down.
        until: String,
    },
    /// `let L = leader`: stores a node in a variable.
    Let {
        /// The variable's name, without `$`.
        name: String,
        /// The node.
        node: NodeRef,
    },
    /// `mark before`: names this moment for `since` and `until`.
    Mark(String),
    /// `fork lost, survives`, with one `branch NAME { … }` block for each name. Each branch is run
    /// separately, after the steps before the fork.
    Fork(Vec<Branch>),
    /// `say "…"`: a sentence of the narrator.
    Say(String),
    /// `ask "Who wins?" n1 n2 n3 = n2 because "…"`: a question to the reader.
    Ask {
        /// The question.
        question: String,
        /// The choices.
        options: Vec<String>,
        /// The right choice.
        answer: String,
        /// Why it is right.
        because: Option<String>,
    },
    /// `mutant NAME on|off`: breaks a rule on all nodes, or restores it. A `mutant` line in the
    /// header applies from the start.
    Mutant {
        /// The rule.
        mutant: Mutant,
        /// Whether the rule is broken from this step on.
        on: bool,
    },
}

/// The state of a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskState {
    /// The disk works normally.
    Ok,
    /// Every sync takes 50 ms.
    Slow,
    /// The disk has no space for entries.
    Full,
}

/// A branch of a fork.
#[derive(Clone, PartialEq, Debug)]
pub struct Branch {
    /// The branch's name.
    pub name: String,
    /// The line, from 1.
    pub line: usize,
    /// The steps of the branch.
    pub steps: Vec<Step>,
    /// Whether the branch ends with `end as-is`, which leaves out the implicit end.
    pub ends_as_is: bool,
}

/// A comparison of two numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cmp {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `>=`
    AtLeast,
    /// `<=`
    AtMost,
    /// `>`
    Above,
    /// `<`
    Below,
}

/// A number, either literal or read from a node when the step runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Number {
    /// `3`
    Literal(u64),
    /// The node's term: `$L.term`, `n1.term`.
    Term(NodeRef),
    /// The node's commit index: `$L.commit`, `n1.commit`.
    Commit(NodeRef),
    /// The last index of the node's log: `n1.last`.
    Last(NodeRef),
}

/// A predicate: something that is true or false at a moment. In predicates, `all` stands for all
/// running members.
#[derive(Clone, PartialEq, Debug)]
pub enum Pred {
    /// `leader = n3 @2`, `leader != n1`, `leader = none`: a condition on the running node that
    /// leads with the highest term. `leader != n1` is true only if another node leads.
    Leader {
        /// Whether it is `!=`.
        negated: bool,
        /// The node; `None` for `none`.
        node: Option<NodeRef>,
        /// The condition on the leader's term: `@2`, `@>=2`.
        term: Option<(Cmp, Number)>,
    },
    /// `n1 n2 role=follower term=2 voted=n3`, `logs all = 1:a`, `commit all = 3`: every condition
    /// is true of every node.
    Nodes {
        /// The nodes.
        nodes: NodeRefs,
        /// The conditions.
        conditions: Vec<Condition>,
    },
    /// `logs all equal`, `logs n1 n2 equal`: the nodes have the same log.
    LogsEqual(NodeRefs),
    /// `W.client = ok`: a condition on what a client knows of its request or read.
    Client {
        /// The name of the request or read.
        name: String,
        /// The expected state.
        state: ClientState,
    },
    /// `W.fate = committed`: a condition on what became of a submitted value.
    Fate {
        /// The name of the request.
        name: String,
        /// The expected fate.
        fate: Fate,
    },
    /// `R.values = a b`, `R.values = empty`: a condition on the result of a read.
    Values {
        /// The name of the read.
        name: String,
        /// The expected values.
        values: Vec<String>,
    },
    /// `invariants ok`: no invariant was violated so far.
    InvariantsOk,
    /// `invariants violated=StateMachineSafety`: this invariant was violated.
    Violated(Invariant),
}

/// A condition on one node. A node that is down satisfies no condition but `down`.
#[derive(Clone, PartialEq, Debug)]
pub enum Condition {
    /// `role=follower`, `role!=leader`
    Role {
        /// Whether it is `!=`.
        negated: bool,
        /// The role.
        role: RoleKind,
    },
    /// `term=2`, `term >= 2`, `term=$L.term`
    Term(Cmp, Number),
    /// The vote in the current term: `voted=n3`; `None` for `voted=-`.
    Voted(Option<NodeRef>),
    /// `voters = n1 n2 n4`: the slots that vote, by this node's log.
    Voters(NodeRefs),
    /// `commit=3`
    Commit(Cmp, Number),
    /// `last=3`: the last index of the log.
    Last(Cmp, Number),
    /// `log = 1:a 1:b`, `log = empty`: the whole log.
    Log(Vec<LogItem>),
    /// `log ends 2:d`: the last entries of the log.
    LogEnds(Vec<LogItem>),
    /// The heartbeat interval that `set` made: `heartbeat=20s`; `None` for `heartbeat=default`.
    Heartbeat(Option<Duration>),
    /// `up`, `down`
    Up(bool),
}

/// An entry of an expected log: `2:d`, `2:-` (a no-op), `2:+n2` (the readmission of n2), `2:*` (any
/// entry of term 2), `$L.term:d`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogItem {
    /// The term; `None` for `*`.
    pub term: Option<Number>,
    /// The content.
    pub content: Content,
}

/// The expected content of a log entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Content {
    /// A value, or a change of a member such as `n4.votes`.
    Value(String),
    /// `-`: the no-op with which a leader begins its term.
    Noop,
    /// `+n2`: the readmission of a node that lost its state.
    Readmit(NodeRef),
    /// `*`: any content.
    Any,
}

/// The knowledge of a client about its request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientState {
    /// The client waits for an answer.
    Waiting,
    /// The client knows that the request succeeded.
    Ok,
    /// The client knows that the value was not appended.
    Refused,
    /// The client does not know whether the value was appended.
    Unknown,
}

/// The fate of a submitted value, as an observer of all nodes sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// The value is committed.
    Committed,
    /// The value is in no log any more, or another entry is committed at its index.
    Lost,
    /// The value is in some log, but not committed.
    Pending,
}

/// A pattern of events: `append_rejected(follower=n2 prev=3)`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EventPattern {
    /// The kind, one of [`EVENT_KINDS`].
    pub kind: String,
    /// The names of fields with the values that they must have.
    pub fields: Vec<(String, FieldValue)>,
}

/// The value that a field of an event must have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FieldValue {
    /// A literal text.
    Text(String),
    /// A node: `$L`, `leader` or `n1`.
    Node(NodeRef),
    /// A number of a node: `$L.term`.
    Number(Number),
}

/// The kinds of events that the pattern `warning` stands for.
pub(crate) const WARNING_KINDS: &[&str] = &["state_lost", "violation", "warning"];

/// The kinds of events that scripts can count and expect, each with its fields. Every kind also has
/// the fields `node`, where it happened, and `term`, the term of that node.
pub const EVENT_KINDS: &[(&str, &[&str])] = &[
    ("became_follower", &[]),
    ("became_pre_candidate", &[]),
    ("became_candidate", &[]),
    ("became_leader", &[]),
    ("stepped_down", &[]),
    ("term", &["from", "to"]),
    ("leader_lost", &["leader"]),
    ("election_timeout", &[]),
    ("pre_vote_asked", &["last"]),
    ("vote_asked", &["last"]),
    ("pre_vote_granted", &["to"]),
    ("vote_granted", &["to"]),
    ("pre_vote_denied", &["to", "reason"]),
    ("vote_denied", &["to", "reason"]),
    ("vote_received", &["from"]),
    ("vote_refused", &["from", "reason"]),
    ("leader", &["leader"]),
    ("append", &["first", "last", "entries"]),
    ("truncated", &["from", "to"]),
    ("append_rejected", &["follower", "leader", "prev"]),
    ("append_accepted", &["follower", "leader", "prev", "last", "entries"]),
    ("nextindex", &["peer", "from", "to"]),
    ("matchindex", &["peer", "from", "to"]),
    ("persisted", &["last"]),
    ("commit", &["from", "to"]),
    ("quorum_lost", &[]),
    ("transfer_begun", &["to"]),
    ("transfer_given_up", &["to"]),
    ("drop", &["from", "why"]),
    ("warning", &["kind"]),
    ("readmit_appended", &["peer", "index"]),
    ("rejoin_asked", &[]),
    ("readmitted", &["index"]),
    ("peer_readmitted", &["peer"]),
    ("violation", &["index"]),
];
