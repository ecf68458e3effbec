//! An API server that throttles the bridge's writes with HTTP 429.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::IntoResponse;
use futures::FutureExt;
use holdfast_e2e::fake_kubelet::{Addresses, Kubelet};
use holdfast_e2e::harness::{
    Fixture, Harness, Kind, PATIENCE, PAUSE, Recorder, cidr, egress, external_pool, node, pool, set,
};
use serde_json::json;

/// How often the bridge tries to create an Event. Other writes have no such limit.
const EVENT_ATTEMPTS: usize = 5;

/// The bridge's writes, as a proxy has seen them.
#[derive(Default)]
struct Writes {
    total: usize,
    /// The bridge creates one Event at a time, so consecutive refusals belong to the same one.
    consecutive_event_refusals: usize,
    /// Events of which every attempt was refused.
    refused_events: usize,
}

impl Writes {
    fn record(&mut self, request: &Parts, is_refused: bool) {
        self.total += 1;
        if !creates_event(request) {
            return;
        }

        if is_refused {
            self.consecutive_event_refusals += 1;
        } else {
            self.consecutive_event_refusals = 0;
        }
        if self.consecutive_event_refusals == EVENT_ATTEMPTS {
            self.consecutive_event_refusals = 0;
            self.refused_events += 1;
        }
    }
}

fn creates_event(request: &Parts) -> bool {
    request.method == Method::POST && request.uri.path().ends_with("/events")
}

/// Routes the bridge through a proxy that refuses the chosen writes, which it numbers from 0.
async fn throttle_writes(
    fixture: &Fixture,
    should_refuse: impl Fn(usize, &Parts) -> bool + Send + Sync + 'static,
) -> Arc<Mutex<Writes>> {
    let writes = Arc::new(Mutex::new(Writes::default()));
    let seen = writes.clone();
    let intercept = move |request: &Parts| {
        if request.method == Method::GET {
            return std::future::ready(None).boxed();
        }

        let mut seen = seen.lock().expect("not poisoned");
        let is_refused = should_refuse(seen.total, request);
        seen.record(request, is_refused);

        let status = json!({
            "kind": "Status", "apiVersion": "v1", "status": "Failure",
            "code": 429, "reason": "TooManyRequests",
            "message": "come again", "details": {"retryAfterSeconds": 1},
        });
        let headers = [(RETRY_AFTER, "1"), (CONTENT_TYPE, "application/json")];
        let refusal = (StatusCode::TOO_MANY_REQUESTS, headers, status.to_string());
        std::future::ready(is_refused.then(|| refusal.into_response())).boxed()
    };
    fixture.route_through(intercept).await;
    writes
}

/// Waits for each StatefulSet's `Reserved` Event. One may be missing for each Event of which the
/// proxy has refused every attempt.
async fn wait_for_reserved_events(harness: &Harness, writes: &Mutex<Writes>, sets: &[String]) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let mut missing = Vec::new();
        for name in sets {
            let events = harness.events(Kind::StatefulSet, name, "Reserved").await;
            if events.is_empty() {
                missing.push(name);
            }
        }

        let refused = writes.lock().expect("not poisoned").refused_events;
        if missing.len() <= refused {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "no Event about {missing:?}, though the proxy refused only {refused} at every attempt"
        );
        tokio::time::sleep(PAUSE).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_are_retried_when_every_third_is_refused() {
    let fixture = Fixture::empty().await;
    let writes = throttle_writes(&fixture, |number, _| number % 3 == 2).await;
    let harness = fixture.start_group(&[]);
    let _kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Reserved);
    let space = harness.namespace("busy").await;
    let api = &harness.api;
    let mut recorder = Recorder::start(api).await;

    api.create(
        Kind::IpPool,
        &pool("busy", &[cidr("10.64.0.0/24")], "10.64.0.1", 16),
    )
    .await;
    api.create(
        Kind::ExternalIpPool,
        &external_pool("busy", &[cidr("192.0.2.0/24")]),
    )
    .await;
    let sets: Vec<_> = (0..10).map(|number| format!("set{number}")).collect();
    for (number, name) in sets.iter().enumerate() {
        api.create(Kind::Node, &node(&format!("node{number}")))
            .await;
        api.create(Kind::StatefulSet, &set(&space, name, 3, "busy"))
            .await;
        api.create(
            Kind::Egress,
            &egress(
                &format!("egress{number}"),
                &json!({"externalIPPool": "busy"}),
            ),
        )
        .await;
    }

    harness.used("busy", 30, 254).await;
    wait_for_reserved_events(&harness, &writes, &sets).await;
    let world = harness.quiescent().await;
    assert!(
        world
            .egresses
            .values()
            .all(|it| it["spec"]["egressIP"].is_string())
    );

    let tried = writes.lock().expect("not poisoned").total;
    // The report has the reason that the API server gave.
    let bridge = harness
        .bridge("nothing to write", |bridge| bridge["unwritten"] == 0)
        .await;
    let why = bridge["lastError"]["why"].as_str().unwrap_or_default();
    assert!(
        tried > 30 && why.contains("429") && why.contains("come again"),
        "{tried} writes, {bridge:#}"
    );
    recorder.never_fell();
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_is_dropped_and_counted_only_after_its_last_attempt() {
    let fixture = Fixture::empty().await;
    let refusals_left = Arc::new(AtomicUsize::new(0));
    let remaining = refusals_left.clone();
    let writes = throttle_writes(&fixture, move |_, request| {
        let is_refused = creates_event(request) && remaining.load(Ordering::Relaxed) > 0;
        remaining.fetch_sub(usize::from(is_refused), Ordering::Relaxed);
        is_refused
    })
    .await;
    let harness = fixture.start_group(&[]);
    let space = harness.namespace("throttled").await;
    let api = &harness.api;

    // The Events of the bridge's start come before this one.
    let lan = pool("lan", &[cidr("10.2.2.0/24")], "10.2.2.1", 24);
    api.create(Kind::IpPool, &lan).await;
    api.create(Kind::StatefulSet, &set(&space, "first", 1, "lan"))
        .await;
    harness.event(Kind::StatefulSet, "first", "Reserved").await;

    refusals_left.store(EVENT_ATTEMPTS, Ordering::Relaxed);
    api.create(Kind::StatefulSet, &set(&space, "dropped", 1, "lan"))
        .await;
    harness
        .bridge("a dropped Event", |bridge| bridge["eventsDropped"] == 1)
        .await;

    refusals_left.store(EVENT_ATTEMPTS - 1, Ordering::Relaxed);
    api.create(Kind::StatefulSet, &set(&space, "retried", 1, "lan"))
        .await;
    harness
        .event(Kind::StatefulSet, "retried", "Reserved")
        .await;

    let events = harness
        .events(Kind::StatefulSet, "dropped", "Reserved")
        .await;
    assert!(events.is_empty(), "{events:?}");
    assert_eq!(refusals_left.load(Ordering::Relaxed), 0);
    assert_eq!(writes.lock().expect("not poisoned").refused_events, 1);
    harness.used("lan", 3, 253).await;
    harness.end().await;
}
