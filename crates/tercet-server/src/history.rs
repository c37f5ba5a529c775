//! What happened on this node in the last ten minutes, for those who watch it, such as the web UI.
//!
//! The history is a list of [`Report`]s: events, messages from peers, and *states*. A state is a
//! picture of the node: its role, its term, its commit index, and the end of its log. To stay
//! small, the history leaves out three things:
//!
//! - A state has only the entries that have changed since the state before it. A new reader first
//!   gets a whole state, which is merged from all earlier ones.
//! - A report is *idle* if it is no news: a heartbeat, or a state in which only the election
//!   deadline has moved. Of several idle reports in a row, only the last is kept.
//! - A node is *busy* after more than `CALM_MAX` events and messages between two states. It then
//!   leaves most of them out, but not its *decisions*, such as a vote or a change of its role.
//!
//! The driver reports ([`Reporter`]), and readers follow at their own speed ([`History::read`]). A
//! reader never slows the driver: one that is too slow misses reports.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde::Serialize;
use tercet_raft::{Event as CoreEvent, NodeId, RoleKind, Status};
use tercet_replica::report::{
    Health, Micros, Peer, ReportedEntry, ReportedEvent, ReportedMessage, ReportedState,
    is_worth_telling, micros,
};
use tercet_replica::{LoggedEntry, MessageKind, PeerMessage};
use tercet_streams::ClientName;
use tokio::sync::Notify;

/// How long reports are kept.
pub(crate) const KEPT_FOR: Duration = Duration::from_secs(600);
/// The most reports that are kept. They take about 10 MB.
const REPORTS_MAX: usize = 20_000;
/// The least time between two states of the node.
const STATE_EVERY: Duration = Duration::from_millis(100);
/// The most entries that a state has, counted from the end of the log.
const ENTRIES_MAX: usize = 16;
/// The most events and messages between two states. If there are more, the next ones are left out,
/// except for decisions: the states show the rest.
const CALM_MAX: usize = 50;
/// The least time between two reported messages of one sender that change nothing.
const HEARTBEAT_EVERY: Duration = Duration::from_millis(500);

/// A report of a running node: an item of a trace.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub(crate) enum Report {
    /// The state of the node has changed.
    State(ReportedState),
    /// A message has arrived at the node.
    Message(ReportedMessage),
    /// Something happened on the node.
    #[serde(untagged)]
    Event(ReportedEvent),
}

/// Returns whether a stream of reports can have items of this kind.
pub(crate) fn is_kind(kind: &str) -> bool {
    // `none` asks only for the items about the stream.
    let of_stream = ["none", "live", "clock", "gap", "away"];
    let of_lab = ["step", "told", "done", "started", "crashed", "paused", "resumed", "wiped"];
    let of_node = ["state", "message", "notice", "warning", "audit"];
    let all = [&of_stream[..], &of_lab, &of_node, tercet_raft::Event::KINDS];
    all.iter().any(|kinds| kinds.contains(&kind))
}

impl Report {
    /// Returns the kind that is written in the item.
    pub(crate) fn kind(&self) -> &str {
        match self {
            Self::State(_) => "state",
            Self::Message(_) => "message",
            Self::Event(event) => &event.kind,
        }
    }

    /// Returns the number of an event, or of a message that can change something.
    pub(crate) const fn seq(&self) -> Option<u64> {
        match self {
            Self::State(_) => None,
            Self::Message(ReportedMessage { seq, .. }) | Self::Event(ReportedEvent { seq, .. }) => {
                *seq
            }
        }
    }

    const fn at(&self) -> Micros {
        match self {
            Self::State(ReportedState { at, .. })
            | Self::Message(ReportedMessage { at, .. })
            | Self::Event(ReportedEvent { at, .. }) => *at,
        }
    }
}

/// The reports of the last minutes. All times are in microseconds since 1970.
#[derive(Debug)]
pub(crate) struct History {
    started: Instant,
    /// When the process started.
    pub(crate) boot: Micros,
    kept: Mutex<Kept>,
    /// Wakes the readers.
    news: Notify,
}

#[derive(Debug, Default)]
struct Kept {
    /// The reports, each with its number. The numbers rise, which readers search by. A report that
    /// was replaced leaves a gap.
    reports: VecDeque<(u64, Report)>,
    /// The number of the next report.
    next: u64,
    /// The state before the first report, merged from the states that were dropped.
    before: Option<ReportedState>,
    /// Whether the last report is idle, so that the next idle one replaces it.
    is_last_idle: bool,
}

