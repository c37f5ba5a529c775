//! The menu in the simulator: in every order, from every state, and with every way out.

use std::collections::VecDeque;

use anyhow::bail;
use serde_json::Value;
use tercet_lab::ast::{Step, Timers};
use tercet_lab::backend::NodeView;
use tercet_lab::{Lab, library, parse};
use tercet_raft::{Profile, RoleKind};
use tercet_replica::faults::ActiveFaults;

use crate::shell::input::{Completions, Entered};
use crate::shell::words::Kind;
use crate::shell::{Input, Mode, Shell, Sim, SimOptions, Voice, World};

const PROFILES: [Profile; 2] = [Profile::Modern, Profile::Paper];
/// Each item with each of its answers.
const ITEMS: [&str; 13] = [
    "A",
    "1",
    "2 a b",
    "3 x heal",
    "3 x crash",
    "3 x elect",
    "3 x leave",
    "4 n1",
    "4 node2",
    "4 3",
    "5 same",
    "5 new",
    "6",
];

/// The simulator, with the limits and the mishaps of real nodes.
struct Class {
    sim: Sim,
    voice: Voice,
    starts_nodes: bool,
    /// The number of steps that were run.
    steps: usize,
    /// The step that reports an error after it has run.
    fails_at: Option<usize>,
}

impl World for Class {
    fn kind(&self) -> Kind {
        Kind::Sim
    }
    fn nodes(&self) -> u8 {
        self.sim.nodes()
    }
    fn lab(&mut self) -> Option<&mut dyn Lab> {
        self.sim.lab()
    }
    fn begin(&mut self, text: &str) {
        self.sim.begin(text);
    }
    fn step(&mut self, step: &Step) -> anyhow::Result<()> {
        self.steps += 1;
        self.sim.step(step)?;
        anyhow::ensure!(self.fails_at != Some(self.steps), "a mishap");
        Ok(())
    }
    fn status(&mut self) -> anyhow::Result<(Value, String)> {
        self.sim.status()
    }
    fn explain(&mut self) -> anyhow::Result<(Value, String)> {
        self.sim.explain()
    }
    fn faults(&mut self) -> Vec<(u32, ActiveFaults)> {
        self.sim.faults()
    }
    fn starts_nodes(&self) -> bool {
        self.starts_nodes
    }
    fn offered(&mut self) -> Completions {
        self.sim.offered()
    }
    fn header(&self) -> String {
        self.sim.header()
    }
    fn profile(
        &mut self,
        _: Profile,
        _: &mut dyn FnMut(&str) -> anyhow::Result<String>,
    ) -> anyhow::Result<String> {
        bail!("a test has one profile")
    }
    fn stop(&mut self) {}
}

/// The answers to the questions, before the input ends.
struct Typed(VecDeque<Entered>);

impl Input for Typed {
    fn line(
        &mut self,
        _: &str,
        _: &Completions,
        _: &mut dyn FnMut() -> Vec<String>,
    ) -> anyhow::Result<Entered> {
        Ok(self.0.pop_front().unwrap_or(Entered::End))
    }
}

impl Class {
    fn of(nodes: u8, profile: Profile, seed: u64) -> Self {
        let voice = Voice::new(Mode::Keep, false);
        let options = SimOptions { nodes, seed, profile, timers: Timers::Auto };
        let sim = Sim::new(options, &voice).unwrap();
        Self { sim, voice, starts_nodes: true, steps: 0, fails_at: None }
    }

    fn enter(&mut self, line: &str, typed: Option<Entered>) -> Result<(), String> {
        let (voice, mut input) = (self.voice.clone(), Typed(typed.into_iter().collect()));
        let done = Shell::new(self, &mut input, voice).line(line);
        done.map(drop).map_err(|error| format!("{error:#}"))
    }

    /// Runs lines that must succeed, and returns what they say.
    #[track_caller]
    fn run(&mut self, lines: &[&str]) -> String {
        for line in lines {
            if let Err(error) = self.enter(line, None) {
                let said = self.voice.take().sentences.join("\n");
                panic!("{said}\n{}: {lines:?}: {line}: {error}", self.header());
            }
        }
        self.voice.take().sentences.join("\n")
    }

