//! Tests of the Reservation controller with an in-memory ledger and API server, and simulated
//! watches.

use std::sync::Arc;
use std::time::Duration;

use holdfast_fake_api::{Api, Made, sign};
use holdfast_k8s_client::{Namespaces, StatefulSets, Watchable};
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::ConditionReason;
use holdfast_k8s_objects::{FIELD_MANAGER, Kind, Object};
use holdfast_k8s_status::Refusal;
use holdfast_k8s_translate::{Accepted, translate};
use holdfast_statemachine::Action;
use holdfast_statemachine::command::{OwnerRef, ReleaseGrant, ReleaseReservation, ReservationId};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::cache::{ReservationCache, Views};
use super::view::View;
use super::writer::Reservations;
use crate::diagnostics::report::Report;
use crate::events::Recorder;
use crate::events::feedback::Feedback;
use crate::in_memory::InMemory;
use crate::ledger::any_ledger::AnyLedger;
use crate::ledger::term_ledger::TermLedger;
use crate::requests::PodRateLimit;
use crate::watch::{Objects, WorkQueues};

const PATH: &str = "/apis/holdfast.dev/v1beta1/namespaces/db/reservations/pg";
const PATIENCE: Duration = Duration::from_secs(20);

struct Fixture {
    api: Api,
    ledger: InMemory,
    queues: Arc<WorkQueues>,
    objects: Arc<Objects>,
    feedback: Arc<Feedback>,
    shown: Arc<ReservationCache>,
    budget: Arc<PodRateLimit>,
    made: watch::Receiver<Vec<Made>>,
    /// They end when it is dropped.
    tasks: JoinSet<()>,
}

fn key() -> Key {
    Key::owner_of(&id())
}

fn id() -> ReservationId {
    ReservationId::for_stateful_set("db", "pg")
}

impl Fixture {
    /// A leader session that has listed all Reservations. There are no others than those of the API
    /// server.
    fn new(api: Api, ledger: InMemory) -> Fixture {
        let report = Arc::new(Report::default());
        let feedback = Arc::new(Feedback::new(Recorder::new(report.clone()).0, report));
        let objects = Arc::new(Objects::new(api.client()));
        let queues = Arc::<WorkQueues>::default();
        let namespace = json!({"metadata": {"name": "db", "uid": "db"}});
        let (_, namespace) =
            Namespaces::reduce_for_cache(serde_json::from_value(namespace).expect("is one"))
                .expect("is kept");
        objects.cache.apply(
            Key::cluster(Kind::Namespace, "db".into()),
            Arc::new(namespace),
        );
        let term_ledger = TermLedger::new(AnyLedger::new(ledger.clone()), 1, "c");
        let budget = Arc::new(PodRateLimit::new(512 << 10));
        let reservations = Reservations::new(
            term_ledger,
            objects.clone(),
            queues.clone(),
            feedback.clone(),
            Some(budget.clone()),
        );
        let shown = reservations.reservation_cache.clone();
        *shown.lock() = Some(Views::new());
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { reservations.run_writer().await });
        let fixture = Fixture {
            made: api.made(),
            api,
            ledger,
            queues,
            objects,
            feedback,
            shown,
            budget,
            tasks,
        };
        fixture.show();
        fixture
    }

    /// The watch shows the Reservation as it is.
    fn show(&self) {
        match self.api.get(PATH) {
            Value::Null => {
                let known = self
                    .shown
                    .lock()
                    .as_ref()
                    .and_then(|all| all.get(&key()).cloned());
                if let Some(known) = known {
                    self.shown.remove(&key(), &known.uid);
                }
            }
            object => {
                let (key, view) =
                    View::from_object(serde_json::from_value(object).expect("is an object"));
                self.shown.put(key, Arc::new(view));
            }
        }
        self.queues.reservations.add(key());
    }

    /// The ledger learns of something, and the Reservation is queued.
    fn apply(&self, actions: Vec<Action>) {
        self.ledger.apply(actions);
        self.queues.reservations.add(key());
    }

    /// Waits until there are so many requests in all. Returns the last of them, each in one line.
    async fn requests(&mut self, count: usize, last: usize) -> Vec<String> {
        let made = timeout(PATIENCE, self.made.wait_for(|made| made.len() >= count)).await;
        let made = made
            .ok()
            .map(|made| made.expect("the server is there").clone());
        let made = made.unwrap_or_else(|| panic!("{:#?}", self.made.borrow().clone()));
        let line = |made: &Made| {
            let path = made
                .path
                .strip_prefix("/apis/holdfast.dev/v1beta1/namespaces/db/")
                .unwrap_or(&made.path);
            format!("{} {path} {}", made.method, made.code)
        };
        made.iter().skip(count - last).map(line).collect()
    }

    /// Lets the writer look at the Reservation once more, and says how many requests there were in
    /// all.
    async fn settled(&self) -> usize {
        let asked = timeout(PATIENCE, async {
            // When the key is taken a second time, the first pass over it has ended.
            for _ in 0..2 {
                self.queues.reservations.add(key());
                while self.queues.reservations.due_count() > 0 {
                    tokio::task::yield_now().await;
                }
            }
            self.made.borrow().len()
        });
        asked.await.expect("the writer takes what is due")
    }
}

