//! Migration from Antrea to Holdfast and back, running the commands of docs/antrea.md.

use std::collections::BTreeSet;

use holdfast_e2e::harness::{
    Fixture, Harness, Kind, egress, external_pool, node, pool, range, set,
};
use holdfast_e2e::manual::{Page, Terminal};
use holdfast_test_support::Ran;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::antrea_controller::AntreaControllerSteps;

/// What Antrea installs.
const ANTREA: &str = include_str!("moving/antrea.yml");
const PAGE: &str = "docs/antrea.md";
const ROOT: &str = holdfast_test_support::ROOT;

/// The commands of each numbered step of a section. What the section has outside of the steps is
/// the last item.
fn steps(section: &str) -> Vec<String> {
    let text = std::fs::read_to_string(format!("{ROOT}/{PAGE}")).expect("is there");
    let (_, from) = text
        .split_once(&format!("\n## {section}\n"))
        .expect("the section is there");
    let section = from.split("\n## ").next().unwrap_or_default();
    let mut steps = Vec::<String>::new();
    let mut others = String::new();
    for line in section.lines() {
        if line.starts_with(&format!("{}. ", steps.len() + 1)) {
            steps.push(String::new());
        } else if let (Some(step), Some(command)) = (steps.last_mut(), line.strip_prefix("       "))
        {
            step.extend([command, "\n"]);
        } else if let Some(command) = line.strip_prefix("    ") {
            others.extend([command, "\n"]);
        }
    }
    steps.push(others);
    steps
}

/// The directory in which an operator stands: a checkout of the repository, with Antrea's manifest.
struct Checkout(TempDir);

impl Checkout {
    fn new() -> Checkout {
        let directory = tempfile::tempdir().expect("a temporary directory");
        std::os::unix::fs::symlink(format!("{ROOT}/deploy"), directory.path().join("deploy"))
            .expect("a link");
        std::fs::write(directory.path().join("antrea.yml"), ANTREA).expect("writes");
        Checkout(directory)
    }

    #[track_caller]
    fn run(&self, fixture: &Fixture, script: &str) -> Ran {
        fixture.control_plane().shell(self.0.path(), script)
    }

    /// Applies an object as an operator does.
    #[track_caller]
    fn apply(&self, fixture: &Fixture, kind: Kind, object: &Value) -> Ran {
        let mut object = object.clone();
        object["apiVersion"] = "crd.antrea.io/v1beta1".into();
        object["kind"] = kind.name().into();
        std::fs::write(self.0.path().join("object.json"), object.to_string()).expect("writes");
        self.run(fixture, "kubectl apply --server-side -f object.json")
    }

    /// What is to do before the cluster is fit for this mode. Nothing may be left exactly if the
    /// exit code is 0.
    #[track_caller]
    fn todo(&self, fixture: &Fixture, mode: &str) -> BTreeSet<String> {
        let ran = self.run(
            fixture,
            &format!("holdfast preflight --kubernetes={mode} -o json"),
        );
        let answer = ran.json();
        let items = answer["items"]
            .as_array()
            .expect("a list")
            .iter()
            .filter(|item| item["fit"] == false);
        let todo: BTreeSet<String> = items
            .map(|item| item["about"].as_str().expect("text").to_owned())
            .collect();
        assert_eq!(
            (ran.code, &answer["fit"]),
            (i32::from(!todo.is_empty()), &todo.is_empty().into()),
            "{ran:#?}"
        );
        todo
    }
}

/// Compares the output that a section of the page shows with the real one.
#[track_caller]
fn verify(fixture: &Fixture, section: &Page) {
    let mut terminal = Terminal::new(fixture.control_plane(), ROOT.as_ref());
    terminal.follow(section);
    terminal.finish();
}

fn names(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(ToString::to_string).collect()
}

const DEFINITIONS: [&str; 3] = [
    "definition egresses.crd.antrea.io",
    "definition externalippools.crd.antrea.io",
    "definition ippools.crd.antrea.io",
];
const WEBHOOKS: [&str; 3] = [
    "webhook egressvalidator.antrea.io",
    "webhook externalippoolvalidator.antrea.io",
    "webhook ippoolvalidator.antrea.io",
];
const API_SERVICES: [&str; 3] = [
    "APIService v1alpha1.stats.antrea.io",
    "APIService v1beta1.system.antrea.io",
    "APIService v1beta2.controlplane.antrea.io",
];
const COMPONENTS: [&str; 2] = ["antrea-agent", "antrea-controller"];

