//! The checker of histories accepts a good one, and refuses each kind of bad one.

use tercet_sim::history::*;

fn op(values: &[&str], begun: u64, ended: u64, outcome: Outcome) -> SubmitOp {
    let values = values.iter().map(|value| value.as_bytes().to_vec()).collect();
    SubmitOp { values, begun, ended, outcome }
}

const fn acknowledged(first_seq: u64) -> Outcome {
    Outcome::Acknowledged { first_seq }
}

/// Returns a history without contradictions: requests a, b c and d are acknowledged, and e is
/// unknown but in the log.
fn good() -> (History, Vec<Vec<u8>>) {
    let submits = vec![
        op(&["a"], 0, 10, acknowledged(1)),
        op(&["b", "c"], 5, 20, acknowledged(2)),
        op(&["d"], 21, 30, acknowledged(4)),
        op(&["e"], 25, 60, Outcome::Unknown),
        op(&["f"], 40, 50, Outcome::NotAppended),
        op(&["g"], 40, 50, Outcome::Unknown),
    ];
    let records = vec![(2, b"b".to_vec()), (3, b"c".to_vec())];
    let read = ReadOp { linearizable: true, from_seq: 2, limit: 10, begun: 21, ended: 24, records };
    let later = ReadOp { begun: 26, ended: 28, ..read.clone() };
    let reads = vec![read, later];
    let file = b"write a\nwrite b\nwrite c\nwrite d\nwrite e\n".to_vec();
    (History { submits, reads }, vec![file.clone(), file.clone(), file])
}

fn set(files: &mut [Vec<u8>], text: &str) {
    for file in files {
        *file = text.as_bytes().to_vec();
    }
}

#[test]
fn a_good_history_is_accepted() {
    let (history, files) = good();
    assert_eq!(check(&history, &files), []);
}

/// Each broken history is refused, and for the expected reason.
#[test]
fn broken_histories_are_refused() {
    type Break = fn(&mut History, &mut Vec<Vec<u8>>);
    let broken: [(&str, Break); 17] = [
        ("lost: \"d\"", |_, files| set(files, "write a\nwrite b\nwrite c\n")),
        ("lost: \"a\"", |_, files| set(files, "write b\nwrite c\nwrite d\n")),
        ("lost: \"a\" was acknowledged as 1, where \"b\" stands", |_, files| {
            set(files, "write b\nwrite c\nwrite a\nwrite d\n");
        }),
        ("phantom: \"x\" stands at 6, but nobody", |_, files| {
            set(files, "write a\nwrite b\nwrite c\nwrite d\nwrite e\nwrite x\n");
        }),
        ("phantom: \"f\" stands at 6, but was refused", |_, files| {
            set(files, "write a\nwrite b\nwrite c\nwrite d\nwrite e\nwrite f\n");
        }),
        ("duplicate: \"e\" stands at 5 and at 6", |_, files| {
            set(files, "write a\nwrite b\nwrite c\nwrite d\nwrite e\nwrite e\n");
        }),
        ("torn: \"b\"", |_, files| set(files, "write a\nwrite b\nwrite d\nwrite c\n")),
        ("torn: \"e\"", |history, _| history.submits[3].values.push(b"e2".to_vec())),
        ("out of order: \"d\" (4)", |history, _| {
            // Request a, which is before d in the log, is submitted after d was answered.
            history.submits[0].begun = 35;
            history.submits[0].ended = 39;
        }),
        ("the files differ: line 5 of n3 is \"\"", |_, files| {
            files[2] = b"write a\nwrite b\nwrite c\nwrite d\n".to_vec();
        }),
        ("the files differ: line 2 of n2 is \"write B\"", |_, files| {
            files[1] = b"write a\nwrite B\nwrite c\nwrite d\nwrite e\n".to_vec();
        }),
        ("cannot be read: \"wrote e\"", |_, files| {
            set(files, "write a\nwrite b\nwrite c\nwrite d\nwrote e\n");
        }),
        ("a read returned \"x\" as 3, where \"c\" stands", |history, _| {
            history.reads[0].records[1].1 = b"x".to_vec();
        }),
        ("a read returned \"d\" as 4, where \"d\" stands", |history, _| {
            // A gap: record 3 is missing.
            history.reads[0].records[1] = (4, b"d".to_vec());
        }),
        ("stale: a read from 2 ended before 2, though 3", |history, _| {
            history.reads[0].records.clear();
        }),
        ("stale: a read from 2 ended before 4, though 4", |history, _| {
            history.reads[0].begun = 31;
        }),
        ("stale: a read from 2 ended before 4, though 5", |history, _| {
            // The read before it returned an entry that was never acknowledged.
            let more = [(4, b"d".to_vec()), (5, b"e".to_vec())];
            history.reads[0].records.extend(more);
        }),
    ];
    for (expected, spoil) in broken {
        let (mut history, mut files) = good();
        spoil(&mut history, &mut files);
        let said: Vec<String> = check(&history, &files).iter().map(ToString::to_string).collect();
        assert!(said.iter().any(|said| said.contains(expected)), "{expected}: {said:?}");
    }
}

#[test]
fn lines_are_read_with_their_escapes() {
    assert_eq!(parse_line(b"write a\\\\b\\n\\x00\\xff"), Some(b"a\\b\n\x00\xff".to_vec()));
    assert_eq!(parse_line(b"write "), Some(Vec::new()));
    for bad in [&b"wrote a"[..], b"write \\", b"write \\q", b"write \\x0", b"write \\xgg"] {
        assert_eq!(parse_line(bad), None);
    }
}
