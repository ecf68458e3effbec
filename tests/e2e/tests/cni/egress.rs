//! The Egress `shop`.

use std::collections::BTreeSet;

use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{Node, Outside};
use holdfast_e2e::lab::host::{MAIN, V4, V6};
use holdfast_e2e::lab::route::{Connection, Route, expect_sources};
use holdfast_e2e::lab::wait::{until, until_within};

use crate::network::{NODES, Pod, START_TIMEOUT};
use crate::site::{DB, Site};

fn list_outbound(pods: &[Pod]) -> Vec<Route> {
    let hosts: Vec<_> = pods.iter().map(|pod| pod.host).collect();
    Route::to_partner(&hosts)
}

fn connect_all(routes: &[Route]) -> Vec<Connection> {
    routes.iter().map(|route| route.connect()).collect()
}

#[track_caller]
fn expect_alive(connections: &[Connection]) {
    for connection in connections {
        // More than a segment, so that a wrong MTU shows.
        connection.upload(100_000);
        connection.download(100_000);
    }
}

pub fn only_selected_pods_leave_from_its_ip_and_a_drain_keeps_their_connections(site: &mut Site) {
    let selected = site.await_pods("shop");
    let others = site.await_pods("web");
    let routes = list_outbound(&selected);
    let connections = connect_all(&routes);
    let flows = Flows::start(&routes, Flows::PAUSE);

    for node in NODES {
        site.move_egress(node);
        flows.expect_answers();
        expect_alive(&connections);

        for (pod, other) in selected.iter().zip(&others) {
            expect_sources(&[pod.host], MAIN);
            expect_sources(&[other.host], Node(other.node).addresses());
            for family in [V4, V6] {
                let server = &others[0];
                Route::to(pod.host, server.host, server.addresses[family])
                    .expect_source(pod.addresses[family]);
            }
        }
    }

    assert_eq!(flows.all_sources(), BTreeSet::from(MAIN));
}

pub fn a_restart_of_the_agents_loses_no_packet(site: &mut Site) {
    let db = site.place(DB, 1);
    let client = site.await_pod("web-2");
    site.move_egress(2);

    let mut routes = list_outbound(&site.await_pods("shop"));
    routes.extend(Route::to_partner(&[db.host]));
    routes.extend(DB.list_routes(Outside, &db));
    routes.extend(DB.list_routes(client.host, &db));
    let connections = connect_all(&routes);
    let flows = Flows::start(&routes, Flows::PAUSE);
    flows.expect_answers();
    let sources = flows.all_sources();

    site.shell(
        "kubectl -n holdfast rollout restart daemonset/holdfast-agent
        kubectl -n holdfast rollout status daemonset/holdfast-agent --timeout=5m",
    );

    flows.expect_no_loss();
    assert_eq!(flows.all_sources(), sources);
    expect_alive(&connections);
}

/// Helm stops them together. The kubelets do so with a Node's shutdown too, but delete no Pod.
pub fn the_leader_and_the_hosting_agent_stop_together(site: &mut Site) {
    let routes = list_outbound(&site.await_pods("shop"));
    let connections = connect_all(&routes);
    let await_rollouts = || {
        site.shell(
            "kubectl -n holdfast rollout status statefulset/holdfast --timeout=5m
            kubectl -n holdfast rollout status daemonset/holdfast-agent --timeout=5m",
        )
    };

    for node in [1, 2] {
        site.move_egress(node);
        let flows = Flows::start(&routes, Flows::PAUSE);
        flows.expect_answers();

        site.shell(&format!(
            "agent=$(kubectl -n holdfast get pods --field-selector=spec.nodeName=node{node} -o name | grep agent)
            kubectl -n holdfast delete pod/{} $agent",
            site.find_leader()
        ));
        await_rollouts();
        flows.expect_no_loss();
        assert!(
            MAIN.iter()
                .all(|it| Node(node).egress_addresses().contains(it))
        );
    }

    // A restart lease would keep the IPs on the Node.
    let leader = site.find_leader();
    let pod = site.get(&format!("pod/{leader} --namespace=holdfast"));
    let node = NODES
        .into_iter()
        .find(|it| pod["spec"]["nodeName"] == Node(*it).to_string());
    let node = node.expect("it is scheduled");
    site.move_egress(node);
    site.cluster
        .on(node.into(), "pkill -f '^[^ ]*holdfast (agent|serve)'")
        .expect(0);
    until(
        "the IPs leave the Node",
        || Node(node).egress_addresses(),
        |hosted| !MAIN.iter().any(|it| hosted.contains(it)),
    );
    expect_alive(&connections);
    await_rollouts();
}

pub fn it_fails_over_and_its_node_returns(site: &mut Site) {
    let db = site.place(DB, 3);
    site.move_egress(3);
    let routes = list_outbound(&site.await_pods("shop")[..2]);
    let connections = connect_all(&routes);
    let flows = Flows::start(&routes, Flows::PAUSE);
    flows.expect_answers();

    // The Node's namespace may outlast its processes for a moment.
    Node(db.node).shell("ip link set eth0 down");
    site.cluster.cut_power(3);
    until_within(
        START_TIMEOUT,
        "other Nodes have the egress IPs",
        || [1, 2].map(|node| Node(node).egress_addresses()).concat(),
        |hosted| MAIN.iter().all(|it| hosted.contains(it)),
    );
    flows.expect_answers();
    expect_alive(&connections);
    println!("the failover took {:?}", flows.longest_gap());

    // The fixture checks the traffic of this Node's Pods.
    site.cluster.power_on(3);
    site.await_pod("db-0");
    site.await_nodes();
    until_within(
        START_TIMEOUT,
        "the long lease of the previous boot has ended",
        || {
            DB.list_routes(Outside, &site.await_pod("db-0"))[V4]
                .udp(1)
                .is_ok()
        },
        |answers| *answers,
    );
    assert_eq!(flows.all_sources(), BTreeSet::from(MAIN));
}
