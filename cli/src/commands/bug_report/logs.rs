//! The logs of the install's Pods.

use std::io;

use clap::Args;
use futures::{StreamExt, stream};
use holdfast_k8s_client::cause;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::LogParams;
use serde_json::Value;

use super::archive::Archive;
use super::install::Install;
use super::objects::PODS_PATH;
use super::part::Part;
use crate::commands::names::parse_object_name;
use crate::commands::output::eprint_line;

/// The number of logs that are read, and so held in memory, at once.
const CONCURRENCY: usize = 32;

/// Which logs a report has.
#[derive(Args, Clone, Debug)]
pub struct LogOptions {
    /// The number of lines to keep from the end of each log; 0 leaves the logs out
    #[arg(long, value_name = "LINES", default_value_t = 10_000)]
    tail: u32,
    /// Of the agents' logs, collect only those of these Nodes [default: all Nodes]
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = parse_object_name)]
    node: Vec<String>,
}

/// The log of one run of a container.
pub struct Log {
    path: String,
    pod: String,
    params: LogParams,
}

impl LogOptions {
    pub(super) fn select_logs(&self, parts: &[Part]) -> Vec<Log> {
        if self.tail == 0 {
            return Vec::new();
        }

        let pods: Vec<&Value> = parts
            .iter()
            .filter(|part| part.path == PODS_PATH)
            .filter_map(|part| part.content.as_ref().ok()?["items"].as_array())
            .flatten()
            .collect();
        for node in &self.node {
            if !pods.iter().any(|pod| pod["spec"]["nodeName"] == *node) {
                eprint_line(format_args!(
                    "warning: --node {node}: found no Pod of Holdfast there"
                ));
            }
        }

        pods.into_iter()
            .filter(|pod| self.includes_pod(pod))
            .flat_map(|pod| self.list_logs(pod))
            .collect()
    }

    fn includes_pod(&self, pod: &Value) -> bool {
        // A Pod without a Node has never run.
        let Some(node) = pod["spec"]["nodeName"].as_str() else {
            return false;
        };

        let is_agent = pod["metadata"]["labels"]["app.kubernetes.io/name"] == "holdfast-agent";
        !is_agent || self.node.is_empty() || self.node.iter().any(|name| name == node)
    }

    fn list_logs(&self, pod: &Value) -> Vec<Log> {
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        let select = |container: &Value, previous: bool| {
            let container = container["name"].as_str().unwrap_or_default();
            let suffix = if previous { ".previous" } else { "" };
            Log {
                path: format!("logs/{name}/{container}{suffix}.log"),
                pod: name.to_owned(),
                params: LogParams {
                    container: Some(container.to_owned()),
                    previous,
                    tail_lines: Some(self.tail.into()),
                    ..LogParams::default()
                },
            }
        };

        let current = ["initContainers", "containers"]
            .into_iter()
            .filter_map(|field| pod["spec"][field].as_array())
            .flatten()
            .map(|container| select(container, false));

        // The cause of a crash is in the log of the run before.
        let previous = ["initContainerStatuses", "containerStatuses"]
            .into_iter()
            .filter_map(|field| pod["status"][field].as_array())
            .flatten()
            .filter(|status| status["restartCount"].as_u64() > Some(0))
            .map(|status| select(status, true));

        current.chain(previous).collect()
    }
}

/// Adds the logs to the archive. Of a log that breaks off, it adds the lines that have arrived.
pub(super) async fn collect(
    install: &Install,
    logs: Vec<Log>,
    archive: &mut Archive,
) -> io::Result<()> {
    // In a task of its own, a download does not time out while another log is compressed.
    let mut downloads = stream::iter(logs)
        .map(|log| tokio::spawn(download_log(install.clone(), log)))
        .buffer_unordered(CONCURRENCY);

    while let Some(download) = downloads.next().await {
        let Download { path, bytes, error } = download?;

        if error.is_none() || !bytes.is_empty() {
            archive.add_text(&path, &String::from_utf8_lossy(&bytes))?;
        }
        if let Some(why) = error {
            archive.add_error(&path, &why);
        }
    }

    Ok(())
}

struct Download {
    path: String,
    bytes: Vec<u8>,
    error: Option<String>,
}

async fn download_log(install: Install, log: Log) -> Download {
    let mut bytes = Vec::new();
    let read = Box::pin(read_log(&install, &log, &mut bytes));
    let error = install.await_response(read).await.flatten().err();

    // The redactor might not recognise the first half of a credential.
    if error.is_some() {
        let last_newline = bytes.iter().rposition(|byte| *byte == b'\n');
        bytes.truncate(last_newline.map_or(0, |position| position + 1));
    }

    Download {
        path: log.path,
        bytes,
        error,
    }
}

async fn read_log(install: &Install, log: &Log, bytes: &mut Vec<u8>) -> Result<u64, String> {
    let pods = Api::<Pod>::namespaced(install.client.clone(), &install.stateful_set.namespace);
    let reader = pods
        .log_stream(&log.pod, &log.params)
        .await
        .map_err(|error| cause(&error))?;

    futures::io::copy_buf(reader, bytes)
        .await
        .map_err(|error| error.to_string())
}

#[test]
fn the_flags_select_agents_and_keep_the_replicas() {
    use serde_json::json;

    let pod = |name: &str, app: &str, node: Option<&str>, restarts: u32| {
        json!({
            "metadata": {"name": name, "labels": {"app.kubernetes.io/name": app}},
            "spec": {"nodeName": node, "containers": [{"name": "c"}]},
            "status": {"containerStatuses": [{"name": "c", "restartCount": restarts}]},
        })
    };
    let pods = [
        pod("replica", "holdfast", Some("a"), 0),
        pod("pending", "holdfast", None, 0),
        pod("on-a", "holdfast-agent", Some("a"), 0),
        pod("on-b", "holdfast-agent", Some("b"), 2),
    ];
    let parts = [Part {
        path: PODS_PATH.to_owned(),
        content: Ok(json!({"items": pods})),
    }];
    let select = |tail: u32, node: Vec<String>| -> Vec<String> {
        let logs = LogOptions { tail, node }.select_logs(&parts);
        logs.into_iter().map(|log| log.path).collect()
    };

    assert_eq!(
        select(1, vec!["b".to_owned()]),
        [
            "logs/replica/c.log",
            "logs/on-b/c.log",
            "logs/on-b/c.previous.log"
        ]
    );
    assert_eq!(select(1, Vec::new()).len(), 4);
    assert!(select(0, Vec::new()).is_empty());
}
