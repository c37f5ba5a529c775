//! A client that goes on while the script does.

use tercet_lab::{Progress, SimBackend, parse, run};

/// Runs steps, and returns all events with their times, and the answers.
fn told(steps: &str) -> (Vec<String>, Vec<String>) {
    let script = parse(&format!("cluster n1 n2 n3\n{steps}\nend as-is")).unwrap();
    let (mut events, mut answers) = (Vec::new(), Vec::new());
    let report = run(&script, None, || SimBackend::new(&script, 1), &mut |progress| {
        if let Progress::Event(event) = &progress {
            events.push(format!("{:?} {} {}", event.at, event.node, event.text));
        } else if let Progress::Answered { value, text, .. } = &progress {
            answers.push(format!("{value} {}", text.split(':').next().unwrap()));
        }
    });
    assert!(report.unwrap().failures.is_empty(), "{steps}");
    (events, answers)
}

#[test]
fn it_does_what_submit_does_at_the_same_times() {
    for (before, submit) in [
        ("", "submit a b c"),
        ("", "submit a b c nowait"),
        ("", "submit a b via=n2"),
        ("elect n1 win\nsettle", "submit a b via=n2"),
    ] {
        let (events, answers) = told(&format!("{before}\n{submit}"));
        let (all, all_answers) = told(&format!("{before}\nbackground {submit}\nrun 2s"));
        assert_eq!(all[..events.len()], events, "{submit}");
        assert!(all_answers.starts_with(&answers), "{submit}");
        assert!(all_answers.len() > 1 && all_answers.iter().all(|text| text.ends_with(" ok")));
    }
}

#[test]
fn each_value_gets_one_answer_whatever_happens() {
    for (steps, expected) in [
        ("first 100us of settle\nwait W.client = ok", ["a ok", "b ok"]),
        ("crash n1\nrun 2s", ["a unknown", "b ok"]),
        ("crash all\nrun 20s", ["a unknown", "b refused"]),
    ] {
        let (_, answers) = told(&format!("elect n1 win\nbackground submit a b as=W\n{steps}"));
        assert_eq!(answers, expected, "{steps}");
    }
}

#[test]
fn it_takes_only_a_submit_without_an_expected_answer() {
    for (line, message) in
        [("background read", "\"submit\""), ("background submit a -> ok", "as=W")]
    {
        let errors = parse(&format!("cluster n1\n{line}")).unwrap_err();
        assert!(errors[0].message.contains(message), "{}", errors[0].message);
    }
}
