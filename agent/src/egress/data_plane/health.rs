//! The last step of a pass: checks the Node, and puts the result into its report.

use std::io;
use std::time::{Duration, Instant};

use super::{DataPlane, RESOLVE_TIMEOUT};
use crate::egress::checks::{self, Settings};
use crate::egress::faults::Scope;
use crate::egress::forwarder::Forwarder;
use crate::egress::identity::tags::Tag;
use crate::egress::plan::Plan;
use crate::egress::tables;
use crate::netlink::nft::{self, Count};

/// How long the Node warns after its rules were deleted.
const FLUSH_WARNING_DURATION: Duration = Duration::from_mins(1);
const FLUSH_MESSAGE: &str = "another program has deleted the agent's nftables rules, as `nft flush ruleset` does: egress \
                       traffic was lost until the agent restored them";

impl DataPlane {
    pub(super) fn report_health(&mut self, plan: &Plan) {
        let counted = self.read_counters(plan);
        self.faults.tolerate("the metrics are stale", counted);

        // A claim keeps its error while it probes again, although such a pass does not try the IP.
        for (address, claim) in &self.claims.all {
            if let Some(why) = claim.find_failure() {
                self.faults.record(Scope::Ip(*address), why);
            }
        }

        let mapped = plan.mapped_floating_ips().map(|(address, _)| address);
        let mut mappings = plan.orders.digest_mappings(mapped);
        self.gateways.choose_targets(&self.node, plan);
        self.gateways.follow_mappings(&mappings.digests);

        let gateways = self.gateways.list_findings();
        let forwarding = self
            .forwarder
            .is_some()
            .then(|| Forwarder::read_settings(&self.netfilter, &mut self.faults));
        let settings = Settings {
            sysctl: &checks::read_sysctl,
            silent_gateways: &gateways.unconfirmed,
            advertising: self.claims.advertiser.status(Instant::now()),
            forwarding,
            faults: &self.faults,
        };

        let mut health = plan.check_health(&self.node, &settings);
        health.gateway_faults = gateways.faults;
        health.warnings.extend(self.list_warnings(plan));
        mappings.pools_in_probing = gateways.pools_in_probing;
        mappings.ips_without_interface = plan.list_ips_without_interface();
        mappings.warnings = plan.list_floating_warnings(&self.node, &self.drops.inbound);

        self.reporter.next.report.health = Some(health);
        self.reporter.next.mappings = Some(mappings);
        self.reporter.next.faults = Some(plan.list_scoped_faults(&self.node, &settings));

        let mut readings = self.state.readings();
        readings.has_no_restart_helper = settings.advertising.has_no_restart_helper;
        readings.tunnel_error = self.faults.find(Scope::Tunnel).map(str::to_owned);
    }

    /// The warnings that do not follow from the Node's settings.
    fn list_warnings(&self, plan: &Plan) -> Vec<String> {
        let mut warnings: Vec<String> = self.faults.list_warnings().collect();
        if self
            .resolving_since
            .is_none_or(|since| since.elapsed() > RESOLVE_TIMEOUT)
        {
            warnings.extend(plan.check_bridge_uplinks());
        }

        warnings.extend(plan.floating.describe_unguarded());
        warnings.extend(self.describe_flowtable(plan));
        warnings.extend(self.drops.describe_untracked());
        warnings.extend(self.claims.advertiser.describe_short_routes());
        warnings.extend(self.claims.describe_duplicates(Instant::now()));

        if self
            .last_flush
            .is_some_and(|at| at.elapsed() < FLUSH_WARNING_DURATION)
        {
            warnings.push(FLUSH_MESSAGE.to_owned());
        }
        warnings
    }

    /// The packets of an offloaded connection skip the rules, and with them the check of their link.
    fn describe_flowtable(&self, plan: &Plan) -> Option<String> {
        self.forwarder.as_ref()?;

        let links = &plan.network.links;
        let tagged = links.values().filter(|link| Tag::from_link(link).is_some());

        // The link of a Pod that the kernel can tell only by its IP has no tag.
        let by_ip = plan.orders.pods.by_ip.iter();
        let shared = by_ip
            .filter(|(_, pod)| pod.interface.is_none())
            .filter_map(|(address, _)| links.get(&plan.network.route_to(*address)?.link));
        let of_pods: Vec<&str> = tagged
            .chain(shared)
            .flat_map(|link| {
                [
                    Some(link),
                    link.master.and_then(|master| links.get(&master)),
                ]
            })
            .flatten()
            .map(|link| link.name.as_str())
            .collect();

        // A name may end in a wildcard.
        let covers_pod = |name: &str| {
            of_pods.iter().any(|link| match name.strip_suffix('*') {
                Some(prefix) => link.starts_with(prefix),
                None => *link == name,
            })
        };
        let offloaded = nft::list_flowtable_links(&self.netfilter).unwrap_or_default();
        let (_, flowtable) = offloaded.into_iter().find(|(link, _)| covers_pod(link))?;
        Some(format!(
            "the flowtable {flowtable} offloads the connections of Pods, which then bypass the gateway \
             and may leave with another source: turn the CNI's flow offload off"
        ))
    }

    fn read_counters(&self, plan: &Plan) -> io::Result<()> {
        if self.forwarder.is_some() {
            return tables::read_counters(&self.netfilter, plan, &self.state);
        }

        // Cilium's traffic passes no counter of ours.
        let hosted = plan.exits.keys().map(|address| {
            let egress = plan.orders.assignments[address].egress.clone();
            (*address, (egress, Count::default()))
        });
        self.state.readings().sent = hosted.collect();
        Ok(())
    }
}
