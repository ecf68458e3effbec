//! The test harness: real replicas that watch a dedicated, real API server.

mod api;
mod check;
mod fixture;
mod ledger;
mod objects;
mod pool_view;
mod proxy;
mod recorder;
mod reservations;

use std::collections::BTreeSet;
use std::ops::Deref;
use std::time::{Duration, Instant};

use holdfast_api::Client;
use holdfast_api::v1::{MemberListRequest, WatchRequest};
use holdfast_test_support::LocalCluster;
use serde_json::Value;

use crate::clock::Clock;

pub use api::{Api, Kind};
pub use check::{World, findings};
pub use fixture::{Fixture, name_of, namespace_of};
pub use ledger::{Held, Rows};
pub use objects::*;
pub use pool_view::{entries, run_of};
pub use recorder::Recorder;

/// How long anything may take. Only a test that fails takes this long.
pub const PATIENCE: Duration = Duration::from_mins(1);
/// The pause between two looks at something that no event announces.
pub const PAUSE: Duration = Duration::from_millis(50);

/// A fixture and three replicas that follow it. Dropping it kills the replicas.
pub struct Harness {
    /// The replicas.
    pub group: LocalCluster,
    fixture: Fixture,
}

impl Deref for Harness {
    type Target = Fixture;

    fn deref(&self) -> &Fixture {
        &self.fixture
    }
}

impl Harness {
    /// An empty fixture with three replicas.
    pub async fn start() -> Harness {
        Fixture::empty().await.start_group(&[])
    }

    /// Starts three replicas with these options on a fixture.
    pub fn of(fixture: Fixture, options: &[&str]) -> Harness {
        Harness {
            group: new_group(&fixture, options, &[]),
            fixture,
        }
    }

    /// An empty fixture with three replicas that have this clock and these options.
    pub async fn with_clock(clock: &Clock, options: &[&str]) -> Harness {
        let fixture = Fixture::empty().await;
        // The proxy speaks plain text. By a wrong clock, the API server's certificate is not valid.
        fixture.route_through(|_| Box::pin(async { None })).await;
        Harness {
            group: new_group(&fixture, options, &clock.environment()),
            fixture,
        }
    }

    /// Kills all replicas, and starts another cluster with empty data directories.
    pub async fn replace_group(&mut self) {
        (0..3).for_each(|replica| self.group.kill(replica));
        self.fixture.forget_groups().await;
        self.group = new_group(&self.fixture, &[], &[]);
    }

    /// A client of the ledger.
    pub fn ledger_client(&self) -> Client {
        let client = Client::new(&self.group.endpoints).expect("endpoints");
        client.with_timeout(Duration::from_secs(20))
    }

    /// Waits until a replica leads. Returns its number.
    pub async fn leader(&self) -> usize {
        self.leader_but(None).await
    }

