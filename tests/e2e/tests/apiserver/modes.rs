//! Mode prerequisites, and the options for Node readiness. If a prerequisite is not met, a new
//! replica exits. After adoption it keeps serving, and only the Kubernetes bridge pauses.

use holdfast_e2e::harness::{
    Fixture, Harness, Kind, Rows, egress, external_pool, node, pool, range, set,
};
use holdfast_k8s_objects::crds;
use holdfast_test_support::{Process, command, free_addresses, http_until, run};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::antrea_controller::AntreaControllerSteps;

/// The time so many minutes ago, as Kubernetes writes it.
pub fn ago(minutes: i64) -> String {
    (Timestamp::now() - SignedDuration::from_mins(minutes))
        .strftime("%Y-%m-%dT%H:%M:%SZ")
        .to_string()
}

/// A Raft cluster of one replica.
pub struct Alone {
    directory: TempDir,
    /// Where it serves gRPC.
    pub address: String,
    /// Where it serves health.
    health: String,
}

impl Alone {
    /// A Raft cluster that has never run.
    pub fn new() -> Alone {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut addresses = free_addresses(2);
        Alone {
            directory,
            address: addresses.swap_remove(0),
            health: addresses.swap_remove(0),
        }
    }

    /// Starts the replica in a mode.
    pub fn serve(&self, fixture: &Fixture, mode: &str) -> Process {
        let mut serve = command();
        serve.args([
            "serve",
            "--name",
            "a",
            "--listen",
            &self.address,
            "--cluster-token",
            "test",
        ]);
        serve.args([
            "--initial-members",
            &format!("a={}", self.address),
            "--disk-watermark",
            "0",
        ]);
        serve.args(["--metrics-listen", &self.health]);
        serve
            .args(["--log-format", "json", mode])
            .arg("--data-dir")
            .arg(self.directory.path());
        serve.env("KUBECONFIG", fixture.kubeconfig());
        Process::start(&mut serve)
    }

    /// Starts the replica, which must end with an error by itself. Returns its last line on
    /// standard error.
    #[track_caller]
    fn refuses(&self, fixture: &Fixture, mode: &str) -> String {
        let mut process = self.serve(fixture, mode);
        let code = process.end();
        let said = process.seen();
        // The log is JSON, and the error is not.
        let last = said.iter().find(|line| line.starts_with("holdfast: "));
        assert_eq!(code, 1, "{said:#?}");
        last.unwrap_or_else(|| panic!("it says nothing: {said:#?}"))
            .clone()
    }

    /// Starts the replica of a Raft cluster that has adopted. Its bridge must wait, and say why;
    /// the ledger must serve.
    #[track_caller]
    fn waits(&self, fixture: &Fixture, mode: &str) -> (Process, String) {
        let mut process = self.serve(fixture, mode);
        let said = process.line(|line| line.contains("reconciliation is paused until"));
        let said_there = [
            "HTTP/1.1 200 ",
            "[!] mirror-synced: ",
            "[i] kubernetes: unfit since ",
        ];
        http_until(&self.health, "/readyz?verbose", &said_there);
        let client = |args: &[&str]| {
            run(command().args(args).args(["--endpoints", &self.address]))
                .expect(0)
                .out
        };
        let status = client(&["status"]);
        assert!(status.contains("unfit since"), "{status}");
        // Whoever may change the ledger still can.
        client(&["settings", "set", "--default-capacity", "100"]);
        (process, said)
    }

    /// Starts the replica, and waits until it has adopted.
    #[track_caller]
    fn works(&self, fixture: &Fixture, mode: &str) {
        let mut process = self.serve(fixture, mode);
        process.line(|line| line.contains("\"adopted\""));
        process.terminate();
        assert_eq!(process.end(), 0);
    }