fn asked(kind: Kind, object: &Value) -> Action {
    let object = Object::from_value(kind, object).expect("is readable");
    translate(Accepted::default(), &object, None, &())
        .expect("is right")
        .into_first_action()
        .expect("asks for something")
}

fn pool(last: &str) -> Action {
    let spec = json!({
        "ipRanges": [{"start": "10.0.0.10", "end": last}],
        "subnetInfo": {"gateway": "10.0.0.1", "prefixLength": 24},
    });
    asked(
        Kind::IpPool,
        &json!({"metadata": {"name": "a", "uid": "a"}, "spec": spec}),
    )
}

fn stateful_set(replicas: u32, when_deleted: &str) -> Value {
    json!({
        "metadata": {
            "name": "pg", "namespace": "db", "uid": "set-1",
            "annotations": {"holdfast.dev/when-deleted": when_deleted},
        },
        "spec": {
            "replicas": replicas,
            "template": {"metadata": {"annotations": {"ipam.antrea.io/ippools": "a"}}},
        },
    })
}

fn set(replicas: u32, when_deleted: &str) -> Action {
    asked(Kind::StatefulSet, &stateful_set(replicas, when_deleted))
}

fn pod() -> Action {
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "pg", "uid": "set-1", "controller": true});
    let annotations = json!({"ipam.antrea.io/ippools": "a"});
    let metadata = json!({
        "name": "pg-0", "namespace": "db", "uid": "pod-1", "ownerReferences": [owner], "annotations": annotations,
    });
    asked(Kind::Pod, &json!({"metadata": metadata, "spec": {}}))
}

fn pod_is_gone() -> Action {
    let owner = OwnerRef::Pod("db".into(), "pg-0".into());
    Action::ReleaseGrant(ReleaseGrant {
        owner,
        uid: "pod-1".into(),
        revision: None,
    })
}

fn set_is_gone() -> Action {
    Action::ReleaseReservation(ReleaseReservation {
        id: id(),
        uid: "set-1".into(),
    })
}

/// A Reservation that shows a StatefulSet with one replica and its Pod.
async fn granted(when_deleted: &str) -> Fixture {
    let mut fixture = Fixture::new(Api::new(), InMemory::new());
    fixture.apply(vec![pool("10.0.0.11"), set(1, when_deleted), pod()]);
    assert_eq!(
        fixture.requests(2, 2).await,
        ["POST reservations 201", "PUT reservations/pg/status 200"]
    );
    fixture.show();
    assert_eq!(fixture.settled().await, 2);
    fixture
}

#[tokio::test(start_paused = true)]
async fn a_status_counts_against_the_limit_of_its_namespace_and_waits_for_it() {
    let mut fixture = granted("release").await;
    let begin = Instant::now();
    assert!(fixture.budget.utilization(begin) > 0.0);

    // The Namespace's burst of 32 MiB, and its rate for 4 s.
    fixture
        .budget
        .charge(begin, 33 << 20, &["db".into()].into());
    fixture.apply(vec![set(2, "release")]);

    assert_eq!(
        fixture.requests(3, 1).await,
        ["PUT reservations/pg/status 200"]
    );
    assert_eq!(begin.elapsed().as_secs(), 4);
}