    /// Waits until a replica other than this one leads.
    pub async fn leader_but(&self, not: Option<usize>) -> usize {
        let asked = self
            .group
            .endpoints
            .iter()
            .enumerate()
            .filter(|(at, _)| Some(*at) != not);
        let asked = Client::new(asked.map(|(_, endpoint)| endpoint)).expect("endpoints");
        let asked = asked.with_timeout(Duration::from_secs(1));
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Ok(answer) = asked.member_list(MemberListRequest::default()).await
                && let Some(leads) = answer.items.iter().find(|member| member.leader)
                && let Some(at) = self
                    .group
                    .endpoints
                    .iter()
                    .position(|endpoint| *endpoint == leads.address)
                && Some(at) != not
            {
                return at;
            }
            assert!(Instant::now() < deadline, "no replica comes to lead");
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// All rows of the ledger.
    pub async fn rows(&self) -> Rows {
        Rows::read(&self.ledger_client()).await
    }

    /// Waits until the ledger meets a condition.
    pub async fn ledger(&self, what: &str, wanted: impl Fn(&Rows) -> bool) -> Rows {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let rows = self.rows().await;
            if wanted(&rows) {
                return rows;
            }
            assert!(
                Instant::now() < deadline,
                "the ledger does not come to hold {what}: {rows:#?}"
            );
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Everything that the API server and the ledger hold.
    pub async fn world(&self) -> World {
        World {
            rows: self.rows().await,
            ..World::of(&self.api).await
        }
    }

    /// Waits until the objects, their status and the ledger agree as they must.
    pub async fn quiescent(&self) -> World {
        self.try_quiescent()
            .await
            .unwrap_or_else(|report| panic!("it does not become quiescent: {report}"))
    }

    /// The same. The error says what is still wrong when patience ends.
    pub async fn try_quiescent(&self) -> Result<World, String> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let world = self.world().await;
            let findings = findings(&world);
            if findings.is_empty() {
                return Ok(world);
            }
            if Instant::now() > deadline {
                return Err(world.report(&findings));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits until the bridge has seen all changes to objects up to now, and its proposals are
    /// decided.
    pub async fn seen(&self) {
        self.fixture.sync_watches().await;
    }

    /// Waits until the report of the working bridge meets a condition.
    pub async fn bridge(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        self.bridge_in("working", what, wanted).await
    }

    /// Waits until a bridge in this phase has a report that meets a condition.
    pub async fn bridge_in(
        &self,
        phase: &str,
        what: &str,
        wanted: impl Fn(&Value) -> bool,
    ) -> Value {
        let deadline = Instant::now() + PATIENCE;
        loop {
            // The exit code is 3 until there is a leader.
            let status = self.group.holdfast(&["status", "-o", "json"]).json();
            let replicas = status["items"].as_array().expect("a list");
            // A replica may not know yet that it no longer leads.
            let in_phase = replicas
                .iter()
                .filter(|replica| replica["kubernetes"]["phase"] == phase);
            let newest = in_phase.max_by_key(|replica| replica["term"].as_u64());
            if let Some(bridge) = newest
                .map(|replica| &replica["kubernetes"])
                .filter(|bridge| wanted(bridge))
            {
                return bridge.clone();
            }
            assert!(
                Instant::now() < deadline,
                "the bridge does not come to say {what}: {status:#}"
            );
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// How many leader sessions the running replicas have begun. The counters of a bridge, its
    /// memory of objects and its unwritten Events end with the session.
    pub fn leader_sessions(&mut self) -> usize {
        self.log()
            .iter()
            .filter(|line| line.contains("starting the Kubernetes bridge as leader"))
            .count()
    }

    /// All log lines so far of the running replicas.
    pub fn log(&mut self) -> Vec<String> {
        self.group
            .replicas
            .iter_mut()
            .flatten()
            .flat_map(|replica| replica.output().to_vec())
            .collect()
    }

    /// Events about an object that have this reason.
    pub async fn events(&self, kind: Kind, name: &str, reason: &str) -> Vec<Value> {
        let about = |event: &Value| {
            event["reason"] == reason
                && event["regarding"]["kind"] == kind.name()
                && event["regarding"]["name"] == name
        };
        self.api
            .list(Kind::Event)
            .await
            .into_iter()
            .filter(about)
            .collect()
    }

    /// Waits for an Event about an object that has this reason. Returns its note.
    pub async fn event(&self, kind: Kind, name: &str, reason: &str) -> String {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let events = self.events(kind, name, reason).await;
            if let Some(event) = events.last() {
                return event["note"].as_str().expect("text").to_owned();
            }
            let events: Vec<_> = self.api.list(Kind::Event).await;
            let events: Vec<_> = events
                .iter()
                .map(|it| {
                    format!(
                        "{} {}: {}",
                        it["regarding"]["name"], it["reason"], it["note"]
                    )
                })
                .collect();
            assert!(
                Instant::now() < deadline,
                "no Event {reason} about {kind:?} {name}: {events:#?}"
            );
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Checks what must hold at the end of every test: nothing was forbidden to the bridge, and all
    /// replicas have the same, whole ledger.
    pub async fn end(self) {
        // (A namespace that is being deleted refuses new objects, which is no question of rights.
        // An API server that has just started may not have read the roles yet, and allows the same
        // request a moment later.)
        let asked = self.asked();
        let what = |event: &Value| {
            let object = &event["objectRef"];
            [
                &event["verb"],
                &object["apiGroup"],
                &object["resource"],
                &object["subresource"],
            ]
            .map(Value::to_string)
        };
        let decided = |event: &&Value, how: &str| {
            event["annotations"]["authorization.k8s.io/decision"] == how
        };
        let allowed: BTreeSet<_> = asked
            .iter()
            .filter(|event| decided(event, "allow"))
            .map(what)
            .collect();
        let forbidden = asked
            .iter()
            .filter(|event| decided(event, "forbid") && !allowed.contains(&what(event)));
        let forbidden: Vec<_> = forbidden
            .filter(|event| !self.is_allowed_now(event))
            .collect();
        assert!(forbidden.is_empty(), "{forbidden:#?}");
        self.check().await;
    }

    /// Whether the roles allow the request of an audit event. A test may end before its retry.
    fn is_allowed_now(&self, event: &Value) -> bool {
        let [verb, user, resource, group, subresource, namespace] = [
            "/verb",
            "/user/username",
            "/objectRef/resource",
            "/objectRef/apiGroup",
            "/objectRef/subresource",
            "/objectRef/namespace",
        ]
        .map(|path| {
            event
                .pointer(path)
                .and_then(Value::as_str)
                .unwrap_or_default()
        });

        let scope = match namespace {
            "" => "--all-namespaces".to_owned(),
            namespace => format!("--namespace={namespace}"),
        };
        let answer = self.control_plane().kubectl(&[
            "auth",
            "can-i",
            verb,
            &format!("{resource}.{group}"),
            &format!("--subresource={subresource}"),
            &scope,
            &format!("--as={user}"),
        ]);
        answer.code == 0
    }

    /// Checks that every replica's ledger is whole, and that all are the same.
    pub async fn check(&self) {
        let checked = self.group.holdfast(&["check", "-o", "json"]);
        // Some tests end while a replica is down.
        let are_only_down = checked.code == 1
            && checked
                .err
                .lines()
                .all(|line| line.contains(" was not compared: "));
        if checked.code == 0 || are_only_down {
            return;
        }
        let mut histories = Vec::new();
        for endpoint in &self.group.endpoints {
            let client = Client::new([endpoint]).expect("an endpoint");
            let mut watch = client.watch(WatchRequest {
                after_revision: Some(0),
                ..WatchRequest::default()
            });
            let mut changes = Vec::new();
            while let Ok(Ok(next)) =
                tokio::time::timeout(Duration::from_secs(1), watch.next()).await
            {
                changes.extend(next.changes.into_iter().map(|change| format!("{change:?}")));
            }
            histories.push(changes);
        }
        let longest = histories.iter().map(Vec::len).max().unwrap_or_default();
        let differ = (0..longest)
            .find(|at| {
                histories
                    .iter()
                    .any(|of| of.get(*at) != histories[0].get(*at))
            })
            .unwrap_or(longest);
        let around = |changes: &Vec<String>| {
            changes
                .iter()
                .skip(differ.saturating_sub(6))
                .take(12)
                .cloned()
                .collect::<Vec<_>>()
                .join("\n")
        };
        let around: Vec<_> = histories.iter().map(around).collect();
        panic!(
            "{checked:#?}\nthe replicas' changes differ from the {differ}. on:\n{}",
            around.join("\n\n")
        );
    }
}

impl Drop for Harness {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (at, replica) in self.group.replicas.iter_mut().enumerate() {
                let output = replica
                    .as_mut()
                    .map_or_default(|replica| replica.output().to_vec());
                eprintln!(
                    "replica {at} ends with:\n{}",
                    output[output.len().saturating_sub(40)..].join("\n")
                );
            }
        }
    }
}

/// Starts three replicas that follow a fixture, with these options and environment variables.
fn new_group(fixture: &Fixture, options: &[&str], environment: &[(&str, &str)]) -> LocalCluster {
    let kubeconfig = fixture.kubeconfig();
    let mut variables = vec![("KUBECONFIG", kubeconfig.to_str().expect("text"))];
    variables.extend_from_slice(environment);
    let options = [&[fixture.mode()], options].concat();
    LocalCluster::start_with(3, &options, &variables)
}
