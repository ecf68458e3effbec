//! Tests of the tracker with an in-memory ledger and API server, simulated informers and a paused
//! clock.

use std::sync::Arc;
use std::time::Duration;

use holdfast_fake_api::Api;
use holdfast_gateway_core::{KubernetesView, NotListed, Update, bandwidth};
use holdfast_k8s_client::{Egresses, IpPools, Namespaces, Nodes, Pods, Watchable, Watched};
use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_selection::PodAddress;
use holdfast_statemachine::Action;
use holdfast_statemachine::attachment::{AttachmentId, Detach};
use holdfast_statemachine::command::DeleteEgress;
use serde_json::{Value, json};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout;

use crate::gateway::{GatewayStatus, GatewayView, Source, Tracker};
use crate::in_memory::InMemory;
use crate::ledger::Ledger;
use crate::ledger::any_ledger::AnyLedger;
use crate::ledger::term_ledger::TermLedger;
use crate::watch::{Objects, WatchEvent};

const SERVICE_CIDR: &str = "/apis/networking.k8s.io/v1/servicecidrs/kubernetes";

struct Fixture {
    api: Api,
    ledger: InMemory,
    view: Arc<GatewayView>,
    updates: UnboundedReceiver<Update>,
    source: Option<Source>,
    findings: Arc<GatewayStatus>,
    watch_events: UnboundedSender<WatchEvent>,
}

impl Fixture {
    fn new() -> Fixture {
        let view = Arc::<GatewayView>::default();
        let updates = view.subscribe();
        let watch_events = unbounded_channel().0;
        let api = Api::new();
        let findings = findings(&api);
        let mut fixture = Fixture {
            api,
            ledger: InMemory::new(),
            view,
            updates,
            source: None,
            findings,
            watch_events,
        };
        fixture.begin_session();
        fixture
    }

    /// Begins a leader session, and lists everything but the Pods.
    fn begin_session(&mut self) {
        self.source = None;
        let source = self.source.insert(Source::new(self.view.clone()));
        self.findings = findings(&self.api);
        let tracker = Tracker::new(
            TermLedger::new(AnyLedger::new(self.ledger.clone()), 1, "c"),
            source,
            self.findings.clone(),
        );
        let (sender, receiver) = unbounded_channel();
        tokio::spawn(tracker.run(self.api.client(), receiver));
        self.watch_events = sender;
        self.show::<Namespaces>(json!({"metadata": {"name": "db", "labels": {"team": "a"}}}));
        for kind in [Kind::Namespace, Kind::Node, Kind::Egress] {
            self.send(WatchEvent::Listed(kind));
        }
    }

    fn send(&self, watch_event: WatchEvent) {
        self.watch_events
            .send(watch_event)
            .expect("the tracker runs");
    }

    /// Sends an informer event for an object. Returns the object's ledger actions.
    fn show<T: Watchable>(&self, object: Value) -> Vec<Action> {
        let object: Watched<T> = serde_json::from_value(object).expect("is an object");
        let asked = object.live.desired_action();
        self.send(WatchEvent::Version {
            live: object.live,
            labels: object.labels,
        });
        asked.into_iter().collect()
    }

    async fn next(&mut self) -> Option<Update> {
        timeout(Duration::from_secs(1), self.updates.recv())
            .await
            .ok()
            .flatten()
    }

    /// The Pod changes in all updates until the tracker is idle.
    async fn pod_updates(&mut self) -> String {
        let mut pod_updates = Vec::new();
        while let Some(update) = self.next().await {
            pod_updates.extend(update.whole.then(|| "whole".to_owned()));
            pod_updates.extend(update.pods.into_iter().map(|(address, pod)| match pod {
                Some(pod) => format!(
                    "{address} {} {}",
                    pod.uid,
                    pod.egress.as_deref().unwrap_or("unselected")
                ),
                None => format!("{address} ended"),
            }));
            pod_updates.extend(
                update
                    .awaited
                    .into_iter()
                    .map(|(node, awaits)| format!("{node} awaits {awaits}")),
            );
        }
        pod_updates.join(", ")
    }

    /// Explains a Pod of the Namespace `db`, once the tracker is idle.
    async fn why(&mut self, name: &str) -> String {
        self.pod_updates().await;
        self.view
            .explain_pod("db", name)
            .await
            .expect("Pods are listed")
            .expect("it is there")
            .why
    }
}