    /// Starts the replica in the mode in which the controller was initialized, and waits until it
    /// watches the API.
    #[track_caller]
    fn works_on(&self, fixture: &Fixture) {
        let mut process = self.serve(fixture, "--kubernetes");
        process.line(|line| line.contains("\"listed\""));
        process.terminate();
        assert_eq!(process.end(), 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mode_that_does_not_fit_the_definitions_ends_the_replica() {
    let label = "holdfast.dev/crds: standalone";
    let fixture = Fixture::empty().await;
    let said = Alone::new().refuses(&fixture, "--kubernetes=antrea");
    assert!(
        said.contains("egresses.crd.antrea.io") && said.contains(label),
        "{said}"
    );
    assert!(said.contains("--mode standalone"), "{said}");
    drop(fixture);
    let fixture = Fixture::beside_antrea().await;
    let said = Alone::new().refuses(&fixture, "--kubernetes");
    assert!(
        said.contains("egresses.crd.antrea.io") && said.contains(label),
        "{said}"
    );
    assert!(
        said.contains("deploy/crds") && said.contains("--mode antrea"),
        "{said}"
    );
    // It found that out without a write.
    assert_eq!(fixture.writes(), Vec::<Value>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_keeps_the_mode_that_it_began_in() {
    let fixture = Fixture::empty().await;
    let ours = Alone::new();
    let theirs = Alone::new();
    ours.works(&fixture, "--kubernetes");
    drop(fixture);
    let fixture = Fixture::beside_antrea().await;
    let (process, said) = ours.waits(&fixture, "--kubernetes=antrea");
    assert!(
        said.contains("mode antrea: this Raft cluster was initialized")
            && said.contains("in mode standalone"),
        "{said}"
    );
    drop(process);
    fixture.forget_groups().await;
    theirs.works(&fixture, "--kubernetes=antrea");
    drop(fixture);
    let fixture = Fixture::empty().await;
    let (process, said) = theirs.waits(&fixture, "--kubernetes");
    assert!(
        said.contains("mode standalone: this Raft cluster was initialized")
            && said.contains("in mode antrea"),
        "{said}"
    );
    drop(process);
    fixture.forget_groups().await;
    ours.works_on(&fixture);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mode_standalone_does_not_work_while_antrea_controller_does() {
    let fixture = Fixture::empty().await;
    let now = ago(0);
    fixture.define_antrea_controller().await;
    fixture.antrea_controller_beats("", &now).await;
    let said = Alone::new().refuses(&fixture, "--kubernetes");
    assert!(
        said.contains("antrea-controller is running") && said.contains(&now),
        "{said}"
    );
    assert_eq!(fixture.writes(), Vec::<Value>::new());
    fixture.antrea_controller_beats("", &ago(6)).await;
    let adopted = Alone::new();
    adopted.works(&fixture, "--kubernetes");
    // Somebody starts antrea-controller beside a Raft cluster that serves, and stops it again.
    fixture.antrea_controller_beats("", &ago(0)).await;
    let (mut process, said) = adopted.waits(&fixture, "--kubernetes");
    assert!(said.contains("antrea-controller is running"), "{said}");
    fixture.antrea_controller_beats("", &ago(6)).await;
    process.line(|line| line.contains("\"listed\""));
    process.terminate();
    assert_eq!(process.end(), 0);
}

/// One of Holdfast's definitions without its label. The label is back after the drop.
struct Unlabelled<'a>(&'a Fixture);

impl Unlabelled<'_> {
    fn new<'a>(fixture: &'a Fixture, definition: &str) -> Unlabelled<'a> {
        let label = format!("{}-", crds::LABEL);
        fixture
            .control_plane()
            .kubectl(&["label", "customresourcedefinition", definition, &label])
            .expect(0);
        Unlabelled(fixture)
    }
}

impl Drop for Unlabelled<'_> {
    fn drop(&mut self) {
        let restored = self.0.control_plane().apply_crds();
        // A second panic would abort the tests.
        assert!(
            restored.code == 0 || std::thread::panicking(),
            "{restored:#?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_has_adopted_serves_on_while_a_definition_lacks_its_label() {
    let harness = Harness::start().await;
    let space = harness.namespace("unfit").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "unfit",
                &[range("10.79.0.10", "10.79.0.19")],
                "10.79.0.1",
                24,
            ),
        )
        .await;
    harness.quiescent().await;
    let definition = crds::NAMES[0];
    let unlabelled = Unlabelled::new(&harness, definition);
    let names_it = |bridge: &Value| {
        bridge["unfit"]["why"]
            .as_str()
            .is_some_and(|why| why.contains(definition))
    };
    // Each leader finds the same. No replica ends, and the ledger takes commands.
    for owner in ["vm-1", "vm-2"] {
        let former = harness.leader().await;
        harness.group.holdfast(&["leader", "transfer"]).expect(0);
        harness.leader_but(Some(former)).await;
        harness
            .bridge_in("unfit", "which definition has no label", names_it)
            .await;
        harness
            .group
            .holdfast(&["grant", owner, "--pool", "unfit"])
            .expect(0);
    }
    let note = harness.event(Kind::Namespace, "default", "Unfit").await;
    assert!(note.contains(definition), "{note}");
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 1, "unfit"))
        .await;
    let used = |pool: Option<&Value>, count: u64| {
        pool.is_some_and(|pool| pool["status"]["usage"]["used"] == count)
    };
    let pool = harness.api.get(Kind::IpPool, "", "unfit").await;
    assert!(
        used(pool.as_ref(), 0),
        "nothing is written meanwhile: {pool:#?}"
    );
    drop(unlabelled);
    harness.bridge("that it works again", |_| true).await;
    harness
        .api
        .until(Kind::IpPool, "", "unfit", "all three addresses", |pool| {
            used(pool, 3)
        })
        .await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_working_bridge_stops_while_the_api_is_unfit_and_goes_on_by_itself() {
    let fixture = Fixture::empty().await;
    let mut harness = fixture.start_group(&["--recheck-period", "1s"]);
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "unfit",
                &[range("10.79.0.10", "10.79.0.19")],
                "10.79.0.1",
                24,
            ),
        )
        .await;
    harness.used("unfit", 0, 10).await;
    let definition = crds::NAMES[0];
    let unlabelled = Unlabelled::new(&harness, definition);
    let note = harness.event(Kind::Namespace, "default", "Unfit").await;
    assert!(note.contains(definition), "{note}");
    harness
        .group
        .holdfast(&["grant", "vm", "--pool", "unfit"])
        .expect(0);
    harness.bridge_in("unfit", "that it waits", |_| true).await;
    let shown = harness
        .api
        .get(Kind::IpPool, "", "unfit")
        .await
        .expect("is there");
    assert_eq!(
        shown["status"]["usage"]["used"], 0,
        "nothing is written meanwhile"
    );
    drop(unlabelled);
    harness.used("unfit", 1, 10).await;
    let has_noticed = harness
        .log()
        .iter()
        .any(|line| line.contains("no longer meets the mode's prerequisites"));
    assert!(has_noticed, "only a new leader has found the cause");
    harness.end().await;
}