#[easy_ext::ext(MovingSteps)]
impl Fixture {
    /// Installs what Antrea installs, in the place of Holdfast's definitions. All is undone when
    /// the test is over.
    fn install_antrea(&self, checkout: &Checkout) {
        let own = format!("{ROOT}/deploy");
        let definitions = format!("{own}/crds/crd.antrea.io.yaml");
        self.at_end(&["apply", "--server-side", "--force-conflicts", "-k", &own]);
        self.at_end(&["replace", "-f", &definitions]);
        // Holdfast's definition of IPPools has only this version.
        let patch = [
            "patch",
            "customresourcedefinition",
            "ippools.crd.antrea.io",
            "--subresource=status",
        ];
        let patch = |stored| [&patch[..], &["--type=merge", "-p", stored]].concat();
        self.at_end(&patch(r#"{"status":{"storedVersions":["v1beta1"]}}"#));
        let heartbeats = "antreacontrollerinfos.crd.antrea.io";
        self.at_end(&[
            "delete",
            "customresourcedefinition",
            heartbeats,
            "--ignore-not-found",
        ]);
        let of_antrea = "deployment,daemonset,service,configmap";
        self.at_end(&["-n", "kube-system", "delete", of_antrea, "-l", "app=antrea"]);
        let served = "apiservice,validatingwebhookconfiguration,mutatingwebhookconfiguration";
        self.at_end(&["delete", served, "-l", "served-by=antrea-controller"]);
        let install = "kubectl label customresourcedefinition -l holdfast.dev/crds holdfast.dev/crds-
            kubectl apply --server-side --force-conflicts --field-manager=helm -f antrea.yml
            kubectl wait --for=condition=Established --timeout=60s customresourcedefinition -l app=antrea";
        checkout.run(self, install).expect(0);
        // A cluster in which IPPools were made before Antrea 2.0.
        let stored = r#"{"status":{"storedVersions":["v1alpha2","v1beta1"]}}"#;
        self.control_plane().kubectl(&patch(stored)).expect(0);
    }

    /// Gives the cluster what preflight asks for the replicas: schedulable Nodes and a default
    /// StorageClass.
    fn make_installable(&self, checkout: &Checkout) {
        self.at_end(&["delete", "storageclass", "standard", "--ignore-not-found"]);
        let class = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "example.com/disks",
            "metadata": {"name": "standard", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        });
        // No controller removes the taint with which every Node is created.
        let untaint =
            r#"kubectl patch node node1 node2 node3 --type=merge -p '{"spec":{"taints":null}}'"#;
        assert!(checkout.todo(self, "standalone").contains("storage"));
        checkout
            .run(
                self,
                &format!("echo '{class}' | kubectl apply -f -\n{untaint}"),
            )
            .expect(0);
    }

    /// Starts Antrea's processes, in Pods with this ending.
    async fn antrea_starts(&self, ending: &str) {
        self.start_of_antrea(&format!("antrea-agent-{ending}"), "antrea-agent")
            .await;
        self.start_antrea_controller(&format!("antrea-controller-{ending}"))
            .await;
    }

    /// Does what the controllers of Kubernetes do after a `rollout restart`.
    async fn antrea_restarts(&self, from: &str, to: &str) {
        for component in COMPONENTS {
            self.api
                .delete_now(Kind::Pod, "kube-system", &format!("{component}-{from}"))
                .await;
        }
        self.antrea_starts(to).await;
    }
}

/// The steps to Holdfast, up to the start of its replicas.
async fn move_to_holdfast(fixture: &Fixture, checkout: &Checkout) {
    let steps = steps("Moving from Antrea");
    let [
        look,
        webhooks,
        storage,
        features,
        definitions,
        check,
        start,
        without_controller,
    ] = &steps[..]
    else {
        panic!("{steps:#?}")
    };
    let all = [&DEFINITIONS[..], &WEBHOOKS, &API_SERVICES, &COMPONENTS].concat();
    assert_eq!(checkout.todo(fixture, "standalone"), names(&all));
    let said = checkout.run(fixture, look).expect(1);
    assert!(
        said.line("fail    webhook ippoolvalidator")
            .contains("reject"),
        "{said:#?}"
    );

    checkout.run(fixture, webhooks).expect(0);
    let left = [&DEFINITIONS[..], &API_SERVICES, &COMPONENTS].concat();
    assert_eq!(checkout.todo(fixture, "standalone"), names(&left));
    let others = fixture
        .control_plane()
        .kubectl(&["get", "validatingwebhookconfiguration", "-o", "json"])
        .expect(0);
    assert!(
        others.out.contains("tiervalidator.antrea.io"),
        "the webhook of policies stays"
    );

    let stored = || {
        checkout
            .run(fixture, look)
            .expect(1)
            .out
            .contains("stored in version v1alpha2")
    };
    assert!(stored());
    checkout.run(fixture, storage).expect(0);
    assert!(!stored());

    checkout.run(fixture, features).expect(0);
    let is_old = checkout.run(fixture, look).expect(1);
    assert!(
        is_old
            .line("fail    antrea-controller")
            .contains("has not restarted since"),
        "{is_old:#?}"
    );
    fixture.antrea_restarts("one", "two").await;
    assert_eq!(
        checkout.todo(fixture, "standalone"),
        names(&[&DEFINITIONS[..], &API_SERVICES].concat())
    );

    checkout.run(fixture, definitions).expect(0);
    assert_eq!(checkout.todo(fixture, "standalone"), names(&API_SERVICES));
    // Nobody serves Antrea's API groups here, as if its controller had gone for good.
    checkout.run(fixture, without_controller).expect(0);
    checkout.run(fixture, check).expect(0);
    checkout.run(fixture, start).expect(0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_documented_steps_lead_from_antrea_to_holdfast_and_back() {
    let fixture = Fixture::empty().await;
    let checkout = Checkout::new();
    for name in ["node1", "node2", "node3"] {
        fixture.api.create(Kind::Node, &node(name)).await;
    }
    fixture.make_installable(&checkout);
    fixture
        .api
        .create(
            Kind::IpPool,
            &pool(
                "before",
                &[range("10.81.0.10", "10.81.0.19")],
                "10.81.0.1",
                24,
            ),
        )
        .await;
    fixture
        .api
        .create(
            Kind::ExternalIpPool,
            &external_pool("before", &[range("192.0.2.1", "192.0.2.9")]),
        )
        .await;
    let carried = json!({"externalIPPool": "before", "egressIP": "192.0.2.5"});
    fixture
        .api
        .create(Kind::Egress, &egress("billing", &carried))
        .await;
    fixture.install_antrea(&checkout);
    fixture.antrea_starts("one").await;
    let after = pool(
        "after",
        &[range("10.82.0.10", "10.82.0.19")],
        "10.82.0.1",
        24,
    );
    let refused = checkout.apply(&fixture, Kind::IpPool, &after).expect(1);
    assert!(
        refused.err.contains("ippoolvalidator.antrea.io"),
        "{refused:#?}"
    );

    move_to_holdfast(&fixture, &checkout).await;
    let mut harness = fixture.start_group(&[]);
    verify(&harness, &Page::read(PAGE).section("Verify the move"));
    checkout.apply(&harness, Kind::IpPool, &after).expect(0);
    checkout
        .apply(
            &harness,
            Kind::Egress,
            &egress("after", &json!({"externalIPPool": "before"})),
        )
        .expect(0);
    let chosen =
        |egress: Option<&Value>| egress.is_some_and(|it| it["spec"]["egressIP"] == "192.0.2.1");
    harness
        .api
        .until(Kind::Egress, "", "after", "an address", chosen)
        .await;
    let world = harness.quiescent().await;
    assert_eq!(world.egresses["billing"]["spec"]["egressIP"], "192.0.2.5");
    assert_eq!(world.pools["after"]["status"]["usage"]["free"], 10);

    back_to_antrea(&mut harness, &checkout).await;
    let refused = checkout.apply(&harness, Kind::IpPool, &after).expect(1);
    assert!(
        refused.err.contains("ippoolvalidator.antrea.io"),
        "{refused:#?}"
    );
}

async fn back_to_antrea(harness: &mut Harness, checkout: &Checkout) {
    let steps = steps("Going back to Antrea");
    let [release, stop, antrea, check, _] = &steps[..] else {
        panic!("{steps:#?}")
    };
    assert_eq!(release, "", "there are no named owners");
    checkout.run(harness, stop).expect(0);
    (0..3).for_each(|replica| harness.group.kill(replica));
    harness.forget_groups().await;
    checkout.run(harness, antrea).expect(0);
    harness.antrea_restarts("two", "three").await;
    // Only a process is missing that serves the webhooks and API groups.
    checkout.run(harness, check).expect(1);
    assert_eq!(
        checkout.todo(harness, "antrea"),
        names(&[&WEBHOOKS[..], &API_SERVICES].concat())
    );
    for (kind, name) in [
        (Kind::IpPool, "before"),
        (Kind::IpPool, "after"),
        (Kind::Egress, "after"),
    ] {
        assert!(
            harness.api.get(kind, "", name).await.is_some(),
            "{name} stays"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn beside_antrea_a_reservation_looks_as_documented() {
    let harness = Fixture::beside_antrea().await.start_group(&[]);
    let namespace = harness.namespace("shop").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("lan", &[range("10.83.0.10", "10.83.0.19")], "10.83.0.1", 24),
        )
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&namespace, "web", 3, "lan"))
        .await;

    // The tests share an API server, so each Namespace has a generated name.
    let mut section = Page::read(PAGE).section("Verify the reservations");
    for line in &mut section.steps[0].shown {
        *line = line.replace("shop", &namespace);
    }
    verify(&harness, &section);
    harness.end().await;
}
