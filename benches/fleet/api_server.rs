//! The fleet's Kubernetes API: a fake server with the churn of Nodes and Pods.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use holdfast_fake_api::Store;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

use crate::objects::{PODS_PER_NODE, Shape};
use crate::tokens::ISSUER;

/// How often a kubelet writes the status of a Node on which nothing changes.
const NODE_STATUS: Duration = Duration::from_mins(5);
/// How often each Node replaces its last Pod. With 5,000 Nodes, that is the churn of Kubernetes'
/// own scalability tests.
const POD_LIFETIME: Duration = Duration::from_secs(500);

/// The version of the collection of Pods after each replacement.
type Replacements = Arc<Mutex<Vec<usize>>>;

/// It stops when it is dropped.
pub struct ApiServer {
    pub store: Arc<Store>,
    pub kubeconfig: PathBuf,
    _runtime: Runtime,
}

impl ApiServer {
    pub fn start(shape: Shape, key_set: Value, directory: &Path) -> Result<ApiServer> {
        let replacements = Replacements::default();
        let versions = replacements.clone();
        let store = Store::with_pods(
            shape.nodes * PODS_PER_NODE,
            Box::new(move |number, version| {
                let replaced = versions.lock().partition_point(|at| *at <= version);
                pod_at(shape, number, replaced)
            }),
        );
        store.put_document(
            "/.well-known/openid-configuration",
            json!({"issuer": ISSUER}),
        );
        store.put_document("/openid/v1/jwks", key_set);
        shape
            .objects()
            .for_each(|(plural, object)| store.put(plural, object));
        let runtime = Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()?;
        let kubeconfig = runtime.block_on(store.serve("127.0.0.1:0", directory))?;
        runtime.spawn(report_nodes(store.clone(), shape));
        runtime.spawn(replace_pods(store.clone(), shape, replacements));
        Ok(ApiServer {
            store,
            kubeconfig,
            _runtime: runtime,
        })
    }
}

async fn report_nodes(store: Arc<Store>, shape: Shape) {
    let mut ticks = tokio::time::interval(NODE_STATUS / shape.nodes);
    for number in (0..shape.nodes).cycle() {
        ticks.tick().await;
        store.put("nodes", shape.node(number));
    }
}

async fn replace_pods(store: Arc<Store>, shape: Shape, replacements: Replacements) {
    let mut ticks = tokio::time::interval(POD_LIFETIME / shape.nodes);
    for replaced in 0..u32::MAX {
        ticks.tick().await;
        let number = first_replaced_pod(shape) + replaced % shape.nodes;
        let generation = replaced / shape.nodes;
        store.with("pods", |it| {
            for (kind, generation) in [("DELETED", generation), ("ADDED", generation + 1)] {
                it.send_event(
                    kind,
                    &shape
                        .pod(number, generation, it.version() + 1)
                        .replace('\n', ""),
                );
            }
            replacements.lock().push(it.version());
        });
    }
}

fn first_replaced_pod(shape: Shape) -> u32 {
    shape.nodes * (PODS_PER_NODE - 1)
}

/// A Pod as [`replace_pods`] has left it after so many replacements.
fn pod_at(shape: Shape, number: u32, replaced: usize) -> String {
    let replaced = u32::try_from(replaced).expect("a run is minutes long");
    let turn = number.checked_sub(first_replaced_pod(shape));
    shape.pod(
        number,
        turn.map_or(0, |turn| {
            replaced.saturating_sub(turn).div_ceil(shape.nodes)
        }),
        1,
    )
}
