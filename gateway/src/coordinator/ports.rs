//! Connects the port certificates to the agents' reports and orders, and to the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use holdfast_api::v1;
use holdfast_gateway_core::{HostingState, IpOwner};
use holdfast_statemachine::ports::PutPorts;
use holdfast_statemachine::{Action, Ledger, Name, rules};

use super::Coordinator;
use crate::certificates::{Certificates, Hosting};
use crate::messages::Rows;
use crate::placements::{Item, Placements};

pub(super) fn can_store_ports(ledger: &Ledger) -> bool {
    let put = Action::PutPorts(PutPorts::default());
    rules::gate(&put, ledger.tables().clock().rules).is_ok()
}

pub(super) fn read_certificates(
    ledger: &Ledger,
    placements: &Placements,
    random: u64,
) -> Certificates {
    let mut certificates = Certificates::new(ledger.tables().ports(), random);
    certificates.set_durable(can_store_ports(ledger));

    // An earlier leader may not have been able to write their rows.
    let has_had_agents = ledger.sessions().next().is_some() || ledger.witnesses().is_some();
    if has_had_agents {
        for item in placements.list_egress_ips().filter(|item| has_snat(item)) {
            certificates.record_use(item.address);
        }
    }
    certificates
}

/// Cilium does the SNAT of its own policies.
fn has_snat(item: &Item) -> bool {
    !matches!(item.owner, IpOwner::CiliumPolicy { .. })
}

impl Coordinator {
    pub(super) fn keeps_ports(&self, item: &Item) -> bool {
        let egress = item.owner.egress();
        let steering = egress.and_then(|egress| self.placements.steering.get(egress));
        steering.is_some_and(|steering| steering.keeps_ports)
    }

    pub(super) fn follow_port_hosts(&mut self, states: &[HostingState], now: Instant) {
        // COMPAT(0.7.0): that agent ignores certificates.
        let is_old = |node: &Name| self.streams.get(node).is_some_and(|it| !it.has_version);

        let preserving = self.routes.port_preserving_nodes();
        let kept: BTreeSet<IpAddr> = preserving
            .iter()
            .flat_map(|node| self.routes.ips_used_on(node))
            .collect();

        let mut all = BTreeMap::<IpAddr, Hosting>::new();
        let items = self.placements.list_egress_ips().zip(states);
        for (item, state) in items.filter(|(item, _)| has_snat(item)) {
            // Static Egresses may share an IP.
            let hosting = all.entry(item.address).or_default();
            if hosting.node.is_none() {
                hosting.node = state.node();
                hosting.is_hosted = state.host().is_some();
            }
            hosting.has_old_agent |= state.node().is_some_and(is_old);
            hosting.keeps_ports |= self.keeps_ports(item)
                || kept.contains(&item.address)
                || state.node().is_some_and(|node| preserving.contains(node));
        }

        let is_upgrading = !self.upgrading_nodes.is_empty();
        self.routes
            .certificates_mut()
            .follow_hosts(&all, is_upgrading, now);
    }

    /// Call before the report's routes and its traffic are taken.
    pub(super) fn record_ports(&mut self, node: &Name, report: &v1::NodeReport) {
        let has_version = self.streams.get(node).is_none_or(|it| it.has_version);
        if report.is_upgrading || !has_version {
            self.has_changed |= self.upgrading_nodes.is_empty();
            self.upgrading_nodes.insert(node.clone());
        } else {
            self.upgrading_nodes.remove(node);
        }

        if report.obeyed == 0 {
            self.record_earlier_hosting(node, report);
        }
        for (address, audit) in report.traffic.iter().flat_map(|traffic| &traffic.audits) {
            if let Ok(address) = address.parse() {
                self.routes
                    .certificates_mut()
                    .handle_audit(node, address, audit);
            }
        }
    }

    /// Learns from a stream's first report what the ledger may lack: in the rollback window, after a
    /// restore, and after a reinstall.
    fn record_earlier_hosting(&mut self, node: &Name, report: &v1::NodeReport) {
        let mut used: Vec<&String> = Vec::new();
        let mut of_host = BTreeMap::<_, Vec<_>>::new();
        for route in &report.routes {
            let others = route.by_destination.iter().map(|it| {
                (
                    &it.source,
                    &it.egress_node,
                    it.realised,
                    it.shared_block,
                    it.certificate,
                )
            });
            let default = (
                &route.source,
                &route.egress_node,
                route.realised,
                route.shared_block,
                route.certificate,
            );

            for (source, host, is_hosted, shared_block, certificate) in others.chain([default]) {
                used.extend(is_hosted.then_some(source));
                if **host == **node && shared_block != 0 {
                    let pod = (route.pod_uid.as_str(), certificate);
                    of_host.entry(source).or_default().push(pod);
                }
            }
        }

        let hosted = report.carried.iter().filter(|it| it.realised);
        used.extend(hosted.map(|it| &it.address));
        used.extend(report.hand_overs.iter().map(|it| &it.address));
        used.extend(report.traffic.iter().flat_map(|it| &it.released));

        let certificates = self.routes.certificates_mut();
        for address in used.into_iter().filter_map(|it| it.parse().ok()) {
            if self.floating.get(address).is_none() {
                certificates.record_use(address);
            }
        }

        if of_host.is_empty() {
            return;
        }
        let epochs: BTreeMap<_, _> = self
            .placements
            .list_placed()
            .filter(|(_, host)| *host == node)
            .map(|(item, _)| (item.address, item.assignment.epoch))
            .collect();
        // No other Node has had an IP since that of its placement, nor since a lease that is valid.
        let carried: BTreeMap<_, _> = report.carried.iter().map(|it| (&it.address, it)).collect();

        for (source, mut pods) in of_host {
            let Ok(address) = source.parse() else {
                continue;
            };
            let leased = carried.get(source).filter(|it| it.is_leased && it.realised);
            let Some(epoch) = leased.map(|it| &it.epoch).or_else(|| epochs.get(&address)) else {
                continue;
            };

            let own = carried.get(source).map(|it| it.epoch);
            pods.retain(|(_, certificate)| certificate.map(|it| it.epoch).or(own) == Some(*epoch));
            if !pods.is_empty() {
                certificates.adopt(address, &pods);
            }
        }
    }

    pub(super) fn propose_ports(&mut self) {
        if !self.pending_proposals.contains(&Rows::Ports)
            && let Some(put) = self.routes.certificates_mut().prepare_proposal()
        {
            self.propose_action(Rows::Ports, Action::PutPorts(put));
        }
    }

    pub(super) fn add_unused_ips(&mut self, order: &mut v1::NodeOrder) {
        let certificates = self.routes.certificates_mut();
        for item in order.assignments.iter().flat_map(|all| &all.items) {
            if item
                .address
                .parse()
                .is_ok_and(|ip| certificates.take_unused(ip))
            {
                order.unused_ips.push(item.address.clone());
            }
        }
    }
}
