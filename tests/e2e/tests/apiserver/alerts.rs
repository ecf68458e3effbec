//! promtool checks the rules and the panels' expressions, and shows that each alert fires and
//! clears.

use std::process::Command;

use holdfast_e2e::tools::tool;
use holdfast_test_support::metrics::list::{self, Alert};
use holdfast_test_support::metrics::{expressions, generated};
use holdfast_test_support::run;
use serde_json::{Value, json};

/// A test has three phases of so many minutes: all is well, it is not, and it is well again.
const PHASE: usize = 25;

/// The value of a series in each minute, as promtool reads it.
fn values(series: &str, (well, unwell): (f64, Option<f64>)) -> String {
    let is_counter = series.contains("_total") || series.contains("_bucket");
    let mut last = 0.0;
    let minutes = [Some(well), unwell, Some(well)]
        .into_iter()
        .flat_map(|value| [value; PHASE])
        .map(|value| {
            let Some(value) = value else {
                return "stale".to_owned();
            };
            last = if is_counter { last + value } else { value };
            last.to_string()
        });
    minutes.collect::<Vec<_>>().join(" ")
}

fn unit_test(alert: &Alert) -> Value {
    let series = alert
        .shown_by
        .iter()
        .map(|(series, it)| json!({"series": series, "values": values(series, *it)}));
    let expr = format!(
        "count by (alertstate) (ALERTS{{alertname=\"{}\"}})",
        alert.name
    );
    let after = |phases: usize, samples: &[Value]| {
        let minute = format!("{}m", phases * PHASE - 1);
        json!({"expr": expr, "eval_time": minute, "exp_samples": samples})
    };
    let firing = json!({"labels": "{alertstate=\"firing\"}", "value": 1});
    json!({
        "name": alert.name,
        "interval": "1m",
        "input_series": series.collect::<Vec<_>>(),
        "promql_expr_test": [after(1, &[]), after(2, &[firing]), after(3, &[])],
    })
}

#[test]
fn every_alert_fires_and_clears() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let write = |name: &str, it: &Value| {
        std::fs::write(directory.path().join(name), it.to_string()).expect("writes");
    };
    let object: Value = serde_saphyr::from_str(&generated::rules()).expect("is YAML");
    write("rules", &object["spec"]);
    let panels = expressions::of_panels()
        .map(|expr| expr.replace("$__rate_interval", "5m"))
        .enumerate();
    let panels: Vec<Value> = panels
        .map(|(at, expr)| json!({"record": format!("panel{at}"), "expr": expr}))
        .collect();
    write(
        "panels",
        &json!({"groups": [{"name": "panels", "rules": panels}]}),
    );
    write(
        "tests",
        &json!({"rule_files": ["rules"], "tests": list::alerts().map(unit_test).collect::<Vec<_>>()}),
    );
    let promtool = |args: &[&str]| {
        run(Command::new(tool("promtool"))
            .args(args)
            .current_dir(directory.path()))
        .expect(0)
    };
    promtool(&["check", "rules", "--lint-fatal", "rules", "panels"]);
    promtool(&["test", "rules", "tests"]);
}
