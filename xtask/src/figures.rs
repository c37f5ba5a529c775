//! Generates the published comparisons from `bench/results`: the tables and the chart of
//! docs/reference/performance.md, and the headline tables of the README.

mod interfaces;
mod kafka;

use std::fs;
use std::path::Path;

use serde::Deserialize;

const UPDATE: &str = "TERCET_UPDATE=1 cargo test -p xtask figures";

/// A system's name in the results, and its name in the documents.
type System = (&'static str, &'static str);
const TERCET: System = ("tercet", "Tercet");
const ETCD: System = ("etcd", "etcd 3.5");
const NATS: System = ("nats", "NATS JetStream 2.15");
const BASELINE: System = ("floor", "baseline");

/// A load's kind in the results, and its number of requests in flight.
type Load = (&'static str, u32);

const LOADS: [(&str, Load); 15] = [
    ("submits, 1 client", ("Append", 1)),
    ("submits, 16 clients", ("Append", 16)),
    ("submits, 64 clients", ("Append", 64)),
    ("submits, 256 clients", ("Append", 256)),
    ("submits, 64 pipelined", ("Stream", 64)),
    ("submits, 256 pipelined", ("Stream", 256)),
    ("submits over HTTP/1.1, 64 clients", ("Http", 64)),
    ("submits with TLS, 64 clients", ("Tls", 64)),
    ("batches of 100, 16 clients", ("Batch", 16)),
    ("64 KiB values, 16 clients", ("Large", 16)),
    ("the same to a named stream", ("LargeNamed", 16)),
    ("linearizable reads, 1 client", ("Read", 1)),
    ("linearizable reads, 64 clients", ("Read", 64)),
    ("linearizable reads, 64 pipelined", ("ReadStream", 64)),
    ("from a submit to a reader", ("Follow", 256)),
];

#[test]
fn the_published_figures_are_current() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let read = |name: &str| fs::read_to_string(root.join(name));
    let results = serde_json::from_str(&read("bench/results/compare.json").unwrap()).unwrap();
    let kafka: kafka::Report =
        serde_json::from_str(&read("bench/results/kafka.json").unwrap()).unwrap();
    let interfaces: interfaces::Report =
        serde_json::from_str(&read("bench/results/interfaces.json").unwrap()).unwrap();
    let page = |name: &'static str, tables: &[(&str, String)]| {
        let mut text = read(name).unwrap();
        for (marker, table) in tables {
            text = replace_marked(&text, marker, table)
                .unwrap_or_else(|| panic!("{name} lacks <!-- {marker} --> or its end"));
        }
        (name, text)
    };
    let mut stale = Vec::new();
    for (name, current) in [
        page(
            "docs/reference/performance.md",
            &[
                ("comparison", performance_table(&results)),
                ("kafka", kafka.performance_table()),
                ("interfaces", interfaces.performance_table()),
            ],
        ),
        page(
            "README.md",
            &[("figures", headline_table(&results)), ("kafka", kafka.headline_table())],
        ),
        ("docs/images/latency.svg", chart(&results)),
    ] {
        if read(name).is_ok_and(|text| text == current) {
            continue;
        }
        if std::env::var_os("TERCET_UPDATE").is_some_and(|value| value == "1") {
            fs::write(root.join(name), current).unwrap();
        } else {
            stale.push(name);
        }
    }
    assert!(stale.is_empty(), "{stale:?} are stale: run {UPDATE}");
}

/// Replaces the text between `<!-- marker -->` and `<!-- /marker -->`.
fn replace_marked(text: &str, marker: &str, table: &str) -> Option<String> {
    let (begin, end) = (format!("<!-- {marker} -->"), format!("<!-- /{marker} -->"));
    let (before, rest) = text.split_once(&begin)?;
    let (_, after) = rest.split_once(&end)?;
    // Without the blank lines, some renderers take a marker for a row.
    Some(format!("{before}{begin}\n\n{table}\n{end}{after}"))
}

#[derive(Deserialize)]
struct Results(Vec<Round>);

/// One measurement of one load on one system.
#[derive(Deserialize)]
struct Round {
    system: String,
    load: RoundLoad,
    per_second: f64,
    /// The median and the 99th percentile.
    latency_us: Option<(f64, f64)>,
    amplification: Option<f64>,
}

