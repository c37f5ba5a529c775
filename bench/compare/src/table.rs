//! Tables of the results: medians with their ranges, and the ratios of Tercet to the other systems.

use std::fmt::Write as _;

use comfy_table::{Table as Grid, presets};

use crate::System;
use crate::life::Figure;
use crate::load::{Kind, Load, Sample};

/// The median, the lowest and the highest result of the runs.
#[derive(Clone, Copy)]
struct Spread {
    low: f64,
    median: f64,
    high: f64,
}

fn spread(mut values: Vec<f64>) -> Option<Spread> {
    values.sort_by(f64::total_cmp);
    let (low, high) = (*values.first()?, *values.last()?);
    let middle = (values[(values.len() - 1) / 2] + values[values.len() / 2]) / 2.0;
    Some(Spread { low, median: middle, high })
}

/// Returns the spread of a figure over the runs of a system with a load.
fn figure(
    samples: &[Sample],
    system: &str,
    load: Load,
    value: fn(&Sample) -> Option<f64>,
) -> Option<Spread> {
    let runs = samples.iter().filter(|sample| sample.system == system && sample.load == load);
    spread(runs.filter_map(value).collect())
}

fn rate(samples: &[Sample], system: &str, load: Load) -> Option<Spread> {
    figure(samples, system, load, |sample| Some(sample.per_second))
}

/// Returns the loads in which Tercet has less than this share of another system's rate, with that ratio.
pub(crate) fn below(samples: &[Sample], other: &str, share: f64) -> Vec<(Load, f64)> {
    let is_below = |load: Load| {
        let ratio = rate(samples, "tercet", load)?.median / rate(samples, other, load)?.median;
        (ratio < share).then_some((load, ratio))
    };
    Load::groups().into_iter().flatten().filter_map(is_below).collect()
}

pub(crate) struct Table {
    header: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates the table of the loads. A cell of another system begins with the ratio of Tercet to it.
    pub(crate) fn new(systems: &[&dyn System], samples: &[Sample]) -> anyhow::Result<Self> {
        let mut header = vec!["load".to_owned()];
        for system in systems {
            header.push(system.title()?);
        }
        let (mut rows, mut on_disk) = (Vec::new(), Vec::new());
        for load in Load::groups().into_iter().flatten() {
            let row = |name: String, cell: &dyn Fn(&str) -> Option<String>| {
                let cells: Vec<_> = systems.iter().map(|system| cell(system.name())).collect();
                let is_measured = cells.iter().any(Option::is_some);
                let cells = cells.into_iter().map(|cell| cell.unwrap_or_else(|| "–".to_owned()));
                is_measured.then(|| [name].into_iter().chain(cells).collect())
            };
            rows.extend(row(load.to_string(), &|system| rate_cell(samples, system, load)));
            on_disk.extend(row(format!("bytes on disk for each byte: {load}"), &|system| {
                let Spread { low, median, high } =
                    figure(samples, system, load, |sample| sample.amplification)?;
                Some(format!("{median:.2} ({low:.2}–{high:.2})"))
            }));
        }
        rows.append(&mut on_disk);
        Ok(Self { header, rows })
    }

    /// Creates the table of memory, restarts and failover.
    pub(crate) fn of_figures(figures: &[Figure]) -> Self {
        let systems = ["tercet", "etcd", "nats"];
        let mut rows: Vec<Vec<String>> = Vec::new();
        for what in figures.iter().map(|figure| &figure.what) {
            if rows.iter().any(|row| row[0] == *what) {
                continue;
            }
            let of = |system: &str| {
                let figure = |figure: &&Figure| figure.system == system && figure.what == *what;
                spread(figures.iter().find(figure)?.values.clone())
            };
            let mut row = vec![what.clone()];
            row.extend(systems.iter().map(|system| match of(system) {
                Some(Spread { low, median, high }) => {
                    format!("{} ({}–{})", short(median), short(low), short(high))
                }
                None => "–".to_owned(),
            }));
            row.extend(systems[1..].iter().map(|system| ratio(of("tercet"), of(system))));
            rows.push(row);
        }
        let mut header = vec!["what".to_owned()];
        header.extend(systems.iter().map(|system| format!("{system}: median (range)")));
        header.extend(systems[1..].iter().map(|system| format!("to {system}")));
        Self { header, rows }
    }

    pub(crate) fn text(&self) -> String {
        let mut grid = Grid::new();
        grid.load_style(presets::UTF8_HORIZONTAL_ONLY).set_header(&self.header);
        grid.add_rows(self.rows.iter().map(|row| row.iter().map(|cell| cell.replace("**", ""))));
        grid.to_string()
    }

    pub(crate) fn markdown(&self) -> String {
        let mut text = format!("| {} |\n", self.header.join(" | "));
        let _ = writeln!(text, "|{}", " --- |".repeat(self.header.len()));
        for row in &self.rows {
            let _ = writeln!(text, "| {} |", row.join(" | "));
        }
        text
    }
}

fn rate_cell(samples: &[Sample], system: &str, load: Load) -> Option<String> {
    let own = rate(samples, system, load)?;
    let mut cell = match rate(samples, "tercet", load).filter(|_| system != "tercet") {
        Some(ours) => format!("**{}** ", ratio(Some(ours), Some(own))),
        None => String::new(),
    };
    let [low, median, high] = [own.low, own.median, own.high].map(|rate| short(rate / 1e3));
    let _ = write!(cell, "{median} ({low}–{high})");
    if let Some(us) = figure(samples, system, load, |sample| Some(sample.latency_us?.0)) {
        let _ = write!(cell, ", {:.1} ms", us.median / 1e3);
    }
    let p99 = figure(samples, system, load, |sample| Some(sample.latency_us?.1));
    if let Some(us) = p99.filter(|_| load.kind == Kind::Follow) {
        let _ = write!(cell, ", p99 {:.1} ms", us.median / 1e3);
    }
    let errors = figure(samples, system, load, |sample| Some(sample.errors as f64))?.high;
    if errors > 0.0 {
        let _ = write!(cell, ", up to {errors} errors");
    }
    Some(cell)
}

/// Returns the ratio of the median of `ours` to that of `theirs`.
fn ratio(ours: Option<Spread>, theirs: Option<Spread>) -> String {
    match (ours, theirs) {
        (Some(ours), Some(theirs)) => format!("{:.2}×", ours.median / theirs.median),
        _ => "–".to_owned(),
    }
}

/// Formats a number with three digits, or with all digits of a whole number.
fn short(value: f64) -> String {
    let digits = if value < 10.0 { 2 } else { usize::from(value < 100.0) };
    format!("{value:.digits$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_regression_is_judged_by_the_medians_of_a_load_that_both_ran() {
        let loads = Load::groups().concat();
        let runs = |system, load: usize, rates: [f64; 3]| {
            rates.map(|rate| Sample::of_rate(system, loads[load], rate))
        };
        let samples = [
            runs("tercet", 0, [1.0, 81.0, 82.0]),
            runs("release", 0, [100.0, 100.0, 900.0]),
            runs("tercet", 1, [78.0, 79.0, 900.0]),
            runs("release", 1, [1.0, 100.0, 100.0]),
            runs("tercet", 2, [1.0; 3]),
        ]
        .concat();
        assert_eq!(below(&samples, "release", 0.8), [(loads[1], 0.79)]);
        assert_eq!(rate_cell(&samples, "release", loads[2]), None);
    }
}
