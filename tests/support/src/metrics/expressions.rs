//! Finds the names and labels in the expressions of alerts and panels.

use super::dashboard::queries;
use super::list::{self, LIST, Metric};

/// The labels that the Prometheus Operator gives to every series.
const OF_TARGET: [&str; 2] = ["namespace", "pod"];

/// A name with labels and their values, as in `name{label="value"}`: a selector, or a line of
/// `/metrics`.
#[derive(Debug)]
pub struct Series<'a> {
    pub name: &'a str,
    /// Those of the target are left out.
    pub labels: Vec<(&'a str, &'a str)>,
}

fn word(text: &str) -> &str {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .next()
        .unwrap_or_default()
}

impl<'a> Series<'a> {
    /// The one with which a text begins.
    pub fn at(text: &'a str) -> Series<'a> {
        let name = word(text);
        let inside = text[name.len()..]
            .strip_prefix('{')
            .and_then(|rest| rest.split('}').next())
            .unwrap_or_default();
        let pairs = inside.split(',').filter_map(|pair| pair.split_once('='));
        // A regular expression may only list values.
        let labels = pairs.flat_map(|(label, value)| {
            value
                .trim_matches(['~', '"'])
                .split('|')
                .map(|it| (label.trim(), it))
        });
        Series {
            name,
            labels: labels
                .filter(|(label, _)| !OF_TARGET.contains(label))
                .collect(),
        }
    }

    /// Ours in an expression.
    pub fn all_in(expression: &'a str) -> impl Iterator<Item = Series<'a>> {
        expression
            .match_indices("holdfast_")
            .map(move |(at, _)| Series::at(&expression[at..]))
    }

    /// Whether the list allows these labels for this metric.
    pub fn fits(&self, metric: &Metric) -> bool {
        self.labels
            .iter()
            .all(|(label, value)| metric.allows(label, value))
    }
}

/// The expressions of all panels.
pub fn of_panels() -> impl Iterator<Item = String> {
    let panels = LIST.iter().flat_map(|section| {
        section
            .metrics
            .iter()
            .filter(|metric| metric.panel.is_some())
            .flat_map(move |metric| queries(section, metric))
    });
    panels.map(|(expression, _)| expression)
}

/// Those, and the expressions of all alerts, each followed by its annotations.
pub fn all() -> impl Iterator<Item = String> {
    of_panels().chain(
        list::alerts().map(|alert| format!("{} {} {}", alert.expr, alert.summary, alert.remedy)),
    )
}

/// Whether the list has every metric of an expression, and every label in its selectors, groupings
/// and templates.
#[cfg(test)]
fn is_listed(expression: &str) -> bool {
    let groups = expression
        .split(" by (")
        .skip(1)
        .filter_map(|rest| rest.split(')').next());
    let told = expression.split("$labels.").skip(1).map(word);
    let used = groups.flat_map(|group| group.split(", ")).chain(told);
    let used: Vec<&str> = used.filter(|label| !OF_TARGET.contains(label)).collect();
    Series::all_in(expression).all(|series| {
        let metric = list::metrics().find(|metric| metric.series() == series.name);
        metric
            .is_some_and(|metric| series.fits(metric) && used.iter().all(|label| metric.has(label)))
    })
}

#[test]
fn expressions_use_only_listed_names_and_labels() {
    for expression in all().chain(list::alerts().flat_map(|alert| alert.shown_by.keys().cloned())) {
        assert!(is_listed(&expression), "{expression}");
    }
    for wrong in [
        "holdfast_leaders",
        "holdfast_pool_addresses{state=\"empty\"}",
        "holdfast_pool_size{state=\"free\"}",
        "max by (node) (holdfast_pool_size)",
        "holdfast_leader {{ $labels.member }}",
    ] {
        assert!(!is_listed(wrong), "{wrong}");
    }
}