#[derive(Deserialize)]
struct RoundLoad {
    kind: String,
    in_flight: u32,
}

#[derive(Clone, Copy)]
enum Metric {
    PerSecond,
    LatencyMs,
    /// Both, in one cell.
    PerSecondAndLatency,
    P99Ms,
    /// Bytes written to disk for each byte submitted.
    Amplification,
}

/// The lowest, the median and the highest result of the rounds.
struct Spread {
    low: f64,
    median: f64,
    high: f64,
}

impl Spread {
    fn of(mut values: Vec<f64>) -> Option<Self> {
        values.sort_by(f64::total_cmp);
        let (low, high) = (*values.first()?, *values.last()?);
        let median = f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2]);
        Some(Self { low, median, high })
    }
}

impl Results {
    /// Returns `None` if this was not measured.
    fn spread(&self, (system, _): System, load: Load, metric: Metric) -> Option<Spread> {
        let rounds = self.0.iter().filter(|round| {
            round.system == system && (round.load.kind.as_str(), round.load.in_flight) == load
        });
        let values = rounds
            .filter_map(|round| match metric {
                Metric::PerSecond | Metric::PerSecondAndLatency => Some(round.per_second),
                Metric::P99Ms => Some(round.latency_us?.1 / 1e3),
                Metric::LatencyMs => Some(round.latency_us?.0 / 1e3),
                Metric::Amplification => round.amplification,
            })
            .collect();
        Spread::of(values)
    }

    fn cell(&self, system: System, load: Load, metric: Metric) -> String {
        let Some(Spread { median, .. }) = self.spread(system, load, metric) else {
            return "–".to_owned();
        };
        match metric {
            Metric::PerSecond => three_digits(median),
            Metric::LatencyMs | Metric::P99Ms => format!("{median:.1} ms"),
            Metric::PerSecondAndLatency => match self.spread(system, load, Metric::LatencyMs) {
                Some(latency) => format!("{} ({:.1} ms)", three_digits(median), latency.median),
                None => three_digits(median),
            },
            Metric::Amplification => format!("{median:.2}"),
        }
    }

    /// Returns a table with a column for each system.
    fn table(&self, corner: &str, systems: &[System], rows: &[(&str, Load, Metric)]) -> String {
        let mut table = header(corner, systems.iter().map(|(_, title)| *title));
        for &(label, load, metric) in rows {
            table += &row(label, systems.iter().map(|&system| self.cell(system, load, metric)));
        }
        table
    }
}

/// Rounds to three significant digits, and groups the thousands: `35,000`.
fn three_digits(value: f64) -> String {
    let unit = 10_f64.powf(value.log10().floor() - 2.0);
    let mut text = format!("{:.0}", (value / unit).round() * unit);
    for at in (1..text.len()).rev().skip(2).step_by(3) {
        text.insert(at, ',');
    }
    text
}

fn header<'a>(corner: &str, titles: impl ExactSizeIterator<Item = &'a str>) -> String {
    let alignments = row("---", (0..titles.len()).map(|_| "---:".to_owned()));
    row(corner, titles.map(str::to_owned)) + &alignments
}

fn row(label: &str, cells: impl Iterator<Item = String>) -> String {
    format!("| {label} | {} |\n", cells.collect::<Vec<_>>().join(" | "))
}

fn headline_table(results: &Results) -> String {
    let rows = [
        ("per second, 1 client", ("Append", 1), Metric::PerSecond),
        ("per second, 64 clients", ("Append", 64), Metric::PerSecond),
    ];
    results.table("submits of 256 bytes", &[TERCET, ETCD, NATS], &rows)
}

fn performance_table(results: &Results) -> String {
    let loads = LOADS.into_iter().map(|(label, load)| (label, load, Metric::PerSecondAndLatency));
    let others = [
        ("the same, 99th percentile", ("Follow", 256), Metric::P99Ms),
        ("bytes written per byte of 64 KiB values", ("Large", 16), Metric::Amplification),
        ("the same to a named stream", ("LargeNamed", 16), Metric::Amplification),
    ];
    let rows: Vec<_> = loads.chain(others).collect();
    let systems = [TERCET, ETCD, NATS, BASELINE];
    results.table("values per second (median latency)", &systems, &rows)
}