/// The place of a reader in the history.
#[derive(Debug)]
pub(crate) enum HistoryPlace {
    /// This long ago.
    Back(Duration),
    /// Before the report with this number.
    Before(u64),
}

impl History {
    /// Creates the history of a process that started at this moment.
    pub(crate) fn new(started: Instant) -> Self {
        let boot = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let boot = boot.saturating_sub(started.elapsed());
        Self { started, boot: micros(boot), kept: Mutex::default(), news: Notify::new() }
    }

    /// Returns the present time. It continues from the start of the process, so it never jumps.
    pub(crate) fn now(&self) -> Micros {
        self.boot + micros(self.started.elapsed())
    }

    /// Returns the place before the next report.
    pub(crate) fn end(&self) -> HistoryPlace {
        HistoryPlace::Before(self.lock().next)
    }

    /// Waits for reports from a place on. Returns them, oldest first, and moves the place behind
    /// them. The first report at a new place is the whole state of the node.
    pub(crate) async fn read(&self, place: &mut HistoryPlace) -> Vec<Report> {
        loop {
            let news = self.news.notified();
            let reports = self.lock().read(place, self.now());
            if !reports.is_empty() {
                return reports;
            }
            news.await;
        }
    }

    fn push(&self, report: Report, is_idle: bool) {
        self.lock().push(report, is_idle);
        self.news.notify_waiters();
    }

    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Kept {
    fn push(&mut self, report: Report, is_idle: bool) {
        if is_idle && self.is_last_idle {
            self.reports.pop_back();
        }
        self.is_last_idle = is_idle;
        let oldest = report.at().saturating_sub(micros(KEPT_FOR));
        self.reports.push_back((self.next, report));
        self.next += 1;
        while let Some((_, first)) = self.reports.front()
            && (first.at() < oldest || self.reports.len() > REPORTS_MAX)
        {
            if let Some((_, Report::State(state))) = self.reports.pop_front() {
                self.before = Some(merge_states(self.before.take(), state));
            }
        }
    }

    /// Returns the reports from a place on, and moves the place after them. A reader that is new,
    /// or has missed reports, first gets the whole state as it was before them.
    fn read(&self, place: &mut HistoryPlace, now: Micros) -> Vec<Report> {
        let first = self.reports.front().map_or(self.next, |(number, _)| *number);
        let from = match place {
            HistoryPlace::Before(number) if *number >= first => {
                let from = self.reports.partition_point(|(held, _)| held < number);
                *place = HistoryPlace::Before(self.next);
                return self.reports.range(from..).map(|(_, report)| report.clone()).collect();
            }
            // The reader was too slow.
            HistoryPlace::Before(_) => 0,
            HistoryPlace::Back(back) => {
                let since = now.saturating_sub(micros(*back));
                self.reports.partition_point(|(_, report)| report.at() < since)
            }
        };
        let mut state = self.before.clone();
        for (_, report) in self.reports.range(..from) {
            if let Report::State(next) = report {
                state = Some(merge_states(state, next.clone()));
            }
        }
        *place = HistoryPlace::Before(self.next);
        let reports = self.reports.range(from..).map(|(_, report)| report.clone());
        state.map(Report::State).into_iter().chain(reports).collect()
    }
}

/// Returns `state`, with the earlier entries that the state before it has. In a state, `log` has
/// the entries from the index `from` on, and both are `None` if the log has not changed.
///
/// With the entries 5, 6, 7 before, and 7, 8 in `state`, the result has the old 5, 6 and the new
/// 7, 8. If there is a gap between the two, it has only the new ones.
fn merge_states(before: Option<ReportedState>, mut state: ReportedState) -> ReportedState {
    let Some(before) = before else { return state };
    let Some(from) = state.from else {
        return ReportedState { from: before.from, log: before.log, ..state };
    };
    if let (Some(first), Some(mut log)) = (before.from, before.log)
        && let Some(kept) = from.checked_sub(first)
        && kept <= log.len() as u64
    {
        log.truncate(usize::try_from(kept).expect("the log is in memory"));
        log.extend(state.log.take().into_iter().flatten());
        let surplus = log.len().saturating_sub(ENTRIES_MAX);
        log.drain(..surplus);
        state.from = Some(first + surplus as u64);
        state.log = Some(log);
    }
    state
}

/// Writes the history, for the driver.
#[derive(Debug)]
pub(crate) struct Reporter {
    node: NodeId,
    history: Arc<History>,
    /// The number of the latest event or message.
    seq: u64,
    /// The last reported state, without its log.
    shown: Option<ReportedState>,
    /// When it was reported.
    shown_at: Instant,
    /// The last index that the node had then.
    shown_last: u64,
    /// The first index from which on the log may differ from the reported one.
    changed_from: u64,
    /// How many events and messages came since the last state.
    count: usize,
    /// Whether more than [`CALM_MAX`] came between the last two states.
    is_busy: bool,
    /// The first index of the log, if earlier entries were trimmed.
    first: Option<u64>,
    /// The longest sync since the last state.
    sync: Option<Duration>,
    /// The latest diagnosis, unless it is "healthy".
    health: Option<Health>,
    /// When the last message that changed nothing was reported, by sender.
    heartbeats: BTreeMap<NodeId, Micros>,
    /// The latest term that this process has led.
    led: Option<u64>,
}

impl Reporter {
    pub(crate) fn new(node: NodeId, history: Arc<History>) -> Self {
        Self {
            node,
            shown_at: history.started,
            history,
            seq: 0,
            shown: None,
            shown_last: 0,
            changed_from: 0,
            first: None,
            count: 0,
            is_busy: false,
            sync: None,
            health: None,
            heartbeats: BTreeMap::new(),
            led: None,
        }
    }

