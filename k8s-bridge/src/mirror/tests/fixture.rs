//! Test fixture: the mirror with an in-memory ledger and API server, and simulated informers.

use std::sync::Arc;
use std::time::Duration;

use holdfast_fake_api::{Api, Made};
use holdfast_k8s_client::{Egresses, ExternalIpPools, IpPools, Watchable};
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::lane::Lane;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_k8s_translate::{self as translate, Accepted};
use holdfast_statemachine::Action;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::diagnostics::report::{Report, State};
use crate::events::feedback::Feedback;
use crate::events::{self, Recorder};
use crate::gateway::{GatewayStatus, GatewayView};
use crate::in_memory::InMemory;
use crate::ledger::any_ledger::AnyLedger;
use crate::ledger::term_ledger::TermLedger;
use crate::mirror::{Context, Feed, Standalone, Writers};
use crate::requests::PodRateLimit;
use crate::watch::{Objects, WorkQueues};

pub const CLUSTER: &str = "c";
const PATIENCE: Duration = Duration::from_secs(20);

/// The mirror with both of its sides. Its tasks end when it is dropped.
pub struct Fixture {
    pub api: Api,
    pub ledger: InMemory,
    pub queues: Arc<WorkQueues>,
    pub feedback: Arc<Feedback>,
    pub gateway: Arc<GatewayView>,
    /// Bytes of status a second.
    pub status_rate: u64,
    pub pace_tenants: bool,
    objects: Arc<Objects>,
    /// Made before the first entry, so that the feed reads all changes.
    term_ledger: TermLedger,
    made: watch::Receiver<Vec<Made>>,
    tasks: JoinSet<()>,
}

impl Fixture {
    /// A mirror that has not started. Its Events are written already.
    pub fn new() -> Fixture {
        let api = Api::new();
        let ledger = InMemory::new();
        let report = Arc::new(Report::default());
        report.begin_lanes(Lane::ALL);
        let (recorder, events) = Recorder::new(report.clone());
        let objects = Arc::new(Objects::new(api.client()));
        let mut tasks = JoinSet::new();
        tasks.spawn(events::write(events, objects.clone(), report.clone()));
        let feedback = Arc::new(Feedback::new(recorder, report));
        let term_ledger = TermLedger::new(AnyLedger::new(ledger.clone()), 1, CLUSTER);
        let queues = Arc::default();
        let made = api.made();
        let status_rate = 512 << 10;
        let gateway = Arc::default();
        let pace_tenants = true;
        Fixture {
            api,
            ledger,
            queues,
            feedback,
            gateway,
            status_rate,
            pace_tenants,
            objects,
            term_ledger,
            made,
            tasks,
        }
    }

    pub fn start(&mut self) {
        self.start_mirror(None);
    }

    /// Ends what runs, and starts the mirror of this term in a Raft cluster whose agents realise
    /// Egresses.
    pub fn start_with_gateway(&mut self, term: u64) -> Arc<GatewayStatus> {
        self.tasks.abort_all();
        self.term_ledger = TermLedger::new(AnyLedger::new(self.ledger.clone()), term, CLUSTER);
        let findings = Arc::new(GatewayStatus::new(
            self.objects.clone(),
            self.queues.clone(),
        ));
        self.tasks
            .spawn(findings.clone().watch_gateway(self.gateway.clone(), term));
        self.start_mirror(Some(&findings));
        findings
    }

    fn start_mirror(&mut self, findings: Option<&Arc<GatewayStatus>>) {
        let objects = &self.objects;
        let queues = &self.queues;
        let feedback = &self.feedback;
        let ledger = self.term_ledger.clone();
        let feed = Feed::new(
            ledger.clone(),
            objects.clone(),
            queues.clone(),
            feedback.clone(),
        );
        let context = (objects.clone(), queues.clone(), feedback.clone());
        let context = Arc::new(Context::new(
            context.0,
            context.1,
            context.2,
            self.status_rate,
            self.pace_tenants
                .then(|| Arc::new(PodRateLimit::new(self.status_rate))),
        ));
        self.tasks.spawn(feed.run());
        for lane in Lane::ALL {
            let strategy = Standalone::new(ledger.clone(), findings.cloned());
            let writers = Writers::new(lane, strategy, context.clone());
            self.tasks.spawn(writers.run());
        }
    }

