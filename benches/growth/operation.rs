//! The operations, and the replica, files and API server on which they run.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::{Duration, Instant};

use holdfast_api::v1::command::Action;
use holdfast_api::{Client, v1};
use holdfast_e2e::harness::{Fixture, Kind, node};
use holdfast_test_support::requests::{grant, named, propose, release};
use holdfast_test_support::{command, run};
use serde_json::Value;
use tempfile::TempDir;

use crate::objects::Objects;
use crate::replica::{Cost, Replica};
use crate::shapes::Shape;

/// A read gets up to three samples, until they have taken this long.
const SAMPLING_TIME: Duration = Duration::from_millis(500);
/// The most commands in one `Propose`.
const COMMANDS_MAX: usize = 256;
pub const PODS_PER_NODE: u32 = 25;

/// In the arguments of the CLI, `SIZE` stands for the size.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// `holdfast apply -f`, of the files that `Objects::write_files` names.
    Apply(&'static str),
    /// A subcommand that can be repeated.
    Read(&'static str),
    /// A subcommand that cannot.
    Write(&'static str),
    Restart,
    Grant,
    Release,
    Churn,
    Attach,
    List(List),
    Create,
    AddNode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum List {
    Addresses,
    FloatingIps,
    History,
}

impl Operation {
    /// The interface, and what is done through it.
    pub fn describe(self) -> (&'static str, String) {
        let (interface, text) = match self {
            Operation::Apply(arguments) => return ("manifests", format!("apply -f {arguments}")),
            Operation::Read(line) | Operation::Write(line) => ("CLI", line),
            Operation::Restart => ("CLI", "serve, after a stop"),
            Operation::Grant => ("gRPC", "Propose: a grant for each owner"),
            Operation::Release => ("gRPC", "Propose: a release for each owner"),
            Operation::Churn => ("gRPC", "Propose: grants and releases of one IP"),
            Operation::Attach => ("gRPC", "Attach, for each Pod"),
            Operation::List(list) => return ("gRPC", format!("{list:?}, in pages of 100")),
            Operation::Create => ("API server", "create all objects"),
            Operation::AddNode => ("API server", "create one more Node"),
        };
        (interface, text.to_owned())
    }

    fn is_read(self) -> bool {
        matches!(self, Operation::Read(_) | Operation::List(_))
    }
}

/// A new replica for one shape of one size.
pub struct Site {
    replica: Replica,
    fixture: Option<Fixture>,
    directory: TempDir,
    objects: Objects,
    size: u32,
}

impl Site {
    pub async fn start(shape: &Shape, size: u32, seed: u64) -> Site {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let objects = Objects::generate(shape, size, seed, false);
        let fixture = if shape.has_api_server() {
            Some(Fixture::empty().await)
        } else {
            objects.write_files(
                &Objects::generate(shape, size, seed, true),
                directory.path(),
            );
            None
        };

        let kubeconfig = fixture.as_ref().map(Fixture::kubeconfig);
        let replica = Replica::start(shape.options, kubeconfig.as_deref()).await;
        Site {
            replica,
            fixture,
            directory,
            objects,
            size,
        }
    }

    pub async fn measure(&mut self, operation: Operation) -> Cost {
        let began = Instant::now();
        let mut cost = self.sample(operation).await;
        for _ in 0..2 {
            if operation.is_read() && began.elapsed() < SAMPLING_TIME {
                cost = cost.min(self.sample(operation).await);
            }
        }
        cost
    }

    async fn sample(&mut self, operation: Operation) -> Cost {
        // Once the replica's process has ended, its whole CPU time counts as a client's.
        if operation == Operation::Restart {
            self.replica.stop();
        }

        let before = self.replica.read_clocks();
        self.perform(operation).await;
        let after = if operation.is_read() {
            self.replica.await_end_of_read().await
        } else {
            self.replica.await_end_of_write().await
        };
        self.replica.compute_cost(&before, &after)
    }

    async fn perform(&mut self, operation: Operation) {
        let client = &self.replica.client;
        let owners = (0..self.size).map(|number| format!("vm{number}"));
        let api = self.fixture.as_ref().map(|fixture| &fixture.api);
        let api = || api.expect("the shape has an API server");

        match operation {
            Operation::Apply(arguments) => self.run_cli(&format!("apply -f {arguments}")),
            Operation::Read(line) | Operation::Write(line) => self.run_cli(line),
            Operation::Restart => self.replica.start_again(),
            Operation::Grant => {
                propose_all(client, owners.map(|owner| grant(&owner, "p0", None))).await;
            }
            Operation::Release => propose_all(client, owners.map(|owner| release(&owner))).await,
            Operation::Churn => {
                let rounds = (0..self.size)
                    .flat_map(|_| [grant("vm0", "p0", Some("10.1.0.0")), release("vm0")]);
                propose_all(client, rounds).await;
            }
            Operation::Attach => attach_all(client, &api().list(Kind::Pod).await).await,
            Operation::List(list) => read_all_pages(client, list).await,
            Operation::Create => self.objects.create_all(api()).await,
            Operation::AddNode => drop(api().create(Kind::Node, &node("another")).await),
        }
    }

    fn run_cli(&self, line: &str) {
        // A shape without an API server must not find the user's cluster.
        let kubeconfig = match &self.fixture {
            Some(fixture) => fixture.control_plane().admin_kubeconfig().to_owned(),
            None => self.directory.path().join("no-kubeconfig"),
        };
        let ran = run(command()
            .args(line.replace("SIZE", &self.size.to_string()).split(' '))
            .env("HOLDFAST_ENDPOINTS", self.replica.endpoint())
            .env("KUBECONFIG", kubeconfig)
            .current_dir(&self.directory)
            .stdout(Stdio::null()));
        assert!(
            ran.code == 0,
            "`{line}` exits with {}: {}",
            ran.code,
            ran.err
        );
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        // The next fixture then starts its own, which is faster than deleting these objects.
        if let Some(fixture) = &self.fixture {
            fixture.control_plane().stop_api_server();
        }
    }
}

async fn propose_all(client: &Client, actions: impl Iterator<Item = Action>) {
    let actions: Vec<Action> = actions.collect();
    for batch in actions.chunks(COMMANDS_MAX) {
        let response = client.propose(propose(batch.to_vec())).await;
        let mut results = response.expect("it answers").results.into_iter();
        assert_eq!(results.find_map(|result| result.refusal), None);
    }
}

/// Makes the agents' calls for the CNI ADDs of these Pods.
async fn attach_all(client: &Client, pods: &[Value]) {
    let text = |field: &Value| field.as_str().expect("a string").to_owned();
    let mut nodes = BTreeSet::new();

    // The Pods of the install are not scheduled.
    let scheduled = pods
        .iter()
        .filter(|pod| pod["spec"]["nodeName"].is_string());
    for (number, pod) in scheduled.enumerate() {
        let node = text(&pod["spec"]["nodeName"]);
        let is_new = nodes.insert(node.clone());
        let agent = Some(v1::AgentId {
            machine: node.clone(),
            boot: node.clone(),
            node,
            ..Default::default()
        });
        if is_new {
            let request = v1::HeartbeatRequest {
                agent: agent.clone(),
                ..Default::default()
            };
            client.heartbeat(request).await.expect("a new agent");
        }

        let sandbox = Some(v1::Sandbox {
            id: Some(v1::SandboxId {
                container: format!("c{number}"),
                interface: "eth0".to_owned(),
            }),
            network: "pods".to_owned(),
            pod_namespace: text(&pod["metadata"]["namespace"]),
            pod_name: text(&pod["metadata"]["name"]),
            pod_uid: text(&pod["metadata"]["uid"]),
            netns: String::new(),
        });
        let request = v1::AttachRequest {
            agent,
            sandbox,
            pools: vec!["p0".to_owned()],
            ..Default::default()
        };
        let response = client.attach(request).await.expect("it answers");
        assert!(!response.addresses.is_empty(), "{response:?}");
    }
}

async fn read_all_pages(client: &Client, list: List) {
    let mut page_token = String::new();
    loop {
        let read = Some(v1::Read {
            stale: false,
            page_size: 100,
            page_token,
        });
        page_token = match list {
            List::Addresses => {
                let of = Vec::new();
                let page = client.list_addresses(v1::ListAddressesRequest { read, of });
                page.await.expect("a page").next_page_token
            }
            List::FloatingIps => {
                let page = client.list_floating_ips(v1::ListFloatingIpsRequest {
                    read,
                    ..Default::default()
                });
                page.await.expect("a page").next_page_token
            }
            List::History => {
                let (of, at) = (Some(named("Address", "10.1.0.0")), String::new());
                let page = client.history(v1::HistoryRequest { read, of, at });
                page.await.expect("a page").next_page_token
            }
        };
        if page_token.is_empty() {
            return;
        }
    }
}
