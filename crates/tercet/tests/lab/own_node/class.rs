//! A whole class is graded at once, whatever some of its submissions do.

use serde_json::{Value, json};

use super::{ETCDS_TIMER, OLD_TERMS, PYTHON, Student};
use crate::{has, not_run};

const QUICK: &str = "--stage leader-change --seeds 1..1";

/// Returns the rows of a table, as Python reads them.
fn rows(teacher: &Student) -> Vec<Value> {
    let read = "import csv, json; print(json.dumps(list(csv.DictReader(\
        open('grades.csv', encoding='utf-8-sig', newline='')))))";
    teacher.shell(&format!("{} -c \"{read}\" > rows.json", *PYTHON));
    serde_json::from_str(&teacher.read("rows.json")).unwrap()
}

fn hand_in(teacher: &Student, path: &str, node: &str) {
    std::fs::create_dir_all(teacher.0.path().join("class").join(path).parent().unwrap()).unwrap();
    teacher.write(&format!("class/{path}"), node);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn each_submission_gets_a_row_and_a_report() {
    if !has("python3") {
        return not_run("each_submission_gets_a_row_and_a_report", "python3 is not installed");
    }
    let (teacher, node) = (Student::new(), |edits| Student::with(edits).read("node.py"));
    hand_in(&teacher, "=1+1/node.py", &node(&[ETCDS_TIMER]));
    hand_in(&teacher, "Zoë, \"Z\"/raft/node.py", &node(&[]));
    hand_in(&teacher, "crashes/node.py", "import os; os.killpg(0, 9)");
    hand_in(&teacher, "empty/notes.txt", "");
    hand_in(&teacher, "late.zip", "");
    hand_in(&teacher, "unsafe/node.py", &node(&[OLD_TERMS]));
    hand_in(&teacher, ".DS_Store", "");
    teacher
        .lab(&format!("grade-class class {QUICK}"))
        .expect(1, &["4 of 6 submissions are graded"]);

    let rows = rows(&teacher);
    let cell = |row: &Value, column: &str| row[column].as_str().unwrap().to_owned();
    let column = |name| rows.iter().map(|row| cell(row, name)).collect::<Vec<_>>();
    assert_eq!(column("name"), ["'=1+1", "Zoë, \"Z\"", "crashes", "empty", "late.zip", "unsafe"]);
    assert_eq!(column("score"), ["98", "100", "0", "", "", "50"]);
    let head = "name,score,result,stages_passed,safety,progress,deviation,allowed,leader-change,remark\r\n";
    assert!(teacher.read("grades.csv").starts_with(&format!("\u{feff}{head}")));
    assert_eq!(column("leader-change"), ["deviation", "passed", "progress", "", "", "safety"]);
    assert_eq!(column("safety")[5], "commit-own-term");
    let remarks = column("remark");
    assert!(
        remarks[2].contains("signal 9") && remarks[3].contains("none of node.py"),
        "{remarks:?}"
    );
    assert!(
        teacher
            .read("reports/unsafe/report.txt")
            .starts_with("score 50 of 100: unsafe\n  safety:    commit-own-term\n\n")
    );
    assert!(teacher.read("reports/unsafe/leader-change.lab").contains("commit-own-term"));
    let results: Value =
        serde_json::from_str(&teacher.read("reports/=1+1/gradescope.json")).unwrap();
    assert_eq!(results["score"], 98);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_build_that_fails_scores_nothing_and_what_hangs_gets_no_grade() {
    let teacher = Student::new();
    hand_in(&teacher, "broken/build", "echo no such type; exit 1");
    hand_in(&teacher, "builds-for-ever/build", "sleep 600");
    // The build leaves a process behind, as some tools do.
    hand_in(&teacher, "runs-for-ever/build", "sleep 600 & echo 'sleep 600' > node");
    std::fs::create_dir_all(teacher.0.path().join("reports/runs-for-ever")).unwrap();
    teacher.write("reports/runs-for-ever/report.txt", "of last week");
    let mut command = teacher.command("grade-class class --json --jobs 3 --limit 3s --build");
    let output = command.args(["sh build", "--", "sh", "node"]).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let lines = String::from_utf8(output.stdout).unwrap();
    let lines: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let of = |name: &str| lines.iter().find(|line| line["name"] == name).unwrap();
    let broken = &of("broken")["report"];
    assert_eq!(broken["score"], 0);
    assert_eq!(broken["stages"][0]["failure"]["stderr"], json!(["no such type"]));
    for name in ["builds-for-ever", "runs-for-ever"] {
        assert!(of(name)["not_graded"].as_str().unwrap().contains("more than 3s"), "{lines:?}");
    }
    assert!(!teacher.0.path().join("reports/runs-for-ever/report.txt").exists());
    assert!(teacher.0.path().join("class/runs-for-ever/node").exists());
}

#[test]
fn a_wrong_folder_or_file_is_named_before_anything_runs() {
    let teacher = Student::new();
    teacher.lab("grade-class gone").expect(2, &["gone cannot be read"]);
    teacher.lab("grade-class .").expect(2, &["has no directories"]);
    hand_in(&teacher, "ada/node.py", "");
    teacher.lab("grade-class class --csv no/such.csv").expect(2, &["--csv: no/such.csv"]);
    teacher.lab("grade-class class --reports class").expect(2, &["--reports"]);
}

#[test]
fn a_missing_tool_gives_no_grade() {
    let teacher = Student::new();
    hand_in(&teacher, "ada/node.py", "");
    for arguments in ["-- no-such-tool node.py", "--build no-such-tool"] {
        let said = teacher.lab(&format!("grade-class class {arguments}"));
        said.expect(1, &["not graded", "no-such-tool", "install it"]);
    }
}

// Other systems refuse such names.
#[cfg(target_os = "linux")]
#[test]
fn the_table_has_each_name_from_the_start_and_tells_them_apart() {
    let teacher = Student::new();
    teacher.shell(r#"mkdir -p "class/$(printf 'a\351')" "class/$(printf 'a\350')""#);
    let mut command = teacher.command("grade-class class --jobs 1 --build");
    let output = command.args(["kill $PPID; sleep 600", "--", "true"]).output().unwrap();
    assert_eq!(output.status.code(), Some(143));
    let table = teacher.read("grades.csv");
    for name in [r"a\xe8", r"a\xe9"] {
        assert!(table.contains(&format!(r#""{name}",,"not graded""#)), "{table}");
    }
}
