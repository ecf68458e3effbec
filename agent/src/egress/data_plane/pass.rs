//! One pass of the data plane. Its steps are ordered so that an IP gets no packet before its
//! conntrack entries and its SNAT rules exist.
//!
//! An error that a step returns withdraws the Node. See [`crate::egress::faults`] for all others.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Instant;

use holdfast_api::ports::TUPLE_LIFETIME;
use holdfast_api::v1;
use tracing::{debug, info};

use super::DataPlane;
use crate::egress::announce::{Claim, Phase};
use crate::egress::desired_state::DesiredState;
use crate::egress::faults::Scope;
use crate::egress::fence::Leased;
use crate::egress::forwarder::Forwarder;
use crate::egress::options::GatewayOptions;
use crate::egress::plan::Plan;
use crate::egress::routing::Routing;
use crate::egress::{hand_over, tables};
use crate::netlink::bridge_ports;
use crate::netlink::conntrack::Connection;
use crate::netlink::network::Network;

impl DataPlane {
    pub(super) fn reconcile(&mut self) -> io::Result<()> {
        self.state.readings().updating_since = (!self.is_settled).then(Instant::now);

        // A plan borrows these two and a copy of the network, while the steps change everything
        // else.
        let mut orders = std::mem::take(&mut self.orders);
        let options = self.options.clone();
        let result = self.run_steps(&options, &mut orders);
        self.orders = orders;

        self.state.readings().updating_since = None;
        result
    }

    fn run_steps(&mut self, options: &GatewayOptions, orders: &mut DesiredState) -> io::Result<()> {
        self.report_upgrade(orders);
        self.release_unassigned(orders);
        self.suspend_without_lease(orders)?;
        self.read_network(&orders.list_node_ips())?;
        if self.forwarder.is_some() {
            self.renew_timers(orders);
            self.report_waiting(orders);
        }

        // Rules that are built from incomplete routes would interrupt selected Pods.
        if orders.has_routes {
            self.apply_desired_state(options, orders)
        } else {
            debug!("no leader has listed the Pods yet; keeping the inherited rules");
            self.keep_inherited_state(orders)
        }
    }

    /// COMPAT(0.7.0): that leader sends no serial.
    fn report_upgrade(&mut self, orders: &DesiredState) {
        if orders.has_routes && orders.ports_serial == 0 {
            self.upgraded_at = Some(Instant::now());
        }
        let is_upgrading = self
            .upgraded_at
            .is_some_and(|at| at.elapsed() < TUPLE_LIFETIME);
        self.reporter.next.report.is_upgrading = is_upgrading;
    }

    /// Releases the unassigned IPs, and reports that at once, because another Node waits for it.
    fn release_unassigned(&mut self, orders: &DesiredState) {
        let began = Instant::now();
        self.claims.follow_epochs(orders);
        let released: BTreeSet<_> = self
            .claims
            .list_leased()
            .filter(|(ip, claim)| orders.has_withdrawn(*ip, claim.epoch))
            .map(|(ip, _)| ip)
            .collect();

        // An IP whose export fails is released all the same, and its next Node gets no connections.
        let exported = self.export_connections(&released, orders);
        let mut ended = self.claims.remove_withdrawn(orders);
        if ended.is_empty() {
            return;
        }

        // A floating IP leaves only when its Pod has gone, so no Node could continue its connections.
        let (floating, exported): (BTreeMap<_, _>, _) = exported
            .into_iter()
            .partition(|(address, _)| ended.get(address).is_some_and(|claim| claim.is_floating));
        let empty = floating.into_keys().map(|address| v1::HandOver {
            address: address.to_string(),
            ..v1::HandOver::default()
        });

        let known = hand_over::add_heard_tuples(exported).into_iter();
        let find_uid = |pod| self.forwarder.as_ref()?.find_owner(pod);
        let hand_overs = known.filter_map(|(address, known)| {
            let claim = ended.remove(&address)?;
            Some(claim.continuity.into_hand_over(address, known, find_uid))
        });
        let mut hand_overs: Vec<_> = hand_overs.chain(empty).collect();

        let unhosted = ended.into_iter();
        hand_overs.extend(unhosted.filter_map(|(ip, claim)| claim.continuity.pass_on(ip)));
        if released.is_empty() {
            return self
                .reporter
                .send_status(&self.claims, &self.network, hand_overs);
        }

        let connections: usize = hand_overs
            .iter()
            .map(|hand_over| hand_over.connections.len())
            .sum();

        self.failpoints.stop_if_set("released");
        self.reporter
            .send_status(&self.claims, &self.network, hand_overs);
        info!(addresses = ?released, connections, took_ms = began.elapsed().as_millis(), "released IPs");
    }

