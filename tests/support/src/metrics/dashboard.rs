//! Generates the Grafana dashboards: a row for each section of the list, and a panel for each
//! metric that names one.

use serde_json::{Value, json};

use super::list::{LIST, Metric, Section};

/// The width and the height of a panel, in a grid that is 24 wide.
const SIDE: usize = 8;

/// The expressions of a metric's panel, each with its legend.
pub fn queries(section: &Section, metric: &Metric) -> Vec<(String, String)> {
    let pod = section.per_pod.then_some("pod");
    let by: Vec<&str> = pod
        .into_iter()
        .chain(metric.labels.keys().map(String::as_str))
        .collect();
    let legend = by
        .iter()
        .map(|label| format!("{{{{{label}}}}}"))
        .collect::<Vec<_>>()
        .join(" ");
    let mut value = format!("{}{{namespace=\"$namespace\"}}", metric.series());
    if metric.kind() != "gauge" {
        value = format!("rate({value}[$__rate_interval])");
    }
    if metric.histogram {
        let buckets = format!(
            "sum by ({}) ({value})",
            [&by[..], &["le"]].concat().join(", ")
        );
        let percentile = |p| {
            (
                format!("histogram_quantile(0.{p}, {buckets})"),
                format!("p{p} {legend}").trim().into(),
            )
        };
        vec![percentile(50), percentile(99)]
    } else if by.is_empty() {
        vec![(format!("max({value})"), "cluster".to_owned())]
    } else {
        vec![(format!("max by ({}) ({value})", by.join(", ")), legend)]
    }
}

fn data_source() -> Value {
    json!({"type": "prometheus", "uid": "${datasource}"})
}

fn panel(section: &Section, metric: &Metric, (x, y): (usize, usize)) -> Value {
    let unit = match (metric.kind(), metric.unit()) {
        ("counter", Some("bytes")) => "binBps",
        ("counter", _) => "cps",
        (_, Some("bytes")) => "bytes",
        (_, Some("seconds")) => "s",
        (_, Some("ratio")) => "percentunit",
        _ => "short",
    };
    let targets = queries(section, metric).into_iter().zip('A'..);
    let targets = targets
        .map(|((expr, legend), id)| json!({"expr": expr, "legendFormat": legend, "refId": id}));
    json!({
        "type": "timeseries",
        "title": metric.panel,
        "description": metric.help,
        "datasource": data_source(),
        "fieldConfig": {"defaults": {"unit": unit}, "overrides": []},
        "gridPos": {"x": x, "y": y, "w": SIDE, "h": SIDE},
        "targets": targets.collect::<Vec<_>>(),
    })
}

/// The title and the description of a dashboard.
fn heading(name: &str) -> (&'static str, &'static str) {
    match name {
        "replicas" => (
            "Controller",
            "Raft leadership, proposals, disks and backups.",
        ),
        "addresses" => ("IP allocation", "Pool usage and egress IP placement."),
        "kubernetes" => (
            "Kubernetes bridge",
            "Watches, work queues, status updates and rate limits.",
        ),
        "nodes" => (
            "Node agents",
            "CNI IPAM, egress leases, SNAT and conntrack.",
        ),
        _ => panic!("the dashboard {name} has no title"),
    }
}

/// The JSON file of the dashboard with this name.
pub fn dashboard(name: &str) -> String {
    let mut panels = Vec::new();
    let mut y = 0;
    for section in LIST.iter().filter(|section| section.dashboard == name) {
        let shown: Vec<&Metric> = section
            .metrics
            .iter()
            .filter(|metric| metric.panel.is_some())
            .collect();
        if !shown.is_empty() {
            panels.push(json!({"type": "row", "title": section.title, "gridPos": {"x": 0, "y": y, "w": 24, "h": 1}}));
            y += 1;
        }
        for line in shown.chunks(24 / SIDE) {
            panels.extend(
                line.iter()
                    .enumerate()
                    .map(|(at, metric)| panel(section, metric, (at * SIDE, y))),
            );
            y += SIDE;
        }
    }
    for (id, panel) in (1..).zip(&mut panels) {
        panel["id"] = json!(id);
    }
    let namespaces = "label_values(holdfast_member, namespace)";
    let (title, description) = heading(name);
    let mut dashboard = json!({
        "uid": format!("holdfast-{name}"),
        "title": format!("Holdfast: {title}"),
        "description": format!("{description} Generated from server/src/metrics/list.yaml."),
        "tags": ["holdfast"],
        "links": [{"type": "dashboards", "tags": ["holdfast"], "includeVars": true, "keepTime": true}],
        "schemaVersion": 39,
        "refresh": "30s",
        "time": {"from": "now-3h", "to": "now"},
        "templating": {"list": [
            {"name": "datasource", "type": "datasource", "query": "prometheus"},
            {"name": "namespace", "type": "query", "datasource": data_source(), "query": namespaces, "refresh": 2},
        ]},
        "panels": panels,
    });
    dashboard.sort_all_objects();
    format!("{dashboard:#}\n")
}