fn findings(api: &Api) -> Arc<GatewayStatus> {
    Arc::new(GatewayStatus::new(
        Arc::new(Objects::new(api.client())),
        Arc::default(),
    ))
}

fn pod(uid: &str, addresses: &[&str]) -> Value {
    let addresses: Vec<Value> = addresses.iter().map(|ip| json!({"ip": ip})).collect();
    json!({
        "metadata": {"namespace": "db", "name": uid, "uid": uid, "labels": {"app": "web"}},
        "spec": {"nodeName": "n"},
        "status": {"podIPs": addresses},
    })
}

fn egress(applied_to: &Value) -> Value {
    json!({
        "metadata": {"name": "out", "uid": "egress-1", "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"appliedTo": applied_to, "egressIP": "1.1.1.1", "bandwidth": {"rate": "8M", "burst": "1Ki"}},
    })
}

#[tokio::test(start_paused = true)]
async fn each_subscription_and_each_session_begins_with_a_snapshot() {
    let mut fixture = Fixture::new();
    let [mut mirror, mut of_host, mut finished] =
        [("a", "10.0.0.2"), ("b", "10.0.0.3"), ("c", "10.0.0.4")]
            .map(|(uid, address)| pod(uid, &[address]));
    mirror["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "hash"});
    of_host["spec"]["hostNetwork"] = true.into();
    finished["status"]["phase"] = "Succeeded".into();
    for pod in [mirror, of_host, finished] {
        fixture.show::<Pods>(pod);
    }
    assert_eq!(fixture.next().await, None);
    fixture.send(WatchEvent::Listed(Kind::Pod));
    assert_eq!(
        fixture.pod_updates().await,
        "whole, 10.0.0.2 hash unselected"
    );
    let former = std::mem::replace(&mut fixture.updates, fixture.view.subscribe());
    assert!(former.is_closed());
    assert_eq!(
        fixture.pod_updates().await,
        "whole, 10.0.0.2 hash unselected"
    );
    // The session ends, and its tracker still runs.
    fixture.source = None;
    fixture.show::<Pods>(pod("d", &["10.0.0.5"]));
    assert_eq!(fixture.next().await, None);
    fixture.begin_session();
    fixture.send(WatchEvent::Listed(Kind::Pod));
    assert_eq!(fixture.pod_updates().await, "whole");
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_selected_by_the_live_or_the_accepted_egress() {
    let mut fixture = Fixture::new();
    fixture.show::<Pods>(pod("a", &["10.0.0.2"]));
    fixture.send(WatchEvent::Listed(Kind::Pod));
    assert_eq!(fixture.pod_updates().await, "whole, 10.0.0.2 a unselected");
    let web = json!({"matchLabels": {"app": "web"}});
    let team = json!({"matchLabels": {"team": "a"}});
    for (applied_to, expected) in [
        (json!({"podSelector": web}), "out"),
        (json!({}), "unselected"),
        (json!({"namespaceSelector": team}), "out"),
        (
            json!({"podSelector": web, "namespaceSelector": web}),
            "unselected",
        ),
        (
            json!({"podSelector": web, "namespaceSelector": team}),
            "out",
        ),
        (
            json!({"podSelector": {"matchExpressions": [{"key": "app", "operator": "Is"}]}}),
            "unselected",
        ),
    ] {
        fixture.show::<Egresses>(egress(&applied_to));
        assert_eq!(
            fixture.pod_updates().await,
            format!("10.0.0.2 a {expected}"),
            "{applied_to}"
        );
    }
    fixture
        .ledger
        .apply(fixture.show::<Egresses>(egress(&json!({"podSelector": {}}))));
    assert_eq!(fixture.pod_updates().await, "10.0.0.2 a out");
    assert_eq!(
        fixture.ledger.read(|ledger| bandwidth(ledger, "out")),
        Some((8_000_000, 1_024))
    );
    fixture.send(WatchEvent::Gone {
        key: Key::cluster(Kind::Egress, "out".into()),
        uid: "egress-1".into(),
    });
    assert_eq!(fixture.next().await, None);
    fixture
        .ledger
        .apply(vec![Action::DeleteEgress(DeleteEgress {
            name: "out".into(),
            uid: "egress-1".into(),
        })]);
    assert_eq!(fixture.pod_updates().await, "10.0.0.2 a unselected");
}

#[tokio::test(start_paused = true)]
async fn an_attached_address_is_published_from_its_pods_first_event_until_detach() {
    let mut fixture = Fixture::new();
    let spec = json!({
        "ipRanges": [{"start": "10.0.0.2", "end": "10.0.0.9"}],
        "subnetInfo": {"gateway": "10.0.0.1", "prefixLength": 24},
    });
    fixture
        .ledger
        .apply(fixture.show::<IpPools>(json!({"metadata": {"name": "p"}, "spec": spec})));
    fixture
        .ledger
        .apply(fixture.show::<Egresses>(egress(&json!({"podSelector": {}}))));
    assert_eq!(fixture.next().await, None);
    fixture.ledger.attach("a", "a", "eth0");
    fixture.show::<Pods>(pod("b", &[]));
    fixture.send(WatchEvent::Listed(Kind::Pod));
    assert_eq!(fixture.pod_updates().await, "whole, n awaits true");
    fixture.show::<Pods>(pod("a", &[]));
    assert_eq!(fixture.pod_updates().await, "10.0.0.2 a out");
    fixture.ledger.attach("b", "b", "eth0");
    assert_eq!(
        fixture.pod_updates().await,
        "10.0.0.3 b out, n awaits false"
    );
    fixture.send(WatchEvent::Gone {
        key: Key::pod(&"db".into(), &"a".into()),
        uid: "a".into(),
    });
    assert_eq!(fixture.next().await, None);
    let id = AttachmentId {
        node: "n".into(),
        container: "a".into(),
        interface: "eth0".into(),
    };
    fixture.ledger.apply(vec![Action::Detach(Detach {
        id,
        boot: "boot".into(),
    })]);
    assert_eq!(fixture.pod_updates().await, "10.0.0.2 ended");

    // The next leader finds the attachment of `b`, but not its Pod.
    fixture.begin_session();
    fixture.send(WatchEvent::Listed(Kind::Pod));
    let orphan = PodAddress {
        node: "n".into(),
        uid: "b".into(),
        is_orphan: true,
        ..PodAddress::default()
    };
    assert_eq!(
        fixture.next().await.map(|it| it.pods),
        Some(vec![([10, 0, 0, 3].into(), Some(orphan))])
    );
    fixture.show::<Pods>(pod("c", &["10.0.0.3"]));
    assert_eq!(
        fixture.pod_updates().await,
        "10.0.0.3 c out",
        "the attachment may be that of a backup"
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_awaits_a_selected_pod_whose_sandbox_has_died() {
    let mut fixture = Fixture::new();
    fixture.show::<Egresses>(egress(&json!({"podSelector": {}})));
    fixture.send(WatchEvent::Listed(Kind::Pod));
    assert_eq!(fixture.pod_updates().await, "whole");
    for (status, expected) in [
        ("True", "10.0.0.2 a out"),
        ("False", "10.0.0.2 a out, n awaits true"),
        ("True", "10.0.0.2 a out, n awaits false"),
    ] {
        let mut pod = pod("a", &["10.0.0.2"]);
        pod["status"]["conditions"] = json!([{"type": "Ready", "status": "False"}, {"type": "PodReadyToStartContainers", "status": status}]);
        fixture.show::<Pods>(pod);
        assert_eq!(fixture.pod_updates().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_critical_workload_is_unselected_while_none_of_its_pods_is_selected() {
    let mut fixture = Fixture::new();
    fixture.show::<Egresses>(egress(
        &json!({"podSelector": {"matchLabels": {"app": "out"}}}),
    ));
    fixture.send(WatchEvent::Listed(Kind::Pod));

    let mut unselected = Vec::new();
    for (name, priority, app, expected) in [
        ("csi-a", 2_000_000_000, "csi", "db/csi-"),
        ("web-a", 0, "web", "db/csi-"),
        ("csi-b", 2_000_000_000, "out", ""),
    ] {
        let mut pod = pod(name, &[]);
        pod["spec"]["priority"] = priority.into();
        pod["metadata"]["labels"] = json!({"app": app});
        fixture.show::<Pods>(pod);

        while let Some(update) = fixture.next().await {
            unselected = update.cluster.map_or(unselected, |it| it.reach.unselected);
        }
        assert_eq!(
            unselected.iter().map(|it| &**it).collect::<String>(),
            expected,
            "{name}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_cluster_is_sent_when_it_changes_even_if_service_cidrs_cannot_be_listed() {
    let node = |unschedulable: bool, message: &str| {
        json!({
            "metadata": {"name": "n"},
            "spec": {"podCIDRs": ["10.0.0.0/24"], "unschedulable": unschedulable},
            "status": {
                "addresses": [{"type": "ExternalIP", "address": "1.1.1.1"}, {"type": "InternalIP", "address": "2.2.2.2"}],
                "conditions": [{"type": "Ready", "status": "False", "message": message}],
            },
        })
    };
    let cluster = |update: Option<Update>| {
        update
            .and_then(|update| update.cluster)
            .expect("a cluster is sent")
    };
    let mut fixture = Fixture::new();
    fixture.api.put(SERVICE_CIDR, |it| {
        *it = json!({"spec": {"cidrs": ["10.96.0.0/12"]}});
    });
    fixture.api.answer_lists("servicecidrs", &[403, 200, 500]);
    fixture.show::<Nodes>(node(false, ""));
    fixture.send(WatchEvent::Listed(Kind::Pod));
    let first = cluster(fixture.next().await);
    assert_eq!(
        format!("{:?} {:?}", first.nodes["n"].addresses, first.networks),
        "[2.2.2.2, 1.1.1.1] [10.0.0.0/24]"
    );
    fixture.show::<Nodes>(node(false, "PLEG is not healthy"));
    assert_eq!(fixture.next().await, None);
    for (cordoned, message, leaving) in [
        (true, "", true),
        (false, "", false),
        (false, "node is shutting down", true),
    ] {
        fixture.show::<Nodes>(node(cordoned, message));
        let nodes = cluster(fixture.next().await).nodes;
        assert_eq!(
            (nodes["n"].cordoned, nodes["n"].leaving),
            (cordoned, leaving)
        );
    }
    tokio::time::sleep(Duration::from_mins(5)).await;
    let last = cluster(fixture.next().await);
    assert_eq!(
        format!("{:?} {:?}", last.networks, last.services),
        "[10.0.0.0/24, 10.96.0.0/12] [10.96.0.0/12]"
    );
    assert_eq!(
        fixture.next().await,
        None,
        "a list that fails takes nothing away"
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_awaits_a_selected_pod_until_it_has_an_address_or_ends() {
    let mut fixture = Fixture::new();
    fixture.show::<Egresses>(egress(
        &json!({"namespaceSelector": {"matchLabels": {"team": "a"}}}),
    ));
    fixture.send(WatchEvent::Listed(Kind::Pod));
    let [mut unscheduled, mut deleted, mut failed] = [(); 3].map(|()| pod("a", &[]));
    unscheduled["spec"] = json!({});
    deleted["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    failed["status"]["phase"] = "Failed".into();
    fixture.show::<Pods>(unscheduled);
    assert_eq!(fixture.pod_updates().await, "whole");
    for (end, expected) in [
        (deleted, ""),
        (failed, ""),
        (pod("a", &["10.0.0.2"]), "10.0.0.2 a out, "),
    ] {
        fixture.show::<Pods>(pod("a", &[]));
        assert_eq!(fixture.pod_updates().await, "n awaits true");
        fixture.show::<Pods>(end);
        assert_eq!(
            fixture.pod_updates().await,
            format!("{expected}n awaits false")
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_static_node_of_an_egress_is_sent_even_if_it_is_invalid() {
    let mut fixture = Fixture::new();
    fixture.send(WatchEvent::Listed(Kind::Pod));
    assert_eq!(fixture.pod_updates().await, "whole");
    for value in ["n", "Not a name"] {
        let mut out = egress(&json!({}));
        out["metadata"]["annotations"] = json!({"holdfast.dev/static-node": value});
        fixture.show::<Egresses>(out.clone());
        assert_eq!(
            fixture
                .next()
                .await
                .and_then(|it| it.cluster)
                .expect("is sent")
                .static_nodes["out"],
            value
        );
        fixture.show::<Egresses>(out);
        assert_eq!(fixture.next().await, None);
    }
    fixture.send(WatchEvent::Gone {
        key: Key::cluster(Kind::Egress, "out".into()),
        uid: "egress-1".into(),
    });
    assert!(
        fixture
            .next()
            .await
            .and_then(|it| it.cluster)
            .expect("is sent")
            .static_nodes
            .is_empty()
    );
}

#[tokio::test(start_paused = true)]
async fn a_host_network_pod_runs_until_its_deletion_or_the_end_of_the_session() {
    let mut fixture = Fixture::new();
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|uid| pod(uid, &[]));
    for pod in [&mut a, &mut b, &mut c] {
        pod["spec"]["hostNetwork"] = true.into();
        fixture.show::<Pods>(pod.clone());
    }
    fixture.show::<Pods>(pod("d", &[]));
    fixture.send(WatchEvent::Listed(Kind::Pod));
    assert!(fixture.why("a").await.contains("hostNetwork"));
    let running =
        |fixture: &Fixture| ["a", "b", "c", "d"].map(|uid| fixture.view.runs_on_host(uid));
    assert_eq!(running(&fixture), [true, true, true, false]);
    a["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    fixture.show::<Pods>(a);
    fixture.send(WatchEvent::Gone {
        key: Key::pod(&"db".into(), &"b".into()),
        uid: "b".into(),
    });
    // A graceful Node shutdown fails Pods, and does not delete them.
    c["status"]["phase"] = "Failed".into();
    fixture.show::<Pods>(c.clone());
    fixture.pod_updates().await;
    assert_eq!(running(&fixture), [false, false, true, false]);
    assert_eq!(fixture.view.explain_pod("db", "c").await, Ok(None));
    fixture.source = None;
    fixture.show::<Pods>(c);
    fixture.pod_updates().await;
    assert_eq!(running(&fixture), [false; 4]);
}

#[tokio::test(start_paused = true)]
async fn queries_count_pods_at_once_and_the_status_with_a_rate_limit() {
    let mut fixture = Fixture::new();
    let out = "out".into();
    let counts = |fixture: &Fixture| {
        (
            fixture.view.selected_pods().get("out").copied(),
            fixture.findings.selected(&out),
        )
    };
    fixture.show::<Egresses>(egress(&json!({"podSelector": {}})));
    fixture.pod_updates().await;
    assert_eq!(counts(&fixture), (None, None));
    fixture.send(WatchEvent::Listed(Kind::Pod));
    fixture.pod_updates().await;
    assert_eq!(counts(&fixture), (Some(0), Some(0)));
    fixture.show::<Pods>(pod("a", &[]));
    fixture.pod_updates().await;
    assert_eq!(counts(&fixture), (Some(1), Some(0)));
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(counts(&fixture), (Some(1), Some(1)));
    fixture.show::<Egresses>(egress(&json!({})));
    fixture.pod_updates().await;
    assert_eq!(
        counts(&fixture).0,
        Some(0),
        "without a selector it selects nobody"
    );
    fixture.source = None;
    assert!(fixture.view.selected_pods().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_explained_while_the_pods_are_listed() {
    let mut fixture = Fixture::new();
    fixture.show::<Pods>(pod("a", &["10.0.0.2"]));
    assert_eq!(fixture.view.explain_pod("db", "a").await, Err(NotListed));
    fixture.send(WatchEvent::Listed(Kind::Pod));
    assert_eq!(fixture.why("a").await, "There is no Egress.");
    assert_eq!(fixture.view.explain_pod("other", "a").await, Ok(None));
    let named = |name: &str, applied_to: Value| {
        let mut it = egress(&applied_to);
        it["metadata"]["name"] = name.into();
        it["metadata"]["uid"] = name.into();
        it
    };
    let db = json!({"matchLabels": {"app": "db"}});
    let teams =
        json!({"matchExpressions": [{"key": "team", "operator": "In", "values": ["b", "c"]}]});
    fixture.show::<Egresses>(named("empty", json!({})));
    fixture.show::<Egresses>(named(
        "far",
        json!({"podSelector": db, "namespaceSelector": teams}),
    ));
    fixture.show::<Egresses>(named(
        "near",
        json!({"podSelector": db, "namespaceSelector": {}}),
    ));
    let expected = "No Egress selects it: it has the labels app=web, and its Namespace db has the labels team=a. \
        Egress near: podSelector \"app=db\" does not match the Pod; Egress far: podSelector \"app=db\" does not match \
        the Pod, and namespaceSelector \"team in (b,c)\" does not match the Namespace; Egress empty has no valid selector.";
    assert_eq!(fixture.why("a").await, expected);
    for name in ["x", "y", "z"] {
        fixture.show::<Egresses>(named(name, json!({"podSelector": db})));
    }
    assert!(
        fixture
            .why("a")
            .await
            .ends_with("does not match the Namespace; and 1 more.")
    );
    let old = fixture.show::<Egresses>(named("old", json!({"podSelector": {}})));
    assert!(
        fixture
            .why("a")
            .await
            .starts_with("Egress old selects it, but the ledger has not accepted")
    );
    fixture.ledger.apply(old);
    assert_eq!(fixture.why("a").await, "Egress old selects it.");
    fixture
        .ledger
        .apply(fixture.show::<Egresses>(named("young", json!({"podSelector": {}}))));
    assert_eq!(
        fixture.why("a").await,
        "Egress old selects it. Egress young also matches, but the oldest Egress takes precedence."
    );
    let view = fixture.view.clone();
    let found = tokio::spawn(async move { view.explain_pod("db", "a").await })
        .await
        .expect("does not panic");
    let found = found.expect("Pods are listed").expect("it is there");
    assert_eq!(
        format!("{} {:?} {:?}", found.node, found.addresses, found.egress),
        r#"n [10.0.0.2] Some("old")"#
    );
    fixture.source = None;
    assert_eq!(fixture.view.explain_pod("db", "a").await, Err(NotListed));
}

/// An Egress for all Pods, with these annotations.
fn annotated(name: &str, annotations: &Value) -> Value {
    let mut it = egress(&json!({"podSelector": {}}));
    it["metadata"]["name"] = name.into();
    it["metadata"]["uid"] = name.into();
    it["metadata"]["annotations"] = annotations.clone();
    it
}

/// A Pod's Egresses in the last update before the tracker is idle.
async fn egresses(fixture: &mut Fixture) -> String {
    let mut last = "unchanged".to_owned();
    while let Some(update) = fixture.next().await {
        for pod in update.pods.into_iter().filter_map(|(_, pod)| pod) {
            last = format!("{:?} {:?}", pod.egress, pod.by_destination);
        }
    }
    last
}

#[tokio::test(start_paused = true)]
async fn a_pod_counts_for_each_egress_that_gets_a_destination() {
    let mut fixture = Fixture::new();
    fixture.show::<Pods>(pod("a", &["10.0.0.2"]));
    fixture.send(WatchEvent::Listed(Kind::Pod));
    for (name, annotations) in [
        (
            "all",
            json!({"holdfast.dev/excluded-destinations": "198.18.0.0/15"}),
        ),
        ("bank", json!({"holdfast.dev/destinations": "192.0.2.0/24"})),
        ("copy", json!({"holdfast.dev/destinations": "192.0.2.0/24"})),
    ] {
        fixture
            .ledger
            .apply(fixture.show::<Egresses>(annotated(name, &annotations)));
    }
    let expected = r#"Some("all") [(None, [198.18.0.0/15]), (Some("bank"), [192.0.2.0/24])]"#;
    assert_eq!(egresses(&mut fixture).await, expected);
    assert_eq!(
        format!("{:?}", fixture.view.selected_pods()),
        r#"{"all": 1, "bank": 1, "copy": 0}"#
    );
    let older = ["all", "bank", "copy"].map(|name| {
        fixture
            .findings
            .older(&name.into())
            .expect("Pods are listed")
    });
    assert_eq!(format!("{older:?}"), r#"[{}, {}, {"bank"}]"#);
    let expected = "Egress all selects it for all destinations except 198.18.0.0/15; Egress bank selects it for \
        192.0.2.0/24; Egress copy selects it for 192.0.2.0/24. The longest prefix takes precedence, and then the oldest \
        Egress.";
    assert_eq!(fixture.why("a").await, expected);
}

#[tokio::test(start_paused = true)]
async fn a_mistake_in_the_destinations_claims_all_for_a_new_egress_and_no_more_for_an_accepted_one()
{
    let mut fixture = Fixture::new();
    fixture.show::<Pods>(pod("a", &["10.0.0.2"]));
    fixture.send(WatchEvent::Listed(Kind::Pod));
    let bank = |cidrs: &str| annotated("bank", &json!({"holdfast.dev/destinations": cidrs}));
    assert!(
        fixture.show::<Egresses>(bank("192.0.2/24")).is_empty(),
        "it is refused"
    );
    assert_eq!(egresses(&mut fixture).await, r#"Some("bank") []"#);
    fixture
        .ledger
        .apply(fixture.show::<Egresses>(bank("192.0.2.0/24")));
    assert_eq!(
        egresses(&mut fixture).await,
        r#"None [(Some("bank"), [192.0.2.0/24])]"#
    );
    assert!(
        fixture
            .show::<Egresses>(bank("192.0.2.0/24, 198.18/15"))
            .is_empty(),
        "it is refused"
    );
    assert_eq!(egresses(&mut fixture).await, "unchanged");
}