    /// Notes that the node has opened its log, which may be another one than before.
    pub(crate) const fn opened(&mut self) {
        self.changed_from = 0;
        self.count += 1;
    }

    /// Reports an event of the core.
    pub(crate) fn event(&mut self, term: u64, event: &CoreEvent) {
        if let CoreEvent::Truncated { from, .. } = event {
            self.changed_from = self.changed_from.min(from.0);
        }
        if let CoreEvent::Role { role: RoleKind::Leader, term, .. } = event {
            self.led = Some(term.0);
        }
        let kind = event.kind();
        // A busy leader commits thousands of times a second.
        let is_decision = is_worth_telling(kind) && kind != "commit";
        if self.has_room(is_decision) {
            let fields = event.fields(self.node);
            let fields = fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
            self.push_event(term, kind, fields, event.to_string());
        }
    }

    /// Reports a message for people.
    pub(crate) fn notice(&mut self, term: u64, kind: &str, text: String) {
        self.count += 1;
        self.push_event(term, kind, Vec::new(), text);
    }

    /// Reports what a client did, or that it was refused.
    pub(crate) fn audit(&mut self, term: u64, client: &ClientName, text: String) {
        self.push_event(term, "audit", vec![("client".to_owned(), client.to_string())], text);
    }

    fn push_event(&mut self, term: u64, kind: &str, fields: Vec<(String, String)>, text: String) {
        let event = ReportedEvent {
            kind: kind.to_owned(),
            at: self.history.now(),
            node: self.node.slot(),
            term,
            fields,
            text,
            told: is_worth_telling(kind),
            seq: Some(self.next_seq()),
        };
        let is_idle = false;
        self.history.push(Report::Event(event), is_idle);
    }

    /// Reports a message that has arrived.
    pub(crate) fn message(&mut self, from: NodeId, message: &PeerMessage) {
        let changes_nothing = matches!(
            MessageKind::of(message),
            MessageKind::Form
                | MessageKind::Heartbeat
                | MessageKind::HeartbeatReply
                | MessageKind::ReadIndex
                | MessageKind::ReadIndexReply
        );
        let is_decision = false;
        if !changes_nothing && !self.has_room(is_decision) {
            return;
        }
        let at = self.history.now();
        if changes_nothing {
            let last = self.heartbeats.entry(from).or_default();
            if at.saturating_sub(*last) < micros(HEARTBEAT_EVERY) {
                return;
            }
            *last = at;
        }
        let mut message =
            ReportedMessage::new(at, from, self.node, message, |term| self.led == Some(term));
        message.arrives = Some(at);
        message.seq = (!changes_nothing).then(|| self.next_seq());
        self.history.push(Report::Message(message), changes_nothing);
    }

    /// Notes the index of the last trimmed entry, or 0.
    pub(crate) fn trimmed(&mut self, base: u64) {
        self.first = (base > 0).then_some(base + 1);
    }

    /// Notes the diagnosis, for the next state.
    pub(crate) fn health(&mut self, health: Option<Health>) {
        self.health = health;
    }

    /// Notes a sync of the disk.
    pub(crate) fn synced(&mut self, took: Duration) {
        self.sync = self.sync.max(Some(took));
    }

    /// Counts an event or a message. Returns whether it is reported.
    const fn has_room(&mut self, is_decision: bool) -> bool {
        self.count += 1;
        is_decision || (!self.is_busy && self.count <= CALM_MAX)
    }

