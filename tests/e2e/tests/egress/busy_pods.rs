//! Pods with more TCP connections to one server than their block of ports admits.

use std::net::TcpListener;
use std::sync::mpsc;
use std::thread;

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::host::Host::{self, Pod};
use holdfast_e2e::lab::host::{MAIN, NODES, PARTNER, V4};
use holdfast_e2e::lab::pool::{ConnectionPool, churn_connections, listen};
use holdfast_e2e::lab::route::expect_sources;
use nix::sched::{CloneFlags, unshare};
use parking_lot::RwLock;

const HOST: u8 = 2;
/// More than the half of a block that a Pod may use in one burst.
const BURST: usize = 2_500;

/// The Egress Node loses power together with the leader, and only `next` may take its IPs.
fn fail_over_to(lab: &mut Lab, next: u8) {
    for node in NODES
        .into_iter()
        .filter(|node| ![HOST, next].contains(node))
    {
        lab.replicas.holdfast(&format!("drain node{node}"));
    }

    let cut = Cut::off_the_lan(HOST);
    lab.replicas.kill(lab.replicas.group.leader());
    lab.power_off(HOST);
    lab.expect_takeover(HOST);
    cut.mend();
}

fn keep_all_connections(lab: &mut Lab, pod: Host, next: u8) {
    lab.main_egress_on(HOST);
    let pools = PARTNER.map(|address| {
        let server = listen(address);
        churn_connections(pod, &server, BURST);
        ConnectionPool::open(pod, &server, 500)
    });
    assert!(pools.iter().all(|pool| pool.count_shared() > 400));

    fail_over_to(lab, next);
    pools.iter().for_each(ConnectionPool::expect_all_alive);
}

pub fn one_keeps_all_through_a_failover(lab: &mut Lab) {
    keep_all_connections(lab, Pod(1, 'a'), 3);
}

pub fn one_keeps_all_if_its_own_node_takes_the_ip(lab: &mut Lab) {
    keep_all_connections(lab, Pod(1, 'a'), 1);
}

/// A connection is at risk only if the other Pod had its port.
pub fn two_keep_nearly_all_through_a_failover(lab: &mut Lab) {
    let pods = [Pod(1, 'a'), Pod(3, 'a')];
    lab.main_egress_on(HOST);
    let server = listen(PARTNER[V4]);
    for pod in pods {
        churn_connections(pod, &server, BURST);
    }
    let pools = pods.map(|pod| ConnectionPool::open(pod, &server, 1_000));
    assert!(pools.iter().all(|pool| pool.count_shared() > 900));

    fail_over_to(lab, 4);
    expect_sources(&pods, MAIN);
    let alive: usize = pools.iter().map(|pool| pool.count_alive(1_000)).sum();
    println!("{alive} of 2,000 connections have survived");
    assert!(alive >= 1_900);
}

pub fn one_keeps_22_000_connections_to_one_server(lab: &mut Lab) {
    lab.main_egress_on(HOST);

    for pod in [Pod(1, 'a'), Pod(HOST, 'a')] {
        // The Pod's own kernel is slow to find the last of its ephemeral ports.
        let range = "/proc/sys/net/ipv4/ip_local_port_range";
        lab.change(
            pod,
            &format!("echo 10000 65000 > {range}"),
            &format!("echo 32768 60999 > {range}"),
        );

        hold_at_once(pod, &listen(PARTNER[V4]), 4, 5_500);
        lab.objects.expect_no_fault("main");
    }
}

/// Opens several pools, and checks them once all are open. Each gets a thread with its own table of
/// file descriptors, because the limit of one table may be lower than their sum.
fn hold_at_once(pod: Host, server: &TcpListener, pools: usize, size: usize) {
    let opening = RwLock::new(());

    thread::scope(|scope| {
        let _guard = opening.write();
        for _ in 0..pools {
            let (sender, opened) = mpsc::channel();
            let opening = &opening;
            scope.spawn(move || {
                unshare(CloneFlags::CLONE_FILES).expect("Linux has it");
                let pool = ConnectionPool::open(pod, server, size);
                sender.send(()).expect("it is awaited");

                drop(opening.read());
                pool.expect_all_alive();
            });
            opened.recv().expect("the pool opens");
        }
    });
}