#[tokio::test]
async fn a_reservation_is_created_follows_and_goes_with_its_stateful_set() {
    let mut fixture = granted("release").await;
    let there = fixture.api.get(PATH);
    let owner =
        json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "pg", "uid": "set-1"});
    assert_eq!(
        (&there["metadata"]["ownerReferences"], &there["madeBy"]),
        (&json!([owner]), &json!("holdfast"))
    );
    assert_eq!(
        (&there["status"]["phase"], &there["status"]["addresses"]),
        (&json!("Granted"), &json!("10.0.0.10"))
    );
    assert_eq!(there["status"]["conditions"][1]["observedGeneration"], 1);
    fixture.apply(vec![set(3, "release")]);
    assert_eq!(
        fixture.requests(3, 1).await,
        ["PUT reservations/pg/status 200"]
    );
    assert_eq!(fixture.api.get(PATH)["status"]["phase"], "Partial");
    // The garbage collector deletes it together with the StatefulSet. The last Pod still runs.
    fixture.api.remove(PATH);
    fixture.show();
    fixture.ledger.apply(vec![set_is_gone()]);
    fixture.queues.reservations.add(key());
    let made = fixture.settled().await;
    fixture.apply(vec![pod_is_gone()]);
    assert_eq!(fixture.settled().await, made);
}

#[tokio::test]
async fn a_reservation_retained_after_its_stateful_set_has_no_owner_and_reports_its_expiry() {
    let mut fixture = granted("1h").await;
    assert_eq!(
        fixture.api.get(PATH)["metadata"]["ownerReferences"],
        json!([])
    );
    fixture.apply(vec![set_is_gone(), pod_is_gone()]);
    fixture.requests(3, 1).await;
    fixture.settled().await;
    let status = fixture.api.get(PATH)["status"].clone();
    // An hour after the time of all entries of this ledger.
    let retained = json!({"ordinals": 1, "until": "2026-11-30T09:00:00Z"});
    assert_eq!(
        (&status["phase"], &status["retained"]),
        (&json!("Releasing"), &retained)
    );
    // Somebody deletes it, and it is there again.
    fixture.api.remove(PATH);
    fixture.show();
    fixture.requests(5, 2).await;
    assert_eq!(fixture.api.get(PATH)["status"]["retained"], retained);
}

#[tokio::test]
async fn the_owner_changes_with_the_annotation() {
    let mut fixture = granted("release").await;
    fixture.apply(vec![set(1, "1h")]);
    assert_eq!(fixture.requests(3, 1).await, ["PATCH reservations/pg 200"]);
    assert_eq!(
        fixture.api.get(PATH)["metadata"]["ownerReferences"],
        json!([])
    );
    fixture.apply(vec![set(1, "release")]);
    assert_eq!(fixture.requests(4, 1).await, ["PATCH reservations/pg 200"]);
    assert_eq!(
        fixture.api.get(PATH)["metadata"]["ownerReferences"][0]["uid"],
        "set-1"
    );
}

#[tokio::test]
async fn a_new_leader_writes_nothing_and_what_others_change_is_restored() {
    let former = granted("release").await;
    let mut fixture = Fixture::new(former.api.clone(), former.ledger.clone());
    drop(former);
    assert_eq!(fixture.settled().await, 2);
    let status = fixture.api.get(PATH)["status"].clone();
    fixture.api.put(PATH, |there| {
        there["status"]["phase"] = "Pending".into();
        there["status"]["more"] = 1.into();
        // No revision is higher, but another writer wrote it.
        there["status"]["holdfast"]["revision"] = 1_000_000.into();
        sign(there, "kubectl-edit", "status");
    });
    fixture.show();
    assert_eq!(
        fixture.requests(3, 1).await,
        ["PUT reservations/pg/status 200"]
    );
    assert_eq!(fixture.api.get(PATH)["status"], status);
    // The successor of this leader knows more.
    fixture.api.put(PATH, |there| {
        there["status"]["phase"] = "Pending".into();
        there["status"]["holdfast"]["revision"] = 1_000_000.into();
        sign(there, FIELD_MANAGER, "status");
    });
    fixture.show();
    assert_eq!(fixture.settled().await, 3);
    assert_eq!(fixture.api.get(PATH)["status"]["phase"], "Pending");
}

#[tokio::test]
async fn a_reservation_that_the_ledger_does_not_have_is_deleted() {
    let api = Api::new();
    api.put(PATH, |there| {
        *there = json!({"metadata": {"name": "pg", "namespace": "db", "uid": "v"}, "madeBy": "holdfast"});
    });
    let mut fixture = Fixture::new(api, InMemory::new());
    assert_eq!(fixture.requests(1, 1).await, ["DELETE reservations/pg 200"]);
    assert_eq!(fixture.api.get(PATH), Value::Null);
}

