//! Checks a `/metrics` response against the list of metrics and the PromQL of alerts and panels.

use super::expressions::{self, Series};
use super::list::{self, LIST, Metric, Source};

/// The mismatches in one `/metrics` response, or in several concatenated.
///
/// It must have nothing that the list lacks. It must have every metric of these sources with its
/// type, unit and labels, and a series for each selector of an expression that reads one of them.
pub fn mismatches(answer: &str, sources: &[Source]) -> Vec<String> {
    let live: Vec<Series> = answer
        .lines()
        .filter(|line| line.starts_with("holdfast_"))
        .map(Series::at)
        .collect();
    let listed: Vec<String> = list::metrics().map(type_line).collect();
    let unlisted = answer
        .lines()
        .filter(|line| line.starts_with("# TYPE ") && !listed.iter().any(|it| it == line));
    let mut wrong: Vec<String> = unlisted
        .map(|line| format!("the list lacks {line}"))
        .collect();
    let expressions: Vec<String> = expressions::all().collect();
    let selectors: Vec<Series> = expressions
        .iter()
        .flat_map(|it| Series::all_in(it))
        .collect();
    for metric in LIST
        .iter()
        .filter(|section| sources.contains(&section.source))
        .flat_map(|section| &section.metrics)
    {
        let unit = metric
            .unit()
            .map(|unit| format!("# UNIT {} {unit}", metric.family()));
        let missing = unit
            .into_iter()
            .chain([type_line(metric)])
            .filter(|line| !answer.contains(line));
        wrong.extend(missing.map(|line| format!("the answer lacks {line}")));
        let name = metric.series();
        let own = || live.iter().filter(|series| series.name == name);
        let labels = metric.labels.len() + usize::from(metric.histogram);
        let odd = own().find(|series| !series.fits(metric) || series.labels.len() != labels);
        wrong.extend(odd.map(|series| format!("the list has other labels than {series:?}")));
        for selector in selectors.iter().filter(|selector| selector.name == name) {
            // A label stands once for each value that the selector allows.
            let has = |series: &Series, key| {
                selector
                    .labels
                    .iter()
                    .any(|it| it.0 == key && series.labels.contains(it))
            };
            if !own().any(|series| selector.labels.iter().all(|(key, _)| has(series, *key))) {
                wrong.push(format!("nothing is selected by {selector:?}"));
            }
        }
    }
    wrong
}

fn type_line(metric: &Metric) -> String {
    format!("# TYPE {} {}", metric.family(), metric.kind())
}

#[test]
fn what_either_side_lacks_is_found() {
    let name = "holdfast_certificate_expiry_timestamp_seconds";
    let right = format!("# TYPE {name} gauge\n# UNIT {name} seconds\n{name} 7\n");
    let count = |answer: &str| mismatches(answer, &[Source::Tls]).len();
    assert_eq!(count(&right), 0);
    assert_eq!(count(""), 3);
    assert_eq!(count(&right.replace(" 7", "{of=\"a\"} 7")), 1);
    assert_eq!(count(&(right + "# TYPE holdfast_other gauge\n")), 1);
}
