//! Tests of the traces that the page is drawn from. They compare the states in a trace with
//! its events, and with the simulator itself.

use std::collections::BTreeMap;

use tercet_lab::ast::Script;
use tercet_lab::library::{SCENARIOS, find};
use tercet_lab::trace::{
    Item, Micros, ReportedEntry, ReportedEvent, ReportedMessage, ReportedState, SlotNumber,
    simulate, to_text,
};
use tercet_lab::{Lab as _, Path, Runner, SimBackend, parse, paths};

/// The items of one branch.
struct Branch {
    name: Option<String>,
    items: Vec<Item>,
}

fn branches(trace: Vec<Item>) -> Vec<Branch> {
    let mut found: Vec<Branch> = Vec::new();
    for item in trace {
        match (item, found.last_mut()) {
            (Item::Branch { name, .. }, _) => found.push(Branch { name, items: Vec::new() }),
            (Item::Run { .. }, None) => {}
            (item, Some(branch)) => branch.items.push(item),
            (item, None) => panic!("{item:?} is in no branch"),
        }
    }
    found
}

fn time_of(item: &Item) -> Micros {
    match item {
        Item::State(ReportedState { at, .. })
        | Item::Message(ReportedMessage { at, .. })
        | Item::Event(ReportedEvent { at, .. })
        | Item::Link { at, .. }
        | Item::Step { at, .. }
        | Item::Say { at, .. }
        | Item::Ask { at, .. }
        | Item::Answer { at, .. }
        | Item::Told { at, .. }
        | Item::Broken { at, .. }
        | Item::Fault { at, .. }
        | Item::Done { at, .. }
        | Item::End { at } => *at,
        Item::Run { .. } | Item::Error { .. } | Item::Branch { .. } => panic!("{item:?}"),
    }
}

/// The entries of a log, by index.
type Log = BTreeMap<u64, ReportedEntry>;

/// The nodes as a page sees them that reads a trace from the beginning.
#[derive(Default)]
struct Board(BTreeMap<SlotNumber, (ReportedState, Log)>);

impl Board {
    fn read(&mut self, state: &ReportedState) {
        let (known, log) = self.0.entry(state.node).or_insert_with(|| (state.clone(), Log::new()));
        known.clone_from(state);
        if let (Some(from), Some(entries)) = (state.from, &state.log) {
            let is_next = from == state.first.unwrap_or(1) || log.contains_key(&(from - 1));
            assert!(is_next, "n{}: there is a gap before {from}", state.node);
            log.split_off(&from);
            log.extend((from..).zip(entries.iter().cloned()));
        }
        *log = log.split_off(&state.first.unwrap_or(1));
        let last = log.keys().next_back().copied().or(state.first.map(|first| first - 1));
        assert!(state.commit <= last.unwrap_or(0), "{state:?} has committed more than it has");
        assert!(state.durable <= last.unwrap_or(0), "{state:?} has more on disk than in its log");
    }
}

/// The final logs of the nodes after the steps of a path, from the simulator itself.
fn final_logs(script: &Script, path: &Path<'_>, seed: u64) -> BTreeMap<SlotNumber, Log> {
    let mut runner = Runner::new(script, SimBackend::new(script, seed).unwrap(), |_| {});
    for step in &path.steps {
        if runner.run_line(step).is_err() {
            break;
        }
    }
    let views = runner.look().unwrap();
    let log = |view: &tercet_lab::backend::NodeView| {
        view.entries().map(|(index, entry)| (index, entry.reported(index))).collect()
    };
    views.iter().map(|view| (view.node.slot(), log(view))).collect()
}