#[tokio::test]
async fn a_reservation_without_pools_is_deleted_with_its_last_address() {
    let mut fixture = granted("release").await;
    let mut object = stateful_set(1, "release");
    object["spec"]["template"] = json!({});
    fixture.apply(vec![asked(Kind::StatefulSet, &object)]);
    assert_eq!(
        fixture.requests(3, 1).await,
        ["PUT reservations/pg/status 200"]
    );
    let status = fixture.api.get(PATH)["status"].clone();
    assert_eq!(
        (&status["phase"], &status["addresses"]),
        (&json!("Releasing"), &json!("10.0.0.10"))
    );
    fixture.apply(vec![pod_is_gone()]);
    assert_eq!(fixture.requests(4, 1).await, ["DELETE reservations/pg 200"]);
}

#[tokio::test]
async fn a_stateful_set_that_was_never_accepted_has_a_reservation_with_the_reason() {
    let mut fixture = Fixture::new(Api::new(), InMemory::new());
    let (_, live) = StatefulSets::reduce_for_cache(
        serde_json::from_value(stateful_set(1, "never")).expect("is one"),
    )
    .expect("is kept");
    fixture.objects.cache.apply(key(), Arc::new(live));
    let refusal = Refusal {
        reason: ConditionReason::MALFORMED,
        message: "no".into(),
        generation: Some(7),
    };
    fixture
        .feedback
        .set_refusal(&key(), refusal, jiff::Timestamp::now());
    fixture.queues.reservations.add(key());
    fixture.requests(2, 2).await;
    fixture.settled().await;
    let status = fixture.api.get(PATH)["status"].clone();
    let accepted = &status["conditions"][0];
    assert_eq!(
        (&accepted["type"], &accepted["status"], &accepted["reason"]),
        (&json!("Accepted"), &json!("False"), &json!("Malformed"))
    );
    assert_eq!(
        (&status["phase"], &accepted["observedGeneration"]),
        (&json!("Pending"), &json!(1))
    );
    assert_eq!(accepted["message"], "no");
    // The refusal is over, and the StatefulSet asks for nothing.
    fixture.feedback.clear_refusal(&key());
    fixture.queues.reservations.add(key());
    assert_eq!(fixture.requests(3, 1).await, ["DELETE reservations/pg 200"]);
}

#[tokio::test]
async fn failed_writes_are_retried() {
    let fixture = Fixture::new(Api::new(), InMemory::new());
    fixture.api.fail_next(PATH, 500, Value::Null);
    let mut fixture = fixture;
    fixture.apply(vec![pool("10.0.0.11"), set(1, "release")]);
    let made = [
        "POST reservations 201",
        "PUT reservations/pg/status 500",
        "PUT reservations/pg/status 200",
    ];
    assert_eq!(fixture.requests(3, 3).await, made);
    let error = fixture
        .feedback
        .report
        .state()
        .last_error
        .expect("an error")
        .1;
    assert!(
        error.starts_with("Reservation of StatefulSet db/pg: 500"),
        "{error}"
    );
}

#[tokio::test]
async fn a_missing_crd_is_reported_until_it_is_installed() {
    let api = Api::new();
    let ledger = InMemory::new();
    api.hide("/reservations", "404 page not found");
    let mut fixture = Fixture::new(api, ledger.clone());
    let term_ledger = TermLedger::new(AnyLedger::new(ledger), 1, "c");
    let objects = fixture.objects.clone();
    let queues = Arc::<WorkQueues>::default();
    let reservations = Reservations::new(
        term_ledger,
        objects,
        queues.clone(),
        fixture.feedback.clone(),
        None,
    );
    fixture.tasks.spawn(reservations.run());
    let report = fixture.feedback.report.clone();
    let said = async |is: fn(Option<&str>) -> bool| {
        let asked = timeout(PATIENCE, async {
            while !is(report.state().reservations_not_shown.as_deref()) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        });
        asked
            .await
            .unwrap_or_else(|_| panic!("{:#?}", report.state()));
    };
    said(|why| why.is_some_and(|why| why.contains("deploy/crds/holdfast.dev"))).await;
    fixture.api.unhide();
    said(|why| why.is_none()).await;
    fixture
        .ledger
        .apply(vec![pool("10.0.0.11"), set(1, "release")]);
    queues.reservations.add(key());
    let is_shown = |made: &[Made]| {
        made.iter()
            .any(|made| made.path == format!("{PATH}/status") && made.code == 200)
    };
    timeout(PATIENCE, fixture.made.wait_for(|made| is_shown(made)))
        .await
        .expect("is shown")
        .expect("a server");
}
