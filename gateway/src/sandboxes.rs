//! What the agents report of their Nodes' Pod sandboxes. No clock and no I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_api::v1;
use holdfast_k8s_selection::NodeSandboxes;
use holdfast_statemachine::Name;

use crate::floating_map::Target;

/// The most IPs that count of one Node.
const ADDRESSES_MAX: usize = 4096;

#[derive(Default)]
struct Report {
    /// In the order of `Sandboxes.addresses`.
    addresses: Vec<(IpAddr, Name)>,
    waiting: Vec<IpAddr>,
}

#[derive(Default)]
pub struct Sandboxes(BTreeMap<Name, Report>);

impl Sandboxes {
    /// Returns the Node's sandboxes, if they have changed.
    pub fn handle_report(&mut self, node: &Name, reported: v1::Sandboxes) -> Option<NodeSandboxes> {
        let addresses = reported.addresses.into_iter().take(ADDRESSES_MAX);
        let waiting = reported.waiting.iter().take(ADDRESSES_MAX);
        let report = Report {
            addresses: addresses
                .filter_map(|it| Some((it.address.parse().ok()?, it.pod_uid.into())))
                .collect(),
            waiting: waiting.filter_map(|ip| ip.parse().ok()).collect(),
        };

        let before = self.0.remove(node).unwrap_or_default();
        let has_changed = before.addresses != report.addresses;
        let now = has_changed.then(|| report.addresses.iter().cloned().collect());
        self.0.insert(node.clone(), report);
        now
    }

    pub fn retain(&mut self, is_kept: impl Fn(&Name) -> bool) {
        self.0.retain(|node, _| is_kept(node));
    }

    pub fn list_addresses(&self, node: &Name) -> &[(IpAddr, Name)] {
        self.0.get(node).map_or(&[], |report| &report.addresses)
    }

    /// The Pod IPs whose outbound connections a Node holds back.
    pub fn list_waiting(&self, node: &Name) -> &[IpAddr] {
        self.0.get(node).map_or(&[], |report| &report.waiting)
    }

    /// The Pod IP to which a floating IP must lead. The ledger has that of the Pod's status, which is
    /// missing during a `postStart` hook, and may be another Pod's by now.
    pub fn find_pod_ip(&self, address: IpAddr, target: &Target) -> Option<IpAddr> {
        let Some(report) = self.0.get(&target.node) else {
            return target.pod_ip;
        };

        let of_family = report
            .addresses
            .iter()
            .filter(|(ip, _)| ip.is_ipv4() == address.is_ipv4());
        let holder = of_family.clone().find(|(ip, _)| Some(*ip) == target.pod_ip);
        if holder.is_some_and(|(_, uid)| *uid == target.uid) {
            return target.pod_ip;
        }

        let own = of_family.clone().find(|(_, uid)| *uid == target.uid);
        own.map(|(ip, _)| *ip)
            .or(target.pod_ip.filter(|_| holder.is_none()))
    }
}

#[test]
fn a_floating_ip_follows_the_sandbox_and_not_the_status() {
    let ip = |last: u8| IpAddr::from([10, 0, 0, last]);
    let find = |status: Option<u8>, running: &[(u8, &str)]| {
        let addresses = running.iter().map(|(last, uid)| v1::sandboxes::Address {
            address: ip(*last).to_string(),
            pod_uid: (*uid).to_owned(),
        });
        let reported = v1::Sandboxes {
            addresses: addresses.collect(),
            waiting: Vec::new(),
        };
        let target = Target {
            node: "n".into(),
            uid: "db".into(),
            pod_ip: status.map(ip),
            revision: 1,
        };

        let mut sandboxes = Sandboxes::default();
        sandboxes.handle_report(&target.node, reported);
        sandboxes.find_pod_ip(ip(200), &target)
    };

    assert_eq!(find(Some(1), &[]), Some(ip(1)), "a runtime without records");
    assert_eq!(find(None, &[(2, "db")]), Some(ip(2)), "a postStart hook");
    assert_eq!(find(Some(1), &[(1, "other")]), None);
    assert_eq!(find(Some(1), &[(1, "other"), (2, "db")]), Some(ip(2)));
    assert_eq!(
        find(Some(3), &[(2, "db"), (3, "db")]),
        Some(ip(3)),
        "two networks"
    );
}
