//! Which Pods an Egress selects.

use holdfast_e2e::harness::{Kind, now};
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{self, Outside, Pod};
use holdfast_e2e::lab::host::{Dual, MAIN, OTHERS, SECOND, SELECTED, V4, V6, ip};
use holdfast_e2e::lab::objects::{POOLS, condition, denies};
use holdfast_e2e::lab::route::{PORT, Route, expect_sources, expect_usual_sources};
use holdfast_e2e::lab::wait::until;
use serde_json::json;

fn flows_to_outside(pod: Host) -> Flows {
    Flows::start(
        &[V4, V6].map(|family| Route::new(pod, Outside, family)),
        Flows::PAUSE,
    )
}

/// Waits until new connections have these sources, and the flows that conntrack knows, too.
#[track_caller]
fn expect_all_from(pod: Host, flows: &Flows, sources: Dual) {
    expect_sources(&[pod], sources);
    until(
        &format!("the lasting flows of {pod} come from {sources:?}"),
        || flows.sources(),
        |seen| *seen == sources,
    );
}

pub fn a_pod_that_is_no_longer_selected_loses_the_address(lab: &mut Lab) {
    lab.main_egress_on(2);
    for pod in SELECTED {
        let flows = flows_to_outside(pod);
        expect_all_from(pod, &flows, MAIN);
        lab.objects.relabel(pod, "other");
        expect_all_from(pod, &flows, pod.usual_sources());
    }
    let by_namespace =
        json!({"podSelector": null, "namespaceSelector": {"matchLabels": {"team": "red"}}});
    lab.objects.patch(
        Kind::Egress,
        "main",
        &json!({"spec": {"appliedTo": by_namespace}}),
    );
    lab.objects.patch(
        Kind::Namespace,
        "default",
        &json!({"metadata": {"labels": {"team": "red"}}}),
    );
    expect_sources(&OTHERS, MAIN);
    lab.objects.patch(
        Kind::Namespace,
        "default",
        &json!({"metadata": {"labels": {"team": null}}}),
    );
    expect_usual_sources(&OTHERS);
}

pub fn the_next_pod_with_an_address_inherits_nothing(lab: &mut Lab) {
    lab.main_egress_on(2);
    lab.objects.create_egress("second", &["heir"], SECOND);
    lab.replicas.move_to("second", &SECOND, 2);
    for pod in [Pod(1, 'a'), Pod(3, 'a')] {
        let flows = flows_to_outside(pod);
        expect_all_from(pod, &flows, MAIN);
        // The heir comes first, so that the flows have no moment without an Egress in which to be
        // masqueraded.
        lab.objects.create_pod("heir", pod, &pod.addresses());
        lab.objects.delete(Kind::Pod, &pod.to_string());
        expect_all_from(pod, &flows, SECOND);
        lab.objects.delete(Kind::Pod, "heir");
        lab.objects
            .create_pod(&format!("after-{pod}"), pod, &pod.addresses());
        expect_all_from(pod, &flows, pod.usual_sources());
    }
}

pub fn the_older_of_two_egresses_wins(lab: &mut Lab) {
    lab.main_egress_on(2);
    // Kubernetes counts age in seconds. By its name the younger one would come first.
    let second = now();
    until("the next second", now, |it| *it != second);
    lab.objects
        .create_egress("later", &[Pod(1, 'a'), Pod(1, 'b')], SECOND);
    expect_sources(&[Pod(1, 'b')], SECOND);
    expect_sources(&[Pod(1, 'a')], MAIN);
    let applied = || condition(&lab.objects.get(Kind::Egress, "later"), "AppliedToAll");
    until("the younger one names the older", applied, |it| {
        denies(it, "main")
    });
    lab.objects.delete(Kind::Egress, "main");
    expect_sources(&[Pod(1, 'a')], SECOND);
}

pub fn nothing_leaves_while_an_egress_is_unplaced(lab: &mut Lab) {
    lab.main_egress_on(2);
    let lasting = Flows::to_partner(&SELECTED);
    lasting.expect_answers();
    let dropped = lab
        .agent(1)
        .metric("egress_dropped_packets_total", "unplaced")
        .unwrap_or(0);
    lab.objects.confine(&POOLS, Some("nobody"));
    lab.objects.expect_unassigned("main", "");
    lab.expect_silence();
    let new = Flows::to_partner(&SELECTED);
    let count = || {
        lab.agent(1)
            .metric("egress_dropped_packets_total", "unplaced")
    };
    until("the drops are counted", count, |it| *it > Some(dropped));
    lab.observer.watch(50);
    assert!(
        new.sources().is_empty(),
        "the partner has heard from {:?}",
        new.sources()
    );
    lab.objects.confine(&POOLS, None);
    lasting.expect_answers();
    new.expect_answers();
}

pub fn a_pod_without_an_object_is_dropped_on_request(lab: &mut Lab) {
    lab.main_egress_on(2);
    for node in [1, 3] {
        let pod = Pod(node, 'a');
        // Its link keeps its verdict for as long as it exists, so the Node must reboot.
        lab.objects.delete(Kind::Pod, &pod.to_string());
        lab.power_off(node);
        lab.agent(node).start(&["--unknown-pods=drop"], &[]);
        lab.agent(node).expect_ready();
        for (family, service) in [(V4, "10.96.0.11"), (V6, "fd96::11")] {
            Route::new(pod, Outside, family).expect_dropped();
            // A bridged Pod sends this to its Node, which would masquerade it.
            Route::new(pod, Outside, family)
                .dialling(ip(service), PORT)
                .expect_dropped();
        }
        let flows = Flows::to_partner(&[pod]);
        let count = || {
            lab.agent(node)
                .metric("egress_dropped_packets_total", "unknown")
        };
        until("the drops are counted", count, |it| *it > Some(10));
        expect_usual_sources(&[Pod(node, 'b')]);
        assert!(
            flows.sources().is_empty(),
            "the partner has heard from {:?}",
            flows.sources()
        );
        lab.objects
            .create_pod(&pod.to_string(), pod, &pod.addresses());
        flows.expect_answers();
    }
}
