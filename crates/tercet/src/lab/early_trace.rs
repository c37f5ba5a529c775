//! Reads the traces of release 0.1.0, which have a format of their own.

use std::collections::BTreeMap;

use serde::Deserialize;
use tercet_lab::trace::{Item, Micros, ReportedEvent};

/// A line of such a trace. Its keys say what it is.
#[derive(Deserialize)]
#[serde(untagged, expecting = "it is no line of release 0.1.0, as the first one is")]
enum Line {
    Head {
        script: String,
        seed: Option<u64>,
    },
    Begin {
        begin: u8,
        branch: Option<String>,
    },
    Step {
        line: usize,
        step: String,
    },
    Event {
        at_us: Micros,
        node: String,
        term: u64,
        kind: String,
        fields: BTreeMap<String, String>,
        text: String,
        told: bool,
    },
    Say {
        say: String,
    },
    Ask {
        ask: String,
    },
    Told {
        told: String,
    },
    Failed(Failed),
}

/// A failure. Those of all branches stand at the end of the file.
#[derive(Deserialize)]
struct Failed {
    /// The line of the script.
    failed: usize,
    branch: Option<String>,
    expected: String,
    found: String,
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    node: String,
    up: bool,
    role: String,
    term: u64,
    commit: u64,
    log: String,
}

/// Returns whether a text begins as the traces of 0.1.0 do.
pub(crate) fn is_early_trace(text: &str) -> bool {
    text.lines()
        .next()
        .is_some_and(|line| matches!(serde_json::from_str(line), Ok(Line::Head { .. })))
}

/// Reads a trace of 0.1.0. An error begins with the number of the line.
pub(crate) fn early_trace(text: &str) -> Result<Vec<Item>, String> {
    // Only events have a time. The other lines get that of the event before them.
    let (mut items, mut at) = (Vec::new(), 0);
    for (line, number) in text.lines().zip(1..).filter(|(line, _)| !line.trim().is_empty()) {
        let wrong = |why: &dyn std::fmt::Display| format!("{number}: this is no trace: {why}");
        let item = match serde_json::from_str(line).map_err(|error| wrong(&error))? {
            Line::Head { script, seed } => Item::Run {
                title: script,
                cite: String::new(),
                seed,
                head: String::new(),
                program: None,
            },
            Line::Begin { begin, branch } => {
                at = 0;
                Item::Branch { name: branch, nodes: begin, forks_at: None }
            }
            Line::Step { line, step } => {
                Item::Step { at, line: Some(line), text: step, ok: true, found: None }
            }
            Line::Event { at_us, node, term, kind, fields, text, told } => {
                let slot = node.strip_prefix('n').and_then(|slot| slot.parse().ok());
                let node = slot.ok_or_else(|| wrong(&"a node has a name such as n1"))?;
                let fields = fields.into_iter().collect();
                let kind = if kind == "amnesia" { "state_lost".to_owned() } else { kind };
                at = at_us;
                Item::Event(ReportedEvent { kind, at, node, term, fields, text, told, seq: None })
            }
            Line::Say { say } => Item::Say { at, text: say },
            Line::Ask { ask } => {
                let (options, answer) = (Vec::new(), String::new());
                Item::Ask { at, question: ask, options, answer, because: None }
            }
            Line::Told { told } => Item::Told { at, text: told },
            Line::Failed(failed) => {
                add_failure(&mut items, failed, at);
                continue;
            }
        };
        items.push(item);
    }
    Ok(items)
}

/// Marks the last step of the failure's branch as failed. A failure that is no step becomes one.
fn add_failure(items: &mut Vec<Item>, failure: Failed, at: Micros) {
    let Failed { failed, branch, expected, mut found, nodes } = failure;
    // The logs are only text, so the nodes become a part of what was found.
    for Node { node, up, role, term, commit, log } in nodes {
        let role = if up { &role } else { "down" };
        found += &format!("\n  {node} {role} @{term} commit={commit} log = {log}");
    }
    let is_own = |item: &Item| matches!(item, Item::Branch { name, .. } if *name == branch);
    let begin = items.iter().rposition(is_own).map_or(items.len(), |place| place + 1);
    let length = items[begin..].iter().position(|item| matches!(item, Item::Branch { .. }));
    let end = length.map_or(items.len(), |length| begin + length);
    match items[begin..end].iter_mut().rfind(|item| matches!(item, Item::Step { .. })) {
        Some(Item::Step { line, text, ok: ok @ true, found: instead, .. })
            if *line == Some(failed) && *text == expected =>
        {
            (*ok, *instead) = (false, Some(found));
        }
        _ => {
            let (line, found) = (Some(failed), Some(found));
            items.insert(end, Item::Step { at, line, text: expected, ok: false, found });
        }
    }
}

#[cfg(test)]
mod tests {
    use tercet_lab::trace::to_text;

    use super::*;

    const TRACE: &str = r#"{"script":"my.lab","seed":1}
{"begin":3,"branch":"a"}
{"line":4,"step":"expect n2 leader"}
{"at_us":7,"fields":{"peer":"n1"},"kind":"amnesia","node":"n2","term":1,"text":"a new disk","told":true}
{"begin":3,"branch":"b"}
{"say":"Look."}
{"ask":"Why?"}
{"told":"x: ok"}
{"branch":"a","expected":"expect n2 leader","failed":4,"found":"n2 follows","nodes":[{"commit":0,"log":"1:-","node":"n1","role":"leader","term":1,"up":false}]}
{"branch":"b","expected":"the end","failed":9,"found":"no leader","nodes":[]}
"#;

    #[test]
    fn an_early_trace_has_each_failure_in_its_branch() {
        let expected = r#"{"kind":"run","title":"my.lab","seed":1}
{"kind":"branch","name":"a","nodes":3}
{"kind":"step","at":0,"line":4,"text":"expect n2 leader","ok":false,"found":"n2 follows\n  n1 down @1 commit=0 log = 1:-"}
{"kind":"state_lost","at":7,"node":2,"term":1,"fields":{"peer":"n1"},"text":"a new disk","told":true}
{"kind":"branch","name":"b","nodes":3}
{"kind":"say","at":0,"text":"Look."}
{"kind":"ask","at":0,"question":"Why?","options":[],"answer":""}
{"kind":"told","at":0,"text":"x: ok"}
{"kind":"step","at":0,"line":9,"text":"the end","ok":false,"found":"no leader"}
"#;
        assert_eq!(to_text(&early_trace(TRACE).unwrap()), expected);
        assert!(is_early_trace(TRACE) && !is_early_trace(expected));
    }

    #[test]
    fn a_wrong_line_of_an_early_trace_is_named() {
        for wrong in [TRACE.replace("at_us", "at"), TRACE.replace("\"n2\"", "\"2\"")] {
            assert!(early_trace(&wrong).unwrap_err().starts_with("4: this is no trace"));
        }
    }
}
