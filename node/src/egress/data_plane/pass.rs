//! One pass of the data plane. Its steps are ordered so that an IP gets no packet before its
//! conntrack entries and its SNAT rules exist.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use tracing::{debug, info};

use super::{DataPlane, RESOLVE_TIMEOUT};
use crate::egress::announce::{Claim, Phase};
use crate::egress::checks::{self, Settings};
use crate::egress::desired_state::DesiredState;
use crate::egress::fence::Leased;
use crate::egress::forwarder::Forwarder;
use crate::egress::options::GatewayOptions;
use crate::egress::plan::Plan;
use crate::egress::routing::Routing;
use crate::egress::tables;
use crate::netlink::bridge_ports;
use crate::netlink::conntrack::Connection;
use crate::netlink::network::Network;
use crate::netlink::nft::Count;

/// How long the Node warns after its rules were deleted.
const FLUSH_WARNING_DURATION: Duration = Duration::from_mins(1);
const FLUSH_MESSAGE: &str = "another program has deleted the agent's nftables rules, as `nft flush ruleset` does: egress \
                       traffic was lost or had the wrong source until the agent restored them";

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
        self.release_unassigned(orders)?;
        self.suspend_without_lease(orders)?;
        self.read_network(orders)?;

        // Rules that are built from incomplete routes would give selected Pods a wrong source.
        if orders.has_routes {
            self.apply_desired_state(options, orders)
        } else {
            debug!("no leader has listed the Pods yet; keeping the inherited rules");
            self.keep_inherited_state()
        }
    }

    /// Releases the unassigned IPs, and reports that at once, because another Node waits for it.
    fn release_unassigned(&mut self, orders: &DesiredState) -> io::Result<()> {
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
        if released.is_empty() {
            return Ok(());
        }

        let hand_overs = exported?.into_iter().filter_map(|(address, connections)| {
            Some(
                ended
                    .remove(&address)?
                    .continuity
                    .into_hand_over(address, &connections),
            )
        });
        let hand_overs: Vec<_> = hand_overs.collect();
        let connections: usize = hand_overs
            .iter()
            .map(|hand_over| hand_over.connections.len())
            .sum();

        self.failpoints.stop_if_set("released");
        self.reporter
            .send_status(&self.claims, &self.network, hand_overs);
        info!(addresses = ?released, connections, took_ms = began.elapsed().as_millis(), "released egress IPs");
        Ok(())
    }

    /// Without a lease the Node keeps neither addresses nor SNAT, so that it stays silent even if
    /// the fence is flushed. It hands its connections over to itself.
    fn suspend_without_lease(&mut self, orders: &DesiredState) -> io::Result<()> {
        if self.leased == Leased::All || self.leased == self.claims.leased {
            return Ok(());
        }

        debug!("the Node has no lease; suspending its egress IPs");

        // This does not wait for a transaction.
        for (address, claim) in &mut self.claims.all {
            claim.interface.take_if(|_| !self.leased.covers(*address));
        }
        let network = Network::read(&self.route)?;
        let kept = network
            .agent_addresses()
            .map(|own| (own.network.addr(), own.link))
            .filter(|(address, _)| self.leased.covers(*address))
            .collect();
        self.claims
            .reconcile_addresses(&self.route, &network, &kept)?;

        let hosted = self
            .claims
            .list_leased()
            .map(|(address, _)| address)
            .filter(|address| self.claims.leased.covers(*address) && !self.leased.covers(*address))
            .collect();
        for (address, connections) in self.export_connections(&hosted, orders)? {
            self.claims
                .all
                .entry(address)
                .and_modify(|claim| claim.continuity.suspend(connections));
        }
        self.claims.leased.clone_from(&self.leased);
        Ok(())
    }

    fn export_connections(
        &self,
        addresses: &BTreeSet<IpAddr>,
        orders: &DesiredState,
    ) -> io::Result<BTreeMap<IpAddr, Vec<Connection>>> {
        match &self.forwarder {
            Some(forwarder) if !addresses.is_empty() => {
                forwarder.export_connections(&self.netfilter, &self.node, orders, addresses)
            }
            _ => Ok(BTreeMap::new()),
        }
    }

    fn read_network(&mut self, orders: &DesiredState) -> io::Result<()> {
        let mut network = Network::read(&self.route)?;
        let nodes = orders.nodes.values().flatten().copied().collect();
        network.outward_veths = bridge_ports::find_outward_veths(&self.route, &network, &nodes)?;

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

        let is_resolving = bridge_ports::resolve_next_hops(&network, &nodes);
        self.resolving_since =
            is_resolving.then(|| self.resolving_since.unwrap_or_else(Instant::now));
        self.network = network;
        Ok(())
    }

    /// Keeps the previous agent's tables until a leader has listed the Pods, unless the fence was
    /// removed.
    fn keep_inherited_state(&mut self) -> io::Result<()> {
        // Without the fence, nothing would silence an inherited IP when the lease expires.
        if tables::read_fence_checks(&self.netfilter)?.is_empty() {
            self.claims.all.clear();
        }

        let mut kept = self.claims.inherited();
        kept.retain(|(address, _)| self.leased.covers(*address));
        self.claims
            .reconcile_addresses(&self.route, &self.network, &kept)?;
        self.claims.leased.clone_from(&self.leased);

        tables::end_floating_mappings(
            &self.netfilter,
            self.ties.list_ended(&self.network).collect(),
        )?;
        match self.forwarder {
            Some(_) => self.cold_start.restore_tables(
                &self.netfilter,
                &self.options,
                &self.network,
                &self.state,
            ),
            None => Ok(()),
        }
    }

    fn apply_desired_state(
        &mut self,
        options: &GatewayOptions,
        orders: &mut DesiredState,
    ) -> io::Result<()> {
        self.cold_start.save_checkpoint(orders);

        let mut routing = self.program_routes(orders)?;
        let mtu = routing
            .tunnel
            .as_ref()
            .and_then(|tunnel| tunnel.as_ref().ok())
            .copied();
        let links = self.check_links(&routing, orders);

        let exits = std::mem::take(&mut routing.exits);
        let exits = self
            .claims
            .claim_assigned(orders, &self.network, exits, &self.leased);
        self.claims
            .send_frames(&self.lan, Instant::now(), |_, claim| {
                claim.phase == Claim::PROBING
            });
        let taken = self.list_cleared();

        let network = self.network.clone();
        let mut plan = Plan::new(&self.node, options, orders, &network, exits);
        let mut floating = self.ties.reconcile(&self.route, &network, orders)?;
        floating
            .guards
            .retain(|_, guard| guard.port.is_none() || tables::can_filter_bridges(&self.netfilter));
        plan.apply_floating(floating);
        if let Some(forwarder) = &self.forwarder {
            // A Pod's interface comes and goes without an order.
            self.is_settled &= forwarder.has_floating_plan(&plan.floating);
        }

        self.import_connections(&mut plan, &taken)?;
        self.write_tables(&plan, mtu)?;
        self.stop_at_failpoint("mapped", &taken);

        // Such an address stays fenced until the pass after its removal.
        let has_leftovers = plan
            .held_ips()
            .any(|address| !plan.exits.contains_key(&address));
        if has_leftovers {
            debug!("keeping removed IPs fenced until the next pass");
            self.failpoints.stop_if_set("unmapped");
        }
        self.install_addresses(&plan, &taken)?;
        self.has_removed_peer = plan.held_ips().any(|address| {
            !plan.exits.contains_key(&address) && plan.floating.peers.ranges.contains(address)
        });

        if let Some(forwarder) = &mut self.forwarder {
            forwarder.sweep_connections(&self.netfilter, &plan, mtu)?;
        }
        if !self.is_settled {
            self.record_plan(&plan);
        }
        self.is_settled = !has_leftovers;

        if let Some(forwarder) = &mut self.forwarder {
            forwarder.renew_holds(&self.netfilter, &plan)?;
        }
        self.check_health(&plan, &routing)?;
        self.read_counters(&plan)
            .and(routing.tunnel.transpose())
            .and(links)
    }

    fn program_routes(&mut self, orders: &DesiredState) -> io::Result<Routing> {
        let changes = self.route.changes();
        let link = self.claims.advertiser.link_name();
        let forwards = self.forwarder.is_some();

        let routing = self.state.time_step("routes", || {
            Routing::reconcile(
                &self.route,
                &mut self.network,
                &self.node,
                &self.options,
                link,
                orders,
                forwards,
            )
        })?;

        let has_changed = self.route.changes() != changes;
        debug!(has_changed, "reconciled the routes");
        self.record_repair_if("routes", has_changed);
        Ok(routing)
    }

    /// Fails while the link of an IP has no carrier, even after the IP has moved, so that the IP
    /// does not return.
    fn check_links(&mut self, routing: &Routing, orders: &DesiredState) -> io::Result<()> {
        let pooled = routing
            .exits
            .iter()
            .filter(|(address, _)| orders.assignments[*address].epoch != 0);
        self.dead_links
            .extend(pooled.filter_map(|(_, exit)| Some(exit.as_ref().ok()?.link)));

        let network = &self.network;
        self.dead_links
            .retain(|link| network.links.contains_key(link) && !network.has_carrier(*link));
        // A failed pass would cost the floating IPs their lease. The pool's own check moves the others.
        let has_floating_ips = orders
            .floating
            .values()
            .any(|target| !target.uid.is_empty());
        let dead = self
            .dead_links
            .first()
            .filter(|_| !has_floating_ips)
            .map(|link| &network.links[link].name);
        dead.map_or(Ok(()), |name| {
            Err(io::Error::other(format!(
                "the interface {name} is down: it has no carrier"
            )))
        })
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

    fn import_connections(&mut self, plan: &mut Plan, taken: &[IpAddr]) -> io::Result<()> {
        let Some(forwarder) = &mut self.forwarder else {
            return Ok(());
        };
        forwarder.remove_leftovers(&self.netfilter, plan)?;

        if forwarder.import_connections(&self.netfilter, plan, &mut self.claims)?
            && !taken.is_empty()
        {
            self.failpoints.stop_if_set("imported");
        }
        forwarder.choose_ports(plan, &mut self.claims);
        Ok(())
    }

    fn write_tables(&mut self, plan: &Plan, mtu: Option<u32>) -> io::Result<()> {
        let changes = self.netfilter.changes();
        let was_missing = match &mut self.forwarder {
            Some(forwarder) => forwarder.write_tables(&self.netfilter, plan, mtu)?,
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
    fn install_addresses(&mut self, plan: &Plan, taken: &[IpAddr]) -> io::Result<()> {
        self.claims.floating = plan.orders.list_local_floating_ips().collect();

        let pooled = plan
            .leased_ips()
            .map(|address| (address, plan.exits[&address].link))
            .collect();
        let has_changed = self.state.time_step("addresses", || {
            self.claims
                .reconcile_addresses(&self.route, plan.network, &pooled)
        })?;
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
            info!(addresses = ?hosted, "hosting egress IPs");
        }
        if let Some(forwarder) = &self.forwarder {
            forwarder.measure(&self.netfilter, plan);
        }
        Ok(())
    }

    fn record_plan(&mut self, plan: &Plan) {
        self.reporter.record_plan(plan, self.dequeued);

        if self.forwarder.is_some() {
            self.reporter.choose_peers(&self.node, plan);
            let routes = self.state.readings().routes.clone();
            self.saved_routes.save(routes);
        }
    }

    fn check_health(&mut self, plan: &Plan, routing: &Routing) -> io::Result<()> {
        self.gateways.choose_targets(&self.node, plan);
        let gateways = self.gateways.list_findings();
        let tunnel_error = routing
            .tunnel
            .as_ref()
            .and_then(|tunnel| tunnel.as_ref().err());
        let settings = Settings {
            sysctl: &checks::read_sysctl,
            silent_gateways: &gateways.unconfirmed,
            advertising: self.claims.advertiser.status(Instant::now()),
            forwarding: self
                .forwarder
                .is_some()
                .then(|| Forwarder::read_settings(&self.netfilter, tunnel_error))
                .transpose()?,
            vlan_errors: &routing.vlan_errors,
        };
        self.state.readings().has_no_restart_helper = settings.advertising.has_no_restart_helper;

        let mapped = plan.mapped_floating_ips().map(|(address, _)| address);
        let mut mappings = plan.orders.digest_mappings(mapped);
        mappings.warnings = plan.list_floating_warnings(&self.drops.inbound);
        self.reporter.next.mappings = Some(mappings);

        let health = self
            .reporter
            .next
            .report
            .health
            .insert(plan.check_health(&self.node, &settings));
        health.gateway_faults = gateways.faults;
        if self
            .resolving_since
            .is_none_or(|since| since.elapsed() > RESOLVE_TIMEOUT)
        {
            health.warnings.extend(plan.check_bridge_uplinks());
        }
        health.warnings.extend(plan.floating.describe_unguarded());
        health.warnings.extend(self.drops.describe_untracked());
        health
            .warnings
            .extend(self.claims.advertiser.describe_short_routes());
        health
            .warnings
            .extend(self.claims.describe_duplicates(Instant::now()));
        if self
            .last_flush
            .is_some_and(|at| at.elapsed() < FLUSH_WARNING_DURATION)
        {
            health.warnings.push(FLUSH_MESSAGE.to_owned());
        }
        Ok(())
    }

    fn read_counters(&self, plan: &Plan) -> io::Result<()> {
        if self.forwarder.is_some() {
            return tables::read_counters(&self.netfilter, plan, &self.state);
        }

        // Cilium's traffic passes no counter of ours.
        let hosted = plan.exits.keys().map(|address| {
            (
                *address,
                (
                    plan.orders.assignments[address].egress.clone(),
                    Count::default(),
                ),
            )
        });
        self.state.readings().sent = hosted.collect();
        Ok(())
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
