//! Builds a `/metrics` response in the OpenMetrics text format.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::sync::atomic::AtomicU64;
use std::time::{SystemTime, UNIX_EPOCH};

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::{Metric, Registry, Unit};
use serde::Deserialize;

/// The HELP text of each metric in `list.yaml`, by name.
static HELP: LazyLock<BTreeMap<String, String>> = LazyLock::new(|| {
    #[derive(Deserialize)]
    struct Section {
        metrics: Vec<Listed>,
    }
    #[derive(Deserialize)]
    struct Listed {
        name: String,
        help: String,
    }
    let list: Vec<Section> =
        serde_saphyr::from_str(include_str!("list.yaml")).expect("the tests read the same list");
    list.into_iter()
        .flat_map(|section| section.metrics)
        .map(|it| (it.name, it.help))
        .collect()
});

/// A gauge family, keyed by label set.
pub type Gauges = Family<Vec<(&'static str, String)>, Gauge<f64, AtomicU64>>;

/// One `/metrics` response. Metric names are as in `list.yaml`: with their suffixes, without the
/// prefix.
pub struct Scrape {
    pub registry: Registry,
}

impl Scrape {
    pub fn new() -> Scrape {
        Scrape {
            registry: Registry::with_prefix("holdfast"),
        }
    }

    /// Adds a metric of any type. The name's suffix determines the unit.
    pub fn add(&mut self, name: &str, metric: impl Metric) {
        let help = HELP.get(name).map_or("", String::as_str);
        // The registry appends the unit and `_total` itself.
        let name = name.trim_end_matches("_total");
        match name.rsplit_once('_') {
            Some((name, unit @ ("seconds" | "bytes" | "ratio"))) => {
                self.registry
                    .register_with_unit(name, help, Unit::Other(unit.to_owned()), metric);
            }
            _ => self.registry.register(name, help, metric),
        }
    }

    pub fn add_gauge(&mut self, name: &str, value: impl Into<f64>) {
        self.add(name, ConstGauge::<f64>::new(value.into()));
    }

    /// Adds a gauge for each value of one label.
    pub fn add_gauges<'a>(
        &mut self,
        name: &str,
        label: &'static str,
        all: impl IntoIterator<Item = (&'a str, f64)>,
    ) {
        let gauges = Gauges::default();
        for (of, value) in all {
            gauges
                .get_or_create(&vec![(label, of.to_owned())])
                .set(value);
        }
        self.add(name, gauges);
    }

    pub fn add_counter(&mut self, name: &str, value: u64) {
        self.add(name, ConstCounter::new(value));
    }

    /// Adds a Unix timestamp, or 0 for `None`.
    pub fn add_timestamp(&mut self, name: &str, at: Option<SystemTime>) {
        self.add_gauge(
            name,
            at.and_then(|at| at.duration_since(UNIX_EPOCH).ok())
                .unwrap_or_default()
                .as_secs_f64(),
        );
    }

    pub fn encode(&self) -> String {
        let mut text = String::new();
        encode(&mut text, &self.registry).expect("writing to a String cannot fail");
        holdfast_api::escape::exposition(&text)
    }
}
