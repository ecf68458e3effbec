//! The part of the data plane that forwards the Pods' traffic: steering, SNAT, conntrack and their
//! measurement.
//!
//! An agent that only hosts IPs for Cilium has none.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use holdfast_api::v1;
use netlink_packet_netfilter::NetfilterProtoFamily;
use tracing::info;

use super::announce::Claim;
use super::checks::Forwarding;
use super::claims::Claims;
use super::closed_scopes::ClosedScopes;
use super::commands::Commands;
use super::connections::{self, ConntrackSweeper};
use super::desired_state::{DesiredState, key_by_address};
use super::faults::{Faults, Scope};
use super::floating::FloatingPlan;
use super::plan::{FullBlock, Plan};
use super::ruleset::{self, SelectedTraffic};
use super::state::State;
use super::traffic::{TargetSender, Targets};
use super::{hand_over, heard, tables};
use crate::netlink::conntrack::Connection;
use crate::netlink::nft::{self, KernelTable, TableId};
use crate::netlink::socket::Netlink;

const FIREWALLD: TableId = TableId(NetfilterProtoFamily::Inet, "firewalld");
/// The effect of a failure to update conntrack.
const STALE_CONNECTIONS: &str = "open connections may stall, or keep their previous egress IP";

pub struct Forwarder {
    state: Arc<State>,
    closed: ClosedScopes,
    sweeper: ConntrackSweeper,
    /// The egress IPs whose conntrack entries are those of the present hosting.
    carried: BTreeSet<IpAddr>,
    /// Those of them that are not floating.
    egress_ips: BTreeSet<IpAddr>,
    commands: Commands,
    /// Whether the kernel has the rules that keep heard tuples.
    can_remember: bool,
    /// Whether the last pass got through its sweep, which leaves no entry of a pool's other IPs.
    is_swept: bool,
    /// The UID of each selected Pod in the last tables.
    owners: BTreeMap<IpAddr, String>,
    /// As of the last sweep. `None` if any connection to a floating IP may be stale.
    floating: Option<FloatingPlan>,
    monitor: TargetSender,
    full_blocks: BTreeSet<FullBlock>,
    /// The traffic that the last tables still hand to the Node, so that its connections can be
    /// reset.
    deselected: SelectedTraffic,
}

impl Forwarder {
    /// `inherited` is the previous agent's table, and `routes` are those of its selected Pods.
    pub fn new(
        commands: Commands,
        state: Arc<State>,
        monitor: TargetSender,
        inherited: &KernelTable,
        routes: &[v1::PodRoute],
    ) -> Forwarder {
        let carried: BTreeSet<IpAddr> = inherited
            .set_elements("carried")
            .map(|(address, _)| address)
            .collect();
        let sweeper = ConntrackSweeper::from_inherited(
            &ruleset::read_selected_traffic(inherited),
            ruleset::read_exempt_networks(inherited),
        );

        let selected: BTreeSet<IpAddr> = inherited
            .set_elements(ruleset::SELECTED)
            .map(|(pod, _)| pod)
            .collect();

        Forwarder {
            state,
            closed: ClosedScopes::new(carried.iter().copied().map(Scope::Ip)),
            sweeper,
            egress_ips: carried.clone(),
            carried,
            commands,
            can_remember: inherited.has_chain(ruleset::UNMATCHED),
            is_swept: false,
            owners: key_by_address(routes, |route| &route.address)
                .filter(|(address, _)| selected.contains(address))
                .map(|(address, route)| (address, route.pod_uid.clone()))
                .collect(),
            floating: None,
            monitor,
            full_blocks: BTreeSet::new(),
            deselected: SelectedTraffic::new(),
        }
    }

    /// Returns whether they have changed.
    pub fn set_full_blocks(&mut self, full_blocks: BTreeSet<FullBlock>) -> bool {
        std::mem::replace(&mut self.full_blocks, full_blocks) != self.full_blocks
    }

    pub fn export_connections(
        &self,
        netfilter: &Netlink,
        node: &str,
        orders: &DesiredState,
        addresses: &BTreeSet<IpAddr>,
    ) -> io::Result<BTreeMap<IpAddr, Vec<Connection>>> {
        let is_local = |pod| orders.routes.get(&pod).is_some_and(|it| it.node == node);
        self.state.time_step("conntrack", || {
            hand_over::export_connections(netfilter, addresses, is_local)
        })
    }

    fn has_floating_plan(&self, plan: &FloatingPlan) -> bool {
        self.floating.as_ref() == Some(plan)
    }