    fn views(&mut self) -> Vec<NodeView> {
        self.sim.lab().unwrap().look().unwrap()
    }

    /// Checks that all nodes run without faults, and take a value.
    #[track_caller]
    fn assert_whole(&mut self, case: &str) {
        assert_eq!(self.faults(), [], "{case}");
        assert!(self.views().iter().all(|view| view.up && !view.paused), "{case}");
        self.run(&["run 1s", "submit end -> ok", "run 1s", "expect logs all equal"]);
        self.run(&["expect invariants ok"]);
        assert!(self.views().iter().all(|view| view.role != RoleKind::Quarantined), "{case}");
    }

    /// Follows the advice with which these items have ended.
    fn follow_advice(&mut self, items: &[&str], said: &str) {
        if matches!(items.last(), Some(&("3 x elect" | "3 x leave"))) {
            assert!(said.contains("`heal` ends that"), "{said}");
            self.run(&["heal"]);
        }
        for view in self.views().iter().filter(|view| !view.up) {
            // Values need only a majority.
            assert!(matches!(items.last(), Some(&("3 x crash" | "2 a b"))), "{items:?}");
            self.run(&[&format!("restart {}", view.node)]);
        }
    }
}

/// Runs all ordered pairs of items, each after one of these beginnings.
fn all_pairs(profile: Profile, beginnings: &[&[&str]]) {
    let pairs = ITEMS.iter().flat_map(|first| ITEMS.map(|second| [*first, second]));
    for (pair, seed) in pairs.zip(1..) {
        for beginning in beginnings {
            let mut class = Class::of(3, profile, seed);
            let said = class.run(&[beginning, &pair[..]].concat());
            class.follow_advice(&pair, &said);
            class.assert_whole(&format!("seed {seed}: {beginning:?} {pair:?}"));
        }
    }
}

const A_NODE_DOWN: [&[&str]; 3] = [&["crash n1"], &["crash n2"], &["crash n3"]];

