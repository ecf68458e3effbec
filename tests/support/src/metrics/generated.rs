//! The files that are generated from the list.

use std::collections::BTreeSet;

use serde_json::json;

use super::dashboard::dashboard;
use super::list::{self, Alert, LIST, Metric, Source};

const RUNBOOKS: &str = concat!(env!("CARGO_PKG_REPOSITORY"), "/blob/main/docs/runbooks.md");

const PAGE: &str = "\
# Metrics and alerts

This page is generated from `server/src/metrics/list.yaml`.
[monitoring.md](monitoring.md) says how to collect the metrics, and each alert leads to its runbook.";

const RULES: &str = "\
# This file is generated from server/src/metrics/list.yaml.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: holdfast
spec:
  groups:
    - name: holdfast
      rules:
";

fn rule(Alert { name, severity, expr, after, summary, .. }: &Alert) -> String {
    let (summary, anchor) = (json!(summary), name.to_lowercase());
    format!(
        "        - alert: {name}
          expr: {expr}
          for: {after}
          labels:
            severity: {severity}
          annotations:
            summary: {summary}
            runbook_url: {RUNBOOKS}#{anchor}
"
    )
}

/// The rules as an object of the Prometheus Operator.
pub fn rules() -> String {
    RULES.to_owned() + &list::alerts().map(rule).collect::<String>()
}

fn who_has(source: Source) -> &'static str {
    match source {
        Source::Replica => "Every replica has these.",
        Source::Tls => "Replicas with `--cert-file` have these.",
        Source::Archive => "Replicas with `--archive` have these.",
        Source::Bridge => "Replicas with `--kubernetes` have these, and only the leader's change.",
        Source::Gateway => "Replicas with `--egress-gateway` have these, and only the leader's change.",
        Source::Agent => "Every agent has these.",
        Source::GatewayAgent => "Agents with `--egress-gateway` have these.",
    }
}

fn metric_row(metric: &Metric) -> String {
    let labels = metric.labels.iter().map(|(label, values)| match values[..] {
        [] => format!("`{label}`"),
        _ => format!("`{label}` ({})", values.join(", ")),
    });
    format!("| `{}` | {} | {} | {} |", metric.name(), metric.kind(), labels.collect::<Vec<_>>().join(", "), metric.help)
}

fn alert_row(Alert { name, severity, expr, after, .. }: &Alert) -> String {
    format!("| [{name}](runbooks.md#{}) | {severity} | `{expr}` | {after} |", name.to_lowercase())
}

fn page() -> String {
    let mut lines = vec![PAGE.to_owned()];
    for section in LIST.iter() {
        lines.push(format!("\n## {}\n\n{}", section.title, who_has(section.source)));
        lines.push("\n| metric | type | labels | meaning |\n|---|---|---|---|".to_owned());
        lines.extend(section.metrics.iter().map(metric_row));
        lines.push("\n| alert | severity | fires if | for |\n|---|---|---|---|".to_owned());
        lines.extend(section.alerts.iter().map(alert_row));
    }
    lines.join("\n") + "\n"
}

/// Each generated file, by its path in the repository.
pub fn files() -> Vec<(String, String)> {
    let mut files =
        vec![("docs/metrics.md".to_owned(), page()), ("deploy/options/prometheus/alerts.yaml".to_owned(), rules())];
    let dashboards: BTreeSet<&String> = LIST.iter().map(|section| &section.dashboard).collect();
    files.extend(dashboards.into_iter().map(|name| (format!("deploy/grafana/{name}.json"), dashboard(name))));
    files
}

#[test]
fn page_rules_and_dashboards_are_as_the_list_says() {
    for (name, text) in files() {
        crate::assert_generated(&name, &text);
    }
}

#[test]
fn each_alert_has_a_runbook_and_each_runbook_an_alert() {
    let runbooks = include_str!("../../../../docs/runbooks.md").lines().filter_map(|line| line.strip_prefix("### "));
    assert_eq!(runbooks.collect::<Vec<_>>(), list::alerts().map(|alert| alert.name.as_str()).collect::<Vec<_>>());
}
