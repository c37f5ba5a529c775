//! The commands around a grade: skeletons, reports for teachers, scripts, and the page.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;

use serde_json::{Value, json};
use tercet_class::skeleton::SKELETONS;

use super::{OLD_TERMS, Student};
use crate::{has, not_run};

#[test]
#[ignore = "run by cargo xtask test"]
fn each_skeleton_speaks_the_protocol_and_knows_no_raft() {
    if !["python3", "node", "javac"].into_iter().all(has) {
        return not_run(
            "each_skeleton_speaks_the_protocol_and_knows_no_raft",
            "python3, node or javac is not installed",
        );
    }
    for skeleton in SKELETONS {
        let student = Student::new();
        student.lab(&format!("new --lang {} .", skeleton.language)).expect(0, &[skeleton.run]);
        student.shell(skeleton.build.unwrap_or("true"));
        let said = student.lab(&format!("grade --stage election -- {}", skeleton.run));
        said.expect(1, &["got an election timeout as follower", "Rule start-election (§5.2)"]);
        student.write(
            "text.lab",
            "cluster n1 timers=manual\ngiven n1 log=1:\"ä \\\" 𝄞\"\nexpect n1 last=1\nend as-is",
        );
        student.lab(&format!("run text.lab -- {}", skeleton.run)).expect(0, &[]);
    }
}

#[test]
fn a_skeleton_overwrites_nothing() {
    let student = Student::new();
    student.lab("new my/raft").expect(0, &["cd my/raft", "python3 node.py"]);
    assert!(student.read("my/raft/README.md").starts_with("# Assignment"));
    student.write("README.md", "mine");
    student.lab("new --lang java .").expect(2, &["README.md exists, and nothing was written"]);
    assert_eq!(student.read("README.md"), "mine");
    assert!(!student.0.path().join("Node.java").exists());
    student.lab("new --lang cobol x").expect(2, &["python, javascript, java"]);
}

#[test]
fn a_verdict_is_the_exit_code_even_if_nobody_reads_the_output() {
    let student = Student::new();
    student.write("false.lab", "cluster n1 n2 n3 timers=manual\nexpect leader = n1\n");
    for (words, code) in [("run false.lab", 1), ("grade --junit grade.xml -- ./no-such-node", 2)] {
        let (_, unread) = std::io::pipe().unwrap();
        let output = student.command(words).stdout(unread).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{words}");
    }
    assert!(student.read("grade.xml").contains("failures=\"7\""));
}

#[test]
fn mistakes_on_the_command_line_get_advice() {
    let student = Student::new();
    student.lab("grdae").expect(2, &["did you mean `tercet lab grade`?"]);
    student.lab("python3").expect(2, &["a program goes after `--`"]);
    student.lab("gone.lab --port 0").expect(2, &["gone.lab"]);
    student.lab("run election --real -- sh").expect(2, &["--real"]);
    student.lab("run read-index -- sh").expect(2, &["read-index:", "has no reads"]);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_teacher_gets_the_same_report_twice() {
    if !has("python3") {
        return not_run("a_teacher_gets_the_same_report_twice", "python3 is not installed");
    }
    let student = Student::with(&[OLD_TERMS]);
    let grade = "grade --json --junit grade.xml --failures out --stage replication,figure-8,random-faults -- PY";
    let said = student.lab(grade);
    assert_eq!(said, student.lab(grade));
    let report = said.expect(1, &[]).json();
    assert_eq!((&report["passed"], &report["of"]), (&json!(1), &json!(3)));
    let stages = &report["stages"];
    assert_eq!(stages[1]["failure"]["source"], "§5.4.2, Figure 8");
    assert_eq!(stages[1]["script"], student.read("out/figure-8.lab"));
    assert_eq!(stages[2]["as_in"], "figure-8");
    let junit = student.read("grade.xml");
    assert!(
        junit.contains("tests=\"3\" failures=\"2\"")
            && junit.contains("message=\"commit-own-term: n"),
        "{junit}"
    );
    student.lab("show out/figure-8.trace").expect(0, &["commit-own-term"]);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_script_of_ones_own_binds_and_shows_standard_error() {
    if !has("python3") {
        return not_run(
            "a_script_of_ones_own_binds_and_shows_standard_error",
            "python3 is not installed",
        );
    }
    let student =
        Student::with(&[("self.term += 1", "self.term += 1; print('I stand', file=sys.stderr)")]);
    student.write("my.lab", "cluster n1 n2 n3 timers=manual\nelect n2 win\nexpect leader = n1\n");
    student
        .lab("run my.lab --watch -- PY")
        .expect(1, &["n2 I stand", "FAILED my.lab:3", "--watch -- "]);
}

/// Sends a request to the page's server, and returns the body of the answer.
fn ask(address: &str, request: &str, body: &Value) -> String {
    let (mut stream, body) = (TcpStream::connect(address).unwrap(), body.to_string());
    let head = format!("{request} HTTP/1.0\r\nhost: {address}\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer.split_once("\r\n\r\n").unwrap().1.to_owned()
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_page_runs_the_program_of_the_command_line_and_no_other() {
    if !has("python3") {
        return not_run(
            "the_page_runs_the_program_of_the_command_line_and_no_other",
            "python3 is not installed",
        );
    }
    let student = Student::with(&[OLD_TERMS]);
    let script = "cluster n1 n2 n3 timers=manual\ngiven all term=1 log=1:a\nelect n1\nsettle\n";
    student.write("my.lab", script);
    let mut page = student.command("my.lab --port 0 -- PY").stdout(Stdio::piped()).spawn().unwrap();
    let line = BufReader::new(page.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let address = line.split('/').nth(2).unwrap();
    let listed = ask(address, "GET /v1/scenarios", &Value::Null);
    let run = || ask(address, "POST /v1/simulate", &json!({"script": script}));
    let (broken, again) = (run(), run());
    student.edit(&[]);
    let mended = run();
    let other = ask(address, "POST /v1/simulate", &json!({"script": script, "program": ["sh"]}));
    page.kill().unwrap();
    page.wait().unwrap();

    let listed: Vec<Value> = serde_json::from_str(&listed).unwrap();
    assert_eq!((&listed[0]["opened"], &listed[0]["text"]), (&json!(true), &json!(script)));
    let lists = |name: &str| listed.iter().any(|scenario| scenario["name"] == name);
    assert!(lists("figure-8") && !lists("add-a-node"));
    assert!(broken.contains("-S node.py\"") && broken.contains("Rule commit-own-term"), "{broken}");
    assert!(broken.contains("\"type\":\"AppendReply\""), "{broken}");
    assert_eq!(broken, again);
    assert!(
        mended.contains("became_leader") && !mended.contains("\"ok\":false,\"found\""),
        "{mended}"
    );
    assert!(other.contains("unknown field `program`"), "{other}");
}