    /// Without a lease the Node keeps neither addresses nor SNAT, so that it stays silent even if
    /// the fence is flushed. It hands its connections over to itself.
    fn suspend_without_lease(&mut self, orders: &DesiredState) -> io::Result<()> {
        if self.leased == Leased::All || self.leased == self.claims.leased {
            return Ok(());
        }

        debug!("the Node has no lease; suspending its IPs");

        // This does not wait for a transaction.
        for (address, claim) in &mut self.claims.all {
            if !self.leased.covers(*address) {
                claim.interface = None;
                claim.has_lapsed = true;
                claim.continuity.listen_again();
            }
        }
        let network = Network::read(&self.route)?;
        let kept = network
            .agent_addresses()
            .map(|own| (own.network.addr(), own.link))
            .filter(|(address, _)| self.leased.covers(*address))
            .collect();
        self.claims
            .reconcile_addresses(&self.route, &network, &kept, &mut self.faults);

        let hosted = self
            .claims
            .list_leased()
            .map(|(address, _)| address)
            .filter(|address| self.claims.leased.covers(*address) && !self.leased.covers(*address))
            .collect();
        for (address, connections) in self.export_connections(&hosted, orders) {
            let find_uid = |pod| self.forwarder.as_ref()?.find_owner(pod);
            self.claims
                .all
                .entry(address)
                .and_modify(|claim| claim.continuity.suspend(connections, find_uid));
        }
        self.claims.leased.clone_from(&self.leased);
        Ok(())
    }

    fn export_connections(
        &mut self,
        addresses: &BTreeSet<IpAddr>,
        orders: &DesiredState,
    ) -> BTreeMap<IpAddr, Vec<Connection>> {
        let Some(forwarder) = &self.forwarder else {
            return BTreeMap::new();
        };
        if addresses.is_empty() {
            return BTreeMap::new();
        }

        let exported = forwarder.export_connections(&self.netfilter, &self.node, orders, addresses);
        self.faults
            .tolerate("an IP has left without its connections", exported)
            .unwrap_or_default()
    }

    pub(super) fn read_network(&mut self, nodes: &BTreeSet<IpAddr>) -> io::Result<()> {
        let mut network = Network::read(&self.route)?;
        network.outward_veths = bridge_ports::find_outward_veths(&self.route, &network, nodes)?;

        // A bridge forgets what it has learnt when a port loses carrier.
        let is_port = |link: &&u32| {
            network
                .links
                .get(link)
                .is_some_and(|link| link.master.is_some())
        };
        network
            .outward_veths
            .extend(self.network.outward_veths.iter().filter(is_port));
        self.is_settled &= network.outward_veths == self.network.outward_veths;

        let is_resolving = bridge_ports::resolve_next_hops(&network, nodes);
        self.resolving_since =
            is_resolving.then(|| self.resolving_since.unwrap_or_else(Instant::now));
        self.network = network;
        Ok(())
    }

    /// Keeps the previous agent's tables until a leader has listed the Pods, unless the fence was
    /// removed.
    fn keep_inherited_state(&mut self, orders: &DesiredState) -> io::Result<()> {
        // Without the fence, nothing would silence an inherited IP when the lease expires.
        if tables::read_fence_checks(&self.netfilter)?.is_empty() {
            self.claims.all.clear();
        }

        let mut kept = self.claims.inherited();
        kept.retain(|(address, _)| self.leased.covers(*address));
        self.claims
            .reconcile_addresses(&self.route, &self.network, &kept, &mut self.faults);
        self.claims.leased.clone_from(&self.leased);

        if self.forwarder.is_some() {
            self.write_tables_without_leader(orders)?;
        }
        Ok(())
    }

