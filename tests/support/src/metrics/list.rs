//! Parses `server/src/metrics/list.yaml`, whose header comment documents the fields.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::Deserialize;

pub static LIST: LazyLock<Vec<Section>> = LazyLock::new(|| {
    serde_saphyr::from_str(include_str!("../../../../server/src/metrics/list.yaml"))
        .unwrap_or_else(|error| panic!("{error}"))
});

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Section {
    pub title: String,
    pub source: Source,
    pub dashboard: String,
    /// Whether panels have a line for each Pod. If not, all Pods report the same value, or only the
    /// leader reports.
    pub per_pod: bool,
    pub metrics: Vec<Metric>,
    pub alerts: Vec<Alert>,
}

/// The component that exports a section of metrics.
#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    Replica,
    Tls,
    Archive,
    Bridge,
    Gateway,
    Agent,
    GatewayAgent,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Metric {
    name: String,
    pub help: String,
    #[serde(default)]
    pub histogram: bool,
    #[serde(default)]
    pub labels: BTreeMap<String, Vec<String>>,
    pub panel: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Alert {
    pub name: String,
    pub severity: String,
    pub expr: String,
    #[serde(rename = "for")]
    pub after: String,
    pub summary: String,
    pub remedy: String,
    pub shown_by: BTreeMap<String, (f64, Option<f64>)>,
}

pub fn metrics() -> impl Iterator<Item = &'static Metric> {
    LIST.iter().flat_map(|section| &section.metrics)
}

pub fn alerts() -> impl Iterator<Item = &'static Alert> {
    LIST.iter().flat_map(|section| &section.alerts)
}

impl Metric {
    pub fn name(&self) -> String {
        format!("holdfast_{}", self.name)
    }

    /// The name in the `# TYPE` and `# UNIT` lines.
    pub fn family(&self) -> String {
        self.name().trim_end_matches("_total").to_owned()
    }

    /// The name of the series that expressions read.
    pub fn series(&self) -> String {
        self.name() + if self.histogram { "_bucket" } else { "" }
    }

    pub fn kind(&self) -> &'static str {
        match (self.histogram, self.name.ends_with("_total")) {
            (true, _) => "histogram",
            (false, true) => "counter",
            (false, false) => "gauge",
        }
    }

    pub fn unit(&self) -> Option<&'static str> {
        ["seconds", "bytes", "ratio"]
            .into_iter()
            .find(|unit| self.family().ends_with(unit))
    }

    /// Whether its series have this label.
    pub fn has(&self, label: &str) -> bool {
        self.labels.contains_key(label) || (self.histogram && label == "le")
    }

    /// Whether they may have it with this value.
    pub fn allows(&self, label: &str, value: &str) -> bool {
        self.has(label)
            && self
                .labels
                .get(label)
                .is_none_or(|all| all.is_empty() || all.iter().any(|it| it == value))
    }
}
