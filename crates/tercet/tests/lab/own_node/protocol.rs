//! Programs that do not speak the protocol get a sentence that says why.

use std::io::{BufRead as _, BufReader};

use rustix::process::{Pid, Signal, kill_process};

use super::{Said, Student};
use crate::{has, not_run};

/// A line of `node.py` that runs when a node is asked for its vote.
const ON_VOTE: &str = "        candidate = message[\"from\"]\n";
const ANSWER: &str = "print(json.dumps(node.handle(event)), flush=True)";

fn on_vote(statement: &str) -> Student {
    Student::with(&[(ON_VOTE, &format!("{ON_VOTE}        {statement}\n"))])
}

fn grade(student: &Student) -> Said {
    student.lab("grade --stage election,replication -- PY")
}

#[test]
#[ignore = "run by cargo xtask test"]
fn wrong_output_is_named() {
    if !has("python3") {
        return not_run("wrong_output_is_named", "python3 is not installed");
    }
    let stray = grade(&on_vote("print('asked by', candidate, '\\x1b[2J')"));
    stray.expect(
        2,
        &["printed `asked by n1 \\x1b[2J` before", "stray-print", "not run  replication"],
    );
    grade(&Student::with(&[(ANSWER, &format!("{ANSWER}; print('done')"))]))
        .expect(2, &["printed `done`"]);
    let twice = "line = json.dumps(node.handle(event)); print(line, flush=True); event['type'] == 'Vote' and print(line, flush=True)";
    grade(&Student::with(&[(ANSWER, twice)])).expect(2, &["more than one answer"]);
    grade(&on_vote("print('x' * 3000000, end='')")).expect(2, &["a line of more than 1"]);
    grade(&on_vote("self.send(candidate, 'PreVoteReply')")).expect(2, &["pre-vote is no part"]);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn three_kinds_of_silence_are_told_apart() {
    if !has("python3") {
        return not_run("three_kinds_of_silence_are_told_apart", "python3 is not installed");
    }
    let skipped = format!("if event['type'] != 'Vote':\n            {ANSWER}");
    let cases = [
        (Student::with(&[(", flush=True", "")]), 2, "Rule missing-flush"),
        (Student::with(&[(", flush=True", ", flush=True, end=''")]), 2, "did not end it"),
        (Student::with(&[(ANSWER, &skipped)]), 2, "wrote no answer"),
        (
            on_vote("while True: print('again', file=sys.stderr); __import__('time').sleep(0.01)"),
            1,
            "Rule endless-loop",
        ),
    ];
    std::thread::scope(|scope| {
        for (student, code, words) in &cases {
            let grade = || student.lab("grade --stage election,replication --timeout 2s -- PY");
            scope.spawn(move || {
                _ = grade().expect(*code, &[words, "set --timeout", "not run  replication"]);
            });
        }
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_timeout_counts_only_if_a_new_process_repeats_it() {
    if !has("python3") {
        return not_run(
            "a_timeout_counts_only_if_a_new_process_repeats_it",
            "python3 is not installed",
        );
    }
    let once = |condition: &str| {
        format!(
            "if {condition} and not __import__('os').path.exists('stalled'): \
             open('stalled', 'w').close(); print(end='{{', flush=True); __import__('time').sleep(600)"
        )
    };
    // The second node has led and voted by then, so its new process must get those inputs again.
    let conditions = ["True", "event['type'] == 'Append' and event['term'] > 2 and node.log"];
    let grade = "grade --stage leader-change --seeds 1..1 --timeout 2s -- PY";
    std::thread::scope(|scope| {
        for condition in conditions {
            let student =
                Student::with(&[(ANSWER, &format!("{}\n        {ANSWER}", once(condition)))]);
            scope.spawn(move || {
                student.lab(grade).expect(0, &["score 100"]);
                assert!(student.0.path().join("stalled").exists());
            });
        }
        // A bug that needs a second `start` is no stall of the machine.
        let ignores = "if event['type'] == 'start' and 'node' in locals(): continue\n        if event[\"type\"] == \"start\":";
        let student = Student::with(&[("if event[\"type\"] == \"start\":", ignores)]);
        student.lab(grade).expect(2, &["Rule one-answer"]);
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_kill_or_two_stalls_at_different_inputs_blame_nobody() {
    if !has("python3") {
        return not_run(
            "a_kill_or_two_stalls_at_different_inputs_blame_nobody",
            "python3 is not installed",
        );
    }
    let stall = "__import__('time').sleep(600)";
    for (fault, times) in [("os.kill(os.getpid(), 9)", 1), (stall, 2)] {
        // The second stall is at the `start` of the process that takes over.
        let lines = format!(
            "import glob, os; seen = len(glob.glob('seen*'))\n        \
             if seen < {times} and (seen or event['type'] == 'Append'): \
             open(f'seen{{seen}}', 'w').close(); {fault}\n        {ANSWER}"
        );
        let student = Student::with(&[(ANSWER, &lines)]);
        student.lab("grade --stage election --seeds 1..1 --timeout 1s -- PY").expect(0, &[]);
        assert!(student.0.path().join(format!("seen{}", times - 1)).exists());
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_start_has_three_times_as_long() {
    let student = Student::new();
    student.write("node.sh", "echo started >> starts; sleep 600");
    let said = student.lab("grade --timeout 400ms -- sh node.sh");
    said.expect(2, &["no answer in 1s 200ms after its start"]);
    assert_eq!(student.read("starts"), "started\nstarted\n");
}

#[test]
#[ignore = "run by cargo xtask test"]
fn an_exception_is_shown_and_shrunk() {
    if !has("python3") {
        return not_run("an_exception_is_shown_and_shrunk", "python3 is not installed");
    }
    let student = on_vote("self.log[0]");
    let words = [
        "exit code 1 in place of an answer: `IndexError",
        "Rule exception",
        "received {\"type\":\"Vote\"",
        "stderr   IndexError",
    ];
    grade(&student).expect(1, &words).expect(1, &["the rule exception again, as in election"]);
    student.lab("run failures/election.lab -- PY").expect(1, &words);
    grade(&on_vote("def")).expect(2, &["before its first answer", "SyntaxError"]);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn answers_that_differ_between_runs_are_shown() {
    if !has("python3") {
        return not_run("answers_that_differ_between_runs_are_shown", "python3 is not installed");
    }
    let stamped = ("\"VoteReply\", ok=ok", "\"VoteReply\", ok=ok, at=__import__('time').time_ns()");
    grade(&Student::with(&[stamped])).expect(1, &["Rule nondeterministic", "and then {", "\"at\""]);
    let shared = [
        ("self.votes = set()", "self.votes = set(); self.term = max(TERMS + [self.term])"),
        ("BEATS_FOR_A_QUORUM = 20", "BEATS_FOR_A_QUORUM = 20\nTERMS = []"),
        ("self.term += 1", "self.term += 1; TERMS.append(self.term)"),
    ];
    grade(&Student::with(&shared)).expect(1, &["Rule start-resets"]);
    // Python walks through a set in another order in each process.
    let unordered =
        Student::with(&[("self.peers = start[\"peers\"]", "self.peers = set(start[\"peers\"])")]);
    grade(&unordered).expect(0, &[]);
}

#[test]
fn a_program_that_does_not_start_is_named() {
    let student = Student::new();
    student.lab("grade -- ./no-such-node").expect(2, &["`./no-such-node`", "0 of 7 stages passed"]);
    student.lab("run election -- ./no-such-node").expect(2, &["cannot be started"]);
    student.write("node.sh", "echo no luck >&2; exit 3");
    student
        .lab("grade -- sh node.sh")
        .expect(2, &["exit code 3 before its first", "stderr   no luck"]);
    assert!(!student.0.path().join("failures").exists());
    student.lab("grade --junit no/such.xml -- sh node.sh").expect(2, &["--junit: no/such.xml"]);
    student.lab("grade").expect(2, &["PROGRAM"]);
}

#[test]
fn an_interrupt_ends_the_program_and_its_children() {
    let student = Student::new();
    student.shell("mkfifo alive");
    // The pipe stays open for as long as the shell or its child lives.
    student.write("node.sh", "exec 3>alive; sleep 600 & echo started >&3; wait");
    let mut grade = student.command("grade --timeout 0 -- sh node.sh").spawn().unwrap();
    let mut alive =
        BufReader::new(std::fs::File::open(student.0.path().join("alive")).unwrap()).lines();
    assert_eq!(alive.next().unwrap().unwrap(), "started");
    kill_process(Pid::from_child(&grade), Signal::INT).unwrap();
    assert_eq!(grade.wait().unwrap().code(), Some(130));
    assert!(alive.next().is_none());
}