    fn apply_desired_state(
        &mut self,
        options: &GatewayOptions,
        orders: &mut DesiredState,
    ) -> io::Result<()> {
        let Routing { tunnel_mtu, exits } = self.program_routes(orders)?;
        let exits = self
            .claims
            .claim_assigned(orders, &self.network, exits, &self.leased);
        self.claims
            .send_frames(&self.lan, Instant::now(), |_, claim| {
                claim.phase == Claim::PROBING
            });
        if !self.is_settled {
            self.checkpoint.save_epochs(self.claims.list_probed());
        }
        let taken = self.list_cleared();

        let network = self.network.clone();
        let mut plan = Plan::new(&self.node, options, orders, &network, exits);
        plan.tunnel_mtu = tunnel_mtu;
        plan.filters_bridges =
            self.forwarder.is_some() && tables::can_filter_bridges(&self.netfilter);
        plan.apply_floating();

        self.program_scopes(&mut plan, &taken)?;
        self.stop_at_failpoint("mapped", &taken);

        // Such an address stays fenced until the pass after its removal.
        let has_leftovers = plan
            .held_ips()
            .any(|address| !plan.exits.contains_key(&address));
        if has_leftovers {
            debug!("keeping removed IPs in the lease filter until the next pass");
            self.failpoints.stop_if_set("unmapped");
        }
        self.install_addresses(&plan, &taken);
        self.has_removed_peer = plan.held_ips().any(|address| {
            !plan.exits.contains_key(&address) && plan.floating.peers.ranges.contains(address)
        });

        if let Some(forwarder) = &mut self.forwarder {
            forwarder.sweep_connections(&self.netfilter, &plan, &mut self.faults);
        }
        self.moved_ips.record_written(&self.commands);
        if !self.is_settled {
            self.record_plan(&plan);
        }
        self.is_settled = !has_leftovers;

        self.report_health(&plan);
        Ok(())
    }

    fn program_routes(&mut self, orders: &DesiredState) -> io::Result<Routing> {
        let changes = self.route.changes();
        let link = self.claims.advertiser.link_name();

        let routing = self.state.time_step("routes", || {
            Routing::reconcile(
                &self.route,
                &mut self.network,
                &self.node,
                &self.options,
                link,
                orders,
                &mut self.faults,
            )
        })?;

        let has_changed = self.route.changes() != changes;
        debug!(has_changed, "reconciled the routes");
        self.record_repair_if("routes", has_changed);
        Ok(routing)
    }

    /// The IPs that this pass begins to host.
    fn list_cleared(&self) -> Vec<IpAddr> {
        let is_clear = |address, claim: &Claim| {
            claim.phase == Phase::Clear && (self.leased.covers(address) || claim.epoch == 0)
        };
        self.claims
            .all
            .iter()
            .filter(|(address, claim)| is_clear(**address, claim))
            .map(|(address, _)| *address)
            .collect()
    }

    /// Programs conntrack and nftables. The plan loses the scopes for which that fails, and their
    /// claims start again.
    fn program_scopes(&mut self, plan: &mut Plan, taken: &[IpAddr]) -> io::Result<()> {
        let mut has_imported = false;
        let wanted: BTreeSet<IpAddr> = plan.exits.keys().copied().collect();
        if let Some(forwarder) = &mut self.forwarder {
            has_imported = forwarder.prepare_connections(
                &self.netfilter,
                plan,
                &mut self.claims,
                &mut self.faults,
            );
            if has_imported && !taken.is_empty() {
                self.failpoints.stop_if_set("imported");
            }
            forwarder.choose_ports(plan, &self.claims);
        }
        self.write_tables(plan)?;

        for (address, claim) in &mut self.claims.all {
            if plan.exits.contains_key(address) {
                claim.continuity.record_rules();
            } else if wanted.contains(address) {
                claim.continuity.listen_again();
            } else {
                claim.continuity.forget_connections();
            }
        }

        for address in wanted {
            if !plan.exits.contains_key(&address)
                && let Some(why) = self.faults.find(Scope::Ip(address))
                && let Some(claim) = self.claims.all.get_mut(&address)
            {
                claim.fail(why.to_owned(), Instant::now());
                // Only a full sweep finds the imported entries of an IP that never had rules.
                if has_imported && let Some(forwarder) = &mut self.forwarder {
                    forwarder.request_full_sweep();
                }
            }
        }
        Ok(())
    }

