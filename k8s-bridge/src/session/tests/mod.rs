//! Tests of successive leader sessions with an in-memory ledger and API server.
//!
//! `floating_workloads` and `returning_owners` run them in simulated clusters.

mod floating_workloads;
mod returning_owners;

use std::sync::Arc;
use std::time::Duration;

use holdfast_fake_api::{Api, Made, has_event};
use holdfast_k8s_objects::crds;
use holdfast_statemachine::Action;
use holdfast_statemachine::adopt::{Adopt, Mode};
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::group_lease::{DURATION, GroupLease, RENEWAL};
use super::{Options, Unfit, run};
use crate::diagnostics::report::{Phase, Report};
use crate::in_memory::InMemory;
use crate::ledger::Ledger;

const PATIENCE: Duration = Duration::from_secs(20);

/// A bridge that runs in mode `standalone`.
struct Bridge {
    api: Api,
    ledger: InMemory,
    report: Arc<Report>,
    running: JoinHandle<Unfit>,
}

impl Bridge {
    fn start(ledger: InMemory, api: Api) -> Bridge {
        Bridge::start_with(ledger, api, Options::default())
    }

    fn start_with(ledger: InMemory, api: Api, options: Options) -> Bridge {
        let report = Arc::new(Report::default());
        let running = tokio::spawn(run(
            ledger.clone(),
            api.client(),
            options,
            report.clone(),
            Arc::default(),
        ));
        Bridge {
            api,
            ledger,
            report,
            running,
        }
    }

    /// Waits until the phase meets a condition.
    async fn phase(&self, is: impl Fn(&Phase) -> bool) -> Phase {
        let asked = timeout(PATIENCE, async {
            loop {
                let phase = self.report.state().phase;
                if is(&phase) {
                    return phase;
                }
                sleep(Duration::from_millis(5)).await;
            }
        });
        asked
            .await
            .unwrap_or_else(|_| panic!("{:#?}", self.report.state()))
    }
}

impl Drop for Bridge {
    fn drop(&mut self) {
        self.running.abort();
    }
}

/// An API server with the three CRDs. The last one has this value of the label.
fn api(label: &Value) -> Api {
    let api = Api::new();
    for name in crds::NAMES {
        define(&api, name, &json!(crds::STANDALONE));
    }
    define(&api, crds::NAMES[2], label);
    api
}

fn define(api: &Api, name: &str, label: &Value) {
    let path = format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{name}");
    api.put(&path, |definition| {
        *definition = json!({
            "apiVersion": "meta.k8s.io/v1",
            "kind": "PartialObjectMetadata",
            "metadata": {"name": name, "labels": {crds::LABEL: label}},
        });
    });
}

/// A ledger that has adopted in this mode.
fn adopted(mode: Mode) -> InMemory {
    let ledger = InMemory::new();
    ledger.apply(vec![Action::Adopt(Adopt::Begin { mode })]);
    ledger.apply(vec![Action::Adopt(Adopt::End)]);
    ledger
}

/// The requests whose path has none of these parts.
fn others(made: &[Made], parts: &[&str]) -> Vec<Made> {
    made.iter()
        .filter(|made| !parts.iter().any(|part| made.path.contains(part)))
        .cloned()
        .collect()
}

fn is_unfit(phase: &Phase) -> bool {
    matches!(phase, Phase::Unfit { .. })
}

#[tokio::test]
async fn before_adoption_an_unmet_prerequisite_is_fatal() {
    let begun = InMemory::new();
    begun.apply(vec![Action::Adopt(Adopt::Begin {
        mode: Mode::Standalone,
    })]);
    for ledger in [InMemory::new(), begun] {
        let mut bridge = Bridge::start(ledger, api(&json!("another")));
        let ended = timeout(PATIENCE, &mut bridge.running)
            .await
            .expect("it ends")
            .expect("nothing panicked");
        assert!(
            matches!(&ended, Unfit::NotOurs { name, .. } if name == crds::NAMES[2]),
            "{ended}"
        );
    }
}

#[tokio::test]
async fn after_adoption_an_unmet_prerequisite_is_waited_for() {
    let bridge = Bridge::start(adopted(Mode::Standalone), api(&json!("another")));
    let mut made = bridge.api.made();
    let Phase::Unfit { since, why } = bridge.phase(is_unfit).await else {
        panic!("it is unfit")
    };
    assert!(why.contains(crds::NAMES[2]), "{why}");
    timeout(PATIENCE, made.wait_for(|made| has_event(made, "Unfit")))
        .await
        .expect("an Event")
        .expect("a server");
    // It keeps checking, makes no other request, and its report stays the same.
    let checks = |made: &[Made]| {
        made.iter()
            .filter(|made| made.path.ends_with(crds::NAMES[2]))
            .count()
    };
    timeout(PATIENCE, made.wait_for(|made| checks(made) >= 3))
        .await
        .expect("checks")
        .expect("a server");
    assert_eq!(bridge.report.state().phase, Phase::Unfit { since, why });
    let others = others(
        &made.borrow(),
        &["/customresourcedefinitions/", "/events", "/leases/"],
    );
    assert!(others.is_empty(), "{others:#?}");
    // A hand-over and another election change nothing.
    bridge.ledger.set_leader_term(None);
    bridge.phase(|phase| *phase == Phase::Following).await;
    bridge.ledger.set_leader_term(Some(2));
    bridge.phase(is_unfit).await;
    define(&bridge.api, crds::NAMES[2], &json!(crds::STANDALONE));
    bridge.phase(|phase| *phase == Phase::Working).await;
    assert!(!bridge.running.is_finished());
}

