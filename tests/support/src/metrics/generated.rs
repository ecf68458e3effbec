//! Generates the metrics reference, the PrometheusRule and the dashboards.

use std::collections::BTreeSet;

use serde_json::json;

use super::dashboard::dashboard;
use super::list::{self, Alert, LIST, Metric, Source};

const PAGE: &str = "\
# Metrics and alerts

This page is generated from `server/src/metrics/list.yaml`.
See [Monitoring](../operations/monitoring.md) to set up scraping. Each alert links to its runbook.";

const RULES: &str = "\
# This file is generated from server/src/metrics/list.yaml.
# docs/operations/runbooks.md has a runbook for each alert. The chart links to them if runbookUrl is set.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: holdfast
spec:
  groups:
    - name: holdfast
      rules:
";

fn rule(
    Alert {
        name,
        severity,
        expr,
        after,
        summary,
        remedy,
        ..
    }: &Alert,
) -> String {
    let summary = json!(summary);
    let remedy = json!(remedy);
    format!(
        "        - alert: {name}
          expr: {expr}
          for: {after}
          labels:
            severity: {severity}
          annotations:
            summary: {summary}
            description: {remedy}
"
    )
}

/// The alerts as a PrometheusRule manifest.
pub fn rules() -> String {
    RULES.to_owned() + &list::alerts().map(rule).collect::<String>()
}

fn who_has(source: Source) -> &'static str {
    match source {
        Source::Replica => "Exported by every replica.",
        Source::Tls => "Exported by replicas with `--cert-file`.",
        Source::Archive => "Exported by replicas with `--archive`.",
        Source::Bridge => "Exported by replicas with `--kubernetes`. Only the leader updates them.",
        Source::Gateway => {
            "Exported by replicas with `--egress-gateway`. Only the leader updates them."
        }
        Source::Agent => "Exported by every agent.",
        Source::GatewayAgent => "Exported by agents with `--egress-gateway`.",
    }
}

fn metric_row(metric: &Metric) -> String {
    let labels = metric
        .labels
        .iter()
        .map(|(label, values)| match values[..] {
            [] => format!("`{label}`"),
            _ => format!("`{label}` ({})", values.join(", ")),
        });
    format!(
        "| `{}` | {} | {} | {} |",
        metric.name(),
        metric.kind(),
        labels.collect::<Vec<_>>().join(", "),
        metric.help
    )
}

fn alert_row(
    Alert {
        name,
        severity,
        expr,
        after,
        ..
    }: &Alert,
) -> String {
    format!(
        "| [{name}](../operations/runbooks.md#{}) | {severity} | `{expr}` | {after} |",
        name.to_lowercase()
    )
}

fn page() -> String {
    let mut lines = vec![PAGE.to_owned()];
    for section in LIST.iter() {
        lines.push(format!(
            "\n## {}\n\n{}",
            section.title,
            who_has(section.source)
        ));
        lines.push("\n| Metric | Type | Labels | Description |\n|---|---|---|---|".to_owned());
        lines.extend(section.metrics.iter().map(metric_row));
        lines.push("\n| Alert | Severity | Expression | For |\n|---|---|---|---|".to_owned());
        lines.extend(section.alerts.iter().map(alert_row));
    }
    lines.join("\n") + "\n"
}

/// Each generated file, by its path in the repository.
pub fn files() -> Vec<(String, String)> {
    let mut files = vec![
        ("docs/reference/metrics.md".to_owned(), page()),
        ("deploy/options/prometheus/alerts.yaml".to_owned(), rules()),
    ];
    let dashboards: BTreeSet<&String> = LIST.iter().map(|section| &section.dashboard).collect();
    files.extend(
        dashboards
            .into_iter()
            .map(|name| (format!("deploy/grafana/{name}.json"), dashboard(name))),
    );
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
    let page = include_str!("../../../../docs/operations/runbooks.md");
    let runbooks = page.lines().filter_map(|line| line.strip_prefix("### "));
    assert_eq!(
        runbooks.collect::<Vec<_>>(),
        list::alerts()
            .map(|alert| alert.name.as_str())
            .collect::<Vec<_>>()
    );
}
