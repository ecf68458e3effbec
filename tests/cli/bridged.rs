//! One replica that watches a stand-in for the Kubernetes API.

use std::process::Command;
use std::sync::Arc;

use holdfast_fake_api::Store;
use holdfast_test_support::{Process, command, free_addresses};
use tempfile::TempDir;
use tokio::runtime::Runtime;

pub struct Bridged {
    pub store: Arc<Store>,
    pub endpoint: String,
    _replica: Process,
    /// It serves the store.
    pub runtime: Runtime,
    _directory: TempDir,
}

impl Bridged {
    /// Returns once the replica has imported the empty cluster.
    pub fn start() -> Bridged {
        let [api_server, endpoint] = free_addresses(2).try_into().expect("two addresses");
        let directory = tempfile::tempdir().expect("a temporary directory");
        let runtime = Runtime::new().expect("a runtime");
        let store = Arc::new(Store::default());
        let kubeconfig = runtime.block_on(store.serve(&api_server, directory.path()));

        let mut serve = command();
        serve.env("KUBECONFIG", kubeconfig.expect("the address is free"));
        serve.args(["serve", "--kubernetes", "--name=a", "--disk-watermark=0"]);
        serve.args(["--listen", &endpoint]);
        serve.args(["--initial-members", &format!("a={endpoint}")]);
        serve.arg("--data-dir").arg(directory.path().join("data"));
        let mut replica = Process::start(&mut serve);
        replica.line(|line| line.contains(": ready "));

        let bridged = Bridged {
            store,
            endpoint,
            _replica: replica,
            runtime,
            _directory: directory,
        };
        let mut watch = bridged.client(&["watch", "--after", "0", "-o", "json"]);
        Process::start(&mut watch).line(|line| line.contains("\"AdoptionEnded\""));
        bridged
    }

    pub fn client(&self, args: &[&str]) -> Command {
        let mut client = command();
        client.env("HOLDFAST_ENDPOINTS", &self.endpoint).args(args);
        client
    }
}