#[easy_ext::ext(ModesSteps)]
impl Harness {
    /// Sets the condition Ready of a Node and its time, and waits until the ledger knows the
    /// change.
    async fn says(&self, name: &str, status: &str, since: &str) -> Rows {
        let mut ready = holdfast_e2e::harness::ready(status);
        ready["lastTransitionTime"] = since.into();
        let patch = json!({"status": {"conditions": [ready]}});
        self.api
            .patch_status(Kind::Node, "", name, "kubelet", &patch)
            .await;
        let mark = self.rows().await.revision.to_string();
        self.api
            .patch(
                Kind::Node,
                "",
                name,
                &json!({"metadata": {"labels": {"mark": mark}}}),
            )
            .await;
        let known =
            |rows: &Rows| rows.nodes[name].labels.get("mark").map(|it| &**it) == Some(&*mark);
        self.ledger(&format!("the change of {name}"), known).await
    }

    /// Waits until the only egress IP is on this Node.
    async fn carried_by(&self, node: &str) -> Rows {
        self.ledger(&format!("the address on {node}"), |rows| on(rows).0 == node)
            .await
    }
}

/// The Node of the only egress IP, and the revision since which it is there.
fn on(rows: &Rows) -> (String, u64) {
    let row = rows.placements.values().next();
    row.map_or((String::new(), 0), |row| {
        (row.node.to_string(), row.stamp.revision)
    })
}

/// Two Nodes and one Egress, which is on node1.
async fn one_on_node1(options: &[&str]) -> Harness {
    let harness = Fixture::empty().await.start_group(options);
    for name in ["node1", "node2"] {
        harness.api.create(Kind::Node, &node(name)).await;
        harness
            .ledger(name, |rows| rows.nodes.contains_key(name))
            .await;
    }
    harness
        .api
        .create(
            Kind::ExternalIpPool,
            &external_pool("external", &[range("1.1.1.1", "1.1.1.9")]),
        )
        .await;
    harness
        .api
        .create(
            Kind::Egress,
            &egress("only", &json!({"externalIPPool": "external"})),
        )
        .await;
    harness.carried_by("node1").await;
    harness
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_ready_stays_in_use_during_its_grace() {
    let harness = one_on_node1(&["--node-grace", "1h"]).await;
    let before = on(&harness.rows().await);
    for status in ["False", "Unknown"] {
        let rows = harness.says("node1", status, &ago(0)).await;
        assert!(rows.nodes["node1"].ready, "{status}");
        assert_eq!(on(&rows), before, "{status}");
    }
    // The grace of another Node is over, whatever the first one waits for.
    let rows = harness.says("node2", "False", &ago(61)).await;
    assert!(!rows.nodes["node2"].ready && rows.nodes["node1"].ready);
    let rows = harness.says("node2", "True", &ago(0)).await;
    assert!(
        rows.nodes["node2"].ready,
        "one that returns is there at once"
    );
    assert_eq!(on(&rows), before);
    let rows = harness.says("node1", "Unknown", &ago(61)).await;
    assert!(!rows.nodes["node1"].ready);
    assert_eq!(on(&rows).0, "node2");
    harness.quiescent().await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_returns_is_used_once_it_is_stable() {
    let harness = one_on_node1(&["--node-stable", "1h"]).await;
    let rows = harness.says("node1", "False", &ago(0)).await;
    assert!(!rows.nodes["node1"].ready, "one that goes is gone at once");
    assert_eq!(on(&rows).0, "node2");
    let rows = harness.says("node1", "True", &ago(0)).await;
    assert!(!rows.nodes["node1"].ready);
    // This holds even if no other Node can host the address.
    harness.api.delete(Kind::Node, "", "node2").await;
    let gone = harness
        .ledger("no node2", |rows| !rows.nodes.contains_key("node2"))
        .await;
    assert_eq!(on(&gone).0, "");
    let rows = harness.says("node1", "True", &ago(61)).await;
    assert!(rows.nodes["node1"].ready);
    assert_eq!(on(&rows).0, "node1");
    // A new Node does not have to be stable first.
    harness.api.create(Kind::Node, &node("node3")).await;
    harness
        .ledger("node3", |rows| {
            rows.nodes.get("node3").is_some_and(|row| row.ready)
        })
        .await;
    harness.quiescent().await;
    harness.end().await;
}
