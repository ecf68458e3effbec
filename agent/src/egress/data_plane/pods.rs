//! The data plane's steps for new and ended Pods. They need no transaction and no leader.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Instant;

use holdfast_api::v1;
use tracing::{info, warn};

use super::DataPlane;
use crate::egress::fence::Leased;
use crate::egress::identity::LocalPods;
use crate::egress::plan::Plan;
use crate::egress::ruleset::{Command, HOLD, INET, SELECTED, TIMERS, TUNNEL, Timer, WAITING};
use crate::egress::{desired_state::DesiredState, tables};
use crate::netlink::nft::{self, KernelTable};

impl DataPlane {
    /// Learns from the tables that this agent has found whether unidentified Pods wait already.
    pub(super) fn inherit_hold(&mut self, inherited: &KernelTable) -> io::Result<()> {
        let ties = &mut self.identifier.ties;
        ties.has_closing_rules = inherited.has_chain(HOLD);
        let timer = nft::look_up_elements(&self.netfilter, INET, TIMERS, [Timer::Hold as u32])?;
        ties.is_closed = inherited.is_empty() || (ties.has_closing_rules && !timer.is_empty());

        // The checkpoint is lost.
        if ties.has_closing_rules && self.orders.nodes.is_empty() {
            self.orders.selectors.kinds = v1::topology::Selectors {
                has_egresses: true,
                has_floating_pools: true,
            };
        }
        Ok(())
    }

    /// Identifies the Pods if that is due, and returns whether it was. With `is_urgent`, the result
    /// joins a transaction that is due anyway.
    pub(super) fn follow_pods(&mut self, is_urgent: bool, now: Instant) -> bool {
        let has_news = std::mem::take(&mut self.has_pod_news);
        if has_news {
            self.identifier.record_news(now);
        }

        let is_due = has_news
            || self
                .identifier
                .next_deadline()
                .is_some_and(|due| due <= now);
        if is_due && self.forwarder.is_some() {
            self.identify_pods(is_urgent, now);
        }
        is_due
    }

    fn identify_pods(&mut self, is_urgent: bool, now: Instant) {
        let nodes = self.orders.list_node_ips();
        if let Err(error) = self.read_network(&nodes) {
            warn!(%error, will_retry = true, "cannot identify new Pods");
            self.identifier.postpone(now);
            return;
        }

        let pods = self.identifier.identify(
            &self.route,
            &self.network,
            &self.options,
            &self.orders.describe_cluster(&self.node),
            tables::can_filter_bridges(&self.netfilter),
            now,
        );
        self.commands.send(Command::Renew(Timer::Hold));
        self.reporter
            .next
            .sandboxes
            .addresses
            .clone_from(&self.identifier.recorded);
        self.reporter.next.questions = self.identifier.ties.questions();

        self.admit_by_ip(&pods);
        if pods != self.pods {
            self.backlog
                .push_pods(pods.clone(), &self.orders, is_urgent, now);
            self.pods = pods;
        }
        self.checkpoint.save_pods(&self.orders, &self.identifier);
    }

    /// Does for the Pods behind a shared link what a tag does for the others.
    fn admit_by_ip(&self, pods: &LocalPods) {
        let list = |pods: &LocalPods| -> BTreeSet<IpAddr> {
            let by_ip = pods
                .by_ip
                .iter()
                .filter(|(_, pod)| pod.interface.is_none() && pod.is_open());
            by_ip.map(|(address, _)| *address).collect()
        };
        let [before, now] = [&self.pods, pods].map(list);

        for address in before.difference(&now) {
            self.commands.send(Command::EndAdmission(*address));
        }

        // An admission expires, and without a leader's routes the tables do not follow it.
        let has_routes = self.orders.has_routes;
        for address in now.iter().filter(|it| !has_routes || !before.contains(it)) {
            self.commands.send(Command::Admit(*address));
        }
    }

    /// A Node that is cut off from a working leader would miss the moves of floating IPs.
    pub(super) fn renew_timers(&self, orders: &DesiredState) {
        self.commands.send(Command::Renew(Timer::Hold));
        if orders.has_routes && self.leased == Leased::All {
            self.commands.send(Command::Renew(Timer::FloatingMap));
        }
    }

    pub(super) fn report_waiting(&mut self, orders: &DesiredState) {
        let dropped = nft::read_expiries(&self.netfilter, INET, WAITING);
        let dropped = self
            .faults
            .tolerate("the Pods that wait are not counted", dropped);
        let new = self
            .waiting
            .update(dropped.unwrap_or_default().into_keys(), &self.pods);
        self.state.waits.inc_by(new);

        let waiting: Vec<String> = self
            .waiting
            .list(&self.pods, orders)
            .map(|pod| pod.to_string())
            .collect();
        self.state.readings().waiting = waiting.len();
        self.reporter.next.sandboxes.waiting = waiting;
    }

    /// Keeps the tables in line with the Pods until a leader has listed them.
    pub(super) fn write_tables_without_leader(&mut self, orders: &DesiredState) -> io::Result<()> {
        let inet = KernelTable::read(&self.netfilter, INET)?;
        let network = self.network.clone();
        let options = self.options.clone();
        let mut plan = Plan::new(&self.node, &options, orders, &network, BTreeMap::new());
        plan.filters_bridges = tables::can_filter_bridges(&self.netfilter);

        // Only a leader's tables have a tunnel or an egress IP.
        let is_from_leader = !inet.is_empty()
            && (inet.set_elements("carried").next().is_some()
                || !KernelTable::read(&self.netfilter, TUNNEL)?.is_empty());
        if is_from_leader {
            self.remove_previous_pods(&inet, orders)?;
        }
        if orders.nodes.is_empty() {
            return Ok(());
        }

        if !is_from_leader {
            tables::write_tables(&self.netfilter, &plan, &BTreeMap::new())?;
            self.state.readings().has_tables = true;
            self.state.pods.send_modify(|_| ());
        } else if inet.has_chain(HOLD) {
            tables::write_hook_tables(&self.netfilter, &plan)?;
        }
        Ok(())
    }

    /// Removes the selected Pods whose IPs other Pods have now from the previous agent's tables.
    fn remove_previous_pods(
        &mut self,
        inet: &KernelTable,
        orders: &DesiredState,
    ) -> io::Result<()> {
        let Some(forwarder) = &mut self.forwarder else {
            return Ok(());
        };

        let is_taken = |address: &IpAddr| {
            orders.pods.by_ip.get(address).is_some_and(|pod| {
                forwarder
                    .find_owner(*address)
                    .map_or(pod.is_open(), |uid| uid != pod.uid)
            })
        };
        let selected = inet.set_elements(SELECTED).map(|(address, _)| address);
        let taken: BTreeSet<IpAddr> = selected.filter(is_taken).collect();
        if taken.is_empty() {
            return Ok(());
        }

        info!(pods = ?taken, "other Pods have the IPs of selected ones; removing their rules");
        forwarder.end_pods(&self.netfilter, &taken)?;
        tables::remove_pods(&self.netfilter, &taken)?;

        let is_kept =
            |route: &v1::PodRoute| route.address.parse().is_ok_and(|pod| !taken.contains(&pod));
        self.state.readings().routes.retain(is_kept);
        Ok(())
    }
}