#[tokio::test(start_paused = true)]
async fn a_session_ends_when_a_prerequisite_fails_and_restarts_when_it_is_met() {
    let bridge = Bridge::start(adopted(Mode::Standalone), api(&json!(crds::STANDALONE)));
    bridge.phase(|phase| *phase == Phase::Working).await;
    define(&bridge.api, crds::NAMES[2], &json!("another"));
    sleep(Options::default().recheck_period).await;
    let Phase::Unfit { why, .. } = bridge.phase(is_unfit).await else {
        panic!("it is unfit")
    };
    assert!(why.contains(crds::NAMES[2]), "{why}");
    define(&bridge.api, crds::NAMES[2], &json!(crds::STANDALONE));
    bridge.phase(|phase| *phase == Phase::Working).await;
    assert!(!bridge.running.is_finished());
}

#[tokio::test]
async fn a_cluster_that_adopted_in_another_mode_keeps_serving() {
    let bridge = Bridge::start(adopted(Mode::Antrea), api(&json!(crds::STANDALONE)));
    let Phase::Unfit { why, .. } = bridge.phase(is_unfit).await else {
        panic!("it is unfit")
    };
    assert!(why.contains("in mode antrea"), "{why}");
    assert!(!bridge.running.is_finished());
}

#[tokio::test(start_paused = true)]
async fn even_a_new_cluster_waits_for_another_clusters_lease() {
    let api = api(&json!(crds::STANDALONE));
    let other = GroupLease::new(&api.client(), "first");
    assert_eq!(other.take().await, Ok(Ok(())));
    let renewed = tokio::spawn(async move { other.keep(&Report::default()).await });
    let bridge = Bridge::start(InMemory::new(), api);
    let mut made = bridge.api.made();
    let Phase::Unfit { why, .. } = bridge.phase(is_unfit).await else {
        panic!("it is unfit")
    };
    assert!(why.starts_with("Raft cluster first ("), "{why}");
    timeout(PATIENCE, made.wait_for(|made| has_event(made, "Unfit")))
        .await
        .expect("an Event")
        .expect("a server");
    sleep(DURATION * 4).await;
    assert!(is_unfit(&bridge.report.state().phase) && !bridge.running.is_finished());
    let others = others(&made.borrow(), &["/events", "/leases/holdfast"]);
    assert!(others.is_empty(), "{others:#?}");
    renewed.abort();
    timeout(
        DURATION * 2,
        made.wait_for(|made| made.iter().any(|made| made.path == "ippools")),
    )
    .await
    .expect("it lists the pools")
    .expect("a server");
}

#[tokio::test(start_paused = true)]
async fn only_a_restore_waits_for_the_restart_leases_however_old_the_last_renewal() {
    let restored = adopted(Mode::Standalone).restore_copy();
    for (ledger, seconds) in [(restored, 60), (InMemory::new(), 30)] {
        let api = api(&json!(crds::STANDALONE));
        let lost = GroupLease::new(&api.client(), "lost");
        assert_eq!(lost.take().await, Ok(Ok(())));
        let path = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/holdfast";
        api.put(path, |lease| {
            lease["spec"]["renewTime"] = "2020-01-01T00:00:00.000000Z".into();
        });

        let began = Instant::now();
        let options = Options {
            restart_lease: Duration::from_mins(1),
            ..Options::default()
        };
        let bridge = Bridge::start_with(ledger, api, options);
        let Phase::Unfit { why, .. } = bridge.phase(is_unfit).await else {
            panic!("it is unfit")
        };

        let expiry = Duration::from_secs(seconds);
        while bridge.api.get(path)["spec"]["holderIdentity"] == "lost" {
            assert!(began.elapsed() <= expiry + RENEWAL, "{why}");
            sleep(Duration::from_secs(1)).await;
        }
        assert!(began.elapsed() >= expiry, "{why}");
        assert!(why.contains(&format!("after {seconds} s")), "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_ledger_that_has_gone_back_imports_again() {
    for is_reverted in [false, true] {
        let api = api(&json!(crds::STANDALONE));
        let put_pool = |status: Value| {
            api.put("/apis/crd.antrea.io/v1beta1/ippools/p", |pool| {
                let subnet = json!({"gateway": "10.0.0.1", "prefixLength": 24});
                let spec = json!({"ipRanges": [{"cidr": "10.0.0.0/24"}], "subnetInfo": subnet});
                let metadata = json!({"name": "p", "uid": "p"});
                *pool = json!({"metadata": metadata, "spec": spec, "status": status});
            })
        };

        // The ledger gets the pool, and the next renewal records that revision.
        put_pool(json!({}));
        let first = Bridge::start(adopted(Mode::Standalone), api.clone());
        first.phase(|phase| *phase == Phase::Working).await;
        sleep(RENEWAL * 2).await;
        let ledger = if is_reverted {
            adopted(Mode::Standalone)
        } else {
            first.ledger.clone()
        };
        drop(first);

        put_pool(json!({"ipAddresses": [{"ipAddress": "10.0.0.7", "owner": {"name": "vm"}}]}));
        let next = Bridge::start(ledger, api);
        next.phase(|phase| *phase == Phase::Working).await;
        let imported = next.ledger.read(|it| it.addresses_of_owner(&"vm".into()));
        assert_eq!(imported.len(), usize::from(is_reverted), "{imported:?}");
    }
}
