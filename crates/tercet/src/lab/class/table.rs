//! The grades of a class as CSV.

use tercet_class::{Rule, Stage, Weight};
use tercet_text::visible;

use super::report::Report;

/// The columns before those of the stages.
const COLUMNS: [&str; 8] =
    ["name", "score", "result", "stages_passed", "safety", "progress", "deviation", "allowed"];

/// A submission's name, and its report or the reason why it has none.
pub(super) type Row = (String, Result<Report, String>);

/// Returns the table. It begins with a byte order mark, without which Excel does not read UTF-8.
pub(super) fn csv(stages: &[Stage], rows: &[Row]) -> String {
    let head: Vec<_> = COLUMNS.into_iter().chain(stages.iter().map(|stage| stage.name)).collect();
    let mut table = format!("\u{feff}{},remark\r\n", head.join(","));
    for (name, result) in rows {
        let mut cells = vec![text(name)];
        let remark = match result {
            Ok(report) => {
                cells.extend(cells_of(report));
                report.gravest().map_or("", |finding| &finding.what)
            }
            Err(reason) => {
                cells.extend([String::new(), text("not graded")]);
                cells.resize(head.len(), String::new());
                reason
            }
        };
        cells.push(text(remark));
        table.push_str(&format!("{}\r\n", cells.join(",")));
    }
    table
}

fn cells_of(report: &Report) -> Vec<String> {
    let score = &report.score;
    let list =
        |rules: Vec<Rule>| text(&rules.into_iter().map(Rule::name).collect::<Vec<_>>().join(" "));
    let weights = [Weight::Safety, Weight::Progress, Weight::Deviation];
    let mut cells =
        vec![score.points().to_string(), text(score.summary()), report.passed().to_string()];
    cells.extend(weights.map(|weight| list(score.broken(weight).collect())));
    cells.push(text(&score.allowed().collect::<Vec<_>>().join(" ")));
    cells.extend(report.stages.iter().map(|graded| text(graded.outcome())));
    cells
}

/// Returns a cell that a spreadsheet does not take for a formula.
fn text(text: &str) -> String {
    let text = visible(text);
    let guard = if text.trim_start().starts_with(['=', '+', '-', '@']) { "'" } else { "" };
    format!("\"{guard}{}\"", text.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text() {
        for (name, cell) in [
            ("Zoë, \"Z\"", r#""Zoë, ""Z""""#),
            ("=1+1", "\"'=1+1\""),
            (" @a", "\"' @a\""),
            ("-2", "\"'-2\""),
            ("007", "\"007\""),
        ] {
            assert_eq!(text(name), cell);
        }
        assert!(!text("\t=1\r\n=2").contains(['\t', '\r', '\n']));
    }
}