    /// Somebody creates an object, the informer shows it, and the ledger learns of it.
    pub fn create(&self, path: &str, object: &Value) {
        self.edit(path, |there| *there = object.clone());
        let key = key(path);
        let live = self.objects.cache.get(&key).expect("it was shown");
        self.ledger.apply(
            translate::translate(
                Accepted::default(),
                live.object.as_ref().expect("is readable"),
                None,
                &(),
            )
            .expect("is right")
            .into_first_action()
            .into_iter()
            .collect(),
        );
    }

    /// Somebody changes an object, and the informer shows it.
    pub fn edit(&self, path: &str, change: impl FnOnce(&mut Value)) {
        self.api.put(path, change);
        self.show(path);
    }

    /// The informer shows an object as it is.
    pub fn show(&self, path: &str) {
        let object = self.api.get(path);
        let key = key(path);
        let (_, live) = match key.kind {
            Kind::IpPool => IpPools::reduce_for_cache(object),
            Kind::ExternalIpPool => ExternalIpPools::reduce_for_cache(object),
            _ => Egresses::reduce_for_cache(object),
        }
        .expect("is an object");
        self.objects.cache.apply(key.clone(), Arc::new(live));
        self.queues.mirror.add(key);
    }

    /// Waits until the requests that were made meet a condition.
    pub async fn requests(&mut self, are: impl Fn(&[Made]) -> bool) -> Vec<Made> {
        let made = timeout(PATIENCE, self.made.wait_for(|made| are(made))).await;
        let made = made
            .ok()
            .map(|made| made.expect("the server is there").clone());
        made.unwrap_or_else(|| panic!("{:#?}", self.made.borrow().clone()))
    }

    /// Waits until the bridge's report meets a condition. The mirror goes on between two looks.
    pub async fn report(&self, is: impl Fn(&State) -> bool) -> State {
        let asked = timeout(PATIENCE, async {
            loop {
                let state = self.feedback.report.state();
                if is(&state) {
                    return state;
                }
                // Where a test has stopped the clock, time passes only while everything sleeps.
                sleep(Duration::from_millis(1)).await;
            }
        });
        asked
            .await
            .unwrap_or_else(|_| panic!("{:#?}", self.feedback.report.state()))
    }

    /// Waits until nothing needs a write.
    pub async fn rest(&self) -> State {
        self.report(|state| state.unwritten == 0 && self.queues.mirror.due_count() == 0)
            .await
    }
}

fn key(path: &str) -> Key {
    let (plural, name) = path.split_once('/').expect("is a path");
    let kind = match plural {
        "ippools" => Kind::IpPool,
        "externalippools" => Kind::ExternalIpPool,
        _ => Kind::Egress,
    };
    Key::cluster(kind, name.into())
}

/// The requests for objects, in order, each in one line.
pub fn writes(made: &[Made]) -> Vec<String> {
    let of_objects = made
        .iter()
        .filter(|made| !made.path.contains("events.k8s.io"));
    of_objects
        .map(|made| format!("{} {} {}", made.method, made.path, made.code))
        .collect()
}

/// The ExternalIPPool `p`.
pub fn pool() -> Value {
    json!({
        "metadata": {"name": "p", "uid": "pool-1", "generation": 1},
        "spec": {"ipRanges": [{"start": "1.1.1.2", "end": "1.1.1.9"}], "nodeSelector": {}},
    })
}

/// An Egress of that pool.
pub fn egress(name: &str) -> Value {
    json!({
        "metadata": {"name": name, "uid": format!("egress-{name}"), "generation": 1},
        "spec": {"appliedTo": {}, "externalIPPool": "p"},
    })
}

/// A Node that can host addresses.
pub fn node(name: &str) -> Action {
    let node = json!({
        "metadata": {"name": name, "uid": name},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    });
    asked(Kind::Node, &node)
}

/// The ledger action of an object.
pub fn asked(kind: Kind, object: &Value) -> Action {
    let object = Object::from_value(kind, object).expect("can be read");
    translate::translate(Accepted::default(), &object, None, &())
        .expect("is right")
        .into_first_action()
        .expect("asks for something")
}
