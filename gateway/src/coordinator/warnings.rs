//! Reviews the faults that change no assignment, and passes them to the status, to Events and to
//! `Describe`.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::time::Instant;

use holdfast_api::v1;
use holdfast_gateway_core::Notice;
use holdfast_statemachine::Name;

use super::Coordinator;
use crate::messages::Output;
use crate::placements::Place;

impl Coordinator {
    pub(super) fn review_traffic(&mut self, now: Instant) {
        let is_reporting = |node: &Name| {
            self.sessions
                .agents
                .get(node)
                .is_some_and(|agent| agent.is_leased() || agent.has_stream())
        };
        self.traffic.retain_nodes(is_reporting);
        let agentless = self
            .placements
            .nodes
            .iter()
            .filter(|(node, host)| host.is_ready && !is_reporting(node));
        self.ended_sessions.retain(|node, _| !is_reporting(node));
        let has_moved = |node: &Name, address| {
            self.ended_sessions.get(node).is_some_and(|ended| {
                self.placements
                    .list_placed()
                    .any(|(item, _)| item.address == address && item.assignment.epoch > *ended)
            })
        };
        self.has_changed |= self.traffic.update_faults(
            &LazyCell::new(|| self.states.hosts_by_ip()),
            agentless.map(|(node, _)| node),
            has_moved,
            &self.routes,
            now,
        );
        if self.states.is_initialized() {
            self.outputs.push(Output::Notice(Notice::BgpConflicts(
                self.bgp.find_conflicts(),
            )));
            self.review_pod_ranges();
        }
    }

    /// The text names one Pod. It stays while that Node has any, so that churn writes no status.
    fn review_pod_ranges(&mut self) {
        let find_warning = |node: &Name| {
            Some(&self.health.latest_report(node)?.unknown_pod_range)
                .filter(|text| !text.is_empty())
        };
        if self
            .node_with_unknown_range
            .as_ref()
            .and_then(find_warning)
            .is_some()
        {
            return;
        }

        let found = self
            .streams
            .keys()
            .find_map(|node| Some((node, find_warning(node)?)));
        self.node_with_unknown_range = found.map(|(node, _)| node.clone());
        self.outputs.push(Output::PodRangeWarning(
            found.map(|(node, text)| format!("on Node {node}, {text}")),
        ));
    }

    /// Finds the Nodes on which Calico has autodetected an egress IP as the Node's IP.
    pub(super) fn check_calico_addresses(&mut self) {
        let nodes = self.cluster.iter().flat_map(|cluster| &cluster.nodes);
        let detected: BTreeMap<_, _> = nodes
            .flat_map(|(node, listed)| listed.calico_addresses.iter().map(move |ip| (ip, node)))
            .collect();
        let pooled = self
            .placements
            .addresses
            .iter()
            .filter(|item| !matches!(item.place, Place::Static(_)));
        let warnings = pooled.filter_map(|item| detected.get_key_value(&item.address)).map(|(ip, node)| {
            let warning = format!(
                "Calico takes {ip} for this Node's address, which can cut off its Pods: set Calico's IP \
                 autodetection method to kubernetes-internal-ip"
            );
            ((*node).clone(), warning)
        });
        let before = std::mem::replace(&mut self.calico_warnings, warnings.collect());
        let new = self
            .calico_warnings
            .iter()
            .filter(|(node, _)| !before.contains_key(*node));
        self.outputs.extend(
            new.map(|(node, text)| Output::Notice(Notice::Warning(node.clone(), text.clone()))),
        );
    }

    /// Emits the warnings that a report adds. One that only changes its text, as with Pod churn, is
    /// not new.
    pub(super) fn emit_new_warnings(&mut self, node: &Name, report: &v1::NodeReport) {
        let before = self
            .health
            .latest_report(node)
            .map_or(&[][..], |health| &health.warnings);
        let now = report
            .health
            .iter()
            .filter(|health| health.warnings.len() > before.len())
            .flat_map(|health| &health.warnings);
        let had_trouble = self
            .sessions
            .agents
            .get(node)
            .is_some_and(|agent| !agent.error.is_empty());
        let trouble = Some(&report.trouble).filter(|text| !text.is_empty() && !had_trouble);
        let new = now.filter(|text| !before.contains(text)).chain(trouble);
        self.outputs
            .extend(new.map(|text| Output::Notice(Notice::Warning(node.clone(), text.clone()))));
    }

    pub(super) fn add_warnings(&self, sessions: &mut [v1::NodeSession]) {
        let mut of_traffic = self.traffic.warnings_by_node();
        for session in sessions {
            let node = Name::from(&session.node);
            session
                .warnings
                .extend(self.calico_warnings.get(&node).cloned());
            session
                .warnings
                .extend(of_traffic.remove(&node).into_iter().flatten());
        }
    }
}