#[test]
fn all_pairs_of_items_work() {
    all_pairs(Profile::Modern, &[&[]]);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn all_pairs_of_items_work_in_the_paper() {
    all_pairs(Profile::Paper, &[&[], &["submit 11"]]);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn all_pairs_of_items_work_with_a_node_down() {
    all_pairs(Profile::Modern, &A_NODE_DOWN);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn all_pairs_of_items_work_in_the_paper_with_a_node_down() {
    all_pairs(Profile::Paper, &A_NODE_DOWN);
}

#[test]
fn values_then_a_leader_change_then_a_deleted_log() {
    for (profile, node) in PROFILES.into_iter().flat_map(|it| [1, 2, 3].map(|node| (it, node))) {
        let mut class = Class::of(3, profile, 1);
        let said = class.run(&["submit 11", "1", &format!("4 n{node}")]);
        assert!(said.ends_with(&format!("n{node} holds everything again")), "{said}");
        assert!(!said.contains("> submit"), "it needs no other value: {said}");
        class.run(&[&format!("expect logs all ends *:+n{node}")]);
    }
}

#[test]
fn the_lost_value_goes_when_its_node_is_back() {
    for profile in PROFILES {
        let mut class = Class::of(3, profile, 1);
        let said = class.run(&["3 x crash"]);
        let advice = said.rsplit_once("to see what becomes of x: ").unwrap().1;
        class.run(&[advice, "settle", "expect logs all equal"]);
        assert!(class.views().iter().all(|view| !view.log_text().contains(":x")), "{profile:?}");
    }
}

#[test]
fn items_work_on_five_nodes() {
    for profile in PROFILES {
        let mut class = Class::of(5, profile, 1);
        class.run(&ITEMS);
        class.assert_whole("five nodes");
    }
}

#[test]
fn faults_are_shown_with_their_remedy_and_an_item_ends_them() {
    for (fault, remedy) in [
        ("freeze all.timers", "thaw all.timers"),
        ("cut n1 | n2 n3", "heal"),
        ("hold n2->n1", "release"),
        ("set n2 heartbeat=20s", "set n2 heartbeat=default"),
        ("set n2 disk=slow", "set n2 disk=ok"),
        ("set n2 disk=full", "set n2 disk=ok"),
    ] {
        for (profile, item) in PROFILES.into_iter().flat_map(|it| ITEMS.map(|item| (it, item))) {
            let mut class = Class::of(3, profile, 1);
            class.run(&[fault, "run 1s"]);
            for word in ["status", "explain", "why"] {
                let said = class.run(&[word]);
                assert!(said.contains(&format!("enter `{remedy}`.")), "{fault}: {said}");
            }
            let said = class.run(&[item]);
            assert!(said.contains(&format!("\n> {remedy}\n")), "{said}");
            class.follow_advice(&[item], &said);
            class.assert_whole(&format!("{fault}, {item}"));
        }
    }
}

#[test]
fn an_item_resumes_a_paused_node_and_waits_for_a_quarantined_one() {
    for (profile, item) in PROFILES.into_iter().flat_map(|it| ITEMS.map(|item| (it, item))) {
        for beginning in [&["pause leader"][..], &["crash n1 n2", "wipe n1 log", "restart n1"]] {
            let mut class = Class::of(3, profile, 1);
            let said = class.run(&[beginning, &[item]].concat());
            class.follow_advice(&[item], &said);
            class.assert_whole(&format!("{beginning:?}, {item}"));
        }
    }
}

#[test]
fn an_error_at_any_step_leaves_no_fault() {
    for (profile, item) in PROFILES.into_iter().flat_map(|it| ITEMS.map(|item| (it, item))) {
        let mut whole = Class::of(3, profile, 1);
        whole.run(&["settle"]);
        whole.run(&[item]);
        assert!(whole.steps > 1, "{item}");
        for step in 2..=whole.steps {
            let mut class = Class { fails_at: Some(step), ..Class::of(3, profile, 1) };
            class.run(&["settle"]);
            assert_eq!(class.enter(item, None), Err("a mishap".to_owned()));
            class.assert_whole(&format!("{profile:?}: {item}, step {step}"));
        }
    }
}

#[test]
fn no_way_out_of_a_question_leaves_a_fault() {
    for item in ["2", "3", "3 x", "4", "5"] {
        for (typed, succeeds) in
            [(Entered::Cancelled, false), (Entered::End, true), (Entered::Line("\"".into()), false)]
        {
            let mut class = Class::of(3, Profile::Modern, 1);
            let case = format!("{item}, {typed:?}");
            assert_eq!(class.enter(item, Some(typed)).is_ok(), succeeds, "{case}");
            class.assert_whole(&case);
        }
    }
}

/// Checks that an item is refused with these words, and runs no step.
#[track_caller]
fn assert_refused(class: &mut Class, item: &str, words: &str) {
    let before = class.steps;
    let error = class.enter(item, None).unwrap_err();
    assert!(error.contains(words), "{item}: {error}");
    assert_eq!(class.steps, before, "{item}");
}

#[test]
fn an_item_is_refused_before_it_changes_anything() {
    let mut class = Class::of(3, Profile::Modern, 1);
    class.run(&["crash n1"]);
    assert_refused(&mut class, "3 x burn", "heal, crash, elect, leave");
    assert_refused(&mut class, "3 via=n1", "value");
    assert_refused(&mut class, "4 n9", "n1, n2, n3");
    assert_refused(&mut class, "5 other", "same, new");
    class.starts_nodes = false;
    for item in ITEMS.iter().filter(|item| !item.starts_with('2')) {
        assert_refused(&mut class, item, "n1 is down: restart n1");
        assert_refused(&mut Class::of(1, Profile::Modern, 1), item, "needs three nodes");
    }
    class.run(&["2 a", "crash n2"]);
    assert_refused(&mut class, "2 b", "n2 is down");
    class.run(&["wipe n1 n2 log", "restart n1 n2"]);
    assert_refused(&mut class, "1", "2 of 3 nodes have no vote");
}

#[test]
fn any_value_can_be_left_on_the_leader() {
    for value in ["x", "-", "+n2", "a:b", "'nowait'", "\"q\\\"\""] {
        let said = Class::of(3, Profile::Modern, 1).run(&[&format!("3 {value} heal")]);
        assert!(said.contains(" is only on "), "{said}");
    }
}

#[test]
fn a_crashed_leader_gets_no_vote_before_its_value_is_replaced() {
    let said = Class::of(3, Profile::Paper, 1).run(&["3 x crash"]);
    let at = |line| said.rfind(line).expect(&said);
    assert!(at("> submit next") < at("> heal"), "{said}");
}

#[test]
fn a_predicate_is_no_error_message() {
    let mut class = Class::of(3, Profile::Modern, 1);
    let error = class.enter("wait n1 down", None).unwrap_err();
    assert_eq!(error, "`wait n1 down` did not come true; found: n1 is up");
    class.starts_nodes = false;
    let error = class.enter("5 same", None).unwrap_err();
    assert!(error.starts_with("n1 was not started within 10m"), "{error}");
}

#[test]
fn the_sheet_the_menus_and_the_scenarios_name_the_items_alike() {
    const SHEET: &str = include_str!("../../../../../docs/teach/lab-sheet.md");
    const SHELL: &str = include_str!("../../../../../docs/teach/lab-shell.md");
    const CLIENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/client.py");
    let is_lettered = |text: &&str| matches!(text.as_bytes(), [b'A'..=b'Z', b'.', b' ', ..]);
    let scenarios = library::SCENARIOS.iter().filter(|it| it.theme == "The lab sheet");
    let titles: Vec<String> =
        scenarios.clone().map(|it| parse(it.text).unwrap().header.title).collect();

    let sections: Vec<&str> = SHEET.split("\n## ").filter(is_lettered).collect();
    let headings: Vec<&str> = sections.iter().filter_map(|it| it.lines().next()).collect();
    assert_eq!(headings, titles);
    for (section, scenario) in sections.iter().zip(scenarios) {
        assert!(section.replace('"', "").contains(&format!("tercet do {}", &section[..1])));
        assert!(section.contains(&format!("tercet lab play {}\n", scenario.name)), "{section}");
    }

    let menu = Class::of(3, Profile::Modern, 1).run(&["menu"]);
    let items: Vec<&str> = menu.lines().filter(is_lettered).collect();
    let names: Vec<&str> = items.iter().filter_map(|item| item.split(" (or ").next()).collect();
    assert_eq!(names, titles);
    for title in &titles {
        assert!(SHELL.contains(&format!("| {title} |")), "{title}");
    }
    // In the Python client, the numbers 5 and 6 are taken.
    let client = std::fs::read_to_string(CLIENT).unwrap();
    let in_python: Vec<&str> = client.lines().map(str::trim).filter(is_lettered).collect();
    assert_eq!(in_python, [&items[..4], &names[4..]].concat());
}

#[test]
fn a_letter_does_what_its_released_number_does() {
    let said = |line| Class::of(3, Profile::Modern, 1).run(&["submit a", line]);
    for (letter, number, step) in [
        ("B", "1", "> set $L heartbeat=20s"),
        ("C x crash", "3 x crash", "> submit x via=$L"),
        ("D n2", "4 n2", "> wipe n2 log"),
        ("E new", "5 new", "> transfer"),
        ("F", "6", "> freeze all.timers"),
    ] {
        assert_eq!(said(letter), said(number));
        assert!(said(number).contains(step), "{number}");
    }
    assert_refused(&mut Class::of(3, Profile::Modern, 1), "c x", "Did you mean \"C\"?");
}

#[test]
fn a_normal_election_changes_the_leader() {
    for profile in PROFILES {
        let mut class = Class::of(3, profile, 1);
        class.run(&["let Old = leader", "A", "expect leader != $Old", "expect $Old role=follower"]);
    }
}