    const fn next_seq(&mut self) -> u64 {
        self.seq += 1;
        self.seq
    }

    /// Returns when the next state must be reported, if something happened since the last one.
    pub(crate) fn due(&self) -> Option<Instant> {
        (self.count > 0).then(|| self.shown_at + STATE_EVERY)
    }

    /// Returns whether it is time for the next state.
    pub(crate) fn is_due(&self) -> bool {
        self.shown_at.elapsed() >= STATE_EVERY
    }

    /// Reports the state of the node, if it has changed. `cut` are the peers to which the lab lets
    /// no message through, and `read` reads the entries of the log from an index on.
    pub(crate) fn state(
        &mut self,
        status: Option<&Status>,
        cut: Vec<u8>,
        read: impl FnOnce(u64) -> Vec<LoggedEntry>,
    ) {
        self.shown_at = Instant::now();
        self.is_busy = self.count > CALM_MAX;
        self.count = 0;
        let at = self.history.now();
        let last = status.map_or(0, |status| status.last.index.0);
        let sync = self.sync.take().map(micros);
        let health = self.health.clone();
        let mut state =
            ReportedState { cut, sync, health, first: self.first, ..self.state_of(at, status) };
        let shown = self.shown.replace(state.clone());
        let has_log_changed = self.changed_from <= last || last < self.shown_last;
        if has_log_changed {
            self.add_log(&mut state, last, read);
        }
        // A follower's deadline moves with every heartbeat, so the comparison leaves it out.
        let deadline = state.deadline;
        let old_deadline = shown.as_ref().and_then(|shown| shown.deadline);
        let is_idle = shown.is_some_and(|shown| ReportedState { at, deadline, ..shown } == state);
        if !is_idle || old_deadline != deadline {
            self.history.push(Report::State(state), is_idle);
        }
    }

    /// Adds the end of the log to a state, as far as it has changed. `last` is its last index.
    fn add_log(
        &mut self,
        state: &mut ReportedState,
        last: u64,
        read: impl FnOnce(u64) -> Vec<LoggedEntry>,
    ) {
        let from = if self.is_busy {
            // The values would be out of date before anybody has read them, so one blank entry
            // marks the end of the log. The next state that is not busy has the last entries.
            state.log = Some(vec![ReportedEntry { term: state.term, ..ReportedEntry::default() }]);
            self.changed_from = 0;
            last
        } else {
            let first = (last + 1).saturating_sub(ENTRIES_MAX as u64).max(1);
            let from = self.changed_from.clamp(first, last + 1);
            let log = read(from);
            state.log = Some(log.iter().map(ReportedEntry::from).collect());
            self.changed_from = last + 1;
            // Earlier entries may have been trimmed.
            log.first().map_or(from, |entry| entry.index)
        };
        state.from = Some(from);
        self.shown_last = last;
    }

    /// Describes the node without its log. A node whose cluster is not formed yet has no status.
    fn state_of(&self, at: Micros, status: Option<&Status>) -> ReportedState {
        let empty =
            ReportedState { at, node: self.node.slot(), up: true, ..ReportedState::default() };
        let Some(status) = status else {
            return ReportedState { role: "forming".to_owned(), ..empty };
        };
        let peers = status.peers.iter().map(|peer| {
            let progress = Peer { matched: peer.matched.0, next: peer.next.0 };
            (peer.node.slot().to_string(), progress)
        });
        ReportedState {
            role: status.role.to_string(),
            term: status.hard_state.term.0,
            voted: status.hard_state.vote.map(NodeId::slot),
            leader: status.leader.map(NodeId::slot),
            commit: status.commit.0,
            durable: status.durable.0,
            deadline: status.election_at.map(|at| self.history.boot + at.0),
            peers: peers.collect(),
            table: (&status.table).into(),
            ..empty
        }
    }
}

#[cfg(test)]
mod tests {
    use tercet_raft::{HardState, Index, LogPos, RoleKind, Table, Term};
    use tercet_replica::LoggedContent;

    use super::*;

    /// A node whose log has `last` entries of term 1.
    fn status(last: u64) -> Status {
        let node = NodeId::new(1).unwrap();
        Status {
            node,
            role: RoleKind::Follower,
            hard_state: HardState { term: Term(1), vote: None },
            leader: None,
            last: LogPos { term: Term(1), index: Index(last) },
            durable: Index(last),
            commit: Index(0),
            applied: Index(0),
            committed_own_term: false,
            peers: Vec::new(),
            table: Table::default(),
            transferring_to: None,
            heartbeat_override: None,
            election_at: None,
            faulty: Vec::new(),
        }
    }

