//! Routes the Node's own ICMP errors about a forwarded connection, such as "fragmentation needed",
//! as that connection's packets. They pass no prerouting, and would take the Node's main routes.

use super::families::for_both_families;
use super::floating_peers::match_outside;
use super::{ORIGINAL, RELATED, REPLY};
use crate::egress::options::RouteClass;
use crate::egress::plan::Plan;
use crate::netlink::ip::Family;
use crate::netlink::nft::Field::{
    self, OriginalDestination, OriginalSource, ReplyDestination, Source,
};
use crate::netlink::nft::{Rule, SetKind, Table, Value};

/// The map of the hosted IPs whose pool has a gateway of its own.
const BY_GATEWAY: &str = "errors-by-gateway";

impl Plan<'_> {
    /// Returns the rules for the output hook.
    pub(super) fn add_error_chains(&self, table: &mut Table) -> Vec<Rule> {
        let mut rules = self.route_errors_to_tunnel(table).to_vec();
        rules.extend(self.route_errors_to_gateways(table));
        rules
    }

    fn route_errors_to_tunnel(&self, table: &mut Table) -> [Rule; 2] {
        // An error after SNAT comes from the egress IP, which the Pod's Node would not let onto its
        // bridge.
        let from_held = for_both_families(|rule| rule.in_set(Source, "held").goto("icmp-source"));
        table.add_chain("icmp-error", None, from_held);

        // These rules need no IP, so a kernel that forbids header writes refuses the tunnel, and not
        // each IP in turn.
        let mut sources = Vec::new();
        if self.tunnel_mtu.is_some() {
            sources.extend(self.node_ips().map(|own| {
                let family = Family::from_address(own);
                Rule::ip(family)
                    .l4proto(family.pick(1, 58))
                    .set_icmp_source(own)
            }));
        }
        table.add_chain("icmp-source", None, sources);

        for_both_families(|rule| {
            rule.has_any_of(Field::State, RELATED)
                .equals(Field::Direction, REPLY)
                .in_set(OriginalSource, "remote")
                .not_in_set(Field::ReplySource, "internal")
                .set_mark(u32::MAX, self.options.own_mark_for(RouteClass::TUNNEL))
                .goto("icmp-error")
        })
    }

    fn route_errors_to_gateways(&self, table: &mut Table) -> Option<Rule> {
        let mut by_gateway = Vec::new();
        for (address, exit) in &self.exits {
            if exit.route_class != RouteClass::DIRECT {
                let chain = format!("error-by-{}", self.options.table_for(exit.route_class));
                let mark = self.options.own_mark_for(exit.route_class);
                table.add_chain(&chain, None, [Rule::any().set_mark(u32::MAX, mark)]);
                by_gateway.push((*address, Value::Goto(chain)));
            }
        }
        if by_gateway.is_empty() {
            return None;
        }
        table.add_map(BY_GATEWAY, SetKind::ToChain, by_gateway);

        // The outside host is the client of a floating IP, or a Pod's server.
        let rules = [(REPLY, OriginalDestination), (ORIGINAL, ReplyDestination)]
            .into_iter()
            .flat_map(|(direction, hosted)| {
                match_outside().map(move |rule| {
                    rule.equals(Field::Direction, direction)
                        .vmap(hosted, BY_GATEWAY)
                })
            });
        table.add_chain("outward-error", None, rules);
        Some(
            Rule::any()
                .has_any_of(Field::State, RELATED)
                .goto("outward-error"),
        )
    }
}
