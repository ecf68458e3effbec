//! The three replicas, and their view of agent sessions and egress IPs.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use holdfast_api::v1::command::Action;
use holdfast_api::v1::{self, DescribeResponse, NodeSession};
use holdfast_api::{Client, ClientError};
use holdfast_test_support::requests::{named, propose};
use holdfast_test_support::{LocalCluster, Process, command, http_get, run};
use serde_json::Value;
use tokio::runtime::Handle;

use super::host::{Host, ip};
use super::wait::{PATIENCE, until};

pub const ENDPOINTS: [&str; 3] = ["10.88.0.1:7601", "10.88.0.1:7602", "10.88.0.1:7603"];
const METRICS: [&str; 3] = ["127.0.0.1:7681", "127.0.0.1:7682", "127.0.0.1:7683"];
/// The timings are the defaults, which the fixtures would otherwise lengthen.
const OPTIONS: [&str; 6] = [
    "--plaintext",
    "--kubernetes=standalone",
    "--egress-gateway=on",
    "--heartbeat=200ms",
    "--election-min=1s",
    "--election-max=1400ms",
];

pub struct Replicas {
    pub group: LocalCluster,
    client: Client,
    runtime: Handle,
    /// What the previous processes of each have printed.
    logs: [Vec<String>; 3],
    /// Those beyond `OPTIONS`.
    options: &'static [&'static str],
}

fn number(node: &str) -> Option<u8> {
    node.strip_prefix("node")?.parse().ok()
}

impl Replicas {
    pub fn start(runtime: Handle, kubeconfig: &Path) -> Replicas {
        let environment = [("KUBECONFIG", kubeconfig.to_str().expect("text"))];
        let group = LocalCluster::start_at(
            ENDPOINTS.map(str::to_owned).to_vec(),
            &OPTIONS,
            &environment,
        );
        let client = runtime
            .block_on(async { Client::new(ENDPOINTS) })
            .expect("endpoints")
            .with_timeout(PATIENCE);
        let mut replicas = Replicas {
            group,
            client,
            runtime,
            logs: [const { Vec::new() }; 3],
            options: &[],
        };
        // A cluster starts all with the same options, but each needs a port of its own for metrics.
        replicas.kill_all();
        replicas.heal();
        replicas
    }

    pub fn kill(&mut self, at: usize) {
        self.logs[at] = self.log(at);
        self.group.kill(at);
    }

    /// Stops one as a kubelet does.
    #[track_caller]
    pub fn terminate(&mut self, at: usize) {
        let mut process = self.group.replicas[at].take().expect("it runs");
        process.terminate();
        assert_eq!(process.end(), 0, "the exit code of replica {at}");
        self.logs[at].extend_from_slice(process.output());
    }

    pub fn kill_all(&mut self) {
        self.group.replicas.iter().flatten().for_each(Process::kill);
        for at in 0..3 {
            self.kill(at);
        }
    }

    /// Kills all, and deletes their data.
    pub fn lose_data(&mut self) {
        self.kill_all();
        for data in (0..3)
            .map(|at| self.group.data(at))
            .filter(|it| it.exists())
        {
            std::fs::remove_dir_all(data).expect("removes");
        }
    }

    /// Restores a backup into the first replica, and starts that one alone.
    #[track_caller]
    pub fn restore(&mut self, backup: &str) {
        let mut restore = command();
        restore.args([
            "snapshot",
            "restore",
            backup,
            "--name",
            LocalCluster::name(0),
            "--data-dir",
        ]);
        run(restore.arg(self.group.data(0))).expect(0);
        self.group
            .start_replica_with(0, &["--metrics-listen", METRICS[0]]);
    }