    fn entries(last: u64) -> impl Fn(u64) -> Vec<LoggedEntry> {
        let entry = |index| LoggedEntry { index, term: 1, content: LoggedContent::Noop };
        move |from| (from..=last).map(entry).collect()
    }

    fn reporter() -> (Reporter, Arc<History>) {
        let history = Arc::new(History::new(Instant::now()));
        (Reporter::new(NodeId::new(1).unwrap(), Arc::clone(&history)), history)
    }

    /// The first index and the number of entries of each state that a reader gets.
    fn logs(history: &History, place: &mut HistoryPlace) -> Vec<Option<(u64, usize)>> {
        let reports = history.lock().read(place, history.now());
        let states = reports.into_iter().filter_map(|report| match report {
            Report::State(state) => Some(state.from.zip(state.log.map(|log| log.len()))),
            Report::Message(_) | Report::Event(_) => None,
        });
        states.collect()
    }

    #[test]
    fn a_new_reader_gets_the_whole_end_of_the_log_first() {
        let (mut reporter, history) = reporter();
        let mut old = HistoryPlace::Back(KEPT_FOR);
        for last in [2, 3, 40] {
            reporter.state(Some(&status(last)), Vec::new(), entries(last));
        }
        assert_eq!(logs(&history, &mut old), [Some((1, 2)), Some((3, 1)), Some((25, 16))]);
        assert_eq!(logs(&history, &mut old), []);
        // The node removes three entries, and gets another one.
        reporter.event(1, &CoreEvent::Truncated { from: Index(38), to: Index(40) });
        reporter.state(Some(&status(38)), Vec::new(), entries(38));
        assert_eq!(logs(&history, &mut old), [Some((38, 1))]);
        assert_eq!(logs(&history, &mut HistoryPlace::Back(Duration::ZERO)), [Some((25, 14))]);
        // It loses its log.
        reporter.state(Some(&status(0)), Vec::new(), entries(0));
        assert_eq!(logs(&history, &mut old), [Some((1, 0))]);
    }

    #[test]
    fn a_busy_node_reports_decisions_and_states_only() {
        let (mut reporter, history) = reporter();
        let mut place = HistoryPlace::Back(KEPT_FOR);
        let committed = CoreEvent::Committed { from: Index(1), to: Index(2), leads: true };
        let mut round = |reporter: &mut Reporter, last| {
            for _ in 0..1000 {
                reporter.event(1, &committed);
            }
            reporter.event(1, &CoreEvent::QuorumLost { term: Term(1) });
            reporter.state(Some(&status(last)), Vec::new(), entries(last));
            let reports = history.lock().read(&mut place, history.now());
            let state = reports.iter().find_map(|report| match report {
                Report::State(state) => Some((state.from, state.log.clone().unwrap().len())),
                Report::Message(_) | Report::Event(_) => None,
            });
            (reports.len(), state)
        };
        assert_eq!(round(&mut reporter, 500), (CALM_MAX + 2, Some((Some(500), 1))));
        assert_eq!(round(&mut reporter, 900), (2, Some((Some(900), 1))));
        reporter.state(Some(&status(900)), Vec::new(), entries(900));
        assert_eq!(logs(&history, &mut place), [Some((885, 16))]);
    }

    #[test]
    fn idle_states_replace_each_other() {
        let (mut reporter, history) = reporter();
        let mut place = HistoryPlace::Back(KEPT_FOR);
        for election_at in 1..=100 {
            let election_at = Some(tercet_raft::Time(election_at));
            reporter.state(Some(&Status { election_at, ..status(1) }), Vec::new(), entries(1));
        }
        assert_eq!(logs(&history, &mut place), [Some((1, 1)), None]);
    }

    #[test]
    fn a_reader_that_is_too_slow_gets_the_state_again() {
        let (mut reporter, history) = reporter();
        reporter.state(Some(&status(5)), Vec::new(), entries(5));
        let mut place = HistoryPlace::Back(KEPT_FOR);
        assert_eq!(logs(&history, &mut place), [Some((1, 5))]);
        for _ in 0..=REPORTS_MAX {
            reporter.notice(1, "notice", "the disk is slow".to_owned());
        }
        assert_eq!(history.lock().reports.len(), REPORTS_MAX);
        assert_eq!(logs(&history, &mut place), [Some((1, 5))]);
        assert_eq!(logs(&history, &mut place), []);
    }
}
