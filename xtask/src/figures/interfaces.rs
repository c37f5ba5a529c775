//! The table of the commands and the Python package, from the report of `bench/interfaces`.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::{header, row};

#[derive(Deserialize)]
pub(super) struct Report {
    rows: Vec<Row>,
}

#[derive(Deserialize)]
struct Row {
    /// The work, a colon, and the kind of its records.
    name: String,
    baseline: String,
    partitions: u32,
    ratio: f64,
}

impl Report {
    /// Returns a line for each work, with the range of its ratios for all kinds of values.
    pub(super) fn performance_table(&self) -> String {
        let mut by_work = BTreeMap::<&str, Vec<&Row>>::new();
        for measured in &self.rows {
            let (work, _) = measured.name.rsplit_once(": ").expect("a row names its records");
            if work.starts_with("tercet ") || work.starts_with("Python ") {
                by_work.entry(work).or_default().push(measured);
            }
        }
        let titles = ["1 or 12 partitions", "1,000", "baseline"];
        let mut table = header("times as long", titles.into_iter());
        for (work, rows) in by_work {
            let narrow = rows.iter().filter(|it| it.partitions < 1000).map(|it| it.ratio);
            let wide = rows.iter().filter(|it| it.partitions >= 1000).map(|it| it.ratio);
            let baselines = BTreeSet::from_iter(rows.iter().map(|it| program_of(&it.baseline)));
            let cells = [range(narrow), range(wide), Vec::from_iter(baselines).join(", ")];
            let label = match work.strip_prefix("tercet ") {
                Some(command) => format!("`{command}`"),
                None => work.to_owned(),
            };
            table += &row(&label, cells.into_iter());
        }
        table
    }
}

/// Returns the name of a baseline without its options and remarks.
fn program_of(baseline: &str) -> &str {
    let end = [" -", ","].into_iter().filter_map(|mark| baseline.find(mark)).min();
    &baseline[..end.unwrap_or(baseline.len())]
}

fn range(ratios: impl Iterator<Item = f64>) -> String {
    let mut ratios = Vec::from_iter(ratios);
    ratios.sort_by(f64::total_cmp);
    let ends = ratios.first().into_iter().chain(ratios.last());
    let mut texts = Vec::from_iter(ends.map(|ratio| format!("{ratio:.1}")));
    texts.dedup();
    if texts.is_empty() { "–".to_owned() } else { texts.join(" to ") }
}