/// Checks that the states of the nodes agree with the events at the same time. Of the events that
/// are about the same part of a state, only the last one must agree.
fn check_events(board: &Board, events: &[&ReportedEvent]) {
    const PARTS: [&[&str]; 6] = [
        &["commit"],
        &["term"],
        &["persisted"],
        &["crashed", "started"],
        &["paused", "resumed", "crashed"],
        &["became_leader", "became_follower", "became_candidate", "stepped_down", "crashed"],
    ];
    for (node, (state, _)) in &board.0 {
        for part in PARTS {
            let is_about =
                |event: &&&ReportedEvent| event.node == *node && part.contains(&&*event.kind);
            let Some(event) = events.iter().rfind(is_about) else { continue };
            if event.kind == "crashed" && part[0] != "crashed" {
                // The last state before a crash stays.
                continue;
            }
            let number = |name: &str| -> u64 {
                event.fields.iter().find(|(known, _)| known == name).unwrap().1.parse().unwrap()
            };
            let agrees = match event.kind.as_str() {
                "commit" => state.commit == number("to") || !state.up,
                "term" => state.term == number("to") || !state.up,
                "persisted" => state.durable >= number("last") || !state.up,
                "crashed" => !state.up,
                "started" => state.up,
                "paused" => state.paused,
                "resumed" => !state.paused,
                "became_leader" => state.role == "leader",
                "became_candidate" => state.role == "candidate",
                _ => state.role != "leader",
            };
            assert!(agrees, "{event:?} and {state:?}");
        }
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn traces_agree_with_the_simulator() {
    for scenario in SCENARIOS {
        let name = scenario.name;
        let script = parse(scenario.text).unwrap();
        let branches = branches(simulate(scenario.text, Some(3)));
        let paths = paths(&script);
        assert_eq!(branches.len(), paths.len(), "{name}");
        for (branch, path) in branches.iter().zip(&paths) {
            assert_eq!(branch.name, path.branch, "{name}");
            let (mut board, mut now, mut events, mut ends) = (Board::default(), 0, Vec::new(), 0);
            for item in &branch.items {
                let at = time_of(item);
                assert!(at >= now, "{name}: {item:?} comes after {now}");
                if at > now {
                    check_events(&board, &events);
                    events.clear();
                }
                now = at;
                match item {
                    Item::State(state) => board.read(state),
                    Item::Event(event) => events.push(event),
                    Item::Message(message) => check_message(name, message),
                    Item::End { .. } => {
                        ends += 1;
                        let shown: BTreeMap<SlotNumber, Log> =
                            board.0.iter().map(|(node, (_, log))| (*node, log.clone())).collect();
                        assert_eq!(shown, final_logs(&script, path, 3), "{name}");
                    }
                    Item::Step { ok, .. } => assert!(ok, "{name}: {item:?}"),
                    Item::Run { .. }
                    | Item::Error { .. }
                    | Item::Branch { .. }
                    | Item::Link { .. }
                    | Item::Say { .. }
                    | Item::Ask { .. }
                    | Item::Answer { .. }
                    | Item::Told { .. }
                    | Item::Fault { .. }
                    | Item::Done { .. }
                    | Item::Broken { .. } => {}
                }
            }
            assert_eq!(ends, 1, "{name}");
        }
    }
}

fn check_message(name: &str, message: &ReportedMessage) {
    let ReportedMessage { at, held, released, arrives, lost, why, .. } = message;
    let left = released.unwrap_or(*at);
    assert!(left >= *at, "{name}: {message:?}");
    assert_eq!(lost.is_some(), why.is_some(), "{name}: {message:?}");
    match (arrives, lost) {
        (Some(arrives), None) => assert!(*arrives > left, "{name}: {message:?}"),
        (None, Some(lost)) => assert!(lost >= at, "{name}: {message:?}"),
        (None, None) => assert!(held.is_some(), "{name}: {message:?} is nowhere"),
        (Some(_), Some(_)) => panic!("{name}: {message:?} arrives and is lost"),
    }
}

#[test]
fn the_same_script_and_seed_give_the_same_bytes() {
    for scenario in SCENARIOS.iter().step_by(if crate::is_full() { 1 } else { 4 }) {
        let trace = |seed| to_text(&simulate(scenario.text, Some(seed)));
        let first = trace(5);
        assert_eq!(first, trace(5), "{}", scenario.name);
        assert_ne!(first, trace(6), "{}: the seed changes nothing", scenario.name);
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_trace_can_be_read_again() {
    for scenario in SCENARIOS {
        let items = simulate(scenario.text, None);
        for item in &items {
            let line = serde_json::to_string(item).unwrap();
            let read: Item = serde_json::from_str(&line).unwrap();
            assert_eq!(serde_json::to_string(&read).unwrap(), line);
        }
    }
}

/// The page can cut a script at any moment, and go on from there: the past stays the same.
#[test]
fn a_script_can_be_cut_at_any_moment() {
    for name in ["election", "leader-change", "leader-crash-divergent-logs", "read-index"] {
        let scenario = find(name).unwrap();
        let trace = simulate(scenario.text, Some(2));
        let Item::Run { head, .. } = trace[0].clone() else { panic!("it begins with the run") };
        let branch = &branches(trace)[0];
        let steps: Vec<(Micros, &String)> = branch
            .items
            .iter()
            .filter_map(|item| {
                let Item::Step { at, line: Some(_), text, .. } = item else { return None };
                Some((*at, text))
            })
            .collect();
        let end = branch.items.iter().find(|item| matches!(item, Item::End { .. })).map(time_of);
        for part in 1..20 {
            let cut = end.unwrap() * part / 20;
            let before: Vec<_> = steps.iter().filter(|(at, ..)| *at < cut).collect();
            let (last, earlier) = before.split_last().unwrap();
            let mut text = head.clone();
            for (_, step) in earlier {
                text.push_str(&format!("\n{step}"));
            }
            text.push_str(&format!(
                "\nfirst {}us of {}\ncrash n1\nend as-is",
                cut - last.0,
                last.1
            ));
            let again = simulate(&text, Some(2));
            assert!(!matches!(again[0], Item::Error { .. }), "{text}\n{:?}", again[0]);
            let again = &branches(again)[0];
            let past = |branch: &Branch| -> Vec<String> {
                let is_past =
                    |item: &&Item| time_of(item) < cut && !matches!(item, Item::Step { .. });
                let items = branch.items.iter().filter(is_past).cloned();
                items.map(|item| format!("{:?}", without_future(item, cut))).collect()
            };
            let (was, is) = (past(branch), past(again));
            for (was, is) in was.iter().zip(&is) {
                assert_eq!(was, is, "{name}, cut at {cut}:\n{text}");
            }
            assert_eq!(was.len(), is.len(), "{name}, cut at {cut}:\n{text}");
        }
    }
}

/// Removes from a message what happened to it after `now`.
fn without_future(item: Item, now: Micros) -> Item {
    let Item::Message(mut message) = item else { return item };
    for time in [&mut message.arrives, &mut message.lost, &mut message.released] {
        *time = time.filter(|at| *at < now);
    }
    if message.lost.is_none() {
        message.why = None;
    }
    Item::Message(message)
}

#[test]
fn errors_are_data() {
    let text = "title \"x\"\ncluster n1 n2 n3\nelect n1\n  crsh n1\nrun 5";
    let trace = simulate(text, None);
    let [
        Item::Error { line: 4, column: 3, found, suggestion, text, .. },
        Item::Error { line: 5, .. },
    ] = &trace[..]
    else {
        panic!("{trace:?}");
    };
    assert_eq!((found.as_str(), suggestion.as_deref()), ("crsh", Some("crash")));
    assert_eq!(text, "  crsh n1");
}

#[test]
fn a_failed_step_says_what_was_found() {
    let trace = simulate("cluster n1 n2 n3\nelect n1 win\nexpect n2 role=leader\nrun 1s", None);
    let steps: Vec<(Option<usize>, bool, Option<&str>)> = trace
        .iter()
        .filter_map(|item| {
            let Item::Step { line, ok, found, .. } = item else { return None };
            Some((*line, *ok, found.as_deref()))
        })
        .collect();
    assert_eq!(steps, [(Some(2), true, None), (Some(3), false, Some("n2 role=follower"))]);
    assert!(matches!(trace.last(), Some(Item::End { .. })));
}

#[test]
#[ignore = "run by cargo xtask test"]
fn an_endless_run_is_cut_off() {
    let trace = simulate("cluster n1 n2 n3\nwait leader != none\nrun 100h\nsettle", None);
    let last = trace.iter().rfind(|item| matches!(item, Item::Step { .. }));
    let Some(Item::Step { line: Some(3), found: Some(found), .. }) = last else {
        panic!("{last:?}");
    };
    assert!(found.contains("too long"), "{found}");
}

/// A client that does not wait hears the answer, too, when it comes.
#[test]
fn late_answers_are_told() {
    let text = find("leader-crash-divergent-logs").unwrap().text;
    let is_answer = |item: &&Item| matches!(item, Item::Answer { value: Some(value), state, .. } if value == "c" && state == "unknown");
    assert_eq!(simulate(text, None).iter().filter(is_answer).count(), 2, "once in each branch");
}