    /// Gives conntrack the entries of the IPs that the plan begins to use. If that fails for an IP,
    /// it is closed, because a stale entry could give one Pod another's replies. Returns whether
    /// there were any connections to import.
    pub fn prepare_connections(
        &mut self,
        netfilter: &Netlink,
        plan: &mut Plan,
        claims: &mut Claims,
        faults: &mut Faults,
    ) -> bool {
        let mut failed = BTreeSet::new();
        let arriving = self.list_arriving(plan);
        if !arriving.is_empty()
            && let Err(error) = self.state.time_step("conntrack", || {
                connections::remove_leftovers(netfilter, plan, &arriving)
            })
        {
            for scope in arriving.into_iter().map(Scope::Ip) {
                faults.record(scope, &error);
                failed.insert(scope);
            }
        }

        let mut has_imported = false;
        for (&address, claim) in &mut claims.all {
            let scope = Scope::Ip(address);
            if !plan.exits.contains_key(&address) || failed.contains(&scope) {
                continue;
            }
            match self.import_connections(netfilter, plan, address, claim) {
                Ok(had_any) => has_imported |= had_any,
                Err(error) => {
                    faults.record(scope, error);
                    failed.insert(scope);
                }
            }
        }

        plan.close_scopes(&failed);
        self.carried = plan.exits.keys().copied().collect();
        has_imported
    }

    /// The IPs that the plan begins to use, and of which conntrack may have leftovers.
    fn list_arriving(&mut self, plan: &Plan) -> BTreeSet<IpAddr> {
        let carried: BTreeSet<IpAddr> = plan.exits.keys().copied().collect();
        let mut arriving = &carried - &self.carried;
        if arriving
            .iter()
            .any(|address| plan.floating.local.contains_key(address))
        {
            // Until now, this Node's own connections to such an IP got no DNAT.
            self.floating = None;
        }
        if std::mem::take(&mut self.is_swept) {
            // A failover does not wait for a listing that would find nothing.
            let fenced = LazyCell::new(|| plan.fenced_networks());
            arriving.retain(|address| {
                plan.orders.assignments[address].epoch == 0 || !fenced.contains(*address)
            });
        } else {
            self.sweeper.request_full_sweep();
        }
        arriving
    }

    /// Returns whether the claim had any connections to import.
    fn import_connections(
        &self,
        netfilter: &Netlink,
        plan: &Plan,
        address: IpAddr,
        claim: &mut Claim,
    ) -> io::Result<bool> {
        let find_uid = |pod| Some(plan.pods.get(&pod)?.route.pod_uid.as_str());
        let pending = claim.continuity.list_imports(find_uid);
        if pending.is_empty() {
            return Ok(false);
        }

        let began = Instant::now();
        let import = self.state.time_step("conntrack", || {
            let import = hand_over::import_connections(netfilter, plan, &pending)?;
            heard::remember_flows(&self.commands, &import.untracked);
            io::Result::Ok(import)
        })?;

        let connections = pending.iter().filter(|it| !heard::is_tuple(it)).count() - import.lost;
        claim.continuity.finish_import();
        if !self.can_remember && !import.untracked.is_empty() {
            claim.continuity.listen_again();
        }

        let listening = claim.continuity.pending_listening();
        let listens_ms = listening.map(|time| time.as_millis());
        let took_ms = began.elapsed().as_millis();
        info!(%address, connections, listens_ms, took_ms, "imported connections");
        if import.lost > 0 {
            self.state
                .record_discarded(&address.to_string(), import.lost, "import");
        }
        Ok(true)
    }

    /// Adds what this Node knows about source ports to the plan. Call it after the import.
    pub fn choose_ports(&self, plan: &mut Plan, claims: &Claims) {
        plan.full_blocks.clone_from(&self.full_blocks);

        let timers = plan.egress_ips().filter_map(|address| {
            Some((
                address,
                claims.all.get(&address)?.continuity.pending_listening()?,
            ))
        });
        plan.listening = timers.collect();
    }