/// A logarithmic axis, which maps a range of values to a range of pixels.
struct Axis {
    values: (f64, f64),
    pixels: (f64, f64),
}

impl Axis {
    fn pixel(&self, value: f64) -> f64 {
        let Self { values: (low, high), pixels: (from, to) } = *self;
        assert!((low..=high).contains(&value), "{value} is outside the chart: extend its axis");
        (from + (to - from) * (value / low).ln() / (high / low).ln()).round()
    }
}

const X: Axis = Axis { values: (400.0, 200_000.0), pixels: (64.0, 696.0) };
const Y: Axis = Axis { values: (0.1, 70.0), pixels: (404.0, 72.0) };

/// Each line's system and colour, and the offset of its label from its last point.
const LINES: [(System, &str, (f64, f64)); 4] = [
    (BASELINE, "#6b6b6b", (-4.0, 44.0)),
    (ETCD, "#b84a00", (8.0, -8.0)),
    (NATS, "#007a5a", (-30.0, -14.0)),
    (TERCET, "#0b57c2", (-24.0, -16.0)),
];

/// Draws the median latency of submits against their throughput.
fn chart(results: &Results) -> String {
    let ((left, right), (bottom, top)) = (X.pixels, Y.pixels);
    let mut svg = vec![
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="720" height="460" viewBox="0 0 720 460" font-family="sans-serif" font-size="13" fill="#333">"##.to_owned(),
        r#"<rect width="720" height="460" fill="white"/>"#.to_owned(),
        r#"<text x="16" y="28" font-size="16" font-weight="bold">Submits of 256 bytes: median latency against throughput</text>"#.to_owned(),
        r#"<text x="16" y="50">Each line joins 1, 16, 64 and 256 clients, from the left. Whiskers span the rounds. Lower right is better.</text>"#.to_owned(),
        r#"<text x="380" y="448" text-anchor="middle">submits per second (both axes are logarithmic)</text>"#.to_owned(),
    ];
    for rate in [1e3, 3e3, 1e4, 3e4, 1e5] {
        let (x, y, label) = (X.pixel(rate), bottom + 18.0, three_digits(rate));
        svg.push(format!(r##"<path d="M{x} {top}V{bottom}" stroke="#e4e4e4"/>"##));
        svg.push(format!(r#"<text x="{x}" y="{y}" text-anchor="middle">{label}</text>"#));
    }
    for ms in [0.3, 1.0, 3.0, 10.0, 30.0] {
        let (x, y) = (left - 6.0, Y.pixel(ms));
        svg.push(format!(r##"<path d="M{left} {y}H{right}" stroke="#e4e4e4"/>"##));
        svg.push(format!(r#"<text x="{x}" y="{y}" dy="4" text-anchor="end">{ms} ms</text>"#));
    }
    for (system @ (_, title), colour, (dx, dy)) in LINES {
        svg.push(format!(r#"<g stroke="{colour}" fill="{colour}">"#));
        let points = [1, 16, 64, 256].map(|clients| {
            let pixels = |axis: &Axis, metric| {
                let spread = results.spread(system, ("Append", clients), metric).unwrap();
                [spread.low, spread.median, spread.high].map(|value| axis.pixel(value))
            };
            let [x0, x, x1] = pixels(&X, Metric::PerSecond);
            let [y0, y, y1] = pixels(&Y, Metric::LatencyMs);
            svg.push(format!(r#"<path d="M{x0} {y}H{x1}M{x} {y0}V{y1}" opacity="0.7"/>"#));
            svg.push(format!(r#"<circle cx="{x}" cy="{y}" r="3"/>"#));
            (x, y)
        });
        let line = points.map(|(x, y)| format!("{x},{y}")).join(" ");
        let dashes = if system == BASELINE { "5 4" } else { "none" };
        svg.push(format!(
            r#"<polyline points="{line}" fill="none" stroke-width="2" stroke-dasharray="{dashes}"/>"#
        ));
        let [.., (x, y)] = points;
        let (x, y) = (x + dx, y + dy);
        svg.push(format!(
            r#"<text x="{x}" y="{y}" stroke="none" font-weight="bold">{title}</text></g>"#
        ));
    }
    svg.join("\n") + "\n</svg>\n"
}