    /// Restarts all with further options, unless they have these.
    pub fn set_options(&mut self, options: &'static [&'static str]) {
        if std::mem::replace(&mut self.options, options) != options {
            self.kill_all();
            self.heal();
        }
    }

    /// Restarts all, if needed, so that they let agents idle as in a large cluster, or no longer
    /// do. It takes a debug build.
    pub fn set_idling(&mut self, lets_idle: bool) {
        let variable = ("FAILPOINT_LARGE_CLUSTER".to_owned(), String::new());
        if self.group.environment.contains(&variable) != lets_idle {
            self.group.environment.retain(|it| *it != variable);
            self.group.environment.extend(lets_idle.then_some(variable));
            self.kill_all();
            self.heal();
        }
    }

    /// Starts those that are down, and waits until they are ready.
    pub fn heal(&mut self) {
        let down: Vec<usize> = (0..3)
            .filter(|at| self.group.replicas[*at].is_none())
            .collect();
        for at in &down {
            self.group.start_replica_with(
                *at,
                &[&["--metrics-listen", METRICS[*at]], self.options].concat(),
            );
        }
        for at in down {
            self.group.replicas[at]
                .as_mut()
                .expect("it runs")
                .line(|line| line.contains("\"ready\""));
        }
    }

    /// All that the processes of a replica have printed.
    pub fn log(&mut self, at: usize) -> Vec<String> {
        [
            self.logs[at].as_slice(),
            self.group.replicas[at]
                .as_mut()
                .map_or_default(Process::output),
        ]
        .concat()
    }

    pub fn metrics_of_leader(&self) -> String {
        http_get(METRICS[self.group.leader()], "/metrics")
    }

    /// Runs a client subcommand, which must succeed, and returns what it printed.
    #[track_caller]
    pub fn holdfast(&self, words: &str) -> String {
        self.group
            .holdfast(&words.split(' ').collect::<Vec<_>>())
            .expect(0)
            .out
    }

    /// The `items` that a client subcommand prints as JSON.
    #[track_caller]
    pub fn items(&self, words: &str) -> Vec<Value> {
        let mut printed: Value =
            serde_json::from_str(&self.holdfast(&format!("{words} -o json"))).expect("JSON");
        serde_json::from_value(printed["items"].take()).expect("it has items")
    }

    /// The last index in the log of a replica that runs.
    pub fn read_last_log_index(&self, at: usize) -> u64 {
        let status = async {
            Client::new([ENDPOINTS[at]])?
                .status(v1::StatusRequest {})
                .await
        };
        let status = self.runtime.block_on(status).expect("it answers");
        status.last_log_index
    }

    /// Proposes an entry that changes nothing to one replica, and does not wait for a quorum.
    pub fn propose_nothing(&self, at: usize) {
        let undrain = Action::Undrain(v1::Undrain {
            node: "node1".to_owned(),
        });
        let proposal = async {
            let client = Client::new([ENDPOINTS[at]])?.with_timeout(Duration::from_millis(500));
            client.propose(propose([undrain])).await
        };
        drop(self.runtime.block_on(proposal));
    }

    pub fn try_describe(&self) -> Result<DescribeResponse, ClientError> {
        self.runtime
            .block_on(self.client.describe(v1::DescribeRequest {}))
    }

    /// Asks the leader, as soon as there is one.
    #[track_caller]
    pub fn describe(&self) -> DescribeResponse {
        self.try_describe().expect("a leader answers")
    }

    /// Waits until the session of a Node has this state. Without a session it has no lease either.
    #[track_caller]
    pub fn expect_session(&self, node: u8, state: &str) {
        let session = || {
            self.describe()
                .sessions
                .into_iter()
                .find(|it| number(&it.node) == Some(node))
        };
        let fits =
            |it: &NodeSession| it.state == state && (state != "none" || it.lease_left_ms == 0);
        let what = format!("the session of node{node} is {state}");
        until(&what, session, |session| {
            session.as_ref().map_or(state == "none", fits)
        });
    }

    /// The members of the current witness set.
    pub fn witnesses(&self) -> Vec<u8> {
        let sessions = self.describe().sessions;
        let mut members: Vec<u8> = sessions
            .iter()
            .filter(|it| it.witness)
            .filter_map(|it| number(&it.node))
            .collect();
        members.sort_unstable();
        members
    }

    /// The warnings about a Node that contain one of these texts.
    pub fn warnings(&self, node: u8, texts: &[&str]) -> Vec<String> {
        let sessions = self
            .describe()
            .sessions
            .into_iter()
            .filter(|it| number(&it.node) == Some(node));
        sessions
            .flat_map(|it| it.warnings)
            .filter(|it| texts.iter().any(|text| it.contains(text)))
            .collect()
    }

    /// Waits until no Node hosts an address, for a reason that contains these words.
    #[track_caller]
    pub fn expect_obstacle(&self, address: IpAddr, words: &str) {
        let row = || {
            self.describe()
                .addresses
                .into_iter()
                .find(|it| it.address.parse() == Ok(address))
        };
        let what = format!("nobody carries {address}, because of {words:?}");
        until(&what, row, |row| {
            row.as_ref()
                .is_some_and(|it| it.node.is_empty() && it.why_not.contains(words))
        });
    }

    /// The Node of each address that is realised.
    pub fn carriers(&self) -> BTreeMap<IpAddr, u8> {
        let rows = self.describe().addresses;
        rows.iter()
            .filter_map(|it| number(&it.node).map(|node| (ip(&it.address), node)))
            .collect()
    }

    /// The Node and the epoch of each address that the ledger has placed.
    pub fn placements(&self) -> BTreeMap<IpAddr, (u8, u64)> {
        let page = self.runtime.block_on(
            self.client
                .list_egresses(v1::ListEgressesRequest::default()),
        );
        let addresses = page
            .expect("the group answers")
            .items
            .into_iter()
            .flat_map(|it| it.addresses);
        addresses
            .filter_map(|it| Some((ip(&it.address?), (number(&it.node?)?, it.epoch))))
            .collect()
    }

    /// Waits until each of these addresses is realised where the ledger has placed it, on a Node
    /// that fits.
    #[track_caller]
    pub fn expect_realised(&self, addresses: &[IpAddr], fits: impl Fn(u8) -> bool) {
        let missing = || {
            let placed = self.placements();
            let carried = self.carriers();
            let mut all = addresses
                .iter()
                .map(|it| (*it, placed.get(it).map(|at| at.0), carried.get(it).copied()));
            all.find(|(_, decided, realised)| decided != realised || !realised.is_some_and(&fits))
        };
        until(
            "each address is decided and realised on a Node that fits",
            missing,
            Option::is_none,
        );
    }

    /// Pins addresses in one entry, as soon as the ledger allows it.
    #[track_caller]
    pub fn pin(&self, egress: &str, addresses: &[IpAddr], node: u8) {
        let egress = egress.to_owned();
        let node = Host::Node(node).to_string();
        let pin = |it: &IpAddr| v1::Pin {
            egress: egress.clone(),
            address: Some(it.to_string()),
            node: node.clone(),
        };
        let request = propose(addresses.iter().map(pin).map(Action::Pin));
        let refusal = || {
            let answer = self
                .runtime
                .block_on(self.client.propose_repeatedly(request.clone()));
            answer
                .expect("the group answers")
                .results
                .into_iter()
                .find_map(|it| it.refusal)
        };
        until(
            &format!("{egress} is pinned to {node}"),
            refusal,
            Option::is_none,
        );
    }

    /// Pins addresses, and waits until the Node hosts them.
    #[track_caller]
    pub fn move_to(&self, egress: &str, addresses: &[IpAddr], node: u8) {
        self.pin(egress, addresses, node);
        self.expect_realised(addresses, |carrier| carrier == node);
    }

    pub fn nodes(&self) -> Vec<v1::Node> {
        self.runtime
            .block_on(self.client.list_nodes(v1::ListNodesRequest::default()))
            .expect("the group answers")
            .items
    }

    pub fn revision(&self) -> u64 {
        let answer = self
            .runtime
            .block_on(self.client.get_settings(v1::GetSettingsRequest::default()));
        answer
            .expect("the group answers")
            .header
            .expect("it has one")
            .revision
    }

    /// The Nodes on which the ledger has had an address at a revision and later, the earliest
    /// first.
    pub fn history(&self, address: IpAddr, revision: u64) -> Vec<u8> {
        let request = v1::HistoryRequest {
            read: None,
            of: Some(named("Address", &address.to_string())),
            at: String::new(),
        };
        let all = self
            .runtime
            .block_on(self.client.history(request))
            .expect("the group answers")
            .items;
        let recent = all
            .into_iter()
            .rev()
            .filter(|it| it.to.as_ref().is_none_or(|end| end.revision > revision));
        recent
            .filter(|it| it.what == "Placed")
            .filter_map(|it| number(&it.node?))
            .collect()
    }
}