    /// Writes the tables, and closes the plan's scopes that the kernel refuses. Returns whether the
    /// table that steers Pods was missing.
    pub fn write_tables(
        &mut self,
        netfilter: &Netlink,
        plan: &mut Plan,
        faults: &mut Faults,
    ) -> io::Result<bool> {
        let taken = self.list_taken_ips(plan);
        faults.tolerate(STALE_CONNECTIONS, self.end_pods(netfilter, &taken));
        faults.tolerate(
            STALE_CONNECTIONS,
            self.sweeper.record_outdated(netfilter, plan),
        );
        self.deselected = self.sweeper.deselected_traffic(plan);

        // An assigned IP has no rules while it is probed for, which says nothing about its fault.
        let wanted = plan.digest_scopes();
        let is_assigned =
            |scope| matches!(scope, Scope::Ip(ip) if plan.orders.assignments.contains_key(&ip));
        self.closed
            .retain(|scope| is_assigned(scope) || wanted.contains_key(&scope));
        self.closed.retain_relapses(is_assigned);

        let mut was_missing = false;
        let write = |closed: &BTreeSet<Scope>| {
            let mut trial = Cow::Borrowed(&*plan);
            if !closed.is_empty() {
                trial.to_mut().close_scopes(closed);
            }
            was_missing |= tables::write_tables(netfilter, &trial, &self.deselected)?;
            Ok(())
        };
        self.state.time_step("tables", || {
            self.closed.write_scopes(&wanted, Instant::now(), write)
        })?;

        for (scope, why) in self.closed.list() {
            faults.record(scope, why);
        }
        plan.close_scopes(&self.list_closed());
        self.carried
            .retain(|address| plan.exits.contains_key(address));
        self.egress_ips = plan.egress_ips().collect();
        self.can_remember = true;

        for (address, left) in std::mem::take(&mut plan.listening) {
            if !left.is_zero() && plan.exits.contains_key(&address) {
                info!(%address, seconds = left.as_secs(), "listening for UDP flows that this Node does not know");
            }
        }

        let selected = plan.pods.iter().filter(|(_, pod)| pod.is_selected());
        self.owners = selected
            .map(|(address, pod)| (*address, pod.route.pod_uid.clone()))
            .collect();
        Ok(was_missing)
    }

    pub fn list_closed(&self) -> BTreeSet<Scope> {
        self.closed.list().map(|(scope, _)| scope).collect()
    }

    /// Call after the tables were repaired, because any Pod may then have connections with a wrong
    /// source.
    pub fn request_full_sweep(&mut self) {
        self.floating = None;
        self.sweeper.request_full_sweep();
    }

    /// Has the traffic of the written tables measured.
    pub fn measure(&self, plan: &Plan) {
        self.monitor
            .send_replace(Some(Arc::new(Targets::from_plan(plan))));
    }

    /// Brings conntrack into line with the written tables. New connections do not depend on that.
    pub fn sweep_connections(&mut self, netfilter: &Netlink, plan: &Plan, faults: &mut Faults) {
        faults.tolerate(STALE_CONNECTIONS, self.try_sweep(netfilter, plan));
    }

    fn try_sweep(&mut self, netfilter: &Netlink, plan: &Plan) -> io::Result<()> {
        self.state.time_step("conntrack", || {
            self.sweeper.sweep(netfilter, &self.commands, plan)
        })?;
        if !self.has_floating_plan(&plan.floating) {
            connections::sweep_inbound(netfilter, plan, self.floating.as_ref())?;
            self.floating = Some(plan.floating.clone());
        }
        self.is_swept = true;

        if std::mem::take(&mut self.deselected)
            .keys()
            .any(|pod| plan.is_bridged(*pod))
        {
            self.state.time_step("tables", || {
                tables::write_tables(netfilter, plan, &self.deselected)
            })?;
        }
        Ok(())
    }

    pub fn find_owner(&self, address: IpAddr) -> Option<&str> {
        self.owners.get(&address).map(String::as_str)
    }

    /// Removes the connections of the selected Pods that had these IPs. Call it before the tables
    /// let the next Pods pass, whose packets could match them.
    pub fn end_pods(&mut self, netfilter: &Netlink, pods: &BTreeSet<IpAddr>) -> io::Result<()> {
        if !pods.is_empty() {
            self.state.time_step("conntrack", || {
                self.sweeper
                    .end_pods(netfilter, &self.commands, &self.egress_ips, pods)
            })?;
            self.owners.retain(|address, _| !pods.contains(address));
        }
        Ok(())
    }

    /// The IPs of selected Pods that other Pods have in this plan.
    fn list_taken_ips(&self, plan: &Plan) -> BTreeSet<IpAddr> {
        let is_taken = |(address, owner): &(&IpAddr, &String)| {
            let found = plan.orders.pods.by_ip.get(address).map(|pod| &pod.uid);
            let next = found.or_else(|| Some(&plan.pods.get(address)?.route.pod_uid));
            next.is_some_and(|uid| uid != *owner)
        };
        self.owners
            .iter()
            .filter(is_taken)
            .map(|(address, _)| *address)
            .collect()
    }

    /// Reads the inputs of the health checks that concern forwarding.
    pub fn read_settings(netfilter: &Netlink, faults: &mut Faults) -> Forwarding {
        let has_filter = nft::has_reverse_path_filter(netfilter, FIREWALLD);
        Forwarding {
            has_strict_firewalld: faults
                .tolerate("cannot check firewalld's rules", has_filter)
                .unwrap_or(false),
        }
    }
}
