//! Renders the parity results as a Markdown table and an SVG plot.

use std::fmt::Write as _;

use super::outcome::{CaseResult, MAX_LATENCY_RATIO, MIN_THROUGHPUT_RATIO, ParityMetric};
use crate::compare::results::median;
use crate::plot::{self, Line, Panel};

pub(super) fn markdown(results: &[CaseResult]) -> String {
    let names = ParityMetric::ALL.map(ParityMetric::name);
    let mut text =
        "# Parity with Apache Kafka\n\nEach figure is Ottla's divided by Apache Kafka's.\n\n".to_owned();
    let _ = writeln!(text, "| row | case | result | {} | build | settings |", names.join(" | "));
    let _ = writeln!(text, "|{}", "---|".repeat(names.len() + 5));

    for (row, result) in (1..).zip(results) {
        let name = escape(&result.name);
        let verdict = result.verdict().name();
        let build = &result.build;
        let ratios = cells(|metric| result.ratio(metric));
        let _ =
            writeln!(text, "| {row} | {name} | {verdict} | {ratios} | {build} | {} |", result.case.summary());
    }
    let medians =
        cells(|metric| median(&results.iter().filter_map(|result| result.ratio(metric)).collect::<Vec<_>>()));
    let _ = writeln!(text, "| | median | | {medians} | | |\n");

    text.extend(results.iter().map(regression_notes));
    text
}

fn cells(value: impl Fn(ParityMetric) -> Option<f64>) -> String {
    ParityMetric::ALL
        .map(|metric| value(metric).map(|number| format!("{number:.2}")).unwrap_or_default())
        .join(" | ")
}

/// Lists the regressions of every attempt, even if a retry passed, because a rare error is still a bug.
fn regression_notes(result: &CaseResult) -> String {
    let mut text = String::new();
    for (number, attempt) in (1..).zip(&result.attempts) {
        let apache = attempt.apache.failure.iter().map(|failure| format!("Apache Kafka: {failure}"));
        for note in attempt.regressions().into_iter().chain(apache) {
            let _ = writeln!(text, "- Case {}, attempt {number}: {}", escape(&result.name), escape(&note));
        }
    }
    text
}

fn escape(text: &str) -> String {
    text.replace('\n', " ").replace('|', "\\|").replace('<', "&lt;")
}

pub(super) fn svg(results: &[CaseResult]) -> String {
    let throughput = format!("Throughput: higher is better, flagged below {MIN_THROUGHPUT_RATIO}");
    let latency = format!("Latency: lower is better, flagged above {MAX_LATENCY_RATIO} plus 20 ms");

    plot::page(
        "Ottla divided by Apache Kafka",
        &[panel(throughput, results, true), panel(latency, results, false)],
    )
}

fn panel(title: String, results: &[CaseResult], is_throughput: bool) -> Panel {
    let line = |metric: ParityMetric| {
        let points =
            (1..).zip(results).filter_map(|(row, result)| Some((f64::from(row), result.ratio(metric)?)));
        Line { name: metric.name().to_owned(), points: points.collect() }
    };
    let lines = ParityMetric::ALL
        .into_iter()
        .filter(|metric| metric.is_throughput() == is_throughput)
        .map(line)
        .collect();

    Panel { title, x: "case".to_owned(), logarithmic: true, scatter: true, lines, ..Panel::default() }
}