    fn write_tables(&mut self, plan: &mut Plan) -> io::Result<()> {
        // The tables follow a new link, which is no repair.
        let links_digest = plan.digest_links();
        self.is_settled &= std::mem::replace(&mut self.links_digest, links_digest) == links_digest;

        let changes = self.netfilter.changes();
        let was_missing = match &mut self.forwarder {
            Some(forwarder) => {
                let closed = forwarder.list_closed();
                let was_missing =
                    forwarder.write_tables(&self.netfilter, plan, &mut self.faults)?;

                // A scope opens or closes without an order.
                self.is_settled &= forwarder.list_closed() == closed;
                was_missing
            }
            None => self
                .state
                .time_step("tables", || tables::write_fence_only(&self.netfilter, plan))?,
        };
        let has_written = self.netfilter.changes() != changes;
        debug!(has_changed = has_written, "reconciled the nftables rules");

        // A flush also ends the lease, which clears `is_settled`.
        if (self.is_settled && has_written) || (was_missing && self.state.pods.borrow().is_some()) {
            self.state.record_repair("tables");
            self.forwarder
                .iter_mut()
                .for_each(Forwarder::request_full_sweep);
            self.last_flush = was_missing.then(Instant::now).or(self.last_flush);
        }
        if has_written {
            self.backlog.record_transaction(Instant::now());
        }
        self.has_rules = true;
        self.reporter.next.guarded_ips = Some(plan.floating.guards.keys().copied().collect());
        Ok(())
    }

    /// Adds the addresses to their interfaces, and announces those that are `taken` in this pass.
    fn install_addresses(&mut self, plan: &Plan, taken: &[IpAddr]) {
        self.claims
            .set_floating(plan.orders.list_local_floating_ips().collect());

        let pooled = plan
            .leased_ips()
            .map(|address| (address, plan.exits[&address].link))
            .collect();
        let has_changed = self.state.time_step("addresses", || {
            self.claims
                .reconcile_addresses(&self.route, plan.network, &pooled, &mut self.faults)
        });
        debug!(has_changed, "reconciled the addresses");
        self.record_repair_if("addresses", has_changed);
        self.stop_at_failpoint("addressed", taken);

        // The kernel may have rejected an address, which blocks its claim.
        let hosted = self.list_cleared();
        for address in &hosted {
            self.claims
                .all
                .entry(*address)
                .and_modify(Claim::start_announcing);
        }
        self.claims
            .send_frames(&self.lan, Instant::now(), |_, claim| claim.is_hosted());
        self.claims.leased.clone_from(&self.leased);
        self.stop_at_failpoint("announced", taken);

        if !hosted.is_empty() {
            // The Nodes of the Pods wait for this to tickle them, so it does not wait for the
            // sweep.
            self.reporter
                .send_status(&self.claims, plan.network, Vec::new());
            let (egress, floating) = plan.orders.split_by_kind(hosted.iter().copied());
            if !egress.is_empty() {
                info!(addresses = ?egress, "hosting egress IPs");
            }
            if !floating.is_empty() {
                info!(addresses = ?floating, "hosting floating IPs");
            }
        }
        if let Some(forwarder) = &self.forwarder {
            forwarder.measure(plan);
        }
    }

    fn record_plan(&mut self, plan: &Plan) {
        self.reporter.record_plan(&self.node, plan, self.dequeued);

        if self.forwarder.is_some() {
            self.reporter.choose_peers(&self.node, plan);
            let routes = self.state.readings().routes.clone();
            self.saved_routes.save(routes);
        }
    }

    /// A change to a kernel that had the desired state undoes that of another program.
    fn record_repair_if(&self, what: &'static str, has_changed: bool) {
        if self.is_settled && has_changed {
            self.state.record_repair(what);
        }
    }

    fn stop_at_failpoint(&self, step: &str, taken: &[IpAddr]) {
        if !taken.is_empty() {
            self.failpoints.stop_if_set(step);
        }
    }
}
